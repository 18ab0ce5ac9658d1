#include "segment_tail.h"

#include "os/fs.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/wal_end.h"
#include "pgdata/wal/wal_format.h"

#include <assert.h>
#include <fcntl.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    CHUNK_LEN = 64 << 10,
    SWITCH_LEN = 24, /* the record has only a header */
};

struct records {
    const struct open_segment *segment;
    uint32_t end; /* an offset */
    bool switched;
};

static int open_only_own(void *ctx, uint64_t number)
{
    const struct open_segment *segment = ((const struct records *)ctx)->segment;

    return number == segment->number ? fcntl(segment->fd, F_DUPFD_CLOEXEC, 0) : -1;
}

/* The reader counts the padding as a part of a switch record, so we compute where the record itself ends. */
static bool stop_at_switch(void *ctx, const struct wal_record *record)
{
    struct records *records = ctx;
    uint32_t block_size = records->segment->block_size;

    if (record->rmgr != RM_XLOG || record->info != XLOG_SWITCH)
        return true;
    records->switched = true;
    records->end = (uint32_t)(record->lsn % records->segment->size) + SWITCH_LEN;
    if (record->lsn % block_size + SWITCH_LEN > block_size)
        records->end += SHORT_HEADER;
    return false;
}

static struct records read_records(const struct open_segment *segment)
{
    struct records records = {.segment = segment};
    struct wal_source source = {segment->size, segment->block_size, open_only_own, stop_at_switch, &records};
    uint64_t end_lsn = wal_walk(&source, segment->number);

    if (!records.switched)
        records.end = (uint32_t)(end_lsn - segment->number * segment->size);
    assert(records.end <= segment->size);
    return records;
}

/* As wal_page_look(). The pages of the padding have no header, and so count as unwritten. */
static int page_look(const struct open_segment *segment, uint32_t offset)
{
    return wal_page_look(segment->fd, segment->number * segment->size + offset, offset);
}

enum segment_content segment_content(const struct open_segment *segment, uint32_t *ret_end)
{
    struct records records;

    assert(segment->block_size != 0 && segment->size >= segment->block_size);
    if (page_look(segment, segment->size - segment->block_size) == 1)
        return SEGMENT_FULL;
    records = read_records(segment);
    *ret_end = records.end;
    return records.switched ? SEGMENT_SWITCHED : SEGMENT_UNFINISHED;
}

bool segment_zero_from(const struct open_segment *segment, uint32_t offset)
{
    static const uint8_t zeroes[CHUNK_LEN];

    assert(offset >= LONG_HEADER + SWITCH_LEN);
    if (lseek(segment->fd, offset, SEEK_SET) < 0)
        return false;
    for (; offset < segment->size; offset += CHUNK_LEN) {
        if (write_all(segment->fd, zeroes, MIN(segment->size - offset, (uint32_t)CHUNK_LEN)) != 0)
            return false;
    }
    return true;
}

static bool has_size(int fd, uint32_t size)
{
    struct stat file;

    return fstat(fd, &file) == 0 && file.st_size == size;
}

static bool find_same_end(const struct open_segment *own, int copy_fd, uint32_t *ret)
{
    uint8_t ours[CHUNK_LEN], theirs[CHUNK_LEN];
    ssize_t len = MIN(own->size, (uint32_t)CHUNK_LEN);

    for (*ret = 0; *ret < own->size; *ret += (uint32_t)len) {
        if (pread(own->fd, ours, (size_t)len, *ret) != len || pread(copy_fd, theirs, (size_t)len, *ret) != len)
            return false;
        if (memcmp(ours, theirs, (size_t)len) == 0)
            continue;
        for (ssize_t i = 0; i < len && ours[i] == theirs[i]; i++)
            ++*ret;
        break;
    }
    return true;
}

static bool find_written_end(const struct open_segment *own, uint32_t *ret)
{
    for (*ret = own->size; *ret > 0; *ret -= own->block_size) {
        int written = page_look(own, *ret - own->block_size);

        if (written != 0)
            return written == 1;
    }
    return true;
}

enum copy_verdict segment_compare(const struct open_segment *own, int copy_fd)
{
    struct segment_comparison comparison = {.segment_size = own->size, .block_size = own->block_size};
    struct records records;

    assert(own->block_size != 0 && own->size % own->block_size == 0);
    if (!has_size(own->fd, own->size) || !has_size(copy_fd, own->size))
        return COPY_UNKNOWN;
    if (!find_same_end(own, copy_fd, &comparison.same_end) || !find_written_end(own, &comparison.written_end))
        return COPY_UNKNOWN;
    records = read_records(own);
    comparison.records_end = records.end;
    comparison.switched = records.switched;
    return copy_verdict(&comparison);
}
