#include "installed.h"

#include "pgquorum/authority.h"
#include "pgquorum/json.h"
#include "pgquorum/managed.h"

#include <time.h>

/* Whether every database member has taken this step. One that is down holds nobody up, unless it is the leader. */
static bool all_took(const struct agent *agent, const char *step, const char *id)
{
    bool all = member_is(installed_state(agent_config(agent)), step, id);

    EACH_AGENT_MEMBER(agent, m) {
        json_auto_t *report = !m->absent ? json_from_text(m->status->rotation) : NULL;

        if (!m->self && m->host[0] != '\0' && (!m->absent || m->leader))
            all = all && member_is(json_object_get(report, INSTALLED), step, id);
    }
    return all;
}

json_t *installed_plan(const struct secret_store *store, bool current, json_t **ret_pem)
{
    const struct config *config = agent_config(store->agent);
    const char *id = member_text(agent_dynconf(store->agent)->document, INSTALLED);
    json_auto_t *list = json_from_text(member_text(json_object_get(store->saved, id), "text"));
    json_t *next = json_deep_copy(installed_state(config)), *own = NULL;
    char host[ADDR_LEN] = "";

    if (config->witness || (next == NULL && list == NULL))
        return next;
    next = next != NULL ? next : json_object();
    current = current && (list != NULL || id[0] == '\0');
    if (current && all_took(store->agent, "uses", id))
        json_object_del(next, "roots");
    EACH_ITEM(list, entry) {
        if (current && member_count(entry, "expires") > (uint64_t)time(NULL))
            json_add_true(managed_group(next, "roots"), member_text(entry, "root"), true);
    }
    if (current)
        json_object_set_new(next, "trusts", json_string(id));
    /* In a pause the standbys may not have changed primary_conninfo. */
    if (current && (member_is(next, "uses", id) ||
                    (all_took(store->agent, "trusts", id) && !agent_dynconf(store->agent)->pause))) {
        (void)config_split_address(config->postgresql.connect_address, 1, host, sizeof(host), &(int){0});
        own = installed_for(list, config->name, host);
        json_object_update_new(next, json_pack("{s:s, s:I}", "uses", id, "expires",
                                               (json_int_t)member_count(own, "expires")));
    }
    /* With an expired certificate the standbys could not connect. Clients that verify it fail either way. */
    json_object_set_new(next, "presents",
                        json_boolean(member_count(next, "expires") > (uint64_t)time(NULL) + INSTALLED_MARGIN_S));
    *ret_pem = member_flag(next, "presents") ? json_copy(json_object_get(own, "pem")) : NULL;
    return next;
}
