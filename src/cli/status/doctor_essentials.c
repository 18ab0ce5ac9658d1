/* Normally the agent computes doctor's findings. An agent before 0.3.0 has no GET /findings, so this file derives the
 * most important ones from /cluster and /explain. Add nothing here: new rules belong in the agent. */

#include "doctor.h"

#include "cli/internal.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/base/json.h"

#include <string.h>

static void check_member(struct judgement *j, const json_t *member)
{
    const char *name = member_text(member, "name"), *state = member_text(member, "state");
    const char *archive_error = member_text(json_object_get(member, "archive"), "error");

    if (strcmp(state, "unreachable") == 0)
        FINDING_ADD(j, member_unreachable, name, name, "", "", "", "", "");
    else if (strcmp(state, "running") != 0 && strcmp(state, "streaming") != 0)
        FINDING_ADD(j, postgres_down, name, name, state, member_text(member, "reason"));
    else if (strcmp(state, "running") == 0 && !member_is_leader(member) &&
             !member_is(member, "role", "witness"))
        FINDING_ADD(j, not_streaming, name, name);
    if (archive_error[0] != '\0')
        FINDING_ADD(j, archiving_fails, name, name, archive_error);
    if (member_text(member, "query_error")[0] != '\0')
        FINDING_ADD(j, query_failing, name, name, member_text(member, "query_error"));
    if (member_text(member, "config_refused")[0] != '\0')
        FINDING_ADD(j, config_refused, name, name, member_text(member, "config_refused"), "");
    if (member_text(member, "config_fallback")[0] != '\0')
        FINDING_ADD(j, config_fallback, name, name, member_text(member, "config_fallback"));
}

static void check_successors(struct judgement *j, const json_t *rows)
{
    unsigned standbys = 0, successors = 0;

    EACH_ITEM(rows, row) {
        standbys += json_object_get(row, "may_take_over") != NULL && !member_is(row, "role", "witness");
        successors += member_flag(row, "may_take_over");
    }
    if (successors > 0)
        judgement_pass(j, NULL, "%u standby%s could take over", successors, successors > 1 ? "s" : "");
    else if (standbys > 0)
        FINDING_ADD(j, no_successor, NULL);
    else
        FINDING_ADD(j, no_standby, NULL);
}

void doctor_essentials(const struct cli *cli, const struct cluster *c, struct judgement *j)
{
    json_auto_t *explained = cli_get_json(cli, c->base, "/explain");
    const char *summary = member_text(explained, "summary");

    if (explained == NULL)
        FINDING_ADD(j, not_judged, NULL, c->base);
    else if (!c->quorum)
        FINDING_ADD(j, no_majority, member_text(explained, "node"), summary);
    else if (cluster_leader(c) == NULL || json_is_false(json_object_get(explained, "leader_ready")))
        FINDING_ADD(j, no_primary, NULL, summary, "");
    else
        judgement_pass(j, NULL, "%s", summary);
    if (explained != NULL && c->quorum)
        check_successors(j, json_object_get(explained, "members"));
    if (c->quorum && cluster_paused(c))
        FINDING_ADD(j, paused, NULL);
    EACH_ITEM(cluster_members(c), member)
        check_member(j, member);
}
