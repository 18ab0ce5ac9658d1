/* Constraints that are NOT VALID, for an import that follows (import.h).
 *
 * Old rows may violate such a constraint, but COPY checks it. Nor can a table be created with an inherited one that is
 * NOT VALID: INHERITS makes it valid, and ATTACH PARTITION refuses a table that lacks it. An inherited constraint can
 * be dropped only at its origin. So --finish lifts it there while it copies and attaches, and then adds it again.
 *
 * That leaves it NOT VALID in every heir, as pg_dump does for those that are no partitions. The source's catalog says
 * in which of them it is valid. */

#include "import.h"

#include "cli/setup/db.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

/* The schema, table and name of a constraint, which are the same on both sides. */
#define ADDRESS(oid) "(pg_identify_object_as_address('pg_constraint'::regclass, " oid ", 0)).object_names::text"
#define CHECKS_OF_TABLES " FROM pg_constraint WHERE contype IN ('c', 'n') AND conrelid <> 0"

/* For the source: each constraint that is NOT VALID, with each of its origins. $1 has the tables that are copied. */
static const char origins_sql[] =
    "WITH RECURSIVE line (id, name, member, height, is_copied) AS ("
    "  SELECT oid, conname, conrelid, 1, conrelid = ANY (string_to_array($1, ' ')::oid[])" CHECKS_OF_TABLES
    "  AND NOT convalidated"
    "  UNION SELECT id, name, inhparent, height + 1, is_copied FROM pg_inherits JOIN line ON inhrelid = member)"
    " SELECT coalesce(json_agg(found), '[]') FROM (SELECT height, is_copied,"
    // clang-format off
    "  " ADDRESS("id") " AS heir, " ADDRESS("c.oid") " AS origin"
    "  FROM line JOIN pg_constraint c ON conrelid = member AND conname = name WHERE conislocal) found";

/* Each row has a statement, and whether it lifts a constraint or restores one. $1 is the answer above, and $2 says
 * whether any table is copied. A heir that lacks its constraint is yet to be attached. */
static const char lifting_sql[] =
    "WITH ours (id, address) AS (SELECT oid, " ADDRESS("oid") CHECKS_OF_TABLES " AND $1::text <> '[]'),"
    // clang-format on
    " bearer (id, kind, name, height) AS (SELECT id, 'TABLE', conrelid::regclass::text, max(height)"
    "  FROM json_to_recordset($1::text::json) theirs (height int, is_copied bool, heir text, origin text)"
    "  JOIN ours ON address = origin JOIN pg_constraint c ON c.oid = id"
    "  WHERE conislocal AND (is_copied OR heir NOT IN (SELECT address FROM ours)) GROUP BY 1, 3"
    "  UNION ALL SELECT c.oid, 'DOMAIN', contypid::regtype::text, 1 FROM pg_constraint c"
    "  JOIN pg_type t ON t.oid = contypid WHERE $2 AND pg_get_userbyid(typowner) = current_user)"
    " SELECT statement, step = 0 FROM bearer JOIN pg_constraint c ON c.oid = id, LATERAL ("
    "  SELECT 0, -height, format('ALTER %s %s DROP CONSTRAINT %I', kind, name, conname)"
    "  UNION ALL SELECT 1, height,"
    "   format('ALTER %s %s ADD CONSTRAINT %I %s', kind, name, conname, pg_get_constraintdef(id))"
    "  UNION ALL SELECT 2, 0, format('COMMENT ON CONSTRAINT %I ON %s IS %L', c.conname,"
    "   CASE alike.conrelid WHEN 0 THEN 'DOMAIN ' || name ELSE alike.conrelid::regclass::text END, description)"
    "   FROM pg_constraint alike JOIN pg_description ON classoid = alike.tableoid AND objoid = alike.oid"
    "   WHERE alike.oid = id OR alike.conname = c.conname AND alike.coninhcount > 0) s (step, turn, statement)"
    " WHERE contype IN ('c', 'n') AND NOT convalidated ORDER BY step, turn";

static void list_copied(const struct import *im, struct buf *ret)
{
    EACH_ITEM(im->follow.tables, table) {
        if (member_flag(table, "copy"))
            buf_printf(ret, "%s%s", ret->len > 0 ? " " : "", member_text(table, "oid"));
    }
}

json_t *unvalidated_lift(struct import *im)
{
    buf_auto copied = {.max = STATEMENT_MAX};
    result_auto *origins = NULL, *statements = NULL;
    json_t *restoring = json_array();

    list_copied(im, &copied);
    origins = DB_ROWS(&im->source.server, origins_sql, buf_cstr(&copied));
    DB_RUN(&im->loader, "SAVEPOINT formats");
    DB_RUN(&im->loader, tables_formats_sql);
    statements = DB_ROWS(&im->loader, lifting_sql, result_text(origins, 0, 0), copied.len > 0 ? "t" : "f");
    DB_RUN(&im->loader, "ROLLBACK TO formats");
    DB_RUN(&im->loader, "RELEASE formats");
    for (int i = 0; i < PQntuples(statements); i++) {
        if (result_flag(statements, i, 1))
            DB_RUN(&im->loader, PQgetvalue(statements, i, 0));
        else
            json_array_append_new(restoring, json_string_nocheck(PQgetvalue(statements, i, 0)));
    }
    return restoring;
}

void unvalidated_restore(struct import *im, const json_t *restoring)
{
    EACH_ITEM(restoring, sql)
        DB_RUN(&im->loader, json_string_value(sql));
}

static PGresult *find_validations(struct import *im)
{
    // clang-format off
    static const char valid_sql[] =
        "SELECT coalesce(array_agg(" ADDRESS("oid") "), '{}')" CHECKS_OF_TABLES " AND convalidated"
        " AND coninhcount > 0 AND conname IN (SELECT conname FROM pg_constraint WHERE NOT convalidated)";
    static const char validations_sql[] =
        "SELECT format('ALTER TABLE %s VALIDATE CONSTRAINT %I;', conrelid::regclass, conname)" CHECKS_OF_TABLES
        " AND NOT convalidated AND " ADDRESS("oid") " = ANY ($1::text[])";
    // clang-format on
    result_auto *valid = DB_ROWS(&im->source.server, valid_sql);

    return DB_ROWS(&im->loader, validations_sql, result_text(valid, 0, 0));
}

bool unvalidated_heirs_differ(struct import *im)
{
    result_auto *validations = find_validations(im);

    return PQntuples(validations) > 0;
}

/* The rows are complete without this, and a constraint that reads the clock may no longer hold for them. */
void unvalidated_validate_heirs(struct import *im)
{
    result_auto *validations = find_validations(im);

    for (int i = 0; i < PQntuples(validations) && !db_failed(im->setup); i++) {
        result_auto *result = load_try(im, PQgetvalue(validations, i, 0));

        if (!result_ok(result))
            leave_out_failed(im, PQgetvalue(validations, i, 0), result);
    }
}
