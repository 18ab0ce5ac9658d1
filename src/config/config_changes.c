/* Lists the settings that differ between two dynamic configurations. Unknown and ineffective keys are marked, so that
 * the operator can be warned of a misspelled or misplaced one. */
#include "pgquorum/config/config_changes.h"

#include "config_keys.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <string.h>

enum { PATH_LEN = 512 };

/* The table of keys describes the dynamic configuration as this section of the local file. */
static const char table_prefix[] = "bootstrap.dcs.";

static const struct config_key *find_key(const char *path)
{
    char full[PATH_LEN + sizeof(table_prefix)];

    snprintf(full, sizeof(full), "%s%s", table_prefix, path);
    return config_key_find(full);
}

/* The dynamic key for a path of the table, or NULL if the key is a local one. */
static const char *dynamic_path(const char *table_path)
{
    if (table_path != NULL && starts_with(table_path, table_prefix))
        return table_path + strlen(table_prefix);
    return table_path != NULL && starts_with(table_path, "postgresql") ? table_path : NULL;
}

static const char *nearest_key(const char *path)
{
    char full[PATH_LEN + sizeof(table_prefix)];
    const char *found;

    snprintf(full, sizeof(full), "%s%s", table_prefix, path);
    found = dynamic_path(config_key_near(full));
    if (found == NULL)
        found = dynamic_path(config_key_elsewhere(full));
    if (found == NULL && strchr(path, '.') == NULL) /* postgres: for postgresql: */
        found = dynamic_path(config_key_near(path));
    return found;
}

const char *config_changes_key(const char *name)
{
    const struct config_key *key = find_key(name);

    return key != NULL ? dynamic_path(key->path) : nearest_key(name);
}

static json_t *lower_case(const char *text)
{
    char lower[PATH_LEN];

    return json_string(text_lower(lower, sizeof(lower), text));
}

static bool holds_parameters(const char *path)
{
    return (starts_with(path, "postgresql.parameters") || strcmp(path, "postgresql.recovery_conf") == 0) &&
           find_key(path) != NULL;
}

static json_t *describe(const char *section, const char *name, const char *path, const json_t *value)
{
    json_t *change = json_pack("{s:s, s:b}", "path", path, "removed", value == NULL);
    const struct config_key *key = find_key(path);
    bool method = strcmp(section, "postgresql") == 0 && json_object_get(value, "command") != NULL;

    if (holds_parameters(section)) {
        json_object_set_new(change, "name", lower_case(name));
        json_object_set_new(change, "parameter", json_true());
    } else if (value != NULL && key == NULL && !method) {
        json_object_set_new(change, "unknown", json_true());
        json_object_set_new(change, "nearest", json_string(nearest_key(path)));
    } else if (value != NULL && key != NULL && (key->flags & (KEY_LOCAL | KEY_UNUSED)) != 0) {
        json_object_set_new(change, "ignored",
                            json_string(key->flags & KEY_LOCAL ? "it belongs in each member's local file"
                                                               : "pgquorum does not use it"));
    } else if (starts_with(section, "postgresql") || strcmp(path, "standby_cluster.recovery_min_apply_delay") == 0 ||
               strcmp(path, "hold_commit_cancel") == 0) {
        json_object_set_new(change, "name", json_string(strchr(section, '.') ? strchr(section, '.') + 1 : name));
    }
    return change;
}

/* The recursion follows the table of keys, so it is three levels deep at most. */
static void compare(const char *section, const json_t *before, const json_t *after, json_t *changes)
{
    json_auto_t *names = json_object();

    json_object_update(names, (json_t *)before);
    json_object_update(names, (json_t *)after);
    EACH_KEY(names, name) {
        const json_t *old_value = json_given(before, name), *value = json_given(after, name);
        const struct config_key *key;
        char path[PATH_LEN];

        if (old_value == value || json_equal(old_value, value))
            continue;
        snprintf(path, sizeof(path), "%s%s%s", section, section[0] != '\0' ? "." : "", name);
        key = find_key(path);
        if (json_is_object(value != NULL ? value : old_value) && key != NULL && (key->flags & KEY_LOCAL) == 0 &&
            (key->type == KEY_SECTION || holds_parameters(path)))
            compare(path, old_value, value, changes);
        else
            json_array_append_new(changes, describe(section, name, path, value));
    }
}

json_t *config_changes(const json_t *before, const json_t *after)
{
    json_t *changes = json_array();

    compare("", before, after, changes);
    return changes;
}
