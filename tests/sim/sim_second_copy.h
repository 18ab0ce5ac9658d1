/* S280: where two other members can be synchronous, no commit is acknowledged on one disk. The judge keeps its own
 * account of those members, by the synchronous sets that it has seen. */
#ifndef PGQUORUM_TESTS_SIM_SECOND_COPY_H
#define PGQUORUM_TESTS_SIM_SECOND_COPY_H

#include "sim_setup.h"

#include <stdbool.h>
#include <stdint.h>

struct sim;
struct sim_node;

struct sim_second_copy {
    bool was_in_set[SIM_NODES_MAX]; /* since it last became a member */
    /* The rule applies, and a commit has waited for a standby since it does. A takeover, a recovery, a restore and a
     * rollback end that, by changing one of the next two. A test clears it when it accepts one disk. */
    bool is_in_force;
    uint64_t generation, switched;
    uint64_t index; /* of the state that was last looked at */
};

void sim_second_copy_step(struct sim *s);
void sim_second_copy_acknowledged(const struct sim_node *primary);

#endif
