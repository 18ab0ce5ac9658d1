#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

/* Command format 2 enters the log only when every member has recorded that it knows it. */

enum { MINUTE = 60000, SNAPSHOT_VERSION_AT = 4 };

static struct sim world;

/* The state machine rejects it (there is no such epoch), but its bytes are of format 2. */
static const struct command newer = {.type = COMMAND_TTL_LOWER, .ttl = {.epoch = 999, .ttl_ms = 1000}};

static void record_format(struct sim_node *n, uint32_t format)
{
    const struct state_member *m = state_find_member(dcs_state(n->dcs), n->name);
    struct command c = {.type = COMMAND_MEMBER,
                        .member = {.node_id = m->node_id, .incarnation = m->incarnation, .format_max = format}};

    snprintf(c.member.name, sizeof(c.member.name), "%s", m->name);
    snprintf(c.member.raft_addr, sizeof(c.member.raft_addr), "%s", m->raft_addr);
    snprintf(c.member.conn_url, sizeof(c.member.conn_url), "%s", m->conn_url);
    dcs_set_member(n->dcs, &c);
    sim_touch(n);
}

static void keep_outcome(void *ctx, int err, uint64_t index, const char *reason)
{
    (void)index;
    (void)reason;
    *(int *)ctx = err;
}

static void assert_format(struct sim *s, uint32_t format, uint8_t snapshot_version)
{
    assert_string_equal(s->failure, "");
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct state *state = dcs_state(s->nodes[i].dcs);
        struct state restored;
        struct buf snapshot;

        assert_int_equal(state->cluster.format, format);
        buf_init(&snapshot, FRAME_LEN_MAX);
        state_snapshot(state, &snapshot);
        assert_int_equal(snapshot.bytes[SNAPSHOT_VERSION_AT], snapshot_version);
        state_init(&restored);
        assert_int_equal(state_restore(&restored, snapshot.bytes, snapshot.len), 0);
        assert_int_equal(state_digest(&restored), state_digest(state));
        state_close(&restored);
        buf_close(&snapshot);
    }
}

static void test_every_member_must_know_the_format(void **unused)
{
    struct sim *s = &world;
    char why_not[REASON_LEN];
    int outcome = 0;

    (void)unused;
    sim_init(s, 1, 3, 3);
    assert_true(sim_until(s, MINUTE, sim_complete));
    sim_add_node(s, false);
    assert_true(sim_until(s, MINUTE, sim_complete));
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        record_format(&s->nodes[i], 1);
        sim_run(s, 2000);
        assert_false(dcs_supports(s->nodes[0].dcs, newer.type, why_not));
        assert_non_null(strstr(why_not, s->nodes[i].name));
        assert_int_equal(dcs_propose(s->nodes[0].dcs, &newer, 1000, keep_outcome, &outcome), ERR_NEWER);
        record_format(&s->nodes[i], 2);
        sim_run(s, 2000);
    }
    assert_format(s, 1, 10); /* an upgrade alone changes nothing */

    assert_int_equal(dcs_propose(s->nodes[3].dcs, &newer, 1000, keep_outcome, &outcome), 0);
    sim_touch(&s->nodes[3]);
    sim_run(s, 2000);
    assert_int_equal(outcome, ERR_REJECTED);
    assert_format(s, 2, 11);
    sim_close(s);
}

/* The proposer saw every member at format 2, but an admission is ahead of its command in the log. */
static void test_admission_in_flight_holds_the_format_back(void **unused)
{
    const struct command admit = {.type = COMMAND_ADMIT,
                                  .admit = {.name = "older", .raft_addr = "older:7008", .incarnation = 77}};
    struct sim *s = &world;
    struct sim_node *leader;
    int admitted = ERR_UNKNOWN, outcome = 0;

    (void)unused;
    sim_init(s, 2, 3, 3);
    assert_true(sim_until(s, MINUTE, sim_complete));
    sim_run(s, 2000);
    leader = sim_raft_leader(s);
    assert_int_equal(dcs_propose(leader->dcs, &admit, 1000, keep_outcome, &admitted), 0);
    assert_int_equal(dcs_propose(leader->dcs, &newer, 1000, keep_outcome, &outcome), 0);
    sim_touch(leader);
    sim_run(s, 2000);
    assert_int_equal(admitted, 0);
    assert_int_equal(outcome, ERR_TIMEOUT);
    assert_format(s, 1, 10);
    sim_close(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_every_member_must_know_the_format),
                                       cmocka_unit_test(test_admission_in_flight_holds_the_format_back)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
