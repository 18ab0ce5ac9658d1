#include "sim.h"

#include "pgquorum/raft/peer.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* A node's work for a change of primary grows at most linearly with the members. Each decision reads every member, so
 * the number of decisions must not grow at all; messages may. The bytes are only shown: they grow a little faster,
 * since each status lists the slots of all members. */

enum {
    MINUTE = 60000,
    VOTERS = 7,
    SEEDS = 6, /* the messages of one change vary by a fifth */
    WINDOW_MS = 1000
};

struct work_done {
    uint64_t decisions, messages, bytes, entries;
};

static struct sim world;
static struct work_done done[SIM_NODES_MAX];

/* The labels are those of the linker's --wrap. */
typedef int send_function(struct peers *p, uint64_t to, enum frame_kind kind, enum frame_class cls, const void *bytes,
                          size_t len);
void real_run(struct agent *a) __asm__("__real_agent_run");
void counted_run(struct agent *a) __asm__("__wrap_agent_run");
send_function real_send __asm__("__real_peers_send");
send_function counted_send __asm__("__wrap_peers_send");

void counted_run(struct agent *a)
{
    for (unsigned i = 0; i < world.nodes_nr; i++)
        done[i].decisions += world.nodes[i].agent == a;
    real_run(a);
}

/* Counted at the receiver. */
int counted_send(struct peers *p, uint64_t to, enum frame_kind kind, enum frame_class cls, const void *bytes,
                 size_t len)
{
    for (unsigned i = 0; i < world.nodes_nr; i++) {
        if (world.nodes[i].dcs != NULL && dcs_identity(world.nodes[i].dcs)->id == to) {
            done[i].messages++;
            done[i].bytes += len;
        }
    }
    return real_send(p, to, kind, cls, bytes, len);
}

static void expect(bool (*condition)(struct sim *s), const char *what)
{
    if (!sim_until(&world, MINUTE, condition))
        fail_msg("%u members: %s", world.nodes_nr, world.failure[0] != 0 ? world.failure : what);
}

static bool all_synchronous(struct sim *s)
{
    return sim_healthy(s) && dcs_state(sim_primary(s)->dcs)->sync.standbys_nr == s->nodes_nr - 1;
}

static bool lock_is_free(struct sim *s)
{
    return dcs_state(sim_candidate(s)->dcs)->lock.phase != LOCK_HELD;
}

static void settle(void)
{
    expect(all_synchronous, "not all became synchronous standbys");
    sim_run(&world, 1000);
}

static void open_cluster(unsigned members, uint64_t seed)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.nodes = members;
    setup.nonvoters = (1u << members) - (1u << VOTERS);
    setup.sync_mode = SYNC_QUORUM;
    setup.jitter_ms = 20; /* statuses that arrive in the same millisecond cost one decision anyway */
    sim_open(&world, &setup);
    world.trace = getenv("SIM_TRACE") != NULL;
}

/* Adds the work of the busiest node in the second after the change has begun. */
static void measure(bool planned, struct work_done *sum)
{
    struct work_done most = {0};
    struct sim_node *old, *other;

    settle();
    old = sim_primary(&world);
    other = &world.nodes[(old->index + 1) % world.nodes_nr];
    if (planned) {
        assert_true(sim_switchover(&world, ""));
    } else {
        sim_power_off(old);
        expect(lock_is_free, "the lock was not revoked");
    }
    memset(done, 0, sizeof(done));
    most.entries = dcs_state(other->dcs)->index;
    sim_run(&world, WINDOW_MS);
    most.entries = dcs_state(other->dcs)->index - most.entries;
    for (const struct work_done *one = done; one < done + world.nodes_nr; one++) {
        most.decisions = one->decisions > most.decisions ? one->decisions : most.decisions;
        most.messages = one->messages > most.messages ? one->messages : most.messages;
        most.bytes = one->bytes > most.bytes ? one->bytes : most.bytes;
    }
    print_message("%u members: %" PRIu64 " decisions, %" PRIu64 " messages, %" PRIu64 " bytes, %" PRIu64 " entries\n",
                  world.nodes_nr, most.decisions, most.messages, most.bytes, most.entries);
    assert_string_equal(world.failure, "");
    assert_true(sim_primary(&world) != NULL && sim_primary(&world) != old);
    sum->decisions += most.decisions;
    sum->messages += most.messages;
    sum->entries += most.entries;
}

/* The standbys notice a crash before the primary's agent, so only their next, unchanged answers count. The agent waits
 * 150 ms for those, and would then choose its successor without the late ones. */
static void expect_answers_after_a_crash(void)
{
    struct sim_node *old;
    unsigned waited_ms = 0;

    settle();
    old = sim_primary(&world);
    sim_freeze_agent(old, 100);
    sim_kill_postgres(old);
    for (unsigned ms = 0; ms < WINDOW_MS / 2; ms++) {
        sim_run(&world, 1);
        waited_ms += strcmp(agent_self(old->agent)->reason_code, "crash_awaits_positions") == 0;
    }
    print_message("%u members: waited %u ms for their positions\n", world.nodes_nr, waited_ms);
    assert_in_range(waited_ms, 1, 145);
}

/* One cluster of each size goes through all changes, since forming it is the slow part. */
static void test_work_is_linear(void **state)
{
    struct work_done few[2] = {0}, many[2] = {0};

    (void)state;
    for (unsigned members = 10; members <= 30; members += 20) {
        struct work_done *work = members == 10 ? few : many;

        for (uint64_t seed = 1; seed <= SEEDS; seed++) {
            open_cluster(members, seed);
            measure(true, &work[0]);
            expect_answers_after_a_crash();
            measure(false, &work[1]);
            sim_close(&world);
        }
    }
    for (unsigned i = 0; i < 2; i++) {
        assert_in_range(many[i].decisions, 1, few[i].decisions);
        assert_in_range(many[i].messages, 1, few[i].messages * 29 / 9);
        assert_in_range(many[i].entries, 1, 3 * few[i].entries);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_work_is_linear)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
