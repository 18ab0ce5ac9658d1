#ifndef PGQUORUM_OWN_WAL_H
#define PGQUORUM_OWN_WAL_H

#include "pgquorum/agent/policy/event.h"

/* How much WAL this member must have, and how much of it can be read (S62).
 *
 * A position says what was written to a disk, and not what the disk returns. A member therefore reads its WAL before it
 * takes the lock as a standby, before crash recovery starts a primary, and when replay stands still:
 *
 *   UNREAD -> WHOLE      every record up to known_lsn can be read; holds for one election or one start
 *      +----> DAMAGED    until replay has passed readable_lsn, or the data is replaced */
enum own_wal_phase {
    OWN_WAL_UNREAD,
    OWN_WAL_WHOLE,
    OWN_WAL_DAMAGED,
};

struct own_wal {
    enum own_wal_phase phase;
    uint64_t system_id;
    uint32_t timeline;
    uint64_t known_lsn;    /* the greatest position that this data is known to have had on that timeline */
    uint64_t asked_lsn;    /* of the newest reading: how far it was to go, ... */
    uint64_t readable_lsn; /* ... the end of the last record that it found, ... */
    uint64_t read_ms;      /* ... when it began, ... */
    int pid;               /* ... and beside which postmaster; 0 none */
    uint64_t replayed_lsn; /* where replay stands, ... */
    uint64_t replayed_ms;  /* ... and since when it has had WAL before it without advancing */
    unsigned restarts;     /* to fetch the damaged record again */
    uint64_t restarted_ms;
    bool wrote;         /* this data was the primary's on that timeline, and has not been shut down cleanly */
    bool unrecovered;   /* its last start found, or its next will find, the pg_control of a running primary */
    bool lost;          /* that primary's WAL was damaged: its tables may have changes that no WAL describes */
    bool copied;        /* the data is a base backup, or was rewound, and has not been a primary's since */
    bool followed;      /* replay has advanced on a stream of that timeline, so it is not past the fork on another */
    uint64_t ahead_ms;  /* since when replay stands beyond the end of its primary's WAL; 0 it does not */
    bool contradicted;  /* its primary has lost WAL that was replayed here, and has kept its timeline */
    struct wal_damage { /* the last that was found; it outlives the data, and serves only the findings */
        uint64_t found_us, lsn;
        char writer[NAME_LEN]; /* the lock's holder at that time */
    } damage;
};

void own_wal_advance(struct own_wal *w, const struct ha_view *v, const struct ha_event *e);

#endif
