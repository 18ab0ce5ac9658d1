#include "pgquorum/agent/policy/inheritance.h"

#include "decide_private.h"

#include <inttypes.h>
#include <stdio.h>

#define FORMAT "postmaster %d %" PRIu64 " %" PRIu64 "\ncertain %d\ncommit_wait %u\n"

static bool standby_has_answered(const struct pg_facts *pg)
{
    return pg->run == PG_RUN_UP && pg->query_ms != 0 && pg->recovery;
}

/* The next agent does not get own_wal.h's knowledge either, so any WAL that is known to be missing is a doubt. */
static bool position_is_certain(const struct ha_view *v)
{
    const struct own_wal *w = &v->own_wal;

    return !v->pg->maybe_short && w->phase != OWN_WAL_DAMAGED && !w->contradicted &&
           w->known_lsn <= decide_own_lsn(v->pg);
}

bool inheritance_text(const struct ha_view *v, char ret[INHERITANCE_LEN])
{
    const struct pg_facts *pg = v->pg;

    if (!standby_has_answered(pg))
        return false;
    snprintf(ret, INHERITANCE_LEN, FORMAT, pg->pid, pg->start_ticks, pg->postmaster_start_us, position_is_certain(v),
             (unsigned)v->sync.commit_wait);
    return true;
}

struct inheritance inheritance_of(const struct pg_facts *pg)
{
    uint64_t start_ticks = 0, start_us = 0;
    unsigned commit_wait = 0;
    int pid = 0, certain = 0;

    if (!pg->adopted || !standby_has_answered(pg))
        return (struct inheritance){0};
    if (sscanf(pg->inheritance, FORMAT, &pid, &start_ticks, &start_us, &certain, &commit_wait) != 5 ||
        commit_wait > COMMIT_WAIT_NOT_ALL)
        return (struct inheritance){0};
    if (pid != pg->pid || start_ticks != pg->start_ticks || start_us != pg->postmaster_start_us)
        return (struct inheritance){0};
    return (struct inheritance){.position_certain = certain == 1, .commit_wait = (enum commit_wait)commit_wait};
}
