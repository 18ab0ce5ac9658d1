/* Ends the connections that have sent no startup packet, once a shutdown waits for nothing else. */
#ifndef PGQUORUM_DEAD_ENDS_H
#define PGQUORUM_DEAD_ENDS_H

#include <uv.h>

struct pg;

struct dead_ends {
    uv_timer_t timer;
    int postmaster; /* the one that was told to shut down; 0: none, or it has exited */
};

/* Call when the postmaster is told to shut down. The watch ends with that postmaster. */
void dead_ends_watch(struct pg *pg);

#endif
