#include "pgquorum/config/dynconf_copy.h"

#include "config_keys.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <string.h>

/* The key's dotted path in the dynamic configuration; NULL if it has no place there. */
static const char *dynamic_path(const struct config_key *key)
{
    if (starts_with(key->path, DCS_PREFIX))
        return key->path + strlen(DCS_PREFIX);
    return starts_with(key->path, "postgresql.") && (key->flags & KEY_LOCAL) == 0 ? key->path : NULL;
}

static bool must_choose(const char *path)
{
    const char *name = starts_with(path, "postgresql.") ? path + strlen("postgresql.") : path;

    return strchr(name, '.') == NULL;
}

static bool is_inherited(const struct config_key *key, struct data_origin origin)
{
    unsigned rule = key->flags & (KEY_COPIED | KEY_NEVER_COPIED | KEY_NOT_RESTORED | KEY_EXCLUSIVE | KEY_NOT_IN_TRIAL);

    if (rule == 0 && !must_choose(dynamic_path(key)))
        return true;
    if (rule == KEY_NOT_RESTORED)
        return !origin.restored;
    if (rule == KEY_EXCLUSIVE)
        return origin.original_gone;
    if (rule == KEY_NOT_IN_TRIAL)
        return !origin.restored || origin.original_gone;
    assert(rule == KEY_COPIED || rule == KEY_NEVER_COPIED); /* a new key must choose */
    return rule == KEY_COPIED;
}

static void move_key(json_t *document, const char *path, json_t *left_out)
{
    const char *name = path;

    while (strchr(name, '.') != NULL) {
        size_t len = strcspn(name, ".");

        document = json_object_getn(document, name, len);
        name += len + 1;
    }
    (void)json_object_set(left_out, path, json_object_get(document, name));
    (void)json_object_del(document, name);
}

json_t *dynconf_leave_out(json_t *document, struct data_origin origin)
{
    json_t *left_out = json_object();
    const struct config_key *key;

    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        if (dynamic_path(key) != NULL && !is_inherited(key, origin))
            move_key(document, dynamic_path(key), left_out);
    }
    return left_out;
}
