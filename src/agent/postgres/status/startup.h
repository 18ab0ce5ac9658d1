/* Watches the progress of PostgreSQL's startup process, and ends the waits that would hold up a failover. */
#ifndef PGQUORUM_STARTUP_H
#define PGQUORUM_STARTUP_H

#include "os/procfs.h"
#include "pgquorum/base/limits.h"

#include <uv.h>

struct pg;

/* A run of restore_command. */
struct restore_call {
    int pid; /* 0 none */
    uint64_t start_ticks, fetched_bytes;
};

struct startup_watch {
    uv_timer_t timer;
    bool busy;
    int postmaster; /* that the samples belong to */
    struct procfs_sample process;
    char upstream[NAME_LEN];
    uint64_t backlog_lsn; /* received before the upstream changed: replay must get there before streaming goes on */
    uint64_t sample_ms;
    uint64_t worked_ms;      /* of the last sample that showed progress */
    unsigned empty_restores; /* runs of restore_command since the last progress */
    struct restore_call restore;
    uint64_t restore_ms;         /* when that run began or last fetched something */
    bool restore_suspect;        /* silent for half its limit: if the server ends now, the run counts as hung */
    unsigned restore_hangs;      /* since the server last streamed or was promoted */
    uint64_t suspended_until_ms; /* restore_command is left out of the configuration; 0 not so */
};

/* Called whenever the facts have changed. */
void startup_check(struct pg *pg);
/* The startup process has replayed what it can get, and waits for more WAL. */
bool startup_idle(const struct pg *pg);
/* Kills the command that the "checkpointer" or the "archiver" runs. A promotion needs the former. */
void startup_end_command(struct pg *pg, const char *process);

#endif
