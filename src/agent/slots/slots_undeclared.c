#include "pgquorum/agent/slots_undeclared.h"

#include "pgquorum/agent/slots.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/pgdata/pgparse.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

static char *text_of(const json_t *names)
{
    return json_object_size(names) > 0 ? json_dumps(names, JSON_COMPACT) : NULL;
}

static bool field_equals(const json_t *matcher, const char *key, const char *value)
{
    const json_t *wanted = json_object_get(matcher, key);

    return wanted == NULL || (json_is_string(wanted) && strcmp(json_string_value(wanted), value) == 0);
}

bool slot_ignored(const json_t *ignore, const struct pg_slot *slot)
{
    EACH_ITEM(ignore, matcher) {
        if (json_object_size(matcher) > 0 && field_equals(matcher, "name", slot->name) &&
            field_equals(matcher, "type", slot->logical ? "logical" : "physical") &&
            field_equals(matcher, "database", slot->database) && field_equals(matcher, "plugin", slot->plugin))
            return true;
    }
    return false;
}

char *undeclared_ignored_text(const struct pg_facts *pg, const json_t *ignore)
{
    json_auto_t *names = NULL;

    if (json_array_size(ignore) == 0)
        return NULL;
    names = json_object();
    EACH_OF(pg->slots, pg->slots_nr, slot) {
        json_add_true(names, slot->name, !slot->temporary && slot_ignored(ignore, slot));
    }
    return text_of(names);
}

/* A subscription makes the slot pg_SUBSCRIPTION_sync_TABLE_SYSTEM for the first copy of each table. */
bool undeclared_for_first_copy(const char *name)
{
    int len = 0;

    (void)sscanf(name, "pg_%*[0-9]_sync_%*[0-9]_%*[0-9]%n", &len);
    return len > 0 && name[len] == '\0';
}

bool undeclared_at_risk(const json_t *ignored, const struct slot_status *slot)
{
    if (slot->condition == SLOT_NEW)
        return true;
    if (slot->condition != SLOT_FOREIGN || slot->generation != 0) /* one of ours is dropped on purpose */
        return false;
    if (!(slot->logical || slot->active) || slot->wal == SLOT_WAL_LOST || undeclared_for_first_copy(slot->name))
        return false;
    return !member_flag(ignored, slot->name);
}

/* Replaces the expected slots, and keeps what is known of those that stay. */
static void expect(struct undeclared_watch *w, const char *const *names, unsigned nr)
{
    struct expected_slot before[UNDECLARED_WATCHED_MAX];
    unsigned before_nr = w->expected_nr;

    assert(nr <= UNDECLARED_WATCHED_MAX);
    memcpy(before, w->expected, before_nr * sizeof(*before));
    w->expected_nr = nr;
    for (unsigned i = 0; i < nr; i++) {
        const struct expected_slot *known = FIND_NAMED(before, before_nr, names[i]);

        snprintf(w->expected[i].name, NAME_LEN, "%s", names[i]);
        w->expected[i].absent = known != NULL && known->absent;
    }
}

void undeclared_see_primary(struct undeclared_watch *w, const struct member_status *primary, bool own)
{
    json_auto_t *ignored = json_from_text(primary->ignored_slots);
    const char *names[UNDECLARED_WATCHED_MAX];
    unsigned nr = 0;

    if (primary->role != ROLE_PRIMARY || primary->state != PG_RUNNING)
        return;
    w->heard = true;
    w->was_standby = w->was_standby || !own;
    EACH_OF(primary->slots, primary->slots_nr, slot) {
        if (nr < UNDECLARED_WATCHED_MAX && slot->logical && undeclared_at_risk(ignored, slot))
            names[nr++] = slot->name;
    }
    expect(w, names, nr);
}

static bool is_members_slot(const struct state *s, const char *name)
{
    char slot[NAME_LEN];

    EACH_OF(s->members, s->members_nr, m) {
        slot_name(m->name, slot);
        if (strcmp(slot, name) == 0)
            return true;
    }
    return false;
}

void undeclared_see_record(struct undeclared_watch *w, const struct state *s, const char *self, const json_t *declared)
{
    const char *names[UNDECLARED_WATCHED_MAX];
    unsigned nr = 0;

    if (w->heard || s->status.slots_nr == 0)
        return;
    w->was_standby = w->was_standby || strcmp(s->status.slots[0].name, self) != 0; /* the first is the primary */
    EACH_OF(s->status.slots, s->status.slots_nr, slot) {
        if (slot->generation != 0 || slot->lsn == 0 || json_object_get(declared, slot->name) != NULL)
            continue;
        if (nr < UNDECLARED_WATCHED_MAX && !undeclared_for_first_copy(slot->name) && !is_members_slot(s, slot->name))
            names[nr++] = slot->name;
    }
    expect(w, names, nr);
}

static void remove_lost(struct undeclared_watch *w, struct lost_slot *lost)
{
    size_t index = (size_t)(lost - w->lost);

    assert(index < w->lost_nr);
    w->lost_nr--;
    memmove(lost, lost + 1, (w->lost_nr - index) * sizeof(*lost));
}

static void add_lost(struct undeclared_watch *w, const char name[NAME_LEN], uint64_t now_ms)
{
    struct lost_slot *earlier = FIND_NAMED(w->lost, w->lost_nr, name);

    if (earlier != NULL)
        remove_lost(w, earlier);
    else if (w->lost_nr == UNDECLARED_WATCHED_MAX)
        remove_lost(w, &w->lost[0]);
    memcpy(w->lost[w->lost_nr].name, name, NAME_LEN);
    w->lost[w->lost_nr].since_ms = now_ms;
    w->lost_nr++;
}

/* A slot that the standby lacked is lost even if the primary has one of that name: a consumer has been quick. */
unsigned undeclared_see_own(struct undeclared_watch *w, const struct pg_facts *pg, uint64_t now_ms)
{
    bool promoted = w->was_standby && !pg->recovery;
    unsigned lost_nr = 0;

    w->was_standby = pg->recovery;
    for (unsigned i = 0; i < w->expected_nr; i++) {
        struct expected_slot *expected = &w->expected[i];
        const struct pg_slot *slot = FIND_NAMED(pg->slots, pg->slots_nr, expected->name);
        bool absent = slot == NULL || slot->temporary || slot->automatic; /* the last is dropped after a promotion */

        if (promoted && (absent || expected->absent)) {
            add_lost(w, expected->name, now_ms);
            lost_nr++;
        }
        expected->absent = pg->recovery && absent;
    }
    return lost_nr;
}

static bool is_still_news(const struct lost_slot *lost, const struct member_status *primary, const json_t *ignore,
                          uint64_t now_ms)
{
    bool is_back = primary != NULL && member_status_slot(primary, lost->name) != NULL;
    struct pg_slot named = {.logical = true};

    memcpy(named.name, lost->name, NAME_LEN);
    if (slot_ignored(ignore, &named))
        return false;
    return now_ms < lost->since_ms + (is_back ? LOST_SLOT_LEAST_MS : LOST_SLOT_MOST_MS);
}

bool undeclared_forget(struct undeclared_watch *w, const struct member_status *primary, const json_t *ignore,
                       uint64_t now_ms)
{
    unsigned before_nr = w->lost_nr;

    for (unsigned i = before_nr; i-- > 0;) {
        if (!is_still_news(&w->lost[i], primary, ignore, now_ms))
            remove_lost(w, &w->lost[i]);
    }
    return w->lost_nr < before_nr;
}

char *undeclared_lost_text(const struct undeclared_watch *w)
{
    json_auto_t *names = w->lost_nr > 0 ? json_object() : NULL;

    EACH_OF(w->lost, w->lost_nr, lost) {
        json_add_true(names, lost->name, true);
    }
    return text_of(names);
}
