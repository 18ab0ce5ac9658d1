/* Callbacks (behaviour.md 15): `<command> <action> <role> <scope>`. One runs at a time, a new one
 * kills the one before with its children; on_reload has a place of its own. Nobody waits for the
 * outcome. */

#include "callbacks.h"
#include "agent/postgres/pg.h"

#include <string.h>

static void ended(struct pg *pg, const struct child_result *result)
{
    if (result->err == ERR_CHILD)
        log_warning(pg->cfg.log, "callback: %s", result->errmsg);
}

static void main_cb(void *ctx, const struct child_result *result)
{
    struct pg *pg = ctx;

    if (result->err != ERR_CANCELED) /* a killed one has been replaced already */
        pg->callbacks.main = NULL;
    ended(pg, result);
}

static void reload_cb(void *ctx, const struct child_result *result)
{
    struct pg *pg = ctx;

    if (result->err != ERR_CANCELED)
        pg->callbacks.reload = NULL;
    ended(pg, result);
}

void callbacks_run(void *ctx, const char *action, const char *role)
{
    struct pg *pg = ctx;
    const char *command = json_string_value(json_object_get(pg_setting(pg, "callbacks"), action));
    bool reload = strcmp(action, "on_reload") == 0;
    struct child **place = reload ? &pg->callbacks.reload : &pg->callbacks.main;
    const char *argv[PG_ARGV_MAX];
    struct child_options options = {.argv = argv, .inherit = true, .capable = true};
    char errmsg[ERRMSG_LEN];
    struct buf words;
    unsigned n, i;

    if (command == NULL || pg->closing)
        return;
    if (strcmp(role, "promoted") == 0)
        role = "primary";
    if (*place != NULL) {
        child_kill(*place);
        *place = NULL;
    }
    buf_init(&words, 1 << 16);
    if (words_split(command, &words, &n) != 0 || n > PG_ARGV_MAX - 4) {
        log_error(pg->cfg.log, "callback %s: the command cannot be split into arguments", action);
    } else {
        i = argv_append(argv, 0, &words, n);
        argv[i++] = action;
        argv[i++] = role;
        argv[i++] = pg->config->scope;
        argv[i] = NULL;
        if (child_start(pg->loop, &pg->open_handles, &options, reload ? reload_cb : main_cb, pg,
                        place, errmsg) != 0) {
            log_error(pg->cfg.log, "callback %s: %s", action, errmsg);
            *place = NULL;
        }
    }
    buf_close(&words);
}

void callbacks_close(struct pg *pg)
{
    if (pg->callbacks.main != NULL)
        child_detach(pg->callbacks.main);
    if (pg->callbacks.reload != NULL)
        child_detach(pg->callbacks.reload);
    pg->callbacks.main = pg->callbacks.reload = NULL;
}
