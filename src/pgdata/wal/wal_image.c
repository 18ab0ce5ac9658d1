/* Both formats are a sequence of literal bytes and of matches, which repeat earlier output. They are described in
 * PostgreSQL's pg_lzcompress.c, and in LZ4's "Block Format Description". */

#include "wal_image.h"

#include "pgquorum/base/buf.h"

#include <assert.h>
#include <string.h>

enum {
    NIBBLE = 0x0F, /* a length of four bits; the largest says that more bytes of it follow */
    PGLZ_MATCH_MIN = 3,
    LZ4_MATCH_MIN = 4,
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

/* ---- pglz ---- */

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

/* ---- LZ4 ---- */

static size_t read_lz4_length(struct reader *r, size_t len)
{
    bool continues = len == NIBBLE;

    while (continues) {
        uint8_t more = reader_u8(r);

        len += more;
        continues = more == UINT8_MAX;
    }
    return len;
}

/* A token has the lengths of the literals and of the match that follow it. The last one has no match. */
static bool read_lz4(struct wal_image *image, struct reader *r)
{
    for (;;) {
        size_t token = reader_u8(r), distance, len;

        if (!add_literals(image, r, read_lz4_length(r, token >> 4)))
            return false;
        if (r->left == 0)
            return true;
        distance = reader_u16(r);
        len = read_lz4_length(r, token & NIBBLE) + LZ4_MATCH_MIN;
        if (r->failed || !add_match(image, distance, len))
            return false;
    }
}

/* ---- any image ---- */

bool wal_image_is_readable(const struct wal_block *block)
{
    return block->image_len > 0 && block->compression != WAL_ZSTD;
}

bool wal_image_read(const struct wal_block *block, struct wal_image *ret)
{
    struct reader r;

    assert(wal_image_is_readable(block) && block->image != NULL);
    reader_init(&r, block->image, block->image_len);
    ret->len = 0;
    if (block->compression == WAL_PGLZ)
        return read_pglz(ret, &r);
    if (block->compression == WAL_LZ4)
        return read_lz4(ret, &r);
    return add_literals(ret, &r, block->image_len);
}
