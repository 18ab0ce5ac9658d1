/* Whether a member may stop, and which commands end an outage, from literal facts. */

#include "http_rig.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/remedy.h"
#include "pgquorum/agent/takeover_forecast.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { MEMBERS = 4, MB = 1 << 20 };

static struct forecast f;
static struct scene scene;
static struct member_status s[MEMBERS];
static struct ha_peer *const p = f.view.peers;

/* Quorum mode. n0 leads, n1 and n2 stream, and n3 is a witness without a vote. */
static void healthy(void)
{
    scene_init(&scene);
    f = (struct forecast){.voters = 3, .voters_reachable = 3, .voters_needed = 2, .sync_standbys = 2};
    f.members_nr = MEMBERS;
    f.knows_cluster = true;
    for (unsigned i = 0; i < MEMBERS; i++) {
        struct forecast_member *m = &f.members[i];

        member_status_init(&s[i]);
        s[i].state = PG_RUNNING;
        s[i].role = i == 0 ? ROLE_PRIMARY : ROLE_REPLICA;
        strcpy(s[i].upstream, "n0");
        snprintf(m->shown.name, NAME_LEN, "n%u", i);
        m->shown.status = &s[i];
        m->connected_voter = i < 3;
        scene_peer(&scene, m->shown.name)->in_sync = i < 3;
    }
    scene.dynconf.sync_mode = SYNC_QUORUM;
    scene.dynconf.sync_node_count = 1;
    f.view = scene.v;
    p[0].primary = p[0].sync_primary = p[3].witness = f.view.config.witness = f.view.sync.active = true;
    p[0].streaming = p[3].streaming = false;
    f.view.sync.quorum = 1;
    s[0].epoch = f.view.lock.epoch;
    f.leader_lsn = f.view.lock.holder_lsn = p[0].lsn;
    f.view.lock.phase = LOCK_HELD;
    strcpy(f.view.lock.holder, "n0");
    strcpy(f.view.name, "n4");
}

static const struct forecast *forecast(void)
{
    for (unsigned i = 0; i < MEMBERS; i++)
        f.members[i].candidate = p[i];
    f.view.sync.needs_standby |= scene.dynconf.sync_strict;
    return &f;
}

static void one_synchronous_standby(enum sync_mode mode)
{
    scene.dynconf.sync_mode = mode;
    p[2].in_sync = false;
    f.sync_standbys = 1;
    f.view.sync.quorum = 0;
}

static void asynchronous(void)
{
    scene.dynconf.sync_mode = SYNC_OFF;
    f.view.sync.active = false;
}

/* ---- may stop ---- */

static void expect_stop(const char *words)
{
    char text[EXPLAIN_LEN];
    bool yes = may_stop(forecast(), text) == STOP_SAFE;

    if (yes != (words == NULL) || (words != NULL && strstr(text, words) == NULL))
        fail_msg("expected %s, got: %s", words != NULL ? words : "yes", text);
}

#define STOP(change, words) (healthy(), (void)(change), expect_stop(words))

static void test_may_stop(void **state)
{
    (void)state;
    STOP(0, NULL);
    STOP(asynchronous(), NULL);
    STOP((f.view.raft.quorum = false, f.voters_reachable = 1), "cannot know");
    STOP(f.view.raft.quorum = false, "waits for a Raft leader");
    STOP(s[0].state = PG_RESTARTING, "not running as the leader");
    STOP(scene.dynconf.pause = true, "maintenance mode");
    STOP(f.view.lock.unenforced = true, "maintenance mode");
    STOP(f.view.request.id = 1, "switchover");
    STOP((f.view.request.id = 1, f.view.request.scheduled_at_us = 59000000), "switchover");
    STOP((f.view.request.id = 1, f.view.request.scheduled_at_us = 61000000), NULL);
    STOP(f.membership_changing = true, "membership");
    STOP(f.reboot = &(struct state_procedure){.member = "n2"}, "n2 has the turn to reboot");
    STOP((f.voters = f.voters_reachable = 2, p[2].streaming = false), "n2 is not streaming"); /* not "cannot spare" */
    STOP(f.voters_reachable = 2, "not all voters");
    STOP(f.voters = f.voters_reachable = 2, "1 of 2 voters would be left");
    STOP(p[3].fresh = false, "n3 is unreachable");
    STOP(strcpy(s[1].unlinked, "n2"), "n1 has no connection to n2");
    STOP(p[3].obstacles = OBSTACLE_BIT(OBSTACLE_RAFT_BEHIND), "catching up");
    STOP(p[2].obstacles = OBSTACLE_BIT(OBSTACLE_STOPPING), "shutting down");
    STOP(s[2].state = PG_CREATING_REPLICA, "creating replica");
    STOP(s[1].hang_ms = 2000, "does not answer");
    STOP(p[2].streaming = false, "n2 is not streaming");
    STOP(p[2].timeline--, "timeline");
    STOP((asynchronous(), p[1].nofailover = p[2].nofailover = true), "no member may take over");
    STOP((asynchronous(), s[0].own_sync_names = true), "synchronous_standby_names");
}

static void test_may_stop_needs_a_settled_set(void **state)
{
    (void)state;
    STOP(f.view.sync.active = false, "not settled");
    STOP(scene.dynconf.sync_mode = SYNC_OFF, "being turned off");
    STOP(p[0].sync_primary = false, "not settled");
    STOP(f.view.sync.quorum = 2, "not settled");
    STOP(f.sync_standbys = 3, "not settled");
    STOP(s[2].nosync = true, "not settled");
    STOP(scene.dynconf.sync_mode = SYNC_ON, "not settled");
    STOP(one_synchronous_standby(SYNC_QUORUM), "not settled"); /* n2 is about to enter it */
    STOP((one_synchronous_standby(SYNC_QUORUM), s[2].nosync = true), NULL);
    STOP((one_synchronous_standby(SYNC_QUORUM), strcpy(s[2].upstream, "n1")), NULL);
    STOP(one_synchronous_standby(SYNC_ON), NULL);
    STOP((one_synchronous_standby(SYNC_ON), s[2].sync_priority = 2), "not settled");
    STOP((one_synchronous_standby(SYNC_ON), scene.dynconf.sync_node_count = 2), "not settled");
    STOP(scene.dynconf.sync_strict = true, NULL);
    STOP((one_synchronous_standby(SYNC_ON), scene.dynconf.sync_strict = s[2].nosync = true), "strict");
}

/* ---- remedies ---- */

static void leader_lost(void)
{
    p[0].fresh = f.members[0].connected_voter = false;
    f.voters_reachable = 2;
    f.view.lock.phase = LOCK_FREE;
}

/* Each remedy is written as "HOST: COMMAND (LOSS); ". */
static void expect_remedies(const char *expected)
{
    json_t *list = remedies_json(forecast()), *row;
    struct buf text;
    size_t i;

    buf_init(&text, 4096);
    json_array_foreach(list, i, row)
    {
        const char *host = json_string_value(json_object_get(row, "run_on"));

        buf_printf(&text, "%s%s%s (%s); ", host != NULL ? host : "", host != NULL ? ": " : "",
                   json_string_value(json_object_get(row, "command")),
                   json_string_value(json_object_get(row, "loses")));
    }
    assert_string_equal(buf_cstr(&text), expected);
    buf_close(&text);
    json_decref(list);
}

#define REMEDY(change, expected) (healthy(), (void)(change), expect_remedies(expected))
#define START(host) host ": systemctl start pgquorum (nothing); "
#define START_ASYNC(host)                                                                                  \
    host ": systemctl start pgquorum (nothing, but a standby can then take over without the last commits " \
         "(asynchronous replication)); "
#define REPAIR(host) host ": systemctl restart pgquorum (nothing); "
#define FAILOVER(name, more) \
    "pgquorum failover --candidate " name more " (any commits that " name " has not received); "

static void test_no_remedy_without_an_outage(void **state)
{
    (void)state;
    REMEDY(0, "");
    REMEDY(scene.dynconf.pause = true, "");
    REMEDY(p[0].fresh = false, "");
    REMEDY(s[0].state = PG_STARTING, "");
    REMEDY((leader_lost(), f.view.lock.phase = LOCK_SEALED), "");
    REMEDY(leader_lost(), "");
    REMEDY((leader_lost(), p[1].final = p[2].final = false, f.view.lock.leaderless_ms = NOW - 100), "");
}

static void test_remedies(void **state)
{
    (void)state;
    REMEDY((leader_lost(), p[1].fresh = false), START("n0") START("n1") FAILOVER("n2", ""));
    REMEDY((leader_lost(), one_synchronous_standby(SYNC_ON), p[1].running = p[2].fresh = false),
           START("n0") START("n2"));
    REMEDY((leader_lost(), asynchronous(), p[1].fresh = p[2].running = false), START("n0") START_ASYNC("n1"));
    REMEDY((leader_lost(), asynchronous(), f.leader_lsn = f.view.lock.holder_lsn = 2 * MB, p[2].lsn = 1152),
           START("n0") "pgquorum failover --candidate n2 (the commits that n2 lacks, at least 2096000 bytes of WAL); ");
    REMEDY((leader_lost(), scene.dynconf.slots_strict = p[1].slots_missing = p[2].slots_missing = true),
           START("n0") "pgquorum failover --candidate n1 (no acknowledged commit; a replication slot, whose "
                       "consumer must start over); ");
    REMEDY((leader_lost(), asynchronous(), p[1].barred = p[2].barred = true),
           START("n0") FAILOVER("n1", " --unfenced n0"));
    REMEDY((leader_lost(), p[1].watchdog_failed = true, p[2].obstacles = OBSTACLE_BIT(OBSTACLE_STALE_POSITION)),
           START("n0") "pgquorum restart n2 --force (the sessions on n2); n1: systemctl restart pgquorum (nothing); ");
    REMEDY((leader_lost(), asynchronous(), p[1].nofailover = true, p[2].running = false),
           START("n0") "pgquorum reload n1 --force (any commits that n1 has not received); ");
    REMEDY((asynchronous(), scene.dynconf.pause = true, f.view.lock.phase = LOCK_FREE, p[0].running = false,
            strcpy(s[0].reason_code, "paused_not_running")),
           "pgquorum restart n0 --force (nothing); pgquorum resume (what an automatic failover would); "
           "pgquorum failover --candidate n1 (any commits that n1 has not received); ");
    REMEDY((p[0].fresh = false, f.view.lock.unenforced = true), START("n0") FAILOVER("n1", " --unfenced n0"));
    REMEDY(s[0].state = PG_START_FAILED, REPAIR("n0") FAILOVER("n1", ""));
    REMEDY((s[0].state = PG_START_FAILED, p[1].obstacles = p[2].obstacles = OBSTACLE_BIT(OBSTACLE_DISK_FULL),
            s[1].reserve.held = MB),
           "pgquorum reserve release (no data, but keeps the applications out until you have freed room); " REPAIR(
               "n0, n1, n2"));
    REMEDY((scene.dynconf.sync_strict = true, p[1].fresh = p[2].streaming = false,
            strcpy(s[2].reason_code, "rewind_interrupted")),
           START("n1") "pgquorum reinit n2 (the data directory of n2); "
                       "pgquorum edit-config -s synchronous_mode_strict=false "
                       "(later commits, if n0 is lost before a standby has them); ");
}

static void expect_codes(const char *expected)
{
    json_auto_t *list = remedies_json(forecast());
    char codes[EXPLAIN_LEN] = "";

    EACH_ITEM(list, row)
        text_append_item(codes, sizeof(codes), " ", member_text(row, "code"));
    assert_string_equal(codes, expected);
}

static void all_empty(void)
{
    f.view.lock.phase = LOCK_FREE;
    f.has_backups = true;
    for (unsigned i = 0; i < 3; i++) {
        s[i].state = PG_STOPPED;
        s[i].data_empty = true;
        p[i].running = p[i].primary = false;
    }
}

static void has_data(unsigned i, const char *code, const char *reason)
{
    s[i].data_empty = false;
    snprintf(s[i].reason_code, NAME_LEN, "%s", code);
    snprintf(s[i].reason, REASON_LEN, "%s", reason);
}

static void failed_to_start(unsigned i, const char *code, const char *reason)
{
    has_data(i, code, reason);
    strcpy(s[i].reason_cause, "start_failed");
}

#define LAST_STEPS(change, expected) (healthy(), all_empty(), (void)(change), expect_codes(expected))
#define BAD_CHECKPOINT "PostgreSQL did not start: PANIC: could not locate a valid checkpoint record"

/* A restore is advised only if every member answers and none has usable data (S152). */
static void test_the_last_steps(void **state)
{
    char text[EXPLAIN_LEN];

    (void)state;
    LAST_STEPS(0, "mount_data restore");
    LAST_STEPS(p[3].fresh = false, "mount_data restore"); /* the witness */
    LAST_STEPS((has_data(1, "data_unusable", "it is empty now"), strcpy(s[1].reason_cause, "data_vanished")),
               "mount_data restore");
    LAST_STEPS(f.has_backups = false, "mount_data start_over");
    LAST_STEPS(p[2].fresh = false, "start mount_data start_over");
    assert_non_null(strstr(remedies_text(&f, text), "no backup has, although n2 may still have them"));
    LAST_STEPS(has_data(1, "data_unusable", "no permission"), "mount_data repair start_over");
    LAST_STEPS(failed_to_start(1, "in_progress", "PostgreSQL did not start: FATAL: no port"),
               "mount_data repair start_over");
    LAST_STEPS(has_data(1, "system_id_mismatch", ""), "mount_data keep_upgrade start_over");
    LAST_STEPS(has_data(1, "in_progress", "crash recovery"), "mount_data");
    LAST_STEPS(f.view.transition.phase = TRANSITION_TRIAL, "mount_data end_restore");
    LAST_STEPS(failed_to_start(0, "start_failed", BAD_CHECKPOINT), "mount_data repair restore reset_wal");
    assert_non_null(strstr(remedies_text(&f, text), "`pgquorum restore --to latest --switch`"));
    LAST_STEPS((f.knows_cluster = false, scene.pg.data = PG_DATA_USED, scene.pg.run = PG_RUN_NONE), "rebuild");
}

static void test_a_failover_gives_up_an_upgrade_by_hand(void **state)
{
    (void)state;
    healthy();
    f.view.lock.phase = LOCK_FREE;
    p[0].running = p[0].primary = p[1].in_sync = p[2].in_sync = false;
    has_data(0, "system_id_mismatch", "");
    s[1].server_version = 130021;
    expect_remedies(REPAIR("n0") "follow docs/upgrade/major.md#if-pg_upgrade-has-already-run (the commits "
                                 "that n0 lacked then); pgquorum failover --candidate n1 (any commits that n1 has not "
                                 "received, and any pg_upgrade on n0: the cluster stays on PostgreSQL 13); ");
}

static void majority_lost(void)
{
    p[0].fresh = f.view.raft.quorum = false;
    f.voters_reachable = 1;
    strcpy(f.missing, "n0");
}

static void stopped_at(unsigned i, uint64_t lsn)
{
    s[i].wal_end_lsn = lsn;
    s[i].wal_end_timeline = p[i].timeline;
    p[i].running = false;
    p[i].lsn = p[i].timeline = 0;
}

#define LACKS(name) "all commits that " name " lacks; a missing member may have been the primary without its knowledge"
#define TAKEOVER(change, name) \
    REMEDY((majority_lost(), change), START("n0") name ": pgquorum takeover (" LACKS(name) "); ")

/* A takeover chooses a member with the most WAL, and among equals stays in the primary's site (S92). */
static void test_takeover_ranks_as_an_election(void **state)
{
    (void)state;
    TAKEOVER(0, "n1");
    TAKEOVER(p[2].priority = 2, "n2");
    TAKEOVER(f.members[2].last_known.in_sync = true, "n2");
    TAKEOVER(strcpy(f.last_primary, "n2"), "n2");
    TAKEOVER((strcpy(f.last_primary, "n1"), p[1].unfit = UNFIT_DAMAGED), "n2");
    TAKEOVER(f.members[1].last_known.away = f.members[1].last_known.in_sync = true, "n2");
    TAKEOVER((f.members[2].last_known.away = true, p[2].lsn++), "n2");
    TAKEOVER((f.members[1].last_known.in_sync = true, stopped_at(2, p[1].lsn + 1)), "n2");
    TAKEOVER((p[1].nofailover = true, p[1].lsn++), "n2");
    REMEDY((majority_lost(), f.needs_recover = "during a restore"),
           START("n0") "n1: " RECOVER_COMMAND " (the commits that only they had); ");
}

/* Neither a takeover nor its forecast counts a member without usable data (S93). */
static void test_takeover_needs_usable_data(void **state)
{
    char text[EXPLAIN_LEN];

    (void)state;
    TAKEOVER(f.members[1].last_known.foreign_data = true, "n2");
    REMEDY((majority_lost(), p[1].obstacles = p[2].obstacles = OBSTACLE_BIT(OBSTACLE_WRONG_DATA)),
           START("n0") REPAIR("n1, n2") "follow docs/runbooks/recovery.md#no-member-has-usable-data "
                                        "(all commits that no "
                                        "backup has, although n0 may still have them); ");
    healthy();
    f.pair = true;
    f.voters = f.voters_reachable = f.voters_needed = 1;
    p[1].obstacles = OBSTACLE_BIT(OBSTACLE_WRONG_DATA);
    explain_loss(forecast(), &f.members[0], text);
    assert_non_null(strstr(text, "`pgquorum takeover` on n2"));
    p[2].fresh = false;
    explain_loss(forecast(), &f.members[0], text);
    assert_non_null(strstr(text, "no standby could take over"));
}

/* A member that refuses this node, or is refused by it, runs. Neither a start nor `recover` helps. */
static void test_no_remedy_for_a_refusal(void **state)
{
    (void)state;
    REMEDY((p[0].fresh = p[1].fresh = f.view.raft.quorum = false, f.voters_reachable = 1, strcpy(f.missing, "n0, n1"),
            f.members[0].shown.refusal = f.members[1].shown.refusal = "raft.password"),
           "");
    REMEDY((leader_lost(), p[1].fresh = false, f.members[1].shown.refusal = "raft.password"),
           START("n0") FAILOVER("n2", ""));
}

static void test_a_standby_may_stream_without_its_agent(void **state)
{
    char text[EXPLAIN_LEN];

    (void)state;
    healthy();
    scene.dynconf.sync_strict = true;
    p[1].streaming = p[2].streaming = false;
    explain_leader(forecast(), text);
    assert_string_equal(text, "n0 is the leader, but commits wait for a synchronous standby (synchronous_mode_strict)");
    p[2].fresh = false;
    explain_leader(forecast(), text);
    assert_non_null(strstr(text, "unless the PostgreSQL of n2 streams while its agent is unreachable"));
}

static void test_names_stay_one_word_in_a_shell(void **state)
{
    (void)state;
    REMEDY((s[0].state = PG_START_FAILED, strcpy(p[1].name, "a;b $c"), strcpy(f.members[1].shown.name, "a;b $c")),
           REPAIR("n0") "pgquorum failover --candidate a\\;b\\ \\$c (any commits that a;b $c has not received); ");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_may_stop),
        cmocka_unit_test(test_may_stop_needs_a_settled_set),
        cmocka_unit_test(test_no_remedy_without_an_outage),
        cmocka_unit_test(test_remedies),
        cmocka_unit_test(test_the_last_steps),
        cmocka_unit_test(test_a_failover_gives_up_an_upgrade_by_hand),
        cmocka_unit_test(test_takeover_ranks_as_an_election),
        cmocka_unit_test(test_takeover_needs_usable_data),
        cmocka_unit_test(test_no_remedy_for_a_refusal),
        cmocka_unit_test(test_a_standby_may_stream_without_its_agent),
        cmocka_unit_test(test_names_stay_one_word_in_a_shell),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
