/* Which segments the agent gives an archive status, before a promotion and after a refusal (S138).
 * tests/cluster/archive/test_archive_unmarked.py uses real servers. */

#include "os/fs.h"
#include "pgdata/wal/archive_status.h"
#include "pgdata/wal/segment_tail.h"
#include "pgdata/wal/unmarked_segments.h"
#include "pgdata/wal/wal_format.h"
#include "pgquorum/base/file_head.h"
#include "wal_builder.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <fcntl.h>
#include <sys/stat.h>

#define NAME(number) "00000001000000000000000" #number
#define STATUS(number, status) "archive_status/" NAME(number) "." status

enum { OLD_BYTE = 0x5A };

/* ---- the decision ---- */

/* The standby is on timeline 5, in the middle of segment 10. It has led timeline 2. */
static const struct promoted_wal standby = {
    .segment_size = SEGMENT, .timeline = 5, .end_lsn = 10 * SEGMENT + 100, .led_timeline = 2};

static enum segment_treatment unmarked(const struct promoted_wal *at, uint32_t timeline, uint64_t number)
{
    return segment_treatment(at, &(struct segment_file){.timeline = timeline, .number = number});
}

static void test_received_segments_are_done(void **state)
{
    struct promoted_wal at = standby;

    (void)state;
    assert_int_equal(unmarked(&at, 5, 9), TREAT_MARK_DONE);
    assert_int_equal(unmarked(&at, 3, 1), TREAT_MARK_DONE);
    assert_int_equal(unmarked(&at, 4, 10), TREAT_MARK_DONE); /* with the fork */
    at.end_lsn = UINT64_C(11) * SEGMENT;                     /* the last record is a switch */
    assert_int_equal(unmarked(&at, 5, 10), TREAT_MARK_DONE);
    at.timeline = 0;
    assert_int_equal(unmarked(&at, 5, 10), TREAT_MARK_DONE);
}

static void test_the_last_segment_is_left(void **state)
{
    struct promoted_wal at = standby;

    (void)state;
    assert_int_equal(unmarked(&at, 5, 10), TREAT_LEAVE);
    at.end_lsn = UINT64_C(11) * SEGMENT - 8;
    assert_int_equal(unmarked(&at, 5, 10), TREAT_LEAVE);
}

static void test_future_files_are_left(void **state)
{
    struct promoted_wal at = standby;

    (void)state;
    assert_int_equal(unmarked(&at, 5, 11), TREAT_LEAVE);
    assert_int_equal(unmarked(&at, 4, 11), TREAT_LEAVE);
    at.end_lsn = UINT64_C(11) * SEGMENT;
    assert_int_equal(unmarked(&at, 4, 11), TREAT_LEAVE);
    at.end_lsn = 0;
    assert_int_equal(unmarked(&at, 4, 1), TREAT_LEAVE);
}

static void test_own_timelines_are_left(void **state)
{
    struct promoted_wal at = standby;

    (void)state;
    assert_int_equal(unmarked(&at, 2, 3), TREAT_LEAVE);
    assert_int_equal(unmarked(&at, 1, 3), TREAT_LEAVE);
    at.led_timeline = 5;
    assert_int_equal(unmarked(&at, 5, 9), TREAT_LEAVE);
    at.always = true;
    assert_int_equal(unmarked(&at, 5, 9), TREAT_LEAVE);
}

static void test_a_status_is_never_changed(void **state)
{
    const struct segment_file file = {.timeline = 5, .number = 9, .has_status = true, .content = SEGMENT_SWITCHED};
    struct promoted_wal at = standby;

    (void)state;
    assert_int_equal(segment_treatment(&at, &file), TREAT_LEAVE);
    at.always = true;
    assert_int_equal(segment_treatment(&at, &file), TREAT_LEAVE);
}

static void test_always_marks_nothing_done(void **state)
{
    static const enum segment_treatment expected[] = {[SEGMENT_UNREAD] = TREAT_READ,
                                                      [SEGMENT_UNFINISHED] = TREAT_LEAVE,
                                                      [SEGMENT_FULL] = TREAT_MARK_READY,
                                                      [SEGMENT_SWITCHED] = TREAT_ZERO_AND_MARK_READY};
    struct promoted_wal at = standby;

    (void)state;
    at.always = true;
    for (enum segment_content content = SEGMENT_UNREAD; content <= SEGMENT_SWITCHED; content++) {
        const struct segment_file file = {.timeline = 5, .number = 9, .content = content};

        assert_int_equal(segment_treatment(&at, &file), expected[content]);
    }
}

/* ---- the files ---- */

static int set_up(void **state)
{
    return setup(state) != 0 || mkdir("archive_status", 0700) != 0;
}

static int tear_down(void **state)
{
    struct job job = {0};

    return directory_unlink(&job, "archive_status") != 0 || file_unlink(&job, "copy") != 0 || teardown(state) != 0;
}

/* Returns the offset behind the record. */
static uint32_t append_switch(void)
{
    uint32_t end = (uint32_t)(append(HEADER, XLOG_SWITCH) % SEGMENT);

    wal.end += SEGMENT - end;
    return end;
}

/* Saves all segments. From `offset` on, the first has the bytes of a recycled file. */
static void save_with_old_tail(uint32_t offset)
{
    uint8_t bytes[SEGMENT];

    save(1);
    memcpy(bytes, wal.bytes + START, SEGMENT);
    memset(bytes + offset, OLD_BYTE, SEGMENT - offset);
    put_file(NAME(4), bytes, SEGMENT);
}

static bool is_as_written(void)
{
    uint8_t bytes[SEGMENT];

    return file_read_at(NAME(4), 0, bytes, SEGMENT) && memcmp(bytes, wal.bytes + START, SEGMENT) == 0;
}

static unsigned mark(bool always)
{
    const struct promoted_wal at = {.always = always, .segment_size = SEGMENT, .timeline = 1, .end_lsn = wal.end};
    struct marked_segments marked;
    struct job job = {0};

    assert_int_equal(unmarked_segments_mark(&job, ".", &at, BLOCK, &marked), 0);
    return marked.count;
}

static void test_marking_leaves_a_ready_file(void **state)
{
    (void)state;
    for (int i = 0; i < 3; i++)
        append_switch();
    append(100, 0);
    save_with_old_tail(BLOCK);
    put_file(STATUS(5, "ready"), "", 0);
    put_file(STATUS(6, "partial.done"), "", 0);
    assert_int_equal(mark(false), 2);
    assert_true(has_file(".", STATUS(4, "done")) && has_file(".", STATUS(6, "done")));
    assert_true(has_file(".", STATUS(5, "ready")) && !has_file(".", STATUS(5, "done")));
    assert_false(is_as_written());
    assert_int_equal(mark(false), 0);
}

static void test_always_zeroes_what_follows_the_switch(void **state)
{
    (void)state;
    /* The switch record lies before, across and behind the end of a page. */
    for (uint32_t room = 0; room <= 2 * HEADER; room += 8) {
        memset(wal.bytes, 0, sizeof(wal.bytes));
        wal.end = START;
        wal.previous = START - 64;
        append(BLOCK - LONG_HEADER - room, 0);
        save_with_old_tail(append_switch());
        assert_int_equal(mark(true), 1);
        assert_true(is_as_written());
        assert_int_equal(unlink(STATUS(4, "ready")), 0);
    }
}

static void test_always_zeroes_nothing_without_a_valid_switch(void **state)
{
    uint32_t end;
    uint8_t last;

    (void)state;
    append(100, 0);
    end = append_switch();
    append(SEGMENT, 0);
    wal.bytes[START + end - 1] ^= 1; /* its CRC */
    save_with_old_tail(BLOCK);
    assert_int_equal(mark(true), 1);
    assert_true(has_file(".", STATUS(5, "ready")) && !has_file(".", STATUS(4, "ready")));
    assert_true(file_read_at(NAME(4), SEGMENT - 1, &last, 1) && last == OLD_BYTE);
}

/* ---- after a refusal ---- */

/* The archive's copy has the first `len` bytes of the segment as it was written, and zeroes behind them. */
static enum copy_verdict compare_with_first(uint32_t len)
{
    uint8_t bytes[SEGMENT] = {0};

    memcpy(bytes, wal.bytes + START, len);
    put_file("copy", bytes, SEGMENT);
    fd_auto own = open(NAME(4), O_RDONLY | O_CLOEXEC);
    fd_auto copy = open("copy", O_RDONLY | O_CLOEXEC);

    return segment_compare(&(struct open_segment){own, FIRST, SEGMENT, BLOCK}, copy);
}

static void test_copy_must_have_every_record(void **state)
{
    uint32_t end;

    (void)state;
    append(BLOCK + 100, 0);
    end = append_switch();
    save_with_old_tail(end);
    assert_int_equal(compare_with_first(SEGMENT), COPY_SUFFICES);
    for (uint32_t len = 0; len < end; len++) {
        if (wal.bytes[START + len] != 0)
            assert_int_equal(compare_with_first(len), COPY_LACKS_RECORDS);
    }
}

static void test_identical_copy_explains_no_failure(void **state)
{
    (void)state;
    append(100, 0);
    append_switch();
    save(1);
    assert_int_equal(compare_with_first(SEGMENT), COPY_IDENTICAL);
}

static void test_copy_may_go_on_behind_an_unfinished_segment(void **state)
{
    uint32_t end = (uint32_t)(append(BLOCK + 104, 0) - START);

    (void)state;
    append(SEGMENT, 0);
    save_with_old_tail(end);
    assert_int_equal(compare_with_first(SEGMENT), COPY_SUFFICES);
    assert_int_equal(compare_with_first(end - 1), COPY_LACKS_RECORDS);
    save_with_old_tail(0); /* recycled, and never written */
    assert_int_equal(compare_with_first(SEGMENT), COPY_SUFFICES);
}

static void test_copy_must_have_the_records_across_both_ends(void **state)
{
    (void)state;
    wal.end = START - BLOCK;
    wal.previous = wal.end - 64;
    append(BLOCK + 200, 0);
    save_with_old_tail(BLOCK);
    assert_int_equal(compare_with_first(SEGMENT), COPY_SUFFICES);
    assert_int_equal(compare_with_first(100), COPY_LACKS_RECORDS);
    append(SEGMENT, 0);
    save(1);
    assert_int_equal(compare_with_first(SEGMENT - 1), COPY_LACKS_RECORDS);
}

static void test_copy_must_have_the_records_behind_a_damaged_one(void **state)
{
    uint32_t end = (uint32_t)(append(104, 0) - START);

    (void)state;
    append(BLOCK, 0);
    append(100, 0);
    wal.bytes[START + end + 50] ^= 1;
    save(1);
    assert_int_equal(compare_with_first(end), COPY_LACKS_RECORDS);
}

static void test_file_of_another_size_is_no_copy(void **state)
{
    (void)state;
    save_with_old_tail(0);
    put_file("copy", wal.bytes + START, SEGMENT + 1);
    fd_auto own = open(NAME(4), O_RDONLY | O_CLOEXEC);
    fd_auto copy = open("copy", O_RDONLY | O_CLOEXEC);

    assert_int_equal(segment_compare(&(struct open_segment){own, FIRST, SEGMENT, BLOCK}, copy), COPY_UNKNOWN);
}

#define WITH_FILES(test) cmocka_unit_test_setup_teardown(test, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_received_segments_are_done),
        cmocka_unit_test(test_the_last_segment_is_left),
        cmocka_unit_test(test_future_files_are_left),
        cmocka_unit_test(test_own_timelines_are_left),
        cmocka_unit_test(test_a_status_is_never_changed),
        cmocka_unit_test(test_always_marks_nothing_done),
        WITH_FILES(test_marking_leaves_a_ready_file),
        WITH_FILES(test_always_zeroes_what_follows_the_switch),
        WITH_FILES(test_always_zeroes_nothing_without_a_valid_switch),
        WITH_FILES(test_copy_must_have_every_record),
        WITH_FILES(test_identical_copy_explains_no_failure),
        WITH_FILES(test_copy_may_go_on_behind_an_unfinished_segment),
        WITH_FILES(test_copy_must_have_the_records_across_both_ends),
        WITH_FILES(test_copy_must_have_the_records_behind_a_damaged_one),
        WITH_FILES(test_file_of_another_size_is_no_copy),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
