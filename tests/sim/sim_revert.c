#include "sim_revert.h"

#include "sim.h"
#include "sim_check.h"

#include <assert.h>

enum {
    CONTACT_MS = 8000, /* a node dials at least so often */
    COMPARED_MS = 4000,
};

void sim_revert_close(struct sim_node *n)
{
    if (n->revert.image != NULL)
        fake_fs_free(n->revert.image);
    n->revert.image = NULL;
}

void sim_take_snapshot(struct sim_node *n)
{
    sim_note(n->sim, n, "SNAPSHOT");
    sim_revert_close(n);
    n->revert.image = fake_fs_clone(n->fs);
    n->revert.data = n->pg.data;
    n->revert.generation = dcs_identity(n->dcs)->generation;
    n->revert.incarnation = dcs_identity(n->dcs)->incarnation;
}

void sim_revert(struct sim_node *n)
{
    struct sim_revert *r = &n->revert;

    assert(r->image != NULL);
    sim_note(n->sim, n, "REVERTED to its snapshot");
    sim_power_off(n);
    sim_put_back(n, fake_fs_clone(r->image));
    fake_fs_release(n->fs);
    r->data.undamaged = sim_pg_durable(&n->pg); /* no synchronous set can help what a disk loses */
    n->pg.data = r->data;
    r->stale = true;
    r->forked = r->overridden = false;
    r->index = sim_check_index(n->sim);
    r->apart_ms = r->unlinked_ms = n->sim->world.now_ms;
}

static bool reaches_intact(const struct sim_node *n, const struct sim_node *other)
{
    return !other->revert.stale && other->agent_up && sim_reachable(n->sim, n->index, other->index) &&
           sim_reachable(n->sim, other->index, n->index);
}

static void follow_log(struct sim_node *n)
{
    struct sim_revert *r = &n->revert;
    const struct identity *id = dcs_identity(n->dcs);
    const struct state *state = dcs_state(n->dcs);
    uint64_t truth = sim_check_digest(n->sim, state->index);
    bool same = truth == (state->digest | 1);

    if (id->incarnation != r->incarnation || id->generation != r->generation || (same && state->index >= r->index))
        r->stale = false;
    else if ((truth != 0 && !same) || state->index > sim_check_index(n->sim))
        r->forked = true;
}

static void note_contacts(struct sim_node *n)
{
    struct sim *s = n->sim;
    bool hears = false, meets_primary = false, linked = false;

    EACH_OF(s->nodes, s->nodes_nr, other) {
        if (!reaches_intact(n, other) || other->config.witness)
            continue;
        hears = true;
        meets_primary = meets_primary || (sim_pg_accepts(&other->pg) && other->net->secret == n->net->secret);
    }
    EACH_PEER(n->dcs, peer) {
        if (peer->info->connected && peer->info->joined) /* a host that asks to join has no log */
            linked = linked || !sim_node_named(s, peer->info->name)->revert.stale;
    }
    if (!hears)
        n->revert.unheard_life = n->lives;
    if (!meets_primary)
        n->revert.apart_ms = s->world.now_ms;
    if (!linked || !n->revert.forked)
        n->revert.unlinked_ms = s->world.now_ms;
}

void sim_revert_check(struct sim_node *n)
{
    struct sim *s = n->sim;
    const struct sim_revert *r = &n->revert;
    bool open = sim_pg_accepts(&n->pg);

    if (!n->agent_up)
        return;
    follow_log(n);
    if (!r->stale)
        return;
    note_contacts(n);
    if (open && r->unheard_life != n->lives && !r->overridden)
        sim_fail(s, "S102: %s is stale and leads, although it has reached the other side since its start", n->name);
    if (s->world.now_ms > r->unlinked_ms + COMPARED_MS)
        sim_fail(s, "S103: %s has other committed entries, and stays connected", n->name);
    if (open && s->world.now_ms > r->apart_ms + CONTACT_MS)
        sim_fail(s, "S105: %s is stale and open, although it is in contact with the true primary", n->name);
}

void sim_revert_check_intact(struct sim_node *n)
{
    struct dispute worst;

    dcs_worst_dispute(n->dcs, &worst);
    if (!worst.diverged)
        return;
    if (!ANY_OF(n->sim->nodes, n->sim->nodes_nr, any, any->revert.image != NULL))
        sim_fail(n->sim, "S104: %s finds a diverged log, although no host was reverted", n->name);
    if (worst.standing == STANDING_SELF_STALE)
        sim_fail(n->sim, "S104: %s is intact, and taken for stale", n->name);
}
