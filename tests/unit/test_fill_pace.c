/* The fill of a segment, over a model of a link and its clients. */

#include "agent/postgres/wal/fill_pace.h"
#include "agent/postgres/wal/segment_end.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <sys/param.h>

#include <cmocka.h>

enum { KB = 1 << 10,
       SEGMENT = 16 << 20,
       START_LSN = 5 * SEGMENT + 1000,
       DEADLINE_MS = 12000 };

struct outcome {
    uint64_t ms, filled, padding, longest_queue;
};

/* The rates are in kB a millisecond. */
static struct outcome fill(uint64_t link_rate, uint64_t round_trip_ms, uint64_t client_rate)
{
    static uint64_t sent_at[DEADLINE_MS + 1];
    struct fill_pace pace = {.segment_size = SEGMENT, .deadline_ms = DEADLINE_MS};
    uint64_t insert_lsn = START_LSN, sent_lsn = START_LSN, longest_queue = 0;

    for (uint64_t ms = 0;; ms++) {
        enum fill_step step;

        assert_true(ms <= DEADLINE_MS);
        insert_lsn += client_rate * KB;
        sent_lsn = MIN(insert_lsn, sent_lsn + link_rate * KB);
        sent_at[ms] = sent_lsn;
        step = fill_pace_next(&pace, ms, insert_lsn, ms >= round_trip_ms ? sent_at[ms - round_trip_ms] : START_LSN);
        if (step == FILL_END || step == FILL_UNCONFIRMED)
            return (struct outcome){ms, pace.filled, SEGMENT - insert_lsn % SEGMENT, longest_queue};
        if (step == FILL_WRITE)
            insert_lsn += pace.piece;
        longest_queue = MAX(longest_queue, insert_lsn - sent_lsn);
    }
}

static void test_a_slow_link_has_a_short_queue(void **unused)
{
    struct outcome o = fill(3, 1, 0);

    (void)unused;
    assert_in_range(o.padding, 256 * KB, 300 * KB);
    assert_in_range(o.longest_queue, 1, 3 * KB * 130);
}

static void test_a_fast_link_is_used_however_long_it_is(void **unused)
{
    (void)unused;
    assert_in_range(fill(120, 1, 0).ms, 1, 200);
    assert_in_range(fill(120, 100, 0).ms, 1, 1600);
}

static void test_clients_keep_room(void **unused)
{
    (void)unused;
    assert_in_range(fill(10, 1, 4).padding, 2000 * KB, 2400 * KB);
    assert_in_range(fill(30, 1, 60).filled, 0, 256 * KB); /* a batch job ends the segment by itself */
    assert_in_range(fill(30, 1, 60).ms, 0, 50);
}

static void test_every_wait_ends(void **unused)
{
    struct fill_pace pace = {.segment_size = SEGMENT, .deadline_ms = DEADLINE_MS};

    (void)unused;
    assert_int_equal(fill(1, 1, 0).ms, DEADLINE_MS);
    assert_int_equal(fill(0, 1, 0).ms, 2000);
    assert_int_equal(fill_pace_next(&pace, 0, START_LSN, 0), FILL_UNCONFIRMED);
}

static void test_a_second_segment_is_not_filled(void **unused)
{
    struct fill_pace pace = {.segment_size = SEGMENT, .deadline_ms = DEADLINE_MS};

    (void)unused;
    assert_int_equal(fill_pace_next(&pace, 0, START_LSN, START_LSN), FILL_WRITE);
    assert_int_equal(fill_pace_next(&pace, 9000, START_LSN + SEGMENT, START_LSN + SEGMENT), FILL_END);
}

/* The forks and the primary's position are given as segment numbers. */
static enum segment_need need_after(const char *forks, unsigned segment)
{
    struct pg_history_line lines[8] = {0};
    unsigned n = 0;

    for (; forks[n] != '\0'; n++)
        lines[n].lsn = (uint64_t)(forks[n] - '0') * SEGMENT + 100 * (n + 1);
    return segment_end_need(lines, n, (uint64_t)segment * SEGMENT + 1000, SEGMENT);
}

static void test_which_segments_are_ended(void **state)
{
    (void)state;
    assert_int_equal(need_after("", 4), SEGMENT_STAYS);
    assert_int_equal(need_after("444", 4), SEGMENT_STAYS);
    assert_int_equal(need_after("4444", 4), SEGMENT_FILL);
    assert_int_equal(need_after("4444", 5), SEGMENT_STAYS);
    assert_int_equal(need_after("4444567", 7), SEGMENT_FILL); /* every night from then on */
    assert_int_equal(need_after("4568", 8), SEGMENT_STAYS);   /* the application's WAL moves on by itself */
    assert_int_equal(need_after("04444", 4), SEGMENT_FILL);
    assert_int_equal(need_after("44444", 4), SEGMENT_SWITCH);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_slow_link_has_a_short_queue),
        cmocka_unit_test(test_a_fast_link_is_used_however_long_it_is),
        cmocka_unit_test(test_clients_keep_room),
        cmocka_unit_test(test_every_wait_ends),
        cmocka_unit_test(test_a_second_segment_is_not_filled),
        cmocka_unit_test(test_which_segments_are_ended),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
