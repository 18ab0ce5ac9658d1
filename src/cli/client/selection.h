/* Some members of a cluster, in the order in which a subcommand works on them. */
#ifndef PGQUORUM_CLI_CLIENT_SELECTION_H
#define PGQUORUM_CLI_CLIENT_SELECTION_H

#include "pgquorum/api/cluster.h"
#include "pgquorum/base/limits.h"

#include <stddef.h>

/* It starts zeroed, and must not outlive the cluster. */
struct selection {
    const struct api_member *members[MEMBERS_MAX];
    size_t nr;
};

#define EACH_SELECTED(selection, member)                                                \
    for (const struct api_member *const *member##_at = (selection)->members, *(member); \
         member##_at < (selection)->members + (selection)->nr && ((member) = *member##_at, true); member##_at++)

/* No cluster of pgquorum has more than MEMBERS_MAX members, so these two ignore a further one. */
void selection_insert(struct selection *s, size_t at, const struct api_member *member);
void selection_add(struct selection *s, const struct api_member *member);
void selection_remove(struct selection *s, size_t at);

#endif
