/* The parser stops at the first invalid value, and names its key. So we replace that value and parse again, until the
 * document is valid. A new key needs nothing here, unless its default can do harm. */
#include "pgquorum/config/dynconf_stored.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/key_error.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

/* The keys that keep their last valid value. The other columns apply if there is none. */
static const struct guarded_key {
    const char *name;
    const char *patch; /* the cautious choice; NULL: the key stays unset */
    bool keep_slots, keep_wal;
} guarded_keys[] = {
    {.name = "ttl", .patch = "{\"ttl\": 30}"},
    {.name = "pause", .patch = "{\"pause\": true}"},
    {.name = "synchronous_mode", .patch = "{\"synchronous_mode\": \"quorum\"}"},
    {.name = "synchronous_mode_strict", .patch = "{\"synchronous_mode_strict\": true}"},
    {.name = "synchronous_node_count"},
    {.name = "hold_commit_cancel"},
    {.name = "maximum_lag_on_failover"},
    {.name = "check_timeline"},
    {.name = "failsafe_mode"},
    {.name = "lasting_certificates"},
    {.name = "site_mode"},
    {.name = "vote_follows_primary"},
    {.name = "standby_cluster", .patch = "{\"pause\": true}"}, /* unset, it would promote the standby leader */
    {.name = "standby_cluster.port", .patch = "{\"standby_cluster\": {\"port\": 5432}}"},
    {.name = "slots", .keep_slots = true},
    {.name = "permanent_slots", .keep_slots = true},
    {.name = "permanent_replication_slots", .keep_slots = true},
    {.name = "ignore_slots", .keep_slots = true},
    {.name = "member_slots_ttl", .keep_slots = true},
    {.name = "slots_strict"},
    {.name = "slots_automatic"},
    {.name = "backup", .keep_wal = true},
    {.name = "backup.keep", .patch = "{\"backup\": {\"keep\": \"18250d\"}}"},
    {.name = "backup.full_every"},
    {.name = "backup.incremental_every"},
    {.name = "postgresql", .keep_wal = true},
    {.name = "postgresql.parameters", .keep_wal = true},
    {.name = "postgresql.recovery_conf"},
    {.name = "postgresql.use_slots"},
    {.name = "postgresql.pg_hba"}, /* while these two are unset, their files stay as they are */
    {.name = "postgresql.pg_ident"},
    {.name = "postgresql.agent_rules"},
    {.name = "postgresql.pre_promote"},
    {.name = "postgresql.background_workers", .patch = "{\"postgresql\": {\"background_workers\": false}}"},
};

/* Keys that begin like this are replaced with their whole section. The rest of it would name another address or
 * repository than the owner meant, or one without encryption. */
static const char *const inseparable[] = {"virtual_ip.",   "backup.repository", "backup.stanza", "backup.secret",
                                          "backup.cipher", "backup.authority",  "backup.s3_",    NULL};

/* ---- keys, of the form NAME or SECTION.NAME ---- */

static const char *last_name(const char *key)
{
    const char *dot = strchr(key, '.');

    return dot != NULL ? dot + 1 : key;
}

static json_t *section_of(const json_t *document, const char *key)
{
    return json_object_getn(document, key, strcspn(key, "."));
}

static json_t *value_of(const json_t *document, const char *key)
{
    return json_given(strchr(key, '.') != NULL ? section_of(document, key) : document, last_name(key));
}

/* NULL removes the key. */
static void set_value(json_t *document, const char *key, json_t *value)
{
    json_t *parent = strchr(key, '.') != NULL ? section_of(document, key) : document;

    if (value != NULL)
        (void)json_object_set(parent, last_name(key), value);
    else
        (void)json_object_del(parent, last_name(key));
}

/* The key to replace: the invalid one, or its whole section. */
static void key_to_replace(const json_t *document, const struct key_error *error, char ret[REASON_LEN])
{
    snprintf(ret, REASON_LEN, "%s", error->key);
    if (starts_with_any(ret, inseparable) || value_of(document, ret) == NULL)
        ret[strcspn(ret, ".")] = '\0';
}

/* ---- replacing values ---- */

struct repair {
    json_t *document;
    const struct dynconf_history *history;
    json_t *invalid; /* as in struct dynconf */
    bool keep_slots, keep_wal;
};

static int check_document(json_t *document, struct key_error *error)
{
    const json_t *backup = json_object_get(document, "backup");
    int rv = dynconf_check(document, error);

    if (rv != 0)
        return rv;
    if (json_given(backup, "stanza") == NULL) /* `backup setup` has not written this section */
        return 0;
    return backup_settings_check(backup, error) == ERR_INVALID ? ERR_INVALID : 0;
}

/* Whether the parser stops at this key, or within it. */
static bool is_first_invalid(json_t *document, const char *key)
{
    struct key_error error;
    char first[REASON_LEN];

    if (check_document(document, &error) != ERR_INVALID)
        return false;
    key_to_replace(document, &error, first);
    return same_text(first, key) || (starts_with(first, key) && first[strlen(key)] == '.');
}

/* The search ends at a version without the key, because a value that the owner has removed must not come back. */
static bool use_last_valid(struct repair *r, const char *key)
{
    for (unsigned i = 0; r->history != NULL && i < r->history->nr; i++) {
        json_auto_t *version = json_from_text(r->history->texts[i]);
        json_t *value = value_of(version, key);

        if (value == NULL)
            return false;
        set_value(r->document, key, value);
        if (!is_first_invalid(r->document, key))
            return true;
    }
    return false;
}

/* Returns a text that says what applies instead. */
static json_t *replace_value(struct repair *r, const char *key)
{
    const struct guarded_key *guarded = FIND_NAMED(guarded_keys, LENGTH_OF(guarded_keys), key);
    json_auto_t *patch = guarded != NULL ? json_from_text(guarded->patch) : NULL;

    if (guarded != NULL && use_last_valid(r, key))
        return json_string("its last valid value is used");
    set_value(r->document, key, NULL);
    if (patch != NULL) {
        (void)dynconf_merge(r->document, patch);
        return json_sprintf("%s is used", guarded->patch);
    }
    if (guarded != NULL && guarded->keep_slots) {
        r->keep_slots = true;
        return json_string("it is ignored, and all replication slots are kept");
    }
    if (guarded != NULL && guarded->keep_wal) {
        r->keep_wal = true;
        return json_string("it is ignored, and all WAL that is not archived is kept");
    }
    return json_string("it is ignored");
}

static int repair_document(struct repair *r, char *errmsg)
{
    enum { REPLACEMENTS_MAX = 1000 }; /* far more than there are keys */
    struct key_error error;
    char key[REASON_LEN];
    int rv = check_document(r->document, &error);

    for (unsigned i = 0; rv == ERR_INVALID && i < REPLACEMENTS_MAX; i++) {
        json_t *entry;

        key_to_replace(r->document, &error, key);
        /* The message may quote a name that is cut within a character. */
        entry = json_pack("{s:o*, s:o}", "error", json_string(error.message), "instead", replace_value(r, key));
        if (json_object_set_new(r->invalid, key, entry) != 0)
            return errmsg_fail(ERR_NOMEM, errmsg, "%s", err_text(ERR_NOMEM));
        rv = check_document(r->document, &error);
    }
    return rv == 0 ? 0 : errmsg_fail(rv, errmsg, "%s", error.message);
}

/* What a missing key means to release 0.8.0, where the members must agree on it. The other keys whose default has
 * changed concern one member alone, and need no switch. */
static const char former_defaults[] =
    "{\"synchronous_mode\": false, \"primary_hang_timeout\": 0, \"session_switchover\": false, \"boot_timeout\": 0,"
    " \"member_slots_protect_disk\": false, \"scrub_every\": 0, \"warm_standbys\": false, \"slots_automatic\": false}";

/* Like dynconf_from(). The defaults do not enter ret->document, which may be stored again. */
static int parse_with_former_defaults(json_t *document, struct dynconf *ret, struct buf *warnings, char *errmsg)
{
    json_auto_t *completed = json_from_text(former_defaults);
    int rv = completed != NULL ? 0 : ERR_NOMEM;

    EACH_PAIR(document, key, value) {
        if (!json_is_null(value) && json_object_set(completed, key, value) != 0)
            rv = ERR_NOMEM;
    }
    if (rv != 0)
        return errmsg_fail(rv, errmsg, "%s", err_text(rv));
    rv = dynconf_from(completed, ret, warnings, errmsg);
    if (rv == 0)
        json_replace(&ret->document, json_incref(document));
    return rv;
}

int dynconf_parse_stored(const char *text, const struct dynconf_history *history, struct dynconf *ret,
                         struct buf *warnings, char *errmsg)
{
    json_auto_t *document = dynconf_load(text, strlen(text), errmsg), *invalid = json_object();
    struct repair r = {.document = document, .history = history, .invalid = invalid};
    int rv = document != NULL ? repair_document(&r, errmsg) : ERR_INVALID;

    if (rv == 0 && history != NULL && history->former_defaults)
        rv = parse_with_former_defaults(document, ret, warnings, errmsg);
    else if (rv == 0)
        rv = dynconf_from(document, ret, warnings, errmsg);
    if (rv != 0)
        return rv;
    ret->invalid = json_incref(invalid);
    ret->keep_slots = r.keep_slots;
    ret->keep_wal = r.keep_wal || json_object_get(invalid, "backup") != NULL; /* an earlier one may lack a repository */
    /* S185 */
    assert(json_object_get(invalid, "slots") == NULL || value_of(document, "slots") != NULL || ret->keep_slots);
    assert(json_object_get(invalid, "synchronous_mode") == NULL || value_of(document, "synchronous_mode") != NULL);
    EACH_PAIR(invalid, key, entry) {
        if (warnings != NULL)
            buf_printf(warnings, "%s; %s\n", member_text(entry, "error"), member_text(entry, "instead"));
    }
    return 0;
}

json_t *dynconf_usable_document(const char *text, const struct dynconf_history *history, struct buf *warnings,
                                char *errmsg)
{
    struct dynconf parsed;
    json_t *document;

    if (text == NULL || dynconf_parse_stored(text, history, &parsed, warnings, errmsg) != 0)
        return NULL;
    document = json_incref(parsed.document);
    dynconf_close(&parsed);
    return document;
}

int dynconf_parse_change(const json_t *before, const char *text, const struct dynconf_history *history,
                         struct dynconf *ret, struct buf *warnings, char *errmsg)
{
    json_auto_t *after = json_from_text(text);
    int rv = dynconf_parse_stored(text, history, ret, warnings, errmsg);

    if (rv != 0)
        return rv;
    EACH_PAIR(ret->invalid, key, entry) {
        if (value_of(after, key) == NULL || json_equal(value_of(before, key), value_of(after, key)))
            continue;
        errmsg_set(errmsg, "%s", member_text(entry, "error"));
        dynconf_close(ret);
        return ERR_INVALID;
    }
    return 0;
}
