/* Reads a watchdog's properties without opening the device, since opening starts it. */
#include "pgquorum/watchdog.h"

#include <fcntl.h>
#include <linux/major.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

enum { TEXT_LEN = 32 };

static const char *attribute(int directory, const char *name, char text[TEXT_LEN])
{
    int fd = openat(directory, name, O_RDONLY | O_CLOEXEC);
    ssize_t len = fd >= 0 ? read(fd, text, TEXT_LEN - 1) : 0;

    if (fd >= 0)
        close(fd);
    text[len > 0 ? len : 0] = 0;
    return text;
}

void watchdog_sysfs_read(const char *directory, struct watchdog_traits *ret)
{
    int fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    char text[TEXT_LEN];

    if (fd < 0)
        return;
    ret->nowayout = attribute(fd, "nowayout", text)[0] == '1';
    ret->running = strcmp(attribute(fd, "state", text), "active\n") == 0;
    ret->shortest_s = (int)strtol(attribute(fd, "min_timeout", text), NULL, 10);
    close(fd);
}

void watchdog_inspect(const char *device, struct watchdog_traits *ret)
{
    char directory[64] = "/sys/class/watchdog/watchdog0"; /* /dev/watchdog is a second name of the first device */
    struct stat st;

    *ret = (struct watchdog_traits){0};
    if (stat(device, &st) != 0)
        return;
    ret->present = true;
    ret->writable = access(device, W_OK) == 0;
    if (!S_ISCHR(st.st_mode))
        return;
    if (major(st.st_rdev) != MISC_MAJOR)
        snprintf(directory, sizeof(directory), "/sys/dev/char/%u:%u", major(st.st_rdev), minor(st.st_rdev));
    watchdog_sysfs_read(directory, ret);
}
