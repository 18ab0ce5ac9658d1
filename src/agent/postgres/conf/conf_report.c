/* Reports as JSON which settings PostgreSQL refuses on this member, and which are overridden here. It does so for the
 * current configuration, and for a candidate: a dynamic configuration that an operator is about to store. */
#include "pgquorum/agent/conf_report.h"
#include "agent/postgres/conf/conf_check.h"
#include "agent/postgres/conf/settings.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "pgdata/conf/conf_judge.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgconf.h"

#include <stdio.h>
#include <string.h>

enum { TEXT_MAX = 4 << 20 };

static void override(json_t *overridden, const char *name, const char *by)
{
    char lower[128];

    json_object_set_new(overridden, text_lower(lower, sizeof(lower), name), json_string(by));
}

static json_t *overridden_settings(const struct pg *pg, bool sync_mode)
{
    static const char *const managed[] = {"listen_addresses",  "port",
                                          "cluster_name",      "primary_conninfo",
                                          "primary_slot_name", "recovery_target_timeline"};
    json_t *local = pg->config->postgresql.settings, *overridden = json_object();

    EACH_PAIR(local, name, value) {
        if (strncmp(name, "parameters", 10) != 0 && strcmp(name, "use_slots") != 0 && !json_is_null(value))
            override(overridden, name, "the local file");
    }
    EACH_PAIR(json_object_get(local, "parameters"), name, value) {
        if (!pgconf_is_controlled(name) && !json_is_null(value))
            override(overridden, name, "the local file");
    }
    EACH_KEY(pg->in_effect.alter_system, name)
        override(overridden, name, "ALTER SYSTEM");
    for (size_t i = 0; i < sizeof(managed) / sizeof(managed[0]); i++)
        override(overridden, managed[i], "pgquorum");
    if (sync_mode)
        override(overridden, "synchronous_standby_names", "synchronous_mode");
    if (pg->slots.logical)
        override(overridden, "hot_standby_feedback", "a permanent logical slot");
    if (conf_check_lacks_plugin_list(pg))
        override(overridden, PGCONF_PLUGIN_LIST, "this minor release of PostgreSQL; it applies after the update");
    return overridden;
}

json_t *conf_report_current(struct pg *pg)
{
    const char *pending = pg->facts.pending_restart_reason, *fallback = pg->facts.config_fallback;

    settings_hurry(pg);
    return json_pack("{s:b, s:o, s:o, s:o*, s:s*}", "loaded", settings_loaded(pg), "refused", conf_check_errors(pg),
                     "overridden", overridden_settings(pg, pg->sync_mode), "pending_restart_reason",
                     pending != NULL ? json_loads(pending, 0, NULL) : NULL, "config_fallback",
                     fallback[0] != '\0' ? fallback : NULL);
}

/* ---- a candidate ---- */

struct check_task {
    struct job job;
    struct conf_judge *judge;
    json_t *confs;  /* the distinct texts of postgresql.conf, as keys */
    json_t *access; /* key of a changed list of one of the access_files: text of the file */
    json_t *report;
    void (*cb)(void *ctx, json_t *report);
    void *ctx;
};

static void check_run(struct job *job)
{
    struct check_task *check = (struct check_task *)(void *)job;
    buf_auto accepted = {.max = TEXT_MAX};

    check->judge->candidate = true;
    check->judge->hba_changes = json_object_get(check->access, "pg_hba") != NULL;
    EACH_KEY(check->confs, key) {
        if (job->err == 0)
            (void)conf_judge_parameters(check->judge, job, check->judge->conf, key, &accepted);
    }
    EACH_PAIR(check->access, key, value) {
        char path[PG_PATH_LEN + 32];

        snprintf(path, sizeof(path), "%s/%s", check->judge->config_dir, access_file_of(key)->name);
        (void)conf_judge_access(check->judge, key, path, json_string_value(value));
    }
}

static void check_close(struct job *job)
{
    struct check_task *check = (struct check_task *)(void *)job;

    conf_judge_free(check->judge);
    json_decref(check->confs);
    json_decref(check->access);
    json_decref(check->report);
}

static void check_done(struct pg *pg, struct job *job)
{
    struct check_task *check = (struct check_task *)(void *)job;

    pg->conf_check.candidate = false;
    EACH_PAIR(check->judge->refused, name, refusal)
        json_object_set(json_object_get(check->report, "refused"), name, json_object_get(refusal, "error"));
    check->cb(check->ctx, job->err == 0 ? json_incref(check->report) : NULL);
}

static void add_conf(struct check_task *check, const struct pgconf_in *in)
{
    json_auto_t *parameters = pgconf_parameters(in, NULL), *recovery = pgconf_recovery(in);
    buf_auto text = {.max = TEXT_MAX};

    pgconf_text(in, parameters, recovery, &text);
    json_object_set_new(check->confs, buf_cstr(&text), json_true());
}

static void add_access(struct check_task *check, const struct pg *pg, json_t *section)
{
    EACH_PAIR(section, key, list) {
        const struct access_file *file = access_file_of(key);
        buf_auto text = {.max = TEXT_MAX};

        if (file == NULL || pg->major < file->since || json_array_size(list) == 0 ||
            json_equal(list, json_object_get(pg->dynamic, key)) || json_object_size(check->access) >= 4 * ACCESS_FILES)
            continue;
        settings_access_text(pg, section, key, list, &text);
        json_object_set_new(check->access, key, json_string(buf_cstr(&text)));
    }
}

int conf_report_check(struct pg *pg, const struct dynconf *candidate, void (*cb)(void *ctx, json_t *report), void *ctx)
{
    char include[PG_PATH_LEN];
    struct check_task check = {.job = {.run = check_run, .close = check_close}, .cb = cb, .ctx = ctx};
    json_auto_t *refused = json_object();
    struct pgconf_in in = {
        .local = pg->config->postgresql.settings,
        .dynamic = candidate->postgresql,
        .standby_cluster = candidate->standby_cluster,
        .major = pg->major,
        .scope = pg->config->scope,
        .listen_addresses = pg->listen,
        .port = pg->port,
        .config_dir = pg->config_dir,
        .include = include,
        .lacks_plugin_list = conf_check_lacks_plugin_list(pg),
        .refused = refused,
    };

    if (pg->closing || pg->facts.run != PG_RUN_UP || pg->in_effect.contexts == NULL)
        return ERR_STOPPED;
    if (pg->conf_check.candidate)
        return ERR_BUSY;
    settings_include(pg, include);
    check.confs = json_object();
    check.access = json_object();
    for (int role = 0; role < 3; role++) {
        in.standby = role > 0;
        in.remote = role > 1;
        add_conf(&check, &in);
    }
    add_access(&check, pg, candidate->postgresql);
    check.judge = conf_judge_new(pg, &in, ".candidate");
    check.report =
        json_pack("{s:{}, s:o, s:O}", "refused", "overridden",
                  overridden_settings(pg, candidate->sync_mode != SYNC_OFF), "contexts", pg->in_effect.contexts);
    if (check.judge == NULL || check.report == NULL)
        check_close(&check.job);
    else
        pg->conf_check.candidate = job_submit(pg, JOB_COPY(check), check_done) == 0;
    return pg->conf_check.candidate ? 0 : ERR_NOMEM;
}
