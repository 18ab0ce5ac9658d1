/* Rules about damaged and missing pages, and about the scrubs that look for them. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/status.h"

static const uint64_t day_us = UINT64_C(86400000000);

static void judge_scrub(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    uint64_t wall_us = in->forecast->view.wall_us;
    uint64_t every_us = in->forecast->view.dynconf->scrub_every_ms * UINT64_C(1000);
    char date[32];

    if (clock_recent(s->damage.healed_us, day_us, wall_us))
        FINDING_ADD(j, damage_healed, s->name, s->name, s->damage.what);
    if (every_us == 0 || s->damage.scrubbed_us == 0)
        return;
    if (same_text(s->traits.of[TRAIT_CHECKSUMS], "off"))
        FINDING_ADD(j, no_checksums, s->name, s->name);
    else if (wall_us > s->damage.scrubbed_us + 2 * every_us + day_us)
        FINDING_ADD(j, scrub_overdue, s->name, s->name, judge_date((int64_t)(s->damage.scrubbed_us / 1000000), date));
}

static void name_backup(struct judgement *j, const struct judge_input *in)
{
    const struct state_procedure *proof = procedure_newest(&in->state->procedures, PROCEDURE_BACKUP_VERIFY, true);
    json_auto_t *data = proof != NULL ? json_from_text(proof->data) : NULL;
    const char *label = proof_result_of(proof_data_of(data).result).backup;

    FINDING_ADD(j, no_clean_member, NULL, label[0] != '\0' ? "the newest tested backup is " : "no backup is tested",
                label);
}

/* The first member that lacks, like another one, what only `name` has; NULL none. */
static const struct forecast_member *disputant_of(const struct judge_input *in, const char *name)
{
    EACH_MEMBER(in, m)
    {
        if (judge_has_postgres(m) && same_text(m->shown.status->damage.disputes, name))
            return m;
    }
    return NULL;
}

/* A member that is stopped or has diverged can neither take over nor be compared in a scrub. */
static bool a_member_is_clean(const struct judge_input *in)
{
    EACH_MEMBER(in, m)
    {
        bool serves = m->candidate.running && (m->candidate.obstacles & OBSTACLE_BIT(OBSTACLE_DIVERGED)) == 0;

        if (judge_has_postgres(m) && serves && m->shown.status->damage.state == DAMAGE_NONE &&
            member_status_completeness(m->shown.status) == DATA_COMPLETE && disputant_of(in, m->shown.name) == NULL)
            return true;
    }
    return false;
}

/* A member that lacks one table can have the only copy of another, so `reinit` needs a clean primary. */
static void judge_missing(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const char *name = m->shown.name, *lacks = m->shown.status->damage.lacks;
    const char *first = m->shown.leader ? "run `pgquorum switchover` now, since writes here can overwrite the other "
                                          "copies; "
                                        : "";

    if (a_member_is_clean(in)) {
        FINDING_ADD(j, pages_missing, name, name, lacks, first,
                    "run `pgquorum scrub`, and only if it calls the primary clean: pgquorum reinit ", name);
    } else {
        FINDING_ADD(j, pages_missing, name, name, lacks, "no running member is clean, so keep all copies; ",
                    "stop writing to these tables, and dump each on the member that has it", "");
    }
}

void judge_damage(struct judgement *j, const struct judge_input *in)
{
    unsigned members = 0, confirmed = 0;

    EACH_MEMBER(in, m)
    {
        const struct damage_status *d = judge_has_postgres(m) ? &m->shown.status->damage : NULL;
        const char *name = m->shown.name;
        bool disagrees = d != NULL && member_status_disagrees(m->shown.status);
        bool incomplete = !disagrees && member_status_completeness(m->shown.status) == DATA_INCOMPLETE;

        members += !m->candidate.witness;
        if (d == NULL)
            continue;
        confirmed += d->state == DAMAGE_CONFIRMED || d->state == DAMAGE_RETURNED || incomplete;
        if (d->state == DAMAGE_NONE)
            judge_scrub(j, in, m);
        else if (d->state == DAMAGE_REPLACED)
            FINDING_ADD(j, copy_unscrubbed, name, name);
        else
            FINDING_ADD(j, pages_damaged, name, name, d->what);
        if (d->disputes[0] != '\0' && disputant_of(in, d->disputes) == m)
            FINDING_ADD(j, members_disagree, d->disputes, d->disputes, d->lacks, d->disputes, name);
        if (incomplete)
            judge_missing(j, in, m);
        else if (!disagrees && d->lacks[0] != '\0')
            FINDING_ADD(j, files_uncompared, name, name, d->lacks);
        if (d->state == DAMAGE_RETURNED)
            FINDING_ADD(j, disk_failing, name, name, name);
    }
    if (members > 0 && confirmed == members)
        name_backup(j, in);
}
