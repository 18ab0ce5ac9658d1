/* Requests that only the Unix socket of this host's agent serves. */

#include "request.h"

#include "cli/internal.h"
#include "cli/wait.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/http/http_client.h"

#include <stdio.h>

enum {
    REQUEST_MS = 30000,
    RETRY_MS = 200,
    EARLY_MS = 6000,
};

/* A member that has just started needs a moment until every record shows the command format. */
static bool is_too_early(struct http_call *call)
{
    return call->err == 0 && call->status == 503 && http_call_code(call) == CODE_FORMAT_LACKING;
}

json_t *request_local(const struct cli *cli, const char *method, const char *path, const char *body,
                      char errmsg[ERRMSG_LEN])
{
    struct wait wait = wait_begin(cli, NULL, EARLY_MS, RETRY_MS);
    char base[URL_LEN], url[2 * URL_LEN];
    call_auto call = {0};
    json_t *document = NULL;

    if (cli->config->raft.data_dir == NULL || !cluster_own_base(cli, base))
        return errmsg_fail(NULL, errmsg, "run this command on a member, as root; name its configuration file with -c");
    snprintf(url, sizeof(url), "%s%s", base, path);
    do {
        http_call_close(&call);
        call = (struct http_call){.url = url, .method = method, .body = body, .socket_dir = cli->config->raft.data_dir};
        http_client_run(cli->http, &call, 1, REQUEST_MS, NULL, NULL);
    } while (is_too_early(&call) && wait_again(&wait));
    if (call.err == 0 && call.status == 200)
        document = json_loads(buf_cstr(&call.answer), 0, NULL);
    if (call.err != 0)
        errmsg_set(errmsg, "this host's agent does not answer on its socket in %s: %s", call.socket_dir, call.errmsg);
    else if (call.status != 200)
        errmsg_set(errmsg, "%s", buf_cstr(&call.answer));
    else if (document == NULL)
        errmsg_set(errmsg, "the agent's answer is not JSON");
    return document;
}

int cli_secret_add(const struct cli *cli, const char *name, const char *text, const char *witness, char *ret_id)
{
    json_auto_t *request = json_pack("{s:s, s:s, s:s}", "name", name, "text", text, "witness", witness);
    char errmsg[ERRMSG_LEN] = "the secret is not UTF-8";
    text_auto *body = json_dumps(request, 0);
    json_auto_t *answer = body != NULL ? request_local(cli, "POST", "/secrets", body, errmsg) : NULL;

    snprintf(ret_id, SECRET_ID_LEN, "%s", member_text(answer, "id"));
    return ret_id[0] != '\0' ? 0 : cli_error(cli, "%s", errmsg);
}
