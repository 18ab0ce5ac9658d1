/* Follows the log of a running server, for read_errors.c and client_sampler.c. The log comes from the pipe of
 * start_log.c, or else from a file. */
#ifndef PGQUORUM_LOG_FOLLOW_H
#define PGQUORUM_LOG_FOLLOW_H

#include "agent/postgres/status/log_tail.h"

struct pg;

struct log_follow {
    struct log_position position; /* up to which the file was read */
    uint64_t due_ms;
    bool busy;
    bool has_pipe;       /* set by start_log.c ... */
    int searched_pid;    /* ... which has looked for the pipe of this postmaster */
    bool stderr_is_file; /* of a server that somebody else has started */
};

/* Takes the next piece of the log. */
void log_follow_take(struct pg *pg, const char *piece);
/* Call regularly. */
void log_follow_check(struct pg *pg);

#endif
