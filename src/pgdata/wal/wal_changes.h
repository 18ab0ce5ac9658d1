/* Searches the WAL for commits that have dropped or truncated a table, or deleted or updated many rows, so that the
 * operator can choose a restore target just before a mistake. Pure. */
#ifndef PGQUORUM_BACKUP_WAL_CHANGES_H
#define PGQUORUM_BACKUP_WAL_CHANGES_H

#include "pgdata/wal/wal_end.h"
#include "wal_classes.h"

enum change_kind {
    /* `id` is the number of a file: */
    CHANGE_DELETE,
    CHANGE_UPDATE,
    /* `id` is the OID of a relation: */
    CHANGE_DROP,
    CHANGE_TRUNCATE,
    CHANGE_UNCLEAR, /* it was locked by a commit that has removed files of unknown relations */
    CHANGE_LOCK,    /* an exclusive one; a copy that pauses between it and the commit cannot read the relation */
    CHANGE_UNKNOWN, /* of a row of pg_class that the WAL has not shown; it has no `id` and no `count` */
};

struct change {
    uint32_t xid, kind, database, tablespace, id; /* the key */
    /* Of rows. For CHANGE_TRUNCATE, how often the table has got a new file without being rewritten into it. */
    int64_t count;
    uint64_t first_lsn;
    struct change *next;
};

struct found_commit {
    uint32_t xid;
    uint64_t lsn, time_us;
    struct change *changes; /* a transaction changes only one database, apart from shared catalogs */
    struct found_commit *next;
};

enum { FOUND_COMMITS_MAX = 100000 };

struct wal_changes { /* set the first three, and zero the rest */
    struct wal_classes classes;
    uint64_t since_us;
    int64_t min_rows; /* in all tables of a commit together */

    struct found_commit *first, *last;
    unsigned commits_nr;
    uint64_t oldest_us, newest_us; /* of all commits that were read; 0 none */
    const char *failure;           /* why no further record is taken; NULL none */
    /* A commit since `since_us` may have done more than was seen: its transaction may be older than the first record,
     * or has changed a row of pg_class whose page image is. */
    bool began_late;
    uint32_t first_whole_xid;     /* from this one on, all records of a transaction were read; 0 unknown */
    void *transactions, *changes; /* trees of search.h, with what is not committed yet */
};

/* The record must come from wal_walk_whole(). False after a failure. */
bool wal_changes_read(struct wal_changes *w, const struct wal_record *record);
/* Forgets all records, so that reading can begin again at an earlier one. */
void wal_changes_restart(struct wal_changes *w);
void wal_changes_close(struct wal_changes *w);

#endif
