/* pgquorum restore table (docs/restore/rows.md): takes the rows of tables from a restored copy to the primary.
 *
 * Both sessions are the superuser's, so neither may run a function of the database's owner. SET ROLE would not help,
 * since a function can reset it. Therefore:
 *
 * - No query names an owner's relation, which could be a view by then. Even planning one would evaluate functions in
 *   the expressions of indexes, constraints and partition keys. Rows are read with a plain COPY of each partition,
 *   which refuses a view, and sequences by their OIDs.
 * - The new tables have no default, check or index, and only types whose input is written in C. A domain becomes its
 *   base type, and a type that could contain a domain becomes text. No value is cast.
 * - The tables go to their owners only at the end of the transaction that creates them.
 * - The definition of a dropped table is only printed, for a session that cannot become a superuser's. The exception
 *   is a definition that superusers alone have written (table_dropped.c). */
#ifndef PGQUORUM_CLI_BACKUP_TABLE_H
#define PGQUORUM_CLI_BACKUP_TABLE_H

#include "restore_sql.h"

/* ---- table_load.c; these return the exit code ---- */

struct table_request {
    const char *database;
    const char *const *names;
    unsigned names_nr;
};

/* Checks what can be checked before the copy is restored, which may take hours. *ret_oid is the database's. */
int table_check(const struct cli *cli, const struct cluster *c, const struct table_request *request, uint64_t *ret_oid);
/* Creates a schema with the tables, in one transaction. `advice` gets the text that says how to go on. *ret_undecided
 * is set if that text leaves the operator work for which the copy may be needed again. */
int table_load(const struct cli *cli, const struct cluster *c, const struct restore_data *copy,
               const struct table_request *request, struct buf *advice, bool *ret_undecided);

/* ---- shared by the files of the command. A function that returns false has printed the error. ---- */

#define SCHEMA_PREFIX "restored_"
#define KEYS_USED_AGAIN "docs/restore/rows.md#when-keys-were-used-again"
#define USE_QUOTES "A name with capitals needs quotes, as in '\"Orders\"'"

/* The table $1 or its partitions, as rows of pg_class. `tree` has the partitioned tables too. */
#define PARTS                                                                                                \
    "WITH RECURSIVE tree(oid) AS (SELECT $1::oid UNION SELECT inhrelid FROM tree"                            \
    " JOIN pg_inherits ON inhparent = tree.oid JOIN pg_class c ON c.oid = inhrelid WHERE c.relispartition)," \
    " parts AS (SELECT * FROM tree JOIN pg_class USING (oid) WHERE relkind <> 'p') "

/* The condition that the role `r` is a superuser, or can become one with SET ROLE. It needs no search_path. */
#define MAY_BE_SUPERUSER \
    "EXISTS (SELECT FROM pg_catalog.pg_roles s WHERE s.rolsuper AND pg_catalog.pg_has_role(r.oid, s.oid, 'MEMBER'))"

enum { TABLES_MAX = 4 * CLI_ARGS_MAX };

enum table_field {
    TABLE_OID,
    TABLE_FULL_NAME,
    TABLE_SCHEMA,
    TABLE_NAME,
    TABLE_OWNER,
    TABLE_ROW_SECURITY,
    TABLE_FORCED_SECURITY,
    TABLE_IS_INHERITED,
    TABLE_ROOT
}; /* the partitioned table at the top, or else the table itself */
enum part_field {
    PART_NAME, /* first, for restore_read_rows() */
    PART_FILE
};
enum column_field { COLUMNS_NAMES, COLUMNS_JSON, COLUMNS_GENERATED };
enum reference_field {
    REFERENCE_OID, /* of the constraint */
    REFERENCE_ROOT
};
enum relation_field {
    RELATION_NAME,
    RELATION_SCHEMA,
    RELATION_OWNER,
    RELATION_IS_SEQUENCE,
    RELATION_IS_LOGGED,
    RELATION_HAS_ROWS
}; /* it is a table, and not a partitioned one */
enum parent_field { PARENT_NAME, PARENT_HIDES_ROWS }; /* from the owner, who can lift that */
enum compared_field {
    COMPARED_NAME,
    COMPARED_IN_KEY,
    COMPARED_IS_NUMBER,
    COMPARED_KEY_INDEX, /* this and the next two are the same in each row */
    COMPARED_KEY_NUMBERS,
    COMPARED_ALL_NUMBERS
};

/* What has become of a table's old rows. */
struct comparison {
    PGresult *columns; /* by enum compared_field, with the key first; no row if nothing could be compared */
    uint64_t missing, equal, changed;
    bool estimated;
    bool restarted; /* new rows may get the keys of old ones */
    bool reused;    /* and the changed rows are likely to be such new ones */
    bool contested; /* the application may be about to give out an old key */
    bool only_keys; /* the sequence has started again, and no other column tells a new row from an old one */
    struct buf setvals;
};

struct table {
    /* By enum table_field. `live` is the table that the rows belong in, and has no row if there is none. */
    PGresult *former, *live;
    PGresult *partition;       /* for a dropped partition of `live`, the statement that creates it */
    PGresult *parts, *columns; /* in the copy */
    PGresult *obstacles;       /* the parts that cannot be read there, and why */
    PGresult *former_references, *live_references;
    struct comparison comparison;
    char name[CLI_TEXT_LEN], short_name[CLI_TEXT_LEN], owner[CLI_TEXT_LEN]; /* of the new table, quoted */
    uint64_t rows;
    bool named;                  /* by the operator; otherwise a named table refers to it */
    const struct table *held_by; /* the reused table for whose sake this one gets no statement; NULL none */
};

/* How the dropped tables of a command come back. */
struct definition {
    struct buf oids;          /* of those tables and their lost sequences, as an array; empty if there are none */
    PGresult *relations;      /* in the copy: they, their partitions and their sequences, by enum relation_field */
    PGresult *parents;        /* the live tables that they refer to, by enum parent_field */
    struct buf obstacles;     /* why only their rows can come back, in sentences; empty if all can */
    bool for_superuser;       /* a superuser owns one of the command's tables */
    struct buf before, after; /* the statements that go before and after those for the live tables */
    struct buf notes;         /* like the obstacles, without control characters */
    bool published;           /* a publication will cover one of them as soon as it exists */
    bool needs_copy;
};

struct tables {
    const struct cli *cli;
    const struct restore_data *restored;
    PGconn *copy, *primary;
    char schema[NAME_LEN];
    bool all_published; /* a publication is FOR ALL TABLES */
    struct table *all;  /* room for TABLES_MAX */
    unsigned nr;
    struct buf remarks; /* on related tables that are not loaded */
    struct definition definition;
};

#define EACH_TABLE(set, t) for (struct table * (t) = (set)->all; (t) < (set)->all + (set)->nr; (t)++)

static inline const char *table_former(const struct table *t, enum table_field field)
{
    return result_text(t->former, 0, (int)field);
}

static inline const char *table_live(const struct table *t, enum table_field field)
{
    return result_text(t->live, 0, (int)field);
}

static inline const char *table_compared(const struct table *t, enum compared_field field)
{
    return result_text(t->comparison.columns, 0, (int)field);
}

static inline bool table_has_live(const struct table *t)
{
    return PQntuples(t->live) > 0;
}

/* Whether the printed transaction creates the table. */
static inline bool table_is_recreated(const struct table *t)
{
    return !table_has_live(t) && t->held_by == NULL;
}

/* The role whose rights the table's statements need, as a regrole. */
static inline const char *table_acting_owner(const struct table *t)
{
    return table_has_live(t) ? table_live(t, TABLE_OWNER) : t->owner;
}

/* Whether the printed transaction refuses a superuser. */
static inline bool definition_is_guarded(const struct definition *d)
{
    return d->before.len > 0 && !d->for_superuser;
}

static inline bool table_has_key(const struct table *t)
{
    return result_flag(t->comparison.columns, 0, COMPARED_IN_KEY);
}

/* ---- table_select.c ---- */

PGresult *tables_find(const struct cli *cli, PGconn *conn, const char *name); /* NULL also if it is ambiguous */
/* Fills the set with the named tables, and with those that they refer to and whose keys may be used again. Compares
 * each with the live one, and decides which get no statement. */
bool tables_select(struct tables *set, const struct table_request *request);
bool table_refers_now(const struct table *t, const struct table *parent);
void table_close(struct table *t);

/* ---- table_compare.c ---- */

bool table_check_readable(const struct tables *set, const struct table *t);
/* Fills t->comparison. The rows of a table that was not named are read only if its keys may have started again. */
bool table_compare(const struct tables *set, struct table *t);

/* ---- table_dropped.c ---- */

/* Appends the command that opens a superuser's session in the tables' database. */
void tables_write_psql(const struct tables *set, struct buf *out);
/* Fills set->definition, once the tables are loaded. `out` gets what the operator must know or do before the
 * transaction. */
bool tables_define(struct tables *set, struct buf *out);
void definition_close(struct definition *d);

/* ---- table_definition.c ---- */

/* Appends a line that may have names, for the terminal. */
void definition_line(struct buf *out, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Fills d->before and d->after, or else adds an obstacle. */
bool definition_write(const struct tables *set, struct definition *d);

/* ---- table_published.c ---- */

/* One value: the names of those publications, or "". */
PGresult *publications_of_all_tables(const struct tables *set);
/* Sets d->published, and adds its notes. */
bool publications_explain_dropped(const struct tables *set, struct definition *d);
/* The notes on live and staged tables. */
bool publications_explain(const struct tables *set, struct buf *notes);

/* ---- table_statement.c ---- */

/* Writes the transaction that would put the missing rows back, or nothing if there is nothing to do. `notes` gets what
 * the operator must know about it. */
bool tables_statement(const struct tables *set, struct buf *sql, struct buf *notes);

/* ---- table_advice.c ---- */

bool tables_advise(struct tables *set, uint64_t commit_us, struct buf *out);

#endif
