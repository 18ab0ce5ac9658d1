/* What the records of procedures hold, for the agent, its jobs and the commands. The names are stored: never change
 * one. Of the arguments, those that are required come first. */
#ifndef PGQUORUM_PROCEDURE_DATA_H
#define PGQUORUM_PROCEDURE_DATA_H

#include "pgquorum/base/json_struct.h"
#include "pgquorum/raft/state_procedures.h"

enum step_id {
    FIRST_STEP,
#define STEP(machine, constant, name) constant,
#include "pgquorum/agent/procedures/procedure_steps.def"
#undef STEP
    UNKNOWN_STEP /* of a later release */
};

enum procedure_request {
    NO_REQUEST,
    CANCEL_REQUEST,
    CONFIRM_REQUEST,
    INSPECT_REQUEST,
    SWITCH_REQUEST,
    UNDO_REQUEST,
    FINISH_REQUEST,
    ROLLBACK_REQUEST,
    REDO_REQUEST,
    UNKNOWN_REQUEST
};

enum step_id procedure_at(const struct state_procedure *p);
const char *step_name(enum step_id step);
const char *request_name(enum procedure_request request);

/* clang-format off */
/* Of any kind. */
#define COMMON_DATA(X) \
    X(U64, started) /* the server of the member whose turn it is, before its restart, ... */ \
    X(BOOL, streaming) /* ... and whether that streamed */ \
    X(FLAG, needs_own_cancel) /* a release that lacks the kind or the step must not cancel it */
JSON_STRUCT(common_data, COMMON_DATA)

#define RESTART_ARGUMENTS(X) X(JSON, members) X(BOOL, pending) X(U64, older_than) X(JSON, timeout)
JSON_STRUCT(restart_arguments, RESTART_ARGUMENTS)
#define RESTART_DATA(X) \
    X(JSON, leader) /* a list of one: the leader at the start */ \
    X(BOOL, in_place) /* the leader has yet to restart in place */ \
    X(BOOL, lowered) /* the leader has restarted in place */ \
    X(U64, lsn) /* the leader's, at the start of each pass */ \
    X(JSON, done) /* the names of the restarted members */ \
    X(U64, steps) /* the number of turns given so far */ \
    X(JSON, agents) /* the names of the members whose agents have had their turns */ \
    X(U64, agent_started_us) /* of the agent whose turn it is */ \
    X(FLAG, agent_refused) \
    X(BOOL, leads) /* the member whose turn it is led when it began */
JSON_STRUCT(restart_data, RESTART_DATA)

/* Of a rolling restart in the maintenance window. A later one in the same window inherits the first three. */
#define WINDOW_DATA(X) \
    X(JSON, rebooted) /* the names of the members whose hosts have had their turns */ \
    X(JSON, left) /* for each member whose host still needs a reboot, why */ \
    X(FLAG, switched) /* the primary has been moved */ \
    X(TEXT, cause) /* what the present turn puts into effect */ \
    X(JSON, patched) /* a sentence for each turn that has succeeded */ \
    X(JSON, pending) /* at the end: the names of the members whose PostgreSQL or agent still needs a restart */ \
    X(U64, first_epoch) X(U64, last_epoch) /* of the leader lock, at the start and at the end */ \
    X(U64, outage_ms) /* the longest turn of a primary that stayed in place */
JSON_STRUCT(window_data, WINDOW_DATA)

#define SITE_ARGUMENTS(X) X(TEXT, site) X(TEXT, candidate) /* "" any */
JSON_STRUCT(site_arguments, SITE_ARGUMENTS)

#define BACKUP_ARGUMENTS(X) \
    X(TEXT, type) /* "full" or "incr" */ \
    X(FLAG, scheduled) /* of any kind; only the agent gives this and the next */ \
    X(U64, gap_on) /* the timeline on which the archive has a gap */
JSON_STRUCT(backup_arguments, BACKUP_ARGUMENTS)
#define BACKUP_DATA(X) \
    X(COUNT, attempts) X(TEXT, primary) \
    X(LINE, standby) /* "" none */ \
    X(BOOL, failed) /* this attempt ended because a job failed, not because a member was lost */ \
    X(JSON, result)
JSON_STRUCT(backup_data, BACKUP_DATA)

#define SETUP_ARGUMENTS(X) \
    X(JSON, settings) /* the new section; with "repository_id" null, the one in use may have been emptied */ \
    X(BOOL, replace) /* an existing archive_command may be replaced */ \
    X(BOOL, take_over) /* a stanza that is in use may be taken over */ \
    X(BOOL, extend_keep) /* `keep` was chosen for another stanza */ \
    X(FLAG, check_new) /* only find out whether a new stanza can be created */
JSON_STRUCT(setup_arguments, SETUP_ARGUMENTS)
#define SETUP_DATA(X) \
    X(TEXT, phase) \
    X(JSON, probes) /* left in a directory by each host, to show that it is shared */ \
    X(TEXT, mark) /* likewise by the primary; it becomes the repository's ID */ \
    X(JSON, members) /* to restart */ \
    X(U64, count) /* the number of backups in the repository */ \
    X(FLAG, fresh) /* the cluster has not archived to this repository so far */
JSON_STRUCT(setup_data, SETUP_DATA)

#define PROOF_DATA(X) \
    X(JSON, place) /* repository and stanza */ \
    X(U64, began_us) /* 0 in a record from before 0.6.0 */ \
    X(JSON, tried) /* a key for each member */ \
    X(FLAG, no_room) /* on one of those */ \
    X(U64, needed) /* the least free space that one of them has asked for; 0 unknown */ \
    X(FLAG, files_only) /* none has room, so only the checksums in the repository are verified */ \
    X(TEXT, verified) /* the label of the backup that has passed that */ \
    X(JSON, result)
JSON_STRUCT(proof_data, PROOF_DATA)

#define SCRUB_ARGUMENTS(X) X(FLAG, fast)
JSON_STRUCT(scrub_arguments, SCRUB_ARGUMENTS)
#define SCRUB_DATA(X) \
    X(JSON, read) /* for each member that has had its turn, its result or false */ \
    X(FLAG, incomplete) X(FLAG, handed_over) \
    X(U64, reinit_us) /* of the member whose turn it is, before its base backup */
JSON_STRUCT(scrub_data, SCRUB_DATA)
#define SCRUB_RESULT(X) \
    X(FLAG, no_checksums) X(U64, ended_us) X(U64, bytes) \
    X(U64, reported_us) /* the newest report of damage before it read its first page (damage.h) */ \
    X(U64, resumed_from_us) /* when it read that page, if it was interrupted since */ \
    X(U64, pages) X(TEXT, what) /* the damaged ones */ \
    X(U64, reset) /* damaged pages of free-space maps that it has overwritten */ \
    X(JSON, comparison) /* comparison.h; NULL in a record from before 0.5.0 */ \
    X(TEXT, obstacle) /* why the data could not be kept beside a new copy */
JSON_STRUCT(scrub_result, SCRUB_RESULT)

#define REBOOT_ARGUMENTS(X) X(TEXT, member) X(FLAG, force) /* also with STOP_NEVER_SAFE */
JSON_STRUCT(reboot_arguments, REBOOT_ARGUMENTS)
#define REBOOT_DATA(X) X(U64, agent_started_us) /* of the member, when it was told to reboot */
JSON_STRUCT(reboot_data, REBOOT_DATA)

#define PLACE_STANDBY "standby"     /* the data directory of a standby, while the primary serves */
#define PLACE_BESIDE "beside"       /* a new directory */
#define PLACE_OVERWRITE "overwrite" /* the data directory of any member, also of the only one */
#define RESTORE_ARGUMENTS(X) \
    X(TEXT, worker) X(TEXT, place) \
    X(U64, time_us) X(U64, lsn) X(TEXT, name) /* at most one of these targets */ \
    X(TEXT, backup) /* a label */ \
    X(TEXT, database) X(U64, database_oid) /* a copy beside the data needs no other */
JSON_STRUCT(restore_arguments, RESTORE_ARGUMENTS)
#define RESTORE_DATA(X) \
    X(BOOL, tentative) /* the plan is tried before the primary archives */ \
    X(FLAG, ends_early) /* the target is `latest` or a name, but the primary could not archive */ \
    X(U64, primary_lsn) /* its position when it was asked to */ \
    X(BOOL, complete) X(JSON, plan) /* see jobs/backup/copy.h */ \
    X(TEXT, socket) X(TEXT, user) X(LINE, caveat) /* once the copy is ready */ \
    X(U64, taken) /* the highest timeline that was seen in the archive */ \
    X(U64, switched_us) \
    X(FLAG, failed) /* the last request has failed */ \
    X(FLAG, finished)
JSON_STRUCT(restore_data, RESTORE_DATA)
/* The arguments and the results of a restore's jobs, and of the one that rolls an upgrade back. Each has only some. */
#define RESTORE_JOB(X) \
    X(U64, beside) /* the procedure's ID if the data lies beside the data directory */ \
    X(JSON, plan) X(U64, timeline) X(U64, replaces) \
    X(JSON, target) /* the procedure's arguments */ \
    X(ID, system_id) X(FLAG, complete) X(FLAG, tentative) X(FLAG, ends_early) X(U64, primary_lsn) \
    X(FLAG, backlog) /* a former primary has not archived all its WAL */ \
    X(FLAG, unarchived) /* the promotion gives up WAL that may never be archived */ \
    X(FLAG, at_floor) /* `timeline` is that of the last restore, whose primary may have archived nothing, ... */ \
    X(U64, instead) /* ... and then this one counts */ \
    X(FLAG, counts) /* no earlier restore has barred the member */ \
    X(FLAG, restored) /* the copy was ready once */
JSON_STRUCT(restore_job, RESTORE_JOB)
#define RESTORE_RESULT(X) \
    X(FLAG, again) /* the plan may need the primary's newest WAL */ \
    X(TEXT, socket) X(TEXT, user) X(TEXT, caveat) X(U64, lsn) \
    X(U64, taken) /* the archive has this timeline ID, so nothing was promoted */
JSON_STRUCT(restore_result, RESTORE_RESULT)

#define ROTATE_ARGUMENTS(X) X(TEXT, authority) X(BOOL, trust_only) X(TEXT, backups) /* and the other parts */
JSON_STRUCT(rotate_arguments, ROTATE_ARGUMENTS)
#define ROTATE_DATA(X) X(JSON, want) X(JSON, earlier) X(JSON, rotated) X(JSON, streamed) /* see rotation.h */
JSON_STRUCT(rotate_data, ROTATE_DATA)

#define UPGRADE_ARGUMENTS(X) \
    X(U64, to) \
    X(TEXT, keeper) /* "" none */ \
    X(BOOL, standby) /* one has to be upgraded with the primary */ \
    X(U64, max_pause) /* seconds */ \
    X(TEXT, bin_dir) X(BOOL, new_archive) X(BOOL, check)
JSON_STRUCT(upgrade_arguments, UPGRADE_ARGUMENTS)
/* What the rehearsal finds out. It becomes a part of the data. */
#define UPGRADE_FINDS(X) \
    X(TEXT, user) X(TEXT, programs) X(TEXT, origins) X(JSON, slots_lost) X(U64, pause_s) X(FLAG, other_icu) \
    X(JSON, libraries) /* a key for each that the data's functions need */
#define UPGRADE_DATA(X) \
    X(U64, epoch) X(U64, from) \
    X(JSON, checked) /* a key for each member that has passed the check */ \
    UPGRADE_FINDS(X) X(U64, checked_us) X(U64, max_pause) X(FLAG, confirmed) X(FLAG, canceled) \
    X(JSON, receivers) /* names; this and the following are of the conversion */ \
    X(ID, old_system_id) X(U64, stop_lsn) X(TEXT, digest) X(U64, checkpoint_lsn) X(U64, committed_us) \
    X(TEXT, cannot_shut_out) /* a member that could not keep clients out during a rebuild of indexes */ \
    X(TEXT, stale_indexes) /* the names of those that may miss rows on the new version, as last seen */ \
    X(FLAG, reindex_due) /* clients stay out; this and the next three are of upgrade_indexes.c */ \
    X(U64, reindex_restarts) X(U64, reindexed_lsn) X(U64, reindexed_timeline) \
    X(U64, paused_ms) X(FLAG, analyzed) X(BOOL, stanza_due) X(BOOL, backup_due) X(BOOL, rolled_back) \
    X(FLAG, refused) /* the last request has failed */
JSON_STRUCT(upgrade_data, UPGRADE_DATA)
/* The arguments and the results of an upgrade's jobs. Each has only some. */
#define UPGRADE_JOB(X) \
    X(U64, to) X(TEXT, bin_dir) X(BOOL, new_archive) UPGRADE_FINDS(X) \
    X(BOOL, keep) /* the rehearsal's new directory, or the bundle */ \
    X(ID, system_id) X(U64, stop_lsn) X(TEXT, digest) X(TEXT, sender) X(JSON, receivers)
JSON_STRUCT(upgrade_job, UPGRADE_JOB)
#define UPGRADE_RESULT(X) \
    X(JSON, lines) X(TEXT, refused) /* see jobs/upgrade/report.h */ \
    X(TEXT, format) UPGRADE_FINDS(X) X(ID, system_id) X(TEXT, digest) X(U64, checkpoint_lsn) \
    X(JSON, unsent) /* why, for each receiver without the bundle */ \
    X(FLAG, can_shut_out) X(TEXT, stale_indexes) X(U64, reindexed_lsn) \
    X(FLAG, lacks_programs) /* for the way back */ \
    X(FLAG, backup) /* the stanza is pgquorum's own */
JSON_STRUCT(upgrade_result, UPGRADE_RESULT)
/* clang-format on */

#endif
