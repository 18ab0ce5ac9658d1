#ifndef PGQUORUM_CLI_CONTAINER_H
#define PGQUORUM_CLI_CONTAINER_H

#include "cli/setup/init.h"
#include "pgquorum/base/address.h"
#include "pgquorum/join/join_protocol.h"

/* pgquorum container: a member whose configuration comes from environment variables. Functions that return int return 0
 * or the exit code, with the error printed. */

#define CONTAINER_VOLUME "/var/lib/pgquorum"
#define CONTAINER_FILE "config/pgquorum.yml" /* in the volume */
/* In the dynamic configuration: the IDs of removed members that the operator has listed again. */
#define RETURNING_KEY "returning_members"

struct container {
    struct setup setup;
    const char *scope;
    uint8_t key[32];   /* from PGQUORUM_SECRET */
    json_t *variables; /* those that are set, with the contents of NAME_FILE under NAME */
    json_t *members;   /* the host of each name, in the order of the list */
};

/* ---- variables.c ---- */

/* NULL if it is unset or empty. */
const char *container_environ(const struct cli *cli, const char *name);
/* Returns the variable PGQUORUM_<tail>, else PATRONI_<tail>, else `fallback`. These variables also override the
 * configuration file. */
const char *container_setting(const struct cli *cli, const char *tail, const char *fallback);
const char *container_volume(const struct cli *cli);
/* The configuration file, if this command runs in a member's container, or on a host whose only member is a
 * `pgquorum container`; else NULL. */
const char *container_file(const struct cli *cli);
/* Reads the variables, and checks the member list and the secret. Call container_close whatever it returns. */
int container_open(struct container *c, struct cli *cli);
void container_close(struct container *c);
const char *container_variable(const struct container *c, const char *name, const char *fallback);
json_t *container_words(const struct container *c, const char *name, const char *separators);
/* A password or the certificate authority, the same on every member. NULL on failure. */
json_t *container_password(const struct container *c, const char *purpose);
json_t *container_authority(const struct container *c);

/* ---- configure.c ---- */

/* Writes the configuration file, c->setup.file, and sets the variables that the agent's programs need. */
int container_configure(struct container *c);

/* ---- mounts.c ---- */

/* Refuses a new member that would ignore PGDATA, a volume of the `postgres` image, or a mounted database. */
int container_check_mounts(struct setup *s);

/* ---- secret.c ---- */

/* Refuses a secret that is neither that of the volume's database nor the one that `new-secret` has named. */
int container_check_secret(struct container *c);
/* pgquorum container new-secret */
int container_new_secret(struct container *c);
/* After `new-secret`: lets the agent log in without a password, and starts the process that ends this once the roles
 * have their new passwords. Otherwise it does nothing. Call it in the agent's parent, after container_configure(). */
int container_apply_new_secret(struct container *c);

/* ---- hold.c ---- */

/* For commands that need the agent stopped. In a container it stops an agent that has no majority, and keeps it from
 * starting again until this process ends. Elsewhere it does nothing. */
int container_hold(const struct cli *cli);
/* Does a command hold the agent? With `wait` it returns once none does. */
bool container_held(const struct cli *cli, bool wait);

/* ---- scale.c ---- */

int container_scale(struct container *c);
/* On a removed member. True if its agent may start: the Raft directory is new, or was reseeded now because the operator
 * has listed this member again. */
bool container_may_return(struct cli *cli);

#endif
