/* Keeps the agent's copy of pg_control current, by running pg_controldata while SQL cannot give the answer. */
#ifndef PGQUORUM_CONTROL_H
#define PGQUORUM_CONTROL_H

#include "os/child.h"
#include "pgquorum/pgdata/pgparse.h"

struct pg;

struct control_watch {
    struct child *child;
    bool again;
    uint64_t limits_ms; /* when a paused standby's limits were looked at last */
    uv_timer_t timer;
    uint64_t senders;    /* during a stop: how far the walsenders are, ... */
    uint64_t senders_ms; /* ... and since when */
};

/* Whether the pg_control at `path` shows a clean shutdown. It blocks, so call it in the thread pool. */
bool control_shut_down(const char *path);
void control_set(struct pg *pg, const struct controldata *data);
/* The file has changed, and nothing of it is known until the next read. */
void control_forget(struct pg *pg);
/* The latest checkpoint of the running server. */
void control_set_checkpoint(struct pg *pg, uint32_t timeline, uint64_t redo_lsn);
void control_server_started(struct pg *pg);
/* Read pg_control in the background. */
void control_refresh(struct pg *pg);
/* The server has ended. pg_control is read again, but not at once: starting a program holds up the loop, and a new
 * primary may be waiting for this node. */
void control_server_gone(struct pg *pg, bool read_by_order);
/* Reads pg_control in a second, unless the server is up then. During a stop that repeats, since the file may show
 * "shut down" long before the server exits, while WAL is archived. */
void control_read_later(struct pg *pg);
/* Called after each status query. Sets facts.limits_short if replay has paused because the primary has raised a limit
 * such as max_connections. */
void limits_check(struct pg *pg);
void control_close(struct pg *pg);

#endif
