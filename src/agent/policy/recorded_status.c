#include "pgquorum/agent/policy/recorded_status.h"

#include <string.h>

bool status_is_from(const struct state *s, const char *slot)
{
    return s->status.slots_nr > 0 && strcmp(s->status.slots[0].name, slot) == 0;
}
