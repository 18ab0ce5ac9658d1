/* Which standbys a primary's commits wait for although they do not stream (L20). Without that, a primary that has just
 * opened, or whose connections have broken, would commit alone until a standby has caught up. Whether such a standby
 * may be elected is another matter, which sync.h decides. Pure.
 *
 *   streams, and commits wait for it --- it stops streaming, or the primary opens ---> expected
 *   expected --- it streams, and no longer withholds itself for a comparison ----------> as above
 *   expected --- no progress for EXPECTED_FOLLOW_MS, or EXPECTED_CATCH_UP_MS pass -----> not until it streams again
 *
 * In the first EXPECTED_FOLLOW_MS after the primary has opened, every standby that may follow it is expected.
 * When its agent or ours has restarted, a standby in the synchronous set gets as long to report its state, if it is
 * connected or the primary has only just opened.
 *
 * Once another member of the set is missing, an expected standby gets only failover_catch_up_timeout: the cluster has
 * had its one fault, and writes must go on. A former primary is in its successor's set, so it is missing whether its
 * host was lost or shut down. An expired lease counts too, even if that primary is back. After a switchover without
 * another standby that is synchronous or close behind, the former primary is expected while it is compared and starts,
 * for EXPECTED_RETURN_MS at most. */
#ifndef PGQUORUM_EXPECTED_H
#define PGQUORUM_EXPECTED_H

#include "pgquorum/agent/arrival.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/raft/state.h"

#include <stdbool.h>
#include <stdint.h>

enum {
    EXPECTED_FOLLOW_MS = 3000,     /* for a standby to be compared with the primary, and to connect */
    EXPECTED_RETURN_MS = 10000,    /* for the former primary of a switchover to start as a standby */
    EXPECTED_CATCH_UP_MS = 120000, /* for a batch job to end, whose WAL outruns the link */
};

struct expected_agent {
    bool silent;
    bool listed;             /* in the synchronous set, now or since commits began to wait for a standby */
    uint64_t reported_by_ms; /* EXPECTED_FOLLOW_MS after its silence has ended, or this agent has begun to follow it */
};

struct expected_standby {
    uint64_t id;             /* of the member */
    bool synchronous;        /* commits waited for it when it last streamed, and have not stopped expecting it */
    bool connected;          /* it has a walsender */
    bool after_loss;         /* another member of the set has gone missing during this wait */
    uint64_t apart_ms;       /* since when it does not stream from the open primary; 0: it does, or none is open */
    uint64_t given_up_ms;    /* when that wait ends, however it advances */
    uint64_t advanced_ms;    /* when it last made progress since then */
    uint64_t position;       /* changes when it receives or replays WAL */
    uint64_t compared_by_ms; /* EXPECTED_FOLLOW_MS after it has passed the fork; UINT64_MAX before that */
    struct expected_agent agent;
};

/* Starts zeroed. */
struct expected {
    /* How the last primary has left, which the grant erases from the lock record. These two last until
     * EXPECTED_RETURN_MS after the primary has opened. */
    bool lease_expired;
    uint64_t returning_id;    /* the former primary of a switchover, if no other standby will confirm commits; else 0 */
    uint64_t opening_ends_ms; /* EXPECTED_FOLLOW_MS after the primary has opened; UINT64_MAX before that */
    unsigned nr;
    struct expected_standby list[MEMBERS_MAX];
};

/* Takes each view. `record` is the applied synchronous set. */
void expected_advance(struct expected *e, const struct ha_view *v, const struct state_sync *record,
                      const struct arrivals *arrivals);
/* Whether this member is about to stream from this node, as far as its agent knows. */
bool expected_may_follow(const struct expected *e, const struct ha_view *v, const struct ha_peer *p);
/* Whether commits wait for this member even if it does not stream. Before the primary opens: whether they will. */
bool expected_includes(const struct expected *e, const struct ha_view *v, const struct ha_peer *p);
/* How long commits wait at most for a standby that catches up, once another member is missing. */
uint64_t expected_failover_wait_ms(const struct dynconf *dynconf);
/* When the next wait can end; UINT64_MAX if there is none. */
uint64_t expected_due_ms(const struct expected *e, uint64_t now_ms);
/* Whether a standby has to connect soon, which only a status query can show. */
bool expected_awaits_connection(const struct expected *e);

#endif
