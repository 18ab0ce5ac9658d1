/* Keeps the marker file with which a standby's restore_command finds no segment (timeline_archive.h). */
#ifndef PGQUORUM_SEGMENT_SKIP_H
#define PGQUORUM_SEGMENT_SKIP_H

#include <stdbool.h>

struct pg;

struct segment_skip {
    bool known;     /* this agent has written or removed the marker */
    int postmaster; /* the server that the marker names; 0: there is no marker */
};

/* The marker is written in turn with the settings, so an operation that begins afterwards can rely on it. */
void segment_skip_want(struct pg *pg, bool on);

#endif
