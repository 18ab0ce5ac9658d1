#ifndef PGQUORUM_SQLRUN_H
#define PGQUORUM_SQLRUN_H

#include "pgquorum/base/limits.h"
#include "session.h"

#include <libpq-fe.h>
#include <stdbool.h>
#include <uv.h>

/* One asynchronous libpq connection. Callbacks run on the loop, never inside the call that starts the work. */

enum { PG_PARAMS_MAX = 32 };

struct sql;
/* res: the last result of the query, borrowed, NULL for the opening and on errors. The callee may
 * sql_free() the connection in it. */
typedef void (*sql_cb)(void *ctx, int err, const PGresult *res);

struct sql_params { /* borrowed texts; a NULL value is left out */
    const char *keys[PG_PARAMS_MAX];
    const char *values[PG_PARAMS_MAX];
    char host_text[ADDR_LEN], port_text[PORT_LEN]; /* room for what two of the values point to */
    char options[SESSION_OPTIONS_LEN];             /* pinned settings; sql_start() requires them */
    unsigned n;
};
void sql_param(struct sql_params *p, const char *key, const char *value);

struct sql_request {
    const struct sql_params *params;
    uint64_t login_ms;
    const char *query; /* runs after the login; NULL none */
    uint64_t query_ms;
    sql_cb cb; /* called once: with the first error, or when all of this is done */
    void *ctx;
};

/* Replaces *sql, which may be NULL, by a new session. It resolves the host's name, logs in, and runs the query. The
 * session then stays open, also after an error, until the caller drops it. open_handles is counted up and down with the
 * libuv handles in use. Returns false, with *sql NULL and without a callback, if it cannot begin, as when out of
 * memory. */
bool sql_start(struct sql **sql, uv_loop_t *loop, unsigned *open_handles, struct sql_request request);
/* Run a query on an open, idle connection. After an error in the connection only sql_free is left.
 */
int sql_query(struct sql *sql, const char *text, uint64_t timeout_ms, sql_cb cb, void *ctx);
/* START_REPLICATION answers as soon as the server streams. This sends one message, ends the stream, and discards what
 * the server has sent. */
int sql_end_stream(struct sql *sql, const char *message, int len, uint64_t timeout_ms, sql_cb cb, void *ctx);
/* Called once when an idle connection breaks. */
void sql_on_lost(struct sql *sql, void (*cb)(void *ctx), void *ctx);
bool sql_usable(const struct sql *sql);
int sql_server_version(const struct sql *sql);
int sql_backend_pid(const struct sql *sql); /* process that serves the connection, 0 unknown */
/* Whether this process has lately opened a session with that backend and role. The role tells apart the backends of
 * different hosts. */
bool sql_opened_recently(int pid, const char *role);
/* The server refused with cannot_connect_now: it starts, stops or recovers. */
bool sql_refused_for_now(const struct sql *sql);
bool sql_server_full(const struct sql *sql); /* it refused with too_many_connections */
const char *sql_errmsg(const struct sql *sql);
PGconn *sql_conn(struct sql *sql);
/* Closes the connection. No callback is called afterwards. NULL is accepted. */
void sql_free(struct sql *sql);
void sql_drop(struct sql **sql); /* sql_free(), and sets it to NULL */

#endif
