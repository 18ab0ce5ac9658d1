/* Finds this member's traits, and whether it can serve the data: from the results of the trials, and from the programs
 * and libraries on its disk. */
#ifndef PGQUORUM_NODE_SELF_CHECK_H
#define PGQUORUM_NODE_SELF_CHECK_H

#include "trials.h"

struct self_check {
    uint64_t due_ms, expires_ms;
    json_t *input; /* of the last inspection */
    bool running;
    unsigned open_handles;
    struct self_report report;
};

/* Call after trials_run(). */
void self_check_run(struct self_check *c, struct trials *trials, uint64_t now_ms);
/* After the loop has ended. */
void self_check_close(struct self_check *c);

#endif
