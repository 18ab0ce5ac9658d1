#include "gather.h"
#include "agent_private.h"
#include "pgquorum/eligibility.h"
#include "pgquorum/pgconf.h"
#include "pgquorum/upstream.h"

#include <inttypes.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* From ports and memory to the view. No decision is made here. */

enum {
    FRESH_MS = 2000,   /* decisions.md: a status this young beats the record */
    RETRY_MS = 5000,   /* pause after a failed order */
    REWIND_RETRY_MS = 15000,
    STEADY_MS = 60000,    /* PostgreSQL that ran for so long does not crash in a loop */
    RECOMPARE_MS = 30000, /* a standby that does not stream is looked at again */
};

static bool recently(uint64_t failed_ms, uint64_t now_ms)
{
    return failed_ms != 0 && now_ms < failed_ms + RETRY_MS;
}

/* "postgres://host:port/db" of a member record. */
static void gather_address(const char *conn_url, struct pg_upstream *ret)
{
    const char *from = strstr(conn_url, "://");
    const char *end;
    char address[ADDR_LEN];
    size_t len;

    ret->host[0] = 0;
    if (from == NULL)
        return;
    from += 3;
    end = strchr(from, '/');
    len = end == NULL ? strlen(from) : (size_t)(end - from);
    if (len >= sizeof(address))
        return;
    memcpy(address, from, len);
    address[len] = 0;
    if (config_split_address(address, 5432, ret->host, sizeof(ret->host), &ret->port) != 0)
        ret->host[0] = 0;
}

/* Tags that the decisions of others depend on. */
static void gather_tags(const struct state_member *record, struct ha_peer *p)
{
    const char *from;
    json_t *tags;

    if (record->tags == NULL || strcmp(record->tags, "{}") == 0)
        return;
    tags = json_loads(record->tags, 0, NULL);
    from = json_string_value(json_object_get(tags, "replicatefrom"));
    p->clonefrom = json_object_get(tags, "clonefrom") != NULL; /* published only when it is true */
    p->nostream = json_object_get(tags, "nostream") != NULL;
    snprintf(p->replicatefrom, sizeof(p->replicatefrom), "%s", from != NULL ? from : "");
    json_decref(tags);
}

static bool was_fresh_at_free(const struct agent *a, uint64_t id)
{
    for (unsigned i = 0; i < a->fresh_at_free_nr; i++) {
        if (a->fresh_at_free[i] == id)
            return true;
    }
    return false;
}

static void gather_peer(const struct agent *a, const struct ha_view *v, const struct dcs_peer *from,
                        struct ha_peer *p)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct state_member *record = state_find_member_id(s, from->info->id);
    const struct member_status *st = from->status;

    *p = (struct ha_peer){.id = from->info->id, .priority = 1};
    snprintf(p->name, sizeof(p->name), "%s",
             record != NULL ? record->name : st != NULL ? st->name : from->info->name);
    if (record != NULL) {
        gather_address(record->conn_url, &p->address);
        gather_tags(record, p);
    }
    p->in_sync = sync_trusts(s, p->name);
    p->sync_primary = p->in_sync && strcmp(s->sync.primary, p->name) == 0;
    p->witness = record != NULL && record->role == MEMBER_WITNESS;
    p->barred = !state_failsafe_allows(s, from->info->id);
    p->fresh_at_free = was_fresh_at_free(a, from->info->id);
    if (st == NULL)
        return;
    p->fresh = from->info->connected && v->now_ms - from->status_ms <= FRESH_MS;
    p->final = st->seen_free && st->seen_epoch == v->epoch;
    /* Final only when its WAL receiver is gone: until then it may be writing what had arrived. */
    p->after_crash = a->crashed_ms != 0 && from->status_ms > a->crashed_ms && !st->streaming;
    p->can_lead = st->can_lead;
    p->obstacles = st->obstacles;
    p->nofailover = st->nofailover;
    p->watchdog_failed = st->watchdog_failed;
    p->priority = st->failover_priority;
    p->slots_missing = agent_slots_missing(a, st);
    p->slots_unready = agent_slots_unready(a, st);
    p->sync_usable = st->state == PG_RUNNING && st->role == ROLE_REPLICA && !st->nosync &&
                     v->now_ms - from->status_ms <= (a->dynconf.ttl_ms > FRESH_MS ? a->dynconf.ttl_ms : FRESH_MS) &&
                     (v->now_ms >= a->sync.let_go_ms || strcmp(p->name, a->sync.let_go) != 0);
    p->sync_priority = st->sync_priority;
    p->streaming = st->streaming;
    p->running = st->state == PG_RUNNING;
    p->primary = st->role == ROLE_PRIMARY && p->running;
    p->standby_leader = st->role == ROLE_STANDBY_LEADER && p->running;
    p->checkpoint_pending = st->checkpoint_pending;
    p->data_known = st->data_known;
    p->data_empty = st->data_empty;
    p->data_standby = st->data_standby;
    p->timeline = st->timeline;
    p->system_id = st->system_id;
    p->received_lsn = st->received_lsn;
    p->replayed_lsn = st->replayed_lsn;
    p->lsn = member_status_lsn(st);
    p->fork_lsn = candidate_fork_lsn(s, st->timeline);
    p->lag_reference_lsn = st->lag_reference_lsn;
    p->epoch = st->epoch;
    p->holder_lsn = st->seen_epoch == v->epoch ? st->holder_lsn : 0;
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

static void gather_peers(const struct agent *a, struct ha_view *v)
{
    struct dcs_peer list[MEMBERS_MAX];
    unsigned n = dcs_peers(a->cfg.dcs, list, MEMBERS_MAX);

    v->peers_nr = 0;
    for (unsigned i = 0; i < n; i++)
        gather_peer(a, v, &list[i], &v->peers[v->peers_nr++]);
    gather_replaced(dcs_state(a->cfg.dcs), v);
}

/* Greatest position of the holder of this epoch that is known to anybody who answered: who was away has heard less, and the
 * record follows only now and then. */
static void gather_holder_lsn(struct agent *a, struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->holder);
    const struct state *s = dcs_state(a->cfg.dcs);

    if (a->holder_lsn_epoch != v->epoch) {
        a->holder_lsn_epoch = v->epoch;
        a->holder_lsn = s->lock.grant_lsn;
    }
    if (holder != NULL && holder->epoch == v->epoch && holder->primary && holder->lsn > a->holder_lsn)
        a->holder_lsn = holder->lsn;
    for (unsigned i = 0; i < v->peers_nr; i++) {
        if (v->peers[i].holder_lsn > a->holder_lsn)
            a->holder_lsn = v->peers[i].holder_lsn;
    }
    /* A standby leader's position can also fall within an epoch, when it is rewound. */
    if (holder != NULL && holder->fresh && holder->epoch == v->epoch && holder->standby_leader)
        a->holder_lsn = holder->lsn;
    else if (v->lock_ours && a->status.role == ROLE_STANDBY_LEADER)
        a->holder_lsn = member_status_lsn(&a->status);
    v->holder_lsn = a->holder_lsn > s->status.lsn ? a->holder_lsn : s->status.lsn;
}

static void gather_lock(struct agent *a, struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct state_lock *lock = &s->lock;
    struct guard_facts page;
    bool page_holds;

    a->cfg.guard.facts(a->cfg.guard.ctx, &page);
    v->page_epoch = page.epoch;
    v->page_released = page.released;
    v->page_unenforced = page.unenforced;
    v->phase = dcs_bound(a->cfg.dcs) ? LOCK_SEALED : lock->phase; /* free, but not for this node yet */
    v->epoch = lock->epoch;
    memcpy(v->holder, lock->holder, sizeof(v->holder));
    v->holder_known = lock->holder[0] != 0;
    v->lock_ours = lock->phase != LOCK_FREE && strcmp(lock->holder, v->name) == 0 &&
                   lock->incarnation == dcs_identity(a->cfg.dcs)->incarnation;
    v->grant_lsn = lock->grant_lsn;
    v->unenforced = lock->unenforced;
    v->abandoned = lock->abandoned;
    v->released = lock->released;
    v->release_lsn = lock->release_lsn;
    v->release_timeline = lock->release_timeline;
    memcpy(v->successor, lock->successor, sizeof(v->successor));
    v->free_since_ms = a->free_since_ms;
    v->cluster_timeline = lock->grant_timeline;
    if (s->history_nr > 0 && s->history[s->history_nr - 1].timeline + 1 > v->cluster_timeline)
        v->cluster_timeline = s->history[s->history_nr - 1].timeline + 1;
    if (lock->timeline > v->cluster_timeline)
        v->cluster_timeline = lock->timeline;
    v->reserved_timeline = lock->timeline_ours ? lock->timeline_top : 0;
    v->paused_before = a->dynconf.pause && a->grant.unordered_epoch == lock->epoch && s->config.version < lock->granted_index;

    /* Until the log was read again the guard's page alone says how long PostgreSQL may go on. */
    page_holds = page.armed && !page.released;
    if (!v->ready && page_holds)
        v->until_ms = page.until_ms;
    else if (v->lock_ours && lock->phase == LOCK_HELD && page.epoch == lock->epoch && !page.released)
        v->until_ms = dcs_lease_holding(a->cfg.dcs) == lock->epoch ? dcs_lease_until(a->cfg.dcs)
                      : page_holds                                 ? page.until_ms
                                                                   : 0;
    v->leased = v->until_ms > v->now_ms;
    v->counted = dcs_lease_holding(a->cfg.dcs) == v->epoch && dcs_lease_counted(a->cfg.dcs);
    if (v->until_ms != 0) {
        struct guard_times times = guard_times(v->until_ms, agent_ttl_ms(a));

        v->fast_ms = times.fast_ms;
        v->kill_ms = times.kill_ms;
    }
}

/* Who stored it says how the cluster was founded, whoever has changed it since: also while initdb runs. */
static const struct state_config *first_config(const struct state *s)
{
    return s->config_old_nr > 0 ? &s->config_old[s->config_old_nr - 1] : &s->config;
}

static void gather_cluster(struct agent *a, struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    uint64_t wall_us = a->cfg.clock->wall_us(a->cfg.clock->ctx);

    v->initialized = s->cluster.system_id != 0;
    v->system_id = s->cluster.system_id;
    v->config_version = s->config.version;
    v->config_bootstrapping = strncmp(first_config(s)->author, "bootstrap:", 10) == 0;
    v->dynconf = &a->dynconf;
    v->request = s->request;
    if (a->pending[PROPOSAL_CLEAR].out)
        v->request.id = 0; /* its end is on the way: it must not begin any more */
    v->request_due = v->request.id != 0 && s->request.scheduled_at_us <= wall_us &&
                     !(a->dynconf.pause && s->request.scheduled_at_us != 0);
    if (v->request_due && a->request_id != v->request.id) {
        a->request_id = v->request.id;
        a->request_due_ms = v->now_ms;
        a->request_open_ms = 0;
        a->request_missed = s->request.scheduled_at_us != 0 &&
                            schedule_missed(s->request.scheduled_at_us, wall_us, a->dynconf.loop_wait_ms);
    }
    v->request_missed = a->request_missed;
    v->request_due_ms = a->request_due_ms;
    v->founders_nr = dcs_identity(a->cfg.dcs)->founders_nr;
}

/* The primary that a standby cluster follows. What it does is not known here: it counts as there. */
static void gather_remote(struct agent *a, struct ha_view *v)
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

/* Crashes count together until PostgreSQL has been up for a while, or somebody else leads. */
static void gather_steady(struct agent *a, struct ha_view *v, const struct pg_facts *pg)
{
    if (pg->run != PG_RUN_UP || a->steady_ms == 0)
        a->steady_ms = v->now_ms;
    if (v->now_ms - a->steady_ms >= STEADY_MS || !v->lock_ours)
        a->crashes = 0;
    v->crashes = a->crashes;
    v->up_since_ms = a->steady_ms;
}

/* What diverged within a segment also streams, for a moment and again and again: the beginning of that segment, on the
 * timeline that the primary has left. Only on the primary's own one PostgreSQL has compared the histories. */
static bool streams(const struct ha_view *v, const struct pg_facts *pg, const struct ha_peer *origin)
{
    return pg->receiver_streaming && pg->timeline >= v->cluster_timeline &&
           (origin == NULL || pg->timeline >= origin->timeline);
}

/* primary_start_timeout also covers a recovery that the postmaster or an earlier agent began. Its value 0 asks for a
 * failover instead of a recovery; a start that happens anyway gets promotion_timeout. */
static void gather_start_deadline(struct agent *a, struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    uint32_t timeout_ms = a->dynconf.primary_start_timeout_ms;
    /* A server that only rejects the agent's login may be serving clients. */
    bool recovers = pg->run == PG_RUN_STARTING && !pg->standby_signal && pg->problem[0] == 0;
    bool starting = pg->order == PG_ORDER_START_PRIMARY || (pg->order == PG_ORDER_NONE && recovers);
    /* The deadline may have been set before the first login. PostgreSQL checks logins only once it has started. */
    bool was_started = pg->adopted && pg->order == PG_ORDER_NONE && pg->login_rejected;

    if (!v->lock_ours || was_started)
        a->start_deadline_ms = 0;
    else if (starting && a->start_deadline_ms == 0)
        a->start_deadline_ms = v->now_ms + (timeout_ms != 0 ? timeout_ms : a->dynconf.promotion_timeout_ms);
    v->start_deadline_ms = a->start_deadline_ms;
}

static void gather_postgres(struct agent *a, struct ha_view *v)
{
    const struct pg_facts *pg = a->cfg.postgres.facts(a->cfg.postgres.ctx);
    const struct ha_peer *origin = ha_origin(v);
    /* Even a requested stop may leave WAL that no standby has (stop_handover.c). */
    bool crashed = pg->crashed || (a->requests.stopping && v->lock_ours && pg->run == PG_RUN_NONE);

    v->pg = pg;
    if (crashed && a->crashed_ms == 0) {
        a->crashed_ms = v->now_ms;
        a->crashes += v->lock_ours && pg->crashed;
    }
    gather_steady(a, v, pg);
    if (!crashed)
        a->crashed_ms = 0;
    if (a->status.rest.len > 0 && (!crashed || !v->lock_ours))
        member_status_set_rest(&a->status, &(struct wal_rest){0});
    /* Not streaming counts only against a primary that is there to stream from. */
    if (streams(v, pg, origin) || pg->run != PG_RUN_UP || !pg->recovery || a->streaming_ms == 0 ||
        origin == NULL || !origin->fresh || !origin->primary)
        a->streaming_ms = v->now_ms;
    if (v->ready && !a->origin_known && pg->run == PG_RUN_UP && pg_position_ms(pg) != 0) {
        const struct state_member *self = state_find_member(dcs_state(a->cfg.dcs), v->name);

        a->origin_known = true; /* what an earlier agent had not compared yet, only the replicated state knows */
        a->uncompared = a->uncompared || (self != NULL && self->led_timeline >= pg->timeline);
    }
    if (streams(v, pg, origin)) {
        a->divergence = PG_FOUND_NOTHING;
        a->uncompared = false;
    }
    if (a->divergence == PG_FOUND_SAME && !a->config->tags.nostream && v->now_ms - a->streaming_ms >= RECOMPARE_MS &&
        v->now_ms - a->compared_ms >= RECOMPARE_MS)
        a->divergence = PG_FOUND_NOTHING;
    if (pg->run != PG_RUN_UP || !pg->recovery || pg->replayed_lsn > a->wal_gone_lsn)
        a->wal_gone_lsn = 0; /* it has come from elsewhere */
    /* An armed page is a holder's. If its agent died while PostgreSQL was being promoted, what still shows as
     * a standby opens in a moment: it counts as open until it is seen to be, or is gone. */
    if ((pg->data != PG_DATA_UNKNOWN && pg->order != PG_ORDER_LOOK && pg->run == PG_RUN_NONE) ||
        (pg->run == PG_RUN_UP && pg_position_ms(pg) != 0 && !pg->recovery))
        a->maybe_promoting = false;
    v->maybe_promoting = a->maybe_promoting;
    if (pg->run == PG_RUN_UP && pg_position_ms(pg) != 0 && !pg->recovery) {
        a->uncompared = false; /* the primary: others compare with it ... */
        a->was_open = true;
        a->start_deadline_ms = 0;
        a->lossless = PG_FOUND_NOTHING;
    } else if (a->was_open || (pg->run == PG_RUN_NONE && pg->data == PG_DATA_USED && !pg->standby_signal &&
                               a->divergence != PG_FOUND_SAME /* with this very holder: it starts in a moment */)) {
        a->uncompared = true; /* ... until it is one no more */
        a->was_open = false;
    }
    if (a->request_open_ms == 0 && v->request_due && pg->run == PG_RUN_UP && !pg->recovery)
        a->request_open_ms = v->now_ms;
    v->request_open_ms = a->request_open_ms;
    v->crashed_ms = a->crashed_ms;
    gather_start_deadline(a, v);
    v->lossless = a->lossless;
    v->lossless_lsn = a->lossless_lsn;
    memcpy(v->lossless_for, a->lossless_for, sizeof(v->lossless_for));
    v->rest_lsn = a->status.rest.len > 0 ? a->status.rest.lsn + a->status.rest.len : 0;
    v->rest_timeline = a->status.rest.timeline;
    v->rest_ms = a->rest_ms;
    v->divergence = a->divergence;
    v->wal_gone = a->wal_gone_lsn != 0;
    a->copied = a->copied && pg->run != PG_RUN_UP;
    v->copied = a->copied;
    v->was_demoted = a->was_demoted;
    v->uncompared = a->uncompared;
    v->promote_failed_recently = a->promote_failed_ms != 0 && v->now_ms < a->promote_failed_ms + a->dynconf.ttl_ms;
    v->rewind_failed = a->rewind_failed_ms != 0;
    v->rewind_again = v->now_ms > a->rewind_failed_ms + REWIND_RETRY_MS;
    v->clone_failed = a->clone_failed_ms != 0;
    v->clone_words = a->clone_words;
    v->clone_failed_recently = recently(a->clone_failed_ms, v->now_ms);
    v->start_failed_recently = recently(a->start_failed_ms, v->now_ms);
    v->order_failed_recently = recently(a->order_failed_ms, v->now_ms);
    v->not_streaming_ms = v->now_ms - a->streaming_ms;
    if (pg->run != PG_RUN_NONE) /* what is written from here on counts, too */
        a->stopped_lsn = a->stopped_timeline = 0;
    v->stopped_lsn = a->stopped_lsn;
    v->stopped_timeline = a->stopped_timeline;
    v->switching = a->switching;
    v->switching_since_ms = a->switching_since_ms;
    v->post_bootstrap_done = a->post_bootstrap_done;
    v->storage_stalled = !pg->storage_ok && pg->storage_ms != 0 &&
                         v->now_ms > pg->storage_ms + a->dynconf.storage_timeout_ms;
    if (v->lock_ours)
        a->requests.reinit_asked = false; /* it was about a standby */
    v->reinit_asked = a->requests.reinit_asked;
    v->restart_asked = a->requests.restart_asked;
    v->from_leader = a->requests.reinit_asked && a->requests.reinit_from_leader;
}

/* Note changes of the lock, on which some memory depends. */
static void gather_note_lock(struct agent *a, struct ha_view *v)
{
    struct dcs_peer list[MEMBERS_MAX];
    unsigned n;
    /* What kept several nodes from the free lock may have ended for all of them: their turns begin anew. */
    bool other_rules = v->phase == LOCK_FREE && v->initialized && a->lock_rules != a->settings.version;

    if (a->known_lock && a->lock_epoch == v->epoch && a->lock_phase == v->phase && !other_rules)
        return;
    if (!a->known_lock || a->lock_epoch != v->epoch) {
        a->divergence = PG_FOUND_NOTHING;
        a->rewind_failed_ms = 0;
        a->clone_failed_ms = 0;
        if (v->initialized)
            a->order_failed_ms = 0; /* a failed initdb is remembered: others have their turn */
    }
    a->free_since_ms = 0;
    a->fresh_at_free_nr = 0;
    if (v->phase == LOCK_FREE) {
        a->free_since_ms = v->now_ms;
        n = dcs_peers(a->cfg.dcs, list, MEMBERS_MAX);
        for (unsigned i = 0; i < n; i++) {
            if (list[i].status != NULL && list[i].info->connected &&
                v->now_ms - list[i].status_ms <= FRESH_MS)
                a->fresh_at_free[a->fresh_at_free_nr++] = list[i].info->id;
        }
        a->cfg.postgres.refresh(a->cfg.postgres.ctx);
    }
    a->known_lock = true;
    a->lock_epoch = v->epoch;
    a->lock_phase = v->phase;
    a->lock_rules = a->settings.version;
    v->free_since_ms = a->free_since_ms;
}

/* Who is not reached, and what is known of the reason. */
static void gather_waiting(const struct agent *a, struct ha_view *v)
{
    struct dcs_peer list[MEMBERS_MAX];
    unsigned n = dcs_peers(a->cfg.dcs, list, MEMBERS_MAX);
    size_t at = (size_t)snprintf(v->waiting, sizeof(v->waiting), "waiting for a majority of the voters");

    for (unsigned i = 0; i < n && at < sizeof(v->waiting); i++) {
        const struct peer_info *p = list[i].info;

        if (!p->connected)
            at += (size_t)snprintf(v->waiting + at, sizeof(v->waiting) - at, "; %s: %s", p->address,
                                   p->refusal[0] != 0 ? p->refusal : "not reached yet");
    }
}

/* Whoever starts a primary in pause while nobody leads wants it to (behaviour.md 12). One that was promoted by hand may be
 * on a timeline with another one's number (S8). Without a majority the others may be resumed, and lead. */
static void gather_by_hand(struct agent *a, struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    struct guard_facts page;
    bool stranger, about_to;

    if (pg->run == PG_RUN_UP && pg_position_ms(pg) != 0 && pg->recovery && pg->standby_signal)
        a->standby_pid = pg->pid;
    a->cfg.guard.facts(a->cfg.guard.ctx, &page);
    stranger = pg->adopted && pg->pid != 0 && pg->pid != a->standby_pid && !page.armed && page.unenforced == 0 &&
               ha_view_writable(v);
    about_to = v->phase == LOCK_FREE || (a->by_hand && ha_view_holds(v) && !v->leased);
    a->by_hand = v->ready && (v->quorum || pg->run == PG_RUN_STARTING) && v->initialized && v->dynconf->pause && stranger && about_to;
    v->by_hand = a->by_hand;
}

static void gather_lag(struct agent *a, struct ha_view *v)
{
    if (a->lag_reference_ms != pg_position_ms(v->pg)) {
        a->lag_reference_ms = pg_position_ms(v->pg);
        a->lag_reference_lsn = v->holder_lsn;
    }
    v->lag_reference_lsn = a->lag_reference_lsn;
    v->fork_lsn = candidate_fork_lsn(dcs_state(a->cfg.dcs), v->pg->timeline);
}

static void gather_own_slots(const struct agent *a, struct ha_view *v)
{
    v->slots_missing = agent_slots_missing(a, &a->status);
    v->slots_unready = agent_slots_unready(a, &a->status);
}

static void gather_yield(struct agent *a, struct ha_view *v)
{
    v->inspected_ms = a->inspected_ms;
    v->yield = a->yield;
    yield_advance(v);
    a->yield = v->yield;
    v->promote_failed_recently = v->promote_failed_recently || yield_sits_out(v);
    if (v->yield.phase != YIELD_RELEASING)
        return;
    a->holder_lsn = yield_reference_lsn(v); /* the next election measures lag against the lost primary */
    if (yield_sync_record(v, &a->sync.step.record)) {
        a->sync.step.action = SYNC_PUBLISH;
        snprintf(a->sync.step.reason, sizeof(a->sync.step.reason), "passing the synchronous set on to a successor");
    }
}

void agent_gather(struct agent *a, struct ha_view *v)
{
    const struct config *c = a->config;
    struct dcs *d = a->cfg.dcs;

    memset(v, 0, offsetof(struct ha_view, peers)); /* and of those, the first peers_nr are set */
    v->now_ms = a->cfg.clock->now_ms(a->cfg.clock->ctx);
    snprintf(v->name, sizeof(v->name), "%s", c->name);
    v->node_id = dcs_identity(d)->id;
    v->quorum = dcs_quorum(d);
    a->no_quorum_ms = v->quorum ? 0 : a->no_quorum_ms != 0 ? a->no_quorum_ms : v->now_ms;
    v->no_quorum_ms = a->no_quorum_ms;
    v->caught_up = dcs_caught_up(d);
    v->ready = dcs_ready(d) && v->caught_up;
    a->ready_ms = !v->ready ? 0 : a->ready_ms != 0 ? a->ready_ms : v->now_ms;
    v->ready_since_ms = a->ready_ms;
    v->recorded = state_find_member_id(dcs_state(d), v->node_id) != NULL;
    v->joined = a->joined_at_start;
    v->superseded = dcs_superseded(d);
    v->unmet = !dcs_met(d);
    v->barred = !state_failsafe_allows(dcs_state(d), v->node_id);
    v->has_space = dcs_has_space(d);
    dcs_waiting(d, v->waiting, sizeof(v->waiting));
    if (v->waiting[0] == 0 && !v->ready)
        gather_waiting(a, v);
    gather_cluster(a, v);
    gather_lock(a, v);
    if (v->ready)
        gather_note_lock(a, v);
    gather_peers(a, v);
    gather_holder_lsn(a, v);
    gather_remote(a, v);
    gather_postgres(a, v);
    gather_lag(a, v);
    gather_by_hand(a, v);
    v->nofailover = c->tags.nofailover; /* which a priority of 0 sets, too */
    v->priority = c->tags.failover_priority;
    gather_own_slots(a, v);
    v->slots_suspect = v->pg->recovery && v->pg->files_ms > v->pg->query_ms &&
                       (a->slots.memory.suspect || v->pg->copies_timeline < v->pg->timeline);
    v->may_bootstrap = c->bootstrap != NULL;
    v->initial_primary = c->raft.initial_primary != NULL && strcmp(c->raft.initial_primary, c->name) == 0;
    v->initial_primary_other = c->raft.initial_primary != NULL && !v->initial_primary;
    v->nostream = c->tags.nostream;
    snprintf(v->replicatefrom, sizeof(v->replicatefrom), "%s",
             c->tags.replicatefrom != NULL ? c->tags.replicatefrom : "");
    v->has_backup = (v->phase == LOCK_FREE || a->dynconf.standby_cluster != NULL) && gather_has_backup(a);
    v->use_pg_rewind = a->settings.use_pg_rewind;
    v->replace_on_diverged = a->settings.replace_on_diverged;
    v->replace_on_rewind_failure = a->settings.replace_on_rewind_failure;
    v->guard_dead = !a->cfg.guard.alive(a->cfg.guard.ctx);
    v->watchdog_failed =
        v->guard_dead || (a->cfg.watchdog.feed != NULL && !a->cfg.watchdog.usable(a->cfg.watchdog.ctx));
    v->witness = c->witness;
    v->stopping = a->requests.stopping;
    /* What is waited for after that, the release of the lock, begins when PostgreSQL has ended. */
    if (v->stopping && !ha_view_leaves_postgres(v) &&
        (v->pg->run != PG_RUN_NONE || v->pg->order != PG_ORDER_NONE))
        a->stopping_since_ms = v->now_ms;
    v->stopping_since_ms = a->stopping_since_ms;
    v->stop_asked_ms = a->requests.stop_asked_ms;
    v->stop_restarted = a->stop_restarted;
    agent_gather_sync(a, v);
    gather_yield(a, v);
}

void agent_view(const struct agent *a, struct ha_view *ret)
{
    memcpy(ret, &a->view, offsetof(struct ha_view, peers));
    ret->now_ms = a->cfg.clock->now_ms(a->cfg.clock->ctx);
    ret->pg = agent_facts(a); /* these two are not set before the first decision */
    ret->dynconf = &a->dynconf;
    gather_peers(a, ret);
    gather_own_slots(a, ret); /* the status was published after the last decision */
}
