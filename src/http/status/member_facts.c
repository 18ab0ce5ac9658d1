/* The object `pgquorum` of a member in /cluster: what that member has measured. An absent key means unknown. */

#include "http/internal.h"

#include "pgquorum/api/cluster.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/status.h"

static struct api_disk disk_of(const struct member_status *s, unsigned volume)
{
    uint64_t size = s->volumes[volume].size;

    return (struct api_disk){.present = size != 0, .size_bytes = size, .free_bytes = s->volumes[volume].free};
}

static void add_slots(struct json_pool *pool, const struct member_status *s, struct api_member_facts *facts)
{
    struct api_slot *slots = json_pool_array(pool, s->slots_nr, sizeof(*slots));

    facts->slots = slots;
    EACH_OF(s->slots, s->slots_nr, slot) {
        if (slots == NULL || (slot->restart_lsn == 0 && slot->wal != SLOT_WAL_LOST))
            continue;
        slots[facts->slots_nr++] = (struct api_slot){.present = true,
                                                     .name = slot->name,
                                                     .type = slot->logical ? "logical" : "physical",
                                                     .active = slot->active,
                                                     .retained_bytes = member_status_retained(s, slot),
                                                     .wal_status = slot->wal != 0 ? slot_wal_text(slot->wal) : NULL,
                                                     .internal = slot->generation == SLOT_MEMBER};
    }
}

struct api_member_facts member_facts_document(struct json_pool *pool, const struct agent_member *m)
{
    const struct member_status *s = m->status;
    struct api_member_facts facts = {.present = true, .version = m->record != NULL ? m->record->version : ""};

    if (s == NULL || m->state == API_UNREACHABLE)
        return facts;
    facts.server_version = (uint64_t)s->server_version;
    facts.upstream = s->upstream;
    facts.disks = (struct api_disks){.present = true,
                                     .data = disk_of(s, VOLUME_DATA),
                                     .wal = disk_of(s, VOLUME_WAL),
                                     .tablespace = disk_of(s, VOLUME_TABLESPACE),
                                     .raft = disk_of(s, VOLUME_RAFT)};
    if (s->reserve.wanted > 0 || s->reserve.phase != RESERVE_KEPT)
        facts.reserve = reserve_document(&s->reserve);
    if (s->state == PG_RUNNING)
        add_slots(pool, s, &facts);
    if (s->slot_wal_limit != 0)
        facts.max_slot_wal_keep_bytes = json_known((int64_t)s->slot_wal_limit); /* no limit becomes -1 */
    if (s->last_archived.name[0] != '\0') {
        const char *time = json_pool_text(pool, json_time(s->last_archived.wall_us, 'T'));

        facts.last_archived = (struct api_last_archived){.present = true, .wal = s->last_archived.name, .time = time};
    }
    facts.operation = (struct api_operation){.present = s->task[0] != '\0' || s->task_idle_ms != 0,
                                             .name = s->task[0] != '\0' ? s->task : pg_state_text(s->state),
                                             .idle_ms = s->task_idle_ms};
    facts.clients = (struct api_client_load){.present = s->clients.limit != 0,
                                             .connections = s->clients.connections,
                                             .limit = s->clients.limit,
                                             .waiting = s->clients.waiting,
                                             .commits_per_second = s->clients.commits_per_second};
    facts.cpu_throttled_percent = s->throttled_percent;
    facts.streaming_error = s->streaming_error;
    facts.login_refused = (struct api_login_refused){
        .present = s->login_error[0] != '\0', .member = s->login_member, .error = s->login_error};
    return facts;
}
