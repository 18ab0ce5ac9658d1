#include "sim.h"

#include "sim_defaults.h"
#include "sim_check.h"
#include "sim_procedure.h"
#include "sim_sites.h"

#include "pgquorum/raft/state.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* One host: its clock, its disk's queue, the guard, PostgreSQL's port, and the life of the agent. */

enum {
    PORT = 7001,
    RESTART_MS = 1000, /* systemd's RestartSec= */
};

/* ---- clocks: every node has its own rate and origin ---- */

uint64_t sim_local_of(const struct sim_node *n, uint64_t world_ms)
{
    return n->offset_ms + world_ms + (uint64_t)((int64_t)world_ms * n->drift_ppm / 1000000);
}

uint64_t sim_world_of(const struct sim_node *n, uint64_t local_ms)
{
    uint64_t world, now_ms = n->sim->world.now_ms;

    if (local_ms == UINT64_MAX)
        return UINT64_MAX;
    if (local_ms <= n->offset_ms)
        return now_ms;
    world = (local_ms - n->offset_ms - 1) * 1000000 / (uint64_t)(1000000 + n->drift_ppm);
    while (sim_local_of(n, world) < local_ms)
        world++;
    return world > now_ms ? world : now_ms;
}

/* Read a dozen times in each event. */
static uint64_t node_now_ms(void *ctx)
{
    struct sim_node *n = ctx;

    if (n->read_ms != n->sim->world.now_ms) {
        n->read_ms = n->sim->world.now_ms;
        n->run_ms = sim_local_of(n, n->read_ms) - n->offset_ms;
    }
    return n->offset_ms + n->run_ms;
}

static uint64_t node_wall_us(void *ctx)
{
    const struct sim_node *n = ctx;

    return UINT64_C(1700000000000000) + n->sim->world.now_ms * 1000 + (uint64_t)n->wall_jump_us;
}

static void node_random(void *ctx, void *bytes, size_t len)
{
    struct sim_node *n = ctx;

    for (size_t i = 0; i < len; i++)
        ((uint8_t *)bytes)[i] = (uint8_t)sim_draw(n->sim, SIM_STREAM_CORE, 256);
}

void sim_touch(struct sim_node *n)
{
    n->touched = true;
}

bool sim_frozen(const struct sim_node *n)
{
    return n->sim->world.now_ms < n->frozen_until_ms;
}

static bool agent_frozen(const struct sim_node *n)
{
    return sim_frozen(n) || n->sim->world.now_ms < n->agent_frozen_until_ms;
}

void sim_thaw(struct sim_node *n)
{
    if (!n->net->frozen || agent_frozen(n))
        return;
    fake_freeze(&n->sim->world, n->index, false);
    sim_touch(n);
}

/* ---- work: runs when the disk is done with it ---- */

static void node_submit(void *ctx, struct work *work)
{
    struct sim_node *n = ctx;
    struct sim_work *w = calloc(1, sizeof(*w)), **at = &n->works;
    uint64_t due = n->sim->world.now_ms + sim_draw(n->sim, SIM_STREAM_DISK, n->sim->setup.disk_ms + 1) +
                   n->disk_slow_ms;

    assert(w != NULL);
    while (*at != NULL) { /* one queue: a lane's order is kept */
        if ((*at)->due_ms > due)
            due = (*at)->due_ms;
        at = &(*at)->next;
    }
    w->work = work;
    w->due_ms = due;
    *at = w;
}

static uint64_t works_due(const struct sim_node *n)
{
    if (n->works == NULL)
        return UINT64_MAX;
    return n->works->due_ms > n->disk_stalled_until_ms ? n->works->due_ms : n->disk_stalled_until_ms;
}

static void node_run_works(struct sim_node *n)
{
    while (works_due(n) <= n->sim->world.now_ms) {
        struct sim_work *w = n->works;
        struct work *work = w->work;

        n->works = w->next;
        free(w);
        work->run(work);
        work->done(work);
        sim_touch(n);
    }
}

/* Process or host die in the middle of a write: some of its system calls are made, the others never. Drawn
 * from no stream, so that nothing else is drawn otherwise. */
static void node_cut_work(struct sim_node *n)
{
    uint64_t state = n->sim->setup.seed ^ n->sim->world.now_ms << 8 ^ n->index;

    if (n->works == NULL)
        return;
    fake_fs_stop_after(n->fs, (long)(fake_mix(&state) % 8));
    n->works->work->run(n->works->work);
}

static void node_drop_works(struct sim_node *n)
{
    while (n->works != NULL) {
        struct sim_work *w = n->works;

        n->works = w->next;
        free(w);
    }
}

/* ---- guard ---- */

/* What was said of a server is over with it. */
static void guard_look(struct sim_node *n)
{
    if (!sim_pg_lives(&n->pg) || n->pg.life != n->guard.pg_life)
        n->guard.page.unenforced = 0;
}

/* Without an agent it lives while it is armed, or unenforced. */
static void guard_alone(struct sim_node *n)
{
    guard_look(n);
    if (!n->guard.page.armed && n->guard.page.unenforced == 0)
        memset(&n->guard, 0, sizeof(n->guard));
}

static void guard_port_facts(void *ctx, struct guard_facts *ret)
{
    struct sim_node *n = ctx;

    guard_look(n);
    *ret = n->guard.page;
}

static void guard_port_note_epoch(void *ctx, uint64_t epoch)
{
    struct sim_node *n = ctx;

    n->guard.page.epoch = epoch;
    n->guard.page.released = false;
}

static void guard_port_note_reload(void *ctx, uint64_t reload_us)
{
    struct sim_node *n = ctx;

    n->guard.page.reload_us = reload_us;
}

static void guard_port_note_released(void *ctx)
{
    struct sim_node *n = ctx;

    n->guard.page.released = true;
}

static void guard_port_arm(void *ctx, uint64_t until_ms, uint64_t quit_ms, uint64_t kill_ms)
{
    struct sim_node *n = ctx;

    n->guard.page.armed = true;
    n->guard.page.unenforced = 0;
    n->guard.page.until_ms = until_ms;
    n->guard.page.quit_ms = quit_ms;
    n->guard.due_ms = sim_world_of(n, quit_ms);
    (void)kill_ms; /* its first blow is the end here */
}

static void guard_port_disarm(void *ctx)
{
    struct sim_node *n = ctx;

    n->guard.page.armed = false;
    n->guard.page.unenforced = 0;
    n->guard.page.until_ms = 0;
}

static void guard_port_unenforce(void *ctx, uint64_t epoch)
{
    struct sim_node *n = ctx;

    if (!sim_pg_lives(&n->pg))
        return;
    n->guard.page.armed = false;
    n->guard.page.unenforced = epoch;
    n->guard.pg_life = n->pg.life;
}

static bool guard_port_alive(void *ctx)
{
    struct sim_node *n = ctx;

    return !n->guard.dead;
}

static bool guard_acts(const struct sim_node *n)
{
    return n->up && !sim_frozen(n) && n->guard.page.armed && !n->guard.dead &&
           n->sim->world.now_ms >= n->guard.frozen_until_ms && sim_pg_lives(&n->pg);
}

void sim_guard_step(struct sim_node *n)
{
    if (n->sim->world.now_ms < n->guard.due_ms || !guard_acts(n))
        return;
    /* It stays armed, as the real one does: what is started with the same times is killed again. */
    sim_note(n->sim, n, "GUARD fires");
    n->sim->stats.situations[SIM_GUARD_FIRED]++;
    n->guard.page.fired = true;
    sim_pg_crash(&n->pg, n->agent_up);
    sim_touch(n);
    if (!n->agent_up)
        memset(&n->guard, 0, sizeof(n->guard)); /* nothing is left to guard, and nobody to serve */
}

/* ---- watchdog: the device is behind the port, so only what the agent does with it is judged (S21) ---- */

static bool watchdog_port_feed(void *ctx, uint64_t until_ms, uint32_t ttl_ms)
{
    struct sim_node *n = ctx;

    (void)ttl_ms;
    if (until_ms > dcs_lease_until(n->dcs))
        sim_fail(n->sim, "S21: %s feeds its watchdog beyond its lease", n->name);
    n->watchdog_fed = true;
    return true;
}

static void watchdog_port_stop(void *ctx)
{
    struct sim_node *n = ctx;

    if (n->watchdog_fed && n->pg.open && n->guard.page.unenforced == 0)
        sim_fail(n->sim, "S21: %s stops its watchdog while PostgreSQL is open", n->name);
    n->watchdog_fed = false;
}

static bool watchdog_port_usable(void *ctx)
{
    (void)ctx;
    return true;
}

/* ---- hooks ---- */

static void hook_dcs_changed(void *ctx, unsigned what)
{
    struct sim_node *n = ctx;

    sim_touch(n);
    if (n->agent != NULL)
        agent_dcs_changed(n->agent, what);
}

static void hook_dcs_leased(void *ctx, uint64_t epoch, uint64_t until_ms)
{
    struct sim_node *n = ctx;

    sim_touch(n);
    if (n->agent != NULL)
        agent_leased(n->agent, epoch, until_ms);
}

static void hook_dcs_fatal(void *ctx, int err, const char *errmsg)
{
    struct sim_node *n = ctx;

    sim_note(n->sim, n, "FATAL %s", errmsg);
    if (err == ERR_EXISTS || n->agent == NULL) /* as node_dcs_fatal() */
        n->fatal = true;
    else
        sim_stop_agent(n, RESTART_MS);
    sim_touch(n);
    sim_check_fatal(n, err, errmsg);
}

static void hook_pg_changed(void *ctx)
{
    struct sim_node *n = ctx;

    sim_touch(n);
    if (agent_frozen(n))
        n->pg_said = true;
    else if (n->agent != NULL)
        agent_pg_changed(n->agent);
}

static const char *order_name(enum pg_order_kind kind)
{
    static const char *const names[] = {
        [PG_ORDER_NONE] = "nothing",
        [PG_ORDER_LOOK] = "look",
        [PG_ORDER_INITDB] = "initdb",
        [PG_ORDER_START_PRIMARY] = "start primary",
        [PG_ORDER_START_STANDBY] = "start standby",
        [PG_ORDER_PROMOTE] = "promote",
        [PG_ORDER_STOP] = "stop",
        [PG_ORDER_RESTART] = "restart",
        [PG_ORDER_POST_BOOTSTRAP] = "post_bootstrap",
        [PG_ORDER_CLONE] = "clone",
        [PG_ORDER_REWIND] = "rewind",
        [PG_ORDER_CHECK_DIVERGENCE] = "check divergence",
        [PG_ORDER_CHECK_LOSSLESS] = "check lossless",
        [PG_ORDER_DETACH] = "detach",
        [PG_ORDER_CHECK_WAL] = "check WAL",
        [PG_ORDER_LEND] = "lend",
        [PG_ORDER_RECLAIM] = "reclaim",
        [PG_ORDER_SALVAGE] = "salvage",
        [PG_ORDER_RESUME_REPLAY] = "resume replay",
    };

    return (size_t)kind < sizeof(names) / sizeof(names[0]) && names[kind] != NULL ? names[kind] : "an order";
}

static void hook_pg_done(void *ctx, const struct pg_result *result)
{
    struct sim_node *n = ctx;

    sim_note(n->sim, n, "  %s: %s", order_name(result->kind), result->err == 0 ? "done" : err_text(result->err));
    sim_mix(n->sim, (uint64_t)result->kind << 32 | (uint32_t)result->err);
    if (result->kind == PG_ORDER_CHECK_DIVERGENCE && result->finding == PG_FOUND_DIVERGED)
        n->sim->stats.situations[SIM_DIVERGED]++;
    sim_touch(n);
    if (agent_frozen(n)) {
        assert(!n->pg_ended); /* one order at a time */
        n->pg_ended = true;
        n->pg_result = *result;
    } else if (n->agent != NULL) {
        agent_pg_done(n->agent, result);
    }
}

static void hear_postgres(struct sim_node *n)
{
    bool ended = n->pg_ended, said = n->pg_said;

    n->pg_ended = n->pg_said = false;
    if (ended)
        agent_pg_done(n->agent, &n->pg_result);
    if (said)
        agent_pg_changed(n->agent);
}

static void hook_notify(void *ctx)
{
    (void)ctx;
}

static void hook_exit(void *ctx, int code, const char *words)
{
    struct sim_node *n = ctx;

    sim_note(n->sim, n, "exit %d: %s", code, words);
    n->exited = true;
    n->exit_code = code;
}

/* The agent's orders pass by here: they are what a timeline is about, and some invariants judge them. */
static int order_seen(void *ctx, const struct pg_order *order)
{
    struct sim_node *n = ((struct sim_pg *)ctx)->node;
    int rv = n->pg_order(ctx, order);

    if (rv != 0)
        return rv;
    sim_note(n->sim, n, "  %s%s%s%s", order_name(order->kind),
             order->kind == PG_ORDER_STOP && order->immediate ? " immediate" : "",
             order->upstream.name[0] != 0 ? " from " : "", order->upstream.name);
    sim_mix(n->sim, (uint64_t)order->kind << 40 | (uint64_t)n->index << 32 | (uint32_t)order->epoch);
    sim_check_order(n, order);
    sim_procedure_order(n, order);
    sim_restore_order(n, order);
    sim_scrub_order(n, order);
    sim_stop_order(n, order);
    return 0;
}

/* ---- life of the agent ---- */

static int open_dcs(struct sim_node *n)
{
    unsigned entries = (n->sim->setup.whole_log >> n->index & 1) != 0 ? 0 : n->sim->setup.snapshot_entries;
    struct dcs_config cfg = {
        .scope = n->config.scope,
        .name = n->name,
        .namespace_ = n->config.namespace_,
        .self_addr = n->config.raft.self_addr,
        .partner_addrs = (const char *const *)n->config.raft.partner_addrs.items,
        .partner_addrs_nr = (unsigned)n->config.raft.partner_addrs.n,
        .voter = n->config.raft.voter,
        .witness = n->config.witness,
        .auto_bootstrap = n->config.raft.auto_bootstrap,
        .initial_primary = config_is_initial_primary(&n->config),
        .has_password = true,
        .election_timeout_ms = n->sim->setup.election_ms,
        .heartbeat_ms = n->sim->setup.heartbeat_ms,
        .snapshot_threshold = entries,
        .snapshot_trailing = entries / 2,
        .preallocate = n->sim->setup.preallocate_kb * UINT64_C(1024),
        .clock = &n->clock,
        .fs = &n->fs_port,
        .work = &n->work_port,
        .net = &n->net->net,
    };
    struct dcs_hooks hooks = {
        .ctx = n, .changed = hook_dcs_changed, .leased = hook_dcs_leased, .fatal = hook_dcs_fatal};
    char errmsg[ERRMSG_LEN] = "";
    int rv = dcs_open(&cfg, &hooks, &n->dcs, errmsg);

    if (rv != 0)
        sim_check_fatal(n, rv, errmsg);
    return rv;
}

static void open_agent(struct sim_node *n)
{
    struct agent_config cfg = {
        .config = &n->config,
        .clock = &n->clock,
        .dcs = n->dcs,
        .guard = {.ctx = n,
                  .facts = guard_port_facts,
                  .note_epoch = guard_port_note_epoch,
                  .note_released = guard_port_note_released,
                  .note_reload = guard_port_note_reload,
                  .arm = guard_port_arm,
                  .disarm = guard_port_disarm,
                  .unenforce = guard_port_unenforce,
                  .alive = guard_port_alive},
        .watchdog = {.ctx = n, .feed = watchdog_port_feed, .stop = watchdog_port_stop, .usable = watchdog_port_usable},
        .notify = hook_notify,
        .exit = hook_exit,
        .ctx = n,
    };
    int rv;

    sim_pg_port(&n->pg, &cfg.postgres);
    n->pg_order = cfg.postgres.order;
    cfg.postgres.order = order_seen;
    if (n->config.witness)
        no_postgres_port(&n->no_postgres, &cfg.postgres);
    rv = agent_new(&cfg, &n->agent);
    assert(rv == 0);
}

void sim_start_agent(struct sim_node *n)
{
    struct pg_hooks pg_hooks = {.ctx = n, .changed = hook_pg_changed, .done = hook_pg_done};

    n->start_ms = UINT64_MAX;
    if (!n->up || n->agent_up)
        return;
    sim_note(n->sim, n, "agent starts");
    if (n->guard.dead)
        memset(&n->guard, 0, sizeof(n->guard)); /* the new agent brings a new one */
    guard_alone(n);
    n->exited = n->fatal = n->disk_failed = false;
    n->stopped_ms = RESTART_MS;
    n->said[0] = 0;
    n->lives++;
    if (strcmp(sim_check_holder(n->sim), n->name) == 0)
        n->sim->clients.forgotten_epoch = sim_check_epoch(n->sim);
    if (n->pg.open)
        n->sim->stats.situations[SIM_AGENT_ADOPTED]++;
    sim_pg_attach(&n->pg, &pg_hooks);
    if (open_dcs(n) != 0) {
        fake_fs_release(n->fs);
        n->start_ms = n->sim->world.now_ms + RESTART_MS;
        return;
    }
    open_agent(n);
    sim_scrub_publish(n);
    n->agent_up = true;
    sim_touch(n);
}

static void node_stop_agent(struct sim_node *n)
{
    if (!n->agent_up)
        return;
    n->agent_up = n->pg_ended = n->pg_said = n->configuring = n->stopping = n->watchdog_fed = false;
    fake_crash(&n->sim->world, n->index);
    node_cut_work(n);
    node_drop_works(n);
    agent_free(n->agent);
    n->agent = NULL;
    sim_pg_detach(&n->pg);
    dcs_free(n->dcs);
    n->dcs = NULL;
    fake_fs_release(n->fs); /* locks and descriptors of the process are gone */
    n->agent_frozen_until_ms = 0;
    sim_check_stopped(n);
}

void sim_stop_agent(struct sim_node *n, uint64_t ms)
{
    n->stopping = true;
    n->stopped_ms = ms;
    agent_stop(n->agent);
    sim_touch(n);
}

void sim_kill_agent(struct sim_node *n)
{
    node_stop_agent(n);
    guard_alone(n);
}

void sim_kill_postgres(struct sim_node *n)
{
    sim_pg_crash(&n->pg, true);
    sim_touch(n);
}

void sim_power_off(struct sim_node *n)
{
    if (!n->up)
        return;
    n->net->down = true; /* before anything closes: nobody is told */
    sim_pg_power_off(&n->pg);
    node_stop_agent(n);
    fake_crash(&n->sim->world, n->index);
    n->up = false;
    n->frozen_until_ms = n->agent_frozen_until_ms = n->disk_stalled_until_ms = 0;
    n->start_ms = UINT64_MAX;
    memset(&n->guard, 0, sizeof(n->guard));
    fake_fs_crash(n->fs, CRASH_SECTORS, sim_draw(n->sim, SIM_STREAM_DISK, 1u << 30));
}

void sim_power_on(struct sim_node *n)
{
    n->power_on_ms = UINT64_MAX;
    if (n->up)
        return;
    n->up = true;
    n->net->down = false;
    n->offset_ms = sim_draw(n->sim, SIM_STREAM_CORE, 1000000);
    sim_start_agent(n);
}

void sim_wipe(struct sim_node *n)
{
    assert(!n->up);
    fake_fs_wipe(n->fs);
    sim_scrub_wiped(n);
    sim_check_wiped(n, true);
}

void sim_put_back(struct sim_node *n, struct fake_fs *image)
{
    assert(!n->up);
    fake_fs_free(n->fs);
    n->fs = image;
    n->fs_port = fake_fs_port(image);
    sim_check_wiped(n, false);
}

void sim_disk_heal(struct sim_node *n)
{
    n->disk_slow_ms = 0;
    n->disk_full = false;
    fake_fs_heal(n->fs);
}

void sim_freeze(struct sim_node *n, uint64_t ms)
{
    n->frozen_until_ms = n->sim->world.now_ms + ms;
    fake_freeze(&n->sim->world, n->index, true);
}

void sim_freeze_agent(struct sim_node *n, uint64_t ms)
{
    n->agent_frozen_until_ms = n->sim->world.now_ms + ms;
    fake_freeze(&n->sim->world, n->index, true);
}

void sim_isolate(struct sim *s, unsigned index, bool cut)
{
    sim_note(s, &s->nodes[index], cut ? "cut off" : "healed");
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (i == index)
            continue;
        fake_block(&s->world, i, index, cut);
        fake_block(&s->world, index, i, cut);
    }
}

void sim_heal(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        for (unsigned k = 0; k < s->nodes_nr; k++) {
            struct fake_link *link = &s->world.links[i][k];

            link->latency_ms = sim_site_latency_ms(&s->setup, i, k);
            link->doubles = NULL;
            link->loss_permille = s->setup.loss_permille;
            if (i != k)
                fake_block(&s->world, i, k, false);
        }
    }
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_node *n = &s->nodes[i];

        n->disk_stalled_until_ms = 0;
        sim_disk_heal(n);
        if (sim_frozen(n))
            n->frozen_until_ms = s->world.now_ms + 1; /* thaws in a step of its own: the guard first */
        n->agent_frozen_until_ms = n->guard.frozen_until_ms = 0;
        n->stopped_ms = RESTART_MS;
        sim_pg_heal(&n->pg);
        n->pg.data.pages = SIM_PAGES_CLEAN;
        n->pg.data.file = SIM_FILE_PRESENT;
        sim_touch(n);
        if (!n->up)
            sim_power_on(n);
        else if (!n->agent_up)
            sim_start_agent(n);
    }
}

/* ---- configuration ---- */

static char *text_of(const char *fmt, unsigned number)
{
    char text[64];
    char *copy;

    snprintf(text, sizeof(text), fmt, number);
    copy = strdup(text);
    assert(copy != NULL);
    return copy;
}

static void make_config(struct sim_node *n)
{
    const struct sim_setup *setup = &n->sim->setup;
    struct config *c = &n->config;
    unsigned k = 0;

    snprintf(n->name, sizeof(n->name), "n%u", n->index + 1);
    c->scope = strdup("sim");
    c->name = strdup(n->name);
    c->namespace_ = strdup("/service");
    c->site = sim_site_name(setup, n->index)[0] != 0 ? strdup(sim_site_name(setup, n->index)) : NULL;
    c->tags.published = c->site != NULL ? json_object() : NULL; /* the site is stored among them */
    c->raft.self_addr = text_of("127.0.0.1:%u", PORT + n->index);
    c->witness = (setup->witnesses >> n->index & 1) != 0;
    c->raft.voter = sim_setup_votes(setup, n->index);
    c->raft.auto_bootstrap = !setup->grown;
    c->raft.partner_addrs.items = calloc(setup->nodes, sizeof(char *));
    for (unsigned i = 0; i < (setup->grown ? n->index : setup->nodes); i++) {
        if (i != n->index && sim_setup_votes(setup, i))
            c->raft.partner_addrs.items[k++] = text_of("127.0.0.1:%u", PORT + i);
    }
    c->raft.partner_addrs.n = k;
    c->postgresql.connect_address = text_of("127.0.0.1:%u", 5432 + n->index);
    c->postgresql.settings = json_pack("{s:b, s:b, s:b}", "use_pg_rewind", 1, "remove_data_directory_on_rewind_failure",
                                      1, "remove_data_directory_on_diverged_timelines", 1);
    c->restapi.listen = text_of("127.0.0.1:%u", 8008 + n->index);
    c->tags.nofailover = c->witness || (setup->nofailover >> n->index & 1) != 0;
    c->tags.failover_priority = 1;
    c->tags.sync_priority = 1;
    c->bootstrap = json_pack("{s:{s:o, s:i, s:i, s:b, s:s, s:b}}", "dcs", "ttl",
                             setup->ttl_ms % 1000 == 0 ? json_integer(setup->ttl_ms / 1000)
                                                       : json_real(setup->ttl_ms / 1000.0),
                             "loop_wait", (int)setup->loop_wait_s, "retry_timeout",
                             (int)setup->retry_timeout_s, "crash_handover", (int)setup->crash_handover,
                             "synchronous_mode", sim_sync_mode_name(setup->sync_mode), "failsafe_mode",
                             (int)setup->failsafe);
    assert(c->bootstrap != NULL);
    if (!setup->sync_strict_unset)
        json_object_set_new(json_object_get(c->bootstrap, "dcs"), "synchronous_mode_strict",
                            json_boolean(setup->sync_strict));
    json_object_set_new(json_object_get(c->bootstrap, "dcs"), "auto_reinit_per_day", json_integer(4));
    json_object_set_new(json_object_get(c->bootstrap, "dcs"), "auto_heal", json_true());
    if (!setup->origins)
        sim_add_stored_defaults(json_object_get(c->bootstrap, "dcs"));
    if (setup->init_defaults)
        json_object_set_new(json_object_get(c->bootstrap, "dcs"), "crash_election", json_true());
    if (setup->site_mode != SITES_LABELS)
        json_object_set_new(json_object_get(c->bootstrap, "dcs"), "site_mode",
                            json_string(setup->site_mode == SITES_STANDBY ? "standby" : "synchronous"));
    if (setup->vote_follows)
        json_object_set_new(json_object_get(c->bootstrap, "dcs"), "vote_follows_primary", json_true());
    if (setup->slots && !setup->automatic_slots)
        json_object_set_new(json_object_get(c->bootstrap, "dcs"), "slots",
                            json_pack("{s:{s:s, s:s, s:s}}", "cdc", "type", "logical", "database", "app", "plugin",
                                      "pgoutput"));
}

static void free_config(struct config *c)
{
    free(c->scope);
    free(c->name);
    free(c->namespace_);
    free(c->site);
    json_decref(c->tags.published);
    free(c->raft.self_addr);
    for (size_t i = 0; i < c->raft.partner_addrs.n; i++)
        free(c->raft.partner_addrs.items[i]);
    free(c->raft.partner_addrs.items);
    free(c->postgresql.connect_address);
    json_decref(c->postgresql.settings);
    free(c->restapi.listen);
    json_decref(c->bootstrap);
}

void sim_node_init(struct sim *s, unsigned index)
{
    struct sim_node *n = &s->nodes[index];
    uint64_t spread = s->setup.drift_ppm;

    n->sim = s;
    n->index = index;
    make_config(n);
    n->net = fake_node_init(&s->world, index, n->config.raft.self_addr);
    n->drift_ppm = (int64_t)sim_draw(s, SIM_STREAM_CORE, spread + 1) - (int64_t)(spread / 2);
    if (sim_draw(s, SIM_STREAM_CORE, 2) == 0) /* as far apart as allowed: that is where margins show */
        n->drift_ppm = n->drift_ppm < 0 ? -(int64_t)(spread / 2) : (int64_t)(spread / 2);
    n->offset_ms = sim_draw(s, SIM_STREAM_CORE, 1000000);
    n->clock = (struct port_clock){
        .ctx = n, .now_ms = node_now_ms, .wall_us = node_wall_us, .random = node_random};
    n->fs = fake_fs_new();
    fake_fs_read_max(n->fs, SIZE_MAX);
    n->fs_port = fake_fs_port(n->fs);
    n->work_port = (struct port_work){.ctx = n, .submit = node_submit};
    sim_pg_init(&n->pg, n);
    n->power_on_ms = n->start_ms = n->core_due_ms = UINT64_MAX;
    n->up = true;
}

void sim_node_close(struct sim_node *n)
{
    node_stop_agent(n);
    node_drop_works(n);
    fake_fs_free(n->fs);
    sim_revert_close(n);
    free_config(&n->config);
}

/* ---- its part of a step ---- */

static void say_reason(struct sim_node *n)
{
    const struct state_lock *lock = &dcs_state(n->dcs)->lock;

    if (strcmp(n->said, agent_reason(n->agent)) == 0)
        return;
    snprintf(n->said, sizeof(n->said), "%s", agent_reason(n->agent));
    sim_note(n->sim, n, "[%s%s%s%s, lock %s %" PRIu64 " %s, lease %" PRIu64 " ms, lsn %" PRIu64 "] %s",
             n->pg.open ? "OPEN" : n->pg.facts.run == PG_RUN_UP ? "standby" : "down",
             n->pg.facts.receiver_streaming ? " streaming" : "", dcs_quorum(n->dcs) ? "" : ", no quorum",
             sim_raft_leader(n->sim) == n ? ", Raft leader" : "", lock_phase_name(lock->phase), lock->epoch,
             lock->holder, agent_lease_left_ms(n->agent), sim_pg_end(&n->pg), n->said);
}

static void run_agent(struct sim_node *n)
{
    uint64_t now = node_now_ms(n), due;

    hear_postgres(n);
    for (int i = 0; i < 16 && !n->fatal && !n->exited; i++) {
        bool ran = false;

        if (dcs_due_ms(n->dcs, true) <= now) {
            dcs_run(n->dcs);
            ran = true;
        }
        if (agent_due_ms(n->agent) <= now) {
            agent_run(n->agent);
            if (n->sim->trace)
                say_reason(n);
            ran = true;
        }
        if (!ran)
            break;
    }
    sim_check_node(n);
    sim_slots_check_node(n);
    sim_scrub_check(n);
    sim_job_step(n);
    sim_scrub_step(n);
    if (n->exited || n->fatal) {
        node_stop_agent(n);
        n->start_ms = n->sim->world.now_ms + n->stopped_ms;
        return;
    }
    due = dcs_due_ms(n->dcs, false);
    if (due > agent_due_ms(n->agent))
        due = agent_due_ms(n->agent);
    n->core_due_ms = sim_world_of(n, due);
}

void sim_node_step(struct sim_node *n)
{
    uint64_t now = n->sim->world.now_ms;

    if (!n->up) {
        if (now >= n->power_on_ms)
            sim_power_on(n);
        return;
    }
    if (sim_frozen(n))
        return;
    sim_pg_step(&n->pg);
    if (!n->agent_up) {
        if (now >= n->start_ms)
            sim_start_agent(n);
        return;
    }
    if (agent_frozen(n))
        return;
    node_run_works(n);
    if (!n->touched && !n->net->called && n->core_due_ms > now)
        return;
    n->touched = n->net->called = false;
    run_agent(n);
    if (n->agent_up && dcs_recalled(n->dcs) && !n->stopping && !sim_pg_accepts(&n->pg)) { /* as node.c does */
        sim_kill_agent(n);
        sim_start_agent(n);
    }
}

uint64_t sim_node_due(const struct sim_node *n)
{
    uint64_t due = n->start_ms, at;

    if (!n->up)
        return n->power_on_ms;
    if (sim_frozen(n))
        return n->frozen_until_ms;
    if (n->guard.page.armed && !n->guard.dead && sim_pg_lives(&n->pg)) {
        at = n->guard.due_ms;
        at = at < n->guard.frozen_until_ms ? n->guard.frozen_until_ms : at;
        due = at < due ? at : due;
    }
    at = sim_pg_due_ms(&n->pg);
    due = at < due ? at : due;
    if (!n->agent_up)
        return due;
    if (agent_frozen(n))
        return n->agent_frozen_until_ms < due ? n->agent_frozen_until_ms : due;
    at = works_due(n);
    due = at < due ? at : due;
    if (n->touched)
        return n->sim->world.now_ms;
    return n->core_due_ms < due ? n->core_due_ms : due;
}
