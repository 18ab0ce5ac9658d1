#include "http/internal.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/raft/sites.h"

#include <stdlib.h>
#include <string.h>

/* POST /switchover, POST /failover, DELETE /switchover (rest-api.md section 6). The order becomes
 * the `request` record; whoever holds the lock carries it out, and this node waits for what becomes
 * of it: another holder that is ready to serve, or a request record that is gone without one. */

struct order {     /* what the client asks for */
    bool failover; /* by the path; decides the texts */
    const char *action;
    char leader[NAME_LEN], candidate[NAME_LEN];
    char site[NAME_LEN - 1]; /* of the successor, only without a candidate; REQUEST_SITE_MARK takes one byte */
    char unfenced[NAME_LEN]; /* the operator's word: this holder's PostgreSQL may stay writable */
    uint64_t scheduled_at_us;
};

struct switchover_op {
    struct http_op op;
    struct order order;
    uint64_t id;
    char old_holder[NAME_LEN]; /* "" the lock was free */
    uint64_t old_epoch;
    char new_holder[NAME_LEN]; /* the last member that took the lock since, "" none */
    bool written;              /* the request record is known to have come into the replicated state */
    unsigned wait_s;
};

static const struct state_lock *lock_of(const struct http *h)
{
    return &agent_state(h->agent)->lock;
}

/* ---- possibility check (6.2) ---- */

static bool in_site(const struct order *o, const struct agent_member *m)
{
    return m->record != NULL && strcmp(m->record->site, o->site) == 0;
}

/* Members that come into question: the candidate, the synchronous ones, or all but the leader. */
static bool considered(struct http *h, const struct order *o, const struct agent_member *m)
{
    if (o->candidate[0] != 0)
        return strcmp(m->name, o->candidate) == 0;
    if (o->site[0] != 0 && (m->leader || !in_site(o, m)))
        return false;
    if (agent_dynconf(h->agent)->sync_mode == SYNC_ON)
        return sync_lists(&agent_state(h->agent)->sync, m->name);
    return !m->leader && m->record != NULL && m->record->api_url[0] != 0 &&
           m->record->conn_url[0] != 0; /* a witness has no PostgreSQL */
}

static bool site_has_standby(const struct order *o, const struct forecast *f)
{
    return ANY_OF(f->members, f->members_nr, m, in_site(o, &m->shown) && !m->shown.leader && !m->candidate.witness);
}

/* NULL when possible, else the text to be filled with the action. That may be in `text`. */
static const char *impossible(struct http_request *r, const struct order *o, const struct forecast *f,
                              char text[REASON_LEN])
{
    struct http *h = r->http;
    bool sync_on = agent_dynconf(h->agent)->sync_mode == SYNC_ON;
    unsigned considered_nr = 0;
    bool good = false;
    struct ha_peer named;

    if (o->leader[0] != 0 &&
        (lock_of(h)->phase == LOCK_FREE || strcmp(lock_of(h)->holder, o->leader) != 0)) {
        r->answer_code = CODE_LEADER_MISMATCH;
        return "leader name does not match";
    }
    if (o->unfenced[0] != 0 && !lock_of(h)->unenforced && agent_state(h->agent)->failsafe.ids_nr == 0)
        return "unfenced is not needed: the holder of the lock stops its PostgreSQL by itself when its "
               "lease ends; repeat without it";
    if (o->unfenced[0] != 0 && strcmp(lock_of(h)->holder, o->unfenced) != 0)
        return "unfenced must name the holder of the lock";
    if (o->unfenced[0] == 0 && lock_of(h)->unenforced && forecast_holder(f) != NULL && forecast_holder(f)->shown.absent)
        return "%s is not possible: the leader does not answer, and maintenance mode has turned its fencing off; start "
               "its agent, or make sure that its PostgreSQL is stopped and name it with `failover --unfenced`";
    candidate_named(&f->view, o->candidate, &named);
    if (!o->failover && named.standby_site)
        return "%s is not possible: the candidate is in a standby site; use `pgquorum switchover --site`";
    if (o->candidate[0] != 0 && strcmp(o->action, "switchover") == 0 && sync_on &&
        !sync_lists(&agent_state(h->agent)->sync, o->candidate))
        return "candidate name does not match with sync_standby";
    for (unsigned i = 0; i < f->members_nr; i++) {
        if (!considered(h, o, &f->members[i].shown))
            continue;
        considered_nr++;
        good = good || eligible_for(&f->view, &f->members[i].candidate, LEAD_REQUEST);
    }
    if (considered_nr == 0 && o->candidate[0] != 0)
        return "candidate does not exists";
    if (considered_nr == 0 && o->site[0] != 0 && !site_has_standby(o, f)) {
        snprintf(text, REASON_LEN, "%%s is not possible: can not find members in site %s", o->site);
        return text;
    }
    if (considered_nr == 0 && sync_on)
        return "%s is not possible: can not find sync_standby";
    if (considered_nr == 0)
        return "%s is not possible: cluster does not have members except leader";
    if (!good && !agent_quorum(h->agent))
        return "%s is not possible: this node reaches no majority of the voters";
    return good ? NULL : "%s is not possible: no good candidates have been found";
}

/* True, or the request was answered. */
static bool check_possible(struct http_request *r, const struct order *o)
{
    struct forecast *f = forecast_new(r->http->agent);
    char own_text[REASON_LEN];
    const char *text = f != NULL ? impossible(r, o, f, own_text) : NULL;
    bool possible = f != NULL && text == NULL;

    if (f == NULL)
        reply_error(r, 500, err_text(ERR_NOMEM));
    else if (text != NULL && starts_with(text, "%s"))
        reply_textf(r, 412, "%s%s", o->action, text + 2);
    else if (text != NULL)
        reply_text(r, 412, text);
    free(f);
    return possible;
}

/* ---- the request's body (6.1) ---- */

static bool get_name(const json_t *body, const char *key, char ret[NAME_LEN])
{
    return snprintf(ret, NAME_LEN, "%s", member_text(body, key)) < NAME_LEN;
}

/* A candidate wins over the site. True, or the request was answered. */
static bool site_read(struct http_request *r, const json_t *body, struct order *o)
{
    const json_t *site = json_given(body, "site");

    if (site == NULL || o->candidate[0] != 0)
        return true;
    if (!json_is_string(site) || json_string_length(site) >= sizeof o->site) {
        reply_textf(r, 400, "site is a text of at most %zu bytes", sizeof o->site - 1);
        return false;
    }
    snprintf(o->site, sizeof o->site, "%s", json_string_value(site));
    if (sites_mode(agent_dynconf(r->http->agent)) == SITES_STANDBY &&
        sites_differ(o->site, sites_home(agent_state(r->http->agent)))) { /* the votes must move too */
        reply_text(r, 412, "switchover is not possible: the primary moves to a standby site only by `pgquorum "
                           "switchover --site`, which cannot be scheduled");
        return false;
    }
    return true;
}

/* Rows 1 to 8; true, or the request was answered. */
static bool order_read(struct http_request *r, const json_t *body, struct order *o)
{
    const json_t *scheduled_at = json_object_get(body, "scheduled_at");
    bool paused = agent_dynconf(r->http->agent)->pause;
    const char *text = NULL;

    if (json_is_null(scheduled_at) ||
        (json_is_string(scheduled_at) && json_string_length(scheduled_at) == 0))
        scheduled_at = NULL;
    o->action = o->failover ? "failover" : "switchover";
    if (!get_name(body, "leader", o->leader) || !get_name(body, "candidate", o->candidate) ||
        (o->candidate[0] == 0 && !get_name(body, "member", o->candidate)) ||
        !get_name(body, "unfenced", o->unfenced))
        text = "names are shorter than 64 bytes";
    else if (o->failover && o->candidate[0] == 0)
        text = "Failover could be performed only to a specific candidate";
    else if (!o->failover && o->leader[0] == 0)
        text = "Switchover could be performed only from a specific leader";
    else if (o->unfenced[0] != 0 && (!o->failover || o->leader[0] != 0))
        text = "unfenced is for a failover without a leader";
    else if (o->failover && scheduled_at != NULL)
        text = "Failover can't be scheduled";
    else if (scheduled_at != NULL && paused)
        text = "Can't schedule switchover in the paused state";
    if (text != NULL) {
        reply_text(r, 400, text);
        return false;
    }
    if (scheduled_at != NULL && !schedule_get(r, scheduled_at, "switchover", &o->scheduled_at_us))
        return false;
    if (paused && o->candidate[0] == 0) {
        reply_text(r, 400, "Switchover is possible only to a specific candidate in a paused state");
        return false;
    }
    if (o->failover && o->leader[0] != 0) {
        log_warning(r->http->log, "API: failover with a leader given is carried out as switchover");
        o->failover = false;
        o->action = "switchover";
    }
    if (o->leader[0] != 0 && strcmp(o->leader, o->candidate) == 0) {
        reply_text(r, 400, "Switchover target and source are the same");
        return false;
    }
    return true;
}

/* ---- what becomes of it ---- */

static void answer_switched(struct switchover_op *s, const char *holder, bool votes_moving)
{
    const struct order *o = &s->order;

    if (votes_moving)
        op_reply(&s->op, 503, "\"%s\" is the leader now, but the votes have not followed it after %u seconds: keep every "
                              "agent running, and see `pgquorum list`", holder, s->wait_s);
    else if (o->site[0] != 0 && strcmp(site_of(agent_state(s->op.http->agent), holder), o->site) != 0)
        op_reply(&s->op, 200, "Switched over to \"%s\" instead of site %s", holder, o->site);
    else if (o->candidate[0] == 0 || strcmp(o->candidate, holder) == 0)
        op_reply(&s->op, 200, "Successfully %s over to \"%s\"", o->failover ? "failed" : "switched", holder);
    else
        op_reply(&s->op, 200, "%s over to \"%s\" instead of \"%s\"", o->failover ? "Failed" : "Switched", holder,
                 o->candidate);
}

static void answer_gone(struct switchover_op *s, const struct state_request *request)
{
    const char *what = s->order.failover ? "Failover failed" : "Switchover failed";
    const char *reason = request->last_id == s->id ? request->last_reason : "";

    op_reply(&s->op, 503, "%s%s%s", what, reason[0] != 0 ? ": " : "", reason);
}

static void answer_not_promoted(struct switchover_op *s)
{
    op_reply(&s->op, 503, "%s failed: \"%s\" was not promoted (see its log), and \"%s\" holds the lock again",
             s->order.failover ? "Failover" : "Switchover", s->new_holder, s->old_holder);
}

/* f is NULL when out of memory. */
static void answer_expired(struct switchover_op *s, const struct forecast *f)
{
    const struct switchover_op ended = *s;
    char cause[EXPLAIN_LEN] = "", obstacle[REASON_LEN], what[128];
    struct ha_peer candidate;

    if (f != NULL && s->written && !forecast_leader_ready(f)) {
        explain_leader(f, cause);
        candidate_named(&f->view, s->order.candidate, &candidate);
        if (f->view.lock.phase == LOCK_FREE && candidate.name[0] != 0 &&
            eligibility_describe(&f->view, &candidate, s->order.failover ? LEAD_FAILOVER : LEAD_SWITCHOVER, obstacle) != OBSTACLE_NONE)
            snprintf(cause, sizeof cause, "%s may not lead: %s", candidate.name, obstacle);
    }
    pending_end(&s->op);
    snprintf(what, sizeof what, "%s status unknown after %u seconds; operation may still be in progress%s",
             ended.order.failover ? "Failover" : "Switchover", ended.wait_s, cause[0] != 0 ? "; " : "");
    ended.op.request->answer_code = CODE_IN_PROGRESS;
    reply_failure(ended.op.request, 503, what, cause);
}

static void switchover_step(struct http_op *op, bool expired)
{
    struct switchover_op *s = (struct switchover_op *)op;
    const struct state *state = agent_state(op->http->agent);
    const struct state_lock *lock = &state->lock;
    bool held = lock->phase == LOCK_HELD;
    bool gone = state->request.id != s->id;
    bool moved = held && (strcmp(lock->holder, s->old_holder) != 0 ||
                          (lock->epoch != s->old_epoch && strcmp(lock->holder, s->order.candidate) == 0));
    struct forecast *f;

    s->written = s->written || !gone || state->request.last_id == s->id;
    if (moved)
        memcpy(s->new_holder, lock->holder, NAME_LEN);
    f = moved || expired ? forecast_new(op->http->agent) : NULL;
    if (s->written && s->order.scheduled_at_us != 0)
        op_reply(op, 202, "Switchover scheduled");
    else if (s->written && moved && f != NULL && f->view.lock.epoch == lock->epoch && forecast_leader_ready(f) &&
             (!f->votes_moving || expired))
        answer_switched(s, lock->holder, f->votes_moving);
    else if (s->written && gone && s->new_holder[0] != 0 && held && !moved)
        answer_not_promoted(s);
    else if (s->written && gone && s->new_holder[0] == 0 && (held || s->old_holder[0] == 0))
        answer_gone(s, &state->request); /* between two holders it is just being carried out */
    else if (expired)
        answer_expired(s, f);
    free(f);
}

static void switchover_cb(void *ctx, int err, uint64_t index, const char *reason)
{
    struct switchover_op *s = ctx;

    (void)index;
    if (!pending_called(&s->op))
        return;
    s->written = s->written || err == 0;
    /* Of an unknown outcome the replicated state tells more: the order arrives there or does not. */
    if (err != 0 && err != ERR_UNKNOWN)
        op_reply_failed(&s->op, 503, s->op.failure, err, reason);
    else
        switchover_step(&s->op, false);
}

static void switchover_propose(struct switchover_op *s)
{
    struct http *h = s->op.http;
    const struct dynconf *d = agent_dynconf(h->agent);
    struct command command = {.type = COMMAND_REQUEST};
    unsigned loop_wait_s = (d->loop_wait_ms + 999) / 1000;
    uint64_t random;

    h->clock->random(h->clock->ctx, &random, sizeof random);
    s->id = state_next_request_id(agent_state(h->agent), random);
    command.request.id = s->id;
    command.request.kind = s->order.failover ? REQUEST_FAILOVER : REQUEST_SWITCHOVER;
    memcpy(command.request.leader, s->order.leader, NAME_LEN);
    memcpy(command.request.candidate, s->order.candidate, NAME_LEN);
    if (s->order.site[0] != 0)
        snprintf(command.request.candidate, NAME_LEN, REQUEST_SITE_MARK "%s", s->order.site);
    memcpy(command.request.unfenced, s->order.unfenced, NAME_LEN);
    command.request.scheduled_at_us = s->order.scheduled_at_us;
    api_author(s->op.request, command.request.author, sizeof command.request.author);
    s->wait_s = 2 * (loop_wait_s > 10 ? loop_wait_s : 10);
    op_set_deadline(&s->op, s->wait_s * 1000);
    op_propose(&s->op, &command, "failed to write failover key into DCS", switchover_cb);
}

static void switchover_start(struct http_request *r, bool failover)
{
    json_auto_t *body = json_body(r, false);
    struct order order = {.failover = failover};
    struct switchover_op *s;

    if (body == NULL || !order_read(r, body, &order) || !site_read(r, body, &order))
        return;
    if (order.scheduled_at_us == 0 && !check_possible(r, &order))
        return;
    s = pending_new(r, sizeof *s, switchover_step);
    if (s == NULL)
        return;
    s->order = order;
    s->old_epoch = lock_of(r->http)->epoch;
    if (lock_of(r->http)->phase != LOCK_FREE)
        memcpy(s->old_holder, lock_of(r->http)->holder, NAME_LEN);
    switchover_propose(s);
}

void api_switchover(struct http_request *r)
{
    switchover_start(r, false);
}

void api_failover(struct http_request *r)
{
    switchover_start(r, true);
}

/* ---- DELETE /switchover ---- */

static void delete_cb(void *ctx, int err, uint64_t index, const char *reason)
{
    struct http_op *op = ctx;

    (void)index;
    if (!pending_called(op))
        return;
    if (err == 0)
        op_reply(op, 200, "scheduled switchover deleted");
    else if (err == ERR_REJECTED) /* carried out or replaced in this very moment */
        op_reply_error(op, 409, NULL);
    else
        op_reply_failed(op, 503, op->failure, err, reason);
}

void api_delete_switchover(struct http_request *r)
{
    struct http *h = r->http;
    const struct state_request *request = &agent_state(h->agent)->request;
    struct command command = {.type = COMMAND_REQUEST_CLEAR};
    struct switchover_op *s;
    char author[NAME_LEN];

    if (request->id == 0 || request->scheduled_at_us == 0) {
        reply_text(r, 404, "no switchover is scheduled");
        return;
    }
    s = pending_new(r, sizeof *s, NULL);
    if (s == NULL)
        return;
    api_author(r, author, sizeof author);
    command.request_clear.id = request->id;
    snprintf(command.request_clear.reason, sizeof command.request_clear.reason, "deleted by %s",
             author);
    op_propose(&s->op, &command, "the switchover was not deleted", delete_cb);
}
