#include "restart.h"

#include "agent/postgres/ops/start.h"
#include "agent/postgres/ops/stop.h"
#include "agent/postgres/pg.h"

struct restart {
    bool standby; /* the role before the stop */
};
OP_STATE(struct restart, NULL);

static void restart_start(struct pg *pg, int err)
{
    if (op_return_if_error(pg, err))
        return;
    op_limit(pg, pg_ctl_timeout_ms(pg));
    seq_start(pg, self(pg)->standby, op_end);
}

void order_restart(struct pg *pg)
{
    op_enter(pg, &sequence, op_end);
    self(pg)->standby = pg->facts.run == PG_RUN_UP ? pg->facts.recovery : pg->facts.standby_signal;
    seq_stop(pg, false, pg->facts.run == PG_RUN_UP && !pg->facts.recovery, restart_start);
}
