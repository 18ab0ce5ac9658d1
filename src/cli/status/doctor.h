/* The support file of `pgquorum doctor --bundle`. */
#ifndef PGQUORUM_CLI_DOCTOR_H
#define PGQUORUM_CLI_DOCTOR_H

#include "cli/internal.h"

/* `report` prints the findings, and leaves the cluster that it has found in *ret. Returns the exit code. */
int doctor_bundle(struct cli *cli, const char *path, int (*report)(struct cli *cli, struct cluster *ret));

#endif
