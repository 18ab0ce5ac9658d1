#include "own_segment.h"

#include "pgdata/wal/segment.h"
#include "pgdata/wal/wal_end.h"
#include "pgdata/wal/wal_format.h"

#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

struct check {
    const struct segment_request *request;
    uint32_t timeline;  /* of the file that is checked */
    uint64_t until_lsn; /* a record must end exactly here */
    bool is_reached;
    bool lacks_file;
    uint64_t first_lsn, first_link; /* of the first record that was read; 0 none */
    uint64_t resume_lsn;
};

static int open_file(const struct segment_request *request, uint32_t timeline, uint64_t segment)
{
    char name[WAL_NAME_LEN], path[sizeof("pg_wal/") + WAL_NAME_LEN];

    wal_name(timeline, segment, request->segment_size, name);
    snprintf(path, sizeof(path), "pg_wal/%s", name);
    return open(path, O_RDONLY | O_CLOEXEC);
}

/* A timeline has no files of the segments before its fork. A file that is not an ancestor's fails the check. */
static int open_segment(void *ctx, uint64_t segment)
{
    struct check *check = ctx;
    const struct segment_request *request = check->request;
    bool is_earlier = segment < request->replayed_lsn / request->segment_size;
    uint32_t timeline = is_earlier ? request->replayed_timeline : check->timeline;
    int fd = open_file(request, timeline, segment);

    while (fd < 0 && is_earlier && timeline > 1)
        fd = open_file(request, --timeline, segment);
    check->lacks_file = check->lacks_file || fd < 0;
    return fd;
}

static bool visit(void *ctx, const struct wal_record *record)
{
    struct check *check = ctx;

    if (check->first_lsn == 0) {
        check->first_lsn = record->lsn;
        check->first_link = record->link;
    }
    if (record->lsn < check->request->upstream_lsn)
        check->resume_lsn = record->lsn;
    check->is_reached = record->end == check->until_lsn;
    return record->end < check->until_lsn;
}

static struct check read_records(const struct segment_request *request, uint32_t timeline, uint64_t from_lsn,
                                 uint64_t until_lsn)
{
    struct check check = {.request = request, .timeline = timeline, .until_lsn = until_lsn};
    struct wal_source source = {request->segment_size, request->block_size, open_segment, visit, &check};

    (void)wal_walk_from(&source, from_lsn);
    return check;
}

/* A segment can begin with the rest of a record, whose CRC needs the segments before it. Once a restartpoint has
 * removed those, no recovery of this server reads that record again. */
static bool has_whole_continuation(const struct check *segment, uint64_t start_lsn)
{
    const struct segment_request *request = segment->request;
    struct check earlier;

    if (segment->first_lsn == start_lsn + LONG_HEADER)
        return true;
    earlier = read_records(request, segment->timeline, segment->first_link, request->replayed_lsn);
    return earlier.is_reached || earlier.lacks_file;
}

static bool try_file(const struct segment_request *request, uint32_t timeline, struct own_segment *ret)
{
    uint64_t segment = request->replayed_lsn / request->segment_size, start_lsn = segment * request->segment_size;
    struct check check = read_records(request, timeline, start_lsn, request->replayed_lsn);

    if (!check.is_reached || check.resume_lsn == 0 || !has_whole_continuation(&check, start_lsn))
        return false;
    *ret = (struct own_segment){open_file(request, timeline, segment), timeline, check.resume_lsn};
    if (ret->fd >= 0 && fdatasync(ret->fd) == 0)
        return true;
    if (ret->fd >= 0)
        close(ret->fd);
    return false;
}

/* Replay may have read either file: the new timeline's can come from the archive or from a rewind. */
bool own_segment_find(const struct segment_request *request, struct own_segment *ret)
{
    return try_file(request, request->timeline, ret) ||
           (request->replayed_timeline != request->timeline && try_file(request, request->replayed_timeline, ret));
}
