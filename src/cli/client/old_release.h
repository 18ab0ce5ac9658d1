/* Refuses to work with the agent of a release that is too old (release.h). Such an agent ignores what it does not know
 * in a request, and answers an unknown path with its status, so a subcommand could report a success that is none. */
#ifndef PGQUORUM_CLI_OLD_RELEASE_H
#define PGQUORUM_CLI_OLD_RELEASE_H

#include "cli/internal.h"

/* These return true, with the refusal in errmsg, if the agent is too old. An unknown release is not. */
bool release_refused(const char *member, const char *version, char errmsg[ERRMSG_LEN]);
/* By the agent's answer to /patroni, which need not be present. */
bool status_release_refused(const struct api_status *status, char errmsg[ERRMSG_LEN]);
/* By the member's record in an answer to /state. */
bool recorded_release_refused(const json_t *state, const char *member, char errmsg[ERRMSG_LEN]);
bool recorded_release_is_upgraded(const json_t *state, const char *member);
/* By the answer to /patroni of the agent at c->base, and the records of the members that it reaches. */
bool cluster_release_refused(const struct cluster *c, const struct api_status *status, char errmsg[ERRMSG_LEN]);

/* Whether a member's record is too old, and this subcommand is not one that an upgrade needs. */
bool release_check_is_due(const struct cli *cli, const struct cluster *c);

#endif
