/* Fetches timeline history files from the WAL archive, so that a standby can follow the cluster's timeline, and a
 * promotion avoids the timeline IDs that other servers have used. */
#ifndef PGQUORUM_HISTORY_FETCH_H
#define PGQUORUM_HISTORY_FETCH_H

#include "agent/postgres/ops/op.h"
#include "pgquorum/pgdata/timeline_archive.h"

enum history_work {
    HISTORY_INSTALL, /* the file of the cluster's timeline */
    HISTORY_SEARCH,  /* for foreign timelines */
    HISTORY_LOOK_UP, /* the ID that a promotion would take */
};

struct history_fetch {
    uint32_t taken; /* the highest ID that this process has seen in use by another server, 0 none */
    /* in the background, one fetch at a time */
    bool busy;
    enum history_work work;
    struct child *child;
    int postmaster;    /* the work ends with it */
    uint32_t timeline; /* the cluster's when the work began */
    struct timeline_search search;
    uint64_t search_ms, install_ms, install_delay_ms;
    bool promotion_near;
    uint64_t look_up_ms; /* when the last look-up began */
    uint32_t free_id;    /* the ID that a look-up has not found, ... */
    uint64_t free_ms;    /* ... and when that one began */
};

/* Appends the shell command that copies a file from this cluster's archive to `path`, which is relative to the data
 * directory. False if there is none to run. */
bool archive_fetch_command(const struct pg *pg, const char *path, const char *name, struct buf *out);
/* Before a standby starts: fetches the history file of the cluster's timeline, if pg_wal lacks it and the archive has
 * that timeline's first segment. A failure is only logged, since the standby can also stream the file. */
void seq_fetch_history(struct pg *pg, op_next after);
/* Before a promotion: raises pg->op.order.timeline above the IDs that the archive has. */
void seq_find_free_timeline(struct pg *pg, op_next after);
/* While `on`, a running standby keeps looking up the next ID, so that seq_find_free_timeline() need not wait. */
void history_fetch_want_look_up(struct pg *pg, bool on);
/* Whenever the facts may have changed. */
void history_fetch_check(struct pg *pg);
void history_fetch_close(struct pg *pg);

#endif
