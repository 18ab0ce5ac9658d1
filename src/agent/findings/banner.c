/* Sums a judgement up in a headline. It rests on the findings that are shown beside it, which are those that are not
 * planned, and on the state from which they were made. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/findings/judge.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

#include <stdio.h>

/* A node without a majority knows only its own server. Returns what is missing for writes. */
static const char *describe_own_server(const struct forecast *f, char ret[REASON_LEN])
{
    const struct forecast_member *self = FIRST_OF(f->members, f->members_nr, m, m->shown.self);
    const struct member_status *s = self != NULL && judge_has_postgres(self) ? self->shown.status : NULL;
    const char *name = f->view.name;

    if (forecast_awaits_raft_leader(f)) {
        snprintf(ret, REASON_LEN, "%s waits for the members to elect a Raft leader", name);
        return "no Raft leader";
    }
    if (s == NULL) {
        snprintf(ret, REASON_LEN, "%s cannot tell whether clients can write", name);
    } else if (s->role == ROLE_PRIMARY && (s->state == PG_RUNNING || s->still_open)) {
        snprintf(ret, REASON_LEN, "%s still runs as the primary", name);
    } else {
        snprintf(ret, REASON_LEN, "%s %srefuses writes. It cannot tell whether another member accepts them", name,
                 s->state == PG_RUNNING ? "is read-only, and " : "");
    }
    return "no majority";
}

/* Returns what is missing for writes, or NULL. */
static const char *describe_primary(const struct judge_input *in, char ret[REASON_LEN])
{
    const struct ha_view *v = &in->forecast->view;
    const struct forecast_member *holder = forecast_holder(in->forecast);

    if (!v->raft.quorum)
        return describe_own_server(in->forecast, ret);
    if (!judge_informed(in)) {
        snprintf(ret, REASON_LEN, "%s cannot tell whether clients can write", v->name);
        return NULL;
    }
    if (holder == NULL) {
        snprintf(ret, REASON_LEN, "no member holds the leader lock");
        return "no primary";
    }
    if (in->leader_ready) {
        snprintf(ret, REASON_LEN, "the %s, %s, is running%s",
                 holder->shown.role == API_STANDBY_LEADER ? "standby leader" : "primary", holder->shown.name,
                 in->commits_wait ? ", but its commits wait" : "");
        return NULL;
    }
    if (judge_leader_prepares_stop(in)) {
        snprintf(ret, REASON_LEN, "%s accepts writes, and prepares to stop", holder->shown.name);
        return NULL;
    }
    snprintf(ret, REASON_LEN, "%s holds the leader lock, but is not known to accept writes", holder->shown.name);
    return "no primary";
}

static bool work_is_in_progress(const struct judge_input *in, const struct judgement *j)
{
    return !in->leader_ready || ANY_OF(j->list, j->nr, f, f->planned) ||
           judgement_find(j, "member_cloning", NULL) != NULL;
}

struct banner judge_banner(const struct judge_input *in, const struct judgement *j)
{
    const struct finding *worst = FIRST_OF(j->list, j->nr, f, !f->planned && f->level > FINDING_NOTE);
    struct banner banner = {.level = "ok", .title = "Healthy"};
    const char *missing = describe_primary(in, banner.text);

    if (worst != NULL) {
        banner.level = finding_level_name(worst->level);
        banner.title = worst->level == FINDING_WRONG ? "Action needed" : "At risk";
        banner.outage = worst->level == FINDING_WRONG ? missing : NULL;
    } else if (work_is_in_progress(in, j)) {
        banner.level = finding_level_name(FINDING_NOTE);
        banner.title = "Work in progress";
    }
    return banner;
}
