#ifndef PGQUORUM_BUF_H
#define PGQUORUM_BUF_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Growable byte buffer with an upper bound, and bounds-checked little-endian writing and reading.
 * Writers never report an error in place: a failed append (bound reached, out of memory) marks the
 * buffer `failed`, later appends do nothing, and the caller looks once at the end. */

struct buf {
    uint8_t *bytes; /* NULL while empty */
    size_t len;
    size_t cap;
    size_t max; /* bound in bytes; appends beyond it fail */
    bool failed;
};

void buf_init(struct buf *b, size_t max);
void buf_close(struct buf *b); /* frees, leaves an empty buffer with the same bound */
void buf_clear(struct buf *b); /* len = 0, failed = false, memory kept */
void buf_append(struct buf *b, const void *bytes, size_t len);
void buf_consume(struct buf *b, size_t len); /* drop the first len bytes; len <= b->len */
void buf_printf(struct buf *b, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* Appends a word of a shell command, quoted if need be, and after a space unless it is the first. */
void buf_shell_word(struct buf *out, const char *word);
void buf_u8(struct buf *b, uint8_t v);
void buf_u16(struct buf *b, uint16_t v);
void buf_u32(struct buf *b, uint32_t v);
void buf_u64(struct buf *b, uint64_t v);
/* u32 length, then the bytes of the C string without its NUL. NULL is written as "". */
void buf_str(struct buf *b, const char *s);
/* Contents as a C string (appends a NUL that does not count into len); "" when empty or failed. */
const char *buf_cstr(struct buf *b);

/* Reader over borrowed memory. After the first failed read `failed` stays set and all later reads
 * return zeroes. */
struct reader {
    const uint8_t *at;
    size_t left;
    bool failed;
};

void reader_init(struct reader *r, const void *bytes, size_t len);
uint8_t reader_u8(struct reader *r);
uint16_t reader_u16(struct reader *r);
uint32_t reader_u32(struct reader *r);
uint64_t reader_u64(struct reader *r);
/* Borrowed pointer to the next len bytes, NULL on failure. */
const uint8_t *reader_bytes(struct reader *r, size_t len);
/* Copy a length-prefixed text into dst (size dst_len, NUL-terminated); fails when it does not fit or
 * holds a NUL byte. */
void reader_str(struct reader *r, char *dst, size_t dst_len);
/* True when nothing failed and nothing is left: the exact-length check of every decoder. */
bool reader_done(const struct reader *r);

/* CRC-32C (Castagnoli) of bytes, continuing from crc (0 at first). */
uint32_t crc32c(uint32_t crc, const void *bytes, size_t len);
/* The same, as on a processor without an instruction for it. */
uint32_t crc32c_portable(uint32_t crc, const void *bytes, size_t len);

#endif
