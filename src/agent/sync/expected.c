/* Follows the standbys that commits wait for while they connect and catch up (expected.h). */

#include "pgquorum/agent/expected.h"

#include "pgquorum/agent/arrival.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/policy/wal_speed.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <string.h>
#include <strings.h>
#include <sys/param.h>

static struct expected_standby standby_of(const struct expected *e, uint64_t id)
{
    const struct expected_standby *known = FIND_BY(e->list, e->nr, id, id);

    return known != NULL ? *known : (struct expected_standby){.id = id};
}

static bool is_opening(const struct expected *e, const struct ha_view *v)
{
    return v->now_ms < e->opening_ends_ms;
}

static bool is_returning(const struct expected *e, const struct ha_peer *p)
{
    return e->returning_id != 0 && e->returning_id == p->id;
}

static bool is_busy(const struct ha_peer *p)
{
    return (p->obstacles & OBSTACLE_BIT(OBSTACLE_BUSY)) != 0;
}

static bool is_before_fork(const struct ha_view *v, const struct ha_peer *p)
{
    return p->running && p->timeline < v->pg->timeline;
}

/* The walsender of a member in this state; NULL none. */
static const struct pg_sender *sender_in(const struct pg_facts *pg, const char *name, const char *state)
{
    return FIRST_OF(pg->senders, pg->senders_nr, s,
                    strcmp(s->state, state) == 0 && strcasecmp(s->application_name, name) == 0);
}

static bool is_connected(const struct ha_view *v, const struct ha_peer *p)
{
    return sender_in(v->pg, p->name, "streaming") != NULL || sender_in(v->pg, p->name, "catchup") != NULL;
}

/* A restarted agent has to find its server, and may have to compare it. Replication goes on meanwhile. If it is our
 * agent, the primary can also open before the standby is heard or has connected. */
static bool awaits_report(const struct expected *e, const struct ha_view *v, const struct ha_peer *p)
{
    struct expected_standby s = standby_of(e, p->id);
    bool replicates = p->in_sync && is_connected(v, p);
    bool is_unheard_at_opening = is_opening(e, v) && s.agent.listed && !p->fresh;

    return v->now_ms < s.agent.reported_by_ms && s.synchronous && pg_is_open(v->pg) &&
           (replicates || is_unheard_at_opening);
}

/* On a link that its WAL fills, a standby's agent is late, or connects anew. It may be silent for as long as that of a
 * streaming standby. */
static bool is_heard(const struct ha_view *v, const struct ha_peer *p)
{
    return p->fresh || (p->sync_usable && is_connected(v, p));
}

/* It has to be rewound or recreated, or its agent is stopping. */
static bool has_lasting_obstacle(const struct ha_peer *p)
{
    const uint32_t lasting = OBSTACLE_BIT(OBSTACLE_DIVERGED) | OBSTACLE_BIT(OBSTACLE_REINIT) |
                             OBSTACLE_BIT(OBSTACLE_STOPPING) | OBSTACLE_BIT(OBSTACLE_WRONG_DATA);

    return (p->obstacles & lasting) != 0;
}

/* After a failed conversion, a standby's data counts as unfinished until the major upgrade has given it back. */
static bool takes_data_back(const struct ha_view *v, const struct ha_peer *p)
{
    return p->fresh && p->data_empty && p->data_standby && !p->cloning && !ha_peer_outdated(v, p);
}

static bool follows_another(const struct ha_view *v, const struct ha_peer *p)
{
    return p->replicatefrom[0] != '\0' && strcmp(p->replicatefrom, v->name) != 0;
}

/* While the primary opens, a standby may be restarting to follow it, or withhold itself until it is compared
 * (fork_gate.h). Later those would mean that it leaves, unless it is still on an older timeline or has just left that:
 * the last comparison comes only when it has got past the fork. */
bool expected_may_follow(const struct expected *e, const struct ha_view *v, const struct ha_peer *p)
{
    bool runs = p->running || is_busy(p);
    bool may_withhold = is_opening(e, v) || is_before_fork(v, p) || v->now_ms < standby_of(e, p->id).compared_by_ms;
    bool was_synchronous = p->in_sync || standby_of(e, p->id).synchronous;

    if (awaits_report(e, v, p) && (!p->data_known || !has_lasting_obstacle(p)))
        return true;
    if (is_opening(e, v) && was_synchronous && takes_data_back(v, p))
        return true;
    if (!is_heard(v, p) || p->nostream || has_lasting_obstacle(p) || ha_peer_outdated(v, p))
        return false;
    if (follows_another(v, p))
        return false;
    if (p->sync_usable || (is_returning(e, p) && was_synchronous && !p->running))
        return true;
    return may_withhold && was_synchronous && p->data_standby && runs;
}

static uint64_t wait_ends_ms(const struct expected_standby *s)
{
    assert(s->apart_ms != 0 && s->advanced_ms >= s->apart_ms);
    return MIN(s->advanced_ms + EXPECTED_FOLLOW_MS, s->given_up_ms);
}

uint64_t expected_failover_wait_ms(const struct dynconf *dynconf)
{
    return dynconf->sync_strict ? EXPECTED_CATCH_UP_MS : dynconf->failover_catch_up_timeout_ms;
}

/* A member whose PostgreSQL only restarts, as after a switchover or in a rolling restart, is not missing. */
static bool another_is_missing(const struct expected *e, const struct ha_view *v, const struct ha_peer *p)
{
    EACH_OF(v->peers, v->peers_nr, other) {
        bool is_gone = !is_heard(v, other) && !awaits_report(e, v, other);

        if (other != p && standby_of(e, other->id).agent.listed && (is_gone || has_lasting_obstacle(other)))
            return true;
    }
    return false;
}

/* A standby connects only when it has replayed all WAL that it has, so its replay counts as progress too. A connected
 * one advances unless arrival.h finds that it has stalled. */
static struct expected_standby advance(const struct expected *e, const struct ha_view *v, const struct ha_peer *p,
                                       bool stalled)
{
    const struct pg_sender *streaming = sender_in(v->pg, p->name, "streaming");
    struct expected_standby s = standby_of(e, p->id);
    uint64_t position = p->lsn + p->replayed_lsn;
    bool withholds = s.synchronous && s.apart_ms != 0 && !p->sync_usable && expected_may_follow(e, v, p);

    if (streaming != NULL && !withholds)
        return (struct expected_standby){.id = p->id, .synchronous = sender_is_awaited(streaming), .connected = true};
    if (is_before_fork(v, p))
        s.compared_by_ms = UINT64_MAX;
    else if (s.compared_by_ms == UINT64_MAX)
        s.compared_by_ms = v->now_ms + EXPECTED_FOLLOW_MS;
    s.connected = is_connected(v, p);
    if (s.apart_ms == 0) {
        s.apart_ms = s.advanced_ms = v->now_ms;
        s.given_up_ms = v->now_ms + EXPECTED_CATCH_UP_MS;
    }
    if (!s.after_loss && (e->lease_expired || another_is_missing(e, v, p))) {
        s.after_loss = true;
        s.given_up_ms = v->now_ms + expected_failover_wait_ms(v->dynconf);
    }
    if (s.connected || position != s.position || (is_returning(e, p) && is_busy(p)))
        s.advanced_ms = v->now_ms;
    s.position = position;
    if (stalled || v->now_ms >= wait_ends_ms(&s) || (!is_opening(e, v) && !expected_may_follow(e, v, p)))
        s.synchronous = false;
    return s;
}

/* A candidate can release the lock again before any primary has opened, so an expiry counts until one has. */
static bool has_lease_expired(const struct expected *e, const struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);

    if (v->lock.phase == LOCK_FREE)
        return v->lock.released ? e->lease_expired : v->lock.epoch != 0;
    return e->lease_expired && !(holder != NULL && holder->primary && holder->epoch == v->lock.epoch);
}

/* One outside the set counts only if it can confirm the first commits in time. */
static bool will_confirm(const struct ha_view *v, const struct ha_peer *p)
{
    if (!p->sync_usable || follows_another(v, p))
        return false;
    return p->in_sync || wal_catch_up_ms(p, v->lock.release_lsn) < EXPECTED_FOLLOW_MS;
}

/* The former primary of a switchover, if no other standby will confirm commits; else 0. */
static uint64_t returning_id(const struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    bool handed_over = v->lock.phase == LOCK_FREE && v->lock.released && v->lock.release_lsn != 0;

    if (!handed_over || holder == NULL || !v->cluster.request_due ||
        ANY_OF(v->peers, v->peers_nr, p, p != holder && will_confirm(v, p)))
        return 0;
    return holder->id;
}

/* Gives each peer an entry, in the order of the view. The record tells a restarted agent whom commits wait for. */
static void follow_agents(struct expected *e, const struct ha_view *v, bool record_is_ours)
{
    bool commits_wait = is_opening(e, v) || ANY_OF(e->list, e->nr, s, s->synchronous && s->apart_ms != 0);
    struct expected_standby next[MEMBERS_MAX];

    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];
        bool inherited = record_is_ours && p->in_sync && FIND_BY(e->list, e->nr, id, p->id) == NULL;

        next[i] = standby_of(e, p->id);
        next[i].synchronous = next[i].synchronous || inherited;
        if (inherited || (next[i].agent.silent && p->fresh))
            next[i].agent.reported_by_ms = v->now_ms + EXPECTED_FOLLOW_MS;
        next[i].agent.silent = !p->fresh;
        next[i].agent.listed = p->in_sync || (next[i].agent.listed && commits_wait);
    }
    memcpy(e->list, next, v->peers_nr * sizeof(next[0]));
    e->nr = v->peers_nr;
}

void expected_advance(struct expected *e, const struct ha_view *v, const struct state_sync *record,
                      const struct arrivals *arrivals)
{
    bool ours = strcmp(record->primary, v->name) == 0;

    if (!v->lock.ours) {
        *e = (struct expected){.lease_expired = has_lease_expired(e, v), .returning_id = returning_id(v)};
        return;
    }
    /* A primary that has opened and then crashes or restarts has not lost its lease. */
    if (!pg_is_open(v->pg) && e->opening_ends_ms != 0 && e->opening_ends_ms != UINT64_MAX)
        e->lease_expired = false;
    if (!pg_is_open(v->pg))
        e->opening_ends_ms = UINT64_MAX;
    else if (e->opening_ends_ms == UINT64_MAX)
        e->opening_ends_ms = v->now_ms + EXPECTED_FOLLOW_MS;
    if (pg_is_open(v->pg) && v->now_ms + EXPECTED_FOLLOW_MS >= e->opening_ends_ms + EXPECTED_RETURN_MS) {
        e->lease_expired = false;
        e->returning_id = 0;
    }
    follow_agents(e, v, ours);
    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];
        bool listed = ours && p->in_sync;
        struct expected_standby next;

        /* The record may be emptied before a stopped primary starts, so what it has listed is remembered here. */
        if (pg_is_open(v->pg))
            next = advance(e, v, p, arrival_of(arrivals, p->id).suspect);
        else
            next = (struct expected_standby){.id = p->id, .synchronous = listed || standby_of(e, p->id).synchronous};
        next.agent = e->list[i].agent;
        e->list[i] = next;
    }
}

bool expected_includes(const struct expected *e, const struct ha_view *v, const struct ha_peer *p)
{
    struct expected_standby s = standby_of(e, p->id);

    if (p->name[0] == '\0') /* it has been removed or replaced, so no standby could confirm for it */
        return false;
    /* The silence may be our own, as after a freeze. The open primary decides again. */
    if (!pg_is_open(v->pg) && !p->fresh)
        return s.synchronous;
    if (!expected_may_follow(e, v, p))
        return false;
    if (!pg_is_open(v->pg))
        return s.synchronous;
    return is_opening(e, v) || awaits_report(e, v, p) || (s.synchronous && s.apart_ms != 0);
}

uint64_t expected_due_ms(const struct expected *e, uint64_t now_ms)
{
    uint64_t due_ms = e->opening_ends_ms > now_ms ? e->opening_ends_ms : UINT64_MAX;

    EACH_OF(e->list, e->nr, s) {
        if (s->agent.reported_by_ms > now_ms)
            due_ms = MIN(due_ms, s->agent.reported_by_ms);
        if (!s->synchronous || s->apart_ms == 0)
            continue;
        due_ms = MIN(due_ms, wait_ends_ms(s));
        if (s->compared_by_ms > now_ms)
            due_ms = MIN(due_ms, s->compared_by_ms);
    }
    return due_ms;
}

bool expected_awaits_connection(const struct expected *e)
{
    return ANY_OF(e->list, e->nr, s, s->synchronous && s->apart_ms != 0 && !s->connected);
}
