#include "fuzz.h"

#include "http/internal.h"

#include <assert.h>
#include <strings.h>

/* The small parsers of the REST API. The first byte says what the rest is: 'B' a user, a NUL, a password, a
 * NUL and an Authorization header, 'N' a network of the allowlist, 'Q' a query string, 'T' a time of an order,
 * anything else an address. */

enum { CREDENTIALS_MAX = 511 };

static void encode64(const char *text, size_t len, struct buf *out)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

    for (size_t i = 0; i < len; i += 3) {
        size_t n = len - i < 3 ? len - i : 3;
        uint32_t bits = 0;

        for (size_t k = 0; k < 3; k++)
            bits = bits << 8 | (k < n ? (uint8_t)text[i + k] : 0u);
        for (size_t k = 0; k < 4; k++)
            buf_u8(out, k <= n ? (uint8_t)digits[bits >> (18 - 6 * k) & 63] : (uint8_t)'=');
    }
}

static void check_basic(const char *text, size_t len)
{
    const char *user = text, *password = text + strlen(text), *header;
    struct buf plain, right;

    if (password == text + len)
        return;
    password++;
    header = password + strlen(password);
    header += header < text + len;
    buf_init(&plain, SIZE_MAX / 2);
    buf_init(&right, SIZE_MAX / 2);
    buf_printf(&plain, "%s:%s", user, password);
    buf_printf(&right, "Basic ");
    encode64((const char *)plain.bytes, plain.len, &right);
    if (plain.len <= CREDENTIALS_MAX) {
        assert(access_basic(buf_cstr(&right), user, password));
        buf_printf(&plain, "x"); /* one more is another password */
        buf_clear(&right);
        buf_printf(&right, "basic  ");
        encode64((const char *)plain.bytes, plain.len, &right);
        assert(!access_basic(buf_cstr(&right), user, password));
    } else {
        assert(!access_basic(buf_cstr(&right), user, password)); /* too long to be compared: refused */
    }
    if (access_basic(header, user, password))
        assert(strncasecmp(header, "basic ", 6) == 0);
    buf_close(&plain);
    buf_close(&right);
}

static void check_net(const char *text)
{
    struct access_net net;
    uint8_t address[16];

    if (!access_parse_net(text, &net))
        return;
    assert(net.bits <= 128);
    memcpy(address, net.bytes, sizeof address);
    assert(access_in_net(&net, address));
    for (unsigned bit = 0; bit < 128; bit++) { /* one bit more or less of the network decides */
        address[bit / 8] ^= (uint8_t)(0x80u >> bit % 8);
        assert(access_in_net(&net, address) == (bit >= net.bits));
        address[bit / 8] ^= (uint8_t)(0x80u >> bit % 8);
    }
}

static void check_query(const char *text)
{
    const char *at = text, *before = text;
    char key[16], value[32], got[64];
    unsigned n = 0;

    while (query_next(&at, key, sizeof key, value, sizeof value)) {
        assert(at > before);
        before = at;
        n++;
    }
    assert(n <= strlen(text) / 3 + 1);
    if (query_get(text, "lag", got, sizeof got))
        assert(strlen(got) < sizeof got);
    (void)query_flag(text, "pause");
}

static void check_time(const char *text)
{
    uint64_t now_us = UINT64_C(1700000000000000), at_us = 0, again_us = 0;
    enum schedule_problem problem = schedule_parse(text, now_us, &at_us);
    json_t *written;

    assert(problem >= SCHEDULE_OK);
    assert(problem <= SCHEDULE_UNPARSABLE);
    if (problem != SCHEDULE_OK)
        return;
    assert(at_us >= now_us);
    assert(schedule_parse(text, at_us, &again_us) == SCHEDULE_OK);
    assert(schedule_parse(text, at_us + 1, &again_us) == SCHEDULE_PAST);
    written = json_time(at_us, 'T');
    assert(written != NULL);
    if (json_string_value(written)[4] == '-') { /* a zone may carry it into the year 10000 */
        assert(schedule_parse(json_string_value(written), now_us, &again_us) == SCHEDULE_OK);
        assert(again_us == at_us);
    }
    json_decref(written);
}

static void check_address(const char *text)
{
    char host[ADDR_LEN];
    int port = -1;

    if (config_split_address(text, 8008, host, sizeof host, &port) != 0)
        return;
    assert(strlen(host) < sizeof host);
    assert(port >= 0);
    assert(port <= 65535);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    char *text;

    if (len == 0)
        return 0;
    text = fuzz_text(bytes + 1, --len);
    if (bytes[0] == 'B')
        check_basic(text, len);
    else if (bytes[0] == 'N')
        check_net(text);
    else if (bytes[0] == 'Q')
        check_query(text);
    else if (bytes[0] == 'T')
        check_time(text);
    else
        check_address(text);
    free(text);
    return 0;
}
