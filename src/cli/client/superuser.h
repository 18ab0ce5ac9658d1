/* An operator's sessions as the superuser, for `psql`, `query`, `activity` and `restore`. Errors are printed, and the
 * results are exit codes. */
#ifndef PGQUORUM_CLI_SUPERUSER_H
#define PGQUORUM_CLI_SUPERUSER_H

#include "cli/internal.h"
#include "pgquorum/config/programs.h"

/* Root becomes the agent's user for good, since that user chooses the programs and files of the configuration. */
int become_agent_user(const struct cli *cli);
/* Whether this host's configuration has the superuser's login to the cluster. */
bool superuser_known(const struct cli *cli);
/* Calls become_agent_user(), but fails unless superuser_known(). */
int superuser_assume(const struct cli *cli);
/* Calls superuser_assume(), and puts the agent's login to the member into libpq's environment variables, so that the
 * password appears in no command line. */
int superuser_export(const struct cli *cli, const struct api_member *member);

enum { CLIENT_PATH_LEN = 2 * BIN_DIR_LEN };

/* Where this member has one of PostgreSQL's programs. Returns `ret`. */
const char *client_path(const struct cli *cli, const char *name, char ret[CLIENT_PATH_LEN]);
/* Replaces this process with argv[0], one of PostgreSQL's programs. */
int client_exec(const struct cli *cli, const char **argv);

#endif
