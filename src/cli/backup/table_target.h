/* The live tables that the printed transaction fills, and the pieces of SQL that describe them. In those pieces, `live`
 * is a row of the live table, `old` one of the restored table, and `parent` one that they refer to. A function that
 * returns false has printed the error. */
#ifndef PGQUORUM_CLI_BACKUP_TABLE_TARGET_H
#define PGQUORUM_CLI_BACKUP_TABLE_TARGET_H

#include "os/blocking_sql.h"
#include "pgquorum/base/buf.h"
#include "table.h"

enum target_field {
    LIVE_ROWS, /* for FROM, without the tables that inherit from it */
    OLD_ROWS,  /* for FROM, with the live table's types */
    LIVE_IS_PARTITIONED,
    OLD_FORCES_SECURITY,
    NAMES,
    NAME_ARRAY,
    NAME_CONSTANT, /* an array of the quoted names, in the order of the other lists */
    VALUES,
    OLD_AS_TEXT,
    LIVE_AS_TEXT,
    FROM_TEXT,
    SAME_KEY,
    OLD_KEY, /* without a key, this and the next are the whole row as text */
    LIVE_KEY,
    KEY_COLUMNS, /* how many values these two have */
    OTHER_CONTENTS,
    ROW_NAME,
    LEFT_OUT,
    CAN_CLASH,
    REFUSES_ON_CONFLICT,
    HAS_TRIGGERS
}; /* or rules, that an INSERT fires */

/* A foreign key of the live table, whose columns the old rows have. */
enum key_field {
    KEY_OID,
    KEY_PARENT_ROOT,
    KEY_PARENT_NAME,
    KEY_PARENT_ROWS,    /* for FROM */
    KEY_PARENT_COLUMNS, /* an array */
    KEY_NAMES,
    KEY_OLD_VALUES,
    KEY_IS_GIVEN,  /* the condition that `old` refers to any row */
    KEY_LINK,      /* that it refers to `parent` */
    KEY_WAS_RESET, /* that `live` has null or the default instead; "" if it cannot have */
    KEY_IS_CHECKABLE
};

struct target {
    const struct table *table;
    PGresult *facts;        /* by enum target_field */
    PGresult *foreign_keys; /* by enum key_field */
    struct buf missing;     /* the query for its missing rows, with the live table's types */
    struct buf insert;      /* a statement that fills this table alone */
    bool needs[TABLES_MAX]; /* the targets that it refers to, directly or not */
    bool written;
};

struct writer {
    const struct tables *set;
    struct target *targets;
    unsigned nr;
    struct buf *out;
};

#define EACH_TARGET(w, t) for (struct target * (t) = (w)->targets; (t) < (w)->targets + (w)->nr; (t)++)

static inline const char *target_fact(const struct target *t, enum target_field field)
{
    return result_text(t->facts, 0, (int)field);
}

static inline bool target_flag(const struct target *t, enum target_field field)
{
    return result_flag(t->facts, 0, (int)field);
}

static inline const char *target_name(const struct target *t)
{
    return table_live(t->table, TABLE_FULL_NAME);
}

static inline const char *key_fact(const struct target *t, int key, enum key_field field)
{
    return result_text(t->foreign_keys, key, (int)field);
}

/* ---- table_target.c ---- */

/* Appends a target for the table, or says in `notes` why it gets none. */
bool target_add(struct writer *w, const struct table *table, struct buf *notes);
/* Call this once all targets are added. */
bool targets_read_foreign_keys(const struct writer *w);
bool key_refers_to(const struct target *t, int key, const struct target *parent);
bool targets_have_triggers(const struct writer *w);
void target_close(struct target *t);

/* Writes `text` between dollar quotes, whose tag begins with `word`. */
void write_quoted(struct buf *out, const char *word, struct buf *text);
void write_block(struct buf *out, struct buf *body);
/* `mode` is FORCE or NO FORCE. Writes nothing for a table that does not force row security. */
void write_security(struct buf *out, const struct target *t, const char *mode);
void write_begin(const struct writer *w, struct buf *out);

/* ---- table_verify.c ---- */

/* Whether the transaction compares any rows with the old ones. */
bool verify_is_needed(const struct writer *w);
/* These write the statements before and after the inserts. */
void verify_write_before(const struct writer *w);
bool verify_write_after(const struct writer *w);

#endif
