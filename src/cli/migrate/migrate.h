/* `pgquorum migrate` prepares one host of a running Patroni cluster for pgquorum. It writes a configuration file, and
 * checks that the agent could take the server over. It only reads from Patroni and PostgreSQL. */
#ifndef PGQUORUM_CLI_MIGRATE_H
#define PGQUORUM_CLI_MIGRATE_H

#include "cli/config/validate.h"
#include "pgquorum/config/dynconf.h"

/* pgquorum migrate. It only reads from Patroni and PostgreSQL. */

/* The state of one run of the command. */
struct migration {
    struct cli *cli; /* cli->config is Patroni's file */
    struct findings findings;
    const char *output;
    char password_file[CLI_TEXT_LEN];
    int raft_port;
    uid_t owner; /* of the data directory: the user that will run pgquorum */
    gid_t group;
    /* from Patroni */
    struct api_cluster cluster;             /* its /cluster */
    const struct api_member *self, *leader; /* members of it */
    struct dynconf dynconf;                 /* its /config, without `pause` */
};

/* ---- migrate_patroni.c ---- */

/* Fills the part that comes from Patroni. False after an error that rules out writing a file. */
bool migrate_read_patroni(struct migration *m);
/* Whether the members and the saved dynamic configuration are fit for the change. */
void migrate_check_patroni(struct migration *m, const struct config *config);

/* ---- migrate_keys.c ---- */

/* False after an error for each of Patroni's keys that would lose its effect. */
bool migrate_check_keys(struct migration *m);

/* ---- migrate_file.c ---- */

/* Writes the configuration file, and on the leader a new Raft password. `passfile` may be "". False after an error. */
bool migrate_write(struct migration *m, const char *passfile);

/* ---- migrate_postgres.c ---- */

/* The password file that the local standby's WAL receiver uses; "" if there is none or it is unknown. */
void migrate_passfile(const struct config *config, char ret[CLI_TEXT_LEN]);
/* Before anything is written: false after an error if the owner has yet to choose a mode. */
bool migrate_check_mode(struct migration *m);
/* Tries the agent's logins, and reports what the agent would change in the local server. */
void migrate_check_postgres(struct migration *m, const struct config *config);

#endif
