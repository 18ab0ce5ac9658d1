#include "pgquorum/agent/primary_change.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>

enum {
    ROUTE_LIMIT_MS = 10000,
    ABSENT_MS = 15000,  /* longer than a Raft election */
    GREETING_MS = 3000, /* a status arrives with the connection, up to so long before the majority is back */
};

const char *change_phase_name(enum change_phase phase)
{
    static const char *const names[CHANGE_PHASES] = {"detect", "fence", "elect", "promote", "route"};

    return names[phase];
}

/* In the order of enum change_cause. */
static const struct cause {
    const char *name, *text;
} causes[] = {
    {"switchover", "switchover"},
    {"manual_failover", "manual failover"},
    {"crash", "the primary crashed"},
    {"stop", "the primary was stopped"},
    {"lease_expired", "the primary was lost or cut off"},
    {"restore", "restore or rollback"},
};

const char *change_cause_name(enum change_cause cause)
{
    return causes[cause].name;
}

const char *change_cause_text(const char *name)
{
    const struct cause *cause = FIND_NAMED(causes, LENGTH_OF(causes), name);

    return cause != NULL ? cause->text : name;
}

static bool serves(const struct change_input *in)
{
    const struct member_status *s = in->holder;

    return in->lock->phase == LOCK_HELD && s != NULL && s->epoch == in->lock->epoch &&
           (s->state == PG_RUNNING || s->still_open) && (s->role == ROLE_PRIMARY || s->role == ROLE_STANDBY_LEADER);
}

static void end_phase(struct change_watch *w, enum change_phase phase, uint64_t now_ms)
{
    assert(now_ms >= w->since_ms);
    w->change.phase_ms[phase] += now_ms - w->since_ms;
    w->since_ms = now_ms;
}

static void watch_primary(struct change_watch *w, const struct change_input *in)
{
    assert(in->holder != NULL);
    *w = (struct change_watch){
        .state = WATCH_SERVING, .since_ms = in->heard_ms, .contact_ms = w->contact_ms, .returned_ms = w->returned_ms};
    w->granted_request = in->granted_request;
    memcpy(w->change.from, in->lock->holder, NAME_LEN);
    w->change.from_timeline = in->holder->timeline;
    w->change.epoch = in->lock->epoch;
}

/* Whether the holder was silent for longer than its lease, and nobody has succeeded it meanwhile. */
static bool has_lapsed(const struct change_watch *w, const struct change_input *in)
{
    return in->now_ms > w->since_ms + MAX(in->lock->ttl_ms, GREETING_MS) && in->lock->epoch == w->change.epoch &&
           in->newest_epoch <= w->change.epoch;
}

static bool stops_for_its_lease(const struct member_status *s)
{
    return s != NULL && (same_text(s->reason_code, reason_name(REASON_lease_expiring)) ||
                         same_text(s->reason_code, reason_name(REASON_no_lease)));
}

/* A holder that reports its own failure has detected it at that moment. One that reports it on its return has accepted
 * no writes while it was away. */
static void begin_fence(struct change_watch *w, const struct change_input *in)
{
    bool by_holder = in->lock->phase == LOCK_HELD || (in->lock->phase == LOCK_FREE && in->lock->released);
    bool reported = by_holder && !has_lapsed(w, in);

    if (reported)
        w->since_ms = in->now_ms;
    end_phase(w, CHANGE_DETECT, in->now_ms);
    w->change.cause = reported ? CAUSE_STOP : CAUSE_LEASE_EXPIRED;
    w->state = WATCH_FENCE;
}

static void note_cause(struct primary_change *c, const struct change_input *in)
{
    if (in->restore)
        c->cause = CAUSE_RESTORE;
    else if (in->request != REQUEST_NONE)
        c->cause = in->request == REQUEST_SWITCHOVER ? CAUSE_SWITCHOVER : CAUSE_FAILOVER;
    else if (c->cause == CAUSE_STOP && in->holder != NULL && in->holder->state == PG_CRASHED)
        c->cause = CAUSE_CRASH;
    else if (c->cause == CAUSE_STOP && (in->lock->phase == LOCK_SEALED || stops_for_its_lease(in->holder)))
        c->cause = CAUSE_LEASE_EXPIRED;
    if (c->cause != CAUSE_LEASE_EXPIRED && in->holder != NULL && (in->lock->phase == LOCK_HELD || c->detail[0] == 0))
        memcpy(c->detail, in->holder->reason, sizeof(c->detail));
}

/* The request would not tell, because a node may apply it only together with the grant that ends it. */
static void note_fault(struct primary_change *c, const struct change_input *in)
{
    bool is_former = in->holder != NULL && in->lock->epoch == c->epoch;

    if (in->fault != NULL)
        c->fault = in->fault;
    else if (is_former && (in->holder->obstacles & OBSTACLE_BIT(OBSTACLE_DISK_FULL)) != 0)
        c->fault = "its disk was full";
}

static void await_primary(struct change_watch *w, const struct change_input *in)
{
    bool same_epoch = in->lock->epoch == w->change.epoch, held = in->lock->phase == LOCK_HELD;

    /* The primary has reported its stop, and this node applies the request only together with the grant. */
    if (w->state == WATCH_FENCE && !same_epoch && w->change.cause == CAUSE_STOP &&
        in->granted_request > w->granted_request)
        w->change.cause = CAUSE_SWITCHOVER;
    if (w->state == WATCH_SERVING)
        begin_fence(w, in);
    note_fault(&w->change, in);
    if (w->state == WATCH_FENCE && same_epoch)
        note_cause(&w->change, in);
    if (w->state == WATCH_FENCE && (!same_epoch || in->lock->phase == LOCK_FREE)) {
        end_phase(w, CHANGE_FENCE, in->now_ms);
        if (in->lock->released && in->lock->release_timeline == w->change.from_timeline)
            w->change.released_lsn = in->lock->release_lsn;
        w->state = WATCH_ELECT;
    }
    if (w->state == WATCH_ELECT && held) {
        end_phase(w, CHANGE_ELECT, in->now_ms);
        w->state = WATCH_PROMOTE;
    } else if (w->state == WATCH_PROMOTE && !held) {
        end_phase(w, CHANGE_PROMOTE, in->now_ms);
        w->state = WATCH_ELECT;
    }
}

/* A change that was made while this node was cut off or frozen is not new, and this node knows neither its time nor its
 * cause. The members that were present have recorded it. */
static void forget_missed_change(struct change_watch *w, const struct change_input *in)
{
    bool newer = in->newest_epoch > w->change.epoch || in->lock->epoch > w->change.epoch;
    bool has_won = in->holds && in->lock->epoch > w->change.epoch;
    bool returned = w->contact_ms != 0 && in->now_ms >= w->contact_ms + ABSENT_MS;

    if (returned)
        w->returned_ms = in->now_ms;
    if (in->quorum)
        w->contact_ms = in->now_ms;
    if (w->returned_ms == 0 || !in->quorum)
        return;
    if (newer && !has_won && w->state <= WATCH_ELECT)
        w->state = WATCH_UNKNOWN;
    if (newer || in->newest_ms + GREETING_MS >= w->returned_ms)
        w->returned_ms = 0;
}

bool change_watch_step(struct change_watch *w, const struct change_input *in, struct primary_change *ret)
{
    bool serving = serves(in), complete = false;

    forget_missed_change(w, in);
    if (w->state == WATCH_PROMOTE && serving && strcmp(in->lock->holder, w->change.from) != 0) {
        end_phase(w, CHANGE_PROMOTE, in->now_ms);
        memcpy(w->change.to, in->lock->holder, NAME_LEN);
        w->change.timeline = in->holder->timeline;
        w->change.epoch = in->lock->epoch;
        w->state = WATCH_ROUTE;
    }
    if (w->state == WATCH_ROUTE) {
        if (serving && in->route == ROUTE_PENDING && in->now_ms < w->since_ms + ROUTE_LIMIT_MS)
            return false;
        w->change.routed = serving && in->route == ROUTE_DONE;
        if (w->change.routed)
            end_phase(w, CHANGE_ROUTE, in->now_ms);
        if (w->change.cause != CAUSE_SWITCHOVER)
            w->change.fault = NULL;
        *ret = w->change;
        complete = true;
        if (in->holder != NULL && in->lock->epoch == ret->epoch)
            watch_primary(w, in);
        else
            w->state = WATCH_UNKNOWN;
    }
    /* A node that was cut off finds the new primary serving, and records nothing. */
    if (serving)
        watch_primary(w, in);
    else if (w->state != WATCH_UNKNOWN)
        await_primary(w, in);
    return complete;
}
