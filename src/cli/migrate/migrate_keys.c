/* Refuses a migration while Patroni's file or its dynamic configuration has a key that pgquorum would ignore. Such a
 * key may carry a guarantee, above all if a later Patroni has brought it. A key passes if the table of keys has it,
 * also as unused, or if the owner names it with --ignore-key. */

#include "cli/internal.h"
#include "config/config_keys.h"
#include "migrate.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/cross_site.h"
#include "pgquorum/config/dynconf_entries.h"

#include <stdio.h>

enum { KEY_PATH_LEN = 512 };

#define UNKNOWN_KEY "pgquorum does not know this key"

static bool owner_names(const struct cli *cli, const char *path)
{
    return ANY_OF(cli->args.options, cli->args.options_nr, given,
                  same_text(given->option->name, "ignore-key") && same_text(given->value, path));
}

static void refuse(struct migration *m, bool dynamic, const char *path, const char *why)
{
    if (owner_names(m->cli, path))
        return;
    finding_error(&m->findings,
                  "%s: %s would be ignored: %s. If the cluster can do without it, repeat this command with "
                  "--ignore-key %s",
                  dynamic ? "dynamic configuration" : m->cli->config_file, path, why, path);
}

static const struct config_key *find_key(bool dynamic, const char *path)
{
    char full[sizeof(DCS_PREFIX) + KEY_PATH_LEN];

    snprintf(full, sizeof(full), "%s%s", dynamic ? DCS_PREFIX : "", path);
    return config_key_find(full);
}

/* Whether the key of `postgresql` has the options of a method that creates standbys. The owner chooses its name. */
static bool is_replica_method(const struct migration *m, const char *name, const json_t *value)
{
    const json_t *sections[] = {m->cli->config->postgresql.settings, m->dynconf.postgresql, m->dynconf.standby_cluster};

    EACH_OF(sections, LENGTH_OF(sections), section) {
        const json_t *methods = json_given(*section, "create_replica_methods");

        EACH_ITEM(methods != NULL ? methods : json_given(*section, "create_replica_method"), method) {
            if (same_text(json_string_value(method), name))
                return true;
        }
    }
    return json_given(value, "command") != NULL;
}

/* For a key that the table lacks. */
static bool is_harmless(const struct migration *m, bool dynamic, const char *section, const char *name,
                        const json_t *value)
{
    if (same_text(section, "postgresql"))
        return is_replica_method(m, name, value);
    if (same_text(section, ""))
        return !dynamic && find_key(true, name) != NULL; /* Patroni also ignores a dynamic key in its file */
    return same_text(section, "tags");
}

/* The recursion follows the table of keys. */
static void check_section(struct migration *m, bool dynamic, const char *section, json_t *object)
{
    const json_t *own_postgresql = json_object_get(m->cli->config->document, "postgresql");

    EACH_PAIR(object, name, value) {
        const struct config_key *key;
        char path[KEY_PATH_LEN];

        snprintf(path, sizeof(path), "%s%s%s", section, section[0] != '\0' ? "." : "", name);
        key = find_key(dynamic, path);
        if (json_is_null(value) || (!dynamic && same_text(path, "bootstrap"))) /* the cluster exists already */
            continue;
        if (key == NULL) {
            if (!is_harmless(m, dynamic, section, name, value))
                refuse(m, dynamic, path, UNKNOWN_KEY);
        } else if (dynamic && (key->flags & KEY_LOCAL) != 0) {
            if (json_given(own_postgresql, name) == NULL)
                refuse(m, dynamic, path, "pgquorum reads it only from each member's file, so put it into Patroni's");
        } else if (key->type == KEY_SECTION) {
            check_section(m, dynamic, path, value);
        }
    }
}

bool migrate_check_keys(struct migration *m)
{
    json_auto_t *faults = dynconf_entries_faults(m->dynconf.document);
    char errmsg[ERRMSG_LEN];

    if (!cross_site_is_settled(m->dynconf.document, errmsg)) {
        finding_error(&m->findings,
                      "dynamic configuration: %s. Set site_mode with `patronictl edit-config`, and repeat "
                      "this command; Patroni ignores that key",
                      errmsg);
    }
    check_section(m, false, "", m->cli->config->document);
    check_section(m, true, "", m->dynconf.document);
    EACH_ITEM(faults, fault)
        refuse(m, true, member_text(fault, "path"), member_text(fault, "advice"));
    return m->findings.errors == 0;
}
