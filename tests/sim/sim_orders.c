#include "sim.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/sync.h"
#include "sim_check.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Operators: what the API would propose for them. */

enum { ORDER_TIMEOUT_MS = 1000 };

static void order_done(void *ctx, int err, uint64_t index, const char *reason)
{
    const struct sim_node *n = ctx;

    sim_note(n->sim, n, "  order: %s%s%s", err == 0 ? "accepted" : err_text(err), reason == NULL ? "" : ": ",
             reason == NULL ? "" : reason);
    (void)index;
}

static void configured(void *ctx, int err, uint64_t index, const char *reason)
{
    struct sim_node *n = ctx;

    order_done(n, err, index, reason);
    if (err == 0 && !n->revert.stale)
        sim_check_configured(n->sim, index, n->configure_from);
    n->configuring = false;
}

static bool request(struct sim_node *n, enum request_kind kind, const char *leader, const char *candidate,
                    const char *unfenced)
{
    struct command c = {.type = COMMAND_REQUEST};

    c.request.id = state_next_request_id(dcs_state(n->dcs), sim_draw(n->sim, SIM_STREAM_FAULT, UINT64_C(1) << 40));
    c.request.kind = kind;
    snprintf(c.request.leader, sizeof(c.request.leader), "%s", leader);
    snprintf(c.request.candidate, sizeof(c.request.candidate), "%s", candidate);
    snprintf(c.request.unfenced, sizeof(c.request.unfenced), "%s", unfenced);
    snprintf(c.request.author, sizeof(c.request.author), "sim");
    n->sim->requested = c;
    return sim_repeat(n);
}

bool sim_request(struct sim_node *n, enum request_kind kind, const char *leader, const char *candidate)
{
    return request(n, kind, leader, candidate, "");
}

bool sim_unfence(struct sim *s)
{
    const char *holder = sim_check_holder(s);
    struct sim_node *best = NULL;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_node *n = &s->nodes[i];

        if (strcmp(n->name, holder) == 0) {
            if (sim_check_member(n) || sim_pg_lives(&n->pg))
                return true;
        } else if (n->agent_up && strcmp(dcs_state(n->dcs)->request.unfenced, holder) == 0) {
            return true; /* said */
        } else if (n->agent_up && dcs_state(n->dcs)->lock.unenforced && n->pg.facts.run == PG_RUN_UP &&
                   !n->config.tags.nofailover &&
                   (best == NULL || sim_pg_end(&n->pg) > sim_pg_end(&best->pg))) {
            best = n;
        }
    }
    if (best == NULL)
        return false;
    sim_note(s, best, "ORDER failover --unfenced %s: it was paused, and has lost its Raft directory", holder);
    sim_clients_forgive(s);
    request(best, REQUEST_FAILOVER, "", best->name, holder);
    return true;
}

/* Its data directory must be replaced, rewound or compared before it may lead. */
static bool needs_primary(const struct sim_node *n)
{
    const uint32_t lasting =
        OBSTACLE_BIT(OBSTACLE_REINIT) | OBSTACLE_BIT(OBSTACLE_DIVERGED) | OBSTACLE_BIT(OBSTACLE_UNCOMPARED);
    struct ha_view view;
    struct ha_peer self;

    agent_view(n->agent, &view);
    candidate_self(&view, &self);
    return (self.obstacles & lasting) != 0 || view.pg->data == PG_DATA_EMPTY || view.pg->data == PG_DATA_HALF;
}

static bool is_discarded(const struct sim_node *n)
{
    struct ha_view view;

    if (!n->agent_up)
        return false;
    agent_view(n->agent, &view);
    return transition_discards(&view.transition, ha_view_timeline(&view));
}

/* As `explain` does, the operator passes over data that a restore has discarded, and the commits in it. */
static bool has_wanted_commits(const struct sim_node *n)
{
    const struct sim *s = n->sim;

    return !is_discarded(n) && (sim_wal_has(&s->wals, sim_pg_durable(&n->pg), s->clients.acked_sync) ||
                                ANY_OF(s->nodes, s->nodes_nr, other, is_discarded(other)));
}

static bool serves_better(const struct sim_node *n, const struct sim_node *best)
{
    return !needs_primary(n) && has_wanted_commits(n) &&
           (best == NULL || sim_pg_end(&n->pg) > sim_pg_end(&best->pg));
}

/* S133: it is beyond the lag limit, and nothing proves that it has every commit. */
static bool is_unproven_and_behind(const struct sim_node *n, const struct sim_node *former)
{
    return former != NULL && n->pg.facts.maybe_short &&
           sim_pg_end(&n->pg) + agent_dynconf(n->agent)->maximum_lag_on_failover < sim_pg_end(&former->pg);
}

/* The set's primary needs no votes, unless another member of the set has more WAL, as when it was never promoted. */
static bool needs_no_votes(const struct sim_node *n, const struct state *state)
{
    const struct sim *s = n->sim;

    return sync_trusts(state, n->name) && strcmp(state->sync.primary, n->name) == 0 &&
           !ANY_OF(s->nodes, s->nodes_nr, other,
                   other->agent_up && sync_trusts(state, other->name) && !other->config.tags.nofailover &&
                       !needs_primary(other) && sim_wal_has(&s->wals, other->pg.data.wal, n->pg.data.wal) &&
                       sim_pg_end(&other->pg) > sim_pg_end(&n->pg));
}

/* The synchronous set has no successor left, because a member of it has lost its Raft directory. The operator knows that its
 * data is intact, and names the member with the most WAL. NULL: not so. */
static struct sim_node *vouched_for(struct sim *s)
{
    const struct state *state = NULL;
    struct sim_node *best = NULL;
    unsigned trusted = 0, readmitted = 0;

    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (n->agent_up && dcs_state(n->dcs)->index >= sim_check_index(s))
            state = dcs_state(n->dcs);
    }
    if (state == NULL || state->lock.phase != LOCK_FREE)
        return NULL;
    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (!state_sync_has(state, n->name) || n->config.tags.nofailover)
            continue;
        if (!n->agent_up || needs_no_votes(n, state))
            return NULL;
        if (!sync_trusts(state, n->name))
            readmitted++;
        else if (!needs_primary(n) && !is_unproven_and_behind(n, sim_node_named(s, state->sync.primary)))
            trusted++;
        if (serves_better(n, best))
            best = n;
    }
    if (readmitted == 0 || trusted > state->sync.quorum)
        return NULL;
    if (best != NULL)
        return best;
    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) { /* as `explain` advises */
        if (n->agent_up && !n->config.tags.nofailover && serves_better(n, best))
            best = n;
    }
    return best;
}

struct sim_node *sim_adviser(struct sim *s)
{
    struct sim_node *adviser = NULL;

    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (n->pg.open)
            return NULL;
        if (n->agent_up && agent_reason_code(n->agent) == REASON_not_in_failsafe_record)
            adviser = n;
    }
    return adviser != NULL ? adviser : vouched_for(s);
}

void sim_follow_advice(struct sim *s)
{
    struct sim_node *n = sim_adviser(s);
    bool forgiven = s->clients.forgiven;

    if (n == NULL)
        return;
    if (state_failsafe_allows(dcs_state(n->dcs), dcs_identity(n->dcs)->id)) {
        sim_note(s, n, "ORDER failover: a synchronous member has lost its Raft directory");
        request(n, REQUEST_FAILOVER, "", n->name, "");
    } else {
        sim_note(s, n, "ORDER failover --unfenced %s, as advised", sim_check_holder(s));
        request(n, REQUEST_FAILOVER, "", n->name, sim_check_holder(s));
    }
    s->clients.forgiven = forgiven; /* good advice loses nothing that was promised */
}

bool sim_repeat(struct sim_node *n)
{
    if (n->sim->requested.request.id == 0)
        return false;
    sim_touch(n);
    if (n->sim->requested.request.kind == REQUEST_FAILOVER) {
        sim_clients_forgive(n->sim);
        n->sim->clients.was_unsure = true;
    }
    return dcs_propose(n->dcs, &n->sim->requested, ORDER_TIMEOUT_MS, order_done, n) == 0;
}

bool sim_configure(struct sim_node *n, const char *patch)
{
    const struct state *state = dcs_state(n->dcs);
    struct command c = {.type = COMMAND_CONFIG};
    json_t *document, *change = json_loads(patch, 0, NULL);
    bool done = false;

    assert(change != NULL);
    document = state->config.json == NULL ? NULL : json_loads(state->config.json, 0, NULL);
    if (document != NULL && dynconf_merge(document, change)) {
        c.config.expected_version = state->config.version;
        snprintf(c.config.author, sizeof(c.config.author), "sim");
        c.config.wall_us = n->clock.wall_us(n->clock.ctx);
        c.config.json = json_dumps(document, JSON_COMPACT);
        /* One at a time is watched. */
        done = dcs_propose(n->dcs, &c, ORDER_TIMEOUT_MS, n->configuring ? order_done : configured, n) == 0;
        if (done && !n->configuring) {
            n->configuring = true;
            n->configure_from = state->config.version;
        }
        command_close(&c);
        sim_touch(n);
    }
    json_decref(document);
    json_decref(change);
    return done;
}

static void restarted(void *ctx, int err, const char *words)
{
    struct sim_node *n = ctx;

    n->turn.operator_life = 0;
    sim_note(n->sim, n, "  restart: %s", err == 0 ? "done" : words);
}

bool sim_restart(struct sim_node *n)
{
    sim_touch(n);
    n->restart_ms = n->sim->world.now_ms;
    if (agent_restart(n->agent, 0, restarted, n) != 0)
        return false;
    n->turn.operator_life = n->lives;
    return true;
}

/* The cluster remembers only one former system identifier, so the member takes its data for another cluster's. */
static bool has_missed_two_upgrades(const struct sim_node *n)
{
    return agent_reason_code(n->agent) == REASON_system_id_mismatch &&
           transition_bars(&dcs_state(n->dcs)->transition, n->name);
}

void sim_copy_anew(struct sim_node *n)
{
    char errmsg[ERRMSG_LEN];

    if (n->agent_up && !sim_check_member(n) && strstr(agent_reason(n->agent), "move it away") != NULL) {
        sim_note(n->sim, n, "ORDER move the data away: it has missed two upgrades, and is not admitted");
        sim_power_off(n);
        sim_pg_fault(&n->pg, SIM_PG_DISK_LOST, 0);
        sim_power_on(n);
    }
    if (!n->agent_up ||
        !(n->pg.wal_gap || has_missed_two_upgrades(n) || agent_reason_code(n->agent) == REASON_source_damaged))
        return;
    sim_note(n->sim, n, "ORDER reinitialize: the WAL that it needs is gone or of another version, or its source is damaged");
    agent_reinitialize(n->agent, agent_reinitialize_refusal(n->agent)[0] != '\0', false, errmsg); /* answers yes */
    sim_touch(n);
}

static void change_address(char **at, const char *address)
{
    free(*at);
    *at = strdup(address);
    assert(*at != NULL);
}

void sim_move(struct sim_node *n, unsigned port, bool told)
{
    char before[ADDR_LEN], after[ADDR_LEN];

    assert(!n->agent_up);
    snprintf(before, sizeof(before), "%s", n->config.raft.self_addr);
    snprintf(after, sizeof(after), "127.0.0.1:%u", port);
    sim_note(n->sim, n, "  moves from %s to %s", before, after);
    change_address(&n->config.raft.self_addr, after);
    memcpy(n->net->address, after, sizeof(after));
    for (unsigned i = 0; told && i < n->sim->nodes_nr; i++) {
        struct config_list *list = &n->sim->nodes[i].config.raft.partner_addrs;

        for (size_t k = 0; k < list->n; k++) {
            if (strcmp(list->items[k], before) == 0)
                change_address(&list->items[k], after);
        }
    }
}

bool sim_switchover(struct sim *s, const char *candidate)
{
    struct sim_node *primary = sim_primary(s);

    if (primary == NULL || !primary->agent_up)
        return false;
    return sim_request(primary, REQUEST_SWITCHOVER, primary->name, candidate);
}
