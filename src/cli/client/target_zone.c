#include "target_zone.h"

#include "cli/client/local.h"
#include "cli/client/login.h"
#include "cli/client/superuser.h"
#include "cli/setup/account.h"
#include "os/fs.h"
#include "pgdata/conf/conf_value.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"

#include <stdio.h>

enum { ZONES_MAX = 4 }; /* that are shown */

/* The server's zone, that of its log, and those of ALTER DATABASE and ALTER ROLE, which are stored as typed. */
#define ZONES_SQL                                                                                          \
    "SELECT current_setting('TimeZone') UNION ALL SELECT current_setting('log_timezone') UNION ALL SELECT" \
    " coalesce(name, substr(s, 10)) FROM pg_db_role_setting CROSS JOIN unnest(setconfig) s"                \
    " LEFT JOIN pg_timezone_names ON lower(name) = lower(substr(s, 10)) WHERE lower(s) LIKE 'timezone=%'"

static void add_zone(json_t *zones, const char *name)
{
    char printable[NAME_LEN];

    snprintf(printable, sizeof(printable), "%s", name);
    utf8_printable(printable);
    json_add_true(zones, printable, true);
}

static void ask_member(const struct cli *cli, const struct api_member *member, json_t *zones)
{
    conn_auto *conn = connect_as(cli->config, (struct login){.member = member});
    result_auto *rows = sql_try(conn, SQL_WORDS(ZONES_SQL));

    for (int row = 0; row < PQntuples(rows); row++)
        add_zone(zones, result_text(rows, row, 0));
}

/* The files are listed in the order in which they override each other. */
static void ask_files(const char *data_dir, const char *config_dir, json_t *zones)
{
    static const char *const parameters[] = {"timezone", "log_timezone"};
    char path[PG_PATH_LEN], zone[NAME_LEN];

    EACH_OF(parameters, LENGTH_OF(parameters), name) {
        if (conf_file_value(path_join(path, data_dir, "postgresql.auto.conf"), *name, zone, sizeof(zone)) ||
            conf_file_value(path_join(path, config_dir, "postgresql.conf"), *name, zone, sizeof(zone)) ||
            conf_file_value(path_join(path, config_dir, "postgresql.base.conf"), *name, zone, sizeof(zone)))
            add_zone(zones, zone);
    }
}

static void show(const json_t *zones, const struct when *target, FILE *out)
{
    char text[CLI_TEXT_LEN];
    unsigned shown = 0;

    if (json_object_size(zones) == 0) {
        fputs("The database's time zone is not known here.\n", out);
        shown++;
    }
    EACH_KEY(zones, zone) {
        bool known = when_in_zone(target, zone, text);

        if (shown == ZONES_MAX || (known && same_text(text, target->text)))
            continue;
        if (known)
            fprintf(out, "In the database's time zone, %s, that is %s.\n", zone, text);
        else
            fprintf(out, "The database's time zone is %s, which this host does not know.\n", zone);
        shown++;
    }
    if (shown > 0)
        fputs("Your time was read in this host's zone. If it is from the database or its log, add that zone.\n", out);
}

void target_show_in_cluster_zones(const struct cli *cli, const struct cluster *c, const struct when *target, FILE *out)
{
    const struct config_postgresql *pg = &cli->config->postgresql;
    json_auto_t *zones = json_object();
    account_auto scope = {0};

    if (!target->zone_assumed)
        return;
    if (superuser_known(cli) && local_enter(cli, &scope)) {
        if (member_in_state(cluster_leader(c), API_RUNNING))
            ask_member(cli, cluster_leader(c), zones);
        if (json_object_size(zones) == 0)
            ask_files(pg->data_dir, pg->config_dir, zones);
    }
    show(zones, target, out);
}

void target_show_in_file_zones(const char *directory, const struct when *target, FILE *out)
{
    json_auto_t *zones = json_object();

    if (!target->zone_assumed)
        return;
    ask_files(directory, directory, zones);
    show(zones, target, out);
}
