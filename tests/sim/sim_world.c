#include "sim.h"

#include "sim_check.h"
#include "sim_defaults.h"
#include "sim_fault.h"
#include "sim_members.h"
#include "sim_sites.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The world: one virtual clock, the order of events, and the questions that tests ask. */

static uint64_t mixed(uint64_t x)
{
    x += UINT64_C(0x9e3779b97f4a7c15);
    x = (x ^ (x >> 30)) * UINT64_C(0xbf58476d1ce4e5b9);
    x = (x ^ (x >> 27)) * UINT64_C(0x94d049bb133111eb);
    return x ^ (x >> 31);
}

uint64_t sim_draw(struct sim *s, enum sim_stream stream, uint64_t below)
{
    s->streams[stream] += UINT64_C(0x9e3779b97f4a7c15);
    return below == 0 ? 0 : mixed(s->streams[stream]) % below;
}

uint64_t sim_random(struct sim *s, uint64_t below)
{
    return sim_draw(s, SIM_STREAM_PG, below);
}

void sim_mix(struct sim *s, uint64_t value)
{
    s->digest = mixed(s->digest ^ value);
}

void sim_fail(struct sim *s, const char *fmt, ...)
{
    va_list args;

    if (s->failure[0] != 0)
        return; /* the first one tells most */
    va_start(args, fmt);
    vsnprintf(s->failure, sizeof(s->failure), fmt, args);
    va_end(args);
    sim_note(s, NULL, "VIOLATION %s", s->failure);
}

void sim_note(const struct sim *s, const struct sim_node *n, const char *fmt, ...)
{
    va_list args;

    if (!s->trace)
        return;
    fprintf(stderr, "%9.3f %-3s ", (double)s->world.now_ms / 1000, n == NULL ? "" : n->name);
    va_start(args, fmt);
    vfprintf(stderr, fmt, args);
    va_end(args);
    fputc('\n', stderr);
}

void sim_moment(struct sim *s, enum sim_moment moment)
{
    s->moments |= 1u << moment;
}

void sim_init(struct sim *s, uint64_t seed, unsigned nodes_nr, unsigned ttl_s)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.nodes = nodes_nr;
    setup.ttl_ms = ttl_s * 1000;
    sim_open(s, &setup);
}

void sim_open(struct sim *s, const struct sim_setup *setup)
{
    assert(setup->nodes >= 1);
    assert(setup->nodes <= SIM_NODES_MAX);
    memset(s, 0, sizeof(*s));
    s->setup = *setup;
    sim_withhold_safe_defaults(!setup->origins);
    s->nodes = calloc(SIM_NODES_MAX, sizeof(*s->nodes));
    assert(s->nodes != NULL);
    fake_world_init(&s->world, mixed(setup->seed));
    for (unsigned i = 0; i < SIM_STREAM_PACE; i++) /* saved scenarios depend on these values */
        s->streams[i] = mixed(setup->seed * SIM_STREAM_PACE + i);
    s->streams[SIM_STREAM_PACE] = mixed(~setup->seed);
    s->world.now_ms = 1000;
    s->world.latency_ms = setup->latency_ms;
    s->nodes_nr = setup->nodes;
    sim_clients_init(s);
    s->agenda = sim_agenda_new();
    s->check = sim_check_new();
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        for (unsigned k = 0; k < s->nodes_nr; k++) {
            s->world.links[i][k].latency_ms = sim_site_latency_ms(setup, i, k);
            s->world.links[i][k].jitter_ms = setup->jitter_ms;
            s->world.links[i][k].loss_permille = setup->loss_permille;
        }
    }
    for (unsigned i = 0; i < s->nodes_nr; i++)
        sim_node_init(s, i);
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (setup->grown)
            sim_set_up(&s->nodes[i]);
        else
            sim_start_agent(&s->nodes[i]);
    }
}

void sim_close(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++)
        sim_node_close(&s->nodes[i]);
    fake_world_close(&s->world);
    sim_agenda_free(s->agenda);
    sim_check_free(s->check);
    sim_wal_close(&s->wals);
    free(s->nodes);
}

struct sim_node *sim_primary(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (sim_pg_accepts(&s->nodes[i].pg) && s->nodes[i].up && !sim_frozen(&s->nodes[i]) &&
            !sim_check_unfenced(&s->nodes[i]))
            return &s->nodes[i];
    }
    return NULL;
}

struct sim_node *sim_raft_leader(struct sim *s)
{
    struct sim_node *leader = NULL;
    uint64_t term = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct engine *e = s->nodes[i].agent_up ? dcs_engine(s->nodes[i].dcs) : NULL;

        if (e == NULL || engine_state(e) != ENGINE_LEADER || engine_term(e) <= term || sim_check_outside(&s->nodes[i]))
            continue;
        term = engine_term(e);
        leader = &s->nodes[i];
    }
    return leader;
}

struct sim_node *sim_candidate(struct sim *s)
{
    struct sim_node *best = NULL;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_node *n = &s->nodes[i];

        if (!n->up || !n->agent_up || n->pg.open || n->pg.facts.run != PG_RUN_UP)
            continue;
        if (best == NULL || sim_pg_end(&n->pg) > sim_pg_end(&best->pg))
            best = n;
    }
    return best;
}

bool sim_reachable(const struct sim *s, unsigned from, unsigned to)
{
    const struct sim_node *a = &s->nodes[from], *b = &s->nodes[to];

    return a->up && b->up && !sim_frozen(a) && !sim_frozen(b) && !s->world.links[from][to].blocked &&
           !s->world.links[to][from].blocked;
}

static uint64_t earlier(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

bool sim_step(struct sim *s, uint64_t end_ms)
{
    uint64_t next = earlier(fake_due_ms(&s->world), sim_agenda_due(s));

    for (unsigned i = 0; i < s->nodes_nr; i++)
        next = earlier(next, sim_node_due(&s->nodes[i]));
    if (next <= s->world.now_ms)
        next = s->world.now_ms + 1; /* every step takes time: nobody spins for ever */
    if (next > end_ms) {
        s->world.now_ms = end_ms;
        return false;
    }
    s->world.now_ms = next;
    s->steps++;
    s->moments = 0;
    /* What thaws kills first and hears later: the guard has real-time priority. */
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        sim_guard_step(&s->nodes[i]);
        sim_thaw(&s->nodes[i]);
    }
    fake_step(&s->world);
    for (unsigned i = 0; i < s->nodes_nr; i++)
        sim_node_step(&s->nodes[i]);
    sim_check_step(s);
    sim_lost_host_step(s);
    sim_agenda_step(s);
    sim_reboot_step(s);
    sim_clients_step(s);
    sim_mix(s, s->world.now_ms);
    return s->failure[0] == 0;
}

void sim_run(struct sim *s, uint64_t ms)
{
    uint64_t end_ms = s->world.now_ms + ms;

    while (s->failure[0] == 0 && sim_step(s, end_ms))
        ;
}

bool sim_until(struct sim *s, uint64_t limit_ms, bool (*condition)(struct sim *s))
{
    uint64_t end_ms = s->world.now_ms + limit_ms;

    while (s->failure[0] == 0) {
        if (condition(s))
            return true;
        if (!sim_step(s, end_ms))
            return s->failure[0] == 0 && condition(s);
    }
    return false;
}

bool sim_writable(struct sim *s)
{
    return sim_primary(s) != NULL;
}

struct sim_node *sim_node_named(struct sim *s, const char *name)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (strcmp(s->nodes[i].name, name) == 0)
            return &s->nodes[i];
    }
    return NULL;
}

bool sim_follows(const struct sim_node *n, const struct sim_node *primary)
{
    return n->agent_up && !n->stopping &&
           (n->config.witness || (n->pg.facts.order == PG_ORDER_NONE && (n == primary || n->pg.streaming)));
}

bool sim_healthy(struct sim *s)
{
    struct sim_node *primary = sim_primary(s);

    if (primary == NULL)
        return false;
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (!sim_follows(&s->nodes[i], primary))
            return false;
    }
    return true;
}
