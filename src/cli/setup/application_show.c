/* Prints an application's connection strings, and where its password is. */

#include "application.h"

#include "cli/client/connection.h"
#include "cli/internal.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/cluster_description.h"
#include "pgquorum/config/managed.h"

#include <libpq-fe.h>
#include <stdio.h>

/* The only database that has its owner's name; "" if there is none, or several. */
static void find_application(struct setup *s, const struct cluster *c, char ret[NAME_LEN])
{
    conn_auto *conn = db_connect(s, (struct login){.member = cluster_leader(c)});
    result_auto *rows = PQexec(conn, "SELECT datname FROM pg_database WHERE datname = pg_get_userbyid(datdba) "
                                     "AND datname <> 'postgres'");

    snprintf(ret, NAME_LEN, "%s", PQntuples(rows) == 1 ? PQgetvalue(rows, 0, 0) : "");
}

/* Prints the string and sets that field of the result. False if the cluster has no such route. */
static bool show_route(struct setup *s, const struct cluster *c, const struct connection *how, const char *prefix,
                       const char *field, const char *label)
{
    buf_auto uri = {.max = 1 << 16};
    char key[NAME_LEN];

    if (!connection_write(s->cli, c, how, &uri))
        return false;
    snprintf(key, sizeof(key), "%s%s", prefix, field);
    json_object_set_new(s->result, key, json_string(buf_cstr(&uri)));
    setup_say(s, "    %-11s %s", label, buf_cstr(&uri));
    return true;
}

static void say_more(const struct setup *s, const char *line)
{
    setup_say(s, "                %s", line);
}

static void explain_url(const struct setup *s, const struct cluster *c, const struct connection *how, bool shown)
{
    if (!shown)
        setup_say(s, "    URL         None yet: a URL for every driver needs one address that follows the primary.");
    if (shown && cluster_uses_tls(s->cli, c))
        say_more(s, "For node-postgres, write sslmode=no-verify.");
    if (shown && how->route == VIA_MEMBERS)
        say_more(s, "It names the only host. With more hosts it needs an address that follows the primary.");
    if (!shown || how->route == VIA_MEMBERS)
        say_more(s, ONE_ADDRESS_BY_HAPROXY);
    if (how->route == VIA_MEMBERS)
        say_more(s, ONE_ADDRESS_BY_VIP);
}

/* A user who only `reads` is printed after the owner, and gets no advice again. */
static void show_routes(struct setup *s, const char *name, const char *role, bool reads)
{
    cluster_auto c = {.api = api_cluster_take(setup_get(s, "/cluster")),
                      .state = with_config_in_use(setup_get(s, "/state"))};
    struct connection how = {.driver = FOR_ANY, .route = connection_usual_route(&c)};
    const char *prefix = reads ? "read_only_" : "";
    char found[NAME_LEN] = "";
    bool shown;

    if (name == NULL && !same_text(s->command, "init"))
        find_application(s, &c, found);
    how.dbname = found[0] != '\0' ? found : name;
    how.username = role != NULL ? role : how.dbname;
    shown = show_route(s, &c, &how, prefix, "plain_uri", "URL");
    if (!reads)
        explain_url(s, &c, &how, shown);

    how.driver = FOR_LIBPQ;
    (void)show_route(s, &c, &how, prefix, "uri", "libpq only");
    how.driver = FOR_FRAMEWORK;
    if (connection_addresses_nr(s->cli, &c, &how) > 1 && show_route(s, &c, &how, prefix, "framework_uri", "frameworks"))
        say_more(s, "The same, as DATABASE_URL for Django and SQLAlchemy.");
    if (!reads && connection_binds_channel(s->cli, &c, &how))
        say_more(s, OLD_LIBPQ_ADVICE);
    how.driver = FOR_LIBPQ;
    how.route = VIA_PGBOUNCER;
    if (show_route(s, &c, &how, prefix, "pgbouncer_uri", "PgBouncer"))
        say_more(s, "This too is only for libpq.");
    if (!reads)
        say_more(s, "psql and psycopg use libpq. For Java, Go, Node.js and asyncpg: `pgquorum help dsn`");
}

void application_show_one(struct setup *s, const char *name, const char *role)
{
    bool quiet = s->quiet;

    s->quiet = true; /* the result of --format json has every string */
    show_routes(s, name, role, false);
    s->quiet = quiet;
    if (json_given(s->result, "plain_uri") != NULL) {
        setup_say(s, "\nConnect with any driver (for node-postgres and Java, see `pgquorum help dsn`):");
        setup_say(s, "    %s", member_text(s->result, "plain_uri"));
    } else if (json_given(s->result, "uri") != NULL) {
        setup_say(s, "\nConnect with psql, or any driver that uses libpq (for others, see `pgquorum help dsn`):");
        setup_say(s, "    %s", member_text(s->result, "uri"));
    }
}

void application_show(struct setup *s, const char *name)
{
    const struct config *config = s->cli->config;

    show_routes(s, name, NULL, false);
    if (config->postgresql.replication.sslrootcert != NULL && cluster_issued_api_certificate(config))
        setup_say(s, "    CA file     %s", managed_clients_file(config, (char[PATH_MAX]){0}));
}

void application_show_role(struct setup *s, const char *name, const char *role, bool reads)
{
    setup_say(s, "\nThe %s %s:", reads ? "read-only user" : "owner", role);
    show_routes(s, name, role, reads);
}

void password_show(struct setup *s, const char *role, const char *field)
{
    char path[PATH_MAX];
    bool here = account_can(s, "-f", password_path(s, role, path));

    setup_say(s, "    password    %s %s", here ? "in" : "unchanged; if pgquorum made it, the host that did has", path);
    if (here)
        json_object_set_new(s->result, field, json_string(path));
}
