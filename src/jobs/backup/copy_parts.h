/* Partial copies, which have only some of a backup's databases (docs/internals/architecture.md, "Restored copies").
 *
 * pgBackRest restores the files of the other databases as holes. Replay can pass over those, because the WAL has an
 * image of each page before its first change. A database that is created by copying another one's files is sound only
 * if that one is. So the databases are grouped into parts, which are restored whole or not at all. A part is named by
 * the OID of one of its databases. Every copy has the shared catalogs, template1, and the databases that were created
 * from that or from the WAL alone. */
#ifndef PGQUORUM_BACKUP_COPY_PARTS_H
#define PGQUORUM_BACKUP_COPY_PARTS_H

#include "copy.h"

struct copy_parts {        /* starts zeroed, and is filled by copy_plan() */
    json_t *part_of;       /* by a database's OID; "" or none if every copy has it */
    json_t *bytes;         /* by part */
    json_t *in_backup;     /* a key for each OID that the backup has */
    json_t *oids;          /* by the names that the databases have in the backup */
    uint64_t common_bytes; /* of every copy, with its WAL */
};
void copy_parts_close(struct copy_parts *parts);

/* In the following, `chosen` has a key for each part of a copy. */

/* A new `chosen` with the database of this OID, and with the one that had this name at the time of the backup. */
json_t *copy_parts_with_database(const struct copy_parts *parts, uint64_t oid, const char *name);
/* A new `chosen` of parts that are not `done`: the largest, and as many more as stay within `limit` bytes. */
json_t *copy_parts_next(const struct copy_parts *parts, const json_t *done, uint64_t limit);
uint64_t copy_parts_bytes(const struct copy_parts *parts, const json_t *chosen);
/* Makes the plan one for these parts. False if the disk lacks room for them. */
bool copy_parts_choose(struct copy *c, const struct copy_parts *parts, const json_t *chosen, json_t *plan);
/* A new object with a key for the OID of each database that such a copy lacks. */
json_t *copy_parts_left_out(const struct copy_parts *parts, const json_t *chosen);

/* ---- for the steps of a copy ---- */

/* Groups the backup's databases. `file_copies` are pairs of OIDs: the WAL creates the first from the files of the
 * second. Unless replay can pass over holes (`page_images`), the backup is not divided. */
bool copy_parts_find(struct copy *c, const char *label, const json_t *file_copies, bool page_images,
                     struct copy_parts *ret);
/* Like copy_parts_left_out() for a plan, but only the databases of the backup. NULL after an error. */
json_t *copy_plan_left_out(struct copy *c, const json_t *plan);
/* Replay in a partial copy only warns of a page that is missing or zero. Whether this line of its log is such a warning
 * about a database that the copy should have. */
bool copy_misses_page(const struct copy *c, const char *line);
/* A new array with the paths of these databases' directories in the copy, in all tablespaces. */
json_t *copy_directories_of(const struct copy *c, const json_t *oids);

#endif
