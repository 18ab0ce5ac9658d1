/* The layouts are those of pg_class.h, pg_database.h, bufpage.h, htup_details.h and heapam_xlog.h. */

#include "wal_classes.h"

#include "pgdata/wal/wal_format.h"
#include "pgdata/wal/wal_image.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pages.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#define TRANSIENT_PREFIX "pg_temp_"

enum {
    PG_CLASS_NODE = 1259,
    CLASS_NAME_AT = 4,
    CLASS_SCHEMA_AT = 68,
    CLASS_NODE_AT = 88,
    CLASS_TABLESPACE_AT = 92,
    CLASS_PERSISTENCE_AT = 118, /* relkind follows */
    CLASS_PERSISTENCE_AT_BEFORE_18 = 114,

    DATABASE_NAME_AT = 4,
    DATABASE_LIMIT_AT = 80,
    DATABASE_LIMIT_AT_BEFORE_15 = 208,
    LIMIT_OF_INVALID_DATABASE = -2,

    PAGE_LOWER_AT = 12, /* pd_upper follows */
    PAGE_HEADER_LEN = 24,
    ITEM_NORMAL = 1,
    TUPLE_HEADER_LEN = 23, /* its last byte says where the data begins */
    TUPLE_LEN_MAX = 1 << 15,

    UPDATE_PREFIX_FROM_OLD = 0x20,
    UPDATE_SUFFIX_FROM_OLD = 0x40,
};

/* ---- maps ---- */

struct key {
    uint32_t database, id, block, offset;
};

static json_t *get(const json_t *map, struct key key)
{
    return json_object_getn(map, (const char *)&key, sizeof(key));
}

/* NULL removes the entry. */
static void put(json_t *map, struct key key, json_t *value)
{
    if (json_object_setn_nocheck(map, (const char *)&key, sizeof(key), value) != 0)
        (void)json_object_deln(map, (const char *)&key, sizeof(key));
}

static struct key id_key(uint32_t database, uint32_t id)
{
    return (struct key){.database = database, .id = id};
}

static struct key place_key(const struct wal_block *block, uint32_t offset)
{
    return (struct key){block->relation.database, block->relation.node, block->number, offset};
}

void wal_classes_init(struct wal_classes *c, unsigned major)
{
    *c = (struct wal_classes){major, json_object(), json_object(), json_object(), json_object(), json_object()};
}

void wal_classes_close(struct wal_classes *c)
{
    json_decref(c->files);
    json_decref(c->by_place);
    json_decref(c->by_node);
    json_decref(c->by_oid);
    json_decref(c->databases);
}

void wal_classes_add_file(struct wal_classes *c, uint32_t database, uint32_t node)
{
    put(c->files, id_key(database, node), json_true());
}

void wal_classes_forget_places(struct wal_classes *c)
{
    json_object_clear(c->by_place);
}

void wal_classes_forget_rows(struct wal_classes *c)
{
    wal_classes_forget_places(c);
    json_object_clear(c->by_node);
    json_object_clear(c->by_oid);
    json_object_clear(c->databases);
}

bool wal_classes_owns(const struct wal_classes *c, const struct wal_block *block)
{
    const struct relation_id *file = &block->relation;

    return block->main_fork &&
           (file->node == PG_CLASS_NODE || get(c->files, id_key(file->database, file->node)) != NULL);
}

/* ---- rows ---- */

static struct class_row parse_row(const struct wal_classes *c, const json_t *tuple)
{
    size_t persistence_at = c->major < 18 ? CLASS_PERSISTENCE_AT_BEFORE_18 : CLASS_PERSISTENCE_AT;
    size_t kind_at = persistence_at + 1;
    const char *bytes = json_string_value(tuple);
    struct class_row row = {0};

    if (json_string_length(tuple) <= kind_at)
        return row;
    memcpy(&row.oid, bytes, sizeof(row.oid));
    memcpy(row.name, bytes + CLASS_NAME_AT, sizeof(row.name) - 1);
    memcpy(&row.schema, bytes + CLASS_SCHEMA_AT, sizeof(row.schema));
    memcpy(&row.node, bytes + CLASS_NODE_AT, sizeof(row.node));
    memcpy(&row.tablespace, bytes + CLASS_TABLESPACE_AT, sizeof(row.tablespace));
    if (starts_with(row.name, TRANSIENT_PREFIX))
        row.rewrites = (uint32_t)strtoul(row.name + strlen(TRANSIENT_PREFIX), NULL, 10);
    if (row.rewrites == 0 && row.oid >= FIRST_USER_OID)
        row.is_table = bytes[persistence_at] == 'p' && (bytes[kind_at] == 'r' || bytes[kind_at] == 'p');
    return row;
}

struct class_row wal_class_of_node(const struct wal_classes *c, uint32_t database, uint32_t node)
{
    return parse_row(c, get(c->by_node, id_key(database, node)));
}

struct class_row wal_class_of_oid(const struct wal_classes *c, uint32_t database, uint32_t oid)
{
    return parse_row(c, get(c->by_oid, id_key(database, oid)));
}

/* Indexes a row by OID and by file number. The transient table of a rewrite is not indexed by file, because it swaps
 * files with the real table, whose name is the one to report. */
static struct class_row remember(struct wal_classes *c, uint32_t database, json_t *tuple)
{
    struct class_row row = parse_row(c, tuple);

    if (row.oid != 0)
        put(c->by_oid, id_key(database, row.oid), tuple);
    if (row.node != 0 && row.rewrites == 0)
        put(c->by_node, id_key(database, row.node), tuple);
    return row;
}

/* ---- page images ---- */

/* The data of the tuple that a line pointer names, or NULL. The image lacks `hole_len` bytes before all tuples. */
static json_t *tuple_in_image(const struct wal_image *image, uint32_t item, size_t hole_len)
{
    size_t at = item & 0x7FFF, state = item >> 15 & 3, len = item >> 17, data_at;
    const uint8_t *tuple;

    if (state != ITEM_NORMAL || at < hole_len || at - hole_len + len > image->len || len < TUPLE_HEADER_LEN)
        return NULL;
    tuple = image->bytes + (at - hole_len);
    data_at = tuple[TUPLE_HEADER_LEN - 1];
    return data_at <= len ? json_stringn_nocheck((const char *)tuple + data_at, len - data_at) : NULL;
}

static void read_image(struct wal_classes *c, const struct wal_block *block)
{
    struct wal_image image;
    size_t lower, upper;
    struct reader r;

    if (!wal_image_read(block, &image))
        return;
    reader_init(&r, image.bytes, image.len);
    (void)reader_bytes(&r, PAGE_LOWER_AT);
    lower = reader_u16(&r);
    upper = reader_u16(&r);
    if (lower < PAGE_HEADER_LEN || lower > upper || lower > image.len)
        return;
    reader_init(&r, image.bytes + PAGE_HEADER_LEN, lower - PAGE_HEADER_LEN);
    for (uint32_t offset = 1; r.left >= sizeof(uint32_t); offset++) {
        json_auto_t *tuple = tuple_in_image(&image, reader_u32(&r), block->has_hole ? upper - lower : 0);

        put(c->by_place, place_key(block, offset), tuple);
    }
}

void wal_classes_read_images(struct wal_classes *c, const struct wal_parts *parts)
{
    EACH_OF(parts->blocks, parts->blocks_nr, block) {
        if (block->image_len > 0 && wal_classes_owns(c, block))
            read_image(c, block);
    }
}

/* ---- heap records ---- */

/* The data of the new tuple, or NULL. An update may leave out a beginning and an end that `old` has too. */
static json_t *tuple_in_record(const struct wal_block *block, uint8_t flags, const json_t *old)
{
    size_t old_len = json_string_length(old), prefix_len, suffix_len, data_at;
    const char *old_bytes = old != NULL ? json_string_value(old) : "";
    buf_auto bytes = {.max = TUPLE_LEN_MAX};
    struct reader r;

    reader_init(&r, block->data, block->data_len);
    prefix_len = (flags & UPDATE_PREFIX_FROM_OLD) != 0 ? reader_u16(&r) : 0;
    suffix_len = (flags & UPDATE_SUFFIX_FROM_OLD) != 0 ? reader_u16(&r) : 0;
    (void)reader_u32(&r); /* the two info masks */
    data_at = reader_u8(&r);
    if (data_at < TUPLE_HEADER_LEN || reader_bytes(&r, data_at - TUPLE_HEADER_LEN) == NULL ||
        prefix_len + suffix_len > old_len)
        return NULL;
    buf_append(&bytes, old_bytes, prefix_len);
    buf_append(&bytes, r.at, r.left);
    buf_append(&bytes, old_bytes + old_len - suffix_len, suffix_len);
    return bytes.failed ? NULL : json_stringn_nocheck((const char *)bytes.bytes, bytes.len);
}

/* Stores and returns the record's new tuple. If the record has a page image, the tuple is stored already. */
static struct class_row add_tuple(struct wal_classes *c, const struct wal_block *block, uint16_t offset, uint8_t flags,
                                  const json_t *old)
{
    if (block->image_len == 0) {
        json_auto_t *tuple = tuple_in_record(block, flags, old);

        put(c->by_place, place_key(block, offset), tuple);
    }
    return parse_row(c, get(c->by_place, place_key(block, offset)));
}

void wal_classes_apply(struct wal_classes *c, unsigned operation, const struct wal_parts *parts,
                       struct class_row *ret_old, struct class_row *ret_new)
{
    bool updates = operation == HEAP_UPDATE || operation == HEAP_HOT_UPDATE;
    const struct wal_block *block = &parts->blocks[0], *old_block = block;
    struct reader r = parts->main_data;
    json_t *old;
    uint8_t flags;

    assert(parts->blocks_nr > 0);
    *ret_old = *ret_new = (struct class_row){0};
    if (operation == HEAP_INSERT)
        (void)add_tuple(c, block, reader_u16(&r), 0, NULL);
    if (!updates && operation != HEAP_DELETE)
        return;
    if (parts->blocks_nr > 1 && parts->blocks[1].main_fork) /* the row moves to another page */
        old_block = &parts->blocks[1];
    (void)reader_u32(&r); /* xmax */
    old = get(c->by_place, place_key(old_block, reader_u16(&r)));
    *ret_old = remember(c, block->relation.database, old);
    if (!updates)
        return;
    (void)reader_u8(&r); /* the lock bits */
    flags = reader_u8(&r);
    (void)reader_u32(&r); /* the new xmax */
    *ret_new = add_tuple(c, block, reader_u16(&r), flags, old);
}

/* ---- dropped databases ---- */

static json_t *tuple_in_place(struct wal_classes *c, const struct wal_parts *parts)
{
    const struct wal_block *block = &parts->blocks[0];
    struct reader r = parts->main_data;

    if (block->image_len == 0)
        return json_stringn_nocheck((const char *)block->data, block->data_len);
    read_image(c, block);
    return json_incref(get(c->by_place, place_key(block, reader_u16(&r))));
}

/* pg_database is the only shared catalog that is updated in place. */
uint32_t wal_classes_read_invalid_database(struct wal_classes *c, const struct wal_parts *parts)
{
    size_t limit_at = c->major < 15 ? DATABASE_LIMIT_AT_BEFORE_15 : DATABASE_LIMIT_AT;
    json_auto_t *tuple = tuple_in_place(c, parts), *name = NULL;
    const char *bytes = json_string_value(tuple);
    int32_t limit;
    uint32_t oid;

    if (json_string_length(tuple) < limit_at + sizeof(limit))
        return 0;
    memcpy(&limit, bytes + limit_at, sizeof(limit));
    if (limit != LIMIT_OF_INVALID_DATABASE)
        return 0;
    memcpy(&oid, bytes, sizeof(oid));
    name = json_stringn_nocheck(bytes + DATABASE_NAME_AT, strnlen(bytes + DATABASE_NAME_AT, NAME_LEN - 1));
    put(c->databases, id_key(oid, 0), name);
    return oid;
}

const char *wal_name_of_database(const struct wal_classes *c, uint32_t oid)
{
    return json_string_value(get(c->databases, id_key(oid, 0)));
}
