/* Rules about procedures, such as a restore, upgrade, reboot or rotation, that wait, have failed or were left
 * unfinished. */

#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/state_transition.h"
#include "pgquorum/raft/status.h"

#include <string.h>

static const uint64_t failure_shown_us = UINT64_C(86400000000);

/* Whether members run jobs, none of which has stalled. Waiting for those is no finding. */
static bool jobs_advance(const struct judge_input *in)
{
    bool running = false;

    EACH_MEMBER(in, m)
    {
        json_auto_t *job = judge_present(m) ? json_from_text(m->shown.status->job) : NULL;

        if (job_status_of(job).stalled)
            return false;
        running = running || job_status_of(job).running;
    }
    return running;
}

/* A procedure that was suspended for a backup ends after that newer one. */
static const struct state_procedure *last_to_run(const struct state_procedures *all, uint64_t wall_us)
{
    const struct state_procedure *last = all->list + all->nr - (all->nr > 0), *before = last;

    while (before > all->list && same_text(before->kind, PROCEDURE_BACKUP))
        before--;
    if (before->state == PROCEDURE_FAILED && procedure_changed_us(before, wall_us) > last->changed_us)
        return before;
    return last;
}

static const char *lost_keeper(const struct judge_input *in)
{
    EACH_MEMBER(in, m)
    {
        if (strcmp(m->shown.name, in->state->transition.keeper) == 0)
            return keeper_loss(in->state, m->shown.status);
    }
    return keeper_loss(in->state, NULL);
}

static void judge_restore(struct judgement *j, const struct judge_input *in)
{
    const struct state_transition *t = &in->state->transition;
    const struct state_procedure *p = state_running_procedure(&in->state->procedures);
    const char *loss = lost_keeper(in);

    if (t->phase == TRANSITION_NONE || t->upgrading || (p != NULL && p->id == t->procedure))
        return;
    if (loss != NULL) {
        FINDING_ADD(j, restore_keeper_lost, t->keeper, t->keeper, loss);
    } else if (t->phase == TRANSITION_PREPARING) {
        FINDING_ADD(j, restore_unfinished, t->worker, t->worker,
                    t->beside ? "has a restored copy" : "has a restored copy, and is not a standby meanwhile",
                    "switch, or pgquorum restore cancel");
    } else {
        FINDING_ADD(j, restore_unfinished, t->keeper, t->keeper[0] != 0 ? t->keeper : "no member",
                    transition_sets_aside(t, t->keeper) ? "keeps the former data, and is not a standby meanwhile"
                                                        : "keeps the former data",
                    "finish, or pgquorum restore undo");
    }
}

static uint64_t retained_for(const struct judge_input *in, const char *member)
{
    char name[NAME_LEN];

    slot_name(member, name);
    EACH_MEMBER(in, m)
    {
        const struct member_status *s = m->shown.status;

        if (m->shown.leader && s != NULL && member_status_slot(s, name) != NULL)
            return member_status_retained(s, member_status_slot(s, name));
    }
    return 0;
}

static void judge_upgrade(struct judgement *j, const struct judge_input *in)
{
    const struct state_transition *t = &in->state->transition;
    const char *loss = transition_on_new_version(t) || t->phase == TRANSITION_UNDONE ? lost_keeper(in) : NULL;

    if (upgrade_stanza_due(&in->state->procedures))
        FINDING_ADD(j, stanza_outdated, "", t->upgrade.major)->grace_ms = 3 * GRACE_MOMENT_MS;
    if (loss != NULL)
        FINDING_ADD(j, upgrade_keeper_lost, t->keeper, t->keeper, t->upgrade.other_major, loss);
    else if (t->phase == TRANSITION_UNDONE)
        FINDING_ADD(j, rollback_unfinished, t->keeper, t->upgrade.major, t->keeper, t->upgrade.other_major);
    if (!transition_on_new_version(t))
        return;
    if (t->keeper[0] != 0 && loss == NULL) {
        FINDING_ADD(j, upgrade_unfinished, t->keeper, t->upgrade.major, t->keeper, t->upgrade.other_major,
                    retained_for(in, t->keeper) >> 20);
    } else if (t->keeper[0] == 0 && t->barred_nr > 0) {
        FINDING_ADD(j, upgrade_waiting, t->barred[0], t->upgrade.major, t->barred[0])->grace_ms = GRACE_OPERATION_MS;
    }
    EACH_MEMBER(in, m)
    {
        const struct member_status *s = m->shown.status;

        if (s != NULL && judge_present(m) && strcmp(s->reason_code, "upgrade_missed") == 0)
            FINDING_ADD(j, upgrade_missed, m->shown.name, m->shown.name, t->upgrade.major);
    }
}

/* An agent that has started since then may belong to a host that the owner has rebooted. */
static void judge_left_hosts(struct judgement *j, const struct judge_input *in)
{
    const struct state_procedure *p = window_newest(&in->state->procedures);
    json_auto_t *data = NULL;

    if (p == NULL || in->forecast->view.dynconf->window_reboots == REBOOTS_OFF)
        return;
    data = json_from_text(p->data);
    EACH_MEMBER(in, m)
    {
        const char *why = member_text(window_data_of(data).left, m->shown.name);

        if (why[0] != '\0' && judge_present(m) && m->shown.status->agent_started_us < p->changed_us)
            FINDING_ADD(j, reboot_left, m->shown.name, m->shown.name, why);
    }
}

void judge_procedures(struct judgement *j, const struct judge_input *in)
{
    const struct state_procedures *all = &in->state->procedures;
    const struct state_procedure *p = state_running_procedure(all);
    const struct state_procedure *replaced = procedure_newest(all, PROCEDURE_SESSION_SWITCHOVER, true);
    uint64_t wall_us = in->forecast->view.wall_us;
    const struct state_procedure *last = last_to_run(all, wall_us);

    if (p != NULL && in->procedure_wait != NULL && in->procedure_wait[0] != '\0' && !jobs_advance(in))
        FINDING_ADD(j, procedure_waiting, p->member, p->kind, in->procedure_wait)->grace_ms = GRACE_OPERATION_MS;
    judge_restore(j, in);
    judge_upgrade(j, in);
    judge_left_hosts(j, in);
    if (last->state == PROCEDURE_FAILED && wall_us < procedure_changed_us(last, wall_us) + failure_shown_us)
        FINDING_ADD(j, procedure_failed, last->member, last->kind);
    if (replaced != NULL && wall_us < procedure_changed_us(replaced, wall_us) + failure_shown_us)
        FINDING_ADD(j, session_switchover, replaced->member, replaced->member);
}

/* PostgreSQL repeats a failed archive_command after a minute. */
static bool is_open_or_just_over(const struct state_procedure *p, uint64_t wall_us)
{
    constexpr uint64_t retry_us = 120000000;

    return p != NULL && (p->state <= PROCEDURE_PARKED || wall_us < procedure_changed_us(p, wall_us) + retry_us);
}

/* A host that reboots may hold the backups. */
static void excuse_the_archive(struct judgement *j, const struct judge_input *in)
{
    const struct state_procedure *window = window_newest(&in->state->procedures);
    uint64_t wall_us = in->forecast->view.wall_us;
    json_auto_t *data = is_open_or_just_over(window, wall_us) ? json_from_text(window->data) : NULL;

    if (in->forecast->reboot == NULL && json_array_size(window_data_of(data).rebooted) == 0 &&
        !is_open_or_just_over(procedure_newest(&in->state->procedures, PROCEDURE_REBOOT, false), wall_us))
        return;
    for (struct finding *f = j->list; f < j->list + j->nr; f++) {
        if (same_text(f->code, "archiving_fails") || judge_is_about_backups(f->code))
            f->grace_ms = GRACE_REBOOT_MS;
    }
}

/* While a host reboots, the findings about it that may be an ordinary transition get a longer grace. */
void judge_reboot(struct judgement *j, const struct judge_input *in)
{
    const struct state_procedure *p = in->forecast->reboot;

    excuse_the_archive(j, in);
    if (p == NULL || p->member[0] == '\0')
        return;
    FINDING_ADD(j, reboot_unfinished, p->member, p->member)->grace_ms = GRACE_REBOOT_MS;
    if (procedure_at(p) == REBOOT_PREPARE)
        return;
    for (struct finding *f = j->list; f < j->list + j->nr; f++) {
        if (f->grace_ms != 0 && (strcmp(f->member, p->member) == 0 || strcmp(f->code, "no_successor") == 0))
            f->grace_ms = GRACE_REBOOT_MS;
    }
}

/* A removed host still knows the cluster's secrets, so this asks for a rotation. A member that only got a new Raft
 * directory does not count, because it is the same host as before. */
void judge_removed_secrets(struct judgement *j, const struct judge_input *in)
{
    const struct state_removed *last = in->state->removed + in->state->removed_nr;
    char words[NAME_LEN];

    if (rotation_unfinished(&in->state->procedures, words))
        FINDING_ADD(j, rotation_unfinished, NULL, words);
    while (last > in->state->removed && last[-1].replaced)
        last--;
    if (last > in->state->removed && !rotation_covers(&in->state->procedures, last[-1].index))
        FINDING_ADD(j, secrets_not_rotated, NULL, last[-1].name);
}
