#ifndef PGQUORUM_POOLER_ACCESS_H
#define PGQUORUM_POOLER_ACCESS_H

/* Pure: the files with which the local PgBouncer admits the same clients as the primary, and keeps their sessions apart
 * (pgbouncer.manage_access).
 *
 * PgBouncer reads a role's password from pg_authid at each login. It does so as the agent's superuser: before 1.19 that
 * query runs in the client's database, so a lesser role would need a function in every database. */

#include "pgquorum/config/config.h"

#define ACCESS_USERS "pgbouncer-users.txt"
#define ACCESS_RULES "pgbouncer-hba.conf"
#define ACCESS_RESET "DISCARD ALL" /* runs on a server connection before another client gets it */

/* Texts by file name, for the directory of the include file. `dynamic` is the cluster's `postgresql` section, and
 * `hosts` the result of member_rules_hosts(). With `cut_off`, PgBouncer disconnects its clients. A new reference; NULL
 * when out of memory. *ret_inexact is the number of the first rule for which PgBouncer refuses more, 0 none. */
json_t *pooler_files(const struct config *config, const json_t *dynamic, const json_t *hosts, bool cut_off,
                     unsigned *ret_inexact);

#endif
