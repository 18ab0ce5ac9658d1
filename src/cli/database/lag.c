/* Only the source knows how much WAL an import has still to apply, so it is asked. */

#include "lag.h"

#include "import.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

enum { ANSWER_MS = 3000 };

static void add_lag(json_t *description, const json_t *import, struct buf *text)
{
    conn_auto *source = source_connect(member_text(import, "conninfo"), "connect_timeout", "3");
    result_auto *pinned = sql_try_within(source, SQL_WORDS("SET search_path = pg_catalog"), false, ANSWER_MS);
    const char *const *query = SQL_WORDS(slot_sql, member_text(import, "name"), member_text(import, "slot_start"));
    result_auto *slot = result_ok(pinned) ? sql_try_within(source, query, false, ANSWER_MS) : NULL;

    if (!result_ok(slot)) {
        buf_printf(text, "has an unknown lag, because the source does not answer");
    } else if (PQntuples(slot) == 0) {
        json_add_text(description, "state", "slot_lost");
        buf_printf(text, "cannot be finished, because its slot at the source is lost or was moved");
    } else {
        json_add(description, "lag_bytes", json_integer((json_int_t)result_number(slot, 0, 1)));
        buf_printf(text,
                   "is %s of WAL behind its source%s. `pgquorum database import --finish --check` tells whether it can "
                   "be finished",
                   result_text(slot, 0, 2), result_flag(slot, 0, 3) ? "" : ", and not connected to it");
    }
}

json_t *imports_describe(PGconn *primary, const struct cluster *c)
{
    json_auto_t *imports = records_read(primary, c);
    json_t *descriptions = imports != NULL ? json_array() : NULL;

    EACH_ITEM(imports, each) {
        const char *database = member_text(json_object_get(each, "record"), "database");
        enum import_state state = (enum import_state)member_count(each, "state");
        json_t *description = json_pack("{s:s, s:s, s:s}", "database", database, "slot", member_text(each, "name"),
                                        "state", import_state_name(state));
        const char *stopped = slot_stop_reason(primary, member_text(each, "name"));
        buf_auto text = {.max = STATEMENT_MAX};

        buf_printf(&text, "The import of %s ", database);
        if (state != IMPORT_FOLLOWING) { /* S323 */
            buf_printf(&text, "%s", import_state_text(state));
        } else if (stopped != NULL) {
            json_add_text(description, "state", "slot_lost");
            buf_printf(&text, "cannot be finished, because %s", stopped);
        } else {
            add_lag(description, each, &text);
        }
        buf_printf(&text, ".");
        json_add_text(description, "text", buf_cstr(&text));
        json_array_append_new(descriptions, description);
    }
    return descriptions;
}
