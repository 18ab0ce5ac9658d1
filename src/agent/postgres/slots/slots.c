/* Carries out steps that change replication slots (slots.h decides them).
 *
 * Two lanes, each one step after the other over a connection of its own: making or moving a logical slot reads
 * WAL, or waits for transactions, and must not hold up the others. A call for a lane that is busy is dropped:
 * the status query that follows each change shows what is left to do. */

#include "slots.h"
#include "agent/postgres/pg.h"
#include "pgquorum/base/lsn.h"

#include <assert.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    STEP_MS = 5000,
    LOGICAL_MS = 600000, /* the first position waits for the end of every transaction that runs */
    RETRY_MS = 2000,
    HURRY_MS = 500,
    WAKE_MS = 100,
    STATEMENT_LEN = 1024,
    TERMINATION_WAITS = 140000, /* from this version, pg_terminate_backend() can wait for the end of the process */
};

static void next(struct slots_lane *lane);

/* Of this slot; else the one that was tried again the longest ago. */
static struct slots_failure *failure_of(struct pg *pg, const char *name)
{
    struct slots_failure *oldest = pg->slots.failures;

    for (struct slots_failure *at = oldest; at < pg->slots.failures + SERVER_SLOTS_MAX; at++) {
        if (strcmp(at->name, name) == 0)
            return at;
        if (at->retry_ms < oldest->retry_ms)
            oldest = at;
    }
    return oldest;
}

static bool waits(struct pg *pg, const char *name)
{
    const struct slots_failure *failure = failure_of(pg, name);

    return strcmp(failure->name, name) == 0 && pg_now_ms(pg) < failure->retry_ms;
}

static void finish(struct slots_lane *lane)
{
    struct pg *pg = lane->pg;

    sql_drop(&lane->sql);
    lane->running = false;
    lane->done_ms = pg_now_ms(pg);
    if (!pg->closing)
        monitor_refresh(pg); /* shows the change, and goes on with the next */
}

/* A slot that cannot be changed holds up no other one. A statement that the agent's own stop has ended is no news. */
static void failed(struct slots_lane *lane, const char *words)
{
    struct pg *pg = lane->pg;
    const char *name = lane->steps[lane->at].name;
    struct slots_failure *failure = failure_of(pg, name);
    /* object_in_use: a consumer has connected since the slots were read, and now advances the slot itself. */
    bool overtaken = lane->steps[lane->at].action == SLOT_ADVANCE && strstr(words, "(55006)") != NULL;
    char text[ERRMSG_LEN];

    snprintf(text, sizeof(text), "replication slot %s: %.280s%s", name, words,
             strstr(words, "(53400)") != NULL /* configuration_limit_exceeded */
                 ? ": drop unused slots, or raise max_replication_slots"
                 : "");
    if (strcmp(failure->name, name) != 0) {
        *failure = (struct slots_failure){.retry_ms = 0};
        memcpy(failure->name, name, sizeof(failure->name));
    }
    failure->retry_ms = pg_now_ms(pg) + RETRY_MS;
    if (!overtaken && !pg->process.ordered && log_changed(&failure->said, pg_now_ms(pg), 60000, text))
        log_warning(pg->cfg.log, "%s", text);
    sql_free(lane->sql); /* it may be what has failed */
    lane->sql = NULL;
    lane->at++;
    next(lane);
}

static void done(struct slots_lane *lane)
{
    static const char *const names[] = {[SLOT_CREATE] = "created", [SLOT_DROP] = "dropped", [SLOT_CLEAR_XMIN] = "xmin cleared"};
    const struct slot_step *step = &lane->steps[lane->at];

    if (step->action == SLOT_CREATE || step->action == SLOT_DROP || step->action == SLOT_CLEAR_XMIN)
        log_info(lane->pg->cfg.log, "replication slot %s: %s%s%s", step->name, names[step->action],
                 step->reason != NULL ? ": " : "", step->reason != NULL ? step->reason : "");
    lane->at++;
    next(lane);
}

/* ---- notes in the slot's directory ---- */

static void noted(struct pg *pg, struct job *job)
{
    struct slots_lane *lane = &pg->slots.lanes[pg->slots.lanes[0].note == job ? 0 : 1];

    assert(lane->note == job);
    lane->note = NULL;
    if (pg->closing)
        return;
    if (job->err != 0)
        failed(lane, job->errmsg);
    else
        done(lane);
}

static void write_note(struct slots_lane *lane, const struct slot_step *step)
{
    struct pg *pg = lane->pg;
    const struct pg_slot *slot = FIND_NAMED(pg->facts.slots, pg->facts.slots_nr, step->name);
    struct files *files = files_new();
    char path[PG_PATH_LEN], text[48];

    /* The WAL before a new logical slot may switch decoding off. A standby that replays it again loses its copy. */
    if (pg->major >= PG_DECODES_ON_DEMAND && !pg->facts.recovery && step->timeline != 0 &&
        (slot == NULL || slot->generation == 0))
        checkpoint_want(pg);
    if (files == NULL) {
        failed(lane, "out of memory");
        return;
    }
    snprintf(path, sizeof(path), "%.*s/pg_replslot/%s/" SLOT_NOTE_FILE, PG_PATH_LEN - 128, pg->data_dir, step->name);
    snprintf(text, sizeof(text), "%" PRIu64 " %" PRIu32 "%s\n", step->generation, step->timeline,
             step->automatic ? SLOT_NOTE_AUTOMATIC : "");
    files_add(files, FILE_MARK, path, NULL, text, 0600, false);
    lane->note = &files->job;
    job_submit(pg, &files->job, noted);
}

/* ---- statements ---- */

static bool statement(struct slots_lane *lane, const struct slot_step *step, char ret[STATEMENT_LEN])
{
    char lsn[LSN_LEN], *plugin;

    switch (step->action) {
    case SLOT_DROP:
        if (step->terminate)
            snprintf(ret, STATEMENT_LEN,
                     "SELECT CASE WHEN active_pid IS NULL OR %s"
                     " THEN pg_drop_replication_slot(slot_name) END FROM pg_replication_slots WHERE slot_name = '%s'",
                     sql_server_version(lane->sql) >= TERMINATION_WAITS
                         ? "pg_terminate_backend(active_pid, 1000)"
                         : "pg_terminate_backend(active_pid) AND pg_sleep(0.1) IS NOT NULL",
                     step->name);
        else
            snprintf(ret, STATEMENT_LEN, "SELECT pg_drop_replication_slot('%s')", step->name);
        return true;
    case SLOT_ADVANCE:
        lsn_text(step->lsn, lsn);
        snprintf(ret, STATEMENT_LEN, "SELECT pg_replication_slot_advance('%s', '%s')", step->name, lsn);
        return true;
    case SLOT_CREATE:
        if (!step->logical) {
            snprintf(ret, STATEMENT_LEN, "SELECT pg_create_physical_replication_slot('%s', %s)", step->name,
                     step->unreserved ? "false" : "true");
            return true;
        }
        plugin = PQescapeLiteral(sql_conn(lane->sql), step->plugin, strlen(step->plugin));
        if (plugin == NULL)
            return false;
        snprintf(ret, STATEMENT_LEN, "SELECT pg_create_logical_replication_slot('%s', %s%s)", step->name, plugin,
                 sql_server_version(lane->sql) >= PG_SYNCS_SLOTS ? ", failover => true" : "");
        PQfreemem(plugin);
        return true;
    case SLOT_SYNC: /* the new connection also makes the postmaster restart a worker that has failed */
        snprintf(ret, STATEMENT_LEN, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'slotsync worker'");
        return true;
    case SLOT_NOTE:
    case SLOT_CLEAR_XMIN:
        break;
    }
    return false;
}

/* A reload signal ends the sleep of the slot synchronization worker. */
static void wake_worker(const struct pg *pg, int pid)
{
    if (pid > 1 && process_parent(pid) == pg->process.pid)
        (void)kill(pid, SIGHUP);
}

static void queried(void *ctx, int err, const PGresult *res)
{
    struct slots_lane *lane = ctx;
    const struct slot_step *step = &lane->steps[lane->at];

    if (err == 0 && step->action == SLOT_SYNC) {
        lane->pg->slots.woken_ms = pg_now_ms(lane->pg);
        if (PQntuples(res) == 1)
            wake_worker(lane->pg, atoi(PQgetvalue(res, 0, 0)));
    }
    if (err != 0)
        failed(lane, sql_errmsg(lane->sql));
    else if (step->action == SLOT_CREATE && step->generation != 0)
        write_note(lane, step);
    else
        done(lane);
}

static void xmin_cleared(void *ctx, const char *error)
{
    if (error != NULL)
        failed(ctx, error);
    else
        done(ctx);
}

static void clear_xmin(struct slots_lane *lane, const struct slot_step *step)
{
    lane->xmin = (struct slot_xmin){.pg = lane->pg, .step = step, .session = lane->sql, .done = xmin_cleared, .ctx = lane};
    slot_xmin_clear(&lane->xmin);
}

static void opened(void *ctx, int err, const PGresult *res)
{
    struct slots_lane *lane = ctx;
    const struct slot_step *step = &lane->steps[lane->at];
    char text[STATEMENT_LEN];

    (void)res;
    if (err != 0)
        failed(lane, sql_errmsg(lane->sql));
    else if (step->action == SLOT_CLEAR_XMIN)
        clear_xmin(lane, step);
    else if (!statement(lane, step, text))
        failed(lane, "out of memory");
    else if (sql_query(lane->sql, text, step->logical ? LOGICAL_MS : STEP_MS, queried, lane) != 0)
        failed(lane, "the connection is lost");
}

/* A logical slot is made and moved from inside its database. */
static void open_database(struct slots_lane *lane, const struct slot_step *step)
{
    struct sql_params params = {.n = 0};
    struct pg *pg = lane->pg;

    /* PostgreSQL would log six lines for each advance of a logical slot. The agent logs the errors. */
    settings_local_params(pg, &params, "pgquorum slots", "-c log_min_messages=fatal");
    memcpy(lane->database, step->database, sizeof(lane->database));
    if (step->database[0] != '\0')
        sql_param(&params, "dbname", lane->database);
    if (!sql_start(&lane->sql, pg->loop, &pg->open_handles,
                   (struct sql_request){.params = &params, .login_ms = STEP_MS, .cb = opened, .ctx = lane}))
        failed(lane, "out of memory");
}

static void next(struct slots_lane *lane)
{
    const struct slot_step *step = &lane->steps[lane->at];

    if (lane->at == lane->nr || lane->pg->facts.run != PG_RUN_UP || lane->pg->op.running)
        finish(lane);
    else if (step->action == SLOT_NOTE)
        write_note(lane, step);
    else if (lane->sql != NULL && strcmp(lane->database, step->database) == 0)
        opened(lane, 0, NULL);
    else
        open_database(lane, step);
}

/* ---- interface ---- */

static bool slow(const struct slot_step *step)
{
    return step->logical && step->action != SLOT_DROP;
}

/* The other steps are needed once, so those that do not fit get their turn. Each plan may advance every slot again, so
 * a lane that took only some of these would never reach the last. */
static void fill_lane(struct slots_lane *lane, bool is_slow, const struct slot_step *steps, unsigned n)
{
    struct pg *pg = lane->pg;
    bool woken = pg->monitor.facts_ms < pg->slots.woken_ms + WAKE_MS; /* one worker serves all copies */

    assert(n <= SERVER_SLOTS_MAX);
    lane->nr = lane->at = 0;
    EACH_OF(steps, n, step) {
        if (step->action == SLOT_ADVANCE || lane->nr == SLOTS_LANE_CHANGES || slow(step) != is_slow ||
            waits(pg, step->name) || (step->action == SLOT_SYNC && woken))
            continue;
        woken = woken || step->action == SLOT_SYNC;
        lane->steps[lane->nr++] = *step;
    }
    EACH_OF(steps, n, step) {
        if (step->action == SLOT_ADVANCE && slow(step) == is_slow && !waits(pg, step->name))
            lane->steps[lane->nr++] = *step;
    }
}

void slots_change(void *ctx, const struct slot_step *steps, unsigned n)
{
    struct pg *pg = ctx;

    pg->slots.doubted_nr = 0;
    for (unsigned i = 0; i < n; i++) {
        if (steps[i].action == SLOT_NOTE && steps[i].generation == 0 && pg->slots.doubted_nr < SERVER_SLOTS_MAX)
            memcpy(pg->slots.doubted[pg->slots.doubted_nr++], steps[i].name, NAME_LEN);
    }
    for (unsigned i = 0; i < SLOTS_LANES; i++) {
        struct slots_lane *lane = &pg->slots.lanes[i];

        lane->pg = pg;
        if (lane->running || pg->closing || pg->op.running || pg->facts.run != PG_RUN_UP ||
            pg->monitor.facts_ms <= lane->done_ms)
            continue;
        fill_lane(lane, i == 1, steps, n);
        if (lane->nr == 0)
            continue;
        lane->running = true;
        next(lane);
    }
}

void slots_want(void *ctx, const struct slot_want *slots, unsigned n)
{
    struct pg *pg = ctx;
    struct slots *to = &pg->slots;
    bool logical = to->logical;
    char awaited[AWAITED_LEN] = "";
    size_t len = 0;

    to->wanted_nr = 0;
    to->logical = false;
    for (unsigned i = 0; i < n && to->wanted_nr < SERVER_SLOTS_MAX; i++) {
        if (slots[i].awaited && len + NAME_LEN < sizeof(awaited))
            len += (size_t)snprintf(awaited + len, sizeof(awaited) - len, "%s%s", len > 0 ? "," : "", slots[i].name);
        if (!slots[i].declared)
            continue;
        to->wanted[to->wanted_nr++] = slots[i];
        to->logical = to->logical || slots[i].logical;
    }
    if (to->logical == logical && strcmp(to->awaited, awaited) == 0 && !to->awaited_as_found)
        return;
    to->awaited_as_found = false;
    memcpy(to->awaited, awaited, sizeof(awaited));
    settings_apply(pg); /* hot_standby_feedback, synchronized_standby_slots */
}

/* From version 17 on PostgreSQL makes the copies of failover slots itself, temporary ones until their consumer has moved on.
 * It looks ever less often, at last every 30 s. A reload wakes the process that holds them. */
void slots_hurry(struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;

    if (!facts->recovery || pg_now_ms(pg) < pg->slots.hurried_ms + HURRY_MS)
        return;
    EACH_OF(facts->slots, facts->slots_nr, slot) {
        if (!slot->synced || !slot->temporary || slot->active_pid <= 1)
            continue;
        wake_worker(pg, slot->active_pid);
        pg->slots.hurried_ms = pg_now_ms(pg);
        return; /* one process makes them all */
    }
}

void slots_close(struct pg *pg)
{
    for (unsigned i = 0; i < SLOTS_LANES; i++) {
        slot_xmin_close(&pg->slots.lanes[i].xmin);
        sql_drop(&pg->slots.lanes[i].sql);
    }
}
