/* What the jobs report (jobs.h), for the jobs and for all who read it. Those of a restore, a scrub and an upgrade are
 * in procedure_data.h. The names are stored, or read by other releases: never change one. Times are Unix time. */
#ifndef PGQUORUM_JOB_RESULTS_H
#define PGQUORUM_JOB_RESULTS_H

#include "pgquorum/base/json_struct.h"

/* clang-format off */
/* member_status.job: the lines that a job has printed, merged, and what its agent adds. */
#define JOB_STATUS(X) \
    X(COUNT, procedure) X(COUNT, version) /* of the request; 0 once the job answers none */ \
    X(TEXT, kind) X(FLAG, running) X(TEXT, progress) X(FLAG, stalled) X(JSON, result) \
    X(TEXT, code) /* text_code_name() of the newest progress or error */ X(TEXT, serves) /* a data directory */ \
    X(JSON, error) /* a text, which may be empty */
JSON_STRUCT(job_status, JOB_STATUS)

/* A row of pgbackrest_info(), and the result of "backup". */
#define BACKUP_ROW(X) \
    X(LINE, label) X(LINE, type) X(COUNT, start) X(COUNT, stop) X(COUNT, timeline) \
    X(JSON, wal_start) X(JSON, wal_stop) X(TEXT, lsn_start) X(TEXT, lsn_stop) \
    X(COUNT, size) X(COUNT, stored) /* the bytes that it has added */ \
    X(BOOL, error) /* a page checksum was wrong */ \
    X(FLAG, blocks) /* it is block-level, or builds on one that is */ \
    X(FLAG, new_page_errors) X(FLAG, expiry_held) /* only in the result, like the next */ \
    X(FLAG, ends_broken_chain) /* it is full because the one before it is broken (backup_files.h) */
JSON_STRUCT(backup_row, BACKUP_ROW)

/* Times that cannot be restored: from the last reachable commit to the end of the next backup, 0 if there is none. */
#define WINDOW_GAP(X) X(TEXT, segment) X(COUNT, from) X(U64, to)
JSON_STRUCT(window_gap, WINDOW_GAP)

/* member_status.repository has these parts. The job "check" writes each only if it knows it. */
#define REPOSITORY_LISTING(X) \
    X(COUNT, checked) X(COUNT, count) X(JSON, backups) /* the newest; they are not published */ \
    X(U64, former) /* as in pgbackrest_info() */ \
    X(U64, oldest) X(U64, full_ended) X(U64, full_bytes) X(TEXT, outdated) /* this host's pgBackRest */ \
    X(U64, resumed) /* the end of the newest backup that follows a pause (backup_pause.h) */ \
    X(TEXT, can_hang) /* its version, if that can hang in an upload to the bucket */ \
    X(TEXT, refusal) /* of the bucket */ \
    X(TEXT, error) /* also that of a later check, which has failed */ \
    X(JSON, lost) /* a window_gap (window_start.h) */
#define NEWEST_BACKUP(X) X(COUNT, ended) X(BOOL, page_errors) X(COUNT, timeline)
#define REPOSITORY_SPACE(X) X(COUNT, size) X(COUNT, free)
#define RESTORABLE_WINDOW(X) \
    X(U64, from) X(JSON, gaps) /* the end of the oldest usable backup, and window_gaps; unless no plan is possible */ \
    X(TEXT, unprotected) /* why the newest commits cannot be restored */ \
    X(TEXT, doubtful) /* the label of the newest backup, if that may lack rows (chain.h) */ \
    X(TEXT, broken) /* why the newest backup is broken (backup_files.h), if an older one takes its place */ \
    X(TEXT, foreign_backup) X(U64, outranked_by) /* a label and a timeline of another history (survivor.h) */ \
    X(FLAG, before_fork) /* the archive ends before the primary's timeline begins, so a gap there does not show yet */ \
    X(JSON, cost) /* a number: thousands of names, and segments read; NULL if the window was not checked */ \
    X(U64, until) X(JSON, key) X(JSON, sizes) /* for its cache; the last two are not published */
#define REPOSITORY_REPORT(X) \
    REPOSITORY_LISTING(X) NEWEST_BACKUP(X) REPOSITORY_SPACE(X) RESTORABLE_WINDOW(X) \
    X(U64, version) /* of the procedures, when the check began; the agent adds it */
JSON_STRUCT(repository_listing, REPOSITORY_LISTING)
JSON_STRUCT(newest_backup, NEWEST_BACKUP)
JSON_STRUCT(repository_space, REPOSITORY_SPACE)
JSON_STRUCT(restorable_window, RESTORABLE_WINDOW)
JSON_STRUCT(repository_report, REPOSITORY_REPORT)

/* Whether a primary's report would show a gap, if there were one. */
static inline bool window_is_checked(struct repository_report report)
{
    return report.cost != NULL && !report.before_fork;
}

/* "archive_received" gets the first, and returns the second. */
#define RECEIVED_ARGUMENTS(X) X(COUNT, timeline) X(COUNT, segment_size) X(COUNT, block_size)
JSON_STRUCT(received_arguments, RECEIVED_ARGUMENTS)
#define RECEIVED_RESULT(X) X(COUNT, archived) /* segments */
JSON_STRUCT(received_result, RECEIVED_RESULT)

#define INSPECT_RESULT(X) X(JSON, probe) X(LINE, version) /* of pgBackRest */
JSON_STRUCT(inspect_result, INSPECT_RESULT)
#define CREATE_RESULT(X) \
    X(COUNT, count) X(BOOL, used) /* the stanza has WAL */ \
    X(U64, oldest) X(LINE, mark) X(BOOL, bucket_refuses) X(BOOL, bucket_untested) X(BOOL, blocks) X(LINE, version)
JSON_STRUCT(create_result, CREATE_RESULT)

/* "prove" returns the first, or the second if it has restored nothing to its end. */
#define PROOF_RESULT(X) \
    X(BOOL, checksums) X(BOOL, compared) /* with the member's pages */ \
    X(FLAG, cross_checked) /* and another member was asked for those that both lack */ \
    X(BOOL, amcheck) /* of every database */ \
    X(TEXT, amcheck_limit) /* what that has left out */ \
    X(COUNT, turns) X(LINE, backup) X(LINE, commit) X(COUNT, seconds) X(FLAG, doubtful)
JSON_STRUCT(proof_result, PROOF_RESULT)
#define PROOF_LACK(X) X(FLAG, no_room) X(U64, needed) X(TEXT, verified) /* as in proof_data */
JSON_STRUCT(proof_lack, PROOF_LACK)

/* copy_plan(), and the result of "restore_plan". */
#define RESTORE_PLAN(X) \
    X(LINE, backup) X(COUNT, timeline) /* to recover along */ \
    X(COUNT, lsn) X(COUNT, end_lsn) /* the start and the end of the last record to replay */ \
    X(COUNT, commit_us) /* of the last commit that is kept; the backup's end if there is none since its start */ \
    X(U64, point_lsn) X(U64, point_us) /* of the restore point, if that is the target */ \
    X(COUNT, head) /* the cluster's timeline */ \
    X(COUNT, top_timeline) /* the highest ID in the archive */ \
    X(COUNT, bytes) X(COUNT, planned_us) /* which tells plans apart */ \
    X(FLAG, page_errors) X(FLAG, blocks) /* of the backup */ \
    X(FLAG, doubtful) /* it may lack rows (chain.h), of which the caller must warn */ \
    X(JSON, only) /* of a partial copy: a key for the OID of each database that it takes from the backup */
JSON_STRUCT(restore_plan, RESTORE_PLAN)

#define FLUSH_RESULT(X) X(U64, lsn) /* the primary's position when the job began; 0 unknown */
JSON_STRUCT(flush_result, FLUSH_RESULT)
#define KEEP_FILES_RESULT(X) X(TEXT, no_login) X(TEXT, no_room) X(FLAG, certain) /* that the source has lost them */
JSON_STRUCT(keep_files_result, KEEP_FILES_RESULT)
#define COMPARE_WAL_RESULT(X) X(COUNT, agreement) /* enum wal_agreement */ X(COUNT, lsn) \
    X(COUNT, sequel) /* enum wal_sequel */
JSON_STRUCT(compare_wal_result, COMPARE_WAL_RESULT)
/* clang-format on */

/* The error of a job_status; "" none. */
static inline const char *job_error_of(const json_t *status)
{
    const char *text = json_string_value(job_status_of(status).error);

    return text != NULL ? text : "";
}

#endif
