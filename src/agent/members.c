#include "agent_private.h"
#include "gather.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/jobs.h"
#include "pgquorum/base/utf8.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

/* What the API and the CLI are told: all from memory. */

enum { UNREACHABLE_MS = 4000 };

static bool member_is_witness(const struct agent_member *m)
{
    return m->record != NULL && m->record->role == MEMBER_WITNESS;
}

static enum api_state member_state(const struct agent_member *m)
{
    const struct member_status *s = m->status;

    if (s == NULL || (m->absent && (s->state != PG_STOPPED || member_is_witness(m))))
        return API_UNREACHABLE;
    if (member_is_witness(m))
        return API_RUNNING;
    if (s->state == PG_RUNNING && (s->obstacles & OBSTACLE_BIT(OBSTACLE_STALE_POSITION)) != 0)
        return API_UNKNOWN;
    if (s->state == PG_RUNNING && s->role != ROLE_PRIMARY && (s->streaming || s->in_archive_recovery))
        return s->streaming ? API_STREAMING : API_IN_ARCHIVE_RECOVERY;
    return api_state_of(s->state);
}

static enum api_role member_role(const struct agent *a, const struct agent_member *m)
{
    if (m->leader)
        return m->status != NULL && m->status->role == ROLE_STANDBY_LEADER ? API_STANDBY_LEADER : API_LEADER;
    if (member_is_witness(m))
        return API_WITNESS;
    if (a->dynconf.sync_mode != SYNC_OFF && sync_trusts(dcs_state(a->cfg.dcs), m->name))
        return a->dynconf.sync_mode == SYNC_QUORUM ? API_QUORUM_STANDBY : API_SYNC_STANDBY;
    return API_REPLICA;
}

static void member_fill(const struct agent *a, struct agent_member *m, bool connected)
{
    const struct state *s = dcs_state(a->cfg.dcs);

    m->self = strcmp(m->name, a->config->name) == 0;
    m->leader = s->lock.phase == LOCK_HELD && strcmp(s->lock.holder, m->name) == 0;
    m->absent = !m->self && (!connected || m->age_ms > UNREACHABLE_MS);
    m->state = member_state(m);
    m->role = member_role(a, m);
    m->lsn = m->status != NULL ? member_status_lsn(m->status) : 0;
    gather_address(m->record->conn_url, m->host, &m->port);
}

static int member_compare(const void *x, const void *y)
{
    const struct agent_member *a = x, *b = y;

    return strcmp(a->name, b->name);
}

unsigned agent_members(const struct agent *a, struct agent_member *ret, unsigned max)
{
    const struct state *s = dcs_known_state(a->cfg.dcs);
    uint64_t now_ms = a->cfg.clock->now_ms(a->cfg.clock->ctx);
    struct dcs_peer peers[MEMBERS_MAX];
    unsigned peers_nr = dcs_peers(a->cfg.dcs, peers, MEMBERS_MAX), n = 0;

    for (unsigned i = 0; i < s->members_nr && n < max; i++) {
        struct agent_member *m = &ret[n++];
        bool connected = false;

        *m = (struct agent_member){.record = &s->members[i], .age_ms = UINT64_MAX};
        memcpy(m->name, s->members[i].name, sizeof(m->name));
        if (strcmp(m->name, a->config->name) == 0) {
            m->status = &a->status;
            m->age_ms = 0;
            if (a->view.raft.dispute.standing == STANDING_SELF_STALE)
                m->refusal = a->view.raft.dispute.text;
        }
        for (unsigned k = 0; k < peers_nr && m->status == NULL; k++) {
            if (peers[k].info->id != s->members[i].node_id)
                continue;
            if (peer_is_refused(peers[k].info) && peers[k].info->dispute.standing != STANDING_SELF_STALE) {
                m->refusal = peers[k].info->refusal;
                m->refusal_code = peers[k].info->refusal_code;
                m->too_old = peers[k].info->too_old;
            }
            if (peers[k].status == NULL)
                continue;
            m->status = peers[k].status;
            m->age_ms = now_ms - peers[k].status_ms;
            connected = peers[k].info->connected;
        }
        member_fill(a, m, connected);
    }
    qsort(ret, n, sizeof(ret[0]), member_compare);
    return n;
}

/* Only the Raft leader says so, and it may be the very member that was removed: the statuses count, not the records. */
const char *agent_membership(const struct agent *a)
{
    uint64_t now_ms = a->cfg.clock->now_ms(a->cfg.clock->ctx);

    EACH_PEER(a->cfg.dcs, peer) {
        if (peer->status != NULL && peer->status->membership[0] != 0 && peer->info->connected &&
            now_ms - peer->status_ms <= UNREACHABLE_MS)
            return peer->status->membership;
    }
    return a->status.membership;
}

const struct config *agent_config(const struct agent *a)
{
    return a->config;
}

const struct dynconf *agent_dynconf(const struct agent *a)
{
    return &a->dynconf;
}

const struct state *agent_state(const struct agent *a)
{
    return dcs_state(a->cfg.dcs);
}

const struct member_status *agent_self(const struct agent *a)
{
    return &a->status;
}

const struct pg_facts *agent_facts(const struct agent *a)
{
    return a->cfg.postgres.facts(a->cfg.postgres.ctx);
}

struct dcs *agent_dcs(struct agent *a)
{
    return a->cfg.dcs;
}

bool agent_wal_gone(const struct agent *a)
{
    return a->memory.rejoin.wal_gone_lsn != 0;
}

uint64_t agent_lease_left_ms(const struct agent *a)
{
    const struct state_lock *lock = &dcs_state(a->cfg.dcs)->lock;
    uint64_t now_ms = a->cfg.clock->now_ms(a->cfg.clock->ctx);
    uint64_t until_ms;

    if (lock->phase != LOCK_HELD || dcs_lease_holding(a->cfg.dcs) != lock->epoch)
        return 0;
    until_ms = dcs_lease_until(a->cfg.dcs);
    return until_ms > now_ms ? until_ms - now_ms : 0;
}

uint32_t agent_configured_ttl_ms(const struct agent *a)
{
    return dynconf_lease_ms(&a->dynconf, dcs_state(a->cfg.dcs)->fractional_ttl);
}

uint32_t agent_ttl_ms(const struct agent *a)
{
    uint32_t recorded_ms = dcs_state(a->cfg.dcs)->lock.ttl_ms, running_ms = dcs_lease_ttl(a->cfg.dcs);
    uint32_t ttl_ms = agent_configured_ttl_ms(a);
    struct guard_facts page;

    if (running_ms == 0) {
        a->cfg.guard.facts(a->cfg.guard.ctx, &page);
        running_ms = guard_ttl_ms(&page);
    }
    if (recorded_ms != 0 && recorded_ms < ttl_ms)
        ttl_ms = recorded_ms;
    return running_ms != 0 && running_ms < ttl_ms ? running_ms : ttl_ms;
}

bool agent_holds(const struct agent *a)
{
    return a->view.raft.ready && ha_view_holds(&a->view);
}

bool agent_is_leader(const struct agent *a)
{
    return agent_lease_left_ms(a) > 0 && agent_holds(a);
}

void agent_guard(const struct agent *a, bool *ret_alive, bool *ret_armed)
{
    struct guard_facts page;

    a->cfg.guard.facts(a->cfg.guard.ctx, &page);
    *ret_alive = a->cfg.guard.alive(a->cfg.guard.ctx);
    *ret_armed = page.armed;
}

bool agent_quorum(const struct agent *a)
{
    return dcs_quorum(a->cfg.dcs);
}

uint64_t agent_age_ms(const struct agent *a)
{
    return dcs_age_ms(a->cfg.dcs);
}

bool agent_cluster_unlocked(const struct agent *a)
{
    return dcs_state(a->cfg.dcs)->lock.phase != LOCK_HELD;
}

bool agent_failsafe_active(const struct agent *a)
{
    return dcs_failsafe_active(a->cfg.dcs);
}

uint64_t agent_leader_lsn(const struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    uint64_t lsn = a->view.lock.holder_lsn;

    if (strcmp(s->lock.holder, a->config->name) == 0 && a->status.flush_lsn > lsn)
        lsn = a->status.flush_lsn;
    return lsn;
}

uint64_t agent_wal_age_ms(const struct agent *a, uint64_t lsn)
{
    return wal_age_ms(&a->memory.wal_age, lsn, agent_now(a));
}

const char *agent_reason(const struct agent *a)
{
    return a->shown.reason;
}

enum reason agent_reason_code(const struct agent *a)
{
    return a->shown.code;
}

uint64_t agent_planned_ms(const struct agent *a)
{
    return a->wake_ms;
}

bool agent_removed(const struct agent *a)
{
    return dcs_removed(a->cfg.dcs);
}

int64_t agent_dcs_last_seen(const struct agent *a)
{
    uint64_t age_ms = dcs_age_ms(a->cfg.dcs);
    uint64_t wall_us = a->cfg.clock->wall_us(a->cfg.clock->ctx);

    if (age_ms == UINT64_MAX || wall_us / 1000 < age_ms)
        return 0;
    return (int64_t)((wall_us / 1000 - age_ms) / 1000);
}

static void publish_report(struct agent *a, char **field, const char *report)
{
    if (strcmp(*field != NULL ? *field : "", report != NULL ? report : "") == 0)
        return;
    text_replace(field, report != NULL ? strdup(report) : NULL);
    dcs_publish(a->cfg.dcs, &a->status, true);
    a->cfg.notify(a->cfg.ctx);
}

void agent_publish_pgbouncer(struct agent *a, const char *report)
{
    publish_report(a, &a->status.pgbouncer, report);
}

void agent_publish_job(struct agent *a, const char *report)
{
    publish_report(a, &a->status.job, report);
    agent_touch(a);
}

void agent_publish_repository(struct agent *a, const char *report)
{
    publish_report(a, &a->status.repository, report);
}

void agent_publish_host(struct agent *a, const struct volume volumes[VOLUMES], const struct tablespace_set *tablespaces,
                        uint32_t throttled_percent)
{
    memcpy(a->status.volumes, volumes, sizeof(a->status.volumes));
    a->status.tablespaces = *tablespaces;
    a->status.throttled_percent = throttled_percent;
    agent_touch(a);
}

void agent_publish_reserve(struct agent *a, const struct reserve_status *reserve)
{
    a->status.reserve = *reserve;
    agent_touch(a);
}

void agent_publish_growth(struct agent *a, const struct growth_status *growth)
{
    a->status.growth = *growth;
    agent_touch(a);
}

void agent_publish_damage(struct agent *a, const struct damage_status *damage)
{
    a->shown.damage = *damage;
    agent_touch(a);
}

void agent_publish_self_report(struct agent *a, const struct self_report *report)
{
    a->shown.report = *report;
    agent_touch(a);
}

void agent_publish_host_status(struct agent *a, const struct host_status *host)
{
    a->shown.host = *host;
    agent_touch(a);
}

static void publish_object(struct agent *a, char **field, const json_t *object)
{
    char *text = json_object_size(object) > 0 ? json_dumps(object, JSON_COMPACT) : NULL;
    bool changed = strcmp(*field != NULL ? *field : "", text != NULL ? text : "") != 0;

    text_replace(field, text);
    if (changed && a->status.name[0] != 0) {
        dcs_publish(a->cfg.dcs, &a->status, true);
        agent_touch(a);
    }
}

void agent_publish_secrets(struct agent *a, const json_t *secrets)
{
    publish_object(a, &a->status.secrets, secrets);
}

void agent_publish_rotation(struct agent *a, const json_t *rotation)
{
    publish_object(a, &a->status.rotation, rotation);
}

/* The API knows a refused login by two fields of its own. */
void agent_publish_trials(struct agent *a, const json_t *outcomes, enum session_state session)
{
    const json_t *login = json_object_get(outcomes, "replication");
    struct member_status *s = &a->status;

    if (json_object_get(login, "failed") == NULL)
        login = json_object_get(outcomes, "rewind");
    snprintf(s->login_member, sizeof(s->login_member), "%s", member_text(login, "failed"));
    snprintf(s->login_error, sizeof(s->login_error), "%s", s->login_member[0] != 0 ? member_text(login, "error") : "");
    utf8_sanitize(s->login_error, strlen(s->login_error));
    s->session = session;
    publish_object(a, &s->trials, outcomes);
}

void agent_publish_notify(struct agent *a, const json_t *report)
{
    publish_object(a, &a->status.notify, report);
}

void agent_publish_findings(struct agent *a, char *text)
{
    bool changed = text != NULL || a->status.findings != NULL;

    text_replace(&a->status.findings, text);
    if (changed && a->status.name[0] != 0) /* before the first decision there is no status */
        dcs_publish(a->cfg.dcs, &a->status, false);
}
