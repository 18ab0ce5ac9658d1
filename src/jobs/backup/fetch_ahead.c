#include "fetch_ahead.h"

#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    MEMORY_MAX = 64 << 20, /* for files that the reader has yet to take */
    AHEAD_NICE = 10
}; /* a live server may share the processors */

/* ---- one file ---- */

/* pgBackRest inherits the descriptor. */
bool archive_get_segment(struct pgbackrest *b, const char *place, const char *name, int fd)
{
    char path[64], option[PG_PATH_LEN + 16];
    fd_auto inherited = dup(fd);

    snprintf(option, sizeof(option), "--pg1-path=%s", place);
    snprintf(path, sizeof(path), "/proc/self/fd/%d", inherited);
    return pgbackrest_run(b, (const char *[]){"archive-get", option, name, path, NULL}, NULL);
}

bool archive_get_text(struct pgbackrest *b, const char *place, const char *name, int fd)
{
    buf_auto text = {.max = FILE_LEN_MAX};
    char path[PG_PATH_LEN];

    if (!pgbackrest_run(b, (const char *[]){"repo-get", path_join(path, place, name), NULL}, &text))
        return false;
    if (text.failed || write_all(fd, text.bytes, text.len) != 0) {
        errmsg_set(b->errmsg, "it is too large");
        return false;
    }
    return true;
}

static char *part_path(const struct fetch_ahead *p, const char *name, char ret[PG_PATH_LEN])
{
    text_append(path_join(ret, p->directory, name), PG_PATH_LEN, FETCH_PART);
    return ret;
}

/* A process of an interrupted job may still have the former file of that name open. */
static int create_part(const struct fetch_ahead *p, const char *name)
{
    char path[PG_PATH_LEN];
    int fd;

    (void)unlink(part_path(p, name, path));
    fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    (void)flock(fd, LOCK_EX | LOCK_NB);
    return fd;
}

/* This is the child process. The file is synced, since a replay may use it after a power cut. */
static bool fill(const struct fetch_ahead *p, const struct fetch_child *child, int fd)
{
    char part[PG_PATH_LEN], whole[PG_PATH_LEN];
    struct pgbackrest silent = *p->repository;

    silent.progress = NULL;
    if (!p->get(&silent, p->place, child->name, fd))
        return false;
    if (child->memory_fd >= 0)
        return true;
    return fdatasync(fd) == 0 &&
           rename(part_path(p, child->name, part), path_join(whole, p->directory, child->name)) == 0;
}

/* ---- the children ---- */

/* Of the children's files in memory or in the directory, and of one more. */
static uint64_t bytes_with_another(const struct fetch_ahead *p, bool in_memory)
{
    uint64_t bytes = p->file_bytes;

    EACH_OF(p->children, LENGTH_OF(p->children), child) {
        if (child->pid != 0 && (child->memory_fd >= 0) == in_memory)
            bytes += p->file_bytes;
    }
    return bytes;
}

static bool fits_directory(const struct fetch_ahead *p)
{
    return p->directory != NULL && disk_has_room(p->directory, p->spare_bytes + bytes_with_another(p, false));
}

static bool fits_memory(const struct fetch_ahead *p)
{
    return !p->needs_directory && bytes_with_another(p, true) <= MEMORY_MAX;
}

/* Returns NULL if there is no room or no process for the file. */
static struct fetch_child *start(struct fetch_ahead *p, const char *name, size_t position, bool is_ahead)
{
    struct fetch_child *child = FIND_BY(p->children, LENGTH_OF(p->children), pid, 0);
    bool in_directory = fits_directory(p);
    pid_t parent = getpid(), pid;
    int fd;

    if (child == NULL || (!in_directory && !fits_memory(p)))
        return NULL;
    fd = in_directory ? create_part(p, name) : memfd_create("wal", MFD_CLOEXEC);
    if (fd < 0)
        return NULL;
    *child = (struct fetch_child){.position = position, .memory_fd = in_directory ? -1 : fd};
    snprintf(child->name, sizeof(child->name), "%s", name);
    pid = fork();
    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (is_ahead)
            (void)setpriority(PRIO_PROCESS, 0, getpriority(PRIO_PROCESS, 0) + AHEAD_NICE);
        _exit(getppid() == parent && fill(p, child, fd) ? 0 : 1);
    }
    if (pid < 0 || in_directory) /* only the child may keep the file's lock */
        close(fd);
    if (pid < 0)
        return NULL;
    child->pid = pid;
    return child;
}

/* Waits for the child, and frees its entry. Returns its file if that is whole and in memory, or else -1. */
static int finish(struct fetch_ahead *p, struct fetch_child *child)
{
    char part[PG_PATH_LEN];
    int status = -1;

    (void)TEMP_FAILURE_RETRY(waitpid(child->pid, &status, 0));
    child->pid = 0;
    if (status == 0)
        return child->memory_fd;
    if (child->memory_fd >= 0)
        close(child->memory_fd);
    else
        (void)unlink(part_path(p, child->name, part));
    return -1;
}

static void cancel_before(struct fetch_ahead *p, size_t position)
{
    for (size_t i = 0; i < LENGTH_OF(p->children); i++) {
        struct fetch_child *child = &p->children[i];
        int fd;

        if (child->pid == 0 || child->position >= position)
            continue;
        kill(child->pid, SIGKILL);
        fd = finish(p, child);
        if (fd >= 0)
            close(fd);
    }
}

/* ---- the reader ---- */

static bool is_in_directory(const struct fetch_ahead *p, const char *name)
{
    return p->directory != NULL && has_file(p->directory, name);
}

void fetch_ahead_close(struct fetch_ahead *p)
{
    cancel_before(p, SIZE_MAX);
    json_replace(&p->waiting, NULL);
    json_replace(&p->positions, NULL);
    p->reached_nr = 0;
}

void fetch_ahead_expect(struct fetch_ahead *p, const json_t *names)
{
    fetch_ahead_close(p);
    p->waiting = json_array();
    p->positions = json_object();
    EACH_ITEM(names, item) {
        const char *name = json_string_value(item);

        if (json_object_get(p->positions, name) != NULL)
            continue;
        json_add(p->positions, name, json_integer((json_int_t)json_array_size(p->waiting)));
        json_array_append(p->waiting, item);
    }
}

/* The distance grows with the files that were read, so a reader that stops early has wasted few fetches. */
void fetch_ahead_reached(struct fetch_ahead *p, const char *name)
{
    size_t position = member_count(p->positions, name), ahead;

    if (json_object_get(p->positions, name) == NULL)
        return;
    p->reached_nr++;
    ahead = MIN(3 * p->reached_nr, FETCH_AHEAD_MAX);
    cancel_before(p, position);
    json_array_set(p->waiting, position, json_null());
    for (size_t next = position + 1; next <= position + ahead; next++) {
        const char *wanted = json_string_value(json_array_get(p->waiting, next));

        if (wanted == NULL || is_in_directory(p, wanted))
            continue;
        if (start(p, wanted, next, true) == NULL)
            return;
        json_array_set(p->waiting, next, json_null());
    }
}

static int fetch_into_memory(struct fetch_ahead *p, const char *name)
{
    int fd = memfd_create("wal", MFD_CLOEXEC);

    if (fd < 0) {
        errmsg_set(p->repository->errmsg, "cannot create a file in memory: %s", strerror(errno));
        return -1;
    }
    if (p->get(p->repository, p->place, name, fd))
        return fd;
    close(fd);
    return -1;
}

int fetch_ahead_open(struct fetch_ahead *p, const char *name)
{
    struct fetch_child *child =
        FIRST_OF(p->children, LENGTH_OF(p->children), c, c->pid != 0 && same_text(c->name, name));
    char path[PG_PATH_LEN];
    int fd = -1;

    if (child == NULL && !is_in_directory(p, name) && fits_directory(p))
        child = start(p, name, member_count(p->positions, name), false);
    fetch_ahead_reached(p, name);
    if (child != NULL)
        fd = finish(p, child);
    if (fd < 0 && p->directory != NULL)
        fd = open(path_join(path, p->directory, name), O_RDONLY | O_CLOEXEC);
    return fd >= 0 ? fd : fetch_into_memory(p, name);
}
