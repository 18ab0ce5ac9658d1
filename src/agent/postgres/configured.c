/* What follows from the agent's configuration: paths, settings and the server's address. It calls no other module. */

#include "configured.h"

#include "agent/postgres/pg.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/base/err.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/pgdata/pgconf.h"
#include "pgquorum/pgdata/pgparse.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* ---- paths ---- */

void absolute_path(const char *path, char ret[2 * PG_PATH_LEN])
{
    char current[PG_PATH_LEN] = "";

    if (path[0] != '/' && getcwd(current, sizeof(current)) == NULL)
        current[0] = '\0';
    snprintf(ret, (size_t)2 * PG_PATH_LEN, "%s%s%s", current, path[0] != '/' ? "/" : "", path);
}

const char *pg_bin_dir(const struct pg *pg)
{
    const char *configured = pg->config->postgresql.bin_dir != NULL ? pg->config->postgresql.bin_dir : "";

    return strcmp(configured, pg->layout.configured) == 0 ? pg->layout.bin_dir : configured;
}

const char *pg_bin(const struct pg *pg, const char *name, char ret[PG_PATH_LEN])
{
    const char *dir = pg_bin_dir(pg);
    const char *other = json_string_value(json_object_get(pg->config->postgresql.bin_name, name));

    snprintf(ret, PG_PATH_LEN, "%s%s%s", dir, dir[0] != '\0' ? "/" : "", other != NULL ? other : name);
    return ret;
}

void pg_data_path(const struct pg *pg, const char *name, char ret[PG_PATH_LEN])
{
    path_join(ret, pg->data_dir, name);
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

const char *settings_config_option(const struct pg *pg, char ret[PG_PATH_LEN + 32])
{
    char conf[PG_PATH_LEN];

    settings_conf_path(pg, conf);
    snprintf(ret, PG_PATH_LEN + 32, "--config-file=%s", conf);
    return ret;
}

void reinits_path(const struct pg *pg, char ret[PG_PATH_LEN])
{
    const char *directory = pg->config->raft.data_dir;

    snprintf(ret, PG_PATH_LEN, "%.*s/auto-reinit", PG_PATH_LEN - 32, directory != NULL ? directory : "");
}

void in_effect_path(const struct pg *pg, char *ret, size_t len)
{
    const char *directory = pg->config->raft.data_dir;

    if (directory == NULL || (size_t)snprintf(ret, len, "%s/postgresql-in-effect.json", directory) >= len)
        ret[0] = '\0';
}

/* ---- settings ---- */

const json_t *pg_setting(const struct pg *pg, const char *key)
{
    return pgconf_setting(pg->config->postgresql.settings, pg->dynamic, key);
}

const char *pg_setting_text(const struct pg *pg, const char *key)
{
    return pgconf_setting_text(pg->config->postgresql.settings, pg->dynamic, key);
}

json_t *pg_archiving(const struct pg *pg, const json_t *dynamic_config)
{
    char state[2 * PG_PATH_LEN], directory[2 * PG_PATH_LEN + sizeof(BACKUP_DIRECTORY)];
    struct backup_settings settings;

    if (pg->config->raft.data_dir == NULL || !backup_configured(dynamic_config, &settings))
        return NULL;
    absolute_path(pg->config->raft.data_dir, state);
    snprintf(directory, sizeof(directory), "%s/" BACKUP_DIRECTORY, state);
    return backup_parameters(&settings, directory);
}

uint64_t pg_ctl_timeout_ms(const struct pg *pg)
{
    return (uint64_t)postgresql_number(pg->config->postgresql.settings, pg->dynamic, "pg_ctl_timeout") * 1000;
}

const json_t *settings_access_list(const struct pg *pg, const char *setting, const char *role)
{
    char key[64];

    snprintf(key, sizeof(key), "%s_%s", setting, role);
    return pg_setting(pg, pg_setting(pg, key) != NULL ? key : setting);
}

/* ---- the local configuration ---- */

static void set_pgpass(struct pg *pg)
{
    const struct config *config = pg->config;
    const char *home = getenv("HOME");

    if (config->postgresql.pgpass != NULL)
        snprintf(pg->pgpass, sizeof(pg->pgpass), "%s", config->postgresql.pgpass);
    else if (config->raft.data_dir != NULL) /* several nodes of one user must not share the file */
        snprintf(pg->pgpass, sizeof(pg->pgpass), "%s/pgpass", config->raft.data_dir);
    else
        snprintf(pg->pgpass, sizeof(pg->pgpass), "%s/pgpass", home != NULL ? home : "/tmp");
}

/* Chooses the first absolute path in unix_socket_directories, or the TCP host if it has none. If the parameter is not
 * set, the result is "", which means libpq's default. */
static void socket_host(const struct pg *pg, char ret[ADDR_LEN])
{
    static const char name[] = "unix_socket_directories";
    const json_t *local = json_object_get(pg->config->postgresql.settings, "parameters");
    const char *dirs = json_string_value(json_object_get(local, name));
    char list[ADDR_LEN], *at, *word;

    if (dirs == NULL)
        dirs = json_string_value(json_object_get(json_object_get(pg->dynamic, "parameters"), name));
    ret[0] = '\0';
    if (dirs == NULL)
        return;
    snprintf(list, sizeof(list), "%s", dirs);
    for (word = strtok_r(list, ", ", &at); word != NULL; word = strtok_r(NULL, ", ", &at)) {
        if (word[0] == '/') {
            snprintf(ret, ADDR_LEN, "%s", word);
            return;
        }
    }
    snprintf(ret, ADDR_LEN, "%s", pg->tcp_host);
}

void pg_new_address(struct pg *pg)
{
    const struct config_postgresql *postgresql = &pg->config->postgresql;
    char socket[ADDR_LEN];

    if (pg->process.pid != 0)
        return;
    snprintf(pg->port_text, sizeof(pg->port_text), "%d", pg->port);
    conninfo_local_host(pg->listen, pg->tcp_host);
    socket_host(pg, socket);
    if (pg->op.running && pg->op.order.kind == PG_ORDER_LOOK && pg->adopted.socket_dir[0] != '\0')
        snprintf(socket, sizeof(socket), "%s", pg->adopted.socket_dir); /* of the server that is being adopted */
    snprintf(pg->local_host, sizeof(pg->local_host), "%s", postgresql->use_unix_socket ? socket : pg->tcp_host);
    snprintf(pg->replication_host, sizeof(pg->replication_host), "%s",
             postgresql->use_unix_socket_repl ? socket : pg->tcp_host);
}

void pg_new_config_dir(struct pg *pg)
{
    const char *configured = pg->config->postgresql.config_dir;
    bool in_data = configured == NULL || (pg->layout.config_moved && strcmp(configured, pg->layout.config_dir) == 0);

    snprintf(pg->config_dir, sizeof(pg->config_dir), "%s", in_data ? pg->data_dir : configured);
}

int pg_configure(struct pg *pg, const struct config *config, char *errmsg)
{
    const struct config_postgresql *postgresql = &config->postgresql;
    const char *data_dir = postgresql->data_dir;
    size_t len;

    if (data_dir == NULL || data_dir[0] == '\0' || strlen(data_dir) > PG_PATH_LEN - 64)
        return errmsg_fail(ERR_INVALID, errmsg, "postgresql.data_dir: missing or too long");
    if (postgresql->listen == NULL ||
        config_split_address(postgresql->listen, 5432, pg->listen, sizeof(pg->listen), &pg->port) != 0)
        return errmsg_fail(ERR_INVALID, errmsg, "postgresql.listen: expected host:port");
    pg->config = config;
    snprintf(pg->data_dir, sizeof(pg->data_dir), "%s", data_dir);
    len = strlen(pg->data_dir);
    while (len > 1 && pg->data_dir[len - 1] == '/')
        pg->data_dir[--len] = '\0';
    if (pg->real_dir[0] == '\0')
        snprintf(pg->real_dir, sizeof(pg->real_dir), "%s", pg->data_dir);
    pg_new_config_dir(pg);
    neighbour_path(pg->marker, pg->data_dir, NEIGHBOUR_MARKER);
    if (config->raft.data_dir != NULL) {
        snprintf(pg->marker2, sizeof(pg->marker2), "%.*s/data-unfinished", PG_PATH_LEN - 32, config->raft.data_dir);
    }
    if (pg->exe[0] == '\0')
        pg_bin(pg, "postgres", pg->exe);
    set_pgpass(pg);
    pg_new_address(pg);
    return 0;
}

void server_program_init(struct server_program *program, const struct pg *pg)
{
    pg_bin(pg, "postgres", program->exe);
    snprintf(program->data_dir, sizeof(program->data_dir), "%s", pg->data_dir);
    program->major = pg->major;
}

int pg_listen_port(const struct pg *pg)
{
    return pg->port;
}
