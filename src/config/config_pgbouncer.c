/* Checks the `pgbouncer` section of a node's configuration. Database names and options are copied into PgBouncer's own
 * file, so they must not break its syntax or override the address that the agent sets. */

#include "loading.h"
#include "pgquorum/base/json.h"

#include <ctype.h>
#include <string.h>

enum { DATABASES_MAX = 256, OPTIONS_LEN_MAX = 1024 };

static bool name_is_valid(const char *name)
{
    if (strcmp(name, "*") == 0)
        return true;
    for (const char *at = name; *at != '\0'; at++) {
        if (!isalnum((unsigned char)*at) && strchr("_.-", *at) == NULL)
            return false;
    }
    return name[0] != '\0' && strlen(name) < NAME_LEN && strcmp(name, "pgbouncer") != 0 &&
           strcmp(name, "pgquorum_route") != 0;
}

/* Skips a plain or quoted value; NULL if a quote stays open. */
static const char *skip_value(const char *at)
{
    if (*at != '\'')
        return at + strcspn(at, " ");
    do {
        at = strchr(at + 1, '\'');
        if (at == NULL)
            return NULL;
        at++;
    } while (*at == '\''); /* a doubled quote is part of the value */
    return at;
}

/* NULL, or what is wrong. It never quotes the options, which may hold a password. */
static const char *options_problem(const json_t *value)
{
    static const char *const reserved[] = {"host", "port", "password"};
    static const char syntax[] = "expected options of PgBouncer on one line, such as 'dbname=app pool_size=20'";
    const char *at = json_is_null(value) ? "" : json_string_value(value);

    if (at == NULL || strlen(at) > OPTIONS_LEN_MAX || at[strcspn(at, "\t\n\v\f\r")] != '\0')
        return syntax;
    at += strspn(at, " ");
    while (*at != '\0') {
        size_t len = strcspn(at, " =");

        for (size_t i = 0; i < sizeof(reserved) / sizeof(reserved[0]); i++) {
            if (strlen(reserved[i]) == len && strncmp(at, reserved[i], len) == 0) {
                return "host, port and password are not allowed: pgquorum sets the address, and passwords belong "
                       "in PgBouncer's auth_file";
            }
        }
        at += len + strspn(at + len, " ");
        if (len == 0 || *at != '=')
            return syntax;
        at = skip_value(at + 1 + strspn(at + 1, " "));
        if (at == NULL)
            return syntax;
        at += strspn(at, " ");
    }
    return NULL;
}

static void check_databases(struct loading *l, json_t *databases)
{
    if (json_object_size(databases) > DATABASES_MAX) {
        config_problem(l, "pgbouncer.databases", "too many; expected at most %d, or '*'", DATABASES_MAX);
        return;
    }
    EACH_PAIR(databases, name, options) {
        if (!name_is_valid(name)) {
            config_problem(l, "pgbouncer.databases",
                           "'%.80s' is not allowed; expected '*', or up to 63 letters, digits and '_.-' other than "
                           "pgbouncer and pgquorum_route",
                           name);
        } else if (options_problem(options) != NULL) {
            config_problem(l, "pgbouncer.databases", "%s: %s", name, options_problem(options));
        }
    }
}

void config_check_pgbouncer(struct loading *l)
{
    struct config_pgbouncer *c = &l->config->pgbouncer;

    c->configured = config_value(l, "pgbouncer") != NULL;
    if (c->include_file != NULL && (c->include_file[0] != '/' || strlen(c->include_file) >= PATH_LEN))
        config_problem(l, "pgbouncer.include_file", "expected an absolute path of less than %d bytes", PATH_LEN);
    if (c->include_file == NULL && (c->databases != NULL || config_value(l, "pgbouncer.host") != NULL ||
                                    config_value(l, "pgbouncer.port") != NULL || c->manage_access))
        config_problem(l, "pgbouncer.include_file", "is missing; a local PgBouncer needs it");
    if (c->manage_access && config_value(l, "postgresql.authentication.superuser") == NULL)
        config_problem(l, "pgbouncer.manage_access", "needs postgresql.authentication.superuser to read passwords");
    if (c->pool_mode != NULL && !c->manage_access)
        config_problem(l, "pgbouncer.pool_mode", "needs pgbouncer.manage_access; or set the mode in pgbouncer.ini");
    if (c->host[0] == '\0' || c->host[strcspn(c->host, ",\b\t\n\f\r")] != '\0' || strlen(c->host) >= ADDR_LEN)
        config_problem(l, "pgbouncer.host", "expected one socket directory or host");
    if (c->remote.n > PGBOUNCER_REMOTES_MAX)
        config_problem(l, "pgbouncer.remote", "too many; expected at most %d", PGBOUNCER_REMOTES_MAX);
    if (c->pause_timeout_ms <= c->drain_timeout_ms)
        config_problem(l, "pgbouncer.pause_timeout", "expected more than pgbouncer.drain_timeout, which it includes");
    check_databases(l, c->databases);
}
