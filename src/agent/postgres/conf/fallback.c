/* If PostgreSQL fails twice to start with a changed configuration, starts it with the values that were last in effect,
 * so that a bad setting does not keep the member down.
 *
 * Every start tries the configuration as it is. The previous values go on the command line, where they also override
 * ALTER SYSTEM and included files, and last only as long as that postmaster. */

#include "fallback.h"

#include "agent/postgres/conf/fallback_plan.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "pgdata/conf/server_program.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/percent.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"

#include <stdio.h>
#include <string.h>

/* ---- what the files on disk ask for, in the thread pool ---- */

struct wanted_task {
    struct job job;
    struct server_program program;
    char conf[PG_PATH_LEN];
    char record[PG_PATH_LEN]; /* where `settings` are read from, if they are not given */
    json_int_t major, system_id;
    int postmaster;
    json_t *settings; /* name: recorded entry */
    json_t *wanted;   /* name: text, or null if unset. NULL if unknown. */
};

static void wanted_run(struct job *job)
{
    struct wanted_task *ask = (struct wanted_task *)(void *)job;
    json_auto_t *record = ask->settings == NULL ? json_load_file(ask->record, 0, NULL) : NULL;
    buf_auto value = {.max = 1 << 16};

    if (record != NULL && json_integer_value(json_object_get(record, "major")) == ask->major &&
        json_integer_value(json_object_get(record, "system_id")) == ask->system_id)
        ask->settings = json_incref(json_object_get(record, "settings"));
    ask->wanted = json_object();
    EACH_KEY(ask->settings, name) {
        enum program_result result;

        if (!fallback_may_restore(name))
            continue;
        result = server_program_show(&ask->program, ask->conf, name, &value);
        /* Only an extension's parameter can be unset; otherwise the files do not load. */
        if (result == PROGRAM_UNKNOWN || (result == PROGRAM_FAILED && strchr(name, '.') == NULL)) {
            json_replace(&ask->wanted, NULL);
            break;
        }
        json_object_set_new(ask->wanted, name, result == PROGRAM_OK ? json_string(buf_cstr(&value)) : json_null());
    }
}

static void wanted_close(struct job *job)
{
    struct wanted_task *ask = (struct wanted_task *)(void *)job;

    json_decref(ask->settings);
    json_decref(ask->wanted);
}

/* The task takes ownership of `settings`. */
static struct job *wanted_new(const struct pg *pg, json_t *settings)
{
    struct wanted_task ask = {.job = {.run = wanted_run, .close = wanted_close},
                              .major = pg->major,
                              .system_id = (json_int_t)pg->facts.system_id,
                              .postmaster = pg->process.pid,
                              .settings = settings};

    server_program_init(&ask.program, pg);
    settings_conf_path(pg, ask.conf);
    in_effect_path(pg, ask.record, sizeof(ask.record));
    return JOB_COPY(ask);
}

/* ---- the start ---- */

void fallback_reset(struct pg *pg)
{
    pg->fallback.attempt = ATTEMPT_FIRST;
    pg->fallback.error[0] = '\0';
    json_replace(&pg->fallback.values, NULL);
}

void fallback_start_failed(struct pg *pg, const char *error)
{
    snprintf(pg->fallback.error, sizeof(pg->fallback.error), "%s", error);
}

static void choose_values(struct pg *pg, int err)
{
    const struct wanted_task *ask = (const struct wanted_task *)(void *)pg->op.done_job;
    struct fallback *fallback = &pg->fallback;

    if (op_return_if_error(pg, err))
        return;
    fallback->values = json_object();
    EACH_PAIR(ask->wanted, name, wanted) {
        json_t *recorded = json_object_get(ask->settings, name);

        json_object_set_new(fallback->values, name,
                            fallback_value(name, recorded, json_string_value(wanted), &pg->control));
    }
    if (pg->config->postgresql.use_unix_socket || pg->config->postgresql.use_unix_socket_repl)
        json_object_del(fallback->values, "unix_socket_directories"); /* the agent connects to the configured one */
    fallback->attempt = ATTEMPT_CONFIRM;
    op_return(pg, json_object_size(fallback->values) > 0 ? 0 : ERR_CHILD);
}

bool fallback_retry(struct pg *pg, int err, void (*retry)(struct pg *pg, int err))
{
    struct fallback *fallback = &pg->fallback;

    if (err != ERR_CHILD || fallback->error[0] == '\0' || fallback->attempt == ATTEMPT_PREVIOUS)
        return false;
    if (fallback->attempt == ATTEMPT_CONFIRM) {
        fallback->attempt = ATTEMPT_PREVIOUS;
        op_wait(pg, 0, retry);
        return true;
    }
    op_enter(pg, NULL, retry);
    op_job(pg, wanted_new(pg, NULL), choose_values);
    return true;
}

/* "name,name:cause". `pg_ctl restart` passes the arguments through a shell, so the cause is percent-encoded. */
static void append_marker(const struct fallback *fallback, struct buf *out)
{
    const char *separator = "";

    EACH_KEY(fallback->values, name) {
        buf_printf(out, "%s%s", separator, name);
        separator = ",";
    }
    buf_append(out, ":", 1);
    percent_encode(out, fallback->error, " :._/-");
}

unsigned fallback_arguments(struct pg *pg, struct buf *out)
{
    const struct fallback *fallback = &pg->fallback;

    if (fallback->attempt != ATTEMPT_PREVIOUS)
        return 0;
    EACH_PAIR(fallback->values, name, value) {
        buf_printf(out, "--%s=%s", name, json_string_value(value));
        buf_append(out, "", 1);
    }
    buf_printf(out, "--" FALLBACK_PARAMETER "=");
    append_marker(fallback, out);
    buf_append(out, "", 1);
    return (unsigned)json_object_size(fallback->values) + 1;
}

const char *fallback_argument(const struct pg *pg, const char *name)
{
    const struct fallback *fallback = &pg->fallback;

    return fallback->attempt == ATTEMPT_PREVIOUS ? json_string_value(json_object_get(fallback->values, name)) : NULL;
}

void fallback_started(struct pg *pg)
{
    buf_auto marker = {.max = 1 << 16};

    if (pg->fallback.attempt == ATTEMPT_PREVIOUS) {
        append_marker(&pg->fallback, &marker);
        fallback_found(pg, buf_cstr(&marker));
        log_write(pg->cfg.log, pg->start_again ? LOG_LEVEL_DEBUG : LOG_LEVEL_WARNING,
                  "starting with the last working configuration: %s", pg->facts.config_fallback);
    }
    pg->fallback.error[0] = '\0';
}

/* ---- the running server ---- */

static void publish(struct pg *pg)
{
    const char *separator = "; previous value kept for ";
    buf_auto text = {.max = 1 << 16};

    EACH_PAIR(pg->fallback.restored, name, pending) {
        if (json_is_null(pending))
            continue;
        buf_printf(&text, "%s%s%s", text.len == 0 ? pg->fallback.cause : "", separator, name);
        separator = ", ";
    }
    snprintf(pg->facts.config_fallback, sizeof(pg->facts.config_fallback), "%s", buf_cstr(&text));
    utf8_sanitize(pg->facts.config_fallback, strlen(pg->facts.config_fallback));
    pg_changed(pg);
}

static void decode_cause(const char *at, char ret[REASON_LEN])
{
    size_t len = 0;

    while (*at != '\0' && len < REASON_LEN - 1) {
        if (at[0] == '%' && hex_digit(at[1]) < 16 && hex_digit(at[2]) < 16) {
            ret[len++] = (char)(hex_digit(at[1]) * 16 + hex_digit(at[2]));
            at += 3;
        } else {
            ret[len++] = *at++;
        }
    }
    ret[len] = '\0';
}

void fallback_found(struct pg *pg, const char *marker)
{
    struct fallback *fallback = &pg->fallback;
    const char *cause = strchr(marker, ':');

    if (cause == NULL) {
        json_replace(&fallback->restored, NULL);
    } else if (fallback->restored == NULL) {
        const char *at = marker;

        fallback->restored = json_object();
        decode_cause(cause + 1, fallback->cause);
        while (at < cause) {
            size_t len = strcspn(at, ",:");
            char name[128];

            snprintf(name, sizeof(name), "%.*s", (int)len, at);
            json_object_set_new(fallback->restored, name, json_true());
            at += len + 1;
        }
    }
    publish(pg);
}

static void compared(struct pg *pg, struct job *job)
{
    const struct wanted_task *ask = (const struct wanted_task *)(void *)job;

    if (pg->closing)
        return;
    EACH_PAIR(ask->postmaster == pg->process.pid ? ask->wanted : NULL, name, wanted) {
        const json_t *recorded = json_object_get(ask->settings, name);
        const char *value = json_string_value(wanted);
        json_t *pending = json_null();

        if (fallback_differs(recorded, value)) {
            pending = json_pack("{s:O, s:s}", "old_value", json_object_get(recorded, "setting"), "new_value",
                                value != NULL ? value : "?");
        }
        json_object_set_new(pg->fallback.restored, name, pending);
    }
    publish(pg);
    pg->fallback.after(pg);
}

void fallback_compare(struct pg *pg, void (*after)(struct pg *pg))
{
    json_t *settings = pg->fallback.restored != NULL ? json_object() : NULL;

    EACH_KEY(pg->fallback.restored, name)
        json_object_set_new(settings, name, json_deep_copy(json_object_get(pg->in_effect.settings, name)));
    pg->fallback.after = after;
    if (settings == NULL || job_submit(pg, wanted_new(pg, settings), compared) != 0)
        after(pg);
}

void fallback_pending(const struct pg *pg, json_t *reasons)
{
    EACH_PAIR(pg->fallback.restored, name, pending) {
        if (json_is_null(pending))
            json_object_del(reasons, name);
        else if (json_is_object(pending) && json_object_get(reasons, name) == NULL)
            json_object_set(reasons, name, pending);
    }
}

void fallback_close(struct pg *pg)
{
    fallback_reset(pg);
    json_replace(&pg->fallback.restored, NULL);
}
