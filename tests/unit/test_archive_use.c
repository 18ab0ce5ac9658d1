/* A promotion skips the archive's segments only with a proof that it has every acknowledged commit (S134). */

#include "pgquorum/agent/policy/archive_use.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static struct scene s;
static struct archive_use use;
static struct ha_peer *primary;

static bool skips_after(uint64_t ms)
{
    s.v.now_ms += ms;
    s.pg.query_ms = s.v.now_ms;
    archive_use_advance(&use, &s.v);
    return use.wants.skip_segments;
}

/* n1 streams from n2. */
static int streaming_standby(void **state)
{
    (void)state;
    scene_init(&s);
    use = (struct archive_use){0};
    primary = scene_peer(&s, "n2");
    primary->primary = true;
    s.v.lock.phase = LOCK_HELD;
    s.v.lock.ttl_ms = 3000;
    snprintf(s.v.lock.holder, NAME_LEN, "n2");
    s.pg.receiver_streaming = true;
    assert_true(skips_after(0));
    assert_true(skips_after(60000));
    assert_false(use.wants.promotion_near);
    return 0;
}

static void make_synchronous(void)
{
    s.v.sync.active = s.v.sync.member = true;
    s.v.sync.commit_wait = COMMIT_WAIT_ALL;
}

/* Returns whether the promotion skips the archive. */
static bool win_election(void)
{
    s.v.lock.ours = s.pg.receiver_streaming = primary->fresh = false;
    s.v.lock.phase = LOCK_FREE;
    (void)skips_after(1000);
    assert_true(use.wants.promotion_near);
    s.v.lock.phase = LOCK_HELD;
    s.v.lock.ours = true;
    s.v.lock.epoch++;
    return skips_after(10);
}

static void release_at(uint64_t lsn)
{
    s.v.lock.released = true;
    s.v.lock.release_lsn = lsn;
    s.v.lock.release_timeline = s.pg.timeline;
}

static void test_a_proven_successor_skips(void **state)
{
    make_synchronous();
    assert_true(win_election());
    assert_true(skips_after(60000));

    streaming_standby(state);
    release_at(s.pg.received_lsn);
    assert_true(win_election());
}

static void test_the_proof_outlasts_the_votes(void **state)
{
    struct ha_peer *voter = scene_peer(&s, "n3");

    (void)state;
    make_synchronous();
    s.v.sync.quorum = 1;
    voter->in_sync = true;
    s.v.lock.phase = LOCK_FREE;
    (void)skips_after(10);
    voter->final = false; /* it has applied the grant before this node */
    assert_true(win_election());
    assert_false(win_election());
}

static void test_any_other_successor_asks(void **state)
{
    assert_false(win_election());
    release_at(s.pg.received_lsn); /* by itself, to reserve another timeline ID */
    assert_false(win_election());

    streaming_standby(state);
    release_at(s.pg.received_lsn + 1);
    assert_false(win_election());

    streaming_standby(state);
    make_synchronous();
    s.v.sync.commit_wait = COMMIT_WAIT_NOT_ALL;
    assert_false(win_election());

    streaming_standby(state);
    make_synchronous();
    s.pg.maybe_short = true;
    assert_false(win_election());
}

static void test_a_follower_skips_until_the_promotion_is_over(void **state)
{
    (void)state;
    make_synchronous();
    s.pg.receiver_streaming = primary->fresh = primary->primary = false;
    assert_true(skips_after(4000));
    primary->fresh = s.v.lock.fork_unrecorded = true; /* another member has won */
    assert_true(skips_after(60000));
    assert_false(use.wants.promotion_near);
    s.v.lock.fork_unrecorded = false;
    assert_true(skips_after(1000));
    assert_false(skips_after(1000));
}

static void test_a_standby_that_cannot_stream_or_replay_asks(void **state)
{
    s.pg.receiver_streaming = false;
    assert_false(skips_after(2000));
    s.pg.replayed_lsn++; /* from the archive */
    assert_false(skips_after(1000));

    streaming_standby(state);
    s.pg.received_lsn++;
    assert_true(skips_after(2000));
    assert_false(skips_after(2000));
}

static void test_a_follower_that_a_reader_holds_up_does_not_pass_the_fork(void **state)
{
    (void)state;
    s.pg.received_lsn++;
    assert_true(skips_after(1000));
    assert_false(skips_after(2000));
    s.pg.receiver_streaming = false;
    s.v.cluster.timeline = s.pg.timeline + 1;
    assert_true(skips_after(57000));
    assert_false(skips_after(1000));
}

static void test_look_ups_end_without_a_handover(void **state)
{
    (void)state;
    primary->primary = false;
    (void)skips_after(0);
    assert_true(use.wants.promotion_near);
    (void)skips_after(10000);
    assert_false(use.wants.promotion_near);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_a_proven_successor_skips, streaming_standby),
        cmocka_unit_test_setup(test_the_proof_outlasts_the_votes, streaming_standby),
        cmocka_unit_test_setup(test_any_other_successor_asks, streaming_standby),
        cmocka_unit_test_setup(test_a_follower_skips_until_the_promotion_is_over, streaming_standby),
        cmocka_unit_test_setup(test_a_standby_that_cannot_stream_or_replay_asks, streaming_standby),
        cmocka_unit_test_setup(test_a_follower_that_a_reader_holds_up_does_not_pass_the_fork, streaming_standby),
        cmocka_unit_test_setup(test_look_ups_end_without_a_handover, streaming_standby),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
