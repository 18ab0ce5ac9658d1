#ifndef PGQUORUM_FINDINGS_RULES_H
#define PGQUORUM_FINDINGS_RULES_H

#include "pgquorum/agent/findings/judge.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <string.h>

/* Declares the rules of rules.def, and the helpers that they share. A rule is a pure function that reads the cluster's
 * state and adds the findings that `doctor` reports. */

/* For finding.grace_ms. */
enum {
    GRACE_MOMENT_MS = 5000,     /* a reconnection, a Raft election, a status on its way */
    GRACE_OPERATION_MS = 60000, /* a switchover, a restart, a rewind */
    GRACE_REBOOT_MS = REBOOT_MS,
};

#define NODE(name) void name(struct judgement *j, const struct judge_input *in);
#define CLUSTER NODE
#define OWN NODE
#define MEMBER(name) void name(struct judgement *j, const struct judge_input *in, const struct forecast_member *m);
#include "rules.def"
#undef NODE
#undef CLUSTER
#undef OWN
#undef MEMBER

static inline bool judge_is_about_backups(const char *code)
{
    return starts_with(code, "backup_") || starts_with(code, "repository_") || starts_with(code, "bucket_");
}

#define EACH_MEMBER(in, m) EACH_OF((in)->forecast->members, (in)->forecast->members_nr, m)

/* Whether this node has a majority and has read the Raft log, so that the replicated state is current. */
bool judge_informed(const struct judge_input *in);
/* Whether the member's status is current. */
bool judge_present(const struct forecast_member *m);
/* Whether the member is present, and not a witness. */
bool judge_has_postgres(const struct forecast_member *m);
/* Whether the member's PostgreSQL is being started, stopped or repaired, and that has not failed. */
bool judge_in_transition(const struct forecast_member *m);
/* Whether a planned change or restart of the primary is under way. */
bool judge_leader_changing(const struct judge_input *in);
/* Whether the primary still accepts writes while it prepares a planned stop. */
bool judge_leader_prepares_stop(const struct judge_input *in);
/* Whether a change of primary with this cause (change_cause_name) was not planned. */
bool judge_is_failover(const char *cause);
/* Whether a procedure runs that stops or restarts servers. */
bool judge_procedure_interrupts(const struct judge_input *in);
/* Whether the finding is a passing effect of planned work. Its grace must have been applied. */
bool judge_is_planned(const struct judge_input *in, const struct finding *f);
/* The member that this slot is named after; NULL if there is none. */
const struct forecast_member *judge_member_of_slot(const struct judge_input *in, const char *slot);
/* Formats Unix time, and returns `ret`. */
const char *judge_date(int64_t seconds, char ret[32]);

#endif
