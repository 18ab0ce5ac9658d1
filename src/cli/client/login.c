#include "login.h"

#include "pgquorum/config/member_login.h"
#include "pgquorum/pgdata/adopted.h"
#include "pgquorum/pgdata/pgparse.h"

#include <stdio.h>

static enum session_kind session_kind_of(const struct config *config, const struct login *login)
{
    if (login->role == &config->postgresql.replication)
        return SESSION_REPLICATION;
    return login->pins_superuser ? SESSION_SUPERUSER : SESSION_SQL;
}

/* PgBouncer refuses `replication` and `options`. */
PGconn *connect_as(const struct config *config, struct login login)
{
    const struct config_role *role = login.role != NULL ? login.role : &config->postgresql.superuser;
    const char *host = login.member != NULL ? login.member->host : login.host;
    const char *binding = login.server == SERVER_MEMBER ? member_channel_binding(config, role) : role->channel_binding;
    enum session_kind kind = session_kind_of(config, &login);
    bool pooled = login.server == SERVER_POOLER;
    bool can_bind = !pooled && host[0] != '/' && host[0] != '\0'; /* a Unix socket has no TLS */
    char options[SESSION_OPTIONS_LEN];
    const char *const *words = SQL_WORDS(
        "host", host, "port", NUMBER_TEXT(login.member != NULL ? login.member->port : (uint64_t)login.port), "dbname",
        login.database != NULL ? login.database : config->postgresql.database, "replication",
        kind == SESSION_REPLICATION && !pooled ? "true" : NULL, "user", role->username, "password", role->password,
        "sslmode", role->sslmode, "sslcert", role->sslcert, "sslkey", role->sslkey, "sslpassword", role->sslpassword,
        "sslrootcert", role->sslrootcert, "sslcrl", role->sslcrl, "sslcrldir", role->sslcrldir, "gssencmode",
        role->gssencmode, "channel_binding", can_bind ? binding : NULL, "krbsrvname", config->postgresql.krbsrvname,
        "application_name", "pgquorum check", "connect_timeout", "5", "options", pooled ? NULL : options);

    snprintf(options, sizeof(options), "-c statement_timeout=%s -c default_transaction_read_only=off",
             login.time_limit != NULL ? login.time_limit : "5s");
    return pooled ? sql_connect_unpinned(words, false) : sql_connect(kind, login.major, words, login.more);
}

PGconn *connect_locally(const struct config *config, const struct config_role *role)
{
    const struct config_postgresql *pg = &config->postgresql;
    char listen[ADDR_LEN], host[ADDR_LEN];
    struct login login = {.role = role, .host = host};
    struct adopted found;

    if (pg->listen == NULL || config_split_address(pg->listen, 5432, listen, sizeof(listen), &login.port) != 0)
        return NULL;
    conninfo_local_host(listen, host);
    adopted_read(pg->data_dir, "", &found);
    if (pg->use_unix_socket && found.socket_dir[0] != '\0')
        login.host = found.socket_dir;
    return connect_as(config, login);
}
