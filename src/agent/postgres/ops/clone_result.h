#ifndef PGQUORUM_CLONE_RESULT_H
#define PGQUORUM_CLONE_RESULT_H

/* Steps of the CLONE operation that inspect and adjust what pg_basebackup or a custom method has left in data_dir. */

#include "agent/postgres/wal/wal_link.h"

#include <stdint.h>

struct clone_result {
    uint64_t system_id; /* 0 unknown */
    unsigned major;     /* from PG_VERSION; 0 unknown */
    bool has_cluster;   /* there is a data directory */
    bool has_hba;       /* ... with a pg_hba.conf */
    bool empty;
    bool removable; /* data_dir exists, and is neither a mount point nor a symbolic link */
};

/* If `after` gets no error, it can read clone_inspected(). */
void seq_clone_inspect(struct pg *pg, void (*after)(struct pg *pg, int err));
struct clone_result clone_inspected(const struct pg *pg);
/* Gives a complete copy the pg_wal link of the old data and the group access of its source. */
void seq_clone_adjust(struct pg *pg, const struct wal_link *wal, void (*after)(struct pg *pg, int err));

#endif
