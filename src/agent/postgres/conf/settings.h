/* Writes PostgreSQL's configuration files, has the server reload them, and tracks which changes need a restart. */
#ifndef PGQUORUM_POSTGRES_SETTINGS_H
#define PGQUORUM_POSTGRES_SETTINGS_H

#include "agent/postgres/conf/own_files.h"
#include "agent/postgres/io/files.h"
#include "agent/postgres/ops/op.h"
#include "os/sqlrun.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/config/config.h"

struct settings {
    uint64_t wal_keep_bytes; /* the WAL that the newest generated file retains; 0 unknown */
    json_t *member_hosts;    /* member_rules.h */
    bool keeps_out;          /* these two as given to pg_keep_out() */
    char *rejections;
    bool running;                   /* the settings are being applied in the background */
    bool again;                     /* the wanted settings have changed meanwhile */
    char service[PG_PATH_LEN + 32]; /* settings_service() */
    const char *service_extra[2];
    bool promoting;       /* the files that are being made are for the moment of promotion */
    json_t *restoring;    /* ... for the recovery of a restored backup, with these settings; else NULL */
    bool keep_auto;       /* the backup's recovery settings in postgresql.auto.conf must stay */
    bool no_syncfs;       /* the last start has found a file system on which syncfs() is not enough */
    json_t *held;         /* limits of a standby that wait for the primary to be restarted with less */
    bool pending_changed; /* the server must be asked again which settings need a restart */
    bool reload_forced;   /* reload although nothing changed (adoption, SIGHUP) */
    uv_timer_t timer;     /* pending restarts are asked for a while after a reload */
    struct sql *sql;
    uint64_t warned_hash;
    struct own_files own_files;
};
/* Add everything that has to be written for a server in this role. Parameters as used for the
 * command line are returned as a new reference. */
json_t *settings_files(struct pg *pg, bool standby, struct files *files);
/* Writes the files of a running standby. The caller has them reloaded. */
void seq_standby_settings(struct pg *pg, op_next after);
void settings_access_text(const struct pg *pg, const json_t *dynamic, const char *setting, const json_t *list,
                          struct buf *out);
/* The cluster takes no backups any more, but the running server still archives for them. */
bool settings_archiving_ended(const struct pg *pg);
/* The running server has the newest settings, and has been asked about them. */
bool settings_loaded(const struct pg *pg);
/* Somebody waits for that: ask the server now, and not a second after its reload. */
void settings_hurry(struct pg *pg);
/* Whether no operation holds the wanted settings back from the files, and none are being written. */
bool settings_are_written(const struct pg *pg);
/* Applies the wanted settings to the running server, in the background. */
void settings_apply(struct pg *pg);
/* The port's admit_clients(). */
void settings_admit_clients(void *ctx);
/* Sets facts.recovery_stale, for a standby that needs a restart to apply its changed recovery settings. */
void settings_need_restart(struct pg *pg);
void settings_status_read(struct pg *pg);
void settings_query_ended(struct pg *pg);
void settings_server_started(struct pg *pg);
void settings_server_up(struct pg *pg);
void settings_server_gone(struct pg *pg);
void settings_close(struct pg *pg);

#endif
