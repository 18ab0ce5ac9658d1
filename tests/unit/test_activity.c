/* GET /activity over a fake agent and a fake clock. */
#include "http_rig.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

static struct judgement judgement;

static void pass_time(struct rig *rig, uint64_t ms)
{
    rig->now_ms += ms;
    rig->wall_us += ms * 1000;
    activity_note(rig->http, &judgement);
}

static json_t *fetch_list(struct rig *rig, const char *key)
{
    struct reply reply;
    json_t *document, *list;

    rig_ask(rig, "GET", "/activity", NULL, NULL, &reply);
    assert_int_equal(reply.code, 200);
    document = json_loads(reply_body_text(&reply), 0, NULL);
    list = json_incref(json_object_get(document, key));
    assert_true(json_is_array(list));
    json_decref(document);
    reply_close(&reply);
    return list;
}

static void set_state(struct rig *rig, const char *state)
{
    snprintf(rig->agent.members[1].state, sizeof(rig->agent.members[1].state), "%s", state);
}

static const char *text_of(const json_t *list, size_t i, const char *key)
{
    return json_string_value(json_object_get(json_array_get(list, i), key));
}

static void test_a_change_is_one_event(void **state)
{
    struct rig rig;
    json_t *events;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    set_state(&rig, "streaming");
    pass_time(&rig, 1000);
    set_state(&rig, "stopping");
    pass_time(&rig, 1000);
    pass_time(&rig, 1000);
    events = fetch_list(&rig, "events");
    assert_int_equal(json_array_size(events), 1);
    assert_string_equal(text_of(events, 0, "member"), "n1");
    assert_string_equal(text_of(events, 0, "from"), "streaming");
    assert_string_equal(text_of(events, 0, "to"), "stopping");
    json_decref(events);
    rig_close(&rig);
}

static void test_a_finding_is_resolved_only_with_a_majority(void **state)
{
    struct finding list[] = {{.code = "disk_full", .level = FINDING_WRONG}, {.code = "paused", .level = FINDING_RISK}};
    struct rig rig;
    json_t *events;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    judgement = (struct judgement){.list = list, .nr = 2};
    rig.agent.quorum = false;
    pass_time(&rig, 1000);
    assert_null(rig.http->activity.events);
    rig.agent.quorum = true;
    pass_time(&rig, 1000);
    pass_time(&rig, 1000);
    judgement = (struct judgement){0};
    rig.agent.quorum = false;
    pass_time(&rig, 1000);
    events = fetch_list(&rig, "events");
    assert_int_equal(json_array_size(events), 1);
    assert_non_null(json_object_get(json_array_get(events, 0), "began"));
    json_decref(events);
    rig.agent.quorum = true;
    pass_time(&rig, 1000);
    events = fetch_list(&rig, "events");
    assert_int_equal(json_array_size(events), 2);
    assert_non_null(json_object_get(json_array_get(events, 1), "resolved"));
    json_decref(events);
    rig_close(&rig);
}

static size_t count_events(struct rig *rig, const char *kind)
{
    json_t *events = fetch_list(rig, "events");
    size_t nr = 0;

    for (size_t i = 0; i < json_array_size(events); i++)
        nr += json_object_get(json_array_get(events, i), kind) != NULL;
    json_decref(events);
    return nr;
}

static void test_nothing_is_resolved_of_a_lost_member(void **state)
{
    struct finding list[] = {{.code = "member_unreachable", .member = "n1", .level = FINDING_WRONG},
                             {.code = "disk_full", .member = "n1", .level = FINDING_WRONG}};
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    judgement = (struct judgement){.list = list, .nr = 2};
    pass_time(&rig, 1000);
    judgement.nr = 1; /* the member no longer reports its disk */
    pass_time(&rig, 1000);
    list[0].level = FINDING_RISK; /* the grace begins again when this node regains its majority */
    pass_time(&rig, 1000);
    assert_int_equal(count_events(&rig, "resolved"), 0);
    judgement.nr = 0;
    pass_time(&rig, 1000);
    assert_int_equal(count_events(&rig, "resolved"), 2);
    rig_close(&rig);
}

static void test_a_planned_finding_that_lasts_begins_again(void **state)
{
    struct finding finding = {.code = "no_primary", .level = FINDING_WRONG, .planned = true};
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    judgement = (struct judgement){.list = &finding, .nr = 1};
    pass_time(&rig, 1000);
    pass_time(&rig, 1000);
    assert_int_equal(count_events(&rig, "began"), 1);
    finding.planned = false;
    pass_time(&rig, 1000);
    pass_time(&rig, 1000);
    assert_int_equal(count_events(&rig, "began"), 2);
    judgement = (struct judgement){0};
    rig_close(&rig);
}

static void test_unknown_lag_is_left_out(void **state)
{
    struct rig rig;
    json_t *samples, *lags;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    set_state(&rig, "unreachable");
    pass_time(&rig, 10000);
    rig.agent.quorum = false;
    pass_time(&rig, 10000);
    samples = fetch_list(&rig, "samples");
    assert_int_equal(json_array_size(samples), 2);
    lags = json_object_get(json_array_get(samples, 0), "replay_lag");
    assert_int_equal(json_object_size(lags), 1);
    assert_true(json_is_integer(json_object_get(lags, "n2")));
    assert_int_equal(json_integer_value(json_object_get(json_array_get(samples, 0), "wal_position")),
                     rig.agent.leader_lsn);
    assert_int_equal(json_object_size(json_object_get(json_array_get(samples, 1), "replay_lag")), 0);
    assert_null(json_object_get(json_array_get(samples, 1), "wal_position"));
    json_decref(samples);
    rig_close(&rig);
}

static void test_the_lists_are_bounded(void **state)
{
    struct rig rig;
    json_t *events, *samples;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    for (unsigned i = 0; i < 200; i++) {
        set_state(&rig, i % 2 == 0 ? "starting" : "streaming");
        pass_time(&rig, 10000);
    }
    events = fetch_list(&rig, "events");
    samples = fetch_list(&rig, "samples");
    assert_int_equal(json_array_size(events), 100);
    assert_int_equal(json_array_size(samples), 180);
    assert_string_equal(text_of(events, 99, "time"), text_of(samples, 179, "time"));
    json_decref(events);
    json_decref(samples);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_change_is_one_event),
        cmocka_unit_test(test_a_finding_is_resolved_only_with_a_majority),
        cmocka_unit_test(test_nothing_is_resolved_of_a_lost_member),
        cmocka_unit_test(test_a_planned_finding_that_lasts_begins_again),
        cmocka_unit_test(test_unknown_lag_is_left_out),
        cmocka_unit_test(test_the_lists_are_bounded),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
