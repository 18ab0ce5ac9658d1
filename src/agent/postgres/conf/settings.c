/* PostgreSQL's configuration: generated files, reload, pending restarts.
 *
 * Everything is built from the newest wants as text and compared with what is on disk in the thread
 * pool; a difference is written and, on a running server, loaded by SIGHUP. What the agent has not
 * said yet (upstream, synchronous names) is taken from the adopted server: adopting must not change
 * it. */

#include "settings.h"
#include "agent/postgres/pg.h"
#include "os/libpq_environment.h"
#include "pgquorum/dynconf.h"
#include "pgquorum/member_rules.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SERVICE_FILE ".service" /* behind the path of pgpass */
enum { TEXT_MAX = 4 << 20, PENDING_MS = 1000, PENDING_AGAIN_MS = 5000, PENDING_QUERY_MS = 3000 };

/* ---- connections ---- */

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

/* Every connection of the agent gets its login and its pinned settings here. */
static void session_params(const struct pg *pg, const struct config_role *role, enum session_kind kind, const char *overrides,
                           struct sql_params *params)
{
    session_options(kind, pg->major, overrides, params->options);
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
    /* without it libpq may ask Kerberos first, which blocks */
    sql_param(params, "gssencmode", role->gssencmode != NULL ? role->gssencmode : "disable");
    sql_param(params, "channel_binding", role->channel_binding);
    sql_param(params, "krbsrvname", pg->config->postgresql.krbsrvname);
    if (pg->libpq_version >= 170000) /* an older one refuses to connect */
        sql_param(params, "sslnegotiation", role->sslnegotiation);
}

void settings_local_params(struct pg *pg, struct sql_params *params, const char *application_name,
                           const char *options)
{
    if (pg->local_host[0] != '\0')
        sql_param(params, "host", pg->local_host);
    sql_param(params, "port", pg->port_text);
    sql_param(params, "dbname", database(pg));
    session_params(pg, &pg->config->postgresql.superuser, SESSION_SUPERUSER, options, params);
    sql_param(params, "application_name", application_name);
}

void settings_local_replication_params(struct pg *pg, struct sql_params *params)
{
    if (pg->replication_host[0] != '\0')
        sql_param(params, "host", pg->replication_host);
    sql_param(params, "port", pg->port_text);
    sql_param(params, "replication", "true");
    session_params(pg, &pg->config->postgresql.replication, SESSION_REPLICATION, NULL, params);
    sql_param(params, "application_name", "pgquorum check");
}

/* One for all hosts, or a list of them; "" none. */
static const char *upstream_ports(const struct pg_upstream *up, char number[PORT_LEN])
{
    snprintf(number, PORT_LEN, "%d", up->port);
    return up->ports[0] != '\0' ? up->ports : up->port != 0 ? number : "";
}

bool settings_upstream_params(struct pg *pg, const struct config_role *role, unsigned n, struct sql_params *params)
{
    return settings_server_params(pg, &pg->op.order.upstream, role, n, params);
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
    session_params(pg, role, role == &pg->config->postgresql.replication ? SESSION_REPLICATION : SESSION_SQL,
                   "-c statement_timeout=5000 -c default_transaction_read_only=off", params);
    sql_param(params, "application_name", "pgquorum check");
    return true;
}

/* All these wait for an answer for as long as it takes, a walreceiver that connects as well. A host that vanished or came
 * back without the connection never gives one, and the system would ask after two hours. */
static void put_limits(struct buf *out)
{
    conninfo_append(out, "connect_timeout", "10");
    conninfo_append(out, "keepalives_idle", "5");
    conninfo_append(out, "keepalives_interval", "5");
    conninfo_append(out, "keepalives_count", "3");
    conninfo_append(out, "tcp_user_timeout", "20000"); /* ms */
}

/* libpq has no file for the password of a key but the service file, and on a command line everybody could read it. */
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

/* The password of a key is for PostgreSQL's own file only: a program has the service file. */
static void put_ssl(const struct pg *pg, const struct config_role *role, bool for_program, struct buf *out)
{
    conninfo_append(out, "sslmode", role->sslmode != NULL ? role->sslmode : "prefer");
    conninfo_append(out, "sslcert", role->sslcert);
    conninfo_append(out, "sslkey", role->sslkey);
    if (role->sslpassword != NULL && for_program)
        conninfo_append(out, "service", role_service(pg, role));
    else if (pg->major >= 13 || pg->major == 0)
        conninfo_append(out, "sslpassword", role->sslpassword);
    conninfo_append(out, "sslrootcert", role->sslrootcert);
    conninfo_append(out, "sslcrl", role->sslcrl);
    if (pg->major >= 14)
        conninfo_append(out, "sslcrldir", role->sslcrldir);
}

static void put_method(const struct pg *pg, const struct config_role *role, struct buf *out)
{
    conninfo_append(out, "krbsrvname", pg->config->postgresql.krbsrvname);
    conninfo_append(out, "gssencmode", role->gssencmode != NULL ? role->gssencmode : "prefer");
    if (pg->major >= 13)
        conninfo_append(out, "channel_binding",
                        role->channel_binding != NULL ? role->channel_binding : "prefer");
    if (pg->major >= 17)
        conninfo_append(out, "sslnegotiation", role->sslnegotiation);
}

/* With a NULL value the keyword is left out, unless the environment would then supply it. */
static void put_pinned(struct buf *out, const char *keyword, const char *value)
{
    conninfo_append(out, keyword, libpq_environment_pin(keyword, value));
}

/* Keyword order as configuration.md 8 shows it. Without a name it is for a program. */
void settings_conninfo(struct pg *pg, const struct config_role *role, const struct pg_upstream *up,
                       bool with_name, struct buf *out)
{
    char number[PORT_LEN];
    const char *ports = upstream_ports(up, number);

    conninfo_append(out, "dbname", database(pg));
    conninfo_append(out, "user", role->username);
    conninfo_append(out, "passfile", pg->pgpass);
    put_pinned(out, "host", up->host[0] != '\0' ? up->host : NULL);
    put_pinned(out, "port", ports[0] != '\0' ? ports : NULL);
    put_ssl(pg, role, !with_name, out);
    if (with_name)
        conninfo_append(out, "application_name", pg->config->name);
    put_limits(out);
    put_method(pg, role, out);
    put_pinned(out, "target_session_attrs", strchr(up->host, ',') != NULL ? "read-write" : NULL);
    put_pinned(out, "hostaddr", NULL);
    put_pinned(out, "password", NULL);
    if (with_name)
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
    put_method(pg, role, out);
}

static void pgpass_line(struct buf *out, const char *host, const char *port,
                        const struct config_role *role)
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

/* ---- files ---- */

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
    struct buf text;
    char *slash;

    snprintf(parent, sizeof(parent), "%s", pg->pgpass);
    slash = strrchr(parent, '/');
    if (slash != NULL && slash != parent) {
        *slash = '\0';
        files_add(files, FILE_MKDIR, parent, NULL, NULL, 0700, true);
    }
    buf_init(&text, 1 << 16);
    pgpass_text(pg, up, &text);
    add_secret(files, pg->pgpass, &text);
    buf_clear(&text);
    service_text(pg, &text);
    snprintf(service, sizeof(service), "%s" SERVICE_FILE, pg->pgpass);
    add_secret(files, service, &text);
    buf_close(&text);
}

static void join(char ret[PG_PATH_LEN], const char *dir, const char *name)
{
    if (snprintf(ret, PG_PATH_LEN, "%s/%s", dir, name) >= PG_PATH_LEN)
        ret[0] = '\0';
}

static void add_socket_dirs(const json_t *parameters, struct files *files)
{
    const char *dirs = json_string_value(json_object_get(parameters, "unix_socket_directories"));
    char list[PG_PATH_LEN], *at, *dir;

    snprintf(list, sizeof(list), "%s", dirs != NULL ? dirs : "");
    for (dir = strtok_r(list, ", ", &at); dir != NULL; dir = strtok_r(NULL, ", ", &at)) {
        if (dir[0] == '/' && files->n < PG_FILES_MAX - 16)
            files_add(files, FILE_MKDIR, dir, NULL, NULL, 0755, true);
    }
}

const json_t *settings_access_list(const struct pg *pg, const char *setting, const char *role)
{
    char key[64];

    snprintf(key, sizeof(key), "%s_%s", setting, role);
    return pg_setting(pg, pg_setting(pg, key) != NULL ? key : setting);
}

void settings_access_text(const struct pg *pg, const json_t *list, struct buf *out)
{
    json_t *rules = member_rules_expand(list, pg->settings.member_hosts);

    pgconf_lines(rules, out);
    out->failed |= rules == NULL;
    json_decref(rules);
}

void pg_members_changed(struct pg *pg, const struct state *state)
{
    json_t *hosts = member_rules_hosts(state);

    monitor_refresh(pg); /* slots are planned after a status query, and a new member needs its slot before it streams */
    if (hosts == NULL || pg->closing || json_equal(hosts, pg->settings.member_hosts)) {
        json_decref(hosts);
        return;
    }
    json_decref(pg->settings.member_hosts);
    pg->settings.member_hosts = hosts;
    settings_apply(pg);
}

static void add_lines(struct pg *pg, struct files *files, const json_t *parameters,
                      const char *parameter, const char *role, const char *setting, const char *file)
{
    const json_t *list = settings_access_list(pg, setting, role);
    char path[PG_PATH_LEN];
    struct buf text;

    if (json_object_get(parameters, parameter) != NULL)
        return; /* the operator's own file */
    join(path, pg->config_dir, file);
    buf_init(&text, TEXT_MAX);
    if (!json_is_array(list) || json_array_size(list) == 0) {
        /* A copy of the data directory does not bring what is elsewhere: there each node makes its own. */
        if (strcmp(setting, "pg_hba") == 0)
            pgconf_plain_lines(json_object_get(pg->config->bootstrap, "pg_hba"), &text);
        files_add(files, FILE_ENSURE, path, NULL, text.len > 0 ? buf_cstr(&text) : NULL, 0600, true);
        buf_close(&text);
        return;
    }
    settings_access_text(pg, list, &text);
    files->failed |= text.failed;
    if (!conf_check_keeps(pg, files, setting))
        files_add(files, FILE_ACCESS, path, setting, buf_cstr(&text), 0600, false);
    buf_close(&text);
}

static const char *base_name(const struct pg *pg)
{
    const char *base = pg->config->postgresql.config_base_name;

    return base != NULL ? base : "postgresql";
}

void settings_conf_path(const struct pg *pg, char ret[PG_PATH_LEN])
{
    snprintf(ret, PG_PATH_LEN, "%.900s/%.80s.conf", pg->config_dir, base_name(pg));
}

void settings_include(const struct pg *pg, char ret[PG_PATH_LEN])
{
    if (pg->config->postgresql.custom_conf != NULL)
        snprintf(ret, PG_PATH_LEN, "%s", pg->config->postgresql.custom_conf);
    else
        snprintf(ret, PG_PATH_LEN, "%.900s.base.conf", base_name(pg));
}

void settings_config_option(const struct pg *pg, char ret[PG_PATH_LEN + 32])
{
    char conf[PG_PATH_LEN];

    settings_conf_path(pg, conf);
    snprintf(ret, PG_PATH_LEN + 32, "--config-file=%s", conf);
}

static void add_base(struct pg *pg, struct files *files, char ret_include[PG_PATH_LEN],
                     char ret_conf[PG_PATH_LEN])
{
    char path[PG_PATH_LEN];

    settings_conf_path(pg, ret_conf);
    settings_include(pg, ret_include);
    if (pg->config->postgresql.custom_conf != NULL)
        return;
    join(path, pg->config_dir, ret_include);
    files_add(files, FILE_ORIGINAL, ret_conf, path, NULL, 0600, false);
}

static void remark(struct pg *pg, struct buf *warnings)
{
    uint64_t hash = crc32c(1, warnings->bytes, warnings->len);
    char *line, *at;

    if (warnings->len == 0 || hash == pg->settings.warned_hash)
        return;
    pg->settings.warned_hash = hash;
    (void)buf_cstr(warnings);
    for (line = strtok_r((char *)warnings->bytes, "\n", &at); line != NULL;
         line = strtok_r(NULL, "\n", &at))
        log_warning(pg->cfg.log, "%s", line);
}

/* Ours on the upstream; none there unless it is named, when it is of another cluster. */
static bool upstream_slot(const struct pg *pg, char ret[NAME_LEN])
{
    const json_t *remote = json_object_get(pg->standby_cluster, "primary_slot_name");

    if (pg->upstream.remote ? !json_is_string(remote) : !pg->use_slots)
        return false;
    slot_name(pg->upstream.remote ? json_string_value(remote) : pg->config->name, ret);
    return ret[0] != '\0';
}

/* What limits keep back does not change the files, so no reload would tell. Takes held. */
static void hold(struct settings *settings, json_t *held)
{
    if (json_object_size(held) + json_object_size(settings->held) > 0 && !json_equal(held, settings->held))
        settings->pending_changed = true;
    json_decref(settings->held);
    settings->held = held;
}

json_t *settings_files(struct pg *pg, bool standby, struct files *files)
{
    char include[PG_PATH_LEN], conf[PG_PATH_LEN], path[PG_PATH_LEN], slot[NAME_LEN];
    /* A walreceiver that is being started holds the promotion up until its connection has failed. One that streams goes on to
     * the last moment: a primary whose guard is dead as well may still write, and acknowledge what we have. Before 13
     * primary_conninfo needs a restart. */
    bool may_end = pg->settings.promoting && pg->major >= 13 && !pg->facts.receiver_streaming;
    bool follows = standby && !may_end && pg->upstream.name[0] != '\0' && pg->upstream.host[0] != '\0';
    /* The epoch and synchronous_standby_names of an adopted primary are unknown until it answers. Its pg_hba.conf may be
     * what keeps it from answering. */
    bool access_only = !standby && pg->process.pid != 0 && pg->facts.adopted && pg->facts.query_ms == 0;
    struct buf text, conninfo, warnings;
    struct pgconf_in in = {
        .local = pg->config->postgresql.settings,
        .dynamic = pg->dynamic,
        .standby_cluster = pg->standby_cluster,
        .major = pg->major != 0 ? pg->major : 15,
        .scope = pg->config->scope,
        .listen_addresses = pg->listen,
        .port = pg->port,
        .config_dir = pg->config_dir,
        .include = include,
        .sync_names = pg->sync_known ? pg->sync_names : NULL,
        .epoch = pg->epoch,
        .standby = standby,
        .paused = pg->paused,
        .archive_only = pg->wal_retry.relaxed,
        .remote = standby && pg->upstream.remote,
        .logical_slots = pg->slots.logical || pg->slots.route.relay || pg->slots.route.synced,
        .no_slot_sync = !(pg->slots.logical || pg->slots.route.synced) || pg->slots.route.no_sync,
        .no_feedback = pg->slots.no_feedback,
        .awaited_slots = pg->slots.awaited,
        .limits = standby && pg->control.has_limits ? &pg->control : NULL,
        .held = json_object(),
        .refused = json_object(),
    };
    json_t *parameters, *recovery;

    buf_init(&text, TEXT_MAX);
    buf_init(&conninfo, 1 << 16);
    buf_init(&warnings, 1 << 16);
    if (follows) {
        settings_conninfo(pg, &pg->config->postgresql.replication, &pg->upstream, true, &conninfo);
        in.primary_conninfo = buf_cstr(&conninfo);
        if (pg->facts.adopted && pg->process.pid != 0)
            in.primary_conninfo = adopted_conninfo(&pg->adopted, in.primary_conninfo, in.major);
        if (upstream_slot(pg, slot))
            in.primary_slot_name = slot;
    }
    if (!pg->sync_known && pg->facts.adopted && pg->monitor.sync_names[0] != '\0')
        in.sync_names = pg->monitor.sync_names; /* as found, until the agent says otherwise */
    settings_add_pgpass(pg, &pg->upstream, files);
    add_base(pg, files, include, conf);
    parameters = pgconf_parameters(&in, &warnings);
    recovery = pg->settings.restoring != NULL ? json_incref(pg->settings.restoring) : pgconf_recovery(&in);
    if (parameters != NULL && recovery != NULL) {
        conf_check_plan(pg, &in, parameters, recovery, files);
        /* the startup process sleeps that long now and then after it has taken the promotion
         * request */
        if (pg->settings.promoting)
            (void)json_object_set_new(parameters, "wal_retrieve_retry_interval",
                                      json_string("5ms"));
        if (pg->settings.promoting) { /* readers must not delay it; startup.c ends a wait that has begun */
            (void)json_object_set_new(parameters, "max_standby_streaming_delay", json_string("0"));
            (void)json_object_set_new(parameters, "max_standby_archive_delay", json_string("0"));
            (void)json_object_set_new(recovery, "archive_cleanup_command", json_string("")); /* nor the archive */
        }
        if (pg->facts.summaries == SUMMARIES_OFF && in.major >= 17)
            (void)json_object_set_new(parameters, "summarize_wal", json_string("off"));
        if (pg->facts.archive.kept_files > 0) /* they may be hard links of files in pg_wal (backlog.c) */
            (void)json_object_set_new(parameters, "wal_recycle", json_string("off"));
        if (pg->settings.restoring == NULL && !restore_command_filter(pg, standby, recovery, files))
            text.failed = true;
        if ((pg->startup.suspended_until_ms != 0 && pg->settings.restoring == NULL) ||
            (pg->op.running && pg->op.order.local_wal))
            (void)json_object_set_new(recovery, "restore_command", json_string(""));
        if (pg->settings.synced && in.major >= 14 && json_object_get(parameters, "recovery_init_sync_method") == NULL)
            (void)json_object_set_new(parameters, "recovery_init_sync_method", json_string("syncfs"));
        pgconf_text(&in, parameters, recovery, &text);
        add_socket_dirs(parameters, files);
        add_lines(pg, files, parameters, "hba_file", pgconf_role(&in), "pg_hba", "pg_hba.conf");
        add_lines(pg, files, parameters, "ident_file", pgconf_role(&in), "pg_ident", "pg_ident.conf");
        if (!access_only)
            files_add(files, FILE_CONF, conf, NULL, buf_cstr(&text), 0600, false);
        join(path, pg->data_dir, "postgresql.auto.conf");
        if (!pg->settings.keep_auto && !access_only)
            /* what commits wait for is in the replicated state: another value would make that a lie */
            files_add(files, FILE_AUTO, path, NULL, pg->sync_names != NULL ? "synchronous_standby_names" : NULL, 0, true);
    }
    if (parameters == NULL || recovery == NULL || text.failed || conninfo.failed) {
        files->failed = true;
        files->job.err = ERR_NOMEM;
        errmsg_set(files->job.errmsg, "out of memory while building postgresql.conf");
    }
    remark(pg, &warnings);
    hold(&pg->settings, in.held);
    json_decref(in.refused);
    json_decref(recovery);
    buf_close(&text);
    buf_close(&conninfo);
    buf_close(&warnings);
    return parameters;
}

/* ---- pending restarts ---- */

/* What a running standby does not take up, where it is asked for at its start only: before PostgreSQL 13, the last one
 * before 14. The agent restarts it; a primary does not use them. */
static bool of_the_standby(const char *name)
{
    return strcmp(name, "primary_conninfo") == 0 || strcmp(name, "primary_slot_name") == 0 ||
           strcmp(name, "restore_command") == 0;
}

static void pending_timer_cb(uv_timer_t *timer);

/* No answer: asked again, for a standby may be waiting for its restart. */
static void pending_failed(struct pg *pg)
{
    if (!pg->closing)
        uv_timer_start(&pg->settings.timer, pending_timer_cb, PENDING_AGAIN_MS, 0);
}

static void pending_cb(void *ctx, int err, const PGresult *res)
{
    struct pg *pg = ctx;
    struct pg_facts *facts = &pg->facts;
    json_t *reason;

    if (err == 0) {
        reason = json_object();
        facts->recovery_stale = false;
        for (int i = 0; i < PQntuples(res); i++) {
            const char *wanted = PQgetisnull(res, i, 2) ? "?" : PQgetvalue(res, i, 2);

            if (of_the_standby(PQgetvalue(res, i, 0))) {
                facts->recovery_stale = facts->recovery;
                continue;
            }
            json_object_set_new(
                reason, PQgetvalue(res, i, 0),
                json_pack("{s:s, s:s}", "old_value", PQgetvalue(res, i, 1), "new_value", wanted));
        }
        fallback_pending(pg, reason);
        json_object_update_missing(reason, pg->settings.held);
        free(facts->pending_restart_reason);
        facts->pending_restart = json_object_size(reason) > 0;
        facts->pending_restart_reason =
            facts->pending_restart ? json_dumps(reason, JSON_COMPACT | JSON_SORT_KEYS) : NULL;
        json_decref(reason);
        pg_changed(pg);
    } else {
        pending_failed(pg);
    }
    sql_free(pg->settings.sql);
    pg->settings.sql = NULL;
}

static void pending_query(struct pg *pg)
{
    /* The server does not say of a parameter on its command line that the file has another value; and of one that has
     * left the file again it says for ever that it is to change, also when that leads back to the value in use. */
    static const char query[] =
        "SELECT s.name, current_setting(s.name), coalesce(f.setting, s.boot_val) FROM pg_settings s LEFT JOIN LATERAL"
        " (SELECT setting FROM pg_file_settings WHERE lower(name COLLATE \"C\") = s.name ORDER BY seqno DESC LIMIT 1) f ON true"
        " WHERE s.pending_restart AND (f.setting IS NOT NULL OR"
        " s.source NOT IN ('default', 'override') AND s.boot_val IS DISTINCT FROM s.setting)"
        " OR (s.context = 'postmaster' AND s.source = 'command line' AND lower(f.setting) <> lower(s.setting))";

    if (sql_query(pg->settings.sql, query, PENDING_QUERY_MS, pending_cb, pg) != 0)
        pending_cb(pg, ERR_CONN, NULL);
}

static void pending_open_cb(void *ctx, int err, const PGresult *res)
{
    if (err == 0)
        in_effect_read(ctx, pending_query);
    else
        pending_cb(ctx, err, res);
}

/* A second after a reload every process of the server has seen it. */
static void pending_timer_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    struct sql_params params = {.n = 0};

    if (pg->facts.run != PG_RUN_UP)
        return;
    if (pg->settings.sql != NULL) { /* what it asks may be from before the reload */
        uv_timer_start(timer, pending_timer_cb, PENDING_MS, 0);
        return;
    }
    pg->settings.sql = sql_new(pg->loop, &pg->open_handles);
    settings_local_params(pg, &params, "pgquorum settings", "-c statement_timeout=2000");
    if (pg->settings.sql != NULL &&
        sql_open(pg->settings.sql, &params, PENDING_QUERY_MS, pending_open_cb, pg) != 0) {
        sql_free(pg->settings.sql);
        pg->settings.sql = NULL;
    }
}

/* ---- applying to a running server ---- */

static bool standby_starts(const struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;
    bool never_answered = facts->run == PG_RUN_UP && facts->recovery && facts->query_ms == 0;

    return (facts->run == PG_RUN_STARTING || never_answered) && facts->standby_signal;
}

/* It counts as starting only because the agent cannot log in. */
static bool locked_out(const struct pg *pg)
{
    return pg->facts.run == PG_RUN_STARTING && pg->facts.problem[0] != '\0';
}

static bool may_apply(const struct pg *pg)
{
    switch (pg->op.running ? pg->op.order.kind : PG_ORDER_NONE) {
    case PG_ORDER_NONE:
    case PG_ORDER_CHECK_DIVERGENCE:
    case PG_ORDER_POST_BOOTSTRAP:
        break;
    case PG_ORDER_START_PRIMARY:
    case PG_ORDER_START_STANDBY:
    case PG_ORDER_RESTART:
        /* A postmaster that refuses connections has installed its handler for SIGHUP. */
        if (locked_out(pg) || (standby_starts(pg) && pg->file_status.failure == QUERY_REFUSED))
            break;
        return false;
    default:
        return false; /* starts, stops and promotions write the files themselves */
    }
    if (pg->closing || !pg->dynconf_known)
        return false;
    if (standby_starts(pg)) /* it may need WAL of the newest primary to accept connections at all */
        return pg->upstream_known;
    if (locked_out(pg))
        return !pg->facts.recovery_signal;
    if (pg->facts.run != PG_RUN_UP || pg_position_ms(&pg->facts) == 0)
        return false;
    /* Who an adopted standby follows is known only when the agent has said it. What recovers without being one was started by
     * hand, and goes by its operator's settings. */
    return !pg->facts.recovery || (pg->upstream_known && pg->facts.standby_signal);
}

static void applied(struct pg *pg, struct job *job)
{
    struct files *files = (struct files *)(void *)job;
    struct settings *settings = &pg->settings;

    settings->running = false;
    if (pg->closing)
        return;
    (void)conf_check_written(pg, files);
    if (job->err != 0) {
        log_error(pg->cfg.log, "PostgreSQL's configuration is not written: %s", job->errmsg);
    } else if (pg->process.pid != 0 && (files->changed || settings->reload_forced)) {
        settings->reload_forced = false;
        log_info(pg->cfg.log, "PostgreSQL's configuration changed, reloading it");
        process_signal(pg, SIGHUP);
        pg->facts.reloads++;
        monitor_refresh(pg);
        settings->pending_changed = true;
    }
    if (settings->pending_changed)
        uv_timer_start(&settings->timer, pending_timer_cb, PENDING_MS, 0);
    settings->pending_changed = false;
    if (settings->again)
        settings_apply(pg);
}

void settings_apply(struct pg *pg)
{
    struct settings *settings = &pg->settings;
    bool standby = pg->facts.run == PG_RUN_UP ? pg->facts.recovery : standby_starts(pg);
    struct files *files;

    settings->again = settings->running;
    if (settings->running || !may_apply(pg) || (standby && !restore_command_known(pg)))
        return;
    files = files_new();
    if (files == NULL)
        return;
    json_decref(settings_files(pg, standby, files));
    settings->running = job_submit(pg, &files->job, applied) == 0;
}

bool settings_loaded(const struct pg *pg)
{
    const struct settings *settings = &pg->settings;

    return pg->facts.run == PG_RUN_UP && pg->in_effect.contexts != NULL && may_apply(pg) && !settings->running &&
           !pg->restore_command.apply && settings->sql == NULL && !uv_is_active((const uv_handle_t *)&settings->timer);
}

void settings_server_up(struct pg *pg)
{
    process_server_up(pg);
    if (pg->facts.adopted) {
        if (pg->epoch == 0)
            pg->epoch = pg->facts.epoch_loaded;
        pg->settings.reload_forced = true;
    }
    uv_timer_start(&pg->settings.timer, pending_timer_cb, 0, 0);
    settings_apply(pg);
}

void settings_close(struct pg *pg)
{
    sql_free(pg->settings.sql);
    pg->settings.sql = NULL;
    json_decref(pg->settings.held);
    json_decref(pg->settings.member_hosts);
    pg->settings.member_hosts = NULL;
}
