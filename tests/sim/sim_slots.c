#include "sim_slots.h"

#include "sim.h"
#include "sim_check.h"
#include "sim_pg_private.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/slots_automatic.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum {
    CONFIRM_MS = 200,
    VACUUM_MS = 3000,
    FEEDBACK_MS = 1000, /* wal_receiver_status_interval */
    UNPROVEN_MS = 15000, /* three looks, 5 s apart: "A second failover at once" in src/agent/slots/README.md */
    IDLE_MS = 40000,    /* every fourth time so long the consumer confirms nothing */
    SNAPSHOT_RECORDS = 64, /* WAL records between two at which old rows are let go */
    TOLD_MS = 800, /* the longest pause between two looks at a slot; what is seen is told at once */
    SLACK_MS = 200, /* clocks, and the time that a look takes */
    WHIM_MS = 120000, /* a consumer keeps its own slot for up to so long */
    OWED_MS = 15000,  /* for an undisturbed primary to end a slot, or to record that */
};

static const char name[] = "cdc";

static uint32_t xmin(uint64_t lsn)
{
    return (uint32_t)(lsn / SIM_PG_RECORD);
}

static uint64_t rows_of(uint64_t lsn)
{
    return lsn - lsn % (SNAPSHOT_RECORDS * SIM_PG_RECORD);
}

/* What is there anyway, for this slot or a standby's. */
static uint64_t oldest_rows(const struct sim_pg *pg, uint64_t keep)
{
    for (unsigned i = 0; i < pg->node->sim->nodes_nr; i++) {
        const struct sim_pg_slot *slot = &pg->data.slots[i];

        if (slot->exists && slot->rows_lsn != 0 && slot->rows_lsn < keep)
            keep = slot->rows_lsn;
    }
    return keep;
}

static void confirmed_to(struct sim_consumer *c, uint64_t lsn)
{
    if (lsn > c->furthest_lsn)
        c->furthest_lsn = lsn;
}

static const struct state_slot *record_on(const struct sim_pg *pg)
{
    const struct state *state = pg->node->agent_up ? dcs_state(pg->node->dcs) : NULL;

    return state != NULL ? FIND_NAMED(state->slots, state->slots_nr, name) : NULL;
}

/* ---- the data directory ---- */

void sim_slots_want(struct sim_pg *pg, const struct slot_want *slots, unsigned n)
{
    pg->wants_logical = false;
    for (unsigned i = 0; i < n; i++)
        pg->wants_logical = pg->wants_logical || strcmp(slots[i].name, name) == 0;
}

void sim_slots_fill(struct sim_pg *pg)
{
    const struct sim_logical *slot = &pg->data.logical;
    const struct sim_consumer *consumer = &pg->node->sim->consumer;
    struct pg_slot *to = &pg->facts.slots[pg->facts.slots_nr];

    if (slot->made == 0)
        return;
    pg->facts.slots_nr++;
    *to = (struct pg_slot){.logical = true,
                           .active = consumer->connected && consumer->node == pg->node->index,
                           .restart_lsn = slot->lsn,
                           .confirmed_lsn = slot->lsn,
                           .has_xmin = false,
                           .catalog_xmin = xmin(slot->rows_lsn),
                           .wal = slot->lsn < pg->data.removed_lsn ? SLOT_WAL_LOST : SLOT_WAL_RESERVED,
                           .generation = slot->generation,
                           .timeline = slot->timeline,
                           .automatic = slot->automatic};
    snprintf(to->name, sizeof(to->name), "%s", name);
    snprintf(to->database, sizeof(to->database), "app");
    snprintf(to->plugin, sizeof(to->plugin), "pgoutput");
}

static void create(struct sim_pg *pg)
{
    struct sim_consumer *c = &pg->node->sim->consumer;
    struct sim_logical *slot = &pg->data.logical;

    *slot = (struct sim_logical){.made = ++c->slots,
                                 .lsn = pg->data.flush_lsn,
                                 .rows_lsn = oldest_rows(pg, pg->data.flush_lsn),
                                 .begun_lsn = pg->data.vacuumed_lsn};
    confirmed_to(c, slot->lsn);
    c->newest_at = sim_pg_durable(pg);
    c->newest_begun_lsn = slot->begun_lsn;
}

bool sim_slots_change(struct sim_pg *pg, const struct slot_step *step)
{
    struct sim *s = pg->node->sim;
    struct sim_logical *slot = &pg->data.logical;

    if (strcmp(step->name, name) != 0)
        return false;
    switch (step->action) {
    case SLOT_CREATE:
        if (s->setup.automatic_slots)
            sim_fail(s, "S240: %s creates a slot that belongs to its consumer", pg->node->name);
        if (record_on(pg) != NULL && state_slot_is_logical(record_on(pg)))
            sim_fail(s, "S241: %s creates a logical slot for the second time", pg->node->name);
        if (slot->made != 0 || pg->recovery)
            break;
        create(pg);
        slot->generation = step->generation;
        slot->timeline = step->timeline;
        break;
    case SLOT_DROP:
        memset(slot, 0, sizeof(*slot));
        break;
    case SLOT_ADVANCE:
        if (slot->made == 0 || step->lsn < slot->lsn)
            break;
        if (step->lsn > slot->lsn && step->lsn > s->consumer.furthest_lsn)
            sim_fail(s, "S19: %s advances the slot to %" PRIu64 ", its consumer has never confirmed more than %" PRIu64,
                     pg->node->name, step->lsn, s->consumer.furthest_lsn);
        slot->lsn = step->lsn;
        /* From there on an older slot decodes the same transactions as the newest, and needs no other rows. */
        if (slot->lsn >= s->consumer.newest_at.lsn && sim_wal_has(&s->wals, sim_pg_pos(pg), s->consumer.newest_at))
            slot->begun_lsn = s->consumer.newest_begun_lsn;
        if (rows_of(slot->lsn) > slot->rows_lsn)
            slot->rows_lsn = rows_of(slot->lsn);
        break;
    case SLOT_NOTE:
        if (slot->made == 0)
            break;
        slot->generation = step->generation;
        slot->timeline = step->timeline;
        slot->automatic = step->automatic;
        if (!pg->recovery && agent_dynconf(pg->node->agent)->sync_mode == SYNC_OFF)
            s->consumer.declared = 0; /* the operator has withdrawn the declaration */
        break;
    case SLOT_CLEAR_XMIN:
        sim_fail(s, "S186: %s clears the xmin of a declared slot", pg->node->name);
        break;
    case SLOT_SYNC:
        sim_fail(s, "%s wakes a slot synchronization worker, which its PostgreSQL does not have", pg->node->name);
        break;
    }
    if (step->action != SLOT_ADVANCE)
        sim_note(s, pg->node, "  slot: action %d, now made %" PRIu64 " at %" PRIu64 ", generation %" PRIu64,
                 (int)step->action, slot->made, slot->lsn, slot->generation);
    return true;
}

/* S19: a member trusts its copy while the replicated status lists its slot, and the primary may die right after the drop. */
void sim_slots_member_dropped(const struct sim_pg *pg, const char *slot)
{
    const struct state_status *status = &dcs_state(pg->node->dcs)->status;

    for (unsigned i = 0; i < status->slots_nr && !pg->facts.recovery; i++) {
        if (strcmp(status->slots[i].name, slot) == 0 && status->slots[i].lsn != 0) /* 0 says that it is given up */
            sim_fail(pg->node->sim, "S19: %s drops the slot %s, which the replicated status still lists", pg->node->name,
                     slot);
    }
}

void sim_slots_copy(struct sim_pg *pg)
{
    const struct sim_pg *from = pg_server_at(pg, &pg->want_upstream);
    struct sim_logical *slot = &pg->data.logical;

    if (!pg->wants_logical || from == NULL || from->data.logical.generation == 0 ||
        slot->generation == from->data.logical.generation)
        return;
    *slot = from->data.logical;
    slot->generation = slot->timeline = 0;
    slot->automatic = false;
    if (slot->lsn < pg->data.removed_lsn) /* WAL that is missing is fetched */
        pg->data.removed_lsn = slot->lsn;
}

void sim_slots_promote(struct sim_pg *pg)
{
    if (pg->wants_logical && pg->data.logical.generation == 0)
        memset(&pg->data.logical, 0, sizeof(pg->data.logical));
}

/* ---- old rows of the catalogs ---- */

static void hear_feedback(struct sim *s, struct sim_pg *pg)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct sim_pg *standby = &s->nodes[i].pg;
        uint64_t rows_lsn = standby->no_feedback ? 0 : standby->data.logical.rows_lsn;
        struct sim_pg_slot *slot = &pg->data.slots[i];

        if (pg->senders[i].connected && slot->exists && (rows_lsn == 0 || rows_lsn > slot->rows_lsn))
            slot->rows_lsn = rows_lsn; /* never back, as PhysicalReplicationSlotNewXmin() */
    }
}

static void vacuum(struct sim_pg *pg)
{
    uint64_t keep = oldest_rows(pg, pg->data.logical.made != 0 ? pg->data.logical.rows_lsn : pg->data.wal.lsn);

    if (keep <= pg->data.vacuumed_lsn)
        return;
    pg->data.vacuumed_lsn = keep;
    pg->data.vacuum_at_lsn = pg->data.wal.lsn;
}

static void replay_vacuum(struct sim *s, const struct sim_pg *pg)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_data *d = &s->nodes[i].pg.data;

        if (!s->nodes[i].pg.streaming || d->replay_lsn < pg->data.vacuum_at_lsn)
            continue;
        d->vacuumed_lsn = pg->data.vacuumed_lsn;
        d->vacuum_at_lsn = pg->data.vacuum_at_lsn;
    }
}

/* ---- the consumer ---- */

/* How far it has had what this primary has, from wherever. */
static struct sim_pos consumed(const struct sim *s, const struct sim_pg *pg)
{
    const struct sim_consumer *c = &s->consumer;
    struct sim_pos most = sim_wal_common(&s->wals, c->confirmed, sim_pg_pos(pg)), other;

    for (unsigned i = 0; i < SIM_LEFT; i++) {
        if (c->left[i].branch == 0)
            continue;
        other = sim_wal_common(&s->wals, c->left[i], sim_pg_pos(pg));
        if (other.lsn > most.lsn)
            most = other;
    }
    return most;
}

/* S19: what it finds after a reconnect. Only a younger generation may lack what was not confirmed. The same one may
 * be another slot, as a copy without a note takes on the generation that it follows; and an older one is served again
 * when the primary that had made it anew died before that was recorded. */
static void judge(struct sim *s, const struct sim_pg *pg)
{
    struct sim_consumer *c = &s->consumer;
    const struct sim_logical *slot = &pg->data.logical;
    struct sim_pos common = consumed(s, pg);

    if (slot->generation > c->generation)
        return;
    if (slot->lsn > common.lsn)
        sim_fail(s, "S19: the slot of %s goes on at %" PRIu64 ", its consumer has confirmed %" PRIu64
                 " only, and generation %" PRIu64 " does not tell", pg->node->name, slot->lsn, common.lsn, slot->generation);
    if (xmin(slot->rows_lsn) >= xmin(pg->data.vacuumed_lsn) || slot->begun_lsn >= pg->data.vacuumed_lsn ||
        pg->data.vacuumed_lsn <= c->excused_lsn)
        return;
    if (c->before_ms <= UNPROVEN_MS) /* and what comes after it inherits that */
        c->excused_lsn = pg->data.vacuumed_lsn;
    else
        sim_fail(s, "S19: the slot of %s needs catalog rows from %" PRIu64 " on, and those before %" PRIu64 " are gone",
                 pg->node->name, slot->rows_lsn, pg->data.vacuumed_lsn);
}

/* What the consumer had confirmed so long ago that everybody must know. */
static uint64_t surely_told(const struct sim *s)
{
    const struct sim_consumer *c = &s->consumer;
    uint64_t lsn = 0, bound_ms = TOLD_MS + SLACK_MS + 2 * (s->setup.latency_ms + s->setup.site_ms + s->setup.jitter_ms);

    for (unsigned i = 0; i < SIM_PAST && i < c->past_nr; i++) {
        if (c->past[i].ms + bound_ms <= s->world.now_ms && c->past[i].lsn > lsn)
            lsn = c->past[i].lsn;
    }
    return lsn;
}

/* S19, clause 11: nobody lags behind by more than that, while nothing disturbs them. */
static void judge_told(struct sim *s, const struct sim_pg *pg)
{
    uint64_t lsn = s->consumer.calm_ms != 0 && pg->node->agent_up ? surely_told(s) : 0;

    for (unsigned i = 0; lsn != 0 && i < s->nodes_nr; i++) {
        struct dcs_peer peers[MEMBERS_MAX];
        unsigned n = i != pg->node->index && s->nodes[i].agent_up ? dcs_peers(s->nodes[i].dcs, peers, MEMBERS_MAX) : 0;

        for (unsigned k = 0; k < n; k++) {
            const struct member_status *status = peers[k].status;
            const struct slot_status *slot = status != NULL ? member_status_slot(status, name) : NULL;

            if (status == NULL || strcmp(status->name, pg->node->name) != 0)
                continue;
            if (slot == NULL || slot->confirmed_lsn < lsn)
                sim_fail(s, "S19: %s knows of %" PRIu64 " as the position of the slot, and %" PRIu64
                         " was confirmed long ago", s->nodes[i].name, slot != NULL ? slot->confirmed_lsn : 0, lsn);
        }
    }
}

/* The owner has heard of the loss, and resynchronizes the consumer. */
static void replace_lost(struct sim *s, struct sim_pg *pg)
{
    const struct state_slot *record = record_on(pg);
    const struct sim_logical *slot = &pg->data.logical;

    if (record == NULL || !state_slot_lost(record) || (slot->made != 0 && slot->lsn >= pg->data.removed_lsn))
        return;
    create(pg);
    sim_note(s, pg->node, "  slot: the owner creates %" PRIu64, slot->made);
}

static void consume(struct sim *s, struct sim_pg *pg)
{
    struct sim_consumer *c = &s->consumer;
    struct sim_logical *slot = &pg->data.logical;
    struct sim_pos had;

    replace_lost(s, pg);
    if (slot->generation == 0 || slot->lsn < pg->data.removed_lsn) { /* not safe yet, or not usable any more */
        c->connected = false;
        return;
    }
    if (!c->connected || c->node != pg->node->index || c->life != pg->life || c->made != slot->made) {
        if (c->generation != 0)
            judge(s, pg);
        c->connected = true;
        c->node = pg->node->index;
        c->life = pg->life;
        c->made = slot->made;
        c->generation = slot->generation;
        c->past_nr = 0;
        /* A slot that is behind gives it again what it has had, and does not take that away. */
        had = consumed(s, pg);
        if (!sim_wal_has(&s->wals, sim_pg_pos(pg), c->confirmed))
            c->left[c->left_nr++ % SIM_LEFT] = c->confirmed;
        c->confirmed = had.lsn > slot->lsn ? had : sim_wal_cut(&s->wals, sim_pg_pos(pg), slot->lsn);
    }
    judge_told(s, pg);
    if (s->world.now_ms < c->confirm_ms || s->world.now_ms / IDLE_MS % 4 == 3)
        return;
    c->confirm_ms = s->world.now_ms + CONFIRM_MS;
    c->confirmed = sim_pg_durable(pg);
    slot->lsn = c->confirmed.lsn;
    confirmed_to(c, slot->lsn);
    c->past[c->past_nr % SIM_PAST].ms = s->world.now_ms;
    c->past[c->past_nr++ % SIM_PAST].lsn = slot->lsn;
    slot->rows_lsn = rows_of(slot->lsn) > slot->rows_lsn ? rows_of(slot->lsn) : slot->rows_lsn;
}

/* ---- a consumer that owns its slot ---- */

/* The time counts only while this primary's agent can act. */
static void owe(struct sim *s, const struct sim_pg *pg, const char *what)
{
    struct sim_consumer *c = &s->consumer;

    if (c->waiting_ms == 0 || c->calm_ms == 0)
        c->waiting_ms = s->world.now_ms;
    if (s->world.now_ms > c->waiting_ms + OWED_MS)
        sim_fail(s, "S240: %s %s", pg->node->name, what);
}

/* The server's own. Just after a promotion, the agent's facts still show the former one. */
static uint32_t timeline_of(const struct sim *s, const struct sim_pg *pg)
{
    return sim_wal_timeline(&s->wals, sim_pg_pos(pg));
}

static void drop_own(struct sim *s, struct sim_pg *pg)
{
    struct sim_consumer *c = &s->consumer;
    const struct state_slot *record = record_on(pg);
    bool served = record != NULL && record->generation == pg->data.logical.generation &&
                  record->declaration.timeline == timeline_of(s, pg);

    sim_note(s, pg->node, "  slot: its consumer drops %" PRIu64, pg->data.logical.made);
    c->dropped_generation = pg->data.logical.generation;
    memset(&pg->data.logical, 0, sizeof(pg->data.logical));
    c->dropped_timeline = served ? timeline_of(s, pg) : 0;
    c->made = c->declared = c->waiting_ms = 0;
    c->connected = false;
    if (c->whim_ms != UINT64_MAX)
        c->whim_ms = s->world.now_ms + (sim_random(s, 2) == 0 ? 0 : sim_random(s, WHIM_MS / 4));
}

/* As the commit module has it, the creation returns once the synchronous standbys have the WAL up to there. */
static void create_own(struct sim *s, struct sim_pg *pg)
{
    struct sim_consumer *c = &s->consumer;

    if (s->world.now_ms < c->whim_ms || pg->released_lsn < pg->data.flush_lsn)
        return;
    create(pg);
    sim_note(s, pg->node, "  slot: its consumer creates %" PRIu64, pg->data.logical.made);
    c->made = pg->data.logical.made;
    c->confirmed = sim_pg_durable(pg);
    c->whim_ms = s->world.now_ms + sim_random(s, WHIM_MS);
}

/* S240: a slot that was declared does not vanish without an alarm. */
static void miss_own(struct sim *s, const struct sim_pg *pg)
{
    struct sim_consumer *c = &s->consumer;
    const struct state_slot *record = record_on(pg);

    c->connected = false;
    if (c->declared == 0 || (record != NULL && state_slot_lost(record))) {
        c->made = c->declared = c->waiting_ms = c->dropped_timeline = 0;
        return;
    }
    if (record == NULL && pg->node->agent_up && agent_self(pg->node->agent)->role == ROLE_PRIMARY &&
        dcs_state(pg->node->dcs)->lock.epoch == pg->epoch)
        sim_fail(s, "S240: %s has forgotten a slot that its consumer has not dropped", pg->node->name);
    owe(s, pg, "does not report the loss of an automatic slot");
}

/* S240: the consumer resumes at its own position, as a subscription does. It reads only what the module releases. */
static void read_own(struct sim *s, struct sim_pg *pg)
{
    struct sim_consumer *c = &s->consumer;
    struct sim_logical *slot = &pg->data.logical;
    const struct state_slot *record = record_on(pg);
    bool recorded = record != NULL && record->generation == slot->generation;

    if (!sim_wal_has(&s->wals, sim_pg_pos(pg), c->confirmed) || slot->lsn > c->confirmed.lsn) {
        if (recorded && record->declaration.timeline == pg->facts.timeline && !pg->facts.recovery)
            sim_fail(s, "S240: %s serves an automatic slot whose consumer would skip changes", pg->node->name);
        owe(s, pg, "keeps an automatic slot whose consumer would skip changes");
        return;
    }
    c->waiting_ms = 0;
    c->connected = true;
    c->node = pg->node->index;
    if (recorded)
        c->declared = slot->generation;
    if (s->world.now_ms < c->confirm_ms || pg->released_lsn < c->confirmed.lsn)
        return;
    c->confirm_ms = s->world.now_ms + CONFIRM_MS;
    c->confirmed = sim_wal_cut(&s->wals, sim_pg_pos(pg), pg->released_lsn);
    slot->lsn = c->confirmed.lsn;
    confirmed_to(c, slot->lsn);
    slot->rows_lsn = MAX(rows_of(slot->lsn), slot->rows_lsn);
}

static void consume_own(struct sim *s, struct sim_pg *pg)
{
    struct sim_consumer *c = &s->consumer;
    const struct sim_logical *slot = &pg->data.logical;
    const struct state_slot *record = record_on(pg);
    bool usable = slot->made != 0 && slot->made == c->made && slot->lsn >= pg->data.removed_lsn;

    if (c->declared == 0 && c->dropped_timeline == timeline_of(s, pg) && c->dropped_timeline != 0 && record != NULL &&
        state_slot_lost(record) && record->previous == c->dropped_generation)
        sim_fail(s, "S240: %s reports the loss of a slot that its consumer has dropped", pg->node->name);
    if (c->made != 0 && !usable)
        miss_own(s, pg);
    else if (c->made == 0 && slot->made == 0)
        create_own(s, pg);
    else if (c->made == 0 || (s->world.now_ms >= c->whim_ms && c->waiting_ms == 0))
        drop_own(s, pg); /* also one that is invalid, or that a failover has brought back just after its drop */
    else
        read_own(s, pg);
}

static struct sim_pg *newest_open(struct sim *s)
{
    struct sim_pg *newest = NULL;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_pg *pg = &s->nodes[i].pg;

        if (s->nodes[i].up && !sim_frozen(&s->nodes[i]) && sim_pg_accepts(pg) &&
            (newest == NULL || pg->epoch > newest->epoch))
            newest = pg;
    }
    return newest;
}

void sim_slots_step(struct sim *s)
{
    struct sim_consumer *c = &s->consumer;
    struct sim_pg *pg = s->setup.slots ? newest_open(s) : NULL;

    if (pg == NULL || pg->epoch < c->epoch)
        return;
    if (pg->epoch > c->epoch) {
        c->epoch = pg->epoch;
        c->before_ms = c->seen_ms - c->opened_ms;
        c->opened_ms = s->world.now_ms;
    }
    c->seen_ms = s->world.now_ms;
    if (s->world.now_ms >= c->feedback_ms) {
        c->feedback_ms = s->world.now_ms + FEEDBACK_MS;
        hear_feedback(s, pg);
    }
    if (s->world.now_ms >= c->vacuum_ms) {
        c->vacuum_ms = s->world.now_ms + VACUUM_MS;
        vacuum(pg);
    }
    replay_vacuum(s, pg);
    if (s->setup.automatic_slots)
        consume_own(s, pg);
    else
        consume(s, pg);
}

void sim_slots_check_node(struct sim_node *n)
{
    struct ha_view view;
    bool missing;

    if (!n->sim->setup.slots || !n->agent_up)
        return;
    missing = agent_slots_missing(n->agent, agent_self(n->agent));
    if (missing == n->pg.slots_missing)
        return;
    n->pg.slots_missing = missing;
    agent_view(n->agent, &view);
    if (view.local.slots_missing != missing)
        sim_fail(n->sim, "L11: the forecast of %s judges its slots differently from the status that it has published", n->name);
}

void sim_slots_settle(struct sim *s)
{
    if (!s->setup.automatic_slots)
        return;
    s->consumer.whim_ms = UINT64_MAX;
    sim_run(s, AUTOMATIC_RESTART_MS + WHIM_MS);
}

void sim_slots_audit(struct sim *s)
{
    struct sim_node *primary = sim_primary(s);
    const struct sim_logical *slot;
    const struct state *state;
    uint64_t recorded = 0;

    if (!s->setup.slots || s->setup.automatic_slots || primary == NULL || !primary->agent_up)
        return;
    slot = &primary->pg.data.logical;
    state = dcs_state(primary->dcs);
    for (unsigned i = 0; i < state->slots_nr; i++) {
        if (strcmp(state->slots[i].name, name) == 0)
            recorded = state->slots[i].generation;
    }
    /* An older one than recorded stays as long as its consumer is connected: it lacks nothing. */
    if (slot->made == 0 || slot->generation > recorded)
        sim_fail(s, "S19: %s has %s slot of generation %" PRIu64 ", and %" PRIu64 " is recorded", primary->name,
                 slot->made == 0 ? "no" : "a", slot->generation, recorded);
}
