/* Follows the rows of pg_class through the WAL, which is the only place that still names a dropped table. Pure.
 *
 * A record that deletes or updates a row says little more than where the row is. But the first change of a page after a
 * checkpoint comes with an image of the page, and later rows arrive in records of their own. A row stays unknown if
 * that image lies before the first record that was read, or before a gap. */
#ifndef PGQUORUM_BACKUP_WAL_CLASSES_H
#define PGQUORUM_BACKUP_WAL_CLASSES_H

#include "pgdata/wal/wal_decode.h"
#include "pgquorum/base/limits.h"

#include <jansson.h>

struct class_row {
    uint32_t oid; /* 0: the row is unknown */
    uint32_t schema, node, tablespace;
    bool is_table;     /* a permanent one, perhaps partitioned */
    uint32_t rewrites; /* it is the transient table of a VACUUM FULL or the like, of the table with this OID */
    char name[NAME_LEN];
};

struct wal_classes {
    unsigned major;
    json_t *files;            /* those of pg_class after a VACUUM FULL */
    json_t *by_place;         /* the bytes of each row, by its block and offset */
    json_t *by_node, *by_oid; /* the same of rows that were updated or deleted */
    json_t *databases;        /* the names of invalid ones */
};

void wal_classes_init(struct wal_classes *c, unsigned major);
void wal_classes_close(struct wal_classes *c);
/* Registers a file as holding pg_class in this database. The file that initdb gives pg_class is always followed. */
void wal_classes_add_file(struct wal_classes *c, uint32_t database, uint32_t node);
/* Call this after a gap in the WAL, since other rows may then occupy the known positions. */
void wal_classes_forget_places(struct wal_classes *c);
/* Forgets all but the files. */
void wal_classes_forget_rows(struct wal_classes *c);
bool wal_classes_owns(const struct wal_classes *c, const struct wal_block *block);

/* Learns rows from a record's page images. Call this for every record, before wal_classes_apply(). */
void wal_classes_read_images(struct wal_classes *c, const struct wal_parts *parts);
/* Applies a heap record of pg_class. Returns the row that it has deleted or updated, and the result of an update. */
void wal_classes_apply(struct wal_classes *c, unsigned operation, const struct wal_parts *parts,
                       struct class_row *ret_old, struct class_row *ret_new);

/* Reads an update in place of a shared catalog. If it marks a database as invalid, returns its OID; otherwise 0. */
uint32_t wal_classes_read_invalid_database(struct wal_classes *c, const struct wal_parts *parts);
/* The name of such a database; NULL unknown. */
const char *wal_name_of_database(const struct wal_classes *c, uint32_t oid);

/* Both look up a relation among the rows that were updated or deleted. */
struct class_row wal_class_of_node(const struct wal_classes *c, uint32_t database, uint32_t node);
struct class_row wal_class_of_oid(const struct wal_classes *c, uint32_t database, uint32_t oid);

#endif
