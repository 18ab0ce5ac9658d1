#include "http_rig.h"

#include <arpa/inet.h>
#include <stdlib.h>
#include <string.h>

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* rest-api.md 1.1: who may change something. */

static void test_networks(void **state)
{
    static const struct {
        const char *net, *address;
        bool in;
    } cases[] = {
        {"10.1.2.3", "10.1.2.3", true},
        {"10.1.2.3", "10.1.2.4", false},
        {"10.0.0.0/8", "10.255.1.1", true},
        {"10.0.0.0/8", "11.0.0.1", false},
        {"10.0.0.0/9", "10.127.0.1", true},
        {"10.0.0.0/9", "10.128.0.1", false},
        {"192.168.1.77/24", "192.168.1.1", true}, /* host bits are ignored */
        {"0.0.0.0/0", "8.8.8.8", true},
        {"0.0.0.0/0", "fe80::1", false},
        {"10.1.2.3/32", "10.1.2.3", true},
        {"::1", "::1", true},
        {"::/0", "10.0.0.1", true}, /* IPv4 is seen as a part of IPv6 */
        {"2001:db8::/33", "2001:db8:7fff::1", true},
        {"2001:db8::/33", "2001:db8:8000::1", false},
        {"10.0.0.0/8", "::ffff:10.1.1.1", true},
        {"::ffff:10.0.0.0/104", "10.1.1.1", true},
    };
    static const char *const bad[] = {"",           "/8",          "10.0.0.0/33",  "10.0.0.0/",
                                      "::/129",     "10.0.0/8",    "host.example", "10.0.0.0/8x",
                                      "1.2.3.4/-1", "10.0.0.0/ 8", "::ffff::1"};
    struct access_net net, address;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        assert_true(access_parse_net(cases[i].net, &net));
        assert_true(access_parse_net(cases[i].address, &address));
        assert_int_equal(access_in_net(&net, address.bytes), cases[i].in);
    }
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++)
        assert_false(access_parse_net(bad[i], &net));
}

static void test_loopback(void **state)
{
    static const struct {
        const char *address;
        bool loopback;
    } cases[] = {
        {"127.0.0.1", true},  {"127.255.3.4", true}, {"::1", true},  {"::ffff:127.0.0.1", true},
        {"128.0.0.1", false}, {"10.0.0.1", false},   {"::2", false}, {"::ffff:10.0.0.1", false},
        {"::", false}};
    struct access_net net;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        assert_true(access_parse_net(cases[i].address, &net));
        assert_int_equal(access_loopback(net.bytes), cases[i].loopback);
    }
}

static void test_basic(void **state)
{
    char longest[1024] = "Basic ";

    (void)state;
    assert_true(access_basic("Basic YWRtaW46c2VjcmV0", "admin", "secret"));
    assert_true(access_basic("basic YWRtaW46c2VjcmV0", "admin", "secret"));
    assert_true(access_basic("Basic  YWRtaW46c2VjcmV0", "admin", "secret"));
    assert_true(access_basic("Basic YWRtaW46", "admin", ""));
    assert_true(access_basic("Basic YWRtaW46", "admin", NULL));
    assert_true(access_basic("Basic YTpiOmM=", "a", "b:c"));
    assert_true(access_basic("Basic YTpiOmM", "a", "b:c"));
    assert_false(access_basic("Basic YTpiOmM-", "a", "b:c"));
    assert_false(access_basic("Basic YWRtaW46c2VjcmV0", "admin", "secret2"));
    assert_false(access_basic("Basic YWRtaW46c2VjcmV0", "admin", "secre"));
    assert_false(access_basic("Basic YWRtaW46c2VjcmV0", "Admin", "secret"));
    assert_false(access_basic("Basic YWRtaW46c2VjcmV0=x", "admin", "secret"));
    assert_false(access_basic("Basic YWRtaW46c2Vjc!V0", "admin", "secret"));
    assert_false(access_basic("Basic YWRtaW46c2VjcmV0AA", "admin", "secret")); /* NUL behind it */
    assert_false(access_basic("Basic", "admin", "secret"));
    assert_false(access_basic("Basic ", "admin", "secret"));
    assert_false(access_basic("", "", ""));
    assert_false(access_basic("Bearer YWRtaW46c2VjcmV0", "admin", "secret"));
    memset(longest + 6, 'A', 1000);
    assert_false(access_basic(longest, "admin", "secret"));
}

/* ---- the order of the checks ---- */

struct judge {
    const char *allowlist; /* one entry, NULL none */
    bool include_members;
    bool tls;
    int verify_client;
    bool certificate;
    const char *username;
    bool allow_unauthenticated;
    const char *authorization, *peer;
    bool member; /* the handler lets members in */
    enum access_verdict verdict;
};

/* A label longer than DNS can ask for: fails at once, without a network. */
#define UNRESOLVABLE                                                                               \
    "a123456789b123456789c123456789d123456789e123456789f123456789g123456789.invalid"
#define GOOD "Basic YWRtaW46c2VjcmV0"
#define BAD "Basic YWRtaW46d3Jvbmc="

static const struct judge judges[] = {
    /* nothing configured: loopback only, unless lifted */
    {.peer = "127.0.0.1", .verdict = ACCESS_GRANTED},
    {.peer = "::1", .verdict = ACCESS_GRANTED},
    {.peer = "10.9.9.9", .verdict = ACCESS_UNPROTECTED},
    {.peer = "10.9.9.9", .allow_unauthenticated = true, .verdict = ACCESS_GRANTED},
    {.peer = "10.9.9.9", .authorization = GOOD, .verdict = ACCESS_UNPROTECTED},
    {.peer = "10.9.9.9", .tls = true, .verdict = ACCESS_UNPROTECTED},
    /* basic authentication, wherever from */
    {.peer = "10.9.9.9", .username = "admin", .verdict = ACCESS_NO_CREDENTIALS},
    {.peer = "127.0.0.1", .username = "admin", .verdict = ACCESS_NO_CREDENTIALS},
    {.peer = "10.9.9.9",
     .username = "admin",
     .authorization = BAD,
     .verdict = ACCESS_WRONG_CREDENTIALS},
    {.peer = "10.9.9.9", .username = "admin", .authorization = GOOD, .verdict = ACCESS_GRANTED},
    {.peer = "10.9.9.9",
     .username = "admin",
     .allow_unauthenticated = true,
     .verdict = ACCESS_NO_CREDENTIALS},
    /* certificates */
    {.peer = "10.9.9.9", .tls = true, .verify_client = 1, .verdict = ACCESS_NO_CERTIFICATE},
    {.peer = "127.0.0.1", .tls = true, .verify_client = 2, .verdict = ACCESS_NO_CERTIFICATE},
    {.peer = "10.9.9.9",
     .tls = true,
     .verify_client = 1,
     .certificate = true,
     .verdict = ACCESS_GRANTED},
    {.peer = "10.9.9.9",
     .tls = true,
     .verify_client = 1,
     .username = "admin",
     .authorization = GOOD,
     .verdict = ACCESS_NO_CERTIFICATE},
    {.peer = "10.9.9.9",
     .tls = true,
     .verify_client = 1,
     .certificate = true,
     .username = "admin",
     .verdict = ACCESS_NO_CREDENTIALS},
    {.peer = "10.9.9.9", .verify_client = 2, .verdict = ACCESS_UNPROTECTED}, /* no TLS, no rule */
    /* allowlist comes first */
    {.peer = "10.9.9.9", .allowlist = "10.0.0.0/8", .verdict = ACCESS_UNPROTECTED},
    {.peer = "10.9.9.9",
     .allowlist = "10.0.0.0/8",
     .username = "admin",
     .authorization = GOOD,
     .verdict = ACCESS_GRANTED},
    {.peer = "11.9.9.9",
     .allowlist = "10.0.0.0/8",
     .username = "admin",
     .authorization = GOOD,
     .verdict = ACCESS_DENIED},
    {.peer = "127.0.0.1", .allowlist = "10.0.0.0/8", .verdict = ACCESS_DENIED},
    {.peer = "11.9.9.9",
     .allowlist = "10.0.0.0/8",
     .tls = true,
     .verify_client = 1,
     .verdict = ACCESS_DENIED},
    /* members: their api_urls say 127.0.0.1 */
    {.peer = "127.0.0.1", .include_members = true, .member = true, .verdict = ACCESS_GRANTED},
    {.peer = "127.0.0.2", .include_members = true, .member = true, .verdict = ACCESS_DENIED},
    {.peer = "127.0.0.1",
     .include_members = true,
     .member = true,
     .allowlist = "10.0.0.0/8",
     .verdict = ACCESS_GRANTED},
    /* POST /failsafe: the member part is skipped, an explicit allowlist is not */
    {.peer = "127.0.0.2", .include_members = true, .verdict = ACCESS_GRANTED},
    {.peer = "127.0.0.2",
     .include_members = true,
     .allowlist = "10.0.0.0/8",
     .verdict = ACCESS_DENIED},
    /* an allowlist of names that cannot be used lets nobody in */
    {.peer = "127.0.0.1", .allowlist = UNRESOLVABLE, .verdict = ACCESS_DENIED},
};

static void peer_address(const char *text, struct sockaddr_storage *ret)
{
    memset(ret, 0, sizeof *ret);
    if (strchr(text, ':') != NULL)
        uv_ip6_addr(text, 4000, (struct sockaddr_in6 *)ret);
    else
        uv_ip4_addr(text, 4000, (struct sockaddr_in *)ret);
}

static void test_judge(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof judges / sizeof judges[0]; i++) {
        const struct judge *j = &judges[i];
        char *entry = (char *)(uintptr_t)j->allowlist;
        struct sockaddr_storage peer;
        struct http_request r = {.tls = j->tls, .peer_certificate = j->certificate};
        enum access_verdict verdict;
        struct rig rig;

        rig_open(&rig);
        if (entry != NULL)
            rig.config.restapi.allowlist = (struct config_list){.items = &entry, .n = 1};
        rig.config.restapi.allowlist_include_members = j->include_members;
        rig.config.restapi.verify_client = j->verify_client;
        rig.config.restapi.username = (char *)(uintptr_t)j->username;
        rig.config.restapi.password = j->username != NULL ? (char[]){"secret"} : NULL;
        rig.config.restapi.allow_unauthenticated = j->allow_unauthenticated;
        rig_start(&rig);
        peer_address(j->peer, &peer);
        r.http = rig.http;
        r.peer = (struct sockaddr *)&peer;
        r.authorization = j->authorization;
        verdict = access_judge(rig.http->access, &r, j->member);
        if (verdict != j->verdict)
            print_error("case %zu (%s): %d\n", i, j->peer, (int)verdict);
        assert_int_equal(verdict, j->verdict);
        rig_close(&rig);
    }
}

/* Names are resolved in the background and again at reload. */
static void test_names(void **state)
{
    char *entry = (char[]){"localhost"};
    struct sockaddr_storage peer;
    struct http_request r = {0};
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig.config.restapi.allowlist = (struct config_list){.items = &entry, .n = 1};
    rig_start(&rig);
    peer_address("127.0.0.1", &peer);
    r.http = rig.http;
    r.peer = (struct sockaddr *)&peer;
    assert_int_equal(access_judge(rig.http->access, &r, false), ACCESS_DENIED); /* not yet known */
    while (access_judge(rig.http->access, &r, false) != ACCESS_GRANTED)
        rig_turn(&rig);
    http_reconfigure(rig.http, &rig.config); /* kept while it is looked up again */
    assert_int_equal(access_judge(rig.http->access, &r, false), ACCESS_GRANTED);
    rig.config.restapi.allowlist.n = 0;
    http_reconfigure(rig.http, &rig.config);
    assert_int_equal(access_judge(rig.http->access, &r, false), ACCESS_GRANTED);
    rig_close(&rig); /* with the second look-up under way */
}

static void test_member_names(void **state)
{
    struct command c = {.type = COMMAND_MEMBER};
    struct sockaddr_storage peer;
    struct http_request r = {0};
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig.config.restapi.allowlist_include_members = true;
    for (unsigned i = 0; i < 3; i++) { /* no member has a numeric address */
        struct state_member *m = &rig.agent.state.members[i];

        snprintf(m->api_url, URL_LEN, "https://" UNRESOLVABLE ":8008/patroni");
    }
    rig_start(&rig);
    peer_address("127.0.0.1", &peer);
    r.http = rig.http;
    r.peer = (struct sockaddr *)&peer;
    assert_int_equal(access_judge(rig.http->access, &r, true), ACCESS_DENIED);
    snprintf(c.member.name, NAME_LEN, "n3"); /* a new one appears */
    c.member.node_id = 99;
    c.member.incarnation = 99;
    snprintf(c.member.api_url, URL_LEN, "http://localhost:8008/patroni");
    snprintf(c.member.version, NAME_LEN, "0.1.0");
    c.member.format_max = COMMAND_FORMAT;
    c.member.tags = (char[]){"{}"};
    assert_int_equal(fake_apply(&rig.agent, &c), 0);
    http_notify(rig.http);
    while (access_judge(rig.http->access, &r, true) != ACCESS_GRANTED)
        rig_turn(&rig);
    rig.now_ms += 10000; /* a refused one makes the names be looked up again */
    peer_address("127.0.0.9", &peer);
    assert_int_equal(access_judge(rig.http->access, &r, true), ACCESS_DENIED);
    for (int i = 0; i < 20; i++)
        rig_turn(&rig);
    assert_int_equal(access_judge(rig.http->access, &r, true), ACCESS_DENIED);
    rig_close(&rig);
}

/* ---- what the client sees ---- */

static void expect(struct rig *rig, const char *method, const char *path, const char *headers,
                   int code, const char *text)
{
    char value[256];
    struct reply r;

    rig_ask(rig, method, path, headers, "", &r);
    assert_int_equal(r.code, code);
    if (text != NULL)
        assert_string_equal(reply_body_text(&r), text);
    if (code == 401)
        assert_string_equal(reply_header(&r, "WWW-Authenticate", value), "Basic realm=\"Patroni\"");
    reply_close(&r);
}

static void test_answers(void **state)
{
    static const char *const unsafe[][2] = {
        {"POST", "/reload"},     {"POST", "/restart"},   {"POST", "/reinitialize"},
        {"POST", "/switchover"}, {"POST", "/failover"},  {"POST", "/failsafe"},
        {"POST", "/sigterm"},    {"DELETE", "/restart"}, {"DELETE", "/switchover"},
        {"DELETE", "/config"},   {"PATCH", "/config"},   {"PUT", "/config"},
    };
    char *entry = (char[]){"10.0.0.0/8"};
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig.config.restapi.username = (char[]){"admin"};
    rig.config.restapi.password = (char[]){"secret"};
    rig_start(&rig);
    for (size_t i = 0; i < sizeof unsafe / sizeof unsafe[0]; i++) {
        expect(&rig, unsafe[i][0], unsafe[i][1], NULL, 401, "no auth header received");
        expect(&rig, unsafe[i][0], unsafe[i][1], "Authorization: " BAD "\r\n", 401,
               "not authenticated");
        expect(&rig, unsafe[i][0], unsafe[i][1], "Authorization:\r\n", 401, NULL);
    }
    assert_int_equal(rig.reloads, 0);
    expect(&rig, "POST", "/reload", "authorization: " GOOD "\r\n", 202, "reload scheduled");
    expect(&rig, "GET", "/config", NULL, 200, NULL); /* safe methods are never authenticated */
    rig.config.restapi.allowlist = (struct config_list){.items = &entry, .n = 1};
    http_reconfigure(rig.http, &rig.config);
    for (size_t i = 0; i < sizeof unsafe / sizeof unsafe[0]; i++)
        expect(&rig, unsafe[i][0], unsafe[i][1], "Authorization: " GOOD "\r\n", 403,
               "Access is denied");
    expect(&rig, "GET", "/primary", NULL, 200, NULL);
    assert_int_equal(rig.reloads, 1);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_networks), cmocka_unit_test(test_loopback),
        cmocka_unit_test(test_basic),    cmocka_unit_test(test_judge),
        cmocka_unit_test(test_names),    cmocka_unit_test(test_member_names),
        cmocka_unit_test(test_answers),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
