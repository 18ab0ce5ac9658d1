#include "pgquorum/agent/policy/auto_reinit.h"
#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/rejoin.h"
#include "pgquorum/agent/policy/upstream.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

enum {
    SOURCE_MS = 10000,   /* two of PostgreSQL's attempts to connect */
    RECHECK_MS = 30000,  /* between divergence checks of a standby that accepts no connections, ... */
    INTACT_MS = 300000,  /* ... and of one that fails to start although its WAL was readable */
    CONFIRM_MS = 20000,  /* missing WAL is confirmed after so long without progress, ... */
    ARCHIVE_MS = 110000, /* ... or so long with a restore_command, since the archive may be down */
    LESS_WAL_MS = 35000, /* for a standby with less WAL to confirm its lack, at its next comparison */
};
_Static_assert(MEMBERS_MAX <= 64, "`tried` has a bit for each");

static bool enabled(const struct ha_view *v)
{
    return v->dynconf->auto_reinit_per_day > 0 && !v->dynconf->pause && v->dynconf->standby_cluster == NULL &&
           v->raft.ready && v->lock.phase == LOCK_HELD;
}

/* ---- the primary ---- */

/* Chooses the one member that may be repaired now. None may while the primary has a fault or is about to stop,
 * or while another base backup runs. */
static void grant(struct auto_reinit *r, const struct ha_view *v)
{
    const struct ha_peer *chosen = NULL;
    bool healthy = ha_view_holds(v) && v->lease.valid && pg_is_open(v->pg) && !v->pg->query_failing &&
                   !v->local.storage_stalled && !v->pg->disk_full && !v->cluster.request_due && !v->asked.stop;

    for (const struct ha_peer *p = v->peers; p < v->peers + v->peers_nr; p++) {
        healthy = healthy && !(p->fresh && p->cloning);
        if (p->fresh && p->asks_reinit && (chosen == NULL || strcmp(p->name, r->granted) == 0))
            chosen = p;
    }
    snprintf(r->granted, sizeof(r->granted), "%s", healthy && chosen != NULL ? chosen->name : "");
}

/* ---- a standby that lacks WAL ---- */

static void forget(struct auto_reinit *r, const struct ha_view *v)
{
    struct auto_reinit forgotten = {.epoch = v->lock.epoch};

    memcpy(forgotten.granted, r->granted, sizeof(forgotten.granted));
    *r = forgotten;
}

/* Chooses the next standby that may still have the missing WAL. `source` is empty if none is left to try. */
static void next_source(struct auto_reinit *r, const struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);

    r->source[0] = '\0';
    if (holder == NULL)
        return;
    for (unsigned i = 0; i < v->peers_nr && r->source[0] == '\0'; i++) {
        const struct ha_peer *p = &v->peers[i];

        if ((r->tried >> i & 1) != 0 || !p->fresh || !p->streaming || p->timeline != holder->timeline ||
            p->lsn <= r->lsn || p->restoring)
            continue;
        r->tried |= UINT64_C(1) << i;
        memcpy(r->source, p->name, sizeof(r->source));
        r->source_ms = v->now_ms;
        r->goal_lsn = p->lsn;
    }
}

static void observe(struct auto_reinit *r, const struct ha_view *v)
{
    uint64_t lsn = pg_role_known(v->pg) ? decide_own_lsn(v->pg) : 0;
    bool outdated = !enabled(v) || r->epoch != v->lock.epoch || v->pg->data != PG_DATA_USED;
    bool opened = r->unreadable_lsn != 0 && v->pg->run == PG_RUN_UP && v->pg->query_ms != 0;
    bool got_wal = lsn > r->lsn && r->lack != LACK_NONE && (r->source[0] == '\0' || lsn >= r->goal_lsn);

    if (outdated || opened || got_wal)
        forget(r, v);
    grant(r, v);
    if (r->lack == LACK_NONE)
        return;
    if (lsn > r->lsn) {
        r->lack = LACK_MISSING;
        r->lsn = lsn;
        r->lsn_ms = r->source_ms = v->now_ms;
    }
    if (lsn != 0 && v->pg->replayed_lsn > r->replayed_lsn) { /* replay advances; streaming may follow */
        r->lack = LACK_MISSING;
        r->replayed_lsn = v->pg->replayed_lsn;
        r->lsn_ms = v->now_ms;
    }
    if (lsn == 0 && r->unreadable_lsn == 0) /* PostgreSQL 12 restarts to follow another server */
        r->source_ms = v->now_ms;
    if (r->source[0] == '\0' || v->now_ms >= r->source_ms + SOURCE_MS)
        next_source(r, v);
}

static void compared(struct auto_reinit *r, const struct ha_view *v, const struct ha_event *e)
{
    bool awaited = e->result->wal_awaited || e->result->unreadable_lsn != 0;

    r->delayed = e->result->delayed;
    if (!awaited || v->rejoin.check_epoch != v->lock.epoch || v->config.nostream) {
        forget(r, v);
    } else if (r->lack == LACK_NONE || r->unreadable_lsn != e->result->unreadable_lsn) {
        r->unreadable_lsn = e->result->unreadable_lsn;
        r->lack = LACK_MISSING;
        r->lsn = decide_own_lsn(v->pg);
        r->replayed_lsn = v->pg->replayed_lsn;
        r->lsn_ms = e->now_ms;
    } else if (e->now_ms >= r->lsn_ms + (v->pg->archive_recovery ? ARCHIVE_MS : CONFIRM_MS)) {
        r->confirmed_ms = r->lack == LACK_CONFIRMED ? r->confirmed_ms : e->now_ms;
        r->lack = LACK_CONFIRMED;
    }
}

void auto_reinit_advance(struct auto_reinit *r, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW)
        observe(r, v);
    else if (event_is(e, EVENT_SUCCEEDED, PG_ORDER_CHECK_DIVERGENCE))
        compared(r, v, e);
    assert(r->lack != LACK_NONE || r->source[0] == '\0');
}

/* ---- the plan ---- */

static bool rewind_interrupted(const struct ha_view *v)
{
    return v->pg->data == PG_DATA_HALF && v->pg->half_rewound && v->pg->order != PG_ORDER_REWIND;
}

static bool rewind_impossible(const struct ha_view *v)
{
    bool refused_for_good = rejoin_checksums_differ(&v->rejoin) || rejoin_wal_missing(&v->rejoin);

    return rewind_interrupted(v) || (v->pg->data == PG_DATA_USED && refused_for_good);
}

static bool wal_unobtainable(const struct ha_view *v)
{
    return (v->reinit.lack == LACK_CONFIRMED && v->reinit.source[0] == '\0') || own_wal_incurable(v);
}

static bool allowed(const struct ha_view *v)
{
    return enabled(v) && !v->lock.ours && !v->reinit.delayed &&
           auto_reinit_counted(v).count <= v->dynconf->auto_reinit_per_day;
}

/* Whether this former primary should be recreated because it has lost WAL that it wrote. Its data can still follow, and
 * does where no base backup is allowed. The check for divergence comes first, since it may set the data aside. */
static bool primary_lost_wal(const struct ha_view *v)
{
    return v->own_wal.lost && allowed(v) && !clone_needs_operator(v) &&
           (v->rejoin.divergence != PG_FOUND_NOTHING || v->pg->receiver_streaming);
}

bool auto_reinit_needed(const struct ha_view *v)
{
    return v->pg->order != PG_ORDER_CLONE &&
           (rewind_impossible(v) || wal_unobtainable(v) || primary_lost_wal(v) || v->asked.heal);
}

struct reinit_record auto_reinit_counted(const struct ha_view *v)
{
    const uint64_t day_us = UINT64_C(86400000000);
    struct reinit_record record = v->pg->reinits;

    /* The clock may have been set back. */
    if (v->wall_us >= record.first_us + day_us || v->wall_us + day_us <= record.first_us)
        record = (struct reinit_record){.first_us = v->wall_us};
    record.count++;
    record.last_us = v->wall_us;
    return record;
}

/* L60. A primary whose commits need a standby keeps the last ones in the synchronous set, even if they can never stream
 * again. */
static bool is_stranded(const struct ha_view *v)
{
    return v->sync.needs_standby && wal_unobtainable(v);
}

static bool has_less_wal(const struct ha_view *v, const struct ha_peer *p)
{
    return (p->counts || p->in_sync) && p->fresh && p->running && !p->primary && p->lsn < v->reinit.lsn;
}

/* The standby with less WAL is repaired first, whichever the set lists, so that the other one's copy stays meanwhile.
 */
static bool gives_way(const struct ha_view *v)
{
    return is_stranded(v) && v->now_ms < v->reinit.confirmed_ms + LESS_WAL_MS &&
           ANY_OF(v->peers, v->peers_nr, p, has_less_wal(v, p));
}

/* Whether this member asks the primary for a base backup. An election may rely on a member of the synchronous set, so
 * such a member keeps its data for as long as that is usable, and the primary can release it (S17). */
bool auto_reinit_asks(const struct ha_view *v)
{
    bool may_leave = !(v->sync.active && v->sync.member) || is_stranded(v);

    return allowed(v) && auto_reinit_needed(v) && !ha_clone_backs_off(v) && !clone_needs_operator(v) &&
           (rewind_impossible(v) || primary_lost_wal(v) || (may_leave && !gives_way(v)));
}

static const char *reinit_cause(const struct ha_view *v)
{
    if (rewind_interrupted(v))
        return DETAIL_rewind_interrupted;
    if (rewind_impossible(v))
        return rejoin_wal_missing(&v->rejoin) ? DETAIL_rewind_lacks_wal : DETAIL_checksums_differ;
    if (v->asked.heal)
        return DETAIL_pages_damaged;
    if (v->reinit.unreadable_lsn != 0)
        return DETAIL_wal_damaged;
    if (primary_lost_wal(v))
        return DETAIL_primary_lost_wal;
    if (own_wal_incurable(v))
        return DETAIL_wal_incurable;
    return DETAIL_wal_removed;
}

bool decide_auto_reinit(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    const char *cause = reinit_cause(v);
    bool granted = holder != NULL && holder->epoch == v->lock.epoch && holder->grants_reinit;

    if (v->reinit.source[0] != '\0') {
        say(plan, REASON_fetching_wal, v->lock.holder, v->reinit.source);
        return true;
    }
    if (!allowed(v) || (!auto_reinit_needed(v) && v->reinit.lack == LACK_NONE))
        return false;
    if (ha_clone_backs_off(v) || clone_needs_operator(v) || (granted && auto_reinit_asks(v)))
        decide_clone(v, plan, holder, true);
    else
        say(plan, REASON_auto_reinit_waiting, cause, auto_reinit_needed(v) ? DETAIL_turn : DETAIL_wal_may_come);
    if (plan->role != HA_CLONE)
        return true;
    assert(auto_reinit_needed(v));
    plan->automatic = true;
    say(plan, REASON_auto_reinit, cause, plan->upstream.name);
    return true;
}

/* ---- a standby that does not open ---- */

/* rejoin.c compares such a standby once. Only further comparisons show that its WAL stays unreadable. */
static bool recheck_due(const struct ha_view *v, const struct ha_peer *from)
{
    bool intact = v->pg->run == PG_RUN_NONE && v->last.unreadable_lsn == 0;

    return v->pg->run != PG_RUN_UP && v->now_ms >= v->rejoin.compared_ms + (intact ? INTACT_MS : RECHECK_MS) &&
           from != NULL && from->fresh && from->primary && !ha_recent(v, v->last.other_failed_ms);
}

bool decide_damaged_standby(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *from = ha_origin(v);
    bool stopped = v->pg->run == PG_RUN_NONE;
    bool silent = v->pg->run != PG_RUN_STOPPING && v->pg->query_ms == 0;
    bool closed = stopped ? ha_recent(v, v->last.start_failed_ms) : silent;

    if (!closed || !v->pg->standby_signal || v->rejoin.divergence != PG_FOUND_SAME)
        return false;
    if (recheck_due(v, from)) {
        follow_peer(plan, HA_CHECK_DIVERGENCE, from);
        say(plan, REASON_checking_divergence, stopped ? DETAIL_start_failed : DETAIL_starting, from->name);
        return true;
    }
    if (v->last.unreadable_lsn == 0)
        return false;
    if (!stopped && ha_upstream(v, &plan->upstream))
        plan->role = HA_FOLLOW;
    if (!decide_auto_reinit(v, plan))
        say(plan, REASON_wal_damaged, v->name);
    return true;
}
