/* Maintains facts.failure, which tells the operator why this member cannot start or rejoin. */
#ifndef PGQUORUM_FAILURE_H
#define PGQUORUM_FAILURE_H

struct pg;

enum failure_step { FAILURE_NONE, FAILURE_START, FAILURE_REPLAY, FAILURE_COMPARE, FAILURE_DATA };

/* Record why the postmaster exited during its start. */
void failure_of_start(struct pg *pg, const char *errmsg);
/* Record the error that ended a standby which had started. It stays until the standby streams. */
void failure_of_replay(struct pg *pg, const char *fatal);
/* Before facts are delivered: record the error of an operation that has just ended, and clear an
 * error that no longer applies. */
void failure_update(struct pg *pg);

#endif
