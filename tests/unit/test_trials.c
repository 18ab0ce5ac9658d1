/* The judgement of trials (agent/findings/trials.c). */

#include "judge_scene.h"
#include "pgquorum/agent/findings/trial_history.h"
#include "pgquorum/agent/findings/trials.h"
#include "pgquorum/base/json.h"

#define SESSION "\"session\":{\"passed\":1}"

static void publish(struct judge_scene *t, const char *text)
{
    for (unsigned i = 0; i < 3; i++) {
        snprintf(t->f.members[i].shown.host, ADDR_LEN, "db%u", i);
        memcpy(t->s[i].name, t->f.members[i].shown.name, NAME_LEN);
    }
    free(t->s[1].trials);
    t->s[1].trials = text != NULL ? strdup(text) : NULL;
}

/* `refusal`: words of the reason, or NULL if the member allows a stop. */
static void expect_stop(struct judge_scene *t, const char *refusal)
{
    char reason[512] = "";

    assert_int_equal(trials_allow_stop(&t->f, &t->f.members[1], reason, sizeof(reason)), refusal == NULL);
    assert_non_null(strstr(reason, refusal != NULL ? refusal : ""));
}

static const char *passed(struct judge_scene *t)
{
    const json_t *list = judged(t)->passed;

    for (size_t i = 0; i < json_array_size(list); i++) {
        if (strcmp(member_text(json_array_get(list, i), "member"), "n1") == 0)
            return member_text(json_array_get(list, i), "what");
    }
    return "";
}

static void test_ok_says_what_was_tried(void **state)
{
    struct judge_scene *t = *state;

    publish(t, "{" SESSION ",\"replication\":{\"passed\":2}}"); /* the rewind is off */
    assert_string_equal(passed(t), "n1 has checked logins, replication");
    assert_int_equal(t->j.nr, 0);
    expect_stop(t, NULL);
}

static void test_failure(void **state)
{
    struct judge_scene *t = *state;

    publish(t, "{" SESSION ",\"rewind\":{\"passed\":1,\"failed\":\"n2\",\"error\":\"the cause\"}}");
    expect(t, "login_refused", "n1", FINDING_WRONG, "n1: the rewind login at n2 fails: the cause");
    assert_string_equal(passed(t), "n1 has checked logins");
    expect_none(t, "not_eligible");
    expect_stop(t, "at n2 fails: the cause");
    strcpy(t->s[1].task, "running pg_rewind");
    expect(t, "login_refused", "n1", FINDING_RISK, "the cause");

    publish(t, "{" SESSION ",\"pgbouncer\":{\"passed\":0,\"failed\":\"\",\"error\":\"the cause\"}}");
    t->s[1].task[0] = 0;
    expect(t, "pgbouncer_session_refused", "n1", FINDING_WRONG, "through PgBouncer fails: the cause");
    expect_stop(t, NULL);

    publish(t, "{\"databases\":{\"failed\":\"app\",\"error\":\"FATAL:  58P01: the cause\"}}");
    expect(t, "session_refused", "n1", FINDING_WRONG, "a new session in database app fails: FATAL:  58P01: the cause");
    publish(t, "{\"databases\":{\"failed\":\"app\",\"error\":\"FATAL:  28000: no rule\"}}");
    expect(t, "comparison_failed", "n1", FINDING_RISK, "no rule");
    expect_none(t, "session_refused");
}

static void test_missing_result(void **state)
{
    struct judge_scene *t = *state;

    publish(t, "{" SESSION ",\"replication\":{\"passed\":1}}"); /* it has not noticed n2 yet */
    assert_string_equal(passed(t), "n1 has checked logins");
    assert_int_equal(t->j.nr, 0);
    expect_stop(t, "the replication login has not succeeded yet");
    t->s[2].nofailover = true;
    expect_stop(t, NULL);
    t->s[2].nofailover = false;

    publish(t, "{\"replication\":{\"passed\":1,\"postponed\":1,\"untried\":\"n0\",\"error\":\"full\"}}");
    expect(t, "not_tried", "n1", FINDING_RISK, "the replication login at n0 was not tried recently: full");
    assert_string_equal(passed(t), "");
    expect_stop(t, NULL);
}

static void test_member_without_trials(void **state)
{
    struct judge_scene *t = *state;

    publish(t, NULL);
    assert_int_equal(judged(t)->nr, 0);
    expect_stop(t, NULL);
}

static void test_walk_says_how_far_it_is(void **state)
{
    struct judge_scene *t = *state;

    publish(t, "{\"databases\":{\"passed\":20,\"targets\":24}}");
    assert_non_null(strstr(passed(t), "in 20 of 24 databases so far"));
    publish(t, "{\"databases\":{\"passed\":24,\"targets\":24}}");
    assert_non_null(strstr(passed(t), "in all 24 databases"));
}

static void test_history(void **state)
{
    struct trial_history h = {0};

    (void)state;
    trial_history_add(&h, ATTEMPT_SUCCEEDED, 1000);
    assert_int_equal(trial_history_next_ms(&h, 20000), 21000);
    trial_history_add(&h, ATTEMPT_POSTPONED, 21000);
    trial_history_add(&h, ATTEMPT_FAILED, 40000); /* the time without a spare connection does not count */
    trial_history_add(&h, ATTEMPT_LOST, 47999);
    assert_int_equal(h.state, TARGET_FAILING);
    assert_int_equal(h.unproven_since_ms, 21000);
    trial_history_add(&h, ATTEMPT_LOST, 48000);
    assert_int_equal(h.state, TARGET_FAILED);
    assert_false(trial_history_lost(&h));
    trial_history_add(&h, ATTEMPT_LOST, 56000);
    assert_true(trial_history_lost(&h));
    assert_int_equal(trial_history_next_ms(&h, 20000), 60000);

    trial_history_add(&h, ATTEMPT_POSTPONED, 60000);
    assert_int_equal(h.state, TARGET_FAILED);
    assert_false(trial_history_lost(&h));
    trial_history_add(&h, ATTEMPT_SUCCEEDED, 65000);
    assert_false(trial_history_fails(&h));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        JUDGE_TEST(test_ok_says_what_was_tried),  JUDGE_TEST(test_failure),
        JUDGE_TEST(test_missing_result),          JUDGE_TEST(test_member_without_trials),
        JUDGE_TEST(test_walk_says_how_far_it_is), cmocka_unit_test(test_history),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
