/* Clients wait for this, and pg_wal may have thousands of files. So we list two directories, and touch only the few
 * segments that lack a status. Nothing is synced: if a power cut undoes the work, the archive refuses the segment, and
 * the agent then compares it with the archive's copy. */

#include "unmarked_segments.h"

#include "os/fs.h"
#include "os/group_access.h"
#include "pgdata/wal/segment_tail.h"
#include "pgquorum/base/file_head.h"

#include <assert.h>
#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { STATUS_PATH_LEN = PG_PATH_LEN + 64 };

struct marking {
    struct job *job;
    const char *dir;
    const struct promoted_wal *wal;
    uint32_t block_size;
    struct marked_segments *marked;
    struct dirent **statuses; /* the segments' files in archive_status, sorted */
    size_t statuses_nr;
};

static int is_segment_status(const struct dirent *entry)
{
    const char *name = entry->d_name;
    size_t digits = strspn(name, "0123456789ABCDEF");

    return digits == WAL_NAME_LEN - 1 && (strcmp(name + digits, ".done") == 0 || strcmp(name + digits, ".ready") == 0);
}

static int compare_entries(const struct dirent **a, const struct dirent **b)
{
    return strcmp((*a)->d_name, (*b)->d_name);
}

static int compare_with_entry(const void *name, const void *entry)
{
    return strncmp(name, (*(const struct dirent *const *)entry)->d_name, WAL_NAME_LEN - 1);
}

static const char *status_path(const struct marking *m, const char *name, const char *status, char ret[STATUS_PATH_LEN])
{
    snprintf(ret, STATUS_PATH_LEN, "%s/archive_status/%.24s.%s", m->dir, name, status);
    return ret;
}

/* A listing can miss both names of a file that the archiver renames meanwhile, so we look again in that order. */
static bool has_status(const struct marking *m, const char *name)
{
    char path[STATUS_PATH_LEN];

    if (m->statuses_nr > 0 &&
        bsearch(name, (const void *)m->statuses, m->statuses_nr, sizeof(struct dirent *), compare_with_entry) != NULL)
        return true;
    return access(status_path(m, name, "ready", path), F_OK) == 0 ||
           access(status_path(m, name, "done", path), F_OK) == 0;
}

static void mark(const struct marking *m, const char *name, const char *status)
{
    char path[STATUS_PATH_LEN];
    fd_auto fd = group_access_open(status_path(m, name, status, path), O_WRONLY);

    if (fd < 0) {
        file_failed(m->job, "create", path);
        return;
    }
    m->marked->count++;
    if (strcmp(name, m->marked->newest) > 0)
        memcpy(m->marked->newest, name, WAL_NAME_LEN);
}

static void read_and_treat(const struct marking *m, const char *name, struct segment_file *file)
{
    char path[PG_PATH_LEN];
    fd_auto fd = open(path_join(path, m->dir, name), O_RDWR | O_CLOEXEC);
    struct open_segment segment = {fd, file->number, m->wal->segment_size, m->block_size};
    enum segment_treatment treatment;
    uint32_t records_end = 0;

    if (fd < 0) {
        file_failed(m->job, "open", path);
        return;
    }
    file->content = segment_content(&segment, &records_end);
    treatment = segment_treatment(m->wal, file);
    if (treatment == TREAT_LEAVE)
        return;
    assert(treatment == TREAT_MARK_READY || treatment == TREAT_ZERO_AND_MARK_READY);
    if (treatment == TREAT_ZERO_AND_MARK_READY && !segment_zero_from(&segment, records_end))
        file_failed(m->job, "write", path);
    else
        mark(m, name, "ready");
}

static void treat(const struct marking *m, const char *name)
{
    struct segment_file file = {.content = SEGMENT_UNREAD};
    enum segment_treatment treatment;

    if (!wal_is_segment(name) || !segment_parse(name, m->wal->segment_size, &file.timeline, &file.number))
        return;
    if (segment_treatment(m->wal, &file) == TREAT_LEAVE) /* spares the look-ups for all recycled files */
        return;
    file.has_status = has_status(m, name);
    treatment = segment_treatment(m->wal, &file);
    if (treatment == TREAT_MARK_DONE) {
        /* This member has only received the segment, and the promotion will not continue it (S138). */
        assert(!m->wal->always && !file.has_status && file.timeline > m->wal->led_timeline);
        assert(file.number * m->wal->segment_size < m->wal->end_lsn);
        mark(m, name, "done");
    } else if (treatment == TREAT_READ) {
        read_and_treat(m, name, &file);
    }
}

int unmarked_segments_mark(struct job *job, const char *dir, const struct promoted_wal *wal, uint32_t block_size,
                           struct marked_segments *ret)
{
    struct marking m = {.job = job, .dir = dir, .wal = wal, .block_size = block_size, .marked = ret};
    char path[PG_PATH_LEN];
    dir_auto *list = opendir(dir);
    int listed;

    *ret = (struct marked_segments){0};
    if (list == NULL)
        return file_failed(job, "read", dir);
    listed = scandir(path_join(path, dir, "archive_status"), &m.statuses, is_segment_status, compare_entries);
    if (listed < 0)
        return file_failed(job, "read", path);
    m.statuses_nr = (size_t)listed;

    for (const char *name = directory_next(list); name != NULL && job->err == 0; name = directory_next(list))
        treat(&m, name);

    for (size_t i = 0; i < m.statuses_nr; i++)
        free(m.statuses[i]);
    free((void *)m.statuses);
    return job->err;
}
