/* Moves keys from where older versions of Patroni had them to their current places, so that such files still load. */
#include "config/config_keys.h"
#include "loading.h"
#include "pgquorum/base/err.h"

#include <stdio.h>

/* Moves `postgresql.replication`, `.superuser` and `.pg_rewind` into a new `authentication` section. */
static int adopt_legacy_roles(struct loading *l)
{
    static const char *const roles[][2] = {
        {"superuser", "superuser"}, {"replication", "replication"}, {"pg_rewind", "rewind"}};
    json_t *postgresql = config_value(l, "postgresql"), *role;
    json_auto_t *authentication = NULL;
    char place[PATH_LEN], path[PATH_LEN];

    if (!json_is_object(postgresql) || config_value(l, "postgresql.authentication") != NULL)
        return 0;
    authentication = json_object();
    if (authentication == NULL)
        return ERR_NOMEM;
    for (size_t i = 0; i < 3; i++) {
        role = json_object_get(postgresql, roles[i][0]);
        if (!json_is_object(role))
            continue;
        snprintf(path, sizeof(path), "postgresql.%s", roles[i][0]);
        snprintf(place, sizeof(place), "%s", config_source_place(&l->source, path));
        snprintf(path, sizeof(path), "postgresql.authentication.%s", roles[i][1]);
        if (json_object_set_new(l->source.places, path, json_string(place)) != 0 ||
            json_object_set(authentication, roles[i][1], role) != 0 || json_object_del(postgresql, roles[i][0]) != 0 ||
            (i == 2 && json_object_get(postgresql, "use_pg_rewind") == NULL &&
             json_object_set_new(postgresql, "use_pg_rewind", json_true()) != 0))
            return ERR_NOMEM;
    }
    if (json_object_size(authentication) == 0)
        return 0;
    return json_object_set(postgresql, "authentication", authentication) == 0 ? 0 : ERR_NOMEM;
}

/* `postgresql.name`, from before `name` moved to the top. */
static int adopt_legacy_name(struct loading *l)
{
    json_t *name = config_value(l, "postgresql.name"), *top = config_value(l, "name");

    if (name == NULL)
        return 0;
    if (top != NULL && !json_equal(top, name))
        config_remark(l, "postgresql.name", "ignored; the top-level `name` applies");
    if (top == NULL && (json_object_set(l->source.document, "name", name) != 0 ||
                        json_object_set_new(l->source.places, "name",
                                            json_string(config_source_place(&l->source, "postgresql.name"))) != 0))
        return ERR_NOMEM;
    (void)json_object_del(config_value(l, "postgresql"), "name");
    return 0;
}

int config_convert_legacy(struct loading *l)
{
    int rv = adopt_legacy_roles(l);

    return rv != 0 ? rv : adopt_legacy_name(l);
}
