/* pg_rewind reads a former primary's WAL back to the last checkpoint before the fork. The checkpoints
 * that the agent causes after the fork, at shutdown and at the end of crash recovery, would remove
 * that WAL. Replication slots do not prevent it, because they have advanced to the fork. */

#include "keep_wal.h"

#include "agent/postgres/configured.h"
#include "agent/postgres/io/files.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/process.h"

#include <signal.h>
#include <stdio.h>
#include <string.h>

/* The postmaster ignores a reload once it shuts down, so it gets a moment to pass the signal on. */
enum { WRITE_MS = 40, RELOAD_MS = 10 };

const char *keep_wal_setting(const struct pg *pg)
{
    return pg->major >= 13 ? "wal_keep_size=" KEEP_ALL_WAL : "wal_keep_segments=" KEEP_ALL_WAL;
}

static void waited(struct pg *pg, int err)
{
    op_return(pg, err);
}

static void written(struct pg *pg, struct job *job)
{
    if (job->err != 0 || pg->op.next != waited)
        return;
    process_signal(pg, SIGHUP);
    pg->op.next = NULL;
    op_wait(pg, RELOAD_MS, waited);
}

void seq_keep_wal(struct pg *pg, op_next after)
{
    /* The next start rewrites a generated file. In the operator's own file the line would stay. */
    bool generated = !pg->facts.adopted || pg->facts.reloads > 0;
    struct files *files = generated && !pg->facts.recovery ? files_new() : NULL;
    char option[PG_PATH_LEN + 32], line[128];

    if (files == NULL) {
        after(pg, 0);
        return;
    }
    settings_config_option(pg, option);
    snprintf(line, sizeof(line), "%s # for pg_rewind, until the next start\n", keep_wal_setting(pg));
    files_add(files, FILE_APPEND, option + strcspn(option, "=") + 1, NULL, line, 0600, false);
    job_submit(pg, &files->job, written);
    op_enter(pg, NULL, after);
    op_wait(pg, WRITE_MS, waited);
}
