#ifndef PGQUORUM_INIT_H
#define PGQUORUM_INIT_H

#include <stdbool.h>

/* The agent's exit code in a container once its member was removed. */
enum { EXIT_REMOVED = 6 };

/* As process 1 of a container: go on in a child, and be an init for it, which passes signals on to it, collects processes
 * that nobody else does, and ends as it ends. Returns in the child, and at once in any other process. Before threads. */
void init_run(void);
/* Keeps signals pending until init_supervise(). Process 1 would lose them. */
void init_defer_signals(void);

enum init_parent { INIT_NONE, /* with any other, PostgreSQL cannot outlive the container */
                   INIT_RUN,
                   INIT_SUPERVISE,
                   INIT_SUPERVISE_AGAIN }; /* the agent is not the container's first */
enum init_parent init_parent(void);
/* Like init_run() in any process; with INIT_SUPERVISE it starts another child whenever one ends, until a stop.
 * Returns true in each child. The end of a child sets *code to its exit code, or to 128 plus the signal. */
bool init_supervise(enum init_parent parent, int *code);

#endif
