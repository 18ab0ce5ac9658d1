#include "pgquorum/agent/policy/survivor_wal.h"

#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <string.h>

enum { QUIET_MS = 2000 }; /* without progress */

/* ---- the survivor ---- */

/* It streams from nobody, so the former primary gets no confirmation from it, and its position stands still (S33). */
bool survivor_wal_is_offered(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    bool is_sound = v->own_wal.phase != OWN_WAL_DAMAGED && !v->own_wal.contradicted && v->local.unfit == 0 &&
                    !decide_in_doubt(v) && !hand_start_is_marked(&v->hand_start) && !ha_view_outdated(v);

    if (!v->raft.ready || !pg_role_known(pg) || !pg->recovery || pg->query_failing || pg->receiver_streaming)
        return false;
    return is_sound && !detach_pending(v) && v->local.led_timeline < pg->timeline &&
           v->rejoin.phase == REJOIN_STANDBY && !pg_found_diverged(v->rejoin.divergence);
}

/* ---- the winner ---- */

/* An operator's failover, a takeover and a restore may be meant to give WAL up. */
static bool is_about_to_win(const struct ha_view *v)
{
    bool follows_takeover = v->raft.generation > 1 && v->lock.grant_lsn == 0;
    struct ha_peer self;

    if (follows_takeover || v->transition.heir[0] != '\0' || v->cluster.request_due || v->sync.primary)
        return false;
    candidate_self(v, &self);
    return eligible_for(v, &self, LEAD_ELECTION) && eligibility_has_all_commits(v, &self);
}

static bool is_survivor(const struct ha_peer *p)
{
    return p->counts && p->fresh && p->running && !p->primary;
}

/* Its position is final if it has left the former primary. */
static bool has_left_former(const struct ha_view *v, const struct ha_peer *p)
{
    return (p->obstacles & OBSTACLE_BIT(OBSTACLE_DETACHING)) == 0 && (!p->streaming || same_text(p->upstream, v->name));
}

static bool could_confirm(const struct ha_view *v, const struct ha_peer *p)
{
    return is_survivor(p) && has_left_former(v, p) && !p->damaged && p->timeline == v->pg->timeline &&
           p->lsn <= decide_own_lsn(v->pg) && (p->obstacles & OBSTACLE_BIT(OBSTACLE_DIVERGED)) == 0;
}

/* One standby is enough, so this is the one that is ahead by the least. */
static const struct ha_peer *best_source(const struct ha_view *v)
{
    const struct ha_peer *best = NULL;

    EACH_OF(v->peers, v->peers_nr, p) {
        bool is_ahead = p->timeline == v->pg->timeline && p->lsn > decide_own_lsn(v->pg);

        if (is_survivor(p) && p->offers_wal && is_ahead && p->address.host[0] != '\0' &&
            (best == NULL || p->lsn < best->lsn))
            best = p;
    }
    return best;
}

static void seek(struct survivor_wal *w, const struct ha_view *v)
{
    const struct ha_peer *source = best_source(v);
    bool is_needless = !v->sync.needs_standby || ANY_OF(v->peers, v->peers_nr, p, could_confirm(v, p));

    if (!is_needless && source != NULL) {
        w->phase = SURVIVOR_FETCHING;
        memcpy(w->source, source->name, sizeof(w->source));
        w->goal_lsn = source->lsn;
        w->progress_ms = v->now_ms;
    } else if (is_needless || !ANY_OF(v->peers, v->peers_nr, p, is_survivor(p) && !has_left_former(v, p))) {
        w->phase = SURVIVOR_OVER;
    }
}

/* A standby connects only when it has replayed its own WAL. PostgreSQL 12 restarts to follow another server. */
static void fetch(struct survivor_wal *w, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    const struct ha_peer *source = ha_view_peer(v, w->source);

    if (pg->received_lsn + pg->replayed_lsn != w->position || pg->order == PG_ORDER_RESTART)
        w->progress_ms = v->now_ms;
    w->position = pg->received_lsn + pg->replayed_lsn;
    if (source == NULL || !source->offers_wal || (pg_role_known(pg) && decide_own_lsn(pg) >= w->goal_lsn))
        w->phase = SURVIVOR_OVER;
}

static bool must_give_up(const struct survivor_wal *w, const struct ha_view *v)
{
    return v->now_ms >= w->progress_ms + QUIET_MS || v->lock.requested || v->cluster.request_due ||
           v->pg->replay_paused || v->pg->replay_delayed || ha_view_writable(v);
}

void survivor_wal_advance(struct survivor_wal *w, const struct ha_view *v)
{
    if (v->lock.phase == LOCK_FREE && is_about_to_win(v))
        *w = (struct survivor_wal){.phase = SURVIVOR_WON, .epoch = v->lock.epoch + 1};
    if (w->epoch > v->lock.epoch)
        return;
    if (!v->lock.ours || w->epoch != v->lock.epoch) {
        *w = (struct survivor_wal){0};
        return;
    }
    if (w->phase == SURVIVOR_WON) {
        w->phase = SURVIVOR_SEEKING;
        w->progress_ms = v->now_ms;
    }
    if (w->phase == SURVIVOR_SEEKING)
        seek(w, v);
    if (w->phase == SURVIVOR_FETCHING)
        fetch(w, v);
    if (must_give_up(w, v))
        w->phase = SURVIVOR_OVER;
}

bool decide_survivor_wal(const struct ha_view *v, struct ha_plan *plan)
{
    const struct survivor_wal *w = &v->survivor;
    const struct ha_peer *source = ha_view_peer(v, w->source);

    if (w->source[0] != '\0' && v->asked.restart && !ha_view_writable(v)) { /* it must not hit the new primary */
        plan->role = HA_RESTART;
        say(plan, REASON_restarting);
        return true;
    }
    if (w->phase != SURVIVOR_SEEKING && w->phase != SURVIVOR_FETCHING)
        return false;
    assert(!v->lock.requested && !ha_view_writable(v));
    plan->also |= HA_HURRY;
    if (!v->sync.primary) /* only its record lets the winner be elected again, if it is lost meanwhile */
        plan->also |= HA_PREPARE;
    wake_at(plan, w->progress_ms + QUIET_MS);
    if (w->phase == SURVIVOR_SEEKING) {
        say(plan, REASON_promotion_awaits_survivors);
        return true;
    }
    assert(source != NULL && source->offers_wal); /* S372 */
    follow_peer(plan, HA_FOLLOW, source);
    plan->upstream.no_slot = true;
    say(plan, REASON_fetching_survivors_wal, source->name);
    return true;
}
