#include "raft/membership/formation.h"

#include "pgquorum/raft/cluster_identity.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

static const char *const partners[] = {"127.0.0.1:7009", "127.0.0.1:7010"};
static const struct founding automatic = {.automatic = true};

static void first(struct formation *f)
{
    char errmsg[ERRMSG_LEN];

    assert_int_equal(formation_init(f, "/service", "demo", "127.0.0.1:7008", partners, 2, errmsg), 0);
}

static void test_every_node_derives_the_same(void **state)
{
    static const char *const others[] = {"127.0.0.1:7010", "127.0.0.1:7008"};
    struct formation a, b;
    struct engine_configuration x, y;
    char errmsg[ERRMSG_LEN];

    (void)state;
    first(&a);
    assert_int_equal(formation_init(&b, "/service", "demo", "127.0.0.1:7009", others, 2, errmsg), 0);
    formation_configuration(&a, &x);
    formation_configuration(&b, &y);
    assert_int_equal(x.n, 3);
    assert_memory_equal(&x, &y, sizeof(x));
    assert_memory_equal(a.list_digest, b.list_digest, sizeof(a.list_digest));
    assert_int_not_equal(a.self_id, b.self_id);
    assert_int_equal(formation_init(&b, "/service", "other", "127.0.0.1:7009", others, 2, errmsg), 0);
    assert_memory_not_equal(a.list_digest, b.list_digest, sizeof(a.list_digest));
}

static void test_wrong_lists(void **state)
{
    static const char *const twice[] = {"127.0.0.1:7009", "127.0.0.1:7008"};
    static const char *const bad[] = {"127.0.0.1"};
    struct formation f;
    char errmsg[ERRMSG_LEN];

    (void)state;
    assert_int_equal(formation_init(&f, "/s", "demo", "127.0.0.1:7008", twice, 2, errmsg), ERR_INVALID);
    assert_non_null(strstr(errmsg, "twice"));
    assert_int_equal(formation_init(&f, "/s", "demo", "127.0.0.1:7008", bad, 1, errmsg), ERR_INVALID);
    assert_non_null(strstr(errmsg, "host:port"));
}

/* Unanimous: one node that was not seen stops the formation, unless an established one accepts us. */
static void test_unanimous(void **state)
{
    struct formation f;
    struct identity id = {.incarnation = 5};
    struct peer_info peers[2];
    char waiting[REASON_LEN];
    unsigned n = 0;

    (void)state;
    first(&f);
    memset(peers, 0, sizeof(peers));
    for (unsigned i = 0; i < f.n; i++) {
        if (f.nodes[i].id == f.self_id)
            continue;
        peers[n].id = f.nodes[i].id;
        peers[n].incarnation = 10 + n;
        peers[n].connected = peers[n].fresh = true;
        n++;
    }
    assert_true(formation_ready(&f, &automatic, peers, 2, &id, waiting));
    assert_int_equal(id.founders_nr, 3);
    peers[1].connected = false;
    assert_false(formation_ready(&f, &automatic, peers, 2, &id, waiting));
    assert_non_null(strstr(waiting, "127.0.0.1:70"));
    assert_false(formation_ready(&f, &automatic, peers, 1, &id, waiting));
    peers[0].fresh = false; /* it formed with us and lets us in: we only start later */
    assert_true(formation_ready(&f, &automatic, peers, 2, &id, waiting));
}

static void test_single_node_forms_at_once(void **state)
{
    struct formation f;
    struct identity id = {.incarnation = 5};
    char waiting[REASON_LEN], errmsg[ERRMSG_LEN];

    (void)state;
    assert_int_equal(formation_init(&f, "/s", "demo", "127.0.0.1:7008", NULL, 0, errmsg), 0);
    assert_true(formation_ready(&f, &automatic, NULL, 0, &id, waiting));
}

static void connect_fresh(const struct formation *f, struct peer_info peers[2])
{
    unsigned n = 0;

    for (unsigned i = 0; i < f->n; i++) {
        if (f->nodes[i].id != f->self_id)
            peers[n++] = (struct peer_info){.id = f->nodes[i].id, .incarnation = 16u << i, .connected = true, .fresh = true};
    }
}

static void test_each_bootstrap_has_its_own_id(void **state)
{
    struct identity id = {.incarnation = 5}, again = {.incarnation = 6};
    struct peer_info peers[2];
    char waiting[REASON_LEN];
    struct formation f;

    (void)state;
    first(&f);
    connect_fresh(&f, peers);
    assert_true(formation_ready(&f, &automatic, peers, 2, &id, waiting));
    assert_true(formation_ready(&f, &automatic, peers, 2, &again, waiting));
    assert_memory_not_equal(id.cluster_id, again.cluster_id, CLUSTER_ID_LEN);
    assert_true(cluster_id_is_unique(id.cluster_id) && cluster_id_has_list(id.cluster_id, f.list_digest));

    peers[0].connected = peers[1].fresh = false; /* a late founder has not seen every incarnation */
    peers[1].joined = true;
    memcpy(peers[1].cluster_id, id.cluster_id, CLUSTER_ID_LEN);
    assert_true(formation_ready(&f, &automatic, peers, 2, &again, waiting));
    assert_memory_equal(again.cluster_id, id.cluster_id, CLUSTER_ID_LEN);
}

static void test_who_may_form_a_cluster(void **state)
{
    static const struct {
        struct founding founding;
        bool alone, together;
    } cases[] = {
        {{.automatic = true}, true, true},
        {{.automatic = true, .answered = "n2"}, false, true},
        {{.automatic = true, .answered = "n2", .has_data = true}, false, true},
        {{.automatic = true, .answered = "n2", .initial_primary = true}, false, true},
        {{.permit = true}, true, true},
        {{.permit = true, .answered = "n2"}, false, true},
        {{.automatic = false}, false, false},
        {{.initial_primary = true}, false, false},
        {{.has_data = true}, false, true},
        {{.restores = true}, false, true},
        {{.has_data = true, .initial_primary = true, .answered = "n2"}, true, true},
        {{.restores = true, .initial_primary = true}, true, true},
    };
    char waiting[REASON_LEN], errmsg[ERRMSG_LEN];
    struct identity id = {.incarnation = 5};
    struct formation one, three;
    struct peer_info peers[2];

    (void)state;
    assert_int_equal(formation_init(&one, "/s", "demo", "127.0.0.1:7008", NULL, 0, errmsg), 0);
    first(&three);
    connect_fresh(&three, peers);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_int_equal(formation_ready(&one, &cases[i].founding, NULL, 0, &id, waiting), cases[i].alone);
        assert_int_equal(strstr(waiting, "waiting to be admitted") == NULL, cases[i].alone);
        assert_true(strlen(waiting) < REASON_LEN - 1);
        assert_int_equal(formation_ready(&three, &cases[i].founding, peers, 2, &id, waiting), cases[i].together);
    }
}

static void test_only_a_new_database_counts_as_initdb(void **state)
{
    const uint64_t second = 1900000000, low_half = 999999U << 12 | 4095;
    static struct state s;

    (void)state;
    s.config = (struct state_config){
        .version = 3, .source = CONFIG_FROM_BOOTSTRAP, .wall_us = second * 1000000 + 500000};
    assert_true(formation_ran_initdb(&automatic, &s)); /* it is still running */
    s.cluster.system_id = second << 32 | low_half;
    assert_true(formation_ran_initdb(&automatic, &s));
    assert_false(formation_ran_initdb(&(struct founding){.restores = true}, &s));
    s.cluster.system_id = (second - 1) << 32 | low_half;
    assert_false(formation_ran_initdb(&automatic, &s));

    s.cluster.system_id = second << 32 | low_half;
    s.config = (struct state_config){.version = 3, .source = CONFIG_FROM_OTHER};
    assert_false(formation_ran_initdb(&automatic, &s));
}

/* S61 */
static void test_a_container_admits_those_on_its_list(void **state)
{
    const char *list = "db-1.members.svc, db-10=10.0.0.1,db-3\n";

    (void)state;
    assert_true(formation_admits(list, "db-1") && formation_admits(list, "db-10") && formation_admits(list, "db-3"));
    assert_false(formation_admits(list, "db-2") || formation_admits(list, "db") || formation_admits(list, "members"));
    assert_false(formation_admits("", "db-1"));
    assert_true(formation_admits(NULL, "db-2"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_node_derives_the_same),
        cmocka_unit_test(test_wrong_lists),
        cmocka_unit_test(test_unanimous),
        cmocka_unit_test(test_single_node_forms_at_once),
        cmocka_unit_test(test_each_bootstrap_has_its_own_id),
        cmocka_unit_test(test_who_may_form_a_cluster),
        cmocka_unit_test(test_a_container_admits_those_on_its_list),
        cmocka_unit_test(test_only_a_new_database_counts_as_initdb),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
