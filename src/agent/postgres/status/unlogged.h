/* Finds out whether the server has unlogged relations, which a change of the primary empties. */
#ifndef PGQUORUM_UNLOGGED_H
#define PGQUORUM_UNLOGGED_H

#include <stdbool.h>
#include <stdint.h>

struct unlogged_watch {
    bool wanted, busy;
    uint64_t next_ms;
};

/* port_postgres.want_unlogged: keeps pg_facts.unlogged up to date while it is called with `on`. */
void unlogged_want(void *ctx, bool on);

#endif
