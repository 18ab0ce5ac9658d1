/* The primary's jobs after a major upgrade: moving pgBackRest's stanza to the new version, marking indexes that need
 * REINDEX, and rebuilding the planner's statistics. */

#include "report.h"

#include "jobs/common/job.h"
#include "jobs/common/pgbackrest.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/backup.h"

#include <stdio.h>
#include <string.h>

#define PUSH "archive-push"

/* The operator's own archive_command names the stanza and the configuration, so it is run with another subcommand. */
static json_t *upgrade_own_stanza(struct report *r, const char *command)
{
    const char *push = strstr(command, PUSH), *file = push != NULL ? strstr(push, "%p") : NULL;
    bool plain = file != NULL && strpbrk(command, ";&|`") == NULL;
    json_t *script = plain ? json_sprintf("%.*sstanza-upgrade --no-online%.*s%s", (int)(push - command), command,
                                          (int)(file - (push + strlen(PUSH))), push + strlen(PUSH), file + 2)
                           : NULL;

    r->programs.bin_dir = "/bin";
    if (!plain)
        report_line(r, "risk", "archiving fails until you run pgBackRest's stanza-upgrade; then take a full backup");
    else if (report_run(r, NULL, (const char *[]){"sh", "-c", json_string_value(script), NULL}))
        report_line(r, "risk", "pgBackRest's stanza has moved to PostgreSQL %u; take a full backup now", r->job->major);
    else
        return job_fail(r->job, "stanza-upgrade has failed: %s", report_complaint(buf_cstr(&r->output)));
    return upgrade_result_json(r->found);
}

/* This job also serves a rollback: the stanza takes whichever database is in the data directory. */
json_t *job_upgrade_stanza(struct backup_job *job)
{
    struct pgbackrest *b = &job->repository;
    const char *command;
    struct report r;

    report_init(&r, job);
    if (backup_settings_parse(json_object_get(job->host, "settings"), &job->settings, b->errmsg) != 0) {
        if (!report_connect(&r))
            return job_fail(job, "%s", r.found.refused);
        command = member_text(r.facts, "archive_command");
        return strstr(command, "pgbackrest") != NULL ? upgrade_own_stanza(&r, command) : upgrade_result_json(r.found);
    }
    if (!job_configure(job))
        return NULL;
    if (!pgbackrest_run(b, (const char *[]){"stanza-upgrade", "--no-online", NULL}, NULL))
        return job_fail(job, "stanza-upgrade has failed: %s", b->errmsg);
    report_line(&r, "ok", "backups continue with PostgreSQL %u", job->major);
    r.found.backup = true;
    return upgrade_result_json(r.found);
}

/* Records the indexes that depend on ICU's order or on a version of Unicode, by their files, which REINDEX replaces. As
 * a setting of the database, the list follows the data through a failover or restore. The trial "databases" reads
 * it. */
static void mark_indexes(struct report *r)
{
    static const char format[] =
        "DO $$DECLARE files oid[]; BEGIN WITH used AS (SELECT oid, collprovider::text AS provider, "
        "to_jsonb(c)->>'colllocale' AS locale FROM pg_collation c UNION ALL SELECT 100, datlocprovider::text, "
        "to_jsonb(d)->>'datlocale' FROM pg_database d WHERE datname = current_database()), "
        "changed AS (SELECT array_agg(oid) FILTER (WHERE provider = 'i') AS sorting, array_agg(oid) AS casing "
        "FROM used WHERE (provider = 'i' AND %s) OR (provider = 'b' AND locale <> 'C')) "
        "SELECT array_agg(relfilenode) INTO files FROM changed, pg_index JOIN pg_class c ON c.oid = indexrelid "
        "WHERE relkind = 'i' AND c.oid >= 16384 AND (indcollation::oid[] && sorting OR EXISTS (SELECT FROM "
        "regexp_matches(concat(indexprs, indpred), ':inputcollid ([0-9]+)', 'g') m WHERE m[1]::oid = ANY (casing)) "
        "OR pg_get_expr(indexprs, indrelid) ~* 'normalize[(]' "
        "OR relfilenode = ANY (nullif(current_setting('pgquorum.reindex', true), '')::oid[])); "
        "IF files IS NOT NULL THEN EXECUTE format('ALTER DATABASE %%I SET pgquorum.reindex = %%L', "
        "current_database(), files); PERFORM set_config('pgquorum.reindex', files::text, false); END IF; END$$; "
        "SELECT current_database() WHERE current_setting('pgquorum.reindex', true) <> ''";
    char sql[sizeof(format) + sizeof("false")];
    json_t *databases;

    snprintf(sql, sizeof(sql), format, upgrade_job_of(r->job->arguments).other_icu ? "true" : "false");
    databases = report_values_everywhere(r, sql);
    if (json_object_size(databases) == 0)
        return;
    report_line(r, "risk", "another ICU or Unicode may have spoiled indexes in %s; `pgquorum doctor` says how to "
                           "REINDEX them",
                report_list(databases));
    (void)report_values(r, "SELECT pg_reload_conf()"); /* the trials follow at once */
}

/* From 18, pg_upgrade keeps most statistics, which the first stages would replace with worse ones. */
json_t *job_upgrade_analyze(struct backup_job *job)
{
    static const char sql[] = "SELECT format('in the database %s, run: %s', current_database(), string_agg(format("
                              "'ALTER EXTENSION %I UPDATE;', name), ' ' ORDER BY name)) FROM pg_available_extensions "
                              "WHERE installed_version <> default_version HAVING count(*) > 0";
    /* Neither vacuumdb nor autovacuum analyzes a partitioned table itself. */
    static const char parents[] =
        "DO $$DECLARE t regclass; BEGIN FOR t IN SELECT oid FROM pg_class WHERE relkind = 'p' AND NOT relispartition "
        "AND relpersistence <> 't' AND oid NOT IN (SELECT starelid FROM pg_statistic) "
        "LOOP EXECUTE 'ANALYZE ' || t; COMMIT; END LOOP; END$$";
    const char *argv[] = {"vacuumdb", "--all", "--analyze-in-stages", "--jobs=2",
                          job->major >= 18 ? "--missing-stats-only" : NULL, NULL};
    json_t *updates;
    struct report r;

    report_init(&r, job);
    r.programs.bin_dir = job->bin_dir;
    if (!report_connect(&r))
        return job_fail(job, "%s", r.found.refused);
    mark_indexes(&r);
    updates = report_values_everywhere(&r, sql);
    job_progress("rebuilding the statistics");
    login_export(job->login);
    if (!report_run(&r, NULL, argv)) {
        report_line(&r, "risk", "statistics are missing; run `vacuumdb --all --analyze-in-stages`: %s",
                    report_complaint(buf_cstr(&r.output)));
    } else if (report_values_everywhere(&r, parents) != NULL) {
        report_line(&r, "ok", "the statistics are rebuilt");
    }
    EACH_KEY(updates, update)
        report_line(&r, "risk", "extensions keep their old versions; %s", update);
    return upgrade_result_json(r.found);
}
