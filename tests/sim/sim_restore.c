#include "pgquorum/agent/jobs.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "sim_check.h"
#include "sim_members.h"
#include "sim_pg_private.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

enum { PROPOSAL_MS = 1000, JOB_MS = 300, CANCEL_MS = 1500 };

/* ---- the operator ---- */

static void answered(void *ctx, int err, uint64_t index, const char *reason)
{
    const struct sim_node *n = ctx;

    (void)index;
    sim_note(n->sim, n, "  procedure: %s %s", err == 0 ? "accepted" : err_text(err), reason != NULL ? reason : "");
}

bool sim_procedure_propose(struct sim_node *n, const struct state_procedure *record)
{
    struct command c = {.type = COMMAND_PROCEDURE,
                        .procedure = {.expected_version = dcs_state(n->dcs)->procedures.version, .record = *record}};

    sim_touch(n);
    return dcs_propose(n->dcs, &c, PROPOSAL_MS, answered, n) == 0;
}

bool sim_restore_start(struct sim_node *n, const char *worker, const char *place)
{
    char text[REASON_LEN];

    snprintf(text, sizeof(text), "{\"worker\": \"%s\", \"place\": \"%s\"}", worker, place);
    n->sim->restore.forced = strcmp(place, "overwrite") == 0;
    return sim_procedure_propose(n, &(struct state_procedure){.kind = PROCEDURE_RESTORE, .arguments = text});
}

bool sim_procedure_steer(struct sim_node *n, const char *kind, const char *request)
{
    const struct state *state = dcs_state(n->dcs);
    const struct state_procedure *p = procedure_newest(&state->procedures, kind, false);
    struct state_procedure next;

    if (p == NULL || p->state > PROCEDURE_PARKED || procedure_request_refusal(state, p, request) != NULL)
        return false;
    next = *p;
    next.state = PROCEDURE_RUNNING;
    next.log = NULL;
    snprintf(next.request, sizeof(next.request), "%s", request);
    sim_note(n->sim, n, "ORDER %s %s", kind, request);
    return sim_procedure_propose(n, &next);
}

struct sim_node *sim_informed(struct sim *s)
{
    struct sim_node *best = NULL;

    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (n->agent_up && dcs_ready(n->dcs) && dcs_quorum(n->dcs) && dcs_state(n->dcs)->index == sim_check_index(s))
            best = n;
    }
    return best;
}

void sim_lose(struct sim_node *n)
{
    struct sim *s = n->sim;
    uint64_t ms = sim_random(s, 2) == 0 ? 1 + sim_random(s, 2000) : sim_random(s, 40000);

    if (!n->agent_up)
        return;
    sim_note(s, n, "FAULT for %u ms", (unsigned)ms);
    switch (sim_random(s, 6)) {
    case 0:
        sim_kill_agent(n);
        n->start_ms = s->world.now_ms + ms;
        break;
    case 1:
        sim_stop_agent(n, ms);
        break;
    case 2:
        sim_freeze(n, ms);
        break;
    case 3:
        sim_kill_postgres(n);
        break;
    default:
        for (unsigned i = 0, all = sim_random(s, 4) == 0; i < s->nodes_nr; i++) {
            if (!s->nodes[i].up || (i != n->index && !all))
                continue;
            sim_power_off(&s->nodes[i]);
            s->nodes[i].power_on_ms = s->world.now_ms + ms;
        }
    }
}

/* ---- the jobs ---- */

static bool is(const struct sim_job *job, const char *kind)
{
    return strcmp(job->kind, kind) == 0;
}

static const char awaits_checkpoint[] = "it waits for a checkpoint";

/* Takes the value. */
static void report(struct sim_node *n, const char *key, json_t *value)
{
    json_t *line = json_pack("{s:I, s:s, s:b, s:o}", "version", (json_int_t)(n->job.canceled ? 0 : n->job.version),
                             "kind", n->job.kind, "running", n->job.due_ms != 0, key, value);
    char *text;

    if (n->sim->upgrade.sender_lost && is(&n->job, "upgrade_receive") && same_text(key, "error"))
        json_add_text(line, "code", "sender_lost");
    if (member_is(line, "progress", awaits_checkpoint))
        json_add_text(line, "code", "awaits_checkpoint");
    text = json_dumps(line, JSON_COMPACT);
    agent_publish_job(n->agent, text);
    sim_touch(n);
    free(text);
    json_decref(line);
}

/* The data directory stays lent, with PostgreSQL stopped, for as long as a job writes to it (S44). */
static void check_lent(struct sim_node *n)
{
    const struct sim_job *job = &n->job;

    if (job->data != &n->pg.data || !(is(job, "restore_copy") || is(job, "restore_promote")))
        return;
    if (!n->pg.data.lent || sim_pg_lives(&n->pg))
        sim_fail(n->sim, "S44: a job writes to the data directory of %s, which is not lent", n->name);
}

static void begin(struct sim_node *n, const struct job_request *wanted)
{
    struct sim_job *job = &n->job;
    struct sim *s = n->sim;

    job->life = n->lives;
    job->version = wanted->version;
    job->due_ms = s->world.now_ms + pg_takes(&n->pg, JOB_MS);
    job->canceled = job->fails = false;
    job->timeline = (uint32_t)member_count(wanted->arguments, "timeline");
    job->data = member_count(wanted->arguments, "beside") != 0 ? &job->beside : &n->pg.data;
    snprintf(job->kind, sizeof(job->kind), "%s", wanted->kind);
    job->due_ms += is(job, "restore_promote") ? s->restore.slow_ms : 0;
    sim_note(s, n, "  job %s", job->kind);
    check_lent(n);
    if (starts_with(job->kind, "upgrade_"))
        sim_upgrade_begin(n, wanted->arguments);
    if (is(job, "scrub"))
        sim_scrub_begin(n);
    job->counts = json_is_true(json_object_get(wanted->arguments, "counts"));
    job->writes_ms = 0;
    /* A copy that has been ready is only started again. Other data is overwritten, even if it ends at the target. */
    if (is(job, "restore_copy") && !(s->restore.failing != NULL && s->restore.fails_early) &&
        !member_flag(wanted->arguments, "restored"))
        job->writes_ms = s->world.now_ms + sim_random(s, job->due_ms - s->world.now_ms + 1);
    report(n, "progress", json_string("working"));
}

static void overwrite(struct sim_node *n)
{
    struct sim_job *job = &n->job;

    if (job->data == &n->pg.data && !n->sim->restore.forced)
        sim_clients_destroyed(&n->pg, (struct sim_pos){0}, "overwritten by a restore");
    if (job->data == &n->pg.data)
        n->sim->restore.overwritten = n;
    *job->data = (struct sim_data){.kind = PG_DATA_HALF, .lent = job->data->lent};
    job->writes_ms = 0;
}

static void end_copy(struct sim *s, struct sim_data *d)
{
    d->untouched = false;
    d->wal = s->restore.target;
    d->system_id = s->wals.branches[d->wal.branch].system_id;
    d->flush_lsn = d->replay_lsn = d->min_recovery_lsn = d->checkpoint_lsn = d->wal.lsn;
    d->control_timeline = d->newest_timeline = sim_wal_timeline(&s->wals, d->wal);
    d->state = PG_CONTROL_SHUTDOWN_IN_RECOVERY;
}

static void end_promotion(struct sim_node *n, struct sim_data *d, uint32_t timeline)
{
    struct sim *s = n->sim;
    struct sim_branch branch = {.parent = d->wal.branch,
                                .start = d->wal.lsn,
                                .timeline = timeline,
                                .system_id = d->system_id,
                                .node = n->index};

    if (sim_wal_timeline(&s->wals, d->wal) == timeline)
        return;
    if (sim_wal_find(&s->wals, d->system_id, timeline) != 0)
        sim_fail(s, "S8: the restore on %s creates timeline %u, which exists", n->name, timeline);
    s->branches_nr = sim_wal_fork(&s->wals, &branch);
    d->checkpoint_lsn = d->wal.lsn + SIM_PG_RECORD;
    d->wal = (struct sim_pos){s->branches_nr, d->checkpoint_lsn + SIM_PG_RECORD};
    d->flush_lsn = d->replay_lsn = d->wal.lsn;
    d->min_recovery_lsn = d->consistent_lsn = 0;
    d->control_timeline = d->newest_timeline = timeline;
    d->state = PG_CONTROL_SHUTDOWN;
    d->standby_signal = false;
}

static void end_upgrade_job(struct sim_node *n)
{
    bool waits;
    json_t *result = sim_upgrade_end(n, &waits);

    if (waits)
        n->job.due_ms = n->sim->world.now_ms + 20;
    else
        report(n, result != NULL ? "result" : "error", result != NULL ? result : json_string("it has failed"));
}

static void end_scrub(struct sim_node *n)
{
    bool waited = n->damage.patience_ms != 0;
    json_t *result = sim_scrub_end(n);

    n->job.due_ms = result != NULL ? 0 : n->sim->world.now_ms + 20;
    if (result != NULL)
        report(n, "result", result);
    else if (!waited)
        report(n, "progress", json_string(awaits_checkpoint));
}

static void end(struct sim_node *n)
{
    struct sim_job *job = &n->job;
    struct sim *s = n->sim;
    bool fails = s->restore.failing != NULL && is(job, s->restore.failing);
    bool promotes = is(job, "restore_promote") || is(job, "upgrade_promote");

    job->due_ms = 0;
    if (job->canceled || job->fails || fails || (promotes && job->data->wal.branch == 0)) {
        s->restore.failing = fails ? NULL : s->restore.failing;
        report(n, "error", json_string("it has failed"));
    } else if (is(job, "restore_plan") &&
               s->wals.branches[s->restore.target.branch].system_id != dcs_state(n->dcs)->cluster.system_id) {
        report(n, "error", json_string("the target is of another major version"));
    } else if (is(job, "restore_plan")) {
        n->pg.data.untouched = job->counts && job->data == &n->pg.data && n->pg.data.kind != PG_DATA_EMPTY;
        report(n, "result", json_pack("{s:i}", "timeline", (int)sim_wal_timeline(&s->wals, s->restore.target)));
    } else if (is(job, "restore_copy")) {
        end_copy(s, job->data);
        report(n, "result", json_pack("{s:s}", "socket", "/"));
    } else if (is(job, "restore_promote") && job->timeline <= s->restore.foreign) {
        report(n, "result", json_pack("{s:i}", "taken", (int)s->restore.foreign));
    } else if (promotes) {
        end_promotion(n, job->data, job->timeline);
        report(n, "result", json_pack("{s:I}", "lsn", (json_int_t)job->data->checkpoint_lsn));
    } else if (starts_with(job->kind, "upgrade_")) {
        end_upgrade_job(n);
    } else if (is(job, "scrub")) {
        end_scrub(n);
    } else {
        s->scrub.checkpoints += is(job, "checkpoint");
        if (is(job, "restore_release"))
            *job->data = (struct sim_data){0};
        report(n, "result", json_object());
    }
}

bool sim_job_fail(struct sim_node *n)
{
    return n->job.fails = n->agent_up && n->job.life == n->lives && n->job.due_ms != 0;
}

void sim_job_step(struct sim_node *n)
{
    const struct job_request *wanted = agent_wanted_job(n->agent);
    struct sim_job *job = &n->job;

    if (job->life != n->lives)
        job->version = job->due_ms = 0;
    if (job->due_ms == 0) {
        if (wanted->version != 0 && (wanted->version != job->version || job->canceled))
            begin(n, wanted);
        return;
    }
    check_lent(n);
    if (job->writes_ms != 0 && n->sim->world.now_ms >= job->writes_ms)
        overwrite(n);
    if (wanted->version != job->version && !job->canceled) {
        job->canceled = true;
        job->due_ms = n->sim->world.now_ms + sim_random(n->sim, CANCEL_MS) + 1;
        report(n, "progress", json_string("working"));
    }
    if (n->sim->world.now_ms >= job->due_ms)
        end(n);
}

/* ---- the invariants ---- */

void sim_restore_applied(struct sim *s, const struct state *state)
{
    struct sim_restore *r = &s->restore;
    const struct state_transition *t = &state->transition;
    const struct sim_node *holder = sim_node_named(s, state->lock.holder);

    if (t->switched != r->transition.switched) {
        bool back = t->upgrading || t->phase != TRANSITION_TRIAL;
        enum sim_situation of_restore = back ? SIM_RESTORE_UNDONE : SIM_RESTORE_SWITCHED;

        sim_note(s, NULL, "SWITCH to %s, floor %u, keeper '%s'", t->heir, t->floor, t->keeper);
        assert(r->due_nr < SIM_SWITCHES);
        r->due[r->due_nr++] = (struct sim_switch){state->lock.epoch, back, r->target};
        s->stats.situations[t->upgrading ? SIM_VERSION_RETURNED : of_restore]++;
        r->overwritten = NULL;
        r->floor = t->floor;
        r->epoch = state->lock.epoch;
    }
    r->transition = *t;
    sim_upgrade_applied(s, state);
    if (t->version == 0)
        return;
    if (state->lock.granted_index == state->index && (holder->pg.data.lent || pg_timeline(&holder->pg) < t->floor))
        sim_fail(s, "S45: %s is granted the lock with data that a restore has taken or discarded", holder->name);
    if (state->lock.granted_index == state->index && holder == r->overwritten)
        sim_fail(s, "S44: %s is granted the lock with data that a restore has overwritten", holder->name);
    if (state->lock.phase == LOCK_HELD && holder != r->overwritten)
        r->overwritten = NULL;
    for (unsigned i = 0; i < state->sync.standbys_nr; i++) {
        const struct sim_data *d = &sim_node_named(s, state->sync.standbys[i])->pg.data;

        if (d->lent && !d->unresolved)
            sim_fail(s, "S44: %s is in the synchronous set, and a restore has its data", state->sync.standbys[i]);
    }
}

void sim_restore_order(struct sim_node *n, const struct pg_order *order)
{
    const struct state *own = dcs_state(n->dcs); /* the checks may not have seen it yet */
    const struct state_transition *t =
        own->index > sim_check_index(n->sim) ? &own->transition : &n->sim->restore.transition;
    bool replaces = order->kind == PG_ORDER_REWIND || order->kind == PG_ORDER_CLONE;

    sim_upgrade_order(n, t, order);
    if (replaces && t->phase == TRANSITION_TRIAL && strcmp(t->keeper, n->name) == 0 && strcmp(t->worker, n->name) != 0)
        sim_fail(n->sim, "S46: the keeper %s replaces the former data", n->name);
}

/* The operator has discarded the commits after the target, or since the switch, and no others. */
static void follow_switch(struct sim *s, const struct sim_switch *due)
{
    struct sim_restore *r = &s->restore;
    struct sim_clients *c = &s->clients;
    struct sim_pos acked = c->acked, acked_sync = c->acked_sync;

    c->acked = due->back ? r->former : due->target;
    c->acked_sync = due->back ? r->former_sync : due->target;
    c->read = due->back ? (struct sim_pos){0} : due->target;
    r->former = acked;
    r->former_sync = acked_sync;
    r->former_epoch = due->epoch;
}

bool sim_restore_discarded(const struct sim_node *n)
{
    return sim_check_unfenced(n) && n->pg.epoch <= n->sim->restore.former_epoch;
}

/* A start that was under way may end after a later switch, and data may be replaced again before it has opened. */
void sim_restore_opened(struct sim_node *n)
{
    struct sim *s = n->sim;
    struct sim_restore *r = &s->restore;
    struct sim_pos there = sim_pg_pos(&n->pg);

    while (r->due_nr > 0 && n->pg.epoch > r->due[0].epoch) {
        struct sim_switch due = r->due[0];
        bool last;

        memmove(r->due, r->due + 1, --r->due_nr * sizeof(due));
        last = r->due_nr == 0 || n->pg.epoch <= r->due[0].epoch;
        if (last && !due.back &&
            (!sim_wal_has(&s->wals, there, due.target) ||
             sim_wal_common(&s->wals, there, s->clients.acked).lsn > due.target.lsn))
            sim_fail(s, "S45: %s opens after the switch, and its data does not end at the target", n->name);
        follow_switch(s, &due);
    }
}
