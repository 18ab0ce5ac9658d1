/* Formats and parses join tokens, and derives their keys. A token is "pgq1_" and the unpadded base64url of: the secret,
 * u8 witness, the addresses (each ended by a NUL), and a CRC-32C that catches a bad copy before any connection is
 * made. */
#include "pgquorum/base/address.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/join/join_protocol.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <string.h>

#define PREFIX "pgq1_"

enum {
    PREFIX_LEN = sizeof(PREFIX) - 1,
    CRC_LEN = 4,
    BYTES_MAX = JOIN_SECRET_LEN + 1 + JOIN_ADDRESSES_MAX * ADDR_LEN + CRC_LEN,
};
_Static_assert(PREFIX_LEN + (BYTES_MAX + 2) / 3 * 4 < JOIN_TOKEN_LEN, "the longest token fits");

static const char alphabet[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

static void replace_all(char *text, char from, char to)
{
    for (char *at = text; *at != '\0'; at++) {
        if (*at == from)
            *at = to;
    }
}

bool join_token_format(const struct join_token *token, char ret[JOIN_TOKEN_LEN])
{
    buf_auto bytes = {.max = BYTES_MAX};
    bool ok;

    buf_append(&bytes, token->secret, sizeof(token->secret));
    buf_u8(&bytes, token->witness);
    for (unsigned i = 0; i < token->addresses_nr; i++)
        buf_append(&bytes, token->addresses[i], strlen(token->addresses[i]) + 1);
    buf_u32(&bytes, crc32c(0, bytes.bytes, bytes.len));
    ok = !bytes.failed;
    memcpy(ret, PREFIX, sizeof(PREFIX));
    if (ok)
        EVP_EncodeBlock((unsigned char *)ret + PREFIX_LEN, bytes.bytes, (int)bytes.len);
    ret[strcspn(ret, "=")] = 0;
    replace_all(ret, '+', '-');
    replace_all(ret, '/', '_');
    return ok;
}

/* The number of bytes, 0 if the text is not base64url. */
static size_t decode(const char *text, uint8_t ret[JOIN_TOKEN_LEN])
{
    char padded[JOIN_TOKEN_LEN + 4] = "";
    size_t len = strnlen(text, JOIN_TOKEN_LEN), padded_len = (len + 3) / 4 * 4;

    if (len == JOIN_TOKEN_LEN || len % 4 == 1 || strspn(text, alphabet) != len)
        return 0;
    memset(padded, '=', padded_len);
    memcpy(padded, text, len);
    replace_all(padded, '-', '+');
    replace_all(padded, '_', '/');
    return EVP_DecodeBlock(ret, (const unsigned char *)padded, (int)padded_len) < 0 ? 0 : len * 3 / 4;
}

static bool read_address(struct reader *reader, char ret[ADDR_LEN])
{
    size_t len = strnlen((const char *)reader->at, reader->left);
    char host[ADDR_LEN];
    unsigned port;

    if (len == reader->left || len >= ADDR_LEN)
        return false;
    memcpy(ret, reader_bytes(reader, len + 1), len + 1);
    for (size_t i = 0; i < len; i++) {
        if (ret[i] <= ' ' || ret[i] > '~')
            return false;
    }
    return address_split(ret, host, &port) == 0;
}

bool join_token_parse(const char *text, struct join_token *ret)
{
    uint8_t bytes[JOIN_TOKEN_LEN] = {0};
    size_t len = strncmp(text, PREFIX, PREFIX_LEN) == 0 ? decode(text + PREFIX_LEN, bytes) : 0;
    struct reader reader;

    if (len <= JOIN_SECRET_LEN + 1 + CRC_LEN)
        return false;
    reader_init(&reader, bytes + len - CRC_LEN, CRC_LEN);
    if (reader_u32(&reader) != crc32c(0, bytes, len - CRC_LEN) || bytes[JOIN_SECRET_LEN] > 1)
        return false;
    *ret = (struct join_token){.witness = bytes[JOIN_SECRET_LEN] == 1};
    memcpy(ret->secret, bytes, JOIN_SECRET_LEN);
    reader_init(&reader, bytes + JOIN_SECRET_LEN + 1, len - JOIN_SECRET_LEN - 1 - CRC_LEN);
    while (reader.left > 0) {
        if (ret->addresses_nr == JOIN_ADDRESSES_MAX || !read_address(&reader, ret->addresses[ret->addresses_nr]))
            return false;
        ret->addresses_nr++;
    }
    return true;
}

/* The checksum tells where the token ends. */
bool join_token_find(const char *text, struct join_token *ret)
{
    char joined[JOIN_TOKEN_LEN];
    size_t len = 0;
    const char *at = strstr(text, PREFIX);

    if (at == NULL)
        return false;
    for (;;) {
        size_t part = strspn(at, alphabet);

        if (part == 0 || len + part >= sizeof(joined))
            return false;
        memcpy(joined + len, at, part);
        len += part;
        at += part;
        joined[len] = 0;
        if (join_token_parse(joined, ret))
            return true;
        at += strspn(at, " \t\r\n\\");
    }
}

static bool derive(const struct join_token *token, const char *purpose, uint8_t ret[TOKEN_HASH_LEN])
{
    return HMAC(EVP_sha256(), token->secret, JOIN_SECRET_LEN, (const unsigned char *)purpose, strlen(purpose), ret,
                NULL) != NULL;
}

bool join_token_keys(const struct join_token *token, struct join_keys *ret)
{
    uint8_t id[TOKEN_HASH_LEN];
    struct reader reader;

    /* The role is part of the proof, so a token whose role was edited is refused. */
    if (!derive(token, "pgquorum join id", id) || !derive(token, "pgquorum join tls", ret->tls_key) ||
        !derive(token, token->witness ? "pgquorum join witness" : "pgquorum join database", ret->proof))
        return false;
    reader_init(&reader, id, sizeof(id));
    ret->id = reader_u64(&reader);
    return true;
}

bool join_hash(const uint8_t value[TOKEN_HASH_LEN], uint8_t ret[TOKEN_HASH_LEN])
{
    return EVP_Digest(value, TOKEN_HASH_LEN, ret, NULL, EVP_sha256(), NULL) == 1;
}
