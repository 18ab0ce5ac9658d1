#include "raft/membership/formation.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

static const char *const partners[] = {"127.0.0.1:7009", "127.0.0.1:7010"};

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
    assert_memory_equal(a.cluster_id, b.cluster_id, sizeof(a.cluster_id));
    assert_int_not_equal(a.self_id, b.self_id);
    assert_int_equal(formation_init(&b, "/service", "other", "127.0.0.1:7009", others, 2, errmsg), 0);
    assert_memory_not_equal(a.cluster_id, b.cluster_id, sizeof(a.cluster_id));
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
    assert_true(formation_ready(&f, peers, 2, &id, waiting));
    assert_int_equal(id.founders_nr, 3);
    peers[1].connected = false;
    assert_false(formation_ready(&f, peers, 2, &id, waiting));
    assert_non_null(strstr(waiting, "127.0.0.1:70"));
    assert_false(formation_ready(&f, peers, 1, &id, waiting));
    peers[0].fresh = false; /* it formed with us and lets us in: we only start later */
    assert_true(formation_ready(&f, peers, 2, &id, waiting));
}

static void test_single_node_forms_at_once(void **state)
{
    struct formation f;
    struct identity id = {.incarnation = 5};
    char waiting[REASON_LEN], errmsg[ERRMSG_LEN];

    (void)state;
    assert_int_equal(formation_init(&f, "/s", "demo", "127.0.0.1:7008", NULL, 0, errmsg), 0);
    assert_true(formation_ready(&f, NULL, 0, &id, waiting));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_node_derives_the_same),
        cmocka_unit_test(test_wrong_lists),
        cmocka_unit_test(test_unanimous),
        cmocka_unit_test(test_single_node_forms_at_once),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
