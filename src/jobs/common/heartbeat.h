/* A job that prints nothing counts as stuck, but a program that it runs may work silently for long. */
#ifndef PGQUORUM_JOBS_HEARTBEAT_H
#define PGQUORUM_JOBS_HEARTBEAT_H

#include <sys/types.h>

/* Starts a process that calls `beat` now and then, as long as our descendants read or write. */
pid_t heartbeat_start(void (*beat)(void *ctx), void *ctx);
void heartbeat_stop(pid_t pid);

#endif
