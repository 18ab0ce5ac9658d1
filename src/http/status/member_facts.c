/* The object `pgquorum` of a member in /cluster: what that member has measured. An absent key means unknown. */

#include "http/internal.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/status.h"

#include <string.h>

static json_t *disks_json(const struct member_status *s)
{
    static const char *const names[VOLUMES] = {
        [VOLUME_DATA] = "data", [VOLUME_WAL] = "wal", [VOLUME_TABLESPACE] = "tablespace", [VOLUME_RAFT] = "raft"};
    json_t *disks = json_object();

    for (unsigned i = 0; i < VOLUMES; i++) {
        if (s->volumes[i].size != 0) {
            json_add(disks, names[i],
                     json_pack("{s:I, s:I}", "size_bytes", (json_int_t)s->volumes[i].size, "free_bytes",
                               (json_int_t)s->volumes[i].free));
        }
    }
    return disks;
}

static json_t *slots_json(const struct member_status *s)
{
    json_t *slots = json_array();

    EACH_OF(s->slots, s->slots_nr, slot) {
        if (slot->restart_lsn != 0 || slot->wal == SLOT_WAL_LOST) {
            json_array_append_new(slots, json_pack("{s:s, s:s, s:b, s:I, s:s*}", "name", slot->name, "type",
                                                   slot->logical ? "logical" : "physical", "active", slot->active,
                                                   "retained_bytes", (json_int_t)member_status_retained(s, slot),
                                                   "wal_status", slot->wal != 0 ? slot_wal_text(slot->wal) : NULL));
            if (slot->generation == SLOT_MEMBER)
                json_add(json_array_get(slots, json_array_size(slots) - 1), "internal", json_true());
        }
    }
    return slots;
}

json_t *member_facts_document(const struct agent_member *m)
{
    const struct member_status *s = m->status;
    json_t *facts = json_object();

    json_add_text(facts, "version", m->record != NULL ? m->record->version : "");
    if (s == NULL || strcmp(m->state, "unreachable") == 0)
        return facts;
    json_add_nonzero(facts, "server_version", (uint64_t)s->server_version);
    json_add_text(facts, "upstream", s->upstream);
    json_add(facts, "disks", disks_json(s));
    if (s->reserve.wanted > 0 || s->reserve.phase != RESERVE_KEPT)
        json_add(facts, "reserve", reserve_document(&s->reserve));
    if (s->state == PG_RUNNING)
        json_add(facts, "slots", slots_json(s));
    json_add_nonzero(facts, "max_slot_wal_keep_bytes", s->slot_wal_limit); /* no limit becomes -1 */
    if (s->last_archived.name[0] != '\0') {
        json_add(
            facts, "last_archived",
            json_pack("{s:s, s:o}", "wal", s->last_archived.name, "time", json_time(s->last_archived.wall_us, 'T')));
    }
    if (s->task[0] != '\0' || s->task_idle_ms != 0) {
        json_t *operation = json_pack("{s:s}", "name", s->task[0] != '\0' ? s->task : pg_state_text(s->state));

        json_add_nonzero(operation, "idle_ms", s->task_idle_ms);
        json_add(facts, "operation", operation);
    }
    if (s->clients.limit != 0) {
        json_add(facts, "clients",
                 json_pack("{s:I, s:I, s:I, s:I}", "connections", (json_int_t)s->clients.connections, "limit",
                           (json_int_t)s->clients.limit, "waiting", (json_int_t)s->clients.waiting,
                           "commits_per_second", (json_int_t)s->clients.commits_per_second));
    }
    json_add_nonzero(facts, "cpu_throttled_percent", s->throttled_percent);
    json_add_text(facts, "streaming_error", s->streaming_error);
    if (s->login_error[0] != '\0')
        json_add(facts, "login_refused", json_pack("{s:s, s:s}", "member", s->login_member, "error", s->login_error));
    return facts;
}
