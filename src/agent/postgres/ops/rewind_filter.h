/* Decides whether pg_rewind may leave out the source's WAL, which the rewound standby then streams. */
#ifndef PGQUORUM_REWIND_FILTER_H
#define PGQUORUM_REWIND_FILTER_H

#include "agent/postgres/ops/op.h"

struct rewind_filter {
    char doubt[ERRMSG_LEN];    /* why pg_rewind copies all WAL, if it does */
    char condition[400];       /* SQL on `path`: the source's files that pg_rewind copies; "true" in any doubt */
    char library[PG_PATH_LEN]; /* "" in any doubt */
    uint64_t streamed_bytes;   /* of WAL that the standby receives instead, before it is consistent */
};

static inline bool rewind_is_filtered(const struct rewind_filter *filter)
{
    return filter->library[0] != '\0';
}

/* Needs an open connection to the source. Only a cancellation is an error. */
void seq_rewind_filter(struct pg *pg, struct rewind_filter *ret, op_next after);
/* The two variables that apply the filter to pg_rewind, as "NAME=value". */
void rewind_filter_variables(const struct rewind_filter *filter, struct buf *preload, struct buf *condition);

#endif
