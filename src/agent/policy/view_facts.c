/* Facts that follow from the view alone, and that most decisions use. */

#include "decide_private.h"

#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/state_transition.h"

#include <string.h>

enum { PG_UPGRADE_KEEPS_SLOTS = 17 }; /* from this old version on */

bool decide_other_timeline(uint32_t a, uint32_t b)
{
    return a != b && a != 0 && b != 0;
}

bool decide_failover_ordered(const struct ha_view *v)
{
    return v->cluster.request_due && v->request.kind == REQUEST_FAILOVER && strcmp(v->request.candidate, v->name) == 0;
}

uint64_t decide_own_lsn(const struct pg_facts *pg)
{
    return pg->received_lsn > pg->replayed_lsn ? pg->received_lsn : pg->replayed_lsn;
}

bool ha_view_declares_logical_slot(const struct ha_view *v)
{
    EACH_PAIR(v->dynconf->slots, name, slot) {
        if (member_is(slot, "type", "logical"))
            return v->dynconf->use_slots;
    }
    return false;
}

bool ha_view_upgrade_carries_slots(const struct ha_view *v)
{
    return transition_on_new_version(&v->transition) && v->transition.upgrade.other_major >= PG_UPGRADE_KEEPS_SLOTS &&
           ha_view_declares_logical_slot(v);
}
