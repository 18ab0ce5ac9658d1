/* Proves that the WAL behind this member's position can be read (own_wal.h). */

#include "pgquorum/agent/policy/own_wal.h"
#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"

#include <assert.h>
#include <sys/param.h>

enum {
    STALL_MS = 2000,
    STALL_BYTES = 1 << 20, /* stalled replay needs only a short check, since the damage is right where it stands */
    REREAD_MS = 30000,
    RESTART_MS = 5000,
    RESTARTS_MAX = 3,
    RETRY_MS = 1000,
};

static bool runs_as_standby(const struct pg_facts *pg)
{
    return pg_role_known(pg) && pg->recovery;
}

/* ---- the state ---- */

static bool invariant(const struct own_wal *w)
{
    return w->phase != OWN_WAL_DAMAGED || w->readable_lsn < w->known_lsn;
}

/* A standby that waits for the rest of a lost record shows the start of the next segment (ha_view_stranded). */
static uint64_t received_by(const struct ha_view *v, const struct ha_peer *p)
{
    uint32_t segment = v->pg->control.wal_segment_size;

    return segment == 0 || p->received_lsn % segment == 0 ? p->replayed_lsn : MAX(p->received_lsn, p->replayed_lsn);
}

/* A former primary once had all WAL of its timeline that any standby has, so their positions raise known_lsn. */
static void learn_from_standbys(struct own_wal *w, const struct ha_view *v)
{
    for (const struct ha_peer *p = v->peers; p < v->peers + v->peers_nr; p++) {
        if (p->fresh && p->running && !p->primary && p->timeline == w->timeline && p->system_id == w->system_id &&
            (p->obstacles & OBSTACLE_BIT(OBSTACLE_DIVERGED)) == 0)
            w->known_lsn = MAX(w->known_lsn, received_by(v, p));
    }
    if (w->wrote && v->lock.phase == LOCK_HELD && !v->lock.ours) {
        w->known_lsn =
            MAX(w->known_lsn, v->lock.grant_timeline == w->timeline ? v->lock.grant_lsn : v->local.led_fork_lsn);
    }
}

/* Forgets what was known about the WAL, since that holds only for one timeline of one data directory. */
static void begin_again(struct own_wal *w, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    bool same_data = pg->data == PG_DATA_USED && pg->system_id == w->system_id;

    /* After a timeline switch, received_lsn may still be that of the former timeline. */
    *w = (struct own_wal){.system_id = pg->system_id,
                          .timeline = ha_view_timeline(v),
                          .known_lsn = pg_is_open(pg) ? pg->flush_lsn : 0,
                          .wrote = pg_is_open(pg),
                          .lost = w->lost && same_data && !pg_is_open(pg),
                          .copied = w->copied && !pg_is_open(pg),
                          .contradicted = w->contradicted && same_data && !pg_is_open(pg),
                          .damage = w->damage};
}

/* Detects that this standby has replayed WAL which its primary has lost. A postmaster can recover from a crash without
 * the agent's check, and then sends different WAL for the same positions. Being ahead at a segment's end proves
 * nothing, because replay of a WAL switch gets there before the primary's flush does. */
static void observe_ahead(struct own_wal *w, const struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    const struct pg_facts *pg = v->pg;
    bool ahead = runs_as_standby(pg) && !pg->query_failing && pg->receiver_streaming && pg->latest_end_lsn != 0 &&
                 pg->latest_end_lsn < pg->replayed_lsn && pg->replayed_lsn == w->replayed_lsn && holder != NULL &&
                 holder->fresh && holder->primary && holder->timeline == pg->timeline && holder->lsn != 0 &&
                 holder->lsn < pg->replayed_lsn && v->config.replicatefrom[0] == 0 &&
                 (pg->control.wal_segment_size == 0 || pg->replayed_lsn % pg->control.wal_segment_size != 0);

    if (!ahead)
        w->ahead_ms = 0;
    else if (w->ahead_ms == 0)
        w->ahead_ms = v->now_ms;
    if (ahead && pg->query_ms >= w->ahead_ms + v->dynconf->loop_wait_ms + STALL_MS)
        w->contradicted = true;
}

static void observe(struct own_wal *w, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    uint32_t timeline = ha_view_timeline(v);

    /* A standby cluster fetches again what it lacks. */
    if (pg->data != PG_DATA_USED || v->dynconf->standby_cluster != NULL || pg->system_id != w->system_id ||
        timeline > w->timeline || pg_is_open(pg))
        begin_again(w, v);
    else if (runs_as_standby(pg) && timeline == w->timeline)
        w->known_lsn = MAX(w->known_lsn, decide_own_lsn(pg));
    if (pg->data != PG_DATA_USED || v->dynconf->standby_cluster != NULL || pg_is_open(pg))
        return;
    if (pg->run == PG_RUN_NONE && pg->control.valid && !pg->standby_signal && !pg->recovery_signal) {
        w->wrote = pg->control.state != PG_CONTROL_SHUTDOWN && !w->copied &&
                   (!v->raft.ready || v->local.led_timeline == w->timeline);
    }
    if (pg->run == PG_RUN_NONE && pg->control.valid)
        w->unrecovered = pg->control.state == PG_CONTROL_IN_PRODUCTION;
    if (v->raft.ready && v->local.led_timeline == w->timeline)
        learn_from_standbys(w, v);
    if (w->phase == OWN_WAL_DAMAGED) {
        if (runs_as_standby(pg) && pg->replayed_lsn > w->readable_lsn) /* replay has passed the damage */
            w->phase = OWN_WAL_UNREAD;
    } else if (pg->pid != w->pid) {
        w->phase = OWN_WAL_UNREAD;
    }
    if (w->phase != OWN_WAL_DAMAGED)
        w->restarts = 0;
    if (!runs_as_standby(pg) || pg->replayed_lsn != w->replayed_lsn || pg->replayed_lsn >= pg->received_lsn ||
        pg->replay_paused || pg->replay_delayed || pg->query_failing)
        w->replayed_ms = v->now_ms;
    if (runs_as_standby(pg) && !pg->query_failing && pg->receiver_streaming && timeline == w->timeline &&
        w->replayed_lsn != 0 && pg->replayed_lsn > w->replayed_lsn)
        w->followed = true;
    observe_ahead(w, v);
    w->replayed_lsn = pg->replayed_lsn;
}

static void note_damage(struct own_wal *w, const struct ha_view *v)
{
    if (w->damage.lsn != w->readable_lsn)
        memcpy(w->damage.writer, v->lock.holder, sizeof(w->damage.writer));
    w->damage.lsn = w->readable_lsn;
    w->damage.found_us = v->wall_us;
}

void own_wal_advance(struct own_wal *w, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW) {
        observe(w, v);
    } else if (e->kind == EVENT_SUCCEEDED && event_replaces_wal(e)) {
        *w = (struct own_wal){.copied = true, .damage = w->damage};
    } else if (event_is(e, EVENT_SUCCEEDED, PG_ORDER_CHECK_DIVERGENCE)) {
        /* A standby that cannot stream learns only from this check that it is ahead of the primary (S64). */
        w->contradicted = w->contradicted || (e->result->ahead && v->dynconf->standby_cluster == NULL);
    } else if (event_is(e, EVENT_BEGUN, PG_ORDER_CHECK_WAL)) {
        w->phase = w->phase == OWN_WAL_DAMAGED ? OWN_WAL_DAMAGED : OWN_WAL_UNREAD;
        w->asked_lsn = e->order->lsn_end;
        w->read_ms = e->now_ms;
        w->pid = v->pg->pid;
    } else if (event_is(e, EVENT_SUCCEEDED, PG_ORDER_CHECK_WAL) && w->asked_lsn != 0) {
        w->phase = e->result->finding == PG_FOUND_LOSSLESS ? OWN_WAL_WHOLE : OWN_WAL_DAMAGED;
        if (e->result->finding == PG_FOUND_TWIN && (w->followed || pg_checkpoint_timeline(v->pg) == w->timeline))
            w->contradicted = true; /* otherwise it may be past a fork, and need only a rewind */
        w->asked_lsn = MAX(w->asked_lsn, e->result->written_lsn);
        w->readable_lsn = e->result->lsn < w->asked_lsn ? e->result->lsn : w->asked_lsn;
        w->known_lsn = MAX(w->known_lsn, w->asked_lsn);
        if (e->result->finding == PG_FOUND_DAMAGED)
            note_damage(w, v);
        w->lost = w->lost || (w->wrote && w->phase == OWN_WAL_DAMAGED);
    } else if (event_is(e, EVENT_BEGUN, PG_ORDER_RESTART) && w->phase == OWN_WAL_DAMAGED) {
        w->restarts++;
        w->restarted_ms = e->now_ms;
    }
    assert(invariant(w));
}

/* ---- the plan ---- */

uint64_t own_wal_known_lsn(const struct ha_view *v)
{
    return MAX(v->own_wal.known_lsn, decide_own_lsn(v->pg));
}

uint64_t own_wal_readable_lsn(const struct ha_view *v)
{
    const struct own_wal *w = &v->own_wal;

    return MAX(v->pg->replayed_lsn, w->phase != OWN_WAL_UNREAD ? w->readable_lsn : 0);
}

static bool read_since(const struct ha_view *v, uint64_t since_ms)
{
    return v->own_wal.phase != OWN_WAL_UNREAD && v->own_wal.pid == v->pg->pid && v->own_wal.read_ms >= since_ms;
}

static bool read_up_to(const struct ha_view *v, struct ha_plan *plan, uint64_t lsn)
{
    uint64_t retry_ms = v->last.check_wal_failed_ms + RETRY_MS;

    if (v->last.check_wal_failed_ms != 0 && v->now_ms < retry_ms)
        wake_at(plan, retry_ms);
    else
        plan->role = HA_CHECK_WAL;
    plan->lsn = lsn;
    say(plan, REASON_checking_own_wal);
    return true;
}

bool decide_wal_before_election(const struct ha_view *v, struct ha_plan *plan)
{
    uint64_t lsn = own_wal_known_lsn(v);
    /* Only a detached standby must have checked up to its newest position. On any other the WAL receiver may still run,
     * so the position may never stand still. */
    bool detached = v->sync.active && !decide_failover_ordered(v);

    if (v->dynconf->standby_cluster != NULL || v->pg->replayed_lsn >= lsn ||
        (read_since(v, v->lock.free_since_ms) && (!detached || v->own_wal.asked_lsn >= lsn)))
        return false;
    return read_up_to(v, plan, lsn);
}

static bool release(const struct ha_view *v, struct ha_plan *plan)
{
    assert(v->own_wal.phase != OWN_WAL_UNREAD);
    decide_release(v, plan, "", 0);
    say(plan, REASON_released_wal_damaged);
    return true;
}

bool decide_wal_before_promotion(const struct ha_view *v, struct ha_plan *plan)
{
    /* A promotion that was begun must be awaited or fenced first. */
    if (ha_view_writable(v) || v->pg->replayed_lsn >= v->lock.grant_lsn)
        return false;
    if (!read_since(v, 0) || v->own_wal.asked_lsn < v->lock.grant_lsn)
        return read_up_to(v, plan, v->lock.grant_lsn);
    return own_wal_readable_lsn(v) < v->lock.grant_lsn && release(v, plan);
}

bool decide_wal_before_recovery(const struct ha_view *v, struct ha_plan *plan)
{
    const struct own_wal *w = &v->own_wal;
    const struct pg_control *control = &v->pg->control;
    uint64_t until_ms = v->crash.down_ms + CRASH_ANSWER_MS;

    if (!v->cluster.initialized || (control->valid && control->state == PG_CONTROL_SHUTDOWN))
        return false;
    if (w->phase == OWN_WAL_DAMAGED)
        return release(v, plan);
    for (const struct ha_peer *p = v->peers; p < v->peers + v->peers_nr; p++) {
        if (v->crash.down_ms != 0 && v->now_ms < until_ms && p->fresh && p->running && !p->after_crash &&
            p->replicatefrom[0] == 0) {
            plan->also |= HA_HURRY;
            wake_at(plan, until_ms);
            say(plan, REASON_crash_awaits_positions);
            return true;
        }
    }
    if (w->known_lsn == 0 || (read_since(v, v->crash.down_ms) && w->asked_lsn >= w->known_lsn))
        return false;
    /* If the check itself fails, as when pg_control is lost, another member should take over (L19). */
    if (ha_recent(v, v->last.check_wal_failed_ms) && decide_failover_possible(v)) {
        decide_release(v, plan, "", 0);
        say(plan, REASON_released_start_failed);
        return true;
    }
    return read_up_to(v, plan, w->known_lsn);
}

bool decide_wal_before_rejoin(const struct ha_view *v, struct ha_plan *plan)
{
    const struct own_wal *w = &v->own_wal;
    const struct pg_facts *pg = v->pg;
    bool unread = pg->run == PG_RUN_NONE ? w->known_lsn != 0 : runs_as_standby(pg) && pg->replayed_lsn < w->known_lsn;

    if (!w->wrote || w->lost || !unread || pg->receiver_streaming || v->lock.phase != LOCK_HELD ||
        (read_since(v, 0) && w->asked_lsn >= w->known_lsn))
        return false;
    return read_up_to(v, plan, w->known_lsn);
}

/* A member whose WAL contradicts the primary's follows no server, and is not restarted. Its tables may hold the only
 * copy of acknowledged commits, and a restart would replay both histories into them (S64). */
bool decide_wal_contradicted(const struct ha_view *v, struct ha_plan *plan)
{
    if (!v->own_wal.contradicted)
        return false;
    plan->role = v->pg->run == PG_RUN_UP ? HA_FOLLOW : HA_KEEP;
    plan->upstream = (struct pg_upstream){0};
    say(plan, REASON_ahead_of_primary, v->lock.holder);
    return true;
}

/* Whether restarts have failed to repair the WAL, because the upstream sends the same damaged bytes or no longer has
 * them. */
bool own_wal_incurable(const struct ha_view *v)
{
    const struct own_wal *w = &v->own_wal;

    return w->phase == OWN_WAL_DAMAGED && w->restarts >= RESTARTS_MAX && v->now_ms >= w->restarted_ms + RESTART_MS &&
           runs_as_standby(v->pg);
}

/* PostgreSQL ends its WAL receiver at a damaged record and starts another, but reads the same bytes again before that
 * one has replaced them. Only a restart makes it forget that it has received them. */
bool decide_wal_repair(const struct ha_view *v, struct ha_plan *plan)
{
    const struct own_wal *w = &v->own_wal;
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    uint64_t near_lsn = (w->replayed_lsn / STALL_BYTES + 2) * STALL_BYTES;

    if (v->dynconf->standby_cluster != NULL || w->replayed_ms == 0 || v->now_ms < w->replayed_ms + STALL_MS ||
        v->pg->receiver_streaming)
        return false;
    if (w->phase != OWN_WAL_DAMAGED) {
        if (read_since(v, w->replayed_ms) && v->now_ms < w->read_ms + REREAD_MS)
            return false;
        return read_up_to(v, plan, near_lsn < v->pg->received_lsn ? near_lsn : v->pg->received_lsn);
    }
    if (v->dynconf->pause || holder == NULL || !holder->fresh || !holder->primary ||
        (w->restarts > 0 && v->now_ms < w->restarted_ms + ha_backoff_ms(RESTART_MS, w->restarts)))
        return false;
    plan->role = HA_RESTART;
    say(plan, REASON_refetching_wal, holder->name);
    return true;
}
