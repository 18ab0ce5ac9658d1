/* Checks beforehand that pg_rewind can finish, because a failure halfway leaves an unusable data directory. */
#ifndef PGQUORUM_REWIND_CHECK_H
#define PGQUORUM_REWIND_CHECK_H

#include "agent/postgres/ops/op.h"
#include "agent/postgres/ops/rewind_filter.h"

struct rewind_check {
    struct rewind_filter filter;
    uint64_t skipped_bytes;   /* of the source's WAL, which the filter leaves out */
    bool wal_fits;            /* the disk has room even if removed WAL segments stay allocated */
    struct buf made_writable; /* paths, each with its NUL; the caller closes it */
    struct buf links;         /* likewise: the path and the target of each link that a copy has replaced */
};

/* Check that pg_rewind can finish, and make read-only files writable for it. `after` gets ERR_CONN
 * if the source is only unavailable for now. */
void seq_rewind_check(struct pg *pg, struct rewind_check *ret, op_next after);
/* A task that makes those files read-only again, and puts the links back. NULL when out of memory. */
struct job *rewind_check_undo(const struct pg *pg, const struct rewind_check *check);

#endif
