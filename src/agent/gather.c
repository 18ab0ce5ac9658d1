#include "gather.h"
#include "agent_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/pgdata/pgconf.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/raft/second_copy.h"
#include "pgquorum/raft/sites.h"
#include "pgquorum/agent/policy/upstream.h"

#include <limits.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

/* Reads the ports into a view. It changes nothing: observe.c adds what depends on earlier views. */

enum { FRESH_MS = 2000 }; /* a status this young beats the record */

void gather_address(const char *conn_url, char ret_host[ADDR_LEN], int *ret_port)
{
    const char *from = strstr(conn_url, "://");
    char address[ADDR_LEN];

    if (from == NULL || snprintf(address, sizeof(address), "%.*s", (int)strcspn(from + 3, "/"), from + 3) >= ADDR_LEN ||
        config_split_address(address, 5432, ret_host, ADDR_LEN, ret_port) != 0)
        ret_host[0] = 0;
}

/* In containers an address changes with every restart, and DNS may still have the former one. */
static void gather_ip(const struct agent *a, const struct peer_info *info, struct pg_upstream *address)
{
    const struct config_postgresql *own = &a->config->postgresql;
    size_t len = strlen(address->host);

    if (a->cfg.uses_ips && info->ip[0] != 0 && strncasecmp(info->address, address->host, len) == 0 &&
        info->address[len] == ':' && !same_text(own->replication.sslmode, "verify-full") &&
        !same_text(own->rewind.sslmode, "verify-full"))
        snprintf(address->host, sizeof(address->host), "%s", info->ip);
}

/* Tags that the decisions of others depend on. */
static void gather_tags(const struct state_member *record, struct ha_peer *p)
{
    json_auto_t *tags = same_text(record->tags, "{}") ? NULL : json_from_text(record->tags);

    p->clonefrom = json_object_get(tags, "clonefrom") != NULL; /* published only when it is true */
    p->nostream = json_object_get(tags, "nostream") != NULL;
    p->never_synchronous = tags_bar_synchronous(tags);
    snprintf(p->replicatefrom, sizeof(p->replicatefrom), "%s", member_text(tags, "replicatefrom"));
}

/* A member that requires a watchdog can still start, or join, at such a ttl. */
static bool fraction_defeats_watchdog(const struct agent *a)
{
    return agent_configured_ttl_ms(a) % 1000 != 0 && a->dynconf.ttl_ms < WATCHDOG_TTL_MIN_MS;
}

/* A member that is unreachable still has what it last reported. */
static const struct tablespace_set *peer_tablespaces(const struct state_member *record, const struct member_status *st)
{
    static const struct tablespace_set none = {""};

    if (record == NULL)
        return &none;
    return st != NULL ? &st->tablespaces : NULL;
}

static uint64_t oldest_slot_lsn(const struct member_status *st)
{
    uint64_t oldest = 0;

    for (unsigned i = 0; i < st->slots_nr; i++) {
        uint64_t lsn = st->slots[i].restart_lsn;

        if (lsn != 0 && (oldest == 0 || lsn < oldest))
            oldest = lsn;
    }
    return oldest;
}

/* A commit that another client confirms in a member's name has not waited for a member either. */
static enum commit_wait commit_wait_of(const struct member_status *st)
{
    if (st->local_commits[0] != 0 || st->subscriptions != NULL || st->foreign_senders != NULL)
        return COMMIT_WAIT_NOT_ALL;
    return st->commits_checked ? COMMIT_WAIT_ALL : COMMIT_WAIT_UNKNOWN;
}

/* A primary that keeps its clients out is shown as starting. It admits them once the standbys have its WAL (S180), and
 * for that they may first have to compare theirs with it. */
static bool awaits_standbys(const struct state *s, const struct member_status *st)
{
    return st->state == PG_STARTING && st->role == ROLE_PRIMARY && st->flush_lsn != 0 && !upgrade_rebuilds_indexes(s);
}

static void gather_peer(const struct agent *a, const struct ha_view *v, const struct dcs_peer *from,
                        struct ha_peer *p)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct state_member *record = state_find_member_id(s, from->info->id);
    const struct member_status *st = from->status;
    uint64_t down_ms = a->memory.crash.down_ms;

    *p = (struct ha_peer){.id = from->info->id, .priority = 1};
    snprintf(p->name, sizeof(p->name), "%s",
             record != NULL ? record->name : st != NULL ? st->name : from->info->name);
    if (record != NULL) {
        gather_address(record->conn_url, p->address.host, &p->address.port);
        gather_ip(a, from->info, &p->address);
        gather_tags(record, p);
        p->led_timeline = record->led_timeline;
        memcpy(p->site, record->site, sizeof(p->site));
    }
    p->in_sync = sync_trusts_node(s, p->name, p->id);
    p->sync_primary = p->in_sync && strcmp(s->sync.primary, p->name) == 0;
    p->counts = second_copy_counts(s, &a->dynconf, s->lock.holder, p->name);
    p->witness = record != NULL && record->role == MEMBER_WITNESS;
    p->barred = !state_failsafe_allows(s, from->info->id);
    p->restoring = transition_bars(&s->transition, p->name);
    p->misses_upgrade = upgrade_leaves_behind(s, p->name);
    p->fresh_at_free = agent_fresh_at_free(a, from->info->id);
    p->tablespaces = peer_tablespaces(record, st);
    p->standing = from->info->dispute.standing;
    p->refusal_doubtful = from->info->dispute.doubtful;
    p->log_ahead = a->memory.other_side.phase != OTHER_SIDE_STARTED && dcs_lacks_entries_of(a->cfg.dcs, from->info);
    candidate_place(v, p);
    if (st == NULL)
        return;
    p->fresh = from->info->connected && v->now_ms - from->status_ms <= FRESH_MS;
    p->final = st->seen_free && st->seen_epoch == v->lock.epoch;
    /* Final only when its WAL receiver is gone: until then it may be writing what had arrived. */
    p->after_crash = down_ms != 0 && from->status_ms > down_ms && !st->streaming;
    p->silent_since_rewind = from->status_ms <= a->memory.rejoin.rewind_failed_ms;
    p->address.major = (unsigned)st->server_version / 10000;
    p->pause = st->pause;
    p->can_lead = st->can_lead;
    p->obstacles = st->obstacles;
    p->nofailover = st->nofailover;
    p->watchdog_failed = st->watchdog_failed;
    p->priority = st->failover_priority;
    p->slots_missing = agent_slots_missing(a, st);
    p->slots_unready = agent_slots_unready(a, st);
    p->slots_from_lsn = oldest_slot_lsn(st);
    p->unfit = member_unfitness(st);
    p->start_unverified = st->start_unverified;
    p->keeps_old_data = st->keeps_old_data;
    p->possible_faults = member_possible_faults(st, agent_facts(a)->control.wal_segment_size);
    p->commit_wait = commit_wait_of(st);
    p->slots_trailing = agent_slots_trailing(a, st);
    p->silent_ms = from->status_ms + sync_silence_ms(a->dynconf.ttl_ms);
    p->sync_usable = st->state == PG_RUNNING && st->role == ROLE_REPLICA && !st->nosync && v->now_ms < p->silent_ms &&
                     (v->now_ms >= a->sync.let_go_ms || strcmp(p->name, a->sync.let_go) != 0);
    if (st->watchdog_required && fraction_defeats_watchdog(a))
        p->sync_usable = false; /* it could neither lead nor vote, and would block the others' election */
    p->sync_priority = member_status_sync_priority(st);
    if (ha_view_destined(v, p->name, p->site) && !p->nofailover && (p->unfit == 0 || v->cluster.destined[0] != 0))
        p->sync_priority = INT_MAX;
    memcpy(p->upstream, st->upstream, sizeof(p->upstream));
    p->streaming = st->streaming;
    p->streaming_fails = !st->streaming && st->streaming_error[0] != 0;
    p->restores = st->in_archive_recovery;
    p->running = st->state == PG_RUNNING || awaits_standbys(s, st);
    p->follows = p->fresh && p->running && strcmp(st->upstream, v->name) == 0;
    p->primary = st->role == ROLE_PRIMARY && p->running;
    p->standby_leader = st->role == ROLE_STANDBY_LEADER && p->running;
    p->checkpoint_pending = st->checkpoint_pending;
    p->cloning = st->state == PG_CREATING_REPLICA;
    p->asks_reinit = st->asks_reinit;
    p->needs_backup = st->needs_backup;
    p->task_bytes = st->task_bytes;
    p->replay_paused = st->replay_paused;
    p->replay_delayed = st->replay_delayed;
    p->offers_wal = st->offers_wal;
    p->grants_reinit = strcmp(st->reinit_granted, v->name) == 0;
    p->data_known = st->data_known;
    p->data_empty = st->data_empty;
    p->data_standby = st->data_standby;
    p->timeline = st->timeline;
    p->origin = st->origin;
    p->system_id = st->system_id;
    p->received_lsn = st->received_lsn;
    p->replayed_lsn = st->replayed_lsn;
    p->receive_speed = st->receive_speed;
    p->replay_speed = st->replay_speed;
    p->damaged = st->readable_lsn != 0;
    p->lsn = p->damaged ? st->readable_lsn : member_status_lsn(st);
    p->known_lsn = st->known_lsn;
    p->maybe_short = st->maybe_short;
    p->waited_out = st->waited_out;
    p->recovering = st->state == PG_STARTING && st->task_idle_ms < a->dynconf.promotion_timeout_ms;
    p->stop_lsn = st->stop_lsn;
    p->fork_lsn = candidate_fork_lsn(s, st->timeline);
    p->lag_reference_lsn = st->lag_reference_lsn;
    p->epoch = st->epoch;
    p->holder_lsn = st->seen_epoch == v->lock.epoch ? st->holder_lsn : 0;
    if (ha_peer_outdated(v, p) || p->standby_site)
        p->sync_usable = false;
    if (st->state == PG_RUNNING && st->role == ROLE_PRIMARY && st->archive.pending_files == 0)
        p->archived_timeline = st->timeline;
    else if (strchr(st->last_archived.name, '.') == NULL) /* no history file, and no partial segment */
        (void)sscanf(st->last_archived.name, "%8x", &p->archived_timeline);
}

/* A member that is being replaced leaves the synchronous set as soon as its successor can be there. */
static void gather_replaced(const struct state *s, struct ha_view *v)
{
    struct ha_peer *old = NULL;
    bool succeeded = false;

    for (unsigned i = 0; i < v->peers_nr && s->replace.old_name[0] != 0; i++) {
        if (strcmp(v->peers[i].name, s->replace.old_name) == 0)
            old = &v->peers[i];
        else if (strcmp(v->peers[i].name, s->replace.new_name) == 0)
            succeeded = v->peers[i].sync_usable && v->peers[i].streaming;
    }
    if (old != NULL && succeeded)
        old->sync_usable = false;
}

/* This node judges itself by the status that it has published, as the others do. */
static void gather_relays(const struct agent *a, struct ha_view *v)
{
    const struct config_tags *tags = &a->config->tags;
    struct ha_peer self = {.in_sync = sync_trusts_node(dcs_state(a->cfg.dcs), v->name, v->node_id),
                           .nostream = tags->nostream,
                           .streaming = a->status.streaming,
                           .timeline = a->status.timeline,
                           .lsn = member_status_lsn(&a->status),
                           .running = a->status.state == PG_RUNNING,
                           .fresh = true};

    memcpy(self.name, v->name, NAME_LEN);
    memcpy(self.site, v->site, NAME_LEN);
    memcpy(self.upstream, a->status.upstream, NAME_LEN);
    snprintf(self.replicatefrom, NAME_LEN, "%s", tags->replicatefrom != NULL ? tags->replicatefrom : "");
    candidate_place(v, &self);
    ha_assign_relays(v, &self);
    memcpy(v->config.replicatefrom, self.replicatefrom, NAME_LEN);
}

/* A former holder that is being admitted again is briefly no Raft peer. It may still have the most WAL (S63). */
static void gather_readmitted_holder(const struct agent *a, struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct state_member *holder = s->lock.phase == LOCK_FREE ? state_find_member(s, s->lock.holder) : NULL;

    if (holder == NULL || same_text(holder->name, v->name) || ha_view_peer(v, holder->name) != NULL ||
        v->peers_nr == MEMBERS_MAX)
        return;
    gather_peer(a, v, &(struct dcs_peer){.info = &(struct peer_info){.id = holder->node_id}}, &v->peers[v->peers_nr++]);
}

static void gather_peers(const struct agent *a, struct ha_view *v)
{
    v->peers_nr = 0;
    EACH_PEER(a->cfg.dcs, peer)
        gather_peer(a, v, peer, &v->peers[v->peers_nr++]);
    gather_readmitted_holder(a, v);
    gather_replaced(dcs_state(a->cfg.dcs), v);
    gather_relays(a, v);
}

static void gather_lock(const struct agent *a, struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct state_lock *lock = &s->lock;
    const struct guard_facts *page = &v->page;
    bool page_holds;
    const struct state_member *holder = state_find_member(s, lock->holder);
    char why_not[REASON_LEN];

    a->cfg.guard.facts(a->cfg.guard.ctx, &v->page);
    v->lock.phase = dcs_bound(a->cfg.dcs) ? LOCK_SEALED : lock->phase; /* free, but not for this node yet */
    v->lock.epoch = lock->epoch;
    memcpy(v->lock.holder, lock->holder, sizeof(v->lock.holder));
    v->lock.ours = lock->phase != LOCK_FREE && strcmp(lock->holder, v->name) == 0 &&
                   lock->incarnation == dcs_identity(a->cfg.dcs)->incarnation;
    v->lock.ttl_ms = lock->ttl_ms;
    v->lock.grant_lsn = lock->grant_lsn;
    v->lock.grant_timeline = lock->grant_timeline;
    v->lock.elected = state_holder_was_elected(s);
    v->lock.requested = lock->epoch != 0 && s->request.last_grant_epoch == lock->epoch;
    v->lock.promoted = lock->timeline > lock->grant_timeline && holder != NULL && holder->led_timeline == lock->timeline;
    v->lock.unenforced = lock->unenforced;
    v->lock.deposed = state_holder_deposed(s);
    v->lock.converting = state_converting(s);
    v->lock.abandoned = lock->abandoned;
    v->lock.released = lock->released;
    v->lock.release_lsn = lock->release_lsn;
    v->lock.release_timeline = lock->release_timeline;
    memcpy(v->lock.successor, lock->successor, sizeof(v->lock.successor));
    v->cluster.origins = s->origins;
    v->cluster.origins_nr = s->origins_nr;
    v->cluster.takes_origins = dcs_supports(a->cfg.dcs, COMMAND_ORIGIN, why_not);
    v->cluster.timeline_top = lock->timeline_top;
    v->cluster.timeline = lock->grant_timeline;
    if (s->history_nr > 0 && s->history[s->history_nr - 1].timeline + 1 > v->cluster.timeline)
        v->cluster.timeline = s->history[s->history_nr - 1].timeline + 1;
    if (lock->timeline > v->cluster.timeline)
        v->cluster.timeline = lock->timeline;
    v->lock.reserved_timeline = lock->timeline_ours ? lock->timeline_top : 0;
    v->lock.fork_unrecorded = lock->phase == LOCK_HELD && lock->timeline_ours &&
                              (s->history_nr == 0 || s->history[s->history_nr - 1].epoch != lock->epoch);
    v->lock.paused_before =
        a->dynconf.pause && a->grant.unordered_epoch == lock->epoch && s->config.version < lock->granted_index;

    /* Until the log was read again the guard's page alone says how long PostgreSQL may go on. */
    page_holds = page->armed && !page->released;
    if (!v->raft.ready && page_holds)
        v->lease.until_ms = page->until_ms;
    else if (v->lock.ours && lock->phase == LOCK_HELD && page->epoch == lock->epoch && !page->released)
        v->lease.until_ms = dcs_lease_holding(a->cfg.dcs) == lock->epoch ? dcs_lease_until(a->cfg.dcs)
                      : page_holds ? page->until_ms
                                                                   : 0;
    v->lease.valid = v->lease.until_ms > v->now_ms;
    v->lease.counted = dcs_lease_holding(a->cfg.dcs) == v->lock.epoch && dcs_lease_counted(a->cfg.dcs);
    if (v->lease.until_ms != 0) {
        struct guard_times times = guard_times(v->lease.until_ms, agent_ttl_ms(a));

        v->lease.fast_ms = times.fast_ms;
        v->lease.kill_ms = times.kill_ms;
    }
}

static void gather_cluster(const struct agent *a, struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);

    v->cluster.initialized = s->cluster.system_id != 0;
    v->cluster.system_id = s->cluster.system_id;
    v->cluster.config_version = s->config.version;
    v->cluster.config_bootstrapping = state_first_config(s)->source == CONFIG_FROM_BOOTSTRAP;
    v->dynconf = &a->dynconf;
    v->cluster.site_mode = sites_mode(&a->dynconf);
    snprintf(v->cluster.home, sizeof(v->cluster.home), "%s", sites_home(s));
    snprintf(v->site, sizeof(v->site), "%s", a->config->site != NULL ? a->config->site : "");
    memcpy(v->cluster.site_alone, s->site_alone, sizeof(v->cluster.site_alone));
    v->raft.site_is_majority = dcs_site_is_majority(a->cfg.dcs, v->site);
    site_switchover_destination(s, v->cluster.destination, v->cluster.destined);
    v->cluster.config_provisional = v->cluster.config_bootstrapping && agent_awaits_restored_config(a);
    v->sync.needs_standby = !commits_may_go_alone(s, &a->dynconf, s->lock.holder, "");
    v->sync.counts = second_copy_counts(s, &a->dynconf, s->lock.holder, v->name);
    v->sync.one_disk_accepted = s->one_disk_accepted && !v->sync.needs_standby;
    v->request = s->request;
    v->transition = s->transition;
    if (a->pending[PROPOSAL_CLEAR].out)
        v->request.id = 0; /* its end is on the way: it must not begin any more */
    v->cluster.request_due = v->request.id != 0 && s->request.scheduled_at_us <= v->wall_us &&
                     !(a->dynconf.pause && s->request.scheduled_at_us != 0);
    snprintf(v->cluster.request_site, NAME_LEN, "%s", v->cluster.request_due ? request_site(&s->request) : "");
    if (request_site(&s->request)[0] != 0)
        v->request.candidate[0] = 0;
    v->raft.founders_nr = dcs_identity(a->cfg.dcs)->founders_nr;
}

/* The primary that a standby cluster follows. What it does is not known here: it counts as there. */
static void gather_remote(const struct agent *a, struct ha_view *v)
{
    const json_t *section = a->dynconf.standby_cluster, *port = json_object_get(section, "port");
    const char *host = json_string_value(json_object_get(section, "host"));
    struct ha_peer *p = &v->remote;
    int64_t number = 5432;

    if (section == NULL)
        return;
    *p = (struct ha_peer){.fresh = true, .running = true, .primary = true};
    snprintf(p->name, sizeof(p->name), "remote primary");
    if (port != NULL && !value_parse_int(port, NULL, &number) && json_is_string(port)) /* a list, like the hosts' */
        snprintf(p->address.ports, sizeof(p->address.ports), "%s", json_string_value(port));
    p->address.port = (int)number;
    if (host != NULL && host[0] != 0)
        snprintf(p->address.host, sizeof(p->address.host), "%s", host);
    else if (port != NULL)
        snprintf(p->address.host, sizeof(p->address.host), "localhost");
}

/* Is there a replica method that works without a leader? */
static bool gather_has_backup(const struct agent *a)
{
    const json_t *local = a->config->postgresql.settings, *dynamic = a->dynconf.postgresql;
    const json_t *methods = json_object_get(a->dynconf.standby_cluster, "create_replica_methods"), *method;
    bool set = false;

    if (methods == NULL)
        methods = pgconf_setting(local, dynamic, "create_replica_methods");
    if (methods == NULL)
        methods = pgconf_setting(local, dynamic, "create_replica_method");
    for (size_t i = 0; i < json_array_size(methods) && !set; i++) {
        method = pgconf_setting(local, dynamic, json_string_value(json_array_get(methods, i)));
        if (json_object_get(method, "no_leader") != NULL)
            (void)value_parse_bool(json_object_get(method, "no_leader"), &set);
    }
    return set;
}

static void gather_opening(const struct agent *a, struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct log_mark *opened = &a->memory.salvage.provenance.opened;

    v->local.log_end.proposer = state_last_proposal(s, &v->local.log_end.index);
    v->local.opening_unknown = opened->index > s->index || state_lacks_proposal(s, opened->proposer, opened->index);
}

static void gather_postgres(const struct agent *a, struct ha_view *v)
{
    const struct pg_facts *pg = a->cfg.postgres.facts(a->cfg.postgres.ctx);
    const struct state_member *self = state_find_member(dcs_state(a->cfg.dcs), v->name);
    const char *installed = member_text(a->dynconf.document, INSTALLED);

    v->pg = pg;
    gather_opening(a, v);
    v->local.lacks_roots = installed[0] != 0 && !member_is(installed_state(a->config), "trusts", installed);
    v->local.led_here = self != NULL && self->led_timeline >= pg->timeline;
    v->local.led_timeline = self != NULL ? self->led_timeline : 0;
    v->local.led_fork_lsn = candidate_fork_lsn(dcs_state(a->cfg.dcs), v->local.led_timeline);
    v->local.fork_lsn = candidate_fork_lsn(dcs_state(a->cfg.dcs), pg->timeline);
    v->local.storage_stalled = !pg->storage_ok && pg->storage_ms != 0 &&
                         v->now_ms > pg->storage_ms + a->dynconf.storage_timeout_ms;
    v->asked.reinit = a->requests.reinit_asked && !v->lock.ours && a->requests.reinit_system_id == v->cluster.system_id;
    if (pg->data == PG_DATA_USED)
        v->local.promise = promise_next(dcs_state(a->cfg.dcs), v->name, pg_data_timeline(pg),
                                        a->memory.salvage.checked_epoch, v->asked.reinit);
    v->asked.from_leader = v->asked.reinit && a->requests.reinit_from_leader;
    v->asked.keeps = a->requests.reinit_keeps;
    v->asked.heal = !v->asked.reinit && agent_must_heal(a);
    v->asked.restart = a->requests.restart_asked;
    v->asked.start = a->requests.start_asked && !pg->recovery_signal;
}

/* Who is not reached, and what is known of the reason. */
static void gather_waiting(const struct agent *a, struct ha_view *v)
{
    snprintf(v->raft.waiting, sizeof(v->raft.waiting), "waiting for a majority of the voters");
    EACH_PEER(a->cfg.dcs, peer) {
        if (!peer->info->connected)
            text_append(v->raft.waiting, sizeof(v->raft.waiting), "; %s: %s", peer->info->address,
                        peer->info->refusal[0] != 0 ? peer->info->refusal : "not reached yet");
    }
}

static void gather_published(const struct agent *a, struct ha_view *v)
{
    v->local.slots_missing = agent_slots_missing(a, &a->status);
    v->local.slots_unready = agent_slots_unready(a, &a->status);
    v->local.unfit = member_unfitness(&a->status);
    v->local.commit_wait = commit_wait_of(&a->status);
    v->local.possible_faults = member_possible_faults(&a->status, agent_facts(a)->control.wal_segment_size);
}

/* Only a server that is about to start, or that keeps its clients out already, depends on the answer. */
static bool awaits_indexes(const struct state *s, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    uint64_t replayed_lsn = pg->run == PG_RUN_UP ? pg->replayed_lsn : pg->control.checkpoint_lsn;

    if (pg->run != PG_RUN_NONE && !pg->shut_out)
        return false;
    if (upgrade_rebuilds_indexes(s))
        return true;
    if (!pg->standby_signal)
        return false;
    if (pg->shut_out && !v->raft.ready) /* after a restart of the agent, the state may be from before the upgrade */
        return true;
    return upgrade_indexes_ahead_of(s, pg_checkpoint_timeline(pg), replayed_lsn);
}

void agent_gather(const struct agent *a, struct ha_view *v)
{
    const struct config *c = a->config;
    struct dcs *d = a->cfg.dcs;

    memset(v, 0, offsetof(struct ha_view, peers)); /* and of those, the first peers_nr are set */
    v->now_ms = a->cfg.clock->now_ms(a->cfg.clock->ctx);
    v->wall_us = a->cfg.clock->wall_us(a->cfg.clock->ctx);
    snprintf(v->name, sizeof(v->name), "%s", c->name);
    v->node_id = dcs_identity(d)->id;
    v->raft.quorum = dcs_quorum(d);
    v->raft.caught_up = dcs_caught_up(d);
    v->raft.ready = dcs_ready(d) && v->raft.caught_up;
    v->raft.recorded = state_find_member_id(dcs_state(d), v->node_id) != NULL;
    v->raft.replays_past = state_admission(v->node_id) > dcs_state(d)->index;
    v->raft.joined = a->joined_at_start;
    v->raft.superseded = dcs_superseded(d);
    v->raft.recalled = dcs_identity(d)->recalled != 0;
    v->raft.generation = dcs_identity(d)->generation;
    v->raft.unmet = !dcs_met(d);
    v->raft.barred = !state_failsafe_allows(dcs_state(d), v->node_id);
    v->raft.sole_voter = dcs_sole_voter(d);
    dcs_worst_dispute(d, &v->raft.dispute);
    v->raft.has_space = dcs_has_space(d);
    v->raft.vote_leaves = a->requests.stopping && dcs_vote_leaves(d);
    dcs_waiting(d, v->raft.waiting, sizeof(v->raft.waiting));
    if (v->raft.waiting[0] == 0 && !v->raft.ready)
        gather_waiting(a, v);
    gather_cluster(a, v);
    gather_lock(a, v);
    gather_peers(a, v);
    gather_remote(a, v);
    gather_postgres(a, v);
    v->awaits_indexes = awaits_indexes(dcs_state(d), v);
    v->config.nofailover = c->tags.nofailover; /* which a priority of 0 sets, too */
    v->config.priority = c->tags.failover_priority;
    gather_published(a, v);
    v->local.slots_suspect = v->pg->recovery && v->pg->files_ms > v->pg->query_ms &&
                       (a->slots.memory.suspect || v->pg->copies_timeline < v->pg->timeline);
    v->config.may_bootstrap = c->bootstrap != NULL;
    v->config.initdb_barred = !c->raft.auto_bootstrap && v->raft.founders_nr != 1 && !config_bootstrap_restores(c);
    v->config.ttl_problem = config_fractional_ttl_problem(c, &a->dynconf);
    v->config.initial_primary = config_is_initial_primary(c);
    v->config.initial_primary_other = c->raft.initial_primary != NULL && !v->config.initial_primary;
    v->config.nostream = c->tags.nostream;
    v->config.has_backup = (v->lock.phase == LOCK_FREE || a->dynconf.standby_cluster != NULL) && gather_has_backup(a);
    v->config.use_pg_rewind = a->settings.use_pg_rewind;
    /* The operator has given up the data of a transition's worker, and what lies below the floor. */
    v->config.replace_on_diverged = a->settings.replace_on_diverged || ha_view_outdated(v);
    v->config.replace_on_rewind_failure = a->settings.replace_on_rewind_failure;
    v->local.guard_dead = !a->cfg.guard.alive(a->cfg.guard.ctx);
    v->local.job_runs = (v->pg->lent || v->transition.heir[0] != 0) && procedure_job_runs(&a->status);
    v->local.watchdog_failed =
        v->local.guard_dead || !a->cfg.watchdog.usable(a->cfg.watchdog.ctx) ||
        (!c->witness && config_watchdog_required(&c->watchdog) && fraction_defeats_watchdog(a));
    v->config.witness = c->witness;
    v->config.contained = a->cfg.contained;
    v->asked.stop = a->requests.stopping;
    v->asked.stop_ms = a->requests.stop_asked_ms;
}

void agent_view(const struct agent *a, struct ha_view *ret)
{
    memcpy(ret, &a->view, offsetof(struct ha_view, peers));
    ret->now_ms = a->cfg.clock->now_ms(a->cfg.clock->ctx);
    ret->wall_us = a->cfg.clock->wall_us(a->cfg.clock->ctx);
    ret->pg = agent_facts(a); /* these two are not set before the first decision */
    ret->dynconf = &a->dynconf;
    gather_peers(a, ret);
    gather_published(a, ret); /* the status was published after the last decision */
}
