#include "pgquorum/config/dynconf_entries.h"

#include "config_keys.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/dynconf.h"

#include <stdio.h>
#include <string.h>

/* How the paths of these keys begin in the table. */
#define SLOT_PREFIX DCS_PREFIX "slots.NAME."
#define MATCHER_PREFIX DCS_PREFIX "ignore_slots[]."

const char *const slots_keys[SLOTS_KEYS] = {"permanent_replication_slots", "permanent_slots", "slots"};

/* ---- checking ---- */

enum key_fault {
    FAULT_NONE,
    FAULT_FOREIGN, /* it resembles no key of ours */
    FAULT_MISTAKE, /* its name is misspelled, or its value is invalid */
};

/* Appends to `advice` what is wrong, but never the value. */
static enum key_fault check_key(const char *prefix, const char *name, const json_t *value, struct buf *advice)
{
    char path[sizeof(MATCHER_PREFIX) + NAME_LEN];
    const struct config_key *key;
    const char *near;

    snprintf(path, sizeof(path), "%s%s", prefix, name);
    key = config_key_find(path);
    if (json_is_null(value) || (key != NULL && config_key_valid(key, value)))
        return FAULT_NONE;
    if (key != NULL) {
        buf_printf(advice, "expected ");
        config_key_expected(key, advice);
        return FAULT_MISTAKE;
    }
    buf_printf(advice, "unknown key");
    near = config_key_near(path);
    if (near == NULL) /* an entry of ignore_slots would match more slots without it, or all */
        return strcmp(prefix, MATCHER_PREFIX) == 0 ? FAULT_MISTAKE : FAULT_FOREIGN;
    buf_printf(advice, "; did you mean %s?", near + strlen(prefix));
    return FAULT_MISTAKE;
}

/* Appends {"path", "advice", "mistake", "value"} for each faulty key of the entry at `path`. */
static void check_entry(const char *prefix, const char *path, const json_t *entry, json_t *faults)
{
    EACH_PAIR(entry, name, value) {
        buf_auto advice = {.max = ERRMSG_LEN};
        enum key_fault fault = check_key(prefix, name, value, &advice);

        if (fault == FAULT_NONE)
            continue;
        json_array_append_new(faults, json_pack("{s:s++, s:s, s:b, s:O}", "path", path, ".", name, "advice",
                                                buf_cstr(&advice), "mistake", fault == FAULT_MISTAKE, "value", value));
    }
}

/* The paths in `ignore_slots` have no index, so a stored fault stays the same when its entry moves. */
json_t *dynconf_entries_faults(const json_t *document)
{
    json_t *faults = json_array();
    char path[2 * NAME_LEN];

    for (size_t i = 0; i < SLOTS_KEYS; i++) {
        EACH_PAIR(json_object_get(document, slots_keys[i]), name, slot) {
            snprintf(path, sizeof(path), "%s.%s", slots_keys[i], name);
            check_entry(SLOT_PREFIX, path, slot, faults);
        }
    }
    EACH_ITEM(json_object_get(document, "ignore_slots"), matcher)
        check_entry(MATCHER_PREFIX, "ignore_slots", matcher, faults);
    return faults;
}

void dynconf_entries_warn(const json_t *document, struct buf *warnings)
{
    json_auto_t *faults = dynconf_entries_faults(document);

    EACH_ITEM(faults, fault) {
        const char *path = member_text(fault, "path");

        buf_printf(warnings, "%.*s: ignored; %s\n", (int)strcspn(path, "\n"), path, member_text(fault, "advice"));
    }
}

static bool is_listed(const json_t *faults, const json_t *fault)
{
    EACH_ITEM(faults, listed) {
        if (json_equal(listed, fault))
            return true;
    }
    return false;
}

bool dynconf_new_entries_valid(const json_t *before, const json_t *after, char *errmsg)
{
    json_auto_t *stored = dynconf_entries_faults(before), *faults = dynconf_entries_faults(after);

    EACH_ITEM(faults, fault) {
        if (member_flag(fault, "mistake") && !is_listed(stored, fault))
            return errmsg_fail(false, errmsg, "%s: %s", member_text(fault, "path"), member_text(fault, "advice"));
    }
    return true;
}

/* ---- reading ---- */

/* A slot's number, or the index of its choice. False if the value is invalid; `ret` then gets the default. */
static bool slot_number(const json_t *slot, const char *name, int64_t *ret)
{
    char path[sizeof(SLOT_PREFIX) + NAME_LEN];

    snprintf(path, sizeof(path), SLOT_PREFIX "%s", name);
    return config_key_number(config_key_find(path), json_given(slot, name), ret);
}

void dynconf_slot_budget(const json_t *slot, uint64_t *ret_max, bool *ret_drop)
{
    int64_t max;
    bool understood = slot_number(slot, "keep_max", &max);

    *ret_max = (uint64_t)max;
    *ret_drop = understood && member_is(slot, "keep_max_action", "drop");
}

bool dynconf_slot_alarm_after(const json_t *slot, uint64_t *ret_ms)
{
    int64_t seconds;
    bool valid = slot_number(slot, "alarm_after", &seconds);

    *ret_ms = (uint64_t)seconds * 1000;
    return valid && json_given(slot, "alarm_after") != NULL;
}
