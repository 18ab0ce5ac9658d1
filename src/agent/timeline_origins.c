/* Collects what is known about timeline IDs, passes it to the PostgreSQL port, and replicates it for skipped IDs. Every
 * primary records its own origin (lag.h). */

#include "agent_private.h"

#include "agent/proposals.h"
#include "pgquorum/agent/policy/provenance.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/timeline.h"

#include <string.h>

static void resolve_own(struct agent *a, const struct timeline_notes *notes)
{
    struct own_origins *own = &a->origins;
    struct timeline_origin origin;

    if (own->system_id != notes->system_id)
        *own = (struct own_origins){.system_id = notes->system_id};
    for (unsigned i = 0; i < notes->n; i++) {
        if (timeline_origin_find(own->origins, own->n, notes->notes[i].origin.id) != NULL ||
            !timeline_note_resolve(&notes->notes[i], dcs_identity(a->cfg.dcs)->incarnation, &a->view.pg->timelines,
                                   &origin))
            continue;
        if (own->n == TIMELINE_NOTES_MAX) {
            own->n--;
            memmove(own->origins, own->origins + 1, own->n * sizeof(origin));
        }
        own->origins[own->n++] = origin;
    }
}

static void record_skipped(struct agent *a, const struct timeline_wants *known)
{
    const struct timeline_facts *facts = &a->view.pg->timelines;

    for (unsigned i = 0; i < facts->skipped_nr && i < TIMELINES_LISTED; i++) {
        const struct timeline_origin *origin =
            timeline_origin_find(known->origins, known->origins_nr, facts->skipped[i]);

        if (origin == NULL || !state_origin_is_news(dcs_state(a->cfg.dcs), origin))
            continue;
        agent_propose(a, PROPOSAL_ORIGIN, &(struct command){.type = COMMAND_ORIGIN, .origin = *origin});
        return;
    }
}

void agent_run_origins(struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct timeline_notes *notes = dcs_timeline_notes(a->cfg.dcs);
    const struct ha_view *v = &a->view;
    struct timeline_wants wants = {0};

    if (!v->raft.ready || v->pg->system_id != v->cluster.system_id)
        return;
    if (v->dynconf->standby_cluster == NULL) /* v->cluster.timeline may be a guess */
        wants.timeline = s->lock.timeline > s->lock.grant_timeline ? s->lock.timeline : s->lock.grant_timeline;
    wants.fork_lsn = s->history_nr > 0 ? s->history[s->history_nr - 1].lsn : 0;
    wants.settled = v->lock.phase == LOCK_HELD && v->lock.reserved_timeline <= wants.timeline;
    wants.stray = provenance_is_stray(&v->salvage.provenance, v);
    resolve_own(a, notes);
    for (unsigned i = 0; i < s->origins_nr; i++)
        wants.origins[wants.origins_nr++] = s->origins[i];
    for (unsigned i = 0; i < notes->n; i++) {
        if (notes->notes[i].origin.parent != 0)
            wants.origins[wants.origins_nr++] = notes->notes[i].origin;
    }
    for (unsigned i = 0; i < a->origins.n; i++)
        wants.origins[wants.origins_nr++] = a->origins.origins[i];
    if (v->lock.phase == LOCK_HELD && !v->lock.ours && s->lock.grant_timeline != 0 &&
        v->lock.reserved_timeline > s->lock.grant_timeline + 1) {
        wants.skip_after = s->lock.grant_timeline;
        wants.skip_before = v->lock.reserved_timeline;
    }
    a->cfg.postgres.want_timelines(a->cfg.postgres.ctx, &wants);
    if (v->raft.quorum && v->cluster.takes_origins)
        record_skipped(a, &wants);
}
