/* Clears the xmin of an unused physical slot, and leaves its WAL. SQL could only drop the slot, so this streams from it
 * for a moment, and sends the feedback of a standby that needs no rows.
 *
 *   log in -> START_REPLICATION -> check catalog_xmin -> empty feedback -> disconnect
 *
 * Invariant S186: the connection has no member's name and reports no position, so it confirms no commit and releases no
 * WAL. The feedback would clear a catalog_xmin too, so it is sent only if the slot has none while we hold it. */
#ifndef PGQUORUM_SLOT_XMIN_H
#define PGQUORUM_SLOT_XMIN_H

#include "os/sqlrun.h"
#include "pgquorum/agent/postgres.h"

struct slot_xmin {
    struct pg *pg;
    const struct slot_step *step;
    struct sql *session;                        /* the caller's open connection */
    void (*done)(void *ctx, const char *error); /* NULL: the xmin is cleared */
    void *ctx;
    struct sql *stream; /* the replication connection; NULL none */
};

void slot_xmin_clear(struct slot_xmin *x);
void slot_xmin_close(struct slot_xmin *x); /* without a callback; close `session` too */

#endif
