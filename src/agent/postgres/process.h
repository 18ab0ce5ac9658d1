/* Starts or adopts the postmaster, signals or kills it, and notices when it exits. */
#ifndef PGQUORUM_PROCESS_H
#define PGQUORUM_PROCESS_H

#include "pgquorum/agent/postgres.h"

#include <stdbool.h>
#include <uv.h>

struct pg;

enum { SPARE_FDS = 12 };

struct process {
    int spare_fds[SPARE_FDS]; /* held while a server runs, so that it can always be killed and its WAL read */
    unsigned spare_nr;
    int pid; /* 0 none */
    uint64_t start_ticks;
    int pidfd;
    uv_poll_t *poll;
    uv_process_t *child; /* started by us: libuv reaps it */
    bool ordered;        /* the agent has asked the server to stop */
    bool exited_ok;      /* it has ended with status 0 */
    bool shut_down;      /* it has ended with a clean shutdown that was not ordered */
    int survivors;       /* its processes that outlived the last kill; logged when the number changes */
    uv_timer_t again;    /* checks again whether they are gone */
};
void pg_run_move(struct pg *pg, enum pg_run next);
int process_start(struct pg *pg, const char *const *argv, char *errmsg);
/* Takes over a server that was found running. Returns ERR_NOTFOUND if it has exited meanwhile. */
int process_adopt(struct pg *pg, int pid, uint64_t start_ticks, char *errmsg);
/* The server has answered, so its executable is final. */
void process_server_up(struct pg *pg);
void process_signal(struct pg *pg, int sig);
void process_fence(struct pg *pg);
void process_close(struct pg *pg);
enum { KILL_ROUNDS = 50 }; /* for guard_kill_postgres(); a process that survives them all is taken to hang */

#endif
