/* Notices on the primary that a logical consumer has stopped. One that fails at the same change reconnects every few
 * seconds for ever, and its slot may keep too little WAL for any other alarm. Nothing is decoded to find out. Pure. */
#ifndef PGQUORUM_AGENT_SLOTS_STOPPED_H
#define PGQUORUM_AGENT_SLOTS_STOPPED_H

#include "pgquorum/agent/postgres.h"

enum {
    STOPPED_SESSION_MS = 30000, /* after so long a connected consumer is at work, if only on one transaction */
};

/* Starts zeroed. */
struct stopped_watch {
    uint64_t seen_ms;
    unsigned nr;
    struct watched_slot {
        char name[NAME_LEN];
        uint64_t confirmed_lsn;
        int pid;             /* of its consumer's connection, 0 none, ... */
        uint64_t session_ms; /* ... and when that was first seen */
        uint64_t well_ms;    /* when the slot had last moved, was at the end of the WAL, or had a lasting connection */
    } slots[SERVER_SLOTS_MAX];
};

/* Call with each answer of this member's server. */
void stopped_see(struct stopped_watch *w, const struct pg_facts *pg);
/* For how long this slot's consumer has stood still, as of the last answer. 0 also for a slot that is not watched. */
uint64_t stopped_for_ms(const struct stopped_watch *w, const char *slot);

#endif
