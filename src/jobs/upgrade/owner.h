/* Runs what a table's owner has defined, such as the functions of an index, with that owner's settings and rights. Our
 * own sessions pin DateStyle and search_path (os/session.h), under which such a function may compute other keys. */
#ifndef PGQUORUM_UPGRADE_OWNER_H
#define PGQUORUM_UPGRADE_OWNER_H

#include "report.h"

#include <libpq-fe.h>

/* For the PL/pgSQL of owner_run(): a FROM clause that reads about `pages` pages, spread over the table. */
#define OWNER_SAMPLE(table, pages)                                                         \
    "format(' FROM ONLY %s TABLESAMPLE SYSTEM (%s) REPEATABLE (0)', " table "::regclass, " \
    "least(100, 100.0 * " pages " * current_setting('block_size')::int / (pg_relation_size(" table ") + 1)))"

/* A pinned session of the superuser that logs no parameters. NULL with a refusal. */
PGconn *owner_connect(struct report *r, const char *database);
/* The settings of `role`'s sessions in this database, as an array of "name=value", to be made in that order. The
 * search_path is always that of `owner`, whose rights the functions have. Both are OIDs. To be freed; NULL if the query
 * fails. */
char *owner_settings(PGconn *conn, const char *owner, const char *role);
/* The schemas that this search_path leaves out for a superuser, although one of `functions`, an array of OIDs, may
 * compute other keys without them. A list for SET, or ""; to be freed. NULL if the query fails. */
char *owner_left_out_schemas(PGconn *conn, const char *owner, const char *functions);
/* Makes such settings. The session must run nothing but REINDEX afterwards. */
void owner_apply(PGconn *conn, const char *settings);
/* Runs a block of PL/pgSQL with the rights that REINDEX gives the functions of `owner`, and rolls it back. The block
 * finds `given`, an array's literal, in the text[] of that name. It assigns the text `answer`, which this returns, to
 * be freed. NULL if the block fails or takes too long. */
char *owner_run(PGconn *conn, const char *owner, const char *block, const char *given);

#endif
