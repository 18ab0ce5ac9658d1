#ifndef PGQUORUM_BACKLOG_H
#define PGQUORUM_BACKLOG_H

#include "pgdata/wal/backlog_files.h"
#include "pgquorum/base/log.h"

#include <uv.h>

/* Keeps and archives the WAL that PostgreSQL will not archive, and fills pg_facts.archive. */

struct pg;

enum backlog_step {
    BACKLOG_FIND,    /* the data directory was inspected */
    BACKLOG_PRIMARY, /* the data directory has failed to start as the primary, and is about to try again */
    BACKLOG_STANDBY, /* the data directory is about to start as a standby */
    BACKLOG_REPLACE, /* the data directory is about to be rewound or replaced */
};

struct backlog {
    uint64_t ran_system_id; /* of the data that last ran here; 0 unknown */
    bool start_fails;       /* as the primary; PostgreSQL would archive the pending files if it ran */
    uv_timer_t timer;
    struct child *child;
    char name[BACKLOG_NAME_LEN];   /* the file that was last given to the command, ... */
    char dir[BACKLOG_PATH_LEN];    /* ... and where it is, relative to the data directory */
    char copied[BACKLOG_NAME_LEN]; /* the kept file whose copy in the archive was last fetched */
    bool from_oldest;              /* the next file is the oldest one, and not the one after `name` */
    unsigned segments;
    uint64_t retry_ms, pause_ms; /* after a failure */
    char error[REASON_LEN];      /* of the last run of the command */
    struct log_once said;

    char oldest[BACKLOG_NAME_LEN];
    uint64_t oldest_ms;  /* since when that file is the oldest */
    uint64_t running_ms; /* when a server or an operation last ran */
    uint64_t close_ms;   /* the agent exits, and archives until then; 0 not so */
    uint64_t drain_ms;   /* a start waits for the archive until then; 0 not so */

    enum backlog_step step;
    int step_err;
};

/* A step of the running operation. The first two change no file. In the others, no server runs, and after an error the
 * data directory must not be used or changed. It never waits for the archive. */
void seq_backlog(struct pg *pg, enum backlog_step step, void (*after)(struct pg *pg, int err));
void seq_backlog_replace(struct pg *pg, void (*after)(struct pg *pg, int err)); /* with BACKLOG_REPLACE */
/* A step before a start. Waits until the backlog is archived, the command fails or a few seconds have passed. */
void seq_backlog_drain(struct pg *pg, void (*after)(struct pg *pg, int err));
/* A step before a replica method that overwrites the old files. */
void seq_backlog_unshare(struct pg *pg, void (*after)(struct pg *pg, int err));
/* port_postgres.want_last_wal: keeps pg_facts.last_wal up to date while it is on. */
void backlog_want_last_wal(void *ctx, bool on);
/* Starts the periodic scan if there may be something to archive. Call it after each answer of the server. */
void backlog_check(struct pg *pg);
/* If PostgreSQL is stopped, archiving goes on for a short time: the node may never start again. */
void backlog_close(struct pg *pg);

#endif
