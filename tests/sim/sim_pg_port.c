#include "sim_pg_private.h"

#include "sim_pace.h"

#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/agent/slots.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/agent/policy/inheritance.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

/* What an agent sees of its server and does with it: the status query, the storage probe, wanted
 * state and orders, with the times the real port takes (src/agent/postgres). No hook is called from
 * inside a call of the port: what happened is told at the end of a step. */

enum {
    QUERY_MS = 1,
    QUERY_TIMEOUT_MS = 2500,
    STARTING_MS = 20, /* between two tries to connect, at first */
    PROMOTE_POLL_MS = 4,
    PROBE_MS = 2000,
    PROBE_LATE_MS = 1500,
    APPLY_MS = 5,
    LOOK_MS = 15,
    INITDB_MS = 800,
    CHECKPOINT_MS = 40,
    PRE_PROMOTE_MS = 10,
    POST_MS = 80,
    CLONE_MS = 500,
    REWIND_MS = 250,
    CHECK_MS = 12,
    PG_CTL_TIMEOUT_MS = 60000,
    CHECK_TIMEOUT_MS = 10000,
};

static void changed(struct sim_pg *pg)
{
    pg->changed = true;
}

static uint64_t earlier(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* ---- facts ---- */

static void fill_control(struct sim_pg *pg)
{
    const struct sim_data *d = &pg->data;

    pg->facts.control = (struct pg_control){
        .valid = (d->kind == PG_DATA_USED || d->kind == PG_DATA_HALF) && !d->control_hidden,
        .state = d->state,
        .system_id = d->system_id,
        .timeline = d->control_timeline,
        .checkpoint_lsn = d->checkpoint_lsn,
        .redo_lsn = d->checkpoint_lsn,
        .min_recovery_lsn = d->min_recovery_lsn,
        .min_recovery_timeline = d->min_recovery_lsn == 0 ? 0 : pg_timeline(pg),
        .wal_segment_size = 16 << 20,
    };
    pg->facts.checkpoint = (struct pg_checkpoint){0};
    pg->facts.system_id = d->system_id;
}

static void fill_checkpoint(struct sim_pg *pg)
{
    control_outdate(&pg->facts.control);
    pg->facts.checkpoint = (struct pg_checkpoint){pg->data.control_timeline, pg->data.checkpoint_lsn};
}

static void fill_senders(struct sim_pg *pg)
{
    struct pg_facts *f = &pg->facts;

    f->sender_timeout_ms = 60000;
    f->senders_nr = 0;
    for (unsigned i = 0; i < pg->node->sim->nodes_nr && !pg->recovery; i++) {
        const struct sim_sender *from = &pg->senders[i];
        struct pg_sender *to = &f->senders[f->senders_nr];
        unsigned priority;

        if (!from->connected)
            continue;
        f->senders_nr++;
        memset(to, 0, sizeof(*to));
        snprintf(to->application_name, sizeof(to->application_name), "%s",
                 pg->node->sim->nodes[i].name);
        snprintf(to->usename, sizeof(to->usename), "replicator");
        snprintf(to->state, sizeof(to->state), "%s", from->caught_up ? "streaming" : "catchup");
        priority = sim_sync_priority(&pg->sync, to->application_name);
        to->sync_priority = pg->sync.any && priority > 0 ? 1 : (int)priority;
        to->pid = (int)(from->since_ms % INT32_MAX);
        to->sent_lsn = to->write_lsn = to->flush_lsn = to->replay_lsn = from->flush_lsn;
        if (sim_pace_replays(pg_nth(pg, i)))
            to->replay_lsn = earlier(to->flush_lsn, pg_nth(pg, i)->data.replay_lsn);
        snprintf(to->sync_state, sizeof(to->sync_state), "%s",
                 priority == 0  ? "async"
                 : pg->sync.any ? "quorum"
                                : "potential");
    }
    /* "sync": the first of the list that are connected and have caught up. */
    for (unsigned priority = 1, left = pg->sync.any ? 0 : pg->sync.need;
         left > 0 && priority <= pg->sync.nr; priority++) {
        for (unsigned i = 0; i < f->senders_nr && left > 0; i++) {
            if (f->senders[i].sync_priority != (int)priority ||
                strcmp(f->senders[i].state, "streaming") != 0)
                continue;
            snprintf(f->senders[i].sync_state, sizeof(f->senders[i].sync_state), "sync");
            left--;
        }
    }
}

static void fill_slot(struct sim_pg *pg, const char *name, const struct sim_pg_slot *slot, bool active)
{
    struct pg_slot *to = &pg->facts.slots[pg->facts.slots_nr++];

    memset(to, 0, sizeof(*to));
    snprintf(to->name, sizeof(to->name), "%s", name);
    to->active = active;
    to->restart_lsn = slot->restart_lsn;
    to->catalog_xmin = (uint32_t)(slot->rows_lsn / SIM_PG_RECORD);
    if (slot->restart_lsn != 0)
        to->wal = slot->restart_lsn < pg->data.removed_lsn ? SLOT_WAL_LOST : SLOT_WAL_RESERVED;
    to->generation = SLOT_MEMBER;
}

static void fill_slots(struct sim_pg *pg)
{
    char name[NAME_LEN];

    pg->facts.slots_nr = 0;
    for (unsigned i = 0; i < pg->node->sim->nodes_nr; i++) {
        if (!pg->data.slots[i].exists)
            continue;
        slot_name(pg->node->sim->nodes[i].name, name);
        fill_slot(pg, name, &pg->data.slots[i], pg->senders[i].connected);
    }
    sim_slots_fill(pg);
}

/* As in catch_up.c. */
static void fill_catch_up(struct sim_pg *pg)
{
    if (pg->facts.maybe_short && inheritance_of(&pg->facts).position_certain)
        pg->facts.maybe_short = false;
    if (pg->facts.timeline != pg->catch_up_timeline)
        pg->catch_up_lsn = 0;
    pg->catch_up_timeline = pg->facts.timeline;
    if (pg->catch_up_lsn == 0 && pg->streaming)
        pg->catch_up_lsn = pg_nth(pg, pg->from)->data.flush_lsn;
    if (!pg->recovery || (pg->catch_up_lsn != 0 && pg->facts.received_lsn >= pg->catch_up_lsn))
        pg->facts.maybe_short = false;
}

/* The status query's answer. */
static void fill(struct sim_pg *pg)
{
    struct pg_facts *f = &pg->facts;
    struct sim_data *d = &pg->data;

    f->commits_checked = !pg->recovery;
    f->recovery = pg->recovery;
    f->wal_logical = pg->node->sim->setup.slots;
    f->query_ms = pg_local(pg);
    f->query_failing = false;
    f->server_version = 150000;
    f->postmaster_start_us = pg->started_ms * 1000;
    f->flush_lsn = pg->recovery ? 0 : d->flush_lsn;
    f->replayed_lsn = pg->recovery ? d->replay_lsn : 0;
    f->received_lsn = !pg->recovery ? 0 : pg->received_once ? d->flush_lsn : pg->local_end_lsn;
    f->receiver_streaming = pg->recovery && (pg->streaming || pg->streams_rest);
    f->replay_paused = pg->recovery && pg->replay_paused;
    f->replay_delayed = pg->recovery && pg->replay_delayed;
    if (pg->streaming) {
        snprintf(f->receiver_host, sizeof(f->receiver_host), "127.0.0.1");
        f->receiver_port = 5432 + (int)pg->from;
    }
    f->timeline = pg_timeline(pg); /* of its WAL files, if nobody sends any */
    if (pg->recovery) {
        d->min_recovery_lsn = d->replay_lsn;
        sim_pace_restartpoint(pg);
    }
    fill_checkpoint(pg);
    f->epoch_loaded = pg->epoch;
    if (pg->node->sim->restore.floor != 0 && !pg->recovery)
        snprintf(f->last_archived.name, sizeof(f->last_archived.name), "%08X0000000000000001", f->timeline);
    snprintf(f->sync_names, sizeof(f->sync_names), "%s", pg->loaded_sync);
    f->commits_blocked = !f->recovery && strcmp(pg->loaded_sync, SYNC_BLOCK) == 0;
    if (pg->node->sim->setup.init_defaults) {
        f->holds_all = f->holds_consumers = f->can_shut_out = true;
        f->sync_names_set = pg->loaded_sync[0] != '\0' && strcmp(pg->loaded_sync, SYNC_BLOCK) != 0;
    }
    sim_archive_fill(pg);
    fill_catch_up(pg);
    fill_senders(pg);
    fill_slots(pg);
}

/* What the server's history file says. */
static void fill_history(struct sim_pg *pg)
{
    const struct sim_branch *branches = pg->wals->branches, *branch = &branches[pg->data.wal.branch];
    struct pg_facts *f = &pg->facts;

    f->origin = (struct timeline_origin){.id = branch->timeline};
    if (branch->parent != 0) {
        f->origin.parent = branches[branch->parent].timeline;
        f->origin.lsn = branch->start;
    }
    if (pg->history_branch == pg->data.wal.branch)
        return;
    pg->history_branch = pg->data.wal.branch;
    f->history = pg->history + LENGTH_OF(pg->history);
    f->history_nr = 0;
    while (branch->parent != 0 && f->history > pg->history) {
        f->history--;
        f->history_nr++;
        *f->history = (struct pg_history_line){branches[branch->parent].timeline, branch->start,
                                               HISTORY_PROMOTION_REASON};
        branch = &branches[branch->parent];
    }
}

static void query_later(struct sim_pg *pg, uint64_t ms)
{
    pg->query_due_ms = pg_now(pg) + ms;
    pg->query_since_ms = 0;
}

static void query_failed(struct sim_pg *pg, bool refused)
{
    struct pg_facts *f = &pg->facts;

    pg->query_tries++;
    if (f->run == PG_RUN_UP) {
        if (!f->query_failing)
            changed(pg);
        f->query_failing = true;
        if (refused) {
            f->run = PG_RUN_STARTING;
            changed(pg);
        }
    }
    query_later(pg, f->run == PG_RUN_UP || pg->query_tries > 200 ? 500
                    : pg->query_tries > 100                      ? 100
                                                                 : STARTING_MS);
}

/* What file_status.c finds out. The other facts keep their last values. */
static void fill_from_files(struct sim_pg *pg)
{
    struct pg_facts *f = &pg->facts;

    if (pg->recovery || f->run != PG_RUN_UP)
        f->flush_lsn = 0;
    if (pg->recovery) {
        f->received_lsn = pg->data.flush_lsn;
        if (f->run != PG_RUN_UP)
            f->replayed_lsn = pg->data.min_recovery_lsn;
        pg->data.min_recovery_lsn = pg->data.replay_lsn;
        sim_pace_restartpoint(pg);
    }
    f->run = PG_RUN_UP;
    f->recovery = pg->recovery;
    f->receiver_streaming = pg->recovery && pg->streaming;
    f->timeline = pg_timeline(pg);
    fill_checkpoint(pg);
    f->query_failing = true;
    f->files_ms = pg_local(pg);
    f->copies_timeline = pg->wants_logical && pg->data.logical.made != 0 ? pg->data.logical.timeline : UINT32_MAX;
    fill_history(pg);
    query_later(pg, f->order == PG_ORDER_PROMOTE ? 50 : 500);
    changed(pg);
}

/* As in file_status.c: a standby that started without an upstream needs the end of its WAL files to vote. */
static bool lacks_received_lsn(const struct sim_pg *pg)
{
    return pg->facts.recovery && pg->facts.received_lsn == 0 && pg->want_upstream.name[0] == '\0' &&
           pg->facts.order == PG_ORDER_NONE;
}

/* To save events, a promotion that has much to replay is polled less often. */
static uint64_t promote_poll_ms(const struct sim_pg *pg)
{
    return PROMOTE_POLL_MS + earlier(sim_pace_replay_ms(pg, pg->data.flush_lsn) / 4, 200);
}

static void query_step(struct sim_pg *pg)
{
    uint64_t now_ms = pg_now(pg);

    if (pg->facts.run == PG_RUN_NONE || pg->facts.run == PG_RUN_STOPPING ||
        now_ms < pg->query_due_ms)
        return;
    if (pg_frozen(pg) || pg->doomed) { /* no answer until the time-out */
        if (pg->query_since_ms == 0)
            pg->query_since_ms = now_ms;
        if (now_ms >= pg->query_since_ms + QUERY_TIMEOUT_MS)
            query_failed(pg, false);
        else
            pg->query_due_ms = earlier(pg->query_since_ms + QUERY_TIMEOUT_MS, now_ms + 200);
        return;
    }
    if (pg->server != SIM_SERVER_UP) {
        query_failed(pg, true);
        return;
    }
    if (pg_on(pg, SIM_PG_QUERY_FAILS)) {
        query_failed(pg, false);
        return;
    }
    if (pg_on(pg, SIM_PG_NO_SQL)) {
        fill_from_files(pg);
        return;
    }
    pg->query_tries = 0;
    pg->facts.run = PG_RUN_UP;
    fill(pg);
    fill_history(pg);
    query_later(pg, pg->facts.order == PG_ORDER_PROMOTE ? promote_poll_ms(pg) : ha_look_ms(&pg->facts, pg->loop_wait_ms));
    if (lacks_received_lsn(pg)) {
        pg->local_end_lsn = pg->data.flush_lsn;
        query_later(pg, QUERY_MS);
    }
    changed(pg);
}

static void find_starts(struct sim_pg *pg)
{
    struct pg_starts *starts = &pg->facts.starts;

    if (pg->data.started_ns != starts->own_ns) {
        starts->own_ns = 0;
        starts->other_ns = pg->data.started_ns;
    }
}

static void sees_server(struct sim_pg *pg)
{
    struct pg_facts *f = &pg->facts;

    pg->seen_life = pg->life;
    pg->expected_end = false;
    pg->control_note.valid = f->order == PG_ORDER_START_PRIMARY;
    pg->control_note.shut_down = f->control.state == PG_CONTROL_SHUTDOWN;
    pg->control_note.checkpoint_lsn = f->control.checkpoint_lsn;
    pg->control_note.open_before = f->open_server;
    if (f->order != PG_ORDER_LOOK) {
        control_outdate(&f->control);
        f->starts.own_ns = ++pg->data.started_ns;
    }
    f->open_server = pg->life;
    f->shut_out = pg->shut_out;
    pg->admits = false;
    f->pid = (int)(1000 + pg->life);
    f->start_ticks = pg->started_ms + 1;
    f->crashed = f->detached = false;
    f->liveness = (struct pg_liveness){0};
    f->run = PG_RUN_STARTING;
    f->query_ms = f->files_ms = pg->local_end_lsn = 0;
    f->timeline = 0;
    f->query_failing = false;
    pg->query_tries = 0;
    query_later(pg, QUERY_MS);
    changed(pg);
}

/* The pidfd says that the postmaster is gone; what it left behind is killed before anybody hears of
 * it. */
static void sees_end(struct sim_pg *pg)
{
    struct pg_facts *f = &pg->facts;

    pg_server_kill(pg, false);
    if (sim_pg_lives(pg))
        return; /* survivors: tried again */
    pg->seen_life = 0;
    f->pid = 0;
    f->start_ticks = 0;
    f->crashed = !pg->expected_end;
    f->run = PG_RUN_NONE;
    f->query_failing = f->receiver_streaming = f->archive_recovery = false;
    f->senders_nr = 0;
    f->control.valid = false;
    pg->query_due_ms = UINT64_MAX;
    pg->control_due_ms = pg_now(pg) + 2 + pg_random(pg, 5);
    changed(pg);
}

/* ---- the storage prober ---- */

static void probe_step(struct sim_pg *pg)
{
    struct pg_facts *f = &pg->facts;
    bool ok = !pg_storage_hangs(pg) && !pg_on(pg, SIM_PG_DATA_FULL);

    if (!pg->storage_probe || pg_now(pg) < pg->probe_due_ms)
        return;
    pg->probe_due_ms = pg_now(pg) + PROBE_MS;
    if (f->data != PG_DATA_USED)
        return;
    if (ok)
        f->storage_ms = pg_local(pg);
    else if (pg_storage_hangs(pg) && pg_local(pg) - f->storage_ms < PROBE_LATE_MS)
        return; /* a write is under way */
    if (f->storage_ok != ok) {
        f->storage_ok = ok;
        changed(pg);
    }
}

/* ---- liveness.c ---- */

static bool starves(const struct sim_pg *pg)
{
    return pg_now(pg) < pg->starved_ms;
}

static bool stop_stalls(const struct sim_pg *pg)
{
    return pg->facts.run == PG_RUN_STOPPING && (pg_postmaster_frozen(pg) || pg_storage_hangs(pg));
}

/* To save events, a healthy server gets only the one sample that ends a silence or a stall. */
static bool liveness_wanted(const struct sim_pg *pg)
{
    const struct pg_facts *f = &pg->facts;
    bool watched = !pg->recovery || f->run == PG_RUN_STOPPING;

    return pg->seen_life != 0 &&
           ((watched && (pg_postmaster_frozen(pg) || starves(pg))) || stop_stalls(pg) || f->liveness.unanswered ||
            f->liveness.stopping);
}

static void liveness_step(struct sim_pg *pg)
{
    bool silent = pg_postmaster_frozen(pg) || starves(pg);

    if (!liveness_wanted(pg) || pg_now(pg) < pg->liveness_due_ms)
        return;
    pg->liveness_due_ms = pg_now(pg) + LIVENESS_EVERY_MS;
    pg->facts.liveness = (struct pg_liveness){.at_ms = pg_local(pg),
                                              .unanswered = silent,
                                              .state = starves(pg) || pg->doomed ? POSTMASTER_RUNNABLE : POSTMASTER_IDLE,
                                              .work = silent ? pg->facts.liveness.work : pg_now(pg),
                                              .stopping = stop_stalls(pg),
                                              .stop_timeout_ms = PG_CTL_TIMEOUT_MS};
    changed(pg);
}

/* ---- settings ---- */

static void settings_write(struct sim_pg *pg)
{
    if (pg->sync_wanted)
        memcpy(pg->data.sync_names, pg->sync_names, sizeof(pg->data.sync_names));
    pg->data.upstream = pg->want_upstream;
}

static bool may_apply(const struct sim_pg *pg)
{
    return pg->facts.order == PG_ORDER_NONE || pg->facts.order == PG_ORDER_START_STANDBY;
}

static void apply_step(struct sim_pg *pg)
{
    if (pg_now(pg) < pg->apply_due_ms || !may_apply(pg) || pg->seen_life == 0)
        return;
    pg->apply_due_ms = UINT64_MAX;
    settings_write(pg);
    if (pg->server != SIM_SERVER_NONE)
        pg_reload(pg); /* SIGHUP: also one that recovers after a crash of its own hears it */
    if (pg->shut_out && pg->admits) {
        pg->shut_out = pg->facts.shut_out = false;
        sim_clients_admitted(pg);
    }
    query_later(pg, QUERY_MS);
}

static void apply_soon(struct sim_pg *pg)
{
    pg->apply_due_ms = pg_now(pg) + pg_takes(pg, APPLY_MS);
}

/* ---- orders ---- */

static void __attribute__((format(printf, 3, 4)))
order_end(struct sim_pg *pg, int err, const char *fmt, ...)
{
    va_list args;

    pg->result.kind = pg->order.kind;
    pg->result.err = err;
    va_start(args, fmt);
    vsnprintf(pg->result.errmsg, sizeof(pg->result.errmsg), fmt, args);
    va_end(args);
    pg->facts.progress_percent = 255;
    pg->order_due_ms = pg->order_deadline_ms = UINT64_MAX;
    pg->ended = true;
    changed(pg);
}

static void order_done(struct sim_pg *pg)
{
    order_end(pg, 0, "%s", "");
}

static void next_phase(struct sim_pg *pg, uint64_t ms)
{
    pg->phase++;
    pg->order_due_ms = pg_now(pg) + ms;
}

/* Look again when something happened, at the latest in so long. */
static void wait_more(struct sim_pg *pg, uint64_t ms)
{
    pg->order_due_ms = pg_now(pg) + ms;
}

static void set_data(struct sim_pg *pg, enum pg_data kind, bool half_rewound)
{
    pg->data.kind = pg->facts.data = kind;
    pg->data.half_rewound = pg->facts.half_rewound = half_rewound;
    pg->data.lent = pg->facts.lent = pg->facts.untouched = false;
}

static void step_look(struct sim_pg *pg)
{
    struct pg_facts *f = &pg->facts;

    if (pg->phase == 0) {
        if (pg->server == SIM_SERVER_NONE) /* what is left of one is killed first */
            pg_server_kill(pg, false);
        if (pg->server == SIM_SERVER_NONE && sim_pg_lives(pg)) {
            order_end(pg, ERR_BUSY, "processes hang in the kernel");
            return;
        }
        f->data = pg->data.kind;
        f->half_rewound = pg->data.half_rewound;
        f->lent = pg->data.lent;
        f->untouched = pg->data.untouched && f->data == PG_DATA_USED;
        f->reinits = pg->reinits;
        memcpy(f->provenance, pg->data.provenance, sizeof(f->provenance));
        memcpy(f->start_record, pg->data.start_record, sizeof(f->start_record));
        memcpy(f->inheritance, pg->data.inheritance, sizeof(f->inheritance));
        find_starts(pg);
        f->standby_signal = pg->data.standby_signal;
        if (f->data == PG_DATA_EMPTY)
            memset(&f->control, 0, sizeof(f->control));
        else
            fill_control(pg);
        if (f->data == PG_DATA_EMPTY)
            f->system_id = 0;
        if (pg->server == SIM_SERVER_NONE || pg->seen_life != 0) {
            order_done(pg);
            return;
        }
        sees_server(pg);
        f->adopted = true;
        next_phase(pg, 20);
        return;
    }
    if (f->run == PG_RUN_NONE || f->run == PG_RUN_UP || pg_local(pg) > f->order_started_ms + 2000)
        order_done(pg);
    else
        wait_more(pg, 20);
}

static void step_initdb(struct sim_pg *pg)
{
    if (pg->phase == 0) {
        set_data(pg, PG_DATA_HALF, false);
        next_phase(pg, pg_takes(pg, INITDB_MS));
        return;
    }
    if (pg_take(pg, SIM_PG_INITDB_FAILS) || pg_on(pg, SIM_PG_DATA_FULL)) {
        set_data(pg, PG_DATA_EMPTY, false); /* what is left is cleared away */
        order_end(pg, ERR_CHILD, "initdb failed");
        return;
    }
    pg_bootstrap(pg);
    set_data(pg, PG_DATA_USED, false);
    pg->facts.standby_signal = false;
    fill_control(pg);
    order_done(pg);
}

/* As seq_provenance_synced(). */
static bool awaits_provenance(struct sim_pg *pg)
{
    if (pg->record_writes[PG_FILE_PROVENANCE].pending) {
        wait_more(pg, PROMOTE_POLL_MS);
        return true;
    }
    sim_records_check(pg);
    return false;
}

static void start_failed(struct sim_pg *pg)
{
    order_end(pg, ERR_CHILD, "PostgreSQL ended during its start");
}

static void step_start(struct sim_pg *pg, bool standby)
{
    struct pg_facts *f = &pg->facts;

    if (pg->phase == 0) {
        if (pg->seen_life != 0 || f->data != PG_DATA_USED) {
            order_end(pg, ERR_EXISTS,
                      "PostgreSQL is running already, or there is nothing to start on");
            return;
        }
        if (!standby && awaits_provenance(pg))
            return;
        if (standby)
            pg->want_upstream = pg->order.upstream;
        pg->epoch = standby ? 0 : pg->order.epoch;
        pg->shut_out = pg->order.shut_out;
        settings_write(pg);
        pg->data.reserved_timeline = 0;
        fill_control(pg);
        find_starts(pg);
        f->standby_signal = standby;
        f->adopted = false;
        if (standby) {
            sim_slots_copy(pg);
            pg->catch_up_lsn = 0;
            f->maybe_short = (f->maybe_short || f->crashed) && pg->data.state != PG_CONTROL_SHUTDOWN;
        }
        if (pg->data.start_error != NULL)
            snprintf(f->failure, sizeof(f->failure), "PostgreSQL did not start: %s", pg->data.start_error);
        else
            f->failure[0] = '\0';
        f->failure_code = pg->data.start_error != NULL ? CODE_START_FAILED : CODE_NONE;
        if (pg->data.start_error != NULL || !pg_server_start(pg, standby)) {
            f->crashed = true;
            start_failed(pg);
            return;
        }
        sees_server(pg);
        next_phase(pg, STARTING_MS);
        return;
    }
    if (pg->seen_life == 0)
        start_failed(pg);
    else if (f->run == PG_RUN_UP && pg_position_ms(f) != 0)
        order_done(pg);
    else
        wait_more(pg, STARTING_MS);
}

static void step_promote(struct sim_pg *pg)
{
    struct pg_facts *f = &pg->facts;

    switch (pg->phase) {
    case 0:
        if (f->run != PG_RUN_UP || !f->recovery) {
            order_end(pg, ERR_STOPPED, "PostgreSQL does not run as a standby");
            return;
        }
        if (pg->order.shut_out) {
            pg->shut_out = f->shut_out = true;
            pg->admits = false;
        }
        settings_write(pg);
        next_phase(pg, pg_takes(pg, PRE_PROMOTE_MS));
        return;
    case 1: /* the epoch is loaded, pre_promote has run */
        if (awaits_provenance(pg))
            return;
        if (pg_take(pg, SIM_PG_PRE_PROMOTE_FAILS)) {
            order_end(pg, ERR_CHILD, "pre_promote failed");
            return;
        }
        if (pg->server != SIM_SERVER_UP || pg_frozen(pg)) {
            order_end(pg, ERR_TIMEOUT, "the server has not loaded pgquorum.epoch: not promoted");
            return;
        }
        pg_reload(pg);
        pg->epoch = pg->order.epoch;
        if (pg->order.timeline > pg_timeline(pg) + 1)
            pg->data.reserved_timeline = pg->order.timeline - 1;
        pg->result.number_used = pg->result.may_open = true;
        sim_slots_promote(pg);
        pg_server_promote(pg);
        query_later(pg, PROMOTE_POLL_MS);
        next_phase(pg, PROMOTE_POLL_MS);
        return;
    default:
        break;
    }
    if (pg->seen_life == 0) {
        order_end(pg, ERR_CHILD, "PostgreSQL ended during its promotion");
    } else if (f->run == PG_RUN_STARTING) {
        order_end(pg, ERR_CHILD, "PostgreSQL restarted itself during its promotion");
    } else if (f->run == PG_RUN_UP && !f->recovery) {
        pg->result.timeline = f->timeline;
        pg->result.lsn = f->flush_lsn;
        f->standby_signal = false;
        order_done(pg);
    } else {
        bool replays = sim_pace_replays(pg) && pg->replayed_ms + STARTING_MS >= pg_now(pg);

        if (replays)
            pg->order_deadline_ms = pg_now(pg) + PG_CTL_TIMEOUT_MS;
        if (replays || pg_on(pg, SIM_PG_LONG_REPLAY))
            f->progress_ms = pg_local(pg);
        wait_more(pg, promote_poll_ms(pg) * 2);
    }
}

static void stop_signal(struct sim_pg *pg, bool immediate)
{
    if (pg->seen_life == 0)
        return;
    pg->expected_end = true;
    pg->facts.run = PG_RUN_STOPPING;
    pg->query_due_ms = pg->order_deadline_ms = UINT64_MAX; /* policy/hang.c ends a stop that makes no progress */
    pg_server_stop(pg, immediate);
    changed(pg);
}

static void step_stop(struct sim_pg *pg)
{
    struct pg_facts *f = &pg->facts;

    switch (pg->phase) {
    case 0:
        if (!pg->order.immediate && pg->order.checkpoint && f->run == PG_RUN_UP)
            next_phase(pg, pg_takes(pg, CHECKPOINT_MS));
        else
            next_phase(pg, 0);
        return;
    case 1:
        if (pg->order.checkpoint && pg->server == SIM_SERVER_UP && !pg->recovery && !pg_frozen(pg) &&
            !pg->drain.begun) {
            if (pg_storage_hangs(pg)) {
                wait_more(pg, 20);
                return;
            }
            pg_checkpoint(pg);
        }
        if (pg->order.checkpoint && !pg->order.immediate && sim_drain_goes_on(pg)) {
            wait_more(pg, DRAIN_EVERY_MS);
            return;
        }
        stop_signal(pg, pg->order.immediate);
        next_phase(pg, STARTING_MS);
        return;
    default:
        break;
    }
    if (pg->seen_life != 0) {
        wait_more(pg, STARTING_MS);
        return;
    }
    if (pg->order_deadline_ms == UINT64_MAX)
        pg->order_deadline_ms = pg_now(pg) + PG_CTL_TIMEOUT_MS;
    if (pg->order.recover && (pg_storage_hangs(pg) || pg_on(pg, SIM_PG_NEVER_OPENS))) {
        wait_more(pg, STARTING_MS);
        return;
    }
    if (pg->order.recover && !pg_on(pg, SIM_PG_WAL_FULL))
        pg_recover(pg);
    fill_control(pg);
    pg->result.timeline = f->control.timeline;
    if (f->control.state == PG_CONTROL_SHUTDOWN)
        pg->result.lsn = f->control.checkpoint_lsn;
    else if (f->control.state == PG_CONTROL_SHUTDOWN_IN_RECOVERY) {
        pg->result.lsn = f->control.min_recovery_lsn;
        pg->result.timeline = f->control.min_recovery_timeline;
    }
    order_done(pg);
}

static void step_restart(struct sim_pg *pg)
{
    bool standby = pg->facts.run == PG_RUN_UP ? pg->facts.recovery : pg->facts.standby_signal;

    switch (pg->phase) {
    case 0:
        if (sim_drain_goes_on(pg)) {
            wait_more(pg, DRAIN_EVERY_MS);
            return;
        }
        pg->data.standby_signal = standby;
        stop_signal(pg, false);
        next_phase(pg, STARTING_MS);
        return;
    case 1:
        if (pg->seen_life != 0) {
            wait_more(pg, STARTING_MS);
            return;
        }
        pg->order_deadline_ms = pg_now(pg) + PG_CTL_TIMEOUT_MS;
        fill_control(pg);
        settings_write(pg);
        pg->facts.standby_signal = pg->data.standby_signal;
        if (pg->wants_logical && pg->data.logical.timeline < pg->order.drop_copies_below)
            memset(&pg->data.logical, 0, sizeof(pg->data.logical));
        if (pg->data.standby_signal)
            sim_slots_copy(pg);
        if (!pg_server_start(pg, pg->data.standby_signal)) {
            start_failed(pg);
            return;
        }
        sees_server(pg);
        next_phase(pg, STARTING_MS);
        return;
    default:
        step_start(pg, pg->data.standby_signal);
    }
}

static void step_post_bootstrap(struct sim_pg *pg)
{
    if (pg->phase == 0)
        next_phase(pg, pg_takes(pg, POST_MS));
    else if (pg->server != SIM_SERVER_UP || pg->recovery || pg_storage_hangs(pg))
        order_end(pg, ERR_CONN, "post_bootstrap: no answer from the server");
    else
        order_done(pg);
}

static bool another_standby_has_it(const struct sim_pg *pg)
{
    const struct sim *s = pg->node->sim;

    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (&n->pg != pg && n->pg.data.kind == PG_DATA_USED && n->pg.data.standby_signal &&
            n->pg.data.wal.lsn > pg->data.wal.lsn)
            return true;
    }
    return false;
}

static void step_clone(struct sim_pg *pg)
{
    struct sim_pg *from = pg_server_at(pg, &pg->order.upstream);
    struct sim_data next;

    switch (pg->phase) {
    case 0:
        if (pg->one_directory && pg->data.kind == PG_DATA_USED && pg->order.keep.until_copied) {
            pg->result.old_data_kept = true;
            order_end(pg, ERR_REFUSED, "the disk cannot hold both");
            return;
        }
        if (pg->one_directory && pg->data.kind == PG_DATA_USED && pg->order.reinits.count != 0 &&
            !another_standby_has_it(pg))
            sim_fail(pg->node->sim, "S66: %s deletes the only data beside the primary's", pg->node->name);
        if (pg->seen_life != 0) {
            if (pg->order.reinits.count == 0) {
                order_end(pg, ERR_BUSY, "PostgreSQL is running");
                return;
            }
            if (pg->facts.run != PG_RUN_STOPPING)
                stop_signal(pg, true);
            wait_more(pg, STARTING_MS);
            return;
        }
        if (pg->order.reinits.count != 0)
            pg->facts.reinits = pg->reinits = pg->order.reinits;
        if (pg->data.kind == PG_DATA_USED && !pg->order.may_replace) {
            order_end(pg, ERR_EXISTS, "the data directory is in use");
            return;
        }
        if (from != NULL && !sim_files_keep(pg->node, from->node)) {
            order_end(pg, ERR_NOSPACE, "cannot keep the files that the source has lost");
            return;
        }
        sim_clients_destroyed(pg, (struct sim_pos){0}, "replaced by a copy");
        if (pg->order.heals || (pg->node->sim->scrub.on && pg->order.keep.until_clean && !pg->one_directory &&
                                pg->data.kind == PG_DATA_USED))
            pg->node->damage.kept = true;
        pg->data = (struct sim_data){.kind = PG_DATA_HALF};
        set_data(pg, PG_DATA_HALF, false);
        next_phase(pg, pg_takes(pg, CLONE_MS) + sim_pace_operation_ms(pg));
        return;
    default:
        break;
    }
    if (pg_take(pg, SIM_PG_CLONE_BREAKS) || pg_on(pg, SIM_PG_DATA_FULL) || from == NULL ||
        from->server != SIM_SERVER_UP) {
        order_end(pg, ERR_CHILD, "pg_basebackup failed half-way");
        return;
    }
    next = (struct sim_data){
        .kind = PG_DATA_USED,
        .standby_signal = true,
        .system_id = from->data.system_id,
        .wal = sim_pg_durable(from),
        .file = sim_files_copy(from->node),
        .state = PG_CONTROL_IN_ARCHIVE_RECOVERY,
        .control_timeline = from->data.control_timeline,
        .checkpoint_lsn = from->data.checkpoint_lsn,
        .newest_timeline = pg_timeline(from),
        .removed_lsn = from->data.checkpoint_lsn / SIM_PG_SEGMENT *
                       SIM_PG_SEGMENT, /* a copy brings no older WAL */
        .vacuumed_lsn = from->data.vacuumed_lsn,
        .vacuum_at_lsn = from->data.vacuum_at_lsn,
    };
    next.flush_lsn = next.replay_lsn = next.consistent_lsn = next.min_recovery_lsn = next.wal.lsn;
    if (!sim_scrub_copy(pg->node, from->node, &next.pages)) {
        order_end(pg, ERR_CHILD, "pg_basebackup: error: checksum error occurred");
        return;
    }
    pg->data = next;
    set_data(pg, PG_DATA_USED, false);
    pg->facts.standby_signal = true;
    fill_control(pg);
    order_done(pg);
}

/* What pg_rewind makes of the two histories: true when it has to do something. */
static bool rewind_needed(const struct sim_pg *pg, const struct sim_pg *from)
{
    uint64_t leaves;

    if (from->data.control_timeline == pg->data.control_timeline)
        return false; /* "source and target cluster are on the same timeline" */
    /* The target's end lies on the source's way: "no rewind required". */
    return !(sim_wal_leaves(pg->wals, from->data.wal, pg_timeline(pg), &leaves) &&
             leaves >= pg->data.wal.lsn);
}

static void rewind_finish(struct sim_pg *pg, const struct sim_pg *from)
{
    struct sim_data *d = &pg->data;

    d->wal = sim_pg_durable(from);
    d->file = sim_files_copy(from->node);
    d->flush_lsn = d->replay_lsn = d->wal.lsn;
    d->damage_lsn = 0;
    d->consistent_lsn = from->data.wal.lsn; /* pg_current_wal_insert_lsn() of the source */
    d->min_recovery_lsn = d->consistent_lsn;
    d->state = PG_CONTROL_IN_ARCHIVE_RECOVERY;
    d->control_timeline = from->data.control_timeline;
    d->checkpoint_lsn = from->data.checkpoint_lsn;
    d->newest_timeline = from->data.newest_timeline;
    d->removed_lsn = from->data.removed_lsn;
    memset(d->slots, 0, sizeof(d->slots));
    memset(&d->logical, 0, sizeof(d->logical));
    d->vacuumed_lsn = from->data.vacuumed_lsn;
    d->vacuum_at_lsn = from->data.vacuum_at_lsn;
}

static void step_rewind(struct sim_pg *pg)
{
    struct sim_pg *from = pg_server_at(pg, &pg->order.upstream);

    switch (pg->phase) {
    case 0:
        if (pg->data.kind != PG_DATA_USED) {
            order_end(pg, ERR_INVALID, "there is no whole data directory to rewind");
            return;
        }
        stop_signal(pg, false);
        next_phase(pg, STARTING_MS);
        return;
    case 1:
        if (pg->seen_life != 0 || pg->doomed) {
            wait_more(pg, STARTING_MS);
            return;
        }
        pg->epoch = 0;
        pg_recover(pg);
        next_phase(pg, pg_takes(pg, REWIND_MS) / 2);
        return;
    case 2:
        fill_control(pg);
        if (from == NULL || from->recovery || pg_take(pg, SIM_PG_REWIND_REFUSES) ||
            from->data.system_id != pg->data.system_id) {
            order_end(pg, ERR_CHILD, "pg_rewind refused");
            return;
        }
        if (!sim_files_keep(pg->node, from->node)) {
            order_end(pg, ERR_NOSPACE, "cannot keep the files that the source has lost");
            return;
        }
        if (!rewind_needed(pg, from)) {
            pg->facts.standby_signal = pg->data.standby_signal = true;
            order_done(pg);
            return;
        }
        sim_clients_destroyed(pg, sim_wal_common(pg->wals, pg->data.wal, from->data.wal),
                              "rewound");
        set_data(pg, PG_DATA_HALF, true);
        next_phase(pg, pg_takes(pg, REWIND_MS) + sim_pace_operation_ms(pg));
        return;
    default:
        break;
    }
    if (from == NULL || from->recovery || pg_take(pg, SIM_PG_REWIND_BREAKS) ||
        pg_on(pg, SIM_PG_DATA_FULL)) {
        order_end(pg, ERR_CHILD, "pg_rewind failed half-way");
        return;
    }
    rewind_finish(pg, from);
    pg->facts.standby_signal = pg->data.standby_signal = true;
    set_data(pg, PG_DATA_USED, false);
    fill_control(pg);
    order_done(pg);
}

/* What a standby lacks, if it is not too much: synced here first, as a walsender sends only what is. */
static void lossless_rest(struct sim_pg *pg, uint64_t end)
{
    struct wal_rest *rest = &pg->result.rest;
    struct sim_pos pos = pg->data.wal;
    uint64_t from = pg->order.lsn_end - SIM_PG_BLOCK;

    if (end != pos.lsn || end - from > WAL_REST_MAX || pg_storage_hangs(pg))
        return;
    pg->node->sim->stats.situations[SIM_WITNESS_SAW_TAIL] += pg->node->sim->setup.witnesses != 0;
    pg->data.flush_lsn = end;
    memcpy(pg->rest, &pos, sizeof(pos));
    *rest = (struct wal_rest){
        .timeline = pg_timeline(pg), .len = (uint32_t)(end - from), .lsn = from, .bytes = pg->rest};
}

/* What lossless.c finds in the WAL of the asked timeline: numbers only, as in reality. */
static void step_lossless(struct sim_pg *pg)
{
    uint64_t end;
    uint32_t timeline = pg->order.timeline != 0 ? pg->order.timeline : pg->data.control_timeline;

    if (pg->seen_life != 0 || pg->order.lsn == 0 || pg->order.lsn_end < pg->order.lsn) {
        order_end(pg, ERR_INVALID, "no position to compare with, or PostgreSQL is running");
        return;
    }
    if (pg_timeline(pg) > timeline) { /* it has begun a newer one: see check.c */
        pg->result.finding = PG_FOUND_MORE;
        pg->result.timeline = pg_timeline(pg);
        order_done(pg);
        return;
    }
    if (!sim_wal_leaves(pg->wals, pg->data.wal, timeline, &end) ||
        pg->order.lsn < pg->data.removed_lsn || pg->order.lsn > end) {
        order_end(pg, ERR_UNKNOWN, "the WAL of that position was not found");
        return;
    }
    if (pg->data.damage_lsn >= pg->order.lsn)
        end = pg_readable(pg, end);
    pg->result.finding = end > pg->order.lsn_end ? PG_FOUND_MORE : PG_FOUND_LOSSLESS;
    pg->result.lsn = end;
    pg->result.timeline = timeline;
    if (pg->result.finding == PG_FOUND_MORE)
        lossless_rest(pg, end);
    order_done(pg);
}

static void step_check_wal(struct sim_pg *pg)
{
    pg->result.lsn = pg_readable(pg, pg->data.wal.lsn);
    pg->result.finding = pg->result.lsn >= pg->order.lsn_end ? PG_FOUND_LOSSLESS : PG_FOUND_DAMAGED;
    order_done(pg);
}

static void step_divergence(struct sim_pg *pg)
{
    const struct sim_data *d = &pg->data;
    const struct sim_pg *from = pg_server_at(pg, &pg->order.upstream);
    struct history_position local = {.timeline = pg_timeline(pg), .lsn = d->replay_lsn};
    struct pg_history_line line = {.timeline = local.timeline};
    uint32_t theirs;

    if (pg->facts.run == PG_RUN_UP && !pg->facts.recovery) {
        order_end(pg, ERR_INVALID, "PostgreSQL runs as a primary");
        return;
    }
    if (from == NULL || from->recovery || pg->data.kind != PG_DATA_USED) {
        order_end(pg, ERR_CONN, "the primary does not answer");
        return;
    }
    if (pg->facts.run != PG_RUN_UP) {
        fill_control(pg);
        local.timeline = d->control_timeline;
        switch (d->state) {
        case PG_CONTROL_SHUTDOWN:
            local.primary = true;
            local.lsn = d->checkpoint_lsn;
            local.end = d->checkpoint_lsn + SIM_PG_RECORD;
            break;
        case PG_CONTROL_SHUTDOWN_IN_RECOVERY:
        case PG_CONTROL_IN_ARCHIVE_RECOVERY:
            local.timeline = pg_timeline(pg);
            local.lsn = d->min_recovery_lsn;
            break;
        default: /* crashed: the end of its WAL; a promotion notes its timeline before it opens */
            local.timeline = pg_timeline(pg);
            local.lsn = pg_readable(pg, d->wal.lsn);
            break;
        }
    }
    line.timeline = local.timeline;
    theirs = pg_timeline(from);
    pg->result.finding = PG_FOUND_DIVERGED;
    if (theirs <= local.timeline)
        pg->result.finding = history_compare(NULL, 0, theirs, &local);
    else if (sim_wal_leaves(pg->wals, from->data.wal, local.timeline, &line.lsn))
        pg->result.finding = history_compare(&line, 1, theirs, &local);
    pg->result.wal_gone = pg->wal_gap && pg->result.finding == PG_FOUND_SAME;
    pg->result.wal_awaited = pg->result.wal_gone && pg->facts.run == PG_RUN_UP && !pg_on(pg, SIM_PG_REPLAY_STALLS);
    pg->result.replay_pending = pg->facts.run == PG_RUN_UP && pg_on(pg, SIM_PG_REPLAY_STALLS) && d->replay_lsn < d->wal.lsn;
    if (pg->facts.run == PG_RUN_UP && sim_pace_replays(pg)) {
        pg->result.wal_awaited = false;
        pg->result.replay_pending = true;
    }
    pg->result.delayed = pg->facts.run == PG_RUN_UP && pg->replay_delayed;
    pg->result.timeline = theirs;
    pg->result.own_timeline = local.timeline;
    pg->result.own_timeline_shared =
        theirs == local.timeline || sim_wal_leaves(pg->wals, from->data.wal, local.timeline, &line.lsn);
    pg->result.fork_lsn = d->wal.branch != from->data.wal.branch ? sim_wal_common(pg->wals, from->data.wal, d->wal).lsn : 0;
    pg->result.lsn = local.lsn;
    if (pg->order.records_lsn != 0)
        pg->result.records = d->other_records ? WAL_DIFFERS : WAL_AGREES;
    order_done(pg);
}

/* Any record may be a commit. */
static bool has_commits_to_keep(struct sim_pg *pg)
{
    uint64_t end;

    if (pg->order.doubt != NULL)
        return pg->data.wal.lsn >= pg->order.lsn + SIM_PG_RECORD;
    return pg->salvaged_epoch != pg->order.epoch && sim_wal_leaves(pg->wals, pg->data.wal, pg->order.timeline, &end) &&
           earlier(end, pg->order.lsn_end) >= pg->order.lsn + SIM_PG_RECORD;
}

static void step_salvage(struct sim_pg *pg)
{
    if (!has_commits_to_keep(pg)) {
        order_done(pg);
    } else if (pg->seen_life != 0) {
        if (pg->facts.run != PG_RUN_STOPPING)
            stop_signal(pg, true);
        wait_more(pg, STARTING_MS);
    } else if (pg_on(pg, SIM_PG_DATA_FULL)) {
        order_end(pg, ERR_IO, "no room for a copy");
    } else {
        if (pg->order.doubt == NULL)
            sim_clients_salvaged(pg);
        pg->result.finding = PG_FOUND_MORE;
        pg->salvaged = pg->data.wal;
        pg->salvaged_epoch = pg->order.epoch;
        pg->salvaged_cause = pg->order.cause;
        order_done(pg);
    }
}

static void step_detach(struct sim_pg *pg)
{
    struct pg_facts *f = &pg->facts;

    if (f->run != PG_RUN_UP || !f->recovery) {
        order_end(pg, ERR_STOPPED, "PostgreSQL does not run as a standby");
    } else if (pg->phase < 2 && (pg_frozen(pg) || pg_storage_hangs(pg))) {
        wait_more(pg, STARTING_MS);
    } else if (pg->phase == 0) {
        pg->want_upstream = (struct pg_upstream){0};
        settings_write(pg);
        pg_reload(pg);
        next_phase(pg, pg_takes(pg, APPLY_MS));
    } else if (pg->phase == 1) {
        pg_receiver_end(pg);
        pg->receiver_ended_ms = pg_local(pg);
        query_later(pg, 2 * QUERY_MS);
        next_phase(pg, 2 * QUERY_MS);
    } else if (pg_position_ms(f) <= pg->receiver_ended_ms) {
        wait_more(pg, PROMOTE_POLL_MS);
    } else {
        if (f->received_lsn == 0)
            f->received_lsn = pg->local_end_lsn = pg->data.flush_lsn;
        f->detached = true;
        order_done(pg);
    }
}

static void step_lend(struct sim_pg *pg)
{
    if (sim_pg_lives(pg)) {
        order_end(pg, ERR_EXISTS, "PostgreSQL is running");
        return;
    }
    set_data(pg, PG_DATA_HALF, false);
    pg->data.lent = pg->facts.lent = true;
    pg->data.untouched &= pg->order.usable;
    if (pg->order.upgrade) {
        sim_upgrade_lend(pg);
        fill_control(pg);
    }
    order_done(pg);
}

static void step_reclaim(struct sim_pg *pg)
{
    struct sim_data *from = pg->order.beside != 0 ? &pg->node->job.beside : &pg->data, former = pg->data;

    if (sim_pg_lives(pg) || (pg->order.timeline != 0 && sim_wal_timeline(pg->wals, from->wal) != pg->order.timeline)) {
        order_end(pg, ERR_NOTFOUND, "PostgreSQL is running, or the data of the restore is not there");
        return;
    }
    if (pg->data.unresolved) {
        sim_upgrade_resolve(pg);
        set_data(pg, PG_DATA_USED, false);
        pg->facts.standby_signal = pg->data.standby_signal;
        fill_control(pg);
        order_done(pg);
        return;
    }
    if (pg->data.untouched && pg->order.timeline == 0) {
        set_data(pg, PG_DATA_USED, false);
        pg->facts.untouched = true;
        pg->facts.standby_signal = pg->data.standby_signal;
        fill_control(pg);
        order_done(pg);
        return;
    }
    if (pg->order.usable && pg->order.timeline == 0 && pg->data.state != PG_CONTROL_SHUTDOWN_IN_RECOVERY)
        sim_fail(pg->node->sim, "S44: %s takes back data that is no whole standby's", pg->node->name);
    if (from != &pg->data) {
        pg->data = *from;
        *from = former;
    }
    set_data(pg, pg->order.timeline != 0 || pg->order.usable ? PG_DATA_USED : PG_DATA_HALF, false);
    pg->facts.standby_signal = pg->data.standby_signal = pg->order.timeline == 0;
    fill_control(pg);
    order_done(pg);
}

static void order_step(struct sim_pg *pg)
{
    if (pg->facts.order == PG_ORDER_NONE || pg_now(pg) < pg->order_due_ms)
        return;
    if (pg_now(pg) >= pg->order_deadline_ms) {
        order_end(pg, ERR_TIMEOUT, "the operation timed out");
        return;
    }
    switch (pg->order.kind) {
    case PG_ORDER_NONE:
        break;
    case PG_ORDER_LOOK:
        step_look(pg);
        break;
    case PG_ORDER_INITDB:
        step_initdb(pg);
        break;
    case PG_ORDER_START_PRIMARY:
        step_start(pg, false);
        break;
    case PG_ORDER_START_STANDBY:
        step_start(pg, true);
        break;
    case PG_ORDER_PROMOTE:
        step_promote(pg);
        break;
    case PG_ORDER_STOP:
        step_stop(pg);
        break;
    case PG_ORDER_RESTART:
        step_restart(pg);
        break;
    case PG_ORDER_POST_BOOTSTRAP:
        step_post_bootstrap(pg);
        break;
    case PG_ORDER_CLONE:
        step_clone(pg);
        break;
    case PG_ORDER_REWIND:
        step_rewind(pg);
        break;
    case PG_ORDER_CHECK_DIVERGENCE:
        step_divergence(pg);
        break;
    case PG_ORDER_CHECK_LOSSLESS:
        step_lossless(pg);
        break;
    case PG_ORDER_CHECK_WAL:
        step_check_wal(pg);
        break;
    case PG_ORDER_DETACH:
        step_detach(pg);
        break;
    case PG_ORDER_RESUME_REPLAY:
        pg->facts.replay_paused = pg->replay_paused = false;
        order_done(pg);
        break;
    case PG_ORDER_LEND:
        step_lend(pg);
        break;
    case PG_ORDER_SALVAGE:
        step_salvage(pg);
        break;
    case PG_ORDER_RECLAIM:
        step_reclaim(pg);
        break;
    }
}

/* ---- time ---- */

static void deliver(struct sim_pg *pg)
{
    if (pg->changed) {
        pg->changed = false;
        pg->hooks.changed(pg->hooks.ctx);
    }
    /* The real port tells of an order's end in a later turn of the loop: the agent may decide in between. */
    if (pg->ended && pg->hooks.changed != NULL && pg_random(pg, 4) != 0) {
        struct pg_result result = pg->result;

        pg->facts.order = PG_ORDER_NONE;
        pg->ended = false;
        pg->hooks.done(pg->hooks.ctx, &result);
    }
}

void pg_eyes_step(struct sim_pg *pg)
{
    if (pg->seen_life != 0 && (pg->server == SIM_SERVER_NONE || pg->life != pg->seen_life))
        sees_end(pg);
    if (pg_now(pg) >= pg->control_due_ms && pg->seen_life == 0) {
        pg->control_due_ms = UINT64_MAX;
        if (pg->control_note.valid && pg->control_note.checkpoint_lsn == pg->data.checkpoint_lsn &&
            (!pg->control_note.shut_down || pg->data.state == PG_CONTROL_SHUTDOWN))
            pg->facts.open_server = pg->control_note.open_before;
        fill_control(pg);
        changed(pg);
    }
    query_step(pg);
    probe_step(pg);
    liveness_step(pg);
    apply_step(pg);
    if (sim_records_step(pg))
        changed(pg);
    if (pg->want_checkpoint && pg->open && !pg_storage_hangs(pg) &&
        pg_now(pg) >= pg->checkpoint_due_ms)
        pg_checkpoint(pg);
    order_step(pg);
    deliver(pg);
}

uint64_t pg_eyes_due_ms(const struct sim_pg *pg)
{
    uint64_t due = UINT64_MAX;

    if (pg->changed || pg->ended)
        return pg_now(pg);
    if (pg->seen_life != 0)
        due = earlier(pg->query_due_ms, may_apply(pg) ? pg->apply_due_ms : UINT64_MAX);
    else
        due = pg->control_due_ms;
    if (liveness_wanted(pg))
        due = earlier(due, pg->liveness_due_ms > pg_now(pg) ? pg->liveness_due_ms : pg_now(pg));
    if (pg->storage_probe)
        due = earlier(due, pg->probe_due_ms);
    if (pg->facts.order != PG_ORDER_NONE)
        due = earlier(due, pg->order_due_ms);
    return earlier(due, sim_records_due_ms(pg));
}

/* ---- the port ---- */

static const struct pg_facts *port_facts(void *ctx)
{
    struct sim_pg *pg = ctx;

    return &pg->facts;
}

static uint64_t order_timeout_ms(enum pg_order_kind kind)
{
    switch (kind) {
    case PG_ORDER_START_PRIMARY:
    case PG_ORDER_START_STANDBY:
    case PG_ORDER_PROMOTE:
    case PG_ORDER_STOP:
        return PG_CTL_TIMEOUT_MS;
    case PG_ORDER_RESTART:
        return 2 * PG_CTL_TIMEOUT_MS;
    case PG_ORDER_LOOK:
        return 30000;
    case PG_ORDER_CHECK_DIVERGENCE:
    case PG_ORDER_CHECK_LOSSLESS:
    case PG_ORDER_DETACH:
        return CHECK_TIMEOUT_MS;
    default:
        return 0;
    }
}

static uint64_t order_first_ms(const struct sim_pg *pg, enum pg_order_kind kind)
{
    switch (kind) {
    case PG_ORDER_LOOK:
        return pg_takes(pg, LOOK_MS);
    case PG_ORDER_CHECK_DIVERGENCE:
    case PG_ORDER_CHECK_LOSSLESS:
        return pg_takes(pg, CHECK_MS) + sim_pace_draw_ms(pg->node->sim, pg->node->sim->setup.pace.compare_ms);
    case PG_ORDER_START_PRIMARY:
    case PG_ORDER_START_STANDBY:
    case PG_ORDER_DETACH:
        return pg_takes(pg, APPLY_MS);
    default:
        return 1;
    }
}

static int port_order(void *ctx, const struct pg_order *order)
{
    struct sim_pg *pg = ctx;
    uint64_t timeout_ms = order_timeout_ms(order->kind);

    if (pg->facts.order != PG_ORDER_NONE)
        return ERR_BUSY;
    if (pg->replay_delayed && (order->kind == PG_ORDER_RESUME_REPLAY || order->kind == PG_ORDER_CLONE))
        sim_fail(pg->node->sim, "L60: %s hurries or replaces its delayed standby", pg->node->name);
    pg->order = *order;
    pg->phase = 0;
    pg->drain.begun = false;
    memset(&pg->result, 0, sizeof(pg->result));
    pg->facts.order = order->kind;
    pg->facts.order_started_ms = pg->facts.progress_ms = pg_local(pg);
    pg->order_due_ms = pg_now(pg) + order_first_ms(pg, order->kind);
    pg->order_deadline_ms = timeout_ms == 0 ? UINT64_MAX : pg_now(pg) + timeout_ms;
    return 0;
}

static void port_cancel(void *ctx)
{
    struct sim_pg *pg = ctx;

    if (pg->facts.order != PG_ORDER_NONE && !pg->ended)
        order_end(pg, ERR_CANCELED, "canceled");
}

/* S37. The newest sample may be a moment old. */
static void check_hang_kill(const struct sim_pg *pg)
{
    uint64_t frozen_ms = pg->frozen_all_ms > pg->frozen_postmaster_ms ? pg->frozen_all_ms : pg->frozen_postmaster_ms;

    if (pg->node->agent == NULL || agent_reason_code(pg->node->agent) != REASON_primary_hung || pg->doomed)
        return;
    if (starves(pg) || pg_now(pg) > frozen_ms + 3 * LIVENESS_EVERY_MS)
        sim_fail(pg->node->sim, "S37: %s kills a primary that does not hang", pg->node->name);
}

static void port_fence(void *ctx)
{
    struct sim_pg *pg = ctx;

    check_hang_kill(pg);
    pg_server_kill(pg, false);
    pg->expected_end = true;
    if (pg->seen_life != 0 && !sim_pg_lives(pg))
        sees_end(pg);
    port_cancel(pg);
    changed(pg);
}

static void port_refresh(void *ctx)
{
    struct sim_pg *pg = ctx;
    uint64_t due = pg_now(pg) + QUERY_MS + pg_random(pg, 3);

    if (pg->facts.run == PG_RUN_UP || pg->facts.run == PG_RUN_STARTING)
        pg->query_due_ms = earlier(pg->query_due_ms, due);
}

static void port_want_settings(void *ctx, const struct dynconf *dynconf)
{
    struct sim_pg *pg = ctx;

    pg->loop_wait_ms = dynconf->loop_wait_ms;
    pg->may_commit_alone = dynconf->sync_mode != SYNC_OFF && !dynconf->sync_strict;
}

static void port_want_upstream(void *ctx, const struct pg_upstream *upstream)
{
    struct sim_pg *pg = ctx;

    if (strcmp(pg->want_upstream.name, upstream->name) == 0 &&
        pg->want_upstream.port == upstream->port)
        return;
    pg->want_upstream = *upstream;
    pg->facts.detached = false;
    apply_soon(pg);
}

static void port_want_slots(void *ctx, const struct slot_want *slots, unsigned n)
{
    sim_slots_want(ctx, slots, n);
}

static void port_want_feedback(void *ctx, bool on)
{
    struct sim_pg *pg = ctx;

    pg->no_feedback = !on;
}

static struct sim_pg_slot *slot_of_member(struct sim_pg *pg, const char *name)
{
    char other[NAME_LEN];

    for (unsigned i = 0; i < pg->node->sim->nodes_nr; i++) {
        slot_name(pg->node->sim->nodes[i].name, other);
        if (strcmp(other, name) == 0)
            return &pg->data.slots[i];
    }
    return NULL;
}

/* PostgreSQL reserves WAL from the last checkpoint on. Only the keeper of a major upgrade relies on that. */
static uint64_t slot_start(const struct sim_pg *pg)
{
    return pg->node->sim->upgrade.committed != 0 ? pg->data.checkpoint_lsn : pg->data.flush_lsn;
}

/* All at once, and the next query shows them. */
static void port_change_slots(void *ctx, const struct slot_step *steps, unsigned n)
{
    struct sim_pg *pg = ctx;

    if (pg->server != SIM_SERVER_UP || pg_frozen(pg))
        return;
    for (unsigned i = 0; i < n; i++) {
        struct sim_pg_slot *slot = slot_of_member(pg, steps[i].name);

        if (sim_slots_change(pg, &steps[i]) || slot == NULL)
            continue;
        if (steps[i].action == SLOT_DROP)
            sim_slots_member_dropped(pg, steps[i].name);
        if (steps[i].action == SLOT_CREATE && !slot->exists)
            *slot = (struct sim_pg_slot){.exists = true, .restart_lsn = steps[i].unreserved ? 0 : slot_start(pg)};
        else if (steps[i].action == SLOT_DROP)
            slot->exists = false;
        else if (steps[i].action == SLOT_ADVANCE && slot->exists && steps[i].lsn > slot->restart_lsn)
            slot->restart_lsn = steps[i].lsn;
    }
}

static void port_want_sync_names(void *ctx, const char *value)
{
    struct sim_pg *pg = ctx;
    const char *text = value != NULL ? value : ""; /* the user's own: none here */

    pg->sync_managed = value != NULL;
    if (pg->sync_wanted && strcmp(pg->sync_names, text) == 0)
        return;
    pg->sync_wanted = true;
    snprintf(pg->sync_names, sizeof(pg->sync_names), "%s", text);
    if (pg->open && pg->sync.need > 0)
        sim_records_check(pg);
    apply_soon(pg);
}

static void port_admit_clients(void *ctx)
{
    struct sim_pg *pg = ctx;

    if (!pg->admits)
        apply_soon(pg);
    pg->admits = true;
}

static void port_want_checkpoint(void *ctx)
{
    struct sim_pg *pg = ctx;

    pg->want_checkpoint = true;
    pg->checkpoint_due_ms = pg_now(pg) + pg_takes(pg, CHECKPOINT_MS);
}

/* A request for WAL that is not there yet is not modelled: a standby asks from where its own ends. */
static void port_want_wal(void *ctx, uint64_t lsn)
{
    struct sim_pg *pg = ctx;

    if (pg->data.flush_lsn < lsn)
        sim_archive_switch(pg);
}

/* Its bytes fit only where they continue the very WAL that is here. */
static void port_add_wal(void *ctx, const struct wal_rest *rest)
{
    struct sim_pg *pg = ctx;
    const struct pg_facts *f = &pg->facts;
    uint64_t mine = f->received_lsn > f->replayed_lsn ? f->received_lsn : f->replayed_lsn;
    struct sim_pos pos;

    if (f->run != PG_RUN_UP || !f->recovery || f->receiver_streaming || f->order != PG_ORDER_NONE ||
        f->timeline != rest->timeline || mine <= rest->lsn || mine >= rest->lsn + rest->len)
        return;
    memcpy(&pos, rest->bytes, sizeof(pos));
    if (pg_storage_hangs(pg) || pg_on(pg, SIM_PG_WAL_FULL) || !sim_wal_has(pg->wals, pos, pg->data.wal))
        return;
    pg->data.wal = pos;
    pg->data.flush_lsn = pos.lsn;
    if (pg->server == SIM_SERVER_UP && pg->recovery && !pg_frozen(pg))
        sim_pace_replay(pg);
    query_later(pg, QUERY_MS);
}

static void port_want_senders_ended(void *ctx, uint32_t senders)
{
    struct sim_pg *pg = ctx;
    const struct sim *sim = pg->node->sim;

    for (unsigned node = 0; node < sim->nodes_nr; node++) {
        pg->senders[node].unneeded = false;
        for (unsigned i = 0; i < pg->facts.senders_nr; i++) {
            if ((senders >> i & 1) != 0 && strcmp(pg->facts.senders[i].application_name, sim->nodes[node].name) == 0)
                pg->senders[node].unneeded = true;
        }
    }
}

static void port_want_unlogged(void *ctx, bool on)
{
    struct sim_pg *pg = ctx;

    pg->facts.unlogged = !on ? UNLOGGED_UNKNOWN : pg->has_unlogged ? UNLOGGED_SOME : UNLOGGED_NONE;
}

static void port_want_last_wal(void *ctx, bool on)
{
    struct sim_pg *pg = ctx;
    enum last_wal first = sim_archive_exists(pg) ? LAST_WAL_PENDING : LAST_WAL_NO_ARCHIVE;

    if (on == (pg->facts.last_wal != LAST_WAL_UNKNOWN))
        return;
    pg->facts.last_wal = on ? first : LAST_WAL_UNKNOWN;
    changed(pg);
}

/* The model has no archive_library. */
static void port_want_archiver_ended(void *ctx, bool on)
{
    (void)ctx;
    (void)on;
}

static void port_want_archive_use(void *ctx, struct archive_wants wants)
{
    struct sim_pg *pg = ctx;

    pg->archive.skip_segments = wants.skip_segments;
}

static void port_want_storage_probe(void *ctx, bool on)
{
    struct sim_pg *pg = ctx;

    if (pg->storage_probe == on)
        return;
    pg->storage_probe = on;
    pg->probe_due_ms = pg_now(pg);
    if (on)
        pg->facts.storage_ms = pg_local(pg);
    else
        pg->facts.storage_ok = true;
}

static bool port_settings_loaded(void *ctx)
{
    (void)ctx;
    return true;
}

static void port_want_slot_route(void *ctx, const struct slot_route *route)
{
    (void)ctx;
    (void)route;
}

static void port_want_members(void *ctx, const char *const *names, unsigned n)
{
    (void)ctx;
    (void)names;
    (void)n;
}

static void port_want_file(void *ctx, enum pg_file which, const char *text)
{
    struct sim_pg *pg = ctx;

    if (text != NULL && pg->data.kind == PG_DATA_USED)
        sim_records_want(pg, which, text);
}

static bool port_file_pending(void *ctx, enum pg_file which)
{
    const struct sim_pg *pg = ctx;

    return pg->record_writes[which].pending;
}

static void port_callback(void *ctx, const char *action, const char *role)
{
    (void)ctx;
    (void)action;
    (void)role;
}

/* History files are rebuilt from these origins and archived, so each must be the true one. */
static void port_want_timelines(void *ctx, const struct timeline_wants *wants)
{
    struct sim_pg *pg = ctx;

    if (pg->node->revert.stale)
        return;
    for (const struct timeline_origin *o = wants->origins; o < wants->origins + wants->origins_nr; o++) {
        unsigned found = sim_wal_find(pg->wals, pg->data.system_id, o->id);
        const struct sim_branch *branch = &pg->wals->branches[found];

        if (found != 0 && (branch->start != o->lsn || pg->wals->branches[branch->parent].timeline != o->parent))
            sim_fail(pg->node->sim, "S8: %s would rebuild the history of timeline %u with a wrong parent or switch point",
                     pg->node->name, o->id);
    }
}

void sim_pg_port(struct sim_pg *pg, struct port_postgres *ret)
{
    *ret = (struct port_postgres){
        .ctx = pg,
        .facts = port_facts,
        .order = port_order,
        .cancel = port_cancel,
        .fence = port_fence,
        .refresh = port_refresh,
        .want_settings = port_want_settings,
        .settings_loaded = port_settings_loaded,
        .want_upstream = port_want_upstream,
        .want_slots = port_want_slots,
        .want_slot_route = port_want_slot_route,
        .want_members = port_want_members,
        .want_feedback = port_want_feedback,
        .change_slots = port_change_slots,
        .want_sync_names = port_want_sync_names,
        .admit_clients = port_admit_clients,
        .want_checkpoint = port_want_checkpoint,
        .want_wal = port_want_wal,
        .add_wal = port_add_wal,
        .want_last_wal = port_want_last_wal,
        .want_unlogged = port_want_unlogged,
        .want_senders_ended = port_want_senders_ended,
        .want_archiver_ended = port_want_archiver_ended,
        .want_archive_use = port_want_archive_use,
        .want_storage_probe = port_want_storage_probe,
        .want_file = port_want_file,
        .file_pending = port_file_pending,
        .callback = port_callback,
        .want_timelines = port_want_timelines,
    };
}

/* ---- life ---- */

void pg_eyes_init(struct sim_pg *pg)
{
    memset(&pg->facts, 0, sizeof(pg->facts));
    pg->facts.progress_percent = 255;
    pg->facts.storage_ok = pg->facts.maybe_short = true;
    pg->seen_life = pg->catch_up_lsn = 0;
    pg->query_due_ms = pg->apply_due_ms = pg->control_due_ms = UINT64_MAX;
    pg->order_due_ms = pg->order_deadline_ms = UINT64_MAX;
    pg->changed = pg->ended = false;
    pg->storage_probe = pg->sync_wanted = pg->want_checkpoint = false;
    pg->loop_wait_ms = 1000;
    pg->history_branch = 0;
    pg->archive.skip_segments = false;
    memset(&pg->order, 0, sizeof(pg->order));
}

void sim_pg_attach(struct sim_pg *pg, const struct pg_hooks *hooks)
{
    pg_eyes_init(pg);
    pg->want_upstream = pg->data.upstream; /* an adopted server is not changed */
    pg->hooks = *hooks;
}

void sim_pg_detach(struct sim_pg *pg)
{
    /* Children die with the agent: what they were at is left half-done. The server lives on. */
    memset(&pg->hooks, 0, sizeof(pg->hooks));
    sim_records_abandon(pg);
    pg_eyes_init(pg);
}
