#include "agent/agent_private.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/lag.h"
#include "pgquorum/agent/policy/recorded_status.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/agent/slots_automatic.h"
#include "pgquorum/agent/slots_declared.h"
#include "pgquorum/agent/slots_members.h"
#include "pgquorum/agent/policy/upstream.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/text.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

/* Replication slots: from the configuration, facts and statuses to the policy's view (slots.h), and its
 * steps handed to PostgreSQL. A plan is made for each new answer of the server. */

enum {
    FRESH_MS = 2000,
    GENERATION_MIN = 4,          /* lower ones have a meaning of their own (command.h) */
    STATUS_EVERY_MS = 10000,     /* durable positions: at most so often, ... */
    STATUS_WAL_BYTES = 16 << 20, /* ... and only after so much WAL */
    OVER_AGAIN_MS = 600000,      /* a slot that keeps too much WAL is spoken of so often */
    UNDECLARED_MS = 10000,       /* so long nobody reads from a slot that is not declared: its consumer may reconnect */
};

struct wants {
    unsigned nr;
    struct slot_want slots[SERVER_SLOTS_MAX];
};

/* ---- which slots this member keeps ---- */

static struct slot_want *add(struct agent *a, struct wants *wants, const char *name)
{
    struct slot_want *want = &wants->slots[wants->nr];
    char version[24];

    if (FIND_NAMED(wants->slots, wants->nr, name) != NULL) {
        snprintf(version, sizeof(version), "%" PRIu64, a->settings.version); /* not the name: several would alternate */
        if (log_changed(&a->slots.clash, a->view.now_ms, 0, version))
            log_error(a->cfg.log, "two replication slots would be named %s: rename the member or the slot", name);
        return NULL;
    }
    if (wants->nr == SERVER_SLOTS_MAX)
        return NULL;
    wants->nr++;
    memset(want, 0, sizeof(*want));
    snprintf(want->name, sizeof(want->name), "%s", name);
    return want;
}

static uint64_t member_slots_ttl_ms(const struct agent *a)
{
    return a->dynconf.member_slots_ttl_ms > a->dynconf.ttl_ms ? a->dynconf.member_slots_ttl_ms : a->dynconf.ttl_ms;
}

/* For this long a silent member has a slot in any case. */
static uint64_t assured_slot_ms(const struct agent *a)
{
    uint64_t vacuum_ms = a->dynconf.member_slots_vacuum_ttl_ms;

    return vacuum_ms != 0 ? MIN(MAX(vacuum_ms, a->dynconf.ttl_ms), member_slots_ttl_ms(a)) : member_slots_ttl_ms(a);
}

/* Whether this slot costs nothing but WAL, and still has all of it. Only the primary's slot has the member's
 * catalog_xmin, so the standbys go by its record (S19). */
static bool only_keeps_wal(const struct agent *a, const char *name)
{
    const struct pg_slot *slot = FIND_NAMED(a->view.pg->slots, a->view.pg->slots_nr, name);

    return slot != NULL && !slot->has_xmin && slot->catalog_xmin == 0 && slot->restart_lsn != 0 &&
           slot->wal != SLOT_WAL_LOST && slots_listed(&dcs_state(a->cfg.dcs)->status, name);
}

static bool has_slot(const struct agent *a, const char *name)
{
    return FIND_NAMED(a->view.pg->slots, a->view.pg->slots_nr, name) != NULL;
}

/* Whether neither this server nor the primary's record has the slot. */
static bool is_dropped(const struct agent *a, const char *name)
{
    const struct state_status *recorded = &dcs_state(a->cfg.dcs)->status;

    return !has_slot(a, name) && recorded->slots_nr > 0 && FIND_NAMED(recorded->slots, recorded->slots_nr, name) == NULL;
}

/* Whether a member has been silent for too long to keep this slot, as far as this agent has lived long enough to say.
 * A dropped slot returns only with its member: a new one would lack the WAL that the member needs. */
static bool expired(const struct agent *a, const struct dcs_peer *peer, const char *slot)
{
    uint64_t heard_ms = peer != NULL && peer->status != NULL ? peer->status_ms : 0;
    uint64_t seen_ms = is_dropped(a, slot) ? heard_ms : MAX(a->slots.since_ms, heard_ms);

    if (seen_ms == 0)
        return true;
    return a->view.now_ms > seen_ms + (only_keeps_wal(a, slot) ? member_slots_ttl_ms(a) : assured_slot_ms(a));
}

/* Whether the lock holder's WAL reaches this member through another standby. After a change of leader, a member still
 * reports streaming from the former one for a while. That is not a cascade: the member is about to need its slot. */
static bool cascades(const struct ha_view *v, const struct ha_peer *p, const struct member_status *st)
{
    const struct ha_peer *upstream = ha_view_peer(v, st->upstream);
    bool promoting = v->pg->recovery && v->dynconf->standby_cluster == NULL;

    if (!st->streaming || strcmp(st->upstream, p->replicatefrom) != 0 || strcmp(st->upstream, v->name) == 0)
        return false;
    return upstream != NULL && upstream->fresh && !promoting && st->timeline >= v->pg->timeline;
}

/* A member that streams from another one, or from nobody, never moves its slot here. */
static bool streams_elsewhere(const struct agent *a, const struct ha_peer *p, const struct member_status *st)
{
    return p != NULL && (p->nostream || (a->view.lock.ours && st != NULL && cascades(&a->view, p, st)));
}

/* A member that has just been taken in says what it is when it has the replicated state: it may be a witness. Until
 * then no slot is made for it; one that is there stays, for it may have lost its Raft directory only. */
static bool may_have_postgres(const struct agent *a, const struct state_member *m, const char *slot)
{
    return m->role != MEMBER_WITNESS && (m->role != MEMBER_ROLE_UNSET || has_slot(a, slot));
}

/* The declared slot of this name is a member's own. */
static bool permanent(const struct agent *a, const char *slot)
{
    return slots_owner(dcs_state(a->cfg.dcs), a->dynconf.slots, slot) != NULL;
}

/* The keeper of a major upgrade catches up from its slot, however long it is away. */
static bool keeps_old_version(const struct state_transition *t, const char *name)
{
    return transition_on_new_version(t) && strcmp(t->keeper, name) == 0;
}

/* A restore's worker and keeper get their WAL from the archive. Who has missed an upgrade needs a base backup. */
static bool needs_no_wal(const struct state_transition *t, const char *name, const struct member_status *st)
{
    bool missed = st != NULL && !st->lent && transition_bars(t, name) && transition_supersedes(t, st->system_id) &&
                  st->state == PG_STOPPED && st->task[0] == 0;

    return !keeps_old_version(t, name) &&
           (missed || (st != NULL && st->needs_backup) || transition_sets_aside(t, name));
}

/* `followers`: only those that are told to stream from here (replicatefrom). */
static void want_members(struct agent *a, const struct dcs_peer *peers, unsigned peers_nr, bool followers,
                         struct wants *wants)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    char name[NAME_LEN];

    EACH_OF(s->members, s->members_nr, m) {
        const struct dcs_peer *peer = FIRST_OF(peers, peers_nr, each, each->info->id == m->node_id);
        const struct member_status *st = peer != NULL ? peer->status : NULL;
        const struct ha_peer *p = ha_view_peer(&a->view, m->name);
        bool keeper = keeps_old_version(&s->transition, m->name), kept;
        bool unused = !keeper && streams_elsewhere(a, p, st);
        /* A cascading member streams from the primary when its upstream dies, so the primary moves its slot for it. */
        bool useless = unused && (p->nostream || a->view.pg->recovery);
        struct slot_want *want;

        if (followers && (p == NULL || strcmp(p->replicatefrom, a->view.name) != 0))
            continue;
        slot_name(m->name, name); /* nothing else than [a-z0-9_] goes into a statement */
        kept = permanent(a, name);
        if (strcmp(m->name, a->view.name) == 0 ||
            (!kept && !keeper && (!may_have_postgres(a, m, name) || expired(a, peer, name) || useless)))
            continue;
        want = name[0] != 0 ? add(a, wants, name) : NULL;
        if (want == NULL)
            continue;
        want->awaited = st != NULL && !st->nofailover && !unused && !keeper && !(p != NULL && p->standby_site) &&
                        !arrival_of(&a->sync.arrivals, m->node_id).suspect; /* a dead host closes no connection */
        want->permanent = kept;
        want->unused = unused;
        want->needs_backup = needs_no_wal(&s->transition, m->name, st);
        want->resumes = st != NULL && (st->state == PG_CREATING_REPLICA ||
                                       (a->view.pg->recovery && (st->streaming || st->role == ROLE_PRIMARY)));
        if (kept)
            dynconf_slot_budget(json_object_get(a->dynconf.slots, name), &want->keep_max, &want->keep_drop);
        if (unused && st != NULL && st->timeline == a->view.pg->timeline)
            want->member_lsn = member_status_lsn(st);
    }
}

static void want_declared(struct agent *a, struct wants *wants)
{
    char self[NAME_LEN];

    slot_name(a->view.name, self);
    EACH_PAIR(a->dynconf.slots, name, slot) {
        struct slot_want *want;

        if (strcmp(name, self) == 0 || permanent(a, name))
            continue;
        want = add(a, wants, name);
        if (want == NULL)
            continue;
        want->declared = true;
        dynconf_slot_budget(slot, &want->keep_max, &want->keep_drop);
        want->logical = member_is(slot, "type", "logical");
        if (!want->logical)
            continue;
        want->automatic = member_flag(slot, "automatic");
        snprintf(want->database, sizeof(want->database), "%s", json_string_value(json_object_get(slot, "database")));
        snprintf(want->plugin, sizeof(want->plugin), "%s", json_string_value(json_object_get(slot, "plugin")));
    }
}

void agent_load_automatic_slots(struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);

    if (a->slots.merged_index != s->index && automatic_merge(&a->dynconf, s))
        agent_slots_reload(a);
    a->slots.merged_index = s->index;
}

/* ---- restarts that bring copies: one standby after the other ---- */

/* By name, but a member keeps the turn that it has, since it may already have begun its procedure. */
static bool restarts_before(const struct agent *a, const char *name, const char *other)
{
    if (strcmp(other, a->slots.turn) == 0)
        return false;
    return strcmp(name, a->slots.turn) == 0 || strcmp(name, other) < 0;
}

/* Nobody has a turn while a member that is heard of does not stream: it may be restarting. */
static void give_turn(struct agent *a, const struct dcs_peer *peers, unsigned peers_nr)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const char *turn = "";

    for (unsigned i = 0; i < peers_nr; i++) {
        const struct state_member *m = state_find_member_id(s, peers[i].info->id);
        const struct member_status *st = peers[i].status;
        const struct ha_peer *p = m != NULL ? ha_view_peer(&a->view, m->name) : NULL;

        if (p == NULL || p->witness || p->nostream || p->restoring || st == NULL || !peers[i].info->connected ||
            a->view.now_ms > peers[i].status_ms + FRESH_MS)
            continue;
        if (st->state != PG_RUNNING || !st->streaming) {
            turn = "";
            break;
        }
        if (st->slots_restart && (turn[0] == 0 || restarts_before(a, m->name, turn)))
            turn = m->name;
    }
    snprintf(a->slots.turn, sizeof(a->slots.turn), "%s", a->dynconf.pause ? "" : turn);
}

/* Consumers that are set up together share one restart, since the next is ten minutes away. */
static bool awaits_new_slots(struct agent *a, const struct member_status *primary)
{
    struct agent_slots *slots = &a->slots;

    if (!slots->plan.restart_automatic) {
        slots->restart_wanted_ms = 0;
        return false;
    }
    if (slots->restart_wanted_ms == 0)
        slots->restart_wanted_ms = a->view.now_ms;
    return primary != NULL && a->view.now_ms < slots->restart_wanted_ms + AUTOMATIC_GATHER_MS &&
           ANY_OF(primary->slots, primary->slots_nr, slot, slot->condition == SLOT_NEW);
}

static bool has_turn(struct agent *a, const struct member_status *primary)
{
    struct agent_slots *slots = &a->slots;
    const struct ha_view *v = &a->view;

    if (!slots->plan.restart)
        slots->restarted = (struct slots_restart){.ms = 0};
    slots->restart = !awaits_new_slots(a, primary) && !v->asked.stop &&
                     slots_restart_due(&slots->plan, v->now_ms, v->lock.epoch, &slots->restarted);
    return slots->restart && primary != NULL && strcmp(primary->slots_turn, v->name) == 0;
}

void agent_slots_restarting(struct agent *a)
{
    struct agent_slots *slots = &a->slots;
    const struct ha_view *v = &a->view;

    if (slots->plan.sync_stuck) {
        log_warning(a->cfg.log, "PostgreSQL's slot synchronization does not advance the copies of replication slots (its log "
                                "says why): pgquorum advances them after this restart");
        slots->memory.sync_stuck = true;
    }
    if (slots->plan.restart_automatic)
        slots->automatic_restart_ms = v->now_ms;
    if (slots->restarted.epoch != v->lock.epoch || slots->restarted.generation != slots->plan.restart_generation)
        slots->restarted.times = 0;
    slots->restarted = (struct slots_restart){.ms = v->now_ms,
                                              .epoch = v->lock.epoch,
                                              .generation = slots->plan.restart_generation,
                                              .times = slots->restarted.times + 1};
}

/* ---- what is recorded ---- */

/* A plan has one record, and many slots may be waiting for theirs. */
static void generation_proposed(struct agent *a, int err, uint64_t index)
{
    (void)index;
    if (err == 0 && a->slots.plan.records_wait)
        a->cfg.postgres.refresh(a->cfg.postgres.ctx);
}

static void propose_generation(struct agent *a)
{
    const struct state_slot *slot = &a->slots.plan.slot;
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct state_slot *recorded = FIND_NAMED(s->slots, s->slots_nr, slot->name);
    struct command c = {.type = COMMAND_SLOT};

    if (state_slot_is_logical(slot) || (recorded != NULL && state_slot_is_logical(recorded))) {
        c.type = COMMAND_SLOT_AUTOMATIC;
        c.slot.expected_generation = a->slots.plan.replaces;
        c.slot.declaration = slot->declaration;
    }
    c.slot.epoch = a->view.lock.epoch;
    memcpy(c.slot.name, slot->name, sizeof(c.slot.name));
    c.slot.generation = slot->generation;
    c.slot.lsn = slot->lsn;
    c.slot.lost_lsn = slot->lost_lsn;
    c.slot.wall_us = a->cfg.clock->wall_us(a->cfg.clock->ctx);
    memcpy(c.slot.reason, slot->reason, sizeof(c.slot.reason));
    (void)agent_propose_then(a, PROPOSAL_SLOT, &c, generation_proposed);
}

static bool generation_logged(const struct agent_slots *slots, const struct state_slot *slot)
{
    return ANY_OF(slots->logged, slots->logged_nr, entry,
                  entry->generation == slot->generation && strcmp(entry->name, slot->name) == 0);
}

void agent_say_generations(struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);

    EACH_OF(s->slots, s->slots_nr, slot) {
        char from[LSN_LEN], to[LSN_LEN];

        if (generation_logged(&a->slots, slot) || !a->view.raft.ready)
            continue; /* said before, or by an earlier life of this agent */
        if (state_slot_lost(slot))
            log_warning(a->cfg.log, "replication slot %s is lost: %s. Its consumer must be resynchronized", slot->name,
                        slot->reason);
        if (slot->lsn == 0)
            continue; /* it has not begun */
        lsn_text(slot->lost_lsn, from);
        lsn_text(slot->lsn, to);
        if (slot->previous == 0)
            log_info(a->cfg.log, "replication slot %s: generation %" PRIu64 " begins at %s%s", slot->name,
                     slot->generation, to, slot->declaration.automatic ? "; it was made permanent automatically" : "");
        else if (slot->lost_lsn == slot->lsn)
            log_warning(a->cfg.log,
                        "replication slot %s has a new generation at %s (%" PRIu64 " after %" PRIu64 "): %s",
                        slot->name, to, slot->generation, slot->previous, slot->reason);
        else
            log_warning(a->cfg.log,
                        "replication slot %s was recreated at %s (generation %" PRIu64 " after %" PRIu64
                        "): %s. Its consumer has missed what it had not read after %s and must start over",
                        slot->name, to, slot->generation, slot->previous, slot->reason, from);
    }
    for (unsigned i = 0; i < s->slots_nr; i++) {
        memcpy(a->slots.logged[i].name, s->slots[i].name, NAME_LEN);
        a->slots.logged[i].generation = s->slots[i].generation;
    }
    a->slots.logged_nr = s->slots_nr;
}

/* Something a later holder should know: a slot came or went, or one has moved far. */
static bool positions_matter(const struct state_status *status, const struct slot_position *slots, unsigned n)
{
    if (status->slots_nr != n)
        return true;
    for (unsigned i = 1; i < n; i++) { /* the first is ourselves */
        const struct slot_position *old = FIND_NAMED(status->slots, status->slots_nr, slots[i].name);

        if (old == NULL || old->generation != slots[i].generation || slots[i].lsn < old->lsn ||
            slots[i].lsn - old->lsn >= STATUS_WAL_BYTES)
            return true;
    }
    return false;
}

static bool member_is_away(const struct agent *a, const char *slot)
{
    const struct ha_view *v = &a->view;
    char name[NAME_LEN];

    for (unsigned i = 0; i < v->peers_nr; i++) {
        slot_name(v->peers[i].name, name);
        if (strcmp(name, slot) == 0)
            return !v->peers[i].fresh;
    }
    return true;
}

static bool recorded_as_awaited(const struct awaited_plan *awaited, const char *slot)
{
    return names_contain(awaited->record, awaited->record_nr, slot);
}

static uint64_t generation_of(const struct agent *a, const struct slot_status *slot, const struct awaited_plan *awaited)
{
    if (slot->generation != SLOT_MEMBER)
        return slot->generation;
    if (recorded_as_awaited(awaited, slot->name))
        return SLOT_AWAITED;
    return member_is_away(a, slot->name) ? SLOT_RETAINED : SLOT_MEMBER;
}

/* S19. A server can resume streaming while its agent is away. That agent learns from the record alone that catalog rows
 * were unprotected meanwhile (own_slot_dropped()). Only PostgreSQL 17 awaits slots, and it invalidates such copies itself. */
static bool recorded_as_given_up(const struct agent *a, const struct slot_status *slot, const struct awaited_plan *awaited)
{
    return slot->condition == SLOT_GIVEN_UP || (slots_given_up(&dcs_state(a->cfg.dcs)->status, slot->name) &&
                                                slot->generation == SLOT_MEMBER && member_is_away(a, slot->name) &&
                                                !recorded_as_awaited(awaited, slot->name));
}

/* S19. The record names a member's slot that is gone or receives no feedback. That cannot wait: by it the member trusts its
 * copies (own_slot_dropped()). */
static bool recorded_slot_gone(const struct agent *a)
{
    const struct state_status *status = &dcs_state(a->cfg.dcs)->status;
    const struct slots_plan *plan = &a->slots.plan;
    char self[NAME_LEN];

    slot_name(a->view.name, self);
    for (const struct slot_position *slot = status->slots; slot < status->slots + status->slots_nr; slot++) {
        bool gone = slot->generation != 0 && slot->generation < GENERATION_MIN && strcmp(slot->name, self) != 0;

        for (unsigned i = 0; gone && i < plan->slots_nr; i++)
            gone = strcmp(plan->slots[i].name, slot->name) != 0 || plan->entries[i] != ENTRY_USUAL;
        if (gone)
            return true;
    }
    return false;
}

/* A member slot is dropped only after an accepted proposal without it. */
static bool drop_needs_proposal(const struct agent *a)
{
    const struct slots_plan *plan = &a->slots.plan;

    for (unsigned i = 0; i < plan->slots_nr; i++) {
        if (plan->entries[i] == ENTRY_NONE &&
            (a->slots.status_index == 0 || slots_listed(&dcs_state(a->cfg.dcs)->status, plan->slots[i].name)))
            return true;
    }
    return false;
}

static bool status_settled(const struct agent *a)
{
    return a->slots.status_index != 0 && dcs_state(a->cfg.dcs)->index >= a->slots.status_index;
}

static void status_proposed(struct agent *a, int err, uint64_t index)
{
    if (err == 0) /* the state machine takes none of the earlier ones any more */
        a->slots.status_index = index;
}

static void agent_run_status(struct agent *a, const struct awaited_plan *awaited, bool managed)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct slots_plan *plan = &a->slots.plan;
    struct command c = {.type = COMMAND_STATUS};
    struct slot_position slots[SLOTS_MAX];
    /* A standby that lagged was promoted. The next election would measure every member against WAL that is gone. */
    bool behind = a->view.pg->flush_lsn < s->status.lsn;
    bool urgent = behind || awaited->propose || recorded_slot_gone(a) || drop_needs_proposal(a);
    unsigned n = 1;

    if (!promotion_is_announced(s, &a->view))
        return;
    if ((a->view.now_ms < a->slots.status_proposed_ms + STATUS_EVERY_MS && !urgent) || a->view.pg->flush_lsn == 0)
        return;
    memset(slots, 0, sizeof(slots[0]));
    slot_name(a->view.name, slots[0].name);
    slots[0].lsn = a->view.pg->flush_lsn;
    slots[0].generation = managed ? SLOT_AWAITED : SLOT_MEMBER;
    for (unsigned i = 0; i < plan->slots_nr && n < SLOTS_MAX; i++) {
        const struct slot_status *slot = &plan->slots[i];
        bool given_up = recorded_as_given_up(a, slot, awaited);

        if (!given_up && (slot->restart_lsn == 0 || plan->entries[i] == ENTRY_NONE))
            continue;
        memset(&slots[n], 0, sizeof(slots[n]));
        memcpy(slots[n].name, slot->name, sizeof(slots[n].name));
        slots[n].lsn = given_up ? 0 : slot->logical ? slot->confirmed_lsn : slot->restart_lsn;
        slots[n].generation = given_up || plan->entries[i] == ENTRY_POSITION ? 0 : generation_of(a, slot, awaited);
        n++;
    }
    if (a->view.pg->flush_lsn < s->status.lsn + STATUS_WAL_BYTES && !urgent && !positions_matter(&s->status, slots, n))
        return;
    c.status.epoch = a->view.lock.epoch;
    c.status.lsn = a->view.pg->flush_lsn;
    c.status.slots = slots;
    c.status.slots_nr = n;
    if (!agent_propose_then(a, PROPOSAL_STATUS, &c, status_proposed))
        return;
    a->slots.status_proposed_ms = a->view.now_ms;
    a->slots.status_index = 0;
}

/* ---- who may take over ---- */

/* As hold() of slots_plan.c will judge it after the promotion. */
static bool slot_serves(const struct slot_status *slot, uint64_t generation)
{
    if (slot == NULL || (slot->condition != SLOT_READY && slot->condition != SLOT_LAGGING && slot->condition != SLOT_UNPROVEN))
        return false;
    return slot->generation >= generation || (slot->generation == 0 && slot->condition != SLOT_UNPROVEN);
}

static bool has_consumer(const struct agent *a, const struct state_slot *slot)
{
    return json_object_get(a->dynconf.slots, slot->name) != NULL && !permanent(a, slot->name) && !state_slot_lost(slot);
}

static int compare_recorded(const void *name, const void *slot)
{
    return strcmp(name, ((const struct state_slot *)slot)->name);
}

/* The member's copy of each recorded slot, or NULL. Every decision does this for every member. */
static void find_copies(const struct state *s, const struct member_status *st, const struct slot_status **ret)
{
    for (unsigned i = 0; i < s->slots_nr; i++)
        ret[i] = NULL;
    for (unsigned i = 0; i < st->slots_nr && s->slots_nr > 0; i++) {
        const struct state_slot *recorded =
            bsearch(st->slots[i].name, s->slots, s->slots_nr, sizeof(*s->slots), compare_recorded);

        if (recorded != NULL)
            ret[recorded - s->slots] = &st->slots[i];
    }
}

/* A slot without a generation in the replicated state was never served: nothing is lost. */
bool agent_slots_missing(const struct agent *a, const struct member_status *st)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct slot_status *copies[SLOTS_MAX];
    char self[NAME_LEN], last[NAME_LEN];

    if (!a->dynconf.use_slots || a->dynconf.slots == NULL)
        return false;
    slot_name(st->name, self);
    slot_name(s->lock.holder, last);
    if (slots_behind(&s->status, self, last))
        return true;
    find_copies(s, st, copies);
    for (unsigned i = 0; i < s->slots_nr; i++) {
        if (!slot_serves(copies[i], s->slots[i].generation) && has_consumer(a, &s->slots[i]))
            return true;
    }
    return false;
}

unsigned agent_slots_unready(const struct agent *a, const struct member_status *st)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct slot_status *copies[SLOTS_MAX];
    unsigned n = 0;

    find_copies(s, st, copies);
    for (unsigned i = 0; a->dynconf.use_slots && i < s->slots_nr; i++)
        n += (copies[i] == NULL || copies[i]->condition != SLOT_READY) && has_consumer(a, &s->slots[i]);
    return n;
}

/* ---- the whole ---- */

static const struct dcs_peer *peer_named(const struct agent *a, const struct dcs_peer *peers, unsigned n, const char *name)
{
    for (unsigned i = 0; i < n; i++) {
        const struct state_member *m = state_find_member_id(dcs_state(a->cfg.dcs), peers[i].info->id);

        if (m != NULL && strcmp(m->name, name) == 0 && peers[i].status != NULL)
            return &peers[i];
    }
    return NULL;
}

/* The holder's word, also that of a standby cluster's, which is no primary: nobody else moves the others' slots there. NULL:
 * it does not say that it leads, or not yet. */
static const struct member_status *hear_primary(struct agent *a, const struct dcs_peer *peers, unsigned n)
{
    const struct dcs_peer *peer = peer_named(a, peers, n, a->view.lock.holder);
    struct agent_slots *slots = &a->slots;

    if (peer == NULL || peer->status->epoch != a->view.lock.epoch ||
        (peer->status->role != ROLE_PRIMARY && peer->status->role != ROLE_STANDBY_LEADER))
        return NULL;
    if ((slots->heard_ms != peer->status_ms || slots->heard_epoch != a->view.lock.epoch) &&
        member_status_copy(&slots->primary, peer->status) == 0) {
        slots->heard_ms = peer->status_ms;
        slots->heard_epoch = a->view.lock.epoch;
    }
    return peer->status;
}

/* S19. The primary has recorded its slots without this member's, and has not been heard here since it may have dropped it. */
static bool own_slot_dropped(const struct agent *a, const char *self)
{
    const struct state_status *status = &dcs_state(a->cfg.dcs)->status;
    uint64_t kept_ms = slots_given_up(status, self) ? FRESH_MS : assured_slot_ms(a);

    return (a->slots.heard_ms == 0 || a->view.now_ms > a->slots.heard_ms + kept_ms) && status->slots_nr > 0 &&
           !slots_promised(status, self);
}

static bool has_superseded_copy(const struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct pg_facts *pg = a->view.pg;

    return a->dynconf.use_slots &&
           ANY_OF(s->slots, s->slots_nr, recorded,
                  ANY_OF(pg->slots, pg->slots_nr, slot, slot_superseded(slot, recorded)) &&
                      json_object_get(a->dynconf.slots, recorded->name) != NULL);
}

/* Told to PostgreSQL's port: the declared slots, since a standby takes its copies over before it starts; and whom
 * consumers shall not get ahead of. */
static void tell(struct agent *a, const char *const *awaited, unsigned awaited_nr)
{
    struct agent_slots *slots = &a->slots;
    struct wants wants; /* large, and rarely needed: not filled with zeros */
    char names[AWAITED_LEN];
    const char *extended[MEMBERS_MAX + 1] = {SLOT_BARRIER};
    size_t len = 0;

    /* A synchronised copy can be dropped only after the promotion, when a consumer may have it already. Until then,
     * consumers wait for the barrier, so they receive nothing. A promotion names it even if it could not be created. */
    if (has_superseded_copy(a) && (has_slot(a, SLOT_BARRIER) || a->view.lock.ours)) {
        memcpy(extended + 1, awaited, awaited_nr * sizeof(*awaited));
        awaited = extended;
        awaited_nr++;
    }
    names[0] = '\0';
    for (unsigned i = 0; i < awaited_nr && len + NAME_LEN + 2 < sizeof(names); i++)
        len += (size_t)snprintf(names + len, sizeof(names) - len, "%s%s", i > 0 ? ", " : "", awaited[i]);
    if (slots->told_version == a->settings.version && strcmp(slots->told_awaited, names) == 0)
        return;
    if (strcmp(slots->told_awaited, names) != 0 && agent_holds(a))
        log_info(a->cfg.log, "consumers of replication slots wait for these standbys: %s",
                 awaited_nr > 0 ? names : "none");
    slots->told_version = a->settings.version;
    memcpy(slots->told_awaited, names, len + 1);
    wants.nr = 0;
    if (a->dynconf.use_slots && !a->view.config.nofailover)
        want_declared(a, &wants);
    for (unsigned i = 0; i < awaited_nr; i++) {
        struct slot_want *want = add(a, &wants, awaited[i]);

        if (want != NULL)
            want->awaited = true;
    }
    a->cfg.postgres.want_slots(a->cfg.postgres.ctx, wants.slots, wants.nr);
}

/* Who is not the primary yet opens, if it ever does, with the list that the replicated state relies on. Until it has the
 * lock it names only slots that it has, for the reason given at keep_barrier(). */
static void tell_recorded(struct agent *a, const char *self)
{
    const struct state_status *status = &dcs_state(a->cfg.dcs)->status;
    const char *awaited[MEMBERS_MAX];
    unsigned nr = 0;

    for (unsigned i = 1; i < status->slots_nr && nr < MEMBERS_MAX; i++) {
        const char *name = status->slots[i].name;

        if (status->slots[i].generation == SLOT_AWAITED && strcmp(name, self) != 0 && (a->view.lock.ours || has_slot(a, name)))
            awaited[nr++] = name;
    }
    tell(a, awaited, nr);
}

static bool sync_turned_off(const struct agent *a)
{
    static const char name[] = "sync_replication_slots";
    const json_t *value = json_object_get(json_object_get(a->config->postgresql.settings, "parameters"), name);
    bool on = true;

    if (value == NULL || json_is_null(value))
        value = json_object_get(json_object_get(a->dynconf.postgresql, "parameters"), name);
    return value != NULL && value_parse_bool(value, &on) && !on;
}

static bool has_synced_copy(const struct agent *a)
{
    const struct pg_facts *pg = a->view.pg;

    return pg->run == PG_RUN_UP && pg->recovery &&
           ANY_OF(pg->slots, pg->slots_nr, slot,
                  slot->synced && !slot->temporary && !slot_ignored(a->dynconf.ignore_slots, slot));
}

/* Copies come from the primary: an upstream standby may have none. */
static void tell_route(struct agent *a)
{
    const struct ha_view *v = &a->view;
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    struct slot_route route = {.relay = ha_view_declares_logical_slot(&a->view) && slots_relays_feedback(v)};
    struct pg_upstream upstream;

    route.sync_stuck = a->slots.memory.sync_stuck;
    route.no_sync = sync_turned_off(a) || route.sync_stuck ||
                    (ha_upstream(v, &upstream) && upstream.name[0] != 0 && strcmp(upstream.name, v->lock.holder) != 0);
    route.synced = !route.no_sync && !v->config.nostream && !v->lock.ours && has_synced_copy(a);
    if (holder != NULL && !slots_behind_nostream(v)) {
        route.primary = holder->address;
        route.replayed_lsn = a->slots.memory.epoch == v->lock.epoch ? a->slots.plan.replayed_lsn : 0;
    }
    a->cfg.postgres.want_slot_route(a->cfg.postgres.ctx, &route);
}

/* ---- the holder ---- */

static void say_over(struct agent *a)
{
    const struct slots_plan *plan = &a->slots.plan;
    unsigned long long mb = plan->over_bytes >> 20;
    char which[NAME_LEN + 16];

    if (plan->alarm == SLOTS_QUIET) {
        a->slots.over = (struct log_once){0};
        return;
    }
    snprintf(which, sizeof(which), "%s %d", plan->over, (int)plan->alarm);
    if (!log_changed(&a->slots.over, a->view.now_ms, OVER_AGAIN_MS, which))
        return;
    if (plan->alarm == SLOTS_LOSING)
        log_error(a->cfg.log,
                  "replication slot %s will be lost at the next checkpoint: it keeps %llu MB of WAL, more than "
                  "max_slot_wal_keep_size; start its consumer now, or raise that limit",
                  plan->over, mb);
    else if (plan->alarm == SLOTS_OVER)
        log_warning(a->cfg.log,
                    "replication slot %s keeps %llu MB of WAL, more than its keep_max: start its consumer, or %s, "
                    "before the disk is full",
                    plan->over, mb,
                    member_flag(json_object_get(a->dynconf.slots, plan->over), "automatic") ? "drop the slot"
                                                                                            : "remove the slot from `slots`");
    else
        log_warning(a->cfg.log,
                    "replication slot %s keeps %llu MB of WAL, more than max_wal_size: its consumer has stopped or is "
                    "too slow; check it before its WAL is removed or the disk is full",
                    plan->over, mb);
}

/* All of them in one line: it comes once, and again when another one is among them. */
static void say_mismatches(struct agent *a)
{
    const struct slots_plan *plan = &a->slots.plan;
    char names[REASON_LEN] = "";
    size_t len = 0;

    for (unsigned i = 0; i < plan->slots_nr && len + NAME_LEN + 2 < sizeof(names); i++) {
        if (plan->slots[i].condition == SLOT_MISMATCH)
            len += (size_t)snprintf(names + len, sizeof(names) - len, "%s%s", len > 0 ? ", " : "", plan->slots[i].name);
    }
    if (log_changed(&a->slots.mismatch, a->view.now_ms, 0, names) && len > 0)
        log_warning(a->cfg.log, "replication slot %s: %s", names, slot_condition_text(SLOT_MISMATCH));
}

/* Nobody knows whose they are: another tool's, or those of members that are gone, when the data was Patroni's. */
static void say_undeclared(struct agent *a)
{
    struct agent_slots *slots = &a->slots;
    const char *names = slots->plan.undeclared;

    if (strcmp(slots->undeclared, names) != 0) {
        memcpy(slots->undeclared, names, sizeof(slots->undeclared));
        slots->undeclared_ms = a->view.now_ms;
    }
    if (names[0] == '\0' || a->view.now_ms < slots->undeclared_ms + UNDECLARED_MS ||
        !log_changed(&slots->undeclared_said, a->view.now_ms, 0, names))
        return;
    log_warning(a->cfg.log,
                "replication slot %s has no consumer and keeps WAL until the disk is full. If it is not needed any "
                "more: SELECT pg_catalog.pg_drop_replication_slot(s) FROM pg_catalog.unnest('{%s}'::pg_catalog.text[]) "
                "s; else list it in `slots`, or name it in `ignore_slots`",
                names, names);
}

/* `primary`: the status of the lock holder, NULL none. */
static void hear_undeclared(struct agent *a, const struct member_status *primary, const char *self)
{
    if (a->view.raft.ready)
        undeclared_see_record(&a->slots.watch, dcs_state(a->cfg.dcs), self, a->dynconf.slots);
    if (primary != NULL)
        undeclared_see_primary(&a->slots.watch, primary, primary == &a->status);
    if (undeclared_forget(&a->slots.watch, primary, a->dynconf.ignore_slots, a->view.now_ms))
        text_replace(&a->status.lost_slots, undeclared_lost_text(&a->slots.watch));
}

/* Runs with each plan. The next status carries what it sets. */
static void watch_undeclared(struct agent *a)
{
    struct undeclared_watch *w = &a->slots.watch;
    unsigned lost_nr = undeclared_see_own(w, a->view.pg, a->view.now_ms);

    text_replace(&a->status.ignored_slots, undeclared_ignored_text(a->view.pg, a->dynconf.ignore_slots));
    if (lost_nr > 0)
        text_replace(&a->status.lost_slots, undeclared_lost_text(w));
    for (unsigned i = w->lost_nr - lost_nr; i < w->lost_nr; i++) {
        log_warning(a->cfg.log,
                    "replication slot %s was not permanent, and this primary does not have it: its consumer misses "
                    "changes, and must be resynchronized",
                    w->lost[i].name);
    }
}

/* For member_status.unsynced_slots. */
static char *unsynced_text(const struct pg_facts *pg)
{
    json_auto_t *names = pg->server_version >= PG_SYNCS_SLOTS && !pg->recovery ? json_object() : NULL;

    EACH_OF(pg->slots, pg->slots_nr, slot) {
        json_add_true(names, slot->name, names != NULL && slot->logical && slot->generation != 0 && !slot->failover);
    }
    return json_object_size(names) > 0 ? json_dumps(names, JSON_COMPACT) : NULL;
}

static bool commits_wait_for(const struct agent *a, const char *member)
{
    const struct pg_facts *pg = a->view.pg;

    return sync_lists(&dcs_state(a->cfg.dcs)->sync, member) ||
           ANY_OF(pg->senders, pg->senders_nr, sender,
                  sender_is_awaited(sender) && strcmp(sender->application_name, member) == 0);
}

/* slots_await() lets a stalled standby go, and leaves it to the commit module to hold consumers back. But
 * manage_synchronized_standby_slots must also hold without that module, as after a migration. So a standby stays in the
 * list for as long as commits wait for it. The record does not rely on that. */
static void await_synchronous(const struct agent *a, struct awaited_plan *plan)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    char name[NAME_LEN];

    EACH_OF(s->members, s->members_nr, m) {
        const struct pg_slot *slot;

        slot_name(m->name, name);
        slot = FIND_NAMED(a->view.pg->slots, a->view.pg->slots_nr, name);
        if (slot != NULL && !slot->logical && commits_wait_for(a, m->name) && plan->wait_nr < MEMBERS_MAX &&
            !names_contain(plan->wait, plan->wait_nr, name))
            plan->wait[plan->wait_nr++] = slot->name;
    }
}

static void await(struct agent *a, const struct wants *wants, const char *self)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    struct awaited_plan awaited = {.propose = false};
    struct awaited_view view = {.pg = a->view.pg,
                                .wanted = wants->slots,
                                .wanted_nr = wants->nr,
                                .recorded = &s->status,
                                .self = self,
                                .settled = status_settled(a),
                                .now_ms = a->view.now_ms};

    if (a->view.pg->server_version >= PG_SYNCS_SLOTS) {
        view.managed =
            a->dynconf.manages_awaited_slots || ANY_OF(wants->slots, wants->nr, want, want->declared && want->logical);
        slots_await(&view, &a->slots.awaited, &awaited);
        if (a->dynconf.manages_awaited_slots)
            await_synchronous(a, &awaited);
    }
    tell(a, awaited.wait, awaited.wait_nr);
    if (!a->slots.plan.renewing)
        agent_run_status(a, &awaited, view.managed);
}

static void change(struct agent *a, const struct slot_step *steps, unsigned n)
{
    static const char *const events[] = {[SLOT_CREATE] = "slot.create",
                                         [SLOT_DROP] = "slot.drop",
                                         [SLOT_ADVANCE] = "slot.advance",
                                         [SLOT_NOTE] = "slot.note",
                                         [SLOT_SYNC] = "slot.sync",
                                         [SLOT_CLEAR_XMIN] = "slot.clear_xmin"};

    for (unsigned i = 0; i < n; i++)
        trace_event(a->cfg.trace, events[steps[i].action],
                    "\"slot\":\"%s\",\"lsn\":%" PRIu64 ",\"generation\":%" PRIu64, steps[i].name, steps[i].lsn,
                    steps[i].generation);
    if (n > 0)
        a->cfg.postgres.change_slots(a->cfg.postgres.ctx, steps, n);
}

/* Only a checkpoint removes the WAL. It is requested at the first answer of the server that shows the slot gone. */
static void free_given_up(struct agent *a)
{
    const struct slots_plan *plan = &a->slots.plan;
    bool giving_up = plan->given_up[0] != '\0' || plan->frees_wal;

    if (plan->given_up[0] != '\0' && !a->slots.giving_up) {
        log_warning(a->cfg.log,
                    "giving up replication slot %s: its member does not use it, and it keeps %" PRIu64
                    " MB of WAL. That member may need a new base backup; `pgquorum doctor` says why it does not stream",
                    plan->given_up, plan->given_up_bytes >> 20);
        trace_event(a->cfg.trace, "slot.give_up", "\"slot\":\"%s\",\"bytes\":%" PRIu64, plan->given_up,
                    plan->given_up_bytes);
    }
    if (!giving_up && a->slots.giving_up)
        a->cfg.postgres.want_checkpoint(a->cfg.postgres.ctx);
    a->slots.giving_up = giving_up;
}

static void view_losses(struct agent *a, const char *self, const char *holder, struct slots_view *view)
{
    view->newcomer = !a->view.raft.joined && strcmp(self, holder) != 0;
    view->dropped = own_slot_dropped(a, self) && strcmp(self, holder) != 0;
}

/* The next grant erases the facts of a release. A candidate releases the lock with its position too, and that says
 * nothing about consumers. */
static void observe_release(struct agent *a, const char *holder)
{
    const struct ha_view *v = &a->view;
    struct ha_peer self;

    if (v->lock.phase == LOCK_HELD && !v->lock.ours) {
        a->slots.has_all_wal = false;
    } else if (v->lock.phase == LOCK_FREE && status_is_from(dcs_state(a->cfg.dcs), holder)) {
        candidate_self(v, &self);
        a->slots.has_all_wal = eligibility_has_released_wal(v, &self);
    }
}

static struct slots_promotion view_promotion(const struct agent *a, const char *self)
{
    const struct state *s = dcs_state(a->cfg.dcs);

    if (a->slots.has_all_wal || status_is_from(s, self))
        return (struct slots_promotion){0};
    return (struct slots_promotion){.lsn = s->lock.grant_lsn,
                                    .former = a->slots.heard_epoch + 1 == s->lock.epoch ? &a->slots.primary : NULL,
                                    .promised = a->grant.promised_epoch == s->lock.epoch && a->grant.promised_lsn != 0};
}

static void view_automatic(const struct agent *a, struct slots_view *view)
{
    const struct dynconf *d = &a->dynconf;
    char why_not[REASON_LEN];

    view->keeps_automatic = d->slots_automatic && automatic_possible(d) && a->view.pg->holds_all;
    view->adds_automatic = view->holder && view->keeps_automatic && !view->paused && view->recorded_nr < SLOTS_MAX &&
                           json_object_size(d->slots) < SLOTS_MAX &&
                           dcs_supports(a->cfg.dcs, COMMAND_SLOT_AUTOMATIC, why_not);
    view->restart_stops_commits = slots_restart_stops_commits(&a->view);
    view->automatic_turn = automatic_turn(&a->view, a->slots.automatic_restart_ms);
}

static void add_lost(json_t *names, const struct member_status *status)
{
    json_auto_t *lost = status != NULL ? json_from_text(status->lost_slots) : NULL;

    if (lost != NULL)
        (void)json_object_update(names, lost);
}

/* For slots_view.lost_undeclared. Only the member whose promotion has lost a slot knows of that. */
static json_t *lost_undeclared(const struct agent *a, const struct dcs_peer *peers, unsigned peers_nr)
{
    json_t *names = json_object();

    add_lost(names, &a->status);
    EACH_OF(peers, peers_nr, peer) {
        add_lost(names, peer->status);
    }
    return names;
}

bool agent_run_slots(struct agent *a)
{
    const struct ha_view *v = &a->view;
    const struct state *s = dcs_state(a->cfg.dcs);
    bool holder = agent_holds(a) && v->lease.valid && !v->pg->recovery;
    struct dcs_peer peers[MEMBERS_MAX];
    struct wants wants;
    struct slots_view view = {.pg = v->pg,
                              .holder = holder,
                              .paused = a->dynconf.pause || a->dynconf.keep_slots ||
                                        v->rejoin.phase == REJOIN_UNVERIFIED, /* a demotion may be taken back */
                              .epoch = v->lock.epoch,
                              .granted_index = s->lock.granted_index,
                              .now_ms = v->now_ms,
                              .wall_us = v->wall_us,
                              .status = &s->status,
                              .unsettled = !status_settled(a),
                              .timeline_top = s->lock.timeline_top,
                              .logical = v->pg->wal_logical,
                              .upgraded = state_holder_upgraded(s),
                              .protect_disk = a->dynconf.member_slots_protect_disk,
                              .reserve_released = a->status.reserve.phase != RESERVE_KEPT,
                              .wal_disk = a->status.volumes[VOLUME_WAL],
                              .ignore = a->dynconf.ignore_slots,
                              .elsewhere = a->dynconf.slots_elsewhere,
                              .recorded = s->slots,
                              .recorded_nr = s->slots_nr,
                              .next_generation = s->index > GENERATION_MIN ? s->index : GENERATION_MIN};
    const struct member_status *primary;
    const struct dcs_peer *upstream = NULL;
    json_auto_t *lost = NULL;
    unsigned peers_nr;
    char self[NAME_LEN], last[NAME_LEN], upstream_slot[NAME_LEN];

    if (v->pg->order == PG_ORDER_CLONE || v->pg->order == PG_ORDER_REWIND) /* either removes the copies */
        a->slots.automatic_restart_ms = 0;
    if (holder && v->pg->lent) /* the standbys must not take the former version's slots for the new one's */
        a->slots.plan.slots_nr = 0;
    slot_name(v->name, self);
    peers_nr = dcs_peers(a->cfg.dcs, peers, MEMBERS_MAX);
    primary = hear_primary(a, peers, peers_nr);
    hear_undeclared(a, holder && !a->slots.watch.was_standby ? &a->status : primary, self);
    if (v->raft.ready && !(v->pg->run == PG_RUN_UP && v->pg->query_ms != 0 && !v->pg->recovery)) /* an open one: await() */
        tell_recorded(a, self);
    if (v->raft.ready)
        tell_route(a);
    slot_name(s->lock.holder, last);
    observe_release(a, last);
    if (v->raft.ready && v->pg->run == PG_RUN_UP && v->pg->recovery && v->pg->files_ms > v->pg->query_ms) {
        view_losses(a, self, last, &view);
        slots_unseen(&view, &a->slots.memory);
    }
    if (holder && pg_is_open(v->pg) && v->pg->order != PG_ORDER_NONE && !a->slots.memory.standby)
        slots_update_positions(v->pg, &a->slots.plan);
    if (!v->raft.ready || !v->cluster.initialized || v->pg->run != PG_RUN_UP || v->pg->query_ms == 0 || v->pg->query_failing ||
        v->pg->order != PG_ORDER_NONE || v->pg->query_ms == a->slots.planned_ms || (!holder && !v->pg->recovery))
        return false;
    a->slots.planned_ms = v->pg->query_ms;
    if (a->slots.since_ms == 0 || a->slots.since_epoch != v->lock.epoch) { /* nobody is blamed for an earlier silence */
        a->slots.since_ms = v->now_ms;
        a->slots.since_epoch = v->lock.epoch;
        a->slots.told_version = 0; /* an adopted primary keeps its synchronized_standby_slots until it is told */
        if (a->slots.heard_epoch != v->lock.epoch && v->now_ms > a->slots.heard_ms + a->dynconf.ttl_ms + FRESH_MS)
            a->slots.heard_epoch = 0; /* that primary went on for long after its last word here */
    }
    wants.nr = 0;
    if (a->dynconf.use_slots)
        want_members(a, peers, peers_nr, !holder && v->config.nofailover, &wants);
    if (a->dynconf.use_slots && (holder || !v->config.nofailover))
        want_declared(a, &wants);
    view.self = self;
    view.superseded = has_superseded_copy(a);
    view.sync_off = sync_turned_off(a);
    view.nostream = slots_behind_nostream(v);
    view.behind = slots_behind(&s->status, self, last);
    view_losses(a, self, last, &view);
    view.promotion = view_promotion(a, self);
    view_automatic(a, &view);
    if (holder && ha_view_declares_logical_slot(&a->view)) {
        view.inherited = declared_are_inherited(s, v->pg);
        view.lost_undeclared = lost = lost_undeclared(a, peers, peers_nr);
    }
    view.wanted = wants.slots;
    view.wanted_nr = wants.nr;
    if (!holder && v->lock.epoch != 0 && a->slots.heard_epoch == v->lock.epoch)
        view.primary = &a->slots.primary;
    else if (!holder && a->slots.heard_epoch != 0)
        view.former = &a->slots.primary;
    if (view.primary != NULL && a->executed.upstream[0] != 0 && strcmp(a->executed.upstream, v->lock.holder) != 0)
        upstream = peer_named(a, peers, peers_nr, a->executed.upstream);
    if (upstream != NULL) {
        slot_name(a->executed.upstream, upstream_slot);
        view.upstream = upstream->status;
        view.upstream_slot = upstream_slot;
    }
    slots_plan(&view, &a->slots.memory, &a->slots.plan);
    a->slots.planned_version = a->settings.version;
    a->cfg.postgres.want_feedback(a->cfg.postgres.ctx, !a->slots.plan.uncovered);
    change(a, a->slots.plan.steps, a->slots.plan.steps_nr);
    free_given_up(a);
    watch_undeclared(a);
    stopped_see(&a->slots.stopped, v->pg);
    text_replace(&a->status.unsynced_slots, unsynced_text(v->pg));
    if (holder) {
        if (a->slots.plan.record)
            propose_generation(a);
        give_turn(a, peers, peers_nr);
        say_over(a);
        say_mismatches(a);
        say_undeclared(a);
        await(a, &wants, self);
    } else {
        a->slots.turn[0] = 0;
    }
    return !holder && has_turn(a, primary);
}

const struct stopped_watch *agent_stopped_slots(const struct agent *a)
{
    return &a->slots.stopped;
}

uint64_t agent_slots_age_ms(const struct agent *a)
{
    return agent_now(a) - a->slots.planned_ms;
}

void agent_slots_reload(struct agent *a)
{
    a->slots.told_version = 0; /* tags or automatic declarations may have changed */
}

static bool slots_moved(const struct slots_plan *plan, const struct member_status *before)
{
    for (unsigned i = 0; i < plan->slots_nr; i++) {
        const struct slot_status *slot = &plan->slots[i], *was = member_status_slot(before, slot->name);

        if (slot->logical && (was == NULL || was->confirmed_lsn != slot->confirmed_lsn))
            return true;
    }
    return false;
}

bool agent_tell_slots(const struct agent *a, struct member_status *to)
{
    const struct slots_plan *plan = &a->slots.plan;
    struct slot_status *slots = NULL;
    bool moved;

    if (plan->slots_nr > 0) {
        slots = malloc(plan->slots_nr * sizeof(*slots));
        if (slots == NULL)
            return false; /* the earlier ones stay */
        memcpy(slots, plan->slots, plan->slots_nr * sizeof(*slots));
    }
    moved = to->role == ROLE_PRIMARY && slots_moved(plan, to);
    free(to->slots);
    to->slots = slots;
    to->slots_nr = plan->slots_nr;
    to->slots_version = a->slots.planned_version;
    to->slots_read_ms = plan->read_ms;
    to->slots_restart = a->slots.restart;
    memcpy(to->slots_turn, a->slots.turn, sizeof(to->slots_turn));
    return moved;
}
