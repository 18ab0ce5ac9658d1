/* The jobs that agent/procedures/restore.c runs for a restore: choose a backup, restore and replay it into a "copy",
 * and then promote or remove that copy. Once the copy is ready, no job needs the repository. */

#include "copy_parts.h"
#include "copy_private.h"
#include "copy_watch.h"
#include "fetched_wal.h"
#include "jobs/backup/copy.h"
#include "jobs/common/job.h"
#include "os/fs.h"
#include "pgdata/conf/role_sql.h"
#include "pgdata/files/kept_data.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/agent_roles.h"

#include <errno.h>
#include <glob.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { LIST_S = 20 };

/* Sets `ret` up for the job's copy, in or beside the data directory. Returns the restore's plan, or NULL without
 * one. */
static const json_t *open_copy(struct backup_job *job, struct copy *ret)
{
    static char beside[PG_PATH_LEN], wal_dir[PG_PATH_LEN];
    uint64_t id = restore_job_of(job->arguments).beside;

    copy_for_job(job, ret);
    text_append(neighbour_path(beside, job->data_dir, NEIGHBOUR_RESTORE), sizeof(beside), "%" PRIu64, id);
    ret->wal_dir = neighbour_path(wal_dir, job->data_dir, NEIGHBOUR_FETCHED_WAL);
    ret->beside = id != 0;
    ret->data_dir = ret->beside ? beside : job->data_dir;
    return restore_job_of(job->arguments).plan;
}

/* ---- a copy beside the data directory ---- */

/* Tablespaces would stay behind under the name of a directory that is removed. */
static bool is_self_contained(struct copy *c, const char *path)
{
    return !files_has_links(path) || copy_fail(c, "%s is a link, has a linked pg_wal or has tablespaces", path);
}

/* Tests early that the copy can be exchanged with the data directory, as agent/postgres/ops/lend.c will do. */
static bool can_replace(struct copy *c, const char *data_dir)
{
    if (!can_exchange(c->data_dir) || (mkdir(data_dir, 0700) != 0 && errno != EEXIST))
        return copy_fail(c, "cannot create and exchange directories beside %s: %s", data_dir, strerror(errno));
    return !is_mount_point(data_dir) || copy_fail(c, "%s is a mount point", data_dir);
}

/* ---- plan, copy, release ---- */

/* Makes a hard link to pg_control, which pgBackRest removes before its first write. If the two are still one file
 * afterwards, the data is untouched and the member gets it back (S44). Without the link, it does not. */
static void mark_untouched(const char *data_dir, bool counts)
{
    char control[PG_PATH_LEN], kept[PG_PATH_LEN];

    (void)unlink(path_join(kept, data_dir, KEPT_UNTOUCHED_FILE));
    if (counts)
        (void)link(path_join(control, data_dir, "global/pg_control"), kept);
    (void)directory_synced(data_dir);
}

/* Plans a copy that has only the database which the arguments name. */
static json_t *plan_for_database(struct copy *c, struct copy_target target, const struct restore_arguments *given)
{
    struct copy_parts parts = {0};
    json_auto_t *plan = NULL, *chosen = NULL;
    bool ok;

    target.parts = &parts;
    plan = copy_plan(c, &target);
    chosen = copy_parts_with_database(&parts, given->database_oid, given->database);
    ok = plan != NULL && copy_parts_choose(c, &parts, chosen, plan);
    copy_parts_close(&parts);
    return ok ? json_incref(plan) : NULL;
}

static json_t *plan_restore(struct backup_job *job)
{
    struct restore_job a = restore_job_of(job->arguments);
    struct restore_arguments given = restore_arguments_of(a.target);
    struct copy_target target = {.time_us = given.time_us,
                                 .lsn = given.lsn,
                                 .name = given.name[0] != '\0' ? given.name : NULL,
                                 .backup = given.backup[0] != '\0' ? given.backup : NULL,
                                 .timeline = (uint32_t)a.timeline,
                                 .system_id = a.system_id,
                                 .complete = a.complete,
                                 .ends_early = a.ends_early,
                                 .backlog = a.backlog,
                                 .primary_lsn = a.primary_lsn};
    uint32_t top = UINT32_MAX;
    struct copy c;
    json_t *plan;

    proof_sweep(job, true); /* a proof that has given way to this restore may still have the room */
    open_copy(job, &c);
    c.only_copy = strcmp(given.place, PLACE_OVERWRITE) == 0 && has_file(c.data_dir, "global/pg_control");
    mark_untouched(job->data_dir, !c.beside && a.counts);
    if (c.beside && !(is_self_contained(&c, job->data_dir) && can_replace(&c, job->data_dir)))
        return job_fail(job, "%s, so a new directory cannot replace it; use --in-place", job->repository.errmsg);
    if (a.at_floor)
        top = copy_top_timeline(&c);
    if (top == 0)
        return NULL;
    if (top < target.timeline) {
        if (a.tentative)
            return restore_result_json((struct restore_result){.again = true});
        if (target.time_us == 0 && target.name == NULL) /* the archive may end with data that an undo has discarded */
            return job_fail(job, "nothing was archived since the last restore or undo, so give the target as a time");
        target.timeline = (uint32_t)a.instead;
        target.complete = false;
        target.ends_early = true;
    }
    plan = given.database_oid != 0 ? plan_for_database(&c, target, &given) : copy_plan(&c, &target);
    if (plan == NULL && a.tentative && !c.lacks_room && job->repository.code != -1)
        return restore_result_json((struct restore_result){.again = true});
    if (plan == NULL && c.beside && c.lacks_room)
        job_fail(job, "%s; make room, or use --in-place", job->repository.errmsg);
    if (plan != NULL && c.only_copy &&
        !copy_verify(&c, plan, ", so nothing was overwritten; name an older one with --backup LABEL"))
        return NULL;
    return plan;
}

json_t *job_restore_plan(struct backup_job *job)
{
    json_t *result = plan_restore(job);
    struct copy c;

    open_copy(job, &c);
    if (result == NULL)
        fetched_wal_remove(&c);
    return result;
}

void restore_sweep(const struct backup_job *job)
{
    char wal_dir[PG_PATH_LEN];

    neighbour_path(wal_dir, job->data_dir, NEIGHBOUR_FETCHED_WAL);
    if (job->data_dir[0] != '\0')
        fetched_wal_sweep(wal_dir, member_flag(job->host, "restore_runs"));
}

static bool fail_unreadable(struct copy *c, const char *directory, const char *name)
{
    return copy_fail(c, "cannot read %s/%s to keep this member's settings: %s; make it readable or move it away",
                     directory, name, strerror(errno));
}

/* Copies a file, or creates a directory if `name` ends with a slash. `from` is the working directory. */
static bool carry_entry(struct copy *c, const char *from, const char *to, const char *name)
{
    char path[PG_PATH_LEN];
    text_auto *text = NULL;

    if (name[strlen(name) - 1] == '/') {
        if (access(name, R_OK | X_OK) != 0) /* glob() has then passed over its files */
            return fail_unreadable(c, from, name);
        (void)mkdir(path_join(path, to, name), 0700);
        return true;
    }
    text = file_read(name, NULL);
    if (text == NULL && errno == ENOENT) /* a dangling link holds no settings */
        return true;
    if (text == NULL)
        return fail_unreadable(c, from, name);
    (void)mkdir(dirname(path_join(path, to, name)), 0700);
    return copy_write(c, to, name, text);
}

/* Copies the configuration files and those that they may include, since the backup can lack them. postgresql.conf is
 * left out, because it is generated. include_dir needs its directory even if that is empty, as Debian's is. */
static bool carry_settings(struct copy *c, const char *from, const char *to)
{
    glob_t found = {0};
    bool ok = true;

    if (chdir(from) == 0) /* its path may look like a pattern */
        (void)glob("{*.conf,*/*.conf,*.d,*.d/*,server.crt,server.key}", GLOB_BRACE | GLOB_MARK, NULL, &found);
    for (size_t i = 0; ok && i < found.gl_pathc; i++) {
        const char *name = found.gl_pathv[i];

        if (strcmp(name, "postgresql.conf") != 0)
            ok = carry_entry(c, from, to, name);
    }
    globfree(&found);
    return ok && chdir("/") == 0;
}

/* Restores the backup, but keeps the member's own settings and access rules. These are saved only at the first attempt,
 * because an interrupted restore may already have replaced them. */
static bool restore_files(struct backup_job *job, struct copy *c, const json_t *plan)
{
    char saved[PG_PATH_LEN], stamp[NAME_LEN];
    pid_t watcher;
    bool restored;

    snprintf(stamp, sizeof(stamp), "%llu", (unsigned long long)restore_plan_of(plan).planned_us);
    path_join(saved, job->directory, "own-files");
    if (!has_file(saved, stamp)) {
        if (!copy_remove_scratch(c, saved))
            return false;
        if (mkdir(saved, 0700) != 0)
            return copy_fail(c, "cannot create %s", saved);
        if (!carry_settings(c, job->data_dir, saved) || !copy_write(c, saved, stamp, ""))
            return false;
    }
    watcher = copy_watch_start(c, 0, WATCH_DISK);
    if (watcher < 0)
        return false;
    restored = copy_restore(c, plan);
    if (!copy_watch_stop(c, watcher))
        return false;
    if (!restored) {
        return copy_fail(c, "%.300s; if that backup is damaged, name an older one with --backup LABEL",
                         job->repository.errmsg);
    }
    /* The member's own files may have the target of a restore by hand. */
    return carry_settings(c, saved, c->data_dir) && copy_forget_member(c) && copy_remove_scratch(c, saved);
}

/* If the copy has been ready before, this only starts its server again. */
json_t *job_restore_copy(struct backup_job *job)
{
    char errmsg[ERRMSG_LEN];
    struct copy c;
    const json_t *plan = open_copy(job, &c);

    c.for_dumps = true;
    c.replayed = restore_job_of(job->arguments).restored;
    if (!copy_may_change(&c))
        return NULL;
    fetched_wal_claim(c.wal_dir);
    if ((c.replayed || (job_configure(job) && restore_files(job, &c, plan))) && copy_replay(&c, plan, false) &&
        (!c.beside || is_self_contained(&c, c.data_dir)))
        return restore_result_json((struct restore_result){.socket = c.home, .user = c.user, .caveat = c.caveat});
    memcpy(errmsg, job->repository.errmsg, sizeof(errmsg));
    fetched_wal_remove(&c);
    if (c.beside && !c.replayed)
        (void)copy_release(&c, plan);
    return job_fail(job, "%s", errmsg);
}

json_t *job_restore_release(struct backup_job *job)
{
    struct copy c;
    const json_t *plan = open_copy(job, &c);

    job_progress("removing %s", c.data_dir);
    return copy_release(&c, plan) ? json_object() : NULL;
}

/* ---- promote ---- */

/* Appends SQL that gives the agent's roles their current passwords, because restored data has those of its own time. A
 * rotation of secrets alternates between two role names, so the name that is not in use is locked. */
static void append_logins(const struct backup_job *job, struct buf *out)
{
    const json_t *roles = json_object_get(job->host, "roles");

    EACH_ITEM(roles, role) {
        struct config_role login = {.username = (char *)member_text(role, "username"),
                                    .password = (char *)json_string_value(json_object_get(role, "password"))};
        char other[NAME_LEN];

        role_append(out, NULL, &login, member_text(role, "attributes"));
        if (json_given(role, "attributes") != NULL &&
            strpbrk(rotation_other_role(login.username, false, other), "'\"$\\") == NULL) {
            buf_printf(out,
                       "DO $$ BEGIN IF EXISTS (SELECT FROM pg_roles WHERE rolname = '%s') THEN"
                       " ALTER ROLE \"%s\" NOLOGIN PASSWORD NULL; END IF; END $$; ",
                       other, other);
        }
    }
}

static json_t *promote(struct backup_job *job, struct copy *c, const json_t *plan)
{
    struct restore_job a = restore_job_of(job->arguments);
    struct copy_promotion promotion = {
        .timeline = (uint32_t)a.timeline, .replaces = (uint32_t)a.replaces, .unarchived = a.unarchived};
    buf_auto sql = {.max = FILE_LEN_MAX};
    uint64_t lsn;

    append_logins(job, &sql);
    promotion.sql = buf_cstr(&sql);
    lsn = sql.failed ? copy_fail(c, "the agent's roles cannot be used in a statement")
                     : copy_promote(c, plan, &promotion);
    return lsn != 0 ? restore_result_json((struct restore_result){.lsn = lsn}) : NULL;
}

static bool limit_time(const void *ctx)
{
    (void)ctx;
    return alarm(LIST_S) == 0;
}

/* Promotes the copy, unless the archive shows that the new timeline ID is taken. If the archive does not answer in
 * time, the highest ID that the plan has seen counts. The undo of a restore has no plan. */
json_t *job_restore_promote(struct backup_job *job)
{
    struct copy c;
    const json_t *plan = open_copy(job, &c);
    uint32_t top;

    if (!has_file(c.data_dir, "global/pg_control"))
        return job_fail(job, "the data is no longer in %s", c.data_dir);
    job->repository.prepare = limit_time;
    top = job_configure(job) ? copy_top_timeline(&c) : 0;
    top = top != 0 ? top : (uint32_t)restore_plan_of(plan).top_timeline;
    if (top >= restore_job_of(job->arguments).timeline)
        return restore_result_json((struct restore_result){.taken = top});
    return promote(job, &c, plan);
}

/* The rollback of a major upgrade is the same undo, on a cluster that may have no repository. */
json_t *job_upgrade_promote(struct backup_job *job)
{
    struct copy c;

    copy_for_job(job, &c);
    return promote(job, &c, NULL);
}
