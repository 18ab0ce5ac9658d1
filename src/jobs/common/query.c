#include "query.h"

#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

enum { ANSWER_MS = 60000 };

PGresult *job_query(struct backup_job *job, PGconn *conn, const char *const *words, bool binary)
{
    PGresult *result;

    if (conn == NULL)
        return NULL;
    result = sql_try_within(conn, words, binary, ANSWER_MS);
    if (result_ok(result))
        return result;
    PQclear(result);
    job_fail(job, "%s", PQerrorMessage(conn)[0] != '\0' ? SQL_ERROR(conn) : "PostgreSQL has not answered for a minute");
    return NULL;
}

PGconn *job_connect_first(struct backup_job *job, const json_t *logins, const char *database, const char *test_query,
                          bool *ret_busy)
{
    static const char *const refusals[] = {"pg_hba.conf",   "authentication", "password", "permission denied",
                                           "not permitted", "does not exist", NULL};

    EACH_ITEM(logins, login) {
        PGconn *conn = job_connect_to(job, login, database);
        result_auto *res = QUERY(job, conn, test_query);

        if (res != NULL)
            return conn;
        if (!contains_any(job->repository.errmsg, refusals))
            *ret_busy = true;
        PQfinish(conn);
    }
    return NULL;
}
