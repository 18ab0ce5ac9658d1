#include "pgquorum/base/buf.h"

#include <assert.h>
#include <endian.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#ifdef __aarch64__
#include <arm_acle.h>
#include <sys/auxv.h>
#endif

void buf_init(struct buf *b, size_t max)
{
    *b = (struct buf){.max = max};
}

void buf_close(struct buf *b)
{
    free(b->bytes);
    buf_init(b, b->max);
}

void buf_clear(struct buf *b)
{
    b->len = 0;
    b->failed = false;
}

/* Room for `more` bytes and one NUL behind them, which buf_cstr needs. */
static bool buf_reserve(struct buf *b, size_t more)
{
    size_t cap = b->cap == 0 ? 64 : b->cap;
    uint8_t *bytes;

    if (b->failed || more > b->max || b->len > b->max - more) {
        b->failed = true;
        return false;
    }
    if (b->len + more + 1 <= b->cap)
        return true;
    while (cap < b->len + more + 1)
        cap *= 2;
    bytes = realloc(b->bytes, cap);
    if (bytes == NULL) {
        b->failed = true;
        return false;
    }
    b->bytes = bytes;
    b->cap = cap;
    return true;
}

void buf_append(struct buf *b, const void *bytes, size_t len)
{
    if (!buf_reserve(b, len) || len == 0)
        return;
    memcpy(b->bytes + b->len, bytes, len);
    b->len += len;
}

void buf_consume(struct buf *b, size_t len)
{
    assert(len <= b->len);
    if (len > 0)
        memmove(b->bytes, b->bytes + len, b->len - len);
    b->len -= len;
}

void buf_printf(struct buf *b, const char *fmt, ...)
{
    va_list args, again;
    int len;

    va_start(args, fmt);
    va_copy(again, args);
    len = vsnprintf(NULL, 0, fmt, args);
    va_end(args);
    assert(len >= 0);
    if (buf_reserve(b, (size_t)len)) {
        vsnprintf((char *)b->bytes + b->len, (size_t)len + 1, fmt, again);
        b->len += (size_t)len;
    }
    va_end(again);
}

void buf_shell_word(struct buf *out, const char *word)
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-./=+,";
    const char *quote = word[strspn(word, plain)] == '\0' ? "" : "'";

    buf_printf(out, "%s%s", out->len > 0 ? " " : "", quote);
    for (; *word != '\0'; word++) {
        if (*word == '\'')
            buf_printf(out, "'\\''");
        else
            buf_append(out, word, 1);
    }
    buf_printf(out, "%s", quote);
}

void buf_u8(struct buf *b, uint8_t v)
{
    buf_append(b, &v, 1);
}

static void buf_le(struct buf *b, uint64_t v, size_t len)
{
    v = htole64(v);
    buf_append(b, &v, len);
}

void buf_u16(struct buf *b, uint16_t v)
{
    buf_le(b, v, 2);
}

void buf_u32(struct buf *b, uint32_t v)
{
    buf_le(b, v, 4);
}

void buf_u64(struct buf *b, uint64_t v)
{
    buf_le(b, v, 8);
}

void buf_str(struct buf *b, const char *s)
{
    size_t len = s == NULL ? 0 : strlen(s);

    if (len > UINT32_MAX) {
        b->failed = true;
        return;
    }
    buf_u32(b, (uint32_t)len);
    buf_append(b, s, len);
}

const char *buf_cstr(struct buf *b)
{
    if (b->failed || b->len == 0 || !buf_reserve(b, 0))
        return "";
    b->bytes[b->len] = 0;
    return (const char *)b->bytes;
}

void reader_init(struct reader *r, const void *bytes, size_t len)
{
    *r = (struct reader){.at = bytes, .left = len};
}

const uint8_t *reader_bytes(struct reader *r, size_t len)
{
    const uint8_t *at = r->at;

    if (r->failed || len > r->left) {
        r->failed = true;
        return NULL;
    }
    if (len > 0)
        r->at += len;
    r->left -= len;
    return at;
}

static uint64_t reader_le(struct reader *r, size_t len)
{
    const uint8_t *bytes = reader_bytes(r, len);
    uint64_t v = 0;

    if (bytes == NULL)
        return 0;
    memcpy(&v, bytes, len);
    return le64toh(v);
}

uint8_t reader_u8(struct reader *r)
{
    return (uint8_t)reader_le(r, 1);
}

uint16_t reader_u16(struct reader *r)
{
    return (uint16_t)reader_le(r, 2);
}

uint32_t reader_u32(struct reader *r)
{
    return (uint32_t)reader_le(r, 4);
}

uint64_t reader_u64(struct reader *r)
{
    return reader_le(r, 8);
}

void reader_str(struct reader *r, char *dst, size_t dst_len)
{
    uint32_t len = reader_u32(r);
    const uint8_t *bytes;

    dst[0] = 0;
    if (len >= dst_len)
        r->failed = true;
    bytes = reader_bytes(r, len);
    if (bytes == NULL)
        return;
    if (len > 0 && memchr(bytes, 0, len) != NULL) {
        r->failed = true;
        return;
    }
    if (len > 0)
        memcpy(dst, bytes, len);
    dst[len] = 0;
}

bool reader_done(const struct reader *r)
{
    return !r->failed && r->left == 0;
}

#ifdef __x86_64__
__attribute__((target("sse4.2"))) static uint32_t crc32c_instruction(uint32_t crc, const void *bytes, size_t len)
{
    const uint8_t *at = bytes;
    uint64_t sum = ~crc, word;

    for (; len >= sizeof(word); at += sizeof(word), len -= sizeof(word)) {
        memcpy(&word, at, sizeof(word));
        sum = __builtin_ia32_crc32di(sum, word);
    }
    for (; len > 0; at++, len--)
        sum = __builtin_ia32_crc32qi((uint32_t)sum, *at);
    return ~(uint32_t)sum;
}
#elif defined(__aarch64__)
__attribute__((target("+crc"))) static uint32_t crc32c_instruction(uint32_t crc, const void *bytes, size_t len)
{
    const uint8_t *at = bytes;
    uint32_t sum = ~crc;
    uint64_t word;

    for (; len >= sizeof(word); at += sizeof(word), len -= sizeof(word)) {
        memcpy(&word, at, sizeof(word));
        sum = __crc32cd(sum, le64toh(word));
    }
    for (; len > 0; at++, len--)
        sum = __crc32cb(sum, *at);
    return ~sum;
}
#endif

/* Half a byte at a time: the table fits into one line of the cache. */
uint32_t crc32c_portable(uint32_t crc, const void *bytes, size_t len)
{
    static const uint32_t table[16] = { /* polynomial 0x82f63b78 */
        0x00000000, 0x105ec76f, 0x20bd8ede, 0x30e349b1,
        0x417b1dbc, 0x5125dad3, 0x61c69362, 0x7198540d,
        0x82f63b78, 0x92a8fc17, 0xa24bb5a6, 0xb21572c9,
        0xc38d26c4, 0xd3d3e1ab, 0xe330a81a, 0xf36e6f75,
    };
    const uint8_t *at = bytes;

    crc = ~crc;
    for (size_t i = 0; i < len; i++) {
        crc ^= at[i];
        crc = (crc >> 4) ^ table[crc & 15];
        crc = (crc >> 4) ^ table[crc & 15];
    }
    return ~crc;
}

uint32_t crc32c(uint32_t crc, const void *bytes, size_t len)
{
#ifdef __x86_64__ /* an election waits while a backlog of WAL is read */
    if (__builtin_cpu_supports("sse4.2"))
        return crc32c_instruction(crc, bytes, len);
#elif defined(__aarch64__)
    if ((getauxval(AT_HWCAP) & HWCAP_CRC32) != 0) /* they are optional in ARMv8.0 */
        return crc32c_instruction(crc, bytes, len);
#endif
    return crc32c_portable(crc, bytes, len);
}
