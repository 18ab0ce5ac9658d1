/* Copies tables from the restored copy into a new schema on the primary, for `pgquorum restore table`. */

#include "table.h"

#include "cli/backup/restore_sql.h"
#include "cli/client/room.h"
#include "cli/internal.h"
#include "cli/terminal/controls.h"
#include "cli/wait.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/buf.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define USE_DUMP "`pgquorum restore dump` writes the table to a file instead; see docs/restore/rows.md#to-a-file"

enum { BATCH_BYTES = 32 << 20, LAG_BYTES = BATCH_BYTES / 2, STANDBY_MS = 600000 };

struct load {
    struct tables set;
    const struct cluster *cluster;
    struct table *table; /* whose rows are being sent */
    uint64_t batch_bytes, progress_ms;
};

/* ---- obstacles ---- */

static bool read_publications(struct tables *set)
{
    result_auto *res = publications_of_all_tables(set);

    set->all_published = result_text(res, 0, 0)[0] != '\0';
    return res != NULL;
}

/* Its subscribers would get the rows that were loaded before it existed, and stop. */
static bool check_no_new_publication(struct tables *set)
{
    if (set->all_published)
        return true;
    if (!read_publications(set))
        return false;
    if (set->all_published)
        cli_error(set->cli, "a publication FOR ALL TABLES was created meanwhile; repeat the command");
    return !set->all_published;
}

static bool check_room(const struct cli *cli, const struct cluster *c, uint64_t bytes)
{
    if (members_need_room(cli, c, bytes) == 0)
        return true;
    cli_error(cli, "every member needs room for the rows. " USE_DUMP);
    return false;
}

static bool check_room_for_tables(const struct tables *set, const struct cluster *c)
{
    /* The printed transaction makes a second copy of a dropped table, with indexes. SET LOGGED copies a table too. */
    static const char sql[] =
        PARTS "SELECT sum($3::int * pg_table_size(oid) + $2::int * pg_total_relation_size(oid)) FROM parts";
    uint64_t bytes = 0;

    EACH_TABLE(set, t)
    {
        result_auto *res = RESTORE_QUERY(set->cli, set->copy, sql, table_former(t, TABLE_OID),
                                         table_is_recreated(t) ? "1" : "0", set->all_published ? "2" : "1");

        if (res == NULL)
            return false;
        bytes += result_number(res, 0, 0);
    }
    return check_room(set->cli, c, bytes);
}

static bool check_database(const struct cli *cli, const struct cluster *c, const char *name, uint64_t *ret_oid)
{
    static const char sql[] = "SELECT oid FROM pg_database WHERE datname = $1";
    conn_auto *primary = restore_connect_primary(cli, c, NULL);
    result_auto *res = primary != NULL ? RESTORE_QUERY(cli, primary, sql, name) : NULL;

    if (res != NULL && PQntuples(res) == 0) {
        cli_error(cli, "there is no database '%s'. If it was dropped, see docs/restore/rows.md#a-dropped-database",
                  name);
    }
    *ret_oid = result_number(res, 0, 0);
    return PQntuples(res) > 0;
}

int table_check(const struct cli *cli, const struct cluster *c, const struct table_request *request, uint64_t *ret_oid)
{
    bool exists = restore_use_primary(cli, c) && check_database(cli, c, request->database, ret_oid);
    conn_auto *primary = exists ? restore_connect_primary(cli, c, request->database) : NULL;

    if (primary == NULL || !check_room(cli, c, 0))
        return 1;
    for (unsigned i = 0; i < request->names_nr; i++) {
        result_auto *found = tables_find(cli, primary, request->names[i]);

        if (found == NULL)
            return 1;
        if (PQntuples(found) == 0)
            cli_say(cli, "The database %s has no table %s now. " USE_QUOTES ".", request->database, request->names[i]);
    }
    return 0;
}

/* ---- the new tables ---- */

static bool create_schema(struct tables *set, uint64_t commit_us)
{
    static const char sql[] =
        "SELECT name FROM generate_series(1, (SELECT count(*) FROM pg_namespace)) n,"
        " concat_ws('_', $1::text, nullif(n, 1)) name WHERE to_regnamespace(name) IS NULL ORDER BY n LIMIT 1";
    time_t seconds = (time_t)(commit_us / 1000000);
    result_auto *res = NULL;
    struct tm local = {0};

    localtime_r(&seconds, &local);
    strftime(set->schema, sizeof(set->schema), SCHEMA_PREFIX "%Y%m%d_%H%M%S", &local);
    res = RESTORE_QUERY(set->cli, set->primary, sql, set->schema);
    snprintf(set->schema, sizeof(set->schema), "%s", result_text(res, 0, 0));
    return res != NULL && restore_execute(set->cli, set->primary, "CREATE SCHEMA %s", set->schema);
}

/* A name that a table of another schema has taken gets the OID as a prefix.
 *
 * The owner is the table's present one, else its former one, else the role that initdb has made. The table is
 * found by its OID, because the owner of a new table with the same name may have had no right to these rows. */
static bool choose_names(const struct tables *set, struct table *t)
{
    static const char sql[] =
        "SELECT CASE WHEN to_regclass($1 || '.' || $2) IS NULL THEN $2"
        "  ELSE quote_ident(concat('t', $3::oid, '_', (parse_ident($2))[1])::name) END,"
        " coalesce((SELECT relowner FROM pg_class WHERE oid = $3), (SELECT oid FROM pg_roles WHERE oid = $4),"
        "  10)::regrole";
    result_auto *res = RESTORE_QUERY(set->cli, set->primary, sql, set->schema, table_former(t, TABLE_NAME),
                                     table_former(t, TABLE_OID), table_former(t, TABLE_OWNER));

    snprintf(t->short_name, sizeof(t->short_name), "%s", result_text(res, 0, 0));
    snprintf(t->name, sizeof(t->name), "%s.%s", set->schema, result_text(res, 0, 0));
    snprintf(t->owner, sizeof(t->owner), "%s", result_text(res, 0, 1));
    return res != NULL;
}

/* A column also becomes text if its type is gone, or if a value may name something that is gone. CREATE TABLE takes
 * the types by name, and their owner could exchange one meanwhile, so their OIDs are compared afterwards. */
static bool create_table(const struct tables *set, const struct table *t)
{
    static const char definition_sql[] =
        "SELECT string_agg(concat_ws(' ', name, coalesce(format_type(kept.oid, modifier), 'text'),"
        "  CASE WHEN required THEN 'NOT NULL' END), ', ' ORDER BY n),"
        " array_agg(coalesce(kept.oid, 'text'::regtype) ORDER BY n)"
        " FROM json_to_recordset($1) c(n int, name text, required bool, type oid, modifier int, labels name[])"
        " LEFT JOIN LATERAL (SELECT t.oid FROM pg_type t"
        "  JOIN pg_type e ON e.oid = coalesce(nullif(t.typelem, 0), t.oid)"
        "  WHERE t.oid = type AND CASE WHEN e.oid < 16384 THEN e.typtype <> 'c' AND e.typname !~ '^(reg|aclitem)'"
        "   ELSE e.typtype IN ('b', 'e') END"
        "  AND labels <@ ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = e.oid)) kept ON true";
    static const char types_sql[] = "SELECT array_agg(atttypid ORDER BY attnum) = $2 FROM pg_attribute"
                                    " WHERE attrelid = $1::regclass AND attnum > 0";
    const char *columns = result_text(t->columns, 0, COLUMNS_JSON);
    result_auto *definition = RESTORE_QUERY(set->cli, set->primary, definition_sql, columns);
    result_auto *same = NULL;

    if (definition == NULL ||
        !restore_execute(set->cli, set->primary, "CREATE %sTABLE %s (%s)", set->all_published ? "UNLOGGED " : "",
                         t->name, result_text(definition, 0, 0)))
        return false;
    same = RESTORE_QUERY(set->cli, set->primary, types_sql, t->name, result_text(definition, 0, 1));
    if (same != NULL && !result_flag(same, 0, 0))
        cli_error(set->cli, "a type of the table is being changed; repeat the command");
    return result_flag(same, 0, 0);
}

static bool then_or_now(const struct table *t, enum table_field field)
{
    return result_flag(t->former, 0, (int)field) || result_flag(t->live, 0, (int)field);
}

/* Gives the new table to its owner alone, revoking what default privileges have granted. If the original had row
 * security, so does this table: without a policy, that keeps out pg_read_all_data and, if it is forced, the owner. */
static bool hand_over_table(const struct tables *set, const struct table *t)
{
    static const char grantees_sql[] =
        "SELECT concat_ws(', ', 'PUBLIC', string_agg(DISTINCT grantee::regrole::text, ', '))"
        " FROM pg_class, aclexplode(relacl) WHERE oid = $1::regclass AND grantee NOT IN (0, relowner)";
    result_auto *res = RESTORE_QUERY(set->cli, set->primary, grantees_sql, t->name);

    return res != NULL &&
           restore_execute(set->cli, set->primary, "REVOKE ALL ON %s FROM %s", t->name, result_text(res, 0, 0)) &&
           restore_execute(set->cli, set->primary,
                           "ALTER TABLE %s %s ROW LEVEL SECURITY, %s ROW LEVEL SECURITY, OWNER TO %s", t->name,
                           then_or_now(t, TABLE_ROW_SECURITY) ? "ENABLE" : "DISABLE",
                           then_or_now(t, TABLE_FORCED_SECURITY) ? "FORCE" : "NO FORCE", t->owner);
}

/* The schema goes to the owner of the first table, and only the other tables' owners may use it too. */
static bool hand_over(const struct tables *set)
{
    static const char grantees_sql[] =
        "SELECT concat_ws(', ', 'PUBLIC', string_agg(DISTINCT grantee::regrole::text, ', '))"
        " FROM pg_namespace, aclexplode(nspacl) WHERE nspname = $1 AND grantee NOT IN (0, nspowner)";
    result_auto *res = RESTORE_QUERY(set->cli, set->primary, grantees_sql, set->schema);
    bool ok = res != NULL &&
              restore_execute(set->cli, set->primary, "REVOKE ALL ON SCHEMA %s FROM %s; ALTER SCHEMA %s OWNER TO %s",
                              set->schema, result_text(res, 0, 0), set->schema, set->all[0].owner);

    EACH_TABLE(set, t)
    {
        ok = ok && hand_over_table(set, t) &&
             restore_execute(set->cli, set->primary, "GRANT USAGE ON SCHEMA %s TO %s", set->schema, t->owner);
    }
    return ok;
}

/* ---- the rows ---- */

/* Waits for the standbys between batches. One that fell far behind would delay every commit, and could lose its
 * slot. */
static bool await_standbys(struct load *l)
{
    static const char sql[] = "SELECT application_name FROM pg_stat_replication"
                              " WHERE pg_current_wal_insert_lsn() - flush_lsn > $1";
    const struct cli *cli = l->set.cli;
    struct wait wait = wait_begin(cli, NULL, STANDBY_MS, PROCEDURE_POLL_MS);

    for (;;) {
        result_auto *fresh = RESTORE_QUERY(cli, l->set.primary, "SELECT pg_stat_clear_snapshot()");
        result_auto *behind = fresh != NULL ? RESTORE_QUERY(cli, l->set.primary, sql, NUMBER_TEXT(LAG_BYTES)) : NULL;
        const char *member = NULL;

        for (int row = 0; row < PQntuples(behind); row++) {
            if (cluster_member(l->cluster, result_text(behind, row, 0)) != NULL)
                member = result_text(behind, row, 0);
        }
        if (member == NULL)
            return behind != NULL;
        if (!wait_again(&wait)) {
            cli_error(cli, "%s does not keep up with the primary. " USE_DUMP, member);
            return false;
        }
        if (progress_due(&l->progress_ms, WORK_PROGRESS_MS))
            fprintf(cli->io.err, "Waiting for %s to catch up\n", member);
    }
}

static bool begin_copy(struct load *l)
{
    return restore_execute(l->set.cli, l->set.primary, "COPY %s FROM STDIN " UNCONVERTED, l->table->name);
}

static bool end_copy(struct load *l)
{
    (void)PQputCopyEnd(l->set.primary, NULL);
    return restore_copy_succeeded(l->set.cli, l->set.primary);
}

/* A batch may span several small tables. */
static bool send_row(void *ctx, const char *row, size_t len)
{
    struct load *l = ctx;

    if (PQputCopyData(l->set.primary, row, (int)len) != 1) {
        restore_print_error(l->set.cli, l->set.primary);
        return false;
    }
    l->table->rows++;
    l->batch_bytes += len;
    if (l->batch_bytes < BATCH_BYTES)
        return true;
    l->batch_bytes = 0;
    if (progress_due(&l->progress_ms, WORK_PROGRESS_MS))
        fprintf(l->set.cli->io.err, "Loaded %" PRIu64 " rows\n", l->table->rows);
    return end_copy(l) && await_standbys(l) && begin_copy(l);
}

/* ---- the whole ---- */

/* The rows reach the standbys, and no subscriber (table_published.c). */
static bool make_logged(struct load *l, const struct table *t)
{
    return !l->set.all_published ||
           (restore_execute(l->set.cli, l->set.primary, "ALTER TABLE %s SET LOGGED", t->name) && await_standbys(l));
}

static bool load_table(struct load *l, struct table *t)
{
    const struct tables *set = &l->set;

    cli_say(set->cli, "Loading %s into a new schema on the primary.", SQL_SHOWN(table_former(t, TABLE_FULL_NAME)));
    fflush(set->cli->io.out);
    l->table = t;
    return choose_names(set, t) && create_table(set, t) && begin_copy(l) &&
           restore_read_rows(set->cli, set->copy, t->parts, result_text(t->columns, 0, COLUMNS_NAMES), send_row, l) &&
           end_copy(l) && make_logged(l, t) && restore_execute(set->cli, set->primary, "ANALYZE %s", t->name);
}

/* As a replica, the session fires no ordinary event trigger, which might grant a table to somebody or publish it. */
static bool load(struct load *l, uint64_t commit_us, struct buf *advice)
{
    static const char begin[] = "BEGIN; SET LOCAL session_replication_role = replica;"
                                " SET LOCAL synchronous_commit = on; SET LOCAL default_tablespace = ''";
    struct tables *set = &l->set;

    if (!read_publications(set) || !check_room_for_tables(set, l->cluster) ||
        !restore_execute(set->cli, set->primary, begin) || !create_schema(set, commit_us))
        return false;
    EACH_TABLE(set, t)
    {
        if (!load_table(l, t))
            return false;
    }
    return hand_over(set) && tables_advise(set, commit_us, advice) && check_no_new_publication(set) &&
           restore_execute(set->cli, set->primary, "COMMIT");
}

int table_load(const struct cli *cli, const struct cluster *c, const struct restore_data *copy,
               const struct table_request *request, struct buf *advice, bool *ret_undecided)
{
    conn_auto *primary = restore_use_primary(cli, c) ? restore_connect_primary(cli, c, request->database) : NULL;
    conn_auto *source = primary != NULL ? restore_connect_copy(cli, copy, primary) : NULL;
    struct load l = {
        .set = {.cli = cli, .restored = copy, .copy = source, .primary = primary, .remarks.max = FILE_LEN_MAX},
        .cluster = c};
    bool ok;

    if (source == NULL && primary != NULL && restore_plan_of(copy->plan).only != NULL) {
        return cli_error(cli, "the copy has only some databases. Cancel it, and repeat the command with a target, or "
                              "make a whole copy: pgquorum restore --to TARGET --member NAME --new-directory --force");
    }
    if (source == NULL)
        return 1;
    l.set.all = calloc(TABLES_MAX, sizeof(*l.set.all));
    if (l.set.all == NULL)
        return cli_error(cli, "out of memory");
    ok = tables_select(&l.set, request) && load(&l, restore_plan_of(copy->plan).commit_us, advice);
    *ret_undecided = l.set.definition.needs_copy;
    EACH_TABLE(&l.set, t)
    {
        if (t->held_by != NULL)
            *ret_undecided = true;
        table_close(t);
    }
    free(l.set.all);
    buf_close(&l.set.remarks);
    definition_close(&l.set.definition);
    return ok ? 0 : 1;
}
