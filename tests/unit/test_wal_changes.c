/* Records that no server would write. tests/cluster/restore/test_rows_back.py reads real WAL. */

#include "pgdata/wal/wal_changes.h"
#include "pgdata/wal/wal_format.h"
#include "pgquorum/base/scoped.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

enum { MAJOR = 15, DATABASE = 5, TABLE = 20000, XID = 700, LOWER = 28, TUPLE_LEN = 24 + 116, UPPER = 8192 - TUPLE_LEN };

/* It deletes the only row of a page of pg_class, and has the page's image. */
static struct buf drop_record(void)
{
    uint8_t image[LOWER + TUPLE_LEN] = {[LOWER + 22] = 24}, *row = image + LOWER + 24;
    struct buf b = {.max = 4096};

    memcpy(image + 12, (uint16_t[]){LOWER, UPPER}, 4);
    memcpy(image + 24, &(uint32_t){UPPER | 1 << 15 | TUPLE_LEN << 17}, 4);
    memcpy(row, &(uint32_t){TABLE}, 4);
    memcpy(row + 4, "orders", sizeof("orders"));
    row[114] = 'p';
    row[115] = 'r';
    buf_append(&b, (uint8_t[]){0, 0x10, 0, 0, sizeof(image), 0, LOWER, 0, 0x01}, 9);
    buf_append(&b, (uint32_t[]){1663, DATABASE, 1259, 0}, 16);
    buf_append(&b, (uint8_t[]){ID_DATA_SHORT, 8}, 2);
    buf_append(&b, image, sizeof(image));
    buf_append(&b, (uint32_t[]){XID, 1}, 8);
    return b;
}

static bool feed(struct wal_changes *w, uint8_t rmgr, uint8_t info, const struct buf *body)
{
    return wal_changes_read(w, &(struct wal_record){.lsn = 8, .xid = XID, .rmgr = rmgr, .info = info, .whole = body});
}

static bool end(struct wal_changes *w, uint8_t how)
{
    uint8_t bytes[10] = {ID_DATA_SHORT, 8};

    return feed(w, RM_XACT, how, &(struct buf){.bytes = bytes, .len = sizeof(bytes)});
}

static struct wal_changes new_search(void)
{
    struct wal_changes w = {.min_rows = 1};

    wal_classes_init(&w.classes, MAJOR);
    return w;
}

static void only_a_commit_counts(void **state)
{
    struct wal_changes w = new_search();
    buf_auto drop = drop_record();
    struct class_row row;

    (void)state;
    assert_true(feed(&w, RM_HEAP, HEAP_DELETE, &drop) && end(&w, XACT_ABORT) && end(&w, XACT_COMMIT));
    assert_int_equal(w.commits_nr, 0);
    assert_true(feed(&w, RM_HEAP, HEAP_DELETE, &drop) && end(&w, XACT_COMMIT));
    assert_int_equal(w.commits_nr, 1);
    assert_int_equal(w.first->changes->kind, CHANGE_DROP);
    row = wal_class_of_oid(&w.classes, DATABASE, w.first->changes->id);
    assert_string_equal(row.name, "orders");
    wal_changes_close(&w);
}

static void too_many_commits_end_the_search(void **state)
{
    struct wal_changes w = new_search();
    buf_auto drop = drop_record();

    (void)state;
    w.commits_nr = FOUND_COMMITS_MAX;
    assert_true(feed(&w, RM_HEAP, HEAP_DELETE, &drop));
    assert_false(end(&w, XACT_COMMIT));
    assert_non_null(strstr(w.failure, "--min-rows"));
    wal_changes_close(&w);
}

static void a_part_of_a_record_is_malformed(void **state)
{
    buf_auto drop = drop_record();
    struct wal_parts parts;

    (void)state;
    for (size_t len = 1; len < drop.len; len++) {
        bool lacks_only_main_data = len == drop.len - 2 - 8; /* which a record need not have */

        assert_int_equal(wal_decode(drop.bytes, len, MAJOR, &parts), lacks_only_main_data);
    }
}

/* A damaged page gets into the WAL with a right CRC. The sanitizers check the reads. */
static void a_damaged_image_does_not_end_the_search(void **state)
{
    buf_auto drop = drop_record();
    struct wal_parts parts;

    (void)state;
    assert_true(wal_decode(drop.bytes, drop.len, MAJOR, &parts));
    for (size_t bit = 8 * (size_t)(parts.blocks[0].image - drop.bytes); bit < 8 * drop.len; bit++) {
        struct wal_changes w = new_search();

        drop.bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
        assert_true(feed(&w, RM_HEAP, HEAP_UPDATE, &drop) && feed(&w, RM_HEAP, HEAP_DELETE, &drop));
        assert_true(end(&w, XACT_COMMIT));
        drop.bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
        wal_changes_close(&w);
    }
}

/* ---- bursts ---- */

constexpr uint64_t SECOND_US = 1'000'000;

static void delete_uncommitted(struct wal_changes *w, uint64_t time_us, uint32_t file, unsigned rows)
{
    buf_auto delete = {.max = 4096};
    struct wal_record record = {.lsn = time_us, .xid = XID, .rmgr = RM_HEAP, .info = HEAP_DELETE, .whole = &delete};

    buf_append(&delete, (uint8_t[]){0, 0, 0, 0}, 4);
    buf_append(&delete, (uint32_t[]){1663, DATABASE, file, 0}, 16);
    buf_append(&delete, (uint8_t[10]){ID_DATA_SHORT, 8}, 10);
    for (unsigned i = 0; i < rows; i++)
        assert_true(wal_changes_read(w, &record));
}

/* A commit that deletes rows of a file. Its LSN is its time. */
static void delete_rows(struct wal_changes *w, uint64_t time_us, uint32_t file, unsigned rows)
{
    buf_auto commit = {.max = 4096};
    struct wal_record record = {.lsn = time_us, .xid = XID, .rmgr = RM_XACT, .info = XACT_COMMIT, .whole = &commit};

    delete_uncommitted(w, time_us, file, rows);
    buf_append(&commit, (uint8_t[]){ID_DATA_SHORT, 8}, 2);
    buf_append(&commit, &time_us, sizeof(time_us));
    assert_true(wal_changes_read(w, &record));
}

static struct wal_changes new_usual_search(void)
{
    struct wal_changes w = new_search();

    w.min_rows = 10;
    w.hides_parts = true;
    return w;
}

static void a_pause_ends_a_burst(void **state)
{
    struct wal_changes w = new_usual_search();

    (void)state;
    for (uint64_t second = 1; second <= 9; second++) /* too few rows */
        delete_rows(&w, second * SECOND_US, TABLE, 1);
    for (uint64_t second = 20; second < 80; second += 5)
        delete_rows(&w, second * SECOND_US, TABLE, 1);
    for (uint64_t second = 81; second < 200; second += 6)
        delete_rows(&w, second * SECOND_US, TABLE, 1);
    wal_changes_end(&w);
    assert_int_equal(w.first->lsn, 20 * SECOND_US);
    assert_int_equal(w.first->burst_commits, 12);
    assert_int_equal(w.first->changes->count, 12);
    assert_null(w.first->next);
    wal_changes_close(&w);
}

static void a_commit_that_stands_out_in_a_burst_is_listed_too(void **state)
{
    struct wal_changes w = new_usual_search();

    (void)state;
    for (uint64_t second = 1; second <= 100; second++)
        delete_rows(&w, second * SECOND_US, TABLE, second == 50 ? 100 : 10);
    wal_changes_end(&w);
    assert_int_equal(w.first->burst_commits, 100);
    assert_int_equal(w.first->next->lsn, 50 * SECOND_US);
    assert_null(w.first->next->next);
    wal_changes_close(&w);
}

/* Of 39 deleted issues, three had an attachment. */
static void a_burst_has_the_small_tables_of_its_transactions(void **state)
{
    struct wal_changes w = new_usual_search();

    (void)state;
    for (uint64_t issue = 1; issue <= 39; issue++) {
        delete_uncommitted(&w, SECOND_US + issue, TABLE + 1, issue % 13 == 0);
        delete_rows(&w, SECOND_US + issue, TABLE, 1);
    }
    delete_uncommitted(&w, 60 * SECOND_US, TABLE + 1, 1); /* no burst */
    delete_rows(&w, 60 * SECOND_US, TABLE, 1);
    wal_changes_end(&w);
    assert_null(w.first->next);
    assert_int_equal(w.first->changes->count + w.first->changes->next->count, 42);
    wal_changes_close(&w);
}

/* The other table's bursts have the same times, but share no transaction with these. */
static void only_the_largest_bursts_of_each_table_are_kept(void **state)
{
    enum { MINUTES = 1000, MISTAKE = 7 };
    struct wal_changes w = new_usual_search();
    unsigned listed = 0, mistakes = 0;

    (void)state;
    for (uint64_t minute = 1; minute <= MINUTES; minute++) {
        for (uint64_t i = 0; i < (minute == MISTAKE ? 40 : 10); i++) {
            delete_rows(&w, minute * 60 * SECOND_US + 2 * i, TABLE, 1);
            delete_rows(&w, minute * 60 * SECOND_US + 2 * i + 1, TABLE + 1, 1);
        }
    }
    wal_changes_end(&w);
    for (const struct found_commit *entry = w.first; entry != NULL; entry = entry->next) {
        assert_null(entry->changes->next);
        listed++;
        mistakes += entry->burst_commits == 40;
    }
    assert_int_equal(listed, 2 * BURSTS_KEPT);
    assert_int_equal(mistakes, 2);
    assert_int_equal(w.bursts.left_out, 2 * MINUTES - listed);
    wal_changes_close(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_a_commit_counts),
        cmocka_unit_test(too_many_commits_end_the_search),
        cmocka_unit_test(a_part_of_a_record_is_malformed),
        cmocka_unit_test(a_damaged_image_does_not_end_the_search),
        cmocka_unit_test(a_pause_ends_a_burst),
        cmocka_unit_test(a_burst_has_the_small_tables_of_its_transactions),
        cmocka_unit_test(a_commit_that_stands_out_in_a_burst_is_listed_too),
        cmocka_unit_test(only_the_largest_bursts_of_each_table_are_kept),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
