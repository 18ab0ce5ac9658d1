/* The other side's WAL is walked once, since it may come over a network. Ours is read ahead of it, in batches. */

#include "wal_compare.h"

#include "pgquorum/base/buf.h"

#include <assert.h>
#include <stddef.h>
#include <sys/param.h>

enum { BATCH_BYTES = 4 << 20 };

struct own_record {
    uint64_t lsn, end, link;
    uint32_t crc;
};

struct comparing {
    const struct wal_comparison *request;
    struct wal_cursor cursor;
    enum wal_end_result search; /* of the last batch */
    struct buf batch;           /* of struct own_record */
    size_t next;                /* index of the first one that has not been passed */
    uint64_t first_lsn;         /* the page at which the other side's WAL is read first */
    struct own_record agreed;   /* the last one that both sides have; end 0 none */
    bool has_gap, differs;
};

static bool collect(void *ctx, const struct wal_record *record)
{
    struct comparing *c = ctx;
    struct own_record own = {record->lsn, record->end, record->link, record->crc};

    if (record->lsn >= c->request->until_lsn)
        return false;
    buf_append(&c->batch, &own, sizeof(own));
    return true;
}

/* Our first record that has not been passed; NULL at the end. */
static const struct own_record *next_own(struct comparing *c)
{
    while (c->next * sizeof(struct own_record) == c->batch.len && c->search == WAL_END_MORE) {
        buf_clear(&c->batch);
        c->next = 0;
        c->search = wal_search(&c->request->own, BATCH_BYTES, &c->cursor, collect, c);
        if (c->batch.failed)
            c->search = WAL_END_UNKNOWN;
    }
    if (c->next * sizeof(struct own_record) == c->batch.len)
        return NULL;
    return (const struct own_record *)(const void *)c->batch.bytes + c->next;
}

static bool continues_agreement(const struct comparing *c, const struct own_record *own)
{
    return c->agreed.end != 0 ? own->link == c->agreed.lsn : own->link < c->request->from_lsn;
}

/* Two valid records that overlap must be the same one. */
static bool visit_other(void *ctx, const struct wal_record *other)
{
    struct comparing *c = ctx;
    const struct own_record *own = next_own(c);

    while (own != NULL && own->end <= other->lsn) {
        c->has_gap = true;
        c->next++;
        own = next_own(c);
    }
    if (own == NULL || other->lsn >= c->request->until_lsn)
        return false;
    if (other->end <= own->lsn)
        return true;
    c->differs = own->lsn != other->lsn || own->end != other->end || own->crc != other->crc;
    if (c->differs)
        return false;
    c->has_gap = c->has_gap || !continues_agreement(c, own);
    c->agreed = *own;
    c->next++;
    return next_own(c) != NULL;
}

static int open_other(void *ctx, uint64_t segment)
{
    const struct comparing *c = ctx;
    const struct wal_comparison *request = c->request;
    uint64_t start_lsn = segment * request->own.segment_size;

    if (start_lsn >= request->until_lsn)
        return -1;
    return request->open_other(request->ctx, segment, MAX(start_lsn, c->first_lsn));
}

/* The other side may have flushed only the beginning of its last record. */
static bool is_whole(struct comparing *c, uint64_t agreed_lsn)
{
    const struct own_record *rest = next_own(c);

    if (c->has_gap || c->search == WAL_END_UNKNOWN)
        return false;
    if (rest != NULL)
        return rest->end > c->request->until_lsn && continues_agreement(c, rest);
    return agreed_lsn >= MIN(c->request->until_lsn, c->request->own_lsn);
}

enum wal_agreement wal_compare(const struct wal_comparison *comparison, uint64_t *ret_lsn)
{
    const struct wal_files *files = &comparison->own;
    struct comparing c = {.request = comparison,
                          .cursor.lsn = comparison->from_lsn - comparison->from_lsn % 8,
                          .search = WAL_END_MORE,
                          .batch.max = (size_t)4 * BATCH_BYTES};
    struct wal_source source = {files->segment_size, files->block_size, open_other, visit_other, &c};
    enum wal_agreement agreement = WAL_DIFFERS;

    assert(comparison->from_lsn != 0 && files->block_size != 0 && files->segment_size != 0);
    if (next_own(&c) != NULL) {
        c.first_lsn = next_own(&c)->lsn / files->block_size * files->block_size;
        (void)wal_walk_from(&source, c.first_lsn);
    }
    *ret_lsn = c.differs ? next_own(&c)->lsn : MAX(c.agreed.end, comparison->from_lsn);
    if (!c.differs)
        agreement = is_whole(&c, *ret_lsn) ? WAL_AGREES : WAL_NOT_COMPARED;
    buf_close(&c.batch);
    return agreement;
}

static bool keep_first(void *ctx, const struct wal_record *record)
{
    struct comparing *c = ctx;

    c->agreed = (struct own_record){record->lsn, record->end, record->link, record->crc};
    return false;
}

/* A flush ends with a record, or with a page. */
enum wal_sequel wal_sequel(const struct wal_comparison *comparison)
{
    const struct wal_files *files = &comparison->own;
    uint64_t own_lsn = comparison->own_lsn;
    struct comparing next = {.request = comparison, .first_lsn = own_lsn - own_lsn % files->block_size}, last = {0};
    struct wal_source source = {files->segment_size, files->block_size, open_other, keep_first, &next};

    if (comparison->until_lsn <= own_lsn)
        return WAL_SEQUEL_AWAITED;
    (void)wal_walk_at(&source, own_lsn);
    if (next.agreed.end == 0)
        return comparison->until_lsn % files->block_size == 0 ? WAL_SEQUEL_AWAITED : WAL_SEQUEL_OTHER;
    last.cursor = (struct wal_cursor){.lsn = next.agreed.link, .exact = true};
    (void)wal_search(files, BATCH_BYTES, &last.cursor, keep_first, &last);
    return last.agreed.lsn == next.agreed.link && last.agreed.end == own_lsn ? WAL_SEQUEL_OURS : WAL_SEQUEL_OTHER;
}
