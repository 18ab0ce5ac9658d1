#include "request.h"

#include "pgquorum/api_socket.h"
#include "pgquorum/matched_texts.h"

#include <string.h>
#include <unistd.h>

enum { VERIFY_CLIENT_REQUIRED = 2 }; /* of config_restapi */

/* Nodes that the user names may belong to another cluster, with other rules. */
static bool needs_socket(const struct cli *cli)
{
    const struct config *config = cli->config;
    int fd;

    if (config->restapi.certfile == NULL || config->restapi.verify_client != VERIFY_CLIENT_REQUIRED ||
        config->ctl.certfile != NULL || config->raft.data_dir == NULL || cli->nodes != NULL ||
        cli_environ(cli, "DCS_URL") != NULL)
        return false;
    fd = api_socket_connect(config->raft.data_dir);
    if (fd >= 0)
        close(fd);
    return fd >= 0;
}

/* Root and the agent's user may see what the API conceals from callers without credentials. */
static void reveal(const struct cli *cli, struct http_call *call, unsigned timeout_ms)
{
    struct http_call local = {
        .url = call->url, .method = call->method, .body = call->body, .socket_dir = cli->config->raft.data_dir};

    if (call->err != 0 || call->status != 200 || local.socket_dir == NULL ||
        (call->method != NULL && strcmp(call->method, "GET") != 0 && strstr(call->url, "/check-config") == NULL) ||
        strstr(buf_cstr(&call->answer), TEXT_CONCEALED) == NULL)
        return;
    http_client_run(cli->http, &local, 1, timeout_ms, NULL, NULL);
    if (local.err != 0 || local.status != 200) {
        http_call_close(&local);
        return;
    }
    http_call_close(call);
    *call = local;
    call->socket_dir = NULL;
}

void request_run(const struct cli *cli, struct http_call *calls, size_t n, unsigned timeout_ms,
                 bool (*enough)(void *ctx, struct http_call *call), void *ctx)
{
    const char *socket_dir = needs_socket(cli) ? cli->config->raft.data_dir : NULL;

    for (size_t i = 0; i < n; i++)
        calls[i].socket_dir = socket_dir;
    http_client_run(cli->http, calls, n, timeout_ms, enough, ctx);
    for (size_t i = 0; socket_dir == NULL && i < n; i++)
        reveal(cli, &calls[i], timeout_ms);
    for (struct http_call *call = calls; socket_dir != NULL && call < calls + n; call++) {
        if (call->err != 0 || call->status != API_SOCKET_UNDELIVERED)
            continue;
        call->err = ERR_CONN;
        call->sent = call->connected = false;
        errmsg_set(call->errmsg, "local agent: %s", buf_cstr(&call->answer));
    }
}

bool request_refused(const struct http_call *call)
{
    return call->err == 0 && (call->status == 401 || call->status == 403);
}

void request_retry_locally(const struct cli *cli, struct http_call *call, unsigned timeout_ms)
{
    struct http_call local = {.url = call->url,
                              .method = call->method,
                              .body = call->body,
                              .if_match = call->if_match,
                              .socket_dir = cli->config->raft.data_dir};

    if (local.socket_dir == NULL)
        return;
    http_client_run(cli->http, &local, 1, timeout_ms, NULL, NULL);
    if (local.err == 0 && local.status == API_SOCKET_UNDELIVERED) {
        buf_printf(&call->answer, "; local agent: %s", buf_cstr(&local.answer));
    } else if (local.err == 0 || local.sent) {
        http_call_close(call);
        *call = local;
        call->socket_dir = NULL;
        return;
    } else if (local.err != ERR_NOTFOUND) {
        buf_printf(&call->answer, "; local agent: %s", local.errmsg);
    } else if (local.socket_dir[0] != '/') {
        buf_printf(&call->answer, "; local agent: raft.data_dir is relative: change to the agent's directory");
    }
    http_call_close(&local);
}

json_t *request_json(const struct cli *cli, struct http_call *call, json_type type, const char *what)
{
    const char *text = buf_cstr(&call->answer);
    json_error_t error;
    json_t *document;

    if (call->err != 0) {
        cli_error(cli, "%s cannot be read: %s", what, call->errmsg);
        return NULL;
    }
    if (call->status != 200) { /* an HTML error page says no more than its status */
        cli_error(cli, "%s cannot be read: status %d%s%.300s", what, call->status,
                  text[0] == '<' || text[0] == '\0' ? "" : ", ", text[0] == '<' ? "" : text);
        return NULL;
    }
    document = json_loads(text, JSON_DECODE_ANY, &error);
    if (document == NULL) {
        cli_error(cli, "%s cannot be read: malformed JSON at line %d, column %d: %s", what, error.line, error.column,
                  error.text);
        return NULL;
    }
    if (type == JSON_NULL || json_typeof(document) == type)
        return document;
    json_decref(document);
    cli_error(cli, "%s cannot be read: the answer is JSON of an unexpected type", what);
    return NULL;
}
