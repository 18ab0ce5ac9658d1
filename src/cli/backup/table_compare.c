/* Compares a table's old rows with the live ones, and judges whether new rows have taken the keys of old ones.
 *
 * A query may not join the two (table.h), so both are read with COPY, and their hashes are compared here. */

#include "table.h"

#include "cli/backup/restore_sql.h"
#include "cli/terminal/controls.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { DIGESTS_MAX = 4 << 20 }; /* of a larger table, a sample of the keys is compared */

struct digest {
    uint64_t key; /* without a key, of the whole row */
    uint32_t contents;
    uint32_t unmatched; /* how many such rows have not been seen in the live table */
};

/* A sequence that fills a column of the live table. */
struct sequence {
    int column; /* among the compared ones */
    bool descends;
    int64_t limit; /* old keys beyond its value at the target were chosen by hand */
    bool has_top;
    int64_t top; /* the last old key that it has given out */
};

enum sequence_field {
    SEQUENCE_NAME,
    SEQUENCE_LITERAL,
    SEQUENCE_COLUMN,
    SEQUENCE_DESCENDS,
    SEQUENCE_FORMER_VALUE, /* this and the next are "" if it had given out nothing */
    SEQUENCE_LIVE_VALUE,
    SEQUENCE_REPLACED
};

struct comparer {
    const struct tables *set;
    struct comparison *result;
    int key_columns;
    bool never_emptied; /* since the target; false if that is unknown */
    PGresult *live_parts, *live_sequences;
    struct sequence *sequences;
    int sequences_nr;
    struct digest *digests; /* room for DIGESTS_MAX, of which only the used pages take memory */
    size_t digests_nr;
    unsigned sample_bits; /* a key is in the sample if so many low bits of its hash are zero */
};

/* ---- the catalogs ---- */

bool table_check_readable(const struct tables *set, const struct table *t)
{
    if (PQntuples(t->obstacles) > 0)
        cli_error(set->cli, "%s %s", SQL_SHOWN(result_text(t->obstacles, 0, 0)), result_text(t->obstacles, 0, 1));
    return PQntuples(t->obstacles) == 0;
}

/* The key is the primary key, or else a unique index without nulls, if the old rows have all its columns. Another
 * column is left out if a change of its type may have changed how its values are written. */
static bool choose_columns(const struct tables *set, struct table *t)
{
    static const char sql[] =
        "WITH common AS (SELECT attnum AS n, name, attnotnull AS required,"
        "  type = ANY ('{int2, int4, int8, numeric}'::regtype[]) AS is_number,"
        "  declared = format_type(atttypid, atttypmod) OR ARRAY[type, atttypid]::regtype[] <@ '{int2, int4, int8}'"
        "   OR ARRAY[type, atttypid]::regtype[] <@ '{text, varchar}' AS comparable"
        "  FROM json_to_recordset($1) o(name text, type oid, declared text)"
        "  JOIN pg_attribute ON quote_ident(attname) = name WHERE attrelid = $2 AND attnum > 0 AND attgenerated = ''),"
        " key AS (SELECT indexrelid, array_agg(n) AS numbers"
        "  FROM pg_index JOIN common ON n = ANY ((indkey::int2[])[0:indnkeyatts - 1]) AND required"
        "  WHERE indrelid = $2 AND indisunique AND indisvalid AND indpred IS NULL"
        "  GROUP BY indexrelid, indisprimary, indnkeyatts HAVING count(*) = indnkeyatts"
        "  ORDER BY indisprimary DESC, indexrelid LIMIT 1)"
        " SELECT name, coalesce(n = ANY (numbers), false), is_number, indexrelid, numbers, array_agg(n) OVER ()"
        " FROM common LEFT JOIN key ON true WHERE comparable OR n = ANY (numbers) ORDER BY 2 DESC, n";

    t->comparison.columns =
        RESTORE_QUERY(set->cli, set->primary, sql, result_text(t->columns, 0, COLUMNS_JSON), table_live(t, TABLE_OID));
    return t->comparison.columns != NULL;
}

/* Selects the sequences that fill the columns of the table $1: by a default, or as an identity, which partitions
 * share. */
#define SEQUENCES                                                                                                 \
    "WITH sequences AS (SELECT attname, relfilenode, relpersistence, s.* FROM pg_attribute a"                     \
    " JOIN pg_sequence s ON seqrelid IN ("                                                                        \
    " SELECT refobjid FROM pg_attrdef d JOIN pg_depend ON classid = d.tableoid AND objid = d.oid"                 \
    " WHERE adrelid = attrelid AND adnum = attnum AND refclassid = 'pg_class'::regclass UNION"                    \
    " SELECT pg_get_serial_sequence(coalesce(pg_partition_root($1::oid), $1::regclass)::text, attname)::regclass" \
    " WHERE attidentity <> '') JOIN pg_class c ON c.oid = seqrelid WHERE attrelid = $1 AND NOT seqcycle) "

/* RESTART gives a sequence a new file, but so does a change of its type. */
static PGresult *query_sequences(const struct tables *set, const struct table *t)
{
    static const char former_sql[] =
        SEQUENCES "SELECT coalesce(json_agg(s), '[]') FROM (SELECT attname, pg_sequence_last_value(seqrelid) AS value,"
                  " relfilenode AS file, seqtypid AS type FROM sequences WHERE relpersistence = 'p') s";
    static const char live_sql[] =
        SEQUENCES "SELECT seqrelid::regclass, quote_literal(seqrelid::regclass::text), quote_ident(attname),"
                  " seqincrement < 0, value, pg_sequence_last_value(seqrelid), file <> relfilenode AND type = seqtypid"
                  " FROM sequences LEFT JOIN json_to_recordset($2) o(attname name, value int8, file oid, type oid)"
                  " USING (attname)";
    result_auto *former = RESTORE_QUERY(set->cli, set->copy, former_sql, table_former(t, TABLE_OID));

    if (former == NULL)
        return NULL;
    return RESTORE_QUERY(set->cli, set->primary, live_sql, table_live(t, TABLE_OID), result_text(former, 0, 0));
}

/* Identifies each foreign key to the table $1, together with the file of the table that has it. */
#define REFERRERS                                                                                                  \
    "WITH referrers AS (SELECT concat(k.oid, ' ', c.relfilenode) AS id FROM pg_constraint k"                       \
    " JOIN pg_class c ON c.oid = conrelid JOIN pg_class p ON p.oid = confrelid WHERE contype = 'f' AND p.oid = $1" \
    " AND c.relkind = 'r' AND p.relkind = 'r') "

/* TRUNCATE must also empty each table with a foreign key to this one. So one that still has both its foreign key and
 * its file proves that there was none. */
static bool find_unemptied_referrer(struct comparer *c, const struct table *t)
{
    static const char former_sql[] = REFERRERS "SELECT ARRAY(TABLE referrers)";
    static const char live_sql[] = REFERRERS "SELECT ARRAY(TABLE referrers) && $2::text[]";
    result_auto *former = RESTORE_QUERY(c->set->cli, c->set->copy, former_sql, table_former(t, TABLE_OID));
    result_auto *live = NULL;

    if (former == NULL)
        return false;
    live = RESTORE_QUERY(c->set->cli, c->set->primary, live_sql, table_live(t, TABLE_OID), result_text(former, 0, 0));
    c->never_emptied = result_flag(live, 0, 0);
    return live != NULL;
}

static int number_column(const PGresult *columns, const char *name)
{
    for (int row = 0; row < PQntuples(columns); row++) {
        if (result_flag(columns, row, COMPARED_IS_NUMBER) && same_text(result_text(columns, row, COMPARED_NAME), name))
            return row;
    }
    return -1;
}

/* False if the field has no value. */
static bool sequence_value(const struct comparer *c, int i, enum sequence_field field, int64_t *ret)
{
    const char *text = result_text(c->live_sequences, i, (int)field);

    *ret = strtoll(text, NULL, 10);
    return text[0] != '\0';
}

static bool is_beyond(const struct sequence *s, int64_t value, int64_t other)
{
    return s->descends ? value < other : value > other;
}

static bool fills_key(const struct comparer *c, const struct sequence *s)
{
    return s->column >= 0 && s->column < c->key_columns;
}

static bool prepare(struct comparer *c, const struct table *t)
{
    static const char parts_sql[] = PARTS "SELECT oid::regclass, relfilenode FROM parts WHERE relkind = 'r'";

    while (result_flag(c->result->columns, c->key_columns, COMPARED_IN_KEY))
        c->key_columns++;
    c->live_parts = RESTORE_QUERY(c->set->cli, c->set->primary, parts_sql, table_live(t, TABLE_OID));
    c->live_sequences = c->live_parts != NULL ? query_sequences(c->set, t) : NULL;
    if (c->live_sequences == NULL || !find_unemptied_referrer(c, t))
        return false;
    c->sequences_nr = PQntuples(c->live_sequences);
    c->sequences = calloc((size_t)c->sequences_nr + 1, sizeof(*c->sequences));
    c->digests = malloc(DIGESTS_MAX * sizeof(*c->digests));
    if (c->sequences == NULL || c->digests == NULL) {
        cli_error(c->set->cli, "out of memory");
        return false;
    }
    for (int i = 0; i < c->sequences_nr; i++) {
        struct sequence *s = &c->sequences[i];

        s->column = number_column(c->result->columns, result_text(c->live_sequences, i, SEQUENCE_COLUMN));
        s->descends = result_flag(c->live_sequences, i, SEQUENCE_DESCENDS);
        if (!sequence_value(c, i, SEQUENCE_FORMER_VALUE, &s->limit))
            s->limit = s->descends ? INT64_MIN : INT64_MAX;
    }
    return true;
}

/* ---- the rows ---- */

/* Returns the start of a field in a row of COPY's text, or the row's end if it has fewer. */
static const char *field_at(const char *row, int field)
{
    for (int i = 0; i < field && *row != '\0'; i++) {
        row += strcspn(row, "\t");
        if (*row == '\t')
            row++;
    }
    return row;
}

/* FNV-1a, with the high bits folded into the low ones, which choose the sample. */
static uint64_t hash_of(const char *text, size_t len)
{
    uint64_t hash = 0xcbf29ce484222325u;

    for (size_t i = 0; i < len; i++)
        hash = (hash ^ (uint8_t)text[i]) * 0x100000001b3u;
    return hash ^ (hash >> 32);
}

static struct digest digest_of(const struct comparer *c, const char *row, size_t len)
{
    size_t key_len = c->key_columns > 0 ? (size_t)(field_at(row, c->key_columns) - row) : len;

    assert(key_len <= len);
    return (struct digest){hash_of(row, key_len), crc32c(0, row + key_len, len - key_len), 1};
}

static bool in_sample(const struct comparer *c, const struct digest *d)
{
    return (d->key & ((UINT64_C(1) << c->sample_bits) - 1)) == 0;
}

static int by_key(const void *a, const void *b)
{
    const struct digest *x = a, *y = b;

    return (x->key > y->key) - (x->key < y->key);
}

/* Sorts the digests, merges those of one key, and drops those that are not in the sample. */
static void compact(struct comparer *c)
{
    size_t kept = 0;

    qsort(c->digests, c->digests_nr, sizeof(*c->digests), by_key);
    for (size_t i = 0; i < c->digests_nr; i++) {
        if (kept > 0 && c->digests[kept - 1].key == c->digests[i].key)
            c->digests[kept - 1].unmatched += c->digests[i].unmatched;
        else if (in_sample(c, &c->digests[i]))
            c->digests[kept++] = c->digests[i];
    }
    c->digests_nr = kept;
}

static void note_top(struct sequence *s, const char *row)
{
    const char *field = field_at(row, s->column);
    int64_t value = strtoll(field, NULL, 10);

    if (field[0] == '\\' || is_beyond(s, value, s->limit)) /* a null is written as \N */
        return;
    if (!s->has_top || is_beyond(s, value, s->top))
        s->top = value;
    s->has_top = true;
}

static bool visit_old(void *ctx, const char *row, size_t len)
{
    struct comparer *c = ctx;
    struct digest digest = digest_of(c, row, len);

    for (int i = 0; i < c->sequences_nr; i++) {
        if (c->sequences[i].column >= 0)
            note_top(&c->sequences[i], row);
    }
    while (c->digests_nr == DIGESTS_MAX) {
        c->sample_bits++;
        compact(c);
    }
    if (in_sample(c, &digest))
        c->digests[c->digests_nr++] = digest;
    return true;
}

static bool visit_live(void *ctx, const char *row, size_t len)
{
    struct comparer *c = ctx;
    struct digest live = digest_of(c, row, len), *old = NULL;

    if (in_sample(c, &live))
        old = bsearch(&live, c->digests, c->digests_nr, sizeof(live), by_key);
    if (old == NULL || old->unmatched == 0)
        return true;
    old->unmatched--;
    if (old->contents == live.contents)
        c->result->equal += UINT64_C(1) << c->sample_bits;
    else
        c->result->changed += UINT64_C(1) << c->sample_bits;
    return true;
}

static bool count_rows(struct comparer *c, const struct table *t)
{
    const struct tables *set = c->set;
    buf_auto columns = {.max = FILE_LEN_MAX};

    cli_say(set->cli, "Comparing %s with the live table.", SQL_SHOWN(table_former(t, TABLE_FULL_NAME)));
    fflush(set->cli->io.out);
    for (int row = 0; row < PQntuples(c->result->columns); row++)
        buf_printf(&columns, "%s%s", row > 0 ? ", " : "", result_text(c->result->columns, row, COMPARED_NAME));
    if (!restore_read_rows(set->cli, set->copy, t->parts, buf_cstr(&columns), visit_old, c))
        return false;
    compact(c);
    if (!restore_read_rows(set->cli, set->primary, c->live_parts, buf_cstr(&columns), visit_live, c))
        return false;
    EACH_OF(c->digests, c->digests_nr, old) {
        c->result->missing += (uint64_t)old->unmatched << c->sample_bits;
    }
    c->result->estimated = c->sample_bits > 0;
    return true;
}

/* ---- the verdict ---- */

static bool contains_file(const PGresult *parts, uint64_t file)
{
    for (int row = 0; row < PQntuples(parts); row++) {
        if (result_number(parts, row, PART_FILE) == file)
            return true;
    }
    return false;
}

/* As by TRUNCATE, or in a table that was created again; but also by VACUUM FULL. */
static bool files_replaced(const struct comparer *c, const struct table *t)
{
    for (int row = 0; row < PQntuples(t->parts); row++) {
        if (!contains_file(c->live_parts, result_number(t->parts, row, PART_FILE)))
            return true;
    }
    return false;
}

static bool key_sequence_replaced(const struct comparer *c)
{
    for (int i = 0; i < c->sequences_nr; i++) {
        if (fills_key(c, &c->sequences[i]) && result_flag(c->live_sequences, i, SEQUENCE_REPLACED))
            return true;
    }
    return false;
}

/* Whether the live sequence has yet to give out `value`. */
static bool is_behind(const struct comparer *c, int i, int64_t value)
{
    int64_t live;

    return !sequence_value(c, i, SEQUENCE_LIVE_VALUE, &live) || is_beyond(&c->sequences[i], value, live);
}

/* Whether a key's sequence stands before the last old key. Until the rows are read, its value at the target stands in
 * for that key; the WAL has it a little too high. A sequence that had given out nothing does not count. */
static bool key_sequence_behind(const struct comparer *c)
{
    for (int i = 0; i < c->sequences_nr; i++) {
        const struct sequence *s = &c->sequences[i];
        int64_t former;

        if (fills_key(c, s) && sequence_value(c, i, SEQUENCE_FORMER_VALUE, &former) &&
            is_behind(c, i, s->has_top ? s->top : former))
            return true;
    }
    return false;
}

/* A sequence that has gone back would give out the old keys a second time. The statements can only advance it. */
static void write_setvals(struct comparer *c)
{
    for (int i = 0; i < c->sequences_nr; i++) {
        const struct sequence *s = &c->sequences[i];

        if (s->has_top && is_behind(c, i, s->top)) {
            buf_printf(&c->result->setvals,
                       "  SELECT setval(%s, %" PRId64 ") FROM %s WHERE last_value %s %" PRId64 ";\n",
                       result_text(c->live_sequences, i, SEQUENCE_LITERAL), s->top,
                       result_text(c->live_sequences, i, SEQUENCE_NAME), s->descends ? ">=" : "<=", s->top);
        }
    }
}

static bool key_has_sequence(const struct comparer *c)
{
    return ANY_OF(c->sequences, c->sequences_nr, s, fills_key(c, s));
}

/* As with max(id) + 1. */
static bool application_counts_keys(const struct comparer *c)
{
    return !key_has_sequence(c) && result_flag(c->result->columns, 0, COMPARED_IS_NUMBER);
}

/* A row with an old key and other contents looks the same whether it was updated or is a new one, so the table's
 * history decides. A sequence that has gone back is proof enough, and so are new files of both the table and its
 * sequence. One new file has harmless causes too, and counts only if no more rows are equal than changed.
 *
 * If the sequence is the only proof, it is not advanced, or the next `restore table` would see nothing wrong. */
static void judge(struct comparer *c, const struct table *t)
{
    struct comparison *r = c->result;
    bool new_table = files_replaced(c, t), new_sequence = key_sequence_replaced(c);
    bool both_new = new_table && new_sequence, behind = key_sequence_behind(c);
    bool one_new = (new_table && !c->never_emptied) || new_sequence;
    bool files_show_it = both_new || (one_new && r->equal <= r->changed);

    r->only_keys = (both_new || behind) && c->key_columns == 1 && PQntuples(r->columns) == 1;
    if (r->only_keys) {
        r->changed += r->equal;
        r->equal = 0;
    }
    r->restarted = c->key_columns > 0 && (files_show_it || behind);
    r->contested = r->restarted && (behind || new_sequence || application_counts_keys(c));
    r->reused = r->restarted && r->changed > 0;
    if (!r->reused || files_show_it)
        write_setvals(c);
}

/* A table that was locked at the target cannot be read. Only new files are then reason enough to refuse that target. */
static bool is_suspect(const struct comparer *c, const struct table *t)
{
    if (files_replaced(c, t))
        return true;
    return PQntuples(t->obstacles) == 0 && (key_sequence_replaced(c) || key_sequence_behind(c));
}

static bool compare(struct comparer *c, const struct table *t)
{
    if (!prepare(c, t))
        return false;
    if (!t->named && !is_suspect(c, t))
        return true;
    if (!table_check_readable(c->set, t) || !count_rows(c, t))
        return false;
    judge(c, t);
    return true;
}

bool table_compare(const struct tables *set, struct table *t)
{
    struct comparer c = {.set = set, .result = &t->comparison};
    bool ok;

    buf_init(&t->comparison.setvals, FILE_LEN_MAX);
    if (!table_has_live(t))
        return true;
    ok = choose_columns(set, t) && (PQntuples(t->comparison.columns) == 0 || compare(&c, t));
    PQclear(c.live_parts);
    PQclear(c.live_sequences);
    free(c.sequences);
    free(c.digests);
    return ok;
}
