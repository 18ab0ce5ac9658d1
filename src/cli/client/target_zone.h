/* A restore's target without a zone is read in this host's zone. But the operator may have taken it from a query or
 * from PostgreSQL's log, and a target that is wrong by hours discards good commits. So it is shown in the database's
 * zones too, where they differ. */
#ifndef PGQUORUM_CLI_TARGET_ZONE_H
#define PGQUORUM_CLI_TARGET_ZONE_H

#include "cli/internal.h"

/* Asks a running member, or else this host's configuration files. */
void target_show_in_cluster_zones(const struct cli *cli, const struct cluster *c, const struct when *target, FILE *out);
/* Asks the configuration files in this directory. */
void target_show_in_file_zones(const char *directory, const struct when *target, FILE *out);

#endif
