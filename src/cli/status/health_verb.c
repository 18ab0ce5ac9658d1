/* `pgquorum health` asks this host's agent one question, such as whether it is ready. It prints one line and exits with
 * 0 for yes or 1 for no, so that scripts and container probes can use it. */

#include "cli/container/container.h"
#include "cli/internal.h"
#include "pgquorum/base/api_socket.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/http/http_client.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { TIMEOUT_S = 2, TIMEOUT_MAX_S = 600 };

static const struct check {
    const char *name, *path;
    const char *yes, *no; /* for answers that have no text */
} checks[] = {
    {"ready", "/readiness?strict=true", "it is ready", "it neither leads nor streams within the lag limit"},
    {"settled", "/readiness?settled=true", "it is ready, and has settled since its start", "it is not ready"},
    {"alive", "/liveness", "the agent runs", "the agent has made no decision for longer than ttl"},
    {"primary", "/primary", "it is the primary", NULL},
    {"may-stop", "/may-stop", "any one member may stop", "the agent gives no reason"},
};

/* The Unix socket needs no name service, certificate or password. Users who may not open it, and agents that have none,
 * are left with the network. */
static void ask(const struct cli *cli, const char *path, unsigned timeout_ms, struct http_call *call)
{
    char base[URL_LEN], url[2 * URL_LEN];

    snprintf(url, sizeof(url), API_SOCKET_SELF "%s", path);
    *call = (struct http_call){.url = url, .socket_dir = cli->config->raft.data_dir, .to_self = true};
    if (call->socket_dir != NULL)
        http_client_run(cli->http, call, 1, timeout_ms, NULL, NULL);
    if (call->socket_dir == NULL || (call->err != 0 && call->err != ERR_TIMEOUT && !call->connected)) {
        if (!cluster_own_base(cli, base))
            snprintf(base, sizeof(base), "http://127.0.0.1:%d", CLI_PORT);
        snprintf(url, sizeof(url), "%s%s", base, path);
        http_call_close(call);
        *call = (struct http_call){.url = url};
        http_client_run(cli->http, call, 1, timeout_ms, NULL, NULL);
    }
    call->url = NULL;
}

static void say_no(const struct cli *cli, const struct check *check, struct http_call *call)
{
    const char *text = buf_cstr(&call->answer);
    document_auto struct api_status status = api_status_take(json_loads(text, 0, NULL));

    if (call->err != 0 && cli->config_file == NULL && cli_has_no_cluster(cli)) {
        cli_say(cli, "no: " CLI_NO_CLUSTER);
    } else if (call->err != 0) {
        cli_say(cli, "no: the agent does not answer: %s", call->errmsg);
    } else if (call->status != 503) {
        cli_say(cli, "no: the answer has status %d", call->status);
    } else if (check->no == NULL) {
        cli_say(cli, "no: its role is %s and its state is %s: %s", status.role_text, status.state_text,
                status.pgquorum.reason);
    } else if (status.present || text[0] == '\0') {
        cli_say(cli, "no: %s", check->no);
    } else {
        cli_say(cli, "no: %.*s", (int)strcspn(text, "\n"), text);
    }
}

int health_verb(struct cli *cli)
{
    const char *name = cli->args.texts_nr > 0 ? cli->args.texts[0] : "ready";
    const struct check *check = FIND_NAMED(checks, LENGTH_OF(checks), name);
    const char *timeout = cli_text(cli, "timeout"), *file = cli_node_file(cli);
    int64_t seconds = TIMEOUT_S;
    call_auto call = {0};
    int rv;

    assert(check != NULL);
    if (cli->nodes != NULL)
        return cli_usage_error(cli, "health asks only this host's agent; for another node, use GET %s", check->path);
    if (timeout != NULL && (!value_parse_int_text(timeout, "s", &seconds) || seconds < 1 || seconds > TIMEOUT_MAX_S))
        return cli_usage_error(cli, "--timeout must be 1 to %d seconds", TIMEOUT_MAX_S);
    if (file != NULL && access(file, R_OK) == 0)
        cli->config_file = file; /* not a client's patronictl.yaml */
    rv = cli_open(cli);
    if (rv != 0)
        return rv;
    if (strcmp(check->name, "alive") == 0 && container_held(cli, false)) {
        cli_say(cli, "yes: a command has stopped the agent until it ends");
        return 0;
    }
    ask(cli, check->path, (unsigned)seconds * 1000, &call);
    if (call.err != 0 || call.status != 200) {
        say_no(cli, check, &call);
        return 1;
    }
    cli_say(cli, "yes: %s", check->yes);
    return 0;
}
