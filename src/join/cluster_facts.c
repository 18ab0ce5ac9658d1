#include "cluster_facts.h"

#include "pgquorum/join_protocol.h"

#include <string.h>

static bool is_running(struct agent *agent, const struct state_member *member)
{
    struct dcs_peer peers[MEMBERS_MAX];
    unsigned peers_nr = dcs_peers(agent_dcs(agent), peers, MEMBERS_MAX);

    for (unsigned i = 0; i < peers_nr; i++) {
        if (peers[i].info->id == member->node_id)
            return peers[i].info->connected;
    }
    return member->node_id == dcs_identity(agent_dcs(agent))->id;
}

const char *cluster_running_in_place(struct agent *agent, const struct token_use *use)
{
    const struct state *state = agent_state(agent);
    const struct state_member *old = state_find_member(state, use->replaces[0] != 0 ? use->replaces : use->name);

    return old != NULL && is_running(agent, old) ? old->name : NULL;
}

static json_t *member_facts(struct agent *agent, const struct agent_member *member)
{
    const struct state_member *record = member->record;
    bool serves = member->status != NULL && member->status->state == PG_RUNNING && member->host[0] != 0;
    char postgres[ADDR_LEN];

    join_address(member->host, (unsigned)member->port, postgres);
    return json_pack("{s:s, s:s, s:s, s:s*, s:b, s:b}", "name", record->name, "raft", record->raft_addr, "api_url",
                     record->api_url, "postgres", serves ? postgres : NULL, "witness", record->role == MEMBER_WITNESS,
                     "running", is_running(agent, record));
}

json_t *cluster_facts(struct agent *agent)
{
    struct agent_member members[MEMBERS_MAX];
    unsigned members_nr = agent_members(agent, members, MEMBERS_MAX);
    json_t *rows = json_array();
    int version = 0;

    for (const struct agent_member *member = members; member < members + members_nr; member++) {
        if (member->record == NULL)
            continue;
        json_array_append_new(rows, member_facts(agent, member));
        if (member->status != NULL && member->status->server_version != 0 && (version == 0 || member->leader))
            version = member->status->server_version;
    }
    return json_pack("{s:s, s:s, s:i, s:o}", "scope", agent_config(agent)->scope, "member", agent_config(agent)->name,
                     "major", version / 10000, "members", rows);
}
