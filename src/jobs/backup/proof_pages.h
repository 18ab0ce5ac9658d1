/* Whether the proof's copy has the pages that the cluster had (src/jobs/compare/README.md#the-restore-tests-copy). */
#ifndef PGQUORUM_BACKUP_PROOF_PAGES_H
#define PGQUORUM_BACKUP_PROOF_PAGES_H

#include "copy.h"
#include "jobs/common/job.h"
#include "pgquorum/agent/job_results.h"

/* The copy has ended its recovery, and is stopped. False, with a message, if it lacks something that a member has. It
 * clears result->compared if this member could not tell, and result->cross_checked if no other could. `left_out` has a
 * key for the OID of each database that this copy lacks. It changes the working directory. */
bool proof_compare_pages(struct backup_job *job, struct copy *c, const json_t *plan, const json_t *left_out,
                         struct proof_result *result);

#endif
