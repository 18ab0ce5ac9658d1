/* Sends the agent's commands to the Raft log. The agent decides anew in every round, so this file drops a proposal
 * while one of its kind is in flight, and for a short time after one has failed. */
#include "agent_private.h"

#include "pgquorum/base/log.h"
#include "pgquorum/raft/dcs.h"

enum { PROPOSAL_RETRY_MS = 500 };

static void agent_proposed(void *ctx, int err, uint64_t index, const char *reason)
{
    static const char *const names[PROPOSALS] = {
        [PROPOSAL_GRANT] = "lock",
        [PROPOSAL_RELEASE] = "release of the lock",
        [PROPOSAL_SYSTEM_ID] = "system id",
        [PROPOSAL_CONFIG] = "dynamic configuration",
        [PROPOSAL_CLEAR] = "end of a request",
        [PROPOSAL_MARK] = "pause mark",
        [PROPOSAL_HISTORY] = "history",
        [PROPOSAL_STATUS] = "status",
        [PROPOSAL_TIMELINE] = "timeline",
        [PROPOSAL_ORIGIN] = "origin of a timeline",
        [PROPOSAL_TTL] = "ttl",
        [PROPOSAL_SYNC] = "synchronous set",
        [PROPOSAL_COUNTS] = "members that can be synchronous",
        [PROPOSAL_SITE_ALONE] = "contact with the other sites",
        [PROPOSAL_SLOT] = "generation of a replication slot",
        [PROPOSAL_FAILSAFE] = "failsafe record",
        [PROPOSAL_PROCEDURE] = "step of a procedure",
        [PROPOSAL_SWITCHOVER] = "switchover of a procedure",
        [PROPOSAL_CAUGHT_UP] = "readmission of a member after a restore",
    };
    struct agent_pending *p = ctx;
    struct agent *a = p->agent;

    p->out = false;
    if (p->done != NULL)
        p->done(a, err, index);
    p->retry_ms = err == 0 ? 0 : agent_now(a) + (err == ERR_REJECTED ? 50 : PROPOSAL_RETRY_MS);
    if (err == ERR_REJECTED && p->kind == PROPOSAL_GRANT)
        log_info(a->cfg.log, "following new leader after trying and failing to obtain lock: %s", reason);
    else if (err != 0 && log_changed(&p->said, agent_now(a), 60000, reason))
        log_info(a->cfg.log, "%s: not accepted: %s", names[p->kind], reason);
    agent_touch(a);
}

bool agent_propose_then(struct agent *a, enum agent_proposal kind, const struct command *c, agent_proposed_fn *done)
{
    struct agent_pending *p = &a->pending[kind];
    uint64_t now_ms = agent_now(a);

    if (p->out || now_ms < p->retry_ms)
        return false;
    p->agent = a;
    p->kind = kind;
    p->done = done;
    if (dcs_propose(a->cfg.dcs, c, a->dynconf.retry_timeout_ms, agent_proposed, p) != 0) {
        p->retry_ms = now_ms + PROPOSAL_RETRY_MS;
        return false;
    }
    p->out = true;
    return true;
}

bool agent_propose(struct agent *a, enum agent_proposal kind, const struct command *c)
{
    return agent_propose_then(a, kind, c, NULL);
}

void agent_await_retries(struct agent *a, uint64_t now_ms)
{
    for (unsigned i = 0; i < PROPOSALS; i++) {
        if (!a->pending[i].out && a->pending[i].retry_ms > now_ms)
            agent_wake_at(a, a->pending[i].retry_ms);
    }
}
