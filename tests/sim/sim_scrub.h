#ifndef PGQUORUM_TESTS_SIM_SCRUB_H
#define PGQUORUM_TESTS_SIM_SCRUB_H

#include "pgquorum/agent/policy/damage.h"

/* Damaged pages: the scrub's jobs, each node's record as services/health/damage_store.c keeps it, and the invariants
 * S73 to S76. No node has a record until the first damage or scrub, so that other runs send the same messages as
 * without them. */

struct sim;
struct sim_node;
struct state;
struct pg_order;
struct member_status;

enum sim_pages {
    SIM_PAGES_CLEAN,
    SIM_PAGES_BAD,    /* a base backup fails on it */
    SIM_PAGES_COPIED, /* a base backup skips its checksum, as it does if the header shows a high LSN */
    SIM_PAGES_READ,   /* like SIM_PAGES_BAD, and a query reads it at once */
    SIM_PAGES_NR
};

struct sim_damage { /* of one node */
    struct damage_record record;
    struct damage_news news;
    bool kept;            /* old data waits beside the data directory */
    bool incomplete;      /* as it has published */
    bool found;           /* the running scrub has passed a bad page, ... */
    uint64_t checkpoints; /* ... and waits until there are more than these, ... */
    uint64_t patience_ms; /* ... at most until then; 0: it does not wait yet */
    uint64_t reported_us; /* of the record, when that scrub began */
    unsigned scrubs, heals;
    json_t *comparison; /* what its scrubs report; borrowed from the test */
    /* What the checks know, apart from the record. */
    bool known, confirmed, replaced, returned;
    bool reported;                   /* since its last scrub began */
    uint64_t healed_us, streamed_ms; /* last */
    uint64_t clean_in;               /* the procedure in which its last scrub found nothing; 0 none */
};

struct sim_scrub {
    bool on;
    uint64_t checkpoints;
    uint64_t handover_of, handover_request; /* the last procedure that has begun one, and the last request */
    bool handing_over;
    unsigned handovers;
};

bool sim_status_clean(const struct member_status *status);
void sim_scrub_enable(struct sim *s);
/* False: it has no data. The damage lasts until the data is replaced, or until sim_heal(). */
bool sim_damage_pages(struct sim_node *n, enum sim_pages how);
/* At the end of a base backup. False: it fails on a wrong checksum. */
bool sim_scrub_copy(struct sim_node *n, struct sim_node *from, enum sim_pages *ret);

void sim_scrub_begin(struct sim_node *n);
/* The result of the job "scrub"; NULL: it waits for a checkpoint. */
json_t *sim_scrub_end(struct sim_node *n);

void sim_scrub_publish(struct sim_node *n); /* its agent has started */
void sim_scrub_wiped(struct sim_node *n);   /* the record is in the Raft directory */
void sim_scrub_step(struct sim_node *n);    /* after its agent has run */
void sim_scrub_check(struct sim_node *n);   /* likewise, before its job's step */
void sim_scrub_order(struct sim_node *n, const struct pg_order *order);
void sim_scrub_applied(struct sim *s, const struct state *state);

#endif
