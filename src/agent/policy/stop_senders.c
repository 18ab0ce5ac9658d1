/* A fast shutdown ends when every connected standby has all WAL. For one that is far behind on a slow link, that takes
 * minutes, in which nobody can write. So the walsender of a standby is ended if it can get the rest from the next
 * primary instead.
 *
 * This cannot wait until the successor has the shutdown checkpoint: a walsender with a full socket delays that
 * checkpoint too. The holder still compares the successor's WAL with its own before it releases the lock
 * (switchover.c, stop_handover.c). */

#include "pgquorum/agent/policy/stop_senders.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

_Static_assert(MEMBERS_MAX <= 32, "walsenders are the bits of a 32-bit field");

/* In pause only a request hands over. */
static bool may_succeed(const struct ha_view *v, const struct ha_peer *p)
{
    return (!v->dynconf->pause || decide_has_named_successor(v)) && decide_may_succeed(v, p);
}

/* The member that would take over, once it has all WAL that the primary has reported. NULL if there is none, or if it
 * gets its WAL through another standby, whose walsender it then needs. */
static const struct ha_peer *ready_successor(const struct stop_senders *s, const struct ha_view *v)
{
    const struct ha_peer *best = NULL;

    if (v->lock.converting)
        return NULL;
    EACH_OF(v->peers, v->peers_nr, p) {
        if (s->successor[0] != '\0' && strcmp(p->name, s->successor) != 0)
            continue;
        if (may_succeed(v, p) && (best == NULL || ranking_before_planned(p, best)))
            best = p;
    }
    if (best == NULL || !best->follows || best->timeline != v->pg->timeline || best->lsn < v->pg->flush_lsn)
        return NULL;
    return best;
}

/* Whether the shutdown should wait for this standby although a successor is ready. It waits only for a standby within
 * maximum_lag_on_failover, so the wait is short. */
static bool is_worth_a_wait(const struct ha_view *v, const struct ha_peer *standby, uint64_t lsn,
                            const struct ha_peer *successor)
{
    /* The successor's host may be shut down next, as when the whole site runs on a battery. */
    if (standby->standby_site)
        return v->asked.stop && lsn + v->dynconf->maximum_lag_on_failover >= v->pg->flush_lsn;
    if (!eligible_for(v, standby, LEAD_STEP_DOWN) || (v->sync.active && eligibility_lags(v, standby, LEAD_STEP_DOWN)))
        return false;
    /* With asynchronous replication, the standby could be elected without the last commits if the successor fails. */
    return !v->sync.active || (may_succeed(v, standby) && ranking_preferred(standby, successor));
}

/* Whether the standby, whose WAL ends at `lsn`, can get the remaining WAL after the shutdown. */
static bool can_catch_up_later(const struct ha_view *v, const struct ha_peer *standby, uint64_t lsn,
                               const struct ha_peer *successor)
{
    /* After a restart the same server goes on. If it fails to start, this standby could not take over anyway. */
    if (v->pg->order == PG_ORDER_RESTART && !eligible_for(v, standby, LEAD_EVER))
        return lsn < v->pg->flush_lsn;
    if (successor == NULL || lsn >= successor->lsn || is_worth_a_wait(v, standby, lsn, successor))
        return false;
    /* A member that has just joined may lack the WAL in between. Without slots, no member keeps WAL for another. */
    return !v->dynconf->use_slots || (successor->slots_from_lsn != 0 && successor->slots_from_lsn <= lsn);
}

static bool is_unneeded(const struct ha_view *v, const struct pg_sender *sender, const struct ha_peer *successor)
{
    const struct ha_peer *standby = ha_view_peer(v, sender->application_name);

    /* The shutdown makes a base backup fail in any case. Other clients may have no way to the next primary. */
    if (standby == NULL)
        return strcmp(sender->application_name, "pg_basebackup") == 0;
    /* A major upgrade has no next primary of this version. */
    if (v->lock.converting)
        return standby->misses_upgrade;
    return can_catch_up_later(v, standby, MAX(standby->lsn, sender->flush_lsn), successor);
}

static bool grace_is_over(const struct stop_senders *s, const struct ha_view *v)
{
    return s->stopping_ms != 0 && v->now_ms >= s->stopping_ms + SENDERS_GRACE_MS;
}

void stop_senders_advance(struct stop_senders *s, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    const struct ha_peer *successor;

    if (pg->run == PG_RUN_STARTING || pg->run == PG_RUN_UP)
        s->successor[0] = '\0';
    if (pg->run != PG_RUN_STOPPING || pg->recovery || !ha_view_holds(v))
        s->stopping_ms = 0;
    else if (s->stopping_ms == 0)
        s->stopping_ms = v->now_ms;
    successor = grace_is_over(s, v) ? ready_successor(s, v) : NULL;
    if (successor == NULL)
        return;
    EACH_OF(pg->senders, pg->senders_nr, sender) {
        if (ha_view_peer(v, sender->application_name) != NULL && is_unneeded(v, sender, successor))
            snprintf(s->successor, sizeof(s->successor), "%s", successor->name);
    }
}

uint32_t stop_senders_unneeded(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    const struct ha_peer *successor;
    uint32_t unneeded = 0;

    if (!grace_is_over(&v->senders, v))
        return 0;
    successor = ready_successor(&v->senders, v);
    for (unsigned i = 0; i < pg->senders_nr; i++) {
        if (!is_unneeded(v, &pg->senders[i], successor))
            continue;
        /* The successor is never disconnected (S127). */
        assert(successor == NULL || strcmp(successor->name, pg->senders[i].application_name) != 0);
        unneeded |= UINT32_C(1) << i;
    }
    return unneeded;
}

bool stop_senders_have_delivered(const struct ha_view *v)
{
    const struct pg_control *control = &v->pg->control;
    struct final_position final;

    if (v->pg->run != PG_RUN_STOPPING || !control->valid || control->state != PG_CONTROL_SHUTDOWN)
        return false;
    final = final_position_of_shutdown(control);
    return ANY_OF(v->peers, v->peers_nr, p, may_succeed(v, p) && last_wal_share(&final, p) != LACKS_COMMITS);
}
