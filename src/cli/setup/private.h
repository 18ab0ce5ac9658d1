#ifndef PGQUORUM_CLI_SETUP_PRIVATE_H
#define PGQUORUM_CLI_SETUP_PRIVATE_H

#include "cli/setup/setup.h"

#include <limits.h>

/* Helpers of the commands that set up or reset a host. setup.h has their main steps and return values. */

/* The first line of a file that `init` or `join` wrote, by which a repeated command recognises it. */
#define SETUP_SIGNATURE "# Written by `pgquorum %s`.\n"

#define SERVER_KEY "postgresql.key"

#define PGBOUNCER_COMMENT "This host's PgBouncer. The agent keeps its databases, logins and certificate current."

enum { DEFAULT_PORT = 5432, DEFAULT_RAFT_PORT = 7008, PGBOUNCER_PORT = 6432 };

/* ---- setup.c ---- */

/* Makes s->file the configuration of the command line client. */
int setup_load(struct setup *s);
/* Does the text start with SETUP_SIGNATURE of that command? */
bool signed_by(const char *text, const char *command);
/* The file that holds the plan of an unfinished `reset`. */
void setup_reset_journal(const struct setup *s, char ret[PATH_MAX]);
/* Fails because the other of `init` and `join` wrote the file. */
int setup_already_configured(struct setup *s);
/* Records this user as the account that runs the agent. */
int setup_use_account(struct setup *s, uid_t uid);
/* In a repeated run: the value of the flag must be the one in the file, where NULL is none. */
int setup_check_flag(struct setup *s, const char *flag, const char *given, const char *stored);
/* The name, unless it is NULL, must be fit for a cluster, a member, a database or a role. `what` begins the error. */
int setup_check_name(struct setup *s, const char *what, const char *name);
/* An absolute path without a trailing slash; `ret` stays as it is if the flag is absent. */
int setup_path_flag(struct setup *s, const char *flag, char ret[SETUP_PATH_LEN]);

/* ---- output.c ---- */

/* Consent to what `situation` describes: by --stop-existing, or by a question on the terminal. `choices` lists the
 * flags for those who decline or cannot be asked. */
int setup_consent(struct setup *s, const char *situation, const char *question, const char *choices);

/* ---- program.c ---- */

struct setup_command {
    const char *const *argv;
    const char *input; /* standard input, NULL none */
    bool as_account;   /* as the agent's user */
    bool patient;      /* it may wait for a checkpoint or for crash recovery */
};
/* Appends the words of a command for the operator to paste, quoted for the shell. The list ends with NULL. */
void append_shell_words(struct buf *out, const char *const *words);
/* Runs a program without a shell, in the C locale. True if it exits with 0. Standard output and error are in *output,
 * which the caller closes in any case. */
bool setup_run(const struct setup *s, const struct setup_command *program, struct buf *output);
/* The same as the agent's user, in the form of needs_host.run. */
bool setup_run_as_account(const void *setup, const char *const *argv, struct buf *output);
/* As setup_run; a failure is recorded with the program's output. */
int program_require(struct setup *s, const struct setup_command *program);
bool program_succeeds(const struct setup *s, const char *const *argv, bool as_account);
/* program_require for systemctl; the arguments may be NULL. */
int systemctl(struct setup *s, const char *action, const char *first, const char *second);
/* test(1), such as "-w", as the agent's user. */
bool account_can(const struct setup *s, const char *test, const char *path);
bool systemd_runs(void);
const char *setup_socket_dir(const struct setup *s);

/* ---- files.c: paths are absolute, and root follows only its own symbolic links (account.h) ---- */

/* Opens a file for reading. Returns -1 with errno set on failure. */
int file_open(const struct setup *s, const char *path);
/* file_load for the result of file_open, which it closes. */
bool file_drain(int fd, struct buf *ret);
/* A whole text file; false with errno set. The caller closes *ret in any case. */
bool file_load(const struct setup *s, const char *path, struct buf *ret);
/* The same with the permissions of the agent's user, for a file that this user names and will get a copy of. */
bool file_load_as_account(const struct setup *s, const char *path, struct buf *ret);
/* Replaces the file atomically and durably. It belongs to the agent's user. 0 or an errno value. */
int file_store(const struct setup *s, const char *path, const char *text, mode_t mode);
/* The same for a file that all may read, with the directories above it. If root writes it, it stays root's. */
int file_store_public(const struct setup *s, const char *path, const char *text);
/* Gives the file its final name in the same directory, durably. 0 or an errno value. */
int file_commit(const struct setup *s, const char *from, const char *to);
/* Turns the result of file_store or file_commit into 0, or the exit code with the failure recorded. */
int write_outcome(struct setup *s, const char *path, int error);
bool file_remove(const struct setup *s, const char *path);
/* What to add to the message when access to the path was denied; may be "". */
const char *access_hint(const char *path);
/* Creates a directory with its parents. With `private` it belongs to the agent's user alone. */
int directory_make(struct setup *s, const char *path, bool private);
bool same_directory(const char *a, const char *b);
/* Whether the path is that directory or lies below it, by their names alone. */
bool path_is_within(const char *path, const char *directory);
/* Missing, or empty apart from files whose names begin with `prefix` (NULL: none). False also if it cannot be read. */
bool directory_holds_only(const char *path, const char *prefix);

/* ---- postgres.c ---- */

/* The process ID of the server that runs on the data directory, 0 none. */
pid_t postmaster_of(const struct setup *s, const char *data_dir);

/* ---- debian.c ---- */

/* With port 0, the cluster whose data is in s->data_dir; else another one that has the port now or at the next boot. */
bool debian_find(const struct setup *s, int port, struct debian_cluster *ret);
/* Writes `mode` ("auto", "manual" or "disabled") to its start.conf. */
int debian_set_start(struct setup *s, const struct debian_cluster *cluster, const char *mode);
/* pg_ctlcluster with "start" or "stop". */
int debian_control(struct setup *s, const struct debian_cluster *cluster, const char *action);

/* ---- server_units.c ---- */

/* With port 0, the enabled unit whose data is in s->data_dir; else one that has the port now or at the next boot. */
bool server_unit_find(const struct setup *s, int port, struct server_unit *ret);

/* ---- host.c ---- */

/* A non-blocking socket at a numeric address, or a negative errno. */
int tcp_listen(const char *host, unsigned port);
/* The part of setup_check_host for ports. `own_server`: the server that is being adopted listens on s->port. */
int setup_check_ports(struct setup *s, bool own_server);
/* The Raft directory that a node of this cluster gets must be unused. */
int setup_check_raft_dir(struct setup *s, const char *scope, char ret[SETUP_PATH_LEN]);

/* ---- memory.c ---- */

/* --memory, or what the kernel and this process's control groups leave. */
int memory_available(struct setup *s, uint64_t *ret_mb);
void memory_size(struct setup *s, uint64_t mb, json_t *parameters);
#define NOT_APPLIED "the cluster exists, so --%s was not applied. To apply it: sudo "
/* Warns if --memory gives other sizes than these. */
int memory_warn_of_change(struct setup *s, const json_t *parameters);
/* Chooses new memory settings if those of a backup are too large for this host. */
void memory_fit(struct setup *s, json_t *parameters);
/* Fails if the cluster's `shared_buffers` (NULL: not set) would take more than half of this host's memory. */
int memory_check(struct setup *s, const json_t *shared_buffers);

/* ---- application.c ---- */

/* PostgreSQL, pgquorum or PgBouncer uses this name. */
bool role_reserved(const char *name);
int application_check_name(struct setup *s);
/* Creates whichever of the database and its owner is missing. `options` are those of CREATE DATABASE: any of encoding,
 * lc_collate and lc_ctype. It may be NULL. */
int application_create(struct setup *s, const char *name, const json_t *options);
/* Prints the connection strings. Without a name, `init` takes `postgres`, and the others look for one. */
void application_show(struct setup *s, const char *name);
/* Prints only one of them: the URL for every driver if the cluster has one address, or else libpq's list of hosts.
 * Without a role it takes the database's name. */
void application_show_one(struct setup *s, const char *name, const char *role);

/* ---- pgbouncer.c ---- */

/* Installs the package if it is missing, and refuses an edited pgbouncer.ini or a port that is in use. */
int pgbouncer_check(struct setup *s);
/* Refuses a --pool-mode that is unknown, or that differs from what this host is set up with. */
int pgbouncer_check_mode(struct setup *s);
/* Adds this host's paths and port to the `pgbouncer` section of a new configuration. Its pool_mode gives way to
 * --pool-mode and to an existing pgbouncer.ini. */
void pgbouncer_describe(const struct setup *s, json_t *section);
/* Once the cluster runs: writes pgbouncer.ini, starts PgBouncer and tries a login. Does nothing unless the
 * configuration has pgbouncer.manage_access. */
int pgbouncer_start(struct setup *s);
/* Its two parts. The second loads cli->config again. */
int pgbouncer_launch(struct setup *s);
int pgbouncer_try_login(struct setup *s);
/* Stops the managed PgBouncer for `reset`, because no agent would point it at a new primary any more. */
int pgbouncer_stop(struct setup *s);

/* ---- write.c ---- */

/* Stores the text of a configuration file at `path`, and checks that the agent could run with it. */
int setup_write_draft(struct setup *s, struct buf *text, const char *path, mode_t mode);
/* Excludes another init, join or reset until setup_close. It creates the directory of the configuration file. */
int setup_lock_directory(struct setup *s);
/* Calls setup_lock_directory, and fails if another command has written the configuration file meanwhile. */
int setup_lock(struct setup *s);
/* Whether the file exists and pgquorum did not write it. */
bool file_is_operators(const struct setup *s, const char *path);
enum { FILES_POSTGRES = 1, FILES_AUTHORITY = 2, FILES_API = 4 };
/* Fails if the operator or another node has a file where these certificates or their keys would go. setup_write checks
 * this too; call it to refuse before anything is changed. */
int setup_check_certificates(struct setup *s, unsigned files);

#endif
