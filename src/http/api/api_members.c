#include "http/internal.h"
#include "raft/engine/engine_configuration.h"

#include <string.h>

/* DELETE /members/NAME: put a member out (docs/operate/membership.md). A synchronous standby is let go first: the primary does
 * that, and the command line asks it. Answered when the Raft membership is without the member: 200; when that takes
 * longer than the waiting below: 202, it goes on by itself. */

enum { REMOVE_WAIT_MS = 10000 };

struct remove_op {
    struct http_op op; /* first */
    char name[NAME_LEN];
    uint64_t node_id;
    enum { REMOVE_LETS_GO, REMOVE_ASKED, REMOVE_DONE } stage; /* done: the record is gone */
};

static bool still_server(const struct remove_op *m)
{
    const struct engine *e = dcs_engine(agent_dcs(m->op.http->agent));

    return e != NULL && engine_configuration_find(engine_applied_configuration(e), m->node_id) != NULL;
}

static void remove_cb(void *ctx, int err, uint64_t index, const char *reason)
{
    struct remove_op *m = ctx;

    (void)index;
    if (!op_committed(&m->op, err, reason))
        return;
    m->stage = REMOVE_DONE;
    op_set_deadline(&m->op, REMOVE_WAIT_MS);
    m->op.step(&m->op, false);
}

static void remove_propose(struct remove_op *m)
{
    struct command c = {.type = COMMAND_MEMBER_REMOVE};

    memcpy(c.member_remove.name, m->name, sizeof c.member_remove.name);
    m->stage = REMOVE_ASKED;
    m->op.deadline_ms = UINT64_MAX; /* the proposal has one of its own */
    op_propose(&m->op, &c, "the member was not removed", remove_cb);
}

static void remove_step(struct http_op *op, bool expired)
{
    struct remove_op *m = (struct remove_op *)op;

    if (m->stage == REMOVE_LETS_GO && (expired || !state_sync_has(agent_state(op->http->agent), m->name)))
        remove_propose(m); /* may be refused, in words */
    else if (m->stage == REMOVE_DONE && !still_server(m))
        op_reply(op, 200, HTTP_REMOVED, m->name);
    else if (m->stage == REMOVE_DONE && expired)
        op_reply(op, 202, "%s will be removed as soon as possible; until then its vote counts: keep pgquorum "
                          "running there. `list` shows the progress", m->name);
}

/* No other member has a vote that it is going to keep. */
static bool is_last_voter(const struct http *h, const struct state_member *member)
{
    const struct engine_configuration *c = members_configuration(h);
    bool votes = false;

    for (unsigned i = 0; c != NULL && i < c->n; i++) {
        const struct state_member *m = state_find_member_id(agent_state(h->agent), c->servers[i].id);

        if (c->servers[i].role != ENGINE_VOTER)
            continue;
        if (m != NULL && m != member && m->role != MEMBER_NONVOTER)
            return false;
        votes = votes || m == member;
    }
    return votes;
}

void api_delete_member(struct http_request *r)
{
    static const char prefix[] = "/members/";
    const char *name = strncmp(r->path, prefix, sizeof prefix - 1) == 0 ? r->path + sizeof prefix - 1 : "";
    struct agent *agent = r->http->agent;
    const struct state *s = agent_state(agent);
    const struct state_member *member = strlen(name) < NAME_LEN ? state_find_member(s, name) : NULL;
    struct remove_op *m = NULL;

    if (member == NULL && !dcs_caught_up(agent_dcs(agent))) /* it has just started */
        reply_textf(r, 503, "this node does not know the members yet: repeat the request, or send it to another node");
    else if (member == NULL)
        reply_textf(r, 404, "there is no member %.60s", name);
    else if (is_last_voter(r->http, member)) /* its record would be gone for good, and its vote could never follow */
        reply_textf(r, 409, "%s is the last voter: %s first", name,
                    dcs_votes(agent_dcs(agent)).withheld_nr > 0 ? "switch over" : "set raft.voter: true on another member");
    else
        m = pending_new(r, sizeof *m, remove_step);
    if (m == NULL)
        return;
    memcpy(m->name, member->name, sizeof m->name);
    m->node_id = member->node_id;
    if (state_sync_has(s, name) && strcmp(name, s->sync.primary) != 0 && agent_is_leader(agent)) {
        agent_let_go(agent, name, 2 * REMOVE_WAIT_MS);
        op_set_deadline(&m->op, REMOVE_WAIT_MS);
    } else {
        remove_propose(m);
    }
}

const struct engine_configuration *members_configuration(const struct http *h)
{
    const struct engine *e = dcs_engine(agent_dcs(h->agent));

    return e == NULL ? NULL : engine_latest_configuration(e);
}

json_t *members_voters(struct http *h)
{
    const struct engine_configuration *c = members_configuration(h);
    json_t *names = c == NULL || c->n == 0 ? NULL : json_array();

    for (unsigned i = 0; c != NULL && i < c->n; i++) {
        const struct state_member *m = state_find_member_id(dcs_known_state(agent_dcs(h->agent)), c->servers[i].id);
        const char *name = m != NULL ? m->name : c->servers[i].address;
        size_t at = 0;

        if (c->servers[i].role != ENGINE_VOTER)
            continue;
        while (at < json_array_size(names) && strcmp(json_string_value(json_array_get(names, at)), name) < 0)
            at++;
        json_array_insert_new(names, at, json_string(name));
    }
    return names;
}
