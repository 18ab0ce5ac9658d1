#include "raft/engine/engine_configuration.h"
#include "engine_rig.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void assert_sound(const struct rig *r)
{
    if (r->violation[0] != 0)
        fail_msg("%s", r->violation);
    assert_int_equal(r->forgot, 0); /* these disks keep what they have synced */
    for (unsigned i = 0; i < r->nodes_nr; i++) {
        if (r->nodes[i].failed != 0)
            fail_msg("node %u stopped: %s", i, r->nodes[i].errmsg);
    }
}

/* Every acknowledged proposal stands where it was said to stand; no callback ran twice. */
static void assert_proposals(const struct rig *r)
{
    for (unsigned i = 0; i < r->proposals_nr; i++) {
        const struct rig_proposal *p = &r->proposals[i];

        assert_true(p->callbacks <= 1);
        if (p->callbacks == 1 && p->err == 0)
            assert_true(r->applied_hash[p->index] != 0);
        if (p->callbacks == 1 && p->err != 0)
            assert_int_equal(p->err, ERR_UNKNOWN);
    }
}

/* All members of the newest configuration have applied the same. */
static void assert_converged(const struct rig *r)
{
    int leader = rig_leader(r);
    const struct engine_configuration *c;

    assert_true(leader >= 0);
    c = engine_applied_configuration(r->nodes[leader].engine);
    for (unsigned i = 0; i < c->n; i++) {
        const struct rig_node *n = &r->nodes[c->servers[i].id - 1];

        if (c->servers[i].role == ENGINE_SPARE)
            continue;
        assert_int_equal(n->applied, r->nodes[leader].applied);
        assert_true(n->digest == r->nodes[leader].digest);
        assert_int_equal(engine_applied_configuration(n->engine)->index, c->index);
        assert_int_equal(engine_latest_configuration(n->engine)->index, c->index);
    }
}

static void end(struct rig *r)
{
    assert_sound(r);
    assert_proposals(r);
    rig_free(r);
}

/* ---- ordinary life ---- */

static void test_elect_and_commit(void **state)
{
    struct rig *r = rig_new(1, 3);
    int leader;

    (void)state;
    r->check_durable = true;
    rig_found(r, 3);
    assert_int_equal(engine_state(r->nodes[0].engine), ENGINE_UNAVAILABLE);
    leader = rig_wait_leader(r, 5000);
    assert_true(leader >= 0);
    for (unsigned i = 0; i < 50; i++)
        assert_true(rig_commit(r, 1000));
    rig_run(r, 200);
    assert_converged(r);
    for (unsigned i = 0; i < 3; i++) {
        assert_int_equal(engine_leader_id(r->nodes[i].engine), leader + 1);
        assert_true(engine_contact_ms(r->nodes[i].engine) + 2 * RIG_HEARTBEAT_MS > r->now_ms);
    }
    assert_int_equal(rig_propose(r, ((unsigned)leader + 1) % 3, 8), -1);
    end(r);
}

static void test_idle_writes_nothing(void **state)
{
    struct rig *r = rig_new(2, 3);
    uint64_t written[3], steps;

    (void)state;
    rig_found(r, 3);
    assert_true(rig_wait_leader(r, 5000) >= 0);
    rig_run(r, 1000);
    for (unsigned i = 0; i < 3; i++)
        written[i] = storage_bytes_written(r->nodes[i].storage);
    steps = r->steps;
    rig_run(r, 10000);
    for (unsigned i = 0; i < 3; i++)
        assert_int_equal(storage_bytes_written(r->nodes[i].storage), written[i]);
    /* exact timers: the leader's heartbeats only */
    assert_true(r->steps - steps < 3 * 10000 / RIG_HEARTBEAT_MS);
    end(r);
}

/* Latency of single proposals in an idle cluster is disk + network + disk, never a heartbeat. */
static void test_latency(void **state)
{
    struct rig *r = rig_new(3, 3);
    int leader;

    (void)state;
    rig_found(r, 3);
    leader = rig_wait_leader(r, 5000);
    for (unsigned i = 0; i < 100; i++) {
        uint64_t from_ms;
        int number;

        rig_run(r, 100 + rig_random(r, 300));
        from_ms = r->now_ms;
        number = rig_propose(r, (unsigned)leader, 8);
        assert_true(number >= 0);
        while (r->proposals[number].callbacks == 0)
            rig_run(r, 1);
        assert_true(r->now_ms - from_ms <= 6);
    }
    end(r);
}

static void test_restart_keeps_everything(void **state)
{
    struct rig *r = rig_new(4, 3);

    (void)state;
    r->snapshot_threshold = 20;
    r->snapshot_trailing = 5;
    rig_found(r, 3);
    for (unsigned round = 0; round < 5; round++) {
        for (unsigned i = 0; i < 30; i++)
            assert_true(rig_commit(r, 5000));
        for (unsigned i = 0; i < 3; i++)
            rig_crash(r, i, CRASH_LOSE);
        for (unsigned i = 0; i < 3; i++) {
            rig_start(r, i, NULL);
            assert_int_equal(engine_start_last_index(r->nodes[i].engine),
                             engine_last_index(r->nodes[i].engine));
        }
    }
    assert_true(rig_commit(r, 5000));
    rig_run(r, 500);
    assert_converged(r);
    assert_true(r->nodes[0].restores > 0);
    end(r);
}

/* A later binary understands what this one does not: nothing may be applied, or stored, on a state that lacks it. */
static void test_what_cannot_be_applied_stops_the_node(void **state)
{
    struct rig *r = rig_new(6, 3);
    struct rig_node *n = &r->nodes[2];
    uint64_t index;

    (void)state;
    r->snapshot_threshold = 20;
    rig_found(r, 3);
    for (unsigned i = 0; i < 18; i++)
        assert_true(rig_commit(r, 5000));
    rig_run(r, 300);
    n->too_new = index = n->applied + 1;
    for (unsigned i = 0; i < 30; i++)
        assert_true(rig_commit(r, 5000));
    rig_run(r, 300);
    assert_int_equal(n->failed, ERR_NEWER);
    assert_int_equal(n->applied, index - 1);
    rig_crash(r, 2, CRASH_LOSE);
    n->failed = 0;
    n->too_new = 0;
    rig_start(r, 2, NULL);
    assert_true(n->applied < index);
    rig_run(r, 3000);
    assert_converged(r);
    end(r);
}

static void test_lagging_follower_gets_snapshot(void **state)
{
    struct rig *r = rig_new(5, 3);

    (void)state;
    r->snapshot_threshold = 20;
    r->snapshot_trailing = 5;
    rig_found(r, 3);
    assert_true(rig_commit(r, 5000));
    rig_crash(r, 2, CRASH_LOSE);
    for (unsigned i = 0; i < 100; i++)
        assert_true(rig_commit(r, 5000));
    rig_start(r, 2, NULL);
    rig_run(r, 3000);
    assert_true(r->nodes[2].restores > 0);
    assert_converged(r);
    for (unsigned i = 0; i < 30; i++)
        assert_true(rig_commit(r, 5000));
    rig_run(r, 300);
    assert_converged(r);
    end(r);
}

/* A vote and a term are durable before the answer leaves; so is an entry before the leader sends
 * it. */
static void test_stalled_disk_says_nothing(void **state)
{
    struct rig *r = rig_new(6, 3);
    int leader;
    uint64_t applied;

    (void)state;
    rig_found(r, 3);
    leader = rig_wait_leader(r, 5000);
    rig_run(r, 100);
    applied = r->nodes[(leader + 1) % 3].applied;
    r->nodes[leader].stalled = true;
    assert_true(rig_propose(r, (unsigned)leader, 8) >= 0);
    rig_run(r, 200);
    assert_int_equal(engine_last_index(r->nodes[(leader + 1) % 3].engine), applied);
    /* a leader whose disk hangs is replaced by the others */
    rig_run(r, 3000);
    assert_true(rig_leader(r) >= 0);
    assert_int_not_equal(rig_leader(r), leader);
    assert_true(rig_commit(r, 3000));
    r->nodes[leader].stalled = false;
    rig_run(r, 1000);
    assert_converged(r);
    assert_int_equal(r->proposals[0].err, ERR_UNKNOWN);
    assert_int_equal(r->proposals[0].callbacks, 1);
    end(r);
}

/* Leadership is lost, the entry commits all the same: its callback said "unknown", once. */
static void test_unknown_once(void **state)
{
    struct rig *r = rig_new(7, 3);
    int leader, number;

    (void)state;
    rig_found(r, 3);
    leader = rig_wait_leader(r, 5000);
    number = rig_propose(r, (unsigned)leader, 8);
    assert_true(number >= 0);
    rig_run(r, 3); /* written and sent */
    for (unsigned i = 0; i < 3; i++)
        r->blocked[i][leader] = true; /* nothing comes back */
    rig_run(r, 1000);
    assert_int_equal(r->proposals[number].callbacks, 1);
    assert_int_equal(r->proposals[number].err, ERR_UNKNOWN);
    rig_heal(r);
    assert_true(rig_commit(r, 3000));
    rig_run(r, 500);
    assert_int_equal(r->proposals[number].callbacks, 1);
    assert_converged(r);
    end(r);
}

static void test_transfer(void **state)
{
    struct rig *r = rig_new(8, 3);
    unsigned leader, next;
    uint64_t from_ms;

    (void)state;
    rig_found(r, 3);
    leader = (unsigned)rig_wait_leader(r, 5000);
    rig_run(r, 200);
    next = (leader + 1) % 3;
    assert_int_equal(engine_transfer(r->nodes[next].engine, leader + 1), ERR_NOTLEADER);
    assert_int_equal(engine_transfer(r->nodes[leader].engine, 77), ERR_INVALID);
    from_ms = r->now_ms;
    engine_run(r->nodes[leader].engine);
    assert_true(engine_due_ms(r->nodes[leader].engine) > from_ms);
    assert_int_equal(engine_transfer(r->nodes[leader].engine, next + 1), 0);
    assert_int_equal(engine_due_ms(r->nodes[leader].engine), 0); /* what a call leaves to be sent */
    while (rig_leader(r) != (int)next && r->now_ms < from_ms + 1000)
        rig_run(r, 1);
    assert_true(r->now_ms - from_ms < 30);
    assert_true(rig_commit(r, 1000));
    end(r);
}

/* ---- membership ---- */

static struct engine_configuration with_role(const struct rig *r, unsigned leader, unsigned node,
                                             enum engine_role role)
{
    struct engine_configuration c = *engine_latest_configuration(r->nodes[leader].engine);
    unsigned at = 0;

    while (at < c.n && c.servers[at].id != r->nodes[node].id)
        at++;
    if (at == c.n) {
        c.servers[c.n].id = r->nodes[node].id;
        memcpy(c.servers[c.n].address, r->nodes[node].address, ADDR_LEN);
        c.n++;
    }
    c.servers[at].role = role;
    return c;
}

static struct engine_configuration without(const struct rig *r, unsigned leader, unsigned node)
{
    struct engine_configuration c = *engine_latest_configuration(r->nodes[leader].engine);

    for (unsigned i = 0; i < c.n; i++) {
        if (c.servers[i].id != r->nodes[node].id)
            continue;
        memmove(c.servers + i, c.servers + i + 1, (c.n - i - 1) * sizeof c.servers[0]);
        c.n--;
        break;
    }
    return c;
}

static void change_now(struct rig *r, struct engine_configuration c)
{
    unsigned done = r->changes_done;
    int leader = rig_wait_leader(r, 5000);

    assert_int_equal(rig_change(r, (unsigned)leader, &c), 0);
    for (unsigned i = 0; i < 1000 && r->changes_done == done; i++)
        rig_run(r, 10);
    assert_int_equal(r->changes_done, done + 1);
}

static void test_grow_and_shrink(void **state)
{
    struct rig *r = rig_new(9, 4);
    struct engine_configuration first = rig_configuration(r, 1, 1), c;
    unsigned leader;

    (void)state;
    r->snapshot_threshold = 20;
    r->snapshot_trailing = 5;
    rig_start(r, 0, &first);
    for (unsigned i = 0; i < 60; i++)
        assert_true(rig_commit(r, 1000));
    for (unsigned i = 1; i < 4; i++) {
        rig_start(r, i, NULL);
        leader = (unsigned)rig_wait_leader(r, 5000);
        c = with_role(r, leader, i, ENGINE_VOTER); /* not at once */
        assert_int_equal(rig_change(r, leader, &c), ERR_INVALID);
        change_now(r, with_role(r, leader, i, ENGINE_SPARE));
        change_now(r, with_role(r, leader, i, ENGINE_VOTER));
        assert_true(rig_commit(r, 1000));
    }
    rig_run(r, 200);
    assert_converged(r);
    leader = (unsigned)rig_wait_leader(r, 5000);
    change_now(r, with_role(r, leader, (leader + 1) % 4, ENGINE_STANDBY));
    change_now(r, with_role(r, leader, (leader + 1) % 4, ENGINE_VOTER));
    change_now(r, without(r, leader, (leader + 1) % 4));
    /* itself: hands over first, its successor does it */
    c = without(r, leader, leader);
    assert_int_equal(rig_change(r, leader, &c), ERR_BUSY);
    rig_run(r, 500);
    assert_int_not_equal(rig_leader(r), leader);
    change_now(r, c);
    assert_true(rig_commit(r, 5000));
    end(r);
}

static void test_change_refused(void **state)
{
    struct rig *r = rig_new(10, 3);
    struct engine_configuration c;
    unsigned leader;

    (void)state;
    rig_found(r, 3);
    leader = (unsigned)rig_wait_leader(r, 5000);
    rig_run(r, 100);
    c = with_role(r, leader, 0, ENGINE_STANDBY);
    c.servers[1].role = ENGINE_STANDBY; /* two at once */
    assert_int_equal(rig_change(r, leader, &c), ERR_INVALID);
    c = *engine_latest_configuration(r->nodes[leader].engine);
    assert_int_equal(rig_change(r, leader, &c), ERR_INVALID); /* none */
    {
        struct engine_server first = c.servers[0];

        c.servers[0] = c.servers[1];
        c.servers[1] = first; /* order */
        assert_int_equal(rig_change(r, leader, &c), ERR_INVALID);
    }
    c = *engine_latest_configuration(r->nodes[leader].engine);
    memcpy(c.servers[0].address, c.servers[1].address, ADDR_LEN); /* duplicate */
    assert_int_equal(rig_change(r, leader, &c), ERR_INVALID);
    c = with_role(r, leader, (leader + 1) % 3, ENGINE_STANDBY);
    assert_int_equal(rig_change(r, (leader + 1) % 3, &c), ERR_NOTLEADER);
    assert_int_equal(rig_change(r, leader, &c), 0);
    c = with_role(r, leader, (leader + 1) % 3, ENGINE_SPARE);
    assert_int_equal(rig_change(r, leader, &c), ERR_BUSY); /* one at a time */
    rig_run(r, 100);
    assert_int_equal(r->changes_done, 1);
    /* an address alone is a legal change */
    c = *engine_latest_configuration(r->nodes[leader].engine);
    memcpy(c.servers[(leader + 1) % 3].address, "moved:1", 8);
    assert_int_equal(rig_change(r, leader, &c), 0);
    end(r);
}

static void test_promotion_of_dead_server_ends(void **state)
{
    struct rig *r = rig_new(11, 4);
    struct engine_configuration first = rig_configuration(r, 3, 3), c;
    int leader;

    (void)state;
    for (unsigned i = 0; i < 3; i++)
        rig_start(r, i, &first);
    leader = rig_wait_leader(r, 5000);
    change_now(r, with_role(r, (unsigned)leader, 3, ENGINE_SPARE));
    c = with_role(r, (unsigned)leader, 3, ENGINE_VOTER);
    assert_int_equal(rig_change(r, (unsigned)leader, &c), 0);
    rig_run(r, 20000);
    assert_int_equal(r->changes_ended, 2);
    assert_int_equal(r->changes_done, 1);
    assert_true(rig_commit(r, 1000));
    end(r);
}

/* ---- disk ---- */

static void test_disk_error_stops_the_node(void **state)
{
    struct rig *r = rig_new(12, 3);
    int leader;

    (void)state;
    rig_found(r, 3);
    leader = rig_wait_leader(r, 5000);
    fake_fs_fail(r->nodes[leader].fs, FAKE_SYNC, 0, EIO);
    assert_true(rig_propose(r, (unsigned)leader, 8) >= 0);
    rig_run(r, 100);
    assert_int_equal(r->nodes[leader].failed, ERR_IO);
    assert_non_null(strstr(r->nodes[leader].errmsg, "node"));
    assert_int_equal(r->proposals[0].err, ERR_UNKNOWN);
    assert_int_equal(engine_state(r->nodes[leader].engine), ENGINE_UNAVAILABLE);
    assert_int_equal(rig_propose(r, (unsigned)leader, 8), -1);
    assert_true(engine_due_ms(r->nodes[leader].engine) == UINT64_MAX);
    assert_true(rig_commit(r, 5000)); /* the others go on */
    r->nodes[leader].failed = 0;
    end(r);
}

static void test_full_disk_is_survived(void **state)
{
    struct rig *r = rig_new(13, 3);
    struct rig_node *n = &r->nodes[0];

    (void)state;
    r->snapshot_threshold = 10;
    r->snapshot_trailing = 5;
    rig_found(r, 3);
    assert_true(rig_commit(r, 5000));
    fake_fs_capacity(n->fs, fake_fs_used(n->fs));
    for (unsigned i = 0; i < 30; i++)
        assert_true(rig_commit(r, 5000));
    rig_run(r, 100);
    assert_sound(r);
    assert_false(storage_has_space(n->storage));
    fake_fs_capacity(n->fs, UINT64_MAX);
    rig_run(r, 1500); /* the engine pokes every second */
    assert_true(storage_has_space(n->storage));
    for (unsigned i = 0; i < 20; i++)
        assert_true(rig_commit(r, 5000));
    rig_run(r, 200);
    assert_converged(r);
    end(r);
}

/* ---- everything at once ---- */

static int random_change(struct rig *r, unsigned leader)
{
    unsigned node = (unsigned)rig_random(r, r->nodes_nr);
    const struct engine_configuration *c = engine_latest_configuration(r->nodes[leader].engine);
    const struct engine_server *server = engine_configuration_find(c, node + 1);
    struct engine_configuration next;

    if (server == NULL)
        next = with_role(r, leader, node, rig_random(r, 2) ? ENGINE_SPARE : ENGINE_STANDBY);
    else if (rig_random(r, 4) == 0 && c->n > 2)
        next = without(r, leader, node);
    else
        next = with_role(r, leader, node, (enum engine_role)rig_random(r, 3));
    return rig_change(r, leader, &next);
}

static void random_event(struct rig *r, bool membership)
{
    unsigned node = (unsigned)rig_random(r, r->nodes_nr);
    struct rig_node *n = &r->nodes[node];
    int leader = rig_leader(r);

    switch (rig_random(r, 16)) {
    case 0:
        if (n->engine != NULL)
            rig_crash(r, node, rig_random(r, 4) == 0 ? CRASH_LOSE : CRASH_SECTORS);
        break;
    case 1:
    case 2:
        if (n->engine == NULL)
            rig_start(r, node, &r->first);
        break;
    case 3:
        rig_isolate(r, node, true);
        break;
    case 4:
        r->blocked[node][rig_random(r, r->nodes_nr)] = true; /* one direction */
        break;
    case 5:
        rig_heal(r);
        r->loss_percent = (unsigned)rig_random(r, 3) * 10;
        break;
    case 6:
        n->stalled = !n->stalled;
        break;
    case 7:
        if (leader >= 0 && membership)
            random_change(r, (unsigned)leader);
        break;
    case 8:
        if (leader >= 0 && rig_random(r, 3) == 0)
            engine_transfer(r->nodes[leader].engine, node + 1);
        break;
    default:
        if (leader >= 0) {
            for (uint64_t i = rig_random(r, 12); i > 0; i--)
                rig_propose(r, (unsigned)leader, 4 + rig_random(r, 200));
        }
    }
}

/* For people: what the nodes are about. */
static void describe(const struct rig *r)
{
    for (unsigned i = 0; i < r->nodes_nr; i++) {
        const struct engine *e = r->nodes[i].engine;
        const struct engine_configuration *c;

        if (e == NULL)
            continue;
        c = engine_latest_configuration(e);
        print_message("node %u: state %d, term %llu, leader %llu, last %llu, commit %llu, applied "
                      "%llu; membership %llu:",
                      i + 1, (int)engine_state(e), (unsigned long long)engine_term(e),
                      (unsigned long long)engine_leader_id(e),
                      (unsigned long long)engine_last_index(e),
                      (unsigned long long)engine_commit_index(e),
                      (unsigned long long)engine_applied_index(e), (unsigned long long)c->index);
        for (unsigned j = 0; j < c->n; j++)
            print_message(" %llu=%d", (unsigned long long)c->servers[j].id,
                          (int)c->servers[j].role);
        print_message("\n");
    }
}

static bool converged(const struct rig *r)
{
    int leader = rig_leader(r);
    const struct engine_configuration *c;

    if (leader < 0)
        return false;
    c = engine_applied_configuration(r->nodes[leader].engine);
    for (unsigned i = 0; i < c->n; i++) {
        const struct rig_node *n = &r->nodes[c->servers[i].id - 1];

        if (c->servers[i].role != ENGINE_SPARE && n->applied != r->nodes[leader].applied)
            return false;
    }
    return true;
}

static void random_run(uint64_t seed, bool membership)
{
    unsigned nodes = 3 + (unsigned)(seed % 3);
    struct rig *r = rig_new(seed, nodes);

    r->snapshot_threshold = 10 + (unsigned)rig_random(r, 40);
    r->snapshot_trailing = 1 + (unsigned)rig_random(r, 20);
    r->disk_ms = 1 + (unsigned)rig_random(r, 20);
    r->delay_ms = 1 + (unsigned)rig_random(r, 20);
    rig_found(r, nodes > 3 && rig_random(r, 2) == 0 ? 3 : nodes);
    for (unsigned i = 0; i < 300; i++) {
        rig_run(r, rig_random(r, 120));
        random_event(r, membership);
        if (r->violation[0] != 0)
            break;
    }
    rig_heal(r);
    for (unsigned i = 0; i < nodes; i++) {
        if (r->nodes[i].engine == NULL)
            rig_start(r, i, &r->first);
    }
    if (r->violation[0] == 0 && !rig_commit(r, 30000)) {
        describe(r);
        fail_msg("seed %llu: nothing commits after healing", (unsigned long long)seed);
    }
    rig_run(r, 3000);
    if (r->violation[0] == 0 && !converged(r)) {
        describe(r);
        fail_msg("seed %llu: nodes lag after healing", (unsigned long long)seed);
    }
    if (r->violation[0] != 0)
        fail_msg("seed %llu: %s", (unsigned long long)seed, r->violation);
    for (unsigned i = 0; i < nodes; i++) {
        if (r->nodes[i].failed != 0)
            fail_msg("seed %llu: node %u stopped: %s", (unsigned long long)seed, i,
                     r->nodes[i].errmsg);
    }
    assert_converged(r);
    end(r);
}

/* ENGINE_SEEDS=n runs n seeds; ENGINE_SEED=s only that one. */
static uint64_t rounds(void)
{
    const char *text = getenv("ENGINE_SEEDS");

    return text == NULL ? 60 : strtoull(text, NULL, 10);
}

enum { MEMBERSHIP_SEEDS = 100000 };

static void test_random_faults(void **state)
{
    const char *only = getenv("ENGINE_SEED");

    (void)state;
    for (uint64_t seed = 1; seed <= rounds() && only == NULL; seed++)
        random_run(seed, false);
    if (only != NULL && strtoull(only, NULL, 10) <= MEMBERSHIP_SEEDS)
        random_run(strtoull(only, NULL, 10), false);
}

static void test_random_membership(void **state)
{
    const char *only = getenv("ENGINE_SEED");

    (void)state;
    for (uint64_t seed = 1; seed <= rounds() && only == NULL; seed++)
        random_run(MEMBERSHIP_SEEDS + seed, true);
    if (only != NULL && strtoull(only, NULL, 10) > MEMBERSHIP_SEEDS)
        random_run(strtoull(only, NULL, 10), true);
}

/* Same seed, same everything. */
static void test_deterministic(void **state)
{
    uint64_t digests[2];

    (void)state;
    for (unsigned round = 0; round < 2; round++) {
        struct rig *r = rig_new(77, 5);

        r->snapshot_threshold = 15;
        r->snapshot_trailing = 5;
        rig_found(r, 5);
        for (unsigned i = 0; i < 200; i++) {
            rig_run(r, rig_random(r, 100));
            random_event(r, true);
        }
        digests[round] = r->now_ms ^ r->random ^ r->steps;
        for (unsigned i = 0; i < 5; i++)
            digests[round] = digests[round] * 31 + r->nodes[i].digest + r->nodes[i].applied;
        rig_free(r);
    }
    assert_true(digests[0] == digests[1]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_elect_and_commit),
        cmocka_unit_test(test_idle_writes_nothing),
        cmocka_unit_test(test_latency),
        cmocka_unit_test(test_restart_keeps_everything),
        cmocka_unit_test(test_what_cannot_be_applied_stops_the_node),
        cmocka_unit_test(test_lagging_follower_gets_snapshot),
        cmocka_unit_test(test_stalled_disk_says_nothing),
        cmocka_unit_test(test_unknown_once),
        cmocka_unit_test(test_transfer),
        cmocka_unit_test(test_grow_and_shrink),
        cmocka_unit_test(test_change_refused),
        cmocka_unit_test(test_promotion_of_dead_server_ends),
        cmocka_unit_test(test_disk_error_stops_the_node),
        cmocka_unit_test(test_full_disk_is_survived),
        cmocka_unit_test(test_random_faults),
        cmocka_unit_test(test_random_membership),
        cmocka_unit_test(test_deterministic),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
