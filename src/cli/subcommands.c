/* The subcommands of the commands in verbs.c, each with its own help and options. */

#include "subcommands.h"

#include "backup/backup.h"
#include "internal.h"
#include "output.h"
#include "pgquorum/cli/cli.h"
#include "setup/options.h"

#define URL_IS_SECRET "A URL is a secret: give it at the prompt or on the standard input."

/* clang-format off */
static const struct cli_option force_options[] = {FORCE_OPTION, OPTIONS_END};
static const struct cli_option format_options[] = {FORMAT_OPTION, OPTIONS_END};

/* ---- token ---- */

static const struct cli_option token_create_options[] = {
    {0, "witness", NULL, "For a witness instead of a database host"},
    {0, "uses", "NUMBER", "How many hosts it admits; default 1"},
    {0, "ttl", "TIME", "How long it is valid, such as 10min or 2d; default 1h"},
    OPTIONS_END,
};
const struct cli_verb token_subcommands[] = {
    {.name = "create",
     .summary = "Print a token, with which a new host can join",
     .usage = "[OPTIONS]",
     .example = "token create --uses 2",
     .options = token_create_options},
    {.name = "list", .summary = "List the tokens and their IDs", .usage = "[OPTIONS]"},
    {.name = "revoke", .summary = "Make a token invalid", .usage = "[OPTIONS] ID"},
    {},
};

/* ---- notify ---- */

static const struct cli_option notify_url_options[] = {
    {0, "ca-file", "FILE", "Trust the CA in this file, on every member, for the server's certificate"},
    OPTIONS_END,
};
static const struct cli_option notify_mail_options[] = {
    {0, "server", "URL", "smtp://HOST[:PORT] or smtps://HOST[:PORT]"},
    {0, "user", "NAME", "Log in with TLS; the password is read from the prompt or the standard input"},
    {0, "from", "ADDRESS", "The sender; default the first recipient"},
    {0, "ca-file", "FILE", "Trust the CA in this file, on every member, for the server's certificate"},
    OPTIONS_END,
};
const struct cli_verb notify_subcommands[] = {
    {.name = "", .summary = "Show the channels, and whether they work", .usage = "[OPTIONS]"},
    {.name = "url",
     .summary = "Send messages to a webhook, whose URL is read from the prompt",
     .usage = "[OPTIONS]",
     .surplus = URL_IS_SECRET,
     .options = notify_url_options},
    {.name = "mail",
     .summary = "Send messages by mail",
     .usage = "[OPTIONS] ADDRESS...",
     .example = "notify mail dba@example.com --server smtps://mail.example.com --user dba",
     .options = notify_mail_options},
    {.name = "command",
     .summary = "Run a command for each message",
     .usage = "[OPTIONS] COMMAND",
     .surplus = "Expected one command, in quotes."},
    {.name = "heartbeat",
     .summary = "Call a URL regularly, so that a monitor notices the loss of all hosts",
     .usage = "[OPTIONS]",
     .surplus = URL_IS_SECRET,
     .options = notify_url_options},
    {.name = "test", .summary = "Send a test message through each channel", .usage = "[OPTIONS]"},
    {.name = "off", .summary = "Turn a channel off: url, mail, command or heartbeat", .usage = "[OPTIONS] CHANNEL"},
    {},
};

/* ---- health ---- */

const struct cli_verb health_subcommands[] = {
    {.name = "", .summary = "The same as `health ready`", .usage = "[OPTIONS]"},
    {.name = "ready",
     .summary = "Whether this member is the primary, or streams within the lag limit",
     .usage = "[OPTIONS]"},
    {.name = "settled", .summary = "Whether it is ready, and has settled since its start", .usage = "[OPTIONS]"},
    {.name = "alive", .summary = "Whether its agent makes decisions", .usage = "[OPTIONS]"},
    {.name = "primary", .summary = "Whether it is the primary", .usage = "[OPTIONS]"},
    {.name = "may-stop", .summary = "Whether any one member may stop", .usage = "[OPTIONS]"},
    {},
};

/* ---- database ---- */

static const struct cli_option database_create_options[] = {
    {0, "owner", "ROLE", "Its owner; default a role with the database's name"},
    {0, "read-only-user", "ROLE", "Let this role read all tables, also the owner's later ones"},
    {0, "locale", "NAME", "Its locale; default the cluster's"},
    {0, "encoding", "NAME", "Its encoding, such as UTF8; default the cluster's"},
    {0, "dry-run", NULL, "Report whether anything is missing, and create nothing"},
    OPTIONS_END,
};
static const struct cli_option database_import_options[] = {
    {0, "dbname", "NAME", "The database's name here; default its name at the source"},
    {0, "owner", "ROLE", "Its owner; default the source's"},
    {0, "check", NULL, "Try all but the rows in a temporary database. With --finish: rehearse that"},
    {0, "follow", NULL, "Copy while the application runs, and then follow the source's changes"},
    {0, "finish", NULL, "Without SOURCE: end --follow, once the application has stopped"},
    {0, "ignore-role", "ROLE", "With --finish: this role's sessions may stay at the source" REPEATS},
    {0, "cancel", NULL, "Without SOURCE: remove an import that follows, here and at its source"},
    {0, "force", NULL, "With --cancel: remove it here even if the source does not answer"},
    {'j', "jobs", "NUMBER", "The tables to copy at once; default this host's processors, at most 4"},
    {0, "locale", "NAME", "The database's locale; default the source's"},
    {0, "exclude-schema", "NAME", "Leave out this schema, with all that is in it" REPEATS},
    {0, "exclude-extension", "NAME", "Leave out this extension, with the rows of its tables" REPEATS},
    {0, "source-dbname", "NAME", "The database to take from a file of pg_dumpall"},
    {0, "ignore-disk-space", NULL, "Begin although the estimated size does not fit"},
    OPTIONS_END,
};
static const struct cli_option database_password_options[] = {
    {0, "prompt", NULL, "Read it from the terminal or the standard input; default a random one"},
    OPTIONS_END,
};
const struct cli_verb database_subcommands[] = {
    {.name = "create",
     .summary = "Create a database and its owner",
     .usage = "[OPTIONS] NAME",
     .example = "database create shop --read-only-user shop_reader",
     .options = database_create_options},
    {.name = "import",
     .summary = "Copy a database from a server's URI, or from a dump",
     .usage = "[OPTIONS] [SOURCE]",
     .loses = "The copy lacks what the source commits after the import begins, or with --follow after --finish.",
     .example = "database import postgresql://shop@old.example.com/shop",
     .options = database_import_options},
    {.name = "list", .summary = "List the databases with their owners and sizes", .usage = "[OPTIONS]"},
    {.name = "password",
     .summary = "Give an application's role a new password",
     .usage = "[OPTIONS] ROLE",
     .options = database_password_options},
    {.name = "repair-roles",
     .summary = "Give the cluster's own roles their rights and passwords back",
     .usage = "[OPTIONS]"},
    {},
};

/* ---- vip ---- */

static const struct cli_option vip_options[] = {
    {0, "site", "NAME", "Only for the hosts of this site"},
    {0, "force", NULL, "Do not ask before the present address goes away"},
    OPTIONS_END,
};
const struct cli_verb vip_subcommands[] = {
    {.name = "", .summary = "Show the virtual IP, and the member that has it", .usage = "[OPTIONS]"},
    {.name = "set",
     .summary = "Set or change the virtual IP",
     .usage = "[OPTIONS] ADDRESS/PREFIX",
     .example = "vip set 10.0.0.100/24",
     .options = vip_options},
    {.name = "remove", .summary = "Remove the virtual IP", .usage = "[OPTIONS]", .options = vip_options},
    {},
};

/* ---- pgbouncer ---- */

static const struct cli_option pgbouncer_setup_options[] = {
    {0, "pool-mode", "MODE", "session or transaction; default: as on the other hosts, or session"},
    PGBOUNCER_PORT_OPTION,
    {0, "no-start", NULL, "Write the files, but do not start PgBouncer"},
    {0, "timeout", "SECONDS", "Stop waiting after this long without progress; default 120"},
    RESULT_OPTION,
    OPTIONS_END,
};
const struct cli_verb pgbouncer_subcommands[] = {
    {.name = "setup",
     .summary = "Install PgBouncer on this host, and let the agent manage it",
     .usage = "[OPTIONS]",
     .options = pgbouncer_setup_options},
    {},
};

/* ---- certificate ---- */

static const struct cli_option certificate_install_options[] = {
    {0, "name", "NAME", "Clients reach every member by this name or address, so all present this certificate"},
    FORCE_OPTION,
    OPTIONS_END,
};
static const struct cli_option certificate_remove_options[] = {
    FORCE_OPTION,
    OPTIONS_END,
};
const struct cli_verb certificate_subcommands[] = {
    {.name = "", .summary = "Show the certificate that each server presents", .usage = "[OPTIONS]"},
    {.name = "install",
     .summary = "Install or renew your own certificates, from PEM files with their keys",
     .usage = "[OPTIONS] FILE...",
     .example = "certificate install --name db.example.com fullchain.pem privkey.pem",
     .options = certificate_install_options},
    {.name = "remove",
     .summary = "Go back to the cluster's own certificates",
     .usage = "[OPTIONS]",
     .options = certificate_remove_options},
    {},
};

/* ---- backup ---- */

static const struct cli_option backup_setup_options[] = {
    {0, "repository", "PLACE", "A shared /DIRECTORY, s3://BUCKET[/PATH] or member:NAME[/DIRECTORY]"},
    {0, "keep", "DAYS", "How far back a restore can go; default 14d"},
    {0, "full-every", "TIME", "The interval of full backups; default 7d, 0 never"},
    {0, "incremental-every", "TIME", "The interval of incremental backups; default 1d, 0 never"},
    {0, "verify-every", "TIME", "The interval of restore tests; default 7d, 0 never"},
    {0, "start-time", "HH:MM", "When these intervals begin, in UTC; default 02:00"},
    {0, "processes", "NUMBER", "How many processes copy files; default 2"},
    {0, "blocks", NULL, "Store only changed blocks; default for a new repository, if pgBackRest can"},
    {0, "no-blocks", NULL, "Store whole files, which an older pgBackRest can restore"},
    {0, "encrypt", NULL, "Encrypt a new repository with a generated passphrase"},
    {0, "no-encrypt", NULL, "Do not encrypt a new repository, although the former one is"},
    {0, "replace-archive-command", NULL, "End the archiving that is configured now"},
    {0, "take-over-stanza", NULL, "Continue a stanza into which no other cluster archives any more"},
    REPOSITORY_OPTIONS,
    FORCE_OPTION,
    OPTIONS_END,
};
static const struct cli_option backup_now_options[] = {
    {0, "full", NULL, "A full backup instead of an incremental one"},
    OPTIONS_END,
};
const struct cli_verb backup_subcommands[] = {
    {.name = "setup",
     .summary = "Turn backups on, or change their settings",
     .usage = "[OPTIONS]",
     .loses = "A shorter --keep lets older backups expire. The first setup usually includes a switchover, which "
              "empties unlogged tables.",
     .example = "backup setup --repository /mnt/backup --keep 14d",
     .options = backup_setup_options},
    {.name = "now", .summary = "Take a backup", .usage = "[OPTIONS]", .options = backup_now_options},
    {.name = "list", .summary = "List the backups, and the times that can be restored", .usage = "[OPTIONS]"},
    {.name = "verify", .summary = "Test the newest backup by restoring it into a temporary copy", .usage = "[OPTIONS]"},
    {},
};

/* ---- restore ---- */

static const struct cli_option restore_options[] = {
    {0, "to", "TARGET", "The last commit to keep: a time such as '10 minutes ago', an LSN, or latest"},
    {0, "to-point", "NAME", "Instead, a restore point, from pg_create_restore_point()"},
    {0, "backup", "LABEL", "Start from this backup, for example if a newer one is damaged"},
    {0, "member", "NAME", "The member that prepares the copy"},
    {0, "in-place", NULL, "Overwrite that member's data directory; default if there are two standbys"},
    {0, "new-directory", NULL, "Prepare the copy beside that member's data directory"},
    {0, "switch", NULL, "Switch as soon as the copy is ready"},
    FORCE_OPTION,
    OPTIONS_END,
};
static const struct cli_option restore_find_options[] = {
    {0, "since", "TIME", "From then on, such as yesterday or '2 hours ago'"},
    {0, "min-rows", "NUMBER", "Leave out changes of fewer rows; default 10"},
    {0, "dbname", "NAME", "Only in this database"},
    {'f', "format", "FORMAT", "Output format: pretty, json or yaml"},
    OPTIONS_END,
};
static const struct cli_option restore_table_options[] = {
    {0, "dbname", "NAME", "Their database"},
    {0, "to", "TARGET", "The last commit to keep: a time such as '10 minutes ago', an LSN, or latest"},
    {0, "to-point", "NAME", "Instead, a restore point, from pg_create_restore_point()"},
    {0, "backup", "LABEL", "Start from this backup, for example if a newer one is damaged"},
    {0, "in-place", NULL, "Make the copy in this standby's data directory, if there is no room beside it"},
    {0, "new-directory", NULL, IGNORED},
    FORCE_OPTION,
    OPTIONS_END,
};
static const struct cli_option restore_status_options[] = {
    {'f', "format", "FORMAT", "Output format: pretty, json or yaml"},
    OPTIONS_END,
};
static const struct cli_option restore_psql_options[] = {
    {0, "dbname", "NAME", "The database; default postgres"},
    OPTIONS_END,
};
static const struct cli_option restore_dump_options[] = {
    {0, "dbname", "NAME", "The database; default postgres"},
    {'t', "table", "PATTERN", "Only these tables, with their partitions" REPEATS},
    OPTIONS_END,
};
const struct cli_verb restore_subcommands[] = {
    {.name = "",
     .summary = "Prepare a copy of all databases as they were at a target",
     .usage = "[OPTIONS]",
     .details = "The primary goes on serving until `restore switch`. To get rows or a table back and keep all later "
                "commits, use `restore table`.",
     .loses = "The switch discards all commits after the target, in every database. With --in-place on the only "
              "member that has the present data, there is no way back.",
     .example = "restore --to '10 minutes ago'",
     .options = restore_options},
    {.name = "find",
     .summary = "List drops, truncates, and large deletes and updates, each with its target",
     .usage = "[OPTIONS]",
     .example = "restore find --since yesterday",
     .options = restore_find_options},
    {.name = "table",
     .summary = "Put tables, as they were at a target, beside the live ones",
     .usage = "[OPTIONS] NAME...",
     .details = "The live tables stay as they are. Without a target, it uses the copy of a restore in progress.",
     .example = "restore table orders --dbname app --to 2030-01-01T10:30",
     .options = restore_table_options},
    {.name = "status",
     .summary = "Show the restore in progress, and the next steps",
     .usage = "[OPTIONS]",
     .options = restore_status_options},
    {.name = "psql",
     .summary = "Run psql on the copy",
     .usage = "[OPTIONS] [-- PSQL_OPTIONS...]",
     .options = restore_psql_options},
    {.name = "dump",
     .summary = "Run pg_dump on the copy",
     .usage = "[OPTIONS] [-- PG_DUMP_OPTIONS...]",
     .example = "restore dump --dbname app --table orders > orders.sql",
     .options = restore_dump_options},
    {.name = "switch",
     .summary = "Make the copy the cluster's data",
     .usage = "[OPTIONS]",
     .loses = "All commits after the target, in every database. `restore undo` brings them back only while a member "
              "keeps the former data. Consumers of replication slots must start over.",
     .options = force_options},
    {.name = "cancel", .summary = "End the restore without a switch, and remove the copy", .usage = "[OPTIONS]"},
    {.name = "undo",
     .summary = "After a switch, return to the former data",
     .usage = "[OPTIONS]",
     .loses = "All commits since the switch, and the rows of unlogged tables. Consumers of replication slots must "
              "start over.",
     .options = force_options},
    {.name = "finish",
     .summary = "After a switch, keep the restored data for good",
     .usage = "[OPTIONS]",
     .loses = "The former data, with all its commits after the target. The restore can then no longer be undone.",
     .options = force_options},
    {.name = "allow-jobs",
     .summary = "Let background jobs run in a cluster that was made from a backup",
     .usage = "[OPTIONS]",
     .options = force_options},
    {},
};

/* ---- upgrade ---- */

static const struct cli_option upgrade_options[] = {
    {0, "to", "MAJOR", "The new major version of PostgreSQL, installed on every member"},
    {0, "check", NULL, "Only check and rehearse"},
    {0, "max-pause", "SECONDS", "Stay on the old version if writes pause so long (60, or four times the estimate)"},
    {0, "keeper", "NAME", "The standby that keeps the old version until you finish"},
    {0, "no-keeper", NULL, "Upgrade all standbys at once; there is no rollback"},
    {0, "bin-dir", "DIRECTORY", "The new version's programs on every member, if they are not found"},
    {0, "new-archive", NULL, "Your own archive commands keep the WAL of the two versions apart"},
    FORCE_OPTION,
    {'y', "yes", NULL, "The same"},
    OPTIONS_END,
};
static const struct cli_option upgrade_status_options[] = {
    {'f', "format", "FORMAT", "Output format: pretty, json or yaml"},
    OPTIONS_END,
};
static const struct cli_option upgrade_confirm_options[] = {
    FORCE_OPTION,
    {'y', "yes", NULL, "The same"},
    OPTIONS_END,
};
const struct cli_verb upgrade_subcommands[] = {
    {.name = "",
     .summary = "Check, rehearse and then upgrade",
     .usage = "[OPTIONS]",
     .example = "upgrade --to 18",
     .options = upgrade_options},
    {.name = "status",
     .summary = "Show the upgrade in progress, and the next steps",
     .usage = "[OPTIONS]",
     .options = upgrade_status_options},
    {.name = "finish",
     .summary = "Keep the present version for good",
     .usage = "[OPTIONS]",
     .loses = "The other version's data. After an upgrade, there is then no rollback; after a rollback, the commits "
              "on the new version are gone.",
     .options = upgrade_confirm_options},
    {.name = "rollback",
     .summary = "Return to the old version",
     .usage = "[OPTIONS]",
     .loses = "All commits since the upgrade, and the rows of unlogged tables. Consumers of replication slots must "
              "start over.",
     .options = upgrade_confirm_options},
    {.name = "cancel",
     .summary = "End an upgrade that has not converted the data, or undo a rollback",
     .usage = "[OPTIONS]",
     .loses = "After a rollback, all commits since that rollback.",
     .options = upgrade_confirm_options},
    {},
};

/* ---- procedure ---- */

const struct cli_verb procedure_subcommands[] = {
    {.name = "attach", .summary = "Show its progress until it ends", .usage = "[OPTIONS]"},
    {.name = "cancel", .summary = "Cancel it", .usage = "[OPTIONS]"},
    {},
};

/* ---- reserve ---- */

static const struct cli_option reserve_admit_options[] = {
    {0, "force", NULL, "Also if a member has no room to refill its reserve"},
    OPTIONS_END,
};
const struct cli_verb reserve_subcommands[] = {
    {.name = "", .summary = "The same as `reserve status`", .usage = "[OPTIONS]", .options = format_options},
    {.name = "status", .summary = "Show each member's reserve", .usage = "[OPTIONS]", .options = format_options},
    {.name = "release",
     .summary = "Free the reserves, end the applications' sessions and keep them out",
     .usage = "[OPTIONS]",
     .options = force_options},
    {.name = "admit",
     .summary = "Refill the reserves, and let the applications in again",
     .usage = "[OPTIONS]",
     .options = reserve_admit_options},
    {},
};

/* ---- slots ---- */

static const struct cli_option slots_check_options[] = {
    {0, "lsn", "LSN", "The consumer's own position"},
    {0, "generation", "NUMBER", "The generation that the consumer knows"},
    OPTIONS_END,
};
static const struct cli_option slots_wait_options[] = {
    {0, "timeout", "SECONDS", "Give up after so long; default 60"},
    OPTIONS_END,
};
const struct cli_verb slots_subcommands[] = {
    {.name = "", .summary = "Show the replication slots on every member", .usage = "[OPTIONS] [CLUSTER_NAME]"},
    {.name = "check",
     .summary = "Tell a consumer whether it can go on with its slot",
     .usage = "[OPTIONS] SLOT",
     .example = "slots check cdc --lsn 16/B374D848",
     .options = slots_check_options},
    {.name = "wait",
     .summary = "Wait until this slot, or every slot, would survive a failover",
     .usage = "[OPTIONS] [SLOT]",
     .options = slots_wait_options},
    {},
};

/* ---- raft ---- */

static const struct cli_option raft_reseed_options[] = {
    {0, "force", NULL, "Do not check that the others have a majority"},
    {0, "automatic", NULL, "Only for a damaged log, once, and beside a primary, as raft.auto_reseed does"},
    OPTIONS_END,
};
const struct cli_verb raft_subcommands[] = {
    {.name = "inspect", .summary = "Print the Raft log, and report any damage", .usage = "[OPTIONS]"},
    {.name = "backup",
     .summary = "Save the members and the shared settings in a file",
     .usage = "[OPTIONS] FILE",
     .example = "raft backup demo.raft"},
    {.name = "restore",
     .summary = "Form the cluster again on this host alone, from such a file",
     .usage = "[OPTIONS] FILE",
     .loses = "Every commit that only other members have, and the changes of settings since the file was written.",
     .options = force_options},
    {.name = "reseed",
     .summary = "Set the Raft files aside, so that this member fetches them from the others",
     .usage = "[OPTIONS]",
     .loses = "This member rejoins as a standby, which can discard the commits that the primary lacks.",
     .options = raft_reseed_options},
    {},
};

/* ---- container ---- */

static const struct cli_option container_scale_options[] = {
    {0, "timeout", "SECONDS", "Give up after so long; default 300"},
    {0, "before-update", NULL, "Also wait until any one member may stop, if there are three voters"},
    FORCE_OPTION,
    OPTIONS_END,
};
const struct cli_verb container_subcommands[] = {
    {.name = "", .summary = "Run the member", .usage = "[OPTIONS]"},
    {.name = "scale",
     .summary = "Apply the variables' list of members",
     .usage = "[OPTIONS]",
     .loses = "It removes the members that the list lacks. If one is the primary, a switchover empties unlogged "
              "tables.",
     .example = "container scale --force",
     .options = container_scale_options},
    {.name = "new-secret", .summary = "Apply a new secret", .usage = "[OPTIONS]"},
    {},
};
/* clang-format on */
