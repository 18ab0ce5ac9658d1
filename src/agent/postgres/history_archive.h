#ifndef PGQUORUM_HISTORY_ARCHIVE_H
#define PGQUORUM_HISTORY_ARCHIVE_H

#include <stdbool.h>
#include <stdint.h>

struct pg;

struct history_archive {
    bool running;
    uint32_t timeline; /* of the primary whose history files are being archived, or were last */
    uint32_t next;     /* the next file to archive; `timeline` when all are done */
    struct child *child;
};

/* After each answer of the server. */
void history_archive_check(struct pg *pg);
void history_archive_close(struct pg *pg);

#endif
