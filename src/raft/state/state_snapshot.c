#include "state_private.h"

#include "format.h"
#include "pgquorum/base/err.h"
#include "pgquorum/raft/released.h"

#include <string.h>

/* A snapshot: u32 magic, u8 version, the fields below, u32 CRC-32C of all before it. The checksum
 * stands last in every version, so damage is told from a newer version. Each later version adds
 * fields behind those of the one before; every released one is still read. A cluster writes the version of its
 * command format, which all its members can read. */

enum { SNAPSHOT_MAGIC = 0x74737170 /* "pqst" */ };

_Static_assert(sizeof(enum lock_phase) == sizeof(uint32_t), "enums are walked as u32");
_Static_assert(sizeof(enum member_role) == sizeof(uint32_t), "enums are walked as u32");
_Static_assert(sizeof(int) == sizeof(uint32_t), "outcomes are walked as u32");

#define BOOL(type, member) FIELD_OF(FIELD_BOOL, struct type, member)
#define U32(type, member) FIELD_OF(FIELD_U32, struct type, member)
#define U64(type, member) FIELD_OF(FIELD_U64, struct type, member)
#define TEXT(type, member) FIELD_SIZED_OF(FIELD_TEXT, struct type, member)
#define OWNED(type, member, most) FIELD_MAX_OF(FIELD_OWNED_TEXT, struct type, member, most)

static const struct field config_fields[] = {
    U64(state_config, version),
    OWNED(state_config, json, CONFIG_LEN_MAX),
    TEXT(state_config, author),
    U64(state_config, wall_us),
    END,
};

static const struct field member_fields[] = {
    TEXT(state_member, name),
    U64(state_member, node_id),
    U64(state_member, incarnation),
    TEXT(state_member, raft_addr),
    TEXT(state_member, api_url),
    TEXT(state_member, conn_url),
    TEXT(state_member, proxy_url),
    TEXT(state_member, version),
    U32(state_member, format_max),
    OWNED(state_member, tags, COMMAND_TAGS_MAX),
    END,
};

static const struct field history_fields[] = {
    U32(state_history, timeline),
    U64(state_history, lsn),
    U64(state_history, epoch),
    TEXT(state_history, reason),
    TEXT(state_history, time),
    TEXT(state_history, holder),
    END,
};

static const struct field outcome_fields[] = {
    U64(state_outcome, sequence),
    U64(state_outcome, index),
    U32(state_outcome, err),
    TEXT(state_outcome, reason),
    END,
};

static const struct field proposer_fields[] = {
    U64(state_proposer, proposer),
    U64(state_proposer, used_index),
    U64(state_proposer, forgotten),
    U64(state_proposer, newest[ORDER_MARK]),
    U64(state_proposer, newest[ORDER_STATUS]),
    U64(state_proposer, newest[ORDER_SYNC]),
    U64(state_proposer, newest[ORDER_MEMBER]),
    U64(state_proposer, newest[ORDER_REQUEST]),
    U64(state_proposer, newest[ORDER_FAILSAFE]),
    FIELD_LIST_OF(FIELD_OWNED_ARRAY, struct state_proposer, outcomes, outcomes_nr, PROPOSALS_KEPT,
                  outcome_fields),
    END,
};
_Static_assert(ORDER_NR == 7, "every order stands in proposer_fields");

static const struct field member_role_fields[] = {
    FIELD_MAX_OF(FIELD_ENUM, struct state_member, role, MEMBER_WITNESS),
    END,
};

static const struct field removed_fields[] = {
    TEXT(state_removed, name),
    U64(state_removed, node_id),
    U64(state_removed, incarnation),
    U64(state_removed, index),
    BOOL(state_removed, replaced),
    END,
};

static const struct field generation_fields[] = {
    TEXT(state_slot, name),
    U64(state_slot, generation),
    U64(state_slot, lsn),
    U64(state_slot, previous),
    U64(state_slot, lost_lsn),
    U32(state_slot, gaps),
    U64(state_slot, wall_us),
    TEXT(state_slot, reason),
    END,
};

static const struct field member_turn_fields[] = {
    U64(state_member, turn),
    END,
};

static const struct field id_fields[] = {
    {.kind = FIELD_U64},
    END,
};

static const struct field member_led_fields[] = {
    U32(state_member, led_timeline),
    END,
};

/* Version 10, the first that was released. */
const struct field state_fields[] = {
    U64(state, index),
    U64(state, digest),
    FIELD_SIZED_OF(FIELD_BYTES, struct state, cluster.cluster_id),
    U64(state, cluster.generation),
    U64(state, cluster.system_id),
    U32(state, cluster.format),
    BOOL(state, cluster.known),
    FIELD_MAX_OF(FIELD_ENUM, struct state, lock.phase, LOCK_SEALED),
    TEXT(state, lock.holder),
    U64(state, lock.incarnation),
    U64(state, lock.epoch),
    U32(state, lock.ttl_ms),
    BOOL(state, lock.unenforced),
    BOOL(state, lock.abandoned),
    U64(state, lock.granted_index),
    BOOL(state, lock.released),
    U64(state, lock.release_lsn),
    U32(state, lock.release_timeline),
    TEXT(state, lock.successor),
    U32(state, lock.grant_timeline),
    U64(state, lock.grant_lsn),
    U64(state, config.version),
    OWNED(state, config.json, CONFIG_LEN_MAX),
    TEXT(state, config.author),
    U64(state, config.wall_us),
    FIELD_LIST_OF(FIELD_ARRAY, struct state, config_old, config_old_nr, CONFIG_VERSIONS,
                  config_fields),
    U64(state, status.lsn),
    FIELD_LIST_OF(FIELD_ARRAY, struct state, status.slots, status.slots_nr, SLOTS_MAX, slot_position_fields),
    BOOL(state, sync.active),
    TEXT(state, sync.primary),
    FIELD_LIST_OF(FIELD_ARRAY, struct state, sync.standbys, sync.standbys_nr, MEMBERS_MAX,
                  listed_name_fields),
    U32(state, sync.quorum),
    FIELD_LIST_OF(FIELD_ARRAY, struct state, members, members_nr, MEMBERS_MAX, member_fields),
    U64(state, request.id),
    FIELD_MAX_OF(FIELD_ENUM, struct state, request.kind, REQUEST_FAILOVER),
    TEXT(state, request.leader),
    TEXT(state, request.candidate),
    U64(state, request.scheduled_at_us),
    TEXT(state, request.author),
    TEXT(state, request.unfenced),
    U64(state, request.last_id),
    TEXT(state, request.last_reason),
    FIELD_LIST_OF(FIELD_OWNED_ARRAY, struct state, history, history_nr, HISTORY_MAX,
                  history_fields),
    OWNED(state, failsafe.names, CONFIG_LEN_MAX),
    FIELD_LIST_OF(FIELD_OWNED_ARRAY, struct state, proposers, proposers_nr, PROPOSERS_MAX,
                  proposer_fields),
    FIELD_LIST_OF(FIELD_REVISIT, struct state, members, members_nr, MEMBERS_MAX, member_role_fields),
    FIELD_LIST_OF(FIELD_ARRAY, struct state, removed, removed_nr, REMOVED_MAX, removed_fields),
    U64(state, sync.version),
    U32(state, lock.timeline),
    U32(state, lock.timeline_top),
    FIELD_LIST_OF(FIELD_OWNED_ARRAY, struct state, slots, slots_nr, SLOTS_MAX, generation_fields),
    U64(state, replace.version),
    TEXT(state, replace.old_name),
    TEXT(state, replace.new_name),
    FIELD_LIST_OF(FIELD_REVISIT, struct state, members, members_nr, MEMBERS_MAX, member_turn_fields),
    U64(state, failsafe.version),
    FIELD_LIST_OF(FIELD_ARRAY, struct state, failsafe.ids, failsafe.ids_nr, MEMBERS_MAX, id_fields),
    BOOL(state, lock.timeline_ours),
    FIELD_LIST_OF(FIELD_REVISIT, struct state, members, members_nr, MEMBERS_MAX, member_led_fields),
    U64(state, sync_before_epoch),
    U64(state, sync_before.version),
    BOOL(state, sync_before.active),
    TEXT(state, sync_before.primary),
    FIELD_LIST_OF(FIELD_ARRAY, struct state, sync_before.standbys, sync_before.standbys_nr, MEMBERS_MAX,
                  listed_name_fields),
    U32(state, sync_before.quorum),
    END,
};

static const struct field origin_fields[] = {
    U32(timeline_origin, id),
    U32(timeline_origin, parent),
    U64(timeline_origin, lsn),
    END,
};

static const struct field token_fields[] = {
    U64(token_record, id),
    FIELD_SIZED_OF(FIELD_BYTES, struct token_record, tls_key),
    FIELD_SIZED_OF(FIELD_BYTES, struct token_record, verifier),
    BOOL(token_record, witness),
    U32(token_record, uses_max),
    U64(token_record, created_us),
    U64(token_record, expires_us),
    TEXT(token_record, author),
    U32(token_record, uses),
    BOOL(token_record, revoked),
    END,
};

static const struct field joiner_fields[] = {
    TEXT(token_joiner, name),
    U64(token_joiner, token_id),
    FIELD_SIZED_OF(FIELD_BYTES, struct token_joiner, attempt),
    END,
};

/* Since version 11: state that only commands of format 2 change. */
static const struct field state_fields_11[] = {
    FIELD_LIST_OF(FIELD_ARRAY, struct state, origins, origins_nr, TIMELINE_ORIGINS_MAX, origin_fields),
    END,
};

/* The last part of version 11, which leaves it out while both lists are empty. Later versions always have it. */
static const struct field state_fields_tokens[] = {
    FIELD_LIST_OF(FIELD_ARRAY, struct state, tokens.records, tokens.records_nr, TOKENS_MAX, token_fields),
    FIELD_LIST_OF(FIELD_ARRAY, struct state, tokens.joiners, tokens.joiners_nr, JOINERS_MAX, joiner_fields),
    END,
};

static const struct field procedure_fields[] = {PROCEDURE_FIELDS(struct state_procedure, ), END};

/* Since version 12: state that only commands of format 3 change. */
const struct field state_fields_12[] = {
    BOOL(state, fractional_ttl),
    U64(state, procedures.version),
    FIELD_LIST_OF(FIELD_ARRAY, struct state, procedures.list, procedures.nr, PROCEDURES_MAX, procedure_fields),
    U64(state, transition.version),
    U64(state, transition.procedure),
    FIELD_MAX_OF(FIELD_ENUM, struct state, transition.phase, TRANSITION_UNDONE),
    BOOL(state, transition.upgrading),
    TEXT(state, transition.worker),
    TEXT(state, transition.keeper),
    TEXT(state, transition.heir),
    U64(state, transition.heir_beside),
    BOOL(state, transition.beside),
    BOOL(state, transition.returned),
    U32(state, transition.reserved),
    U32(state, transition.parent),
    U32(state, transition.floor),
    U64(state, transition.floor_lsn),
    U64(state, transition.switched),
    FIELD_LIST_OF(FIELD_ARRAY, struct state, transition.barred, transition.barred_nr, MEMBERS_MAX, listed_name_fields),
    U64(state, transition.upgrade.epoch),
    BOOL(state, transition.upgrade.needs_standby),
    U64(state, transition.upgrade.committed),
    U32(state, transition.upgrade.major),
    TEXT(state, transition.upgrade.bin_dir),
    U64(state, transition.upgrade.other_system_id),
    U32(state, transition.upgrade.other_major),
    U32(state, transition.upgrade.other_timeline_top),
    END,
};

static const struct field declaration_fields[] = {
    BOOL(state_slot, declaration.automatic),
    TEXT(state_slot, declaration.database),
    TEXT(state_slot, declaration.plugin),
    U64(state_slot, declaration.system_id),
    U32(state_slot, declaration.timeline),
    END,
};

/* Since version 13: state that only commands of format 4 set. */
static const struct field state_fields_13[] = {
    FIELD_LIST_OF(FIELD_OWNED_REVISIT, struct state, slots, slots_nr, SLOTS_MAX, declaration_fields),
    END,
};

static const struct field member_counts_fields[] = {
    BOOL(state_member, counts),
    END,
};

/* Since version 14: state that no cluster has before format 5. */
static const struct field state_fields_14[] = {
    BOOL(state, safe_defaults),
    FIELD_LIST_OF(FIELD_REVISIT, struct state, members, members_nr, MEMBERS_MAX, member_counts_fields),
    BOOL(state, one_disk_accepted),
    END,
};

/* Since version 15: state that only commands of format 6 set. */
static const struct field state_fields_15[] = {
    TEXT(state, site_alone),
    BOOL(state, sync.primary_is_outsider),
    BOOL(state, sync_before.primary_is_outsider),
    END,
};

static bool has_tokens(const struct state *s)
{
    return s->tokens.records_nr > 0 || s->tokens.joiners_nr > 0;
}

/* ---- what a restored state must satisfy ---- */

static bool lock_valid(const struct state *s)
{
    const struct state_lock *lock = &s->lock;

    if (lock->timeline > lock->timeline_top)
        return false;
    if (lock->epoch == 0)
        return lock->phase == LOCK_FREE;
    return lock->holder[0] != 0 && lock->ttl_ms > 0 && lock->ttl_ms <= TTL_MS_MAX &&
           lock->granted_index > 0 && lock->granted_index <= s->index;
}

static bool config_valid(const struct state *s)
{
    uint64_t version = s->config.version;

    if (version > s->index || (version == 0) != (s->config.json == NULL) ||
        (version == 0 && s->config_old_nr > 0))
        return false;
    for (unsigned i = 0; i < s->config_old_nr; i++) {
        if (s->config_old[i].version == 0 || s->config_old[i].version >= version ||
            s->config_old[i].json == NULL)
            return false;
        version = s->config_old[i].version;
    }
    return true;
}

static bool members_valid(const struct state *s)
{
    for (unsigned i = 0; i < s->members_nr; i++) {
        if (s->members[i].name[0] == 0 ||
            (i > 0 && strcmp(s->members[i - 1].name, s->members[i].name) >= 0))
            return false;
    }
    return true;
}

static bool removed_valid(const struct state *s)
{
    for (unsigned i = 0; i < s->removed_nr; i++) {
        if (s->removed[i].index > s->index || (i > 0 && s->removed[i - 1].index > s->removed[i].index))
            return false;
    }
    return true;
}

static bool replace_valid(const struct state *s)
{
    const struct state_replace *r = &s->replace;

    return r->version <= s->index && (r->old_name[0] == 0) == (r->new_name[0] == 0) &&
           (r->old_name[0] == 0 || (r->version > 0 && state_find_member(s, r->old_name) != NULL));
}

static bool failsafe_valid(const struct state *s)
{
    return s->failsafe.version <= s->index && (s->failsafe.names != NULL || s->failsafe.ids_nr == 0);
}

static bool history_valid(const struct state *s)
{
    for (unsigned i = 1; i < s->history_nr; i++) {
        if (s->history[i - 1].timeline >= s->history[i].timeline)
            return false;
    }
    return true;
}

static bool slots_valid(const struct state *s)
{
    for (unsigned i = 0; i < s->slots_nr; i++) {
        if (s->slots[i].generation <= s->slots[i].previous ||
            (i > 0 && strcmp(s->slots[i - 1].name, s->slots[i].name) >= 0))
            return false;
    }
    return true;
}

static bool proposer_once(const struct state *s, unsigned at)
{
    return !ANY_OF(s->proposers, at, proposer, proposer->proposer == s->proposers[at].proposer);
}

static bool proposers_valid(const struct state *s)
{
    for (unsigned i = 0; i < s->proposers_nr; i++) {
        const struct state_proposer *p = &s->proposers[i];

        if (p->proposer == 0 || p->used_index > s->index || !proposer_once(s, i))
            return false;
        for (unsigned k = 0; k < p->outcomes_nr; k++) {
            if (p->outcomes[k].err != 0 && p->outcomes[k].err != ERR_REJECTED)
                return false;
        }
    }
    return true;
}

static bool state_valid(const struct state *s)
{
    return lock_valid(s) && config_valid(s) && members_valid(s) && removed_valid(s) && replace_valid(s) &&
           failsafe_valid(s) && history_valid(s) && state_origins_valid(s) && proposers_valid(s) && slots_valid(s) &&
           state_procedures_valid(s) && state_transition_valid(s) &&
           (!s->one_disk_accepted || s->sync.standbys_nr == 0) &&
           state_names_sorted((char(*)[NAME_LEN])s->sync.standbys, s->sync.standbys_nr) &&
           state_names_sorted((char(*)[NAME_LEN])s->sync_before.standbys, s->sync_before.standbys_nr);
}

void state_snapshot(const struct state *s, struct buf *out)
{
    uint8_t version = format_snapshot_version(s->cluster.format);
    size_t start = out->len;

    buf_u32(out, SNAPSHOT_MAGIC);
    buf_u8(out, version);
    fields_encode(state_fields, s, out);
    if (version >= 11)
        fields_encode(state_fields_11, s, out);
    if (version >= 12 || has_tokens(s))
        fields_encode(state_fields_tokens, s, out);
    if (version >= 12)
        fields_encode(state_fields_12, s, out);
    if (version >= 13)
        fields_encode(state_fields_13, s, out);
    if (version >= 14)
        fields_encode(state_fields_14, s, out);
    if (version >= 15)
        fields_encode(state_fields_15, s, out);
    if (!out->failed)
        buf_u32(out, crc32c(0, out->bytes + start, out->len - start));
}

int state_restore(struct state *s, const void *bytes, size_t len)
{
    struct state fresh;
    struct reader r, end;
    uint8_t version;
    int rv;

    if (len < 4 + 1 + 4)
        return ERR_MALFORMED;
    reader_init(&end, (const uint8_t *)bytes + len - 4, 4);
    if (reader_u32(&end) != crc32c(0, bytes, len - 4))
        return ERR_MALFORMED;
    reader_init(&r, bytes, len - 4);
    if (reader_u32(&r) != SNAPSHOT_MAGIC)
        return ERR_MALFORMED;
    version = reader_u8(&r);
    if (version > format_snapshot_version(COMMAND_FORMAT))
        return ERR_NEWER;
    state_init(&fresh);
    rv = fields_decode(state_fields, &r, &fresh);
    if (rv == 0 && version >= 11)
        rv = fields_decode(state_fields_11, &r, &fresh);
    if (rv == 0 && version == 11 && r.left > 0)
        rv = fields_decode(state_fields_tokens, &r, &fresh) == 0 && has_tokens(&fresh) ? 0 : ERR_MALFORMED;
    if (rv == 0 && version >= 12)
        rv = fields_decode(state_fields_tokens, &r, &fresh);
    if (rv == 0 && version >= 12)
        rv = fields_decode(state_fields_12, &r, &fresh);
    if (rv == 0 && version >= 13)
        rv = fields_decode(state_fields_13, &r, &fresh);
    if (rv == 0 && version >= 14)
        rv = fields_decode(state_fields_14, &r, &fresh);
    if (rv == 0 && version >= 15)
        rv = fields_decode(state_fields_15, &r, &fresh);
    if (rv == 0 && (fresh.cluster.format > COMMAND_FORMAT || version != format_snapshot_version(fresh.cluster.format)))
        rv = ERR_MALFORMED;
    if (rv == 0 && (!reader_done(&r) || !state_valid(&fresh)))
        rv = ERR_MALFORMED;
    if (rv != 0) {
        state_close(&fresh);
        return rv;
    }
    for (unsigned i = 0; i < fresh.members_nr; i++)
        state_member_read_site(&fresh.members[i]);
    released_read(&fresh, STATE_ALL);
    state_close(s);
    *s = fresh;
    return 0;
}
