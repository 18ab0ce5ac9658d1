#include "console.h"

#include "os/sqlrun.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

enum { SHOW_STATE_VERSION = 11900, AUTH_DBNAME_VERSION = 11900, WAITS_FOR_CLIENTS_VERSION = 12300 }; /* 1.19, 1.23 */

static void login_close(struct console_login *login)
{
    free(login->username);
    free(login->password);
    free(login->sslmode);
    free(login->sslrootcert);
    *login = (struct console_login){0};
}

static bool copy_optional(char **ret, const char *text)
{
    if (text == NULL)
        return true;
    *ret = strdup(text);
    return *ret != NULL;
}

bool console_set_login(struct console *c, const struct config_pgbouncer *config)
{
    struct console_login login = {0};

    if (!copy_optional(&login.username, config->username) || !copy_optional(&login.password, config->password) ||
        !copy_optional(&login.sslmode, config->sslmode) || !copy_optional(&login.sslrootcert, config->sslrootcert)) {
        login_close(&login);
        return false;
    }
    login_close(&c->login);
    c->login = login;
    return true;
}

void console_close(struct console *c)
{
    sql_drop(&c->sql);
    login_close(&c->login);
}

/* Resets the connection, so that the kernel cannot deliver a PAUSE after the RESUME of a later connection. */
static void abort_connection(struct console *c)
{
    const struct linger at_once = {.l_onoff = 1};
    int fd = PQsocket(sql_conn(c->sql));

    if (fd >= 0)
        (void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof(at_once));
    sql_drop(&c->sql);
}

static void answered(void *ctx, int err, const PGresult *rows)
{
    struct console *c = ctx;
    const char *text = sql_errmsg(c->sql);

    if (err != 0)
        errmsg_set(c->errmsg, "%.*s", (int)strcspn(text, "\n"), text);
    if (err != 0 && err != ERR_SQL)
        abort_connection(c);
    c->answered(c->ctx, err, rows);
}

static void lost(void *ctx)
{
    struct console *c = ctx;

    sql_drop(&c->sql);
    c->disconnected(c->ctx);
}

static int query(struct console *c)
{
    if (sql_query(c->sql, c->command, c->timeout_ms, answered, c) == 0)
        return 0;
    errmsg_set(c->errmsg, "the connection to the admin console was lost");
    abort_connection(c);
    return ERR_CONN;
}

static void opened(void *ctx, int err, const PGresult *rows)
{
    struct console *c = ctx;

    if (err != 0) {
        answered(c, err, rows);
        return;
    }
    sql_on_lost(c->sql, lost, c);
    err = query(c);
    if (err != 0)
        c->answered(c->ctx, err, NULL);
}

static int open_connection(struct console *c)
{
    const struct console_login *login = &c->login;
    /* PgBouncer refuses the startup parameter `options`, so nothing is pinned. */
    struct sql_params params = {.options = "none"};

    snprintf(params.port_text, sizeof(params.port_text), "%d", c->port);
    sql_param(&params, "host", c->host);
    sql_param(&params, "port", params.port_text);
    sql_param(&params, "dbname", "pgbouncer");
    sql_param(&params, "user", login->username);
    sql_param(&params, "password", login->password);
    sql_param(&params, "sslmode", login->sslmode);
    sql_param(&params, "sslrootcert", login->sslrootcert);
    sql_param(&params, "gssencmode", "disable");
    sql_param(&params, "application_name", "pgquorum");
    if (sql_start(&c->sql, c->loop, c->open_handles,
                  (struct sql_request){.params = &params, .login_ms = CONSOLE_TIMEOUT_MS, .cb = opened, .ctx = c}))
        return 0;
    errmsg_set(c->errmsg, "out of memory");
    return ERR_NOMEM;
}

int console_send(struct console *c, const char *command, uint64_t timeout_ms)
{
    snprintf(c->command, sizeof(c->command), "%s", command);
    c->timeout_ms = timeout_ms;
    return c->sql != NULL ? query(c) : open_connection(c);
}

void console_release(struct console *c)
{
    if (c->sql != NULL && sql_server_version(c->sql) >= WAITS_FOR_CLIENTS_VERSION)
        sql_drop(&c->sql);
}

bool console_has_show_state(const struct console *c)
{
    return c->sql != NULL && sql_server_version(c->sql) >= SHOW_STATE_VERSION;
}

bool console_has_auth_dbname(const struct console *c)
{
    return c->sql != NULL && sql_server_version(c->sql) >= AUTH_DBNAME_VERSION;
}

const char *console_value(const PGresult *rows, int row, const char *column)
{
    int number = PQfnumber(rows, column);

    return number >= 0 ? PQgetvalue(rows, row, number) : "";
}

void console_database_command(const char *verb, const char *database, char ret[CONSOLE_COMMAND_LEN])
{
    /* The console counts the quotes against the longest name. */
    bool plain = database[strspn(database, "abcdefghijklmnopqrstuvwxyz0123456789_")] == '\0';
    size_t len = (size_t)snprintf(ret, CONSOLE_COMMAND_LEN, "%.16s %s", verb, plain ? "" : "\"");

    assert(strlen(database) < NAME_LEN);
    for (const char *at = database; *at != '\0'; at++) {
        if (*at == '"')
            ret[len++] = '"';
        ret[len++] = *at;
    }
    snprintf(ret + len, CONSOLE_COMMAND_LEN - len, "%s", plain ? "" : "\"");
}
