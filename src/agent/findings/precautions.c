/* Rules that name trouble before it costs anything: disk space, retained WAL, CPU quota and stalled work. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/status.h"

#include <stdio.h>
#include <string.h>

#define MB(n) ((uint64_t)(n) << 20)

enum {
    THROTTLED_PERCENT = 10,
    STALLED_MS = 30000,
    STREAMING_GRACE_MS = 10000, /* twice PostgreSQL's wal_retrieve_retry_interval */
};

static const struct member_status *running_status(const struct judge_input *in, const char *name)
{
    EACH_MEMBER(in, m)
    {
        if (judge_has_postgres(m) && m->shown.status->state == PG_RUNNING && strcmp(m->shown.name, name) == 0)
            return m->shown.status;
    }
    return NULL;
}

/* ---- the host ---- */

static const char *const contents[VOLUMES] = {
    [VOLUME_DATA] = "the data directory",
    [VOLUME_WAL] = "pg_wal",
    [VOLUME_TABLESPACE] = "a tablespace",
    [VOLUME_RAFT] = "raft.data_dir",
};

/* Whether an earlier volume is on the same file system, which should be reported only once. */
static bool shares_earlier(const struct volume *volumes, unsigned kind)
{
    return ANY_OF(volumes, kind, entry, entry->size != 0 && entry->device == volumes[kind].device);
}

static void judge_volume(struct judgement *j, const char *name, const struct member_status *s, enum volume_kind kind)
{
    const struct volume *v = &s->volumes[kind];
    bool disk_full = (s->obstacles & OBSTACLE_BIT(OBSTACLE_DISK_FULL)) != 0;
    bool reported_full = kind == VOLUME_RAFT ? s->raft_full : kind != VOLUME_TABLESPACE && disk_full;
    uint64_t low = volume_low_bytes(v->size);
    struct finding *f;

    if (kind == VOLUME_RAFT && low > MB(256)) /* Raft needs only a few MB */
        low = MB(256);
    if (v->size == 0 || v->free >= low || reported_full || shares_earlier(s->volumes, kind))
        return;
    if (v->free < low / 5)
        f = FINDING_ADD(j, disk_nearly_full, name, name, contents[kind], v->free >> 20, v->size >> 20);
    else
        f = FINDING_ADD(j, disk_low, name, name, contents[kind], v->free >> 20, v->size >> 20);
    finding_about(f, "%s", contents[kind]);
}

static void judge_growth(struct judgement *j, const char *name, const struct member_status *s)
{
    const struct growth_status *growth = &s->growth;
    char time_left[NAME_LEN];
    uint64_t seconds, minutes, hours;
    struct finding *f;

    if (growth->bytes_per_hour == 0 || (unsigned)growth->volume >= VOLUMES)
        return;
    seconds = s->volumes[growth->volume].free * 3600 / growth->bytes_per_hour;
    minutes = seconds / 60;
    hours = minutes / 60;
    if (hours < 2)
        snprintf(time_left, sizeof(time_left), "%" PRIu64 " min", minutes);
    else if (hours < 48)
        snprintf(time_left, sizeof(time_left), "%" PRIu64 " hours", hours);
    else
        snprintf(time_left, sizeof(time_left), "%" PRIu64 " days", hours / 24);
    f = FINDING_ADD(j, disk_filling, name, name, contents[growth->volume], (growth->bytes_per_hour + MB(1) - 1) >> 20,
                    time_left, growth->table[0] != 0 ? growth->table : "no table has been seen to grow so far");
    finding_about(f, "%s", contents[growth->volume]);
    finding_warns_of(f, seconds);
}

static void judge_reserve(struct judgement *j, const char *name, const struct reserve_status *reserve)
{
    if (reserve->phase != RESERVE_KEPT) {
        FINDING_ADD(j, applications_kept_out, name, name);
    } else if (reserve->held < reserve->wanted && (reserve->error[0] != 0 || !reserve->fits)) {
        FINDING_ADD(j, reserve_missing, name, name, reserve->held >> 20, reserve->wanted >> 20,
                    reserve->error[0] != 0 ? reserve->error : "there is no room for more");
    }
}

/* Judges the disks and the CPU quota of every member, witnesses included. */
void judge_hosts(struct judgement *j, const struct judge_input *in)
{
    EACH_MEMBER(in, m)
    {
        if (!judge_present(m))
            continue;
        for (unsigned kind = 0; kind < VOLUMES; kind++)
            judge_volume(j, m->shown.name, m->shown.status, kind);
        judge_growth(j, m->shown.name, m->shown.status);
        judge_reserve(j, m->shown.name, &m->shown.status->reserve);
        if (m->shown.status->throttled_percent >= THROTTLED_PERCENT)
            FINDING_ADD(j, cpu_throttled, m->shown.name, m->shown.name, m->shown.status->throttled_percent);
    }
}

/* ---- WAL that slots retain ---- */

/* The slot that retains most counts, since it retains the WAL of the others too. Positions of slots stand still in the
 * status while an operation runs or the status query fails. */
/* Whether this is the slot of a member that is away, and that the agents give up by themselves. That member has its own
 * finding. */
static bool awaits_absent_member(const struct judge_input *in, const struct slot_status *slot)
{
    const struct forecast_member *owner = judge_member_of_slot(in, slot->name);
    bool declared = json_object_get(in->forecast->view.dynconf->slots, slot->name) != NULL;

    return owner != NULL && !owner->candidate.fresh && !declared;
}

/* The slot is no danger to the disk if max_slot_wal_keep_size invalidates it well before the disk is full. */
static bool crowds_disk(const struct member_status *s, uint64_t held)
{
    const struct volume *disk = &s->volumes[VOLUME_WAL];
    bool limited = s->slot_wal_limit != 0 && s->slot_wal_limit != SLOT_WAL_UNLIMITED;

    return disk->size != 0 && held >= disk->free / 4 && !(limited && s->slot_wal_limit < held + disk->free / 2);
}

void judge_retained_wal(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    const struct volume *disk = &s->volumes[VOLUME_WAL];
    const struct slot_status *slot = NULL;
    const char *name = m->shown.name;
    uint64_t held = MB(32); /* any slot may retain two segments */
    bool limited = s->slot_wal_limit != 0 && s->slot_wal_limit != SLOT_WAL_UNLIMITED;

    EACH_OF(s->slots, s->slots_nr, each) {
        uint64_t retained = member_status_retained(s, each);

        if (retained > held && (crowds_disk(s, retained) || !awaits_absent_member(in, each))) {
            slot = each;
            held = retained;
        }
    }
    if (slot == NULL || s->state != PG_RUNNING || s->task[0] != 0 || s->query_error[0] != 0)
        return;
    if (crowds_disk(s, held)) {
        FINDING_ADD(j, slot_fills_disk, name, slot->name, held >> 20, name, disk->free >> 20)->level =
            held >= disk->free && disk->free < volume_low_bytes(disk->size) ? FINDING_WRONG : FINDING_RISK;
    } else if (limited && held >= s->slot_wal_limit / 2) {
        FINDING_ADD(j, slot_near_limit, name, slot->name, held >> 20, name, s->slot_wal_limit >> 20);
    } else if (held >= MB(1024) && !slot->active && m->shown.leader) { /* a standby's copies are never active */
        FINDING_ADD(j, slot_retains_wal, name, slot->name, held >> 20, name);
    }
}

/* The setting is usually the cluster's, so one member is named. */
void judge_slot_limit(struct judgement *j, const struct judge_input *in)
{
    const char *name = NULL;

    EACH_MEMBER(in, m)
    {
        if (judge_has_postgres(m) && m->shown.status->slot_wal_limit == SLOT_WAL_UNLIMITED &&
            m->shown.status->slots_nr > 0 && (name == NULL || m->shown.leader))
            name = m->shown.name;
    }
    if (name != NULL)
        FINDING_ADD(j, slot_wal_unlimited, NULL, name);
}

/* ---- connections and operations ---- */

/* Reports failed streaming and stalled operations. A streaming error is left out while the upstream is down, since that
 * has its own finding. */
void judge_work(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    const char *name = m->shown.name;
    bool has_source = s->upstream[0] != 0 && !m->shown.leader ? running_status(in, s->upstream) != NULL : true;

    if (s->streaming_error[0] != 0 && !s->streaming && has_source && in->leader_ready)
        FINDING_ADD(j, streaming_fails, name, name, s->streaming_error)->grace_ms = STREAMING_GRACE_MS;
    if (s->task_idle_ms >= STALLED_MS) {
        FINDING_ADD(j, operation_stalled, name, name, s->task[0] != 0 ? s->task : pg_state_text(s->state),
                    s->task_idle_ms / 1000);
    }
}

/* ---- poolers ---- */

/* Names the member's held databases. Returns whether it drives a PgBouncer on its own host. */
static bool judge_poolers_of(struct judgement *j, const struct forecast_member *m, bool *ret_any)
{
    json_auto_t *report = json_from_text(m->shown.status->pgbouncer);
    const json_t *poolers = json_object_get(report, "poolers");
    bool local = false;

    EACH_ITEM(poolers, pooler) {
        int held = (int)json_integer_value(json_object_get(pooler, "held_databases"));

        if (held > 0 && member_is(pooler, "state", "active"))
            FINDING_ADD(j, pgbouncer_database_held, m->shown.name, m->shown.name, held)->grace_ms = GRACE_MOMENT_MS;
        local = local || !member_flag(pooler, "remote");
        *ret_any = true;
    }
    return local;
}

/* Reports a leader that lacks PgBouncer although other members have it. If the only poolers are remote or on a witness,
 * the leader needs no pooler of its own. It still needs the `pgbouncer` section, because its agent requests the pause
 * before a switchover. */
void judge_poolers(struct judgement *j, const struct judge_input *in)
{
    const struct forecast_member *leader = NULL;
    const char *other = NULL;
    bool leader_has_one = false, beside_database = false;

    EACH_MEMBER(in, m)
    {
        bool any = false, local = judge_present(m) && judge_poolers_of(j, m, &any);

        if (m->shown.leader && judge_present(m)) {
            leader = m;
            leader_has_one = local;
        } else if (any && !beside_database) {
            other = m->shown.name;
            beside_database = local && judge_has_postgres(m);
        }
    }
    if (leader != NULL && other != NULL &&
        (leader->shown.status->pgbouncer == NULL || (beside_database && !leader_has_one)))
        FINDING_ADD(j, pgbouncer_missing, leader->shown.name, leader->shown.name, other)->grace_ms = GRACE_MOMENT_MS;
}
