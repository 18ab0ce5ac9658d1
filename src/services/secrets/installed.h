/* This member's part in `pgquorum certificate` (authority.h). The members verify each other, so a change has three
 * steps: trust the new roots, and try the new certificate; present it once all others have done that without an error;
 * drop the former roots once all others' servers present theirs. Going back is a change to an empty list. A member
 * that is down catches up by itself.
 *
 * The state, kept in the group MANAGED_INSTALLED:
 *   trusts, uses   the IDs for which it has taken the first two steps
 *   roots          each root is a key. Its value has the chains under it as keys, or is true if 0.4.0 has stored it
 *   binds          each role that requires channel binding is a key (member_login.h)
 *   expires        of its certificate, 0 if none is for it
 *   presents       whether its servers use that certificate
 *   has_remote     it is in a standby cluster, whose remote primary may have another name under the same root
 * managed_task.c adds:
 *   refuses        why a handshake fails with its certificate of the list that it trusts
 *   any_name       it trusts a root that is not limited to the installed names (installed_chain.h) */
#ifndef PGQUORUM_INSTALLED_H
#define PGQUORUM_INSTALLED_H

#include "binding_check.h"
#include "secret_store.h"

/* The next state, NULL if nothing was ever installed. *ret_pem is this member's certificate of the list that it then
 * trusts, NULL if it has none or cannot tell. Both are new references. `current`: this node has a majority and has read
 * the log. */
json_t *installed_plan(const struct secret_store *store, const struct binding_check *binding, bool current,
                       json_t **ret_pem);

/* Whether this member has yet to take one of the first two steps, for which `pgquorum certificate` waits. */
bool installed_is_behind(const struct agent *agent);

/* What member_status.rotation has under INSTALLED: the state without the roots, as "unbound" a kind of session that
 * does not require channel binding, and "loading" while PostgreSQL may still present the former certificate. NULL if
 * nothing was ever installed. */
json_t *installed_report(const struct agent *agent, bool loading);

#endif
