/* This member's part in `pgquorum certificate` (authority.h). The members verify each other, so a change has three
 * steps: trust the new roots; present the new certificate once all others trust them; drop the former roots once all
 * others have done that. Going back is a change to an empty list. A member that is down catches up by itself.
 *
 * The state, kept in the group MANAGED_INSTALLED: "trusts" and "uses", the IDs for which it has taken the first two
 * steps; "roots", with each as a key; "expires" of its certificate, 0 if none is for it; "presents". The status has it
 * without the roots, under INSTALLED in member_status.rotation. */
#ifndef PGQUORUM_INSTALLED_H
#define PGQUORUM_INSTALLED_H

#include "secret_store.h"

/* The next state, NULL if nothing was ever installed. *ret_pem is what it presents, NULL if the file stays. Both are
 * new references. `current`: this node has a majority and has read the log. */
json_t *installed_plan(const struct secret_store *store, bool current, json_t **ret_pem);

#endif
