/* A job's queries to a server that may stop answering. */
#ifndef PGQUORUM_BACKUP_QUERY_H
#define PGQUORUM_BACKUP_QUERY_H

#include "job.h"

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

/* QUERY(job, conn, statement, parameters...). NULL with a message after an error, or a minute without an answer. If
 * `conn` is NULL, the message of the failed login stays. */
#define QUERY(job, conn, ...) job_query(job, conn, (const char *[]){__VA_ARGS__, NULL}, false)
PGresult *job_query(struct backup_job *job, PGconn *conn, const char *const *words, bool binary);

/* Connects with the first of `logins` for which `test_query` works; `database` NULL is each login's own. NULL with a
 * message. *ret_busy is then set if a later attempt may work, because not every login was refused. */
PGconn *job_connect_first(struct backup_job *job, const json_t *logins, const char *database, const char *test_query,
                          bool *ret_busy);

/* Values of a result, which may be NULL. One that it lacks reads as "", 0 or false. */
const char *result_text(const PGresult *result, int row, int column);
uint64_t result_number(const PGresult *result, int row, int column);
bool result_flag(const PGresult *result, int row, int column);

/* A number as a parameter, valid until the end of the block. */
enum { NUMBER_TEXT_LEN = 24 };
#define NUMBER_TEXT(number) number_parameter(number, (char[NUMBER_TEXT_LEN]){0})
const char *number_parameter(uint64_t number, char ret[NUMBER_TEXT_LEN]);

#endif
