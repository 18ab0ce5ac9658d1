/* Keeps the history of the applications' errors (error_history.h) in a file, and merges those of the other members. */
#ifndef PGQUORUM_ERROR_STORE_H
#define PGQUORUM_ERROR_STORE_H

#include "os/fs.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/findings/error_history.h"

#include <uv.h>

struct error_store {
    uv_loop_t *loop;
    struct agent *agent;
    struct error_history *history; /* NULL on a witness */
    char path[PG_PATH_LEN];
    json_t *saved;
    uint64_t due_ms;
    bool saving;
    unsigned open_handles;
};

/* Set loop, agent and history first. Blocks. A missing or damaged file gives no history. */
void error_store_open(struct error_store *s, const char *directory);
/* Call at each turn of the loop. */
void error_store_run(struct error_store *s, uint64_t now_ms);

#endif
