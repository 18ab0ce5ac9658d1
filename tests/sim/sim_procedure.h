/* Procedures: what an operator does with them, and the check that members take turns (S38). */
#ifndef PGQUORUM_TESTS_SIM_PROCEDURE_H
#define PGQUORUM_TESTS_SIM_PROCEDURE_H

#include "sim.h"

/* Through this node, whose agent runs. False: it was refused at once. */
bool sim_rolling_restart(struct sim_node *n, const char *arguments);
bool sim_site_switchover(struct sim_node *n, const char *site); /* false also if the API would refuse it */
bool sim_cancel_procedure(struct sim_node *n);
bool sim_schedule_restart(struct sim_node *n, uint64_t in_ms);

/* The agent has ordered this of its PostgreSQL. */
void sim_procedure_order(struct sim_node *n, const struct pg_order *order);

#endif
