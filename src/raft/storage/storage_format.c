#include "storage_format.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A record, little-endian:
 *
 *    0 u8  mark 0xA7          16 u64 batch: sequence of the first record of the same write
 *    1 u8  type               24 u32 crc32c of the payload
 *    2 u16 zero               28 u32 crc32c of bytes 0..27
 *    4 u32 payload length     32 u32 end mark, no byte of it zero
 *    8 u64 sequence           36     payload, then u32 trailer, no byte of it zero
 *
 * The file is preallocated, so what was never written reads as zeroes. A write that a crash tore
 * therefore shows zeroes where its sectors are missing, and only the last write can be torn,
 * because every earlier one was synced before the next began. All else is damage: the log may have
 * held entries that this node acknowledged, and they must not silently be forgotten. */

enum {
    MARK = 0xA7,
    HEADER_LEN = 36,
    END_MARK = 0x5A5B5C5D,
    TRAILER = 0x4E4F5051,
    TRAILER_LEN = 4,
};
_Static_assert(HEADER_LEN + TRAILER_LEN == RECORD_OVERHEAD, "record overhead");

struct record {
    uint8_t type;
    uint64_t sequence, batch;
    uint32_t payload_crc;
    const uint8_t *payload;
    size_t payload_len, len;
};

void record_writer_init(struct record_writer *w, struct buf *out, uint64_t sequence)
{
    *w = (struct record_writer){.out = out, .sequence = sequence, .batch = sequence};
}

static void record_put(struct record_writer *w, uint8_t type, const struct buf *fields,
                       const void *bytes, size_t len)
{
    size_t start = w->out->len;
    uint32_t crc = crc32c(0, fields->bytes, fields->len);

    assert(fields->len + len <= RECORD_PAYLOAD_MAX);
    if (len > 0)
        crc = crc32c(crc, bytes, len);
    buf_u8(w->out, MARK);
    buf_u8(w->out, type);
    buf_u16(w->out, 0);
    buf_u32(w->out, (uint32_t)(fields->len + len));
    buf_u64(w->out, w->sequence++);
    buf_u64(w->out, w->batch);
    buf_u32(w->out, crc);
    if (!w->out->failed)
        buf_u32(w->out, crc32c(0, w->out->bytes + start, HEADER_LEN - 8));
    buf_u32(w->out, END_MARK);
    buf_append(w->out, fields->bytes, fields->len);
    buf_append(w->out, bytes, len);
    buf_u32(w->out, TRAILER);
}

/* Fields of a record are few and fixed: they stay below this. */
enum { FIELDS_MAX = 64 };

static void record_put_fields(struct record_writer *w, uint8_t type, struct buf *fields,
                              const void *bytes, size_t len)
{
    if (fields->failed)
        w->out->failed = true;
    else
        record_put(w, type, fields, bytes, len);
    buf_close(fields);
}

void record_put_header(struct record_writer *w, uint64_t start_index, uint64_t sealed)
{
    struct buf fields;

    buf_init(&fields, FIELDS_MAX);
    buf_u32(&fields, STORAGE_FORMAT);
    buf_u64(&fields, start_index);
    buf_u64(&fields, sealed);
    record_put_fields(w, RECORD_HEADER, &fields, NULL, 0);
}

void record_put_term(struct record_writer *w, uint64_t term, uint64_t voted_for, uint64_t owner, uint64_t turn)
{
    struct buf fields;

    buf_init(&fields, FIELDS_MAX);
    buf_u64(&fields, term);
    buf_u64(&fields, voted_for);
    buf_u64(&fields, owner);
    buf_u64(&fields, turn);
    record_put_fields(w, RECORD_TERM, &fields, NULL, 0);
}

void record_put_entry(struct record_writer *w, const struct storage_entry *entry)
{
    struct buf fields;

    buf_init(&fields, FIELDS_MAX);
    buf_u64(&fields, entry->index);
    buf_u64(&fields, entry->term);
    buf_u8(&fields, entry->type);
    record_put_fields(w, RECORD_ENTRY, &fields, entry->bytes, entry->len);
}

void record_put_truncate(struct record_writer *w, uint64_t index)
{
    struct buf fields;

    buf_init(&fields, FIELDS_MAX);
    buf_u64(&fields, index);
    record_put_fields(w, RECORD_TRUNCATE, &fields, NULL, 0);
}

/* ---- reading ---- */

enum verdict {
    RECORD_WHOLE,
    RECORD_END,     /* nothing begins here */
    RECORD_TORN,    /* zeroes where something should stand */
    RECORD_DAMAGED, /* everything was written once, and is not what was written */
};

static bool all_zero(const uint8_t *bytes, size_t len)
{
    return len == 0 || (bytes[0] == 0 && memcmp(bytes, bytes + 1, len - 1) == 0);
}

/* Is a whole sector's share of [offset, offset + len) zero? */
static bool lacks_sector(const uint8_t *image, size_t image_len, size_t offset, size_t len)
{
    size_t end = offset + len;

    if (end > image_len)
        return true;
    while (offset < end) {
        size_t next = (offset / RECORD_SECTOR + 1) * RECORD_SECTOR;

        if (next > end)
            next = end;
        if (all_zero(image + offset, next - offset))
            return true;
        offset = next;
    }
    return false;
}

static bool header_read(const uint8_t *at, struct record *ret)
{
    struct reader r;
    uint32_t crc;
    uint8_t mark;

    reader_init(&r, at, HEADER_LEN);
    mark = reader_u8(&r);
    *ret = (struct record){.type = reader_u8(&r)};
    if (reader_u16(&r) != 0)
        return false;
    ret->payload_len = reader_u32(&r);
    ret->sequence = reader_u64(&r);
    ret->batch = reader_u64(&r);
    ret->payload_crc = reader_u32(&r);
    crc = reader_u32(&r);
    ret->payload = at + HEADER_LEN;
    ret->len = HEADER_LEN + ret->payload_len + TRAILER_LEN;
    return mark == MARK && reader_u32(&r) == END_MARK && crc == crc32c(0, at, HEADER_LEN - 8) &&
           ret->payload_len <= RECORD_PAYLOAD_MAX;
}

static bool body_whole(const struct record *record)
{
    struct reader r;

    reader_init(&r, record->payload + record->payload_len, TRAILER_LEN);
    return reader_u32(&r) == TRAILER &&
           crc32c(0, record->payload, record->payload_len) == record->payload_crc;
}

static enum verdict record_read(const uint8_t *image, size_t len, size_t offset, struct record *ret)
{
    const uint8_t *at = image + offset;
    size_t left = len - offset;

    if (left == 0 || all_zero(at, left < HEADER_LEN ? left : HEADER_LEN))
        return RECORD_END;
    if (left < HEADER_LEN)
        return RECORD_TORN;
    if (!header_read(at, ret))
        return at[0] == 0 || at[HEADER_LEN - 1] == 0 ? RECORD_TORN : RECORD_DAMAGED;
    if (ret->len <= left && body_whole(ret))
        return RECORD_WHOLE;
    if (ret->len > left || at[ret->len - 1] == 0 || lacks_sector(image, len, offset, ret->len))
        return RECORD_TORN;
    return RECORD_DAMAGED;
}

int record_read_entry(const uint8_t *bytes, size_t len, struct storage_entry *ret)
{
    struct record record;
    struct reader r;

    if (record_read(bytes, len, 0, &record) != RECORD_WHOLE || record.type != RECORD_ENTRY)
        return ERR_CORRUPT;
    reader_init(&r, record.payload, record.payload_len);
    ret->index = reader_u64(&r);
    ret->term = reader_u64(&r);
    ret->type = reader_u8(&r);
    ret->len = r.left;
    ret->bytes = reader_bytes(&r, r.left);
    return r.failed ? ERR_CORRUPT : 0;
}

void log_content_close(struct log_content *c)
{
    free(c->entries);
    free(c->spans);
    *c = (struct log_content){0};
}

static int content_add(struct log_content *c, const struct storage_entry *entry,
                       struct record_span span)
{
    if (c->entries_nr == c->entries_cap) {
        size_t cap = c->entries_cap == 0 ? 64 : c->entries_cap * 2;
        struct storage_entry *entries = realloc(c->entries, cap * sizeof *entries);
        struct record_span *spans;

        if (entries == NULL)
            return ERR_NOMEM;
        c->entries = entries;
        spans = realloc(c->spans, cap * sizeof *spans);
        if (spans == NULL)
            return ERR_NOMEM;
        c->spans = spans;
        c->entries_cap = cap;
    }
    c->entries[c->entries_nr] = *entry;
    c->spans[c->entries_nr++] = span;
    return 0;
}

static int content_add_entry(struct log_content *c, const uint8_t *at, const struct record *record,
                             uint64_t offset)
{
    struct storage_entry entry;
    uint64_t next = c->start_index + c->entries_nr;

    if (record_read_entry(at, record->len, &entry) != 0 || entry.index != next || entry.term == 0 ||
        (c->entries_nr > 0 && entry.term < c->entries[c->entries_nr - 1].term))
        return ERR_CORRUPT;
    return content_add(c, &entry, (struct record_span){offset, (uint32_t)record->len});
}

/* One whole record after the file's header. */
static int content_apply(struct log_content *c, const uint8_t *at, const struct record *record,
                         uint64_t offset)
{
    struct reader r;
    uint64_t term, voted_for, index, owner;

    reader_init(&r, record->payload, record->payload_len);
    switch (record->type) {
    case RECORD_ENTRY:
        return content_add_entry(c, at, record, offset);
    case RECORD_TERM:
        term = reader_u64(&r);
        voted_for = reader_u64(&r);
        owner = reader_u64(&r);
        c->turn = reader_u64(&r);
        if (!reader_done(&r) || term < c->term || (c->owner != 0 && owner != c->owner) ||
            (term == c->term && c->voted_for != 0 && voted_for != c->voted_for))
            return ERR_CORRUPT;
        c->owner = owner;
        c->term = term;
        c->voted_for = voted_for;
        return 0;
    case RECORD_TRUNCATE:
        index = reader_u64(&r);
        if (!reader_done(&r) || index < c->start_index || index - c->start_index > c->entries_nr)
            return ERR_CORRUPT;
        c->entries_nr = (size_t)(index - c->start_index);
        return 0;
    default:
        return ERR_CORRUPT;
    }
}

static int content_header(struct log_content *c, const struct record *record, uint64_t *ret_sealed)
{
    struct reader r;
    uint32_t format;

    reader_init(&r, record->payload, record->payload_len);
    format = reader_u32(&r);
    if (record->type != RECORD_HEADER || r.failed)
        return ERR_CORRUPT;
    if (format > STORAGE_FORMAT)
        return ERR_NEWER;
    c->start_index = reader_u64(&r);
    *ret_sealed = reader_u64(&r);
    return reader_done(&r) && format == STORAGE_FORMAT && c->start_index > 0 ? 0 : ERR_CORRUPT;
}

/* Behind a torn place, whole records of the same write may stand; one of a later write proves that
 * the place was whole once. */
static bool later_write_follows(const uint8_t *image, size_t len, size_t offset, uint64_t expected)
{
    struct record record;

    for (offset++; offset + HEADER_LEN <= len; offset++) {
        const uint8_t *mark = memchr(image + offset, MARK, len - offset - HEADER_LEN + 1);

        if (mark == NULL)
            return false;
        offset = (size_t)(mark - image);
        if (header_read(mark, &record) && record.len <= len - offset && body_whole(&record) &&
            record.sequence > expected && record.batch > expected)
            return true;
    }
    return false;
}

static size_t written_len(const uint8_t *image, size_t len)
{
    static const uint8_t zeros[512];

    while (len >= sizeof zeros && memcmp(image + len - sizeof zeros, zeros, sizeof zeros) == 0)
        len -= sizeof zeros; /* what is preallocated is long */
    while (len > 0 && image[len - 1] == 0)
        len--;
    return len;
}

/* The log ends at c->end: by its last write, or because something is wrong there. */
static int content_end(struct log_content *c, const uint8_t *image, size_t len, uint64_t sealed,
                       enum verdict verdict, char *reason)
{
    size_t end = (size_t)c->end;
    size_t written = written_len(image, len);

    if (verdict == RECORD_DAMAGED || end < sealed) {
        snprintf(reason, REASON_LEN, "record at byte %zu is damaged", end);
        return ERR_CORRUPT;
    }
    if (later_write_follows(image, len, end, c->sequence)) {
        snprintf(reason, REASON_LEN, "record at byte %zu is missing, later ones are there", end);
        return ERR_CORRUPT;
    }
    c->torn = written > end ? written - end : 0;
    return 0;
}

int log_content_read(const uint8_t *image, size_t len, struct log_content *ret,
                     char reason[REASON_LEN])
{
    struct log_content c = {0};
    struct record record;
    enum verdict verdict;
    uint64_t sealed, batch;
    int rv;

    *ret = c;
    if (record_read(image, len, 0, &record) != RECORD_WHOLE) {
        snprintf(reason, REASON_LEN, "the header of the file is damaged");
        return ERR_CORRUPT;
    }
    rv = content_header(&c, &record, &sealed);
    if (rv != 0) {
        snprintf(reason, REASON_LEN, "the header of the file is not one of format %d or older",
                 STORAGE_FORMAT);
        return rv;
    }
    batch = record.batch;
    c.sequence = record.sequence + 1;
    c.end = record.len;
    for (;;) {
        size_t offset = (size_t)c.end;

        verdict = record_read(image, len, offset, &record);
        if (verdict != RECORD_WHOLE)
            break;
        rv = ERR_CORRUPT;
        if (record.sequence == c.sequence && (record.batch == batch || record.batch == c.sequence))
            rv = content_apply(&c, image + offset, &record, offset);
        if (rv != 0) {
            snprintf(reason, REASON_LEN, "record at byte %zu does not belong there", offset);
            break;
        }
        batch = record.batch;
        c.sequence++;
        c.end += record.len;
    }
    if (rv == 0)
        rv = content_end(&c, image, len, sealed, verdict, reason);
    *ret = c;
    return rv;
}

bool log_foreign(const struct log_content *c, uint64_t owner)
{
    return c->owner != 0 && owner != 0 && c->owner != owner;
}

const char log_gap_text[] = "it begins after the snapshot";
const char log_missing_text[] = "it is missing, and with it this node's term and vote";
const char log_foreign_text[] = "it is the log of another Raft directory, copied here";
const char checksum_text[] = "its checksum or its contents are wrong";

enum log_fit log_fit(const struct log_content *c, const struct storage_snapshot *snapshot)
{
    if (c->start_index > snapshot->index + 1)
        return LOG_GAP;
    if (snapshot->index == 0 || c->start_index > snapshot->index)
        return LOG_JOINS;
    if (c->start_index + c->entries_nr <= snapshot->index)
        return LOG_VOID;
    return c->entries[snapshot->index - c->start_index].term != snapshot->term ? LOG_VOID : LOG_JOINS;
}

/* ---- snapshot: magic, format, indexes, lengths, bytes, crc of all ---- */

enum { SNAPSHOT_MAGIC = 0x4E535150 }; /* "PQSN" */

void snapshot_encode(const struct storage_snapshot *s, struct buf *out)
{
    buf_u32(out, SNAPSHOT_MAGIC);
    buf_u32(out, STORAGE_FORMAT);
    buf_u64(out, s->index);
    buf_u64(out, s->term);
    buf_u64(out, s->configuration_index);
    buf_u32(out, (uint32_t)s->configuration_len);
    buf_u32(out, (uint32_t)s->data_len);
    buf_append(out, s->configuration, s->configuration_len);
    buf_append(out, s->data, s->data_len);
    if (!out->failed)
        buf_u32(out, crc32c(0, out->bytes, out->len));
}

int snapshot_copy(const struct storage_snapshot *from, struct storage_snapshot *ret)
{
    struct storage_snapshot s = *from;

    s.configuration = malloc(from->configuration_len + 1);
    s.data = malloc(from->data_len + 1);
    if (s.configuration == NULL || s.data == NULL) {
        storage_snapshot_close(&s);
        return ERR_NOMEM;
    }
    if (from->configuration_len > 0)
        memcpy(s.configuration, from->configuration, from->configuration_len);
    if (from->data_len > 0)
        memcpy(s.data, from->data, from->data_len);
    *ret = s;
    return 0;
}

int snapshot_decode(const uint8_t *bytes, size_t len, struct storage_snapshot *ret)
{
    struct storage_snapshot borrowed = {0};
    struct reader r, crc;
    uint32_t format;

    if (len < 8)
        return ERR_CORRUPT;
    reader_init(&crc, bytes + len - 4, 4);
    if (reader_u32(&crc) != crc32c(0, bytes, len - 4))
        return ERR_CORRUPT;
    reader_init(&r, bytes, len - 4);
    if (reader_u32(&r) != SNAPSHOT_MAGIC)
        return ERR_CORRUPT;
    format = reader_u32(&r);
    if (format > STORAGE_FORMAT)
        return ERR_NEWER;
    borrowed.index = reader_u64(&r);
    borrowed.term = reader_u64(&r);
    borrowed.configuration_index = reader_u64(&r);
    borrowed.configuration_len = reader_u32(&r);
    borrowed.data_len = reader_u32(&r);
    borrowed.configuration = (uint8_t *)(uintptr_t)reader_bytes(&r, borrowed.configuration_len);
    borrowed.data = (uint8_t *)(uintptr_t)reader_bytes(&r, borrowed.data_len);
    if (!reader_done(&r) || borrowed.index == 0 || borrowed.term == 0 ||
        borrowed.configuration_index == 0 || borrowed.configuration_index > borrowed.index)
        return ERR_CORRUPT;
    return snapshot_copy(&borrowed, ret);
}

void storage_snapshot_close(struct storage_snapshot *s)
{
    free(s->configuration);
    free(s->data);
    *s = (struct storage_snapshot){0};
}
