/* Runs a program as a child process without blocking the event loop. Callbacks run on the loop, never inside the call
 * that starts the program. */
#ifndef PGQUORUM_CHILD_H
#define PGQUORUM_CHILD_H

#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"

#include <stdbool.h>
#include <uv.h>

enum { PG_ARGV_MAX = 128, PG_OUTPUT_MAX = 1 << 20 };

struct child_options {
    const char *const *argv;  /* NULL-terminated, needed during child_start only */
    const char *passfile;     /* PGPASSFILE; NULL none */
    const char *const *extra; /* further "KEY=value", NULL-terminated; NULL none */
    const char *cwd;
    const char *input;   /* text for its stdin, less than a pipe holds (64 kB); NULL: none */
    bool c_locale;       /* LC_ALL=C: the output is parsed */
    bool own_login;      /* without the variables of libpq_environment.h */
    bool inherit;        /* no pipes: output goes to our stderr */
    bool capable;        /* a user's script: it gets the agent's capabilities */
    uint64_t timeout_ms; /* 0 none */
    /* Each line as it comes instead of collecting it; stdout and stderr. NULL: collect. */
    void (*line)(void *ctx, bool is_error, const char *line);
};
struct child_result {
    int err; /* 0: ended with status 0; ERR_CHILD, ERR_TIMEOUT, ERR_CANCELED */
    int status, signal;
    const char *output, *errors; /* collected text, bounded; errors keeps its end */
    char errmsg[ERRMSG_LEN];
};
struct child;
typedef void (*child_cb)(void *ctx, const struct child_result *result);
/* Start a program in its own process group. ERR_CHILD with errmsg when it cannot be started. */
int child_start(uv_loop_t *loop, unsigned *open_handles, const struct child_options *options, child_cb cb, void *ctx,
                struct child **ret, char *errmsg);
/* SIGTERM to its group, SIGKILL two seconds later; the callback comes when it has ended. */
void child_cancel(struct child *child);
/* SIGKILL to its group now. */
void child_kill(struct child *child);
int child_pid(const struct child *child);
/* No callback any more; the program goes on alone. */
void child_detach(struct child *child);
/* Kills *child without a callback, and sets it to NULL. It may be NULL already. */
void child_abandon(struct child **child);
/* Delivers what is in the pipe now, without waiting. For a timer that gives the pipe up: after a stall, the loop runs
 * its timers before it polls. */
void child_read_pending(uv_pipe_t *pipe, uv_alloc_cb alloc, uv_read_cb deliver);
/* Environment for a program: ours without our own and foreign secrets, plus extra. Free with
 * free(): one block. NULL when out of memory. */
char **child_environ(const char *const *extra, bool c_locale, bool postmaster);
/* Appends `count` words, each ended by its NUL, to the first `n` arguments, then NULL. Returns the new number. */
unsigned argv_append(const char *argv[PG_ARGV_MAX], unsigned n, const struct buf *words, unsigned count);
/* Mark every descriptor from 3 on as not inherited. */
void child_close_fds(void);

#endif
