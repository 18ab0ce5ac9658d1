/* Where unarchived WAL is kept, and which files count. test_archive_backlog.py uses real servers. */

#include "pgdata/wal/backlog_files.h"
#include "pgdata/wal/gap_record.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <fcntl.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define SEGMENT(n) "00000001000000000000000" #n
#define KEPT "data.unarchived-7/"

enum { SEGMENT_SIZE = 1 << 20 };

static const struct backlog_keep for_standby = {.unmarked = true}, for_rewind = {.unmarked = true, .outside = true};
static char root[64], errmsg[ERRMSG_LEN];
static struct backlog_node node;

static void touch(const char *path)
{
    assert_int_equal(close(open(path, O_WRONLY | O_CREAT, 0600)), 0);
}

static bool exists(const char *path)
{
    return access(path, F_OK) == 0;
}

/* A segment whose first page belongs to segment `content`. */
static void put_segment(unsigned number, unsigned content, const char *status)
{
    uint64_t header[2] = {0, (uint64_t)content * SEGMENT_SIZE};
    char path[128];
    int fd;

    snprintf(path, sizeof(path), "data/pg_wal/0000000100000000%08X", number);
    fd = open(path, O_WRONLY | O_CREAT, 0600);
    assert_int_equal(write(fd, header, sizeof(header)), sizeof(header));
    assert_int_equal(ftruncate(fd, SEGMENT_SIZE), 0);
    close(fd);
    if (status == NULL)
        return;
    snprintf(path, sizeof(path), "data/pg_wal/archive_status/0000000100000000%08X.%s", number, status);
    touch(path);
}

static struct backlog_scan scan(const char *after)
{
    struct backlog_scan result;

    assert_int_equal(backlog_scan(&node, after, false, &result, errmsg), 0);
    return result;
}

static int set_up(void **state)
{
    (void)state;
    snprintf(root, sizeof(root), "/tmp/pgquorum-backlog-XXXXXX");
    if (mkdtemp(root) == NULL || chdir(root) != 0)
        return -1;
    node = (struct backlog_node){.system_id = 7, .control.wal_block_size = 8192};
    node.control.control = (struct pg_control){
        .valid = true, .state = PG_CONTROL_SHUTDOWN, .timeline = 1, .wal_segment_size = SEGMENT_SIZE};
    snprintf(node.data_dir, sizeof(node.data_dir), "%s/data", root);
    snprintf(node.raft_dir, sizeof(node.raft_dir), "%s/raft", root);
    return mkdir("raft", 0700) || mkdir("data", 0700) || mkdir("data/pg_wal", 0700) ||
           mkdir("data/pg_wal/archive_status", 0700);
}

static int remove_one(const char *path, const struct stat *file, int type, struct FTW *walk)
{
    (void)file;
    (void)type;
    (void)walk;
    return remove(path);
}

static int tear_down(void **state)
{
    (void)state;
    return chdir("/") || nftw(root, remove_one, 16, FTW_DEPTH | FTW_PHYS);
}

static void test_complete_segments_are_kept_until_archived(void **state)
{
    (void)state;
    put_segment(1, 1, "done");
    put_segment(2, 2, "ready");
    put_segment(3, 3, NULL); /* its .ready file was lost */
    put_segment(4, 4, NULL); /* the current one */
    put_segment(5, 1, NULL); /* recycled */
    touch("data/pg_wal/archive_status/" SEGMENT(9) ".ready");
    assert_int_equal(scan("").status.pending_files, 1);
    assert_string_equal(scan("").next, "");

    assert_int_equal(backlog_keep(&node, for_standby, errmsg), 0);
    assert_int_equal(scan("").status.pending_files, 0);
    assert_int_equal(scan("").status.kept_bytes, 2 * SEGMENT_SIZE);
    assert_string_equal(scan("").next_dir, "../data.unarchived-7");
    assert_string_equal(scan("").next, SEGMENT(2));
    assert_string_equal(scan(SEGMENT(2)).next, SEGMENT(3));
    assert_string_equal(scan(SEGMENT(3)).next, SEGMENT(2));

    node.system_id = 8;
    assert_int_equal(scan("").status.kept_files, 0);
    node.system_id = 7;

    assert_int_equal(backlog_remove(&node, SEGMENT(2), errmsg), 0);
    assert_int_equal(backlog_remove(&node, SEGMENT(3), errmsg), 0);
    assert_int_equal(backlog_keep(&node, for_standby, errmsg), 0);
    assert_false(exists(KEPT));
    assert_true(exists("data/pg_wal/" SEGMENT(2)));
}

static void test_overwritten_segment_is_not_archived(void **state)
{
    (void)state;
    put_segment(2, 2, "ready");
    put_segment(3, 3, "ready");
    assert_int_equal(backlog_keep(&node, for_rewind, errmsg), 0);
    assert_int_equal(backlog_unshare(node.data_dir, "./pg_wal/" SEGMENT(2) "\n", errmsg), 0);
    put_segment(2, 9, NULL);
    put_segment(3, 9, NULL);
    assert_false(scan("").next_damaged);
    assert_false(backlog_would_overwrite(&node, scan("").next_dir, SEGMENT(2), false));
    assert_true(exists(KEPT "archive_status/" SEGMENT(2) ".ready"));
    assert_false(exists(KEPT "archive_status/" SEGMENT(3) ".ready")); /* WAL-E would archive it along with the other */
    assert_true(scan(SEGMENT(2)).next_damaged);
    assert_int_equal(backlog_unshare(node.data_dir, NULL, errmsg), 0);
    assert_true(exists("data/pg_wal/" SEGMENT(2)));
    assert_false(exists("data/pg_wal/" SEGMENT(3)));
}

static void test_without_room_outside_nothing_is_lost(void **state)
{
    (void)state;
    touch("data.unarchived-7"); /* files in the way of both directories */
    touch("raft/unarchived-7");
    put_segment(2, 2, "ready");
    assert_int_equal(backlog_keep(&node, for_rewind, errmsg), ERR_BUSY);
    assert_int_equal(scan("").status.pending_files, 1);

    assert_int_equal(backlog_keep(&node, for_standby, errmsg), 0);
    assert_string_equal(scan("").next_dir, "pg_wal/unarchived-7");
    assert_int_equal(backlog_keep(&node, for_rewind, errmsg), ERR_BUSY);
    assert_int_equal(scan("").status.kept_files, 1);

    assert_int_equal(unlink("raft/unarchived-7"), 0);
    assert_int_equal(backlog_keep(&node, for_rewind, errmsg), 0);
    assert_string_equal(scan("").next_dir, "../raft/unarchived-7");
    assert_false(exists("data/pg_wal/unarchived-7"));
}

static void test_backlog_beside_a_linked_pg_wal_outlives_the_link(void **state)
{
    (void)state;
    assert_int_equal(rename("data/pg_wal", "data-wal"), 0);
    assert_int_equal(symlink("../data-wal", "data/pg_wal"), 0);
    put_segment(2, 2, "ready");
    assert_int_equal(backlog_keep(&node, for_rewind, errmsg), 0);
    assert_int_equal(scan("").status.kept_files, 1);
    assert_int_equal(unlink("data/pg_wal"), 0);
    assert_string_equal(scan("").next_dir, "../data-wal.unarchived-7");
}

static void test_files_of_a_rewind_source_are_not_kept(void **state)
{
    (void)state;
    put_segment(2, 2, "ready");
    touch("data/backup_label");
    touch("data/standby.signal");
    assert_int_equal(backlog_keep(&node, for_standby, errmsg), 0);
    assert_string_equal(scan("").oldest, "");
}

static void test_only_files_that_no_recovery_needs_are_given_up(void **state)
{
    (void)state;
    assert_non_null(backlog_needless(SEGMENT(3) ".partial", 1));
    assert_non_null(backlog_needless("00000002.history", 0));

    assert_null(backlog_needless(SEGMENT(3), 1));
    assert_null(backlog_needless("00000002.history", 1));
    assert_null(backlog_needless(SEGMENT(3) ".00000028.backup", 1));
}

static void test_stray_wal_is_not_kept(void **state)
{
    const struct backlog_keep stray = {.unmarked = true, .outside = true, .stray = true};

    (void)state;
    put_segment(1, 1, "ready");
    assert_int_equal(backlog_keep(&node, for_standby, errmsg), 0);
    put_segment(2, 2, "ready");
    put_segment(3, 3, NULL);
    put_segment(4, 4, NULL);
    assert_int_equal(backlog_keep(&node, stray, errmsg), 0);
    assert_int_equal(scan("").status.pending_files, 0);
    assert_int_equal(scan("").status.kept_files, 1); /* from when this member was the primary */
    assert_string_equal(scan("").next, SEGMENT(1));
}

static void test_the_oldest_pending_partial_segment_is_named(void **state)
{
    (void)state;
    put_segment(2, 2, "ready");
    touch("data/pg_wal/" SEGMENT(1) ".partial");
    assert_string_equal(scan("").partial, "");
    touch("data/pg_wal/" SEGMENT(4) ".partial");
    touch("data/pg_wal/archive_status/" SEGMENT(4) ".partial.ready");
    touch("data/pg_wal/" SEGMENT(3) ".partial");
    touch("data/pg_wal/archive_status/" SEGMENT(3) ".partial.ready");
    assert_string_equal(scan("").partial, SEGMENT(3) ".partial");
}

/* Segment 1 is archived and 2 to 8 are not. The last checkpoint is in 8, and the settings retain 7 too. */
static struct wal_retention put_outage(void)
{
    assert_int_equal(mkdir("data/pg_replslot", 0700), 0);
    for (unsigned number = 1; number <= 8; number++)
        put_segment(number, number, number == 1 ? "done" : "ready");
    return (struct wal_retention){.redo_lsn = 8 * SEGMENT_SIZE + 40, .keep_bytes = SEGMENT_SIZE, .next = SEGMENT(2)};
}

static struct backlog_room measure(const struct wal_retention *retention)
{
    struct backlog_room room;

    backlog_measure(&node, retention, &room);
    return room;
}

static void test_only_wal_that_frees_room_is_given_up(void **state)
{
    struct wal_retention retention = put_outage();
    uint64_t slot[13] = {[12] = 6 * SEGMENT_SIZE + 40};
    struct backlog_room room;
    int fd;

    (void)state;
    assert_int_equal(measure(&retention).removable_bytes, SEGMENT_SIZE);
    assert_int_equal(measure(&retention).unarchived_bytes, 4 * SEGMENT_SIZE);
    assert_int_equal(mkdir("data/pg_replslot/cdc", 0700), 0);
    assert_int_equal(measure(&retention).unarchived_bytes, 0); /* a slot that cannot be read may retain all */
    fd = open("data/pg_replslot/cdc/state", O_WRONLY | O_CREAT, 0600);
    assert_int_equal(write(fd, slot, sizeof(slot)), sizeof(slot));
    close(fd);

    assert_int_equal(backlog_give_up(&node, &retention, &room, errmsg), 0);
    assert_string_equal(room.oldest, SEGMENT(3));
    assert_string_equal(room.newest, SEGMENT(5));
    assert_string_equal(scan("").status.given_up, SEGMENT(5));
    assert_int_equal(scan("").status.pending_files, 4);
    assert_true(exists("data/pg_wal/" SEGMENT(3)) && exists("data/pg_wal/archive_status/" SEGMENT(3) ".done"));
    assert_int_equal(measure(&retention).removable_bytes, 4 * SEGMENT_SIZE);

    assert_int_equal(rename("data/pg_replslot/cdc", "data/pg_replslot/cdc.tmp"), 0);
    assert_int_equal(backlog_give_up(&node, &retention, &room, errmsg), 0);
    gap_record_remove(node.raft_dir, node.system_id, SEGMENT(5)); /* a check that began before */
    assert_string_equal(scan("").status.given_up, SEGMENT(6));
    node.system_id = 8;
    assert_string_equal(scan("").status.given_up, "");
}

static void test_nothing_is_retained_through_a_rewind(void **state)
{
    struct wal_retention retention = put_outage();

    (void)state;
    assert_int_equal(mkdir("data/pg_replslot/cdc", 0700), 0);
    retention.keep_bytes = retention.redo_lsn;
    assert_int_equal(measure(&retention).unarchived_bytes, 0);
    retention.rewinds = true;
    assert_string_equal(measure(&retention).newest, SEGMENT(8));
}

static void test_nothing_is_given_up_without_a_record(void **state)
{
    struct wal_retention retention = put_outage();
    struct backlog_room room;

    (void)state;
    assert_int_equal(rmdir("raft"), 0);
    assert_int_equal(backlog_give_up(&node, &retention, &room, errmsg), ERR_IO);
    assert_int_equal(scan("").status.pending_files, 7);
}

static void test_kept_wal_is_given_up_too(void **state)
{
    struct wal_retention retention = put_outage();
    struct backlog_room room;

    (void)state;
    touch("data/pg_wal/" SEGMENT(1) ".00000028.backup");
    touch("data/pg_wal/archive_status/" SEGMENT(1) ".00000028.backup.ready");
    assert_int_equal(backlog_keep(&node, for_standby, errmsg), 0);
    assert_int_equal(measure(&retention).removable_bytes, SEGMENT_SIZE); /* a kept link holds the others' room */
    assert_int_equal(unlink("data/pg_wal/" SEGMENT(7)), 0);
    assert_int_equal(backlog_give_up(&node, &retention, &room, errmsg), 0);
    assert_string_equal(scan("").status.given_up, SEGMENT(7));
    assert_true(exists(KEPT SEGMENT(2)) && exists(KEPT SEGMENT(8)) && exists(KEPT SEGMENT(1) ".00000028.backup"));
    assert_int_equal(scan("").status.kept_files, 3);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_complete_segments_are_kept_until_archived),
        TEST(test_overwritten_segment_is_not_archived),
        TEST(test_without_room_outside_nothing_is_lost),
        TEST(test_backlog_beside_a_linked_pg_wal_outlives_the_link),
        TEST(test_files_of_a_rewind_source_are_not_kept),
        TEST(test_only_files_that_no_recovery_needs_are_given_up),
        TEST(test_stray_wal_is_not_kept),
        TEST(test_only_wal_that_frees_room_is_given_up),
        TEST(test_nothing_is_retained_through_a_rewind),
        TEST(test_nothing_is_given_up_without_a_record),
        TEST(test_kept_wal_is_given_up_too),
        TEST(test_the_oldest_pending_partial_segment_is_named),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
