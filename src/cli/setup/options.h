#ifndef PGQUORUM_CLI_SETUP_OPTIONS_H
#define PGQUORUM_CLI_SETUP_OPTIONS_H

#include "cli/output.h"

/* The options that setup_open() reads, for the tables of `init` and `join` in verbs.c. */

/* clang-format off */
#define PGBOUNCER_PORT_OPTION {0, "pgbouncer-port", "PORT", "PgBouncer's port; default 6432"}
#define SETUP_OPTIONS                                                                                                  \
    {0, "name", "NAME", "This member's name; default: the host name"},                                                 \
    {0, "site", "NAME", "Where this host stands, such as a data centre; default: none"},                               \
    {0, "address", "ADDRESS", "The IP address or DNS name at which the other hosts reach this one"},                   \
    {0, "port", "PORT", "PostgreSQL's port; default 5432"},                                                            \
    {0, "raft-port", "PORT", "The Raft port; default 7008"},                                                           \
    {0, "api-port", "PORT", "The REST API's port; default 8008"},                                                      \
    PGBOUNCER_PORT_OPTION,                                                                                             \
    {0, "memory", "SIZE", "The memory for PostgreSQL, such as 8GB; default: what is available"},                       \
    {0, "bin-dir", "DIRECTORY", "PostgreSQL's programs; default: search the usual places"},                            \
    {0, "data-dir", "DIRECTORY", "The new data directory; default ~postgres/MAJOR/pgquorum"},                          \
    {0, "raft-data-dir", "DIRECTORY", "The Raft directory; default /var/lib/pgquorum/SCOPE-NAME"},                     \
    {0, "stop-existing", NULL, "Stop the PostgreSQL server that is in the way, without asking; its data is kept"},     \
    {0, "no-start", NULL, "Write the files and print the command that starts the agent"},                              \
    {0, "timeout", "SECONDS", "Stop waiting after this long without progress; default 120"},                           \
    RESULT_OPTION
/* clang-format on */

#endif
