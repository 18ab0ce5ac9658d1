#include "generate.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "os/procfs.h"
#include "pgdata/wal/archive_command.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/host_parameters.h"
#include "pgquorum/pgdata/timeline_archive.h"

#include <libgen.h>
#include <libpq-fe.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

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

/* The default stays in the dynamic configuration, because a base backup copies the server's original file, which the
 * generated one includes. */
void generate_keep_host_parameters(json_t *dynamic, json_t *local)
{
    const char *name;

    for (size_t i = 0; (name = host_parameter_at(i)) != NULL; i++) {
        if (host_parameter_stays(name, json_object_get(dynamic, name))) {
            json_object_set(local, name, json_object_get(dynamic, name));
            json_object_set_new(dynamic, name, json_string(host_parameter_default(name)));
        }
    }
}

/* "" when the server has none. */
static void setting_get(PGconn *conn, const char *name, char *ret, size_t len)
{
    result_auto *result = sql_try(conn, SQL_WORDS("SELECT pg_catalog.current_setting($1, true)", name));

    snprintf(ret, len, "%s", result_text(result, 0, 0));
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
        if (strcmp(name, "archive_command") == 0)
            value = archive_command_unguarded(value);
        if (generate_omits(name) || value[0] == '\0')
            continue;
        json_object_set_new(generate_keeps_local(name) ? local : dynamic, name, json_string(value));
    }
    PQclear(result);
    generate_keep_host_parameters(dynamic, local);
}

/* If pg_hba.conf or pg_ident.conf is in its usual place, its lines without comments become the list `key`. */
static void take_rules(PGconn *conn, const char *data_dir, const char *key, const char *parameter, json_t *local,
                       json_t *section)
{
    char path[PATH_MAX], usual[PATH_MAX + 32];
    json_auto_t *lines = json_array();
    text_auto *text = NULL;

    setting_get(conn, parameter, path, sizeof(path));
    snprintf(usual, sizeof(usual), "%s/%s.conf", data_dir, key);
    if (strcmp(path, usual) != 0)
        return;
    for (char *rest = text = file_read(path, NULL), *at; (at = strsep(&rest, "\n")) != NULL;) {
        at += strspn(at, " \t");
        at[strcspn(at, "\r")] = '\0';
        if (at[0] != '\0' && at[0] != '#')
            json_array_append_new(lines, json_string(at));
    }
    if (json_array_size(lines) > 0)
        json_object_set(section, key, lines);
    json_object_del(local, parameter);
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
    char data_dir[PATH_MAX], bin_dir[PATH_MAX], port[16], listen[CLI_TEXT_LEN];
    char address[ADDR_LEN], wanted[PATH_MAX + 32];
    json_t *section;

    setting_get(conn, "data_directory", data_dir, sizeof(data_dir));
    setting_get(conn, "port", port, sizeof(port));
    setting_get(conn, "listen_addresses", listen, sizeof(listen));
    bin_dir_get(data_dir, bin_dir, sizeof(bin_dir));
    generate_address(address, sizeof(address));
    section = json_pack("{s:s++, s:s++, s:s, s:s, s:{s:{s:s, s:s}, s:{s:s, s:s}}}", "listen", listen, ":", port,
                        "connect_address", address, ":", port, "data_dir", data_dir, "bin_dir", bin_dir, "authentication",
                        "superuser", "username", PQuser(conn), "password",
                        PQpass(conn)[0] != '\0' ? PQpass(conn) : FIXME, "replication", "username", FIXME, "password",
                        FIXME);
    take_rules(conn, data_dir, "pg_hba", "hba_file", local, section);
    take_rules(conn, data_dir, "pg_ident", "ident_file", local, section);
    snprintf(wanted, sizeof(wanted), "%s/postgresql.conf", data_dir);
    if (member_is(local, "config_file", wanted))
        json_object_del(local, "config_file");
    if (json_object_size(local) > 0)
        json_object_set(section, "parameters", local);
    return section;
}

static PGconn *running_connect(const struct cli *cli)
{
    const char *dsn = cli_text(cli, "dsn");
    char superuser[8], *password = NULL;
    PGconn *conn = sql_connect_unpinned(SQL_WORDS("dbname", dsn), true); /* pins would hide the server's settings */

    if (PQstatus(conn) != CONNECTION_OK && PQconnectionNeedsPassword(conn) &&
        (password = cli_ask_secret(cli, "Password: ", cli->io.err)) != NULL) {
        PQfinish(conn);
        conn = sql_connect_unpinned(SQL_WORDS("dbname", dsn, "password", password), true);
        free(password);
    }
    if (PQstatus(conn) != CONNECTION_OK) {
        (void)cli_error(cli, "%s", PQerrorMessage(conn));
        PQfinish(conn);
        return NULL;
    }
    PQclear(PQexec(conn, "SET search_path = pg_catalog")); /* the database's owner may have operators of their own */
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
    json_auto_t *local = json_object();
    json_t *document, *dynamic;
    char name[NAME_LEN];

    if (conn == NULL)
        return 1;
    dynamic = generate_parameters();
    parameters_read(conn, dynamic, local);
    document = generate_base(dynamic);
    setting_get(conn, "cluster_name", name, sizeof(name));
    if (name[0] != '\0')
        json_object_set_new(document, "scope", json_string(name));
    json_object_set_new(document, "postgresql", running_postgresql(conn, local));
    PQfinish(conn);
    return generate_write(cli, document);
}
