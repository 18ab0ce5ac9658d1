/* The records that kept_file.c renames into the data directory without fsync. For writeback_s after such a write, a
 * power cut leaves the new text, the text that was on the disk before, or an empty file.
 *
 * The agent syncs its marker files, and writes postgresql.conf again before each start, so neither is modelled here.
 * fake_fs.h does the same for the Raft directory, and sim_pg.c for WAL. */
#ifndef PGQUORUM_TESTS_SIM_UNSYNCED_H
#define PGQUORUM_TESTS_SIM_UNSYNCED_H

#include "pgquorum/agent/postgres.h"

#include <stdint.h>
#include <sys/param.h>

struct sim_pg;

struct sim_unsynced {
    uint64_t until_ms; /* when the kernel will have written the file */
    char on_disk[MAX((int)PROVENANCE_LEN, (int)START_RECORD_LEN)];
};

void sim_unsynced_write(struct sim_pg *pg, enum pg_file which, const char *text);
void sim_unsynced_power_off(struct sim_pg *pg);

#endif
