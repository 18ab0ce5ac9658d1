#ifndef PGQUORUM_TESTS_SIM_SETUP_H
#define PGQUORUM_TESTS_SIM_SETUP_H

#include "pgquorum/config/dynconf.h"
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

/* What one run is made of, before anything happens: drawn from the seed, or read from a scenario. */

enum { SIM_NODES = 7,        /* in a plan of faults */
       SIM_NODES_MAX = 30 }; /* in a test that calls sim_open() itself */

/* Families of faults, each on or off per run with a weight of its own. */
enum sim_family {
    SIM_FAMILY_PARTITION,
    SIM_FAMILY_LINK,    /* loss, delay, resets */
    SIM_FAMILY_PROCESS, /* agent, guard, postmaster die */
    SIM_FAMILY_POWER,
    SIM_FAMILY_STALL, /* SIGSTOP */
    SIM_FAMILY_CLOCK,
    SIM_FAMILY_DISK,
    SIM_FAMILY_POSTGRES,
    SIM_FAMILY_ORDER, /* operators */
    SIM_FAMILY_CONFIG,
    SIM_FAMILY_MEMBERS,
    SIM_FAMILY_NR
};
const char *sim_family_name(enum sim_family family);

/* How a run ends: everything heals, or something stays broken for ever. */
enum sim_end {
    SIM_END_HEAL,
    SIM_END_LOSE,    /* one node stays away (L3) */
    SIM_END_CORE,    /* a majority is well, the others stay cut off (L4) */
    SIM_END_ONE_WAY, /* one node hears nobody and is heard by all (L8) */
    SIM_END_NO_START, /* PostgreSQL of one node dies, and never starts again; its agent is well (L6) */
    SIM_END_NR
};

/* Slow and unequal hosts (sim_pace.h). This ends with the faults, so that the bounds of a calm cluster stay tight. */
struct sim_pace {
    unsigned slow_links, slow_link_kb_s; /* bit per node, and what these have in place of link_kb_s */
    unsigned slow_replays, replay_kb_s;  /* bit per node, and the WAL that these replay in a second */
    unsigned restartpoint_s;             /* between two restartpoints of a standby */
    unsigned compare_ms;                 /* longest extra time of a comparison or check of WAL */
    unsigned operation_ms;               /* ... of a start, fast stop, promotion, rewind or base backup */
    unsigned restore_ms;                 /* longest time of a restore_command */
};

struct sim_setup {
    uint64_t seed;
    unsigned nodes;
    unsigned ttl_ms, loop_wait_s, retry_timeout_s;
    unsigned election_ms, heartbeat_ms;
    unsigned latency_ms, jitter_ms, loss_permille; /* of every link, each way */
    unsigned disk_ms;                              /* longest time of a write that is not stalled */
    unsigned drift_ppm;                            /* clocks go apart by up to so much */
    unsigned write_ms;                             /* between two rounds of writes */
    unsigned link_kb_s;                            /* WAL that a standby can receive in a second; 0: no limit */
    unsigned nofailover;                           /* bit per node */
    unsigned witnesses, nonvoters;                 /* bit per node */
    unsigned east, west, north;                    /* bit per node: the sites (sim_sites.h) */
    unsigned site_ms;                              /* more latency between two places, each way */
    unsigned site_mode;                            /* enum site_mode */
    bool vote_follows;                             /* vote_follows_primary */
    bool grown; /* by `init` on the first node and `join` on the others, whose files are never edited */
    bool failsafe;
    bool crash_handover;
    bool init_defaults; /* crash_election, held cancels and the agent's access rules */
    bool origins;       /* the cluster starts with the safe defaults, whose format has origins; else as 0.8.0 does */
    enum sync_mode sync_mode;
    bool sync_strict;
    bool sync_strict_unset;    /* the configuration lacks that key, so the rule of second_copy.h applies */
    bool slots;                /* a logical slot is declared, and has a consumer */
    bool automatic_slots;      /* ... by the primary: its consumer creates and drops it */
    unsigned snapshot_entries; /* a snapshot after so many, half of them stay in the log; 0: as in production */
    unsigned whole_log;        /* bit per node: its snapshots are as in production, whatever the others do */
    unsigned preallocate_kb;   /* of the Raft log: with little, a full disk is felt soon; 0: as in production */
    struct sim_pace pace;
    unsigned archive_ms; /* longest time to archive a segment; 0: there is no archive */
    unsigned record_ms;  /* longest time to write and sync a record in the data directory */
    unsigned resume_story; /* enum resume_story, after the faults have ended */
    /* Judges that ask more than the product keeps. No seed draws them. */
    bool judge_second_copy;  /* L20: only a fault excuses a commit on one disk */
    unsigned judge_resume_s; /* L28: a commit is acknowledged so soon after the loss of a host; 0: not judged */
    unsigned safety_s; /* length of the time with faults */
    unsigned fault_ms; /* mean time between two faults */
    bool aimed;        /* faults pick the interesting node and moment */
    unsigned weights[SIM_FAMILY_NR];
    enum sim_end end;
    unsigned end_mask; /* the nodes that stay broken */
};

const char *sim_sync_mode_name(enum sync_mode mode); /* as in the configuration */
void sim_setup_default(struct sim_setup *setup);
/* A configuration of its own for each seed. */
void sim_setup_draw(struct sim_setup *setup, uint64_t seed);
/* Adds slow and unequal hosts, an archive and slow syncs to a setup with links of finite speed. */
void sim_setup_draw_hosts(struct sim_setup *setup);
/* Both kinds of seeds have links of finite speed and bursts of WAL: amid the other faults, or with no other faults than
 * the losses of single hosts (L28). */
bool sim_seed_has_bursts(uint64_t seed);
bool sim_seed_loses_hosts(uint64_t seed);
bool sim_setup_votes(const struct sim_setup *setup, unsigned node); /* unless a fault changes its role */
/* NULL, or why no cluster can be made of it. */
const char *sim_setup_flaw(const struct sim_setup *setup);
/* As "set KEY VALUE" lines, and one of them back; false: no such key or value. */
void sim_setup_print(const struct sim_setup *setup, FILE *out);
bool sim_setup_read(struct sim_setup *setup, const char *key, const char *value);

#endif
