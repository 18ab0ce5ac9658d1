/* Relay messages of an authenticated peer to the REST server, which is waiting for the answer to a forwarded request.
 * The input is a row of them: sender (u8), length (u16, little-endian), contents. Whatever they say, the server sends
 * only valid messages, accepts requests only from members, and forgets every request in the end. */
#include "fuzz.h"

#include "http/relay/relay.h"
#include "http_rig.h"

#include "pgquorum/base/api_socket.h"

#include <assert.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

enum { MESSAGES_MAX = 32, TURNS = 3, HEADER_LEN = 9, MEMBERS = 3, STRANGER = 987654, STEP_MS = 61000 };

static uint64_t forwarded_id;

static int channel(void *ctx, uint64_t to, const void *bytes, size_t len)
{
    struct reader r;
    uint8_t type;

    (void)ctx;
    reader_init(&r, bytes, len);
    type = reader_u8(&r);
    assert(len >= HEADER_LEN && len - HEADER_LEN <= RELAY_PAYLOAD_MAX);
    assert(type >= RELAY_REQUEST && type <= RELAY_CLIENT);
    assert(to != STRANGER || type == RELAY_UNKNOWN);
    if (type == RELAY_REQUEST)
        forwarded_id = reader_u64(&r);
    return 0;
}

static void run_turns(struct rig *rig)
{
    for (unsigned i = 0; i < TURNS; i++)
        rig_turn(rig);
}

static void begin_forwarding(struct rig *rig, struct client *c)
{
    char request[URL_LEN + 128];
    int fds[2];
    int rv = socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds);

    assert(rv == 0);
    *c = (struct client){.fd = fds[0]};
    buf_init(&c->in, RELAY_PAYLOAD_MAX);
    connection_adopt(rig->http, fds[1], HTTP_VIA_SOCKET, "root", "n0");
    snprintf(request, sizeof(request), "POST /reload HTTP/1.1\r\n%s: %s\r\n\r\n", API_SOCKET_MEMBER_HEADER,
             rig->agent.state.members[1].api_url);
    client_say(rig, c, request);
    run_turns(rig);
    assert(rig->http->ops != NULL);
}

/* The ID 0 stands for that of the forwarded request, which is random. */
static void deliver(struct rig *rig, unsigned sender, const uint8_t *bytes, size_t len)
{
    static const uint8_t no_id[HEADER_LEN - 1];
    bool replace = len >= HEADER_LEN && memcmp(bytes + 1, no_id, sizeof(no_id)) == 0;
    size_t skipped = replace ? HEADER_LEN : 0;
    struct buf message;

    buf_init(&message, RELAY_PAYLOAD_MAX);
    if (replace) {
        buf_u8(&message, bytes[0]);
        buf_u64(&message, forwarded_id);
    }
    buf_append(&message, bytes + skipped, len - skipped);
    http_relayed(rig->http, sender < MEMBERS ? rig->agent.state.members[sender].node_id : STRANGER,
                 message.len > 0 ? message.bytes : bytes, message.len);
    buf_close(&message);
    run_turns(rig);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct client c;
    struct rig rig;
    size_t at = 0;

    signal(SIGPIPE, SIG_IGN);
    rig_open(&rig);
    rig_start(&rig);
    rig.http->relay = channel;
    begin_forwarding(&rig, &c);
    for (unsigned i = 0; i < MESSAGES_MAX && len - at >= 3; i++) {
        unsigned sender = bytes[at] % (MEMBERS + 1u);
        size_t n = bytes[at + 1] | (size_t)bytes[at + 2] << 8;

        at += 3;
        n = n < len - at ? n : len - at;
        deliver(&rig, sender, bytes + at, n);
        at += n;
    }
    rig.now_ms += STEP_MS;
    http_notify(rig.http);
    run_turns(&rig);
    assert(rig.http->relay_served == NULL);
    (void)client_poll(&c);
    assert(c.in.len > 0);
    client_close(&c);
    if (rig.agent.restart_cb != NULL)
        fake_restart_end(&rig.agent, 0, NULL);
    rig_close(&rig);
    return 0;
}
