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

static void set_state(struct rig *rig, enum api_state state)
{
    rig->agent.members[1].state = state;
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
    set_state(&rig, API_STREAMING);
    pass_time(&rig, 1000);
    set_state(&rig, api_state_of(PG_STOPPING));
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
    pass_time(&rig, 5000);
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
    pass_time(&rig, 5000);
    assert_int_equal(count_events(&rig, "resolved"), 0);
    judgement.nr = 0;
    pass_time(&rig, 1000);
    pass_time(&rig, 5000);
    assert_int_equal(count_events(&rig, "resolved"), 2);
    rig_close(&rig);
}

static void shows_for(struct rig *rig, struct finding finding, unsigned seconds)
{
    judgement = (struct judgement){.list = &finding, .nr = finding.code[0] != '\0'};
    for (unsigned i = 0; i < seconds; i++)
        pass_time(rig, 1000);
    judgement = (struct judgement){0};
}

static void test_a_failing_repair_is_one_alarm(void **state)
{
    const struct finding down = {.code = "postgres_down", .member = "n1", .level = FINDING_WRONG}, none = {0};
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    shows_for(&rig, down, 1);
    shows_for(&rig, (struct finding){.code = "member_cloning", .member = "n1"}, 60);
    shows_for(&rig, down, 1);
    shows_for(&rig, (struct finding){.code = "postgres_down", .member = "n1", .level = FINDING_RISK}, 60);
    shows_for(&rig, none, 2);
    shows_for(&rig, (struct finding){.code = "not_streaming", .member = "n1", .level = FINDING_RISK}, 60);
    assert_int_equal(count_events(&rig, "began"), 1);
    assert_int_equal(count_events(&rig, "resolved"), 0);
    shows_for(&rig, none, 6);
    assert_int_equal(count_events(&rig, "resolved"), 1);
    rig_close(&rig);
}

static void test_a_loss_has_the_time_of_the_last_contact(void **state)
{
    struct finding lost = {.code = "member_unreachable", .member = "n1", .level = FINDING_RISK, .in_grace = true};
    json_auto_t *events = NULL, *samples = NULL;
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    set_state(&rig, API_STREAMING);
    pass_time(&rig, 1000); /* the first sample */
    set_state(&rig, API_UNREACHABLE);
    shows_for(&rig, lost, 8);
    assert_int_equal(count_events(&rig, "to"), 0);
    lost.in_grace = false;
    lost.level = FINDING_WRONG;
    rig.agent.members[1].age_ms = 9000;
    shows_for(&rig, lost, 1);
    events = fetch_list(&rig, "events");
    samples = fetch_list(&rig, "samples");
    assert_int_equal(json_array_size(events), 2); /* the state and the alarm */
    assert_string_equal(text_of(events, 0, "time"), text_of(samples, 0, "time"));
    assert_string_equal(text_of(events, 1, "time"), text_of(samples, 0, "time"));
    rig_close(&rig);
}

static void test_what_this_node_has_missed_is_no_event(void **state)
{
    const struct finding alone = {.code = "no_majority", .member = "n0", .level = FINDING_RISK};
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    set_state(&rig, API_UNREACHABLE); /* as at every start */
    pass_time(&rig, 1000);
    set_state(&rig, API_STREAMING);
    pass_time(&rig, 1000);
    rig.agent.quorum = false;
    set_state(&rig, API_UNREACHABLE);
    rig_set_config(&rig, "{\"pause\": true}");
    shows_for(&rig, alone, 60);
    rig.agent.quorum = true;
    set_state(&rig, API_RUNNING);
    pass_time(&rig, 1000);
    assert_null(rig.http->activity.events);
    rig_close(&rig);
}

static void set_server(struct rig *rig, enum pg_state state, uint64_t start_us)
{
    rig->statuses[1].state = state;
    rig->statuses[1].postmaster_start_us = start_us;
    pass_time(rig, 1000);
}

static void test_the_end_of_work_is_an_event(void **state)
{
    static const char *const expected[] = {"restart", "base_backup", "restart", "pause", "resume"};
    json_auto_t *events = NULL;
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.statuses[1].role = ROLE_REPLICA;
    rig_set_config(&rig, "{}");
    set_server(&rig, PG_RUNNING, 1);
    set_server(&rig, PG_RUNNING, 2);
    set_server(&rig, PG_CREATING_REPLICA, 0);
    set_server(&rig, PG_RUNNING, 3);
    rig.statuses[1].damage.completeness = DATA_INCOMPLETE;
    set_server(&rig, PG_CREATING_REPLICA, 0);
    set_server(&rig, PG_RUNNING, 4);
    rig_set_config(&rig, "{\"pause\": true}");
    pass_time(&rig, 1000);
    rig_set_config(&rig, "{}");
    pass_time(&rig, 1000);
    events = fetch_list(&rig, "events");
    assert_int_equal(json_array_size(events), 5);
    for (size_t i = 0; i < json_array_size(events); i++)
        assert_string_equal(text_of(events, i, "done"), expected[i]);
    rig_close(&rig);
}

static void test_a_planned_finding_that_lasts_begins_again(void **state)
{
    struct finding finding = {.code = "commits_wait", .level = FINDING_WRONG, .planned = true};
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

static void test_a_resume_that_is_read_late_is_no_event(void **state)
{
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig_set_config(&rig, "{\"pause\": true}");
    pass_time(&rig, 1000);
    rig.wall_us -= 3600000000;
    rig_set_config(&rig, "{}");
    rig.wall_us += 3600000000;
    pass_time(&rig, 1000);
    assert_int_equal(count_events(&rig, "done"), 0);
    rig_close(&rig);
}

static void test_an_ordinary_failover_is_no_alarm(void **state)
{
    const struct finding none = {0}, missing = {.code = "no_primary", .level = FINDING_WRONG};
    json_auto_t *events = NULL, *samples = NULL;
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    shows_for(&rig, missing, 4);
    shows_for(&rig, none, 6);
    assert_null(rig.http->activity.events);
    shows_for(&rig, missing, 12); /* it begins with the second sample */
    events = fetch_list(&rig, "events");
    samples = fetch_list(&rig, "samples");
    assert_int_equal(json_array_size(events), 1);
    assert_string_equal(text_of(events, 0, "time"), text_of(samples, 1, "time"));
    rig_close(&rig);
}

static void test_both_members_whose_loss_took_the_majority_are_recorded(void **state)
{
    const struct finding alone = {.code = "no_majority", .member = "n0", .level = FINDING_RISK};

    (void)state;
    for (unsigned rebooted = 0; rebooted <= 1; rebooted++) {
        struct rig rig;

        rig_open(&rig);
        rig_start(&rig);
        pass_time(&rig, 1000);
        rig.agent.quorum = false;
        rig.agent.members[1].state = rig.agent.members[2].state = API_UNREACHABLE;
        shows_for(&rig, alone, 90);
        set_state(&rig, API_STARTING);
        if (rebooted) /* otherwise this node was cut off */
            rig.statuses[1].agent_started_us = rig.wall_us;
        shows_for(&rig, alone, 2);
        assert_int_equal(count_events(&rig, "began"), 2 * rebooted);
        rig_close(&rig);
    }
}

static void test_each_dropped_reinit_is_one_event(void **state)
{
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    pass_time(&rig, 1000);
    strcpy(rig.statuses[1].reinit_dropped_because, "no other standby confirms commits");
    for (unsigned dropped = 1; dropped <= 2; dropped++) {
        rig.statuses[1].reinits_dropped = dropped;
        shows_for(&rig, (struct finding){0}, 3);
        assert_int_equal(count_events(&rig, "reinit_dropped"), dropped);
    }
    rig_close(&rig);
}

static void test_unknown_lag_is_left_out(void **state)
{
    struct rig rig;
    json_t *samples, *lags;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    set_state(&rig, API_UNREACHABLE);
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
        set_state(&rig, i % 2 == 0 ? API_STARTING : API_STREAMING);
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
        cmocka_unit_test(test_a_failing_repair_is_one_alarm),
        cmocka_unit_test(test_a_loss_has_the_time_of_the_last_contact),
        cmocka_unit_test(test_what_this_node_has_missed_is_no_event),
        cmocka_unit_test(test_the_end_of_work_is_an_event),
        cmocka_unit_test(test_a_planned_finding_that_lasts_begins_again),
        cmocka_unit_test(test_a_resume_that_is_read_late_is_no_event),
        cmocka_unit_test(test_an_ordinary_failover_is_no_alarm),
        cmocka_unit_test(test_both_members_whose_loss_took_the_majority_are_recorded),
        cmocka_unit_test(test_each_dropped_reinit_is_one_event),
        cmocka_unit_test(test_unknown_lag_is_left_out),
        cmocka_unit_test(test_the_lists_are_bounded),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
