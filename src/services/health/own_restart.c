#include "own_restart.h"

#include "os/init.h"
#include "os/procfs.h"

#include <limits.h>
#include <unistd.h>

enum { TIMEOUT_MS = 120000 };

static void refused(struct own_restart *r, const char *why)
{
    log_warning(r->log, "the maintenance window cannot restart this agent: %s", why);
    agent_own_restart_failed(r->agent, why);
}

static void command_ended(void *ctx, const struct child_result *result)
{
    struct own_restart *r = ctx;

    r->child = NULL;
    refused(r, result->errmsg);
}

static void start_command(struct own_restart *r)
{
    char program[PATH_MAX], errmsg[ERRMSG_LEN] = "its program is unknown";
    const char *argv[6] = {program};
    /* The command needs this process's capabilities to inspect it in /proc. */
    const struct child_options options = {
        .argv = argv, .extra = (const char *const *)r->environ_vars, .capable = true, .timeout_ms = TIMEOUT_MS};
    size_t n = 1;

    if (r->config_path != NULL) {
        argv[n++] = "-c";
        argv[n++] = r->config_path;
    }
    argv[n++] = "restart-agent";
    if (init_parent() >= INIT_SUPERVISE)
        argv[n] = "--supervised";
    log_info(r->log, "restarting this agent in the maintenance window, to load an updated library");
    if (!process_program(getpid(), program, sizeof(program)) ||
        child_start(r->loop, &r->open_handles, &options, command_ended, r, &r->child, errmsg) != 0)
        refused(r, errmsg);
}

void own_restart_run(struct own_restart *r, struct agent *agent)
{
    r->agent = agent;
    if (!agent_has_turn_to_restart(agent))
        own_restart_cancel(r);
    else if (r->child == NULL && agent_begin_own_restart(agent))
        start_command(r);
}

void own_restart_cancel(struct own_restart *r)
{
    child_abandon(&r->child);
}
