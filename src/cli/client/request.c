#include "request.h"

#include "cli/client/foreign.h"
#include "pgquorum/base/api_socket.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/http/http_client.h"

#include <stdio.h>
#include <string.h>

enum { VERIFY_CLIENT_REQUIRED = 2 }; /* of config_restapi */

/* Whether requests may use this host's agent. They may not if the user has named nodes, which may belong to another
 * cluster. */
static bool has_local_agent(const struct cli *cli)
{
    fd_auto fd = -1;

    if (cli->config->raft.data_dir == NULL || cli->nodes != NULL || cli_environ(cli, "DCS_URL") != NULL)
        return false;
    fd = api_socket_connect(cli->config->raft.data_dir);
    return fd >= 0;
}

static bool lacks_certificate(const struct config *config)
{
    return config->restapi.certfile != NULL && config->restapi.verify_client == VERIFY_CLIENT_REQUIRED &&
           config->ctl.certfile == NULL;
}

static bool is_for_this_host(const struct cli *cli, const char *url)
{
    char base[URL_LEN];

    return cluster_own_base(cli, base) && strncmp(url, base, strlen(base)) == 0 && url[strlen(base)] == '/';
}

static bool is_read(const struct http_call *call)
{
    return call->method == NULL || strcmp(call->method, "GET") == 0;
}

/* Repeats a read as `again`. The new result replaces that in `call`, unless it is a failure or changes the HTTP
 * status. */
static void read_again(const struct cli *cli, struct http_call *call, struct http_call *again, unsigned timeout_ms)
{
    http_client_run(cli->http, again, 1, timeout_ms, NULL, NULL);
    if (again->err != 0 || (call->err == 0 && again->status != call->status)) {
        http_call_close(again);
        return;
    }
    again->url = call->url;
    http_call_close(call);
    *call = *again;
    call->socket_dir = NULL;
}

/* Repeats a read through the agent's socket if the answer has concealed values, which root and the agent's user may
 * see. */
static void reveal(const struct cli *cli, struct http_call *call, unsigned timeout_ms)
{
    struct http_call local = {.url = call->url, .socket_dir = cli->config->raft.data_dir};

    if (call->err == 0 && call->status == 200 && local.socket_dir != NULL && is_read(call) &&
        strstr(buf_cstr(&call->answer), TEXT_CONCEALED) != NULL)
        read_again(cli, call, &local, timeout_ms);
}

/* Repeats a read over plain HTTP. Members publish https addresses, which a user who has found them by plain HTTP and
 * has no certificate authority cannot verify. */
static void read_without_tls(const struct cli *cli, struct http_call *call, unsigned timeout_ms)
{
    const char *given = cli->nodes != NULL ? cli->nodes : cli_environ(cli, "DCS_URL");
    char url[URL_LEN + CLI_TEXT_LEN];
    struct http_call plain = {.url = url};

    if (cli->config->ctl.cacert != NULL || cli->config->restapi.certfile != NULL ||
        (given != NULL && strstr(given, "https://") != NULL))
        return;
    snprintf(url, sizeof(url), "http%s", strstr(call->url, "://"));
    read_again(cli, call, &plain, timeout_ms);
}

static void fail_if_undelivered(struct http_call *call)
{
    if (call->err != 0 || call->status != API_SOCKET_UNDELIVERED)
        return;
    call->err = ERR_CONN;
    call->sent = call->connected = false;
    errmsg_set(call->errmsg, "local agent: %s", buf_cstr(&call->answer));
}

void request_run(const struct cli *cli, struct http_call *calls, size_t n, unsigned timeout_ms,
                 bool (*enough)(void *ctx, struct http_call *call), void *ctx)
{
    bool local = has_local_agent(cli), all = local && lacks_certificate(cli->config);

    for (struct http_call *call = calls; call < calls + n; call++) {
        call->to_self = local && !call->by_network && is_read(call) && is_for_this_host(cli, call->url);
        call->socket_dir = all || call->to_self ? cli->config->raft.data_dir : NULL;
    }
    http_client_run(cli->http, calls, n, timeout_ms, enough, ctx);
    for (struct http_call *call = calls; call < calls + n; call++) {
        if (call->err == ERR_AUTH && is_read(call))
            read_without_tls(cli, call, timeout_ms);
        if (call->socket_dir == NULL)
            reveal(cli, call, timeout_ms);
        else
            fail_if_undelivered(call);
    }
}

bool request_refused(const struct http_call *call)
{
    return call->err == 0 && (call->status == 401 || call->status == 403);
}

/* Whether the local agent can relay a request to `base`. We test that with a read, because a change that is lost on its
 * way cannot safely be repeated. The answer of /liveness has no body, and the relay's own answers have one. `why` stays
 * empty on a host without an agent. */
static bool socket_reaches(const struct cli *cli, const char *base, char why[ERRMSG_LEN])
{
    char url[URL_LEN + sizeof("/liveness")];
    call_auto probe = {.url = url, .socket_dir = cli->config->raft.data_dir};

    if (probe.socket_dir == NULL)
        return false;
    snprintf(url, sizeof(url), "%s/liveness", base);
    http_client_run(cli->http, &probe, 1, CLI_PATIENT_MS, NULL, NULL);
    if (probe.err != ERR_NOTFOUND)
        errmsg_set(why, "%s", probe.err == 0 ? buf_cstr(&probe.answer) : probe.errmsg);
    else if (probe.socket_dir[0] != '/')
        errmsg_set(why, "raft.data_dir is relative: change to the agent's directory");
    return probe.err == 0 && probe.answer.len == 0;
}

void request_change(const struct cli *cli, const char *base, struct http_call *call, unsigned timeout_ms)
{
    char why[ERRMSG_LEN] = "";

    if (socket_reaches(cli, base, why)) {
        call->socket_dir = cli->config->raft.data_dir;
        call->to_self = false;
        http_client_run(cli->http, call, 1, timeout_ms, NULL, NULL);
        fail_if_undelivered(call);
        if (call->sent)
            return;
        http_call_close(call);
    }
    request_run(cli, call, 1, timeout_ms, NULL, NULL);
    if (request_refused(call) && why[0] != '\0')
        buf_printf(&call->answer, "; local agent: %s", why);
}

void request_each(const struct cli *cli, const struct selection *members, const char *method, const char *path,
                  const char *body, unsigned timeout_ms, struct http_call ret[MEMBERS_MAX])
{
    char urls[MEMBERS_MAX][URL_LEN + NAME_LEN], base[URL_LEN], why[ERRMSG_LEN];
    bool by_socket = strcmp(method, "GET") != 0;
    size_t n = members->nr;

    for (size_t i = 0; i < n; i++) {
        const struct api_member *member = members->members[i];
        bool usable = member_base(member, base) && !foreign_at_member(cli, member);

        urls[i][0] = '\0'; /* such a call fails, and sends nothing */
        if (usable)
            snprintf(urls[i], sizeof(urls[i]), "%s%s", base, path);
        by_socket = by_socket && (!usable || socket_reaches(cli, base, why));
        ret[i] = (struct http_call){.url = urls[i], .method = method, .body = body};
    }
    for (size_t i = 0; i < n && by_socket; i++)
        ret[i].socket_dir = cli->config->raft.data_dir;
    if (by_socket)
        http_client_run(cli->http, ret, n, timeout_ms, NULL, NULL);
    else
        request_run(cli, ret, n, timeout_ms, NULL, NULL);
    for (size_t i = 0; i < n; i++) {
        ret[i].url = NULL;
        if (by_socket)
            fail_if_undelivered(&ret[i]);
    }
}

bool request_order(const struct cli *cli, const struct cluster *c, const char *method, const char *path,
                   const char *body, unsigned timeout_ms, struct http_call *ret)
{
    if (cluster_call(cli, c, cluster_leader(c), method, path, body, timeout_ms, ret))
        return true;
    cli_error(cli, ret->sent ? "%s; outcome unknown, check with list" : "Can not find accessible cluster member",
              ret->errmsg);
    return false;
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

json_t *request_get(const struct cli *cli, const struct cluster *c, const char *path, json_type type, const char *what)
{
    call_auto call = {0};

    (void)cli_call(cli, c->base, "GET", path, NULL, CLI_CALL_MS, &call);
    return request_json(cli, &call, type, what);
}

json_t *request_read(const struct cli *cli, const struct cluster *c, const char *path, json_type type, const char *what)
{
    call_auto call = {0};

    (void)cluster_read(cli, c, path, &call);
    return request_json(cli, &call, type, what);
}
