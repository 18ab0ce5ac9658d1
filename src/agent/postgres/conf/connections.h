/* Builds the libpq parameters, the connection strings and the password file for the local server and its upstream. */
#ifndef PGQUORUM_CONNECTIONS_H
#define PGQUORUM_CONNECTIONS_H

#include "agent/postgres/io/files.h"
#include "os/sqlrun.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/config/config.h"

#define TRIAL_APPLICATION "pgquorum trial" /* application_name of a member's regular self-tests (trials.def) */

/* Writes the connection string with which `role` (replication or rewind) logs in to the upstream. */
void settings_conninfo(struct pg *pg, const struct config_role *role, const struct pg_upstream *up, bool for_receiver,
                       struct buf *out);
/* The string for pg_basebackup or pg_rewind. It leads to the upstream that the agent has named for the running
 * operation (pg->op.order), and fixes the session's settings (session.h). */
void settings_program_conninfo(struct pg *pg, const struct config_role *role, enum session_kind kind, struct buf *out);
/* The environment for a program that gets such a string. It names a service file with the passwords of the client keys.
 * NULL if there are no such passwords; the operator's own service file then applies. */
const char *const *settings_service(struct pg *pg);
const struct config_role *settings_rewind_role(const struct pg *pg);
/* A superuser connection to the local server. `options` override the pinned settings (session.h); NULL none. */
void settings_local_params(struct pg *pg, struct sql_params *params, const char *application_name, const char *options);
/* A replication connection to the local server. */
void settings_local_replication_params(struct pg *pg, struct sql_params *params);
/* The parameters for host number `n` of the running operation's upstream, which may have several hosts. False if there
 * is no such host. The replication role gets a replication connection. */
bool settings_upstream_params(struct pg *pg, const struct config_role *role, unsigned n, struct sql_params *params);
/* The same for the server `up`. */
bool settings_server_params(struct pg *pg, const struct pg_upstream *up, const struct config_role *role, unsigned n,
                            struct sql_params *params);
/* Local superuser connection as text without password. */
void settings_local_conninfo(struct pg *pg, struct buf *out);
/* The password file for connections to `up` and to the local server. */
void settings_add_pgpass(struct pg *pg, const struct pg_upstream *up, struct files *files);

/* One query to the local server, over a connection of its own. */
struct local_query {
    const char *text; /* borrowed until the callback */
    uint64_t timeout_ms;
    sql_cb cb; /* called once, also if no connection can be opened; it calls local_query_close() */
    void *ctx;
    struct sql *sql; /* NULL: none runs */
};
/* False, without a callback, when out of memory. */
bool local_query_run(struct pg *pg, struct local_query *query, const char *application_name, const char *options);
void local_query_close(struct local_query *query);

#endif
