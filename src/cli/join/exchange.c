/* Sends one request of `join TOKEN` to a member's Raft port, and reads the answer. The host has no secret of the
 * cluster yet, so TLS uses a key derived from the token. Every wait has a deadline. */
#include "joiner.h"

#include "os/clock.h"
#include "os/tcp.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/release.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/tls.h"
#include "pgquorum/join/join_protocol.h"

#include <unistd.h>

enum { EXCHANGE_MS = 15000 };

static int receive_answer(int fd, struct tls *tls, uint64_t deadline_ms, json_t **ret_answer)
{
    uint8_t bytes[4096];
    buf_auto received = {.max = sizeof(uint32_t) + JOIN_ANSWER_MAX};
    int rv = ERR_BUSY;
    size_t len;

    while (rv == ERR_BUSY) {
        rv = tls_read(tls, bytes, sizeof(bytes), &len);
        if (rv == 0 && len == 0)
            rv = tcp_transfer(fd, tls, deadline_ms);
        buf_append(&received, bytes, len);
        if (rv == 0)
            rv = received.failed ? ERR_TOOBIG : join_answer_decode(received.bytes, received.len, ret_answer);
    }
    return rv;
}

static int converse(int fd, struct tls *tls, const struct join_request *request, json_t **ret_answer)
{
    uint64_t deadline_ms = monotonic_ms() + EXCHANGE_MS;
    buf_auto out = {.max = sizeof(uint32_t) + JOIN_REQUEST_MAX};
    int rv = 0;

    while (rv == 0 && !tls_established(tls))
        rv = tcp_transfer(fd, tls, deadline_ms);
    if (rv != 0)
        return rv;
    join_request_encode(request, &out);
    rv = out.failed ? ERR_NOMEM : tls_write(tls, out.bytes, out.len);
    return rv == 0 ? receive_answer(fd, tls, deadline_ms, ret_answer) : rv;
}

static enum exchange_result interpret(int rv, json_t **answer, char errmsg[ERRMSG_LEN])
{
    enum exchange_result result;

    if (rv == ERR_AUTH)
        return errmsg_fail(EXCHANGE_UNKNOWN_TOKEN, errmsg, "it does not know this token");
    if (rv != 0)
        return errmsg_fail(EXCHANGE_FAILED, errmsg, "no answer of a pgquorum member: %s", err_text(rv));
    if (json_object_get(*answer, "release") == NULL) {
        json_replace(answer, NULL);
        return errmsg_fail(EXCHANGE_FAILED, errmsg,
                           "its pgquorum is older than " PREVIOUS_RELEASE ". " RELEASE_WAYS_UP);
    }
    if (json_object_get(*answer, "error") == NULL)
        return EXCHANGE_ANSWERED;
    errmsg_set(errmsg, "%s", member_text(*answer, "error"));
    result = member_flag(*answer, "final") ? EXCHANGE_REFUSED : EXCHANGE_FAILED;
    json_replace(answer, NULL);
    return result;
}

enum exchange_result join_exchange(const struct joiner *joiner, enum join_step step, const char *address,
                                   json_t **ret_answer, char errmsg[ERRMSG_LEN])
{
    struct join_request request = joiner->request;
    struct tls_context *context = NULL;
    struct tls *tls = NULL;
    int fd = tcp_connect(address, errmsg), rv;

    *ret_answer = NULL;
    if (fd < 0)
        return EXCHANGE_UNREACHABLE;
    request.step = step;
    if (tls_guest_new(joiner->keys.id, joiner->keys.tls_key, &context, errmsg) == 0)
        tls = tls_new(context, false, NULL);
    rv = tls != NULL ? converse(fd, tls, &request, ret_answer) : ERR_NOMEM;
    tls_free(tls);
    tls_context_free(context);
    close(fd);
    return interpret(rv, ret_answer, errmsg);
}
