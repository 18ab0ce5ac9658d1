/* Encodes and decodes the messages between a joining host and a member (join_protocol.h). A message is a u32 length and
 * that many bytes: fixed fields in a request, a JSON object in an answer. */
#include "pgquorum/base/address.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/join/join_protocol.h"

#include <stdio.h>
#include <string.h>

enum { VERSION = 2 };

void join_address(const char *host, unsigned port, char ret[ADDR_LEN])
{
    snprintf(ret, ADDR_LEN, strchr(host, ':') != NULL ? "[%.240s]:%u" : "%.240s:%u", host, port);
}

void join_request_encode(const struct join_request *request, struct buf *out)
{
    buf_auto body = {.max = JOIN_REQUEST_MAX};

    buf_u8(&body, VERSION);
    buf_str(&body, request->release);
    buf_u8(&body, (uint8_t)request->step);
    buf_append(&body, request->proof, sizeof(request->proof));
    buf_append(&body, request->attempt, sizeof(request->attempt));
    buf_str(&body, request->name);
    buf_str(&body, request->replaces);
    buf_str(&body, request->host);
    for (int i = 0; i < JOIN_PORTS; i++)
        buf_u16(&body, request->ports[i]);
    if (request->site_mode != 0)
        buf_u8(&body, request->site_mode);
    buf_u32(out, (uint32_t)body.len);
    buf_append(out, body.bytes, body.len);
    out->failed |= body.failed;
}

void join_answer_encode(const json_t *answer, struct buf *out)
{
    text_auto *text = json_dumps(answer, JSON_COMPACT);

    buf_str(out, text);
    out->failed |= text == NULL;
}

/* Leaves the reader on the body. */
static int open_message(struct reader *reader, const void *bytes, size_t len, size_t max)
{
    uint32_t body_len;

    reader_init(reader, bytes, len);
    body_len = reader_u32(reader);
    if (reader->failed)
        return ERR_BUSY;
    if (body_len > max)
        return ERR_TOOBIG;
    if (reader->left < body_len)
        return ERR_BUSY;
    return reader->left == body_len && body_len > 0 ? 0 : ERR_MALFORMED;
}

static void read_hash(struct reader *reader, uint8_t ret[TOKEN_HASH_LEN])
{
    const uint8_t *bytes = reader_bytes(reader, TOKEN_HASH_LEN);

    if (bytes != NULL)
        memcpy(ret, bytes, TOKEN_HASH_LEN);
}

static bool request_valid(const struct join_request *request)
{
    return request->release[0] != 0 && request->step >= JOIN_ASK && request->step <= JOIN_CLAIM &&
           request->name[0] != 0 && config_name_valid(request->name) &&
           (request->replaces[0] == 0 || config_name_valid(request->replaces)) &&
           (is_ip(request->host) || is_host_name(request->host)) && request->ports[JOIN_PORT_RAFT] != 0 &&
           request->ports[JOIN_PORT_API] != 0 && request->site_mode <= SITES_SYNCHRONOUS + 1;
}

int join_request_decode(const void *bytes, size_t len, struct join_request *ret)
{
    struct join_request request = {0};
    struct reader reader;
    int rv = open_message(&reader, bytes, len, JOIN_REQUEST_MAX);
    uint8_t version;

    if (rv != 0)
        return rv;
    version = reader_u8(&reader);
    if (version > VERSION)
        return ERR_NEWER;
    if (version < VERSION)
        return ERR_INVALID;
    reader_str(&reader, request.release, sizeof(request.release));
    request.step = reader_u8(&reader);
    read_hash(&reader, request.proof);
    read_hash(&reader, request.attempt);
    reader_str(&reader, request.name, sizeof(request.name));
    reader_str(&reader, request.replaces, sizeof(request.replaces));
    reader_str(&reader, request.host, sizeof(request.host));
    for (int i = 0; i < JOIN_PORTS; i++)
        request.ports[i] = reader_u16(&reader);
    request.site_mode = reader.left > 0 && reader.at[0] != 0 ? reader_u8(&reader) : 0; /* 0 is left out */
    if (!reader_done(&reader) || !request_valid(&request))
        return ERR_MALFORMED;
    *ret = request;
    return 0;
}

int join_answer_decode(const void *bytes, size_t len, json_t **ret)
{
    struct reader reader;
    int rv = open_message(&reader, bytes, len, JOIN_ANSWER_MAX);
    json_auto_t *answer = NULL;

    if (rv != 0)
        return rv;
    answer = json_loadb((const char *)reader.at, reader.left, JSON_REJECT_DUPLICATES, NULL);
    if (!json_is_object(answer))
        return ERR_MALFORMED;
    *ret = json_incref(answer);
    return 0;
}
