#include "effort.h"
#include "sim.h"
#include "sim_fault.h"
#include "sim_members.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

/* Failsafe mode in whole clusters (lease.h, F1 to F4): three witnesses vote, three nodes without a vote have the
 * databases. By hand, then with faults; the invariants of sim_check.c hold throughout. */

enum { WITNESSES = 3, DATABASES = 3, SEEDS = 20, FAULTS = 25, MINUTE = 60000 };

static void expect(struct sim *s, uint64_t limit_ms, bool (*condition)(struct sim *s), const char *what)
{
    bool held = sim_until(s, limit_ms, condition);

    if (s->failure[0] != 0)
        fail_msg("seed %" PRIu64 " at %" PRIu64 " ms: %s", s->setup.seed, s->world.now_ms, s->failure);
    if (!held)
        fail_msg("seed %" PRIu64 ": not within %" PRIu64 " ms: %s", s->setup.seed, limit_ms, what);
}

static bool taken_up(struct sim *s)
{
    const struct sim_node *primary = sim_primary(s);

    return primary != NULL && dcs_failsafe_version(primary->dcs) != 0;
}

static bool nobody_writes(struct sim *s)
{
    return sim_primary(s) == NULL;
}

static void start(struct sim *s, uint64_t seed)
{
    sim_init(s, seed, WITNESSES, 3);
    s->trace = getenv("SIM_TRACE") != NULL;
    for (unsigned i = 0; i < WITNESSES; i++) {
        sim_kill_agent(&s->nodes[i]);
        s->nodes[i].config.witness = s->nodes[i].config.tags.nofailover = true;
        sim_start_agent(&s->nodes[i]);
    }
    for (unsigned i = 0; i < DATABASES; i++)
        sim_add_node(s, false);
    expect(s, MINUTE, sim_complete, "the first cluster");
    assert_true(sim_configure(sim_primary(s), "{\"failsafe_mode\": true}"));
    expect(s, 10000, taken_up, "the record");
}

static void test_without_voters(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        const struct sim_node *primary;
        uint64_t promotions;

        start(&s, seed);
        primary = sim_primary(&s);
        promotions = s.promotions;
        for (unsigned i = 0; i < WITNESSES; i++)
            sim_isolate(&s, i, true); /* each alone; half of the seeds: together, and they elect a leader */
        if (seed % 2 == 0) {
            struct sim_item halves = {.fault = SIM_FAULT_HALVES, .number = (1 << WITNESSES) - 1, .ms = 20000};

            for (unsigned i = 0; i < WITNESSES; i++)
                sim_isolate(&s, i, false);
            assert_true(sim_fault_apply(&s, &halves));
        }
        sim_run(&s, 20000);
        assert_ptr_equal(sim_primary(&s), primary);
        for (unsigned i = 0; i < WITNESSES; i++)
            sim_isolate(&s, i, false);
        expect(&s, MINUTE, sim_complete, "the voters are back");
        assert_ptr_equal(sim_primary(&s), primary);
        assert_int_equal(s.promotions, promotions);

        for (unsigned i = 0; i < WITNESSES; i++)
            sim_power_off(&s.nodes[i]);
        sim_run(&s, 5000);
        sim_power_off(&s.nodes[WITNESSES + (primary == &s.nodes[WITNESSES])]);
        expect(&s, 5000, nobody_writes, "one that could take over is silent");
        sim_heal(&s);
        expect(&s, MINUTE, sim_complete, "all there");
        sim_close(&s);
    }
}

static uint64_t draw(struct sim *s, uint64_t below)
{
    return sim_draw(s, SIM_STREAM_FAULT, below);
}

static void test_faults(void **state)
{
    static const enum sim_fault faults[] = {SIM_FAULT_HALVES,      SIM_FAULT_HALVES,       SIM_FAULT_ISOLATE, SIM_FAULT_ONE_WAY,
                                            SIM_FAULT_KILL_AGENT,  SIM_FAULT_POWER,        SIM_FAULT_FREEZE,  SIM_FAULT_FREEZE_AGENT,
                                            SIM_FAULT_SLOW_LINK,   SIM_FAULT_DISK_STALL,   SIM_FAULT_TTL,     SIM_FAULT_SWITCHOVER,
                                            SIM_FAULT_KILL_POSTGRES};
    uint64_t without = 0;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        struct sim_item items[FAULTS];
        struct sim s;

        start(&s, seed);
        for (unsigned i = 0; i < FAULTS && s.failure[0] == 0; i++) {
            items[i] = (struct sim_item){.fault = faults[draw(&s, sizeof faults / sizeof faults[0])],
                                         .target = (unsigned)draw(&s, SIM_TARGETS),
                                         .second = (unsigned)draw(&s, s.nodes_nr),
                                         .number = 1 + draw(&s, 5),
                                         .ms = 1000 + draw(&s, 10000)};
            if (items[i].fault == SIM_FAULT_HALVES) /* the witnesses, now and then with one of the others */
                items[i].number = ((1 << WITNESSES) - 1) ^ (draw(&s, 2) << draw(&s, s.nodes_nr));
            (void)sim_fault_apply(&s, &items[i]);
            sim_run(&s, 500 + draw(&s, 8000));
            for (unsigned k = WITNESSES; k < s.nodes_nr; k++)
                without += s.nodes[k].agent_up && sim_primary(&s) == &s.nodes[k] && dcs_failsafe_active(s.nodes[k].dcs);
        }
        sim_agenda_heal(&s);
        sim_heal(&s);
        expect(&s, 3 * MINUTE, sim_complete, "all there");
        sim_close(&s);
    }
    assert_true(without > effort(SEEDS)); /* a primary without the voters was seen */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_without_voters),
        cmocka_unit_test(test_faults),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
