/* The primary's jobs after a major upgrade: moving pgBackRest's stanza to the new version, and rebuilding the
 * planner's statistics. That job also names the indexes that are still stale (indexes.c). */

#include "report.h"

#include "jobs/common/job.h"
#include "jobs/common/pgbackrest.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/backup.h"

#include <string.h>

#define PUSH "archive-push"

enum {
    EXCLUDES_SCHEMAS = 17, /* the first vacuumdb that takes --exclude-schema with --all */
    KEEPS_STATISTICS = 18
}; /* the first pg_upgrade that carries most of them over */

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

/* The statistics of an index's expression need the database's DateStyle, as its keys do (owner.h). */
static json_t *analyze_options(const char *pinned)
{
    static const char pin[] = "-c DateStyle=ISO";
    const char *at = strstr(pinned, pin);

    return json_sprintf("%.*s%s -c synchronous_commit=off", (int)(at != NULL ? (size_t)(at - pinned) : strlen(pinned)),
                        pinned, at != NULL ? at + strlen(pin) : "");
}

/* Each table is a transaction, whose commit need not wait for the disk. The first stages would replace the
 * statistics that pg_upgrade has kept with worse ones. */
static bool analyze_in_stages(struct report *r, bool with_catalogs)
{
    const char *argv[8] = {"vacuumdb", "--all", "--analyze-in-stages", "--jobs=2"};
    json_auto_t *login = json_deep_copy(r->job->login);
    unsigned n = 4;

    if (r->job->major >= KEEPS_STATISTICS)
        argv[n++] = "--missing-stats-only";
    if (!with_catalogs) {
        argv[n++] = "--exclude-schema=pg_catalog";
        argv[n++] = "--exclude-schema=information_schema";
    }
    json_add(login, "options", analyze_options(member_text(login, "options")));
    login_export(login);
    return report_run(r, NULL, argv);
}

/* Neither vacuumdb nor autovacuum analyzes a partitioned table itself. */
static bool analyze_the_rest(struct report *r, bool with_catalogs)
{
    json_auto_t *sql = json_sprintf(
        "DO $$DECLARE t regclass; BEGIN SET synchronous_commit = off; FOR t IN SELECT oid FROM pg_class "
        "WHERE relkind = 'p' AND NOT relispartition AND relpersistence <> 't' "
        "AND oid NOT IN (SELECT starelid FROM pg_statistic) "
        "OR %s AND relkind IN ('r', 'm') AND relnamespace::regnamespace::text IN ('pg_catalog', 'information_schema') "
        "LOOP EXECUTE 'ANALYZE ' || t; COMMIT; END LOOP; END$$",
        with_catalogs ? "true" : "false");

    if (sql == NULL)
        return report_refuse(r, "out of memory");
    return report_values_everywhere(r, json_string_value(sql)) != NULL;
}

/* The stages give large tables some statistics early. Each database also has 70 catalogs, for which they would only
 * triple the work. So those are analyzed once, if vacuumdb can leave them out and would not skip them anyway. */
json_t *job_upgrade_analyze(struct backup_job *job)
{
    static const char sql[] = "SELECT format('in the database %s, run: %s', current_database(), string_agg(format("
                              "'ALTER EXTENSION %I UPDATE;', name), ' ' ORDER BY name)) FROM pg_available_extensions "
                              "WHERE installed_version <> default_version HAVING count(*) > 0";
    bool catalogs_once = job->major >= EXCLUDES_SCHEMAS && job->major < KEEPS_STATISTICS;
    json_t *updates;
    struct report r;

    report_init(&r, job);
    r.programs.bin_dir = job->bin_dir;
    if (!report_connect(&r))
        return job_fail(job, "%s", r.found.refused);
    if (!indexes_report_stale(&r))
        return job_fail(job, "%s", r.found.refused);
    updates = report_values_everywhere(&r, sql);
    job_progress("rebuilding the statistics");
    if (!analyze_in_stages(&r, !catalogs_once)) {
        report_line(&r, "risk", "statistics are missing; run `vacuumdb --all --analyze-in-stages`: %s",
                    report_complaint(buf_cstr(&r.output)));
    } else if (analyze_the_rest(&r, catalogs_once)) {
        report_line(&r, "ok", "the statistics are rebuilt");
    }
    EACH_KEY(updates, update)
        report_line(&r, "risk", "extensions keep their old versions; %s", update);
    return upgrade_result_json(r.found);
}
