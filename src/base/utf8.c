#include "pgquorum/base/utf8.h"

#include <stdint.h>
#include <string.h>

size_t utf8_decode(const void *bytes, size_t left, uint32_t *ret_code)
{
    static const uint32_t least[] = {0, 0, 0x80, 0x800, 0x10000};
    const unsigned char *s = bytes;
    size_t len = s[0] < 0x80                   ? 1
                 : s[0] >= 0xc2 && s[0] < 0xe0 ? 2
                 : s[0] >= 0xe0 && s[0] < 0xf0 ? 3
                 : s[0] >= 0xf0 && s[0] < 0xf5 ? 4
                                               : 0;
    uint32_t code;

    *ret_code = s[0];
    if (len < 2 || len > left)
        return len < 2 ? len : 0;
    code = s[0] & (0xffu >> (len + 1));
    for (size_t i = 1; i < len; i++) {
        if ((s[i] & 0xc0) != 0x80)
            return 0;
        code = code << 6 | (s[i] & 0x3fu);
    }
    if (code < least[len] || code > 0x10ffff || (code >= 0xd800 && code < 0xe000))
        return 0;
    *ret_code = code;
    return len;
}

/* Length of the ASCII prefix: the fast path for nearly every text. */
static size_t ascii_len(const unsigned char *s, size_t left)
{
    size_t len = 0;
    uint64_t word;

    for (; len + sizeof(word) <= left; len += sizeof(word)) {
        memcpy(&word, s + len, sizeof(word));
        if ((word & UINT64_C(0x8080808080808080)) != 0)
            break;
    }
    while (len < left && s[len] < 0x80)
        len++;
    return len;
}

bool utf8_valid(const char *text)
{
    size_t size = strlen(text), at = ascii_len((const unsigned char *)text, size);

    while (at < size) {
        size_t len = utf8_decode(text + at, size - at, &(uint32_t){0});

        if (len == 0)
            return false;
        at += len;
    }
    return true;
}

void utf8_sanitize(void *bytes, size_t len)
{
    unsigned char *text = bytes;

    for (size_t at = ascii_len(text, len); at < len;) {
        size_t valid = utf8_decode(text + at, len - at, &(uint32_t){0});

        if (valid == 0)
            text[at++] = '?';
        at += valid;
    }
}

char *utf8_printable(char *text)
{
    for (char *at = text; *at != '\0'; at++) {
        if ((unsigned char)*at < ' ')
            *at = ' ';
    }
    utf8_sanitize(text, strlen(text));
    return text;
}

const char *utf8_trim_secret(char *text, size_t len)
{
    /* clang-format off */
    static const char *const invisible[][3] = { /* ranges, whose first and last character have the same length */
        {BYTE_ORDER_MARK, BYTE_ORDER_MARK, "a byte order mark"}, {"\u00a0", "\u00a0", "a no-break space"},
        {"\u00ad", "\u00ad", "a soft hyphen"}, {"\u2000", "\u200f", "a zero-width or special space"},
        {"\u2028", "\u202f", "an invisible character"}, {"\u205f", "\u206f", "an invisible character"},
        {"\n", "\n", "a second line"}, {"\r", "\r", "a carriage return"}, {"\x01", "\x1f", "a tab or control code"}};
    /* clang-format on */
    bool has_nul = strlen(text) < len;

    for (len = strlen(text); len > 0 && strchr("\r\n", text[len - 1]) != NULL; len--)
        text[len - 1] = '\0';
    if (has_nul || !utf8_valid(text))
        return has_nul ? "a NUL byte, as in UTF-16" : "another encoding than UTF-8";
    for (size_t i = 0; i < sizeof(invisible) / sizeof(invisible[0]); i++) {
        for (size_t at = 0, n = strlen(invisible[i][0]); at < len; at++) {
            if (strncmp(text + at, invisible[i][0], n) >= 0 && strncmp(text + at, invisible[i][1], n) <= 0)
                return invisible[i][2];
        }
    }
    return len > 0 && (text[0] == ' ' || text[len - 1] == ' ') ? "a space at its start or end" : NULL;
}
