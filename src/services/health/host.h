#ifndef PGQUORUM_HOST_H
#define PGQUORUM_HOST_H

#include "pgquorum/config/config.h"
#include "pgquorum/raft/status.h"

/* Measures free disk space and CPU throttling every few seconds, and reads the tablespaces in use and a container's
 * member list.
 *
 * It uses a thread of its own: a file system that hangs must not take one from the pool, which Raft needs. */

struct host_facts {
    struct volume volumes[VOLUMES];
    struct tablespace_set tablespaces;
    uint32_t throttled_percent;
    char members[VOTERS_MAX * (NAME_LEN + ADDR_LEN)]; /* PGQUORUM_MEMBERS as the next start would read it */
};

/* Call in every turn of the loop. Returns a new measurement, valid until the next call, or NULL. */
const struct host_facts *host_run(const struct config *config, uint64_t now_ms);
/* The next measurement begins in a quarter of a second. */
void host_measure_soon(uint64_t now_ms);

#endif
