#ifndef PGQUORUM_POOLER_REPORT_H
#define PGQUORUM_POOLER_REPORT_H

/* What the agents tell each other about their poolers: the JSON object in member_status.pgbouncer.
 *
 *   request   the lock holder asks for a pause (move.h)
 *   ready     the request for which this member's local pooler is paused, or is not to be waited for
 *   poolers   address, remote, state, error, held_databases, waiting_seconds, inexact_rule, pool_mode and shares_state
 *             of each, as in the API */

#include "driver.h"
#include "pgquorum/raft/dcs.h"

struct peer_report { /* of a live member: connected, and heard recently */
    const struct member_status *status;
    json_t *report;
};

/* Valid for one turn of the loop. */
struct reports {
    unsigned nr;
    struct peer_report peers[MEMBERS_MAX];
};

/* Returns this member's report, which the caller frees; NULL when out of memory. */
char *report_text(uint64_t request, uint64_t ready, struct driver *const *drivers, unsigned drivers_nr);
/* Whether no pooler of this report is paused or unreachable. NULL is a report without poolers. */
bool report_all_active(const char *text);

void reports_read(struct reports *r, const struct dcs *dcs, uint64_t now_ms);
void reports_close(struct reports *r);
/* NULL unless that member is live. */
const struct peer_report *reports_find(const struct reports *r, const char *name);
uint64_t reports_request(const struct reports *r, const char *holder);
bool reports_ready(const struct reports *r, uint64_t request);
/* Whether every live member that lists this remote pooler has recorded the pause, and so could end it. */
bool reports_witnessed(const struct reports *r, const char *address);
/* `claimant` is the member that was found pausing this remote pooler, "" none yet; it is updated. */
enum pooler_claim reports_claim(const struct reports *r, const char *address, char claimant[NAME_LEN]);

#endif
