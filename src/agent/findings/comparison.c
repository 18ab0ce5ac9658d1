/* Rules that compare each member with the leader, and with what the data needs. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/findings/trials.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/traits.h"
#include "pgquorum/raft/state_transition.h"

#include <stdlib.h>

enum { CLOCK_TOLERANCE_S = 10 };

void judge_serving(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const char *name = m->shown.name, *cause = m->shown.status->cannot_serve;
    bool wanted = m->shown.leader || m->shown.status->lacks.tablespace;
    json_auto_t *databases = wanted ? trial_result(m->shown.status, TRIAL_databases) : NULL;
    const json_t *stale = m->shown.leader ? json_given(databases, "reindex") : NULL;

    (void)in;
    if (stale != NULL) {
        FINDING_ADD(j, reindex_needed, NULL, member_count(stale, "count"), member_text(stale, "database"),
                    member_text(stale, "index"));
    }
    if (json_given(databases, "tablespace") != NULL)
        FINDING_ADD(j, tablespace_missing, name, name, member_text(databases, "tablespace"));
    if (cause[0] != '\0')
        FINDING_ADD(j, cannot_serve, name, name, cause)->level = m->shown.leader ? FINDING_WRONG : FINDING_RISK;
}

/* A sort order that matters is judged by judge_serving(). */
static void compare_traits(struct judgement *j, const struct agent_member *m, const struct agent_member *leader)
{
    char all[FINDING_TEXT_LEN] = "", one[REASON_LEN];
    enum finding_level level = FINDING_NOTE;

    for (enum trait trait = 0; trait < TRAITS; trait++) {
        if (!trait_differs(trait, &m->status->traits, &leader->status->traits, leader->name, one))
            continue;
        text_append_item(all, sizeof(all), "; ", one);
        level = trait_harm(trait) == HARM_FORMAT ? FINDING_RISK : level;
    }
    if (all[0] != '\0')
        FINDING_ADD(j, members_differ, m->name, m->name, all)->level = level;
}

/* How far the member's clock is ahead of this node's, to about a second. False if it does not publish its clock. */
static bool ahead_s(const struct judge_input *in, const struct agent_member *m, int64_t *ret)
{
    *ret = m->self ? 0 : clock_ahead_s(m->status, (int64_t)m->age_ms, in->forecast->view.wall_us);
    return m->self || m->status->wall_us != 0;
}

static void compare_clocks(struct judgement *j, const struct judge_input *in, const struct agent_member *m,
                           const struct agent_member *leader)
{
    int64_t own_s, leader_s;

    if (ahead_s(in, m, &own_s) && ahead_s(in, leader, &leader_s) && llabs(own_s - leader_s) > CLOCK_TOLERANCE_S) {
        FINDING_ADD(j, clocks_differ, m->name, m->name, llabs(own_s - leader_s),
                    own_s > leader_s ? "ahead of" : "behind", leader->name)
            ->grace_ms = GRACE_MOMENT_MS;
    }
}

static void judge_date_of(struct judgement *j, const struct judge_input *in, const struct agent_member *m)
{
    uint64_t wall_us = m->self ? in->forecast->view.wall_us : m->status->wall_us;
    char date[32];

    if (wall_us != 0 && clock_unset(wall_us)) {
        FINDING_ADD(j, clock_not_set, m->name, m->name, judge_date((int64_t)(wall_us / 1000000), date))->grace_ms =
            GRACE_MOMENT_MS;
    }
}

void judge_comparison(struct judgement *j, const struct judge_input *in)
{
    const struct forecast_member *leader = NULL, *self = NULL;

    EACH_MEMBER(in, m)
    {
        if (m->shown.leader && judge_present(m))
            leader = m;
        if (m->shown.self && judge_present(m))
            self = m;
        if (judge_present(m))
            judge_date_of(j, in, &m->shown);
    }
    EACH_MEMBER(in, m)
    {
        if ((leader == NULL && self == NULL) || m == leader || !judge_present(m))
            continue;
        if (leader != NULL && !transition_sets_aside(&in->forecast->view.transition, m->shown.name))
            compare_traits(j, &m->shown, &leader->shown);
        compare_clocks(j, in, &m->shown, &(leader != NULL ? leader : self)->shown);
    }
}
