/* Keeps a process in its commit's wait for the standbys. PostgreSQL ends that wait at a cancel request (SIGINT) and at
 * a termination (SIGTERM), and the commit becomes visible. So both are postponed while a commit may wait:
 *
 *   open --- pre-commit, or COMMIT PREPARED ---> held --- commit or abort ---> open, and both are delivered
 *                                                  `----- the server stops or crashes ---> exit, without a message
 *
 * Invariant: while held, QueryCancelPending is false, and ProcDiePending is false unless the whole server is ending. */
#ifndef PGQUORUM_HOLD_COMMIT_H
#define PGQUORUM_HOLD_COMMIT_H

#pragma GCC visibility push(hidden)
void hold_commit_init(void);
/* For each statement that has been parsed. */
void hold_commit_statement(void);
/* For each XactEvent. */
void hold_commit_event(unsigned event);
#pragma GCC visibility pop

#endif
