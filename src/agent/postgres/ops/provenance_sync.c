#include "provenance_sync.h"

#include "agent/postgres/io/kept_file.h"
#include "agent/postgres/pg.h"
#include "pgquorum/base/err.h"

static int is_synced(struct pg *pg)
{
    const char *failure = kept_file_failure(pg, PG_FILE_PROVENANCE);

    if (failure != NULL)
        return errmsg_fail(-ERR_IO, pg->op.result.errmsg, "PostgreSQL may not accept writes: %s", failure);
    return !kept_file_pending(pg, PG_FILE_PROVENANCE);
}

void seq_provenance_synced(struct pg *pg, op_next after)
{
    kept_file_retry(pg, PG_FILE_PROVENANCE);
    if (kept_file_pending(pg, PG_FILE_PROVENANCE))
        op_until(pg, is_synced, 0, after);
    else
        after(pg, 0);
}
