#include "pgquorum/config/dynconf_copy.h"

#include "config_keys.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <string.h>

static bool is_inherited(const struct config_key *key, struct data_origin origin)
{
    unsigned rule = key->flags & (KEY_COPIED | KEY_NEVER_COPIED | KEY_NOT_RESTORED | KEY_EXCLUSIVE);

    if (rule == KEY_NOT_RESTORED)
        return !origin.restored;
    if (rule == KEY_EXCLUSIVE)
        return origin.original_gone;
    assert(rule == KEY_COPIED || rule == KEY_NEVER_COPIED); /* a new key must choose */
    return rule == KEY_COPIED;
}

json_t *dynconf_leave_out(json_t *document, struct data_origin origin)
{
    json_t *left_out = json_object();
    const struct config_key *key;

    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        const char *name = starts_with(key->path, DCS_PREFIX) ? key->path + strlen(DCS_PREFIX) : NULL;

        if (name == NULL || strchr(name, '.') != NULL || is_inherited(key, origin))
            continue;
        (void)json_object_set(left_out, name, json_object_get(document, name));
        (void)json_object_del(document, name);
    }
    return left_out;
}
