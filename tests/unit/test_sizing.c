/* What `init` chooses for hosts that this machine is not. tests/cluster/setup/test_sizing.py runs it on real ones. */

#include "cli/setup/hardware.h"
#include "cli/setup/sizing.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <ftw.h>
#include <limits.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include <cmocka.h>

#define GB(n) (UINT64_C(1024) * (n))

static char root[64];

static int make_root(void **state)
{
    (void)state;
    snprintf(root, sizeof(root), "/tmp/pgquorum-sizing-XXXXXX");
    return mkdtemp(root) == NULL;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)st;
    (void)type;
    (void)walk;
    return remove(path);
}

static int remove_root(void **state)
{
    (void)state;
    return nftw(root, remove_entry, 16, FTW_DEPTH | FTW_PHYS);
}

/* Creates the directories above the name. */
static const char *place(const char *name, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s/%s", root, name);
    for (char *slash = strchr(ret + strlen(root), '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        *slash = '\0';
        (void)mkdir(ret, 0700);
        *slash = '/';
    }
    return ret;
}

static void put(const char *name, const char *text)
{
    char path[PATH_MAX];
    FILE *file = fopen(place(name, path), "we");

    assert_non_null(file);
    fprintf(file, "%s\n", text);
    fclose(file);
}

static void the_wal_follows_the_disk(void **state)
{
    (void)state;
    assert_int_equal(sizing_wal_mb(0), 128);
    assert_int_equal(sizing_wal_mb(GB(3)), 384);
    assert_int_equal(sizing_wal_mb(GB(8)), GB(1));
    assert_int_equal(sizing_wal_mb(GB(39)), GB(1));
    assert_int_equal(sizing_wal_mb(GB(100)), GB(5));
    assert_int_equal(sizing_wal_mb(GB(2000)), GB(8));
    assert_int_equal(sizing_slot_mb(0), 256);
    assert_int_equal(sizing_slot_mb(GB(3)), 768);
    assert_int_equal(sizing_slot_mb(GB(100)), GB(25));
    assert_int_equal(sizing_slot_mb(GB(2000)), GB(100));
}

/* A standby can hold twice max_wal_size, beside what a slot keeps. */
static void half_of_any_disk_is_left_for_data(void **state)
{
    (void)state;
    for (uint64_t free_mb = GB(1); free_mb < GB(1000); free_mb += 50)
        assert_true(2 * sizing_wal_mb(free_mb) + sizing_slot_mb(free_mb) <= free_mb / 2);
}

static void assert_workers(unsigned cores, const char *all, const char *parallel, const char *per_statement)
{
    json_auto_t *chosen = sizing_workers(cores);

    assert_string_equal(member_text(chosen, "max_worker_processes"), all);
    assert_string_equal(member_text(chosen, "max_parallel_workers"), parallel);
    assert_string_equal(member_text(chosen, "max_parallel_workers_per_gather"), per_statement);
    assert_string_equal(member_text(chosen, "max_parallel_maintenance_workers"), per_statement);
}

static void the_workers_follow_the_cores(void **state)
{
    (void)state;
    assert_workers(1, "9", "1", "0");
    assert_workers(4, "12", "4", "2");
    assert_workers(256, "72", "64", "4");
}

static void only_a_real_disk_is_believed_to_rotate(void **state)
{
    char path[PATH_MAX];

    (void)state;
    put("proc/cpuinfo", "flags : fpu sse");
    put("sys/devices/sda/queue/rotational", "1");
    put("sys/devices/sda/sda1/partition", "1");
    assert_int_equal(symlink("../../devices/sda/sda1", place("sys/dev/block/8:1", path)), 0);
    put("sys/dev/block/259:0/queue/rotational", "0");
    assert_int_equal(hardware_disk_kind(root, makedev(8, 1)), DISK_ROTATING);
    assert_int_equal(hardware_disk_kind(root, makedev(259, 0)), DISK_SOLID);
    assert_int_equal(hardware_disk_kind(root, makedev(0, 40)), DISK_UNKNOWN);

    put("proc/cpuinfo", "flags : fpu sse hypervisor");
    assert_int_equal(hardware_disk_kind(root, makedev(8, 1)), DISK_VIRTUAL);
    put("proc/cpuinfo", "Features : fp asimd");
    put("sys/bus/virtio/devices/virtio0", "");
    assert_int_equal(hardware_disk_kind(root, makedev(8, 1)), DISK_VIRTUAL);
}

static void a_card_is_told_from_a_disk(void **state)
{
    (void)state;
    put("sys/dev/block/179:2/uevent", "MAJOR=179\nMINOR=2\nDEVNAME=mmcblk0p2\nDEVTYPE=partition");
    put("sys/dev/block/259:2/uevent", "MAJOR=259\nMINOR=2\nDEVNAME=nvme0n1p2\nDEVTYPE=partition");
    assert_true(hardware_disk_is_card(root, makedev(179, 2)));
    assert_false(hardware_disk_is_card(root, makedev(259, 2)));
    assert_false(hardware_disk_is_card(root, makedev(0, 40)));
}

static void the_lowest_limit_of_the_control_groups_counts(void **state)
{
    (void)state;
    assert_int_equal(hardware_limit_cores(root, 64), 64);
    put("proc/self/cgroup", "0::/pod/db");
    put("sys/fs/cgroup/pod/db/cpu.max", "max 100000");
    put("sys/fs/cgroup/pod/db/memory.max", "max");
    assert_int_equal(hardware_limit_cores(root, 64), 64);
    assert_int_equal(hardware_limit_memory(root, 9000), 9000);
    put("sys/fs/cgroup/pod/cpu.max", "250000 100000");
    put("sys/fs/cgroup/pod/memory.max", "4096");
    assert_int_equal(hardware_limit_cores(root, 64), 3);
    assert_int_equal(hardware_limit_cores(root, 2), 2);
    assert_int_equal(hardware_limit_memory(root, 9000), 4096);
}

/* A container sees its own group at the top, although its name is the host's. */
static void control_groups_of_version_1_count_too(void **state)
{
    (void)state;
    put("proc/self/cgroup", "4:memory:/docker/db\n3:cpu,cpuacct:/docker/db");
    put("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000");
    put("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1");
    put("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712");
    assert_int_equal(hardware_limit_cores(root, 64), 64);
    assert_int_equal(hardware_limit_memory(root, 9000), 9000);
    put("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "10000");
    put("sys/fs/cgroup/memory/memory.limit_in_bytes", "4096");
    assert_int_equal(hardware_limit_cores(root, 64), 1);
    assert_int_equal(hardware_limit_memory(root, 9000), 4096);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_wal_follows_the_disk),
        cmocka_unit_test(half_of_any_disk_is_left_for_data),
        cmocka_unit_test(the_workers_follow_the_cores),
        cmocka_unit_test_setup_teardown(only_a_real_disk_is_believed_to_rotate, make_root, remove_root),
        cmocka_unit_test_setup_teardown(a_card_is_told_from_a_disk, make_root, remove_root),
        cmocka_unit_test_setup_teardown(the_lowest_limit_of_the_control_groups_counts, make_root, remove_root),
        cmocka_unit_test_setup_teardown(control_groups_of_version_1_count_too, make_root, remove_root),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
