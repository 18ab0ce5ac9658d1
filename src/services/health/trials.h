/* Schedules the trials of pgquorum/agent/findings/trials.def, and publishes their outcomes.
 *
 * A trial is a login and a query that a member repeats regularly, so that a fault such as a wrong replication password
 * shows before a failover depends on it. Its targets are the servers or databases that it logs in to. A walk is one
 * round through all databases. */
#ifndef PGQUORUM_NODE_TRIALS_H
#define PGQUORUM_NODE_TRIALS_H

#include "os/sqlrun.h"
#include "pgquorum/agent/findings/trials.h"
#include "pgquorum/raft/state.h"

/* All that a lane's published outcome depends on, besides the targets' results and errors. */
struct trial_summary {
    bool applies;
    unsigned targets, passed, postponed, failures;
    const struct trial_target *failed, *untried; /* the ones to name; NULL none */
};

/* The state of one trial. Each lane runs one attempt at a time, so a member that hangs delays no trial of the local
 * server. */
struct trial_lane {
    struct trials *trials;
    struct trial_target *targets, *running; /* a list; NULL none */
    unsigned targets_nr;
    uint64_t ended_ms;            /* of its last attempt */
    bool changed;                 /* a target's result or error, since the outcome was published */
    struct trial_summary summary; /* as published */
    json_t *result;               /* those of its targets, merged */
};

struct trial_database {
    uint32_t oid;
    char name[NAME_LEN];
};

struct trials {
    uv_loop_t *loop;
    struct pg *pg;
    struct agent *agent;
    struct log *log;
    unsigned reloads;   /* of the agent's file; the node counts them */
    unsigned refreshes; /* that joining hosts have asked for */
    unsigned open_handles;
    uint64_t now_ms, due_ms;
    uint64_t epoch; /* these two: of the leader lock, as last seen */
    enum lock_phase lock_phase;
    uint64_t held_until_ms;           /* no change of settings repeats a trial before */
    struct trial_database *databases; /* as the last session saw them */
    unsigned databases_nr;
    unsigned databases_changes; /* how often that list has changed */
    struct trial_lane lanes[TRIALS];
};

/* Call at each turn of the loop. */
void trials_run(struct trials *t, uint64_t now_ms);
/* Whether every current target of the trial has been attempted. */
bool trial_attempted(const struct trials *t, enum trial trial);
/* Whether a database has lost its files, or keeps refusing sessions for another reason. */
bool trials_database_refused(const struct trials *t);
/* The name of a database whose logins keep failing with these words; NULL none. */
const char *trials_database_with_error(const struct trials *t, const char *words);
/* Returns what a joining host needs to serve the data, in the format of join_server_config.needs. `afresh` repeats the
 * local trials. */
json_t *trials_needs(struct trials *t, bool afresh);
void trials_close(struct trials *t);

#endif
