#include "agent_private.h"
#include "agent/sync/counted.h"
#include "gather.h"
#include "pgquorum/agent/policy/stop_senders.h"
#include "safe_defaults.h"

#include <assert.h>
#include <stdlib.h>

/* Sequencing: an event marks the agent dirty; agent_run gathers a view, decides, logs a changed reason
 * and carries the plan out. What comes of it is a fact in a later view. Nothing here waits. */

enum {
    HURRY_MS = 20,          /* positions are asked for so often while a decision needs them, ... */
    HURRY_LONGEST_MS = 1000, /* ... and in the end so often, when that goes on and nothing happens */
    HURRY_PEER_MS = 4,
};

/* Every member hears every answer. In a large cluster only those on whom the change depends keep the full rate. */
static uint64_t hurry_shortest_ms(const struct ha_view *v)
{
    uint64_t shared_ms = (uint64_t)HURRY_PEER_MS * v->peers_nr;
    bool awaited = v->lock.ours || strcmp(v->request.candidate, v->name) == 0;

    return awaited || shared_ms < HURRY_MS ? HURRY_MS : shared_ms;
}

/* What is waited for comes within milliseconds of some news, or perhaps in hours: a standby that is cut off is not to be
 * asked fifty times a second for so long. The pause grows with the wait, which it thus lengthens by a half at most. */
static void agent_hurry(struct agent *a, uint64_t now_ms)
{
    uint64_t pause_ms = a->refresh_ms > a->news_ms ? (a->refresh_ms - a->news_ms) / 2 : 0;
    uint64_t shortest_ms = hurry_shortest_ms(&a->view);

    pause_ms = pause_ms < shortest_ms ? shortest_ms : pause_ms > HURRY_LONGEST_MS ? HURRY_LONGEST_MS : pause_ms;
    if (now_ms >= a->refresh_ms + pause_ms) {
        a->refresh_ms = now_ms;
        a->cfg.postgres.refresh(a->cfg.postgres.ctx);
    }
    agent_wake_at(a, a->refresh_ms + pause_ms);
}

static bool wants_last_wal(const struct ha_view *v)
{
    return v->handover.phase == HANDOVER_WAITING ||
           (v->lock.converting && v->lock.ours && v->pg->data == PG_DATA_USED && ha_view_stop_lsn(v) != 0);
}

static bool wants_unlogged(const struct agent *a)
{
    bool outdated = a->status.pending_restart || a->status.host.state == HOST_OUTDATED;
    bool may_restart = outdated && restart_keeps_unlogged(agent_procedure(a));

    return agent_holds(a) && (may_restart || a->status.damage.state != DAMAGE_NONE); /* a scrub may replace it */
}

void agent_run(struct agent *a)
{
    uint64_t now_ms = agent_now(a);
    bool hurry, slots_turn;

    if (a->executed.exited || (!a->dirty && now_ms < a->wake_ms))
        return;
    a->dirty = false;
    agent_load_dynconf(a);
    agent_load_automatic_slots(a);
    dcs_follow_ttl(a->cfg.dcs, a->dynconf.ttl_ms);
    agent_gather(a, &a->view);
    agent_observe(a, &a->view);
    if (a->view.pg->run != PG_RUN_NONE || a->view.last.start_failed_ms != 0)
        a->requests.start_asked = a->view.asked.start = false;
    if (a->sync.reinit_cancellation != NULL)
        agent_end_reinitialize(a, a->sync.reinit_cancellation);
    else if (!a->view.asked.reinit) /* S50 */
        agent_end_reinitialize(a, "this member has taken the leader lock, or the cluster was upgraded");
    if (transition_sets_aside(&a->view.transition, a->view.name)) {
        agent_end_reinitialize(a, "a restore or upgrade needs the data directory");
        agent_end_restart(a, ERR_CANCELED, "a restore or upgrade needs the data directory");
    }
    agent_follow_server(a);
    agent_load_founding(a);
    agent_run_vip(a);
    ha_decide(&a->view, &a->plan);
    slots_turn = agent_run_slots(a);
    agent_confirm_dynconf(a); /* after the slots, on which hot_standby_feedback depends */
    hurry = agent_run_slots_handover(a) || (a->plan.also & HA_HURRY) != 0 || agent_procedure(a) != NULL;
    dcs_want_every_status(a->cfg.dcs, hurry);
    agent_publish_tail(a, NULL);
    agent_publish(a, hurry);
    agent_run_procedure(a);
    agent_run_restart(a, restart_decide(&a->view, &a->requests.scheduled, &a->status, slots_turn, &a->plan));
    agent_say(a, &a->plan);
    agent_run_origins(a);
    if (a->view.raft.recalled && a->view.salvage.provenance.recall_ended)
        dcs_data_checked(a->cfg.dcs);
    a->cfg.postgres.want_archive_use(a->cfg.postgres.ctx, a->memory.archive.wants);
    agent_carry_out(a, &a->view, &a->plan);
    /* Only a primary is judged by its storage, and an idle standby writes nothing. */
    a->cfg.postgres.want_storage_probe(a->cfg.postgres.ctx, agent_holds(a));
    a->cfg.postgres.want_last_wal(a->cfg.postgres.ctx, wants_last_wal(&a->view));
    a->cfg.postgres.want_unlogged(a->cfg.postgres.ctx, wants_unlogged(a));
    a->cfg.postgres.want_senders_ended(a->cfg.postgres.ctx, stop_senders_unneeded(&a->view));
    a->cfg.postgres.want_archiver_ended(a->cfg.postgres.ctx, stop_senders_have_delivered(&a->view));
    agent_want_files(a);
    agent_look_again(a, now_ms);
    agent_say_progress(a);
    agent_run_rest(a);
    if (agent_holds(a)) {
        agent_run_primary(a, &a->view);
        agent_run_ttl(a, &a->view);
        agent_run_safe_defaults(a, &a->view);
        agent_run_counted(a, &a->view);
        agent_run_site_alone(a, &a->view);
    }
    agent_run_callbacks(a);
    agent_run_watchdog(a);
    a->wake_ms = a->plan.wake_ms;
    agent_run_sync(a, &a->view, &a->plan);
    if (a->view.senders.stopping_ms != 0 && now_ms < a->view.senders.stopping_ms + SENDERS_GRACE_MS)
        agent_wake_at(a, a->view.senders.stopping_ms + SENDERS_GRACE_MS);
    if (hurry)
        agent_hurry(a, now_ms);
    agent_await_retries(a, now_ms);
    if (a->wake_ms <= now_ms)
        a->wake_ms = now_ms + 1;
}

uint64_t agent_due_ms(const struct agent *a)
{
    if (a->executed.exited)
        return UINT64_MAX;
    return a->dirty ? 0 : a->wake_ms;
}

/* ---- events ---- */

void agent_dcs_changed(struct agent *a, unsigned what)
{
    if (what & (STATE_LOCK | STATE_CONFIG | STATE_MEMBERS | STATE_REQUEST | STATE_HISTORY | STATE_SYNC |
                STATE_CLUSTER | STATE_SLOTS | STATE_PROCEDURES | DCS_PEERS | DCS_QUORUM))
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
    agent_vip_leased(a, epoch, until_ms);
    if (!guard_state_arms(&a->memory.guard))
        return;
    agent_arm(a, until_ms);
    if (ha_view_writable(&a->view))
        (void)agent_feed(a, until_ms);
}

void agent_pg_changed(struct agent *a)
{
    agent_touch(a);
}

void agent_reload(struct agent *a, const struct config *config)
{
    a->config = config;
    agent_slots_reload(a);
    agent_set_member(a);
    agent_use_settings(a);
    agent_touch(a);
}

/* ---- life ---- */

int agent_new(const struct agent_config *cfg, struct agent **ret)
{
    struct agent *a = calloc(1, sizeof(*a));
    struct pg_order look = {.kind = PG_ORDER_LOOK};
    struct guard_facts page;
    int rv;

    assert(PORT_FILLED(&cfg->postgres));
    assert(PORT_FILLED(cfg->clock) && PORT_FILLED(&cfg->guard) && PORT_FILLED(&cfg->watchdog));
    assert(cfg->vip.ctx == NULL || PORT_FILLED(&cfg->vip));
    if (a == NULL)
        return ERR_NOMEM;
    a->cfg = *cfg;
    a->config = cfg->config;
    a->dirty = true;
    a->requests.start_asked = cfg->starts_postgres;
    a->joined_at_start = dcs_identity(cfg->dcs)->joined;
    /* Times that an earlier agent left must be taken back once PostgreSQL is known not to be open: the
     * guard would kill whatever is started here later. */
    cfg->guard.facts(cfg->guard.ctx, &page);
    if (page.armed)
        a->memory.guard = (struct guard_state){.phase = GUARD_ENFORCING, .maybe_promoting = true};
    member_status_init(&a->status);
    a->status.agent_started_us = cfg->clock->wall_us(cfg->clock->ctx);
    member_status_init(&a->slots.primary);
    rv = dynconf_init(&a->dynconf);
    if (rv != 0) {
        free(a);
        return rv;
    }
    a->settings.version = 1; /* no version of a configuration: the first load takes effect */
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
    free(a->settings.known_members);
    free(a->settings.copy);
    json_decref(a->jobs.wanted.arguments);
    free(a);
}
