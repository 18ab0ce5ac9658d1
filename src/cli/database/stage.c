/* Creates the temporary database of an import (the stage) and the role that loads it (the loader); see import.h. At the
 * end, one commit gives the stage the wanted name. After an error, both are dropped.
 *
 * The control session holds an advisory lock on the stage's name. So a stage without that lock is abandoned. One that
 * follows its source outlives its command, and so has another prefix. */

#include "import.h"

#include "cli/internal.h"
#include "cli/setup/account.h"
#include "cli/setup/application.h"
#include "cli/setup/db.h"
#include "cli/setup/init.h"
#include "cli/setup/setup.h"
#include "cli/wait.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/member_login.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

enum {
    RENAME_TRIES = 5,
    SESSIONS_END_MS = 60000,
    POLL_MS = 20,
    STAGE_DIGITS = 12,
    KEYWORDS_MAX = 100, /* of libpq */
};

#define REPLACED_PREFIX "pgquorum_replaced_"
#define STAGE_LOCK "(hashtext('" STAGE_PREFIX "'), hashtext($1))"
#define END_SESSIONS "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE "

/* With keepalives, the server frees our lock if this host is lost. */
void import_open_session(struct import *im, struct db *db, const char *database)
{
    db_open_leader(db, im->cluster, database, NO_TIME_LIMIT);
    DB_RUN(db, "SELECT set_config('client_encoding', 'SQL_ASCII', false),"
               " set_config('tcp_keepalives_idle', '10', false), set_config('tcp_keepalives_interval', '10', false)");
}

static void append_option(struct buf *options, const char *name, const char *value)
{
    buf_printf(options, " -c %s=", name);
    for (const char *at = value; *at != '\0'; at++) {
        if (strchr(" \t\n\v\f\r\\", *at) != NULL)
            buf_u8(options, '\\');
        buf_append(options, at, 1);
    }
}

/* `options` are those of libpq, to which ours are added. NULL: the session gets none at all. */
static void open_like(struct db *db, const struct db *model, const char *database, const char *options)
{
    const char *words[2 * KEYWORDS_MAX + 1] = {0};
    account_auto scope = {0};
    PQconninfoOption *login;
    PGconn *conn = NULL;

    if (db_failed(db->setup) || account_require(db->setup, &scope) != 0)
        return;
    login = PQconninfo(model->conn);
    for (size_t i = 0; login != NULL && login[i].keyword != NULL; i++) {
        assert(i < KEYWORDS_MAX);
        words[2 * i] = login[i].keyword;
        words[2 * i + 1] = same_text(login[i].keyword, "options") ? NULL : login[i].val;
    }
    if (login != NULL && options == NULL)
        conn = sql_connect_unpinned(words, false);
    else if (login != NULL)
        conn = sql_connect(SESSION_SQL, 0, words, SQL_WORDS("dbname", database, "options", options));
    db_attach(db, conn);
    PQconninfoFree(login);
}

void import_open_again(struct db *db, const struct db *model, const char *database, const PGresult *settings)
{
    buf_auto all = {.max = STATEMENT_MAX};

    for (int i = 0; i < PQntuples(settings); i++)
        append_option(&all, PQgetvalue(settings, i, 0), PQgetvalue(settings, i, 1));
    open_like(db, model, database, buf_cstr(&all));
    if (same_text(PQparameterStatus(db->conn, "is_superuser"), "on"))
        db_stop_logging(db);
}

void import_open_unpinned(struct db *db, const struct db *model)
{
    open_like(db, model, NULL, NULL);
}

/* ---- removal ---- */

/* No command of ours gives a user's database or role such a name. */
static bool is_stage_name(const char *name)
{
    static_assert(sizeof(STAGE_PREFIX) == sizeof(FOLLOW_PREFIX));

    return (starts_with(name, STAGE_PREFIX) || starts_with(name, FOLLOW_PREFIX)) &&
           strlen(name) == strlen(STAGE_PREFIX) + STAGE_DIGITS &&
           strspn(name + strlen(STAGE_PREFIX), "0123456789abcdef") == STAGE_DIGITS;
}

/* A role that the import has created stays if something else uses it by now. */
bool stage_drop(struct import *im, const char *stage)
{
    struct db *db = &im->control;
    result_auto *roles = NULL;

    assert(is_stage_name(stage));
    PQclear(DB_TRY(db, END_SESSIONS "$1 IN (datname, usename)", stage));
    if (!DB_TRY_EXECUTE(db,
                        "SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname) FROM pg_database"
                        " WHERE datname = $1 AND datistemplate",
                        stage) ||
        !DB_TRY_EXECUTE(db, "SELECT format('DROP DATABASE IF EXISTS %I', $1::text)", stage))
        return false;
    roles = DB_TRY(db, "SELECT oid::regrole " NEW_ROLES, stage);
    for (int i = 0; i < PQntuples(roles); i++)
        (void)DB_TRY_EXECUTE(db, "SELECT 'DROP ROLE ' || $1", PQgetvalue(roles, i, 0));
    return DB_TRY_EXECUTE(db, "SELECT format('DROP ROLE IF EXISTS %I', $1::text)", stage);
}

static void remove_abandoned(struct import *im, const char *stage)
{
    setup_say(im->setup, "Removing %s, which an interrupted import has left.", stage);
    if (!stage_drop(im, stage))
        db_report(&im->control);
}

void stage_remove_abandoned(struct import *im)
{
    struct db *db = &im->control;
    result_auto *stages = DB_ROWS(db, "SELECT rolname FROM pg_roles WHERE rolname ~ " STAGE_PATTERN);

    for (int i = 0; i < PQntuples(stages); i++) {
        const char *stage = PQgetvalue(stages, i, 0);

        if (!DB_ANY(db, "SELECT WHERE pg_try_advisory_lock" STAGE_LOCK, stage))
            continue;
        remove_abandoned(im, stage);
        DB_RUN(db, "SELECT pg_advisory_unlock" STAGE_LOCK, stage);
    }
}

/* A signal may have broken the old sessions, or another member may lead by now. */
void stage_reconnect(struct import *im)
{
    struct setup *s = im->setup;
    cluster_auto now = {0};

    db_close(&im->loader);
    db_close(&im->superuser);
    db_close(&im->control);
    now.api = api_cluster_take(setup_get(s, "/cluster"));
    db_attach(&im->control, db_connect(s, (struct login){.member = cluster_leader(&now), .time_limit = NO_TIME_LIMIT}));
}

void stage_discard(struct import *im)
{
    struct setup *s = im->setup;
    result_auto *locked = NULL;

    if (im->stage[0] == '\0')
        return;
    stage_reconnect(im);
    locked = DB_TRY(&im->control, "SELECT pg_advisory_lock" STAGE_LOCK " FROM set_config('lock_timeout', '5s', true)",
                    im->stage);
    if (!result_ok(locked) || !stage_drop(im, im->stage))
        setup_say(s, "The next import removes what is left of the unfinished database %s.", im->stage);
    im->stage[0] = '\0';
    if (s->changed)
        setup_say(s, "The last commit may have succeeded. If the database %s has objects, it is complete.", im->name);
    else if (db_failed(s))
        setup_say(s, "Nothing was imported. Repeat the command when the cause of the error is gone.");
}

/* ---- creation ---- */

/* Whether the database holds anything that a user has created. Such objects have OIDs from 16384, and those in a schema
 * appear in pg_depend. */
static bool has_objects(struct db *db)
{
    return DB_ANY(db, "SELECT FROM pg_depend WHERE objid >= 16384 AND classid <> 'pg_default_acl'::regclass"
                      " UNION ALL SELECT FROM pg_namespace WHERE oid >= 16384 AND nspname !~ '^(pg_|public$)'"
                      " UNION ALL SELECT FROM pg_largeobject_metadata UNION ALL SELECT FROM pg_publication"
                      " UNION ALL SELECT FROM pg_foreign_data_wrapper"
                      " UNION ALL SELECT FROM pg_replication_slots WHERE database = current_database()"
                      " UNION ALL SELECT FROM pg_subscription JOIN pg_database d ON d.oid = subdbid"
                      "  WHERE datname = current_database() LIMIT 1");
}

/* Whether a database has the wanted name. `db` is then a session in it. */
static bool open_empty_database(struct import *im, struct db *db)
{
    if (!DB_ANY(&im->control, "SELECT FROM pg_database WHERE datname = $1", im->name))
        return false;
    import_open_session(im, db, im->name);
    if (has_objects(db) || same_text(im->name, PQdb(im->control.conn))) {
        db_fail(im->setup,
                "the database %s exists and has objects, so it was left as it is. Choose another name with "
                "--dbname NAME",
                im->name);
    }
    return true;
}

void stage_check_name(struct import *im)
{
    db_auto db = {.setup = im->setup, .purpose = "inspect the existing database"};
    result_auto *found = NULL;

    if (!open_empty_database(im, &db))
        return;
    found = DB_ROWS(&db, "SELECT pg_get_userbyid(datdba), json_strip_nulls(json_build_object("
                         "  'encoding', pg_encoding_to_char(encoding),"
                         "  'lc_collate', datcollate, 'lc_ctype', datctype)),"
                         " datacl IS NOT NULL OR EXISTS (SELECT FROM pg_default_acl)"
                         "  OR EXISTS (SELECT FROM pg_db_role_setting WHERE setdatabase = d.oid)"
                         " FROM pg_database d WHERE datname = current_database()");
    snprintf(im->owner, sizeof(im->owner), "%s", result_text(found, 0, 0));
    if (json_object_size(im->contents.options) == 0)
        json_object_update_new(im->contents.options, json_from_text(result_text(found, 0, 1)));
    if (result_flag(found, 0, 2)) {
        setup_warn(im->setup,
                   "the import replaces the empty database %s, with its privileges and settings. If it has "
                   "a read-only user, repeat `pgquorum database create` for that user afterwards",
                   im->name);
    }
}

static void open_loader(struct import *im)
{
    const struct config *config = im->setup->cli->config;
    struct config_role role = config->postgresql.superuser; /* for its TLS settings */
    struct login login = {
        .role = &role, .member = cluster_leader(im->cluster), .database = im->stage, .time_limit = NO_TIME_LIMIT};

    if (db_failed(im->setup))
        return;
    role.username = im->stage;
    role.password = (char *)json_string_value(im->loader_password);
    role.channel_binding = (char *)member_channel_binding(config, &config->postgresql.superuser);
    db_attach(&im->loader, db_connect(im->setup, login));
    if (PQstatus(im->loader.conn) != CONNECTION_OK) {
        db_fail(im->setup,
                "%sThe import logs in with a temporary role. If pg_hba.conf lacks a rule, admit this host "
                "with `sudo pgquorum allow ADDRESS`",
                PQerrorMessage(im->loader.conn));
    }
    DB_RUN(&im->loader, "SET synchronous_commit = off"); /* the last commit waits for all earlier WAL */
}

void stage_admit_loader(struct import *im)
{
    json_replace(&im->loader_password, new_secret());
    password_set(&im->control, im->stage, json_string_value(im->loader_password));
    open_loader(im);
}

/* A check has a stage of another name, so that it meets neither a running import nor the roles that one has left. */
void stage_lock_name(struct import *im, char ret[NAME_LEN])
{
    struct db *db = &im->control;
    result_auto *name = DB_ROWS(db, "SELECT '" STAGE_PREFIX "' || left(encode(sha256(textsend($1 || $2)), 'hex'), 12)",
                                im->name, im->only_checks && !im->follow.rehearses ? "/check" : "");

    snprintf(ret, NAME_LEN, "%s", result_text(name, 0, 0));
    if (!DB_ANY(db, "SELECT WHERE pg_try_advisory_lock" STAGE_LOCK, ret))
        db_fail(im->setup, "another import of the database %s is running", im->name);
}

void stage_attend(struct import *im)
{
    DB_RUN(&im->control, "SELECT set_config('application_name', $1, false)", im->stage);
}

static void refuse_if_followed(struct import *im)
{
    json_auto_t *imports = im->only_checks ? json_array() : records_read(im->control.conn, im->cluster);

    if (imports == NULL)
        db_report(&im->control);
    EACH_ITEM(imports, each) {
        if (member_is(json_object_get(each, "record"), "database", im->name))
            db_fail(im->setup, "an import of %s exists already; end it with --finish or --cancel", im->name);
    }
}

/* Several clusters may follow one source, so this name is random. The role never exists without its record. */
static void create_follower(struct import *im)
{
    struct db *db = &im->control;
    result_auto *name = DB_ROWS(db, "SELECT '" FOLLOW_PREFIX "' || left(gen_random_uuid()::text, 8)"
                                    " || right(gen_random_uuid()::text, 4)");

    snprintf(im->stage, sizeof(im->stage), "%s", result_text(name, 0, 0));
    memcpy(im->follow.name, im->stage, sizeof(im->follow.name));
    stage_attend(im);
    DB_RUN(db, "BEGIN");
    DB_EXECUTE(db, "SELECT format('CREATE ROLE %I', $1::text)", im->stage);
    record_begin(im);
    DB_RUN(db, "COMMIT");
}

void stage_create(struct import *im)
{
    text_auto *options = json_dumps(im->contents.options, 0);
    struct db *db = &im->control;
    char name[NAME_LEN];

    stage_lock_name(im, name);
    refuse_if_followed(im);
    if (db_failed(im->setup))
        return;
    memcpy(im->stage, name, sizeof(im->stage));
    if (DB_ANY(db, "SELECT FROM pg_roles WHERE rolname = $1", im->stage))
        remove_abandoned(im, im->stage);
    if (import_follows(im))
        create_follower(im);
    else
        DB_EXECUTE(db, "SELECT format('CREATE ROLE %I', $1::text)", im->stage);
    DB_EXECUTE(db,
               "SELECT format('CREATE DATABASE %I OWNER %1$I TEMPLATE template0 %s', $1::text,"
               " string_agg(format('%I %L', key, value), ' ')) FROM json_each_text($2)",
               im->stage, options);
    DB_EXECUTE(db, "SELECT format('REVOKE CONNECT ON DATABASE %I FROM PUBLIC', $1::text)", im->stage);
    /* The dump's statements may hold rows and passwords. */
    DB_EXECUTE(db,
               "SELECT format('ALTER ROLE %I SET %s', $1::text, unnest('{log_statement = none,"
               " log_min_duration_statement = -1, log_min_error_statement = panic}'::text[]))",
               im->stage);
    import_open_session(im, &im->superuser, im->stage);
    DB_RUN(&im->superuser, "SET synchronous_commit = off");
    if (im->contents.has_system_collations) /* template0 knows only the locales that initdb has found */
        DB_RUN(&im->superuser, "SELECT pg_import_system_collations('pg_catalog')");
    stage_admit_loader(im);
}

/* ---- the end ---- */

/* The dump may have changed its session, or opened others. */
void stage_close_to_code(struct import *im)
{
    int encoding = PQclientEncoding(im->loader.conn);
    struct db *db = &im->control;
    struct wait wait;

    open_loader(im);
    DB_RUN(&im->loader, "SELECT set_config('client_encoding', $1, false)", pg_encoding_to_char(encoding));
    DB_RUN(&im->loader, "SET search_path = public");
    DB_EXECUTE(db, "SELECT format('ALTER ROLE %I NOLOGIN', $1::text)", im->stage);
    DB_EXECUTE(db, "SELECT format('ALTER DATABASE %I ALLOW_CONNECTIONS false', $1::text)", im->stage);
    DB_EXECUTE(db, "SELECT format('GRANT CONNECT ON DATABASE %I TO PUBLIC', $1::text)", im->stage);
    wait = wait_begin(im->setup->cli, "the dump's sessions to end", SESSIONS_END_MS, POLL_MS);
    while (DB_ANY(db, END_SESSIONS "usename = $1 AND pid <> $2", im->stage,
                  NUMBER_TEXT((uint64_t)PQbackendPID(im->loader.conn)))) {
        if (!wait_again(&wait))
            db_fail(im->setup, "a session of the role %s does not end", im->stage);
    }
}

/* Call this inside a transaction. It tries several times, because a client that we have disconnected may reconnect
 * before the database is locked. */
static void rename_database(struct db *db, const char *from, const char *to)
{
    DB_RUN(db, "SAVEPOINT renaming");
    for (unsigned tries = 1; !db_failed(db->setup); tries++) {
        DB_RUN(db, "SELECT pg_stat_clear_snapshot()");
        DB_RUN(db, END_SESSIONS "datname = $1", from);
        if (DB_TRY_EXECUTE(db, "SELECT format('ALTER DATABASE %I RENAME TO %I', $1::text, $2::text)", from, to))
            return;
        if (tries == RENAME_TRIES)
            db_report(db);
        DB_RUN(db, "ROLLBACK TO renaming");
    }
}

/* Drops the empty database that the import has replaced. It is checked again, because a client may have written to it
 * just before it was renamed. */
static void drop_if_empty(struct import *im, const char *name)
{
    db_auto db = {.setup = im->setup, .purpose = "remove the empty database that the complete import has replaced"};

    assert(starts_with(name, REPLACED_PREFIX));
    import_open_session(im, &db, name);
    if (has_objects(&db)) {
        setup_warn(im->setup, "the former database %s got objects at the last moment. It is now %s", im->name, name);
        return;
    }
    import_open_session(im, &db, NULL);
    DB_EXECUTE(&db, "SELECT format('DROP DATABASE %I', $1::text)", name);
}

void stage_publish(struct import *im)
{
    db_auto empty = {.setup = im->setup, .purpose = "inspect the existing database"};
    bool replaces = open_empty_database(im, &empty);
    struct db *db = &im->control;
    char aside[NAME_LEN];

    assert(!im->only_checks && is_stage_name(im->stage));
    snprintf(aside, sizeof(aside), REPLACED_PREFIX "%llu", (unsigned long long)cli_wall_us(im->setup->cli));
    db_close(&empty);
    db_close(&im->loader);
    db_close(&im->superuser);
    DB_RUN(db, "BEGIN");
    if (replaces)
        rename_database(db, im->name, aside);
    rename_database(db, im->stage, im->name);
    DB_EXECUTE(db, "SELECT format('ALTER DATABASE %I ALLOW_CONNECTIONS true', $1::text)", im->name);
    DB_EXECUTE(db, "SELECT format('DROP ROLE %I', $1::text)", im->stage);
    if (import_follows(im)) { /* a role without any rights keeps the record until the source is released */
        DB_EXECUTE(db, "SELECT format('CREATE ROLE %I', $1::text)", im->stage);
        record_phase(im, IMPORT_PHASE_FINISHED);
    }
    roles_keep(im);
    im->setup->changed = !db_failed(im->setup);
    DB_RUN(db, "COMMIT");
    if (db_failed(im->setup))
        return;
    im->stage[0] = '\0';
    if (replaces)
        drop_if_empty(im, aside);
}

/* The extension belongs to the superuser that initdb made (OID 10), as if created with `pgquorum psql`, and not to the
 * agent's role. */
void extension_create(struct db *db, const char *name, const char *schema)
{
    DB_RUN(db, "SELECT set_config('role', pg_get_userbyid(10), false)");
    DB_EXECUTE(db, "SELECT format('CREATE EXTENSION IF NOT EXISTS %I SCHEMA %I', $1::text, $2::text)", name, schema);
}
