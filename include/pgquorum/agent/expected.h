/* Which standbys a primary's commits wait for although they do not stream (L20). Where commits may go on alone
 * (second_copy.h), they would otherwise do so after each start, promotion or broken connection, until a standby has
 * caught up. Whether such a standby may be elected is another matter, which sync.h decides. Pure.
 *
 *   OUTSIDE ---- it streams, and commits wait for it ------------------> SYNCHRONOUS
 *   SYNCHRONOUS - the primary closes, or either agent restarts --------> FOLLOWING
 *   SYNCHRONOUS - its connection breaks -------------------------------> RECONNECTING
 *   FOLLOWING, RECONNECTING - it streams, and its agent offers it -----> SYNCHRONOUS
 *   FOLLOWING, RECONNECTING - it stalls, or the wait ends -------------> OUTSIDE
 *   FOLLOWING, RECONNECTING - commits go on alone ---------------------> OUTSIDE
 *
 * A standby is expected in those last two phases, while nothing says that it stays away. A RECONNECTING one must remain
 * usable. A FOLLOWING one need not: it may restart, or withhold itself until it is compared (fork_gate.h), and after a
 * switchover it may be the former primary. In the first EXPECTED_QUIET_MS of a primary that has just opened, every
 * usable standby is expected too.
 *
 * Invariant: a wait begins only for a standby that was synchronous. It ends after EXPECTED_QUIET_MS without progress,
 * and after EXPECTED_DEADLINE_MS at the latest. Both are counted only while the primary is open. */
#ifndef PGQUORUM_EXPECTED_H
#define PGQUORUM_EXPECTED_H

#include "pgquorum/agent/arrival.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/raft/state.h"

#include <stdbool.h>
#include <stdint.h>

enum {
    EXPECTED_QUIET_MS = 3000,      /* for a standby to be compared with the primary, and to connect */
    EXPECTED_DEADLINE_MS = 120000, /* for a batch job to end, whose WAL outruns the link */
};

enum expected_phase {
    EXPECTED_OUTSIDE,
    EXPECTED_SYNCHRONOUS,
    EXPECTED_FOLLOWING,
    EXPECTED_RECONNECTING,
};

struct expected_standby {
    uint64_t id; /* of the member */
    enum expected_phase phase;
    uint64_t since_ms;    /* when the wait began; 0: none runs */
    uint64_t advanced_ms; /* when it last made progress since then */
    uint64_t position;    /* changes when it receives or replays WAL */
};

/* Starts zeroed. */
struct expected {
    uint64_t opening_ends_ms; /* EXPECTED_QUIET_MS after the primary has opened; UINT64_MAX before that */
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
/* When the next wait can end; UINT64_MAX if there is none. */
uint64_t expected_due_ms(const struct expected *e, uint64_t now_ms);
/* Whether a standby has to connect soon, which only a status query can show. */
bool expected_awaits_connection(const struct expected *e, const struct ha_view *v);

#endif
