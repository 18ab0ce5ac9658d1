/* What this host offers PostgreSQL, as far as the kernel tells. `root` is the directory with proc and sys: "", except
 * in tests. */
#ifndef PGQUORUM_CLI_SETUP_HARDWARE_H
#define PGQUORUM_CLI_SETUP_HARDWARE_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

struct hardware_disk {
    uint64_t size_mb, free_mb;
    bool in_memory;
    dev_t device;
};

enum disk_kind {
    DISK_SOLID,
    DISK_ROTATING,
    DISK_VIRTUAL, /* it claims to rotate, as most virtual disks do whatever stores them */
    DISK_UNKNOWN, /* the file system has no single device, as with ZFS, Btrfs and NFS */
};

/* The file system of a directory, which need not exist yet. */
struct hardware_disk hardware_disk(const char *directory);
enum disk_kind hardware_disk_kind(const char *root, dev_t device);
bool hardware_disk_is_card(const char *root, dev_t device); /* an SD card, or eMMC */
/* Both lower an amount to the limits of this process's control groups. A fraction of a core counts as a whole one. */
uint64_t hardware_limit_memory(const char *root, uint64_t bytes);
uint64_t hardware_limit_cores(const char *root, uint64_t cores);
/* The cores on which this process may run, within those limits. At least one. */
unsigned hardware_cores(void);

#endif
