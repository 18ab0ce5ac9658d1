/* Blocking SQL, for jobs and subcommands; the agent's loop uses sqlrun.h. Every blocking login is made here, so that
 * none goes without the pinned settings of session.h by oversight. */
#ifndef PGQUORUM_OS_BLOCKING_SQL_H
#define PGQUORUM_OS_BLOCKING_SQL_H

#include "os/session.h"

#include <libpq-fe.h>
#include <stdbool.h>
#include <stdint.h>

/* A statement and its parameters, or libpq's keywords, each followed by its value. A value may be NULL. */
#define SQL_WORDS(...) ((const char *const[]){__VA_ARGS__, NULL})

/* ---- logins: the caller checks PQstatus ---- */

/* Logs in with the settings of `kind`. Those in the value of "options" override them. The keywords of `more`, which may
 * be NULL, replace those of `login`. If `major` is 0 (unknown), the newer settings are made just after the login. */
PGconn *sql_connect(enum session_kind kind, unsigned major, const char *const *login, const char *const *more);
/* Leaves the settings alone: for a session that is the user's own or must show the server's, and for what may be a
 * pooler, which refuses "options". With `expands`, the first "dbname" may be a connection string. */
PGconn *sql_connect_unpinned(const char *const *login, bool expands);
/* Makes the settings of `kind` in such a session, as far as its server, however old, knows them. */
void sql_pin(PGconn *conn, enum session_kind kind);
/* Asks for the server's state without a login. "dbname" may be a connection string. */
PGPing sql_ping(const char *const *login);

/* ---- statements ---- */

/* Runs one statement; the server refuses a text of several. NULL if the session is not open, whose error then stays. */
PGresult *sql_try(PGconn *conn, const char *const *words);
/* The same, but it gives up when the server has been silent for this long. The session then has no error message. */
PGresult *sql_try_within(PGconn *conn, const char *const *words, bool binary, int silence_ms);

/* The first line of the session's error; further lines may quote a row. Valid until the end of the block. */
enum { SQL_ERROR_LEN = 1024 };
#define SQL_ERROR(conn) sql_error(conn, (char[SQL_ERROR_LEN]){0})
const char *sql_error(const PGconn *conn, char ret[SQL_ERROR_LEN]);

/* A number as a parameter, valid until the end of the block. */
enum { NUMBER_TEXT_LEN = 24 };
#define NUMBER_TEXT(number) number_parameter(number, (char[NUMBER_TEXT_LEN]){0})
const char *number_parameter(uint64_t number, char ret[NUMBER_TEXT_LEN]);

/* ---- results, which may be NULL. A value that is lacking reads as "", 0 or false ---- */

bool result_ok(const PGresult *result);
const char *result_text(const PGresult *result, int row, int column);
uint64_t result_number(const PGresult *result, int row, int column);
bool result_flag(const PGresult *result, int row, int column);

static inline void scoped_result_clear(PGresult **result)
{
    PQclear(*result);
}

static inline void scoped_conn_finish(PGconn **conn)
{
    PQfinish(*conn);
}

#define result_auto __attribute__((cleanup(scoped_result_clear))) PGresult
#define conn_auto __attribute__((cleanup(scoped_conn_finish))) PGconn

#endif
