/* Restarts members one at a time, and stops at the first one that does not come back. */
#ifndef PGQUORUM_RESTART_SEQUENCE_H
#define PGQUORUM_RESTART_SEQUENCE_H

#include "cli/internal.h"

enum { RESTART_MS = 3600 * 1000 };

/* POST and DELETE /restart at one member. Both print a failure, and then return false. `wanted`: the good status. */
bool restart_request(const struct cli *cli, const struct api_member *member, const char *body, int wanted,
                     enum text_code *ret_code);
bool restart_flush(const struct cli *cli, const struct api_member *member);

/* Both return the exit code. */

/* Sends the request `body` to the standbys, then to the leader. */
int restart_in_turn(const struct cli *cli, const struct selection *members, const char *body);
/* The same with a switchover in place of the leader's restart. `version` is that of --pg-version, or "". */
int restart_rolling(const struct cli *cli, const struct cluster *cluster, const struct selection *members,
                    const char *version);

#endif
