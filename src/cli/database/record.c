/* What lasts of `database import --follow` when its command has ended (see import.h): the record, which anybody may
 * read (followed_import.h), and the command's own state, which has statements of the dump and is only for superusers.
 * Both are in the cluster's databases, so `--finish` can run on any host, and after a failover. */

#include "import.h"

#include "cli/internal.h"
#include "cli/setup/db.h"
#include "os/blocking_sql.h"
#include "pgdata/conf/module_protocol.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/released.h"

#include <stdio.h>
#include <stdlib.h>

/* The system identifier, and the timeline ID as it begins the names of WAL files. */
#define PRIMARY_SQL                                                                        \
    "SELECT system_identifier, ('x' || hex)::bit(32)::bigint, CASE WHEN hex <> '00000001'" \
    " THEN pg_read_file('pg_wal/' || hex || '.history') END"                               \
    " FROM pg_control_system(), left(pg_walfile_name(pg_current_wal_lsn()), 8) hex"

/* ---- the record ---- */

void record_begin(struct import *im)
{
    result_auto *primary = DB_ROWS(&im->control, PRIMARY_SQL);
    json_t *record = json_object();

    json_add_text(record, "database", im->name);
    json_add_text(record, "system", result_text(primary, 0, 0));
    json_add(record, "timeline", json_integer((json_int_t)result_number(primary, 0, 1)));
    json_add_text(record, "cluster", im->cluster->api.cluster_identity);
    json_replace(&im->follow.record, record);
    record_phase(im, IMPORT_PHASE_COPYING);
}

bool record_try_phase(struct import *im, const char *phase)
{
    text_auto *text = NULL;

    json_add_text(im->follow.record, "phase", phase);
    text = json_dumps(im->follow.record, JSON_ENSURE_ASCII);
    return DB_TRY_EXECUTE(&im->control, "SELECT format('COMMENT ON ROLE %I IS %L', $1::text, $2::text)",
                          im->follow.name, text);
}

void record_phase(struct import *im, const char *phase)
{
    if (!db_failed(im->setup) && !record_try_phase(im, phase))
        db_report(&im->control);
}

/* Free ret->history. */
static void read_history(const struct cluster *c, struct state *ret)
{
    const json_t *rows = json_object_get(c->state, "history");

    ret->history = calloc(json_array_size(rows) + 1, sizeof(*ret->history));
    for (size_t i = 0; ret->history != NULL && i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        const char *reason = json_string_value(json_array_get(row, 2));
        struct state_history *line = &ret->history[ret->history_nr++];

        line->timeline = (uint32_t)json_integer_value(json_array_get(row, 0));
        line->lsn = (uint64_t)json_integer_value(json_array_get(row, 1));
        snprintf(line->reason, sizeof(line->reason), "%s", reason != NULL ? reason : "");
    }
    released_read(ret, STATE_HISTORY);
}

/* A primary without the commit module marks no position, so its slot counts as unguarded. */
static const char records_sql[] =
    "SELECT rolname, record, attended, subconninfo, (SELECT datname FROM pg_database d WHERE d.oid = subdbid),"
    " (SELECT split_part(setting, '=', 2) FROM unnest(rolconfig) setting"
    "  WHERE split_part(setting, '=', 1) = '" MODULE_SLOT_START "' AND " MODULE_GUARDS_SLOTS ")" FOLLOWED_IMPORTS;

static json_t *judge_records(const PGresult *found, struct import_facts facts)
{
    json_t *imports = json_array();

    for (int i = 0; i < PQntuples(found); i++) {
        json_auto_t *record = json_from_text(PQgetvalue(found, i, 1));
        json_t *import;

        if (json_given(record, "database") == NULL)
            continue;
        facts.record = record;
        facts.attended = result_flag(found, i, 2);
        import = json_pack("{s:s, s:O, s:i}", "name", PQgetvalue(found, i, 0), "record", record, "state",
                           (int)import_state(&facts));
        json_add(import, "conninfo", json_string_nocheck(PQgetvalue(found, i, 3)));
        json_add(import, "home", json_string_nocheck(PQgetvalue(found, i, 4)));
        json_add(import, "slot_start", json_string_nocheck(PQgetvalue(found, i, 5)));
        json_array_append_new(imports, import);
    }
    return imports;
}

json_t *records_read(PGconn *primary, const struct cluster *c)
{
    result_auto *found = sql_try(primary, SQL_WORDS(records_sql));
    result_auto *server = PQntuples(found) > 0 ? sql_try(primary, SQL_WORDS(PRIMARY_SQL)) : NULL;
    struct pg_history_line *forks = NULL;
    struct state state = {0};
    struct import_facts facts = {.cluster = c->api.cluster_identity,
                                 .system_id = result_number(server, 0, 0),
                                 .timeline = (uint32_t)result_number(server, 0, 1),
                                 .state = &state};
    char errmsg[ERRMSG_LEN];
    json_t *imports = NULL;

    if (PQntuples(found) == 0)
        return result_ok(found) ? json_array() : NULL;
    read_history(c, &state);
    if (result_ok(server) &&
        history_parse_all(result_text(server, 0, 2), facts.timeline, &forks, &facts.forks_nr, errmsg) == 0) {
        facts.forks = forks;
        imports = judge_records(found, facts);
    }
    free(forks);
    free(state.history);
    return imports;
}

/* ---- the command's state ---- */

/* Names and statements are bytes, but JSON takes only UTF-8. So each byte is stored as the character of that number. */
static const char *recode_text(const char *text, bool widens, struct buf *out)
{
    buf_clear(out);
    for (const uint8_t *at = (const uint8_t *)text; *at != '\0'; at++) {
        if (*at < 0x80) {
            buf_u8(out, *at);
        } else if (widens) {
            buf_u8(out, (uint8_t)(0xc0 | *at >> 6));
            buf_u8(out, (uint8_t)(0x80 | (*at & 0x3f)));
        } else { /* jansson has checked that a second byte follows */
            buf_u8(out, (uint8_t)(at[0] << 6 | (at[1] & 0x3f)));
            at++;
        }
    }
    return buf_cstr(out);
}

static json_t *recode(json_t *value, bool widens)
{
    buf_auto text = {.max = STATEMENT_MAX};
    json_t *recoded;

    if (json_is_string(value))
        return json_string_nocheck(recode_text(json_string_value(value), widens, &text));
    if (!json_is_array(value) && !json_is_object(value))
        return json_incref(value);
    recoded = json_is_array(value) ? json_array() : json_object();
    EACH_ITEM(value, item)
        json_array_append_new(recoded, recode(item, widens));
    EACH_PAIR(value, key, item)
        json_object_set_new_nocheck(recoded, recode_text(key, widens, &text), recode(item, widens));
    return recoded;
}

static void copy_value(json_t *saved, const char *key, json_t **value, bool saves)
{
    if (saves)
        json_add(saved, key, json_incref(*value));
    else
        json_replace(value, json_incref(json_object_get(saved, key)));
}

static void copy_name(json_t *saved, const char *key, char name[NAME_LEN], bool saves)
{
    if (saves)
        json_add(saved, key, json_string_nocheck(name));
    else
        snprintf(name, NAME_LEN, "%s", member_text(saved, key));
}

static void copy_flag(json_t *saved, const char *key, bool *flag, bool saves)
{
    if (saves)
        json_add_true(saved, key, *flag);
    else
        *flag = member_flag(saved, key);
}

/* 0.9.0 has this under "catalog". It must not finish an import whose triggers we have hidden (subscription.c), and
 * refuses a state without that key. */
#define CATALOG_KEY "fingerprints"

/* Copies to or from `saved` all that the steps of `--finish` need of the earlier ones. */
static void copy_state(struct import *im, json_t *saved, bool saves)
{
    copy_name(saved, "owner", im->owner, saves);
    copy_name(saved, "heir", im->heir, saves);
    copy_name(saved, "source_name", im->contents.name, saves);
    copy_name(saved, "source_owner", im->contents.owner, saves);
    copy_name(saved, "encoding", im->follow.encoding, saves);
    copy_flag(saved, "has_row_security", &im->contents.has_row_security, saves);
    copy_value(saved, "table_owners", &im->contents.table_owners, saves);
    copy_value(saved, "excluded_schemas", &im->excluded_schemas, saves);
    copy_value(saved, "excluded_extensions", &im->excluded_extensions, saves);
    copy_value(saved, "forced", &im->forced, saves);
    copy_value(saved, "postponed", &im->postponed, saves);
    copy_value(saved, "roles", &im->roles, saves);
    copy_value(saved, "cron_jobs", &im->cron_jobs, saves);
    copy_value(saved, "definitions", &im->follow.definitions, saves);
    copy_value(saved, CATALOG_KEY, &im->follow.catalog, saves);
    copy_value(saved, "triggers", &im->follow.triggers, saves);
    if (saves)
        json_add(saved, "left_out", json_string_nocheck(buf_cstr(&im->left_out)));
    else
        buf_printf(&im->left_out, "%s", member_text(saved, "left_out"));
}

void record_save_state(struct import *im)
{
    json_auto_t *saved = json_object(), *wide = NULL;
    text_auto *text = NULL;

    snprintf(im->follow.encoding, sizeof(im->follow.encoding), "%s",
             pg_encoding_to_char(PQclientEncoding(im->loader.conn)));
    copy_state(im, saved, true);
    wide = recode(saved, true);
    text = json_dumps(wide, JSON_ENSURE_ASCII | JSON_COMPACT);
    if (text == NULL)
        db_fail(im->setup, "%s", err_text(ERR_NOMEM));
    DB_RUN(&im->superuser,
           "WITH former AS (DELETE FROM " FOLLOW_SCHEMA ".state) INSERT INTO " FOLLOW_SCHEMA ".state VALUES ($1)",
           text);
}

void record_load_state(struct import *im)
{
    result_auto *stored = DB_ROWS(&im->superuser, "SELECT saved FROM " FOLLOW_SCHEMA ".state");
    json_auto_t *wide = json_from_text(result_text(stored, 0, 0));
    json_auto_t *saved = recode(wide, false);

    json_add(saved, CATALOG_KEY, json_incref(json_given(saved, "catalog")));
    if (json_given(saved, CATALOG_KEY) == NULL)
        db_fail(im->setup, "the saved state of the import is missing or damaged");
    else
        copy_state(im, saved, false);
    im->created_any = true;
}
