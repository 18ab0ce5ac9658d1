/* Turns the outcomes of the members' trials (trials.h) into findings, and into a part of the answer of `may-stop`. */

#include "pgquorum/agent/findings/trials.h"

#include "pgdata/conf/module_protocol.h"
#include "pgquorum/agent/findings/clients_query.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/databases.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "rules.h"

#include <stdio.h>
#include <string.h>

const struct trial_row trial_rows[TRIALS] = {
#define TRIAL(name, against, every_s, limit, ends_may_stop, finding, what, query) \
    {#name, what, limit, query, AGAINST_##against, every_s, ends_may_stop},
#include "pgquorum/agent/findings/trials.def"
#undef TRIAL
};

enum verdict {
    VERDICT_NONE, /* the trial does not apply, or has no target */
    VERDICT_PASSED,
    VERDICT_POSTPONED,
    VERDICT_MISSING,
    VERDICT_FAILED
};

bool trial_reaches(const struct member_status *from, const struct agent_member *to)
{
    return to->status != NULL && !to->absent && to->host[0] != 0 && to->status->state == PG_RUNNING &&
           strcmp(to->name, from->name) != 0 &&
           (to->leader || !to->status->nofailover || strcmp(to->name, from->upstream) == 0);
}

json_t *trial_result(const struct member_status *s, enum trial trial)
{
    json_auto_t *all = json_from_text(s->trials);

    return json_incref(json_object_get(json_object_get(all, trial_rows[trial].name), "result"));
}

/* The targets are counted here, so that a member which has not noticed a new one does not pass. */
static enum verdict verdict_of(const struct forecast *f, const struct member_status *s, const struct trial_row *row,
                               const json_t *outcome)
{
    uint64_t passed = member_count(outcome, "passed"), postponed = member_count(outcome, "postponed");
    unsigned targets = !trial_between_members(row);

    for (unsigned i = 0; i < f->members_nr && trial_between_members(row); i++)
        targets += trial_reaches(s, &f->members[i].shown);
    if (outcome == NULL || targets == 0)
        return VERDICT_NONE;
    if (json_object_get(outcome, "failed") != NULL)
        return VERDICT_FAILED;
    if (passed + postponed < targets)
        return VERDICT_MISSING;
    return postponed > 0 ? VERDICT_POSTPONED : VERDICT_PASSED;
}

static const char *describe(const struct trial_row *row, const char *target, char ret[REASON_LEN])
{
    const char *link = row->against == AGAINST_DATABASES ? " in database " : " at ";

    snprintf(ret, REASON_LEN, "%s%s%s", row->what, target[0] != 0 ? link : "", target);
    return ret;
}

bool trials_allow_stop(const struct forecast *f, const struct forecast_member *m, char *ret, size_t size)
{
    const struct member_status *s = m->shown.status;
    json_auto_t *all = json_from_text(s->trials);
    char what[REASON_LEN];

    for (const struct trial_row *row = trial_rows; row < trial_rows + TRIALS; row++) {
        const json_t *outcome = json_object_get(all, row->name);
        enum verdict verdict = row->ends_may_stop ? verdict_of(f, s, row, outcome) : VERDICT_NONE;

        if (verdict == VERDICT_FAILED) {
            snprintf(ret, size, "%s: %s fails: %s", s->name, describe(row, member_text(outcome, "failed"), what),
                     member_text(outcome, "error"));
        }
        if (verdict == VERDICT_MISSING)
            snprintf(ret, size, "%s: %s has not succeeded yet", s->name, row->what);
        if (verdict >= VERDICT_MISSING)
            return false;
    }
    return true;
}

/* A database that refuses the superuser, and not by a rule or password (class 28), refuses its clients too. */
bool trial_error_refuses_clients(const char *error)
{
    return starts_with(error, "FATAL:  ") && !starts_with(error, "FATAL:  28");
}

static struct finding *add_failure(struct judgement *j, enum trial trial, const char *name, const json_t *outcome)
{
    const char *error = member_text(outcome, "error");
    char text[REASON_LEN];

    if (trial == TRIAL_databases && trial_error_refuses_clients(error)) {
        snprintf(text, sizeof(text), "a new session in database %s", member_text(outcome, "failed"));
        return FINDING_ADD(j, session_refused, name, name, text, error);
    }
    describe(&trial_rows[trial], member_text(outcome, "failed"), text);
#define TRIAL(id, against, every_s, limit, ends_may_stop, finding, ...) \
    if (trial == TRIAL_##id)                                            \
        return FINDING_ADD(j, finding, name, name, text, error);
#include "pgquorum/agent/findings/trials.def"
#undef TRIAL
    return &j->discard;
}

#define HOST_LIST_ADVICE \
    "After this error, clients with a list of hosts do not go on to the primary: if the repair takes time, stop %s"

static bool stops_host_lists(enum trial trial, const json_t *outcome)
{
    return (trial == TRIAL_session || trial == TRIAL_databases) &&
           trial_error_refuses_clients(member_text(outcome, "error"));
}

static struct finding *judge_failure(struct judgement *j, const struct forecast_member *m, enum trial trial,
                                     const json_t *outcome)
{
    struct finding *f = add_failure(j, trial, m->shown.name, outcome);
    const char *target = member_text(outcome, "failed");

    if (!m->shown.leader && stops_host_lists(trial, outcome))
        text_append(f->advice, sizeof(f->advice), ". " HOST_LIST_ADVICE, m->shown.name);
    return finding_about(f, "%s%s%s", trial_rows[trial].name, target[0] != 0 ? ": " : "", target);
}

static void append_passed(char list[FINDING_TEXT_LEN], const struct trial_row *row, const json_t *outcome)
{
    /* The default collations are left out, since the next trial has the same subject. */
    static const char *const subjects[TRIALS] = {
        [TRIAL_session] = "logins",    [TRIAL_pgbouncer] = "PgBouncer", [TRIAL_replication] = "replication",
        [TRIAL_rewind] = "pg_rewind",  [TRIAL_server] = "libraries",    [TRIAL_databases] = "collations",
        [TRIAL_writes] = "wraparound", [TRIAL_settings] = "settings",
    };
    const char *subject = subjects[row - trial_rows];
    uint64_t passed = member_count(outcome, "passed"), targets = member_count(outcome, "targets");

    if (subject == NULL)
        return;
    text_append_item(list, FINDING_TEXT_LEN, ", ", subject);
    if (trial_between_members(row))
        return;
    if (passed < targets)
        text_append(list, FINDING_TEXT_LEN, " in %" PRIu64 " of %" PRIu64 " databases so far", passed, targets);
    else if (targets > 1)
        text_append(list, FINDING_TEXT_LEN, " in all %" PRIu64 " databases", targets);
}

/* Whether the server has admitted the address, but the role's password or attributes are not what the agent needs. */
static bool blames_role(const json_t *outcome)
{
    static const char *const messages[] = {"password authentication failed",
                                           "is not permitted to log in",
                                           "to start walsender",
                                           "to start WAL sender",
                                           "connections for role",
                                           "permission denied to set parameter",
                                           NULL};

    return json_given(outcome, "role") != NULL && contains_any(member_text(outcome, "error"), messages);
}

static void judge_roles(struct judgement *j, const char *name, const json_t *outcomes, uint32_t grace_ms)
{
    static const enum trial logins[] = {TRIAL_session, TRIAL_replication, TRIAL_rewind};

    EACH_OF(logins, LENGTH_OF(logins), trial) {
        const json_t *outcome = json_object_get(outcomes, trial_rows[*trial].name);

        if (blames_role(outcome)) {
            FINDING_ADD(j, role_changed, name, name, member_text(outcome, "role"))->grace_ms = grace_ms;
            return;
        }
    }
}

void judge_trials(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    const char *name = m->shown.name;
    uint32_t grace_ms = judge_leader_changing(in) || judge_in_transition(m) ? GRACE_OPERATION_MS : 0;
    json_auto_t *all = s->state == PG_RUNNING ? json_from_text(s->trials) : NULL;
    char text[REASON_LEN], passed[FINDING_TEXT_LEN] = "";

    for (enum trial trial = 0; trial < TRIALS; trial++) {
        const struct trial_row *row = &trial_rows[trial];
        const json_t *outcome = json_object_get(all, row->name);
        enum verdict verdict = verdict_of(in->forecast, s, row, outcome);

        if (verdict == VERDICT_FAILED) {
            judge_failure(j, m, trial, outcome)->grace_ms = grace_ms;
            EACH_ITEM(json_object_get(outcome, "also_failed"), other)
                judge_failure(j, m, trial, other)->grace_ms = grace_ms;
        } else if (json_object_get(outcome, "untried") != NULL) {
            const char *what = describe(row, member_text(outcome, "untried"), text);
            struct finding *f = FINDING_ADD(j, not_tried, name, name, what, member_text(outcome, "error"));

            finding_about(f, "%s", row->name)->grace_ms = grace_ms;
        } else if (verdict == VERDICT_PASSED) {
            append_passed(passed, row, outcome);
        }
    }
    judge_roles(j, name, all, grace_ms);
    if (passed[0] != 0)
        judgement_pass(j, name, "%s has checked %s", name, passed);
}
