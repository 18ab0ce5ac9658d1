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

static const char *member_lsn(struct json_pool *pool, uint64_t lsn)
{
    return lsn != 0 ? json_pool_text(pool, json_lsn(lsn)) : "unknown";
}

static struct json_number member_lag(uint64_t lsn, uint64_t leader_lsn, uint64_t fork_lsn)
{
    if (lsn == 0)
        return (struct json_number){.said_unknown = true};
    return json_known((int64_t)candidate_lag(leader_lsn, lsn, fork_lsn));
}

/* What a member that is not heard said last is no news: it must not look as if it had everything. */
static bool positions_known(const struct agent_member *m)
{
    return m->status != NULL && m->state != API_UNREACHABLE && document_has_positions(m->status) &&
           (m->status->obstacles & OBSTACLE_BIT(OBSTACLE_STALE_POSITION)) == 0;
}

json_t *member_replay_lag(const struct http *h, const struct agent_member *m)
{
    if (m->leader || !positions_known(m) || m->status->replayed_lsn == 0)
        return NULL;
    return json_integer((json_int_t)candidate_lag(agent_leader_lsn(h->agent), m->status->replayed_lsn,
                                                  candidate_fork_lsn(agent_state(h->agent), m->status->timeline)));
}

static void member_positions(struct json_pool *pool, struct api_member *row, const struct state *state,
                             const struct agent_member *m, uint64_t leader_lsn)
{
    bool known = positions_known(m);
    const struct member_status *s = m->status;
    uint64_t fork_lsn = known ? candidate_fork_lsn(state, s->timeline) : 0;
    uint64_t received = known ? s->received_lsn : 0, replayed = known ? s->replayed_lsn : 0;
    uint64_t lsn = known ? member_status_lsn(s) : 0;

    row->receive_lsn = member_lsn(pool, received);
    row->receive_lag = member_lag(received, leader_lsn, fork_lsn);
    row->replay_lsn = member_lsn(pool, replayed);
    row->replay_lag = member_lag(replayed, leader_lsn, fork_lsn);
    row->lsn = member_lsn(pool, lsn);
    row->lag = member_lag(lsn, leader_lsn, fork_lsn);
}

/* What a member is busy with, and why one that does not run, or does not stream, does not. */
static void member_doing(struct json_pool *pool, struct api_member *row, const struct agent_member *m)
{
    const struct member_status *s = m->status;

    row->archive = archive_document(&s->archive); /* the backlog of a lost member is a gap in the archive */
    row->holds_received_wal = s->holds_received_wal;
    if (m->state == API_UNREACHABLE)
        return; /* what it said last is no news */
    row->pgbouncer = pgbouncer_document(pool, s, &row->pgbouncer_nr);
    if (m->refusal != NULL || m->role == API_WITNESS)
        return;
    row->task = s->task;
    if (document_task_is_measured(s)) {
        row->task_percent = json_known(s->task_percent);
        row->task_bytes = json_known((int64_t)s->task_bytes);
        row->task_total_bytes = json_known((int64_t)s->task_total_bytes);
    }
    row->query_error = s->query_error;
    row->query_age_ms = s->query_age_ms;
    row->subscriptions_at_risk = json_pool_keep(pool, json_from_text(s->subscriptions));
    row->local_commits = s->local_commits;
    row->cannot_serve = s->cannot_serve;
    row->damaged_pages = s->damage.state != DAMAGE_NONE ? s->damage.what : NULL;
    row->replay_held = s->replay_paused || s->replay_delayed;
    row->config_refused = s->config_refused;
    row->config_fallback = s->config_fallback;
    row->disk_full = (s->obstacles & OBSTACLE_BIT(OBSTACLE_DISK_FULL)) != 0;
    row->vip = vip_document(&s->vip);
    if (s->state != PG_RUNNING || s->query_error[0] != 0 ||
        (s->role == ROLE_REPLICA && !s->streaming && !s->in_archive_recovery)) {
        row->reason = s->reason;
        row->reason_code = s->reason_code;
    }
}

static struct api_member member_row(struct json_pool *pool, const struct state *state, const struct agent_member *m,
                                    uint64_t leader_lsn)
{
    const struct member_status *s = m->status;
    json_t *tags = m->record != NULL ? json_pool_keep(pool, json_from_text(m->record->tags)) : NULL;
    struct api_member row = {.present = true,
                             .name = m->name,
                             .role = m->role,
                             .state = m->state,
                             .api_url = m->record != NULL ? m->record->api_url : "",
                             .host = m->host,
                             .port = m->host[0] != 0 ? (uint64_t)m->port : 0,
                             .site = m->record != NULL ? m->record->site : "",
                             .refused = m->refusal,
                             .pgquorum = member_facts_document(pool, m)};

    json_object_del(tags, SITE_TAG);
    if (json_object_size(tags) > 0)
        row.tags = api_tags_of(pool, tags);
    if (!m->leader)
        member_positions(pool, &row, state, m, leader_lsn);
    if (s == NULL)
        return row;
    row.timeline = s->timeline;
    row.pending_restart = s->pending_restart;
    if (s->pending_restart)
        row.pending_restart_reason = json_pool_keep(pool, json_from_text(s->pending_restart_reason));
    row.scheduled_restart = api_scheduled_restart_of(pool, json_pool_keep(pool, json_from_text(s->scheduled_restart)));
    member_doing(pool, &row, m);
    return row;
}

static struct api_scheduled_switchover scheduled_switchover(struct json_pool *pool, const struct state_request *request)
{
    struct api_scheduled_switchover scheduled = {.from = request->leader, .to = request->candidate};

    if (request->id == 0 || request->scheduled_at_us == 0)
        return scheduled;
    scheduled.present = true;
    scheduled.at = json_pool_text(pool, json_time(request->scheduled_at_us, 'T'));
    if (request_site(request)[0] != 0)
        scheduled.to = json_pool_text(pool, json_sprintf("site %s", request_site(request)));
    return scheduled;
}

/* What the members' rows cannot show: why this node, or another one that calls it, is outside the cluster. */
static void cluster_refusals(struct http *h, struct api_cluster *cluster)
{
    const struct peer_info *stranger = dcs_stranger(agent_dcs(h->agent));
    char waiting[REASON_LEN];

    dcs_waiting(agent_dcs(h->agent), waiting, sizeof waiting);
    cluster->waiting = json_pool_copy(&cluster->pool, waiting);
    if (stranger != NULL)
        cluster->refused_caller = (struct api_refused_caller){
            .present = true, .name = stranger->name, .address = stranger->address, .refused = stranger->refusal};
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
    document_auto struct api_cluster c = {.present = true, .members_nr = n};
    struct api_member *rows = json_pool_array(&c.pool, n, sizeof(*rows));
    bool has_sites = h->config->site != NULL;
    struct forecast *forecast;

    assert(n <= MEMBERS_MAX);
    if (rows == NULL)
        return NULL;
    for (const struct agent_member *m = members; m < members + n; m++) {
        struct api_member *row = &rows[m - members];

        *row = member_row(&c.pool, agent_state(h->agent), m, leader_lsn);
        if (is_being_promoted(h, m) && knows_promoted(r))
            row->role = API_PROMOTED;
        row->vote_withheld = m->record != NULL && votes_withheld(&votes, m->record->node_id);
        has_sites = has_sites || row->site[0] != 0;
    }
    c.membership = agent_membership(h->agent);
    c.members = rows;
    forecast = has_sites ? forecast_new(h->agent) : NULL;
    c.sites = sites_document(&c.pool, forecast, &c.sites_nr);
    free(forecast);
    cluster_refusals(h, &c);
    c.scope = h->config->scope;
    c.cluster_identity = document_cluster_identity(h, &c.pool);
    c.voters = json_pool_texts(&c.pool, json_pool_keep(&c.pool, members_voters(h)), &c.voters_nr);
    c.votes_moving = dcs_votes_moving(agent_dcs(h->agent));
    c.replacing = api_replacing_of(&c.pool, json_pool_keep(&c.pool, state_json(agent_state(h->agent), "replace")));
    c.procedure = procedure_document(h, &c.pool);
    c.backups = backups_document(h, &c.pool);
    c.restore = restore_document(h, &c.pool);
    c.pause = agent_dynconf(h->agent)->pause;
    c.scheduled_switchover = scheduled_switchover(&c.pool, &agent_state(h->agent)->request);
    c.quorum = json_decided(agent_quorum(h->agent));
    c.age_ms = json_known((int64_t)agent_age_ms(h->agent));
    return api_cluster_json(&c);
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
