/* Rules about WAL that does not arrive: at a standby (arrival.h), or at a standby cluster. Or another client confirms
 * it in a standby's name (foreign_senders.h). */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/json.h"

enum { SOURCE_GRACE_MS = 30000 }; /* a switchover or restart of the source */

/* Only a standby's upstream knows that its WAL does not arrive, and any member can be an upstream. */
void judge_arrival(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    json_auto_t *stalled = json_from_text(m->shown.status->stalled);

    EACH_MEMBER(in, standby)
    {
        if (json_object_get(stalled, standby->shown.name) != NULL && judge_present(standby))
            FINDING_ADD(j, wal_stalled, standby->shown.name, standby->shown.name, m->shown.name);
    }
}

void judge_own_senders(struct judgement *j, const struct judge_input *in)
{
    const struct forecast *f = in->forecast;
    const struct forecast_member *self =
        FIRST_OF(f->members, f->members_nr, m, m->shown.self && m->shown.status != NULL);
    json_auto_t *foreign = self != NULL ? json_from_text(self->shown.status->foreign_senders) : NULL;

    EACH_KEY(foreign, name)
        FINDING_ADD(j, foreign_standby, name, member_text(foreign, name), self->shown.name, name);
}

/* Reports a standby leader that receives nothing from the remote primary. This applies only to streaming: with an
 * archive alone, an idle source cannot be told from a lost one. */
void judge_own_source(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const struct pg_facts *pg = v->pg;
    const char *host = v->remote.address.host;
    const char *cause = "it is connected, but no message arrives";
    uint32_t grace_ms = GRACE_MOMENT_MS;

    if (v->dynconf->standby_cluster == NULL || host[0] == 0 || v->config.nostream || !v->lock.ours ||
        !pg_role_known(pg) || !pg->recovery || (pg->receiver_streaming && !pg->upstream_silent))
        return;
    if (!pg->receiver_streaming) {
        cause = pg->failure[0] != 0 ? pg->failure : pg->streaming_error;
        grace_ms = pg->archive_recovery ? GRACE_OPERATION_MS : SOURCE_GRACE_MS;
    }
    FINDING_ADD(j, source_lost, v->name, v->name, host, cause[0] != 0 ? cause : "it does not stream")->grace_ms =
        grace_ms;
}
