/* What the tables of verbs.c and subcommands.c share. */
#ifndef PGQUORUM_CLI_SUBCOMMANDS_H
#define PGQUORUM_CLI_SUBCOMMANDS_H

#include "pgquorum/cli/cli.h"

/* clang-format off */
#define FORMAT_OPTION {'f', "format", "FORMAT", "Output format: pretty, tsv, json, yaml, yml"}
#define FORCE_OPTION {0, "force", NULL, "Do not ask for confirmation at any point"}
#define IGNORED "" /* as an option's help: it is accepted for old scripts, and shown nowhere */
#define GROUP_OPTION {0, "group", "INT", IGNORED}
#define OPTIONS_END {0, NULL, NULL, NULL}
/* clang-format on */

extern const struct cli_verb backup_subcommands[];
extern const struct cli_verb certificate_subcommands[];
extern const struct cli_verb container_subcommands[];
extern const struct cli_verb database_subcommands[];
extern const struct cli_verb health_subcommands[];
extern const struct cli_verb notify_subcommands[];
extern const struct cli_verb pgbouncer_subcommands[];
extern const struct cli_verb procedure_subcommands[];
extern const struct cli_verb raft_subcommands[];
extern const struct cli_verb reserve_subcommands[];
extern const struct cli_verb restore_subcommands[];
extern const struct cli_verb slots_subcommands[];
extern const struct cli_verb token_subcommands[];
extern const struct cli_verb upgrade_subcommands[];
extern const struct cli_verb vip_subcommands[];

#endif
