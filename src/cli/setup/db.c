/* Blocking SQL sessions for `init` and `database`. After the first error or a signal, later statements are skipped, so
 * callers need not check each one; see db.h. */
#include "db.h"

#include "account.h"
#include "cli/internal.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"

#include <assert.h>
#include <signal.h>
#include <string.h>
#include <sys/socket.h>

enum {
    SESSIONS_MAX = 8,
    MESSAGE_LEN = 4096,
};

/* ---- errors and signals ---- */

static volatile sig_atomic_t interrupted;
static volatile struct {
    const PGconn *conn;
    int socket;
} sessions[SESSIONS_MAX];

/* libpq goes on waiting after a signal, but not after its socket has been shut down. */
static void break_sessions(int signo)
{
    (void)signo;
    interrupted = true;
    for (size_t i = 0; i < SESSIONS_MAX; i++) {
        if (sessions[i].conn != NULL)
            shutdown(sessions[i].socket, SHUT_RDWR);
    }
}

void db_catch_signals(void)
{
    static const int signals[] = {SIGINT, SIGTERM, SIGHUP};
    const struct sigaction action = {.sa_handler = break_sessions, .sa_flags = (int)SA_RESETHAND};

    EACH_OF(signals, LENGTH_OF(signals), signo) {
        struct sigaction before;

        if (sigaction(*signo, NULL, &before) == 0 && before.sa_handler != SIG_IGN) /* as under nohup */
            sigaction(*signo, &action, NULL);
    }
}

bool db_failed(struct setup *s)
{
    if (interrupted && json_object_get(s->result, "error") == NULL)
        (void)setup_fail(s, SETUP_FAILED, "interrupted");
    return json_object_get(s->result, "error") != NULL;
}

void db_fail(struct setup *s, const char *fmt, ...)
{
    char text[MESSAGE_LEN];
    size_t len;

    FORMAT_ARGUMENTS(text, sizeof(text), fmt);
    len = strlen(text);
    while (len > 0 && text[len - 1] == '\n')
        len--;
    if (!db_failed(s))
        (void)setup_fail(s, SETUP_FAILED, "%.*s", (int)len, text);
}

void db_report(const struct db *db)
{
    db_fail(db->setup, "cannot %s: %s", db->purpose,
            db->conn != NULL ? SQL_ERROR(db->conn) : "the cluster has no primary now");
}

/* ---- connections ---- */

/* Connects as the agent's operating system user, because libpq reads files that the configuration names. */
PGconn *db_connect(const struct setup *s, struct login login)
{
    account_auto scope = {0};

    if (login.member == NULL || !account_enter(s, &scope))
        return NULL;
    return connect_as(s->cli->config, login);
}

static void ignore_notice(void *ctx, const char *message)
{
    (void)ctx;
    (void)message;
}

void db_attach(struct db *db, PGconn *conn)
{
    size_t unused = 0;

    db_close(db);
    db->conn = conn;
    if (PQstatus(conn) != CONNECTION_OK)
        return;
    PQsetNoticeProcessor(conn, ignore_notice, NULL);
    while (sessions[unused].conn != NULL) {
        unused++;
        assert(unused < SESSIONS_MAX);
    }
    sessions[unused].socket = PQsocket(conn);
    sessions[unused].conn = conn;
}

void db_stop_logging(struct db *db)
{
    DB_RUN(db, "SELECT set_config('log_statement', 'none', false),"
               " set_config('log_min_duration_statement', '-1', false),"
               " set_config('log_min_error_statement', 'panic', false)");
}

/* Commits wait for the synchronous standbys, unless the cluster has only one member. In strict mode that member would
 * wait forever, because the first standby needs the token that `init` prints later. */
void db_open_leader(struct db *db, const struct cluster *c, const char *database, const char *time_limit)
{
    struct login login = {.member = cluster_leader(c), .database = database, .time_limit = time_limit};

    db_attach(db, db_connect(db->setup, login));
    db_stop_logging(db);
    DB_RUN(db, "SELECT set_config('synchronous_commit', $1, false), set_config('client_encoding', 'UTF8', false)",
           c->api.members_nr == 1 ? "local" : "on");
}

void db_close(struct db *db)
{
    for (size_t i = 0; i < SESSIONS_MAX; i++) {
        if (sessions[i].conn == db->conn)
            sessions[i].conn = NULL;
    }
    PQfinish(db->conn);
    db->conn = NULL;
}

/* ---- statements ---- */

bool db_try_execute(struct db *db, const char *const *words)
{
    result_auto *statements = sql_try(db->conn, words);
    bool ok = result_ok(statements);

    for (int i = 0; ok && i < PQntuples(statements); i++) {
        result_auto *result = DB_TRY(db, PQgetvalue(statements, i, 0));

        ok = result_ok(result);
    }
    return ok;
}

PGresult *db_rows(struct db *db, const char *const *words)
{
    PGresult *result = db_failed(db->setup) ? NULL : sql_try(db->conn, words);

    if (result_ok(result))
        return result;
    db_report(db);
    PQclear(result);
    return NULL;
}

bool db_any(struct db *db, const char *const *words)
{
    result_auto *rows = db_rows(db, words);

    return PQntuples(rows) > 0;
}

void db_execute(struct db *db, const char *const *words)
{
    if (!db_failed(db->setup) && !db_try_execute(db, words))
        db_report(db);
}
