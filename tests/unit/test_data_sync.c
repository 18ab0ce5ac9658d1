/* A base backup or rewind is complete only when its data directory, WAL and tablespaces are synced (S128). */

#include "os/data_sync.h"
#include "os/fs.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

static char root[PG_PATH_LEN];
static struct buf calls = {.max = 1 << 16};
static const char *failing;   /* the path whose sync fails; NULL none */
static struct job *to_cancel; /* at the next sync; NULL none */

/* NOLINTNEXTLINE(bugprone-reserved-identifier): the linker's names */
int __wrap_fsync(int fd), __wrap_syncfs(int fd);

static int record(const char *call, int fd)
{
    char link[64], path[PG_PATH_LEN];
    const char *name = path + strlen(root) + 1;

    snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
    real_path(link, path);
    buf_printf(&calls, "%s %s;", call, name);
    if (to_cancel != NULL)
        to_cancel->canceled = true;
    errno = EIO;
    return failing != NULL && strcmp(name, failing) == 0 ? -1 : 0;
}

int __wrap_fsync(int fd)
{
    return record("fsync", fd);
}

int __wrap_syncfs(int fd)
{
    return record("syncfs", fd);
}

static int make_data(void **state)
{
    static const char *const directories[] = {"data", "data/pg_tblspc", "wal", "space", "space/1"};
    char name[] = "/tmp/pgquorum-sync-XXXXXX";

    (void)state;
    assert_non_null(mkdtemp(name));
    real_path(name, root);
    assert_int_equal(chdir(root), 0);
    for (size_t i = 0; i < sizeof(directories) / sizeof(directories[0]); i++)
        assert_int_equal(mkdir(directories[i], 0700), 0);
    assert_int_equal(mknod("space/1/table", S_IFREG | 0600, 0), 0);
    assert_int_equal(symlink("../wal", "data/pg_wal"), 0);
    assert_int_equal(symlink("../../space", "data/pg_tblspc/16384"), 0);
    failing = NULL;
    to_cancel = NULL;
    buf_clear(&calls);
    return 0;
}

static int remove_data(void **state)
{
    (void)state;
    return directory_unlink(&(struct job){0}, root);
}

static void test_each_file_system(void **state)
{
    (void)state;
    assert_int_equal(data_sync(&(struct job){0}, "data", true), 0);
    assert_string_equal(buf_cstr(&calls), "syncfs data;syncfs wal;syncfs space;");
    failing = "space";
    assert_int_equal(data_sync(&(struct job){0}, "data", true), ERR_IO);
}

static void test_each_file(void **state)
{
    (void)state;
    assert_int_equal(data_sync(&(struct job){0}, "data", false), 0);
    assert_string_equal(buf_cstr(&calls),
                        "fsync data/pg_tblspc;fsync data;fsync wal;fsync space/1/table;fsync space/1;fsync space;");
    failing = "space/1/table";
    assert_int_equal(data_sync(&(struct job){0}, "data", false), ERR_IO);
}

static void test_a_canceled_sync_fails_before_the_next_file(void **state)
{
    static struct job job;

    (void)state;
    to_cancel = &job;
    assert_int_equal(data_sync(&job, "data", false), ERR_CANCELED);
    assert_null(strstr(buf_cstr(&calls), "table"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_each_file_system, make_data, remove_data),
        cmocka_unit_test_setup_teardown(test_each_file, make_data, remove_data),
        cmocka_unit_test_setup_teardown(test_a_canceled_sync_fails_before_the_next_file, make_data, remove_data),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
