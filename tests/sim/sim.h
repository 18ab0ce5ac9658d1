#ifndef PGQUORUM_TESTS_SIM_H
#define PGQUORUM_TESTS_SIM_H

#include "sim_client.h"
#include "sim_lost_host.h"
#include "sim_lag.h"
#include "sim_one_disk.h"
#include "sim_second_copy.h"
#include "sim_pg.h"
#include "sim_reboot.h"
#include "sim_restore.h"
#include "sim_revert.h"
#include "sim_setup.h"
#include "sim_stats.h"
#include "sim_stop.h"
#include "fake_fs.h"
#include "fake_net.h"

#include "pgquorum/agent/agent.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/agent/guard.h"
#include "pgquorum/agent/no_postgres.h"

/* Whole clusters in one process under virtual time and one seed: the production state machine, lease,
 * engine, storage, peer channel, decisions and agent over a simulated disk, network, guard and PostgreSQL.
 * Properties are cited by their ids in the safety plan (S1 one writer, S9 lock, S20 switchover loses
 * nothing, L1 recovery).
 *
 *   sim_world.c  time and order of events      sim_node.c      one host: clock, disk queue, guard, agent
 *   sim_fault.c  the catalogue of faults       sim_plan.c      which faults when, from the seed
 *   sim_check.c  the invariants                sim_scenario.c  plans as text files
 *   sim_run.c    one seed from start to audit  sim_shrink.c    smaller plans that fail alike
 *
 * All times are world milliseconds unless they are called local. */

struct sim;
struct sim_node;
struct sim_agenda;
struct sim_check;

/* Independent streams of randomness: taking one fault away must not reshuffle the rest. */
enum sim_stream { SIM_STREAM_PG, SIM_STREAM_DISK, SIM_STREAM_CORE, SIM_STREAM_FAULT, SIM_STREAM_PACE, SIM_STREAM_NR };

struct sim_guard {
    struct guard_facts page;
    uint64_t due_ms; /* when the clock shows page.quit_ms */
    uint64_t frozen_until_ms;
    bool dead;
    uint64_t pg_life; /* of the server that page.unenforced is about */
};

struct sim_work {
    struct work *work;
    uint64_t due_ms;
    struct sim_work *next;
};

struct sim_turn { /* sim_procedure.c */
    uint64_t operator_life;    /* of the agent that has an operator's restart to do, 0 none */
    bool planned, given;       /* its last order was a restart that could have waited; in a procedure's turn */
    uint64_t version, pg_life; /* of the last such turn, and of the server before it */
};

struct sim_node {
    struct sim *sim;
    unsigned index;
    bool up;       /* the host has power */
    bool agent_up;
    bool touched;         /* something happened to it: its agent is asked whether it is due */
    bool fatal;    /* its agent ends at once */
    bool stopping; /* its agent ends in order, and is away for ... */
    uint64_t stopped_ms;
    uint64_t core_due_ms; /* when its agent wants to run, as of its last run */
    uint64_t frozen_until_ms;       /* the whole host */
    uint64_t agent_frozen_until_ms; /* the agent alone */
    uint64_t power_on_ms, start_ms; /* when it comes back by itself, UINT64_MAX not */
    int64_t drift_ppm;            /* of this node's clock rate */
    uint64_t offset_ms;
    uint64_t read_ms, run_ms; /* when its clock was read last, and how far that had run then */
    int64_t wall_jump_us;
    struct fake_node *net;
    struct dcs *dcs;
    struct agent *agent;
    struct sim_work *works;
    uint64_t disk_slow_ms;          /* longer for each work */
    uint64_t disk_stalled_until_ms; /* no work ends before */
    uint64_t lives;                 /* starts of the agent */
    struct sim_guard guard;
    uint64_t unfenced_life; /* of a server whose agent and guard were both killed; 0 none */
    bool watchdog_fed;   /* by this life of the agent, and not stopped since */
    uint64_t leaving_ms; /* when an operator last did something that may cost it its vote, 0: that is over */
    struct sim_pg pg;
    struct no_postgres no_postgres; /* a witness has this port instead */
    int (*pg_order)(void *ctx, const struct pg_order *order); /* the model's own */
    char name[NAME_LEN];
    uint64_t restart_ms; /* when an operator last ordered a restart of it, 0 never */
    uint64_t reinit_commit; /* sim_upgrade.committed when a plan's operator last had it recreated */
    struct sim_turn turn;
    struct sim_job job;
    struct sim_damage damage;
    struct sim_revert revert;
    struct config config;
    struct port_clock clock;
    struct fake_fs *fs;
    struct port_fs fs_port;
    struct port_work work_port;
    bool disk_full;
    bool disk_failed; /* in this life of the agent, or about to fail: it may end for that */
    bool damaged;     /* its Raft directory is: it may refuse to start */
    bool outdated;    /* its binary is: it may end at a command that it does not know */
    int exit_code;
    bool exited;
    bool pg_said, pg_ended; /* what PostgreSQL told a frozen agent: it hears it when it thaws */
    struct pg_result pg_result;
    unsigned promotions;
    char said[REASON_LEN]; /* last reason that was traced */
    bool configuring;        /* a change of the configuration is under way ... */
    uint64_t configure_from; /* ... on top of this version */
};

/* What happened in the present step, for faults that wait for a moment. */
enum sim_moment {
    SIM_AT_ONCE,
    SIM_PROMOTING, /* a promotion was ordered */
    SIM_OPENED,    /* a node became writable */
    SIM_CLOSED,
    SIM_GRANTED,
    SIM_SEALED,
    SIM_FREED,
    SIM_RELEASED,
    SIM_ELECTED,   /* another Raft leader */
    SIM_REQUESTED, /* an order for a switchover or failover was accepted */
    SIM_SYNCED,    /* the synchronous set changed */
    SIM_CONFIGURED, /* the dynamic configuration changed */
    SIM_MARKED,     /* the holder began or ended a time without enforcing its deadline */
    SIM_REGROUPED,  /* the Raft membership changed */
    SIM_STEPPED,    /* the record of a procedure changed; this and later ones are not drawn with the others */
    SIM_MOMENT_NR
};

struct sim {
    struct fake_world world;
    struct sim_setup setup;
    uint64_t streams[SIM_STREAM_NR];
    struct sim_node *nodes; /* room for SIM_NODES_MAX */
    unsigned nodes_nr;
    struct sim_wals wals; /* all branches of all nodes */
    struct sim_clients clients;
    struct sim_consumer consumer; /* sim_slots.h */
    struct sim_stop stop;
    struct sim_lost_host lost_host;
    struct sim_lag lag;
    struct sim_one_disk one_disk;
    struct sim_second_copy second_copy;
    struct sim_reboot reboot;
    struct sim_restore restore;
    struct sim_upgrade upgrade;
    struct sim_scrub scrub;
    uint64_t procedures_version; /* the newest that any node has applied */
    unsigned branches_nr;
    struct sim_agenda *agenda; /* sim_fault.h */
    struct sim_check *check;   /* sim_check.h */
    struct sim_stats stats;
    struct command requested; /* the last request of an operator; id 0: none */
    uint64_t promotions, faults;
    unsigned moments;      /* bits of enum sim_moment in this step */
    uint64_t steps;
    uint64_t digest;       /* of every step: two runs of one seed agree */
    bool trace;
    char failure[512]; /* first violation, "" none */
};

/* ---- the world ---- */
void sim_init(struct sim *s, uint64_t seed, unsigned nodes_nr, unsigned ttl_s);
void sim_open(struct sim *s, const struct sim_setup *setup);
void sim_close(struct sim *s);
/* Let virtual time pass; stops early at a violation. */
void sim_run(struct sim *s, uint64_t ms);
/* Until the condition holds or the limit has passed; true when it holds. */
bool sim_until(struct sim *s, uint64_t limit_ms, bool (*condition)(struct sim *s));
/* One event; false: the next one is after end_ms (time is end_ms then), or something is wrong. */
bool sim_step(struct sim *s, uint64_t end_ms);
uint64_t sim_random(struct sim *s, uint64_t below); /* of PostgreSQL and its clients */
uint64_t sim_draw(struct sim *s, enum sim_stream stream, uint64_t below);
void sim_fail(struct sim *s, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* A line of the timeline; n NULL: of the whole. */
void sim_note(const struct sim *s, const struct sim_node *n, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
void sim_moment(struct sim *s, enum sim_moment moment);
void sim_mix(struct sim *s, uint64_t value); /* into the digest */

/* ---- a node ---- */
void sim_node_init(struct sim *s, unsigned index);
void sim_node_close(struct sim_node *n);
uint64_t sim_local_of(const struct sim_node *n, uint64_t world_ms);
/* The first world time at which the node's clock shows local_ms; now when that is over. */
uint64_t sim_world_of(const struct sim_node *n, uint64_t local_ms);
bool sim_frozen(const struct sim_node *n);
void sim_thaw(struct sim_node *n); /* packets that waited for a frozen node come in, if it is not frozen */
void sim_guard_step(struct sim_node *n);
void sim_node_step(struct sim_node *n);
uint64_t sim_node_due(const struct sim_node *n);
void sim_touch(struct sim_node *n);
/* Packets from one reach the other: both have power, neither host is frozen, nothing is cut. */
bool sim_reachable(const struct sim *s, unsigned from, unsigned to);

void sim_start_agent(struct sim_node *n);
void sim_stop_agent(struct sim_node *n, uint64_t ms); /* SIGTERM; it is started again so long after its end */
void sim_kill_agent(struct sim_node *n);    /* kill -9 of the agent alone */
void sim_kill_postgres(struct sim_node *n); /* kill -9 of the postmaster */
void sim_power_off(struct sim_node *n);     /* everything, unsynced writes lost */
void sim_power_on(struct sim_node *n);
void sim_wipe(struct sim_node *n);          /* without power: its Raft directory is empty */
void sim_put_back(struct sim_node *n, struct fake_fs *image); /* ... or is this older one; n owns it */
void sim_disk_heal(struct sim_node *n);     /* fast again, with space, without errors */
void sim_freeze(struct sim_node *n, uint64_t ms);
void sim_freeze_agent(struct sim_node *n, uint64_t ms);
void sim_isolate(struct sim *s, unsigned index, bool cut);
void sim_heal(struct sim *s);

/* ---- operators ---- */
/* As the API does it, through this node, whose agent runs. False: it was refused at once. */
bool sim_request(struct sim_node *n, enum request_kind kind, const char *leader, const char *candidate);
/* The last such request again, as an operator does who was not answered. */
bool sim_repeat(struct sim_node *n);
/* A paused holder without its Raft directory has no place in the cluster, and nobody may take the lock from it:
 * the operator sees that its PostgreSQL is stopped, and says so. False: nobody else may lead. */
bool sim_unfence(struct sim *s);
/* Who says that only the failsafe record keeps it from the free lock, NULL nobody; and the order that it asks for. */
struct sim_node *sim_adviser(struct sim *s);
void sim_follow_advice(struct sim *s);
bool sim_configure(struct sim_node *n, const char *patch); /* merged into the dynamic configuration */
bool sim_restart(struct sim_node *n);
void sim_copy_anew(struct sim_node *n); /* a standby, if the WAL that it needs is gone */
bool sim_switchover(struct sim *s, const char *candidate); /* of the primary, through itself */
/* While its agent does not run: another port for the peers, in its own file and, if `told`, in those of all. */
void sim_move(struct sim_node *n, unsigned port, bool told);

/* ---- questions ---- */
struct sim_node *sim_node_named(struct sim *s, const char *name); /* NULL none */
bool sim_follows(const struct sim_node *n, const struct sim_node *primary); /* at rest, and streaming if it is to */
bool sim_healthy(struct sim *s); /* one open primary, every other database streams from it */
bool sim_writable(struct sim *s);
struct sim_node *sim_primary(struct sim *s); /* the open one, NULL none */
struct sim_node *sim_raft_leader(struct sim *s); /* of the newest term, NULL none */
struct sim_node *sim_candidate(struct sim *s);   /* the best running standby, NULL none */

#endif
