/* What small clusters cannot show. tests/cluster/backup/test_proof_room.py reads real WAL. */

#include "pgdata/wal/wal_format.h"
#include "pgdata/wal/wal_growth.h"
#include "pgquorum/base/scoped.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum {
    TABLESPACE = 1663,
    DATABASE = 5,
    TABLE = 20000,
    PAGE = 8192,
    SEGMENT_PAGES = 131072,
    MAIN_FORK = 0,
    MAP_FORK = 2
};

static void feed(struct wal_growth *g, uint8_t rmgr, uint8_t info, const struct buf *body)
{
    wal_growth_read(g, &(struct wal_record){.rmgr = rmgr, .info = info, .whole = body});
}

static void write_page(struct wal_growth *g, uint32_t node, uint8_t fork, uint32_t page)
{
    buf_auto b = {.max = 64};

    buf_append(&b, (uint8_t[]){0, fork, 0, 0}, 4);
    buf_append(&b, (uint32_t[]){TABLESPACE, DATABASE, node, page}, 16);
    feed(g, RM_HEAP, HEAP_INSERT, &b);
}

static void create(struct wal_growth *g, uint32_t node)
{
    buf_auto b = {.max = 64};

    buf_append(&b, (uint8_t[]){ID_DATA_SHORT, 16}, 2);
    buf_append(&b, (uint32_t[]){TABLESPACE, DATABASE, node, MAIN_FORK}, 16);
    feed(g, RM_STORAGE, STORAGE_CREATE, &b);
}

static void remove_by(struct wal_growth *g, uint8_t how, uint32_t node)
{
    enum { HAS_INFO = 0x80, HAS_FILES = 4 };
    buf_auto b = {.max = 64};

    buf_append(&b, (uint8_t[]){ID_DATA_SHORT, 28}, 2);
    buf_append(&b, (uint32_t[]){0, 0, HAS_FILES, 1, TABLESPACE, DATABASE, node}, 28);
    feed(g, RM_XACT, (uint8_t)(how | HAS_INFO), &b);
}

static void a_page_counts_once_and_in_its_segment(void **state)
{
    struct wal_growth g = {.major = 15};
    struct file_use first, second;

    (void)state;
    for (int i = 0; i < 3; i++) {
        write_page(&g, TABLE, MAIN_FORK, 7);
        write_page(&g, TABLE, MAP_FORK, 8);
        write_page(&g, TABLE, MAIN_FORK, SEGMENT_PAGES + 1);
        write_page(&g, TABLE, MAIN_FORK, SEGMENT_PAGES + 2);
        write_page(&g, TABLE, MAIN_FORK, SEGMENT_PAGES + 29);
    }
    first = wal_growth_of_file(&g, DATABASE, TABLE, 0, (uint64_t)SEGMENT_PAGES * PAGE);
    second = wal_growth_of_file(&g, DATABASE, TABLE, 1, UINT64_C(10) * PAGE);
    assert_int_equal(first.written_bytes, PAGE);
    assert_int_equal(second.written_bytes, 2 * PAGE);
    assert_int_equal(g.reached_bytes - first.reached_bytes - second.reached_bytes, 20 * PAGE);
    assert_int_equal(wal_growth_of_file(&g, DATABASE + 1, TABLE, 0, UINT64_C(10) * PAGE).reached_bytes, 0);
    wal_growth_clear(&g);
}

static void removed_tables_leave_their_room_to_later_ones(void **state)
{
    struct wal_growth g = {.major = 15};

    (void)state;
    for (uint32_t i = 0; i < 4; i++) {
        create(&g, TABLE + i);
        write_page(&g, TABLE + i, MAIN_FORK, 9);
        if (i > 0)
            remove_by(&g, i == 1 ? XACT_ABORT : XACT_COMMIT, TABLE + i);
    }
    assert_int_equal(g.created_peak, 20 * PAGE);
    assert_int_equal(g.reached_bytes, 0);
    assert_true(wal_growth_of_database(&g, DATABASE) >= g.created_peak);
    wal_growth_clear(&g);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_page_counts_once_and_in_its_segment),
        cmocka_unit_test(removed_tables_leave_their_room_to_later_ones),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
