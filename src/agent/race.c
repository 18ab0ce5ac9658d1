#include "decide_private.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

/* Who may take a free lock, and when (behaviour.md 4; decisions.md, "The race"). */

enum {
    RACE_ANSWER_MS = 200,     /* decisions.md: the race waits at most so long for answers */
    RACE_RANK_MS = 100,       /* rank k proposes after k times this */
    RACE_BEHIND_MS = 4000,    /* more, while somebody reachable has more WAL: losing it is worse. If that one has just
                                 started, it first calls the lost primary for three seconds */
    SUCCESSOR_MS = 1000,      /* head start of a named successor */
};

/* ---- candidates ---- */

bool decide_able(const struct ha_peer *p)
{
    return p->fresh && p->can_lead && !p->nofailover && !p->watchdog_failed && p->running && !p->primary;
}

bool decide_sync_allows(const struct ha_view *v, const struct ha_peer *p)
{
    return !v->sync_active || p->in_sync || v->request.kind == REQUEST_FAILOVER;
}

/* May be handed the lock, leaving positions aside. */
bool decide_eligible(const struct ha_view *v, const struct ha_peer *p)
{
    return decide_able(p) && (!v->sync_active || p->in_sync) && !(v->dynconf->slots_strict && p->slots_missing);
}

bool decide_other_timeline(uint32_t a, uint32_t b)
{
    return a != b && a != 0 && b != 0;
}

bool decide_failover_ordered(const struct ha_view *v)
{
    return v->request_due && v->request.kind == REQUEST_FAILOVER && strcmp(v->request.candidate, v->name) == 0;
}

/* WAL of an older timeline counts less than any of a newer one, however much there is: whoever was promoted last had the
 * most of it at that time, and what it has written since is on its own. */
static int compare_wal(const struct ha_peer *a, const struct ha_peer *b)
{
    if (decide_other_timeline(a->timeline, b->timeline))
        return a->timeline > b->timeline ? 1 : -1;
    return a->lsn != b->lsn ? (a->lsn > b->lsn ? 1 : -1) : 0;
}

bool decide_preferred(const struct ha_peer *a, const struct ha_peer *b)
{
    if (a->slots_missing != b->slots_missing)
        return b->slots_missing;
    if (a->slots_unready != b->slots_unready)
        return a->slots_unready < b->slots_unready;
    return a->priority > b->priority;
}

bool ha_peer_better(const struct ha_peer *a, const struct ha_peer *b)
{
    int more = compare_wal(a, b);

    if (more != 0)
        return more > 0;
    if (decide_preferred(a, b) || decide_preferred(b, a))
        return decide_preferred(a, b);
    return strcmp(a->name, b->name) < 0;
}

bool decide_better_planned(const struct ha_peer *a, const struct ha_peer *b)
{
    return a->slots_missing != b->slots_missing ? b->slots_missing : ha_peer_better(a, b);
}

/* The best eligible standby for a planned switchover: streaming from us, on our timeline, within the
 * lag limit; `only` restricts it to one name. */
const struct ha_peer *decide_candidate(const struct ha_view *v, const char *only)
{
    const struct ha_peer *best = NULL;

    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];

        if (only[0] != 0 && strcmp(p->name, only) != 0)
            continue;
        if (!decide_able(p) || !p->streaming || !decide_sync_allows(v, p))
            continue;
        if (v->dynconf->slots_strict && p->slots_missing && v->request.kind != REQUEST_FAILOVER)
            continue;
        if (decide_other_timeline(p->timeline, v->pg->timeline))
            continue;
        if (v->pg->flush_lsn > p->lsn && v->pg->flush_lsn - p->lsn > v->dynconf->maximum_lag_on_failover)
            continue;
        if (best == NULL || decide_better_planned(p, best))
            best = p;
    }
    return best;
}

/* In pause nobody is promoted without being told: giving the lock up would help nobody. */
bool decide_failover_possible(const struct ha_view *v)
{
    unsigned needed = v->sync_active ? v->sync_quorum + 1 : 1, found = 0;

    if (v->dynconf->pause)
        return false;

    for (unsigned i = 0; i < v->peers_nr; i++)
        found += decide_eligible(v, &v->peers[i]);
    return found >= needed;
}

/* ---- the race for a free lock ---- */

uint64_t decide_own_lsn(const struct pg_facts *pg)
{
    return pg->received_lsn > pg->replayed_lsn ? pg->received_lsn : pg->replayed_lsn;
}

static enum ha_race race_say(char reason[REASON_LEN], enum ha_race result, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
static enum ha_race race_say(char reason[REASON_LEN], enum ha_race result, const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    vsnprintf(reason, REASON_LEN, fmt, args);
    va_end(args);
    return result;
}

bool ha_sits_out(const struct ha_view *v)
{
    bool chosen = decide_failover_ordered(v) || v->sync_primary; /* now, or before a promotion that failed */

    return v->phase == LOCK_FREE && !chosen && v->uncompared && v->pg->timeline < v->cluster_timeline;
}

/* Conditions of this node alone. */
static bool race_self_ok(const struct ha_view *v, char reason[REASON_LEN])
{
    bool wanted = decide_failover_ordered(v); /* perhaps there is no other node any more */

    if (v->nofailover) {
        race_say(reason, HA_RACE_NO, "the lock is free; this node is not allowed to promote (nofailover)");
        return false;
    }
    if (v->pg->run != PG_RUN_UP || !v->pg->recovery) {
        race_say(reason, HA_RACE_NO, "the lock is free; PostgreSQL is not a running standby here");
        return false;
    }
    if (!v->has_space) {
        race_say(reason, HA_RACE_NO,
                 "the lock is free; no space in raft.data_dir, so this node may not lead: free some");
        return false;
    }
    if (!v->caught_up) {
        race_say(reason, HA_RACE_NO, "the lock is free; the Raft log of this node is still catching up");
        return false;
    }
    if (!wanted && (v->reinit_asked || pg_found_diverged(v->divergence))) {
        race_say(reason, HA_RACE_NO, "the lock is free; the data of this node is to be replaced");
        return false;
    }
    if (v->unmet) {
        race_say(reason, HA_RACE_NO, "the lock is free; this node has just started and is still calling the others");
        return false;
    }
    if (v->promote_failed_recently) {
        race_say(reason, HA_RACE_NO, "the lock is free; a promotion of this node failed a moment ago");
        return false;
    }
    if (ha_sits_out(v)) {
        race_say(reason, HA_RACE_NO,
                 "the lock is free; this former primary is on timeline %u, the cluster on %u: it must be "
                 "compared with a later primary first",
                 v->pg->timeline, v->cluster_timeline);
        return false;
    }
    if (v->watchdog_failed) {
        race_say(reason, HA_RACE_NO, "the lock is free; the guard or the required watchdog is not usable here");
        return false;
    }
    return true;
}

/* Does this listed node know to have every acknowledged write (behaviour.md 4.3)? Whoever votes says
 * that it holds nothing more; only a position that was received counts, since a standby that has just
 * started does not say yet what it has. */
static bool race_votes_ok(const struct ha_view *v, char reason[REASON_LEN])
{
    uint64_t mine = decide_own_lsn(v->pg);
    unsigned votes = 0;
    bool ahead = false;

    if (!v->sync_active || v->sync_quorum == 0)
        return true;
    if (v->released && v->release_lsn != 0 && mine >= v->release_lsn &&
        v->pg->timeline == v->release_timeline)
        return true; /* all that there is */
    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];

        if (!p->in_sync || !p->fresh || !p->final || !p->running || p->primary || p->nofailover ||
            p->watchdog_failed || p->received_lsn == 0 || p->timeline == 0)
            continue;
        if (p->timeline > v->pg->timeline || (p->timeline == v->pg->timeline && p->lsn > mine))
            ahead = true;
        else
            votes++;
    }
    if (votes >= v->sync_quorum || (v->sync_primary && !ahead))
        return true;
    race_say(reason, HA_RACE_NO,
             "the lock is free; %u of the %u synchronous standbys that are needed say that this node has "
             "every acknowledged write",
             votes, v->sync_quorum);
    return false;
}

static enum ha_race race_request(const struct ha_view *v, char reason[REASON_LEN], bool *ret_decided,
                                 uint64_t *ret_wake_ms)
{
    const struct ha_peer *candidate;

    *ret_decided = true;
    if (!v->request_due || v->request.candidate[0] == 0) { /* what is scheduled for tonight decides nothing now */
        *ret_decided = false;
        return HA_RACE_NO;
    }
    if (strcmp(v->request.candidate, v->name) == 0) {
        if (v->request.kind == REQUEST_SWITCHOVER && v->sync_active && !v->sync_member)
            return race_say(reason, HA_RACE_NO, "the lock is free; %s is not a synchronous standby",
                            v->name);
        if (v->request.kind == REQUEST_SWITCHOVER && !race_votes_ok(v, reason))
            return HA_RACE_NO;
        return race_say(reason, HA_RACE_TAKE, "taking the lock: ordered by %s", v->request.author);
    }
    candidate = ha_view_peer(v, v->request.candidate);
    if (candidate != NULL && candidate->fresh && candidate->can_lead && !candidate->nofailover &&
        v->now_ms < v->free_since_ms + SWITCHOVER_CATCHUP_MS) {
        *ret_wake_ms = v->free_since_ms + SWITCHOVER_CATCHUP_MS;
        return race_say(reason, HA_RACE_WAIT, "the lock is free; waiting for %s, who was ordered to take it",
                        candidate->name);
    }
    *ret_decided = false; /* an unhealthy candidate counts as none */
    return HA_RACE_NO;
}

/* Limits on what this node may be missing. */
static bool race_position_ok(const struct ha_view *v, char reason[REASON_LEN])
{
    uint64_t mine = decide_own_lsn(v->pg);
    uint64_t reference = v->released && v->release_lsn != 0 ? v->release_lsn : v->holder_lsn;

    if (!v->request_due && reference > mine &&
        reference - mine > v->dynconf->maximum_lag_on_failover) {
        race_say(reason, HA_RACE_NO,
                 "the lock is free; this node is %" PRIu64 " bytes behind the last known position of %s, "
                 "more than maximum_lag_on_failover",
                 reference - mine, v->holder);
        return false;
    }
    if (v->dynconf->check_timeline && v->dynconf->standby_cluster == NULL && v->cluster_timeline != 0 && v->pg->timeline < v->cluster_timeline) {
        race_say(reason, HA_RACE_NO, "the lock is free; this node is on timeline %u, the cluster on %u",
                 v->pg->timeline, v->cluster_timeline);
        return false;
    }
    if (v->dynconf->slots_strict && v->slots_missing) {
        race_say(reason, HA_RACE_NO,
                 "the lock is free; a replication slot would be lost if this node took it (slots_strict; see pgquorum "
                 "slots, and pgquorum failover --candidate %s to do it all the same)",
                 v->name);
        return false;
    }
    return true;
}

static enum ha_race race(const struct ha_view *v, char reason[REASON_LEN], uint64_t *ret_wake_ms)
{
    uint64_t mine, delay_ms = 0;
    unsigned rank = 0;
    const struct ha_peer *ahead = NULL;
    bool decided;
    enum ha_race result;
    struct ha_peer self = {0};

    *ret_wake_ms = UINT64_MAX;
    if (!race_self_ok(v, reason))
        return HA_RACE_NO;
    if (v->pg->query_ms < v->free_since_ms) {
        *ret_wake_ms = v->now_ms + 20;
        return race_say(reason, HA_RACE_WAIT, "the lock is free; asking PostgreSQL for its position");
    }
    result = race_request(v, reason, &decided, ret_wake_ms);
    if (decided)
        return result;
    if (v->dynconf->pause)
        return race_say(reason, HA_RACE_NO, "PAUSE: no action. The lock is free and nobody is promoted");
    if (v->sync_active && !v->sync_member)
        return race_say(reason, HA_RACE_NO,
                        "the lock is free; this node is not a synchronous standby, so it may lack "
                        "acknowledged writes");
    if (!race_position_ok(v, reason) || !race_votes_ok(v, reason))
        return HA_RACE_NO;
    mine = decide_own_lsn(v->pg);

    if (v->released && strcmp(v->successor, v->name) == 0 && mine >= v->release_lsn)
        return race_say(reason, HA_RACE_TAKE, "taking the lock: %s handed it over", v->holder);
    if (v->released && v->successor[0] != 0 && v->now_ms < v->free_since_ms + SUCCESSOR_MS) {
        const struct ha_peer *successor = ha_view_peer(v, v->successor);

        if (successor != NULL && successor->fresh) {
            *ret_wake_ms = v->free_since_ms + SUCCESSOR_MS;
            return race_say(reason, HA_RACE_WAIT, "the lock is free; %s handed it to %s", v->holder,
                            v->successor);
        }
    }

    self.lsn = mine;
    self.timeline = v->pg->timeline;
    self.priority = v->priority;
    self.slots_missing = v->slots_missing;
    self.slots_unready = v->slots_unready;
    memcpy(self.name, v->name, sizeof(self.name));
    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];

        if (p->fresh && p->final && p->primary && p->running)
            return race_say(reason, HA_RACE_NO, "the lock is free, but primary (%s) is still alive",
                            p->name);
        if (p->fresh_at_free && !p->final && p->can_lead && !p->nofailover &&
            v->now_ms < v->free_since_ms + RACE_ANSWER_MS) {
            *ret_wake_ms = v->free_since_ms + RACE_ANSWER_MS;
            return race_say(reason, HA_RACE_WAIT, "the lock is free; waiting for the position of %s",
                            p->name);
        }
        if (!decide_eligible(v, p))
            continue;
        if (v->pg->disk_full || ha_peer_better(p, &self)) { /* one whose disk is full is not eligible */
            rank++;
            if (compare_wal(p, &self) > 0)
                ahead = p;
        }
    }
    delay_ms = (uint64_t)rank * RACE_RANK_MS + (ahead != NULL ? RACE_BEHIND_MS : 0);
    if (v->now_ms < v->free_since_ms + delay_ms) {
        *ret_wake_ms = v->free_since_ms + delay_ms;
        return race_say(reason, HA_RACE_WAIT, "the lock is free; %s",
                        ahead != NULL ? "another node has more WAL"
                                      : "another node of the same position comes first");
    }
    return race_say(reason, HA_RACE_TAKE, "taking the lock: it is free and this node has the most WAL");
}

enum ha_race ha_race(const struct ha_view *v, char reason[REASON_LEN], uint64_t *ret_wake_ms)
{
    enum ha_race result = race(v, reason, ret_wake_ms);

    /* Last: the order that is advised would set all the other rules aside. */
    if (result == HA_RACE_TAKE && v->barred)
        return race_say(reason, HA_RACE_NO,
                        "the lock is free; this node is newer than the failsafe record: if no other has more WAL and the "
                        "old primary is down, run `pgquorum failover --candidate %s --unfenced %s`",
                        v->name, v->holder);
    return result;
}
