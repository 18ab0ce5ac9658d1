/* The product's side of the model: the replicated state, and the holder's agent with a view of the model's world. */

#include "commits_model.h"

/* NOLINTBEGIN(bugprone-suspicious-include): they are linked with the stand-ins below, and not with the agent */
#include "agent/sync/counted.c"
#include "agent/sync/synchronous.c"
/* NOLINTEND(bugprone-suspicious-include) */
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/second_copy.h"

enum {
    TTL_MS = 3000,
    SILENT_MS = 600,      /* a restarted agent sends no status for so long, ... */
    INSPECTING_MS = 1200, /* ... and knows nothing of its server until then */
};

const char *const host_names[HOSTS_MAX] = {"n1", "n2", "n3", "n4"};

static struct state state;
static struct agent agent;
static struct config config;
static struct pg_facts facts;
static struct identity identity;
static bool requested;

/* ---- the agent's surroundings ---- */

const struct state *dcs_state(const struct dcs *d)
{
    (void)d;
    return &state;
}

const struct identity *dcs_identity(const struct dcs *d)
{
    (void)d;
    return &identity;
}

bool dcs_supports(const struct dcs *d, enum command_type type, char why_not[REASON_LEN])
{
    (void)d;
    (void)type;
    why_not[0] = '\0';
    return true;
}

static int apply(const struct command *c)
{
    buf_auto encoded = {.max = COMMAND_LEN_MAX};
    struct state_result result;

    command_encode(c, &encoded);
    state_apply(&state, state.index + 1, encoded.bytes, encoded.len, &result);
    return result.err;
}

bool agent_propose_then(struct agent *a, enum agent_proposal kind, const struct command *c, agent_proposed_fn *done)
{
    int err = apply(c);

    (void)kind;
    if (done != NULL)
        done(a, err, state.index);
    return true;
}

bool agent_propose(struct agent *a, enum agent_proposal kind, const struct command *c)
{
    return agent_propose_then(a, kind, c, NULL);
}

void log_write(struct log *log, enum log_level level, const char *fmt, ...)
{
    (void)log;
    (void)level;
    (void)fmt;
}

bool log_changed(struct log_once *once, uint64_t now_ms, uint64_t every_ms, const char *text)
{
    (void)once;
    (void)now_ms;
    (void)every_ms;
    (void)text;
    return false;
}

void trace_event(struct trace *t, const char *ev, const char *fmt, ...)
{
    (void)t;
    (void)ev;
    (void)fmt;
}

static void write_names(void *ctx, const char *names)
{
    struct world *w = ctx;

    snprintf(w->written, sizeof(w->written), "%s", names != NULL ? names : "");
}

static void ignore_members(void *ctx, const char *const *names, unsigned n)
{
    (void)ctx;
    (void)names;
    (void)n;
}

static void ignore(void *ctx)
{
    (void)ctx;
}

static bool nothing_pending(void *ctx, enum pg_file file)
{
    (void)ctx;
    (void)file;
    return false;
}

/* ---- the replicated state ---- */

static uint64_t node_id(unsigned host)
{
    return (UINT64_C(1) << FOUNDER_BIT) + host;
}

void holder_save(struct saved_agent *ret)
{
    ret->sync = agent.sync;
    ret->lock = state.lock;
    ret->set = state.sync;
    for (unsigned i = 0; i < HOSTS_MAX; i++)
        ret->counts[i] = state.members[i].counts;
    ret->one_disk_accepted = state.one_disk_accepted;
    ret->requested = requested;
    ret->index = state.index;
}

void holder_restore(const struct saved_agent *saved)
{
    agent.sync = saved->sync;
    state.lock = saved->lock;
    state.sync = saved->set;
    for (unsigned i = 0; i < HOSTS_MAX; i++)
        state.members[i].counts = saved->counts[i];
    state.one_disk_accepted = saved->one_disk_accepted;
    requested = saved->requested;
    state.index = saved->index;
}

void holder_restart_agent(void)
{
    memset(&agent.sync, 0, sizeof(agent.sync));
}

void holder_change(const struct world *w, bool by_switchover)
{
    struct command grant = {.type = COMMAND_GRANT, .grant = {.epoch = state.lock.epoch + 1, .ttl_ms = TTL_MS}};

    (void)apply(&(struct command){.type = COMMAND_SEAL, .seal.epoch = state.lock.epoch});
    (void)apply(&(struct command){.type = COMMAND_FREE, .free.epoch = state.lock.epoch});
    snprintf(grant.grant.name, sizeof(grant.grant.name), "%s", host_names[w->primary]);
    (void)apply(&grant);
    assert(state.lock.phase == LOCK_HELD);
    requested = by_switchover;
    holder_restart_agent();
}

void holder_create_cluster(const struct world *w)
{
    const struct cluster *cluster = w->cluster;

    agent.config = &config;
    agent.dynconf = (struct dynconf){.ttl_ms = TTL_MS,
                                     .loop_wait_ms = 1000,
                                     .sync_mode = cluster->mode,
                                     .sync_strict = cluster->strictness == STRICT_TRUE,
                                     .sync_strict_named = cluster->strictness != STRICT_UNSET,
                                     .sync_node_count = 1};
    agent.cfg.postgres.want_sync_names = write_names;
    agent.cfg.postgres.want_members = ignore_members;
    agent.cfg.postgres.refresh = ignore;
    agent.cfg.postgres.file_pending = nothing_pending;
    state_close(&state);
    (void)apply(&(struct command){.type = COMMAND_CLUSTER, .cluster.generation = 1});
    (void)apply(&(struct command){.type = COMMAND_SAFE_DEFAULTS});
    for (unsigned i = 0; i < cluster->hosts; i++) {
        struct command c = {.type = COMMAND_MEMBER, .member = {.node_id = node_id(i), .tags = "{}"}};

        snprintf(c.member.name, sizeof(c.member.name), "%s", host_names[i]);
        (void)apply(&c);
    }
    holder_change(w, false);
}

bool holder_accept_one_disk(void)
{
    return apply(&(struct command){.type = COMMAND_ONE_DISK, .one_disk = {state.lock.epoch, state.sync.version}}) == 0;
}

const struct state_sync *holder_set(void)
{
    return &state.sync;
}

/* ---- a view ---- */

static bool within(const struct world *w, uint64_t since_ms, uint64_t ms)
{
    return since_ms != 0 && w->now_ms < since_ms + ms;
}

static void add_sender(const struct world *w, unsigned host)
{
    const struct host *h = &w->hosts[host];
    struct pg_sender *sender = &facts.senders[facts.senders_nr++];

    *sender = (struct pg_sender){.pid = 1, .write_lsn = h->lsn, .flush_lsn = h->lsn};
    snprintf(sender->application_name, sizeof(sender->application_name), "%s", host_names[host]);
    snprintf(sender->state, sizeof(sender->state), "%s", h->has_caught_up ? "streaming" : "catchup");
    snprintf(sender->sync_state, sizeof(sender->sync_state), "%s",
             strstr(w->names, host_names[host]) ? "sync" : "async");
}

static void fill_facts(const struct world *w)
{
    bool is_open = w->opened_ms != 0;

    facts.data = PG_DATA_USED;
    facts.run = is_open || w->is_standby ? PG_RUN_UP : PG_RUN_NONE;
    facts.recovery = w->is_standby;
    facts.pid = (int)w->opened_ms;
    facts.query_ms = w->now_ms;
    facts.timeline = 1;
    facts.flush_lsn = is_open ? w->hosts[w->primary].lsn : 0;
    snprintf(facts.sync_names, sizeof(facts.sync_names), "%s", w->names);
    facts.senders_nr = 0;
    for (unsigned host = 0; host < w->cluster->hosts; host++) {
        if (host_is_connected(w, host))
            add_sender(w, host);
    }
}

/* As gather_peer() does with that member's status. */
static void fill_peer(const struct world *w, unsigned host, struct ha_peer *p)
{
    const struct host *h = &w->hosts[host];
    bool is_silent = within(w, h->agent_ms, SILENT_MS), is_starting = w->now_ms < h->started_ms;
    uint64_t heard_ms = h->is_lost ? h->lost_ms : w->now_ms;

    *p = (struct ha_peer){.id = node_id(host), .in_sync = state_sync_has(&state, host_names[host]), .sync_priority = 1};
    snprintf(p->name, sizeof(p->name), "%s", host_names[host]);
    if (within(w, w->hosts[w->primary].agent_ms, SILENT_MS))
        return;
    p->fresh = !h->is_lost && !is_silent;
    p->silent_ms = heard_ms + sync_silence_ms(TTL_MS);
    if (!is_silent && within(w, h->agent_ms, INSPECTING_MS))
        return;
    p->running = !h->is_stopped && !is_starting;
    p->data_standby = !h->is_stopped;
    p->obstacles = is_starting ? OBSTACLE_BIT(OBSTACLE_BUSY) : 0;
    p->sync_usable = p->running && w->now_ms < p->silent_ms;
    p->streaming = host_is_connected(w, host);
    p->timeline = p->running ? 1 : 0;
    p->lsn = p->replayed_lsn = p->running ? h->lsn : 0;
}

static struct ha_view *fill_view(const struct world *w)
{
    struct ha_view *v = &agent.view;

    memset(v, 0, offsetof(struct ha_view, peers));
    snprintf(v->name, sizeof(v->name), "%s", host_names[w->primary]);
    v->now_ms = w->now_ms;
    v->node_id = identity.id = node_id(w->primary);
    v->pg = &facts;
    v->dynconf = &agent.dynconf;
    v->raft.ready = v->raft.quorum = v->lease.valid = v->lock.ours = true;
    v->raft.ready_since_ms = w->hosts[w->primary].agent_ms;
    v->lock.phase = LOCK_HELD;
    v->lock.epoch = v->page.epoch = state.lock.epoch;
    v->lock.requested = requested;
    v->sync.needs_standby = !commits_may_go_alone(&state, &agent.dynconf, v->name, "");
    v->sync.one_disk_accepted = state.one_disk_accepted && !v->sync.needs_standby;
    for (unsigned host = 0; host < w->cluster->hosts; host++) {
        if (host != w->primary)
            fill_peer(w, host, &v->peers[v->peers_nr++]);
    }
    return v;
}

/* In the order of agent_run(). */
bool holder_step(struct world *w)
{
    const struct ha_plan plan = {.also = HA_PREPARE};
    struct ha_view *v;

    agent.cfg.postgres.ctx = w;
    fill_facts(w);
    v = fill_view(w);
    agent_observe_sync(&agent, v);
    agent_run_counted(&agent, v);
    agent_run_sync(&agent, v, &plan);
    return v->sync.ready;
}
