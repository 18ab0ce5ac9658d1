#include "raft/engine/wire.h"

#include "raft/engine/engine_configuration.h"
#include "fake_fs.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static struct engine_configuration three(void)
{
    struct engine_configuration c = {.n = 3};

    for (unsigned i = 0; i < 3; i++) {
        c.servers[i].id = 11 * (i + 1);
        snprintf(c.servers[i].address, ADDR_LEN, "host%u:7008", i);
        c.servers[i].role = i == 2 ? ENGINE_STANDBY : ENGINE_VOTER;
    }
    return c;
}

/* ---- membership ---- */

/* Our encoder and the library's make the same bytes; each reads the other's. */
static void test_configuration_as_the_library(void **state)
{
    (void)state;
    for (unsigned n = 1; n <= MEMBERS_MAX; n++) {
        struct engine_configuration c = {.n = n}, back;
        struct raft_configuration raft, raft_back;
        struct raft_buffer theirs;
        struct buf ours;

        raft_configuration_init(&raft);
        for (unsigned i = 0; i < n; i++) {
            c.servers[i].id = UINT64_MAX - i;
            snprintf(c.servers[i].address, ADDR_LEN, "%.*s%u", (int)(i % 9), "abcdefghi", i);
            c.servers[i].role = (enum engine_role)(i % 3 == 0 ? 1 : i % 3);
            assert_int_equal(raft_configuration_add(&raft, c.servers[i].id, c.servers[i].address,
                                                    (int)c.servers[i].role),
                             0);
        }
        assert_int_equal(raft_configuration_encode(&raft, &theirs), 0);
        buf_init(&ours, 65536);
        engine_configuration_encode(&c, &ours);
        assert_int_equal(ours.len, theirs.len);
        assert_memory_equal(ours.bytes, theirs.base, theirs.len);
        assert_int_equal(engine_configuration_decode(theirs.base, theirs.len, &back), 0);
        assert_int_equal(back.n, n);
        for (unsigned i = 0; i < n; i++) {
            assert_true(back.servers[i].id == c.servers[i].id);
            assert_string_equal(back.servers[i].address, c.servers[i].address);
            assert_int_equal(back.servers[i].role, c.servers[i].role);
        }
        assert_int_equal(
            raft_configuration_decode(&(struct raft_buffer){ours.bytes, ours.len}, &raft_back), 0);
        assert_int_equal(raft_back.n, n);
        raft_configuration_close(&raft_back);
        raft_configuration_close(&raft);
        raft_free(theirs.base);
        buf_close(&ours);
    }
}

static void assert_refused(const struct engine_configuration *c)
{
    struct engine_configuration back;
    struct buf bytes;

    buf_init(&bytes, 65536);
    engine_configuration_encode(c, &bytes);
    assert_int_equal(engine_configuration_decode(bytes.bytes, bytes.len, &back), ERR_MALFORMED);
    buf_close(&bytes);
}

static void test_configuration_refused(void **state)
{
    struct engine_configuration c = three(), back;
    struct buf bytes;

    (void)state;
    buf_init(&bytes, 65536);
    engine_configuration_encode(&c, &bytes);
    for (size_t len = 0; len < bytes.len; len++) {
        uint8_t *copy = malloc(len + 1); /* exact: reading beyond is seen */

        memcpy(copy, bytes.bytes, len);
        copy = realloc(copy, len > 0 ? len : 1);
        assert_int_equal(engine_configuration_decode(copy, len, &back), ERR_MALFORMED);
        free(copy);
    }
    buf_u64(&bytes, 0); /* longer than needed */
    assert_int_equal(engine_configuration_decode(bytes.bytes, bytes.len, &back), ERR_MALFORMED);
    buf_close(&bytes);

    c.servers[1].id = c.servers[0].id;
    assert_refused(&c);
    c = three();
    c.servers[1].id = 0;
    assert_refused(&c);
    c = three();
    memcpy(c.servers[1].address, c.servers[0].address, ADDR_LEN);
    assert_refused(&c);
    c = three();
    c.servers[1].address[0] = 0;
    assert_refused(&c);
    c = three();
    c.servers[1].role = (enum engine_role)3;
    assert_refused(&c);
    c = three();
    c.servers[0].role = c.servers[1].role = ENGINE_STANDBY; /* no voter */
    assert_refused(&c);
    c.n = 0;
    assert_refused(&c);
}

static void test_configuration_change(void **state)
{
    struct engine_configuration from = three(), to = three();
    char errmsg[ERRMSG_LEN];

    (void)state;
    assert_int_equal(engine_configuration_check_change(&from, &to, errmsg), ERR_INVALID);
    to.servers[2].role = ENGINE_VOTER;
    assert_int_equal(engine_configuration_check_change(&from, &to, errmsg), 0);
    to.servers[1].role = ENGINE_SPARE;
    assert_int_equal(engine_configuration_check_change(&from, &to, errmsg), ERR_INVALID);
    to = three();
    to.servers[1].id = 99; /* one for another in place */
    assert_int_equal(engine_configuration_check_change(&from, &to, errmsg), ERR_INVALID);
    to = three();
    memcpy(to.servers[1].address, "moved:1", 8);
    assert_int_equal(engine_configuration_check_change(&from, &to, errmsg), 0);
    to.servers[1].role = ENGINE_STANDBY; /* both at once */
    assert_int_equal(engine_configuration_check_change(&from, &to, errmsg), ERR_INVALID);
    for (unsigned at = 0; at <= 3; at++) { /* one more, anywhere */
        to = three();
        memmove(to.servers + at + 1, to.servers + at, (3 - at) * sizeof to.servers[0]);
        to.servers[at] = (struct engine_server){.id = 5, .address = "new:1", .role = ENGINE_SPARE};
        to.n = 4;
        assert_int_equal(engine_configuration_check_change(&from, &to, errmsg), 0);
        assert_int_equal(engine_configuration_check_change(&to, &from, errmsg), 0);
        to.servers[(at + 1) % 4].role = ENGINE_SPARE;
        assert_int_equal(engine_configuration_check_change(&from, &to, errmsg), ERR_INVALID);
    }
}

/* ---- messages ---- */

struct sample {
    struct wire_message m;
    struct buf change;
};

static void sample_make(struct sample *s, enum raft_message_type type)
{
    struct engine_configuration c = three();
    struct raft_message *m = &s->m.raft;

    memset(s, 0, sizeof *s);
    m->type = type;
    buf_init(&s->change, 65536);
    engine_configuration_encode(&c, &s->change);
    switch (type) {
    case RAFT_APPEND_ENTRIES:
        m->append_entries.term = 7;
        m->append_entries.prev_log_index = 41;
        m->append_entries.prev_log_term = 5;
        m->append_entries.leader_commit = 40;
        s->m.entries[0] = (struct wire_entry){5, ENTRY_COMMAND, (const uint8_t *)"one", 3};
        s->m.entries[1] = (struct wire_entry){6, ENTRY_CHANGE, s->change.bytes, s->change.len};
        s->m.entries[2] = (struct wire_entry){7, ENTRY_BARRIER, (const uint8_t *)"12345678", 8};
        s->m.entries_nr = 3;
        break;
    case RAFT_APPEND_ENTRIES_RESULT:
        m->append_entries_result.version = 2;
        m->append_entries_result.term = 7;
        m->append_entries_result.rejected = 4;
        m->append_entries_result.last_log_index = 3;
        m->append_entries_result.features = 1;
        m->append_entries_result.capacity = 9;
        break;
    case RAFT_REQUEST_VOTE:
        m->request_vote.version = 2;
        m->request_vote.term = 7;
        m->request_vote.candidate_id = 11;
        m->request_vote.last_log_index = 40;
        m->request_vote.last_log_term = 6;
        m->request_vote.pre_vote = true;
        break;
    case RAFT_REQUEST_VOTE_RESULT:
        m->request_vote_result.version = 2;
        m->request_vote_result.term = 7;
        m->request_vote_result.vote_granted = true;
        break;
    case RAFT_INSTALL_SNAPSHOT:
        m->install_snapshot.term = 7;
        m->install_snapshot.last_index = 40;
        m->install_snapshot.last_term = 6;
        m->install_snapshot.conf_index = 12;
        s->m.configuration = s->change.bytes;
        s->m.configuration_len = s->change.len;
        s->m.data = (const uint8_t *)"the state";
        s->m.data_len = 9;
        break;
    case RAFT_TIMEOUT_NOW:
        m->timeout_now.term = 7;
        m->timeout_now.last_log_index = 40;
        m->timeout_now.last_log_term = 7;
        break;
    }
}

static int decode_exact(const uint8_t *bytes, size_t len, struct wire_message *ret)
{
    uint8_t *copy = malloc(len > 0 ? len : 1);
    int rv;

    if (len > 0)
        memcpy(copy, bytes, len);
    rv = wire_decode(copy, len, ret);
    free(copy);
    return rv;
}

static void test_round_trip(void **state)
{
    (void)state;
    for (int type = RAFT_APPEND_ENTRIES; type <= RAFT_TIMEOUT_NOW; type++) {
        struct sample s;
        struct wire_message back;
        struct buf bytes, again;

        sample_make(&s, (enum raft_message_type)type);
        buf_init(&bytes, WIRE_LEN_MAX);
        buf_init(&again, WIRE_LEN_MAX);
        wire_encode(&s.m, &bytes);
        assert_false(bytes.failed);
        assert_int_equal(wire_decode(bytes.bytes, bytes.len, &back), 0);
        wire_encode(&back, &again);
        assert_int_equal(again.len, bytes.len);
        assert_memory_equal(again.bytes, bytes.bytes, bytes.len);
        for (size_t len = 0; len < bytes.len; len++)
            assert_int_equal(decode_exact(bytes.bytes, len, &back), ERR_MALFORMED);
        buf_u8(&bytes, 0);
        assert_int_equal(wire_decode(bytes.bytes, bytes.len, &back), ERR_MALFORMED);
        bytes.bytes[0] = 2;
        assert_int_equal(wire_decode(bytes.bytes, bytes.len, &back), ERR_NEWER);
        buf_close(&bytes);
        buf_close(&again);
        buf_close(&s.change);
    }
}

/* One field made wrong at a time. */
static void assert_malformed(const struct wire_message *m)
{
    struct wire_message back;
    struct buf bytes;

    buf_init(&bytes, WIRE_LEN_MAX);
    wire_encode(m, &bytes);
    assert_int_equal(decode_exact(bytes.bytes, bytes.len, &back), ERR_MALFORMED);
    buf_close(&bytes);
}

#define WRONG(type, spoil)                                                                         \
    do {                                                                                           \
        struct sample s;                                                                           \
        struct wire_message *m = &s.m;                                                             \
        sample_make(&s, type);                                                                     \
        spoil;                                                                                     \
        assert_malformed(m);                                                                       \
        buf_close(&s.change);                                                                      \
    } while (0)

static void test_wrong_fields(void **state)
{
    (void)state;
    WRONG(RAFT_APPEND_ENTRIES, m->raft.append_entries.term = 0);
    WRONG(RAFT_APPEND_ENTRIES, m->raft.append_entries.term = 6);           /* below an entry's */
    WRONG(RAFT_APPEND_ENTRIES, m->raft.append_entries.prev_log_index = 0); /* its term is not 0 */
    WRONG(RAFT_APPEND_ENTRIES, m->raft.append_entries.prev_log_term = 0);
    WRONG(RAFT_APPEND_ENTRIES, m->raft.append_entries.prev_log_term = 6); /* above an entry's */
    WRONG(RAFT_APPEND_ENTRIES, m->raft.append_entries.prev_log_index = UINT64_MAX);
    WRONG(RAFT_APPEND_ENTRIES, m->raft.append_entries.version = 1);
    WRONG(RAFT_APPEND_ENTRIES, m->entries[0].term = 0);
    WRONG(RAFT_APPEND_ENTRIES, m->entries[2].term = 5); /* decreasing */
    WRONG(RAFT_APPEND_ENTRIES, m->entries[0].type = 0);
    WRONG(RAFT_APPEND_ENTRIES, m->entries[0].type = 4);
    WRONG(RAFT_APPEND_ENTRIES, m->entries[0].type = ENTRY_CHANGE); /* its bytes are none */
    WRONG(RAFT_APPEND_ENTRIES, m->entries[0].len = 0);
    WRONG(RAFT_APPEND_ENTRIES, (m->raft.append_entries.prev_log_index = 0,
                                m->raft.append_entries.prev_log_term = 0)); /* must begin: CHANGE */
    WRONG(RAFT_APPEND_ENTRIES_RESULT, m->raft.append_entries_result.term = 0);
    WRONG(RAFT_APPEND_ENTRIES_RESULT, m->raft.append_entries_result.version = 1);
    WRONG(RAFT_APPEND_ENTRIES_RESULT, m->raft.append_entries_result.rejected = UINT64_MAX);
    WRONG(RAFT_REQUEST_VOTE, m->raft.request_vote.term = 0);
    WRONG(RAFT_REQUEST_VOTE, m->raft.request_vote.candidate_id = 0);
    WRONG(RAFT_REQUEST_VOTE, m->raft.request_vote.last_log_index = 0);
    WRONG(RAFT_REQUEST_VOTE, m->raft.request_vote.last_log_term = 8);
    WRONG(RAFT_REQUEST_VOTE, m->raft.request_vote.version = 1);
    WRONG(RAFT_REQUEST_VOTE_RESULT, m->raft.request_vote_result.version = 0);
    WRONG(RAFT_INSTALL_SNAPSHOT, m->raft.install_snapshot.conf_index = 0);
    WRONG(RAFT_INSTALL_SNAPSHOT, m->raft.install_snapshot.conf_index = 41);
    WRONG(RAFT_INSTALL_SNAPSHOT, m->raft.install_snapshot.last_term = 0);
    WRONG(RAFT_INSTALL_SNAPSHOT, m->raft.install_snapshot.last_term = 8);
    WRONG(RAFT_INSTALL_SNAPSHOT, m->data_len = 0);
    WRONG(RAFT_INSTALL_SNAPSHOT, m->configuration_len -= 8);
    WRONG(RAFT_TIMEOUT_NOW, m->raft.timeout_now.term = 0);
    WRONG(RAFT_TIMEOUT_NOW, m->raft.timeout_now.last_log_term = 0);
}

/* Damaged messages never read beyond their end and never decode into what breaks the rules. */
static void test_random_damage(void **state)
{
    uint64_t random = 5;

    (void)state;
    for (unsigned round = 0; round < 60000; round++) {
        struct sample s;
        struct wire_message back;
        struct buf bytes;
        int rv;

        sample_make(&s, (enum raft_message_type)(1 + fake_mix(&random) % 6));
        buf_init(&bytes, WIRE_LEN_MAX);
        wire_encode(&s.m, &bytes);
        for (uint64_t n = fake_mix(&random) % 4; n > 0; n--)
            bytes.bytes[2 + fake_mix(&random) % (bytes.len - 2)] = (uint8_t)fake_mix(&random);
        rv = decode_exact(bytes.bytes, bytes.len, &back);
        assert_true(rv == 0 || rv == ERR_MALFORMED);
        if (rv == 0 && back.raft.type == RAFT_APPEND_ENTRIES) {
            for (unsigned i = 1; i < back.entries_nr; i++)
                assert_true(back.entries[i].term >= back.entries[i - 1].term);
        }
        buf_close(&bytes);
        buf_close(&s.change);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_configuration_as_the_library),
        cmocka_unit_test(test_configuration_refused),
        cmocka_unit_test(test_configuration_change),
        cmocka_unit_test(test_round_trip),
        cmocka_unit_test(test_wrong_fields),
        cmocka_unit_test(test_random_damage),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
