/* Small pieces of work that run beside the operations: SQL statements such as CHECKPOINT, reading the timeline history,
 * and removing what a major upgrade has left. */
#ifndef PGQUORUM_BACKGROUND_H
#define PGQUORUM_BACKGROUND_H

#include "agent/postgres/conf/connections.h"
#include "os/fs.h"
#include "pgquorum/agent/postgres.h"

struct statement { /* an SQL statement that runs in the background; its rows are not read */
    struct pg *pg;
    struct local_query query;
    uint64_t began_ms, succeeded_ms; /* start of the newest run, and of the newest one that succeeded */
};

struct background {
    struct statement checkpoint, wal_switch, sync_wake, snapshot;
    char wal_switch_text[256];
    unsigned followers;                       /* the number of walsenders at the last check */
    uint64_t snapshots_until_ms, snapshot_ms; /* after a new one: until when snapshots are written; the last one */
    uint64_t databases, databases_ms;         /* identifies a standby's new databases; when that last changed */
    bool history_running, history_of_standby;
    uint32_t history_timeline;  /* what facts.history belongs to, ... */
    uint64_t history_system_id; /* ... and of which system */
    uint64_t discard_ms;        /* when to remove what a major upgrade has left; 0: there is nothing */
};
void checkpoint_want(struct pg *pg);
void restartpoint_check(struct pg *pg); /* PG_EVENT_STATUS_READ */
void sync_wake(struct pg *pg);          /* synchronous_standby_names has changed */
void snapshot_check(struct pg *pg);     /* after each status of the server */
void wal_want(void *ctx, uint64_t lsn);
void history_check(struct pg *pg);
void leftovers_found(struct pg *pg);
void leftovers_check(struct pg *pg);
void background_close(struct pg *pg);

struct history_job {
    struct job job;
    char path[PG_PATH_LEN + 64];
    uint32_t timeline;
    struct pg_history_line *lines; /* of the file of `timeline`; freed with the task */
    unsigned n;
};
/* NULL: out of memory. job.err: ERR_NOTFOUND when there is no file. */
struct history_job *history_job_new(const struct pg *pg, uint32_t timeline);

#endif
