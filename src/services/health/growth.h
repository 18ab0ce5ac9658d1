/* Warns of a disk that will soon be full, and finds what grows: a table, temporary files or logs.
 *
 * Only during a warning are the sizes of the tables' files read, and compared with those at its beginning. Unlike the
 * server's statistics, files show an open transaction and bloat too, and reading them takes no lock. */
#ifndef PGQUORUM_NODE_GROWTH_H
#define PGQUORUM_NODE_GROWTH_H

#include "pgquorum/agent/findings/disk_trend.h"
#include "trials.h"

struct grown_relation {
    uint32_t tablespace, database, filenode;
    const char *others; /* instead, the name of files that belong to no relation */
    uint64_t bytes;     /* by which it has grown; 0 none */
};

struct growth {
    struct trials *trials; /* the node sets it */
    struct {
        uint64_t device;
        struct disk_trend trend;
    } disks[VOLUME_RAFT];
    struct growth_status status;
    /* The search for the table, which has one scan or one query at a time. */
    json_t *first_sizes; /* NULL none yet */
    uint64_t began_ms, scan_ms;
    struct grown_relation grown;
    struct sql *sql;
    unsigned open_handles;
    bool closed;
};

/* Takes each measurement of the disks. */
void growth_measured(struct growth *g, const struct volume volumes[VOLUMES], uint64_t now_ms);
void growth_close(struct growth *g);

#endif
