/* Join tokens: their text, their rules in the replicated state, and the TLS connection that they open. */
#include "pgquorum/base/err.h"
#include "pgquorum/base/tls.h"
#include "pgquorum/config/config.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/raft/state.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum {
    NOW_US = 1000,
    EXPIRES_US = 2000,
};

static const struct join_token sample_token = {
    .secret = {0xfb, 0xff, 0xfe, 4, 5}, .addresses_nr = 2, .addresses = {"10.0.0.1:7008", "[fd00::2]:7008"}};

/* ---- text and messages ---- */

static void test_token_text(void **unused)
{
    char text[JOIN_TOKEN_LEN], damaged[JOIN_TOKEN_LEN];
    struct join_token parsed;

    (void)unused;
    assert_true(join_token_format(&sample_token, text));
    assert_null(strpbrk(text, "+/= "));
    assert_true(join_token_parse(text, &parsed));
    assert_memory_equal(parsed.secret, sample_token.secret, JOIN_SECRET_LEN);
    assert_int_equal(parsed.addresses_nr, 2);
    assert_string_equal(parsed.addresses[1], "[fd00::2]:7008");
    for (size_t i = 0; text[i + 1] != 0; i++) {
        memcpy(damaged, text, sizeof(text));
        damaged[i] = text[i] == 'A' ? 'B' : 'A';
        assert_false(join_token_parse(damaged, &parsed));
        damaged[i] = 0;
        assert_false(join_token_parse(damaged, &parsed));
    }
}

static void test_pasted_token(void **unused)
{
    static const char *const forms[][3] = {
        {"\"", "", "\""},
        {"‘", "", "’"},
        {"", "\r\n", "\r\n"},
        {"Run this:\n\n    sudo pgquorum join ", " \\\n    ", " --name n2\n\nThe third host"},
        {"{\"token\": \"", "", "\"}"},
    };
    char text[JOIN_TOKEN_LEN], pasted[2 * JOIN_TOKEN_LEN];
    struct join_token found;

    (void)unused;
    assert_true(join_token_format(&sample_token, text));
    for (size_t i = 0; i < sizeof(forms) / sizeof(forms[0]); i++) {
        for (int cut = (int)strlen("pgq1_"); cut < (int)strlen(text); cut++) {
            snprintf(pasted, sizeof(pasted), "%s%.*s%s%s%s", forms[i][0], cut, text, forms[i][1], text + cut,
                     forms[i][2]);
            assert_true(join_token_find(pasted, &found));
            assert_memory_equal(&found, &sample_token, sizeof(found));
        }
    }
    snprintf(pasted, sizeof(pasted), "%.40s\n%s", text, text + 41);
    assert_false(join_token_find(pasted, &found));
    memset(pasted + 40, 'A', sizeof(pasted) - 41);
    pasted[sizeof(pasted) - 1] = 0;
    assert_false(join_token_find(pasted, &found));
}

static void test_role_changes_the_proof(void **unused)
{
    struct join_token witness = sample_token;
    struct join_keys keys, witness_keys;

    (void)unused;
    witness.witness = true;
    assert_true(join_token_keys(&sample_token, &keys) && join_token_keys(&witness, &witness_keys));
    assert_memory_not_equal(keys.proof, witness_keys.proof, TOKEN_HASH_LEN);
    assert_memory_not_equal(keys.proof, keys.tls_key, TOKEN_HASH_LEN);
}

static void test_a_witness_gets_no_database_password(void **unused)
{
    struct config config = {.document = json_pack("{s:{s:s}, s:{s:{s:{s:s}}}}", "raft", "password", "of raft",
                                                  "postgresql", "authentication", "superuser", "password", "of sql")};
    json_t *offers = join_offer_load(&config);
    char *witness = json_dumps(join_offer_for(offers, true), 0);
    char *database = json_dumps(join_offer_for(offers, false), 0);

    (void)unused;
    assert_non_null(strstr(database, "of sql"));
    assert_non_null(strstr(witness, "of raft"));
    assert_null(strstr(witness, "of sql"));
    free(witness);
    free(database);
    json_decref(offers);
    json_decref(config.document);
}

static void test_a_witness_gets_a_certificate_but_not_the_authority(void **unused)
{
    struct join_request request = {.name = "w", .host = "10.0.0.3"};
    json_t *authority = certificate_authority("main", NULL, VALIDITY_LASTING);
    json_t *offers = json_pack("{s:{s:O}, s:{s:{s:O}}}", "database", "api", authority, "witness", "api", "ca_cert",
                               json_object_get(authority, "ca_cert"));
    json_t *offer = join_offer_to(offers, true, &request);

    (void)unused;
    assert_non_null(json_object_get(json_object_get(offer, "api"), "cert"));
    assert_non_null(json_object_get(json_object_get(offer, "api"), "key"));
    assert_null(json_object_get(json_object_get(offer, "api"), "ca_key"));
    json_object_del(offers, "database"); /* a witness cannot issue one */
    assert_null(join_offer_to(offers, true, &request));
    json_decref(offer);
    json_decref(offers);
    json_decref(authority);
}

#define DAY_S INT64_C(86400)
#define TODAY_S INT64_C(1798329600)

/* The dates of a server certificate after its agent has seen this clock. */
static struct validity after_boot(struct validity v, int64_t now_s)
{
    struct validity next = validity_needs_renewal(v, now_s) ? validity_renewed(v, now_s) : v;

    assert_true(next.from_s <= now_s && now_s < next.until_s);
    assert_true(next.until_s >= v.until_s);
    assert_false(validity_needs_renewal(next, now_s));
    return next;
}

static void test_no_clock_brings_the_end_of_a_certificate_forward(void **unused)
{
    const struct validity first = validity_renewed((struct validity){0}, TODAY_S);
    struct validity v;

    (void)unused;
    assert_false(validity_needs_renewal(first, TODAY_S + 769 * DAY_S));
    assert_true(validity_needs_renewal(first, TODAY_S + 771 * DAY_S));

    v = after_boot(after_boot(first, 0), TODAY_S + DAY_S);
    assert_int_equal(v.until_s - v.from_s, first.until_s - first.from_s);

    v = after_boot(after_boot(first, TODAY_S + 1100 * DAY_S), TODAY_S);
    v = after_boot(v, TODAY_S + 1100 * DAY_S);
    assert_int_equal(v.until_s - v.from_s, first.until_s - first.from_s);
}

static void test_a_lasting_authority_keeps_its_key(void **unused)
{
    const char *const names[] = {"10.0.0.1", NULL};
    json_t *ended = certificate_authority("main", NULL, validity_of_ten_years(0));
    json_t *lasting = certificate_authority_lasting(ended), *pair = certificate_issue(lasting, names, VALIDITY_LASTING);
    struct validity v = certificate_validity(json_string_value(json_object_get(lasting, "ca_cert")));

    (void)unused;
    assert_true(v.from_s == 0 && validity_is_lasting(v));
    assert_int_equal(certificate_judge(json_string_value(json_object_get(pair, "cert")), ended, NULL), CERTIFICATE_FIT);
    json_object_del(ended, "ca_key");
    assert_null(certificate_authority_lasting(ended));
    json_decref(pair);
    json_decref(lasting);
    json_decref(ended);
}

static void test_request(void **unused)
{
    struct join_request request = {
        .release = "0.9.0", .step = JOIN_CLAIM, .name = "n2", .host = "fd00::3", .ports = {7008, 8008}};
    struct join_request parsed;
    struct buf bytes;

    (void)unused;
    buf_init(&bytes, 1024);
    join_request_encode(&request, &bytes);
    for (size_t len = 0; len < bytes.len; len++)
        assert_int_equal(join_request_decode(bytes.bytes, len, &parsed), ERR_BUSY);
    assert_int_equal(join_request_decode(bytes.bytes, bytes.len, &parsed), 0);
    assert_string_equal(parsed.host, "fd00::3");
    buf_u8(&bytes, 0);
    assert_int_equal(join_request_decode(bytes.bytes, bytes.len, &parsed), ERR_MALFORMED);
    assert_int_equal(join_request_decode("\x01\x02\0\0", 4, &parsed), ERR_TOOBIG);
    assert_int_equal(join_request_decode("\x01\0\0\0\x03", 5, &parsed), ERR_NEWER);
    assert_int_equal(join_request_decode("\x01\0\0\0\x01", 5, &parsed), ERR_INVALID);
    assert_string_equal(parsed.release, "0.9.0");
    buf_clear(&bytes);
    snprintf(request.host, sizeof(request.host), "db.example");
    join_request_encode(&request, &bytes);
    assert_int_equal(join_request_decode(bytes.bytes, bytes.len, &parsed), 0);
    buf_clear(&bytes);
    snprintf(request.host, sizeof(request.host), "db.example,other");
    join_request_encode(&request, &bytes);
    assert_int_equal(join_request_decode(bytes.bytes, bytes.len, &parsed), ERR_MALFORMED);
    buf_close(&bytes);
}

/* ---- the replicated state ---- */

/* Applies the command. rejection: a part of the expected reason, NULL if it must be accepted. */
static void expect(struct state *state, struct command command, const char *rejection)
{
    struct state_result result;
    struct buf bytes;

    buf_init(&bytes, COMMAND_LEN_MAX);
    command_encode(&command, &bytes);
    state_apply(state, state->index + 1, bytes.bytes, bytes.len, &result);
    buf_close(&bytes);
    if (result.err != (rejection != NULL ? ERR_REJECTED : 0) ||
        (rejection != NULL && strstr(result.reason, rejection) == NULL))
        fail_msg("%s: error %d: %s", command_type_name(command.type), result.err, result.reason);
}

static struct command create(uint64_t id, uint32_t uses, bool witness)
{
    return (struct command){
        .type = COMMAND_TOKEN,
        .token = {.id = id, .uses_max = uses, .witness = witness, .created_us = NOW_US, .expires_us = EXPIRES_US}};
}

static struct command use(uint64_t id, const char *name, const char *address, const char *replaces)
{
    struct command command = {.type = COMMAND_TOKEN_USE, .token_use = {.id = id, .wall_us = NOW_US}};

    snprintf(command.token_use.name, NAME_LEN, "%s", name);
    snprintf(command.token_use.raft_addr, ADDR_LEN, "%s", address);
    snprintf(command.token_use.replaces, NAME_LEN, "%s", replaces);
    return command;
}

/* The members n1 at a:1 and n2 at b:1, and token 1 for two hosts. */
static int set_up(void **ret_state)
{
    struct state *state = malloc(sizeof(*state));

    assert_non_null(state);
    state_init(state);
    expect(state, (struct command){.type = COMMAND_ADMIT, .admit = {"n1", "a:1", 11}}, NULL);
    expect(state, (struct command){.type = COMMAND_ADMIT, .admit = {"n2", "b:1", 12}}, NULL);
    expect(state, (struct command){.type = COMMAND_ROLE, .role = {"n2", 2, MEMBER_VOTER}}, NULL);
    expect(state, create(1, 2, false), NULL);
    *ret_state = state;
    return 0;
}

static int tear_down(void **state)
{
    state_close(*state);
    free(*state);
    return 0;
}

static void test_uses_are_counted(void **fixture)
{
    struct state *state = *fixture;
    struct command impostor = use(1, "n3", "c:1", "");

    expect(state, use(9, "n3", "c:1", ""), "not known");
    expect(state, use(1, "n3", "c:1", ""), NULL);
    expect(state, use(1, "n3", "c:1", ""), NULL);
    assert_int_equal(state_find_token(state, 1)->uses, 1);
    expect(state, use(1, "n4", "d:1", ""), NULL);
    expect(state, use(1, "n5", "e:1", ""), "used up");
    expect(state, use(1, "n3", "c:1", ""), NULL);
    impostor.token_use.attempt[0] = 1;
    expect(state, impostor, "used up");
    expect(state, (struct command){.type = COMMAND_ADMIT, .admit = {"n3", "c:1", 13}}, NULL);
    expect(state, (struct command){.type = COMMAND_MEMBER_REMOVE, .member_remove = {"n3"}}, NULL);
    expect(state, use(1, "n3", "c:1", ""), "used up");
}

static void test_expiry_and_revocation_also_end_repeats(void **fixture)
{
    struct state *state = *fixture;
    struct command late = use(1, "n3", "c:1", "");

    late.token_use.wall_us = EXPIRES_US;
    expect(state, late, "expired");
    expect(state, use(1, "n3", "c:1", ""), NULL);
    expect(state, late, "expired");
    expect(state, (struct command){.type = COMMAND_TOKEN_REVOKE, .token.id = 2}, "no token");
    expect(state, (struct command){.type = COMMAND_TOKEN_REVOKE, .token.id = 1}, NULL);
    expect(state, use(1, "n3", "c:1", ""), "revoked");
    expect(state, use(1, "n4", "d:1", ""), "revoked");
}

static void test_a_taken_place_does_not_use_the_token(void **fixture)
{
    struct state *state = *fixture;

    expect(state, use(1, "n2", "c:1", ""), "the name n2 belongs");
    expect(state, use(1, "n3", "b:1", ""), "belongs to the member n2");
    expect(state, use(1, "n3", "c:1", "n9"), "no member n9");
    expect(state, use(1, "n3", "a:1", "n2"), "belongs to the member n1");
    expect(state, create(2, 1, true), NULL);
    expect(state, use(2, "n2", "b:1", ""), "a witness cannot replace");
    expect(state, (struct command){.type = COMMAND_REPLACE, .replace = {0, "n1", "n7"}}, NULL);
    expect(state, use(1, "n3", "c:1", "n2"), "is being replaced");
    assert_int_equal(state_find_token(state, 1)->uses, 0);
    assert_false(state_joined_by_token(state, "n3"));
}

static void test_replacement(void **fixture)
{
    struct state *state = *fixture;

    expect(state, use(1, "n1", "c:1", "n1"), NULL);
    assert_null(state_find_member(state, "n1"));
    assert_true(state_joined_by_token(state, "n1"));
    expect(state, use(1, "n1", "c:1", "n1"), NULL);
    expect(state, use(1, "n3", "b:1", "n2"), NULL);
    assert_string_equal(state->replace.old_name, "n2");
    expect(state, (struct command){.type = COMMAND_ADMIT, .admit = {"n3", "b:1", 13}}, NULL);
}

static void test_lists_are_bounded(void **fixture)
{
    struct state *state = *fixture;
    char name[NAME_LEN];

    expect(state, use(1, "n2", "b:1", ""), NULL);
    for (uint64_t id = 2; id <= TOKENS_MAX; id++)
        expect(state, create(id, 1000, false), NULL);
    expect(state, create(100, 1, false), "revoke one");
    expect(state, (struct command){.type = COMMAND_TOKEN_REVOKE, .token.id = 7}, NULL);
    expect(state, create(100, 1, false), NULL);
    assert_null(state_find_token(state, 7));
    for (unsigned i = 0; i < 2 * JOINERS_MAX; i++) {
        snprintf(name, sizeof(name), "abandoned%u", i);
        expect(state, use(2, name, "x:1", ""), NULL);
    }
    assert_true(state_joined_by_token(state, "n2"));
}

static void test_snapshot_keeps_tokens_and_recovery_drops_them(void **fixture)
{
    struct state *state = *fixture;
    struct buf snapshot;

    expect(state, use(1, "n3", "c:1", ""), NULL);
    expect(state, use(1, "n4", "d:1", ""), NULL);
    buf_init(&snapshot, 1 << 20);
    state_snapshot(state, &snapshot);
    state_close(state);
    assert_int_equal(state_restore(state, snapshot.bytes, snapshot.len), 0);
    buf_close(&snapshot);
    expect(state, use(1, "n5", "e:1", ""), "used up");
    expect(state, use(1, "n3", "c:1", ""), NULL);
    state_recover(state, &(struct recovery_self){.name = "n1", .node_id = 1, .incarnation = 11}, UINT64_C(1) << 32);
    expect(state, use(1, "n3", "c:1", ""), "not known");
}

/* ---- TLS ---- */

static const uint8_t known_key[TLS_GUEST_KEY_LEN] = {1, 2, 3};

static const uint8_t *find_key(void *ctx, uint64_t id)
{
    (void)ctx;
    return id == 7 ? known_key : NULL;
}

static void carry(struct tls *from, struct tls *to)
{
    const void *bytes;
    size_t len = tls_pending(from, &bytes);

    if (len > 0)
        (void)tls_feed(to, bytes, len);
    tls_sent(from, len);
}

/* "peer", "guest" or "refused". Frees the client's context. */
static const char *handshake(struct tls_context *client_context, struct tls_context *server_context, bool guests)
{
    struct tls *client = tls_new(client_context, false, NULL), *server = tls_new(server_context, true, NULL);
    const char *outcome = "refused";
    uint64_t id;

    if (guests)
        tls_allow_guests(server, find_key, NULL);
    for (int i = 0; i < 3; i++) {
        carry(client, server);
        carry(server, client);
    }
    assert_int_equal(tls_established(client), tls_established(server));
    if (tls_established(server))
        outcome = tls_is_guest(server, &id) ? "guest" : "peer";
    tls_free(client);
    tls_free(server);
    tls_context_free(client_context);
    return outcome;
}

static struct tls_context *guest(uint64_t id, const uint8_t *key)
{
    struct tls_context *context = NULL;

    assert_int_equal(tls_guest_new(id, key, &context, NULL), 0);
    return context;
}

static void test_a_token_opens_only_a_guest_connection(void **unused)
{
    static const uint8_t wrong_key[TLS_GUEST_KEY_LEN] = {9};
    struct tls_context *member, *peer;

    (void)unused;
    assert_int_equal(tls_peer_psk_new("secret", "main", &member, NULL), 0);
    assert_int_equal(tls_peer_psk_new("secret", "main", &peer, NULL), 0);
    assert_string_equal(handshake(peer, member, true), "peer");
    assert_string_equal(handshake(guest(7, known_key), member, true), "guest");
    assert_string_equal(handshake(guest(7, wrong_key), member, true), "refused");
    assert_string_equal(handshake(guest(8, known_key), member, true), "refused");
    assert_string_equal(handshake(guest(7, known_key), member, false), "refused");
    tls_context_free(member);
}

#define STATE_TEST(test) cmocka_unit_test_setup_teardown(test, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_token_text),
        cmocka_unit_test(test_role_changes_the_proof),
        cmocka_unit_test(test_pasted_token),
        cmocka_unit_test(test_a_witness_gets_no_database_password),
        cmocka_unit_test(test_a_witness_gets_a_certificate_but_not_the_authority),
        cmocka_unit_test(test_no_clock_brings_the_end_of_a_certificate_forward),
        cmocka_unit_test(test_a_lasting_authority_keeps_its_key),
        cmocka_unit_test(test_request),
        STATE_TEST(test_uses_are_counted),
        STATE_TEST(test_expiry_and_revocation_also_end_repeats),
        STATE_TEST(test_a_taken_place_does_not_use_the_token),
        STATE_TEST(test_replacement),
        STATE_TEST(test_lists_are_bounded),
        STATE_TEST(test_snapshot_keeps_tokens_and_recovery_drops_them),
        cmocka_unit_test(test_a_token_opens_only_a_guest_connection),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
