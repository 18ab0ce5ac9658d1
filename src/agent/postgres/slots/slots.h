/* Carries out the changes to replication slots that the policy has planned. They run on two connections ("lanes"), so
 * that slow logical decoding does not delay the quick changes. */
#ifndef PGQUORUM_POSTGRES_SLOTS_H
#define PGQUORUM_POSTGRES_SLOTS_H

#include "agent/postgres/slots/slot_xmin.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/log.h"

enum { SLOTS_LANES = 2, SLOTS_LANE_CHANGES = 4 }; /* steps other than SLOT_ADVANCE, which must rest on recent facts */
struct slots_lane {
    struct pg *pg;
    struct sql *sql;
    char database[NAME_LEN]; /* the database of the connection; "" for the default */
    bool running;
    unsigned nr, at;
    struct slot_step steps[SERVER_SLOTS_MAX];
    struct slot_xmin xmin;
    const struct job *note; /* the task that is writing a slot's marker file */
    uint64_t done_ms;       /* when the lane last finished; steps planned from older facts are stale */
};
struct slots_failure { /* of a slot's newest step that failed */
    char name[NAME_LEN];
    uint64_t retry_ms;
    struct log_once said;
};
struct slots {
    struct slots_lane lanes[SLOTS_LANES]; /* quick ones, and logical decoding */
    struct slots_failure failures[SERVER_SLOTS_MAX];
    bool logical;       /* a logical slot is declared */
    bool no_feedback;   /* port_postgres.want_feedback */
    unsigned wanted_nr; /* declared ones */
    struct slot_want wanted[SERVER_SLOTS_MAX];
    char awaited[AWAITED_LEN]; /* synchronized_standby_slots */
    bool awaited_as_found;     /* an adopted primary keeps its own list, until the agent has planned one for it */
    struct slot_route route;
    uint64_t hurried_ms, woken_ms; /* when the sync worker was last woken: for a temporary copy; by a step */
    unsigned doubted_nr;           /* unverified copies; a promotion drops them even if they still have a marker file */
    char doubted[SERVER_SLOTS_MAX][NAME_LEN];
};
void slots_hurry(struct pg *pg); /* the slots of a status query are known */
void slots_want(void *ctx, const struct slot_want *slots, unsigned n);
void slots_change(void *ctx, const struct slot_step *steps, unsigned n);
void slots_close(struct pg *pg);

#endif
