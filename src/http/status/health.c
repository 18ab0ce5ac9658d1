#include "http/internal.h"

#include <string.h>
#include <strings.h>

/* Health checks (rest-api.md section 2): facts are sampled at the moment of the request, what
 * follows from them is pure. */

struct codes { /* the basic checks */
    bool leader, primary, standby_leader, replica;
};

static bool lags(const struct health_facts *f, const char *query)
{
    char text[64];
    int64_t limit;

    if (!query_get(query, "lag", text, sizeof text) || !value_parse_int_text(text, "B", &limit))
        return false;
    if (f->diverged)
        return true;
    if (f->leader_lsn == 0 || f->leader_lsn <= f->replayed_lsn)
        return false;
    return limit < 0 || f->leader_lsn - f->replayed_lsn > (uint64_t)limit;
}

static bool replication_matches(const struct health_facts *f, const char *query)
{
    char wanted[64];

    if (!query_get(query, "replication_state", wanted, sizeof wanted))
        return true;
    return f->replication_state != API_OTHER_STATE && strcmp(api_state_text(f->replication_state), wanted) == 0;
}

static void basic_checks(const struct health_facts *f, const char *query, struct codes *ret)
{
    *ret = (struct codes){
        .replica = f->role == ROLE_REPLICA && f->running && !f->noloadbalance && !lags(f, query) &&
                   replication_matches(f, query),
    };
    if (!f->view && f->paused) { /* nobody can know: go by the role */
        ret->primary = f->up && f->role == ROLE_PRIMARY;
        ret->standby_leader = f->up && f->role == ROLE_STANDBY_LEADER;
        ret->leader = f->role == ROLE_PRIMARY || f->role == ROLE_STANDBY_LEADER;
    } else if (f->leader && f->standby_cluster) {
        ret->leader = true;
        ret->replica = false;
        ret->standby_leader = f->up && (f->role == ROLE_STANDBY_LEADER || f->role == ROLE_REPLICA);
    } else if (f->leader) {
        ret->leader = true;
        ret->primary = f->up && f->role == ROLE_PRIMARY;
    }
}

static bool tags_match(const struct health_facts *f, const char *query)
{
    char key[NAME_LEN + 4], wanted[256], text[256];

    while (query_next(&query, key, sizeof key, wanted, sizeof wanted)) {
        const json_t *value;

        if (strncmp(key, "tag_", 4) != 0)
            continue;
        value = json_object_get(f->tags, key + 4);
        if (value == NULL)
            return false;
        json_scalar_text(value, text, sizeof text);
        if (strcmp(text, wanted) != 0)
            return false;
    }
    return true;
}

static bool is(const char *path, const char *one, const char *other)
{
    return strcmp(path, one) == 0 || (other != NULL && strcmp(path, other) == 0);
}

static bool exact_check(const struct health_facts *f, const char *path, const struct codes *codes)
{
    bool writable = codes->primary || codes->standby_leader;

    if (!f->view)
        return false;
    if (is(path, "/sync", "/synchronous"))
        return f->sync_standby && codes->replica;
    if (is(path, "/quorum", NULL))
        return f->quorum_standby && codes->replica;
    if (is(path, "/async", "/asynchronous"))
        return !f->sync_standby && !f->quorum_standby && codes->replica;
    if (is(path, "/read-only-sync", "/read-only-synchronous"))
        return writable || (f->sync_standby && codes->replica);
    if (is(path, "/read-only-quorum", NULL))
        return writable || (f->quorum_standby && codes->replica);
    return false;
}

static bool has(const char *path, const char *part)
{
    return strstr(path, part) != NULL;
}

int health_code(const struct health_facts *f, const char *path, const char *query)
{
    struct codes codes;
    bool good;

    basic_checks(f, query, &codes);
    if (has(path, "standby_leader") || has(path, "standby-leader"))
        return codes.standby_leader ? 200 : 503;
    if (has(path, "leader"))
        return codes.leader ? 200 : 503;
    if (is(path, "/", NULL) || has(path, "master") || has(path, "primary") ||
        has(path, "read-write"))
        return codes.primary ? 200 : 503;

    if (has(path, "replica"))
        good = codes.replica;
    else if (has(path, "read-only") && !has(path, "sync") && !has(path, "quorum"))
        good = codes.primary || codes.standby_leader || codes.replica;
    else if (has(path, "health"))
        good = f->running;
    else
        good = exact_check(f, path, &codes);
    return good && tags_match(f, query) ? 200 : 503;
}

int health_readiness(const struct health_facts *f, const char *query)
{
    uint64_t limit = f->maximum_lag, position = f->replayed_lsn;
    char text[64];
    int64_t given;

    if (f->leader)
        return 200;
    if (!f->running || f->diverged || f->replication_state != API_STREAMING)
        return 503;
    if (!f->view && !f->has_end_lsn) /* nothing to measure against */
        return f->failsafe ? 200 : 503;
    if (query_get(query, "lag", text, sizeof text) && value_parse_int_text(text, "B", &given) &&
        given >= 0)
        limit = (uint64_t)given;
    if (query_get(query, "mode", text, sizeof text) && strcmp(text, "write") == 0)
        position = f->received_lsn;
    if (f->leader_lsn > position && f->leader_lsn - position > limit)
        return 503;
    return 200;
}

const char *health_unready(const struct health_facts *f, const char *query)
{
    if (f->witness)
        return f->quorum ? NULL : "this witness reaches no majority of the voters";
    if (f->leader)
        return f->up && (f->standby_cluster || f->role == ROLE_PRIMARY) ? NULL
                                                                        : "it leads, but PostgreSQL is not the primary yet";
    if (health_readiness(f, query) == 200)
        return NULL;
    if (!f->running)
        return "PostgreSQL is not running, or does not answer";
    if (f->diverged)
        return "it may have diverged from the leader";
    if (f->replication_state != API_STREAMING)
        return "it is not streaming";
    return "its lag is above the limit, or unknown";
}

/* ---- sampling ---- */

bool health_view(struct http *h)
{
    const struct dynconf *d = agent_dynconf(h->agent);

    return agent_state(h->agent)->cluster.known &&
           (agent_quorum(h->agent) || agent_age_ms(h->agent) <= d->ttl_ms);
}

bool health_query_ok(const struct pg_facts *facts)
{
    return facts->run == PG_RUN_UP && facts->query_ms != 0 && !facts->query_failing;
}

enum pg_role health_role(struct http *h)
{
    const struct pg_facts *facts = agent_facts(h->agent);

    if (!health_query_ok(facts))
        return agent_self(h->agent)->role;
    if (!facts->recovery)
        return ROLE_PRIMARY;
    return agent_dynconf(h->agent)->standby_cluster != NULL ? agent_self(h->agent)->role
                                                            : ROLE_REPLICA;
}

enum api_state health_replication_state(const struct pg_facts *facts)
{
    if (!health_query_ok(facts) || !facts->recovery)
        return API_OTHER_STATE;
    if (facts->receiver_streaming)
        return API_STREAMING;
    return facts->archive_recovery ? API_IN_ARCHIVE_RECOVERY : API_OTHER_STATE;
}

/* Listed in `sync` as a standby, in a normal cluster. */
bool health_standby_listed(struct http *h)
{
    const struct state_sync *sync = &agent_state(h->agent)->sync;
    const struct dynconf *d = agent_dynconf(h->agent);

    if (!sync->active || d->sync_mode == SYNC_OFF || d->standby_cluster != NULL)
        return false;
    return ANY_OF(sync->standbys, sync->standbys_nr, standby, strcasecmp(*standby, h->config->name) == 0);
}

/* The lock is ours, but the database is not there yet, or post_bootstrap has not made its roles: Patroni takes the lock
 * only after the bootstrap, so clients expect 503 until then. The cluster has its system identifier at its end. */
static bool bootstrapping(struct http *h)
{
    const struct member_status *self = agent_self(h->agent);

    return self->role == ROLE_UNINITIALIZED || self->state <= PG_CUSTOM_BOOTSTRAP_FAILED ||
           agent_state(h->agent)->cluster.system_id == 0;
}

/* S47. A restore has discarded its rows, or has left it far behind. */
static bool outdated(struct http *h)
{
    const struct state_transition *t = &agent_state(h->agent)->transition;

    return transition_bars(t, h->config->name) || transition_discards(t, agent_facts(h->agent)->timeline);
}

static bool diverged(struct http *h)
{
    const struct pg_facts *facts = agent_facts(h->agent);
    uint64_t fork_lsn = candidate_fork_lsn(agent_state(h->agent), facts->timeline);

    return (fork_lsn != 0 && facts->replayed_lsn > fork_lsn) || outdated(h) ||
           (agent_self(h->agent)->obstacles & (OBSTACLE_BIT(OBSTACLE_DIVERGED) | OBSTACLE_BIT(OBSTACLE_UNCOMPARED))) != 0;
}

void health_facts(struct http *h, struct health_facts *ret)
{
    const struct pg_facts *facts = agent_facts(h->agent);
    const struct dynconf *d = agent_dynconf(h->agent);
    enum pg_role role = health_role(h);
    bool listed = role == ROLE_REPLICA && health_standby_listed(h);
    bool query_ok = health_query_ok(facts);

    *ret = (struct health_facts){
        .leader = agent_is_leader(h->agent) && !bootstrapping(h),
        .view = health_view(h),
        .paused = d->pause,
        .standby_cluster = d->standby_cluster != NULL,
        /* a failed status query shows as state "unknown" */
        .running = agent_self(h->agent)->state == PG_RUNNING && query_ok && !facts->shut_out,
        /* Its PostgreSQL may stream on for a while, until the server it streams from is not the primary any more. */
        .noloadbalance = h->config->tags.noloadbalance || agent_removed(h->agent) || outdated(h),
        .up = pg_role_known(facts) && !facts->shut_out,
        .diverged = diverged(h),
        .role = role,
        .sync_standby = listed && d->sync_mode == SYNC_ON,
        .quorum_standby = listed && d->sync_mode == SYNC_QUORUM,
        .leader_lsn = agent_leader_lsn(h->agent),
        .replayed_lsn = facts->replayed_lsn,
        .received_lsn = facts->received_lsn,
        .replication_state = health_replication_state(facts),
        .tags = h->config->tags.published,
        .maximum_lag = d->maximum_lag_on_failover,
        .has_end_lsn = facts->latest_end_lsn != 0,
        .failsafe = agent_failsafe_active(h->agent),
        .witness = h->config->witness,
        .quorum = agent_quorum(h->agent),
    };
    if (facts->latest_end_lsn > ret->leader_lsn)
        ret->leader_lsn = facts->latest_end_lsn;
}

static int health_liveness(struct http *h)
{
    const struct member_status *self = agent_self(h->agent);
    const struct dynconf *d = agent_dynconf(h->agent);
    bool primary = self->role == ROLE_PRIMARY && self->state == PG_RUNNING;
    uint64_t threshold_ms = primary ? d->ttl_ms : 2 * (uint64_t)d->ttl_ms;
    uint64_t planned_ms = agent_planned_ms(h->agent);

    if (d->pause || planned_ms > UINT64_MAX - threshold_ms)
        return 200;
    return planned_ms + threshold_ms > http_now(h) ? 200 : 503;
}

/* ---- handlers ---- */

static void reply_document(struct http_request *r, int code)
{
    size_t len;
    const char *text = document_status(r->http, conceal_needed(r), &len);

    if (text == NULL)
        reply_error(r, 500, err_text(ERR_NOMEM));
    else
        reply_body(r, code, "application/json", NULL, text, len);
}

/* Unknown GET paths end here too: 503 with the status document, never 404. */
void api_health(struct http_request *r)
{
    struct health_facts facts;
    int code;

    health_facts(r->http, &facts);
    code = health_code(&facts, r->path, r->query);
    if (r->method == HTTP_METHOD_GET)
        reply_document(r, code);
    else
        reply_status(r, code);
}

void api_patroni(struct http_request *r)
{
    reply_document(r, 200);
}

void api_liveness(struct http_request *r)
{
    reply_status(r, health_liveness(r->http));
}

void api_readiness(struct http_request *r)
{
    struct health_facts facts;
    char unsettled[EXPLAIN_LEN] = "out of memory";
    const char *why_not;

    health_facts(r->http, &facts);
    if (!query_flag(r->query, "strict") && !query_flag(r->query, "settled")) {
        reply_status(r, health_readiness(&facts, r->query));
        return;
    }
    why_not = health_unready(&facts, r->query);
    if (why_not == NULL && query_flag(r->query, "settled") && !has_settled(r->http, facts.leader, unsettled))
        why_not = unsettled;
    reply_verdict(r, why_not == NULL, why_not != NULL ? why_not : "it is ready");
}
