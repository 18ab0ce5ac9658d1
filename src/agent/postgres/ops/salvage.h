#ifndef PGQUORUM_OPS_SALVAGE_H
#define PGQUORUM_OPS_SALVAGE_H

#include <stdbool.h>
#include <stdint.h>

struct pg;

struct salvage_watch {
    bool due, busy;
    uint64_t began_ms;
};

void order_salvage(struct pg *pg);
void order_find_commits(struct pg *pg);
/* From the kick: keeps facts.salvaged up to date. */
void salvage_check(struct pg *pg);

#endif
