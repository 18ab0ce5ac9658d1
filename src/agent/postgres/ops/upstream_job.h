/* Runs a job (jobs/common/job.h) that logs in to the operation's upstream, as a step of that operation. */
#ifndef PGQUORUM_UPSTREAM_JOB_H
#define PGQUORUM_UPSTREAM_JOB_H

#include <jansson.h>

struct pg;

/* Takes ownership of `input`, and adds "data_dir", "bin_dir", "major", "logins" and "restore_command". On success
 * *ret_result is the caller's to release. A job that fails ends with ERR_CONN, and with a message that begins with
 * "cannot `what` UPSTREAM". */
void seq_upstream_job(struct pg *pg, const char *kind, const char *what, json_t *input, json_t **ret_result,
                      void (*after)(struct pg *pg, int err));

#endif
