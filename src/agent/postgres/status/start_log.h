/* Captures what PostgreSQL logs while it starts, so that the agent can report why a start has failed. */
#ifndef PGQUORUM_START_LOG_H
#define PGQUORUM_START_LOG_H

#include "agent/postgres/ops/op.h"

/* Before a start: note where the logging collector's file ends. */
void seq_start_log(struct pg *pg, op_next after);
/* Begin the capture. Returns the descriptor for the postmaster's stdout and stderr, which the caller
 * closes, or -1 if the postmaster has to inherit the agent's stderr. */
int start_log_open(struct pg *pg);
/* The postmaster has exited. If it was still starting: return true, put the cause into
 * facts.failure, and call `done` within a second unless start_log_close() comes first. */
bool start_log_collect(struct pg *pg, void (*done)(struct pg *pg));
/* Call regularly: captures the log of a server that a former agent has started. */
void start_log_check(struct pg *pg);
/* After a change of facts.run: note whether the start is over. */
void start_log_run_changed(struct pg *pg);
/* End the capture, if there is one. */
void start_log_close(struct pg *pg);

#endif
