/* Keeps a member from rejoining until its WAL has been checked for acknowledged commits that the primary lacks, and its
 * data copied if there are any. salvage.h explains the two reasons for a check, a "promise" and a "doubt". */

#include "pgquorum/agent/policy/salvage.h"
#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/hand_start.h"
#include "pgquorum/agent/policy/provenance.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_transition.h"

#include <assert.h>
#include <string.h>

enum { RECORD_MS = 5000 }; /* the history record normally follows a promotion within milliseconds */

/* ---- the winner's promise ---- */

/* Whether this candidate, at `lsn`, has all WAL of its timeline: it wrote that timeline itself, or the member that did
 * has reported a final position that is not ahead of `lsn`. */
static bool has_wal_of_primary(const struct ha_view *v, uint64_t lsn)
{
    uint32_t timeline = v->pg->timeline;

    for (const struct ha_peer *p = v->peers; p < v->peers + v->peers_nr; p++) {
        if (p->led_timeline == timeline && p->timeline == timeline && p->fresh && p->final && p->running &&
            !p->primary && p->received_lsn != 0 && p->lsn <= lsn)
            return true;
    }
    return v->local.led_here;
}

/* Standbys receive only WAL that the primary has flushed, so none has more of a timeline than the member that wrote it.
 * In a synchronous mode a voter confirms only a candidate whose position is not behind its own. */
uint64_t promise_of_election(const struct ha_view *v, uint64_t lsn)
{
    if (v->dynconf->standby_cluster != NULL)
        return 0;
    if (v->pg->timeline >= v->cluster.timeline && has_wal_of_primary(v, lsn))
        return PROMISED_ALL;
    return v->sync.active ? lsn : 0;
}

/* The position that a history record promises to the member `name`; 0 if none. A promise of all WAL does not apply to
 * the former primary, which may have commits that it never flushed, behind a page that a power cut has torn. */
static uint64_t promised_to(const struct state *s, const struct state_history *line, const char *name)
{
    uint64_t lsn = strcmp(line->holder, name) != 0 ? line->promised_lsn : 0;
    const struct state_member *member = lsn == PROMISED_ALL ? state_find_member(s, name) : NULL;

    return member != NULL && member->led_timeline == line->timeline ? 0 : lsn;
}

struct promise promise_next(const struct state *s, const char *name, uint32_t timeline, uint64_t epoch, bool reinit)
{
    struct promise next = {0};

    for (unsigned i = s->history_nr; i > 0 && s->history[i - 1].timeline >= timeline; i--) {
        const struct state_history *line = &s->history[i - 1];
        bool keeps_all = line->unsure && !reinit && strcmp(line->holder, name) != 0;
        uint64_t lsn = keeps_all ? PROMISED_ALL : promised_to(s, line, name);
        bool unsure = promised_to(s, line, name) <= line->lsn;

        if (line->epoch > epoch && lsn > line->lsn && (next.epoch == 0 || line->epoch < next.epoch))
            next = (struct promise){line->epoch, line->timeline, line->lsn, lsn, unsure};
    }
    return next;
}

/* ---- a member with older data ---- */

static void compared(struct salvage *s, const struct ha_view *v, const struct pg_result *result)
{
    enum fork_trust trust = provenance_judge_fork(&s->provenance, v, result);

    if (s->comparing_epoch != v->lock.epoch || result->finding == PG_FOUND_NOTHING)
        return;
    s->fork = (struct salvage_fork){.epoch = s->comparing_epoch,
                                    .timeline = result->own_timeline,
                                    .lsn = result->fork_lsn,
                                    .diverged = pg_found_diverged(result->finding)};
    s->fork.unproven = trust != FORK_PROVEN;
    if (trust == FORK_REWRITTEN || (s->fork.unproven && !s->fork.diverged)) {
        s->fork.lsn = 0;
        s->fork.diverged = true;
    }
    if (!s->fork.diverged && s->fork.lsn == 0)
        provenance_clear(&s->provenance, v);
}

/* A copy that was made for a promise holds the commits in doubt too. */
static void checked(struct salvage *s, const struct ha_view *v, const struct pg_result *result)
{
    if (s->begun_epoch != 0)
        s->checked_epoch = s->begun_epoch;
    if (s->begun_epoch == 0 || result->finding == PG_FOUND_MORE)
        provenance_clear(&s->provenance, v);
    if (result->finding == PG_FOUND_MORE)
        s->copied_epoch = v->lock.epoch;
    s->failed_ms = 0;
    s->failures = 0;
}

void salvage_advance(struct salvage *s, const struct ha_view *v, const struct ha_event *e)
{
    provenance_advance(&s->provenance, v, e);
    if (e->kind == EVENT_VIEW) {
        const struct ha_peer *holder = v->lock.fork_unrecorded ? ha_view_peer(v, v->lock.holder) : NULL;

        if (holder == NULL || !holder->primary)
            s->unrecorded_ms = 0;
        else if (s->unrecorded_ms == 0)
            s->unrecorded_ms = v->now_ms;
    } else if (event_is(e, EVENT_BEGUN, PG_ORDER_CHECK_DIVERGENCE)) {
        s->comparing_epoch = e->order->whole_wal ? v->lock.epoch : 0;
    } else if (event_is(e, EVENT_SUCCEEDED, PG_ORDER_CHECK_DIVERGENCE)) {
        compared(s, v, e->result);
    } else if (event_is(e, EVENT_BEGUN, PG_ORDER_SALVAGE)) {
        assert(e->order->doubt != NULL || e->order->epoch > s->checked_epoch);
        s->begun_epoch = e->order->doubt == NULL ? e->order->epoch : 0;
    } else if (event_is(e, EVENT_SUCCEEDED, PG_ORDER_SALVAGE)) {
        checked(s, v, e->result);
    } else if (event_is(e, EVENT_FAILED, PG_ORDER_SALVAGE)) {
        s->failed_ms = e->now_ms;
        s->failures++;
    }
    if (provenance_doubt(&s->provenance, v) == NULL)
        s->fork.epoch = 0;
}

bool decide_awaits_comparison(const struct ha_view *v)
{
    return decide_in_doubt(v) || hand_start_is_due(v);
}

/* A reverted site can repeat the cluster's promotion, with the same timeline ID and fork. Only the records of its
 * former primary then show that it has written other WAL. */
uint64_t salvage_records_lsn(const struct ha_view *v)
{
    const struct provenance *provenance = &v->salvage.provenance;

    if (hand_start_is_due(v))
        return v->hand_start.seen_lsn;
    if (provenance->rewritten)
        return 0;
    return decide_in_doubt(v) && provenance_written_timeline(provenance, v) != 0 ? RECORDS_LAST : 0;
}

void salvage_order(const struct ha_view *v, struct pg_order *order)
{
    const struct promise *promise = &v->local.promise;
    const struct salvage_fork *fork = &v->salvage.fork;
    const char *doubt = provenance_doubt(&v->salvage.provenance, v);

    order->kind = PG_ORDER_SALVAGE;
    if (promise->unsure)
        order->cause = doubt != NULL ? doubt : "the election went ahead without it";
    if (promise->epoch != 0) {
        order->epoch = promise->epoch;
        order->timeline = promise->timeline;
        order->lsn = promise->fork_lsn;
        order->lsn_end = promise->lsn;
        return;
    }
    order->doubt = order->cause = doubt;
    order->epoch = v->wall_us / 1000000; /* one epoch can see several such copies */
    order->timeline = fork->timeline;
    order->lsn = fork->lsn;
    order->lsn_end = PROMISED_ALL;
    order->diverged = fork->diverged;
    order->unproven = fork->unproven;
    assert(order->doubt != NULL && fork->epoch == v->lock.epoch);
}

/* ---- the plan ---- */

static bool replaces_data(const struct ha_plan *plan)
{
    return plan->role == HA_REWIND || plan->role == HA_CLONE;
}

/* A standby that starts can follow the new timeline from the fork, and PostgreSQL then removes the WAL beyond it. */
static bool changes_data(const struct ha_plan *plan)
{
    return plan->role == HA_START_STANDBY || plan->role == HA_RESTART || replaces_data(plan);
}

/* Whether the plan lets this member go on following the primary. A running standby, too, can switch to the new timeline
 * and lose the WAL beyond the fork, as long as its replay has not reached the fork. */
static bool follows(const struct ha_view *v, const struct ha_plan *plan)
{
    /* By fork_gate_holds(), also in pause. */
    bool held_back = v->pg->run != PG_RUN_NONE && decide_awaits_comparison(v);

    return v->lock.phase == LOCK_HELD && (!v->dynconf->pause || held_back) &&
           (plan->role == HA_KEEP || plan->role == HA_FOLLOW || plan->role == HA_CHECK_DIVERGENCE ||
            (plan->role == HA_STOP && plan->code == REASON_stopping_for_rewind));
}

static bool has_idle_data(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    return v->raft.ready && !v->lock.ours && !v->asked.stop && !ha_view_writable(v) && pg->order == PG_ORDER_NONE &&
           pg->data == PG_DATA_USED && !transition_sets_aside(&v->transition, v->name);
}

static const struct ha_peer *running_primary(const struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    bool runs = v->lock.phase == LOCK_HELD && holder != NULL && holder->fresh && holder->primary && holder->running;

    return runs && !decide_replaced(v) ? holder : NULL;
}

static bool is_recalled(const struct ha_view *v)
{
    return v->raft.recalled && !v->salvage.provenance.recall_ended;
}

/* Why this member must wait for a primary; REASON_none if it need not. Data on a timeline that the cluster has not
 * chosen would outrank the members that have every commit. So such data stays out of elections, unless the operator
 * wants it to lead (S86, S112). */
static enum reason awaits_primary(const struct ha_view *v)
{
    bool has_rivals = ANY_OF(v->peers, v->peers_nr, peer, !peer->witness);

    if (decide_failover_ordered(v) && v->lock.phase == LOCK_FREE)
        return REASON_none;
    if (is_recalled(v))
        return REASON_takeover_unchecked;
    if (v->salvage.provenance.promoted && has_rivals && ha_view_timeline(v) > v->local.led_timeline)
        return REASON_promoted_outside;
    return REASON_none;
}

static void decide_copy(const struct ha_view *v, struct ha_plan *plan)
{
    const struct salvage *s = &v->salvage;
    bool promised = v->local.promise.epoch != 0;

    if (!ha_backs_off(v, s->failed_ms, s->failures)) {
        plan->role = HA_SALVAGE;
        say(plan, REASON_salvage_checking, promised ? v->local.promise.timeline : s->fork.timeline);
    } else if (changes_data(plan) || v->pg->run == PG_RUN_NONE || !promised) {
        plan->role = HA_KEEP;
        if (promised || v->pg->salvage_pending[0] == '\0')
            say(plan, REASON_salvage_failed, v->pg->failure);
        else
            say(plan, REASON_commits_kept, v->pg->salvage_pending);
    }
}

static void decide_doubt(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *primary = running_primary(v);
    /* A standby can overwrite its own WAL from the archive, so it starts only if an election may need it. */
    bool needless_start =
        plan->role == HA_START_STANDBY && (v->raft.replays_past || plan->code == REASON_starting_standby);

    if (primary == NULL) {
        if (replaces_data(plan) || needless_start) {
            plan->role = HA_KEEP;
            say(plan, REASON_rejoin_awaits_new_primary);
        }
    } else if (v->salvage.fork.epoch == v->lock.epoch) {
        decide_copy(v, plan);
    } else if (ha_recent(v, v->last.other_failed_ms)) {
        plan->role = HA_KEEP;
        say(plan, REASON_comparison_failed, primary->name);
    } else {
        follow_peer(plan, HA_CHECK_DIVERGENCE, primary);
        say(plan, REASON_comparing_timelines, primary->name);
    }
    assert(!replaces_data(plan)); /* data in doubt is never rewound or replaced (S86, S112, S113) */
}

/* Without a primary the member goes on as usual, so that no failover waits. But it does not start before it can know
 * whether there is one, because a standby can overwrite its own WAL from the archive. */
static void decide_hand_start(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *primary = running_primary(v);

    if (primary == NULL) {
        if (plan->role == HA_START_STANDBY && hand_start_awaits_status(v)) {
            plan->role = HA_KEEP;
            say(plan, REASON_rejoin_awaits_new_primary);
        }
    } else if (ha_recent(v, v->last.other_failed_ms)) {
        plan->role = changes_data(plan) ? HA_KEEP : plan->role;
        say(plan, REASON_comparison_failed, primary->name);
    } else {
        follow_peer(plan, HA_CHECK_DIVERGENCE, primary);
        say(plan, REASON_checking_divergence, DETAIL_started_by_hand, primary->name);
    }
    assert(primary == NULL || !changes_data(plan)); /* S144 */
}

/* Overrides a plan that would change the data before its WAL has been checked. */
void decide_salvage(const struct ha_view *v, struct ha_plan *plan)
{
    const struct salvage *s = &v->salvage;
    bool own_primary = v->dynconf->standby_cluster == NULL;
    enum reason wait = own_primary && running_primary(v) == NULL ? awaits_primary(v) : REASON_none;

    if (!has_idle_data(v) || (plan->also & HA_FATAL) || plan->role == HA_DETACH)
        return;
    /* Another cluster's data has none of our commits. A barred member may only have missed two upgrades. */
    if (plan->code == REASON_system_id_mismatch && !transition_bars(&v->transition, v->name))
        return;
    /* The data from before a major upgrade has been converted, but not what a takeover had left behind. */
    if (!is_recalled(v) && (v->pg->system_id != v->cluster.system_id || !(changes_data(plan) || follows(v, plan))))
        return;

    if (wait != REASON_none) {
        plan->role = HA_KEEP;
        say_plain(plan, wait);
    } else if (v->local.promise.epoch != 0) {
        decide_copy(v, plan);
    } else if (decide_in_doubt(v)) {
        decide_doubt(v, plan);
    } else if (hand_start_is_due(v)) {
        decide_hand_start(v, plan);
    } else if (changes_data(plan) && s->unrecorded_ms != 0 && v->now_ms < s->unrecorded_ms + RECORD_MS) {
        plan->role = HA_KEEP;
        wake_at(plan, s->unrecorded_ms + RECORD_MS);
        say(plan, REASON_rejoin_awaits_history, v->lock.holder);
    }
    assert(v->local.promise.epoch == 0 || !changes_data(plan)); /* a promise is checked first (S64) */
}
