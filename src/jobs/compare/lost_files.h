/* Finds the files of tables and indexes that this member has, and that the source of a rewind or base backup has lost.
 * For a job: everything blocks, and what it allocates lives as long as the process. */
#ifndef PGQUORUM_BACKUP_LOST_FILES_H
#define PGQUORUM_BACKUP_LOST_FILES_H

#include "jobs/common/job.h"
#include "pgdata/wal/wal_decode.h"
#include "pgquorum/pgdata/pgparse.h"

#include <time.h>

/* What the WAL here has done to a page after the fork. */
enum block_change {
    BLOCK_UNCHANGED,
    BLOCK_NEW, /* or not known to have existed at the fork */
    BLOCK_CHANGED,
};

struct lost_file {
    struct relation_id id; /* node 0: a file that its database needs, and that belongs to no relation */
    uint32_t segment;
    char *path;     /* relative to the data directory */
    time_t written; /* or the time of the fork, if that is earlier */
    uint64_t size;
    uint64_t source_size; /* or less: up to the first page that was found to be bad there */
    bool absent;          /* on the source */
    bool shared;          /* beyond source_size it has a page that the source once had too, ... */
    uint64_t shared_lsn;  /* ... at this position */
    uint8_t *blocks;      /* an enum block_change for each; NULL: none was changed */
    bool explained;       /* the source is right not to have it */
    bool differs;         /* it may be part of a reported difference, and stays listed even if it is explained */
    const char *relation; /* in words; NULL if the source's catalog cannot be asked */
    bool truncation_fits; /* it is of a table whose size in the catalog could be the one that VACUUM has left */
    bool vacuumed_since;  /* the source's statistics show removed rows, and a VACUUM after `written` */
};

struct lost_files {
    struct backup_job *job;
    const json_t *logins; /* at the source, to be tried in turn */
    PGconn *source;
    const char *differences;    /* for a `reinit`: what members have reported to lack; NULL none */
    struct controldata control; /* of the data here */
    uint64_t fork_lsn;          /* 0: none, or unknown */
    struct lost_file *list;     /* sorted by `id` */
    size_t nr;
    bool busy; /* a login has failed for a reason that may pass */
    bool no_memory;
    bool wal_gone; /* WAL that might have explained some of them is neither on the source nor in the archive */
};

/* ---- lost_files.c ---- */

/* Sets `source`. False, with the job's message, if no login there may inspect files. */
bool lost_files_connect(struct lost_files *lost);
/* Fills the list. Call it in the data directory. False with the job's message. */
bool lost_files_find(struct lost_files *lost);

/* ---- lost_files_wal.c ---- */

/* Orders two structs that begin with a relation_id, by database first. */
int relation_id_compare(const void *a, const void *b);
/* The number, in the whole relation, of the file's first block that the source lacks. */
uint64_t first_lacking_block(const struct lost_files *lost, const struct lost_file *file);
/* The end of the WAL here. */
uint64_t lost_files_own_wal_end(const struct lost_files *lost);
/* Sets `blocks`, or `no_memory`. */
void lost_files_read_own_wal(struct lost_files *lost);
/* Sets `explained` where the source's WAL, up to `end_lsn`, has truncated the relation. False with a message. */
bool lost_files_read_source_wal(struct lost_files *lost, uint64_t end_lsn);

#endif
