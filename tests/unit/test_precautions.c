/* The rules of agent/findings/precautions.c. */

#include "judge_scene.h"

#define MB(n) ((uint64_t)(n) << 20)
#define GB(n) ((uint64_t)(n) << 30)

/* As with members of 0.2.0, which measure none of this. */
static void test_nothing_measured(void **state)
{
    assert_int_equal(judged(*state)->nr, 0);
}

static void test_disks(void **state)
{
    struct judge_scene *t = *state;
    struct volume *v = t->s[1].volumes;

    v[VOLUME_DATA] = v[VOLUME_WAL] = v[VOLUME_RAFT] = (struct volume){GB(4000), GB(11), 1};
    assert_int_equal(judged(t)->nr, 0);
    v[VOLUME_DATA] = v[VOLUME_WAL] = v[VOLUME_RAFT] = (struct volume){GB(20), MB(2000), 1};
    expect(t, "disk_low", "n1", FINDING_RISK, "the data directory has 2000 of 20480 MB");
    assert_int_equal(t->j.nr, 1);
    v[VOLUME_WAL] = (struct volume){GB(20), MB(400), 2};
    expect(t, "disk_nearly_full", "n1", FINDING_WRONG, "pg_wal");
    t->s[1].obstacles = OBSTACLE_BIT(OBSTACLE_DISK_FULL);
    expect_none(t, "disk_nearly_full");
    v[VOLUME_TABLESPACE] = (struct volume){GB(20), 0, 3};
    expect(t, "disk_nearly_full", "n1", FINDING_WRONG, "a tablespace");
}

static void test_raft_disk_of_a_witness(void **state)
{
    struct judge_scene *t = *state;

    t->s[3].volumes[VOLUME_RAFT] = (struct volume){GB(20), MB(300), 1};
    expect_none(t, "disk_low");
    t->s[3].volumes[VOLUME_RAFT].free = MB(200);
    expect(t, "disk_low", "n3", FINDING_RISK, "raft.data_dir");
}

/* The member has a slot that retains nothing, and the slot "old". */
static struct slot_status *retain(struct member_status *s, uint64_t bytes)
{
    if (s->slots == NULL)
        s->slots = calloc(2, sizeof(*s->slots));
    s->slots_nr = 2;
    *(s->role == ROLE_PRIMARY ? &s->flush_lsn : &s->received_lsn) = 1000 + bytes;
    s->slots[0] = (struct slot_status){.name = "new", .active = true, .restart_lsn = 1000 + bytes};
    s->slots[1] = (struct slot_status){.name = "old", .active = true, .restart_lsn = 1000};
    return &s->slots[1];
}

static void test_slot_against_free_space(void **state)
{
    struct judge_scene *t = *state;
    struct member_status *s = &t->s[2];

    retain(s, GB(3));
    expect_none(t, "slot_fills_disk"); /* the disk is unknown */
    s->volumes[VOLUME_WAL] = (struct volume){GB(25), GB(20), 1};
    expect_none(t, "slot_fills_disk");
    s->volumes[VOLUME_WAL].free = GB(12);
    expect(t, "slot_fills_disk", "n2", FINDING_RISK, "old retains 3072 MB of WAL on n2");
    s->slot_wal_limit = GB(7);
    expect_none(t, "slot_fills_disk");
    s->volumes[VOLUME_WAL].free = GB(2);
    expect(t, "slot_fills_disk", "n2", FINDING_WRONG, "2048 MB left");
    strcpy(s->query_error, "too many clients");
    expect_none(t, "slot_fills_disk");
}

static void test_slot_against_the_limit(void **state)
{
    struct judge_scene *t = *state;
    struct member_status *s = &t->s[0];

    s->slot_wal_limit = MB(1);
    retain(s, MB(20));
    expect_none(t, "slot_near_limit");
    s->slot_wal_limit = GB(5);
    retain(s, GB(2));
    assert_int_equal(judged(t)->nr, 0);
    retain(s, GB(2))->active = false;
    expect(t, "slot_retains_wal", "n0", FINDING_RISK, "old is not in use");
    retain(s, GB(3));
    expect(t, "slot_near_limit", "n0", FINDING_RISK, "(5120 MB)");
    retain(s, GB(3))->restart_lsn = 0; /* it has never been used */
    assert_int_equal(judged(t)->nr, 0);
}

static void test_wal_for_an_absent_member(void **state)
{
    struct judge_scene *t = *state;
    struct member_status *s = &t->s[0];
    struct slot_status *slot = retain(s, GB(3));

    s->slot_wal_limit = GB(5);
    slot->active = false;
    strcpy(slot->name, "n2");
    expect(t, "slot_near_limit", "n0", FINDING_RISK, "slot n2");
    t->p[2].fresh = false;
    expect_none(t, "slot_near_limit");
    expect_none(t, "slot_retains_wal");
    s->slot_wal_limit = SLOT_WAL_UNLIMITED;
    s->volumes[VOLUME_WAL] = (struct volume){.size = GB(100), .free = GB(10)};
    expect(t, "slot_fills_disk", "n0", FINDING_RISK, "slot n2");
}

static void test_no_limit(void **state)
{
    struct judge_scene *t = *state;

    retain(&t->s[0], 0);
    retain(&t->s[1], 0);
    expect_none(t, "slot_wal_unlimited"); /* PostgreSQL 12 */
    t->s[0].slot_wal_limit = t->s[1].slot_wal_limit = SLOT_WAL_UNLIMITED;
    expect(t, "slot_wal_unlimited", "", FINDING_RISK, "on n0");
    assert_int_equal(t->j.nr, 1);
}

static void test_streaming_error(void **state)
{
    struct judge_scene *t = *state;

    strcpy(t->s[1].upstream, "n2");
    strcpy(t->s[1].streaming_error, "FATAL: the cause");
    expect_none(t, "streaming_fails");
    t->s[1].streaming = false;
    expect(t, "streaming_fails", "n1", FINDING_RISK, "FATAL: the cause");
    lasts(t, 10);
    expect(t, "streaming_fails", "n1", FINDING_WRONG, "FATAL: the cause");
    t->s[2].state = PG_RESTARTING;
    expect_none(t, "streaming_fails");
    t->s[2].state = PG_RUNNING;
    t->in.leader_ready = false;
    expect_none(t, "streaming_fails");
}

static void test_throttling_and_stalls(void **state)
{
    struct judge_scene *t = *state;

    t->s[0].throttled_percent = 9;
    t->s[1].task_idle_ms = 29999;
    assert_int_equal(judged(t)->nr, 0);
    t->s[0].throttled_percent = 10;
    expect(t, "cpu_throttled", "n0", FINDING_RISK, "10 percent");
    t->s[1].task_idle_ms = 30000;
    t->s[1].state = PG_STOPPING;
    expect(t, "operation_stalled", "n1", FINDING_RISK, "\"stopping\" has made no progress for 30 s");
    strcpy(t->s[1].task, "restart");
    expect(t, "operation_stalled", "n1", FINDING_RISK, "\"restart\"");
}

static void set_poolers(struct member_status *s, const char *list)
{
    free(s->pgbouncer);
    assert_true(asprintf(&s->pgbouncer, "{\"poolers\": [%s]}", list) > 0);
}

static void test_poolers(void **state)
{
    struct judge_scene *t = *state;

    set_poolers(&t->s[3], "{\"state\": \"active\", \"remote\": false}");
    lasts(t, 5);
    expect(t, "pgbouncer_missing", "n0", FINDING_RISK, "but n3 does");
    set_poolers(&t->s[0], ""); /* enough for a witness's pooler */
    expect_none(t, "pgbouncer_missing");
    set_poolers(&t->s[1], "{\"state\": \"active\", \"remote\": false, \"held_databases\": 2}");
    lasts(t, 5);
    expect(t, "pgbouncer_missing", "n0", FINDING_RISK, "but n1 does");
    expect(t, "pgbouncer_database_held", "n1", FINDING_RISK, "2 database(s)");
    set_poolers(&t->s[0], "{\"state\": \"active\", \"remote\": false}");
    expect_none(t, "pgbouncer_missing");
}

static void test_a_pooler_on_a_witness(void **state)
{
    struct judge_scene *t = *state;

    set_poolers(&t->s[3], "{\"address\": \"app:6432\", \"state\": \"unreachable\", \"error\": \"no answer\"}");
    expect(t, "pgbouncer_failing", "n3", FINDING_WRONG, "app:6432: no answer");
    set_poolers(&t->s[3], "{\"state\": \"paused_by_operator\"}");
    expect(t, "pgbouncer_paused_by_operator", "n3", FINDING_RISK, "paused by an operator");
}

static void test_a_pooler_has_time_to_start(void **state)
{
    struct judge_scene *t = *state;

    set_poolers(&t->s[1], "{\"state\": \"unreachable\", \"error\": \"no answer\", \"awaited\": true}");
    expect(t, "pgbouncer_failing", "n1", FINDING_RISK, "no answer");
    lasts(t, 31);
    expect(t, "pgbouncer_failing", "n1", FINDING_WRONG, "no answer");
}

static void test_members_are_compared_with_the_leader(void **state)
{
    struct judge_scene *t = *state;

    t->s[0].traits = (struct traits){{"x86_64", "2.36", "72", "on", "17.6", "17.6"}};
    expect_none(t, "members_differ"); /* an older release publishes none */
    t->s[1].traits = (struct traits){{"x86_64", "2.36", "72", "on", "17.6", "17.5"}};
    t->s[2].traits = (struct traits){{"x86_64", "2.41", "72", "off", "17.6", "17.6"}};
    expect(t, "members_differ", "n1", FINDING_NOTE, "the running PostgreSQL is 17.5 here, but 17.6 on n0");
    expect(t, "members_differ", "n2", FINDING_RISK, "glibc is 2.41 here, but 2.36 on n0; data_checksums is off");
}

static void test_clocks(void **state)
{
    struct judge_scene *t = *state;

    t->s[0].wall_us = (uint64_t)JUDGE_WALL_S * 1000000;
    t->s[1].wall_us = (uint64_t)(JUDGE_WALL_S - 12) * 1000000;
    t->f.members[1].shown.age_ms = 3000;
    expect_none(t, "clocks_differ");
    t->f.members[1].shown.age_ms = 0;
    lasts(t, 5);
    expect(t, "clocks_differ", "n1", FINDING_RISK, "12 s behind that of n0");
    t->f.members[0].shown.leader = false;
    lasts(t, 5);
    expect(t, "clocks_differ", "n1", FINDING_RISK, "12 s behind that of n3");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        JUDGE_TEST(test_nothing_measured),
        JUDGE_TEST(test_disks),
        JUDGE_TEST(test_raft_disk_of_a_witness),
        JUDGE_TEST(test_slot_against_free_space),
        JUDGE_TEST(test_slot_against_the_limit),
        JUDGE_TEST(test_wal_for_an_absent_member),
        JUDGE_TEST(test_no_limit),
        JUDGE_TEST(test_streaming_error),
        JUDGE_TEST(test_throttling_and_stalls),
        JUDGE_TEST(test_members_are_compared_with_the_leader),
        JUDGE_TEST(test_clocks),
        JUDGE_TEST(test_poolers),
        JUDGE_TEST(test_a_pooler_on_a_witness),
        JUDGE_TEST(test_a_pooler_has_time_to_start),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
