/* Checks each key of the document against the key table and stores its value. */
#include "config/config_keys.h"
#include "loading.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/config.h"

#include <stdio.h>
#include <string.h>

json_t *config_value(const struct loading *l, const char *path)
{
    return document_value(l->source.document, path);
}

/* Describes a wrong value for an error message. It never quotes a secret. */
static void describe(const struct config_key *key, const json_t *value, char *text, size_t len)
{
    static const char *const kinds[] = {
        [JSON_OBJECT] = "a map",  [JSON_ARRAY] = "a list",   [JSON_STRING] = "this text", [JSON_INTEGER] = "a number",
        [JSON_REAL] = "a number", [JSON_TRUE] = "a boolean", [JSON_FALSE] = "a boolean",  [JSON_NULL] = "nothing",
    };
    /* A section is text when the spaces after its colons are missing, as in "password:word". */
    bool secret = (key->flags & KEY_SECRET) != 0 || key->type == KEY_SECTION;

    if (!secret && json_is_string(value) && json_string_length(value) <= 60)
        snprintf(text, len, "'%s'", json_string_value(value));
    else if (!secret && json_is_integer(value))
        snprintf(text, len, "%" JSON_INTEGER_FORMAT, json_integer_value(value));
    else
        snprintf(text, len, "%s", kinds[json_typeof(value)]);
}

const char *config_expected(const struct config_key *key, char words[WORDS_LEN])
{
    buf_auto b = {.max = WORDS_LEN - 1};

    config_key_expected(key, &b);
    snprintf(words, WORDS_LEN, "%s", buf_cstr(&b));
    return words;
}

static void wrong_value(struct loading *l, const struct config_key *key, const char *path, const json_t *value)
{
    char found[96], words[WORDS_LEN];

    describe(key, value, found, sizeof(found));
    config_problem(l, path, "%s is not allowed; expected %s%s", found, config_expected(key, words),
                   key->type == KEY_TEXT && (json_is_number(value) || json_is_boolean(value)) ? " (put it in quotes)"
                                                                                              : "");
}

/* Warns of a key that is misspelt, in the wrong section or unknown. The key stays in the document, without effect. */
static void unknown_key(struct loading *l, const char *section, unsigned section_flags, const char *path,
                        const json_t *value)
{
    const char *near = config_key_near(path), *elsewhere = config_key_elsewhere(path);

    if (elsewhere != NULL && strncmp(elsewhere, "bootstrap.dcs.", 14) == 0 && section[0] == 0) {
        config_remark(l, path,
                      "has no effect in the local file; it is dynamic: `pgquorum edit-config`, or %s "
                      "before the "
                      "cluster is created",
                      elsewhere);
    } else if (near != NULL) {
        config_remark(l, path, "unknown key, ignored; did you mean %s%s?",
                      strncmp(path, "bootstrap.dcs.postgresql.", 25) == 0 ? "bootstrap.dcs." : "", near);
    } else if ((section_flags & KEY_OPEN) != 0 &&
               (strcmp(section, "tags") == 0 || json_is_object(value) || strstr(section, "callbacks") != NULL)) {
        return; /* custom tags; sections of replica and bootstrap methods */
    } else if (elsewhere != NULL) {
        config_remark(l, path, "unknown key, ignored; did you mean %s?", elsewhere);
    } else if (section[0] == 0) {
        config_remark(l, path,
                      "unknown key, ignored; expected name, scope, restapi, raft, postgresql, bootstrap, "
                      "tags, log, "
                      "ctl, watchdog, vip, pgbouncer");
    } else {
        config_remark(l, path, "unknown key, ignored; expected a key of the section %s", section);
    }
}

static void note_flags(struct loading *l, const struct config_key *key, const char *path)
{
    bool below_dcs = strncmp(path, DCS_PREFIX, strlen(DCS_PREFIX)) == 0;

    if ((key->flags & KEY_LATER) != 0)
        config_remark(l, path, "%s is known but not implemented yet and has no effect", path);
    if ((key->flags & KEY_UNUSED) != 0)
        config_remark(l, path, "has no meaning in pgquorum and no effect");
    if ((key->flags & KEY_DYNAMIC) != 0 && !below_dcs) {
        config_remark(l, path,
                      "has no effect in the local file; it is dynamic: `pgquorum edit-config`, or "
                      "bootstrap.dcs.%s before the cluster is created",
                      path);
    }
    if ((key->flags & KEY_LOCAL) != 0 && below_dcs)
        config_remark(l, path, "has no effect here; expected in the local `postgresql` section");
}

static bool is_list(const struct config_key *key)
{
    return key->type == KEY_TEXTS || key->type == KEY_ADDRESSES || key->type == KEY_LINES;
}

/* Reports the first wrong item of a list, so that the error points to that item's line. */
static void wrong_list(struct loading *l, const struct config_key *key, const char *path, const json_t *value)
{
    char item_path[PATH_LEN + 24], host[ADDR_LEN];
    const json_t *item;
    int port;

    for (size_t i = 0; i < json_array_size(value); i++) {
        item = json_array_get(value, i);
        if (json_is_string(item) &&
            (key->type != KEY_ADDRESSES ||
             config_split_address(json_string_value(item), (int)key->dflt, host, sizeof(host), &port) == 0))
            continue;
        snprintf(item_path, sizeof(item_path), "%s[%zu]", path, i);
        config_problem(l, item_path, "expected %s", key->type == KEY_ADDRESSES ? "host:port" : "text");
        return;
    }
    wrong_value(l, key, path, value);
}

/* Templates write '' for a value that is not set. An empty credential or namespace is a value. */
static bool is_left_empty(const struct config_key *key, const json_t *value)
{
    return key->type == KEY_TEXT && json_is_string(value) && json_string_length(value) == 0 &&
           (key->flags & KEY_SECRET) == 0 && strstr(key->path, ".username") == NULL &&
           strcmp(key->path, "namespace") != 0;
}

static void walk(struct loading *l, const char *section, unsigned section_flags, json_t *object);

static void walk_key(struct loading *l, const char *section, unsigned section_flags, const char *path, json_t *value)
{
    const struct config_key *key = config_key_find(path);
    bool below_dcs = strncmp(path, "bootstrap.dcs.", 14) == 0;
    int rv = 0;

    if (json_is_null(value))
        return; /* not given */
    if (key == NULL) {
        unknown_key(l, section, section_flags, path, value);
        if (strcmp(section, "tags") == 0 && (json_is_object(value) || json_is_array(value)))
            config_problem(l, path, "expected text, a number or a boolean");
        return;
    }
    if (is_left_empty(key, value))
        return;
    if (!config_key_valid(key, value))
        rv = ERR_INVALID;
    else if (!below_dcs) /* struct config has no fields for the keys of bootstrap.dcs */
        rv = config_key_store(key, value, l->config);
    if (rv == ERR_NOMEM) {
        l->out_of_memory = true;
        return;
    }
    if (rv != 0 && json_is_array(value) && is_list(key))
        wrong_list(l, key, path, value);
    else if (rv != 0)
        wrong_value(l, key, path, value);
    else
        note_flags(l, key, path);
    if (key->type == KEY_SECTION && json_is_object(value))
        walk(l, path, key->flags, value);
}

/* A witness skips the sections that only a database host uses. */
static bool needed(const struct loading *l, const char *key)
{
    return l->use != CONFIG_WITNESS || (strcmp(key, "postgresql") != 0 && strcmp(key, "bootstrap") != 0 &&
                                        strcmp(key, "watchdog") != 0 && strcmp(key, "tags") != 0);
}

static void walk(struct loading *l, const char *section, unsigned section_flags, json_t *object)
{
    char path[PATH_LEN];

    for (void *at = json_object_iter(object); at != NULL; at = json_object_iter_next(object, at)) {
        const char *key = json_object_iter_key(at);
        if (section[0] == 0 && !needed(l, key))
            continue;
        if (snprintf(path, sizeof(path), "%s%s%s", section, section[0] == 0 ? "" : ".", key) < (int)sizeof(path))
            walk_key(l, section, section_flags, path, json_object_iter_value(at));
    }
}

void config_walk(struct loading *l)
{
    walk(l, "", 0, l->source.document);
}
