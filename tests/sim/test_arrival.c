/* Standbys whose agents report, but whose WAL does not arrive (S71, L21). */

#include "sim_check.h"
#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum {
    SEEDS = 3,
    STALLED_MS = 10000,
    SLACK_MS = 4000,
    SENDER_TIMEOUT_MS = 60000,
    LONG_MS = 150000, /* the receiver reconnects twice */
};

static const char *const modes[] = {"{\"synchronous_mode\": true}", "{\"synchronous_mode\": \"quorum\"}"};
enum { MODES = sizeof(modes) / sizeof(modes[0]) };

static struct sim sim;
static struct sim_node *primary, *first, *second; /* commits wait for `first`, or for either */
static uint64_t written_lsn;

static bool awaited(const struct sim_node *node)
{
    return sim_sync_priority(&primary->pg.sync, node->name) > 0;
}

static void start(unsigned run, bool strict)
{
    sim_init(&sim, 1 + run / MODES, 3, 3);
    sim.trace = getenv("SIM_TRACE") != NULL;
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    primary = sim_primary(&sim);
    assert_true(sim_configure(primary, modes[run % MODES]));
    sim_run(&sim, 5000);
    assert_true(!strict || sim_configure(primary, "{\"synchronous_mode_strict\": true}"));
    sim_run(&sim, 1000);
    first = &sim.nodes[(primary->index + 1) % 3];
    first = awaited(first) ? first : &sim.nodes[(primary->index + 2) % 3];
    second = &sim.nodes[3 - primary->index - first->index];
}

static void finish(void)
{
    sim_heal(&sim);
    sim_until(&sim, LONG_MS, sim_healthy);
    assert_string_equal(sim.failure, "");
    assert_true(sim_healthy(&sim));
    sim_close(&sim);
}

static bool acknowledges(struct sim *s)
{
    (void)s;
    return primary->pg.ack_lsn > written_lsn;
}

static bool awaits_first(struct sim *s)
{
    (void)s;
    return awaited(first);
}

static bool awaits_anybody(struct sim *s)
{
    (void)s;
    return primary->pg.sync.need > 0;
}

static bool has_new_primary(struct sim *s)
{
    return sim_primary(s) != NULL && sim_primary(s) != primary;
}

static const struct member_status *status(void)
{
    struct agent_member members[MEMBERS_MAX];
    unsigned n = agent_members(second->agent, members, MEMBERS_MAX);

    for (unsigned i = 0; i < n; i++) {
        if (strcmp(members[i].name, primary->name) == 0)
            return members[i].status;
    }
    fail_msg("no member %s", primary->name);
    return NULL;
}

static void lose_wal(struct sim_node *node)
{
    node->pg.wal_vanishes = true;
    written_lsn = primary->pg.data.wal.lsn;
}

/* The simulator's clients check that the failover loses nothing. */
static void test_another_standby_takes_its_place(void **state)
{
    (void)state;
    for (unsigned run = 0; run < MODES * SEEDS; run++) {
        start(run, run / MODES == 1);
        lose_wal(first);
        sim_run(&sim, STALLED_MS - 1000);
        assert_true(awaited(first));
        sim_run(&sim, SLACK_MS + 1000);
        assert_true(acknowledges(&sim) && !awaited(first) && awaited(second));
        assert_false(sim_until(&sim, LONG_MS, awaits_first));
        assert_non_null(strstr(status()->stalled, first->name));
        assert_string_equal(status()->commits_await, "");
        sim_power_off(primary);
        assert_true(sim_until(&sim, LONG_MS, has_new_primary));
        assert_ptr_equal(sim_primary(&sim), second);
        finish();
    }
}

/* They are cut off a moment apart. */
static void test_the_last_standby_stays_until_the_timeout(void **state)
{
    (void)state;
    for (unsigned run = 0; run < MODES * SEEDS; run++) {
        start(run, false);
        lose_wal(first);
        sim_run(&sim, 2000);
        lose_wal(second);
        sim_run(&sim, STALLED_MS + SLACK_MS);
        assert_true(awaited(first));
        assert_non_null(strstr(status()->commits_await, first->name));
        assert_false(sim_until(&sim, SENDER_TIMEOUT_MS - STALLED_MS - 2 * SLACK_MS, acknowledges));
        assert_true(sim_until(&sim, 3 * SLACK_MS, acknowledges));
        assert_false(sim_until(&sim, LONG_MS, awaits_anybody));
        first->pg.wal_vanishes = false;
        assert_true(sim_until(&sim, LONG_MS, awaits_first));
        finish();
    }
}

static void test_strict_mode_waits_for_good(void **state)
{
    (void)state;
    for (unsigned run = 0; run < MODES; run++) {
        start(run, true);
        lose_wal(first);
        lose_wal(second);
        assert_false(sim_until(&sim, LONG_MS, acknowledges));
        assert_string_not_equal(status()->commits_await, "");
        second->pg.wal_vanishes = false;
        assert_true(sim_until(&sim, SLACK_MS, acknowledges));
        finish();
    }
}

static void test_a_slow_standby_is_not_stalled(void **state)
{
    (void)state;
    start(0, false);
    first->pg.link_rate = SIM_PG_RECORD * 1000 / (STALLED_MS / 2);
    for (unsigned ms = 0; ms < LONG_MS; ms += 1000) {
        sim_run(&sim, 1000);
        assert_true(awaited(first));
        assert_null(status()->stalled);
    }
    assert_true(first->pg.data.flush_lsn < primary->pg.data.flush_lsn);
    finish();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_another_standby_takes_its_place),
        cmocka_unit_test(test_the_last_standby_stays_until_the_timeout),
        cmocka_unit_test(test_strict_mode_waits_for_good),
        cmocka_unit_test(test_a_slow_standby_is_not_stalled),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
