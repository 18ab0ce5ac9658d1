/* What a member does about its disk while the WAL archive takes nothing, and afterwards. Pure.
 *
 * An archive that refuses and one that never answers are the same here: the oldest file waits.
 *
 *   forces --- a segment has waited OUTAGE_STUCK_MS ---> forces none --- no segment waits ---> forces
 *   rests --- WAL is removable, and the disk is full or WAL may be given up ---> sheds --- none is removable ---> rests
 *
 * To shed is to request a checkpoint that recycles nothing. A server that needs room for that checkpoint borrows it
 * from the disk's reserve.
 *
 * Invariant (S231): unarchived WAL is given up only with the owner's consent, while the archive is stuck, and if that
 * frees room near a full disk, or all the room that a rewind lacks. Invariant (S125): a loan is at most half of what
 * the checkpoint or rewind will free, and no running primary gets one. */
#ifndef PGQUORUM_ARCHIVE_OUTAGE_H
#define PGQUORUM_ARCHIVE_OUTAGE_H

#include "pgquorum/raft/status.h"

enum { OUTAGE_STUCK_MS = 30000 }; /* half of the archive_timeout of managed backups */

struct outage_view {
    uint64_t waited_ms; /* for which the archive has taken nothing although a file waits; 0 none waits */
    bool segment_waits; /* a whole one, in pg_wal */
    bool consent;       /* backup.give_up_wal */
    bool managed;       /* the server archives into the repository of `backup setup` */
    bool paused;
    bool primary_runs;
    bool disk_full; /* as in struct pg_facts */
    struct volume wal_disk;
    bool has_reserve;
    bool rewind_waits;            /* for room, so the server does not run, ... */
    uint64_t rewind_needed_bytes; /* ... and the free space that it needs on the WAL's disk; 0 unknown */
    /* Of the WAL that no recovery, slot or setting retains: what is archived, and what is not. Both are 0 unless
     * outage_measures(), or a rewind waits for room. */
    uint64_t removable_bytes, unarchived_bytes;
};

struct outage {
    bool forces_none; /* archive_timeout is off */
    bool sheds;
};

bool outage_disk_is_short(const struct volume *wal_disk);
/* Whether the view needs its numbers of bytes. */
bool outage_measures(const struct outage *o, const struct volume *wal_disk);
void outage_advance(struct outage *o, const struct outage_view *v);
bool outage_gives_up(const struct outage_view *v);
/* The bytes that the server may borrow from the reserve of the WAL's disk. */
uint64_t outage_loan(const struct outage_view *v);

#endif
