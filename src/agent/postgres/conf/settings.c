/* PostgreSQL's configuration: generated files, reload, pending restarts.
 *
 * Everything is built from the newest wants as text and compared with what is on disk in the thread
 * pool; a difference is written and, on a running server, loaded by SIGHUP. What the agent has not
 * said yet (upstream, synchronous names) is taken from the adopted server: adopting must not change
 * it. */

#include "settings.h"
#include "agent/postgres/ops/keep_wal.h"
#include "agent/postgres/pg.h"
#include "os/init.h"
#include "os/kernel.h"
#include "pgdata/conf/promotion_block.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/pgdata/member_rules.h"

#include <assert.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum { TEXT_MAX = 4 << 20, PENDING_MS = 1000, PENDING_AGAIN_MS = 5000, PENDING_QUERY_MS = 3000 };

/* ---- files ---- */

static void add_socket_dirs(const json_t *parameters, struct files *files)
{
    const char *dirs = json_string_value(json_object_get(parameters, "unix_socket_directories"));
    char list[PG_PATH_LEN], *at, *dir;

    snprintf(list, sizeof(list), "%s", dirs != NULL ? dirs : "");
    for (dir = strtok_r(list, ", ", &at); dir != NULL; dir = strtok_r(NULL, ", ", &at)) {
        if (dir[0] == '/' && files->n < PG_FILES_MAX - 16)
            files_add(files, FILE_MKDIR, dir, NULL, NULL, 0755, true);
    }
}

void settings_access_text(const struct pg *pg, const json_t *dynamic, const char *setting, const json_t *list,
                          struct buf *out)
{
    /* A container's address changes, and need not resolve back to its name. */
    const char *members = init_parent() >= INIT_SUPERVISE ? "all" : MEMBERS_WORD;
    bool hba = starts_with(setting, "pg_hba"), pooled = pg->config->pgbouncer.manage_access;
    json_auto_t *all =
        hba ? member_rules_complete(pg->config, dynamic, list, members, pooled) : json_incref((json_t *)list);
    json_auto_t *rules = all != NULL ? member_rules_expand(all, pg->settings.member_hosts) : NULL;

    pgconf_lines(rules, out);
    out->failed |= rules == NULL;
}

void pg_members_changed(struct pg *pg, const struct state *state)
{
    json_auto_t *hosts = member_rules_hosts(state);

    monitor_refresh(pg); /* slots are planned after a status query, and a new member needs its slot before it streams */
    if (hosts == NULL || pg->closing || json_equal(hosts, pg->settings.member_hosts))
        return;
    json_replace(&pg->settings.member_hosts, json_incref(hosts));
    settings_apply(pg);
}

void pg_keep_out(struct pg *pg, bool on, const char *rejections)
{
    pg->settings.keeps_out = on;
    text_replace(&pg->settings.rejections, rejections != NULL ? strdup(rejections) : NULL);
    if (!on || rejections != NULL) /* a running server tells the names in a moment */
        settings_apply(pg);
}

void settings_query_ended(struct pg *pg)
{
    if (own_files_check_begins(pg))
        settings_apply(pg);
}

/* The agent repeats this call until the facts show its effect, since a write can fail. */
void settings_admit_clients(void *ctx)
{
    struct pg *pg = ctx;

    if (!pg->shut_out.wanted && pg->settings.running)
        return;
    pg->shut_out.wanted = false;
    pg->settings.reload_forced = true;
    settings_apply(pg);
}

static void add_lines(struct pg *pg, struct files *files, const json_t *parameters, const struct pgconf_in *in,
                      const struct access_file *file)
{
    const char *setting = file->setting, *parameter = file->parameter;
    const json_t *list = settings_access_list(pg, setting, pgconf_role(in));
    bool generated = json_object_get(parameters, parameter) == NULL && json_array_size(list) > 0;
    bool hba = strcmp(setting, "pg_hba") == 0;
    json_auto_t *restricted = NULL;
    buf_auto text = {.max = TEXT_MAX};
    char path[PG_PATH_LEN];

    if (in->major < file->since)
        return;
    path_join(path, pg->config_dir, file->name);
    if (hba)
        pg->shut_out.generates_rules = generated;
    if (!generated)
        files_add_call(files, own_files_release, path, NULL, NULL);
    if (json_object_get(parameters, parameter) != NULL)
        return;
    if (json_array_size(list) == 0) {
        /* A copy of the data directory does not bring what is elsewhere: there each node makes its own. */
        if (hba)
            pgconf_plain_lines(json_object_get(pg->config->bootstrap, "pg_hba"), &text);
        files_add(files, FILE_ENSURE, path, NULL, text.len > 0 ? buf_cstr(&text) : NULL, 0600, true);
        return;
    }
    if (pg->settings.keeps_out && hba)
        restricted = member_rules_keep_out(pg->config, pg->dynamic, list, pg->settings.rejections);
    settings_access_text(pg, pg->dynamic, setting, restricted != NULL ? restricted : list, &text);
    if (hba)
        shut_out_add_rules(pg, &text);
    files->failed |= text.failed;
    if (conf_check_keeps(pg, files, setting))
        files_add_call(files, own_files_keep, path, NULL, NULL);
    else
        files_add_call(files, conf_check_write_access, path, setting, buf_cstr(&text));
}

static void add_base(struct pg *pg, struct files *files, char ret_include[PG_PATH_LEN],
                     char ret_conf[PG_PATH_LEN])
{
    char path[PG_PATH_LEN];

    settings_conf_path(pg, ret_conf);
    settings_include(pg, ret_include);
    if (pg->config->postgresql.custom_conf == NULL)
        files_add(files, FILE_ORIGINAL, ret_conf, path_join(path, pg->config_dir, ret_include), NULL, 0600, false);
}

static void remark(struct pg *pg, struct buf *warnings)
{
    uint64_t hash = crc32c(1, warnings->bytes, warnings->len);
    char *line, *at;

    if (warnings->len == 0 || hash == pg->settings.warned_hash)
        return;
    pg->settings.warned_hash = hash;
    (void)buf_cstr(warnings);
    for (line = strtok_r((char *)warnings->bytes, "\n", &at); line != NULL;
         line = strtok_r(NULL, "\n", &at))
        log_warning(pg->cfg.log, "%s", line);
}

/* Ours on the upstream; none there unless it is named, when it is of another cluster. */
static bool upstream_slot(const struct pg *pg, char ret[NAME_LEN])
{
    const json_t *remote = json_object_get(pg->standby_cluster, "primary_slot_name");

    if (pg->upstream.remote ? !json_is_string(remote) : !pg->use_slots || pg->upstream.no_slot)
        return false;
    slot_name(pg->upstream.remote ? json_string_value(remote) : pg->config->name, ret);
    return ret[0] != '\0';
}

/* What limits keep back does not change the files, so no reload would tell. Takes held. */
static void hold(struct settings *settings, json_t *held)
{
    if (json_object_size(held) + json_object_size(settings->held) > 0 && !json_equal(held, settings->held))
        settings->pending_changed = true;
    json_replace(&settings->held, held);
}

/* The synchronous_standby_names to write; NULL for the user's own. */
static const char *sync_names_to_write(const struct pg *pg)
{
    if (pg->sync_known)
        return pg->sync_names;
    if (pg->facts.adopted && pg->facts.sync_names_shown[0] != '\0')
        return pg->facts.sync_names_shown; /* as found, until the agent says otherwise */
    return NULL;
}

static bool keeps_logical_slots(const struct pg *pg)
{
    return pg->slots.logical || pg->slots.route.relay || pg->slots.route.synced;
}

/* The synchronized_standby_slots to write; NULL none. */
static const char *awaited_slots_to_write(const struct pg *pg)
{
    if (pg->slots.awaited_as_found)
        return pg->facts.awaited_slots;
    return keeps_logical_slots(pg) || pg->manages_awaited_slots ? pg->slots.awaited : NULL;
}

/* Adds the files of promotion_block.h, and their line to `conf`. A full Raft disk must not keep a standby down, so a
 * failure is ignored here. sync_names.c then warns, and provenance.c relies only on a block that it has seen. */
static void add_block(const struct pg *pg, struct files *files, struct buf *conf)
{
    char raft_dir[2 * PG_PATH_LEN], path[PG_PATH_LEN];
    buf_auto pointer = {.max = TEXT_MAX};

    assert(pg->config->raft.data_dir != NULL);
    absolute_path(pg->config->raft.data_dir, raft_dir);
    path_join(path, raft_dir, BLOCK_FILE);
    files_add(files, FILE_WRITE, path, NULL, "synchronous_standby_names = '" SYNC_BLOCK "'\n", 0600, true);

    buf_printf(&pointer, "# Written by pgquorum. Delete this file in a copy of the data directory, never on a member.\n");
    pgconf_include_if_exists(path, &pointer);
    path_join(path, pg->config_dir, BLOCK_POINTER_FILE);
    files_add(files, FILE_WRITE, path, NULL, buf_cstr(&pointer), 0600, true);

    buf_printf(conf, BLOCK_LINE);
    conf->failed |= pointer.failed;
}

/* The bytes for a value of wal_keep_size, or of wal_keep_segments before PostgreSQL 13. At least one segment. */
static uint64_t wal_keep_bytes(const struct pg *pg, const json_t *value)
{
    uint64_t segment_size = pg->control.control.wal_segment_size;
    int64_t n;

    if (!value_parse_int(value, pg->major >= 13 ? "MB" : NULL, &n))
        return 0;
    return MAX((uint64_t)n * (pg->major >= 13 ? 1 << 20 : segment_size), segment_size);
}

static json_t *add_files(struct pg *pg, bool standby, struct files *files)
{
    char include[PG_PATH_LEN], conf[PG_PATH_LEN], path[PG_PATH_LEN], slot[NAME_LEN];
    /* A walreceiver that is being started holds the promotion up until its connection has failed. One that streams goes on to
     * the last moment: a primary whose guard is dead as well may still write, and acknowledge what we have. Before 13
     * primary_conninfo needs a restart. */
    bool may_end = pg->settings.promoting && pg->major >= 13 && !pg->facts.receiver_streaming;
    bool follows = standby && !may_end && pg->upstream.name[0] != '\0' && pg->upstream.host[0] != '\0';
    /* The epoch and synchronous_standby_names of an adopted primary are unknown until it answers. Its pg_hba.conf may be
     * what keeps it from answering. */
    bool access_only = !standby && pg->process.pid != 0 && pg->facts.adopted && pg->facts.query_ms == 0;
    const char *sync_names = sync_names_to_write(pg);
    bool blocked = same_text(sync_names, SYNC_BLOCK);
    buf_auto text = {.max = TEXT_MAX}, conninfo = {.max = 1 << 16}, warnings = {.max = 1 << 16};
    struct pgconf_in in = {
        .local = pg->config->postgresql.settings,
        .dynamic = pg->dynamic,
        .standby_cluster = pg->standby_cluster,
        .archiving = pg->archiving,
        .archiving_ended = settings_archiving_ended(pg),
        .major = pg->major != 0 ? pg->major : 15,
        .syncfs = kernel_syncfs_reports_errors() && !pg->settings.no_syncfs,
        .scope = pg->config->scope,
        .listen_addresses = pg->listen,
        .port = pg->port,
        .config_dir = pg->config_dir,
        .include = include,
        .sync_names = blocked ? "" : sync_names,
        .sync_mode = pg->sync_mode,
        .epoch = pg->epoch,
        .standby = standby,
        .paused = pg->paused,
        .archive_only = pg->wal_retry.relaxed,
        .remote = standby && pg->upstream.remote,
        .lacks_plugin_list = conf_check_lacks_plugin_list(pg),
        .logical_slots = keeps_logical_slots(pg),
        .no_slot_sync = !(pg->slots.logical || pg->slots.route.synced) || pg->slots.route.no_sync,
        .no_feedback = pg->slots.no_feedback,
        .awaited_slots = awaited_slots_to_write(pg),
        .awaited_slots_win = pg->manages_awaited_slots,
        .limits = standby && pg->control.has_limits ? &pg->control : NULL,
        .held = json_object(),
        .refused = json_object(),
    };
    const char *wal_keep = in.major >= 13 ? "wal_keep_size" : "wal_keep_segments";
    json_t *parameters, *recovery;

    files->own = &pg->settings.own_files;
    if (follows) {
        settings_conninfo(pg, &pg->config->postgresql.replication, &pg->upstream, true, &conninfo);
        in.primary_conninfo = buf_cstr(&conninfo);
        if (pg->facts.adopted && pg->process.pid != 0)
            in.primary_conninfo = adopted_conninfo(&pg->adopted, in.primary_conninfo, in.major);
        if (upstream_slot(pg, slot))
            in.primary_slot_name = slot;
    }
    settings_add_pgpass(pg, &pg->upstream, files);
    add_base(pg, files, include, conf);
    parameters = pgconf_parameters(&in, &warnings);
    recovery = pg->settings.restoring != NULL ? json_incref(pg->settings.restoring) : pgconf_recovery(&in);
    if (parameters != NULL && recovery != NULL) {
        conf_check_plan(pg, &in, parameters, recovery, files);
        if (pg->settings.promoting) {
            /* the startup process sleeps that long now and then after it has taken the promotion request */
            (void)json_object_set_new(parameters, "wal_retrieve_retry_interval", json_string("5ms"));
            /* readers must not delay it; startup.c ends a wait that has begun */
            (void)json_object_set_new(parameters, "max_standby_streaming_delay", json_string("0"));
            (void)json_object_set_new(parameters, "max_standby_archive_delay", json_string("0"));
            (void)json_object_set_new(recovery, "archive_cleanup_command", json_string("")); /* nor the archive */
        }
        if (standby && !pg->settings.promoting && pg->settings.restoring == NULL && !archive_add_standby_guard(parameters))
            text.failed = true;
        if (pg->facts.summaries == SUMMARIES_OFF && in.major >= 17)
            (void)json_object_set_new(parameters, "summarize_wal", json_string("off"));
        if (pg->facts.holds_received_wal && (!standby || pg->settings.promoting)) /* received_wal.h */
            (void)json_object_set_new(parameters, wal_keep, json_string(KEEP_ALL_WAL));
        if (pg->settings.keeps_out && standby) { /* the disks are full, so a restartpoint must free all that it can */
            (void)json_object_set_new(parameters, wal_keep, json_string("0"));
            (void)json_object_set_new(parameters, "wal_recycle", json_string("off"));
        }
        pg->settings.wal_keep_bytes = wal_keep_bytes(pg, json_object_get(parameters, wal_keep));
        if (pg->outage.state.sheds) /* a recycled segment frees no room */
            (void)json_object_set_new(parameters, "wal_recycle", json_string("off"));
        if (pg->facts.archive.kept_files > 0) /* they may be hard links of files in pg_wal (backlog.c) */
            (void)json_object_set_new(parameters, "wal_recycle", json_string("off"));
        if (pg->settings.restoring == NULL && !restore_command_filter(pg, standby, recovery, files))
            text.failed = true;
        if ((pg->startup.suspended_until_ms != 0 && pg->settings.restoring == NULL) ||
            (pg->op.running && pg->op.order.local_wal))
            (void)json_object_set_new(recovery, "restore_command", json_string(""));
        pgconf_text(&in, parameters, recovery, &text);
        if (pg->outage.state.forces_none && !standby)
            buf_printf(&text, PGCONF_NO_ARCHIVE_TIMEOUT "\n");
        if (blocked)
            add_block(pg, files, &text);
        add_socket_dirs(parameters, files);
        add_lines(pg, files, parameters, &in, &access_files[ACCESS_HBA]);
        shut_out_add_action(pg, files);
        add_lines(pg, files, parameters, &in, &access_files[ACCESS_IDENT]);
        add_lines(pg, files, parameters, &in, &access_files[ACCESS_HOSTS]);
        if (!access_only)
            files_add_call(files, conf_check_write_parameters, conf, NULL, buf_cstr(&text));
        path_join(path, pg->data_dir, "postgresql.auto.conf");
        if (!pg->settings.keep_auto && !access_only)
            /* what commits wait for is in the replicated state: another value would make that a lie */
            files_add(files, FILE_AUTO, path, NULL, pg->sync_names != NULL ? "synchronous_standby_names" : NULL, 0, true);
    }
    if (parameters == NULL || recovery == NULL || text.failed || conninfo.failed) {
        files->failed = true;
        job_error(&files->job, ERR_NOMEM, "out of memory while building postgresql.conf");
    }
    remark(pg, &warnings);
    hold(&pg->settings, in.held);
    json_decref(in.refused);
    json_decref(recovery);
    return parameters;
}

json_t *settings_files(struct pg *pg, bool standby, struct files *files)
{
    return files != NULL ? add_files(pg, standby, files) : NULL;
}

static void standby_written(struct pg *pg, int err)
{
    if (err == 0)
        (void)conf_check_written(pg, (struct files *)(void *)pg->op.done_job);
    op_return(pg, err);
}

void seq_standby_settings(struct pg *pg, op_next after)
{
    struct files *files = files_new();

    json_decref(settings_files(pg, true, files));
    op_enter(pg, NULL, after);
    op_files(pg, files, standby_written);
}

/* ---- pending restarts ---- */

/* What a running standby does not take up, where it is asked for at its start only: before PostgreSQL 13, the last one
 * before 14. The agent restarts it; a primary does not use them. */
static bool of_the_standby(const char *name)
{
    return strcmp(name, "primary_conninfo") == 0 || strcmp(name, "primary_slot_name") == 0 ||
           strcmp(name, "restore_command") == 0;
}

static void pending_timer_cb(uv_timer_t *timer);

static void pending_cb(void *ctx, int err, const PGresult *res)
{
    struct pg *pg = ctx;
    struct pg_facts *facts = &pg->facts;
    json_auto_t *reason = json_object();

    if (err == 0) {
        facts->recovery_stale = false;
        for (int i = 0; i < PQntuples(res); i++) {
            const char *wanted = PQgetisnull(res, i, 2) ? "?" : PQgetvalue(res, i, 2);

            if (of_the_standby(PQgetvalue(res, i, 0))) {
                facts->recovery_stale = facts->recovery;
                continue;
            }
            json_object_set_new(
                reason, PQgetvalue(res, i, 0),
                json_pack("{s:s, s:s}", "old_value", PQgetvalue(res, i, 1), "new_value", wanted));
        }
        fallback_pending(pg, reason);
        commit_module_pending(pg, reason);
        json_object_update_missing(reason, pg->settings.held);
        free(facts->pending_restart_reason);
        facts->pending_restart = json_object_size(reason) > 0;
        facts->pending_restart_reason =
            facts->pending_restart ? json_dumps(reason, JSON_COMPACT | JSON_SORT_KEYS) : NULL;
        pg_changed(pg);
    } else if (!pg->closing) { /* asked again, for a standby may be waiting for its restart */
        uv_timer_start(&pg->settings.timer, pending_timer_cb, PENDING_AGAIN_MS, 0);
    }
    sql_drop(&pg->settings.sql);
}

static void pending_query(struct pg *pg)
{
    /* The server does not say of a parameter on its command line that the file has another value; and of one that has
     * left the file again it says for ever that it is to change, also when that leads back to the value in use.
     * With the commit module, shared_preload_libraries is on the command line even if no file has it any more. */
    static const char query[] =
        "SELECT s.name, current_setting(s.name), coalesce(f.setting, s.boot_val) FROM pg_settings s LEFT JOIN LATERAL"
        " (SELECT setting FROM pg_file_settings WHERE lower(name COLLATE \"C\") = s.name ORDER BY seqno DESC LIMIT 1) f ON true"
        " WHERE s.pending_restart AND (f.setting IS NOT NULL OR"
        " s.source NOT IN ('default', 'override') AND s.boot_val IS DISTINCT FROM s.setting)"
        " OR (s.name = 'shared_preload_libraries' AND f.setting IS NULL AND s.setting <> '')"
        " OR (s.context = 'postmaster' AND s.source = 'command line' AND lower(f.setting) <> lower(s.setting)"
        " AND (s.name <> 'cluster_name' OR f.setting ~ '^[ -~]*$'))"; /* the server replaces other bytes */

    if (sql_query(pg->settings.sql, query, PENDING_QUERY_MS, pending_cb, pg) != 0)
        pending_cb(pg, ERR_CONN, NULL);
}

static void pending_open_cb(void *ctx, int err, const PGresult *res)
{
    if (err == 0)
        in_effect_read(ctx, pending_query);
    else
        pending_cb(ctx, err, res);
}

/* A second after a reload every process of the server has seen it. */
static void pending_timer_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    struct sql_params params = {.n = 0};

    if (pg->facts.run != PG_RUN_UP)
        return;
    if (pg->settings.sql != NULL) { /* what it asks may be from before the reload */
        uv_timer_start(timer, pending_timer_cb, PENDING_MS, 0);
        return;
    }
    settings_local_params(pg, &params, "pgquorum settings", "-c statement_timeout=2000");
    (void)sql_start(&pg->settings.sql, pg->loop, &pg->open_handles,
                    (struct sql_request){.params = &params, .login_ms = PENDING_QUERY_MS,
                                         .cb = pending_open_cb, .ctx = pg});
}

/* The owner reloads too, as after ALTER SYSTEM. A timer that runs is left alone, or frequent reloads would starve it. */
void settings_status_read(struct pg *pg)
{
    struct settings *settings = &pg->settings;
    uint64_t loaded_us = monitor_number(pg, COL_LOADED_US);
    bool reloaded = pg->facts.reload_us != 0 && pg->facts.reload_us != loaded_us;

    pg->facts.reload_us = loaded_us;
    if (reloaded && !pg->closing && !uv_is_active((const uv_handle_t *)&settings->timer))
        uv_timer_start(&settings->timer, pending_timer_cb, PENDING_MS, 0);
}

/* The postmaster handles a signal before it accepts a later connection, and passes it on to all its children. So a new
 * session has the files of the last reload. */
void settings_hurry(struct pg *pg)
{
    if (uv_is_active((const uv_handle_t *)&pg->settings.timer))
        uv_timer_start(&pg->settings.timer, pending_timer_cb, 0, 0);
}

/* ---- applying to a running server ---- */

static bool standby_starts(const struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;
    bool never_answered = facts->run == PG_RUN_UP && facts->recovery && facts->query_ms == 0;

    return (facts->run == PG_RUN_STARTING || never_answered) && facts->standby_signal;
}

/* It counts as starting only because the agent cannot log in. */
static bool locked_out(const struct pg *pg)
{
    return pg->facts.run == PG_RUN_STARTING && pg->facts.problem[0] != '\0';
}

static bool may_apply(const struct pg *pg)
{
    switch (pg->op.running ? pg->op.order.kind : PG_ORDER_NONE) {
    case PG_ORDER_NONE:
    case PG_ORDER_CHECK_DIVERGENCE:
    case PG_ORDER_POST_BOOTSTRAP:
        break;
    case PG_ORDER_START_PRIMARY:
    case PG_ORDER_START_STANDBY:
    case PG_ORDER_RESTART:
        /* A postmaster that refuses connections has installed its handler for SIGHUP. */
        if (locked_out(pg) || (standby_starts(pg) && pg->monitor.failure == QUERY_REFUSED))
            break;
        return false;
    default:
        return false; /* starts, stops and promotions write the files themselves */
    }
    if (pg->closing || !pg->dynconf_known)
        return false;
    if (standby_starts(pg)) /* it may need WAL of the newest primary to accept connections at all */
        return pg->upstream_known;
    if (locked_out(pg))
        return !pg->facts.recovery_signal;
    if (pg->facts.run != PG_RUN_UP || pg_position_ms(&pg->facts) == 0)
        return false;
    /* Who an adopted standby follows is known only when the agent has said it. What recovers without being one was started by
     * hand, and goes by its operator's settings. */
    return !pg->facts.recovery || (pg->upstream_known && pg->facts.standby_signal);
}

static void applied(struct pg *pg, struct job *job)
{
    struct files *files = (struct files *)(void *)job;
    struct settings *settings = &pg->settings;

    settings->running = false;
    if (pg->closing)
        return;
    (void)conf_check_written(pg, files);
    own_files_written(pg, files);
    if (job->err != 0) {
        log_error(pg->cfg.log, "PostgreSQL's configuration is not written: %s", job->errmsg);
    } else if (pg->process.pid != 0 && (files->changed || settings->reload_forced)) {
        settings->reload_forced = false;
        log_info(pg->cfg.log, "PostgreSQL's configuration changed, reloading it");
        process_signal(pg, SIGHUP);
        pg->facts.reloads++;
        shut_out_reloaded(pg, files);
        monitor_refresh(pg);
        settings->pending_changed = true;
    }
    if (settings->pending_changed)
        uv_timer_start(&settings->timer, pending_timer_cb, PENDING_MS, 0);
    settings->pending_changed = false;
    if (settings->again)
        settings_apply(pg);
}

void settings_apply(struct pg *pg)
{
    struct settings *settings = &pg->settings;
    bool standby = pg->facts.run == PG_RUN_UP ? pg->facts.recovery : standby_starts(pg);
    struct files *files;

    settings->again = settings->running;
    if (settings->running || !may_apply(pg) || (standby && !restore_command_known(pg)))
        return;
    files = files_new();
    if (files == NULL)
        return;
    json_decref(settings_files(pg, standby, files));
    own_files_watch(pg, files);
    settings->running = job_submit(pg, &files->job, applied) == 0;
}

bool settings_are_written(const struct pg *pg)
{
    return may_apply(pg) && !pg->settings.running;
}

bool settings_archiving_ended(const struct pg *pg)
{
    return pg->archiving == NULL && pg->dynconf_known && pg->archive.own;
}

bool settings_loaded(const struct pg *pg)
{
    const struct settings *settings = &pg->settings;

    return pg->facts.run == PG_RUN_UP && pg->in_effect.contexts != NULL && settings_are_written(pg) &&
           !pg->restore_command.apply && settings->sql == NULL && !uv_is_active((const uv_handle_t *)&settings->timer);
}

void settings_need_restart(struct pg *pg)
{
    pg->facts.recovery_stale = true;
}

void settings_server_started(struct pg *pg)
{
    pg->facts.recovery_stale = false;
}

void settings_server_gone(struct pg *pg)
{
    pg->slots.awaited_as_found = false;
    pg->facts.reload_us = 0;
    pg->facts.pending_restart = false;
    text_replace(&pg->facts.pending_restart_reason, NULL);
}

void settings_server_up(struct pg *pg)
{
    if (pg->facts.adopted) {
        if (pg->epoch == 0)
            pg->epoch = pg->facts.epoch_loaded;
        pg->settings.reload_forced = true;
        pg->slots.awaited_as_found = !pg->facts.recovery;
    }
    uv_timer_start(&pg->settings.timer, pending_timer_cb, 0, 0);
    settings_apply(pg);
}

void settings_close(struct pg *pg)
{
    sql_drop(&pg->settings.sql);
    json_decref(pg->settings.held);
    json_replace(&pg->settings.member_hosts, NULL);
    text_replace(&pg->settings.rejections, NULL);
}
