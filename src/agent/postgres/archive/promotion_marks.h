/* Keeps a new primary from offering the archive a segment that it has received only in part (archive_status.h). */
#ifndef PGQUORUM_PROMOTION_MARKS_H
#define PGQUORUM_PROMOTION_MARKS_H

#include "agent/postgres/ops/op.h"

/* A step of a promotion, once replay has reached the end of the WAL. A failure is only logged, because
 * refused_segment.h frees the archiver later. */
void seq_mark_received_segments(struct pg *pg, op_next after);

#endif
