/* An application's database and roles, for `init` and `database create`, and the connection strings that those, `join`
 * and `pgbouncer setup` print. */

#include "account.h"
#include "init.h"

#include "cli/client/connection.h"
#include "cli/migrate/migrate.h"
#include "pgquorum/scoped.h"
#include "pgquorum/text.h"
#include "pgquorum/utf8.h"

#include <libpq-fe.h>

bool role_reserved(const char *name)
{
    return starts_with(name, "pg_") || starts_with(name, AGENT_SUPERUSER) || same_text(name, "replicator") ||
           same_text(name, "pgbouncer") || same_text(name, "public");
}

static int check_name(struct setup *s, const char *what, const char *name)
{
    static const char *const taken[] = {"postgres", "template0", "template1", NULL};

    if (name != NULL && (name[0] == '\0' || !utf8_valid(name) || !config_name_valid(name)))
        return setup_fail(s, SETUP_USAGE, "%s: expected 1 to %d bytes without slashes and control characters", what,
                          NAME_LEN - 1);
    if (name != NULL && (role_reserved(name) || text_listed(taken, name)))
        return setup_fail(s, SETUP_USAGE, "%s: the name %s is reserved; choose another", what, name);
    return 0;
}

int application_check_name(struct setup *s)
{
    return check_name(s, "--database", cli_text(s->cli, "database"));
}

/* As the agent's user, since libpq reads files that the configuration names. `database` NULL: the agent's. */
static PGconn *connect_leader(struct setup *s, const struct cluster *c, const char *database)
{
    const json_t *leader = cluster_leader(c);
    struct config config = *s->cli->config;
    account_auto scope = {0};

    if (database != NULL)
        config.postgresql.database = (char *)database;
    if (leader == NULL || !account_enter(s, &scope))
        return NULL;
    return connect_as(&config, &config.postgresql.superuser, member_text(leader, "host"),
                      (int)member_count(leader, "port"));
}

/* A session that changes the leader. After its first error, it runs nothing more. */
struct session {
    struct setup *setup;
    PGconn *conn;
    bool dry_run;
    bool read_only; /* the leader is that of a standby cluster */
    int rv;
};

/* The first value of the result, NULL none. `one` and `two` are $1 and $2, unless NULL. */
static json_t *ask(struct session *db, const char *sql, const char *one, const char *two)
{
    const char *names[] = {one, two};
    int n = (one != NULL) + (two != NULL);
    bool usable = db->rv == 0 && PQstatus(db->conn) == CONNECTION_OK; /* a query would replace the login's error */
    PGresult *rows = usable ? PQexecParams(db->conn, sql, n, NULL, names, NULL, NULL, 0) : NULL;
    const char *error = db->conn != NULL ? PQerrorMessage(db->conn) : "the cluster has no primary now";
    json_t *value = PQntuples(rows) > 0 ? json_string(PQgetvalue(rows, 0, 0)) : NULL;

    if (db->rv == 0 && PQresultStatus(rows) != PGRES_TUPLES_OK && PQresultStatus(rows) != PGRES_COMMAND_OK)
        db->rv = setup_fail(db->setup, SETUP_FAILED, "cannot create the database or a role: %.*s. Repeat the command",
                            (int)strcspn(error, "\n"), error);
    PQclear(rows);
    return value;
}

/* Runs the statement that the query `sql` returns. So the server quotes the names. */
static void execute(struct session *db, const char *sql, const char *one, const char *two)
{
    json_auto_t *statement = ask(db, sql, one, two);

    if (statement != NULL)
        json_decref(ask(db, json_string_value(statement), NULL, NULL));
}

/* A lone member in strict mode would wait for the first standby, which needs the token that `init` prints afterwards.
 * A slow CREATE ROLE must not bring its verifier into the log. */
static void session_open(struct session *db, const struct cluster *c, const char *database)
{
    PQfinish(db->conn);
    db->conn = connect_leader(db->setup, c, database);
    json_decref(ask(db, "SELECT set_config(name, value, false) FROM (VALUES ('synchronous_commit', $1::text),"
                        " ('client_encoding', 'UTF8'), ('statement_timeout', '2min'), ('log_statement', 'none'),"
                        " ('log_min_duration_statement', '-1'), ('log_min_error_statement', 'panic')) t(name, value)",
                    json_array_size(cluster_members(c)) == 1 ? "local" : "on", NULL));
}

static const char *password_path(const struct setup *s, const char *role, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s/database-%s.password", s->directory, role);
    return ret;
}

/* Whether `role` exists and has the rights of `like`, as that role itself and each superuser do. */
static bool has_rights(struct session *db, const char *role, const char *like)
{
    json_auto_t *found = ask(db, "SELECT 1 FROM pg_roles r, pg_roles o WHERE r.rolname = $1 AND (r.rolsuper OR"
                                 " o.rolname = $2 AND pg_has_role(r.oid, o.oid, 'MEMBER'))",
                             role, like);

    return found != NULL;
}

/* Records that something is missing. Returns whether to create it: not after an error, and not in a dry run. */
static bool may_create(struct session *db, const char *what, const char *name)
{
    struct setup *s = db->setup;

    if (db->rv == 0 && db->read_only)
        db->rv = setup_fail(s, SETUP_FAILED, "a standby cluster is read-only; run this on the cluster that it follows");
    if (db->rv != 0)
        return false;
    s->changed = true;
    if (db->dry_run)
        setup_say(s, "Would create %s %s.", what, name);
    return !db->dry_run;
}

/* A new role always gets a new password: the file may be that of a role which was dropped because its password had
 * leaked. The file is written inside the transaction. So an interrupted run leaves no role without its password, and a
 * concurrent run fails before it replaces the file. */
static void create_role(struct session *db, const char *role)
{
    struct setup *s = db->setup;
    json_auto_t *secret = NULL, *line = NULL;
    char path[PATH_MAX], *verifier = NULL;

    if (has_rights(db, role, role) || !may_create(db, "the role", role))
        return;
    secret = new_secret();
    if (secret != NULL) {
        line = json_sprintf("%s\n", json_string_value(secret));
        verifier = PQencryptPasswordConn(db->conn, json_string_value(secret), role, INIT_METHOD);
    }
    if (line == NULL || verifier == NULL)
        db->rv = setup_fail(s, SETUP_FAILED, "cannot generate a password");
    if (account_can(s, "-f", password_path(s, role, path)))
        setup_warn(s, "the role %s is new, so it gets a new password, which replaces the one in %s", role, path);
    json_decref(ask(db, "BEGIN", NULL, NULL));
    execute(db, "SELECT format('CREATE ROLE %I LOGIN PASSWORD %L', $1::text, $2::text)", role, verifier);
    if (db->rv == 0)
        db->rv = write_outcome(s, path, file_store(s, path, json_string_value(line), 0600));
    json_decref(ask(db, "COMMIT", NULL, NULL));
    PQfreemem(verifier);
}

/* One transaction. Default privileges cover what the owner, or the role of `pgquorum psql`, creates later. */
static const char reader_sql[] =
    "SELECT format('DO %L', 'BEGIN ' || string_agg(format(template, name, $1::text), '') || ' END') FROM ("
    " SELECT 'GRANT CONNECT ON DATABASE %I TO %I;', current_database()"
    " UNION SELECT 'GRANT ' || what || ' SCHEMA %I TO %I;', nspname FROM pg_namespace,"
    "  unnest('{USAGE ON, SELECT ON ALL TABLES IN, SELECT ON ALL SEQUENCES IN}'::text[]) what"
    "  WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'"
    " UNION SELECT 'ALTER DEFAULT PRIVILEGES FOR ROLE %I GRANT ' || what || ' TO %I;', rolname FROM pg_roles,"
    "  unnest('{USAGE ON SCHEMAS, SELECT ON TABLES, SELECT ON SEQUENCES}'::text[]) what"
    "  WHERE oid = 10 OR rolname = $2) t(template, name)";

/* In the session's database. reader_sql grants all rights together, so one of them stands for the others. */
static bool is_reader(struct session *db, const char *reader, const char *owner)
{
    json_auto_t *found = ask(db, "SELECT 1 FROM pg_default_acl, aclexplode(defaclacl)"
                                 " WHERE pg_get_userbyid(grantee) = $1 AND pg_get_userbyid(defaclrole) = $2"
                                 " AND defaclnamespace = 0 AND defaclobjtype = 'r' AND privilege_type = 'SELECT'",
                             reader, owner);

    return found != NULL;
}

/* `database` is NULL in a dry run for a database that does not exist. An existing reader gets the grants again, for
 * the tables that other roles have created since. */
static void create_reader(struct session *db, const struct cluster *c, const char *database, const char *reader,
                          const char *owner)
{
    bool grants = !db->dry_run && !db->read_only;

    session_open(db, c, database);
    create_role(db, reader);
    if (database == NULL || !is_reader(db, reader, owner))
        grants = may_create(db, "the privileges of", reader);
    if (grants)
        execute(db, reader_sql, reader, owner);
}

int application_create(struct setup *s, const char *name)
{
    cluster_auto c = {.document = setup_get(s, "/cluster")};
    const char *owner = cli_text(s->cli, "owner"), *reader = cli_text(s->cli, "read-only-user"), *present;
    struct session db = {.setup = s,
                         .dry_run = cli_flag(s->cli, "dry-run"),
                         .read_only = member_is(cluster_leader(&c), "role", "standby_leader")};
    json_auto_t *found = NULL;
    char path[PATH_MAX];

    session_open(&db, &c, NULL);
    found = ask(&db, "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = $1", name, NULL);
    present = json_string_value(found);
    if (owner == NULL)
        owner = present != NULL && !same_text(s->command, "init") ? present : name;
    if (present != NULL && !same_text(present, owner) && (cli_flag(s->cli, "owner") || !has_rights(&db, owner, owner)))
        db.rv = setup_fail(s, SETUP_FAILED, "the database %s has another owner, so it was left as it is: it belongs "
                                            "to %s, not to %s",
                           name, present, owner);
    else if (reader != NULL && (same_text(reader, owner) || has_rights(&db, reader, owner)))
        db.rv = setup_fail(s, SETUP_USAGE, "--read-only-user: %s is the owner, or has its rights", reader);
    create_role(&db, owner);
    if (present == NULL && may_create(&db, "the database", name))
        execute(&db, "SELECT format('CREATE DATABASE %I OWNER %I', $1::text, $2::text)", name, owner);
    if (reader != NULL)
        create_reader(&db, &c, present == NULL && db.dry_run ? NULL : name, reader, owner);
    json_object_set_new(s->result, "owner", json_string(owner));
    if (db.rv == 0 && account_can(s, "-f", password_path(s, owner, path)))
        json_object_set_new(s->result, "password_file", json_string(path));
    PQfinish(db.conn);
    return db.rv;
}

/* The only database that has its owner's name; "" if there is none, or several. */
static void find_application(struct setup *s, const struct cluster *c, char ret[NAME_LEN])
{
    PGconn *conn = connect_leader(s, c, NULL);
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

/* ---- database create ---- */

static void show_role(struct setup *s, const char *name, const char *role, bool reads)
{
    char path[PATH_MAX];
    bool here = account_can(s, "-f", password_path(s, role, path));

    setup_say(s, "\nThe %s %s:", reads ? "read-only user" : "owner", role);
    show_routes(s, name, role, reads ? "read_only_uri" : "uri", reads ? "read_only_pgbouncer_uri" : "pgbouncer_uri");
    setup_say(s, "    password    %s %s", here ? "in" : "unchanged; if pgquorum made it, the host that did has", path);
    if (reads && here)
        json_object_set_new(s->result, "read_only_password_file", json_string(path));
}

static int create_database(struct setup *s)
{
    const struct cli_args *args = &s->cli->args;
    const char *name = args->texts[1], *reader = cli_text(s->cli, "read-only-user");
    int rv;

    if (args->texts_nr != 2 || !same_text(args->texts[0], "create"))
        return setup_fail(s, SETUP_USAGE, "expected `pgquorum database create NAME`");
    if ((rv = check_name(s, "NAME", name)) != 0 || (rv = check_name(s, "--owner", cli_text(s->cli, "owner"))) != 0 ||
        (rv = check_name(s, "--read-only-user", reader)) != 0)
        return rv;
    if (!s->resumed)
        return setup_fail(s, SETUP_FAILED, CLI_NO_CLUSTER);
    if (s->witness)
        return setup_fail(s, SETUP_FAILED, "a witness has no database passwords; run this on a database host");
    if ((rv = application_create(s, name)) != 0)
        return rv;
    s->running = true;
    json_object_set_new(s->result, "dry_run", json_boolean(cli_flag(s->cli, "dry-run")));
    if (cli_flag(s->cli, "dry-run")) {
        setup_say(s, "Dry run: nothing %s.", s->changed ? "was created" : "is missing");
        return 0;
    }
    setup_say(s, "The database %s is ready.", name);
    show_role(s, name, member_text(s->result, "owner"), false);
    if (reader != NULL)
        show_role(s, name, reader, true);
    return 0;
}

int database_verb(struct cli *cli)
{
    struct setup s;
    int rv;

    cli->config_file = cli_node_file(cli);
    rv = setup_open(&s, cli, "database");
    return setup_close(&s, rv == 0 ? create_database(&s) : rv);
}
