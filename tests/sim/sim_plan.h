#ifndef PGQUORUM_TESTS_SIM_PLAN_H
#define PGQUORUM_TESTS_SIM_PLAN_H

#include "sim_fault.h"

/* A whole run on paper: its setup and every fault, made before anything happens. Printed, it is a scenario
 * file:
 *
 *   # words
 *   set nodes 3
 *   at 12.000 kill-agent primary for 2.000
 *   at 16.400 when sealed+0.020 cut n2 raft-leader for 3.000
 *   expect-pass                    (or: expect-fail S1)
 */

struct sim_plan {
    struct sim_setup setup;
    struct sim_item *items; /* sorted by time */
    size_t items_nr, items_room;
    char expect[16]; /* property that fails, "" none */
};

/* From a seed alone. Close it. */
void sim_plan_draw(struct sim_plan *plan, uint64_t seed);
bool sim_plan_has_procedures(uint64_t seed);
void sim_plan_copy(struct sim_plan *to, const struct sim_plan *from);
void sim_plan_close(struct sim_plan *plan);
void sim_plan_add(struct sim_plan *plan, const struct sim_item *item);
void sim_plan_print(const struct sim_plan *plan, FILE *out);
void sim_item_print(const struct sim_item *item, FILE *out);
/* False: words say what is wrong with which line; nothing is to be closed then. */
bool sim_plan_read(struct sim_plan *plan, FILE *in, char *words, size_t len);

#endif
