/* pg_facts.starts: tells this agent's starts of PostgreSQL from all others, by the modification time of
 * postmaster.opts. Its contents would not do, since `pg_ctl restart` repeats our command line. */
#ifndef PGQUORUM_STARTS_H
#define PGQUORUM_STARTS_H

#include <stdbool.h>
#include <stdint.h>

struct pg;

struct start_watch {
    bool own_unread; /* the agent has started a server, and has not read that time since */
    bool reading;
    uint64_t due_ms; /* of the next read, while that server is starting */
};

/* That time in nanoseconds; 0 if there is no such file. It blocks, so call it in the thread pool. */
uint64_t start_time_read(const char *data_dir);
/* Takes what LOOK has read, or a start before it runs PostgreSQL. */
void starts_found(struct pg *pg, uint64_t time_ns);
/* The agent has just run PostgreSQL. */
void starts_own(struct pg *pg);
void starts_check(struct pg *pg);

#endif
