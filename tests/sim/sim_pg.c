#include "sim_pg_private.h"

#include "sim_pace.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

/* The data directory and the server. What each rule stands for: sim_pg.h. */

enum {
    FIRST_LSN = SIM_PG_SEGMENT,
    FLUSH_MS = 1,
    SAMPLE_MS = 10, /* a primary's position is noted at most so often */
    START_MS = 120,
    RECOVERY_BYTES_PER_MS = 2000,
    RECOVERY_BYTES_MAX = 4 << 20, /* stands for the checkpoints that a burst of WAL causes */
    PROMOTE_MS = 60,
    STOP_MS = 40,
    CONNECT_MS = 3,
    RETRY_MS = 200, /* wal_retrieve_retry_interval, as the agent sets it */
    RECEIVER_TIMEOUT_MS = 60000,
    SENDER_TIMEOUT_MS = 60000,
    SENDER_STUCK_MS = 3000, /* while PostgreSQL stops: the agent looks each second, and ends it after two */
    CHECKPOINT_EVERY_MS = 300000,
    KEEP_BYTES = 128 << 20,
    SOCKET_BYTES = 256 << 10, /* sent, and still on a link of finite speed */
    COMMITS_OUT_MAX = 10, /* sessions: so many commits wait at once */
};

/* ---- what the model asks of the world ---- */

uint64_t pg_now(const struct sim_pg *pg)
{
    return pg->node->sim->world.now_ms;
}

uint64_t pg_local(const struct sim_pg *pg)
{
    return pg->node->clock.now_ms(pg->node->clock.ctx);
}

uint64_t pg_random(const struct sim_pg *pg, uint64_t below)
{
    return sim_random(pg->node->sim, below);
}

uint64_t pg_takes(const struct sim_pg *pg, uint64_t ms)
{
    return (ms + pg_random(pg, ms + 1)) * (pg_random(pg, 50) == 0 ? 5 : 1);
}

bool pg_agent_runs(const struct sim_pg *pg)
{
    return pg->hooks.changed != NULL && pg_now(pg) >= pg->node->agent_frozen_until_ms;
}

static bool pg_host_runs(const struct sim_pg *pg)
{
    return pg->node->up && pg_now(pg) >= pg->node->frozen_until_ms;
}

bool pg_link(const struct sim_pg *from, const struct sim_pg *to)
{
    return pg_host_runs(from) && pg_host_runs(to) &&
           (from == to ||
            !from->node->sim->world.links[from->node->index][to->node->index].blocked);
}

uint64_t pg_latency(const struct sim_pg *from, const struct sim_pg *to)
{
    const struct fake_world *w = &from->node->sim->world;
    const struct fake_link *link = &w->links[from->node->index][to->node->index];

    return from == to ? 0 : w->latency_ms + link->latency_ms + link->jitter_ms / 2;
}

struct sim_pg *pg_nth(const struct sim_pg *pg, unsigned index)
{
    return &pg->node->sim->nodes[index].pg;
}

struct sim_pg *pg_named(const struct sim_pg *pg, const char *name)
{
    struct sim *s = pg->node->sim;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (strcmp(s->nodes[i].name, name) == 0)
            return &s->nodes[i].pg;
    }
    return NULL;
}

/* ---- small questions ---- */

bool pg_on(const struct sim_pg *pg, enum sim_pg_fault fault)
{
    return pg_now(pg) < pg->until_ms[fault];
}

bool pg_take(struct sim_pg *pg, enum sim_pg_fault fault)
{
    bool armed = pg->armed[fault];

    pg->armed[fault] = false;
    return armed;
}

uint64_t pg_slower(struct sim_pg *pg, enum sim_pg_fault fault)
{
    uint64_t ms = pg->slower_ms[fault];

    pg->slower_ms[fault] = 0;
    pg->slowed_ms = ms;
    return ms;
}

/* What slows a start, stop or promotion that is under way ends. */
static void slower_ends(const struct sim_pg *pg, uint64_t *due_ms)
{
    uint64_t now_ms = pg_now(pg);

    if (*due_ms != UINT64_MAX && *due_ms > now_ms)
        *due_ms = *due_ms - now_ms > pg->slowed_ms ? *due_ms - pg->slowed_ms : now_ms;
}

bool pg_storage_hangs(const struct sim_pg *pg)
{
    return pg->hung_storage || pg_on(pg, SIM_PG_STORAGE_HANGS);
}

bool pg_frozen(const struct sim_pg *pg)
{
    return pg_now(pg) < pg->frozen_all_ms;
}

bool pg_postmaster_frozen(const struct sim_pg *pg)
{
    return pg_frozen(pg) || pg_now(pg) < pg->frozen_postmaster_ms;
}

uint32_t pg_timeline(const struct sim_pg *pg)
{
    return sim_wal_timeline(pg->wals, pg->data.wal);
}

uint64_t sim_pg_end(const struct sim_pg *pg)
{
    return pg->data.wal.lsn;
}

struct sim_pos sim_pg_pos(const struct sim_pg *pg)
{
    return pg->data.wal;
}

struct sim_pos sim_pg_durable(const struct sim_pg *pg)
{
    return sim_wal_cut(pg->wals, pg->data.wal, pg->data.flush_lsn);
}

bool sim_pg_has(const struct sim_pg *pg, unsigned branch, uint64_t lsn)
{
    return sim_wal_has(pg->wals, pg->data.wal, (struct sim_pos){.branch = branch, .lsn = lsn});
}

bool sim_pg_lives(const struct sim_pg *pg)
{
    return pg->server != SIM_SERVER_NONE || pg->open || pg->doomed;
}

bool sim_pg_accepts(const struct sim_pg *pg)
{
    return pg->open && !pg->shut_out && !pg_frozen(pg);
}

void sim_pg_describe(const struct sim_pg *pg, char *ret, size_t len)
{
    static const char *const states[] = {[SIM_SERVER_NONE] = "no server",
                                         [SIM_SERVER_STARTING] = "starting",
                                         [SIM_SERVER_UP] = "up",
                                         [SIM_SERVER_STOPPING] = "stopping"};

    snprintf(ret, len,
             "%s%s%s%s, timeline %u (branch %u) written %" PRIu64 " flushed %" PRIu64
             " replayed %" PRIu64 ", upstream '%s'%s%s, epoch %" PRIu64 ", acknowledged %" PRIu64
             ", sync '%s'",
             states[pg->server], pg->open ? " OPEN" : "", pg->recovery ? " standby" : "",
             pg->doomed ? " doomed" : "", pg_timeline(pg), pg->data.wal.branch, pg->data.wal.lsn,
             pg->data.flush_lsn, pg->data.replay_lsn, pg->upstream.name,
             pg->streaming ? " streaming" : "", pg->wal_gap ? " (WAL removed there)" : "",
             pg->epoch, pg->ack_lsn, pg->data.sync_names);
}

/* ---- WAL ---- */

static unsigned pg_fork(struct sim_pg *pg, uint32_t timeline)
{
    struct sim *s = pg->node->sim;
    struct sim_branch branch = {
        .parent = pg->data.wal.branch,
        .start = pg->data.wal.branch == 0 ? FIRST_LSN : pg->data.wal.lsn,
        .timeline = timeline,
        .system_id = pg->data.system_id,
        .node = pg->node->index,
        .epoch = pg->epoch,
        .stale = pg->node->revert.stale,
    };
    unsigned same = sim_wal_find(pg->wals, branch.system_id, timeline);

    if (same != 0 && !branch.stale)
        sim_fail(s,
                 "S8: %s creates timeline %u, which %s has created before (forks at %" PRIu64
                 ", %" PRIu64 ")",
                 pg->node->name, timeline, s->nodes[pg->wals->branches[same].node].name,
                 branch.start, pg->wals->branches[same].start);
    s->branches_nr = sim_wal_fork(pg->wals, &branch);
    pg->data.wal = (struct sim_pos){.branch = s->branches_nr, .lsn = branch.start};
    pg->data.newest_timeline = branch.timeline;
    pg->data.reserved_timeline = 0;
    return s->branches_nr;
}

unsigned pg_bootstrap(struct sim_pg *pg)
{
    uint64_t system_id = UINT64_C(7000000000000000000) + pg_random(pg, 1000000);

    pg->data = (struct sim_data){.kind = PG_DATA_HALF, .system_id = system_id};
    pg_fork(pg, 1);
    pg->data.wal.lsn += SIM_PG_RECORD;
    pg->data.flush_lsn = pg->data.replay_lsn = pg->data.wal.lsn;
    pg->data.state = PG_CONTROL_SHUTDOWN;
    pg->data.control_timeline = 1;
    pg->data.checkpoint_lsn = pg->data.wal.lsn - SIM_PG_RECORD;
    return pg->data.wal.branch;
}

/* A record of the server's own (checkpoint, end of recovery), flushed at once. */
static void pg_record(struct sim_pg *pg)
{
    pg->data.wal.lsn += SIM_PG_RECORD;
    pg->data.flush_lsn = pg->data.replay_lsn = pg->data.wal.lsn;
}

uint64_t pg_readable(const struct sim_pg *pg, uint64_t lsn)
{
    return pg->data.damage_lsn != 0 && pg->data.damage_lsn < lsn ? pg->data.damage_lsn : lsn;
}

bool sim_pg_damage(struct sim_pg *pg, uint64_t lsn)
{
    struct sim_data *d = &pg->data;
    bool standby = d->standby_signal;

    if (d->kind != PG_DATA_USED || lsn >= d->flush_lsn || d->state == PG_CONTROL_SHUTDOWN ||
        lsn < (standby ? d->replay_lsn : d->checkpoint_lsn + SIM_PG_RECORD))
        return false;
    d->damage_lsn = pg_readable(pg, lsn);
    pg->node->sim->clients.wal_damaged = true;
    return true;
}

/* What lies behind the damage is written over from now on. */
static void recovery_reads(struct sim_pg *pg)
{
    struct sim_data *d = &pg->data;

    if (d->damage_lsn != 0 && (d->standby_signal || d->damage_lsn > d->checkpoint_lsn)) {
        d->undamaged = sim_pg_durable(pg);
        d->wal = sim_wal_cut(pg->wals, d->wal, d->damage_lsn);
        d->flush_lsn = d->replay_lsn = d->wal.lsn;
    }
    d->damage_lsn = 0;
}

static void sample_push(struct sim_pg *pg, bool now)
{
    uint64_t now_ms = pg_now(pg), lsn = pg->data.flush_lsn;
    const struct sim_sample *last = &pg->samples[(pg->samples_nr - 1) % SIM_PG_SAMPLES];

    if (pg->samples_nr > 0 && (last->lsn >= lsn || (!now && now_ms < last->at_ms + SAMPLE_MS)))
        return;
    pg->samples[pg->samples_nr++ % SIM_PG_SAMPLES] =
        (struct sim_sample){.at_ms = now_ms, .lsn = lsn};
}

/* What was flushed at that time and has been told since; 0 when it is too long ago. */
static uint64_t sample_at(const struct sim_pg *pg, uint64_t at_ms)
{
    for (unsigned i = pg->samples_nr; i > 0 && pg->samples_nr - i < SIM_PG_SAMPLES; i--) {
        const struct sim_sample *sample = &pg->samples[(i - 1) % SIM_PG_SAMPLES];

        if (sample->at_ms <= at_ms)
            return sample->lsn;
    }
    return 0;
}

/* ---- checkpoints ---- */

void pg_checkpoint(struct sim_pg *pg)
{
    struct sim_data *d = &pg->data;
    bool gone = pg_take(pg, SIM_PG_WAL_GONE);
    uint64_t keep = d->wal.lsn > KEEP_BYTES ? d->wal.lsn - KEEP_BYTES : 0;

    if (gone)
        keep = d->wal.lsn;
    for (unsigned i = 0; i < SIM_PG_NODES && !gone; i++) {
        if (d->slots[i].exists && d->slots[i].restart_lsn != 0 && d->slots[i].restart_lsn < keep)
            keep = d->slots[i].restart_lsn;
    }
    if (d->logical.made != 0 && d->logical.lsn < keep && !gone)
        keep = d->logical.lsn;
    if (!gone)
        keep = keep / SIM_PG_SEGMENT * SIM_PG_SEGMENT;
    if (keep > d->removed_lsn)
        d->removed_lsn = keep;
    if (!pg->recovery) {
        pg_record(pg);
        d->checkpoint_lsn = d->wal.lsn - SIM_PG_RECORD;
        d->control_timeline = pg_timeline(pg);
        d->damage_lsn = 0;
    }
    pg->checkpoint_due_ms = pg_now(pg) + pg_takes(pg, CHECKPOINT_EVERY_MS / 2);
    pg->want_checkpoint = false;
}

/* ---- the server's life ---- */

static void receiver_off(struct sim_pg *pg, uint64_t again_ms);
static void receiver_settle(struct sim_pg *pg);

static void receiver_renew(struct sim_pg *pg)
{
    if (!pg->receiver_outdated || sim_pace_replays(pg) || pg_on(pg, SIM_PG_REPLAY_STALLS))
        return;
    pg->receiver_outdated = false;
    receiver_off(pg, CONNECT_MS);
}

void pg_reload(struct sim_pg *pg)
{
    struct sim_sync sync;

    memcpy(pg->loaded_sync, pg->data.sync_names, sizeof(pg->loaded_sync));
    if (sim_sync_parse(pg->data.sync_names, &sync))
        pg->sync = sync;
    else
        sim_fail(pg->node->sim, "%s: PostgreSQL would refuse synchronous_standby_names = '%s'",
                 pg->node->name, pg->data.sync_names);
    if (strcmp(pg->upstream.name, pg->data.upstream.name) != 0) /* primary_conninfo changed */
        pg->receiver_outdated = true;
    pg->upstream = pg->data.upstream;
    receiver_renew(pg);
}

void pg_receiver_end(struct sim_pg *pg)
{
    receiver_off(pg, CONNECT_MS);
    pg->streams_rest = false;
}

static bool wal_full(const struct sim_pg *pg)
{
    return pg_on(pg, SIM_PG_WAL_FULL);
}

bool pg_server_start(struct sim_pg *pg, bool standby)
{
    struct sim_data *d = &pg->data;
    bool clean = d->state == PG_CONTROL_SHUTDOWN || d->state == PG_CONTROL_SHUTDOWN_IN_RECOVERY;
    uint64_t behind = clean ? 0 : MIN(d->wal.lsn - d->checkpoint_lsn, RECOVERY_BYTES_MAX);

    assert(pg->server == SIM_SERVER_NONE);
    assert(d->kind == PG_DATA_USED);
    if (wal_full(pg) || pg->doomed || pg->open)
        return false; /* PANIC; or processes of the last server are left */
    recovery_reads(pg);
    pg->server = SIM_SERVER_STARTING;
    pg->life++;
    pg->drain.shut_until_ms = 0;
    pg->started_ms = pg_now(pg);
    pg->recovery = standby;
    pg->crash_restart = !standby && !clean;
    pg->server_due_ms = pg_now(pg) + pg_takes(pg, START_MS) + behind / RECOVERY_BYTES_PER_MS +
                        pg_slower(pg, SIM_PG_SLOW_START) + sim_pace_operation_ms(pg);
    pg_reload(pg);
    pg->promote_due_ms = UINT64_MAX;
    pg->streaming = pg->streams_rest = pg->received_once = pg->receiver_stuck = false;
    pg->receiver_outdated = false;
    pg->receiver_due_ms = UINT64_MAX;
    pg->samples_nr = 0;
    memset(pg->senders, 0, sizeof(pg->senders));
    d->standby_signal = standby;
    if (standby)
        d->state = PG_CONTROL_IN_ARCHIVE_RECOVERY;
    else if (!clean)
        d->state = PG_CONTROL_IN_CRASH_RECOVERY;
    return true;
}

/* Sessions are let in. */
static void server_opens(struct sim_pg *pg)
{
    pg->recovery = false;
    pg->open = true;
    pg->data.state = PG_CONTROL_IN_PRODUCTION;
    pg->data.standby_signal = false;
    pg->ack_lsn = pg->cancelled_lsn = pg->data.flush_lsn;
    pg->released_lsn = 0;
    pg->burst.from_lsn = pg->burst.to_lsn = 0;
    pg->checkpoint_due_ms = pg_now(pg) + pg_takes(pg, CHECKPOINT_EVERY_MS / 2);
    sample_push(pg, true);
    sim_clients_opened(pg);
}

static uint64_t min_recovery(const struct sim_data *d) /* never falls, not even where its WAL is gone for good */
{
    return d->replay_lsn > d->consistent_lsn ? d->replay_lsn : d->consistent_lsn;
}

static void server_up(struct sim_pg *pg)
{
    struct sim_data *d = &pg->data;

    pg->server_due_ms = UINT64_MAX;
    if (pg->recovery) { /* all of its own WAL is replayed first, then the receiver starts */
        d->flush_lsn = d->wal.lsn;
        d->replay_lsn = pg_readable(pg, d->wal.lsn);
        d->min_recovery_lsn = min_recovery(d);
        if (pg->receiver_due_ms == UINT64_MAX)
            pg->receiver_due_ms = pg_now(pg);
        if (d->replay_lsn < d->consistent_lsn)
            return; /* still refuses connections: what it streams may bring it there */
        pg->server = SIM_SERVER_UP;
        return;
    }
    if (pg->wals->branches[d->wal.branch].node != pg->node->index)
        sim_fail(pg->node->sim, "S8: %s runs as primary on timeline %u, which it has not created",
                 pg->node->name, pg_timeline(pg));
    for (unsigned i = 0; i < pg->node->sim->nodes_nr; i++) {
        const struct sim_pg *other = pg_nth(pg, i);

        if (other->data.wal.branch == d->wal.branch && other->data.flush_lsn > d->wal.lsn)
            sim_fail(pg->node->sim, "S62: %s goes on with its timeline, of which %s has more", pg->node->name,
                     other->node->name);
    }
    d->flush_lsn = d->replay_lsn = d->wal.lsn;
    if (d->state == PG_CONTROL_IN_CRASH_RECOVERY)
        pg_checkpoint(pg); /* end of recovery */
    d->control_timeline = pg_timeline(pg);
    pg->server = SIM_SERVER_UP;
    server_opens(pg);
}

static void server_gone(struct sim_pg *pg)
{
    pg->server = SIM_SERVER_NONE;
    pg->open = false;
    pg->doomed = false;
    pg->streaming = pg->replay_paused = false;
    pg->crash_restart = false;
    pg->server_due_ms = pg->promote_due_ms = pg->receiver_due_ms = UINT64_MAX;
    pg->checkpoint_due_ms = UINT64_MAX;
    pg->orphan_until_ms = 0;
    pg->archive = (struct sim_archive){0};
    pg->frozen_all_ms = pg->frozen_postmaster_ms = 0;
}

/* What is left of the WAL: what reached the kernel, or only what reached the disk. */
static void wal_left(struct sim_pg *pg, bool power)
{
    struct sim_data *d = &pg->data;

    if (power || pg_random(pg, 2) == 0)
        d->wal = sim_wal_cut(pg->wals, d->wal, d->flush_lsn);
    if (d->replay_lsn > d->wal.lsn)
        d->replay_lsn = d->wal.lsn;
}

void pg_server_kill(struct sim_pg *pg, bool power)
{
    if (!sim_pg_lives(pg))
        return;
    pg->open = false;
    if (!power && pg_storage_hangs(pg) && pg_random(pg, 2) == 0) {
        pg->doomed = true; /* in an uninterruptible write: gone when the storage answers, or the
                              power goes */
        return;
    }
    wal_left(pg, power);
    server_gone(pg);
}

void sim_pg_power_off(struct sim_pg *pg)
{
    pg_server_kill(pg, true);
    pg->doomed = false;
    pg->data.wal = sim_pg_durable(pg);
    if (pg->data.replay_lsn > pg->data.wal.lsn)
        pg->data.replay_lsn = pg->data.wal.lsn;
}

void sim_pg_crash(struct sim_pg *pg, bool noticed)
{
    (void)noticed; /* an agent that runs sees it for itself */
    pg_server_kill(pg, false);
}

void pg_server_stop(struct sim_pg *pg, bool immediate)
{
    if (pg->server == SIM_SERVER_NONE)
        return;
    if (pg_postmaster_frozen(pg)) { /* the signal waits for SIGCONT */
        pg->server_due_ms = pg->frozen_all_ms > pg->frozen_postmaster_ms ? pg->frozen_all_ms
                                                                         : pg->frozen_postmaster_ms;
    } else {
        pg->open = false;
        pg->server_due_ms = pg_now(pg) + pg_takes(pg, immediate ? 5 : STOP_MS) +
                            (immediate ? 0 : pg_slower(pg, SIM_PG_SLOW_STOP) + sim_pace_operation_ms(pg));
    }
    if (pg->server == SIM_SERVER_STARTING)
        immediate = true;
    pg->promote_due_ms = UINT64_MAX;
    pg->stop_clean = !immediate;
    pg->stopping_ms = pg_now(pg);
    pg->server = SIM_SERVER_STOPPING;
    if (pg->stop_clean && !pg->recovery && !pg->open && !pg_storage_hangs(pg)) {
        pg->data.flush_lsn = pg->data.wal.lsn;
        pg_record(pg); /* the shutdown checkpoint */
        pg->data.checkpoint_lsn = pg->data.wal.lsn - SIM_PG_RECORD;
        sample_push(pg, true);
    }
}

/* Do all connected standbys have everything? A walsender that hears nothing gives up in the end, or is ended
 * by the agent (senders.c). */
static bool senders_done(struct sim_pg *pg)
{
    bool done = true;

    for (unsigned i = 0; i < SIM_PG_NODES; i++) {
        struct sim_sender *sender = &pg->senders[i];
        bool stuck = pg_now(pg) > sender->heard_ms + SENDER_STUCK_MS && pg_now(pg) > pg->stopping_ms + SENDER_STUCK_MS;

        if (!sender->connected || sender->flush_lsn >= pg->data.flush_lsn)
            continue;
        if (pg->node->agent_up && pg->node->agent_frozen_until_ms <= pg_now(pg) && (stuck || sender->unneeded))
            sender->connected = false;
        else
            done = false;
    }
    return done;
}

static void server_stopping(struct sim_pg *pg)
{
    struct sim_data *d = &pg->data;

    if (pg->open) { /* it was frozen: only now the signal arrives */
        bool immediate = !pg->stop_clean;

        pg->server = SIM_SERVER_UP;
        pg_server_stop(pg, immediate);
        return;
    }
    if (!pg->stop_clean) {
        wal_left(pg, false);
        server_gone(pg);
        return;
    }
    if (pg_storage_hangs(pg) || (!pg->recovery && !senders_done(pg))) {
        pg->server_due_ms = pg_now(pg) + 5;
        return;
    }
    if (!pg->recovery &&
        d->checkpoint_lsn + SIM_PG_RECORD != d->wal.lsn) { /* the storage hung before */
        d->flush_lsn = d->wal.lsn;
        pg_record(pg);
        d->checkpoint_lsn = d->wal.lsn - SIM_PG_RECORD;
        sample_push(pg, true);
        pg->server_due_ms = pg_now(pg) + 5;
        return;
    }
    if (pg->recovery)
        d->wal = sim_pg_durable(pg);
    d->replay_lsn = pg->recovery ? pg_readable(pg, d->wal.lsn) : d->wal.lsn;
    d->min_recovery_lsn = min_recovery(d);
    if (!pg->recovery)
        d->control_timeline = pg_timeline(pg);
    d->state = pg->recovery ? PG_CONTROL_SHUTDOWN_IN_RECOVERY : PG_CONTROL_SHUTDOWN;
    server_gone(pg);
}

void pg_server_promote(struct sim_pg *pg)
{
    assert(pg->server == SIM_SERVER_UP);
    if (!pg->recovery)
        return; /* an earlier agent's order was carried out in the end: the postmaster ignores the signal */
    pg->promote_due_ms = pg_now(pg) + pg_takes(pg, PROMOTE_MS) + pg_slower(pg, SIM_PG_SLOW_PROMOTE) +
                         sim_pace_operation_ms(pg);
}

/* A standby connects, or ends its recovery, only when it has replayed all WAL that it has or finds in the archive. */
static bool recovery_has_work(struct sim_pg *pg)
{
    return sim_pace_replays(pg) || sim_archive_restores(pg);
}

/* When to look at that work again. */
static uint64_t recovery_due_ms(const struct sim_pg *pg)
{
    uint64_t replay_ms = MIN(sim_pace_replay_ms(pg, pg->data.flush_lsn), RETRY_MS);

    return MAX(pg_now(pg) + CONNECT_MS + replay_ms, pg->archive.restore_due_ms);
}

static void server_promoted(struct sim_pg *pg)
{
    struct sim_data *d = &pg->data;
    uint32_t timeline;

    receiver_settle(pg);
    if (recovery_has_work(pg)) {
        pg->streaming = false;
        pg->receiver_due_ms = UINT64_MAX;
        pg->promote_due_ms = recovery_due_ms(pg);
        return;
    }
    pg->promote_due_ms = UINT64_MAX;
    if (pg_take(pg, SIM_PG_PROMOTE_FAILS) || wal_full(pg)) {
        wal_left(pg, false);
        server_gone(pg);
        return;
    }
    pg->streaming = false;
    pg->receiver_due_ms = UINT64_MAX;
    d->wal = sim_pg_durable(pg);
    sim_archive_check_promotion(pg);
    recovery_reads(pg);
    timeline = d->newest_timeline > pg_timeline(pg) ? d->newest_timeline : pg_timeline(pg);
    pg_fork(pg, (d->reserved_timeline > timeline ? d->reserved_timeline : timeline) + 1);
    pg_record(pg); /* end of recovery */
    pg->node->promotions++;
    pg->node->sim->promotions++;
    server_opens(pg);
}

/* A backend died: the postmaster ends the others and starts over, without asking anybody. */
static void server_restarts(struct sim_pg *pg)
{
    bool primary = !pg->recovery;

    pg->open = false;
    pg->streaming = false;
    pg->receiver_due_ms = pg->promote_due_ms = UINT64_MAX;
    wal_left(pg, false);
    memset(pg->senders, 0, sizeof(pg->senders));
    recovery_reads(pg);
    pg->server = SIM_SERVER_STARTING;
    pg->crash_restart = primary;
    pg->data.state = primary ? PG_CONTROL_IN_CRASH_RECOVERY : PG_CONTROL_IN_ARCHIVE_RECOVERY;
    pg->server_due_ms = pg_now(pg) + pg_takes(pg, START_MS) + pg_slower(pg, SIM_PG_SLOW_START);
}

void pg_recover(struct sim_pg *pg)
{
    struct sim_data *d = &pg->data;

    if (d->state == PG_CONTROL_SHUTDOWN || d->state == PG_CONTROL_SHUTDOWN_IN_RECOVERY)
        return;
    recovery_reads(pg);
    pg_record(pg);
    d->checkpoint_lsn = d->wal.lsn - SIM_PG_RECORD;
    d->state = PG_CONTROL_SHUTDOWN;
    d->control_timeline = pg_timeline(pg);
}

/* ---- streaming ---- */

struct sim_pg *pg_server_at(const struct sim_pg *pg, const struct pg_upstream *at)
{
    struct sim_pg *to = at->name[0] == 0 ? NULL : pg_named(pg, at->name);

    if (to == NULL || to == pg || to->server != SIM_SERVER_UP || !pg_link(pg, to) ||
        !pg_link(to, pg) || pg_postmaster_frozen(to))
        return NULL;
    return to;
}

/* What a walsender of it may send. */
static struct sim_pos sendable(const struct sim_pg *pg)
{
    return sim_pg_durable(pg);
}

uint64_t sim_pg_backlog_ms(const struct sim_pg *pg, const struct sim_pg *from)
{
    if (sim_pace_link_rate(pg) == 0 || from->data.wal.lsn <= pg->data.wal.lsn)
        return 0;
    return (from->data.wal.lsn - pg->data.wal.lsn) * 1000 / sim_pace_link_rate(pg);
}

/* How far the WAL that was sent up to sent_lsn has arrived, in whole records. A link that was cut or frozen has not
 * saved that time up, beyond what a socket holds. */
static uint64_t link_carry(struct sim_pg *pg, uint64_t sent_lsn)
{
    uint64_t rate = sim_pace_link_rate(pg), have_lsn = pg->data.wal.lsn;
    uint64_t bytes = MIN((pg_now(pg) - pg->link_used_ms) * rate / 1000, MAX(rate / 4, SOCKET_BYTES));

    bytes -= bytes % SIM_PG_RECORD;
    if (rate == 0 || sent_lsn <= have_lsn || bytes > 0)
        pg->link_used_ms = pg_now(pg);
    return rate == 0 ? sent_lsn : MIN(sent_lsn, have_lsn + bytes);
}

/* What was written is flushed a moment later, by the receiver when it ends at the latest, and
 * replayed. */
static void receiver_settle(struct sim_pg *pg)
{
    if (pg_storage_hangs(pg))
        return;
    pg->data.flush_lsn = pg->data.wal.lsn;
    sim_pace_replay(pg);
}

static void receiver_off(struct sim_pg *pg, uint64_t again_ms)
{
    receiver_settle(pg);
    pg->streaming = false;
    pg->receiver_stuck = false;
    pg->receiver_due_ms = pg_now(pg) + again_ms;
}

/* START_REPLICATION: the server compares numbers of timelines; we know what they mean. */
static bool may_stream(struct sim_pg *pg, const struct sim_pg *from)
{
    const struct sim_data *d = &pg->data;
    struct sim_pos there = sendable(from);
    uint32_t mine = pg_timeline(pg), theirs = sim_wal_timeline(pg->wals, there);
    uint64_t leaves = 0;

    pg->wal_gap = false;
    if (from->data.system_id != d->system_id || theirs < mine)
        return false;
    if (!sim_wal_leaves(pg->wals, there, mine, &leaves) || leaves < d->wal.lsn) {
        pg->streams_rest = leaves != 0 && theirs > mine && leaves / SIM_PG_SEGMENT == d->wal.lsn / SIM_PG_SEGMENT;
        return false; /* not in its history, ahead of it, or forked off earlier */
    }
    if (d->wal.lsn < from->data.removed_lsn) {
        pg->wal_gap = true; /* "requested WAL segment has already been removed" */
        return false;
    }
    if (!sim_wal_has(pg->wals, there, d->wal)) {
        sim_fail(pg->node->sim,
                 "S8: %s streams timeline %u from %s, whose WAL of that timeline is another one",
                 pg->node->name, mine, from->node->name);
        return false;
    }
    return true;
}

static void receiver_try(struct sim_pg *pg)
{
    struct sim_pg *from = pg_server_at(pg, &pg->upstream);

    pg->receiver_due_ms = pg_now(pg) + pg_takes(pg, RETRY_MS);
    pg->streams_rest = false;
    receiver_settle(pg); /* the storage may have hung when the last receiver ended */
    if (recovery_has_work(pg)) {
        pg->receiver_due_ms = recovery_due_ms(pg);
        return;
    }
    if (pg->upstream.name[0] != 0 && !pg_on(pg, SIM_PG_REPLAY_STALLS)) /* the request alone sets the position */
        pg->received_once = true;
    if (from == NULL || pg_on(pg, SIM_PG_REPLAY_STALLS) || pg->data.damage_lsn != 0 || !may_stream(pg, from))
        return;
    pg->streaming = pg->received_once = true;
    pg->from = from->node->index;
    pg->from_life = from->life;
    pg->receiver_heard_ms = pg->link_used_ms = pg_now(pg);
    pg->receiver_due_ms = UINT64_MAX;
    pg->data.newest_timeline =
        sim_wal_timeline(pg->wals, from->data.wal); /* their histories come first */
    if (!from->recovery)
        from->senders[pg->node->index] = (struct sim_sender){.connected = true,
                                                             .life = pg->life,
                                                             .flush_lsn = pg->data.flush_lsn,
                                                             .heard_ms = pg_now(pg),
                                                             .since_ms = pg_now(pg)};
}

static void receiver_flow(struct sim_pg *pg)
{
    struct sim_data *d = &pg->data;
    struct sim_pg *from = pg_nth(pg, pg->from);
    uint64_t now_ms = pg_now(pg), sent_ms = now_ms - pg_latency(from, pg), lsn, flushed;
    struct sim_pos there = sendable(from);

    if (!pg_link(from, pg) || pg_frozen(from) || pg->wal_vanishes) {
        pg->receiver_stuck = true;
        receiver_settle(pg);
        if (now_ms > pg->receiver_heard_ms + RECEIVER_TIMEOUT_MS)
            receiver_off(pg, RETRY_MS);
        return;
    }
    if (from->life != pg->from_life || from->server == SIM_SERVER_NONE ||
        from->server == SIM_SERVER_STARTING ||
        (!from->recovery && !from->senders[pg->node->index].connected)) {
        receiver_off(pg, CONNECT_MS); /* reset or ended by the other side */
        return;
    }
    if (pg->receiver_stuck) { /* TCP sends again, later the longer it was silent */
        uint64_t silent = now_ms - pg->receiver_heard_ms;

        pg->receiver_stuck = false;
        pg->receiver_heard_ms = now_ms;
        pg->receiver_due_ms = now_ms + pg_random(pg, silent < 1000 ? silent + 1 : 1000);
    }
    if (pg->receiver_due_ms != UINT64_MAX && now_ms < pg->receiver_due_ms)
        return;
    pg->receiver_due_ms = UINT64_MAX;
    pg->receiver_heard_ms = now_ms;
    if (!sim_wal_has(pg->wals, there, d->wal)) { /* it was promoted below our position */
        receiver_off(pg, CONNECT_MS);
        return;
    }
    if (from->recovery) {
        lsn = flushed = there.lsn; /* cascaded: a little too fast */
    } else {
        lsn = sample_at(from, sent_ms);
        flushed = sample_at(from, sent_ms - FLUSH_MS);
    }
    lsn = link_carry(pg, MIN(lsn, there.lsn));
    if (lsn >= d->wal.lsn)
        d->wal = sim_wal_cut(pg->wals, there, lsn);
    flushed = flushed < d->wal.lsn ? flushed : d->wal.lsn;
    if (!pg_storage_hangs(pg) && flushed > d->flush_lsn)
        d->flush_lsn = flushed;
    if (wal_full(pg) && lsn > d->flush_lsn) { /* the receiver ends, not the server */
        receiver_off(pg, RETRY_MS);
        return;
    }
    if (d->replay_lsn < d->flush_lsn)
        sim_pace_replay(pg);
    if (d->replay_lsn == d->damage_lsn && !pg_on(pg, SIM_PG_REPLAY_STALLS))
        receiver_off(pg, RETRY_MS);
}

static void receiver_step(struct sim_pg *pg)
{
    receiver_renew(pg);
    if (pg->streaming)
        receiver_flow(pg);
    else if (pg_now(pg) >= pg->receiver_due_ms)
        receiver_try(pg);
    if (sim_pace_replays(pg))
        sim_pace_replay(pg);
    if (pg->server == SIM_SERVER_STARTING && pg->server_due_ms == UINT64_MAX &&
        pg->data.replay_lsn >= pg->data.consistent_lsn)
        pg->server = SIM_SERVER_UP;
}

/* A primary hears what its standbys have flushed. */
static void sender_step(struct sim_pg *pg, unsigned index)
{
    struct sim_sender *sender = &pg->senders[index];
    const struct sim_pg *to = pg_nth(pg, index);
    uint64_t now_ms = pg_now(pg), heard;
    uint64_t under_way = sim_pace_link_rate(to) != 0 ? SOCKET_BYTES : SIM_PG_RECORD * COMMITS_OUT_MAX;

    if (!pg_link(to, pg) || !pg_link(pg, to) || pg_frozen(to)) {
        if (now_ms > sender->heard_ms + SENDER_TIMEOUT_MS)
            sender->connected = false;
        return;
    }
    if (!to->streaming || to->life != sender->life || to->from != pg->node->index ||
        to->from_life != pg->life) {
        sender->connected = false;
        return;
    }
    sender->heard_ms = now_ms;
    heard = sample_at(pg, now_ms - pg_latency(pg, to) - pg_latency(to, pg) - FLUSH_MS);
    if (heard > to->data.flush_lsn)
        heard = to->data.flush_lsn;
    if (heard > sender->flush_lsn)
        sender->flush_lsn = heard;
    if (sender->flush_lsn + under_way >= pg->data.flush_lsn || to->wal_vanishes)
        sender->caught_up = true; /* a socket takes what it cannot deliver */
    if (pg->data.slots[index].exists && sender->flush_lsn > pg->data.slots[index].restart_lsn)
        pg->data.slots[index].restart_lsn = sender->flush_lsn;
}

/* ---- commits ---- */

static bool may_write(const struct sim_pg *pg)
{
    return sim_pg_accepts(pg) && !pg_on(pg, SIM_PG_DATA_FULL) && !sim_drain_gate_is_shut(pg);
}

bool sim_pg_burst(struct sim_pg *pg, uint64_t bytes)
{
    if (!may_write(pg) || pg->ack_lsn < pg->burst.to_lsn)
        return false;
    pg->burst.from_lsn = pg->data.wal.lsn;
    pg->data.wal.lsn += bytes - bytes % SIM_PG_RECORD;
    pg->burst.to_lsn = pg->data.replay_lsn = pg->data.wal.lsn;
    return true;
}

uint64_t pg_commits_waiting(const struct sim_pg *pg)
{
    uint64_t returned_lsn = MAX(pg->ack_lsn, pg->cancelled_lsn);
    uint64_t bytes = pg->data.wal.lsn - returned_lsn;

    if (returned_lsn < pg->burst.to_lsn)
        bytes -= pg->burst.to_lsn - MAX(returned_lsn, pg->burst.from_lsn);
    return bytes / SIM_PG_RECORD;
}

unsigned sim_pg_commit(struct sim_pg *pg, unsigned n)
{
    uint64_t out = pg_commits_waiting(pg);
    unsigned room = out >= COMMITS_OUT_MAX ? 0 : COMMITS_OUT_MAX - (unsigned)out;

    if (!may_write(pg))
        return 0;
    if (n > room)
        n = room;
    pg->data.wal.lsn += (uint64_t)n * SIM_PG_RECORD;
    pg->data.replay_lsn = pg->data.wal.lsn;
    return n;
}

static void acknowledge(struct sim_pg *pg)
{
    struct sim_sync_sender senders[SIM_PG_NODES];
    uint64_t confirmed = UINT64_MAX;
    unsigned n = 0;

    for (unsigned i = 0; i < SIM_PG_NODES && pg->sync.need > 0; i++) {
        if (pg->senders[i].connected && pg->senders[i].caught_up)
            senders[n++] = (struct sim_sync_sender){.name = pg->node->sim->nodes[i].name,
                                                    .flush_lsn = pg->senders[i].flush_lsn};
    }
    if (pg->sync.need > 0)
        confirmed = sim_sync_confirmed(&pg->sync, senders, n);
    if (confirmed > pg->data.flush_lsn)
        confirmed = pg->data.flush_lsn;
    if (confirmed > pg->burst.from_lsn && confirmed < pg->burst.to_lsn)
        confirmed = pg->burst.from_lsn;
    pg->released_lsn = MAX(pg->released_lsn, confirmed);
    if (confirmed > pg->ack_lsn) {
        pg->ack_lsn = confirmed;
        sim_clients_acknowledged(pg);
    }
}

static void primary_step(struct sim_pg *pg)
{
    if (!pg_storage_hangs(pg)) {
        if (wal_full(pg) && pg->data.flush_lsn < pg->data.wal.lsn) {
            wal_left(pg, false);
            server_gone(pg); /* PANIC: could not write to file: No space left on device */
            return;
        }
        pg->data.flush_lsn = pg->data.wal.lsn;
        sample_push(pg, pg->server == SIM_SERVER_STOPPING);
    }
    for (unsigned i = 0; i < pg->node->sim->nodes_nr; i++) {
        if (pg->senders[i].connected)
            sender_step(pg, i);
    }
    if (pg->open && pg->released_lsn < pg->data.flush_lsn)
        acknowledge(pg);
    if (pg->open && pg_now(pg) >= pg->checkpoint_due_ms && !pg_storage_hangs(pg))
        pg_checkpoint(pg);
}

/* ---- time ---- */

static void server_step(struct sim_pg *pg)
{
    uint64_t now_ms = pg_now(pg);

    if (pg->server == SIM_SERVER_NONE && pg->open && now_ms >= pg->orphan_until_ms)
        server_gone(pg); /* the last backend notices that its postmaster is gone */
    if (pg->doomed && !pg_storage_hangs(pg)) {
        wal_left(pg, false);
        server_gone(pg);
    }
    if (pg->doomed || pg_frozen(pg))
        return;
    if (now_ms >= pg->server_due_ms) {
        if (pg->server == SIM_SERVER_STARTING && wal_full(pg))
            server_gone(pg);
        else if (pg->server == SIM_SERVER_STARTING && (pg_storage_hangs(pg) || pg_on(pg, SIM_PG_NEVER_OPENS)))
            pg->server_due_ms = now_ms + 50;
        else if (pg->server == SIM_SERVER_STARTING)
            server_up(pg);
        else if (pg->server == SIM_SERVER_STOPPING)
            server_stopping(pg);
    }
    if (now_ms >= pg->promote_due_ms &&
        (pg_on(pg, SIM_PG_PROMOTE_HANGS) || pg_on(pg, SIM_PG_REPLAY_STALLS) || pg_on(pg, SIM_PG_LONG_REPLAY)))
        pg->promote_due_ms = now_ms + 50;
    if (now_ms >= pg->promote_due_ms && !pg_storage_hangs(pg))
        server_promoted(pg);
    if (pg->server == SIM_SERVER_NONE && !pg->open)
        return;
    if (pg->recovery)
        receiver_step(pg);
    else if (pg->server != SIM_SERVER_STARTING)
        primary_step(pg);
}

void sim_pg_step(struct sim_pg *pg)
{
    if (!pg_host_runs(pg))
        return;
    if (sim_pg_lives(pg))
        server_step(pg);
    sim_archive_step(pg);
    if (pg_agent_runs(pg))
        pg_eyes_step(pg);
}

static uint64_t earlier(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

uint64_t sim_pg_due_ms(const struct sim_pg *pg)
{
    uint64_t due = UINT64_MAX, now_ms = pg_now(pg);

    if (pg->server == SIM_SERVER_NONE && pg->open)
        due = pg->orphan_until_ms;
    if (pg->server != SIM_SERVER_NONE) {
        due = earlier(due, earlier(pg->server_due_ms, pg->promote_due_ms));
        if (pg->recovery)
            due = earlier(due, pg->receiver_due_ms);
        else if (pg->open)
            due = earlier(due, pg->checkpoint_due_ms);
        if (pg_frozen(pg))
            due = pg->frozen_all_ms;
        else if (pg_storage_hangs(pg) && due <= now_ms)
            due = now_ms + 20;
    }
    if (pg->doomed)
        due = now_ms + 20;
    return pg_agent_runs(pg) ? earlier(due, pg_eyes_due_ms(pg)) : due;
}

/* ---- faults ---- */

const char *sim_pg_fault_name(enum sim_pg_fault fault)
{
    static const char *const names[SIM_PG_FAULTS] = {
        [SIM_PG_KILL] = "kill",
        [SIM_PG_ORPHAN] = "orphan",
        [SIM_PG_BACKEND_CRASH] = "backend-crash",
        [SIM_PG_FREEZE_POSTMASTER] = "freeze-postmaster",
        [SIM_PG_FREEZE_ALL] = "freeze-all",
        [SIM_PG_SLOW_START] = "slow-start",
        [SIM_PG_SLOW_STOP] = "slow-stop",
        [SIM_PG_SLOW_PROMOTE] = "slow-promote",
        [SIM_PG_PROMOTE_FAILS] = "promote-fails",
        [SIM_PG_PRE_PROMOTE_FAILS] = "pre-promote-fails",
        [SIM_PG_INITDB_FAILS] = "initdb-fails",
        [SIM_PG_CLONE_BREAKS] = "clone-breaks",
        [SIM_PG_REWIND_REFUSES] = "rewind-refuses",
        [SIM_PG_REWIND_BREAKS] = "rewind-breaks",
        [SIM_PG_QUERY_FAILS] = "query-fails",
        [SIM_PG_STORAGE_HANGS] = "storage-hangs",
        [SIM_PG_DATA_FULL] = "data-full",
        [SIM_PG_WAL_FULL] = "wal-full",
        [SIM_PG_WAL_GONE] = "wal-gone",
        [SIM_PG_RECEIVER_DIES] = "receiver-dies",
        [SIM_PG_DISK_LOST] = "disk-lost",
        [SIM_PG_NEVER_OPENS] = "never-opens",
        [SIM_PG_REPLAY_STALLS] = "replay-stalls",
        [SIM_PG_PROMOTE_HANGS] = "promote-hangs",
        [SIM_PG_LONG_REPLAY] = "long-replay",
        [SIM_PG_NO_SQL] = "no-sql",
    };

    assert(fault < SIM_PG_FAULTS);
    return names[fault];
}

static bool fault_at_once(struct sim_pg *pg, enum sim_pg_fault fault, uint64_t ms)
{
    bool runs = pg->server != SIM_SERVER_NONE && !pg->doomed;

    switch (fault) {
    case SIM_PG_KILL:
        if (runs)
            pg_server_kill(pg, false);
        return runs;
    case SIM_PG_ORPHAN:
        if (!runs || !pg->open)
            return false;
        wal_left(pg, false);
        pg->server = SIM_SERVER_NONE;
        pg->server_due_ms = pg->promote_due_ms = pg->receiver_due_ms = pg->checkpoint_due_ms =
            UINT64_MAX;
        memset(pg->senders, 0,
               sizeof(pg->senders)); /* walsenders notice at once: they wait for input */
        pg->orphan_until_ms = pg_now(pg) + ms;
        return true;
    case SIM_PG_BACKEND_CRASH:
        if (pg->server == SIM_SERVER_UP && !pg->doomed && !pg_postmaster_frozen(pg))
            server_restarts(pg);
        else
            return false;
        return true;
    case SIM_PG_FREEZE_POSTMASTER:
        if (runs)
            pg->frozen_postmaster_ms = pg_now(pg) + ms;
        return runs;
    case SIM_PG_FREEZE_ALL:
        if (runs)
            pg->frozen_all_ms = pg_now(pg) + ms;
        return runs;
    case SIM_PG_RECEIVER_DIES:
        if (pg->streaming)
            receiver_off(pg, pg_takes(pg, RETRY_MS));
        else
            return false;
        return true;
    default: /* SIM_PG_DISK_LOST */
        if (sim_pg_lives(pg))
            return false;
        pg->data = (struct sim_data){.kind = PG_DATA_EMPTY};
        return true;
    }
}

bool sim_pg_fault(struct sim_pg *pg, enum sim_pg_fault fault, uint64_t ms)
{
    switch (fault) {
    case SIM_PG_SLOW_START:
    case SIM_PG_SLOW_STOP:
    case SIM_PG_SLOW_PROMOTE:
        pg->slower_ms[fault] = ms;
        return true;
    case SIM_PG_QUERY_FAILS:
    case SIM_PG_STORAGE_HANGS:
    case SIM_PG_DATA_FULL:
    case SIM_PG_WAL_FULL:
    case SIM_PG_NEVER_OPENS:
    case SIM_PG_REPLAY_STALLS:
    case SIM_PG_PROMOTE_HANGS:
    case SIM_PG_LONG_REPLAY:
    case SIM_PG_NO_SQL:
        pg->until_ms[fault] = pg_now(pg) + ms;
        return true;
    case SIM_PG_PROMOTE_FAILS:
    case SIM_PG_PRE_PROMOTE_FAILS:
    case SIM_PG_INITDB_FAILS:
    case SIM_PG_CLONE_BREAKS:
    case SIM_PG_REWIND_REFUSES:
    case SIM_PG_REWIND_BREAKS:
    case SIM_PG_WAL_GONE:
        pg->armed[fault] = true;
        return true;
    default:
        return fault_at_once(pg, fault, ms);
    }
}

void sim_pg_heal(struct sim_pg *pg)
{
    pg->wal_vanishes = false;
    pg->link_rate = 0;
    memset(pg->until_ms, 0, sizeof(pg->until_ms));
    memset(pg->armed, 0, sizeof(pg->armed));
    memset(pg->slower_ms, 0, sizeof(pg->slower_ms));
    pg->hung_storage = false;
    if (pg->server == SIM_SERVER_STOPPING && pg_postmaster_frozen(pg)) /* the signal arrives */
        pg->server_due_ms = pg_now(pg);
    /* S37 needs the time of the thaw, also of an earlier one. */
    pg->frozen_postmaster_ms = pg->frozen_postmaster_ms < pg_now(pg) ? pg->frozen_postmaster_ms : pg_now(pg);
    pg->frozen_all_ms = pg->frozen_all_ms < pg_now(pg) ? pg->frozen_all_ms : pg_now(pg);
    slower_ends(pg, &pg->server_due_ms);
    slower_ends(pg, &pg->promote_due_ms);
    pg->slowed_ms = 0;
}

void sim_pg_init(struct sim_pg *pg, struct sim_node *node)
{
    memset(pg, 0, sizeof(*pg));
    pg->node = node;
    pg->wals = &node->sim->wals;
    pg->data.kind = PG_DATA_EMPTY;
    server_gone(pg);
    pg_eyes_init(pg);
}
