/* Serves `pgquorum join` on a member: checks the new host's token, and sends it the cluster's settings and secrets (the
 * "offer").
 *
 * A session is one connection with one request:
 *
 *   READING -> CHECKING (the survey, the probes) -> ANSWERED     ASK and PROBE
 *   READING -> CLAIMING (TOKEN_USE through Raft) -> ANSWERED     CLAIM, which may first store the site_mode
 *
 * The joining host closes the connection; SESSION_MS ends it otherwise.
 * Invariant: the offer leaves only after the proof has matched and the use of the token is committed. */
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/base/address.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/join/join_server.h"

#include "cluster_facts.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/net_uv.h"
#include "pgquorum/base/rate.h"
#include "pgquorum/base/release.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/peer.h"
#include "pgquorum/raft/state_rotation.h"
#include "pgquorum/raft/state_tokens.h"
#include "probe.h"
#include "survey.h"

#include <assert.h>
#include <inttypes.h>
#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    SESSIONS_MAX = 16,
    TICK_MS = 250,
    REQUEST_MS = 2000,
    PROBE_MS = 3500, /* two lost SYN packets */
    CLAIM_MS = 8000,
    SESSION_MS = 12000,
    LOG_MS = 1000,
};

enum session_phase {
    SESSION_READING,
    SESSION_CHECKING,
    SESSION_CLAIMING, /* until the proposal's callback, even without a connection */
    SESSION_ANSWERED,
};

struct session {
    struct join_server *server;
    struct net_conn *conn; /* NULL once closed */
    enum session_phase phase;
    uint64_t token_id, accepted_ms;
    bool witness; /* the token's role */
    uint8_t received[sizeof(uint32_t) + JOIN_REQUEST_MAX];
    size_t received_len;
    struct join_request request;
    struct token_use use;
    json_t *description; /* while claiming; owned */
    struct port_probe probes[JOIN_PORTS];
};

struct join_server {
    struct join_server_config cfg;
    uv_timer_t timer;
    bool closed;
    json_t *offer;
    struct survey survey;
    struct rate_gate refusals;
    struct session sessions[SESSIONS_MAX];
};

static uint64_t now_ms(const struct join_server *server)
{
    return server->cfg.clock->now_ms(server->cfg.clock->ctx);
}

static bool probing(const struct session *session)
{
    return ANY_OF(session->probes, JOIN_PORTS, probe, probe->running);
}

static void cancel_probes(struct session *session)
{
    for (int i = 0; i < JOIN_PORTS; i++)
        port_probe_cancel(&session->probes[i]);
}

static void hang_up(struct session *session)
{
    const struct port_net *net = session->server->cfg.net_port;

    if (session->conn != NULL)
        net->close(net->ctx, session->conn);
    session->conn = NULL;
    cancel_probes(session);
}

/* ---- answers ---- */

/* Sends the session's one answer, and takes ownership of `document`. */
static void answer(struct session *session, json_t *document)
{
    const struct port_net *net = session->server->cfg.net_port;
    buf_auto out = {.max = JOIN_ANSWER_MAX};

    session->phase = SESSION_ANSWERED;
    json_add_text(document, "release", PGQUORUM_VERSION);
    join_answer_encode(document, &out);
    json_decref(document);
    if (session->conn != NULL && (out.failed || net->send(net->ctx, session->conn, out.bytes, out.len) != 0))
        hang_up(session);
}

/* final: no other member would answer differently, and the token was not used. */
static void refuse(struct session *session, bool final, const char *reason)
{
    struct join_server *server = session->server;
    const struct port_net *net = server->cfg.net_port;
    unsigned missed;

    if (session->conn != NULL && rate_gate(&server->refusals, now_ms(server), LOG_MS, &missed)) {
        log_warning(server->cfg.log, "join: refused the host at %s with token %016" PRIx64 ": %s",
                    net->remote(net->ctx, session->conn), session->token_id, reason);
    }
    answer(session, json_pack("{s:s, s:b}", "error", reason, "final", final));
}

static json_t *offer_for(const struct session *session)
{
    return join_offer_for(session->server->offer, session->witness);
}

/* ---- ASK and PROBE ---- */

static bool needs_survey(const struct session *session)
{
    return !session->witness && !agent_config(session->server->cfg.agent)->witness;
}

static void finish_check(void *ctx)
{
    struct session *session = ctx;
    const struct join_server_config *cfg = &session->server->cfg;
    const struct survey *survey = &session->server->survey;
    const json_t *config = agent_dynconf(session->server->cfg.agent)->document;
    json_t *facts, *ports;

    if (session->conn == NULL || session->phase != SESSION_CHECKING || probing(session) ||
        (needs_survey(session) && survey->running))
        return;
    facts = cluster_facts(session->server->cfg.agent);
    if (needs_survey(session)) {
        json_object_set_new(facts, "platform", json_deep_copy(survey->platform));
        json_object_update_new(facts, cfg->needs(cfg->ctx, session->request.step == JOIN_ASK));
        json_object_set_new(facts, "data_bytes", json_integer((json_int_t)survey->data_bytes));
        json_object_set_new(facts, "tablespaces", json_deep_copy(survey->tablespaces));
        json_add(facts, "packages", json_deep_copy(survey->packages));
        json_add(facts, "s3_ca", json_deep_copy(survey->s3_ca));
        json_object_set_new(facts, "programs", join_offer_programs(offer_for(session)));
        join_offer_needs(offer_for(session), json_object_get(config, "postgresql"), facts);
        json_add_true(facts, "backups", backup_configured(config, &(struct backup_settings){0}));
        json_add(facts, "backup", json_deep_copy(json_object_get(config, "backup")));
        json_object_set_new(facts, "authority", json_boolean(join_offer_has_authority(offer_for(session))));
    }
    json_object_set_new(facts, "api_authority", json_boolean(json_object_get(offer_for(session), "api") != NULL));
    if (session->request.step == JOIN_PROBE) {
        ports = json_array();
        for (const struct port_probe *probe = session->probes; probe < session->probes + JOIN_PORTS; probe++)
            json_array_append_new(ports, json_string(probe->status == 0 ? "" : uv_strerror(probe->status)));
        json_object_set_new(facts, "port_errors", ports);
    }
    answer(session, facts);
}

static void survey_finished(void *ctx)
{
    struct join_server *server = ctx;

    for (int i = 0; i < SESSIONS_MAX; i++)
        finish_check(&server->sessions[i]);
}

static void begin_check(struct session *session)
{
    struct join_server *server = session->server;
    const struct join_request *request = &session->request;
    const struct port_net *net = server->cfg.net_port;
    char caller[ADDR_LEN] = ""; /* in place of its name, which may resolve late here */

    (void)address_split(net->remote(net->ctx, session->conn), caller, &(unsigned){0});
    session->phase = SESSION_CHECKING;
    if (needs_survey(session)) {
        json_auto_t *walked = server->cfg.needs(server->cfg.ctx, false);

        survey_start(&server->survey, server->cfg.work, agent_config(server->cfg.agent),
                     agent_dynconf(server->cfg.agent)->document, walked);
    }
    for (int i = 0; i < JOIN_PORTS && request->step == JOIN_PROBE; i++) {
        session->probes[i] = (struct port_probe){.done = finish_check, .ctx = session};
        if (request->ports[i] != 0) {
            port_probe_start(&session->probes[i], server->cfg.loop, is_ip(request->host) ? request->host : caller,
                             request->ports[i]);
        }
    }
    finish_check(session);
}

/* ---- CLAIM ---- */

static void claimed(void *ctx, int err, uint64_t index, const char *reason)
{
    struct session *session = ctx;
    json_auto_t *description = session->description;

    (void)index;
    assert(session->phase == SESSION_CLAIMING);
    session->description = NULL;
    if (err != 0) {
        refuse(session, err == ERR_REJECTED,
               err == ERR_REJECTED ? reason : "the cluster did not confirm the use of the token in time");
        return;
    }
    log_info(session->server->cfg.log, "join: token %016" PRIx64 " admits %s at %s as a %s", session->token_id,
             session->use.name, session->use.raft_addr, session->witness ? "witness" : "database host");
    answer(session, json_pack("{s:O}", "description", description));
}

static void begin_claim(struct session *session)
{
    struct command command = {.type = COMMAND_TOKEN_USE, .token_use = session->use};
    int rv;

    session->description = join_offer_to(session->server->offer, session->witness, &session->request);
    if (session->description == NULL) {
        refuse(session, false, "this member does not have the settings or the CA's key for that role");
        return;
    }
    session->phase = SESSION_CLAIMING;
    rv = dcs_propose(agent_dcs(session->server->cfg.agent), &command, CLAIM_MS, claimed, session);
    if (rv == 0)
        return;
    json_replace(&session->description, NULL);
    refuse(session, false, err_text(rv));
}

static void mode_stored(void *ctx, int err, uint64_t index, const char *reason)
{
    (void)index;
    if (err == 0)
        begin_claim(ctx);
    else
        refuse(ctx, false, err == ERR_REJECTED ? reason : "the cluster did not confirm site_mode in time");
}

/* Stores the site_mode that the joining host has chosen. The change precedes the use of the token in the Raft log, so
 * it is in force before the new host is a member. */
static void store_mode(struct session *session)
{
    struct agent *agent = session->server->cfg.agent;
    struct command c = {.type = COMMAND_CONFIG};
    json_auto_t *document = json_from_text(agent_state(agent)->config.json);
    json_t *mode = json_string(site_mode_names[session->request.site_mode - 1]);
    text_auto *text = json_object_set_new(document, "site_mode", mode) == 0 ? json_dumps(document, JSON_COMPACT) : NULL;
    int rv;

    c.config.json = text;
    c.config.expected_version = agent_state(agent)->config.version;
    c.config.wall_us = session->use.wall_us;
    snprintf(c.config.author, sizeof(c.config.author), "join:%.50s", session->use.name);
    session->phase = SESSION_CLAIMING;
    rv = text != NULL ? dcs_propose(agent_dcs(agent), &c, CLAIM_MS, mode_stored, session) : ERR_NOMEM;
    if (rv != 0)
        refuse(session, false, err_text(rv));
}

/* ---- requests ---- */

static bool proof_matches(const struct session *session, const struct token_record *token)
{
    uint8_t verifier[TOKEN_HASH_LEN];

    return token != NULL && join_hash(session->request.proof, verifier) &&
           CRYPTO_memcmp(verifier, token->verifier, sizeof(verifier)) == 0;
}

static bool describe_use(struct session *session)
{
    const struct port_clock *clock = session->server->cfg.clock;
    const struct join_request *request = &session->request;
    struct token_use *use = &session->use;
    char address[ADDR_LEN];

    use->id = session->token_id;
    use->wall_us = clock->wall_us(clock->ctx);
    memcpy(use->name, request->name, sizeof(use->name));
    memcpy(use->replaces, request->replaces, sizeof(use->replaces));
    join_address(request->host, request->ports[JOIN_PORT_RAFT], address);
    return peers_canonical_address(address, use->raft_addr) == 0 && join_hash(request->attempt, use->attempt);
}

static void refuse_old_host(struct session *session)
{
    refuse(session, true,
           "the joining host's pgquorum is too old for this cluster, which runs " PGQUORUM_VERSION
           ". Install that release on the joining host, and repeat the command with the same token");
}

static void serve(struct session *session)
{
    struct agent *agent = session->server->cfg.agent;
    const struct state *state = agent_state(agent);
    const struct token_record *token = state_find_token(state, session->token_id);
    char reason[REASON_LEN];
    const char *running;

    if (!proof_matches(session, token)) {
        refuse(session, true, "the token is wrong");
        return;
    }
    session->witness = token->witness;
    if (!describe_use(session)) {
        refuse(session, true, "the host's address cannot be used");
        return;
    }
    running = cluster_running_in_place(agent, &session->use);
    if (!dcs_quorum(agent_dcs(agent)) || !dcs_caught_up(agent_dcs(agent))) {
        refuse(session, false, "this member has no contact with a majority of the voters");
    } else if (release_is_too_old(session->request.release)) {
        refuse_old_host(session);
    } else if (rotation_running(state) != NULL) { /* the host would get outdated secrets (S40) */
        refuse(session, true, "the cluster is rotating its secrets; create a new token when that has ended");
    } else if (!state_token_use_allowed(state, &session->use, reason)) {
        refuse(session, true, reason);
    } else if (clock_in_future(token->created_us / 1000000, session->use.wall_us)) { /* it would last for years */
        refuse(session, true, "the token is dated in the future; check `date` on the members, and create a new one");
    } else if (running != NULL) {
        snprintf(reason, sizeof(reason), "the member %s is running; a token replaces only a lost host", running);
        refuse(session, true, reason);
    } else if (session->request.site_mode == 1 + SITES_SYNCHRONOUS && agent_dynconf(agent)->sync_mode == SYNC_OFF) {
        refuse(session, true, "that site mode needs `pgquorum edit-config -s synchronous_mode=quorum` first");
    } else if (session->request.step == JOIN_CLAIM && session->request.site_mode != 0 &&
               json_given(agent_dynconf(agent)->document, "site_mode") == NULL) {
        store_mode(session);
    } else if (session->request.step == JOIN_CLAIM) {
        begin_claim(session);
    } else {
        begin_check(session);
    }
}

static void received(void *ctx, struct net_conn *conn, const void *bytes, size_t len)
{
    struct session *session = ctx;
    int rv;

    (void)conn;
    if (session->phase != SESSION_READING || len > sizeof(session->received) - session->received_len) {
        hang_up(session);
        return;
    }
    memcpy(session->received + session->received_len, bytes, len);
    session->received_len += len;
    rv = join_request_decode(session->received, session->received_len, &session->request);
    if (rv == 0)
        serve(session);
    else if (rv == ERR_NEWER)
        refuse(session, false, "this member's pgquorum is too old for the joining host's");
    else if (rv == ERR_INVALID)
        refuse_old_host(session);
    else if (rv != ERR_BUSY)
        refuse(session, true, "the request is malformed");
    OPENSSL_cleanse(session->request.proof, sizeof(session->request.proof));
    if (rv != ERR_BUSY)
        OPENSSL_cleanse(session->received, sizeof(session->received));
}

/* ---- connections ---- */

static void closed(void *ctx, struct net_conn *conn, enum net_end end, const char *reason)
{
    struct session *session = ctx;

    (void)conn;
    (void)end;
    (void)reason;
    session->conn = NULL;
    cancel_probes(session);
}

static void tick(uv_timer_t *timer)
{
    struct join_server *server = timer->data;
    bool idle = true;

    for (struct session *session = server->sessions; session < server->sessions + SESSIONS_MAX; session++) {
        uint64_t age_ms = now_ms(server) - session->accepted_ms;

        if (session->conn == NULL)
            continue;
        idle = false;
        if (age_ms >= (session->phase == SESSION_READING ? REQUEST_MS : SESSION_MS))
            hang_up(session);
        else if (age_ms >= PROBE_MS)
            cancel_probes(session);
    }
    if (idle)
        uv_timer_stop(timer);
}

static const uint8_t *find_key(void *ctx, uint64_t id)
{
    const struct join_server *server = ctx;
    const struct token_record *token = server->closed ? NULL : state_find_token(agent_state(server->cfg.agent), id);

    _Static_assert((int)TLS_GUEST_KEY_LEN == (int)TOKEN_HASH_LEN, "the record holds the key");
    return token != NULL ? token->tls_key : NULL;
}

/* One token gets at most half of the sessions, so that an old one that has leaked cannot lock out a new one. */
static struct session *free_session(struct join_server *server, uint64_t token_id)
{
    struct session *found = NULL;
    unsigned same_token = 0;

    for (struct session *session = server->sessions; session < server->sessions + SESSIONS_MAX; session++) {
        if (session->conn == NULL && session->phase != SESSION_CLAIMING && !probing(session))
            found = session;
        else
            same_token += session->token_id == token_id;
    }
    return same_token < SESSIONS_MAX / 2 ? found : NULL;
}

static void accept_guest(void *ctx, struct net_conn *conn, uint64_t id)
{
    struct join_server *server = ctx;
    const struct port_net *net = server->cfg.net_port;
    struct session *session = server->closed ? NULL : free_session(server, id);

    if (session == NULL) {
        net->close(net->ctx, conn);
        return;
    }
    *session = (struct session){.server = server, .conn = conn, .token_id = id, .accepted_ms = now_ms(server)};
    net->set_user(net->ctx, conn, &(struct net_user){.ctx = session, .received = received, .closed = closed});
    if (!uv_is_active((uv_handle_t *)&server->timer))
        uv_timer_start(&server->timer, tick, TICK_MS, TICK_MS);
}

/* ---- the server ---- */

struct join_server *join_server_new(const struct join_server_config *config)
{
    struct join_server *server = calloc(1, sizeof(*server));

    if (server == NULL)
        return NULL;
    server->cfg = *config;
    server->survey.done = survey_finished;
    server->survey.ctx = server;
    for (int i = 0; i < SESSIONS_MAX; i++)
        server->sessions[i].server = server;
    uv_timer_init(config->loop, &server->timer);
    server->timer.data = server;
    net_uv_allow_guests(config->net, &(struct net_guests){.ctx = server, .find = find_key, .accept = accept_guest});
    return server;
}

void join_server_set_offer(struct join_server *server, json_t *offer)
{
    json_replace(&server->offer, offer);
}

void join_server_close(struct join_server *server)
{
    if (server == NULL)
        return;
    server->closed = true;
    for (int i = 0; i < SESSIONS_MAX; i++)
        hang_up(&server->sessions[i]);
    uv_close((uv_handle_t *)&server->timer, NULL);
}

void join_server_free(struct join_server *server)
{
    if (server == NULL)
        return;
    survey_clear(&server->survey);
    json_decref(server->offer);
    free(server);
}
