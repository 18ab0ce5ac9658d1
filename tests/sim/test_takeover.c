/* A takeover of a lost site, or of the lost primary of two hosts, and their return (S85, S86, L27). */

#include "sim_check.h"
#include "sim_members.h"
#include "sim_sites.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum {
    SEEDS = 3,
    BOOT_MS = 30000,
    SOON_MS = 20000,
    LONG_MS = 120000,
};

/* In each, the first half of the nodes is the old side. */
static const char *const layouts[] = {"..", "eeww", "eeewww"};

static struct sim sim;
static struct sim_node *taker;
static unsigned old_nr;

static void expect(uint64_t limit_ms, bool (*condition)(struct sim *s))
{
    bool holds = sim_until(&sim, limit_ms, condition);

    assert_string_equal(sim.failure, "");
    assert_true(holds);
}

static bool first_leads(struct sim *s)
{
    return sim_healthy(s) && sim_primary(s)->index < old_nr && sim_voters(s) == old_nr;
}

static void each_layout(void (*story)(void))
{
    for (uint64_t seed = 0; seed < SEEDS * sizeof(layouts) / sizeof(layouts[0]); seed++) {
        const char *layout = layouts[seed / SEEDS];
        struct sim_setup setup;

        sim_setup_default(&setup);
        setup.seed = seed + 1;
        setup.ttl_ms = 3000;
        setup.grown = true;
        sim_setup_sites(&setup, layout, layout[0] == '.' ? SITES_LABELS : SITES_STANDBY);
        sim_open(&sim, &setup);
        sim.trace = getenv("SIM_TRACE") != NULL;
        old_nr = setup.nodes / 2;
        taker = &sim.nodes[old_nr];
        expect(LONG_MS, sim_healthy);
        assert_true(sim_configure(sim_primary(&sim), "{\"vote_follows_primary\": true, \"boot_timeout\": 30}"));
        expect(LONG_MS, first_leads);
        sim_run(&sim, 3000);
        story();
        assert_string_equal(sim.failure, "");
        sim_close(&sim);
    }
}

static void cut(bool blocked)
{
    for (unsigned i = 0; i < old_nr; i++) {
        for (unsigned k = old_nr; k < sim.nodes_nr; k++) {
            fake_block(&sim.world, i, k, blocked);
            fake_block(&sim.world, k, i, blocked);
        }
    }
}

static bool survivors_follow(struct sim *s)
{
    for (struct sim_node *n = s->nodes + old_nr; n < s->nodes + s->nodes_nr; n++) {
        if (n != taker && !sim_follows(n, taker))
            return false;
    }
    return sim_pg_accepts(&taker->pg);
}

static void take_over(void)
{
    sim_run(&sim, 5000);
    for (struct sim_node *n = taker + 1; n < sim.nodes + sim.nodes_nr; n++) {
        if (sim_pg_pos(&n->pg).lsn > sim_pg_pos(&taker->pg).lsn)
            taker = n;
    }
    sim_take_over(taker);
    expect(SOON_MS, survivors_follow);
}

static bool keeps(const struct sim_node *n)
{
    return n->pg.salvaged_epoch != 0;
}

static void expect_all_to_rejoin(void)
{
    expect(LONG_MS, sim_healthy);
    assert_ptr_equal(sim_primary(&sim), taker);
}

static bool old_side_open(struct sim *s)
{
    for (struct sim_node *n = s->nodes; n < s->nodes + old_nr; n++) {
        if (sim_pg_accepts(&n->pg))
            return true;
    }
    return false;
}

static void expect_old_side_to_keep(void)
{
    expect_all_to_rejoin();
    for (struct sim_node *n = sim.nodes; n < sim.nodes + old_nr; n++)
        assert_true(keeps(n));
}

static bool first_waits_for_room(struct sim *s)
{
    return s->nodes->agent_up && agent_reason_code(s->nodes->agent) == REASON_salvage_failed &&
           !sim_pg_lives(&s->nodes->pg);
}

static void return_without_room(void)
{
    sim_pg_fault(&sim.nodes->pg, SIM_PG_DATA_FULL, LONG_MS / 2);
    cut(false);
    expect(LONG_MS, first_waits_for_room);
}

static void cut_off(void)
{
    struct sim_node *first = sim.nodes;
    struct sim_pos before;

    cut(true);
    take_over();
    assert_true(old_side_open(&sim));
    return_without_room();
    before = sim_pg_pos(&first->pg);
    sim_power_off(first);
    sim_power_on(first);
    expect(SOON_MS, first_waits_for_room);
    (void)sim_request(taker, REQUEST_FAILOVER, "", first->name); /* it fails, and gives nothing up */
    sim_run(&sim, SOON_MS);
    assert_int_equal(sim_pg_pos(&first->pg).branch, before.branch);
    expect_old_side_to_keep();
}

static void test_cut_off_side_stops_and_keeps_its_commits(void **state)
{
    (void)state;
    each_layout(cut_off);
}

/* As `raft reseed` does: on every other seed before the member has heard of the takeover. */
static void reseeded(void)
{
    cut(true);
    take_over();
    if (sim.setup.seed % 2 == 0)
        return_without_room();
    for (struct sim_node *n = sim.nodes; n < sim.nodes + old_nr; n++)
        sim_new_disk(n, false);
    cut(false);
    for (struct sim_node *n = sim.nodes; n < sim.nodes + old_nr; n++) {
        sim_tell_addresses(n);
        sim_power_on(n);
    }
    expect_old_side_to_keep();
}

static void test_reseeded_member_keeps_its_commits(void **state)
{
    (void)state;
    each_layout(reseeded);
}

/* The agent first starts beside an empty mount point, and takes a base backup into it. */
static void unmounted(void)
{
    struct sim_node *first = sim.nodes;
    struct sim_data volume;

    cut(true);
    take_over();
    sim_power_off(first);
    volume = first->pg.data;
    first->pg.data = (struct sim_data){.kind = PG_DATA_EMPTY};
    cut(false);
    sim_power_on(first);
    expect_all_to_rejoin();
    sim_power_off(first);
    first->pg.data = volume;
    sim_power_on(first);
    expect_old_side_to_keep();
}

static void test_data_that_is_mounted_late_keeps_its_commits(void **state)
{
    (void)state;
    each_layout(unmounted);
}

/* The link needs longer than the hosts. */
static void restarted(void)
{
    for (struct sim_node *n = sim.nodes; n < sim.nodes + old_nr; n++) {
        sim_power_off(n);
    }
    take_over();
    cut(true);
    for (struct sim_node *n = sim.nodes; n < sim.nodes + old_nr; n++) {
        sim_power_on(n);
    }
    assert_false(sim_until(&sim, BOOT_MS - 10000, old_side_open));
    cut(false);
    assert_false(sim_until(&sim, BOOT_MS, old_side_open));
    expect_all_to_rejoin();
}

static void test_restarted_side_asks_first(void **state)
{
    (void)state;
    each_layout(restarted);
}

/* The old side has gone on for a while without the other, and so does not wait for it at its next boot (S283). */
static void lose_contact(void)
{
    cut(true);
    sim_run(&sim, BOOT_MS + SOON_MS);
}

static void alone(void)
{
    lose_contact();
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++)
        sim_power_off(n);
    for (struct sim_node *n = sim.nodes; n < sim.nodes + old_nr; n++) {
        sim_power_on(n);
    }
    expect(BOOT_MS + SOON_MS, old_side_open);
}

static void test_restarted_side_opens_without_an_answer(void **state)
{
    (void)state;
    each_layout(alone);
}

static void reboot_old_side(void)
{
    for (struct sim_node *n = sim.nodes; n < sim.nodes + old_nr; n++)
        sim_power_off(n);
    for (struct sim_node *n = sim.nodes; n < sim.nodes + old_nr; n++)
        sim_power_on(n);
}

/* S283. An earlier outage of the link must not count, nor one that begins just before the hosts are lost. */
static void following(void)
{
    if (old_nr == 1)
        return; /* this pair is asynchronous */
    lose_contact();
    cut(false);
    expect(LONG_MS, sim_healthy);
    sim_run(&sim, SOON_MS);
    cut(true);
    sim_run(&sim, 5000);
    reboot_old_side();
    assert_false(sim_until(&sim, LONG_MS, old_side_open));
    if (sim.setup.seed % 2 == 0)
        cut(false);
    else
        assert_true(sim_request(&sim.nodes[0], REQUEST_FAILOVER, "", sim.nodes[0].name));
    expect(SOON_MS, old_side_open);
}

static void test_a_site_that_was_following_is_awaited(void **state)
{
    (void)state;
    each_layout(following);
}

static void late_contact(void)
{
    lose_contact();
    for (struct sim_node *n = sim.nodes; n < sim.nodes + old_nr; n++)
        sim_power_off(n);
    take_over();
    cut(true);
    for (struct sim_node *n = sim.nodes; n < sim.nodes + old_nr; n++)
        sim_power_on(n);
    expect(BOOT_MS + SOON_MS, old_side_open);
    sim_run(&sim, SOON_MS);
    cut(false);
    expect_old_side_to_keep();
}

static void test_commits_without_an_answer_are_kept(void **state)
{
    (void)state;
    each_layout(late_contact);
}

/* Each node loses power at some moment of its rejoining, or of taking over. */
static void interrupted(void)
{
    for (struct sim_node *n = sim.nodes; n < sim.nodes + old_nr; n++) {
        sim_power_off(n);
    }
    sim_run(&sim, 5000);
    sim_take_over(taker);
    for (unsigned i = 0; i < 4 * sim.nodes_nr; i++) {
        struct sim_node *n = &sim.nodes[sim.nodes_nr - 1 - i % sim.nodes_nr];

        sim_power_on(n);
        sim_run(&sim, sim_draw(&sim, SIM_STREAM_FAULT, 1500));
        if (n != taker || !sim_pg_accepts(&n->pg)) {
            sim_power_off(n);
            sim_power_on(n);
        }
    }
    expect(LONG_MS, sim_writable);
    taker = sim_primary(&sim);
    expect_all_to_rejoin();
}

static void test_power_cuts_during_a_takeover(void **state)
{
    (void)state;
    each_layout(interrupted);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_cut_off_side_stops_and_keeps_its_commits),
        cmocka_unit_test(test_reseeded_member_keeps_its_commits),
        cmocka_unit_test(test_data_that_is_mounted_late_keeps_its_commits),
        cmocka_unit_test(test_restarted_side_asks_first),
        cmocka_unit_test(test_restarted_side_opens_without_an_answer),
        cmocka_unit_test(test_a_site_that_was_following_is_awaited),
        cmocka_unit_test(test_commits_without_an_answer_are_kept),
        cmocka_unit_test(test_power_cuts_during_a_takeover),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
