/* POST /one-disk: the owner lets commits go on without a standby, until the first one is back (second_copy.h). */

#include "http/internal.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/raft/second_copy.h"
#include "pgquorum/raft/state.h"

static void one_disk_accepted(void *ctx, int err, uint64_t index, const char *reason)
{
    struct http_op *op = ctx;

    (void)index;
    if (op_committed(op, err, reason))
        op_reply(op, 200, "commits go on, and are on one disk until a standby has caught up");
}

/* Why there is nothing to accept; NULL if there is. Only the primary knows which standbys confirm its commits. */
static const char *refusal(struct agent *agent)
{
    const struct state *s = agent_state(agent);
    const struct dynconf *d = agent_dynconf(agent);

    if (!agent_is_leader(agent) || !pg_is_open(agent_facts(agent)))
        return "this member is not the running primary";
    if (commits_may_go_alone(s, d, s->lock.holder, ""))
        return "commits go on without a standby already";
    if (d->sync_strict)
        return "synchronous_mode_strict is set; remove it first";
    return agent_standby_confirms(agent) ? "a standby confirms the commits, so they do not wait" : NULL;
}

void api_one_disk(struct http_request *r)
{
    const struct state *s = agent_state(r->http->agent);
    struct command c = {.type = COMMAND_ONE_DISK, .one_disk = {s->lock.epoch, s->sync.version}};
    const char *why_not = refusal(r->http->agent);
    struct http_op *op;

    if (why_not != NULL) {
        reply_text(r, 409, why_not);
        return;
    }
    op = pending_new(r, sizeof(*op), NULL);
    if (op != NULL)
        op_propose(op, &c, "commits still wait for a standby", one_disk_accepted);
}
