/* A job's queries to a server that may stop answering. */
#ifndef PGQUORUM_BACKUP_QUERY_H
#define PGQUORUM_BACKUP_QUERY_H

#include "job.h"
#include "os/blocking_sql.h"

/* QUERY(job, conn, statement, parameters...). NULL with a message after an error, or a minute without an answer. If
 * `conn` is NULL, the message of the failed login stays. */
#define QUERY(job, conn, ...) job_query(job, conn, SQL_WORDS(__VA_ARGS__), false)
PGresult *job_query(struct backup_job *job, PGconn *conn, const char *const *words, bool binary);

/* Connects with the first of `logins` for which `test_query` works; `database` NULL is each login's own. NULL with a
 * message. *ret_busy is then set if a later attempt may work, because not every login was refused. */
PGconn *job_connect_first(struct backup_job *job, const json_t *logins, const char *database, const char *test_query,
                          bool *ret_busy);

#endif
