#include "pgquorum/agent/jobs.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/state_transition.h"
#include "sim_pg_private.h"

#include <string.h>

enum { CHECKPOINT_MS = 60000, STALE_MS = 30000 }; /* no status counts for longer */

static const uint64_t return_us = DAMAGE_RETURN_DAYS * UINT64_C(86400000000);

static uint64_t wall_us(const struct sim_node *n)
{
    return n->clock.wall_us(n->clock.ctx);
}

/* ---- the record ---- */

bool sim_status_clean(const struct member_status *status)
{
    return status->damage.state == DAMAGE_NONE && status->damage.completeness != DATA_INCOMPLETE;
}

static void publish_record(struct sim_node *n)
{
    const struct damage_record *d = &n->damage.record;
    struct damage_status status = {
        .state = (enum damage_state)d->state, .scrubbed_us = d->scrubbed_us, .healed_us = d->healed_us};

    n->damage.incomplete = n->pg.data.file == SIM_FILE_MISSED;
    if (n->damage.incomplete)
        status.completeness = DATA_INCOMPLETE;
    agent_publish_damage(n->agent, &status);
    sim_touch(n);
}

void sim_scrub_publish(struct sim_node *n)
{
    struct self_report report = {0};

    if (!n->sim->scrub.on || n->config.witness)
        return;
    strcpy(report.traits.of[TRAIT_CHECKSUMS], "on");
    agent_publish_self_report(n->agent, &report);
    n->damage.news.scrub = (struct scrub_result){0};
    publish_record(n);
}

void sim_scrub_enable(struct sim *s)
{
    if (s->scrub.on)
        return;
    s->scrub.on = true;
    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (n->agent_up)
            sim_scrub_publish(n);
    }
}

/* A request may be on its way, so the clean scrub counts until the others can see the member run without its record. */
void sim_scrub_wiped(struct sim_node *n)
{
    n->damage = (struct sim_damage){.kept = n->damage.kept, .clean_in = n->damage.clean_in};
}

void sim_scrub_step(struct sim_node *n)
{
    const struct member_status *self = agent_self(n->agent);
    struct sim_damage *d = &n->damage;
    struct damage_record before = d->record;

    if (!n->sim->scrub.on || n->config.witness)
        return;
    d->news.wall_us = wall_us(n);
    d->news.failure = "";
    d->news.replacing = agent_facts(n->agent)->order == PG_ORDER_CLONE && self->data_empty;
    d->record = damage_advance(before, &d->news);
    if (d->news.clone != before.clone)
        d->known = d->reported = true;
    if (d->scrubs == 0 && self->state == PG_RUNNING)
        d->clean_in = 0;
    if (self->streaming)
        d->streamed_ms = n->sim->world.now_ms;
    snprintf(n->pg.facts.kept[KEPT_OLD_DATA].dir, KEPT_DIR_LEN, "%s", d->kept ? "kept" : "");
    if (d->record.state != before.state || d->record.scrubbed_us != before.scrubbed_us ||
        d->incomplete != (n->pg.data.file == SIM_FILE_MISSED))
        publish_record(n);
}

/* ---- the pages ---- */

/* All kinds of report have the same effect, so one stands for them. */
static void report_damage(struct sim_node *n)
{
    n->damage.news.clone++;
    sim_touch(n);
}

bool sim_damage_pages(struct sim_node *n, enum sim_pages how)
{
    if (n->pg.data.kind != PG_DATA_USED || how == SIM_PAGES_CLEAN || how >= SIM_PAGES_NR)
        return false;
    sim_scrub_enable(n->sim);
    n->pg.data.pages = how;
    if (how == SIM_PAGES_READ && n->pg.server == SIM_SERVER_UP)
        report_damage(n);
    return true;
}

bool sim_scrub_copy(struct sim_node *n, struct sim_node *from, enum sim_pages *ret)
{
    *ret = from->pg.data.pages;
    if (*ret != SIM_PAGES_CLEAN && *ret != SIM_PAGES_COPIED) {
        report_damage(from);
        return false;
    }
    n->damage.replaced = n->damage.known;
    n->damage.confirmed = false;
    return true;
}

/* ---- the job ---- */

/* It reads the page first, so it misses damage that comes later. */
void sim_scrub_begin(struct sim_node *n)
{
    sim_scrub_enable(n->sim);
    n->damage.found = n->pg.data.pages != SIM_PAGES_CLEAN;
    n->damage.patience_ms = 0;
    n->damage.reported = false;
    n->damage.reported_us = n->damage.record.reported_us;
}

static bool awaits_checkpoint(struct sim_node *n)
{
    struct sim_damage *d = &n->damage;

    if (d->patience_ms == 0) {
        d->patience_ms = n->sim->world.now_ms + CHECKPOINT_MS;
        d->checkpoints = n->sim->scrub.checkpoints;
    }
    return d->found && n->pg.recovery && d->checkpoints == n->sim->scrub.checkpoints &&
           n->sim->world.now_ms < d->patience_ms;
}

/* A repair that a wrong clock has dated far ahead does not count, or the member would not be healed again for years. */
static bool healed_lately(const struct sim_node *n)
{
    uint64_t healed_us = n->damage.healed_us, now_us = wall_us(n);

    return healed_us != 0 && now_us < healed_us + return_us && !clock_in_future(healed_us / 1000000, now_us);
}

json_t *sim_scrub_end(struct sim_node *n)
{
    struct sim_damage *d = &n->damage;
    bool bad = d->found && n->pg.data.pages != SIM_PAGES_CLEAN;

    if (awaits_checkpoint(n))
        return NULL;
    d->scrubs++;
    d->news.scrub = (struct scrub_result){.ended_us = wall_us(n), .pages = bad, .what = "one", .obstacle = ""};
    d->news.scrub.reported_us = d->reported_us;
    if (bad && (d->kept || n->pg.one_directory))
        d->news.scrub.obstacle = "its data cannot be kept beside a new copy";
    d->kept = d->kept && (bad || d->incomplete);

    d->returned = bad && (d->returned || d->replaced || healed_lately(n));
    if (!bad && (d->confirmed || d->replaced))
        d->healed_us = wall_us(n);
    d->known = bad || (d->known && d->reported);
    d->confirmed = bad;
    d->replaced = false;
    d->clean_in = bad ? 0 : agent_wanted_job(n->agent)->procedure;
    d->news.scrub.comparison = d->comparison;
    return scrub_result_json(d->news.scrub);
}

/* ---- the invariants ---- */

void sim_scrub_check(struct sim_node *n)
{
    if (n->damage.known && agent_self(n->agent)->damage.state == DAMAGE_NONE)
        sim_fail(n->sim, "S73: %s shows no damage, although no scrub has found it clean since", n->name);
}

static bool another_standby_streamed(const struct sim_node *n)
{
    const struct sim *s = n->sim;

    for (const struct sim_node *other = s->nodes; other < s->nodes + s->nodes_nr; other++) {
        if (other != n && other->damage.streamed_ms != 0 && other->damage.streamed_ms + STALE_MS > s->world.now_ms)
            return true;
    }
    return false;
}

/* Why the healing must not begin; NULL if it may. */
static const char *breach(const struct sim_node *n, const struct pg_order *order, const struct sim_node *from)
{
    const struct state *state = dcs_state(n->dcs);
    const struct state_procedure *p = state_running_procedure(&state->procedures);
    const struct dynconf *dynconf = agent_dynconf(n->agent);

    if (!n->damage.confirmed || n->damage.returned)
        return "S74: its damage is not confirmed, or has returned";
    if (!dynconf->auto_heal || dynconf->pause || state->transition.phase != TRANSITION_NONE)
        return "S74: auto_heal is off, or a pause, a restore or an upgrade has not ended";
    if (dynconf->sync_mode != SYNC_OFF && dynconf->sync_strict && !another_standby_streamed(n))
        return "S74: commits will wait";
    if (p == NULL || from->damage.clean_in != p->id)
        return "S75: its source has not just scrubbed clean";
    if (!same_text(from->name, state->lock.holder) ||
        !sim_wal_has(&n->sim->wals, sim_pg_pos(&from->pg), sim_pg_pos(&n->pg)))
        return "S75: its source is not the primary, or lacks some of its WAL";
    if (state->sync.active && state_sync_has(state, n->name))
        return "S75: it is in the synchronous set";
    return !order->heals || !order->keep.until_copied || n->damage.kept ? "S75: its old data will not be kept" : NULL;
}

/* A node copies no member that it knows to be damaged while a clean one is usable. The exceptions are a synchronous
 * standby and `reinit --from-leader`, which need the primary's copy (S76). A member that a restore or upgrade
 * still bars is not usable, since nothing shows yet that it has the new data. */
static void check_source(struct sim_node *n, const struct pg_order *order)
{
    struct agent_member members[MEMBERS_MAX];
    unsigned nr = agent_members(n->agent, members, MEMBERS_MAX);
    const struct member_status *source = NULL;

    for (const struct agent_member *m = members; m < members + nr; m++)
        source = same_text(m->name, order->upstream.name) ? m->status : source;
    if (source == NULL || sim_status_clean(source) || order->from_leader || state_sync_has(dcs_state(n->dcs), n->name))
        return;
    for (const struct agent_member *m = members; m < members + nr; m++) {
        if (!m->self && !m->absent && m->status != NULL && m->status->state == PG_RUNNING && m->status->streaming &&
            m->status->timeline == source->timeline && sim_status_clean(m->status) &&
            !transition_bars(&dcs_state(n->dcs)->transition, m->name))
            sim_fail(n->sim, "S76: %s copies the damaged %s, although %s is clean", n->name, source->name, m->name);
    }
}

void sim_scrub_order(struct sim_node *n, const struct pg_order *order)
{
    const struct state_procedure *p = state_running_procedure(&dcs_state(n->dcs)->procedures);
    bool its_turn = p != NULL && procedure_at(p) == SCRUB_RECREATE && same_text(p->member, n->name);
    const char *why;

    if (!n->sim->scrub.on)
        return;
    sim_files_order(n, order);
    if (order->kind != PG_ORDER_CLONE)
        return;
    check_source(n, order);
    if (!order->heals && !(its_turn && n->pg.streaming))
        return;
    n->damage.heals++;
    n->sim->stats.situations[SIM_DAMAGED_RECREATED]++;
    why = breach(n, order, sim_node_named(n->sim, order->upstream.name));
    if (why != NULL)
        sim_fail(n->sim, "%s, and %s is recreated", why, n->name);
}

void sim_scrub_applied(struct sim *s, const struct state *state)
{
    const struct state_procedure *p = s->scrub.on ? state_running_procedure(&state->procedures) : NULL;
    const struct state_request *request = &state->request;
    bool was = s->scrub.handing_over;
    const struct sim_node *to;

    s->scrub.handing_over = p != NULL && procedure_at(p) == SCRUB_HAND_OVER;
    if (!s->scrub.handing_over)
        return;
    if (!was && s->scrub.handover_of == p->id)
        sim_fail(s, "S74: one scrub begins a second handover");
    s->scrub.handover_of = p->id;
    if (request->id == 0 || request->id == s->scrub.handover_request || !same_text(request->author, "procedure"))
        return;
    s->scrub.handover_request = request->id;
    s->scrub.handovers++;
    s->stats.situations[SIM_DAMAGED_HANDED_OVER]++;
    to = sim_node_named(s, request->candidate);
    if (!sim_node_named(s, request->leader)->damage.confirmed || to == NULL || to->damage.clean_in != p->id)
        sim_fail(s, "S74: %s hands over without confirmed damage, or not to a member that has just scrubbed clean",
                 request->leader);
}
