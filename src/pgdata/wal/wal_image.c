/* pglz has no library. An image in that format is a sequence of literal bytes and of matches, which repeat earlier
 * output, as PostgreSQL's pg_lzcompress.c describes. */

#include "wal_image.h"

#include "pgquorum/base/buf.h"

#include <assert.h>
#include <lz4.h>
#include <string.h>
#include <zstd.h>

enum {
    NIBBLE = 0x0F, /* a length of four bits; the largest says that more bytes of it follow */
    PGLZ_MATCH_MIN = 3,
};

static bool add_literals(struct wal_image *image, struct reader *r, size_t len)
{
    const uint8_t *bytes = reader_bytes(r, len);

    if (r->failed || len > sizeof(image->bytes) - image->len)
        return false;
    memcpy(image->bytes + image->len, bytes, len);
    image->len += len;
    return true;
}

/* ---- pglz ---- */

/* A match may be longer than its distance, and then repeats its own beginning. */
static bool add_match(struct wal_image *image, size_t distance, size_t len)
{
    if (distance == 0 || distance > image->len || len > sizeof(image->bytes) - image->len)
        return false;
    for (size_t i = image->len; i < image->len + len; i++)
        image->bytes[i] = image->bytes[i - distance];
    image->len += len;
    return true;
}

static bool add_pglz_match(struct wal_image *image, struct reader *r)
{
    size_t first = reader_u8(r), distance = (first >> 4) << 8 | reader_u8(r);
    size_t len = first & NIBBLE;

    if (len == NIBBLE)
        len += reader_u8(r);
    return !r->failed && add_match(image, distance, len + PGLZ_MATCH_MIN);
}

/* A control byte says which of the next eight items are matches. Each other item is one literal. */
static bool read_pglz(struct wal_image *image, struct reader *r)
{
    while (r->left > 0) {
        unsigned control = reader_u8(r);

        for (unsigned item = 0; item < 8 && r->left > 0; item++) {
            bool is_match = (control >> item & 1) != 0;

            if (!(is_match ? add_pglz_match(image, r) : add_literals(image, r, 1)))
                return false;
        }
    }
    return true;
}

/* ---- LZ4 and Zstandard ---- */

static bool read_lz4(struct wal_image *image, const struct wal_block *block)
{
    const char *packed = (const char *)block->image;
    int len = LZ4_decompress_safe(packed, (char *)image->bytes, block->image_len, sizeof(image->bytes));

    if (len < 0)
        return false;
    image->len = (size_t)len;
    return true;
}

static bool read_zstd(struct wal_image *image, const struct wal_block *block)
{
    size_t len = ZSTD_decompress(image->bytes, sizeof(image->bytes), block->image, block->image_len);

    if (ZSTD_isError(len))
        return false;
    image->len = len;
    return true;
}

/* ---- any image ---- */

bool wal_image_read(const struct wal_block *block, struct wal_image *ret)
{
    struct reader r;

    assert(block->image_len > 0 && block->image != NULL);
    reader_init(&r, block->image, block->image_len);
    ret->len = 0;
    switch (block->compression) {
    case WAL_PGLZ:
        return read_pglz(ret, &r);
    case WAL_LZ4:
        return read_lz4(ret, block);
    case WAL_ZSTD:
        return read_zstd(ret, block);
    default:
        return add_literals(ret, &r, block->image_len);
    }
}
