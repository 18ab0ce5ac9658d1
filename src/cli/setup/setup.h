#ifndef PGQUORUM_CLI_SETUP_H
#define PGQUORUM_CLI_SETUP_H

#include "cli/internal.h"
#include "cli/setup/options.h"
#include "pgquorum/base/err.h"

#include <sys/types.h>

/* The steps on this host that `init` and `join TOKEN` share. Functions that return int return 0 or the exit code, with
 * the error already recorded. A command runs them in this order:
 *
 *   setup_open
 *   unless s->resumed:
 *       setup_choose_address, setup_find_postgres, setup_check_host    these change nothing
 *       setup_write                                                    the configuration file comes last
 *   setup_start
 *   if s->running: setup_wait
 *   return setup_close(s, rv)
 */

enum setup_exit {
    SETUP_FAILED = 1,
    SETUP_USAGE = 2,
    SETUP_UNDECIDED = CLI_UNDECIDED, /* there is no terminal to ask on, and the message names the flag */
    SETUP_TIMEOUT = 4,               /* the node is configured but not ready yet; repeat the command */
};

enum { SETUP_PATH_LEN = 400, SETUP_HOST_LEN = 240 };

/* A cluster of Debian's postgresql-common, in /etc/postgresql/MAJOR/NAME. */
struct debian_cluster {
    unsigned major; /* 0: none */
    char name[NAME_LEN], config_dir[SETUP_PATH_LEN], data_dir[SETUP_PATH_LEN];
    int port;
    char start[16]; /* its start.conf: "auto" starts it at boot */
    bool running;
};

/* The systemd service of an RPM package of PostgreSQL. */
struct server_unit {
    char name[NAME_LEN]; /* "": none */
    char data_dir[SETUP_PATH_LEN];
    bool enabled, running;
};

struct setup {
    struct cli *cli;
    const char *command; /* "init", "join", "reset", "pgbouncer", "database" or "container" */
    bool json, interactive, quiet;
    bool witness;   /* set it before setup_find_postgres; from the file if resumed */
    bool resumed;   /* `init` or `join` wrote the file earlier; cli->config and the values below come from it */
    bool founder;   /* if resumed: it was `init` */
    bool changed;   /* this run has changed the host */
    bool running;   /* after setup_start: the agent runs. If not, the command that starts it has been printed. */
    json_t *result; /* the JSON output; add your own fields */
    unsigned timeout_s;
    int lock_fd;

    /* This host. setup_open fills in flags and defaults. */
    char file[SETUP_PATH_LEN], directory[SETUP_PATH_LEN]; /* the configuration file, and its directory */
    char user[NAME_LEN], home[SETUP_PATH_LEN];            /* the account that runs the agent */
    uid_t uid;
    gid_t gid;
    char default_scope[NAME_LEN];            /* of `init`; "": the usual one */
    char name[NAME_LEN], site[NAME_LEN];     /* site "": none */
    char address[SETUP_HOST_LEN];            /* a host name, or numeric without brackets */
    char ip[NAME_LEN], subnet[NAME_LEN + 4]; /* of that address; subnet as 10.0.0.0/24 */
    int port, raft_port, api_port, pgbouncer_port;
    unsigned major;
    char bin_dir[SETUP_PATH_LEN], data_dir[SETUP_PATH_LEN];
    char raft_dir[SETUP_PATH_LEN];   /* "": the default */
    struct debian_cluster to_stop;   /* the user has agreed that setup_write stops it */
    struct server_unit unit_to_stop; /* ... or this */
    json_t *own;                     /* a document that setup_write lays over the generated one, or NULL; owned */
    json_t *more_names;              /* an array of further names for its certificates, or NULL */
};

/* Reads SETUP_OPTIONS and -c. Fails if the file exists and neither `init` nor `join` wrote it, or if a flag contradicts
 * it. Call setup_close whatever it returns. */
int setup_open(struct setup *s, struct cli *cli, const char *command);
/* Adds "changed" and this host's fields to the result. Returns exit_code. */
int setup_close(struct setup *s, int exit_code);

/* ---- output.c ---- */

/* A line on standard output; with JSON output, on standard error. */
void setup_say(const struct setup *s, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
void setup_warn(struct setup *s, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* Prints and records the error. Returns exit_code. */
int setup_fail(struct setup *s, int exit_code, const char *fmt, ...) __attribute__((format(printf, 3, 4)));

/* ---- address.c ---- */

/* --address; else `preferred` if it is not NULL (join: the local address of its connection to the member); else the
 * host's only address; else it asks. */
int setup_choose_address(struct setup *s, const char *preferred);
/* "address:port", with brackets for IPv6. */
void setup_endpoint(const struct setup *s, int port, char ret[ADDR_LEN]);

/* ---- postgres.c ---- */

/* Sets bin_dir, major and the default data_dir from --bin-dir, or the installed version `major` (0: the newest).
 * The error names the versions that are installed. Does nothing for a witness. */
int setup_find_postgres(struct setup *s, unsigned major);

/* ---- host.c ---- */

/* The ports are free and the data directory is empty. If a package's server has PostgreSQL's port, or would take it
 * at the next boot, this needs --stop-existing or asks. That server may listen until setup_write stops it. */
int setup_check_host(struct setup *s);
/* Refuses options of a new host that break later (names.h). `scope` is "" if the host cannot choose it. */
int setup_check_names(struct setup *s, const char *scope);

/* ---- write.c ---- */

/* Stops that server, then creates the directories, the certificate and the configuration file from a description of the
 * cluster (pgquorum/config/cluster_description.h) and this host's values. Afterwards cli->config is that file. */
int setup_write(struct setup *s, const json_t *description);

/* Only the certificates and the file, in place of earlier ones. */
int setup_rewrite(struct setup *s, const json_t *description);

/* ---- service.c and own_agent.c ---- */

/* Enables and starts pgquorum.service. Without systemd, or with --no-start, prints the command to run instead. */
int setup_start(struct setup *s);
/* Stops and disables pgquorum.service, if it is what runs this node, and the PgBouncer that it manages. */
int setup_stop(struct setup *s);
/* Undoes what setup_start has changed in the unit of a witness. */
int setup_restore_unit(struct setup *s);
/* For a command that fails after it has reset the host: the options that give the node its former settings. */
void setup_warn_of_options(struct setup *s);
/* GET from the local agent: a new reference, NULL unless it answers 200 with JSON. */
json_t *setup_get(const struct setup *s, const char *path);

enum { SETUP_WAITING = -1 };
/* Returns SETUP_WAITING, 0 when done, or the result of setup_fail. It may describe the progress. */
typedef int (*setup_check)(struct setup *s, void *ctx, char progress[CLI_TEXT_LEN]);
/* Calls `check` as the agent's user five times a second and prints the progress when it changes. Gives SETUP_TIMEOUT
 * once the progress has not changed for --timeout seconds. */
int setup_wait(struct setup *s, setup_check check, void *ctx);

#endif
