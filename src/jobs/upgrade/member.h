/* The steps of a major upgrade that the primary (convert.c) and the standbys (build.c) share. Functions return 0, or
 * m->io.err with a message. */
#ifndef PGQUORUM_UPGRADE_MEMBER_H
#define PGQUORUM_UPGRADE_MEMBER_H

#include "bundle.h"
#include "report.h"

struct member_upgrade {
    struct backup_job *job;
    struct job io;
    struct upgrade_paths paths;
    struct bundle_summary summary;
    struct controldata old; /* from member_begin() */
};

/* Ends what an earlier job has left, runs bundle_check_stop(), and marks the data as needing upgrade_resolve(). Unless
 * `keeper`, the new version's directories are ours then. */
int member_begin(struct member_upgrade *m, struct backup_job *job, bool primary, bool keeper);
int member_control(struct member_upgrade *m, const char *bin_dir, const char *data_dir, struct controldata *ret);
/* Gives the new directory this member's configuration and other files. */
int member_carry(struct member_upgrade *m);
#define member_fail(m, text) job_error(&(m)->io, ERR_IO, "%s", text)
/* {"system_id", "digest"}, or the job's failure. */
json_t *member_result(struct member_upgrade *m);
/* Leaves the new directory unsynced, and without configuration files. After an error, upgrade_resolve() cleans up. */
int pg_upgrade_run(struct member_upgrade *m);
/* Sets the error from the wait status and the output of a pg_upgrade that has failed (pg_upgrade_failure.c). */
int pg_upgrade_explain(struct member_upgrade *m, int status, const char *output);

#endif
