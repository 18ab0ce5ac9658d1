/* Finds this host's agent, and reads its command line, user and environment from /proc. With these, `restart-agent`
 * checks that the installed program accepts the configuration before it kills the running one. */
#include "agent_process.h"

#include "cli/client/local.h"
#include "os/procfs.h"
#include "os/program.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/dynconf.h"

#include <errno.h>
#include <grp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { GROUPS_MAX = 1024, VALIDATE_S = 60, TIMEOUT_MAX_S = 86400, OUTPUT_MAX = 16 << 20, PROC_PATH_LEN = 64 };

static int read_proc(const struct cli *cli, pid_t pid, const char *name, struct buf *ret)
{
    char path[PROC_PATH_LEN];

    snprintf(path, sizeof(path), "/proc/%d/%s", (int)pid, name);
    return local_read(cli, path, ret);
}

/* The NUL-terminated strings of a /proc file as a NULL-terminated array, which borrows them. Free the array. */
static char **split_strings(const struct buf *text)
{
    char **list = calloc(text->len + 1, sizeof(*list));
    size_t n = 0, start = 0;

    for (size_t at = 0; list != NULL && at < text->len; at++) {
        if (text->bytes[at] == '\0') {
            list[n++] = (char *)text->bytes + start;
            start = at + 1;
        }
    }
    return list;
}

/* Accepts the command lines for which main() starts an agent. */
static bool parse_command(char **argv, struct agent_process *agent)
{
    const char *name = basename(argv[0]);
    char **rest = argv + 1;

    agent->witness = strcmp(name, "patroni_raft_controller") == 0;
    if (!agent->witness && strcmp(name, "patroni") != 0) {
        if (*rest == NULL)
            return false;
        agent->witness = strcmp(*rest, "witness") == 0;
        if (!agent->witness && strcmp(*rest, "run") != 0)
            return false;
        rest++;
    }
    snprintf(agent->config_path, sizeof(agent->config_path), "%s", *rest != NULL ? *rest : "");
    return true;
}

static int read_command(const struct cli *cli, struct agent_process *agent)
{
    buf_auto command = {0};
    char **argv;
    int rv = read_proc(cli, agent->pid, "cmdline", &command);

    if (rv != 0)
        return rv;
    argv = split_strings(&command);
    if (argv == NULL || argv[0] == NULL || !parse_command(argv, agent))
        rv = cli_error(cli, "process %d has locked the Raft directory, but is not an agent", (int)agent->pid);
    free((void *)argv);
    return rv;
}

int agent_process_find(struct cli *cli, uint64_t *timeout_ms, char ret_base[URL_LEN], pid_t *ret_pid)
{
    const char *timeout = cli_text(cli, "timeout");
    int64_t seconds = (int64_t)(*timeout_ms / 1000);
    int rv;

    *ret_pid = 0;
    if (cli->args.texts_nr > 0)
        return cli_usage_error(cli, "%s takes no member name: run it on the member's host", cli->verb->name);
    if (timeout != NULL && (!value_parse_int_text(timeout, "s", &seconds) || seconds < 1 || seconds > TIMEOUT_MAX_S))
        return cli_usage_error(cli, "--timeout must be 1 to %d seconds", TIMEOUT_MAX_S);
    *timeout_ms = (uint64_t)seconds * 1000;
    cli->config_file = cli_node_file(cli); /* not a client's patronictl.yaml */
    rv = cli_open(cli);
    if (rv != 0)
        return rv;
    if (cli->config->raft.data_dir == NULL || !cluster_own_base(cli, ret_base))
        return cli_error(cli, "this command is for a member's host: name the node's configuration file with -c");
    *ret_pid = local_agent_pid(cli);
    if (*ret_pid <= 0)
        return cli_error(cli, "no agent runs in %s, or this user may not read it", cli->config->raft.data_dir);
    return 0;
}

int agent_process_open(const struct cli *cli, pid_t pid, struct agent_process *ret)
{
    *ret = (struct agent_process){.pid = pid};
    if (!process_program(pid, ret->program, sizeof(ret->program)))
        return cli_error(cli, "cannot inspect the agent (process %d): %s; run this as root", (int)pid, strerror(errno));
    if (read_command(cli, ret) != 0 || read_proc(cli, pid, "status", &ret->status) != 0 ||
        read_proc(cli, pid, "environ", &ret->environment) != 0)
        return 1;
    return read_proc(cli, pid, "cgroup", &ret->cgroup);
}

void agent_process_close(struct agent_process *agent)
{
    buf_close(&agent->status);
    buf_close(&agent->environment);
    buf_close(&agent->cgroup);
}

/* The numbers on a line of /proc/PID/status. Returns how many there are. */
static size_t status_ids(const struct buf *status, const char *label, id_t ret[GROUPS_MAX])
{
    const char *at = memmem(status->bytes, status->len, label, strlen(label));
    size_t n = 0;
    char *end;

    if (at == NULL)
        return 0;
    for (at += strlen(label); n < GROUPS_MAX; at = end) {
        at += strspn(at, " \t");
        if (*at == '\n')
            break;
        ret[n++] = (id_t)strtoul(at, &end, 10);
    }
    return n;
}

/* Runs in the child before exec, and takes the agent's working directory, groups and user. */
static bool become_agent(const void *ctx)
{
    const struct agent_process *agent = ctx;
    char directory[PROC_PATH_LEN];
    id_t ids[GROUPS_MAX];
    size_t groups_nr = status_ids(&agent->status, "\nGroups:", ids);

    alarm(VALIDATE_S);
    snprintf(directory, sizeof(directory), "/proc/%d/cwd", (int)agent->pid);
    if (chdir(directory) != 0 || setsid() < 0)
        return false;
    return geteuid() != 0 ||
           (setgroups(groups_nr, ids) == 0 && status_ids(&agent->status, "\nGid:", ids) > 0 && setgid(ids[0]) == 0 &&
            status_ids(&agent->status, "\nUid:", ids) > 0 && setuid(ids[0]) == 0);
}

int agent_process_validate(const struct cli *cli, const struct agent_process *agent)
{
    const char *argv[6] = {"pgquorum", "validate-config", "--ignore-listen-port"};
    const struct program validation = {.argv = argv,
                                       .path = agent->program,
                                       .environment = split_strings(&agent->environment),
                                       .input = "",
                                       .capture = CAPTURE_STDOUT | CAPTURE_STDERR,
                                       .prepare = become_agent,
                                       .ctx = agent};
    buf_auto output = {.max = OUTPUT_MAX};
    size_t n = 3;
    int status;

    if (agent->witness)
        argv[n++] = "--witness";
    if (agent->config_path[0] != '\0')
        argv[n] = agent->config_path;
    status = validation.environment != NULL ? program_run(&validation, &output) : -1;
    if (status < 0)
        fprintf(cli->io.err, "cannot run %s: %s\n", agent->program, strerror(errno));
    else if (status != 0)
        fputs(buf_cstr(&output), cli->io.err);
    free((void *)validation.environment);
    if (status == 0)
        return 0;
    return cli_error(cli, "%s would not start with this configuration; the agent was not restarted", agent->program);
}
