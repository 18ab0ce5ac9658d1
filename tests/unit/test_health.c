#include "http_rig.h"

#include <string.h>

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* rest-api.md section 2: which path answers 200 in which situation. */

enum situation {
    PRIMARY,        /* effective leader, normal cluster */
    RESTARTING,     /* effective leader whose PostgreSQL is not running */
    REPLICA,        /* asynchronous */
    SYNC,           /* synchronous standby */
    QUORUM,         /* quorum standby */
    HIDDEN,         /* replica with noloadbalance */
    STARTING,       /* replica that is not running yet */
    STANDBY_LEADER, /* effective leader of a standby cluster */
    LOST,           /* primary by role, not effective leader (lease is over) */
    LOST_PAUSED,    /* the same, paused, and the replicated state is out of reach */
    BLIND_SYNC,     /* synchronous standby without a view */
    SITUATIONS
};

static struct health_facts facts_of(enum situation situation)
{
    struct health_facts f = {.view = true, .up = true, .running = true, .role = ROLE_REPLICA};

    switch (situation) {
    case PRIMARY:
        f.leader = true;
        f.role = ROLE_PRIMARY;
        break;
    case RESTARTING:
        f.leader = true;
        f.role = ROLE_PRIMARY;
        f.up = f.running = false;
        break;
    case REPLICA:
        break;
    case SYNC:
        f.sync_standby = true;
        break;
    case QUORUM:
        f.quorum_standby = true;
        break;
    case HIDDEN:
        f.noloadbalance = true;
        break;
    case STARTING:
        f.up = f.running = false;
        break;
    case STANDBY_LEADER:
        f.leader = f.standby_cluster = true;
        f.role = ROLE_STANDBY_LEADER;
        break;
    case LOST:
        f.role = ROLE_PRIMARY;
        break;
    case LOST_PAUSED:
        f.role = ROLE_PRIMARY;
        f.view = false;
        f.paused = true;
        break;
    case BLIND_SYNC:
        f.view = false;
        f.sync_standby = true;
        break;
    default:
        break;
    }
    return f;
}

#define BIT(situation) (1u << (situation))
#define REPLICAS (BIT(REPLICA) | BIT(SYNC) | BIT(QUORUM) | BIT(BLIND_SYNC))
#define LEADERS (BIT(PRIMARY) | BIT(LOST_PAUSED))
#define RUNNING                                                                                    \
    (BIT(PRIMARY) | REPLICAS | BIT(HIDDEN) | BIT(STANDBY_LEADER) | BIT(LOST) | BIT(LOST_PAUSED))

static const struct {
    const char *path;
    unsigned good; /* situations that answer 200 */
} paths[] = {
    {"/", LEADERS},
    {"/primary", LEADERS},
    {"/master", LEADERS},
    {"/read-write", LEADERS},
    {"/x/primary/y", LEADERS},
    {"/leader", LEADERS | BIT(RESTARTING) | BIT(STANDBY_LEADER)},
    {"/leader-foo", LEADERS | BIT(RESTARTING) | BIT(STANDBY_LEADER)},
    {"/standby-leader", BIT(STANDBY_LEADER)},
    {"/standby_leader", BIT(STANDBY_LEADER)},
    {"/replica", REPLICAS},
    {"/primary-or-replica", LEADERS}, /* primary is looked for first */
    {"/read-only", LEADERS | REPLICAS | BIT(STANDBY_LEADER)},
    {"/health", RUNNING},
    {"/sync", BIT(SYNC)},
    {"/synchronous", BIT(SYNC)},
    {"/quorum", BIT(QUORUM)},
    {"/async", BIT(REPLICA)},
    {"/asynchronous", BIT(REPLICA)},
    /* with a view only: exact paths */
    {"/read-only-sync", BIT(PRIMARY) | BIT(STANDBY_LEADER) | BIT(SYNC)},
    {"/read-only-synchronous", BIT(PRIMARY) | BIT(STANDBY_LEADER) | BIT(SYNC)},
    {"/read-only-quorum", BIT(PRIMARY) | BIT(STANDBY_LEADER) | BIT(QUORUM)},
    {"/sync/", 0},
    {"/unknown", 0},
    {"/cluster", 0},
    {"/patroni", 0},
    {"/liveness", 0},
    {"/readiness", 0},
    {"*", 0},
    {"", 0},
};

static void test_paths(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof paths / sizeof paths[0]; i++) {
        for (int s = 0; s < SITUATIONS; s++) {
            struct health_facts f = facts_of((enum situation)s);
            int wanted = paths[i].good & BIT(s) ? 200 : 503;
            int code = health_code(&f, paths[i].path, "");

            if (code != wanted)
                print_error("%s in situation %d: %d\n", paths[i].path, s, code);
            assert_int_equal(code, wanted);
        }
    }
}

static void test_primary_means_out_of_recovery(void **state)
{
    struct health_facts f = facts_of(PRIMARY);

    (void)state;
    f.running = false; /* the agent gets no connection */
    assert_int_equal(health_code(&f, "/primary", ""), 200);
    f.role = ROLE_REPLICA; /* not promoted yet */
    assert_int_equal(health_code(&f, "/primary", ""), 503);
    assert_int_equal(health_code(&f, "/leader", ""), 200);
}

/* A standby leader that still reports "replica" counts, one that reports "primary" does not. */
static void test_standby_leader_roles(void **state)
{
    struct health_facts f = facts_of(STANDBY_LEADER);

    (void)state;
    f.role = ROLE_REPLICA;
    assert_int_equal(health_code(&f, "/standby-leader", ""), 200);
    assert_int_equal(health_code(&f, "/replica", ""), 503);
    f.role = ROLE_PRIMARY;
    assert_int_equal(health_code(&f, "/standby-leader", ""), 503);
}

/* No fact may make two different answers true at once: whoever is not effective leader is never
 * primary, unless paused and blind. */
static void test_never_primary_without_lease(void **state)
{
    (void)state;
    for (unsigned bits = 0; bits < 1u << 8; bits++) {
        for (int role = ROLE_UNINITIALIZED; role <= ROLE_PROMOTED; role++) {
            struct health_facts f = {
                .view = bits & 1,
                .paused = bits & 2,
                .standby_cluster = bits & 4,
                .running = bits & 8,
                .noloadbalance = bits & 16,
                .sync_standby = bits & 32,
                .quorum_standby = bits & 64,
                .up = bits & 128,
                .role = (enum pg_role)role,
            };
            bool blind = !f.view && f.paused;

            if (!blind)
                assert_int_equal(health_code(&f, "/primary", ""), 503);
            else
                assert_int_equal(health_code(&f, "/primary", "") == 200, f.up && role == ROLE_PRIMARY);
            if (health_code(&f, "/replica", "") == 200) {
                assert_int_equal(role, ROLE_REPLICA);
                assert_true(f.running);
                assert_false(f.noloadbalance);
            }
        }
    }
}

static void test_lag(void **state)
{
    static const struct {
        const char *query;
        int code;
    } cases[] = {
        {"", 200},
        {"lag=100", 503},
        {"lag=1048576", 200}, /* exactly the lag */
        {"lag=1048575", 503},
        {"lag=1MB", 200},
        {"lag=1mb", 200}, /* unparsable: no limit */
        {"lag=1023kB", 503},
        {"lag=1024kB", 200},
        {"lag=0x100000", 200},
        {"lag=0xfffff", 503},
        {"lag=nonsense", 200},
        {"lag=", 200},
        {"lag=0", 503},
        {"x=1&lag=10kB", 503},
        {"lag=1MB&lag=1", 200}, /* the first counts */
        {"other=1", 200},
    };
    struct health_facts f = facts_of(REPLICA);

    (void)state;
    f.leader_lsn = 0x2000000;
    f.replayed_lsn = 0x1f00000;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        assert_int_equal(health_code(&f, "/replica", cases[i].query), cases[i].code);
        assert_int_equal(health_code(&f, "/read-only", cases[i].query), cases[i].code);
        assert_int_equal(health_code(&f, "/async", cases[i].query), cases[i].code);
        assert_int_equal(health_code(&f, "/health", cases[i].query), 200);
    }
    f.leader_lsn = 0; /* unknown: not lagging */
    assert_int_equal(health_code(&f, "/replica", "lag=1"), 200);
    f.leader_lsn = 5; /* behind us: not lagging */
    assert_int_equal(health_code(&f, "/replica", "lag=1"), 200);
    f = facts_of(PRIMARY);
    f.leader_lsn = 0x2000000;
    assert_int_equal(health_code(&f, "/primary", "lag=1"), 200);
}

static void test_replication_state(void **state)
{
    struct health_facts f = facts_of(REPLICA);

    (void)state;
    assert_int_equal(health_code(&f, "/replica", "replication_state=streaming"), 503);
    f.replication_state = API_STREAMING;
    assert_int_equal(health_code(&f, "/replica", "replication_state=streaming"), 200);
    assert_int_equal(health_code(&f, "/replica", "replication_state=in+archive+recovery"), 503);
    f.replication_state = API_IN_ARCHIVE_RECOVERY;
    assert_int_equal(health_code(&f, "/replica", "replication_state=in%20archive%20recovery"), 200);
}

static void test_tags(void **state)
{
    static const struct {
        const char *query;
        bool match;
    } cases[] = {
        {"tag_dc=east", true},
        {"tag_dc=west", false},
        {"tag_dc=East", false},
        {"tag_ssd=true", true},
        {"tag_ssd=True", false},
        {"tag_weight=1.4", true},
        {"tag_n=3", true},
        {"tag_f=2.0", true},
        {"tag_absent=x", false},
        {"tag_absent=", true}, /* blank values do not count */
        {"tag_dc=east&tag_ssd=true&tag_n=3", true},
        {"tag_dc=east&tag_ssd=false", false},
        {"tag_dc=e%61st", true},
        {"tag_=x", false},
        {"tag=east", true},
    };
    json_t *tags = json_pack("{s:s, s:b, s:f, s:i, s:f}", "dc", "east", "ssd", 1, "weight", 1.4,
                             "n", 3, "f", 2.0);
    struct health_facts replica = facts_of(SYNC), primary = facts_of(PRIMARY);

    (void)state;
    replica.tags = primary.tags = tags;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const char *query = cases[i].query;
        int code = cases[i].match ? 200 : 503;

        assert_int_equal(health_code(&replica, "/replica", query), code);
        assert_int_equal(health_code(&replica, "/read-only", query), code);
        assert_int_equal(health_code(&replica, "/sync", query), code);
        assert_int_equal(health_code(&primary, "/read-only", query), code);
        assert_int_equal(health_code(&primary, "/health", query), code);
        /* checks 1 to 3 do not look at tags */
        assert_int_equal(health_code(&primary, "/primary", query), 200);
        assert_int_equal(health_code(&primary, "/leader", query), 200);
    }
    json_decref(tags);
    primary.tags = NULL;
    assert_int_equal(health_code(&primary, "/health", "tag_dc=east"), 503);
}

static void test_readiness(void **state)
{
    struct health_facts f = facts_of(PRIMARY);

    (void)state;
    assert_int_equal(health_readiness(&f, ""), 200);
    f = facts_of(REPLICA);
    f.maximum_lag = 1048576;
    f.leader_lsn = 0x2000000;
    f.received_lsn = 0x2000000;
    f.replayed_lsn = 0x1000000;
    assert_int_equal(health_readiness(&f, ""), 503); /* not streaming */
    f.replication_state = API_STREAMING;
    assert_int_equal(health_readiness(&f, ""), 503); /* replays too late */
    assert_int_equal(health_readiness(&f, "mode=apply"), 503);
    assert_int_equal(health_readiness(&f, "mode=write"), 200);
    assert_int_equal(health_readiness(&f, "lag=16MB"), 200);
    assert_int_equal(health_readiness(&f, "lag=15MB"), 503);
    assert_int_equal(health_readiness(&f, "lag=junk"), 503); /* the default then */
    f.replayed_lsn = 0x1f00000;
    assert_int_equal(health_readiness(&f, ""), 200);
    f.running = false;
    assert_int_equal(health_readiness(&f, ""), 503);
    f.running = true;
    f.view = false; /* neither a view nor an end LSN of the upstream */
    assert_int_equal(health_readiness(&f, ""), 503);
    f.failsafe = true;
    assert_int_equal(health_readiness(&f, ""), 200);
    f.failsafe = false;
    f.has_end_lsn = true;
    assert_int_equal(health_readiness(&f, ""), 200);
    f.replication_state = API_IN_ARCHIVE_RECOVERY;
    assert_int_equal(health_readiness(&f, ""), 503);
}

static void test_query(void **state)
{
    char text[8];

    (void)state;
    assert_true(query_get("a=1&b=2", "b", text, sizeof text));
    assert_string_equal(text, "2");
    assert_false(query_get("a=1&b=", "b", text, sizeof text));
    assert_false(query_get("ab=1", "a", text, sizeof text));
    assert_false(query_get("", "a", text, sizeof text));
    assert_true(query_get("&&a=%41%zz%4", "a", text, sizeof text));
    assert_string_equal(text, "A%zz%4");
    assert_true(query_get("a=1234567890", "a", text, sizeof text));
    assert_string_equal(text, "1234567");
    assert_true(query_get("a=x%00y", "a", text, sizeof text));
    assert_string_equal(text, "x");
    assert_true(query_flag("consistent=true", "consistent"));
    assert_true(query_flag("consistent=1", "consistent"));
    assert_false(query_flag("consistent=false", "consistent"));
    assert_false(query_flag("consistent", "consistent"));
    assert_false(query_flag("consistent=maybe", "consistent"));
}

static void test_schedule(void **state)
{
    static const struct {
        const char *text;
        enum schedule_problem problem;
        uint64_t seconds;
    } cases[] = {
        {"2030-01-01T10:00:00+00:00", SCHEDULE_OK, 1893492000},
        {"2030-01-01T10:00:00Z", SCHEDULE_OK, 1893492000},
        {"2030-01-01 10:00:00 UTC", SCHEDULE_OK, 1893492000},
        {"2030-01-01T10:00+02:00", SCHEDULE_OK, 1893484800},
        {"2030-01-01T10:00-0130", SCHEDULE_OK, 1893497400},
        {"2030-01-01T10:00+02", SCHEDULE_OK, 1893484800},
        {"20300101T100000Z", SCHEDULE_OK, 1893492000},
        {"2030-01-01T10:00:00.999999+00:00", SCHEDULE_OK, 1893492000},
        {"2032-02-29T00:00:00Z", SCHEDULE_OK, 1961625600},
        {"2100-03-01T00:00:00Z", SCHEDULE_OK, 4107542400},
        {"2030-01-01T10:00:00", SCHEDULE_NO_ZONE, 0},
        {"2030-01-01", SCHEDULE_NO_ZONE, 0},
        {"2020-01-01T10:00:00Z", SCHEDULE_PAST, 0},
        {"2031-02-29T00:00:00Z", SCHEDULE_UNPARSABLE, 0},
        {"2030-13-01T00:00:00Z", SCHEDULE_UNPARSABLE, 0},
        {"2030-01-01T24:00:00Z", SCHEDULE_UNPARSABLE, 0},
        {"2030-01-01T10:60:00Z", SCHEDULE_UNPARSABLE, 0},
        {"2030-01-01T10:00:00Zx", SCHEDULE_UNPARSABLE, 0},
        {"2030-01-01T10:00:00+25:00", SCHEDULE_UNPARSABLE, 0},
        {"2030-01-01T10:00:00.Z", SCHEDULE_UNPARSABLE, 0},
        {"2030-01-0110:00:00Z", SCHEDULE_UNPARSABLE, 0},
        {"tomorrow", SCHEDULE_UNPARSABLE, 0},
        {"", SCHEDULE_UNPARSABLE, 0},
        {"T", SCHEDULE_UNPARSABLE, 0},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        uint64_t us = 0, now_us = UINT64_C(1700000000000000);
        enum schedule_problem problem = schedule_parse(cases[i].text, now_us, &us);

        if (problem != cases[i].problem)
            print_error("%s\n", cases[i].text);
        assert_int_equal(problem, cases[i].problem);
        if (problem == SCHEDULE_OK)
            assert_int_equal(us / 1000000, cases[i].seconds);
    }
}

/* Every truncation of a good timestamp is refused or means what it says. */
static void test_schedule_cut(void **state)
{
    const char *whole = "2030-01-01T10:00:00.5+02:00";
    char text[64];
    uint64_t us;

    (void)state;
    for (size_t len = 0; len < strlen(whole); len++) {
        enum schedule_problem problem;

        snprintf(text, sizeof text, "%.*s", (int)len, whole);
        problem = schedule_parse(text, 0, &us);
        if (problem == SCHEDULE_OK)
            assert_int_equal(len, strlen("2030-01-01T10:00:00.5+02"));
    }
}

/* ---- through the server: facts are sampled at the moment of the request ---- */

static void test_lease_at_this_moment(void **state)
{
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    assert_int_equal(rig_code(&rig, "GET", "/primary"), 200);
    assert_int_equal(rig_code(&rig, "OPTIONS", "/primary"), 200);
    rig.agent.leader = false; /* the lease has run out, nobody notified the server */
    assert_int_equal(rig_code(&rig, "GET", "/primary"), 503);
    assert_int_equal(rig_code(&rig, "OPTIONS", "/primary"), 503);
    assert_int_equal(rig_code(&rig, "HEAD", "/"), 503);
    rig.agent.leader = true;
    rig.agent.self.state = PG_RESTARTING; /* only the lock counts ... */
    assert_int_equal(rig_code(&rig, "GET", "/primary"), 200);
    rig.agent.self.state = PG_INITDB; /* ... once there is a database */
    assert_int_equal(rig_code(&rig, "GET", "/primary"), 503);
    rig.agent.self.state = PG_RUNNING; /* ... and post_bootstrap is through */
    rig.agent.state.cluster.system_id = 0;
    assert_int_equal(rig_code(&rig, "GET", "/primary"), 503);
    rig.agent.state.cluster.system_id = 7012345678901234567u;
    assert_int_equal(rig_code(&rig, "GET", "/primary"), 200);
    rig.agent.self.state = PG_STOPPED;
    rig.agent.self.role = ROLE_UNINITIALIZED;
    assert_int_equal(rig_code(&rig, "GET", "/primary"), 503);
    assert_int_equal(rig_code(&rig, "GET", "/readiness"), 503);
    rig_close(&rig);
}

static void test_sampled(void **state)
{
    struct rig rig;
    struct command sync = {.type = COMMAND_SYNC};

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig_become_replica(&rig);
    assert_int_equal(rig_code(&rig, "GET", "/replica"), 200);
    assert_int_equal(rig_code(&rig, "GET", "/replica?lag=95"), 503);
    assert_int_equal(rig_code(&rig, "GET", "/replica?lag=96"), 200);
    rig.agent.facts.latest_end_lsn = 0x5000061; /* newer than what the leader published */
    assert_int_equal(rig_code(&rig, "GET", "/replica?lag=96"), 503);
    assert_int_equal(rig_code(&rig, "GET", "/replica?tag_dc=east&tag_w=1.4"), 200);
    assert_int_equal(rig_code(&rig, "GET", "/replica?replication_state=streaming"), 200);
    assert_int_equal(rig_code(&rig, "GET", "/async"), 200);
    assert_int_equal(rig_code(&rig, "GET", "/sync"), 503);

    rig_set_config(&rig, "{\"synchronous_mode\": true}");
    sync.sync.epoch = rig.agent.state.lock.epoch;
    sync.sync.active = true;
    memcpy(sync.sync.primary, "n1", 3);
    sync.sync.standbys_nr = 1;
    memcpy(sync.sync.standbys[0], "N0", 3); /* names are compared without case */
    assert_int_equal(fake_apply(&rig.agent, &sync), 0);
    assert_int_equal(rig_code(&rig, "GET", "/sync"), 200);
    assert_int_equal(rig_code(&rig, "GET", "/async"), 503);
    rig_set_config(&rig, "{\"synchronous_mode\": \"quorum\"}");
    assert_int_equal(rig_code(&rig, "GET", "/sync"), 503);
    assert_int_equal(rig_code(&rig, "GET", "/quorum"), 200);
    assert_int_equal(rig_code(&rig, "GET", "/read-only-quorum"), 200);

    rig.agent.quorum = false; /* the view is kept for ttl */
    rig.agent.age_ms = 2999;
    assert_int_equal(rig_code(&rig, "GET", "/quorum"), 200);
    rig.agent.age_ms = 300000;
    assert_int_equal(rig_code(&rig, "GET", "/quorum"), 503);
    assert_int_equal(rig_code(&rig, "GET", "/replica"), 200);
    assert_int_equal(rig_code(&rig, "GET", "/health"), 200);

    rig.agent.facts.query_failing = true; /* state "unknown" */
    assert_int_equal(rig_code(&rig, "GET", "/health"), 503);
    assert_int_equal(rig_code(&rig, "GET", "/replica"), 503);
    rig_close(&rig);
}

static void test_liveness(void **state)
{
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.agent.planned_ms = rig.now_ms - 2999; /* a running primary: ttl */
    assert_int_equal(rig_code(&rig, "GET", "/liveness"), 200);
    rig.agent.planned_ms = rig.now_ms - 3000;
    assert_int_equal(rig_code(&rig, "GET", "/liveness"), 503);
    rig.agent.self.role = ROLE_REPLICA; /* else: twice that */
    assert_int_equal(rig_code(&rig, "GET", "/liveness"), 200);
    rig.agent.planned_ms = rig.now_ms - 6000;
    assert_int_equal(rig_code(&rig, "GET", "/liveness"), 503);
    rig.agent.dynconf.pause = true;
    assert_int_equal(rig_code(&rig, "GET", "/liveness"), 200);
    rig.agent.dynconf.pause = false;
    rig.agent.planned_ms = UINT64_MAX;
    assert_int_equal(rig_code(&rig, "GET", "/liveness"), 200);
    assert_int_equal(rig_code(&rig, "HEAD", "/liveness"), 503);
    assert_int_equal(rig_code(&rig, "GET", "/readiness"), 200);
    rig_become_replica(&rig);
    assert_int_equal(rig_code(&rig, "GET", "/readiness"), 200);
    assert_int_equal(rig_code(&rig, "GET", "/readiness?lag=1"), 503);
    assert_int_equal(rig_code(&rig, "GET", "/readiness?lag=1&mode=write"), 200);
    rig_close(&rig);
}

static void test_strict_readiness(void **state)
{
    struct health_facts f = facts_of(RESTARTING);

    (void)state;
    assert_int_equal(health_readiness(&f, ""), 200);
    assert_non_null(strstr(health_unready(&f, ""), "not the primary yet"));
    f = facts_of(PRIMARY);
    assert_null(health_unready(&f, ""));
    f = facts_of(REPLICA);
    assert_string_equal(health_unready(&f, ""), "it is not streaming");
    f.replication_state = API_STREAMING;
    assert_null(health_unready(&f, ""));
    f.leader_lsn = 100;
    assert_non_null(strstr(health_unready(&f, ""), "lag"));
    f = (struct health_facts){.witness = true};
    assert_non_null(strstr(health_unready(&f, ""), "no majority"));
    f.quorum = true;
    assert_null(health_unready(&f, ""));
    assert_int_equal(health_readiness(&f, ""), 503);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_paths),
        cmocka_unit_test(test_primary_means_out_of_recovery),
        cmocka_unit_test(test_standby_leader_roles),
        cmocka_unit_test(test_never_primary_without_lease),
        cmocka_unit_test(test_lag),
        cmocka_unit_test(test_replication_state),
        cmocka_unit_test(test_tags),
        cmocka_unit_test(test_readiness),
        cmocka_unit_test(test_query),
        cmocka_unit_test(test_schedule),
        cmocka_unit_test(test_schedule_cut),
        cmocka_unit_test(test_lease_at_this_moment),
        cmocka_unit_test(test_sampled),
        cmocka_unit_test(test_liveness),
        cmocka_unit_test(test_strict_readiness),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
