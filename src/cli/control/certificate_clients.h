/* What a change of the installed certificates asks of clients that verify the server. */
#ifndef PGQUORUM_CLI_CERTIFICATE_CLIENTS_H
#define PGQUORUM_CLI_CERTIFICATE_CLIENTS_H

#include "cli/internal.h"

/* If the change from the list `former` to `list` can lock such clients out, this says how to prepare them, writes a
 * file with the authorities of both lists, and asks at a terminal. NULL is the empty list. Returns 0 to go on, or the
 * exit code. */
int certificate_prepare_clients(const struct cli *cli, const struct cluster *c, const json_t *former,
                                const json_t *list);

#endif
