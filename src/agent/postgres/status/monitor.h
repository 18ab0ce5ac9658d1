/* Runs the regular status query on the local server, which supplies its role, WAL positions, walsenders and slots. */
#ifndef PGQUORUM_MONITOR_H
#define PGQUORUM_MONITOR_H

#include "os/sqlrun.h"
#include "pgdata/wal/wal_end.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/log.h"

#include <uv.h>

struct pg;

/* Column numbers of the status query. */
enum status_column {
    COL_IN_RECOVERY,
    COL_STARTED_US,
    COL_PRIMARY_TIMELINE,
    COL_CONTROL_TIMELINE,
    COL_FLUSH,
    COL_INSERT,
    COL_RECEIVED,
    COL_REPLAYED,
    COL_PAUSED,
    COL_DELAYED,
    COL_REPLAYED_US,
    COL_RECEIVER,
    COL_CONNINFO,
    COL_SYNC_NAMES,
    COL_CHECKPOINTER,
    COL_COMMIT_WAITS,
    COL_WAL_BLOCKED,
    COL_EPOCH,
    COL_COMMIT_MODULE,
    COL_MODULE_HAS_GATE,
    COL_MODULE_HOLDS_ALL,
    COL_MODULE_HOLDS_CONSUMERS,
    COL_MODULE_REVISION,
    COL_ARCHIVE_MODE,
    COL_RESTORE,
    COL_LOADED_US,
    COL_STOPPING,
    COL_SENDERS,
    COL_SENDER_TIMEOUT,
    COL_RECEIVER_TIMEOUT,
    COL_SLOTS,
    COL_TLS_LOADED_US,
    COL_TLS_CERT,
    COL_TLS_CA,
    COL_WAL_LEVEL,
    COL_REDO,
    COL_AWAITED,
    COL_PLUGIN_LIST,
    COL_SLOT_WAL_LIMIT,
    COL_ROLES,
    COL_LOGS_CONNECTIONS,
    COL_CHECKSUM_FAILURE,
    COL_CACHE_INTAKE,
    COL_ARCHIVE_COMMAND,
    COL_ARCHIVE_LIBRARY,
    COL_SUMMARIZER_FAILING,
    COL_NEW_DATABASES,
    COL_WAL_TIMELINE,
    STATUS_COLUMNS,
};

/* Why the last status query failed. */
enum query_failure {
    QUERY_ANSWERED,
    QUERY_REFUSED, /* 57P03: the server starts, stops or recovers */
    QUERY_NO_SLOT, /* 53300: too many connections */
    QUERY_TIMED_OUT,
    QUERY_OTHER,
};

struct monitor {
    struct sql *sql;
    const char *prepared; /* the form of the status query that is prepared on this connection */
    bool sample_prepared; /* so is the query of client_sampler.h */
    bool busy, again;     /* a query or connection attempt is on its way; another is wanted */
    uv_timer_t timer;
    uint64_t asked_ms, facts_ms; /* when the newest query was sent, and the one the facts are from */
    bool has_conninfo;           /* the server's primary_conninfo is not empty, as far as known */
    bool receiver_runs;          /* in any state, at the last reading */
    uint64_t heard, heard_ms;    /* changes with each message from the upstream; when it last did */
    unsigned attempts;           /* since the start of the server */
    bool was_up;                 /* the running server has answered once */
    const PGresult *answer;      /* while it is being read */
    enum query_failure failure;
    char errmsg[ERRMSG_LEN];
    struct log_once said;
    unsigned sync_looks;         /* since the two, or the wanted one, differ */
    unsigned sync_ignored_looks; /* since the wanted one was written, while the server shows another */
    uint64_t sync_changed_ms;    /* when our backend first showed this value */
    uint64_t sync_signaled_ms;   /* when the checkpointer was found to have handled its SIGHUP; 0: not yet */
    bool sync_inspecting;        /* a task looks for that */
    bool sync_found;             /* the value was there before this agent asked for any */
};
void monitor_server_started(struct pg *pg);
void monitor_server_gone(struct pg *pg);
void monitor_refresh(struct pg *pg);
/* Close the connection, no queries until the server is started again. */
void monitor_stop(struct pg *pg);

/* A column of the answer, for the consumers of PG_EVENT_STATUS_READ. NULL reads as "", 0 or false. */
const char *monitor_text(const struct pg *pg, enum status_column column);
uint64_t monitor_lsn(const struct pg *pg, enum status_column column);
uint64_t monitor_number(const struct pg *pg, enum status_column column);
bool monitor_bool(const struct pg *pg, enum status_column column);

/* What the server's files and processes show while the query fails (file_status.c). */
struct file_reading {
    bool primary;
    struct wal_position end; /* of the WAL */
    uint64_t replayed_lsn;   /* a lower bound */
    bool receiver_runs, receiver_streams;
};
void monitor_files_read(struct pg *pg, const struct file_reading *reading);
void monitor_set_detached(struct pg *pg, bool detached);
/* Records that the server has loaded this pgquorum.epoch, when the caller has proved that without SQL. */
void monitor_set_epoch(struct pg *pg, uint64_t epoch);

#endif
