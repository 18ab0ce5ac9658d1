#include "installed.h"

#include "pgquorum/agent/agent.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/config/member_login.h"
#include "pgquorum/join/authority.h"

#include <assert.h>
#include <string.h>
#include <time.h>

/* The states of the database members, this one included. One that is down holds nobody up, unless it is the leader. */
static json_t *member_states(const struct agent *agent)
{
    json_t *states = json_pack("[O?]", installed_state(agent_config(agent)));

    EACH_AGENT_MEMBER(agent, m) {
        json_auto_t *report = !m->absent ? json_from_text(m->status->rotation) : NULL;

        if (!m->self && m->host[0] != '\0' && (!m->absent || m->leader))
            json_array_append_new(states, json_pack("O?", json_object_get(report, INSTALLED)));
    }
    return states;
}

static bool all_took(const json_t *states, const char *step, const char *id)
{
    EACH_ITEM(states, state) {
        if (!member_is(state, step, id))
            return false;
    }
    return states != NULL;
}

static bool any_is_loading(const json_t *states)
{
    EACH_ITEM(states, state) {
        if (member_flag(state, "loading"))
            return true;
    }
    return false;
}

/* Whether a member's test handshake with its new certificate has failed, which keeps all members on their former ones
 * (S117). A failure no longer counts once any member has switched. */
static bool is_refused(const json_t *states, const char *id)
{
    bool refused = false;

    EACH_ITEM(states, state) {
        if (member_is(state, "uses", id))
            return false;
        refused |= json_given(state, "refuses") != NULL;
    }
    return refused;
}

static bool any_binds(const json_t *states, const char *role)
{
    EACH_ITEM(states, state) {
        if (member_flag(json_object_get(state, "binds"), role))
            return true;
    }
    return false;
}

/* Records which roles require channel binding. It never removes a role, so a server that refuses channel binding
 * cannot turn the requirement off (S116). A member that joins cannot try a login before it has the roots, and takes its
 * base backup as soon as it has them, so it begins with what has worked for the others. */
static void add_bindings(json_t *next, const struct config *config, const struct binding_check *binding,
                         const json_t *states)
{
    bool is_new = installed_state(config) == NULL;

    for (unsigned i = 0; i < LOGIN_ROLES; i++) {
        const char *role = login_role(config, i).name;
        bool inherits = is_new && binding->outcome[i] == BINDING_UNKNOWN && any_binds(states, role);

        if (binding->outcome[i] == BINDING_WORKS || inherits)
            json_add_true(managed_group(next, "binds"), role, true);
    }
}

/* Adds the root and the chain of each unexpired certificate to the state. 0.4.0 has not recorded the chains under a
 * root, so such a root gets none until the former roots are dropped. */
static void add_roots(json_t *next, const json_t *list)
{
    EACH_ITEM(list, entry) {
        const char *pem = member_text(entry, "pem"), *key = strstr(pem, "-----BEGIN PRIVATE KEY");
        json_t *chains;

        if (member_count(entry, "expires") <= (uint64_t)time(NULL))
            continue;
        chains = managed_group(managed_group(next, "roots"), member_text(entry, "root"));
        if (key != NULL && json_is_object(chains))
            json_object_setn(chains, pem, (size_t)(key - pem), json_true());
    }
}

/* Advances the state `next` through the steps of installed.h, as far as the other members allow. Returns this member's
 * entry of the list, or NULL. */
static const json_t *take_steps(json_t *next, const struct agent *agent, const struct binding_check *binding,
                                const char *id, const json_t *list)
{
    const struct config *config = agent_config(agent);
    json_auto_t *states = member_states(agent);
    char host[ADDR_LEN] = "";
    const json_t *own;
    bool may_switch;

    assert(list != NULL || id[0] == '\0');
    (void)config_split_address(config->postgresql.connect_address, 1, host, sizeof(host), &(int){0});
    own = installed_for(list, config->name, host);
    if (all_took(states, "uses", id) && !any_is_loading(states))
        json_object_del(next, "roots");
    add_roots(next, list);
    if (list != NULL)
        add_bindings(next, config, binding, states);
    else if (json_object_get(next, "roots") == NULL)
        json_object_del(next, "binds");
    if (own == NULL)
        json_object_del(next, "refuses");
    json_object_set_new(next, "trusts", json_string(id));
    json_object_set_new(next, "has_remote", json_boolean(agent_dynconf(agent)->standby_cluster != NULL));

    /* In a pause the standbys may not have changed primary_conninfo. */
    may_switch = all_took(states, "trusts", id) && !is_refused(states, id) && !agent_dynconf(agent)->pause;
    if (may_switch || member_is(next, "uses", id)) {
        json_object_set_new(next, "uses", json_string(id));
        json_object_set_new(next, "expires", json_integer((json_int_t)member_count(own, "expires")));
        json_object_set_new(next, "presents", json_boolean(json_given(next, "refuses") == NULL));
    }
    return own;
}

json_t *installed_plan(const struct secret_store *store, const struct binding_check *binding, bool current,
                       json_t **ret_pem)
{
    const struct config *config = agent_config(store->agent);
    const char *id = member_text(agent_dynconf(store->agent)->document, INSTALLED);
    json_auto_t *list = json_from_text(member_text(json_object_get(store->saved, id), "text"));
    json_t *next = json_deep_copy(installed_state(config));
    /* A role that can require channel binding does so from the moment at which it trusts a root. */
    bool has_list = current && list != NULL && binding->has_outcome;

    if (config->witness || (next == NULL && !has_list))
        return next;
    if (next == NULL)
        next = json_object();
    if (has_list || (current && id[0] == '\0'))
        *ret_pem = json_copy(json_object_get(take_steps(next, store->agent, binding, id, list), "pem"));
    /* With an expired certificate the standbys could not connect. Clients that verify it fail either way. */
    if (member_count(next, "expires") <= (uint64_t)time(NULL) + INSTALLED_MARGIN_S)
        json_object_set_new(next, "presents", json_false());
    return next;
}

bool installed_is_behind(const struct agent *agent)
{
    const struct config *config = agent_config(agent);
    const char *id = member_text(agent_dynconf(agent)->document, INSTALLED);

    return !config->witness && strcmp(member_text(installed_state(config), "uses"), id) != 0;
}

/* Names a kind of session that trusts the installed roots without requiring channel binding, or returns NULL. Only a
 * role with sslrootcert gets the installed roots. */
static json_t *unbound_sessions(const struct agent *agent)
{
    const struct config *config = agent_config(agent);
    unsigned major = (unsigned)agent_self(agent)->server_version / 10000;

    for (unsigned i = 0; i < LOGIN_ROLES; i++) {
        struct login_role login = login_role(config, i);

        if (login.role->sslrootcert == NULL)
            continue;
        if (!same_text(member_channel_binding(config, login.role), "require"))
            return json_sprintf("the %s role", login.name);
        if (json_given(agent_dynconf(agent)->standby_cluster, "host") != NULL && login.role->channel_binding == NULL)
            return json_sprintf("the %s role's login to the remote primary", login.name);
    }
    if (config->postgresql.replication.sslrootcert != NULL && major != 0 && major < CHANNEL_BINDING_MAJOR)
        return json_sprintf("PostgreSQL %u", major);
    if (config->postgresql.superuser.sslrootcert != NULL && config->pgbouncer.manage_access)
        return json_string("PgBouncer");
    return NULL;
}

json_t *installed_report(const struct agent *agent, bool loading)
{
    json_t *report = json_copy(installed_state(agent_config(agent)));

    if (json_object_get(report, "roots") != NULL)
        json_add(report, "unbound", unbound_sessions(agent));
    json_object_del(report, "roots");
    json_add_true(report, "loading", loading);
    return report;
}
