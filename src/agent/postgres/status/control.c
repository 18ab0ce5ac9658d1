/* What is known of pg_control, and the reading of it in the background while the server cannot be asked. */

#include "control.h"

#include "agent/postgres/configured.h"
#include "agent/postgres/ops/senders.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "pgquorum/base/err.h"

enum {
    CONTROL_MS = 20000,
    CONTROL_AGAIN_MS = 1000,
    CONTROL_SOON_MS = 5,
    LIMITS_MS = 5000,
};

enum {
    STATE_AT = 16, /* offset of the state in pg_control */
    DB_SHUTDOWNED = 1,
    DB_SHUTDOWNED_IN_RECOVERY = 2,
};

bool control_shut_down(const char *path)
{
    uint32_t state = 0;
    bool found = file_read_at(path, STATE_AT, &state, sizeof(state));

    return found && (state == DB_SHUTDOWNED || state == DB_SHUTDOWNED_IN_RECOVERY);
}

void control_set(struct pg *pg, const struct controldata *data)
{
    pg->control = *data;
    pg->facts.control = data->control;
    pg->facts.in_backup = data->in_backup;
    pg->facts.checkpoint = (struct pg_checkpoint){0};
    pg->facts.system_id = data->control.system_id;
}

void control_forget(struct pg *pg)
{
    pg->facts.control.valid = false;
}

void control_set_checkpoint(struct pg *pg, uint32_t timeline, uint64_t redo_lsn)
{
    control_outdate(&pg->facts.control);
    pg->facts.checkpoint = (struct pg_checkpoint){.timeline = timeline, .redo_lsn = redo_lsn};
}

static void control_timer_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;

    if (pg->facts.run != PG_RUN_UP)
        control_refresh(pg);
}

void control_read_later(struct pg *pg)
{
    uv_timer_start(&pg->control_watch.timer, control_timer_cb, CONTROL_AGAIN_MS, 0);
}

void control_server_started(struct pg *pg)
{
    pg->facts.limits_short = false;
    if (pg->process.child == NULL) /* an adopted server had started before the last read */
        return;
    control_outdate(&pg->facts.control);
    pg->control_watch.again = pg->control_watch.child != NULL;
    control_read_later(pg);
}

void control_server_gone(struct pg *pg, bool read_by_order)
{
    control_forget(pg);
    uv_timer_stop(&pg->control_watch.timer);
    if (read_by_order)
        return;
    uv_update_time(pg->loop); /* ending what was left of the server has taken a while */
    uv_timer_start(&pg->control_watch.timer, control_timer_cb, CONTROL_SOON_MS, 0);
}

/* Whether a limit is now higher than at this standby's start. Replay writes the primary's limits into pg_control. */
static bool limits_grew(const struct controldata *from, const struct controldata *to)
{
    return from->has_limits && to->has_limits &&
           (to->max_connections > from->max_connections || to->max_worker_processes > from->max_worker_processes ||
            to->max_wal_senders > from->max_wal_senders ||
            to->max_prepared_transactions > from->max_prepared_transactions ||
            to->max_locks_per_transaction > from->max_locks_per_transaction);
}

void limits_check(struct pg *pg)
{
    bool paused = pg->facts.recovery && pg->facts.replay_paused;

    if (!paused)
        pg->facts.limits_short = false;
    if (!paused || pg->facts.limits_short || pg_now_ms(pg) < pg->control_watch.limits_ms + LIMITS_MS)
        return;
    pg->control_watch.limits_ms = pg_now_ms(pg);
    control_refresh(pg);
}

static void control_cb(void *ctx, const struct child_result *result)
{
    struct pg *pg = ctx;
    enum pg_run run = pg->facts.run;
    struct controldata data;

    pg->control_watch.child = NULL;
    if (pg->closing)
        return;
    if (pg->control_watch.again) { /* the server has started or ended meanwhile */
        pg->control_watch.again = false;
        control_refresh(pg);
        return;
    }
    if (result->err != 0 || controldata_parse(result->output, &data, NULL) != 0) {
        /* looked at again when it matters */
    } else if (run == PG_RUN_NONE || run == PG_RUN_STOPPING) {
        control_set(pg, &data);
        pg_changed(pg);
    } else if (run == PG_RUN_STARTING) { /* pg->control keeps the limits that the server has started with */
        pg->facts.control = data.control;
        pg->facts.in_backup = data.in_backup;
        pg_changed(pg);
    } else if (pg->facts.recovery && pg->facts.replay_paused && limits_grew(&pg->control, &data)) {
        pg->facts.limits_short = true;
        pg_changed(pg);
    }
    senders_check(pg);
    /* A standby notes a backup or rewind in pg_control only after it has synced its files, which can take long. */
    if (pg->facts.run == PG_RUN_STOPPING || (pg->facts.run == PG_RUN_STARTING && pg->facts.standby_signal))
        control_read_later(pg);
}

void control_refresh(struct pg *pg)
{
    char program[PG_PATH_LEN], errmsg[ERRMSG_LEN];
    const char *argv[] = {pg_bin(pg, "pg_controldata", program), pg->data_dir, NULL};
    struct child_options options = {.argv = argv, .c_locale = true, .timeout_ms = CONTROL_MS};

    pg->control_watch.again = pg->control_watch.child != NULL;
    if (!pg->closing && pg->control_watch.child == NULL)
        (void)child_start(pg->loop, &pg->open_handles, &options, control_cb, pg, &pg->control_watch.child, errmsg);
}

void control_close(struct pg *pg)
{
    if (pg->control_watch.child != NULL)
        child_cancel(pg->control_watch.child);
}
