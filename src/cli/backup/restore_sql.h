/* The superuser's sessions of `restore find` and `restore table`. Their text is UTF-8. A function that returns NULL or
 * false has printed the error. */
#ifndef PGQUORUM_CLI_RESTORE_SQL_H
#define PGQUORUM_CLI_RESTORE_SQL_H

#include "cli/internal.h"
#include "os/blocking_sql.h"
#include "pgquorum/agent/procedures/procedure_data.h"

/* Call this before the next function. Root becomes the agent's user for good. */
bool restore_use_primary(const struct cli *cli, const struct cluster *c);
/* `database` NULL is the agent's. */
PGconn *restore_connect_primary(const struct cli *cli, const struct cluster *c, const char *database);
/* Connects to the database that `primary` is connected to. */
PGconn *restore_connect_copy(const struct cli *cli, const struct restore_data *copy, const PGconn *primary);
/* Runs pg_dump on that database of the copy, with an array of further options, and appends its output. */
bool restore_dump_copy(const struct cli *cli, const struct restore_data *copy, const PGconn *primary,
                       const json_t *more, struct buf *out);

/* RESTORE_QUERY(cli, conn, statement, parameters...). Without parameters, there may be several statements. */
#define RESTORE_QUERY(cli, conn, ...) restore_query(cli, conn, SQL_WORDS(__VA_ARGS__))
PGresult *restore_query(const struct cli *cli, PGconn *conn, const char *const *words);
bool restore_execute(const struct cli *cli, PGconn *conn, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void restore_print_error(const struct cli *cli, const PGconn *conn);

#define UNCONVERTED "(ENCODING 'SQL_ASCII')" /* an option of COPY */

/* Gives `visit` each row of the tables that the first column of `tables` names, in COPY's text format, until it returns
 * false. */
bool restore_read_rows(const struct cli *cli, PGconn *conn, const PGresult *tables, const char *columns,
                       bool (*visit)(void *ctx, const char *row, size_t len), void *ctx);
/* Whether the COPY that has just ended was complete. */
bool restore_copy_succeeded(const struct cli *cli, PGconn *conn);

#endif
