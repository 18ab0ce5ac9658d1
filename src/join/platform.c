/* Reads the host's architecture and its versions of glibc and ICU, which `join` compares with a member's. A physical
 * standby needs the same data layout and sort order as its primary. */
#include "pgquorum/join/join_protocol.h"

#include <fcntl.h>
#include <gnu/libc-version.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/utsname.h>
#include <unistd.h>

/* The names of the libraries that a program needs are near the start of its file. */
enum { PROGRAM_HEAD_LEN = 2 << 20 };

static int open_postgres(const char *bin_dir)
{
    const char *directories = bin_dir != NULL ? bin_dir : getenv("PATH");
    char path[PATH_MAX];
    int fd = -1;

    while (fd < 0 && directories != NULL && directories[0] != 0) {
        size_t len = strcspn(directories, bin_dir != NULL ? "" : ":");

        snprintf(path, sizeof(path), "%.*s/postgres", (int)len, directories);
        fd = open(path, O_RDONLY | O_CLOEXEC);
        directories += len + (directories[len] != 0);
    }
    return fd;
}

/* ICU's major version, which is in the library's name; 0 without ICU. */
static long icu_version(const char *bin_dir)
{
    static const char library[] = "libicui18n.so.";
    char *head = calloc(1, PROGRAM_HEAD_LEN + 1);
    int fd = open_postgres(bin_dir);
    ssize_t len = head != NULL && fd >= 0 ? read(fd, head, PROGRAM_HEAD_LEN) : 0;
    const char *found = len > 0 ? memmem(head, (size_t)len, library, strlen(library)) : NULL;
    long version = found != NULL ? strtol(found + strlen(library), NULL, 10) : 0;

    if (fd >= 0)
        close(fd);
    free(head);
    return version;
}

json_t *join_platform(const char *bin_dir)
{
    long icu = icu_version(bin_dir);
    struct utsname host = {0};

    uname(&host);
    return json_pack("{s:s, s:s, s:o*}", "architecture", host.machine, "glibc", gnu_get_libc_version(), "icu",
                     icu > 0 ? json_sprintf("%ld", icu) : NULL);
}
