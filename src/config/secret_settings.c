/* See secret_settings.h. classify() is the decision; the rest walks documents. */
#include "pgquorum/config/secret_settings.h"

#include "backup_keys.h"
#include "config_keys.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <string.h>

enum { PATH_LEN = 512 };

enum secrecy {
    SECRECY_NONE,
    SECRECY_SECTION, /* each of its keys has its own */
    SECRECY_RULES,   /* lines of pg_hba.conf, in which some options are passwords */
    SECRECY_TEXTS,   /* every text in it */
    SECRECY_ALL,     /* numbers too, since YAML reads a password of digits as one */
};

/* Keys below `postgresql` with a command line, or a part of one. */
static const char *const command_keys[] = {"callbacks", "pre_promote", "before_stop", "basebackup", "rewind", NULL};

/* Modules that come with PostgreSQL, which monitoring tools look for. Their parameters are switches and numbers. */
static const char *const public_modules[] = {"pg_stat_statements.", "auto_explain.", NULL};

/* A rule is hidden from the first of these options on. Each is cut short, so that a misspelled one counts too. */
static const char *const secret_options[] = {"ldapbindpass", "radiussecret", NULL};

static void path_of(char ret[PATH_LEN], const char *section, const char *name)
{
    snprintf(ret, PATH_LEN, "%s%s%s", section, section[0] != '\0' ? "." : "", name);
}

static const struct config_key *find_key(const char *path)
{
    char full[sizeof(DCS_PREFIX) + PATH_LEN];

    snprintf(full, sizeof(full), DCS_PREFIX "%s", path);
    return config_key_find(full);
}

static bool holds_parameters(const char *path)
{
    return (starts_with(path, "postgresql.parameters") || same_text(path, "postgresql.recovery_conf")) &&
           find_key(path) != NULL;
}

/* PostgreSQL's own parameters have secrets only in commands and connection strings. Those of an extension or an
 * application, which have a dot in their name, can be anything. */
static bool parameter_may_be_secret(const char *name)
{
    if (starts_with_any(name, public_modules))
        return false;
    return strchr(name, '.') != NULL || strcasestr(name, "command") != NULL || strcasestr(name, "conninfo") != NULL;
}

static bool is_secret_id(const json_t *value)
{
    return json_string_length(value) == SECRET_ID_LEN - 1 &&
           strspn(json_string_value(value), "0123456789abcdef") == SECRET_ID_LEN - 1;
}

static enum secrecy classify(const char *section, const char *name, const json_t *value)
{
    bool in_postgresql = same_text(section, "postgresql");
    const struct config_key *key;
    char path[PATH_LEN];

    if (holds_parameters(section))
        return parameter_may_be_secret(name) || json_is_object(value) ? SECRECY_ALL : SECRECY_NONE;
    if (same_text(section, "notify"))
        return is_secret_id(value) ? SECRECY_NONE : SECRECY_TEXTS;
    if (same_text(section, "backup") && backup_key_exists(name))
        return SECRECY_NONE;
    path_of(path, section, name);
    key = find_key(path);
    /* Below `postgresql`, an unknown key is a replica method or a misplaced parameter. */
    if (key == NULL)
        return starts_with(section, "postgresql") ? SECRECY_ALL : SECRECY_TEXTS;
    if ((key->flags & KEY_SECRET) != 0 || (in_postgresql && text_listed(command_keys, name)) ||
        strstr(name, "_command") != NULL)
        return SECRECY_ALL;
    if (key->type == KEY_SECTION || holds_parameters(path) || same_text(path, "notify"))
        return json_is_object(value) ? SECRECY_SECTION : SECRECY_TEXTS;
    return key->type == KEY_LINES ? SECRECY_RULES : SECRECY_NONE;
}

/* ---- hiding ---- */

/* The rule's first fields stay, because clients read from them whether the cluster uses TLS. */
static json_t *hide_in_rule(const char *rule)
{
    const char *first = NULL;

    for (const char *const *option = secret_options; *option != NULL; option++) {
        const char *found = strcasestr(rule, *option);

        if (found != NULL && (first == NULL || found < first))
            first = found;
    }
    if (first == NULL)
        return json_string(rule);
    first += strspn(first, "abcdefghijklmnopqrstuvwxyz");
    return json_sprintf("%.*s=" TEXT_CONCEALED, (int)(first - rule), rule);
}

/* A boolean, null or an empty text is no secret, and an empty command must not look like one that is set. */
static json_t *hide_scalar(enum secrecy secrecy, const json_t *value)
{
    bool has_text = json_string_length(value) > 0;

    if (has_text && secrecy == SECRECY_RULES)
        return hide_in_rule(json_string_value(value));
    if (has_text || (json_is_number(value) && secrecy == SECRECY_ALL))
        return json_string(TEXT_CONCEALED);
    return json_deep_copy(value);
}

/* `path` is that of `value`, and is needed only for a section. */
static json_t *hide(enum secrecy secrecy, const char *path, const json_t *value);

static json_t *hide_setting(const char *section, const char *name, const json_t *value)
{
    char path[PATH_LEN];

    path_of(path, section, name);
    return hide(classify(section, name, value), path, value);
}

static json_t *hide(enum secrecy secrecy, const char *path, const json_t *value)
{
    json_auto_t *copy = NULL;

    if (secrecy == SECRECY_NONE)
        return json_deep_copy(value);
    if (!json_is_object(value) && !json_is_array(value))
        return hide_scalar(secrecy, value);
    copy = json_is_object(value) ? json_object() : json_array();
    EACH_PAIR(value, name, item) {
        json_t *shown = secrecy == SECRECY_SECTION ? hide_setting(path, name, item) : hide(secrecy, path, item);

        if (json_object_set_new(copy, name, shown) != 0)
            return NULL;
    }
    EACH_ITEM(value, item) {
        if (json_array_append_new(copy, hide(secrecy, path, item)) != 0)
            return NULL;
    }
    return json_incref(copy);
}

json_t *secret_settings_hide(const json_t *document)
{
    return hide(json_is_object(document) ? SECRECY_SECTION : SECRECY_TEXTS, "", document);
}

bool setting_may_be_secret(const char *section, const char *name, const json_t *value)
{
    json_auto_t *shown = hide_setting(section, name, value);

    return !json_equal(shown, value);
}

/* ---- writing back ---- */

/* Without quotes, YAML reads the mark as a list of one word. */
static bool has_mark(const json_t *value)
{
    if (json_is_string(value))
        return strstr(json_string_value(value), TEXT_CONCEALED) != NULL;
    if (json_array_size(value) == 1 && json_has_text(value, "hidden"))
        return true;
    EACH_PAIR(value, name, item) {
        if (has_mark(item))
            return true;
    }
    EACH_ITEM(value, item) {
        if (has_mark(item))
            return true;
    }
    return false;
}

/* The stored item that is shown as `given`. NULL if there is none, or if different ones look the same. */
static json_t *find_item(const json_t *given, const json_t *stored, const json_t *shown)
{
    json_t *found = NULL;

    EACH_ITEM_AT(stored, i, item) {
        if (json_equal(given, item))
            return item;
        if (!json_equal(given, json_array_get(shown, i)))
            continue;
        if (found != NULL && !json_equal(found, item))
            return NULL;
        found = item;
    }
    return found;
}

/* Items may have been added, removed or moved, so each is found by its looks. */
static bool restore_items(json_t *given, const json_t *stored, const json_t *shown)
{
    EACH_ITEM_AT(given, i, item) {
        if (has_mark(item) && json_array_set_new(given, i, json_deep_copy(find_item(item, stored, shown))) != 0)
            return false;
    }
    return true;
}

/* On failure, `path` has become that of the key at fault. */
static bool restore_keys(json_t *given, const json_t *stored, const json_t *shown, char path[PATH_LEN])
{
    size_t len = strlen(path);

    EACH_PAIR(given, name, value) {
        const json_t *was = json_object_get(stored, name), *was_shown = json_object_get(shown, name);
        bool restored;

        if (!has_mark(value) || json_equal(value, was))
            continue;
        text_append_item(path, PATH_LEN, ".", name);
        if (json_equal(value, was_shown))
            restored = json_object_set_new(given, name, json_deep_copy(was)) == 0;
        else if (json_is_object(value))
            restored = restore_keys(value, was, was_shown, path);
        else
            restored = json_is_array(value) && !json_has_text(value, "hidden") && restore_items(value, was, was_shown);
        if (!restored)
            return false;
        path[len] = '\0';
    }
    return true;
}

bool secret_settings_restore(json_t *document, const json_t *stored, char *errmsg)
{
    json_auto_t *shown = secret_settings_hide(stored);
    char path[PATH_LEN] = "";

    if (restore_keys(document, stored, shown, path))
        return true;
    return errmsg_fail(false, errmsg,
                       "%.100s: " TEXT_CONCEALED " stands for a stored value only where it is written back exactly as "
                       "it was shown; give the real value",
                       path);
}
