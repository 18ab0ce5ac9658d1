#ifndef PGQUORUM_HOST_H
#define PGQUORUM_HOST_H

#include "pgquorum/config.h"
#include "pgquorum/status.h"

/* Measures free disk space and CPU throttling every few seconds.
 *
 * It uses a thread of its own: a file system that hangs must not take one from the pool, which Raft needs. */

struct host_facts {
    struct volume volumes[VOLUMES];
    uint32_t throttled_percent;
};

/* Call in every turn of the loop. Returns a new measurement, valid until the next call, or NULL. */
const struct host_facts *host_run(const struct config *config, uint64_t now_ms);

#endif
