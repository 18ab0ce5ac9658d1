/* Judges the slot of `database import --follow` at the source (import.h).
 *
 * S324: whoever advances it, reads from it, or drops and creates it again, takes changes from the import. The commit
 * module marks each position that our worker confirms, and stops the worker at any other. It also notices a revert of
 * either side (module/guard_slot.h). */

#include "import.h"

#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgdata/conf/module_protocol.h"
#include "pgquorum/base/text.h"

#define TEXT_OF(number) #number
#define NUMBER(macro) TEXT_OF(macro)
#define MODULUS NUMBER(MODULE_SLOT_MODULUS)

/* The lag is rounded down, so that the mark does not show in it. */
const char slot_sql[] = "SELECT confirmed, lag, pg_size_pretty(lag), active FROM pg_replication_slots,"
                        " pg_wal_lsn_diff(confirmed_flush_lsn, '0/0') confirmed, LATERAL (SELECT " MODULUS " *"
                        "  div(pg_wal_lsn_diff(pg_current_wal_lsn(), confirmed_flush_lsn), " MODULUS ")) l (lag)"
                        " WHERE slot_name = $1 AND wal_status <> 'lost' AND database = current_database()"
                        " AND ($2 IN ('', confirmed::text) OR confirmed % " MODULUS " = " NUMBER(MODULE_SLOT_MARK) ")";

/* The module's replication origins `o`, each named after the import $1 and the role's setting that has its ID. */
#define ORIGIN_SETTINGS "unnest(ARRAY['" MODULE_SLOT_LIMIT "', '" MODULE_COMMIT_TIMES "']) setting"
#define LIMIT_ORIGIN "$1 || ' " MODULE_SLOT_LIMIT "'"
#define MODULE_SEES_REVERTS "current_setting('" MODULE_REVISION_PARAMETER "', true) <> ''"

static void create_origins(struct import *im, const char *lsn)
{
    struct db *db = &im->control;

    DB_EXECUTE(db,
               ("SELECT format('ALTER ROLE %I SET %s = %s', $1::text, setting,"
                " pg_replication_origin_create($1 || ' ' || setting)) FROM " ORIGIN_SETTINGS),
               im->follow.name);
    DB_RUN(db, "SELECT pg_replication_origin_advance($1 || ' ' || setting, $2) FROM " ORIGIN_SETTINGS, im->follow.name,
           lsn);
}

void slot_guard(struct import *im, const char *lsn)
{
    if (DB_ANY(&im->control, "SELECT WHERE " MODULE_GUARDS_SLOTS)) {
        DB_EXECUTE(&im->control,
                   ("SELECT format('ALTER ROLE %I SET " MODULE_SLOT_START " = %L', $1::text,"
                    " pg_wal_lsn_diff($2, '0/0'))"),
                   im->follow.name, lsn);
    }
    if (DB_ANY(&im->control, "SELECT WHERE " MODULE_SEES_REVERTS)) {
        create_origins(im, lsn);
    } else if (!db_failed(im->setup)) {
        setup_warn(im->setup,
                   "the primary runs without this release's commit module, so the import cannot notice a "
                   "revert to a snapshot. --finish will compare all tables, while the application is stopped");
    }
}

bool slot_shows_reverts(struct import *im)
{
    return DB_ANY(&im->control,
                  "SELECT FROM pg_replication_origin WHERE roname = " LIMIT_ORIGIN " AND " MODULE_SEES_REVERTS,
                  im->follow.name);
}

bool slot_forget(struct import *im)
{
    result_auto *dropped = DB_TRY(&im->control,
                                  ("SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin"
                                   " WHERE roname IN (SELECT $1 || ' ' || setting FROM " ORIGIN_SETTINGS ")"),
                                  im->follow.name);

    return result_ok(dropped);
}

const char *slot_stop_reason(PGconn *primary, const char *name)
{
    result_auto *limit = sql_try(
        primary,
        SQL_WORDS("SELECT remote_lsn - '0/0' FROM pg_replication_origin_status WHERE external_id = " LIMIT_ORIGIN,
                  name));

    switch (result_number(limit, 0, 0)) {
    case MODULE_SOURCE_REVERTED:
        return SOURCE_WAS_REVERTED;
    case MODULE_SLOT_MOVED:
        return "the source's slot is beyond the rows that are here. Either somebody has advanced it or created it "
               "again, or this cluster was reverted to a snapshot";
    default:
        return NULL;
    }
}

/* The settings by which the source gives up a slot. */
#define LIMITS                                                                                                 \
    "SELECT string_agg(format('%s = %s', name, current_setting(name)), ' and ') FROM pg_settings"              \
    " WHERE (name, setting) NOT IN (('max_slot_wal_keep_size', '-1'), ('idle_replication_slot_timeout', '0'))" \
    " AND name IN ('max_slot_wal_keep_size', 'idle_replication_slot_timeout')"

void slot_report_limits(struct import *im)
{
    result_auto *limits = DB_ROWS(&im->source.server, LIMITS);

    if (result_text(limits, 0, 0)[0] != '\0') {
        setup_warn(im->setup,
                   "the source has %s. Nobody reads the import's slot during the first copy, and beyond that limit "
                   "the import fails. Raise it there if the copy may take that much",
                   result_text(limits, 0, 0));
    }
}

static void report_loss(struct import *im)
{
    result_auto *slot = DB_ROWS(
        &im->source.server, "SELECT wal_status = 'lost', (" LIMITS ") FROM pg_replication_slots WHERE slot_name = $1",
        im->follow.name);
    const char *name = im->follow.name, *limits = result_text(slot, 0, 1);

    if (PQntuples(slot) == 0) {
        db_fail(im->setup,
                "the source has lost the slot %s. A failover there does that, and so does a tool that drops unknown "
                "slots; with Patroni, list it under ignore_slots",
                name);
    } else if (result_flag(slot, 0, 0)) {
        db_fail(im->setup, "the source has lost the slot %s, which has exceeded its limit. Raise %s there", name,
                limits[0] != '\0' ? limits : "max_slot_wal_keep_size");
    } else {
        db_fail(im->setup, "the slot %s lacks changes, because somebody has advanced it or created it again", name);
    }
}

void slot_check(struct import *im)
{
    bool is_sound = DB_ANY(&im->source.server, slot_sql, im->follow.name, im->follow.slot_start);
    const char *stopped = slot_stop_reason(im->control.conn, im->follow.name);

    if (db_failed(im->setup) || (is_sound && stopped == NULL))
        return;
    if (!is_sound)
        report_loss(im);
    else
        db_fail(im->setup, "%s", stopped);
    im->follow.is_void = true;
}
