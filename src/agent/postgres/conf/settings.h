#ifndef PGQUORUM_POSTGRES_SETTINGS_H
#define PGQUORUM_POSTGRES_SETTINGS_H

#include "agent/postgres/io/files.h"
#include "os/sqlrun.h"
#include "pgquorum/buf.h"
#include "pgquorum/config.h"
#include "pgquorum/postgres.h"

struct settings {
    json_t *member_hosts;           /* member_rules.h */
    bool running;                   /* a background job is on its way */
    bool again;                     /* wants changed meanwhile */
    char service[PG_PATH_LEN + 32]; /* settings_service() */
    const char *service_extra[2];
    bool promoting;       /* the files that are being made are for the moment of promotion */
    bool synced;          /* ... for a start on data that pg_rewind has synced file by file */
    json_t *restoring;    /* ... for the recovery of a restored backup, with these settings; else NULL */
    bool keep_auto;       /* ... whose own are in postgresql.auto.conf */
    json_t *held;         /* limits of a standby that wait for the primary to be restarted with less */
    bool pending_changed; /* what waits for a restart is to be asked for */
    bool reload_forced;   /* reload although nothing changed (adoption, SIGHUP) */
    uv_timer_t timer;     /* pending restarts are asked for a while after a reload */
    struct sql *sql;
    uint64_t warned_hash;
};
/* Add everything that has to be written for a server in this role. Parameters as used for the
 * command line are returned as a new reference. */
json_t *settings_files(struct pg *pg, bool standby, struct files *files);
/* The generated postgresql.conf, and the file that it includes. */
void settings_conf_path(const struct pg *pg, char ret[PG_PATH_LEN]);
void settings_include(const struct pg *pg, char ret[PG_PATH_LEN]);
/* The lines of "pg_hba" or "pg_ident" for a role; NULL none. */
const json_t *settings_access_list(const struct pg *pg, const char *setting, const char *role);
void settings_access_text(const struct pg *pg, const json_t *list, struct buf *out);
/* The running server has the newest settings, and has been asked about them. */
bool settings_loaded(const struct pg *pg);
/* "--config-file=..." for the server program. */
void settings_config_option(const struct pg *pg, char ret[PG_PATH_LEN + 32]);
/* Apply wants to the running server in the background. */
void settings_apply(struct pg *pg);
void settings_server_up(struct pg *pg);
void settings_close(struct pg *pg);
/* Connection strings: the upstream as role (replication or rewind). */
void settings_conninfo(struct pg *pg, const struct config_role *role, const struct pg_upstream *up,
                       bool with_name, struct buf *out);
/* The string for pg_basebackup or pg_rewind: the order's upstream, with pinned settings. */
void settings_program_conninfo(struct pg *pg, const struct config_role *role, enum session_kind kind, struct buf *out);
/* Environment for a program that gets such a string: where the passwords of client keys are. NULL: there are none, and
 * the operator's own service file counts. */
const char *const *settings_service(struct pg *pg);
const struct config_role *settings_rewind_role(const struct pg *pg);
/* A superuser connection to the local server. `options` override the pinned settings (session.h); NULL none. */
void settings_local_params(struct pg *pg, struct sql_params *params, const char *application_name,
                           const char *options);
/* A replication connection to the local server. */
void settings_local_replication_params(struct pg *pg, struct sql_params *params);
/* The order's upstream: its host n, of several. False: it has no more. The replication role gets a replication
 * connection. */
bool settings_upstream_params(struct pg *pg, const struct config_role *role, unsigned n, struct sql_params *params);
/* The same for another server than the order's upstream. */
bool settings_server_params(struct pg *pg, const struct pg_upstream *up, const struct config_role *role, unsigned n,
                            struct sql_params *params);
/* Local superuser connection as text without password. */
void settings_local_conninfo(struct pg *pg, struct buf *out);
/* The password file for connections to `up` and to the local server. */
void settings_add_pgpass(struct pg *pg, const struct pg_upstream *up, struct files *files);

#endif
