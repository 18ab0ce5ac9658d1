/* What the rest of the agent asks of policy/replace_gate.c. Pure. */
#ifndef PGQUORUM_REPLACE_GATE_H
#define PGQUORUM_REPLACE_GATE_H

#include <stdbool.h>

struct ha_view;

/* Whether the old data that waits for a clean scrub may be deleted now, because a disk runs low (S98). */
bool old_data_gives_way(const struct ha_view *v);

#endif
