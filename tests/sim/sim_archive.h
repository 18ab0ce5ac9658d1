/* The WAL archive, which exists if the setup has archive_ms. A primary archives its complete segments one by one, so
 * the archive can be behind the standbys or ahead of them. A standby asks it whenever replay runs out of WAL and no
 * receiver runs, also before a promotion. It takes a segment from the newest timeline that has it, and so follows a
 * lost primary past the fork while the new primary's first segment is missing. (xlogrecovery.c XLogFileReadAnyTLI)
 *
 * A WAL switch makes the WAL so far ready for the archive, and writes no padding. */
#ifndef PGQUORUM_TESTS_SIM_ARCHIVE_H
#define PGQUORUM_TESTS_SIM_ARCHIVE_H

#include "sim_pg_wal.h"

#include <stdbool.h>
#include <stdint.h>

struct sim_pg;

/* One node's use of the archive. The content is in sim_branch.archived_lsn. */
struct sim_archive {
    struct sim_pos switched; /* the end of its WAL at the last switch */
    uint64_t archive_due_ms; /* when archive_command ends; 0: none runs */
    uint64_t restore_due_ms; /* likewise restore_command */
    bool skip_segments;      /* archive_wants */
};

bool sim_archive_exists(const struct sim_pg *pg);
/* The archiver of a primary, or the agent that archives a stopped primary's last WAL. */
void sim_archive_step(struct sim_pg *pg);
/* Completes the first segment of a new primary's timeline. */
void sim_archive_switch(struct sim_pg *pg);
/* A standby has run out of WAL. True: restore_command still runs, or has brought more. */
bool sim_archive_restores(struct sim_pg *pg);
/* The archive's part of the status query. */
void sim_archive_fill(struct sim_pg *pg);
/* S134, at the end of a promotion's replay. */
void sim_archive_check_promotion(const struct sim_pg *pg);

#endif
