/* See secret_settings.h. classify() is the decision; the rest walks documents. It lists only what is harmless, so a
 * name that is new or misspelled is hidden. */
#include "pgquorum/config/secret_settings.h"

#include "backup_keys.h"
#include "config_keys.h"
#include "harmless_parameters.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <string.h>

#define BLANKS " \t\r\n"

enum { PATH_LEN = 512 };

enum secrecy {
    SECRECY_NONE,
    SECRECY_SECTION, /* each of its keys has its own */
    SECRECY_RULES,   /* lines of pg_hba.conf, in which some options are passwords */
    SECRECY_SLOTS,   /* all but the known keys of each slot */
    SECRECY_ALL,     /* texts, and numbers too, since YAML reads a password of digits as one */
};

/* Of the keys that take any text, those with a name or an address. */
static const char *const harmless_keys[] = {
    "postgresql.create_replica_method",
    "postgresql.create_replica_methods",
    "returning_members",
    "site_mode",
    "standby_cluster.create_replica_methods",
    "standby_cluster.host",
    "standby_cluster.primary_slot_name",
    "virtual_ip.address",
    "virtual_ip.sites",
    NULL,
};

/* These hold the ID of a secret that the agent manages, unless somebody has put the secret itself there. */
static const char *const id_keys[] = {"backup.authority", "backup.cipher_secret", "backup.secret", "certificate", NULL};

static const char *const slot_lists[] = {"slots", "permanent_slots", "permanent_replication_slots", "ignore_slots",
                                         NULL};
static const char *const harmless_slot_keys[] = {
    "name", "type", "database", "plugin", "cluster_type", "keep_max", "keep_max_action", "alarm_after", NULL};

/* clang-format off */
static const char *const harmless_options[] = {
    "clientcert=", "clientname=", "compat_realm=", "delegate_ident_mapping=", "include_realm=", "issuer=", "krb_realm=",
    "ldapbasedn=", "ldapbinddn=", "ldapport=", "ldapprefix=", "ldapscheme=", "ldapsearchattribute=",
    "ldapsearchfilter=", "ldapserver=", "ldapsuffix=", "ldaptls=", "map=", "pam_use_hostname=", "pamservice=",
    "radiusidentifiers=", "radiusports=", "radiusservers=", "scope=", "upn_username=", "validator=", NULL,
};
/* clang-format on */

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

static bool parameter_is_harmless(const char *name, const json_t *value)
{
    char lower[PATH_LEN];

    return !json_is_object(value) && text_listed(harmless_parameters, text_lower(lower, sizeof(lower), name));
}

/* A switch, a number, an address or one of a few words. */
static bool type_is_harmless(enum config_type type)
{
    return type == KEY_BOOL || type == KEY_INT || type == KEY_SIZE || type == KEY_SECONDS || type == KEY_MS ||
           type == KEY_CHOICE || type == KEY_ENUM || type == KEY_SCALAR || type == KEY_ADDRESS || type == KEY_LISTEN;
}

static bool is_secret_id(const json_t *value)
{
    return json_string_length(value) == SECRET_ID_LEN - 1 &&
           strspn(json_string_value(value), "0123456789abcdef") == SECRET_ID_LEN - 1;
}

static enum secrecy classify(const char *section, const char *name, const json_t *value)
{
    const struct config_key *key;
    char path[PATH_LEN];

    path_of(path, section, name);
    if (holds_parameters(section))
        return parameter_is_harmless(name, value) ? SECRECY_NONE : SECRECY_ALL;
    if (same_text(section, "notify") || text_listed(id_keys, path))
        return is_secret_id(value) ? SECRECY_NONE : SECRECY_ALL;
    if (text_listed(harmless_keys, path) || (same_text(section, "backup") && backup_key_exists(name)))
        return SECRECY_NONE;
    if (text_listed(slot_lists, path))
        return SECRECY_SLOTS;
    key = find_key(path);
    if (key == NULL)
        return SECRECY_ALL;
    if (key->type == KEY_SECTION || holds_parameters(path) || same_text(path, "notify"))
        return json_is_object(value) ? SECRECY_SECTION : SECRECY_ALL;
    if (key->type == KEY_LINES && !starts_with(path, "postgresql.pg_hosts")) /* those lines have commands */
        return SECRECY_RULES;
    return type_is_harmless(key->type) && config_key_valid(key, value) ? SECRECY_NONE : SECRECY_ALL;
}

/* ---- hiding ---- */

/* A field of a rule ends at a blank or a comment outside quotes. A list goes on after the blanks behind a comma. */
static size_t field_len(const char *field)
{
    bool quoted = false;
    size_t len = 0;

    while (field[len] != '\0' && (quoted || strchr(BLANKS "#", field[len]) == NULL)) {
        if (field[len] == '"')
            quoted = !quoted;
        if (field[len] == ',')
            len += strspn(field + len + 1, BLANKS);
        len++;
    }
    return len;
}

static bool option_is_harmless(const char *option, size_t len)
{
    if (starts_with(option, "ldapurl="))
        return memchr(option, '@', len) == NULL; /* it has no login */
    return starts_with_any(option, harmless_options);
}

/* The fields up to the method stay, because clients read from them how to connect. So do the harmless options that
 * follow. The rest is hidden, and so is a comment. */
static json_t *hide_in_rule(const char *rule)
{
    const char *at = rule + strspn(rule, BLANKS);
    unsigned fields_nr = starts_with(at, "local") ? 4 : 5;

    for (unsigned i = 0; *at != '\0'; i++) {
        size_t len = field_len(at);
        const char *equals = memchr(at, '=', len);
        bool is_name = i == 1 || i == 2; /* such as a certificate's subject */

        if (*at == '#')
            return json_sprintf("%.*s# " TEXT_CONCEALED, (int)(at - rule), rule);
        if (i == 4 && fields_nr == 5 && strspn(at, "0123456789abcdefABCDEF.:") == len)
            fields_nr++; /* this is a netmask */
        if (equals != NULL ? !is_name && !option_is_harmless(at, len) : i >= fields_nr)
            return json_sprintf("%.*s" TEXT_CONCEALED, (int)((equals != NULL ? equals + 1 : at) - rule), rule);
        at += len;
        at += strspn(at, BLANKS);
    }
    return json_string(rule);
}

/* A boolean, null or an empty text is no secret, and an empty command must not look like one that is set. */
static json_t *hide_scalar(enum secrecy secrecy, const json_t *value)
{
    bool has_text = json_string_length(value) > 0;

    if (has_text && secrecy == SECRECY_RULES)
        return hide_in_rule(json_string_value(value));
    if (has_text || json_is_number(value))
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

/* One key of a map that has this secrecy. */
static json_t *hide_key(enum secrecy secrecy, const char *path, const char *name, const json_t *value)
{
    if (secrecy == SECRECY_SECTION)
        return hide_setting(path, name, value);
    if (secrecy == SECRECY_SLOTS && !json_is_object(value) && text_listed(harmless_slot_keys, name))
        return json_deep_copy(value);
    return hide(secrecy == SECRECY_RULES ? SECRECY_ALL : secrecy, path, value);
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
        if (json_object_set_new(copy, name, hide_key(secrecy, path, name, item)) != 0)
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
    return hide(json_is_object(document) ? SECRECY_SECTION : SECRECY_ALL, "", document);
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

/* How many of the list's first `n` items equal `value`. */
static size_t count_equal(const json_t *list, size_t n, const json_t *value)
{
    size_t count = 0;

    for (size_t i = 0; i < n; i++) {
        if (json_equal(json_array_get(list, i), value))
            count++;
    }
    return count;
}

/* The stored item for which item `index` of `given` stands; NULL if there is none. Different items can look the same,
 * as comments do. They are told apart by their order, so `given` must have all of them. */
static json_t *find_item(const json_t *given, size_t index, const json_t *stored, const json_t *shown)
{
    const json_t *wanted = json_array_get(given, index);
    size_t alike_nr = count_equal(shown, json_array_size(shown), wanted);
    bool has_all = count_equal(given, json_array_size(given), wanted) == alike_nr;
    size_t rank = count_equal(given, index, wanted);
    json_t *found = NULL;

    EACH_ITEM_AT(stored, i, item) {
        if (!json_equal(wanted, item) && !json_equal(wanted, json_array_get(shown, i)))
            continue;
        if (has_all && count_equal(shown, i, wanted) == rank)
            return item;
        if (!has_all && found != NULL && !json_equal(found, item))
            return NULL;
        found = item;
    }
    return found;
}

/* Items may have been added, removed or moved, so each is found by its looks. */
static bool restore_items(json_t *given, const json_t *stored, const json_t *shown)
{
    json_auto_t *as_given = json_copy(given);

    EACH_ITEM_AT(as_given, i, item) {
        if (has_mark(item) && json_array_set_new(given, i, json_deep_copy(find_item(as_given, i, stored, shown))) != 0)
            return false;
    }
    return as_given != NULL;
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
