/* This node is to be a standby: how it is cloned, how a former primary rejoins, and whom it follows. */

#include "decide_private.h"

#include "pgquorum/upstream.h"

#include <assert.h>

enum { NOT_STREAMING_MS = 2000 }; /* then a running standby is checked for divergence */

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

void decide_clone(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *leader, bool may_replace)
{
    const struct ha_peer *from;

    if (leader == NULL || !(leader->primary || leader->standby_leader) || !leader->fresh ||
        leader->address.host[0] == 0) {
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

/* Either remove_data_directory_on_* setting allows it. */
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
bool standby_stays_down(const struct ha_view *v)
{
    return v->dynconf->pause && !v->switching && !v->restart_asked && !v->copied;
}

/* A synchronous standby that is about to go is let go first, so that commits need not wait for it. */
bool standby_asks_release(const struct ha_view *v, struct ha_plan *plan)
{
    uint64_t until_ms = v->sync_asked_ms + 2 * v->dynconf->loop_wait_ms;

    if (v->sync_asked_ms == 0 || v->now_ms >= until_ms)
        return false;
    wake_at(plan, until_ms);
    say(plan, "waiting until %s no longer waits for this synchronous standby", v->holder);
    return true;
}

void decide_as_standby(const struct ha_view *v, struct ha_plan *plan)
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
    } else if (pg->run == PG_RUN_NONE && standby_stays_down(v)) {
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
