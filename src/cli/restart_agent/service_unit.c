/* Checks the agent's systemd unit before `restart-agent` kills the agent. systemd must leave PostgreSQL running, and
 * start a new agent before the leader's lease expires. */
#include "service_unit.h"

#include "cli/internal.h"
#include "os/program.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"

#include <fnmatch.h>
#include <stdio.h>
#include <string.h>

enum { UNIT_LEN = 256, PROPERTIES_MAX = 1 << 20 };

/* The last component of the process's control group, such as "0::/system.slice/pgquorum.service". */
static bool unit_of(const char *cgroup, char ret[UNIT_LEN])
{
    static const char suffix[] = ".service";
    const char *end = strstr(cgroup, ".service\n"), *start = end;

    if (end == NULL)
        return false;
    while (start > cgroup && start[-1] != '/')
        start--;
    snprintf(ret, UNIT_LEN, "%.*s%s", (int)(end - start), start, suffix);
    return true;
}

static bool has_line(const char *text, const char *pattern)
{
    char line[CLI_TEXT_LEN];

    while (*text != '\0') {
        size_t len = strcspn(text, "\n");

        snprintf(line, sizeof(line), "%.*s", (int)len, text);
        if (fnmatch(pattern, line, FNM_EXTMATCH) == 0)
            return true;
        text += len;
        if (*text == '\n')
            text++;
    }
    return false;
}

const char *service_unit_objection(const char *properties, pid_t agent)
{
    static const struct {
        const char *wanted, *objection;
    } rules[] = {
        {"ActiveState=active", "is starting, stopping or reloading: try again"},
        {"NeedDaemonReload=no", "has changed on disk: run systemctl daemon-reload"},
        {"KillMode=process", "would stop PostgreSQL with the agent: set KillMode=process"},
        {"Restart=@(always|on-failure|on-abnormal|on-abort)", "would not start a new agent: set Restart=on-failure"},
        {"RestartUSec=@(0|+([0-9.])[mu]s)", "would start the new agent too late for the lease: set RestartSec=200ms"},
    };
    char main_pid[32];

    snprintf(main_pid, sizeof(main_pid), "MainPID=%d", (int)agent);
    if (!has_line(properties, main_pid))
        return "does not have the agent as its main process";
    for (size_t i = 0; i < LENGTH_OF(rules); i++) {
        if (!has_line(properties, rules[i].wanted))
            return rules[i].objection;
    }
    return NULL;
}

/* ExecStart may have moved, as from /usr/local/bin to /usr/bin. A wrapper script says nothing about the program. */
static void take_program(const char *properties, struct agent_process *agent)
{
    static const char label[] = "ExecStart={ path=";
    const char *start = strstr(properties, label), *end = start != NULL ? strstr(start, " ; argv[]=") : NULL;
    char path[PATH_MAX];

    if (end == NULL)
        return;
    start += strlen(label);
    snprintf(path, sizeof(path), "%.*s", (int)(end - start), start);
    if (path[0] == '/' && strcmp(basename(path), basename(agent->program)) == 0)
        memcpy(agent->program, path, sizeof(path));
}

int service_unit_check(const struct cli *cli, struct agent_process *agent)
{
    char unit[UNIT_LEN];
    const char *const argv[] = {"systemctl", "show", "--", unit, NULL};
    const struct program show = {.argv = argv, .environment = cli->io.environ_vars, .capture = CAPTURE_STDOUT};
    const char *objection = "cannot be inspected with systemctl show";
    buf_auto properties = {.max = PROPERTIES_MAX};

    if (!unit_of(buf_cstr(&agent->cgroup), unit)) {
        return cli_error(cli, "the agent is not a systemd service, so nothing may start a new one; if another "
                              "supervisor does so at once and leaves PostgreSQL alone, add --supervised");
    }
    if (program_run(&show, &properties) == 0 && !properties.failed)
        objection = service_unit_objection(buf_cstr(&properties), agent->pid);
    take_program(buf_cstr(&properties), agent);
    return objection == NULL ? 0 : cli_error(cli, "the agent was not restarted, because %s %s", unit, objection);
}
