#ifndef PGQUORUM_PG_H
#define PGQUORUM_PG_H

#include "agent/postgres/archive/archive.h"
#include "agent/postgres/archive/archiver.h"
#include "agent/postgres/archive/backlog.h"
#include "agent/postgres/archive/history_archive.h"
#include "agent/postgres/archive/history_fetch.h"
#include "agent/postgres/archive/outage_watch.h"
#include "agent/postgres/archive/received_wal.h"
#include "agent/postgres/archive/refused_segment.h"
#include "agent/postgres/archive/segment_skip.h"
#include "agent/postgres/background.h"
#include "agent/postgres/callbacks.h"
#include "agent/postgres/conf/commit_module.h"
#include "agent/postgres/conf/conf_check.h"
#include "agent/postgres/conf/connections.h"
#include "agent/postgres/conf/fallback.h"
#include "agent/postgres/conf/in_effect.h"
#include "agent/postgres/conf/restore_command.h"
#include "agent/postgres/conf/settings.h"
#include "agent/postgres/conf/shut_out.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/dead_ends.h"
#include "agent/postgres/io/kept_file.h"
#include "agent/postgres/io/layout.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/ops/compare.h"
#include "agent/postgres/ops/keep_files.h"
#include "agent/postgres/ops/look.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/ops/salvage.h"
#include "agent/postgres/ops/senders.h"
#include "agent/postgres/process.h"
#include "agent/postgres/slots/slots.h"
#include "agent/postgres/status/advance.h"
#include "agent/postgres/status/catch_up.h"
#include "agent/postgres/status/client_sampler.h"
#include "agent/postgres/status/control.h"
#include "agent/postgres/status/failure.h"
#include "agent/postgres/status/file_status.h"
#include "agent/postgres/status/kept_watch.h"
#include "agent/postgres/status/liveness.h"
#include "agent/postgres/status/log_follow.h"
#include "agent/postgres/status/monitor.h"
#include "agent/postgres/status/probe.h"
#include "agent/postgres/status/read_errors.h"
#include "agent/postgres/status/starts.h"
#include "agent/postgres/status/startup.h"
#include "agent/postgres/status/streaming_error.h"
#include "agent/postgres/status/subscriptions.h"
#include "agent/postgres/status/unlogged.h"
#include "agent/postgres/status/unopened.h"
#include "agent/postgres/wal/past_fork.h"
#include "agent/postgres/wal/segment_end.h"
#include "agent/postgres/wal/short_timelines.h"
#include "agent/postgres/wal/summarizer.h"
#include "agent/postgres/wal/tail.h"
#include "agent/postgres/wal/wal_retry.h"
#include "pgquorum/agent/guard.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/ports.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/trace.h"
#include "pgquorum/pgdata/adopted.h"

#include <stdlib.h>

/* The PostgreSQL port (pgquorum/agent/postgres.h): its configuration, what the agent wants, and the modules that last
 * as long as the port. The state of an operation is private to its file in ops/. */

/* A module calls only those below it (docs/internals/architecture.md). Those above get events: pg.c lists its
 * consumers, which run inside pg_notify(), in that order. */
enum pg_event {
    PG_EVENT_OPERATION_POLLS, /* op.c: an operation has begun to wait for a status query */
    PG_EVENT_OTHER_DATA,      /* a task has found other data than we knew of (pgdata/files/claim.c) */
    PG_EVENT_DATA_REPLACED,   /* a clone or rewind has ended, with or without success */
    PG_EVENT_SERVER_STARTED,  /* process.c: or adopted */
    PG_EVENT_SERVER_GONE,     /* facts.run does not say so yet */
    PG_EVENT_RUN_CHANGED,
    PG_EVENT_CONNECTED,    /* monitor.c: monitor.sql is open */
    PG_EVENT_STATUS_READ,  /* monitor_text() has the answer; facts.run and query_ms are still those from before */
    PG_EVENT_QUERY_ENDED,  /* monitor.failure has the outcome */
    PG_EVENT_FIRST_ANSWER, /* of this postmaster */
    PG_EVENT_SETTINGS_DUE, /* the server may have missed a change while it started or recovered */
    PG_EVENT_ANSWERED,     /* the server is up, and all facts of the answer are in place */
    PG_EVENTS
};

/* Any file reads any of the facts. A fact is written by the file that is named beside it, and freed by pg.c.
 *
 * process.c                  run pid start_ticks crashed shut_down adopted
 * ops/op.c                   order order_started_ms progress_percent progress_bytes progress_total
 * ops/look.c                 data data_errmsg data_code replaceable half_rewound dynamic_json dynamic_errmsg reinits
 *                            standby_signal recovery_signal lent untouched provenance new_copy start_record inheritance
 *                            hand_restore
 * ops/salvage.c              salvage_pending salvage_code
 * ops/keep_files.c           files_without_room
 * status/kept_watch.c        kept
 * status/unlogged.c          unlogged
 * ops/discard.c              discarded discarded_ms discarded_unconfirmed
 * io/layout.c                purge_deletes_data
 * status/monitor.c           recovery timeline flush_lsn received_lsn replayed_lsn replayed_us replay_paused
 *                            receiver_streaming receiver_host receiver_port latest_end_lsn archive_recovery detached
 *                            senders senders_nr slots slots_nr awaited_slots slot_wal_limit wal_logical tls
 *                            sender_timeout_ms upstream_silent insert_lsn has_plugin_list plugin_list
 *                            server_version postmaster_start_us epoch_loaded query_ms query_failing login_rejected
 *                            problem replay_delayed login_settings logs_connections checksum_failure cache_intake
 * background.c               origin history history_nr
 * status/catch_up.c          maybe_short
 * status/sync_names.c        sync_names sync_names_loading sync_names_just_found sync_names_set sync_names_shown
 *                            commits_blocked
 * status/file_status.c       files_ms copies_timeline wal_end_lsn wal_end_timeline wal_end_commit_us
 * status/control.c           control checkpoint system_id limits_short in_backup
 * status/starts.c            starts
 * status/advance.c           advanced_ms progress_ms
 * status/liveness.c          liveness
 * status/unopened.c          open_server
 * status/probe.c             storage_ok storage_ms agent_shortage disk_low disk_full
 * status/failure.c           failure failure_code
 * status/read_errors.c       read_errors read_error
 * status/streaming_error.c   streaming_error
 * status/subscriptions.c     subscriptions disabled_subscriptions imports local_commits remote_apply commits_checked
 * status/client_sampler.c    clients client_watch application_watch applications
 * conf/settings.c            reloads reload_us pending_restart pending_restart_reason recovery_stale
 * conf/commit_module.c       holds_all holds_consumers resumes_stream
 * conf/shut_out.c            shut_out can_shut_out
 * conf/conf_check.c          config_refused refused_setting
 * conf/own_files.c           overwritten
 * conf/fallback.c            config_fallback
 * wal/summarizer.c           summaries
 * wal/history_files.c        timelines.timeline timelines.skipped timelines.skipped_nr timelines.stopped
 * archive/history_archive.c  timelines.unarchived_nr timelines.unarchived_newest timelines.unfiltered
 * archive/history_fetch.c    timelines.foreign
 * archive/archive.c          last_archived
 * archive/outage_watch.c     reserve_loan
 * archive/received_wal.c     holds_received_wal
 * archive/backlog.c          archive last_wal */
struct pg {
    struct pg_config cfg;
    struct pg_hooks hooks;
    const struct config *config;
    uv_loop_t *loop;
    struct pg_facts facts;
    unsigned open_handles;
    uv_timer_t kick;
    uv_timer_cb kick_cb;
    void (*notify)(struct pg *pg, enum pg_event event);
    bool changed, closing;
    bool start_again; /* the newest start comes after one that has failed, and the server has not been up since */
    void (*close_cb)(void *ctx);
    void *close_ctx;

    char data_dir[PG_PATH_LEN]; /* as configured */
    char real_dir[PG_PATH_LEN]; /* real path, once known; else as configured */
    struct guard_inode data_inode;
    struct layout layout;
    char config_dir[PG_PATH_LEN];
    char exe[PG_PATH_LEN]; /* postgres binary, real path once known */
    char pgpass[PG_PATH_LEN];
    char marker[PG_PATH_LEN];  /* beside the data directory: unfinished work inside it */
    char marker2[PG_PATH_LEN]; /* where the parent is not writable */
    char listen[ADDR_LEN];     /* host part of postgresql.listen */
    /* Where the server listens, as seen from here: while one runs this is as it was when that began. */
    char tcp_host[ADDR_LEN];
    char local_host[ADDR_LEN];       /* for own connections: that, or a socket; "" libpq's default */
    char replication_host[ADDR_LEN]; /* the same for replication connections */
    char port_text[16];
    int port;
    int libpq_version;          /* of the library that makes our own connections */
    unsigned major;             /* of the data directory or the binary, 0 unknown */
    unsigned binary_major;      /* 0 unknown */
    struct controldata control; /* newest */
    struct compared compared;
    char discarding[REASON_LEN];    /* ops/discard.c: counted, and not reported yet */
    enum failure_step failure_step; /* what facts.failure is about */
    struct start_log *start_log;    /* NULL unless a start is being captured */

    /* what the agent has asked for */
    bool dynconf_known, upstream_known, sync_known;
    json_t *dynamic; /* copy of the dynamic postgresql section; NULL none */
    json_t *standby_cluster;
    json_t *archiving; /* the parameters for the section `backup`; NULL none */
    bool use_slots, sync_mode, paused, scope_in_application_name, manages_awaited_slots;
    uint64_t loop_wait_ms, stall_timeout_ms;
    struct pg_upstream upstream;
    char *sync_names; /* NULL: the user's own */
    unsigned members_nr;
    char members[MEMBERS_MAX][NAME_LEN];
    uint64_t epoch;

    struct job *jobs; /* the queue of tasks that run one at a time; the first is running */
    struct process process;
    struct adopted adopted;
    struct start_watch start_watch;
    struct monitor monitor;
    struct liveness liveness;
    struct unopened unopened;
    struct file_status file_status;
    struct catch_up catch_up;
    struct startup_watch startup;
    struct settings settings;
    struct shut_out shut_out;
    struct restore_command restore_command;
    struct conf_check conf_check;
    struct in_effect in_effect;
    struct fallback fallback;
    struct commit_module commit_module;
    bool vanished;  /* the data directory is empty, and a server has run on it in this life of the agent */
    bool upgrading; /* the data, even if it is lost, is lent to a major upgrade (pgdata/files/upgrade_files.h) */
    struct op_runner op;
    struct kept_watch kept_watch;
    struct unlogged_watch unlogged;
    struct advance advance;
    struct probe probe;
    struct slots slots;
    struct subscriptions subscriptions;
    struct client_sampler client_sampler;
    struct streaming_error streaming_error;
    struct log_follow log_follow;
    struct read_errors read_errors;
    struct senders senders;
    struct dead_ends dead_ends;
    struct callback callbacks[CALLBACKS];
    struct background background;
    struct control_watch control_watch;
    struct kept_file kept_files[PG_FILES];
    struct rest rest;
    struct archive archive;
    struct archiver archiver;
    struct backlog backlog;
    struct outage_watch outage;
    struct received_wal received_wal;
    struct refused_segment refused;
    struct wal_retry wal_retry;
    struct segment_end segment_end;
    struct past_fork past_fork;
    struct summarizer summarizer;
    struct short_timelines short_timelines;
    struct history_files history_files;
    struct history_archive history_archive;
    struct history_fetch history_fetch;
    struct segment_skip segment_skip;
};

static inline void pg_notify(struct pg *pg, enum pg_event event)
{
    pg->notify(pg, event);
}

static inline uint64_t pg_now_ms(const struct pg *pg)
{
    return pg->cfg.clock->now_ms(pg->cfg.clock->ctx);
}

static inline bool pg_allows_logical_slots(const struct pg *pg, const char *wal_level)
{
    return pg->major >= PG_DECODES_ON_DEMAND || (wal_level != NULL && strcasecmp(wal_level, "logical") == 0);
}

static inline void pg_kick(struct pg *pg)
{
    if (!uv_is_closing((uv_handle_t *)&pg->kick))
        uv_timer_start(&pg->kick, pg->kick_cb, 0, 0);
}

/* Notes that the facts have changed. The agent is notified later from the event loop, never from inside this call. */
static inline void pg_changed(struct pg *pg)
{
    pg->changed = true;
    pg_kick(pg);
}

static inline void pg_handle_closed(uv_handle_t *handle)
{
    ((struct pg *)handle->data)->open_handles--;
}

static inline void pg_handle_freed(uv_handle_t *handle)
{
    pg_handle_closed(handle);
    free(handle);
}

#endif
