#include "decide_private.h"

#include <assert.h>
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

static enum lead_purpose begin_purpose(const struct ha_view *v)
{
    return v->request_due && v->request.kind == REQUEST_FAILOVER ? LEAD_BEGIN_FAILOVER : LEAD_BEGIN_SWITCHOVER;
}

const struct ha_peer *decide_candidate(const struct ha_view *v, const char *only)
{
    const struct ha_peer *best = NULL;

    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];

        if (only[0] != 0 && strcmp(p->name, only) != 0)
            continue;
        if (eligible_for(v, p, begin_purpose(v)) && (best == NULL || ranking_before_planned(p, best)))
            best = p;
    }
    return best;
}

void decide_no_candidate(const struct ha_view *v, struct ha_plan *plan, const char *action)
{
    say(plan, "%s: no healthy members found, %s is not possible", action, action);
    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];
        size_t at = strlen(plan->reason);
        char text[REASON_LEN];

        if (v->request.candidate[0] != 0 ? strcmp(p->name, v->request.candidate) != 0 : p->witness)
            continue;
        (void)eligibility_describe(v, p, begin_purpose(v), text);
        snprintf(plan->reason + at, sizeof(plan->reason) - at, "; %s: %s", p->name, text);
    }
}

/* In pause nobody is promoted without being told: giving the lock up would help nobody. */
bool decide_failover_possible(const struct ha_view *v)
{
    if (v->dynconf->pause)
        return false;
    for (unsigned i = 0; i < v->peers_nr; i++) {
        if (eligible_for(v, &v->peers[i], LEAD_STEP_DOWN))
            return true;
    }
    return false;
}

/* ---- the race for a free lock ---- */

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

/* A request that is scheduled for later decides nothing now. */
static enum lead_purpose race_purpose(const struct ha_view *v, const char *name)
{
    if (!v->request_due || strcmp(v->request.candidate, name) != 0)
        return LEAD_ELECTION;
    return v->request.kind == REQUEST_FAILOVER ? LEAD_FAILOVER : LEAD_SWITCHOVER;
}

/* A request that arrives while the lock is free restarts the turns. */
static uint64_t race_start_ms(const struct ha_view *v)
{
    return v->request_due && v->request_due_ms > v->free_since_ms ? v->request_due_ms : v->free_since_ms;
}

/* Another member is the candidate of a request, and may still take the lock. */
static bool race_awaits_candidate(const struct ha_view *v)
{
    const struct ha_peer *p = ha_view_peer(v, v->request.candidate);
    enum obstacle obstacle;

    if (!v->request_due || v->request.candidate[0] == 0 || p == NULL ||
        v->now_ms >= race_start_ms(v) + SWITCHOVER_CATCHUP_MS)
        return false;
    obstacle = eligibility(v, p, race_purpose(v, p->name));
    return obstacle == OBSTACLE_NONE || obstacle == OBSTACLE_CONTACTING_PEERS || obstacle == OBSTACLE_VOTES;
}

/* A member that was reachable when the lock became free counts as such until its answer is overdue. */
static bool race_awaits_position(const struct ha_view *v, const struct ha_peer *p)
{
    struct ha_peer at_free = *p;

    at_free.fresh = p->fresh_at_free;
    return !p->final && eligible_for(v, &at_free, LEAD_RIVAL);
}

enum ha_race ha_race(const struct ha_view *v, char reason[REASON_LEN], uint64_t *ret_wake_ms)
{
    enum lead_purpose purpose = race_purpose(v, v->name);
    uint64_t delay_ms = 0;
    unsigned rank = 0;
    const struct ha_peer *ahead = NULL;
    char obstacle[REASON_LEN];
    struct ha_peer self;

    *ret_wake_ms = UINT64_MAX;
    candidate_self(v, &self);
    if (!self.final && eligible_for(v, &self, LEAD_FAILOVER)) { /* any other obstacle may depend on the position */
        *ret_wake_ms = v->now_ms + 20;
        return race_say(reason, HA_RACE_WAIT, "the lock is free; asking PostgreSQL for its position");
    }
    if (race_awaits_candidate(v)) {
        *ret_wake_ms = race_start_ms(v) + SWITCHOVER_CATCHUP_MS;
        return race_say(reason, HA_RACE_WAIT, "the lock is free; waiting for %s, who was ordered to take it",
                        v->request.candidate);
    }
    if (v->dynconf->pause && purpose == LEAD_ELECTION)
        return race_say(reason, HA_RACE_NO, "PAUSE: no action. The lock is free and nobody is promoted");
    if (self.barred && decide_failover_possible(v)) /* do not advise --unfenced when it is not needed */
        return race_say(reason, HA_RACE_NO, "the lock is free; waiting for a member of the failsafe record to take it");
    if (eligibility_describe(v, &self, purpose, obstacle) != OBSTACLE_NONE)
        return race_say(reason, HA_RACE_NO, "the lock is free; this node may not lead: %s", obstacle);
    assert(self.final);
    if (purpose != LEAD_ELECTION)
        return race_say(reason, HA_RACE_TAKE, "taking the lock: ordered by %s", v->request.author);

    if (v->released && strcmp(v->successor, v->name) == 0 && self.lsn >= v->release_lsn)
        return race_say(reason, HA_RACE_TAKE, "taking the lock: %s handed it over", v->holder);
    if (v->released && v->successor[0] != 0 && v->now_ms < v->free_since_ms + SUCCESSOR_MS) {
        const struct ha_peer *successor = ha_view_peer(v, v->successor);

        if (successor != NULL && successor->fresh) {
            *ret_wake_ms = v->free_since_ms + SUCCESSOR_MS;
            return race_say(reason, HA_RACE_WAIT, "the lock is free; %s handed it to %s", v->holder,
                            v->successor);
        }
    }

    for (unsigned i = 0; i < v->peers_nr; i++) {
        const struct ha_peer *p = &v->peers[i];

        if (p->fresh && p->final && p->primary && p->running)
            return race_say(reason, HA_RACE_NO, "the lock is free, but primary (%s) is still alive",
                            p->name);
        if (race_awaits_position(v, p) && v->now_ms < v->free_since_ms + RACE_ANSWER_MS) {
            *ret_wake_ms = v->free_since_ms + RACE_ANSWER_MS;
            return race_say(reason, HA_RACE_WAIT, "the lock is free; waiting for the position of %s",
                            p->name);
        }
        if (race_awaits_position(v, p)) /* the turns begin after that wait, or the first three would coincide */
            delay_ms = RACE_ANSWER_MS;
        if (!eligible_for(v, p, LEAD_RIVAL))
            continue;
        if (ranking_before(p, &self)) {
            rank++;
            if (ranking_compare_wal(p, &self) > 0)
                ahead = p;
        }
    }
    delay_ms += (uint64_t)rank * RACE_RANK_MS + (ahead != NULL ? RACE_BEHIND_MS : 0);
    if (v->now_ms < race_start_ms(v) + delay_ms) {
        *ret_wake_ms = race_start_ms(v) + delay_ms;
        return race_say(reason, HA_RACE_WAIT, "the lock is free; %s",
                        ahead != NULL ? "another node has more WAL"
                                      : "another node of the same position comes first");
    }
    return race_say(reason, HA_RACE_TAKE, "taking the lock: it is free and this node has the most WAL");
}
