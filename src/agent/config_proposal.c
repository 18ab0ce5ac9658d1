#include "agent/config_proposal.h"

#include "agent/proposals.h"
#include "agent_private.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/raft/dcs.h"

#include <stdio.h>

bool agent_propose_config(struct agent *a, const struct ha_view *v, enum command_type type, const json_t *document,
                          const char *prefix)
{
    text_auto *text = json_dumps(document, JSON_COMPACT);
    struct command c = {.type = type, .config = {.expected_version = v->cluster.config_version, .json = text}};

    snprintf(c.config.author, sizeof(c.config.author), "%s%.40s", prefix, v->name);
    c.config.wall_us = a->cfg.clock->wall_us(a->cfg.clock->ctx);
    return text != NULL && agent_propose(a, PROPOSAL_CONFIG, &c);
}

void agent_name_new_mode(const struct agent *a, json_t *document)
{
    if (mode_overrides_names(document, a->config->postgresql.settings))
        mode_name_off(document);
    else if (!dcs_state(a->cfg.dcs)->safe_defaults)
        mode_name_default(document);
}

void add_scope_to_application_name(json_t *document)
{
    if (json_given(document, "scope_in_application_name") == NULL)
        (void)json_object_set_new(document, "scope_in_application_name", json_true());
}
