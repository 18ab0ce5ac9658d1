/* Checks and applies the steps of a restore or major upgrade in the replicated state. state_transition.h explains the
 * phases and terms. state_lock.c and state_records.c enforce the result: neither a barred member nor data below the
 * floor timeline may lead. */

#include "state_private.h"

#include "pgquorum/base/array.h"
#include "pgquorum/raft/state.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

bool transition_bars(const struct state_transition *t, const char *name)
{
    return names_contain(t->barred, t->barred_nr, name);
}

bool transition_sets_aside(const struct state_transition *t, const char *name)
{
    if (t->phase == TRANSITION_PREPARING)
        return !t->beside && strcmp(t->worker, name) == 0;
    if (t->phase == TRANSITION_UNDONE)
        return strcmp(t->keeper, name) == 0;
    return t->phase == TRANSITION_TRIAL && strcmp(t->keeper, name) == 0 && strcmp(t->worker, name) != 0;
}

bool state_holder_deposed(const struct state *s)
{
    return s->lock.phase != LOCK_FREE &&
           (s->lock.granted_index < s->transition.switched || transition_bars(&s->transition, s->lock.holder));
}

bool state_converting(const struct state *s)
{
    return s->transition.phase == TRANSITION_CONVERTING && s->lock.phase == LOCK_HELD &&
           s->lock.epoch == s->transition.upgrade.epoch;
}

bool state_holder_upgraded(const struct state *s)
{
    return s->lock.phase != LOCK_FREE && s->lock.granted_index < s->transition.upgrade.committed;
}

bool state_transition_valid(const struct state *s)
{
    const struct state_transition *t = &s->transition;

    return t->version <= s->index && t->switched <= t->version && t->floor <= s->lock.timeline_top &&
           t->upgrade.committed <= t->version &&
           (t->phase == TRANSITION_NONE || (t->procedure != 0 && t->worker[0] != '\0'));
}

static void end(struct state_transition *t)
{
    t->phase = TRANSITION_NONE;
    t->keeper[0] = '\0';
}

/* ---- the bar ---- */

static void remove_name(char names[][NAME_LEN], unsigned *n, const char *name)
{
    for (unsigned i = 0; i < *n; i++) {
        if (strcmp(names[i], name) != 0)
            continue;
        memmove(names[i], names[i + 1], (--*n - i) * NAME_LEN);
        memset(names[*n], 0, NAME_LEN);
        return;
    }
}

/* Bars a member from leading. The list holds names, so that a bar outlasts a removal or the loss of a Raft directory.
 * If the list is full, the name of a former member is dropped. */
static void bar(struct state *s, const char *name)
{
    struct state_transition *t = &s->transition;

    remove_name(t->barred, &t->barred_nr, name);
    for (unsigned i = 0; i < MEMBERS_MAX && t->barred_nr == MEMBERS_MAX; i++) {
        if (state_find_member(s, t->barred[i]) == NULL)
            remove_name(t->barred, &t->barred_nr, t->barred[i]);
    }
    if (t->barred_nr < MEMBERS_MAX) /* else the name is no member's itself */
        snprintf(t->barred[t->barred_nr++], NAME_LEN, "%s", name);
}

/* Lifts a member's bar at its own request. Only the member itself knows that no job will write to its data directory
 * any more. */
unsigned state_rule_caught_up(struct state *s, struct command *c, struct state_result *ret)
{
    struct state_transition *t = &s->transition;

    if (c->caught_up.expected_version != t->version || transition_sets_aside(t, c->caught_up.name))
        return state_reject(ret, "a restore or upgrade uses %s, or has changed meanwhile", c->caught_up.name);
    if (t->phase == TRANSITION_UNDONE) /* the old version has a second copy */
        end(t);
    remove_name(t->barred, &t->barred_nr, c->caught_up.name);
    t->version = ret->index;
    return STATE_PROCEDURES;
}

/* ---- which changes are allowed ---- */

static const char *begin_refusal(const struct state *s, const struct transition_change *change)
{
    const struct state_member *worker = state_find_member(s, change->worker);
    bool leads = s->lock.phase != LOCK_FREE && strcmp(s->lock.holder, change->worker) == 0;

    if (s->transition.phase != TRANSITION_NONE)
        return "another restore or upgrade has not ended";
    if (worker == NULL || worker->role == MEMBER_WITNESS)
        return "the member that is to make the copy has no database";
    if (change->action == TRANSITION_BEGIN && (leads || state_sync_has(s, change->worker)))
        return "the member that is to make the copy leads, or is in the synchronous set";
    return NULL;
}

static bool is_standby(const struct state *s, const char *name)
{
    const struct state_member *m = state_find_member(s, name);

    return m != NULL && m->role != MEMBER_WITNESS && strcmp(name, s->lock.holder) != 0 &&
           !transition_bars(&s->transition, name);
}

static const char *partners_refusal(const struct state *s, const struct transition_change *change)
{
    const char *keeper = change->keeper, *standby = change->standby;

    if ((keeper[0] != '\0' && (!is_standby(s, keeper) || strcmp(keeper, standby) == 0)) ||
        (standby[0] != '\0' && !is_standby(s, standby)))
        return "the old and the new version each need a standby of their own that may lead";
    return NULL;
}

static const char *convert_refusal(const struct state *s, const struct transition_change *change)
{
    if (s->transition.phase != TRANSITION_NONE)
        return "another restore or upgrade has not ended";
    if (s->lock.phase != LOCK_HELD || s->lock.epoch != change->epoch || state_holder_deposed(s) ||
        state_promotion_pending(s) || s->lock.unenforced || state_find_member(s, s->lock.holder) == NULL)
        return "the primary has changed";
    if (change->config_version != s->config.version) /* it may have begun a pause */
        return "the configuration has changed";
    return partners_refusal(s, change);
}

/* An upgrade is committed only in the epoch that began it, and with the promised keeper and standby (S49). */
static const char *commit_refusal(const struct state *s, const struct transition_change *change)
{
    const struct state_transition *t = &s->transition;

    if (!state_converting(s) || state_find_member(s, t->worker) == NULL)
        return "the conversion has ended, or its member has lost the lock";
    if (strcmp(change->keeper, t->keeper) != 0 || (t->upgrade.needs_standby && change->standby[0] == '\0'))
        return "the standby for the old or for the new version is not ready";
    if (change->system_id == 0 || change->system_id == s->cluster.system_id || change->to <= change->from)
        return "the system identifier or the version is not new";
    return partners_refusal(s, change);
}

bool state_promotion_pending(const struct state *s)
{
    return s->lock.phase != LOCK_FREE && s->lock.timeline_ours && s->lock.timeline_top > s->lock.timeline;
}

bool state_reservation_stands(const struct state *s)
{
    uint32_t reserved = s->transition.reserved;

    return reserved != 0 && reserved == s->lock.timeline_top && reserved > s->lock.timeline;
}

bool state_may_inherit(const struct state *s, const char *name)
{
    const struct state_member *m = state_find_member(s, name);

    return s->failsafe.ids_nr == 0 || (m != NULL && state_failsafe_has(s, m->node_id));
}

static const char *switch_refusal(const struct state *s, enum transition_phase from)
{
    const struct state_transition *t = &s->transition;

    if (t->phase != from || (from == TRANSITION_TRIAL && t->keeper[0] == '\0'))
        return "there is no data to switch to";
    if (!state_may_inherit(s, from == TRANSITION_TRIAL ? t->keeper : t->worker))
        return "the failsafe record would deny that member the lock";
    if (t->upgrading) /* nobody else takes timelines of the old version */
        return t->reserved != 0 ? NULL : "no timeline is reserved";
    return state_reservation_stands(s) ? NULL : "a promotion has taken a newer timeline";
}

/* A rollback is canceled only while the lock is free, and has not been granted since that decision. Such a grant
 * may have led to commits that the operator was not asked about (S57). */
static const char *redo_refusal(const struct state *s, const struct transition_change *change)
{
    if (s->transition.phase != TRANSITION_UNDONE || !state_may_inherit(s, s->transition.keeper))
        return "no member that may lead keeps the new version";
    return s->lock.phase != LOCK_FREE || s->lock.epoch != change->epoch ? "the lock was granted meanwhile" : NULL;
}

const char *state_transition_refusal(const struct state *s, const struct state_procedure *next,
                                     const struct transition_change *change)
{
    const struct state_transition *t = &s->transition;
    bool owner = t->phase != TRANSITION_NONE && next->id == t->procedure;
    bool ends = next->state != PROCEDURE_RUNNING && next->state != PROCEDURE_PARKED;
    bool switched = t->phase == TRANSITION_TRIAL || t->phase == TRANSITION_UNDONE;

    if (change->action >= TRANSITION_RESERVE && change->action != TRANSITION_CONVERT && !owner)
        return "the procedure has not begun a restore or upgrade";
    switch (change->action) {
    case TRANSITION_KEEP:
        return owner && ends && t->phase == TRANSITION_TRIAL ? "it must be finished or undone" : NULL;
    case TRANSITION_BEGIN:
    case TRANSITION_BEGIN_FORCED:
    case TRANSITION_BEGIN_BESIDE:
        return next->id == 0 || ends ? "only a procedure in progress begins a restore" : begin_refusal(s, change);
    case TRANSITION_RESERVE:
        if (t->upgrading) {
            return t->phase != TRANSITION_TRIAL || change->timeline <= t->upgrade.other_timeline_top
                       ? "the timeline ID is taken"
                       : NULL;
        }
        if (state_promotion_pending(s))
            return "a promotion is under way";
        if (t->phase == TRANSITION_TRIAL && t->heir[0] != '\0' && strcmp(t->keeper, t->worker) == 0)
            return "it is not known yet which directory has the former data";
        return change->timeline <= s->lock.timeline_top ? "the timeline ID is taken" : NULL;
    case TRANSITION_SWITCH:
        return ends ? "a switch does not end its procedure" : switch_refusal(s, TRANSITION_PREPARING);
    case TRANSITION_UNDO:
        return switch_refusal(s, TRANSITION_TRIAL);
    case TRANSITION_FINISH:
        return !switched ? "the restore has not switched" : NULL;
    case TRANSITION_RETURN:
        return switched || t->reserved != 0 ? "the data of the member that has made the copy is not a standby's" : NULL;
    case TRANSITION_CONVERT:
        return next->id == 0 || ends ? "only a procedure in progress begins an upgrade" : convert_refusal(s, change);
    case TRANSITION_COMMIT:
        return ends ? "a commit does not end its procedure" : commit_refusal(s, change);
    case TRANSITION_REDO:
        return ends ? "a redo does not end its procedure" : redo_refusal(s, change);
    }
    return "unknown action";
}

/* ---- the changes ---- */

/* Removes a member from the synchronous set. The quorum is kept as far as possible, so that no group of standbys
 * becomes sufficient for a promotion that was not before. */
static void leave_sync(struct state *s, uint64_t index, const char *name)
{
    s->sync_before_epoch = 0; /* that set may name it, and must not come back */
    if (!state_sync_has(s, name))
        return;
    if (strcmp(s->sync.primary, name) == 0)
        memset(s->sync.primary, 0, NAME_LEN);
    remove_name(s->sync.standbys, &s->sync.standbys_nr, name);
    if (s->sync.quorum > s->sync.standbys_nr)
        s->sync.quorum = s->sync.standbys_nr;
    s->sync.version = index;
}

static void begin(struct state *s, uint64_t index, uint64_t procedure, const struct transition_change *change)
{
    struct state_transition *t = &s->transition;

    t->procedure = procedure;
    t->phase = TRANSITION_PREPARING;
    t->upgrading = false;
    memcpy(t->worker, change->worker, NAME_LEN);
    t->beside = change->action == TRANSITION_BEGIN_BESIDE;
    t->returned = false;
    if (t->beside)
        return;
    if (strcmp(t->heir, t->worker) == 0) /* any other heir still has the only data that counts */
        t->heir[0] = '\0';
    bar(s, t->worker);
    leave_sync(s, index, t->worker);
}

static const char *replaced_text(const struct state_transition *t)
{
    return t->upgrading ? "a major upgrade was rolled back" : "a restore has replaced the data";
}

/* Starts a new generation of each recorded slot, because its consumer's position refers to the discarded data. The next
 * primary records where the new generation begins. */
static void void_slots(struct state *s, uint64_t index, uint64_t wall_us)
{
    for (struct state_slot *slot = s->slots; slot < s->slots + s->slots_nr; slot++) {
        if (slot->lsn != 0) {
            slot->previous = slot->generation;
            slot->lost_lsn = slot->lsn;
            slot->gaps++;
        }
        slot->generation = index > slot->generation ? index : slot->generation + 1;
        slot->lsn = 0;
        slot->wall_us = wall_us;
        snprintf(slot->reason, sizeof(slot->reason), "%s", replaced_text(&s->transition));
    }
}

/* Makes this member's data the only valid copy. The synchronous set, the WAL positions and a pending request are reset,
 * because they describe the discarded data. */
static void count_only(struct state *s, uint64_t index, const char *name, uint64_t wall_us)
{
    struct state_transition *t = &s->transition;

    remove_name(t->barred, &t->barred_nr, name);
    s->sync = (struct state_sync){.version = index, .active = s->sync.active};
    if (s->sync.active)
        memcpy(s->sync.primary, name, NAME_LEN);
    s->sync_before_epoch = 0;
    state_accept_one_disk(s);
    s->status = (struct state_status){0};
    void_slots(s, index, wall_us);
    if (s->request.id != 0)
        state_end_request(s, "%s", replaced_text(t));
}

static void raise_floor(struct state *s, uint64_t index, const char *heir, uint64_t wall_us)
{
    struct state_transition *t = &s->transition;

    assert(t->reserved > t->floor && t->reserved == s->lock.timeline_top);
    t->floor = t->reserved;
    t->switched = index;
    memcpy(t->heir, heir, NAME_LEN);
    t->heir_beside = t->beside && strcmp(heir, t->worker) == 0 ? t->procedure : 0;
    while (s->history_nr > 0 && s->history[s->history_nr - 1].timeline >= t->parent)
        s->history_nr--;
    count_only(s, index, heir, wall_us);
}

/* Switches the cluster to the restored data. The last lock holder becomes the keeper, since it has every acknowledged
 * commit, unless its data was overwritten or already discarded. */
static void switch_over(struct state *s, uint64_t index, uint32_t parent, uint64_t wall_us)
{
    struct state_transition *t = &s->transition;

    if (!transition_bars(t, s->lock.holder) && s->lock.granted_index > t->switched)
        memcpy(t->keeper, s->lock.holder, NAME_LEN);
    t->phase = TRANSITION_TRIAL;
    t->parent = parent;
    raise_floor(s, index, t->worker, wall_us);
    if (t->keeper[0] != '\0' && transition_sets_aside(t, t->keeper))
        bar(s, t->keeper);
}

static void convert(struct state *s, uint64_t procedure, const struct transition_change *change)
{
    struct state_transition *t = &s->transition;

    t->procedure = procedure;
    t->phase = TRANSITION_CONVERTING;
    t->upgrading = true;
    t->beside = t->returned = false;
    memcpy(t->worker, s->lock.holder, NAME_LEN);
    memcpy(t->keeper, change->keeper, NAME_LEN);
    t->upgrade.epoch = change->epoch;
    t->upgrade.needs_standby = change->standby[0] != '\0';
}

/* Switches the cluster to the other major version, to which no recorded timeline or position applies. All database
 * members but `leader` and `standby` are barred, so that data of the version left behind never gets the lock (S49). */
static void change_version(struct state *s, uint64_t system_id, uint32_t major, const char *leader, const char *standby)
{
    struct state_upgrade *u = &s->transition.upgrade;

    u->other_system_id = s->cluster.system_id;
    u->other_major = u->major;
    u->other_timeline_top = s->lock.timeline_top;
    u->major = major;
    s->cluster.system_id = system_id;
    s->lock.timeline = s->lock.timeline_top = s->lock.grant_timeline = 1;
    s->lock.timeline_ours = false;
    s->lock.grant_lsn = s->lock.release_lsn = s->lock.release_timeline = 0;
    s->transition.floor_lsn = s->transition.floor = 0;
    s->history_nr = s->origins_nr = 0;
    s->status = (struct state_status){0};
    s->sync_before_epoch = 0;
    for (struct state_member *m = s->members; m < s->members + s->members_nr; m++) {
        m->led_timeline = 0;
        if (m->role != MEMBER_WITNESS && strcmp(m->name, leader) != 0 && strcmp(m->name, standby) != 0)
            bar(s, m->name);
    }
}

/* Commits a major upgrade. The converted standby has all of the primary's data, so it can be synchronous at once. */
static void commit(struct state *s, uint64_t index, const struct transition_change *change)
{
    struct state_transition *t = &s->transition;

    t->phase = TRANSITION_TRIAL;
    t->upgrade.committed = index;
    t->upgrade.major = change->from;
    memcpy(t->upgrade.bin_dir, change->bin_dir, URL_LEN);
    change_version(s, change->system_id, change->to, t->worker, change->standby);
    state_member_to_change(s, t->worker)->led_timeline = 1;
    s->sync = (struct state_sync){.version = index, .active = s->sync.active};
    if (!s->sync.active)
        return;
    memcpy(s->sync.primary, t->worker, NAME_LEN);
    memcpy(s->sync.standbys[0], change->standby, NAME_LEN);
    s->sync.standbys_nr = change->standby[0] != '\0';
}

static void undo(struct state *s, uint64_t index, const char *next_keeper, uint64_t wall_us)
{
    struct state_transition *t = &s->transition;

    if (t->upgrading) {
        change_version(s, t->upgrade.other_system_id, t->upgrade.other_major, t->keeper, "");
        s->lock.timeline_top = t->reserved;
    }
    raise_floor(s, index, t->keeper, wall_us);
    t->phase = t->upgrading && next_keeper[0] != '\0' ? TRANSITION_UNDONE : TRANSITION_NONE;
    memcpy(t->keeper, next_keeper, NAME_LEN);
}

/* Cancels the rollback of an upgrade: the keeper of the new version becomes the worker, and the member with the old
 * version becomes the keeper. No heir is named, because others may have more WAL; the leader is chosen as in a
 * failover. */
static void redo(struct state *s, uint64_t index, uint64_t wall_us)
{
    struct state_transition *t = &s->transition;
    uint32_t top = t->upgrade.other_timeline_top;

    t->phase = TRANSITION_TRIAL;
    t->switched = index;
    memcpy(t->worker, t->keeper, NAME_LEN);
    memcpy(t->keeper, t->heir[0] != '\0' ? t->heir : s->lock.holder, NAME_LEN); /* all others were barred */
    t->heir[0] = '\0';
    change_version(s, t->upgrade.other_system_id, t->upgrade.other_major, t->worker, "");
    s->lock.timeline_top = top;
    count_only(s, index, t->worker, wall_us);
}

unsigned state_transition_apply(struct state *s, uint64_t index, const struct state_procedure *next,
                                const struct transition_change *change)
{
    struct state_transition *t = &s->transition;
    bool ends = next->state != PROCEDURE_RUNNING && next->state != PROCEDURE_PARKED;

    assert(state_transition_refusal(s, next, change) == NULL);
    switch (change->action) {
    case TRANSITION_KEEP:
        if (!ends || next->id != t->procedure)
            return 0;
        break;
    case TRANSITION_BEGIN:
    case TRANSITION_BEGIN_FORCED:
    case TRANSITION_BEGIN_BESIDE:
        begin(s, index, next->id, change);
        break;
    case TRANSITION_RESERVE:
        if (t->upgrading) {
            t->upgrade.other_timeline_top = change->timeline;
        } else {
            s->lock.timeline_top = change->timeline;
            s->lock.timeline_ours = false;
        }
        break;
    case TRANSITION_SWITCH:
        switch_over(s, index, change->timeline, next->changed_us);
        break;
    case TRANSITION_UNDO:
        undo(s, index, change->keeper, next->changed_us);
        break;
    case TRANSITION_RETURN:
        t->returned = true;
        break;
    case TRANSITION_FINISH:
        break;
    case TRANSITION_CONVERT:
        convert(s, next->id, change);
        break;
    case TRANSITION_COMMIT:
        commit(s, index, change);
        break;
    case TRANSITION_REDO:
        redo(s, index, next->changed_us);
        break;
    }
    if (ends || change->action == TRANSITION_FINISH || change->action == TRANSITION_RETURN)
        end(t);
    if (t->switched == index)
        t->floor_lsn = change->lsn;
    t->reserved = change->action == TRANSITION_RESERVE ? change->timeline : 0;
    t->version = index;
    return STATE_CLUSTER | STATE_LOCK | STATE_SYNC | STATE_STATUS | STATE_HISTORY | STATE_SLOTS | STATE_REQUEST;
}
