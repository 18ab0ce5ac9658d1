/* Searches the WAL for commits that have dropped a database, dropped or truncated a table, or deleted or updated many
 * rows, alone or in a burst. The operator can then choose a restore target just before a mistake. Pure. */
#ifndef PGQUORUM_BACKUP_WAL_CHANGES_H
#define PGQUORUM_BACKUP_WAL_CHANGES_H

#include "pgdata/wal/wal_end.h"
#include "wal_bursts.h"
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
    /* There is no `id`, and a copy has the database only if it pauses before `first_lsn`: */
    CHANGE_DROP_DATABASE,
};

struct change {
    uint32_t xid, kind, database, tablespace, id; /* the key */
    /* Of rows. For CHANGE_TRUNCATE, how often the table has got a new file without being rewritten into it. */
    int64_t count;
    uint64_t first_lsn;
    struct change *next;
};

static inline bool change_counts_rows(const struct change *change)
{
    return change->kind == CHANGE_DELETE || change->kind == CHANGE_UPDATE;
}

/* One commit, or the first of the bursts that have one origin. */
struct found_commit {
    uint64_t lsn, time_us;
    int64_t burst_commits;  /* of the burst that has the most; 0 if this is one commit */
    uint64_t last_us;       /* of bursts */
    struct change *changes; /* a transaction changes only one database, apart from shared catalogs */
    struct found_commit *next;
};

enum { FOUND_COMMITS_MAX = 100000 };

struct wal_changes { /* set the first four, and zero the rest */
    struct wal_classes classes;
    uint64_t since_us;
    int64_t min_rows; /* in all tables of a commit together */
    bool hides_parts; /* of a burst: a commit is left out if too few of its rows are outside of bursts */

    struct found_commit *first, *last;
    unsigned commits_nr;
    uint64_t oldest_us, newest_us; /* of all commits that were read; 0 none */
    const char *failure;           /* why no further record is taken; NULL none */
    /* A commit since `since_us` may have done more than was seen: its transaction may be older than the first record,
     * or has changed a row of pg_class whose page image is. */
    bool began_late;
    uint32_t first_whole_xid;     /* from this one on, all records of a transaction were read; 0 unknown */
    void *transactions, *changes; /* trees of search.h, with what is not committed yet */
    struct wal_bursts bursts;
};

/* The record must come from wal_walk_whole(). False after a failure. */
bool wal_changes_read(struct wal_changes *w, const struct wal_record *record);
/* Call it after the last record. It puts the bursts before the commits in the list, and unsets `last`. */
void wal_changes_end(struct wal_changes *w);
/* Forgets all records, so that reading can begin again at an earlier one. */
void wal_changes_restart(struct wal_changes *w);
void wal_changes_close(struct wal_changes *w);

#endif
