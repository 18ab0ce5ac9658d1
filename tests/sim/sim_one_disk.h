#ifndef PGQUORUM_TESTS_SIM_ONE_DISK_H
#define PGQUORUM_TESTS_SIM_ONE_DISK_H

#include "sim_setup.h"

#include <stdbool.h>
#include <stdint.h>

/* L20: after a crash or a failover, no commit is acknowledged on one disk while a standby that was synchronous just
 * before replays, connects or catches up. The judge goes by what the servers do and by the figures of the manual, and
 * shares no timer with the agent. */

struct sim;
struct sim_node;

struct sim_awaited {
    bool synchronous;     /* in the set, and awaited, when the last primary closed */
    bool former_primary;  /* it is that primary, and has stopped cleanly */
    bool replaced;        /* the new primary has acknowledged a commit that did not wait for it */
    bool paused;          /* it has been without progress for as long as the manual allows */
    uint64_t life;        /* of its server when the last primary closed */
    uint64_t position;    /* changes when it receives or replays WAL */
    uint64_t advanced_ms; /* when it last made progress */
};

struct sim_one_disk {
    const struct sim_node *primary; /* NULL: none has opened since the last one closed */
    const struct sim_node *closed;  /* the one before it */
    uint64_t closed_ms, opened_ms;
    struct sim_awaited nodes[SIM_NODES_MAX];
};

void sim_one_disk_closed(const struct sim_node *primary);
void sim_one_disk_opened(const struct sim_node *primary);
void sim_one_disk_step(struct sim *s);
void sim_one_disk_acknowledged(const struct sim_node *primary);

#endif
