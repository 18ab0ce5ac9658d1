#include "agent/safe_defaults.h"

#include "agent/config_proposal.h"
#include "agent/proposals.h"
#include "agent_private.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/raft/dcs.h"

#include <assert.h>

enum { FOUNDERS_MS = 5000 }; /* for the members of a new cluster to record which formats they know */

static bool members_are_ready(const struct agent *a)
{
    char why_not[REASON_LEN];

    return dcs_supports(a->cfg.dcs, COMMAND_SAFE_DEFAULTS, why_not);
}

static void switched(struct agent *a, int err, uint64_t index)
{
    (void)index;
    if (err == 0 && dcs_state(a->cfg.dcs)->config.version != 0)
        log_info(a->cfg.log, "the safe defaults now apply to every key that the dynamic configuration does not set");
}

static void propose_switch(struct agent *a)
{
    struct command c = {.type = COMMAND_SAFE_DEFAULTS};

    c.safe_defaults.config_version = dcs_state(a->cfg.dcs)->config.version;
    (void)agent_propose_then(a, PROPOSAL_CONFIG, &c, switched);
}

bool agent_awaits_safe_defaults(struct agent *a, const struct ha_view *v)
{
    if (dcs_state(a->cfg.dcs)->safe_defaults)
        return false;
    if (!members_are_ready(a))
        return v->now_ms < v->raft.ready_since_ms + FOUNDERS_MS;
    propose_switch(a);
    return true;
}

/* Whether the primary's facts show the owner's settings. After a switchover to a site, or when a mode has been turned
 * off, the agent's own synchronous_standby_names stays in use for a moment. */
static bool server_is_known(const struct agent *a, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    bool names_are_owners = a->sync.wanted_user && pg->query_ms > a->sync.wanted_ms && !v->sync.active &&
                            v->cluster.destination[0] == '\0' && a->cfg.postgres.settings_loaded(a->cfg.postgres.ctx);

    return pg_is_open(pg) && pg->commits_checked && !pg->query_failing && names_are_owners;
}

static json_t *standby_tags(const struct state *s, const char *primary)
{
    json_t *list = json_array();

    EACH_OF(s->members, s->members_nr, m) {
        if (m->role != MEMBER_WITNESS && !same_text(m->name, primary))
            (void)json_array_append_new(list, m->tags != NULL ? json_from_text(m->tags) : json_object());
    }
    return list;
}

static void store_mode_off(struct agent *a, const struct ha_view *v, const char *conflict)
{
    json_auto_t *document = json_from_text(dcs_state(a->cfg.dcs)->config.json);

    mode_name_off(document);
    if (agent_propose_config(a, v, COMMAND_CONFIG, document, "defaults:")) {
        log_warning(a->cfg.log,
                    "storing synchronous_mode: off instead of the default, because %s. A failover can lose commits "
                    "until you run: pgquorum edit-config -s synchronous_mode=quorum",
                    conflict);
    }
}

void agent_run_safe_defaults(struct agent *a, const struct ha_view *v)
{
    const struct dynconf *d = v->dynconf;
    struct server_replication server = {0};
    json_auto_t *tags = NULL;
    const char *conflict;

    if (dcs_state(a->cfg.dcs)->safe_defaults || !v->cluster.initialized || d->pause || !members_are_ready(a))
        return;
    /* A standby cluster's server has the settings of its source, which say nothing about this cluster. */
    if (!mode_is_named(d->document) && d->standby_cluster == NULL) {
        assert(d->sync_mode == SYNC_OFF); /* S270 */
        if (!server_is_known(a, v))
            return;
        server.own_names = v->pg->sync_names_set;
        server.remote_apply = v->pg->remote_apply;
    }
    tags = standby_tags(dcs_state(a->cfg.dcs), v->name);
    server.standby_tags = tags;
    conflict = default_mode_conflict(d->document, a->config->postgresql.settings, server);
    if (conflict != NULL)
        store_mode_off(a, v, conflict);
    else
        propose_switch(a);
}
