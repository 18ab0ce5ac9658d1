#include "node.h"

#include "agent/vip/vip_clients.h"
#include "services/health/api_watch.h"
#include "services/secrets/certificates.h"
#include "services/health/change_log.h"
#include "services/secrets/credentials.h"
#include "services/health/damage_store.h"
#include "services/health/error_store.h"
#include "services/health/growth.h"
#include "services/health/host.h"
#include "services/notify/notifier.h"
#include "os/init.h"
#include "os/systemd.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/http/http.h"
#include "pgquorum/agent/jobs.h"
#include "pgquorum/join/join_server.h"
#include "pgquorum/agent/known_members.h"
#include "pgquorum/config/names.h"
#include "pgquorum/base/net_uv.h"
#include "pgquorum/agent/no_postgres.h"
#include "pgquorum/agent/poolers.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/base/tls.h"
#include "pgquorum/base/uv_ports.h"
#include "pgquorum/agent/vip.h"
#include "pgquorum/agent/watchdog.h"
#include "services/reserve/reserve_driver.h"
#include "services/secrets/rotation_driver.h"
#include "services/secrets/secret_store.h"
#include "services/health/own_reboot.h"
#include "services/health/own_restart.h"
#include "services/health/self_check.h"
#include "services/health/trials.h"

#include <inttypes.h>
#include <limits.h>
#include <openssl/crypto.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

enum { SIGNALS = 3,
       TURNS_MAX = 16,
       HANDLES = SIGNALS + 3 };

struct node {
    uv_loop_t loop;
    uv_timer_t timer;
    uv_prepare_t prepare;
    uv_check_t check;
    uv_signal_t signals[SIGNALS];

    struct config *config;
    const char *config_path;
    char *const *environ_vars;
    struct log *log;
    struct guard *guard;
    struct trace *trace;

    struct port_clock clock;
    struct port_fs fs;
    struct port_work work;
    struct port_net net_port;
    struct net_uv *net;
    struct tls_context *tls;
    struct dcs *dcs;
    struct pg *pg; /* NULL: a witness */
    struct no_postgres no_postgres;
    struct watchdog *watchdog;
    struct vip *vip;
    struct vip_clients vip_clients;
    struct agent *agent;
    struct poolers *poolers;
    struct jobs *jobs;
    struct http *http;
    struct join_server *join;

    struct work reload_work;
    bool reloading, reload_again;
    struct config *reloaded;
    struct tls_context *reloaded_tls;
    json_t *reloaded_offer;
    char reloaded_tls_errmsg[ERRMSG_LEN];
    struct config_report report;

    struct host_facts host;
    struct local_status local;
    struct api_watch api_watch;
    struct credentials_check credentials;
    struct certificates certificates;
    struct change_log changes;
    struct secret_store secrets;
    struct rotation_driver rotation;
    struct trials trials;
    struct notifier notifier;
    struct self_check self_check;
    struct own_restart own_restart;
    struct own_reboot own_reboot;
    struct damage_store damage;
    struct error_store errors;
    struct reserve_driver reserve;
    struct growth growth;

    uint64_t watchdog_ms, watchdog_due_ms; /* systemd's: how often, and when next; 0: not at all */
    uint64_t extend_due_ms;                /* when its timeout for the stop may be extended next */
    char status[REASON_LEN];               /* as last told to systemd */

    uint64_t takeover_ms; /* when this node takes over; 0: it was not asked to */
    uint32_t timeline;    /* of its data then */
    bool reopens;         /* it closes to open again, as a new agent would, while PostgreSQL and the guard run on */

    bool closing, pg_closed, http_closed, keep_guard;
    bool exiting; /* the agent has ended; the poolers still wait for the next primary */
    int exit_code;
};

/* ---- the turn ---- */

static void node_close(struct node *n, int code);

/* Run what is due, until nothing is: one event may make several modules act in the same turn. */
static void node_turn(struct node *n)
{
    for (int i = 0; i < TURNS_MAX; i++) {
        uint64_t now_ms = n->clock.now_ms(n->clock.ctx);
        bool ran = false;

        if (n->closing)
            return;
        if (dcs_due_ms(n->dcs, true) <= now_ms) {
            dcs_run(n->dcs);
            ran = true;
        }
        if (n->agent != NULL && agent_due_ms(n->agent) <= now_ms) {
            agent_run(n->agent);
            change_log_run(&n->changes, n->agent);
            ran = true;
        }
        /* After the agent, whose status it reads. */
        if (!n->closing && poolers_due_ms(n->poolers) <= now_ms) {
            poolers_run(n->poolers);
            ran = true;
        }
        if (n->exiting && poolers_may_exit(n->poolers))
            node_close(n, 0);
        if (n->watchdog != NULL)
            watchdog_run(n->watchdog);
        if (!ran)
            return;
    }
}

static void node_timer_cb(uv_timer_t *timer)
{
    (void)timer; /* the turn follows in prepare and check */
}

/* Shows that this loop turns. When it does not, systemd restarts the agent, which adopts PostgreSQL again. */
static uint64_t node_feed_watchdog(struct node *n, uint64_t now_ms)
{
    if (n->watchdog_ms == 0)
        return UINT64_MAX;
    if (now_ms >= n->watchdog_due_ms) {
        systemd_notify("WATCHDOG=1");
        n->watchdog_due_ms = now_ms + n->watchdog_ms;
    }
    return n->watchdog_due_ms;
}

/* The checkpoint before a stop may outlast TimeoutStopSec, and systemd's SIGKILL would then be a crash of the primary. */
static void node_extend_stop(struct node *n, uint64_t now_ms)
{
    enum { EXTEND_EVERY_MS = 1000 };

    if (n->agent == NULL || now_ms < n->extend_due_ms || !agent_stop_needs_time(n->agent))
        return;
    systemd_notify("EXTEND_TIMEOUT_USEC=300000000"); /* the shipped unit's 5 minutes */
    n->extend_due_ms = now_ms + EXTEND_EVERY_MS;
}

static void node_run_host(struct node *n, uint64_t now_ms)
{
    const struct host_facts *host = host_run(n->config, now_ms);

    if (host == NULL)
        return;
    n->host = *host;
    agent_publish_host(n->agent, host->volumes, &host->tablespaces, host->throttled_percent);
    if (n->pg != NULL) {
        if (pg_volumes_measured(n->pg, host->volumes))
            host_measure_soon(now_ms);
        growth_measured(&n->growth, host->volumes, now_ms);
    }
}

/* `pgquorum container` then waits until the operator lists this member again. */
static void node_stop_if_removed(struct node *n)
{
    if (!dcs_removed(n->dcs) || n->exit_code != 0 || init_parent() < INIT_SUPERVISE)
        return;
    log_warning(n->log, "this member was removed, so it stops. To add it again, list it in PGQUORUM_MEMBERS and run "
                        "`pgquorum container scale`");
    n->exit_code = EXIT_REMOVED;
    agent_stop(n->agent);
}

/* A takeover replaces the Raft log, on the member that takes over and on each that hears of it. */
static void node_reopen_if_due(struct node *n, uint64_t now_ms)
{
    struct ha_view view;

    if (n->closing || (!dcs_recalled(n->dcs) && (n->takeover_ms == 0 || now_ms < n->takeover_ms)))
        return;
    agent_view(n->agent, &view);
    if (view.asked.stop || view.pg->data == PG_DATA_UNKNOWN || (view.raft.superseded && ha_view_writable(&view)))
        return;
    n->timeline = ha_view_timeline(&view);
    n->reopens = true;
    node_close(n, 0);
}

/* Nothing here is urgent, and heartbeats turn the loop several times a second. */
static void node_run_local(struct node *n, uint64_t now_ms)
{
    const struct pg_tls *server = n->pg != NULL ? &agent_facts(n->agent)->tls : NULL;

    node_extend_stop(n, now_ms);
    node_stop_if_removed(n);
    n->local.outdated_caller = net_uv_outdated_caller(n->net);
    node_run_host(n, now_ms);
    reserve_driver_run(&n->reserve, now_ms);
    api_watch_run(&n->api_watch, &n->loop, n->agent, &n->local, now_ms);
    secret_store_run(&n->secrets, now_ms);
    rotation_driver_run(&n->rotation, now_ms);
    trials_run(&n->trials, now_ms);
    self_check_run(&n->self_check, &n->trials, &n->local, now_ms);
    own_restart_run(&n->own_restart, n->agent);
    own_reboot_run(&n->own_reboot, n->agent, now_ms);
    damage_store_run(&n->damage, n->jobs, now_ms, n->clock.wall_us(n->clock.ctx));
    error_store_run(&n->errors, now_ms);
    if (certificates_run(&n->certificates, n->config, server, now_ms, &n->local))
        http_notify(n->http);
    if (credentials_check_run(&n->credentials, n->dcs, &n->local))
        http_notify(n->http);
    if (n->pg != NULL && watchdog_report(n->watchdog, &n->local.watchdog))
        http_notify(n->http);
}

static void node_run_vip_clients(struct node *n)
{
    const struct config_pgbouncer *pooler = &n->config->pgbouncer;
    const int ports[VIP_PORTS] = {n->pg != NULL ? pg_listen_port(n->pg) : 0,
                                  pooler->include_file != NULL ? pooler->port : 0};

    vip_clients_run(&n->vip_clients, vip_held(n->vip), ports, n->clock.now_ms(n->clock.ctx));
}

static void node_prepare_cb(uv_prepare_t *prepare)
{
    struct node *n = prepare->data;
    uint64_t now_ms, due_ms, agent_ms, watchdog_ms;

    if (!n->closing)
        node_run_local(n, n->clock.now_ms(n->clock.ctx));
    node_turn(n);
    node_reopen_if_due(n, n->clock.now_ms(n->clock.ctx));
    if (!n->closing) {
        jobs_run(n->jobs, n->clock.now_ms(n->clock.ctx));
        if (notifier_has_news(&n->notifier))
            http_watch_soon(n->http);
        http_watch(n->http);
        node_run_vip_clients(n);
    }
    if (n->net != NULL)
        net_uv_flush(n->net);
    if (n->closing)
        return;
    now_ms = n->clock.now_ms(n->clock.ctx);
    due_ms = dcs_due_ms(n->dcs, false);
    agent_ms = n->agent != NULL ? agent_due_ms(n->agent) : UINT64_MAX;
    if (agent_ms < due_ms)
        due_ms = agent_ms;
    if (n->watchdog != NULL && watchdog_due_ms(n->watchdog) < due_ms)
        due_ms = watchdog_due_ms(n->watchdog);
    if (poolers_due_ms(n->poolers) < due_ms)
        due_ms = poolers_due_ms(n->poolers);
    if (vip_clients_due_ms(&n->vip_clients) < due_ms)
        due_ms = vip_clients_due_ms(&n->vip_clients);
    watchdog_ms = node_feed_watchdog(n, now_ms);
    if (watchdog_ms < due_ms)
        due_ms = watchdog_ms;
    if (due_ms == UINT64_MAX) {
        uv_timer_stop(&n->timer);
        return;
    }
    uv_update_time(&n->loop);
    uv_timer_start(&n->timer, node_timer_cb, due_ms > now_ms ? due_ms - now_ms : 0, 0);
}

static void node_check_cb(uv_check_t *check)
{
    node_turn(check->data);
}

/* ---- end ---- */

static void node_pg_closed(void *ctx)
{
    struct node *n = ctx;

    n->pg_closed = true;
}

static void node_http_closed(void *ctx)
{
    struct node *n = ctx;

    n->http_closed = true;
}

/* Close everything; node_run goes on when the loop has nothing left. */
static void node_close(struct node *n, int code)
{
    if (n->closing)
        return;
    n->closing = true;
    n->exit_code = code;
    if (n->watchdog_ms != 0 && !n->reopens) /* no more keep-alives follow, and archiving the last WAL can outlast WatchdogSec */
        systemd_notify("WATCHDOG_USEC=60000000");
    /* Our last word: the others then show "stopped", not "unreachable". */
    for (int i = 0; i < 3 && n->dcs != NULL; i++)
        dcs_run(n->dcs);
    poolers_close(n->poolers);
    jobs_close(n->jobs);
    notifier_close(&n->notifier);
    if (n->http != NULL)
        http_close(n->http, node_http_closed, n);
    else
        n->http_closed = true;
    n->http = NULL;
    join_server_close(n->join);
    api_watch_close(&n->api_watch);
    own_restart_cancel(&n->own_restart);
    own_reboot_close(&n->own_reboot);
    role_check_reset(&n->rotation.roles);
    binding_check_reset(&n->rotation.binding);
    trials_close(&n->trials);
    growth_close(&n->growth);
    gatekeeper_disconnect(&n->reserve.gatekeeper);
    if (n->pg != NULL)
        pg_close(n->pg, node_pg_closed, n);
    else
        n->pg_closed = true;
    vip_close(n->vip);
    n->vip_clients.dcs = NULL;
    uv_close((uv_handle_t *)&n->timer, NULL);
    uv_close((uv_handle_t *)&n->prepare, NULL);
    uv_close((uv_handle_t *)&n->check, NULL);
    for (int i = 0; i < SIGNALS; i++)
        uv_close((uv_handle_t *)&n->signals[i], NULL);
}

/* ---- hooks ---- */

static void node_dcs_changed(void *ctx, unsigned what)
{
    struct node *n = ctx;

    if (n->pg != NULL && !n->closing && (what & STATE_MEMBERS) != 0)
        pg_members_changed(n->pg, dcs_state(n->dcs));
    if (n->poolers != NULL && (what & STATE_MEMBERS) != 0)
        poolers_members_changed(n->poolers);
    if (what != DCS_POSITIONS)
        n->secrets.due_ms = 0;
    if (n->agent != NULL)
        agent_dcs_changed(n->agent, what);
}

static void node_dcs_leased(void *ctx, uint64_t epoch, uint64_t until_ms)
{
    struct node *n = ctx;

    if (n->agent != NULL)
        agent_leased(n->agent, epoch, until_ms);
}

static void node_dcs_fatal(void *ctx, int err, const char *errmsg)
{
    struct node *n = ctx;

    log_critical(n->log, "%s", errmsg);
    n->exit_code = 1;
    if (err == ERR_EXISTS || n->agent == NULL) {
        /* Another node of this name runs: leave PostgreSQL alone, it may be that one's. */
        n->keep_guard = true;
        node_close(n, 1);
        return;
    }
    agent_stop(n->agent);
}

static bool node_add_secret(void *ctx, const char *content, char *ret_id)
{
    struct node *n = ctx;

    return secret_store_add(&n->secrets, content, ret_id);
}

static void node_take_over(void *ctx)
{
    enum { ANSWER_MS = 200 }; /* for the answer to the request to leave */
    struct node *n = ctx;

    log_warning(n->log, "taking over at an operator's request, without the majority");
    n->takeover_ms = n->clock.now_ms(n->clock.ctx) + ANSWER_MS;
}

static void node_request_reserve(void *ctx, bool release)
{
    struct node *n = ctx;

    reserve_request(&n->reserve.machine, release, n->clock.now_ms(n->clock.ctx));
}

static void node_judged(void *ctx, const struct judge_input *in, const struct judgement *j,
                        const struct notify_test *tests)
{
    struct node *n = ctx;

    notifier_run(&n->notifier, in, j, tests);
}

static void node_dcs_relayed(void *ctx, uint64_t from, const void *bytes, size_t len)
{
    struct node *n = ctx;
    const char *message = bytes;
    char id[SECRET_ID_LEN], *text;

    if (n->http == NULL || len == 0 || vip_clients_take(&n->vip_clients, bytes, len))
        return;
    if (message[0] < CONFIDED_SECRET) {
        http_relayed(n->http, from, bytes, len);
        return;
    }
    text = strndup(message + 1, len - 1);
    if (message[0] == CONFIDED_SECRET)
        (void)secret_store_add(&n->secrets, text, id);
    if (message[0] == CONFIDED_CERTIFICATE)
        rotation_driver_deliver(&n->rotation, from, text);
    free(text);
}

static int node_relay(void *ctx, uint64_t to, const void *bytes, size_t len)
{
    struct node *n = ctx;

    return dcs_relay(n->dcs, to, bytes, len);
}

static void node_pg_changed(void *ctx)
{
    struct node *n = ctx;

    if (n->agent != NULL)
        agent_pg_changed(n->agent);
    if (n->http != NULL)
        http_notify(n->http);
}

static void node_pg_done(void *ctx, const struct pg_result *result)
{
    struct node *n = ctx;

    if (n->agent != NULL)
        agent_pg_done(n->agent, result);
}

static bool node_may_stop(void *ctx, bool first)
{
    struct node *n = ctx;

    return n->closing || poolers_may_stop(n->poolers, first);
}

static void node_notify(void *ctx)
{
    struct node *n = ctx;
    char text[REASON_LEN + 16];

    if (n->agent != NULL && strcmp(n->status, agent_reason(n->agent)) != 0) {
        snprintf(n->status, sizeof(n->status), "%s", agent_reason(n->agent));
        snprintf(text, sizeof(text), "STATUS=%s", n->status); /* in `systemctl status` */
        systemd_notify(text);
    }
    if (n->poolers != NULL)
        poolers_touch(n->poolers);
    if (n->http != NULL)
        http_notify(n->http);
}

static void node_exit(void *ctx, int code, const char *words)
{
    struct node *n = ctx;
    struct guard_facts page;

    if (n->exit_code != 0)
        code = n->exit_code;
    if (code != 0)
        log_critical(n->log, "%s", words);
    /* A page that is still armed guards a server that runs, one that is unenforced tells of it: that guard
     * stays. */
    guard_facts(n->guard, &page);
    n->keep_guard = n->keep_guard || page.armed || page.unenforced != 0 || page.vip.tenure != VIP_NONE;
    n->exiting = code == 0 && !poolers_may_exit(n->poolers);
    if (!n->exiting)
        node_close(n, code);
}

static void node_guard_facts(void *ctx, struct guard_facts *ret)
{
    guard_facts(ctx, ret);
}

static void node_guard_note_epoch(void *ctx, uint64_t epoch)
{
    guard_note_epoch(ctx, epoch);
}

static void node_guard_note_released(void *ctx)
{
    guard_note_released(ctx);
}

static void node_guard_note_reload(void *ctx, uint64_t reload_us)
{
    guard_note_reload(ctx, reload_us);
}

static void node_guard_arm(void *ctx, uint64_t until_ms, uint64_t quit_ms, uint64_t kill_ms)
{
    guard_arm(ctx, until_ms, quit_ms, kill_ms);
}

static void node_guard_disarm(void *ctx)
{
    guard_disarm(ctx);
}

static void node_guard_unenforce(void *ctx, uint64_t epoch)
{
    guard_unenforce(ctx, epoch);
}

static bool node_guard_alive(void *ctx)
{
    return guard_alive(ctx);
}

static bool node_watchdog_feed(void *ctx, uint64_t until_ms, uint32_t ttl_ms)
{
    return watchdog_feed(ctx, until_ms, ttl_ms);
}

static void node_watchdog_stop(void *ctx)
{
    watchdog_stop(ctx);
}

static bool node_watchdog_usable(void *ctx)
{
    return watchdog_usable(ctx);
}

/* ---- reload ---- */

static void node_reload_run(struct work *work)
{
    struct node *n = (struct node *)((char *)work - offsetof(struct node, reload_work));

    enum config_use use = n->config->witness ? CONFIG_WITNESS : CONFIG_RUN;

    if (config_load(n->config_path, n->environ_vars, use, &n->reloaded, &n->report) != 0)
        n->reloaded = NULL;
    else if (credentials_unchanged(n->config, n->reloaded) ||
             credentials_load(n->reloaded, &n->reloaded_tls, n->reloaded_tls_errmsg) == 0)
        n->reloaded_tls_errmsg[0] = 0;
    if (n->reloaded != NULL)
        n->reloaded_offer = join_offer_load(n->reloaded);
    OPENSSL_thread_stop();
}

static void node_note_tls(struct node *n)
{
    n->local.expiry[CERTIFICATE_RAFT] = tls_context_facts(n->tls).certificate.expiry;
    n->local.expiry[CERTIFICATE_RAFT_CA] = tls_context_facts(n->tls).ca.expiry;
}

void node_log_config(const struct config *config, struct log_config *ret)
{
    *ret = (struct log_config){.level = (enum log_level)config->log.level,
                               .json = config->log.json,
                               .dir = config->log.dir,
                               .file_num = (unsigned)config->log.file_num,
                               .file_size = config->log.file_size,
                               .file_mode = config->log.mode,
                               .format = config->log.format,
                               .dateformat = config->log.dateformat,
                               .static_fields = config->log.static_fields};
}

static const char *node_bind_addr(const struct config *config)
{
    return config->raft.bind_addr != NULL ? config->raft.bind_addr : config->raft.self_addr;
}

/* To the addresses of the new configuration, without a restart (`pgquorum readdress`). */
static int node_readdress(struct node *n, const struct config *next, char *errmsg)
{
    bool moves = strcmp(node_bind_addr(next), node_bind_addr(n->config)) != 0;
    char ignored[ERRMSG_LEN];
    int rv = moves ? net_uv_listen(n->net, node_bind_addr(next), errmsg) : 0;

    if (rv != 0)
        return rv;
    rv = dcs_readdress(n->dcs, next->raft.self_addr, (const char *const *)next->raft.partner_addrs.items,
                       (unsigned)next->raft.partner_addrs.n, errmsg);
    if (rv != 0 && moves)
        (void)net_uv_listen(n->net, node_bind_addr(n->config), ignored);
    return rv;
}

static void node_reload(void *ctx);

/* False, with the reason logged: nothing has changed. */
static bool node_reload_allowed(struct node *n)
{
    struct tls_context_facts tls = tls_context_facts(n->reloaded_tls);
    char errmsg[ERRMSG_LEN] = "", keys[REASON_LEN];

    if (n->reloaded == NULL)
        log_error(n->log, "the configuration was not reloaded; the previous one remains:\n%s", buf_cstr(&n->report.errors));
    else if (config_reload_refused(n->config, n->reloaded, keys))
        log_error(n->log, "the configuration was not reloaded: a change of %s needs a restart of pgquorum", keys);
    else if (json_object_size(n->config->managed) > 0 &&
             strcmp(n->config->raft.data_dir, n->reloaded->raft.data_dir) != 0)
        log_error(n->log, "the configuration was not reloaded: raft.data_dir holds secrets; stop pgquorum to move it");
    else if (config_watchdog_required(&n->reloaded->watchdog) && !config_watchdog_required(&n->config->watchdog) &&
             !n->config->witness && agent_state(n->agent)->fractional_ttl &&
             agent_dynconf(n->agent)->fractional_ttl_ms != 0)
        log_error(n->log, "the configuration was not reloaded: watchdog.mode required needs a ttl of whole seconds; "
                          "first run `pgquorum edit-config -s ttl=3`");
    else if (n->reloaded_tls_errmsg[0] != 0)
        log_error(n->log, "the configuration was not reloaded: %s", n->reloaded_tls_errmsg);
    else if (tls.name[0] != 0 && strcmp(tls.name, n->config->name) != 0)
        log_error(n->log, "the configuration was not reloaded: raft.certfile is for '%s', not for this node", tls.name);
    else if (node_readdress(n, n->reloaded, errmsg) != 0)
        log_error(n->log, "the configuration was not reloaded: %s", errmsg);
    else
        return true;
    return false;
}

static void node_reload_apply(struct node *n)
{
    struct config *old = n->config;
    struct tls_context *old_tls = n->tls;
    struct log_config log_cfg;
    char errmsg[ERRMSG_LEN] = "";

    config_reload_keep(old, n->reloaded, n->local.restart_keys);
    n->config = n->reloaded;
    n->reloaded = old;
    if (!credentials_unchanged(old, n->config)) {
        n->tls = n->reloaded_tls;
        n->reloaded_tls = old_tls;
    }
    node_log_config(n->config, &log_cfg);
    if (log_reconfigure(n->log, &log_cfg, errmsg) != 0)
        log_error(n->log, "%s", errmsg);
    if (n->report.warnings_nr > 0) /* they end with a line end */
        log_warning(n->log, "%.*s", (int)n->report.warnings.len - 1, buf_cstr(&n->report.warnings));
    net_uv_set_tls(n->net, n->tls);
    node_note_tls(n);
    if (tls_context_facts(n->tls).checksum != tls_context_facts(old_tls).checksum)
        credentials_check_begin(&n->credentials);
    n->certificates.due_ms = 0;
    if (n->pg != NULL)
        pg_reconfigure(n->pg, n->config);
    watchdog_reconfigure(n->watchdog, &n->config->watchdog);
    poolers_reconfigure(n->poolers, n->config);
    agent_reload(n->agent, n->config);
    http_reconfigure(n->http, n->config);
    join_server_set_offer(n->join, json_incref(n->reloaded_offer));
    rotation_driver_reloaded(&n->rotation);
    n->trials.reloads++;
    if (n->local.restart_keys[0] != 0)
        log_warning(n->log, "reloaded the configuration, except what needs a restart of pgquorum: %s",
                    n->local.restart_keys);
    else
        log_info(n->log, "reloaded the configuration");
}

static void node_reload_done(struct work *work)
{
    struct node *n = (struct node *)((char *)work - offsetof(struct node, reload_work));

    n->reloading = false;
    if (!n->closing) {
        n->local.reload_failed = !node_reload_allowed(n);
        if (!n->local.reload_failed)
            node_reload_apply(n);
        http_notify(n->http);
    }
    /* What was refused, or what it has replaced. */
    tls_context_free(n->reloaded_tls);
    n->reloaded_tls = NULL;
    json_replace(&n->reloaded_offer, NULL);
    config_free(n->reloaded);
    n->reloaded = NULL;
    config_report_close(&n->report);
    systemd_notify("READY=1"); /* reloaded, or the old configuration goes on */
    if (n->reload_again && !n->closing) {
        n->reload_again = false;
        node_reload(n);
    }
}

static void node_reload(void *ctx)
{
    struct node *n = ctx;
    char text[64];

    if (n->closing)
        return;
    if (n->reloading) {
        n->reload_again = true;
        return;
    }
    n->reloading = true;
    snprintf(text, sizeof(text), "RELOADING=1\nMONOTONIC_USEC=%" PRIu64, uv_hrtime() / 1000);
    systemd_notify(text);
    n->reload_work = (struct work){.run = node_reload_run, .done = node_reload_done};
    n->work.submit(n->work.ctx, &n->reload_work);
}

static void node_signal_cb(uv_signal_t *signal, int signum)
{
    struct node *n = signal->data;

    if (signum == SIGHUP) {
        log_info(n->log, "reloading the configuration");
        node_reload(n);
    } else if (!n->closing && n->agent != NULL) {
        log_info(n->log, "asked to stop");
        poolers_stopping(n->poolers);
        agent_stop(n->agent);
    }
}

/* ---- start ---- */

/* Only a node without a Raft directory looks: no other start waits for the disk of the data here. */
static void node_remember_members(struct node *n)
{
    const struct config *c = n->config;
    char addresses[VOTERS_MAX][ADDR_LEN], path[PATH_MAX];
    const char *other;

    if (c->witness || c->raft.initial_primary != NULL || dcs_identity(n->dcs)->joined)
        return; /* or an operator has said whose data founds the cluster */
    snprintf(path, sizeof(path), "%s/%s", c->postgresql.data_dir, pg_file_names[PG_FILE_MEMBERS]);
    other = dcs_remember(n->dcs, addresses, known_members_read(path, c->scope, c->namespace_, c->name, addresses));
    if (other != NULL)
        log_warning(n->log, "raft.data_dir is new, but the data directory belongs to a cluster with members that "
                            "raft.partner_addrs does not name, such as %s: this node will ask to join them instead of "
                            "bootstrapping. If they are all permanently lost: stop pgquorum, remove %s, start "
                            "it again",
                    other, path);
}

/* Likewise. */
static bool node_has_own_data(const struct node *n)
{
    const struct config *c = n->config;
    char path[PATH_MAX];

    if (c->witness || dcs_identity(n->dcs)->joined)
        return false;
    snprintf(path, sizeof(path), "%s/%s", c->postgresql.data_dir, pg_file_names[PG_FILE_MEMBERS]);
    return known_members_lists(path, c->scope, c->namespace_, c->name, c->raft.self_addr);
}

static json_t *node_needs(void *ctx, bool afresh)
{
    struct node *n = ctx;

    return trials_needs(&n->trials, afresh);
}

static int node_open_join(struct node *n, char *errmsg)
{
    struct join_server_config cfg = {.loop = &n->loop, .net = n->net, .net_port = &n->net_port, .clock = &n->clock, .work = &n->work, .agent = n->agent, .log = n->log};

    cfg.needs = node_needs;
    cfg.ctx = n;
    n->join = join_server_new(&cfg);
    if (n->join == NULL)
        return errmsg_fail(ERR_NOMEM, errmsg, "out of memory");
    join_server_set_offer(n->join, join_offer_load(n->config));
    return 0;
}

static int node_open(struct node *n, char *errmsg)
{
    const struct config *c = n->config;
    struct net_uv_config net_cfg = {.clock = &n->clock, .log = n->log};
    struct dcs_config dcs_cfg = {
        .scope = c->scope,
        .name = c->name,
        .namespace_ = c->namespace_,
        .self_addr = c->raft.self_addr,
        .partner_addrs = (const char *const *)c->raft.partner_addrs.items,
        .partner_addrs_nr = (unsigned)c->raft.partner_addrs.n,
        .declared = init_parent() >= INIT_SUPERVISE ? n->host.members : NULL,
        .voter = c->raft.voter,
        .witness = c->witness,
        .auto_bootstrap = c->raft.auto_bootstrap,
        .initial_primary = config_is_initial_primary(c),
        .restores = config_bootstrap_restores(c),
        .has_password = c->raft.password != NULL,
        .election_timeout_ms = (uint32_t)c->raft.election_timeout_ms,
        .heartbeat_ms = (uint32_t)c->raft.heartbeat_ms,
        .directory = c->raft.data_dir,
        .clock = &n->clock,
        .fs = &n->fs,
        .work = &n->work,
        .net = &n->net_port,
        .log = n->log,
    };
    struct dcs_hooks dcs_hooks = {
        .ctx = n, .changed = node_dcs_changed, .leased = node_dcs_leased, .fatal = node_dcs_fatal, .relayed = node_dcs_relayed};
    struct pg_config pg_cfg = {
        .config = c, .clock = &n->clock, .loop = &n->loop, .guard = n->guard, .log = n->log};
    struct pg_hooks pg_hooks = {.ctx = n, .changed = node_pg_changed, .done = node_pg_done, .may_stop = node_may_stop};
    struct agent_config agent_cfg = {
        .config = c,
        .clock = &n->clock,
        .guard = {.ctx = n->guard,
                  .facts = node_guard_facts,
                  .note_epoch = node_guard_note_epoch,
                  .note_released = node_guard_note_released,
                  .note_reload = node_guard_note_reload,
                  .arm = node_guard_arm,
                  .disarm = node_guard_disarm,
                  .unenforce = node_guard_unenforce,
                  .alive = node_guard_alive},
        .contained = init_parent() != INIT_NONE,
        .starts_postgres = init_parent() == INIT_RUN || init_parent() == INIT_SUPERVISE,
        .uses_ips = init_parent() >= INIT_SUPERVISE,
        .log = n->log,
        .notify = node_notify,
        .exit = node_exit,
        .ctx = n,
    };
    struct http_config http_cfg = {.loop = &n->loop,
                                   .clock = &n->clock,
                                   .config = c,
                                   .log = n->log,
                                   .reload = node_reload,
                                   .take_over = node_take_over,
                                   .request_reserve = node_request_reserve,
                                   .add_secret = node_add_secret,
                                   .judged = node_judged,
                                   .ctx = n};
    int rv;

    ports_clock_init(&n->clock);
    n->trace = trace_new(c->log.trace, c->name, &n->clock, errmsg);
    if (n->trace == NULL)
        return ERR_IO;
    rv = ports_work_new(&n->loop, &n->work);
    if (rv != 0)
        return errmsg_fail(rv, errmsg, "out of memory");
    rv = ports_fs_open(c->raft.data_dir, &n->fs, errmsg);
    if (rv != 0)
        return rv;
    rv = credentials_load(c, &n->tls, errmsg);
    if (rv != 0)
        return rv;
    node_note_tls(n);
    n->credentials = (struct credentials_check){.clock = &n->clock, .net = &n->net_port, .log = n->log};
    n->certificates.port = &n->work;
    net_cfg.bind_addr = node_bind_addr(c);
    net_cfg.tls = n->tls;
    rv = net_uv_new(&n->loop, &net_cfg, &n->net, &n->net_port, errmsg);
    if (rv != 0)
        return rv;
    dcs_cfg.trace = n->trace;
    rv = dcs_open(&dcs_cfg, &dcs_hooks, &n->dcs, errmsg);
    if (rv != 0)
        return rv;
    n->changes = (struct change_log){.port = &n->work, .fs = &n->fs, .clock = &n->clock, .log = n->log};
    change_log_open(&n->changes);
    n->local.changes = n->changes.changes;
    node_remember_members(n);
    agent_cfg.own_data = node_has_own_data(n);
    pg_cfg.trace = n->trace;
    rv = c->witness ? 0 : pg_new(&pg_cfg, &pg_hooks, &n->pg, errmsg);
    if (rv != 0)
        return rv;
    if (n->pg != NULL)
        pg_members_changed(n->pg, dcs_state(n->dcs));
    n->watchdog = watchdog_new(&c->watchdog, &n->clock, n->log, n->trace, NULL);
    n->vip = vip_new(&(struct vip_config){
        .loop = &n->loop, .guard = n->guard, .log = n->log, .changed = node_pg_changed, .ctx = n});
    if (n->watchdog == NULL || n->vip == NULL)
        return errmsg_fail(ERR_NOMEM, errmsg, "out of memory");
    agent_cfg.watchdog = (struct port_watchdog){.ctx = n->watchdog,
                                                .feed = node_watchdog_feed,
                                                .stop = node_watchdog_stop,
                                                .usable = node_watchdog_usable};
    agent_cfg.vip = vip_port(n->vip);
    n->vip_clients = (struct vip_clients){.loop = &n->loop, .dcs = n->dcs, .log = n->log};
    agent_cfg.dcs = n->dcs;
    agent_cfg.trace = n->trace;
    if (c->witness)
        no_postgres_port(&n->no_postgres, &agent_cfg.postgres);
    else
        pg_port(n->pg, &agent_cfg.postgres);
    rv = agent_new(&agent_cfg, &n->agent);
    if (rv != 0)
        return errmsg_fail(rv, errmsg, "agent: %s", err_text(rv));
    n->secrets = (struct secret_store){.port = &n->work, .agent = n->agent, .log = n->log};
    secret_store_open(&n->secrets, c->raft.data_dir);
    n->notifier = (struct notifier){.loop = &n->loop, .clock = &n->clock, .secrets = &n->secrets};
    n->rotation = (struct rotation_driver){.store = &n->secrets,
                                           .net = n->net,
                                           .reload = node_reload,
                                           .ctx = n,
                                           .binding = {.loop = &n->loop, .pg = n->pg, .agent = n->agent},
                                           .roles = {.loop = &n->loop, .pg = n->pg, .agent = n->agent, .log = n->log}};
    n->trials = (struct trials){.loop = &n->loop, .pg = n->pg, .agent = n->agent, .log = n->log};
    n->damage = (struct damage_store){.loop = &n->loop, .agent = n->agent, .log = n->log};
    if (n->pg != NULL) {
        damage_store_open(&n->damage, c->raft.data_dir);
        n->errors = (struct error_store){.loop = &n->loop, .agent = n->agent, .history = pg_error_history(n->pg)};
        error_store_open(&n->errors, c->raft.data_dir);
    }
    n->growth.trials = &n->trials;
    n->reserve = (struct reserve_driver){.gatekeeper = {.loop = &n->loop, .pg = n->pg, .agent = n->agent}, .log = n->log};
    reserve_driver_open(&n->reserve, n->clock.now_ms(n->clock.ctx));
    rv = node_open_join(n, errmsg);
    if (rv != 0)
        return rv;
    n->poolers = poolers_new(&(struct poolers_config){
        .config = c, .loop = &n->loop, .clock = &n->clock, .work = &n->work, .log = n->log, .agent = n->agent});
    n->jobs = jobs_new(
        &(struct jobs_config){.loop = &n->loop, .agent = n->agent, .pg = n->pg, .local = &n->local, .log = n->log});
    if (n->poolers == NULL || n->jobs == NULL)
        return errmsg_fail(ERR_NOMEM, errmsg, "out of memory");
    http_cfg.agent = n->agent;
    http_cfg.pg = n->pg;
    if (!n->config->witness)
        n->local.names_flaw = names_flaw(n->config->name, n->config->postgresql.data_dir, n->config->raft.data_dir);
    http_cfg.local = &n->local;
    http_cfg.socket_dir = c->raft.data_dir;
    http_cfg.relay = node_relay;
    return http_new(&http_cfg, &n->http, errmsg);
}

static void node_start_handles(struct node *n)
{
    static const int signums[SIGNALS] = {SIGTERM, SIGINT, SIGHUP};

    uv_timer_init(&n->loop, &n->timer);
    uv_prepare_init(&n->loop, &n->prepare);
    uv_check_init(&n->loop, &n->check);
    n->prepare.data = n;
    n->check.data = n;
    for (int i = 0; i < SIGNALS; i++) {
        uv_signal_init(&n->loop, &n->signals[i]);
        n->signals[i].data = n;
    }
    if (n->agent == NULL)
        return;
    uv_prepare_start(&n->prepare, node_prepare_cb);
    uv_check_start(&n->check, node_check_cb);
    for (int i = 0; i < SIGNALS; i++)
        uv_signal_start(&n->signals[i], node_signal_cb, signums[i]);
}

/* From opening the Raft directory to closing it. */
static void node_serve(struct node *n)
{
    const struct config *config = n->config;
    struct log *log = n->log;
    char errmsg[ERRMSG_LEN] = "";
    uint32_t random;
    int rv;

    rv = node_open(n, errmsg);
    if (rv != 0) {
        log_critical(log, "%s", errmsg[0] != 0 ? errmsg : err_text(rv));
        agent_free(n->agent);
        n->agent = NULL;
        n->keep_guard = true; /* what runs was not started by us, or is held by its armed guard */
    }
    node_start_handles(n);
    if (rv != 0) {
        node_close(n, 1);
    } else {
        log_info(log, "pgquorum " PGQUORUM_VERSION ": node %s of cluster %s, REST API on %s, peers on %s",
                 config->name, config->scope, config->restapi.listen, config->raft.self_addr);
        systemd_notify("READY=1");
        n->watchdog_ms = systemd_watchdog_ms();
    }
    while (uv_run(&n->loop, UV_RUN_ONCE) != 0) {
        /* The listener goes last: the peers' connections carry the last release. */
        if (n->closing && n->net != NULL && n->http_closed && n->pg_closed &&
            (n->dcs == NULL || dcs_idle(n->dcs))) {
            dcs_free(n->dcs);
            n->dcs = NULL;
            net_uv_close(n->net, NULL, NULL);
            n->net = NULL;
        }
    }
    if (!n->reopens && init_parent() < INIT_SUPERVISE) /* `pgquorum container` may start another agent */
        systemd_notify("STOPPING=1");
    poolers_free(n->poolers);
    jobs_free(n->jobs);
    agent_free(n->agent);
    vip_free(n->vip);
    vip_clients_free(&n->vip_clients);
    watchdog_free(n->watchdog); /* what still runs has its guard */
    dcs_free(n->dcs);
    if (n->pg != NULL)
        pg_free(n->pg);
    join_server_free(n->join);
    tls_context_free(n->tls);
    change_log_close(&n->changes);
    self_check_close(&n->self_check);
    json_decref(n->damage.record);
    json_decref(n->errors.saved);
    secret_store_close(&n->secrets);
    rotation_driver_close(&n->rotation);
    n->clock.random(n->clock.ctx, &random, sizeof(random));
    if (n->reopens && n->takeover_ms != 0 && recovery_take_over(&n->fs, n->timeline, random, errmsg) != 0)
        log_error(log, "the takeover failed: %s", errmsg);
    ports_fs_close(&n->fs);
    ports_work_free(&n->work);
    trace_free(n->trace);
    uv_loop_close(&n->loop);
}

int node_run(struct config *config, const char *config_path, char *const *environ_vars,
             struct guard *guard, struct log *log)
{
    struct node *n = malloc(sizeof(*n));
    int rv;

    do {
        if (n != NULL)
            memset(n, 0, sizeof(*n));
        if (n == NULL || uv_loop_init(&n->loop) != 0) {
            log_critical(log, "out of memory");
            free(n);
            return 1;
        }
        n->config = config;
        n->config_path = config_path;
        n->environ_vars = environ_vars;
        n->own_restart = (struct own_restart){
            .loop = &n->loop, .log = log, .config_path = config_path, .environ_vars = environ_vars};
        n->own_reboot = (struct own_reboot){.loop = &n->loop, .log = log};
        n->guard = guard;
        n->log = log;
        node_serve(n);
        config = n->config; /* a reload replaces it */
    } while (n->reopens);
    rv = n->exit_code;
    config_free(n->config);
    if (n->keep_guard)
        guard_leave(guard);
    else
        guard_end(guard);
    free(n);
    return rv;
}
