#include "pgquorum/raft/command.h"
#include "pgquorum/base/err.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* Encode and decode of every command: round trip, every truncation, bounds, garbage. */

static uint64_t random_next(uint64_t *seed)
{
    *seed ^= *seed << 13;
    *seed ^= *seed >> 7;
    *seed ^= *seed << 17;
    return *seed;
}

enum { COMMAND_LAST = COMMAND_SYNC_OUTSIDER };

/* One command of each type with every field set; what it points to is borrowed. */
static void sample(enum command_type type, struct command *c)
{
    static struct slot_position slots[] = {{"one", 1, 2}, {"two", 0xfedcba9876543210u, 3}};
    static char json[] = "{}";

    memset(c, 0, sizeof *c);
    c->type = type;
    c->proposer = 0x1122334455667788u;
    c->sequence = 42;
    switch (type) {
    case COMMAND_NOOP:
        break;
    case COMMAND_CLUSTER:
        memcpy(c->cluster.cluster_id, "0123456789abcdef", 16);
        c->cluster.generation = 7;
        break;
    case COMMAND_SYSTEM_ID:
        c->system_id.system_id = UINT64_MAX;
        break;
    case COMMAND_CONFIG:
    case COMMAND_CONFIG_FRACTIONAL:
        c->config.expected_version = 12;
        strcpy(c->config.author, "admin");
        c->config.wall_us = 1700000000000000u;
        c->config.json = "{\"ttl\":3}";
        break;
    case COMMAND_GRANT:
    case COMMAND_GRANT_PRIMARY:
        strcpy(c->grant.name, "n1");
        c->grant.incarnation = 11;
        c->grant.epoch = 5;
        c->grant.ttl_ms = 3000;
        c->grant.timeline = 4;
        c->grant.lsn = 0x3000060;
        c->grant.override = true;
        c->grant.request_id = 99;
        break;
    case COMMAND_SEAL:
        c->seal.epoch = 5;
        c->seal.unfenced = true;
        break;
    case COMMAND_FREE:
        c->free.epoch = 5;
        break;
    case COMMAND_RELEASE:
    case COMMAND_RELEASE_UNUSED:
        c->release.epoch = 5;
        c->release.incarnation = 11;
        c->release.timeline = 4;
        c->release.lsn = 0x3000060;
        strcpy(c->release.successor, "n2");
        break;
    case COMMAND_TTL:
        c->ttl.epoch = 5;
        c->ttl.ttl_ms = 30000;
        break;
    case COMMAND_UNENFORCED:
    case COMMAND_ENFORCED:
    case COMMAND_ABANDONED:
        c->mark.epoch = 5;
        strcpy(c->mark.name, "n1");
        break;
    case COMMAND_STATUS:
        c->status.epoch = 5;
        c->status.lsn = 0x3000060;
        c->status.slots_nr = 2;
        c->status.slots = slots;
        break;
    case COMMAND_SYNC:
    case COMMAND_SYNC_OUTSIDER:
        c->sync.epoch = 5;
        c->sync.expected_version = 17;
        strcpy(c->sync.primary, "n1");
        c->sync.standbys_nr = 2;
        strcpy(c->sync.standbys[0], "n2");
        strcpy(c->sync.standbys[1], "n3");
        c->sync.quorum = 1;
        c->sync.active = true;
        break;
    case COMMAND_MEMBER:
        strcpy(c->member.name, "n1");
        c->member.node_id = 1;
        c->member.incarnation = 11;
        strcpy(c->member.raft_addr, "10.0.0.1:7008");
        strcpy(c->member.api_url, "http://10.0.0.1:8008/patroni");
        strcpy(c->member.conn_url, "postgres://10.0.0.1:5432/postgres");
        strcpy(c->member.proxy_url, "postgres://10.0.0.1:6432/postgres");
        strcpy(c->member.version, "0.1.0");
        c->member.format_max = 1;
        c->member.tags = "{\"nosync\":true}";
        break;
    case COMMAND_MEMBER_REMOVE:
        strcpy(c->member_remove.name, "n1");
        break;
    case COMMAND_REQUEST:
        c->request.id = 99;
        c->request.kind = REQUEST_FAILOVER;
        strcpy(c->request.leader, "n1");
        strcpy(c->request.candidate, "n2");
        c->request.scheduled_at_us = 1700000000000000u;
        strcpy(c->request.author, "admin");
        strcpy(c->request.unfenced, "n1");
        break;
    case COMMAND_REQUEST_CLEAR:
        c->request_clear.id = 99;
        strcpy(c->request_clear.reason, "cancelled");
        break;
    case COMMAND_HISTORY:
        c->history.epoch = 5;
        c->history.timeline = 4;
        c->history.lsn = 0x3000060;
        strcpy(c->history.reason, "no recovery target specified");
        strcpy(c->history.time, "2026-01-01T00:00:00+00:00");
        strcpy(c->history.holder, "n1");
        break;
    case COMMAND_FAILSAFE:
        c->failsafe.epoch = 5;
        c->failsafe.expected_version = 17;
        c->failsafe.json = "{\"n1\":\"http://10.0.0.1:8008/patroni\"}";
        break;
    case COMMAND_ADMIT:
        strcpy(c->admit.name, "n4");
        strcpy(c->admit.raft_addr, "10.0.0.4:7008");
        c->admit.incarnation = 14;
        break;
    case COMMAND_ROLE:
        strcpy(c->role.name, "n4");
        c->role.node_id = 57;
        c->role.role = MEMBER_WITNESS;
        break;
    case COMMAND_TIMELINE:
        c->timeline.epoch = 5;
        c->timeline.timeline = 9;
        break;
    case COMMAND_SAFE_DEFAULTS:
        c->safe_defaults.config_version = 12;
        break;
    case COMMAND_COUNTS:
        c->counts.epoch = 5;
        strcpy(c->counts.name, "n4");
        c->counts.node_id = 57;
        c->counts.counts = true;
        break;
    case COMMAND_ONE_DISK:
        c->one_disk.epoch = 5;
        c->one_disk.expected_version = 12;
        break;
    case COMMAND_SITE_ALONE:
        c->site_alone.epoch = 5;
        strcpy(c->site_alone.site, "east");
        break;
    case COMMAND_SLOT_AUTOMATIC:
        c->slot.expected_generation = 70;
        c->slot.declaration = (struct slot_declaration){true, "app", "pgoutput", 12, 3};
        __attribute__((fallthrough));
    case COMMAND_SLOT:
        c->slot.epoch = 5;
        strcpy(c->slot.name, "cdc");
        c->slot.generation = 77;
        c->slot.lsn = 8;
        c->slot.lost_lsn = 7;
        c->slot.wall_us = 9;
        strcpy(c->slot.reason, "gone");
        break;
    case COMMAND_REPLACE:
        c->replace.expected_version = 12;
        strcpy(c->replace.old_name, "n1");
        strcpy(c->replace.new_name, "n4");
        break;
    case COMMAND_REPLACED:
        c->replaced.version = 13;
        break;
    case COMMAND_TTL_LOWER:
        c->ttl.epoch = 5;
        c->ttl.ttl_ms = 3000;
        c->ttl.config_version = 12;
        break;
    case COMMAND_ORIGIN:
        c->origin = (struct timeline_origin){.id = 7, .parent = 5, .lsn = 0x3000060};
        break;
    case COMMAND_TOKEN:
    case COMMAND_TOKEN_REVOKE:
        c->token = (struct token_record){7, {1}, {2}, true, 3, 4, 5, "root@n1", 0, false};
        break;
    case COMMAND_TOKEN_USE:
        c->token_use = (struct token_use){7, 4, {3}, "n4", "10.0.0.4:7008", "n3"};
        break;
    case COMMAND_PROCEDURE:
        c->procedure.expected_version = 15;
        c->procedure.record = (struct state_procedure){
            9, PROCEDURE_PARKED, "kind", "root@n1", "step", "n2", "cancel", 4, json, json, json};
        c->procedure.transition =
            (struct transition_change){TRANSITION_REDO, "n3", 7, 8, "n1", "n2", 9, 11, 10, 15, 17, "/bin"};
        break;
    case COMMAND_CAUGHT_UP:
        c->caught_up.expected_version = 16;
        strcpy(c->caught_up.name, "n3");
        break;
    case COMMAND_TURN:
        strcpy(c->turn.name, "n4");
        c->turn.node_id = 57;
        c->turn.turn = 14;
        break;
    }
}

static void encode(const struct command *c, struct buf *out)
{
    buf_init(out, COMMAND_LEN_MAX);
    command_encode(c, out);
    assert_false(out->failed);
}

static void test_round_trip(void **unused)
{
    (void)unused;
    for (unsigned type = COMMAND_NOOP; type <= COMMAND_LAST; type++) {
        struct command c, back;
        struct buf once, twice;

        sample(type, &c);
        encode(&c, &once);
        assert_int_equal(once.bytes[0], command_format(type));
        assert_int_equal(once.bytes[1], type);
        assert_int_equal(command_decode(once.bytes, once.len, &back), 0);
        assert_int_equal(back.type, type);
        assert_int_equal(back.proposer, c.proposer);
        assert_int_equal(back.sequence, c.sequence);
        encode(&back, &twice);
        assert_int_equal(once.len, twice.len);
        assert_memory_equal(once.bytes, twice.bytes, once.len);
        command_close(&back);
        command_close(&back); /* harmless */
        buf_close(&once);
        buf_close(&twice);
        assert_string_not_equal(command_type_name(type), "unknown");
    }
    assert_string_equal(command_type_name(COMMAND_LAST + 1), "unknown");
}

/* Release 0.2.0 gave this checksum for the samples of its types. */
static void test_released_types_keep_their_bytes(void **unused)
{
    uint32_t crc = 0;

    (void)unused;
    for (unsigned type = COMMAND_NOOP; type <= COMMAND_TOKEN_USE; type++) {
        struct command c;
        struct buf b;

        sample(type, &c);
        encode(&c, &b);
        crc = crc32c(crc, b.bytes, b.len);
        buf_close(&b);
    }
    assert_int_equal(crc, 0xb8bd0c50);
}

static void test_fields_arrive(void **unused)
{
    struct command c, back;
    struct buf b;

    (void)unused;
    sample(COMMAND_GRANT, &c);
    encode(&c, &b);
    assert_int_equal(command_decode(b.bytes, b.len, &back), 0);
    assert_memory_equal(&c.grant, &back.grant, sizeof c.grant);
    command_close(&back);
    buf_close(&b);
    sample(COMMAND_SYNC, &c);
    encode(&c, &b);
    assert_int_equal(command_decode(b.bytes, b.len, &back), 0);
    assert_memory_equal(&c.sync, &back.sync, sizeof c.sync);
    command_close(&back);
    buf_close(&b);
    sample(COMMAND_STATUS, &c);
    encode(&c, &b);
    assert_int_equal(command_decode(b.bytes, b.len, &back), 0);
    assert_int_equal(back.status.slots_nr, 2);
    assert_string_equal(back.status.slots[1].name, "two");
    assert_true(back.status.slots[1].lsn == 0xfedcba9876543210u);
    command_close(&back);
    buf_close(&b);
    sample(COMMAND_CONFIG, &c);
    encode(&c, &b);
    assert_int_equal(command_decode(b.bytes, b.len, &back), 0);
    assert_string_equal(back.config.json, c.config.json);
    assert_string_equal(back.config.author, "admin");
    command_close(&back);
    assert_null(back.config.json);
    buf_close(&b);
}

/* The exact bytes of one command: what is on disk must never change by accident. */
static void test_golden(void **unused)
{
    static const uint8_t golden[] = {
        1,    6,                                           /* format, SEAL */
        0x88, 0x77, 0x66, 0x55, 0x44, 0x33, 0x22, 0x11,    /* proposer */
        42,   0,    0,    0,    0,    0,    0,    0,       /* sequence */
        5,    0,    0,    0,    0,    0,    0,    0,    1, /* epoch, unfenced */
    };
    struct command c;
    struct buf b;

    (void)unused;
    sample(COMMAND_SEAL, &c);
    encode(&c, &b);
    assert_int_equal(b.len, sizeof golden);
    assert_memory_equal(b.bytes, golden, sizeof golden);
    buf_close(&b);
}

/* Exact copies in heap blocks, so that a sanitizer sees every read beyond. */
static int decode_copy(const uint8_t *bytes, size_t len, struct command *ret)
{
    uint8_t *copy = malloc(len == 0 ? 1 : len);
    int rv;

    assert_non_null(copy);
    if (len > 0)
        memcpy(copy, bytes, len);
    rv = command_decode(copy, len, ret);
    free(copy);
    return rv;
}

static void test_truncated_or_longer(void **unused)
{
    (void)unused;
    for (unsigned type = COMMAND_NOOP; type <= COMMAND_LAST; type++) {
        struct command c, back;
        struct buf b;

        sample(type, &c);
        encode(&c, &b);
        for (size_t len = 0; len < b.len; len++)
            assert_int_equal(decode_copy(b.bytes, len, &back), ERR_MALFORMED);
        buf_u8(&b, 0);
        assert_int_equal(decode_copy(b.bytes, b.len, &back), ERR_MALFORMED);
        buf_close(&b);
    }
}

static void test_newer(void **unused)
{
    struct command c, back;
    struct buf b;

    (void)unused;
    sample(COMMAND_FREE, &c);
    encode(&c, &b);
    b.bytes[0] = COMMAND_FORMAT + 1;
    for (size_t len = 1; len <= b.len; len++)
        assert_int_equal(decode_copy(b.bytes, len, &back), ERR_NEWER);
    b.bytes[0] = 0;
    assert_int_equal(decode_copy(b.bytes, b.len, &back), ERR_MALFORMED);
    b.bytes[0] = COMMAND_FORMAT;
    b.bytes[1] = COMMAND_LAST + 1;
    assert_int_equal(decode_copy(b.bytes, b.len, &back), ERR_NEWER);
    b.bytes[1] = 255;
    assert_int_equal(decode_copy(b.bytes, b.len, &back), ERR_NEWER);
    b.bytes[1] = 0;
    assert_int_equal(decode_copy(b.bytes, b.len, &back), ERR_MALFORMED);
    buf_close(&b);
}

static void test_bounds(void **unused)
{
    struct command c, back;
    struct buf b;
    char *json;

    (void)unused;
    /* the longest configuration passes, one byte more is never written */
    sample(COMMAND_CONFIG, &c);
    json = malloc(CONFIG_LEN_MAX + 2);
    assert_non_null(json);
    memset(json, 'x', CONFIG_LEN_MAX + 1);
    json[CONFIG_LEN_MAX] = 0;
    c.config.json = json;
    encode(&c, &b);
    assert_int_equal(decode_copy(b.bytes, b.len, &back), 0);
    command_close(&back);
    buf_close(&b);
    json[CONFIG_LEN_MAX] = 'x';
    json[CONFIG_LEN_MAX + 1] = 0;
    buf_init(&b, 2 * CONFIG_LEN_MAX);
    command_encode(&c, &b);
    assert_true(b.failed);
    buf_close(&b);
    free(json);

    /* counts and texts beyond their bounds */
    sample(COMMAND_SYNC, &c);
    c.sync.standbys_nr = MEMBERS_MAX + 1;
    buf_init(&b, COMMAND_LEN_MAX);
    command_encode(&c, &b);
    assert_true(b.failed);
    buf_close(&b);
    sample(COMMAND_MEMBER_REMOVE, &c);
    memset(c.member_remove.name, 'x', sizeof c.member_remove.name); /* no NUL */
    buf_init(&b, COMMAND_LEN_MAX);
    command_encode(&c, &b);
    assert_true(b.failed);
    buf_close(&b);

    /* a flag that is neither 0 nor 1, a kind beyond the last, a NUL within a name, a lying count */
    sample(COMMAND_SEAL, &c);
    encode(&c, &b);
    b.bytes[b.len - 1] = 2;
    assert_int_equal(decode_copy(b.bytes, b.len, &back), ERR_MALFORMED);
    buf_close(&b);
    sample(COMMAND_REQUEST, &c);
    encode(&c, &b);
    b.bytes[18 + 8] = REQUEST_FAILOVER + 1;
    assert_int_equal(decode_copy(b.bytes, b.len, &back), ERR_MALFORMED);
    buf_close(&b);
    sample(COMMAND_MEMBER_REMOVE, &c);
    encode(&c, &b);
    b.bytes[18 + 4] = 0;
    assert_int_equal(decode_copy(b.bytes, b.len, &back), ERR_MALFORMED);
    buf_close(&b);
    sample(COMMAND_STATUS, &c);
    encode(&c, &b);
    b.bytes[18 + 16] = SLOTS_MAX + 1;
    assert_int_equal(decode_copy(b.bytes, b.len, &back), ERR_MALFORMED);
    b.bytes[18 + 16 + 3] = 0xff;
    assert_int_equal(decode_copy(b.bytes, b.len, &back), ERR_MALFORMED);
    buf_close(&b);
}

/* Whatever decodes encodes to the same bytes; nothing else happens on garbage. */
static void try_bytes(const uint8_t *bytes, size_t len)
{
    struct command back;
    struct buf b;

    if (decode_copy(bytes, len, &back) != 0)
        return;
    encode(&back, &b);
    assert_int_equal(b.len, len);
    assert_memory_equal(b.bytes, bytes, len);
    command_close(&back);
    buf_close(&b);
}

static void test_garbage(void **unused)
{
    uint64_t seed = 0x9e3779b97f4a7c15u;

    (void)unused;
    for (unsigned round = 0; round < 20000; round++) {
        uint8_t bytes[300];
        size_t len = random_next(&seed) % sizeof bytes;

        for (size_t i = 0; i < len; i++)
            bytes[i] = (uint8_t)random_next(&seed);
        if (len > 1 && round % 2 == 0) {
            bytes[0] = 1;
            bytes[1] = (uint8_t)(1 + random_next(&seed) % COMMAND_REPLACED);
        }
        try_bytes(bytes, len);
    }
    for (unsigned type = COMMAND_NOOP; type <= COMMAND_LAST; type++) {
        struct command c;
        struct buf b;

        sample(type, &c);
        encode(&c, &b);
        for (unsigned round = 0; round < 2000; round++) {
            size_t at = random_next(&seed) % b.len;
            uint8_t was = b.bytes[at];

            b.bytes[at] = (uint8_t)random_next(&seed);
            try_bytes(b.bytes, b.len);
            b.bytes[at] = was;
        }
        buf_close(&b);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_released_types_keep_their_bytes),
        cmocka_unit_test(test_round_trip), cmocka_unit_test(test_fields_arrive),
        cmocka_unit_test(test_golden),     cmocka_unit_test(test_truncated_or_longer),
        cmocka_unit_test(test_newer),      cmocka_unit_test(test_bounds),
        cmocka_unit_test(test_garbage),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
