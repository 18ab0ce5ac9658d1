/* Only this release and the previous one may share a cluster. Every refusal of an older program asks here. Pure. */
#ifndef PGQUORUM_RELEASE_H
#define PGQUORUM_RELEASE_H

#include <stdbool.h>

#define PREVIOUS_RELEASE "0.9.0"
enum { PREVIOUS_COMMAND_FORMAT = 5 }; /* no older release knows it, so it tells them apart in a handshake */

/* Ends each refusal. */
#define RELEASE_WAYS_UP                                                                                                \
    "Either upgrade every member to " PREVIOUS_RELEASE " first, one by one; or run `pgquorum pause`, stop the agents " \
    "on all hosts, upgrade and start them, and run `pgquorum resume` (docs/upgrade/updates.md#from-an-older-release)"

/* False for "", the version of a member that has been admitted and has not yet reported one. */
bool release_is_too_old(const char *version);
/* Whether it is newer than the previous release. False for "". */
bool release_is_upgraded(const char *version);

#endif
