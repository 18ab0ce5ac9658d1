#ifndef PGQUORUM_CLI_SETUP_INIT_H
#define PGQUORUM_CLI_SETUP_INIT_H

#include "cli/setup/private.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/config/default_mode.h"

/* The parts of `pgquorum init`. For a "description", see pgquorum/config/cluster_description.h. */

#define INIT_METHOD "scram-sha-256"
#define DEFAULT_SCOPE "main"
#define API_USER "admin"

/* ---- defaults.c ---- */

/* Checks --scope, --allow, --ttl and --synchronous-mode. */
int defaults_check_flags(struct setup *s);
/* For a repeated `init`: names the command that applies a changed flag, such as --allow or --ttl. */
int defaults_warn_of_new_flags(struct setup *s);
/* ADDRESS[/PREFIX], written in one way: with the prefix, and without the host's bits. */
bool network_parse(const char *text, char ret[NAME_LEN]);
int defaults_check_locale(struct setup *s);
const char *defaults_scope(const struct setup *s);
/* What a new and an adopted cluster have in common, with new secrets. NULL on failure. */
json_t *defaults_description(struct setup *s, const char *replicator);
/* PostgreSQL uses the API's certificate authority too, and the roles verify the servers against it. */
void defaults_add_tls(json_t *description);
/* The rules of pg_hba.conf that admit pgquorum's two roles, and nobody else. */
json_t *defaults_own_rules(const char *type, const char *replicator);
/* Appends a rule of pg_hba.conf for each --allow; `type` is host or hostssl. */
void defaults_add_allowed(const struct setup *s, const char *type, json_t *rules);
/* Everything for a cluster that initdb creates. NULL on failure. */
json_t *defaults_new_cluster(struct setup *s, uint64_t memory_mb);
/* A random password; NULL on failure. */
json_t *new_secret(void);
/* The section at a dotted path, created if it is missing. */
json_t *section_at(json_t *document, const char *path);

/* ---- existing.c: the server that is being adopted ---- */

#define ADOPTED_REPLICATOR "pgquorum_replicator"

struct existing {
    struct debian_cluster debian;
    pid_t pid;           /* 0: it does not run */
    char unit[NAME_LEN]; /* the systemd service that runs it, unless Debian's tools do; "" none */
    json_t *options;     /* the arguments with which its postmaster finds its files and settings */
    char config_file[SETUP_PATH_LEN], hba_file[SETUP_PATH_LEN], ident_file[SETUP_PATH_LEN];
    int port;
    bool ssl;
    char ssl_cert_file[SETUP_PATH_LEN];
};

/* Checks that s->data_dir is a data directory, and makes its owner the account. */
int existing_check_directory(struct setup *s, unsigned *ret_major);
/* Whether an agent or Patroni has managed it. */
bool existing_was_managed(const struct setup *s);
/* Reads s->data_dir, and sets the account and the programs in `s`. It changes nothing. The caller owns e->options. */
int existing_inspect(struct setup *s, struct existing *e);
/* Did ALTER SYSTEM set this parameter? */
bool existing_pins(const struct setup *s, const char *name);
/* Removes it from postgresql.auto.conf, while the server is stopped. */
int existing_unpin(struct setup *s, const char *name);
/* What can be learned without stopping the server. A role's or database's remote_apply shows only if the server admits
 * its own user without a password. */
struct server_replication existing_replication(const struct setup *s, const struct existing *e);
int existing_stop(struct setup *s, const struct existing *e);
/* With the server stopped: {"files", "system", "command_line"} by parameter name, "external" (configuration files
 * outside the data directory), "slots" and "database". NULL on failure. */
json_t *existing_facts(struct setup *s, const struct existing *e);
/* With the server stopped: creates the two roles of `authentication`, or renews the passwords of an earlier attempt. */
int existing_create_roles(struct setup *s, const struct existing *e, const json_t *authentication);
/* Keeps the server's former manager from starting it again. */
int existing_disable(struct setup *s, const struct existing *e);
/* After a failure, enables the server again, and starts it if it was running. */
void existing_restore(struct setup *s, const struct existing *e);
/* Removes the marker file of existing_stop, once the server is adopted or runs again. */
void existing_forget(const struct setup *s);

/* ---- init_checks.c ---- */

/* Whether --vip fits this host's address and is unused. */
int setup_check_vip(struct setup *s);
/* setup_choose_address, then setup_check_vip. */
int init_choose_address(struct setup *s);
/* The checks that take time or install a package, for after all others. */
int init_check_last(struct setup *s);
/* All checks for a new data directory of this major version (0: the newest). They change nothing. */
int init_check_host(struct setup *s, unsigned major);

/* ---- from_backup.c: `secret` is an object, which keeps what was read ---- */

/* Takes the place of the steps from setup_find_postgres to setup_write. */
int from_backup(struct setup *s, json_t *secret);
/* Fails if this host lacks a library that the restored configuration preloads. */
int from_backup_check_libraries(struct setup *s);
/* For --original-gone, once the cluster runs: its backups continue in the original's stanza. */
int from_backup_take_over(struct setup *s, json_t *secret);

/* ---- volume.c ---- */

/* The name of KEPT_CONFIG_FILE until the node's file is written. The agent would prefer it to bootstrap.dcs. */
#define FORMER_CONFIG_FILE KEPT_CONFIG_FILE ".former"

/* For --adopt with --original-gone. Takes the place of the steps from setup_find_postgres to setup_write. */
int volume_adopt(struct setup *s);

/* ---- not_back.c ---- */

/* In the Raft directory of a cluster that is made from another's data. It has the list of what is not back, and tells
 * `reset` that there are no configuration files from before an adoption. */
#define FROM_BACKUP_FILE "from-backup"

/* Prints that list, if there is one, and adds it to the result. */
void not_back_show(struct setup *s);
/* Whether this cluster was made from a backup without --original-gone. */
bool not_back_is_trial(struct setup *s);

/* ---- adopt.c ---- */

/* The suffix for copies of the original pg_hba.conf and pg_ident.conf; later copies add ".2" and so on. */
#define BACKUP_SUFFIX ".before-pgquorum"

/* Takes the place of the steps from setup_find_postgres to setup_write. */
int adopt(struct setup *s);

#endif
