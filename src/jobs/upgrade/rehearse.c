/* The jobs of a major upgrade that run before PostgreSQL is stopped. "upgrade_rehearse" runs pg_upgrade --check, and
 * restores the primary's schema into an empty cluster of the new version. Failures thus show without downtime, and the
 * pause can be estimated. */

#include "report.h"

#include "jobs/common/job.h"
#include "jobs/common/pgbackrest.h"
#include "os/clock.h"
#include "os/fs.h"
#include "pgdata/files/upgrade_files.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/pgdata/pgparse.h"

#include <errno.h>
#include <glob.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define LOGICAL_SLOTS "SELECT slot_name FROM pg_replication_slots WHERE plugin IS NOT NULL AND NOT temporary"
#define LIBRARIES "SELECT probin FROM pg_proc WHERE prolang = 13 AND oid >= 16384 AND probin ~ '^[!#-~]+$'"

enum {
    CARRIES_SLOTS = 17, /* the first old version whose logical slots and subscriptions pg_upgrade keeps */
    POOLER_WAIT_S = 60, /* in conf/pgbouncer-managed.ini */
    TABLE_MS = 10,      /* a guess at the dump and restore of a table that is not rehearsed */
    FIXED_PAUSE_S = 4
};

/* ---- what does not carry over ---- */

static void check_replication(struct report *r)
{
    bool carried = r->job->major >= CARRIES_SLOTS;
    json_t *subscriptions = report_values(r, "SELECT subname FROM pg_subscription"), *lost = json_array();
    json_t *slots = report_values(r, carried ? LOGICAL_SLOTS " AND NOT active" : LOGICAL_SLOTS);
    json_t *connected = carried ? report_values(r, LOGICAL_SLOTS " AND active") : NULL;

    if (!carried && json_object_size(subscriptions) > 0) {
        report_line(r, "refused",
                    "from PostgreSQL %u, subscriptions would lose their position; drop them, and create "
                    "them again afterwards: %s",
                    r->job->major, report_list(subscriptions));
    }
    EACH_KEY(slots, slot)
        json_array_append_new(lost, json_string(slot));
    r->found.slots_lost = lost;
    if (json_array_size(lost) > 0) {
        report_line(r, "risk",
                    "logical slots cannot be carried over %s: %s. Their consumers must create them "
                    "again, and copy the data",
                    carried ? "without a connected consumer" : "from a version before 17", report_list(slots));
    }
    if (json_object_size(connected) > 0) {
        report_line(r, "risk",
                    "the upgrade is canceled unless the consumers of these logical slots have confirmed "
                    "every change when the primary stops: %s. For one that confirms only now and then, "
                    "as Debezium does, stop the application's writes first",
                    report_list(connected));
    }
}

/* Warns of what pg_upgrade does not carry over. The members' slots are left out, since the agent creates them again. */
static void check_losses(struct report *r)
{
    static const char *const losses[][2] = {
        {"the consumers of these physical slots must start over, with a new base backup",
         "SELECT slot_name FROM pg_replication_slots WHERE plugin IS NULL AND NOT temporary"},
        {"pg_upgrade loses these replication origins; note their positions, and create them again afterwards",
         "SELECT roname FROM pg_replication_origin WHERE roname !~ '^pg_[0-9]'"},
        {"pg_upgrade loses the times of earlier commits",
         "SELECT name FROM pg_settings WHERE name = 'track_commit_timestamp' AND setting = 'on'"}};
    const json_t *members = json_object_get(r->job->host, "members");
    char slot[NAME_LEN];

    for (size_t i = 0; i < sizeof(losses) / sizeof(losses[0]); i++) {
        json_t *names = report_values(r, losses[i][1]);

        for (size_t m = 0; i == 0 && m < json_array_size(members); m++) {
            slot_name(member_text(json_array_get(members, m), "name"), slot);
            json_object_del(names, slot);
        }
        if (json_object_size(names) > 0)
            report_line(r, "risk", "%s: %s", losses[i][0], report_list(names));
    }
}

/* pg_upgrade --check does not notice these. */
static void check_obstacles(struct report *r)
{
    json_t *names = report_values(r, "SELECT to_json(name) FROM (SELECT datname FROM pg_database UNION SELECT rolname "
                                     "FROM pg_roles) AS n(name) WHERE name ~ '[\\n\\r]'");
    json_t *stuck = report_values(r, "SELECT last_failed_wal FROM pg_stat_archiver WHERE last_failed_time > "
                                     "coalesce(last_archived_time, '-infinity') AND EXISTS (SELECT FROM "
                                     "pg_ls_archive_statusdir() WHERE name = last_failed_wal || '.ready')");

    if (json_object_size(stuck) > 0) {
        report_line(r, "refused",
                    "archiving fails at %s, and the archive takes no WAL of the old version after the "
                    "upgrade; see `pgquorum doctor`",
                    report_list(stuck));
    }
    if (json_object_size(names) > 0) {
        report_line(r, "refused", "pg_upgrade cannot handle a line break in the name of a database or role; rename %s",
                    report_list(names));
    }
    if (json_object_size(report_values(r, "SELECT 1 WHERE 'template1' NOT IN (SELECT datname FROM pg_database)")) > 0) {
        report_line(r, "refused",
                    "pg_upgrade needs the database template1; run `CREATE DATABASE template1 TEMPLATE "
                    "template0 IS_TEMPLATE true`");
    }
}

static void check_locks(struct report *r)
{
    if (r->job->major < 19 && r->to >= 19 && report_is_configured(r, "max_locks_per_transaction")) {
        report_line(r, "risk",
                    "from PostgreSQL 19, the same number of locks needs twice the setting; afterwards run "
                    "`pgquorum edit-config -p max_locks_per_transaction=%ld`",
                    2 * strtol(member_text(r->facts, "max_locks_per_transaction"), NULL, 10));
    }
}

/* ---- pg_upgrade --check ---- */

/* pg_upgrade lists the objects at fault in a file, which is removed with the new directory. */
static void report_details(struct report *r, const char *level)
{
    char pattern[PG_PATH_LEN], details[REASON_LEN];
    glob_t found = {0};

    (void)glob(path_join(pattern, r->paths.other, "pg_upgrade_output.d/*/*.txt"), 0, NULL, &found);
    for (size_t i = 0; i < found.gl_pathc && file_head(found.gl_pathv[i], details, sizeof(details)); i++)
        report_line(r, level, "%s: %s", strrchr(found.gl_pathv[i], '/') + 1, report_complaint(details));
}

/* pg_upgrade must log in as the bootstrap superuser, for which the access rules may have no line. It would also start
 * the old server if that has just stopped, without the leader lock; an unknown parameter prevents that. */
static bool run_check(struct report *r)
{
    const char *user = member_text(r->facts, "user"), *old_dir = upgrade_old_bin_dir(r->job);
    const char *argv[] = {"pg_upgrade",
                          "--check",
                          "--link",
                          "-b",
                          old_dir,
                          "-B",
                          r->programs.bin_dir,
                          "-d",
                          r->paths.data,
                          "-D",
                          r->paths.other,
                          "-U",
                          user,
                          "-p",
                          member_text(r->facts, "port"),
                          "-P",
                          SCRATCH_PORT,
                          "-s",
                          r->paths.work,
                          "-O",
                          "-c max_worker_processes=0",
                          "-o",
                          "-c pgquorum_must_not_start=1",
                          "--retain",
                          NULL};
    bool ok;

    if (json_object_size(report_values(r, "SELECT 1 FROM pg_roles WHERE oid = 10 AND NOT rolcanlogin")) > 0)
        return report_refuse(r, "pg_upgrade must log in as %s; give that role LOGIN", user);
    job_progress("running pg_upgrade --check");
    if (strcmp(user, member_text(r->job->login, "user")) == 0)
        setenv("PGPASSWORD", member_text(r->job->login, "password"), 1);
    if (chdir(r->paths.work) != 0)
        return report_refuse(r, "cannot enter %s: %s", r->paths.work, strerror(errno));
    ok = report_run(r, NULL, argv);
    if (!ok && strstr(buf_cstr(&r->output), "connection to server on socket") != NULL) {
        report_line(r, "risk",
                    "pg_upgrade --check was not run, because %s cannot log in at the server's socket; if "
                    "pg_upgrade objects later, the old version resumes",
                    user);
        ok = true;
    } else if (!ok) {
        report_line(r, "refused", "pg_upgrade --check fails: %s", report_complaint(buf_cstr(&r->output)));
    }
    for (const char *at = strstr(buf_cstr(&r->output), " warning\n"); at != NULL; at = strstr(at, " warning\n")) {
        at += strlen(" warning") + strspn(at + strlen(" warning"), "\n");
        report_line(r, "risk", "pg_upgrade warns: %.*s", (int)strcspn(at, "\n"), at);
    }
    report_details(r, ok ? "risk" : "refused");
    return chdir("/") == 0 && ok;
}

/* ---- the schema ---- */

/* A minor release may add something that the new major version knows only from a later minor release on. PostgreSQL
 * 17.12 gives tables the parameter pg_attver, for example. */
static const char *restore_remedy(const char *complaint)
{
    if (strstr(complaint, "unrecognized parameter \"pg_") != NULL)
        return "leave it as it is, and install a newer minor release of that version, or wait for one";
    return "install the newest minor release of that version, and if that fails too, change the definition";
}

/* The options are pg_upgrade's, without tablespaces, whose directories are in use, and subscriptions. */
static bool rehearse_database(struct report *r, const char *name, const char *file)
{
    static const char creating[] = "pg_restore: creating ";
    bool is_template = strcmp(name, "template1") == 0;
    const char *dump[] = {"pg_dump",
                          "--schema-only",
                          "--binary-upgrade",
                          "--quote-all-identifiers",
                          "--no-sync",
                          "--no-subscriptions",
                          "--no-tablespaces",
                          "--lock-wait-timeout=60s",
                          "-Fc",
                          "-f",
                          file,
                          NULL};
    const char *restore[] = {"pg_restore",
                             "--create",
                             "--exit-on-error",
                             "--no-tablespaces",
                             "--verbose",
                             "-h",
                             r->paths.work,
                             "-p",
                             SCRATCH_PORT,
                             "-U",
                             member_text(r->facts, "user"),
                             "-d",
                             is_template ? "postgres" : "template1",
                             file,
                             is_template || strcmp(name, "postgres") == 0 ? "--clean" : NULL,
                             NULL};
    const char *object = "the schema", *complaint;

    job_progress("rehearsing the schema of %s", name);
    setenv("PGDATABASE", name, 1); /* an argument would be read as a connection string */
    if (!report_run(r, "pg_dump cannot read the schema", dump))
        return false;
    if (report_run(r, NULL, restore))
        return true;
    for (const char *at = strstr(buf_cstr(&r->output), creating); at != NULL; at = strstr(at + 1, creating))
        object = at + strlen(creating);
    complaint = report_complaint(buf_cstr(&r->output));
    return report_refuse(r, "in the database %s, %.*s does not restore on PostgreSQL %u; %s: %s", name,
                         (int)strcspn(object, "\n"), object, r->to, restore_remedy(complaint), complaint);
}

/* pg_dump locks all tables of a database. If it filled the primary's lock table, the application's statements would
 * fail too. So this takes such databases out of `names`, and adds a guess at their time to *untried_ms. */
static bool leave_out_large_databases(struct report *r, json_t *names, uint64_t *untried_ms)
{
    static const char sql[] = "SELECT count(*) || ' ' || current_database() FROM pg_class "
                              "WHERE relkind IN ('r', 'p', 'v', 'm', 'S') AND relpersistence <> 't' AND oid >= 16384";
    static const char *const limits[] = {"max_connections", "max_prepared_transactions", "max_worker_processes",
                                         "max_wal_senders"};
    long locks = strtol(member_text(r->facts, "max_locks_per_transaction"), NULL, 10);
    long processes = 1; /* the autovacuum launcher */
    json_t *rows = report_values_everywhere(r, sql);

    for (size_t i = 0; i < sizeof(limits) / sizeof(limits[0]); i++)
        processes += strtol(member_text(r->facts, limits[i]), NULL, 10);
    EACH_KEY(rows, row) {
        char *space;
        long tables = strtol(row, &space, 10);
        const char *name = space + 1;

        if (tables <= locks * processes)
            continue;
        report_line(r, "risk",
                    "the schema of %s was not tried, and the pause is a guess: the primary cannot lock %ld "
                    "tables. To try it, run `pgquorum edit-config -p max_locks_per_transaction=%ld` and "
                    "restart the members",
                    name, tables, locks + tables / processes);
        json_object_del(names, name);
        *untried_ms += (uint64_t)tables * TABLE_MS;
    }
    return rows != NULL;
}

/* pg_upgrade --check passes a view on a column that is gone, and a role's setting for a parameter that is. */
static bool rehearse_schema(struct report *r, uint64_t *untried_ms)
{
    static const char roles[] = "the roles and their settings do not restore on the new version";
    json_t *names = report_databases(r);
    const char *user = member_text(r->facts, "user"); /* the dump creates every role but the current one */
    char file[PG_PATH_LEN];
    const char *dump[] = {"pg_dumpall",
                          "--roles-only",
                          "--binary-upgrade",
                          "--no-role-passwords",
                          "--no-sync",
                          "--quote-all-identifiers",
                          "--role",
                          user,
                          "-f",
                          file,
                          NULL};
    const char *restore[] = {"psql",       "-Xq",         "--set=ON_ERROR_STOP=1",
                             "-h",         r->paths.work, "-p",
                             SCRATCH_PORT, "-U",          user,
                             "-d",         "template1",   "-f",
                             file,         NULL};
    bool ok;

    if (names == NULL || !leave_out_large_databases(r, names, untried_ms))
        return false;
    login_export(r->job->login);
    path_join(file, r->paths.work, "schema");
    ok = report_run(r, roles, dump) && report_run(r, roles, restore);
    for (void *at = json_object_iter(names); ok && at != NULL; at = json_object_iter_next(names, at))
        ok = rehearse_database(r, json_object_iter_key(at), file);
    return ok;
}

json_t *job_upgrade_rehearse(struct backup_job *job)
{
    uint64_t began_ms, reindex_s, untried_ms = 0;
    struct report r;

    report_init(&r, job);
    if (!report_connect(&r))
        return upgrade_result_json(r.found);
    r.found.user = member_text(r.facts, "user");
    r.found.programs = r.programs.bin_dir;
    if (job->major < 18 && r.to >= 18) /* see settings.c */
        r.found.origins = member_text(r.facts, "max_replication_slots");
    check_replication(&r);
    check_losses(&r);
    check_obstacles(&r);
    check_locks(&r);
    r.found.other_icu = indexes_other_icu(&r);
    (void)indexes_check_partitions(&r);
    indexes_check(&r);
    reindex_s = indexes_announce(&r);
    r.found.libraries = report_values_everywhere(&r, LIBRARIES);
    if (scratch_create(&r, false) && run_check(&r) && scratch_start(&r)) {
        role_settings_check(&r);
        began_ms = monotonic_ms();
        if (rehearse_schema(&r, &untried_ms)) { /* pg_upgrade also syncs, analyzes and freezes: up to as much again */
            r.found.pause_s = FIXED_PAUSE_S + reindex_s + 2 * (monotonic_ms() - began_ms + untried_ms) / 1000;
            report_line(&r, "ok", "%s restores on PostgreSQL %u; writes will pause for about %u s",
                        untried_ms > 0 ? "the rest of the schema" : "the schema", r.to, (unsigned)r.found.pause_s);
            if (2 * r.found.pause_s >= POOLER_WAIT_S)
                report_line(&r, "risk", "PgBouncer fails clients that wait longer than its query_wait_timeout");
            stems_check(&r);
        }
        (void)scratch_stop(&r);
    }
    if (r.found.refused != NULL || !upgrade_job_of(job->arguments).keep || !scratch_create(&r, true))
        (void)scratch_remove(&r);
    role_settings_save(&r);
    return upgrade_result_json(r.found);
}

/* Writes a checkpoint (on a standby, a restartpoint) to shorten the shutdown. Slots, subscriptions and the primary's
 * indexes and settings are read again, since they may have changed while the operator was asked. */
json_t *job_upgrade_checkpoint(struct backup_job *job)
{
    struct report r;

    report_init(&r, job);
    job_progress("writing a checkpoint");
    if (!report_connect(&r) || report_values(&r, "CHECKPOINT") == NULL)
        return job_fail(job, "%s", r.found.refused);
    check_replication(&r);
    if (r.to != 0) { /* only the primary is told the version */
        (void)indexes_announce(&r);
        role_settings_save(&r);
    }
    return upgrade_result_json(r.found);
}

json_t *job_upgrade_discard(struct backup_job *job)
{
    struct job io = {0};

    return upgrade_discard(&io, job->data_dir) == 0 ? json_object() : job_fail(job, "%s", io.errmsg);
}
