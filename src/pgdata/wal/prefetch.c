#include "prefetch.h"

#include "os/fs.h"
#include "os/job.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/text.h"

#include <fcntl.h>
#include <libgen.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { ROUNDS = 200, ROUND_US = 5 * 1000, COMMAND_LINE_LEN = 8192 };

/* Whether this is the absolute path of the directory, or of a file in it. */
static bool names_directory(const char *argument, const char *wal_dir)
{
    char path[PG_PATH_LEN];

    snprintf(path, sizeof(path), "%s", argument);
    return path[0] == '/' && (same_file(path, wal_dir) || same_file(dirname(path), wal_dir));
}

/* Such a process has left its parent and its session, so only its arguments identify it. Between its fork and its exec
 * it still has those of the fetch. */
static bool prefetches_into(long pid, const char *wal_dir)
{
    char path[64], line[COMMAND_LINE_LEN] = "";
    fd_auto fd = -1;
    bool fetches = false;
    ssize_t len;

    snprintf(path, sizeof(path), "/proc/%ld/cmdline", pid);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    len = fd >= 0 ? read(fd, line, sizeof(line) - 1) : 0;
    for (ssize_t at = 0; at < len; at += (ssize_t)strlen(line + at) + 1) {
        if (fetches && names_directory(line + at, wal_dir))
            return true;
        fetches = fetches || same_text(line + at, "wal-prefetch") || same_text(line + at, "wal-fetch");
    }
    return false;
}

static bool kill_prefetchers(const char *wal_dir)
{
    dir_auto *proc = opendir("/proc");
    bool found = false;

    for (const char *name = directory_next(proc); name != NULL; name = directory_next(proc)) {
        long pid = strtol(name, NULL, 10);

        if (pid > 0 && prefetches_into(pid, wal_dir) && kill((pid_t)pid, SIGKILL) == 0)
            found = true;
    }
    return found;
}

static void remove_cache(const char *wal_dir, const char *name)
{
    char cache[PG_PATH_LEN];
    struct job ignored = {0};
    struct stat file;

    if (lstat(path_join(cache, wal_dir, name), &file) == 0 && S_ISDIR(file.st_mode))
        (void)directory_unlink(&ignored, cache);
}

void prefetch_end(const char *wal_dir)
{
    unsigned quiet = 0;

    /* One round can miss a process that forks or execs meanwhile. */
    for (unsigned round = 0; round < ROUNDS && quiet < 2; round++) {
        quiet = kill_prefetchers(wal_dir) ? 0 : quiet + 1;
        usleep(ROUND_US);
    }
    remove_cache(wal_dir, ".wal-e");
    remove_cache(wal_dir, ".wal-g");
}
