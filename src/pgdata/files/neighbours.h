/* The data directory and its "neighbours": what pgquorum creates beside it or reaches from it. One table in
 * neighbours.c says what each is called, what it holds, who may delete it, and on what proof. data_delete() is the only
 * function that deletes a tree of PostgreSQL's files (S150). The names are a stored format. */
#ifndef PGQUORUM_NEIGHBOURS_H
#define PGQUORUM_NEIGHBOURS_H

#include "os/fs.h"
#include "pgquorum/pgdata/data_facts.h"

enum neighbour_kind {
    NEIGHBOUR_OLD,
    NEIGHBOUR_KEPT,
    NEIGHBOUR_DAMAGED,
    NEIGHBOUR_FILES,
    NEIGHBOUR_SALVAGE,
    NEIGHBOUR_COPYING,
    NEIGHBOUR_FAILED,
    NEIGHBOUR_REWOUND,
    NEIGHBOUR_TEST_RESTORE,
    NEIGHBOUR_RESTORE,
    NEIGHBOUR_RESTORE_TABLESPACES,
    NEIGHBOUR_FETCHED_WAL,
    NEIGHBOUR_UPGRADE,
    NEIGHBOUR_BACKLOG,
    NEIGHBOUR_PARKED,
    NEIGHBOUR_MARKER,
    NEIGHBOUR_RESERVE,
    NEIGHBOUR_LOG,
    NEIGHBOUR_DATA,
    NEIGHBOUR_TABLESPACE,
    NEIGHBOUR_WAL_STATUS,
    NEIGHBOUR_OLD_WAL,
    NEIGHBOUR_MOVED_WAL,
    NEIGHBOUR_JOB_RESTORE,
    NEIGHBOUR_UNLINKED_TABLESPACE,
    NEIGHBOUR_UNLINKED_WAL,
    NEIGHBOUR_KINDS
};

/* Why data may be deleted. The caller knows that; data_delete() checks what the files can show of it. */
enum deletion_proof {
    PROOF_MARKED = 1 << 0,     /* the marker file of unfinished work fits the data directory (claim.h) */
    PROOF_CLAIMED = 1 << 1,    /* the marker file identifies the directory as one that was empty before that work */
    PROOF_LINKED = 1 << 2,     /* the marker file has the path to which pg_wal led before that work (wal_link.h) */
    PROOF_GIVEN_UP = 1 << 3,   /* the base backup need not keep the old data (policy/replace_gate.c) */
    PROOF_CLEAN = 1 << 4,      /* the data directory is whole, and a scrub has found it clean */
    PROOF_DISK_LOW = 1 << 5,   /* it is whole, the disk runs low, and old_data_gives_way() */
    PROOF_ORIGINAL = 1 << 6,   /* it is whole, so a partial copy of it has nothing of its own */
    PROOF_SUPERSEDED = 1 << 7, /* it exists, and is about to take this directory's name */
    PROOF_RELEASED = 1 << 8,   /* the restore that has made this directory has no more use for it */
    PROOF_DISABLED = 1 << 9,   /* a restore that owns the data directory has removed its pg_control */
    PROOF_UNUSED = 1 << 10,    /* upgrade_is_unused() */
};

struct neighbour {
    const char *suffix; /* follows the data directory's path; NULL: it lies elsewhere */
    const char *tail;   /* a pattern for the rest of the path, in the extended syntax of fnmatch(3) */
    const char *holds, *deleter;
    unsigned proofs;      /* any of them permits data_delete(); 0: nothing does */
    enum kept_kind shown; /* as what `status` reports it; KEPT_KINDS: it does not */
    bool moved_by_reset;  /* the next node on this host could delete it, or take it for its own */
    bool only_emptied;    /* data_delete() leaves the directory itself */
};

extern const struct neighbour neighbours[NEIGHBOUR_KINDS];
/* The entries of the data directory that hold the database; ends with NULL. */
extern const char *const postgres_entries[];

/* Returns `ret`. The caller appends the number of a kind that has one. */
char *neighbour_path(char ret[PG_PATH_LEN], const char *data_dir, enum neighbour_kind kind);

/* The rest blocks. */

typedef void neighbour_visitor(void *ctx, const struct neighbour *row, const char *path);
/* Visits what exists in the data directory's parent under a name of the table, apart from the data directory. */
void neighbours_visit(const char *data_dir, neighbour_visitor *visit, void *ctx);

/* Deletes `path`, and logs that with job_log(). It deletes nothing and fails with ERR_EXISTS unless the path's row
 * accepts the proof, the files bear it out, and no server runs there. `marker` is the path of the marker file, for a
 * proof that has one. No link below `path` is followed, except to the WAL and the tablespaces with PROOF_MARKED.
 * Returns 0, also if the path is missing, or job->err with a message. */
int data_delete(struct job *job, const char *data_dir, const char *path, enum deletion_proof proof, const char *marker);

#endif
