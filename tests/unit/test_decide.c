#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/base/json.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

static void scene_free(struct scene *s)
{
    scene_init(s);
    s->v.lock.phase = LOCK_FREE;
    s->v.lock.leaderless_ms = s->v.lock.free_since_ms = NOW - 10;
    s->pg.query_ms = NOW - 1;
    snprintf(s->v.lock.holder, sizeof(s->v.lock.holder), "n9");
}

static void scene_holder(struct scene *s)
{
    scene_init(s);
    s->v.lock.phase = LOCK_HELD;
    s->v.lock.ours = true;
    snprintf(s->v.lock.holder, sizeof(s->v.lock.holder), "n1");
    s->v.page.epoch = 4;
    s->v.lease.valid = s->v.lease.counted = true;
    s->v.lease.until_ms = NOW + 2900;
    s->v.lease.fast_ms = NOW + 2300;
    s->v.lease.kill_ms = NOW + 2700;
    s->pg.recovery = false;
    s->pg.standby_signal = false;
    s->pg.flush_lsn = 1000;
}

static void scene_standby(struct scene *s)
{
    scene_init(s);
    s->v.lock.phase = LOCK_HELD;
    snprintf(s->v.lock.holder, sizeof(s->v.lock.holder), "n2");
    scene_peer(s, "n2")->primary = true;
}

/* ---- the holder ---- */

static void test_holder_idle(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_holder(&s);
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_int_equal(p.also, HA_HOLD);
    assert_string_equal(p.reason, "no action. I am (n1), the leader with the lock");
}

static void test_full_disk(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_holder(&s);
    s.pg.disk_full = true;
    p = decide(&s); /* nobody else: it goes on */
    assert_int_equal(p.role, HA_KEEP);
    assert_non_null(strstr(p.reason, "is full and no standby can take over"));
    scene_peer(&s, "n2");
    p = decide(&s);
    assert_true(p.also & HA_SWITCH_OVER);
    assert_string_equal(p.successor, "n2");
    s.v.switchover.down_ms = NOW - 1000; /* it has just failed */
    assert_false(decide(&s).also & HA_SWITCH_OVER);
    s.pg.run = PG_RUN_NONE;
    s.pg.crashed = true; /* with the last WAL perhaps here only */
    s.v.crash.down_ms = NOW;
    p = decide(&s);
    assert_false(p.also & HA_RELEASE);
    s.v.raft.has_space = false; /* in raft.data_dir, which is often on the same disk */
    p = decide(&s);
    assert_false(p.also & HA_RELEASE);
    s.v.raft.has_space = true;
    /* in the race one with space comes first */
    scene_free(&s);
    scene_peer(&s, "n2");
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    s.v.local.unfit = UNFIT_DISK_FULL;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.now_ms += 2000;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
}

/* A standby whose reading stopped at the end of a segment that we have not come to. */
static void test_stranded_standby(void **state)
{
    enum { SEGMENT = 16 << 20 };
    struct ha_peer *p;
    struct scene s;
    uint64_t lsn = 0;

    (void)state;
    scene_holder(&s);
    s.pg.control.wal_segment_size = SEGMENT;
    s.pg.flush_lsn = 3 * SEGMENT + 5000;
    scene_peer(&s, "n2")->lsn = s.pg.flush_lsn;
    p = scene_peer(&s, "n3");
    p->streaming = false;
    p->replayed_lsn = 3 * SEGMENT + 1000;
    p->received_lsn = 3 * SEGMENT + 9000; /* more than we have, in this segment: it asks from its start */
    assert_null(ha_view_stranded(&s.v, &lsn));
    p->received_lsn = 5 * SEGMENT;
    assert_ptr_equal(ha_view_stranded(&s.v, &lsn), p);
    assert_int_equal(lsn, 5 * SEGMENT);
    s.pg.flush_lsn = 5 * SEGMENT; /* written meanwhile */
    assert_null(ha_view_stranded(&s.v, &lsn));
    s.pg.flush_lsn = 3 * SEGMENT + 500; /* it has replayed what we never had: diverged, to be rewound */
    assert_null(ha_view_stranded(&s.v, &lsn));
    s.pg.flush_lsn = 3 * SEGMENT + 5000;
    p->received_lsn = 90 * (uint64_t)SEGMENT; /* more than one record can be */
    assert_null(ha_view_stranded(&s.v, &lsn));
    p->received_lsn = s.pg.flush_lsn; /* as a standby that streams */
    assert_null(ha_view_stranded(&s.v, &lsn));
}

static void test_holder_promotes_only_with_counted_lease(void **state)
{
    struct scene s;

    (void)state;
    scene_holder(&s);
    s.pg.recovery = s.pg.standby_signal = true;
    assert_int_equal(decide(&s).role, HA_PROMOTE);
    s.v.lock.paused_before = true; /* S24 */
    assert_int_equal(decide(&s).role, HA_KEEP);
    assert_true(decide(&s).also & HA_RELEASE);
    s.v.lock.paused_before = false;
    s.v.lease.counted = false;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.lease.counted = true;
    s.v.lease.valid = false;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.lease.valid = true;
    s.v.lease.fast_ms = NOW;
    assert_int_equal(decide(&s).role, HA_KEEP);
}

/* Reads go on where no majority is left, and nothing opens before the lease runs again. */
static void test_holder_without_majority_is_readonly(void **state)
{
    struct scene s;

    (void)state;
    scene_holder(&s);
    s.v.lease.valid = s.v.raft.quorum = false;
    s.pg.run = PG_RUN_NONE;
    s.v.raft.no_quorum_ms = NOW - 1999; /* thawed: somebody else may lead, and is heard of in a moment */
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.raft.no_quorum_ms = NOW - 2000;
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    s.pg.crashed = true;
    s.v.crash.down_ms = NOW - 5000;
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    s.pg.crashed = false;
    s.pg.standby_signal = true; /* stopped again meanwhile */
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    s.pg.run = PG_RUN_UP;
    s.pg.recovery = true;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.asked.restart = true;
    assert_int_equal(decide(&s).role, HA_RESTART);
    s.v.asked.restart = false;
    s.v.raft.quorum = true; /* somebody answers; the lease comes next */
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.lease.valid = true;
    assert_int_equal(decide(&s).role, HA_PROMOTE);
    s.v.lease.valid = false;
    s.pg.run = PG_RUN_NONE;
    s.pg.standby_signal = s.pg.recovery = false;
    assert_int_equal(decide(&s).role, HA_KEEP);
}

static void test_holder_deadlines(void **state)
{
    struct scene s;

    (void)state;
    scene_holder(&s);
    s.v.lease.fast_ms = NOW;
    assert_int_equal(decide(&s).role, HA_STOP);
    s.pg.sync_names_set = true; /* S181 */
    assert_int_equal(decide(&s).role, HA_STOP_IMMEDIATE);
    s.pg.order = PG_ORDER_STOP;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.pg.order = PG_ORDER_POST_BOOTSTRAP;
    assert_int_equal(decide(&s).role, HA_FENCE);
    s.pg.order = PG_ORDER_STOP;
    s.v.lease.kill_ms = NOW;
    assert_int_equal(decide(&s).role, HA_FENCE);
    s.v.lease.valid = false;
    assert_int_equal(decide(&s).role, HA_FENCE);
}

static void test_sealed_or_forgotten_lock_is_released(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_holder(&s);
    s.v.lock.phase = LOCK_SEALED;
    p = decide(&s);
    assert_int_equal(p.role, HA_FENCE);
    assert_false(p.also & HA_RELEASE);
    s.pg.run = PG_RUN_NONE;
    p = decide(&s);
    assert_true(p.also & HA_RELEASE);
    assert_true(p.also & HA_DROP);
    scene_holder(&s);
    s.v.page.released = true; /* the page says released: never renewed again */
    p = decide(&s);
    assert_false(p.also & HA_HOLD);
    scene_holder(&s);
    s.v.page.epoch = 0; /* a reboot */
    s.v.lease.valid = false;
    s.pg.recovery = s.pg.standby_signal = true;
    p = decide(&s);
    assert_true(p.also & HA_RELEASE);
}

static void test_crash_lossless(void **state)
{
    struct scene s;
    struct ha_plan p;
    struct ha_peer *n2;

    (void)state;
    scene_holder(&s);
    n2 = scene_peer(&s, "n2");
    s.pg.run = PG_RUN_NONE;
    s.pg.crashed = true;
    s.v.crash.down_ms = NOW - 5;
    p = decide(&s); /* first ask how far the standbys are */
    assert_int_equal(p.role, HA_KEEP);
    assert_true(p.also & HA_HURRY);
    n2->after_crash = true;
    p = decide(&s);
    assert_int_equal(p.role, HA_CHECK_LOSSLESS);
    assert_string_equal(p.upstream.name, "n2");
    s.v.crash.phase = CRASH_LOSSLESS;
    s.v.crash.standby_lsn = 1000;
    snprintf(s.v.crash.standby, sizeof(s.v.crash.standby), "n2");
    p = decide(&s);
    assert_true(p.also & HA_RELEASE);
    assert_string_equal(p.successor, "n2");
    assert_int_equal(p.lsn, 1000);
    s.v.crash.phase = CRASH_UNPROVEN;
    assert_int_equal(decide(&s).role, HA_START_PRIMARY);
    s.v.crash.phase = CRASH_LOSSLESS;
    n2->fresh = false; /* it went away meanwhile */
    assert_int_equal(decide(&s).role, HA_START_PRIMARY);
}

/* Members do not take it in, and it says what to mend, not what it waits for. */
static void test_joining_unreadable(void **state)
{
    struct scene s;

    (void)state;
    scene_init(&s);
    s.v.raft.ready = s.v.raft.joined = false;
    s.v.node_id = 0;
    s.pg.run = PG_RUN_NONE;
    s.pg.data = PG_DATA_UNREADABLE;
    snprintf(s.pg.data_errmsg, sizeof(s.pg.data_errmsg), "permission denied");
    assert_string_equal(decide(&s).reason, "the data directory cannot be used: permission denied");
}

/* The standbys lack the last bytes and are told them: whoever says that all is replayed takes over, nobody before. */
static void test_crash_rest(void **state)
{
    struct scene s;
    struct ha_plan p;
    struct ha_peer *n2, *n3;

    (void)state;
    scene_holder(&s);
    n2 = scene_peer(&s, "n2");
    n3 = scene_peer(&s, "n3");
    n2->after_crash = n3->after_crash = true;
    s.pg.run = PG_RUN_NONE;
    s.pg.crashed = true;
    s.v.crash.down_ms = NOW - 50;
    s.v.crash.phase = CRASH_SENDING_TAIL;
    s.v.crash.tail = (struct final_position){.timeline = 3, .lsn = 1200, .needs_replay = true};
    s.v.crash.tail_ms = NOW - 20;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_false(p.also & HA_RELEASE);
    assert_true(p.also & HA_HURRY);
    n2->received_lsn = n2->lsn = 1200; /* written, not seen to be whole yet */
    n3->replayed_lsn = 1199;
    assert_false(decide(&s).also & HA_RELEASE);
    n3->replayed_lsn = n3->lsn = 1200;
    p = decide(&s);
    assert_true(p.also & HA_RELEASE);
    assert_string_equal(p.successor, "n3");
    assert_int_equal(p.lsn, 1200);
    n3->timeline = 2; /* the same number says nothing there */
    assert_false(decide(&s).also & HA_RELEASE);
    n3->timeline = 3;
    n3->after_crash = false; /* streams, perhaps from somebody else */
    assert_false(decide(&s).also & HA_RELEASE);
    s.v.crash.down_ms = NOW - 1030;
    s.v.crash.tail_ms = NOW - 1000; /* not waited for any longer */
    assert_int_equal(decide(&s).role, HA_START_PRIMARY);
}

/* The primary answers once more, and then crashes with 100 MB that its two synchronous standbys lack. */
static bool elects_after_silence(const struct pg_slot *slot, const char *sender, const char *awaited_slots,
                                 uint64_t silent_ms)
{
    struct scene s;

    scene_holder(&s);
    s.dynconf.crash_election = s.pg.holds_all = true;
    s.v.sync = (struct ha_sync){.active = true, .quorum = 1, .commit_wait = COMMIT_WAIT_ALL, .ready = true};
    for (unsigned i = 0; i < 2; i++) {
        struct ha_peer *p = scene_peer(&s, i == 0 ? "n2" : "n3");

        p->in_sync = p->after_crash = true;
    }
    s.pg.flush_lsn = 100 << 20;
    s.pg.slots[s.pg.slots_nr++] = *slot;
    strcpy(s.pg.senders[s.pg.senders_nr++].application_name, sender);
    strcpy(s.pg.awaited_slots, awaited_slots);
    crash_handover_advance(&s.v.crash, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
    if (silent_ms != 0) { /* only its files can be read */
        s.pg.query_failing = true;
        s.pg.files_ms = s.v.now_ms;
        s.pg.query_ms = s.v.now_ms - silent_ms;
        crash_handover_advance(&s.v.crash, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
    }
    s.pg.run = PG_RUN_NONE;
    s.pg.crashed = true;
    s.pg.senders_nr = 0;
    crash_handover_advance(&s.v.crash, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
    return decide(&s).code == REASON_crash_election;
}

static bool elects_after_crash(const struct pg_slot *slot, const char *sender, const char *awaited_slots)
{
    return elects_after_silence(slot, sender, awaited_slots, 0);
}

static void test_a_crash_election_needs_a_recent_answer(void **state)
{
    const struct pg_slot member = {.generation = SLOT_MEMBER};

    (void)state;
    assert_true(elects_after_silence(&member, "n2", "", 1000));
    assert_false(elects_after_silence(&member, "pg_receivewal", "", 1000));
    assert_false(elects_after_silence(&member, "n2", "", 20000));
}

static void test_no_crash_election_beside_a_consumer(void **state)
{
    const struct pg_slot member = {.generation = SLOT_MEMBER}, failover = {.logical = true, .failover = true};

    (void)state;
    assert_true(elects_after_crash(&member, "n2", ""));
    assert_false(elects_after_crash(&member, "pg_receivewal", ""));
    assert_false(elects_after_crash(&(struct pg_slot){.name = "barman"}, "n2", ""));
    assert_false(elects_after_crash(&(struct pg_slot){.logical = true}, "n2", "n2,n3"));
    assert_false(elects_after_crash(&failover, "n2", ""));
    assert_true(elects_after_crash(&failover, "n2", "n2,n3"));
}

static void test_a_held_consumer_with_copies_is_not_ahead(void **state)
{
    json_auto_t *declared = json_pack("{s:{}}", "cdc");
    struct scene s;

    (void)state;
    for (unsigned flaw = 0; flaw < 6; flaw++) {
        scene_holder(&s);
        scene_peer(&s, "n2");
        s.pg.holds_consumers = flaw != 1;
        s.dynconf.slots = flaw != 2 ? declared : NULL;
        s.pg.slots[s.pg.slots_nr++] = (struct pg_slot){
            .name = "cdc", .logical = flaw != 3, .generation = flaw != 4 ? 9 : 0, .active = true, .active_pid = 7};
        s.pg.senders[s.pg.senders_nr].pid = 7;
        strcpy(s.pg.senders[s.pg.senders_nr++].application_name, flaw != 5 ? "warehouse" : "n2");
        crash_handover_advance(&s.v.crash, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
        assert_int_equal(s.v.crash.no_consumer_ahead, flaw == 0);
    }
}

static void test_crash_without_handover(void **state)
{
    struct scene s;

    (void)state;
    scene_holder(&s);
    scene_peer(&s, "n2")->after_crash = true;
    s.pg.run = PG_RUN_NONE;
    s.pg.crashed = true;
    s.v.crash.down_ms = NOW - 5;
    s.dynconf.crash_handover = false;
    assert_int_equal(decide(&s).role, HA_START_PRIMARY);
    s.dynconf.primary_start_timeout_ms = 0;
    assert_true(decide(&s).also & HA_RELEASE);
    s.v.peers[0].fresh = false; /* nobody else could take over */
    assert_int_equal(decide(&s).role, HA_START_PRIMARY);
}

static void test_crash_nobody_answers(void **state)
{
    struct scene s;

    (void)state;
    scene_holder(&s);
    scene_peer(&s, "n2");
    s.pg.run = PG_RUN_NONE;
    s.pg.crashed = true;
    s.v.crash.down_ms = NOW - 499;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.crash.down_ms = NOW - 500;
    assert_int_equal(decide(&s).role, HA_START_PRIMARY);
}

static void test_holder_gives_up_when_it_cannot_start(void **state)
{
    struct scene s;

    (void)state;
    scene_holder(&s);
    scene_peer(&s, "n2");
    s.pg.run = PG_RUN_NONE;
    s.v.last.start_failed_ms = NOW;
    assert_true(decide(&s).also & HA_RELEASE);
    s.v.peers_nr = 0;
    assert_int_equal(decide(&s).also, HA_HOLD);
    scene_holder(&s);
    scene_peer(&s, "n2");
    s.pg.run = PG_RUN_STARTING;
    s.pg.query_ms = 0;
    s.v.last.start_deadline_ms = NOW - 1;
    assert_int_equal(decide(&s).role, HA_FENCE);
    s.pg.order = PG_ORDER_START_PRIMARY; /* primary_start_timeout counts, not how long the order waits */
    assert_int_equal(decide(&s).role, HA_FENCE);
    s.v.peers_nr = 0;
    assert_int_equal(decide(&s).role, HA_KEEP);
}

static void test_switchover(void **state)
{
    struct scene s;
    struct ha_plan p;
    struct ha_peer *n2;

    (void)state;
    scene_holder(&s);
    n2 = scene_peer(&s, "n2");
    s.v.request.id = 9;
    s.v.request.kind = REQUEST_SWITCHOVER;
    snprintf(s.v.request.leader, NAME_LEN, "n1");
    snprintf(s.v.request.candidate, NAME_LEN, "n2");
    assert_int_equal(decide(&s).role, HA_KEEP); /* scheduled for later */
    s.v.cluster.request_due = true;
    p = decide(&s);
    assert_int_equal(p.role, HA_STOP);
    assert_true(p.checkpoint);
    assert_int_equal(p.request_id, 9);
    assert_true(p.also & HA_HOLD);
    n2->streaming = false;
    s.v.switchover.due_ms = NOW - 10; /* its status may be a second old */
    assert_false(decide(&s).also & HA_CLEAR_REQUEST);
    s.v.switchover.due_ms = NOW - 1500;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_true(p.also & HA_CLEAR_REQUEST);
    n2->streaming = true;
    n2->lsn = 0;
    s.pg.flush_lsn = 2 * 1048576;
    assert_int_equal(decide(&s).code, REASON_request_awaits_lag);
    s.v.switchover.due_ms = NOW - 15000;
    p = decide(&s);
    assert_true(p.also & HA_CLEAR_REQUEST);
    assert_non_null(strstr(p.reason, "2097152 bytes behind"));
    assert_non_null(strstr(p.reason, "faster than n2 gets it, as in a batch job: repeat after that"));
    n2->lsn = s.pg.flush_lsn = 64 << 20;
    s.v.switchover.lag_ms = NOW - 10;
    s.v.switchover.due_ms = NOW - 11000;
    assert_int_equal(decide(&s).code, REASON_request_awaits_replay);
    s.v.switchover.due_ms = NOW - 12000; /* before another brief lag could cancel it */
    assert_int_equal(decide(&s).role, HA_STOP);
    s.v.switchover.due_ms = NOW - 1500;

    /* stopped: hand over only what the candidate has received */
    n2->lsn = 1999;
    s.pg.run = PG_RUN_NONE;
    s.v.switchover.phase = SWITCHOVER_HANDING_OVER;
    s.v.switchover.stop_ms = NOW - 100;
    s.v.last.stopped = (struct final_position){.timeline = 3, .lsn = 2000};
    p = decide(&s);
    assert_false(p.also & HA_RELEASE);
    n2->lsn = 2000;
    p = decide(&s);
    assert_true(p.also & HA_RELEASE);
    assert_string_equal(p.successor, "n2");
    assert_int_equal(p.lsn, 2000);
    n2->lsn = 1999;
    s.v.switchover.stop_ms = NOW - 5000;
    s.v.switchover.down_ms = NOW - 100; /* a slow stop does not use up the candidate's time */
    p = decide(&s);
    assert_false(p.also & (HA_CLEAR_REQUEST | HA_RELEASE));
    assert_int_equal(p.role, HA_KEEP);
    s.v.switchover.down_ms = NOW - 2000;
    p = decide(&s);
    assert_true(p.also & HA_CLEAR_REQUEST);
    assert_int_equal(p.role, HA_START_PRIMARY);
}

/* After a forced stop, one standby of a quorum may lack what another has confirmed. */
static void test_failover_after_forced_stop(void **state)
{
    struct scene s;

    (void)state;
    scene_holder(&s);
    scene_peer(&s, "n2")->in_sync = true;
    s.pg.run = PG_RUN_NONE;
    s.v.request.id = 9;
    s.v.request.kind = REQUEST_FAILOVER;
    s.v.cluster.request_due = true;
    snprintf(s.v.request.candidate, NAME_LEN, "n2");
    s.v.switchover.phase = SWITCHOVER_HANDING_OVER;
    s.v.switchover.stop_ms = s.v.switchover.down_ms = NOW - 1000;
    s.v.sync.active = true;
    assert_true(decide(&s).also & HA_RELEASE);
    s.v.sync.quorum = 1;
    assert_false(decide(&s).also & HA_RELEASE);
}

/* An order that cannot mean this primary ends at once, and PostgreSQL goes on. */
static void test_order_for_somebody_else(void **state)
{
    const struct {
        const char *leader, *candidate;
        bool pause;
    } orders[] = {
        {"n2", "n3", false}, /* n2 led when it was given */
        {"", "n1", false},   /* leads already */
        {"n1", "", true},    /* nobody is chosen in pause */
    };

    (void)state;
    for (unsigned i = 0; i < sizeof(orders) / sizeof(orders[0]); i++) {
        struct scene s;
        struct ha_plan p;

        scene_holder(&s);
        scene_peer(&s, "n2");
        scene_peer(&s, "n3");
        s.dynconf.pause = orders[i].pause;
        s.v.request.id = 9;
        s.v.request.kind = REQUEST_SWITCHOVER;
        s.v.cluster.request_due = true;
        snprintf(s.v.request.leader, NAME_LEN, "%s", orders[i].leader);
        snprintf(s.v.request.candidate, NAME_LEN, "%s", orders[i].candidate);
        p = decide(&s);
        assert_int_equal(p.role, HA_KEEP);
        assert_true(p.also & HA_CLEAR_REQUEST);
        assert_int_equal(p.request_id, 9);
        assert_false(p.also & HA_RELEASE);
    }
}

/* ---- the race ---- */

static void test_race(void **state)
{
    struct scene s;
    struct ha_peer *n2;

    (void)state;
    scene_free(&s);
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    s.pg.query_ms = s.v.lock.free_since_ms - 1; /* own position is older than the free lock */
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    scene_free(&s);
    n2 = scene_peer(&s, "n2");
    assert_true(decide(&s).also & HA_TAKE_LOCK); /* equal position: n1 comes before n2 */
    n2->priority = 2;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.lock.free_since_ms = NOW - 100;
    assert_true(decide(&s).also & HA_TAKE_LOCK); /* rank 1 after 100 ms */
    s.v.lock.answered_ms = NOW - 99; /* counted from the last answer */
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.lock.answered_ms = NOW - 100;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    n2->lsn = 1001;
    assert_false(decide(&s).also & HA_TAKE_LOCK); /* ahead: four seconds more */
    s.v.lock.free_since_ms = s.v.lock.answered_ms = NOW - 4099;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.lock.free_since_ms = NOW - 4100;
    assert_false(decide(&s).also & HA_TAKE_LOCK); /* these too from the last answer */
    s.v.lock.answered_ms = NOW - 4100;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    scene_free(&s);
    n2 = scene_peer(&s, "n2");
    n2->final = false; /* its answer is missing */
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    n2->fresh_at_free = false; /* it was not there when the lock became free */
    n2->fresh = false;
    assert_true(decide(&s).also & HA_TAKE_LOCK);

    /* n2 ranks first, saw the lock free 140 ms late, and waits 200 ms from then for n3, which never answers. */
    scene_free(&s);
    scene_peer(&s, "n2")->priority = 2;
    scene_peer(&s, "n3")->final = false;
    s.v.lock.free_since_ms = NOW - 140 - 299;
    s.v.lock.answered_ms = NOW - 299;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.lock.answered_ms = NOW - 300;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    s.v.config.priority = 3; /* the first rank waits for nobody's turn */
    s.v.lock.answered_ms = NOW - 1;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
}

/* After a power cut, n1 and n2 wait 10 s for the primary n3. Returns n2. */
static struct ha_peer *scene_primary_stays_down(struct scene *s, uint64_t waited_ms)
{
    struct ha_peer *n2;

    scene_free(s);
    s->dynconf.boot_timeout_ms = 10000;
    strcpy(s->v.lock.holder, "n3");
    scene_peer(s, "n3")->fresh = false;
    n2 = scene_peer(s, "n2");
    n2->maybe_short = s->pg.maybe_short = true;
    s->v.lock.leaderless_ms = s->v.lock.free_since_ms = s->v.lock.answered_ms = NOW - waited_ms;
    return n2;
}

static void test_the_turns_begin_after_boot_timeout(void **state)
{
    struct scene s;

    (void)state;
    scene_primary_stays_down(&s, 9999)->lsn++;
    assert_false(eligibility_has_waited_out(&s.v));
    scene_primary_stays_down(&s, 14099)->lsn++;
    assert_true(eligibility_has_waited_out(&s.v));
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.config.nofailover = true; /* it threatens no rival */
    assert_false(eligibility_has_waited_out(&s.v));
    scene_primary_stays_down(&s, 14100)->lsn++;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    scene_primary_stays_down(&s, 10000); /* the same WAL is worth no wait */
    assert_true(decide(&s).also & HA_TAKE_LOCK);
}

static void test_boot_timeout_ends_with_that_of_a_rival_with_less_wal(void **state)
{
    struct scene s;
    struct ha_peer *n2;

    (void)state;
    n2 = scene_primary_stays_down(&s, 1000);
    n2->lsn--;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    n2->waited_out = true;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    n2->lsn++;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
}

static void test_only_a_witness_overrules_a_doubtful_refusal(void **state)
{
    for (unsigned i = 0; i < 4; i++) {
        struct other_side side = {0};
        struct ha_peer *partner;
        struct scene s;

        (void)state;
        scene_free(&s);
        s.v.raft.sole_voter = (i & 1) != 0;
        scene_peer(&s, "n3")->witness = true;
        partner = scene_peer(&s, "n2");
        partner->fresh = false;
        partner->standing = STANDING_REFUSED;
        partner->refusal_doubtful = (i & 2) != 0;
        other_side_advance(&side, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
        assert_int_equal(side.phase == OTHER_SIDE_REFUSED, s.v.raft.sole_voter || !partner->refusal_doubtful);
    }
}

static void test_race_not_eligible(void **state)
{
    static const char *const what[] = {"nofailover", "space", "caught up", "stopped", "primary",
                                       "lag",        "sync",  "pause",     "roll call",
                                       "guard"};
    struct scene s;

    (void)state;
    for (unsigned i = 0; i < sizeof(what) / sizeof(what[0]); i++) {
        scene_free(&s);
        switch (i) {
        case 0:
            s.v.config.nofailover = true;
            break;
        case 1:
            s.v.raft.has_space = false;
            break;
        case 2:
            s.v.raft.caught_up = false;
            break;
        case 3:
            s.pg.run = PG_RUN_NONE;
            break;
        case 4:
            s.pg.run = PG_RUN_STARTING;
            break;
        case 5:
            s.v.lock.holder_lsn = 1000 + 1048577;
            break;
        case 6:
            s.v.sync.active = true;
            break;
        case 7:
            s.dynconf.pause = true;
            break;
        case 8:
            s.v.raft.unmet = true;
            break;
        default:
            s.v.local.watchdog_failed = true;
            break;
        }
        if (decide(&s).also & HA_TAKE_LOCK)
            fail_msg("took the lock in spite of: %s", what[i]);
    }
}

/* docs/reference/slots.md, clause 7: of two with the same WAL the one comes first that keeps all slots; with
 * `slots_strict` nobody else takes over unless somebody orders it. */
static void test_race_slots(void **state)
{
    struct scene s;
    struct ha_peer *n2;

    (void)state;
    scene_free(&s);
    n2 = scene_peer(&s, "n2");
    n2->priority = 2;
    n2->slots_missing = true;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    n2->lsn++; /* WAL counts more */
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    n2->lsn--;
    n2->slots_missing = false;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    n2->slots_unready = 1; /* kept, as far as is known: less than ready */
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    n2->slots_unready = 0;
    n2->priority = 1;
    s.v.local.slots_missing = true;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.lock.free_since_ms = NOW - 100; /* its turn comes all the same */
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    s.dynconf.slots_strict = true;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.request.id = 3;
    s.v.cluster.request_due = true;
    s.v.request.kind = REQUEST_FAILOVER;
    snprintf(s.v.request.candidate, NAME_LEN, "n1");
    assert_true(decide(&s).also & HA_TAKE_LOCK);
}

/* The same for a planned switchover, where WAL that is still on its way does not count. */
static void test_switchover_slots(void **state)
{
    struct scene s;
    struct ha_peer *n2, *n3;
    struct ha_plan p;

    (void)state;
    scene_holder(&s);
    s.v.request.id = 3;
    s.v.request.kind = REQUEST_SWITCHOVER;
    s.v.cluster.request_due = true;
    s.v.switchover.due_ms = NOW - 2000;
    n2 = scene_peer(&s, "n2");
    n3 = scene_peer(&s, "n3");
    n2->slots_missing = true;
    n3->lsn = 900;
    assert_non_null(strstr(decide(&s).reason, "n3 takes over"));
    n3->slots_missing = true;
    assert_non_null(strstr(decide(&s).reason, "n2 takes over"));
    s.dynconf.slots_strict = true;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_true(p.also & HA_CLEAR_REQUEST);
    s.dynconf.slots_strict = false;
    /* The candidate's copy gets two seconds to catch up, before the stop. */
    n2->slots_trailing = true;
    s.v.switchover.due_ms = NOW - 1999;
    p = decide(&s);
    assert_int_equal(p.code, REASON_request_awaits_slots);
    assert_int_equal(p.role, HA_KEEP);
    n2->slots_trailing = false;
    assert_int_equal(decide(&s).role, HA_STOP);
    n2->slots_trailing = true;
    s.v.switchover.due_ms = NOW - 2000;
    assert_int_equal(decide(&s).role, HA_STOP);
    /* Its replay gets ten, if no other standby is as suitable. */
    n2->lsn += 17 << 20;
    assert_non_null(strstr(decide(&s).reason, "n3 takes over"));
    n2->slots_missing = false;
    assert_int_equal(decide(&s).code, REASON_request_awaits_replay);
    s.v.switchover.due_ms = NOW - 10000;
    assert_int_equal(decide(&s).role, HA_STOP);
    /* A slow one is refused, unless the primary must leave. */
    s.dynconf.maximum_replay_on_switchover_ms = 10000;
    n2->replay_speed = 1 << 20;
    assert_int_equal(decide(&s).code, REASON_switchover_replay_too_long);
    s.v.local.unfit = UNFIT_SESSIONS;
    assert_int_equal(decide(&s).role, HA_STOP);
    s.v.local.unfit = 0;
    n2->lsn -= 17 << 20;
    n2->slots_missing = true;
    /* PostgreSQL has stopped; n2 has everything first. */
    n3->slots_missing = false;
    s.pg.run = PG_RUN_NONE;
    s.v.switchover.phase = SWITCHOVER_HANDING_OVER;
    s.v.switchover.stop_ms = NOW - 3000; /* a slow stop does not use up the wait */
    s.v.switchover.down_ms = NOW - 100;
    s.v.last.stopped = (struct final_position){.timeline = 3, .lsn = 1000};
    assert_false(decide(&s).also & HA_RELEASE);
    n3->lsn = 1000;
    assert_string_equal(decide(&s).successor, "n3");
    n3->lsn = 900;
    s.v.switchover.down_ms = NOW - 500;
    assert_string_equal(decide(&s).successor, "n2");
    /* n3 is a moment behind, and wanted more. */
    n3->priority = n2->priority + 1;
    n2->slots_missing = false;
    s.v.switchover.down_ms = NOW - 100;
    assert_false(decide(&s).also & HA_RELEASE);
    n3->lsn = 1000;
    assert_string_equal(decide(&s).successor, "n3");
}

/* Crash recovery may take long: whom an operator names then need not wait for its end. */
static void test_failover_while_starting(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_holder(&s);
    scene_peer(&s, "n2");
    s.pg.run = PG_RUN_STARTING;
    s.pg.order = PG_ORDER_START_PRIMARY;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.request = (struct state_request){.id = 9, .kind = REQUEST_FAILOVER, .candidate = "n2"};
    s.v.cluster.request_due = true;
    s.v.switchover.due_ms = NOW - 1000;
    assert_int_equal(decide(&s).role, HA_KEEP); /* it may be open in a moment, and lose nothing */
    s.v.switchover.due_ms = NOW - 10000;
    assert_int_equal(decide(&s).role, HA_FENCE);
    s.v.request.kind = REQUEST_SWITCHOVER; /* which loses nothing: it waits for the primary */
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.request.kind = REQUEST_FAILOVER;
    s.v.peers[0].nofailover = true;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.peers[0].nofailover = false;
    s.pg.run = PG_RUN_NONE;
    s.pg.order = PG_ORDER_NONE;
    s.pg.crashed = true;
    s.v.crash.down_ms = NOW - 100;
    p = decide(&s);
    assert_true(p.also & HA_RELEASE);
    assert_string_equal(p.successor, ""); /* it has not everything, and takes the lock by order */
}

static void test_race_successor(void **state)
{
    struct scene s;

    (void)state;
    scene_free(&s);
    scene_peer(&s, "n2");
    s.v.lock.released = true;
    s.v.lock.release_lsn = 1000;
    snprintf(s.v.lock.successor, NAME_LEN, "n2");
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    snprintf(s.v.lock.successor, NAME_LEN, "n1");
    s.v.peers[0].final = false; /* a named successor that has everything waits for nobody */
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    s.v.lock.release_lsn = 1001; /* it has not: the ordinary race */
    assert_false(decide(&s).also & HA_TAKE_LOCK);
}

static void test_race_request(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_free(&s);
    scene_peer(&s, "n2");
    s.v.request.id = 3;
    s.v.request.kind = REQUEST_FAILOVER;
    snprintf(s.v.request.candidate, NAME_LEN, "n2");
    assert_true(decide(&s).also & HA_TAKE_LOCK); /* scheduled for later: no matter now */
    s.v.cluster.request_due = true;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.peers[0].fresh = false;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    snprintf(s.v.request.candidate, NAME_LEN, "n1");
    s.v.lock.holder_lsn = 1000 + 5 * 1048576; /* lag limits do not apply to an order */
    p = decide(&s);
    assert_true(p.also & HA_TAKE_LOCK);
    assert_int_equal(p.request_id, 3);
    assert_true(p.override);
    s.v.rejoin.phase = REJOIN_UNVERIFIED; /* perhaps there is no other one any more */
    s.v.cluster.timeline = s.pg.timeline + 1;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    s.v.request.kind = REQUEST_SWITCHOVER;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
}

/* What was written on a newer timeline is lost if a node of the older one takes over, however much WAL that has. */
static void test_race_timelines(void **state)
{
    struct scene s;
    struct ha_peer *n2;

    (void)state;
    scene_free(&s);
    n2 = scene_peer(&s, "n2");
    n2->timeline = s.pg.timeline - 1;
    n2->lsn += 100000;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    n2->timeline = s.pg.timeline + 1;
    n2->lsn = 1;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
}

/* ---- standbys ---- */

static void test_standby(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_standby(&s);
    p = decide(&s);
    assert_int_equal(p.role, HA_FOLLOW);
    assert_string_equal(p.upstream.name, "n2");
    s.v.rejoin.phase = REJOIN_UNVERIFIED; /* it was started before it knew of the new primary */
    assert_int_equal(decide(&s).role, HA_CHECK_DIVERGENCE);
    s.v.rejoin.phase = REJOIN_STANDBY;
    s.v.rejoin.streaming_ms = NOW - 2000;
    assert_int_equal(decide(&s).role, HA_CHECK_DIVERGENCE);
    s.v.rejoin.divergence = PG_FOUND_DIVERGED;
    assert_int_equal(decide(&s).role, HA_STOP);
    s.pg.run = PG_RUN_NONE;
    assert_int_equal(decide(&s).role, HA_REWIND);
    s.v.peers[0].checkpoint_pending = true;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.peers[0].checkpoint_pending = false;
    s.v.rejoin.rewind_failed_ms = NOW;
    assert_int_equal(decide(&s).role, HA_KEEP); /* nothing is wiped unless configuration allows it */
    s.v.config.replace_on_rewind_failure = s.v.peers[0].silent_since_rewind = true;
    assert_int_equal(decide(&s).role, HA_KEEP); /* nor if the source may be lost */
    s.v.peers[0].silent_since_rewind = false;
    p = decide(&s);
    assert_int_equal(p.role, HA_CLONE);
    assert_true(p.may_replace);
    s.v.config.replace_on_rewind_failure = false;
    s.v.config.replace_on_diverged = true;
    assert_int_equal(decide(&s).role, HA_CLONE);
    s.v.config.replace_on_diverged = false;
    s.v.rejoin.rewind_failed_ms = 0;
    s.v.config.use_pg_rewind = false;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.config.replace_on_diverged = true;
    assert_int_equal(decide(&s).role, HA_CLONE);
}

/* One that is not consistent yet needs WAL, and whom it was started with may be gone, with WAL that it waits for. */
static void test_starting_standby_follows(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_standby(&s);
    s.pg.run = PG_RUN_STARTING;
    s.pg.standby_signal = true;
    assert_int_equal(decide(&s).role, HA_CHECK_DIVERGENCE);
    s.v.rejoin.divergence = PG_FOUND_SAME;
    p = decide(&s);
    assert_int_equal(p.role, HA_FOLLOW);
    assert_string_equal(p.upstream.name, s.v.lock.holder);
    s.v.rejoin.divergence = PG_FOUND_DIVERGED;
    assert_int_equal(decide(&s).role, HA_STOP);
    scene_free(&s);
}

static void test_wal_gone_is_said(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_standby(&s);
    s.v.rejoin.streaming_ms = NOW - 60000;
    s.v.rejoin.wal_gone_lsn = NOW;
    assert_int_equal(decide(&s).role, HA_CHECK_DIVERGENCE); /* looked at again now and then */
    s.v.rejoin.divergence = PG_FOUND_SAME;
    p = decide(&s);
    assert_int_equal(p.role, HA_FOLLOW);
    assert_non_null(strstr(p.reason, "has removed WAL"));
    assert_non_null(strstr(p.reason, "pgquorum reinit"));
    s.v.config.replace_on_diverged = s.v.config.replace_on_rewind_failure = true; /* it has not diverged */
    assert_int_equal(decide(&s).role, HA_FOLLOW);
}

/* Two timelines of one number: pg_rewind would find nothing to do, and the node would follow as it is. */
static void test_twin_timeline_is_never_rewound(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_standby(&s);
    s.v.rejoin.divergence = PG_FOUND_TWIN;
    assert_int_equal(decide(&s).role, HA_STOP);
    s.pg.run = PG_RUN_NONE;
    assert_true(s.v.config.use_pg_rewind);
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_non_null(strstr(p.reason, "pgquorum reinit"));
    s.v.config.replace_on_rewind_failure = true; /* that is not what has happened */
    s.v.rejoin.rewind_failed_ms = NOW;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.config.replace_on_diverged = true;
    p = decide(&s);
    assert_int_equal(p.role, HA_CLONE);
    assert_true(p.may_replace);
    scene_free(&s);
    s.v.rejoin.divergence = PG_FOUND_TWIN;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
}

static void test_standby_stopped(void **state)
{
    struct scene s;

    (void)state;
    scene_standby(&s);
    s.pg.run = PG_RUN_NONE;
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    s.v.rejoin.start = REJOIN_DEMOTED; /* a former primary looks first */
    assert_int_equal(decide(&s).role, HA_CHECK_DIVERGENCE);
    s.v.rejoin.divergence = PG_FOUND_SAME;
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    s.v.rejoin.divergence = PG_FOUND_NOTHING;
    s.v.peers[0].primary = false;
    assert_int_equal(decide(&s).role, HA_KEEP); /* nobody to compare with yet */
    scene_standby(&s);
    s.pg.data = PG_DATA_EMPTY;
    s.pg.run = PG_RUN_NONE;
    s.pg.system_id = 0;
    assert_int_equal(decide(&s).role, HA_CLONE);
    assert_false(decide(&s).may_replace);
    s.v.cluster.initialized = false;
    assert_int_equal(decide(&s).role, HA_KEEP);
}

/* Who gave the lock away waits for whoever takes it, once. */
static void test_released_waits_for_its_successor(void **state)
{
    struct scene s;

    (void)state;
    scene_free(&s);
    s.pg.run = PG_RUN_NONE;
    s.v.page.epoch = s.v.lock.epoch;
    s.v.page.released = true;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.lock.epoch++; /* it came, and has given the lock back */
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    s.v.lock.epoch--;
    s.v.lock.leaderless_ms = s.v.lock.free_since_ms = NOW - 2000;
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
}

/* Started as a standby while the lock was free, it went on past the point at which another was promoted. */
static void test_standby_does_not_start(void **state)
{
    struct scene s;

    (void)state;
    scene_standby(&s);
    s.pg.run = PG_RUN_NONE;
    s.v.last.start_failed_ms = NOW;
    assert_int_equal(decide(&s).role, HA_CHECK_DIVERGENCE);
    s.v.last.other_failed_ms = NOW;
    assert_int_equal(decide(&s).role, HA_KEEP); /* tried again in a while */
    s.v.last.other_failed_ms = 0;
    s.v.rejoin.divergence = PG_FOUND_SAME; /* something else is wrong */
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.rejoin.divergence = PG_FOUND_DIVERGED;
    assert_int_equal(decide(&s).role, HA_REWIND);
    s.v.rejoin.divergence = PG_FOUND_NOTHING;
    s.v.peers[0].primary = false;
    assert_int_equal(decide(&s).role, HA_KEEP); /* nobody to compare with */
    s.v.last.start_failed_ms = 0;
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
}

static void test_foreign_data_directory(void **state)
{
    struct scene s;

    (void)state;
    scene_standby(&s);
    s.pg.system_id = 78;
    assert_int_equal(decide(&s).role, HA_STOP);
    s.pg.run = PG_RUN_NONE;
    s.dynconf.auto_reinit_per_day = 4;
    assert_int_equal(decide(&s).also, 0); /* S123 */
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.asked.reinit = true;
    assert_int_equal(decide(&s).role, HA_CLONE);
}

/* A former primary whose last WAL may be nobody else's must not win against a later timeline. */
static void test_former_primary_must_be_compared(void **state)
{
    struct scene s;

    (void)state;
    scene_free(&s);
    s.pg.timeline = 1;
    s.v.cluster.timeline = 2;
    assert_true(decide(&s).also & HA_TAKE_LOCK); /* an ordinary standby that is behind */
    s.v.rejoin.phase = REJOIN_UNVERIFIED;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.cluster.timeline = 1; /* nobody was promoted since: a cold start */
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    s.v.rejoin.divergence = PG_FOUND_DIVERGED;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.rejoin.divergence = PG_FOUND_NOTHING;
    s.v.asked.reinit = true;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
}

static void test_failed_promotion_gives_the_lock_up(void **state)
{
    struct scene s;

    (void)state;
    scene_holder(&s);
    s.pg.recovery = s.pg.standby_signal = true;
    s.v.local.promotion_failed = true;
    assert_true(decide(&s).also & HA_RELEASE);
    s.v.local.promotion_failed = false;
    s.v.local.watchdog_failed = true; /* S21 */
    assert_true(decide(&s).also & HA_RELEASE);
    assert_int_equal(decide(&s).role, HA_KEEP);
    scene_free(&s);
    s.v.local.promotion_failed = true;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
}

/* The agent before this one had ordered a promotion: what shows as a standby may open at any moment, so the lock is
 * not given back before PostgreSQL is down. */
static void test_unknown_promotion_is_stopped_first(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_holder(&s);
    s.pg.recovery = s.pg.standby_signal = true;
    s.v.guard.maybe_promoting = true;
    s.v.lock.reserved_timeline = s.pg.timeline; /* that promotion has used the number */
    p = decide(&s);
    assert_int_equal(p.role, HA_STOP);
    assert_false(p.also & HA_RELEASE);
    s.v.guard.maybe_promoting = false;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_true(p.also & HA_RELEASE);
}

/* A primary that is to hand over is not stopped when a synchronous set would then let nobody take over. */
static void test_crash_loop(void **state)
{
    struct scene s;
    struct ha_peer *p;

    (void)state;
    scene_holder(&s);
    s.v.crash.in_a_row = 3;
    assert_int_equal(decide(&s).role, HA_KEEP);
    assert_non_null(strstr(decide(&s).reason, "no standby can take over"));
    p = scene_peer(&s, "n2");
    p->in_sync = true;
    assert_int_equal(decide(&s).role, HA_STOP);
    s.v.sync.active = true;
    s.v.sync.quorum = 1; /* one more has to confirm that n2 lacks nothing */
    assert_int_equal(decide(&s).role, HA_KEEP);
}

static void test_dead_guard(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_holder(&s);
    s.v.local.guard_dead = s.v.local.watchdog_failed = true;
    assert_int_equal(decide(&s).role, HA_KEEP); /* nobody to hand over to: said, not stopped */
    scene_peer(&s, "n2");
    p = decide(&s);
    assert_int_equal(p.role, HA_STOP);
    s.pg.run = PG_RUN_NONE;
    s.v.last.stopped.lsn = 1000;
    assert_true(decide(&s).also & HA_RELEASE);
    scene_standby(&s);
    s.v.local.guard_dead = true;
    assert_true(decide(&s).also & HA_FATAL);
}

/* What is about to open counts as open, also while nothing runs. */
static void test_orders_that_open_are_fenced(void **state)
{
    static const enum pg_order_kind orders[] = {PG_ORDER_START_PRIMARY, PG_ORDER_RESTART,
                                                PG_ORDER_PROMOTE};
    struct scene s;

    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        scene_holder(&s);
        s.pg.run = PG_RUN_NONE;
        s.pg.order = orders[i];
        s.v.lock.phase = LOCK_SEALED;
        s.v.lease.valid = false;
        assert_int_equal(decide(&s).role, HA_FENCE);
    }
}

static void test_interrupted_rewind(void **state)
{
    struct scene s;

    (void)state;
    scene_standby(&s);
    s.pg.run = PG_RUN_NONE;
    s.pg.data = PG_DATA_HALF;
    assert_int_equal(decide(&s).role, HA_CLONE); /* a clone that was interrupted: nothing to lose */
    s.pg.half_rewound = true;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.config.replace_on_rewind_failure = true;
    assert_int_equal(decide(&s).role, HA_CLONE);
}

static void test_old_primary_is_fenced(void **state)
{
    struct scene s;

    (void)state;
    scene_standby(&s);
    s.pg.recovery = s.pg.standby_signal = false;
    assert_int_equal(decide(&s).role, HA_FENCE);
}

/* ---- formation ---- */

/* Whatever the cluster needs, a witness neither takes the lock nor touches PostgreSQL. */
static void test_witness(void **state)
{
    static void (*const scenes[])(struct scene * s) = {scene_init, scene_free, scene_standby};

    (void)state;
    for (size_t i = 0; i < sizeof(scenes) / sizeof(scenes[0]); i++) {
        struct scene s;
        struct ha_plan p;

        scenes[i](&s);
        s.v.config.witness = true;
        s.pg = (struct pg_facts){.data = PG_DATA_EMPTY};
        for (int initialized = 0; initialized < 2; initialized++) {
            s.v.cluster.initialized = initialized != 0;
            p = decide(&s);
            assert_int_equal(p.role, HA_KEEP);
            assert_int_equal(p.also, 0);
            assert_non_null(strstr(p.reason, "witness"));
        }
    }
}

static void scene_new_cluster(struct scene *s)
{
    scene_free(s);
    s->v.cluster.initialized = false;
    s->v.cluster.system_id = 0;
    s->v.lock.epoch = 0;
    s->v.cluster.config_version = 0;
    s->v.raft.joined = false;
    s->pg.data = PG_DATA_EMPTY;
    s->pg.run = PG_RUN_NONE;
    s->pg.system_id = 0;
    for (int i = 2; i <= 3; i++) {
        char name[] = {'n', (char)('0' + i), 0};
        struct ha_peer *p = scene_peer(s, name);

        p->data_empty = true;
        p->data_standby = false;
        p->system_id = 0;
    }
}

static void test_bootstrap_order(void **state)
{
    struct scene s;

    (void)state;
    scene_new_cluster(&s);
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    snprintf(s.v.name, NAME_LEN, "n4");
    assert_false(decide(&s).also & HA_TAKE_LOCK); /* others come first ... */
    s.v.lock.leaderless_ms = s.v.lock.free_since_ms = NOW - 4000;
    assert_true(decide(&s).also & HA_TAKE_LOCK); /* ... for two seconds each */
    s.v.config.nofailover = true;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    scene_new_cluster(&s);
    s.v.peers[1].data_known = false;
    assert_false(decide(&s).also & HA_TAKE_LOCK); /* its directory may be the one that counts */
    scene_new_cluster(&s);
    s.v.peers[1].data_empty = false;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
}

static void test_adoption_at_formation(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_new_cluster(&s);
    s.pg.data = PG_DATA_USED;
    s.pg.system_id = 77;
    s.pg.run = PG_RUN_UP;
    s.pg.adopted = true;
    s.pg.recovery = s.pg.standby_signal = false;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP); /* not fenced: no cluster exists yet */
    assert_true(p.also & HA_TAKE_LOCK);
    s.v.peers[0].data_empty = false;
    s.v.peers[0].system_id = 78; /* two different databases: the operator must say which one */
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.config.initial_primary = true;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    s.pg.recovery_signal = s.pg.recovery = true; /* its target would be forgotten */
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.pg.recovery = false; /* by hand, and it has ended */
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    s.v.raft.joined = true; /* an agent that restarts in a formed cluster and has not read the log yet */
    s.v.raft.ready = false;
    assert_int_equal(decide(&s).role, HA_FENCE);
}

static void test_bootstrap_sequence(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_holder(&s);
    s.v.cluster.initialized = false;
    s.v.cluster.system_id = 0;
    s.v.cluster.config_version = 0;
    s.pg.data = PG_DATA_EMPTY;
    s.pg.run = PG_RUN_NONE;
    p = decide(&s);
    assert_true(p.also & HA_STORE_CONFIG);
    assert_true(p.bootstrap);
    s.v.cluster.config_version = 3;
    s.v.cluster.config_bootstrapping = true;
    assert_int_equal(decide(&s).role, HA_INITDB);
    s.pg.data = PG_DATA_USED;
    assert_int_equal(decide(&s).role, HA_START_PRIMARY);
    s.pg.run = PG_RUN_UP;
    assert_int_equal(decide(&s).role, HA_POST_BOOTSTRAP);
    s.v.last.post_bootstrap_done = true;
    assert_true(decide(&s).also & HA_SET_SYSTEM_ID);
    s.pg.adopted = true; /* it runs without a lease, which the cluster would not let it once it exists */
    s.v.lease.valid = false;
    p = decide(&s);
    assert_false(p.also & HA_SET_SYSTEM_ID);
    assert_true(p.also & HA_HOLD);
    assert_int_not_equal(p.role, HA_FENCE);
}

/* ---- orderly stop ---- */

/* Processes that hang in the kernel outlive their kill: whatever is decided meanwhile, the lease is not
 * renewed. */
static void test_hanging_storage(void **state)
{
    static const unsigned orders[] = {PG_ORDER_NONE, PG_ORDER_STOP, PG_ORDER_RESTART};
    struct scene s;
    struct ha_plan p;

    (void)state;
    for (unsigned i = 0; i < 6; i++) {
        scene_holder(&s);
        s.pg.order = orders[i % 3];
        s.v.local.storage_stalled = true;
        if (i >= 3)
            s.v.lease.fast_ms = NOW; /* the lease runs out while they hang */
        s.v.peers_nr = 0;
        ha_decide(&s.v, &p);
        assert_true(p.also & HA_HOLD); /* nobody could take over */
        assert_false(p.also & HA_DROP);
        scene_peer(&s, "n2");
        ha_decide(&s.v, &p);
        assert_false(p.also & HA_HOLD);
        assert_true(p.also & HA_DROP);
        assert_true(p.role == HA_FENCE || orders[i % 3] != PG_ORDER_NONE);
    }
}

static void test_stopping(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_holder(&s);
    s.v.asked.stop = true;
    s.v.asked.stopped_ms = NOW;
    p = decide(&s);
    assert_int_equal(p.role, HA_STOP);
    assert_true(p.also & HA_HOLD);
    s.pg.run = PG_RUN_NONE;
    s.v.last.stopped.lsn = 500;
    p = decide(&s);
    assert_true(p.also & HA_RELEASE);
    assert_int_equal(p.lsn, 500);
    s.v.lock.ours = false;
    assert_int_equal(decide(&s).role, HA_EXIT);
    s.v.lock.ours = true;
    s.v.raft.quorum = false;
    assert_int_equal(decide(&s).role, HA_EXIT);
}

/* ---- pause ---- */

/* n1 holds the lock in pause and is known to be unenforced: its lease may end. */
static void scene_paused(struct scene *s)
{
    scene_holder(s);
    s->dynconf.pause = true;
    s->v.lock.unenforced = true;
    s->v.page.unenforced = s->v.lock.epoch;
    s->v.lease.valid = s->v.lease.counted = false;
    s->v.lease.until_ms = s->v.lease.fast_ms = s->v.lease.kill_ms = NOW - 5000;
}

static void test_pause_begins(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_holder(&s);
    s.dynconf.pause = true;
    assert_int_equal(decide(&s).also, HA_HOLD | HA_UNENFORCE);
    s.v.lock.unenforced = true; /* by the record alone: an `enforced` of ours may follow */
    assert_int_equal(decide(&s).also, HA_HOLD | HA_UNENFORCE);
    s.v.now_ms = s.v.lease.kill_ms;
    assert_int_equal(decide(&s).role, HA_FENCE);
    s.v.page.unenforced = s.v.lock.epoch;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_int_equal(p.also, HA_HOLD);
    s.v.page.unenforced = s.v.lock.epoch - 1; /* of the lock it had before: this one must be said, too */
    assert_int_equal(decide(&s).also, HA_HOLD | HA_UNENFORCE);
    scene_holder(&s); /* a standby about to be promoted has nothing to leave open */
    s.dynconf.pause = true;
    s.pg.recovery = s.pg.standby_signal = true;
    assert_int_equal(decide(&s).also, HA_HOLD);
}

static void test_pause_outlives_the_agent(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_paused(&s);
    s.v.raft.ready = s.v.raft.caught_up = s.v.raft.quorum = s.v.lock.ours = false; /* nothing was read yet ... */
    s.dynconf.pause = false;                                        /* ... not even that */
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.asked.stop = true;
    assert_int_equal(decide(&s).role, HA_EXIT);
    s.v.page.unenforced = 0;
    assert_int_equal(decide(&s).role, HA_FENCE);

    scene_paused(&s); /* read: goes on */
    s.v.lock.abandoned = true;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_int_equal(p.also, HA_HOLD);
    s.v.lease.valid = true;
    assert_int_equal(decide(&s).also, HA_HOLD | HA_UNENFORCE); /* which ends ABANDONED */
    s.v.page.unenforced = 0;
    s.v.lease.valid = false;
    assert_int_equal(decide(&s).role, HA_FENCE);
}

/* S60 */
static void test_pause_in_a_container(void **state)
{
    struct scene s;

    (void)state;
    scene_paused(&s);
    s.v.config.contained = s.v.asked.stop = true;
    assert_false(ha_view_leaves_postgres(&s.v));
    assert_int_equal(decide(&s).role, HA_STOP);
    s.v.raft.ready = s.v.raft.caught_up = s.v.raft.quorum = s.v.lock.ours = s.dynconf.pause = false;
    assert_int_equal(decide(&s).role, HA_STOP);

    scene_free(&s);
    s.dynconf.pause = true;
    s.pg.run = PG_RUN_NONE;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.asked.start = true;
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    s.pg.recovery = s.pg.standby_signal = false; /* a former primary reopens only if nobody has led since */
    snprintf(s.v.lock.holder, sizeof(s.v.lock.holder), "n2");
    assert_int_equal(decide(&s).also & HA_TAKE_LOCK, 0);
    memcpy(s.v.lock.holder, s.v.name, sizeof(s.v.lock.holder));
    assert_int_equal(decide(&s).also & HA_TAKE_LOCK, HA_TAKE_LOCK);
}

/* An operator has made another node the cluster: neither lease nor pause counts here any more. */
static void test_superseded(void **state)
{
    struct scene s;

    (void)state;
    scene_holder(&s);
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.raft.superseded = true;
    s.v.raft.ready = false;
    snprintf(s.v.raft.waiting, sizeof(s.v.raft.waiting), "run raft reseed");
    assert_int_equal(decide(&s).role, HA_FENCE);
    assert_non_null(strstr(decide(&s).reason, "reseed"));
    scene_paused(&s);
    s.v.raft.superseded = true;
    assert_int_equal(decide(&s).role, HA_FENCE);
    scene_free(&s); /* a standby may serve reads */
    s.v.raft.superseded = true;
    s.v.raft.ready = false;
    assert_int_equal(decide(&s).role, HA_KEEP);
    assert_int_equal(decide(&s).also, 0);
}

static void test_resume_takes_charge(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_paused(&s);
    s.dynconf.pause = false;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_int_equal(p.also, HA_HOLD); /* no lease yet: nothing that could be enforced */
    s.v.lock.abandoned = true;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.raft.quorum = false; /* it may be sealed by now, and this node would not hear of it */
    assert_int_equal(decide(&s).role, HA_FENCE);
    s.v.lock.abandoned = false;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.lease.valid = true;
    assert_int_equal(decide(&s).also, HA_HOLD | HA_ENFORCE);
    s.v.lease.valid = false;
    s.v.lock.unenforced = false; /* committed: from here on a lease is needed */
    assert_int_equal(decide(&s).role, HA_FENCE);
    s.v.lock.unenforced = true;
    s.v.page.unenforced = s.v.lock.epoch - 1;
    assert_int_equal(decide(&s).role, HA_FENCE);
}

static void test_primary_without_lock(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_paused(&s);
    s.v.lock.ours = false;
    scene_peer(&s, "n2")->primary = true;
    snprintf(s.v.lock.holder, sizeof(s.v.lock.holder), "n2");
    s.v.lock.epoch = 6;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_int_equal(p.also & ~(unsigned)HA_HURRY, 0);
    assert_string_equal(p.reason, "PAUSE: continue to run as primary without lock; n2 has it");
    s.dynconf.pause = false;
    assert_int_equal(decide(&s).role, HA_FENCE);

    s.dynconf.pause = true; /* a free lock is taken, where no other data counts */
    s.v.lock.phase = LOCK_FREE;
    s.v.lock.free_since_ms = NOW - 10;
    s.v.cluster.timeline = 3;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_int_equal(p.also, HA_TAKE_LOCK);
    assert_int_equal(p.lsn, 1000);
    s.v.cluster.timeline = 4;
    assert_int_equal(decide(&s).also, 0);
    s.v.cluster.timeline = 3;
    s.v.request.id = 9;
    snprintf(s.v.request.candidate, sizeof(s.v.request.candidate), "n2");
    assert_int_equal(decide(&s).also, 0);
    s.v.request.id = 0;
    s.pg.query_ms = s.v.lock.free_since_ms - 1;
    assert_int_equal(decide(&s).also & HA_TAKE_LOCK, 0);
    s.pg.query_ms = NOW;
    s.pg.system_id = 78;
    assert_int_equal(decide(&s).also & HA_TAKE_LOCK, 0);
    s.pg.system_id = 77;
    s.dynconf.pause = false;
    assert_int_equal(decide(&s).role, HA_FENCE);

    scene_paused(&s); /* its primary is down, and an operator restarts it */
    s.pg.run = PG_RUN_NONE;
    s.v.lock.ours = false;
    s.v.lock.phase = LOCK_FREE;
    s.v.lock.free_since_ms = NOW - 10000;
    snprintf(s.v.lock.holder, sizeof(s.v.lock.holder), "n1");
    assert_int_equal(decide(&s).also, 0);
    s.v.asked.restart = true;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_int_equal(p.also, HA_TAKE_LOCK);
    snprintf(s.v.lock.holder, sizeof(s.v.lock.holder), "n2"); /* somebody has led since */
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    scene_holder(&s);
    s.dynconf.pause = true;
    s.pg.run = PG_RUN_NONE;
    assert_int_equal(decide(&s).also, HA_RELEASE | HA_DROP);
    s.v.asked.restart = true;
    assert_int_equal(decide(&s).role, HA_START_PRIMARY);

    scene_paused(&s); /* sealed: by an operator's word */
    s.v.lock.phase = LOCK_SEALED;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_int_equal(p.also, HA_DROP);
    s.dynconf.pause = false;
    assert_int_equal(decide(&s).role, HA_FENCE);
}

/* behaviour.md 12: what an agent does to PostgreSQL by itself otherwise, it does not do in pause. */
static void test_pause_leaves_postgresql_alone(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    for (unsigned i = 0; i < 4; i++) { /* nobody would take over */
        scene_paused(&s);
        scene_peer(&s, "n2");
        s.v.lease.valid = true;
        s.v.local.storage_stalled = i == 0;
        s.v.raft.has_space = i != 1;
        s.v.local.guard_dead = i == 2;
        s.v.asked.restart = i == 3;
        p = decide(&s);
        assert_int_equal(p.role, i == 3 ? HA_RESTART : HA_KEEP);
        assert_int_equal(p.also, HA_HOLD);
        s.v.lease.valid = false; /* a restart needs a lease */
        assert_int_equal(decide(&s).role, HA_KEEP);
        s.dynconf.pause = false;
        s.v.lease.valid = true;
        s.v.now_ms = NOW;
        s.v.lease.until_ms = s.v.lease.fast_ms = s.v.lease.kill_ms = NOW + 1000;
        assert_int_not_equal(decide(&s).role, HA_KEEP);
    }
    for (unsigned lock = 0; lock < 2; lock++) {
        scene_standby(&s);
        if (lock == 1)
            scene_free(&s);
        s.dynconf.pause = true;
        s.pg.run = PG_RUN_NONE; /* dead: stays so, except after a switchover that stopped it */
        assert_int_equal(decide(&s).role, HA_KEEP);
        s.v.switchover.phase = SWITCHOVER_HANDING_OVER;
        assert_int_equal(decide(&s).role, HA_START_STANDBY);
        s.v.switchover.phase = SWITCHOVER_IDLE;
        s.v.asked.restart = lock == 0; /* an operator starts it, while another one leads */
        assert_int_equal(decide(&s).role, lock == 0 ? HA_START_STANDBY : HA_KEEP);
        s.v.asked.restart = false;
        s.v.rejoin.start = REJOIN_CLONED; /* who asked for a copy wants it to run */
        assert_int_equal(decide(&s).role, HA_START_STANDBY);
        s.v.rejoin.start = REJOIN_PLAIN;
        s.pg.system_id = 78; /* not of this cluster */
        p = decide(&s);
        assert_int_equal(p.role, HA_KEEP);
        assert_int_equal(p.also & HA_FATAL, 0);
        s.pg.system_id = 0;
        s.pg.data = PG_DATA_EMPTY;
        assert_int_equal(decide(&s).role, HA_KEEP);
        s.v.asked.reinit = lock == 0;
        assert_int_equal(decide(&s).role, lock == 0 ? HA_CLONE : HA_KEEP);
    }
    scene_standby(&s);
    s.dynconf.pause = true;
    s.v.rejoin.divergence = PG_FOUND_DIVERGED;
    assert_int_equal(decide(&s).role, HA_KEEP);
}

static void test_stopping_in_pause(void **state)
{
    struct scene s;
    struct ha_plan p;

    (void)state;
    scene_holder(&s);
    s.dynconf.pause = s.v.asked.stop = true;
    s.v.asked.stopped_ms = NOW;
    assert_int_equal(decide(&s).also, HA_HOLD | HA_UNENFORCE);
    s.v.lock.unenforced = true;
    s.v.page.unenforced = s.v.lock.epoch;
    assert_int_equal(decide(&s).also, HA_HOLD | HA_ABANDON);
    s.v.lock.abandoned = true;
    p = decide(&s);
    assert_int_equal(p.role, HA_EXIT);
    assert_int_equal(p.also, 0);
    s.v.lock.abandoned = s.v.raft.quorum = false; /* cannot be said: it is left open all the same */
    assert_int_equal(decide(&s).role, HA_EXIT);
    scene_standby(&s);
    s.dynconf.pause = s.v.asked.stop = true;
    assert_int_equal(decide(&s).role, HA_EXIT);
}

/* In pause, when nobody leads: it gets the lock, and needs a lease as soon as there is one. */
static void test_started_by_hand(void **state)
{
    struct scene s;

    (void)state;
    scene_paused(&s);
    s.v.page.unenforced = 0;
    s.v.lock.unenforced = s.v.lock.ours = false;
    s.v.lock.phase = LOCK_FREE;
    s.v.lock.free_since_ms = NOW - 10;
    assert_int_equal(decide(&s).role, HA_FENCE);
    s.v.guard.phase = GUARD_MANUAL;
    assert_int_equal(decide(&s).role, HA_KEEP);
    assert_int_equal(decide(&s).also, HA_TAKE_LOCK);
    s.v.lock.phase = LOCK_HELD;
    s.v.lock.ours = true;
    assert_int_equal(decide(&s).role, HA_KEEP);
    assert_int_equal(decide(&s).also, HA_HOLD);
}

/* Invariant of pause: nothing writable goes on without a running lease, unless the guard's page knows that
 * this server is unenforced and the log, where it was read, does not say otherwise. */
static void test_walk_pause(void **state)
{
    struct scene s;
    unsigned long left_alone = 0, fenced = 0;

    (void)state;
    for (unsigned bits = 0; bits < 1u << 16; bits++) {
        bool page_ok, ours, allowed;
        struct ha_plan p;

        scene_paused(&s);
        scene_peer(&s, "n2")->primary = bits & 1;
        s.v.lock.phase = (enum lock_phase)((bits >> 1 & 3) % 3);
        s.v.lock.ours = bits >> 3 & 1 && s.v.lock.phase != LOCK_FREE;
        s.v.lock.free_since_ms = s.v.lock.phase == LOCK_FREE ? NOW - 10 : 0;
        s.v.page.epoch = 4 + (bits >> 4 & 1);
        s.v.page.released = bits >> 5 & 1;
        s.v.page.unenforced = (uint64_t[]){0, 3, 4, 4}[bits >> 6 & 3];
        s.v.lock.unenforced = bits >> 8 & 1;
        s.v.lock.abandoned = bits >> 9 & 1;
        s.v.raft.quorum = bits >> 10 & 1;
        s.v.raft.ready = bits >> 11 & 1;
        s.dynconf.pause = bits >> 12 & 1;
        s.v.asked.stop = bits >> 13 & 1;
        s.v.local.storage_stalled = bits >> 14 & 1;
        s.v.request.id = bits >> 15 & 1;
        p = decide(&s);
        page_ok = s.v.page.epoch == 4 && !s.v.page.released;
        ours = s.v.lock.ours && s.v.lock.phase == LOCK_HELD && page_ok;
        allowed = s.v.page.unenforced != 0 &&
                  (!s.v.raft.ready || s.dynconf.pause ||
                   (ours && s.v.page.unenforced == 4 && s.v.lock.unenforced && (!s.v.lock.abandoned || s.v.raft.quorum)));
        if (!allowed)
            assert_int_equal(p.role, HA_FENCE);
        else if (p.role == HA_FENCE) /* the page is about another lock of ours than the log; a hung disk */
            assert_true((s.v.lock.ours && s.v.lock.phase == LOCK_HELD && !page_ok) ||
                        (s.v.local.storage_stalled && !s.dynconf.pause));
        else if (p.role != HA_KEEP && p.role != HA_EXIT)
            assert_true(s.v.asked.stop && !s.dynconf.pause);
        if ((p.also & HA_TAKE_LOCK) && s.v.raft.ready)
            assert_true(s.v.lock.phase == LOCK_FREE && s.dynconf.pause);
        left_alone += p.role == HA_KEEP;
        fenced += p.role == HA_FENCE;
    }
    assert_true(left_alone > 1000);
    assert_true(fenced > 1000);
}

/* ---- every combination of what matters for safety ---- */

static void check_safety(const struct scene *s)
{
    const struct ha_view *v = &s->v;
    struct ha_plan p = decide(s);
    bool page_ok = v->page.epoch == v->lock.epoch && !v->page.released;
    bool founding = !v->cluster.initialized && v->pg->adopted && (v->raft.ready || !v->raft.joined);

    if (ha_view_writable(v) && !v->lease.valid && !founding)
        assert_int_equal(p.role, HA_FENCE);
    if (ha_view_writable(v) && v->now_ms >= v->lease.kill_ms && !founding)
        assert_int_equal(p.role, HA_FENCE);
    if (p.role == HA_PROMOTE || p.role == HA_START_PRIMARY || p.role == HA_INITDB) {
        assert_true(v->lease.valid);
        assert_true(v->lock.ours);
        assert_int_equal(v->lock.phase, LOCK_HELD);
        assert_true(page_ok);
        assert_true(v->raft.ready);
    }
    if (p.also & HA_HOLD) {
        assert_true(v->lock.ours);
        assert_int_equal(v->lock.phase, LOCK_HELD);
    }
    if ((p.also & HA_HOLD) && v->raft.ready && !v->asked.stop && v->now_ms < v->lease.fast_ms)
        assert_true(page_ok);
    if (p.also & HA_RELEASE) {
        assert_true(v->lock.ours);
        assert_false(ha_view_writable(v));
    }
    if (p.also & HA_TAKE_LOCK) {
        assert_int_equal(v->lock.phase, LOCK_FREE);
        assert_true(v->raft.ready);
        assert_false(v->asked.stop);
    }
    if (p.role == HA_CLONE && v->pg->data == PG_DATA_USED)
        assert_true(v->asked.reinit || v->config.replace_on_diverged || v->config.replace_on_rewind_failure);
    if (p.role == HA_CLONE)
        assert_int_equal(v->pg->run, PG_RUN_NONE);
    assert_true(p.wake_ms > v->now_ms || p.role != HA_KEEP || p.also != 0);
}

static void test_walk(void **state)
{
    static const enum pg_order_kind orders[] = {PG_ORDER_NONE, PG_ORDER_PROMOTE, PG_ORDER_STOP};
    struct scene s;
    unsigned long cases = 0;

    (void)state;
    for (unsigned bits = 0; bits < 1u << 15; bits++) {
        scene_init(&s);
        scene_peer(&s, "n2")->primary = bits & 1;
        snprintf(s.v.lock.holder, sizeof(s.v.lock.holder), "n2");
        s.v.lock.ours = bits >> 1 & 1;
        s.v.page.epoch = bits >> 2 & 1 ? 4 : 3;
        s.v.page.released = bits >> 3 & 1;
        s.v.lease.valid = bits >> 4 & 1;
        s.v.raft.ready = bits >> 5 & 1;
        s.v.cluster.initialized = bits >> 6 & 1;
        s.v.raft.joined = bits >> 7 & 1;
        s.pg.recovery = bits >> 8 & 1;
        s.pg.query_ms = bits >> 9 & 1 ? NOW - 1 : 0;
        s.pg.standby_signal = bits >> 10 & 1;
        s.pg.adopted = bits >> 11 & 1;
        s.v.asked.stop = bits >> 12 & 1;
        s.dynconf.pause = bits >> 13 & 1;
        s.v.crash.down_ms = (s.pg.crashed = bits >> 14 & 1) ? NOW - 200 : 0;
        s.v.lease.counted = s.v.lease.valid;
        s.v.lock.unenforced = s.dynconf.pause;
        for (int phase = LOCK_FREE; phase <= LOCK_SEALED; phase++) {
            for (int data = PG_DATA_UNKNOWN; data <= PG_DATA_UNREADABLE; data++) {
                for (int run = PG_RUN_NONE; run <= PG_RUN_STOPPING; run++) {
                    for (unsigned o = 0; o < 3; o++) {
                        s.v.lock.phase = (enum lock_phase)phase;
                        if (phase == LOCK_FREE && s.v.lock.ours)
                            continue; /* ours means held or sealed */
                        if (run != PG_RUN_NONE && data != PG_DATA_USED)
                            continue; /* no server without a data directory */
                        s.v.lock.free_since_ms = phase == LOCK_FREE ? NOW - 10 : 0;
                        s.pg.data = (enum pg_data)data;
                        s.pg.run = (enum pg_run)run;
                        s.pg.order = orders[o];
                        s.v.lease.until_ms = s.v.lease.valid ? NOW + 2900 : 0;
                        s.v.lease.fast_ms = s.v.lease.valid ? NOW + (cases % 3 == 0 ? 0 : 2300) : 0;
                        s.v.lease.kill_ms = s.v.lease.valid ? NOW + (cases % 5 == 0 ? 0 : 2700) : 0;
                        check_safety(&s);
                        cases++;
                    }
                }
            }
        }
    }
    print_message("%lu combinations\n", cases);
    assert_true(cases > 1000000);
}

/* The archive may only have been down, and the base backup may be refused for good. */
static void test_rewind_that_lacked_wal_is_tried_again(void **state)
{
    struct ha_peer *primary;
    struct scene s;

    (void)state;
    scene_init(&s);
    s.v.lock.phase = LOCK_HELD;
    snprintf(s.v.lock.holder, sizeof(s.v.lock.holder), "n2");
    primary = scene_peer(&s, "n2");
    primary->primary = primary->grants_reinit = true;
    primary->epoch = s.v.lock.epoch;
    s.dynconf.auto_reinit_per_day = 4;
    s.pg.run = PG_RUN_NONE;
    s.pg.standby_signal = s.pg.recovery = false;
    s.v.rejoin = (struct rejoin){.divergence = PG_FOUND_DIVERGED, .obstacle = REWIND_WAL_MISSING, .rewind_failures = 3};
    s.v.rejoin.rewind_failed_ms = s.v.last.clone_failed_ms = NOW;
    s.v.last.old_data_kept = true;
    assert_int_equal(decide(&s).code, REASON_old_data_kept);
    s.v.now_ms = NOW + 3600000;
    assert_int_equal(decide(&s).role, HA_REWIND);
}

static void fail_rewinds(struct scene *s, enum rewind_obstacle obstacle, unsigned times)
{
    struct pg_result result = {.err = ERR_CHILD, .obstacle = obstacle};
    struct ha_event e = {.kind = EVENT_FAILED, .operation = PG_ORDER_REWIND, .now_ms = s->v.now_ms, .result = &result};

    while (times-- > 0)
        rejoin_advance(&s->v.rejoin, &s->v, &e);
}

static void test_rewind_retries_depend_on_the_obstacle(void **state)
{
    struct scene s;

    (void)state;
    scene_init(&s);
    s.v.lock.phase = LOCK_HELD;
    snprintf(s.v.lock.holder, sizeof(s.v.lock.holder), "n2");
    scene_peer(&s, "n2")->primary = true;
    s.pg.run = PG_RUN_NONE;
    s.pg.standby_signal = s.pg.recovery = false;
    s.v.rejoin = (struct rejoin){.divergence = PG_FOUND_DIVERGED};

    fail_rewinds(&s, REWIND_NO_ROOM, 20);
    s.v.now_ms += 59000;
    assert_int_equal(decide(&s).code, REASON_rewind_lacks_room);
    s.v.now_ms += 2000;
    assert_int_equal(decide(&s).role, HA_REWIND);

    /* The archive may have been down, however often the room has lacked before. */
    fail_rewinds(&s, REWIND_WAL_MISSING, 1);
    assert_false(rejoin_wal_missing(&s.v.rejoin));
    s.v.now_ms += 16000;
    assert_int_equal(decide(&s).role, HA_REWIND);
    fail_rewinds(&s, REWIND_WAL_MISSING, 2);
    assert_true(rejoin_wal_missing(&s.v.rejoin));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rewind_that_lacked_wal_is_tried_again),
        cmocka_unit_test(test_rewind_retries_depend_on_the_obstacle),
        cmocka_unit_test(test_witness),
        cmocka_unit_test(test_holder_idle),
        cmocka_unit_test(test_full_disk),
        cmocka_unit_test(test_stranded_standby),
        cmocka_unit_test(test_holder_promotes_only_with_counted_lease),
        cmocka_unit_test(test_holder_without_majority_is_readonly),
        cmocka_unit_test(test_holder_deadlines),
        cmocka_unit_test(test_sealed_or_forgotten_lock_is_released),
        cmocka_unit_test(test_crash_lossless),
        cmocka_unit_test(test_joining_unreadable),
        cmocka_unit_test(test_crash_rest),
        cmocka_unit_test(test_crash_without_handover),
        cmocka_unit_test(test_a_crash_election_needs_a_recent_answer),
        cmocka_unit_test(test_no_crash_election_beside_a_consumer),
        cmocka_unit_test(test_a_held_consumer_with_copies_is_not_ahead),
        cmocka_unit_test(test_crash_nobody_answers),
        cmocka_unit_test(test_holder_gives_up_when_it_cannot_start),
        cmocka_unit_test(test_switchover),
        cmocka_unit_test(test_failover_after_forced_stop),
        cmocka_unit_test(test_race),
        cmocka_unit_test(test_the_turns_begin_after_boot_timeout),
        cmocka_unit_test(test_boot_timeout_ends_with_that_of_a_rival_with_less_wal),
        cmocka_unit_test(test_only_a_witness_overrules_a_doubtful_refusal),
        cmocka_unit_test(test_race_not_eligible),
        cmocka_unit_test(test_race_slots),
        cmocka_unit_test(test_switchover_slots),
        cmocka_unit_test(test_failover_while_starting),
        cmocka_unit_test(test_race_successor),
        cmocka_unit_test(test_race_request),
        cmocka_unit_test(test_race_timelines),
        cmocka_unit_test(test_standby),
        cmocka_unit_test(test_starting_standby_follows),
        cmocka_unit_test(test_wal_gone_is_said),
        cmocka_unit_test(test_twin_timeline_is_never_rewound),
        cmocka_unit_test(test_standby_stopped),
        cmocka_unit_test(test_released_waits_for_its_successor),
        cmocka_unit_test(test_standby_does_not_start),
        cmocka_unit_test(test_foreign_data_directory),
        cmocka_unit_test(test_former_primary_must_be_compared),
        cmocka_unit_test(test_order_for_somebody_else),
        cmocka_unit_test(test_failed_promotion_gives_the_lock_up),
        cmocka_unit_test(test_unknown_promotion_is_stopped_first),
        cmocka_unit_test(test_crash_loop),
        cmocka_unit_test(test_dead_guard),
        cmocka_unit_test(test_orders_that_open_are_fenced),
        cmocka_unit_test(test_interrupted_rewind),
        cmocka_unit_test(test_old_primary_is_fenced),
        cmocka_unit_test(test_bootstrap_order),
        cmocka_unit_test(test_adoption_at_formation),
        cmocka_unit_test(test_bootstrap_sequence),
        cmocka_unit_test(test_hanging_storage),
        cmocka_unit_test(test_stopping),
        cmocka_unit_test(test_pause_begins),
        cmocka_unit_test(test_pause_in_a_container),
        cmocka_unit_test(test_pause_outlives_the_agent),
        cmocka_unit_test(test_superseded),
        cmocka_unit_test(test_resume_takes_charge),
        cmocka_unit_test(test_primary_without_lock),
        cmocka_unit_test(test_started_by_hand),
        cmocka_unit_test(test_pause_leaves_postgresql_alone),
        cmocka_unit_test(test_stopping_in_pause),
        cmocka_unit_test(test_walk_pause),
        cmocka_unit_test(test_walk),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
