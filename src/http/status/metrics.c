#include "http/internal.h"
#include "pgquorum/agent/policy/warm.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* GET /metrics: Prometheus text. Names and types of rest-api.md 4.6, then ours. */

enum { METRICS_LEN_MAX = 1 << 20 }; /* SLOTS_MAX slots with long names are half of it */

struct metrics {
    struct buf out;
    char labels[320];
};

/* Label values: backslash, quote and newline are escaped. */
void label_escape(const char *text, char *ret, size_t len)
{
    size_t n = 0;

    for (; *text != 0 && n + 3 < len; text++) {
        if (*text == '\\' || *text == '"' || *text == '\n')
            ret[n++] = '\\';
        ret[n++] = *text == '\n' ? 'n' : *text;
    }
    ret[n] = 0;
}

static void metrics_init(struct metrics *m, const struct config *config)
{
    char scope[2 * NAME_LEN], name[2 * NAME_LEN];

    buf_init(&m->out, METRICS_LEN_MAX);
    label_escape(config->scope, scope, sizeof scope);
    label_escape(config->name, name, sizeof name);
    snprintf(m->labels, sizeof m->labels, "{scope=\"%s\",name=\"%s\"}", scope, name);
}

void metric_head(struct buf *out, const char *name, const char *type, const char *help)
{
    buf_printf(out, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}

static void metric_text(struct metrics *m, const char *name, const char *type, const char *help,
                        const char *value)
{
    metric_head(&m->out, name, type, help);
    buf_printf(&m->out, "%s%s %s\n", name, m->labels, value);
}

static void metric_number(struct metrics *m, const char *name, const char *type, const char *help,
                          uint64_t value)
{
    char text[32];

    snprintf(text, sizeof text, "%llu", (unsigned long long)value);
    metric_text(m, name, type, help, text);
}

static void gauge(struct metrics *m, const char *name, const char *help, uint64_t value)
{
    metric_number(m, name, "gauge", help, value);
}

static void counter(struct metrics *m, const char *name, const char *help, uint64_t value)
{
    metric_number(m, name, "counter", help, value);
}

static void gauge_time(struct metrics *m, const char *name, const char *help, uint64_t wall_us)
{
    char text[40];

    snprintf(text, sizeof text, "%llu.%06llu", (unsigned long long)(wall_us / 1000000),
             (unsigned long long)(wall_us % 1000000));
    metric_text(m, name, "gauge", help, wall_us == 0 ? "0" : text);
}

static void metric_state(struct metrics *m, const struct http *h)
{
    const struct member_status *self = agent_self(h->agent);
    bool unknown = self->state == PG_RUNNING && !health_query_ok(agent_facts(h->agent));
    const char *name = "patroni_postgres_state";
    int number = unknown ? -1 : (int)self->state;

    buf_printf(&m->out, "# HELP %s Numeric representation of Postgres state.\n# Values:", name);
    for (int i = PG_INITDB; i <= PG_CRASHED; i++)
        buf_printf(&m->out, " %d=%s,", i, pg_state_metric((enum pg_state)i));
    buf_printf(&m->out, " -1=unknown\n# TYPE %s gauge\n%s%s %d\n", name, name, m->labels, number);
}

static void metrics_postgres(struct metrics *m, struct http *h, const struct health_facts *f)
{
    const struct pg_facts *facts = agent_facts(h->agent);
    bool ok = health_query_ok(facts), primary = ok && !facts->recovery;
    bool standby = ok && facts->recovery;
    uint64_t received = facts->received_lsn != 0 ? facts->received_lsn : facts->replayed_lsn;

    gauge(m, "patroni_postgres_running", "1 if Postgres is running, 0 otherwise.", f->running);
    gauge_time(m, "patroni_postmaster_start_time", "Epoch seconds since Postgres started.",
               ok ? facts->postmaster_start_us : 0);
    gauge(m, "patroni_primary", "1 if this node runs as primary, 0 otherwise.",
          f->role == ROLE_PRIMARY);
    counter(m, "patroni_xlog_location", "Flush position of the WAL in bytes, 0 on replicas.",
            primary ? facts->flush_lsn : 0);
    gauge(m, "patroni_standby_leader", "1 if this node leads a standby cluster, 0 otherwise.",
          f->role == ROLE_STANDBY_LEADER);
    gauge(m, "patroni_replica", "1 if this node runs as replica, 0 otherwise.",
          f->role == ROLE_REPLICA);
    gauge(m, "patroni_sync_standby", "1 if this node is a synchronous standby, 0 otherwise.",
          f->sync_standby);
    gauge(m, "patroni_quorum_standby", "1 if this node is a quorum standby, 0 otherwise.",
          f->quorum_standby);
    counter(m, "patroni_xlog_received_location", "Received WAL position in bytes, 0 on a primary.",
            standby ? received : 0);
    counter(m, "patroni_xlog_replayed_location", "Replayed WAL position in bytes, 0 on a primary.",
            standby ? facts->replayed_lsn : 0);
    gauge_time(m, "patroni_xlog_replayed_timestamp", "Time of the last replayed transaction.",
               standby ? facts->replayed_us : 0);
    gauge(m, "patroni_xlog_paused", "1 if WAL replay is paused, 0 otherwise.",
          standby && facts->replay_paused);
    gauge(m, "patroni_postgres_streaming", "1 if the WAL receiver is streaming, 0 otherwise.",
          f->replication_state == API_STREAMING);
    gauge(m, "patroni_postgres_in_archive_recovery",
          "1 if WAL is restored from the archive, 0 otherwise.",
          f->replication_state == API_IN_ARCHIVE_RECOVERY);
    gauge(m, "patroni_postgres_server_version", "Version of Postgres (if running), 0 otherwise.",
          ok ? (uint64_t)facts->server_version : 0);
}

/* Without TLS it has no sample, so that an alert does not take 0 for an expired certificate. */
static void metric_api_certificate(struct metrics *m, const struct http *h)
{
    const char *name = "patroni_restapi_certificate_expiry";
    int64_t end_s = local_status_now(h).expiry[CERTIFICATE_API].end_s;

    metric_head(&m->out, name, "gauge", "Epoch seconds when the certificate of the REST API expires.");
    if (end_s != 0)
        buf_printf(&m->out, "%s%s %lld\n", name, m->labels, (long long)end_s);
}

static void metrics_cluster(struct metrics *m, struct http *h)
{
    const struct member_status *self = agent_self(h->agent);
    const struct pg_facts *facts = agent_facts(h->agent);
    const struct dynconf *d = agent_dynconf(h->agent);
    const struct config_tags *tags = &h->config->tags;
    json_auto_t *failsafe = document_failsafe(h);

    gauge(m, "patroni_cluster_unlocked", "1 if the cluster has no leader, 0 otherwise.",
          agent_cluster_unlocked(h->agent) || !health_view(h));
    gauge(m, "patroni_failsafe_mode_is_active", "1 if failsafe mode is active, 0 otherwise.",
          agent_failsafe_active(h->agent));
    gauge(m, "patroni_failsafe_mode_enabled", "1 if failsafe mode is enabled, 0 otherwise.",
          d->failsafe_mode);
    gauge(m, "patroni_failsafe_member", "1 if this node is in the failsafe record, 0 otherwise.",
          json_object_get(failsafe, h->config->name) != NULL);
    gauge(m, "patroni_postgres_timeline", "Timeline of this node (if running), 0 otherwise.",
          health_query_ok(facts) ? facts->timeline : 0);
    gauge(m, "patroni_dcs_last_seen", "Epoch seconds of the last contact with the cluster.",
          (uint64_t)agent_dcs_last_seen(h->agent));
    gauge(m, "patroni_pending_restart", "1 if this node needs a restart, 0 otherwise.",
          self->pending_restart);
    gauge(m, "patroni_is_paused", "1 if the cluster is paused, 0 otherwise.", d->pause);
    metric_state(m, h);
    metric_api_certificate(m, h);
    gauge(m, "patroni_failover_priority", "Failover priority, 0 if this node may not fail over.",
          tags->nofailover || tags->failover_priority < 0 ? 0 : (uint64_t)tags->failover_priority);
}

/* What a failure now would meet. */
static void metrics_outlook(struct metrics *m, struct http *h)
{
    struct forecast *f = forecast_new(h->agent);
    bool alive, armed;

    agent_guard(h->agent, &alive, &armed);
    gauge(m, "pgquorum_guard_alive", "1 if the guard process runs, 0 otherwise.", alive);
    gauge(m, "pgquorum_guard_armed", "1 if the guard would end PostgreSQL in time should the agent die.", armed);
    gauge(m, "pgquorum_raft_voters", "Voters of the Raft group.", f != NULL ? f->voters : 0);
    gauge(m, "pgquorum_raft_voters_reachable", "Voters that this node is in contact with, itself included.",
          f != NULL ? f->voters_reachable : 0);
    gauge(m, "pgquorum_successors", "Members that could take over from the leader now.",
          f != NULL ? forecast_eligible(f) : 0);
    sites_metrics(f, m->labels, &m->out);
    free(f);
}

/* Samples of all slots of this node under one head. */
static void metric_slots(struct metrics *m, const struct pg_facts *facts, const char *name, const char *help,
                         bool retained)
{
    uint64_t end = facts->recovery ? facts->replayed_lsn : facts->flush_lsn;

    metric_head(&m->out, name, "gauge", help);
    EACH_OF(facts->slots, facts->slots_nr, slot) {
        uint64_t value = !retained                                              ? slot->active
                         : slot->restart_lsn != 0 && end > slot->restart_lsn ? end - slot->restart_lsn
                                                                                : 0;

        buf_printf(&m->out, "%s%.*s,slot=\"%s\",type=\"%s\"} %llu\n", name, (int)strlen(m->labels) - 1, m->labels,
                   slot->name, slot->logical ? "logical" : "physical", (unsigned long long)value);
    }
}

static void metrics_archive(struct metrics *m, const struct archive_status *archive)
{
    gauge(m, "pgquorum_archive_failing", "1 if WAL on this node cannot be archived, 0 otherwise.", archive->error[0] != 0);
    gauge(m, "pgquorum_archive_pending_files", "Files in pg_wal that wait to be archived.", archive->pending_files);
    gauge(m, "pgquorum_archive_pending_bytes", "Size of the files in pg_wal that wait to be archived.", archive->pending_bytes);
    gauge(m, "pgquorum_archive_kept_files", "Unarchived files that this former primary keeps.", archive->kept_files);
    gauge(m, "pgquorum_archive_kept_bytes", "Size of the unarchived files that this former primary keeps.", archive->kept_bytes);
    gauge(m, "pgquorum_archive_age_seconds", "Age of the oldest unarchived file on this node, 0 without one.", archive->age_s);
}

static void metrics_backups(struct metrics *m, struct http *h)
{
    json_auto_t *report = backups_report(h), *own = json_from_text(agent_self(h->agent)->repository);

    gauge(m, "pgquorum_backup_last_timestamp_seconds", "When the last backup ended, 0 without one.",
          member_count(report, "ended"));
    gauge(m, "pgquorum_backup_last_full_timestamp_seconds", "When the last full backup ended, 0 without one.",
          member_count(report, "full_ended"));
    gauge(m, "pgquorum_backup_last_proof_timestamp_seconds", "When a restore test last passed, 0 if never.",
          member_count(report, "proven"));
    gauge(m, "pgquorum_backup_repository_failing", "1 if this node cannot use the backup repository, 0 otherwise.",
          json_given(own, "error") != NULL);
    gauge(m, "pgquorum_backup_repository_size_bytes", "Size of the repository's file system, 0 if it is not mounted.",
          member_count(own, "size"));
    gauge(m, "pgquorum_backup_repository_free_bytes", "Free space of that file system.", member_count(own, "free"));
}

static void metrics_warm(struct metrics *m, struct warm_result last)
{
    gauge(m, "pgquorum_warm_buffer_blocks", "Blocks of the primary's cache that this node last loaded into shared buffers.",
          last.buffers);
    gauge(m, "pgquorum_warm_file_blocks", "Those that it loaded only into the kernel's cache.", last.files);
}

static void metrics_vip(struct metrics *m, const struct vip_status *vip)
{
    gauge(m, "pgquorum_vip_held", "1 if the virtual IP is on this host, 0 otherwise.", vip->held);
    gauge(m, "pgquorum_vip_failing", "1 if this node cannot set, announce or remove the virtual IP, 0 otherwise.",
          vip->error[0] != 0);
    gauge(m, "pgquorum_vip_conflict", "1 if another machine answers for the virtual IP, 0 otherwise.", vip->conflict[0] != 0);
}

static unsigned peers_connected(struct dcs *dcs)
{
    unsigned connected = 0;

    EACH_PEER(dcs, peer)
        connected += peer->info->connected;
    return connected;
}

static void metrics_ours(struct metrics *m, struct http *h)
{
    struct dcs *dcs = agent_dcs(h->agent);
    const struct engine *e = dcs_engine(dcs);
    unsigned major = 0, minor = 0, patch = 0;
    uint64_t left_ms = agent_lease_left_ms(h->agent);
    char text[40];

    sscanf(PGQUORUM_VERSION, "%u.%u.%u", &major, &minor, &patch);
    snprintf(text, sizeof text, "%02u%02u%02u", major % 100, minor % 100, patch % 100);
    metric_text(m, "pgquorum_version", "gauge", "Version of pgquorum without periods.", text);
    snprintf(text, sizeof text, "%llu.%03llu", (unsigned long long)(left_ms / 1000),
             (unsigned long long)(left_ms % 1000));
    metric_text(m, "pgquorum_lease_left_seconds", "gauge",
                "What is left of this node's leader lease, 0 without one.", text);
    gauge(m, "pgquorum_wal_gone",
          "1 if the primary has removed WAL that this standby needs, 0 otherwise.",
          agent_wal_gone(h->agent));
    gauge(m, "pgquorum_config_refused", "1 if PostgreSQL refuses a part of its configuration, 0 otherwise.",
          agent_self(h->agent)->config_refused[0] != 0);
    gauge(m, "pgquorum_config_fallback", "1 if PostgreSQL runs with the last working configuration, 0 otherwise.",
          agent_self(h->agent)->config_fallback[0] != 0);
    gauge(m, "pgquorum_epoch", "Epoch of the leader lock: grows by one with each failover and switchover.",
          agent_state(h->agent)->lock.epoch);
    gauge(m, "pgquorum_timelines_skipped", "Timeline IDs below this node's timeline that are not its ancestors.",
          agent_facts(h->agent)->timelines.skipped_nr);
    gauge(m, "pgquorum_foreign_timeline", "Highest timeline ID in this node's archive above the cluster's own, 0 if none.",
          agent_facts(h->agent)->timelines.foreign);
    gauge(m, "pgquorum_history_files_unarchived", "Timeline history files that may be missing from this node's archive.",
          agent_facts(h->agent)->timelines.unarchived_nr);
    gauge(m, "pgquorum_raft_term", "Raft term.", e != NULL ? engine_term(e) : 0);
    gauge(m, "pgquorum_raft_commit_index", "Raft commit index.",
          e != NULL ? engine_commit_index(e) : 0);
    gauge(m, "pgquorum_raft_applied_index", "Last Raft entry applied on this node.",
          e != NULL ? engine_applied_index(e) : 0);
    gauge(m, "pgquorum_raft_leader", "1 if this node is the Raft leader, 0 otherwise.",
          e != NULL && engine_state(e) == ENGINE_LEADER);
    gauge(m, "pgquorum_quorum", "1 if this node is in contact with a majority, 0 otherwise.",
          agent_quorum(h->agent));
    gauge(m, "pgquorum_peers_connected", "Nodes this node is connected to.", peers_connected(dcs));
    metrics_outlook(m, h);
    metrics_vip(m, &agent_self(h->agent)->vip);
    metrics_archive(m, &agent_facts(h->agent)->archive);
    metrics_backups(m, h);
    metrics_warm(m, warm_result_of(json_object_get(local_status_now(h).warm, "result")));
    metric_slots(m, agent_facts(h->agent), "pgquorum_slot_active", "1 if the replication slot is in use, 0 otherwise.",
                 false);
    metric_slots(m, agent_facts(h->agent), "pgquorum_slot_retained_bytes", "WAL kept for the replication slot.", true);
}

void api_metrics(struct http_request *r)
{
    struct http *h = r->http;
    struct health_facts facts;
    struct metrics m;

    metrics_init(&m, h->config);
    health_facts(h, &facts);
    metric_text(&m, "patroni_version", "gauge", "Patroni semver without periods.",
                HTTP_PATRONI_VERSION_METRIC);
    metrics_postgres(&m, h, &facts);
    metrics_cluster(&m, h);
    metrics_ours(&m, h);
    local_status_metrics(h, m.labels, &m.out);
    pgbouncer_metrics(agent_self(h->agent), m.labels, &m.out);
    slots_metrics(h, m.labels, &m.out);
    samples_metrics(h, m.labels, &m.out);
    findings_metrics(h, m.labels, &m.out);
    if (m.out.failed)
        reply_error(r, 500, err_text(ERR_NOMEM));
    else
        reply_body(r, 200, "text/plain", NULL, m.out.bytes, m.out.len);
    buf_close(&m.out);
}
