#ifndef PGQUORUM_KNOWN_MEMBERS_H
#define PGQUORUM_KNOWN_MEMBERS_H

#include "pgquorum/base/limits.h"
#include "pgquorum/raft/state.h"

/* A node that loses its Raft directory has forgotten its cluster, and a file that names nobody else lets it found one of its
 * own, with a second primary, while the others cannot be reached. So the data directory remembers who else has a vote. */

/* What the file shall hold; owned by the caller. NULL: out of memory. */
char *known_members_text(const struct state *s, const char *scope, const char *namespace_);
/* Blocking. The addresses of those in the file but `name`. 0: there is none, or it is damaged, or of another cluster, or
 * nobody else is in it. */
unsigned known_members_read(const char *path, const char *scope, const char *namespace_, const char *name,
                            char ret[VOTERS_MAX][ADDR_LEN]);
/* Blocking. Whether the file lists this member at this Raft address. In a copy for another cluster it does not. */
bool known_members_lists(const char *path, const char *scope, const char *namespace_, const char *name,
                         const char *address);

#endif
