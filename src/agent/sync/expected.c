/* Follows the standbys that commits wait for while they connect and catch up (expected.h). */

#include "pgquorum/agent/expected.h"

#include "pgquorum/agent/arrival.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>

/* ---- what a view says of a standby ---- */

static bool is_connected(const struct ha_view *v, const struct ha_peer *p)
{
    return sender_in(v->pg, p->name, "streaming") != NULL || sender_in(v->pg, p->name, "catchup") != NULL;
}

static bool is_named_and_connected(const struct ha_view *v, const struct ha_peer *p)
{
    struct sync_rule rule;

    sync_rule_parse(v->pg->sync_names, &rule);
    return is_connected(v, p) && ANY_OF(rule.names, rule.names_nr, name, same_text(*name, p->name));
}

/* On a link that its WAL fills, a standby's agent is late, or connects anew. It may be silent for as long as that of a
 * streaming standby. */
static bool is_heard(const struct ha_view *v, const struct ha_peer *p)
{
    return p->fresh || (p->sync_usable && is_connected(v, p));
}

/* This agent has just started, and the standby's first status has yet to arrive. */
static bool is_unmet(const struct ha_view *v, const struct ha_peer *p)
{
    return p->silent_ms == 0 && v->now_ms < v->raft.ready_since_ms + EXPECTED_QUIET_MS;
}

/* Its agent is away, or lacks the cluster's state. With that state it may yet withhold the standby (fork_gate.h). */
static bool agent_restarts(const struct ha_peer *p)
{
    return !p->fresh || (p->obstacles & OBSTACLE_BIT(OBSTACLE_RAFT_BEHIND)) != 0;
}

/* It has to be rewound or recreated, its agent is stopping, or it is not meant to stream from this node. */
static bool stays_away(const struct ha_view *v, const struct ha_peer *p)
{
    const uint32_t lasting =
        OBSTACLE_BIT(OBSTACLE_DIVERGED) | OBSTACLE_BIT(OBSTACLE_REINIT) | OBSTACLE_BIT(OBSTACLE_STOPPING);

    if ((p->obstacles & lasting) != 0 || p->cloning || ha_peer_outdated(v, p))
        return true;
    if (p->replay_delayed && p->replayed_lsn < p->lsn && !is_connected(v, p)) /* it connects after its delay */
        return true;
    return p->nostream || (p->replicatefrom[0] != '\0' && !same_text(p->replicatefrom, v->name));
}

static bool may_follow(const struct ha_view *v, const struct ha_peer *p, bool is_following)
{
    if (is_unmet(v, p))
        return is_following;
    if (!is_heard(v, p) || stays_away(v, p))
        return false;
    if (p->sync_usable)
        return true;
    /* A former primary that has crashed is not awaited, since it recovers first and usually needs a rewind. */
    return is_following && (p->data_standby || is_connected(v, p) || v->lock.requested);
}

/* A standby connects only when it has replayed all WAL that it has, so its replay counts too. A connected one advances
 * unless arrival.h finds that it has stalled. Once it is past the fork, it has no more reason to withhold itself,
 * unless the archive has led it there: it is then compared only after its replay (fork_gate.h). */
static bool advances(const struct expected_standby *s, const struct ha_view *v, const struct ha_peer *p)
{
    bool has_position = p->running && (p->obstacles & OBSTACLE_BIT(OBSTACLE_STALE_POSITION)) == 0;
    bool may_be_withheld = has_position && (p->timeline < v->pg->timeline || p->restores);
    bool starts_after_switchover = v->lock.requested && (p->obstacles & OBSTACLE_BIT(OBSTACLE_BUSY)) != 0;
    bool starts_after_upgrade = s->phase == EXPECTED_FOLLOWING && !p->running &&
                                v->now_ms < s->since_ms + UPGRADE_SLOTS_MS && ha_view_upgrade_carries_slots(v);

    if (!may_follow(v, p, s->phase == EXPECTED_FOLLOWING))
        return false;
    if (starts_after_switchover || starts_after_upgrade)
        return true;
    return (p->sync_usable || may_be_withheld) && (is_connected(v, p) || p->lsn + p->replayed_lsn != s->position);
}

/* ---- the phases ---- */

static struct expected_standby standby_of(const struct expected *e, uint64_t id)
{
    const struct expected_standby *known = FIND_BY(e->list, e->nr, id, id);

    return known != NULL ? *known : (struct expected_standby){.id = id};
}

static uint64_t wait_ends_ms(const struct expected_standby *s)
{
    assert(s->since_ms != 0 && s->advanced_ms >= s->since_ms);
    return MIN(s->advanced_ms + EXPECTED_QUIET_MS, s->since_ms + EXPECTED_DEADLINE_MS);
}

static struct expected_standby advance_open(struct expected_standby s, const struct ha_view *v, const struct ha_peer *p,
                                            bool stalled)
{
    const struct pg_sender *streaming = sender_in(v->pg, p->name, "streaming");
    struct expected_standby outside = {.id = p->id};

    if (streaming != NULL && !agent_restarts(p) && p->sync_usable)
        return sender_is_awaited(streaming) ? (struct expected_standby){p->id, .phase = EXPECTED_SYNCHRONOUS} : outside;
    if (s.phase == EXPECTED_OUTSIDE || v->sync.names_empty)
        return outside;
    if (agent_restarts(p))
        s.phase = EXPECTED_FOLLOWING;
    else if (s.phase == EXPECTED_SYNCHRONOUS)
        s.phase = EXPECTED_RECONNECTING;
    if (s.since_ms == 0)
        s.since_ms = s.advanced_ms = v->now_ms;
    if (advances(&s, v, p))
        s.advanced_ms = v->now_ms;
    s.position = p->lsn + p->replayed_lsn;
    return stalled || v->now_ms >= wait_ends_ms(&s) ? outside : s;
}

void expected_advance(struct expected *e, const struct ha_view *v, const struct state_sync *record,
                      const struct arrivals *arrivals)
{
    struct expected_standby next[MEMBERS_MAX];
    bool is_open = pg_is_open(v->pg);

    if (!v->lock.ours || v->sync.one_disk_accepted) {
        *e = (struct expected){0};
        return;
    }
    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];
        bool is_listed = p->in_sync && same_text(record->primary, v->name);
        bool is_new = FIND_BY(e->list, e->nr, id, p->id) == NULL;

        /* The record and the setting tell a restarted agent whom commits wait for. The record may be emptied before
         * a stopped primary starts, so that is remembered here. */
        next[i] = standby_of(e, p->id);
        if (is_open ? is_new && (is_listed || is_named_and_connected(v, p))
                    : is_listed || next[i].phase != EXPECTED_OUTSIDE)
            next[i] = (struct expected_standby){p->id, .phase = EXPECTED_FOLLOWING};
        if (is_open)
            next[i] = advance_open(next[i], v, p, arrival_of(arrivals, p->id).suspect);
    }
    memcpy(e->list, next, v->peers_nr * sizeof(next[0]));
    e->nr = v->peers_nr;
    e->opening_ends_ms = is_open ? MIN(e->opening_ends_ms, v->now_ms + EXPECTED_QUIET_MS) : UINT64_MAX;
}

/* ---- the answers ---- */

/* Before the primary opens, the record may still be its predecessor's. */
bool expected_may_follow(const struct expected *e, const struct ha_view *v, const struct ha_peer *p)
{
    return may_follow(v, p, standby_of(e, p->id).phase == EXPECTED_FOLLOWING || (!pg_is_open(v->pg) && p->in_sync));
}

bool expected_includes(const struct expected *e, const struct ha_view *v, const struct ha_peer *p)
{
    enum expected_phase phase = standby_of(e, p->id).phase;
    bool is_awaited = phase == EXPECTED_FOLLOWING || phase == EXPECTED_RECONNECTING;

    if (p->name[0] == '\0') /* it has been removed or replaced, so no standby could confirm for it */
        return false;
    /* The silence may be our own, as after a freeze. The open primary decides again. */
    if (!pg_is_open(v->pg))
        return is_awaited && (!p->fresh || expected_may_follow(e, v, p));
    return (is_awaited || v->now_ms < e->opening_ends_ms) && expected_may_follow(e, v, p);
}

uint64_t expected_due_ms(const struct expected *e, uint64_t now_ms)
{
    uint64_t due_ms = e->opening_ends_ms > now_ms ? e->opening_ends_ms : UINT64_MAX;

    EACH_OF(e->list, e->nr, s) {
        if (s->since_ms != 0)
            due_ms = MIN(due_ms, wait_ends_ms(s));
    }
    return due_ms;
}

bool expected_awaits_connection(const struct expected *e, const struct ha_view *v)
{
    return ANY_OF(v->peers, v->peers_nr, p, standby_of(e, p->id).since_ms != 0 && !is_connected(v, p));
}
