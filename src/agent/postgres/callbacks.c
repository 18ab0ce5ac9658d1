/* Callbacks (behaviour.md 15): `<command> <action> <role> <scope>`. One runs at a time, a new one
 * kills the one before with its children; on_reload has a place of its own. Nobody waits for the
 * outcome. */

#include "callbacks.h"
#include "agent/postgres/pg.h"

#include <string.h>

static void ended(void *ctx, const struct child_result *result)
{
    struct callback *callback = ctx;

    if (result->err != ERR_CANCELED) /* a killed one has been replaced already */
        callback->child = NULL;
    if (result->err == ERR_CHILD)
        log_warning(callback->log, "callback: %s", result->errmsg);
}

void callbacks_run(void *ctx, const char *action, const char *role)
{
    struct pg *pg = ctx;
    const char *command = json_string_value(json_object_get(pg_setting(pg, "callbacks"), action));
    struct callback *callback = &pg->callbacks[strcmp(action, "on_reload") == 0];
    const char *argv[PG_ARGV_MAX];
    struct child_options options = {.argv = argv, .inherit = true, .capable = true};
    buf_auto words = {.max = 1 << 16};
    char errmsg[ERRMSG_LEN];
    unsigned n;

    if (command == NULL || pg->closing)
        return;
    if (callback->child != NULL)
        child_kill(callback->child);
    *callback = (struct callback){.log = pg->cfg.log};
    if (words_split(command, &words, &n) != 0 || n > PG_ARGV_MAX - 4) {
        log_error(pg->cfg.log, "callback %s: the command cannot be split into arguments", action);
        return;
    }
    n = argv_append(argv, 0, &words, n);
    argv[n++] = action;
    argv[n++] = strcmp(role, "promoted") == 0 ? "primary" : role;
    argv[n++] = pg->config->scope;
    argv[n] = NULL;
    if (child_start(pg->loop, &pg->open_handles, &options, ended, callback, &callback->child, errmsg) != 0)
        log_error(pg->cfg.log, "callback %s: %s", action, errmsg);
}

void callbacks_close(struct pg *pg)
{
    for (struct callback *callback = pg->callbacks; callback < pg->callbacks + CALLBACKS; callback++) {
        if (callback->child != NULL)
            child_detach(callback->child);
        callback->child = NULL;
    }
}
