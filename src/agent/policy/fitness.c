#include "pgquorum/agent/policy/fitness.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/tablespace_set.h"
#include "pgquorum/raft/status.h"

#include <assert.h>
#include <sys/param.h>

enum { PRIORITIES_PER_GRADE = 1 << 20 };
enum { TABLESPACES_REPORTED_MS = 4000 }; /* for a member to look at its tablespaces, and to send its next status */

static unsigned page_faults(const struct member_status *s)
{
    unsigned faults = member_status_completeness(s) == DATA_INCOMPLETE ? UNFIT_INCOMPLETE : 0;

    if (s->damage.state == DAMAGE_CONFIRMED || s->damage.state == DAMAGE_RETURNED)
        faults |= UNFIT_DAMAGED;
    else if (s->damage.state != DAMAGE_NONE)
        faults |= UNFIT_SUSPECTED;
    return faults;
}

unsigned member_unfitness(const struct member_status *s)
{
    unsigned faults = page_faults(s);

    if (s->lacks.library)
        faults |= UNFIT_LIBRARY;
    if (s->lacks.collation)
        faults |= UNFIT_COLLATION;
    if ((s->obstacles & OBSTACLE_BIT(OBSTACLE_DISK_FULL)) != 0)
        faults |= UNFIT_DISK_FULL;
    if (s->lacks.tablespace)
        faults |= UNFIT_TABLESPACE;
    if (s->lacks.database)
        faults |= UNFIT_DATABASE;
    if (s->session == SESSION_LOST)
        faults |= UNFIT_SESSIONS;
    return faults;
}

unsigned member_possible_faults(const struct member_status *s, uint32_t wal_segment_size)
{
    unsigned faults = member_unfitness(s);

    if (s->session != SESSION_WORKS)
        faults |= UNFIT_SESSIONS;
    if ((faults & UNFIT_PAGES) != 0)
        faults |= UNFIT_DAMAGED;
    if (volume_is_full(volume_with_least_room(s->volumes), wal_segment_size, true))
        faults |= UNFIT_DISK_FULL;
    return faults;
}

int member_status_sync_priority(const struct member_status *s)
{
    int unfit = (int)member_unfitness(s);

    if (unfit == 0 || s->sync_priority <= 0)
        return s->sync_priority;
    return MIN(s->sync_priority, PRIORITIES_PER_GRADE - 1) - unfit * PRIORITIES_PER_GRADE;
}

const char *fitter_successor(const struct ha_view *v, enum unfit cause)
{
    const struct ha_peer *best = NULL;
    const char *name = NULL; /* in the view, since `self` ends with this call */
    struct ha_peer self, holder;

    assert(cause == UNFIT_SESSIONS || cause == UNFIT_DAMAGED || cause == UNFIT_DISK_FULL); /* the others only rank */
    candidate_self(v, &self);
    candidate_named(v, v->lock.holder, &holder);
    for (unsigned i = 0; i <= v->peers_nr; i++) {
        const struct ha_peer *p = i < v->peers_nr ? &v->peers[i] : &self;

        if ((p->possible_faults & cause) != 0 || p->unfit >= (holder.unfit | cause))
            continue;
        if (eligible_for(v, p, LEAD_BEGIN_SWITCHOVER) && (best == NULL || ranking_before_planned(p, best))) {
            best = p;
            name = i < v->peers_nr ? v->peers[i].name : v->name;
        }
    }
    return name;
}

/* Until each member has reported, any tablespace may count. */
void required_tablespaces(const struct ha_view *v, struct tablespace_set *ret)
{
    uint64_t ready_ms = v->now_ms - v->raft.ready_since_ms;

    EACH_OF(v->peers, v->peers_nr, p) {
        bool awaited = p->tablespaces == NULL && ready_ms < v->dynconf->boot_timeout_ms;

        if (p->witness)
            continue;
        if (awaited || ready_ms < TABLESPACES_REPORTED_MS)
            tablespace_set_fill(ret);
        else if (p->tablespaces != NULL)
            tablespace_set_merge(ret, p->tablespaces);
    }
}
