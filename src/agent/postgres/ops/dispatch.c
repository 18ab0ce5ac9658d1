#include "dispatch.h"

#include "agent/postgres/conf/conf_check.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/ops/post_bootstrap.h"
#include "agent/postgres/ops/start.h"
#include "agent/postgres/ops/stop.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/wal/history_files.h"

#include <assert.h>

static const struct {
    void (*begin)(struct pg *pg);
    bool unlimited; /* it has no time limit of its own */
} orders[] = {
    [PG_ORDER_LOOK] = {order_look, false},
    [PG_ORDER_INITDB] = {order_initdb, true},
    [PG_ORDER_START_PRIMARY] = {order_start, false},
    [PG_ORDER_START_STANDBY] = {order_start, false},
    [PG_ORDER_PROMOTE] = {order_promote, false},
    [PG_ORDER_STOP] = {order_stop, false},
    [PG_ORDER_RESTART] = {order_restart, false},
    [PG_ORDER_POST_BOOTSTRAP] = {order_post_bootstrap, true},
    [PG_ORDER_CLONE] = {order_clone, true},
    [PG_ORDER_REWIND] = {order_rewind, true},
    [PG_ORDER_CHECK_DIVERGENCE] = {order_check_divergence, true}, /* its steps have limits */
    [PG_ORDER_CHECK_LOSSLESS] = {order_check_lossless, false},
    [PG_ORDER_DETACH] = {order_detach, false},
    [PG_ORDER_LEND] = {order_lend, true},
    [PG_ORDER_RECLAIM] = {order_reclaim, true},
    [PG_ORDER_CHECK_WAL] = {order_check_wal, true}, /* it takes less time than the recovery that waits for it */
    [PG_ORDER_SALVAGE] = {order_salvage, true},
    [PG_ORDER_RESUME_REPLAY] = {order_resume_replay, true}, /* its steps have limits */
};

/* 0: no limit of its own. */
static uint64_t default_timeout_ms(const struct pg *pg, enum pg_order_kind kind)
{
    switch (kind) {
    case PG_ORDER_RESTART:
        return 2 * pg_ctl_timeout_ms(pg);
    case PG_ORDER_LOOK:
        return 30000;
    case PG_ORDER_CHECK_LOSSLESS:
        return 10000;
    case PG_ORDER_DETACH: /* an election waits for it, so a slow host must be able to raise this */
        return pg->stall_timeout_ms > 10000 ? pg->stall_timeout_ms : 10000;
    default:
        return orders[kind].unlimited ? 0 : pg_ctl_timeout_ms(pg);
    }
}

int operation_begin(struct pg *pg, const struct pg_order *order)
{
    assert(order->kind > PG_ORDER_NONE);
    assert((size_t)order->kind < sizeof(orders) / sizeof(orders[0]));
    if (pg->op.running)
        return ERR_BUSY;
    op_begin(pg, order, default_timeout_ms(pg, order->kind));
    conf_check_operation_begins(pg);
    history_files_order(pg, order->kind);
    orders[order->kind].begin(pg);
    return 0;
}
