#ifndef PGQUORUM_AUTO_REINIT_H
#define PGQUORUM_AUTO_REINIT_H

#include "pgquorum/agent/policy/event.h"

/* A new base backup without an operator (auto_reinit_per_day): after an interrupted or impossible rewind, for
 * missing or damaged WAL, or when a scrub asks for it.
 *
 *   NONE --> MISSING --> CONFIRMED      comparisons find that the primary lacks the WAL that replay waits for,
 *     ^         |            |          or that a standby which does not open cannot read its own
 *     +---------+------------+          WAL has arrived, or the epoch has ended
 *
 * Outside NONE the standby tries to stream from each other standby once. A member that needs a base backup asks in its
 * status, and the primary grants one request at a time. Other repairs take the same turns (repair_wait.h). */
enum wal_lack { LACK_NONE, LACK_MISSING, LACK_CONFIRMED };

struct auto_reinit {
    enum wal_lack lack;
    uint64_t epoch;
    uint64_t lsn, replayed_lsn;   /* the end of the local WAL and of replay, ... */
    uint64_t lsn_ms;              /* ... and since when both stand still */
    uint64_t confirmed_ms;        /* since when the lack is LACK_CONFIRMED */
    uint64_t unreadable_lsn;      /* as in pg_result; 0: the standby is consistent */
    bool delayed;                 /* recovery_min_apply_delay is set */
    uint64_t tried;               /* a bit for each of the view's peers */
    char source[NAME_LEN];        /* the standby that is being tried, "" none, ... */
    uint64_t source_ms, goal_lsn; /* ... since when it has sent nothing, and its position at first */
    char granted[NAME_LEN];       /* the primary: who may begin, "" nobody */
};

void auto_reinit_advance(struct auto_reinit *r, const struct ha_view *v, const struct ha_event *e);
/* Whether this member needs a new base backup, and is not taking one. */
bool auto_reinit_needed(const struct ha_view *v);
/* Whether this member would begin a base backup as soon as the primary grants it. */
bool auto_reinit_asks(const struct ha_view *v);
/* Returns this member's count of automatic base backups in 24 hours, including one that begins now. */
struct reinit_record auto_reinit_counted(const struct ha_view *v);

#endif
