/* The source's side of `database import --follow` (import.h): its publication and its slot. Nothing else is written
 * there.
 *
 * S320: the application at the source must go on as before. So no table is published whose UPDATE or DELETE would then
 * fail, no lock is awaited for long, and no commit there ever waits for our subscription. */

#include "import.h"

#include "cli/internal.h"
#include "cli/setup/db.h"
#include "cli/wait.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"

#include <assert.h>
#include <stdio.h>

enum {
    OLDEST_VERSION = 130000,
    SLOT_DROP_MS = 30000,
    POLL_MS = 20,
};

#define LOCK_TIMEOUT "'10s'"

/* ---- the login ---- */

/* Rows travel as text. A subscriber asks for unambiguous formats by itself only from PostgreSQL 15. */
#define EXACT_OUTPUT "-c datestyle=ISO -c intervalstyle=postgres -c extra_float_digits=3"

/* The primary's libpq may be older than ours, so options that have their default value are left out. Only the connected
 * host is named, because no other has the slot. */
static void describe_login(struct import *im)
{
    static const char *const left_out[] = {"host",
                                           "hostaddr",
                                           "port",
                                           "password",
                                           "passfile",
                                           "service",
                                           "client_encoding",
                                           "application_name",
                                           "fallback_application_name",
                                           "replication",
                                           "target_session_attrs",
                                           "load_balance_hosts",
                                           "options",
                                           NULL};
    PGconn *conn = im->source.server.conn;
    PQconninfoOption *options = PQconninfo(conn);
    struct buf *out = &im->follow.conninfo;
    buf_auto settings = {.max = STATEMENT_MAX};
    char pins[SESSION_OPTIONS_LEN];

    for (const PQconninfoOption *o = options; o != NULL && o->keyword != NULL; o++) {
        if (o->val == NULL || o->val[0] == '\0')
            continue;
        if (same_text(o->keyword, "hostaddr"))
            conninfo_append(out, o->keyword, PQhostaddr(conn));
        if (!text_listed(left_out, o->keyword) && (o->compiled == NULL || !same_text(o->val, o->compiled)))
            conninfo_append(out, o->keyword, o->val);
    }
    PQconninfoFree(options);
    session_options(SESSION_REPLICATION, (unsigned)PQserverVersion(conn) / 10000, EXACT_OUTPUT, pins);
    buf_printf(&settings, "%s %s", PQoptions(conn) != NULL ? PQoptions(conn) : "", pins);
    conninfo_append(out, "options", buf_cstr(&settings));
    conninfo_append(out, "host", PQhost(conn));
    conninfo_append(out, "port", PQport(conn));
    conninfo_append(out, "password", PQpass(conn)[0] != '\0' ? PQpass(conn) : NULL);
}

static void open_for_replication(struct import *im, struct db *db)
{
    if (db_failed(im->setup))
        return;
    db_attach(db, source_log_in_again(im, "database"));
    if (PQstatus(db->conn) != CONNECTION_OK) {
        db_fail(im->setup,
                "cannot open a replication connection to the source: %s. The role needs the attribute "
                "REPLICATION, or its provider's equivalent such as rds_replication",
                SQL_ERROR(db->conn));
    }
}

/* ---- the checks ---- */

/* Each row is a reason why the server cannot be followed. */
static const char obstacles_sql[] =
    "SELECT reason FROM (VALUES"
    " (pg_is_in_recovery(), 'it is a standby; name its primary'),"
    " (current_setting('wal_level') <> 'logical' AND (current_setting('wal_level') <> 'replica'"
    "  OR current_setting('server_version_num')::int < 190000), 'it needs wal_level = logical, and a restart'),"
    " ((SELECT count(*) FROM pg_replication_slots) >= current_setting('max_replication_slots')::int,"
    "  'it has no free replication slot; raise max_replication_slots'),"
    " (NOT has_database_privilege(current_database(), 'CREATE'),"
    "  'the login needs the privilege CREATE on the database, to make a publication'),"
    " (current_setting('synchronous_standby_names') ~ '[*]', 'its synchronous_standby_names has *, so its commits would"
    " wait for the import in place of a standby; name the standbys there')"
    ") o (applies, reason) WHERE applies";

/* The usable keys `i` of the table `c`. A deferrable one is no replica identity, and a generated column is not sent. */
#define USABLE_KEYS                                                                                                 \
    " FROM pg_index i WHERE indrelid = c.oid AND indisunique AND indimmediate AND indisvalid"                       \
    " AND indpred IS NULL AND indexprs IS NULL AND NOT EXISTS (SELECT FROM pg_attribute"                            \
    "  WHERE attrelid = c.oid AND attnum = ANY (indkey[0:indnkeyatts - 1]) AND (NOT attnotnull OR attgenerated <> " \
    "''))"
/* With REPLICA IDENTITY FULL and a generated column, PostgreSQL 18 refuses to change the table. With an earlier source,
 * the subscriber may search by that column, and silently miss the row, unless it has a usable primary key. */
#define SENDS_ALL_COLUMNS \
    "NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped AND attgenerated <> '')"
/* Without a key, the subscriber compares whole rows. So each base type in them needs an equality operator. */
#define HAS_EQUALITY                                                                              \
    "NOT EXISTS (" PARTS_OF_ROW " AND " IS_BASE_TYPE                                              \
    " AND NOT EXISTS (SELECT FROM pg_opclass JOIN pg_am m ON m.oid = opcmethod"                   \
    "  WHERE amname IN ('btree', 'hash') AND opcdefault AND (opcintype = t.oid OR opcintype IN (" \
    "  SELECT casttarget FROM pg_cast WHERE castsource = t.oid AND castmethod = 'b' AND castcontext = 'i'))))"

/* Some minor releases before 17 send NULL in an old row for a column that was added with a default. */
#define SENDS_OLD_VALUES                                                    \
    "(current_setting('server_version_num')::int >= 170000 OR NOT EXISTS (" \
    "  SELECT FROM pg_attribute WHERE attrelid = c.oid AND atthasmissing AND NOT attisdropped))"

/* For each table without a replica identity that works on both sides, the statement that gives it one. */
static const char identities_sql[] =
    "SELECT CASE WHEN key IS NOT NULL THEN format('ALTER TABLE %s REPLICA IDENTITY USING INDEX %I;', name, key)"
    " WHEN sends_all AND compares_rows THEN format('ALTER TABLE %s REPLICA IDENTITY FULL;', name)"
    " WHEN relispartition THEN format('-- The partition %s needs a primary key that is not deferrable.', name)"
    " ELSE format('ALTER TABLE %1$s ADD row_id bigint GENERATED ALWAYS AS IDENTITY,"
    " ADD CONSTRAINT %2$I UNIQUE (row_id); ALTER TABLE %1$s REPLICA IDENTITY USING INDEX %2$I;',"
    "  name, 'row_id_' || name::oid) END"
    " FROM (SELECT c.oid::regclass AS name, relreplident, relispartition,"
    "  (SELECT relname FROM pg_class WHERE oid = (SELECT indexrelid" USABLE_KEYS
    "   ORDER BY NOT indisprimary, indexrelid LIMIT 1)) AS key,"
    "  EXISTS (SELECT" USABLE_KEYS " AND indisprimary) AS has_primary,"
    "  EXISTS (SELECT" USABLE_KEYS " AND indisreplident) AS has_chosen,"
    "  " SENDS_ALL_COLUMNS " AS sends_all,"
    "  " HAS_EQUALITY " AND " SENDS_OLD_VALUES " AS compares_rows" PUBLISHED_TABLES ") t"
    " WHERE NOT CASE relreplident WHEN 'd' THEN has_primary WHEN 'i' THEN has_chosen"
    "  WHEN 'f' THEN sends_all AND (has_primary OR compares_rows)"
    "   OR has_primary AND current_setting('server_version_num')::int < 180000 ELSE false END ORDER BY name::text";

static void check_identities(struct import *im)
{
    result_auto *fixes = source_query(im, identities_sql);
    json_t *statements = json_array();

    for (int i = 0; i < PQntuples(fixes); i++) {
        setup_say(im->setup, "    %s", PQgetvalue(fixes, i, 0));
        json_array_append_new(statements, json_string(PQgetvalue(fixes, i, 0)));
    }
    if (PQntuples(fixes) == 0) {
        json_decref(statements);
        return;
    }
    json_add(im->setup->result, "identity_statements", statements);
    db_fail(im->setup,
            "%d table(s) have no usable replica identity, so their UPDATE and DELETE would fail once they "
            "are published. Run the statements above at the source, or add primary keys. Each statement "
            "locks its table, and one that adds a column rewrites it",
            PQntuples(fixes));
}

static void check_owners(struct import *im)
{
    result_auto *foreign =
        source_query(im, "SELECT c.oid::regclass, relowner::regrole, count(*) OVER ()" PUBLISHED_TABLES
                         " AND NOT pg_has_role(relowner, 'USAGE') LIMIT 1");

    if (PQntuples(foreign) > 0) {
        db_fail(im->setup,
                "only its owner may publish a table, and the login does not own %s of them, such as %s. "
                "Make it a member of %s",
                result_text(foreign, 0, 2), result_text(foreign, 0, 0), result_text(foreign, 0, 1));
    }
}

/* An enum's hash is that of its OID, which is another here. So the copy puts a row into another partition than the one
 * that the source's changes name, and the worker would silently miss it. */
void publisher_check_partitions(struct import *im)
{
    result_auto *hashed = source_query(
        im, "SELECT partrelid::regclass FROM pg_partitioned_table JOIN pg_opclass o ON o.oid = ANY (partclass)"
            " WHERE partstrat = 'h' AND opcintype = 'anyenum'::regtype"
            " AND partrelid IN (SELECT pg_partition_ancestors(c.oid)" PUBLISHED_TABLES ") LIMIT 1");

    if (PQntuples(hashed) > 0) {
        db_fail(im->setup,
                "%s is partitioned by the hash of an enum. Its rows belong to other partitions here than at "
                "the source, so replication would miss them. Partition it by a list, or by another column",
                result_text(hashed, 0, 0));
    }
}

/* CREATE SUBSCRIPTION locks all tables in one transaction, and does so only after the copy. */
static void check_locks(struct import *im)
{
    result_auto *tables = source_query(im, "SELECT count(*)" PUBLISHED_TABLES);
    result_auto *needed =
        DB_ROWS(&im->control,
                ("SELECT $1::bigint / sum(setting::int) + 1 FROM pg_settings WHERE name IN ('max_connections',"
                 " 'autovacuum_max_workers', 'max_worker_processes', 'max_wal_senders', 'max_prepared_transactions')"
                 " HAVING $1 > sum(setting::int) * current_setting('max_locks_per_transaction')::int"),
                result_text(tables, 0, 0));

    if (PQntuples(needed) > 0) {
        db_fail(im->setup,
                "a subscription must lock all %s tables at once, and this cluster has fewer locks. Run `sudo pgquorum "
                "edit-config -p max_locks_per_transaction=%llu`, and then `sudo pgquorum restart --rolling --pending`",
                result_text(tables, 0, 0), 2 * (unsigned long long)result_number(needed, 0, 0));
    }
}

void publisher_check(struct import *im)
{
    db_auto replication = {.setup = im->setup};
    result_auto *obstacles = NULL;

    if (PQserverVersion(im->source.server.conn) < OLDEST_VERSION)
        db_fail(im->setup, "--follow needs a source with PostgreSQL %d or later", OLDEST_VERSION / 10000);
    obstacles = DB_ROWS(&im->source.server, obstacles_sql);
    if (PQntuples(obstacles) > 0)
        db_fail(im->setup, "the source cannot be followed: %s", result_text(obstacles, 0, 0));
    describe_login(im);
    source_refuse_pooler(im);
    open_for_replication(im, &replication);
    check_owners(im);
    publisher_check_partitions(im);
    check_locks(im);
    check_identities(im);
}

/* ---- the beginning ---- */

/* A table that is published later may lack changes of transactions that were running then. The slot waits for those. */
static void publish_tables(struct import *im)
{
    struct db *db = &im->source.server;
    result_auto *tables = source_query(im, "SELECT c.oid::regclass" PUBLISHED_TABLES " ORDER BY c.oid");

    DB_RUN(db, "BEGIN READ WRITE");
    DB_RUN(db, "SET LOCAL lock_timeout = " LOCK_TIMEOUT);
    DB_EXECUTE(db, "SELECT format('CREATE PUBLICATION %I', $1::text)", im->follow.name);
    for (int i = 0; i < PQntuples(tables) && !db_failed(im->setup); i++) {
        if (!DB_TRY_EXECUTE(db, "SELECT format('ALTER PUBLICATION %I ADD TABLE ONLY %s', $1::text, $2::text)",
                            im->follow.name, PQgetvalue(tables, i, 0)))
            db_fail(im->setup, "cannot publish %s at the source: %s", PQgetvalue(tables, i, 0), SQL_ERROR(db->conn));
    }
    check_identities(im); /* again, now that no table can be altered */
    DB_RUN(db, "COMMIT");
}

/* Begins the source's transaction in the snapshot of the new slot, which is valid until its session does more. */
static void create_slot(struct import *im)
{
    db_auto replication = {.setup = im->setup, .purpose = "create the slot at the source"};
    result_auto *slot = NULL;
    char sql[2 * NAME_LEN + 64];

    open_for_replication(im, &replication);
    if (db_failed(im->setup))
        return;
    setup_say(im->setup, "Creating the slot %s at the source. That waits for its open transactions.", im->follow.name);
    snprintf(sql, sizeof(sql), "CREATE_REPLICATION_SLOT %s LOGICAL pgoutput EXPORT_SNAPSHOT", im->follow.name);
    slot = PQexec(replication.conn, sql);
    if (!result_ok(slot))
        db_report(&replication);
    source_begin_snapshot(im, result_text(slot, 0, 2));
    slot_guard(im, result_text(slot, 0, 1));
    im->follow.has_slot = true;
}

void publisher_begin(struct import *im)
{
    assert(import_follows(im) && im->follow.is_subscribed); /* so that --cancel finds the source */
    setup_say(im->setup, "Publishing the tables at the source.");
    publish_tables(im);
    create_slot(im);
}

/* ---- the end ---- */

/* Not every provider has pg_walfile_name(). */
json_t *publisher_timeline(struct import *im)
{
    db_auto replication = {.setup = im->setup, .purpose = "identify the source"};
    result_auto *system = NULL;

    open_for_replication(im, &replication);
    system = db_failed(im->setup) ? NULL : PQexec(replication.conn, "IDENTIFY_SYSTEM");
    if (!result_ok(system))
        db_report(&replication);
    return json_sprintf("%08X", (unsigned)result_number(system, 0, 1));
}

/* The commit of a transaction with an ID is written to the WAL, but no other consumer gets anything from it. */
uint64_t publisher_mark(struct import *im)
{
    result_auto *marker =
        DB_ROWS(&im->source.server, "SELECT pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0'), txid_current()");

    return result_number(marker, 0, 0);
}

/* A slot that is still being created, or whose link has broken, has a sender. That runs as our role. */
static bool drop_slot(struct import *im, struct db *db)
{
    struct wait wait = wait_begin(im->setup->cli, "the source to release the slot", SLOT_DROP_MS, POLL_MS);

    do {
        result_auto *left = DB_TRY(db,
                                   "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots"
                                   " WHERE slot_name = $1",
                                   im->follow.name);
        result_auto *dropped = NULL;

        if (!result_ok(left) || PQntuples(left) == 0)
            return result_ok(left);
        dropped = DB_TRY(db, "SELECT pg_drop_replication_slot($1)", im->follow.name);
        if (result_ok(dropped))
            return true;
    } while (wait_again(&wait));
    return false;
}

bool publisher_remove(struct import *im)
{
    db_auto db = {.setup = im->setup};
    bool is_dropped;

    assert(!im->follow.is_restored); /* S323 */
    db_attach(&db, source_log_in_again(im, NULL));
    sql_pin(db.conn, SESSION_REPLICATION);
    PQclear(PQexec(db.conn, "SET search_path = pg_catalog"));
    PQclear(PQexec(db.conn, "SET default_transaction_read_only = off; SET statement_timeout = " LOCK_TIMEOUT));
    PQclear(PQexec(db.conn, "SET ROLE NONE")); /* only the login itself may replicate */
    is_dropped = drop_slot(im, &db);
    if (is_dropped)
        PQclear(PQexec(db.conn, "RESET ROLE"));
    if (is_dropped && DB_TRY_EXECUTE(&db, "SELECT format('DROP PUBLICATION IF EXISTS %I', $1::text)", im->follow.name))
        return true;
    setup_warn(im->setup, "cannot clean up at the source: %s", SQL_ERROR(db.conn));
    return false;
}

void publisher_say_remains(struct import *im)
{
    setup_say(im->setup,
              "That can fill its disk. To remove the slot and the publication by hand, run this in its database:\n"
              "    SELECT pg_drop_replication_slot('%s');\n    DROP PUBLICATION %s;",
              im->follow.name, im->follow.name);
}
