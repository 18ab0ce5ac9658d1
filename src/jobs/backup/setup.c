/* The jobs of `backup setup`, which try the new settings before the cluster uses them. With the argument "known", the
 * repository is the one in use, and nothing may be created in its place. */

#include "bucket.h"
#include "jobs/common/job.h"

#include "jobs/common/pgbackrest.h"
#include "jobs/common/query.h"
#include "os/blocking_sql.h"
#include "os/clock.h"
#include "os/fs.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* ---- archiving that the operator has configured ---- */

/* `section` is "postgresql" for the member's file, or "dynamic". */
static bool is_set_in(const struct backup_job *job, const char *section, const char *name)
{
    EACH_PAIR(json_object_get(job->host, section), map, parameters) {
        if (starts_with(map, "parameters") && json_given_any_case(parameters, name) != NULL)
            return true;
    }
    return false;
}

/* The message does not quote the value, which may hold a password. */
static bool may_override(struct backup_job *job, const char *name, const char *value, const char *file,
                         enum override may)
{
    bool command = strcmp(name, "archive_command") == 0, library = strcmp(name, "archive_library") == 0;

    if (command ? backup_is_own_command(value) : strcmp(value, library ? "" : "on") == 0 || strcmp(value, "true") == 0)
        return true;
    if (strstr(file, "/postgresql.auto.conf") != NULL)
        job_fail(job,
                 "%s is set by ALTER SYSTEM; if pgquorum is to archive instead, run ALTER SYSTEM RESET %s on that "
                 "member",
                 name, name);
    else if (is_set_in(job, "postgresql", name))
        job_fail(job, "%s is set in this member's file; if pgquorum is to archive instead, remove it there and reload",
                 name);
    else if (library)
        job_fail(job, "archive_library is set; if pgquorum is to archive instead, remove it");
    else if (may == OVERRIDE_NOTHING && !is_set_in(job, "dynamic", name))
        job_fail(job,
                 "something else has set %s in postgresql.conf, so WAL does not reach the repository; pgquorum "
                 "writes that file again unless the cluster is paused",
                 name);
    else if (may == OVERRIDE_NOTHING)
        job_fail(job, "%s is set in the dynamic configuration, so WAL does not reach the repository; remove it", name);
    else if (command && value[0] != '\0' && may != OVERRIDE_COMMAND)
        job_fail(job, "another archive_command is set, and was left as it is; to replace it, run `pgquorum backup "
                      "setup` with --replace-archive-command");
    else
        return true;
    return false;
}

/* SHOW has no command while archive_mode is off, so the files are asked. */
bool job_owns_archiving(struct backup_job *job, PGconn *conn, enum override may)
{
    result_auto *res = PQexec(conn, "SELECT DISTINCT ON (1) lower(name), setting, sourcefile FROM pg_file_settings "
                                    "WHERE lower(name) IN ('archive_command', 'archive_library', 'archive_mode') "
                                    "ORDER BY 1, seqno DESC");
    bool ok = PQresultStatus(res) == PGRES_TUPLES_OK;

    if (!ok)
        job_fail(job, "cannot read PostgreSQL's settings: %s", PQerrorMessage(conn));
    for (int i = 0; ok && i < PQntuples(res); i++)
        ok = may_override(job, PQgetvalue(res, i, 0), PQgetvalue(res, i, 1), PQgetvalue(res, i, 2), may);
    return ok;
}

/* A standby reloads its files when it is promoted, so only its archive_mode counts. */
bool job_sees_archiving(struct backup_job *job, PGconn *conn)
{
    enum { IS_OFF, IS_STANDBY, COMMAND, HAS_LIBRARY };
    result_auto *res = PQexec(conn, "SELECT current_setting('archive_mode') = 'off', pg_is_in_recovery(), "
                                    "current_setting('archive_command'), "
                                    "current_setting('archive_library', true) <> ''");

    if (PQresultStatus(res) != PGRES_TUPLES_OK)
        job_fail(job, "cannot read PostgreSQL's settings: %s", PQerrorMessage(conn));
    else if (result_flag(res, 0, IS_OFF))
        job_fail(job, "PostgreSQL still runs with archive_mode off, and archives no WAL; run `pgquorum restart %s`",
                 job->name);
    else if (result_flag(res, 0, IS_STANDBY) ||
             (backup_is_own_command(result_text(res, 0, COMMAND)) && !result_flag(res, 0, HAS_LIBRARY)))
        return true;
    else
        job_fail(job,
                 "PostgreSQL still runs with another %s, so WAL does not reach the repository; run SELECT "
                 "pg_reload_conf() on that member",
                 result_flag(res, 0, HAS_LIBRARY) ? "archive_library" : "archive_command");
    return false;
}

/* ---- whether it is the same directory ---- */

#define IF_LOST "if the repository is lost or was emptied, run `pgquorum backup setup` with --repository"

/* The file that this member leaves during setup, or with NULL the stanza's mark. Returns `ret`. */
static char *mark_path(const struct backup_settings *s, const char *member, char ret[PG_PATH_LEN])
{
    if (member != NULL)
        snprintf(ret, PG_PATH_LEN, "%s/.pgquorum-%s-%08x", s->path, s->stanza, crc32c(0, member, strlen(member)));
    else
        snprintf(ret, PG_PATH_LEN, "%s/" BACKUP_MARK, s->path, s->stanza);
    return ret;
}

/* An NFS client may remember for a minute that a name did not exist, unless its directory is opened. */
static bool sees_mark(struct backup_job *job, const char *member, const char *mark)
{
    char path[PG_PATH_LEN], found[NAME_LEN];

    if (job->settings.type != REPOSITORY_DIRECTORY)
        return true;
    (void)directory_empty(job->settings.path);
    if (file_head(mark_path(&job->settings, member, path), found, sizeof(found)) && eaccess(path, W_OK) == 0 &&
        strcmp(found, mark) == 0)
        return true;
    return job_fail(job,
                    "%s is not shared: this host cannot open a file that %s has written there. Mount one file "
                    "system on all hosts, with the same user ID, or use --repository member:NAME",
                    job->settings.path, member != NULL ? member : "the primary") != NULL;
}

static bool leave_mark(struct backup_job *job, const char *member, const char *mark)
{
    char path[PG_PATH_LEN];

    return write_synced(mark_path(&job->settings, member, path), mark, strlen(mark)) ||
           job_fail(job, "cannot write %s: %s", path, strerror(errno)) != NULL;
}

bool job_sees_repository(struct backup_job *job)
{
    return job->settings.repository_id[0] == '\0' || sees_mark(job, NULL, job->settings.repository_id) ||
           job_fail(job, "%s is not the repository that was set up: mount that; " IF_LOST, job->settings.path) != NULL;
}

/* ---- the jobs ---- */

/* A missing shared directory is not created: its file system may not be mounted. */
static bool check_directory(struct backup_job *job)
{
    const char *path = job->settings.path;

    if (job->settings.type == REPOSITORY_MEMBER)
        (void)mkdir(path, 0750);
    if (access(path, R_OK | W_OK | X_OK) == 0)
        return true;
    job_fail(job, "cannot write to %s: %s; it must be a directory that PostgreSQL's user owns, outside /usr and /etc",
             path, strerror(errno));
    return false;
}

/* A server that is down is not asked: the periodic check reports its settings later. */
json_t *job_inspect(struct backup_job *job)
{
    unsigned version = pgbackrest_version(&job->repository, job->major);
    enum override may = member_flag(job->arguments, "replace") ? OVERRIDE_COMMAND : OVERRIDE_UNUSED;
    json_t *probe = job->settings.type == REPOSITORY_DIRECTORY ? json_id(monotonic_ms()) : NULL;
    char text[NAME_LEN];
    PGconn *conn;

    if (version == 0 || (member_flag(job->arguments, "known") && !job_sees_repository(job)) ||
        (job_has_repository(job) && !check_directory(job)))
        return NULL;
    conn = job->login != NULL ? job_connect(job) : NULL;
    if (conn != NULL && !job_owns_archiving(job, conn, may))
        return NULL;
    if (probe != NULL && !leave_mark(job, job->name, json_string_value(probe)))
        return NULL;
    return inspect_result_json(
        (struct inspect_result){.probe = probe, .version = pgbackrest_version_text(version, text)});
}

#define OTHER_STANZA "choose another name with --stanza"

/* A passphrase that was just generated opens no stanza that exists. */
static bool stanza_is_free(struct backup_job *job)
{
    char path[PG_PATH_LEN];
    const char *argv[] = {"repo-ls", "--filter=^archive[.]info", path, NULL};
    buf_auto names = {.max = FILE_LEN_MAX};

    path_join(path, "archive", job->settings.stanza);
    if (!pgbackrest_run(&job->repository, argv, &names))
        return false;
    if (names.len == 0)
        return true;
    job_fail(job,
             "the stanza %s already exists, and cannot get a new passphrase; " OTHER_STANZA " or, if an earlier "
             "setup of this cluster has printed a passphrase, give that with --passphrase-file",
             job->settings.stanza);
    return false;
}

/* A copy of a primary's disk stays on its timeline. If the original has archived further, the stanza would refuse this
 * server's segments, and its backups would be restored with the original's WAL. */
static bool stanza_can_continue(struct backup_job *job, const json_t *info)
{
    static const char open_segment_sql[] = "SELECT pg_walfile_name(pg_current_wal_insert_lsn()) "
                                           "WHERE NOT pg_is_in_recovery()";
    conn_auto *conn = job_connect(job);
    result_auto *before = QUERY(job, conn, open_segment_sql);
    result_auto *after = NULL;
    const char *segment = result_text(before, 0, 0);
    char path[PG_PATH_LEN], filter[NAME_LEN];
    const char *argv[] = {"repo-ls", filter, path, NULL};
    buf_auto names = {.max = FILE_LEN_MAX};

    if (segment[0] == '\0')
        return before != NULL;
    snprintf(filter, sizeof(filter), "--filter=^%.24s-", segment);
    snprintf(path, sizeof(path), "archive/%s/%d-%d/%.16s", job->settings.stanza, (int)member_count(info, "major"),
             (int)member_count(info, "id"), segment);
    if (!pgbackrest_run(&job->repository, argv, &names))
        return false;
    after = QUERY(job, conn, open_segment_sql); /* meanwhile this server may have archived it itself */
    if (names.len == 0 || !same_text(segment, result_text(after, 0, 0)))
        return after != NULL;
    job_fail(job,
             "the stanza %s already has the WAL segment %s, which this primary is still writing, so it holds "
             "another history of this database; " OTHER_STANZA,
             job->settings.stanza, segment);
    return false;
}

static json_t *explain_refused_stanza(struct backup_job *job)
{
    const struct pgbackrest *b = &job->repository;

    if (b->code == PGBACKREST_OTHER_DATABASE) {
        return job_fail(job, "the stanza %s belongs to another database, or to this one before a major upgrade; %s",
                        b->stanza, OTHER_STANZA);
    }
    if (b->wrong_passphrase) {
        return job_fail(job,
                        "the stanza %s already exists with another passphrase or none, or is damaged; give its "
                        "own passphrase, or " OTHER_STANZA,
                        b->stanza);
    }
    return NULL;
}

/* Whether the cluster already uses this repository in this way. The schedule and `keep` can then be changed even while
 * the bucket refuses requests, as when it is over its quota. */
static bool access_is_unchanged(const struct backup_job *job)
{
    static const char *const keys[] = {"secret", "s3_endpoint", "s3_region", "s3_uri_style"};
    const json_t *before = json_object_get(job->host, "settings");
    const json_t *after = json_object_get(job->arguments, "settings");

    return member_flag(job->arguments, "known") &&
           !ANY_OF(keys, LENGTH_OF(keys), key, !same_text(member_text(before, *key), member_text(after, *key)));
}

/* Creates the stanza, and the mark: a file by which hosts recognize a shared directory as the repository. An existing
 * mark stays, since some cluster's archive_command may check it. */
static json_t *create_stanza(struct backup_job *job)
{
    const char *mark = member_text(job->arguments, "mark");
    json_t *probes = json_object_get(job->arguments, "probes"), *info, *backups;
    char path[PG_PATH_LEN], found[NAME_LEN], version[NAME_LEN];
    bool in_directory = job->settings.type == REPOSITORY_DIRECTORY;
    enum bucket_answer bucket;

    job_progress("creating the stanza");
    EACH_PAIR(probes, member, probe) {
        if (!sees_mark(job, member, json_string_value(probe)))
            return NULL;
    }
    /* A probe that could not be deleted keeps pgBackRest from creating the stanza, so each setup uses the same name. */
    bucket = bucket_probe(job, "");
    if (bucket == BUCKET_REFUSES && !access_is_unchanged(job))
        return NULL;
    if (bucket == BUCKET_REFUSES)
        bucket_suspect(job);
    if (member_flag(job->arguments, "check_new") && !stanza_is_free(job))
        return NULL;
    if (member_flag(job->arguments, "known") && pgbackrest_info(&job->repository) == NULL) {
        if (job->repository.wrong_passphrase)
            return job_fail(job, PGBACKREST_WRONG_PASSPHRASE "; `pgquorum info` says how to read the one in use");
        return job_fail(job, "%s; " IF_LOST, job->repository.errmsg);
    }
    if (member_flag(job->arguments, "check_new"))
        return json_object();
    if (!pgbackrest_run(&job->repository, (const char *[]){"stanza-create", NULL}, NULL))
        return explain_refused_stanza(job);
    if (in_directory && file_head(mark_path(&job->settings, NULL, path), found, sizeof(found)) && found[0] != '\0' &&
        found[strspn(found, "0123456789")] == '\0')
        mark = found;
    else if (in_directory && !leave_mark(job, NULL, mark))
        return NULL;
    info = pgbackrest_info(&job->repository);
    if (info == NULL)
        return NULL;
    if (json_given(info, "wal_max") != NULL && !member_flag(job->arguments, "known") && !stanza_can_continue(job, info))
        return NULL;
    backups = json_object_get(info, "backups");
    pgbackrest_version_text(pgbackrest_version(&job->repository, 0), version);
    return create_result_json((struct create_result){.count = json_array_size(backups),
                                                     .used = json_given(info, "wal_max") != NULL,
                                                     .oldest = backup_row_of(json_array_get(backups, 0)).stop,
                                                     .mark = mark,
                                                     .bucket_refuses = bucket == BUCKET_REFUSES,
                                                     .bucket_untested = bucket == BUCKET_UNTESTED,
                                                     .blocks = member_flag(info, "blocks"),
                                                     .version = version});
}

/* The hosts' files stay for a repetition of this job, unless the procedure ends now. */
json_t *job_create(struct backup_job *job)
{
    json_t *result = create_stanza(job);
    bool refused = create_result_of(result).used && member_flag(job->arguments, "must_be_unused");
    char path[PG_PATH_LEN];

    EACH_KEY(json_object_get(job->arguments, "probes"), member) {
        if (result == NULL || refused || member_flag(job->arguments, "check_new"))
            (void)unlink(mark_path(&job->settings, member, path));
    }
    return result;
}

json_t *job_reach(struct backup_job *job)
{
    char path[PG_PATH_LEN];

    if (job->settings.type == REPOSITORY_DIRECTORY)
        (void)unlink(mark_path(&job->settings, job->name, path));
    if (!sees_mark(job, NULL, member_text(job->arguments, "mark")))
        return NULL;
    return pgbackrest_info(&job->repository) != NULL ? json_object() : NULL;
}
