#include "pgquorum/raft/command.h"

#include "format.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/fields.h"

#include <assert.h>

#define BOOL(member) FIELD_OF(FIELD_BOOL, struct command, member)
#define U32(member) FIELD_OF(FIELD_U32, struct command, member)
#define U64(member) FIELD_OF(FIELD_U64, struct command, member)
#define BYTES(member) FIELD_SIZED_OF(FIELD_BYTES, struct command, member)
#define TEXT(member) FIELD_SIZED_OF(FIELD_TEXT, struct command, member)
#define OWNED(member, most) FIELD_MAX_OF(FIELD_OWNED_TEXT, struct command, member, most)
#define LIST(kind, member, count, most, of)                                                        \
    FIELD_LIST_OF(kind, struct command, member, count, most, of)
#define FIELDS (const struct field[])

_Static_assert(sizeof(unsigned) == sizeof(uint32_t), "counts are walked as u32");
_Static_assert(sizeof(enum request_kind) == sizeof(uint32_t), "enums are walked as u32");
_Static_assert(sizeof(enum member_role) == sizeof(uint32_t), "enums are walked as u32");

const struct field slot_position_fields[] = {
    FIELD_SIZED_OF(FIELD_TEXT, struct slot_position, name),
    FIELD_OF(FIELD_U64, struct slot_position, lsn),
    FIELD_OF(FIELD_U64, struct slot_position, generation),
    END,
};

const struct field listed_name_fields[] = {
    {.kind = FIELD_TEXT, .max = NAME_LEN},
    END,
};

static const struct field mark_fields[] = {U64(mark.epoch), TEXT(mark.name), END};
static const struct field config_fields[] = {U64(config.expected_version), TEXT(config.author), U64(config.wall_us),
                                             OWNED(config.json, CONFIG_LEN_MAX), END};
static const struct field grant_fields[] = {TEXT(grant.name),   U64(grant.incarnation), U64(grant.epoch),
                                            U32(grant.ttl_ms),  U32(grant.timeline),    U64(grant.lsn),
                                            BOOL(grant.override), U64(grant.request_id),  END};
static const struct field release_fields[] = {U64(release.epoch), U64(release.incarnation), U32(release.timeline),
                                              U64(release.lsn),   TEXT(release.successor),  END};
static const struct field sync_fields[] = {
    U64(sync.epoch), U64(sync.expected_version), TEXT(sync.primary),
    LIST(FIELD_ARRAY, sync.standbys, sync.standbys_nr, MEMBERS_MAX, listed_name_fields),
    U32(sync.quorum), BOOL(sync.active), END};

/* The one list of types and their fields. On disk: the fields of a released type never change. */
static const struct {
    const char *name;
    const struct field *fields;
} command_table[] = {
    [COMMAND_NOOP] = {"noop", FIELDS{END}},
    [COMMAND_CLUSTER] = {"cluster",
                         FIELDS{BYTES(cluster.cluster_id), U64(cluster.generation), END}},
    [COMMAND_SYSTEM_ID] = {"system_id", FIELDS{U64(system_id.system_id), END}},
    [COMMAND_CONFIG] = {"config", config_fields},
    [COMMAND_GRANT] = {"grant", grant_fields},
    [COMMAND_SEAL] = {"seal", FIELDS{U64(seal.epoch), BOOL(seal.unfenced), END}},
    [COMMAND_FREE] = {"free", FIELDS{U64(free.epoch), END}},
    [COMMAND_RELEASE] = {"release", release_fields},
    [COMMAND_TTL] = {"ttl", FIELDS{U64(ttl.epoch), U32(ttl.ttl_ms), END}},
    [COMMAND_UNENFORCED] = {"unenforced", mark_fields},
    [COMMAND_ENFORCED] = {"enforced", mark_fields},
    [COMMAND_ABANDONED] = {"abandoned", mark_fields},
    [COMMAND_STATUS] = {"status", FIELDS{U64(status.epoch), U64(status.lsn),
                                         LIST(FIELD_OWNED_ARRAY, status.slots, status.slots_nr,
                                              SLOTS_MAX, slot_position_fields),
                                         END}},
    [COMMAND_SYNC] = {"sync", sync_fields},
    [COMMAND_MEMBER] = {"member",
                        FIELDS{TEXT(member.name), U64(member.node_id), U64(member.incarnation),
                               TEXT(member.raft_addr), TEXT(member.api_url), TEXT(member.conn_url),
                               TEXT(member.proxy_url), TEXT(member.version), U32(member.format_max),
                               OWNED(member.tags, COMMAND_TAGS_MAX), END}},
    [COMMAND_MEMBER_REMOVE] = {"member_remove", FIELDS{TEXT(member_remove.name), END}},
    [COMMAND_REQUEST] = {"request", FIELDS{U64(request.id),
                                           FIELD_MAX_OF(FIELD_ENUM, struct command, request.kind,
                                                        REQUEST_FAILOVER),
                                           TEXT(request.leader), TEXT(request.candidate),
                                           U64(request.scheduled_at_us), TEXT(request.author),
                                           TEXT(request.unfenced), END}},
    [COMMAND_REQUEST_CLEAR] = {"request_clear",
                               FIELDS{U64(request_clear.id), TEXT(request_clear.reason), END}},
    [COMMAND_HISTORY] = {"history", FIELDS{U64(history.epoch), U32(history.timeline),
                                           U64(history.lsn), TEXT(history.reason),
                                           TEXT(history.time), TEXT(history.holder), END}},
    [COMMAND_FAILSAFE] = {"failsafe",
                          FIELDS{U64(failsafe.epoch), U64(failsafe.expected_version),
                                 OWNED(failsafe.json, CONFIG_LEN_MAX), END}},
    [COMMAND_ADMIT] = {"admit", FIELDS{TEXT(admit.name), TEXT(admit.raft_addr),
                                       U64(admit.incarnation), END}},
    [COMMAND_ROLE] = {"role", FIELDS{TEXT(role.name), U64(role.node_id),
                                     FIELD_MAX_OF(FIELD_ENUM, struct command, role.role,
                                                  MEMBER_WITNESS),
                                     END}},
    [COMMAND_TIMELINE] = {"timeline", FIELDS{U64(timeline.epoch), U32(timeline.timeline), END}},
    [COMMAND_SLOT] = {"slot", FIELDS{U64(slot.epoch), TEXT(slot.name), U64(slot.generation), U64(slot.lsn),
                                     U64(slot.lost_lsn), U64(slot.wall_us), TEXT(slot.reason), END}},
    [COMMAND_REPLACE] = {"replace", FIELDS{U64(replace.expected_version), TEXT(replace.old_name),
                                           TEXT(replace.new_name), END}},
    [COMMAND_REPLACED] = {"replaced", FIELDS{U64(replaced.version), END}},
    [COMMAND_TURN] = {"turn", FIELDS{TEXT(turn.name), U64(turn.node_id), U64(turn.turn), END}},
    [COMMAND_GRANT_PRIMARY] = {"grant_primary", grant_fields},
    [COMMAND_RELEASE_UNUSED] = {"release_unused", release_fields},
    [COMMAND_TTL_LOWER] = {"ttl_lower", FIELDS{U64(ttl.epoch), U32(ttl.ttl_ms), U64(ttl.config_version), END}},
    [COMMAND_ORIGIN] = {"origin", FIELDS{U32(origin.id), U32(origin.parent), U64(origin.lsn), END}},
    [COMMAND_TOKEN] = {"token", FIELDS{U64(token.id), BYTES(token.tls_key), BYTES(token.verifier), BOOL(token.witness),
                                       U32(token.uses_max), U64(token.created_us), U64(token.expires_us),
                                       TEXT(token.author), END}},
    [COMMAND_TOKEN_REVOKE] = {"token_revoke", FIELDS{U64(token.id), END}},
    [COMMAND_TOKEN_USE] = {"token_use", FIELDS{U64(token_use.id), U64(token_use.wall_us), BYTES(token_use.attempt),
                                               TEXT(token_use.name), TEXT(token_use.raft_addr),
                                               TEXT(token_use.replaces), END}},
    [COMMAND_PROCEDURE] = {"procedure", FIELDS{U64(procedure.expected_version),
                                               PROCEDURE_FIELDS(struct command, procedure.record.),
                                               FIELD_MAX_OF(FIELD_ENUM, struct command, procedure.transition.action,
                                                            TRANSITION_REDO),
                                               TEXT(procedure.transition.worker),
                                               U32(procedure.transition.timeline), U64(procedure.transition.lsn),
                                               TEXT(procedure.transition.keeper), TEXT(procedure.transition.standby),
                                               U64(procedure.transition.epoch), U64(procedure.transition.system_id),
                                               U64(procedure.transition.config_version),
                                               TEXT(procedure.transition.bin_dir),
                                               U32(procedure.transition.from), U32(procedure.transition.to), END}},
    [COMMAND_CAUGHT_UP] = {"caught_up", FIELDS{U64(caught_up.expected_version), TEXT(caught_up.name), END}},
    [COMMAND_CONFIG_FRACTIONAL] = {"config_fractional", config_fields},
    [COMMAND_SLOT_AUTOMATIC] = {"slot_automatic",
                                FIELDS{U64(slot.epoch), TEXT(slot.name), U64(slot.generation), U64(slot.lsn),
                                       U64(slot.lost_lsn), U64(slot.wall_us), TEXT(slot.reason),
                                       U64(slot.expected_generation), BOOL(slot.declaration.automatic),
                                       TEXT(slot.declaration.database), TEXT(slot.declaration.plugin),
                                       U64(slot.declaration.system_id), U32(slot.declaration.timeline), END}},
    [COMMAND_SAFE_DEFAULTS] = {"safe_defaults", FIELDS{U64(safe_defaults.config_version), END}},
    [COMMAND_COUNTS] = {"counts",
                        FIELDS{U64(counts.epoch), TEXT(counts.name), U64(counts.node_id), BOOL(counts.counts), END}},
    [COMMAND_ONE_DISK] = {"one_disk", FIELDS{U64(one_disk.epoch), U64(one_disk.expected_version), END}},
    [COMMAND_SITE_ALONE] = {"site_alone", FIELDS{U64(site_alone.epoch), TEXT(site_alone.site), END}},
    [COMMAND_SYNC_OUTSIDER] = {"sync_outsider", sync_fields},
};
enum { COMMAND_TYPES = sizeof command_table / sizeof command_table[0] };

static bool type_known(enum command_type type)
{
    return (unsigned)type < COMMAND_TYPES && command_table[type].fields != NULL;
}

/* The one list of formats. A released format gets no further types: its nodes would stop at them. */
static const struct {
    unsigned last_type;
    uint8_t snapshot_version;
} formats[] = {
    [1] = {COMMAND_RELEASE_UNUSED, 10},    /* closed by 0.1.0 */
    [2] = {COMMAND_TOKEN_USE, 11},         /* closed by 0.2.0 */
    [3] = {COMMAND_CONFIG_FRACTIONAL, 12}, /* closed by 0.3.0 */
    [4] = {COMMAND_SLOT_AUTOMATIC, 13},    /* closed by 0.8.0 */
    [5] = {COMMAND_ONE_DISK, 14},          /* closed by 0.9.0 */
    [6] = {UINT8_MAX, 15},
};
_Static_assert(COMMAND_FORMAT < sizeof formats / sizeof formats[0], "every format has a row");

uint32_t command_format(enum command_type type)
{
    uint32_t format = 1;

    assert(type_known(type));
    while (type > formats[format].last_type)
        format++;
    assert(format <= COMMAND_FORMAT); /* raise it with the first type of a new format */
    return format;
}

uint8_t format_snapshot_version(uint32_t format)
{
    assert(format <= COMMAND_FORMAT);
    return formats[format == 0 ? 1 : format].snapshot_version;
}

enum command_type command_type_of(const uint8_t *bytes, size_t len)
{
    assert(len >= 2 && type_known(bytes[1]));
    return bytes[1];
}

void command_encode(const struct command *c, struct buf *out)
{
    assert(type_known(c->type));
    buf_u8(out, (uint8_t)command_format(c->type));
    buf_u8(out, (uint8_t)c->type);
    buf_u64(out, c->proposer);
    buf_u64(out, c->sequence);
    fields_encode(command_table[c->type].fields, c, out);
}

int command_decode(const void *bytes, size_t len, struct command *ret)
{
    struct command c = {0};
    struct reader r;
    uint8_t format, type;
    int rv;

    assert(bytes != NULL || len == 0);
    reader_init(&r, bytes, len);
    format = reader_u8(&r);
    if (!r.failed && format > COMMAND_FORMAT)
        return ERR_NEWER; /* whatever follows: only a newer binary can tell */
    type = reader_u8(&r);
    if (r.failed || format == 0)
        return ERR_MALFORMED;
    if (type >= COMMAND_TYPES)
        return ERR_NEWER;
    if (!type_known(type) || format != command_format(type))
        return ERR_MALFORMED;
    c.type = type;
    c.proposer = reader_u64(&r);
    c.sequence = reader_u64(&r);
    rv = fields_decode(command_table[type].fields, &r, &c);
    if (rv == 0 && !reader_done(&r))
        rv = ERR_MALFORMED;
    if (rv != 0) {
        command_close(&c);
        return rv;
    }
    *ret = c;
    return 0;
}

void command_close(struct command *c)
{
    if (type_known(c->type))
        fields_close(command_table[c->type].fields, c);
}

const char *command_type_name(enum command_type type)
{
    return type_known(type) ? command_table[type].name : "unknown";
}
