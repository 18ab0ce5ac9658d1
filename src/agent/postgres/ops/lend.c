/* The operation LEND hands the data directory to the jobs of a restore or a major upgrade, and RECLAIM takes it back.
 *
 * A lent directory has the marker of unfinished work. So it never starts, and its WAL, which may be of a timeline that
 * the cluster will not use, is not archived. For a major upgrade, the jobs write a marker of their own before they
 * change anything. */

#include "lend.h"

#include "agent/postgres/archive/backlog.h"
#include "agent/postgres/io/files.h"
#include "agent/postgres/ops/look.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/wal/history_files.h"
#include "dispatch.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgdata/files/claim.h"
#include "pgdata/files/lock_file.h"
#include "pgdata/files/neighbours.h"
#include "pgdata/files/upgrade_files.h"
#include "pgdata/wal/history_io.h"
#include "pgquorum/agent/guard.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/timeline.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

static void marked(struct pg *pg, int err)
{
    if (err == 0)
        data_set_lent(pg, pg->op.order.upgrade);
    else
        data_look_again(pg);
    op_end(pg, err);
}

static void mark(struct pg *pg, op_next next)
{
    struct files *files = files_new();

    files_add(files, FILE_NO_SERVER, pg->data_dir, NULL, NULL, 0, false);
    if (!pg->op.order.usable)
        files_add_in(files, pg, FILE_UNMARK, KEPT_UNTOUCHED_FILE);
    if (!pg->op.order.upgrade) {
        files_add(files, FILE_MKDIR, pg->data_dir, NULL, NULL, 0700, false);
        files_add_markers(files, pg, FILE_CLAIM, pg->data_dir, CLAIM_LENT);
    }
    op_files(pg, files, next);
}

void order_lend(struct pg *pg)
{
    static const op_step steps[] = {seq_backlog_replace, seq_end_lost_upgrade, mark, NULL};
    static const op_step for_upgrade[] = {mark, NULL};

    op_enter(pg, NULL, op_end);
    op_steps(pg, pg->op.order.upgrade ? for_upgrade : steps, marked);
}

/* ---- in the pool ---- */

/* Kills the private server of a restored copy. `other` is the server program. */
static int kill_server(struct files *files, const struct file_action *a)
{
    uint64_t ticks = 0;
    bool stale;
    int pid = server_in(a->path, &ticks, &stale);

    if (guard_kill_postgres(pid, ticks, a->path, guard_inode_of(a->path), a->other, KILL_ROUNDS) == 0)
        return 0;
    return job_error(&files->job, ERR_BUSY, "processes of PostgreSQL in %s have survived SIGKILL", a->path);
}

/* Only the new data has the history file `text`. A repeated exchange therefore fails, and does not swap back. */
static int expect_timeline(struct files *files, const struct file_action *a)
{
    char path[PG_PATH_LEN + 64];
    text_auto *history = NULL;

    snprintf(path, sizeof(path), "%s/pg_wal/%s", a->path, a->text);
    history = file_read(path, NULL);
    if (history != NULL && history_text_kind(history) == HISTORY_GENUINE)
        return 0;
    return job_error(&files->job, ERR_NOTFOUND, "%s does not have the data of the restore: pg_wal/%s is missing",
                     a->path, a->text);
}

static int exchange(struct files *files, const struct file_action *a)
{
    if (renameat2(AT_FDCWD, a->path, AT_FDCWD, a->other, RENAME_EXCHANGE) != 0 || sync_parent(a->path) != 0)
        return file_failed(&files->job, "exchange the data directory with", a->other);
    return 0;
}

static int resolve(struct files *files, const struct file_action *a)
{
    return upgrade_resolve(&files->job, a->path, strtoull(a->text, NULL, 10));
}

static int abandon(struct files *files, const struct file_action *a)
{
    return upgrade_abandon(&files->job, a->path);
}

/* ---- on the loop ---- */

/* If the operation names a timeline, this member is the keeper after a rollback, and its data must have that
 * timeline. */
static void end_upgrade(struct pg *pg, op_next next)
{
    const struct pg_order *order = &pg->op.order;
    struct files *files = files_new();
    char history[HISTORY_NAME_LEN], system_id[24];

    history_name(order->timeline, history);
    snprintf(system_id, sizeof(system_id), "%llu", (unsigned long long)order->system_id);
    if (order->timeline != 0)
        files_add_call(files, expect_timeline, pg->data_dir, NULL, history);
    files_add_call(files, resolve, pg->data_dir, NULL, system_id);
    files_add_in(files, pg, FILE_REMOVE, KEPT_COPY_FILE);
    op_files(pg, files, next);
}

static void lost_upgrade_ended(struct pg *pg, int err)
{
    if (err == 0) {
        pg->upgrading = false;
        leftovers_found(pg);
    }
    op_return(pg, err);
}

void seq_end_lost_upgrade(struct pg *pg, op_next after)
{
    struct files *files;

    if (!pg->upgrading || pg->facts.lent) {
        after(pg, 0);
        return;
    }
    op_enter(pg, NULL, after);
    files = files_new();
    /* Without a primary, a directory that the upgrade has converted may be the last copy of the data. */
    files_add_call(files, pg->op.order.upstream.host[0] != '\0' ? resolve : abandon, pg->data_dir, NULL, "0");
    op_files(pg, files, lost_upgrade_ended);
}

static void take_over(struct pg *pg, op_next next)
{
    const struct pg_order *order = &pg->op.order;
    struct files *files = files_new();
    char beside[PG_PATH_LEN], history[HISTORY_NAME_LEN];

    text_append(neighbour_path(beside, pg->data_dir, NEIGHBOUR_RESTORE), sizeof(beside), "%" PRIu64, order->beside);
    history_name(order->timeline, history);
    if (order->beside == 0)
        files_add_call(files, kill_server, pg->real_dir, pg->exe, NULL);
    files_add(files, FILE_NO_SERVER, pg->data_dir, NULL, NULL, 0, false);
    if (order->timeline != 0)
        files_add_call(files, expect_timeline, order->beside != 0 ? beside : pg->data_dir, NULL, history);
    else if (order->usable)
        files_add_in(files, pg, FILE_ENSURE, "standby.signal");
    if (order->timeline != 0 || order->usable)
        files_add_markers(files, pg, FILE_UNMARK, NULL, NULL);
    else
        files_add_markers(files, pg, FILE_GIVE_BACK, pg->data_dir, "clone");
    if (order->beside != 0) /* the exchange comes last, since the markers describe the old data */
        files_add_call(files, exchange, pg->data_dir, beside, NULL);
    files_add_in(files, pg, FILE_REMOVE, KEPT_COPY_FILE);
    op_files(pg, files, next);
}

static void taken_over(struct pg *pg, int err)
{
    data_look_again(pg);
    if (!op_return_if_error(pg, err))
        order_look(pg);
}

/* The data that leaves may have WAL that is not archived yet. */
static void keep_backlog(struct pg *pg, op_next next)
{
    if (pg->op.order.beside != 0)
        seq_backlog_replace(pg, next);
    else
        next(pg, 0);
}

void order_reclaim(struct pg *pg)
{
    static const op_step steps[] = {keep_backlog, seq_end_lost_upgrade, take_over, NULL};
    static const op_step after_upgrade[] = {end_upgrade, NULL};

    op_enter(pg, NULL, op_end);
    op_steps(pg, pg->upgrading && pg->facts.lent ? after_upgrade : steps, taken_over);
}
