/* The cluster's side of `database import --follow` (import.h): the subscription in the stage.
 *
 * It exists before anything is written at the source, and until that is removed again, because it alone stores the
 * login. Its worker computes the dump's constraints, indexes and generated columns. Up to PostgreSQL 15 it does that as
 * the subscription's owner. So whenever it can run, the loader owns it (S130). */

#include "import.h"

#include "cli/internal.h"
#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "cli/wait.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <stdio.h>

enum {
    PROGRESS_MS = 60000,
    WORKER_END_MS = 60000,
    POLL_MS = 20,
};

#define END_WORKER "SELECT pg_terminate_backend(pid) FROM pg_stat_subscription WHERE subname = $1 AND pid IS NOT NULL"

static bool try_alter(struct db *db, const char *name, const char *action)
{
    return DB_TRY_EXECUTE(db, "SELECT format('ALTER SUBSCRIPTION %I %s', $1::text, $2::text)", name, action);
}

static void alter(struct import *im, const char *action)
{
    if (!db_failed(im->setup) && !try_alter(&im->superuser, im->stage, action))
        db_report(&im->superuser);
}

/* Before a statement that has the source's password. */
static void hide_statements(struct db *db)
{
    DB_RUN(db, "SELECT set_config('track_activities', 'off', false),"
               " set_config('pg_stat_statements.track', 'none', false)");
}

/* The primary connects to the source for this. */
static void create(struct import *im, const char *slot)
{
    struct db *db = &im->superuser;
    int version = PQserverVersion(db->conn);
    char options[4 * NAME_LEN];

    snprintf(options, sizeof(options), "enabled = false, create_slot = false, copy_data = false, slot_name = %s%s%s",
             slot, version >= 140000 ? ", streaming = off" : "",
             version >= 160000 ? ", password_required = false" : "");
    hide_statements(db);
    if (!db_failed(im->setup) &&
        !DB_TRY_EXECUTE(db,
                        ("SELECT format('CREATE SUBSCRIPTION %1$I CONNECTION %2$L PUBLICATION %1$I WITH (%3$s)',"
                         " $1::text, $2::text, $3::text)"),
                        im->stage, buf_cstr(&im->follow.conninfo), options)) {
        db_fail(im->setup,
                "the primary cannot subscribe to the source: %s. Every database host must be able to "
                "reach it by the name in SOURCE",
                SQL_ERROR(db->conn));
    }
}

/* The dump's code must not point its own subscription at another server, which the primary's user would contact. */
static const char *const schema_statements[] = {
    "CREATE SCHEMA " FOLLOW_SCHEMA,
    "CREATE TABLE " FOLLOW_SCHEMA ".state (saved text)",
    ("CREATE FUNCTION " FOLLOW_SCHEMA ".guard() RETURNS event_trigger LANGUAGE plpgsql"
     " SET search_path = pg_catalog, pg_temp AS $$ BEGIN"
     " IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = session_user) THEN"
     " RAISE insufficient_privilege USING MESSAGE = 'only a superuser may change the subscription of an import';"
     " END IF; END $$"),
    ("CREATE EVENT TRIGGER " FOLLOW_SCHEMA " ON ddl_command_start"
     " WHEN tag IN ('ALTER SUBSCRIPTION', 'DROP SUBSCRIPTION') EXECUTE FUNCTION " FOLLOW_SCHEMA ".guard()"),
    "ALTER EVENT TRIGGER " FOLLOW_SCHEMA " ENABLE ALWAYS",
    NULL,
};

void subscription_prepare(struct import *im)
{
    struct db *db = &im->superuser;

    if (!DB_ANY(db, "SELECT WHERE current_setting('max_logical_replication_workers')::int > 0"
                    " AND current_setting('max_worker_processes')::int > 0"))
        db_fail(im->setup, "this cluster runs no subscriptions; see max_logical_replication_workers in its settings");
    DB_RUN(db, "BEGIN");
    for (const char *const *sql = schema_statements; *sql != NULL; sql++)
        DB_RUN(db, *sql);
    create(im, "NONE");
    DB_RUN(db, im->only_checks ? "ROLLBACK" : "COMMIT");
    if (im->only_checks)
        return;
    record_phase(im, IMPORT_PHASE_COPYING); /* unlike the commit above, this one waits for the standbys */
    im->follow.is_subscribed = !db_failed(im->setup);
}

/* The source has fired these already. Each row has the statement that turns one off, and the one that restores it. */
static const char triggers_sql[] =
    "SELECT format('ALTER TABLE ONLY %s DISABLE %s %I', c.oid::regclass, kind, name),"
    " format('ALTER TABLE ONLY %s ENABLE %s %s %I', c.oid::regclass,"
    "  CASE mode WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END, kind, name)"
    " FROM (SELECT tgrelid, 'TRIGGER', tgname, tgenabled FROM pg_trigger"
    "  UNION ALL SELECT ev_class, 'RULE', rulename, ev_enabled FROM pg_rewrite) t (relation, kind, name, mode)"
    " JOIN pg_class c ON c.oid = relation WHERE mode IN ('A', 'R') AND relkind = 'r' AND relowner = $1::regrole";

static void disable_triggers(struct import *im)
{
    result_auto *triggers = DB_ROWS(&im->superuser, triggers_sql, im->stage);

    json_replace(&im->follow.triggers, json_array());
    for (int i = 0; i < PQntuples(triggers); i++) {
        DB_RUN(&im->superuser, PQgetvalue(triggers, i, 0));
        json_array_append_new(im->follow.triggers, json_string_nocheck(PQgetvalue(triggers, i, 1)));
    }
}

/* The worker truncates a referenced table only together with those that reference it. But the source's TRUNCATE does
 * not name a partitioned, unlogged or dropped one, so the worker would fail at it for ever. PostgreSQL skips that test
 * for a table whose row in pg_class says that it has no triggers, and no trigger may fire in the stage anyway.
 *
 * VACUUM clears that flag if it has seen no trigger, so the lock must keep it out until the flag is true again. */
#define HIDDEN_TABLES " WHERE relkind = 'r' AND NOT relhastriggers AND oid IN (SELECT tgrelid FROM pg_trigger)"

static void hide_foreign_keys(struct import *im)
{
    DB_RUN(&im->superuser, "UPDATE pg_class SET relhastriggers = false WHERE relkind = 'r' AND relhastriggers"
                           " AND oid IN (SELECT confrelid FROM pg_constraint)");
}

static void reveal_foreign_keys(struct import *im)
{
    struct db *db = &im->superuser;

    DB_RUN(db, "BEGIN");
    DB_EXECUTE(
        db, "SELECT format('LOCK ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', oid::regclass) FROM pg_class" HIDDEN_TABLES);
    DB_RUN(db, "UPDATE pg_class SET relhastriggers = true" HIDDEN_TABLES);
    DB_RUN(db, "COMMIT");
}

/* Up to PostgreSQL 15 only a superuser can be given a subscription. No other session sees the loader as one. */
static void give_to_loader(struct import *im)
{
    DB_EXECUTE(&im->superuser,
               ("SELECT format(unnest(ARRAY['ALTER ROLE %1$I SUPERUSER', 'ALTER SUBSCRIPTION %1$I OWNER TO %1$I',"
                " 'ALTER ROLE %1$I NOSUPERUSER PASSWORD NULL', 'ALTER ROLE %1$I SET log_min_messages = warning']),"
                " $1::text)"),
               im->stage);
}

/* S130. The source has chosen the tables, and up to PostgreSQL 14 a worker checks no privileges. */
static void check_rights_of_worker(struct import *im)
{
    if (!DB_ANY(&im->superuser,
                ("SELECT FROM pg_subscription s JOIN pg_roles r ON r.oid = subowner WHERE subname = $1 AND rolname = $1"
                 " AND NOT rolsuper AND NOT EXISTS (SELECT FROM pg_subscription_rel JOIN pg_class c ON c.oid = srrelid"
                 "  WHERE srsubid = s.oid AND relowner <> r.oid)"),
                im->stage))
        db_fail(im->setup, "the import's publication has a table that the dump has not created");
}

void subscription_start(struct import *im)
{
    struct db *db = &im->superuser;

    db_close(&im->source.server);
    im->follow.has_slot = false;
    disable_triggers(im);
    DB_RUN(db, "BEGIN");
    record_save_state(im);
    hide_foreign_keys(im);
    DB_EXECUTE(db, "SELECT format('DROP SUBSCRIPTION %I', $1::text)", im->stage);
    create(im, im->stage);
    give_to_loader(im);
    check_rights_of_worker(im);
    alter(im, "ENABLE");
    DB_RUN(db, "COMMIT");
    record_phase(im, IMPORT_PHASE_FOLLOWING);
}

void subscription_resume(struct import *im)
{
    assert(member_is(im->follow.record, "phase", IMPORT_PHASE_FOLLOWING));
    record_save_state(im); /* in this release's form, if 0.9.0 has begun the import */
    hide_foreign_keys(im);
    if (im->follow.has_new_password) {
        hide_statements(&im->superuser);
        DB_EXECUTE(&im->superuser, "SELECT format('ALTER SUBSCRIPTION %I CONNECTION %L', $1::text, $2::text)",
                   im->stage, buf_cstr(&im->follow.conninfo));
    }
    if (DB_ANY(&im->superuser, "SELECT FROM pg_subscription WHERE subname = $1 AND NOT subenabled", im->stage))
        alter(im, "ENABLE");
}

/* The source sends whole transactions in the order of their commits. So a worker that has received anything beyond a
 * position has applied all commits before it. The second column changes with each message of one worker. */
static const char worker_sql[] =
    "SELECT received_lsn - '0/0', last_msg_receipt_time, pid, $2::int = ANY (pg_blocking_pids(pid)),"
    " (SELECT backend_xid IS NOT NULL FROM pg_stat_activity a WHERE a.pid = s.pid)"
    " FROM pg_stat_subscription s WHERE subname = $1 AND pid IS NOT NULL";

/* A long transaction counts as progress while its rows arrive, unless a new worker has begun it again. */
void subscription_await(struct import *im, uint64_t lsn)
{
    struct wait wait = wait_begin(im->setup->cli, "the import to catch up", PROGRESS_MS, POLL_MS);
    result_auto *last_progress = NULL;

    while (!db_failed(im->setup)) {
        PGresult *worker =
            DB_ROWS(&im->control, worker_sql, im->stage, NUMBER_TEXT((uint64_t)PQbackendPID(im->loader.conn)));
        uint64_t received = result_number(worker, 0, 0);
        bool gets_rows = result_flag(worker, 0, 4) &&
                         result_number(worker, 0, 2) == result_number(last_progress, 0, 2) &&
                         !same_text(result_text(worker, 0, 1), result_text(last_progress, 0, 1));

        if (im->follow.is_bringing && result_flag(worker, 0, 3)) /* it has a row for a table that we are changing */
            db_fail(im->setup, SOURCE_WAS_WRITTEN);
        if (received > result_number(last_progress, 0, 0) || gets_rows) {
            wait_renew(&wait);
            PQclear(last_progress);
            last_progress = worker;
        } else {
            PQclear(worker);
        }
        slot_check(im);
        if (received > lsn)
            return;
        if (!wait_again(&wait))
            db_fail(im->setup, "the import has not advanced for a minute; `pgquorum logs` on the primary says why");
    }
}

uint64_t subscription_last_commit(struct import *im)
{
    result_auto *origin = DB_ROWS(&im->superuser,
                                  ("SELECT pg_wal_lsn_diff(remote_lsn, '0/0') FROM pg_subscription s"
                                   " JOIN pg_replication_origin_status ON external_id = 'pg_' || s.oid"
                                   " WHERE subname = $1"),
                                  im->stage);

    return result_number(origin, 0, 0);
}

void subscription_stop(struct import *im)
{
    struct wait wait = wait_begin(im->setup->cli, "the subscription's worker to end", WORKER_END_MS, POLL_MS);
    struct db *db = &im->superuser;

    alter(im, "DISABLE");
    while (DB_ANY(db, END_WORKER, im->stage)) {
        if (!wait_again(&wait))
            db_fail(im->setup, "the subscription's worker does not end");
    }
    if (subscription_last_commit(im) > im->follow.marker)
        db_fail(im->setup, SOURCE_WAS_WRITTEN);
    if (db_failed(im->setup)) {
        (void)try_alter(db, im->stage, "ENABLE");
        return;
    }
    record_phase(im, IMPORT_PHASE_STOPPED);
    alter(im, "SET (slot_name = NONE)"); /* it can no longer be enabled */
    alter(im, "OWNER TO CURRENT_USER");
}

void subscription_clear(struct import *im)
{
    DB_RUN(&im->superuser, "DROP SCHEMA " FOLLOW_SCHEMA " CASCADE");
    reveal_foreign_keys(im);
    EACH_ITEM(im->follow.triggers, sql) {
        if (!differences_touch(&im->follow.differences, json_string_value(sql)))
            DB_RUN(&im->superuser, json_string_value(sql));
    }
}

bool subscription_detach(struct import *im, struct db *home)
{
    if (!try_alter(home, im->follow.name, "DISABLE") || !try_alter(home, im->follow.name, "SET (slot_name = NONE)"))
        return false;
    PQclear(DB_TRY(home, END_WORKER, im->follow.name));
    return true;
}

bool subscription_drop(struct import *im, struct db *home)
{
    return DB_TRY_EXECUTE(home, "SELECT format('DROP SUBSCRIPTION %I', $1::text)", im->follow.name);
}
