/* An upgrade's three checks, and the choice between a host's two directories, on small imitations of data directories.
 * tests/cluster/upgrade/test_upgrade_jobs.py uses real servers. */

#include "jobs/upgrade/bundle.h"
#include "jobs/upgrade/tree.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#define OLD_TABLE "/pg_tblspc/7/PG_15_1/5/100"
#define NEW_TABLE "/pg_tblspc/7/PG_17_2/5/200"
#define OLD_SEGMENT "/pg_wal/000000030000000000000001"
#define NEW_SEGMENT "/pg_wal/000000010000000000000002"
#define NEW "primary/data.upgrade/data"

enum { PAGE = 8192, OLD_ID = 15, NEW_ID = 17 };

static char root[64];
static struct job io;
static struct upgrade_paths primary, standby;
static struct buf old_files, bundle;
static size_t bundle_at;
static unsigned crash_in; /* the process ends at this step from now; 0 never */

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's names */
int __real_rename(const char *from, const char *to), __wrap_rename(const char *from, const char *to);
int __real_symlink(const char *target, const char *path), __wrap_symlink(const char *target, const char *path);
int __wrap_fsync(int fd), __wrap_syncfs(int fd);

static int step(void)
{
    if (crash_in == 1)
        _exit(9);
    if (crash_in > 1)
        crash_in--;
    return 0;
}

int __wrap_fsync(int fd)
{
    return fd < 0 ? -1 : step();
}

int __wrap_syncfs(int fd)
{
    return __wrap_fsync(fd);
}

int __wrap_rename(const char *from, const char *to)
{
    return step() + __real_rename(from, to);
}

int __wrap_symlink(const char *target, const char *path)
{
    return step() + __real_symlink(target, path);
}

/* NOLINTEND(bugprone-reserved-identifier) */

static bool exists(const char *path)
{
    return access(path, F_OK) == 0;
}

static void put_at(const char *path, off_t at, const void *bytes, size_t len)
{
    char parent[PG_PATH_LEN];
    int fd;

    for (const char *slash = strchr(path, '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        snprintf(parent, sizeof(parent), "%.*s", (int)(slash - path), path);
        (void)mkdir(parent, 0700);
    }
    fd = open(path, O_WRONLY | O_CREAT, 0600);
    assert_int_equal(pwrite(fd, bytes, len, at), len);
    assert_int_equal(futimens(fd, (struct timespec[]){{1000, 0}, {1000, 0}}), 0);
    close(fd);
}

static void put(const char *path, const char *text)
{
    put_at(path, 0, text, strlen(text));
}

static void put_page(const char *path, off_t number, uint8_t lsn)
{
    put_at(path, number * PAGE, (uint8_t[PAGE]){lsn}, PAGE);
}

static void make_link(const char *target, const char *path)
{
    char absolute[PG_PATH_LEN];

    assert_int_equal(symlink(path_join(absolute, root, target), path), 0);
}

static void make_old(const char *host, struct upgrade_paths *ret)
{
    char path[PG_PATH_LEN];

    assert_int_equal(mkdir(host, 0700) + chdir(host), 0);
    put("data/PG_VERSION", "15\n");
    put("data/global/pg_control", "old");
    put("data/base/5/1259", "old catalog");
    put("wal/archive_status/000000030000000000000001.done", "");
    put("space/PG_14_0/of_another_cluster", "");
    assert_int_equal(mkdir("data/pg_tblspc", 0700) + symlink("../wal", "data/pg_wal"), 0);
    make_link(path_join(path, host, "space"), "data/pg_tblspc/7");
    put("data" OLD_SEGMENT, "old");
    put_page("data" OLD_TABLE, 1, 1);
    put_page("data" OLD_TABLE ".1", 1, 1);
    put("data" OLD_TABLE "_vm", host);
    upgrade_paths("data", ret);
    assert_int_equal(mkdir(ret->work, 0700) + mkdir(ret->other, 0700) + chdir(root), 0);
    assert_int_equal(upgrade_begin(&io, ret, 17), 0);
}

/* As pg_upgrade leaves the primary. */
static int setup(void **state)
{
    (void)state;
    io = (struct job){0};
    strcpy(root, "/tmp/pgquorum-bundle-XXXXXX");
    assert_int_equal(chdir(mkdtemp(root)), 0);
    make_old("primary", &primary);
    make_old("standby", &standby);
    put_page("primary/data/base/5/300", 0, 0);
    assert_int_equal(bundle_list_old(&io, primary.data, &old_files), 0);
    put(NEW "/PG_VERSION", "17\n");
    put(NEW "/global/pg_control", "new");
    put(NEW "/base/5/300_init", "");
    put(NEW "/pg_replslot/slot/state", "");
    put(NEW "/postgresql.conf", "");
    put(NEW NEW_SEGMENT, "new");
    put("primary/space/PG_17_2/5/PG_VERSION", "17\n");
    assert_int_equal(truncate(NEW NEW_SEGMENT, 1 << 20) + mkdir(NEW "/pg_tblspc", 0700), 0);
    make_link("primary/space", NEW "/pg_tblspc/7");
    assert_int_equal(link("primary/data" OLD_TABLE, NEW NEW_TABLE), 0);
    assert_int_equal(link("primary/data" OLD_TABLE ".1", NEW NEW_TABLE ".1"), 0);
    assert_int_equal(link("primary/data/base/5/300", NEW "/base/5/300"), 0);
    assert_int_equal(rename("primary/data/global/pg_control", "primary/data/global/pg_control.old"), 0);
    buf_init(&bundle, 8 << 20);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    buf_close(&old_files);
    buf_close(&bundle);
    return chdir("/") + directory_clear(&(struct job){0}, root, false) + rmdir(root);
}

static void to_bundle(void *ctx, const void *bytes, size_t len)
{
    buf_append(ctx, bytes, len);
}

static size_t from_bundle(void *ctx, void *bytes, size_t max)
{
    (void)ctx;
    max = max < bundle.len - bundle_at ? max : bundle.len - bundle_at;
    if (max == 0)
        io.err = ERR_CONN;
    else
        memcpy(bytes, bundle.bytes + bundle_at, max);
    bundle_at += max;
    return max;
}

static int pack(void)
{
    io.err = 0;
    buf_clear(&bundle);
    return bundle_write(&io, &primary, &old_files, to_bundle, &bundle, &(struct bundle_summary){.system_id = NEW_ID});
}

static int unpack(bool build)
{
    struct bundle_summary summary = {0};

    io.err = 0;
    bundle_at = 0;
    if (bundle_read(&io, &standby, build, from_bundle, NULL, &summary) == 0)
        assert_int_equal(summary.system_id, NEW_ID);
    return io.err;
}

static void test_standby_links_its_own_files(void **state)
{
    struct stat st;

    (void)state;
    assert_int_equal(pack() + unpack(true), 0);
    assert_true(bundle.len < 2 * BUNDLE_CHUNK);
    assert_int_equal(chdir("standby/data.upgrade"), 0);
    assert_true(same_file("../data" OLD_TABLE, "../space/PG_17_2/5/200"));
    assert_true(same_file("../data" OLD_TABLE ".1", "data" NEW_TABLE ".1"));
    assert_true(same_file("../data" OLD_TABLE "_vm", "data" NEW_TABLE "_vm"));
    assert_true(stat("data" NEW_SEGMENT, &st) == 0 && st.st_size == 1 << 20);
    assert_true(exists("data/base/5/300_init") && exists("data/pg_replslot"));
    assert_false(exists("data/base/5/300") || exists("data/pg_replslot/slot") || exists("data/postgresql.conf"));
}

static void test_check_1(void **state)
{
    struct pg_control control = {.state = PG_CONTROL_SHUTDOWN_IN_RECOVERY, .system_id = OLD_ID, .checkpoint_lsn = 64};

    (void)state;
    assert_int_equal(bundle_check_stop(&io, &control, false, OLD_ID, 64), 0);
    assert_int_equal(bundle_check_stop(&io, &control, false, OLD_ID, 72), ERR_REJECTED);
    assert_int_equal(bundle_check_stop(&io, &control, false, OLD_ID, 56), ERR_REJECTED);
    assert_int_equal(bundle_check_stop(&io, &control, false, NEW_ID, 64), ERR_REJECTED);
    assert_int_equal(bundle_check_stop(&io, &control, true, OLD_ID, 64), ERR_REJECTED);
    control.state = PG_CONTROL_IN_ARCHIVE_RECOVERY;
    assert_int_equal(bundle_check_stop(&io, &control, false, OLD_ID, 64), ERR_REJECTED);
}

/* Any other time counts, since the clock may have been set back. */
static void test_check_2(void **state)
{
    static const struct timespec times[] = {{1001, 0}, {1000, 1}, {999, 0}};

    (void)state;
    for (size_t i = 0; i < sizeof(times) / sizeof(times[0]); i++) {
        assert_int_equal(utimensat(AT_FDCWD, NEW NEW_TABLE ".1", (struct timespec[]){times[i], times[i]}, 0), 0);
        assert_int_equal(pack(), ERR_REJECTED);
        assert_int_equal(unpack(false), ERR_CONN);
    }
    put_page(NEW NEW_TABLE ".1", 1, 1);
    assert_int_equal(pack(), 0);
    put_page("primary/data" OLD_TABLE ".2", 0, 1);
    assert_int_equal(link("primary/data" OLD_TABLE ".2", NEW NEW_TABLE ".2"), 0);
    assert_int_equal(pack(), ERR_REJECTED);
}

static void test_check_3(void **state)
{
    const char *last = "standby/data" OLD_TABLE ".1";

    (void)state;
    assert_int_equal(pack(), 0);
    put_page(last, 2, 0);
    assert_int_equal(unpack(false), 0);
    put_page(last, 2, 1);
    assert_int_equal(unpack(false), ERR_REJECTED);
    assert_int_equal(truncate(last, PAGE), 0);
    assert_int_equal(unpack(false), ERR_REJECTED);
    put_page(last, 1, 1);
    assert_int_equal(truncate("standby/data" OLD_TABLE, PAGE), 0);
    assert_int_equal(unpack(false), ERR_REJECTED);
    assert_int_equal(unlink("standby/data" OLD_TABLE), 0);
    assert_int_equal(unpack(false), ERR_IO);
}

static void test_any_damage_is_noticed(void **state)
{
    size_t len;

    (void)state;
    assert_int_equal(truncate(NEW NEW_SEGMENT, 3) + pack(), 0);
    len = bundle.len;
    for (size_t i = 0; i < len; i++) {
        bundle.bytes[i] ^= 1;
        assert_int_not_equal(unpack(false), 0);
        bundle.bytes[i] ^= 1;
        bundle.len = i;
        assert_int_equal(unpack(false), ERR_CONN);
        bundle.len = len;
    }
}

static void test_paths_stay_in_the_new_data(void **state)
{
    static const char *const paths[] = {
        "", "/tmp/x", "../x", "base/../../x", "postgresql.auto.conf", "based", "pg_tblspc/7/PG_15_1/5/1"};

    (void)state;
    for (size_t i = 0; i < sizeof(paths) / sizeof(paths[0]); i++) {
        buf_clear(&bundle);
        buf_u32(&bundle, (uint32_t)(25 + strlen(paths[i])));
        buf_u8(&bundle, RECORD_FILE);
        buf_str(&bundle, paths[i]);
        buf_append(&bundle, (uint8_t[20]){0}, 20);
        assert_int_equal(unpack(true), ERR_CORRUPT);
        assert_non_null(strstr(io.errmsg, "outside"));
    }
}

static void expect_version(unsigned major)
{
    assert_false(upgrade_unresolved(primary.data));
    assert_false(major == 17 && exists(NEW "/global/pg_control"));
    assert_int_equal(upgrade_discard(&io, primary.data), 0);
    assert_int_equal(data_major(primary.data), major);
    assert_true(exists("primary/data/global/pg_control") && same_file("primary/data/pg_wal", "primary/wal"));
    assert_int_equal(exists("primary/data" OLD_SEGMENT) + exists("primary/data" OLD_TABLE), major == 15 ? 2 : 0);
    assert_int_equal(exists("primary/data" NEW_SEGMENT) + exists("primary/data" NEW_TABLE), major == 17 ? 2 : 0);
    assert_int_equal(directory_empty("primary/wal/archive_status"), major == 17);
    assert_true(exists("primary/space/PG_14_0/of_another_cluster"));
    assert_false(exists(primary.work) || exists("primary/wal/pgquorum.old"));
}

static void test_only_the_committed_directory_is_used(void **state)
{
    (void)state;
    assert_int_equal(upgrade_complete(&io, &primary, NEW_ID), 0);
    assert_int_equal(upgrade_begin(&(struct job){0}, &primary, 17), ERR_REJECTED);
    assert_int_equal(upgrade_discard(&(struct job){0}, primary.data), ERR_BUSY);
    assert_int_equal(upgrade_resolve(&io, primary.data, OLD_ID), 0);
    expect_version(15);
}

static void test_incomplete_directory_is_never_used(void **state)
{
    (void)state;
    assert_int_equal(upgrade_resolve(&io, primary.data, 0), 0);
    expect_version(15);
}

static void test_directory_without_a_marker_is_only_discarded(void **state)
{
    (void)state;
    assert_int_equal(unlink("standby/data.upgrade/unresolved") + upgrade_resolve(&io, standby.data, NEW_ID), 0);
    assert_true(upgrade_resolved(standby.data));
    assert_int_equal(upgrade_discard(&io, standby.data), 0);
    assert_true(exists("standby/data" OLD_TABLE) && !exists(standby.work));
}

static void test_outcome_survives_a_crash_at_any_step(void **state)
{
    for (uint64_t id = OLD_ID; id <= NEW_ID; id += NEW_ID - OLD_ID) {
        int status = -1;

        for (unsigned steps = 1; status != 0; steps++) {
            assert_int_equal(upgrade_complete(&io, &primary, NEW_ID), 0);
            if (fork() == 0) {
                crash_in = steps;
                _exit(upgrade_resolve(&io, primary.data, id) != 0 || upgrade_discard(&io, primary.data) != 0);
            }
            wait(&status);
            assert_int_not_equal(WEXITSTATUS(status), 1);
            assert_int_equal(upgrade_resolve(&io, primary.data, id), 0);
            expect_version((unsigned)id);
            assert_int_equal(teardown(state) + setup(state), 0);
        }
    }
}

static void test_linked_wal_survives_repeated_attempts(void **state)
{
    struct stat st;

    (void)state;
    assert_int_equal(upgrade_complete(&io, &primary, NEW_ID), 0);
    for (unsigned i = 0; i < 4; i++) {
        assert_int_equal(upgrade_resolve(&io, primary.data, NEW_ID), 0);
        assert_true(stat("primary/data" NEW_SEGMENT, &st) == 0 && st.st_size == 1 << 20);
        assert_int_equal(rename("primary/data.upgrade/resolved", "primary/data.upgrade/unresolved"), 0);
    }
}

static void test_marker_of_removed_data_is_resolved(void **state)
{
    (void)state;
    assert_int_equal(truncate("standby/data/PG_VERSION", 0), 0);
    assert_int_not_equal(upgrade_resolve(&(struct job){0}, standby.data, NEW_ID), 0);
    assert_int_equal(directory_clear(&io, standby.data, false) + upgrade_resolve(&io, standby.data, NEW_ID), 0);
    assert_false(upgrade_unresolved(standby.data));
}

static void test_only_removed_data_is_abandoned(void **state)
{
    (void)state;
    assert_int_not_equal(upgrade_abandon(&(struct job){0}, standby.data), 0);
    assert_true(upgrade_unresolved(standby.data));
    assert_int_equal(directory_clear(&io, standby.data, false) + upgrade_abandon(&io, standby.data), 0);
    assert_false(has_file(standby.work, "."));
}

static void test_cancel_ends_what_a_job_has_started(void **state)
{
    int status;

    (void)state;
    if (fork() == 0) {
        if (upgrade_hold(&io, &primary) == 0 && fork() == 0)
            execlp("sleep", "sleep", "5", (char *)NULL);
        _exit(0);
    }
    wait(&status);
    assert_true(upgrade_is_held(primary.data));
    assert_int_equal(upgrade_resolve(&io, primary.data, OLD_ID), 0);
    assert_false(upgrade_is_held(primary.data));
    expect_version(15);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_standby_links_its_own_files, setup, teardown),
        cmocka_unit_test(test_check_1),
        cmocka_unit_test_setup_teardown(test_check_2, setup, teardown),
        cmocka_unit_test_setup_teardown(test_check_3, setup, teardown),
        cmocka_unit_test_setup_teardown(test_any_damage_is_noticed, setup, teardown),
        cmocka_unit_test_setup_teardown(test_paths_stay_in_the_new_data, setup, teardown),
        cmocka_unit_test_setup_teardown(test_only_the_committed_directory_is_used, setup, teardown),
        cmocka_unit_test_setup_teardown(test_incomplete_directory_is_never_used, setup, teardown),
        cmocka_unit_test_setup_teardown(test_directory_without_a_marker_is_only_discarded, setup, teardown),
        cmocka_unit_test_setup_teardown(test_outcome_survives_a_crash_at_any_step, setup, teardown),
        cmocka_unit_test_setup_teardown(test_linked_wal_survives_repeated_attempts, setup, teardown),
        cmocka_unit_test_setup_teardown(test_marker_of_removed_data_is_resolved, setup, teardown),
        cmocka_unit_test_setup_teardown(test_only_removed_data_is_abandoned, setup, teardown),
        cmocka_unit_test_setup_teardown(test_cancel_ends_what_a_job_has_started, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
