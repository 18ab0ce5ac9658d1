#include "restart.h"

#include "agent/postgres/ops/start.h"
#include "agent/postgres/ops/stop.h"
#include "agent/postgres/pg.h"

static void restart_start(struct pg *pg, int err)
{
    if (err != 0) {
        op_end(pg, err);
        return;
    }
    op_limit(pg, pg_ctl_timeout_ms(pg));
    seq_start(pg, pg->op.start_standby, op_end);
}

void order_restart(struct pg *pg)
{
    pg->op.start_standby =
        pg->facts.run == PG_RUN_UP ? pg->facts.recovery : pg->facts.standby_signal;
    seq_stop(pg, false, pg->facts.run == PG_RUN_UP && !pg->facts.recovery, restart_start);
}
