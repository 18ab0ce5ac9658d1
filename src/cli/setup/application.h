/* Names, passwords and connection strings of an application's roles, shared by `database` and `init`. */
#ifndef PGQUORUM_CLI_SETUP_APPLICATION_H
#define PGQUORUM_CLI_SETUP_APPLICATION_H

#include "cli/setup/db.h"
#include "cli/setup/private.h"

#define STANDBY_CLUSTER_READ_ONLY "a standby cluster is read-only; run this on the cluster that it follows"

enum { PASSWORD_LEN_MAX = 1000 };

/* Refuses a reserved name for a database or role. `what` names the argument; `name` may be NULL. */
int application_check_unreserved(struct setup *s, const char *what, const char *name);
/* Prints the connection strings of the owner, or of a user who only `reads`. */
void application_show_role(struct setup *s, const char *name, const char *role, bool reads);

const char *password_path(const struct setup *s, const char *role, char ret[PATH_MAX]);
/* Lets the role log in with this password. The server sees only its verifier. */
void password_set(struct db *db, const char *role, const char *password);
/* The same, and writes the role's file; NULL stands for a random password. Call it inside a transaction. An interrupted
 * run then leaves no role with an unknown password, and a concurrent run fails before it replaces the file. */
void password_renew(struct db *db, const char *role, const char *password);
/* password_renew with a random password, for a role that had none. A file that exists is not used, because it may be
 * that of a role which was dropped after its password had leaked. It may also be a script's, so a copy is kept. */
void password_replace_unasked(struct db *db, const char *role);
/* Prints where the password is, and sets that field of the result if this host has it. */
void password_show(struct setup *s, const char *role, const char *field);

#endif
