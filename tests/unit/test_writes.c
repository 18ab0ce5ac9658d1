/* The thresholds and causes of wraparound (agent/findings/writes.c). */

#include "judge_scene.h"

#define SLOT ",\"holder\":{\"kind\":2,\"name\":\"feed\",\"argument\":\"'feed'\",\"age\":900000000}"

static void publish(struct judge_scene *t, const char *key, unsigned millions, unsigned setting, const char *more)
{
    strcpy(t->s[0].name, "n0");
    t->s[0].server_version = 170005;
    free(t->s[0].trials);
    assert_true(asprintf(&t->s[0].trials,
                         "{\"writes\":{\"passed\":1,\"result\":{\"%s\":{\"database\":\"shop\",\"age\":%u000000},"
                         "\"freeze_max_age\":%u000000,\"multixact_freeze_max_age\":400000000%s}}}",
                         key, millions, setting, more) > 0);
}

static void test_thresholds_follow_the_settings(void **state)
{
    struct judge_scene *t = *state;

    publish(t, "xid", 499, 200, "");
    expect_none(t, "wraparound");
    publish(t, "xid", 500, 200, "");
    expect(t, "wraparound", "n0", FINDING_RISK, "database shop has used 23 percent of its transaction IDs");
    publish(t, "xid", 1700, 200, "");
    expect(t, "wraparound", "n0", FINDING_WRONG, "vacuum is too slow");
    publish(t, "xid", 2040, 2000, "");
    expect_none(t, "wraparound");
    publish(t, "xid", 2050, 2000, "");
    expect(t, "wraparound", "n0", FINDING_RISK, "95 percent");
    publish(t, "xid", 2145, 2000, "");
    expect(t, "wraparound_reached", "n0", FINDING_WRONG, "refuses writes");
    publish(t, "multixact", 699, 200, "");
    expect_none(t, "wraparound");
    publish(t, "members", 1610, 200, "");
    expect_none(t, "wraparound");
    publish(t, "members", 2000, 200, "");
    expect(t, "wraparound", "n0", FINDING_WRONG, "member space");
}

static void test_only_a_real_cause_is_named(void **state)
{
    struct judge_scene *t = *state;

    publish(t, "xid", 900, 200, SLOT);
    expect(t, "wraparound", "n0", FINDING_RISK, "the replication slot feed holds vacuum back");
    publish(t, "multixact", 900, 200, ",\"holder\":{\"kind\":4,\"name\":\"7\",\"argument\":\"7\"}");
    assert_null(strstr(expect(t, "wraparound", "n0", FINDING_RISK, "commit of process 7")->advice, "terminate"));
    publish(t, "xid", 1400, 1000, SLOT ",\"autovacuum\":false");
    expect(t, "wraparound", "n0", FINDING_RISK, "autovacuum is off");
    publish(t, "multixact", 900, 200, SLOT);
    expect(t, "wraparound", "n0", FINDING_RISK, "multixact IDs before wraparound stops writes: vacuum is too slow");
}

int main(void)
{
    const struct CMUnitTest tests[] = {JUDGE_TEST(test_thresholds_follow_the_settings),
                                       JUDGE_TEST(test_only_a_real_cause_is_named)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
