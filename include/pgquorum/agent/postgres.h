#ifndef PGQUORUM_POSTGRES_H
#define PGQUORUM_POSTGRES_H

#include "pgquorum/pgdata/data_facts.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/raft/status.h"
#include "pgquorum/raft/timeline.h"
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

/* The PostgreSQL port: what the agent knows of its local server and what it can order. The real one is
 * src/agent/postgres/pg.c, the simulator has its own. Long operations are orders: one at a time, with
 * a deadline, cancellable, one result each. Nothing here blocks. */

enum pg_data {
    PG_DATA_UNKNOWN,    /* not looked yet */
    PG_DATA_EMPTY,      /* directory missing or empty */
    PG_DATA_USED,       /* a whole data directory */
    PG_DATA_HALF,       /* carries the marker of an unfinished initdb or clone, or an interrupted rewind */
    PG_DATA_UNREADABLE, /* not a data directory, wrong version, no permission: data_errmsg says */
};
enum pg_run {
    PG_RUN_NONE,     /* no postmaster */
    PG_RUN_STARTING, /* postmaster lives, connections not accepted yet */
    PG_RUN_UP,
    PG_RUN_STOPPING,
};
struct pg_sender { /* a row of pg_stat_replication */
    char application_name[NAME_LEN], usename[NAME_LEN], client_addr[NAME_LEN];
    char state[32], sync_state[32];
    int pid, sync_priority;
    uint64_t sent_lsn, write_lsn, flush_lsn, replay_lsn;
};

/* Whether commits wait for this sender under the server's present synchronous_standby_names. */
static inline bool sender_is_awaited(const struct pg_sender *sender)
{
    return strcmp(sender->sync_state, "quorum") == 0 || strcmp(sender->sync_state, "sync") == 0;
}

struct pg_slot {
    char name[NAME_LEN];
    bool logical, active, temporary;
    char database[NAME_LEN], plugin[NAME_LEN];
    uint64_t restart_lsn, confirmed_lsn; /* 0 none */
    bool has_xmin;
    uint32_t catalog_xmin; /* 0 none */
    enum slot_wal wal;
    uint64_t generation; /* our note in the slot's directory, which goes with the slot; 0 none; ... */
    uint32_t timeline;   /* ... and the one on which it was known to be decodable */
    bool automatic;      /* the note says that the slot is its consumer's own (slots_automatic.h) */
    int active_pid;      /* 0 not in use */
    bool failover, synced; /* PostgreSQL 17 and newer */
};

/* A slot that this member keeps. */
struct slot_want {
    char name[NAME_LEN];
    bool declared; /* in `slots` of the configuration; else of another member */
    bool permanent; /* of a member, and named in `slots` too */
    bool unused;    /* its member does not stream from here; ... */
    uint64_t member_lsn; /* ... it has this server's WAL up to here, 0 unknown */
    bool resumes;   /* of a member that takes a base backup or, as seen by a standby, has WAL coming in */
    bool needs_backup; /* of a member that no WAL helps until it takes a base backup */
    bool logical;
    char database[NAME_LEN], plugin[NAME_LEN]; /* of a logical one */
    bool awaited;      /* of a member whom consumers shall not get ahead of (PostgreSQL 17, docs/logical/slots.md 5) */
    uint64_t keep_max; /* declared: bytes of WAL that it may keep ... */
    bool keep_drop;    /* ... before it is made anew; else that is only told */
    bool automatic;    /* declared by a primary: only its consumer creates it */
};

enum { SLOT_WAL_FETCH = 128 << 20 }; /* bytes of older WAL that a standby fetches for copies of slots */

/* One change to the slots of the running server; harmless when repeated. */
enum slot_action {
    SLOT_CREATE,
    SLOT_DROP,
    SLOT_ADVANCE,
    SLOT_NOTE,
    SLOT_SYNC, /* wake PostgreSQL's slot synchronization worker, which advances this copy */
    SLOT_CLEAR_XMIN, /* of an unused member slot, which keeps its WAL */
};
struct slot_step {
    enum slot_action action;
    char name[NAME_LEN];
    bool logical;
    char database[NAME_LEN], plugin[NAME_LEN];
    bool unreserved;     /* CREATE: a physical slot that retains no WAL */
    bool terminate;      /* DROP: end the session that uses it first */
    uint64_t lsn;        /* ADVANCE: to here. CLEAR_XMIN: a recent end of the WAL */
    uint64_t generation; /* NOTE, and CREATE unless it is 0: what to note in its directory, ... */
    uint32_t timeline;   /* ... as in struct pg_slot, ... */
    bool automatic;      /* ... and so is this */
    const char *reason;  /* static words for the log, NULL: nothing to say */
};

enum { SYNC_NAMES_LEN = 4096, AWAITED_LEN = MEMBERS_MAX * NAME_LEN };

enum { PG_TLS_FILE_LEN = 512 };
struct pg_tls { /* the server's certificate files, as last seen; all empty while `ssl` is off */
    uint64_t loaded_us; /* pg_conf_load_time() */
    char cert_file[PG_TLS_FILE_LEN], ca_file[PG_TLS_FILE_LEN];
};

/* Generated files in which the agent has found foreign text. It keeps that text in raft.data_dir, under this prefix. */
#define FOREIGN_PREFIX "foreign-"
struct pg_overwritten {
    unsigned count; /* each of these followed the one before while that was recent */
    uint64_t last_ms;
    char files[NAME_LEN]; /* at the last time */
    bool remains;         /* the agent could not replace them */
};

/* Long enough to span two hourly runs of a configuration management. */
static inline bool pg_overwritten_recently(const struct pg_overwritten *overwritten, uint64_t now_ms)
{
    return overwritten->count > 0 && now_ms < overwritten->last_ms + UINT64_C(2) * 3600 * 1000;
}

/* The archiving of a stopped primary's WAL, since want_last_wal(). */
enum last_wal {
    LAST_WAL_UNKNOWN,    /* not wanted */
    LAST_WAL_NO_ARCHIVE, /* there is no archive_command that the agent can run */
    LAST_WAL_BY_LIBRARY, /* likewise, but archive_library has archived every complete segment */
    LAST_WAL_PENDING,
    LAST_WAL_FAILING,
    LAST_WAL_ARCHIVED,
};

enum { LIVENESS_EVERY_MS = 1000 };
enum postmaster_state {
    POSTMASTER_RUNNABLE, /* with or without a CPU; also if its state cannot be read */
    POSTMASTER_IN_IO,
    POSTMASTER_IDLE, /* asleep or stopped */
};

/* The latest sample of a primary, or of a server that is being stopped (hang.h). */
struct pg_liveness {
    uint64_t at_ms;  /* 0 none since the start */
    bool unanswered; /* a new connection has had no answer since the sample before */
    enum postmaster_state state;
    uint64_t work;      /* changes when the postmaster does anything */
    bool stopping;      /* a shutdown, or the checkpoint before it, is under way; ... */
    uint64_t stop_work; /* ... this changes when it writes, syncs, sends or archives */
    uint64_t stop_timeout_ms;
};

/* The base backups that this member has begun by itself, by the wall clock. It is stored in raft.data_dir. */
struct reinit_record {
    uint64_t first_us, last_us; /* 0 none */
    unsigned count;             /* since first_us */
};

/* The commit records in a stretch of WAL. */
struct commits {
    uint64_t count;
    bool more;                  /* part of that WAL is gone or damaged, so there may be more */
    uint64_t first_lsn;         /* where the first one ends */
    uint64_t first_us, last_us; /* by the clock of the primary that wrote them */
};

enum pg_summaries {
    SUMMARIES_NORMAL,
    SUMMARIES_FAILING, /* the WAL summarizer retries after an error */
    SUMMARIES_OFF,     /* the agent has turned summarize_wal off */
    SUMMARIES_RESUMED, /* and on again, less than a day ago */
};

/* The server's newest checksum failure, as a text that differs for each one. */
#define CHECKSUM_FAILURE_QUERY                                                    \
    "(SELECT format('PostgreSQL found a wrong checksum in %s at %s UTC',"         \
    "  coalesce('database ' || quote_ident(datname), 'a shared catalog'),"        \
    "  to_char(at AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS'))"                  \
    " FROM (SELECT oid, datname FROM pg_database UNION ALL SELECT 0, NULL) AS d," \
    "  pg_stat_get_db_checksum_last_failure(d.oid) AS at WHERE at IS NOT NULL ORDER BY at DESC, datname LIMIT 1)"

/* Of a primary: about how many times 4,096 blocks have entered its shared buffers. Those that replay has left there
 * count as one such time, once the server is in use. */
#define CACHE_INTAKE_QUERY                                                                                 \
    "(SELECT div(sum(fetched - hit + inserted / 100), 4096) + (sum(hit) > 1e6)::int FROM pg_database,"     \
    " LATERAL (SELECT pg_stat_get_db_blocks_fetched(oid), pg_stat_get_db_blocks_hit(oid),"                 \
    "  pg_stat_get_db_tuples_inserted(oid)) AS d(fetched, hit, inserted) WHERE NOT pg_is_in_recovery())"

#define RECORD_TORN "torn" /* in pg_facts, for a record whose file exists but has no text */
enum { PROVENANCE_LEN = NAME_LEN + 192, START_RECORD_LEN = NAME_LEN + 96, INHERITANCE_LEN = 128 };

/* Modification times of postmaster.opts, which each postmaster writes; in nanoseconds, 0 none. */
struct pg_starts {
    uint64_t own_ns;   /* after this agent's last start, unless another one has followed */
    uint64_t other_ns; /* the last other one that was found, by LOOK or before a start */
};

struct pg_checkpoint {
    uint32_t timeline;
    uint64_t redo_lsn;
};

/* A recovery target that somebody else has left in the data directory. The agent's starts ignore it. */
struct pg_hand_restore {
    char target[REASON_LEN]; /* as options of `pgquorum restore`; "" none has been found by this agent */
    uint64_t found_us;       /* on the wall clock */
    uint32_t timeline;       /* that the data had then */
    bool unfinished;         /* the data had recovery.signal */
    bool passed;             /* ... and the agent has started it, so that it replays past the target */
};

struct pg_facts {
    struct pg_tls tls;
    enum pg_data data;
    char data_errmsg[REASON_LEN];
    enum text_code data_code;
    bool replaceable; /* of PG_DATA_UNREADABLE: the directory can be listed and the binaries run, so a clone would help */
    char *dynamic_json; /* patroni.dynamic.json as it was found by the last LOOK, NULL none; owned by the port */
    char dynamic_errmsg[REASON_LEN]; /* why there is none although there is a file, "" there is no file */
    char provenance[PROVENANCE_LEN]; /* that file (provenance.h) as it was found by the last LOOK, "" none */
    char start_record[START_RECORD_LEN]; /* likewise, of hand_start.h */
    char inheritance[INHERITANCE_LEN];   /* likewise, of inheritance.h */
    struct pg_starts starts;
    struct pg_hand_restore hand_restore;
    bool in_backup;    /* by pg_control, recovery has not reached the end of a base backup or rewind */
    bool new_copy;     /* it is a base backup on which no server has started, as its backup_label shows */
    bool half_rewound; /* PG_DATA_HALF by an interrupted rewind: it was a whole one before */
    bool lent;         /* PG_DATA_HALF by PG_ORDER_LEND: a job may write there */
    bool untouched;    /* PG_DATA_USED, and no restore has written to it since the newest was planned */
    /* Debian's cluster of a former version names the data, and could not be unregistered (S55). */
    bool purge_deletes_data;
    struct reinit_record reinits;
    uint64_t system_id; /* of the data directory, 0 unknown */
    /* As last read. A start, and each answer of the running server, make its state unknown and its positions 0. Its
     * timelines stay, as lower bounds. After the server's end it is not valid until it has been read again. */
    struct pg_control control;
    struct pg_checkpoint checkpoint; /* the latest that a running server has shown since `control` was read; 0 none */
    uint64_t wal_end_lsn;      /* of a server that stays stopped; 0 not read yet */
    uint32_t wal_end_timeline;
    uint64_t wal_end_commit_us; /* the last commit before that end; 0: none was found */
    bool standby_signal;       /* stopped: would start as a standby */
    bool recovery_signal;      /* when it was last looked at: restored by hand, and its recovery has not ended */
    enum pg_run run;
    int pid;
    uint64_t start_ticks;
    bool crashed;   /* the postmaster ended without an order of ours since the last start or adoption */
    bool shut_down; /* ... but with a clean shutdown, as after `pg_ctl stop` */
    bool adopted;   /* running when the agent came */
    bool shut_out;     /* the last server that was started or adopted admits only agents and standbys so far */
    bool can_shut_out; /* by the access rules of the last server that has answered */
    /* Postmasters are numbered from 1 as they are started or adopted. This is the newest that may have let a session in:
     * one of START_PRIMARY stops counting shortly after its end, if its files prove that it has not. */
    uint64_t open_server;
    /* from the status query; meaningful while run == PG_RUN_UP */
    bool recovery;  /* pg_is_in_recovery() */
    uint64_t query_ms; /* when it last answered, 0 never since the start */
    bool query_failing;
    /* While the query fails: when `recovery`, `timeline` and a standby's `received_lsn` were last read from the running
     * server's files, 0 never since the start. `replayed_lsn` is then a lower bound. Such a server is PG_RUN_UP and can
     * be promoted, even if it has never accepted a connection. */
    uint64_t files_ms;
    uint32_t copies_timeline; /* as of files_ms: lowest pg_slot.timeline of the declared logical slots, UINT32_MAX none */
    /* Last sign, seen without SQL, that a starting or promoting server replays, fetches or syncs WAL. Set when a server
     * or an operation starts, and kept fresh while pre_promote runs. */
    uint64_t progress_ms;
    struct pg_liveness liveness;
    bool login_rejected;      /* the last attempt to connect failed on the role, password, database or pg_hba.conf */
    char problem[REASON_LEN]; /* why the server cannot be asked and what to do about it, "" nothing known */
    uint32_t timeline;  /* of the newest WAL that is here, also when nobody sends any: votes go by it */
    /* Of the timeline whose history file was read last. Parent 0: no promotion began it, or the file is unreadable. */
    struct timeline_origin origin;
    struct pg_history_line *history; /* the lines of that file: the ancestors of origin.id, oldest first */
    unsigned history_nr;
    struct timeline_facts timelines;
    uint64_t flush_lsn; /* primary */
    uint64_t received_lsn, replayed_lsn;
    uint64_t latest_end_lsn; /* what the upstream told the WAL receiver */
    bool receiver_streaming; /* a WAL receiver runs and streams */
    bool upstream_silent;    /* no message has come from it, although the WAL receiver has asked for one */
    bool archive_recovery;
    bool replay_paused;
    bool replay_delayed; /* recovery_min_apply_delay is set */
    bool limits_short; /* because the primary's max_connections or the like was raised above ours: PostgreSQL goes on only
                          after a restart (manual, "Administrator's Overview" of hot standby) */
    bool recovery_stale; /* a standby of an old version that would follow somebody else, or restore in another way, if it
                            were started anew */
    uint64_t replayed_us; /* wall clock of the last replayed commit, 0 none */
    char receiver_host[ADDR_LEN]; /* where the WAL receiver is connected */
    int receiver_port;
    bool detached; /* no WAL receiver runs or can start, and the positions were read since (PG_ORDER_DETACH) */
    bool maybe_short; /* a standby that has not caught up since a crash, or a start that no agent saw: it may have had more WAL */
    int server_version;
    bool wal_logical; /* wal_level allows logical slots */
    uint64_t postmaster_start_us;
    unsigned reloads; /* of its configuration, by us */
    /* The server has proven that it has the commit module, which holds cancel requests, terminations, background workers
     * and logical senders until a standby has the commit. It keeps its value after that server's end, until the next
     * start. */
    bool holds_all;
    bool holds_consumers; /* ... and also consumers that poll with SQL, and a subscription's report to its publisher */
    bool resumes_stream;  /* its WAL receiver fetches only what the standby lacks (module/resume_stream.h) */
    uint64_t reload_us; /* pg_conf_load_time() in the last status; 0 none */
    bool pending_restart;
    char *pending_restart_reason; /* JSON object text or NULL; owned by the port */
    char config_refused[REASON_LEN];  /* settings that PostgreSQL refuses, and why; "" none */
    char refused_setting[NAME_LEN * 2]; /* the name of the first of them */
    char config_fallback[REASON_LEN]; /* why the server runs with the last working configuration; "" if it does not */
    struct pg_overwritten overwritten;
    enum pg_summaries summaries;
    char sync_names[SYNC_NAMES_LEN]; /* synchronous_standby_names as all of the server uses it */
    bool sync_names_loading;         /* it is set, but empty above until the checkpointer is known to have read it */
    bool sync_names_just_found;      /* it was there before this agent, and the next queries may bring that proof */
    bool sync_names_set;             /* it was neither empty nor SYNC_BLOCK when last read, perhaps before a restart */
    char sync_names_shown[SYNC_NAMES_LEN]; /* as our backend has loaded it; sync_names follows */
    bool commits_blocked;            /* the last status query has shown a primary with SYNC_BLOCK */
    uint64_t sender_timeout_ms;      /* wal_sender_timeout, 0 off */
    uint64_t insert_lsn;             /* of a primary, read before `senders` */
    unsigned senders_nr;
    struct pg_sender senders[MEMBERS_MAX];
    unsigned slots_nr;
    struct pg_slot slots[SERVER_SLOTS_MAX];
    char awaited_slots[AWAITED_LEN]; /* synchronized_standby_slots as the server uses it, "" before 17 */
    bool has_plugin_list;            /* the running release has PGCONF_PLUGIN_LIST, ... */
    char plugin_list[REASON_LEN];    /* ... with this value; may be cut */
    /* The primary's enabled subscriptions whose commits wait for no standby, as JSON text: {"count": N, "list":
     * [{"name", "database", "synchronous_commit"}]}. The list may be cut. NULL none; owned by the port. */
    char *subscriptions;
    char *disabled_subscriptions; /* by a restore, likewise: [{"name", "database"}] */
    char *imports;                /* that follow a source, likewise: [{"record", "attended", "steady"}] */
    struct client_figures clients;
    const struct client_watch *client_watch; /* clients.h; NULL before the first sample */
    const struct application_watch *application_watch; /* applications.h; likewise */
    char *applications;                                /* application_watch_text(); owned by the port */
    char local_commits[NAME_LEN * 2]; /* where synchronous_commit is off or local: "the server, role x"; may be cut */
    bool remote_apply;                /* the server, a database or a role has that synchronous_commit */
    bool commits_checked;             /* `subscriptions` and these two have been read since this server became a primary */
    uint64_t epoch_loaded; /* pgquorum.epoch as the server has it, 0 none */
    bool storage_ok;       /* prober: data directory wrote and synced within its deadline */
    uint64_t storage_ms;   /* last success */
    bool agent_shortage;   /* the agent could open no file when it last tried */
    bool disk_low, disk_full; /* of the data directory or of pg_wal: little space is left; next to none */
    uint64_t slot_wal_limit;    /* max_slot_wal_keep_size in bytes, or SLOT_WAL_UNLIMITED; 0 unknown, as on 12 */
    char streaming_error[REASON_LEN]; /* why a standby does not stream; "" unknown. It quotes no value from a local file */
    uint64_t login_settings;          /* changes with each reload, by anybody, and with the privileged roles */
    bool logs_connections;
    char checksum_failure[REASON_LEN]; /* CHECKSUM_FAILURE_QUERY, from PostgreSQL 15; "" none */
    uint64_t cache_intake;             /* CACHE_INTAKE_QUERY, likewise */
    unsigned read_errors;              /* how often a page was found unreadable since the agent started, ... */
    char read_error[REASON_LEN];       /* ... and the last one */
    struct last_archived last_archived;
    struct archive_status archive;
    uint64_t reserve_loan;   /* bytes of the disk's reserve that the server may use now (policy/archive_outage.h) */
    bool holds_received_wal; /* a new primary has yet to give the archive what it lacks from before the promotion */
    enum last_wal last_wal;
    char failure[REASON_LEN]; /* why the last start, initdb, timeline comparison or rewind failed; "" once that is over */
    enum text_code failure_code;
    struct kept_data kept[KEPT_KINDS];
    char salvage_pending[REASON_LEN];    /* commits that still wait for their copy, in words; "" none */
    enum text_code salvage_code;         /* of that text, if there is one */
    char files_without_room[REASON_LEN]; /* why the last operation with KEEP_FILES_OR_FAIL has failed; "" it has not */
    char discarded[REASON_LEN]; /* the last rewind or base backup of this agent that discarded commits, ... */
    uint64_t discarded_ms;      /* ... and when; 0 none */
    bool discarded_unconfirmed; /* that order's `unconfirmed` */
    /* the running order */
    unsigned order; /* enum pg_order_kind until `done` is called, 0 none */
    uint64_t order_started_ms;
    /* When the order, or a server that starts or stops without one, last advanced; 0 without either. Up to two seconds
     * old while it advances. Unlike progress_ms, it covers every kind of order (status/advance.c). */
    uint64_t advanced_ms;
    unsigned progress_percent; /* 255 unknown */
    uint64_t progress_bytes, progress_total;
    enum unlogged unlogged; /* UNLOGGED_UNKNOWN without want_unlogged() */
};

/* When the running server's role and position were last read, by SQL or from its files; 0 never. */
static inline uint64_t pg_position_ms(const struct pg_facts *facts)
{
    return facts->query_ms > facts->files_ms ? facts->query_ms : facts->files_ms;
}

static inline bool pg_role_known(const struct pg_facts *facts)
{
    return facts->run == PG_RUN_UP && pg_position_ms(facts) != 0;
}

static inline uint32_t pg_checkpoint_timeline(const struct pg_facts *facts)
{
    return facts->checkpoint.timeline > facts->control.timeline ? facts->checkpoint.timeline : facts->control.timeline;
}

/* The newest timeline that this data is known to have written or replayed. */
static inline uint32_t pg_data_timeline(const struct pg_facts *facts)
{
    uint32_t timeline = control_timeline(&facts->control);

    return facts->checkpoint.timeline > timeline ? facts->checkpoint.timeline : timeline;
}

/* It is seen to accept writes. ha_view_writable() also covers a server that may. */
static inline bool pg_is_open(const struct pg_facts *facts)
{
    return pg_role_known(facts) && !facts->recovery;
}

/* Where the server's timeline has left its parent. NULL on timeline 1, and until its history file has been read. */
static inline const struct pg_history_line *pg_last_fork(const struct pg_facts *facts)
{
    return facts->origin.id == facts->timeline && facts->history_nr > 0 ? &facts->history[facts->history_nr - 1] : NULL;
}

/* Beside a whole new copy. During the base backup, the old data is nothing to scrub for or to free. */
static inline bool pg_keeps_old_data(const struct pg_facts *facts)
{
    return facts->data == PG_DATA_USED && facts->kept[KEPT_OLD_DATA].dir[0] != '\0';
}

struct pg_upstream {
    char name[NAME_LEN]; /* member name; "" = follow nobody */
    char host[ADDR_LEN]; /* of a remote primary perhaps several, divided by commas */
    int port;
    char ports[ADDR_LEN]; /* ... and theirs, if it is not the same one for all; else "" */
    bool remote; /* the primary or archive that a standby cluster follows: its own slot and settings count */
    bool anonymous; /* the WAL receiver does not use this member's name, and so confirms no commit (fork_gate.h) */
    bool no_slot;   /* that server may have no replication slot for this member */
    unsigned major; /* of the member's PostgreSQL, 0 unknown */
};

/* This member's place in the replication tree, as far as copies of slots depend on it. */
struct slot_route {
    struct pg_upstream primary; /* copies are read there; no host: from the upstream */
    uint64_t replayed_lsn;      /* the running standby has that primary's WAL up to here, 0 unknown */
    bool no_sync;               /* PostgreSQL synchronises nothing here: it cascades, or the user has turned that off */
    bool sync_stuck;            /* ... or its worker got stuck: undeclared copies that it has made are removed */
    bool relay;                 /* it passes on the feedback of a standby that has copies of logical slots */
    bool synced;                /* it has a copy that only PostgreSQL's synchronisation can advance or drop */
};

enum pg_order_kind {
    PG_ORDER_NONE,
    PG_ORDER_LOOK,          /* look at the data directory and for a running server (adoption) */
    PG_ORDER_INITDB,        /* initdb, settings; leaves a stopped primary with a marker removed at its end */
    PG_ORDER_START_PRIMARY, /* settings incl. epoch, no signal file, start, wait until up */
    PG_ORDER_START_STANDBY, /* settings, standby.signal, start following upstream, wait until up */
    PG_ORDER_PROMOTE,       /* epoch loaded first, pre_promote, promote, wait until out of recovery */
    PG_ORDER_STOP,          /* fast or immediate; checkpoint first if asked */
    PG_ORDER_RESTART,
    PG_ORDER_POST_BOOTSTRAP, /* roles, post_bootstrap command, final settings, checkpoint */
    PG_ORDER_CLONE,         /* empty or replaceable data directory from upstream; asks `may_replace` */
    PG_ORDER_REWIND,        /* crash recovery first if needed, pg_rewind against upstream */
    PG_ORDER_CHECK_DIVERGENCE, /* finding: PG_FOUND_* relative to upstream (the new primary) */
    PG_ORDER_CHECK_LOSSLESS,   /* dead primary: does any whole record end after `lsn`? */
    PG_ORDER_DETACH,           /* a running standby follows nobody: sets `detached`, or else `recovery_stale` */
    PG_ORDER_LEND,             /* hand the stopped data directory to a transition's jobs: sets `lent` */
    PG_ORDER_RECLAIM,          /* take a transition's data: the new primary's, a standby's, or none */
    PG_ORDER_CHECK_WAL,        /* finding: LOSSLESS if the WAL can be read up to `lsn_end`, else DAMAGED;
                                  TWIN if the upstream has replaced WAL that was replayed */
    PG_ORDER_SALVAGE,          /* keep a copy of the data if a commit of `timeline` ends after `lsn`, up to `lsn_end`;
                                  finding: MORE if it has made one */
    PG_ORDER_RESUME_REPLAY,    /* ERR_REFUSED where that would promote the standby, or shut it down */
};
static inline bool pg_found_diverged(enum pg_finding finding)
{
    return finding == PG_FOUND_DIVERGED || finding == PG_FOUND_TWIN;
}

/* What a rewind or base backup keeps of the data that it replaces (policy/replace_gate.c). */
enum keep_files {
    KEEP_NO_FILES,
    KEEP_FILES_IF_ROOM,
    KEEP_FILES_OR_FAIL,
    KEEP_DIFFERING_IF_ABLE, /* `reinit` during a reported difference: also the files of which the source has more */
    KEEP_DIFFERING_OR_FAIL,
};
struct pg_keep {
    enum keep_files files; /* those that the source has lost */
    bool until_copied;     /* CLONE: it fails rather than delete the old data before the copy is whole */
    bool until_clean;      /* CLONE: old data that has outlasted the copy stays until a scrub finds that clean */
};

#define RECORDS_LAST UINT64_MAX /* those of the last segment that both sides should have */

#define TEXT_UNCONFIRMED \
    "no client was told that these commits had succeeded, unless it has lowered synchronous_commit: "

struct pg_order {
    enum pg_order_kind kind;
    struct pg_upstream upstream;
    bool immediate;   /* STOP */
    bool checkpoint;  /* STOP: CHECKPOINT first */
    bool recover;     /* STOP: crash recovery in single-user mode, if the server has not shut down cleanly */
    bool shut_out;    /* both starts, PROMOTE: no client gets in before admit_clients(); it fails if it cannot ensure that */
    bool local_wal;   /* START_STANDBY: the start needs only pg_wal, and must not wait for restore_command */
    bool archive_end; /* START_STANDBY of a former primary: archive the segment with its shutdown checkpoint */
    uint32_t kill_after_ms; /* STOP: after so long at once, after that long again by SIGKILL; 0: never */
    bool may_replace; /* CLONE: a used directory may be renamed aside, then removed after success;
                         configuration allowed it and the facts were checked */
    struct pg_keep keep; /* REWIND, CLONE */
    char differences[2 * REASON_LEN]; /* CLONE with KEEP_DIFFERING_*: what members have reported to lack */
    bool heals;       /* CLONE: the old data is KEPT_OLD_DATA at once, so that no later attempt deletes it for room */
    bool whole_wal;   /* CHECK_DIVERGENCE: on the last timeline of the WAL here, also if that is not replayed */
    uint64_t records_lsn; /* CHECK_DIVERGENCE: also compare the WAL records from here on; 0 none, or RECORDS_LAST */
    bool diverged;    /* SALVAGE: there was WAL after `lsn`, which is 0 if the fork is unknown */
    bool unproven;    /* SALVAGE: the true fork may be before `lsn`, so the copy is made in any case */
    const char *doubt; /* SALVAGE: provenance_doubt(); NULL for a promise */
    const char *cause; /* SALVAGE: for the owner; NULL if the primary should have the commits */
    bool again;       /* START_*: it has failed before, and was told */
    bool from_leader; /* CLONE: by pg_basebackup, whatever methods are configured */
    uint64_t system_id; /* CLONE: that the copy must have, 0 any. LEND, RECLAIM: the cluster's */
    char bin_dir[URL_LEN]; /* CLONE: where a major upgrade has found the programs of the source's version; "" unknown */
    bool upgrade;       /* LEND: to the conversion of a major upgrade */
    struct reinit_record reinits; /* CLONE, unless count is 0: stored before the data is changed */
    uint64_t epoch;   /* PROMOTE, START_PRIMARY. SALVAGE: the number in the name of the copy */
    bool unconfirmed; /* REWIND, CLONE: no standby has confirmed a commit that is discarded */
    bool copied;      /* REWIND, CLONE: a copy of the data has those commits, so they are not discarded */
    /* REWIND, CLONE: the WAL after `lsn` is discarded; 0 none, or not known */
    uint64_t lsn;     /* CHECK_LOSSLESS: from this record boundary (standby's replayed LSN) ... */
    uint64_t lsn_end; /* ... is anything there that ends after this (standby's received LSN)?
                         CHECK_WAL: read from `lsn` (0: the last checkpoint) to here. PROMOTE: replay must reach it */
    uint32_t timeline; /* CHECK_LOSSLESS: of those positions. PROMOTE: the new timeline takes this number,
                          or a greater one, and none in between; 0: whatever PostgreSQL chooses.
                          CHECK_DIVERGENCE: this data has written it, so no other primary shares its WAL; 0 none.
                          RECLAIM: the data is a primary's on this timeline; 0: the transition has ended without it */
    bool usable;       /* RECLAIM without a timeline: the data is a standby's; else a base backup has to replace it,
                          unless it is untouched. LEND: it may come back untouched */
    uint64_t beside;   /* RECLAIM: the data is in the NEIGHBOUR_RESTORE of this procedure, and the two swap places */
    struct recovery_mark mark;  /* PROMOTE: for the history file, unless an ancestor has it */
    uint32_t led_timeline;      /* PROMOTE: the newest that this member has written as a primary; 0 none */
    uint32_t drop_copies_below; /* RESTART: drop the slot copies last verified before this timeline; 0: none */
    struct tablespace_set tablespaces; /* no start, crash recovery or rewind begins while one of these is missing */
    uint64_t deadline_ms; /* absolute, 0 = the kind's default */
};

enum rewind_obstacle {
    REWIND_OTHER_OBSTACLE,
    REWIND_CHECKSUMS_DIFFER, /* only one of the two has data checksums */
    REWIND_WAL_MISSING,      /* some WAL since the last common checkpoint is not here */
    REWIND_NO_ROOM,          /* for the source's files, or for the crash recovery that comes first */
};

struct pg_result {
    enum pg_order_kind kind;
    int err; /* 0, ERR_TIMEOUT, ERR_CANCELED, ERR_CHILD, ERR_SQL, ERR_IO, ... */
    char errmsg[ERRMSG_LEN];
    enum pg_finding finding;
    uint64_t lsn; /* STOP: LSN for the release (behaviour.md 6.3); CHECK_*: end of WAL found */
    uint32_t timeline;
    uint64_t fork_lsn; /* CHECK_DIVERGENCE: where the upstream's WAL leaves ours, 0 unknown */
    uint32_t own_timeline; /* CHECK_DIVERGENCE: of `lsn` */
    bool own_timeline_shared; /* CHECK_DIVERGENCE: that ID is the upstream's, or that of one of its ancestors */
    enum wal_agreement records; /* CHECK_DIVERGENCE with `records_lsn` */
    /* CHECK_DIVERGENCE of data that wrote `own_timeline`: it has committed in a run of which the upstream has no WAL */
    bool unreplicated_run;
    /* CHECK_DIVERGENCE of a running standby: a later timeline that it asks for, and that the upstream lacks; 0 none */
    uint32_t foreign_target;
    bool wal_gone; /* CHECK_DIVERGENCE of a running standby, PG_FOUND_SAME: the upstream has removed WAL
                      behind `lsn`, so that it cannot be streamed any more */
    bool wal_awaited; /* ... and replay waits for nothing else */
    bool ahead;       /* CHECK_DIVERGENCE of a running standby, PG_FOUND_SAME: the upstream's WAL ends before `lsn` */
    bool replay_pending; /* CHECK_DIVERGENCE of a running standby on an older timeline: it has more WAL to replay */
    bool delayed;     /* ... and recovery_min_apply_delay is set */
    uint64_t unreadable_lsn; /* CHECK_DIVERGENCE, PG_FOUND_SAME: the standby does not open, and needs the WAL from here
                                on to become consistent; 0 not so */
    struct wal_rest rest; /* CHECK_LOSSLESS, PG_FOUND_MORE: what a server that has the WAL up to lsn_end lacks, synced
                             here; len 0: too much, or its end is not known. Borrowed during the hook. */
    uint64_t written_lsn; /* CHECK_WAL: the files show that WAL was written at least up to here */
    bool old_data_kept; /* CLONE that failed for `keep.until_copied` */
    bool files_not_kept; /* CLONE that failed for KEEP_DIFFERING_OR_FAIL */
    enum rewind_obstacle obstacle; /* REWIND that did not begin */
    uint64_t needed_bytes;         /* ... for REWIND_NO_ROOM: the free space that the WAL's disk needs; 0 unknown */
    bool number_used; /* PROMOTE that failed after it had begun to use the number of the timeline */
    bool may_open; /* ... and after the server was told: it may still open */
};

/* How a running standby uses the WAL archive (policy/archive_use.h). */
struct archive_wants {
    bool skip_segments;  /* restore_command finds no segment */
    bool promotion_near; /* the next timeline ID is looked up in advance */
};

struct pg_hooks {
    void *ctx;
    void (*changed)(void *ctx); /* facts changed */
    void (*done)(void *ctx, const struct pg_result *result); /* exactly once per accepted order */
    /* Polled before a planned stop of a primary, after the checkpoint, until it is true. May be NULL. */
    bool (*may_stop)(void *ctx, bool first);
};

/* Files of ours in the data directory (kept_file.c). */
enum pg_file { PG_FILE_CONFIG, PG_FILE_MEMBERS, PG_FILE_PROVENANCE, PG_FILE_STARTS, PG_FILE_INHERITANCE, PG_FILES };
extern const char *const pg_file_names[PG_FILES];

struct port_postgres {
    void *ctx;
    const struct pg_facts *(*facts)(void *ctx);
    /* 0, or ERR_BUSY while another order runs. */
    int (*order)(void *ctx, const struct pg_order *order);
    void (*cancel)(void *ctx); /* the running order ends with ERR_CANCELED; no-op without one */
    /* Kill the server now, whatever runs; synchronous and quick (SIGKILL order of guard.h). Cancels a
     * running order. Facts then say PG_RUN_NONE without `crashed`. */
    void (*fence)(void *ctx);
    /* Query the server at once (no-op while one is on its way). */
    void (*refresh)(void *ctx);
    /* Wanted state, applied idempotently in the background whenever the server runs and no order
     * contradicts; the newest call wins. */
    void (*want_settings)(void *ctx, const struct dynconf *dynconf); /* copies what it needs */
    bool (*settings_loaded)(void *ctx); /* the facts reflect them */
    void (*want_upstream)(void *ctx, const struct pg_upstream *upstream); /* of a running standby */
    /* Slots this member keeps: the declared ones, which a standby copies from the primary when it starts, and
     * those `awaited`, for synchronized_standby_slots. */
    void (*want_slots)(void *ctx, const struct slot_want *slots, unsigned n);
    void (*want_slot_route)(void *ctx, const struct slot_route *route);
    /* Names of the other members: their walsenders and slots stay in the facts when the server has more than fit. */
    void (*want_members)(void *ctx, const char *const *names, unsigned n);
    /* A standby tells its upstream which rows of the catalogs its slots need (hot_standby_feedback); true at first. */
    void (*want_feedback)(void *ctx, bool on);
    /* Change slots, in this order, in the background; ignored while an earlier call is under way. The
     * server is queried again after it. */
    void (*change_slots)(void *ctx, const struct slot_step *steps, unsigned n);
    void (*want_sync_names)(void *ctx, const char *value); /* "" = none; NULL = the user's own */
    void (*admit_clients)(void *ctx);                      /* ends pg_facts.shut_out */
    void (*want_checkpoint)(void *ctx);                    /* CHECKPOINT in the background, once */
    /* A primary's WAL shall reach this position soon: its segments are ended early until it does. */
    void (*want_wal)(void *ctx, uint64_t lsn);
    /* To a running standby that streams from nobody: the end of its dead primary's WAL. Ignored where it does not fit
     * to what is here, and while an earlier one is written. PostgreSQL replays it by itself. */
    void (*add_wal)(void *ctx, const struct wal_rest *rest);
    /* The primary is stopped for good: archive its complete segments now. */
    void (*want_last_wal)(void *ctx, bool on);
    /* A procedure may move the primary: keep pg_facts.unlogged up to date. */
    void (*want_unlogged)(void *ctx, bool on);
    /* The running shutdown ends these walsenders. Bit i stands for pg_facts.senders[i]. */
    void (*want_senders_ended)(void *ctx, uint32_t senders);
    /* No successor needs the archive for the last WAL, so a planned shutdown does not wait for archive_library. */
    void (*want_archiver_ended)(void *ctx, bool on);
    /* Takes effect before any order that follows. */
    void (*want_archive_use)(void *ctx, struct archive_wants wants);
    void (*want_storage_probe)(void *ctx, bool on);
    /* What a file in the data directory shall hold; NULL: it must not be touched. */
    void (*want_file)(void *ctx, enum pg_file which, const char *text);
    /* Whether that text has yet to reach the disk. A promotion and a primary's start wait for PG_FILE_PROVENANCE. */
    bool (*file_pending)(void *ctx, enum pg_file which);
    /* Run a callback (behaviour.md 15): action "on_start", ...; role text. */
    void (*callback)(void *ctx, const char *action, const char *role);
    /* What is known about other timelines, for their history files. */
    void (*want_timelines)(void *ctx, const struct timeline_wants *wants);
};

/* ---- the real one ---- */
struct config;
struct log;
struct trace;
struct port_clock;
struct error_history;
struct guard;
struct uv_loop_s;
struct pg_config {
    const struct config *config;
    const struct port_clock *clock;
    struct uv_loop_s *loop;
    struct guard *guard; /* told of each postmaster's pid the moment it is known */
    struct log *log;
    struct trace *trace;
};
struct pg;
int pg_new(const struct pg_config *cfg, const struct pg_hooks *hooks, struct pg **ret, char *errmsg);
/* New local configuration (reload); borrowed until the next. */
void pg_reconfigure(struct pg *pg, const struct config *config);
/* Rewrites the rules of pg_hba.conf that stand for the members (member_rules.h), if their hosts have changed. */
struct state;
void pg_members_changed(struct pg *pg, const struct state *state);
/* Has pg_hba.conf keep the applications out, or no longer. `rejections` as for member_rules_keep_out(). */
void pg_keep_out(struct pg *pg, bool on, const char *rejections);
/* Takes a new measurement of the disks, for disk_low and disk_full. Returns true if it needs the next one soon. */
bool pg_volumes_measured(struct pg *pg, const struct volume volumes[VOLUMES]);
struct error_history *pg_error_history(struct pg *pg);
int pg_listen_port(const struct pg *pg);
void pg_port(struct pg *pg, struct port_postgres *ret);
/* Close connections and handles; PostgreSQL itself is left as it is. cb when everything is closed. */
void pg_close(struct pg *pg, void (*cb)(void *ctx), void *ctx);
void pg_free(struct pg *pg);

#endif
