#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/sites.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <string.h>

/* The replicated state under the key names that Patroni's users know. Only looked at, never read
 * back. */

/* Texts come from the network: what is no UTF-8 is shown with question marks, never refused. */
static json_t *text_json(const char *text)
{
    json_t *json = json_string(text);
    text_auto *copy = json == NULL ? strdup(text) : NULL;

    if (copy == NULL)
        return json;
    for (char *at = copy; *at != 0; at++) {
        if ((unsigned char)*at >= 0x80)
            *at = '?';
    }
    return json_string(copy);
}

/* JSON's integers are signed 64 bits here: what does not fit is shown as text. */
static json_t *number_json(uint64_t number)
{
    return number <= INT64_MAX ? json_integer((json_int_t)number) : json_id(number);
}

static void put_text(json_t *object, const char *key, const char *text)
{
    json_object_set_new(object, key, text_json(text));
}

/* Texts that may be missing are left out. */
static void put_text_if(json_t *object, const char *key, const char *text)
{
    if (text[0] != 0)
        put_text(object, key, text);
}

static void put_number(json_t *object, const char *key, uint64_t number)
{
    json_object_set_new(object, key, number_json(number));
}

static void put_id(json_t *object, const char *key, uint64_t id)
{
    json_object_set_new(object, key, json_id(id));
}

static void put_bool(json_t *object, const char *key, bool fact)
{
    json_object_set_new(object, key, json_boolean(fact));
}

/* Stored JSON text; null when it cannot be parsed. */
static json_t *stored_json(const char *text)
{
    json_t *json = json_loads(text, JSON_DECODE_ANY, NULL);

    return json == NULL ? json_null() : json;
}

static json_t *leader_json(const struct state *s)
{
    return s->lock.phase == LOCK_HELD ? text_json(s->lock.holder) : NULL;
}

static json_t *initialize_json(const struct state *s)
{
    return s->cluster.system_id == 0 ? NULL : json_id(s->cluster.system_id);
}

static json_t *config_json(const struct state *s)
{
    return s->config.json == NULL ? NULL : stored_json(s->config.json);
}

/* Exactly five fields per line; the epoch is told by `lock` only. */
static json_t *history_json(const struct state *s)
{
    json_t *lines = json_array();

    EACH_OF(s->history, s->history_nr, h)
        json_array_append_new(lines, json_pack("[o, o, o, o, o]", number_json(h->timeline), number_json(h->lsn),
                                               text_json(h->reason), text_json(h->time), text_json(h->holder)));
    return lines;
}

/* Whether the cluster's timeline is this one or descends from it. Below an origin that is not recorded, the history
 * has to tell. */
static bool is_in_use(const struct state *s, uint32_t id)
{
    uint32_t timeline = s->lock.timeline;

    while (timeline > id) {
        const struct timeline_origin *origin = timeline_origin_find(s->origins, s->origins_nr, timeline);

        if (origin == NULL || origin->parent == 0)
            return ANY_OF(s->history, s->history_nr, line, line->timeline == id);
        timeline = origin->parent;
    }
    return timeline == id;
}

static json_t *origins_json(const struct state *s, bool in_use)
{
    json_t *origins = NULL;

    EACH_OF(s->origins, s->origins_nr, o) {
        if (is_in_use(s, o->id) != in_use)
            continue;
        if (origins == NULL)
            origins = json_array();
        json_array_append_new(origins, json_pack("{s:o, s:o, s:o}", "timeline", number_json(o->id), "parent",
                                                 number_json(o->parent), "lsn", number_json(o->lsn)));
    }
    return origins;
}

static json_t *timelines_json(const struct state *s)
{
    return origins_json(s, true);
}

static json_t *skipped_timelines_json(const struct state *s)
{
    return origins_json(s, false);
}

static json_t *sync_json(const struct state *s)
{
    buf_auto names = {.max = (size_t)MEMBERS_MAX * NAME_LEN};

    for (unsigned i = 0; i < s->sync.standbys_nr; i++)
        buf_printf(&names, "%s%s", i > 0 ? "," : "", s->sync.standbys[i]);
    if (!s->sync.active || names.failed)
        return NULL;
    return json_pack("{s:o, s:o, s:o}", "leader", text_json(s->sync.primary), "quorum", number_json(s->sync.quorum),
                     "sync_standby", names.len == 0 ? json_null() : text_json(buf_cstr(&names)));
}

/* Member slots of the kinds from `lowest` to SLOT_AWAITED, from entry `first` on. Entry 0 is the holder itself. */
static json_t *member_slots_json(const struct state *s, unsigned first, uint64_t lowest)
{
    json_t *list = json_array();

    for (unsigned i = first; i < s->status.slots_nr; i++) {
        if (s->status.slots[i].generation >= lowest && s->status.slots[i].generation <= SLOT_AWAITED)
            json_array_append_new(list, text_json(s->status.slots[i].name));
    }
    return list;
}

static json_t *status_json(const struct state *s)
{
    json_t *object, *slots;

    if (s->status.lsn == 0 && s->status.slots_nr == 0)
        return NULL;
    object = json_object();
    slots = json_object();
    for (unsigned i = 0; i < s->status.slots_nr; i++)
        put_number(slots, s->status.slots[i].name, s->status.slots[i].lsn);
    put_number(object, "optime", s->status.lsn);
    json_object_set_new(object, "slots", slots);
    json_object_set_new(object, "retain_slots", member_slots_json(s, 0, SLOT_MEMBER));
    if (s->status.slots_nr > 0 && s->status.slots[0].generation == SLOT_AWAITED)
        json_object_set_new(object, "awaited_slots", member_slots_json(s, 1, SLOT_AWAITED));
    return object;
}

static json_t *failover_json(const struct state *s)
{
    const struct state_request *r = &s->request;
    json_t *object;

    if (r->id == 0)
        return NULL;
    object = json_object();
    put_text_if(object, "leader", r->leader);
    if (request_site(r)[0] != 0)
        put_text(object, "site", request_site(r));
    else
        put_text_if(object, "member", r->candidate);
    if (r->scheduled_at_us != 0)
        json_object_set_new(object, "scheduled_at", json_time(r->scheduled_at_us, 'T'));
    put_number(object, "id", r->id);
    put_text(object, "kind", r->kind == REQUEST_SWITCHOVER ? "switchover" : "failover");
    put_text_if(object, "author", r->author);
    put_text_if(object, "unfenced", r->unfenced);
    return object;
}

static json_t *failsafe_json(const struct state *s)
{
    return s->failsafe.names == NULL ? NULL : stored_json(s->failsafe.names);
}

static json_t *lock_json(const struct state *s)
{
    const struct state_lock *lock = &s->lock;
    json_t *object = json_object();

    put_text(object, "phase", lock_phase_name(lock->phase));
    put_text(object, "holder", lock->holder);
    put_id(object, "incarnation", lock->incarnation);
    put_number(object, "epoch", lock->epoch);
    put_number(object, "ttl_ms", lock->ttl_ms);
    put_bool(object, "unenforced", lock->unenforced);
    put_bool(object, "abandoned", lock->abandoned);
    put_number(object, "granted_index", lock->granted_index);
    put_number(object, "grant_timeline", lock->grant_timeline);
    put_number(object, "grant_lsn", lock->grant_lsn);
    put_number(object, "timeline", lock->timeline);
    put_number(object, "timeline_top", lock->timeline_top);
    put_bool(object, "timeline_ours", lock->timeline_ours);
    if (lock->phase == LOCK_FREE) {
        put_bool(object, "released", lock->released);
        put_number(object, "release_lsn", lock->release_lsn);
        put_number(object, "release_timeline", lock->release_timeline);
        put_text_if(object, "successor", lock->successor);
    }
    return object;
}

static json_t *cluster_json(const struct state *s)
{
    char id[2 * sizeof s->cluster.cluster_id + 1];
    json_t *object = json_object();

    text_hex(id, s->cluster.cluster_id, sizeof s->cluster.cluster_id);
    put_text(object, "id", id);
    put_number(object, "generation", s->cluster.generation);
    put_number(object, "format", s->cluster.format);
    put_number(object, "config_version", s->config.version);
    json_add_true(object, "fractional_ttl", s->fractional_ttl);
    json_add_true(object, "safe_defaults", s->safe_defaults);
    json_add_true(object, "one_disk_accepted", s->one_disk_accepted);
    if (s->site_alone[0] != 0)
        put_text(object, "site_alone", s->site_alone);
    put_number(object, "index", s->index);
    return object;
}

static json_t *member_json(const struct state_member *m)
{
    json_t *object = json_object();

    put_text_if(object, "conn_url", m->conn_url);
    put_text_if(object, "api_url", m->api_url);
    put_text_if(object, "proxy_url", m->proxy_url);
    put_text_if(object, "version", m->version);
    if (m->tags != NULL)
        json_object_set_new(object, "tags", stored_json(m->tags));
    put_id(object, "node_id", m->node_id);
    put_id(object, "incarnation", m->incarnation);
    put_text_if(object, "raft_addr", m->raft_addr);
    put_number(object, "format_max", m->format_max);
    put_text_if(object, "raft_role", member_role_name(m->role));
    json_add_true(object, "counts", m->counts);
    return object;
}

static json_t *removed_json(const struct state *s)
{
    json_t *list = s->removed_nr > 0 ? json_array() : NULL;

    for (unsigned i = 0; i < s->removed_nr; i++) {
        json_t *object = json_object();

        put_text(object, "name", s->removed[i].name);
        put_id(object, "node_id", s->removed[i].node_id);
        put_id(object, "incarnation", s->removed[i].incarnation);
        put_number(object, "index", s->removed[i].index);
        put_bool(object, "replaced", s->removed[i].replaced);
        json_array_append_new(list, object);
    }
    return list;
}

static json_t *slots_json(const struct state *s)
{
    json_t *all = s->slots_nr > 0 ? json_object() : NULL;

    EACH_OF(s->slots, s->slots_nr, slot) {
        json_t *object = json_object();

        put_number(object, "generation", slot->generation);
        put_number(object, "lsn", slot->lsn);
        put_number(object, "gaps", slot->gaps);
        json_add_true(object, "automatic", slot->declaration.automatic);
        json_object_set_new(object, "time", json_time(slot->wall_us, 'T'));
        if (slot->previous != 0) {
            put_number(object, "previous_generation", slot->previous);
            put_number(object, "lost_lsn", slot->lost_lsn);
            put_text(object, "reason", slot->reason);
        }
        json_object_set_new(all, slot->name, object);
    }
    return all;
}

static json_t *replace_json(const struct state *s)
{
    if (s->replace.old_name[0] == 0)
        return NULL;
    return json_pack("{s:o, s:o}", "old", text_json(s->replace.old_name), "new", text_json(s->replace.new_name));
}

static json_t *transition_json(const struct state *s)
{
    static const char *const phases[] = {"none", "preparing", "trial", "converting", "rolling_back"};
    const struct state_transition *t = &s->transition;
    json_t *object, *barred;

    if (t->version == 0)
        return NULL;
    object = json_object();
    barred = json_array();
    put_text(object, "kind", t->upgrading ? "upgrade" : "restore");
    put_text(object, "phase", phases[t->phase]);
    if (t->upgrade.major != 0)
        put_number(object, "major_version", t->upgrade.major);
    put_text_if(object, "worker", t->phase != TRANSITION_NONE ? t->worker : "");
    put_text_if(object, "keeper", t->keeper);
    put_text_if(object, "heir", t->heir);
    put_number(object, "timeline_floor", t->floor);
    for (unsigned i = 0; i < t->barred_nr; i++)
        json_array_append_new(barred, json_string(t->barred[i]));
    json_object_set_new(object, "barred", barred);
    return object;
}

static const struct {
    const char *key;
    json_t *(*json)(const struct state *s); /* NULL when the record is absent */
} keys[] = {
    {"cluster", cluster_json}, {"lock", lock_json},
    {"leader", leader_json},   {"initialize", initialize_json},
    {"config", config_json},   {"status", status_json},
    {"sync", sync_json},       {"failover", failover_json},
    {"history", history_json}, {"failsafe", failsafe_json},
    {"timelines", timelines_json},
    {"skipped_timelines", skipped_timelines_json},
    {"transition", transition_json},
    {"removed", removed_json}, {"slots", slots_json},
    {"replace", replace_json},
};
enum { KEYS_NR = sizeof keys / sizeof keys[0] };

static json_t *all_json(const struct state *s)
{
    json_t *all = json_object();

    for (size_t i = 0; i < KEYS_NR; i++)
        json_add(all, keys[i].key, keys[i].json(s));
    for (unsigned i = 0; i < s->members_nr; i++) {
        char key[sizeof "members/" + NAME_LEN];

        snprintf(key, sizeof key, "members/%s", s->members[i].name);
        json_object_set_new(all, key, member_json(&s->members[i]));
    }
    return all;
}

json_t *state_failsafe_members(const struct state *s)
{
    json_t *names = json_object();

    for (unsigned i = 0; i < s->members_nr; i++) {
        if (s->members[i].role != MEMBER_WITNESS)
            json_object_set_new(names, s->members[i].name, json_string(s->members[i].api_url));
    }
    return names;
}

json_t *state_json(const struct state *s, const char *key)
{
    static const char members[] = "members/";

    if (key == NULL || key[0] == 0)
        return all_json(s);
    if (strncmp(key, members, sizeof members - 1) == 0) {
        const struct state_member *m = state_find_member(s, key + sizeof members - 1);

        return m == NULL ? NULL : member_json(m);
    }
    for (size_t i = 0; i < KEYS_NR; i++) {
        if (strcmp(keys[i].key, key) == 0)
            return keys[i].json(s);
    }
    return NULL;
}
