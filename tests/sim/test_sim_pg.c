#include "sim.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* The model of PostgreSQL and its clients: that it is right about the tree of WAL and synchronous
 * waits, that its judgements fail when they must, and that clusters live through its faults. */

/* ---- WAL ---- */

static void test_tree(void **state)
{
    struct sim_wals w = {0};
    unsigned root = sim_wal_fork(&w, &(struct sim_branch){.start = 100, .timeline = 1});
    unsigned left =
        sim_wal_fork(&w, &(struct sim_branch){.parent = root, .start = 500, .timeline = 2});
    unsigned right =
        sim_wal_fork(&w, &(struct sim_branch){.parent = root, .start = 700, .timeline = 3});
    struct sim_pos a = {.branch = left, .lsn = 900}, b = {.branch = right, .lsn = 800};
    struct sim_pos common = sim_wal_common(&w, a, b);
    uint64_t lsn;

    (void)state;
    assert_int_equal(common.branch, root);
    assert_int_equal(common.lsn, 500);
    assert_true(sim_wal_has(&w, b, (struct sim_pos){.branch = root, .lsn = 700}));
    assert_false(sim_wal_has(&w, b, (struct sim_pos){.branch = root, .lsn = 701}));
    assert_false(sim_wal_has(&w, a, (struct sim_pos){.branch = root, .lsn = 700}));
    assert_false(sim_wal_has(&w, a, b));
    assert_true(sim_wal_has(&w, a, (struct sim_pos){0}));
    assert_int_equal(sim_wal_cut(&w, a, 500).branch, left);
    assert_int_equal(sim_wal_cut(&w, a, 499).branch, root);
    assert_true(sim_wal_leaves(&w, a, 1, &lsn));
    assert_int_equal(lsn, 500);
    assert_false(sim_wal_leaves(&w, b, 2, &lsn));
    assert_true(sim_wal_leaves(&w, b, 3, &lsn));
    assert_int_equal(lsn, 800);
    sim_wal_close(&w);
}

/* ---- synchronous_standby_names ---- */

static void test_sync_names(void **state)
{
    static const struct {
        const char *text;
        bool ok, any;
        unsigned need, nr;
        const char *first;
    } cases[] = {
        {"", true, false, 0, 0, ""},
        {"n1", true, false, 1, 1, "n1"},
        {"n1, n2", true, false, 1, 2, "n1"},
        {"*", true, false, 1, 1, "*"},
        {"2 (n1,n2,n3)", true, false, 2, 3, "n1"},
        {"FIRST 2 (n1, n2)", true, false, 2, 2, "n1"},
        {"ANY 1 (\"N-1\", n2)", true, true, 1, 2, "N-1"},
        {"any 2 (\"a\"\"b\",c)", true, true, 2, 2, "a\"b"},
        {"\"first\"", true, false, 1, 1, "first"},
        {"ANY (n1)", false, false, 0, 0, ""},
        {"2 (n1", false, false, 0, 0, ""},
        {"n1 n2", false, false, 0, 0, ""},
        {"0 (n1)", false, false, 0, 0, ""},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct sim_sync sync;
        bool ok = sim_sync_parse(cases[i].text, &sync);

        if (ok != cases[i].ok)
            fail_msg("'%s'", cases[i].text);
        if (!ok)
            continue;
        assert_int_equal(sync.any, cases[i].any);
        assert_int_equal(sync.need, cases[i].need);
        assert_int_equal(sync.nr, cases[i].nr);
        if (sync.nr > 0)
            assert_string_equal(sync.names[0], cases[i].first);
    }
}

static uint64_t confirmed(const char *names, unsigned n)
{
    static const struct sim_sync_sender senders[] = {{"n1", 100}, {"n2", 300}, {"n3", 200}};
    struct sim_sync sync;

    assert_true(sim_sync_parse(names, &sync));
    return sim_sync_confirmed(&sync, senders, n);
}

static void test_sync_waits(void **state)
{
    (void)state;
    assert_true(confirmed("", 3) == UINT64_MAX);
    assert_int_equal(confirmed("n2", 3), 300);
    assert_int_equal(confirmed("N3, n1", 3), 200);   /* names in any case */
    assert_int_equal(confirmed("n9, n1", 3), 100);   /* who is away is passed over ... */
    assert_int_equal(confirmed("2 (n9, n2)", 3), 0); /* ... not waited without */
    assert_int_equal(confirmed("2 (n2, n3, n1)", 3), 200);
    assert_int_equal(confirmed("ANY 1 (n1, n2, n3)", 3), 300);
    assert_int_equal(confirmed("ANY 2 (n1, n2, n3)", 3), 200);
    assert_int_equal(confirmed("ANY 3 (n1, n2, n3)", 3), 100);
    assert_int_equal(confirmed("ANY 3 (n1, n2, n3)", 2), 0);
    assert_int_equal(confirmed("*", 1), 100);
}

/* ---- judgements ---- */

static void start(struct sim *s, uint64_t seed)
{
    sim_init(s, seed, 3, 3);
    s->trace = getenv("SIM_TRACE") != NULL;
    assert_true(sim_until(s, 20000, sim_healthy));
    sim_run(s, 3000);
    assert_string_equal(s->failure, "");
    assert_int_not_equal(s->clients.acked.branch, 0);
}

static void expect_failure(struct sim *s, const char *id)
{
    if (strncmp(s->failure, id, strlen(id)) != 0)
        fail_msg("expected %s, got '%s'", id, s->failure);
    sim_close(s);
}

/* Somebody opens without the newest commits. */
static struct sim_pg *open_short(struct sim *s)
{
    struct sim_node *n = &s->nodes[(sim_primary(s)->index + 1) % 3];

    n->pg.data.wal.lsn = n->pg.data.flush_lsn = s->clients.acked.lsn - SIM_PG_RECORD;
    n->pg.epoch = 2;
    return &n->pg;
}

static bool replicated(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (sim_clients_missing(s, &s->nodes[i].pg) > 0)
            return false;
    }
    return true;
}

static void test_judges(void **state)
{
    struct sim s;
    struct sim_pg *pg;

    (void)state;
    start(&s, 1);
    sim_clients_opened(open_short(&s)); /* asynchronous: accounted for, not forbidden */
    assert_string_equal(s.failure, "");
    assert_int_equal(s.clients.lost_bytes, SIM_PG_RECORD);
    sim_close(&s);

    start(&s, 2);
    pg = open_short(&s);
    s.clients.acked_sync = s.clients.acked;
    sim_clients_opened(pg);
    expect_failure(&s, "S3");

    start(&s, 3);
    pg = open_short(&s);
    s.clients.release_epoch = 1;
    memcpy(s.clients.successor, pg->node->name, sizeof(s.clients.successor));
    sim_clients_opened(pg);
    expect_failure(&s, "S20");

    start(&s, 4);
    assert_true(sim_until(&s, 3000, replicated));
    for (unsigned i = 0; i < 3; i++)
        sim_clients_destroyed(&s.nodes[i].pg, (struct sim_pos){0}, "wiped");
    assert_string_equal(s.failure, ""); /* two others have it */
    pg = &sim_primary(&s)->pg;
    for (unsigned i = 0; i < 3; i++) {
        if (&s.nodes[i].pg != pg)
            s.nodes[i].pg.data.kind = PG_DATA_HALF;
    }
    sim_clients_destroyed(pg, (struct sim_pos){0}, "wiped");
    expect_failure(&s, "S17");

    start(&s, 5); /* a commit of an old epoch, begun after one of a newer was acknowledged */
    s.clients.acked_epoch = 9;
    sim_run(&s, 500);
    expect_failure(&s, "S1");
}

/* ---- faults ---- */

static void run_faults(uint64_t seed)
{
    struct sim s;
    static const uint64_t lengths[] = {200, 1000, 4000, 15000};

    start(&s, seed);
    for (int i = 0; i < 25 && s.failure[0] == 0; i++) {
        struct sim_node *n = &s.nodes[sim_random(&s, s.nodes_nr)], *primary = sim_primary(&s);
        enum sim_pg_fault fault =
            (enum sim_pg_fault)sim_random(&s, SIM_PG_WAL_GONE); /* none that needs an operator */

        if (primary != NULL && sim_random(&s, 2) == 0)
            n = primary;
        sim_note(&s, n, "FAULT %s", sim_pg_fault_name(fault));
        sim_pg_fault(&n->pg, fault, lengths[sim_random(&s, 4)]);
        sim_touch(n);
        sim_run(&s, sim_random(&s, 8000));
    }
    sim_heal(&s);
    if (s.failure[0] == 0 && !sim_until(&s, 120000, sim_healthy))
        sim_fail(&s, "L2: not healthy 120 s after all faults ended");
    sim_clients_audit(&s);
    for (unsigned i = 0; i < s.nodes_nr && s.failure[0] != 0; i++) {
        char line[512];

        sim_pg_describe(&s.nodes[i].pg, line, sizeof(line));
        print_message("%s: %s\n", s.nodes[i].name, line);
    }
    if (s.failure[0] != 0)
        fail_msg("seed %" PRIu64 " at %" PRIu64 " ms: %s", seed, s.world.now_ms, s.failure);
    sim_close(&s);
}

static void test_faults(void **state)
{
    const char *first = getenv("SIM_FIRST"), *many = getenv("SIM_SEEDS");
    uint64_t seed = first == NULL ? 1 : strtoull(first, NULL, 10),
             n = many == NULL ? 20 : strtoull(many, NULL, 10);

    (void)state;
    for (; n > 0; n--)
        run_faults(seed++);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_tree),       cmocka_unit_test(test_sync_names),
        cmocka_unit_test(test_sync_waits), cmocka_unit_test(test_judges),
        cmocka_unit_test(test_faults),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
