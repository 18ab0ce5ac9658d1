/* Creates an application's database, roles and password files, for `init` and `database create`. Only what is missing
 * is created, so the commands can be repeated. */

#include "application.h"
#include "init.h"

#include "cli/internal.h"
#include "cli/setup/setup.h"
#include "jobs/common/query.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/config.h"

#include <libpq-fe.h>
#include <stdio.h>

bool role_reserved(const char *name)
{
    return starts_with(name, "pg_") || starts_with(name, AGENT_SUPERUSER) || same_text(name, "replicator") ||
           same_text(name, "pgbouncer") || same_text(name, "public");
}

int application_check_word(struct setup *s, const char *what, const char *name)
{
    if (name != NULL && (name[0] == '\0' || !utf8_valid(name) || !config_name_valid(name))) {
        return setup_fail(s, SETUP_USAGE, "%s: expected 1 to %d bytes without slashes and control characters", what,
                          NAME_LEN - 1);
    }
    return 0;
}

int application_check_unreserved(struct setup *s, const char *what, const char *name)
{
    static const char *const taken[] = {"postgres", "template0", "template1", NULL};

    if (name != NULL && (role_reserved(name) || text_listed(taken, name)))
        return setup_fail(s, SETUP_USAGE, "%s: the name %s is reserved; choose another", what, name);
    return 0;
}

int application_check_name(struct setup *s)
{
    const char *name = cli_text(s->cli, "database");
    int rv = application_check_word(s, "--database", name);

    return rv != 0 ? rv : application_check_unreserved(s, "--database", name);
}

/* Creates what is missing on the leader. */
struct creation {
    struct db db;
    bool dry_run;
    bool read_only; /* the leader is that of a standby cluster */
};

const char *password_path(const struct setup *s, const char *role, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s/database-%s.password", s->directory, role);
    return ret;
}

/* Whether `role` exists and has the rights of `like`, as that role itself and each superuser do. */
static bool has_rights(struct db *db, const char *role, const char *like)
{
    return DB_ANY(db,
                  "SELECT FROM pg_roles r, pg_roles o WHERE r.rolname = $1"
                  " AND (r.rolsuper OR o.rolname = $2 AND pg_has_role(r.oid, o.oid, 'MEMBER'))",
                  role, like);
}

/* Records that something is missing. Returns whether to create it: not after an error, and not in a dry run. */
static bool may_create(const struct creation *creation, const char *what, const char *name)
{
    struct setup *s = creation->db.setup;

    if (creation->read_only)
        db_fail(s, STANDBY_CLUSTER_READ_ONLY);
    if (db_failed(s))
        return false;
    s->changed = true;
    if (creation->dry_run)
        setup_say(s, "Would create %s %s.", what, name);
    return !creation->dry_run;
}

void password_set(struct db *db, const char *role, const char *password)
{
    char *verifier = password != NULL ? PQencryptPasswordConn(db->conn, password, role, INIT_METHOD) : NULL;

    if (verifier == NULL)
        db_fail(db->setup, "cannot generate a password");
    DB_EXECUTE(db, "SELECT format('ALTER ROLE %I LOGIN PASSWORD %L', $1::text, $2::text)", role, verifier);
    PQfreemem(verifier);
}

void password_renew(struct db *db, const char *role, const char *password)
{
    struct setup *s = db->setup;
    json_auto_t *secret = password != NULL ? json_string_nocheck(password) : new_secret();
    buf_auto line = {.max = PASSWORD_LEN_MAX + 2};
    char path[PATH_MAX];

    password_set(db, role, json_string_value(secret));
    if (db_failed(s))
        return;
    buf_printf(&line, "%s\n", json_string_value(secret));
    (void)password_path(s, role, path);
    (void)write_outcome(s, path, file_store(s, path, buf_cstr(&line), 0600));
}

/* A new role always gets a new password: the file may be that of a role which was dropped because its password had
 * leaked. */
static void create_role(struct creation *creation, const char *role)
{
    struct db *db = &creation->db;
    struct setup *s = db->setup;
    char path[PATH_MAX];

    if (has_rights(db, role, role) || !may_create(creation, "the role", role))
        return;
    if (account_can(s, "-f", password_path(s, role, path)))
        setup_warn(s, "the role %s is new, so it gets a new password, which replaces the one in %s", role, path);
    DB_RUN(db, "BEGIN");
    DB_EXECUTE(db, "SELECT format('CREATE ROLE %I', $1::text)", role);
    password_renew(db, role, NULL);
    DB_RUN(db, "COMMIT");
}

/* Grants read access to the whole database in one transaction. Default privileges cover what the owner, or the role of
 * `pgquorum psql`, creates later. */
static const char reader_sql[] =
    "SELECT format('DO %L', 'BEGIN ' || string_agg(format(template, name, $1::text), '') || ' END') FROM ("
    " SELECT 'GRANT CONNECT ON DATABASE %I TO %I;', current_database()"
    " UNION SELECT 'GRANT ' || what || ' SCHEMA %I TO %I;', nspname FROM pg_namespace,"
    "  unnest('{USAGE ON, SELECT ON ALL TABLES IN, SELECT ON ALL SEQUENCES IN}'::text[]) what"
    "  WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'"
    " UNION SELECT 'ALTER DEFAULT PRIVILEGES FOR ROLE %I GRANT ' || what || ' TO %I;', rolname FROM pg_roles,"
    "  unnest('{USAGE ON SCHEMAS, SELECT ON TABLES, SELECT ON SEQUENCES}'::text[]) what"
    "  WHERE oid = 10 OR rolname = $2) t(template, name)";

/* Whether reader_sql has run in the session's database. It grants all rights together, so we test only one. */
static bool is_reader(struct db *db, const char *reader, const char *owner)
{
    return DB_ANY(db,
                  "SELECT FROM pg_default_acl, aclexplode(defaclacl)"
                  " WHERE pg_get_userbyid(grantee) = $1 AND pg_get_userbyid(defaclrole) = $2"
                  " AND defaclnamespace = 0 AND defaclobjtype = 'r' AND privilege_type = 'SELECT'",
                  reader, owner);
}

/* `database` is NULL in a dry run for a database that does not exist. An existing reader gets the grants again, for
 * the tables that other roles have created since. */
static void create_reader(struct creation *creation, const struct cluster *c, const char *database, const char *reader,
                          const char *owner)
{
    bool grants = !creation->dry_run && !creation->read_only;

    db_open_leader(&creation->db, c, database);
    create_role(creation, reader);
    if (database == NULL || !is_reader(&creation->db, reader, owner))
        grants = may_create(creation, "the privileges of", reader);
    if (grants)
        DB_EXECUTE(&creation->db, reader_sql, reader, owner);
}

/* An existing database may have any name and owner. */
static bool takes_reserved_name(struct setup *s, const char *name, bool exists)
{
    if (application_check_unreserved(s, "--read-only-user", cli_text(s->cli, "read-only-user")) != 0)
        return true;
    return !exists && (application_check_unreserved(s, "NAME", name) != 0 ||
                       application_check_unreserved(s, "--owner", cli_text(s->cli, "owner")) != 0);
}

int application_create(struct setup *s, const char *name)
{
    cluster_auto c = {.document = setup_get(s, "/cluster")};
    const char *owner = cli_text(s->cli, "owner"), *reader = cli_text(s->cli, "read-only-user"), *present;
    struct creation creation = {.db = {.setup = s, .purpose = "create the database or a role"},
                                .dry_run = cli_flag(s->cli, "dry-run"),
                                .read_only = member_is(cluster_leader(&c), "role", "standby_leader")};
    struct db *db = &creation.db;
    result_auto *found = NULL;
    int failure = SETUP_FAILED;
    char path[PATH_MAX];

    db_open_leader(db, &c, NULL);
    found = DB_ROWS(db, "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = $1", name);
    present = PQntuples(found) > 0 ? PQgetvalue(found, 0, 0) : NULL;
    if (owner == NULL)
        owner = present != NULL && !same_text(s->command, "init") ? present : name;
    if (!db_failed(s) && takes_reserved_name(s, name, present != NULL)) {
        failure = SETUP_USAGE;
    } else if (present != NULL && !same_text(present, owner) &&
               (cli_flag(s->cli, "owner") || !has_rights(db, owner, owner))) {
        db_fail(s, "the database %s has another owner, so it was left as it is: it belongs to %s, not to %s", name,
                present, owner);
    } else if (reader != NULL && (same_text(reader, owner) || has_rights(db, reader, owner))) {
        failure = setup_fail(s, SETUP_USAGE, "--read-only-user: %s is the owner, or has its rights", reader);
    }
    create_role(&creation, owner);
    if (present == NULL && may_create(&creation, "the database", name))
        DB_EXECUTE(db, "SELECT format('CREATE DATABASE %I OWNER %I', $1::text, $2::text)", name, owner);
    if (reader != NULL)
        create_reader(&creation, &c, present == NULL && creation.dry_run ? NULL : name, reader, owner);
    json_object_set_new(s->result, "owner", json_string(owner));
    if (!db_failed(s) && account_can(s, "-f", password_path(s, owner, path)))
        json_object_set_new(s->result, "password_file", json_string(path));
    db_close(db);
    return db_failed(s) ? failure : 0;
}
