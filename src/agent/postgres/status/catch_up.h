/* Tracks whether a restarted standby may have lost WAL that it had confirmed, until it has caught up again. */
#ifndef PGQUORUM_CATCH_UP_H
#define PGQUORUM_CATCH_UP_H

#include <stdint.h>

struct pg;

struct catch_up {
    uint64_t goal_lsn; /* the end of the upstream's WAL when the standby first streamed again; 0 not yet */
    uint32_t timeline; /* on which it was when it took that goal */
};

void catch_up_init(struct pg *pg);
/* Before a standby starts, with pg_control read. */
void catch_up_prepare(struct pg *pg);
/* After each status of the server. */
void catch_up_check(struct pg *pg);

#endif
