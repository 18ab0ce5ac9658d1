/* The dynamic configuration in use. The table in config_keys.c names every scalar key with its unit, bounds and
 * place in the struct; the few keys with a form of their own (synchronous_mode, slots,
 * standby_cluster, postgresql) are parsed here. What is wrong refuses the whole document, what is
 * merely too small is raised in use: the stored document always stays as the user wrote it. */
#include "pgquorum/config/dynconf.h"

#include "config_keys.h"

#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/config/cluster_vip.h"
#include "pgquorum/config/cross_site.h"
#include "pgquorum/config/dynconf_entries.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/config/key_error.h"
#include "pgquorum/config/nesting.h"

#include <assert.h>
#include <inttypes.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <time.h>

static void warn_value(struct buf *warnings, const char *key, int64_t value, int64_t used,
                       const char *why)
{
    if (warnings != NULL)
        buf_printf(warnings, "%s: %" PRId64 " is %s, %" PRId64 " is used\n", key, value, why, used);
}

static void field_store(struct dynconf *d, const struct config_key *field, int64_t value)
{
    char *at;

    if (field->at == KEY_NOWHERE) /* it is read with dynconf_number() */
        return;
    at = (char *)d + field->at;
    switch (field->type) {
    case KEY_BOOL:
        *(bool *)at = value != 0;
        break;
    case KEY_SECONDS:
        assert(value >= 0);
        assert(value <= SECONDS_MAX);
        *(uint32_t *)at = (uint32_t)value * 1000;
        break;
    case KEY_SIZE:
        *(int64_t *)at = value;
        break;
    case KEY_INT:
        *(int *)at = (int)value;
        break;
    default:
        assert(false);
    }
}

static int field_expected(const struct config_key *field, const char *key, struct key_error *error)
{
    if (field->type == KEY_BOOL)
        return key_expected(error, NULL, key, "a boolean (on or off)");
    if (field->type == KEY_SECONDS)
        return key_expected(error, NULL, key, "seconds, %" PRId64 " to %" PRId64, field->min, field->max);
    if (field->type == KEY_SIZE)
        return key_expected(error, NULL, key, "a size in bytes, or with a unit such as 1MB");
    return key_expected(error, NULL, key, "an integer, at most %" PRId64, field->max);
}

int64_t dynconf_given_fraction_ms(const json_t *document)
{
    int64_t ms;

    return value_parse_ms(json_given(document, "ttl"), &ms) && ms > 0 && ms % 1000 != 0 ? ms : 0;
}

bool dynconf_rounds_ttl(const struct dynconf *d)
{
    return d->ttl_problem != NULL && dynconf_given_fraction_ms(d->document) > 1000;
}

/* `ret` gets the default if the value is missing or invalid. */
static int field_read(const json_t *document, const struct config_key *field, int64_t *ret, struct buf *warnings,
                      struct key_error *error)
{
    const char *key = field->path + strlen(DCS_PREFIX);
    const json_t *value = json_given(document, key);
    int64_t number;
    bool yes;

    *ret = field->dflt;
    if (value == NULL && field->words != NULL) {
        key = field->words;
        value = json_given(document, key);
    }
    if (value == NULL)
        return 0;
    if (field->type == KEY_BOOL) {
        if (!value_parse_bool(value, &yes))
            return field_expected(field, key, error);
        *ret = yes;
        return 0;
    }
    if (!value_parse_int(value,
                         field->type == KEY_SECONDS ? "s"
                         : field->type == KEY_SIZE  ? "B"
                                                    : NULL,
                         &number) ||
        number > field->max)
        return field_expected(field, key, error);
    if (number < field->min) {
        if (strcmp(key, "ttl") != 0 || dynconf_given_fraction_ms(document) == 0) /* else settle_ttl() decides */
            warn_value(warnings, key, number, field->min, "below the minimum");
        number = field->min;
    }
    *ret = number;
    return 0;
}

static int field_parse(struct dynconf *d, const struct config_key *field, struct buf *warnings,
                       struct key_error *error)
{
    int64_t number;
    int rv = field_read(d->document, field, &number, warnings, error);

    field_store(d, field, number);
    return rv;
}

static const struct config_key *known_key(const char *prefix, const char *name)
{
    char path[2 * NAME_LEN];
    const struct config_key *key;

    snprintf(path, sizeof(path), "%s%s", prefix, name);
    key = config_key_find(path);
    assert(key != NULL);
    return key;
}

int64_t dynconf_number(const json_t *document, const char *name)
{
    const struct config_key *field = known_key(DCS_PREFIX, name);
    struct key_error error;
    int64_t number;

    assert((field->flags & KEY_IN_DYNCONF) != 0);
    (void)field_read(document, field, &number, NULL, &error);
    return number;
}

bool dynconf_flag(const json_t *document, const char *name)
{
    return dynconf_number(document, name) != 0;
}

int64_t postgresql_number(const json_t *local, const json_t *dynamic, const char *name)
{
    const json_t *section = json_given(local, name) != NULL ? local : dynamic;
    int64_t number;

    (void)config_key_number(known_key("postgresql.", name), json_given(section, name), &number);
    return number;
}

bool postgresql_flag(const json_t *local, const json_t *dynamic, const char *name)
{
    return postgresql_number(local, dynamic, name) != 0;
}

/* `ret` gets the default if the value is missing or invalid. */
static int read_sync_mode(const json_t *document, enum sync_mode *ret, struct key_error *error)
{
    const json_t *value = json_given(document, "synchronous_mode");
    bool on = false;

    *ret = SYNC_QUORUM;
    if (value == NULL || (json_is_string(value) && strcasecmp(json_string_value(value), "quorum") == 0))
        return 0;
    if (!value_parse_bool(value, &on))
        return key_expected(error, NULL, "synchronous_mode", "on, off or quorum");
    *ret = on ? SYNC_ON : SYNC_OFF;
    return 0;
}

enum sync_mode dynconf_sync_mode(const json_t *document)
{
    struct key_error error;
    enum sync_mode mode;

    (void)read_sync_mode(document, &mode, &error);
    return mode;
}

const char *const site_mode_names[] = {"labels", "standby", "synchronous"};

static int parse_site_mode(struct dynconf *d, struct key_error *error)
{
    for (d->site_mode = SITES_LABELS; d->site_mode <= SITES_SYNCHRONOUS; d->site_mode++) {
        if (json_given(d->document, "site_mode") == NULL ||
            member_is(d->document, "site_mode", site_mode_names[d->site_mode]))
            return 0;
    }
    return key_expected(error, NULL, "site_mode", "labels, standby or synchronous");
}

/* "[DAY[,DAY]... ]HH:MM-HH:MM". It may end on the next day. */
static int parse_window(struct dynconf *d, struct key_error *error)
{
    const json_t *value = json_given(d->document, "maintenance_window");
    const char *at = json_is_string(value) ? json_string_value(value) : "", *next;
    struct tm from = {0}, to = {0};

    for (; (next = strptime(at, "%a", &from)) != NULL; at = next + strspn(next, ", "))
        d->window.days |= 1U << from.tm_wday;
    if ((at = strptime(at, "%R-", &from)) != NULL && (at = strptime(at, "%R", &to)) != NULL && *at == '\0') {
        d->window.start_s = (unsigned)(from.tm_hour * 3600 + from.tm_min * 60);
        d->window.length_s = ((unsigned)((to.tm_hour + 24) * 3600 + to.tm_min * 60) - d->window.start_s) % (24 * 3600);
    }
    if (value == NULL || d->window.length_s > 0)
        return 0;
    return key_expected(error, NULL, "maintenance_window",
                        "days and times in UTC, such as \"Sat,Sun 03:00-05:00\"");
}

static int parse_window_reboots(struct dynconf *d, struct key_error *error)
{
    const json_t *value = json_given(d->document, "maintenance_reboot");
    bool on = false;

    if (member_is(d->document, "maintenance_reboot", "with_outage"))
        d->window_reboots = REBOOTS_WITH_OUTAGE;
    else if (value == NULL || value_parse_bool(value, &on))
        d->window_reboots = on ? REBOOTS_ON : REBOOTS_OFF;
    else
        return key_expected(error, NULL, "maintenance_reboot", "on, off or with_outage");
    return 0;
}

static bool slot_name_valid(const char *name)
{
    size_t len = strlen(name);

    return len >= 1 && len < NAME_LEN &&
           strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789_") == len;
}

static bool text_in(const json_t *object, const char *key)
{
    return json_string_length(json_object_get(object, key)) > 0;
}

/* The normal form of one permanent slot, {"type": ..., ...}, as a new reference; NULL when it is
 * none (or memory is out). */
static json_t *slot_normal(const json_t *value)
{
    bool decodable = text_in(value, "database") && text_in(value, "plugin");
    json_auto_t *slot = json_is_null(value) ? json_object() : json_deep_copy(value);

    json_object_del(slot, "automatic"); /* only the agent marks a declaration so */
    if (json_object_get(slot, "type") == NULL)
        json_object_set_new(slot, "type", json_string(decodable ? "logical" : "physical"));
    if (member_is(slot, "type", "physical") || (member_is(slot, "type", "logical") && decodable))
        return json_incref(slot);
    return NULL;
}

/* `cluster_type` says in which kind of cluster, both unless it is set. In a standby cluster nobody moves logical ones. */
static bool slot_kept(const struct dynconf *d, const json_t *slot)
{
    const char *only = json_string_value(json_given(slot, "cluster_type"));

    if (d->standby_cluster == NULL)
        return only == NULL || strcmp(only, "standby") != 0;
    return (only == NULL || strcmp(only, "primary") != 0) &&
           strcmp(json_string_value(json_given(slot, "type")), "physical") == 0;
}

static bool slot_is_stored(const json_t *before, const char *key, const char *name, const json_t *value)
{
    return json_equal(value, json_object_get(json_object_get(before, key), name));
}

static bool value_is_empty(const json_t *value)
{
    return json_is_false(value) || (json_is_number(value) && json_number_value(value) == 0) ||
           (json_is_string(value) && json_string_length(value) == 0) ||
           (json_is_array(value) && json_array_size(value) == 0);
}

bool dynconf_expand_new_slots(const json_t *before, json_t *after)
{
    bool expanded = false;

    for (size_t i = 0; i < SLOTS_KEYS; i++) {
        json_t *slots = json_object_get(after, slots_keys[i]);

        for (void *at = json_object_iter(slots); at != NULL; at = json_object_iter_next(slots, at)) {
            const json_t *value = json_object_iter_value(at);

            if (value_is_empty(value) && !slot_is_stored(before, slots_keys[i], json_object_iter_key(at), value))
                expanded |= json_object_iter_set_new(slots, at, slot_normal(json_null())) == 0;
        }
    }
    return expanded;
}

bool dynconf_new_slots_valid(const json_t *before, const json_t *after, char *errmsg)
{
    for (size_t i = 0; i < SLOTS_KEYS; i++) {
        EACH_PAIR(json_object_get(after, slots_keys[i]), name, value) {
            json_auto_t *slot = slot_name_valid(name) ? slot_normal(value) : NULL;

            if (slot != NULL || slot_is_stored(before, slots_keys[i], name, value))
                continue;
            if (slot_name_valid(name))
                return errmsg_fail(false, errmsg,
                                   "%s.%s: expected {type: physical} or {type: logical, database: NAME, plugin: NAME}",
                                   slots_keys[i], name);
            return errmsg_fail(false, errmsg,
                               "%s: a slot name has 1 to %d of the characters a-z, 0-9 and _, unlike \"%s\"",
                               slots_keys[i], NAME_LEN - 1, name);
        }
    }
    return true;
}

/* A copy with the usable slots only; an unusable one must not keep the others from being kept
 * alive. */
static int parse_slots(struct dynconf *d, struct buf *warnings, struct key_error *error)
{
    const json_t *value = NULL;
    const char *key = NULL, *name;
    json_t *slot;

    for (size_t i = 0; i < SLOTS_KEYS && json_object_size(value) == 0; i++) {
        key = slots_keys[i];
        value = json_given(d->document, key);
        if (value != NULL && !json_is_object(value))
            return key_expected(error, NULL, key, "a map of slot names");
    }
    if (json_object_size(value) == 0)
        return 0;
    if (json_object_size(value) > SLOTS_MAX)
        return key_expected(error, NULL, key, "at most %d slots", SLOTS_MAX);
    d->slots = json_object();
    d->slots_elsewhere = json_object();
    if (d->slots == NULL || d->slots_elsewhere == NULL)
        return ERR_NOMEM;
    for (void *at = json_object_iter((json_t *)(uintptr_t)value); at != NULL;
         at = json_object_iter_next((json_t *)(uintptr_t)value, at)) {
        name = json_object_iter_key(at);
        slot = slot_name_valid(name) ? slot_normal(json_object_iter_value(at)) : NULL;
        if (slot != NULL) {
            if (json_object_set_new(slot_kept(d, slot) ? d->slots : d->slots_elsewhere, name, slot) != 0)
                return ERR_NOMEM;
        } else if (warnings != NULL) {
            buf_printf(warnings,
                       "%s.%s: ignored; expected a name of a-z, 0-9 and _ (at most %d) and a map "
                       "with type "
                       "physical, or logical with database and plugin\n",
                       key, name, NAME_LEN - 1);
        }
    }
    return 0;
}

static int parse_ignore_slots(struct dynconf *d, struct key_error *error)
{
    const json_t *value = json_given(d->document, "ignore_slots");
    bool valid = json_is_array(value);

    if (value == NULL)
        return 0;
    for (size_t i = 0; i < json_array_size(value); i++)
        valid = valid && json_is_object(json_array_get(value, i));
    if (!valid)
        return key_expected(error, NULL, "ignore_slots", "a list of maps with name, type, database, plugin");
    d->ignore_slots = json_deep_copy(value);
    return d->ignore_slots == NULL ? ERR_NOMEM : 0;
}

static bool scalar_not_empty(const json_t *value)
{
    return json_string_length(value) > 0 ||
           (json_is_integer(value) && json_integer_value(value) != 0);
}

static int parse_standby_cluster(struct dynconf *d, struct key_error *error)
{
    static const char section[] = DCS_PREFIX "standby_cluster.";
    const json_t *value = json_given(d->document, "standby_cluster"), *port;
    const struct config_key *key;

    if (value == NULL)
        return 0;
    if (!json_is_object(value))
        return key_expected(error, NULL, "standby_cluster", "a map with host, port or restore_command");
    port = json_given(value, "port"); /* a list, like the hosts', is text */
    if (port != NULL &&
        !(json_is_integer(port) && json_integer_value(port) >= 0 &&
          json_integer_value(port) <= 65535) &&
        !(json_is_string(port) &&
          strspn(json_string_value(port), "0123456789, ") == json_string_length(port)))
        return key_expected(error, "standby_cluster", "port", "a port number, 1 to 65535");
    if (!scalar_not_empty(json_given(value, "host")) && !scalar_not_empty(port) &&
        !scalar_not_empty(json_given(value, "restore_command")))
        return 0; /* there, but not active */
    d->standby_cluster = json_object();
    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        const char *name = strncmp(key->path, section, strlen(section)) == 0 ? key->path + strlen(section) : NULL;
        const json_t *item = name != NULL ? json_given(value, name) : NULL;

        if (item != NULL && json_object_set_new(d->standby_cluster, name, json_deep_copy(item)) != 0)
            return ERR_NOMEM;
    }
    return 0;
}

/* The name of a key directly below `postgresql` that has an effect in the dynamic configuration; else NULL. */
static const char *postgresql_name(const struct config_key *key)
{
    static const char section[] = "postgresql.";

    if (strncmp(key->path, section, strlen(section)) != 0 || (key->flags & KEY_LOCAL) != 0)
        return NULL;
    return strchr(key->path + strlen(section), '.') == NULL ? key->path + strlen(section) : NULL;
}

static int check_postgresql_key(const json_t *section, const struct config_key *key, struct key_error *error)
{
    static const char *const expected[] = {
        [KEY_SECTION] = "a map",
        [KEY_MAP] = "a map",
        [KEY_LINES] = "a list of lines",
        [KEY_TEXTS] = "a list of names",
        [KEY_OPTIONS] = "a map or a list of options",
        [KEY_BOOL] = "a boolean (on or off)",
        [KEY_SECONDS] = "seconds",
        [KEY_TEXT] = "text",
    };
    const char *name = postgresql_name(key);
    const json_t *value = name != NULL ? json_given(section, name) : NULL;

    if (value == NULL || config_key_valid(key, value))
        return 0;
    return key_expected(error, "postgresql", name, "%s", expected[key->type]);
}

bool dynconf_new_lists_valid(const json_t *before, const json_t *after, char *errmsg)
{
    const json_t *stored = json_object_get(before, "postgresql"), *section = json_object_get(after, "postgresql");
    const struct config_key *key;
    struct key_error error;

    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        if ((key->flags & KEY_LENIENT) == 0 || check_postgresql_key(section, key, &error) == 0)
            continue;
        if (!json_equal(json_object_get(stored, postgresql_name(key)), json_object_get(section, postgresql_name(key))))
            return errmsg_fail(false, errmsg, "%s", error.message);
    }
    return true;
}

static int parse_postgresql(struct dynconf *d, struct buf *warnings, struct key_error *error)
{
    const json_t *value = json_given(d->document, "postgresql");
    const struct config_key *key;

    d->postgresql = value == NULL ? json_object() : json_deep_copy(value);
    if (d->postgresql == NULL)
        return ERR_NOMEM;
    if (!json_is_object(d->postgresql))
        return key_expected(error, NULL, "postgresql", "a map");
    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        if ((key->flags & KEY_LENIENT) == 0 && check_postgresql_key(d->postgresql, key, error) != 0)
            return ERR_INVALID;
    }
    d->use_slots = postgresql_flag(NULL, d->postgresql, "use_slots");
    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        if ((key->flags & KEY_LOCAL) != 0 && json_object_del(d->postgresql, key->path + strlen("postgresql.")) == 0 &&
            warnings != NULL)
            buf_printf(warnings, "%s: belongs in the local configuration file; ignored\n", key->path);
    }
    return 0;
}

/* S59. Earlier releases stored any fraction and rounded it, so one that is not allowed leaves the document usable. */
static void settle_ttl(struct dynconf *d, struct buf *warnings)
{
    int64_t ms = dynconf_given_fraction_ms(d->document);

    if (ms == 0)
        return;
    if (ms < FRACTIONAL_TTL_MIN_MS || ms > FRACTIONAL_TTL_MAX_MS)
        d->ttl_problem = "expected 0.5 to 3600 seconds";
    else if (d->standby_cluster != NULL)
        d->ttl_problem = "a standby cluster needs whole seconds, because it has no synchronous mode";
    else if (d->sync_mode == SYNC_OFF)
        d->ttl_problem = "a fractional value needs synchronous_mode on or quorum";
    if (d->ttl_problem == NULL)
        d->fractional_ttl_ms = (uint32_t)ms;
    else if (warnings != NULL)
        buf_printf(warnings, "ttl: %s; %" PRIu32 " is used\n", d->ttl_problem, d->ttl_ms / 1000);
}

/* What two keys say together. */
static void settle(struct dynconf *d, struct buf *warnings)
{
    char errmsg[ERRMSG_LEN];

    if (warnings != NULL && !cross_site_is_settled(d->document, errmsg))
        buf_printf(warnings, "%s\n", errmsg);
    settle_ttl(d, warnings);
    if (d->retry_timeout_ms > d->ttl_ms) {
        warn_value(warnings, "retry_timeout", d->retry_timeout_ms / 1000, d->ttl_ms / 1000,
                   "longer than ttl");
        d->retry_timeout_ms = d->ttl_ms;
    }
    d->sync_strict_named = json_given(d->document, "synchronous_mode_strict") != NULL;
    if (d->sync_node_count < 0)
        d->sync_node_count = 0;
    if (d->sync_strict && d->sync_node_count < 1) {
        warn_value(warnings, "synchronous_node_count", d->sync_node_count, 1,
                   "too few for synchronous_mode_strict");
        d->sync_node_count = 1;
    }
}

static int parse_document(json_t *document, struct dynconf *ret, struct buf *warnings, struct key_error *error)
{
    struct dynconf d = {.document = json_incref(document)};
    int rv = 0;

    for (size_t i = 0; config_key_at(i) != NULL && rv == 0; i++) {
        if ((config_key_at(i)->flags & KEY_IN_DYNCONF) != 0)
            rv = field_parse(&d, config_key_at(i), warnings, error);
    }
    if (rv == 0)
        rv = read_sync_mode(document, &d.sync_mode, error);
    if (rv == 0)
        rv = parse_site_mode(&d, error);
    if (rv == 0)
        rv = parse_window(&d, error);
    if (rv == 0)
        rv = parse_window_reboots(&d, error);
    if (rv == 0)
        rv = cluster_vip_check(json_given(document, CLUSTER_VIP_KEY), error);
    if (rv == 0)
        rv = parse_standby_cluster(&d, error);
    if (rv == 0)
        rv = parse_slots(&d, warnings, error);
    if (rv == 0)
        rv = parse_ignore_slots(&d, error);
    if (rv == 0)
        rv = parse_postgresql(&d, warnings, error);
    if (rv != 0) {
        if (rv == ERR_NOMEM)
            errmsg_set(error->message, "%s", err_text(rv));
        dynconf_close(&d);
        return rv;
    }
    if (d.standby_cluster != NULL)
        d.sync_mode = SYNC_OFF; /* nothing is written, so nothing is confirmed */
    settle(&d, warnings);
    if (warnings != NULL)
        dynconf_entries_warn(document, warnings);
    assert(d.ttl_ms >= 1000);
    assert(d.postgresql != NULL);
    *ret = d;
    return 0;
}

int dynconf_from(json_t *document, struct dynconf *ret, struct buf *warnings, char *errmsg)
{
    struct key_error error;
    int rv = parse_document(document, ret, warnings, &error);

    return rv == 0 ? 0 : errmsg_fail(rv, errmsg, "%s", error.message);
}

int dynconf_check(json_t *document, struct key_error *error)
{
    struct dynconf parsed;
    int rv = parse_document(document, &parsed, NULL, error);

    if (rv == 0)
        dynconf_close(&parsed);
    return rv;
}

int dynconf_init(struct dynconf *d)
{
    json_auto_t *document = json_object();

    return document == NULL ? ERR_NOMEM : dynconf_from(document, d, NULL, NULL);
}

json_t *dynconf_load(const char *text, size_t len, char *errmsg)
{
    json_error_t error;
    json_auto_t *document = len <= CONFIG_LEN_MAX ? json_loadb(text, len, 0, &error) : NULL;

    if (len > CONFIG_LEN_MAX)
        errmsg_set(errmsg, "configuration: expected at most %d bytes", CONFIG_LEN_MAX);
    else if (document == NULL)
        errmsg_set(errmsg, "configuration: expected JSON: line %d column %d: %s", error.line, error.column, error.text);
    else if (!json_is_object(document))
        errmsg_set(errmsg, "configuration: expected a map");
    else
        return json_incref(document);
    return NULL;
}

int dynconf_parse(const char *text, size_t len, struct dynconf *ret, struct buf *warnings,
                  char *errmsg)
{
    json_auto_t *document = dynconf_load(text, len, errmsg);

    if (document == NULL || !nesting_allowed(document, NULL, errmsg))
        return ERR_INVALID;
    return dynconf_from(document, ret, warnings, errmsg);
}

const char *dynconf_warnings_line(struct buf *warnings)
{
    for (size_t i = 0; i < warnings->len; i++) {
        if (warnings->bytes[i] == '\n')
            warnings->bytes[i] = i + 1 == warnings->len ? ' ' : ';';
    }
    return buf_cstr(warnings);
}

void dynconf_close(struct dynconf *d)
{
    json_decref(d->slots);
    json_decref(d->slots_elsewhere);
    json_decref(d->ignore_slots);
    json_decref(d->standby_cluster);
    json_decref(d->postgresql);
    json_decref(d->document);
    json_decref(d->invalid);
    *d = (struct dynconf){0};
}

/* Python's str() of a scalar; NULL for a list or a map. */
static const char *text_form(const json_t *value, char ret[NAME_LEN])
{
    if (json_is_boolean(value) || json_is_null(value))
        return json_is_null(value) ? "None" : json_is_true(value) ? "True" : "False";
    if (!json_is_number(value))
        return json_string_value(value);
    if (json_is_integer(value))
        snprintf(ret, NAME_LEN, "%" JSON_INTEGER_FORMAT, json_integer_value(value));
    else if (snprintf(ret, NAME_LEN, "%.15g", json_real_value(value)) > 0 && strpbrk(ret, ".en") == NULL)
        strcat(ret, ".0");
    return ret;
}

/* Do two values have the same text form? The reference's comparison rests on it:
 * 2 and "2" are alike, true and "True" are, lists and maps are alike only when all inside is. */
static bool same_text(const json_t *a, const json_t *b)
{
    char forms[2][NAME_LEN];
    const char *of_a = text_form(a, forms[0]), *of_b = text_form(b, forms[1]);

    return json_equal(a, b) || (of_a != NULL && of_b != NULL && strcmp(of_a, of_b) == 0);
}

bool dynconf_merge(json_t *target, const json_t *patch)
{
    bool changed = false;

    assert(json_is_object(target));
    assert(json_is_object(patch));
    for (void *at = json_object_iter((json_t *)(uintptr_t)patch); at != NULL;
         at = json_object_iter_next((json_t *)(uintptr_t)patch, at)) {
        const char *key = json_object_iter_key(at);
        json_t *value = json_object_iter_value(at), *old = json_object_get(target, key);

        if (json_is_null(value)) {
            changed |= old != NULL && !json_is_null(old);
            json_object_del(target, key);
        } else if (json_is_object(value) && json_is_object(old)) {
            changed |= dynconf_merge(old, value);
        } else if (old == NULL || !same_text(old, value)) {
            json_object_set_new(target, key, json_deep_copy(value));
            changed = true;
        }
    }
    return changed;
}
