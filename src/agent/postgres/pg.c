/* The port: table, wiring, delivery.
 *
 * Facts are changed wherever something is learnt, each time with pg_changed(). The kick, a timer of
 * zero milliseconds, runs right after: it lets the running order look at the facts, then tells the
 * user. So no hook is ever called from inside a call of the port. */

#include "pg.h"
#include "agent/postgres/ops/dispatch.h"
#include "agent/postgres/status/start_log.h"
#include "agent/postgres/status/sync_names.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/config/backup.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- events ---- */

enum { CONSUMERS_MAX = 16 };

static void (*const consumers[PG_EVENTS][CONSUMERS_MAX])(struct pg *pg) = {
    [PG_EVENT_OPERATION_POLLS] = {monitor_refresh},
    [PG_EVENT_OTHER_DATA] = {data_look_again},
    [PG_EVENT_DATA_REPLACED] = {kept_files_again},
    [PG_EVENT_SERVER_STARTED] = {monitor_server_started, control_server_started, settings_server_started,
                                 sync_names_reset, file_status_server_started, liveness_reset, unopened_server_started,
                                 commit_module_server_started},
    [PG_EVENT_SERVER_GONE] = {liveness_reset, monitor_server_gone, settings_server_gone, unopened_server_gone},
    [PG_EVENT_RUN_CHANGED] = {start_log_run_changed, in_effect_run_changed},
    [PG_EVENT_CONNECTED] = {liveness_learn_address},
    [PG_EVENT_STATUS_READ] = {probe_wal, limits_check, sync_names_read, archive_status_read,
                              history_archive_set_restore, restore_command_loaded, snapshot_check, slots_hurry,
                              restartpoint_check, commit_module_status_read, settings_status_read, segment_end_check,
                              past_fork_check},
    [PG_EVENT_QUERY_ENDED] = {file_status_query_ended, settings_query_ended},
    [PG_EVENT_FIRST_ANSWER] = {process_server_up, settings_server_up, unopened_forget},
    [PG_EVENT_SETTINGS_DUE] = {settings_apply},
    [PG_EVENT_ANSWERED] = {history_check, history_files_check, rest_check, backlog_check, summarizer_check,
                           subscriptions_check, wal_retry_check, catch_up_check, shut_out_check, received_wal_check,
                           short_timelines_check},
};

static void notify(struct pg *pg, enum pg_event event)
{
    for (unsigned i = 0; i < CONSUMERS_MAX && consumers[event][i] != NULL; i++)
        consumers[event][i](pg);
}

/* ---- delivery ---- */

static void kick_closed_cb(uv_handle_t *handle)
{
    struct pg *pg = handle->data;

    if (pg->close_cb != NULL)
        pg->close_cb(pg->close_ctx);
}

static void kick_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    bool changed = pg->changed;

    if (pg->closing) {
        if (pg->open_handles == 0 && !uv_is_closing((uv_handle_t *)&pg->kick))
            uv_close((uv_handle_t *)&pg->kick, kick_closed_cb);
        else if (pg->open_handles > 0)
            uv_timer_start(&pg->kick, kick_cb, 5, 0);
        return;
    }
    pg->changed = false;
    startup_check(pg);
    starts_check(pg);
    advance_check(pg);
    history_fetch_check(pg);
    streaming_error_check(pg);
    start_log_check(pg);
    log_follow_check(pg);
    read_errors_check(pg);
    leftovers_check(pg);
    salvage_check(pg);
    keep_files_check(pg);
    kept_watch_check(pg);
    file_status_check_stopped(pg);
    if (changed)
        op_check_until(pg);
    failure_update(pg);
    if (changed || pg->op.ended)
        pg->hooks.changed(pg->hooks.ctx);
    if (pg->op.ended && !pg->closing) {
        struct pg_result result = pg->op.result;

        outage_note_result(pg);
        op_delivered(pg); /* no earlier: a stop without its position would pass for one that was forced */
        pg->hooks.done(pg->hooks.ctx, &result);
        file_status_check_stopped(pg);
        settings_apply(pg);
    }
}

/* ---- the table ---- */

static const struct pg_facts *port_facts(void *ctx)
{
    struct pg *pg = ctx;

    return &pg->facts;
}

static int port_order(void *ctx, const struct pg_order *order)
{
    struct pg *pg = ctx;

    if (pg->closing)
        return ERR_STOPPED;
    return operation_begin(pg, order);
}

static void port_cancel(void *ctx)
{
    op_cancel(ctx, ERR_CANCELED);
}

static void port_fence(void *ctx)
{
    struct pg *pg = ctx;

    if (pg->process.pid != 0 && pg->process.survivors == 0)
        log_warning(pg->cfg.log, "killing PostgreSQL (pid %d)", pg->process.pid);
    process_fence(pg);
    op_cancel(pg, ERR_CANCELED);
    pg_changed(pg);
}

static void port_refresh(void *ctx)
{
    monitor_refresh(ctx);
    file_status_refresh(ctx);
}

static int replace_by_copy(json_t **target, const json_t *value)
{
    json_t *copy = value != NULL ? json_deep_copy(value) : NULL;

    if (value != NULL && copy == NULL)
        return ERR_NOMEM;
    json_replace(target, copy);
    return 0;
}

static void port_want_settings(void *ctx, const struct dynconf *dynconf)
{
    struct pg *pg = ctx;
    struct backup_settings backup;

    if (replace_by_copy(&pg->dynamic, dynconf->postgresql) != 0 ||
        replace_by_copy(&pg->standby_cluster, dynconf->standby_cluster) != 0) {
        log_error(pg->cfg.log, "out of memory: new settings are not applied");
        return;
    }
    json_replace(&pg->archiving, pg_archiving(pg, dynconf->document));
    pg->outage.consent = backup_configured(dynconf->document, &backup) && backup.give_up_wal;
    pg->outage.has_reserve = dynconf->disk_reserve != 0;
    if (pg->archiving == NULL && dynconf->keep_wal) /* S185: without a command, PostgreSQL keeps the segments */
        pg->archiving = json_pack("{s:s}", "archive_mode", "on");
    commit_module_configure(pg, dynconf);
    pg->dynconf_known = !dynconf->provisional;
    pg->use_slots = dynconf->use_slots;
    pg->paused = dynconf->pause;
    pg->scope_in_application_name = dynconf->scope_in_application_name;
    pg->manages_awaited_slots = dynconf->manages_awaited_slots;
    pg->sync_mode = dynconf->sync_mode != SYNC_OFF;
    pg->loop_wait_ms = dynconf->loop_wait_ms;
    pg->stall_timeout_ms = dynconf->promotion_timeout_ms;
    pg_new_address(pg);
    settings_apply(pg);
}

static bool port_settings_loaded(void *ctx)
{
    return settings_loaded(ctx);
}

static void port_want_upstream(void *ctx, const struct pg_upstream *upstream)
{
    struct pg *pg = ctx;

    if (pg->upstream_known && strcmp(pg->upstream.name, upstream->name) == 0 &&
        strcmp(pg->upstream.host, upstream->host) == 0 && pg->upstream.port == upstream->port &&
        strcmp(pg->upstream.ports, upstream->ports) == 0 && pg->upstream.remote == upstream->remote &&
        pg->upstream.anonymous == upstream->anonymous && pg->upstream.no_slot == upstream->no_slot)
        return;
    pg->upstream = *upstream;
    pg->upstream_known = true;
    monitor_set_detached(pg, false);
    wal_retry_reset(pg);
    settings_apply(pg);
}

static void port_want_slot_route(void *ctx, const struct slot_route *route)
{
    struct pg *pg = ctx;
    bool changed = pg->slots.route.relay != route->relay ||
                   (pg->slots.logical ? pg->slots.route.no_sync != route->no_sync : pg->slots.route.synced != route->synced);

    pg->slots.route = *route;
    if (changed)
        settings_apply(pg);
}

static void port_want_members(void *ctx, const char *const *names, unsigned n)
{
    struct pg *pg = ctx;

    assert(n <= MEMBERS_MAX);
    for (unsigned i = 0; i < n; i++)
        snprintf(pg->members[i], NAME_LEN, "%s", names[i]);
    pg->members_nr = n;
}

static void port_want_feedback(void *ctx, bool on)
{
    struct pg *pg = ctx;

    if (pg->slots.no_feedback == !on)
        return;
    pg->slots.no_feedback = !on;
    settings_apply(pg);
}

/* Whether this value lifts a standby's block. A promotion follows then, which loads it in the same reload as the epoch. */
static bool promotion_will_load(const struct pg *pg, const char *value)
{
    const struct pg_facts *facts = &pg->facts;
    bool blocked = facts->run == PG_RUN_UP && facts->recovery && strcmp(facts->sync_names, SYNC_BLOCK) == 0;

    return blocked && value != NULL && strcmp(value, SYNC_BLOCK) != 0 && pg->standby_cluster == NULL;
}

static void port_want_sync_names(void *ctx, const char *value)
{
    struct pg *pg = ctx;
    char *copy = NULL;

    if (pg->sync_known && same_text(value, pg->sync_names))
        return;
    if (value != NULL && (copy = strdup(value)) == NULL) {
        log_error(pg->cfg.log, "out of memory: synchronous_standby_names stays as it is");
        return;
    }
    text_replace(&pg->sync_names, copy);
    pg->sync_known = true;
    if (!promotion_will_load(pg, value))
        settings_apply(pg);
}

static void port_want_archive_use(void *ctx, struct archive_wants wants)
{
    segment_skip_want(ctx, wants.skip_segments);
    history_fetch_want_look_up(ctx, wants.promotion_near);
}

static void port_want_checkpoint(void *ctx)
{
    checkpoint_want(ctx);
}

/* In each entry, `ctx` is the struct pg. */
void pg_port(struct pg *pg, struct port_postgres *ret)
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
        .want_slots = slots_want,
        .want_slot_route = port_want_slot_route,
        .want_members = port_want_members,
        .want_feedback = port_want_feedback,
        .change_slots = slots_change,
        .want_sync_names = port_want_sync_names,
        .admit_clients = settings_admit_clients,
        .want_checkpoint = port_want_checkpoint,
        .want_wal = wal_want,
        .add_wal = rest_add,
        .want_last_wal = backlog_want_last_wal,
        .want_unlogged = unlogged_want,
        .want_senders_ended = senders_want_ended,
        .want_archiver_ended = archiver_want_ended,
        .want_archive_use = port_want_archive_use,
        .want_storage_probe = probe_want,
        .want_file = kept_file_want,
        .file_pending = kept_file_pending,
        .callback = callbacks_run,
        .want_timelines = history_files_want,
    };
}

/* ---- life ---- */

static void timer_open(struct pg *pg, uv_timer_t *timer)
{
    uv_timer_init(pg->loop, timer); /* cannot fail */
    timer->data = pg;
    pg->open_handles++;
}

static void timer_close(struct pg *pg, uv_timer_t *timer)
{
    assert(timer->data == pg);
    uv_close((uv_handle_t *)timer, pg_handle_closed);
}

static void each_timer(struct pg *pg, void (*apply)(struct pg *pg, uv_timer_t *timer))
{
    uv_timer_t *timers[] = {
        &pg->op.timer, &pg->op.deadline, &pg->monitor.timer, &pg->settings.timer, &pg->process.again,
        &pg->probe.timer, &pg->control_watch.timer, &pg->senders.timer, &pg->startup.timer, &pg->archiver.timer,
        &pg->file_status.timer, &pg->advance.timer, &pg->liveness.timer, &pg->file_status.stopped_timer,
        &pg->dead_ends.timer};

    for (size_t i = 0; i < sizeof(timers) / sizeof(timers[0]); i++)
        apply(pg, timers[i]);
}

int pg_new(const struct pg_config *cfg, const struct pg_hooks *hooks, struct pg **ret, char *errmsg)
{
    struct pg *pg = calloc(1, sizeof(*pg));
    int rv;

    if (pg == NULL)
        return errmsg_fail(ERR_NOMEM, errmsg, "out of memory");
    pg->cfg = *cfg;
    pg->hooks = *hooks;
    pg->loop = cfg->loop;
    pg->libpq_version = PQlibVersion();
    pg->process.pidfd = pg->liveness.fd = -1;
    pg->loop_wait_ms = 1000;
    pg->use_slots = true;
    rv = pg_configure(pg, cfg->config, errmsg);
    if (rv != 0) {
        free(pg);
        return rv;
    }
    uv_timer_init(pg->loop, &pg->kick);
    pg->kick.data = pg;
    pg->kick_cb = kick_cb;
    pg->notify = notify;
    op_init(pg);
    catch_up_init(pg);
    each_timer(pg, timer_open);
    timer_open(pg, &pg->backlog.timer); /* backlog_close() decides when it is closed */
    probe_start(pg);
    *ret = pg;
    return 0;
}

void pg_reconfigure(struct pg *pg, const struct config *config)
{
    char errmsg[ERRMSG_LEN];

    if (pg_configure(pg, config, errmsg) != 0) {
        log_error(pg->cfg.log, "PostgreSQL keeps its configuration: %s", errmsg);
        return;
    }
    pg->settings.reload_forced = true;
    pg->restore_command.known = false;
    conf_check_again(pg);
    settings_apply(pg);
}

void pg_close(struct pg *pg, void (*cb)(void *ctx), void *ctx)
{
    assert(!pg->closing);
    pg->closing = true;
    pg->close_cb = cb;
    pg->close_ctx = ctx;
    op_close(pg);
    monitor_stop(pg);
    file_status_close(pg);
    settings_close(pg);
    restore_command_close(pg);
    slots_close(pg);
    subscriptions_close(pg);
    streaming_error_close(pg);
    callbacks_close(pg);
    control_close(pg);
    background_close(pg);
    archive_close(pg);
    backlog_close(pg);
    history_archive_close(pg);
    refused_segment_close(pg);
    history_fetch_close(pg);
    process_close(pg);
    liveness_reset(pg);
    start_log_close(pg);
    client_sampler_reset(pg);
    unopened_forget(pg);
    each_timer(pg, timer_close);
    pg_kick(pg);
}

void pg_free(struct pg *pg)
{
    if (pg == NULL)
        return;
    assert(pg->open_handles == 0);
    json_decref(pg->dynamic);
    json_decref(pg->standby_cluster);
    json_decref(pg->archiving);
    json_decref(pg->conf_check.refused);
    in_effect_close(pg);
    fallback_close(pg);
    free(pg->sync_names);
    free(pg->archive.command);
    own_files_free(&pg->settings.own_files);
    free(pg->facts.pending_restart_reason);
    free(pg->facts.dynamic_json);
    free(pg->facts.subscriptions);
    free(pg->facts.disabled_subscriptions);
    free(pg->facts.imports);
    kept_files_close(pg);
    free(pg->facts.history);
    op_free(pg);
    free(pg);
}
