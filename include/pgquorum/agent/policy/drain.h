/* How long a planned stop of the primary waits for the open transactions, while the commit module's gate keeps new ones
 * from beginning (docs/internals/commit-module.md#the-gate). Pure.
 *
 *   FINISHING --- no commit has been released or awaited for a second, or the limit ---> ENDING
 *       `--- nothing is open ---> DONE <--- nothing is open, or only what will not end ---'
 *
 * Invariant (S300): before its limit, no drain is done while a commit waits for standbys that advance. */
#ifndef PGQUORUM_POLICY_DRAIN_H
#define PGQUORUM_POLICY_DRAIN_H

#include <stdbool.h>
#include <stdint.h>

enum {
    DRAIN_SHORT_MS = 1000,   /* a short transaction ends within this */
    DRAIN_STANDBY_MS = 2000, /* standbys that confirm nothing for so long are not awaited */
    DRAIN_LIMIT_MS = 15000,  /* of FINISHING; ENDING gets DRAIN_SHORT_MS more */
    DRAIN_EVERY_MS = 5,
};

/* Each step but the last looks at the sessions. None ends a commit that has begun. */
enum drain_step {
    DRAIN_LOOK,
    DRAIN_END_LONG, /* ends those that have been in one statement or pause for DRAIN_SHORT_MS, and await no lock */
    DRAIN_END_ALL,
    DRAIN_DONE,
};

struct drain_look {
    unsigned open;      /* sessions in a transaction, apart from those at the gate; and newly prepared ones */
    unsigned waiting;   /* those of them whose commit waits for a standby */
    uint64_t confirmed; /* changes whenever a synchronous standby advances */
};

struct drain {
    struct drain_look seen;
    uint64_t began_ms, swept_ms;
    uint64_t stalled_ms; /* since when commits have waited without progress */
    uint64_t finish_ms;  /* the deadline of the transactions that wait for no standby */
    bool ending;
};

enum drain_step drain_begin(struct drain *d, uint64_t now_ms);
enum drain_step drain_next(struct drain *d, const struct drain_look *look, uint64_t now_ms);

#endif
