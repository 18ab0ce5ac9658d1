#ifndef PGQUORUM_TESTS_SIM_PG_H
#define PGQUORUM_TESTS_SIM_PG_H

#include "sim_archive.h"
#include "sim_drain.h"
#include "sim_files.h"
#include "sim_pg_sync.h"
#include "sim_scrub.h"
#include "sim_slots.h"
#include "sim_pg_wal.h"
#include "sim_records.h"

#include "pgquorum/agent/postgres.h"
#include <stddef.h>

/* A model of PostgreSQL behind port_postgres, in three layers: the data directory (what a crash
 * leaves), the server (which lives on its own, with or without an agent), and the agent's eyes
 * (facts, orders, wanted state: only while an agent runs). Time passes in sim_pg_step(); WAL flows
 * without events of its own: positions of standbys are computed from what their upstream had a
 * link's latency ago.
 *
 * What real behaviour each rule stands for (chapters of PostgreSQL's manual, or its sources):
 *  - A commit is durable when its WAL is flushed; a postmaster killed keeps what was written, a
 * host without power what was flushed. ("Reliability and the Write-Ahead Log")
 *  - Walsenders send flushed WAL only; a standby writes, flushes, then replays it; the receive
 * position it shows is the flushed one, unknown until its receiver has run since the start. ("Warm
 * Standby", walreceiver.c)
 *  - The receiver goes on while replay stands still. Only when replay asks for WAL does it start, or
 * end for a new primary_conninfo. (xlogrecovery.c WaitForWALToBecomeAvailable)
 *  - With synchronous_standby_names a commit returns when the listed, connected standbys have
 * flushed it: the first n of the list, or any n; fewer connected ones: it waits. It is visible to
 * others only then, but a cancelled wait or a restart after a crash shows it without. Clearing the
 * setting lets all go.
 *    ("Synchronous Replication", syncrep.c)
 *  - A promotion forks a timeline at the end of the standby's WAL; its number is one above the
 * newest whose history file the server has. (findNewestTimeLine, "Timelines") So two promotions
 * that do not know of each other would take one number, and their WAL would be mixed up: S8. A
 * PROMOTE with a number puts reservations into pg_wal before; a start removes those above the
 * newest real file.
 *  - A standby may stream when its upstream's history holds its timeline up to its position, not
 * from an upstream on an older timeline. The server compares numbers of timelines only, and so does
 * this model, which then says whether that was true (S8). (walsender.c StartReplication,
 * walreceiver.c)
 *  - Fast shutdown ends the sessions at once, writes a shutdown checkpoint and waits until
 * connected standbys have it or wal_sender_timeout. ("Shutting Down the Server")
 *  - A crashed backend makes the postmaster end all others, recover and open again by itself
 *    (restart_after_crash). A backend that is busy outlives a killed postmaster.
 *  - pg_rewind compares the timelines of the control files, which a promotion changes only with its
 * first checkpoint; it needs WAL back to the fork; afterwards the server must replay up to the
 * source's position at its end before it is consistent. ("pg_rewind")
 *  - A checkpoint removes WAL that neither wal_keep_size nor a slot keeps. ("Replication Slots")
 *  - Recovery ends at the first record that it cannot read, without an error. A running standby stops there, and
 * fetches the record again only after a restart. (xlogrecovery.c ReadRecord)
 *  - WAL is one stream, so a commit waits until all WAL before it has been sent. A walsender counts as streaming, and
 * for commits, from the first time that its socket has taken all WAL. (walsender.c WalSndLoop)
 *  - PANIC when WAL cannot be written for lack of space. ("Disk Full Failure") */

enum { SIM_PG_NODES = 30 };
enum { SIM_PG_SAMPLES = 256, SIM_PG_RECORD = 100, SIM_PG_BLOCK = 8192, SIM_PG_SEGMENT = 16 << 20 };

struct sim_node;

enum sim_server {
    SIM_SERVER_NONE,
    SIM_SERVER_STARTING, /* recovers; nobody may connect */
    SIM_SERVER_UP,
    SIM_SERVER_STOPPING, /* sessions are gone, walsenders are not */
};

/* Faults. `ms` is how long one lasts, or how much longer something takes; those without a time hit
 * the next occasion, or at once. */
enum sim_pg_fault {
    SIM_PG_KILL,              /* every process, by SIGKILL, at once */
    SIM_PG_ORPHAN,            /* the postmaster dies, one busy backend goes on for ms */
    SIM_PG_BACKEND_CRASH,     /* the postmaster restarts its server by itself */
    SIM_PG_FREEZE_POSTMASTER, /* SIGSTOP: no new connections, no orders; sessions go on */
    SIM_PG_FREEZE_ALL,        /* SIGSTOP of every process */
    SIM_PG_SLOW_START,
    SIM_PG_SLOW_STOP,
    SIM_PG_SLOW_PROMOTE,
    SIM_PG_PROMOTE_FAILS,     /* the server dies in its next promotion */
    SIM_PG_PRE_PROMOTE_FAILS, /* the next pre_promote ends with an error */
    SIM_PG_INITDB_FAILS,
    SIM_PG_CLONE_BREAKS,
    SIM_PG_REWIND_REFUSES, /* ends with an error, nothing was changed */
    SIM_PG_REWIND_BREAKS,  /* ends half-way */
    SIM_PG_QUERY_FAILS,    /* the agent's connection is refused for ms */
    SIM_PG_STORAGE_HANGS,
    SIM_PG_DATA_FULL,
    SIM_PG_WAL_FULL,
    SIM_PG_WAL_GONE,      /* a checkpoint that keeps nothing, whatever slots say */
    SIM_PG_RECEIVER_DIES, /* the walreceiver ends, and tries again a little later */
    SIM_PG_DISK_LOST,     /* the data directory is empty: only without a server */
    SIM_PG_NEVER_OPENS,   /* no start ends or shows progress for ms */
    SIM_PG_REPLAY_STALLS, /* WAL is received, but the startup process neither replays nor promotes for ms */
    SIM_PG_PROMOTE_HANGS, /* no promotion ends or shows progress for ms */
    SIM_PG_LONG_REPLAY,   /* no promotion ends for ms, but it shows progress */
    SIM_PG_NO_SQL,        /* the agent gets no connection for ms, and reads the server's files instead */
    SIM_PG_FAULTS
};
const char *sim_pg_fault_name(enum sim_pg_fault fault);

/* ---- the data directory ---- */
struct sim_pg_slot {
    bool exists;
    uint64_t restart_lsn;
    uint64_t rows_lsn; /* catalog_xmin that the standby asked for; 0 none */
};

struct sim_data {
    enum pg_data kind;
    enum sim_pages pages;
    enum sim_file file;
    bool half_rewound, standby_signal, lent;
    bool untouched;                  /* KEPT_UNTOUCHED_FILE */
    bool unresolved, control_hidden; /* lent to a major upgrade; pg_upgrade has renamed pg_control */
    struct sim_pos built, bundle;    /* the end of the new version's WAL in a finished directory; in a stored bundle */
    uint64_t system_id;
    struct sim_pos wal;      /* end of what was written */
    uint64_t flush_lsn;      /* end of what a power cut leaves */
    uint64_t replay_lsn;     /* standby; a primary's is its end */
    uint64_t consistent_lsn; /* a standby takes connections only from here on */
    enum pg_control_state state;
    uint32_t control_timeline; /* of the latest checkpoint */
    uint64_t checkpoint_lsn;
    uint64_t min_recovery_lsn;
    uint32_t newest_timeline;   /* newest history file in pg_wal */
    uint32_t reserved_timeline; /* newest file there that only keeps a number from being taken */
    uint64_t removed_lsn;     /* WAL before it is gone */
    uint64_t damage_lsn;      /* the record that begins here cannot be read; 0 none */
    struct sim_pos undamaged; /* what was flushed before recovery ended at damage */
    struct sim_pg_slot slots[SIM_PG_NODES];
    struct sim_logical logical;
    uint64_t vacuumed_lsn, vacuum_at_lsn; /* catalog rows from before are gone, since that WAL was replayed */
    struct pg_upstream upstream;
    char sync_names[SYNC_NAMES_LEN];
    char provenance[PROVENANCE_LEN], start_record[START_RECORD_LEN];
    char inheritance[INHERITANCE_LEN];
    uint64_t started_ns; /* of postmaster.opts */
    const char *start_error; /* every start fails with this message; NULL none */
    bool other_records;  /* its WAL differs from the cluster's, although no position or timeline shows that */
};

/* A walsender, kept by the node it serves. */
struct sim_sender {
    bool connected, caught_up;
    bool unneeded;      /* port_postgres.want_senders_ended */
    uint64_t life;      /* of the standby's server */
    uint64_t flush_lsn; /* as last confirmed */
    uint64_t heard_ms, since_ms;
};

struct sim_sample {
    uint64_t at_ms, lsn;
};

struct sim_pg {
    struct sim_node *node;
    struct sim_wals *wals;
    struct pg_hooks hooks;

    /* the server */
    enum sim_server server;
    uint64_t life; /* of the postmaster */
    bool recovery;
    bool open;      /* sessions may commit (also a busy orphan) */
    uint64_t epoch; /* under which it was promoted or started as primary */
    uint64_t server_due_ms;
    uint64_t stopping_ms; /* since when */
    bool stop_clean, doomed; /* doomed: SIGKILLed, but still in an uninterruptible write */
    bool crash_restart;      /* opened after a crash: unreplicated commits show (S5) */
    uint64_t promote_due_ms, orphan_until_ms;
    uint64_t frozen_postmaster_ms, frozen_all_ms; /* until */
    uint64_t starved_ms;                          /* until then the postmaster is runnable and gets no CPU */
    uint64_t started_ms;
    uint64_t ack_lsn;       /* primary: up to here commits have returned */
    uint64_t released_lsn;  /* up to here the commit module lets senders go; 0 until a standby confirms this server's WAL */
    uint64_t cancelled_lsn; /* up to here waits were given up: visible */
    struct {
        uint64_t from_lsn, to_lsn;
    } burst; /* primary: the newest batch job's WAL, which has no commit */
    uint64_t checkpoint_due_ms;
    /* its walreceiver */
    bool streaming, received_once, wal_gap; /* wal_gap: what it needs was removed upstream */
    struct reinit_record reinits;           /* survives the agent and the data directory */
    struct sim_pos salvaged;                /* likewise: the end of the WAL in its newest copy, ... */
    uint64_t salvaged_epoch;                /* ... made for this promise */
    const char *salvaged_cause; /* as in that order */
    bool one_directory; /* nothing can be kept beside the data directory */
    struct sim_files files;
    bool streams_rest; /* diverged within a segment: shows as streaming, again and again, and gets nothing */
    unsigned from;                          /* node */
    uint64_t from_life, receiver_due_ms, receiver_heard_ms;
    uint64_t link_used_ms; /* a link of finite speed was busy or idle until then */
    uint64_t replayed_ms, restartpoint_ms; /* sim_pace.c */
    struct sim_archive archive;
    struct sim_drain drain;
    bool shut_out, admits; /* pg_hba.conf rejects clients; the next reload ends that */
    bool receiver_stuck;
    bool receiver_outdated; /* primary_conninfo has changed since it started */

    /* the agent's side */
    bool adopted_unseen, expected_end;
    uint64_t seen_life; /* of the server that facts speak of, 0 none */
    uint64_t query_due_ms, query_since_ms, probe_due_ms, apply_due_ms, control_due_ms, liveness_due_ms;
    unsigned query_tries;
    bool changed;
    unsigned phase;
    uint64_t order_due_ms, order_deadline_ms;
    bool ended;
    bool storage_probe, sync_wanted;
    bool sync_managed; /* the agent has chosen the wanted names, which it does only in a synchronous mode */
    bool may_commit_alone; /* by the configuration */
    struct sim_record_write record_writes[PG_FILES];
    struct {
        bool valid, shut_down;
        uint64_t checkpoint_lsn, open_before;
    } control_note; /* as in unopened.c */
    uint64_t receiver_ended_ms; /* by the running DETACH */
    uint64_t local_end_lsn; /* read from the WAL files while no receiver has run; 0 unknown */
    uint64_t loop_wait_ms;
    uint64_t catch_up_lsn;
    uint32_t catch_up_timeline;
    bool want_checkpoint, wants_logical, no_feedback;
    bool slots_missing; /* by its agent's status, when that was last checked */

    /* faults */
    bool hung_storage;
    bool wal_vanishes;   /* its receiver connects and replies, but gets nothing, as when large packets are lost */
    bool replay_paused;  /* pg_wal_replay_pause(), until a restart or promotion */
    bool replay_delayed; /* recovery_min_apply_delay is longer than the run */
    uint64_t link_rate;  /* bytes a second that its receiver gets, in place of the setup's; 0: no fault */
    uint64_t until_ms[SIM_PG_FAULTS];
    bool armed[SIM_PG_FAULTS];
    uint64_t slower_ms[SIM_PG_FAULTS]; /* the next start, stop, promotion */
    uint64_t slowed_ms;                /* of the one under way */

    /* What is large comes last: each step looks at all that is above, in few lines of the cache. */
    struct sim_data data;
    unsigned samples_nr;
    struct sim_sample samples[SIM_PG_SAMPLES]; /* of a primary's flushed position; a ring */
    struct sim_sender senders[SIM_PG_NODES];
    struct sim_sync sync;
    struct pg_facts facts;
    bool has_unlogged;
    char loaded_sync[SYNC_NAMES_LEN];
    struct pg_upstream upstream; /* as loaded */
    struct pg_order order;
    struct pg_result result;
    struct sim_pos scratch; /* what a copy brings */
    uint8_t rest[WAL_REST_MAX]; /* the end of a dead primary's WAL: begins with a struct sim_pos */
    char sync_names[SYNC_NAMES_LEN];
    struct pg_upstream want_upstream;
    struct pg_history_line history[16]; /* ends with the newest lines of the history file ... */
    unsigned history_branch;            /* ... of this branch */
};

void sim_pg_init(struct sim_pg *pg, struct sim_node *node);
void sim_pg_port(struct sim_pg *pg, struct port_postgres *ret);
void sim_pg_attach(struct sim_pg *pg, const struct pg_hooks *hooks); /* a new agent */
void sim_pg_detach(struct sim_pg *pg); /* the agent is gone, its children too */
void sim_pg_step(struct sim_pg *pg);
uint64_t sim_pg_due_ms(const struct sim_pg *pg);

/* The guard's blow, or kill -9 of everything. `noticed` by an agent that runs. */
void sim_pg_crash(struct sim_pg *pg, bool noticed);
/* The same with the host's power: what was not flushed is gone. */
void sim_pg_power_off(struct sim_pg *pg);
/* True when the fault changes anything here and now, or is armed. */
bool sim_pg_fault(struct sim_pg *pg, enum sim_pg_fault fault, uint64_t ms);
/* The disk returns a wrong record at this position, or nothing from there on. False: recovery would not read it. */
bool sim_pg_damage(struct sim_pg *pg, uint64_t lsn);
void sim_pg_heal(struct sim_pg *pg); /* no fault is on any more */

/* Any process of it lives. */
bool sim_pg_lives(const struct sim_pg *pg);
/* A client's commit would be accepted now (host power and freezing are the world's). */
bool sim_pg_accepts(const struct sim_pg *pg);
bool sim_pg_has(const struct sim_pg *pg, unsigned branch, uint64_t lsn);
uint64_t sim_pg_end(const struct sim_pg *pg);
struct sim_pos sim_pg_pos(const struct sim_pg *pg);     /* end of its WAL */
struct sim_pos sim_pg_durable(const struct sim_pg *pg); /* what a power cut would leave */
/* One line for people: what this server is and has. */
void sim_pg_describe(const struct sim_pg *pg, char *ret, size_t len);
/* Up to n commits are started by clients; how many were. */
unsigned sim_pg_commit(struct sim_pg *pg, unsigned n);
/* A batch job writes so much WAL at once. False: this is no open primary, or commits still wait behind the last job. */
bool sim_pg_burst(struct sim_pg *pg, uint64_t bytes);
/* How long its link needs for the WAL that it lacks of the other's; 0 if the link is endless. */
uint64_t sim_pg_backlog_ms(const struct sim_pg *pg, const struct sim_pg *from);

#endif
