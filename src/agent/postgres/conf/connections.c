/* Logins and connection strings, for the agent, for PostgreSQL and for its programs; and the password file. */

#include "connections.h"

#include "agent/postgres/pg.h"
#include "os/libpq_environment.h"
#include "os/session.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/member_login.h"
#include "pgquorum/pgdata/pgparse.h"

#include <stdio.h>
#include <string.h>

#define SERVICE_FILE ".service" /* behind the path of pgpass */

enum { CONNECT_MS = 5000 };

const struct config_role *settings_rewind_role(const struct pg *pg)
{
    const struct config_role *rewind = &pg->config->postgresql.rewind;

    return rewind->username != NULL ? rewind : &pg->config->postgresql.superuser;
}

static const char *database(const struct pg *pg)
{
    const char *name = pg->config->postgresql.database;

    return name != NULL ? name : "postgres";
}

/* Returns the channel_binding for a connection to `server`, or to the local server if that is NULL. A `remote` server
 * is outside this cluster, and gets the configured value. Another member may have to prove its membership by channel
 * binding (member_login.h). A Unix socket has no TLS to bind to, so it gets no value. */
static const char *channel_binding(const struct pg *pg, const struct config_role *role,
                                   const struct pg_upstream *server)
{
    const char *local_host = role == &pg->config->postgresql.replication ? pg->replication_host : pg->local_host;

    if (server == NULL)
        return local_host[0] == '/' || local_host[0] == '\0' ? NULL : role->channel_binding;
    return server->remote ? role->channel_binding : member_channel_binding(pg->config, role);
}

/* Every connection of the agent gets its login and its pinned settings here. */
static void session_params(const struct pg *pg, const struct pg_upstream *server, const struct config_role *role,
                           enum session_kind kind, const char *overrides, struct sql_params *params)
{
    /* After the rollback of a major upgrade, the upstream is older than the data here. */
    unsigned major = server != NULL && server->major != 0 ? server->major : pg->major;

    session_options(kind, major, overrides, params->options);
    sql_param(params, "options", params->options);
    sql_param(params, "client_encoding", SESSION_ENCODING);
    sql_param(params, "target_session_attrs", "any"); /* whatever the environment says */
    sql_param(params, "user", role->username);
    sql_param(params, "password", role->password);
    sql_param(params, "sslmode", role->sslmode);
    sql_param(params, "sslcert", role->sslcert);
    sql_param(params, "sslkey", role->sslkey);
    sql_param(params, "sslpassword", role->sslpassword);
    sql_param(params, "sslrootcert", role->sslrootcert);
    sql_param(params, "sslcrl", role->sslcrl);
    sql_param(params, "sslcrldir", role->sslcrldir);
    /* With its default, "prefer", libpq may ask Kerberos first, which would block the event loop. */
    sql_param(params, "gssencmode", role->gssencmode != NULL ? role->gssencmode : "disable");
    sql_param(params, "channel_binding", channel_binding(pg, role, server));
    sql_param(params, "krbsrvname", pg->config->postgresql.krbsrvname);
    if (pg->libpq_version >= 170000) /* an older one refuses to connect */
        sql_param(params, "sslnegotiation", role->sslnegotiation);
}

void settings_local_params(struct pg *pg, struct sql_params *params, const char *application_name, const char *options)
{
    if (pg->local_host[0] != '\0')
        sql_param(params, "host", pg->local_host);
    sql_param(params, "port", pg->port_text);
    sql_param(params, "dbname", database(pg));
    session_params(pg, NULL, &pg->config->postgresql.superuser, SESSION_SUPERUSER, options, params);
    sql_param(params, "application_name", application_name);
}

void settings_local_replication_params(struct pg *pg, struct sql_params *params)
{
    if (pg->replication_host[0] != '\0')
        sql_param(params, "host", pg->replication_host);
    sql_param(params, "port", pg->port_text);
    sql_param(params, "replication", "true");
    session_params(pg, NULL, &pg->config->postgresql.replication, SESSION_REPLICATION, NULL, params);
    sql_param(params, "application_name", "pgquorum check");
}

/* Returns the upstream's port for libpq: one for all hosts, a list with one for each host, or "" if none is set. */
static const char *upstream_ports(const struct pg_upstream *up, char number[PORT_LEN])
{
    snprintf(number, PORT_LEN, "%d", up->port);
    return up->ports[0] != '\0' ? up->ports : up->port != 0 ? number : "";
}

bool settings_upstream_params(struct pg *pg, const struct config_role *role, unsigned n, struct sql_params *params)
{
    return settings_server_params(pg, &pg->op.order.upstream, role, n, params);
}

/* At the remote primary of a standby cluster, the superuser's role may have fewer rights. */
static enum session_kind session_kind_of(const struct pg *pg, const struct pg_upstream *up,
                                         const struct config_role *role)
{
    if (role == &pg->config->postgresql.replication)
        return SESSION_REPLICATION;
    if (!up->remote && same_text(role->username, pg->config->postgresql.superuser.username))
        return SESSION_SUPERUSER;
    return SESSION_SQL;
}

bool settings_server_params(struct pg *pg, const struct pg_upstream *up, const struct config_role *role, unsigned n,
                            struct sql_params *params)
{
    char number[PORT_LEN];

    if (!conninfo_host(up->host, upstream_ports(up, number), n, params->host_text, params->port_text))
        return false;
    sql_param(params, "host", params->host_text);
    sql_param(params, "port", params->port_text);
    sql_param(params, "dbname", database(pg));
    if (role == &pg->config->postgresql.replication)
        sql_param(params, "replication", "true");
    session_params(pg, up, role, session_kind_of(pg, up, role),
                   "-c statement_timeout=5000 -c default_transaction_read_only=off", params);
    sql_param(params, "application_name", "pgquorum check");
    return true;
}

/* Adds a connection timeout and TCP keepalives. Without them, pg_basebackup, pg_rewind and a connecting WAL receiver
 * would wait for a vanished host until the kernel's first keepalive, after two hours. */
static void put_limits(struct buf *out)
{
    conninfo_append(out, "connect_timeout", "10");
    conninfo_append(out, "keepalives_idle", "5");
    conninfo_append(out, "keepalives_interval", "5");
    conninfo_append(out, "keepalives_count", "3");
    conninfo_append(out, "tcp_user_timeout", "20000"); /* ms */
}

/* Returns the role's section in our service file, which holds the password of its TLS key. libpq reads that password
 * from no other file, and on a command line every user could see it. */
static const char *role_service(const struct pg *pg, const struct config_role *role)
{
    return role == &pg->config->postgresql.replication ? "pgquorum_replication"
           : role == &pg->config->postgresql.rewind    ? "pgquorum_rewind"
                                                       : "pgquorum_superuser";
}

static void service_text(const struct pg *pg, struct buf *out)
{
    const struct config_postgresql *postgresql = &pg->config->postgresql;
    const struct config_role *roles[] = {&postgresql->replication, &postgresql->rewind, &postgresql->superuser};

    for (size_t i = 0; i < sizeof(roles) / sizeof(roles[0]); i++) {
        if (roles[i]->sslpassword != NULL)
            buf_printf(out, "[%s]\nsslpassword=%s\n", role_service(pg, roles[i]), roles[i]->sslpassword);
    }
}

const char *const *settings_service(struct pg *pg)
{
    struct settings *settings = &pg->settings;
    const struct config_postgresql *postgresql = &pg->config->postgresql;

    if (postgresql->replication.sslpassword == NULL && postgresql->rewind.sslpassword == NULL &&
        postgresql->superuser.sslpassword == NULL)
        return NULL;
    snprintf(settings->service, sizeof(settings->service), "PGSERVICEFILE=%s" SERVICE_FILE, pg->pgpass);
    settings->service_extra[0] = settings->service;
    return settings->service_extra;
}

/* Adds the TLS options. The key's password is included only for primary_conninfo; a program uses the service file. */
static void put_ssl(const struct pg *pg, const struct config_role *role, bool for_program, struct buf *out)
{
    conninfo_append(out, "sslmode", role->sslmode != NULL ? role->sslmode : "prefer");
    conninfo_append(out, "sslcert", role->sslcert);
    conninfo_append(out, "sslkey", role->sslkey);
    if (role->sslpassword != NULL && for_program)
        conninfo_append(out, "service", role_service(pg, role));
    else if (pg->major >= 13 || pg->major == 0) /* 0: the version is not known yet */
        conninfo_append(out, "sslpassword", role->sslpassword);
    conninfo_append(out, "sslrootcert", role->sslrootcert);
    conninfo_append(out, "sslcrl", role->sslcrl);
    if (pg->major >= 14)
        conninfo_append(out, "sslcrldir", role->sslcrldir);
}

static void put_method(const struct pg *pg, const struct config_role *role, const struct pg_upstream *server,
                       struct buf *out)
{
    const char *binding = channel_binding(pg, role, server);

    conninfo_append(out, "krbsrvname", pg->config->postgresql.krbsrvname);
    /* Other processes use this string and may block, so libpq's default stays, unlike in session_params(). */
    conninfo_append(out, "gssencmode", role->gssencmode != NULL ? role->gssencmode : "prefer");
    if (pg->major >= CHANNEL_BINDING_MAJOR)
        conninfo_append(out, "channel_binding", binding != NULL ? binding : "prefer");
    if (pg->major >= 17)
        conninfo_append(out, "sslnegotiation", role->sslnegotiation);
}

/* Adds a keyword so that no variable such as PGHOSTADDR can supply it. With a NULL value, the keyword is left out if
 * its variable is unset, and otherwise gets a neutral value. */
static void put_pinned(struct buf *out, const char *keyword, const char *value)
{
    conninfo_append(out, keyword, libpq_environment_pin(keyword, value));
}

/* A remote primary would count our confirmations for its own member of the same name. No member's name has a slash.
 * PostgreSQL keeps 63 bytes of an application_name, so each half is cut to leave room for the other. */
static void put_receiver_name(const struct pg *pg, const struct pg_upstream *up, struct buf *out)
{
    char name[NAME_LEN], given[ADDR_LEN];
    bool has_given = pgconf_scalar(json_given(pg->standby_cluster, "application_name"), given, sizeof(given));

    if (up->remote && has_given && given[0] != '\0')
        snprintf(name, sizeof(name), "%.63s", given);
    else if (up->remote && pg->scope_in_application_name)
        snprintf(name, sizeof(name), "%.31s/%.31s", pg->config->scope, pg->config->name);
    else if (up->anonymous)
        snprintf(name, sizeof(name), "%.52s/uncompared", pg->config->name);
    else
        snprintf(name, sizeof(name), "%s", pg->config->name);
    utf8_sanitize(name, strlen(name)); /* it may be cut within a character */
    conninfo_append(out, "application_name", name);
}

/* With `for_receiver` the string is the WAL receiver's primary_conninfo, and names this member in its
 * application_name. Otherwise it is for a program such as pg_basebackup. */
void settings_conninfo(struct pg *pg, const struct config_role *role, const struct pg_upstream *up, bool for_receiver,
                       struct buf *out)
{
    char number[PORT_LEN];
    const char *ports = upstream_ports(up, number);

    conninfo_append(out, "dbname", database(pg));
    conninfo_append(out, "user", role->username);
    conninfo_append(out, "passfile", pg->pgpass);
    put_pinned(out, "host", up->host[0] != '\0' ? up->host : NULL);
    put_pinned(out, "port", ports[0] != '\0' ? ports : NULL);
    put_ssl(pg, role, !for_receiver, out);
    if (for_receiver)
        put_receiver_name(pg, up, out);
    put_limits(out);
    put_method(pg, role, up, out);
    put_pinned(out, "target_session_attrs", strchr(up->host, ',') != NULL ? "read-write" : NULL);
    put_pinned(out, "hostaddr", NULL);
    put_pinned(out, "password", NULL);
    if (for_receiver)
        put_pinned(out, "options", NULL);
}

void settings_program_conninfo(struct pg *pg, const struct config_role *role, enum session_kind kind, struct buf *out)
{
    char options[SESSION_OPTIONS_LEN];

    settings_conninfo(pg, role, &pg->op.order.upstream, false, out);
    session_options(kind, pg->major, NULL, options);
    conninfo_append(out, "options", options);
    conninfo_append(out, "client_encoding", SESSION_ENCODING);
}

void settings_local_conninfo(struct pg *pg, struct buf *out)
{
    const struct config_role *role = &pg->config->postgresql.superuser;

    conninfo_append(out, "dbname", database(pg));
    conninfo_append(out, "user", role->username);
    put_pinned(out, "host", pg->local_host[0] != '\0' ? pg->local_host : NULL);
    conninfo_append(out, "port", pg->port_text);
    put_pinned(out, "target_session_attrs", NULL);
    put_pinned(out, "hostaddr", NULL);
    put_pinned(out, "password", NULL);
    put_ssl(pg, role, true, out);
    put_method(pg, role, NULL, out);
}

static void pgpass_line(struct buf *out, const char *host, const char *port, const struct config_role *role)
{
    if (role->password == NULL)
        return;
    pgpass_field(out, host);
    buf_append(out, ":", 1);
    pgpass_field(out, port);
    buf_append(out, ":*:", 3);
    pgpass_field(out, role->username);
    buf_append(out, ":", 1);
    pgpass_field(out, role->password);
    buf_append(out, "\n", 1);
}

static void pgpass_text(struct pg *pg, const struct pg_upstream *up, struct buf *out)
{
    const struct config_postgresql *postgresql = &pg->config->postgresql;
    char number[PORT_LEN], host[ADDR_LEN], port[PORT_LEN];
    const char *ports = upstream_ports(up, number);

    for (unsigned i = 0; up->host[0] != '\0' && conninfo_host(up->host, ports, i, host, port); i++) {
        pgpass_line(out, host, port, &postgresql->replication);
        pgpass_line(out, host, port, &postgresql->superuser);
        if (postgresql->rewind.username != NULL)
            pgpass_line(out, host, port, &postgresql->rewind);
    }
    if (pg->local_host[0] != '\0')
        pgpass_line(out, pg->local_host, pg->port_text, &postgresql->superuser);
    /* libpq looks its default socket directory up as "localhost", also when it is named */
    if (pg->local_host[0] == '\0' || pg->local_host[0] == '/')
        pgpass_line(out, "localhost", pg->port_text, &postgresql->superuser);
}

static void add_secret(struct files *files, const char *path, struct buf *text)
{
    if (text->len > 0)
        files_add(files, FILE_WRITE, path, NULL, buf_cstr(text), 0600 | FILE_SECRET, false);
    if (text->failed)
        files->failed = true;
    if (text->len > 0)
        explicit_bzero(text->bytes, text->len);
}

void settings_add_pgpass(struct pg *pg, const struct pg_upstream *up, struct files *files)
{
    char parent[PG_PATH_LEN], service[PG_PATH_LEN + 16];
    buf_auto text = {.max = 1 << 16};
    char *slash;

    if (files == NULL)
        return;
    snprintf(parent, sizeof(parent), "%s", pg->pgpass);
    slash = strrchr(parent, '/');
    if (slash != NULL && slash != parent) {
        *slash = '\0';
        files_add(files, FILE_MKDIR, parent, NULL, NULL, 0700, true);
    }
    pgpass_text(pg, up, &text);
    add_secret(files, pg->pgpass, &text);
    buf_clear(&text);
    service_text(pg, &text);
    snprintf(service, sizeof(service), "%s" SERVICE_FILE, pg->pgpass);
    add_secret(files, service, &text);
}

bool local_query_run(struct pg *pg, struct local_query *query, const char *application_name, const char *options)
{
    uint64_t connect_ms = query->timeout_ms < CONNECT_MS ? query->timeout_ms : CONNECT_MS;
    struct sql_params params = {.n = 0};

    settings_local_params(pg, &params, application_name, options);
    return sql_start(&query->sql, pg->loop, &pg->open_handles,
                     (struct sql_request){.params = &params,
                                          .login_ms = connect_ms,
                                          .query = query->text,
                                          .query_ms = query->timeout_ms,
                                          .cb = query->cb,
                                          .ctx = query->ctx});
}

void local_query_close(struct local_query *query)
{
    sql_drop(&query->sql);
}
