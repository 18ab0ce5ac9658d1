/* A major upgrade (docs/upgrade/major.md). The state machine's rules are in state_transition.h, the members' part is in
 * policy/transition.c, and the jobs are in src/jobs/upgrade/.
 *
 *   "" ─► check ─► rehearse ─► READY ─confirm─► checkpoint ─► convert ─► open            upgrade.c
 *           └─────────┴──────────┴────────────────┴─────────────┴─► clean: it has failed, or was canceled
 *
 *   open ─► stanza ─► analyze ─► backup ─► TRIAL ─finish─► build                         upgrade_trial.c
 *    ▲                                       ├─rollback─► promote ─┐
 *    │                                       └─redo────────────────┤
 *    └─────────────────────────────────────────────────────────────┘
 *
 * If indexes may miss rows on the new version, "open" first rebuilds them (upgrade_indexes.c).
 *
 * READY and TRIAL are parked. A step that fails after the commit parks the procedure again. It ends only when the
 * transition has, and the stanza has moved; upgrade_due() resumes it for that. */
#ifndef PGQUORUM_PROCEDURES_UPGRADE_H
#define PGQUORUM_PROCEDURES_UPGRADE_H

#include "kind.h"

#define NO_OLD_PRIMARY "there is no primary with the old version; wait for it, or run `pgquorum upgrade cancel`"

static inline bool upgrade_committed(const struct state *s, const struct state_procedure *p)
{
    return s->transition.upgrade.committed > p->id;
}

/* Whether the cluster's transition belongs to this upgrade and is in this phase. After a rollback or finish, the
 * transition may be that of a later restore. */
static inline bool upgrade_in_phase(const struct state *s, const struct state_procedure *p, enum transition_phase phase)
{
    return s->transition.procedure == p->id && s->transition.phase == phase;
}

/* As procedure_job(). It adds the arguments that all jobs get. */
struct job_report upgrade_job(struct procedure_call *c, const struct procedure_member *m, const char *kind,
                              struct upgrade_job arguments);
/* Logs the lines of the results, which are indexed like the view's members. A line that all database members share is
 * logged once. Returns false if a result refuses the upgrade. */
bool upgrade_say_results(struct procedure_call *c, json_t *const results[MEMBERS_MAX]);
/* The first part of the step "open", while upgrade.reindex_due. */
void upgrade_rebuild_indexes(struct procedure_call *c);
/* These two handle the steps from the commit on. */
void upgrade_trial_next(struct procedure_call *c);
void upgrade_trial_give_up(struct procedure_call *c, const char *member);

#endif
