/* Logical replication sends only rows. This file finds what else has changed at the source since the first copy, and
 * brings it for `database import --finish` (S322; see import.h).
 *
 * Equal definitions are not enough: ALTER COLUMN ... TYPE ... USING rewrites rows that are not sent, and a table may
 * have left the publication for a while, or have been replaced by its like. So each table also has a fingerprint: its
 * OID, and the IDs of the transactions that last wrote its rows in the catalogs. tables.c compares a table whose
 * fingerprint has changed.
 *
 * Nothing more is published, because a new table's UPDATE could then fail at the source (S320). */

#include "import.h"

#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <stdlib.h>
#include <string.h>

enum { LOCK_TRIES = 20 };

#define TIMELINE_KEY "the timeline"
#define SETTINGS_KEY "the settings"
#define OPTIONS_KEY "the options of the login"

/* A table's own row is also written by TRUNCATE and VACUUM FULL. That of its type shows a change of name. */
static const char catalog_sql[] =
    "SELECT format('%I.%I', nspname, relname), concat_ws(' ', c.oid, n.xmin,"
    "  (SELECT xmin FROM pg_type WHERE oid = reltype),"
    "  (SELECT string_agg(xmin::text, ',' ORDER BY attnum) FROM pg_attribute"
    "   WHERE attrelid = c.oid AND attnum > 0))" DUMPED_RELATIONS
    " UNION ALL SELECT format('the enum %I.%I', nspname, typname), string_agg(l.xmin::text, ',' ORDER BY l.oid)"
    "  FROM pg_enum l JOIN pg_type t ON t.oid = enumtypid JOIN pg_namespace n ON n.oid = typnamespace"
    "  WHERE nspname !~ '^pg_' AND nspname NOT IN (SELECT json_object_keys($1)) GROUP BY 1"
    " UNION ALL SELECT format('the type %I.%I', nspname, relname), string_agg(a.xmin::text, ',' ORDER BY attnum)"
    "  FROM pg_class c JOIN pg_attribute a ON attrelid = c.oid JOIN pg_namespace n ON n.oid = relnamespace"
    "  WHERE relkind = 'c' AND nspname !~ '^pg_' AND nspname NOT IN (SELECT json_object_keys($1)) GROUP BY 1";
static const char publication_sql[] =
    "SELECT $2::text, concat_ws(' ', oid, xmin, (SELECT string_agg(oid::text, ',' ORDER BY oid)"
    "  FROM pg_publication_rel WHERE prpubid = p.oid)) FROM pg_publication p WHERE pubname = $1";

static void add_rows(json_t *object, const PGresult *rows)
{
    for (int i = 0; i < PQntuples(rows); i++)
        json_object_set_new_nocheck(object, PQgetvalue(rows, i, 0), json_string_nocheck(PQgetvalue(rows, i, 1)));
}

static json_t *read_catalog(struct import *im)
{
    result_auto *relations = source_query(im, catalog_sql);
    result_auto *publication = DB_ROWS(&im->source.server, publication_sql, im->follow.name, PUBLICATION_KEY);
    json_t *catalog = json_object();

    add_rows(catalog, relations);
    add_rows(catalog, publication);
    return catalog;
}

/* Owners often stop the application's writes with this setting. */
static bool bars_writes(const char *sql)
{
    return (sql_begins(sql, "ALTER DATABASE") || sql_begins(sql, "ALTER ROLE")) &&
           sql_has(sql, "SET default_transaction_read_only");
}

static json_t *read_statements(struct import *im, const json_t *options)
{
    const char *const dump[] = {PG_DUMP, "--create", "--schema-only", "--no-blobs", NULL};
    script_auto script = script_open(im, tool_start_with(im, dump, options, im->source.server.conn));
    json_t *statements = json_array();

    for (const char *sql = script_next(&script); sql != NULL; sql = script_next(&script)) {
        if (!bars_writes(sql))
            json_array_append_new(statements, json_string_nocheck(sql));
    }
    return statements;
}

static json_t *as_keys(const json_t *texts)
{
    json_t *keys = json_object();

    EACH_ITEM(texts, text)
        json_object_set_new_nocheck(keys, json_string_value(text), json_true());
    return keys;
}

void changes_remember(struct import *im)
{
    json_auto_t *options = json_copy(im->source.exclusions), *statements = NULL;

    json_array_append_new(options, json_sprintf("--snapshot=%s", im->source.snapshot));
    json_replace(&im->follow.catalog, read_catalog(im));
    json_add(im->follow.catalog, TIMELINE_KEY, publisher_timeline(im));
    json_add(im->follow.catalog, SETTINGS_KEY, meanings_remember(im));
    json_add(im->follow.catalog, OPTIONS_KEY, json_string_nocheck(PQoptions(im->source.server.conn)));
    statements = read_statements(im, options);
    json_replace(&im->follow.definitions, as_keys(statements));
}

/* ---- finding them ---- */

/* After a failover or a restore there, the source may lack commits that we have. */
static void check_timeline(struct import *im)
{
    json_auto_t *timeline = publisher_timeline(im);

    if (!db_failed(im->setup) && !json_equal(timeline, json_object_get(im->follow.catalog, TIMELINE_KEY))) {
        db_fail(im->setup, "the source has a new timeline, so it had a failover or a restore since the copy began");
        im->follow.is_void = true;
    }
}

/* 0.9.0 has not remembered them. */
static void check_settings(struct import *im)
{
    json_t *known = json_object_get(im->follow.catalog, SETTINGS_KEY);
    db_auto plain = {.setup = im->setup, .purpose = "read the source's settings"};

    if (known == NULL || db_failed(im->setup))
        return;
    db_attach(&plain, source_log_in_unpinned(im, member_text(im->follow.catalog, OPTIONS_KEY)));
    meanings_compare_again(im, &plain, known);
}

static bool is_type(const char *key)
{
    return starts_with(key, "the enum ") || starts_with(key, "the type ");
}

/* A table's fingerprint begins with its OID. */
static json_t *find_replaced(const struct follow *f)
{
    json_t *replaced = json_object();

    EACH_PAIR(f->catalog_now, key, value) {
        uint64_t former_oid = strtoull(member_text(f->catalog, key), NULL, 10);
        char name[RELATION_LEN];

        if (former_oid != 0 && former_oid != strtoull(json_string_value(value), NULL, 10) && !is_type(key) &&
            !same_text(key, PUBLICATION_KEY))
            json_object_set_new_nocheck(replaced, relation_name(key, name), json_true());
    }
    return replaced;
}

static void add_stand_in(struct follow *f, const char *creation)
{
    json_object_set_new_nocheck(f->definitions, creation, json_false());
    json_array_append_new(f->stand_ins, json_string_nocheck(creation));
}

/* The worker finds a table by the name that it had at the source when the row was written, and fails for ever if there
 * is none. But it skips the rows of a table that the subscription does not list. So a renamed table gets an empty
 * stand-in with its columns' names. That counts as a definition which the source no longer has, so --finish drops it,
 * and copies the table like a new one. The same goes for a schema that the stand-in needs. */
static void plan_stand_ins(struct import *im)
{
    enum { NAME, SCHEMA, SCHEMA_CREATION, CREATION, COLUMNS };
    static const char published_sql[] =
        "SELECT name, nspname, format('" CREATE_STAND_IN_SCHEMA " %I;', nspname),"
        " format('CREATE TABLE %s ();', name), (SELECT format('ALTER TABLE %s %s', name,"
        "  string_agg(format('ADD IF NOT EXISTS %I text', attname), ', '))"
        "  FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)"
        " FROM pg_publication p JOIN pg_publication_rel ON prpubid = p.oid JOIN pg_class c ON c.oid = prrelid"
        " JOIN pg_namespace n ON n.oid = relnamespace, format('%I.%I', nspname, relname) name WHERE pubname = $1";
    struct follow *f = &im->follow;
    result_auto *published = DB_ROWS(&im->source.server, published_sql, f->name);

    json_replace(&f->stand_ins, json_array());
    for (int i = 0; i < PQntuples(published); i++) {
        if (json_object_get(f->catalog, PQgetvalue(published, i, NAME)) != NULL)
            continue;
        if (!DB_ANY(&im->superuser, "SELECT FROM pg_namespace WHERE nspname = $1", PQgetvalue(published, i, SCHEMA)))
            add_stand_in(f, PQgetvalue(published, i, SCHEMA_CREATION));
        add_stand_in(f, PQgetvalue(published, i, CREATION));
        json_array_append_new(f->stand_ins, json_string_nocheck(PQgetvalue(published, i, COLUMNS)));
    }
}

/* Compares the OID and the xmin, and not the tables. */
static bool is_same_publication(const char *before, const char *now)
{
    size_t len = strcspn(before, " ");

    if (before[len] == ' ')
        len += 1 + strcspn(before + len + 1, " ");
    return strncmp(before, now, len) == 0 && (now[len] == ' ' || now[len] == '\0');
}

/* Why any table might differ; NULL if none can without a sign of its own. */
static const char *find_doubt(struct import *im)
{
    const struct follow *f = &im->follow;

    if (!slot_shows_reverts(im))
        return "a revert would have gone unnoticed without this release's commit module";
    if (!is_same_publication(member_text(f->catalog, PUBLICATION_KEY), member_text(f->catalog_now, PUBLICATION_KEY)))
        return "the import's publication was altered";
    EACH_PAIR(f->catalog_now, key, value) {
        const json_t *former = json_object_get(f->catalog, key);

        if (is_type(key) && former != NULL && !json_equal(former, value))
            return "an enum or a composite type was altered";
    }
    return NULL;
}

void changes_find(struct import *im)
{
    struct follow *f = &im->follow;
    json_auto_t *replaced = NULL;
    const char *obstacle;

    check_timeline(im);
    check_settings(im);
    json_replace(&f->catalog_now, read_catalog(im));
    json_replace(&f->statements, read_statements(im, im->source.exclusions));
    plan_stand_ins(im);
    if (db_failed(im->setup))
        return;
    replaced = find_replaced(f);
    f->differences = differences_find(f->definitions, f->statements, replaced);
    obstacle = f->differences.obstacle;
    if (obstacle != NULL) {
        db_fail(im->setup,
                "the definitions at the source have changed in a way that the import cannot bring: `%.*s` is %s",
                statement_shown_len(obstacle), obstacle,
                json_object_get(f->definitions, obstacle) != NULL ? "different or gone" : "new");
    }
    if (f->differences.any || f->rehearses)
        source_check_rights(im);
    if (f->differences.any)
        publisher_check_partitions(im);
    tables_choose(im, find_doubt(im));
}

void changes_check_none_since(struct import *im)
{
    json_auto_t *catalog = NULL, *statements = NULL;

    if (!follow_source_has_moved(im))
        return;
    catalog = read_catalog(im);
    statements = read_statements(im, im->source.exclusions);
    if (!json_equal(catalog, im->follow.catalog_now) || !json_equal(statements, im->follow.statements))
        db_fail(im->setup, SOURCE_WAS_WRITTEN);
    tables_check_unchanged(im);
}

/* ---- bringing them ---- */

static void begin(struct import *im)
{
    DB_RUN(&im->loader, "BEGIN");
    im->follow.is_bringing = true;
}

static void end(struct import *im, const char *how)
{
    DB_RUN(&im->loader, how);
    im->follow.is_bringing = false;
}

/* The worker may be in a transaction, and a deadlock with it would fail a statement. Only this one is repeated. */
static void keep_worker_out(struct import *im)
{
    result_auto *lock =
        DB_ROWS(&im->superuser,
                ("SELECT 'LOCK TABLE ' || string_agg('ONLY ' || oid::regclass, ', ') || ' IN EXCLUSIVE MODE'"
                 " FROM pg_class WHERE relkind = 'r' AND relowner = $1::regrole HAVING count(*) > 0"),
                im->stage);

    for (unsigned tries = 1; PQntuples(lock) > 0 && !db_failed(im->setup); tries++) {
        result_auto *locked = load_try(im, result_text(lock, 0, 0));

        if (result_ok(locked))
            return;
        if (tries == LOCK_TRIES)
            load_report_failure(im, "LOCK TABLE", locked);
    }
}

/* Runs those that succeed, again and again, and returns the others. */
static json_t *run_in_any_order(struct import *im, json_t *statements)
{
    json_t *waiting = json_incref(statements);
    size_t before;

    do {
        json_t *failed = json_array();

        before = json_array_size(waiting);
        EACH_ITEM(waiting, sql) {
            result_auto *result = db_failed(im->setup) ? NULL : load_try(im, json_string_value(sql));

            if (!result_ok(result))
                json_array_append(failed, sql);
        }
        json_replace(&waiting, failed);
    } while (json_array_size(waiting) < before);
    return waiting;
}

/* An earlier command may have created them (42P07). A failure is harmless if the table has got no row since. */
static void create_stand_ins(struct import *im)
{
    EACH_ITEM(im->follow.stand_ins, item) {
        const char *sql = json_string_value(item);
        result_auto *result = load_try(im, sql);

        if (!result_ok(result) && !load_has_state(result, "42P07") && !db_failed(im->setup))
            setup_warn(im->setup, "replication may stall at the rows of a renamed table, because `%.*s` fails here: %s",
                       statement_shown_len(sql), sql, PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY));
    }
}

/* The saved state says first that these are undone, so they are made again if the source gets them back. They run in
 * the dump's reverse order, because a detached partition would keep its table's foreign keys. One that fails may need
 * another drop first, so drop_gone repeats it, and reports its error. */
void changes_loosen(struct import *im)
{
    json_auto_t *statements = json_array();

    EACH_PAIR(im->follow.differences.loosenings, sql, drop) {
        json_object_set_new_nocheck(im->follow.definitions, sql, json_false());
        json_array_insert(statements, 0, drop);
    }
    if (json_array_size(statements) == 0 && json_array_size(im->follow.stand_ins) == 0)
        return;
    record_save_state(im);
    begin(im);
    keep_worker_out(im);
    json_decref(run_in_any_order(im, statements));
    create_stand_ins(im);
    end(im, "COMMIT");
}

/* DETACH PARTITION has no IF EXISTS for a partition that is detached or dropped already (42P01). */
static void drop_gone(struct import *im)
{
    json_auto_t *failed = run_in_any_order(im, im->follow.differences.drops);

    EACH_ITEM(failed, item) {
        const char *sql = json_string_value(item);
        result_auto *result = NULL;

        if (db_failed(im->setup))
            return;
        result = load_try(im, sql);
        if (!result_ok(result) && !(sql_has(sql, "DETACH PARTITION") && load_has_state(result, "42P01")))
            load_report_failure(im, sql, result);
    }
}

/* A rehearsal has no rows that a foreign key could reference. A constraint's comment may be about such a key. */
static bool is_left_to_finish(const struct import *im, const char *sql)
{
    return im->follow.rehearses && (sql_has(sql, "FOREIGN KEY") || sql_begins(sql, "COMMENT ON CONSTRAINT"));
}

static void add(struct import *im, enum addition_time time)
{
    EACH_ITEM(im->follow.statements, item) {
        const char *sql = json_string_value(item);
        bool is_due = json_object_get(im->follow.differences.additions, sql) != NULL && addition_time(sql) == time &&
                      statement_kind(sql) != STATEMENT_FORCES_ROWS;

        if (statement_is_context(sql) ? time == ADD_BEFORE_ROWS : is_due && !is_left_to_finish(im, sql))
            load_one(im, sql);
    }
}

static bool forces_rows(const char *sql)
{
    return statement_kind(sql) == STATEMENT_FORCES_ROWS;
}

/* Replaces the first dump's statements in `list` by the present ones, in their order. The import's own stay, and those
 * that were left out stay out. */
static void renew(struct import *im, json_t **list, bool (*belongs)(const char *sql))
{
    const json_t *before = im->follow.definitions;
    json_auto_t *listed = as_keys(*list);
    json_t *renewed = json_array();

    EACH_ITEM(*list, item) {
        if (json_object_get(before, json_string_value(item)) == NULL)
            json_array_append(renewed, item);
    }
    EACH_ITEM(im->follow.statements, item) {
        const char *sql = json_string_value(item);

        if (belongs(sql) && (json_object_get(before, sql) == NULL || json_object_get(listed, sql) != NULL))
            json_array_append(renewed, item);
    }
    json_replace(list, renewed);
}

void changes_bring(struct import *im)
{
    bool has_definitions = im->follow.differences.any;
    bool has_rows = !im->follow.rehearses && json_array_size(im->follow.tables) > 0;
    bool has_work = has_definitions || has_rows || unvalidated_heirs_differ(im);
    json_auto_t *lifted = NULL;

    if (has_work)
        begin(im);
    if (has_definitions) {
        setup_say(im->setup, "%s the changed definitions.", im->follow.rehearses ? "Trying" : "Bringing");
        keep_worker_out(im);
    }
    if (has_rows)
        tables_clear(im);
    if (has_definitions) {
        drop_gone(im);
        add(im, ADD_BEFORE_ROWS);
    }
    if (has_definitions || has_rows)
        lifted = unvalidated_lift(im);
    if (has_rows)
        tables_copy(im);
    if (has_definitions)
        add(im, ADD_AS_ATTACHMENT);
    unvalidated_restore(im, lifted);
    if (has_definitions)
        add(im, ADD_LAST);
    if (has_work)
        unvalidated_validate_heirs(im);
    if (has_definitions) {
        DB_RUN(&im->loader, "SET search_path = public");
        renew(im, &im->forced, forces_rows);
        renew(im, &im->postponed, statement_is_postponed);
    }
    if (has_definitions || im->follow.rehearses) /* later, a failure would end the import */
        handover_try(im);
}

void changes_end(struct import *im)
{
    if (im->follow.is_bringing)
        end(im, im->follow.rehearses ? "ROLLBACK" : "COMMIT");
}
