#ifndef PGQUORUM_ARCHIVER_H
#define PGQUORUM_ARCHIVER_H

#include "pgquorum/base/log.h"

#include <stdbool.h>
#include <stdint.h>
#include <uv.h>

/* Ends PostgreSQL's archiver early while the server stops, so that pending WAL does not delay a switchover. */

struct pg;

struct archiver {
    uv_timer_t timer;
    bool busy;
    bool unneeded;     /* a successor has the last WAL */
    uint64_t since_ms; /* of the wait before the stop, then of the clean shutdown; 0 not yet */
    int orphan;        /* an archive command that outlives its server, 0 none */
    uint64_t orphan_ticks, orphan_until_ms;
    struct log_once said;
};

/* A step before a planned stop, while clients still write: waits briefly for a running archive command. */
void seq_archiver_pause(struct pg *pg, void (*after)(struct pg *pg, int err));
/* A step right before a fast shutdown is signalled. From then on the archiver does not hold the shutdown up. */
void seq_archiver_stop(struct pg *pg, void (*after)(struct pg *pg, int err));
/* port_postgres.want_archiver_ended */
void archiver_want_ended(void *ctx, bool on);
/* Whether the command that the stopped server began still runs. It kills a command that is overdue. */
bool archiver_orphan_runs(struct pg *pg);

#endif
