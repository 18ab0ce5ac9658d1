#ifndef PGQUORUM_PRIMARY_CHANGE_H
#define PGQUORUM_PRIMARY_CHANGE_H

#include "pgquorum/raft/state.h"
#include "pgquorum/raft/status.h"

/* Times a change of primary from what one node sees, on that node's clock. Pure; no decision depends on it.
 *
 *   UNKNOWN --> SERVING --> FENCE --> ELECT --> PROMOTE --> ROUTE --> SERVING
 *                  ^          |         ^          |
 *                  +----------+         +----------+
 *            the same primary is back    the candidate gave up
 *
 * SERVING ends with the last sign that the primary accepts writes, so the checkpoints before a planned stop do not
 * count. `detect` is the time from there to FENCE. */

enum change_phase { CHANGE_DETECT, CHANGE_FENCE, CHANGE_ELECT, CHANGE_PROMOTE, CHANGE_ROUTE, CHANGE_PHASES };
enum change_cause {
    CAUSE_SWITCHOVER,
    CAUSE_FAILOVER,
    CAUSE_CRASH,
    CAUSE_STOP,
    CAUSE_LEASE_EXPIRED,
    CAUSE_RESTORE,
};
enum change_route { ROUTE_NONE, ROUTE_PENDING, ROUTE_DONE };

struct change_input {
    uint64_t now_ms;
    const struct state_lock *lock;
    enum request_kind request;          /* one that is due */
    uint64_t granted_request;           /* the last one, if it has ended with a grant; otherwise 0 */
    bool restore;                       /* a switch or undo awaits its grant */
    const char *fault;                  /* for which a procedure is moving the primary; NULL none */
    const struct member_status *holder; /* of the lock's last holder; NULL if never heard */
    uint64_t heard_ms;                  /* when that status arrived */
    bool quorum;
    bool holds;                       /* this node is the lock's last holder */
    uint64_t newest_epoch, newest_ms; /* the highest that another member has seen; when the last status arrived */
    enum change_route route;          /* of the virtual IP and the poolers to that member */
};

struct primary_change {
    char from[NAME_LEN], to[NAME_LEN];
    uint32_t from_timeline, timeline;
    uint64_t epoch;
    enum change_cause cause;
    const char *fault;       /* the former primary's, if a switchover was made for that; else NULL */
    uint64_t released_lsn;   /* the end of the former primary's commits, as it released the lock; 0 unknown */
    char detail[REASON_LEN]; /* the former primary's last decision before the lock was free */
    uint64_t phase_ms[CHANGE_PHASES];
    bool routed;
};

struct change_watch {
    enum { WATCH_UNKNOWN, WATCH_SERVING, WATCH_FENCE, WATCH_ELECT, WATCH_PROMOTE, WATCH_ROUTE } state;
    uint64_t since_ms;
    uint64_t granted_request; /* while the primary served */
    struct primary_change change;
    uint64_t contact_ms;  /* when this node last had a majority */
    uint64_t returned_ms; /* when it got one after a long absence; 0 once it knows that it has missed nothing */
};

/* Starts from a zeroed struct. True if a change is complete; it is then in *ret. */
bool change_watch_step(struct change_watch *w, const struct change_input *in, struct primary_change *ret);

const char *change_phase_name(enum change_phase phase);
const char *change_cause_name(enum change_cause cause);
/* For people. The name of a newer release's cause is returned as it is. */
const char *change_cause_text(const char *name);

#endif
