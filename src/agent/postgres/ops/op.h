#ifndef PGQUORUM_OP_H
#define PGQUORUM_OP_H

#include "agent/postgres/io/files.h"
#include "os/child.h"
#include "os/job.h"
#include "os/sqlrun.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/buf.h"

#include <stddef.h>

/* Runs one operation at a time, as a chain of steps.
 *
 * A step starts one asynchronous thing and names the function that continues. After a cancellation, a timeout or a
 * failure, that function is called all the same, with the error.
 *
 * An operation, and each sequence of steps that it calls (seq_start(), seq_stop() ...), has a frame on a stack. The
 * frame holds the state, which is private to one file and zeroed on entry, and the caller's continuation. */

typedef void (*op_next)(struct pg *pg, int err);
/* An entry of a list for op_steps(). It calls `next` once, now or later, unless it ends the list in another way. */
typedef void (*op_step)(struct pg *pg, op_next next);

enum { OP_DEPTH_MAX = 6, OP_STATE_MAX = 8192 };

struct sequence {
    void (*close)(void *state); /* frees what the state owns; may be NULL */
};

/* Declares the state of this file's steps: `sequence` is for op_enter(), and self(pg) returns the state. */
#define OP_STATE(type, close_state)                           \
    static const struct sequence sequence = {close_state};    \
    static inline __typeof__(type) *self(const struct pg *pg) \
    {                                                         \
        return op_state(pg, &sequence);                       \
    }                                                         \
    _Static_assert(sizeof(type) <= OP_STATE_MAX, "the state must fit in a frame")

struct op_frame {
    const struct sequence *sequence; /* NULL: no state */
    op_next after;
    const op_step *steps;                                    /* what is left of its list, ... */
    op_next steps_end;                                       /* ... and what follows that */
    _Alignas(max_align_t) unsigned char state[OP_STATE_MAX]; /* not allocated, so that a stop needs no memory */
};

struct op_runner {
    bool window_stalled; /* a base backup has stalled under our limit of its TCP window, so later ones go without */
    /* the operation */
    bool running;
    bool ended; /* the result waits for delivery */
    struct pg_order order;
    struct pg_result result;
    int abort_err; /* it was cancelled or has timed out */
    uint64_t began_ms;
    uv_timer_t deadline;
    unsigned depth;
    struct op_frame frames[OP_DEPTH_MAX];
    /* the running step */
    op_next next; /* NULL between steps */
    struct child *child;
    void (*line)(struct pg *pg, bool is_error, const char *line);
    struct job *job;
    struct sql *sql; /* stays open between steps */
    bool sql_busy;
    int (*until)(struct pg *pg); /* 0 not yet, 1 reached, negative: -ERR_* */
    uint64_t poll_ms;            /* interval of status queries while `until` is set */
    uv_timer_t timer;
    /* what the step has produced, for `next` */
    struct job *done_job;
    const PGresult *res;
    struct buf output, errors;
};

void op_init(struct pg *pg);
/* Begins an operation; none may be running. The caller takes the first step. A timeout_ms of 0 means no limit, and a
 * deadline in `order` overrides it. */
void op_begin(struct pg *pg, const struct pg_order *order, uint64_t timeout_ms);
void op_cancel(struct pg *pg, int err);
/* Ends the operation from any depth. The first message in result.errmsg is kept. */
void op_end(struct pg *pg, int err);
void op_fail(struct pg *pg, int err, const char *fmt, ...) __attribute__((format(printf, 3, 4)));
/* The result goes to the agent now, and the next operation may begin. */
void op_delivered(struct pg *pg);
/* A new limit for a stop, restart or promotion, counted from now; 0 none. The order's deadline overrides it. */
void op_limit(struct pg *pg, uint64_t timeout_ms);
/* If the line is a progress report of pg_basebackup or pg_rewind, publishes it and returns true. */
bool op_progress(struct pg *pg, const char *line);
void op_progress_unknown(struct pg *pg);
void op_close(struct pg *pg);
/* After op_close(), once no task runs: a task may use a frame's memory. */
void op_free(struct pg *pg);

/* Pushes a frame and returns its state. An operation's own frame has `after` = op_end. */
void *op_enter(struct pg *pg, const struct sequence *sequence, op_next after);
/* The state of the innermost frame, which must belong to `sequence`. */
void *op_state(const struct pg *pg, const struct sequence *sequence);
/* Pops the innermost frame and continues with its `after`. Without a frame, ends the operation. */
void op_return(struct pg *pg, int err);
bool op_return_if_error(struct pg *pg, int err);

/* Runs a static, NULL-terminated list in the innermost frame, in place of any earlier list there. `end` gets the first
 * error, or 0 after the last step. A step can read what the one before it has produced. */
void op_steps(struct pg *pg, const op_step *steps, op_next end);
/* The `next` of each step in a list, for a step that has a callback of its own. */
void op_continue(struct pg *pg, int err);

/* The steps. Each calls `next` once, later. */
void op_job(struct pg *pg, struct job *job, op_next next);
void op_files(struct pg *pg, struct files *files, op_next next);
void op_child(struct pg *pg, const struct child_options *options, op_next next);
/* Passes each line of the output to `line` instead of collecting it. */
typedef void (*op_line)(struct pg *pg, bool is_error, const char *line);
void op_child_lines(struct pg *pg, const struct child_options *options, op_line line, op_next next);
void op_sql_open(struct pg *pg, const struct sql_params *params, op_next next);
void op_sql_open_within(struct pg *pg, const struct sql_params *params, uint64_t timeout_ms, op_next next);
void op_sql_query(struct pg *pg, const char *text, uint64_t timeout_ms, op_next next);
void op_sql_close(struct pg *pg); /* no step: returns at once */
void op_wait(struct pg *pg, uint64_t ms, op_next next);
void op_until(struct pg *pg, int (*until)(struct pg *pg), uint64_t poll_ms, op_next next);
void op_check_until(struct pg *pg); /* from the kick, when facts changed */
/* Runs the command of a setting such as pre_promote or before_stop. The command is split into words, and any `args` are
 * appended. After timeout_ms (0: never) it is ended with ERR_TIMEOUT. False if none is configured. */
bool op_command(struct pg *pg, const char *command, const char *const *args, const char *const *extra,
                uint64_t timeout_ms, op_line line, op_next next);

#endif
