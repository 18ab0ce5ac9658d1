#include "pgquorum/agent/slots_stopped.h"

#include "pgquorum/agent/slots_undeclared.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <string.h>

/* The slot of a table's first copy is idle during that copy. An invalid slot has an alarm of its own. */
static bool is_watched(const struct pg_facts *pg, const struct pg_slot *slot)
{
    return !pg->recovery && slot != NULL && slot->logical && !slot->temporary && slot->confirmed_lsn != 0 &&
           slot->wal != SLOT_WAL_LOST && !undeclared_for_first_copy(slot->name);
}

static void see_slot(struct watched_slot *watched, const struct pg_facts *pg, const struct pg_slot *slot)
{
    bool lasts;

    if (watched->pid != slot->active_pid)
        watched->session_ms = pg->query_ms;
    lasts = slot->active && pg->query_ms >= watched->session_ms + STOPPED_SESSION_MS;
    if (lasts || slot->confirmed_lsn != watched->confirmed_lsn || slot->confirmed_lsn >= pg->flush_lsn)
        watched->well_ms = pg->query_ms;
    watched->pid = slot->active_pid;
    watched->confirmed_lsn = slot->confirmed_lsn;
}

void stopped_see(struct stopped_watch *w, const struct pg_facts *pg)
{
    for (unsigned i = w->nr; i-- > 0;) {
        if (!is_watched(pg, FIND_NAMED(pg->slots, pg->slots_nr, w->slots[i].name)))
            w->slots[i] = w->slots[--w->nr];
    }
    EACH_OF(pg->slots, pg->slots_nr, slot) {
        struct watched_slot *watched = FIND_NAMED(w->slots, w->nr, slot->name);

        if (!is_watched(pg, slot))
            continue;
        if (watched == NULL) {
            assert(w->nr < SERVER_SLOTS_MAX);
            watched = &w->slots[w->nr++];
            *watched = (struct watched_slot){0};
            memcpy(watched->name, slot->name, NAME_LEN);
        }
        see_slot(watched, pg, slot);
    }
    w->seen_ms = pg->query_ms;
}

uint64_t stopped_for_ms(const struct stopped_watch *w, const char *slot)
{
    const struct watched_slot *watched = FIND_NAMED(w->slots, w->nr, slot);

    return watched != NULL ? w->seen_ms - watched->well_ms : 0;
}
