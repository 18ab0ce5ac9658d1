#include "pgquorum/agent/slots_laggard.h"

#include "pgquorum/agent/postgres.h"
#include "pgquorum/agent/slots.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/param.h>

/* WAL that no other member has yet is late for another reason, such as a batch job. So is WAL that commits wait for
 * from this very standby. */
static uint64_t others_lsn(const struct ha_view *v, int laggard_pid)
{
    uint64_t furthest = 0;

    EACH_OF(v->pg->senders, v->pg->senders_nr, sender) {
        bool is_member = ha_view_peer(v, sender->application_name) != NULL;

        if (sender_is_awaited(sender) || (is_member && sender->pid != laggard_pid))
            furthest = MAX(furthest, sender->flush_lsn);
    }
    return furthest != 0 || v->pg->sync_names_set ? furthest : v->pg->flush_lsn;
}

bool slots_laggard(const struct ha_view *v, struct laggard *ret)
{
    static const char separators[] = ", \t\"";
    const struct pg_facts *pg = v->pg;
    char list[sizeof(pg->awaited_slots)], *rest = NULL;
    bool found = false;

    memcpy(list, pg->awaited_slots, sizeof(list));
    for (char *name = strtok_r(list, separators, &rest); name != NULL; name = strtok_r(NULL, separators, &rest)) {
        const struct pg_slot *slot = FIRST_OF(pg->slots, pg->slots_nr, each, strcasecmp(each->name, name) == 0);
        uint64_t lsn = slot != NULL ? slot->restart_lsn : 0;

        if (same_text(name, SLOT_BARRIER) || (found && lsn >= ret->lsn))
            continue;
        found = true;
        snprintf(ret->slot, sizeof(ret->slot), "%s", name);
        ret->streams = slot != NULL && slot->active;
        ret->lsn = lsn;
        ret->others_lsn = others_lsn(v, slot != NULL ? slot->active_pid : 0);
    }
    return found;
}
