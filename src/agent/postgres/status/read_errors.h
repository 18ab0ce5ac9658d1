/* Detects unreadable disk blocks: finds read errors in PostgreSQL's log, and confirms them by reading the blocks. */
#ifndef PGQUORUM_READ_ERRORS_H
#define PGQUORUM_READ_ERRORS_H

#include "pgquorum/pgdata/server_log.h"

struct pg;

struct read_errors {
    struct logged_blocks suspect; /* not read again yet; file "" none */
    uint64_t due_ms;
    bool busy;
};

/* Takes a piece of the server's log. */
void read_errors_search(struct pg *pg, const char *log);
/* Call regularly. */
void read_errors_check(struct pg *pg);

#endif
