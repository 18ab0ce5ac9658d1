#ifndef PGQUORUM_STATUS_H
#define PGQUORUM_STATUS_H

#include "pgquorum/base/buf.h"
#include "pgquorum/raft/command.h"
#include "pgquorum/raft/timeline.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/base/tablespace_set.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/base/traits.h"
#include "pgquorum/base/vip_address.h"
#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/* A member's volatile facts, pushed to every other node on change and at least every second; the
 * holder's also rides on RENEW. */

enum pg_state { /* rest-api.md 3.1: numbers are frozen */
    PG_INITDB = 0,
    PG_INITDB_FAILED = 1,
    PG_CUSTOM_BOOTSTRAP = 2,
    PG_CUSTOM_BOOTSTRAP_FAILED = 3,
    PG_CREATING_REPLICA = 4,
    PG_RUNNING = 5,
    PG_STARTING = 6,
    PG_BOOTSTRAP_STARTING = 7,
    PG_START_FAILED = 8,
    PG_RESTARTING = 9,
    PG_RESTART_FAILED = 10,
    PG_STOPPING = 11,
    PG_STOPPED = 12,
    PG_STOP_FAILED = 13,
    PG_CRASHED = 14,
};
const char *pg_state_text(enum pg_state state);   /* "running", ... */
const char *pg_state_metric(enum pg_state state); /* "initdb_failed", ... */

enum pg_role {
    ROLE_UNINITIALIZED,
    ROLE_REPLICA,
    ROLE_PRIMARY,
    ROLE_STANDBY_LEADER,
    ROLE_DEMOTED,
    ROLE_PROMOTED,
};
const char *pg_role_text(enum pg_role role);

/* Whether a slot would serve its consumer if this member became the primary now; the clauses are those of
 * docs/logical/slots.md. On the wire: add at the end only. */
enum slot_condition {
    SLOT_FOREIGN,      /* nobody has declared it: it does not survive a failover */
    SLOT_READY,
    SLOT_ABSENT,       /* declared, and not there yet (1) */
    SLOT_TURN,         /* its copy is read when PostgreSQL starts: waits for its turn to restart (1) */
    SLOT_WAL_MISSING,  /* WAL from restart_lsn is not on this member (4) */
    SLOT_UNPROVEN,     /* rows of the catalog may have been removed already (4) */
    SLOT_AHEAD,        /* its position is ahead of the consumer's (2) */
    SLOT_OTHER,        /* of another generation than the primary's (3) */
    SLOT_LOST,         /* PostgreSQL has removed WAL that it needs (10) */
    SLOT_NOT_LOGICAL,  /* wal_level is not logical (4) */
    SLOT_NOT_HERE,     /* this member is never promoted and keeps none */
    SLOT_IDLE,         /* PostgreSQL 17: its copy is finished once the consumer moves on (1) */
    SLOT_BEHIND,       /* PostgreSQL 17: the consumer may have read what this member lacks (5) */
    SLOT_MAKING,       /* PostgreSQL waits for open transactions before it can begin (1) */
    SLOT_MISMATCH,     /* somebody has made one of this name that is not as declared (3) */
    SLOT_CLASH,        /* declared logical, with the name of a member's slot (1) */
    SLOT_LAGGING,      /* it would serve, but has not reached what the consumer confirmed seconds ago (11) */
    SLOT_GIVEN_UP,     /* a member's slot that retains no WAL until the member streams or takes a base backup */
    SLOT_NEW,          /* the primary's: not declared yet, but it will be if it lasts */
    SLOT_DEFERRED,     /* as SLOT_TURN, but this standby has restarted for an automatic slot too recently */
    SLOT_NO_SPARE,     /* as SLOT_TURN, but no other standby would confirm commits meanwhile */
    SLOT_CONDITIONS
};
const char *slot_condition_name(enum slot_condition condition); /* "ready", "absent", ... for programs */
const char *slot_condition_text(enum slot_condition condition); /* why not, for people */

enum slot_wal { SLOT_WAL_UNKNOWN, SLOT_WAL_RESERVED, SLOT_WAL_EXTENDED, SLOT_WAL_UNRESERVED, SLOT_WAL_LOST, SLOT_WALS };
const char *slot_wal_text(enum slot_wal wal); /* as pg_replication_slots.wal_status, "" unknown */

struct slot_status { /* one replication slot of a member */
    char name[NAME_LEN];
    bool logical, active;
    enum slot_condition condition;
    enum slot_wal wal;
    uint32_t catalog_xmin;                /* 0 none */
    uint64_t restart_lsn, confirmed_lsn;  /* 0 none */
    uint64_t generation;                  /* 0 not ours; as in struct slot_position */
};

/* The end of a dead primary's WAL, up to its last whole record, for a standby that lacks a part of it. What it has
 * already stands at the beginning once more: it must be the same. */
enum { WAL_REST_MAX = 64 << 10 };
struct wal_rest {
    uint32_t timeline;
    uint32_t len;   /* 0 none */
    uint64_t lsn;   /* of the first byte; the last one is of the same segment */
    uint8_t *bytes; /* owned in a status, else borrowed */
};

/* WAL files on a member that are not archived yet. */
struct archive_status {
    uint32_t pending_files, kept_files; /* in pg_wal; set aside when the member stopped being the primary */
    uint64_t pending_bytes, kept_bytes;
    uint64_t age_s;            /* of the oldest */
    char kept_dir[REASON_LEN]; /* where kept files are, "" none */
    char error[REASON_LEN];    /* why archiving fails, "" it does not */
    char given_up[NAME_LEN];   /* the newest segment that this member has given up, until a later backup; "" none */
};

enum { ARCHIVED_NAME_LEN = 48 };
struct last_archived { /* as in pg_stat_archiver */
    char name[ARCHIVED_NAME_LEN]; /* "" none or unknown */
    uint64_t wall_us;
};

/* The file systems that a member writes to. Of its tablespaces, the fullest counts. */
enum volume_kind { VOLUME_DATA, VOLUME_WAL, VOLUME_TABLESPACE, VOLUME_RAFT, VOLUMES };
struct volume {
    uint64_t size, free; /* bytes; size 0: unknown. Without inodes, none is free */
    uint64_t device;     /* equal for directories on one file system */
};
/* With less free space, a file system of this size runs low: a tenth, and at most 10 GB. */
uint64_t volume_low_bytes(uint64_t size);
/* That of the data or that of the WAL: PostgreSQL stops when either is full. */
const struct volume *volume_with_least_room(const struct volume volumes[VOLUMES]);
/* Less than two WAL segments are left, so PostgreSQL can just be stopped in order. That ends at twice as much room. */
bool volume_is_full(const struct volume *volume, uint32_t wal_segment_size, bool was_full);

enum reserve_phase { /* reserve.h. On the wire: add at the end only. */
    RESERVE_KEPT,
    RESERVE_CLOSING,
    RESERVE_RELEASED,
    RESERVE_ADMITTING,
};

struct reserve_status {
    enum reserve_phase phase;
    uint64_t held, wanted;  /* bytes, on all its disks */
    bool fits;              /* each disk has its reserve, or room for it */
    bool unguarded;         /* it is released and PostgreSQL runs, but pg_hba.conf still admits the applications */
    char error[REASON_LEN]; /* why a file cannot be written or removed; "" none */
};

/* The disk that will be full first, if that is soon (disk_trend.h). */
struct growth_status {
    uint64_t bytes_per_hour; /* 0 none */
    enum volume_kind volume;
    char table[REASON_LEN]; /* what has grown most, for people; "" unknown */
};

struct client_figures {
    uint32_t connections, limit; /* the limit for ordinary roles; 0: all figures are unknown */
    uint32_t waiting;            /* for a lock or a standby */
    uint32_t commits_per_second;
};

#define SLOT_WAL_UNLIMITED UINT64_MAX

/* The virtual IP on a member. */
struct vip_status {
    char address[VIP_TEXT_LEN];        /* as configured; "" none */
    char interface[VIP_INTERFACE_LEN]; /* where it is or would be; "" unknown */
    bool held;
    char error[REASON_LEN];      /* why this member cannot set, announce or remove it; "" none */
    char conflict[VIP_TEXT_LEN]; /* link-layer address of another machine that answers for it; "" none */
    char taken[VIP_TEXT_LEN];    /* a new address that `error` finds in use, without a prefix; "" none */
};
bool vip_status_differs(const struct vip_status *x, const struct vip_status *y);

/* The outcome of a member's trial of a new session (trials.def). On the wire: add at the end only. */
enum session_state {
    SESSION_UNKNOWN,
    SESSION_WORKS,
    SESSION_FAILS,
    SESSION_LOST, /* it keeps failing with an error of login_is_lost() */
};

enum clock_doubt { /* wall_clock.h. On the wire: add at the end only. */
    CLOCK_TRUSTED,
    CLOCK_LEAPT,
    CLOCK_CONTRADICTED, /* by most of the other members */
};

enum damage_state { /* damage.h. Stored, and on the wire: add at the end only. */
    DAMAGE_NONE,
    DAMAGE_SUSPECTED,
    DAMAGE_CONFIRMED,
    DAMAGE_RETURNED,
    DAMAGE_REPLACED,
};

/* Whether a primary has unlogged relations. It searches for them only during a procedure that may restart it. */
enum unlogged { UNLOGGED_UNKNOWN, UNLOGGED_NONE, UNLOGGED_SOME };

/* What a member knows of its host's updates. It asks only for the maintenance window. On the wire: add at the end only. */
enum host_state {
    HOST_UNKNOWN,
    HOST_CURRENT,
    HOST_OUTDATED,   /* the operating system asks for a reboot */
    HOST_INSTALLING, /* a package manager is at work */
    HOST_REBOOTING,
    HOST_FAILED, /* the unit that would reboot it has failed, or is missing */
};

struct host_status {
    enum host_state state;
    char detail[REASON_LEN]; /* the updated packages, or the error */
};

/* What the comparison with the other members has shown. Stored, and on the wire: add at the end only. */
enum completeness {
    DATA_UNCOMPARED, /* new data, or no other member to compare with */
    DATA_COMPLETE,
    DATA_INCOMPLETE, /* it is confirmed to lack files or pages that another member has */
    DATA_DISPUTED,   /* it lacks nothing, but has more than two members that agree. Never stored. */
};

struct damage_status {
    enum damage_state state;
    char what[REASON_LEN]; /* the pages, or who has reported them; it stays after the damage has ended */
    uint64_t scrubbed_us;  /* the end of its last scrub, or else when its data was first seen; 0 unknown */
    uint64_t healed_us;    /* when confirmed damage last ended; 0 never */
    /* Independent of `state`, which is about wrong checksums. */
    enum completeness completeness;
    char lacks[REASON_LEN]; /* DATA_INCOMPLETE: what, and which member has it; DATA_UNCOMPARED: a lasting error */
    /* With DATA_INCOMPLETE: the only member that has those pages, if another lacks them too; "" none. */
    char disputes[NAME_LEN];
};

/* The order on the wire is that of the table in status.c. A field that the sender does not know keeps its initial
 * value. "JSON" marks the text of an object, which the status owns, or NULL. */
struct member_status {
    /* The agent and its host. */
    char name[NAME_LEN];
    uint64_t agent_started_us;   /* wall clock; it tells one process from the next */
    bool agent_library_replaced; /* as in struct self_report */
    struct host_status host;
    bool agent_shortage;         /* as in struct pg_facts */
    uint32_t throttled_percent;  /* of recent CPU periods in which its cgroup ran out of quota */
    uint64_t wall_us;            /* its clock, less than a second before the status was sent; 0 unknown */
    enum clock_doubt clock;
    bool watchdog_required;
    bool watchdog_failed;

    /* Its newest decision, and its task. */
    bool pause;
    char reason[REASON_LEN];
    char reason_code[NAME_LEN];            /* its reason_name(), which a newer member may add to */
    char reason_cause[NAME_LEN];           /* text_code_name() of the error that `reason` quotes */
    char task[NAME_LEN];                   /* long task running, "" none */
    unsigned task_percent;                 /* 0..100, 255 unknown */
    uint64_t task_bytes, task_total_bytes; /* meaningful while the percentage is known */
    uint64_t task_idle_ms;                 /* since the task, or a server that starts or stops, last advanced */

    /* Raft. */
    char membership[REASON_LEN]; /* of the Raft leader: how the membership changes, or what that waits for */
    char unlinked[REASON_LEN];   /* the members to which it has no connection: "a, b"; may be cut */
    bool raft_full;              /* no space in its Raft directory: it votes, and confirms no entry */

    /* Its PostgreSQL server. */
    enum pg_state state;
    enum pg_role role;
    int server_version;           /* 0 unknown */
    uint64_t postmaster_start_us; /* wall clock */
    bool checkpoint_pending;      /* promoted, checkpoint not finished */
    bool still_open;              /* the state is PG_STOPPING, but the primary accepts writes while it prepares that */
    bool start_unverified;        /* hand_start_is_marked() */
    char query_error[REASON_LEN]; /* why the status query keeps failing; "" if it does not */
    uint64_t query_age_ms;        /* with query_error: time since the query last succeeded, 0 if it never did */
    uint64_t hang_ms;             /* how long its postmaster has answered no connection and made no progress */
    uint64_t cache_intake;        /* as in struct pg_facts */

    /* The server's configuration. */
    bool pending_restart;
    char *pending_restart_reason;                                 /* JSON */
    char *scheduled_restart;                                      /* JSON */
    char config_refused[REASON_LEN], config_fallback[REASON_LEN]; /* as in struct pg_facts */
    char refused_setting[NAME_LEN * 2];                           /* likewise */

    /* Its data directory. */
    uint64_t system_id;                        /* 0 unknown */
    bool data_known, data_empty, data_standby; /* they count at the first formation */
    bool lent;                                 /* as in struct pg_facts */
    bool keeps_old_data;                       /* pg_keeps_old_data() */
    struct tablespace_set tablespaces;         /* those in which it has permanent relations */

    /* Whether it can serve that data. */
    struct traits traits;
    struct lacks lacks;
    char cannot_serve[REASON_LEN]; /* why it cannot serve the data correctly; "" nothing known */
    struct damage_status damage;
    char damaged_source[NAME_LEN]; /* its base backup from this member has failed on a wrong checksum, ... */
    uint64_t damaged_source_ms;    /* ... at this time; else 0. The server does not count a file's only bad page */

    /* Its position in the WAL. */
    uint32_t timeline;                   /* 0 unknown */
    struct timeline_origin origin;       /* as in struct pg_facts */
    uint64_t flush_lsn;                  /* primary: WAL flush position; 0 otherwise */
    uint64_t received_lsn, replayed_lsn; /* standby */
    uint64_t wal_end_lsn;                /* these three as in struct pg_facts */
    uint32_t wal_end_timeline;
    bool holds_received_wal;
    struct wal_rest rest; /* of the holder, whose PostgreSQL has crashed */

    /* WAL that a running standby may have lost (own_wal.h). */
    uint64_t known_lsn;            /* a position that it had before, beyond the present one or what it can read; or 0 */
    uint64_t readable_lsn;         /* its WAL is damaged, and can be read up to here; else 0 */
    bool maybe_short;              /* as in struct pg_facts */
    uint64_t damaged_us;           /* when damage was last found in its WAL, also if it has been repaired; 0 never */
    uint64_t damaged_lsn;          /* where, ... */
    char damaged_writer[NAME_LEN]; /* ... and which member was the primary */

    /* The leader lock and elections. */
    uint64_t epoch;      /* epoch under which this node runs as holder, 0 none */
    uint64_t seen_epoch; /* lock epoch this status was made under ... */
    bool seen_free;      /* ... and whether the lock was free: positions are then final */
    bool nofailover;     /* or failover_priority <= 0 */
    int failover_priority;
    /* Everything local says this node may take the lock: PostgreSQL is a healthy standby (or clean), it is not
     * cloning, its storage has space, and rule (b) holds. */
    bool can_lead;
    uint32_t obstacles;         /* the causes behind can_lead: local obstacles (eligibility.h) */
    bool waited_out;            /* eligibility_has_waited_out() */
    uint64_t holder_lsn;        /* greatest position of the holder of `seen_epoch` that this member knows of, 0 none */
    uint64_t lag_reference_lsn; /* the holder's position as known when this member's was read, 0 unknown */
    uint64_t promised_lsn;      /* by the election that it has won (salvage.h); 0 nothing, or not known */

    /* Replication, on a standby. */
    char upstream[NAME_LEN];     /* who it follows, "" nobody */
    char streams_from[NAME_LEN]; /* `upstream`, once its WAL receiver streams from that address; else "" */
    bool streaming;              /* a WAL receiver runs and streams */
    bool in_archive_recovery;
    char streaming_error[REASON_LEN];     /* as in struct pg_facts */
    bool replay_paused, replay_delayed;   /* likewise */
    uint64_t replay_resumed_us;           /* when its agent last resumed a paused replay (held_replay.c); 0 never */
    bool resumes_stream;                  /* as in struct pg_facts */
    bool offers_wal;                      /* survivor_wal_is_offered() */
    uint64_t receive_speed, replay_speed; /* in bytes a second; 0 unknown (wal_speed.h) */
    /* Who refuses its replication or rewind login, and why. */
    char login_member[NAME_LEN], login_error[NAME_LEN * 2];

    /* Replication, on a primary. */
    char *stalled;                  /* JSON: its stalled standbys (arrival.h), as keys */
    char commits_await[REASON_LEN]; /* those of them that commits wait for: "a, b"; may be cut */
    char *foreign_senders;          /* JSON (foreign_senders.h): member's name -> addresses, for people */
    char *subscriptions;            /* JSON, as in struct pg_facts */

    /* Synchronous commits. */
    bool nosync; /* tagged so, sync_priority <= 0, or asks to be released before it stops */
    int sync_priority;
    bool own_sync_names;              /* a primary whose synchronous_standby_names is the user's */
    char local_commits[NAME_LEN * 2]; /* these four as in struct pg_facts */
    bool commits_checked;
    bool holds_all, holds_consumers;
    enum unlogged unlogged;

    /* New base backups (auto_reinit.h). */
    bool needs_backup;             /* no WAL helps it until it has a new base backup, and it is not taking one */
    bool asks_reinit;              /* it waits for the primary's leave, ... */
    char reinit_granted[NAME_LEN]; /* ... the primary names who has it, ... */
    uint64_t reinit_us;            /* ... and when this member last began one */
    bool reinits_spent;            /* auto_reinit_per_day allows it no other now */
    uint32_t reinits_dropped;      /* the requests that this agent has accepted, and ended without a base backup */
    char reinit_dropped_because[REASON_LEN]; /* of the last request; "" it was not dropped */

    /* Replication slots. */
    unsigned slots_nr;
    struct slot_status *slots; /* owned */
    uint64_t slots_version;    /* of the configuration that `slots` were judged by, 0 none yet */
    uint64_t slots_read_ms;    /* a primary with a logical slot: when `slots` were read, on its own clock; else 0 */
    uint64_t slot_wal_limit;   /* as in struct pg_facts */
    bool slots_restart;        /* a standby: copies of slots wait for a restart of its PostgreSQL */
    char slots_turn[NAME_LEN]; /* the holder: whose turn it is to restart for that, "" nobody's */
    /* JSON whose keys are names of slots (slots_undeclared.h). */
    char *ignored_slots;  /* those of `slots` that `ignore_slots` matches */
    char *lost_slots;     /* logical ones that were not declared, and that this member's promotion has lost */
    char *unsynced_slots; /* logical ones that lack the failover option of PostgreSQL 17 */

    /* The archive and the backups. */
    struct archive_status archive;
    struct last_archived last_archived;
    /* JSON: what it last saw of the backups (jobs/backup/repository.c), with "version" and perhaps "error". */
    char *repository;

    /* Disks. */
    struct volume volumes[VOLUMES];
    struct reserve_status reserve;
    struct growth_status growth;

    /* Clients, and their ways to the server. */
    struct vip_status vip;
    char *pgbouncer; /* JSON (pooler/report.h) */
    struct client_figures clients;
    char *applications; /* JSON (applications.h). It has clients' texts */
    char *trials;       /* JSON (trials.h) */
    enum session_state session;
    uint64_t login_settings; /* as in struct pg_facts */

    /* While a procedure runs (procedure.h). */
    uint64_t procedure_version;       /* it has applied this one, and is not restarting or stopping; else 0 */
    bool settings_loading;            /* pending_restart may not reflect the newest configuration yet */
    char procedure_error[REASON_LEN]; /* why its task or its start has failed; kept until the next procedure */
    char *job;                        /* JSON: its newest job (struct job_status) */
    uint64_t stop_lsn; /* in a major upgrade's conversion: the checkpoint at which it has stopped cleanly; else 0 */

    /* Secrets. */
    char *secrets;  /* JSON: the IDs in use that it has (secrets.h) */
    char *rotation; /* JSON (rotation.h) */

    /* Findings and their notifications. */
    char *findings; /* JSON (judge_own_text) */
    char *notify;   /* JSON (notify.h) */

    bool retired; /* takes the places on the wire of flags that no member reads any more */
};

void member_status_init(struct member_status *s);
void member_status_close(struct member_status *s);
int member_status_copy(struct member_status *dst, const struct member_status *src);
/* Append the bytes. Texts that are no UTF-8 are mended, objects too long to be read are left out. */
void member_status_encode(const struct member_status *s, struct buf *out);
/* 0, ERR_MALFORMED, ERR_NEWER; *ret must be initialised and is replaced only on success. */
int member_status_decode(const void *bytes, size_t len, struct member_status *ret);
/* They differ in a field that is published at once, since a decision may depend on it. */
bool member_status_differs(const struct member_status *x, const struct member_status *y);
/* Greater of received and replayed, or the flush position of a primary. */
uint64_t member_status_lsn(const struct member_status *s);

/* s may be NULL. DATA_DISPUTED, like a value of a newer release, counts as DATA_INCOMPLETE. So all members of a
 * disagreement rank alike, and none is the source of an automatic repair (S146). */
enum completeness member_status_completeness(const struct member_status *s);
/* Whether the member is on either side of a disagreement, in which it is unknown whose data is right. */
bool member_status_disagrees(const struct member_status *s);

/* Bytes of WAL that one of the member's slots retains there; 0 if unknown. */
uint64_t member_status_retained(const struct member_status *s, const struct slot_status *slot);

/* Copy the bytes (none: len 0). Out of memory: there is none afterwards. */
void member_status_set_rest(struct member_status *s, const struct wal_rest *rest);

/* It has this secret on its disk. s may be NULL. */
bool member_status_has_secret(const struct member_status *s, const char *id);

/* The member's slot of that name, NULL none. */
const struct slot_status *member_status_slot(const struct member_status *s, const char *name);

#endif
