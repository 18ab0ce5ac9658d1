#include "differences.h"

#include "cli/client/statement.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/sql_script.h"

#include <stdio.h>
#include <string.h>

enum { DROP_MAX = 4 * RELATION_LEN, CONSTRAINT_LEN = RELATION_LEN + NAME_LEN + 1 };

/* ---- names ---- */

static void spell(const char *schema, const char *name, char ret[RELATION_LEN])
{
    buf_auto text = {.max = RELATION_LEN};

    append_identifier(&text, schema);
    buf_u8(&text, '.');
    append_identifier(&text, name);
    snprintf(ret, RELATION_LEN, "%s", buf_cstr(&text));
}

/* No relation has such a name. */
static void spell_constraint(const char *table, const char *name, char ret[CONSTRAINT_LEN])
{
    snprintf(ret, CONSTRAINT_LEN, "%s %s", table, name);
}

static bool take_relation(const char **at, char ret[RELATION_LEN])
{
    char schema[NAME_LEN], name[NAME_LEN];
    const char *rest = *at;

    if (!sql_take_name(&rest, schema) || !sql_take(&rest, ".") || !sql_take_name(&rest, name))
        return false;
    spell(schema, name, ret);
    *at = rest;
    return true;
}

const char *relation_name(const char *text, char ret[RELATION_LEN])
{
    if (!take_relation(&text, ret))
        ret[0] = '\0';
    return ret;
}

static bool is_gone(const struct differences *d, const char *name)
{
    return json_object_get(d->gone, name) != NULL;
}

bool differences_touch(const struct differences *d, const char *sql)
{
    char name[RELATION_LEN];

    while (json_object_size(d->gone) > 0) {
        if (!take_relation(&sql, name)) {
            if (sql_next(&sql).len == 0)
                break;
        } else if (is_gone(d, name)) {
            return true;
        }
    }
    return false;
}

/* ---- kinds of statements ---- */

bool statement_is_context(const char *sql)
{
    return (sql_begins(sql, "SET") && statement_kind(sql) != STATEMENT_GRANTOR) ||
           sql_begins(sql, "SELECT pg_catalog.set_config");
}

bool statement_is_postponed(const char *sql)
{
    enum statement_kind kind = statement_kind(sql);

    return kind == STATEMENT_OWNER || kind == STATEMENT_PRIVILEGE || kind == STATEMENT_ROLE_SETTING ||
           kind == STATEMENT_GRANTOR || kind == STATEMENT_GRANTOR_END;
}

/* No trigger or rule may see the rows, a foreign key needs them all, and they may violate what is NOT VALID. */
enum addition_time addition_time(const char *sql)
{
    static const char *const last[] = {"ALTER INDEX", "CREATE TRIGGER", "CREATE CONSTRAINT TRIGGER", "CREATE RULE",
                                       "COMMENT"};
    static const char *const last_actions[] = {"FOREIGN KEY", "TRIGGER", "RULE", "NOT VALID"};

    if (ANY_OF(last, LENGTH_OF(last), words, sql_begins(sql, *words)))
        return ADD_LAST;
    if (!sql_begins(sql, "ALTER TABLE"))
        return ADD_BEFORE_ROWS;
    if (sql_has(sql, "ATTACH PARTITION"))
        return ADD_AS_ATTACHMENT;
    return ANY_OF(last_actions, LENGTH_OF(last_actions), words, sql_has(sql, *words)) ? ADD_LAST : ADD_BEFORE_ROWS;
}

/* ---- undoing one statement ---- */

struct undoing {
    char object[RELATION_LEN];       /* which is gone then; "" none */
    char constraint[CONSTRAINT_LEN]; /* the same; see spell_constraint */
    char table[RELATION_LEN];        /* of an index or a constraint */
    char referenced[RELATION_LEN];   /* by a foreign key */
    char drop[DROP_MAX];             /* "" if undoing the object's CREATE does it */
    bool restricts;                  /* it could refuse a row that the source now accepts */
};

static bool read_relation(const char *at, struct undoing *ret)
{
    static const char *const kinds[] = {"TABLE", "VIEW", "MATERIALIZED VIEW", "SEQUENCE", "STATISTICS"};

    if (!sql_take(&at, "CREATE"))
        return false;
    (void)(sql_take(&at, "UNLOGGED") || sql_take(&at, "OR REPLACE"));
    EACH_OF(kinds, LENGTH_OF(kinds), kind) {
        if (sql_take(&at, *kind) && take_relation(&at, ret->object)) {
            snprintf(ret->drop, sizeof(ret->drop), "DROP %s IF EXISTS %s", *kind, ret->object);
            return true;
        }
    }
    return false;
}

/* An index is in the schema of its table, whose name is at `at`. */
static bool name_index(const char *at, const char *index, char ret[RELATION_LEN])
{
    char schema[NAME_LEN];

    if (!sql_take_name(&at, schema))
        return false;
    spell(schema, index, ret);
    return true;
}

static bool read_index(const char *at, struct undoing *ret)
{
    bool is_unique = sql_take(&at, "CREATE UNIQUE INDEX");
    char name[NAME_LEN];

    if ((!is_unique && !sql_take(&at, "CREATE INDEX")) || !sql_take_name(&at, name) || !sql_take(&at, "ON"))
        return false;
    (void)sql_take(&at, "ONLY");
    if (!name_index(at, name, ret->object) || !take_relation(&at, ret->table))
        return false;
    snprintf(ret->drop, sizeof(ret->drop), "DROP INDEX IF EXISTS %s", ret->object);
    ret->restricts = is_unique;
    return true;
}

/* The worker may need a primary key to find its rows, and checks no foreign key. */
static bool read_constraint(const char *table, const char *at, struct undoing *ret)
{
    buf_auto quoted = {.max = RELATION_LEN};
    char name[NAME_LEN];

    if (!sql_take_name(&at, name))
        return false;
    spell_constraint(ret->table, name, ret->constraint);
    append_identifier(&quoted, name);
    snprintf(ret->drop, sizeof(ret->drop), "ALTER TABLE IF EXISTS %s DROP CONSTRAINT IF EXISTS %s", ret->table,
             buf_cstr(&quoted));
    ret->restricts = !sql_begins(at, "PRIMARY KEY") && !sql_begins(at, "FOREIGN KEY");
    if (sql_take(&at, "FOREIGN KEY"))
        return sql_take_through(&at, "REFERENCES") && take_relation(&at, ret->referenced);
    return sql_begins(at, "CHECK") || name_index(table, name, ret->object);
}

static bool read_identity(const char *at, struct undoing *ret)
{
    buf_auto quoted = {.max = RELATION_LEN};
    char column[NAME_LEN];

    if (!sql_take(&at, "ALTER COLUMN") || !sql_take_name(&at, column) || !sql_take_through(&at, "AS IDENTITY") ||
        !sql_take(&at, "( SEQUENCE NAME") || !take_relation(&at, ret->object))
        return false;
    append_identifier(&quoted, column);
    snprintf(ret->drop, sizeof(ret->drop), "ALTER TABLE IF EXISTS %s ALTER %s DROP IDENTITY IF EXISTS", ret->table,
             buf_cstr(&quoted));
    return true;
}

/* While a partition is attached, its table's default partition refuses the rows of its range. */
static bool read_alteration(const char *at, struct undoing *ret)
{
    const char *table;

    if (sql_take(&at, "ALTER INDEX"))
        return sql_take_through(&at, "ATTACH PARTITION") && take_relation(&at, ret->object);
    if (sql_take(&at, "ALTER SEQUENCE"))
        return take_relation(&at, ret->object) && sql_take(&at, "OWNED BY");
    if (!sql_take(&at, "ALTER TABLE"))
        return false;
    (void)sql_take(&at, "ONLY");
    table = at;
    if (!take_relation(&at, ret->table))
        return false;
    if (sql_take(&at, "ADD CONSTRAINT"))
        return read_constraint(table, at, ret);
    if (sql_take(&at, "ATTACH PARTITION") && take_relation(&at, ret->object)) {
        snprintf(ret->drop, sizeof(ret->drop), "ALTER TABLE IF EXISTS %s DETACH PARTITION %s", ret->table, ret->object);
        ret->restricts = true;
        return true;
    }
    return read_identity(at, ret);
}

/* pg_dump does not write this form. The schema holds only stand-ins. */
static bool read_stand_in_schema(const char *at, struct undoing *ret)
{
    buf_auto quoted = {.max = RELATION_LEN};
    char name[NAME_LEN];

    if (!sql_take(&at, CREATE_STAND_IN_SCHEMA) || !sql_take_name(&at, name))
        return false;
    append_identifier(&quoted, name);
    snprintf(ret->drop, sizeof(ret->drop), "DROP SCHEMA IF EXISTS %s", buf_cstr(&quoted));
    return true;
}

/* False if the statement makes nothing that we can drop. */
static bool read_undoing(const char *sql, struct undoing *ret)
{
    *ret = (struct undoing){0};
    return read_relation(sql, ret) || read_index(sql, ret) || read_alteration(sql, ret) ||
           read_stand_in_schema(sql, ret);
}

/* ---- what falls with another object ---- */

/* The relation whose DROP takes away all that the statement has done. False if we know of none. */
static bool read_subject(const char *sql, char ret[RELATION_LEN])
{
    static const struct form {
        const char *start, *before_name;
    } forms[] = {
        {"ALTER TABLE", "TABLE"},
        {"ALTER VIEW", "VIEW"},
        {"ALTER MATERIALIZED VIEW", "VIEW"},
        {"ALTER INDEX", "INDEX"},
        {"ALTER SEQUENCE", "SEQUENCE"},
        {"ALTER STATISTICS", "STATISTICS"},
        {"ALTER PUBLICATION", "ADD TABLE"},
        {"CREATE TRIGGER", "ON"},
        {"CREATE CONSTRAINT TRIGGER", "ON"},
        {"CREATE POLICY", "ON"},
        {"CREATE RULE", "TO"},
        {"COMMENT ON TABLE", "TABLE"},
        {"COMMENT ON COLUMN", "COLUMN"},
        {"COMMENT ON VIEW", "VIEW"},
        {"COMMENT ON MATERIALIZED VIEW", "VIEW"},
        {"COMMENT ON INDEX", "INDEX"},
        {"COMMENT ON SEQUENCE", "SEQUENCE"},
        {"COMMENT ON STATISTICS", "STATISTICS"},
        {"COMMENT ON CONSTRAINT", "ON"},
        {"COMMENT ON TRIGGER", "ON"},
        {"COMMENT ON POLICY", "ON"},
        {"COMMENT ON RULE", "ON"},
    };
    const struct form *form = FIRST_OF(forms, LENGTH_OF(forms), each, sql_begins(sql, each->start));

    (void)sql_take(&sql, "COMMENT ON");
    if (form == NULL || !sql_take_through(&sql, form->before_name))
        return false;
    (void)sql_take(&sql, "ONLY");
    return take_relation(&sql, ret);
}

/* The index that ALTER TABLE names, without a schema, after `action`. */
static bool read_marked_index(const char *at, const char *action, char ret[RELATION_LEN])
{
    char table[RELATION_LEN], index[NAME_LEN];
    const char *schema;

    if (!sql_take(&at, "ALTER TABLE"))
        return false;
    (void)sql_take(&at, "ONLY");
    schema = at;
    return take_relation(&at, table) && sql_take(&at, action) && sql_take_name(&at, index) &&
           name_index(schema, index, ret);
}

static bool read_identity_index(const char *sql, char ret[RELATION_LEN])
{
    return read_marked_index(sql, "REPLICA IDENTITY USING INDEX", ret);
}

/* Whether the drops leave no trace of the statement. A replica identity does leave one when only its index goes. */
static bool falls(const struct differences *d, const char *sql)
{
    char relation[RELATION_LEN], name[NAME_LEN], constraint[CONSTRAINT_LEN];

    if (!read_subject(sql, relation))
        return false;
    if (is_gone(d, relation))
        return true;
    if (sql_take(&sql, "COMMENT ON CONSTRAINT") && sql_take_name(&sql, name)) {
        spell_constraint(relation, name, constraint);
        return is_gone(d, constraint);
    }
    return read_marked_index(sql, "CLUSTER ON", relation) && is_gone(d, relation);
}

static bool needs_gone(const struct differences *d, const char *sql)
{
    char index[RELATION_LEN];

    return differences_touch(d, sql) || falls(d, sql) || (read_identity_index(sql, index) && is_gone(d, index));
}

/* As keys, the indexes by which the worker finds its rows, and the partitioned ones with which they would fall. */
static json_t *find_identity_indexes(const json_t *before)
{
    json_t *indexes = json_object();
    char index[RELATION_LEN], parent[RELATION_LEN];
    size_t known;

    do {
        known = json_object_size(indexes);
        EACH_KEY(before, sql) {
            const char *at = sql;

            if (read_identity_index(sql, index))
                json_object_set_new_nocheck(indexes, index, json_true());
            else if (sql_take(&at, "ALTER INDEX") && take_relation(&at, parent) && sql_take(&at, "ATTACH PARTITION") &&
                     take_relation(&at, index) && json_object_get(indexes, index) != NULL)
                json_object_set_new_nocheck(indexes, parent, json_true());
        }
    } while (json_object_size(indexes) > known);
    return indexes;
}

/* Adds the tables that have a partition which is gone, at any depth. Returns whether it has found another. */
static bool find_shrinking(struct differences *d, const json_t *before)
{
    size_t known = json_object_size(d->shrinking);
    struct undoing undoing;

    if (json_object_size(d->gone) == 0)
        return false;
    EACH_KEY(before, sql) {
        if (addition_time(sql) == ADD_AS_ATTACHMENT && read_undoing(sql, &undoing) &&
            (is_gone(d, undoing.object) || json_object_get(d->shrinking, undoing.object) != NULL))
            json_object_set_new_nocheck(d->shrinking, undoing.table, json_true());
    }
    return json_object_size(d->shrinking) > known;
}

/* The server detaches no partition into which a foreign key's rows point. */
static bool hinders_detaching(const struct differences *d, const struct undoing *undoing)
{
    return json_object_get(d->shrinking, undoing->referenced) != NULL;
}

/* ---- the plan ---- */

static bool is_definition(const char *sql)
{
    return !statement_is_context(sql) && !statement_is_postponed(sql) && statement_kind(sql) != STATEMENT_IGNORED;
}

/* Adds to `undone`, and returns whether another object is gone by that. */
static bool find_undone(struct differences *d, const json_t *before, const json_t *now, json_t *undone)
{
    size_t gone_before = json_object_size(d->gone);
    struct undoing undoing;

    EACH_PAIR(before, sql, stands) {
        bool stays = json_is_true(stands) && json_object_get(now, sql) != NULL;
        bool has_object;

        if ((stays && json_object_size(d->gone) == 0) || json_object_get(undone, sql) != NULL || !is_definition(sql))
            continue;
        has_object = read_undoing(sql, &undoing) && undoing.object[0] != '\0';
        if (stays && !needs_gone(d, sql) && !(has_object && is_gone(d, undoing.object)) &&
            !hinders_detaching(d, &undoing))
            continue;
        json_object_set_new_nocheck(undone, sql, json_true());
        if (has_object)
            json_object_set_new_nocheck(d->gone, undoing.object, json_true());
        if (undoing.constraint[0] != '\0')
            json_object_set_new_nocheck(d->gone, undoing.constraint, json_true());
    }
    return json_object_size(d->gone) > gone_before;
}

/* A statement that we cannot undo must fall, unless the source still has it. It then runs again, and the server refuses
 * that if its object has stayed.
 *
 * The indexes of a table that is gone fall with it, and the worker may need them until then. */
static void plan_drop(struct differences *d, const char *sql, bool is_present, const json_t *identity_indexes)
{
    struct undoing undoing;
    bool must_not_wait;

    if (!read_undoing(sql, &undoing)) {
        if (!is_present && !falls(d, sql))
            d->obstacle = sql;
        return;
    }
    if (undoing.drop[0] == '\0')
        return;
    json_array_insert_new(d->drops, 0, json_string_nocheck(undoing.drop));
    must_not_wait = undoing.restricts && json_object_get(identity_indexes, undoing.object) == NULL &&
                    (addition_time(sql) == ADD_AS_ATTACHMENT || !is_gone(d, undoing.table));
    if (must_not_wait || hinders_detaching(d, &undoing))
        json_object_set_new_nocheck(d->loosenings, sql, json_string_nocheck(undoing.drop));
}

/* The loader skips these, since they are made before it runs any code of the dump. */
static bool needs_superuser(const char *sql)
{
    enum statement_kind kind = statement_kind(sql);

    return kind == STATEMENT_EXTENSION || kind == STATEMENT_DATABASE || kind == STATEMENT_DATABASE_OWNER;
}

struct differences differences_find(const json_t *before, const json_t *now, const json_t *replaced)
{
    struct differences d = {.gone = json_deep_copy(replaced),
                            .shrinking = json_object(),
                            .drops = json_array(),
                            .loosenings = json_object(),
                            .additions = json_object()};
    json_auto_t *present = json_object(), *undone = json_object(), *identity_indexes = find_identity_indexes(before);

    EACH_ITEM(now, item)
        json_object_set_new_nocheck(present, json_string_value(item), json_true());
    while (find_undone(&d, before, present, undone) || find_shrinking(&d, before))
        continue;
    EACH_KEY(before, sql) {
        d.any |= json_object_get(undone, sql) != NULL || json_object_get(present, sql) == NULL;
        if (json_object_get(undone, sql) != NULL)
            plan_drop(&d, sql, json_object_get(present, sql) != NULL, identity_indexes);
    }
    EACH_ITEM(now, item) {
        const char *sql = json_string_value(item);
        bool is_new = json_object_get(before, sql) == NULL;

        d.any |= is_new;
        if ((!is_new && json_object_get(undone, sql) == NULL) || !is_definition(sql))
            continue;
        json_object_set_new_nocheck(d.additions, sql, json_true());
        if (needs_superuser(sql))
            d.obstacle = sql;
    }
    return d;
}

void differences_free(struct differences *d)
{
    json_decref(d->gone);
    json_decref(d->shrinking);
    json_decref(d->drops);
    json_decref(d->loosenings);
    json_decref(d->additions);
    *d = (struct differences){0};
}
