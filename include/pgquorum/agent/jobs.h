/* Long work that blocks runs in a child process of the same program (src/jobs/common/job.h). The agent says which job
 * the running procedure wants of this member; the runner starts it, and has the agent publish what it reports. */
#ifndef PGQUORUM_JOBS_H
#define PGQUORUM_JOBS_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/local_status.h"
#include "pgquorum/agent/policy/damage.h"
#include "pgquorum/agent/procedures/procedure.h"

/* Borrowed until the agent runs again. */
const struct job_request *agent_wanted_job(const struct agent *a);
/* procedure_beside(), as of the same moment. */
uint64_t agent_procedure_beside(const struct agent *a);
/* Put JSON text, or NULL, into this node's status. It is copied. */
void agent_publish_job(struct agent *a, const char *report);
void agent_publish_repository(struct agent *a, const char *report);

struct jobs_config {
    struct uv_loop_s *loop;
    struct agent *agent;
    struct pg *pg;              /* NULL on a witness */
    struct local_status *local; /* the runner owns its `repository` and `warm` */
    struct log *log;
};

struct jobs *jobs_new(const struct jobs_config *cfg);
/* Call it after the agent has run, and at least once a second. */
void jobs_run(struct jobs *j, uint64_t now_ms);
/* The result of the job "compare" (comparison.h), once; NULL none. The caller owns it. */
json_t *jobs_take_comparison(struct jobs *j);
/* The member's record of damage, on which a scrub's place depends. */
void jobs_note_damage(struct jobs *j, struct damage_record record);
/* Cancels all jobs, and does not wait for them. jobs_free() follows when the loop has ended. Both accept NULL. */
void jobs_close(struct jobs *j);
void jobs_free(struct jobs *j);

#endif
