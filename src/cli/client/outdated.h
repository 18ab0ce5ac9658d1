/* Says which of the printed connection strings and files a change of the members makes outdated. They go on working
 * until the next failover, so nothing else would tell the owner in time. */
#ifndef PGQUORUM_CLI_OUTDATED_H
#define PGQUORUM_CLI_OUTDATED_H

#include "cli/internal.h"

/* What a reload does to open sessions depends on the file that HAProxy has been running with (haproxy.c). */
#define OUTDATED_HAPROXY                                                                                         \
    "With its new file, restart HAProxy. If its former file says \"A reload is safe\", reload it, which spares " \
    "short sessions."

/* `added` is a database host that clients must know from now on, and `removed` one that they must forget. Each is an
 * address or a member's name, or NULL. `c` is NULL if the cluster was not asked. */
void outdated_say(FILE *out, const struct cluster *c, const char *added, const char *removed);
/* The address of a member of `c`, or `name` itself if that is unknown. NULL for a witness, which no string names. */
const char *outdated_host(const struct cluster *c, const char *name);

#endif
