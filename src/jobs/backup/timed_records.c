#include "timed_records.h"

#include "pgdata/wal/wal_format.h"

#include <string.h>

bool is_commit(const struct wal_record *r)
{
    unsigned kind = r->info & XACT_MASK;

    return r->rmgr == RM_XACT &&
           (kind == XACT_COMMIT || kind == XACT_PREPARE || kind == XACT_COMMIT_PREPARED || kind == XACT_ABORT_PREPARED);
}

bool is_restore_point(const struct wal_record *r)
{
    return r->rmgr == RM_XLOG && r->info == XLOG_RESTORE_POINT;
}

uint64_t record_us(const struct wal_record *r)
{
    uint64_t us;

    if (!is_commit(r) && !is_restore_point(r))
        return 0;
    memcpy(&us, wal_main_data(r) + (is_commit(r) && (r->info & XACT_MASK) == XACT_PREPARE ? PREPARED_AT : 0),
           sizeof(us));
    return us + POSTGRES_EPOCH_US;
}

bool is_promotion(const struct wal_record *r)
{
    return r->rmgr == RM_XLOG && r->info == XLOG_END_OF_RECOVERY;
}

uint64_t promotion_us(const struct wal_record *r)
{
    uint64_t us;

    memcpy(&us, wal_main_data(r), sizeof(us));
    return us + POSTGRES_EPOCH_US;
}
