#ifndef PGQUORUM_TESTS_SIM_ONE_DISK_H
#define PGQUORUM_TESTS_SIM_ONE_DISK_H

#include <stdint.h>

/* L20: after a crash or a failover, no commit is acknowledged on one disk while a standby that was synchronous just
 * before is connected and catches up. */

struct sim_node;

struct sim_one_disk {
    uint32_t synchronous; /* bit per node: in the set, and awaited, when the last primary closed */
    uint64_t closed_ms, opened_ms;
};

void sim_one_disk_closed(const struct sim_node *primary);
void sim_one_disk_opened(const struct sim_node *primary);
void sim_one_disk_acknowledged(const struct sim_node *primary);

#endif
