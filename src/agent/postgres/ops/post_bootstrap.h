#ifndef PGQUORUM_POST_BOOTSTRAP_H
#define PGQUORUM_POST_BOOTSTRAP_H

#include "agent/postgres/ops/op.h"
#include "pgquorum/config.h"

void order_post_bootstrap(struct pg *pg);
/* Append statements, in one line, that make the role if it is missing, and give it attributes and its
 * password, hashed. conn may be NULL. */
void role_append(struct buf *out, PGconn *conn, const struct config_role *role, const char *attributes);

#endif
