/* Chooses which of the source's WAL pg_rewind copies.
 *
 * pg_rewind copies all of the source's pg_wal. The rewound server needs far less:
 *
 *   before the fork's segment   it has this WAL itself (rewind_wal.c)
 *   the fork's segment          copied, since its own has discarded records
 *   after that                  streamed, if this member's slot on the source keeps it
 *
 * The segment with the fork is not streamed, because it may hold the checkpoint from which recovery begins. PostgreSQL
 * would ask for the WAL from that checkpoint's redo position on, which the source may have removed.
 *
 * A library narrows pg_rewind's list of files (module/rewind/filter.c). The check for room relies on it, so it is tried
 * first. In any doubt pg_rewind runs without it (S262). */

#include "rewind_filter.h"

#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/slots/slots_copy.h"
#include "module/rewind/filter.h"
#include "os/fs.h"
#include "pgdata/conf/module_files.h"
#include "pgdata/wal/segment.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    QUERY_MS = 10000,
    TRY_MS = 10000,
    TIMELINE_DIGITS = 8,
};
enum {
    COL_RESTART_LSN,
    COL_SLOT_IS_SAFE,
    COL_FORK_SEGMENT,
    COL_END_LSN,
    COL_OLDEST_COPIED_SLOT,
    COL_NEWEST_COPIED_SLOT,
    COL_NR
};

struct filtering {
    struct rewind_filter *ret;
};
OP_STATE(struct filtering, NULL);

void rewind_filter_variables(const struct rewind_filter *filter, struct buf *preload, struct buf *condition)
{
    const char *others = getenv("LD_PRELOAD");

    assert(filter->library[0] == '/');
    buf_printf(preload, "LD_PRELOAD=%s", filter->library);
    if (others != NULL)
        buf_printf(preload, " %s", others);
    buf_printf(condition, FILTER_VARIABLE "=%s", filter->condition);
}

/* Ends the sequence without the filter. */
static void give_up(struct pg *pg, const char *doubt)
{
    struct rewind_filter *filter = self(pg)->ret;

    filter->library[0] = '\0';
    errmsg_set(filter->doubt, "%s", doubt);
    snprintf(filter->condition, sizeof(filter->condition), "true");
    if (pg->op.abort_err == 0)
        pg->op.result.errmsg[0] = '\0';
    op_return(pg, pg->op.abort_err);
}

/* ---- the library ---- */

struct library_task {
    struct job job;
    char program[PG_PATH_LEN], raft_dir[2 * PG_PATH_LEN], library[PG_PATH_LEN];
};

/* A name without a directory is looked up as the shell does. */
static void find_in_path(char program[PG_PATH_LEN])
{
    const char *variable = getenv("PATH");
    char name[PG_PATH_LEN], list[4 * PG_PATH_LEN], *rest = list;

    snprintf(list, sizeof(list), "%s", variable != NULL ? variable : "");
    memcpy(name, program, sizeof(name));
    while (rest != NULL && strchr(program, '/') == NULL) {
        const char *directory = strsep(&rest, ":");

        if (config_program_exists(directory, name))
            path_join(program, directory, name);
    }
}

/* A wrapper script fails this test too, so the library never gets into another program. */
static void library_run(struct job *job)
{
    struct library_task *task = (struct library_task *)(void *)job;
    text_auto *bytes = NULL;
    size_t len = 0;

    find_in_path(task->program);
    bytes = file_read(task->program, &len);
    if (bytes == NULL || memmem(bytes, len, FILTER_LISTING, sizeof(FILTER_LISTING)) == NULL)
        job_error(job, ERR_REFUSED, "%s is a script, or lists files with an unknown query", task->program);
    else
        (void)wal_filter_provide(job, task->raft_dir, task->library);
}

static void library_tried(struct pg *pg, int err)
{
    const char *errors = buf_cstr(&pg->op.errors);
    char doubt[ERRMSG_LEN];

    if (err == 0 && strstr(errors, FILTER_LOADED) != NULL) {
        op_return(pg, 0);
        return;
    }
    errmsg_set(doubt, "it cannot load the WAL filter: %.*s", (int)strcspn(errors, "\n"), errors);
    give_up(pg, doubt);
}

static void try_library(struct pg *pg, int err)
{
    const struct library_task *task = (const struct library_task *)(void *)pg->op.done_job;
    struct rewind_filter *filter = self(pg)->ret;
    char program[PG_PATH_LEN];
    const char *argv[] = {pg_bin(pg, "pg_rewind", program), "--version", NULL}, *variables[3] = {NULL};
    buf_auto preload = {.max = 1 << 16}, condition = {.max = 1 << 16};

    if (err != 0) {
        give_up(pg, task != NULL && task->job.err != 0 ? task->job.errmsg : "the WAL filter was not installed");
        return;
    }
    memcpy(filter->library, task->library, sizeof(filter->library));
    rewind_filter_variables(filter, &preload, &condition);
    variables[0] = buf_cstr(&preload);
    variables[1] = buf_cstr(&condition);
    op_child(pg, &(struct child_options){.argv = argv, .extra = variables, .timeout_ms = TRY_MS}, library_tried);
}

static void install_library(struct pg *pg)
{
    struct library_task task = {.job.run = library_run};

    pg_bin(pg, "pg_rewind", task.program);
    absolute_path(pg->config->raft.data_dir, task.raft_dir);
    op_job(pg, JOB_COPY(task), try_library);
}

/* ---- the source ---- */

static uint64_t segment_of(const struct pg *pg, uint64_t lsn)
{
    return lsn / pg->control.control.wal_segment_size;
}

/* The part of a segment's name that follows the timeline ID. */
static const char *segment_digits(const struct pg *pg, uint64_t lsn, char name[WAL_NAME_LEN])
{
    wal_name(0, segment_of(pg, lsn), pg->control.control.wal_segment_size, name);
    return name + TIMELINE_DIGITS;
}

static uint64_t lsn_column(const struct pg *pg, int column, uint64_t if_null)
{
    uint64_t lsn;

    return lsn_parse(PQgetvalue(pg->op.res, 0, column), &lsn) ? lsn : if_null;
}

/* The next start copies the declared slots, and each needs the segment at its position (slots_copy.c). So the range
 * around the fork extends to those. From the fork on, files of older timelines are only recycled or superseded ones. */
static void write_condition(struct pg *pg, const char *fork_segment)
{
    struct rewind_filter *filter = self(pg)->ret;
    uint64_t fork_lsn = pg->op.order.lsn;
    uint64_t first_lsn = MIN(fork_lsn, lsn_column(pg, COL_OLDEST_COPIED_SLOT, fork_lsn));
    uint64_t last_lsn = MAX(fork_lsn, lsn_column(pg, COL_NEWEST_COPIED_SLOT, fork_lsn));
    uint64_t end_lsn = MAX(last_lsn, lsn_column(pg, COL_END_LSN, last_lsn));
    char first[WAL_NAME_LEN], last[WAL_NAME_LEN];

    filter->streamed_bytes =
        (segment_of(pg, end_lsn) - segment_of(pg, last_lsn)) * pg->control.control.wal_segment_size;
    snprintf(filter->condition, sizeof(filter->condition),
             "coalesce((SELECT substr(s, 9) BETWEEN '%s' AND '%s' AND (substr(s, 9) < '%s' OR s >= '%s')"
             " FROM substring(path COLLATE \"C\", '^pg_wal/(?:archive_status/)?([0-9A-F]{24})') s), true)"
             " AND path !~ '^pg_wal/.*[.]partial'",
             segment_digits(pg, first_lsn, first), segment_digits(pg, last_lsn, last), fork_segment + TIMELINE_DIGITS,
             fork_segment);
}

/* A slot that was dropped and created again exists, but begins after the fork. */
static const char *doubt_about_source(const struct pg *pg, int err)
{
    const PGresult *res = pg->op.res;

    if (err != 0 || PQnfields(res) != COL_NR)
        return "the source's replication slots could not be read";
    if (PQntuples(res) != 1 ||
        segment_of(pg, lsn_column(pg, COL_RESTART_LSN, UINT64_MAX)) > segment_of(pg, pg->op.order.lsn) ||
        !wal_is_segment(PQgetvalue(res, 0, COL_FORK_SEGMENT)))
        return "no slot keeps this member's WAL from the point where the timelines diverge";
    if (!same_text(PQgetvalue(res, 0, COL_SLOT_IS_SAFE), "t"))
        return "this member's slot has used half of max_slot_wal_keep_size";
    return NULL;
}

static void source_answered(struct pg *pg, int err)
{
    const char *doubt = doubt_about_source(pg, err);

    if (doubt != NULL) {
        give_up(pg, doubt);
        return;
    }
    write_condition(pg, PQgetvalue(pg->op.res, 0, COL_FORK_SEGMENT));
    install_library(pg);
}

/* The slot has to last until the standby streams. One that is past half of its bound may not, and most of pg_wal is
 * then needed anyway. Of several files for the fork's segment, that of the newest timeline has the source's history. */
static void ask_source(struct pg *pg)
{
    char slot[NAME_LEN], fork[WAL_NAME_LEN];
    buf_auto query = {.max = 1 << 16};

    slot_name(pg->config->name, slot);
    buf_printf(&query,
               "SELECT restart_lsn, coalesce(safe_wal_size > pg_current_wal_lsn() - restart_lsn, wal_status <> 'lost'),"
               " (SELECT max(f COLLATE \"C\") FROM pg_ls_dir('pg_wal', false, false) f WHERE substr(f, 9) = '%s'),"
               " pg_current_wal_lsn(), copied.* FROM pg_replication_slots,"
               " (SELECT min(restart_lsn), max(restart_lsn) FROM pg_replication_slots WHERE slot_name IN (''",
               segment_digits(pg, pg->op.order.lsn, fork));
    for (unsigned i = 0; slots_are_copied(pg) && i < pg->slots.wanted_nr; i++)
        buf_printf(&query, ", '%s'", pg->slots.wanted[i].name);
    buf_printf(&query, ")) copied WHERE slot_type = 'physical' AND slot_name = '%s'", slot);
    op_sql_query(pg, buf_cstr(&query), QUERY_MS, source_answered);
}

/* ---- this member ---- */

static const char *doubt_about_member(const struct pg *pg)
{
    const char *upstream = pg->config->tags.replicatefrom;
    bool cascades = upstream != NULL && upstream[0] != '\0' && strcmp(upstream, pg->op.order.upstream.name) != 0;

    if (pg->major < FILTER_OLDEST_MAJOR || pg->major > FILTER_NEWEST_MAJOR)
        return "the WAL filter is not tested with this version of PostgreSQL";
    if (pg->standby_cluster != NULL)
        return "the source belongs to another cluster";
    if (!pg->use_slots)
        return "use_slots is off";
    if (pg->config->tags.nostream || cascades)
        return "this member does not stream from the source";
    if (!pg->compared.replicates)
        return "the source has refused a replication connection";
    if (pg->op.order.lsn == 0 || pg->control.control.wal_segment_size == 0)
        return "the point where the timelines diverge is unknown";
    return NULL;
}

void seq_rewind_filter(struct pg *pg, struct rewind_filter *ret, op_next after)
{
    const char *doubt = doubt_about_member(pg);

    op_enter(pg, &sequence, after);
    self(pg)->ret = ret;
    if (doubt != NULL)
        give_up(pg, doubt);
    else
        ask_source(pg);
}
