#include "fallback_plan.h"

#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/pgdata/pgconf.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* Values from the weakest to the strongest. A stronger one cannot keep a server from starting, so it stays. */
static const struct {
    const char *name, *values[3];
} ordered[] = {
    {"archive_mode", {"off", "on", "always"}}, {"wal_level", {"minimal", "replica", "logical"}},
    {"wal_log_hints", {"off", "on"}},          {"track_commit_timestamp", {"off", "on"}},
    {"data_sync_retry", {"on", "off"}},
};

/* 0 if the parameter's values have no order. */
static size_t strength(const char *name, const char *value)
{
    for (size_t i = 0; i < sizeof(ordered) / sizeof(ordered[0]); i++) {
        if (strcmp(ordered[i].name, name) != 0)
            continue;
        for (size_t rank = 0; rank < 3; rank++) {
            if (value != NULL && ordered[i].values[rank] != NULL && strcmp(ordered[i].values[rank], value) == 0)
                return rank + 1;
        }
    }
    return 0;
}

bool fallback_may_restore(const char *name)
{
    static const char *const fixed[] = {"listen_addresses", "port", "cluster_name", "hot_standby", "config_file",
                                        "data_directory",   NULL};

    return !text_listed(fixed, name) && !pgconf_is_recovery(name);
}

/* Equal values can differ as text: the server program prints an extension's value as it was written, and file
 * permissions in another base than SHOW. */
static bool same_value(const json_t *recorded, const char *wanted)
{
    const char *text = json_string_value(recorded);
    json_auto_t *other = json_string(wanted);
    int64_t a, b;
    bool on, other_on;

    return text != NULL && (strcmp(text, wanted) == 0 ||
                            (value_parse_int(recorded, NULL, &a) && value_parse_int(other, NULL, &b) && a == b) ||
                            (value_parse_bool(recorded, &on) && value_parse_bool(other, &other_on) && on == other_on));
}

bool fallback_differs(const json_t *recorded, const char *wanted)
{
    const json_t *boot = json_object_get(recorded, "boot");

    if (wanted == NULL)
        return !json_is_string(boot);
    /* The default may stand for a computed value, as wal_buffers = -1 does. */
    return !same_value(json_object_get(recorded, "setting"), wanted) &&
           !same_value(json_object_get(recorded, "shown"), wanted) && !same_value(boot, wanted);
}

json_t *fallback_value(const char *name, const json_t *recorded, const char *wanted, const struct controldata *control)
{
    const char *previous = json_string_value(json_object_get(recorded, "setting"));
    int64_t limit = pgconf_control_limit(control, name);

    if (previous == NULL || !fallback_may_restore(name) || !fallback_differs(recorded, wanted))
        return NULL;
    if (strength(name, wanted) > strength(name, previous))
        return NULL;
    if (limit > 0 && strtoll(previous, NULL, 10) < limit)
        return wanted != NULL && strtoll(wanted, NULL, 10) == limit ? NULL : json_sprintf("%" PRId64, limit);
    assert(strength(name, previous) >= strength(name, wanted));
    return json_string(previous);
}
