/* The WAL reader on constructed segments. The cluster tests run it on PostgreSQL's own. */

#include "pgdata/wal/longer_segment.h"
#include "wal_builder.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

static void assert_end(uint64_t from, uint32_t timeline, uint64_t lsn)
{
    struct wal_position whole = {.timeline = 1, .lsn = from}, stepwise = whole;

    assert_int_equal(wal_end_find(".", SEGMENT, BLOCK, UINT64_MAX, &whole), WAL_END_FOUND);
    assert_int_equal(whole.timeline, timeline);
    assert_int_equal(whole.lsn, lsn);
    while (wal_end_find(".", SEGMENT, BLOCK, 1, &stepwise) == WAL_END_MORE)
        assert_true(stepwise.lsn <= lsn);
    assert_int_equal(stepwise.lsn, lsn);
}

static void test_boundaries(void **state)
{
    uint64_t long_end;

    (void)state;
    append(BLOCK - 40 - 8, 0); /* the next record's header is split */
    long_end = append(SEGMENT + 101, 0);
    append(HEADER, 0x40); /* a WAL switch */
    wal.end = START + 2 * SEGMENT;
    save(1);
    assert_end(START, 1, wal.end);
    append(50, 0);
    save(1);
    assert_end(START, 1, wal.end);
    assert_end(long_end, 1, wal.end);
    assert_end(wal.end, 1, wal.end);
}

static void test_damaged_record(void **state)
{
    uint64_t good = append(100, 0);
    const uint64_t places[] = {good, good + 3, good + 8, good + 99, START + BLOCK + 2, START + BLOCK + 9};

    (void)state;
    append(BLOCK, 0);
    append(100, 0);
    for (size_t i = 0; i < sizeof(places) / sizeof(places[0]); i++) {
        wal.bytes[places[i]] ^= 1;
        save(1);
        assert_end(START, 1, good);
        wal.bytes[places[i]] ^= 1;
    }
}

/* No CRC covers the magic number, flags, timeline and length of the rest; PostgreSQL stops at each of them. */
static void test_damaged_page_header(void **state)
{
    uint64_t good = append(100, 0);
    const unsigned bits[] = {0, 15, 17, 20, 33, 128};

    (void)state;
    append(BLOCK, 0);
    append(100, 0);
    for (size_t i = 0; i < sizeof(bits) / sizeof(bits[0]); i++) {
        wal.bytes[START + BLOCK + bits[i] / 8] ^= (uint8_t)(1 << bits[i] % 8);
        save(1);
        assert_end(START, 1, good);
        wal.bytes[START + BLOCK + bits[i] / 8] ^= (uint8_t)(1 << bits[i] % 8);
    }
}

static bool spans(uint64_t start, uint64_t lsn)
{
    save(1);
    return wal_record_spans(".", SEGMENT, BLOCK, (struct wal_position){.timeline = 1, .lsn = start}, lsn);
}

static void test_incomplete_record_is_no_damage(void **state)
{
    uint64_t first = append(100, 0), second = append(100, 0), end = append(3 * BLOCK, 0);

    (void)state;
    assert_true(spans(second, START + BLOCK));
    assert_true(spans(second, START + 3 * BLOCK));
    assert_false(spans(second, START + 4 * BLOCK));
    assert_false(spans(second, end));
    assert_false(spans(first, START + BLOCK));
    wal.bytes[first + 2] ^= 1; /* its length now reaches beyond the page, but another record follows there */
    assert_false(spans(first, START + BLOCK));
    wal.bytes[second + 2] ^= 1;
    assert_false(spans(second, START + 2 * BLOCK));
    memset(wal.bytes + second, 0, BLOCK);
    assert_false(spans(second, START + BLOCK));
}

/* A standby has received the beginning of a record that its new primary abandons, and receives that segment again. */
static void test_record_abandoned_at_a_fork_is_no_damage(void **state)
{
    static const char history[] = "1\t0/4090\tpromoted\n";
    const uint64_t received = START + 2 * BLOCK;
    struct wal_position fork = {.timeline = 1, .lsn = append(100, 0)}, later = {.timeline = 2};
    uint8_t common[START + BLOCK];

    (void)state;
    append(2 * BLOCK, 0);
    memset(wal.bytes + received, 0, BLOCK);
    save(1);
    put_file("00000002.history", history, strlen(history));
    memcpy(common, wal.bytes, fork.lsn);
    memset(wal.bytes, 0, sizeof(wal.bytes));
    save(2);
    assert_end(START, 1, fork.lsn);
    assert_true(wal_record_spans(".", SEGMENT, BLOCK, fork, received));
    /* Any other position was received on the new timeline, and its records must be readable there. */
    assert_false(wal_record_spans(".", SEGMENT, BLOCK, fork, received - BLOCK));
    assert_false(wal_record_spans(".", SEGMENT, BLOCK, fork, received + BLOCK));

    memcpy(wal.bytes, common, fork.lsn); /* the new timeline's first record arrives during the check */
    wal.previous = START + 40;
    wal.end = fork.lsn;
    later.lsn = append(50, 0);
    save(2);
    assert_end(START, 2, later.lsn);
    assert_true(wal_record_spans(".", SEGMENT, BLOCK, later, received));
    assert_false(wal_record_spans(".", SEGMENT, BLOCK, later, received - BLOCK));
}

static bool longer_than_archived(uint64_t damaged_lsn)
{
    uint8_t archived[SEGMENT];
    bool longer;

    memcpy(archived, wal.bytes + START + SEGMENT, SEGMENT);
    archived[damaged_lsn - START - SEGMENT] ^= 1;
    put_file("archived", archived, SEGMENT);
    longer = segment_is_longer("./000000010000000000000005", "archived");
    assert_int_equal(unlink("archived"), 0);
    return longer;
}

static void test_damaged_segment_from_the_archive(void **state)
{
    const uint64_t second = START + SEGMENT;

    (void)state;
    append(100, 0);
    append(SEGMENT, 0);
    append(BLOCK, 0);
    append(SEGMENT, 0);
    save(1);
    assert_true(longer_than_archived(second + 50)); /* in the record that begins before it */
    assert_true(longer_than_archived(second + BLOCK / 2));
    assert_true(longer_than_archived(second + SEGMENT - 1)); /* in the one that ends after it */
    wal.bytes[second + BLOCK / 2] ^= 1;
    save(1);
    assert_false(longer_than_archived(second + BLOCK / 2)); /* the archive has the good copy */
    memcpy(wal.bytes + second, wal.bytes + START, SEGMENT);
    save(1);
    assert_false(longer_than_archived(second + 50)); /* recycled */
}

static void test_record_of_a_recycled_segment(void **state)
{
    struct wal_position position = {.timeline = 1, .lsn = append(100, 0)};

    (void)state;
    wal.previous -= SEGMENT;
    append(100, 0);
    save(1);
    assert_end(START, 1, position.lsn);
    assert_int_equal(wal_end_find(".", SEGMENT, BLOCK, UINT64_MAX, &position), WAL_END_UNKNOWN);
}

/* PostgreSQL 19 has given the flag the bit that said before 19 that full-page images may be removed. */
static void test_abandoned_record(void **state)
{
    static const struct {
        uint16_t magic, flags;
        bool overwrites;
    } pages[] = {{0xD118, 8, true}, {0xD118, 8 | 4, true}, {0xD118, 4, false}, {0xD122, 4, true}, {0xD122, 8, false}};

    (void)state;
    for (size_t i = 0; i < sizeof(pages) / sizeof(pages[0]); i++) {
        uint64_t good;

        wal.magic = pages[i].magic;
        wal.end = START;
        wal.previous = START - 64;
        good = append(100, 0);
        append(BLOCK, 0);
        wal.previous = START + 40;
        wal.end = START + BLOCK;
        begin_page(pages[i].flags);
        append(500, 0);
        save(1);
        assert_end(START, 1, pages[i].overwrites ? wal.end : good);
    }
}

static void test_timeline_switch(void **state)
{
    static const char history[] = "1\t0/4090\tpromoted\n";
    uint64_t fork = append(100, 0), diverged = append(200, 0), old_end = append(200, 0);

    (void)state;
    assert_int_equal(fork, 0x4090);
    save(1);
    put_file("00000002.history", history, strlen(history));
    wal.previous = START + 40;
    wal.end = fork;
    append(SEGMENT, 0);
    save(2);
    assert_end(START, 2, wal.end);
    assert_end(diverged, 1, old_end);
    memset(wal.bytes, 0, sizeof(wal.bytes)); /* the new timeline's copy has not arrived */
    save(2);
    assert_end(START, 1, fork);
}

static void test_missing_segment(void **state)
{
    struct wal_position position = {.timeline = 1, .lsn = START + 40};

    (void)state;
    assert_int_equal(wal_end_find(".", SEGMENT, BLOCK, UINT64_MAX, &position), WAL_END_UNKNOWN);
}

/* ---- does a standby that has the WAL up to `lsn` have all of it? ---- */

static enum pg_finding beyond(uint64_t lsn, uint64_t flushed_lsn)
{
    struct wal_scan scan = scan_files(START, lsn);

    return wal_scan_beyond(&scan, lsn, flushed_lsn);
}

static void test_nothing_beyond(void **state)
{
    uint64_t first = append(BLOCK - 40, 0), second = append(100, 0);

    (void)state;
    save(1);
    assert_int_equal(beyond(first, 0), PG_FOUND_MORE);
    assert_int_equal(beyond(first + 24, 0), PG_FOUND_MORE); /* behind the page's header */
    assert_int_equal(beyond(second, second), PG_FOUND_LOSSLESS);
    assert_int_equal(beyond(second - 8, 0), PG_FOUND_NOTHING);
    assert_int_equal(beyond(second + 64, 0), PG_FOUND_NOTHING);
    assert_int_equal(beyond(second, second + 64), PG_FOUND_NOTHING); /* flushed WAL has vanished */
    append(2 * BLOCK, 0);
    memset(wal.bytes + START + 3 * (size_t)BLOCK, 0, BLOCK); /* the crash came within a record */
    save(1);
    assert_int_equal(beyond(second, START + 3 * BLOCK), PG_FOUND_LOSSLESS);
}

static void test_damage_is_not_the_end(void **state)
{
    uint64_t standby = append(100, 0), damaged = append(BLOCK, 0);

    (void)state;
    append(100, 0);
    for (uint64_t place = standby; place < damaged; place++) {
        wal.bytes[place] ^= 0x10;
        save(1);
        assert_int_not_equal(beyond(standby, 0), PG_FOUND_LOSSLESS);
        if (place < START + BLOCK) /* this standby has an intact copy */
            assert_int_equal(beyond(wal.end, 0), PG_FOUND_LOSSLESS);
        wal.bytes[place] ^= 0x10;
    }
    wal.bytes[wal.end - 16] ^= 1;
    save(1);
    assert_int_equal(beyond(damaged, 0), PG_FOUND_NOTHING); /* the last record */
}

static void test_commits_behind_a_gap(void **state)
{
    enum { COMMIT = 0x100, ABORT = 0x120 };
    uint64_t fork = append(50, COMMIT), first = append(50, COMMIT);
    char name[WAL_NAME_LEN];
    struct wal_scan scan;

    (void)state;
    append(50, ABORT);
    while (wal.end < START + 2 * SEGMENT + 500)
        append(200, 0);
    append(50, COMMIT);
    save(1);
    scan = scan_files(fork, fork);
    assert_true(scan.commits.count == 2 && scan.commits.first_lsn == first && !scan.commits.more);
    memset(wal.bytes + fork, 0, 2 * (size_t)BLOCK);
    save(1);
    wal_name(1, FIRST + 1, SEGMENT, name);
    assert_int_equal(unlink(name), 0);
    scan = scan_files(START, fork);
    assert_true(scan.commits.count == 1 && scan.commits.more && scan.gap_end > fork && scan.last.end == wal.end);
    assert_int_equal(beyond(fork, 0), PG_FOUND_MORE);
}

static void test_a_copy_of_an_earlier_commit_is_not_counted(void **state)
{
    enum { COMMIT = 0x100 };
    uint64_t copied = append(56, 0), fork = append(56, COMMIT);
    struct wal_scan scan;

    (void)state;
    memcpy(wal.bytes + fork + 64, wal.bytes + copied, 56);
    save(1);
    scan = scan_files(fork, fork);
    assert_true(scan.commits.count == 0 && !scan.commits.more);
    append(56, 0);
    append(56, COMMIT);
    wal.bytes[fork + HEADER] ^= 1; /* a real commit behind one damaged record */
    save(1);
    assert_int_equal(scan_files(fork, fork).commits.count, 1);
}

static void test_leftover_is_no_record(void **state)
{
    uint64_t end = append(100, 0);

    (void)state;
    wal.previous -= SEGMENT;
    append(100, 0);
    save(1);
    assert_int_equal(scan_files(START, end).last.end, end);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_boundaries, setup, teardown),
        cmocka_unit_test_setup_teardown(test_damaged_record, setup, teardown),
        cmocka_unit_test_setup_teardown(test_damaged_segment_from_the_archive, setup, teardown),
        cmocka_unit_test_setup_teardown(test_damaged_page_header, setup, teardown),
        cmocka_unit_test_setup_teardown(test_incomplete_record_is_no_damage, setup, teardown),
        cmocka_unit_test_setup_teardown(test_record_abandoned_at_a_fork_is_no_damage, setup, teardown),
        cmocka_unit_test_setup_teardown(test_record_of_a_recycled_segment, setup, teardown),
        cmocka_unit_test_setup_teardown(test_abandoned_record, setup, teardown),
        cmocka_unit_test_setup_teardown(test_timeline_switch, setup, teardown),
        cmocka_unit_test_setup_teardown(test_missing_segment, setup, teardown),
        cmocka_unit_test_setup_teardown(test_nothing_beyond, setup, teardown),
        cmocka_unit_test_setup_teardown(test_damage_is_not_the_end, setup, teardown),
        cmocka_unit_test_setup_teardown(test_commits_behind_a_gap, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_copy_of_an_earlier_commit_is_not_counted, setup, teardown),
        cmocka_unit_test_setup_teardown(test_leftover_is_no_record, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
