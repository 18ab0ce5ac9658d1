#include "generate.h"
#include "os/fs.h"
#include "os/procfs.h"
#include "pgquorum/text.h"
#include "pgquorum/timeline_archive.h"

#include <libgen.h>
#include <libpq-fe.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* generate-config: the configuration that takes over a running PostgreSQL as it is. */

/* Parameters that name a program or a place on this host stay in the local file. */
static const char *const local_parameters[] = {
    "archive_command", "restore_command", "archive_cleanup_command", "recovery_end_command",
    "ssl_passphrase_command", "hba_file", "ident_file", "config_file", NULL};
/* Set by pgquorum itself, or by keys of their own. */
static const char *const own_parameters[] = {"data_directory",    "listen_addresses", "port",
                                             "cluster_name",      "primary_conninfo", "primary_slot_name",
                                             "external_pid_file", "hot_standby",      NULL};

bool generate_omits(const char *parameter)
{
    return text_listed(own_parameters, parameter) || strncmp(parameter, "recovery_target", 15) == 0;
}

bool generate_keeps_local(const char *parameter)
{
    return text_listed(local_parameters, parameter);
}

/* One value of the server; "" when there is none. */
static void value_get(PGconn *conn, const char *sql, const char *parameter, char *ret, size_t len)
{
    PGresult *result = PQexecParams(conn, sql, parameter != NULL ? 1 : 0, NULL, &parameter, NULL, NULL, 0);

    snprintf(ret, len, "%s", PQntuples(result) == 1 && PQnfields(result) == 1 ? PQgetvalue(result, 0, 0) : "");
    PQclear(result);
}

static void setting_get(PGconn *conn, const char *name, char *ret, size_t len)
{
    value_get(conn, "SELECT pg_catalog.current_setting($1, true)", name, ret, len);
}

static void parameters_read(PGconn *conn, json_t *dynamic, json_t *local)
{
    PGresult *result = PQexec(conn, "SELECT name, pg_catalog.current_setting(name) FROM pg_catalog.pg_settings "
                                    "WHERE source IN ('configuration file', 'command line', 'environment variable') "
                                    "AND context <> 'internal' ORDER BY name");

    for (int i = 0; i < PQntuples(result); i++) {
        const char *name = PQgetvalue(result, i, 0), *value = PQgetvalue(result, i, 1);

        if (strcmp(name, "restore_command") == 0)
            value = restore_filter_strip(value);
        if (generate_omits(name) || value[0] == '\0')
            continue;
        json_object_set_new(generate_keeps_local(name) ? local : dynamic, name, json_string(value));
    }
    PQclear(result);
}

/* Lines of pg_hba.conf or pg_ident.conf without comments; NULL when it cannot be read here. */
static json_t *lines_read(const char *path)
{
    FILE *file = fopen(path, "re");
    json_t *lines = json_array();
    char line[4096];

    while (file != NULL && fgets(line, sizeof(line), file) != NULL) {
        char *at = line + strspn(line, " \t");

        at[strcspn(at, "\r\n")] = '\0';
        if (at[0] != '\0' && at[0] != '#')
            json_array_append_new(lines, json_string(at));
    }
    if (file != NULL)
        fclose(file);
    if (json_array_size(lines) > 0)
        return lines;
    json_decref(lines);
    return NULL;
}

/* Where the running server's program lies: postmaster.pid names its process. */
static void bin_dir_get(const char *data_dir, char *ret, size_t len)
{
    char path[PATH_MAX + 32], program[PATH_MAX], head[32];

    snprintf(path, sizeof(path), "%s/postmaster.pid", data_dir);
    (void)file_head(path, head, sizeof(head));
    snprintf(ret, len, "%s", process_program(atoi(head), program, sizeof(program)) ? dirname(program) : FIXME);
}

static json_t *running_postgresql(PGconn *conn, json_t *local)
{
    char data_dir[PATH_MAX], bin_dir[PATH_MAX], port[16], listen[CLI_TEXT_LEN], hba[PATH_MAX], ident[PATH_MAX];
    char address[ADDR_LEN], wanted[PATH_MAX + 32];
    json_t *section;

    setting_get(conn, "data_directory", data_dir, sizeof(data_dir));
    setting_get(conn, "port", port, sizeof(port));
    setting_get(conn, "listen_addresses", listen, sizeof(listen));
    setting_get(conn, "hba_file", hba, sizeof(hba));
    setting_get(conn, "ident_file", ident, sizeof(ident));
    bin_dir_get(data_dir, bin_dir, sizeof(bin_dir));
    generate_address(address, sizeof(address));
    section = json_pack("{s:s++, s:s++, s:s, s:s, s:{s:{s:s, s:s}, s:{s:s, s:s}}}", "listen", listen, ":", port,
                        "connect_address", address, ":", port, "data_dir", data_dir, "bin_dir", bin_dir, "authentication",
                        "superuser", "username", PQuser(conn), "password",
                        PQpass(conn)[0] != '\0' ? PQpass(conn) : FIXME, "replication", "username", FIXME, "password",
                        FIXME);
    snprintf(wanted, sizeof(wanted), "%s/pg_hba.conf", data_dir);
    if (strcmp(hba, wanted) == 0) {
        json_object_set_new(section, "pg_hba", lines_read(hba));
        json_object_del(local, "hba_file");
    }
    snprintf(wanted, sizeof(wanted), "%s/pg_ident.conf", data_dir);
    if (strcmp(ident, wanted) == 0) {
        json_object_set_new(section, "pg_ident", lines_read(ident));
        json_object_del(local, "ident_file");
    }
    snprintf(wanted, sizeof(wanted), "%s/postgresql.conf", data_dir);
    if (strcmp(json_string_value(json_object_get(local, "config_file")) != NULL
                   ? json_string_value(json_object_get(local, "config_file"))
                   : wanted,
               wanted) == 0)
        json_object_del(local, "config_file");
    if (json_object_size(local) > 0)
        json_object_set(section, "parameters", local);
    return section;
}

static PGconn *running_connect(const struct cli *cli)
{
    const char *dsn = cli_text(cli, "dsn");
    char superuser[8], *password = NULL;
    PGconn *conn = PQconnectdb(dsn != NULL ? dsn : "");

    if (PQstatus(conn) != CONNECTION_OK && PQconnectionNeedsPassword(conn) &&
        (password = cli_ask_secret(cli, "Password: ", cli->io.err)) != NULL) {
        const char *keys[] = {"dbname", "password", NULL}, *values[] = {dsn != NULL ? dsn : "", password, NULL};

        PQfinish(conn);
        conn = PQconnectdbParams(keys, values, 1);
        free(password);
    }
    if (PQstatus(conn) != CONNECTION_OK) {
        (void)cli_error(cli, "%s", PQerrorMessage(conn));
        PQfinish(conn);
        return NULL;
    }
    setting_get(conn, "is_superuser", superuser, sizeof(superuser));
    if (strcmp(superuser, "on") != 0) {
        (void)cli_error(cli, "%s is not a superuser: not all settings can be read", PQuser(conn));
        PQfinish(conn);
        return NULL;
    }
    return conn;
}

int generate_config_verb(struct cli *cli)
{
    PGconn *conn = running_connect(cli);
    json_t *document, *dynamic, *local;
    char name[NAME_LEN];

    if (conn == NULL)
        return 1;
    dynamic = generate_parameters();
    local = json_object();
    parameters_read(conn, dynamic, local);
    document = generate_base(dynamic);
    setting_get(conn, "cluster_name", name, sizeof(name));
    if (name[0] != '\0')
        json_object_set_new(document, "scope", json_string(name));
    json_object_set_new(document, "postgresql", running_postgresql(conn, local));
    json_decref(local);
    PQfinish(conn);
    return generate_write(cli, document);
}
