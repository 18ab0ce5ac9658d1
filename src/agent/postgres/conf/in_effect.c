/* Asks the running server for its settings, and for the errors in its configuration files. The settings that need a
 * restart are saved in a file (the record), from which fallback.c takes them if a later start fails. */
#include "in_effect.h"

#include "agent/postgres/conf/conf_check.h"
#include "agent/postgres/conf/fallback.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "os/sqlrun.h"
#include "pgdata/conf/conf_judge.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"

#include <stdio.h>
#include <unistd.h>

enum { QUERY_MS = 3000 };

/* ---- the record ---- */

struct record_task {
    struct job job;
    char path[PG_PATH_LEN], config_dir[PG_PATH_LEN], conf[PG_PATH_LEN];
    json_t *record;
};

/* A record without settings withdraws those of an earlier server: they are no longer what was last in effect. */
static void record_run(struct job *job)
{
    struct record_task *save = (struct record_task *)(void *)job;
    json_auto_t *old = json_load_file(save->path, 0, NULL);
    bool same_server = json_equal(json_object_get(old, "postmaster"), json_object_get(save->record, "postmaster"));
    bool has_settings = json_object_get(save->record, "settings") != NULL;

    json_object_set_new(save->record, "fingerprints", conf_fingerprints(save->config_dir, save->conf));
    if (has_settings ? !json_equal(old, save->record) : !same_server) {
        text_auto *text = json_dumps(save->record, JSON_COMPACT);

        if (text == NULL || write_atomically(job, save->path, text, 0600, true) != 0)
            (void)unlink(save->path);
    }
}

static void record_close(struct job *job)
{
    json_decref(((struct record_task *)(void *)job)->record);
}

static void record_save(struct pg *pg);

static void record_saved(struct pg *pg, struct job *job)
{
    pg->in_effect.saving = false;
    if (job->err != 0)
        log_warning(pg->cfg.log, "the next start cannot fall back to the current configuration: %s", job->errmsg);
    if (pg->in_effect.save_again && !pg->closing && pg->facts.run == PG_RUN_UP)
        record_save(pg);
}

static void record_save(struct pg *pg)
{
    struct record_task save = {.job = {.run = record_run, .close = record_close}};

    pg->in_effect.save_again = pg->in_effect.saving;
    if (pg->in_effect.saving || pg->config->raft.data_dir == NULL)
        return;
    in_effect_path(pg, save.path, sizeof(save.path));
    snprintf(save.config_dir, sizeof(save.config_dir), "%s", pg->config_dir);
    settings_conf_path(pg, save.conf);
    save.record = json_pack("{s:[i, I], s:i, s:I, s:o*}", "postmaster", pg->process.pid,
                            (json_int_t)pg->process.start_ticks, "major", (int)pg->major, "system_id",
                            (json_int_t)pg->facts.system_id, "settings", json_deep_copy(pg->in_effect.settings));
    pg->in_effect.saving = job_submit(pg, JOB_COPY(save), record_saved) == 0;
}

/* ---- queries ---- */

static void replace(json_t **target, const PGresult *res, int column)
{
    json_replace(target, res != NULL ? json_loads(PQgetvalue(res, 0, column), 0, NULL) : NULL);
}

static void errors_cb(void *ctx, int err, const PGresult *res)
{
    struct pg *pg = ctx;

    if (err == 0 && PQntuples(res) == 1 && pg->facts.run == PG_RUN_UP) {
        replace(&pg->in_effect.errors, res, 0);
        replace(&pg->in_effect.alter_system, res, 1);
        conf_check_publish(pg);
    }
    fallback_compare(pg, pg->in_effect.after);
}

/* Finds what the check before writing cannot: errors in the operator's own files, and in parameters of extensions.
 * For built-in parameters "could not be applied" also means a pending restart, or an object of another database. */
static int errors_query(struct pg *pg)
{
    char query[2048];

    snprintf(query, sizeof(query),
             "WITH files AS (SELECT lower(f.name COLLATE \"C\") AS name, sourcefile, sourceline, error"
             " FROM pg_file_settings f)"
             " SELECT (SELECT json_object_agg(name, error) FROM ("
             " SELECT 'pg_hba', 'line ' || line_number || ' of the file cannot be parsed' FROM pg_hba_file_rules"
             " WHERE type IS NULL %s"
             " UNION ALL SELECT coalesce(name, 'postgresql.conf'),"
             " concat(error, ' (', sourcefile, ':', sourceline, ')')"
             " FROM files WHERE error NOT LIKE '%%without restarting%%' AND (error <> 'setting could not be applied'"
             " OR name LIKE '%%.%%' AND name NOT IN (SELECT name FROM pg_settings WHERE context = 'postmaster'))"
             ") e (name, error)),"
             " (SELECT json_object_agg(name, true) FROM files WHERE sourcefile LIKE '%%/postgresql.auto.conf'"
             " AND name NOT IN (SELECT name FROM pg_settings WHERE source = 'command line'"
             " AND name <> 'shared_preload_libraries'))", /* commit_module.c only repeats the files' value there */
             pg->major >= 15 ? "UNION ALL SELECT 'pg_ident', 'line ' || line_number || ' of the file cannot be parsed'"
                               " FROM pg_ident_file_mappings WHERE error IS NOT NULL"
                             : "");
    return sql_query(pg->settings.sql, query, QUERY_MS, errors_cb, pg);
}

static void settings_cb(void *ctx, int err, const PGresult *res)
{
    struct pg *pg = ctx;

    if (err == 0 && PQntuples(res) == 1 && pg->facts.run == PG_RUN_UP) {
        replace(&pg->in_effect.settings, res, 0);
        replace(&pg->in_effect.contexts, res, 1);
        fallback_found(pg, PQgetvalue(res, 0, 2));
        record_save(pg);
    }
    if (errors_query(pg) != 0)
        pg->in_effect.after(pg);
}

void in_effect_read(struct pg *pg, void (*after)(struct pg *pg))
{
    static const char query[] =
        "SELECT json_object_agg(name, json_build_object('setting', setting, 'shown', current_setting(name), 'boot',"
        " CASE WHEN source IN ('default', 'override') THEN boot_val END)) FILTER (WHERE context = 'postmaster'),"
        " json_object_agg(lower(name COLLATE \"C\"), context), current_setting('" FALLBACK_PARAMETER "', true)"
        " FROM pg_settings";

    pg->in_effect.after = after;
    if (sql_query(pg->settings.sql, query, QUERY_MS, settings_cb, pg) != 0)
        after(pg);
}

void in_effect_close(struct pg *pg)
{
    replace(&pg->in_effect.settings, NULL, 0);
    replace(&pg->in_effect.contexts, NULL, 0);
    replace(&pg->in_effect.alter_system, NULL, 0);
    replace(&pg->in_effect.errors, NULL, 0);
}

void in_effect_run_changed(struct pg *pg)
{
    if (pg->facts.run == PG_RUN_UP) {
        record_save(pg);
    } else if (pg->facts.run == PG_RUN_NONE) {
        in_effect_close(pg);
        fallback_found(pg, "");
        conf_check_publish(pg);
    }
}
