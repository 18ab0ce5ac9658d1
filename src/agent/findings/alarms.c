#include "pgquorum/agent/findings/alarms.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"
#include "rules.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

/* How long a finding lasts before it raises an alarm. docs/reference/notifications.md has the same rules. */
enum {
    WRONG_MS = ALARM_WRONG_S * 1000,
    PLANNED_MS = 300000,
    RISK_MS = 600000,
    UNFINISHED_MS = 86400000,
    TRANSIENT_MS = 10000, /* a finding that may be an ordinary transition is logged only after so long */
    STEP_MAX_MS = 5000,   /* the most that one step counts, since a stalled node has observed nothing */
};

/* Risks that the owner has chosen, or that another finding implies. They raise no alarm. */
static const char *const accepted[] = {"asynchronous",
                                       "local_commits",
                                       "own_synchronous_names",
                                       "slow_failover",
                                       "slot_wal_unlimited",
                                       "too_few_voters",
                                       "even_voters",
                                       "no_standby",
                                       "watchdog_nowayout",
                                       "no_spare_voter",
                                       "catching_up",
                                       "pgbouncer_rule_inexact",
                                       "commits_on_one_disk",
                                       "delay_leaves_one_disk",
                                       "reboot_left", /* the window's own notification has told of it */
                                       NULL};
/* Risks that are as urgent as a failover. */
static const char *const urgent[] = {"session_switchover", "damage_healed", NULL};
/* Risks that are a part of planned work, until somebody forgets to finish it. */
static const char *const unfinished[] = {"paused",
                                         "pending_restart",
                                         "agent_restart_needed",
                                         "versions_differ",
                                         "restore_unfinished",
                                         "upgrade_unfinished",
                                         "rollback_unfinished",
                                         "rotation_unfinished",
                                         "secrets_not_rotated",
                                         "pgbouncer_paused_by_operator",
                                         "pgbouncer_database_held",
                                         "update_pending",
                                         "library_replaced",
                                         "agent_library_replaced",
                                         "members_differ",
                                         "reboot_outside_window",
                                         NULL};
/* What a pause or a procedure may cause for a while. */
static const char *const interruptions[] = {
    "no_primary", "no_successor", "postgres_down", "archive_only", "streaming_fails", "query_failing", NULL};
/* The stages of a member's outage. In the first two, most rules cannot judge it. */
static const char *const out_of_contact[] = {"member_unreachable", "member_refused", "member_too_old", NULL};
static const char *const not_running[] = {"postgres_down", "member_cloning", NULL};
static const char *const not_following[] = {"not_streaming", "archive_only", "streaming_fails",
                                            "wal_gone",      "replay_fails", NULL};
/* The only alarms that end while there is no primary. */
static const char *const of_raft_alone[] = {"no_majority", "paused", NULL};

/* Whether the member's agent was stopped on purpose, as for a reboot. An empty name stands for any member. */
static bool stopped(const struct judge_input *in, const char *name)
{
    EACH_MEMBER(in, m)
    {
        if (m->shown.status != NULL && (m->shown.status->obstacles & OBSTACLE_BIT(OBSTACLE_STOPPING)) != 0 &&
            (name[0] == 0 || strcmp(name, m->shown.name) == 0))
            return true;
    }
    return false;
}

/* Whether planned work explains the finding: a stopped agent, a pause or a procedure. */
static bool planned(const struct judge_input *in, const struct finding *f)
{
    if (text_listed((const char *[]){"member_unreachable", "postgres_down", "no_successor", NULL}, f->code) &&
        stopped(in, f->member))
        return true;
    return (judge_procedure_interrupts(in) || in->forecast->view.dynconf->pause) && text_listed(interruptions, f->code);
}

static bool alarm_is_over(const struct alarm *a, enum finding_level level)
{
    assert(level <= FINDING_WRONG);
    return a->below_ms[level] >= ALARM_FORGOTTEN_MS;
}

static enum finding_level level_due(const struct alarm *a)
{
    if (a->unexplained_ms >= WRONG_MS || a->wrong_ms >= PLANNED_MS)
        return FINDING_WRONG;
    if (text_listed(urgent, a->code) && !alarm_is_over(a, FINDING_RISK))
        return FINDING_RISK;
    if (a->after_s != 0 && a->risk_ms >= a->after_s * UINT64_C(1000))
        return FINDING_RISK;
    if (text_listed(accepted, a->code))
        return FINDING_NOTE;
    return a->risk_ms >= (text_listed(unfinished, a->code) ? UNFINISHED_MS : RISK_MS) ? FINDING_RISK : FINDING_NOTE;
}

static void add_time(struct alarm *a, const struct judge_input *in, const struct finding *f, uint64_t step_ms)
{
    a->seen_ms += step_ms;
    a->risk_ms += f->level >= FINDING_RISK ? step_ms : 0;
    a->wrong_ms += f->level == FINDING_WRONG ? step_ms : 0;
    a->unexplained_ms += f->level == FINDING_WRONG && !planned(in, f) ? step_ms : 0;
}

static bool raised_soon(const struct alarm *a, const struct judge_input *in, const struct finding *f)
{
    struct alarm later = *a;

    add_time(&later, in, f, ALARM_SOON_MS);
    return level_due(&later) > a->level;
}

static void note_seen(struct alarm *a, const struct judge_input *in, const struct finding *f, uint64_t step_ms)
{
    bool transient = f->grace_ms != 0 || !judge_informed(in);

    a->absent_ms = 0;
    a->after_s = f->alarm_after_s;
    add_time(a, in, f, step_ms);
    if (!a->begun && (f->level == FINDING_WRONG || !transient || a->seen_ms >= TRANSIENT_MS)) {
        a->begun = true;
        a->change = ALARM_BEGAN;
    } else if (level_due(a) > a->level) {
        a->level = level_due(a);
        a->change = ALARM_RAISED;
    }
}

static void note_absent(struct alarm *a, uint64_t step_ms)
{
    a->absent_ms += step_ms;
    if (a->begun && a->absent_ms >= GRACE_MOMENT_MS) {
        a->begun = false;
        a->change = ALARM_ENDED;
    }
}

bool alarms_are_over(const struct alarms *all, const char *code, const char *member, const char *subject,
                     enum finding_level level)
{
    return !ANY_OF(all->list, all->nr, a,
                   same_text(a->code, code) && same_text(a->member, member) && subjects_overlap(a->subject, subject) &&
                       !alarm_is_over(a, level));
}

/* Ends the alarm of a finding that stays at a lower level, so that its next rise is a new alarm. `f` is NULL if the
 * finding is absent. A grace ends nothing: it begins again when this node restarts. */
static void note_level(struct alarm *a, const struct finding *f, uint64_t step_ms)
{
    for (enum finding_level level = FINDING_RISK; level <= FINDING_WRONG; level++) {
        bool reached = f != NULL && f->level + f->in_grace >= level;

        a->below_ms[level] = reached ? 0 : a->below_ms[level] + step_ms;
    }
    if (alarm_is_over(a, FINDING_WRONG)) {
        a->wrong_ms = 0;
        a->unexplained_ms = 0;
    }
    if (alarm_is_over(a, FINDING_RISK))
        a->risk_ms = 0;
    if (alarm_is_over(a, a->level))
        a->level = level_due(a);
}

/* `member` NULL: about any. */
static const struct finding *find_listed(const struct judgement *j, const char *const *codes, const char *member)
{
    return FIRST_OF(j->list, j->nr, f, (member == NULL || same_text(f->member, member)) && text_listed(codes, f->code));
}

const struct finding *alarms_contact_lost(const struct judgement *j, const char *member)
{
    return find_listed(j, out_of_contact, member);
}

static bool is_stage_of_outage(const char *code)
{
    return text_listed(out_of_contact, code) || text_listed(not_running, code) || text_listed(not_following, code);
}

bool alarms_may_end(const struct judgement *j, const char *code, const char *member)
{
    if (j->without_primary && !text_listed(of_raft_alone, code))
        return false;
    if (j->backups_unchecked && judge_is_about_backups(code))
        return false;
    if (same_text(code, "no_successor")) /* a member that is being recreated does not count as a standby */
        return judgement_find(j, "no_standby", NULL) == NULL || find_listed(j, not_running, NULL) == NULL;
    if (member[0] == '\0')
        return true;
    if (alarms_contact_lost(j, member) != NULL || find_listed(j, not_running, member) != NULL)
        return false;
    return !is_stage_of_outage(code) || find_listed(j, not_following, member) == NULL;
}

const struct alarm *alarms_find(const struct alarms *all, const struct finding *f)
{
    return FIRST_OF(all->list, all->nr, a,
                    same_text(a->code, f->code) && same_text(a->member, f->member) &&
                        same_text(a->subject, f->subject));
}

static void add_new(struct alarms *all, const struct finding *f)
{
    struct alarm *list;

    assert(f != NULL);
    if (alarms_find(all, f) != NULL)
        return;
    list = realloc(all->list, (all->nr + 1) * sizeof(*list));
    if (list == NULL)
        return;
    all->list = list;
    list[all->nr] = (struct alarm){0};
    memcpy(list[all->nr].code, f->code, NAME_LEN);
    memcpy(list[all->nr].member, f->member, NAME_LEN);
    memcpy(list[all->nr].subject, f->subject, FINDING_SUBJECT_LEN);
    all->nr++;
}

/* A finding does not end because this node has lost contact, or because another finding takes its place. */
void alarms_advance(struct alarms *all, const struct judge_input *in, const struct judgement *j)
{
    uint64_t now_ms = in->forecast->view.now_ms, step_ms = all->now_ms != 0 ? now_ms - all->now_ms : 0;
    unsigned kept = 0;

    step_ms = step_ms < STEP_MAX_MS ? step_ms : STEP_MAX_MS;
    all->now_ms = now_ms;
    all->informed = judge_informed(in);
    all->informed_ms = all->informed ? all->informed_ms + step_ms : 0;
    all->begins_soon = false;
    all->ends_soon = false;
    for (unsigned i = 0; i < j->nr; i++)
        add_new(all, &j->list[i]);
    for (unsigned i = 0; i < all->nr; i++) {
        struct alarm *a = &all->list[i];
        const struct finding *f = judgement_find_about(j, a->code, a->member, a->subject);
        bool known = all->informed && alarms_may_end(j, a->code, a->member);

        a->change = ALARM_SAME;
        note_level(a, f, known ? step_ms : 0);
        if (f != NULL) {
            note_seen(a, in, f, step_ms);
            all->begins_soon |= raised_soon(a, in, f);
        } else if (known) {
            note_absent(a, step_ms);
        }
        all->ends_soon |= known && a->below_ms[a->level] > 0;
        if (a->absent_ms < ALARM_FORGOTTEN_MS)
            all->list[kept++] = *a;
    }
    all->nr = kept;
}
