/* Has PostgreSQL test a changed configuration before it is written, because one bad line can prevent the next start.
 * The verdict is cached under a hash of the configuration, since a test runs the server program. */
#include "conf_check.h"

#include "agent/postgres/conf/own_files.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/files.h"
#include "agent/postgres/pg.h"
#include "pgdata/conf/conf_judge.h"
#include "pgdata/conf/conf_test.h"
#include "pgdata/conf/server_program.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { START_TESTS_MS = 2000 };

/* Hashes the configuration to test. The agent's own values change often and are always valid, so they are left out. */
static uint64_t input_hash(const struct pg *pg, const struct pgconf_in *in, json_t *parameters, json_t *recovery)
{
    static const char *const own[] = {"pgquorum.epoch", "synchronized_standby_slots", "primary_conninfo",
                                      "primary_slot_name"};
    json_t *values = json_copy(parameters);
    json_auto_t *all = NULL;
    text_auto *text = NULL;

    json_object_update(values, recovery);
    for (size_t i = 0; i < sizeof(own) / sizeof(own[0]); i++)
        json_object_del(values, own[i]);
    if (in->sync_names != NULL)
        json_object_del(values, "synchronous_standby_names");
    /* A promotion removes this one. A test would then delay the next change of the synchronous set. */
    if (member_is(values, "wal_retrieve_retry_interval", PGCONF_STANDBY_RETRY))
        json_object_del(values, "wal_retrieve_retry_interval");
    all = json_pack("[o, O?]", values, in->refused);
    EACH_OF(access_files, ACCESS_FILES, file)
        json_array_append_new(all, json_pack("O?", settings_access_list(pg, file->setting, pgconf_role(in))));
    text = json_dumps(all, JSON_COMPACT | JSON_SORT_KEYS);
    return text != NULL ? (uint64_t)crc32c(1, text, strlen(text)) << 32 | (uint32_t)strlen(text) : 0;
}

/* Whether the running operation must not wait long for a test start. Those that are excluded here only observe, or need
 * the settings that are being written. */
static bool is_urgent(const struct pg *pg)
{
    enum pg_order_kind kind = pg->op.order.kind;

    return pg->op.running && kind != PG_ORDER_LOOK && kind != PG_ORDER_CHECK_DIVERGENCE &&
           kind != PG_ORDER_POST_BOOTSTRAP;
}

void conf_check_operation_begins(struct pg *pg)
{
    if (is_urgent(pg))
        atomic_fetch_add(&pg->conf_check.operations, 1);
}

/* Files are written in turn, so testing a configuration holds up every operation. A failover gives the tests no time. A
 * start gives them some, since it would otherwise use outdated values, and all that they need once a start has
 * failed. */
static void limit_tests(struct pg *pg, struct server_program *program)
{
    enum pg_order_kind kind = pg->op.order.kind;

    program->operations = &pg->conf_check.operations;
    program->operation = atomic_load(program->operations);
    if (is_urgent(pg) && (kind == PG_ORDER_DETACH || kind == PG_ORDER_PROMOTE))
        server_program_limit(program, 0);
    else if (is_urgent(pg) && pg->failure_step != FAILURE_START)
        server_program_limit(program, START_TESTS_MS);
}

struct conf_judge *conf_judge_new(const struct pg *pg, const struct pgconf_in *in, const char *suffix)
{
    struct conf_judge *judge = calloc(1, sizeof(*judge));
    json_auto_t *parameters = pgconf_parameters(in, NULL);

    if (judge == NULL)
        return NULL;
    judge->validators = json_incref(json_object_get(parameters, OAUTH_VALIDATORS));
    server_program_init(&judge->program, pg);
    snprintf(judge->include, sizeof(judge->include), "%s", in->include);
    snprintf(judge->config_dir, sizeof(judge->config_dir), "%s", in->config_dir);
    in_effect_path(pg, judge->record, sizeof(judge->record));
    settings_conf_path(pg, judge->conf);
    judge->suffix = suffix;
    judge->running = pg->facts.run == PG_RUN_UP;
    judge->bootstrap = pg->op.running && pg->op.order.kind == PG_ORDER_INITDB;
    judge->refused = json_object();
    EACH_PAIR(in->refused, name, error)
        json_object_set_new(judge->refused, name, json_pack("{s:s}", "error", json_string_value(error)));
    return judge;
}

void conf_check_plan(struct pg *pg, const struct pgconf_in *in, json_t *parameters, json_t *recovery,
                     struct files *files)
{
    uint64_t hash = input_hash(pg, in, parameters, recovery);

    if (hash != 0 && hash == pg->conf_check.hash) {
        EACH_KEY(pg->conf_check.refused, name)
            json_object_del(in->held, name);
        conf_judge_apply(pg->conf_check.refused, parameters, recovery);
        (void)pgconf_raise_limits(in, parameters);
        return;
    }
    files->judge = conf_judge_new(pg, in, ".check");
    if (files->judge == NULL) {
        files->failed = true;
        files->job.err = ERR_NOMEM;
        return;
    }
    pg->conf_check.again = false;
    files->judge_free = conf_judge_free;
    limit_tests(pg, &files->judge->program);
    if (!pg->settings.promoting) /* a promotion overrides some values, which then go unjudged */
        files->judge->hash = hash;
}

bool conf_check_keeps(const struct pg *pg, const struct files *files, const char *setting)
{
    return files->judge == NULL && json_object_get(pg->conf_check.refused, setting) != NULL;
}

int conf_check_write_parameters(struct files *files, const struct file_action *a)
{
    struct file_action accepted = *a;
    buf_auto text = {.max = FILE_LEN_MAX};
    int rv;

    if (files->judge == NULL)
        return own_files_write(files, a);
    rv = conf_judge_parameters(files->judge, &files->job, a->path, a->text, &text);
    accepted.text = (char *)(uintptr_t)buf_cstr(&text);
    return rv != 0 ? rv : own_files_write(files, &accepted);
}

int conf_check_write_access(struct files *files, const struct file_action *a)
{
    if (files->judge != NULL && !conf_judge_access(files->judge, a->other, a->path, a->text))
        return own_files_keep(files, a);
    return own_files_write(files, a);
}

bool conf_check_written(struct pg *pg, const struct files *files)
{
    struct conf_check *check = &pg->conf_check;
    const struct conf_judge *judge = files->judge;
    bool refuses;

    if (judge == NULL || files->job.err != 0)
        return false;
    EACH_PAIR(judge->refused, name, refusal) {
        if (json_given(refusal, "error") != NULL && !json_equal(refusal, json_object_get(check->refused, name))) {
            log_warning(pg->cfg.log, "PostgreSQL refuses %s as configured, so the change is not applied: %s", name,
                        json_string_value(json_object_get(refusal, "error")));
        }
    }
    check->hash = judge->complete && !judge->postponed ? judge->hash : 0;
    json_replace(&check->refused, json_incref(judge->refused));
    conf_check_publish(pg);
    refuses = check->hash != 0 && json_object_size(check->refused) > 0;
    if (check->again)
        conf_check_again(pg);
    return refuses;
}

void conf_check_again(struct pg *pg)
{
    pg->conf_check.again = true;
    if (json_object_size(pg->conf_check.refused) > 0)
        pg->conf_check.hash = 0;
}

json_t *conf_check_errors(const struct pg *pg)
{
    json_t *errors = json_object();

    EACH_PAIR(pg->conf_check.refused, name, refusal) {
        if (json_given(refusal, "error") != NULL)
            json_object_set(errors, name, json_object_get(refusal, "error"));
    }
    json_object_update_missing(errors, pg->in_effect.errors);
    return errors;
}

bool conf_check_lacks_plugin_list(const struct pg *pg)
{
    return pg->facts.run == PG_RUN_UP && pg->facts.query_ms != 0 && !pg->facts.has_plugin_list;
}

void conf_check_publish(struct pg *pg)
{
    json_auto_t *errors = conf_check_errors(pg);
    const char *first = NULL, *first_name = json_object_iter_key(json_object_iter(errors));
    buf_auto text = {.max = 1 << 20};

    EACH_PAIR(errors, name, error) {
        buf_printf(&text, "%s%s", first != NULL ? ", " : "", name);
        first = first != NULL ? first : json_string_value(error);
    }
    if (first != NULL)
        buf_printf(&text, ": %s", first);
    snprintf(pg->facts.config_refused, sizeof(pg->facts.config_refused), "%s", buf_cstr(&text));
    utf8_sanitize(pg->facts.config_refused, strlen(pg->facts.config_refused));
    snprintf(pg->facts.refused_setting, sizeof(pg->facts.refused_setting), "%s", first_name != NULL ? first_name : "");
    utf8_sanitize(pg->facts.refused_setting, strlen(pg->facts.refused_setting));
    pg_changed(pg);
}
