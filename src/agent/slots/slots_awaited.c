#include "pgquorum/agent/slots.h"

#include <assert.h>
#include <string.h>

/* docs/reference/slots.md, clause 5: with failover slots PostgreSQL 17 shows a consumer only what the standbys of
 * synchronized_standby_slots have. Who these are is a matter of membership and of the replicated state, as for
 * synchronous standbys (sync.h): a standby that was away may lack what consumers have seen meanwhile, and says so
 * until it has caught up. */

enum { JOIN_WAL_BYTES = 16 << 20 }; /* consumers wait for a standby that comes back to catch up with no more */

/* Is the name in PostgreSQL's list? */
static bool loaded(const char *list, const char *name)
{
    static const char between[] = ", \"";

    for (size_t len; *list != '\0'; list += len) {
        list += strspn(list, between);
        len = strcspn(list, between);
        if (len > 0 && len == strlen(name) && memcmp(list, name, len) == 0)
            return true;
    }
    return false;
}

bool slots_awaited(const struct state_status *recorded, const char *slot)
{
    for (unsigned i = 1; i < recorded->slots_nr; i++) { /* the first is the holder */
        if (recorded->slots[i].generation == SLOT_AWAITED && strcmp(recorded->slots[i].name, slot) == 0)
            return true;
    }
    return false;
}

bool slots_behind(const struct state_status *recorded, const char *slot, const char *holder)
{
    if (recorded->slots_nr == 0 || recorded->slots[0].generation != SLOT_AWAITED || slots_awaited(recorded, slot))
        return false;
    /* Who wrote the record has everything, until somebody else may have opened after it. */
    return strcmp(recorded->slots[0].name, slot) != 0 || strcmp(holder, slot) != 0;
}

/* What a process of the server sent by the former list ends before the WAL's end at the next look. */
static void note_loaded(const struct awaited_view *v, struct awaited_memory *memory)
{
    if (strcmp(memory->loaded, v->pg->awaited_slots) == 0) {
        if (memory->loaded_lsn == 0)
            memory->loaded_lsn = v->pg->flush_lsn;
        return;
    }
    memcpy(memory->loaded, v->pg->awaited_slots, sizeof(memory->loaded));
    memory->loaded_lsn = 0;
}

static bool wanted(const struct awaited_view *v, const char *slot)
{
    return ANY_OF(v->wanted, v->wanted_nr, want, want->awaited && strcmp(want->name, slot) == 0);
}

/* Its slot was in use within AWAITED_MS, as far as this was looked at. */
static bool alive(const struct awaited_view *v, struct awaited_memory *memory, const struct pg_slot *slot)
{
    unsigned i = 0;

    while (i < memory->nr && strcmp(memory->members[i].name, slot->name) != 0)
        i++;
    if (i == memory->nr) {
        if (i == MEMBERS_MAX)
            i = memory->nr = 0; /* names of former members among them */
        memory->nr++;
        memcpy(memory->members[i].name, slot->name, sizeof(memory->members[i].name));
        memory->members[i].active_ms = v->now_ms;
    }
    if (slot->active)
        memory->members[i].active_ms = v->now_ms;
    return v->now_ms < memory->members[i].active_ms + AWAITED_MS;
}

static void add(const char *names[MEMBERS_MAX], unsigned *nr, const char *name)
{
    if (*nr < MEMBERS_MAX)
        names[(*nr)++] = name;
}

static void judge(const struct awaited_view *v, struct awaited_memory *memory, const struct pg_slot *slot,
                  struct awaited_plan *plan)
{
    bool in_record = slots_awaited(v->recorded, slot->name), in_list = loaded(v->pg->awaited_slots, slot->name);
    bool kept = wanted(v, slot->name) && alive(v, memory, slot);
    bool caught_up = slot->active && memory->loaded_lsn != 0 && slot->restart_lsn >= memory->loaded_lsn;
    bool record = kept && in_list && (in_record || caught_up);
    bool joins = kept && slot->active && slot->restart_lsn + JOIN_WAL_BYTES >= v->pg->flush_lsn;
    bool unsettled = in_list && !v->settled; /* a record with it may still be on its way */

    if (record)
        add(plan->record, &plan->record_nr, slot->name);
    if (in_record || record || joins || unsettled)
        add(plan->wait, &plan->wait_nr, slot->name);
    assert(!record || in_list); /* first PostgreSQL waits for it, then others rely on that */
    plan->propose = plan->propose || record != in_record || (unsettled && !record && !joins);
}

static bool has_slot(const struct pg_facts *pg, const char *name)
{
    return ANY_OF(pg->slots, pg->slots_nr, slot, !slot->logical && strcmp(slot->name, name) == 0);
}

void slots_await(const struct awaited_view *v, struct awaited_memory *memory, struct awaited_plan *ret)
{
    const struct state_status *recorded = v->recorded;
    bool kept = recorded->slots_nr > 0 && recorded->slots[0].generation == SLOT_AWAITED;

    *ret = (struct awaited_plan){.propose = kept != v->managed || (kept && strcmp(recorded->slots[0].name, v->self) != 0)};
    note_loaded(v, memory);
    for (unsigned i = 0; i < v->pg->slots_nr; i++) {
        if (!v->pg->slots[i].logical)
            judge(v, memory, &v->pg->slots[i], ret);
    }
    for (unsigned i = 1; i < recorded->slots_nr; i++) { /* the slot is gone: its member leaves, in the same order */
        const char *name = recorded->slots[i].name;

        if (recorded->slots[i].generation != SLOT_AWAITED || has_slot(v->pg, name) || strcmp(name, v->self) == 0)
            continue;
        add(ret->wait, &ret->wait_nr, name);
        ret->propose = true;
    }
}
