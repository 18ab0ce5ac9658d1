/* The facts by which a member is judged as a candidate. A node judges itself by the same facts
 * that it publishes, so all members reach the same result. */

#include "decide_private.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/state_transition.h"

#include <stdio.h>
#include <string.h>

enum { OVERDUE_MS = 2000 }; /* a reading is due every loop_wait, and stale this much later */

_Static_assert(OBSTACLE_LOCAL_END < 32, "local obstacles are the bits of a 32-bit field");

static bool overdue(const struct ha_view *v, uint64_t read_ms)
{
    return v->now_ms > read_ms + v->dynconf->loop_wait_ms + OVERDUE_MS;
}

bool candidate_query_broken(const struct ha_view *v)
{
    return v->pg->query_failing && overdue(v, v->pg->query_ms);
}

/* A former primary's last WAL may never have reached the primary that followed it. That does not matter if that
 * primary's commits have waited for it: the rules of the synchronous set then decide who has them all. */
static bool needs_comparison(const struct ha_view *v)
{
    /* An operator chose this node: now, or before a promotion that failed. */
    bool chosen = decide_failover_ordered(v) || v->sync.primary;
    bool synchronous = v->sync.active && v->sync.member && v->pg->timeline == v->lock.grant_timeline;

    return !chosen && !synchronous && v->rejoin.phase == REJOIN_UNVERIFIED && v->pg->timeline < v->cluster.timeline;
}

/* Whether a connected member has stopped for another primary's history. This node has the same Raft log, so it must not
 * succeed that member, even before it has met the other primary itself (S105). */
static bool neighbour_gave_way(const struct ha_view *v)
{
    return ANY_OF(v->peers, v->peers_nr, p, p->fresh && (p->obstacles & OBSTACLE_BIT(OBSTACLE_GAVE_WAY)) != 0);
}

static uint32_t local_obstacles(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    const bool present[OBSTACLE_LOCAL_END] = {
        [OBSTACLE_RAFT_FULL] = !v->raft.has_space,
        [OBSTACLE_RAFT_BEHIND] = !v->raft.ready || !v->raft.caught_up,
        [OBSTACLE_NO_MAJORITY] = !v->raft.quorum,
        [OBSTACLE_CONTACTING_PEERS] = v->raft.unmet,
        [OBSTACLE_REFUSED] = v->other_side.phase == OTHER_SIDE_REFUSED || neighbour_gave_way(v),
        [OBSTACLE_PARTNER_SILENT] = v->other_side.phase == OTHER_SIDE_SILENT,
        [OBSTACLE_GAVE_WAY] = v->raft.dispute.gives_way,
        [OBSTACLE_STOPPING] = v->asked.stop,
        [OBSTACLE_BUSY] = pg->order != PG_ORDER_NONE && pg->order != PG_ORDER_DETACH && pg->order != PG_ORDER_CHECK_WAL,
        [OBSTACLE_WRONG_DATA] =
            pg->data != PG_DATA_USED || (v->cluster.initialized && pg->system_id != v->cluster.system_id),
        [OBSTACLE_REINIT] = v->asked.reinit,
        [OBSTACLE_DIVERGED] = pg_found_diverged(v->rejoin.divergence) || v->own_wal.contradicted,
        [OBSTACLE_UNCOMPARED] = needs_comparison(v),
        [OBSTACLE_PROMOTION_FAILED] = v->local.promotion_failed,
        [OBSTACLE_DISK_FULL] = pg->disk_full,
        [OBSTACLE_STALE_POSITION] = pg->query_failing && overdue(v, pg_position_ms(pg)),
        [OBSTACLE_UNVERIFIED_SLOT] = pg->query_failing && v->local.slots_suspect,
        [OBSTACLE_DETACHING] = detach_pending(v) || pg->order == PG_ORDER_DETACH,
    };
    uint32_t bits = 0;

    for (unsigned i = 0; i < OBSTACLE_LOCAL_END; i++)
        bits |= present[i] ? OBSTACLE_BIT(i) : 0;
    return bits;
}

void candidate_self(const struct ha_view *v, struct ha_peer *ret)
{
    const struct pg_facts *pg = v->pg;
    bool running = pg->run == PG_RUN_UP;
    uint32_t passing = OBSTACLE_BIT(OBSTACLE_CONTACTING_PEERS) | OBSTACLE_BIT(OBSTACLE_DETACHING);

    *ret = (struct ha_peer){
        .fresh = true,
        .final = v->lock.phase == LOCK_FREE && pg_position_ms(pg) >= v->lock.free_since_ms,
        .obstacles = local_obstacles(v),
        .witness = v->config.witness,
        .barred = v->raft.barred,
        .restoring = transition_bars(&v->transition, v->name),
        .nofailover = v->config.nofailover,
        .watchdog_failed = v->local.watchdog_failed,
        .running = running,
        .primary = running && !pg->recovery,
        .streaming = running && pg->recovery && pg->receiver_streaming,
        .in_sync = v->sync.member,
        .sync_primary = v->sync.primary,
        .priority = v->config.priority,
        .slots_missing = v->local.slots_missing,
        .unfit = v->local.unfit,
        .start_unverified = hand_start_is_marked(&v->hand_start),
        .possible_faults = v->local.possible_faults,
        .slots_unready = v->local.slots_unready,
        .timeline = pg->timeline,
        .led_timeline = v->local.led_timeline,
        .lsn = pg->recovery ? decide_own_lsn(pg) : pg->flush_lsn,
        .replay_delayed = pg->replay_delayed,
        .received_lsn = pg->received_lsn,
        .replayed_lsn = pg->replayed_lsn,
        .receive_speed = v->speed.receive.bytes_per_s,
        .replay_speed = v->speed.replay.bytes_per_s,
        .fork_lsn = v->local.fork_lsn,
        .lag_reference_lsn = v->local.lag_reference_lsn,
    };
    ret->can_lead = running && pg->recovery && (ret->obstacles & ~passing) == 0;
    if (running && pg->recovery) {
        ret->maybe_short = pg->maybe_short;
        ret->damaged = v->own_wal.phase == OWN_WAL_DAMAGED && !v->own_wal.contradicted;
        ret->lsn = ret->damaged ? v->own_wal.readable_lsn : ret->lsn;
        ret->known_lsn = v->own_wal.known_lsn > ret->lsn ? v->own_wal.known_lsn : 0;
    }
    memcpy(ret->name, v->name, sizeof(ret->name));
    memcpy(ret->site, v->site, sizeof(ret->site));
    candidate_place(v, ret);
}

void candidate_named(const struct ha_view *v, const char *name, struct ha_peer *ret)
{
    const struct ha_peer *peer = ha_view_peer(v, name);

    if (strcmp(name, v->name) == 0) {
        candidate_self(v, ret);
    } else if (peer != NULL) {
        *ret = *peer;
    } else {
        *ret = (struct ha_peer){0};
        snprintf(ret->name, sizeof(ret->name), "%s", name);
    }
}

uint64_t candidate_fork_lsn(const struct state *s, uint32_t timeline)
{
    unsigned i = s->history_nr;

    if (i == 0 || timeline > s->history[i - 1].timeline)
        return 0;
    /* A timeline that the history skips shares at most the WAL of the entry before it. */
    while (i > 0 && s->history[i - 1].timeline > timeline)
        i--;
    return i > 0 ? s->history[i - 1].lsn : 0;
}

uint64_t candidate_lag(uint64_t leader_lsn, uint64_t lsn, uint64_t fork_lsn)
{
    uint64_t shared_lsn = fork_lsn != 0 && fork_lsn < lsn ? fork_lsn : lsn;

    return leader_lsn > shared_lsn ? leader_lsn - shared_lsn : 0;
}
