/* PostgreSQL's settings that follow from the disk and the cores of a new cluster's first host. memory.c has those that
 * follow from its memory. */
#ifndef PGQUORUM_CLI_SETUP_SIZING_H
#define PGQUORUM_CLI_SETUP_SIZING_H

#include "cli/setup/setup.h"

static inline uint64_t clamp(uint64_t value, uint64_t least, uint64_t most)
{
    return value < least ? least : (value > most ? most : value);
}

/* These three are pure. */
uint64_t sizing_wal_mb(uint64_t free_mb);  /* max_wal_size */
uint64_t sizing_slot_mb(uint64_t free_mb); /* max_slot_wal_keep_size */
json_t *sizing_workers(unsigned cores);

/* Adds all settings, and prints them with their reasons. */
void sizing_add(struct setup *s, json_t *parameters);
/* Adds only max_slot_wal_keep_size. */
void sizing_bound_slots(struct setup *s, json_t *parameters);
/* Prints settings whose values are strings, several in a line. */
void sizing_show(const struct setup *s, json_t *chosen);
/* Warns if an existing cluster's max_wal_size (NULL: not set) is too large for this host's disk, once that has got
 * `coming_bytes` of data. */
void sizing_check_wal(struct setup *s, const json_t *max_wal_size, uint64_t coming_bytes);
/* Warns if this build of PostgreSQL could not replay the WAL of a cluster that `init` has sized. */
void sizing_check_compression(struct setup *s);

#endif
