/* The disks' reserve, and the warning that should make it needless. */

#include "judge_scene.h"
#include "pgquorum/agent/findings/disk_trend.h"
#include "pgquorum/agent/policy/reserve.h"
#include "pgquorum/pgdata/member_rules.h"

#define MB(n) ((uint64_t)(n) << 20)
#define GB(n) ((uint64_t)(n) << 30)

static void expect_no_change_without_a_request(struct reserve_machine *m)
{
    enum reserve_phase phase = m->phase;

    m->files_done = true;
    for (enum gate gate = GATE_UNKNOWN; gate <= GATE_CLOSED; gate++)
        reserve_advance(m, gate, UINT32_MAX);
    assert_int_equal(m->phase, phase);
}

/* Only a request releases the reserve, and the applications are kept out first (S125). */
static void test_no_writer_gets_the_reserve(void **state)
{
    struct reserve_machine m = {0};

    (void)state;
    expect_no_change_without_a_request(&m);
    reserve_request(&m, true, 1000);
    reserve_advance(&m, GATE_UNKNOWN, 1100);
    assert_true(m.phase == RESERVE_CLOSING && reserve_keeps_out(&m));
    reserve_advance(&m, GATE_CLOSED, 1200);
    reserve_request(&m, true, 1300);
    assert_int_equal(m.phase, RESERVE_RELEASED);
    expect_no_change_without_a_request(&m);

    reserve_request(&m, false, 2000);
    assert_true(reserve_keeps_out(&m)); /* until it is refilled */
    m.files_done = true;
    reserve_advance(&m, GATE_UNKNOWN, UINT32_MAX);
    assert_true(m.phase == RESERVE_ADMITTING && !reserve_keeps_out(&m));
    reserve_advance(&m, GATE_OPEN, UINT32_MAX);
    assert_int_equal(m.phase, RESERVE_KEPT);
}

static void test_a_server_that_does_not_answer_gets_room_too(void **state)
{
    struct reserve_machine m = {0};

    (void)state;
    reserve_request(&m, true, 1000);
    reserve_advance(&m, GATE_UNKNOWN, 1000 + RESERVE_CLOSING_MS);
    assert_int_equal(m.phase, RESERVE_RELEASED);
}

static void test_a_standby_that_missed_the_admission(void **state)
{
    struct member_status primary = {.state = PG_RUNNING, .obstacles = OBSTACLE_BIT(OBSTACLE_DISK_FULL)};
    struct reserve_machine m = {.phase = RESERVE_RELEASED};

    (void)state;
    reserve_follow(&m, &primary, 1000); /* it has yet to be released */
    reserve_follow(&m, &primary, 10000);
    primary = (struct member_status){.state = PG_RUNNING, .reserve.phase = RESERVE_RELEASED};
    reserve_follow(&m, &primary, 20000);
    primary.reserve.phase = RESERVE_KEPT;
    reserve_follow(&m, &primary, 30000);
    assert_int_equal(m.phase, RESERVE_RELEASED);
    reserve_follow(&m, &primary, 30000 + RESERVE_FOLLOW_MS);
    assert_int_equal(m.phase, RESERVE_ADMITTING);
}

static size_t rejections_without_names(const char *superuser, bool agent_rules)
{
    struct config config = {
        .postgresql = {.superuser.username = (char *)superuser, .replication.username = (char *)"r"}};
    json_auto_t *dynamic = json_pack("{s:b}", "agent_rules", agent_rules);
    json_auto_t *rules = member_rules_keep_out(&config, dynamic, NULL, NULL);

    return json_array_size(rules);
}

/* The rules that keep the applications out reject no member (S126). */
static void test_members_are_not_kept_out(void **state)
{
    (void)state;
    assert_int_equal(rejections_without_names("pgquorum", true), 1);
    assert_int_equal(rejections_without_names("pgquorum", false), 0);
    assert_int_equal(rejections_without_names("postgres", true), 0);
}

/* The seconds that are left at the first warning, if the disk fills for `for_s`; 0 if none comes. */
static uint64_t notice_s(uint64_t free_bytes, uint64_t bytes_per_s, uint64_t for_s)
{
    struct disk_trend trend = {0};

    for (uint64_t s = 1; s < for_s + 86400 && free_bytes > 5 * bytes_per_s; s += 5) {
        uint64_t rate = disk_trend_add(&trend, free_bytes, s * 1000);

        if (rate != 0) {
            assert_int_equal(rate, bytes_per_s * 3600);
            return free_bytes / bytes_per_s;
        }
        free_bytes -= s < for_s ? 5 * bytes_per_s : 1024;
    }
    return 0;
}

static void test_trend(void **state)
{
    (void)state;
    assert_in_range(notice_s(GB(10), MB(50), UINT32_MAX), 120, 450);
    assert_in_range(notice_s(GB(100), MB(1), UINT32_MAX), 14 * 3600, 15 * 3600);
    assert_in_range(notice_s(GB(100), 30000, UINT32_MAX), 29 * 86400, 30 * 86400);
    assert_int_equal(notice_s(GB(100), MB(100), 200), 0); /* one large load */
    assert_int_equal(notice_s(GB(20), MB(2), 1800), 0);   /* WAL that grows to max_wal_size */
}

static void test_findings(void **state)
{
    struct judge_scene *t = *state;

    t->s[1].volumes[VOLUME_DATA] = (struct volume){GB(100), GB(50), 1};
    t->s[1].growth = (struct growth_status){GB(5), VOLUME_DATA, "table log"};
    expect(t, "disk_filling", "n1", FINDING_RISK, "5120 MB an hour, and will be full in about 10 hours; table log");
    t->s[1].reserve = (struct reserve_status){.held = MB(10), .wanted = MB(64)};
    expect(t, "reserve_missing", "n1", FINDING_NOTE, "10 of 64 MB");
    t->s[1].reserve.phase = RESERVE_ADMITTING;
    expect(t, "applications_kept_out", "n1", FINDING_WRONG, "n1 keeps");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_no_writer_gets_the_reserve),
        cmocka_unit_test(test_a_server_that_does_not_answer_gets_room_too),
        cmocka_unit_test(test_members_are_not_kept_out),
        cmocka_unit_test(test_a_standby_that_missed_the_admission),
        cmocka_unit_test(test_trend),
        JUDGE_TEST(test_findings),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
