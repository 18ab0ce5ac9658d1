#include "agent/wal_age.h"
#include "judge_scene.h"

/* n0 leads. Each letter is the site of one of n0 to n2; the witness n3 is in a third place, and only n0 to n2 vote. */
static void place(struct judge_scene *t, const char *sites, enum site_mode mode)
{
    struct ha_view *v = &t->f.view;

    v->cluster.site_mode = mode;
    v->cluster.home[0] = sites[0];
    v->sync.active = t->state.sync.active = true;
    t->p[0].epoch = v->lock.epoch;
    for (unsigned i = 0; i < 3; i++) {
        t->p[i].site[0] = t->state.members[i].site[0] = sites[i];
        t->p[i].in_sync = mode != SITES_STANDBY || sites[i] == sites[0];
        t->p[i].streaming = i != 0;
        candidate_place(v, &t->p[i]);
        t->f.members[i].connected_voter = true;
    }
}

static enum site_loss loss(struct judge_scene *t, const char *name)
{
    struct site_forecast sites[MEMBERS_MAX];
    unsigned sites_nr;

    judged(t);
    sites_nr = forecast_sites(&t->f, sites);
    for (unsigned i = 0; i < sites_nr; i++) {
        if (strcmp(sites[i].name, name) == 0)
            return sites[i].loss;
    }
    fail_msg("no site %s", name);
    return SITE_LOSS_UNKNOWN;
}

static void test_the_votes_and_the_synchronous_set_decide(void **state)
{
    struct judge_scene *t = *state;

    place(t, "aab", SITES_LABELS);
    t->f.view.sync.quorum = 1;
    assert_int_equal(loss(t, "a"), SITE_LOSS_takeover_with_loss);
    assert_int_equal(loss(t, "b"), SITE_LOSS_writes_go_on);
    t->f.view.sync.quorum = 0;
    assert_int_equal(loss(t, "a"), SITE_LOSS_takeover);
    /* A member without usable data cannot take over (S93). */
    t->p[2].obstacles = OBSTACLE_BIT(OBSTACLE_WRONG_DATA);
    assert_int_equal(loss(t, "a"), SITE_LOSS_writes_stop);
    t->p[2].obstacles = 0;
    t->p[2].running = false; /* its base backup has not become consistent yet */
    assert_int_equal(loss(t, "a"), SITE_LOSS_writes_stop);
    t->p[2].running = true;
    place(t, "abb", SITES_LABELS);
    assert_int_equal(loss(t, "a"), SITE_LOSS_failover);
    assert_int_equal(loss(t, "b"), SITE_LOSS_writes_stop);
    strcpy(t->s[0].local_commits, "a role");
    assert_int_equal(loss(t, "a"), SITE_LOSS_failover_with_loss);
    t->scene.dynconf.pause = true;
    assert_int_equal(loss(t, "a"), SITE_LOSS_manual_failover);
    t->f.view.raft.quorum = false;
    assert_int_equal(loss(t, "a"), SITE_LOSS_UNKNOWN);
}

static void test_strict_mode_waits_for_the_other_site(void **state)
{
    struct judge_scene *t = *state;

    place(t, "aab", SITES_SYNCHRONOUS);
    assert_int_equal(loss(t, "b"), SITE_LOSS_one_site);
    t->scene.dynconf.sync_strict = t->f.view.sync.needs_standby = true;
    assert_int_equal(loss(t, "b"), SITE_LOSS_commits_wait);
    place(t, "aab", SITES_STANDBY);
    assert_int_equal(loss(t, "b"), SITE_LOSS_writes_go_on);
}

static void test_layouts_that_lack_a_host(void **state)
{
    struct judge_scene *t = *state;

    place(t, "abb", SITES_STANDBY);
    expect(t, "site_no_standby", "", FINDING_RISK, "the site a has no standby");
    expect_none(t, "no_successor");
    expect_none(t, "not_eligible");
    place(t, "aaa", SITES_SYNCHRONOUS);
    lasts(t, 10);
    expect(t, "site_alone", "", FINDING_RISK, "only the site a");
    expect_none(t, "sites_lapsed");
    t->p[2].site[0] = '\0';
    expect(t, "site_unset", "n2", FINDING_NOTE, "n2 has no site"); /* a host that joins has no record at first */
    lasts(t, 10);
    expect(t, "site_unset", "n2", FINDING_RISK, "n2 has no site");
}

static void test_a_planned_lapse_is_not_wrong(void **state)
{
    struct judge_scene *t = *state;

    place(t, "aab", SITES_SYNCHRONOUS);
    t->s[2].state = PG_CREATING_REPLICA;
    lasts(t, 3600);
    expect(t, "sites_lapsed", "n2", FINDING_RISK, "only in the site a");
    t->s[2].state = PG_STARTING;
    expect(t, "sites_lapsed", "", FINDING_RISK, "only in the site a");
    lasts(t, 60);
    expect(t, "sites_lapsed", "", FINDING_WRONG, "only in the site a");
}

/* The primary writes one byte in each millisecond, for a day, and then rests. */
static void test_the_age_of_wal_is_never_too_low(void **state)
{
    static struct wal_age w;
    const uint64_t end = 86400000;

    (void)state;
    for (uint64_t ms = 250; ms <= end; ms += 250)
        wal_age_note(&w, ms, ms);
    for (uint64_t age = 1000; age < end; age += age / 3)
        assert_in_range(wal_age_ms(&w, end - age, end), age - 250, age + age / 4 + 500);
    wal_age_note(&w, end, 2 * end);
    assert_int_equal(wal_age_ms(&w, end, 2 * end), 0);
    wal_age_note(&w, end + 1, 2 * end);
    assert_int_equal(wal_age_ms(&w, end, 2 * end + 3000), 3000);
    wal_age_note(&w, 5000, 2 * end + 4000); /* a restore */
    assert_int_equal(wal_age_ms(&w, 5000, 2 * end + 5000), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        JUDGE_TEST(test_the_votes_and_the_synchronous_set_decide),
        JUDGE_TEST(test_strict_mode_waits_for_the_other_site),
        JUDGE_TEST(test_layouts_that_lack_a_host),
        JUDGE_TEST(test_a_planned_lapse_is_not_wrong),
        cmocka_unit_test(test_the_age_of_wal_is_never_too_low),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
