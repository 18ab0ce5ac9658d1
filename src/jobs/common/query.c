#include "query.h"

#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { ANSWER_MS = 60000 };

static bool await_answer(PGconn *conn)
{
    while (PQisBusy(conn)) {
        struct pollfd socket = {.fd = PQsocket(conn), .events = POLLIN};

        if (poll(&socket, 1, ANSWER_MS) == 0 || !PQconsumeInput(conn))
            return false;
    }
    return true;
}

PGresult *job_query(struct backup_job *job, PGconn *conn, const char *const *words, bool binary)
{
    PGresult *result = NULL;
    const char *error;
    int parameters = 0;

    if (conn == NULL)
        return NULL;
    while (words[1 + parameters] != NULL)
        parameters++;
    if (PQsendQueryParams(conn, words[0], parameters, NULL, words + 1, NULL, NULL, binary)) {
        while (await_answer(conn)) {
            PGresult *next = PQgetResult(conn);

            if (next == NULL)
                break;
            PQclear(result);
            result = next;
        }
    }
    if (PQresultStatus(result) == PGRES_TUPLES_OK || PQresultStatus(result) == PGRES_COMMAND_OK)
        return result;
    PQclear(result);
    error = PQerrorMessage(conn)[0] != '\0' ? PQerrorMessage(conn) : "PostgreSQL has not answered for a minute";
    job_fail(job, "%.*s", (int)strcspn(error, "\n"), error);
    return NULL;
}

PGconn *job_connect_first(struct backup_job *job, const json_t *logins, const char *database, const char *test_query,
                          bool *ret_busy)
{
    static const char *const refusals[] = {"pg_hba.conf", "authentication", "password", "permission denied",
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

const char *result_text(const PGresult *result, int row, int column)
{
    return row < PQntuples(result) ? PQgetvalue(result, row, column) : "";
}

uint64_t result_number(const PGresult *result, int row, int column)
{
    return strtoull(result_text(result, row, column), NULL, 10);
}

bool result_flag(const PGresult *result, int row, int column)
{
    return result_text(result, row, column)[0] == 't';
}

const char *number_parameter(uint64_t number, char ret[NUMBER_TEXT_LEN])
{
    snprintf(ret, NUMBER_TEXT_LEN, "%" PRIu64, number);
    return ret;
}
