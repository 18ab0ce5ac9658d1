#include "sim_pg_wal.h"

#include <assert.h>
#include <stdlib.h>

void sim_wal_close(struct sim_wals *w)
{
    free(w->branches);
    *w = (struct sim_wals){0};
}

static const struct sim_branch *wal_at(const struct sim_wals *w, unsigned branch)
{
    assert(branch >= 1);
    assert(branch <= w->nr);
    return &w->branches[branch];
}

unsigned sim_wal_fork(struct sim_wals *w, const struct sim_branch *branch)
{
    assert(branch->parent <= w->nr);
    if (w->nr + 1 >= w->room) {
        w->room = w->room == 0 ? 64 : w->room * 2;
        w->branches = realloc(w->branches, w->room * sizeof(*w->branches));
        assert(w->branches != NULL);
    }
    w->branches[++w->nr] = *branch;
    return w->nr;
}

/* One step towards the root: where this branch left its parent. */
static struct sim_pos wal_up(const struct sim_wals *w, struct sim_pos pos)
{
    const struct sim_branch *b = wal_at(w, pos.branch);

    return (struct sim_pos){.branch = b->parent, .lsn = b->start};
}

bool sim_wal_has(const struct sim_wals *w, struct sim_pos holder, struct sim_pos pos)
{
    if (pos.branch == 0)
        return true;
    while (holder.branch > pos.branch)
        holder = wal_up(w, holder);
    return holder.branch == pos.branch && holder.lsn >= pos.lsn;
}

struct sim_pos sim_wal_common(const struct sim_wals *w, struct sim_pos a, struct sim_pos b)
{
    while (a.branch != b.branch) {
        if (a.branch > b.branch)
            a = wal_up(w, a);
        else
            b = wal_up(w, b);
    }
    if (a.branch == 0)
        return (struct sim_pos){0};
    return a.lsn < b.lsn ? a : b;
}

struct sim_pos sim_wal_cut(const struct sim_wals *w, struct sim_pos pos, uint64_t lsn)
{
    if (pos.branch == 0 || pos.lsn <= lsn)
        return pos;
    while (wal_at(w, pos.branch)->start > lsn) {
        pos = wal_up(w, pos);
        assert(pos.branch != 0);
    }
    pos.lsn = lsn;
    return pos;
}

uint32_t sim_wal_timeline(const struct sim_wals *w, struct sim_pos pos)
{
    return pos.branch == 0 ? 0 : wal_at(w, pos.branch)->timeline;
}

bool sim_wal_leaves(const struct sim_wals *w, struct sim_pos pos, uint32_t timeline,
                    uint64_t *ret_lsn)
{
    while (pos.branch != 0 && wal_at(w, pos.branch)->timeline > timeline)
        pos = wal_up(w, pos);
    if (pos.branch == 0 || wal_at(w, pos.branch)->timeline != timeline)
        return false;
    *ret_lsn = pos.lsn;
    return true;
}

unsigned sim_wal_branch_at(const struct sim_wals *w, struct sim_pos pos, uint64_t lsn)
{
    return sim_wal_cut(w, pos, lsn).branch;
}

unsigned sim_wal_find(const struct sim_wals *w, uint64_t system_id, uint32_t timeline)
{
    for (unsigned i = w->nr; i > 0; i--) {
        if (w->branches[i].timeline == timeline && w->branches[i].system_id == system_id && !w->branches[i].stale)
            return i;
    }
    return 0;
}
