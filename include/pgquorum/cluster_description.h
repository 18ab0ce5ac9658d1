#ifndef PGQUORUM_CLUSTER_DESCRIPTION_H
#define PGQUORUM_CLUSTER_DESCRIPTION_H

#include "pgquorum/config.h"

/* What all members of a cluster have in common, as JSON: `init` generates it, a member sends it to a joining host, and
 * src/cli/setup/ writes a node's files from it.
 *
 *   "config"  a configuration document without the values of a host (name, addresses, directories, tags). It holds the
 *             secrets. `join` adds raft.partner_addrs, and raft.voter if needed.
 *   "tls"     "ca_cert" and "ca_key" in PEM: the authority from which each host issues its certificate for PostgreSQL.
 *             Absent if the cluster has none.
 */

/* The names of the files in the directory of the configuration file. */
#define CLUSTER_CA_CERT "postgresql-ca.crt"
#define CLUSTER_CA_KEY "postgresql-ca.key"

/* From a member's configuration; a new reference, NULL when out of memory. For a witness it has neither `postgresql`
 * nor "tls", so a witness cannot describe the cluster to a database host. Blocking: it reads the authority's files. */
json_t *cluster_description(const struct config *config, bool for_witness);

#endif
