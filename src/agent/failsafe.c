#include "failsafe.h"
#include "agent_private.h"

#include <stdlib.h>

/* The holder's record for failsafe mode (lease.h): every member with a PostgreSQL, written when they change, and once in
 * each epoch and life of the agent, so that no earlier word on it can follow. */

/* Where the database nodes have a majority of the votes, all of them together are one anyway. */
static bool failsafe_helps(const struct state *s)
{
    unsigned voters = 0, witnesses = 0;

    for (unsigned i = 0; i < s->members_nr; i++) {
        voters += s->members[i].role == MEMBER_VOTER;
        witnesses += s->members[i].role == MEMBER_WITNESS;
    }
    return witnesses >= voters && witnesses > 0;
}

/* Does the record name everybody who has a PostgreSQL, and nobody else? */
static bool failsafe_complete(const struct state *s)
{
    unsigned n = 0;

    for (unsigned i = 0; i < s->members_nr; i++) {
        if (s->members[i].role == MEMBER_WITNESS)
            continue;
        if (!state_failsafe_has(s, s->members[i].node_id))
            return false;
        n++;
    }
    return n == s->failsafe.ids_nr;
}

static char *failsafe_names(const struct state *s)
{
    json_auto_t *names = state_failsafe_members(s);

    return json_dumps(names, JSON_COMPACT);
}

static void failsafe_proposed(struct agent *a, int err, uint64_t index)
{
    if (err == 0)
        dcs_failsafe_take_up(a->cfg.dcs, index);
}

void agent_run_failsafe(struct agent *a, const struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct state_failsafe *record = &s->failsafe;
    bool wanted = a->dynconf.failsafe_mode && failsafe_helps(s);
    struct command c = {.type = COMMAND_FAILSAFE, .failsafe = {.epoch = v->lock.epoch, .expected_version = record->version}};

    if (wanted ? failsafe_complete(s) && dcs_failsafe_version(a->cfg.dcs) == record->version : record->ids_nr == 0)
        return;
    if (a->pending[PROPOSAL_FAILSAFE].out || !v->raft.quorum || !dcs_failsafe_lay_down(a->cfg.dcs))
        return;
    c.failsafe.json = wanted ? failsafe_names(s) : NULL;
    if (wanted && c.failsafe.json == NULL)
        return;
    agent_propose_then(a, PROPOSAL_FAILSAFE, &c, failsafe_proposed);
    free(c.failsafe.json);
}
