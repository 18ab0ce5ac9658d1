/* Partial copies, which have only some of a backup's databases (README.md, "Restored copies").
 *
 * pgBackRest restores the files of the other databases as holes. Replay can pass over those, because the WAL has an
 * image of each page before its first change. A database that is created by copying another one's files is sound only
 * if that one is. So the databases are grouped into parts, which are restored whole or not at all. A part is named by
 * the OID of one of its databases. Every copy has the shared catalogs, the two templates, and the databases that were
 * created from those or from the WAL alone.
 *
 * A copy has two sizes. It cannot do with less than its files and its WAL, so that decides whether it is tried. Its
 * peak also has all that replay may write, also into the holes, so that is the room which a message asks for. The peak
 * does not forbid an attempt, because replay may free room too. */
#ifndef PGQUORUM_BACKUP_COPY_PARTS_H
#define PGQUORUM_BACKUP_COPY_PARTS_H

#include "copy.h"
#include "pgdata/wal/wal_growth.h"

struct copy_parts {        /* starts zeroed, and is filled by copy_plan() */
    json_t *part_of;       /* by a database's OID; "" or none if every copy has it */
    json_t *bytes;         /* by part */
    json_t *in_backup;     /* a key for each OID that the backup has */
    json_t *oids;          /* by the names that the databases have in the backup */
    uint64_t common_bytes; /* of every copy, with its WAL */
    json_t *rewritten;     /* by part: the bytes that replay writes into its holes, in a copy that lacks it */
    uint64_t new_bytes;    /* the most that replay adds to every copy, in new and longer files */
};
void copy_parts_close(struct copy_parts *parts);

/* In the following, `chosen` has a key for each part of a copy. */

/* A new `chosen` with the database of this OID, and with the one that had this name at the time of the backup. */
json_t *copy_parts_with_database(const struct copy_parts *parts, uint64_t oid, const char *name);
/* A new `chosen` of parts that are not `done`: the largest, and as many more as stay within `limit` bytes. */
json_t *copy_parts_next(const struct copy_parts *parts, const json_t *done, uint64_t limit);
uint64_t copy_parts_bytes(const struct copy_parts *parts, const json_t *chosen);
uint64_t copy_parts_peak(const struct copy_parts *parts, const json_t *chosen);
/* The peak of the largest copy with only one part. With this room, every part can have its turn. */
uint64_t copy_parts_largest_peak(const struct copy_parts *parts);
/* Makes the plan one for these parts. False if the disk lacks room for them. */
bool copy_parts_choose(struct copy *c, const struct copy_parts *parts, const json_t *chosen, json_t *plan);
/* A new object with a key for the OID of each database that such a copy lacks. */
json_t *copy_parts_left_out(const struct copy_parts *parts, const json_t *chosen);

/* ---- for the steps of a copy ---- */

/* What the WAL from the backup to the target does. */
struct copy_wal {
    json_t *file_copies; /* pairs of OIDs: it creates the first database from the files of the second */
    struct wal_growth growth;
};
/* Groups the backup's databases. Unless replay can pass over holes (`page_images`), the backup is not divided. */
bool copy_parts_find(struct copy *c, const char *label, const struct copy_wal *wal, bool page_images,
                     struct copy_parts *ret);
/* Like copy_parts_left_out() for a plan, but only the databases of the backup. NULL after an error. */
json_t *copy_plan_left_out(struct copy *c, const json_t *plan);
/* Replay in a partial copy only warns of a page that is missing or zero. Whether this line of its log is such a warning
 * about a database that the copy should have. */
bool copy_misses_page(const struct copy *c, const char *line);
/* A new array with the paths of these databases' directories in the copy, in all tablespaces. */
json_t *copy_directories_of(const struct copy *c, const json_t *oids);

#endif
