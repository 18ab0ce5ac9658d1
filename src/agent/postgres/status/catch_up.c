/* pg_facts.maybe_short: a standby's position may be short of what it has confirmed (S63).
 *
 * After a start the position is the end of the WAL that can be read, and a disk may have lost the rest. The agent knows
 * better only if it has seen the server stop, or if a primary's WAL ends with a shutdown checkpoint. Otherwise the
 * doubt lasts until the standby has caught up. A restarted agent inherits its predecessor's verdict. */

#include "catch_up.h"

#include "agent/postgres/pg.h"
#include "pgquorum/agent/policy/inheritance.h"

void catch_up_init(struct pg *pg)
{
    pg->facts.maybe_short = true;
}

void catch_up_prepare(struct pg *pg)
{
    pg->catch_up.goal_lsn = 0;
    pg->facts.maybe_short =
        (pg->facts.maybe_short || pg->facts.crashed) && pg->facts.control.state != PG_CONTROL_SHUTDOWN;
}

void catch_up_check(struct pg *pg)
{
    struct catch_up *catch_up = &pg->catch_up;

    if (pg->facts.maybe_short && inheritance_of(&pg->facts).position_certain)
        pg->facts.maybe_short = false;
    /* A lost primary's position can lie far beyond the fork, where its successor may not arrive for a long time. */
    if (pg->facts.timeline != catch_up->timeline)
        *catch_up = (struct catch_up){.timeline = pg->facts.timeline};
    if (catch_up->goal_lsn == 0 && pg->facts.receiver_streaming)
        catch_up->goal_lsn = pg->facts.latest_end_lsn;
    if (!pg->facts.recovery || (catch_up->goal_lsn != 0 && pg->facts.received_lsn >= catch_up->goal_lsn))
        pg->facts.maybe_short = false;
}
