/* Facts that follow from the view alone, and that most decisions use. */

#include "decide_private.h"

#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"

#include <string.h>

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
