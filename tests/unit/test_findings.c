/* The judgement of health from literal facts. Rules of another subject get their own test on judge_scene.h. */

#include "judge_scene.h"
#include "pgquorum/base/release.h"

static void expect_nothing_wrong(struct judge_scene *t)
{
    if (judgement_level(judged(t)) == FINDING_WRONG)
        fail_msg("%s: %s", t->j.list[0].code, t->j.list[0].what);
}

static void lose(struct judge_scene *t, unsigned i)
{
    t->f.members[i].shown.absent = true;
    t->p[i].fresh = t->links[i].connected = false;
    t->f.voters_reachable--;
}

static void set_state(struct judge_scene *t, unsigned i, enum pg_state state)
{
    t->s[i].state = state;
    t->s[i].streaming = t->p[i].streaming = t->p[i].running = state == PG_RUNNING;
    t->f.members[i].shown.state = api_state_of(state);
}

/* Every status field that an older release lacks is zero here. */
static void healthy_cluster_has_no_finding(void **state)
{
    struct judge_scene *t = *state;

    lasts(t, 600);
    if (judged(t)->nr > 0)
        fail_msg("%s", t->j.list[0].what);
    assert_int_equal(json_array_size(t->j.passed), 3);
}

static void worst_comes_first(void **state)
{
    struct judge_scene *t = *state;

    t->scene.dynconf.pause = true;
    set_state(t, 2, PG_CREATING_REPLICA);
    strcpy(t->s[1].archive.error, "exit code 1");
    assert_int_equal(judged(t)->nr, 3);
    assert_string_equal(t->j.list[0].code, "archiving_fails");
    assert_string_equal(t->j.list[1].code, "paused");
    assert_string_equal(t->j.list[2].code, "member_cloning");
}

static void kept_wal_is_a_risk_only_if_it_stays(void **state)
{
    struct judge_scene *t = *state;
    struct archive_status *archive = &t->s[1].archive;

    archive->kept_files = 1;
    expect(t, "unarchived_wal_kept", "n1", FINDING_NOTE, "keeps 1");
    archive->age_s = 61;
    expect(t, "unarchived_wal_kept", "n1", FINDING_RISK, "keeps 1");
    archive->age_s = 0;
    strcpy(archive->error, "exit code 1");
    expect(t, "unarchived_wal_kept", "n1", FINDING_RISK, "keeps 1");
    archive->error[0] = '\0';
    lasts(t, 61);
    expect(t, "unarchived_wal_kept", "n1", FINDING_RISK, "keeps 1");
}

static void texts_stay_text(void **state)
{
    struct judge_scene *t = *state;
    const struct finding *f;

    t->s[0].subscriptions = strdup("{\"count\": 3, \"list\": [{\"name\": \"a%s\\n\\u001b\", \"database\": \"d\"}]}");
    f = expect(t, "subscription_unsafe", "n0", FINDING_RISK, "subscription a%s   has");
    assert_string_equal(f->advice, "use synchronous_mode with the present commit module. Without the module, in "
                                   "database d: ALTER SUBSCRIPTION a%s   SET "
                                   "(synchronous_commit = on)");
    assert_string_equal(f->runbook, "docs/logical/slots.md#a-subscription-in-this-cluster");
    expect(t, "more_subscriptions_unsafe", "n0", FINDING_RISK, "2 more");
}

static void hung_primary(void **state)
{
    struct judge_scene *t = *state;

    t->s[0].hang_ms = 4000;
    expect_none(t, "primary_hung");
    t->s[0].hang_ms = 5000;
    expect(t, "primary_hung", "n0", FINDING_WRONG, "for 5 s");
    assert_non_null(strstr(judgement_find(judged(t), "primary_hung", "n0")->advice, "pgquorum switchover"));
    t->f.members_nr = 1;
    assert_non_null(strstr(judgement_find(judged(t), "primary_hung", "n0")->advice, "pgquorum restart"));
}

static void wal_that_does_not_arrive(void **state)
{
    struct judge_scene *t = *state;
    json_auto_t *section = json_object();

    t->s[0].stalled = strdup("{\"n2\": true}");
    expect(t, "wal_stalled", "n2", FINDING_WRONG, "that n0 sends");
    strcpy(t->s[0].commits_await, "n2");
    t->in.commits_wait = true;
    expect(t, "commits_wait", "", FINDING_WRONG, "the summary");
    t->f.members[2].shown.absent = true;
    expect_none(t, "wal_stalled");

    t->scene.dynconf.standby_cluster = section;
    t->scene.pg.run = PG_RUN_UP;
    t->scene.pg.query_ms = 1;
    t->scene.pg.recovery = t->scene.pg.receiver_streaming = t->f.view.lock.ours = true;
    strcpy(t->f.view.remote.address.host, "source");
    expect_none(t, "source_lost");
    t->scene.pg.receiver_streaming = false;
    lasts(t, 29);
    expect(t, "source_lost", "n3", FINDING_RISK, "does not stream");
    lasts(t, 1);
    expect(t, "source_lost", "n3", FINDING_WRONG, "from source");
    t->f.view.remote.address.host[0] = 0;
    expect_none(t, "source_lost");
}

static void procedure_that_waits_or_has_failed(void **state)
{
    struct judge_scene *t = *state;
    struct state_procedure *p = &t->state.procedures.list[t->state.procedures.nr++];

    *p = (struct state_procedure){.kind = "rolling_restart", .member = "n1", .changed_us = t->f.view.wall_us};
    t->in.procedure_wait = "member n1: it does not stream";
    expect(t, "procedure_waiting", "n1", FINDING_NOTE, "waits for member n1: it does not stream");
    lasts(t, 61);
    expect(t, "procedure_waiting", "n1", FINDING_RISK, "rolling_restart");
    t->s[0].job = t->s[1].job = (char[]){"{\"running\": true}"};
    expect_none(t, "procedure_waiting");
    t->s[1].job = (char[]){"{\"running\": true, \"stalled\": true}"};
    lasts(t, 61);
    expect(t, "procedure_waiting", "n1", FINDING_RISK, "rolling_restart");
    t->s[0].job = t->s[1].job = NULL;
    p->state = PROCEDURE_FAILED;
    expect_none(t, "procedure_waiting");
    expect(t, "procedure_failed", "n1", FINDING_NOTE, "rolling_restart has failed");
    t->state.procedures.list[t->state.procedures.nr++] = /* for which it was suspended */
        (struct state_procedure){.kind = "backup", .state = PROCEDURE_SUCCEEDED, .changed_us = p->changed_us - 1};
    expect(t, "procedure_failed", "n1", FINDING_NOTE, "rolling_restart has failed");
    t->f.view.wall_us += UINT64_C(86400000000);
    expect_none(t, "procedure_failed");
}

static void lost_member_delays_logins_only_if_listed_before_the_primary(void **state)
{
    struct judge_scene *t = *state;

    strcpy(t->f.members[1].shown.host, "10.0.0.2");
    lose(t, 1);
    lasts(t, 5);
    assert_null(strstr(judgement_find(judged(t), "member_unreachable", "n1")->what, "waits 2 s"));
    t->f.members[0].shown.leader = false;
    t->f.members[2].shown.leader = true;
    assert_non_null(strstr(judgement_find(judged(t), "member_unreachable", "n1")->what, "waits 2 s"));
    assert_non_null(strstr(judgement_find(judged(t), "member_unreachable", "n1")->advice, "HAProxy"));
    t->s[2].vip.held = true;
    assert_non_null(strstr(judgement_find(judged(t), "member_unreachable", "n1")->advice, "to the virtual IP"));
    t->f.members[1].shown.host[0] = 0; /* as a witness */
    assert_null(strstr(judgement_find(judged(t), "member_unreachable", "n1")->what, "waits 2 s"));
}

static void refused_parameter_comes_with_its_removal(void **state)
{
    struct judge_scene *t = *state;
    json_auto_t *postgresql = json_pack("{s:{s:s, s:s}}", "parameters", "TimeZone", "Mars", "a;b", "1");
    const struct finding *f;

    t->scene.dynconf.postgresql = postgresql;
    strcpy(t->s[1].config_refused, "other words");
    strcpy(t->s[1].refused_setting, "TimeZone");
    lasts(t, 60);
    f = expect(t, "config_refused", "n1", FINDING_WRONG, "other words");
    assert_non_null(strstr(f->advice, "to remove it: pgquorum edit-config -p TimeZone="));
    strcpy(t->s[1].refused_setting, "work_mem"); /* from the member's own files */
    assert_null(strstr(expect(t, "config_refused", "n1", FINDING_WRONG, "other words")->advice, "to remove it"));
    strcpy(t->s[1].refused_setting, "a;b");
    assert_null(strstr(expect(t, "config_refused", "n1", FINDING_WRONG, "other words")->advice, "to remove it"));
    t->scene.dynconf.postgresql = NULL;
}

static void lost_member(void **state)
{
    struct judge_scene *t = *state;

    strcpy(t->s[1].config_refused, "work_mem");
    t->s[1].archive.kept_files = 4;
    lose(t, 1);
    expect_nothing_wrong(t);
    lasts(t, 5);
    expect(t, "member_unreachable", "n1", FINDING_WRONG, "n1 is unreachable");
    expect(t, "no_spare_voter", "", FINDING_RISK, "2 of 3");
    expect(t, "archive_gap", "n1", FINDING_RISK, "had 4 unarchived");
    expect_none(t, "config_refused");
}

static void grace_begins_anew(void **state)
{
    struct judge_scene *t = *state;

    for (int i = 0; i < 3; i++) {
        t->s[1].streaming = false;
        lasts(t, 4);
        expect(t, "not_streaming", "n1", FINDING_NOTE, "does not stream");
        t->s[1].streaming = true;
        expect_none(t, "not_streaming");
    }
    t->s[1].streaming = false;
    lasts(t, 5);
    expect(t, "not_streaming", "n1", FINDING_RISK, "does not stream");
}

static void standby_that_only_restores_is_wrong_in_the_end(void **state)
{
    struct judge_scene *t = *state;

    t->s[1].streaming = false;
    t->s[1].in_archive_recovery = true;
    lasts(t, 59);
    expect(t, "archive_only", "n1", FINDING_RISK, "only from the archive");
    lasts(t, 2);
    expect(t, "archive_only", "n1", FINDING_WRONG, "only from the archive");
}

static void switchover_is_not_wrong_until_it_is_stuck(void **state)
{
    struct judge_scene *t = *state;
    struct ha_view *v = &t->f.view;

    v->request.id = 1;
    v->cluster.request_due = true;
    t->in.leader_ready = false;
    set_state(t, 0, PG_STOPPING);
    lasts(t, 20);
    expect_nothing_wrong(t);
    set_state(t, 0, PG_STOPPED);
    v->request.id = 0;
    v->lock = (struct ha_lock){.phase = LOCK_FREE, .released = true, .successor = "n1"};
    t->f.members[0].shown.leader = false;
    expect_nothing_wrong(t);
    v->lock = (struct ha_lock){.phase = LOCK_HELD, .holder = "n1"};
    t->f.members[1].shown.leader = true;
    expect_nothing_wrong(t);
    lasts(t, 40);
    expect(t, "no_primary", "", FINDING_WRONG, "the summary");
}

static void primary_that_prepares_its_stop_is_not_down(void **state)
{
    struct judge_scene *t = *state;

    t->in.leader_ready = false;
    set_state(t, 0, PG_STOPPING);
    t->s[0].still_open = true;
    lasts(t, 90);
    expect_none(t, "no_primary");
    expect_none(t, "postgres_down");
    assert_string_equal(judge_banner(&t->in, &t->j).text, "n0 accepts writes, and prepares to stop");
    assert_string_not_equal(judge_banner(&t->in, &t->j).level, "ok");
    t->s[0].still_open = false;
    lasts(t, 90);
    assert_string_equal(judge_banner(&t->in, judged(t)).outage, "no primary");
    expect(t, "no_primary", "", FINDING_WRONG, "the summary");
    expect(t, "postgres_down", "n0", FINDING_WRONG, "n0");
}

static void switchover_is_not_wrong_before_its_request_arrives(void **state)
{
    struct judge_scene *t = *state;

    t->f.members[0].shown.self = t->in.leader_ready = false;
    set_state(t, 0, PG_STOPPING);
    expect_nothing_wrong(t);
    set_state(t, 0, PG_STOPPED);
    lasts(t, 2);
    expect_nothing_wrong(t);
    set_state(t, 0, PG_STARTING);
    t->s[0].seen_epoch = t->f.view.lock.epoch + 1;
    lasts(t, 2);
    expect_nothing_wrong(t);
    lasts(t, 2);
    expect(t, "no_primary", "", FINDING_WRONG, "the summary");
}

static void a_new_agent_of_the_leader_is_not_wrong_while_the_lease_lasts(void **state)
{
    struct judge_scene *t = *state;

    t->in.leader_ready = t->p[0].fresh = false;
    t->f.members[0].shown.absent = true;
    expect(t, "no_primary", "", FINDING_RISK, "the summary");
    t->f.view.lock.phase = LOCK_SEALED;
    t->f.members[0].shown.leader = false;
    expect(t, "no_primary", "", FINDING_WRONG, "the summary");
}

static void a_server_that_a_new_agent_adopts_is_not_wrong(void **state)
{
    struct judge_scene *t = *state;

    t->f.members[0].shown.self = t->in.leader_ready = false;
    t->s[0].agent_started_us = t->f.view.wall_us - 300000;
    set_state(t, 0, PG_STARTING); /* until its first status query */
    expect(t, "no_primary", "", FINDING_RISK, "the summary");
    lasts(t, 6);
    expect(t, "no_primary", "", FINDING_WRONG, "the summary");
}

static void the_start_after_a_restore_is_not_wrong(void **state)
{
    struct judge_scene *t = *state;

    t->state.procedures.list[t->state.procedures.nr++] = (struct state_procedure){.id = 7, .kind = "restore"};
    t->state.transition.procedure = 7;
    t->in.leader_ready = false;
    set_state(t, 0, PG_STARTING);
    lasts(t, 30);
    expect_nothing_wrong(t);
    set_state(t, 0, PG_CRASHED);
    expect(t, "no_primary", "", FINDING_WRONG, "the summary");
}

static void the_keeper_is_not_told_to_stream(void **state)
{
    struct judge_scene *t = *state;
    struct slot_status slot = {.name = "n1", .condition = SLOT_GIVEN_UP};

    t->s[0].slots = &slot;
    t->s[0].slots_nr = 1;
    lasts(t, 6);
    expect(t, "slot_given_up", "n1", FINDING_RISK, "");
    t->state.transition = (struct state_transition){.phase = TRANSITION_TRIAL, .keeper = "n1", .worker = "n0"};
    expect_none(t, "slot_given_up");
    t->s[0].slots = NULL;
    t->s[0].slots_nr = 0;
}

static void crash_is_wrong_at_once(void **state)
{
    struct judge_scene *t = *state;

    t->in.leader_ready = false;
    set_state(t, 0, PG_CRASHED);
    expect(t, "no_primary", "", FINDING_WRONG, "the summary");
    expect(t, "postgres_down", "n0", FINDING_WRONG, "on n0 does not run (crashed)");
}

static void restart_of_the_only_successor(void **state)
{
    struct judge_scene *t = *state;

    t->p[2].nofailover = true;
    expect_none(t, "not_eligible");
    set_state(t, 1, PG_RESTARTING);
    lasts(t, 30);
    expect_nothing_wrong(t);
    set_state(t, 1, PG_RUNNING);
    t->p[1].can_lead = false;
    expect_nothing_wrong(t);
    lasts(t, 30);
    expect(t, "no_successor", "", FINDING_WRONG, "no member could take over");
    expect(t, "not_eligible", "n2", FINDING_RISK, "nofailover");
}

static void long_clone_is_not_wrong(void **state)
{
    struct judge_scene *t = *state;

    set_state(t, 1, PG_CREATING_REPLICA);
    set_state(t, 2, PG_CREATING_REPLICA);
    lasts(t, 7200);
    expect_nothing_wrong(t);
    expect(t, "no_standby", "", FINDING_RISK, "no standby");
}

static void nothing_is_concluded_without_a_majority(void **state)
{
    struct judge_scene *t = *state;

    t->scene.dynconf.sync_mode = SYNC_OFF;
    expect(t, "asynchronous", "", FINDING_RISK, "asynchronous");
    lose(t, 0);
    lose(t, 1);
    t->f.view.raft.quorum = t->in.leader_ready = false;
    lasts(t, 60);
    expect(t, "no_majority", "n3", FINDING_WRONG, "the summary");
    assert_int_equal(t->j.nr, 1);
    t->f.view.raft.quorum = true;
    t->f.view.raft.caught_up = false;
    expect(t, "catching_up", "n3", FINDING_RISK, "cannot judge");
    assert_int_equal(t->j.nr, 1);
}

static void a_raft_election_needs_no_takeover(void **state)
{
    struct judge_scene *t = *state;

    t->f.view.raft.quorum = false;
    assert_string_equal(judge_banner(&t->in, judged(t)).title, "Work in progress");
    lasts(t, 60);
    assert_null(strstr(expect(t, "no_majority", "n3", FINDING_WRONG, "the summary")->advice, "takeover"));
    assert_string_equal(judge_banner(&t->in, &t->j).outage, "no Raft leader");
}

static void the_restart_of_a_standby_is_no_risk_unless_it_lasts(void **state)
{
    struct judge_scene *t = *state;

    set_state(t, 1, PG_RESTARTING);
    lasts(t, 30);
    assert_string_equal(judge_banner(&t->in, judged(t)).title, "Work in progress");
    lasts(t, 60);
    assert_string_equal(judge_banner(&t->in, judged(t)).title, "Action needed");
}

static void starting_agent_is_not_wrong(void **state)
{
    struct judge_scene *t = *state;

    lose(t, 0);
    lose(t, 1);
    t->f.view.raft.quorum = false;
    t->f.view.raft.unmet = true;
    expect(t, "no_majority", "n3", FINDING_RISK, "the summary");
    strcpy(t->f.waiting, "waiting to be admitted");
    expect_nothing_wrong(t);
    t->f.members[2].shown.self = true;
    set_state(t, 2, PG_STOPPED);
    snprintf(t->s[2].reason_code, NAME_LEN, "%s", reason_name(REASON_waiting_for_cluster));
    lasts(t, 5);
    expect(t, "no_cluster", "n3", FINDING_WRONG, "admitted");
    expect_none(t, "postgres_down");
}

static void refuse(struct judge_scene *t, unsigned i)
{
    lose(t, i);
    strcpy(t->links[i].refusal, "cannot connect: its shared secret (raft.password) differs");
    t->f.members[i].shown.refusal = t->links[i].refusal;
    t->f.members[i].shown.refusal_code = t->links[i].refusal_code = CODE_SECRET_REFUSED;
}

static void refusal_is_named_on_both_sides(void **state)
{
    struct judge_scene *t = *state;

    refuse(t, 1);
    lasts(t, 5);
    assert_non_null(strstr(expect(t, "member_refused", "n1", FINDING_WRONG, "raft.password")->advice, "raft.password"));
    expect_none(t, "member_unreachable");
    refuse(t, 0);
    t->f.view.raft.quorum = false;
    expect(t, "member_refused", "n3", FINDING_WRONG, "raft.password");
    assert_int_equal(t->j.nr, 1);
}

static void a_member_that_is_too_old_is_named(void **state)
{
    struct judge_scene *t = *state;

    for (unsigned i = 0; i < JUDGE_MEMBERS; i++) /* as after an upgrade of all at once */
        strcpy(t->state.members[i].version, "0.8.0");
    expect_none(t, "member_too_old");
    lose(t, 1);
    lasts(t, 5);
    assert_non_null(strstr(expect(t, "member_too_old", "n1", FINDING_WRONG, "last ran pgquorum 0.8.0")->advice,
                           "upgrade or remove it. " RELEASE_WAYS_UP));
    expect_none(t, "member_unreachable");
    strcpy(t->state.members[1].version, PREVIOUS_RELEASE);
    expect_none(t, "member_too_old");

    refuse(t, 1);
    t->f.members[1].shown.too_old = t->links[1].too_old = true;
    lasts(t, 5);
    expect(t, "member_too_old", "n1", FINDING_WRONG, "runs a pgquorum older than");
    expect_none(t, "member_refused");
    refuse(t, 0);
    t->f.view.raft.quorum = false;
    expect(t, "member_too_old", "n1", FINDING_WRONG, "runs a pgquorum older than");
    expect(t, "member_refused", "n3", FINDING_WRONG, RELEASE_WAYS_UP);
    expect_none(t, "no_majority"); /* which would suggest a takeover */
}

static void own_findings_reach_the_others(void **state)
{
    struct judge_scene *t = *state;
    char *text;

    t->scene.dynconf.pause = true;
    assert_null(judge_own_text(judged(t)));
    t->local.expiry[CERTIFICATE_RAFT].end_s = JUDGE_WALL_S;
    t->local.expiry[CERTIFICATE_API] = (struct tls_expiry){.end_s = JUDGE_WALL_S + 86400, .warn_s = JUDGE_WALL_S};
    t->local.expiry[CERTIFICATE_CTL] = (struct tls_expiry){.end_s = JUDGE_WALL_S + 86400, .warn_s = JUDGE_WALL_S + 60};
    text = judge_own_text(judged(t));
    t->local = (struct local_status){0};
    t->scene.dynconf.pause = false;
    t->s[1].findings = text;
    expect(t, "certificate_expired", "n3", FINDING_WRONG, "raft.certfile expired on 2027-01-15 08:00 UTC");
    expect(t, "certificate_expires", "n3", FINDING_RISK, "restapi.certfile");
    assert_int_equal(t->j.nr, 2);
    assert_null(judge_own_text(&t->j));
    lose(t, 1);
    expect_none(t, "certificate_expired");
}

static void copied_file(void **state)
{
    struct judge_scene *t = *state;

    for (unsigned i = 1; i < 3; i++) {
        strcpy(t->f.members[i].shown.host, "10.0.0.12");
        t->f.members[i].shown.port = 5432;
    }
    strcpy(t->state.members[0].api_url, "http://a");
    strcpy(t->state.members[1].api_url, "http://a");
    expect(t, "address_shared", "n2", FINDING_WRONG,
           "n1 and n2 have the same postgresql.connect_address, 10.0.0.12:5432");
    expect(t, "address_shared", "n1", FINDING_WRONG, "n0 and n1 have the same restapi.connect_address");
    assert_int_equal(t->j.nr, 2);
}

static void what_the_alerts_judged(void **state)
{
    struct judge_scene *t = *state;
    struct state_slot slot = {.name = "cdc", .previous = 1, .wall_us = t->f.view.wall_us};

    t->f.leader_lsn = 300 << 20;
    t->s[2].role = ROLE_PRIMARY;
    t->state.slots = &slot;
    t->state.slots_nr = 1;
    t->local.changes =
        json_pack("[{s:s, s:s, s:s}]", "cause", "crash", "to", "n0", "time", "2027-01-15T07:51:00+00:00");
    lasts(t, 120);
    expect(t, "replication_lag", "n1", FINDING_RISK, "299 MB");
    expect(t, "second_primary", "n2", FINDING_WRONG, "n0 holds the leader lock");
    expect(t, "slot_gap", "", FINDING_WRONG, "cdc");
    expect(t, "recent_failover", "", FINDING_NOTE, "crash");
    assert_non_null(strstr(expect(t, "autovacuum_reset", "", FINDING_NOTE, "autovacuum")->advice, "vacuumdb"));
    t->f.view.wall_us += UINT64_C(600000000);
    expect_none(t, "slot_gap");
    expect_none(t, "recent_failover");
    expect_none(t, "autovacuum_reset");
    json_decref(t->local.changes);
}

static void default_mode_without_a_synchronous_set(void **state)
{
    struct judge_scene *t = *state;

    json_object_del(t->scene.dynconf.document, "synchronous_mode");
    t->f.view.sync.active = false;
    assert_true(expect(t, "asynchronous", "", FINDING_NOTE, "can lose the last commits")->grace_ms > 0);
    t->f.view.sync.active = true;
    expect_none(t, "asynchronous");
}

static void commit_module(void **state)
{
    struct judge_scene *t = *state;

    t->s[0].server_version = t->s[1].server_version = 180000;
    t->scene.dynconf.hold_commit_cancel = false;
    expect(t, "cancel_not_held", "", FINDING_NOTE, "hold_commit_cancel is off");
    t->scene.dynconf.hold_commit_cancel = true;
    t->s[0].holds_all = true;
    expect_none(t, "cancel_not_held");
    expect(t, "commit_module_missing", "n1", FINDING_RISK, "without the commit module");
    t->s[1].holds_all = true;
    expect_none(t, "commit_module_missing");
    t->s[1].holds_all = false;
    t->scene.dynconf.sync_mode = SYNC_OFF; /* no commit waits anyway */
    expect_none(t, "commit_module_missing");
}

static void old_minor_version(void **state)
{
    static const int fixed[] = {130021, 140018, 150013, 160009, 170005};
    struct judge_scene *t = *state;

    for (size_t i = 0; i < sizeof(fixed) / sizeof(fixed[0]); i++) {
        t->s[1].server_version = fixed[i] - 1;
        expect(t, "old_minor_version", "n1", FINDING_RISK, "without a standby");
        t->s[1].server_version = fixed[i];
        expect_none(t, "old_minor_version");
    }
    t->s[1].server_version = 180000;
    expect_none(t, "old_minor_version");
    t->s[0].server_version = 120022;
    expect(t, "old_minor_version", "n0", FINDING_RISK, "PostgreSQL 12.22");
    t->scene.dynconf.sync_mode = SYNC_OFF; /* no commit waits anyway */
    expect_none(t, "old_minor_version");
    t->s[0].own_sync_names = true;
    expect(t, "old_minor_version", "n0", FINDING_RISK, "PostgreSQL 12.22");
}

static void watchdog_that_doubles_its_timeout(void **state)
{
    struct judge_scene *t = *state;

    t->scene.dynconf.ttl_ms = 30000;
    t->local.watchdog = (struct watchdog_status){.state = "armed", .timeout_s = 25};
    expect_none(t, "watchdog_late");
    t->local.watchdog.doubles = true;
    assert_non_null(strstr(expect(t, "watchdog_late", "n3", FINDING_RISK, "25 s")->advice,
                           "ttl of 30, and set watchdog.safety_margin: 16"));
    t->local.watchdog.timeout_s = 15;
    expect(t, "watchdog_late", "n3", FINDING_RISK, "15 s");
    t->local.watchdog.timeout_s = 30 - 16;
    expect_none(t, "watchdog_late");

    t->scene.dynconf.ttl_ms = 4000;
    t->local.watchdog.timeout_s = 3;
    assert_non_null(strstr(expect(t, "watchdog_late", "n3", FINDING_RISK, "3 s")->advice,
                           "ttl of 9, and set watchdog.safety_margin: 5"));
    t->scene.dynconf.ttl_ms = 9000;
    t->local.watchdog.timeout_s = 9 - 5;
    expect_none(t, "watchdog_late");
}

static void unlisted_output_plugin(void **state)
{
    struct judge_scene *t = *state;
    struct pg_facts *pg = &t->scene.pg;
    json_auto_t *slots = json_pack("{s:{s:s}, s:{s:s, s:s}, s:{s:s, s:s}}", "wal", "type", "physical", "cdc", "type",
                                   "logical", "plugin", "wal2json", "own", "type", "logical", "plugin", "pgoutput");
    json_auto_t *postgresql = json_pack("{s:{s:s}}", "parameters", "output_plugin_libraries", "pgoutput,\"wal2json\"");
    const struct finding *f;

    t->scene.dynconf.use_slots = true;
    t->scene.dynconf.slots = slots;
    pg->run = PG_RUN_UP;
    pg->query_ms = 1;
    pg->recovery = false;
    pg->server_version = 130023;
    expect_none(t, "slot_plugin_unlisted");
    pg->server_version = 150018;
    f = expect(t, "slot_plugin_unlisted", "n3", FINDING_RISK, "next minor update");
    assert_non_null(strstr(f->advice, "=pgoutput, test_decoding, wal2json'"));
    t->scene.dynconf.postgresql = postgresql;
    expect_none(t, "slot_plugin_unlisted");

    pg->has_plugin_list = true;
    strcpy(pg->plugin_list, "wal2json_old");
    f = expect(t, "slot_plugin_unlisted", "n3", FINDING_WRONG, "cdc cannot be read on n3: its plugin wal2json");
    assert_non_null(strstr(f->advice, "=wal2json_old, wal2json, pgoutput'"));
    pg->recovery = true;
    expect(t, "slot_plugin_unlisted", "n3", FINDING_RISK, "wal2json");
    strcpy(pg->plugin_list, "wal2json, pgoutput");
    expect_none(t, "slot_plugin_unlisted");
}

static void one_damaged_record_on_two_standbys_blames_the_primary(void **state)
{
    struct judge_scene *t = *state;

    for (unsigned i = 1; i <= 2; i++) {
        t->s[i].damaged_us = t->f.view.wall_us;
        t->s[i].damaged_lsn = 500 + i;
        strcpy(t->s[i].damaged_writer, "n0");
    }
    expect(t, "wal_was_damaged", "n1", FINDING_RISK, "n1 found damage in its WAL");
    assert_null(judgement_find(&t->j, "wal_was_damaged", "n0"));
    t->s[2].damaged_lsn = t->s[1].damaged_lsn;
    expect(t, "wal_was_damaged", "n0", FINDING_RISK, "n1 and n2 found damage in the same record of n0's WAL");
    assert_null(judgement_find(&t->j, "wal_was_damaged", "n1"));
}

static void a_member_that_has_missed_a_failover_is_catching_up(void **state)
{
    struct judge_scene *t = *state;

    t->in.leader_ready = false;
    t->s[0].role = ROLE_REPLICA;
    t->s[1].epoch = t->f.view.lock.epoch + 1;
    assert_non_null(judgement_find(judged(t), "no_primary", ""));
    t->s[1].role = ROLE_PRIMARY;
    expect(t, "catching_up", "n3", FINDING_RISK, "");
    expect_none(t, "no_primary");
}

static void only_a_passing_effect_of_a_switchover_is_planned(void **state)
{
    struct judge_scene *t = *state;

    t->s[1].state = PG_STARTING;
    assert_false(expect(t, "postgres_down", "n1", FINDING_RISK, "")->planned);
    t->f.view.request.id = 1;
    t->f.view.cluster.request_due = true;
    assert_true(expect(t, "postgres_down", "n1", FINDING_RISK, "")->planned);

    t->s[2].state = PG_CRASHED;
    assert_false(expect(t, "postgres_down", "n2", FINDING_WRONG, "")->planned);
    t->s[2].state = PG_STARTING;
    assert_false(expect(t, "postgres_down", "n2", FINDING_RISK, "")->planned);

    lasts(t, 61);
    assert_false(expect(t, "postgres_down", "n1", FINDING_WRONG, "")->planned);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        JUDGE_TEST(healthy_cluster_has_no_finding),
        JUDGE_TEST(worst_comes_first),
        JUDGE_TEST(one_damaged_record_on_two_standbys_blames_the_primary),
        JUDGE_TEST(a_member_that_has_missed_a_failover_is_catching_up),
        JUDGE_TEST(kept_wal_is_a_risk_only_if_it_stays),
        JUDGE_TEST(texts_stay_text),
        JUDGE_TEST(unlisted_output_plugin),
        JUDGE_TEST(hung_primary),
        JUDGE_TEST(wal_that_does_not_arrive),
        JUDGE_TEST(procedure_that_waits_or_has_failed),
        JUDGE_TEST(refused_parameter_comes_with_its_removal),
        JUDGE_TEST(lost_member),
        JUDGE_TEST(lost_member_delays_logins_only_if_listed_before_the_primary),
        JUDGE_TEST(grace_begins_anew),
        JUDGE_TEST(standby_that_only_restores_is_wrong_in_the_end),
        JUDGE_TEST(switchover_is_not_wrong_until_it_is_stuck),
        JUDGE_TEST(primary_that_prepares_its_stop_is_not_down),
        JUDGE_TEST(switchover_is_not_wrong_before_its_request_arrives),
        JUDGE_TEST(a_new_agent_of_the_leader_is_not_wrong_while_the_lease_lasts),
        JUDGE_TEST(a_server_that_a_new_agent_adopts_is_not_wrong),
        JUDGE_TEST(the_start_after_a_restore_is_not_wrong),
        JUDGE_TEST(the_keeper_is_not_told_to_stream),
        JUDGE_TEST(crash_is_wrong_at_once),
        JUDGE_TEST(restart_of_the_only_successor),
        JUDGE_TEST(long_clone_is_not_wrong),
        JUDGE_TEST(nothing_is_concluded_without_a_majority),
        JUDGE_TEST(a_raft_election_needs_no_takeover),
        JUDGE_TEST(the_restart_of_a_standby_is_no_risk_unless_it_lasts),
        JUDGE_TEST(starting_agent_is_not_wrong),
        JUDGE_TEST(refusal_is_named_on_both_sides),
        JUDGE_TEST(a_member_that_is_too_old_is_named),
        JUDGE_TEST(own_findings_reach_the_others),
        JUDGE_TEST(copied_file),
        JUDGE_TEST(what_the_alerts_judged),
        JUDGE_TEST(old_minor_version),
        JUDGE_TEST(default_mode_without_a_synchronous_set),
        JUDGE_TEST(commit_module),
        JUDGE_TEST(watchdog_that_doubles_its_timeout),
        JUDGE_TEST(only_a_passing_effect_of_a_switchover_is_planned),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
