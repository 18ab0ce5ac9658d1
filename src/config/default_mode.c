#include "pgquorum/config/default_mode.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/dynconf.h"

#include <strings.h>

bool mode_is_named(const json_t *document)
{
    return json_given(document, MODE_KEY) != NULL;
}

/* The configured value of a primary's parameter; "" if there is none. */
static const char *parameter(const json_t *document, const json_t *local, const char *name)
{
    const json_t *dynamic = json_object_get(document, "postgresql");
    const json_t *by_precedence[] = {json_object_get(local, "parameters_primary"),
                                     json_object_get(dynamic, "parameters_primary"),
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

const char *default_mode_conflict(const json_t *document, const json_t *local, struct server_replication server)
{
    bool strict = false;
    int64_t count = 1;

    (void)value_parse_bool(json_given(document, "synchronous_mode_strict"), &strict);
    (void)value_parse_int(json_given(document, "synchronous_node_count"), NULL, &count);
    if (mode_is_named(document))
        return NULL;
    if (server.own_names || mode_overrides_names(document, local))
        return "a synchronous mode would replace your synchronous_standby_names";
    if (strict)
        return "synchronous_mode_strict would begin to block commits whenever no standby streams";
    if (count > 1)
        return "synchronous_node_count would begin to make commits wait for several standbys";
    if (server.remote_apply || strcasecmp(parameter(document, local, "synchronous_commit"), "remote_apply") == 0)
        return "synchronous_commit = remote_apply would begin to make commits wait for a standby's replay";
    return NULL;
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
