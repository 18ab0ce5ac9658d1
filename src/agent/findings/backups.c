/* Rules about backups, their proof and the repository. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_config.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/status.h"

#include <stdio.h>
#include <string.h>

enum { SLACK_S = 60, FAILURES_TOLERATED = 1 };

static bool archives(const struct judge_input *in)
{
    EACH_MEMBER(in, m)
    {
        if (judge_has_postgres(m) && m->shown.status->last_archived.name[0] != '\0')
            return true;
    }
    return false;
}

/* One missed run is tolerated, and so is the time that a run takes. */
static bool overdue(const struct judge_input *in, uint64_t last_s, int64_t every_s)
{
    return every_s != 0 && in->forecast->view.wall_us / 1000000 > last_s + 2 * (uint64_t)every_s + SLACK_S;
}

static void report_lack_of_room(struct judgement *j, const struct state_procedure *proof, uint64_t proven_s)
{
    json_auto_t *data = json_from_text(proof->data);
    char date[32], room[REASON_LEN], text[2 * REASON_LEN];

    snprintf(text, sizeof(text), "%s: %s", judge_date((int64_t)proven_s, date),
             backup_room_text(proof_data_of(data).needed, room));
    FINDING_ADD(j, backup_unproven, NULL, text);
}

static void judge_ages(struct judgement *j, const struct judge_input *in, const struct backup_settings *s,
                       const json_t *report)
{
    const struct state_procedure *proof = backup_proof(&in->state->procedures, s, report, true);
    const struct state_procedure *failed = backup_failed_proof(&in->state->procedures, s, report);
    const struct state_procedure *cramped = backup_proof_without_room(&in->state->procedures, s, report);
    struct repository_report seen = repository_report_of(report);
    uint64_t ended_s = seen.ended, full_s = seen.full_ended;
    uint64_t wall_us = in->forecast->view.wall_us, proven_s = procedure_changed_us(proof, wall_us) / 1000000;
    uint64_t latest_s = ended_s > full_s ? ended_s : full_s;
    uint64_t resumed_s = clock_in_future(seen.resumed, wall_us) ? 0 : seen.resumed; /* a full backup waits after it */
    char date[32], today[32];

    if (seen.count == 0) {
        FINDING_ADD(j, backup_missing, NULL, s->repository)->grace_ms = GRACE_OPERATION_MS;
        return;
    }
    proven_s = proven_s != 0 ? proven_s : seen.oldest;
    if (clock_in_future(latest_s, wall_us)) {
        FINDING_ADD(j, backup_in_future, NULL, judge_date((int64_t)latest_s, date), in->forecast->view.name, s->stanza,
                    judge_date((int64_t)(wall_us / 1000000), today));
    } else if (overdue(in, ended_s, s->incremental_every_s)) {
        FINDING_ADD(j, backup_overdue, NULL, "backup", judge_date((int64_t)ended_s, date));
    } else if (overdue(in, full_s > resumed_s ? full_s : resumed_s, s->full_every_s)) {
        FINDING_ADD(j, backup_overdue, NULL, "full backup", judge_date((int64_t)full_s, date));
    } else {
        judgement_pass(j, NULL, "the last backup ended at %s", judge_date((int64_t)ended_s, date));
    }
    if (seen.page_errors)
        FINDING_ADD(j, backup_page_errors, NULL, judge_date((int64_t)ended_s, date));
    if (failed != NULL)
        FINDING_ADD(j, backup_proof_failed, NULL, judge_date((int64_t)(failed->changed_us / 1000000), date));
    else if (cramped != NULL)
        report_lack_of_room(j, cramped, proven_s);
    else if (overdue(in, proven_s, s->verify_every_s))
        FINDING_ADD(j, backup_unproven, NULL, judge_date((int64_t)proven_s, date));
}

/* False if this node's clock cannot tell the age of a backup. */
static bool judge_clocks(struct judgement *j, const struct judge_input *in)
{
    bool trusted = true;

    EACH_MEMBER(in, m)
    {
        enum clock_doubt doubt = judge_present(m) ? m->shown.status->clock : CLOCK_TRUSTED;
        const char *name = m->shown.name;

        if (doubt == CLOCK_LEAPT) {
            FINDING_ADD(j, clock_doubted, name, name, "has jumped in the last hour")->level = FINDING_RISK;
        } else if (doubt != CLOCK_TRUSTED) {
            FINDING_ADD(j, clock_doubted, name, name, "differs from most others by over an hour")->grace_ms =
                GRACE_MOMENT_MS;
        }
        trusted = trusted && !(m->shown.self && doubt != CLOCK_TRUSTED);
    }
    return trusted;
}

/* A change of primary can leave a gap, which the former primary or the next backup closes without the operator. */
static void judge_window(struct judgement *j, const struct judge_input *in, struct repository_report seen,
                         uint32_t timeline)
{
    const struct state_procedure *backup = procedure_newest(&in->state->procedures, PROCEDURE_BACKUP, false);
    struct window_gap gap = window_gap_of(json_array_get(seen.gaps, json_array_size(seen.gaps) - 1));
    struct window_gap lost = window_gap_of(seen.lost);
    bool changed = seen.timeline != timeline;
    bool closing = backup != NULL && backup->id > seen.version;
    char from[32], to[32];
    struct finding *f;

    j->backups_unchecked = !window_is_checked(seen);
    if (seen.lost != NULL) {
        FINDING_ADD(j, backup_window_shrunk, NULL, judge_date((int64_t)lost.from, from),
                    judge_date((int64_t)lost.to, to));
    }
    if (gap.to != 0)
        FINDING_ADD(j, backup_window_gap, NULL, judge_date((int64_t)gap.from, from), judge_date((int64_t)gap.to, to));
    if (seen.unprotected[0] == '\0' || seen.count == 0)
        return;
    f = FINDING_ADD(j, backup_unrestorable, NULL, seen.unprotected);
    f->grace_ms = changed ? GRACE_OPERATION_MS : 3 * GRACE_MOMENT_MS;
    f->level = changed && closing ? FINDING_RISK : f->level;
}

static void judge_repository(struct judgement *j, const struct judge_input *in, const struct backup_settings *s,
                             bool follows)
{
    json_auto_t *newest = NULL, *measured = NULL;
    unsigned failures = backup_failures(&in->state->procedures);
    struct repository_report disk;

    if (failures > FAILURES_TOLERATED && !follows)
        FINDING_ADD(j, backup_failing, NULL, failures);
    EACH_MEMBER(in, m)
    {
        json_t *report = judge_present(m) ? json_from_text(m->shown.status->repository) : NULL;
        struct repository_report seen = repository_report_of(report);

        if (seen.error[0] != '\0')
            FINDING_ADD(j, repository_unusable, m->shown.name, m->shown.name, seen.error)->grace_ms = GRACE_MOMENT_MS;
        if (judge_present(m) && m->shown.status->archive.given_up[0] != '\0')
            FINDING_ADD(j, wal_given_up, m->shown.name, m->shown.name, m->shown.status->archive.given_up);
        if (seen.outdated[0] != '\0')
            FINDING_ADD(j, pgbackrest_outdated, m->shown.name, m->shown.name, seen.outdated);
        if (seen.can_hang[0] != '\0')
            FINDING_ADD(j, pgbackrest_can_hang, m->shown.name, m->shown.name, seen.can_hang);
        if (seen.refusal[0] != '\0')
            FINDING_ADD(j, bucket_refuses, m->shown.name, m->shown.name, seen.refusal);
        if (judge_present(m) && m->shown.leader && !follows)
            judge_window(j, in, seen, m->shown.status->timeline);
        backup_keep_newer(&measured, seen.size != 0 ? json_incref(report) : NULL);
        backup_keep_newer(&newest, report);
    }
    if (s->type == REPOSITORY_DIRECTORY && s->repository_id[0] == '\0' && !follows)
        FINDING_ADD(j, repository_unmarked, NULL, s->repository);
    disk = repository_report_of(measured);
    if (disk.size != 0 && (disk.free < volume_low_bytes(disk.size) || disk.free < disk.full_bytes))
        FINDING_ADD(j, repository_low, NULL, s->repository, disk.free >> 20, disk.size >> 20, disk.full_bytes >> 20);
    if (!follows && judge_clocks(j, in) && newest != NULL)
        judge_ages(j, in, s, newest);
}

/* A cluster that archives WAL presumably has a backup tool of its own, so it is not told that it lacks backups. */
void judge_backups(struct judgement *j, const struct judge_input *in)
{
    const struct state_procedure *running = state_running_procedure(&in->state->procedures);
    json_auto_t *config = state_config_in_use(in->state);
    bool follows = json_object_size(json_object_get(config, "standby_cluster")) > 0;
    struct backup_settings settings;

    if (running != NULL && strcmp(running->kind, PROCEDURE_BACKUP_SETUP) == 0) {
        j->backups_unchecked = true;
        judgement_pass(j, NULL, "backups are being set up");
    } else if (backup_configured(config, &settings)) {
        judge_repository(j, in, &settings, follows);
    } else if (config != NULL && !follows && !archives(in)) {
        FINDING_ADD(j, no_backups, NULL);
    }
}
