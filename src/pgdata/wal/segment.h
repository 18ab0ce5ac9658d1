/* Builds and parses the names of WAL segments, and tells written pages from preallocated or recycled ones. */
#ifndef PGQUORUM_SEGMENT_H
#define PGQUORUM_SEGMENT_H

#include "pgquorum/pgdata/data_facts.h"

enum { WAL_NAME_LEN = 25 };
/* "000000010000000000000003": segment `number` of a timeline. */
void wal_name(uint32_t timeline, uint64_t number, uint64_t segment_size, char ret[WAL_NAME_LEN]);
/* Exactly such a name, without a suffix. */
bool wal_is_segment(const char *name);
/* Whether this is the name that a promotion gives the unfinished last segment of the former timeline. */
bool wal_is_partial(const char *name);
/* The reverse of wal_name(). A suffix is ignored. False if `name` is not that of a segment. */
bool segment_parse(const char *name, uint64_t segment_size, uint32_t *ret_timeline, uint64_t *ret_number);
/* Whether the page at `offset` was written for the WAL position `page`. Its header then has that address, unlike in a
 * preallocated or recycled segment. Returns 1 if so, 0 if not, and -1 if it cannot be read. It blocks. */
int wal_page_look(int fd, uint64_t page, uint64_t offset);
/* The same of the segment `path`; what cannot be read counts as not written. */
bool wal_page_written(const char *path, uint64_t page, uint64_t segment_size);

#endif
