#include "sim_drain.h"

#include "pgdata/conf/module_protocol.h"
#include "sim_pg_private.h"

static bool answers(const struct sim_pg *pg)
{
    return pg->server == SIM_SERVER_UP && pg->open && !pg_postmaster_frozen(pg) && !pg_storage_hangs(pg) &&
           !pg_on(pg, SIM_PG_NO_SQL) && !pg_on(pg, SIM_PG_QUERY_FAILS);
}

bool sim_drain_goes_on(struct sim_pg *pg)
{
    struct sim_drain *d = &pg->drain;
    struct drain_look look = {0};

    if (!pg->facts.holds_all || !answers(pg))
        return false;
    if (!d->begun)
        (void)drain_begin(&d->drain, pg_local(pg));
    d->begun = true;
    d->shut_until_ms = pg_now(pg) + MODULE_GATE_MS;
    look.open = look.waiting = (unsigned)pg_commits_waiting(pg);
    for (unsigned i = 0; i < SIM_PG_NODES; i++)
        look.confirmed += pg->senders[i].connected ? pg->senders[i].flush_lsn : 0;
    if (drain_next(&d->drain, &look, pg_local(pg)) != DRAIN_DONE)
        return true;
    d->in_doubt += look.waiting;
    return false;
}

bool sim_drain_gate_is_shut(const struct sim_pg *pg)
{
    return pg_now(pg) < pg->drain.shut_until_ms;
}
