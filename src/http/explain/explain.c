#include "http/internal.h"
#include "pgquorum/agent/remedy.h"
#include "pgquorum/agent/takeover_forecast.h"
#include "pgquorum/base/array.h"
#include "pgquorum/pgdata/member_rules.h"

#include <inttypes.h>
#include <stdlib.h>

/* GET /explain: why there is a leader or none, who may take over and who may not, what the loss of each member
 * would mean now. It puts a forecast into words and has no eligibility rules of its own. */

enum obstacle explain_obstacle(const struct forecast *f, const struct forecast_member *m, char ret[EXPLAIN_LEN])
{
    enum obstacle obstacle = eligibility_describe(&f->view, &m->candidate, LEAD_ELECTION, ret);
    const struct member_status *s = m->shown.status;
    bool needs_query = obstacle == OBSTACLE_STALE_POSITION || obstacle == OBSTACLE_UNVERIFIED_SLOT;
    const char *detail = s == NULL                          ? ""
                         : obstacle == OBSTACLE_NOT_RUNNING ? pg_state_text(s->state)
                         : obstacle == OBSTACLE_BUSY        ? s->task
                         : needs_query                      ? s->query_error
                                                            : "";

    if (detail[0] != 0)
        text_append(ret, EXPLAIN_LEN, " (%s)", detail);
    return obstacle;
}

/* A subscription confirms rows to its publisher before a standby has them, and does not fetch them again. */
static void add_subscriptions(const struct member_status *s, char ret[EXPLAIN_LEN])
{
    json_auto_t *report = s != NULL ? json_from_text(s->subscriptions) : NULL;
    const char *name = json_string_value(json_object_get(json_array_get(json_object_get(report, "list"), 0), "name"));
    json_int_t more = json_integer_value(json_object_get(report, "count")) - 1;
    char others[48] = "";

    if (more > 0)
        snprintf(others, sizeof(others), " and %" JSON_INTEGER_FORMAT " more", more);
    if (name != NULL)
        text_append(ret, EXPLAIN_LEN,
                    "; subscription %s%s can lose rows for good without synchronous_commit = on (pgquorum doctor)",
                    name, others);
}

/* What a primary without the commit module can let out before a standby has it. */
static const char *module_exception(const struct member_status *s)
{
    if (s == NULL || !s->holds_all)
        return ", unless its client has canceled the commit or its session was ended; a logical consumer can be ahead "
               "(pgquorum doctor)";
    return "";
}

static void no_successor(const struct forecast *f, const struct forecast_member *lost, char ret[EXPLAIN_LEN])
{
    const struct forecast_member *voter, *next = forecast_awaiting_vote(f, &voter);

    if (next != NULL)
        snprintf(ret, EXPLAIN_LEN, "%s or %s takes over once %s runs as a standby", next->shown.name, voter->shown.name,
                 voter->shown.name);
    else
        snprintf(ret, EXPLAIN_LEN, "no member may take over: writes stop until %s is back", lost->shown.name);
}

static bool successor_waits(const struct forecast *f, const struct ha_peer *successor)
{
    const struct forecast_member *m = FIRST_OF(f->members, f->members_nr, each, same_text(each->shown.name, successor->name));

    return m != NULL && m->needs_standby_as_primary &&
           (forecast_confirming(f, m) == 0 || forecast_only_delayed(f, successor) != NULL);
}

static void leader_lost(const struct forecast *f, const struct forecast_member *lost, char ret[EXPLAIN_LEN])
{
    struct ha_peer next;
    unsigned pause_s;

    if (f->view.dynconf->pause) {
        snprintf(ret, EXPLAIN_LEN, "no member takes over in maintenance mode: writes stop until %s is back or you run "
                                "`pgquorum failover --candidate NAME --unfenced %s`",
                 lost->shown.name, lost->shown.name);
        return;
    }
    if (!forecast_successor(f, &next)) {
        no_successor(f, lost, ret);
        return;
    }
    pause_s = forecast_failover_s(f, &next);
    if (f->view.sync.active && forecast_has_foreign_sender(f))
        snprintf(ret, EXPLAIN_LEN, "%s takes over in about %u s; writes can be lost: another client replicates under a "
                                   "member's name (pgquorum doctor)",
                 next.name, pause_s);
    else if (f->view.sync.active && lost->shown.status != NULL && lost->shown.status->local_commits[0] != '\0')
        snprintf(ret, EXPLAIN_LEN, "%s takes over in about %u s; writes can be lost: synchronous_commit is off or local for %s",
                 next.name, pause_s, lost->shown.status->local_commits);
    else if (f->view.sync.active)
        snprintf(ret, EXPLAIN_LEN, "%s takes over in about %u s; no acknowledged write is lost%s", next.name,
                 pause_s, module_exception(lost->shown.status));
    else
        snprintf(ret, EXPLAIN_LEN, "%s takes over in about %u s; replication is asynchronous: what it has not "
                                "received by then is lost (now %" PRIu64 " bytes)",
                 next.name, pause_s, candidate_lag(f->leader_lsn, next.lsn, next.fork_lsn));
    if (successor_waits(f, &next))
        text_append(ret, EXPLAIN_LEN, "; its commits then wait until a standby is back");
    else if (forecast_only_delayed(f, &next) != NULL)
        text_append(ret, EXPLAIN_LEN, "; its commits then go to one disk, because %s replays with a delay",
                    forecast_only_delayed(f, &next)->shown.name);
    add_subscriptions(lost->shown.status, ret);
    if (next.slots_missing)
        text_append(ret, EXPLAIN_LEN, "; a replication slot is lost (pgquorum slots)");
    if (forecast_recovery_s(f) > 0)
        text_append(ret, EXPLAIN_LEN, "; if only its PostgreSQL crashes, that recovers in place, for at least %u s",
                    forecast_recovery_s(f));
}

/* In failsafe mode the holder needs no majority while every member of the record answers. */
static bool failsafe_covers(const struct forecast *f, const struct forecast_member *lost)
{
    return f->failsafe && f->view.lock.phase == LOCK_HELD &&
           !ANY_OF(f->members, f->members_nr, m,
                   !m->candidate.witness && !m->candidate.barred && (m == lost || !m->candidate.fresh));
}

static void only_voter_lost(const struct forecast *f, char ret[EXPLAIN_LEN])
{
    struct takeover_candidate next;

    snprintf(ret, EXPLAIN_LEN, "it has the only vote: writes stop until it is back");
    if (forecast_promises_takeover(f, NULL, &next))
        text_append(ret, EXPLAIN_LEN, ", or until you run `pgquorum %s` on %s",
                    f->needs_recover != NULL ? "recover" : "takeover", next.peer.name);
    else
        text_append(ret, EXPLAIN_LEN, "; no standby could take over now");
}

static void standby_lost(const struct forecast *f, const struct forecast_member *lost, char ret[EXPLAIN_LEN])
{
    bool last_spare = forecast_voters_left(f, lost) == f->voters_needed && lost->connected_voter;
    unsigned wait_s = forecast_commit_wait_s(f, lost);

    snprintf(ret, EXPLAIN_LEN, "%s goes on; %s", f->view.lock.holder,
             last_spare ? "but no further voter may be lost then" : "nothing else changes");
    if (wait_s > 0)
        text_append(ret, EXPLAIN_LEN, ", %s commits first wait about %u s", last_spare ? "and" : "except that", wait_s);
}

void explain_loss(const struct forecast *f, const struct forecast_member *lost, char ret[EXPLAIN_LEN])
{
    const struct ha_view *v = &f->view;
    unsigned left = forecast_voters_left(f, lost);

    if (left < f->voters_needed && failsafe_covers(f, lost)) {
        snprintf(ret, EXPLAIN_LEN, "%s goes on in failsafe mode; no failover is possible until a majority of the voters is back",
                 v->lock.holder);
    } else if (left < f->voters_needed && f->pair && lost == forecast_holder(f)) {
        only_voter_lost(f, ret);
    } else if (left < f->voters_needed) {
        snprintf(ret, EXPLAIN_LEN, "%u of %u voters would be left, %u %s needed: writes stop until one is back", left,
                 f->voters, f->voters_needed, f->voters_needed == 1 ? "is" : "are");
    } else if (lost == forecast_holder(f)) {
        leader_lost(f, lost, ret);
    } else if (v->lock.phase != LOCK_HELD) {
        snprintf(ret, EXPLAIN_LEN, "there is no leader now; a majority of the voters would be left");
    } else if (v->sync.active && v->dynconf->sync_strict && lost->candidate.in_sync && f->sync_standbys <= 1) {
        snprintf(ret, EXPLAIN_LEN, "writes wait until another standby is synchronous "
                                "(synchronous_mode_strict)");
    } else if (v->sync.needs_standby && !lost->candidate.witness && forecast_confirming(f, lost) == 0) {
        snprintf(ret, EXPLAIN_LEN, "writes wait until a standby is back, since no other one streams");
    } else {
        standby_lost(f, lost, ret);
    }
}

static bool reachable(const struct forecast_member *m)
{
    return m != NULL && m->shown.status != NULL && m->candidate.fresh;
}

/* Why a standby does not stream, in its own words. */
static const char *absence_of(const struct forecast_member *m)
{
    if (!reachable(m))
        return "it is unreachable";
    return m->shown.status->streaming_error[0] != '\0' ? m->shown.status->streaming_error : m->shown.status->reason;
}

static bool is_missed(const struct forecast *f, const struct forecast_member *m)
{
    return m->shown.record != NULL && m->shown.record->counts && m != forecast_holder(f);
}

/* The cause comes early, and only once for standbys that fail alike, since an alarm may cut the text. */
static void explain_missing_standbys(const struct forecast *f, char ret[EXPLAIN_LEN])
{
    const char *cause = NULL;

    snprintf(ret, EXPLAIN_LEN, "commits on %s wait, because no standby streams: ", f->view.lock.holder);
    EACH_OF(f->members, f->members_nr, m) {
        if (!is_missed(f, m))
            continue;
        if (cause != NULL && !same_text(cause, absence_of(m)))
            text_append(ret, EXPLAIN_LEN, " (%s)", cause);
        text_append(ret, EXPLAIN_LEN, "%s%s", cause != NULL ? ", " : "", m->shown.name);
        cause = absence_of(m);
    }
    if (cause != NULL)
        text_append(ret, EXPLAIN_LEN, " (%s)", cause);
}

/* Only a standby's own agent reports whether it streams. */
static void explain_waiting_commits(const struct forecast *f, char ret[EXPLAIN_LEN])
{
    const char *awaited = forecast_holder(f)->shown.status->commits_await;

    if (awaited[0] == 0 && !f->view.dynconf->sync_strict)
        explain_missing_standbys(f, ret);
    else
        snprintf(ret, EXPLAIN_LEN, "%s is the leader, but commits wait for %s%s", f->view.lock.holder, awaited,
                 awaited[0] != 0 ? ", where WAL does not arrive" : "a synchronous standby (synchronous_mode_strict)");
    for (const struct forecast_member *m = f->members; m < f->members + f->members_nr; m++) {
        if (awaited[0] == 0 && m->candidate.in_sync && !m->candidate.fresh) {
            text_append(ret, EXPLAIN_LEN, ", unless the PostgreSQL of %s streams while its agent is unreachable",
                        m->shown.name);
            return;
        }
    }
}

void explain_leader(const struct forecast *f, char ret[EXPLAIN_LEN])
{
    const struct forecast_member *holder = forecast_holder(f);
    const struct ha_view *v = &f->view;
    struct ha_peer next;

    if (f->waiting[0] != 0)
        snprintf(ret, EXPLAIN_LEN, "there is no cluster yet: %s", f->waiting);
    else if (forecast_awaits_raft_leader(f))
        snprintf(ret, EXPLAIN_LEN, "%s reaches %u of %u voters, which is enough, and waits for a Raft leader%s%s", v->name,
                 f->voters_reachable, f->voters, f->missing[0] != 0 ? ". Missing: " : "", f->missing);
    else if (!v->raft.quorum)
        snprintf(ret, EXPLAIN_LEN, "%s reaches %u of %u voters and %u are needed: it cannot know whether there is a "
                                "leader. Missing: %s",
                 v->name, f->voters_reachable, f->voters, f->voters_needed, f->missing);
    else if (remedy_commits_wait(f))
        explain_waiting_commits(f, ret);
    else if (forecast_leader_ready(f))
        snprintf(ret, EXPLAIN_LEN, "%s is the leader", v->lock.holder);
    else if (reachable(holder))
        snprintf(ret, EXPLAIN_LEN, "%s holds the lock, but its PostgreSQL is not running as the leader: %s", v->lock.holder,
                 holder->shown.status->reason);
    else if (v->lock.phase == LOCK_HELD && v->lock.unenforced)
        snprintf(ret, EXPLAIN_LEN, "%s holds the lock and is unreachable, and maintenance mode turned its fencing off: make sure "
                                "it is down, then run `pgquorum failover --candidate NAME --unfenced %s`",
                 v->lock.holder, v->lock.holder);
    else if (v->lock.phase == LOCK_HELD)
        snprintf(ret, EXPLAIN_LEN, "%s holds the lock, but is unreachable: the lock is revoked when its lease has "
                                "expired",
                 v->lock.holder);
    else if (v->lock.phase == LOCK_SEALED)
        snprintf(ret, EXPLAIN_LEN, "there is no leader: the lock of %s is being revoked; the election begins when its "
                                "lease has expired",
                 v->lock.holder);
    else if (v->dynconf->pause)
        snprintf(ret, EXPLAIN_LEN, "there is no leader, and maintenance mode disables automatic failover: run resume, "
                                "or failover with a candidate");
    else if (!forecast_successor(f, &next))
        snprintf(ret, EXPLAIN_LEN, "there is no leader: no member may take over");
    else
        snprintf(ret, EXPLAIN_LEN, "there is no leader: %s is about to take over", next.name);
}

/* What the removal of this standby would do to commits; NULL: nothing. */
static const char *if_removed(const struct forecast *f, const struct forecast_member *m)
{
    bool others_confirm = forecast_confirming(f, m) > 0;

    if (!f->view.sync.active || m == forecast_holder(f) || m->candidate.witness)
        return NULL;
    if (m->needs_standby_without)
        return others_confirm ? NULL : "commits wait until a standby is back";
    if (!others_confirm)
        return "commits are on one disk";
    return f->view.sync.needs_standby ? "commits are on one disk whenever the last standby is away" : NULL;
}

/* The cost of a restart or a base backup, during which the member's agent still votes; "" none. */
static void explain_stop(const struct forecast *f, const struct forecast_member *m, char ret[EXPLAIN_LEN])
{
    const struct ha_view *v = &f->view;
    const struct forecast_member *holder = forecast_holder(f);

    ret[0] = '\0';
    if (!v->raft.quorum || !forecast_leader_ready(f) || m->candidate.witness)
        return;
    if (m == holder) {
        text_append(ret, EXPLAIN_LEN, "%s", v->dynconf->standby_cluster != NULL ? "the standbys get no WAL" : "writes stop");
        return;
    }
    if (v->sync.active && v->sync.needs_standby && forecast_confirming(f, m) == 0)
        text_append(ret, EXPLAIN_LEN, "commits wait, because no other standby confirms them");
    if (!ANY_OF(f->members, f->members_nr, other,
                other != m && other != holder &&
                    (other->shown.state == API_STREAMING || eligible_for(v, &other->candidate, LEAD_ELECTION)))) {
        text_append(ret, EXPLAIN_LEN, "%s%s has the only current copy of the data, and no member could take over",
                    ret[0] != '\0' ? "; " : "", holder->shown.name);
    }
}

static struct api_prospect explain_row(struct json_pool *pool, const struct forecast *f,
                                       const struct forecast_member *m)
{
    char text[EXPLAIN_LEN];
    enum obstacle obstacle = explain_obstacle(f, m, text);
    struct api_prospect row = {.present = true,
                               .name = m->shown.name,
                               .role = m->shown.role,
                               .state = m->shown.state,
                               .site = m->candidate.site,
                               .if_removed = if_removed(f, m)};

    if (m != forecast_holder(f)) {
        row.may_take_over = json_decided(obstacle == OBSTACLE_NONE);
        row.obstacle = json_pool_copy(pool, text);
        row.obstacle_code = obstacle != OBSTACLE_NONE ? obstacle_code(obstacle) : NULL;
        row.has_all_commits = json_decided(forecast_has_all_commits(f, &m->candidate));
        row.awaits_former_primary =
            json_decided(obstacle == OBSTACLE_NONE && eligibility_would_await_primary(&f->view, &m->candidate));
    }
    if (m->shown.status != NULL)
        row.age_ms = json_known((int64_t)m->shown.age_ms);
    if (!reachable(m))
        return row; /* it is lost already */
    row.reason = m->shown.status->reason;
    row.reason_code = m->shown.status->reason_code;
    row.query_error = m->shown.status->query_error;
    row.query_age_ms = m->shown.status->query_age_ms;
    explain_loss(f, m, text);
    row.if_lost = json_pool_copy(pool, text);
    explain_stop(f, m, text);
    row.if_stopped = json_pool_copy(pool, text);
    return row;
}

/* Absent until this node has read the cluster's configuration. */
static struct api_replication replication_document(const struct forecast *f)
{
    static const char *const modes[] = {[SYNC_OFF] = "off", [SYNC_ON] = "on", [SYNC_QUORUM] = "quorum"};
    const struct dynconf *d = f->view.dynconf;

    if (f->view.cluster.config_version == 0 || d->provisional)
        return (struct api_replication){0};
    return (struct api_replication){
        .present = true,
        .synchronous_mode = modes[d->sync_mode],
        .strict = d->sync_strict,
        .needs_standby = f->view.sync.needs_standby,
        .streaming = forecast_confirming(f, NULL),
        .standbys = f->view.sync.active ? f->sync_standbys : 0,
        .confirmations = json_known(f->view.sync.active ? (int)f->sync_standbys - (int)f->view.sync.quorum : 0)};
}

static struct api_takeover takeover_document(struct json_pool *pool, const struct forecast *f)
{
    const struct forecast_member *self = FIRST_OF(f->members, f->members_nr, m, m->shown.self);
    const struct pg_facts *pg = f->view.pg;
    uint64_t commit_us = pg->wal_end_lsn != 0 ? pg->wal_end_commit_us : pg->replayed_us;
    struct api_takeover takeover = {
        .present = true, .needs_recover = f->needs_recover, .last_primary = f->last_primary};
    struct takeover_candidate c;

    takeover.candidate = forecast_takeover(f, NULL, &c) ? json_pool_copy(pool, c.peer.name) : "";
    takeover.last_commit = commit_us != 0 ? json_pool_text(pool, json_time(commit_us, ' ')) : NULL;
    takeover.inspecting = !f->view.config.witness && (pg->data == PG_DATA_UNKNOWN || pg->order == PG_ORDER_LOOK);
    if (self != NULL) {
        takeover_candidate_of(f, self, &c);
        takeover.self = takeover_candidate_document(pool, &c);
    }
    return takeover;
}

/* Of every role and database, for the dashboard's connection string. */
static bool logins_use_scram(const struct http *h)
{
    struct agent_member members[MEMBERS_MAX];
    unsigned n = agent_members(h->agent, members, MEMBERS_MAX);

    return !ANY_OF(members, n, m,
                   m->host[0] != '\0' &&
                       !member_rules_ask_for_scram(h->config, agent_dynconf(h->agent)->postgresql, m->host, NULL, NULL));
}

void api_explain(struct http_request *r)
{
    struct forecast *f = forecast_new(r->http->agent);
    document_auto struct api_explanation answer = {.present = true};
    struct json_pool *pool = &answer.pool;
    struct api_prospect rows[MEMBERS_MAX];
    char text[EXPLAIN_LEN];
    struct ha_peer next;

    if (f == NULL) {
        reply_error(r, 500, err_text(ERR_NOMEM));
        return;
    }
    explain_leader(f, text);
    answer.scope = r->http->config->scope;
    answer.node = r->http->config->name;
    answer.leader = f->view.lock.phase == LOCK_HELD ? f->view.lock.holder : "";
    answer.leader_ready = forecast_leader_ready(f);
    answer.successor = forecast_successor(f, &next) ? next.name : "";
    answer.summary = text;
    answer.remedies = api_remedy_list(pool, json_pool_keep(pool, remedies_json(f)), &answer.remedies_nr);
    answer.reason = agent_reason(r->http->agent);
    answer.reason_code = reason_name(agent_reason_code(r->http->agent));
    answer.voters = (struct api_voters){
        .present = true, .all = f->voters, .reachable = f->voters_reachable, .needed = f->voters_needed};
    answer.failures_tolerated = forecast_failures_tolerated(f);
    answer.replication = replication_document(f);
    for (unsigned i = 0; i < f->members_nr; i++)
        rows[i] = explain_row(pool, f, &f->members[i]);
    answer.members = rows;
    answer.members_nr = f->members_nr;
    answer.scram_logins = logins_use_scram(r->http);
    answer.takeover = takeover_document(pool, f);
    answer.sites = sites_document(pool, f, &answer.sites_nr);
    timeline_gaps_add(&answer, f->view.name, &agent_facts(r->http->agent)->timelines);
    answer.quorum = f->view.raft.quorum;
    answer.age_ms = json_known((int64_t)agent_age_ms(r->http->agent));
    reply_json(r, 200, NULL, api_explanation_json(&answer));
    free(f);
}
