#ifndef PGQUORUM_AGENT_PROPOSALS_H
#define PGQUORUM_AGENT_PROPOSALS_H

#include "pgquorum/agent/agent.h"

/* The agent's proposals to the replicated log. At most one of each kind is in flight. */

enum agent_proposal {
    PROPOSAL_GRANT,
    PROPOSAL_RELEASE,
    PROPOSAL_SYSTEM_ID,
    PROPOSAL_CONFIG,
    PROPOSAL_CLEAR,
    PROPOSAL_MARK,
    PROPOSAL_HISTORY,
    PROPOSAL_TIMELINE,
    PROPOSAL_ORIGIN,
    PROPOSAL_STATUS,
    PROPOSAL_TTL,
    PROPOSAL_SYNC,
    PROPOSAL_COUNTS,
    PROPOSAL_SITE_ALONE,
    PROPOSAL_SLOT,
    PROPOSAL_FAILSAFE,
    PROPOSAL_PROCEDURE,
    PROPOSAL_SWITCHOVER,
    PROPOSAL_CAUGHT_UP,
    PROPOSALS
};

typedef void agent_proposed_fn(struct agent *a, int err, uint64_t index);

struct agent_pending {
    struct agent *agent;
    enum agent_proposal kind;
    agent_proposed_fn *done;
    bool out;
    uint64_t retry_ms; /* after a failure, the earliest time of the next attempt */
    struct log_once said;
};

/* False if one of this kind is in flight or has just failed. Otherwise `done` (may be NULL) gets the outcome. */
bool agent_propose_then(struct agent *a, enum agent_proposal kind, const struct command *c, agent_proposed_fn *done);
bool agent_propose(struct agent *a, enum agent_proposal kind, const struct command *c);
/* Wakes the agent when a failed proposal may be repeated. */
void agent_await_retries(struct agent *a, uint64_t now_ms);

#endif
