/* The help, which follows from the tables of verbs.c and subcommands.c. */
#ifndef PGQUORUM_CLI_HELP_H
#define PGQUORUM_CLI_HELP_H

#include "pgquorum/base/limits.h"
#include "pgquorum/cli/cli.h"

#include <limits.h>
#include <stdio.h>

#define HELP_LOSES "Can lose:"

/* Such as "restore table". Both may be NULL. Returns `ret`. */
const char *help_name(const struct cli_verb *verb, const struct cli_verb *subcommand, char ret[NAME_LEN]);
void help_print_usage(const struct cli *cli, FILE *out);
/* The help of cli->verb and its subcommand. Without a verb, it lists the common commands, or `all`. */
void help_print(const struct cli *cli, bool all);
/* The first page of the manual that was installed with this program; NULL if there is none. */
const char *help_manual_path(char ret[PATH_MAX]);

#endif
