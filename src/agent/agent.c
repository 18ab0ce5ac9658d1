#include "agent_private.h"

#include "pgquorum/known_members.h"

#include "pgquorum/utf8.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* Sequencing: an event marks the agent dirty; agent_run gathers a view, decides, logs a changed reason
 * and carries the plan out. What comes of it is a fact in a later view. Nothing here waits. */

enum {
    FENCE_EVERY_MS = 100,
    LOOK_EVERY_MS = 5000,   /* a data directory that could not be used is looked at again */
    HURRY_MS = 20,          /* positions are asked for so often while a decision needs them, ... */
    HURRY_LONGEST_MS = 1000, /* ... and in the end so often, when that goes on and nothing happens */
    PROPOSAL_RETRY_MS = 500,
    STRANDED_MS = 1000,
    SAY_START_MS = 600000,       /* a start that always fails in the same way is spoken of so often */
    KNOWN_EVERY_MS = 1000,       /* the file with the members follows them so soon */
    TTL_SAY_MS = 600000,
    CHECKPOINT_EVERY_MS = 10000, /* ordered anew while the one after a promotion is still missing */
};

static uint64_t agent_now(const struct agent *a)
{
    return a->cfg.clock->now_ms(a->cfg.clock->ctx);
}

static void agent_touch(struct agent *a)
{
    a->dirty = true;
}

/* ---- proposals ---- */

/* The deadline is not enforced any more only when our own word for it was accepted, and no word of ours to
 * the contrary can follow: the state machine takes no mark that was sent earlier. The record alone does not
 * say that, an `enforced` may be under way. */
static void agent_marked(struct agent *a)
{
    const struct state_lock *lock = &dcs_state(a->cfg.dcs)->lock;
    struct guard_facts page;

    a->cfg.guard.facts(a->cfg.guard.ctx, &page);
    if (a->mark != COMMAND_UNENFORCED || !a->dynconf.pause || page.epoch != a->mark_epoch || page.released ||
        lock->phase != LOCK_HELD || lock->epoch != a->mark_epoch || !lock->unenforced)
        return;
    a->cfg.guard.unenforce(a->cfg.guard.ctx, a->mark_epoch);
    /* Not taken when PostgreSQL is gone meanwhile: it stays armed then, and is disarmed as ever. */
    a->cfg.guard.facts(a->cfg.guard.ctx, &page);
    if (page.unenforced == a->mark_epoch)
        a->guarded = false;
}

static void agent_proposed(void *ctx, int err, uint64_t index, const char *reason)
{
    static const char *const names[PROPOSALS] = {
        [PROPOSAL_GRANT] = "lock",          [PROPOSAL_RELEASE] = "release of the lock",
        [PROPOSAL_SYSTEM_ID] = "system id", [PROPOSAL_CONFIG] = "dynamic configuration",
        [PROPOSAL_CLEAR] = "end of a request", [PROPOSAL_MARK] = "pause mark",
        [PROPOSAL_HISTORY] = "history",     [PROPOSAL_STATUS] = "status",
        [PROPOSAL_TIMELINE] = "timeline",   [PROPOSAL_ORIGIN] = "origin of a skipped timeline",
        [PROPOSAL_TTL] = "ttl",             [PROPOSAL_SYNC] = "synchronous set",
        [PROPOSAL_SLOT] = "generation of a replication slot",
        [PROPOSAL_FAILSAFE] = "failsafe record",
    };
    struct agent_pending *p = ctx;
    struct agent *a = p->agent;

    p->out = false;
    if (p->kind == PROPOSAL_SYNC)
        agent_sync_proposed(a, err, index);
    if (p->kind == PROPOSAL_STATUS)
        agent_status_proposed(a, err, index);
    if (p->kind == PROPOSAL_MARK && err == 0)
        agent_marked(a);
    if (p->kind == PROPOSAL_FAILSAFE && err == 0)
        dcs_failsafe_take_up(a->cfg.dcs, index);
    p->retry_ms = err == 0 ? 0 : agent_now(a) + (err == ERR_REJECTED ? 50 : PROPOSAL_RETRY_MS);
    if (err == ERR_REJECTED && p->kind == PROPOSAL_GRANT)
        log_info(a->cfg.log, "following new leader after trying and failing to obtain lock: %s", reason);
    else if (err != 0 && log_changed(&p->said, agent_now(a), 60000, reason))
        log_info(a->cfg.log, "%s: not accepted: %s", names[p->kind], reason);
    agent_touch(a);
}

bool agent_propose(struct agent *a, enum agent_proposal kind, const struct command *c)
{
    struct agent_pending *p = &a->pending[kind];
    uint64_t now_ms = agent_now(a);
    uint64_t timeout_ms = a->dynconf.retry_timeout_ms;
    int rv;

    if (p->out || now_ms < p->retry_ms)
        return false;
    rv = dcs_propose(a->cfg.dcs, c, timeout_ms, agent_proposed, p);
    if (rv != 0) {
        p->retry_ms = now_ms + PROPOSAL_RETRY_MS;
        return false;
    }
    p->out = true;
    return true;
}

/* Whom an operator left open, or named as unfenced: the record keeps it until the next grant. */
static void agent_note_left_open(struct agent *a, uint64_t epoch)
{
    const struct state_lock *last = &dcs_state(a->cfg.dcs)->lock;

    a->left_open[0] = 0;
    a->left_open_epoch = epoch;
    if (!last->unenforced || last->released || strcmp(last->holder, a->config->name) == 0)
        return;
    memcpy(a->left_open, last->holder, sizeof(a->left_open));
    log_warning(a->cfg.log, "taking the lock after %s, which was not fenced: %s; its PostgreSQL may be open",
                last->holder,
                last->abandoned ? "its agent was stopped in pause" : "an operator named it as unfenced");
}

/* A wrong guess costs a moment or a number, no more. */
static bool to_be_promoted(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    return v->dynconf->standby_cluster == NULL && pg->data == PG_DATA_USED &&
           (pg->run == PG_RUN_NONE ? pg->standby_signal : pg->recovery);
}

static void agent_take_lock(struct agent *a, const struct ha_view *v, const struct ha_plan *plan)
{
    struct command c = {.type = to_be_promoted(v) ? COMMAND_GRANT : COMMAND_GRANT_PRIMARY};
    struct guard_facts page;

    if (a->pending[PROPOSAL_GRANT].out || v->now_ms < a->pending[PROPOSAL_GRANT].retry_ms)
        return;
    /* The page names the epoch before the grant is asked for: a restarted agent must know whether it
     * may go on with it (design section 4, Release). */
    a->guarded = false; /* times of an earlier epoch mean nothing for the next */
    if (v->page_unenforced == 0) /* else a paused primary takes it, which runs on if it does not get it */
        a->cfg.guard.disarm(a->cfg.guard.ctx);
    a->cfg.guard.note_epoch(a->cfg.guard.ctx, v->epoch + 1);
    a->cfg.guard.facts(a->cfg.guard.ctx, &page);
    assert(page.epoch == v->epoch + 1);
    assert(!page.released);
    snprintf(c.grant.name, sizeof(c.grant.name), "%s", v->name);
    c.grant.incarnation = dcs_identity(a->cfg.dcs)->incarnation;
    c.grant.epoch = v->epoch + 1;
    c.grant.ttl_ms = a->dynconf.ttl_ms;
    c.grant.timeline = plan->timeline;
    c.grant.lsn = plan->lsn;
    c.grant.override = plan->override;
    c.grant.request_id = plan->request_id;
    agent_note_left_open(a, c.grant.epoch);
    a->unused_epoch = c.grant.epoch;
    a->unordered_epoch = plan->request_id == 0 ? c.grant.epoch : 0;
    agent_propose(a, PROPOSAL_GRANT, &c);
}

static void agent_release(struct agent *a, const struct ha_view *v, const struct ha_plan *plan)
{
    struct command c = {.type = COMMAND_RELEASE};

    assert(!ha_view_writable(v));
    /* From here on this lease is never used again, whatever becomes of the proposal. */
    a->cfg.guard.note_released(a->cfg.guard.ctx);
    dcs_lease_drop(a->cfg.dcs);
    if (a->release.release.epoch == v->epoch) {
        c = a->release; /* repeated: as it was first said */
    } else {
        if (a->unused_epoch == v->epoch && !plan->timeline_spent && agent_sync_restorable(a))
            c.type = COMMAND_RELEASE_UNUSED;
        c.release.epoch = v->epoch;
        c.release.incarnation = dcs_identity(a->cfg.dcs)->incarnation;
        c.release.lsn = plan->lsn;
        c.release.timeline = plan->timeline;
        memcpy(c.release.successor, plan->successor, sizeof(c.release.successor));
        a->release = c;
    }
    agent_propose(a, PROPOSAL_RELEASE, &c);
}

static char *agent_bootstrap_config(const struct agent *a)
{
    const json_t *dcs = a->config->bootstrap == NULL ? NULL : json_object_get(a->config->bootstrap, "dcs");

    return dcs != NULL && json_is_object(dcs) ? json_dumps(dcs, JSON_COMPACT) : strdup("{}");
}

static void agent_store_config(struct agent *a, const struct ha_view *v, bool bootstrap)
{
    struct command c = {.type = COMMAND_CONFIG};

    c.config.json = !bootstrap && a->founding_found ? json_dumps(a->dynconf.document, JSON_COMPACT)
                                                    : agent_bootstrap_config(a);
    if (c.config.json == NULL)
        return;
    snprintf(c.config.author, sizeof(c.config.author), "%s:%.40s", bootstrap ? "bootstrap" : "adoption",
             v->name);
    c.config.wall_us = a->cfg.clock->wall_us(a->cfg.clock->ctx);
    agent_propose(a, PROPOSAL_CONFIG, &c);
    free(c.config.json);
}

static void agent_mark(struct agent *a, const struct ha_view *v, enum command_type type)
{
    struct command c = {.type = type};

    c.mark.epoch = v->epoch;
    snprintf(c.mark.name, sizeof(c.mark.name), "%s", v->name);
    if (a->pending[PROPOSAL_MARK].out)
        return;
    a->mark = type;
    a->mark_epoch = v->epoch;
    agent_propose(a, PROPOSAL_MARK, &c);
}

static void agent_clear_request(struct agent *a, const struct ha_plan *plan)
{
    struct command c = {.type = COMMAND_REQUEST_CLEAR};

    c.request_clear.id = plan->request_id;
    memcpy(c.request_clear.reason, plan->reason, sizeof(c.request_clear.reason));
    agent_propose(a, PROPOSAL_CLEAR, &c);
}

/* The holder's housekeeping in the log; each writes only when something is due. */
static void agent_run_history(struct agent *a, const struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct pg_history_line *lines;
    unsigned n = a->cfg.postgres.history(a->cfg.postgres.ctx, &lines);
    const struct state_history *last;
    struct command c = {.type = COMMAND_HISTORY};
    time_t seconds = (time_t)(a->cfg.clock->wall_us(a->cfg.clock->ctx) / 1000000);
    struct tm tm;

    if (n == 0 || lines[n - 1].timeline >= v->pg->timeline)
        return;
    last = s->history_nr > 0 ? &s->history[s->history_nr - 1] : NULL;
    if (last != NULL && (last->timeline > lines[n - 1].timeline ||
                         (last->timeline == lines[n - 1].timeline && last->lsn == lines[n - 1].lsn)))
        return; /* written, or by somebody who has left it later than we did */
    c.history.epoch = v->epoch;
    c.history.timeline = lines[n - 1].timeline;
    c.history.lsn = lines[n - 1].lsn;
    snprintf(c.history.reason, sizeof(c.history.reason), "%s", lines[n - 1].reason);
    if (a->left_open[0] != 0 && a->left_open_epoch == v->epoch)
        snprintf(c.history.reason, sizeof(c.history.reason), "PostgreSQL of %s may have been open; %.150s",
                 a->left_open, lines[n - 1].reason);
    snprintf(c.history.holder, sizeof(c.history.holder), "%s", v->name);
    gmtime_r(&seconds, &tm);
    strftime(c.history.time, sizeof(c.history.time), "%Y-%m-%dT%H:%M:%S+00:00", &tm);
    agent_propose(a, PROPOSAL_HISTORY, &c);
}

/* The lock record follows the configured ttl: up at once, down when every longer lease has expired. The guard's and the
 * watchdog's deadlines lie within the lease. */
static void agent_run_ttl(struct agent *a, const struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    struct command c = {.type = COMMAND_TTL, .ttl = {.epoch = v->epoch, .ttl_ms = a->dynconf.ttl_ms}};
    char why_not[REASON_LEN];

    if (!v->leased || c.ttl.ttl_ms == s->lock.ttl_ms)
        return;
    if (c.ttl.ttl_ms < s->lock.ttl_ms) {
        c.type = COMMAND_TTL_LOWER;
        c.ttl.config_version = s->config.version;
        /* Only a ttl that a restarted agent would read from this version again. */
        if (a->usable_version != s->config.version || !dcs_lease_may_lower(a->cfg.dcs, c.ttl.ttl_ms))
            return;
        if (!dcs_supports(a->cfg.dcs, c.type, why_not)) {
            if (log_changed(&a->pending[PROPOSAL_TTL].said, v->now_ms, TTL_SAY_MS, why_not))
                log_warning(a->cfg.log, "the lowered ttl waits for an upgrade or a switchover: %s", why_not);
            return;
        }
    }
    agent_propose(a, PROPOSAL_TTL, &c);
}

/* Which timeline is written on, once per promotion: a former primary on an older one has to be
 * compared before it may lead, and its number is taken for ever. */
static void agent_run_timeline(struct agent *a, const struct ha_view *v)
{
    struct command c = {.type = COMMAND_TIMELINE};

    if (v->pg->timeline <= dcs_state(a->cfg.dcs)->lock.timeline)
        return;
    c.timeline.epoch = v->epoch;
    c.timeline.timeline = v->pg->timeline;
    agent_propose(a, PROPOSAL_TIMELINE, &c);
}

/* Not at once: right after a promotion standbys still tell what they had from the old primary. */
static void agent_run_stranded(struct agent *a, const struct ha_view *v)
{
    uint64_t lsn = 0;
    const struct ha_peer *p = ha_view_stranded(v, &lsn);

    if (lsn != a->stranded_lsn) {
        a->stranded_lsn = lsn;
        a->stranded_ms = v->now_ms;
    }
    /* Of a busy primary a standby may have more than our last look at it has shown. */
    if (p == NULL || v->pg->query_ms < a->stranded_ms + STRANDED_MS)
        return;
    log_info(a->cfg.log,
             "%s waits for WAL from %" PRIX32 "/%" PRIX32 " on, which is not written yet (it has a part of a record "
             "that was lost with the old primary): switching to that segment",
             p->name, (uint32_t)(lsn >> 32), (uint32_t)lsn);
    a->cfg.postgres.want_wal(a->cfg.postgres.ctx, lsn);
    a->stranded_ms = v->now_ms; /* again after a while, if need be */
}

/* A former primary's backlog may go past the fork. Recovery follows that abandoned WAL for as long as the archive lacks the
 * first segment of our timeline, and an idle primary would not complete it. */
static void agent_run_fork_segment(const struct agent *a, const struct ha_view *v)
{
    const struct pg_history_line *lines;
    struct dcs_peer peers[MEMBERS_MAX];
    unsigned n = a->cfg.postgres.history(a->cfg.postgres.ctx, &lines);
    unsigned peers_nr = n > 0 ? dcs_peers(a->cfg.dcs, peers, MEMBERS_MAX) : 0;

    for (unsigned i = 0; i < peers_nr; i++) {
        if (peers[i].status != NULL && peers[i].status->archive.kept_files > 0)
            a->cfg.postgres.want_wal(a->cfg.postgres.ctx, lines[n - 1].lsn + v->pg->control.wal_segment_size);
    }
}

static void agent_want_checkpoint(struct agent *a, uint64_t now_ms)
{
    a->checkpoint_ms = now_ms;
    a->cfg.postgres.want_checkpoint(a->cfg.postgres.ctx);
}

/* pg_rewind goes by the timeline in the control file, which is the last checkpoint's: others wait for the one
 * after a promotion. The facts tell, since a promotion may outlive the agent that ordered it. */
static void agent_run_checkpoint(struct agent *a, const struct ha_view *v)
{
    if (!v->pg->control.valid)
        return;
    a->checkpoint_pending = v->pg->control.timeline != v->pg->timeline;
    if (a->checkpoint_pending && (a->checkpoint_ms == 0 || v->now_ms >= a->checkpoint_ms + CHECKPOINT_EVERY_MS))
        agent_want_checkpoint(a, v->now_ms);
}

static void agent_run_primary(struct agent *a, const struct ha_view *v)
{
    if (v->pg->run != PG_RUN_UP || v->pg->recovery || pg_position_ms(v->pg) == 0 || !v->leased)
        return;
    agent_run_checkpoint(a, v);
    agent_run_timeline(a, v);
    agent_run_history(a, v);
    agent_run_failsafe(a, v);
    agent_run_stranded(a, v);
    agent_run_fork_segment(a, v);
}

/* ---- wanted state of PostgreSQL ---- */

/* Put a configuration into use. False, with words, when it is none. */
static bool agent_use_dynconf(struct agent *a, const char *text, char *errmsg)
{
    struct dynconf next;
    struct buf warnings;
    bool usable;

    buf_init(&warnings, 65536);
    memset(&next, 0, sizeof(next));
    usable = dynconf_parse(text, strlen(text), &next, &warnings, errmsg) == 0;
    if (usable) {
        dynconf_close(&a->dynconf);
        a->dynconf = next;
        for (size_t i = 0; i < warnings.len; i++) {
            if (warnings.bytes[i] == '\n')
                warnings.bytes[i] = i + 1 == warnings.len ? ' ' : ';';
        }
        if (warnings.len > 0 && log_changed(&a->dynconf_once, agent_now(a), 0, buf_cstr(&warnings)))
            log_warning(a->cfg.log, "dynamic configuration: %s", buf_cstr(&warnings));
        if (a->dynconf.ttl_ms >= 10000)
            log_info(a->cfg.log, "ttl is %u s: a lost primary host is replaced after about that time",
                     a->dynconf.ttl_ms / 1000);
        agent_use_settings(a);
        trace_event(a->cfg.trace, "cfg.apply", "\"version\":%" PRIu64,
                    dcs_state(a->cfg.dcs)->config.version);
    }
    buf_close(&warnings);
    return usable;
}

static void agent_load_dynconf(struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    char errmsg[ERRMSG_LEN];
    char *text = NULL;

    if (s->config.version == a->dynconf_version)
        return;
    if (s->config.version == 0) {
        if (a->dynconf_version == UINT64_MAX)
            return;
        text = agent_bootstrap_config(a);
        a->dynconf_version = UINT64_MAX;
    } else {
        text = strdup(s->config.json);
        a->dynconf_version = s->config.version;
    }
    if (text == NULL)
        return;
    if (agent_use_dynconf(a, text, errmsg))
        a->usable_version = a->dynconf_version;
    else
        log_error(a->cfg.log, "the dynamic configuration is not usable, the old one stays: %s", errmsg);
    free(text);
}

/* A used data directory that founds the cluster brings its dynamic configuration along. It counts at once:
 * PostgreSQL is to be started with these parameters. But not its pause: that was the way out of the cluster before, and
 * nothing would be started here. */
static void agent_load_founding(struct agent *a)
{
    const struct ha_view *v = &a->view;
    char errmsg[ERRMSG_LEN] = "";

    if (a->founding || !v->ready || v->initialized || !v->lock_ours || v->config_version != 0 ||
        v->pg->data != PG_DATA_USED)
        return;
    a->founding = true;
    if (v->pg->dynamic_json == NULL)
        errmsg_set(errmsg, "%s", v->pg->dynamic_errmsg);
    else
        a->founding_found = agent_use_dynconf(a, v->pg->dynamic_json, errmsg);
    a->dynconf.pause = false;
    if (a->founding_found) {
        (void)json_object_del(a->dynconf.document, "pause");
        log_info(a->cfg.log, "the first dynamic configuration is that of patroni.dynamic.json in the data "
                             "directory; bootstrap.dcs is not used");
    } else if (errmsg[0] != 0) {
        log_warning(a->cfg.log, "patroni.dynamic.json in the data directory is not used, bootstrap.dcs is: "
                                "%s; put right what counts with `pgquorum edit-config`", errmsg);
    }
}

/* Until the log has been read to its end, `dynconf` is bootstrap.dcs or an old version. A running server keeps its
 * settings until the cluster's configuration is known, or this node founds the cluster with its own. */
static void agent_confirm_dynconf(struct agent *a)
{
    if (a->dynconf_confirmed || !a->view.ready || (a->view.config_version == 0 && !a->founding))
        return;
    a->dynconf_confirmed = true;
    agent_use_settings(a);
}

/* Files in the data directory: of a cluster that exists, and where the data is of this cluster. */
static void agent_want_files(struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct ha_view *v = &a->view;
    bool ours = v->ready && v->initialized && v->config_version != 0 && v->pg->data == PG_DATA_USED &&
                v->pg->system_id == v->system_id;

    if (ours && s->index != a->known_index && agent_now(a) >= a->known_ms) {
        free(a->known_members);
        a->known_members = known_members_text(s, a->config->scope, a->config->namespace_);
        a->known_index = s->index;
        a->known_ms = agent_now(a) + KNOWN_EVERY_MS;
    }
    a->cfg.postgres.want_file(a->cfg.postgres.ctx, PG_FILE_CONFIG, ours ? s->config.json : NULL);
    a->cfg.postgres.want_file(a->cfg.postgres.ctx, PG_FILE_MEMBERS, ours ? a->known_members : NULL);
}

/* ---- orders ---- */

static void agent_arm(struct agent *a, uint64_t until_ms)
{
    struct guard_times times = guard_times(until_ms, agent_ttl_ms(a));

    a->guarded = true;
    a->cfg.guard.arm(a->cfg.guard.ctx, until_ms, times.quit_ms, times.kill_ms);
}

/* The watchdog, too, knows how long PostgreSQL may be open. False: it is required and cannot be used, so
 * nothing may be opened. */
static bool agent_feed(struct agent *a, uint64_t until_ms)
{
    return a->cfg.watchdog.feed == NULL || a->cfg.watchdog.feed(a->cfg.watchdog.ctx, until_ms, agent_ttl_ms(a));
}

/* The machine is to be reset only for a server that is open and must not be. */
static void agent_run_watchdog(struct agent *a)
{
    if (a->cfg.watchdog.feed != NULL && (!a->guarded || !ha_view_writable(&a->view)))
        a->cfg.watchdog.stop(a->cfg.watchdog.ctx);
}

static int agent_order(struct agent *a, const struct pg_order *order)
{
    const struct ha_view *v = &a->view;
    int rv;

    /* The lease is looked at again at the very moment of use. */
    if (order->kind == PG_ORDER_PROMOTE || order->kind == PG_ORDER_START_PRIMARY ||
        (order->kind == PG_ORDER_RESTART && ha_view_writable(v))) {
        struct guard_times times = guard_times(v->until_ms, agent_ttl_ms(a));
        uint64_t now_ms = agent_now(a);

        if (!agent_holds(a) || now_ms >= times.fast_ms || now_ms >= v->until_ms) {
            agent_touch(a);
            return ERR_REJECTED;
        }
        agent_arm(a, v->until_ms);
        if (!agent_feed(a, v->until_ms))
            return ERR_REJECTED; /* `watchdog_failed` of the next view */
    }
    rv = a->cfg.postgres.order(a->cfg.postgres.ctx, order);
    if (rv != 0 && rv != ERR_BUSY)
        log_error(a->cfg.log, "order to PostgreSQL refused: %s", err_text(rv));
    return rv;
}

static void agent_fence(struct agent *a)
{
    uint64_t now_ms = agent_now(a);

    if (now_ms < a->fenced_ms + FENCE_EVERY_MS)
        return; /* processes that hang in the kernel: trying all the time would stop everything else */
    a->fenced_ms = now_ms;
    trace_event(a->cfg.trace, "pg.kill", "\"pid\":%d", a->view.pg->pid);
    a->cfg.postgres.fence(a->cfg.postgres.ctx);
    agent_callback_stopped(a);
    a->was_demoted = true;
    a->stopped_lsn = 0;
    agent_touch(a);
}

static void agent_start_primary(struct agent *a, const struct ha_view *v, struct pg_order *order)
{
    order->kind = PG_ORDER_START_PRIMARY;
    a->stop_restarted = v->stopping;
    trace_event(a->cfg.trace, "pg.start", "\"primary\":true");
    agent_order(a, order);
}

static void agent_stop_order(struct agent *a, const struct ha_view *v, const struct ha_plan *plan,
                             struct pg_order *order)
{
    bool writable = ha_view_writable(v);

    order->kind = PG_ORDER_STOP;
    order->immediate = plan->role == HA_STOP_IMMEDIATE;
    order->checkpoint = plan->checkpoint;
    if (writable && a->dynconf.sync_mode != SYNC_OFF)
        order->kill_after_ms = a->dynconf.primary_stop_timeout_ms;
    if (agent_order(a, order) != 0)
        return;
    trace_event(a->cfg.trace, "pg.stop", "\"immediate\":%s", order->immediate ? "true" : "false");
    a->stopped_lsn = 0;
    a->was_demoted = a->was_demoted || writable;
    if (writable)
        trace_event(a->cfg.trace, "demote.begin", "\"immediate\":%s", order->immediate ? "true" : "false");
    if (plan->request_id != 0 && v->request.id == plan->request_id) {
        a->switching = true;
        a->switching_since_ms = v->now_ms;
    }
}

static void agent_restart_order(struct agent *a, const struct ha_view *v, struct pg_order *order)
{
    uint32_t timeout_ms = a->restart_timeout_ms;

    order->kind = PG_ORDER_RESTART;
    if (timeout_ms != 0)
        order->deadline_ms = v->now_ms + timeout_ms;
    a->restarts_primary = ha_view_writable(v);
    agent_order(a, order);
}

static void agent_carry_out_role(struct agent *a, const struct ha_view *v, const struct ha_plan *plan)
{
    struct pg_order order = {.upstream = plan->upstream, .epoch = v->epoch, .again = a->start_failed_ms != 0};

    switch (plan->role) {
    case HA_KEEP:
    case HA_ROLES:
        break;
    case HA_FENCE:
        agent_fence(a);
        break;
    case HA_STOP:
    case HA_STOP_IMMEDIATE:
        agent_stop_order(a, v, plan, &order);
        break;
    case HA_INITDB:
        order.kind = PG_ORDER_INITDB;
        agent_order(a, &order);
        break;
    case HA_START_PRIMARY:
        agent_start_primary(a, v, &order);
        break;
    case HA_START_STANDBY:
        order.kind = PG_ORDER_START_STANDBY;
        trace_event(a->cfg.trace, "pg.start", "\"primary\":false");
        if (agent_order(a, &order) == 0)
            memcpy(a->upstream, plan->upstream.name, sizeof(a->upstream));
        break;
    case HA_POST_BOOTSTRAP:
        order.kind = PG_ORDER_POST_BOOTSTRAP;
        agent_order(a, &order);
        break;
    case HA_PROMOTE:
        order.kind = PG_ORDER_PROMOTE;
        order.timeline = v->reserved_timeline;
        trace_event(a->cfg.trace, "promote.begin", "\"lsn\":%" PRIu64,
                    v->pg->received_lsn > v->pg->replayed_lsn ? v->pg->received_lsn : v->pg->replayed_lsn);
        if (agent_order(a, &order) != 0)
            break;
        a->pending_epoch = a->unused_epoch;
        a->unused_epoch = 0;
        break;
    case HA_FOLLOW:
        a->cfg.postgres.want_upstream(a->cfg.postgres.ctx, &plan->upstream);
        memcpy(a->upstream, plan->upstream.name, sizeof(a->upstream));
        break;
    case HA_REWIND:
        order.kind = PG_ORDER_REWIND;
        trace_event(a->cfg.trace, "data.rewind", "\"from\":\"%s\"", plan->upstream.name);
        agent_order(a, &order);
        break;
    case HA_CLONE:
        order.kind = PG_ORDER_CLONE;
        order.may_replace = plan->may_replace;
        order.from_leader = a->reinit_asked && a->reinit_from_leader;
        trace_event(a->cfg.trace, "data.clone", "\"from\":\"%s\",\"replace\":%s", plan->upstream.name,
                    plan->may_replace ? "true" : "false");
        agent_order(a, &order);
        break;
    case HA_CHECK_DIVERGENCE:
        order.kind = PG_ORDER_CHECK_DIVERGENCE;
        if (agent_order(a, &order) == 0)
            a->check_epoch = v->epoch;
        break;
    case HA_CHECK_LOSSLESS: {
        const struct ha_peer *p = ha_view_peer(v, plan->upstream.name);

        assert(p != NULL);
        order.kind = PG_ORDER_CHECK_LOSSLESS;
        order.lsn = p->replayed_lsn;
        order.lsn_end = p->received_lsn > p->replayed_lsn ? p->received_lsn : p->replayed_lsn;
        order.timeline = p->timeline;
        if (agent_order(a, &order) != 0)
            break; /* S20: the answer that is still to come is about the standby that was named before */
        memcpy(a->lossless_for, p->name, sizeof(a->lossless_for));
        a->lossless_lsn = order.lsn_end;
        break;
    }
    case HA_RESTART:
        agent_restart_order(a, v, &order);
        break;
    case HA_INSPECT:
        order.kind = PG_ORDER_LOOK;
        agent_order(a, &order);
        break;
    case HA_EXIT:
        if (!a->exited) {
            a->exited = true;
            dcs_lease_drop(a->cfg.dcs);
            a->cfg.exit(a->cfg.ctx, 0, plan->reason);
        }
        break;
    }
}

static void agent_hold(struct agent *a, const struct ha_view *v)
{
    struct guard_facts page;
    uint64_t until_ms;

    a->cfg.guard.facts(a->cfg.guard.ctx, &page);
    assert(page.epoch == v->epoch);
    assert(!page.released);
    until_ms = page.armed ? page.until_ms : 0;
    if (page.unenforced == v->epoch) { /* decisions.md, Pause: nobody enforces the deadline */
        a->guarded = false;
    } else if (page.armed || ha_view_writable(v)) {
        a->guarded = true; /* also a server that was adopted: the next renewal arms */
    }
    dcs_lease_hold(a->cfg.dcs, v->epoch, a->dynconf.ttl_ms, until_ms);
}

/* Nothing is open here, and the guard's page speaks of a server that was. Times that have passed would kill what is
 * started next: without a majority the holder serves reads. */
static bool guard_unneeded(const struct agent *a, const struct ha_view *v, const struct ha_plan *plan)
{
    if (ha_view_writable(v) || v->pg->data == PG_DATA_UNKNOWN || v->pg->order == PG_ORDER_LOOK)
        return false;
    if (plan->also & HA_HOLD)
        return a->guarded && !v->leased;
    return a->guarded || v->page_unenforced != 0;
}

static void agent_carry_out(struct agent *a, const struct ha_view *v, const struct ha_plan *plan)
{
    if (plan->also & HA_FATAL) {
        if (!a->exited) {
            a->exited = true;
            a->cfg.exit(a->cfg.ctx, 1, plan->reason);
        }
        return;
    }
    if (plan->also & HA_HOLD)
        agent_hold(a, v);
    if (plan->also & HA_DROP)
        dcs_lease_drop(a->cfg.dcs);
    if (guard_unneeded(a, v, plan)) {
        a->guarded = false;
        a->cfg.guard.disarm(a->cfg.guard.ctx);
    }
    if (plan->also & HA_RELEASE)
        agent_release(a, v, plan);
    if (plan->also & HA_TAKE_LOCK)
        agent_take_lock(a, v, plan);
    if (plan->also & HA_STORE_CONFIG)
        agent_store_config(a, v, plan->bootstrap);
    if ((plan->also & HA_SET_SYSTEM_ID) && v->pg->system_id != 0) {
        struct command c = {.type = COMMAND_SYSTEM_ID};

        c.system_id.system_id = v->pg->system_id;
        agent_propose(a, PROPOSAL_SYSTEM_ID, &c);
    }
    if (plan->also & HA_CLEAR_REQUEST)
        agent_clear_request(a, plan);
    if (plan->also & HA_ABANDON)
        agent_mark(a, v, COMMAND_ABANDONED);
    if (plan->also & HA_UNENFORCE)
        agent_mark(a, v, COMMAND_UNENFORCED);
    if (plan->also & HA_ENFORCE) {
        /* Armed before it is said: whoever reads it may seal, even if this process stops right here. */
        agent_arm(a, v->until_ms);
        agent_mark(a, v, COMMAND_ENFORCED);
    }
    agent_carry_out_role(a, v, plan);
}

/* ---- run ---- */

static void agent_publish(struct agent *a, bool hurry)
{
    const struct member_status before = a->status; /* what it points to is gone then, and is not compared */
    bool moved = agent_make_status(a), now = member_status_differs(&before, &a->status);

    if (now)
        a->news_ms = a->view.now_ms;
    /* Positions after a crash of the primary must be newer than it, and it may have noticed its crash after the
     * standbys did: each answer counts, also one that says the same as before. */
    now = now || (hurry && a->answer_ms != pg_position_ms(a->view.pg));
    a->answer_ms = pg_position_ms(a->view.pg);
    dcs_publish(a->cfg.dcs, &a->status, now || moved);
    if (now)
        a->cfg.notify(a->cfg.ctx);
}

/* It was said already since a start has failed. */
static bool agent_known(struct agent *a, const char *text)
{
    return a->start_failed_ms != 0 && !log_changed_of(a->start_told, START_TEXTS, agent_now(a), SAY_START_MS, text);
}

static void agent_say(struct agent *a, const struct ha_plan *plan)
{
    const char *problem = a->view.pg->problem[0] != 0 ? a->view.pg->problem : a->view.pg->failure;
    char text[REASON_LEN], shown[2 * REASON_LEN + 2];

    if (problem[0] == 0 && strcmp(plan->reason, a->reason) == 0)
        return; /* shown and logged */
    if (a->view.pg->order != PG_ORDER_NONE && strcmp(plan->reason, "in progress") == 0)
        snprintf(text, sizeof(text), "%s in progress", a->status.task[0] != 0 ? a->status.task : "task");
    else
        snprintf(text, sizeof(text), "%s", plan->reason);
    /* With what only the operator can mend; the port has logged that with more words. */
    if (problem == a->view.pg->failure && problem[0] != 0) /* the cause comes first, since the end may be cut off */
        snprintf(shown, sizeof(shown), "%s; %s", problem, text);
    else
        snprintf(shown, sizeof(shown), "%s%s%s", text, problem[0] != 0 ? "; " : "", problem);
    shown[REASON_LEN - 1] = 0;
    utf8_sanitize(shown, strlen(shown));
    if (strcmp(shown, a->reason) != 0) {
        memcpy(a->reason, shown, sizeof(a->reason));
        a->cfg.notify(a->cfg.ctx);
    }
    if (plan->also & HA_FATAL)
        return; /* whoever ends the process says it */
    if (log_changed(&a->reason_once, a->view.now_ms, 0, text))
        log_write(a->cfg.log, agent_known(a, text) ? LOG_LEVEL_DEBUG : LOG_LEVEL_INFO, "%s", text);
}

static bool agent_listens_elsewhere(const struct agent *a)
{
    const char *listen = a->config->postgresql.listen;

    return listen != NULL && strcmp(a->listen, listen) != 0;
}

/* A PostgreSQL that runs listens where it did: only a new one is found at a new address. */
static const char *agent_conn_address(struct agent *a)
{
    const struct config_postgresql *p = &a->config->postgresql;

    if (a->listen_pid == 0 || !agent_listens_elsewhere(a)) {
        snprintf(a->listen, sizeof(a->listen), "%s", p->listen != NULL ? p->listen : "");
        snprintf(a->conn_address, sizeof(a->conn_address), "%s", p->connect_address);
    }
    return a->conn_address;
}

static void agent_set_member(struct agent *a)
{
    const struct config *c = a->config;
    struct command m = {.type = COMMAND_MEMBER};
    const char *database = c->postgresql.database != NULL ? c->postgresql.database : "postgres";

    snprintf(m.member.name, sizeof(m.member.name), "%s", c->name);
    m.member.node_id = dcs_identity(a->cfg.dcs)->id;
    m.member.incarnation = dcs_identity(a->cfg.dcs)->incarnation;
    snprintf(m.member.raft_addr, sizeof(m.member.raft_addr), "%s", dcs_identity(a->cfg.dcs)->self_addr);
    snprintf(m.member.api_url, sizeof(m.member.api_url), "%s://%s/patroni",
             c->restapi.certfile != NULL ? "https" : "http",
             c->restapi.connect_address != NULL ? c->restapi.connect_address : c->restapi.listen);
    if (!c->witness)
        snprintf(m.member.conn_url, sizeof(m.member.conn_url), "postgres://%s/%s", agent_conn_address(a), database);
    if (c->postgresql.proxy_address != NULL)
        snprintf(m.member.proxy_url, sizeof(m.member.proxy_url), "postgres://%s/%s",
                 c->postgresql.proxy_address, database);
    snprintf(m.member.version, sizeof(m.member.version), "%s", PGQUORUM_VERSION);
    m.member.format_max = COMMAND_FORMAT;
    m.member.tags = c->tags.published == NULL ? NULL : json_dumps(c->tags.published, JSON_COMPACT | JSON_SORT_KEYS);
    dcs_set_member(a->cfg.dcs, &m);
    free(m.member.tags);
}

static void agent_follow_server(struct agent *a)
{
    int pid = a->view.pg->pid;

    if (pid == a->listen_pid)
        return;
    a->listen_pid = 0;
    if (agent_listens_elsewhere(a))
        agent_set_member(a);
    a->listen_pid = pid;
}

/* A long copy tells how far it is, each tenth. */
static void agent_say_progress(struct agent *a)
{
    const struct pg_facts *pg = a->view.pg;
    unsigned tenth = pg->progress_percent <= 100 ? pg->progress_percent / 10 : 0;

    if (pg->order != PG_ORDER_CLONE && pg->order != PG_ORDER_REWIND) {
        a->progress_tenth = 0;
        return;
    }
    if (tenth <= a->progress_tenth)
        return;
    a->progress_tenth = tenth;
    log_info(a->cfg.log, "%s: %u %%, %" PRIu64 " of %" PRIu64 " kB", a->status.task, tenth * 10,
             pg->progress_bytes / 1024, pg->progress_total / 1024);
}

/* A look that failed, or found what cannot be used, is repeated: its cause may go away. So may data for which
 * the members do not take this node in. Where nothing was, a volume may be mounted late. And where PostgreSQL is down,
 * somebody else may start it (`pg_ctl restart`, a package's script): nothing would end it when the lock is another's, or
 * give it the lock in pause; not right after it went down, when a new primary needs the machine. */
static void agent_look_again(struct agent *a, uint64_t now_ms)
{
    struct pg_order look = {.kind = PG_ORDER_LOOK};
    const struct pg_facts *pg = a->view.pg;
    bool joining = a->view.node_id == 0 && pg->data == PG_DATA_USED;
    bool unclear = pg->data == PG_DATA_UNKNOWN || pg->data == PG_DATA_UNREADABLE || pg->data == PG_DATA_EMPTY;
    bool down = pg->data == PG_DATA_USED && pg->run == PG_RUN_NONE && !a->view.lock_ours &&
                now_ms >= a->ran_ms + LOOK_EVERY_MS;

    if (pg->run == PG_RUN_UP || pg->run == PG_RUN_STOPPING)
        a->ran_ms = now_ms;
    if ((!unclear && !joining && !down) || pg->order != PG_ORDER_NONE ||
        a->stopping || now_ms < a->looked_ms + LOOK_EVERY_MS)
        return;
    a->looked_ms = now_ms;
    (void)a->cfg.postgres.order(a->cfg.postgres.ctx, &look);
}

/* The holder's PostgreSQL has crashed and tells the end of its WAL: PostgreSQL here may lack it. */
static void agent_run_rest(struct agent *a)
{
    const struct ha_view *v = &a->view;
    const struct ha_peer *holder = ha_view_peer(v, v->holder);
    struct dcs_peer list[MEMBERS_MAX];
    unsigned n;

    if (!v->ready || v->phase != LOCK_HELD || v->lock_ours || holder == NULL || holder->running)
        return;
    n = dcs_peers(a->cfg.dcs, list, MEMBERS_MAX);
    for (unsigned i = 0; i < n; i++) {
        const struct member_status *s = list[i].status;

        if (s != NULL && s->rest.len > 0 && s->epoch == v->epoch && strcmp(s->name, v->holder) == 0)
            a->cfg.postgres.add_wal(a->cfg.postgres.ctx, &s->rest);
    }
}

/* A scheduled restart is over after its first attempt, whatever comes of it. Never in pause. */
static void agent_run_scheduled(struct agent *a)
{
    uint64_t wall_us = a->cfg.clock->wall_us(a->cfg.clock->ctx), left_ms;
    const char *outcome = NULL;
    int rv;

    if (a->scheduled.at_us == 0)
        return;
    switch (restart_moment(&a->scheduled, &a->status, wall_us, a->dynconf.loop_wait_ms)) {
    case RESTART_EARLY:
        left_ms = (a->scheduled.at_us - wall_us) / 1000 + 1;
        if (a->wake_ms > a->view.now_ms + left_ms)
            a->wake_ms = a->view.now_ms + left_ms;
        return;
    case RESTART_STALE:
        outcome = "dropped: its time is over, or PostgreSQL was started anew since it was asked for";
        break;
    case RESTART_DUE:
        if (a->dynconf.pause)
            return; /* until it is stale */
        if (!restart_fits(&a->scheduled, &a->status)) {
            outcome = "not carried out: its conditions are not satisfied";
            break;
        }
        rv = agent_restart(a, a->scheduled.timeout_ms, NULL, NULL);
        if (rv == ERR_BUSY)
            return; /* once the running task is done */
        outcome = rv == 0 ? "begins" : "not carried out: PostgreSQL is not running";
        break;
    }
    log_info(a->cfg.log, "scheduled restart of PostgreSQL: %s", outcome);
    agent_unschedule_restart(a);
}

/* A standby that replays nothing any more would show as streaming, and could not be promoted. One that would follow somebody
 * else if it were started anew does so in pause, too. */
static void agent_mind_standby(struct agent *a)
{
    const struct ha_view *v = &a->view;
    bool limits_short = v->pg->limits_short && !a->dynconf.pause;

    if (!v->ready || (!limits_short && !v->pg->recovery_stale) || a->restart_asked || v->stopping ||
        v->pg->run != PG_RUN_UP || !v->pg->recovery || v->pg->order != PG_ORDER_NONE)
        return;
    a->restart_asked = true;
    a->dirty = true;
    if (limits_short)
        log_warning(a->cfg.log, "restarting PostgreSQL: the primary's max_connections or the like was raised above this "
                                "standby's, which has stopped replaying WAL until then");
    else
        log_info(a->cfg.log, "restarting PostgreSQL: whom it follows, or restore_command, has changed, and this version "
                             "takes that up at its start only");
}

/* What is waited for comes within milliseconds of some news, or perhaps in hours: a standby that is cut off is not to be
 * asked fifty times a second for so long. The pause grows with the wait, which it thus lengthens by a half at most. */
static void agent_hurry(struct agent *a, uint64_t now_ms)
{
    uint64_t pause_ms = a->refresh_ms > a->news_ms ? (a->refresh_ms - a->news_ms) / 2 : 0;

    pause_ms = pause_ms < HURRY_MS ? HURRY_MS : pause_ms > HURRY_LONGEST_MS ? HURRY_LONGEST_MS : pause_ms;
    if (now_ms >= a->refresh_ms + pause_ms) {
        a->refresh_ms = now_ms;
        a->cfg.postgres.refresh(a->cfg.postgres.ctx);
    }
    if (a->wake_ms > a->refresh_ms + pause_ms)
        a->wake_ms = a->refresh_ms + pause_ms;
}

void agent_run(struct agent *a)
{
    uint64_t now_ms = agent_now(a);
    bool hurry;

    if (a->exited || (!a->dirty && now_ms < a->wake_ms))
        return;
    a->dirty = false;
    agent_load_dynconf(a);
    agent_gather(a, &a->view);
    agent_follow_server(a);
    agent_load_founding(a);
    ha_decide(&a->view, &a->plan);
    agent_mind_standby(a);
    agent_run_slots(a);
    agent_confirm_dynconf(a); /* after the slots, on which hot_standby_feedback depends */
    hurry = (a->plan.also & HA_HURRY) != 0;
    dcs_want_every_status(a->cfg.dcs, hurry);
    agent_publish(a, hurry);
    agent_say(a, &a->plan);
    agent_run_origins(a);
    agent_carry_out(a, &a->view, &a->plan);
    /* Only a primary is judged by its storage, and an idle standby writes nothing. */
    a->cfg.postgres.want_storage_probe(a->cfg.postgres.ctx, agent_holds(a));
    agent_want_files(a);
    agent_look_again(a, now_ms);
    agent_say_progress(a);
    agent_run_rest(a);
    if (agent_holds(a)) {
        agent_run_primary(a, &a->view);
        agent_run_ttl(a, &a->view);
    }
    if (a->switching && a->view.pg->run == PG_RUN_UP)
        a->switching = a->view.pg->order != PG_ORDER_NONE;
    agent_run_callbacks(a);
    agent_run_watchdog(a);
    a->wake_ms = a->plan.wake_ms;
    agent_run_scheduled(a);
    agent_run_sync(a, &a->view, &a->plan);
    if (hurry)
        agent_hurry(a, now_ms);
    for (unsigned i = 0; i < PROPOSALS; i++) {
        if (!a->pending[i].out && a->pending[i].retry_ms > now_ms && a->pending[i].retry_ms < a->wake_ms)
            a->wake_ms = a->pending[i].retry_ms;
    }
    if (a->wake_ms <= now_ms)
        a->wake_ms = now_ms + 1;
}

uint64_t agent_due_ms(const struct agent *a)
{
    if (a->exited)
        return UINT64_MAX;
    return a->dirty ? 0 : a->wake_ms;
}

/* ---- events ---- */

void agent_dcs_changed(struct agent *a, unsigned what)
{
    if (what & (STATE_LOCK | STATE_CONFIG | STATE_MEMBERS | STATE_REQUEST | STATE_HISTORY | STATE_SYNC |
                STATE_CLUSTER | STATE_SLOTS | DCS_PEERS))
        a->cfg.notify(a->cfg.ctx);
    if (what & STATE_SLOTS)
        agent_say_generations(a);
    if (what != DCS_POSITIONS)
        a->news_ms = agent_now(a);
    agent_touch(a);
}

void agent_leased(struct agent *a, uint64_t epoch, uint64_t until_ms)
{
    assert(epoch == dcs_lease_holding(a->cfg.dcs));
    if (!a->guarded)
        return;
    agent_arm(a, until_ms);
    if (ha_view_writable(&a->view))
        (void)agent_feed(a, until_ms);
}

void agent_pg_changed(struct agent *a)
{
    agent_touch(a);
}

static void agent_started(struct agent *a, enum pg_role role)
{
    agent_callback_started(a, role);
    a->start_failed_ms = 0;
    memset(a->start_told, 0, sizeof(a->start_told));
    a->start_deadline_ms = 0;
    a->lossless = PG_FOUND_NOTHING;
    a->switching = false;
    a->streaming_ms = agent_now(a);
}

static void agent_end_restart(struct agent *a, int err, const char *words)
{
    void (*cb)(void *ctx, int err, const char *words) = a->restart_cb;

    a->restart_asked = false;
    a->restart_cb = NULL;
    if (cb != NULL)
        cb(a->restart_ctx, err, words);
}

/* The data here has no WAL that the present holder lacks; what an earlier agent knew of it does not count any more. */
static void agent_compared(struct agent *a)
{
    a->uncompared = false;
    a->origin_known = true;
}

static void agent_done_ok(struct agent *a, const struct pg_result *r)
{
    switch (r->kind) {
    case PG_ORDER_START_PRIMARY:
        a->was_demoted = false;
        trace_event(a->cfg.trace, "pg.open", "\"how\":\"start\"");
        agent_started(a, ROLE_PRIMARY);
        if (a->restart_asked) /* of one that was down */
            agent_end_restart(a, 0, "restarted successfully");
        break;
    case PG_ORDER_START_STANDBY:
        a->was_demoted = false;
        if (!pg_found_diverged(a->divergence))
            a->divergence = PG_FOUND_NOTHING;
        agent_started(a, agent_standby_role(a));
        if (a->restart_asked) /* of one that was down */
            agent_end_restart(a, 0, "restarted successfully");
        break;
    case PG_ORDER_PROMOTE:
        if (a->restart_asked) /* that of a standby */
            agent_end_restart(a, ERR_CANCELED, "it is the primary now");
        a->was_demoted = false;
        a->start_failed_ms = 0;
        a->checkpoint_pending = true;
        agent_want_checkpoint(a, agent_now(a));
        trace_event(a->cfg.trace, "promote.end", "\"ok\":true");
        trace_event(a->cfg.trace, "pg.open", "\"how\":\"promote\"");
        agent_callback(a, "on_role_change", ROLE_PRIMARY);
        break;
    case PG_ORDER_STOP:
        a->stopped_lsn = r->lsn;
        a->stopped_timeline = r->timeline;
        trace_event(a->cfg.trace, "pg.close", "\"lsn\":%" PRIu64, r->lsn);
        if (a->was_demoted)
            trace_event(a->cfg.trace, "demote.end", "\"timeline\":%" PRIu32, r->timeline);
        agent_callback_stopped(a);
        break;
    case PG_ORDER_POST_BOOTSTRAP:
        a->post_bootstrap_done = true;
        break;
    case PG_ORDER_CLONE:
        a->clone_failed_ms = 0;
        a->reinit_asked = a->reinit_from_leader = false;
        a->copied = true;
        a->divergence = PG_FOUND_SAME;
        agent_compared(a);
        a->rewind_failed_ms = 0;
        a->was_demoted = false;
        break;
    case PG_ORDER_REWIND:
        a->divergence = PG_FOUND_SAME;
        agent_compared(a);
        break;
    case PG_ORDER_CHECK_DIVERGENCE:
        if (a->check_epoch != a->lock_epoch)
            break; /* the answer is about an earlier primary */
        a->divergence = r->finding;
        a->compared_ms = agent_now(a);
        if (r->wal_gone && a->wal_gone_lsn == 0)
            log_warning(a->cfg.log,
                        "the primary has removed WAL that this standby needs, behind %" PRIX32 "/%" PRIX32
                        ": unless restore_command brings it, run `pgquorum reinit` for this member",
                        (uint32_t)(r->lsn >> 32), (uint32_t)r->lsn);
        a->wal_gone_lsn = r->wal_gone ? r->lsn : 0;
        if (r->finding == PG_FOUND_SAME)
            agent_compared(a);
        if (r->finding == PG_FOUND_NOTHING)
            a->order_failed_ms = agent_now(a);
        break;
    case PG_ORDER_CHECK_LOSSLESS:
        a->lossless = r->finding == PG_FOUND_NOTHING ? PG_FOUND_MORE : r->finding;
        member_status_set_rest(&a->status, &r->rest);
        a->rest_ms = agent_now(a);
        break;
    case PG_ORDER_RESTART:
        agent_callback(a, "on_restart", a->callback_role);
        agent_end_restart(a, 0, "restarted successfully");
        break;
    case PG_ORDER_LOOK:
        a->inspected_ms = agent_now(a);
        break;
    case PG_ORDER_INITDB:
    case PG_ORDER_NONE:
        break;
    }
}

static void agent_done_failed(struct agent *a, const struct pg_result *r)
{
    uint64_t now_ms = agent_now(a);

    switch (r->kind) {
    case PG_ORDER_START_PRIMARY:
    case PG_ORDER_START_STANDBY:
        a->start_failed_ms = now_ms;
        if (r->kind == PG_ORDER_START_PRIMARY)
            a->switching = false; /* L6: also after a switchover that was given up, others may take over now */
        if (a->restart_asked && a->dynconf.pause)
            agent_end_restart(a, r->err, r->errmsg);
        break;
    case PG_ORDER_POST_BOOTSTRAP:
        if (a->restart_asked)
            agent_end_restart(a, r->err, "post_bootstrap has failed");
        a->order_failed_ms = now_ms;
        break;
    case PG_ORDER_PROMOTE:
        trace_event(a->cfg.trace, "promote.end", "\"ok\":false");
        a->promote_failed_ms = now_ms;
        if (!r->number_used && !r->may_open)
            a->unused_epoch = a->pending_epoch;
        if (r->may_open) {
            a->maybe_promoting = true;
            log_warning(a->cfg.log, "the promotion did not end in time: stopping PostgreSQL, it might "
                                    "still open");
            agent_fence(a);
        }
        break;
    case PG_ORDER_CLONE:
        a->clone_failed_ms = now_ms;
        snprintf(a->clone_words, sizeof(a->clone_words), "%.159s", r->errmsg);
        for (char *at = strchr(a->clone_words, '\n'); at != NULL; at = strchr(at, '\n'))
            *at = ' ';
        break;
    case PG_ORDER_REWIND:
        if (r->err != ERR_CONN && r->err != ERR_CANCELED && r->err != ERR_BUSY)
            a->rewind_failed_ms = now_ms;
        else
            a->order_failed_ms = now_ms;
        break;
    case PG_ORDER_CHECK_LOSSLESS:
        a->lossless = PG_FOUND_MORE; /* not proven: the local restart is the safe way */
        break;
    case PG_ORDER_RESTART:
        if (r->err == ERR_TIMEOUT && a->restarts_primary) /* it may still be on its way up, but not for longer than this */
            a->start_deadline_ms = now_ms + (a->restart_timeout_ms != 0 ? 0 : a->dynconf.primary_start_timeout_ms);
        agent_end_restart(a, r->err, r->errmsg);
        break;
    default:
        a->order_failed_ms = now_ms;
        break;
    }
}

void agent_pg_done(struct agent *a, const struct pg_result *r)
{
    const char *text = r->errmsg[0] != 0 ? r->errmsg : err_text(r->err);

    if (r->err == 0) {
        log_debug(a->cfg.log, "order %d done", (int)r->kind);
        agent_done_ok(a, r);
    } else {
        if (r->err != ERR_CANCELED)
            log_write(a->cfg.log, agent_known(a, text) ? LOG_LEVEL_DEBUG : LOG_LEVEL_ERROR, "%s", text);
        agent_done_failed(a, r);
    }
    agent_touch(a);
}

void agent_stop(struct agent *a)
{
    const struct pg_facts *pg = a->view.pg;
    bool rewinding;

    if (a->stopping)
        return;
    a->stopping = true;
    a->stopping_since_ms = a->stop_asked_ms = agent_now(a);
    /* Half a rewind would leave data that cannot be used; the end of a whole one is waited for. */
    rewinding = pg != NULL && pg->order == PG_ORDER_REWIND && pg->progress_percent <= 100;
    if (pg != NULL && pg->order != PG_ORDER_NONE && pg->order != PG_ORDER_STOP && pg->order != PG_ORDER_LOOK && !rewinding)
        a->cfg.postgres.cancel(a->cfg.postgres.ctx);
    agent_touch(a);
}

void agent_reload(struct agent *a, const struct config *config)
{
    a->config = config;
    a->slots.told_version = 0; /* tags may have changed */
    agent_set_member(a);
    agent_use_settings(a);
    agent_touch(a);
}

/* In pause nobody else starts what is down: this is how an operator does. A backup that is to recover to some point is
 * started by hand, or after the pause: here it would become a standby. */
static bool may_start_paused(const struct agent *a)
{
    const struct ha_view *v = &a->view;

    return a->dynconf.pause && v->pg->run == PG_RUN_NONE && v->pg->data == PG_DATA_USED && !v->pg->recovery_signal;
}

/* The server stays as it is: a restart waits for their end. */
static bool order_passes(enum pg_order_kind kind)
{
    return kind == PG_ORDER_NONE || kind == PG_ORDER_POST_BOOTSTRAP || kind == PG_ORDER_CHECK_DIVERGENCE;
}

int agent_restart(struct agent *a, uint32_t timeout_ms, void (*cb)(void *ctx, int err, const char *words), void *ctx)
{
    if (a->restart_asked || a->view.pg == NULL || !order_passes(a->view.pg->order))
        return ERR_BUSY;
    if (a->view.pg->run != PG_RUN_UP && !may_start_paused(a))
        return ERR_INVALID;
    if (ha_view_writable(&a->view) && !(agent_holds(a) && a->view.leased))
        return ERR_REJECTED; /* in pause: it would have to open again without a lease */
    a->restart_asked = true;
    a->restart_timeout_ms = timeout_ms;
    a->restart_cb = cb;
    a->restart_ctx = ctx;
    agent_touch(a);
    return 0;
}

int agent_schedule_restart(struct agent *a, const struct restart_order *order, const char *shown)
{
    assert(order->at_us != 0);
    if (a->scheduled.at_us != 0)
        return ERR_EXISTS;
    a->status.scheduled_restart = strdup(shown);
    if (a->status.scheduled_restart == NULL)
        return ERR_NOMEM;
    a->scheduled = *order;
    dcs_publish(a->cfg.dcs, &a->status, true); /* whoever looks at once finds it */
    log_info(a->cfg.log, "a restart of PostgreSQL is scheduled: %s", shown);
    agent_touch(a);
    return 0;
}

bool agent_unschedule_restart(struct agent *a)
{
    if (a->scheduled.at_us == 0)
        return false;
    a->scheduled.at_us = 0;
    free(a->status.scheduled_restart);
    a->status.scheduled_restart = NULL;
    dcs_publish(a->cfg.dcs, &a->status, true);
    agent_touch(a);
    return true;
}

int agent_reinitialize(struct agent *a, bool force, bool from_leader, char *errmsg)
{
    const struct state *s = dcs_state(a->cfg.dcs);

    if (a->config->witness) {
        errmsg_set(errmsg, "I am a witness: there is no PostgreSQL here to reinitialize");
        return ERR_INVALID;
    }
    if (s->lock.phase == LOCK_FREE) {
        errmsg_set(errmsg, "Cluster has no leader, can not reinitialize");
        return ERR_INVALID;
    }
    if (strcmp(s->lock.holder, a->config->name) == 0) {
        errmsg_set(errmsg, "I am the leader, can not reinitialize");
        return ERR_INVALID;
    }
    if (a->view.pg != NULL && a->view.pg->order != PG_ORDER_NONE) {
        if (!force) {
            errmsg_set(errmsg, "%s already in progress", a->status.task);
            return ERR_BUSY;
        }
        a->cfg.postgres.cancel(a->cfg.postgres.ctx);
    }
    a->reinit_asked = true;
    a->reinit_from_leader = from_leader;
    agent_touch(a);
    return 0;
}

/* ---- life ---- */

int agent_new(const struct agent_config *cfg, struct agent **ret)
{
    struct agent *a = calloc(1, sizeof(*a));
    struct pg_order look = {.kind = PG_ORDER_LOOK};
    struct guard_facts page;
    int rv;

    if (a == NULL)
        return ERR_NOMEM;
    a->cfg = *cfg;
    a->config = cfg->config;
    a->dirty = true;
    a->joined_at_start = dcs_identity(cfg->dcs)->joined;
    /* Times that an earlier agent left must be taken back once PostgreSQL is known not to be open: the
     * guard would kill whatever is started here later. */
    cfg->guard.facts(cfg->guard.ctx, &page);
    a->guarded = a->maybe_promoting = page.armed;
    for (unsigned i = 0; i < PROPOSALS; i++)
        a->pending[i] = (struct agent_pending){.agent = a, .kind = (enum agent_proposal)i};
    member_status_init(&a->status);
    member_status_init(&a->slots.primary);
    rv = dynconf_init(&a->dynconf);
    if (rv != 0) {
        free(a);
        return rv;
    }
    a->dynconf_version = 1; /* no version of a configuration: the first load takes effect */
    agent_load_dynconf(a);
    agent_set_member(a);
    agent_use_settings(a);
    rv = a->cfg.postgres.order(a->cfg.postgres.ctx, &look);
    if (rv != 0) {
        agent_free(a);
        return rv;
    }
    *ret = a;
    return 0;
}

void agent_free(struct agent *a)
{
    if (a == NULL)
        return;
    member_status_close(&a->status);
    member_status_close(&a->slots.primary);
    dynconf_close(&a->dynconf);
    free(a->known_members);
    free(a);
}

void agent_let_go(struct agent *a, const char *name, uint64_t for_ms)
{
    snprintf(a->sync.let_go, sizeof(a->sync.let_go), "%s", name);
    a->sync.let_go_ms = agent_now(a) + for_ms;
    agent_touch(a);
}
