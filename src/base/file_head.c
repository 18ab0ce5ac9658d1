#include "pgquorum/file_head.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

bool file_head(const char *path, char *ret, size_t len)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    ssize_t n = fd >= 0 ? read(fd, ret, len - 1) : -1;

    if (fd >= 0)
        close(fd);
    ret[n > 0 ? n : 0] = '\0';
    return n >= 0;
}

unsigned data_major(const char *data_dir)
{
    char path[PATH_MAX], text[16];

    snprintf(path, sizeof(path), "%s%sPG_VERSION", data_dir, data_dir[0] != '\0' ? "/" : "");
    (void)file_head(path, text, sizeof(text));
    return (unsigned)strtoul(text, NULL, 10);
}
