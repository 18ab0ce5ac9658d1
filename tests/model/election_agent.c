/* The product's side of the model: the replicated state, and an agent that fills views from it and proposes records. */

#include "election_model.h"

/* NOLINTBEGIN(bugprone-suspicious-include): their static functions are what the model runs */
#include "agent/gather.c"
#include "agent/observe.c"
#include "agent/primary_tasks.c"
/* NOLINTEND(bugprone-suspicious-include) */
#include "pgquorum/base/scoped.h"

#include <stdlib.h>

enum { TTL_MS = 3000 };

const char *const host_names[HOSTS] = {"n1", "n2", "n3"};

static struct state state;
static struct agent agent;
static struct pg_facts facts;
static struct pg_history_line history[TIMELINES];
static bool acts_as_older;

/* ---- the agent's surroundings ---- */

const struct state *dcs_state(const struct dcs *d)
{
    (void)d;
    return &state;
}

const struct identity *dcs_identity(const struct dcs *d)
{
    static const struct identity identity;

    (void)d;
    return &identity;
}

/* Release 0.8.0 records no origin at command format 1, and does not raise the format for one. */
bool dcs_supports(const struct dcs *d, enum command_type type, char why_not[REASON_LEN])
{
    (void)d;
    why_not[0] = '\0';
    return !acts_as_older || state.cluster.format >= command_format(type);
}

bool dcs_bound(const struct dcs *d)
{
    (void)d;
    return false;
}

uint64_t dcs_lease_holding(const struct dcs *d)
{
    (void)d;
    return 0;
}

uint64_t dcs_lease_until(const struct dcs *d)
{
    (void)d;
    return 0;
}

bool dcs_lease_counted(const struct dcs *d)
{
    (void)d;
    return false;
}

uint32_t agent_ttl_ms(const struct agent *a)
{
    (void)a;
    return TTL_MS;
}

uint64_t agent_leader_lsn(const struct agent *a)
{
    (void)a;
    return 0;
}

struct guard_times guard_times(uint64_t until_ms, uint32_t ttl_ms)
{
    (void)until_ms;
    (void)ttl_ms;
    return (struct guard_times){0};
}

static void no_page(void *ctx, struct guard_facts *ret)
{
    (void)ctx;
    *ret = (struct guard_facts){0};
}

static uint64_t no_time(void *ctx)
{
    (void)ctx;
    return 0;
}

static void apply(const struct command *c)
{
    buf_auto encoded = {.max = COMMAND_LEN_MAX};
    struct state_result result;

    command_encode(c, &encoded);
    state_apply(&state, state.index + 1, encoded.bytes, encoded.len, &result);
    if (result.err != 0) {
        fprintf(stderr, "%s: %s\n", command_type_name(c->type), result.reason);
        exit(2);
    }
}

bool agent_propose(struct agent *a, enum agent_proposal kind, const struct command *c)
{
    (void)a;
    (void)kind;
    apply(c);
    return true;
}

bool agent_propose_then(struct agent *a, enum agent_proposal kind, const struct command *c, agent_proposed_fn *done)
{
    (void)done;
    return agent_propose(a, kind, c);
}

/* ---- the replicated state ---- */

void cluster_save(struct saved_state *ret)
{
    ret->format = state.cluster.format;
    ret->floor = state.transition.floor;
    ret->lock = state.lock;
    ret->request = state.request;
    ret->history_nr = state.history_nr;
    for (unsigned i = 0; i < state.history_nr; i++)
        ret->history[i] = state.history[i];
    ret->origins_nr = state.origins_nr;
    memcpy(ret->origins, state.origins, sizeof(ret->origins));
    ret->author = state.status.slots[0];
    ret->authors_nr = state.status.slots_nr;
    ret->lsn = state.status.lsn;
    for (unsigned i = 0; i < HOSTS; i++)
        ret->led_timelines[i] = state.members[i].led_timeline;
}

void cluster_restore(const struct saved_state *saved)
{
    state.cluster.format = saved->format;
    state.transition.floor = saved->floor;
    state.lock = saved->lock;
    state.request = saved->request;
    if (saved->history_nr > state.history_nr) { /* after a restore has emptied it, each command shrinks the array */
        state.history = realloc(state.history, saved->history_nr * sizeof(state.history[0]));
        if (state.history == NULL)
            exit(2);
    }
    state.history_nr = saved->history_nr;
    for (unsigned i = 0; i < saved->history_nr; i++)
        state.history[i] = saved->history[i];
    state.origins_nr = saved->origins_nr;
    memcpy(state.origins, saved->origins, sizeof(saved->origins));
    state.status.slots[0] = saved->author;
    state.status.slots_nr = saved->authors_nr;
    state.status.lsn = saved->lsn;
    for (unsigned i = 0; i < HOSTS; i++)
        state.members[i].led_timeline = saved->led_timelines[i];
}

static struct timeline_origin own_origin(const struct world *w, unsigned host)
{
    uint32_t timeline = w->at[host].timeline;

    if (timeline == w->restored)
        return (struct timeline_origin){.id = timeline};
    return (struct timeline_origin){timeline, w->branches[timeline].timeline, w->branches[timeline].lsn};
}

static void read_history_file(const struct world *w, unsigned host)
{
    facts.origin = own_origin(w, host);
    facts.history = history + TIMELINES;
    facts.history_nr = 0;
    for (struct position fork = w->branches[facts.origin.id]; fork.timeline != 0; fork = w->branches[fork.timeline]) {
        facts.history--;
        facts.history_nr++;
        facts.history->timeline = fork.timeline;
        facts.history->lsn = fork.lsn;
    }
}

static struct ha_view *begin_view(const char *name)
{
    struct ha_view *v = &agent.view;

    memset(v, 0, offsetof(struct ha_view, peers));
    snprintf(v->name, sizeof(v->name), "%s", name);
    v->raft.ready = true;
    v->dynconf = &agent.dynconf;
    v->pg = &facts;
    v->transition.floor = state.transition.floor;
    gather_lock(&agent, v);
    return v;
}

static struct ha_view *holders_view(const struct world *w, bool is_open)
{
    acts_as_older = w->is_older;
    facts.query_failing = w->is_silent;
    facts.timeline = w->at[w->holder].timeline;
    facts.flush_lsn = is_open && !w->is_silent ? w->at[w->holder].lsn : 0;
    read_history_file(w, w->holder);
    return begin_view(host_names[w->holder]);
}

static void grant(const struct world *w, enum command_type type, uint64_t request_id)
{
    struct command c = {.type = type,
                        .grant = {.incarnation = w->holder + 1,
                                  .epoch = state.lock.epoch + 1,
                                  .ttl_ms = TTL_MS,
                                  .timeline = w->at[w->holder].timeline,
                                  .lsn = w->at[w->holder].lsn,
                                  .request_id = request_id}};

    snprintf(c.grant.name, sizeof(c.grant.name), "%s", host_names[w->holder]);
    apply(&c);
}

void cluster_create(const struct world *w)
{
    static const struct port_clock clock = {.now_ms = no_time, .wall_us = no_time};

    agent.cfg.clock = &clock;
    agent.cfg.guard.facts = no_page;
    agent.dynconf.maximum_lag_on_failover = LIMIT;
    state_close(&state);
    state_init(&state);
    apply(&(struct command){.type = COMMAND_CLUSTER, .cluster.generation = 1});
    for (unsigned i = 0; i < HOSTS; i++) {
        struct command c = {.type = COMMAND_MEMBER, .member = {.node_id = i + 1, .incarnation = i + 1, .tags = "{}"}};

        snprintf(c.member.name, sizeof(c.member.name), "%s", host_names[i]);
        snprintf(c.member.raft_addr, sizeof(c.member.raft_addr), "%s", host_names[i]);
        apply(&c);
    }
    grant(w, COMMAND_GRANT_PRIMARY, 0);
    apply(&(struct command){.type = COMMAND_TIMELINE, .timeline = {.epoch = 1, .timeline = 1}});
}

static uint64_t request(enum request_kind kind)
{
    uint64_t id = state_next_request_id(&state, 0);

    apply(&(struct command){.type = COMMAND_REQUEST, .request = {.id = id, .kind = kind}});
    return id;
}

uint32_t cluster_grant(const struct world *w, bool chosen)
{
    agent_record_origin(&agent, holders_view(w, false)); /* as agent_take_lock() does */
    grant(w, COMMAND_GRANT, chosen ? request(REQUEST_FAILOVER) : 0);
    return state.lock.timeline_top;
}

void cluster_grant_as_it_is(const struct world *w)
{
    grant(w, COMMAND_GRANT_PRIMARY, 0);
}

/* What raise_floor() in state_transition.c does to the records that an election reads. */
uint32_t cluster_switch_to_restored(void)
{
    state.transition.floor = ++state.lock.timeline_top;
    state.history_nr = 0;
    state.status.lsn = 0;
    state.status.slots_nr = 0;
    return state.transition.floor;
}

void cluster_refuse_switchover(void)
{
    apply(&(struct command){.type = COMMAND_REQUEST_CLEAR,
                            .request_clear = {.id = request(REQUEST_SWITCHOVER), .reason = "refused"}});
}

void cluster_expire_lease(void)
{
    apply(&(struct command){.type = COMMAND_SEAL, .seal.epoch = state.lock.epoch});
    apply(&(struct command){.type = COMMAND_FREE, .free.epoch = state.lock.epoch});
}

/* As agent_run_status() does, but whenever the position has changed. */
static void record_position(const struct ha_view *v)
{
    struct slot_position own = {.lsn = facts.flush_lsn};

    if (!promotion_is_announced(&state, v) || facts.flush_lsn == 0 || state.status.lsn == facts.flush_lsn)
        return;
    slot_name(v->name, own.name);
    apply(&(struct command){.type = COMMAND_STATUS,
                            .status = {.epoch = state.lock.epoch, .lsn = own.lsn, .slots_nr = 1, .slots = &own}});
}

/* Release 0.8.0 keeps no order at command format 1. */
static void record_timeline_alone(const struct ha_view *v)
{
    if (facts.timeline > state.lock.timeline)
        apply(&(struct command){.type = COMMAND_TIMELINE, .timeline = {v->lock.epoch, facts.timeline}});
}

bool cluster_record(const struct world *w, enum record record)
{
    const struct ha_view *v = holders_view(w, true);
    uint64_t index = state.index;

    if (record == RECORD_PROMOTION && !v->cluster.takes_origins)
        record_timeline_alone(v);
    else if (record == RECORD_PROMOTION)
        agent_run_promotion(&agent, v);
    else if (record == RECORD_POSITION)
        record_position(v);
    else
        agent_run_history(&agent, v);
    return state.index != index;
}

struct position cluster_recorded_position(const struct world *w)
{
    struct tree_position last = lag_last_primary(&state, holders_view(w, false), (struct tree_position){0});

    return (struct position){last.timeline, last.lsn};
}

uint32_t cluster_recorded_timeline(void)
{
    return state.lock.timeline;
}

/* ---- an election, as agents that have just started see it ---- */

/* As needs_comparison() in candidate.c. */
static bool is_uncompared(const struct world *w, const struct ha_view *v, const struct ha_peer *p, unsigned host)
{
    bool synchronous = p->sync_primary || (p->in_sync && p->timeline == v->lock.grant_timeline);

    return (w->led >> host & 1) != 0 && !synchronous && p->timeline < v->cluster.timeline;
}

static void add_peer(const struct world *w, struct ha_view *v, unsigned host, bool is_up)
{
    struct ha_peer *p = &v->peers[v->peers_nr++];

    *p = (struct ha_peer){.in_sync = (w->set >> host & 1) != 0, .priority = 1};
    p->sync_primary = p->in_sync && host == w->set_primary;
    snprintf(p->name, sizeof(p->name), "%s", host_names[host]);
    if (!is_up)
        return;
    p->fresh = p->final = p->running = p->can_lead = true;
    p->timeline = w->at[host].timeline;
    p->lsn = p->received_lsn = p->replayed_lsn = w->at[host].lsn;
    p->fork_lsn = candidate_fork_lsn(&state, p->timeline);
    p->origin = own_origin(w, host);
    if (is_uncompared(w, v, p, host))
        p->obstacles = OBSTACLE_BIT(OBSTACLE_UNCOMPARED);
}

/* The holder's last status, which the agent remembers for the rest of the epoch. */
static void hear_holder(const struct world *w, struct ha_view *v)
{
    struct ha_peer *holder = &v->peers[w->holder];

    holder->primary = !w->is_hearsay;
    holder->holder_lsn = holder->lsn;
    holder->epoch = v->lock.epoch;
    observe_holder_lsn(&agent, v);
    holder->primary = false;
    holder->holder_lsn = 0;
}

/* The other rules are the same in both releases, so the present code gets a view with the older rule's verdict. */
static enum obstacle older_eligibility(struct ha_view *v, const struct ha_peer *p)
{
    uint64_t holder_lsn = v->lock.holder_lsn;
    enum obstacle obstacle;

    if (released_rule_lags(&state, v, p, agent.memory.holder_lsn))
        v->lock.holder_lsn = UINT64_MAX;
    else
        agent.dynconf.maximum_lag_on_failover = UINT64_MAX;
    obstacle = eligibility(v, p, LEAD_ELECTION);
    v->lock.holder_lsn = holder_lsn;
    agent.dynconf.maximum_lag_on_failover = LIMIT;
    return obstacle;
}

/* Whether the host's history file has an origin that is neither recorded nor the one that the host publishes. */
static bool knows_more_origins(const struct world *w, unsigned host)
{
    for (uint32_t id = w->branches[w->at[host].timeline].timeline; id > 1; id = w->branches[id].timeline) {
        const struct timeline_origin *recorded = timeline_origin_find(state.origins, state.origins_nr, id);

        if (recorded == NULL || recorded->parent == 0)
            return true;
    }
    return false;
}

/* A member decides for itself whether it may lead. It knows what a witness knows, and its own history file. */
static enum obstacle own_eligibility(const struct world *w, struct ha_view *v, unsigned host)
{
    enum obstacle obstacle;

    read_history_file(w, host);
    observe_holder_lsn(&agent, v);
    obstacle = eligibility(v, &v->peers[host], LEAD_ELECTION);
    facts.history_nr = 0;
    observe_holder_lsn(&agent, v);
    return obstacle;
}

struct ballot cluster_ballot(const struct world *w, unsigned up, bool by_older_rule)
{
    struct ballot ballot = {0};
    struct ha_view *v;

    facts.history_nr = 0;
    v = begin_view("witness");
    v->config.witness = true;
    v->sync.active = w->scope->mode != MODE_ASYNC;
    v->sync.quorum = w->quorum;
    v->sync.commit_wait = w->scope->mode == MODE_LOCAL ? COMMIT_WAIT_NOT_ALL : COMMIT_WAIT_ALL;
    for (unsigned host = 0; host < w->scope->hosts; host++)
        add_peer(w, v, host, (up >> host & 1) != 0 || (w->heard && host == w->holder));
    agent.memory.holder_lsn_epoch = 0;
    if (w->heard)
        hear_holder(w, v);
    if ((up >> w->holder & 1) == 0) {
        v->peers[w->holder].fresh = false;
        v->peers[w->holder].origin = (struct timeline_origin){0};
    }
    observe_holder_lsn(&agent, v);
    for (unsigned host = 0; host < w->scope->hosts; host++) {
        const struct ha_peer *p = &v->peers[host];
        enum obstacle obstacle = by_older_rule ? older_eligibility(v, p) : eligibility(v, p, LEAD_ELECTION);

        if (obstacle == OBSTACLE_UNREACHABLE)
            continue;
        ballot.eligible_without_history |= (unsigned)(obstacle == OBSTACLE_NONE) << host;
        if (!by_older_rule && knows_more_origins(w, host))
            obstacle = own_eligibility(w, v, host);
        ballot.eligible |= (unsigned)(obstacle == OBSTACLE_NONE) << host;
        ballot.lagging |= (unsigned)(obstacle == OBSTACLE_LAG) << host;
        ballot.estimated |= (unsigned)!eligibility_lag_is_exact(v, p, LEAD_ELECTION) << host;
    }
    return ballot;
}
