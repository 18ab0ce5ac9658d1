#include "state_private.h"

#include "pgquorum/base/err.h"
#include "pgquorum/raft/released.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* Generations of the declared replication slots (docs/reference/slots.md, clause 3): a slot that was made anew is
 * never mistaken for the one before. */

static unsigned slot_place(const struct state *s, const char *name)
{
    unsigned at = 0;

    while (at < s->slots_nr && strcmp(s->slots[at].name, name) < 0)
        at++;
    return at;
}

/* Without `previous`, the next generation's record counts the gap, so that the alarm begins when there is a primary. */
void state_slots_recover(struct state *s)
{
    for (struct state_slot *slot = s->slots; slot < s->slots + s->slots_nr; slot++) {
        if (state_slot_lost(slot))
            continue;
        slot->lsn = 0;
        slot->previous = 0;
        released_recovery_reason(slot->reason);
    }
}

bool state_slot_is_logical(const struct state_slot *slot)
{
    return slot->declaration.automatic || slot->declaration.plugin[0] != '\0';
}

bool state_slot_lost(const struct state_slot *slot)
{
    return state_slot_is_logical(slot) && slot->lsn == 0 && slot->previous != 0;
}

int state_slots_reserve(struct state *s)
{
    struct state_slot *slots;

    if (s->slots_nr >= SLOTS_MAX)
        return 0;
    slots = realloc(s->slots, (s->slots_nr + 1) * sizeof *slots);
    if (slots == NULL)
        return ERR_NOMEM;
    s->slots = slots;
    return 0;
}

unsigned state_rule_slot(struct state *s, struct command *c, struct state_result *ret)
{
    unsigned at = slot_place(s, c->slot.name);
    bool known = at < s->slots_nr && strcmp(s->slots[at].name, c->slot.name) == 0;
    struct state_slot next = {.generation = c->slot.generation,
                              .lsn = c->slot.lsn,
                              .lost_lsn = c->slot.lost_lsn,
                              .wall_us = c->slot.wall_us};

    if (!state_led_at(s, c->slot.epoch, ret))
        return 0;
    if (c->slot.name[0] == 0 || (known && c->slot.generation != 0 && c->slot.generation <= s->slots[at].generation))
        return state_reject(ret, "slot %s has generation %" PRIu64 " already", c->slot.name,
                            known ? s->slots[at].generation : 0);
    if (!known && s->slots_nr == SLOTS_MAX && c->slot.generation != 0)
        return state_reject(ret, "there are %d slots already", SLOTS_MAX);
    if (c->slot.generation == 0) { /* forgotten */
        if (known) {
            s->slots_nr--;
            memmove(s->slots + at, s->slots + at + 1, (s->slots_nr - at) * sizeof s->slots[0]);
        }
        return STATE_SLOTS;
    }
    memcpy(next.name, c->slot.name, sizeof next.name);
    memcpy(next.reason, c->slot.reason, sizeof next.reason);
    if (known && s->slots[at].lsn == 0 && s->slots[at].previous != 0) { /* a transition has recorded the gap */
        next = s->slots[at];
        next.generation = c->slot.generation;
        next.lsn = c->slot.lsn;
    } else if (known) {
        next.previous = s->slots[at].generation;
        next.gaps = s->slots[at].gaps + 1;
    } else {
        memmove(s->slots + at + 1, s->slots + at, (s->slots_nr - at) * sizeof s->slots[0]);
        s->slots_nr++;
    }
    next.declaration = c->slot.declaration;
    s->slots[at] = next;
    return STATE_SLOTS;
}

/* A consumer can drop its slot and create another of that name at any time, so a proposal that comes late must not
 * apply to the next one. With the recorded generation, only the declaration changes. */
unsigned state_rule_slot_automatic(struct state *s, struct command *c, struct state_result *ret)
{
    unsigned at = slot_place(s, c->slot.name);
    bool known = at < s->slots_nr && strcmp(s->slots[at].name, c->slot.name) == 0;
    uint64_t generation = known ? s->slots[at].generation : 0;

    if (!state_led_at(s, c->slot.epoch, ret))
        return 0;
    if (c->slot.expected_generation != generation)
        return state_reject(ret, "slot %s has generation %" PRIu64 " now", c->slot.name, generation);
    if (!known || c->slot.generation != generation)
        return state_rule_slot(s, c, ret);
    s->slots[at].declaration = c->slot.declaration;
    return STATE_SLOTS;
}
