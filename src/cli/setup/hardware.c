#include "hardware.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/file_head.h"

#include <glob.h>
#include <libgen.h>
#include <limits.h>
#include <linux/magic.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <sys/vfs.h>
#include <unistd.h>

enum { HEAD_LEN = 8192 };

/* The beginning of a file, or "" if it cannot be read. */
static const char *head_of(const char *directory, const char *name, char ret[HEAD_LEN])
{
    char path[PATH_MAX];

    snprintf(path, sizeof(path), "%s/%s", directory, name);
    return file_head(path, ret, HEAD_LEN) ? ret : "";
}

/* ---- disks ---- */

struct hardware_disk hardware_disk(const char *directory)
{
    char path[PATH_MAX], *at = path;
    struct statfs fs = {0};
    struct stat st = {0};

    snprintf(path, sizeof(path), "%s", directory);
    while ((statfs(at, &fs) != 0 || stat(at, &st) != 0) && strlen(at) > 1)
        at = dirname(at);
    return (struct hardware_disk){.size_mb = fs.f_blocks * (uint64_t)fs.f_frsize >> 20,
                                  .free_mb = fs.f_bavail * (uint64_t)fs.f_frsize >> 20,
                                  .in_memory = fs.f_type == TMPFS_MAGIC,
                                  .device = st.st_dev};
}

/* Only x86 processors tell of a hypervisor. Elsewhere its devices give it away. */
static bool is_virtual_machine(const char *root)
{
    char text[HEAD_LEN], pattern[PATH_MAX];
    glob_t devices;
    bool found;

    snprintf(pattern, sizeof(pattern), "%s/sys/bus/{virtio,vmbus,xen}/devices/*", root);
    found = glob(pattern, GLOB_BRACE, NULL, &devices) == 0;
    globfree(&devices);
    return found || strstr(head_of(root, "proc/cpuinfo", text), " hypervisor") != NULL;
}

enum disk_kind hardware_disk_kind(const char *root, dev_t device)
{
    char directory[PATH_MAX / 2], text[HEAD_LEN];
    const char *rotational;

    snprintf(directory, sizeof(directory), "%s/sys/dev/block/%u:%u", root, major(device), minor(device));
    rotational = head_of(directory, "queue/rotational", text);
    if (rotational[0] == '\0') /* a partition lies in the directory of its disk */
        rotational = head_of(directory, "../queue/rotational", text);
    if (rotational[0] == '\0')
        return DISK_UNKNOWN;
    if (rotational[0] == '0')
        return DISK_SOLID;
    return is_virtual_machine(root) ? DISK_VIRTUAL : DISK_ROTATING;
}

bool hardware_disk_is_card(const char *root, dev_t device)
{
    char directory[PATH_MAX / 2], text[HEAD_LEN];

    snprintf(directory, sizeof(directory), "%s/sys/dev/block/%u:%u", root, major(device), minor(device));
    return strstr(head_of(directory, "uevent", text), "DEVNAME=mmcblk") != NULL;
}

/* ---- control groups ---- */

struct controller {
    const char *label; /* in /proc/self/cgroup */
    const char *mount; /* below /sys/fs/cgroup */
    const char *limit;
    const char *period; /* the file whose last number divides the limit; NULL none */
};

/* Version 2, and then version 1. */
static const struct controller memory_controllers[] = {
    {"0::", "", "memory.max", NULL},
    {":memory:", "/memory", "memory.limit_in_bytes", NULL},
};
static const struct controller cpu_controllers[] = {
    {"0::", "", "cpu.max", "cpu.max"},
    {":cpu,cpuacct:", "/cpu", "cpu.cfs_quota_us", "cpu.cfs_period_us"},
    {":cpu:", "/cpu", "cpu.cfs_quota_us", "cpu.cfs_period_us"},
};

/* UINT64_MAX if the group has none, which its file shows as "max" or -1. */
static uint64_t limit_of(const struct controller *controller, const char *directory)
{
    char text[HEAD_LEN];
    long long limit = strtoll(head_of(directory, controller->limit, text), NULL, 10), period = 1;

    if (controller->period != NULL) {
        const char *numbers = head_of(directory, controller->period, text), *last = strrchr(numbers, ' ');

        period = strtoll(last != NULL ? last : numbers, NULL, 10);
    }
    return limit > 0 && period > 0 ? howmany((uint64_t)limit, (uint64_t)period) : UINT64_MAX;
}

/* Lowers `amount` to the limits of this process's group, and of those above it. */
static uint64_t within_groups(const char *root, const struct controller *controller, uint64_t amount)
{
    char text[HEAD_LEN], group[PATH_MAX / 4], directory[PATH_MAX / 2];
    const char *at = strstr(head_of(root, "proc/self/cgroup", text), controller->label);

    if (at == NULL)
        return amount;
    at += strlen(controller->label);
    snprintf(group, sizeof(group), "%.*s/", (int)strcspn(at, "\n"), at);
    for (char *slash = strrchr(group, '/'); slash != NULL; slash = strrchr(group, '/')) {
        uint64_t limit;

        *slash = '\0';
        snprintf(directory, sizeof(directory), "%s/sys/fs/cgroup%s%s", root, controller->mount, group);
        limit = limit_of(controller, directory);
        amount = MIN(amount, limit);
    }
    return amount;
}

uint64_t hardware_limit_memory(const char *root, uint64_t bytes)
{
    EACH_OF(memory_controllers, LENGTH_OF(memory_controllers), controller)
        bytes = within_groups(root, controller, bytes);
    return bytes;
}

uint64_t hardware_limit_cores(const char *root, uint64_t cores)
{
    EACH_OF(cpu_controllers, LENGTH_OF(cpu_controllers), controller)
        cores = within_groups(root, controller, cores);
    return cores;
}

unsigned hardware_cores(void)
{
    cpu_set_t allowed;
    long cores =
        sched_getaffinity(0, sizeof(allowed), &allowed) == 0 ? CPU_COUNT(&allowed) : sysconf(_SC_NPROCESSORS_ONLN);

    return (unsigned)hardware_limit_cores("", (uint64_t)MAX(cores, 1));
}
