#include "sim.h"

#include "pgquorum/peer.h"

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

enum { MINUTE = 60000, VOTERS = 7, WINDOW_MS = 1000 };

struct work_done {
    uint64_t decisions, messages, bytes;
};

static struct sim world;
static struct work_done done[SIM_NODES_MAX];

void __real_agent_run(struct agent *a);
void __wrap_agent_run(struct agent *a);
int __real_peers_send(struct peers *p, uint64_t to, enum frame_kind kind, enum frame_class cls, const void *bytes,
                      size_t len);
int __wrap_peers_send(struct peers *p, uint64_t to, enum frame_kind kind, enum frame_class cls, const void *bytes,
                      size_t len);

void __wrap_agent_run(struct agent *a)
{
    for (unsigned i = 0; i < world.nodes_nr; i++)
        done[i].decisions += world.nodes[i].agent == a;
    __real_agent_run(a);
}

/* Counted at the receiver. */
int __wrap_peers_send(struct peers *p, uint64_t to, enum frame_kind kind, enum frame_class cls, const void *bytes,
                      size_t len)
{
    for (unsigned i = 0; i < world.nodes_nr; i++) {
        if (world.nodes[i].dcs != NULL && dcs_identity(world.nodes[i].dcs)->id == to) {
            done[i].messages++;
            done[i].bytes += len;
        }
    }
    return __real_peers_send(p, to, kind, cls, bytes, len);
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

/* Of the busiest node in the second after the change has begun. */
static struct work_done measure(unsigned members, bool planned, uint64_t *ret_entries)
{
    struct work_done most = {0};
    struct sim_setup setup;
    struct sim_node *old, *other;

    sim_setup_default(&setup);
    setup.nodes = members;
    setup.nonvoters = (1u << members) - (1u << VOTERS);
    setup.sync_mode = SYNC_QUORUM;
    setup.jitter_ms = 20; /* statuses that arrive in the same millisecond cost one decision anyway */
    sim_open(&world, &setup);
    expect(all_synchronous, "not all became synchronous standbys");
    sim_run(&world, 2000);
    world.trace = getenv("SIM_TRACE") != NULL;
    old = sim_primary(&world);
    other = &world.nodes[(old->index + 1) % members];
    if (planned) {
        assert_true(sim_switchover(&world, ""));
    } else {
        sim_power_off(old);
        expect(lock_is_free, "the lock was not revoked");
    }
    memset(done, 0, sizeof(done));
    *ret_entries = dcs_state(other->dcs)->index;
    sim_run(&world, WINDOW_MS);
    *ret_entries = dcs_state(other->dcs)->index - *ret_entries;
    for (const struct work_done *one = done; one < done + members; one++) {
        most.decisions = one->decisions > most.decisions ? one->decisions : most.decisions;
        most.messages = one->messages > most.messages ? one->messages : most.messages;
        most.bytes = one->bytes > most.bytes ? one->bytes : most.bytes;
    }
    print_message("%u members: %" PRIu64 " decisions, %" PRIu64 " messages, %" PRIu64 " bytes, %" PRIu64 " entries\n",
                  members, most.decisions, most.messages, most.bytes, *ret_entries);
    assert_string_equal(world.failure, "");
    assert_true(sim_primary(&world) != NULL && sim_primary(&world) != old);
    sim_close(&world);
    return most;
}

static void expect_linear(bool planned)
{
    uint64_t few_entries, many_entries;
    struct work_done few = measure(10, planned, &few_entries), many = measure(30, planned, &many_entries);

    assert_in_range(many.decisions, 1, few.decisions);
    assert_in_range(many.messages, 1, few.messages * 29 / 9);
    assert_in_range(many_entries, 1, 3 * few_entries);
}

static void test_switchover(void **state)
{
    (void)state;
    expect_linear(true);
}

static void test_failover(void **state)
{
    (void)state;
    expect_linear(false);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_switchover), cmocka_unit_test(test_failover)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
