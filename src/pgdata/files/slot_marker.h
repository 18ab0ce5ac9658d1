/* The marker file in a replication slot's own directory (src/agent/slots/README.md). */
#ifndef PGQUORUM_PGDATA_FILES_SLOT_MARKER_H
#define PGQUORUM_PGDATA_FILES_SLOT_MARKER_H

#include <stdint.h>

/* Returns 0 if the slot has no marker. */
uint64_t slot_marker_generation(const char *slot_dir);

#endif
