/* The WAL reader on constructed segments. The cluster tests run it on PostgreSQL's own. */

#include "agent/postgres/wal/segment.h"
#include "agent/postgres/wal/wal_end.h"
#include "pgquorum/buf.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

enum { BLOCK = 1024,
       SEGMENT = 4 * BLOCK,
       FIRST = 4,
       SEGMENTS = 8,
       START = FIRST * SEGMENT,
       HEADER = 24 };

static struct {
    char dir[32];
    uint8_t bytes[SEGMENTS * SEGMENT]; /* by LSN */
    uint64_t end, previous;
} wal;

static void begin_page(uint16_t flags)
{
    if (wal.end % BLOCK != 0)
        return;
    memcpy(wal.bytes + wal.end + 2, &flags, sizeof(flags));
    memcpy(wal.bytes + wal.end + 8, &wal.end, sizeof(wal.end));
    wal.end += wal.end % SEGMENT == 0 ? 40 : 24;
}

static uint64_t append(uint32_t len, uint8_t info)
{
    uint8_t record[2 * SEGMENT] = {[16] = info};
    uint32_t crc;

    memset(record + HEADER, 'x', len - HEADER);
    memcpy(record, &len, sizeof(len));
    memcpy(record + 8, &wal.previous, sizeof(wal.previous));
    crc = crc32c(crc32c(0, record + HEADER, len - HEADER), record, 20);
    memcpy(record + 20, &crc, sizeof(crc));
    begin_page(0);
    wal.previous = wal.end;
    for (uint32_t i = 0; i < len; i++) {
        begin_page(1);
        wal.bytes[wal.end++] = record[i];
    }
    wal.end = (wal.end + 7) / 8 * 8;
    return wal.end;
}

static void put_file(const char *name, const void *bytes, size_t len)
{
    FILE *file = fopen(name, "we");

    assert_non_null(file);
    assert_int_equal(fwrite(bytes, 1, len, file), len);
    assert_int_equal(fclose(file), 0);
}

static void save(uint32_t timeline)
{
    char name[WAL_NAME_LEN];

    for (uint64_t number = FIRST; number < SEGMENTS; number++) {
        wal_name(timeline, number, SEGMENT, name);
        put_file(name, wal.bytes + number * SEGMENT, SEGMENT);
    }
}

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

static void test_abandoned_record(void **state)
{
    (void)state;
    append(100, 0);
    append(BLOCK, 0);
    wal.previous = START + 40;
    wal.end = START + BLOCK;
    begin_page(8);
    append(500, 0);
    save(1);
    assert_end(START, 1, wal.end);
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

static int setup(void **state)
{
    (void)state;
    memset(&wal, 0, sizeof(wal));
    wal.end = START;
    wal.previous = START - 64;
    snprintf(wal.dir, sizeof(wal.dir), "/tmp/pgquorum-wal-XXXXXX");
    return mkdtemp(wal.dir) != NULL ? chdir(wal.dir) : -1;
}

static int teardown(void **state)
{
    char name[WAL_NAME_LEN];

    (void)state;
    for (unsigned i = 0; i < 2 * SEGMENTS; i++) {
        wal_name(1 + i / SEGMENTS, i % SEGMENTS, SEGMENT, name);
        (void)unlink(name);
    }
    (void)unlink("00000002.history");
    return rmdir(wal.dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_boundaries, setup, teardown),
        cmocka_unit_test_setup_teardown(test_damaged_record, setup, teardown),
        cmocka_unit_test_setup_teardown(test_record_of_a_recycled_segment, setup, teardown),
        cmocka_unit_test_setup_teardown(test_abandoned_record, setup, teardown),
        cmocka_unit_test_setup_teardown(test_timeline_switch, setup, teardown),
        cmocka_unit_test_setup_teardown(test_missing_segment, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
