#include "fake_agent.h"

#include "pgquorum/agent/conf_report.h"

#include "pgquorum/agent/policy/view.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

/* ---- set-up ---- */

void fake_agent_init(struct agent *a, const struct config *config)
{
    int rv;

    memset(a, 0, sizeof *a);
    a->config = config;
    rv = dynconf_init(&a->dynconf);
    assert(rv == 0);
    state_init(&a->state);
    member_status_init(&a->self);
    a->dcs.agent = a;
    a->dcs.has_engine = true;
    a->dcs.identity.id = 7;
    a->dcs.sequence = 1;
    a->quorum = true;
    a->reason = "no action. I am a test";
    a->last_seen = 1700000000;
}

void fake_agent_close(struct agent *a)
{
    for (unsigned i = 0; i < a->dcs.proposals_nr; i++)
        free(a->dcs.proposals[i].bytes);
    free(a->facts.pending_restart_reason);
    member_status_close(&a->self);
    state_close(&a->state);
    dynconf_close(&a->dynconf);
}

/* ---- dcs.h ---- */

int fake_apply(struct agent *a, struct command *c)
{
    struct state_result result;
    struct buf bytes;

    if (c->proposer == 0) {
        c->proposer = 99;
        c->sequence = a->dcs.sequence++;
    }
    buf_init(&bytes, COMMAND_LEN_MAX);
    command_encode(c, &bytes);
    assert(!bytes.failed);
    state_apply(&a->state, a->state.index + 1, bytes.bytes, bytes.len, &result);
    buf_close(&bytes);
    return result.err;
}

static int enqueue(struct dcs *d, struct fake_proposal proposal)
{
    if (d->propose_rv != 0)
        return d->propose_rv;
    if (d->proposals_nr == FAKE_PROPOSALS_MAX)
        return ERR_BUSY;
    d->proposals[d->proposals_nr++] = proposal;
    return 0;
}

int dcs_propose(struct dcs *d, const struct command *c, uint64_t timeout_ms, dcs_cb cb, void *ctx)
{
    struct command command = *c;
    struct buf bytes;
    int rv;

    assert(timeout_ms > 0);
    command.proposer = 99;
    command.sequence = d->sequence++;
    buf_init(&bytes, COMMAND_LEN_MAX);
    command_encode(&command, &bytes);
    assert(!bytes.failed);
    rv = enqueue(
        d, (struct fake_proposal){.bytes = bytes.bytes, .len = bytes.len, .cb = cb, .ctx = ctx});
    if (rv != 0)
        buf_close(&bytes);
    return rv;
}

bool dcs_supports(const struct dcs *d, enum command_type type, char why_not[REASON_LEN])
{
    (void)d;
    (void)type;
    why_not[0] = 0;
    return true;
}

int dcs_barrier(struct dcs *d, uint64_t timeout_ms, dcs_cb cb, void *ctx)
{
    assert(timeout_ms > 0);
    return enqueue(d, (struct fake_proposal){.barrier = true, .cb = cb, .ctx = ctx});
}

bool fake_deliver(struct agent *a)
{
    struct dcs *d = &a->dcs;
    struct fake_proposal proposals[FAKE_PROPOSALS_MAX];
    unsigned n = d->proposals_nr;

    memcpy(proposals, d->proposals, n * sizeof proposals[0]);
    d->proposals_nr = 0;
    for (unsigned i = 0; i < n; i++) {
        struct fake_proposal *p = &proposals[i];
        struct state_result result = {.err = d->outcome};

        if (d->outcome == 0 && !p->barrier)
            state_apply(&a->state, a->state.index + 1, p->bytes, p->len, &result);
        free(p->bytes);
        if (d->answers_lost)
            result.err = ERR_UNKNOWN;
        p->cb(p->ctx, result.err, result.err == 0 ? a->state.index : 0,
              result.err == ERR_REJECTED ? result.reason : NULL);
    }
    return n > 0;
}

unsigned dcs_peers(const struct dcs *d, struct dcs_peer *ret, unsigned max)
{
    unsigned n = 0;

    for (; n < d->peers_nr && n < max; n++)
        ret[n] = (struct dcs_peer){.info = &d->peers[n]};
    return n;
}

const struct state *dcs_known_state(const struct dcs *d)
{
    return &d->agent->state;
}

const struct peer_info *dcs_stranger(const struct dcs *d)
{
    (void)d;
    return NULL;
}

const struct identity *dcs_identity(const struct dcs *d)
{
    return &d->identity;
}

bool dcs_cluster_identity(const struct dcs *d, char ret[CLUSTER_IDENTITY_LEN])
{
    return cluster_identity_text(&d->identity, &d->agent->state, ret);
}

bool dcs_ready(const struct dcs *d)
{
    return d->has_engine;
}

bool dcs_removed(const struct dcs *d)
{
    return d->removed;
}

struct votes dcs_votes(const struct dcs *d)
{
    (void)d;
    return (struct votes){0};
}

bool dcs_votes_moving(const struct dcs *d)
{
    (void)d;
    return false;
}

bool dcs_caught_up(const struct dcs *d)
{
    return d->has_engine;
}

bool dcs_admission_refused(const struct dcs *d)
{
    (void)d;
    return false;
}

void dcs_waiting(const struct dcs *d, char *ret, size_t len)
{
    ret[0] = 0;
    if (!d->has_engine)
        strncat(ret, "waiting for 127.0.0.1:7009", len - 1);
}

/* ---- engine.h: the DCS stands for it ---- */

const struct engine *dcs_engine(const struct dcs *d)
{
    return d->has_engine ? (const struct engine *)d : NULL;
}

static const struct dcs *dcs_of(const struct engine *e)
{
    return (const struct dcs *)e;
}

enum engine_state engine_state(const struct engine *e)
{
    return dcs_of(e)->engine_state;
}

uint64_t engine_leader_id(const struct engine *e)
{
    return dcs_of(e)->identity.id;
}

uint64_t engine_term(const struct engine *e)
{
    (void)e;
    return 3;
}

uint64_t engine_last_index(const struct engine *e)
{
    return dcs_of(e)->agent->state.index + 1;
}

uint64_t engine_commit_index(const struct engine *e)
{
    return dcs_of(e)->agent->state.index;
}

uint64_t engine_applied_index(const struct engine *e)
{
    return dcs_of(e)->agent->state.index;
}

const struct engine_configuration *engine_latest_configuration(const struct engine *e)
{
    return &dcs_of(e)->configuration;
}

const struct engine_configuration *engine_applied_configuration(const struct engine *e)
{
    return &dcs_of(e)->configuration;
}

/* ---- agent.h ---- */

unsigned agent_members(const struct agent *a, struct agent_member *ret, unsigned max)
{
    unsigned n = a->members_nr < max ? a->members_nr : max;

    memcpy(ret, a->members, n * sizeof ret[0]);
    return n;
}

void agent_view(const struct agent *a, struct ha_view *ret)
{
    *ret = (struct ha_view){.pg = &a->facts, .dynconf = &a->dynconf, .lock = {.phase = a->state.lock.phase, .epoch = a->state.lock.epoch}};
    ret->raft.caught_up = a->dcs.has_engine;
    snprintf(ret->name, NAME_LEN, "%s", a->config->name);
    memcpy(ret->lock.holder, a->state.lock.holder, NAME_LEN);
    for (const struct agent_member *m = a->members; m < a->members + a->members_nr; m++) {
        struct ha_peer *p = &ret->peers[ret->peers_nr];

        if (m->self || m->status == NULL)
            continue;
        *p = (struct ha_peer){.fresh = m->age_ms <= 2000, .running = m->status->state == PG_RUNNING,
                              .nofailover = m->status->nofailover, .watchdog_failed = m->status->watchdog_failed};
        memcpy(p->name, m->name, NAME_LEN);
        ret->peers_nr++;
    }
}

void agent_publish_findings(struct agent *a, char *text)
{
    free(a->self.findings);
    a->self.findings = text;
}

const char *agent_procedure_wait(const struct agent *a)
{
    (void)a;
    return "member n2: it does not stream";
}

const char *agent_membership(const struct agent *a)
{
    return a->self.membership;
}

const struct config *agent_config(const struct agent *a)
{
    return a->config;
}

const struct dynconf *agent_dynconf(const struct agent *a)
{
    return &a->dynconf;
}

bool agent_dynconf_is_stored(const struct agent *a)
{
    return agent_state(a)->config.version != 0;
}

const struct state *agent_state(const struct agent *a)
{
    return &a->state;
}

const struct member_status *agent_self(const struct agent *a)
{
    return &a->self;
}

const struct pg_facts *agent_facts(const struct agent *a)
{
    return &a->facts;
}

struct dcs *agent_dcs(struct agent *a)
{
    return &a->dcs;
}

bool agent_is_leader(const struct agent *a)
{
    return a->leader;
}

bool agent_wal_gone(const struct agent *a)
{
    return a->wal_gone;
}

bool agent_slots_missing(const struct agent *a, const struct member_status *status)
{
    return a == NULL || status == NULL;
}

uint64_t agent_lease_left_ms(const struct agent *a)
{
    return a->lease_left_ms;
}

void agent_guard(const struct agent *a, bool *ret_alive, bool *ret_armed)
{
    *ret_alive = true;
    *ret_armed = a->leader;
}

bool agent_quorum(const struct agent *a)
{
    return a->quorum;
}

uint64_t agent_age_ms(const struct agent *a)
{
    return a->age_ms;
}

bool agent_cluster_unlocked(const struct agent *a)
{
    return a->unlocked;
}

bool agent_failsafe_active(const struct agent *a)
{
    return a->failsafe;
}

uint64_t agent_leader_lsn(const struct agent *a)
{
    return a->leader_lsn;
}

const struct stopped_watch *agent_stopped_slots(const struct agent *a)
{
    (void)a;
    return NULL;
}

uint64_t agent_wal_age_ms(const struct agent *a, uint64_t lsn)
{
    return lsn < a->leader_lsn ? 1000 : 0;
}

uint64_t agent_slots_age_ms(const struct agent *a)
{
    (void)a;
    return 0;
}

enum reason agent_reason_code(const struct agent *a)
{
    (void)a;
    return REASON_leader;
}

const char *agent_reason(const struct agent *a)
{
    return a->reason;
}

uint64_t agent_planned_ms(const struct agent *a)
{
    return a->planned_ms;
}

bool agent_removed(const struct agent *a)
{
    (void)a;
    return false;
}

int64_t agent_dcs_last_seen(const struct agent *a)
{
    return a->last_seen;
}

int agent_restart(struct agent *a, uint32_t timeout_ms, void (*cb)(void *ctx, int err, const char *words), void *ctx)
{
    a->restart_timeout_ms = timeout_ms;
    if (a->restart_rv != 0)
        return a->restart_rv;
    a->restart_cb = cb;
    a->restart_ctx = ctx;
    a->restarts++;
    return 0;
}

void fake_restart_end(struct agent *a, int err, const char *words)
{
    void (*cb)(void *, int, const char *) = a->restart_cb;

    assert(cb != NULL);
    a->restart_cb = NULL;
    cb(a->restart_ctx, err, words);
}

int agent_schedule_restart(struct agent *a, const struct restart_order *order, const char *shown)
{
    if (a->scheduled.at_us != 0)
        return ERR_EXISTS;
    a->scheduled = *order;
    a->self.scheduled_restart = strdup(shown);
    return 0;
}

bool agent_unschedule_restart(struct agent *a)
{
    bool scheduled = a->scheduled.at_us != 0;

    a->scheduled.at_us = 0;
    free(a->self.scheduled_restart);
    a->self.scheduled_restart = NULL;
    return scheduled;
}

bool agent_reinitialize_dropped(const struct agent *a)
{
    (void)a;
    return false;
}

bool agent_reinitialize_may_refuse(const struct agent *a)
{
    (void)a;
    return false;
}

const char *agent_reinitialize_refusal(const struct agent *a)
{
    (void)a;
    return "";
}

int agent_reinitialize(struct agent *a, bool force, bool from_leader, char *errmsg)
{
    a->reinitializes++;
    a->reinitialize_force = force;
    a->reinitialize_from_leader = from_leader;
    if (a->reinitialize_words != NULL)
        errmsg_set(errmsg, "%s", a->reinitialize_words);
    return a->reinitialize_rv;
}

void agent_let_go(struct agent *a, const char *name, uint64_t for_ms)
{
    assert(for_ms > 0);
    snprintf(a->let_go, sizeof a->let_go, "%s", name);
}

bool agent_standby_confirms(const struct agent *a)
{
    return a->standby_confirms;
}

/* The rig has no PostgreSQL, so the server never calls these. */
json_t *conf_report_current(struct pg *pg)
{
    (void)pg;
    abort();
}

int conf_report_check(struct pg *pg, const struct dynconf *candidate, void (*cb)(void *ctx, json_t *report), void *ctx)
{
    (void)pg, (void)candidate, (void)cb, (void)ctx;
    abort();
}
