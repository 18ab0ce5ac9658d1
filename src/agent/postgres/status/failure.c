/* Maintains facts.failure, the error that keeps this node from starting or rejoining. It stays
 * during retries, so that an operator sees it whenever they look. */

#include "failure.h"

#include "agent/postgres/pg.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"

#include <stdio.h>

static const enum failure_step steps[] = {
    [PG_ORDER_INITDB] = FAILURE_DATA,
    [PG_ORDER_REWIND] = FAILURE_DATA,
    [PG_ORDER_LEND] = FAILURE_DATA,
    [PG_ORDER_RECLAIM] = FAILURE_DATA,
    [PG_ORDER_SALVAGE] = FAILURE_DATA,
    [PG_ORDER_START_PRIMARY] = FAILURE_START,
    [PG_ORDER_START_STANDBY] = FAILURE_START,
    [PG_ORDER_RESTART] = FAILURE_START,
    [PG_ORDER_CHECK_DIVERGENCE] = FAILURE_COMPARE,
};

static void set(struct pg *pg, enum failure_step step, enum text_code code, const char *errmsg)
{
    pg->failure_step = step;
    pg->facts.failure_code = code;
    snprintf(pg->facts.failure, sizeof(pg->facts.failure), "%.*s", REASON_LEN - 1, errmsg);
    utf8_printable(pg->facts.failure);
}

void failure_of_start(struct pg *pg, const char *errmsg)
{
    set(pg, FAILURE_START, CODE_START_FAILED, errmsg);
}

void failure_of_replay(struct pg *pg, const char *fatal)
{
    char errmsg[ERRMSG_LEN];

    errmsg_set(errmsg, "PostgreSQL ended during WAL replay: %s", fatal);
    set(pg, FAILURE_REPLAY, CODE_REPLAY_FAILED, errmsg);
}

static void operation_ended(struct pg *pg, const struct pg_result *result)
{
    enum failure_step step = result->kind < sizeof(steps) / sizeof(steps[0]) ? steps[result->kind] : FAILURE_NONE;
    bool still_starting = step == FAILURE_START && pg->process.pid != 0;

    if (result->err == 0) {
        if (step == pg->failure_step || step == FAILURE_DATA || result->kind == PG_ORDER_CLONE)
            set(pg, FAILURE_NONE, CODE_NONE, "");
    } else if (step != FAILURE_NONE && result->err != ERR_CANCELED && !still_starting) {
        bool repeated = same_text(result->errmsg, pg->facts.failure); /* as after failure_of_start() */

        set(pg, step, repeated ? pg->facts.failure_code : CODE_NONE, result->errmsg);
    }
}

void failure_update(struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;

    if (pg->op.ended)
        operation_ended(pg, &pg->op.result);
    if (facts->run == PG_RUN_UP && (pg->failure_step == FAILURE_START || !facts->recovery || facts->receiver_streaming))
        set(pg, FAILURE_NONE, CODE_NONE, "");
}
