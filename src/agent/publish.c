/* Builds this member's status and member record from the agent's view, and publishes them. The other members base
 * elections and procedures on that status, so an important change is sent at once. This file also logs the reason for
 * the agent's current decision. */
#include "agent/callbacks.h"
#include "agent/procedures/runner.h"
#include "agent/slots/slots.h"
#include "agent/sync/synchronous.h"
#include "agent/vip/vip_agent.h"
#include "agent_private.h"
#include "pgquorum/agent/policy/auto_reinit.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/pause_end.h"
#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/base/traits.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/config.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/sites.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/status.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SAY_START_MS = 600000 }; /* a start that always fails in the same way is logged so often */

static enum pg_state status_state(const struct agent *a)
{
    const struct pg_facts *pg = a->view.pg;

    switch (pg->order) {
    case PG_ORDER_INITDB:
        return config_bootstrap_method(a->config) != NULL ? PG_CUSTOM_BOOTSTRAP : PG_INITDB;
    case PG_ORDER_CLONE:
        return PG_CREATING_REPLICA;
    case PG_ORDER_RESTART:
        return PG_RESTARTING;
    case PG_ORDER_STOP:
        return PG_STOPPING;
    default:
        break;
    }
    switch (pg->run) {
    case PG_RUN_STARTING:
        return PG_STARTING;
    case PG_RUN_UP:
        /* A standby without readers still confirms commits, and can take over. */
        return pg->shut_out && !pg->recovery ? PG_STARTING : PG_RUNNING;
    case PG_RUN_STOPPING:
        return PG_STOPPING;
    case PG_RUN_NONE:
        break;
    }
    if (a->memory.outcomes.start_failed_ms != 0)
        return PG_START_FAILED;
    return pg->crashed && !pg->shut_down ? PG_CRASHED : PG_STOPPED;
}

static enum pg_role status_role(const struct agent *a)
{
    const struct pg_facts *pg = a->view.pg;

    if (pg->data == PG_DATA_EMPTY || pg->data == PG_DATA_HALF || pg->data == PG_DATA_UNKNOWN)
        return ROLE_UNINITIALIZED;
    if (pg_role_known(pg))
        return pg->recovery ? agent_standby_role(a) : ROLE_PRIMARY;
    if (pg->standby_signal)
        return ROLE_REPLICA;
    return pg->run == PG_RUN_NONE ? ROLE_DEMOTED : ROLE_PRIMARY;
}

static const char *task_name(unsigned order)
{
    static const char *const names[] = {
        [PG_ORDER_NONE] = "",
        [PG_ORDER_LOOK] = "inspecting the data directory",
        [PG_ORDER_INITDB] = "bootstrap",
        [PG_ORDER_START_PRIMARY] = "starting primary",
        [PG_ORDER_START_STANDBY] = "starting as a secondary",
        [PG_ORDER_PROMOTE] = "promote",
        [PG_ORDER_STOP] = "stop",
        [PG_ORDER_RESTART] = "restart",
        [PG_ORDER_POST_BOOTSTRAP] = "post_bootstrap",
        [PG_ORDER_CLONE] = "bootstrap from leader",
        [PG_ORDER_REWIND] = "running pg_rewind",
        [PG_ORDER_CHECK_DIVERGENCE] = "comparing timelines",
        [PG_ORDER_CHECK_LOSSLESS] = "comparing WAL",
        [PG_ORDER_DETACH] = "stopping the WAL receiver",
        [PG_ORDER_CHECK_WAL] = "reading the WAL",
        [PG_ORDER_LEND] = "handing the data directory to a restore or upgrade",
        [PG_ORDER_SALVAGE] = "salvaging commits that the primary lacks, if any",
        [PG_ORDER_RESUME_REPLAY] = "resuming the WAL replay",
        [PG_ORDER_RECLAIM] = "taking over the data directory from a restore or upgrade",
    };

    return order < sizeof(names) / sizeof(names[0]) ? names[order] : "unknown task";
}

static void status_candidate(const struct ha_view *v, struct member_status *s)
{
    const struct pg_facts *pg = v->pg;
    struct ha_peer self;

    candidate_self(v, &self);
    s->can_lead = self.can_lead;
    s->obstacles = self.obstacles;
    s->lag_reference_lsn = self.lag_reference_lsn;
    s->origin = pg->origin;
    s->known_lsn = self.known_lsn;
    s->receive_speed = self.receive_speed;
    s->replay_speed = self.replay_speed;
    s->readable_lsn = self.damaged ? self.lsn : 0;
    s->maybe_short = self.maybe_short;
    s->damaged_us = v->own_wal.damage.found_us;
    s->damaged_lsn = v->own_wal.damage.lsn;
    memcpy(s->damaged_writer, v->own_wal.damage.writer, sizeof(s->damaged_writer));
    s->query_error[0] = 0;
    s->query_age_ms = 0;
    if (candidate_query_broken(v)) {
        snprintf(s->query_error, sizeof(s->query_error), "%s", pg->problem[0] != 0 ? pg->problem : "no answer");
        s->query_age_ms = pg->query_ms != 0 ? v->now_ms - pg->query_ms : 0;
    }
}

/* Facts for findings. No decision depends on them. */
static void status_measurements(const struct ha_view *v, struct member_status *s)
{
    const struct pg_facts *pg = v->pg;

    s->slot_wal_limit = pg->slot_wal_limit;
    s->last_archived = pg->last_archived;
    s->clients = pg->query_failing ? (struct client_figures){0} : pg->clients;
    s->task_idle_ms = pg->advanced_ms != 0 && v->now_ms > pg->advanced_ms ? v->now_ms - pg->advanced_ms : 0;
    memcpy(s->streaming_error, pg->streaming_error, sizeof(s->streaming_error));
    s->login_settings = pg->login_settings;
    s->keeps_old_data = pg_keeps_old_data(pg);
    s->cache_intake = pg->cache_intake;
    s->wal_end_lsn = pg->wal_end_lsn;
    s->wal_end_timeline = pg->wal_end_lsn != 0 ? pg->wal_end_timeline : 0;
}

static void status_links(struct agent *a, struct member_status *s)
{
    struct dcs_peer peers[MEMBERS_MAX];
    unsigned n = dcs_peers(a->cfg.dcs, peers, MEMBERS_MAX);

    s->clock = clock_judge(&a->jobs.clock, a->view.now_ms, a->view.wall_us, peers, n);
    s->unlinked[0] = 0;
    for (unsigned i = 0; i < n; i++) {
        const struct state_member *record = state_find_member_id(dcs_state(a->cfg.dcs), peers[i].info->id);

        if (record != NULL && !peers[i].info->connected)
            text_append_item(s->unlinked, sizeof(s->unlinked), ", ", record->name);
    }
}

/* Publishes what this host has and lacks. Where the catalog records no collation version, we compare with the last
 * leader's glibc instead. */
static void status_traits(const struct agent *a, struct member_status *s)
{
    const struct self_report *own = &a->shown.report;
    struct dcs_peer peers[MEMBERS_MAX];
    unsigned n = own->sorts_by_glibc && !own->lacks.collation ? dcs_peers(a->cfg.dcs, peers, MEMBERS_MAX) : 0;
    char text[REASON_LEN];

    s->traits = own->traits;
    s->lacks = own->lacks;
    s->agent_library_replaced = own->agent_library_replaced;
    s->host = a->shown.host;
    memcpy(s->cannot_serve, own->cannot_serve, sizeof(s->cannot_serve));
    for (unsigned i = 0; i < n; i++) {
        const struct member_status *other = peers[i].status;

        if (other != NULL && strcmp(other->name, a->view.lock.holder) == 0 &&
            trait_differs(TRAIT_GLIBC, &s->traits, &other->traits, other->name, text)) {
            s->lacks.collation = true;
            snprintf(s->cannot_serve, sizeof(s->cannot_serve), "it uses a collation of glibc, and %.200s", text);
        }
    }
}

/* An installed minor update counts as a changed parameter, until a server of another version runs. So does a replaced
 * library, unless a library does not load: the server might then not start again. */
static void status_pending_restart(const struct pg_facts *pg, const struct self_report *own, struct member_status *s)
{
    const char *running = s->traits.of[TRAIT_RUNNING], *installed = s->traits.of[TRAIT_INSTALLED];
    json_auto_t *reason = json_from_text(pg->pending_restart_reason);
    char now[TRAIT_LEN];
    bool update = pg->run == PG_RUN_UP && installed[0] != 0 && strcmp(running, installed) != 0 &&
                  strcmp(running, trait_version(pg->server_version, now)) == 0;
    bool library =
        pg->run == PG_RUN_UP && own->replaced_library[0] != 0 && own->postmaster == pg->pid && !own->lacks.library;

    if ((update || library) && reason == NULL)
        reason = json_object();
    if (update)
        json_add(reason, "server_version", json_pack("{s:s, s:s}", "old_value", running, "new_value", installed));
    else if (library) /* a minor update replaces libraries too */
        json_add(reason, "library", json_pack("{s:s, s:s}", "old_value", own->replaced_library, "new_value", "new"));
    s->pending_restart = pg->pending_restart || update || library;
    text_replace(&s->pending_restart_reason, json_dumps(reason, JSON_COMPACT | JSON_SORT_KEYS));
}

/* The plan names an upstream before PostgreSQL has moved there, and the move can fail. */
static void status_streams_from(const struct agent *a, struct member_status *s)
{
    const struct pg_facts *pg = a->view.pg;
    const struct pg_upstream *upstream = &a->plan.upstream;
    bool arrived =
        s->streaming && strcmp(pg->receiver_host, upstream->host) == 0 && pg->receiver_port == upstream->port;

    snprintf(s->streams_from, sizeof(s->streams_from), "%s", arrived ? upstream->name : "");
}

/* The rest of `s` must be filled, since a sender can have this member's name too. */
static void status_foreign_senders(struct agent *a, struct member_status *s)
{
    const struct ha_view *v = &a->view;
    struct dcs_peer links[MEMBERS_MAX];
    unsigned links_nr = dcs_peers(a->cfg.dcs, links, MEMBERS_MAX);
    struct named_member members[MEMBERS_MAX + 1] = {{v->name, s}};
    struct foreign_senders_input in = {
        .pg = v->pg, .self = v->name, .members = members, .members_nr = 1, .loop_wait_ms = v->dynconf->loop_wait_ms};

    EACH_OF(v->peers, v->peers_nr, peer) {
        const struct dcs_peer *link = FIRST_OF(links, links_nr, l, l->info->id == peer->id);
        const struct member_status *current = peer->fresh && link != NULL ? link->status : NULL;

        if (!peer->witness)
            members[in.members_nr++] = (struct named_member){peer->name, current};
    }
    foreign_senders_advance(&a->shown.foreign_senders, &in);
    text_replace(&s->foreign_senders, foreign_senders_text(&a->shown.foreign_senders));
}

/* A member cannot find by its own comparison that it has more than the others, so it takes that from their statuses. */
static void status_damage(const struct agent *a, struct member_status *s)
{
    s->damage = a->shown.damage;
    if (s->damage.completeness == DATA_INCOMPLETE)
        return;
    EACH_PEER(a->cfg.dcs, peer) {
        if (peer->status != NULL && peer->info->connected && same_text(peer->status->damage.disputes, s->name)) {
            s->damage.completeness = DATA_DISPUTED;
            memcpy(s->damage.lacks, peer->status->damage.lacks, sizeof(s->damage.lacks));
        }
    }
}

/* S190. Where the module holds their reports, subscriptions get the rows that a failover undoes once more. */
static void status_subscriptions(const struct agent *a, struct member_status *s)
{
    const struct pg_facts *pg = a->view.pg;
    bool held = pg->holds_consumers && a->dynconf.sync_mode != SYNC_OFF;
    bool at_risk = s->role == ROLE_PRIMARY && pg->subscriptions != NULL && !held;

    text_replace(&s->subscriptions, at_risk ? strdup(pg->subscriptions) : NULL);
}

/* Fills a->status. Returns true if the consumer of a slot has confirmed more, which the standbys must learn at once. */
static bool agent_make_status(struct agent *a)
{
    const struct ha_view *v = &a->view;
    const struct pg_facts *pg = v->pg;
    struct member_status *s = &a->status;
    bool moved;

    snprintf(s->name, sizeof(s->name), "%s", v->name);
    s->state = status_state(a);
    s->role = status_role(a);
    s->system_id = pg->system_id;
    s->timeline = pg->run == PG_RUN_UP ? pg->timeline : pg->control.valid ? pg_checkpoint_timeline(pg) : 0;
    s->flush_lsn = pg->run == PG_RUN_UP && !pg->recovery ? pg->flush_lsn : 0;
    s->received_lsn = pg->recovery ? pg->received_lsn : 0;
    s->replayed_lsn = pg->recovery ? pg->replayed_lsn : 0;
    s->streaming = pg->run == PG_RUN_UP && pg->recovery && pg->receiver_streaming;
    s->in_archive_recovery = pg->run == PG_RUN_UP && pg->recovery && pg->archive_recovery;
    s->replay_paused = pg->run == PG_RUN_UP && pg->recovery && pg->replay_paused;
    s->replay_delayed = s->role != ROLE_PRIMARY && pg->replay_delayed; /* also while it restarts */
    s->replay_resumed_us = v->last.replay_resumed_us;
    s->offers_wal = survivor_wal_is_offered(v);
    s->server_version = pg->server_version;
    s->postmaster_start_us = pg->run == PG_RUN_UP ? pg->postmaster_start_us : 0;
    s->pause = pause_lasts_here(v);
    status_damage(a, s);
    s->damaged_source_ms = v->last.source_damaged ? v->last.clone_failed_ms : 0;
    snprintf(s->damaged_source, NAME_LEN, "%s", s->damaged_source_ms != 0 ? v->last.clone_source : "");
    status_traits(a, s);
    status_pending_restart(pg, &a->shown.report, s);
    memcpy(s->local_commits, pg->local_commits, sizeof(s->local_commits));
    s->commits_checked = s->role == ROLE_PRIMARY && pg->commits_checked;
    s->holds_all = pg->holds_all;
    s->holds_consumers = pg->holds_consumers;
    s->resumes_stream = pg->resumes_stream;
    s->unlogged = pg->unlogged;
    s->still_open = pg->order == PG_ORDER_STOP && pg_is_open(pg) && !pg->shut_out;
    text_replace(&s->applications, pg->applications != NULL ? strdup(pg->applications) : NULL);
    status_subscriptions(a, s);
    memcpy(s->config_refused, pg->config_refused, sizeof(s->config_refused));
    memcpy(s->refused_setting, pg->refused_setting, sizeof(s->refused_setting));
    memcpy(s->config_fallback, pg->config_fallback, sizeof(s->config_fallback));
    s->checkpoint_pending = a->primary.checkpoint_pending;
    s->nofailover = v->config.nofailover;
    s->failover_priority = v->config.priority;
    s->nosync = a->config->tags.nosync || a->sync.asked_ms != 0 ||
                (v->fork_gate.phase != FORK_GATE_OPEN && s->state == PG_RUNNING && v->lock.phase == LOCK_HELD);
    s->sync_priority = a->config->tags.sync_priority;
    s->watchdog_failed = v->local.watchdog_failed;
    s->watchdog_required = !v->config.witness && config_watchdog_required(&a->config->watchdog);
    s->own_sync_names = s->role == ROLE_PRIMARY && a->dynconf.sync_mode == SYNC_OFF && pg->sync_names_set &&
                        a->view.cluster.destination[0] == 0;
    agent_sync_status(a, s);
    status_links(a, s);
    status_candidate(v, s);
    status_measurements(v, s);
    agent_procedure_status(a, s);
    s->hang_ms = v->hang.silent_ms;
    s->agent_shortage = pg->agent_shortage;
    s->lent = pg->lent && pg->run == PG_RUN_NONE && pg->order == PG_ORDER_NONE;
    if (!v->lock.converting || !pg->lent) /* pg_upgrade starts and stops the old server once more */
        s->stop_lsn = v->lock.converting ? ha_view_stop_lsn(v) : 0;
    s->raft_full = !v->raft.has_space;
    s->seen_epoch = v->lock.epoch;
    s->promised_lsn = v->lock.ours && a->grant.promised_epoch == v->lock.epoch ? a->grant.promised_lsn : 0;
    s->holder_lsn = a->memory.holder_lsn;
    s->seen_free = v->raft.ready && v->lock.phase == LOCK_FREE && v->lock.free_since_ms != 0 &&
                   (s->obstacles & OBSTACLE_BIT(OBSTACLE_DETACHING)) == 0 &&
                   (pg->run != PG_RUN_UP || pg_position_ms(pg) >= v->lock.free_since_ms);
    s->waited_out = eligibility_has_waited_out(v);
    s->epoch = v->lock.ours && v->lock.phase == LOCK_HELD ? v->lock.epoch : 0;
    /* An inspection reads the system ID last. The data counts as known only then, because admission to the cluster
     * depends on that ID. */
    s->data_known = pg->data != PG_DATA_UNKNOWN && pg->data != PG_DATA_UNREADABLE &&
                    (pg->data != PG_DATA_USED || pg->system_id != 0 || pg->order != PG_ORDER_LOOK);
    s->data_empty = pg->data == PG_DATA_EMPTY || pg->data == PG_DATA_HALF;
    s->data_standby = pg_role_known(pg) ? pg->recovery : pg->standby_signal;
    snprintf(s->upstream, sizeof(s->upstream), "%s", pg->run == PG_RUN_UP && pg->recovery ? a->executed.upstream : "");
    snprintf(s->task, sizeof(s->task), "%s", task_name(pg->order));
    s->archive = pg->archive;
    s->holds_received_wal = pg->holds_received_wal;
    s->needs_backup =
        auto_reinit_needed(v) || (s->data_empty && v->last.clone_failed_ms != 0 && pg->order != PG_ORDER_CLONE);
    s->asks_reinit = auto_reinit_asks(v) || repair_asks_turn(v, &a->plan);
    memcpy(s->reinit_granted, v->reinit.granted, sizeof(s->reinit_granted));
    s->reinit_us = pg->reinits.last_us;
    s->reinits_spent = auto_reinit_counted(v).count > v->dynconf->auto_reinit_per_day;
    s->reinits_dropped = a->requests.reinits_dropped;
    snprintf(s->reinit_dropped_because, REASON_LEN, "%s",
             agent_reinitialize_dropped(a) ? a->requests.reinit_dropped_because : "");
    agent_vip_status(a, &s->vip);
    s->task_percent = pg->progress_percent;
    s->task_bytes = pg->progress_bytes;
    s->task_total_bytes = pg->progress_total;
    snprintf(s->reason, sizeof(s->reason), "%s", a->shown.reason);
    snprintf(s->reason_code, sizeof(s->reason_code), "%s", reason_name(a->shown.code));
    snprintf(s->reason_cause, sizeof(s->reason_cause), "%s", text_code_name(a->shown.cause));
    status_streams_from(a, s);
    status_foreign_senders(a, s);
    s->start_unverified = hand_start_is_marked(&v->hand_start);
    moved = agent_tell_slots(a, s);
    snprintf(s->membership, sizeof(s->membership), "%s", dcs_membership(a->cfg.dcs));
    return moved;
}

void agent_publish_tail(struct agent *a, const struct wal_rest *tail)
{
    bool sending = a->memory.crash.phase == CRASH_SENDING_TAIL;

    if (sending ? tail != NULL : a->status.rest.len > 0)
        member_status_set_rest(&a->status, sending ? tail : &(struct wal_rest){0});
}

void agent_publish_schedule(struct agent *a, char *shown)
{
    text_replace(&a->status.scheduled_restart, shown);
    dcs_publish(a->cfg.dcs, &a->status, true);
}

void agent_publish(struct agent *a, bool hurry)
{
    /* This copy is shallow. Its pointers become invalid below, and are not compared. */
    const struct member_status before = a->status;
    bool moved = agent_make_status(a), now = member_status_differs(&before, &a->status);
    uint64_t spacing_ms = a->view.peers_nr > 2 ? UINT64_C(2) * (a->view.peers_nr - 2) : 0;

    if (now)
        a->news_ms = a->view.now_ms;
    /* After a crash, the primary needs standby positions that were read after it noticed the crash. So during fast
     * polling we publish every answer of PostgreSQL, even an unchanged one. Each costs a message to every member, so a
     * larger cluster spaces them out; the next poll makes up for one that is left out. */
    if (!now && hurry && a->shown.answer_ms != pg_position_ms(a->view.pg) &&
        a->view.now_ms >= a->shown.repeat_ms + spacing_ms) {
        now = true;
        a->shown.repeat_ms = a->view.now_ms;
    }
    if (now || !hurry)
        a->shown.answer_ms = pg_position_ms(a->view.pg);
    dcs_publish(a->cfg.dcs, &a->status, now || moved);
    if (now)
        a->cfg.notify(a->cfg.ctx);
}

/* Whether this text was logged recently, after a failed start. Starts may be retried for ever, and must not flood the
 * log. */
bool agent_known(struct agent *a, const char *text)
{
    return a->memory.outcomes.start_failed_ms != 0 &&
           !log_changed_of(a->shown.start_told, START_TEXTS, agent_now(a), SAY_START_MS, text);
}

void agent_forget_known(struct agent *a)
{
    memset(a->shown.start_told, 0, sizeof(a->shown.start_told));
}

/* The code of the error that the shown reason quotes. */
static enum text_code cause_of(enum reason reason, const struct pg_facts *pg)
{
    bool about_data = reason == REASON_data_unusable || reason == REASON_leader_data_unusable ||
                      reason == REASON_released_data_unusable;

    if (about_data && pg->data_code != CODE_NONE)
        return pg->data_code;
    return pg->problem[0] == 0 ? pg->failure_code : CODE_NONE;
}

void agent_say(struct agent *a, const struct ha_plan *plan)
{
    const char *problem = a->view.pg->problem[0] != 0 ? a->view.pg->problem : a->view.pg->failure;
    char text[REASON_LEN], shown[2 * REASON_LEN + 2];

    a->shown.code = plan->code;
    a->shown.cause = cause_of(plan->code, a->view.pg);
    if (problem[0] == 0 && strcmp(plan->reason, a->shown.reason) == 0)
        return; /* the reason is already shown and logged */
    if (a->view.pg->order != PG_ORDER_NONE && plan->code == REASON_in_progress) {
        snprintf(text, sizeof(text), "%s %s", a->status.task[0] != 0 ? a->status.task : "task",
                 REASON_in_progress_format);
    } else {
        snprintf(text, sizeof(text), "%s", plan->reason);
    }
    /* Add any problem that only the operator can fix. The PostgreSQL port has already logged its details. */
    if (problem == a->view.pg->failure && problem[0] != 0) /* the cause comes first, since the end may be cut off */
        snprintf(shown, sizeof(shown), "%s; %s", problem, text);
    else
        snprintf(shown, sizeof(shown), "%s%s%s", text, problem[0] != 0 ? "; " : "", problem);
    shown[REASON_LEN - 1] = 0;
    utf8_sanitize(shown, strlen(shown));
    if (strcmp(shown, a->shown.reason) != 0) {
        memcpy(a->shown.reason, shown, sizeof(a->shown.reason));
        a->cfg.notify(a->cfg.ctx);
    }
    if (plan->also & HA_FATAL)
        return; /* the code that ends the process logs the reason */
    if (log_changed(&a->shown.reason_once, a->view.now_ms, 0, text))
        log_write(a->cfg.log, agent_known(a, text) ? LOG_LEVEL_DEBUG : LOG_LEVEL_INFO, "%s", text);
}

/* Logs the progress of a base backup or rewind at every ten percent. */
void agent_say_progress(struct agent *a)
{
    const struct pg_facts *pg = a->view.pg;
    unsigned tenth = pg->progress_percent <= 100 ? pg->progress_percent / 10 : 0;

    if (pg->order != PG_ORDER_CLONE && pg->order != PG_ORDER_REWIND) {
        a->shown.progress_tenth = 0;
        return;
    }
    if (tenth <= a->shown.progress_tenth)
        return;
    a->shown.progress_tenth = tenth;
    log_info(a->cfg.log, "%s: %u %%, %" PRIu64 " of %" PRIu64 " kB", a->status.task, tenth * 10,
             pg->progress_bytes / 1024, pg->progress_total / 1024);
}

static bool agent_listens_elsewhere(const struct agent *a)
{
    const char *listen = a->config->postgresql.listen;

    return listen != NULL && strcmp(a->shown.listen, listen) != 0;
}

/* Returns the address to publish. A running PostgreSQL keeps listening where it started, so a changed postgresql.listen
 * counts only for the next server. */
static const char *agent_conn_address(struct agent *a)
{
    const struct config_postgresql *p = &a->config->postgresql;

    if (a->shown.listen_pid == 0 || !agent_listens_elsewhere(a)) {
        snprintf(a->shown.listen, sizeof(a->shown.listen), "%s", p->listen != NULL ? p->listen : "");
        snprintf(a->shown.conn_address, sizeof(a->shown.conn_address), "%s", p->connect_address);
    }
    return a->shown.conn_address;
}

void agent_set_member(struct agent *a)
{
    const struct config *c = a->config;
    struct command m = {.type = COMMAND_MEMBER};
    const char *database = c->postgresql.database != NULL ? c->postgresql.database : "postgres";
    json_auto_t *tags = json_copy(c->tags.published);

    snprintf(m.member.name, sizeof(m.member.name), "%s", c->name);
    m.member.node_id = dcs_identity(a->cfg.dcs)->id;
    m.member.incarnation = dcs_identity(a->cfg.dcs)->incarnation;
    snprintf(m.member.raft_addr, sizeof(m.member.raft_addr), "%s", dcs_identity(a->cfg.dcs)->self_addr);
    snprintf(m.member.api_url, sizeof(m.member.api_url), "%s://%s/patroni",
             c->restapi.certfile != NULL ? "https" : "http",
             c->restapi.connect_address != NULL ? c->restapi.connect_address : c->restapi.listen);
    if (!c->witness)
        snprintf(m.member.conn_url, sizeof(m.member.conn_url), "postgres://%s/%s", agent_conn_address(a), database);
    if (c->postgresql.proxy_address != NULL) {
        snprintf(m.member.proxy_url, sizeof(m.member.proxy_url), "postgres://%s/%s", c->postgresql.proxy_address,
                 database);
    }
    snprintf(m.member.version, sizeof(m.member.version), "%s", PGQUORUM_VERSION);
    m.member.format_max = COMMAND_FORMAT;
    json_object_del(tags, SITE_TAG);
    json_add_text(tags, SITE_TAG, c->site);
    m.member.tags = json_dumps(tags, JSON_COMPACT | JSON_SORT_KEYS);
    dcs_set_member(a->cfg.dcs, &m);
    free(m.member.tags);
}

void agent_follow_server(struct agent *a)
{
    int pid = a->view.pg->pid;

    if (pid == a->shown.listen_pid)
        return;
    a->shown.listen_pid = 0;
    if (agent_listens_elsewhere(a))
        agent_set_member(a);
    a->shown.listen_pid = pid;
}
