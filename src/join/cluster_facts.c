#include "cluster_facts.h"

#include "pgquorum/agent/forecast.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/cluster_vip.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/join/roster.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/sites.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/votes.h"

#include <stdlib.h>

static bool is_running(struct agent *agent, const struct state_member *member)
{
    EACH_PEER(agent_dcs(agent), peer) {
        if (peer->info->id == member->node_id)
            return peer->info->connected;
    }
    return member->node_id == dcs_identity(agent_dcs(agent))->id;
}

const char *cluster_running_in_place(struct agent *agent, const struct token_use *use)
{
    const struct state *state = agent_state(agent);
    const struct state_member *old = state_find_member(state, use->replaces[0] != 0 ? use->replaces : use->name);

    return old != NULL && is_running(agent, old) ? old->name : NULL;
}

static json_t *member_facts(struct agent *agent, const struct forecast_member *m, const struct votes *standby)
{
    const struct agent_member *member = &m->shown;
    const struct state_member *record = member->record;
    bool serves = member->status != NULL && member->status->state == PG_RUNNING && member->host[0] != 0;
    const char *vip = member->status != NULL ? member->status->vip.address : "";
    bool loses = (m->voter && votes_withheld(standby, record->node_id)) ||
                 (m->candidate.in_sync && sites_differ(record->site, sites_home(agent_state(agent))));
    char postgres[ADDR_LEN];

    join_address(member->host, (unsigned)member->port, postgres);
    return join_member_json(&(struct join_member){.present = true,
                                                  .name = record->name,
                                                  .raft = record->raft_addr,
                                                  .api_url = record->api_url,
                                                  .postgres = serves ? postgres : NULL,
                                                  .witness = record->role == MEMBER_WITNESS,
                                                  .running = is_running(agent, record),
                                                  .site = record->site,
                                                  .vip = vip,
                                                  .voter = m->voter,
                                                  .loses_to_standby_site = loses,
                                                  .leader = member->leader});
}

json_t *cluster_facts(struct agent *agent)
{
    const struct dynconf *d = agent_dynconf(agent);
    struct forecast *f = forecast_new(agent);
    struct votes standby =
        votes_place(agent_state(agent), &(struct dynconf){.site_mode = SITES_STANDBY}, &(struct absentees){0});
    json_t *rows = json_array();
    int version = 0;

    for (unsigned i = 0; f != NULL && i < f->members_nr; i++) {
        const struct agent_member *member = &f->members[i].shown;

        json_array_append_new(rows, member_facts(agent, &f->members[i], &standby));
        if (member->status != NULL && member->status->server_version != 0 && (version == 0 || member->leader))
            version = member->status->server_version;
    }
    free(f);
    return json_pack("{s:s, s:s, s:i, s:o, s:s*, s:s, s:O*}", "scope", agent_config(agent)->scope, "member",
                     agent_config(agent)->name, "major", version / 10000, "members", rows, "home",
                     sites_usable(d) ? sites_home(agent_state(agent)) : NULL, "site_mode",
                     member_text(d->document, "site_mode"), CLUSTER_VIP_KEY,
                     json_object_get(d->document, CLUSTER_VIP_KEY));
}
