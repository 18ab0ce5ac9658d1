#ifndef PGQUORUM_CLI_HAPROXY_H
#define PGQUORUM_CLI_HAPROXY_H

/* The configuration of an HAProxy on an application's host, which gives every driver one address. */

#include "cli/internal.h"

enum { HAPROXY_PRIMARY_PORT = 5000, HAPROXY_STANDBYS_PORT = 5001 };

/* Prints the whole file for today's members. Returns 0, or the exit status after an error message. */
int haproxy_print(const struct cli *cli, const struct cluster *c);

#endif
