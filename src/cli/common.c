#include "jobs/backup/copy.h"
#include "cli/config/config_owner.h"
#include "cli/container/container.h"
#include "internal.h"
#include "pgquorum/base/utf8.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>

const char *cli_environ(const struct cli *cli, const char *name)
{
    size_t len = strlen(name);

    for (char *const *at = cli->io.environ_vars; at != NULL && *at != NULL; at++)
        if (strncmp(*at, name, len) == 0 && (*at)[len] == '=')
            return *at + len + 1;
    return NULL;
}

#define PERMISSION_DENIED "cannot read %s: permission denied; run this command as root or as the agent's user"

static const char *const usual[] = {CLI_NODE_FILE, "/etc/patroni/patroni.yml", "/etc/patroni/config.yml"};

const char *cli_node_file(const struct cli *cli)
{
    const char *given = cli->config_file != NULL ? cli->config_file : cli_environ(cli, "PATRONICTL_CONFIG_FILE");

    if (given != NULL && given[0] != '\0')
        return given;
    if (container_file(cli) != NULL)
        return container_file(cli);
    if (cli_environ(cli, "PATRONI_CONFIGURATION") != NULL || cli_environ(cli, "PGQUORUM_CONFIGURATION") != NULL)
        return NULL;
    for (size_t i = 0; i < sizeof(usual) / sizeof(usual[0]); i++) {
        if (access(usual[i], F_OK) == 0 || errno == EACCES)
            return usual[i];
    }
    return cli_environ(cli, "PATRONI_NAME") != NULL || cli_environ(cli, "PGQUORUM_NAME") != NULL ? NULL : usual[0];
}

/* The file to use: *ret_path is empty when there is none, which is no error. */
static int config_path(const struct cli *cli, char *ret_path, size_t len)
{
    const char *given = cli->config_file, *home = cli_environ(cli, "HOME");

    if (given == NULL)
        given = cli_environ(cli, "PATRONICTL_CONFIG_FILE");
    if (given == NULL)
        given = container_file(cli);
    if (given != NULL && given[0] != '\0') {
        snprintf(ret_path, len, "%s", given);
        if (access(given, R_OK) == 0)
            return 0;
        if (errno == EACCES)
            return cli_error(cli, PERMISSION_DENIED, given);
        if (strcmp(given, CLI_NODE_FILE) == 0)
            return cli_error(cli, CLI_NO_CLUSTER);
        return cli_error(cli,
                         "Provided config file %s not existing or no read rights. Check the "
                         "-c/--config-file parameter",
                         given);
    }
    snprintf(ret_path, len, "%s/.config/patroni/patronictl.yaml", home != NULL ? home : "");
    if (home != NULL && access(ret_path, R_OK) == 0)
        return 0;
    for (size_t i = 0; i < sizeof(usual) / sizeof(usual[0]); i++) {
        snprintf(ret_path, len, "%s", usual[i]);
        if (access(ret_path, R_OK) == 0)
            return 0;
        if (errno == EACCES && cli->nodes == NULL)
            cli_warn(cli, PERMISSION_DENIED, ret_path);
    }
    ret_path[0] = '\0';
    return 0;
}

static int client_open(struct cli *cli)
{
    const struct config_ctl *ctl = &cli->config->ctl;
    const struct config_restapi *restapi = &cli->config->restapi;
    struct http_client_config http = {
        .insecure = cli->insecure || ctl->insecure,
        .cacert = ctl->cacert != NULL ? ctl->cacert : restapi->cafile,
        .certfile = ctl->certfile,
        .keyfile = ctl->keyfile,
        .keyfile_password = ctl->keyfile_password,
        .username = ctl->username != NULL ? ctl->username : restapi->username,
        .password = ctl->username != NULL ? ctl->password : restapi->password,
    };
    char errmsg[ERRMSG_LEN];

    if (http_client_new(&http, &cli->http, errmsg) != 0)
        return cli_error(cli, "%s", errmsg);
    return 0;
}

/* The environment alone, which may say nothing at all: what the client needs can stand in -d. */
static int config_without_file(struct cli *cli, struct config_report *report)
{
    char harmless[] = "PATRONI_NAMESPACE=/service"; /* its default: the file is not "empty" */
    char *const *vars = cli->io.environ_vars;
    size_t n = 0;
    char **more;
    int rv;

    while (vars != NULL && vars[n] != NULL)
        n++;
    more = calloc(n + 2, sizeof(*more));
    if (more == NULL)
        return config_load(NULL, vars, CONFIG_CLI, &cli->config, report);
    if (n > 0)
        memcpy(more, vars, n * sizeof(*more));
    if (cli_environ(cli, "PATRONI_NAMESPACE") == NULL)
        more[n] = harmless;
    rv = config_load(NULL, more, CONFIG_CLI, &cli->config, report);
    free(more);
    return rv;
}

bool cli_has_no_cluster(const struct cli *cli)
{
    const json_t *document = cli->config->document;

    return cli->nodes == NULL && cli_environ(cli, "DCS_URL") == NULL && json_object_get(document, "restapi") == NULL &&
           json_object_get(document, "raft") == NULL && access(CLI_NODE_FILE, F_OK) != 0 && errno == ENOENT;
}

int cli_open(struct cli *cli)
{
    struct config_owner owner = {0};
    struct config_report report;
    char path[CLI_TEXT_LEN];
    int rv;

    if (cli->config != NULL)
        return 0;
    rv = config_path(cli, path, sizeof(path));
    if (rv != 0)
        return rv;
    if (path[0] != '\0')
        rv = config_owner_load(cli, path, CONFIG_CLI, &owner, &cli->config, &report);
    else
        rv = config_without_file(cli, &report);
    fputs(buf_cstr(&report.ignored), cli->io.err);
    fputs(buf_cstr(&report.errors), cli->io.err);
    if (rv != 0)
        rv = cli_error(cli, "%s cannot be used", path[0] != '\0' ? path : "the environment");
    else if (path[0] == '\0' && cli_has_no_cluster(cli) && cli->verb->run != health_verb) /* it tries the usual port */
        rv = cli_error(cli, CLI_NO_CLUSTER ". For a cluster on other hosts, name a member with -d HOST");
    config_report_close(&report);
    if (rv == 0)
        rv = client_open(cli);
    account_leave(&owner.scope);
    cli->config_owner = owner.uid;
    if (rv != 0)
        config_owner_explain(cli, &owner, path);
    return rv;
}

void cli_close(struct cli *cli)
{
    http_client_free(cli->http);
    if (cli->config != NULL)
        config_free(cli->config);
    free(cli->foreign);
    cli->foreign = NULL;
    cli->http = NULL;
    cli->config = NULL;
}

uint64_t cli_wall_us(const struct cli *cli)
{
    struct timespec now;

    if (cli->io.wall_us != 0)
        return cli->io.wall_us;
    clock_gettime(CLOCK_REALTIME, &now);
    return (uint64_t)now.tv_sec * 1000000 + (uint64_t)now.tv_nsec / 1000;
}

void cli_timestamp(const struct cli *cli, int digits, char *ret, size_t len)
{
    char text[COPY_TIME_LEN];

    snprintf(ret, len, "%.*s", (int)strlen("YYYY-MM-DD HH:MM:SS") + (digits > 0) + digits,
             copy_time_text(cli_wall_us(cli), text));
}

char *cli_ask_secret(const struct cli *cli, const char *question, FILE *out)
{
    bool terminal = fileno(cli->io.in) >= 0 && isatty(fileno(cli->io.in));
    struct termios before, silent;
    const char *flaw;
    char *line = NULL;
    ssize_t len;

    fputs(question, out);
    fflush(out);
    terminal = terminal && tcgetattr(fileno(cli->io.in), &before) == 0;
    if (terminal) {
        silent = before;
        silent.c_lflag &= ~(tcflag_t)ECHO;
        tcsetattr(fileno(cli->io.in), TCSANOW, &silent);
    }
    len = getline(&line, &(size_t){0}, cli->io.in);
    if (terminal)
        tcsetattr(fileno(cli->io.in), TCSANOW, &before);
    fputs("\n", out);
    if (len < 0) {
        free(line);
        return NULL;
    }
    if ((flaw = utf8_trim_secret(line, (size_t)len)) != NULL)
        cli_warn(cli, "the answer has %s", flaw);
    return line;
}
