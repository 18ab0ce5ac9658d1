#include "sim_members.h"

#include "sim_check.h"
#include "sim_sites.h"

#include "pgquorum/raft/recovery.h"
#include "raft/storage/storage_file.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    LET_GO_MS = 10000, /* as DELETE /members/NAME does */
    INIT_MS = 5000,    /* until the first node has formed the cluster */
    JOIN_EVERY_MS = 500,
};

const struct engine_configuration *sim_membership(struct sim *s)
{
    struct sim_node *leader = sim_raft_leader(s);

    return leader == NULL ? NULL : engine_applied_configuration(dcs_engine(leader->dcs));
}

unsigned sim_voters(struct sim *s)
{
    const struct engine_configuration *c = sim_membership(s);
    unsigned n = 0;

    for (unsigned i = 0; c != NULL && i < c->n; i++)
        n += c->servers[i].role == ENGINE_VOTER;
    return n;
}

bool sim_is_server(struct sim *s, uint64_t id)
{
    const struct engine_configuration *c = sim_membership(s);

    for (unsigned i = 0; c != NULL && i < c->n; i++) {
        if (c->servers[i].id == id)
            return true;
    }
    return false;
}

bool sim_complete(struct sim *s)
{
    unsigned wanted = 0;

    if (!sim_healthy(s))
        return false;
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct sim_node *n = &s->nodes[i];

        if (dcs_engine(n->dcs) == NULL || !sim_is_server(s, dcs_identity(n->dcs)->id))
            return false;
        wanted += n->config.raft.voter && !sim_vote_withheld(n);
    }
    return sim_voters(s) == wanted && sim_membership(s)->n == s->nodes_nr;
}

void sim_tell_addresses(struct sim_node *n)
{
    struct config_list *list = &n->config.raft.partner_addrs;

    while (list->n > 0)
        free(list->items[--list->n]);
    free(list->items);
    list->items = calloc(n->sim->nodes_nr, sizeof *list->items);
    assert(list->items != NULL);
    for (unsigned i = 0; i < n->sim->nodes_nr; i++) {
        if (i == n->index)
            continue;
        list->items[list->n] = strdup(n->sim->nodes[i].config.raft.self_addr);
        assert(list->items[list->n] != NULL);
        list->n++;
    }
}

void sim_set_up(struct sim_node *n)
{
    struct buf text;
    int rv;

    if (n->index > 0) {
        n->start_ms = n->sim->world.now_ms + INIT_MS + (uint64_t)n->index * JOIN_EVERY_MS;
        return;
    }
    buf_init(&text, 64);
    buf_printf(&text, "init\n");
    rv = fs_replace(&n->fs_port, STORAGE_PERMIT, "identity.tmp", &text, 0, NULL, NULL);
    assert(rv == 0);
    buf_close(&text);
    sim_start_agent(n);
}

struct sim_node *sim_add_node(struct sim *s, bool voter)
{
    struct sim_node *n = &s->nodes[s->nodes_nr++];

    s->setup.nodes = s->nodes_nr;
    sim_node_init(s, s->nodes_nr - 1);
    sim_tell_addresses(n);
    n->config.raft.voter = voter;
    sim_start_agent(n);
    return n;
}

void sim_set_role(struct sim_node *n, enum member_role role)
{
    n->config.witness = n->config.tags.nofailover = role == MEMBER_WITNESS;
    n->config.raft.voter = role != MEMBER_NONVOTER;
}

void sim_new_disk(struct sim_node *n, bool data)
{
    if (n->up)
        sim_power_off(n);
    sim_wipe(n);
    if (data)
        sim_pg_init(&n->pg, n);
}

static bool let_go(struct sim *s, struct sim_node *through, const char *name)
{
    uint64_t lives = through->lives, end_ms = s->world.now_ms + LET_GO_MS;

    if (!state_sync_has(dcs_state(through->dcs), name))
        return true;
    agent_let_go(through->agent, name, 2 * LET_GO_MS);
    sim_touch(through);
    while (s->failure[0] == 0 && s->world.now_ms < end_ms && through->agent_up && through->lives == lives) {
        if (!state_sync_has(dcs_state(through->dcs), name))
            return true;
        sim_run(s, 100);
    }
    return false;
}

bool sim_remove(struct sim *s, const char *name)
{
    struct sim_node *through = sim_primary(s);

    return through != NULL && through->agent_up && let_go(s, through, name) && sim_propose_removal(through, name);
}

bool sim_propose_removal(struct sim_node *through, const char *name)
{
    struct command c = {.type = COMMAND_MEMBER_REMOVE};

    snprintf(c.member_remove.name, sizeof(c.member_remove.name), "%s", name);
    sim_touch(through);
    return dcs_propose(through->dcs, &c, 5000, NULL, NULL) == 0;
}

bool sim_replace(struct sim *s, const char *old_name, const char *new_name)
{
    struct command c = {.type = COMMAND_REPLACE};
    struct sim_node *through = sim_primary(s);

    if (through == NULL || !through->agent_up)
        return false;
    snprintf(c.replace.old_name, sizeof(c.replace.old_name), "%s", old_name);
    snprintf(c.replace.new_name, sizeof(c.replace.new_name), "%s", new_name);
    c.replace.expected_version = dcs_state(through->dcs)->replace.version;
    sim_touch(through);
    return dcs_propose(through->dcs, &c, 5000, NULL, NULL) == 0;
}

bool sim_recover(struct sim_node *n)
{
    struct recovery_self self = {.timeline = n->pg.data.control_timeline};
    char errmsg[ERRMSG_LEN] = "";
    struct recovery r;
    bool whole;
    int rv;

    assert(!n->up);
    sim_disk_heal(n);
    rv = recovery_open(&n->fs_port, NULL, &r, errmsg);
    assert(rv == 0);
    whole = r.identity.joined && r.replay.configuration.n > 0;
    if (whole) {
        memcpy(self.name, n->name, sizeof(self.name));
        snprintf(self.raft_addr, sizeof(self.raft_addr), "%s", n->config.raft.self_addr);
        self.node_id = r.identity.id;
        self.incarnation = r.identity.incarnation;
        rv = recovery_go_on(&r, &self, (uint32_t)sim_draw(n->sim, SIM_STREAM_FAULT, UINT32_MAX), errmsg);
        assert(rv == 0);
        sim_note(n->sim, n, "ORDER recover: it goes on alone, from epoch %" PRIu64 " of %s", r.replay.state.lock.epoch,
                 r.replay.state.lock.holder);
        sim_check_recovered(n, &r.replay.state);
        sim_clients_recovered(n->sim);
    }
    recovery_close(&r);
    fake_fs_release(n->fs);
    return whole;
}

void sim_recover_and_reseed(struct sim_node *survivor)
{
    struct sim *s = survivor->sim;
    bool recovered;

    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (n->up)
            sim_power_off(n);
    }
    recovered = sim_recover(survivor);
    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (recovered && n != survivor) {
            sim_new_disk(n, false);
            sim_tell_addresses(n);
        }
        sim_power_on(n);
    }
}

void sim_take_over(struct sim_node *n)
{
    char errmsg[ERRMSG_LEN] = "";
    struct recovery r;
    int rv;

    sim_kill_agent(n);
    rv = recovery_take_over(&n->fs_port, n->pg.data.control_timeline,
                            (uint32_t)sim_draw(n->sim, SIM_STREAM_FAULT, UINT32_MAX), errmsg);
    assert(rv == 0);
    rv = recovery_open(&n->fs_port, NULL, &r, errmsg);
    assert(rv == 0);
    sim_note(n->sim, n, "ORDER takeover");
    sim_check_taken_over(n, &r.replay.state);
    sim_clients_recovered(n->sim);
    recovery_close(&r);
    fake_fs_release(n->fs);
    sim_start_agent(n);
}

/* What its file asks for is recorded, is so, and nothing else is on its way. */
static bool has_its_place(struct sim *s, const struct sim_node *n)
{
    const struct sim_node *leader = sim_raft_leader(s);
    const struct state_member *record = leader == NULL ? NULL : state_find_member(dcs_state(leader->dcs), n->name);

    return record != NULL && s->world.now_ms > n->leaving_ms + LET_GO_MS && sim_complete(s) &&
           (record->role != MEMBER_NONVOTER) == n->config.raft.voter && sim_check_votes(n) == n->config.raft.voter &&
           engine_last_index(dcs_engine(leader->dcs)) == sim_check_index(s);
}

void sim_mind_members(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_node *n = &s->nodes[i];

        if (n->leaving_ms != 0 && has_its_place(s, n))
            n->leaving_ms = 0;
        if (!n->agent_up || !agent_removed(n->agent) || sim_check_votes(n))
            continue;
        sim_note(s, n, "ORDER raft reseed: it was removed, and is to join again");
        s->stats.situations[SIM_REMOVED_REJOINS]++;
        sim_check_trouble(s, n, NULL, 0);
        sim_new_disk(n, false);
        if (s->setup.grown) /* `join` writes its file again: no member calls a removed node */
            sim_tell_addresses(n);
        sim_power_on(n);
    }
}

bool sim_must_hand_over(struct sim *s)
{
    const struct sim_node *primary = sim_primary(s);

    return primary != NULL && primary->agent_up &&
           (strcmp(dcs_state(primary->dcs)->replace.old_name, primary->name) == 0 ||
            (!primary->config.raft.voter && sim_check_votes(primary)));
}
