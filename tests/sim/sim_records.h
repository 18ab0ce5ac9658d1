/* The records that kept_file.c writes into the data directory. A write takes up to record_ms, and until it ends the
 * file has its former text. The write is lost if the agent ends or the power fails before that.
 *
 * fake_fs.h models the Raft directory, and sim_pg.c the WAL. */
#ifndef PGQUORUM_TESTS_SIM_RECORDS_H
#define PGQUORUM_TESTS_SIM_RECORDS_H

#include "pgquorum/agent/postgres.h"

#include <stdbool.h>
#include <stdint.h>
#include <sys/param.h>

struct sim_pg;

struct sim_record_write {
    bool pending;
    uint64_t ends_ms;
    char text[MAX((int)PROVENANCE_LEN, (int)START_RECORD_LEN)];
};

void sim_records_want(struct sim_pg *pg, enum pg_file which, const char *text);
/* Ends the writes that are due, and returns whether there was one. */
bool sim_records_step(struct sim_pg *pg);
uint64_t sim_records_due_ms(const struct sim_pg *pg);
void sim_records_abandon(struct sim_pg *pg);
/* S210. Call it when a primary opens, and when the agent changes what an open primary's commits wait for. */
void sim_records_check(const struct sim_pg *pg);

#endif
