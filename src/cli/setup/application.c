/* Creates an application's database, roles and password files, for `init` and `database create`. Only what is missing
 * is created, so the commands can be repeated. */

#include "application.h"
#include "init.h"

#include "cli/internal.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/config.h"

#include <libpq-fe.h>
#include <stdio.h>

bool role_reserved(const char *name)
{
    return starts_with(name, "pg_") || starts_with(name, AGENT_SUPERUSER) || same_text(name, "replicator") ||
           same_text(name, "pgbouncer") || same_text(name, "public");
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
    int rv = setup_check_name(s, "--database", name);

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

void password_replace_unasked(struct db *db, const char *role)
{
    struct setup *s = db->setup;
    char path[PATH_MAX], aside[PATH_MAX + sizeof(".former")];
    buf_auto former = {0};

    if (!db_failed(s) && account_can(s, "-f", password_path(s, role, path))) {
        snprintf(aside, sizeof(aside), "%s.former", path);
        if (!file_load_as_account(s, path, &former)) {
            db_fail(s, "cannot read %s, which a new password would replace; move that file away", path);
        } else if (write_outcome(s, aside, file_store(s, aside, buf_cstr(&former), 0600)) == 0) {
            setup_warn(s,
                       "the role %s gets a new password, and what its file held is now in %s. To give it that or "
                       "another password of your own, run `pgquorum database password %s --prompt`",
                       role, aside, role);
        }
    }
    password_renew(db, role, NULL);
}

static void create_role(struct creation *creation, const char *role)
{
    struct db *db = &creation->db;

    if (has_rights(db, role, role) || !may_create(creation, "the role", role))
        return;
    DB_RUN(db, "BEGIN");
    DB_EXECUTE(db, "SELECT format('CREATE ROLE %I', $1::text)", role);
    password_replace_unasked(db, role);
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

    db_open_leader(&creation->db, c, database, DB_TIME_LIMIT);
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

/* Refuses an unknown encoding, and an existing database with another one or another locale: neither can be changed. The
 * C library takes "en_US.UTF-8" and "en_US.utf8" for the same. */
static void check_language(struct db *db, const char *name, const json_t *options)
{
    const char *encoding = member_text(options, "encoding"), *locale = member_text(options, "lc_collate");
    result_auto *other = NULL;

    if (json_given(options, "encoding") != NULL && DB_ANY(db, "SELECT WHERE pg_char_to_encoding($1) < 0", encoding))
        db_fail(db->setup, "--encoding: PostgreSQL has no encoding '%s'; most applications want UTF8", encoding);
    other = DB_ROWS(db,
                    "SELECT pg_encoding_to_char(encoding),"
                    " coalesce(to_json(d)->>'datlocale', to_json(d)->>'daticulocale', datcollate)"
                    " FROM pg_database d WHERE datname = $1 AND ($2 <> '' AND encoding <> pg_char_to_encoding($2::name)"
                    " OR $3 <> '' AND (coalesce(to_json(d)->>'datlocprovider', 'c') <> 'c'"
                    "  OR (SELECT count(DISTINCT replace(replace(lower(l), '-', ''), 'posix', 'c')) > 1"
                    "   FROM unnest(ARRAY[$3::text, datcollate::text, datctype::text]) l)))",
                    name, encoding, locale);
    if (PQntuples(other) > 0) {
        db_fail(db->setup,
                "the database %s exists with the encoding %s and the locale %s, which cannot be changed, so "
                "it was left as it is. Choose another name, or drop it first",
                name, result_text(other, 0, 0), result_text(other, 0, 1));
    }
}

/* Only template0 can be copied with another locale or encoding. */
static void create_database(struct db *db, const char *name, const char *owner, const json_t *options)
{
    static const char sql[] = "SELECT format('CREATE DATABASE %I OWNER %I %s', $1::text, $2::text,"
                              " string_agg(format('%I %L', key, value), ' ')) FROM json_each_text($3)";
    json_auto_t *all = json_object();
    text_auto *text = NULL;

    json_object_update(all, (json_t *)options);
    if (json_object_size(all) > 0)
        json_add_text(all, "template", "template0");
    if (json_given(all, "lc_collate") != NULL && PQserverVersion(db->conn) >= 150000)
        json_add_text(all, "locale_provider", "libc");
    text = json_dumps(all, 0);
    DB_EXECUTE(db, sql, name, owner, text);
}

int application_create(struct setup *s, const char *name, const json_t *options)
{
    cluster_auto c = {.api = api_cluster_take(setup_get(s, "/cluster"))};
    const char *owner = cli_text(s->cli, "owner"), *reader = cli_text(s->cli, "read-only-user"), *present;
    struct creation creation = {.db = {.setup = s, .purpose = "create the database or a role"},
                                .dry_run = cli_flag(s->cli, "dry-run"),
                                .read_only = member_in_role(cluster_leader(&c), API_STANDBY_LEADER)};
    struct db *db = &creation.db;
    result_auto *found = NULL;
    int failure = SETUP_FAILED;
    char path[PATH_MAX];

    db_open_leader(db, &c, NULL, DB_TIME_LIMIT);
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
    check_language(db, name, options);
    create_role(&creation, owner);
    if (present == NULL && may_create(&creation, "the database", name))
        create_database(db, name, owner, options);
    if (reader != NULL)
        create_reader(&creation, &c, present == NULL && creation.dry_run ? NULL : name, reader, owner);
    json_object_set_new(s->result, "owner", json_string(owner));
    if (!db_failed(s) && account_can(s, "-f", password_path(s, owner, path)))
        json_object_set_new(s->result, "password_file", json_string(path));
    db_close(db);
    return db_failed(s) ? failure : 0;
}
