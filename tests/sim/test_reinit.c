/* Standbys whose WAL is gone come back without an operator, and no automatic repair destroys the last good copy. */

#include "pgquorum/base/array.h"
#include "sim_check.h"
#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

enum { LONG_MS = 240000, SEEDS = 4 };

static struct sim sim;

static struct sim_node *standby(unsigned i)
{
    return &sim.nodes[(sim_primary(&sim)->index + 1 + i) % sim.nodes_nr];
}

static void remove_wal(struct sim_node *n)
{
    n->pg.data.removed_lsn = n->pg.data.wal.lsn;
}

/* The first `absent` standbys are off while the primary, or every other member, removes its WAL. */
static void start(uint64_t seed, const char *patch, unsigned absent, bool everywhere)
{
    sim_init(&sim, seed, 5, 3);
    sim.trace = getenv("SIM_TRACE") != NULL;
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    assert_true(sim_configure(sim_primary(&sim), patch));
    sim_run(&sim, 5000);
    for (unsigned i = 0; i < absent; i++)
        sim_power_off(standby(i));
    sim_run(&sim, 10000);
    remove_wal(sim_primary(&sim));
    for (unsigned i = absent; everywhere && i < sim.nodes_nr - 1; i++)
        remove_wal(standby(i));
    for (unsigned i = 0; i < absent; i++)
        sim_power_on(standby(i));
}

static bool healthy_one_at_a_time(struct sim *s)
{
    unsigned cloning = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++)
        cloning += s->nodes[i].pg.facts.order == PG_ORDER_CLONE;
    assert_in_range(cloning, 0, 1);
    return sim_healthy(s);
}

static void finish(bool healthy, unsigned reinits)
{
    bool reached = sim_until(&sim, LONG_MS, healthy_one_at_a_time);

    assert_string_equal(sim.failure, "");
    assert_int_equal(reached, healthy);
    for (unsigned i = 0; i < sim.nodes_nr; i++)
        reinits -= sim.nodes[i].pg.reinits.count;
    assert_int_equal(reinits, 0);
    sim_close(&sim);
}

static void test_another_standby_has_the_wal(void **state)
{
    (void)state;
    start(1, "{\"auto_reinit_per_day\": 1}", 1, false);
    finish(true, 0);
}

static void test_wal_is_gone_everywhere(void **state)
{
    static const char *const patches[SEEDS] = {
        "{\"auto_reinit_per_day\": 1}",
        "{\"auto_reinit_per_day\": 1, \"synchronous_mode\": true}",
        "{\"auto_reinit_per_day\": 1, \"synchronous_mode\": \"quorum\"}",
        "{\"auto_reinit_per_day\": 1, \"synchronous_mode\": \"quorum\", \"synchronous_mode_strict\": true}",
    };

    (void)state;
    for (unsigned i = 0; i < SEEDS; i++) {
        start(i + 1, patches[i], 2, true);
        finish(true, 2);
    }
}

static void test_not_without_the_setting(void **state)
{
    (void)state;
    start(1, "{\"auto_reinit_per_day\": 0}", 1, true);
    finish(false, 0);
}

/* At each base backup, the simulator checks that usable data is not deleted too early (S66). */
static void test_old_data_is_deleted_first_only_beside_another_standby(void **state)
{
    (void)state;
    for (unsigned alone = 0; alone <= 1; alone++) {
        start(1, "{\"auto_reinit_per_day\": 1}", 1, true);
        standby(0)->pg.one_directory = true;
        for (unsigned i = 1; alone && i < sim.nodes_nr - 1; i++)
            standby(i)->config.tags.nostream = true;
        finish(!alone, !alone);
    }
}

/* The member has the file, and must be rewound to a primary that has lost it. The other standbys have `others`. */
static struct sim_node *rewind_to_loss(bool noticed, bool room, enum sim_file others)
{
    struct sim_node *old;

    start(1, "{\"auto_reinit_per_day\": 1}", 0, false);
    old = sim_primary(&sim);
    sim_power_off(old);
    old->pg.data.flush_lsn = old->pg.data.replay_lsn = old->pg.data.wal.lsn += 10 * SIM_PG_RECORD;
    old->pg.one_directory = !room;
    assert_true(sim_until(&sim, LONG_MS, sim_writable));
    for (unsigned i = 0; i < sim.nodes_nr - 1; i++) {
        if (standby(i) != old)
            standby(i)->pg.data.file = others;
    }
    assert_true(sim_lose_file(sim_primary(&sim), noticed));
    sim_run(&sim, 5000);
    sim_power_on(old);
    sim_run(&sim, 30000);
    assert_string_equal(sim.failure, "");
    return old;
}

static void test_rewind_keeps_a_lost_file(void **state)
{
    (void)state;
    assert_true(rewind_to_loss(false, true, SIM_FILE_PRESENT)->pg.files.kept);
    finish(true, 0);
}

static void test_without_room_only_beside_a_clean_standby(void **state)
{
    struct sim_node *old;

    (void)state;
    assert_int_equal(rewind_to_loss(false, false, SIM_FILE_PRESENT)->pg.data.file, SIM_FILE_LOST);
    finish(true, 0);
    old = rewind_to_loss(false, false, SIM_FILE_MISSED);
    assert_int_equal(old->pg.data.file, SIM_FILE_PRESENT);
    old->pg.one_directory = false;
    finish(true, 0);
}

static void test_only_reinit_copies_an_incomplete_primary(void **state)
{
    struct sim_node *old = rewind_to_loss(true, true, SIM_FILE_MISSED);

    (void)state;
    assert_int_equal(agent_reason_code(old->agent), REASON_source_damaged);
    assert_int_equal(agent_reinitialize(old->agent, false, false, (char[ERRMSG_LEN]){0}), 0);
    assert_true(sim_until(&sim, LONG_MS, healthy_one_at_a_time));
    assert_true(old->pg.files.kept);
    finish(true, 0);
}

static void test_reinit_without_room_needs_force(void **state)
{
    struct sim_node *old = rewind_to_loss(true, false, SIM_FILE_MISSED);

    (void)state;
    assert_int_equal(agent_reinitialize(old->agent, false, false, (char[ERRMSG_LEN]){0}), 0);
    sim_run(&sim, 30000);
    assert_int_equal(old->pg.data.file, SIM_FILE_PRESENT);
    assert_true(agent_reinitialize_dropped(old->agent));
    assert_string_not_equal(agent_reinitialize_refusal(old->agent), "");
    assert_int_equal(agent_reinitialize(old->agent, true, false, (char[ERRMSG_LEN]){0}), 0);
    finish(true, 0);
}

static bool nothing_is_kept(struct sim *s)
{
    return !ANY_OF(s->nodes, s->nodes_nr, n, n->damage.kept);
}

static void test_base_backup_keeps_old_data_until_a_scrub(void **state)
{
    (void)state;
    start(1, "{\"auto_reinit_per_day\": 1, \"scrub_every\": 0, \"auto_heal\": false}", 1, true);
    assert_true(sim_lose_file(sim_primary(&sim), false));
    assert_true(sim_until(&sim, LONG_MS, sim_healthy));
    assert_true(sim_until(&sim, LONG_MS, nothing_is_kept));
    assert_int_equal(standby(0)->damage.scrubs, 1);
    assert_true(standby(0)->pg.files.kept);
    finish(true, 1);
}

static bool somebody_clones(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (s->nodes[i].pg.facts.order == PG_ORDER_CLONE)
            return true;
    }
    return false;
}

/* The simulator checks at every step that no acknowledged commit is lost, and that its last copy stays (S3, S17). */
static void test_primary_is_lost_meanwhile(void **state)
{
    struct sim_node *primary;

    (void)state;
    start(1, "{\"auto_reinit_per_day\": 1, \"synchronous_mode\": \"quorum\"}", 1, true);
    primary = sim_primary(&sim);
    assert_true(sim_until(&sim, LONG_MS, somebody_clones));
    sim_power_off(primary);
    sim_run(&sim, 20000);
    assert_true(sim_writable(&sim));
    sim_power_on(primary);
    finish(true, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_another_standby_has_the_wal),
        cmocka_unit_test(test_wal_is_gone_everywhere),
        cmocka_unit_test(test_not_without_the_setting),
        cmocka_unit_test(test_old_data_is_deleted_first_only_beside_another_standby),
        cmocka_unit_test(test_rewind_keeps_a_lost_file),
        cmocka_unit_test(test_without_room_only_beside_a_clean_standby),
        cmocka_unit_test(test_only_reinit_copies_an_incomplete_primary),
        cmocka_unit_test(test_reinit_without_room_needs_force),
        cmocka_unit_test(test_base_backup_keeps_old_data_until_a_scrub),
        cmocka_unit_test(test_primary_is_lost_meanwhile),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
