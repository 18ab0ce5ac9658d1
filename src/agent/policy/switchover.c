#include "pgquorum/agent/policy/switchover.h"
#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/restart.h"
#include "pgquorum/agent/policy/wal_speed.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>

enum { SWITCHOVER_WANTED_MS = 500 };   /* for a preferred candidate to get the last WAL, when another one has it */
enum { SWITCHOVER_SLOTS_MS = 2000 };   /* for the candidate's copies of slots to catch up, while clients still write */
enum { SWITCHOVER_LAG_MS = 15000 };    /* likewise for its lag to fall; the API waits 20 seconds for the outcome */
enum { SWITCHOVER_REPLAY_MS = 10000 }; /* likewise for its replay */
enum { SWITCHOVER_MEASURE_MS = 2000 }; /* for the candidate to report the present speed of its replay */
enum { SWITCHOVER_REPORT_MS = 2000 };  /* for the candidate to report the last WAL, however long the stop took */

static bool invariant(const struct switchover *s, const struct ha_view *v)
{
    if (switchover_begun(s))
        return s->request_id != 0;
    return s->phase == SWITCHOVER_IDLE ? !v->cluster.request_due : s->request_id == v->request.id;
}

static void note_request(struct switchover *s, const struct ha_view *v)
{
    uint64_t at_us = v->request.scheduled_at_us;

    if (s->request_id != v->request.id) {
        s->request_id = v->request.id;
        s->due_ms = v->now_ms;
        s->open_ms = s->lag_ms = 0;
        if (at_us != 0 && schedule_missed(at_us, v->wall_us, v->dynconf->loop_wait_ms))
            s->missed_id = s->request_id;
    }
    if (s->open_ms == 0 && v->pg->run == PG_RUN_UP && !v->pg->recovery)
        s->open_ms = v->now_ms;
}

/* A switchover ends when PostgreSQL runs again. A failed start ends it too, so that another member may take
 * over (L6). */
static bool ends(const struct ha_view *v, const struct ha_event *e)
{
    return event_started(e) || event_is(e, EVENT_FAILED, PG_ORDER_START_PRIMARY) ||
           (e->kind == EVENT_EXECUTED && v->pg->run == PG_RUN_UP && v->pg->order == PG_ORDER_NONE);
}

void switchover_advance(struct switchover *s, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW && v->cluster.request_due)
        note_request(s, v);
    if (!switchover_begun(s) || ends(v, e)) {
        s->phase = switchover_missed(s) ? SWITCHOVER_MISSED : SWITCHOVER_DUE;
        if (!v->cluster.request_due)
            s->phase = SWITCHOVER_IDLE;
    }
    if (e->kind == EVENT_EXECUTED && s->phase == SWITCHOVER_DUE && v->lock.ours && decide_lagging_candidate(v) != NULL)
        s->lag_ms = v->now_ms;
    if (event_is(e, EVENT_BEGUN, PG_ORDER_STOP) && e->request_id != 0) {
        assert(e->request_id == s->request_id && !switchover_missed(s));
        s->phase = SWITCHOVER_STOPPING;
        s->stop_ms = v->now_ms;
    }
    if (e->kind == EVENT_VIEW && s->phase == SWITCHOVER_STOPPING && v->pg->run == PG_RUN_NONE &&
        v->pg->order == PG_ORDER_NONE) {
        s->phase = SWITCHOVER_HANDING_OVER;
        s->down_ms = v->now_ms;
    }
    if (e->kind == EVENT_VIEW && s->phase == SWITCHOVER_HANDING_OVER && !v->lock.ours)
        s->phase = SWITCHOVER_RELEASED;
    assert(invariant(s, v));
}

/* ---- the plan ---- */

/* The end of a wait for the candidate's slots or replay. A candidate that has just received a batch job's WAL has the
 * most to replay, so these waits begin anew when its lag has fallen. But they end before the wait for the lag does, or
 * a brief lag at that time would cancel the request. */
static uint64_t readiness_deadline_ms(const struct switchover *s, uint64_t since_ms, uint64_t wait_ms)
{
    enum { MARGIN_MS = 3000 };

    return MIN(MAX(since_ms, s->lag_ms) + wait_ms, since_ms + SWITCHOVER_LAG_MS - MARGIN_MS);
}

/* A primary that is less fit than the candidate must leave, however long that takes (L31). */
static bool replay_is_too_long(const struct ha_view *v, const struct ha_peer *to)
{
    uint32_t limit_ms = v->dynconf->maximum_replay_on_switchover_ms;

    return limit_ms != 0 && wal_replay_ms(to) > limit_ms && v->local.unfit <= to->unfit;
}

/* A promotion replays all WAL first, while nobody can write. Returns true if the switchover waits for the candidate's
 * replay, or is refused. */
static bool awaits_replay(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *to, uint64_t since_ms)
{
    bool too_long = replay_is_too_long(v, to);
    uint64_t until_ms =
        readiness_deadline_ms(&v->switchover, since_ms, too_long ? SWITCHOVER_MEASURE_MS : SWITCHOVER_REPLAY_MS);

    if (v->request.kind != REQUEST_SWITCHOVER || v->pg->disk_full || !wal_replay_is_behind(to))
        return false;
    if (v->now_ms < until_ms) {
        wake_at(plan, until_ms);
        say(plan, REASON_request_awaits_replay, "switchover", to->name);
        return true;
    }
    if (too_long) {
        plan->also |= HA_CLEAR_REQUEST;
        say(plan, REASON_switchover_replay_too_long, to->name, (unsigned)howmany(wal_replay_ms(to), 1000));
    }
    return too_long;
}

/* Decides on a due request while the holder's PostgreSQL still runs: rejects it, waits for the candidate, or stops
 * PostgreSQL. */
void decide_switchover(const struct ha_view *v, struct ha_plan *plan)
{
    const char *action = v->request.kind == REQUEST_FAILOVER ? "manual failover" : "switchover";
    uint64_t since_ms = v->switchover.open_ms > v->switchover.due_ms ? v->switchover.open_ms : v->switchover.due_ms;
    uint64_t slots_ms = readiness_deadline_ms(&v->switchover, since_ms, SWITCHOVER_SLOTS_MS);
    const struct ha_peer *to, *lagging;

    plan->request_id = v->request.id;
    if (switchover_missed(&v->switchover)) {
        plan->also |= HA_CLEAR_REQUEST;
        say(plan, REASON_request_missed, action);
        return;
    }
    if (v->request.leader[0] != 0 && strcmp(v->request.leader, v->name) != 0) {
        plan->also |= HA_CLEAR_REQUEST;
        say(plan, REASON_request_leader_mismatch, action, v->request.leader);
        return;
    }
    if (strcmp(v->request.candidate, v->name) == 0) {
        plan->also |= HA_CLEAR_REQUEST;
        say(plan, REASON_request_already_leader, action, v->name);
        return;
    }
    if (v->dynconf->pause && v->request.candidate[0] == 0) {
        plan->also |= HA_CLEAR_REQUEST;
        say(plan, REASON_request_needs_candidate, action);
        return;
    }
    to = decide_candidate(v, v->request.candidate);
    if (to == NULL && v->now_ms < since_ms + CANDIDATE_ANSWER_MS) {
        plan->also |= HA_HURRY;
        wake_at(plan, since_ms + CANDIDATE_ANSWER_MS);
        say(plan, REASON_request_awaits_candidate, action);
        return;
    }
    lagging = decide_lagging_candidate(v);
    if (lagging != NULL && v->now_ms < since_ms + SWITCHOVER_LAG_MS) {
        plan->also |= HA_HURRY;
        wake_at(plan, since_ms + SWITCHOVER_LAG_MS);
        say(plan, REASON_request_awaits_lag, action, lagging->name);
        return;
    }
    if (to == NULL) {
        plan->also |= HA_CLEAR_REQUEST;
        decide_no_candidate(v, plan, action);
        return;
    }
    if (to->slots_trailing && v->now_ms < slots_ms) {
        plan->also |= HA_HURRY;
        wake_at(plan, slots_ms);
        say(plan, REASON_request_awaits_slots, action, to->name);
        return;
    }
    if (awaits_replay(v, plan, to, since_ms))
        return;
    plan->role = HA_STOP;
    plan->checkpoint = true;
    plan->also |= HA_HURRY;
    say(plan, REASON_demoting, action, to->name);
}

/* Whether a handover to `p` loses no acknowledged commit (S20). Without a clean shutdown, as after
 * primary_stop_timeout, that is known only of a synchronous standby. In quorum mode that standby may lack what another
 * has confirmed. In a switchover this is safe, because it needs the others' votes to take the lock. But in a failover
 * it would ask no other member (race_request()), and in pause none would take over in its place. */
static bool loses_nothing(const struct ha_view *v, const struct ha_peer *p)
{
    bool by_votes = v->request.kind == REQUEST_SWITCHOVER && !v->dynconf->pause;

    if (v->last.stopped.lsn == 0)
        return v->sync.active && p->in_sync && (v->sync.quorum == 0 || by_votes);
    return last_wal_share(&v->last.stopped, p) != LACKS_COMMITS;
}

static uint64_t catchup_deadline_ms(const struct switchover *s)
{
    uint64_t usual_ms = s->stop_ms + SWITCHOVER_CATCHUP_MS, earliest_ms = s->down_ms + SWITCHOVER_REPORT_MS;

    return usual_ms > earliest_ms ? usual_ms : earliest_ms;
}

/* Whether the shutdown has sent its checkpoint to another member, and may have disconnected `p`. If `p` took over
 * without that record, the former primary would need a rewind. */
static bool was_passed_over(const struct ha_view *v, const struct ha_peer *p)
{
    const struct ha_peer *successor = ha_view_peer(v, v->senders.successor);

    return successor != NULL && successor != p && eligible_for(v, successor, LEAD_HANDOVER) &&
           !ranking_preferred(p, successor);
}

static const char *advantage_of(const struct ha_peer *preferred, const struct ha_peer *other)
{
    if (preferred->unfit < other->unfit)
        return DETAIL_fitter;
    if (other->slots_missing && !preferred->slots_missing)
        return DETAIL_all_slots;
    if (other->outside_home && !preferred->outside_home)
        return DETAIL_same_site;
    if (preferred->priority == other->priority && wal_replay_is_behind(other))
        return DETAIL_shorter_replay;
    return DETAIL_higher_priority;
}

/* After PostgreSQL has stopped, releases the lock to a candidate that has all WAL, or waits for one. Returns false, and
 * drops the request, if none has caught up in time. */
bool decide_switchover_release(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *to = NULL, *wanted = NULL;
    uint64_t wanted_ms;
    bool poor_choice;

    plan->also |= HA_HURRY;
    /* After an unclean shutdown, as when a full disk fails the checkpoint, no walsender has sent the last WAL. */
    if (v->last.stopped.lsn == 0 && decide_crash_handover(v, plan))
        return true;
    EACH_OF(v->peers, v->peers_nr, p) {
        if (!decide_may_succeed(v, p) || (!decide_has_named_successor(v) && was_passed_over(v, p)))
            continue;
        if (wanted == NULL || ranking_preferred(p, wanted))
            wanted = p;
        if (loses_nothing(v, p) && (to == NULL || ranking_before_planned(p, to)))
            to = p;
    }
    poor_choice = to != NULL && (to->unfit != 0 || wal_replay_ms(to) > SWITCHOVER_REPORT_MS);
    wanted_ms = v->switchover.down_ms + (poor_choice ? SWITCHOVER_REPORT_MS : SWITCHOVER_WANTED_MS);
    if (to != NULL && wanted != NULL && ranking_preferred(wanted, to) && v->now_ms < wanted_ms) {
        wake_at(plan, wanted_ms);
        say(plan, REASON_switchover_awaits_preferred, wanted->name, advantage_of(wanted, to));
        return true;
    }
    if (to != NULL) {
        decide_release(v, plan, to->name, v->last.stopped.lsn);
        if (v->last.stopped.lsn == 0 && v->sync.quorum > 0)
            say(plan, REASON_switchover_needs_quorum, to->name);
        else
            say(plan, REASON_switchover_handover, to->name);
        return true;
    }
    if (v->now_ms < catchup_deadline_ms(&v->switchover)) {
        wake_at(plan, catchup_deadline_ms(&v->switchover));
        say(plan, REASON_switchover_awaits_wal);
        return true;
    }
    plan->also |= HA_CLEAR_REQUEST;
    plan->request_id = v->request.id;
    return false;
}
