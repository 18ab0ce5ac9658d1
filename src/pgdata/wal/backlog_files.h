#ifndef PGQUORUM_BACKLOG_FILES_H
#define PGQUORUM_BACKLOG_FILES_H

#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/status.h"

/* The archive backlog is the WAL that this member has yet to archive. It must survive a rewind or a base backup, or the
 * archive would have a gap. A file is "pending" while pg_wal has a .ready file for it, and "kept" once it is in a
 * backlog directory, where PostgreSQL cannot remove it. These functions block: call them in the thread pool. */

enum { BACKLOG_PATH_LEN = 1100, BACKLOG_NAME_LEN = 48 };

/* The archive's copy of a segment, while it is compared. In pg_wal, PostgreSQL removes such a file after a crash. */
#define BACKLOG_COPY "xlogtemp.pgquorum-copy"

struct backlog_node {
    char data_dir[BACKLOG_PATH_LEN];
    char raft_dir[BACKLOG_PATH_LEN]; /* "" none */
    uint64_t system_id;
    struct controldata control;
};

struct backlog_scan {
    struct archive_status status; /* without `error` */
    char oldest[BACKLOG_NAME_LEN];
    char partial[BACKLOG_NAME_LEN]; /* the oldest pending partial segment, "" none */
    char segment[BACKLOG_NAME_LEN]; /* the oldest pending whole one, "" none */
    unsigned segments;              /* files other than history files */
    /* The file to archive next, "" none. */
    char next[BACKLOG_NAME_LEN];
    char next_dir[BACKLOG_PATH_LEN]; /* relative to the data directory */
    bool next_damaged;
};

/* Counts the backlog, and picks the first file after `after`, or else the first of all. Pending files are picked only
 * `with_pending`. Returns 0 or ERR_IO. */
int backlog_scan(const struct backlog_node *node, const char *after, bool with_pending, struct backlog_scan *ret,
                 char *errmsg);

/* Whether BACKLOG_COPY in `dir` was `fetched`, and has records that the kept file `name` there lacks. Removes that
 * copy, and the marks by which a command could archive other kept files unchecked. `dir` is as in the scan. */
bool backlog_would_overwrite(const struct backlog_node *node, const char *dir, const char *name, bool fetched);

/* Why no recovery of the cluster's history needs this file from this member, as static text; NULL if one may. Such a
 * file is given up when archiving it fails, because the archive may have another file of that name (S131). `segments`
 * is that of the scan. */
const char *backlog_needless(const char *name, unsigned segments);

struct backlog_keep {
    bool unmarked; /* archiving was on, so a primary's complete segments count even without a .ready file */
    bool outside;  /* the data directory is about to be rewound or replaced */
    bool stray;    /* the pending files are not the cluster's WAL, and are given up; only with `outside` */
};

/* Durably keeps all pending files and marks them done in pg_wal. No archiver may be running. On ERR_BUSY nothing is
 * lost, but the data directory must stay as it is. */
int backlog_keep(const struct backlog_node *node, struct backlog_keep how, char *errmsg);

/* Takes a file out of the backlog, once it is archived or discarded. Returns 0 or ERR_IO. */
int backlog_remove(const struct backlog_node *node, const char *name, char *errmsg);

/* What retains WAL apart from the archive. The slots are read from their files. */
struct wal_retention {
    uint64_t redo_lsn;              /* of the last checkpoint or restartpoint; 0: all is retained */
    uint64_t keep_bytes;            /* wal_keep_size */
    bool rewinds;                   /* pg_rewind will replace all of the WAL, so nothing retains any */
    char next[BACKLOG_NAME_LEN];    /* the segment that PostgreSQL's archiver has, or takes next, ... */
    char running[BACKLOG_NAME_LEN]; /* ... and the file that the agent's command has; "" none */
};

/* The WAL that the last checkpoint would have removed, had it been archived. */
struct backlog_room {
    uint64_t removable_bytes;  /* it is archived or given up by now */
    uint64_t unarchived_bytes; /* it is not */
    /* Of the latter, without a suffix: */
    char oldest[BACKLOG_NAME_LEN], newest[BACKLOG_NAME_LEN];
};

void backlog_measure(const struct backlog_node *node, const struct wal_retention *retention, struct backlog_room *ret);

/* Gives up the unarchived WAL that backlog_measure() counts, and says which in *ret. It first records the gap
 * (gap_record.h), and then treats the files as archived. It deletes nothing in pg_wal. Returns 0 or ERR_IO. */
int backlog_give_up(const struct backlog_node *node, const struct wal_retention *retention, struct backlog_room *ret,
                    char *errmsg);

/* A kept file may be a hard link of one in pg_wal, which must then not be overwritten. Replaces those that pg_rewind
 * overwrites, given as lines of "./pg_wal/NAME", by copies. With NULL, removes them all. Returns 0 or ERR_BUSY. */
int backlog_unshare(const char *data_dir, const char *source_files, char *errmsg);

#endif
