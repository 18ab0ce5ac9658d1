#ifndef PGQUORUM_POOLER_CONSOLE_H
#define PGQUORUM_POOLER_CONSOLE_H

/* A non-blocking client of PgBouncer's admin console. It connects when needed. */

#include "pgquorum/base/err.h"
#include "pgquorum/config/config.h"

#include <libpq-fe.h>
#include <uv.h>

enum { CONSOLE_TIMEOUT_MS = 2000, CONSOLE_COMMAND_LEN = 192 };

/* The login is copied from the configuration, because a pooler that a reload has removed may still have to be
 * resumed. */
struct console_login {
    char *username, *password, *sslmode, *sslrootcert;
};

struct console {
    /* set by the owner */
    uv_loop_t *loop;
    unsigned *open_handles;
    char host[ADDR_LEN];
    int port;
    /* err: 0, ERR_SQL, ERR_CONN or ERR_TIMEOUT. `rows` is borrowed, and NULL on errors. */
    void (*answered)(void *ctx, int err, const PGresult *rows);
    void (*disconnected)(void *ctx);
    void *ctx;

    struct console_login login;
    struct sql *sql;
    char command[CONSOLE_COMMAND_LEN];
    uint64_t timeout_ms;
    char errmsg[ERRMSG_LEN];
};

/* Sets the login for later connections. Returns false when out of memory; the former login then stays. */
bool console_set_login(struct console *c, const struct config_pgbouncer *config);
/* One command at a time. Returns 0 and calls `answered` later, or an error with `errmsg`. */
int console_send(struct console *c, const char *command, uint64_t timeout_ms);
/* From 1.23 on, SIGTERM makes PgBouncer refuse new clients and wait for the others, this console included. There this
 * closes the connection; call it when no command is about to follow. */
void console_release(struct console *c);
bool console_has_show_state(const struct console *c);
bool console_has_auth_dbname(const struct console *c);
/* A value by its column's name, which unlike its position is the same in all versions; "" if absent. */
const char *console_value(const PGresult *rows, int row, const char *column);
/* `verb "database"`; the name must be shorter than NAME_LEN. */
void console_database_command(const char *verb, const char *database, char ret[CONSOLE_COMMAND_LEN]);
/* Closes the connection. No callback follows. */
void console_close(struct console *c);

#endif
