#include "decide_private.h"

#include "pgquorum/upstream.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

/* The policy, top down: safety first (a writable PostgreSQL without a lease), then the orderly stop,
 * then by who holds the lock. Situations and texts follow Patroni's (behaviour.md), reactions are ours
 * (design section 6). */

enum {
    CRASH_LOOP = 3,           /* so many crashes in a row: somebody else shall try */
    RELEASED_WAIT_MS = 2000,  /* after our own release: let the successor come up before we start */
    BOOTSTRAP_TURN_MS = 2000, /* others than the smallest id wait so long */
    NOT_STREAMING_MS = 2000,  /* then a running standby is checked for divergence */
    NO_LEADER_MS = 10000,     /* then an empty node may be restored without one */
    STOP_RELEASE_MS = 3000,   /* orderly stop without a quorum: give up on the release */
};

/* The storage hangs and somebody else can do better. It outlasts the kill of PostgreSQL: processes that
 * hang in the kernel stay, and the lease must end although they do. */
bool decide_must_hand_over(const struct ha_view *v)
{
    return v->storage_stalled && decide_failover_possible(v);
}

/* Pause (decisions.md). The one way for a writable PostgreSQL to go on without a lease, but for one that was just started by
 * hand while nobody led: the guard's page says of this very server that `unenforced` was committed. The page alone counts until
 * the log was read again; then in pause with or without the lock (behaviour.md 12); after a resume only as the holder whom the
 * state machine still protects from a timed-out seal, until `enforced` is committed. One whose agent was stopped on purpose is
 * not protected any more: it stays only where it would hear of the seal. */
bool decide_left_alone(const struct ha_view *v)
{
    if (v->by_hand)
        return true;
    if (v->page_unenforced == 0)
        return false;
    if (!v->ready || v->dynconf->pause)
        return true;
    return ha_view_holds(v) && v->page_unenforced == v->epoch && v->unenforced && (!v->abandoned || v->quorum);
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

/* ---- formation: the cluster has no system identifier yet ---- */

static void formation_used(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *rival = NULL;

    for (unsigned i = 0; i < v->peers_nr && !v->initial_primary; i++) {
        const struct ha_peer *p = &v->peers[i];

        if (!p->data_known || p->data_empty)
            continue;
        if (p->system_id != v->pg->system_id || !p->data_standby ||
            (p->timeline != 0 && v->pg->timeline != 0 && p->timeline > v->pg->timeline))
            rival = p;
    }
    /* Its recovery_target and restore_command would be lost. */
    if (v->pg->recovery_signal && (v->pg->run != PG_RUN_UP || v->pg->recovery)) {
        say(plan, "the data directory was restored and not recovered yet (recovery.signal): start PostgreSQL on it by hand "
                  "until that has ended, or have it restored by a bootstrap.method");
        return;
    }
    if (!v->initial_primary && v->pg->standby_signal && v->dynconf->standby_cluster == NULL) {
        say(plan, "waiting for the primary of this data directory: it was a standby here "
                  "(raft.initial_primary: NAME says whose data counts, if that one is gone)");
        return;
    }
    if (rival != NULL) {
        say(plan,
            "the data directories of this node and of %s do not belong together: set "
            "raft.initial_primary: NAME on the node whose data counts, nothing is touched until then",
            rival->name);
        return;
    }
    plan->also |= HA_TAKE_LOCK;
    say(plan, "taking the lock: the data directory of this node founds the cluster");
}

static void formation_empty(const struct ha_view *v, struct ha_plan *plan)
{
    unsigned before = 0;
    uint64_t turn_ms;

    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];

        if (!p->data_empty && !v->initial_primary) {
            say(plan, "waiting for %s to found the cluster with its data directory",
                p->name[0] != 0 ? p->name : "another node");
            return;
        }
        /* Ids are hashes of addresses: the names' order serves as well and needs no look-up. */
        if (!p->nofailover && strcmp(p->name, v->name) < 0)
            before++;
    }
    if (v->nofailover || !v->may_bootstrap) {
        say(plan, "waiting for another node to bootstrap: this one is %s",
            v->nofailover ? "tagged nofailover" : "configured without a bootstrap section");
        return;
    }
    if (v->order_failed_recently) {
        say(plan, "the bootstrap failed here (see the log above for its words); another node may try");
        return;
    }
    turn_ms = v->free_since_ms + (uint64_t)before * BOOTSTRAP_TURN_MS;
    if (v->now_ms < turn_ms) {
        wake_at(plan, turn_ms);
        say(plan, "waiting for another node to bootstrap: it comes first");
        return;
    }
    plan->also |= HA_TAKE_LOCK;
    say(plan, "trying to bootstrap a new cluster");
}

static void decide_formation(const struct ha_view *v, struct ha_plan *plan)
{
    unsigned known = 1;

    if (v->pg->data == PG_DATA_UNREADABLE) {
        say(plan, "the data directory cannot be used: %s", v->pg->data_errmsg);
        return;
    }
    if (v->initial_primary_other && v->pg->data == PG_DATA_USED) {
        say(plan, "waiting for the node that raft.initial_primary names");
        return;
    }
    for (unsigned i = 0; i < v->peers_nr; i++) {
        if (v->peers[i].data_known)
            known++;
    }
    if (known < v->founders_nr && !v->initial_primary) {
        say(plan, "waiting for the other nodes to say what is in their data directories");
        return;
    }
    if (v->pg->data == PG_DATA_USED)
        formation_used(v, plan);
    else
        formation_empty(v, plan);
}

/* ---- the lock is somebody else's, or being taken away ---- */

void decide_clone(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *leader, bool may_replace)
{
    const struct ha_peer *from;

    if (leader == NULL || !(leader->primary || leader->standby_leader) || !leader->fresh || leader->address.host[0] == 0) {
        say(plan, "waiting for leader to bootstrap");
        return;
    }
    if (v->clone_failed_recently) {
        say(plan, "the copy failed: %s; trying again, from leader '%s'",
            v->clone_words != NULL && v->clone_words[0] != 0 ? v->clone_words : "see the log above", leader->name);
        return;
    }
    if (ha_members_unread(v)) {
        wake_at(plan, v->now_ms + 100);
        say(plan, "waiting for the replicated state to say who may be copied");
        return;
    }
    if (ha_clone_awaited(v) != NULL) {
        wake_at(plan, v->now_ms + 100);
        say(plan, "waiting for word of '%s', which may be the one to copy", ha_clone_awaited(v)->name);
        return;
    }
    from = ha_clone_source(v, leader);
    follow_peer(plan, HA_CLONE, from);
    plan->upstream.remote = leader == &v->remote;
    plan->may_replace = may_replace;
    say(plan, "trying to bootstrap from %s '%s'", from == leader ? "leader" : "replica", from->name);
}

/* Who is copied when the data here cannot stay. */
static const struct ha_peer *clone_leader(const struct ha_view *v)
{
    return v->lock_ours ? ha_origin(v) : ha_view_peer(v, v->holder);
}

/* "... with `remove_data_directory_on_rewind_failure` or `..._on_diverged_timelines`" (behaviour.md 7.5) */
static bool may_replace_rewound(const struct ha_view *v)
{
    return v->replace_on_rewind_failure || v->replace_on_diverged;
}

static void standby_diverged(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *from)
{
    bool twin = v->divergence == PG_FOUND_TWIN;

    assert(from != NULL);
    /* A failed rewind is tried again after a while, unless it may be replaced by a copy: its cause may be
     * gone by then, and nothing is lost by trying. */
    if (!twin && v->use_pg_rewind && (!v->rewind_failed || (v->rewind_again && !may_replace_rewound(v)))) {
        if (from->checkpoint_pending) {
            say(plan, "Waiting for checkpoint on %s before rewind", from->name);
            return;
        }
        if (v->order_failed_recently) {
            say(plan, "this node has diverged from %s: trying pg_rewind again", from->name);
            return;
        }
        follow_peer(plan, HA_REWIND, from);
        say(plan, "running pg_rewind from %s", from->name);
        return;
    }
    if (!twin && v->rewind_failed ? may_replace_rewound(v) : v->replace_on_diverged) {
        decide_clone(v, plan, clone_leader(v), true);
        if (plan->role == HA_CLONE)
            say(plan, "reinitializing due to diverged timelines");
        return;
    }
    say(plan, "this node has diverged from %s and %s: run `pgquorum reinit`, or allow it by "
              "postgresql.%s",
        from->name,
        twin               ? "pg_rewind would not see all of it"
        : v->rewind_failed ? "pg_rewind failed"
                           : "use_pg_rewind is off",
        !twin && v->rewind_failed ? "remove_data_directory_on_rewind_failure"
                                  : "remove_data_directory_on_diverged_timelines");
}

static bool may_compare(const struct ha_view *v, const struct ha_peer *from)
{
    return v->divergence == PG_FOUND_NOTHING && from != NULL && from->fresh && from->primary && from->running &&
           !v->order_failed_recently;
}

/* A stuck candidate can only yield to a running standby, and a former primary may be the only other member. */
static bool holder_is_late(const struct ha_view *v, const struct ha_peer *holder)
{
    return v->dynconf->standby_cluster == NULL && holder != NULL && holder->fresh && holder->data_standby &&
           v->now_ms >= v->yield.epoch_ms + v->dynconf->promotion_timeout_ms;
}

void decide_standby_stopped(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *from = ha_origin(v);
    bool up = from != NULL && from->fresh && from->primary && from->running;
    /* A standby cluster that lives on an archive has nobody to compare with. */
    bool former_primary = ((!v->pg->standby_signal && !v->pg->recovery_signal) || v->was_demoted) &&
                          (from != NULL || v->dynconf->standby_cluster == NULL);

    if (pg_found_diverged(v->divergence) && from != NULL) {
        if (!up)
            say(plan, "waiting for %s before this node can rejoin", from->name);
        else
            standby_diverged(v, plan, from);
        return;
    }
    if (former_primary && v->divergence != PG_FOUND_SAME) {
        if (holder_is_late(v, from) && !v->start_failed_recently) {
            plan->role = HA_START_STANDBY;
            say(plan, "starting as a standby: %s has not completed its promotion and may yield", from->name);
            return;
        }
        if (!up) {
            say(plan, "waiting for the new primary before this former primary can rejoin");
            return;
        }
        if (v->order_failed_recently && v->lock_ours) { /* a standby cluster's leader, which can be read meanwhile */
            plan->role = HA_START_STANDBY;
            say(plan, "starting as readonly: %s does not answer", from->name);
            return;
        }
        if (v->order_failed_recently) {
            say(plan, "could not compare the timelines with %s; trying again", from->name);
            return;
        }
        follow_peer(plan, HA_CHECK_DIVERGENCE, from);
        say(plan, "comparing the timeline with that of %s", from->name);
        return;
    }
    /* What was started as a standby while the lock was free may have diverged from who took it since, and
     * PostgreSQL then refuses to start: "requested timeline does not contain minimum recovery point". */
    if (v->start_failed_recently && may_compare(v, from)) {
        follow_peer(plan, HA_CHECK_DIVERGENCE, from);
        say(plan, "failed to start postgres: comparing the timeline with that of %s", from->name);
        return;
    }
    if (v->start_failed_recently) {
        say(plan, "failed to start postgres; trying again");
        return;
    }
    plan->role = HA_START_STANDBY;
    (void)ha_upstream(v, &plan->upstream);
    say(plan, v->lock_ours ? "starting as the standby leader" : "starting as a secondary");
}

/* Its server runs, and the data cannot follow any more. */
static bool standby_lost_its_way(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *from)
{
    if (from == NULL || !pg_found_diverged(v->divergence))
        return false;
    if (v->dynconf->pause) {
        say(plan, "PAUSE: no action. this node has diverged from %s and is rewound after resume", from->name);
        return true;
    }
    plan->role = HA_STOP;
    say(plan, "this node has diverged from %s: stopping for a rewind", from->name);
    return true;
}

/* It is not consistent yet. What it began with may be gone: without WAL of the present primary it might never be. Nor
 * will it with that, if a rewind left it at a position that the primary of then has lost since: it has diverged. */
static void standby_starting(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *from = ha_origin(v);

    if (standby_lost_its_way(v, plan, from))
        return;
    if (ha_upstream(v, &plan->upstream))
        plan->role = HA_FOLLOW;
    if (may_compare(v, from)) {
        follow_peer(plan, HA_CHECK_DIVERGENCE, from);
        say(plan, "PostgreSQL is still starting up: comparing the timeline with that of %s", from->name);
        return;
    }
    say(plan, "PostgreSQL is still starting up or stopping");
}

void decide_standby_running(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *from = ha_origin(v);

    if (!v->lock_ours && ha_view_peer(v, v->holder) == NULL) {
        say(plan, "no action. I am (%s), a secondary; the leader (%s) is not known here yet", v->name,
            v->holder);
        return;
    }
    if (standby_lost_its_way(v, plan, from))
        return;
    if (v->lock_ours && v->uncompared && from != NULL && v->order_failed_recently) {
        say(plan, "readonly: this former primary follows %s when that one answers", from->name);
        return;
    }
    if (ha_upstream(v, &plan->upstream))
        plan->role = HA_FOLLOW;
    if ((v->uncompared || v->not_streaming_ms >= NOT_STREAMING_MS) && may_compare(v, from)) {
        follow_peer(plan, HA_CHECK_DIVERGENCE, from);
        say(plan, "%s: comparing the timeline with that of %s", v->uncompared ? "former primary" : "not streaming", from->name);
        return;
    }
    if (v->wal_gone && !v->nostream) {
        say(plan, "not streaming: %s has removed WAL that this node needs; unless restore_command brings it, "
                  "run `pgquorum reinit` for %s",
            from != NULL ? from->name : v->holder, v->name);
        return;
    }
    if (from != NULL && !v->lock_ours && !v->nostream && v->not_streaming_ms >= NOT_STREAMING_MS)
        say(plan, "not streaming from %s: %s", plan->upstream.name[0] != 0 ? plan->upstream.name : from->name,
            v->divergence == PG_FOUND_SAME ? "no divergence; PostgreSQL is still replaying or cannot connect (see its log)"
                                           : "the timelines are not compared yet");
    else if (v->lock_ours)
        say(plan, "no action. I am (%s), the standby leader with the lock", v->name);
    else
        say(plan, "no action. I am (%s), a secondary, and following a %sleader (%s)", v->name,
            v->dynconf->standby_cluster != NULL ? "standby " : "", v->holder);
}

/* In pause what is down stays down, unless somebody asked for it: by a switchover, a restart, a new copy. */
static bool stays_down(const struct ha_view *v)
{
    return v->dynconf->pause && !v->switching && !v->restart_asked && !v->copied;
}

/* A synchronous standby that is about to go is let go first, so that commits need not wait for it. */
static bool standby_asks_release(const struct ha_view *v, struct ha_plan *plan)
{
    uint64_t until_ms = v->sync_asked_ms + 2 * v->dynconf->loop_wait_ms;

    if (v->sync_asked_ms == 0 || v->now_ms >= until_ms)
        return false;
    wake_at(plan, until_ms);
    say(plan, "waiting until %s no longer waits for this synchronous standby", v->holder);
    return true;
}

static void decide_as_standby(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *holder = ha_view_peer(v, v->holder);
    const struct pg_facts *pg = v->pg;

    if (v->phase == LOCK_SEALED || v->request_due || holder == NULL || !holder->fresh ||
        !holder->running)
        plan->also |= HA_HURRY;
    if (v->reinit_asked) {
        if (pg->run != PG_RUN_NONE) {
            plan->role = HA_STOP_IMMEDIATE;
            say(plan, "reinitialize: stopping PostgreSQL");
        } else {
            decide_clone(v, plan, holder, true);
        }
        return;
    }
    if (ha_view_writable(v) && decide_left_alone(v)) {
        say(plan, "PAUSE: continue to run as primary without lock; %s has it", v->holder);
        return;
    }
    if (v->dynconf->pause && v->initialized && (pg->data == PG_DATA_EMPTY || pg->data == PG_DATA_HALF)) {
        say(plan, "PAUSE: no action. there is no whole data directory here; it is copied after resume");
        return;
    }
    switch (pg->data) {
    case PG_DATA_UNKNOWN:
        say(plan, "looking at the data directory");
        return;
    case PG_DATA_UNREADABLE:
        say(plan, "the data directory cannot be used: %s", pg->data_errmsg);
        return;
    case PG_DATA_EMPTY:
        decide_clone(v, plan, v->initialized ? holder : NULL, false);
        return;
    case PG_DATA_HALF:
        if (pg->half_rewound && !may_replace_rewound(v))
            say(plan, "a rewind of this data directory was interrupted, it cannot be used: run `pgquorum "
                      "reinit`, or allow it by postgresql.remove_data_directory_on_rewind_failure");
        else
            decide_clone(v, plan, v->initialized ? holder : NULL, true);
        return;
    case PG_DATA_USED:
        break;
    }
    if (v->restart_asked && pg->run == PG_RUN_UP && standby_asks_release(v, plan)) {
        /* said */
    } else if (v->restart_asked && pg->run == PG_RUN_UP) {
        plan->role = HA_RESTART;
        say(plan, "restarting PostgreSQL on request");
    } else if (pg->run == PG_RUN_NONE && stays_down(v)) {
        say(plan, "PAUSE: postgres is not running");
    } else if (pg->run == PG_RUN_NONE) {
        decide_standby_stopped(v, plan);
    } else if (pg->run == PG_RUN_UP && pg->recovery) {
        decide_standby_running(v, plan);
    } else if (pg->run == PG_RUN_STARTING && pg->standby_signal) {
        standby_starting(v, plan);
    } else {
        say(plan, "PostgreSQL is still starting up or stopping");
    }
}

/* ---- the lock is free ---- */

/* By the replica methods that need no leader. */
void decide_restore(const struct ha_view *v, struct ha_plan *plan)
{
    if (v->clone_failed_recently) {
        say(plan, "the restore without leader failed (see the log above for its words); trying again");
        return;
    }
    plan->role = HA_CLONE;
    plan->may_replace = true;
    plan->upstream.remote = v->dynconf->standby_cluster != NULL; /* which has a list of its own */
    say(plan, "trying to bootstrap (without leader)");
}

/* Nothing is here and nobody leads: a replica method that needs no leader brings the data from a backup. A node
 * that counts as complete may not: a backup could lack what it has confirmed. */
static void free_empty(const struct ha_view *v, struct ha_plan *plan)
{
    bool empty = v->pg->data == PG_DATA_EMPTY || (v->pg->data == PG_DATA_HALF && !v->pg->half_rewound);

    if (v->pg->data == PG_DATA_UNREADABLE) {
        say(plan, "the data directory cannot be used: %s", v->pg->data_errmsg);
    } else if (!empty || !v->has_backup || v->dynconf->pause || ha_must_prove_writes(v)) {
        say(plan, "waiting for leader to bootstrap");
    } else if (v->now_ms < v->free_since_ms + NO_LEADER_MS) {
        wake_at(plan, v->free_since_ms + NO_LEADER_MS);
        say(plan, "waiting for leader to bootstrap");
    } else {
        decide_restore(v, plan);
    }
}

/* behaviour.md 12: in pause an operator restarts the primary. Its lock was given back because it was down, and nobody has
 * led since. */
static bool reopens(const struct ha_view *v)
{
    return v->dynconf->pause && v->restart_asked && v->dynconf->standby_cluster == NULL && !v->pg->standby_signal &&
           !v->pg->recovery_signal && !v->was_demoted && strcmp(v->holder, v->name) == 0 && v->successor[0] == 0 &&
           !v->request_due && v->has_space && (!v->sync_active || v->sync_member);
}

static void free_stopped(const struct ha_view *v, struct ha_plan *plan)
{
    if (reopens(v)) {
        plan->also |= HA_TAKE_LOCK;
        plan->lsn = v->holder_lsn;
        plan->timeline = v->cluster_timeline;
        say(plan, "restarting PostgreSQL on request: taking the free lock for it");
        return;
    }
    /* No wait once a successor has had the lock and given it back: its promotion failed. */
    if (v->page_released && v->page_epoch == v->epoch && v->now_ms < v->free_since_ms + RELEASED_WAIT_MS) {
        wake_at(plan, v->free_since_ms + RELEASED_WAIT_MS);
        say(plan, "released the lock; waiting for the new primary");
        return;
    }
    if (stays_down(v)) {
        say(plan, "PAUSE: postgres is not running");
        return;
    }
    if (v->start_failed_recently) {
        say(plan, "failed to start postgres; trying again");
        return;
    }
    plan->role = HA_START_STANDBY;
    say(plan, "starting as a secondary; the lock is free");
}

/* behaviour.md 12: a primary that lost its lock in pause runs on, and takes a free one if nothing says that
 * somebody else's data counts; the first one wins. */
static void free_primary(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;
    const char *stays = "PAUSE: continue to run as primary without lock";
    bool ordered = v->request.id != 0 && v->request.candidate[0] != 0;

    if (pg->order != PG_ORDER_NONE || pg->run != PG_RUN_UP || pg->query_ms < v->free_since_ms) {
        wake_at(plan, v->now_ms + 20);
        plan->also |= HA_HURRY;
        say(plan, "%s: asking PostgreSQL for its position", stays);
    } else if (ordered && strcmp(v->request.candidate, v->name) != 0) {
        say(plan, "%s: %s was ordered to take it", stays, v->request.candidate);
    } else if (pg->timeline < v->cluster_timeline) {
        say(plan, "%s: it is on timeline %u, the cluster on %u", stays, pg->timeline, v->cluster_timeline);
    } else if (v->sync_active && !v->sync_member) {
        say(plan, "%s: it is not in the synchronous set", stays);
    } else if (!v->has_space || v->guard_dead) {
        say(plan, "%s: %s, so this node may not lead", stays,
            v->guard_dead ? "the guard process has died" : "no space in raft.data_dir");
    } else {
        plan->also |= HA_TAKE_LOCK;
        plan->lsn = pg->flush_lsn;
        plan->timeline = pg->timeline;
        plan->request_id = ordered ? v->request.id : 0;
        say(plan, "PAUSE: taking the free lock for the primary that runs here");
    }
}

static void decide_without_lock(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;
    uint64_t race_wake_ms;

    if (v->initialized && !v->dynconf->pause)
        plan->also |= HA_HURRY;
    if (pg->data == PG_DATA_UNKNOWN) {
        say(plan, "looking at the data directory");
        return;
    }
    if (!v->initialized) {
        decide_formation(v, plan);
        return;
    }
    if (ha_view_writable(v) && decide_left_alone(v)) {
        free_primary(v, plan);
        return;
    }
    if (pg->data != PG_DATA_USED) {
        free_empty(v, plan);
        return;
    }
    if (pg->run == PG_RUN_NONE) {
        free_stopped(v, plan);
        return;
    }
    if (pg->run != PG_RUN_UP) {
        say(plan, "PostgreSQL is still starting up or stopping");
        return;
    }
    switch (ha_race(v, plan->reason, &race_wake_ms)) {
    case HA_RACE_TAKE:
        plan->also |= HA_TAKE_LOCK;
        plan->lsn = decide_own_lsn(pg);
        plan->timeline = pg->timeline;
        plan->request_id = v->request_due ? v->request.id : 0;
        plan->override = decide_failover_ordered(v);
        break;
    case HA_RACE_WAIT:
        wake_at(plan, race_wake_ms);
        break;
    case HA_RACE_NO:
        break;
    }
}

/* ---- orderly stop ---- */

/* In pause PostgreSQL stays. As the holder, this is first said in the log. */
static void stopping_in_pause(const struct ha_view *v, struct ha_plan *plan, bool held)
{
    uint64_t until_ms = v->stopping_since_ms + STOP_RELEASE_MS;

    if (held && v->quorum && v->ready && ha_view_writable(v) && v->now_ms < until_ms) {
        wake_at(plan, until_ms);
        if (v->page_unenforced != v->epoch && v->leased) {
            plan->also |= HA_UNENFORCE | HA_HOLD;
            say(plan, "stopping in pause: saying that PostgreSQL runs on without a lease");
            return;
        }
        if (v->page_unenforced == v->epoch && !v->abandoned) {
            plan->also |= HA_ABANDON | HA_HOLD;
            say(plan, "stopping in pause: leaving PostgreSQL and the lock alone");
            return;
        }
    }
    plan->role = HA_EXIT;
    say(plan, "stopped in pause; PostgreSQL is left as it is");
}

static void decide_stopping(const struct ha_view *v, struct ha_plan *plan)
{
    bool held = ha_view_holds(v);

    if (v->pg->order == PG_ORDER_LOOK) {
        say(plan, "stopping as soon as it is known whether PostgreSQL runs");
        return;
    }
    if (ha_view_leaves_postgres(v)) {
        stopping_in_pause(v, plan, held);
        return;
    }
    if (decide_stop_handover(v, plan))
        return;
    if (v->pg->run != PG_RUN_NONE || v->pg->order != PG_ORDER_NONE) { /* the order's end tells the LSN */
        if (held)
            plan->also |= HA_HOLD;
        if (v->pg->order == PG_ORDER_NONE && standby_asks_release(v, plan))
            return;
        if (v->pg->order == PG_ORDER_NONE) {
            plan->role = HA_STOP;
            plan->checkpoint = ha_view_writable(v);
        }
        say(plan, "stopping PostgreSQL");
        return;
    }
    if (v->lock_ours && v->ready && v->quorum &&
        v->now_ms < v->stopping_since_ms + STOP_RELEASE_MS) {
        decide_release(v, plan, "", v->stopped_lsn);
        wake_at(plan, v->stopping_since_ms + STOP_RELEASE_MS);
        say(plan, "releasing the lock");
        return;
    }
    plan->role = HA_EXIT;
    say(plan, "stopped");
}

/* ---- safety ---- */

/* True when the one state that is never waited on was met. An adopted server is exempt while its cluster
 * is being founded (no cluster exists yet that it could split), but not where one was formed before this
 * agent started and only the log has not been read again. */
static bool decide_safety(const struct ha_view *v, struct ha_plan *plan)
{
    bool may_stay = (!v->initialized && v->pg->adopted && (v->ready || !v->joined)) || decide_left_alone(v);

    if (!ha_view_writable(v))
        return false;
    if (v->superseded) { /* also in pause: another one may be primary by an operator's word */
        plan->role = HA_FENCE;
        say(plan, "stopping PostgreSQL at once: %s", v->waiting);
        return true;
    }
    if (may_stay)
        return false;
    if (!v->leased || v->now_ms >= v->kill_ms) {
        plan->role = HA_FENCE;
        say(plan, "stopping PostgreSQL at once: it is a primary and this node has no valid lease");
        return true;
    }
    if (v->now_ms < v->fast_ms) {
        wake_at(plan, v->fast_ms);
        return false;
    }
    decide_keep_lease(v, plan);
    wake_at(plan, v->kill_ms);
    if (decide_must_hand_over(v)) {
        plan->role = HA_FENCE;
        say(plan, "stopping PostgreSQL at once: its storage makes no progress and a standby takes over");
        return true;
    }
    if (v->pg->order == PG_ORDER_NONE)
        plan->role = HA_STOP;
    else if (v->pg->order != PG_ORDER_STOP)
        plan->role = HA_FENCE;
    say(plan, "demoting self because the lease could not be renewed: too few nodes answer");
    return true;
}

static void decide_foreign_data(const struct ha_view *v, struct ha_plan *plan)
{
    if (v->dynconf->pause) {
        if (v->lock_ours && !ha_view_writable(v))
            decide_release(v, plan, "", 0);
        else
            decide_keep_lease(v, plan);
    } else if (v->pg->run == PG_RUN_NONE) {
        plan->also |= HA_FATAL;
    } else if (v->pg->order == PG_ORDER_NONE) {
        plan->role = HA_STOP;
    }
    say(plan, "%ssystem ID mismatch, node %s belongs to a different cluster: %" PRIu64 " != %" PRIu64,
        v->dynconf->pause ? "PAUSE: no action before resume. " : "", v->name, v->system_id,
        v->pg->system_id);
}

void ha_decide(const struct ha_view *v, struct ha_plan *plan)
{
    bool held_elsewhere;

    assert(v->pg != NULL);
    assert(v->dynconf != NULL);
    *plan = (struct ha_plan){.role = HA_KEEP, .wake_ms = v->now_ms + v->dynconf->loop_wait_ms};
    held_elsewhere = !v->lock_ours && v->phase != LOCK_FREE;

    if (decide_safety(v, plan)) {
        /* said */
    } else if (v->stopping) {
        decide_stopping(v, plan);
    } else if (!v->ready && v->pg->data == PG_DATA_UNREADABLE && v->node_id == 0) { /* it cannot join */
        say(plan, "the data directory cannot be used: %s", v->pg->data_errmsg);
    } else if (!v->ready) {
        say(plan, "%s", v->waiting[0] != 0 ? v->waiting : "waiting for the other nodes");
    } else if (v->witness) {
        say(plan, "no action. this node is a witness: it votes and has no PostgreSQL");
    } else if (v->initialized && v->pg->system_id != 0 && v->pg->system_id != v->system_id &&
               v->pg->data == PG_DATA_USED) {
        decide_foreign_data(v, plan);
    } else if (v->guard_dead && !v->lock_ours && !ha_view_writable(v) && v->pg->order == PG_ORDER_NONE) {
        plan->also |= HA_FATAL;
        say(plan, "the guard process has died: ending, to be started anew with another one; PostgreSQL "
                  "is left running as a standby");
    } else if (decide_yield(v, plan)) {
        /* said */
    } else if (v->pg->order != PG_ORDER_NONE) {
        decide_keep_lease(v, plan);
        say(plan, "%s", "in progress"); /* the agent puts the task's name in front */
        if (v->switching || v->request.id != 0)
            plan->also |= HA_HURRY;
        /* A starting standby may need the WAL of a new leader to become consistent. */
        if (held_elsewhere && v->pg->order == PG_ORDER_START_STANDBY && v->pg->run == PG_RUN_STARTING &&
            ha_upstream(v, &plan->upstream))
            plan->role = HA_FOLLOW;
    } else if (v->lock_ours && v->phase == LOCK_SEALED) {
        decide_sealed_holder(v, plan);
    } else if (v->lock_ours && (v->page_epoch != v->epoch || v->page_released)) {
        decide_as_forgetful_holder(v, plan);
    } else if (v->lock_ours) {
        decide_as_holder(v, plan);
        if (v->dynconf->pause && v->leased && (plan->also & HA_HOLD) && ha_view_writable(v) &&
            (v->page_unenforced != v->epoch || v->abandoned))
            plan->also |= HA_UNENFORCE;
        if (!v->dynconf->pause && v->leased && (v->unenforced || v->page_unenforced != 0))
            plan->also |= HA_ENFORCE;
    } else if (held_elsewhere) {
        decide_as_standby(v, plan);
    } else {
        decide_without_lock(v, plan);
    }

    /* Whatever is added above. */
    assert(plan->role != HA_PROMOTE || (v->leased && v->lock_ours));
    assert(plan->role != HA_START_PRIMARY || (v->leased && v->lock_ours));
    assert(!(plan->also & HA_RELEASE) || !ha_view_writable(v));
    assert(!(plan->also & HA_RELEASE) || !(plan->also & HA_HOLD));
    assert(plan->reason[0] != 0);
}

const char *ha_role_action_name(enum ha_role_action role)
{
    static const char *const names[HA_ROLES] = {
        [HA_KEEP] = "keep",
        [HA_FENCE] = "fence",
        [HA_STOP] = "stop",
        [HA_STOP_IMMEDIATE] = "stop immediate",
        [HA_INITDB] = "initdb",
        [HA_START_PRIMARY] = "start primary",
        [HA_START_STANDBY] = "start standby",
        [HA_POST_BOOTSTRAP] = "post_bootstrap",
        [HA_PROMOTE] = "promote",
        [HA_FOLLOW] = "follow",
        [HA_REWIND] = "rewind",
        [HA_CLONE] = "clone",
        [HA_CHECK_DIVERGENCE] = "check divergence",
        [HA_CHECK_LOSSLESS] = "check lossless",
        [HA_RESTART] = "restart",
        [HA_INSPECT] = "inspect",
        [HA_EXIT] = "exit",
    };

    assert(role < HA_ROLES);
    return names[role];
}
