/* Compares constructed WAL: ours is on timeline 1, and the other side's files are named as timeline 2. */

#include "pgdata/wal/wal_compare.h"
#include "wal_builder.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static uint64_t found_lsn;

static int open_other(void *ctx, uint64_t segment, uint64_t first_lsn)
{
    char name[WAL_NAME_LEN];

    (void)ctx;
    assert_int_equal(first_lsn / SEGMENT, segment);
    wal_name(2, segment, SEGMENT, name);
    return open(name, O_RDONLY | O_CLOEXEC);
}

static enum wal_agreement compare(uint64_t from_lsn, uint64_t until_lsn, uint64_t own_lsn)
{
    struct wal_comparison comparison = {{".", SEGMENT, BLOCK, 1}, own_lsn, from_lsn, until_lsn, open_other, NULL};

    return wal_compare(&comparison, &found_lsn);
}

static uint64_t append_until(uint64_t lsn)
{
    while (wal.end < lsn)
        append(200, 0);
    return wal.end;
}

static void remove_segment(uint32_t timeline, uint64_t number)
{
    char name[WAL_NAME_LEN];

    wal_name(timeline, number, SEGMENT, name);
    assert_int_equal(unlink(name), 0);
}

static void test_bytes_outside_the_records_do_not_count(void **state)
{
    uint64_t from = append(101, 0), end = append_until(START + 2 * SEGMENT + 100);

    (void)state;
    save(1);
    wal.bytes[from - 1] = 0xFF; /* padding */
    append(300, 0);
    save(2);
    assert_int_equal(compare(START, wal.end, end), WAL_AGREES);
    assert_int_equal(found_lsn, end);
    assert_int_equal(compare(from, UINT64_MAX, end), WAL_AGREES);
    assert_int_equal(compare(from + 16, end, end), WAL_AGREES); /* from within a record */
    assert_int_equal(compare(end, wal.end, end), WAL_AGREES);
}

/* Both sides end at one position, with the same records after the difference. */
static void test_another_record_of_the_same_length(void **state)
{
    uint64_t from = append(100, 0), differing = append(100, 0), previous = wal.previous, end;

    (void)state;
    append(100, 0);
    end = append_until(START + SEGMENT + 100);
    save(1);
    wal.end = differing;
    wal.previous = previous;
    append(100, 0x10);
    assert_int_equal(append_until(START + SEGMENT + 100), end);
    save(2);
    assert_int_equal(compare(from, end, end), WAL_DIFFERS);
    assert_int_equal(found_lsn, differing);
    assert_int_equal(compare(from, differing, end), WAL_AGREES); /* the fork is there */
}

static void test_a_record_across_the_fork(void **state)
{
    uint64_t from = append(100, 0), previous = wal.previous, own_end = append(500, 0), fork;

    (void)state;
    save(1);
    wal.end = from;
    wal.previous = previous;
    fork = append(100, 0);
    save(2);
    assert_int_equal(compare(from, fork, own_end), WAL_DIFFERS);
}

static void test_a_torn_record_is_no_difference(void **state)
{
    uint64_t from = append(100, 0), end = append(100, 0), long_end = append(2 * BLOCK, 0);

    (void)state;
    save(2);
    memset(wal.bytes + START + BLOCK, 0, 2 * (size_t)BLOCK);
    save(1);
    assert_int_equal(compare(from, long_end, end), WAL_AGREES);

    wal.end = end;
    wal.previous = from;
    append(2 * BLOCK, 0);
    save(1);
    memset(wal.bytes + START + BLOCK, 0, 2 * (size_t)BLOCK); /* the other side has flushed one page of it */
    save(2);
    assert_int_equal(compare(from, START + BLOCK, long_end), WAL_AGREES);
}

static void test_only_the_whole_range_agrees(void **state)
{
    uint64_t from = append(100, 0), end = append_until(START + 2 * SEGMENT + 500);

    (void)state;
    for (uint32_t side = 1; side <= 2; side++) {
        for (uint64_t number = FIRST; number < FIRST + 3; number++) {
            save(1);
            save(2);
            remove_segment(side, number);
            assert_int_equal(compare(from, end, end), WAL_NOT_COMPARED);
        }
        save(3 - side);
        wal.bytes[START + SEGMENT + 500] ^= 1;
        save(side);
        wal.bytes[START + SEGMENT + 500] ^= 1;
        assert_int_equal(compare(from, end, end), WAL_NOT_COMPARED);
    }
}

static enum wal_sequel sequel(uint64_t own_lsn, uint64_t flushed_lsn)
{
    struct wal_comparison comparison = {{".", SEGMENT, BLOCK, 1}, own_lsn, START, flushed_lsn, open_other, NULL};

    return wal_sequel(&comparison);
}

static void test_only_a_linked_successor_shows_damage(void **state)
{
    uint64_t first = append(100, 0), previous = wal.previous, last = append(104, 0), end = append(104, 0);

    (void)state;
    save(1);
    append(100, 0);
    wal.bytes[last + 50] ^= 1;
    save(2);
    assert_int_equal(sequel(end, end), WAL_SEQUEL_AWAITED);
    assert_int_equal(sequel(end, wal.end), WAL_SEQUEL_OURS);

    wal.end = first; /* another history, whose one record ends where our two do */
    wal.previous = previous;
    assert_int_equal(append((uint32_t)(end - first), 0), end);
    append(100, 0);
    save(2);
    assert_int_equal(sequel(end, wal.end), WAL_SEQUEL_OTHER);

    wal.end = first; /* ... or lies across that position */
    wal.previous = previous;
    append(2 * BLOCK, 0);
    save(2);
    assert_int_equal(sequel(end, START + BLOCK), WAL_SEQUEL_AWAITED);
    assert_int_equal(sequel(end, wal.end), WAL_SEQUEL_OTHER);

    remove_segment(2, START / SEGMENT);
    assert_int_equal(sequel(end, UINT64_MAX), WAL_SEQUEL_OTHER);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_bytes_outside_the_records_do_not_count, setup, teardown),
        cmocka_unit_test_setup_teardown(test_another_record_of_the_same_length, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_record_across_the_fork, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_torn_record_is_no_difference, setup, teardown),
        cmocka_unit_test_setup_teardown(test_only_the_whole_range_agrees, setup, teardown),
        cmocka_unit_test_setup_teardown(test_only_a_linked_successor_shows_damage, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
