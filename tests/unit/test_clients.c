/* Which bottlenecks of the clients raise an alarm (agent/findings/bottlenecks.c and clients.c). */

#include "judge_scene.h"
#include "pgquorum/agent/findings/clients.h"
#include "pgquorum/base/json.h"

static struct client_watch watch;

static struct judge_scene *watching(void **state)
{
    struct judge_scene *t = *state;

    watch = (struct client_watch){0};
    t->scene.pg.client_watch = &watch;
    t->scene.pg.run = PG_RUN_UP;
    t->scene.dynconf.alarm_full_after_ms = 30000;
    t->scene.dynconf.alarm_blocked_after_ms = 60000;
    t->scene.dynconf.alarm_api_after_ms = 5000;
    return t;
}

static void sample_for(const json_t *sample, unsigned seconds)
{
    for (unsigned i = 0; i < seconds / 5; i++)
        client_watch_advance(&watch, sample, watch.sampled_ms + 5000);
}

/* `blocker` NULL: it does not wait. */
static json_t *add_session(json_t *sample, const char *pid, const char *blocker)
{
    json_t *session =
        json_pack("{s:i, s:s?, s:s, s:s, s:s, s:s}", "pid", (int)strtol(pid, NULL, 10), "blocker", blocker, "type",
                  "client backend", "role", "shop", "state", "active", "transaction", "1");

    json_add(session, "statement", json_sprintf("SELECT pg_terminate_backend(%s)", pid));
    json_object_set_new(json_object_get(sample, "sessions"), pid, session);
    return session;
}

/* Process 2 waits for process 1. */
static json_t *one_waits(void)
{
    json_t *sample = json_pack("{s:{}}", "sessions");

    add_session(sample, "1", NULL);
    add_session(sample, "2", "1");
    return sample;
}

static void a_queue_is_wrong_but_one_migration_is_not(void **state)
{
    struct judge_scene *t = watching(state);
    json_auto_t *sample = one_waits();

    json_add_text(add_session(sample, "7", "1"), "wait", "virtualxid");
    json_add_text(add_session(sample, "8", "1"), "application", "pgquorum backup");
    sample_for(sample, 3600);
    expect(t, "sessions_blocked", "n3", FINDING_NOTE, "1 session(s) wait for a lock of process 1 (role shop, active)");
    add_session(sample, "3", "2");
    sample_for(sample, 60);
    expect(t, "sessions_blocked", "n3", FINDING_RISK, "2 session(s)");
    sample_for(sample, 5);
    assert_non_null(strstr(expect(t, "sessions_blocked", "n3", FINDING_WRONG, "60 s")->advice, "terminate_backend(1)"));
    t->scene.dynconf.alarm_blocked_after_ms = 7200000;
    expect(t, "sessions_blocked", "n3", FINDING_NOTE, "2 session(s)");
    t->scene.dynconf.alarm_blocked_after_ms = 0;
    expect_none(t, "sessions_blocked");
}

static void a_moving_queue_is_no_finding(void **state)
{
    struct judge_scene *t = watching(state);
    json_auto_t *sample = one_waits();

    add_session(sample, "3", "2");
    add_session(sample, "4", "5"); /* a deadlock */
    add_session(sample, "5", "4");
    for (int i = 0; i < 100; i++) {
        json_add(add_session(sample, "1", NULL), "transaction", json_sprintf("%d", i));
        sample_for(sample, 5);
        expect_none(t, "sessions_blocked");
    }
}

static void clients_that_time_out_and_several_holders_count(void **state)
{
    struct judge_scene *t = watching(state);
    json_auto_t *sample = one_waits(), *calm = json_object();

    add_session(sample, "3", NULL);
    add_session(sample, "4", "3");
    for (int i = 0; i < 5; i++) {
        sample_for(calm, 10);
        expect_none(t, "sessions_blocked");
        sample_for(sample, 5);
    }
    expect(t, "sessions_blocked", "n3", FINDING_WRONG, "60 s");
    sample_for(calm, 15);
    sample_for(sample, 5);
    expect_none(t, "sessions_blocked");
}

static void some_holders_must_not_be_ended(void **state)
{
    static const char *const holders[][2] = {{"type", "startup"}, {"type", "prepared"}, {"wait", "SyncRep"}};
    struct judge_scene *t = watching(state);
    json_auto_t *sample = one_waits();

    for (int i = 0; i < 3; i++) {
        json_add_text(add_session(sample, "1", NULL), holders[i][0], holders[i][1]);
        sample_for(sample, 15);
        assert_null(strstr(expect(t, "sessions_blocked", "n3", FINDING_NOTE, "")->advice, "terminate"));
    }
}

static void waiting_commits_that_fill_the_server_get_no_statement(void **state)
{
    struct judge_scene *t = watching(state);
    json_t *limit = json_pack("{s:s, s:i, s:i, s:i}", "kind", "server", "allowed", 97, "count", 90, "commits", 45);
    json_auto_t *sample = json_pack("{s:[o]}", "full", limit);

    sample_for(sample, 35);
    assert_non_null(strstr(expect(t, "connections_full", "n3", FINDING_WRONG, "")->advice, "terminate"));
    json_add(limit, "commits", json_integer(46));
    sample_for(sample, 5);
    assert_null(strstr(expect(t, "connections_full", "n3", FINDING_WRONG, "")->advice, "terminate"));
}

static void a_queue_that_fills_the_server_is_listed_first(void **state)
{
    struct judge_scene *t = watching(state);
    json_t *limit = json_pack("{s:s, s:i, s:i, s:i}", "kind", "server", "allowed", 97, "count", 20, "all_sessions", 97);
    json_auto_t *sample = one_waits();
    const struct finding *full;

    add_session(sample, "3", "1");
    json_add(sample, "full", json_pack("[o]", limit));
    json_add(limit, "all_blocked", json_integer(48));
    sample_for(sample, 35);
    expect(t, "sessions_blocked", "n3", FINDING_RISK, "");
    assert_non_null(strstr(expect(t, "connections_full", "n3", FINDING_WRONG, "")->advice, "terminate"));

    json_add(limit, "all_blocked", json_integer(49));
    sample_for(sample, 5);
    assert_non_null(strstr(expect(t, "sessions_blocked", "n3", FINDING_WRONG, "")->advice, "terminate_backend(1)"));
    full = expect(t, "connections_full", "n3", FINDING_WRONG, "");
    assert_null(strstr(full->advice, "terminate"));
    assert_string_equal(full[-1].code, "sessions_blocked");

    json_add(limit, "all_blocked", json_integer(9));
    json_add(limit, "all_commits", json_integer(40));
    sample_for(sample, 5);
    assert_non_null(strstr(expect(t, "connections_full", "n3", FINDING_WRONG, "")->advice, "repair the standby"));
}

static void a_full_server_is_wrong_but_a_small_limit_is_not(void **state)
{
    struct judge_scene *t = watching(state);
    json_auto_t *server = json_pack("{s:[{s:s, s:i}]}", "full", "kind", "server", "allowed", 97);
    json_auto_t *role = json_pack("{s:[{s:s, s:s, s:i}]}", "full", "kind", "role", "name", "exporter", "allowed", 1);

    sample_for(server, 30);
    expect(t, "connections_full", "n3", FINDING_RISK, "all 97 connections for applications");
    sample_for(server, 5);
    expect(t, "connections_full", "n3", FINDING_WRONG, "30 s");
    sample_for(role, 600);
    expect(t, "connections_full", "n3", FINDING_NOTE, "role exporter");
    sample_for(NULL, 30);
    expect_none(t, "connections_full");
    expect(t, "not_tried", "n3", FINDING_RISK, "the check of its clients");
}

static void only_a_snapshot_that_stays_holds_vacuum_back(void **state)
{
    struct judge_scene *t = watching(state);
    json_t *holder = json_pack("{s:s, s:s, s:i}", "type", "walsender", "application", "n1", "age", 5);
    json_auto_t *sample = json_pack("{s:o}", "horizon", holder);

    t->scene.dynconf.alarm_vacuum_after_ms = 3600000;
    for (int i = 0; i < 10; i++) { /* one report after another */
        json_add(holder, "transaction", json_sprintf("%d", i));
        sample_for(sample, 3000);
        expect_none(t, "vacuum_held_back");
    }
    sample_for(sample, 6 * 3600);
    expect(t, "vacuum_held_back", "n3", FINDING_RISK, "the standby n1");
    json_add(holder, "age", json_integer(10000));
    sample_for(sample, 5);
    expect(t, "vacuum_held_back", "n3", FINDING_WRONG, "the standby n1");

    json_add_text(holder, "type", "client backend");
    json_add_text(holder, "state", "active");
    sample_for(sample, 5);
    expect_none(t, "vacuum_held_back");
}

static void a_port_counts_only_while_its_member_is_heard(void **state)
{
    struct judge_scene *t = watching(state);

    t->local.api_ports[2] = (struct api_port){.name = "n0", .failing_ms = 4000};
    expect_none(t, "api_unreachable");
    t->local.api_ports[2].failing_ms = 5000;
    expect(t, "api_unreachable", "n0", FINDING_WRONG, "n0 does not answer");
    t->f.members[0].shown.absent = true;
    expect_none(t, "api_unreachable");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        JUDGE_TEST(a_queue_is_wrong_but_one_migration_is_not),
        JUDGE_TEST(a_moving_queue_is_no_finding),
        JUDGE_TEST(clients_that_time_out_and_several_holders_count),
        JUDGE_TEST(some_holders_must_not_be_ended),
        JUDGE_TEST(waiting_commits_that_fill_the_server_get_no_statement),
        JUDGE_TEST(a_queue_that_fills_the_server_is_listed_first),
        JUDGE_TEST(a_full_server_is_wrong_but_a_small_limit_is_not),
        JUDGE_TEST(only_a_snapshot_that_stays_holds_vacuum_back),
        JUDGE_TEST(a_port_counts_only_while_its_member_is_heard),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
