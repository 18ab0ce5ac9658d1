/* Who counts for the rule that commits wait for a second copy (S280). */

#include "pgquorum/agent/policy/upstream.h"
#include "pgquorum/raft/second_copy.h"
#include "pgquorum/raft/sites.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

static struct state s;
static struct dynconf d;

static int three_hosts(void **state)
{
    static const struct state_member members[] = {
        {.name = "n1", .counts = true}, {.name = "n2", .counts = true}, {.name = "n3", .counts = true}};

    (void)state;
    s = (struct state){.members_nr = 3};
    memcpy(s.members, members, sizeof(members));
    d = (struct dynconf){.sync_mode = SYNC_QUORUM, .sync_node_count = 1};
    return 0;
}

static bool goes_alone(void)
{
    return commits_may_go_alone(&s, &d, "n1", "");
}

static void test_it_takes_two_other_members(void **state)
{
    (void)state;
    assert_false(goes_alone());
    assert_true(commits_may_go_alone(&s, &d, "n1", "n3"));
    s.members[0].counts = false; /* the primary's own tags do not matter */
    assert_false(goes_alone());
    s.members[2].counts = false;
    assert_true(goes_alone());
}

static void test_the_owner_s_choice_comes_first(void **state)
{
    d.sync_strict_named = true;
    assert_true(goes_alone());
    d.sync_strict = s.one_disk_accepted = true;
    s.members_nr = 1;
    assert_false(goes_alone());
    d.sync_mode = SYNC_OFF;
    assert_true(goes_alone());

    three_hosts(state);
    s.one_disk_accepted = true;
    assert_true(goes_alone());

    three_hosts(state);
    d.sync_node_count = 0;
    assert_true(goes_alone());
}

static void test_some_members_never_count(void **state)
{
    s.members[2].role = MEMBER_WITNESS;
    assert_true(goes_alone());

    three_hosts(state);
    strcpy(s.members[0].site, "east");
    strcpy(s.members[1].site, "east");
    strcpy(s.members[2].site, "west");
    assert_false(goes_alone());
    d.site_mode = SITES_STANDBY;
    assert_true(goes_alone());
}

static void test_a_cascading_standby_bypasses_an_upstream_without_wal(void **state)
{
    struct pg_upstream upstream;
    struct scene scene;

    (void)state;
    for (unsigned variant = 0; variant < 4; variant++) {
        scene_init(&scene);
        scene.v.lock.phase = LOCK_HELD;
        strcpy(scene.v.lock.holder, "n2");
        strcpy(scene.v.config.replicatefrom, "n3");
        scene_peer(&scene, "n2")->primary = scene.v.sync.counts = true;
        scene_peer(&scene, "n3")->streaming_fails = variant & 1;
        scene.v.sync.needs_standby = variant & 2;
        assert_true(ha_upstream(&scene.v, &upstream));
        assert_string_equal(upstream.name, variant == 3 ? "n2" : "n3");
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_it_takes_two_other_members, three_hosts),
        cmocka_unit_test_setup(test_the_owner_s_choice_comes_first, three_hosts),
        cmocka_unit_test_setup(test_some_members_never_count, three_hosts),
        cmocka_unit_test(test_a_cascading_standby_bypasses_an_upstream_without_wal),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
