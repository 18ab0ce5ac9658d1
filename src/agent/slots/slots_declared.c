#include "pgquorum/agent/slots_declared.h"

#include "pgquorum/agent/slots_undeclared.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <assert.h>
#include <string.h>

static const char not_ready[] = "the new primary had no usable copy";
static const char invalid[] = "PostgreSQL has removed WAL that it needs";

bool declared_once(const struct slot_want *want)
{
    return want->declared && want->logical && !want->automatic;
}

/* ---- a name without a record ---- */

static bool was_standby_cluster(const struct state_config *config)
{
    json_auto_t *document = json_from_text(config->json);

    return json_given(document, "standby_cluster") != NULL;
}

bool declared_are_inherited(const struct state *s, const struct pg_facts *pg)
{
    return s->status.slots_nr == 0 && !pg->recovery && pg->timeline > 1 &&
           !ANY_OF(s->config_old, s->config_old_nr, old, was_standby_cluster(old));
}

/* What is known of a former primary counts until this one has recorded its own slots. */
static bool was_on_former_primary(const struct slots_view *v, const char *name)
{
    const struct member_status *former = v->promotion.former;
    const struct slot_status *heard = former != NULL ? member_status_slot(former, name) : NULL;

    if (v->status->slots_nr == 0 || strcmp(v->status->slots[0].name, v->self) == 0)
        return false;
    return slots_listed(v->status, name) || (heard != NULL && heard->confirmed_lsn != 0);
}

/* Why a missing slot must not be created, although it has no record; NULL if it may. */
static const char *earlier_end(const struct slots_view *v, const char *name)
{
    if (was_on_former_primary(v, name) || member_flag(v->lost_undeclared, name))
        return not_ready;
    return v->inherited ? "its entry in `slots` came with the data, and the slot did not" : NULL;
}

/* ---- a name with a record ---- */

static const char *reason_of_absence(const struct slots_view *v, const struct state_slot *recorded, bool promoted)
{
    bool served = state_slot_is_logical(recorded);

    if (recorded->lsn == 0)
        return recorded->reason;
    if (served ? recorded->declaration.system_id != v->pg->system_id : v->upgraded)
        return "a major upgrade could not carry it over";
    if (served ? !automatic_served_here(v->pg, recorded) : promoted)
        return not_ready;
    return "it was dropped outside pgquorum";
}

/* A slot that was created after the loss has no marker file yet, or a newer generation. */
static enum declared_action next_of_lost(const struct automatic_case *c, bool promoted, const char **ret_reason)
{
    const struct pg_slot *slot = c->slot;

    /* An invalid slot keeps nothing, and gives its consumer an error. Some consumers would recreate a missing one. */
    if (slot == NULL || slot->wal == SLOT_WAL_LOST)
        return DECLARED_LOST;
    if (slot->generation == 0 ? !promoted && !slot->synced : slot->generation > c->recorded->generation)
        return DECLARED_SERVE;
    *ret_reason = "it can no longer serve its consumer, which must be resynchronized";
    return DECLARED_DROP;
}

static enum declared_action next_of_served(const struct slots_view *v, const struct automatic_case *c,
                                           const char **ret_reason)
{
    const struct pg_slot *slot = c->slot;
    bool here = automatic_served_here(v->pg, c->recorded);

    if (slot->wal == SLOT_WAL_LOST) {
        *ret_reason = invalid;
        return DECLARED_LOSE;
    }
    /* A consumer's position is no evidence once its session has ended, so a slot that was in use is recorded first. */
    if (c->harm != NULL && slot->generation <= c->recorded->generation) {
        bool in_use = slot->generation != 0 && (here || automatic_judged_here(v->pg, slot, c->recorded));

        *ret_reason = c->harm;
        return in_use ? DECLARED_LOSE : DECLARED_DROP;
    }
    if (state_slot_is_logical(c->recorded) && !here && slot->generation == 0 && !slot->synced) {
        *ret_reason = not_ready;
        return DECLARED_DROP;
    }
    return DECLARED_SERVE;
}

enum declared_action declared_next(const struct slots_view *v, const struct automatic_case *c, bool promoted,
                                   const char **ret_reason)
{
    assert(v->holder);
    *ret_reason = NULL;
    if (c->recorded == NULL) {
        if (c->slot == NULL)
            *ret_reason = earlier_end(v, c->name);
        else if (c->slot->logical && c->slot->wal == SLOT_WAL_LOST)
            *ret_reason = invalid;
        return *ret_reason != NULL ? DECLARED_LOSE : DECLARED_SERVE;
    }
    if (state_slot_lost(c->recorded))
        return next_of_lost(c, promoted, ret_reason);
    if (c->slot != NULL)
        return next_of_served(v, c, ret_reason);
    *ret_reason = reason_of_absence(v, c->recorded, promoted);
    return DECLARED_LOSE;
}
