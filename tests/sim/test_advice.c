/* The advice of `explain` in outages that the cluster cannot end by itself (L29, S152). ADVICE_SEEDS=N runs more
 * stories, and ADVICE_SEED=N with SIM_TRACE=1 shows one. */

#include "effort.h"
#include "pgquorum/base/array.h"
#include "sim_advice.h"
#include "sim_members.h"
#include "sim_run.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { LONG_MS = 120000, STORIES = 60, LAGGING_MS = 1500 };

static struct sim sim;
static struct sim_outage outage;

static void begin(uint64_t seed, unsigned nodes, enum sync_mode mode, bool has_backups)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.nodes = nodes;
    setup.ttl_ms = 3000;
    setup.sync_mode = mode;
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    outage = (struct sim_outage){.has_backups = has_backups};
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    sim_run(&sim, 3000);
    sim.restore.target = sim.clients.acked;
    sim_run(&sim, 1000);
}

/* The first plight is the primary's. The standbys are hit before it, so that they lack its last commits. */
static void end(const enum sim_plight *plights, unsigned plights_nr)
{
    struct sim_node *primary = sim_primary(&sim);
    uint64_t recovery_ms = sim_recovery_bound_ms(&sim);

    assert_int_equal(plights_nr, sim.nodes_nr);
    for (unsigned i = 1; i < sim.nodes_nr; i++) {
        struct sim_pg *pg = &sim.nodes[(primary->index + i) % sim.nodes_nr].pg;

        sim_pg_fault(pg, SIM_PG_RECEIVER_DIES, 0);
        pg->receiver_due_ms = sim.world.now_ms + LAGGING_MS + 100;
    }
    sim_run(&sim, LAGGING_MS);
    for (unsigned i = 0; i < plights_nr; i++)
        sim_afflict(&outage, &sim.nodes[(primary->index + i) % sim.nodes_nr], plights[i]);
    (void)sim_until(&sim, recovery_ms, sim_writable);
    sim_advice_check(&sim, &outage, recovery_ms);
    if (sim.failure[0] != '\0')
        fail_msg("seed %u: %s", (unsigned)sim.setup.seed, sim.failure);
    sim_close(&sim);
}

#define STORY(mode, has_backups, last_step, ...)         \
    do {                                                 \
        const enum sim_plight plights[] = {__VA_ARGS__}; \
        begin(1, LENGTH_OF(plights), mode, has_backups); \
        end(plights, LENGTH_OF(plights));                \
        assert_string_equal(outage.taken, last_step);    \
    } while (0)

static void test_the_last_steps(void **state)
{
    (void)state;
    STORY(SYNC_QUORUM, true, "restore", SIM_BAD_CHECKPOINT);
    STORY(SYNC_QUORUM, false, "reset_wal", SIM_BAD_CHECKPOINT);
    STORY(SYNC_QUORUM, true, "repair", SIM_PORT_TAKEN);
    STORY(SYNC_QUORUM, true, "keep_upgrade", SIM_UPGRADED_BY_HAND);
    STORY(SYNC_QUORUM, true, "restore", SIM_EMPTIED, SIM_EMPTIED, SIM_EMPTIED);
    STORY(SYNC_QUORUM, false, "start_over", SIM_EMPTIED, SIM_EMPTIED, SIM_EMPTIED);
    STORY(SYNC_QUORUM, true, "mount_data", SIM_UNMOUNTED, SIM_EMPTIED, SIM_EMPTIED);
    STORY(SYNC_QUORUM, true, "start", SIM_SWITCHED_OFF, SIM_EMPTIED, SIM_EMPTIED);
    STORY(SYNC_QUORUM, true, "start_over", SIM_LOST_FOR_GOOD, SIM_LOST_FOR_GOOD, SIM_EMPTIED);
    STORY(SYNC_QUORUM, true, "mount_data, takeover", SIM_LOST_FOR_GOOD, SIM_LOST_FOR_GOOD, SIM_UNMOUNTED);
}

static void test_any_plights(void **state)
{
    static const enum sync_mode modes[] = {SYNC_OFF, SYNC_QUORUM, SYNC_OFF, SYNC_ON};
    const char *only = getenv("ADVICE_SEED"), *many = getenv("ADVICE_SEEDS");
    uint64_t first = only != NULL ? strtoull(only, NULL, 10) : 1;
    uint64_t last = only != NULL ? first : many != NULL ? strtoull(many, NULL, 10) : effort(STORIES);

    (void)state;
    for (uint64_t seed = first; seed <= last; seed++) {
        enum sim_plight plights[3];

        begin(seed, LENGTH_OF(plights), modes[seed % LENGTH_OF(modes)], seed % 3 != 0);
        plights[0] = (enum sim_plight)(1 + sim_random(&sim, SIM_PLIGHTS - 1)); /* the primary is never well */
        for (unsigned i = 1; i < LENGTH_OF(plights); i++)
            plights[i] = (enum sim_plight)sim_random(&sim, SIM_PLIGHTS);
        end(plights, LENGTH_OF(plights));
    }
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_last_steps),
        cmocka_unit_test(test_any_plights),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
