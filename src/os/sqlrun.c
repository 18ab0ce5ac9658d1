/* One libpq connection without blocking.
 *
 * Happy path: sql_open resolves the host's name in the thread pool (libpq itself would block),
 * hands the addresses to PQconnectStart and follows PQconnectPoll; sql_query sends and collects.
 * Failures: every step runs under one deadline; whatever fails ends the step's callback with an
 * error and leaves a connection that can only be freed. libpq may close its socket and get the same
 * number again for a new one, so the poll handle is stopped before each PQconnectPoll and set up
 * anew. */

#include "sqlrun.h"
#include "pgquorum/base/address.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"

#include <assert.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { ADDRESSES_MAX = 8,
       RECENT_SESSIONS = 64 };

enum sql_state {
    SQL_NEW,
    SQL_RESOLVING,
    SQL_CONNECTING,
    SQL_READY,
    SQL_RUNNING,
    SQL_STREAMING, /* nothing is read until sql_end_stream */
    SQL_BROKEN, /* only sql_free is left */
};

struct sql {
    uv_loop_t *loop;
    unsigned *open_handles;
    enum sql_state state;
    PGconn *conn;
    PGresult *result;
    uv_poll_t *poll;
    int poll_fd;
    uv_timer_t *deadline;
    uv_getaddrinfo_t *resolving;
    char *keys[PG_PARAMS_MAX + 1], *values[PG_PARAMS_MAX + 1];
    unsigned params_nr;
    sql_cb cb;
    void *ctx;
    struct { /* the query that follows the login */
        char *text;
        uint64_t timeout_ms;
        sql_cb cb;
        void *ctx;
    } first;
    void (*lost)(void *ctx);
    void *lost_ctx;
    bool refused_for_now, server_full;
    char errmsg[ERRMSG_LEN];
};

/* The sessions that this process has opened last, as a ring. Only the event loop uses it. */
static struct {
    int pid;
    char role[NAME_LEN];
} recent[RECENT_SESSIONS];
static unsigned recent_next;

static void remember_session(const PGconn *conn)
{
    recent[recent_next].pid = PQbackendPID(conn);
    snprintf(recent[recent_next].role, NAME_LEN, "%s", PQuser(conn));
    recent_next = (recent_next + 1) % RECENT_SESSIONS;
}

bool sql_opened_recently(int pid, const char *role)
{
    return ANY_OF(recent, RECENT_SESSIONS, session, session->pid == pid && strcmp(session->role, role) == 0);
}

void sql_param(struct sql_params *p, const char *key, const char *value)
{
    if (value == NULL)
        return;
    assert(p->n < PG_PARAMS_MAX - 2);
    p->keys[p->n] = key;
    p->values[p->n++] = value;
}

static void handle_closed_cb(uv_handle_t *handle)
{
    unsigned *open_handles = handle->data;

    (*open_handles)--;
    free(handle);
}

static void handle_close(struct sql *sql, uv_handle_t *handle)
{
    handle->data = sql->open_handles;
    uv_close(handle, handle_closed_cb);
}

static struct sql *sql_new(uv_loop_t *loop, unsigned *open_handles)
{
    struct sql *sql = calloc(1, sizeof(*sql));

    if (sql == NULL)
        return NULL;
    sql->loop = loop;
    sql->open_handles = open_handles;
    sql->poll_fd = -1;
    sql->deadline = malloc(sizeof(*sql->deadline));
    if (sql->deadline == NULL) {
        free(sql);
        return NULL;
    }
    uv_timer_init(loop, sql->deadline);
    sql->deadline->data = sql;
    (*open_handles)++;
    return sql;
}

static void params_free(struct sql *sql)
{
    for (unsigned i = 0; i < sql->params_nr; i++) {
        free(sql->keys[i]);
        if (sql->values[i] != NULL) {
            explicit_bzero(sql->values[i], strlen(sql->values[i])); /* may be a password */
            free(sql->values[i]);
        }
        sql->keys[i] = sql->values[i] = NULL;
    }
    sql->params_nr = 0;
}

static void poll_close(struct sql *sql)
{
    if (sql->poll == NULL)
        return;
    handle_close(sql, (uv_handle_t *)sql->poll);
    sql->poll = NULL;
    sql->poll_fd = -1;
}

static void resolving_abandon(struct sql *sql)
{
    if (sql->resolving == NULL)
        return;
    sql->resolving->data = NULL;
    (void)uv_cancel((uv_req_t *)sql->resolving);
    sql->resolving = NULL;
}

void sql_free(struct sql *sql)
{
    if (sql == NULL)
        return;
    resolving_abandon(sql);
    poll_close(sql); /* before PQfinish: the handle watches its socket */
    handle_close(sql, (uv_handle_t *)sql->deadline);
    PQclear(sql->result);
    PQfinish(sql->conn);
    params_free(sql);
    free(sql->first.text);
    free(sql);
}

void sql_drop(struct sql **sql)
{
    sql_free(*sql);
    *sql = NULL;
}

/* The one way out of a step. The callback may free the connection. */
static void step_end(struct sql *sql, int err)
{
    sql_cb cb = sql->cb;
    PGresult *result = sql->result;

    assert(cb != NULL);
    uv_timer_stop(sql->deadline);
    utf8_sanitize(sql->errmsg, strlen(sql->errmsg)); /* it is in the server's encoding, and goes into JSON */
    sql->cb = NULL;
    sql->result = NULL;
    if (err == ERR_CONN || err == ERR_TIMEOUT) {
        poll_close(sql);
        sql->state = SQL_BROKEN;
    }
    cb(sql->ctx, err, err == 0 ? result : NULL);
    PQclear(result);
}

static void connection_failed(struct sql *sql)
{
    const char *text = sql->conn == NULL ? "out of memory" : PQerrorMessage(sql->conn);

    /* 57P03 cannot_connect_now; other texts may be in the server's language */
    sql->refused_for_now = strstr(text, "57P03") != NULL;
    sql->server_full = strstr(text, "53300: ") != NULL;
    errmsg_set(sql->errmsg, "%s", text);
    for (size_t n = strlen(sql->errmsg); n > 0 && sql->errmsg[n - 1] == '\n'; n--)
        sql->errmsg[n - 1] = '\0';
    step_end(sql, ERR_CONN);
}

static void poll_cb(uv_poll_t *handle, int status, int events);

/* Watch the connection's socket, whichever it is now. */
static int poll_watch(struct sql *sql, int events)
{
    int fd = PQsocket(sql->conn);

    if (fd < 0)
        return ERR_CONN;
    if (sql->poll != NULL && sql->poll_fd != fd)
        poll_close(sql);
    if (sql->poll == NULL) {
        uv_poll_t *poll = malloc(sizeof(*poll));

        if (poll == NULL)
            return ERR_NOMEM;
        if (uv_poll_init(sql->loop, poll, fd) != 0) {
            free(poll);
            return ERR_CONN;
        }
        (*sql->open_handles)++;
        poll->data = sql;
        sql->poll = poll;
        sql->poll_fd = fd;
    }
    return uv_poll_start(sql->poll, events, poll_cb) == 0 ? 0 : ERR_CONN;
}

static void connect_step(struct sql *sql)
{
    PostgresPollingStatusType status;

    if (sql->poll != NULL)
        uv_poll_stop(sql->poll);
    status = PQconnectPoll(sql->conn);
    if (status == PGRES_POLLING_FAILED || (status == PGRES_POLLING_OK && PQsetnonblocking(sql->conn, 1) != 0) ||
        poll_watch(sql, status == PGRES_POLLING_WRITING ? UV_WRITABLE : UV_READABLE) != 0) {
        connection_failed(sql);
    } else if (status == PGRES_POLLING_OK) {
        params_free(sql);
        sql->state = SQL_READY;
        remember_session(sql->conn);
        step_end(sql, 0);
    }
}

static bool flush(struct sql *sql)
{
    int left = PQflush(sql->conn);

    return left >= 0 && poll_watch(sql, left > 0 ? UV_READABLE | UV_WRITABLE : UV_READABLE) == 0;
}

static void result_error(struct sql *sql, const PGresult *res)
{
    const char *primary = PQresultErrorField(res, PG_DIAG_MESSAGE_PRIMARY);
    const char *state = PQresultErrorField(res, PG_DIAG_SQLSTATE);

    if (primary == NULL)
        errmsg_set(sql->errmsg, "%s", PQerrorMessage(sql->conn));
    else
        errmsg_set(sql->errmsg, "%s (%s)", primary, state != NULL ? state : "");
}

/* True when the stream has ended; else the step waits for more, or has failed. */
static bool stream_discarded(struct sql *sql)
{
    char *data;
    int len;

    while ((len = PQgetCopyData(sql->conn, &data, 1)) > 0)
        PQfreemem(data);
    if (len < -1 || (len == 0 && !flush(sql)))
        connection_failed(sql);
    return len == -1;
}

static void collect(struct sql *sql)
{
    if (PQconsumeInput(sql->conn) == 0) {
        connection_failed(sql);
        return;
    }
    while (PQisBusy(sql->conn) == 0) {
        PGresult *res = PQgetResult(sql->conn);
        ExecStatusType status = PQresultStatus(sql->result);
        int err = 0;

        if (res == NULL) {
            sql->state = SQL_READY;
            if (status != PGRES_TUPLES_OK && status != PGRES_COMMAND_OK) {
                result_error(sql, sql->result);
                err = PQstatus(sql->conn) == CONNECTION_OK ? ERR_SQL : ERR_CONN;
            }
            step_end(sql, err);
            return;
        }
        if (PQresultStatus(res) == PGRES_COPY_BOTH) {
            PQclear(res);
            sql->state = SQL_STREAMING;
            step_end(sql, 0);
            return;
        }
        if (PQresultStatus(res) == PGRES_COPY_OUT) {
            PQclear(res);
            if (!stream_discarded(sql))
                return;
        } else if (sql->result != NULL && status == PGRES_FATAL_ERROR) {
            PQclear(res); /* the first error of several statements is the one to tell */
        } else {
            PQclear(sql->result);
            sql->result = res;
        }
    }
    if (!flush(sql))
        connection_failed(sql);
}

static void idle_input(struct sql *sql)
{
    void (*lost)(void *) = sql->lost;
    PGnotify *notify;

    if (PQconsumeInput(sql->conn) != 0 && PQstatus(sql->conn) == CONNECTION_OK) {
        while ((notify = PQnotifies(sql->conn)) != NULL)
            PQfreemem(notify);
        (void)PQisBusy(sql->conn); /* parses a notice or a changed parameter */
        return;
    }
    poll_close(sql);
    sql->state = SQL_BROKEN;
    errmsg_set(sql->errmsg, "the server closed the connection");
    sql->lost = NULL;
    if (lost != NULL)
        lost(sql->lost_ctx);
}

static void poll_cb(uv_poll_t *handle, int status, int events)
{
    struct sql *sql = handle->data;

    (void)events;
    if (sql->state == SQL_CONNECTING)
        connect_step(sql);
    else if (sql->state == SQL_RUNNING)
        collect(sql);
    else if (sql->state == SQL_READY)
        idle_input(sql);
    else
        uv_poll_stop(handle);
    (void)status; /* an error of the socket shows in libpq's next read */
}

static void deadline_cb(uv_timer_t *timer)
{
    struct sql *sql = timer->data;

    errmsg_set(sql->errmsg, sql->state == SQL_RUNNING ? "the query did not answer in time"
                                                      : "no connection in time");
    resolving_abandon(sql);
    step_end(sql, ERR_TIMEOUT);
}

/* libpq would print them to stderr. */
static void notice_cb(void *ctx, const PGresult *res)
{
    (void)ctx;
    (void)res;
}

static void connect_start(struct sql *sql)
{
    sql->state = SQL_CONNECTING;
    sql->conn =
        PQconnectStartParams((const char *const *)sql->keys, (const char *const *)sql->values, 0);
    if (sql->conn == NULL || PQstatus(sql->conn) == CONNECTION_BAD) {
        connection_failed(sql);
        return;
    }
    (void)PQsetNoticeReceiver(sql->conn, notice_cb, NULL);
    PQsetErrorVerbosity(sql->conn, PQERRORS_VERBOSE); /* puts the SQLSTATE into the text */
    if (poll_watch(sql, UV_WRITABLE) != 0)
        connection_failed(sql);
}

static int param_set(struct sql *sql, const char *key, const char *value)
{
    unsigned i = sql->params_nr;

    assert(i < PG_PARAMS_MAX);
    sql->keys[i] = strdup(key);
    sql->values[i] = strdup(value);
    sql->params_nr++;
    return sql->keys[i] != NULL && sql->values[i] != NULL ? 0 : ERR_NOMEM;
}

static unsigned param_find(const struct sql *sql, const char *key)
{
    unsigned i = 0;

    while (i < sql->params_nr && strcmp(sql->keys[i], key) != 0)
        i++;
    return i;
}

/* host and hostaddr as lists of equal length, so that libpq tries each address. */
static int set_addresses(struct sql *sql, const struct addrinfo *found)
{
    buf_auto hosts = {.max = 1 << 16}, addresses = {.max = 1 << 16};
    unsigned at = param_find(sql, "host"), n = 0;
    char text[INET6_ADDRSTRLEN], *copy;

    for (; found != NULL && n < ADDRESSES_MAX; found = found->ai_next) {
        if (getnameinfo(found->ai_addr, found->ai_addrlen, text, sizeof(text), NULL, 0, NI_NUMERICHOST) != 0)
            continue;
        buf_printf(&hosts, "%s%s", n > 0 ? "," : "", sql->values[at]);
        buf_printf(&addresses, "%s%s", n++ > 0 ? "," : "", text);
    }
    if (n == 0 || param_set(sql, "hostaddr", buf_cstr(&addresses)) != 0 || (copy = strdup(buf_cstr(&hosts))) == NULL)
        return ERR_NOMEM;
    free(sql->values[at]);
    sql->values[at] = copy;
    return 0;
}

static void resolved_cb(uv_getaddrinfo_t *req, int status, struct addrinfo *found)
{
    struct sql *sql = req->data;
    bool resolved = sql != NULL && status == 0 && set_addresses(sql, found) == 0;

    uv_freeaddrinfo(found);
    free(req);
    if (sql == NULL)
        return;
    sql->resolving = NULL;
    if (resolved) {
        connect_start(sql);
        return;
    }
    errmsg_set(sql->errmsg, "cannot resolve host \"%s\": %s", sql->values[param_find(sql, "host")],
               status != 0 ? uv_strerror(status) : "no address");
    step_end(sql, ERR_CONN);
}

static bool host_needs_resolving(const char *host)
{
    return host[0] != '\0' && host[0] != '/' && !is_ip(host);
}

/* Connecting starts from the deadline's timer or the resolver, so that no callback comes from
 * inside sql_open. */
static void start_cb(uv_timer_t *timer)
{
    struct sql *sql = timer->data;
    uint64_t timeout_ms = uv_timer_get_repeat(timer);

    uv_timer_start(timer, deadline_cb, timeout_ms, 0);
    connect_start(sql);
}

static int sql_open(struct sql *sql, const struct sql_params *params, uint64_t timeout_ms, sql_cb cb, void *ctx)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    unsigned host;
    int rv = 0;

    assert(sql->state == SQL_NEW);
    assert(params->options[0] != '\0');
    assert(cb != NULL);
    for (unsigned i = 0; i < params->n && rv == 0; i++)
        rv = param_set(sql, params->keys[i], params->values[i]);
    if (rv != 0)
        return rv;
    host = param_find(sql, "host");
    sql->cb = cb;
    sql->ctx = ctx;
    if (host < sql->params_nr && host_needs_resolving(sql->values[host])) {
        sql->resolving = calloc(1, sizeof(*sql->resolving));
        if (sql->resolving == NULL)
            return ERR_NOMEM;
        sql->resolving->data = sql;
        sql->state = SQL_RESOLVING;
        if (uv_getaddrinfo(sql->loop, sql->resolving, resolved_cb, sql->values[host], NULL,
                           &hints) != 0) {
            free(sql->resolving);
            sql->resolving = NULL;
            return ERR_NOMEM;
        }
        uv_timer_start(sql->deadline, deadline_cb, timeout_ms, 0);
        return 0;
    }
    sql->state = SQL_RESOLVING;
    uv_timer_start(sql->deadline, start_cb, 0, timeout_ms);
    return 0;
}

static void run_first_query(void *ctx, int err, const PGresult *res)
{
    struct sql *sql = ctx;

    if (err == 0)
        err = sql_query(sql, sql->first.text, sql->first.timeout_ms, sql->first.cb, sql->first.ctx);
    if (err != 0)
        sql->first.cb(sql->first.ctx, err, res);
}

static int begin(struct sql *sql, const struct sql_request *request)
{
    if (request->query == NULL)
        return sql_open(sql, request->params, request->login_ms, request->cb, request->ctx);
    sql->first.text = strdup(request->query);
    sql->first.timeout_ms = request->query_ms;
    sql->first.cb = request->cb;
    sql->first.ctx = request->ctx;
    if (sql->first.text == NULL)
        return ERR_NOMEM;
    return sql_open(sql, request->params, request->login_ms, run_first_query, sql);
}

bool sql_start(struct sql **sql, uv_loop_t *loop, unsigned *open_handles, struct sql_request request)
{
    sql_free(*sql);
    *sql = sql_new(loop, open_handles);
    if (*sql != NULL && begin(*sql, &request) != 0)
        sql_drop(sql);
    return *sql != NULL;
}

static int await_answer(struct sql *sql, uint64_t timeout_ms, sql_cb cb, void *ctx)
{
    assert(cb != NULL);
    if (!flush(sql))
        return ERR_CONN;
    sql->state = SQL_RUNNING;
    sql->cb = cb;
    sql->ctx = ctx;
    uv_timer_start(sql->deadline, deadline_cb, timeout_ms, 0);
    return 0;
}

int sql_query(struct sql *sql, const char *text, uint64_t timeout_ms, sql_cb cb, void *ctx)
{
    if (sql->state != SQL_READY || PQsendQuery(sql->conn, text) == 0)
        return ERR_CONN;
    return await_answer(sql, timeout_ms, cb, ctx);
}

int sql_end_stream(struct sql *sql, const char *message, int len, uint64_t timeout_ms, sql_cb cb, void *ctx)
{
    if (sql->state != SQL_STREAMING || PQputCopyData(sql->conn, message, len) != 1 || PQputCopyEnd(sql->conn, NULL) != 1)
        return ERR_CONN;
    return await_answer(sql, timeout_ms, cb, ctx);
}

void sql_on_lost(struct sql *sql, void (*cb)(void *ctx), void *ctx)
{
    sql->lost = cb;
    sql->lost_ctx = ctx;
}

bool sql_usable(const struct sql *sql)
{
    return sql->state == SQL_READY;
}

int sql_backend_pid(const struct sql *sql)
{
    return sql->conn != NULL ? PQbackendPID(sql->conn) : 0;
}

int sql_server_version(const struct sql *sql)
{
    return sql->conn != NULL ? PQserverVersion(sql->conn) : 0;
}

bool sql_refused_for_now(const struct sql *sql)
{
    return sql->refused_for_now;
}

bool sql_server_full(const struct sql *sql)
{
    return sql->server_full;
}

const char *sql_errmsg(const struct sql *sql)
{
    return sql->errmsg;
}

PGconn *sql_conn(struct sql *sql)
{
    return sql->conn;
}
