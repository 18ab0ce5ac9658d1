#ifndef PGQUORUM_TESTS_SIM_STATS_H
#define PGQUORUM_TESTS_SIM_STATS_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

/* What a run did and reached; sums over runs. Plain memory: workers keep theirs in a shared mapping. */

/* Situations that the seeds must reach: a fault plan that never gets there proves nothing about them. */
#define SIM_SITUATIONS(X)                                                                                      \
    X(FAILOVER_BY_SEAL, "the lock was taken from a silent holder")                                             \
    X(FAILOVER_BY_RELEASE, "the lock was handed over")                                                         \
    X(PROMOTION_CUT_SHORT, "a fault hit a node while it was being promoted")                                   \
    X(HOLDER_DIED_SEALED, "a fault hit the holder while its lock was sealed")                                  \
    X(UNFENCED_REPLACED, "the lock was granted while an unfenced primary ran")                                 \
    X(GUARD_FIRED, "the guard killed PostgreSQL")                                                              \
    X(PRIMARY_NOT_RAFT_LEADER, "the primary was not the Raft leader")                                          \
    X(AGENT_ADOPTED, "a restarted agent took a running primary over")                                          \
    X(ALL_WITHOUT_POWER, "every host was without power at once")                                               \
    X(MAJORITY_AWAY, "no majority could reach each other")                                                     \
    X(WIPED_RETURNED, "a node that lost its Raft directory was a voter again")                                 \
    X(DIVERGED, "a former primary had WAL that nobody else had")                                               \
    X(SWITCHED_OVER, "a switchover was carried out")                                                           \
    X(SWITCHOVER_REFUSED, "a switchover was refused or withdrawn")                                             \
    X(PAUSED_HOLDER_HIT, "a fault hit the primary while the cluster was paused")                               \
    X(TTL_CHANGED_HELD, "ttl changed under a holder")                                                          \
    X(REMOVED_REJOINS, "a member that was removed began to join again")                                        \
    X(DAMAGE_REFUSED, "a node refused its damaged Raft directory")                                             \
    X(NONVOTER_OPENED, "a member without a vote was the primary")                                              \
    X(WITNESS_LED, "a witness was the Raft leader")                                                            \
    X(WITNESS_SAW_TAIL, "a WAL tail was published beside a witness")                                           \
    X(FAILSAFE_USED, "steps in which failsafe mode alone kept the primary open")                               \
    X(SYNC_SWITCHED, "synchronous replication was switched on or off")                                         \
    X(RACE_JUDGED, "the winner of a race was compared with a standby of another position")                     \
    X(FORECAST_SUCCESSOR, "a forecast that named a successor was tested")                                      \
    X(FORECAST_NOBODY, "a forecast that nobody takes over was tested")                                         \
    X(SNAPSHOT_NEEDED, "a node came back behind the others' snapshots")                                        \
    X(RESTORE_SWITCHED, "a restore switched to its data")                                                      \
    X(RESTORE_UNDONE, "a restore was undone")                                                                  \
    X(UPGRADE_COMMITTED, "a major upgrade was committed")                                                      \
    X(VERSION_RETURNED, "an upgrade was rolled back, or its rollback canceled")                                \
    X(DAMAGED_HANDED_OVER, "a primary with damaged pages handed over")                                         \
    X(DAMAGED_RECREATED, "a standby with damaged pages was recreated")                                         \
    X(LOST_IN_BURST, "the primary's host was lost while commits waited behind a burst of WAL")                 \
    X(LOST_WITHOUT_PRIMARY, "a host was lost during a handover or a restart of the primary")                   \
    X(LOST_UNPROVEN, "no primary followed, because a standby had restarted and all were far behind")           \
    X(SEGMENT_RESTORED, "a standby took a segment from the archive")                                           \
    X(RECORD_LOST, "an agent ended while it wrote a record in the data directory")                             \
    X(COMMITS_RESUMED, "commits resumed although all standbys were hindered alike")                            \
    X(FROZEN_PAST_LEASE, "a host was frozen for longer than its lease")

enum sim_situation {
#define X(id, text) SIM_##id,
    SIM_SITUATIONS(X)
#undef X
        SIM_SITUATION_NR
};
const char *sim_situation_text(enum sim_situation situation);

enum { SIM_STATS_FAULTS = 96, SIM_STATS_COMMANDS = 64, SIM_STATS_TIMES = 512 };

struct sim_stats {
    uint64_t runs, failed, doubled; /* doubled: run twice to compare the digests */
    uint64_t world_ms, events, writes, promotions, orders, memberships; /* changes of the Raft membership */
    uint64_t faults[SIM_STATS_FAULTS]; /* by kind */
    struct {
        uint64_t given, accepted;
    } commands[SIM_STATS_COMMANDS]; /* sim_command.h */
    uint64_t situations[SIM_SITUATION_NR];
    /* Time without a writable primary until there was one again, once faults were over: a histogram by
     * steps of 50 ms, the last one open. */
    uint64_t recoveries[SIM_STATS_TIMES];
    uint64_t recovery_max_ms;
};

void sim_stats_add(struct sim_stats *sum, const struct sim_stats *one);
void sim_stats_recovery(struct sim_stats *stats, uint64_t ms);
uint64_t sim_stats_faults(const struct sim_stats *stats);
/* Report with the speed, given the real seconds and the processes used. */
void sim_stats_print(const struct sim_stats *stats, double seconds, unsigned jobs, FILE *out);
/* False: a situation was never reached; names them. Orders and faults that were off do not excuse: it is
 * for many seeds. */
bool sim_stats_complete(const struct sim_stats *stats, FILE *out);

#endif
