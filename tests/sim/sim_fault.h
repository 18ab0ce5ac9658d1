#ifndef PGQUORUM_TESTS_SIM_FAULT_H
#define PGQUORUM_TESTS_SIM_FAULT_H

#include "sim.h"

/* The catalogue of faults and of operators' orders. A plan is a list of items, made before it is used, so
 * that it can be saved, cut down and run again without the generator. Every fault ends by itself when it
 * has a length, else when everything is healed. */

enum { /* what an item needs */
    FAULT_TARGET = 1 << 0,
    FAULT_SECOND = 1 << 1, /* another target */
    FAULT_NUMBER = 1 << 2,
    FAULT_LASTS = 1 << 3, /* has a length */
    FAULT_ORDER = 1 << 4, /* an operator's order: no fault in itself */
    FAULT_RARE = 1 << 5,  /* hits everything: a tenth as often */
    FAULT_APART = 1 << 6, /* not drawn with its family */
    FAULT_LOAD = 1 << 7,  /* part of a healthy cluster's life: it excuses nothing */
};

/* id, name in scenarios, family, needs */
#define SIM_FAULTS(X)                                                                                          \
    X(ISOLATE, "isolate", PARTITION, FAULT_TARGET | FAULT_LASTS)                                               \
    X(CUT, "cut", PARTITION, FAULT_TARGET | FAULT_SECOND | FAULT_LASTS)                                        \
    X(ONE_WAY, "one-way", PARTITION, FAULT_TARGET | FAULT_SECOND | FAULT_LASTS) /* first to second is cut */   \
    X(DEAF, "deaf", PARTITION, FAULT_TARGET | FAULT_LASTS)                      /* hears nobody */             \
    X(MUTE, "mute", PARTITION, FAULT_TARGET | FAULT_LASTS)                      /* heard by nobody */          \
    X(HALVES, "halves", PARTITION, FAULT_NUMBER | FAULT_LASTS)                  /* bits of one half */         \
    X(BRIDGE, "bridge", PARTITION, FAULT_TARGET | FAULT_NUMBER | FAULT_LASTS)   /* the target sees both */     \
    X(RING, "ring", PARTITION, FAULT_LASTS) /* each sees a majority, no two the same */                        \
    X(FLAP, "flap", PARTITION, FAULT_TARGET | FAULT_SECOND | FAULT_NUMBER | FAULT_LASTS) /* period in ms */    \
    X(SLOW_LINK, "slow-link", LINK, FAULT_TARGET | FAULT_NUMBER | FAULT_LASTS)           /* ms */              \
    X(LOSSY_LINK, "lossy-link", LINK, FAULT_TARGET | FAULT_NUMBER | FAULT_LASTS)         /* per mille */       \
    X(RESET, "reset", LINK, FAULT_TARGET | FAULT_SECOND)                                                       \
    X(KILL_AGENT, "kill-agent", PROCESS, FAULT_TARGET | FAULT_LASTS)                                           \
    X(KILL_GUARD, "kill-guard", PROCESS, FAULT_TARGET)                                                         \
    X(KILL_POSTGRES, "kill-postgres", PROCESS, FAULT_TARGET)                                                   \
    X(POWER, "power", POWER, FAULT_TARGET | FAULT_LASTS)                                                       \
    X(POWER_MANY, "power-many", POWER, FAULT_NUMBER | FAULT_LASTS | FAULT_RARE) /* bits; they return apart */  \
    X(FREEZE, "freeze", STALL, FAULT_TARGET | FAULT_LASTS)                                                     \
    X(FREEZE_AGENT, "freeze-agent", STALL, FAULT_TARGET | FAULT_LASTS)                                         \
    X(FREEZE_GUARD, "freeze-guard", STALL, FAULT_TARGET | FAULT_LASTS)                                         \
    X(WALL_CLOCK, "wall-clock", CLOCK, FAULT_TARGET | FAULT_NUMBER) /* ahead of the world by so many seconds */ \
    X(DISK_STALL, "disk-stall", DISK, FAULT_TARGET | FAULT_LASTS)                                              \
    X(DISK_STALL_ALL, "disk-stall-all", DISK, FAULT_LASTS | FAULT_RARE)                                        \
    X(WIPE, "wipe", DISK, FAULT_TARGET | FAULT_LASTS) /* Raft directory lost */                                  \
    X(DISK_SLOW, "disk-slow", DISK, FAULT_TARGET | FAULT_NUMBER | FAULT_LASTS) /* ms more per write */         \
    X(DISK_FULL, "disk-full", DISK, FAULT_TARGET | FAULT_NUMBER | FAULT_LASTS) /* bytes that are left */       \
    X(DISK_ERROR, "disk-error", DISK, FAULT_TARGET | FAULT_NUMBER) /* EIO once; 0: of a write, 1: of a sync */  \
    X(POSTGRES, "postgres", POSTGRES, FAULT_TARGET | FAULT_NUMBER | FAULT_LASTS) /* enum sim_pg_fault, by name */ \
    X(SWITCHOVER, "switchover", ORDER, FAULT_TARGET | FAULT_SECOND | FAULT_ORDER) /* asked at first */         \
    X(FAILOVER, "failover", ORDER, FAULT_TARGET | FAULT_SECOND | FAULT_ORDER)                                  \
    X(REPEAT, "repeat", ORDER, FAULT_TARGET | FAULT_ORDER) /* the last of these two again, with its id */        \
    X(RESTART, "restart", ORDER, FAULT_TARGET | FAULT_ORDER)                                                   \
    X(REINITIALIZE, "reinitialize", ORDER, FAULT_TARGET | FAULT_ORDER)                                         \
    X(PAUSE, "pause", CONFIG, FAULT_TARGET | FAULT_LASTS | FAULT_ORDER)                                        \
    X(TTL, "ttl", CONFIG, FAULT_TARGET | FAULT_NUMBER | FAULT_ORDER)                                           \
    X(LOOP_WAIT, "loop-wait", CONFIG, FAULT_TARGET | FAULT_NUMBER | FAULT_ORDER)                               \
    X(HEAL, "heal", PARTITION, FAULT_ORDER) /* test_histories.c draws from those above */                      \
    X(DOUBLING_LINK, "doubling-link", LINK, FAULT_TARGET | FAULT_LASTS) /* messages come twice */              \
    X(STOP_AGENT, "stop-agent", PROCESS, FAULT_TARGET | FAULT_LASTS)    /* SIGTERM */                          \
    X(DAMAGE, "damage", DISK, FAULT_TARGET | FAULT_NUMBER | FAULT_LASTS) /* bits before the end of the log */  \
    X(SYNC_MODE, "sync-mode", CONFIG, FAULT_TARGET | FAULT_NUMBER | FAULT_ORDER) /* enum sync_mode */          \
    X(SYNC_STRICT, "sync-strict", CONFIG, FAULT_TARGET | FAULT_NUMBER | FAULT_ORDER)                           \
    X(SYNC_COUNT, "sync-count", CONFIG, FAULT_TARGET | FAULT_NUMBER | FAULT_ORDER)                             \
    X(FAILSAFE, "failsafe", CONFIG, FAULT_TARGET | FAULT_NUMBER | FAULT_ORDER)                                 \
    X(REMOVE, "remove", MEMBERS, FAULT_TARGET)           /* it joins again afterwards */                       \
    X(VOTE, "vote", MEMBERS, FAULT_TARGET | FAULT_LASTS) /* restarted with the other raft.voter, and back */   \
    X(UNFENCE, "unfence", PROCESS, FAULT_TARGET | FAULT_LASTS | FAULT_APART) /* agent and guard are killed */  \
    X(NEW_HOST, "new-host", MEMBERS, FAULT_TARGET | FAULT_LASTS) /* an empty machine in its place */           \
    X(ROLLING_RESTART, "rolling-restart", ORDER, FAULT_TARGET | FAULT_ORDER | FAULT_APART)                     \
    X(SCHEDULE_RESTART, "schedule-restart", ORDER, FAULT_TARGET | FAULT_ORDER | FAULT_APART)                   \
    X(CANCEL_PROCEDURE, "cancel-procedure", ORDER, FAULT_TARGET | FAULT_ORDER | FAULT_APART)                   \
    X(COMMAND, "command", ORDER, FAULT_TARGET | FAULT_NUMBER | FAULT_ORDER | FAULT_APART) /* sim_command.h */  \
    X(FAIL_JOB, "fail-job", PROCESS, FAULT_TARGET | FAULT_APART) /* the one that runs there */                 \
    X(BAD_PAGE, "bad-page", POSTGRES, FAULT_TARGET | FAULT_NUMBER | FAULT_APART) /* enum sim_pages */          \
    X(LOST_FILE, "lost-file", POSTGRES, FAULT_TARGET | FAULT_NUMBER | FAULT_APART) /* 1: it is noticed */     \
    X(BURST, "burst", POSTGRES, FAULT_TARGET | FAULT_NUMBER | FAULT_LOAD | FAULT_APART) /* kB of WAL */        \
    X(NARROW_LINK, "narrow-link", LINK, /* kB of WAL a second that it receives */                              \
      FAULT_TARGET | FAULT_NUMBER | FAULT_LASTS | FAULT_LOAD | FAULT_APART)                                    \
    X(LOSE_HOST, "lose-host", POWER, FAULT_TARGET | FAULT_LASTS | FAULT_APART) /* sim_lost_host.h */

enum sim_fault {
#define X(id, name, family, needs) SIM_FAULT_##id,
    SIM_FAULTS(X)
#undef X
        SIM_FAULT_NR
};
_Static_assert((int)SIM_FAULT_NR + (int)SIM_PG_FAULTS <= (int)SIM_STATS_FAULTS,
               "the statistics have room for every fault, those of PostgreSQL each for itself");

/* Below SIM_NODES: that node. */
enum sim_target { SIM_PRIMARY = SIM_NODES, SIM_HOLDER, SIM_RAFT_LEADER, SIM_CANDIDATE, SIM_STANDBY, SIM_TARGETS };

struct sim_item {
    uint64_t at_ms; /* since faults began */
    enum sim_moment moment; /* SIM_AT_ONCE, or it waits from at_ms on for the next such moment */
    uint64_t delay_ms;      /* after that moment */
    enum sim_fault fault;
    unsigned target, second; /* enum sim_target */
    uint64_t number;
    uint64_t ms; /* length, 0: until everything is healed */
};

const char *sim_fault_name(enum sim_fault fault);
enum sim_family sim_fault_family(enum sim_fault fault);
unsigned sim_fault_needs(enum sim_fault fault);
const char *sim_target_name(unsigned target); /* valid for all targets */
const char *sim_moment_name(enum sim_moment moment);

/* The items of a plan on their way: what waits, and what must be undone. */
struct sim_agenda;
struct sim_agenda *sim_agenda_new(void);
void sim_agenda_free(struct sim_agenda *a);
/* Begin with these items (borrowed, sorted by time) at the present time. */
void sim_agenda_begin(struct sim *s, const struct sim_item *items, size_t nr);
bool sim_agenda_planned(const struct sim *s); /* a plan is under way: no test makes faults by hand */
uint64_t sim_agenda_due(const struct sim *s);
/* After a step, when its moments are known. */
void sim_agenda_step(struct sim *s);
/* Everything is well again, nothing waits any more. */
void sim_agenda_heal(struct sim *s);
/* Do it now. False: there was nobody to do it to, or it is beyond the fault model (sim_fault.c). */
bool sim_fault_apply(struct sim *s, const struct sim_item *item);

#endif
