#include "internal.h"

#include "pgquorum/eligibility.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* GET /explain: why there is a leader or none, who may take over and who may not, what the loss of each member
 * would mean now. Everything is derived from struct explain_facts; nothing here decides anything. */

static unsigned majority(unsigned voters)
{
    return voters / 2 + 1;
}

static bool holds(const struct explain_facts *f, const struct explain_member *m)
{
    return f->phase == LOCK_HELD && strcmp(f->holder, m->name) == 0;
}

const char *explain_obstacle(const struct explain_facts *f, const struct explain_member *m, char scratch[REASON_LEN])
{
    const struct member_status *s = m->status;

    if (m->witness)
        return "it is a witness: it votes and has no PostgreSQL";
    if (!m->reachable || s == NULL)
        return "it is not heard from";
    if (s->nofailover)
        return "it is tagged nofailover, or its failover_priority is 0 or less";
    if (s->watchdog_failed)
        return "its guard or the required watchdog is not usable";
    if (s->state != PG_RUNNING) {
        snprintf(scratch, REASON_LEN, "its PostgreSQL is not running (%s)", pg_state_text(s->state));
        return scratch;
    }
    if (f->sync_active && !m->in_sync)
        return "it is not a synchronous standby, so it may lack acknowledged writes";
    if (f->leader_lsn > m->lsn && f->leader_lsn - m->lsn > f->maximum_lag) {
        snprintf(scratch, REASON_LEN, "it is %" PRIu64 " bytes behind, more than maximum_lag_on_failover",
                 f->leader_lsn - m->lsn);
        return scratch;
    }
    if (f->slots_strict && m->slots_missing)
        return "a replication slot would be lost there (slots_strict; pgquorum slots says which)";
    if (!s->can_lead)
        return "it says that it is not ready to lead";
    return NULL;
}

/* Who would win the race for the lock without `lost`; NULL nobody. */
static const struct explain_member *successor(const struct explain_facts *f, const struct explain_member *lost)
{
    const struct explain_member *best = NULL;
    struct ha_peer best_peer = {0};
    char scratch[REASON_LEN];

    for (unsigned i = 0; i < f->members_nr; i++) {
        const struct explain_member *m = &f->members[i];
        struct ha_peer peer = {.lsn = m->lsn};

        if (m == lost || holds(f, m) || explain_obstacle(f, m, scratch) != NULL)
            continue;
        memcpy(peer.name, m->name, sizeof peer.name);
        peer.priority = m->status->failover_priority;
        peer.slots_missing = m->slots_missing;
        if (best != NULL && !ranking_before(&peer, &best_peer))
            continue;
        best = m;
        best_peer = peer;
    }
    return best;
}

static void leader_lost(const struct explain_facts *f, const struct explain_member *lost, char ret[EXPLAIN_LEN])
{
    const struct explain_member *next = successor(f, lost);
    uint64_t behind;

    if (f->paused) {
        snprintf(ret, EXPLAIN_LEN, "nobody takes over in maintenance mode: writes stop until you run resume, or "
                                "failover with a candidate");
        return;
    }
    if (next == NULL) {
        snprintf(ret, EXPLAIN_LEN, "nobody may take over: writes stop until %s is back", lost->name);
        return;
    }
    behind = f->leader_lsn > next->lsn ? f->leader_lsn - next->lsn : 0;
    if (f->sync_active)
        snprintf(ret, EXPLAIN_LEN, "%s takes over in about %u s; no acknowledged write is lost", next->name,
                 f->ttl_ms / 1000 + 1);
    else
        snprintf(ret, EXPLAIN_LEN, "%s takes over in about %u s; replication is asynchronous: what it has not "
                                "received by then is lost (now %" PRIu64 " bytes)",
                 next->name, f->ttl_ms / 1000 + 1, behind);
    if (next->slots_missing) {
        size_t at = strlen(ret);

        snprintf(ret + at, EXPLAIN_LEN - at, "; a replication slot is lost (pgquorum slots)");
    }
}

void explain_loss(const struct explain_facts *f, const struct explain_member *lost, char ret[EXPLAIN_LEN])
{
    unsigned left = f->voters_reachable - (lost->voter && lost->reachable ? 1 : 0);

    if (left < majority(f->voters)) {
        snprintf(ret, EXPLAIN_LEN, "%u of %u voters would be left, %u are needed: no node could be the leader, writes "
                                "stop until one is back",
                 left, f->voters, majority(f->voters));
    } else if (holds(f, lost)) {
        leader_lost(f, lost, ret);
    } else if (f->phase != LOCK_HELD) {
        snprintf(ret, EXPLAIN_LEN, "there is no leader now; a majority of the voters would be left");
    } else if (f->sync_active && f->sync_strict && lost->in_sync && f->sync_standbys <= 1) {
        snprintf(ret, EXPLAIN_LEN, "writes wait until another synchronous standby is there "
                                "(synchronous_mode_strict)");
    } else {
        snprintf(ret, EXPLAIN_LEN, "%s goes on; %s", f->holder,
                 left == majority(f->voters) ? "but no further voter may be lost then" : "nothing else changes");
    }
}

void explain_leader(const struct explain_facts *f, char ret[EXPLAIN_LEN])
{
    bool heard = false;

    for (unsigned i = 0; i < f->members_nr; i++)
        heard = heard || (holds(f, &f->members[i]) && f->members[i].reachable);
    if (f->waiting[0] != 0)
        snprintf(ret, EXPLAIN_LEN, "there is no cluster yet: %s", f->waiting);
    else if (!f->quorum)
        snprintf(ret, EXPLAIN_LEN, "%s reaches %u of %u voters and %u are needed: it cannot know whether there is a "
                                "leader. Missing: %s",
                 f->name, f->voters_reachable, f->voters, majority(f->voters),
                 f->missing[0] != 0 ? f->missing : "contact with the Raft leader");
    else if (f->phase == LOCK_HELD && heard)
        snprintf(ret, EXPLAIN_LEN, "%s is the leader", f->holder);
    else if (f->phase == LOCK_HELD)
        snprintf(ret, EXPLAIN_LEN, "%s holds the lock, but it is not heard from: the lock is taken away when its lease "
                                "has surely ended",
                 f->holder);
    else if (f->phase == LOCK_SEALED)
        snprintf(ret, EXPLAIN_LEN, "there is no leader: the lock is being taken away from %s; the next one is chosen when "
                                "its lease has surely ended",
                 f->holder);
    else if (f->paused)
        snprintf(ret, EXPLAIN_LEN, "there is no leader, and in maintenance mode nobody is promoted: run resume, or "
                                "failover with a candidate");
    else if (successor(f, NULL) == NULL)
        snprintf(ret, EXPLAIN_LEN, "there is no leader: no member may take over");
    else
        snprintf(ret, EXPLAIN_LEN, "there is no leader: %s is about to take over", successor(f, NULL)->name);
}

/* ---- facts ---- */

static void facts_voters(struct http *h, struct explain_facts *f)
{
    const struct engine_configuration *c = members_configuration(h);
    struct dcs_peer peers[MEMBERS_MAX];
    unsigned peers_nr = dcs_peers(agent_dcs(h->agent), peers, MEMBERS_MAX);
    uint64_t self = dcs_identity(agent_dcs(h->agent))->id;

    for (unsigned i = 0; c != NULL && i < c->n; i++) {
        const struct state_member *m = state_find_member_id(agent_state(h->agent), c->servers[i].id);
        bool reachable = c->servers[i].id == self;

        if (c->servers[i].role != ENGINE_VOTER)
            continue;
        f->voters++;
        for (unsigned k = 0; k < peers_nr; k++)
            reachable = reachable || (peers[k].info->id == c->servers[i].id && peers[k].info->connected);
        f->voters_reachable += reachable;
        if (!reachable) {
            size_t at = strlen(f->missing);

            snprintf(f->missing + at, sizeof f->missing - at, "%s%s", at > 0 ? ", " : "",
                     m != NULL ? m->name : c->servers[i].address);
        }
        for (unsigned k = 0; m != NULL && k < f->members_nr; k++)
            f->members[k].voter = f->members[k].voter || strcmp(f->members[k].name, m->name) == 0;
    }
}

static void facts_members(struct http *h, struct explain_facts *f)
{
    const struct state *s = agent_state(h->agent);

    f->members_nr = agent_members(h->agent, f->shown, MEMBERS_MAX);
    for (unsigned i = 0; i < f->members_nr; i++) {
        const struct agent_member *from = &f->shown[i];
        struct explain_member *m = &f->members[i];

        memcpy(m->name, from->name, sizeof m->name);
        m->status = from->status;
        m->reachable = from->status != NULL && strcmp(from->state, "unreachable") != 0;
        m->witness = strcmp(from->role, "witness") == 0;
        m->in_sync = s->sync.active && state_sync_has(s, from->name);
        m->lsn = from->status != NULL ? member_status_lsn(from->status) : 0;
        m->slots_missing = from->status != NULL && agent_slots_missing(h->agent, from->status);
    }
}

struct explain_facts *explain_facts_new(struct http *h)
{
    const struct dynconf *d = agent_dynconf(h->agent);
    const struct state *s = agent_state(h->agent);
    struct explain_facts *f = calloc(1, sizeof *f);

    if (f == NULL)
        return NULL;
    f->name = h->config->name;
    f->phase = s->lock.phase;
    f->holder = s->lock.holder;
    f->quorum = agent_quorum(h->agent);
    f->paused = d->pause;
    f->sync_active = s->sync.active;
    f->sync_strict = d->sync_strict;
    f->slots_strict = d->slots_strict;
    f->sync_standbys = s->sync.standbys_nr;
    f->ttl_ms = s->lock.ttl_ms > d->ttl_ms ? s->lock.ttl_ms : d->ttl_ms; /* a lowered one counts from the next epoch */
    f->maximum_lag = d->maximum_lag_on_failover;
    f->leader_lsn = agent_leader_lsn(h->agent);
    dcs_waiting(agent_dcs(h->agent), f->waiting, sizeof f->waiting);
    facts_members(h, f);
    facts_voters(h, f);
    return f;
}

unsigned explain_successors(const struct explain_facts *f)
{
    char scratch[REASON_LEN];
    unsigned n = 0;

    for (unsigned i = 0; i < f->members_nr; i++)
        n += !holds(f, &f->members[i]) && explain_obstacle(f, &f->members[i], scratch) == NULL;
    return n;
}

static json_t *explain_row(const struct explain_facts *f, unsigned i)
{
    const struct explain_member *m = &f->members[i];
    char scratch[REASON_LEN], text[EXPLAIN_LEN];
    const char *obstacle = explain_obstacle(f, m, scratch);
    json_t *row = json_object();

    json_add_text(row, "name", m->name);
    json_add_text(row, "role", f->shown[i].role);
    json_add_text(row, "state", f->shown[i].state);
    if (!holds(f, m)) {
        json_add(row, "may_take_over", json_boolean(obstacle == NULL));
        json_add_text(row, "obstacle", obstacle);
    }
    if (!m->reachable)
        return row; /* it is lost already */
    json_add_text(row, "reason", m->status->reason);
    explain_loss(f, m, text);
    json_add_text(row, "if_lost", text);
    return row;
}

void api_explain(struct http_request *r)
{
    struct explain_facts *f = explain_facts_new(r->http);
    json_t *answer, *rows;
    char text[EXPLAIN_LEN];

    if (f == NULL) {
        reply_error(r, 500, err_text(ERR_NOMEM));
        return;
    }
    answer = json_object();
    rows = json_array();
    explain_leader(f, text);
    json_add_text(answer, "scope", r->http->config->scope);
    json_add_text(answer, "node", f->name);
    json_add(answer, "leader", f->phase == LOCK_HELD ? json_string(f->holder) : json_null());
    json_add_text(answer, "summary", text);
    json_add_text(answer, "reason", agent_reason(r->http->agent));
    json_add(answer, "voters", json_pack("{s:i, s:i, s:i}", "all", (int)f->voters, "reachable",
                                         (int)f->voters_reachable, "needed", (int)majority(f->voters)));
    for (unsigned i = 0; i < f->members_nr; i++)
        json_array_append_new(rows, explain_row(f, i));
    json_add(answer, "members", rows);
    json_add(answer, "quorum", json_boolean(f->quorum));
    json_add(answer, "age_ms", json_integer((json_int_t)agent_age_ms(r->http->agent)));
    free(f);
    reply_json(r, 200, NULL, answer);
}
