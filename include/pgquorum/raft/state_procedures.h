/* A procedure is a cluster-wide operation of several steps, such as a restore or a rotation of secrets. Its progress is
 * in the replicated state, so that it survives restarts and failovers. The state machine does not interpret the kinds,
 * so a new one needs no new format. See procedure.h, and docs/internals/raft-storage.md, "Procedures". */
#ifndef PGQUORUM_STATE_PROCEDURES_H
#define PGQUORUM_STATE_PROCEDURES_H

#include "pgquorum/base/limits.h"
#include <stdint.h>

enum { PROCEDURES_MAX = 16 };
enum { PROCEDURE_JSON_MAX = 20000 }; /* bytes of each of a record's JSON texts */

/* On disk: never renumber. */
enum procedure_state : uint32_t {
    PROCEDURE_RUNNING = 0,
    PROCEDURE_PARKED = 1, /* it waits for the operator; other kinds may run meanwhile */
    PROCEDURE_SUCCEEDED = 2,
    PROCEDURE_FAILED = 3,
    PROCEDURE_CANCELED = 4,
};

/* A record must hold no secret. That excludes messages of PostgreSQL or other programs, which may quote a local
 * file. */
struct state_procedure {
    uint64_t id; /* log index of its start */
    enum procedure_state state;
    char kind[NAME_LEN], author[NAME_LEN];
    char step[NAME_LEN];    /* named by the kind; "" at the start */
    char member[NAME_LEN];  /* whose turn it is; after a failure, where that happened; "" none */
    char request[NAME_LEN]; /* the operator's latest, such as "cancel"; "" none */
    uint64_t changed_us;    /* the proposer's wall clock */
    /* Owned JSON texts, or NULL: the arguments of the start, the state that the kind keeps, and the log lines. */
    char *arguments, *data, *log;
};

struct state_procedures {
    uint64_t version; /* log index of the newest change; 0: never written */
    unsigned nr;
    struct state_procedure list[PROCEDURES_MAX]; /* oldest first */
};

/* Returns the running procedure, or NULL. */
const struct state_procedure *state_running_procedure(const struct state_procedures *all);
void state_procedure_close(struct state_procedure *p);

#endif
