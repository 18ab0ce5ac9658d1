/* Keeps commands from reaching the wrong cluster. Another cluster may answer at a member's address, for example after
 * `init` on a reinstalled host. So cli_call() sends no request to a member that is out of contact with its cluster
 * until the node there has shown that it does not belong to another one. */
#ifndef PGQUORUM_CLI_FOREIGN_H
#define PGQUORUM_CLI_FOREIGN_H

#include "cluster_ids.h"

/* Repeats one node's calls to /cluster and /state over plain HTTP if its certificate was refused, as another cluster's
 * would be. Returns true if the node belongs to another cluster; the unverified answers then replace the calls. */
bool foreign_identify(const struct cli *cli, struct http_call calls[2], unsigned timeout_ms);
/* A search has chosen this cluster. Forgets the verdicts of an earlier search. False: out of memory. */
bool foreign_begin(struct cli *cli, const struct cluster_ids *ours);
/* Judges the node at `base` by its answer, and warns once if it is of another cluster. */
void foreign_judge(const struct cli *cli, const char *base, const struct cluster_ids *theirs);
/* Asks briefly at the addresses of the unreachable members that have no verdict yet. */
void foreign_probe_members(const struct cli *cli, const struct api_cluster *cluster);
/* Asks again if `base` has no verdict yet. False, with the error in *call: the request must not be sent. */
bool foreign_allows(const struct cli *cli, const char *base, unsigned timeout_ms, struct http_call *call);
/* Whether another cluster answers at this member's address. */
bool foreign_at_member(const struct cli *cli, const struct api_member *member);
/* Whether the node at `base` belongs to another cluster. Returns false also if it does not answer, or serves our
 * database: a cluster that was bootstrapped again on that data has another identity, but `recover` beside it would make
 * a second primary. */
bool foreign_to(const struct cli *cli, const char *base, const struct cluster_ids *ours);

#endif
