/* The SQL sessions of `init` and `database`.
 *
 * The first error is recorded with setup_fail. After that, DB_ROWS, DB_ANY and DB_EXECUTE run nothing in any session,
 * so a sequence of statements needs one check of db_failed at its end. */
#ifndef PGQUORUM_CLI_SETUP_DB_H
#define PGQUORUM_CLI_SETUP_DB_H

#include "cli/client/login.h"
#include "cli/setup/setup.h"

struct db {
    struct setup *setup;
    const char *purpose; /* an error begins with "cannot " and this */
    PGconn *conn;
};

/* connect_as() with the login's `member`. NULL if there is none. */
PGconn *db_connect(const struct setup *s, struct login login);
/* Takes a connection, which may have failed, in place of the former one. */
void db_attach(struct db *db, PGconn *conn);
/* A superuser's session for changes on the leader. `time_limit` is that of a statement. */
#define DB_TIME_LIMIT "2min"
void db_open_leader(struct db *db, const struct cluster *c, const char *database, const char *time_limit);
/* A slow or failed CREATE ROLE must not bring its verifier into the log. Needs a superuser. */
void db_stop_logging(struct db *db);
void db_close(struct db *db);
#define db_auto __attribute__((cleanup(db_close))) struct db

bool db_failed(struct setup *s);
/* Records an error, unless there is one already. */
void db_fail(struct setup *s, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* The same for the session's last error. */
void db_report(const struct db *db);
/* From now on Ctrl-C, SIGTERM and SIGHUP break all open sessions and count as an error, so that the command can clean
 * up. A second signal of that kind ends the process. */
void db_catch_signals(void);

/* Each takes one statement and its parameters. DB_ROWS returns NULL after an error. */
#define DB_ROWS(db, ...) db_rows(db, SQL_WORDS(__VA_ARGS__))
#define DB_RUN(db, ...) PQclear(DB_ROWS(db, __VA_ARGS__))
/* Whether the query returns a row. */
#define DB_ANY(db, ...) db_any(db, SQL_WORDS(__VA_ARGS__))
/* Runs the statements that the query returns. So the server quotes the names. */
#define DB_EXECUTE(db, ...) db_execute(db, SQL_WORDS(__VA_ARGS__))
/* These two run also after an error, and record none. */
#define DB_TRY(db, ...) sql_try((db)->conn, SQL_WORDS(__VA_ARGS__))
#define DB_TRY_EXECUTE(db, ...) db_try_execute(db, SQL_WORDS(__VA_ARGS__))

PGresult *db_rows(struct db *db, const char *const *words);
bool db_any(struct db *db, const char *const *words);
void db_execute(struct db *db, const char *const *words);
bool db_try_execute(struct db *db, const char *const *words);

#endif
