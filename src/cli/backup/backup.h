/* What the subcommands for backups share. */
#ifndef PGQUORUM_CLI_BACKUP_H
#define PGQUORUM_CLI_BACKUP_H

#include "cli/internal.h"
#include "pgquorum/config/backup.h"

#include <string.h>

/* The options that say how to open a repository. */
/* clang-format off */
#define REPOSITORY_OPTIONS \
    {0, "stanza", "NAME", "The cluster's name in the repository; default its scope"}, \
    {0, "s3-endpoint", "HOST[:PORT]", "The server of an s3:// repository"}, \
    {0, "s3-region", "REGION", "Its region; default us-east-1"}, \
    {0, "s3-uri-style", "STYLE", "path (default) or host"}, \
    {0, "s3-ca-file", "FILE", "The CA of that server, on every host"}, \
    {0, "s3-key-file", "FILE", "Read the access key ID from FILE, instead of PGQUORUM_S3_KEY or a prompt"}, \
    {0, "s3-secret-file", "FILE", "Read the secret key from FILE, instead of PGQUORUM_S3_SECRET or a prompt"}, \
    {0, "passphrase-file", "FILE", "Read the passphrase from FILE, instead of PGQUORUM_BACKUP_PASSPHRASE"}
/* clang-format on */

/* Sets the keys of the section `backup` that options name. Without any stanza, the scope gives one. */
void repository_options(const struct cli *cli, const char *scope, json_t *section);
/* Adds "s3_key", "s3_secret" and "cipher" to `secret`, as far as files or the environment supply them. With
 * `need_keys` it asks for missing S3 keys. Invisible characters are refused, except in a passphrase that may be
 * `in_use`. 0 or the exit code. */
int repository_secrets(const struct cli *cli, bool need_keys, bool in_use, json_t *secret);

static inline bool wants_json(const struct cli *cli)
{
    return cli_text(cli, "format") != NULL && strcmp(cli_text(cli, "format"), "json") == 0;
}

/* Runs a procedure and shows its progress. With -f json that goes to stderr, and the record to stdout. Takes the
 * arguments. Returns the exit code. */
int backup_follow(const struct cli *cli, const struct cluster *c, const char *kind, json_t *arguments);
/* Takes a secret, hands it to this host's agent, and sets `key` to its ID. 0 or the exit code. */
int backup_hand_over(const struct cli *cli, const struct backup_settings *s, json_t *section, const char *key,
                     json_t *value);
/* Prints the command that restores the backups of this section on new hosts. */
void way_back_show(const struct cli *cli, const char *scope, const json_t *section);
/* Its parts: the command, and the sentences on what the new host needs. */
enum { WAY_BACK_LEN = 2048 };
void way_back_command(const struct cli *cli, const char *scope, const struct backup_settings *s, struct buf *out);
const char *way_back_needs(const struct backup_settings *s, char ret[WAY_BACK_LEN]);
int backup_setup(const struct cli *cli, const struct cluster *c);
/* Hands the secret (see repository_secrets()) to this host's agent, adds the IDs to the section, and runs the
 * procedure. `take_over`: the stanza may have been used. Returns the exit code. */
int backup_setup_run(const struct cli *cli, const struct cluster *c, json_t *section, const json_t *secret,
                     bool take_over);

#endif
