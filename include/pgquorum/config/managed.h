/* Values that the agent manages, since it cannot write to its configuration file: rotated secrets, and the paths of
 * reissued certificates. config_load() puts them in place of the file's.
 *
 * MANAGED_FILE, in SECRETS_DIR, is a JSON object of groups. A group's "values" apply as long as the configuration
 * still has the "written" ones, so an operator's later edit wins. A value "./NAME" is a file in SECRETS_DIR. */
#ifndef PGQUORUM_MANAGED_H
#define PGQUORUM_MANAGED_H

#include "pgquorum/base/secrets.h"
#include "pgquorum/config/config.h"

#include <limits.h>

#define MANAGED_FILE "managed.json"
#define MANAGED_PEM "server.pem"             /* a reissued certificate with its key, so that one rename replaces both */
#define MANAGED_LASTING_PEM "postgresql.pem" /* the same, for PostgreSQL's lasting certificate */
#define MANAGED_INSTALLED "installed"        /* the group of `pgquorum certificate`, which lies over the others */
/* In SECRETS_DIR: every authority that a client needs today. The agent keeps it current, and never reads it. */
#define CLIENTS_CA_CERT "clients-ca.crt"
#define SUPERUSER_KEY(leaf) "postgresql.authentication.superuser." leaf
#define REPLICATION_KEY(leaf) "postgresql.authentication.replication." leaf

/* This key of the dynamic configuration is the ID of a secret (secrets.h) with a list of the operator's certificates:
 * "pem" (chain and key), "root", "names", "expires" in Unix time, and "shared" if it is for every member. A
 * shared one may also have the "name" by which clients reach them. */
#define INSTALLED "certificate"

/* Writes the path of CLIENTS_CA_CERT on this host, and returns `ret`. */
const char *managed_clients_file(const struct config *config, char ret[PATH_MAX]);
/* Reads MANAGED_FILE; this blocks. Returns an empty object if there is no file, or NULL with errno. */
json_t *managed_read(const char *state_dir);
/* The text at a dotted key of a configuration document, NULL none. */
const char *document_text(const json_t *document, const char *key);
/* Returns the group of this name, which is created if it is missing. */
json_t *managed_group(json_t *managed, const char *name);
/* Overrides `key`, and takes ownership of `value`; NULL hides the configuration file's value. `written` is
 * config->written. */
void managed_set(json_t *managed, const json_t *written, const char *key, json_t *value);
/* Replaces the group MANAGED_INSTALLED. */
void managed_install(json_t *managed, const json_t *written, json_t *state, json_t *values);
/* The state of that group as it is loaded (services/secrets/installed.h); borrowed, NULL none. */
static inline json_t *installed_state(const struct config *config)
{
    return json_object_get(json_object_get(config->managed, MANAGED_INSTALLED), "state");
}
/* A copy of config->document as it would be without that group. */
json_t *managed_without_installed(const struct config *config);

#endif
