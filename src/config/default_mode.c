#include "pgquorum/config/default_mode.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/dynconf_value.h"

#include <strings.h>

bool mode_is_named(const json_t *document)
{
    return json_given(document, MODE_KEY) != NULL;
}

/* The configured value of a primary's parameter; "" if there is none. */
static const char *parameter(const json_t *document, const json_t *local, const char *name)
{
    const json_t *dynamic = json_object_get(document, "postgresql");
    const json_t *own = json_given(local, "parameters_primary");
    const json_t *by_precedence[] = {own != NULL ? own : json_object_get(dynamic, "parameters_primary"),
                                     json_object_get(local, "parameters"), json_object_get(dynamic, "parameters")};

    EACH_OF(by_precedence, LENGTH_OF(by_precedence), section) {
        const json_t *value = json_given_any_case(*section, name);

        if (json_is_string(value))
            return json_string_value(value);
    }
    return "";
}

bool mode_overrides_names(const json_t *document, const json_t *local)
{
    return parameter(document, local, "synchronous_standby_names")[0] != '\0';
}

#define WAKES_REMOTE_APPLY "synchronous_commit = remote_apply would begin to make commits wait for a standby's replay"

const char *dormant_setting(const json_t *document, const json_t *local)
{
    if (dynconf_flag(document, "synchronous_mode_strict"))
        return "synchronous_mode_strict would begin to block commits whenever no standby streams";
    if (dynconf_number(document, "synchronous_node_count") > 1)
        return "synchronous_node_count would begin to make commits wait for several standbys";
    if (strcasecmp(parameter(document, local, "synchronous_commit"), "remote_apply") == 0)
        return WAKES_REMOTE_APPLY;
    return NULL;
}

/* A tag such as nosync, or in its absence a priority of 0. `priority` may be NULL. */
static bool has_tag(const json_t *tags, const char *name, const char *priority)
{
    int64_t level;

    if (json_given(tags, name) != NULL)
        return value_is_truthy(json_object_get(tags, name));
    return priority != NULL && value_parse_int(json_given(tags, priority), NULL, &level) && level <= 0;
}

bool tags_bar_synchronous(const json_t *tags)
{
    return has_tag(tags, "nosync", "sync_priority") || has_tag(tags, "nostream", NULL);
}

/* Whether some standby may take over, but none of those may be synchronous. */
static bool tags_bar_every_successor(const json_t *standby_tags)
{
    bool has_successor = false;

    EACH_ITEM(standby_tags, tags) {
        if (has_tag(tags, "nofailover", "failover_priority"))
            continue;
        if (!tags_bar_synchronous(tags))
            return false;
        has_successor = true;
    }
    return has_successor;
}

const char *default_mode_conflict(const json_t *document, const json_t *local, struct server_replication server)
{
    if (mode_is_named(document))
        return NULL;
    if (server.own_names || mode_overrides_names(document, local))
        return "a synchronous mode would replace your synchronous_standby_names";
    if (server.remote_apply)
        return WAKES_REMOTE_APPLY;
    if (tags_bar_every_successor(server.standby_tags))
        return "every standby that may take over is tagged nosync or nostream, so a mode would end automatic failover";
    return dormant_setting(document, local);
}

void mode_name_off(json_t *document)
{
    if (!mode_is_named(document))
        (void)json_object_set_new(document, MODE_KEY, json_false());
}

void mode_name_default(json_t *document)
{
    if (!mode_is_named(document))
        (void)json_object_set_new(document, MODE_KEY, json_string("quorum"));
}
