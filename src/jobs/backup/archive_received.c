/* The job "archive_received" gives the archive the segments that a former primary had not archived, and that this
 * primary has received from it as a standby. The former primary's host may never return.
 *
 * It takes only segments of this primary's history that end at or before its fork, and whose records are all valid. The
 * archive gets the bytes that the former primary wrote, so it also accepts that member's own file later (S193).
 *
 * They do not go into the backlog, whose files must never be given up: those raise a finding, delay a handover, and
 * keep their space. These are only second copies. */

#include "copy_private.h"
#include "jobs/common/job.h"
#include "jobs/common/pgbackrest.h"
#include "os/fs.h"
#include "pgdata/wal/history_io.h"
#include "pgdata/wal/segment_tail.h"
#include "pgdata/wal/wal_end.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/json.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

/* Two hosts must not push one segment at the same time, since they would share a temporary file. A former primary that
 * lives archives its own backlog, so we wait until the archive has gained none of these segments for so long. */
enum { QUIET_S = 10 };

struct received {
    struct backup_job *job;
    struct copy copy;
    struct archive archive;
    struct ancestry ancestry;
    uint32_t segment_size, block_size;
    json_t *segments; /* the names of those that the archive may lack, as keys */
    struct received_result result;
};

/* The file in which this primary's history has the segment. */
static void name_in_history(const struct received *r, uint64_t number, char ret[WAL_NAME_LEN])
{
    wal_name(ancestry_owner(&r->ancestry, (number + 1) * r->segment_size), number, r->segment_size, ret);
}

static uint64_t number_of(const struct received *r, const char *name)
{
    uint32_t timeline;
    uint64_t number = 0;

    (void)segment_parse(name, r->segment_size, &timeline, &number);
    return number;
}

static bool precedes_fork(const struct received *r, const char *name)
{
    uint64_t fork_lsn = r->ancestry.lines[r->ancestry.n - 1].lsn;
    uint64_t number = number_of(r, name);
    char in_history[WAL_NAME_LEN];

    name_in_history(r, number, in_history);
    return (number + 1) * r->segment_size <= fork_lsn && strcmp(name, in_history) == 0;
}

/* PostgreSQL itself archives those that are marked ready. */
static void find_segments(struct received *r)
{
    dir_auto *list = opendir(r->copy.own_wal);
    char ready[64];

    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (!wal_is_segment(name) || !precedes_fork(r, name))
            continue;
        snprintf(ready, sizeof(ready), "archive_status/%.24s.ready", name);
        if (!has_file(r->copy.own_wal, ready))
            json_object_set_new(r->segments, name, json_true());
    }
}

/* Lists only the directories that may have the remaining segments, or their neighbours. Listing a whole archive takes a
 * request for every 256 segments in it. */
static bool list_archive(struct received *r)
{
    json_auto_t *directories = json_object();
    char name[WAL_NAME_LEN];

    EACH_KEY(r->segments, segment) {
        for (uint64_t number = number_of(r, segment) - 1; number <= number_of(r, segment) + 1; number++) {
            name_in_history(r, number, name);
            json_object_setn_new(directories, name, ARCHIVE_DIRECTORY_LEN, json_true());
        }
    }
    json_replace(&r->archive.files, json_object());
    EACH_KEY(directories, directory) {
        if (!archived_list_directory(&r->archive, directory))
            return false;
    }
    return true;
}

/* Forgets the segments that the archive has, and those before its oldest, which no backup needs. Returns how many. */
static size_t forget_archived(struct received *r)
{
    const char *oldest = member_text(r->archive.info, "wal_min");
    size_t before = json_object_size(r->segments);
    const char *name;
    json_t *unused;
    void *next;

    json_object_foreach_safe(r->segments, next, name, unused)
    {
        bool needless = oldest[0] == '\0' || number_of(r, name) < number_of(r, oldest);

        if (needless || json_given(r->archive.files, name) != NULL)
            json_object_del(r->segments, name);
    }
    return before - json_object_size(r->segments);
}

/* ---- one segment ---- */

struct verification {
    struct received *received;
    const struct open_segment *segment;
};

/* Records cross the ends of a segment, so its neighbours are read too. */
static int open_for_walk(void *ctx, uint64_t number)
{
    const struct verification *v = ctx;
    char name[WAL_NAME_LEN], path[PG_PATH_LEN];
    int fd;

    if (number == v->segment->number)
        return fcntl(v->segment->fd, F_DUPFD_CLOEXEC, 0);
    name_in_history(v->received, number, name);
    fd = open(path_join(path, v->received->copy.own_wal, name), O_RDONLY | O_CLOEXEC);
    return fd >= 0 ? fd : archived_fetch(&v->received->archive, name);
}

static bool until_segment_ends(void *ctx, const struct wal_record *record)
{
    const struct open_segment *segment = ((const struct verification *)ctx)->segment;

    return record->lsn < (segment->number + 1) * segment->size;
}

/* If the previous segment is nowhere, no recovery can read the record that it continues here. */
static bool records_are_valid(struct received *r, const struct open_segment *segment)
{
    struct verification v = {r, segment};
    struct wal_source source = {segment->size, segment->block_size, open_for_walk, until_segment_ends, &v};
    fd_auto previous = open_for_walk(&v, segment->number - 1);
    uint64_t first = previous >= 0 ? segment->number - 1 : segment->number;

    return wal_walk(&source, first) >= (segment->number + 1) * segment->size;
}

/* A copy in memory, because PostgreSQL may recycle the file, and the disk may be full. False with errno. */
static bool load(const struct received *r, const char *name, const struct open_segment *segment)
{
    char path[PG_PATH_LEN];
    fd_auto file = open(path_join(path, r->copy.own_wal, name), O_RDONLY | O_CLOEXEC);
    uint32_t switch_end;

    if (file < 0 || segment->fd < 0)
        return false;
    for (size_t left = segment->size; left > 0;) {
        ssize_t copied = sendfile(segment->fd, file, NULL, left);

        if (copied == 0)
            errno = ENODATA;
        if (copied <= 0)
            return false;
        left -= (size_t)copied;
    }
    /* The stream may have broken in the padding, which leaves the tail of a recycled file. */
    return segment_content(segment, &switch_end) != SEGMENT_SWITCHED || segment_zero_from(segment, switch_end);
}

/* pgBackRest takes the name from the path, and inherits the descriptor. It never replaces an archived segment. */
static bool push(struct received *r, const char *name, int fd)
{
    char link[PG_PATH_LEN], target[64];
    bool pushed;

    snprintf(target, sizeof(target), "/proc/self/fd/%d", fd);
    (void)mkdir(r->copy.home, 0700);
    (void)unlink(path_join(link, r->copy.home, name));
    if (symlink(target, link) != 0)
        return copy_fail(&r->copy, "cannot create %s: %s", link, strerror(errno));
    pushed = pgbackrest_push(r->copy.repository, link);
    (void)unlink(link);
    return pushed;
}

/* A segment that is damaged or gone is left out. The agent logs what the job prints as an error. */
static bool archive_segment(struct received *r, const char *name)
{
    fd_auto fd = memfd_create("wal", 0);
    struct open_segment segment = {fd, number_of(r, name), r->segment_size, r->block_size};

    assert(precedes_fork(r, name) && json_given(r->archive.files, name) == NULL);
    if (!load(r, name, &segment)) {
        fprintf(stderr, "not archiving %s: %s\n", name, strerror(errno));
        return true;
    }
    if (!records_are_valid(r, &segment)) {
        if (r->archive.failed)
            return false;
        fprintf(stderr, "not archiving %s: this member's copy of it, or of the segment beside it, is damaged\n", name);
        return true;
    }
    if (!push(r, name, fd))
        return false;
    fprintf(stderr, "archived %s, which the former primary had not\n", name);
    r->result.archived++;
    return true;
}

/* ---- all of them ---- */

/* A former primary that returns begins with its oldest segment, so we begin with the newest. */
static void take_newest(struct received *r, char ret[WAL_NAME_LEN])
{
    ret[0] = '\0';
    EACH_KEY(r->segments, name) {
        if (strcmp(name, ret) > 0)
            snprintf(ret, WAL_NAME_LEN, "%s", name);
    }
    json_object_del(r->segments, ret);
}

static bool archive_missing(struct received *r)
{
    bool others_archive = true;
    char name[WAL_NAME_LEN];

    r->archive = (struct archive){.copy = &r->copy, .info = pgbackrest_info(r->copy.repository)};
    if (r->archive.info == NULL || !job_sees_repository(r->job) || !list_archive(r))
        return false;
    (void)forget_archived(r);
    while (json_object_size(r->segments) > 0) {
        job_progress("the archive lacks %zu segment(s)", json_object_size(r->segments));
        if (others_archive) {
            sleep(QUIET_S);
        } else {
            take_newest(r, name);
            if (!archive_segment(r, name))
                return false;
        }
        if (!list_archive(r))
            return false;
        others_archive = forget_archived(r) > 0;
    }
    return true;
}

json_t *job_archive_received(struct backup_job *job)
{
    struct received_arguments arguments = received_arguments_of(job->arguments);
    json_auto_t *segments = json_object();
    struct received r = {.job = job,
                         .ancestry.timeline = (uint32_t)arguments.timeline,
                         .segment_size = (uint32_t)arguments.segment_size,
                         .block_size = (uint32_t)arguments.block_size,
                         .segments = segments};
    char home[PG_PATH_LEN];
    bool done;

    assert(r.segment_size != 0 && r.block_size != 0);
    copy_for_job(job, &r.copy);
    r.copy.home = path_join(home, job->directory, "received");
    r.ancestry.lines = history_read(r.copy.own_wal, r.ancestry.timeline, &r.ancestry.n);
    if (r.ancestry.lines != NULL)
        find_segments(&r);
    done = json_object_size(segments) == 0 || archive_missing(&r);
    archived_close(&r.archive);
    free(r.ancestry.lines);
    return done ? received_result_json(r.result) : NULL;
}
