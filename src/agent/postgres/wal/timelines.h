#ifndef PGQUORUM_TIMELINES_H
#define PGQUORUM_TIMELINES_H

#include "agent/postgres/io/files.h"

struct pg;

/* Before a promotion. Write a reservation for every number from `from` to below `number` that has no history file,
 * durably. Of a timeline whose beginning this server has not reached the file is made to say that it begins here. NULL:
 * out of memory; job.err: ERR_INVALID when `number` itself has one, ERR_IO, ERR_TOOBIG. */
struct job *timelines_reserve(const struct pg *pg, uint32_t from, uint32_t number);
/* Adds an action. A standby that follows a new timeline receives the segment in which that begins from its first byte.
 * When the power fails before it was synced, its beginning may be empty; PostgreSQL prefers it to the complete one of
 * the timeline before, and from then on ends at each start ("belongs to timeline ..., but previous recovered WAL file
 * came from ..."). So does a promotion, which reads the last record again, when the primary was lost before it had sent
 * that far (PANIC: "invalid magic number 0000"). Remove such files: nothing of their timeline was ever confirmed or
 * replayed. */
void timelines_drop_torn(struct files *files, const struct pg *pg);

#endif
