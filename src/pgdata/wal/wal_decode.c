#include "wal_decode.h"

#include "pgdata/wal/wal_format.h"

#include <stdckdint.h>

enum {
    BLOCK_FORK_MASK = 0x0F,
    BLOCK_HAS_IMAGE = 0x10,
    BLOCK_WILL_INIT = 0x40,
    BLOCK_SAME_RELATION = 0x80,
    IMAGE_HAS_HOLE = 0x01,
    IMAGE_PGLZ_BEFORE_15 = 0x02,
    IMAGE_PGLZ = 0x04,
    IMAGE_LZ4 = 0x08,
    IMAGE_ZSTD = 0x10,

    XACT_HAS_INFO = 0x80,
    HAS_DATABASE = 1 << 0,
    HAS_SUBTRANSACTIONS = 1 << 1,
    HAS_FILES = 1 << 2,
    HAS_INVALIDATIONS = 1 << 3,
    HAS_PREPARED_XID = 1 << 4,
    HAS_STATISTICS = 1 << 8,
    INVALIDATION_LEN = 16,
    STATISTIC_LEN = 16,
    STATISTIC_LEN_BEFORE_18 = 12,
};

static enum wal_compression compression_of(uint8_t flags, unsigned major)
{
    if (major < 15)
        return (flags & IMAGE_PGLZ_BEFORE_15) != 0 ? WAL_PGLZ : WAL_UNCOMPRESSED;
    if ((flags & IMAGE_PGLZ) != 0)
        return WAL_PGLZ;
    if ((flags & IMAGE_LZ4) != 0)
        return WAL_LZ4;
    return (flags & IMAGE_ZSTD) != 0 ? WAL_ZSTD : WAL_UNCOMPRESSED;
}

static void read_image_header(struct reader *r, unsigned major, struct wal_block *block)
{
    uint8_t flags;

    block->image_len = reader_u16(r);
    (void)reader_u16(r); /* where the hole begins */
    flags = reader_u8(r);
    block->has_hole = (flags & IMAGE_HAS_HOLE) != 0;
    block->compression = compression_of(flags, major);
    if (block->has_hole && block->compression != WAL_UNCOMPRESSED)
        (void)reader_u16(r); /* its length */
}

bool wal_read_block(struct reader *r, unsigned major, struct wal_block *block)
{
    uint8_t flags;

    if (r->left == 0 || r->at[0] > WAL_BLOCK_ID_MAX)
        return false;
    *block = (struct wal_block){.id = reader_u8(r), .relation = block->relation};
    flags = reader_u8(r);
    block->main_fork = (flags & BLOCK_FORK_MASK) == 0;
    block->will_init = (flags & BLOCK_WILL_INIT) != 0;
    block->data_len = reader_u16(r);
    if ((flags & BLOCK_HAS_IMAGE) != 0)
        read_image_header(r, major, block);
    if ((flags & BLOCK_SAME_RELATION) == 0) {
        block->relation.tablespace = reader_u32(r);
        block->relation.database = reader_u32(r);
        block->relation.node = reader_u32(r);
    }
    block->number = reader_u32(r);
    return !r->failed;
}

/* Reads a header that is no block's. Returns the length of the main data, if it gives that. */
static uint32_t read_other_header(struct reader *r)
{
    switch (reader_u8(r)) {
    case ID_DATA_SHORT:
        return reader_u8(r);
    case ID_DATA_LONG:
        return reader_u32(r);
    case ID_ORIGIN:
        (void)reader_u16(r);
        return 0;
    case ID_TOPLEVEL_XID:
        (void)reader_u32(r);
        return 0;
    default:
        r->failed = true;
        return 0;
    }
}

/* All headers come first. They end where only the bytes that they have announced are left. */
bool wal_decode(const uint8_t *body, size_t len, unsigned major, struct wal_parts *ret)
{
    struct wal_block block = {0};
    size_t announced = 0;
    struct reader r;

    reader_init(&r, body, len);
    ret->blocks_nr = 0;
    while (!r.failed && r.left > announced) {
        if (ret->blocks_nr <= WAL_BLOCK_ID_MAX && wal_read_block(&r, major, &block)) {
            ret->blocks[ret->blocks_nr++] = block;
            announced += (size_t)block.image_len + block.data_len;
        } else {
            announced += read_other_header(&r);
        }
    }
    if (r.failed || r.left != announced)
        return false;
    for (unsigned i = 0; i < ret->blocks_nr; i++) {
        ret->blocks[i].image = reader_bytes(&r, ret->blocks[i].image_len);
        ret->blocks[i].data = reader_bytes(&r, ret->blocks[i].data_len);
    }
    ret->main_data = r;
    return true;
}

static struct reader read_array(struct reader *r, bool present, size_t item_len)
{
    size_t len = 0;
    const uint8_t *bytes;

    if (present && ckd_mul(&len, reader_u32(r), item_len))
        r->failed = true;
    bytes = reader_bytes(r, len);
    return (struct reader){.at = bytes, .left = r->failed ? 0 : len};
}

struct wal_ending wal_read_ending(const struct wal_record *record, struct reader r, unsigned major)
{
    struct wal_ending ending = {.xid = record->xid, .time_us = reader_u64(&r) + POSTGRES_EPOCH_US};
    uint32_t has = (record->info & XACT_HAS_INFO) != 0 ? reader_u32(&r) : 0;

    if ((has & HAS_DATABASE) != 0)
        (void)reader_u64(&r);
    ending.subtransactions = read_array(&r, (has & HAS_SUBTRANSACTIONS) != 0, sizeof(uint32_t));
    ending.removed_files = read_array(&r, (has & HAS_FILES) != 0, sizeof(struct relation_id));
    (void)read_array(&r, (has & HAS_STATISTICS) != 0, major < 18 ? STATISTIC_LEN_BEFORE_18 : STATISTIC_LEN);
    (void)read_array(&r, (has & HAS_INVALIDATIONS) != 0, INVALIDATION_LEN);
    if ((has & HAS_PREPARED_XID) != 0)
        ending.xid = reader_u32(&r);
    return ending;
}
