/* Decides when the long work of a silent member is given up: a backup, a proof, a scrub or the copy of a restore. Hours
 * of work must survive a port that flaps, and two backups must never run at once (S41). Three rules share one deadline:
 *
 *   silent for   0 ───────────────────────────── 45 s ─────── 60 s
 *   the member     its job goes on                │ it ends the job by itself
 *   the others     its last status still counts                │ they give it up, and a successor may begin
 *
 * A failover ends the work sooner if that depends on the primary, because the leader lock says who the primary is. */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_procedures.h"

#include <assert.h>

enum {
    LONG_ALONE_MS = 45000,
    SHORT_ALONE_MS = 10000, /* at any other step, where the others wait for FAILING_MS */
    MARGIN_MS = 5000
}; /* for a member to notice that it has lost the majority, and for its job to end */
static_assert(LONG_ALONE_MS + MARGIN_MS <= SILENCE_MS && SHORT_ALONE_MS + MARGIN_MS <= FAILING_MS, "S41");

static bool outlives_silence(const struct state_procedure *p)
{
    enum step_id at = p != NULL ? procedure_at(p) : UNKNOWN_STEP;

    return at == BACKUP_TAKE || at == PROOF_PROVE || at == SCRUB_READ || at == RESTORE_COPY;
}

uint64_t procedure_alone_ms(const struct state *s)
{
    return outlives_silence(state_running_procedure(&s->procedures)) ? LONG_ALONE_MS : SHORT_ALONE_MS;
}

void procedure_overlook_silence(struct procedure_view *v, const struct state_procedure *p)
{
    if (!outlives_silence(p))
        return;
    for (unsigned i = 0; i < v->members_nr + v->witnesses_nr; i++) {
        struct procedure_member *m = &v->members[i];

        if (m->last_status != NULL && m->silent_ms < SILENCE_MS)
            m->status = m->last_status;
    }
}
