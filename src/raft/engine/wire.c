#include "wire.h"

#include <assert.h>

/* u8 format, u8 type, u8 version of the library's message, then the fields of the type. */

static void encode_entries(const struct wire_message *m, struct buf *out)
{
    const struct raft_append_entries *a = &m->raft.append_entries;

    assert(m->entries_nr <= WIRE_ENTRIES_MAX);
    buf_u64(out, a->term);
    buf_u64(out, a->prev_log_index);
    buf_u64(out, a->prev_log_term);
    buf_u64(out, a->leader_commit);
    buf_u32(out, m->entries_nr);
    for (unsigned i = 0; i < m->entries_nr; i++) {
        buf_u64(out, m->entries[i].term);
        buf_u8(out, m->entries[i].type);
        buf_u32(out, (uint32_t)m->entries[i].len);
        buf_append(out, m->entries[i].bytes, m->entries[i].len);
    }
}

static void encode_snapshot(const struct wire_message *m, struct buf *out)
{
    const struct raft_install_snapshot *s = &m->raft.install_snapshot;

    buf_u64(out, s->term);
    buf_u64(out, s->last_index);
    buf_u64(out, s->last_term);
    buf_u64(out, s->conf_index);
    buf_u32(out, (uint32_t)m->configuration_len);
    buf_append(out, m->configuration, m->configuration_len);
    buf_u32(out, (uint32_t)m->data_len);
    buf_append(out, m->data, m->data_len);
}

static uint8_t version_of(const struct raft_message *m)
{
    switch (m->type) {
    case RAFT_APPEND_ENTRIES:
        return m->append_entries.version;
    case RAFT_APPEND_ENTRIES_RESULT:
        return m->append_entries_result.version;
    case RAFT_REQUEST_VOTE:
        return m->request_vote.version;
    case RAFT_REQUEST_VOTE_RESULT:
        return m->request_vote_result.version;
    case RAFT_INSTALL_SNAPSHOT:
        return m->install_snapshot.version;
    case RAFT_TIMEOUT_NOW:
        return m->timeout_now.version;
    }
    assert(false);
    return 0;
}

void wire_encode(const struct wire_message *m, struct buf *out)
{
    const struct raft_message *r = &m->raft;

    buf_u8(out, WIRE_FORMAT);
    buf_u8(out, (uint8_t)r->type);
    buf_u8(out, version_of(r));
    switch (r->type) {
    case RAFT_APPEND_ENTRIES:
        encode_entries(m, out);
        break;
    case RAFT_APPEND_ENTRIES_RESULT:
        buf_u64(out, r->append_entries_result.term);
        buf_u64(out, r->append_entries_result.rejected);
        buf_u64(out, r->append_entries_result.last_log_index);
        buf_u16(out, r->append_entries_result.features);
        buf_u16(out, r->append_entries_result.capacity);
        break;
    case RAFT_REQUEST_VOTE:
        buf_u64(out, r->request_vote.term);
        buf_u64(out, r->request_vote.candidate_id);
        buf_u64(out, r->request_vote.last_log_index);
        buf_u64(out, r->request_vote.last_log_term);
        buf_u8(out, r->request_vote.disrupt_leader);
        buf_u8(out, r->request_vote.pre_vote);
        break;
    case RAFT_REQUEST_VOTE_RESULT:
        buf_u64(out, r->request_vote_result.term);
        buf_u8(out, r->request_vote_result.vote_granted);
        buf_u8(out, r->request_vote_result.pre_vote);
        buf_u16(out, r->request_vote_result.features);
        buf_u16(out, r->request_vote_result.capacity);
        break;
    case RAFT_INSTALL_SNAPSHOT:
        encode_snapshot(m, out);
        break;
    case RAFT_TIMEOUT_NOW:
        buf_u64(out, r->timeout_now.term);
        buf_u64(out, r->timeout_now.last_log_index);
        buf_u64(out, r->timeout_now.last_log_term);
        break;
    }
}

/* ---- decoding ---- */

/* A term or an index: bounded, so that sums with counts do not overflow. */
static uint64_t read_number(struct reader *r)
{
    uint64_t v = reader_u64(r);

    if (v > WIRE_INDEX_MAX)
        r->failed = true;
    return v;
}

static bool read_bool(struct reader *r)
{
    uint8_t v = reader_u8(r);

    if (v > 1)
        r->failed = true;
    return v == 1;
}

static void check(struct reader *r, bool holds)
{
    if (!holds)
        r->failed = true;
}

/* Both zero (the start of the log) or neither. */
static bool position_valid(uint64_t index, uint64_t term)
{
    return (index == 0) == (term == 0);
}

static void decode_entries(struct reader *r, struct wire_message *m)
{
    struct raft_append_entries *a = &m->raft.append_entries;
    uint64_t term;
    struct engine_configuration configuration;

    a->term = read_number(r);
    a->prev_log_index = read_number(r);
    a->prev_log_term = read_number(r);
    a->leader_commit = read_number(r);
    m->entries_nr = reader_u32(r);
    check(r, a->term >= 1);
    check(r, position_valid(a->prev_log_index, a->prev_log_term));
    check(r, m->entries_nr <= WIRE_ENTRIES_MAX);
    term = a->prev_log_term;
    for (unsigned i = 0; i < m->entries_nr && !r->failed; i++) {
        struct wire_entry *entry = &m->entries[i];

        entry->term = read_number(r);
        entry->type = reader_u8(r);
        entry->len = reader_u32(r);
        entry->bytes = reader_bytes(r, entry->len);
        check(r, entry->term >= 1 && entry->term >= term);
        check(r, entry->type >= ENTRY_COMMAND && entry->type <= ENTRY_CHANGE);
        check(r, entry->len > 0);
        check(r, entry->len <= COMMAND_LEN_MAX);
        if (!r->failed && entry->type == ENTRY_CHANGE)
            check(r, engine_configuration_decode(entry->bytes, entry->len, &configuration) == 0);
        term = entry->term;
    }
    check(r, term <= a->term);
    /* the log begins with the first configuration */
    check(r, a->prev_log_index > 0 || m->entries_nr == 0 || m->entries[0].type == ENTRY_CHANGE);
}

static void decode_snapshot(struct reader *r, struct wire_message *m)
{
    struct raft_install_snapshot *s = &m->raft.install_snapshot;
    struct engine_configuration configuration;

    s->term = read_number(r);
    s->last_index = read_number(r);
    s->last_term = read_number(r);
    s->conf_index = read_number(r);
    m->configuration_len = reader_u32(r);
    m->configuration = reader_bytes(r, m->configuration_len);
    m->data_len = reader_u32(r);
    m->data = reader_bytes(r, m->data_len);
    check(r, s->conf_index > 0 && s->conf_index <= s->last_index);
    check(r, s->last_term > 0 && s->last_term <= s->term);
    check(r, m->data_len > 0);
    if (!r->failed)
        check(r, engine_configuration_decode(m->configuration, m->configuration_len,
                                             &configuration) == 0);
}

static void decode_fields(struct reader *r, struct wire_message *m, uint8_t version)
{
    struct raft_message *raft = &m->raft;

    switch (raft->type) {
    case RAFT_APPEND_ENTRIES:
        decode_entries(r, m);
        raft->append_entries.version = version;
        check(r, version == 0);
        break;
    case RAFT_APPEND_ENTRIES_RESULT:
        raft->append_entries_result.version = version;
        raft->append_entries_result.term = read_number(r);
        raft->append_entries_result.rejected = read_number(r);
        raft->append_entries_result.last_log_index = read_number(r);
        raft->append_entries_result.features = reader_u16(r);
        raft->append_entries_result.capacity = reader_u16(r);
        check(r, version == 2);
        check(r, raft->append_entries_result.term >= 1);
        break;
    case RAFT_REQUEST_VOTE:
        raft->request_vote.version = version;
        raft->request_vote.term = read_number(r);
        raft->request_vote.candidate_id = reader_u64(r);
        raft->request_vote.last_log_index = read_number(r);
        raft->request_vote.last_log_term = read_number(r);
        raft->request_vote.disrupt_leader = read_bool(r);
        raft->request_vote.pre_vote = read_bool(r);
        check(r, version == 2);
        check(r, raft->request_vote.term >= 1);
        check(r, raft->request_vote.candidate_id != 0);
        check(r,
              position_valid(raft->request_vote.last_log_index, raft->request_vote.last_log_term));
        check(r, raft->request_vote.last_log_term <= raft->request_vote.term);
        break;
    case RAFT_REQUEST_VOTE_RESULT:
        raft->request_vote_result.version = version;
        raft->request_vote_result.term = read_number(r);
        raft->request_vote_result.vote_granted = read_bool(r);
        raft->request_vote_result.pre_vote = read_bool(r);
        raft->request_vote_result.features = reader_u16(r);
        raft->request_vote_result.capacity = reader_u16(r);
        check(r, version == 2);
        break;
    case RAFT_INSTALL_SNAPSHOT:
        decode_snapshot(r, m);
        raft->install_snapshot.version = version;
        check(r, version == 0);
        break;
    case RAFT_TIMEOUT_NOW:
        raft->timeout_now.version = version;
        raft->timeout_now.term = read_number(r);
        raft->timeout_now.last_log_index = read_number(r);
        raft->timeout_now.last_log_term = read_number(r);
        check(r, version == 0);
        check(r, raft->timeout_now.term >= 1);
        check(r, position_valid(raft->timeout_now.last_log_index, raft->timeout_now.last_log_term));
        break;
    default:
        check(r, false);
    }
}

int wire_decode(const void *bytes, size_t len, struct wire_message *ret)
{
    struct reader r;
    uint8_t format, type, version;

    reader_init(&r, bytes, len);
    format = reader_u8(&r);
    type = reader_u8(&r);
    version = reader_u8(&r);
    if (r.failed || format == 0 || type < RAFT_APPEND_ENTRIES || type > RAFT_TIMEOUT_NOW)
        return ERR_MALFORMED;
    if (format > WIRE_FORMAT)
        return ERR_NEWER;
    ret->raft = (struct raft_message){.type = (enum raft_message_type)type};
    ret->entries_nr = 0;
    ret->configuration = ret->data = NULL;
    ret->configuration_len = ret->data_len = 0;
    decode_fields(&r, ret, version);
    return reader_done(&r) ? 0 : ERR_MALFORMED;
}
