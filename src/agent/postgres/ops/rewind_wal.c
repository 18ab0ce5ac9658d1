/* Saves the WAL that a rewound server replays first, and removes that of the timeline which it has left.
 *
 * Recovery after pg_rewind begins at the redo point of the last common checkpoint. pg_rewind removes
 * segments that the source no longer has, and the source removed those with the checkpoint after its
 * promotion. Recent minor versions spare the segments from the checkpoint record on, but not those
 * between the redo point and that record.
 *
 * pg_rewind would also remove a copy or link inside the data directory, and there may be no other
 * directory on that file system. So the segments are mapped, which keeps an unlinked file alive at
 * the cost of neither memory nor descriptors. Only write(2) reads the mappings: no SIGBUS. */

#include "rewind_wal.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/wal/history_files.h"
#include "os/fs.h"
#include "pgdata/wal/history_io.h"
#include "pgdata/wal/segment.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/lsn.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum {
    HELD_MAX = 32768, /* half the default of vm.max_map_count */
    TIMELINE_DIGITS = 8,
    WAL_PATH_LEN = PG_PATH_LEN + 64,
};

struct held_segment {
    char name[WAL_NAME_LEN];
    void *bytes;
};

struct held_wal {
    char data_dir[PG_PATH_LEN];
    uint32_t segment_size;
    uint64_t fork_lsn; /* 0: nothing was rewound */
    uint32_t fork_timeline, source_timeline;
    unsigned nr;
    struct held_segment segments[HELD_MAX];
};

struct held_task {
    struct job job;
    struct held_wal *held;
    int error; /* errno of a failed write */
};

/* Reads the LSN that follows `label`; 0 if there is none. */
static uint64_t lsn_after(const char *text, const char *label)
{
    const char *at = strstr(text, label);
    char word[LSN_LEN];
    uint64_t lsn;

    if (at == NULL)
        return 0;
    at += strlen(label);
    snprintf(word, sizeof(word), "%.*s", (int)strcspn(at, " "), at);
    return lsn_parse(word, &lsn) ? lsn : 0;
}

/* ---- in the thread pool ---- */

static void hold_segment(struct held_wal *held, int directory, const char *name)
{
    struct held_segment *segment = &held->segments[held->nr];
    fd_auto fd = openat(directory, name, O_RDONLY | O_CLOEXEC);

    if (fd < 0)
        return;
    memcpy(segment->name, name, WAL_NAME_LEN);
    segment->bytes = mmap(NULL, held->segment_size, PROT_READ, MAP_SHARED, fd, 0);
    if (segment->bytes != MAP_FAILED)
        held->nr++;
}

static void hold_run(struct job *job)
{
    struct held_wal *held = ((struct held_task *)(void *)job)->held;
    char path[PG_PATH_LEN];
    dir_auto *dir = opendir(path_join(path, held->data_dir, "pg_wal"));

    for (const char *name = directory_next(dir); held->nr < HELD_MAX && name != NULL; name = directory_next(dir)) {
        if (wal_is_segment(name))
            hold_segment(held, dirfd(dir), name);
    }
}

/* The segment is marked as archived, as one that a standby has streamed is. Returns 0 or errno. */
static int write_back(const struct held_wal *held, const struct held_segment *segment)
{
    char path[WAL_PATH_LEN], temporary[WAL_PATH_LEN];

    snprintf(path, sizeof(path), "%s/pg_wal/%s", held->data_dir, segment->name);
    if (access(path, F_OK) == 0)
        return 0;
    snprintf(temporary, sizeof(temporary), "%s/pg_wal/xlogtemp.pgquorum", held->data_dir);
    if (!write_synced(temporary, segment->bytes, held->segment_size) || rename(temporary, path) != 0) {
        int error = errno;

        (void)unlink(temporary);
        return error;
    }
    snprintf(path, sizeof(path), "%s/pg_wal/archive_status/%s.done", held->data_dir, segment->name);
    return write_synced(path, "", 0) ? 0 : errno;
}

/* The segment with the fork point never comes back: it holds records that the source lacks. */
static bool needed(const struct held_wal *held, const char *name, uint64_t redo_lsn)
{
    char first[WAL_NAME_LEN], fork[WAL_NAME_LEN];

    wal_name(0, redo_lsn / held->segment_size, held->segment_size, first);
    wal_name(0, held->fork_lsn / held->segment_size, held->segment_size, fork);
    return redo_lsn != 0 && strcmp(name + TIMELINE_DIGITS, first + TIMELINE_DIGITS) >= 0 &&
           strcmp(name + TIMELINE_DIGITS, fork + TIMELINE_DIGITS) < 0;
}

/* Whether the source's history has left `timeline` within this segment, or before it. */
static bool is_superseded(const struct held_wal *held, const struct pg_history_line *ancestors, unsigned ancestors_nr,
                          uint32_t timeline, uint64_t number)
{
    return ANY_OF(ancestors, ancestors_nr, ancestor,
                  ancestor->timeline >= timeline && number >= ancestor->lsn / held->segment_size);
}

/* pg_rewind spares the old timeline's segment with the fork. Recovery falls back on that file whenever it cannot get
 * the new timeline's, as while the archive is away, and would then replay the discarded records.
 *
 * pg_rewind also spares the first segment of the timeline that it discards, but not its history file. After a promotion
 * by hand, that timeline's ID is above the cluster's. The member would pass for the one with the newest WAL in an
 * election, and could replay the segment once the cluster has used the same ID. */
static void remove_discarded_timelines(struct job *job, const struct held_wal *held)
{
    char directory[PG_PATH_LEN], path[PG_PATH_LEN], history[HISTORY_NAME_LEN];
    dir_auto *list = opendir(path_join(directory, held->data_dir, "pg_wal"));
    unsigned ancestors_nr = 0;
    struct pg_history_line *ancestors = history_read(directory, held->source_timeline, &ancestors_nr);

    if (list == NULL)
        file_failed(job, "read", directory);
    for (const char *name = directory_next(list); job->err == 0 && name != NULL; name = directory_next(list)) {
        uint32_t timeline;
        uint64_t number;

        if (!wal_is_segment(name) || !segment_parse(name, held->segment_size, &timeline, &number))
            continue;
        history_name(timeline, history);
        if ((timeline > held->fork_timeline && !has_file(directory, history)) ||
            is_superseded(held, ancestors, ancestors_nr, timeline, number))
            file_unlink(job, path_join(path, directory, name));
    }
    free(ancestors);
}

static void release_run(struct job *job)
{
    struct held_task *release = (struct held_task *)(void *)job;
    const struct held_wal *held = release->held;
    char path[WAL_PATH_LEN], label[256];
    uint64_t redo_lsn;

    (void)file_head(path_join(path, held->data_dir, "backup_label"), label, sizeof(label));
    redo_lsn = lsn_after(label, "START WAL LOCATION: ");
    for (unsigned i = 0; i < held->nr; i++) {
        if (release->error == 0 && needed(held, held->segments[i].name, redo_lsn))
            release->error = write_back(held, &held->segments[i]);
        munmap(held->segments[i].bytes, held->segment_size);
    }
    if (held->fork_lsn != 0 && held->fork_timeline != 0)
        remove_discarded_timelines(job, held);
    if (job->err == 0 && !directory_synced(path_join(path, held->data_dir, "pg_wal")))
        file_failed(job, "sync", path);
}

/* ---- on the loop ---- */

static void submit(struct pg *pg, struct held_wal *held, void (*run)(struct job *job), op_next next)
{
    struct held_task task = {.job.run = run, .held = held};

    op_job(pg, held != NULL ? JOB_COPY(task) : NULL, next);
}

void seq_hold_wal(struct pg *pg, struct held_wal **ret, bool fits, op_next after)
{
    struct held_wal *held = calloc(1, sizeof(*held));

    *ret = held;
    if (held != NULL) {
        memcpy(held->data_dir, pg->data_dir, PG_PATH_LEN);
        held->segment_size = pg->control.control.wal_segment_size;
        held->source_timeline = pg->compared.timeline;
    }
    if (fits) {
        submit(pg, held, hold_run, after);
        return;
    }
    log_warning(pg->cfg.log, "too little free space to keep the WAL that pg_rewind removes: "
                             "this node may need restore_command afterwards");
    op_wait(pg, 0, after);
}

void held_wal_line(struct held_wal *held, const char *line)
{
    static const char label[] = " on timeline ";
    const char *timeline = strstr(line, label);

    if (held == NULL || held->fork_lsn != 0)
        return;
    held->fork_lsn = lsn_after(line, "servers diverged at WAL location ");
    if (timeline != NULL)
        held->fork_timeline = (uint32_t)strtoul(timeline + strlen(label), NULL, 10);
}

static void released(struct pg *pg, int err)
{
    const struct held_task *task = (const struct held_task *)(void *)pg->op.done_job;

    if (task != NULL && task->error != 0)
        log_warning(pg->cfg.log, "cannot write back WAL that pg_rewind removed: %s", strerror(task->error));
    if (task != NULL && task->job.err != 0)
        log_error(pg->cfg.log, "cannot remove the WAL that pg_rewind has discarded: %s", task->job.errmsg);
    op_return(pg, task != NULL ? task->job.err : err); /* a cancellation does not undo the finished task */
}

void seq_release_wal(struct pg *pg, struct held_wal *held, bool rewound, op_next after)
{
    if (held != NULL && !rewound)
        held->fork_lsn = 0;
    op_enter(pg, NULL, after);
    submit(pg, held, release_run, released);
}
