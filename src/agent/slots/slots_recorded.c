/* What the primary's replicated status says of a slot. */

#include "pgquorum/agent/slots.h"
#include "pgquorum/base/array.h"

#include <string.h>

static const struct slot_position *status_entry(const struct state_status *recorded, const char *slot)
{
    return recorded != NULL ? FIND_NAMED(recorded->slots, recorded->slots_nr, slot) : NULL;
}

bool slots_promised(const struct state_status *recorded, const char *slot)
{
    const struct slot_position *at = status_entry(recorded, slot);

    return at != NULL && at->generation != 0;
}

bool slots_listed(const struct state_status *recorded, const char *slot)
{
    const struct slot_position *at = status_entry(recorded, slot);

    return at != NULL && (at->generation != 0 || at->lsn != 0);
}

bool slots_given_up(const struct state_status *recorded, const char *slot)
{
    return status_entry(recorded, slot) != NULL && !slots_listed(recorded, slot);
}
