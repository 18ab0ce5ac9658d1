#include "effort.h"
#include "sim_check.h"
#include "sim_fault.h"
#include "sim_members.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* S26, mixed binaries: a command of the next format is in the log while some nodes do not know it. No release has such
 * a format yet. The linker leads state_apply() here, where nodes that are not `outdated` read it as the present one. */

enum { SEEDS = 40, FAULTS = 10, MINUTE = 60000 };

static struct sim world; /* for the wrapper, which is given nothing but a state */

void __real_state_apply(struct state *s, uint64_t index, const void *bytes, size_t len, struct state_result *ret);
void __wrap_state_apply(struct state *s, uint64_t index, const void *bytes, size_t len, struct state_result *ret);

void __wrap_state_apply(struct state *s, uint64_t index, const void *bytes, size_t len, struct state_result *ret)
{
    uint8_t *known = test_malloc(len);

    memcpy(known, bytes, len);
    for (unsigned i = 0; i < world.nodes_nr; i++) {
        if (world.nodes[i].dcs != NULL && dcs_state(world.nodes[i].dcs) == s && !world.nodes[i].outdated)
            known[0] = (uint8_t)command_format(command_type_of(known, len));
    }
    __real_state_apply(s, index, known, len, ret);
    test_free(known);
}

static void expect(struct sim *s, bool held, const char *what)
{
    if (s->failure[0] != 0 || !held)
        fail_msg("seed %" PRIu64 " at %" PRIu64 " ms: %s", s->setup.seed, s->world.now_ms,
                 s->failure[0] != 0 ? s->failure : what);
}

static void ignored(void *ctx, int err, uint64_t index)
{
    (void)ctx;
    (void)err;
    (void)index;
}

/* Its index in the log. */
static uint64_t propose_newer(struct sim_node *leader)
{
    struct engine *engine = (struct engine *)(uintptr_t)dcs_engine(leader->dcs);
    struct buf bytes;

    buf_init(&bytes, COMMAND_LEN_MAX);
    command_encode(&(struct command){.type = COMMAND_NOOP}, &bytes);
    bytes.bytes[0] = COMMAND_FORMAT + 1;
    assert_int_equal(engine_propose(engine, bytes.bytes, bytes.len, ignored, NULL), 0);
    buf_close(&bytes);
    sim_touch(leader);
    return engine_last_index(engine);
}

static void run_mixed(struct sim *s, uint64_t ms, uint64_t index)
{
    for (uint64_t end_ms = s->world.now_ms + ms; sim_step(s, end_ms);) {
        for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++)
            expect(s, !n->outdated || !n->agent_up || dcs_state(n->dcs)->index < index, "S26: a command was skipped");
    }
}

static bool newer_one_leads(struct sim *s)
{
    return sim_primary(s) != NULL && !sim_primary(s)->outdated;
}

static void test_outdated_nodes_stop_and_catch_up(void **state)
{
    static const enum sim_fault faults[] = {SIM_FAULT_POWER, SIM_FAULT_ISOLATE, SIM_FAULT_KILL_AGENT, SIM_FAULT_FREEZE};
    struct sim *s = &world;
    unsigned primaries = 0, majorities = 0;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        unsigned outdated = 0;
        uint64_t index;

        sim_init(s, seed, seed % 2 == 0 ? 3 : 5, 3);
        s->trace = getenv("SIM_TRACE") != NULL;
        expect(s, sim_until(s, MINUTE, sim_complete), "no first cluster");
        for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
            n->outdated = n != sim_raft_leader(s) && sim_draw(s, SIM_STREAM_FAULT, 2) == 0;
            outdated += n->outdated;
        }
        primaries += sim_primary(s)->outdated;
        index = propose_newer(sim_raft_leader(s));
        for (unsigned i = 0; i < FAULTS; i++) {
            struct sim_item item = {.fault = faults[sim_draw(s, SIM_STREAM_FAULT, sizeof(faults) / sizeof(faults[0]))]};

            run_mixed(s, 100 + sim_draw(s, SIM_STREAM_FAULT, 5000), index);
            item.target = (unsigned)sim_draw(s, SIM_STREAM_FAULT, s->nodes_nr);
            item.ms = 1 + sim_draw(s, SIM_STREAM_FAULT, 5000);
            sim_fault_apply(s, &item);
        }
        sim_agenda_heal(s);
        run_mixed(s, 10000, index);
        expect(s, sim_primary(s) == NULL || newer_one_leads(s), "S26: an outdated node serves as the primary");
        if (2 * outdated < s->nodes_nr)
            expect(s, sim_until(s, MINUTE, newer_one_leads), "L3: the newer majority has no primary");
        else
            majorities++;
        for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
            if (n->outdated)
                sim_kill_agent(n);
            n->outdated = false;
            sim_start_agent(n);
        }
        sim_run(s, MINUTE);
        sim_check_audit(s);
        sim_clients_audit(s);
        expect(s, sim_complete(s), "L2: not all are back after the upgrade");
        sim_close(s);
    }
    assert_true(primaries > 0);
    assert_in_range(majorities, 1, effort(SEEDS) - 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_outdated_nodes_stop_and_catch_up)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
