#ifndef PGQUORUM_OP_H
#define PGQUORUM_OP_H

#include "agent/postgres/io/child.h"
#include "agent/postgres/io/job.h"
#include "agent/postgres/io/sqlrun.h"
#include "pgquorum/buf.h"
#include "pgquorum/pgparse.h"
#include "pgquorum/postgres.h"

typedef void (*op_next)(struct pg *pg, int err);

struct op {
    bool running;
    bool ended; /* result is ready and will be delivered by the kick */
    struct pg_order order;
    struct pg_result result;
    int abort_err;
    op_next next; /* what the running step continues with; NULL between steps */
    struct child *child;
    struct job *job;
    struct job *done_job; /* in `next` of a job */
    struct sql *sql;
    bool sql_busy;
    int (*until)(struct pg *pg); /* 0 not yet, 1 reached, negative: -ERR_* */
    uint64_t poll_ms;            /* status queries this often while until is set */
    const PGresult *res;         /* in `next` of a query */
    struct buf output;           /* in `next` of a child: its output and errors */
    struct buf errors;
    void (*line)(struct pg *pg, bool is_error, const char *line);
    uv_timer_t timer, deadline;
    /* return addresses of the shared sequences */
    op_next after_start, after_stop, after_control, after_recover, after_copies, after_scan, after_reload;
    op_next after_repair, after_rewind_check, after_keep_wal, after_release_wal;
    bool start_standby, stop_immediate;
    int found_pid; /* LOOK */
    uint64_t found_ticks;
    unsigned arguments_nr; /* START: in text */
    unsigned method;       /* CLONE: which of the methods */
    uint64_t began_ms;
    uint64_t replayed_lsn; /* PROMOTE: so far */
    struct waldump_scan scan;
    struct history_position local;
    unsigned login; /* CHECK_DIVERGENCE: the login that is tried, ... */
    unsigned host;  /* ... and which of the upstream's hosts */
    struct waldump_record record;
    uint32_t leader_timeline;
    bool writing;   /* REWIND: the target is being changed */
    bool made_room; /* CLONE: the old data had to go before the copy was whole */
    bool wal_fits;  /* REWIND: the disk has room even if removed WAL segments stay allocated */
    int rewind_err;
    struct buf text;
};

int op_init(struct pg *pg);
int op_begin(struct pg *pg, const struct pg_order *order);
void op_cancel(struct pg *pg, int err);
/* Last step: the order is over with err; result.errmsg keeps what was set. */
void op_end(struct pg *pg, int err);
/* Same, with words. */
void op_fail(struct pg *pg, int err, const char *fmt, ...) __attribute__((format(printf, 3, 4)));
void op_close(struct pg *pg);
/* The next step of a stop, restart or promotion has so much time for itself, 0 no limit; unless the order says when all
 * must be done. */
void op_limit(struct pg *pg, uint64_t timeout_ms);
/* The steps. Each calls `next` once, later. */
void op_job(struct pg *pg, struct job *job, op_next next);
void op_child(struct pg *pg, const struct child_options *options, op_next next);
void op_sql_open(struct pg *pg, const struct sql_params *params, op_next next);
void op_sql_open_within(struct pg *pg, const struct sql_params *params, uint64_t timeout_ms, op_next next);
void op_sql_query(struct pg *pg, const char *text, uint64_t timeout_ms, op_next next);
void op_wait(struct pg *pg, uint64_t ms, op_next next);
void op_until(struct pg *pg, int (*until)(struct pg *pg), uint64_t poll_ms, op_next next);
void op_check_until(struct pg *pg); /* from the kick, when facts changed */
/* Run the command of a setting (pre_promote, before_stop, ...), words split, without further
 * arguments unless given. After timeout_ms (0: never) it is ended: ERR_TIMEOUT. False when none is configured. */
bool op_command(struct pg *pg, const char *command, const char *const *args,
                const char *const *extra, uint64_t timeout_ms, op_next next);

#endif
