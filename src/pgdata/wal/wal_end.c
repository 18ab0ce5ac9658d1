/* Finds where the WAL in pg_wal ends: the position that a promotion would replay to.
 *
 * A record counts when its pages have the right addresses, it links to the record before it, and its CRC is right. The
 * page and record headers (xlog_internal.h, xlogrecord.h) are the same in PostgreSQL 12 to 19, but for one flag.
 * pg_waldump is not used because it does not follow a timeline switch. */

#include "wal_end.h"

#include "os/fs.h"
#include "pgdata/wal/history_io.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/wal_format.h"
#include "pgquorum/base/scoped.h"

#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    BLOCK_MIN = 1 << 10,
    BLOCK_MAX = 64 << 10,
    PAGE_CONTINUES = 0x0001, /* XLP_FIRST_IS_CONTRECORD */
    PAGE_LONG = 0x0002,      /* XLP_LONG_HEADER */
    MAGIC_OF_18 = 0xD118,
    RMGR_INFO_MASK = 0xF0,
    RECORD_LEN_MAX = 1 << 30,
    NEAR_BYTES = 1 << 20,   /* a search tries every page up to this distance, then ever fewer */
    UNWRITTEN_SEGMENTS = 2, /* in a row: the rest of pg_wal was made ahead or recycled */
};

struct page_header {
    uint16_t magic, flags;
    uint32_t timeline;
    uint64_t address;
    uint32_t continued_len;
};

struct record_header {
    uint32_t len, xid;
    uint64_t previous;
    uint8_t info, rmgr, padding[2];
    uint32_t crc;
};

struct wal_reader {
    const char *dir;
    uint32_t segment_size, block_size;
    bool failed;
    int fd; /* -1: no segment is open */
    uint32_t file_timeline;
    uint64_t file_number;
    uint64_t previous;         /* start of the last valid record, 0 unknown */
    uint64_t link;             /* the predecessor that this record names */
    struct page_header header; /* of `page`; address 0: none is loaded */
    struct page_header newest; /* of the valid page with the greatest address so far; address 0: none */
    uint8_t page[BLOCK_MAX];
    uint32_t target;               /* the timeline to follow, ... */
    struct pg_history_line *lines; /* ... and its ancestors */
    unsigned lines_nr;
    const struct wal_source *source; /* NULL: the files are in `dir` */
    bool archived;                   /* its segments must be complete */
    bool with_body;                  /* of `record` */
    struct buf *whole;               /* gets all of that body; NULL none */
    struct wal_record record;        /* the last valid one */
    bool misaddressed;               /* `page` was read, but has another address */
    bool garbled;                    /* a record or page is damaged, or a file ends too early */
};

static uint32_t timeline_at(const struct wal_reader *r, unsigned index)
{
    return index < r->lines_nr ? r->lines[index].timeline : r->target;
}

/* Index of the timeline that the byte at lsn belongs to. */
static unsigned owner_of(const struct wal_reader *r, uint64_t lsn)
{
    unsigned index = r->lines_nr;

    while (index > 0 && lsn < r->lines[index - 1].lsn)
        index--;
    return index;
}

static void close_segment(struct wal_reader *r)
{
    if (r->fd >= 0)
        close(r->fd);
    r->fd = -1;
    r->header.address = 0;
}

/* The segment with a timeline switch may exist under several timelines. Opens the newest one, up to index `newest`. */
static bool open_segment(struct wal_reader *r, uint64_t number, unsigned newest)
{
    unsigned first = owner_of(r, number * r->segment_size), last = owner_of(r, (number + 1) * r->segment_size - 1);
    char path[PG_PATH_LEN + 64], name[WAL_NAME_LEN];

    if (r->source != NULL && (r->fd < 0 || r->file_number != number)) {
        close_segment(r);
        r->fd = r->source->open(r->source->ctx, number);
        r->file_number = number;
    }
    if (r->source != NULL)
        return r->fd >= 0;
    for (unsigned end = MIN(last, newest) + 1; end > first; end--) {
        uint32_t timeline = timeline_at(r, end - 1);
        int fd;

        if (r->fd >= 0 && r->file_number == number && r->file_timeline == timeline)
            return true;
        wal_name(timeline, number, r->segment_size, name);
        snprintf(path, sizeof(path), "%s/%s", r->dir, name);
        fd = open(path, O_RDONLY | O_CLOEXEC);
        if (fd >= 0) {
            close_segment(r);
            r->fd = fd;
            r->file_number = number;
            r->file_timeline = timeline;
            return true;
        }
        r->failed = r->failed || errno != ENOENT;
    }
    return false;
}

/* XLP_FIRST_IS_OVERWRITE_CONTRECORD, which is the highest flag. */
static unsigned overwrite_flag(const struct page_header *h)
{
    return h->magic > MAGIC_OF_18 ? 0x0004 : 0x0008;
}

/* No CRC covers a page header, and recovery stops at one that is wrong. */
static bool header_valid(const struct wal_reader *r)
{
    const struct page_header *h = &r->header;
    bool first = h->address % r->segment_size == 0;
    uint32_t sizes[2];

    memcpy(sizes, r->page + LONG_HEADER - sizeof(sizes), sizeof(sizes));
    if (h->flags >= 2 * overwrite_flag(h) || ((h->flags & PAGE_LONG) != 0) != first ||
        (first && (sizes[0] != r->segment_size || sizes[1] != r->block_size)) ||
        (r->source == NULL && h->timeline > r->file_timeline))
        return false;
    return r->newest.address == 0 ||
           (h->magic == r->newest.magic && (h->address <= r->newest.address || h->timeline >= r->newest.timeline));
}

/* Recovery refuses an archived segment of another size, even if the file has all of its records. */
static bool has_wrong_size(const struct wal_reader *r)
{
    struct stat file;

    return r->archived && (fstat(r->fd, &file) != 0 || file.st_size != (off_t)r->segment_size);
}

/* Loads the page that holds lsn. False also for a page of a recycled segment. */
static bool load_page(struct wal_reader *r, uint64_t lsn, unsigned newest)
{
    uint64_t address = lsn - lsn % r->block_size;
    ssize_t n;

    r->misaddressed = false;
    if (!open_segment(r, lsn / r->segment_size, newest) || r->file_timeline < timeline_at(r, owner_of(r, lsn)))
        return false;
    if (r->header.address == address)
        return true;
    if (r->header.address == 0 && has_wrong_size(r)) {
        r->garbled = true;
        return false;
    }
    n = pread(r->fd, r->page, r->block_size, (off_t)(address % r->segment_size));
    r->failed = r->failed || n < 0;
    r->garbled = r->garbled || (n != (ssize_t)r->block_size && address % r->segment_size != 0);
    memcpy(&r->header, r->page, sizeof(r->header));
    if (n == (ssize_t)r->block_size && r->header.address == address && header_valid(r)) {
        r->newest = address > r->newest.address ? r->header : r->newest;
        return true;
    }
    r->misaddressed = n == (ssize_t)r->block_size && r->header.address != address;
    r->garbled = r->garbled || (n == (ssize_t)r->block_size && !r->misaddressed);
    r->header.address = 0;
    return false;
}

static uint64_t skip_page_header(const struct wal_reader *r, uint64_t lsn)
{
    if (lsn % r->block_size != 0)
        return lsn;
    return lsn + (lsn % r->segment_size == 0 ? LONG_HEADER : SHORT_HEADER);
}

static uint64_t round_up(uint64_t value, uint64_t unit)
{
    return (value + unit - 1) / unit * unit;
}

/* Whether the page at lsn has a wrong address but continues the previous record or links to it. Such a page is damaged,
 * not recycled. */
static bool continues_chain(const struct wal_reader *r, uint64_t lsn, uint32_t done, uint32_t len)
{
    uint64_t link;

    if (!r->misaddressed || lsn % r->block_size != 0)
        return false;
    if (done != 0)
        return (r->header.flags & PAGE_CONTINUES) != 0 && r->header.continued_len == len - done;
    memcpy(&link, r->page + skip_page_header(r, lsn) % r->block_size + offsetof(struct record_header, previous),
           sizeof(link));
    return link != 0 && link == r->previous;
}

static void keep_body(struct wal_reader *r, size_t at, const uint8_t *bytes, size_t len)
{
    if (at < WAL_BODY_LEN)
        memcpy(r->record.body + at, bytes, len < WAL_BODY_LEN - at ? len : WAL_BODY_LEN - at);
    if (r->whole != NULL)
        buf_append(r->whole, bytes, len);
}

/* Returns the end of the record at lsn, or 0 when no valid record is there. */
static uint64_t read_record(struct wal_reader *r, uint64_t lsn, unsigned newest)
{
    struct record_header record = {0};
    uint32_t done = 0, crc = 0;
    uint64_t start = 0;

    while (done < sizeof(record) || done < record.len) {
        uint32_t room, n;

        if (!load_page(r, lsn, newest)) {
            r->garbled = r->garbled || continues_chain(r, lsn, done, record.len);
            return 0;
        }
        if (lsn % r->block_size == 0) {
            if (r->header.flags & overwrite_flag(&r->header)) /* crash recovery abandoned an incomplete record */
                done = crc = 0;
            if (((r->header.flags & PAGE_CONTINUES) != 0) != (done != 0) ||
                (done != 0 && r->header.continued_len != record.len - done)) {
                r->garbled = true;
                return 0;
            }
            lsn = skip_page_header(r, lsn);
        }
        if (done == 0)
            start = lsn;
        room = r->block_size - (uint32_t)(lsn % r->block_size);
        n = (done < sizeof(record) ? (uint32_t)sizeof(record) : record.len) - done;
        n = n < room ? n : room;
        if (done < sizeof(record))
            memcpy((uint8_t *)&record + done, r->page + lsn % r->block_size, n);
        else
            crc = crc32c(crc, r->page + lsn % r->block_size, n);
        if (r->with_body && done >= sizeof(record))
            keep_body(r, done - sizeof(record), r->page + lsn % r->block_size, n);
        else if (r->whole != NULL)
            buf_clear(r->whole);
        done += n;
        lsn += n;
    }
    if (record.len < sizeof(record) || crc32c(crc, &record, offsetof(struct record_header, crc)) != record.crc) {
        r->garbled = r->garbled || record.len != 0;
        return 0;
    }
    /* A partly written page of a recycled segment may still hold an old record with a right CRC. */
    if (r->previous != 0 ? record.previous != r->previous : record.previous >= start)
        return 0;
    r->previous = start;
    r->link = r->record.link = record.previous;
    r->record.xid = record.xid;
    r->record.crc = record.crc;
    r->record.whole = r->whole;
    r->record.rmgr = record.rmgr;
    r->record.info = record.info & RMGR_INFO_MASK;
    if (record.rmgr == RM_XLOG && (record.info & RMGR_INFO_MASK) == XLOG_SWITCH)
        return round_up(lsn, r->segment_size);
    return round_up(lsn, 8);
}

/* Like read_record(), but tries each timeline's copy of a segment with a switch, as any may be missing or
 * incomplete. */
static uint64_t next_record(struct wal_reader *r, uint64_t lsn)
{
    uint64_t end = 0;

    for (unsigned newest = owner_of(r, lsn); newest <= r->lines_nr && end == 0; newest++)
        end = read_record(r, lsn, newest);
    return end;
}

/* The first record has no known predecessor. A leftover in a recycled segment links back by more than a segment; such a
 * link counts only if the record it names ends at lsn. */
static bool first_record_links(struct wal_reader *r, uint64_t lsn)
{
    uint64_t start = r->previous, end;

    if (r->link + r->segment_size >= start)
        return true;
    r->previous = 0;
    end = next_record(r, r->link);
    r->previous = start;
    return skip_page_header(r, end) == skip_page_header(r, lsn);
}

static uint32_t newest_segment_timeline(struct wal_reader *r)
{
    dir_auto *list = opendir(r->dir);
    uint32_t newest = 0, timeline;
    uint64_t number;

    r->failed = r->failed || list == NULL;
    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (wal_is_segment(name) && segment_parse(name, r->segment_size, &timeline, &number) && timeline > newest)
            newest = timeline;
    }
    return newest;
}

static void set_target(struct wal_reader *r, uint32_t timeline)
{
    free(r->lines);
    r->target = timeline;
    r->lines = history_read(r->dir, r->target, &r->lines_nr);
}

/* Chooses the timeline to follow: the newest with WAL here if it descends from `from`, or else that of `from`. */
static void choose_target(struct wal_reader *r, const struct wal_position *from)
{
    set_target(r, newest_segment_timeline(r));
    if (timeline_at(r, owner_of(r, from->lsn - 1)) != from->timeline &&
        timeline_at(r, owner_of(r, from->lsn)) != from->timeline)
        set_target(r, from->timeline);
}

enum wal_end_result wal_end_find(const char *dir, uint32_t segment_size, uint32_t block_size, uint64_t max_bytes,
                                 struct wal_position *position)
{
    return wal_end_find_through(dir, segment_size, block_size, max_bytes, *position, position);
}

enum wal_end_result wal_end_find_through(const char *dir, uint32_t segment_size, uint32_t block_size,
                                         uint64_t max_bytes, struct wal_position replayed,
                                         struct wal_position *position)
{
    struct wal_reader r = {
        .dir = dir, .segment_size = segment_size, .block_size = block_size, .fd = -1, .previous = position->previous};
    uint64_t from = position->lsn, end;

    if (block_size < BLOCK_MIN || block_size > BLOCK_MAX || segment_size < block_size || from < segment_size ||
        from % 8 != 0)
        return WAL_END_UNKNOWN;
    choose_target(&r, replayed.lsn > position->lsn ? &replayed : position);
    for (end = next_record(&r, position->lsn); end != 0; end = next_record(&r, position->lsn)) {
        if (position->previous == 0 && !first_record_links(&r, position->lsn)) {
            r.failed = true;
            break;
        }
        *position = (struct wal_position){
            .timeline = timeline_at(&r, owner_of(&r, r.previous)), .lsn = end, .previous = r.previous};
        if (end - from >= max_bytes)
            break;
    }
    /* If a restartpoint has removed the last segment meanwhile, it may have removed the next one too. */
    close_segment(&r);
    if (!open_segment(&r, (position->lsn - 1) / segment_size, r.lines_nr) || fdatasync(r.fd) != 0)
        r.failed = true;
    close_segment(&r);
    free(r.lines);
    if (r.failed)
        return WAL_END_UNKNOWN;
    return end != 0 ? WAL_END_MORE : WAL_END_FOUND;
}

/* Whether the rest of the loaded page links back to the record at `start`, which must then end on this page. */
static bool page_has_successor(const struct wal_reader *r, uint64_t start)
{
    for (uint64_t at = start % r->block_size + sizeof(struct record_header); at + 16 <= r->block_size; at += 8) {
        if (memcmp(r->page + at + offsetof(struct record_header, previous), &start, sizeof(start)) == 0)
            return true;
    }
    return false;
}

static bool record_spans(struct wal_reader *r, uint64_t start, uint64_t lsn)
{
    uint64_t at = round_up(start, r->block_size);
    uint32_t left;

    if (!load_page(r, start, r->lines_nr) || page_has_successor(r, start))
        return false;
    memcpy(&left, r->page + start % r->block_size, sizeof(left));
    for (uint64_t room = at - start; left > room; at += r->block_size) {
        left -= (uint32_t)room;
        if (at == lsn)
            return true;
        if (!load_page(r, at, r->lines_nr) || (r->header.flags & PAGE_CONTINUES) == 0 ||
            r->header.continued_len != left)
            return false;
        room = at + r->block_size - skip_page_header(r, at);
    }
    return false;
}

/* Whether the last fork before `position` has abandoned an incomplete record that was received exactly up to `lsn`.
 * A standby shows that position until it has received the fork's segment again. */
static bool ends_in_abandoned_record(struct wal_reader *r, uint64_t position, uint64_t lsn)
{
    unsigned index = owner_of(r, position);
    uint64_t fork_lsn;

    if (index == 0)
        return false;
    fork_lsn = r->lines[index - 1].lsn;
    set_target(r, r->lines[index - 1].timeline);
    return record_spans(r, skip_page_header(r, fork_lsn), lsn) && !load_page(r, lsn, r->lines_nr);
}

bool wal_record_spans(const char *dir, uint32_t segment_size, uint32_t block_size, struct wal_position position,
                      uint64_t lsn)
{
    struct wal_reader r = {.dir = dir, .segment_size = segment_size, .block_size = block_size, .fd = -1};
    bool spans;

    if (block_size < BLOCK_MIN || block_size > BLOCK_MAX || segment_size < block_size || position.lsn >= lsn ||
        position.lsn % 8 != 0 || lsn % block_size != 0)
        return false;
    choose_target(&r, &position);
    spans =
        record_spans(&r, skip_page_header(&r, position.lsn), lsn) || ends_in_abandoned_record(&r, position.lsn, lsn);
    close_segment(&r);
    free(r.lines);
    return spans;
}

/* Returns the start of the first record from this page on, skipping the rest of one that began earlier. */
static uint64_t first_record(struct wal_reader *r, uint64_t lsn)
{
    for (; load_page(r, lsn, 0) && (r->header.flags & PAGE_CONTINUES) != 0; lsn += r->block_size) {
        uint64_t end = round_up(skip_page_header(r, lsn) + r->header.continued_len, 8);

        if (end < lsn + r->block_size)
            return end;
    }
    return lsn;
}

/* Whether damage is the reason why a complete segment has no valid record at lsn. */
static bool is_damaged_at(const struct wal_reader *r, uint64_t lsn)
{
    uint64_t start = skip_page_header(r, lsn);

    if (r->fd < 0) /* The record reaches into a missing segment, unless its length is wrong. */
        return start / r->block_size == r->newest.address / r->block_size && page_has_successor(r, start);
    if (r->previous == 0 && !r->garbled && lsn % r->segment_size > LONG_HEADER) /* Zeros may follow a switch's rest. */
        return lsn % r->segment_size >= LONG_HEADER + sizeof(struct record_header);
    return true;
}

static uint64_t walk(const struct wal_source *source, uint64_t lsn, bool exact, struct buf *whole, bool *ret_damaged)
{
    struct wal_reader r = {.source = source,
                           .archived = ret_damaged != NULL,
                           .whole = whole,
                           .with_body = true,
                           .segment_size = source->segment_size,
                           .block_size = source->block_size,
                           .fd = -1};

    if (r.block_size < BLOCK_MIN || r.block_size > BLOCK_MAX)
        return lsn;
    for (lsn = exact ? lsn : first_record(&r, lsn - lsn % r.block_size);; lsn = r.record.end) {
        r.record.end = read_record(&r, lsn, 0);
        if (r.record.end == 0)
            break;
        r.record.lsn = r.previous;
        if (!source->visit(source->ctx, &r.record))
            break;
    }
    if (ret_damaged != NULL)
        *ret_damaged = r.record.end == 0 && is_damaged_at(&r, lsn);
    close_segment(&r);
    return lsn;
}

uint64_t wal_walk(const struct wal_source *source, uint64_t segment)
{
    return walk(source, segment * source->segment_size, false, NULL, NULL);
}

uint64_t wal_walk_from(const struct wal_source *source, uint64_t lsn)
{
    return walk(source, lsn, false, NULL, NULL);
}

uint64_t wal_walk_at(const struct wal_source *source, uint64_t lsn)
{
    return walk(source, lsn, true, NULL, NULL);
}

uint64_t wal_walk_whole(const struct wal_source *source, uint64_t segment)
{
    buf_auto whole = {.max = RECORD_LEN_MAX};

    return walk(source, segment * source->segment_size, false, &whole, NULL);
}

uint64_t wal_walk_archived(const struct wal_source *source, uint64_t segment, bool whole, bool *ret_damaged)
{
    buf_auto body = {.max = RECORD_LEN_MAX};

    *ret_damaged = false;
    return walk(source, segment * source->segment_size, false, whole ? &body : NULL, ret_damaged);
}

/* ---- every valid record, also behind damage ---- */

/* The start of the first segment after that of lsn which has a file, 0 none. */
static uint64_t next_file(struct wal_reader *r, uint64_t lsn)
{
    dir_auto *list = opendir(r->dir);
    uint64_t next = 0;

    r->failed = r->failed || list == NULL;
    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        uint32_t timeline;
        uint64_t number, start;

        if (!wal_is_segment(name) || !segment_parse(name, r->segment_size, &timeline, &number))
            continue;
        start = number * r->segment_size;
        if (timeline <= r->target && start > lsn && (next == 0 || start < next))
            next = start;
    }
    return next;
}

/* A page after that of lsn which was written, 0 none. */
static uint64_t next_written_page(struct wal_reader *r, uint64_t lsn)
{
    uint64_t page = lsn - lsn % r->block_size, left = r->segment_size - page % r->segment_size;
    uint64_t step = r->block_size;

    while (step < left) {
        step -= step % r->block_size;
        if (load_page(r, page + step, r->lines_nr))
            return page + step;
        step += step < NEAR_BYTES ? r->block_size : step / 2;
    }
    for (unsigned i = 0; i < UNWRITTEN_SEGMENTS; i++) {
        page = next_file(r, page);
        if (page == 0)
            break;
        if (load_page(r, page, r->lines_nr) || load_page(r, page + r->block_size, r->lines_nr))
            return page;
    }
    return 0;
}

/* The end of a record at lsn whose predecessor is not known, 0 none. Its link is looked at first, which is cheap. */
static uint64_t lone_record(struct wal_reader *r, uint64_t lsn)
{
    uint32_t at = (uint32_t)(lsn % r->block_size + offsetof(struct record_header, previous));
    struct wal_record record;
    uint64_t link, end;

    if (!load_page(r, lsn, r->lines_nr))
        return 0;
    if (lsn % r->block_size != 0 && at + sizeof(link) <= r->block_size) {
        memcpy(&link, r->page + at, sizeof(link));
        if (link >= lsn || link + RECORD_LEN_MAX < lsn)
            return 0;
    }
    r->previous = 0;
    end = next_record(r, lsn);
    record = r->record;
    if (end == 0 || !first_record_links(r, lsn))
        end = r->previous = 0;
    r->record = record;
    return end;
}

enum wal_end_result wal_search(const struct wal_files *files, uint64_t max_bytes, struct wal_cursor *cursor,
                               bool (*visit)(void *ctx, const struct wal_record *record), void *ctx)
{
    struct wal_reader r = {.dir = files->dir,
                           .segment_size = files->segment_size,
                           .block_size = files->block_size,
                           .fd = -1,
                           .target = files->timeline,
                           .with_body = true,
                           .previous = cursor->previous};
    uint64_t from = cursor->lsn, lsn = from;

    if (r.block_size < BLOCK_MIN || r.block_size > BLOCK_MAX || r.segment_size < r.block_size || lsn == 0 ||
        lsn % 8 != 0)
        return WAL_END_UNKNOWN;
    r.lines = history_read(r.dir, r.target, &r.lines_nr);
    while (lsn != 0 && lsn - from < max_bytes && !r.failed) {
        bool linked = r.previous != 0 || cursor->exact;

        r.garbled = cursor->exact = false;
        r.record.end = linked ? next_record(&r, lsn) : lone_record(&r, lsn);
        if (r.record.end != 0) {
            r.record.lsn = r.previous;
            cursor->garbled = false;
            lsn = visit(ctx, &r.record) ? r.record.end : 0;
            continue;
        }
        cursor->garbled = cursor->garbled || (linked && r.garbled);
        r.previous = 0;
        if (linked && lsn % r.segment_size == 0 && load_page(&r, lsn, r.lines_nr))
            cursor->foreign |= r.header.flags & PAGE_CONTINUES ? r.header.continued_len > 0 : next_record(&r, lsn) > 0;
        r.previous = 0;
        lsn = load_page(&r, lsn, r.lines_nr) ? lsn + 8 : next_written_page(&r, lsn);
    }
    cursor->lsn = lsn;
    cursor->previous = r.previous;
    close_segment(&r);
    free(r.lines);
    return r.failed ? WAL_END_UNKNOWN : lsn != 0 ? WAL_END_MORE : WAL_END_FOUND;
}

const uint8_t *wal_main_data(const struct wal_record *record)
{
    const uint8_t *at = record->body;

    at += *at == ID_ORIGIN ? 3 : 0;
    at += *at == ID_TOPLEVEL_XID ? 5 : 0;
    return at + (*at == ID_DATA_LONG ? 5 : 2);
}
