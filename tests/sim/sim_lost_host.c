#include "sim_lost_host.h"

#include "sim.h"
#include "sim_check.h"
#include "sim_pace.h"
#include "sim_run.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>
#include <sys/param.h>

enum { RIVAL_MS = 5000 }; /* a candidate waits this long at most for a member that has more WAL */

/* Every host is up, and no other fault lasts. */
static bool all_up(const struct sim *s)
{
    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (!n->agent_up || !sim_check_member(n))
            return false;
        if (ANY_OF(s->nodes, s->nodes_nr, other, !sim_check_calm_since(n, other, s->world.now_ms)))
            return false;
    }
    return true;
}

/* As its primary, or as a standby. */
static bool in_set(const struct sim_node *n)
{
    const struct state_sync *set = sim_check_set(n->sim);

    return strcmp(set->primary, n->name) == 0 || ANY_OF(set->standbys, set->standbys_nr, s, strcmp(*s, n->name) == 0);
}

/* An election needs a candidate and `quorum` votes, or the set's primary. A standby with the tag gives neither. */
static bool needs_excluded(const struct sim *s, const struct sim_node *lost)
{
    const struct state_sync *set = sim_check_set(s);
    unsigned excluded = 0, others = 0;

    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (n == lost || !in_set(n))
            continue;
        if (n->config.tags.nofailover)
            excluded++;
        else if (strcmp(set->primary, n->name) == 0)
            return false;
        else
            others++;
    }
    return others == 0 || (excluded > 0 && others <= set->quorum);
}

/* The exceptions of docs/internals/exceptions.md, as far as the model has their settings. Add none here that
 * is not named there. */
static bool is_exception(const struct sim *s, const struct sim_node *lost)
{
    return sim_check_paused(s) || !sim_check_majority_without(lost) || needs_excluded(s, lost);
}

static bool is_promised(const struct sim *s, const struct sim_node *lost)
{
    return sim_check_set(s)->active && sim_check_set(s)->standbys_nr > 0 && !is_exception(s, lost);
}

/* In strict mode the only standby stays in the set while `reinit` replaces its data (docs/reference/repairs.md).
 * This excuses only a loss after that standby has stopped. */
static bool only_standby_is_recreated(struct sim *s, const struct sim_node *lost)
{
    const struct state_sync *set = sim_check_set(s);
    const struct sim_node *standby = sim_node_named(s, set->standbys[0]);

    if (set->standbys_nr != 1 || standby == NULL || strcmp(set->primary, lost->name) != 0)
        return false;
    if (!agent_dynconf(lost->agent)->sync_strict || standby->pg.server == SIM_SERVER_UP)
        return false;
    return standby->pg.facts.order == PG_ORDER_CLONE ||
           (agent_self(standby->agent)->obstacles & OBSTACLE_BIT(OBSTACLE_REINIT)) != 0;
}

/* An exception that shows only in the election: it needs a standby that has not caught up since its restart, and
 * all are beyond maximum_lag_on_failover (S133). */
static bool is_unproven_and_behind(const struct sim *s, const struct sim_node *lost)
{
    unsigned certain = 0, uncertain = 0;

    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (!n->agent_up || n->pg.data.kind != PG_DATA_USED || !in_set(n) || n->config.tags.nofailover)
            continue;
        if (sim_pg_end(&n->pg) + agent_dynconf(n->agent)->maximum_lag_on_failover >= sim_pg_end(&lost->pg))
            return false;
        if (n->pg.facts.maybe_short)
            uncertain++;
        else
            certain++;
    }
    return uncertain > 0 && certain <= sim_check_set(s)->quorum;
}

/* A rewind has ended when its data is consistent. The agent may not know of the need yet, if the primary was lost
 * before their comparison had ended. */
static bool needs_rewind(const struct sim_node *n, const struct sim_node *lost)
{
    uint32_t obstacles = agent_self(n->agent)->obstacles;

    if ((obstacles & OBSTACLE_BIT(OBSTACLE_DIVERGED)) != 0 || sim_pg_end(&n->pg) < n->pg.data.consistent_lsn)
        return true;
    return (obstacles & OBSTACLE_BIT(OBSTACLE_UNCOMPARED)) != 0 &&
           !sim_wal_has(&n->sim->wals, lost->pg.data.wal, n->pg.data.wal);
}

/* The other one: the set still has the former primary, whose rewind needs the primary that is lost. */
static bool awaits_rewind(const struct sim *s, const struct sim_node *lost)
{
    return strcmp(sim_check_set(s)->primary, lost->name) == 0 &&
           ANY_OF(s->nodes, s->nodes_nr, n, n->agent_up && in_set(n) && needs_rewind(n, lost));
}

/* What slow hosts add: a stop, a start and a promotion, a comparison, and the replay of all WAL that exists. */
static uint64_t slowness_ms(const struct sim *s, const struct sim_node *lost)
{
    const struct sim_pace *pace = &s->setup.pace;
    uint64_t end_lsn = 0, replay_ms = 0;

    EACH_OF(s->nodes, s->nodes_nr, n) {
        end_lsn = MAX(end_lsn, sim_pg_end(&n->pg));
    }
    EACH_OF(s->nodes, s->nodes_nr, n) {
        uint64_t restores = sim_archive_exists(&n->pg) ? (end_lsn - sim_pg_end(&n->pg)) / SIM_PG_SEGMENT + 2 : 0;

        if (n != lost && n->pg.data.kind == PG_DATA_USED)
            replay_ms = MAX(replay_ms, sim_pace_replay_ms(&n->pg, end_lsn) + restores * pace->restore_ms);
    }
    return UINT64_C(3) * pace->operation_ms + pace->compare_ms + replay_ms;
}

/* R7: its agent has only just started, and has not heard the other site yet. */
static bool has_not_met_other_site(const struct sim_node *n)
{
    static struct ha_view view;

    agent_view(n->agent, &view);
    return n->sim->setup.site_mode != SITES_LABELS && !view.other_side.accepted &&
           view.other_side.phase != OTHER_SIDE_STARTED;
}

/* An election waits for the lost primary while a position may be short (S63), or its site is unheard. A primary that is
 * stopping first sends its WAL. */
static uint64_t bound_ms(struct sim *s, const struct sim_node *lost)
{
    const struct sim_node *holder = sim_node_named(s, sim_check_holder(s));
    uint64_t boot_ms = 0, sending_ms = 0;
    bool maybe_short = false, unmet = false;

    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        boot_ms = MAX(boot_ms, agent_dynconf(n->agent)->boot_timeout_ms); /* one that starts may not know it yet */
        if (n == lost || n->config.witness)
            continue;
        maybe_short = maybe_short || n->pg.facts.maybe_short || n->pg.facts.crashed || n->stopping;
        unmet = unmet || (in_set(n) && has_not_met_other_site(n));
        if (holder != NULL && holder != lost)
            sending_ms = MAX(sending_ms, sim_pg_backlog_ms(&n->pg, &holder->pg));
    }
    return sim_recovery_bound_ms(s) + RIVAL_MS + (maybe_short || unmet ? boot_ms : 0) + sending_ms +
           slowness_ms(s, lost);
}

static void count(struct sim *s, const struct sim_node *lost)
{
    s->stats.situations[SIM_LOST_IN_BURST] += lost->pg.open && lost->pg.ack_lsn < lost->pg.burst.to_lsn;
    s->stats.situations[SIM_LOST_WITHOUT_PRIMARY] += sim_primary(s) == NULL;
}

bool sim_lose_host(struct sim_node *n, uint64_t away_ms)
{
    struct sim *s = n->sim;

    assert(s->lost_host.node == NULL);
    if (!all_up(s) || !is_promised(s, n) || only_standby_is_recreated(s, n))
        return false;
    s->lost_host = (struct sim_lost_host){.node = n,
                                          .raft_id = dcs_identity(n->dcs)->id,
                                          .at_ms = s->world.now_ms,
                                          .bound_ms = bound_ms(s, n),
                                          .epoch = sim_check_epoch(s),
                                          .lease_ms = dcs_state(n->dcs)->lock.ttl_ms,
                                          .away_ms = away_ms};
    count(s, n);
    sim_power_off(n);
    n->power_on_ms = UINT64_MAX;
    return true;
}

/* A primary from before the loss counts only when it has had to renew its lease. */
static bool has_primary(struct sim *s)
{
    const struct sim_lost_host *lost = &s->lost_host;
    const struct sim_node *primary = sim_primary(s);

    return primary != NULL && (primary->pg.epoch > lost->epoch || s->world.now_ms > lost->at_ms + lost->lease_ms);
}

/* Whether the others are no majority under a change of the voters that is in a log, but not committed yet. Raft
 * counts by it at once, as when both of two hosts vote for a moment. */
static bool needs_new_vote(const struct sim_node *n)
{
    const struct engine_configuration *latest;
    unsigned voters = 0, left = 0;

    if (!n->agent_up || !dcs_ready(n->dcs))
        return false;
    latest = engine_latest_configuration(dcs_engine(n->dcs));
    EACH_OF(latest->servers, latest->n, server) {
        voters += server->role == ENGINE_VOTER;
        left += server->role == ENGINE_VOTER && server->id != n->sim->lost_host.raft_id;
    }
    return 2 * left <= voters;
}

/* S283: the other host of a pair has started its agent too late to hear the lost one. */
static bool awaits_partner(const struct sim_node *n)
{
    return n->agent_up && (agent_self(n->agent)->obstacles & OBSTACLE_BIT(OBSTACLE_PARTNER_SILENT)) != 0;
}

/* What was proposed before the loss may be committed after it: a pause, or the primary's last change of the set. */
static bool is_still_promised(struct sim *s)
{
    const struct sim_lost_host *lost = &s->lost_host;

    if (s->setup.vote_follows && ANY_OF(s->nodes, s->nodes_nr, n, needs_new_vote(n) || awaits_partner(n)))
        return false;
    if (sim_check_epoch(s) == lost->epoch && sim_node_named(s, sim_check_holder(s)) == lost->node)
        return is_promised(s, lost->node);
    return !sim_check_paused(s);
}

void sim_lost_host_acknowledged(struct sim *s)
{
    if (s->lost_host.node != NULL && has_primary(s))
        s->lost_host.acknowledged_ms = s->world.now_ms;
}

/* The application's view, which knows no exception that shows only in the election. True: the verdict is open. */
static bool awaits_writes(struct sim *s)
{
    const struct sim_lost_host *lost = &s->lost_host;

    if (s->setup.judge_resume_s == 0 || lost->acknowledged_ms != 0 || !is_still_promised(s))
        return false;
    if (s->world.now_ms > lost->at_ms + s->setup.judge_resume_s * UINT64_C(1000))
        sim_fail(s, "L28: no commit is acknowledged %u s after the loss of %s", s->setup.judge_resume_s,
                 lost->node->name);
    return true;
}

/* The winner streams from a survivor that could not confirm its commits otherwise (S372). */
static uint64_t fetch_ms(struct sim *s)
{
    const struct sim_node *winner = sim_node_named(s, sim_check_holder(s));
    const struct sim_node *source = winner != NULL ? sim_node_named(s, winner->pg.upstream.name) : NULL;

    if (source == NULL || source == s->lost_host.node || !winner->pg.streaming)
        return 0;
    return sim_pg_backlog_ms(&winner->pg, &source->pg);
}

void sim_lost_host_step(struct sim *s)
{
    struct sim_lost_host *lost = &s->lost_host;
    char words[400];
    bool overdue;

    if (lost->node == NULL || awaits_writes(s))
        return;
    lost->fetch_ms = MAX(lost->fetch_ms, fetch_ms(s));
    overdue = s->world.now_ms > lost->at_ms + lost->bound_ms + lost->fetch_ms;
    if (has_primary(s) || !is_still_promised(s) ||
        (overdue && (is_unproven_and_behind(s, lost->node) || awaits_rewind(s, lost->node)))) {
        s->stats.situations[SIM_LOST_UNPROVEN] += overdue;
        if (lost->away_ms != 0)
            lost->node->power_on_ms = s->world.now_ms + lost->away_ms;
        sim_check_trouble(s, lost->node, NULL, lost->away_ms); /* its return disturbs an election (S12) */
        lost->node = NULL;
    } else if (overdue) {
        sim_describe(s, words, sizeof(words));
        sim_fail(s, "L28: no primary %" PRIu64 " ms after the loss of %s: %s", lost->bound_ms, lost->node->name, words);
    }
}

bool sim_lost_host_judged(struct sim *s)
{
    return s->lost_host.node == NULL;
}
