#include "pgquorum/agent/policy/view.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"
#include "sim_pg_private.h"

bool sim_lose_file(struct sim_node *n, bool noticed)
{
    if (n->pg.data.kind != PG_DATA_USED)
        return false;
    sim_scrub_enable(n->sim);
    n->pg.data.file = noticed ? SIM_FILE_MISSED : SIM_FILE_LOST;
    sim_touch(n);
    return true;
}

static bool is_automatic(const struct sim_node *n)
{
    static struct ha_view view;

    agent_view(n->agent, &view);
    return !view.asked.reinit && !ha_view_outdated(&view) &&
           !transition_supersedes(&view.transition, view.pg->system_id);
}

void sim_files_order(struct sim_node *n, const struct pg_order *order)
{
    struct agent_member members[MEMBERS_MAX];
    struct sim_files *files = &n->pg.files;
    unsigned nr;

    if (order->kind != PG_ORDER_REWIND && order->kind != PG_ORDER_CLONE)
        return;
    files->automatic = is_automatic(n);
    files->spare = false;
    if (!files->automatic || n->pg.data.kind != PG_DATA_USED)
        return;
    nr = agent_members(n->agent, members, MEMBERS_MAX);
    EACH_OF(members, nr, m) {
        bool clean;

        if (m->self || m->status == NULL)
            continue;
        clean = sim_status_clean(m->status);
        files->spare = files->spare || (clean && m->status->streaming);
        if (!clean && same_text(m->name, order->upstream.name))
            sim_fail(n->sim, "S66: %s replaces its data from %s, which is known not to be clean", n->name, m->name);
    }
    if (order->kind == PG_ORDER_CLONE && !order->keep.until_clean)
        sim_fail(n->sim, "S98: %s will delete its old data before the new copy is scrubbed", n->name);
}

bool sim_files_keep(struct sim_node *n, const struct sim_node *from)
{
    struct sim_pg *pg = &n->pg;
    bool room = !pg->one_directory && !pg_on(pg, SIM_PG_DATA_FULL);

    if (pg->data.kind != PG_DATA_USED || pg->data.file != SIM_FILE_PRESENT || from->pg.data.file == SIM_FILE_PRESENT)
        return true;
    pg->result.files_not_kept = !room && pg->order.keep.files == KEEP_DIFFERING_OR_FAIL;
    if (pg->result.files_not_kept || (!room && pg->order.keep.files == KEEP_FILES_OR_FAIL))
        return false;
    if (room && pg->order.keep.files != KEEP_NO_FILES)
        pg->files.kept = true;
    else if (pg->files.automatic && (room || !pg->files.spare))
        sim_fail(n->sim, "S97: %s destroys a file that its source %s has lost", n->name, from->name);
    return true;
}

enum sim_file sim_files_copy(const struct sim_node *from)
{
    return from->pg.data.file == SIM_FILE_PRESENT ? SIM_FILE_PRESENT : SIM_FILE_LOST;
}
