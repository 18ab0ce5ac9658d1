#include "backup/backup.h"
#include "internal.h"
#include "setup/options.h"

/* The one table of verbs: the help, the manual page, the completion of the shell and the parsing of arguments come
 * from it. */

#define FORMAT_OPTION {'f', "format", "FORMAT", "Output format: pretty, tsv, json, yaml, yml"}
#define FORCE_OPTION {0, "force", NULL, "Do not ask for confirmation at any point"}
#define ROLE_OPTION {'r', "role", "ROLE", "leader, primary, standby-leader, replica, standby or any"}
#define IGNORED "" /* as an option's help: it is accepted for old scripts, and shown nowhere */
#define GROUP_OPTION {0, "group", "INT", IGNORED}
#define WATCH_OPTIONS {'W', NULL, NULL, "Repeat every 2 seconds"}, {'w', "watch", "SECONDS", "Repeat every so many seconds"}
#define OPTIONS_END {0, NULL, NULL, NULL}

static const struct cli_option list_options[] = {
    {'e', "extended", NULL, "Show all columns"},
    {'t', "timestamp", NULL, "Print the time first"},
    {0, "site", "NAME", "Show only the members in this site"},
    FORMAT_OPTION,
    WATCH_OPTIONS,
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option init_options[] = {
    {0, "adopt", "DATADIR", "Make this existing PostgreSQL the first member, with its data"},
    {0, "synchronous-mode", "MODE", "With --adopt: quorum, on or off. Needed if the server has synchronous settings of its own"},
    {0, "from-backup", "REPOSITORY", "Restore the data and the settings from this directory or s3://BUCKET/PATH"},
    {0, "to", "TIME", "With --from-backup: up to this time; default the end of the archive"},
    {0, "backup", "LABEL", "With --from-backup: start from this backup, for example if a newer one is damaged"},
    {0, "timeline", "ID", "With --from-backup: the original's last timeline, if the archive leaves that in doubt"},
    {0, "original-gone", NULL, "With --from-backup or --adopt: the data's cluster will never run again, so take its place"},
    REPOSITORY_OPTIONS,
    {0, "scope", "NAME", "The cluster's name; default main"},
    {0, "database", "NAME", "Also create this database, and a role of that name as its owner"},
    {0, "pgbouncer", NULL, "Run PgBouncer on every database host"},
    {0, "pool-mode", "MODE", "With --pgbouncer: session (default) or transaction"},
    {0, "vip", "ADDRESS/PREFIX", "A virtual IP that follows the primary"},
    {0, "allow", "NETWORK", "Also admit clients from there, such as 10.1.0.0/16" REPEATS},
    {0, "locale", "LOCALE", "The locale of a new database; default C.UTF-8"},
    {0, "wal-segsize", "MB", "The size of a new database's WAL segments; default 16. With backups, 1 spares an SD card"},
    {0, "ttl", "SECONDS", "Replace a lost host after about this time, from 0.5; default 3"},
    {0, "strict", NULL, "Let commits wait while no standby is available, also in a cluster of two hosts"},
    {0, "ignore-callers", NULL, "Do not check whether an existing cluster expects a member at this address"},
    SETUP_OPTIONS,
    OPTIONS_END,
};
static const struct cli_option container_options[] = {
    {0, "timeout", "SECONDS", "scale: give up after so long; default 300"},
    {0, "before-update", NULL, "scale: also wait until any one member may stop, if there are three voters"},
    FORCE_OPTION,
    OPTIONS_END,
};
static const struct cli_option topology_options[] = {WATCH_OPTIONS, GROUP_OPTION, OPTIONS_END};
static const struct cli_option switchover_options[] = {
    {0, "leader", "NAME", "Name of the current leader"},
    {0, "primary", "NAME", "The same"},
    {0, "candidate", "NAME", "Name of the new leader"},
    {0, "site", "NAME", "Move the primary to this site, and wait until the votes have followed"},
    {0, "scheduled", "TIME", "When, such as 2030-01-01T03:00, 'tomorrow 3:00' or 'in 2 hours'"},
    FORCE_OPTION,
    RESULT_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option scrub_options[] = {
    {0, "fast", NULL, "Read as fast as the disks allow, and not at scrub_rate"},
    OPTIONS_END,
};

static const struct cli_option certificate_options[] = {
    {0, "name", "NAME", "install: clients reach every member by this name or address, so all present this certificate"},
    FORCE_OPTION,
    RESULT_OPTION,
    OPTIONS_END,
};
static const struct cli_option rotate_options[] = {
    {0, "now", NULL, "Use the new CA at once, without time for clients to trust it"},
    {0, "finish", NULL, "Use the CA that an earlier rotation has made, and withdraw the old one"},
    {0, "postgres", NULL, "Also give the role postgres a new password, and end its network sessions"},
    {0, "done-by-hand", NULL, "Change nothing; record that you have replaced the secrets yourself"},
    FORCE_OPTION,
    OPTIONS_END,
};
static const struct cli_option failover_options[] = {
    {0, "candidate", "NAME", "Name of the new leader"},
    {0, "site", "NAME", "Accept only a candidate in this site"},
    {0, "unfenced", "HOLDER", "In pause or failsafe mode: take the lock from HOLDER, which may stay writable"},
    FORCE_OPTION,
    RESULT_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option edit_config_options[] = {
    {'q', "quiet", NULL, "Do not show changes"},
    {'s', "set", "KEY=VALUE", "Set a value; null or nothing removes it" REPEATS},
    {'p', "pg", "NAME=VALUE", "Short for -s postgresql.parameters.NAME=VALUE" REPEATS},
    {0, "apply", "FILE", "Merge the YAML document in FILE, - for standard input"},
    {0, "replace", "FILE", "Replace everything by the YAML document in FILE, - for standard input"},
    {0, "restore", "VERSION", "Go back to an earlier version (show-config --versions)"},
    {0, "dry-run", NULL, "Report what the change would do, and store nothing"},
    {0, "no-check", NULL, "Store the change without asking PostgreSQL first, even if pg_hba shuts the members out"},
    FORCE_OPTION,
    RESULT_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option group_options[] = {GROUP_OPTION, OPTIONS_END};
static const struct cli_option status_options[] = {RESULT_OPTION, OPTIONS_END};
static const struct cli_option version_options[] = {RESULT_OPTION, GROUP_OPTION, OPTIONS_END};
static const struct cli_option report_options[] = {FORMAT_OPTION, GROUP_OPTION, OPTIONS_END};
static const struct cli_option doctor_options[] = {
    {'q', "quiet", NULL, "Print only what is wrong or at risk, for cron"},
    {0, "bundle", "FILE", "Write the state and the logs of all members into this new file, without secrets"},
    FORMAT_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option health_options[] = {
    {0, "timeout", "SECONDS", "How long to wait for the agent's answer (2)"},
    OPTIONS_END,
};
static const struct cli_option history_options[] = {
    {0, "phases", NULL, "Show the cause of each change of primary, and the duration of its phases"},
    FORMAT_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option show_config_options[] = {
    {0, "versions", NULL, "List the stored versions with their time and author"},
    {0, "version", "VERSION", "Show an earlier version"},
    {0, "diff", "VERSION", "Show what has changed since that version"},
    FORMAT_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option dsn_options[] = {
    ROLE_OPTION,
    {'m', "member", "NAME", "Name of a member"},
    {'f', "format", "FORMAT",
     "host (one member), plain (one address), uri (libpq), framework (Django, SQLAlchemy), jdbc, go (lib/pq), pgx, "
     "asyncpg, node (node-postgres), postgres.js or haproxy"},
    {0, "via", "ROUTE", "members, vip or pgbouncer; default the virtual IP, but members for uri and jdbc"},
    {0, "dbname", "NAME", "Database in the string, default postgres"},
    {0, "username", "NAME", "User in the string"},
    {0, "verify", NULL, "Let the client verify the server, with the CAs in its file ca.crt"},
    {0, "answer-timeout", "SECONDS", "jdbc, node: give up on any statement whose answer takes longer"},
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option pgbouncer_options[] = {
    {0, "pool-mode", "MODE", "session or transaction; default: as on the other hosts, or session"},
    PGBOUNCER_PORT_OPTION,
    {0, "no-start", NULL, "Write the files, but do not start PgBouncer"},
    {0, "timeout", "SECONDS", "Stop waiting after this long without progress; default 120"},
    RESULT_OPTION,
    OPTIONS_END,
};
static const struct cli_option restart_options[] = {
    ROLE_OPTION,
    {0, "rolling", NULL, "Standbys first, then a switchover in place of the primary's restart"},
    {0, "any", NULL, "One of the members only"},
    {0, "scheduled", "TIME", "When, such as 2030-01-01T03:00, 'tomorrow 3:00' or 'in 2 hours'"},
    {0, "pg-version", "VERSION", "Only servers older than this"},
    {0, "pending", NULL, "Only where a restart is pending"},
    {0, "timeout", "TIME", "Give up after so many seconds"},
    FORCE_OPTION,
    RESULT_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option backup_options[] = {
    {0, "repository", "PLACE", "setup: a shared /DIRECTORY, s3://BUCKET[/PATH] or member:NAME[/DIRECTORY]"},
    {0, "keep", "DAYS", "setup: how far back a restore can go; default 14d"},
    {0, "full-every", "TIME", "setup: the interval of full backups; default 7d, 0 never"},
    {0, "incremental-every", "TIME", "setup: the interval of incremental backups; default 1d, 0 never"},
    {0, "verify-every", "TIME", "setup: the interval of restore tests; default 7d, 0 never"},
    {0, "start-time", "HH:MM", "setup: when these intervals begin, in UTC; default 02:00"},
    {0, "processes", "NUMBER", "setup: how many processes copy files; default 2"},
    {0, "blocks", NULL, "setup: store only changed blocks; default for a new repository, if pgBackRest can"},
    {0, "no-blocks", NULL, "setup: store whole files, which an older pgBackRest can restore"},
    {0, "encrypt", NULL, "setup: encrypt a new repository with a generated passphrase"},
    {0, "no-encrypt", NULL, "setup: do not encrypt a new repository, although the former one is"},
    {0, "replace-archive-command", NULL, "setup: end the archiving that is configured now"},
    {0, "take-over-stanza", NULL, "setup: continue a stanza into which no other cluster archives any more"},
    REPOSITORY_OPTIONS,
    {0, "full", NULL, "now: a full backup instead of an incremental one"},
    {'f', "format", "FORMAT", "Output format: pretty or json"},
    FORCE_OPTION,
    OPTIONS_END,
};
static const struct cli_option notify_options[] = {
    {0, "server", "URL", "mail: smtp://HOST[:PORT] or smtps://HOST[:PORT]"},
    {0, "user", "NAME", "mail: log in with TLS; the password is read from the prompt or the standard input"},
    {0, "from", "ADDRESS", "mail: the sender; default the first recipient"},
    {0, "ca-file", "FILE", "Trust the CA in this file, on every member, for the server's certificate"},
    RESULT_OPTION,
    OPTIONS_END,
};
static const struct cli_option restore_options[] = {
    {0, "to", "TARGET", "A time such as '10 minutes ago', an LSN, or latest: the last commit to keep"},
    {0, "to-point", "NAME", "A restore point, from pg_create_restore_point()"},
    {0, "backup", "LABEL", "Start from this backup, for example if a newer one is damaged"},
    {0, "member", "NAME", "The member that prepares the copy"},
    {0, "in-place", NULL, "Overwrite that member's data directory"},
    {0, "new-directory", NULL, "Prepare the copy beside that member's data directory"},
    {0, "switch", NULL, "Switch as soon as the copy is ready"},
    {0, "since", "TIME", "find: list drops, truncates, and large deletes and updates since then, such as yesterday"},
    {0, "min-rows", "NUMBER", "find: leave out commits that changed fewer rows; default 10"},
    {0, "dbname", "NAME", "table: its database; find: only this one; psql, dump: default postgres"},
    {'t', "table", "PATTERN", "dump: only these tables, with their partitions" REPEATS},
    {'f', "format", "FORMAT", "status, find: pretty, json or yaml"},
    FORCE_OPTION,
    OPTIONS_END,
};
static const struct cli_option upgrade_options[] = {
    {0, "to", "MAJOR", "The new major version of PostgreSQL, installed on every member"},
    {0, "check", NULL, "Only check and rehearse"},
    {0, "max-pause", "SECONDS", "Stay on the old version if writes pause so long (60, or four times the estimate)"},
    {0, "keeper", "NAME", "The standby that keeps the old version until you finish"},
    {0, "no-keeper", NULL, "Upgrade all standbys at once; there is no rollback"},
    {0, "bin-dir", "DIRECTORY", "The new version's programs on every member, if they are not found"},
    {0, "new-archive", NULL, "Your own archive commands keep the WAL of the two versions apart"},
    {'f', "format", "FORMAT", "status: pretty, json or yaml"},
    {'y', "yes", NULL, "The same as --force"},
    FORCE_OPTION,
    OPTIONS_END,
};
static const struct cli_option reboot_options[] = {
    {0, "timeout", "SECONDS", "How long to wait for this host's turn (3600)"},
    {0, "cancel", NULL, "End the turn of a host that has not rebooted, or does not return"},
    {0, "force", NULL, "Do not ask, even if writes stop or unlogged tables are emptied"},
    OPTIONS_END,
};
static const struct cli_option restart_agent_options[] = {
    {0, "timeout", "SECONDS", "How long to wait for a running operation, and then for the new agent (60)"},
    {0, "supervised", NULL, "Do not check the systemd unit: a supervisor starts the new agent at once"},
    {0, "force", NULL, "Ignore a running operation, failsafe mode and configuration errors"},
    OPTIONS_END,
};
static const struct cli_option members_options[] = {
    ROLE_OPTION,
    FORCE_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option reinit_options[] = {
    FORCE_OPTION,
    {0, "from-leader", NULL, "Base backup from the leader"},
    {0, "wait", NULL, "Wait until it is done"},
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option pause_options[] = {
    {0, "wait", NULL, "Wait until all nodes have noticed"},
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option resume_options[] = {
    {0, "wait", NULL, "Wait until all nodes have noticed"},
    {0, "one-disk", NULL, "Instead, let commits that wait go on alone, until the first standby is back"},
    FORCE_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};

static const struct cli_option slots_options[] = {
    {0, "lsn", "LSN", "check: the consumer's own position"},
    {0, "generation", "NUMBER", "check: the generation that the consumer knows"},
    {0, "timeout", "SECONDS", "wait: give up after so long (60)"},
    FORMAT_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};

static const struct cli_option remove_options[] = {FORCE_OPTION, GROUP_OPTION, OPTIONS_END};
static const struct cli_option join_options[] = {
    {0, "token-file", "FILE", "Read the token from FILE, - for standard input"},
    {0, "replace", "MEMBER", "Take the place of this lost member"},
    {0, "read-replica", NULL, "Only serve reads: never vote, become the primary or confirm commits"},
    {0, "site-mode", "MODE", "What a second site promises: standby, synchronous or labels"},
    {0, "vip", "ADDRESS/PREFIX", "The virtual IP of this site; default: that of its other hosts"},
    {0, "ignore-collation", NULL, "Join although glibc or ICU has another version than on the members"},
    {0, "ignore-programs", NULL, "Join although a locale, a program, a preloaded library or the backups are missing"},
    {0, "ignore-disk-space", NULL, "Join although the data seems not to fit"},
    SETUP_OPTIONS,
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option reset_options[] = {
    FORCE_OPTION,
    {0, "dissolve", NULL, "Reset although this is the only member, which ends the cluster"},
    {0, "ignore-cluster", NULL, "Reset although no majority confirms that this member was removed"},
    RESULT_OPTION,
    OPTIONS_END,
};
static const struct cli_option reserve_options[] = {
    {0, "force", NULL, "release: do not ask; admit: also if a member has no room to refill its reserve"},
    FORMAT_OPTION,
    OPTIONS_END,
};
static const struct cli_option token_options[] = {
    {0, "witness", NULL, "create: a token for a witness instead of a database host"},
    {0, "uses", "NUMBER", "create: how many hosts it admits; default 1"},
    {0, "ttl", "TIME", "create: how long it is valid, such as 10min or 2d; default 1h"},
    FORMAT_OPTION,
    OPTIONS_END,
};
static const struct cli_option replace_options[] = {
    FORCE_OPTION,
    {0, "wait", NULL, "Show what it waits for until it is done"},
    {0, "cancel", NULL, "Cancel the replacement in progress"},
    GROUP_OPTION,
    OPTIONS_END,
};

static const struct cli_option logs_options[] = {
    {'f', "follow", NULL, "Keep printing new lines"},
    {'n', "lines", "NUMBER", "How many lines of each log; default 50"},
    {0, "since", "TIME", "Print all lines from then on, as in 'yesterday 22:00' or '2 hours ago'"},
    {0, "until", "TIME", "Print all lines up to then"},
    OPTIONS_END,
};
static const struct cli_option database_options[] = {
    {0, "owner", "ROLE", "The owner of a new database; default the source's, or a role with the database's name"},
    {0, "read-only-user", "ROLE", "With create: let this role read all tables, also the owner's later ones"},
    {0, "dry-run", NULL, "With create: report whether anything is missing, and create nothing"},
    {0, "dbname", "NAME", "With import: the database's name here; default its name at the source"},
    {0, "check", NULL, "With import: try all but the rows in a temporary database. With --finish: rehearse that"},
    {0, "follow", NULL, "With import: copy while the application runs, and then follow the source's changes"},
    {0, "finish", NULL, "With import, and no SOURCE: end --follow, once the application has stopped"},
    {0, "ignore-role", "ROLE", "With import --finish: this role's sessions may stay at the source" REPEATS},
    {0, "cancel", NULL, "With import, and no SOURCE: remove an import that follows, here and at its source"},
    {0, "force", NULL, "With import --cancel: remove it here even if the source does not answer"},
    {'j', "jobs", "NUMBER", "With import: the tables to copy at once; default this host's processors, at most 4"},
    {0, "locale", "NAME", "With create or import: the database's locale; default the cluster's, or the source's"},
    {0, "encoding", "NAME", "With create: the database's encoding, such as UTF8; default the cluster's"},
    {0, "exclude-schema", "NAME", "With import: leave out this schema, with all that is in it" REPEATS},
    {0, "exclude-extension", "NAME", "With import: leave out this extension, with the rows of its tables" REPEATS},
    {0, "source-dbname", "NAME", "With import: the database to take from a file of pg_dumpall"},
    {0, "ignore-disk-space", NULL, "With import: begin although the estimated size does not fit"},
    {0, "prompt", NULL, "With password: read the password from the terminal or standard input; default a random one"},
    RESULT_OPTION,
    OPTIONS_END,
};
static const struct cli_option allow_options[] = {
    {0, "remove", NULL, "Remove these networks' rules"},
    {0, "dry-run", NULL, "Report what the change would do, and store nothing"},
    {'f', "format", "FORMAT", "Output format: pretty or json"},
    OPTIONS_END,
};
static const struct cli_option vip_options[] = {
    {0, "site", "NAME", "Only for the hosts of this site"},
    {0, "force", NULL, "Do not ask before the present address goes away"},
    RESULT_OPTION,
    OPTIONS_END,
};
static const struct cli_option activity_options[] = {
    {'m', "member", "NAME", "Name of a member; default the primary"},
    {0, "since", "TIME", "Show the history from then on, as in 'yesterday 22:00' or '2 hours ago'"},
    {0, "until", "TIME", "Show the history up to then; without --since, one hour"},
    {'f', "format", "FORMAT", "Output format: pretty, json, yaml"},
    OPTIONS_END,
};
static const struct cli_option query_options[] = {
    {'c', "command", "SQL", "The statement to run"},
    {'f', "file", "FILE", "Read it from FILE, - for standard input"},
    {'d', "dbname", "NAME", "Database"},
    {'U', "username", "NAME", "User; default libpq's, or else on a database host the superuser"},
    {0, "password", NULL, "Ask for the password"},
    ROLE_OPTION,
    {'m', "member", "NAME", "Name of a member"},
    {0, "format", "FORMAT", "Output format: tsv (default), pretty, json, yaml, yml"},
    {0, "delimiter", "TEXT", "Between the columns of tsv, default a tab"},
    WATCH_OPTIONS,
    GROUP_OPTION,
    OPTIONS_END,
};
static const struct cli_option validate_options[] = {
    {'i', "ignore-listen-port", NULL, "Do not check whether the ports are free"},
    {'p', "print", NULL, "Print the effective configuration, passwords included"},
    {0, "witness", NULL, "It is the file of a witness, which has no PostgreSQL"},
    OPTIONS_END,
};
static const struct cli_option migrate_options[] = {
    {'o', "output", "FILE", "The file to write; default /etc/pgquorum/pgquorum.yml"},
    {0, "force", NULL, "Replace that file; otherwise an existing one is only checked"},
    {0, "raft-port", "PORT", "Raft port of every member; default 7008"},
    {0, "raft-password-file", "FILE", "The shared secret; default raft.password beside the output"},
    {0, "raft-data-dir", "DIRECTORY", "This node's raft.data_dir"},
    {0, "witness", "HOST:PORT", "Raft address of an additional voter without PostgreSQL"},
    {0, "ignore-key", "KEY", "Go on although pgquorum ignores this key of Patroni's configuration" REPEATS},
    OPTIONS_END,
};
static const struct cli_option generate_options[] = {
    {0, "dsn", "DSN", "How to connect to the running server as a superuser; default: libpq's variables"},
    OPTIONS_END,
};
static const struct cli_option demote_options[] = {
    {0, "host", "HOST", "Host of the remote primary; of a comma-separated list, the primary is used"},
    {0, "port", "PORT", "Its port, or one for each host"},
    {0, "restore-command", "COMMAND", "Fetches WAL from the remote cluster's archive"},
    {0, "primary-slot-name", "NAME", "Slot on the remote primary"},
    {0, "application-name", "NAME", "What the remote primary calls this cluster, whichever member streams from it"},
    {0, "accept-data-loss", NULL, "Demote although the other cluster may lack commits of this one"},
    FORCE_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};

static const struct cli_option promote_options[] = {
    {0, "accept-data-loss", NULL, "Promote although the demoted cluster has WAL that this one lacks"},
    FORCE_OPTION,
    GROUP_OPTION,
    OPTIONS_END,
};

static const struct cli_option takeover_options[] = {
    {0, "lost", "NAME", "A member that is permanently lost; skips the confirmation" REPEATS},
    {0, "candidate", "NAME", "The member to promote, even if another has more WAL"},
    OPTIONS_END,
};
static const struct cli_option recover_options[] = {
    {0, "lost", "NAME", "A member that is permanently lost; skips the confirmation" REPEATS},
    OPTIONS_END,
};
static const struct cli_option raft_options[] = {
    {0, "force", NULL, "Do not ask or check for a majority elsewhere (restore, reseed)"},
    {0, "automatic", NULL, "Reseed only a damaged log, once, and beside a primary, as raft.auto_reseed does"},
    OPTIONS_END,
};

/* The headings of the help. The first step is on top, and rare tasks come last. */
#define START "Get started"
#define WATCH "See how the cluster is doing"
#define USE "Use the database"
#define CONFIGURE "Change settings and secrets"
#define PROTECT "Back up and restore"
#define MAINTAIN "Maintain and upgrade"
#define REPAIR "Repair, replace and remove members"
#define RARE "Rarely needed"

/* task, name, summary, usage, example, function, options. The rows of one task stand together. */
static const struct cli_verb verbs[] = {
    {START, "init", "Start a cluster on this host, with a new or an existing database", "[OPTIONS]",
     "init --adopt /var/lib/postgresql/15/main", init_verb, init_options},
    {START, "join", "Add this host to a cluster; without a token, follow the configured node until it is a member",
     "[OPTIONS] [TOKEN]...", "join --token-file token.txt", join_verb, join_options},
    {START, "token", "Create, list or revoke join tokens", "[OPTIONS] {create|list|revoke ID}", "token create --uses 2",
     token_verb, token_options},
    {WATCH, "status", "Show on one screen whether all is well, the members, their addresses and the last backup",
     "[OPTIONS]", "status", doctor_verb, status_options},
    {WATCH, "logs", "Print the logs of this host's agent and PostgreSQL", "[OPTIONS]", "logs -f", logs_verb,
     logs_options},
    {WATCH, "list", "List the members of a cluster", "[OPTIONS] [CLUSTER_NAMES]...", "list -W", list_verb,
     list_options},
    {WATCH, "doctor", "Report problems and risks, with advice", "[OPTIONS] [CLUSTER_NAME]", "doctor", doctor_verb,
     doctor_options},
    {WATCH, "activity", "Show why clients wait or fail: connections, locks, statements and errors", "[OPTIONS]",
     "activity --member node2", activity_verb, activity_options},
    {WATCH, "explain", "Explain why there is a leader or none, and what a loss would mean", "[OPTIONS] [CLUSTER_NAME]",
     "explain", explain_verb, report_options},
    {WATCH, "history", "Show the history of failovers and switchovers", "[OPTIONS] [CLUSTER_NAME]", "history -f json",
     history_verb, history_options},
    {WATCH, "notify", "Show or set up who is told of alarms and failovers; a URL is read from the prompt",
     "[OPTIONS] [url|heartbeat|mail ADDRESS...|command COMMAND|test|off CHANNEL]",
     "notify mail dba@example.com --server smtps://mail.example.com --user dba", notify_verb, notify_options},
    {WATCH, "health", "Ask this host's agent one question, for scripts and probes: exit 0 for yes, 1 for no",
     "[OPTIONS] [ready|settled|alive|primary|may-stop]", "health may-stop", health_verb, health_options},
    {USE, "psql", "Run psql as a superuser on the primary, with any arguments of psql", PASSED_ON,
     "psql -d app <script.sql", psql_verb, NULL},
    {USE, "database", "Create, import or list databases, or set a role's password. SOURCE is a server's URI or a dump",
     "[OPTIONS] {create NAME|import SOURCE|list|password ROLE|repair-roles}",
     "database import postgresql://shop@old.example.com/shop", database_verb, database_options},
    {USE, "allow", "Admit clients from a network; without one, list the rules of pg_hba.conf", "[OPTIONS] [NETWORK]...",
     "allow 10.1.0.0/16", allow_verb, allow_options},
    {USE, "vip", "Show, set or remove the virtual IP, an address that follows the primary",
     "[OPTIONS] [set ADDRESS/PREFIX|remove]", "vip set 10.0.0.100/24", vip_verb, vip_options},
    {USE, "dsn", "Print a connection string", "[OPTIONS] [CLUSTER_NAME]", "dsn -f uri --dbname app", dsn_verb,
     dsn_options},
    {USE, "query", "Run SQL on a member", "[OPTIONS] [CLUSTER_NAME]", "query -r replica -c 'SELECT now()'", query_verb,
     query_options},
    {USE, "pgbouncer", "Install PgBouncer on this host, and let the agent manage it", "[OPTIONS] setup",
     "pgbouncer setup", pgbouncer_verb, pgbouncer_options},
    {CONFIGURE, "show-config", "Show the dynamic configuration", "[OPTIONS] [CLUSTER_NAME]", "show-config --versions",
     show_config_verb, show_config_options},
    {CONFIGURE, "edit-config", "Edit the dynamic configuration", "[OPTIONS] [CLUSTER_NAME]",
     "edit-config -s synchronous_mode=quorum -p work_mem=16MB", edit_config_verb, edit_config_options},
    {CONFIGURE, "certificate", "Show the certificates that clients see, or install or renew your own",
     "[OPTIONS] [install FILE...|remove]", "certificate install --name db.example.com fullchain.pem privkey.pem",
     certificate_verb, certificate_options},
    {CONFIGURE, "rotate", "Replace the cluster's secrets: all of them, or those named",
     "[OPTIONS] [raft|api|database|authority]...", "rotate --now", rotate_verb, rotate_options},
    {PROTECT, "backup", "Set up backups, take one, list them, or test a restore", "[OPTIONS] {setup|now|list|verify}",
     "backup setup --repository /mnt/backup --keep 14d", backup_verb, backup_options},
    {PROTECT, "restore", "Find a mistake in the backups, and restore the rows of tables or the whole cluster",
     "[OPTIONS] [find|table NAME...|status|psql|dump|switch|cancel|undo|finish|allow-jobs] [-- PROGRAM_OPTIONS...]",
     "restore table orders --dbname app --to 2030-01-01T10:30", restore_verb, restore_options},
    {PROTECT, "scrub", "Verify every page of every member, and heal a damaged member from a clean one", "[OPTIONS]",
     "scrub", scrub_verb, scrub_options},
    {MAINTAIN, "switchover", "Hand over to a replica: the best one, or a named candidate", "[OPTIONS] [CLUSTER_NAME]",
     "switchover --candidate node2 --scheduled 2030-01-01T03:00", switchover_verb, switchover_options},
    {MAINTAIN, "reboot", "Reboot this host in its turn, after a switchover if it is the primary", "[OPTIONS]", "reboot",
     reboot_verb, reboot_options},
    {MAINTAIN, "restart", "Restart PostgreSQL of members", "[OPTIONS] [CLUSTER_NAME] [MEMBER_NAMES]...",
     "restart main --pending --role replica", restart_verb, restart_options},
    {MAINTAIN, "restart-agent", "Replace this host's agent with the installed program; PostgreSQL keeps running",
     "[OPTIONS]", "restart-agent", restart_agent_verb, restart_agent_options},
    {MAINTAIN, "reload", "Reload the configuration of members", "[OPTIONS] [CLUSTER_NAME] [MEMBER_NAMES]...",
     "reload node2", reload_verb, members_options},
    {MAINTAIN, "upgrade", "Upgrade the cluster to a new major version of PostgreSQL",
     "[OPTIONS] [status|finish|rollback|cancel]", "upgrade --to 18", upgrade_verb, upgrade_options},
    {MAINTAIN, "pause", "Disable automatic failover", "[OPTIONS] [CLUSTER_NAME]", "pause --wait", pause_verb,
     pause_options},
    {MAINTAIN, "resume", "Enable automatic failover", "[OPTIONS] [CLUSTER_NAME]", "resume --wait", resume_verb,
     resume_options},
    {MAINTAIN, "procedure", "Follow or cancel the cluster's newest procedure, such as a rolling restart",
     "[OPTIONS] {attach|cancel}", "procedure attach", procedure_verb, NULL},
    {MAINTAIN, "flush", "Discard scheduled events", "[OPTIONS] [CLUSTER_NAME] [MEMBER_NAMES]... {restart|switchover}",
     "flush node2 restart", flush_verb, members_options},
    {REPAIR, "failover", "Fail over to a given replica", "[OPTIONS] [CLUSTER_NAME]", "failover --candidate node2",
     failover_verb, failover_options},
    {REPAIR, "reserve", "When all disks are full: release their reserve, and later admit the applications again",
     "[OPTIONS] [status|release|admit]", "reserve release", reserve_verb, reserve_options},
    {REPAIR, "reinit", "Recreate members", "[OPTIONS] [CLUSTER_NAME] [MEMBER_NAMES]...", "reinit node3 --wait",
     reinit_verb, reinit_options},
    {REPAIR, "replace", "Let a new member take the place of an old one",
     "[OPTIONS] [CLUSTER_NAME] OLD_MEMBER NEW_MEMBER", "replace node3 node4 --wait", replace_verb, replace_options},
    {REPAIR, "remove", "Remove a member from the cluster", "[OPTIONS] [CLUSTER_NAME] MEMBER_NAME", "remove node3",
     remove_verb, remove_options},
    {REPAIR, "leave", "Remove the node of this configuration file from the cluster", "[OPTIONS]", "leave", leave_verb,
     remove_options},
    {REPAIR, "reset", "Undo init or join on this host: move its files aside, and delete nothing", "[OPTIONS]", "reset",
     reset_verb, reset_options},
    {REPAIR, "readdress", "Apply the addresses in this node's configuration file, without a restart", "[OPTIONS]",
     "readdress", readdress_verb, group_options},
    {REPAIR, "takeover", "Promote a survivor after the primary and its majority are lost", "[OPTIONS]",
     "takeover --lost node1", takeover_verb, takeover_options},
    {REPAIR, "recover", "Continue with this node alone after the majority is permanently lost", "[OPTIONS]",
     "recover --lost node1 --lost node3", recover_verb, recover_options},
    {RARE, "topology", "Print the members of a cluster as a tree", "[OPTIONS] [CLUSTER_NAMES]...", "topology",
     topology_verb, topology_options},
    {RARE, "slots",
     "Show the replication slots on every member; check one for a consumer; wait until all survive a failover",
     "[OPTIONS] [CLUSTER_NAME | check SLOT | wait [SLOT]]", "slots check cdc --lsn 16/B374D848", slots_verb,
     slots_options},
    {RARE, "state", "Print the replicated state as JSON", "[OPTIONS] [KEY]", "state members/node1", state_verb, NULL},
    {RARE, "raft", "Work on the Raft directory of this node", "[OPTIONS] {inspect|backup FILE|restore FILE|reseed}",
     "raft backup demo.raft", raft_verb, raft_options},
    {RARE, "demote-cluster", "Make this cluster follow another one", "[OPTIONS] [CLUSTER_NAME]",
     "demote-cluster --host 10.1.0.1 --port 5432", demote_cluster_verb, demote_options},
    {RARE, "promote-cluster", "Make a cluster that follows another one independent", "[OPTIONS] [CLUSTER_NAME]",
     "promote-cluster", promote_cluster_verb, promote_options},
    {RARE, "migrate", "Prepare this node's move from a running Patroni", "[OPTIONS] PATRONI_YML",
     "migrate /etc/patroni/config.yml", migrate_verb, migrate_options},
    {RARE, "validate-config", "Check a configuration file", "[OPTIONS] [CONFIG_FILE]",
     "validate-config /etc/pgquorum/pgquorum.yml", validate_config_verb, validate_options},
    {RARE, "generate-config", "Write a configuration for a running PostgreSQL", "[OPTIONS] [FILE]",
     "generate-config --dsn 'host=/tmp user=postgres' /etc/pgquorum/pgquorum.yml", generate_config_verb,
     generate_options},
    {RARE, "generate-sample-config", "Write a sample configuration", "[FILE]", "generate-sample-config sample.yml",
     generate_sample_config_verb, NULL},
    {RARE, "run", "Run the agent of this node", "CONFIG_FILE", "run /etc/pgquorum/pgquorum.yml", NULL, NULL},
    {RARE, "witness", "Run a voter without PostgreSQL", "CONFIG_FILE", "witness /etc/pgquorum/pgquorum.yml", NULL,
     NULL},
    {RARE, "container",
     "Run a member from environment variables; a subcommand applies their member list or a new secret",
     "[OPTIONS] [scale|new-secret]", "container scale --force", container_verb, container_options},
    {RARE, "completion", "Print the completion script for bash", "", "completion > /etc/bash_completion.d/pgquorum",
     completion_verb, NULL},
    {RARE, "manual", "Print the manual page (troff)", "", "manual | man -l -", manual_verb, NULL},
    {RARE, "version", "Print the version of this program or of members", "[OPTIONS] [CLUSTER_NAME] [MEMBER_NAMES]...",
     "version main", version_verb, version_options},
    {RARE, "help", "Show the commands, or the options of one", "[COMMAND]", "help switchover", help_verb, NULL},
};

const struct cli_verb *cli_verbs(size_t *ret_n)
{
    *ret_n = sizeof(verbs) / sizeof(verbs[0]);
    return verbs;
}
