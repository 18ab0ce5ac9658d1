#ifndef PGQUORUM_CONFIG_H
#define PGQUORUM_CONFIG_H

#include "pgquorum/base/buf.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/base/vip_address.h"
#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/* The local configuration: a Patroni YAML file (spec/configuration.md) merged with the environment
 * (PATRONI_*, then PGQUORUM_* with the same tails, which win), checked against one table of keys.
 * All strings are owned by the struct; NULL means "not given" unless a default is stated. */

struct config_role { /* postgresql.authentication.<role> */
    char *username, *password;
    char *sslmode, *sslcert, *sslkey, *sslpassword, *sslrootcert, *sslcrl, *sslcrldir;
    char *gssencmode, *channel_binding, *sslnegotiation;
};

struct config_list { /* of strings */
    char **items;
    size_t n;
};

struct config_restapi {
    char *listen;          /* host:port, required */
    char *connect_address; /* default: listen */
    bool listen_loopback;  /* ours: also on 127.0.0.1 and ::1, with the same port */
    char *username, *password;
    char *accepted_password; /* ours: also accepted, during a rotation */
    char *certfile, *keyfile, *keyfile_password, *cafile, *ciphers;
    bool allow_http;   /* ours: with certfile, plain HTTP on the same port may read */
    int verify_client; /* 0 none, 1 optional, 2 required */
    struct config_list allowlist;
    bool allowlist_include_members;
    bool allow_unauthenticated; /* ours: unsafe methods from anywhere without credentials */
    json_t *http_extra_headers, *https_extra_headers; /* objects or NULL */
    char *server_tokens;
    int request_queue_size;
};

struct config_ctl {
    bool insecure;
    char *cacert, *certfile, *keyfile, *keyfile_password, *username, *password;
};

struct config_postgresql {
    char *listen;          /* host[,host...]:port */
    char *connect_address; /* host:port */
    char *proxy_address, *data_dir, *config_dir, *pgpass, *bin_dir, *database;
    char *custom_conf, *config_base_name, *krbsrvname;
    bool use_unix_socket, use_unix_socket_repl;
    struct config_role superuser, replication, rewind; /* rewind falls back to superuser */
    json_t *settings; /* object: the local `postgresql` keys that may also be dynamic (parameters,
                         pg_hba, pg_ident, recovery_conf, use_pg_rewind, callbacks, pg_ctl_timeout,
                         create_replica_methods, basebackup, ...). Read through pgconf.h, which
                         overlays it on the dynamic ones. Never NULL. */
    json_t *bin_name; /* object or NULL */
};

struct config_tags {
    bool nofailover, noloadbalance, clonefrom, nosync, nostream;
    int failover_priority, sync_priority; /* default 1 */
    char *replicatefrom;
    json_t *published; /* object: effective tags as shown to others (configuration.md 2.5) */
};

struct config_raft {
    char *data_dir;      /* default /var/lib/pgquorum/<scope>-<name> */
    char *self_addr;     /* host:port, required */
    char *bind_addr;     /* default self_addr */
    struct config_list partner_addrs;
    char *password;
    char *accepted_password; /* also accepted from other nodes, during a rotation */
    char *certfile, *keyfile, *keyfile_password, *cafile;
    bool voter;            /* default true */
    bool auto_bootstrap;   /* default true; `init` and `join` write false */
    bool auto_reseed;      /* `init` writes true */
    char *initial_primary; /* name of the node whose used data directory founds the cluster */
    int election_timeout_ms, heartbeat_ms; /* 500, 200 */
};

struct config_log {
    bool json;
    int level; /* enum log_level */
    char *dir;
    int file_num, mode;
    uint64_t file_size;
    json_t *format;        /* text, or for JSON a list; NULL default */
    char *dateformat;      /* strftime's words */
    json_t *static_fields; /* object or NULL */
    char *trace; /* ours, `log.trace`: path of the safety trace (JSON lines); NULL = off */
};

struct config_vip {
    char *address, *interface;
    struct vip_address parsed; /* family 0: not configured, or a witness */
};

enum { PGBOUNCER_REMOTES_MAX = 8 };

#define PGBOUNCER_SETTINGS_FILE "pgbouncer-settings.ini" /* beside include_file */

struct config_pgbouncer {
    bool configured;
    char *include_file; /* NULL: there is no local PgBouncer */
    json_t *databases;  /* object or NULL */
    bool manage_access; /* the agent also writes PgBouncer's settings for logins, TLS and pooling */
    char *pool_mode;    /* "session" or "transaction"; NULL leaves that to pgbouncer.ini */
    char *host;
    int port;
    char *username, *password, *sslmode, *sslrootcert;
    struct config_list remote;
    int drain_timeout_ms, pause_timeout_ms;
};

struct config_watchdog {
    int mode; /* 0 off, 1 automatic, 2 required */
    char *device;
    int safety_margin; /* seconds; -1: ttl div 2; unset: INT_MIN */
    char *driver;
};

struct config {
    char *scope, *name;
    char *namespace_; /* default "/service" */
    char *site;       /* NULL none */
    struct config_restapi restapi;
    struct config_ctl ctl;
    struct config_postgresql postgresql;
    struct config_tags tags;
    struct config_vip vip;
    struct config_pgbouncer pgbouncer;
    struct config_raft raft;
    struct config_log log;
    struct config_watchdog watchdog;
    bool witness;      /* loaded for a witness: postgresql, bootstrap, watchdog and tags are empty */
    json_t *bootstrap; /* object or NULL: the raw section (dcs, initdb, method, pg_hba, ...) */
    json_t *document;  /* the whole effective document */
    json_t *managed;   /* managed.h: the agent's file, ... */
    json_t *written;   /* ... the document without it, ... */
    json_t *foreign;   /* ... and for each group that another tool owns, why */
};

/* What config_load found: errors make it fail, warnings do not. One line each, ready to print:
 * "FILE:LINE:COLUMN: path: what is wrong, what is expected". */
struct config_report {
    struct buf errors, warnings;
    struct buf ignored; /* CONFIG_CLI: errors in `ctl` and `restapi`, without which the client goes on */
    unsigned errors_nr, warnings_nr;
};

enum config_use {
    CONFIG_RUN,     /* everything the agent needs is required */
    CONFIG_CHECK,   /* the same; ERR_INVALID comes with what could be read, for further checks */
    CONFIG_CLI,     /* nothing is required; used by the command line client */
    CONFIG_WITNESS, /* scope, name, raft and restapi only */
};

/* Load `path` (file or directory of *.yml; NULL: PATRONI_CONFIGURATION or the environment alone).
 * `environ_vars` is the NULL-terminated environment (injected for tests). 0 and *ret_config (free with
 * config_free), or ERR_INVALID / ERR_NOTFOUND / ERR_NOMEM with the report filled. The report is always
 * initialised by this call; close it with config_report_close. Blocking: at start, on reload from the
 * thread pool, and in the CLI. */
int config_load(const char *path, char *const *environ_vars, enum config_use use,
                struct config **ret_config, struct config_report *ret_report);
/* Look at what the configuration names on this machine: binaries, data directory. Problems are appended to
 * the report's errors; 0 or ERR_INVALID. Blocking. */
int config_check_files(const struct config *config, struct config_report *report);
/* An executable in `dir`; NULL: where exec() looks. Blocking. */
bool config_program_exists(const char *dir, const char *name);
void config_free(struct config *config);
/* The section that bootstrap.method names, when it has a command; NULL: a new cluster is made by initdb. */
const json_t *config_bootstrap_method(const struct config *config);
/* A bootstrap by this node would copy an existing database instead of running initdb. */
bool config_bootstrap_restores(const struct config *config);
bool config_is_initial_primary(const struct config *config);
/* Delete the sections of external stores, such as `etcd`. */
void config_remove_stores(json_t *document);
void config_report_close(struct config_report *report);

/* For a reload. refused: whether keys differ that forbid it, and which. keep: moves the values that only a restart can
 * change from `running`, which is only to be freed afterwards, to `next`, and names those that differ. */
bool config_reload_refused(const struct config *running, const struct config *next, char ret_keys[REASON_LEN]);
void config_reload_keep(struct config *running, struct config *next, char ret_keys[REASON_LEN]);

/* Split "host:port" or "[v6]:port" (port optional: default_port then; 0 = required). "*" and "" stay
 * as the host. 0 or ERR_INVALID. */
int config_split_address(const char *address, int default_port, char *ret_host, size_t host_len,
                         int *ret_port);

/* YAML text to JSON (YAML 1.1 scalars as in configuration.md; depth, size and aliases bounded). On
 * error ERR_INVALID and errmsg "line:column: ...". *ret is a new reference. Also used by the CLI for
 * edit-config. */
int yaml_parse(const char *text, size_t len, json_t **ret, char *errmsg);
/* Block-style YAML of a JSON value, keys sorted, as `show-config` prints it. Appends to out. */
void yaml_dump(const json_t *value, struct buf *out);

/* Can a node be called that? At most NAME_LEN - 1 bytes, no slashes, no control characters. */
bool config_name_valid(const char *name);
/* To be freed; NULL without a scope or name, or out of memory. */
char *config_default_raft_dir(const char *scope, const char *name);

enum { WATCHDOG_TTL_MIN_MS = 2000 };
bool config_watchdog_required(const struct config_watchdog *watchdog);
/* Is the watchdog required, although a device's timeout of whole seconds does not fit into this ttl? */
bool config_watchdog_forbids_ttl(const struct config_watchdog *watchdog, uint32_t ttl_ms);
/* Why this node refuses the fraction in that ttl; NULL if it does not, or there is none. */
struct dynconf;
const char *config_fractional_ttl_problem(const struct config *config, const struct dynconf *dynconf);

#endif
