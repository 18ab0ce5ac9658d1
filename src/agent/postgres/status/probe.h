/* Detects storage that fails or hangs, by regular test writes and by watching whether a primary's WAL is flushed. */
#ifndef PGQUORUM_PROBE_H
#define PGQUORUM_PROBE_H

#include "pgquorum/raft/status.h"

#include <stdbool.h>
#include <uv.h>

struct pg;

struct probe {
    bool wanted, running;
    bool failed;                     /* the last write that came back */
    uint64_t began_ms;               /* of the running write */
    uint64_t disk_ms;                /* last write that succeeded */
    bool wal_pending;                /* WAL is unflushed, and the flush position is that of the answer before */
    bool wal_stuck;                  /* in consecutive answers a process waited for WAL I/O at the same position */
    uint64_t wal_ms;                 /* last answer in which it was not stuck */
    uint64_t wal_flush, wal_blocked; /* positions of the last answer; see probe_wal() */
    struct volume disk;              /* that of the data or WAL with the least room, as last measured */
    uint64_t full_ms;                /* it has just filled, and counts as full from then on; else 0 */
    uv_timer_t timer;
};
void probe_start(struct pg *pg);
void probe_want(void *ctx, bool on);
/* PG_EVENT_STATUS_READ: is the WAL that a primary inserts flushed? */
void probe_wal(struct pg *pg);

#endif
