/* Prints an application's connection strings, and where its password is. */

#include "application.h"

#include "cli/client/connection.h"
#include "cli/internal.h"
#include "cli/setup/setup.h"
#include "jobs/common/query.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <libpq-fe.h>
#include <stdio.h>

/* The only database that has its owner's name; "" if there is none, or several. */
static void find_application(struct setup *s, const struct cluster *c, char ret[NAME_LEN])
{
    PGconn *conn = db_connect(s, cluster_leader(c), NULL, NULL);
    PGresult *rows = PQexec(conn, "SELECT datname FROM pg_database WHERE datname = pg_get_userbyid(datdba) "
                                  "AND datname <> 'postgres'");

    snprintf(ret, NAME_LEN, "%s", PQntuples(rows) == 1 ? PQgetvalue(rows, 0, 0) : "");
    PQclear(rows);
    PQfinish(conn);
}

static void show_route(struct setup *s, const struct cluster *c, const struct connection *how, const char *field,
                       const char *label)
{
    buf_auto uri = {.max = 1 << 16};

    if (connection_write(s->cli, c, how, &uri)) {
        json_object_set_new(s->result, field, json_string(buf_cstr(&uri)));
        setup_say(s, "    %-11s %s", label, buf_cstr(&uri));
    }
}

static void show_routes(struct setup *s, const char *name, const char *role, const char *field, const char *pooled)
{
    cluster_auto c = {.document = setup_get(s, "/cluster"), .state = setup_get(s, "/state")};
    struct connection how = {.route = cluster_vip(&c)[0] != '\0' ? VIA_VIP : VIA_MEMBERS};
    char found[NAME_LEN] = "";

    if (name == NULL && !same_text(s->command, "init"))
        find_application(s, &c, found);
    how.dbname = found[0] != '\0' ? found : name;
    how.username = role != NULL ? role : how.dbname;
    show_route(s, &c, &how, field, "clients");
    if (how.route == VIA_MEMBERS && role == NULL)
        setup_say(s, "                This names today's members; each `pgquorum join` prints the new string.");
    how.route = VIA_PGBOUNCER;
    show_route(s, &c, &how, pooled, "PgBouncer");
}

void application_show(struct setup *s, const char *name)
{
    show_routes(s, name, NULL, "uri", "pgbouncer_uri");
    setup_say(s, "                For Java and Node.js: see `pgquorum help dsn`");
}

void application_show_role(struct setup *s, const char *name, const char *role, bool reads)
{
    setup_say(s, "\nThe %s %s:", reads ? "read-only user" : "owner", role);
    show_routes(s, name, role, reads ? "read_only_uri" : "uri", reads ? "read_only_pgbouncer_uri" : "pgbouncer_uri");
}

void password_show(struct setup *s, const char *role, const char *field)
{
    char path[PATH_MAX];
    bool here = account_can(s, "-f", password_path(s, role, path));

    setup_say(s, "    password    %s %s", here ? "in" : "unchanged; if pgquorum made it, the host that did has", path);
    if (here)
        json_object_set_new(s->result, field, json_string(path));
}
