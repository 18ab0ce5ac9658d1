#include "decide_private.h"

#include "pgquorum/upstream.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

/* The lock is ours: PostgreSQL opens, goes on, is handed over or recovers from a crash. */

enum {
    CRASH_LOOP = 3,           /* so many crashes in a row: somebody else shall try */
    CRASH_ANSWERS_MS = 150,   /* a crash waits so long for fresh positions of all standbys, */
    CRASH_ANSWER_MS = 500,    /* and so long for that of one: a restart takes longer */
    REST_MS = 1000,           /* until a standby has replayed the rest of the WAL: some 50, more where all is slow */
    SWITCHOVER_WANTED_MS = 500, /* who would lose a slot, or has less priority, lets others come first */
    READONLY_MS = 2000,       /* without a majority: connections are made anew within a second */
};

/* ---- the lock is ours ---- */

/* The storage hangs and somebody else can do better. It outlasts the kill of PostgreSQL: processes that
 * hang in the kernel stay, and the lease must end although they do. */
bool decide_must_hand_over(const struct ha_view *v)
{
    return v->storage_stalled && decide_failover_possible(v);
}

/* Why this node, whose PostgreSQL runs or was stopped in order, should not go on as the holder; NULL: it may. A
 * crashed one is judged by its WAL first, full disk or not. So a crash loop ends after one more start, which
 * recovers all WAL, with an orderly hand-over that loses nothing; later in any case. */
const char *decide_unfit_to_hold(const struct ha_view *v)
{
    if (v->guard_dead)
        return "the guard process has died";
    if (!v->has_space && !v->pg->crashed)
        return "no space in raft.data_dir (free some)";
    if (v->pg->disk_full && !v->pg->crashed)
        return "the disk of PostgreSQL's data or WAL is full (free some)";
    if (v->watchdog_failed)
        return "the required watchdog cannot be used";
    if (v->crashes >= CRASH_LOOP && (!v->pg->crashed || v->crashes >= 2 * CRASH_LOOP))
        return "PostgreSQL crashes again and again here (see its log)";
    return NULL;
}

/* While something else than the holder's own decision is due. */
void decide_keep_lease(const struct ha_view *v, struct ha_plan *plan)
{
    if (decide_must_hand_over(v))
        plan->also |= HA_DROP;
    else if (v->ready && ha_view_holds(v))
        plan->also |= HA_HOLD;
}

/* No majority answers, so nobody may write. Reads go on meanwhile, as a standby of nobody. But a host that was frozen has
 * lost all its connections and hears in a moment that somebody else leads: a start would only hold up its rewind. */
static void start_readonly(const struct ha_view *v, struct ha_plan *plan)
{
    if (v->now_ms < v->no_quorum_ms + READONLY_MS) {
        wake_at(plan, v->no_quorum_ms + READONLY_MS);
        say(plan, "PostgreSQL is stopped; waiting for a majority of the voters to answer");
        return;
    }
    plan->role = HA_START_STANDBY;
    say(plan, "starting as readonly: too few nodes answer for a primary");
}

void decide_start_primary(const struct ha_view *v, struct ha_plan *plan, const char *why)
{
    if (!v->leased && !v->quorum && v->initialized) {
        start_readonly(v, plan);
        return;
    }
    if (!v->leased || !v->counted) {
        say(plan, "%s: waiting for the lease to be renewed", why);
        return;
    }
    if (v->now_ms >= v->fast_ms) {
        say(plan, "%s: the lease is too short to start", why);
        return;
    }
    if (v->watchdog_failed && !v->guard_dead) {
        say(plan, "%s: waiting for the required watchdog, which cannot be used (see the log above)", why);
        return;
    }
    if (!v->sync_ready) {
        plan->also |= HA_PREPARE;
        say(plan, "%s: %s", why, v->sync_waiting);
        return;
    }
    plan->role = HA_START_PRIMARY;
    say(plan, "%s", why);
}

/* The standbys lack only what PostgreSQL could not send any more, and are told that. Has one replayed it? False: it
 * is not to be waited for. */
static bool crashed_rest(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *to = NULL;

    if (v->lossless != PG_FOUND_MORE || v->rest_lsn == 0)
        return false;
    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];

        if (eligible_for(v, p, LEAD_HANDOVER) && p->after_crash && p->timeline == v->rest_timeline &&
            p->replayed_lsn >= v->rest_lsn && (to == NULL || ranking_before(p, to)))
            to = p;
    }
    if (to != NULL) {
        decide_release(v, plan, to->name, v->rest_lsn);
        say(plan, "PostgreSQL crashed; %s has got the rest of its WAL and takes over, nothing is lost", to->name);
        return true;
    }
    if (v->now_ms >= v->rest_ms + REST_MS)
        return false;
    wake_at(plan, v->rest_ms + REST_MS);
    say(plan, "PostgreSQL crashed; giving the standbys the rest of its WAL");
    return true;
}

bool decide_crash_handover(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *best = NULL;
    bool answers_missing = false;
    uint64_t answers_ms;

    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];

        if (!eligible_for(v, p, LEAD_HANDOVER))
            continue;
        if (!p->after_crash)
            answers_missing = true;
        else if (best == NULL || ranking_before(p, best))
            best = p;
    }
    answers_ms = v->crashed_ms + (best != NULL ? CRASH_ANSWERS_MS : CRASH_ANSWER_MS);
    plan->also |= HA_HURRY;
    if (v->dynconf->primary_start_timeout_ms == 0 && decide_failover_possible(v)) {
        decide_release(v, plan, "", 0);
        say(plan, "stopped PostgreSQL to fail over after a crash (primary_start_timeout is 0)");
        return true;
    }
    /* A standby may only seem to lag because its position is from before the crash. */
    if (v->dynconf->primary_start_timeout_ms == 0 && answers_missing && v->now_ms < answers_ms) {
        wake_at(plan, answers_ms);
        say(plan, "PostgreSQL crashed; checking whether a standby is within maximum_lag_on_failover");
        return true;
    }
    if (!v->dynconf->crash_handover)
        return false;
    if (v->lossless == PG_FOUND_LOSSLESS) {
        const struct ha_peer *to = ha_view_peer(v, v->lossless_for);

        if (to != NULL && eligible_for(v, to, LEAD_HANDOVER)) {
            decide_release(v, plan, to->name, v->lossless_lsn);
            say(plan, "PostgreSQL crashed; %s has all of its WAL and takes over, nothing is lost",
                to->name);
            return true;
        }
    }
    if (crashed_rest(v, plan))
        return true;
    if (v->lossless == PG_FOUND_NOTHING && answers_missing && v->now_ms < answers_ms) {
        wake_at(plan, answers_ms);
        say(plan, "PostgreSQL crashed; asking the standbys how much WAL they have");
        return true;
    }
    if (v->lossless == PG_FOUND_NOTHING && best != NULL && !v->order_failed_recently) {
        follow_peer(plan, HA_CHECK_LOSSLESS, best);
        plan->lsn = best->replayed_lsn;
        say(plan, "PostgreSQL crashed; looking whether %s has all of its WAL", best->name);
        return true;
    }
    return false;
}

static void holder_crashed(const struct ha_view *v, struct ha_plan *plan)
{
    if (decide_crash_handover(v, plan))
        return;
    if (!v->dynconf->crash_handover)
        decide_start_primary(v, plan, "starting primary after failure");
    else if (v->lossless == PG_FOUND_MORE)
        decide_start_primary(v, plan, "starting primary after failure: not shown that a standby has all of its WAL");
    else
        decide_start_primary(v, plan, "starting primary after failure: no standby is known to have all of its WAL");
}

/* S20: is nothing that was acknowledged here lost by handing over to p? Without an orderly end, after primary_stop_timeout,
 * that is known of a listed synchronous standby only. One of a quorum may lack what another has confirmed: in a switchover it
 * needs the votes of the others to take the lock, but in a failover it would ask nobody (race_request()), and in pause nobody
 * would step in for it. */
static bool loses_nothing(const struct ha_view *v, const struct ha_peer *p)
{
    bool by_votes = v->request.kind == REQUEST_SWITCHOVER && !v->dynconf->pause;

    if (v->stopped_lsn == 0)
        return v->sync_active && p->in_sync && (v->sync_quorum == 0 || by_votes);
    if (decide_other_timeline(p->timeline, v->stopped_timeline))
        return false;
    return p->lsn >= v->stopped_lsn;
}

/* Whom an operator has named to take over, whatever the former primary has that nobody else does. A primary that is open
 * again in a moment hands over without loss, so it is given that moment. */
static const struct ha_peer *ordered_successor(const struct ha_view *v)
{
    return v->now_ms >= v->request_due_ms + FAILOVER_START_MS ? yield_requested(v) : NULL;
}

static void holder_switching(const struct ha_view *v, struct ha_plan *plan)
{
    bool any = v->request.candidate[0] == 0;
    const struct ha_peer *to = NULL, *wanted = NULL;

    plan->also |= HA_HURRY;
    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];

        if ((!any && strcmp(p->name, v->request.candidate) != 0) ||
            !eligible_for(v, p, v->request.kind == REQUEST_FAILOVER ? LEAD_FAILOVER : LEAD_HANDOVER))
            continue;
        if (wanted == NULL || ranking_preferred(p, wanted))
            wanted = p;
        if (loses_nothing(v, p) && (to == NULL || ranking_before_planned(p, to)))
            to = p;
    }
    if (to != NULL && wanted != NULL && ranking_preferred(wanted, to) && v->now_ms < v->switching_since_ms + SWITCHOVER_WANTED_MS) {
        wake_at(plan, v->switching_since_ms + SWITCHOVER_WANTED_MS);
        say(plan, "switchover: waiting for %s, which has %s", wanted->name,
            to->slots_missing && !wanted->slots_missing ? "all replication slots" : "a higher failover_priority");
        return;
    }
    if (to != NULL) {
        decide_release(v, plan, to->name, v->stopped_lsn);
        say(plan, "switchover: %s %s", to->name,
            v->stopped_lsn == 0 && v->sync_quorum > 0 ? "takes over if the quorum confirms that it has everything"
                                                      : "has everything and takes over");
        return;
    }
    if (v->now_ms < v->switching_since_ms + SWITCHOVER_CATCHUP_MS) {
        wake_at(plan, v->switching_since_ms + SWITCHOVER_CATCHUP_MS);
        say(plan, "switchover: waiting for the candidate to receive the last WAL");
        return;
    }
    plan->also |= HA_CLEAR_REQUEST;
    plan->request_id = v->request.id;
    decide_start_primary(v, plan, "switchover failed: no candidate is known to have the last WAL; going on as primary");
}

static void holder_stopped(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;

    if (decide_must_hand_over(v)) {
        decide_release(v, plan, "", 0);
        say(plan, "released the lock: the storage of the data directory makes no progress");
        return;
    }
    if (decide_unfit_to_hold(v) != NULL && decide_failover_possible(v)) {
        decide_release(v, plan, "", v->stopped_lsn);
        say(plan, "released the lock: %s", decide_unfit_to_hold(v));
        return;
    }
    if (v->switching) {
        if (v->request.id != 0) {
            holder_switching(v, plan);
            return;
        }
        decide_start_primary(v, plan, "switchover was withdrawn; going on as primary");
        return;
    }
    if (v->dynconf->pause && v->restart_asked && v->quorum && !pg->standby_signal) {
        decide_start_primary(v, plan, "restarting PostgreSQL on request");
        return;
    }
    if (ordered_successor(v) != NULL) {
        decide_release(v, plan, "", 0);
        say(plan, "manual failover: %s takes over, PostgreSQL is down here", v->request.candidate);
        return;
    }
    if (v->dynconf->pause) {
        if (v->unenforced || v->leased) {
            decide_release(v, plan, "", v->stopped_lsn);
            say(plan, "PAUSE: removed leader lock because postgres is not running");
        } else {
            say(plan, "PAUSE: no action. postgres is not running and the lease has run out");
        }
        return;
    }
    if (v->start_failed_recently || (v->start_deadline_ms != 0 && v->now_ms >= v->start_deadline_ms)) {
        if (decide_failover_possible(v)) {
            decide_release(v, plan, "", v->stopped_lsn);
            say(plan, "removed leader key after trying and failing to start postgres");
            return;
        }
        if (v->start_failed_recently) {
            say(plan, "PostgreSQL failed to start; trying again, because nobody else can take over "
                      "(see its log for the cause)");
            return;
        }
    }
    if (pg->standby_signal && !v->leased && !v->quorum) {
        start_readonly(v, plan);
        return;
    }
    if (pg->standby_signal && !v->leased) {
        say(plan, "starting as readonly: waiting for the lease to be renewed");
        return;
    }
    if (pg->standby_signal) {
        plan->role = HA_START_STANDBY;
        say(plan, "starting as readonly because i had the session lock");
        return;
    }
    if (pg->crashed && v->crashed_ms != 0) {
        holder_crashed(v, plan);
        return;
    }
    decide_start_primary(v, plan, "starting as primary");
}

static void holder_switchover(const struct ha_view *v, struct ha_plan *plan)
{
    const char *action = v->request.kind == REQUEST_FAILOVER ? "manual failover" : "switchover";
    uint64_t since_ms = v->request_open_ms > v->request_due_ms ? v->request_open_ms : v->request_due_ms;
    const struct ha_peer *to;

    plan->request_id = v->request.id;
    if (v->request_missed) {
        plan->also |= HA_CLEAR_REQUEST;
        say(plan, "%s: its time has passed, for example in pause; not carried out", action);
        return;
    }
    if (v->request.leader[0] != 0 && strcmp(v->request.leader, v->name) != 0) {
        plan->also |= HA_CLEAR_REQUEST;
        say(plan, "%s: leader name does not match: %s is not the leader", action, v->request.leader);
        return;
    }
    if (strcmp(v->request.candidate, v->name) == 0) {
        plan->also |= HA_CLEAR_REQUEST;
        say(plan, "%s: %s is the leader already", action, v->name);
        return;
    }
    if (v->dynconf->pause && v->request.candidate[0] == 0) {
        plan->also |= HA_CLEAR_REQUEST;
        say(plan, "%s: possible only to a specific candidate in a paused state", action);
        return;
    }
    to = decide_candidate(v, v->request.candidate);
    if (to == NULL && v->now_ms < since_ms + CANDIDATE_ANSWER_MS) {
        plan->also |= HA_HURRY;
        wake_at(plan, since_ms + CANDIDATE_ANSWER_MS);
        say(plan, "%s: waiting for a healthy candidate", action);
        return;
    }
    if (to == NULL) {
        plan->also |= HA_CLEAR_REQUEST;
        decide_no_candidate(v, plan, action);
        return;
    }
    plan->role = HA_STOP;
    plan->checkpoint = true;
    plan->also |= HA_HURRY;
    say(plan, "%s: demoting myself, %s takes over", action, to->name);
}

static void holder_primary(const struct ha_view *v, struct ha_plan *plan)
{
    if (!v->initialized) {
        if (v->config_version == 0) {
            plan->also |= HA_STORE_CONFIG;
            say(plan, "storing the first dynamic configuration");
        } else if (v->config_bootstrapping && !v->post_bootstrap_done && v->order_failed_recently) {
            say(plan, "post_bootstrap failed (see the log above for its words): it is run again on the same database, so "
                      "it must get along with what it has done; or stop pgquorum, empty the data directory and start anew");
        } else if (v->config_bootstrapping && !v->post_bootstrap_done) {
            plan->role = HA_POST_BOOTSTRAP;
            say(plan, "running post_bootstrap");
        } else if (!v->leased || v->now_ms >= v->fast_ms) {
            /* An adopted primary needs no lease until the cluster exists, and would be killed at that moment. */
            say(plan, "founding the cluster: waiting for the lease to be renewed");
        } else {
            plan->also |= HA_SET_SYSTEM_ID;
            say(plan, "initialized a new cluster");
        }
        return;
    }
    if (decide_must_hand_over(v)) {
        plan->role = HA_FENCE;
        /* Whatever becomes of its processes, the lease is not used any more. */
        plan->also = (plan->also & ~(unsigned)HA_HOLD) | HA_DROP;
        say(plan, "stopping PostgreSQL: the storage of its data directory has made no progress for "
                  "storage_timeout, and a healthy standby can take over");
        return;
    }
    if (decide_unfit_to_hold(v) != NULL && decide_failover_possible(v) && decide_candidate(v, "") != NULL) {
        plan->role = HA_STOP;
        plan->checkpoint = true;
        say(plan, "%s: handing over to a standby", decide_unfit_to_hold(v));
        return;
    }
    if (v->request.id != 0 && v->request_due) {
        holder_switchover(v, plan);
        return;
    }
    if (v->restart_asked && (!v->leased || (v->watchdog_failed && !v->guard_dead))) {
        say(plan, "restarting PostgreSQL on request: waiting for %s",
            v->leased ? "the required watchdog, which cannot be used" : "the lease to be renewed");
        return;
    }
    if (v->restart_asked) {
        plan->role = HA_RESTART;
        say(plan, "restarting PostgreSQL on request");
        return;
    }
    if (v->guard_dead)
        say(plan, "the guard process has died and no standby can take over: start pgquorum anew, nobody "
                  "would stop PostgreSQL if this process died");
    else if (v->pg->disk_full)
        say(plan, "the disk of PostgreSQL's data or WAL is full and no standby can take over: free some space");
    else if (decide_unfit_to_hold(v) != NULL && !v->dynconf->pause)
        say(plan, "%s, and no standby can take over", decide_unfit_to_hold(v));
    else
        say(plan, "no action. I am (%s), the leader with the lock", v->name);
}

/* The lock was taken without one, to start a primary or to lead a standby cluster; or a promotion that failed has perhaps
 * used it. */
static bool number_is_missing(const struct ha_view *v)
{
    return v->reserved_timeline <= v->pg->timeline;
}

/* Why the lock is given back instead of promoting; NULL: nothing speaks against it. */
static const char *unfit_to_promote(const struct ha_view *v)
{
    if (v->watchdog_failed && !v->guard_dead)
        return "Not promoting self because watchdog could not be activated";
    if (v->promote_failed_recently)
        return "released the lock: the promotion failed (pre_promote, or see the log above)";
    if (v->paused_before)
        return "PAUSE: released the lock: the cluster was paused already when this node took it, and nobody had ordered it to";
    return NULL;
}

static void holder_standby(const struct ha_view *v, struct ha_plan *plan)
{
    const char *why = unfit_to_promote(v);
    bool anew = why == NULL && number_is_missing(v);

    if (!v->leased && !v->quorum && v->restart_asked) { /* needs no lease: it stays read-only */
        plan->role = HA_RESTART;
        say(plan, "restarting PostgreSQL on request");
        return;
    }
    if (!v->leased && !v->quorum) {
        say(plan, "no action. I am (%s), readonly until a majority of the voters answers", v->name);
        return;
    }
    if (!v->leased || !v->counted || v->now_ms >= v->fast_ms) {
        say(plan, "got the lock; promoting as soon as the lease is confirmed");
        return;
    }
    if ((why != NULL || anew) && ha_view_writable(v)) {
        plan->role = HA_STOP;
        say(plan, "stopping PostgreSQL before the lock is released: it may be opening by an order of an earlier agent");
        return;
    }
    if (v->promote_failed_recently && decide_release_loses_handover(v)) {
        say(plan, "the promotion failed; keeping the leader lock because no other member has all WAL of the handover");
        return;
    }
    if (why != NULL) {
        decide_release(v, plan, "", 0);
        say(plan, "%s", why);
        return;
    }
    if (anew) {
        decide_release(v, plan, v->name, decide_own_lsn(v->pg));
        say(plan, "taking the lock anew, for a number of the new timeline");
        return;
    }
    if (!v->sync_ready) {
        plan->also |= HA_PREPARE | HA_HURRY;
        say(plan, "got the lock; %s", v->sync_waiting);
        return;
    }
    plan->role = HA_PROMOTE;
    say(plan, "promoted self to leader by acquiring session lock");
}

void decide_as_holder(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;

    plan->also |= HA_HOLD;
    if (pg->data == PG_DATA_UNKNOWN) {
        say(plan, "looking at the data directory");
    } else if (pg->data == PG_DATA_UNREADABLE && pg->run != PG_RUN_NONE) {
        say(plan, "going on with the running server, but the data directory cannot be used: %s",
            pg->data_errmsg);
    } else if (pg->data == PG_DATA_UNREADABLE) {
        decide_release(v, plan, "", 0);
        say(plan, "released the lock: the data directory cannot be used: %s", pg->data_errmsg);
    } else if (pg->data != PG_DATA_USED && v->initialized) {
        decide_release(v, plan, "", 0);
        say(plan, "released leader key voluntarily as data dir empty and currently leader");
    } else if (v->dynconf->standby_cluster != NULL) {
        decide_as_standby_leader(v, plan);
    } else if (pg->data != PG_DATA_USED && v->config_version == 0) {
        plan->also |= HA_STORE_CONFIG;
        plan->bootstrap = true;
        say(plan, "storing the first dynamic configuration");
    } else if (pg->data != PG_DATA_USED) {
        if (v->order_failed_recently) {
            decide_release(v, plan, "", 0);
            say(plan, "released the lock: the bootstrap failed, see the log above for its words");
        } else if (v->leased) {
            plan->role = HA_INITDB;
            say(plan, "bootstrapping a new cluster");
        } else {
            say(plan, "bootstrapping: waiting for the lease");
        }
    } else if (pg->run == PG_RUN_NONE) {
        holder_stopped(v, plan);
    } else if (pg->run != PG_RUN_UP) {
        say(plan, "PostgreSQL is still starting up or stopping");
        if (pg->run == PG_RUN_STOPPING) { /* the stop that was ordered has timed out */
            plan->role = HA_STOP_IMMEDIATE;
            say(plan, "PostgreSQL does not stop in time: stopping it at once");
        }
        if (v->start_deadline_ms != 0 && v->now_ms >= v->start_deadline_ms)
            say(plan, "primary start has timed out, but continuing to wait because failover is not possible");
    } else if (pg->recovery) {
        holder_standby(v, plan);
    } else {
        holder_primary(v, plan);
    }
}

/* The lock is ours by the log, but the guard's page does not name this epoch (a reboot) or says it was
 * released: never renew it, give it back, compete anew (design section 4, Release). */
void decide_as_forgetful_holder(const struct ha_view *v, struct ha_plan *plan)
{
    if (ha_view_writable(v)) {
        plan->role = HA_FENCE;
        say(plan, "stopping PostgreSQL: the lock is from before a restart and its lease is not known here");
        return;
    }
    if (v->page_epoch == v->epoch)
        say(plan, "releasing the lock");
    else
        say(plan, "releasing the lock of an earlier life, to compete anew");
    decide_release(v, plan, "", 0);
}

/* Sealed under our name: never renewed again; free at once, since nothing writable is left. */
void decide_sealed_holder(const struct ha_view *v, struct ha_plan *plan)
{
    plan->also |= HA_DROP;
    if (ha_view_writable(v) && decide_left_alone(v)) {
        say(plan, "PAUSE: continue to run as primary without lock: an operator had it taken away");
        return;
    }
    if (ha_view_writable(v)) {
        plan->role = HA_FENCE;
        say(plan, "stopping PostgreSQL: the other nodes have taken the lock away");
        return;
    }
    decide_release(v, plan, "", v->stopped_lsn);
    say(plan, "released the lock that the other nodes took away");
}
