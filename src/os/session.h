#ifndef PGQUORUM_SESSION_H
#define PGQUORUM_SESSION_H

/* The settings of every database session that we or our programs open. They are sent in the startup packet,
 * which overrides postgresql.conf, ALTER SYSTEM, ALTER DATABASE and ALTER ROLE. */

#include "pgquorum/base/buf.h"

/* Each kind also gets the settings of the kinds before it. */
enum session_kind {
    SESSION_REPLICATION, /* physical replication protocol */
    SESSION_OPERATOR,    /* psql or pg_dump on a restored copy, which keep the database's search_path */
    SESSION_SQL,         /* SQL, as a role that need not be a superuser */
    SESSION_SUPERUSER,
};

enum { SESSION_OPTIONS_LEN = 1024 };

/* No conversion. Role names, database names, file names and shell commands are byte strings, and
 * need not be valid in the encoding of the database that the agent connects to. */
#define SESSION_ENCODING "SQL_ASCII"

/* The value of libpq's `options` for a server of this major version (0: unknown). `overrides` are
 * further "-c name=value" words that take precedence, or NULL. */
void session_options(enum session_kind kind, unsigned major, const char *overrides, char ret[SESSION_OPTIONS_LEN]);
/* The same for the programs that this process starts from now on. Not for a process that has threads. */
void session_export(enum session_kind kind, unsigned major, const char *overrides);
/* Appends a query that makes the settings which the options `sent` lack, if any. It trusts no search_path. */
void session_query(enum session_kind kind, unsigned major, const char *sent, struct buf *out);

/* ---- which database: an owner can drop or rename any of them ---- */

/* Work on the shared catalogs of an unknown server begins in this database. */
#define SESSION_ANY_DATABASE "template1"
/* The database to try next if `error`, in English, says that such a session could not enter its own; else NULL. */
const char *session_next_database(const char *error);
/* An expression for the database that the agent of a new cluster uses, its postgresql.database. */
#define SQL_AGENT_DATABASE                                                       \
    "(SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2" \
    " ORDER BY datname <> 'postgres', datistemplate, datname LIMIT 1)"

enum { SINGLE_USER_OPTIONS_MAX = 512 };

/* A run of the server in single-user mode, where no client can connect. */
struct single_user {
    const char *argv[SINGLE_USER_OPTIONS_MAX + 4];
    const char **database; /* in argv: SESSION_ANY_DATABASE, unless the caller changes it */
    struct buf input;      /* to be closed; `failed` if it does not fit */
};
/* `options` end with NULL, and are borrowed. Each line of `sql` is a transaction. It runs with the settings of a
 * session, and stays out of the log, since it may have passwords. NULL: there is no input. */
void single_user_build(const char *program, const char *const *options, unsigned major, const char *sql,
                       struct single_user *ret);

#endif
