/* A code has no row if its state passes by itself, is normal, or has its advice in its own text. scripts/reference
 * checks that each code here exists. */

#include "advice.h"

#include "pgquorum/base/array.h"

#include <string.h>

#define DOWN "docs/runbooks/node-down.md"
#define NOT_STREAMING "docs/runbooks/not-streaming.md"
#define NO_MAJORITY "start the missing voters; see docs/runbooks/no-majority.md"
#define DISK_FULL "free some space; see docs/runbooks/disk-full.md"
#define DAMAGED_WAL "check its disk; see docs/runbooks/damaged-data.md#wal-is-damaged"
#define REFUSES "`pgquorum reinit` would give up its data; first see " NOT_STREAMING "#it-refuses-to-rejoin"
#define OUTDATED "see " DOWN "#a-member-is-refused"
#define RESUME "run `pgquorum resume`, unless somebody is working on the cluster"
#define SECOND_PRIMARY "stop this server; see docs/runbooks/two-primaries.md"
#define WATCHDOG "read its log, and check the device; see docs/guarantees/safety.md#watchdog"
#define WRONG_DATA "check postgresql.data_dir, its mount and its permissions"
#define RESTORE "see `pgquorum restore status`"
#define UPGRADE "see `pgquorum upgrade status`"

struct advice {
    const char *code, *text;
};

static const struct advice obstacles[] = {
    {"restoring", "end the restore or the upgrade, and let it catch up"},
    {"unreachable", "start its host and its agent; see " DOWN},
    {"discarded", "start the member with the restored data, or run `pgquorum restore undo`"},
    {"gave_way", OUTDATED},
    {"refused", "find out which host has the current data; see docs/layouts/two-hosts.md#a-starting-host-is-refused"},
    {"partner_silent", "start the other host or site; see docs/layouts/two-hosts.md#when-the-primary-boots"},
    {"watchdog", WATCHDOG},
    {"diverged", "it rejoins once there is a primary; if it does not, see " NOT_STREAMING},
    {"not_running", "remove the cause that `pgquorum list` shows"},
    {"wrong_data", WRONG_DATA},
    {"raft_full", DISK_FULL},
    {"no_majority", NO_MAJORITY},
    {"stopping", "start its agent again"},
    {"promotion_failed", "read its log, and check pre_promote; it tries again by itself"},
    {"uncompared", "start the member that was the primary last"},
    {"wal_damaged", DAMAGED_WAL},
    {"stale_position", "see docs/runbooks/no-successor.md#the-agent-cannot-query-a-standby"},
    {"unverified_slot", "see docs/runbooks/no-successor.md#the-agent-cannot-query-a-standby"},
    {"disk_full", DISK_FULL},
    {"not_synchronous", "if there is no primary, start the former one or a synchronous standby"},
    {"not_streaming", "see " NOT_STREAMING},
    {"lag", "if there is no primary, start the former one; otherwise see " NOT_STREAMING "#lag"},
    {"old_timeline", "start a member that has the newest timeline"},
    {"quorum_votes", "start the other quorum standbys, or the former primary"},
    {"position_uncertain", "start the members that are down, or wait for boot_timeout"},
};

static const struct advice reasons[] = {
    {"superseded", "reseed this member; see " DOWN "#reseed-a-member"},
    {"gave_way", OUTDATED},
    {"lease_expiring", NO_MAJORITY},
    {"system_id_mismatch", WRONG_DATA},
    {"paused_system_id_mismatch", WRONG_DATA},
    {"data_unusable", WRONG_DATA},
    {"start_failed", "run `pgquorum logs` on that host"},
    {"paused_not_running", "run `pgquorum restart` for this member, or `pgquorum resume`"},
    {"waiting_for_data_reports", "start all members of the new cluster"},
    {"waiting_for_initial_primary", "start that member"},
    {"waiting_for_former_primary", "start the agent on the primary's host"},
    {"cannot_bootstrap", "give one member a bootstrap section, and no tag nofailover"},
    {"initdb_barred", "see " DOWN "#a-host-has-lost-its-directories"},
    {"bootstrap_failed", "run `pgquorum logs` on that host"},
    {"clone_failed", "run `pgquorum logs` on that host; see " NOT_STREAMING},
    {"restore_failed", "run `pgquorum logs` on that host"},
    {"paused_no_data", RESUME},
    {"restore_keeper", RESTORE},
    {"restore_keeper_empty", "bring its disk back for an undo, or finish the restore"},
    {"restore_awaits_primary", "start the member with the restored data, or run `pgquorum restore undo`"},
    {"upgrade_keeper", UPGRADE},
    {"upgrade_keeper_empty", "bring its disk back for a rollback, or finish the upgrade"},
    {"upgrade_missed", "finish the upgrade, or run `pgquorum reinit` for this member"},
    {"comparison_failed", "see " NOT_STREAMING "#a-login-between-members-fails"},
    {"paused_diverged", RESUME},
    {"commits_kept", "see docs/runbooks/commits-missing.md"},
    {"salvage_failed", "see docs/runbooks/commits-missing.md"},
    {"promoted_outside", "see " NOT_STREAMING "#it-was-started-or-promoted-by-hand"},
    {"rewind_failed", REFUSES},
    {"rewind_lacks_room", REFUSES},
    {"rewind_interrupted", "run `pgquorum reinit` for this member"},
    {"diverged", REFUSES},
    {"checksums_differ", REFUSES},
    {"not_streaming", "see " NOT_STREAMING},
    {"wal_removed", "see " NOT_STREAMING},
    {"wal_damaged", DAMAGED_WAL},
    {"old_data_kept", REFUSES},
    {"source_damaged", "see docs/runbooks/damaged-data.md#no-member-is-clean"},
    {"ahead_of_primary", "see docs/runbooks/commits-missing.md#a-standby-is-ahead-of-its-primary"},
    {"paused_no_election", RESUME},
    {"released_no_watchdog", WATCHDOG},
    {"start_awaits_watchdog", WATCHDOG},
    {"primary_start_failed", "run `pgquorum logs` on that host"},
    {"stopped_without_majority", NO_MAJORITY},
    {"readonly_without_majority", NO_MAJORITY},
    {"leader_data_unusable", WRONG_DATA},
    {"storage_stalled", "check the storage of its data directory"},
    {"primary_hung", "see docs/runbooks/clients-wait.md#the-primary-hangs"},
    {"unfit_no_successor", "remove that fault, and see docs/runbooks/no-successor.md"},
    {"guard_dead_no_successor", "restart its agent"},
    {"disk_full_no_successor", DISK_FULL},
    {"paused_lease_expired", NO_MAJORITY},
    {"paused_second_primary", SECOND_PRIMARY},
    {"paused_primary_revoked", SECOND_PRIMARY},
    {"paused_primary_other_candidate", SECOND_PRIMARY},
    {"paused_primary_old_timeline", SECOND_PRIMARY},
    {"paused_primary_not_synchronous", SECOND_PRIMARY},
    {"waiting_for_remote", "check the connection to the remote primary"},
    {"stop_handover_incomplete", "to keep its last commits, copy its data directory before it rejoins"},
    {"stopped_with_vote", "start its agent again"},
};

static const char *find(const struct advice *table, size_t rows, const char *code)
{
    const struct advice *found = FIRST_OF(table, rows, each, strcmp(each->code, code) == 0);

    return found != NULL ? found->text : NULL;
}

const char *advice_for_obstacle(const char *code)
{
    return find(obstacles, LENGTH_OF(obstacles), code);
}

const char *advice_for_reason(const char *code)
{
    return find(reasons, LENGTH_OF(reasons), code);
}
