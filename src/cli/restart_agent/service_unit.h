/* Would systemd start an agent again at once after a kill, and leave PostgreSQL alone? */
#ifndef PGQUORUM_CLI_SERVICE_UNIT_H
#define PGQUORUM_CLI_SERVICE_UNIT_H

#include "agent_process.h"

/* 0, or the exit code with the reason printed. Sets agent->program to the program that the unit would start. */
int service_unit_check(const struct cli *cli, struct agent_process *agent);

/* The judgement on the output of `systemctl show`: NULL, or what is wrong with the unit. */
const char *service_unit_objection(const char *properties, pid_t agent);

#endif
