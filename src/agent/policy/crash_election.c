/* After a crash, the standbys can have every acknowledged commit and still lack much WAL, as in a batch job. A recovery
 * in place must replay and send all of that before the next commit. An election gives it up, as the loss of the whole
 * host would, and costs this member a rewind. This file chooses between the two (S183). */

#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/policy/wal_speed.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum {
    REDO_BYTES_PER_MS = 64 << 10, /* an estimate for crash recovery, with its checkpoint */
    WORTH_A_REWIND_MS = 1000,     /* an election must save the clients more than this */
    RECEIVERS_END_MS = 2000,      /* for the WAL that is still on a slow link */
};

/* From PostgreSQL 17 on, such a slot's consumer gets only what the standbys of synchronized_standby_slots have. */
static bool waits_for_standbys(const struct pg_facts *pg, const struct pg_slot *slot)
{
    return slot->logical && slot->failover && pg->awaited_slots[0] != '\0';
}

/* The module holds a logical consumer unless that has a member's name (S190). A successor qualifies only with a copy of
 * each declared slot, so the consumer can go on there. */
static bool is_held_and_copied(const struct ha_view *v, const struct pg_slot *slot)
{
    bool has_members_name =
        slot->active && ANY_OF(v->pg->senders, v->pg->senders_nr, sender,
                               sender->pid == slot->active_pid && ha_view_peer(v, sender->application_name) != NULL);

    return slot->logical && slot->generation != 0 && json_object_get(v->dynconf->slots, slot->name) != NULL &&
           v->pg->holds_consumers && !has_members_name;
}

bool crash_consumer_may_be_ahead(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    assert(pg_is_open(pg));
    EACH_OF(pg->slots, pg->slots_nr, slot) {
        if ((slot->logical || slot->generation != SLOT_MEMBER) && !waits_for_standbys(pg, slot) &&
            !is_held_and_copied(v, slot))
            return true;
    }
    EACH_OF(pg->senders, pg->senders_nr, sender) {
        bool has_slot = ANY_OF(pg->slots, pg->slots_nr, slot, slot->active && slot->active_pid == sender->pid);

        if (!has_slot && ha_view_peer(v, sender->application_name) == NULL)
            return true;
    }
    return false;
}

/* As far as it is known: the last status query can be a whole burst of WAL behind. */
static uint64_t wal_end_lsn(const struct ha_view *v)
{
    return MAX(v->pg->flush_lsn, v->crash.phase > CRASH_CHECKING ? v->crash.end_lsn : 0);
}

uint64_t crash_recovery_ms(const struct ha_view *v)
{
    uint64_t redo_lsn = MAX(v->pg->checkpoint.redo_lsn, v->pg->control.redo_lsn);

    return redo_lsn != 0 && wal_end_lsn(v) > redo_lsn ? (wal_end_lsn(v) - redo_lsn) / REDO_BYTES_PER_MS : 0;
}

bool crash_successor_is_less_fit(const struct ha_view *v, const struct ha_peer *p)
{
    return p->unfit > (v->local.unfit & ~(unsigned)UNFIT_SESSIONS);
}

static bool qualifies(const struct ha_view *v, const struct ha_peer *p)
{
    return eligible_for(v, p, LEAD_HANDOVER) && eligibility_lag_is_harmless(v, p) && !p->slots_missing &&
           !crash_successor_is_less_fit(v, p);
}

/* The best standby that qualifies, other than `except`; NULL if there is none. */
static const struct ha_peer *best_standby(const struct ha_view *v, const struct ha_peer *except)
{
    const struct ha_peer *best = NULL;

    EACH_OF(v->peers, v->peers_nr, p) {
        if (p != except && qualifies(v, p) && (best == NULL || ranking_before(p, best)))
            best = p;
    }
    return best;
}

/* Either way, the first commit needs a primary, and a standby that has caught up with it. */
static bool election_is_quicker(const struct ha_view *v, const struct ha_peer *winner, const struct ha_peer *second)
{
    uint64_t end_lsn = wal_end_lsn(v);
    uint64_t in_place_ms =
        crash_recovery_ms(v) + MIN(wal_catch_up_ms(winner, end_lsn), wal_catch_up_ms(second, end_lsn));
    uint64_t election_ms = MAX(wal_replay_ms(winner), wal_catch_up_ms(second, winner->lsn));

    return in_place_ms > election_ms + WORTH_A_REWIND_MS;
}

/* What speaks against an election between these two, whenever they report; NULL: nothing. */
static const char *obstacle_to_election(const struct ha_view *v, const struct ha_peer *winner,
                                        const struct ha_peer *second)
{
    if (!v->dynconf->crash_election)
        return "crash_election is off";
    if (!v->pg->holds_all)
        return "the server ran without the present commit module (hold_commit_cancel)";
    if (!v->crash.no_consumer_ahead)
        return "a slot's consumer or another replication client may be ahead of the standbys";
    if (v->sync.commit_wait != COMMIT_WAIT_ALL)
        return "not all commits are known to wait for a standby";
    /* With only one standby, a job that crashes each primary in turn would leave a single working copy. */
    if (winner == NULL || second == NULL || !decide_failover_possible(v))
        return "fewer than two standbys qualify";
    if (!election_is_quicker(v, winner, second))
        return "it would not save a second";
    return NULL;
}

static const char *why_not_qualified(const struct ha_view *v, const struct ha_peer *p, char text[REASON_LEN])
{
    if (eligibility_describe(v, p, LEAD_HANDOVER, text) != OBSTACLE_NONE)
        return text;
    if (!eligibility_lag_is_harmless(v, p))
        return "it is not proven to have every acknowledged commit";
    return p->slots_missing ? "it lacks a replication slot" : "it is less fit";
}

void crash_election_describe(const struct ha_view *v, char ret[REASON_LEN])
{
    const struct ha_peer *best = best_standby(v, NULL);
    const char *obstacle = obstacle_to_election(v, best, best_standby(v, best));
    char text[REASON_LEN];

    snprintf(ret, REASON_LEN, "%s", obstacle != NULL ? obstacle : "a standby has not reported its position in time");
    EACH_OF(v->peers, v->peers_nr, p) {
        if (!p->witness && !qualifies(v, p))
            text_append(ret, REASON_LEN, "; %s: %s", p->name, why_not_qualified(v, p, text));
    }
}

bool decide_crash_election(const struct ha_view *v, struct ha_plan *plan)
{
    uint64_t until_ms = v->crash.down_ms + RECEIVERS_END_MS;
    const struct ha_peer *winner = best_standby(v, NULL), *second = best_standby(v, winner);

    if (obstacle_to_election(v, winner, second) != NULL)
        return false;
    /* A standby that still receives WAL could overtake the winner, and would need a rewind too. */
    if (!winner->after_crash || !second->after_crash) {
        if (v->now_ms >= until_ms)
            return false;
        wake_at(plan, until_ms);
        say(plan, REASON_crash_awaits_positions);
        return true;
    }
    assert(v->sync.active && v->sync.commit_wait == COMMIT_WAIT_ALL && winner->in_sync); /* S183 */
    decide_release(v, plan, "", 0);
    say(plan, REASON_crash_election);
    return true;
}
