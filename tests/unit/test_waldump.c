#include "pgquorum/pgparse.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { BLOCK = 8192, SEGMENT = 16 << 20 };

static const char at_end[] =
    "pg_waldump: error: error in WAL record at 0/2000090: invalid record length at 0/20000C8: "
    "wanted 24, got 0\n";

static void test_lines(void **state)
{
    static const struct {
        const char *line;
        bool ok;
        uint64_t lsn, prev;
        uint32_t len;
        bool wal_switch, shutdown;
    } cases[] = {
        {"rmgr: Heap        len (rec/tot):     54/   150, tx:        731, lsn: 0/015A5F98, prev "
         "0/015A5F60, desc: INSERT off 4 flags 0x08, blkref #0: rel 1663/5/16384 blk 0",
         true, 0x15A5F98, 0x15A5F60, 150, false, false},
        {"rmgr: XLOG        len (rec/tot):     24/    24, tx:          0, lsn: 0/0179FC90, prev "
         "0/0179FC50, desc: SWITCH ",
         true, 0x179FC90, 0x179FC50, 24, true, false},
        {"rmgr: XLOG        len (rec/tot):    114/   114, tx:          0, lsn: A/02000028, prev "
         "9/FF000028, desc: CHECKPOINT_SHUTDOWN redo A/2000028; tli 1; prev tli 1",
         true, 0xA02000028, 0x9FF000028, 114, false, true},
        {"rmgr: Transaction len (rec/tot):     34/    34, tx:        731, lsn: 0/02000050, prev "
         "0/02000028, desc: COMMIT 2026-11-20 18:35:21.000000 UTC",
         true, 0x2000050, 0x2000028, 34, false, false},
        {"first record is after 0/2000000, at 0/2000028, skipping over 40 bytes", false, 0, 0, 0,
         false, false},
        {"rmgr: Heap        len (rec/tot):     54/    23, tx: 1, lsn: 0/1, prev 0/0, desc: X",
         false, 0, 0, 0, false, false},
        {"rmgr: Heap        len (rec/tot):     54/   150, tx: 731, prev 0/015A5F60, desc: INSERT",
         false, 0, 0, 0, false, false},
        {"rmgr: Heap", false, 0, 0, 0, false, false},
        {"", false, 0, 0, 0, false, false},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct waldump_record record;

        assert_int_equal(waldump_parse(cases[i].line, &record), cases[i].ok);
        if (!cases[i].ok)
            continue;
        assert_true(record.lsn == cases[i].lsn);
        assert_true(record.prev == cases[i].prev);
        assert_int_equal(record.total_len, cases[i].len);
        assert_int_equal(record.wal_switch, cases[i].wal_switch);
        assert_int_equal(record.checkpoint_shutdown, cases[i].shutdown);
    }
}

static void test_ends(void **state)
{
    static const struct {
        uint64_t lsn;
        uint32_t len;
        bool wal_switch;
        uint64_t end;
    } cases[] = {
        {0x2000028, 24, false, 0x2000040},
        {0x2000028, 25, false, 0x2000048},                     /* aligned to 8 */
        {0x2001FE8, 24, false, 0x2002000},                     /* to the very end of the page */
        {0x2001FE8, 25, false, 0x2002000 + 24 + 8},            /* one byte on the next page */
        {0x2001FE8, 24 + 8168 + 1, false, 0x2004000 + 24 + 8}, /* over a whole page */
        {0x2FFFFE8, 30, false, 0x3000000 + 40 + 8},            /* next segment: long header */
        {0x2000028, 24, true, 0x3000000}, /* a switch takes the whole segment */
        {0x2FFFFE8, 24, true, 0x3000000},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct waldump_record record = {
            .lsn = cases[i].lsn, .total_len = cases[i].len, .wal_switch = cases[i].wal_switch};

        assert_true(waldump_end(&record, BLOCK, SEGMENT) == cases[i].end);
    }
}

static void add(struct waldump_scan *scan, uint64_t lsn, uint64_t prev, uint32_t len)
{
    char line[256];

    snprintf(line, sizeof(line),
             "rmgr: Heap        len (rec/tot):     24/%6" PRIu32
             ", tx:        731, lsn: 0/%08" PRIX64 ", prev 0/%08" PRIX64 ", desc: INSERT off 4",
             len, lsn, prev);
    waldump_scan_line(scan, line);
}

/* Three records: 2000028..2000060, 2000060..20000A0, 20000A0..20000C8. */
static enum pg_finding scan(uint64_t lsn, uint64_t lsn_end, const char *errors)
{
    struct waldump_scan s;
    char errmsg[ERRMSG_LEN];

    waldump_scan_init(&s, lsn, lsn_end, BLOCK, SEGMENT);
    waldump_scan_line(&s, "first record is after 0/2000000, at 0/2000028, skipping over 40 bytes");
    add(&s, 0x2000028, 0x1FFFF00, 56);
    add(&s, 0x2000060, 0x2000028, 60);
    add(&s, 0x20000A0, 0x2000060, 40);
    return waldump_scan_end(&s, errors == NULL, errors, errmsg);
}

static void test_scan(void **state)
{
    struct waldump_scan s;

    (void)state;
    assert_int_equal(scan(0x20000C8, 0x20000C8, at_end), PG_FOUND_LOSSLESS);
    assert_int_equal(scan(0x20000A0, 0x20000C8, at_end), PG_FOUND_LOSSLESS);
    assert_int_equal(scan(0x2000028, 0x20000C8, at_end), PG_FOUND_LOSSLESS);
    assert_int_equal(scan(0x20000A0, 0x20000A0, at_end), PG_FOUND_MORE);
    assert_int_equal(scan(0x20000A0, 0x20000C7, at_end), PG_FOUND_MORE); /* the last one in part */
    assert_int_equal(scan(0x2000000, 0x2000000, at_end), PG_FOUND_MORE); /* = behind its header */
    assert_int_equal(scan(0x20000A8, 0x20000C8, at_end), PG_FOUND_NOTHING); /* no boundary */
    assert_int_equal(scan(0x20000D0, 0x20000D0, at_end), PG_FOUND_NOTHING); /* beyond our WAL */
    assert_int_equal(scan(0x20000C8, 0x20000C8, ""), PG_FOUND_NOTHING); /* did not reach the end */
    assert_int_equal(scan(0x20000C8, 0x20000C8, "pg_waldump: error: could not open file \"0\""),
                     PG_FOUND_NOTHING);
    assert_int_equal(scan(0, 0x20000C8, at_end), PG_FOUND_LOSSLESS); /* no boundary is asked for, but a record */
    waldump_scan_init(&s, 0, UINT64_MAX, BLOCK, SEGMENT);
    assert_int_equal(waldump_scan_end(&s, false, at_end, NULL), PG_FOUND_NOTHING);
    /* nothing printed: nothing proved */
    waldump_scan_init(&s, 0x20000C8, 0x20000C8, BLOCK, SEGMENT);
    assert_int_equal(waldump_scan_end(&s, false, at_end, NULL), PG_FOUND_NOTHING);
    /* a hole, a wrong predecessor, an unreadable record */
    waldump_scan_init(&s, 0x2000028, 0x20000C8, BLOCK, SEGMENT);
    add(&s, 0x2000028, 0x1FFFF00, 56);
    add(&s, 0x20000A0, 0x2000060, 40);
    assert_int_equal(waldump_scan_end(&s, false, at_end, NULL), PG_FOUND_NOTHING);
    waldump_scan_init(&s, 0x2000028, 0x20000C8, BLOCK, SEGMENT);
    add(&s, 0x2000028, 0x1FFFF00, 56);
    add(&s, 0x2000060, 0x2000020, 60);
    assert_int_equal(waldump_scan_end(&s, false, at_end, NULL), PG_FOUND_NOTHING);
    waldump_scan_init(&s, 0x2000028, 0x20000C8, BLOCK, SEGMENT);
    add(&s, 0x2000028, 0x1FFFF00, 56);
    waldump_scan_line(&s, "rmgr: Heap        len (rec/tot): garbage");
    assert_int_equal(waldump_scan_end(&s, false, at_end, NULL), PG_FOUND_NOTHING);
}

/* pg_waldump came to the end of the last file: WAL ends there, as it does for PostgreSQL's recovery. The disk
 * was full when the next one was needed, and the record that crosses the boundary is not whole. */
static void test_scan_to_the_end_of_the_files(void **state)
{
    char errmsg[ERRMSG_LEN];
    struct waldump_scan s;

    (void)state;
    assert_int_equal(scan(0x20000A0, 0x20000C8, NULL), PG_FOUND_LOSSLESS);
    assert_int_equal(scan(0x20000A0, 0x3000000, NULL), PG_FOUND_LOSSLESS); /* received: a part of it */
    assert_int_equal(scan(0x20000A0, 0x20000A0, NULL), PG_FOUND_MORE);
    assert_int_equal(scan(0x20000A8, 0x20000C8, NULL), PG_FOUND_NOTHING);
    /* nothing printed: nothing proved */
    waldump_scan_init(&s, 0x20000A0, 0x20000C8, BLOCK, SEGMENT);
    assert_int_equal(waldump_scan_end(&s, true, "", errmsg), PG_FOUND_NOTHING);
}

static void test_lines_after_user_text_are_ignored(void **state)
{
    static const char *const kinds[][2] = {{"LogicalMessage", "MESSAGE transactional, prefix \""},
                                           {"XLOG       ", "RESTORE_POINT "},
                                           {"Transaction", "PREPARE gid "},
                                           {"Tablespace ", "CREATE 16384 \"/"}};
    struct waldump_scan s;
    char line[256];

    (void)state;
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++) {
        snprintf(line, sizeof(line), "rmgr: %s len (rec/tot): 56/ 56, tx: 0, lsn: 0/02000028, prev 0/01FFFF00, desc: %s",
                 kinds[i][0], kinds[i][1]);
        waldump_scan_init(&s, 0x2000060, 0x2000088, BLOCK, SEGMENT);
        waldump_scan_line(&s, line);
        add(&s, 0x2000060, 0x2000028, 40); /* text that even continues the chain */
        assert_int_equal(waldump_scan_end(&s, true, "", NULL), PG_FOUND_NOTHING);
        assert_false(waldump_scan_whole(&s, true, ""));
        waldump_scan_advance(&s, 0x2000060, 0x20000A0, true);
        assert_int_equal(waldump_scan_end(&s, true, "", NULL), PG_FOUND_MORE);
        assert_true(waldump_scan_whole(&s, true, ""));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_lines),
        cmocka_unit_test(test_ends),
        cmocka_unit_test(test_scan),
        cmocka_unit_test(test_lines_after_user_text_are_ignored),
        cmocka_unit_test(test_scan_to_the_end_of_the_files),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
