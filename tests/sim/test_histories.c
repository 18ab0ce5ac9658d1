#include "effort.h"
#include "sim_check.h"
#include "sim_fault.h"
#include "sim_members.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* Random histories of a cluster's membership: nodes join, are removed, replaced, moved, wiped and taken in again, get and
 * lose their vote, serve as witnesses, and a survivor goes on when the majority is gone for good, while faults of every
 * family hit them. A third each replicates asynchronously, synchronously and by quorum. The invariants of sim_check.c and
 * sim_client.c hold throughout; in the end all nodes are members again. HISTORY=N in the environment runs that one alone,
 * SIM_TRACE prints its timeline. */

enum { HISTORIES = 12, STEPS = 110, LONGEST_MS = 4000, SHORT_MS = 300, REST_MS = 20000, CALM_MS = 5000, RESTS = 30, FIRST_PORT = 7100 };

/* id, words, how often it is drawn */
#define HISTORY_STEPS(X)                                                                                       \
    X(ADD, "added", 2)                                                                                         \
    X(REMOVE, "removed", 4)                                                                                    \
    X(REPLACE, "replaced", 4)                                                                                  \
    X(MOVE, "moved", 2)                                                                                        \
    X(ADMIT, "taken in again", 6)                                                                              \
    X(ROLE, "another role", 4)                                                                                 \
    X(SWITCHOVER, "switched over", 2)                                                                          \
    X(RECOVER, "recovered", 1)

enum step {
#define X(id, words, weight) STEP_##id,
    HISTORY_STEPS(X)
#undef X
        STEP_NR
};

static const struct {
    const char *words;
    unsigned weight;
} steps[STEP_NR] = {
#define X(id, words, weight) {words, weight},
    HISTORY_STEPS(X)
#undef X
};

struct history {
    struct sim s;
    struct sim_item items[STEPS]; /* the agenda borrows them */
    unsigned done[STEP_NR], moves;
    bool ended; /* no step and no fault any more */
};

struct counts {
    unsigned done[STEP_NR], in[STEP_NR]; /* in so many histories */
    struct sim_stats stats;
};

static unsigned draw(struct history *h, unsigned below)
{
    return (unsigned)sim_draw(&h->s, SIM_STREAM_FAULT, below);
}

/* ---- faults ---- */

static uint64_t draw_number(struct history *h, enum sim_fault fault)
{
    uint64_t number;

    switch (fault) {
    case SIM_FAULT_WIPE: /* one at a time: what a majority has forgotten, nobody knows */
        return 0;
    case SIM_FAULT_DISK_FULL:
        return draw(h, 2) == 0 ? 0 : draw(h, 100000);
    case SIM_FAULT_DISK_ERROR:
        return draw(h, 2);
    case SIM_FAULT_POSTGRES: /* a lost data directory is an operator's case */
        do
            number = draw(h, SIM_PG_FAULTS);
        while (number == SIM_PG_DISK_LOST);
        return number;
    default:
        return 1 + draw(h, 200);
    }
}

static void fault(struct history *h, struct sim_item *item)
{
    unsigned needs;

    do {
        item->fault = (enum sim_fault)draw(h, SIM_FAULT_HEAL + 1);
        needs = sim_fault_needs(item->fault);
    } while ((needs & FAULT_ORDER) != 0 || ((needs & FAULT_RARE) != 0 && draw(h, 10) != 0));
    item->target = draw(h, SIM_TARGETS);
    item->second = draw(h, h->s.nodes_nr);
    item->number = draw_number(h, item->fault);
    item->ms = 1 + draw(h, draw(h, 6) == 0 ? 10 * LONGEST_MS : LONGEST_MS); /* the membership changes while somebody is away */
    (void)sim_fault_apply(&h->s, item);
}

/* ---- what operators do ---- */

static bool is_member(struct sim *s, const struct sim_node *n)
{
    struct sim_node *leader = sim_raft_leader(s);

    return leader == NULL || state_find_member(dcs_state(leader->dcs), n->name) != NULL;
}

static unsigned count_witnesses(const struct sim *s)
{
    unsigned n = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++)
        n += s->nodes[i].config.witness;
    return n;
}

/* Votes that the files of the members ask for. */
static unsigned votes_wanted(struct sim *s)
{
    unsigned n = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++)
        n += s->nodes[i].config.raft.voter && is_member(s, &s->nodes[i]);
    return n;
}

static enum member_role draw_role(struct history *h)
{
    unsigned n = draw(h, 6);

    return n == 0 && count_witnesses(&h->s) == 0 ? MEMBER_WITNESS : n == 1 ? MEMBER_NONVOTER : MEMBER_VOTER;
}

/* An operator empties the Raft directory, and the data directory, too, if wanted, and starts the machine. */
static void start_anew(struct history *h, struct sim_node *n, enum member_role role)
{
    bool data = role == MEMBER_WITNESS || n->config.witness || draw(h, 2) == 0;

    sim_new_disk(n, data);
    sim_set_role(n, role);
    sim_tell_addresses(n);
    n->power_on_ms = h->s.world.now_ms + 2500;
}

/* Of a node that was put out: not before `remove` has said that its vote is gone, too. Or another Raft directory has its
 * name: its own former one, whose question was still on its way when the new one was taken in. */
static bool admit(struct history *h, struct sim_node *n)
{
    if (!n->agent_up || sim_check_votes(n) || (is_member(&h->s, n) && !(h->ended && agent_removed(n->agent))))
        return false;
    start_anew(h, n, draw_role(h));
    return true;
}

static bool add(struct history *h)
{
    struct sim_node *n;
    enum member_role role = draw_role(h);

    if (h->s.nodes_nr == SIM_NODES)
        return false;
    n = sim_add_node(&h->s, role != MEMBER_NONVOTER);
    if (role == MEMBER_WITNESS) {
        sim_kill_agent(n);
        sim_set_role(n, role);
        sim_start_agent(n);
    }
    return true;
}

static bool move(struct history *h, struct sim_node *n)
{
    if (!n->up || !n->agent_up)
        return false;
    sim_power_off(n);
    sim_move(n, FIRST_PORT + h->moves++, true); /* a file with none of the present addresses finds nobody */
    n->power_on_ms = h->s.world.now_ms + 1 + draw(h, LONGEST_MS);
    return true;
}

/* By a machine that was put out before, or by a new one. */
static bool replace(struct history *h, const struct sim_node *n)
{
    enum member_role role = n->config.witness ? MEMBER_WITNESS : n->config.raft.voter ? MEMBER_VOTER : MEMBER_NONVOTER;
    struct sim *s = &h->s;
    char name[NAME_LEN];

    if (!is_member(s, n))
        return false;
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (!s->nodes[i].agent_up || is_member(s, &s->nodes[i]) || sim_check_votes(&s->nodes[i]) || !sim_replace(s, n->name, s->nodes[i].name))
            continue;
        start_anew(h, &s->nodes[i], role);
        return true;
    }
    snprintf(name, sizeof name, "n%u", s->nodes_nr + 1);
    if (s->nodes_nr == SIM_NODES || role == MEMBER_WITNESS || !sim_replace(s, n->name, name))
        return false;
    sim_add_node(s, role == MEMBER_VOTER);
    return true;
}

/* raft.voter in its file is changed, and pgquorum restarted. */
static bool change_role(struct history *h, struct sim_node *n)
{
    if (!n->agent_up || n->config.witness || n->guard.dead || (n->config.raft.voter && votes_wanted(&h->s) <= 3))
        return false;
    sim_kill_agent(n);
    sim_set_role(n, n->config.raft.voter ? MEMBER_NONVOTER : MEMBER_VOTER);
    n->start_ms = h->s.world.now_ms + 1 + draw(h, 1000);
    return true;
}

/* ---- the majority is gone for good ---- */

static bool goes_on(struct sim *s)
{
    return sim_primary(s) != NULL && !sim_check_outside(sim_primary(s)) && sim_raft_leader(s) != NULL;
}

/* The newest data of those who are left; NULL: none that may lead. */
static struct sim_node *choose_survivor(struct sim *s, unsigned members, unsigned lost)
{
    struct sim_node *best = NULL;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_node *n = &s->nodes[i];

        if ((lost >> i & 1) != 0 || n->config.witness || n->pg.data.kind != PG_DATA_USED || n->pg.data.half_rewound ||
            (members >> i & 1) == 0)
            continue;
        if (best == NULL || n->pg.data.control_timeline > best->pg.data.control_timeline ||
            (n->pg.data.control_timeline == best->pg.data.control_timeline && sim_pg_end(&n->pg) > sim_pg_end(&best->pg)))
            best = n;
    }
    return best;
}

/* Bits of nodes whose loss leaves no majority, 0: that needs more luck. */
static unsigned draw_lost(struct history *h)
{
    unsigned lost = 1 + draw(h, (1u << h->s.nodes_nr) - 1), votes = 0, left = 0;

    for (unsigned i = 0; i < h->s.nodes_nr; i++) {
        votes += sim_check_votes(&h->s.nodes[i]);
        left += sim_check_votes(&h->s.nodes[i]) && (lost >> i & 1) == 0;
    }
    return votes >= 2 && left <= votes / 2 ? lost : 0;
}

/* They are switched off for good, a survivor goes on alone, faults hit it; then all the lost come back at once, and are
 * refused until they start anew. */
static bool recover(struct history *h, struct sim_item *item)
{
    struct sim *s = &h->s;
    unsigned lost = draw_lost(h), members = 0;
    struct sim_node *survivor;

    for (unsigned i = 0; i < s->nodes_nr; i++)
        members |= (unsigned)is_member(s, &s->nodes[i]) << i;
    if (lost == 0 || sim_raft_leader(s) == NULL || choose_survivor(s, members, lost) == NULL)
        return false;
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if ((lost >> i & 1) != 0 && s->nodes[i].up)
            sim_power_off(&s->nodes[i]);
        if ((lost >> i & 1) != 0)
            s->nodes[i].power_on_ms = UINT64_MAX;
    }
    sim_run(s, 1 + draw(h, 5 * LONGEST_MS)); /* somebody is woken up */
    survivor = choose_survivor(s, members, lost);
    if (survivor != NULL && survivor->up)
        sim_power_off(survivor);
    if (survivor == NULL || !sim_recover(survivor)) {
        sim_agenda_heal(s); /* nobody has the data: the lost are repaired after all */
        return false;
    }
    sim_power_on(survivor);
    sim_run(s, 1 + draw(h, LONGEST_MS));
    fault(h, item);
    sim_run(s, 1 + draw(h, 5 * LONGEST_MS));
    sim_agenda_heal(s);
    sim_run(s, REST_MS);
    if (s->failure[0] == 0 && !sim_until(s, REST_MS, goes_on))
        fail_msg("history %" PRIu64 " at %" PRIu64 " ms: %s does not go on alone", s->setup.seed, s->world.now_ms,
                 survivor->name);
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (sim_check_outside(&s->nodes[i])) /* pgquorum raft reseed */
            start_anew(h, &s->nodes[i], s->nodes[i].config.witness ? MEMBER_WITNESS : draw_role(h));
    }
    return true;
}

/* ---- a history ---- */

static enum step draw_step(struct history *h)
{
    unsigned sum = 0, at;

    for (unsigned i = 0; i < STEP_NR; i++)
        sum += steps[i].weight;
    at = draw(h, sum);
    for (unsigned i = 0; i < STEP_NR; i++) {
        if (at < steps[i].weight)
            return (enum step)i;
        at -= steps[i].weight;
    }
    return STEP_ADMIT;
}

static bool change(struct history *h, enum step step, struct sim_item *item)
{
    struct sim *s = &h->s;
    struct sim_node *n = &s->nodes[draw(h, s->nodes_nr)];

    switch (step) {
    case STEP_ADD:
        return add(h);
    case STEP_REMOVE:
        return sim_voters(s) > 3 && n != sim_primary(s) && is_member(s, n) && sim_remove(s, n->name);
    case STEP_REPLACE:
        return replace(h, n);
    case STEP_MOVE:
        return move(h, n);
    case STEP_ADMIT:
        for (unsigned i = 0; i < s->nodes_nr; i++) {
            if (admit(h, &s->nodes[(n->index + i) % s->nodes_nr]))
                return true;
        }
        return false;
    case STEP_ROLE:
        return change_role(h, n);
    case STEP_SWITCHOVER:
        return sim_switchover(s, "");
    case STEP_RECOVER:
        return recover(h, item);
    case STEP_NR:
        break;
    }
    return false;
}

/* A node that has lost its Raft directory and has moved since cannot be told from another machine of its name: that one is
 * removed, or, if only this one has what was acknowledged, it goes back to where it is known. */
static void say_that_it_is_the_same(struct sim *s, struct sim_node *n)
{
    static const char known[] = " is a member at 127.0.0.1:";
    char waiting[REASON_LEN] = "";
    const char *at;

    if (n->agent_up)
        dcs_waiting(n->dcs, waiting, sizeof waiting);
    at = strstr(waiting, known);
    if (at == NULL || sim_remove(s, n->name) || !n->agent_up)
        return;
    sim_power_off(n);
    sim_move(n, (unsigned)atoi(at + strlen(known)), true);
    sim_power_on(n);
}

/* Everything is well again; operators do what only they can: hand over from a leader that is to go, and
 * take in again who was put out. */
static bool recovers(struct history *h)
{
    struct sim *s = &h->s;

    h->ended = true;
    sim_agenda_heal(s);
    sim_heal(s);
    for (unsigned i = 0; i < RESTS && s->failure[0] == 0; i++) {
        if (sim_until(s, REST_MS, sim_complete)) {
            sim_run(s, CALM_MS); /* a removal may have been on its way */
            if (sim_until(s, 1000, sim_complete))
                return true;
        }
        if (sim_must_hand_over(s))
            (void)sim_switchover(s, "");
        sim_follow_advice(s);
        for (unsigned k = 0; k < s->nodes_nr; k++) {
            say_that_it_is_the_same(s, &s->nodes[k]);
            sim_copy_anew(&s->nodes[k]);
            (void)admit(h, &s->nodes[k]);
        }
    }
    return false;
}

static bool all_applied(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (!s->nodes[i].agent_up || dcs_state(s->nodes[i].dcs)->index < sim_check_index(s))
            return false;
    }
    return true;
}

static void say_who(struct sim *s)
{
    const struct sim_node *leader = sim_raft_leader(s);

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct sim_node *n = &s->nodes[i];
        char waiting[REASON_LEN] = "";

        if (n->agent_up)
            dcs_waiting(n->dcs, waiting, sizeof waiting);
        print_message("%s%s at %s:%s%s%s%s%s %s\n", n->name,
                      n->config.witness ? " (witness)" : n->config.raft.voter ? "" : " (no vote)", n->config.raft.self_addr,
                      n->up ? "" : " no power", n->agent_up ? "" : " no agent", is_member(s, n) ? "" : " no member",
                      n->agent_up && sim_is_server(s, dcs_identity(n->dcs)->id) ? "" : " not in the Raft group",
                      n->pg.facts.receiver_streaming ? "" : " not streaming", waiting);
        if (n->agent_up)
            print_message("   %s\n", agent_reason(n->agent));
    }
    print_message("membership: %s\n", leader == NULL ? "nobody leads" : dcs_membership(leader->dcs));
    for (unsigned i = 0; sim_membership(s) != NULL && i < sim_membership(s)->n; i++) {
        const struct engine_server *server = &sim_membership(s)->servers[i];

        print_message("  %" PRIu64 " at %s%s\n", server->id, server->address, server->role == ENGINE_VOTER ? "" : " (no vote)");
    }
}

static void start(struct history *h, uint64_t seed)
{
    struct sim *s = &h->s;
    struct sim_setup setup;

    sim_setup_draw(&setup, seed); /* times, snapshots, the disks' speed */
    setup.nodes = 3 + (unsigned)seed % 3;
    setup.sync_mode = (enum sync_mode)(seed / 3 % 3);
    if (setup.sync_mode == SYNC_OFF && setup.ttl_ms < 1000) /* it was drawn for a synchronous mode */
        setup.ttl_ms = 1000;
    setup.nofailover = setup.witnesses = setup.nonvoters = 0;
    setup.slots = setup.failsafe = false;
    setup.end = SIM_END_HEAL;
    sim_open(s, &setup);
    s->trace = getenv("SIM_TRACE") != NULL;
    if (seed % 2 == 0) { /* of the first list */
        sim_kill_agent(&s->nodes[0]);
        sim_set_role(&s->nodes[0], MEMBER_WITNESS);
        sim_start_agent(&s->nodes[0]);
    }
    assert_true(sim_until(s, 20000, sim_complete));
}

static void run(uint64_t seed, struct counts *counts)
{
    struct history *h = calloc(1, sizeof *h);
    struct sim *s = &h->s;

    assert_non_null(h);
    start(h, seed);
    for (unsigned i = 0; i < STEPS && s->failure[0] == 0; i++) {
        enum step step = draw_step(h);

        if (draw(h, 2) == 0)
            fault(h, &h->items[i]);
        else if (change(h, step, &h->items[i]))
            h->done[step]++;
        sim_run(s, draw(h, draw(h, 2) == 0 ? SHORT_MS : LONGEST_MS)); /* half of the faults meet a change under way */
    }
    if (s->failure[0] == 0 && !recovers(h) && s->failure[0] == 0) {
        say_who(s);
        fail_msg("history %" PRIu64 ": %u voters of %u nodes, not all are back", seed, sim_voters(s), s->nodes_nr);
    }
    (void)sim_until(s, 10000, all_applied);
    sim_clients_audit(s);
    sim_check_audit(s);
    if (s->failure[0] != 0)
        fail_msg("history %" PRIu64 " at %" PRIu64 " ms: %s", seed, s->world.now_ms, s->failure);
    for (unsigned i = 0; i < STEP_NR; i++) {
        counts->done[i] += h->done[i];
        counts->in[i] += h->done[i] > 0;
    }
    sim_stats_add(&counts->stats, &s->stats);
    sim_close(s);
    free(h);
}

static void say_counts(const struct counts *c)
{
    uint64_t postgres = 0;

    print_message("changes of the Raft membership: %" PRIu64 "\n", c->stats.memberships);
    for (unsigned i = 0; i < STEP_NR; i++)
        print_message("%s: %u, in %u histories\n", steps[i].words, c->done[i], c->in[i]);
    for (unsigned i = 0; i < SIM_FAULT_HEAL; i++) {
        if ((sim_fault_needs((enum sim_fault)i) & FAULT_ORDER) == 0 && i != SIM_FAULT_POSTGRES)
            print_message("%s: %" PRIu64 "\n", sim_fault_name((enum sim_fault)i), c->stats.faults[i]);
    }
    for (unsigned i = 0; i < SIM_PG_FAULTS; i++)
        postgres += c->stats.faults[SIM_FAULT_NR + i];
    print_message("faults of PostgreSQL: %" PRIu64 "\n", postgres);
}

static void test_histories(void **state)
{
    const char *one = getenv("HISTORY");
    struct counts counts = {0};

    (void)state;
    for (uint64_t seed = 1; seed <= effort(HISTORIES) && one == NULL; seed++)
        run(seed, &counts);
    if (one == NULL) {
        run(45, &counts);  /* a lost majority that hears of the survivor's membership when it is back: two primaries once */
        run(138, &counts); /* a member moves while the Raft leader is one whose address it has not heard of */
        run(383, &counts); /* a lost majority that comes back where only one of them has heard of the survivor */
    }
    if (one != NULL)
        run(strtoull(one, NULL, 10), &counts);
    for (unsigned i = 0; i < STEP_NR && one == NULL; i++)
        assert_true(counts.done[i] > 0); /* each kind was tested */
    say_counts(&counts);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_histories)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
