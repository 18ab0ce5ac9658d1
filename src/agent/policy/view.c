#include "decide_private.h"

#include "pgquorum/agent/slots.h"

#include <assert.h>
#include <string.h>

const struct ha_peer *ha_view_peer(const struct ha_view *v, const char *name)
{
    return FIND_NAMED(v->peers, v->peers_nr, name);
}

const struct ha_peer *ha_view_stranded(const struct ha_view *v, uint64_t *ret_lsn)
{
    const uint64_t record_max = UINT64_C(1) << 30; /* PostgreSQL's own limit: more was no part of one record */
    uint64_t segment = v->pg->control.wal_segment_size, flush_lsn = v->pg->flush_lsn;

    for (unsigned i = 0; i < v->peers_nr && segment != 0 && flush_lsn != 0; i++) {
        const struct ha_peer *p = &v->peers[i];
        uint64_t asked_lsn = p->received_lsn / segment * segment;

        if (p->fresh && p->running && !p->primary && p->replayed_lsn <= flush_lsn &&
            asked_lsn > flush_lsn && asked_lsn <= p->replayed_lsn + record_max) {
            *ret_lsn = asked_lsn;
            return p;
        }
    }
    return NULL;
}

uint32_t ha_view_timeline(const struct ha_view *v)
{
    if (pg_role_known(v->pg))
        return v->pg->timeline;
    return v->pg->control.valid ? pg_data_timeline(v->pg) : 0;
}

enum last_wal_share last_wal_share(const struct final_position *final, const struct ha_peer *p)
{
    uint64_t lsn = final->needs_replay ? p->replayed_lsn : p->lsn;

    if (final->lsn == 0 || p->timeline != final->timeline)
        return LACKS_COMMITS;
    /* A stopped standby shows no position, but names the checkpoint at which it has stopped. */
    if (final->checkpoint_lsn != 0 && p->stop_lsn == final->checkpoint_lsn)
        return HAS_ALL_WAL;
    if (lsn < final->lsn)
        return LACKS_COMMITS;
    return lsn > final->checkpoint_lsn ? HAS_ALL_WAL : HAS_COMMITS;
}

struct final_position final_position_of_shutdown(const struct pg_control *control)
{
    assert(control->valid);
    return (struct final_position){control->timeline, control->checkpoint_lsn, control->checkpoint_lsn, false};
}

uint64_t ha_view_stop_lsn(const struct ha_view *v)
{
    const struct pg_control *control = &v->pg->control;
    bool clean = control->state == PG_CONTROL_SHUTDOWN || control->state == PG_CONTROL_SHUTDOWN_IN_RECOVERY;

    /* The agent archives only the WAL of a server that it has seen running. */
    return v->pg->run == PG_RUN_NONE && v->pg->server_version != 0 && control->valid && clean ? control->checkpoint_lsn
                                                                                              : 0;
}

bool ha_view_outdated(const struct ha_view *v)
{
    return transition_bars(&v->transition, v->name) || transition_discards(&v->transition, ha_view_timeline(v));
}

bool ha_peer_outdated(const struct ha_view *v, const struct ha_peer *p)
{
    return p->restoring || transition_discards(&v->transition, p->timeline);
}

bool ha_peer_is_outsider(const struct ha_view *v, const struct ha_peer *p)
{
    return p->sync_primary && v->sync.primary_is_outsider && p->led_timeline < ha_view_timeline(v);
}

bool ha_view_caught_up(const struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    const struct pg_facts *pg = v->pg;

    if (!v->raft.ready || v->lock.phase != LOCK_HELD || v->lock.deposed || holder == NULL || !holder->fresh ||
        !holder->primary || holder->epoch != v->lock.epoch)
        return false;
    return pg->data == PG_DATA_USED && pg->system_id == v->cluster.system_id && pg_role_known(pg) && pg->recovery &&
           !pg->query_failing &&
           (pg->receiver_streaming || v->config.nostream) && pg->timeline == holder->timeline &&
           decide_own_lsn(pg) + v->dynconf->maximum_lag_on_failover >= holder->lsn;
}

bool ha_view_left_barred(const struct ha_view *v)
{
    const struct state_transition *t = &v->transition;

    return v->raft.ready && v->lock.phase == LOCK_FREE && v->pg->data == PG_DATA_USED && t->phase == TRANSITION_NONE &&
           !t->upgrading && strcmp(t->worker, v->name) == 0 && transition_bars(t, v->name);
}

uint64_t ha_backoff_ms(uint64_t first_ms, unsigned failures)
{
    enum { BACKOFF_MAX_MS = 300000 };
    uint64_t ms = first_ms;

    for (unsigned i = 2; i < failures && ms < BACKOFF_MAX_MS; i++)
        ms *= 2;
    return ms < BACKOFF_MAX_MS ? ms : BACKOFF_MAX_MS;
}

bool ha_backs_off(const struct ha_view *v, uint64_t failed_ms, unsigned failures)
{
    enum { FIRST_MS = 5000 };

    return failed_ms != 0 && v->now_ms < failed_ms + ha_backoff_ms(FIRST_MS, failures);
}

bool ha_clone_backs_off(const struct ha_view *v)
{
    return ha_backs_off(v, v->last.clone_failed_ms, v->last.clone_failures);
}

bool ha_view_holds(const struct ha_view *v)
{
    return v->lock.ours && v->lock.phase == LOCK_HELD && v->page.epoch == v->lock.epoch && !v->page.released;
}

bool ha_view_leaves_postgres(const struct ha_view *v)
{
    return !v->config.contained &&
           ((v->dynconf->pause && v->cluster.initialized) || (!v->raft.ready && v->page.unenforced != 0));
}

bool ha_view_writable(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    /* What is about to open counts, also while nothing runs yet. */
    if (pg->order == PG_ORDER_PROMOTE || pg->order == PG_ORDER_START_PRIMARY ||
        (pg->order == PG_ORDER_RESTART && !pg->standby_signal))
        return true;
    if (pg->run == PG_RUN_NONE)
        return false;
    if (v->guard.maybe_promoting)
        return true;
    if (pg_role_known(pg))
        return !pg->recovery;
    /* Starting, stopping, or not asked yet: what the signal file made of it. */
    return !pg->standby_signal;
}

/* Pause (decisions.md). The one way for a writable PostgreSQL to go on without a lease, but for one that was just started by
 * hand while nobody led: the guard's page says of this very server that `unenforced` was committed. The page alone counts until
 * the log was read again; then in pause with or without the lock (behaviour.md 12); after a resume only as the holder whom the
 * state machine still protects from a timed-out seal, until `enforced` is committed. One whose agent was stopped on purpose is
 * not protected any more: it stays only where it would hear of the seal. */
bool decide_left_alone(const struct ha_view *v)
{
    if (guard_state_manual(&v->guard))
        return !v->salvage.provenance.promoted;
    if (v->page.unenforced == 0)
        return false;
    if (!v->raft.ready || v->dynconf->pause)
        return true;
    return ha_view_holds(v) && v->page.unenforced == v->lock.epoch && v->lock.unenforced && (!v->lock.abandoned || v->raft.quorum);
}

bool ha_view_may_open(const struct ha_view *v)
{
    bool has_epoch = v->pg->run != PG_RUN_NONE && v->pg->epoch_loaded == v->lock.epoch;

    return v->lock.ours && (v->raft.quorum || v->lease.valid || has_epoch);
}

uint64_t ha_look_ms(const struct pg_facts *facts, uint64_t loop_wait_ms)
{
    enum { NOT_STREAMING_LOOK_MS = 1000 }; /* when it streams again, the others are to hear of it */
    uint64_t ms = slots_look_ms(facts, loop_wait_ms);
    /* Commits wait for a standby that is not connected only while they see its replay advance, also from the archive
     * (expected.h). */
    bool waits = facts->recovery && !facts->receiver_streaming;
    bool replays = facts->recovery && facts->replayed_lsn < facts->received_lsn;

    return (waits || replays) && ms > NOT_STREAMING_LOOK_MS ? NOT_STREAMING_LOOK_MS : ms;
}
