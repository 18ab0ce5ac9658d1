/* Judges the slot of `database import --follow` at the source (import.h).
 *
 * S324: whoever advances it, reads from it, or drops and creates it again, takes changes from the import. The commit
 * module marks each position that our worker confirms, and stops the worker at any other (module/guard_slot.h). */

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

void slot_guard(struct import *im, const char *lsn)
{
    if (DB_ANY(&im->control, "SELECT WHERE " MODULE_GUARDS_SLOTS)) {
        DB_EXECUTE(&im->control,
                   ("SELECT format('ALTER ROLE %I SET " MODULE_SLOT_START " = %L', $1::text,"
                    " pg_wal_lsn_diff($2, '0/0'))"),
                   im->follow.name, lsn);
    } else if (!db_failed(im->setup)) {
        setup_warn(im->setup, "the primary runs without this release's commit module, so the import cannot notice it "
                              "if somebody moves its slot, or reverts the source. Rows would then be wrong");
    }
}

uint64_t slot_position(struct import *im)
{
    result_auto *slot = DB_ROWS(&im->source.server, slot_sql, im->follow.name, im->follow.slot_start);

    if (PQntuples(slot) == 0 && !db_failed(im->setup)) {
        db_fail(im->setup,
                "the source has lost the slot %s, or somebody has advanced it or created it again. So it no "
                "longer has all changes that the import needs",
                im->follow.name);
        im->follow.is_void = true;
    }
    return result_number(slot, 0, 0);
}

void slot_check(struct import *im)
{
    (void)slot_position(im);
}
