/* The operator's commands for procedures. Random plans draw them from the table in sim_command.c, in any order. */
#ifndef PGQUORUM_TESTS_SIM_COMMAND_H
#define PGQUORUM_TESTS_SIM_COMMAND_H

#include "sim.h"

/* A command is the number of its row. */
unsigned sim_commands_nr(void);
const char *sim_command_name(unsigned command);
unsigned sim_command_weight(unsigned command);

/* As the API does it, through this node, whose agent runs. False: it was refused at once. */
bool sim_command_give(struct sim_node *n, unsigned command);
/* Gives one of the commands that bring a procedure to its end, if one waits. True: nothing is left to do. */
bool sim_commands_conclude(struct sim *s);
/* The newest state that any node has applied. */
void sim_commands_applied(struct sim *s, const struct state *state);

#endif
