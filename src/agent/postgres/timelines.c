/* Numbers of timelines that this server must not take (S8).
 *
 * A promotion takes the number after the newest one for which the server finds a history file
 * (findNewestTimeLine). The replicated state reserves a number per epoch; files for all numbers
 * between the server's own timeline and the reserved one make PostgreSQL choose that. Such a file
 * holds a comment only, which PostgreSQL's parser skips. It claims no ancestor, so to a running
 * standby it says "not a child of your timeline": logged and ignored. It is copied to standbys by
 * the streaming protocol, which asks for every number in between. PostgreSQL does not archive it, since
 * there is no .ready file for it: see history_archive.c.
 *
 * A server that *starts* as a standby takes the newest number as its target without that question
 * and refuses to start if it is no child. So files above the newest real history are removed before
 * every start, and whenever something hinders a standby from following. Those below it stay:
 * standbys further behind will ask for them. */

#include "pg_internal.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    RESERVED_MAX = 10000, /* files per promotion: more is a damaged number, not a cluster's life */
    NAME_DIGITS = 8,
    PAGE_MAX = 64 << 10, /* bytes: a page of WAL begins at each multiple, however PostgreSQL was built */
};

static const char stub[] =
    "# reserved by pgquorum: this timeline belongs to another promotion or was never created\n";

static int failed(struct job *job, const char *what, const char *path)
{
    job->err = ERR_IO;
    errmsg_set(job->errmsg, "cannot %s %s: %s", what, path, strerror(errno));
    return job->err;
}

static int sync_directory(struct job *job, const char *dir)
{
    return directory_synced(dir) ? 0 : failed(job, "sync", dir);
}

/* ---- reserve ---- */

struct reserve_job {
    struct job job;
    char dir[PG_PATH_LEN + 16]; /* pg_wal */
    uint32_t from, number;      /* those from `from` to below `number` must not be taken, `number` must be */
    uint64_t replayed_lsn, end_lsn; /* of this standby: its WAL ends at end_lsn at the latest */
};

/* An interrupted write leaves the beginning of a comment: it means the same. */
static int reserve_one(struct job *job, const char *dir, uint32_t timeline)
{
    char path[PG_PATH_LEN + 64];
    int fd;

    snprintf(path, sizeof(path), "%s/%08" PRIX32 ".history", dir, timeline);
    fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return errno == EEXIST ? 0 : failed(job, "create", path);
    if (write(fd, stub, sizeof(stub) - 1) != (ssize_t)(sizeof(stub) - 1) || fsync(fd) != 0)
        failed(job, "write", path);
    close(fd);
    return job->err;
}

/* A standby that has heard of a newer timeline names it as the parent of its own, also when it is promoted before it has
 * reached its beginning: "1 at 100, 2 at 60". Another standby at 80 on timeline 1 would then follow over a gap, and pg_rewind
 * would look for differences from 100 on. "1 at 60, 2 at 60" is what happened. */
static int begin_here(struct reserve_job *reserve, uint32_t timeline)
{
    char path[PG_PATH_LEN + 64], lsn[LSN_LEN];
    struct pg_history_line *lines;
    struct buf text;
    unsigned n;

    lines = history_read(reserve->dir, timeline, &n);
    if (lines == NULL || lines[n - 1].lsn <= reserve->end_lsn || reserve->replayed_lsn == 0) {
        free(lines);
        return 0;
    }
    buf_init(&text, SIZE_MAX / 2);
    for (unsigned i = 0; i < n; i++) {
        lsn_text(lines[i].lsn < reserve->replayed_lsn ? lines[i].lsn : reserve->replayed_lsn, lsn);
        buf_printf(&text, "%" PRIu32 "\t%s\t%s\n", lines[i].timeline, lsn, lines[i].reason);
    }
    free(lines);
    snprintf(path, sizeof(path), "%s/%08" PRIX32 ".history", reserve->dir, timeline);
    if (text.failed)
        reserve->job.err = ERR_NOMEM;
    else
        write_atomically(&reserve->job, path, buf_cstr(&text), 0600, true);
    buf_close(&text);
    return reserve->job.err;
}

/* PostgreSQL may have died in an earlier promotion of this epoch, between the history file and the end of
 * recovery: the number is used up, and it would now take the next one, which belongs to nobody. */
static int check_free(struct reserve_job *reserve)
{
    char path[PG_PATH_LEN + 64];

    snprintf(path, sizeof(path), "%s/%08" PRIX32 ".history", reserve->dir, reserve->number);
    if (access(path, F_OK) != 0)
        return 0;
    reserve->job.err = ERR_INVALID;
    errmsg_set(reserve->job.errmsg,
               "timeline %" PRIu32 " was begun by a promotion that did not end: the lock is taken anew, for "
               "another number",
               reserve->number);
    return reserve->job.err;
}

static void reserve_run(struct job *job)
{
    struct reserve_job *reserve = (struct reserve_job *)(void *)job;

    if (job->err != 0 || check_free(reserve) != 0)
        return;
    for (uint32_t timeline = reserve->from; timeline < reserve->number; timeline++) {
        if (reserve_one(job, reserve->dir, timeline) != 0 || begin_here(reserve, timeline) != 0)
            return;
    }
    if (reserve->from < reserve->number)
        sync_directory(job, reserve->dir);
}

struct job *timelines_reserve(const struct pg *pg, uint32_t from, uint32_t number)
{
    struct reserve_job *reserve;

    assert(from > 0);
    assert(from <= number);
    reserve = job_new(sizeof(*reserve), reserve_run);
    if (reserve == NULL)
        return NULL;
    snprintf(reserve->dir, sizeof(reserve->dir), "%s/pg_wal", pg->data_dir);
    reserve->from = from;
    reserve->number = number;
    /* Without SQL replayed_lsn may be far behind, and received_lsn is exactly where replay ends. */
    reserve->replayed_lsn = pg->facts.files_ms > pg->facts.query_ms ? pg->facts.received_lsn : pg->facts.replayed_lsn;
    reserve->end_lsn = reserve->replayed_lsn > pg->facts.received_lsn ? reserve->replayed_lsn : pg->facts.received_lsn;
    if (number - from > RESERVED_MAX) {
        reserve->job.err = ERR_TOOBIG; /* nothing is written */
        errmsg_set(reserve->job.errmsg,
                   "the number reserved for the new timeline, %" PRIu32 ", is more than %d above %" PRIu32
                   ": compare `pgquorum state lock` with this server's timeline",
                   number, RESERVED_MAX, from - 1);
    }
    return &reserve->job;
}

/* ---- drop ---- */

/* "0000000A.history": its number, 0 when it is another name. */
static uint32_t history_number(const char *name)
{
    if (strspn(name, "0123456789ABCDEF") != NAME_DIGITS || strcmp(name + NAME_DIGITS, ".history") != 0)
        return 0;
    return (uint32_t)strtoul(name, NULL, 16);
}

/* Whether the file names an ancestor. What cannot be read counts as real: it is left alone. */
static bool history_real(const char *path)
{
    FILE *file = fopen(path, "re");
    char line[1024];
    bool real = file == NULL;

    while (!real && fgets(line, sizeof(line), file) != NULL) {
        size_t blank = strspn(line, " \t\r\n");

        real = line[blank] != '\0' && line[blank] != '#';
    }
    if (file != NULL) {
        real = real || ferror(file) != 0;
        fclose(file);
    }
    return real;
}

/* One walk over the directory: finds the newest real number, or removes every reservation above it. */
static int walk(struct job *job, const char *dir, bool drop, uint32_t *newest)
{
    char path[PG_PATH_LEN + 300];
    struct dirent *entry;
    DIR *list = opendir(dir);

    if (list == NULL)
        return errno == ENOENT ? 0 : failed(job, "read", dir);
    while (job->err == 0 && (entry = readdir(list)) != NULL) {
        uint32_t number = history_number(entry->d_name);

        if (number <= *newest)
            continue;
        snprintf(path, sizeof(path), "%s/%s", dir, entry->d_name);
        if (history_real(path)) {
            if (!drop)
                *newest = number;
        } else if (drop && unlink(path) != 0 && errno != ENOENT) {
            failed(job, "remove", path);
        }
    }
    closedir(list);
    return job->err;
}

int timelines_drop_unused(struct job *job, const char *dir)
{
    uint32_t newest = 0;

    if (walk(job, dir, false, &newest) != 0 || walk(job, dir, true, &newest) != 0)
        return job->err;
    /* A copy brings the newest history only. A standby that is further behind asks for each number in between, and would
     * wait for ever for one that is not here; only the newest is read for its content. The directory is not synced: each
     * start makes anew what a power cut takes. */
    for (uint32_t timeline = newest > RESERVED_MAX ? newest - RESERVED_MAX : 2; timeline < newest; timeline++) {
        if (reserve_one(job, dir, timeline) != 0)
            return job->err;
    }
    return 0;
}

/* ---- torn ---- */

/* Some of the segment `path`, from its start to where its timeline begins, was never written. What cannot be read counts as
 * written: it may be the newest WAL that there is. */
static bool torn(const char *path, uint64_t start, uint64_t begin)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    bool missing = false;

    for (uint64_t page = start; fd >= 0 && !missing && page < begin; page += PAGE_MAX)
        missing = wal_page_look(fd, page, page - start) == 0;
    if (fd >= 0)
        close(fd);
    return missing;
}

static uint64_t history_begin(const char *dir, uint32_t timeline)
{
    unsigned n;
    struct pg_history_line *lines = history_read(dir, timeline, &n);
    uint64_t begin = lines != NULL ? lines[n - 1].lsn : 0;

    free(lines);
    return begin;
}

int timelines_drop_torn(struct job *job, const char *dir)
{
    char path[PG_PATH_LEN + 300];
    uint32_t timeline, high, low, known = 0;
    const struct dirent *entry;
    DIR *list = opendir(dir);
    uint64_t start, begin = 0;
    struct stat file;

    if (list == NULL)
        return errno == ENOENT ? 0 : failed(job, "read", dir);
    while (job->err == 0 && (entry = readdir(list)) != NULL) {

        if (strlen(entry->d_name) != WAL_NAME_LEN - 1 || strspn(entry->d_name, "0123456789ABCDEF") != WAL_NAME_LEN - 1 ||
            sscanf(entry->d_name, "%8" SCNx32 "%8" SCNx32 "%8" SCNx32, &timeline, &high, &low) != 3)
            continue;
        if (timeline != known) /* most segments are of one */
            begin = history_begin(dir, timeline);
        known = timeline;
        snprintf(path, sizeof(path), "%s/%s", dir, entry->d_name);
        if (begin == 0 || stat(path, &file) != 0 || !S_ISREG(file.st_mode) || file.st_size < PAGE_MAX)
            continue;
        start = ((uint64_t)high << 32) + low * (uint64_t)file.st_size;
        if (start < begin && begin < start + (uint64_t)file.st_size && torn(path, start, begin) &&
            unlink(path) != 0 && errno != ENOENT)
            failed(job, "remove", path);
    }
    closedir(list);
    return job->err;
}
