#include "pgquorum/agent/slots_automatic.h"

#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/slots_undeclared.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>

enum { CAUGHT_UP_BYTES = 16 << 20 };

static const char not_ready[] = "the new primary had no usable copy";

bool automatic_possible(const struct dynconf *d)
{
    return d->use_slots && d->sync_mode != SYNC_OFF;
}

bool automatic_suits(const struct pg_slot *slot, const json_t *ignore)
{
    return slot->logical && !slot->temporary && slot->wal != SLOT_WAL_LOST && !undeclared_for_first_copy(slot->name) &&
           !slot_ignored(ignore, slot);
}

/* ---- the declarations ---- */

bool automatic_merge(struct dynconf *d, const struct state *s)
{
    bool on = d->slots_automatic && automatic_possible(d);
    json_auto_t *merged = json_object();

    EACH_PAIR(d->slots, name, slot) {
        if (!member_flag(slot, "automatic"))
            json_object_set(merged, name, slot);
    }
    EACH_OF(s->slots, s->slots_nr, slot) {
        const struct slot_declaration *declaration = &slot->declaration;
        bool owners =
            json_object_get(merged, slot->name) != NULL || json_object_get(d->slots_elsewhere, slot->name) != NULL;

        if (!on || !declaration->automatic || state_slot_lost(slot) || owners || json_object_size(merged) >= SLOTS_MAX)
            continue;
        json_add(merged, slot->name,
                 json_pack("{s:s, s:s, s:s, s:b}", "type", "logical", "database", declaration->database, "plugin",
                           declaration->plugin, "automatic", true));
    }
    if (merged == NULL || json_equal(merged, d->slots) || json_object_size(merged) + json_object_size(d->slots) == 0)
        return false;
    json_replace(&d->slots, json_object_size(merged) > 0 ? json_incref(merged) : NULL);
    return true;
}

struct slot_declaration automatic_declaration(const struct pg_facts *pg, const struct pg_slot *slot)
{
    struct slot_declaration declaration = {.automatic = true, .system_id = pg->system_id, .timeline = pg->timeline};

    memcpy(declaration.database, slot->database, NAME_LEN);
    memcpy(declaration.plugin, slot->plugin, NAME_LEN);
    return declaration;
}

bool automatic_served_here(const struct pg_facts *pg, const struct state_slot *recorded)
{
    return recorded->declaration.system_id == pg->system_id && recorded->declaration.timeline == pg->timeline;
}

bool automatic_judged_here(const struct pg_facts *pg, const struct pg_slot *slot, const struct state_slot *recorded)
{
    return slot->generation == recorded->generation && slot->timeline == pg->timeline;
}

/* ---- the primary ---- */

static bool is_kept(const struct slots_view *v, const struct pg_slot *slot)
{
    return v->keeps_automatic && automatic_suits(slot, v->ignore) && strcmp(slot->name, v->self) != 0 &&
           json_object_get(v->elsewhere, slot->name) == NULL;
}

static enum automatic_action next_of_declared(const struct slots_view *v, const struct automatic_case *c,
                                              const char **ret_reason)
{
    const struct pg_slot *slot = c->slot;
    bool gone = slot == NULL || slot->temporary || !slot->logical;
    bool here = automatic_served_here(v->pg, c->recorded);
    bool judged = !gone && automatic_judged_here(v->pg, slot, c->recorded);

    if (here && (gone || slot->generation == 0)) /* PostgreSQL removes the marker file with the slot */
        return AUTOMATIC_FORGET;
    if (gone) {
        *ret_reason = c->recorded->declaration.system_id != v->pg->system_id ? "a major upgrade could not carry it over"
                                                                             : not_ready;
        return AUTOMATIC_LOSE;
    }
    if (slot->wal == SLOT_WAL_LOST) {
        *ret_reason = "PostgreSQL has removed WAL that it needs";
        return AUTOMATIC_LOSE;
    }
    /* The loss must be on record before a missing slot could look like one that its consumer has dropped. On a new
     * primary it cannot, so there the slot goes first. That ends once the slot is judged, because the proposal that
     * names this primary may then commit at any moment. */
    if (c->harm != NULL) {
        *ret_reason = c->harm;
        return here || judged ? AUTOMATIC_LOSE : AUTOMATIC_DROP;
    }
    if (!here && judged && !c->declared) /* complete the takeover; the slot is then left to its consumer */
        return AUTOMATIC_RECORD;
    if (!here && (!c->declared || (slot->generation == 0 && !slot->synced))) {
        *ret_reason = not_ready;
        return AUTOMATIC_DROP;
    }
    return here && !(c->declared && is_kept(v, slot)) ? AUTOMATIC_UNMARK : AUTOMATIC_NONE;
}

/* The slot has our marker file, and no declaration. */
static enum automatic_action next_of_marked(const struct slots_view *v, const struct automatic_case *c,
                                            const char **ret_reason)
{
    const struct pg_slot *slot = c->slot;
    bool superseded = c->recorded != NULL && slot->generation < c->recorded->generation;

    /* An invalid slot keeps nothing, and gives its consumer an error. Some consumers would recreate a missing one. */
    if (slot->wal != SLOT_WAL_LOST && superseded) {
        *ret_reason = "it can no longer serve its consumer, which must be resynchronized";
        return AUTOMATIC_DROP;
    }
    if (slot->wal != SLOT_WAL_LOST && (slot->generation == 0 || slot->timeline != v->pg->timeline)) {
        *ret_reason = "it is a copy that the former primary no longer kept";
        return AUTOMATIC_DROP;
    }
    return v->adds_automatic && is_kept(v, slot) ? AUTOMATIC_RECORD : AUTOMATIC_UNMARK;
}

static bool loss_is_news(const struct slots_view *v, const struct state_slot *lost)
{
    struct pg_slot named = {.logical = true};

    memcpy(named.name, lost->name, NAME_LEN);
    memcpy(named.database, lost->declaration.database, NAME_LEN);
    memcpy(named.plugin, lost->declaration.plugin, NAME_LEN);
    return !slot_ignored(v->ignore, &named) && v->wall_us < lost->wall_us + (uint64_t)LOST_SLOT_MOST_MS * 1000;
}

enum automatic_action automatic_next(const struct slots_view *v, const struct automatic_case *c,
                                     const char **ret_reason)
{
    const struct pg_slot *slot = c->slot;
    const struct state_slot *recorded = c->recorded;
    bool lost = recorded != NULL && recorded->declaration.automatic && state_slot_lost(recorded);

    assert(v->holder);
    *ret_reason = NULL;
    if (recorded != NULL && recorded->declaration.automatic && !lost)
        return next_of_declared(v, c, ret_reason);
    if (slot != NULL && slot->automatic)
        return next_of_marked(v, c, ret_reason);
    if (slot == NULL || slot->generation != 0 || !v->adds_automatic || !is_kept(v, slot))
        return lost && !loss_is_news(v, recorded) ? AUTOMATIC_FORGET : AUTOMATIC_NONE;
    if (recorded != NULL && !lost) /* of an earlier slot of this name, which the owner had declared */
        return AUTOMATIC_FORGET;
    return c->lasted ? AUTOMATIC_MARK : AUTOMATIC_WAIT;
}

/* ---- a standby ---- */

/* In mode `on`, the primary lists only as many standbys as it needs, and replaces one that stops. */
static bool confirms_commits(const struct ha_view *v, const struct ha_peer *p)
{
    bool stands_in = v->dynconf->sync_mode == SYNC_ON && p->lsn + CAUGHT_UP_BYTES >= v->pg->replayed_lsn;

    return p->fresh && p->sync_usable && p->streaming && strcmp(p->upstream, v->lock.holder) == 0 &&
           (p->in_sync || stands_in);
}

static int count_confirming(const struct ha_view *v)
{
    int others = 0;

    EACH_OF(v->peers, v->peers_nr, peer) {
        others += confirms_commits(v, peer);
    }
    return others;
}

bool slots_restart_stops_commits(const struct ha_view *v)
{
    return ha_view_commits_need_it(v) && count_confirming(v) == 0;
}

enum slot_condition automatic_turn(const struct ha_view *v, uint64_t last_ms)
{
    int needed = v->dynconf->sync_strict ? MAX(v->dynconf->sync_node_count, 1) : 1;

    if (count_confirming(v) < needed)
        return SLOT_NO_SPARE;
    if (v->asked.restart) /* it will bring the copy, so nothing is deferred */
        return SLOT_TURN;
    return last_ms != 0 && v->now_ms < last_ms + AUTOMATIC_RESTART_MS ? SLOT_DEFERRED : SLOT_TURN;
}
