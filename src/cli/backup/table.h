/* pgquorum restore table (docs/tasks/rows-back.md): takes the rows of tables from a restored copy to the primary.
 *
 * Both sessions are the superuser's, so neither may run a function of the database's owner. SET ROLE would not help,
 * since a function can reset it. Therefore:
 *
 * - No query names an owner's relation, which could be a view by then. Even planning one would evaluate functions in
 *   the expressions of indexes, constraints and partition keys. Rows are read with a plain COPY of each partition,
 *   which refuses a view, and sequences by their OIDs.
 * - The new tables have no default, check or index, and only types whose input is written in C. A domain becomes its
 *   base type, and a type that could contain a domain becomes text. No value is cast.
 * - The tables go to their owners only at the end of the transaction that creates them. */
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
 * is set if the operator must choose what becomes of a table, and may then need the copy again. */
int table_load(const struct cli *cli, const struct cluster *c, const struct restore_data *copy,
               const struct table_request *request, struct buf *advice, bool *ret_undecided);

/* ---- shared by the files of the command. A function that returns false has printed the error. ---- */

#define SCHEMA_PREFIX "restored_"
#define KEYS_USED_AGAIN "docs/runbooks/rows-differ.md#when-keys-were-used-again"
#define USE_QUOTES "A name with capitals needs quotes, as in '\"Orders\"'"

/* The table $1 or its partitions, as rows of pg_class. `tree` has the partitioned tables too. */
#define PARTS                                                                                                \
    "WITH RECURSIVE tree(oid) AS (SELECT $1::oid UNION SELECT inhrelid FROM tree"                            \
    " JOIN pg_inherits ON inhparent = tree.oid JOIN pg_class c ON c.oid = inhrelid WHERE c.relispartition)," \
    " parts AS (SELECT * FROM tree JOIN pg_class USING (oid) WHERE relkind <> 'p') "

enum { TABLES_MAX = 4 * CLI_ARGS_MAX };

enum table_field { TABLE_OID,
                   TABLE_FULL_NAME,
                   TABLE_SCHEMA,
                   TABLE_NAME,
                   TABLE_OWNER,
                   TABLE_ROW_SECURITY,
                   TABLE_FORCED_SECURITY,
                   TABLE_IS_INHERITED,
                   TABLE_ROOT }; /* the partitioned table at the top, or else the table itself */
enum part_field { PART_NAME,     /* first, for restore_read_rows() */
                  PART_FILE };
enum column_field { COLUMNS_NAMES,
                    COLUMNS_JSON,
                    COLUMNS_GENERATED };
enum reference_field { REFERENCE_OID, /* of the constraint */
                       REFERENCE_ROOT };
enum compared_field { COMPARED_NAME,
                      COMPARED_IN_KEY,
                      COMPARED_IS_NUMBER,
                      COMPARED_KEY_INDEX, /* this and the next two are the same in each row */
                      COMPARED_KEY_NUMBERS,
                      COMPARED_ALL_NUMBERS };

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

struct tables {
    const struct cli *cli;
    PGconn *copy, *primary;
    char schema[NAME_LEN];
    struct table *all; /* room for TABLES_MAX */
    unsigned nr;
    struct buf remarks; /* on related tables that are not loaded */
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

/* ---- table_statement.c ---- */

/* Writes the transaction that would put the missing rows back, or nothing if there is nothing to do. `notes` gets what
 * the operator must know about it. */
bool tables_statement(const struct tables *set, struct buf *sql, struct buf *notes);

/* ---- table_advice.c ---- */

bool tables_advise(const struct tables *set, uint64_t commit_us, struct buf *out);

#endif
