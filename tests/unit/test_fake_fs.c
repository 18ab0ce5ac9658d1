/* The disk in memory keeps its promises: what tests of crashes conclude rests on them. */
#include "fake_fs.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>

enum { SECTOR = 512 };

struct rig {
    struct fake_fs *fs;
    struct port_fs port;
};

static struct rig rig_new(void)
{
    struct rig r = {.fs = fake_fs_new()};

    r.port = fake_fs_port(r.fs);
    return r;
}

static int make(const struct rig *r, const char *name)
{
    int fd = r->port.open(r->port.ctx, name, O_RDWR | O_CREAT, 0600);

    assert_true(fd >= 0);
    return fd;
}

static void put(const struct rig *r, int fd, const char *text, uint64_t offset)
{
    assert_int_equal(r->port.pwrite(r->port.ctx, fd, text, strlen(text), offset), strlen(text));
}

/* A file with "old" in it, durably. */
static int make_durable(const struct rig *r, const char *name)
{
    int fd = make(r, name);

    put(r, fd, "old", 0);
    assert_int_equal(r->port.fdatasync(r->port.ctx, fd), 0);
    assert_int_equal(r->port.sync_dir(r->port.ctx), 0);
    return fd;
}

static void assert_holds(const struct rig *r, const char *name, const char *text)
{
    char bytes[64];
    int fd = r->port.open(r->port.ctx, name, O_RDWR, 0);
    int64_t n;

    assert_true(fd >= 0);
    n = r->port.pread(r->port.ctx, fd, bytes, sizeof bytes, 0);
    assert_int_equal(n, strlen(text));
    assert_memory_equal(bytes, text, strlen(text));
    r->port.close(r->port.ctx, fd);
}

static void test_only_synced_bytes_are_sure(void **state)
{
    struct rig r = rig_new();
    int fd = make_durable(&r, "a");

    (void)state;
    put(&r, fd, "newer", 0);
    assert_holds(&r, "a", "newer");
    fake_fs_crash(r.fs, CRASH_LOSE, 0);
    assert_holds(&r, "a", "old");
    fd = r.port.open(r.port.ctx, "a", O_RDWR, 0);
    put(&r, fd, "newer", 0);
    fake_fs_release(r.fs); /* only the process */
    assert_holds(&r, "a", "newer");
    fake_fs_crash(r.fs, CRASH_PREFIX, 2);
    assert_holds(&r, "a", "ned");
    fake_fs_free(r.fs);
}

static void test_names_wait_for_the_directory(void **state)
{
    struct rig r = rig_new();
    int fd = make_durable(&r, "a");

    (void)state;
    put(&r, fd, "new", 0);
    assert_int_equal(r.port.fdatasync(r.port.ctx, fd), 0);
    make(&r, "created");
    assert_int_equal(r.port.rename(r.port.ctx, "a", "b"), 0);
    fake_fs_crash(r.fs, CRASH_LOSE, 0);
    assert_int_equal(r.port.open(r.port.ctx, "created", O_RDWR, 0), -ENOENT);
    assert_int_equal(r.port.open(r.port.ctx, "b", O_RDWR, 0), -ENOENT);
    assert_holds(&r, "a", "new");
    assert_int_equal(r.port.unlink(r.port.ctx, "a"), 0);
    fake_fs_crash(r.fs, CRASH_LOSE, 0);
    assert_holds(&r, "a", "new");
    fake_fs_free(r.fs);
}

/* Of two sectors every combination is found after a crash, and a torn second one, too. */
static void test_any_sectors_survive(void **state)
{
    uint8_t bytes[2 * SECTOR], after[2 * SECTOR];
    unsigned seen[3][3] = {0}; /* of the first and the second: nothing, a part, all of it */

    (void)state;
    memset(bytes, 'x', sizeof bytes);
    for (uint64_t seed = 0; seed < 200; seed++) {
        struct rig r = rig_new();
        int fd = make(&r, "a");
        unsigned found[2];

        assert_int_equal(r.port.fallocate(r.port.ctx, fd, 0, sizeof bytes), 0);
        assert_int_equal(r.port.fdatasync(r.port.ctx, fd), 0);
        assert_int_equal(r.port.sync_dir(r.port.ctx), 0);
        assert_int_equal(r.port.pwrite(r.port.ctx, fd, bytes, sizeof bytes, 0), sizeof bytes);
        fake_fs_crash(r.fs, CRASH_SECTORS, seed);
        fake_fs_read_max(r.fs, SIZE_MAX);
        fd = r.port.open(r.port.ctx, "a", O_RDWR, 0);
        assert_int_equal(r.port.pread(r.port.ctx, fd, after, sizeof after, 0), sizeof after);
        for (unsigned i = 0; i < 2; i++) {
            const uint8_t *sector = after + (size_t)i * SECTOR;

            found[i] = sector[SECTOR - 1] == 'x' ? 2 : sector[0] == 'x' ? 1 : 0;
        }
        seen[found[0]][found[1]]++;
        fake_fs_free(r.fs);
    }
    for (unsigned first = 0; first < 3; first++) {
        for (unsigned second = 0; second < 3; second++)
            assert_int_equal(seen[first][second] > 0, first != 1); /* only the last one is torn */
    }
}

/* As Linux does it: a later sync that succeeds says nothing about what an earlier one has lost. */
static void test_a_failed_sync_is_not_mended(void **state)
{
    bool lost = false;

    (void)state;
    for (unsigned tries = 0; tries < 20; tries++) {
        struct rig r = rig_new();
        int fd = make_durable(&r, "a");
        size_t len;

        for (unsigned i = 0; i <= tries; i++) {
            put(&r, fd, "new", 0);
            fake_fs_fail(r.fs, FAKE_SYNC, 0, EIO);
            assert_int_equal(r.port.fdatasync(r.port.ctx, fd), -EIO);
        }
        assert_int_equal(r.port.fdatasync(r.port.ctx, fd), 0);
        assert_holds(&r, "a", "new");
        fake_fs_crash(r.fs, CRASH_KEEP, 0);
        lost = lost || fake_fs_file(r.fs, "a", &len)[2] == 'd';
        fake_fs_free(r.fs);
    }
    assert_true(lost);
}

static void test_space_ends_and_returns(void **state)
{
    struct rig r = rig_new();
    int fd = make_durable(&r, "a");

    (void)state;
    fake_fs_capacity(r.fs, fake_fs_used(r.fs) + 2);
    assert_int_equal(r.port.pwrite(r.port.ctx, fd, "12345", 5, 1), -ENOSPC);
    put(&r, fd, "1234", 1);
    assert_holds(&r, "a", "o1234");
    fake_fs_capacity(r.fs, 0);
    put(&r, fd, "place", 0); /* what is allocated can be overwritten */
    assert_int_equal(r.port.fallocate(r.port.ctx, fd, 0, 6), -ENOSPC);
    fake_fs_heal(r.fs);
    assert_int_equal(r.port.fallocate(r.port.ctx, fd, 0, 6), 0);
    fake_fs_free(r.fs);
}

/* A thousand files' worth of zeros: only what is written takes memory, and reads as if all were
 * there. */
static void test_zeros_cost_nothing(void **state)
{
    static const uint64_t far = UINT64_C(1) << 45;
    struct rig r = rig_new();
    int fd = make_durable(&r, "a");
    char bytes[4] = {'.', '.', '.', '.'};

    (void)state;
    assert_int_equal(r.port.fallocate(r.port.ctx, fd, 0, far), 0);
    assert_int_equal(r.port.fdatasync(r.port.ctx, fd), 0);
    fake_fs_crash(r.fs, CRASH_LOSE, 0);
    fd = r.port.open(r.port.ctx, "a", O_RDWR, 0);
    assert_int_equal(r.port.size(r.port.ctx, fd), far);
    assert_int_equal(r.port.pread(r.port.ctx, fd, bytes, 4, 1), 4);
    assert_memory_equal(bytes, "ld\0\0", 4);
    assert_int_equal(r.port.pread(r.port.ctx, fd, bytes, 4, far - 2), 2);
    assert_memory_equal(bytes, "\0\0\0\0", 4);
    assert_int_equal(r.port.ftruncate(r.port.ctx, fd, 1), 0);
    assert_int_equal(r.port.fallocate(r.port.ctx, fd, 0, 4), 0);
    assert_int_equal(r.port.pread(r.port.ctx, fd, bytes, 4, 0), 4);
    assert_memory_equal(bytes, "o\0\0\0", 4); /* what was cut off is zeros when it is back */
    fake_fs_free(r.fs);
}

static void test_a_wiped_disk_is_empty(void **state)
{
    struct rig r = rig_new();

    (void)state;
    make_durable(&r, "a");
    fake_fs_wipe(r.fs);
    assert_int_equal(r.port.open(r.port.ctx, "a", O_RDWR, 0), -ENOENT);
    assert_int_equal(fake_fs_used(r.fs), 0);
    make_durable(&r, "a");
    assert_holds(&r, "a", "old");
    fake_fs_free(r.fs);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_synced_bytes_are_sure),
        cmocka_unit_test(test_names_wait_for_the_directory),
        cmocka_unit_test(test_any_sectors_survive),
        cmocka_unit_test(test_a_failed_sync_is_not_mended),
        cmocka_unit_test(test_space_ends_and_returns),
        cmocka_unit_test(test_zeros_cost_nothing),
        cmocka_unit_test(test_a_wiped_disk_is_empty),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
