/* The API's Unix socket and the relay, with the test as the peer channel and the other member. */
#include "http/relay/relay.h"
#include "http_rig.h"

#include "pgquorum/base/api_socket.h"

#include <errno.h>
#include <limits.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#define RELOAD "POST /reload HTTP/1.1\r\nConnection: close\r\n\r\n"
#define PASSWORD "Authorization: Basic YWRtaW46c2VjcmV0\r\n"
#define RELOAD_WITH(header) "POST /reload HTTP/1.1\r\nConnection: close\r\n" header "\r\n"

static struct fixture {
    struct rig rig;
    char directory[PATH_MAX], socket[PATH_MAX + sizeof(API_SOCKET_NAME)];
    int channel_error;
    unsigned sent[RELAY_CLIENT + 1]; /* by type */
    bool seen[RELAY_CLIENT + 1];
    uint64_t to, id;
    char caller[NAME_LEN];
    char payload[1024]; /* of the last message, without a request's user name */
} f;

static int channel(void *ctx, uint64_t to, const void *bytes, size_t len)
{
    struct reader r;
    uint8_t type;

    (void)ctx;
    if (f.channel_error != 0)
        return f.channel_error;
    reader_init(&r, bytes, len);
    type = reader_u8(&r);
    f.id = reader_u64(&r);
    if (type == RELAY_REQUEST || type == RELAY_CLIENT)
        reader_str(&r, f.caller, sizeof(f.caller));
    snprintf(f.payload, sizeof(f.payload), "%.*s", (int)r.left, (const char *)r.at);
    f.to = to;
    f.sent[type]++;
    f.seen[type] = true;
    return 0;
}

static int setup(void **state)
{
    static char username[] = "admin", password[] = "secret";

    (void)state;
    memset(&f, 0, sizeof(f));
    /* longer than a socket address */
    snprintf(f.directory, sizeof(f.directory), "/tmp/test_relay_%0120d_XXXXXX", 0);
    assert_non_null(mkdtemp(f.directory));
    snprintf(f.socket, sizeof(f.socket), "%s/%s", f.directory, API_SOCKET_NAME);
    rig_open(&f.rig);
    f.rig.socket_dir = f.directory;
    f.rig.config.restapi.username = username;
    f.rig.config.restapi.password = password;
    rig_start(&f.rig);
    f.rig.http->relay = channel;
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    rig_close(&f.rig);
    assert_int_equal(unlink(f.socket), 0);
    assert_int_equal(rmdir(f.directory), 0);
    return 0;
}

static struct state_member *member(unsigned i)
{
    return &f.rig.agent.state.members[i];
}

static void begin(struct client *c, const char *request, const char *base)
{
    char text[512];

    *c = (struct client){.fd = api_socket_connect(f.directory)};
    assert_true(c->fd >= 0);
    buf_init(&c->in, 65536);
    snprintf(text, sizeof(text), "%s?a=b HTTP/1.1\r\n%s: %s\r\nIf-Match: 7\r\nContent-Length: 2\r\n\r\n{}", request,
             API_SOCKET_MEMBER_HEADER, base);
    client_say(&f.rig, c, text);
}

static void expect(struct client *c, int code, const char *text)
{
    struct reply reply;

    assert_true(client_reply(&f.rig, c, &reply));
    assert_int_equal(reply.code, code);
    assert_non_null(strstr(reply_body_text(&reply), text));
    reply_close(&reply);
    client_close(c);
}

static void await(enum relay_type type)
{
    rig_until(&f.rig, &f.seen[type]);
    f.seen[type] = false;
}

static void receive(uint64_t from, enum relay_type type, uint64_t id, const char *text)
{
    struct buf bytes;

    buf_init(&bytes, 1024);
    buf_u8(&bytes, (uint8_t)type);
    buf_u64(&bytes, id);
    if (type == RELAY_REQUEST)
        buf_str(&bytes, "root");
    if (type == RELAY_CLIENT)
        buf_str(&bytes, f.caller);
    buf_printf(&bytes, "%s", text);
    http_relayed(f.rig.http, from, bytes.bytes, bytes.len);
    buf_close(&bytes);
}

static void pass_time(uint64_t ms)
{
    f.rig.now_ms += ms;
    http_notify(f.rig.http);
    rig_turn(&f.rig);
}

static void test_socket_needs_no_password(void **state)
{
    struct reply reply;
    struct client c;
    struct stat st;
    char header[URL_LEN + 32];

    (void)state;
    assert_int_equal(stat(f.socket, &st), 0);
    assert_int_equal(st.st_mode & 0777, 0600);
    begin(&c, "POST /reload", member(0)->api_url);
    expect(&c, 202, "reload scheduled");
    /* The header gives a caller on the network nothing. */
    snprintf(header, sizeof(header), "%s: %s\r\n", API_SOCKET_MEMBER_HEADER, member(1)->api_url);
    rig_ask(&f.rig, "POST", "/reload", header, "{}", &reply);
    assert_int_equal(reply.code, 401);
    reply_close(&reply);
    assert_int_equal(f.rig.reloads, 1);
    assert_int_equal(f.sent[RELAY_REQUEST], 0);
}

static void test_symbolic_link_is_not_followed(void **state)
{
    char other[] = "/tmp/test_relay_XXXXXX", link[sizeof(other) + sizeof(API_SOCKET_NAME)];

    (void)state;
    assert_non_null(mkdtemp(other));
    snprintf(link, sizeof(link), "%s/%s", other, API_SOCKET_NAME);
    assert_int_equal(symlink(f.socket, link), 0);
    assert_int_equal(api_socket_connect(other), -ENOTSOCK);
    assert_int_equal(unlink(link), 0);
    assert_int_equal(rmdir(other), 0);
}

static void test_leave_is_answered_without_the_connection(void **state)
{
    char request[NAME_LEN + 32];
    struct client own, other;

    (void)state;
    snprintf(request, sizeof(request), "DELETE /members/%s", member(0)->name);
    begin(&own, request, member(1)->api_url);
    await(RELAY_REQUEST);
    begin(&other, "DELETE /members/another", member(1)->api_url);
    await(RELAY_REQUEST);
    f.rig.agent.dcs.removed = true;
    pass_time(RELAY_SILENCE_MS);
    expect(&own, 200, "is removed");
    expect(&other, 503, "outcome unknown");
}

static void test_undelivered_requests(void **state)
{
    struct client c;

    (void)state;
    begin(&c, "POST /reload", "http://127.0.0.1:1");
    expect(&c, API_SOCKET_UNDELIVERED, "is not the API address");
    begin(&c, "GET /events", member(1)->api_url);
    expect(&c, API_SOCKET_UNDELIVERED, "/events");
    f.channel_error = ERR_CONN;
    begin(&c, "POST /reload", member(1)->api_url);
    expect(&c, API_SOCKET_UNDELIVERED, "cannot forward");
    http_reconfigure(f.rig.http, &f.rig.config); /* it has no raft.password */
    begin(&c, "POST /reload", member(1)->api_url);
    expect(&c, API_SOCKET_UNDELIVERED, "raft.password");
    receive(member(1)->node_id, RELAY_REQUEST, 1, RELOAD);
    assert_null(f.rig.http->relay_served);
    memcpy(member(1)->api_url, member(0)->api_url, URL_LEN);
    begin(&c, "POST /reload", member(0)->api_url);
    expect(&c, API_SOCKET_UNDELIVERED, "exactly one member");
    assert_int_equal(f.rig.reloads, 0);
}

static void test_long_request_is_sent_once(void **state)
{
    struct client c;

    (void)state;
    begin(&c, "POST /reload", member(1)->api_url);
    await(RELAY_REQUEST);
    assert_int_equal(f.to, member(1)->node_id);
    assert_string_equal(f.payload, "POST /reload?a=b HTTP/1.1\r\nConnection: close\r\nIf-Match: 7\r\n"
                                   "Content-Length: 2\r\n\r\n{}");
    for (unsigned ms = 0; ms < 3 * RELAY_SILENCE_MS; ms += RELAY_PROBE_MS) {
        pass_time(RELAY_PROBE_MS);
        await(RELAY_PROBE);
        receive(f.to, RELAY_RUNNING, f.id, "");
    }
    receive(member(2)->node_id, RELAY_ANSWER, f.id, "HTTP/1.1 500 No\r\nContent-Length: 0\r\n\r\n");
    receive(f.to, RELAY_ANSWER, f.id + 1, "HTTP/1.1 500 No\r\nContent-Length: 0\r\n\r\n");
    receive(f.to, RELAY_ANSWER, f.id, "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone");
    expect(&c, 200, "done");
    assert_int_equal(f.sent[RELAY_REQUEST], 1);
    assert_int_equal(f.sent[RELAY_DONE], 1);
}

static void test_lost_answer_is_an_unknown_outcome(void **state)
{
    struct client c;

    (void)state;
    begin(&c, "POST /reload", member(1)->api_url);
    await(RELAY_REQUEST);
    pass_time(RELAY_SILENCE_MS);
    expect(&c, 503, "outcome unknown");
    begin(&c, "POST /reload", member(1)->api_url);
    await(RELAY_REQUEST);
    receive(f.to, RELAY_UNKNOWN, f.id, "");
    expect(&c, 503, "outcome unknown");
}

static void test_answer_is_kept_for_probes(void **state)
{
    uint64_t sender = member(1)->node_id;

    (void)state;
    receive(sender, RELAY_REQUEST, 5, RELOAD);
    receive(sender, RELAY_REQUEST, 5, RELOAD);
    await(RELAY_ANSWER);
    receive(sender, RELAY_PROBE, 5, "");
    assert_int_equal(f.sent[RELAY_ANSWER], 2);
    assert_non_null(strstr(f.payload, "HTTP/1.1 202"));
    assert_int_equal(f.rig.reloads, 1);
    receive(sender, RELAY_DONE, 5, "");
    assert_null(f.rig.http->relay_served);

    receive(sender, RELAY_REQUEST, 6, RELOAD);
    pass_time(RELAY_KEEP_MS);
    receive(sender, RELAY_PROBE, 6, "");
    assert_int_equal(f.sent[RELAY_UNKNOWN], 1);
    receive(987654, RELAY_REQUEST, 7, RELOAD); /* not a member */
    assert_int_equal(f.sent[RELAY_UNKNOWN], 2);
    receive(sender, RELAY_REQUEST, 8, RELOAD); /* still open when the server closes */
}

static void expect_on_network(const char *path, const char *headers, int code, const char *text)
{
    struct reply reply;

    rig_ask(&f.rig, "POST", path, headers, "{}", &reply);
    assert_int_equal(reply.code, code);
    assert_non_null(strstr(reply_body_text(&reply), text));
    reply_close(&reply);
}

static void test_member_action_is_checked_before_it_is_forwarded(void **state)
{
    struct client c;

    (void)state;
    expect_on_network("/members/n1/reload", NULL, 401, "no auth header");
    expect_on_network("/members/n1/reload", PASSWORD "Origin: http://other.example\r\n", 403, "another site");
    expect_on_network("/members/n1/tokens", PASSWORD, 404, "the path must be");
    expect_on_network("/members/reload", PASSWORD, 404, "the path must be");
    expect_on_network("/members", PASSWORD, 404, "the path must be");
    expect_on_network("/members//reload", PASSWORD, 404, "no member");
    expect_on_network("/members/n9/reload", PASSWORD, 404, "no member");
    assert_int_equal(f.sent[RELAY_CLIENT] + f.rig.reloads, 0);
    expect_on_network("/members/n%30/reload", PASSWORD, 202, "reload scheduled");
    assert_int_equal(f.rig.reloads, 1);

    client_open(&f.rig, &c);
    client_say(&f.rig, &c, "POST /members/n1/reload HTTP/1.1\r\n" PASSWORD "\r\n");
    await(RELAY_CLIENT);
    assert_int_equal(f.to, member(1)->node_id);
    assert_string_equal(f.caller, "127.0.0.1");
    assert_string_equal(f.payload, RELOAD_WITH(PASSWORD));
    receive(f.to, RELAY_ANSWER, f.id, "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone");
    expect(&c, 200, "done");

    f.rig.config.restapi.username = NULL;
    expect_on_network("/members/n1/reload", NULL, 403, "restapi.authentication");
    assert_int_equal(f.sent[RELAY_CLIENT], 1);
    assert_int_equal(f.sent[RELAY_REQUEST], 0);
}

static int forwarded_status(const char *address, const char *request)
{
    snprintf(f.caller, sizeof(f.caller), "%s", address);
    receive(member(1)->node_id, RELAY_CLIENT, f.id + 1, request);
    await(RELAY_ANSWER);
    return atoi(f.payload + strlen("HTTP/1.1 "));
}

static void test_member_checks_a_forwarded_client(void **state)
{
    static char network[] = "192.0.2.0/24", loopback[] = "127.0.0.1", *allowed[] = {network, loopback};
    struct config_restapi *restapi = &f.rig.config.restapi;

    (void)state;
    assert_int_equal(forwarded_status("127.0.0.1", RELOAD_WITH(PASSWORD)), 202);
    assert_int_equal(forwarded_status("2001:db8::1", RELOAD_WITH(PASSWORD)), 202);
    assert_int_equal(forwarded_status("192.0.2.1", RELOAD), 401);
    assert_int_equal(forwarded_status("192.0.2.1", RELOAD_WITH("Authorization: Basic YWRtaW46eA==\r\n")), 401);
    assert_int_equal(forwarded_status("no address", RELOAD_WITH(PASSWORD)), 403);

    restapi->allowlist = (struct config_list){.items = allowed, .n = 2};
    access_configure(f.rig.http->access);
    assert_int_equal(forwarded_status("192.0.2.1", RELOAD_WITH(PASSWORD)), 202);
    assert_int_equal(forwarded_status("198.51.100.1", RELOAD_WITH(PASSWORD)), 403);
    assert_int_equal(forwarded_status("127.0.0.1", RELOAD_WITH(PASSWORD)), 403);

    restapi->verify_client = 1;
    assert_int_equal(forwarded_status("192.0.2.1", RELOAD_WITH(PASSWORD)), 403);
    restapi->verify_client = 0;
    restapi->username = NULL;
    restapi->allow_unauthenticated = true;
    assert_int_equal(forwarded_status("192.0.2.1", RELOAD_WITH(PASSWORD)), 403);
    assert_int_equal(f.rig.reloads, 3);
}

static unsigned judgements, test_messages;

static void judged(void *ctx, const struct judge_input *in, const struct judgement *j, const struct notify_test *tests)
{
    (void)ctx;
    (void)in;
    (void)j;
    judgements++;
    if (tests[CHANNEL_COMMAND].id != 0)
        test_messages++;
}

/* The clock stands still, so no regular judgement follows the first. */
static void test_test_message_does_not_wait_for_a_judgement(void **state)
{
    struct client c = {.fd = api_socket_connect(f.directory)};

    (void)state;
    f.rig.http->judged = judged;
    http_watch(f.rig.http);
    http_watch(f.rig.http);
    assert_int_equal(judgements, 1);

    buf_init(&c.in, 65536);
    client_say(&f.rig, &c, "POST /notify?channel=command HTTP/1.1\r\nContent-Length: 0\r\n\r\n");
    expect(&c, 200, "\"test\"");
    http_watch(f.rig.http);
    http_watch(f.rig.http);
    assert_int_equal(judgements, 2);
    assert_int_equal(test_messages, 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_socket_needs_no_password),
        TEST(test_symbolic_link_is_not_followed),
        TEST(test_test_message_does_not_wait_for_a_judgement),
        TEST(test_undelivered_requests),
        TEST(test_leave_is_answered_without_the_connection),
        TEST(test_long_request_is_sent_once),
        TEST(test_lost_answer_is_an_unknown_outcome),
        TEST(test_answer_is_kept_for_probes),
        TEST(test_member_action_is_checked_before_it_is_forwarded),
        TEST(test_member_checks_a_forwarded_client),
    };

    signal(SIGPIPE, SIG_IGN);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
