/* GET /tokens, POST /tokens and DELETE /tokens/ID. A token leads to every secret of the cluster, so these routes are
 * served only on the Unix socket. */
#include "http/internal.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/state_tokens.h"

#include <inttypes.h>
#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { ID_DIGITS = 16 };

struct token_op {
    struct http_op op; /* first */
    struct token_record record;
    char text[JOIN_TOKEN_LEN]; /* "" for a revocation */
};

static bool refuse_network(struct http_request *request)
{
    if (request->via == HTTP_VIA_NETWORK)
        reply_text(request, 403, "join tokens are managed on a member: run `pgquorum token` there as root");
    return request->via == HTTP_VIA_NETWORK;
}

static uint64_t wall_us(const struct http *http)
{
    return http->clock->wall_us(http->clock->ctx);
}

/* This member admits no host with a token from the future. */
static const char *condition(const struct token_record *token, uint64_t now_us)
{
    return token_condition(token, clock_in_future(token->created_us / 1000000, now_us) ? token->expires_us : now_us);
}

static json_t *token_json(const struct http *http, const struct token_record *token)
{
    return json_pack("{s:o, s:s, s:s, s:I, s:I, s:o, s:s}", "id", json_sprintf("%016" PRIx64, token->id), "role",
                     token->witness ? "witness" : "database", "state", condition(token, wall_us(http)), "used",
                     (json_int_t)token->uses, "uses", (json_int_t)token->uses_max, "expires",
                     json_time(token->expires_us - token->expires_us % 1000000, 'T'), "author", token->author);
}

void api_tokens(struct http_request *request)
{
    const struct state_tokens *tokens = &agent_state(request->http->agent)->tokens;
    json_t *rows;

    if (refuse_network(request))
        return;
    rows = json_array();
    for (unsigned i = 0; i < tokens->records_nr; i++)
        json_array_append_new(rows, token_json(request->http, &tokens->records[i]));
    reply_json(request, 200, NULL, rows);
}

/* ---- changes ---- */

static void token_close(struct http_op *op)
{
    OPENSSL_cleanse(((struct token_op *)op)->text, JOIN_TOKEN_LEN);
}

static void token_committed(void *ctx, int err, uint64_t index, const char *reason)
{
    struct token_op *pending = ctx;
    struct http_request *request = pending->op.request;
    const struct token_record *record;
    json_t *document;

    (void)index;
    if (!op_committed(&pending->op, err, reason))
        return;
    record = state_find_token(agent_state(request->http->agent), pending->record.id);
    document = token_json(request->http, record != NULL ? record : &pending->record);
    json_add_text(document, "token", pending->text);
    pending_end(&pending->op);
    reply_json(request, 200, NULL, document);
}

static void propose(struct http_request *request, const struct command *command, const char *text)
{
    struct dcs *dcs = agent_dcs(request->http->agent);
    char why_not[REASON_LEN];
    struct token_op *pending;

    if (!dcs_supports(dcs, command->type, why_not)) {
        request->answer_code = CODE_FORMAT_LACKING;
        reply_textf(request, 503, "no token was changed: %s", why_not);
        return;
    }
    pending = pending_new(request, sizeof(*pending), NULL);
    if (pending == NULL)
        return;
    pending->op.close = token_close;
    pending->record = command->token;
    snprintf(pending->text, sizeof(pending->text), "%s", text);
    op_propose(&pending->op, command, "no token was changed", token_committed);
}

/* This member comes first: it is the one that certainly knows the token. */
static void list_addresses(const struct http *http, struct join_token *token)
{
    const struct state *state = agent_state(http->agent);

    snprintf(token->addresses[token->addresses_nr++], ADDR_LEN, "%s", http->config->raft.self_addr);
    for (unsigned i = 0; i < state->members_nr && token->addresses_nr < JOIN_ADDRESSES_MAX; i++) {
        if (strcmp(state->members[i].name, http->config->name) != 0 && state->members[i].raft_addr[0] != 0)
            memcpy(token->addresses[token->addresses_nr++], state->members[i].raft_addr, ADDR_LEN);
    }
}

static void create(struct http_request *request, bool witness, uint32_t uses, uint64_t ttl_s)
{
    const struct http *http = request->http;
    struct command command = {.type = COMMAND_TOKEN, .token = {.witness = witness, .uses_max = uses}};
    struct join_token token = {.witness = witness};
    char text[JOIN_TOKEN_LEN];
    struct join_keys keys;

    http->clock->random(http->clock->ctx, token.secret, sizeof(token.secret));
    list_addresses(http, &token);
    if (join_token_format(&token, text) && join_token_keys(&token, &keys) &&
        join_hash(keys.proof, command.token.verifier)) {
        command.token.id = keys.id;
        memcpy(command.token.tls_key, keys.tls_key, sizeof(keys.tls_key));
        command.token.created_us = wall_us(http);
        command.token.expires_us = command.token.created_us + ttl_s * 1000000;
        api_author(request, command.token.author, sizeof(command.token.author));
        propose(request, &command, text);
    } else {
        reply_error(request, 500, err_text(ERR_NOMEM));
    }
}

void api_create_token(struct http_request *request)
{
    const struct config_raft *raft = &request->http->config->raft;
    json_int_t uses = 1, ttl_s = JOIN_TTL_S;
    const char *role = "database";
    json_auto_t *body = refuse_network(request) ? NULL : json_body(request, true);

    if (body == NULL)
        return;
    if (json_unpack(body, "{s?s, s?I, s?I !}", "role", &role, "uses", &uses, "ttl", &ttl_s) != 0 ||
        (strcmp(role, "database") != 0 && strcmp(role, "witness") != 0))
        reply_text(request, 400, "expected {\"role\": \"database\" or \"witness\", \"uses\": N, \"ttl\": SECONDS}");
    else if (uses < 1 || uses > MEMBERS_MAX)
        reply_textf(request, 400, "a token admits 1 to %d hosts", MEMBERS_MAX);
    else if (ttl_s < 1 || ttl_s > JOIN_TTL_MAX_S)
        reply_textf(request, 400, "a token is valid for 1 second to %d days", JOIN_TTL_MAX_S / 86400);
    else if (raft->password == NULL || raft->certfile != NULL)
        reply_text(request, 409, "join tokens need a cluster that authenticates its members with raft.password");
    else
        create(request, strcmp(role, "witness") == 0, (uint32_t)uses, (uint64_t)ttl_s);
}

void api_delete_token(struct http_request *request)
{
    const char *id = strrchr(request->path, '/') + 1;
    struct command command = {.type = COMMAND_TOKEN_REVOKE};

    if (refuse_network(request))
        return;
    if (strlen(id) != ID_DIGITS || strspn(id, "0123456789abcdef") != ID_DIGITS) {
        reply_text(request, 400, "expected a token's ID, as `pgquorum token list` shows it");
        return;
    }
    command.token.id = strtoull(id, NULL, 16);
    /* Without a token the cluster may still be at command format 1, and a mistyped ID must not change that. */
    if (agent_state(request->http->agent)->tokens.records_nr == 0)
        reply_textf(request, 409, "there is no token %s", id);
    else
        propose(request, &command, "");
}
