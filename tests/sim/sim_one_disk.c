#include "sim_one_disk.h"

#include "sim.h"
#include "sim_check.h"

#include "pgquorum/agent/expected.h"
#include "pgquorum/agent/sync.h"

enum { MARGIN_MS = 1000 }; /* the agent sees things a little later or earlier than they happen */

void sim_one_disk_closed(const struct sim_node *primary)
{
    struct sim *s = primary->sim;

    s->one_disk = (struct sim_one_disk){.closed_ms = s->world.now_ms};
    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (n->pg.data.kind == PG_DATA_EMPTY) /* the set still has its name, but it returns as a new standby */
            continue;
        if (sync_lists(sim_check_set(s), n->name) && sim_sync_priority(&primary->pg.sync, n->name) > 0)
            s->one_disk.synchronous |= 1u << n->index;
    }
}

void sim_one_disk_opened(const struct sim_node *primary)
{
    primary->sim->one_disk.opened_ms = primary->sim->world.now_ms;
}

/* It has connected in time, and no fault has hidden it from the new primary or kept it from advancing. */
static bool catches_up(const struct sim_node *standby, const struct sim_node *primary)
{
    const struct sim *s = primary->sim;
    const struct sim_sender *sender = &primary->pg.senders[standby->index];

    if (!sender->connected || sender->caught_up)
        return false;
    if (sender->since_ms + MARGIN_MS > s->one_disk.opened_ms + EXPECTED_FOLLOW_MS)
        return false;
    return sim_check_calm_since(standby, standby, s->one_disk.closed_ms - MARGIN_MS) &&
           sim_check_calm_since(primary, standby, s->one_disk.closed_ms);
}

void sim_one_disk_acknowledged(const struct sim_node *primary)
{
    struct sim *s = primary->sim;

    if (primary->pg.sync.need > 0 || !sim_check_synchronous(s) || s->setup.loss_permille != 0)
        return;
    if (s->world.now_ms + MARGIN_MS > s->one_disk.opened_ms + EXPECTED_CATCH_UP_MS)
        return;
    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if ((s->one_disk.synchronous >> n->index & 1) != 0 && catches_up(n, primary))
            sim_fail(s, "L20: %s commits alone, although %s was synchronous and catches up", primary->name, n->name);
    }
}
