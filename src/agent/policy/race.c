#include "decide_private.h"
#include "pgquorum/agent/policy/pause_end.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

/* Who may take a free lock, and when (behaviour.md 4; decisions.md, "The race"). */

enum {
    RACE_ANSWER_MS = 200,     /* decisions.md: the race waits at most so long for answers */
    RACE_RANK_MS = 100,       /* rank k proposes after k times this */
    RACE_BEHIND_MS = 4000,    /* more, while somebody reachable has more WAL: losing it is worse. If that one has just
                                 started, it first calls the lost primary for three seconds */
    RACE_DETACH_MS = 10000,   /* for a standby that restarts in order to detach, where no vote enforces the wait */
    RACE_RESTART_MS = 20000,  /* for a standby that has stopped for a major upgrade */
    RACE_HEAD_START_MS = 1500, /* of a fitter member or the primary's site, whose answers and proposals may be slow */
    SUCCESSOR_MS = 1000,      /* head start of a named successor */
};

/* ---- candidates ---- */

static enum lead_purpose begin_purpose(const struct ha_view *v)
{
    return v->cluster.request_due && v->request.kind == REQUEST_FAILOVER ? LEAD_BEGIN_FAILOVER : LEAD_BEGIN_SWITCHOVER;
}

static bool in_requested_site(const struct ha_view *v, const struct ha_peer *p)
{
    return v->cluster.request_site[0] == 0 || strcmp(p->site, v->cluster.request_site) == 0;
}

const struct ha_peer *decide_candidate(const struct ha_view *v, const char *only)
{
    const struct ha_peer *best = NULL;

    EACH_OF(v->peers, v->peers_nr, p) {
        if ((only[0] != 0 && strcmp(p->name, only) != 0) || !in_requested_site(v, p))
            continue;
        if (eligible_for(v, p, begin_purpose(v)) && (best == NULL || ranking_before_planned(p, best)))
            best = p;
    }
    return best;
}

bool decide_has_named_successor(const struct ha_view *v)
{
    return switchover_begun(&v->switchover) && v->request.candidate[0] != '\0';
}

bool decide_may_succeed(const struct ha_view *v, const struct ha_peer *p)
{
    if (switchover_begun(&v->switchover) && !in_requested_site(v, p))
        return false;
    if (!decide_has_named_successor(v))
        return eligible_for(v, p, LEAD_HANDOVER);
    return strcmp(p->name, v->request.candidate) == 0 &&
           eligible_for(v, p, v->request.kind == REQUEST_FAILOVER ? LEAD_FAILOVER : LEAD_HANDOVER);
}

const struct ha_peer *decide_lagging_candidate(const struct ha_view *v)
{
    if (decide_candidate(v, v->request.candidate) != NULL)
        return NULL;
    EACH_OF(v->peers, v->peers_nr, p) {
        bool requested = v->request.candidate[0] == 0 || strcmp(p->name, v->request.candidate) == 0;

        if (requested && in_requested_site(v, p) && eligibility(v, p, begin_purpose(v)) == OBSTACLE_LAG)
            return p;
    }
    return NULL;
}

void decide_no_candidate(const struct ha_view *v, struct ha_plan *plan, const char *action)
{
    const struct ha_peer *lagging = decide_lagging_candidate(v);

    say(plan, REASON_request_no_candidate, action, action);
    if (lagging != NULL) { /* first, because the list of members may be cut off */
        text_append(plan->reason, sizeof(plan->reason),
                    "; WAL is written faster than %s gets it, as in a batch job: repeat after that", lagging->name);
    }
    EACH_OF(v->peers, v->peers_nr, p) {
        size_t at = strlen(plan->reason);
        char text[REASON_LEN];

        if (v->request.candidate[0] != 0 ? strcmp(p->name, v->request.candidate) != 0 : p->witness)
            continue;
        if (!in_requested_site(v, p))
            continue;
        (void)eligibility_describe(v, p, begin_purpose(v), text);
        snprintf(plan->reason + at, sizeof(plan->reason) - at, "; %s: %s", p->name, text);
    }
}

/* In pause nobody is promoted without being told: giving the lock up would help nobody. */
bool decide_failover_possible(const struct ha_view *v)
{
    if (v->dynconf->pause)
        return false;
    return ANY_OF(v->peers, v->peers_nr, peer,
                  eligible_for(v, peer, LEAD_STEP_DOWN) || eligible_without_copies(v, peer, LEAD_STEP_DOWN));
}

/* ---- the race for a free lock ---- */

/* A request that is scheduled for later decides nothing now. */
static enum lead_purpose race_purpose(const struct ha_view *v, const char *name)
{
    if (!v->cluster.request_due || strcmp(v->request.candidate, name) != 0)
        return LEAD_ELECTION;
    return v->request.kind == REQUEST_FAILOVER ? LEAD_FAILOVER : LEAD_SWITCHOVER;
}

/* A request that arrives while the lock is free restarts the turns. */
static uint64_t race_start_ms(const struct ha_view *v)
{
    return v->cluster.request_due && v->switchover.due_ms > v->lock.free_since_ms ? v->switchover.due_ms : v->lock.free_since_ms;
}

/* Unlike the turns, this wait does not begin again when the configuration changes. */
static uint64_t race_candidate_due_ms(const struct ha_view *v)
{
    uint64_t due_ms = v->switchover.due_ms;

    return (due_ms > v->lock.leaderless_ms ? due_ms : v->lock.leaderless_ms) + SWITCHOVER_CATCHUP_MS;
}

/* Another member is the candidate of a request, and may still take the lock. */
static bool race_awaits_candidate(const struct ha_view *v)
{
    const struct ha_peer *p = ha_view_peer(v, v->request.candidate);
    enum obstacle obstacle;

    if (!v->cluster.request_due || v->request.candidate[0] == 0 || p == NULL ||
        v->now_ms >= race_candidate_due_ms(v))
        return false;
    obstacle = eligibility(v, p, race_purpose(v, p->name));
    return obstacle == OBSTACLE_NONE || obstacle == OBSTACLE_CONTACTING_PEERS || obstacle == OBSTACLE_DETACHING ||
           obstacle == OBSTACLE_VOTES || obstacle == OBSTACLE_UNHEARD;
}

/* A member that was reachable when the lock became free counts as such until its answer is overdue. */
static bool race_awaits_position(const struct ha_view *v, const struct ha_peer *p)
{
    struct ha_peer at_free = *p;

    at_free.fresh = p->fresh_at_free;
    return !p->final && eligible_for(v, &at_free, LEAD_RIVAL);
}

/* S48. A conversion stops the very standbys that have the last WAL, and leaves the others running. */
static bool race_awaits_restart(const struct ha_view *v, const struct ha_peer *p)
{
    const struct state_transition *t = &v->transition;

    return t->upgrading && t->upgrade.epoch == v->lock.epoch && (t->phase == TRANSITION_CONVERTING || t->returned) &&
           !v->sync.active && v->now_ms < v->lock.leaderless_ms + RACE_RESTART_MS && p->fresh && !p->witness &&
           !p->restoring && !p->nofailover && strcmp(p->name, v->lock.holder) != 0 &&
           (!p->running || !p->final || (p->obstacles & OBSTACLE_BIT(OBSTACLE_BUSY)) != 0);
}

/* S152. Without a synchronous set, a primary that has returned and is starting may be alone with the last commits. Its
 * recovery gets the time that it would have had as the holder. Returns until when it is awaited; 0 if it is not. */
static uint64_t former_primary_due_ms(const struct ha_view *v, const struct ha_peer *p)
{
    uint64_t wait_ms = v->dynconf->primary_start_timeout_ms;

    if (v->sync.active || !v->lock.released || v->lock.release_lsn != 0 || strcmp(p->name, v->lock.holder) != 0)
        return 0;
    if (!p->fresh || p->nofailover || v->dynconf->standby_cluster != NULL)
        return 0;
    /* L10. A candidate that has yielded never was the primary. */
    if ((p->obstacles & OBSTACLE_BIT(OBSTACLE_PROMOTION_FAILED)) != 0 || p->led_timeline > MAX(v->cluster.timeline, 1))
        return 0;
    if (p->recovering)
        return v->lock.leaderless_ms + wait_ms;
    if ((p->obstacles & OBSTACLE_BIT(OBSTACLE_BUSY)) != 0) /* just before its postmaster runs, or just after it is up */
        return v->lock.leaderless_ms + (p->running ? wait_ms : MIN(wait_ms, RACE_BEHIND_MS));
    return 0;
}

/* A turn is too short where the wrong winner does lasting harm: a less fit one (S70), or one in another site (S84). */
static bool race_gives_head_start(const struct ha_view *v, const struct ha_peer *self, const struct ha_peer *rival)
{
    if (rival->unfit < self->unfit && (!rival->final || eligibility_ranks_before(v, rival, self)))
        return true;
    return self->away && !rival->away && rival->unfit <= self->unfit;
}

/* Until when a rival with more WAL goes first (S12). It may have started long after the lock became free. If it waits
 * for an absent member, it stops only when it hears that this node has. */
static uint64_t race_behind_until_ms(const struct ha_view *v)
{
    uint64_t waited_ms = eligibility_has_waited_out(v) ? v->lock.leaderless_ms + v->dynconf->boot_timeout_ms : 0;

    return MAX(MAX(race_start_ms(v), v->lock.answered_ms), waited_ms) + RACE_BEHIND_MS;
}

/* Set the reason, and give the result of race_won(). */
#define TAKE(...) (say(__VA_ARGS__), true)
#define WAIT(...) (say(__VA_ARGS__), false)

static bool race_won(const struct ha_view *v, struct ha_plan *plan)
{
    enum lead_purpose purpose = race_purpose(v, v->name);
    uint64_t overdue_ms = 0, head_start_ms = 0, turn_ms;
    unsigned rank = 0;
    const struct ha_peer *ahead = NULL;
    char text[REASON_LEN];
    enum obstacle obstacle;
    struct ha_peer self;

    candidate_self(v, &self);
    if (!self.final && eligible_for(v, &self, LEAD_FAILOVER)) { /* any other obstacle may depend on the position */
        wake_at(plan, v->now_ms + 20);
        return WAIT(plan, REASON_election_reading_position);
    }
    if (race_awaits_candidate(v)) {
        wake_at(plan, race_candidate_due_ms(v));
        return WAIT(plan, REASON_election_awaits_candidate, v->request.candidate);
    }
    if (v->dynconf->pause && purpose == LEAD_ELECTION)
        return WAIT(plan, REASON_paused_no_election);
    if (pause_end_awaited_ms(v) != 0) {
        wake_at(plan, pause_end_awaited_ms(v));
        return WAIT(plan, REASON_election_awaits_resume);
    }
    if (self.barred && decide_failover_possible(v)) /* do not advise --unfenced when it is not needed */
        return WAIT(plan, REASON_election_awaits_failsafe_member);
    obstacle = eligibility_describe(v, &self, purpose, text);
    if (obstacle == OBSTACLE_FAILSAFE)
        return WAIT(plan, REASON_not_in_failsafe_record, text);
    if (obstacle != OBSTACLE_NONE)
        return WAIT(plan, REASON_not_eligible, text);
    assert(self.final);
    if (purpose != LEAD_ELECTION)
        return TAKE(plan, REASON_acquiring_by_request, v->request.author);

    if (v->lock.released && strcmp(v->lock.successor, v->name) == 0 && self.lsn >= v->lock.release_lsn)
        return TAKE(plan, REASON_acquiring_by_handover, v->lock.holder);
    if (v->lock.released && v->lock.successor[0] != 0 && v->now_ms < v->lock.leaderless_ms + SUCCESSOR_MS) {
        const struct ha_peer *successor = ha_view_peer(v, v->lock.successor);

        if (successor != NULL && successor->fresh && !successor->damaged) {
            wake_at(plan, v->lock.leaderless_ms + SUCCESSOR_MS);
            return WAIT(plan, REASON_election_awaits_successor, v->lock.holder, v->lock.successor);
        }
    }

    EACH_OF(v->peers, v->peers_nr, p) {
        if (p->fresh && p->final && p->primary && p->running)
            return WAIT(plan, REASON_election_primary_alive, p->name);
        if (!v->sync.active && p->fresh && (p->obstacles & OBSTACLE_BIT(OBSTACLE_DETACHING)) != 0 &&
            v->now_ms < v->lock.leaderless_ms + RACE_DETACH_MS) {
            wake_at(plan, v->lock.leaderless_ms + RACE_DETACH_MS);
            return WAIT(plan, REASON_election_awaits_detach, p->name);
        }
        if (race_awaits_restart(v, p)) {
            wake_at(plan, v->lock.leaderless_ms + RACE_RESTART_MS);
            return WAIT(plan, REASON_election_awaits_position, p->name);
        }
        if (v->now_ms < former_primary_due_ms(v, p)) {
            wake_at(plan, former_primary_due_ms(v, p));
            return WAIT(plan, REASON_election_awaits_position, p->name);
        }
        if (race_awaits_position(v, p) && v->now_ms < v->lock.free_since_ms + RACE_ANSWER_MS) {
            wake_at(plan, v->lock.free_since_ms + RACE_ANSWER_MS);
            return WAIT(plan, REASON_election_awaits_position, p->name);
        }
        if (race_awaits_position(v, p)) /* the turns begin after that wait, or the first three would coincide */
            overdue_ms = RACE_ANSWER_MS;
        if (!eligible_for(v, p, LEAD_RIVAL))
            continue;
        if (race_gives_head_start(v, &self, p))
            head_start_ms = RACE_HEAD_START_MS;
        if (eligibility_ranks_before(v, p, &self)) {
            rank++;
            if (ranking_compare_wal(p, &self) > 0)
                ahead = p;
        } else if (ranking_before(p, &self)) {
            assert((p->unfit > self.unfit || p->away) && eligibility_has_all_commits(v, &self)); /* S70 */
        }
    }
    turn_ms = (ahead != NULL ? race_behind_until_ms(v) : race_start_ms(v) + head_start_ms) + overdue_ms +
              (uint64_t)rank * RACE_RANK_MS;
    /* A better candidate may have waited for the last answer, too. It may also have seen the lock free only just before
     * its own answer, and waits for a missing one from then on. */
    if (rank > 0 && turn_ms < v->lock.answered_ms + overdue_ms + (uint64_t)rank * RACE_RANK_MS)
        turn_ms = v->lock.answered_ms + overdue_ms + (uint64_t)rank * RACE_RANK_MS;
    if (v->now_ms < turn_ms) {
        wake_at(plan, turn_ms);
        return WAIT(plan, REASON_election_outranked, ahead != NULL ? DETAIL_more_wal : DETAIL_same_position);
    }
    return TAKE(plan, REASON_acquiring_by_election);
}

void decide_race(const struct ha_view *v, struct ha_plan *plan)
{
    if (!race_won(v, plan) || decide_wal_before_election(v, plan))
        return;
    assert(!detach_pending(v) || decide_failover_ordered(v)); /* S33 */
    assert(v->own_wal.phase != OWN_WAL_DAMAGED || !v->sync.active || decide_failover_ordered(v)); /* S62 */
    plan->also |= HA_TAKE_LOCK;
    plan->lsn = v->dynconf->standby_cluster != NULL ? decide_own_lsn(v->pg) : own_wal_readable_lsn(v);
    plan->timeline = v->pg->timeline;
    plan->request_id = v->cluster.request_due ? v->request.id : 0;
    plan->override = decide_failover_ordered(v);
}
