/* The names of the relations' files, and the headers of their pages. Pure. */
#ifndef PGQUORUM_PAGES_H
#define PGQUORUM_PAGES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { RELATION_PATH_LEN = 96, FIRST_USER_OID = 16384 };

enum relation_fork { RELATION_MAIN, RELATION_FSM, RELATION_VM, RELATION_INIT };

struct relation_path {
    char text[RELATION_PATH_LEN];                     /* relative to the data directory */
    uint32_t tablespace, database, filenode, segment; /* database 0: a shared catalog */
    enum relation_fork fork;
};

/* False for any other file, also that of a temporary relation or of another major version. */
bool relation_path_parse(const char *text, unsigned major, struct relation_path *ret);

struct page_header { /* as on the disk */
    uint32_t lsn_high, lsn_low;
    uint16_t checksum, flags;
    uint16_t lower, upper, special, size_and_version;
    uint32_t prune_xid;
};

uint64_t page_lsn(const struct page_header *h);
/* Whether the page holds something that every copy must have. A new page does not, nor does an empty page of a table,
 * a page of an index whose build has not logged it yet, or garbage. */
bool page_has_contents(const struct page_header *h, size_t size);
/* Whether `page` is new, or an older version of `current`, which has contents. A hint can advance the LSN in one copy
 * alone, so an item must have been added or removed since, or a row deleted. */
bool page_is_behind(const uint8_t *page, const uint8_t *current, size_t size);

#endif
