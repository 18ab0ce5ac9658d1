#include "blocking_sql.h"

#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"

#include <assert.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    KEYWORDS_MAX = 128,
    TEXT_MAX = 1 << 20,
};

/* ---- logins ---- */

/* Of a repeated keyword, libpq takes the last value. */
struct keywords {
    const char *keys[KEYWORDS_MAX + 1], *values[KEYWORDS_MAX + 1];
    unsigned nr;
    const char *options;
};

static void add_keywords(struct keywords *k, const char *const *words)
{
    for (; words != NULL && words[0] != NULL; words += 2) {
        assert(k->nr < KEYWORDS_MAX);
        k->keys[k->nr] = words[0];
        k->values[k->nr] = words[1];
        k->nr++;
        if (strcmp(words[0], "options") == 0 && words[1] != NULL)
            k->options = words[1];
    }
}

/* Makes the settings that the startup packet's options, `sent`, have not made. If the query fails, the caller's next
 * one shows why. */
static void pin_the_rest(PGconn *conn, enum session_kind kind, const char *sent)
{
    buf_auto sql = {.max = TEXT_MAX};

    session_query(kind, (unsigned)PQserverVersion(conn) / 10000, sent, &sql);
    if (sql.len > 0)
        PQclear(sql_try(conn, SQL_WORDS(buf_cstr(&sql))));
}

PGconn *sql_connect(enum session_kind kind, unsigned major, const char *const *login, const char *const *more)
{
    struct keywords k = {.options = ""};
    buf_auto options = {.max = TEXT_MAX};
    char pins[SESSION_OPTIONS_LEN];
    PGconn *conn;

    /* A statement may take hours, so keepalives must end the wait for a host that is gone. PGCLIENTENCODING would
     * override the encoding in the options. */
    add_keywords(&k, SQL_WORDS("connect_timeout", "10", "keepalives_idle", "5", "keepalives_interval", "5",
                               "client_encoding", SESSION_ENCODING));
    add_keywords(&k, login);
    add_keywords(&k, more);
    session_options(kind, major, NULL, pins);
    buf_printf(&options, "%s %s", pins, k.options);
    add_keywords(&k, SQL_WORDS("options", buf_cstr(&options)));
    conn = options.failed ? NULL : PQconnectdbParams(k.keys, k.values, 0);
    if (kind != SESSION_REPLICATION) /* it runs no SQL */
        pin_the_rest(conn, kind, buf_cstr(&options));
    return conn;
}

PGconn *sql_connect_unpinned(const char *const *login, bool expands)
{
    struct keywords k = {0};

    add_keywords(&k, login);
    return PQconnectdbParams(k.keys, k.values, expands);
}

void sql_pin(PGconn *conn, enum session_kind kind)
{
    pin_the_rest(conn, kind, "");
}

PGPing sql_ping(const char *const *login)
{
    struct keywords k = {0};

    add_keywords(&k, login);
    return PQpingParams(k.keys, k.values, true);
}

/* ---- statements ---- */

static int count_parameters(const char *const *words)
{
    int count = 0;

    while (words[1 + count] != NULL)
        count++;
    return count;
}

PGresult *sql_try(PGconn *conn, const char *const *words)
{
    if (PQstatus(conn) != CONNECTION_OK)
        return NULL;
    return PQexecParams(conn, words[0], count_parameters(words), NULL, words + 1, NULL, NULL, 0);
}

static bool await_answer(PGconn *conn, int silence_ms)
{
    while (PQisBusy(conn)) {
        struct pollfd socket = {.fd = PQsocket(conn), .events = POLLIN};

        if (poll(&socket, 1, silence_ms) == 0 || !PQconsumeInput(conn))
            return false;
    }
    return true;
}

PGresult *sql_try_within(PGconn *conn, const char *const *words, bool binary, int silence_ms)
{
    PGresult *result = NULL;

    if (!PQsendQueryParams(conn, words[0], count_parameters(words), NULL, words + 1, NULL, NULL, binary))
        return NULL;
    while (await_answer(conn, silence_ms)) {
        PGresult *next = PQgetResult(conn);

        if (next == NULL)
            break;
        PQclear(result);
        result = next;
    }
    return result;
}

const char *sql_error(const PGconn *conn, char ret[SQL_ERROR_LEN])
{
    const char *text = PQerrorMessage(conn);

    snprintf(ret, SQL_ERROR_LEN, "%.*s", (int)strcspn(text, "\n"), text);
    return ret;
}

const char *number_parameter(uint64_t number, char ret[NUMBER_TEXT_LEN])
{
    snprintf(ret, NUMBER_TEXT_LEN, "%" PRIu64, number);
    return ret;
}

/* ---- results ---- */

bool result_ok(const PGresult *result)
{
    return PQresultStatus(result) == PGRES_TUPLES_OK || PQresultStatus(result) == PGRES_COMMAND_OK;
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
