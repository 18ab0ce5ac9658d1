#ifndef PGQUORUM_TAKEOVER_FORECAST_H
#define PGQUORUM_TAKEOVER_FORECAST_H

#include "pgquorum/agent/forecast.h"
#include "pgquorum/api/explanation.h"

/* Which member would become the primary by `takeover` or `recover`. Those two commands, `explain` and the sites'
 * forecast all ask here. The facts and their order are the election's, but PostgreSQL need not run. Pure. */

#define RECOVER_COMMAND "systemctl stop pgquorum && sudo -u postgres pgquorum recover; systemctl start pgquorum"

struct takeover_candidate {
    struct ha_peer peer;       /* only the facts that rank it; lsn 0: the end of its WAL is not known yet */
    bool has_data;             /* it is reachable, and its data directory is a whole one of this cluster */
    bool last_primary;         /* it had the leader lock last, as far as is known */
    bool promoted_outside;     /* no election gave it its timeline, which therefore proves nothing */
    char obstacle[REASON_LEN]; /* why it may not take over; "" if it may */
};

/* Why only `recover` can go on with this cluster, as an adverbial phrase; NULL if `takeover` can. */
const char *takeover_unavailable(const struct state *s, const struct dynconf *d);

void takeover_candidate_of(const struct forecast *f, const struct forecast_member *m, struct takeover_candidate *ret);
bool takeover_eligible(const struct takeover_candidate *c);
/* Whether a is chosen before b. */
bool takeover_ranks_before(const struct takeover_candidate *a, const struct takeover_candidate *b);
/* Finds the best member with data, without a leader that runs and without `lost_site`, which may be NULL. False if it
 * has an obstacle, or if there is none; `has_data` tells which. */
bool forecast_takeover(const struct forecast *f, const char *lost_site, struct takeover_candidate *ret);
/* The same, to tell the owner of a running cluster what to count on. A member whose WAL position is unknown does not
 * count: a new base backup is of no use until it has become consistent. */
bool forecast_promises_takeover(const struct forecast *f, const char *lost_site, struct takeover_candidate *ret);

/* Each member describes itself to the commands in this form, since the survivors may not reach each other. */
struct api_candidate takeover_candidate_document(struct json_pool *pool, const struct takeover_candidate *c);
void takeover_candidate_parse(const struct api_candidate *document, struct takeover_candidate *ret);

#endif
