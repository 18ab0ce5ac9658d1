/* Keeps a new primary's checkpoints from removing the WAL that it has received as a standby, until the job
 * "archive_received" has given the archive what it lacks of that WAL.
 *
 *   free --- a promotion, with managed backups ---> held --- the job succeeds or times out, or backups end ---> free
 *                                                     `--- space runs short ---> sheds --- a checkpoint ---> free
 *
 * Invariant: a standby that is not being promoted keeps no WAL for this. */
#ifndef PGQUORUM_RECEIVED_WAL_H
#define PGQUORUM_RECEIVED_WAL_H

#include <stdbool.h>
#include <stdint.h>

struct pg;

struct received_wal {
    uint64_t held_ms; /* since when pg_facts.holds_received_wal is set */
    bool sheds;
};

/* Call it before the settings of a promotion are written. */
void received_wal_hold(struct pg *pg);
/* Goes on with the hold that an earlier agent has left in the settings of a running server. */
void received_wal_adopt(struct pg *pg);
void received_wal_release(struct pg *pg);
void received_wal_give_way(struct pg *pg); /* space runs short */
void received_wal_check(struct pg *pg);    /* PG_EVENT_ANSWERED */

#endif
