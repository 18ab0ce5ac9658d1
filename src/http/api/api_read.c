#include "http/internal.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/config/nesting.h"
#include "pgquorum/raft/released.h"
#include "pgquorum/base/release.h"
#include "pgquorum/raft/sites.h"
#include "pgquorum/raft/state_config.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

/* Cluster information (rest-api.md section 4) from memory, with its age; ?consistent=true commits a
 * barrier first. */

struct barrier_op {
    struct http_op op;
    void (*answer)(struct http_request *r);
};

static void barrier_step(struct http_op *op, bool expired)
{
    (void)op;
    (void)expired; /* the barrier has its own deadline */
}

static void barrier_cb(void *ctx, int err, uint64_t index, const char *reason)
{
    struct barrier_op *b = ctx;
    struct http_request *r = b->op.request;
    void (*answer)(struct http_request *) = b->answer;

    (void)index;
    if (!pending_called(&b->op))
        return;
    if (err != 0) {
        op_reply_failed(&b->op, 503, "consistent read failed", err, reason);
        return;
    }
    pending_end(&b->op);
    answer(r);
}

/* Anybody may ask, and the agent's own proposals share the places: a lease must not wait for readers. A barrier whose client
 * has left counts until it is back. */
static bool barriers_full(const struct http *h)
{
    unsigned n = 0;

    for (const struct http_op *op = h->ops; op != NULL; op = op->next)
        n += op->step == barrier_step;
    return n >= HTTP_BARRIERS_MAX;
}

/* Answer now, or after a barrier when the client asks for it. */
void api_read(struct http_request *r, void (*answer)(struct http_request *r))
{
    struct http *h = r->http;
    struct barrier_op *b;
    int rv;

    if (!query_flag(r->query, "consistent")) {
        answer(r);
        return;
    }
    if (barriers_full(h)) {
        reply_text(r, 503, "too many consistent reads are waiting: repeat the request, or omit ?consistent");
        return;
    }
    b = pending_new(r, sizeof *b, barrier_step);
    if (b == NULL)
        return;
    b->answer = answer;
    b->op.callbacks = 1;
    rv = dcs_barrier(agent_dcs(h->agent), agent_dynconf(h->agent)->retry_timeout_ms, barrier_cb, b);
    if (rv != 0) {
        b->op.callbacks = 0;
        op_reply_failed(&b->op, 503, "consistent read failed", rv, NULL);
    }
}

/* Header lines about the freshness of what is shown. */
static void age_headers(struct http *h, char ret[160])
{
    snprintf(ret, 160, "X-Pgquorum-Quorum: %s\r\nX-Pgquorum-Age: %llu\r\n",
             agent_quorum(h->agent) ? "true" : "false", (unsigned long long)agent_age_ms(h->agent));
}

static void age_members(struct http *h, json_t *object)
{
    json_add(object, "quorum", json_boolean(agent_quorum(h->agent)));
    json_add(object, "age_ms", json_integer((json_int_t)agent_age_ms(h->agent)));
}

/* ---- /cluster ---- */

static void member_lsn(json_t *row, const char *name, const char *lag_name, uint64_t lsn, uint64_t leader_lsn,
                       uint64_t fork_lsn)
{
    json_int_t lag = (json_int_t)candidate_lag(leader_lsn, lsn, fork_lsn);

    json_add(row, name, lsn != 0 ? json_lsn(lsn) : json_string("unknown"));
    json_add(row, lag_name, lsn != 0 ? json_integer(lag) : json_string("unknown"));
}

/* What a member that is not heard said last is no news: it must not look as if it had everything. */
static bool positions_known(const struct agent_member *m)
{
    return m->status != NULL && strcmp(m->state, "unreachable") != 0 && document_has_positions(m->status) &&
           (m->status->obstacles & OBSTACLE_BIT(OBSTACLE_STALE_POSITION)) == 0;
}

json_t *member_replay_lag(const struct http *h, const struct agent_member *m)
{
    if (m->leader || !positions_known(m) || m->status->replayed_lsn == 0)
        return NULL;
    return json_integer((json_int_t)candidate_lag(agent_leader_lsn(h->agent), m->status->replayed_lsn,
                                                  candidate_fork_lsn(agent_state(h->agent), m->status->timeline)));
}

static void member_positions(json_t *row, const struct state *state, const struct agent_member *m, uint64_t leader_lsn)
{
    bool known = positions_known(m);
    const struct member_status *s = known ? m->status : NULL;
    uint64_t fork_lsn = known ? candidate_fork_lsn(state, s->timeline) : 0;

    member_lsn(row, "receive_lsn", "receive_lag", s != NULL ? s->received_lsn : 0, leader_lsn, fork_lsn);
    member_lsn(row, "replay_lsn", "replay_lag", s != NULL ? s->replayed_lsn : 0, leader_lsn, fork_lsn);
    member_lsn(row, "lsn", "lag", s != NULL ? member_status_lsn(s) : 0, leader_lsn, fork_lsn);
}

/* What a member is busy with, and why one that does not run, or does not stream, does not. */
static void member_doing(json_t *row, const struct agent_member *m)
{
    const struct member_status *s = m->status;

    archive_document(row, &s->archive); /* the backlog of a lost member is a gap in the archive */
    json_add_true(row, "holds_received_wal", s->holds_received_wal);
    if (strcmp(m->state, "unreachable") == 0)
        return; /* what it said last is no news */
    pgbouncer_document(row, s);
    if (m->refusal != NULL || strcmp(m->role, "witness") == 0)
        return;
    document_task(row, s);
    document_query_error(row, s);
    json_add(row, "subscriptions_at_risk", json_from_text(s->subscriptions));
    json_add_text(row, "local_commits", s->local_commits);
    json_add_text(row, "cannot_serve", s->cannot_serve);
    json_add_text(row, "damaged_pages", s->damage.state != DAMAGE_NONE ? s->damage.what : NULL);
    json_add_true(row, "replay_held", s->replay_paused || s->replay_delayed);
    json_add_text(row, "config_refused", s->config_refused);
    json_add_text(row, "config_fallback", s->config_fallback);
    json_add_true(row, "disk_full", (s->obstacles & OBSTACLE_BIT(OBSTACLE_DISK_FULL)) != 0);
    json_add(row, "vip", vip_document(&s->vip));
    if (s->state != PG_RUNNING || s->query_error[0] != 0 ||
        (s->role == ROLE_REPLICA && !s->streaming && !s->in_archive_recovery)) {
        json_add_text(row, "reason", s->reason);
        json_add_text(row, "reason_code", s->reason_code);
    }
}

static json_t *member_row(const struct state *state, const struct agent_member *m, uint64_t leader_lsn)
{
    const struct member_status *s = m->status;
    json_auto_t *tags = m->record != NULL ? json_from_text(m->record->tags) : NULL;
    json_t *row = json_object();

    json_add(row, "name", json_string(m->name));
    json_add(row, "role", json_string(m->role));
    json_add(row, "state", json_string(m->state));
    json_add(row, "api_url", json_string(m->record != NULL ? m->record->api_url : ""));
    if (m->host[0] != 0) {
        json_add(row, "host", json_string(m->host));
        json_add(row, "port", json_integer(m->port));
    }
    if (s != NULL && s->timeline != 0)
        json_add(row, "timeline", json_integer(s->timeline));
    if (s != NULL && s->pending_restart) {
        json_add(row, "pending_restart", json_true());
        json_add(row, "pending_restart_reason", json_from_text(s->pending_restart_reason));
    }
    if (s != NULL)
        json_add(row, "scheduled_restart", json_from_text(s->scheduled_restart));
    json_add_text(row, "site", m->record != NULL ? m->record->site : "");
    json_object_del(tags, SITE_TAG);
    if (json_object_size(tags) > 0)
        json_object_set(row, "tags", tags);
    if (!m->leader)
        member_positions(row, state, m, leader_lsn);
    json_add_text(row, "refused", m->refusal);
    if (s != NULL)
        member_doing(row, m);
    json_add(row, "pgquorum", member_facts_document(m));
    return row;
}

static json_t *scheduled_switchover(const struct state_request *request)
{
    json_t *scheduled;

    if (request->id == 0 || request->scheduled_at_us == 0)
        return NULL;
    scheduled = json_object();
    json_add(scheduled, "at", json_time(request->scheduled_at_us, 'T'));
    json_add_text(scheduled, "from", request->leader);
    if (request_site(request)[0] != 0)
        json_add(scheduled, "to", json_sprintf("site %s", request_site(request)));
    else
        json_add_text(scheduled, "to", request->candidate);
    return scheduled;
}

/* What the members' rows cannot show: why this node, or another one that calls it, is outside the cluster. */
static void cluster_refusals(struct http *h, json_t *cluster)
{
    const struct peer_info *stranger = dcs_stranger(agent_dcs(h->agent));
    char waiting[REASON_LEN];

    dcs_waiting(agent_dcs(h->agent), waiting, sizeof waiting);
    json_add_text(cluster, "waiting", waiting);
    if (stranger != NULL)
        json_add(cluster, "refused_caller", json_pack("{s:s, s:s, s:s}", "name", stranger->name, "address",
                                                      stranger->address, "refused", stranger->refusal));
}

/* It holds the lock, and its PostgreSQL is still in recovery. */
static bool is_being_promoted(const struct http *h, const struct agent_member *m)
{
    return m->leader && !m->absent && m->status != NULL && m->status->state == PG_RUNNING &&
           m->status->role == ROLE_REPLICA && agent_dynconf(h->agent)->standby_cluster == NULL;
}

/* The previous release's commands find the lock's holder only by the role "leader". */
static bool knows_promoted(const struct http_request *r)
{
    static const char ours[] = "pgquorum/";

    return r->user_agent == NULL || !starts_with(r->user_agent, ours) ||
           release_is_upgraded(r->user_agent + strlen(ours));
}

json_t *cluster_document(const struct http_request *r)
{
    struct http *h = r->http;
    struct agent_member members[MEMBERS_MAX];
    unsigned n = agent_members(h->agent, members, MEMBERS_MAX);
    uint64_t leader_lsn = agent_leader_lsn(h->agent);
    struct votes votes = dcs_votes(agent_dcs(h->agent));
    json_t *cluster = json_object(), *rows = json_array();
    bool has_sites = h->config->site != NULL;
    struct forecast *forecast;

    assert(n <= MEMBERS_MAX);
    for (const struct agent_member *m = members; m < members + n; m++) {
        json_t *row = member_row(agent_state(h->agent), m, leader_lsn);

        if (is_being_promoted(h, m) && knows_promoted(r))
            json_add(row, "role", json_string(pg_role_text(ROLE_PROMOTED)));
        json_add_true(row, "vote_withheld", m->record != NULL && votes_withheld(&votes, m->record->node_id));
        has_sites = has_sites || json_object_get(row, "site") != NULL;
        json_array_append_new(rows, row);
    }
    json_add_text(cluster, "membership", agent_membership(h->agent));
    json_add(cluster, "members", rows);
    forecast = has_sites ? forecast_new(h->agent) : NULL;
    json_add(cluster, "sites", sites_json(forecast));
    free(forecast);
    cluster_refusals(h, cluster);
    json_add(cluster, "scope", json_string(h->config->scope));
    document_cluster_identity(h, cluster);
    json_add(cluster, "voters", members_voters(h));
    json_add_true(cluster, "votes_moving", dcs_votes_moving(agent_dcs(h->agent)));
    json_add(cluster, "replacing", state_json(agent_state(h->agent), "replace"));
    json_add(cluster, "procedure", procedure_document(h));
    json_add(cluster, "backups", backups_document(h));
    json_add(cluster, "restore", restore_document(h));
    json_add_true(cluster, "pause", agent_dynconf(h->agent)->pause);
    json_add(cluster, "scheduled_switchover",
             scheduled_switchover(&agent_state(h->agent)->request));
    age_members(h, cluster);
    return cluster;
}

void api_cluster(struct http_request *r)
{
    reply_json(r, 200, NULL, cluster_document(r));
}

/* ---- /history ---- */

static json_t *history_row(const struct state_history *line)
{
    json_t *row = json_array();
    char reason[REASON_LEN];

    released_shown_reason(line, reason);
    json_array_append_new(row, json_integer(line->timeline));
    json_array_append_new(row, json_integer((json_int_t)line->lsn));
    json_array_append_new(row, json_string(reason));
    if (line->time[0] == 0)
        return row;
    json_array_append_new(row, json_string(line->time));
    if (line->holder[0] != 0)
        json_array_append_new(row, json_string(line->holder));
    return row;
}

void api_history(struct http_request *r)
{
    unsigned max = agent_dynconf(r->http->agent)->max_timelines_history;
    const struct state *s = agent_state(r->http->agent);
    json_t *rows = json_array();
    char headers[160];

    for (unsigned i = max != 0 && s->history_nr > max ? s->history_nr - max : 0; i < s->history_nr; i++)
        json_array_append_new(rows, history_row(&s->history[i]));
    age_headers(r->http, headers);
    reply_json(r, 200, headers, rows);
}

/* ---- /config ---- */

static json_t *config_versions(const struct state *s)
{
    json_t *list = json_array();

    for (unsigned i = 0; i <= s->config_old_nr; i++) {
        const struct state_config *c = i == 0 ? &s->config : &s->config_old[i - 1];
        json_t *row;

        if (c->version == 0)
            continue;
        row = json_object();
        json_add(row, "version", json_integer((json_int_t)c->version));
        json_add(row, "author", json_string(c->author));
        json_add(row, "time", json_time(c->wall_us, 'T'));
        json_array_append_new(list, row);
    }
    return list;
}

static const struct state_config *config_find(const struct state *s, const char *version)
{
    uint64_t wanted = strtoull(version, NULL, 10);

    for (unsigned i = 0; i < s->config_old_nr && wanted != 0; i++) {
        if (s->config_old[i].version == wanted)
            return &s->config_old[i];
    }
    return wanted != 0 && s->config.version == wanted ? &s->config : NULL;
}

void api_config(struct http_request *r)
{
    const struct state *s = agent_state(r->http->agent);
    const struct state_config *config = &s->config;
    char headers[160], version[32];
    json_auto_t *document = NULL;

    age_headers(r->http, headers);
    if (query_flag(r->query, "versions")) {
        reply_json(r, 200, headers, config_versions(s));
        return;
    }
    if (query_get(r->query, "version", version, sizeof version)) {
        config = config_find(s, version);
        if (config == NULL) {
            reply_textf(r, 404, "version %s of the configuration is not kept", version);
            return;
        }
    }
    document = config->version == 0 ? NULL : json_from_text(config->json);
    if (!json_is_object(document)) {
        reply_error(r, 502, NULL);
        return;
    }
    reply_config(r, headers, document, config->version);
}

/* ---- /failsafe, /state ---- */

void api_failsafe(struct http_request *r)
{
    json_auto_t *failsafe = document_failsafe(r->http);

    if (json_is_object(failsafe))
        reply_json(r, 200, NULL, json_incref(failsafe));
    else
        reply_error(r, 502, NULL);
}

/* `key`: one member's, or "" with `value` all keys by name. */
static void state_members(struct http *h, const char *key, json_t *value)
{
    EACH_AGENT_MEMBER(h->agent, m) {
        char name[sizeof "members/" + NAME_LEN];

        snprintf(name, sizeof name, "members/%.*s", NAME_LEN - 1, m->name);
        if (key[0] == 0)
            document_member_key(json_object_get(value, name), m);
        else if (strcmp(key, name) == 0)
            document_member_key(value, m);
    }
}

/* A caller could not work out the values in use, because an invalid value may be replaced by that of an earlier version.
 * Every command reads this answer, so it leaves out what an earlier release has stored with too deep a nesting. */
static void put_configs(const struct state *s, json_t *all)
{
    json_auto_t *in_use = state_config_in_use(s);

    if (in_use != NULL && !json_equal(in_use, json_object_get(all, "config")))
        json_add(all, "config_in_use", nesting_cut(in_use));
    json_add(all, "config", nesting_cut(json_object_get(all, "config")));
}

void api_state(struct http_request *r)
{
    char key[NAME_LEN + 16] = "", headers[160];
    json_t *value;

    query_get(r->query, "key", key, sizeof key);
    value = state_json(agent_state(r->http->agent), key);
    if (value == NULL) {
        reply_textf(r, 404, "there is no key %s", key);
        return;
    }
    state_members(r->http, key, value);
    if (key[0] == 0) {
        json_add(value, "voters", members_voters(r->http));
        put_configs(agent_state(r->http->agent), value);
    }
    age_headers(r->http, headers);
    if (strcmp(key, "config") == 0) {
        reply_config(r, headers, value, agent_state(r->http->agent)->config.version);
        json_decref(value);
    } else {
        reply_json(r, 200, headers, value);
    }
}

/* ---- /raft ---- */

static const char *const engine_states[] = {[ENGINE_UNAVAILABLE] = "unavailable",
                                            [ENGINE_FOLLOWER] = "follower",
                                            [ENGINE_CANDIDATE] = "candidate",
                                            [ENGINE_LEADER] = "leader"};
static const char *const engine_roles[] = {
    [ENGINE_STANDBY] = "standby", [ENGINE_VOTER] = "voter", [ENGINE_SPARE] = "spare"};

static void raft_servers(json_t *raft, struct http *h, const struct engine *e)
{
    const struct engine_configuration *c = engine_latest_configuration(e);
    json_t *servers = json_array();

    for (unsigned i = 0; i < c->n; i++) {
        const struct state_member *m =
            state_find_member_id(agent_state(h->agent), c->servers[i].id);
        json_t *row = json_object();

        json_add(row, "id", json_id(c->servers[i].id));
        json_add_text(row, "name", m != NULL ? m->name : NULL);
        json_add(row, "address", json_string(c->servers[i].address));
        json_add(row, "role", json_string(engine_roles[c->servers[i].role]));
        json_array_append_new(servers, row);
    }
    json_add(raft, "configuration_index", json_integer((json_int_t)c->index));
    json_add(raft, "servers", servers);
}

static void raft_engine(json_t *raft, struct http *h, const struct engine *e)
{
    uint64_t leader = engine_leader_id(e);
    const struct state_member *m = state_find_member_id(agent_state(h->agent), leader);

    json_add(raft, "state", json_string(engine_states[engine_state(e)]));
    if (leader != 0)
        json_add(raft, "leader_id", json_id(leader));
    json_add_text(raft, "leader", m != NULL && leader != 0 ? m->name : NULL);
    json_add(raft, "term", json_integer((json_int_t)engine_term(e)));
    json_add(raft, "last_index", json_integer((json_int_t)engine_last_index(e)));
    json_add(raft, "commit_index", json_integer((json_int_t)engine_commit_index(e)));
    json_add(raft, "applied_index", json_integer((json_int_t)engine_applied_index(e)));
    raft_servers(raft, h, e);
}

static json_t *raft_peers(struct http *h)
{
    uint64_t now_ms = http_now(h);
    json_t *list = json_array();

    EACH_PEER(agent_dcs(h->agent), peer) {
        const struct peer_info *info = peer->info;
        json_t *row = json_object();

        json_add(row, "id", json_id(info->id));
        json_add_text(row, "name", info->name);
        json_add(row, "address", json_string(info->address));
        json_add(row, "connected", json_boolean(info->connected));
        if (info->heard_ms != 0 && info->heard_ms <= now_ms)
            json_add(row, "silent_ms", json_integer((json_int_t)(now_ms - info->heard_ms)));
        json_add_text(row, "refused", info->refusal);
        json_add_text(row, "refused_code", text_code_name(info->refusal_code));
        json_array_append_new(list, row);
    }
    return list;
}

void api_raft(struct http_request *r)
{
    struct http *h = r->http;
    struct dcs *dcs = agent_dcs(h->agent);
    const struct identity *identity = dcs_identity(dcs);
    const struct engine *e = dcs_engine(dcs);
    json_t *raft = json_object();
    char waiting[512];

    json_add(raft, "id", json_id(identity->id));
    json_add(raft, "name", json_string(h->config->name));
    json_add(raft, "ready", json_boolean(dcs_ready(dcs)));
    dcs_waiting(dcs, waiting, sizeof waiting);
    json_add_text(raft, "waiting", waiting);
    json_add_true(raft, "admission_refused", dcs_admission_refused(dcs));
    json_add(raft, "caught_up", json_boolean(dcs_caught_up(dcs)));
    age_members(h, raft);
    if (e != NULL)
        raft_engine(raft, h, e);
    json_add(raft, "peers", raft_peers(h));
    reply_json(r, 200, NULL, raft);
}
