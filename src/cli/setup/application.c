/* An application's database and owner, and the connection strings that `init`, `join` and `pgbouncer setup` print. */

#include "account.h"
#include "init.h"

#include "cli/client/connection.h"
#include "cli/migrate/migrate.h"
#include "pgquorum/scoped.h"
#include "pgquorum/text.h"

#include <errno.h>
#include <libpq-fe.h>

bool role_reserved(const char *name)
{
    return starts_with(name, "pg_") || starts_with(name, AGENT_SUPERUSER) || same_text(name, "replicator") ||
           same_text(name, "pgbouncer") || same_text(name, "public");
}

int application_check_name(struct setup *s)
{
    static const char *const taken[] = {"postgres", "template0", "template1", NULL};
    const char *name = cli_text(s->cli, "database");

    if (name == NULL)
        return 0;
    if (setup_check_name(s, "database", name) != 0)
        return SETUP_USAGE;
    if (role_reserved(name) || text_listed(taken, name))
        return setup_fail(s, SETUP_USAGE, "--database: the name %s is reserved; choose another", name);
    return 0;
}

/* As the agent's user, since libpq reads files that the configuration names. */
static PGconn *connect_leader(struct setup *s, const struct cluster *c)
{
    const json_t *leader = cluster_leader(c);
    struct account_scope scope;
    PGconn *conn = NULL;

    if (account_enter(s, &scope))
        conn = connect_as(s->cli->config, &s->cli->config->postgresql.superuser, member_text(leader, "host"),
                          (int)member_count(leader, "port"));
    account_leave(&scope);
    return conn;
}

/* The number of rows, -1 on failure. */
static int execute(PGconn *conn, const char *sql, const char *parameter)
{
    PGresult *rows = PQexecParams(conn, sql, parameter != NULL, NULL, &parameter, NULL, NULL, 0);
    int n = PQresultStatus(rows) == PGRES_TUPLES_OK || PQresultStatus(rows) == PGRES_COMMAND_OK ? PQntuples(rows) : -1;

    PQclear(rows);
    return n;
}

static int fail_sql(struct setup *s, const PGconn *conn, const char *what)
{
    const char *error = PQerrorMessage(conn);

    return setup_fail(s, SETUP_FAILED, "cannot create the %s: %.*s. Repeat the command", what,
                      (int)strcspn(error, "\n"), error);
}

/* The file comes first and is never replaced, so an interrupted run loses no password. */
static int create_owner(struct setup *s, PGconn *conn, const char *name, const char *quoted, const char *path)
{
    json_auto_t *secret = new_secret(), *sql = NULL;
    buf_auto stored = {0};
    int rv = 0, error = file_load_as_account(s, path, &stored) ? 0 : errno;
    char *verifier;

    if (error == ENOENT && secret != NULL) {
        buf_printf(&stored, "%s\n", json_string_value(secret));
        error = file_store(s, path, buf_cstr(&stored), 0600);
    }
    stored.len = strcspn(buf_cstr(&stored), "\r\n");
    verifier = PQencryptPasswordConn(conn, buf_cstr(&stored), name, INIT_METHOD);
    sql = json_sprintf("CREATE ROLE %s LOGIN PASSWORD '%s'", quoted, verifier != NULL ? verifier : "");
    if (error != 0 || stored.len == 0)
        rv = setup_fail(s, SETUP_FAILED, "cannot keep a password in %s: %s", path,
                        error != 0 ? strerror(error) : "its first line is empty");
    else if (verifier == NULL || execute(conn, json_string_value(sql), NULL) < 0)
        rv = fail_sql(s, conn, "database's owner");
    PQfreemem(verifier);
    return rv;
}

int application_create(struct setup *s, const char *name)
{
    cluster_auto c = {.document = setup_get(s, "/cluster")};
    PGconn *conn = connect_leader(s, &c);
    char path[PATH_MAX], *quoted = NULL;
    /* In strict mode it would wait for the first standby, which needs the token that `init` prints afterwards. */
    bool alone = json_array_size(json_object_get(c.document, "members")) == 1;
    int roles = -1, databases = -1, rv = 0;
    json_auto_t *sql = NULL;

    snprintf(path, sizeof(path), "%s/database-%s.password", s->directory, name);
    if (PQsetClientEncoding(conn, "UTF8") == 0 && execute(conn, "SET statement_timeout = '2min'", NULL) == 0 &&
        (alone || execute(conn, "SET synchronous_commit = on", NULL) == 0)) {
        quoted = PQescapeIdentifier(conn, name, strlen(name));
        roles = execute(conn, "SELECT FROM pg_roles WHERE rolname = $1", name);
        databases = execute(conn, "SELECT FROM pg_database WHERE datname = $1", name);
    }
    if (quoted == NULL || roles < 0 || databases < 0)
        rv = fail_sql(s, conn, "database");
    else if (roles == 0 && databases > 0)
        rv = setup_fail(s, SETUP_FAILED, "the database %s exists and has another owner, so it was left as it is", name);
    else if (roles == 0)
        rv = create_owner(s, conn, name, quoted, path);
    if (rv == 0 && databases == 0) {
        sql = json_sprintf("CREATE DATABASE %s OWNER %s", quoted, quoted);
        rv = execute(conn, json_string_value(sql), NULL) == 0 ? 0 : fail_sql(s, conn, "database");
        s->changed = true;
    }
    if (rv == 0 && account_can(s, "-f", path))
        json_object_set_new(s->result, "password_file", json_string(path));
    PQfreemem(quoted);
    PQfinish(conn);
    return rv;
}

/* The only database that has its owner's name; "" if there is none, or several. */
static void find_application(struct setup *s, const struct cluster *c, char ret[NAME_LEN])
{
    PGconn *conn = connect_leader(s, c);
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

void application_show(struct setup *s, const char *name)
{
    cluster_auto c = {.document = setup_get(s, "/cluster"), .state = setup_get(s, "/state")};
    struct connection how = {.route = cluster_vip(&c)[0] != '\0' ? VIA_VIP : VIA_MEMBERS};
    char found[NAME_LEN] = "";

    if (name == NULL && !same_text(s->command, "init"))
        find_application(s, &c, found);
    how.dbname = how.username = found[0] != '\0' ? found : name;
    show_route(s, &c, &how, "uri", "clients");
    if (how.route == VIA_MEMBERS)
        setup_say(s, "                This names today's members; each `pgquorum join` prints the new string.");
    how.route = VIA_PGBOUNCER;
    show_route(s, &c, &how, "pgbouncer_uri", "PgBouncer");
    setup_say(s, "                For Java and Node.js: see `pgquorum help dsn`");
}
