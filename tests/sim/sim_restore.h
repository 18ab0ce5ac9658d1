#ifndef PGQUORUM_TESTS_SIM_RESTORE_H
#define PGQUORUM_TESTS_SIM_RESTORE_H

#include "sim_upgrade.h"

/* A restore: its jobs over an archive that has all WAL, the operator's requests, and the invariants S44 to S46. */

struct sim;
struct state;
struct state_procedure;

struct sim_job {            /* of one node; it ends with the agent */
    uint64_t life, version; /* of the agent that began it, and of the request */
    uint64_t due_ms;        /* 0: none runs */
    uint64_t writes_ms;     /* a copy makes its first change then; 0: it has, or makes none */
    bool canceled, fails;
    bool counts;       /* the argument of a plan */
    uint32_t timeline; /* that a promotion is to take */
    char kind[NAME_LEN];
    struct sim_data *data; /* that it works on */
    /* of an upgrade's job */
    bool keep, doomed;
    uint64_t stop_lsn;
    struct sim_pos delivered;
    struct sim_data beside; /* the directory beside the data directory */
};

enum { SIM_SWITCHES = 64 };
struct sim_switch {
    uint64_t epoch; /* the last one before it */
    bool back;      /* an undo, rollback or redo; or else to ... */
    struct sim_pos target;
};

struct sim_restore {
    struct sim_pos target;
    bool forced;         /* the operator has accepted the loss of the worker's data */
    const char *failing; /* the next job of this kind fails; NULL none */
    bool fails_early;    /* a copy that fails has changed nothing */
    uint64_t slow_ms;    /* a promotion's job takes so much longer */
    uint32_t foreign;    /* the highest timeline ID in the archive that the cluster has not made */
    /* the newest state that any node has applied */
    struct state_transition transition;
    const struct sim_node *overwritten; /* by a restore, and there has been neither a switch nor a primary since */
    uint32_t floor;
    uint64_t epoch;                      /* the last one before the switch or undo */
    struct sim_switch due[SIM_SWITCHES]; /* no primary has opened since these; the oldest is first */
    unsigned due_nr;
    /* What was acknowledged, and synchronously, when the restored data first opened. An undo brings it back. For an
     * upgrade: what was acknowledged on the other version. */
    struct sim_pos former, former_sync;
    uint64_t former_epoch; /* the last one on that data */
};

/* Through this node, whose agent runs. False: refused at once. */
bool sim_restore_start(struct sim_node *n, const char *worker, const char *place);
bool sim_procedure_propose(struct sim_node *n, const struct state_procedure *record);
bool sim_procedure_steer(struct sim_node *n, const char *kind, const char *request);
/* The node that has applied most, if it has a majority. */
struct sim_node *sim_informed(struct sim *s);
/* Its agent, its PostgreSQL or its host fails for a while; now and then all hosts do. */
void sim_lose(struct sim_node *n);

bool sim_job_fail(struct sim_node *n); /* false: none runs */
void sim_job_step(struct sim_node *n); /* after its agent has run */
void sim_restore_applied(struct sim *s, const struct state *state);
void sim_restore_order(struct sim_node *n, const struct pg_order *order);
void sim_restore_opened(struct sim_node *n);
/* It is an unfenced primary whose data a switch or undo has discarded, and a primary has opened on the other data. */
bool sim_restore_discarded(const struct sim_node *n);

#endif
