/* Keeps this agent's PgBouncer instances pointed at the primary, and paused during a planned stop of it (move.h). This
 * file feeds the cluster's state to their state machines, and publishes the result for the other agents. */

#include "pgquorum/agent/poolers.h"

#include "access.h"
#include "agent/pooler/console.h"
#include "agent/pooler/driver.h"
#include "agent/pooler/include_file.h"
#include "agent/pooler/pooler.h"
#include "cut_off.h"
#include "move.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/config.h"
#include "pgquorum/pgdata/member_rules.h"
#include "pgquorum/raft/state.h"
#include "report.h"

#include <stdlib.h>
#include <string.h>

enum {
    DRIVERS_MAX = 2 * (1 + PGBOUNCER_REMOTES_MAX), /* configured and retired */
    MOVING_EVERY_MS = 100,                         /* members fall silent without an event */
    IDLE_EVERY_MS = 5000,
    EXIT_RESUME_MS = 3 * CONSOLE_TIMEOUT_MS, /* an exiting agent tries for so long to resume */
    CUT_OFF_REQUEST = 1,                     /* differs from the ID of every move, which is a timestamp */
};

struct poolers {
    struct driver_context context;
    struct agent *agent;
    struct driver *drivers[DRIVERS_MAX];
    unsigned drivers_nr;
    struct move move;
    struct cut_off cut_off;
    char primary[NAME_LEN]; /* the member that the include file names */
    uint64_t epoch;         /* of the lock, as last seen */
    uint64_t takeover;      /* as in pooler_input */
    json_t *dynamic;        /* the cluster's `postgresql` section from which the wanted files were built */
    bool outdated;          /* something else that they depend on has changed */
    uint64_t wake_ms;
    uint64_t exit_ms; /* an exiting agent gives up then; 0 while it cannot begin to resume */
    bool stopping;
    struct log_once bad_host;
};

static uint64_t poolers_now(const struct poolers *p)
{
    return p->context.clock->now_ms(p->context.clock->ctx);
}

/* ---- the cluster ---- */

static bool serves(const struct member_status *s, const struct state_lock *lock)
{
    return s != NULL && s->epoch == lock->epoch && s->state == PG_RUNNING &&
           (s->role == ROLE_PRIMARY || s->role == ROLE_STANDBY_LEADER);
}

static const struct member_status *live_status(const struct poolers *p, const struct reports *reports, const char *name)
{
    const struct peer_report *peer = reports_find(reports, name);

    if (strcmp(name, p->context.config->name) == 0)
        return agent_self(p->agent);
    return peer != NULL ? peer->status : NULL;
}

/* Builds the contents of PgBouncer's files for a primary at this address. Returns false if the host is no valid name or
 * address, or memory is short. */
static bool want_files(struct poolers *p, const char *host, int port)
{
    struct driver_context *c = &p->context;
    bool managed = c->config->pgbouncer.manage_access, set;
    json_auto_t *hosts = managed ? member_rules_hosts(agent_state(p->agent)) : NULL, *access = NULL;

    json_replace(&p->dynamic, json_incref(agent_dynconf(p->agent)->postgresql));
    c->inexact_rule = 0;
    if (managed)
        access = pooler_files(c->config, p->dynamic, hosts, p->cut_off.phase == CUT_OFF_CLOSED, &c->inexact_rule);
    set = include_file_set(&c->wanted, c->config, access, c->loaded_us, c->auth_dbname, host, port);
    p->outdated = !set || (managed && access == NULL);
    return set;
}

static void point_at(struct poolers *p, const struct reports *reports, const struct agent_member *primary)
{
    struct driver_context *c = &p->context;
    const struct member_status *former = live_status(p, reports, p->primary);
    bool moved = c->wanted.port != primary->port || strcmp(c->wanted.host, primary->host) != 0;
    bool changed = moved || p->outdated || p->dynamic != agent_dynconf(p->agent)->postgresql ||
                   c->wanted.auth_dbname != c->auth_dbname;

    if (changed && !want_files(p, primary->host, primary->port)) {
        if (log_changed(&p->bad_host, poolers_now(p), 0, primary->host)) {
            log_warning(c->log, "PgBouncer cannot be pointed at %s: \"%s\" is not a host name or an IP address",
                        primary->name, primary->host);
        }
        return;
    }
    /* A former standby leader keeps running, and so does a primary whose address has changed. */
    if (moved) {
        c->spare_connections = former != NULL && former->state == PG_RUNNING &&
                               (former == primary->status || primary->status->role == ROLE_STANDBY_LEADER);
    }
    memcpy(p->primary, primary->name, sizeof(p->primary));
}

/* Whether the primary has yet to get the virtual IP. Remote poolers would fail to connect if they were resumed
 * before. */
static bool awaits_vip(const struct poolers *p, const struct vip_status *vip)
{
    return p->context.config->pgbouncer.remote.n > 0 && vip->address[0] != '\0' && !vip->held && vip->error[0] == '\0';
}

/* Returns whether the lock holder serves clients. */
static bool follow_primary(struct poolers *p, const struct reports *reports)
{
    const struct state_lock *lock = &agent_state(p->agent)->lock;
    const struct member_status *holder = live_status(p, reports, lock->holder);

    if (lock->phase != LOCK_HELD || !serves(holder, lock))
        return false;
    EACH_AGENT_MEMBER(p->agent, m) {
        if (m->leader && m->status != NULL)
            point_at(p, reports, m);
    }
    return !awaits_vip(p, &holder->vip);
}

static void note_takeover(struct poolers *p)
{
    const struct state_lock *lock = &agent_state(p->agent)->lock;
    bool planned = p->move.phase != MOVE_NONE && p->move.request != 0;

    if (lock->epoch == p->epoch)
        return;
    p->epoch = lock->epoch;
    if (!planned && strcmp(lock->holder, p->context.config->name) == 0 && agent_facts(p->agent)->recovery &&
        agent_facts(p->agent)->run == PG_RUN_UP && p->primary[0] != '\0' && strcmp(p->primary, lock->holder) != 0 &&
        agent_dynconf(p->agent)->standby_cluster == NULL)
        p->takeover = lock->epoch;
}

static bool files_loaded(const struct poolers *p)
{
    for (unsigned i = 0; i < p->drivers_nr; i++) {
        const struct pooler *m = &p->drivers[i]->machine;

        if (!m->remote && !p->drivers[i]->retired)
            return m->route == ROUTE_LOADED && m->route_version == p->context.wanted.version;
    }
    return true;
}

/* Closes or reopens the local PgBouncer (cut_off.h). An agent that has seen no primary since its start may have an
 * outdated configuration, so it changes nothing. */
static void note_cut_off(struct poolers *p, const struct reports *reports, uint64_t now_ms)
{
    const struct state_lock *lock = &agent_state(p->agent)->lock;
    const struct dynconf *dynconf = agent_dynconf(p->agent);
    const struct cut_off_input in = {
        .now_ms = now_ms,
        .quorum = agent_quorum(p->agent),
        .served = lock->phase == LOCK_HELD && serves(live_status(p, reports, lock->holder), lock),
        .lease_over = agent_age_ms(p->agent) > dynconf->ttl_ms,
        .managed = p->context.config->pgbouncer.manage_access && p->context.wanted.text != NULL,
        .exempt = dynconf->pause || dynconf->standby_cluster != NULL || move_request_for(&p->move, false) != 0,
        .stopping = p->stopping,
        .loaded = files_loaded(p),
    };
    bool was_closed = p->cut_off.phase == CUT_OFF_CLOSED;

    cut_off_advance(&p->cut_off, &in);
    if (was_closed == (p->cut_off.phase == CUT_OFF_CLOSED))
        return;
    if (!was_closed) {
        log_warning(p->context.log, "pausing PgBouncer, so that clients try other hosts: this node reaches neither a "
                                    "primary nor a majority of the voters");
    }
    (void)want_files(p, p->context.wanted.host, p->context.wanted.port);
}

static bool has_successor(const struct reports *reports)
{
    for (unsigned i = 0; i < reports->nr; i++) {
        const struct member_status *s = reports->peers[i].status;

        if (s->epoch != 0 || (s->state == PG_RUNNING && !s->nofailover))
            return true;
    }
    return false;
}

/* ---- the move ---- */

static bool drivers_ready(const struct poolers *p)
{
    for (unsigned i = 0; i < p->drivers_nr; i++) {
        const struct driver *d = p->drivers[i];
        uint64_t request = move_request_for(&p->move, d->machine.remote);

        if (!d->retired && request != 0 && !pooler_ready(&d->machine, request))
            return false;
    }
    return true;
}

static void advance_move(struct poolers *p, const struct reports *reports, uint64_t stop_asked)
{
    const struct config_pgbouncer *config = &p->context.config->pgbouncer;
    enum pg_order_kind order = agent_facts(p->agent)->order;
    const struct state *state = agent_state(p->agent);
    bool upgrading = state_converting(state) || upgrade_rebuilds_indexes(state);
    const struct move before = p->move;
    struct move_input in = {
        .now_ms = poolers_now(p),
        .drain_timeout_ms = (uint32_t)config->drain_timeout_ms,
        .pause_timeout_ms = (uint32_t)config->pause_timeout_ms,
        .stop_asked = stop_asked,
        .holder_request = reports_request(reports, state->lock.holder),
        .stop_running = order == PG_ORDER_STOP || order == PG_ORDER_RESTART,
        .drained = drivers_ready(p) && reports_ready(reports, p->move.request),
        .converting = upgrading && agent_quorum(p->agent) && !p->stopping,
        .no_successor = p->stopping && !has_successor(reports),
    };

    in.primary_open = follow_primary(p, reports) && in.holder_request == 0;
    move_advance(&p->move, &in);
    if (before.phase == MOVE_DRAINING && p->move.phase == MOVE_STOPPING && !in.drained) {
        log_warning(p->context.log, "stopping PostgreSQL although not every PgBouncer has drained: "
                                    "pgbouncer.drain_timeout has passed");
    }
    if (before.phase != MOVE_NONE && before.request != 0 && p->move.phase == MOVE_NONE &&
        in.now_ms >= before.until_ms) {
        log_warning(p->context.log, "resuming PgBouncer although there is no primary: "
                                    "pgbouncer.pause_timeout has passed");
    }
}

/* ---- the poolers ---- */

static void run_driver(struct poolers *p, struct driver *d, const struct reports *reports, uint64_t now_ms)
{
    bool cut_off = p->cut_off.phase != CUT_OFF_NONE && !d->machine.remote && !d->retired;
    uint64_t request = d->retired ? 0 : move_request_for(&p->move, d->machine.remote);
    struct pooler_input in = {
        .now_ms = now_ms,
        .drain_timeout_ms = (uint32_t)p->context.config->pgbouncer.drain_timeout_ms,
        .request = request == 0 && cut_off ? CUT_OFF_REQUEST : request,
        .moving = p->move.phase != MOVE_NONE || cut_off,
        .route_version = p->context.wanted.version,
        .takeover = p->takeover,
        .claim = d->machine.remote ? reports_claim(reports, d->address, d->claimant) : CLAIM_NONE,
        .witnessed = !d->machine.remote || reports_witnessed(reports, d->address),
    };

    driver_run(d, &in);
}

static void drop_retired(struct poolers *p)
{
    unsigned kept = 0;

    for (unsigned i = 0; i < p->drivers_nr; i++) {
        if (p->drivers[i]->retired && pooler_settled(&p->drivers[i]->machine))
            driver_free(p->drivers[i]);
        else
            p->drivers[kept++] = p->drivers[i];
    }
    p->drivers_nr = kept;
}

static bool in_use(const struct poolers *p)
{
    return p->context.config->pgbouncer.configured || p->drivers_nr > 0;
}

static void publish(struct poolers *p)
{
    uint64_t ready = p->move.phase != MOVE_NONE && drivers_ready(p) ? p->move.request : 0;
    text_auto *text = in_use(p) ? report_text(move_published(&p->move), ready, p->drivers, p->drivers_nr) : NULL;

    if (text != NULL || !in_use(p))
        agent_publish_pgbouncer(p->agent, text);
}

static void run(struct poolers *p, uint64_t stop_asked)
{
    uint64_t now_ms = poolers_now(p);
    struct reports reports;

    p->context.dirty = false;
    reports_read(&reports, agent_dcs(p->agent), now_ms);
    note_takeover(p);
    advance_move(p, &reports, stop_asked);
    note_cut_off(p, &reports, now_ms);
    p->wake_ms = now_ms + (p->move.phase != MOVE_NONE || !agent_quorum(p->agent) ? MOVING_EVERY_MS : IDLE_EVERY_MS);
    for (unsigned i = 0; i < p->drivers_nr; i++) {
        run_driver(p, p->drivers[i], &reports, now_ms);
        if (driver_due_ms(p->drivers[i], now_ms) < p->wake_ms)
            p->wake_ms = driver_due_ms(p->drivers[i], now_ms);
    }
    reports_close(&reports);
    drop_retired(p);
    publish(p);
}

void poolers_run(struct poolers *p)
{
    run(p, 0);
}

uint64_t poolers_due_ms(const struct poolers *p)
{
    if (!in_use(p) && agent_self(p->agent)->pgbouncer == NULL)
        return UINT64_MAX;
    return p->context.dirty ? 0 : p->wake_ms;
}

void poolers_touch(struct poolers *p)
{
    p->context.dirty = true;
}

void poolers_members_changed(struct poolers *p)
{
    p->outdated = true;
    poolers_touch(p);
}

bool poolers_may_stop(struct poolers *p, bool first)
{
    if (!in_use(p))
        return true;
    if (first) /* the ID only has to differ from earlier ones */
        run(p, p->context.clock->wall_us(p->context.clock->ctx) | 1);
    return p->move.phase != MOVE_DRAINING;
}

void poolers_stopping(struct poolers *p)
{
    p->stopping = true;
    poolers_touch(p);
}

bool poolers_may_exit(struct poolers *p)
{
    uint64_t now_ms = poolers_now(p);
    bool settled = true, moving = p->move.phase != MOVE_NONE; /* the move and PAUSE have their own deadlines */

    for (unsigned i = 0; i < p->drivers_nr; i++) {
        settled = settled && pooler_settled(&p->drivers[i]->machine);
        moving = moving || p->drivers[i]->machine.state == POOLER_PAUSING;
    }
    if (moving)
        p->exit_ms = 0;
    else if (p->exit_ms == 0)
        p->exit_ms = now_ms + EXIT_RESUME_MS;
    return settled || (!moving && now_ms >= p->exit_ms);
}

/* ---- configuration ---- */

static void want_driver(struct poolers *p, const char *host, int port, bool remote)
{
    struct driver *d;

    for (unsigned i = 0; i < p->drivers_nr; i++) {
        d = p->drivers[i];
        if (d->machine.remote == remote && d->console.port == port && strcmp(d->console.host, host) == 0) {
            d->retired = false;
            if (!console_set_login(&d->console, &p->context.config->pgbouncer)) {
                log_error(p->context.log, "PgBouncer at %s keeps its former login: out of memory; reload again",
                          d->address);
            }
            pooler_reconfigured(&d->machine);
            return;
        }
    }
    d = p->drivers_nr < DRIVERS_MAX ? driver_new(&p->context, host, port, remote) : NULL;
    if (d == NULL) {
        log_error(p->context.log, "PgBouncer at %s port %d is not managed: out of memory; reload again", host, port);
        return;
    }
    d->machine.takeover = p->takeover;
    p->drivers[p->drivers_nr++] = d;
}

void poolers_reconfigure(struct poolers *p, const struct config *config)
{
    const struct config_pgbouncer *section = &config->pgbouncer;
    char host[ADDR_LEN];
    int port;

    p->context.config = config;
    p->outdated = true;
    p->context.loaded_us = p->context.clock->wall_us(p->context.clock->ctx);
    for (unsigned i = 0; i < p->drivers_nr; i++)
        p->drivers[i]->retired = true;
    if (section->include_file != NULL)
        want_driver(p, section->host, section->port, false);
    for (size_t i = 0; i < section->remote.n; i++) {
        if (config_split_address(section->remote.items[i], 0, host, sizeof(host), &port) == 0)
            want_driver(p, host, port, true);
    }
    poolers_touch(p);
}

struct poolers *poolers_new(const struct poolers_config *cfg)
{
    struct poolers *p = calloc(1, sizeof(*p));

    if (p == NULL)
        return NULL;
    p->context = (struct driver_context){.loop = cfg->loop, .clock = cfg->clock, .work = cfg->work, .log = cfg->log};
    p->context.agent = p->agent = cfg->agent;
    p->move = move_initial(poolers_now(p), (uint32_t)cfg->config->pgbouncer.pause_timeout_ms);
    poolers_reconfigure(p, cfg->config);
    return p;
}

void poolers_close(struct poolers *p)
{
    while (p != NULL && p->drivers_nr > 0) {
        struct driver *d = p->drivers[--p->drivers_nr];

        if (d->machine.record == RECORD_PAUSE || d->machine.record == RECORD_KILL) {
            log_warning(p->context.log, "PgBouncer at %s may still be paused: %srun RESUME on its admin console",
                        d->address, d->retired ? "" : "start the agent again, or ");
        }
        driver_free(d);
    }
}

void poolers_free(struct poolers *p)
{
    if (p == NULL)
        return;
    include_file_close(&p->context.wanted);
    json_decref(p->dynamic);
    free(p);
}
