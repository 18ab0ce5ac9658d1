/* The sending side of the relay: finds the member, transmits the request and waits for the answer. */
#include "relay.h"

#include "http/internal.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/base/api_socket.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/state.h"

#include <stdlib.h>
#include <string.h>

struct relay_op {
    struct http_op op;
    uint64_t peer, id;
    uint64_t heard_ms;
    char member[NAME_LEN];
};

static void give_up(struct relay_op *relay)
{
    relay->op.request->answer_code = CODE_OUTCOME_UNKNOWN;
    op_reply(&relay->op, 503, "the request was forwarded to %s, which did not answer it: %s", relay->member,
             err_text(ERR_UNKNOWN));
}

/* The members drop their connections to a node that they have removed, and with them the answer to its request to
 * leave. They refuse its next call as removed, but only once its vote no longer counts. */
static bool has_left(const struct http_request *r)
{
    static const char prefix[] = "/members/";

    return r->method == HTTP_METHOD_DELETE && strncmp(r->path, prefix, strlen(prefix)) == 0 &&
           strcmp(r->path + strlen(prefix), r->http->config->name) == 0 && dcs_removed(agent_dcs(r->http->agent));
}

static void relay_step(struct http_op *op, bool expired)
{
    struct relay_op *relay = (struct relay_op *)op;
    struct relay_message probe = {.peer = relay->peer, .type = RELAY_PROBE, .id = relay->id};

    if (has_left(op->request)) {
        op_reply(op, 200, HTTP_REMOVED, op->http->config->name);
        return;
    }
    if (!expired)
        return;
    if (http_now(op->http) - relay->heard_ms >= RELAY_SILENCE_MS) {
        give_up(relay);
        return;
    }
    (void)relay_transmit(op->http, &probe); /* the connection may come back */
    op_set_deadline(op, RELAY_PROBE_MS);
}

static void pass_answer(struct relay_op *relay, const struct relay_message *answer)
{
    struct relay_message done = {.peer = relay->peer, .type = RELAY_DONE, .id = relay->id};
    struct http_request *r = relay->op.request;
    char start[sizeof("HTTP/1.1 200")] = "";

    if (answer->len < sizeof(start)) {
        give_up(relay);
        return;
    }
    memcpy(start, answer->payload, sizeof(start) - 1);
    (void)relay_transmit(r->http, &done);
    pending_end(&relay->op);
    buf_append(connection_out(r), answer->payload, answer->len);
    connection_answered(r, (int)strtol(start + strlen("HTTP/1.1 "), NULL, 10));
}

void relay_take_reply(struct http *h, const struct relay_message *message)
{
    for (struct http_op *op = h->ops; op != NULL; op = op->next) {
        struct relay_op *relay = (struct relay_op *)op;

        if (op->step != relay_step || relay->peer != message->peer || relay->id != message->id)
            continue;
        relay->heard_ms = http_now(h);
        if (message->type == RELAY_ANSWER)
            pass_answer(relay, message);
        else if (message->type == RELAY_UNKNOWN)
            give_up(relay);
        return;
    }
}

static int transmit_request(const struct http_request *r, const struct relay_op *relay, const char *path)
{
    bool client = r->via == HTTP_VIA_NETWORK;
    enum relay_type type = client ? RELAY_CLIENT : RELAY_REQUEST;
    struct relay_message message = {.peer = relay->peer, .type = type, .id = relay->id};
    buf_auto out = {.max = RELAY_PAYLOAD_MAX};

    buf_str(&out, client ? r->peer_text : r->user);
    buf_printf(&out, "%s %s%s%s HTTP/1.1\r\nConnection: close\r\n", r->method_name, path,
               r->query[0] != '\0' ? "?" : "", r->query);
    if (client && r->authorization != NULL)
        buf_printf(&out, "Authorization: %s\r\n", r->authorization);
    if (r->if_match != NULL)
        buf_printf(&out, "If-Match: %s\r\n", r->if_match);
    if (r->has_length)
        buf_printf(&out, "Content-Length: %zu\r\n", r->body_len);
    buf_printf(&out, "\r\n");
    if (r->has_length)
        buf_append(&out, r->body, r->body_len);
    message.payload = out.bytes;
    message.len = out.len;
    return out.failed ? ERR_NOMEM : relay_transmit(r->http, &message);
}

void relay_send(struct http_request *r, const struct state_member *member, const char *path)
{
    struct http *h = r->http;
    struct relay_op *relay = pending_new(r, sizeof(*relay), relay_step);
    int rv;

    if (relay == NULL)
        return;
    r->keep_alive = false; /* as the member's answer will say */
    relay->peer = member->node_id;
    relay->heard_ms = http_now(h);
    h->clock->random(h->clock->ctx, &relay->id, sizeof(relay->id));
    memcpy(relay->member, member->name, sizeof(relay->member));
    rv = transmit_request(r, relay, path);
    if (rv == 0) {
        op_set_deadline(&relay->op, RELAY_PROBE_MS);
    } else if (h->relay == NULL) {
        op_reply(&relay->op, API_SOCKET_UNDELIVERED,
                 "forwarding needs an agent started with raft.password or raft.certfile");
    } else {
        op_reply(&relay->op, API_SOCKET_UNDELIVERED, "cannot forward the request to %s: %s", member->name,
                 err_text(rv));
    }
}

/* The one member whose api_url begins with `base`. NULL if there is none, or if several share the address. */
static const struct state_member *member_at(const struct state *state, const char *base)
{
    const struct state_member *found = NULL;
    size_t len = strlen(base);

    for (unsigned i = 0; i < state->members_nr; i++) {
        const char *url = state->members[i].api_url;

        if (len == 0 || strncmp(url, base, len) != 0 || (url[len] != '/' && url[len] != '\0'))
            continue;
        if (found != NULL)
            return NULL;
        found = &state->members[i];
    }
    return found;
}

/* A node that has not joined yet, or whose address has changed, answers for its configured address. */
static bool is_unrecorded_self(const struct http *h, const char *base)
{
    const char *own =
        h->config->restapi.connect_address != NULL ? h->config->restapi.connect_address : h->config->restapi.listen;
    const char *address = strstr(base, "://");
    const struct state_member *self = state_find_member(agent_state(h->agent), h->config->name);

    return own != NULL && address != NULL && strcmp(address + strlen("://"), own) == 0 &&
           (self == NULL || strncmp(self->api_url, base, strlen(base)) != 0);
}

bool relay_forward(struct http_request *r)
{
    struct http *h = r->http;
    const struct state_member *member;

    if (r->via != HTTP_VIA_SOCKET || r->member == NULL)
        return false;
    member = member_at(agent_state(h->agent), r->member);
    if (member == NULL && is_unrecorded_self(h, r->member))
        return false;
    if (member == NULL) {
        reply_textf(r, API_SOCKET_UNDELIVERED, "%.300s is not the API address of exactly one member of cluster %s",
                    r->member, h->config->scope);
    } else if (strcmp(member->name, h->config->name) == 0) {
        return false;
    } else if (strncmp(r->path + strspn(r->path, "/"), "events", strlen("events")) == 0) { /* it would never end */
        reply_text(r, API_SOCKET_UNDELIVERED, "/events is not forwarded");
    } else {
        relay_send(r, member, r->path);
    }
    return true;
}
