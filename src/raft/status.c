/* A member's status in bytes: u8 format, u8 number of fields, then the fields in the order of the one
 * list, which encode and decode both walk, so they cannot disagree. Little-endian, fixed width, texts
 * with a u32 length. It rides on every RENEW: a text form costs fifty times as much at both ends.
 *
 * Versions mix, because fields are only ever added at the end: what a newer node says beyond our list
 * is not read, and what an older one does not say yet keeps its initial value. */
#include "pgquorum/base/array.h"
#include "pgquorum/raft/status.h"

#include "pgquorum/base/err.h"
#include "pgquorum/base/fields.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

enum {
    STATUS_FORMAT = 1,
    STATUS_LEN_MAX = 131072,       /* of the whole */
    STATUS_OBJECT_LEN_MAX = 16384, /* of an embedded object's text */
    TASK_PERCENT_UNKNOWN = 255,
};

static const struct {
    const char *text, *metric;
} states[] = {
    [PG_INITDB] = {"initializing new cluster", "initdb"},
    [PG_INITDB_FAILED] = {"initdb failed", "initdb_failed"},
    [PG_CUSTOM_BOOTSTRAP] = {"running custom bootstrap script", "custom_bootstrap"},
    [PG_CUSTOM_BOOTSTRAP_FAILED] = {"custom bootstrap failed", "custom_bootstrap_failed"},
    [PG_CREATING_REPLICA] = {"creating replica", "creating_replica"},
    [PG_RUNNING] = {"running", "running"},
    [PG_STARTING] = {"starting", "starting"},
    [PG_BOOTSTRAP_STARTING] = {"starting after custom bootstrap", "bootstrap_starting"},
    [PG_START_FAILED] = {"start failed", "start_failed"},
    [PG_RESTARTING] = {"restarting", "restarting"},
    [PG_RESTART_FAILED] = {"restart failed", "restart_failed"},
    [PG_STOPPING] = {"stopping", "stopping"},
    [PG_STOPPED] = {"stopped", "stopped"},
    [PG_STOP_FAILED] = {"stop failed", "stop_failed"},
    [PG_CRASHED] = {"crashed", "crashed"},
};

static const char *const roles[] = {
    [ROLE_UNINITIALIZED] = "uninitialized",
    [ROLE_REPLICA] = "replica",
    [ROLE_PRIMARY] = "primary",
    [ROLE_STANDBY_LEADER] = "standby_leader",
    [ROLE_DEMOTED] = "demoted",
    [ROLE_PROMOTED] = "promoted",
};

static const struct {
    const char *name, *text;
} conditions[] = {
    [SLOT_FOREIGN] = {"not_declared", "not permanent: it does not survive a failover"},
    [SLOT_READY] = {"ready", "ready"},
    [SLOT_ABSENT] = {"absent", "not there yet"},
    [SLOT_TURN] = {"waits_for_restart", "waits for a restart of PostgreSQL on this member"},
    [SLOT_WAL_MISSING] = {"wal_missing", "WAL that it needs is not on this member; ready when the consumer has advanced"},
    [SLOT_UNPROVEN] = {"unproven", "catalog rows that it needs may have been vacuumed; ready when it has advanced "
                                   "past them"},
    [SLOT_AHEAD] = {"ahead", "ahead of what the consumer has confirmed; ready when the consumer has passed it"},
    [SLOT_OTHER] = {"other_generation", "of an earlier generation than the primary's"},
    [SLOT_LOST] = {"lost", "PostgreSQL has removed WAL that it needs"},
    [SLOT_NOT_LOGICAL] = {"not_logical", "wal_level is not logical on this member"},
    [SLOT_NOT_HERE] = {"not_here", "this member is never promoted"},
    [SLOT_IDLE] = {"idle", "PostgreSQL finishes the copy when the consumer confirms something; otherwise this member restarts to copy it"},
    [SLOT_BEHIND] = {"behind", "the consumer may have read changes that this member lacks; ready when it has caught up"},
    [SLOT_MAKING] = {"being_made", "being created: PostgreSQL waits for open transactions on the primary to end"},
    [SLOT_MISMATCH] = {"mismatch", "its type, database or plugin differs from its entry in `slots`: correct that, or "
                                   "drop it if its WAL is not needed"},
    [SLOT_CLASH] = {"name_in_use", "a member's own slot has this name: give yours another one"},
    [SLOT_LAGGING] = {"lagging", "lags behind the consumer, which would get confirmed changes again after a failover; see "
                                 "this member's replay lag and PostgreSQL log"},
    [SLOT_GIVEN_UP] = {"given_up", "retains no WAL until its member streams or takes a base backup"},
    [SLOT_NEW] = {"new", "not protected yet: the primary makes it permanent when it has lasted 10 seconds"},
    [SLOT_DEFERRED] = {"restart_deferred", "waits for a restart of this member, which happens at most once in ten minutes"},
    [SLOT_NO_SPARE] = {"needs_restart", "needs a restart of this member, which would now leave commits on one disk: "
                                        "use `pgquorum restart` when that suits you"},
};
_Static_assert(sizeof(conditions) / sizeof(conditions[0]) == SLOT_CONDITIONS, "each has its words");

static const char *const wals[] = {"", "reserved", "extended", "unreserved", "lost"};
_Static_assert(sizeof(wals) / sizeof(wals[0]) == SLOT_WALS, "each has its word");

/* When a change is published: with the next periodic status; at once; at once if the field was or becomes empty. */
enum urgency { PERIODIC, AT_ONCE, IF_EMPTIED };

#define MEMBER_SIZE(key) sizeof(((struct member_status *)0)->key)
#define FIELD_WITH(urgency, key, k, most) \
    {.kind = (k), .mark = (urgency), .at = offsetof(struct member_status, key), .max = (most), .size = MEMBER_SIZE(key)}
#define USUAL_MAX(key, k) ((k) == FIELD_UTF8 ? MEMBER_SIZE(key) : (k) == FIELD_OBJECT ? STATUS_OBJECT_LEN_MAX : 0)
#define FIELD(key, k) FIELD_WITH(PERIODIC, key, k, USUAL_MAX(key, k))
#define URGENT(key, k) FIELD_WITH(AT_ONCE, key, k, USUAL_MAX(key, k))
#define VOLUME(i) \
    FIELD(volumes[i].size, FIELD_U64), FIELD(volumes[i].free, FIELD_U64), FIELD(volumes[i].device, FIELD_U64)

_Static_assert(sizeof(enum pg_state) == sizeof(uint32_t), "an enum is stored as FIELD_U32");
_Static_assert(sizeof(enum pg_role) == sizeof(uint32_t), "an enum is stored as FIELD_U32");
_Static_assert(sizeof(enum unlogged) == sizeof(uint32_t), "an enum is stored as FIELD_U32");
_Static_assert(sizeof(unsigned) == sizeof(uint32_t), "unsigned is stored as FIELD_U32");
_Static_assert(sizeof(struct timeline_origin) == 16, "an origin is stored as its bytes");

static const struct field slot_fields[] = {
    FIELD_SIZED_OF(FIELD_UTF8, struct slot_status, name),
    FIELD_OF(FIELD_BOOL, struct slot_status, logical),
    FIELD_OF(FIELD_BOOL, struct slot_status, active),
    FIELD_MAX_OF(FIELD_ENUM, struct slot_status, condition, UINT8_MAX), /* see forget_unknown_values() */
    FIELD_MAX_OF(FIELD_ENUM, struct slot_status, wal, UINT8_MAX),
    FIELD_OF(FIELD_U32, struct slot_status, catalog_xmin),
    FIELD_OF(FIELD_U64, struct slot_status, restart_lsn),
    FIELD_OF(FIELD_U64, struct slot_status, confirmed_lsn),
    FIELD_OF(FIELD_U64, struct slot_status, generation),
    {.kind = FIELD_END},
};

/* On the wire: add at the end only, never reorder, never remove. */
static const struct field fields[] = {
    FIELD(name, FIELD_UTF8),
    FIELD_WITH(AT_ONCE, state, FIELD_U32, PG_CRASHED),
    FIELD_WITH(AT_ONCE, role, FIELD_U32, ROLE_PROMOTED),
    URGENT(timeline, FIELD_U32),
    URGENT(system_id, FIELD_U64),
    FIELD(flush_lsn, FIELD_U64),
    FIELD(received_lsn, FIELD_U64),
    FIELD(replayed_lsn, FIELD_U64),
    URGENT(streaming, FIELD_BOOL),
    FIELD(in_archive_recovery, FIELD_BOOL),
    FIELD_WITH(PERIODIC, server_version, FIELD_U32, 9999999),
    FIELD(postmaster_start_us, FIELD_U64),
    URGENT(pause, FIELD_BOOL),
    URGENT(pending_restart, FIELD_BOOL),
    URGENT(checkpoint_pending, FIELD_BOOL),
    URGENT(nofailover, FIELD_BOOL),
    URGENT(failover_priority, FIELD_U32),
    URGENT(watchdog_failed, FIELD_BOOL),
    URGENT(can_lead, FIELD_BOOL),
    URGENT(seen_epoch, FIELD_U64),
    URGENT(seen_free, FIELD_BOOL),
    URGENT(epoch, FIELD_U64),
    URGENT(data_known, FIELD_BOOL),
    URGENT(data_empty, FIELD_BOOL),
    URGENT(data_standby, FIELD_BOOL),
    FIELD(upstream, FIELD_UTF8),
    URGENT(task, FIELD_UTF8),
    FIELD_WITH(PERIODIC, task_percent, FIELD_U32, TASK_PERCENT_UNKNOWN),
    FIELD(reason, FIELD_UTF8),
    FIELD(pending_restart_reason, FIELD_OBJECT),
    FIELD(scheduled_restart, FIELD_OBJECT),
    FIELD(task_bytes, FIELD_U64),
    FIELD(task_total_bytes, FIELD_U64),
    URGENT(nosync, FIELD_BOOL),
    URGENT(sync_priority, FIELD_U32),
    URGENT(slots_restart, FIELD_BOOL),
    URGENT(slots_turn, FIELD_UTF8),
    FIELD_LIST_OF(FIELD_OWNED_ARRAY, struct member_status, slots, slots_nr, SERVER_SLOTS_MAX, slot_fields),
    URGENT(membership, FIELD_UTF8),
    URGENT(rest, FIELD_CUSTOM),
    FIELD(slots_version, FIELD_U64),
    URGENT(raft_full, FIELD_BOOL),
    FIELD(holder_lsn, FIELD_U64),
    URGENT(obstacles, FIELD_U32),
    FIELD(lag_reference_lsn, FIELD_U64),
    URGENT(query_error, FIELD_UTF8),
    FIELD(query_age_ms, FIELD_U64),
    FIELD(archive.pending_files, FIELD_U32),
    FIELD_WITH(IF_EMPTIED, archive.kept_files, FIELD_U32, 0),
    FIELD(archive.pending_bytes, FIELD_U64),
    FIELD(archive.kept_bytes, FIELD_U64),
    FIELD(archive.age_s, FIELD_U64),
    FIELD(archive.kept_dir, FIELD_UTF8),
    URGENT(archive.error, FIELD_UTF8),
    URGENT(config_refused, FIELD_UTF8),
    URGENT(config_fallback, FIELD_UTF8),
    FIELD(reason_code, FIELD_UTF8),
    /* From here on, empty fields at the end are not sent: see FIELDS_ALWAYS. */
    URGENT(vip.address, FIELD_UTF8),
    URGENT(vip.interface, FIELD_UTF8),
    URGENT(vip.held, FIELD_BOOL),
    URGENT(vip.error, FIELD_UTF8),
    URGENT(vip.conflict, FIELD_UTF8),
    URGENT(pgbouncer, FIELD_OBJECT),
    FIELD(slots_read_ms, FIELD_U64),
    FIELD(subscriptions, FIELD_OBJECT),
    FIELD(local_commits, FIELD_UTF8),
    VOLUME(VOLUME_DATA),
    VOLUME(VOLUME_WAL),
    VOLUME(VOLUME_TABLESPACE),
    VOLUME(VOLUME_RAFT),
    FIELD(slot_wal_limit, FIELD_U64),
    FIELD(last_archived.name, FIELD_UTF8),
    FIELD(last_archived.wall_us, FIELD_U64),
    FIELD(task_idle_ms, FIELD_U64),
    FIELD_WITH(PERIODIC, throttled_percent, FIELD_U32, 100),
    FIELD(streaming_error, FIELD_UTF8),
    FIELD(login_member, FIELD_UTF8),
    FIELD(login_error, FIELD_UTF8),
    FIELD(findings, FIELD_OBJECT),
    FIELD(hang_ms, FIELD_U64),
    FIELD(agent_shortage, FIELD_BOOL),
    URGENT(needs_backup, FIELD_BOOL),
    URGENT(asks_reinit, FIELD_BOOL),
    URGENT(reinit_granted, FIELD_UTF8),
    FIELD(reinit_us, FIELD_U64),
    FIELD(retired, FIELD_BOOL),
    FIELD(unlinked, FIELD_UTF8),
    FIELD(own_sync_names, FIELD_BOOL),
    URGENT(procedure_version, FIELD_U64),
    URGENT(settings_loading, FIELD_BOOL),
    URGENT(procedure_error, FIELD_UTF8),
    FIELD(job, FIELD_OBJECT),
    FIELD(repository, FIELD_OBJECT),
    URGENT(secrets, FIELD_OBJECT),
    URGENT(rotation, FIELD_OBJECT),
    URGENT(lent, FIELD_BOOL),
    URGENT(stop_lsn, FIELD_U64),
    URGENT(watchdog_required, FIELD_BOOL),
    URGENT(known_lsn, FIELD_U64),
    URGENT(readable_lsn, FIELD_U64),
    URGENT(maybe_short, FIELD_BOOL),
    FIELD(damaged_us, FIELD_U64),
    FIELD(retired, FIELD_BOOL),
    URGENT(trials, FIELD_OBJECT),
    URGENT(session, FIELD_U32),
    FIELD(login_settings, FIELD_U64),
    FIELD(notify, FIELD_OBJECT),
    FIELD(traits.of[TRAIT_ARCHITECTURE], FIELD_UTF8),
    FIELD(traits.of[TRAIT_GLIBC], FIELD_UTF8),
    FIELD(traits.of[TRAIT_ICU], FIELD_UTF8),
    FIELD(traits.of[TRAIT_CHECKSUMS], FIELD_UTF8),
    FIELD(traits.of[TRAIT_INSTALLED], FIELD_UTF8),
    FIELD(traits.of[TRAIT_RUNNING], FIELD_UTF8),
    URGENT(cannot_serve, FIELD_UTF8),
    FIELD(wall_us, FIELD_U64),
    FIELD(stalled, FIELD_OBJECT),
    URGENT(commits_await, FIELD_UTF8),
    URGENT(clock, FIELD_U32),
    URGENT(replay_paused, FIELD_BOOL),
    URGENT(replay_delayed, FIELD_BOOL),
    URGENT(damage.state, FIELD_U32),
    FIELD(damage.what, FIELD_UTF8),
    URGENT(damage.scrubbed_us, FIELD_U64),
    FIELD(damage.healed_us, FIELD_U64),
    FIELD(damaged_source, FIELD_UTF8),
    URGENT(damaged_source_ms, FIELD_U64),
    FIELD(agent_started_us, FIELD_U64),
    FIELD(reinits_spent, FIELD_BOOL),
    FIELD(cache_intake, FIELD_U64),
    URGENT(damage.completeness, FIELD_U32),
    FIELD(damage.lacks, FIELD_UTF8),
    URGENT(lacks.library, FIELD_BOOL),
    URGENT(lacks.collation, FIELD_BOOL),
    URGENT(lacks.tablespace, FIELD_BOOL),
    URGENT(lacks.database, FIELD_BOOL),
    FIELD(tablespaces.oids, FIELD_UTF8),
    FIELD(keeps_old_data, FIELD_BOOL),
    FIELD(wal_end_lsn, FIELD_U64),
    FIELD(wal_end_timeline, FIELD_U32),
    FIELD(reserve.phase, FIELD_U32),
    FIELD(reserve.held, FIELD_U64),
    FIELD(reserve.wanted, FIELD_U64),
    FIELD(reserve.fits, FIELD_BOOL),
    FIELD(reserve.unguarded, FIELD_BOOL),
    FIELD(reserve.error, FIELD_UTF8),
    FIELD(growth.bytes_per_hour, FIELD_U64),
    FIELD(growth.volume, FIELD_U32),
    FIELD(growth.table, FIELD_UTF8),
    FIELD(clients.connections, FIELD_U32),
    FIELD(clients.limit, FIELD_U32),
    FIELD(clients.waiting, FIELD_U32),
    FIELD(clients.commits_per_second, FIELD_U32),
    URGENT(commits_checked, FIELD_BOOL),
    FIELD(streams_from, FIELD_UTF8),
    URGENT(foreign_senders, FIELD_OBJECT),
    URGENT(damage.disputes, FIELD_UTF8),
    URGENT(start_unverified, FIELD_BOOL),
    FIELD(applications, FIELD_OBJECT),
    FIELD(reason_cause, FIELD_UTF8),
    FIELD(vip.taken, FIELD_UTF8),
    FIELD(retired, FIELD_BOOL),
    FIELD(receive_speed, FIELD_U64),
    FIELD(replay_speed, FIELD_U64),
    URGENT(still_open, FIELD_BOOL),
    URGENT(holds_received_wal, FIELD_BOOL),
    FIELD(agent_library_replaced, FIELD_BOOL),
    FIELD(ignored_slots, FIELD_OBJECT),
    FIELD(lost_slots, FIELD_OBJECT),
    URGENT(archive.given_up, FIELD_UTF8),
    FIELD(damaged_lsn, FIELD_U64),
    FIELD(damaged_writer, FIELD_UTF8),
    FIELD(promised_lsn, FIELD_U64),
    URGENT(waited_out, FIELD_BOOL),
    URGENT(holds_all, FIELD_BOOL),
    /* Sent as its bytes: members that replicate to each other have the same byte order. */
    FIELD_WITH(AT_ONCE, origin, FIELD_BYTES, sizeof(struct timeline_origin)),
    FIELD(unsynced_slots, FIELD_OBJECT),
    FIELD(refused_setting, FIELD_UTF8),
    URGENT(holds_consumers, FIELD_BOOL),
    URGENT(unlogged, FIELD_U32),
    FIELD(resumes_stream, FIELD_BOOL),
    FIELD(replay_resumed_us, FIELD_U64),
    URGENT(offers_wal, FIELD_BOOL),
    URGENT(reinits_dropped, FIELD_U32),
    FIELD(reinit_dropped_because, FIELD_UTF8),
    URGENT(host.state, FIELD_U32),
    FIELD(host.detail, FIELD_UTF8),
    {.kind = FIELD_END},
};

#define FIELDS_NR (sizeof(fields) / sizeof(fields[0]) - 1)
#define FIELDS_ALWAYS 57 /* later fields belong to optional features, and are zero initially */
_Static_assert(FIELDS_NR <= UINT8_MAX, "the number of fields is one byte on the wire");

const char *pg_state_text(enum pg_state state)
{
    return (unsigned)state <= PG_CRASHED ? states[state].text : "unknown";
}

const char *pg_state_metric(enum pg_state state)
{
    return (unsigned)state <= PG_CRASHED ? states[state].metric : "unknown";
}

const char *pg_role_text(enum pg_role role)
{
    return (unsigned)role <= ROLE_PROMOTED ? roles[role] : "unknown";
}

const char *slot_condition_text(enum slot_condition condition)
{
    return (unsigned)condition < SLOT_CONDITIONS ? conditions[condition].text : "unknown";
}

const char *slot_condition_name(enum slot_condition condition)
{
    return (unsigned)condition < SLOT_CONDITIONS ? conditions[condition].name : "unknown";
}

const char *slot_wal_text(enum slot_wal wal)
{
    return (unsigned)wal < SLOT_WALS ? wals[wal] : "";
}

const struct slot_status *member_status_slot(const struct member_status *s, const char *name)
{
    return FIND_NAMED(s->slots, s->slots_nr, name);
}

bool member_status_has_secret(const struct member_status *s, const char *id)
{
    return s != NULL && s->secrets != NULL && id[0] != '\0' && strstr(s->secrets, id) != NULL;
}

void member_status_init(struct member_status *s)
{
    *s = (struct member_status){
        .state = PG_STOPPED, .failover_priority = 1, .sync_priority = 1, .task_percent = TASK_PERCENT_UNKNOWN};
}

static void status_free(struct member_status *s)
{
    fields_close(fields, s);
    free(s->rest.bytes);
}

void member_status_close(struct member_status *s)
{
    status_free(s);
    member_status_init(s);
}

int member_status_copy(struct member_status *dst, const struct member_status *src)
{
    struct member_status copy = *src;

    if (dst == src)
        return 0;
    copy.rest.bytes = NULL;
    if (fields_duplicate(fields, &copy) != 0) {
        status_free(&copy);
        return ERR_NOMEM;
    }
    member_status_set_rest(&copy, &src->rest);
    status_free(dst);
    *dst = copy;
    return 0;
}

void member_status_set_rest(struct member_status *s, const struct wal_rest *rest)
{
    uint8_t *bytes = rest->len > 0 ? malloc(rest->len) : NULL;

    assert(rest->len <= WAL_REST_MAX);
    free(s->rest.bytes);
    s->rest = (struct wal_rest){0};
    if (bytes == NULL)
        return;
    memcpy(bytes, rest->bytes, rest->len);
    s->rest = *rest;
    s->rest.bytes = bytes;
}

uint64_t member_status_lsn(const struct member_status *s)
{
    if (s->flush_lsn != 0)
        return s->flush_lsn;
    return s->received_lsn > s->replayed_lsn ? s->received_lsn : s->replayed_lsn;
}

enum completeness member_status_completeness(const struct member_status *s)
{
    if (s == NULL)
        return DATA_UNCOMPARED;
    return s->damage.completeness <= DATA_INCOMPLETE ? s->damage.completeness : DATA_INCOMPLETE;
}

bool member_status_disagrees(const struct member_status *s)
{
    return s->damage.completeness == DATA_DISPUTED || s->damage.disputes[0] != '\0';
}

uint64_t member_status_retained(const struct member_status *s, const struct slot_status *slot)
{
    uint64_t lsn = member_status_lsn(s);

    return slot->restart_lsn != 0 && lsn > slot->restart_lsn ? lsn - slot->restart_lsn : 0;
}

uint64_t volume_low_bytes(uint64_t size)
{
    const uint64_t most = UINT64_C(10) << 30;

    return size / 10 < most ? size / 10 : most;
}

const struct volume *volume_with_least_room(const struct volume volumes[VOLUMES])
{
    const struct volume *data = &volumes[VOLUME_DATA], *wal = &volumes[VOLUME_WAL];

    return data->size == 0 || (wal->size != 0 && wal->free < data->free) ? wal : data;
}

bool volume_is_full(const struct volume *volume, uint32_t wal_segment_size, bool was_full)
{
    const uint64_t least = UINT64_C(32) << 20, segments = 2 * (uint64_t)wal_segment_size;
    uint64_t needed = segments > least ? segments : least;

    return volume->size != 0 && volume->free < (was_full ? 2 * needed : needed);
}

static void put_rest(struct buf *out, const struct wal_rest *rest)
{
    buf_u32(out, rest->len);
    if (rest->len == 0)
        return;
    buf_u32(out, rest->timeline);
    buf_u64(out, rest->lsn);
    buf_append(out, rest->bytes, rest->len);
}

static bool field_empty(const struct field *field, const struct member_status *s)
{
    const char *at = (const char *)s + field->at;
    size_t size = field->kind == FIELD_UTF8 ? 1 : field->size;

    assert(field->of == NULL);
    while (size > 0 && at[size - 1] == 0)
        size--;
    return size == 0;
}

void member_status_encode(const struct member_status *s, struct buf *out)
{
    size_t nr = FIELDS_NR;

    while (nr > FIELDS_ALWAYS && field_empty(&fields[nr - 1], s))
        nr--;
    buf_u8(out, STATUS_FORMAT);
    buf_u8(out, (uint8_t)nr);
    for (size_t i = 0; i < nr; i++) {
        if (fields[i].kind == FIELD_CUSTOM)
            put_rest(out, &s->rest);
        else
            field_encode(&fields[i], s, out);
    }
}

/* A newer node may know more conditions than we do: not ready is what they have in common. */
static void forget_unknown_values(struct member_status *s)
{
    for (unsigned i = 0; i < s->slots_nr; i++) {
        if (s->slots[i].condition >= SLOT_CONDITIONS)
            s->slots[i].condition = SLOT_ABSENT;
        if (s->slots[i].wal >= SLOT_WALS)
            s->slots[i].wal = SLOT_WAL_UNKNOWN;
    }
}

static int decode_rest(struct reader *r, struct member_status *s)
{
    struct wal_rest rest = {.len = reader_u32(r)};
    const uint8_t *bytes;

    if (r->failed || rest.len > WAL_REST_MAX)
        return ERR_MALFORMED;
    if (rest.len == 0)
        return 0;
    rest.timeline = reader_u32(r);
    rest.lsn = reader_u64(r);
    bytes = reader_bytes(r, rest.len);
    if (bytes == NULL || rest.lsn > UINT64_MAX - rest.len)
        return ERR_MALFORMED;
    rest.bytes = (uint8_t *)(uintptr_t)bytes; /* copied */
    member_status_set_rest(s, &rest);
    return 0;
}

static bool status_valid(const struct member_status *s)
{
    return s->task_percent <= 100 || s->task_percent == TASK_PERCENT_UNKNOWN;
}

int member_status_decode(const void *bytes, size_t len, struct member_status *ret)
{
    struct member_status s;
    struct reader r;
    uint8_t format;
    size_t said_nr;
    int rv = 0;

    if (len > STATUS_LEN_MAX)
        return ERR_MALFORMED;
    reader_init(&r, bytes, len);
    format = reader_u8(&r);
    said_nr = reader_u8(&r);
    if (r.failed || format == 0)
        return ERR_MALFORMED;
    if (format > STATUS_FORMAT)
        return ERR_NEWER;
    member_status_init(&s);
    for (size_t i = 0; i < FIELDS_NR && i < said_nr && rv == 0; i++)
        rv = fields[i].kind == FIELD_CUSTOM ? decode_rest(&r, &s) : field_decode(&fields[i], &r, &s);
    if (rv == 0 && (r.failed || (r.left > 0 && said_nr <= FIELDS_NR) || !status_valid(&s)))
        rv = ERR_MALFORMED;
    if (rv != 0) {
        status_free(&s);
        return rv;
    }
    forget_unknown_values(&s);
    status_free(ret);
    *ret = s;
    return 0;
}

bool vip_status_differs(const struct vip_status *x, const struct vip_status *y)
{
    return x->held != y->held || strcmp(x->address, y->address) != 0 || strcmp(x->interface, y->interface) != 0 ||
           strcmp(x->error, y->error) != 0 || strcmp(x->conflict, y->conflict) != 0;
}

static bool field_differs(const struct field *field, const struct member_status *x, const struct member_status *y)
{
    const char *a = (const char *)x + field->at, *b = (const char *)y + field->at;

    if (field->mark == IF_EMPTIED)
        return field_empty(field, x) != field_empty(field, y);
    if (field->kind == FIELD_CUSTOM)
        return x->rest.len != y->rest.len || x->rest.lsn != y->rest.lsn;
    if (field->kind == FIELD_OBJECT) {
        a = *(char *const *)a;
        b = *(char *const *)b;
        return strcmp(a != NULL ? a : "", b != NULL ? b : "") != 0;
    }
    assert(field->of == NULL);
    return (field->kind == FIELD_UTF8 ? strcmp(a, b) : memcmp(a, b, field->size)) != 0;
}

bool member_status_differs(const struct member_status *x, const struct member_status *y)
{
    if (x->slots_nr != y->slots_nr) /* a standby can report a lost slot only if it saw it while the primary ran */
        return true;
    return ANY_OF(fields, FIELDS_NR, field, field->mark != PERIODIC && field_differs(field, x, y));
}
