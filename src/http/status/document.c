#include "http/internal.h"

#include "pgquorum/pgdata/pgparse.h"

#include <stdlib.h>
#include <string.h>

/* The status document (rest-api.md section 3). Nothing in it depends on the lease at this moment:
 * that is what the status code tells. So the text is kept until a fact it shows has changed. */

static bool effective_unknown(const struct member_status *self, const struct pg_facts *facts)
{
    return self->state == PG_RUNNING && !health_query_ok(facts);
}

static struct api_xlog document_xlog(struct json_pool *pool, const struct pg_facts *facts)
{
    struct api_xlog xlog = {.present = true};

    if (!facts->recovery) {
        xlog.location = json_known((int64_t)facts->flush_lsn);
        return xlog;
    }
    xlog.received_location =
        json_known((int64_t)(facts->received_lsn != 0 ? facts->received_lsn : facts->replayed_lsn));
    xlog.replayed_location = json_known((int64_t)facts->replayed_lsn);
    xlog.replayed_timestamp = facts->replayed_us == 0 ? "" : json_pool_text(pool, json_time(facts->replayed_us, ' '));
    xlog.paused = json_decided(facts->replay_paused);
    return xlog;
}

static void document_senders(struct api_status *doc, const struct pg_facts *facts)
{
    struct api_sender *rows =
        facts->senders_nr > 0 ? json_pool_array(&doc->pool, facts->senders_nr, sizeof(*rows)) : NULL;

    if (rows == NULL)
        return;
    doc->replication = rows;
    EACH_OF(facts->senders, facts->senders_nr, s) {
        rows[doc->replication_nr++] = (struct api_sender){.present = true,
                                                          .usename = s->usename,
                                                          .application_name = s->application_name,
                                                          .client_addr = s->client_addr,
                                                          .state = s->state,
                                                          .sync_state = s->sync_state,
                                                          .sync_priority = (uint64_t)s->sync_priority};
    }
}

static void document_query(struct api_status *doc, const struct pg_facts *facts)
{
    if (facts->postmaster_start_us != 0)
        doc->postmaster_start_time = json_pool_text(&doc->pool, json_time(facts->postmaster_start_us, ' '));
    doc->server_version = json_known(facts->server_version);
    doc->xlog = document_xlog(&doc->pool, facts);
    doc->timeline = facts->timeline;
    doc->foreign_timeline = facts->timelines.foreign;
    doc->replication_state = health_replication_state(facts);
    document_senders(doc, facts);
}

/* What an operator sets out to repeat: the schedule and its filters, not our own bookkeeping. */
static json_t *document_scheduled_restart(const struct member_status *self)
{
    json_t *scheduled = json_from_text(self->scheduled_restart);

    if (json_is_object(scheduled))
        json_object_del(scheduled, "postmaster_start_time");
    return scheduled;
}

bool document_has_positions(const struct member_status *s)
{
    return s->state == PG_RUNNING || s->state == PG_STARTING || s->state == PG_RESTARTING;
}

static void member_key_positions(json_t *key, const struct member_status *s)
{
    json_add_nonzero(key, "timeline", s->timeline);
    json_add_nonzero(key, "xlog_location", member_status_lsn(s));
    if (s->role == ROLE_PRIMARY)
        return;
    json_add_nonzero(key, "receive_lsn", s->received_lsn);
    json_add_nonzero(key, "replay_lsn", s->replayed_lsn);
    if (s->streaming || s->in_archive_recovery)
        json_add(key, "replication_state", json_string(s->streaming ? "streaming" : "in archive recovery"));
}

/* What Patroni's member key has besides the record: here it comes from the member's newest status, not the log. */
void document_member_key(json_t *key, const struct agent_member *m)
{
    const struct member_status *s = m->status;
    bool silent = m->state == API_UNREACHABLE;

    if (m->record != NULL && m->record->role == MEMBER_WITNESS) {
        json_add(key, "state", json_string(api_state_text(m->state)));
        json_add(key, "role", json_string(api_role_text(m->role)));
        return;
    }
    json_add(key, "state", json_string(silent || s == NULL ? api_state_text(m->state) : pg_state_text(s->state)));
    if (silent || s == NULL)
        return; /* what it said last is no news */
    json_add(key, "role", json_string(pg_role_text(s->role)));
    if (document_has_positions(s))
        member_key_positions(key, s);
    if (s->checkpoint_pending)
        json_add(key, "checkpoint_after_promote", json_false());
    json_add_true(key, "pause", s->pause);
    json_add_true(key, "pending_restart", s->pending_restart);
    if (s->pending_restart)
        json_add(key, "pending_restart_reason", json_from_text(s->pending_restart_reason));
    json_add(key, "scheduled_restart", json_from_text(s->scheduled_restart));
    json_add(key, "age_ms", json_integer((json_int_t)m->age_ms));
}

json_t *document_failsafe(const struct http *h)
{
    const struct state *s = agent_state(h->agent);
    json_t *names = json_from_text(s->failsafe.names);

    if (json_is_object(names) || !agent_dynconf(h->agent)->failsafe_mode)
        return names;
    json_decref(names);
    return state_failsafe_members(s);
}

bool document_task_is_measured(const struct member_status *s)
{
    return s->task[0] != 0 && s->task_percent <= 100;
}

/* Of a server that does not run: which of the survivors has the newest data is asked when nobody can start one. */
static struct api_data document_data(const struct pg_facts *facts)
{
    uint32_t timeline;
    uint64_t lsn;
    bool exact;

    if (facts->run == PG_RUN_UP || !facts->control.valid || facts->control.state == PG_CONTROL_UNKNOWN)
        return (struct api_data){0};
    control_position(&facts->control, &timeline, &lsn, &exact);
    return (struct api_data){
        .present = true,
        .timeline = timeline,
        .location = lsn,
        .exact = exact,
        .wal_end = {.present = true, .timeline = facts->wal_end_timeline, .location = facts->wal_end_lsn}};
}

const char *document_cluster_identity(struct http *h, struct json_pool *pool)
{
    char identity[CLUSTER_IDENTITY_LEN];

    return dcs_cluster_identity(agent_dcs(h->agent), identity) ? json_pool_copy(pool, identity) : NULL;
}

/* For `recover`, which must not go on with the version that does not count. */
static struct api_superseded document_upgrade(const struct state_transition *t)
{
    if (t->upgrade.committed == 0)
        return (struct api_superseded){0};
    return (struct api_superseded){
        .present = true, .system_identifier = t->upgrade.other_system_id, .index = transition_superseded_index(t)};
}

static struct api_agent document_ours(struct http *h, struct json_pool *pool)
{
    const struct member_status *self = agent_self(h->agent);
    const struct state *state = agent_state(h->agent);
    struct api_agent ours = {.present = true,
                             .version = PGQUORUM_VERSION,
                             .cluster_identity = document_cluster_identity(h, pool),
                             .reason = agent_reason(h->agent),
                             .reason_code = reason_name(agent_reason_code(h->agent)),
                             .failure = agent_facts(h->agent)->failure,
                             .epoch = state->lock.epoch,
                             .fractional_ttl_ms = state->lock.ttl_ms % 1000 != 0 ? state->lock.ttl_ms : 0,
                             .timeline_floor = state->transition.floor,
                             .superseded = document_upgrade(&state->transition),
                             .task = self->task,
                             .reinit_dropped = agent_reinitialize_dropped(h->agent),
                             .reinit_dropped_because = self->reinit_dropped_because,
                             .reinit_keeps_files = agent_reinitialize_may_refuse(h->agent),
                             .reinit_refusal = agent_reinitialize_refusal(h->agent),
                             .vip = vip_document(&self->vip),
                             .data = document_data(agent_facts(h->agent))};

    if (document_task_is_measured(self)) {
        ours.task_percent = json_known(self->task_percent);
        ours.task_bytes = json_known((int64_t)self->task_bytes);
        ours.task_total_bytes = json_known((int64_t)self->task_total_bytes);
    }
    local_status_document(h, pool, &ours);
    ours.pgbouncer = pgbouncer_document(pool, self, &ours.pgbouncer_nr);
    return ours;
}

/* The configured tags; NULL none. A node that asks to be released as synchronous standby says so, too. */
static json_t *document_tags(struct http *h)
{
    const struct config_tags *tags = &h->config->tags;
    bool asks = agent_self(h->agent)->nosync && !tags->nosync;
    json_t *shown;

    if (!asks && json_object_size(tags->published) == 0)
        return NULL;
    shown = tags->published != NULL ? json_copy(tags->published) : json_object();
    if (asks) {
        json_add(shown, "nosync", json_true());
        json_add(shown, "sync_priority", json_integer(0));
    }
    return shown;
}

static json_t *document_build(struct http *h)
{
    const struct member_status *self = agent_self(h->agent);
    const struct pg_facts *facts = agent_facts(h->agent);
    const struct dynconf *d = agent_dynconf(h->agent);
    enum pg_role role = health_role(h);
    bool listed = role == ROLE_REPLICA && health_standby_listed(h);
    uint64_t system_id =
        facts->system_id != 0 ? facts->system_id : agent_state(h->agent)->cluster.system_id;
    document_auto struct api_status doc = {
        .present = true,
        .state = effective_unknown(self, facts) ? API_UNKNOWN : api_state_of(self->state),
        .role = h->config->witness ? API_WITNESS : api_role_of(role),
        .sync_standby = listed && d->sync_mode == SYNC_ON,
        .quorum_standby = listed && d->sync_mode == SYNC_QUORUM,
        .pause = d->pause,
        .cluster_unlocked = agent_cluster_unlocked(h->agent) || !health_view(h),
        .failsafe_mode_is_active = agent_failsafe_active(h->agent),
        .dcs_last_seen = (uint64_t)agent_dcs_last_seen(h->agent),
        .database_system_identifier = system_id,
        .pending_restart = self->pending_restart,
        .watchdog_failed = self->watchdog_failed,
        .patroni = {.present = true, .version = PATRONI_VERSION, .scope = h->config->scope, .name = h->config->name},
        .site = h->config->site,
    };
    struct json_pool *pool = &doc.pool;

    if (health_query_ok(facts))
        document_query(&doc, facts);
    doc.tags = api_tags_of(pool, json_pool_keep(pool, document_tags(h)));
    if (self->pending_restart)
        doc.pending_restart_reason = json_pool_keep(pool, json_from_text(self->pending_restart_reason));
    doc.scheduled_restart = api_scheduled_restart_of(pool, json_pool_keep(pool, document_scheduled_restart(self)));
    doc.pgquorum = document_ours(h, pool);
    return api_status_json(&doc);
}

static uint64_t text_hash(uint64_t hash, const char *text)
{
    if (text == NULL)
        return hash * 31 + 1;
    for (; *text != 0; text++)
        hash = (hash ^ (unsigned char)*text) * UINT64_C(0x100000001b3);
    return hash * 31 + 2;
}

/* Everything document_build() reads, cheaply; configuration and records by http_notify(). */
static void document_key(struct http *h, uint64_t key[20])
{
    const struct member_status *self = agent_self(h->agent);
    const struct pg_facts *facts = agent_facts(h->agent);
    uint64_t hash = UINT64_C(0xcbf29ce484222325);

    hash = text_hash(hash, self->pending_restart_reason);
    hash = text_hash(hash, self->scheduled_restart);
    hash = text_hash(hash, self->task);
    hash = text_hash(hash, agent_reason(h->agent)) * 31 + agent_reason_code(h->agent);
    hash = text_hash(hash, facts->failure);
    hash = (hash * 31 + self->task_bytes) * 31 + facts->wal_end_lsn;
    hash = hash * 31 + (facts->control.valid ? facts->control.checkpoint_lsn + facts->control.min_recovery_lsn : 0);
    memcpy(key,
           (uint64_t[20]){
               h->version + 1, /* never all zero: nothing is cached at first */
               agent_state(h->agent)->index,
               (uint64_t)agent_dcs_last_seen(h->agent),
               hash,
               (uint64_t)self->state,
               (uint64_t)self->role,
               (uint64_t)facts->run << 8 | (uint64_t)facts->recovery << 1 |
                   (uint64_t)facts->query_failing,
               facts->query_ms,
               facts->flush_lsn,
               facts->received_lsn,
               facts->replayed_lsn,
               facts->replayed_us,
               facts->timeline,
               (uint64_t)facts->receiver_streaming << 2 | (uint64_t)facts->archive_recovery << 1 |
                   (uint64_t)facts->replay_paused,
               facts->senders_nr,
               (uint64_t)self->pending_restart << 1 | (uint64_t)self->watchdog_failed,
               (uint64_t)agent_failsafe_active(h->agent) << 2 | (uint64_t)agent_cluster_unlocked(h->agent) << 1 |
                   (uint64_t)health_view(h),
               facts->system_id,
               self->task_percent,
               facts->postmaster_start_us,
           },
           20 * sizeof key[0]);
}

const char *document_status(struct http *h, bool concealed, size_t *ret_len)
{
    struct document *d = &h->documents[concealed];
    uint64_t key[20];
    json_t *doc;
    char *text;

    document_key(h, key);
    if (d->text == NULL || memcmp(key, d->key, sizeof key) != 0) {
        doc = concealed ? conceal_json(h, document_build(h)) : document_build(h);
        text = json_dumps(doc, JSON_REAL_PRECISION(15));
        json_decref(doc);
        if (text == NULL)
            return NULL;
        text_replace(&d->text, text);
        d->len = strlen(text);
        memcpy(d->key, key, sizeof key);
    }
    *ret_len = d->len;
    return d->text;
}

void document_close(struct document *d)
{
    free(d->text);
    *d = (struct document){0};
}
