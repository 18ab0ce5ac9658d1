#include "sim_one_disk.h"

#include "sim.h"
#include "sim_check.h"
#include "sim_fault.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/sync.h"

#include <string.h>

/* docs/reference/elections.md: "That ends after 3 seconds without progress, and after 2 minutes at the latest." */
enum {
    NO_PROGRESS_MS = 3000,
    LATEST_MS = 120000,
    MARGIN_MS = 1000, /* the agent sees things a little later or earlier than they happen */
};

void sim_one_disk_closed(const struct sim_node *primary)
{
    struct sim *s = primary->sim;

    s->one_disk = (struct sim_one_disk){.closed = primary, .closed_ms = s->world.now_ms};
    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        struct sim_awaited *a = &s->one_disk.nodes[n->index];

        if (n->pg.data.kind == PG_DATA_EMPTY) /* the set still has its name, but it returns as a new standby */
            continue;
        a->synchronous = sync_lists(sim_check_set(s), n->name) && sim_sync_priority(&primary->pg.sync, n->name) > 0;
        a->former_primary = n == primary && n->pg.server == SIM_SERVER_STOPPING && n->pg.stop_clean;
        a->life = n->pg.life;
    }
}

void sim_one_disk_opened(const struct sim_node *primary)
{
    struct sim *s = primary->sim;

    s->one_disk.primary = primary;
    s->one_disk.opened_ms = s->world.now_ms;
    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        struct sim_awaited *a = &s->one_disk.nodes[n->index];

        a->advanced_ms = s->world.now_ms;
        if (n == primary || !sim_wal_has(&s->wals, primary->pg.data.wal, n->pg.data.wal)) /* it needs a rewind */
            a->synchronous = a->former_primary = false;
    }
}

/* A primary's last change of the set can be committed after its host is lost. A standby that it has removed was not
 * synchronous at its end, and no successor can know that it had been listed. */
static void follow_last_change(struct sim *s)
{
    const struct sim_node *closed = s->one_disk.closed;
    const struct state_sync *set;

    if (closed == NULL || closed->agent_up)
        return;
    set = sim_check_set(s);
    if (strcmp(set->primary, closed->name) != 0 || set->standbys_nr == 0)
        return;
    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (!sync_lists(set, n->name))
            s->one_disk.nodes[n->index].synchronous = false;
    }
}

void sim_one_disk_step(struct sim *s)
{
    const struct sim_node *primary = s->one_disk.primary;

    if (primary == NULL)
        follow_last_change(s);
    for (const struct sim_node *n = s->nodes; primary != NULL && n < s->nodes + s->nodes_nr; n++) {
        struct sim_awaited *a = &s->one_disk.nodes[n->index];
        uint64_t position = n->pg.data.flush_lsn + n->pg.data.replay_lsn;

        if (s->world.now_ms + MARGIN_MS > a->advanced_ms + NO_PROGRESS_MS)
            a->paused = true;
        if (position != a->position || primary->pg.senders[n->index].connected)
            a->advanced_ms = s->world.now_ms;
        a->position = position;
    }
}

/* An operator or a procedure wants it out of the set. */
static bool must_leave(const struct sim_node *n)
{
    static struct ha_view view;

    if (!n->agent_up || !sim_check_member(n))
        return true;
    agent_view(n->agent, &view);
    return view.asked.stop || view.asked.restart || view.asked.reinit;
}

/* What this member does that commits must wait for; NULL: they need not. */
static const char *reason_to_wait(const struct sim_node *n, const struct sim_node *primary)
{
    const struct sim *s = n->sim;
    const struct sim_awaited *a = &s->one_disk.nodes[n->index];
    const struct sim_sender *sender = &primary->pg.senders[n->index];
    bool strict = s->setup.judge_second_copy;

    if (!sim_check_calm_since(primary, n, s->one_disk.closed_ms))
        return NULL;
    if (strict && a->former_primary && !a->replaced && !must_leave(n))
        return "has handed over and will follow";
    if (!a->synchronous || !sim_check_calm_since(n, n, s->one_disk.closed_ms - MARGIN_MS))
        return NULL;
    if (sender->connected && !sender->caught_up &&
        sender->since_ms + MARGIN_MS <= s->one_disk.opened_ms + NO_PROGRESS_MS)
        return "was synchronous and catches up";
    /* Only a plan records all its faults, and only bursts keep a standby under way for long. */
    if (!sim_agenda_planned(s) || (s->setup.link_kb_s == 0 && !strict))
        return NULL;
    if (a->replaced || (a->paused && !strict) || n->pg.life != a->life || must_leave(n))
        return NULL;
    if (!sim_wal_has(&s->wals, primary->pg.data.wal, n->pg.data.wal))
        return "was synchronous until the archive led it past the fork";
    if (n->pg.server != SIM_SERVER_UP)
        return NULL;
    return sender->connected ? "was synchronous and is connected" : "was synchronous and is about to connect";
}

void sim_one_disk_acknowledged(const struct sim_node *primary)
{
    struct sim *s = primary->sim;
    bool alone = primary->pg.sync.need == 0 && sim_check_synchronous(s);
    uint64_t waited_ms = s->world.now_ms + MARGIN_MS - s->one_disk.opened_ms;

    if (s->setup.loss_permille != 0)
        return;
    if (primary != s->one_disk.primary || waited_ms > LATEST_MS)
        return;
    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        const char *reason = alone ? reason_to_wait(n, primary) : NULL;

        if (reason != NULL)
            sim_fail(s, "L20: %s commits alone, although %s %s", primary->name, n->name, reason);
        if (sim_sync_priority(&primary->pg.sync, n->name) == 0)
            s->one_disk.nodes[n->index].replaced = true;
    }
}
