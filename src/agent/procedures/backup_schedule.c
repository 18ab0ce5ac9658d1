/* Decides which procedure the cluster starts by itself, and in particular when a backup or a proof (a test restore) is
 * due. The primary's report on the repository says which backups exist, and the procedures' records say what was
 * tried. */

#include "kind.h"

#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/policy/backup_pause.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"

#include <stdio.h>

enum {
    RETRY_S = 600,
    RETRY_MAX_S = 6 * 3600,
    BACKLOG_S = 30, /* for a former primary to archive its last WAL */
    PROOF_RETRY_S = 6 * 3600,
    LINGER_MS = 5000,   /* for the command to which a procedure has given way, or which reads its last error */
    REPORT_MS = 600000, /* for the primary's report on the repository */
    WINDOW_REST_S = 6 * DAY_S
};

/* Whether a new interval has begun since `last_s`. */
static bool interval_begun(const struct backup_settings *s, int64_t every_s, uint64_t last_s, uint64_t now_s)
{
    return every_s != 0 && backup_interval_end(s, every_s, now_s) > backup_interval_end(s, every_s, last_s);
}

static uint64_t at_most(int64_t pause_s, int64_t every_s)
{
    return (uint64_t)(every_s < pause_s ? every_s : pause_s);
}

/* Whether the last attempt was canceled or has failed, and it is too early for the next. */
static bool resting(const struct procedure_view *v, const char *kind, int64_t after_failure_s, int64_t every_s)
{
    const struct state_procedure *p = procedure_newest(v->procedures, kind, false);
    uint64_t rest_s;

    if (p == NULL || p->state == PROCEDURE_SUCCEEDED)
        return false;
    rest_s = at_most(p->state == PROCEDURE_FAILED ? after_failure_s : RETRY_S, every_s);
    return v->wall_us < procedure_changed_us(p, v->wall_us) + rest_s * 1000000;
}

/* Each attempt may upload the whole database, so the pause doubles with each failure. */
static bool backups_rest(const struct procedure_view *v, int64_t every_s)
{
    int64_t pause_s = RETRY_S;

    for (unsigned failures = backup_failures(v->procedures); failures > 1; failures--)
        pause_s = (int64_t)at_most(2 * pause_s, RETRY_MAX_S);
    return resting(v, PROCEDURE_BACKUP, pause_s, every_s);
}

static bool full_has_failed(const struct procedure_view *v)
{
    const struct state_procedure *p = procedure_newest(v->procedures, PROCEDURE_BACKUP, false);
    json_auto_t *arguments = p != NULL && p->state == PROCEDURE_FAILED ? json_from_text(p->arguments) : NULL;

    return same_text(backup_arguments_of(arguments).type, "full");
}

/* Whether this failed proof has found a fault since the last full backup. One that names no member says nothing
 * about the backup. */
static bool disproven(const struct state_procedure *p, uint64_t full_s)
{
    return p != NULL && p->member[0] != '\0' && p->changed_us / 1000000 > full_s;
}

/* Whether a gap in the archive calls for a backup. A gap may return after each backup, so it does not if the last
 * backup was already taken for a gap on this timeline. */
static bool gap_needs_backup(const struct procedure_view *v, uint32_t timeline)
{
    const struct state_procedure *p = procedure_newest(v->procedures, PROCEDURE_BACKUP, true);
    json_auto_t *arguments = p != NULL ? json_from_text(p->arguments) : NULL;

    return backup_arguments_of(arguments).gap_on != timeline;
}

/* Only a full backup can follow an incremental one from the future, which would otherwise suspend the schedule. */
static bool full_due(const struct backup_settings *s, const struct repository_report *seen, uint64_t wall_us)
{
    bool scheduled = s->full_every_s != 0 || s->incremental_every_s != 0;

    if (clock_in_future(seen->ended, wall_us))
        return scheduled && !clock_in_future(seen->full_ended, wall_us) && !clock_unset(wall_us);
    return interval_begun(s, s->full_every_s, seen->full_ended, wall_us / 1000000) &&
           !backup_full_postponed(s, seen, wall_us / 1000000);
}

/* Whether WAL that a member has given up calls for a backup now, whatever the schedule says. No backup can end before
 * the primary archives again. */
static bool given_up_needs_backup(const struct procedure_view *v, const struct member_status *primary)
{
    return primary->archive.error[0] == '\0' && !backups_rest(v, RETRY_S) &&
           ANY_OF(v->members, v->members_nr, m, m->status != NULL && m->status->archive.given_up[0] != '\0');
}

/* Returns the type of backup that is due, or NULL. A new timeline or a gap makes one due before its interval: WAL that
 * a lost primary had not archived is missing, and recovery cannot pass that gap without a newer backup. A full backup
 * that fails, perhaps for lack of room, does not hold up the incremental ones. */
static const char *type_due(const struct procedure_view *v, const struct backup_settings *s, const json_t *report,
                            const struct member_status *primary, uint64_t steady_ms)
{
    struct repository_report seen = repository_report_of(report);
    uint64_t now_s = v->wall_us / 1000000, full_s = seen.full_ended;
    int64_t every_s = s->incremental_every_s != 0 ? s->incremental_every_s : s->full_every_s;
    bool new_timeline = every_s != 0 && seen.timeline != primary->timeline &&
                        (steady_ms >= at_most(RETRY_S, every_s) * 1000 ||
                         primary->timeline == v->state->transition.floor); /* after a restore, at once */
    bool gap = every_s != 0 && steady_ms >= at_most(BACKLOG_S, every_s) * 1000 && seen.unprotected[0] != '\0' &&
               gap_needs_backup(v, primary->timeline);
    bool any = new_timeline || gap || interval_begun(s, s->incremental_every_s, seen.ended, now_s) ||
               backup_pause_between(s, seen.ended, now_s);

    if (seen.unprotected[0] != '\0' && given_up_needs_backup(v, primary))
        return "incr";
    if (any && full_has_failed(v))
        return "incr";
    if (full_due(s, &seen, v->wall_us))
        return backups_rest(v, s->full_every_s) ? NULL : "full";
    if (!any || backups_rest(v, every_s))
        return NULL;
    /* An incremental backup would keep the bad pages. */
    if (seen.page_errors && (member_unfitness(primary) & UNFIT_PAGES) == 0)
        return "full";
    return disproven(backup_failed_proof(v->procedures, s, report), full_s) ? "full" : "incr";
}

/* An attempt without room has read the whole backup, so it is not repeated before the next interval either. */
static bool proof_due(const struct procedure_view *v, const struct backup_settings *s, const json_t *report)
{
    const struct state_procedure *cramped = backup_proof_without_room(v->procedures, s, report);
    const struct state_procedure *proof = cramped != NULL ? cramped : backup_proof(v->procedures, s, report, true);
    uint64_t proven_s = procedure_changed_us(proof, v->wall_us) / 1000000;

    if (repository_report_of(report).count == 0 ||
        procedure_conflict(v->state, PROCEDURE_BACKUP_VERIFY, NO_REQUEST, true) != NULL)
        return false;
    if (!interval_begun(s, s->verify_every_s, proven_s, v->wall_us / 1000000))
        return false;
    if (backup_proof(v->procedures, s, report, false) == NULL) /* an attempt on another repository delays nothing */
        return true;
    return !resting(v, PROCEDURE_BACKUP_VERIFY, PROOF_RETRY_S, s->verify_every_s);
}

static bool backup_due(const struct procedure_view *v, struct schedule_clock *clock, bool or_proof,
                       struct state_procedure *ret)
{
    const struct procedure_member *primary = procedure_primary(v);
    struct backup_settings settings;
    json_auto_t *report = NULL, *arguments = NULL;
    struct backup_arguments wanted = {.scheduled = true};
    struct repository_report seen;

    if (primary == NULL || v->request_due || !clocks_trusted(v) || !backup_configured(v->config, &settings))
        return false;
    if (clock->timeline != primary->status->timeline) {
        clock->timeline = primary->status->timeline;
        clock->since_ms = v->now_ms;
    }
    report = json_from_text(primary->status->repository);
    seen = repository_report_of(report);
    /* A report from before the last procedure lacks the backup that it made, which would be taken twice (L15). */
    if (report == NULL || seen.version != v->version || seen.error[0] != '\0')
        return false;
    wanted.type = type_due(v, &settings, report, primary->status, v->now_ms - clock->since_ms);
    if (wanted.type == NULL && !(or_proof && proof_due(v, &settings, report)))
        return false;
    if (wanted.type != NULL && seen.unprotected[0] != '\0')
        wanted.gap_on = primary->status->timeline;
    arguments = backup_arguments_json(wanted);
    *ret = (struct state_procedure){.author = "schedule", .arguments = json_dumps(arguments, JSON_COMPACT)};
    snprintf(ret->kind, sizeof(ret->kind), "%s", wanted.type != NULL ? PROCEDURE_BACKUP : PROCEDURE_BACKUP_VERIFY);
    return ret->arguments != NULL;
}

/* A weekly proof can cover every weekly window. But a canceled proof begins again from zero, so a daily window must not
 * cancel it every day. */
static bool window_is_urgent(const struct procedure_view *v)
{
    const struct state_procedure *last = procedure_newest(v->procedures, PROCEDURE_ROLLING_RESTART, false);
    struct state_procedure restart = {0};
    bool due = window_restart_due(v, &restart);

    state_procedure_close(&restart);
    return due && (last == NULL || !window_owns(last) ||
                   v->wall_us / 1000000 >= procedure_changed_us(last, v->wall_us) / 1000000 + WINDOW_REST_S);
}

/* The kind of procedure that cannot wait for days until a proof has ended; NULL none. */
static const char *due_before_proof(const struct procedure_view *v)
{
    if (scrub_is_urgent(v))
        return PROCEDURE_SCRUB;
    return window_is_urgent(v) ? PROCEDURE_ROLLING_RESTART : NULL;
}

bool procedure_suspension_due(const struct procedure_view *v, struct schedule_clock *clock, struct state_procedure *ret)
{
    const struct state_procedure *p = state_running_procedure(v->procedures);
    struct state_procedure urgent = {0};
    const char *instead;
    bool due;

    if (!procedure_may_suspend(p) || procedure_primary(v) == NULL || procedure_reserve_released(v))
        return false;
    instead = procedure_at(p) == PROOF_PROVE ? due_before_proof(v) : NULL;
    if (instead != NULL && procedure_yield(v->state, instead, ret))
        return true;
    due = session_switchover_due(v, &urgent) || backup_due(v, clock, false, &urgent);
    state_procedure_close(&urgent);
    return due && procedure_yield(v->state, PROCEDURE_BACKUP, ret);
}

/* Whether the schedule cannot tell yet if a backup is due. */
static bool report_awaited(const struct procedure_view *v)
{
    const struct procedure_member *primary = procedure_primary(v);
    json_auto_t *report = primary != NULL ? json_from_text(primary->status->repository) : NULL;

    return report != NULL && repository_report_of(report).version != v->version;
}

/* While a procedure is suspended, only backups begin. With the reserve released, its own next step deals with that. */
static bool backup_or_resumption_due(const struct procedure_view *v, struct schedule_clock *clock,
                                     const struct state_procedure *suspended, struct state_procedure *ret)
{
    if (clock->version != v->version) {
        clock->version = v->version;
        clock->changed_ms = v->now_ms;
    }
    if (!procedure_reserve_released(v) && backup_due(v, clock, false, ret))
        return true;
    return v->now_ms >= clock->changed_ms + (report_awaited(v) ? REPORT_MS : LINGER_MS) &&
           procedure_resume(v, suspended, ret);
}

bool procedure_due(const struct procedure_view *v, struct schedule_clock *clock, struct state_procedure *ret)
{
    const struct state_procedure *suspended = procedure_suspended(v->procedures);
    bool primary = procedure_primary(v) != NULL;

    if (primary && (session_switchover_due(v, ret) || upgrade_due(v, ret)))
        return true;
    if (suspended != NULL)
        return backup_or_resumption_due(v, clock, suspended, ret);
    if (procedure_reserve_released(v))
        return false;
    if (window_restart_due(v, ret) || backup_due(v, clock, true, ret))
        return true;
    return (primary || v->dynconf->standby_cluster != NULL) && scrub_due(v, ret);
}
