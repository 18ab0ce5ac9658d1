#include "pgquorum/agent/policy/crash_handover.h"
#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/switchover.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/policy/wal_speed.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <string.h>

enum {
    STEADY_MS = 60000,      /* a server that ran this long is not in a crash loop */
    CRASH_ANSWERS_MS = 150, /* a crash waits so long for fresh positions of all standbys, and CRASH_ANSWER_MS for one */
    REST_MS = 1000,         /* the wait for a standby to replay the WAL tail, which usually takes about 50 ms */
    RESTART_MS = 2000,      /* what a recovery in place costs at most, apart from its replay */
};

/* A handover loses nothing only if the check is about one named standby, and the server has accepted no writes
 * since (S20). */
static bool invariant(const struct crash_handover *c, const struct ha_view *v)
{
    return c->phase <= CRASH_DOWN ? (c->phase == CRASH_DOWN) == (c->down_ms != 0)
                                  : c->standby[0] != 0 && !pg_is_open(v->pg);
}

static void reset(struct crash_handover *c)
{
    c->phase = c->down_ms != 0 ? CRASH_DOWN : CRASH_IDLE;
}

static bool holder_leaves(const struct ha_view *v)
{
    return v->asked.stop || v->hang.killed || switchover_begun(&v->switchover) || v->handover.phase != HANDOVER_IDLE;
}

static void observe(struct crash_handover *c, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    /* Even a requested stop may leave WAL that no standby has (stop_handover.c). */
    bool down = pg->crashed || (holder_leaves(v) && v->lock.ours && pg->run == PG_RUN_NONE);

    if (down && c->down_ms == 0) {
        c->down_ms = v->now_ms;
        c->in_a_row += pg->crashed;
    } else if (!down) {
        c->down_ms = 0;
    }
    if (pg->run != PG_RUN_UP || c->up_since_ms == 0)
        c->up_since_ms = v->now_ms;
    if (v->now_ms - c->up_since_ms >= STEADY_MS || !v->lock.ours)
        c->in_a_row = 0;
    /* A backend's crash also ends the status query, and the files can be read before the server refuses sessions. So
     * the last answer counts until the next is overdue. */
    if (pg_is_open(pg) && pg->query_ms >= pg->files_ms)
        c->no_consumer_ahead = !crash_consumer_may_be_ahead(v);
    else if (pg_is_open(pg) && (pg->query_ms == 0 || candidate_query_broken(v)))
        c->no_consumer_ahead = false;
    if (c->phase <= CRASH_DOWN || pg_is_open(pg))
        reset(c);
    else if (c->phase == CRASH_SENDING_TAIL && (!down || !v->lock.ours))
        c->phase = CRASH_UNPROVEN;
    assert(invariant(c, v));
}

static void checked(struct crash_handover *c, const struct ha_event *e)
{
    const struct pg_result *r = e->result;

    c->phase = CRASH_UNPROVEN;
    c->end_lsn = e->kind == EVENT_SUCCEEDED ? r->lsn : 0;
    if (e->kind == EVENT_SUCCEEDED && r->finding == PG_FOUND_LOSSLESS) {
        c->phase = CRASH_LOSSLESS;
    } else if (e->kind == EVENT_SUCCEEDED && r->rest.len > 0) {
        c->phase = CRASH_SENDING_TAIL;
        c->tail = (struct final_position){r->rest.timeline, r->rest.lsn + r->rest.len, .needs_replay = true};
        c->tail_ms = e->now_ms;
    }
}

void crash_handover_advance(struct crash_handover *c, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW) {
        observe(c, v);
    } else if (event_started(e)) {
        reset(c);
    } else if (event_is(e, EVENT_BEGUN, PG_ORDER_CHECK_LOSSLESS)) {
        assert(c->phase == CRASH_DOWN);
        c->phase = CRASH_CHECKING;
        memcpy(c->standby, e->order->upstream.name, sizeof(c->standby));
        c->standby_lsn = e->order->lsn_end;
    } else if (e->operation == PG_ORDER_CHECK_LOSSLESS && c->phase == CRASH_CHECKING) {
        checked(c, e);
    }
}

/* ---- the plan ---- */

/* A crashed primary that can recover in place does not hand over to a less fit standby (S70). Nor does it to
 * one whose replay would take longer than that recovery, while another standby has caught up. */
static bool recovery_is_better(const struct ha_view *v, const struct ha_peer *p)
{
    bool is_slower = wal_replay_ms(p) > crash_recovery_ms(v) + RESTART_MS &&
                     ANY_OF(v->peers, v->peers_nr, other, other->sync_usable && !wal_replay_is_behind(other));

    return !holder_leaves(v) && (crash_successor_is_less_fit(v, p) || is_slower);
}

static bool may_take_over(const struct ha_view *v, const struct ha_peer *p)
{
    return decide_may_succeed(v, p) && !recovery_is_better(v, p);
}

/* No handover loses WAL, so fitness (S70) and the site (S84) count for more than the position. */
static bool better_successor(const struct ha_peer *a, const struct ha_peer *b)
{
    if (a->unfit != b->unfit)
        return a->unfit < b->unfit;
    return a->away != b->away ? b->away : ranking_before(a, b);
}

/* The standby that was chosen first gets time to replay the WAL tail, before a worse but faster one takes over. */
static bool waits_for_first_choice(const struct ha_view *v, const struct ha_peer *p)
{
    const struct ha_peer *first = ha_view_peer(v, v->crash.standby);

    if (first == NULL)
        return false;
    if (p->unfit > first->unfit)
        return v->now_ms < v->crash.tail_ms + REST_MS;
    return p->away && !first->away && v->now_ms < v->crash.tail_ms + REST_MS / 2;
}

/* The standbys lack only the WAL tail, which this node sends with its status. This hands over to a standby that has
 * replayed the tail, or waits for one. Returns false if there is nothing to wait for, or the time is up. */
static bool crashed_rest(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *to = NULL;

    if (v->crash.phase != CRASH_SENDING_TAIL)
        return false;
    EACH_OF(v->peers, v->peers_nr, p) {
        if (may_take_over(v, p) && p->after_crash && last_wal_share(&v->crash.tail, p) != LACKS_COMMITS &&
            !waits_for_first_choice(v, p) && (to == NULL || better_successor(p, to)))
            to = p;
    }
    if (to != NULL) {
        decide_release(v, plan, to->name, v->crash.tail.lsn);
        say(plan, REASON_crash_handover_with_tail, to->name);
        return true;
    }
    if (v->now_ms >= v->crash.tail_ms + REST_MS)
        return false;
    wake_at(plan, v->crash.tail_ms + REST_MS);
    say(plan, REASON_crash_sending_tail);
    return true;
}

/* The best standby that has answered since PostgreSQL went down, and until when others are awaited (0: none is). */
static const struct ha_peer *best_answer(const struct ha_view *v, uint64_t *ret_until_ms)
{
    const struct ha_peer *best = NULL, *silent = NULL;

    EACH_OF(v->peers, v->peers_nr, p) {
        if (!may_take_over(v, p))
            continue;
        if (!p->after_crash && (silent == NULL || p->unfit < silent->unfit))
            silent = p;
        if (p->after_crash && (best == NULL || better_successor(p, best)))
            best = p;
    }
    if (silent == NULL)
        *ret_until_ms = 0;
    else if (best == NULL || silent->unfit < best->unfit)
        *ret_until_ms = v->crash.down_ms + CRASH_ANSWER_MS;
    else
        *ret_until_ms = v->crash.down_ms + CRASH_ANSWERS_MS;
    return best;
}

/* Plans the next step: wait for the standbys' positions, check the local WAL against the best one, and release the lock
 * to it. Returns false if no handover without loss is possible. */
static bool hand_over_lossless(const struct ha_view *v, struct ha_plan *plan)
{
    uint64_t answers_ms;
    const struct ha_peer *best = best_answer(v, &answers_ms);

    if (v->crash.phase == CRASH_LOSSLESS) {
        const struct ha_peer *to = ha_view_peer(v, v->crash.standby);

        if (to != NULL && may_take_over(v, to)) {
            decide_release(v, plan, to->name, v->crash.standby_lsn);
            say(plan, REASON_crash_handover, to->name);
            return true;
        }
    }
    if (crashed_rest(v, plan))
        return true;
    if (v->crash.phase <= CRASH_DOWN && v->now_ms < answers_ms) {
        wake_at(plan, answers_ms);
        say(plan, REASON_crash_awaits_positions);
        return true;
    }
    if (v->crash.phase <= CRASH_DOWN && best != NULL && !ha_recent(v, v->last.other_failed_ms)) {
        follow_peer(plan, HA_CHECK_LOSSLESS, best);
        plan->lsn = best->replayed_lsn;
        say(plan, REASON_crash_checking_wal, best->name);
        return true;
    }
    return false;
}

/* Whether every standby lacks more than a WAL tail. The check would then read all of that WAL in vain. */
static bool tail_is_too_long(const struct ha_view *v)
{
    EACH_OF(v->peers, v->peers_nr, p) {
        if (may_take_over(v, p) && (!p->after_crash || p->lsn + WAL_REST_MAX >= v->pg->flush_lsn))
            return false;
    }
    return true;
}

bool decide_crash_handover(const struct ha_view *v, struct ha_plan *plan)
{
    uint64_t answers_ms;

    (void)best_answer(v, &answers_ms);
    plan->also |= HA_HURRY;
    /* Neither killing a hung server nor a switchover may lose commits, whatever the settings for crashes are. */
    if (v->hang.killed || switchover_begun(&v->switchover))
        return hand_over_lossless(v, plan);
    if (v->dynconf->primary_start_timeout_ms == 0 && decide_failover_possible(v)) {
        decide_release(v, plan, "", 0);
        say(plan, REASON_crash_failover);
        return true;
    }
    /* A standby may only seem to lag because its position is from before the crash. */
    if (v->dynconf->primary_start_timeout_ms == 0 && v->now_ms < answers_ms) {
        wake_at(plan, answers_ms);
        say(plan, REASON_crash_checking_lag);
        return true;
    }
    if (!v->dynconf->crash_handover)
        return false;
    if (holder_leaves(v))
        return hand_over_lossless(v, plan);
    if (tail_is_too_long(v) && decide_crash_election(v, plan))
        return true;
    return hand_over_lossless(v, plan) || decide_crash_election(v, plan);
}

bool decide_shutdown_handover(const struct ha_view *v, struct ha_plan *plan)
{
    plan->also |= HA_HURRY;
    if (v->crash.down_ms == 0 || !hand_over_lossless(v, plan))
        return false;
    if (plan->also & HA_RELEASE)
        say(plan, REASON_stop_handover, plan->successor);
    else
        say(plan, REASON_stop_awaits_checkpoint);
    return true;
}
