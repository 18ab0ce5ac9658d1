#ifndef PGQUORUM_CHANGE_LOG_H
#define PGQUORUM_CHANGE_LOG_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/primary_change.h"

/* The changes of primary that this node has seen. They are logged, and kept in a file of the Raft directory. They are
 * not replicated. */

struct change_log {
    struct work work; /* must be the first field */
    const struct port_work *port;
    const struct port_fs *fs;
    const struct port_clock *clock;
    struct log *log;
    struct change_watch watch;
    json_t *changes; /* an array, oldest first, as GET /changes returns it */
    struct buf text; /* being written */
    bool writing, unsaved;
};

/* Set port, fs, clock and log first. Blocks. A missing or damaged file gives an empty list. */
void change_log_open(struct change_log *c);
void change_log_close(struct change_log *c);
/* Call after each run of the agent. */
void change_log_run(struct change_log *c, struct agent *a);

#endif
