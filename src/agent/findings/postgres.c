/* Rules about a member's PostgreSQL: its state, replication, archive and timelines. */

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/agent/policy/wal_speed.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/traits.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/raft/state_config.h"
#include "pgquorum/raft/state_transition.h"
#include "rules.h"

#include <assert.h>
#include <string.h>

enum {
    LAG_BYTES = 256 << 20,
    LAG_MS = 10000, /* that a standby needs to catch up, however few bytes it lacks */
    LAG_GRACE_MS = 120000,
    ARCHIVE_BEHIND_S = 60,
};

/* Returns how long PostgreSQL may be down as an ordinary transition. A stopped member gets a moment even if it reports
 * no work, since it may be between two steps of an operation. */
static uint32_t down_grace_ms(const struct judge_input *in, const struct forecast_member *m)
{
    if (judge_in_transition(m))
        return GRACE_OPERATION_MS;
    if (m->shown.status->state != PG_STOPPED)
        return 0;
    return judge_leader_changing(in) ? GRACE_OPERATION_MS : GRACE_MOMENT_MS;
}

static void judge_replication(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    uint64_t leader_lsn = s->lag_reference_lsn != 0 ? s->lag_reference_lsn : in->forecast->leader_lsn;
    uint64_t lag = s->replayed_lsn != 0 ? candidate_lag(leader_lsn, s->replayed_lsn, m->candidate.fork_lsn) : 0;
    uint64_t behind_ms = wal_catch_up_ms(&m->candidate, m->lag_s != 0 ? leader_lsn : 0);

    assert(s->state == PG_RUNNING);
    if (!s->streaming && !s->in_archive_recovery)
        FINDING_ADD(j, not_streaming, m->shown.name, m->shown.name)->grace_ms = GRACE_MOMENT_MS;
    else if (!s->streaming && !m->candidate.nostream) /* the standby may be catching up */
        FINDING_ADD(j, archive_only, m->shown.name, m->shown.name)->grace_ms = GRACE_OPERATION_MS;
    if (lag > LAG_BYTES || behind_ms > LAG_MS) {
        struct finding *f = FINDING_ADD(j, replication_lag, m->shown.name, m->shown.name, lag >> 20);

        f->grace_ms = LAG_GRACE_MS;
        if (behind_ms > LAG_MS)
            text_append(f->what, sizeof(f->what), ", which takes about %u s", (unsigned)(behind_ms / 1000));
    }
}

static bool has_foreign_data(const struct member_status *s)
{
    return same_text(s->reason_code, reason_name(REASON_system_id_mismatch)) ||
           same_text(s->reason_code, reason_name(REASON_paused_system_id_mismatch));
}

static bool is_full(const struct member_status *s)
{
    return (s->obstacles & OBSTACLE_BIT(OBSTACLE_DISK_FULL)) != 0;
}

static void add_disk_full(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct forecast *f = in->forecast;
    const char *name = m->shown.name;
    struct finding *full = FINDING_ADD(j, disk_full, name, name);
    bool leader_has_room = in->leader_ready && ANY_OF(f->members, f->members_nr, e,
                                                      e->shown.leader && judge_present(e) && !is_full(e->shown.status));

    if (m->shown.status->reserve.held > 0) {
        text_append(full->advice, sizeof(full->advice), ". If all disks are full: pgquorum reserve release");
    } else if (leader_has_room) {
        text_append(full->advice, sizeof(full->advice),
                    ". If you have dropped data on the primary, and this standby stays full: pgquorum reinit %s", name);
    }
}

void judge_postgres(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    const char *name = m->shown.name;
    /* Another finding names the cause. */
    bool awaits_cluster = m->shown.self && !judge_informed(in) && strcmp(s->reason_code, "waiting_for_cluster") == 0;

    if (s->state == PG_CREATING_REPLICA && same_text(s->reason_code, reason_name(REASON_clone_failed)))
        FINDING_ADD(j, postgres_down, name, name, api_state_text(m->shown.state), s->reason)->level = FINDING_RISK;
    else if (s->state == PG_CREATING_REPLICA)
        FINDING_ADD(j, member_cloning, name, name);
    else if (s->state != PG_RUNNING && !s->still_open && !awaits_cluster &&
             !transition_sets_aside(&in->forecast->view.transition, name))
        FINDING_ADD(j, postgres_down, name, name, api_state_text(m->shown.state), s->reason)->grace_ms =
            down_grace_ms(in, m);
    else if (s->state == PG_RUNNING && judge_informed(in) && in->leader_ready && !m->shown.leader &&
             s->role == ROLE_REPLICA && (s->obstacles & OBSTACLE_BIT(OBSTACLE_STALE_POSITION)) == 0)
        judge_replication(j, in, m);
    if (s->state != PG_RUNNING && strcmp(s->reason_code, reason_name(REASON_data_unusable)) == 0)
        FINDING_ADD(j, data_unusable, name, name, name);
    if (has_foreign_data(s))
        FINDING_ADD(j, data_foreign, name, name, s->system_id, in->state->cluster.system_id, name);
    if (is_full(s))
        add_disk_full(j, in, m);
    if (s->query_error[0] != 0) {
        FINDING_ADD(j, query_failing, name, name, s->query_error)->grace_ms =
            judge_in_transition(m) ? GRACE_OPERATION_MS : 0;
    }
}

void judge_archive(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct archive_status *a = &m->shown.status->archive;
    const char *name = m->shown.name;
    bool behind = a->error[0] != 0 || a->age_s > ARCHIVE_BEHIND_S;

    (void)in;
    if (a->error[0] != 0)
        FINDING_ADD(j, archiving_fails, name, name, a->error);
    if (a->pending_files > 0 && behind)
        FINDING_ADD(j, archive_behind, name, name, a->pending_files, a->pending_bytes >> 20);
    if (a->kept_files > 0) { /* as for a moment after each switchover */
        FINDING_ADD(j, unarchived_wal_kept, name, name, a->kept_files, a->kept_bytes >> 20, a->kept_dir)->grace_ms =
            behind ? 0 : GRACE_OPERATION_MS;
    }
}

void judge_summaries(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    enum pg_summaries summaries = v->pg != NULL ? v->pg->summaries : SUMMARIES_NORMAL;

    if (summaries == SUMMARIES_FAILING)
        FINDING_ADD(j, summarizer_failing, v->name, v->name);
    else if (summaries == SUMMARIES_OFF)
        FINDING_ADD(j, summarization_off, v->name, v->name);
    else if (summaries == SUMMARIES_RESUMED)
        FINDING_ADD(j, full_backup_needed, v->name, v->name);
}

void judge_durability(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    json_auto_t *report = s->subscriptions != NULL ? json_loads(s->subscriptions, 0, NULL) : NULL;
    const json_t *list = json_object_get(report, "list");
    int unlisted = (int)json_integer_value(json_object_get(report, "count")) - (int)json_array_size(list);

    (void)in;
    EACH_ITEM(list, row) {
        const char *name = member_text(row, "name"), *database = member_text(row, "database");
        const char *setting = member_text(row, "synchronous_commit");

        finding_about(FINDING_ADD(j, subscription_unsafe, m->shown.name, name, setting, database, name), "%s.%s",
                      database, name);
    }
    if (unlisted > 0)
        FINDING_ADD(j, more_subscriptions_unsafe, m->shown.name, unlisted);
    if (s->local_commits[0] != 0)
        FINDING_ADD(j, local_commits, m->shown.name, s->local_commits);
}

void judge_commit_module(struct judgement *j, const struct judge_input *in)
{
    const struct dynconf *d = in->forecast->view.dynconf;

    if (d->provisional || d->sync_mode == SYNC_OFF || d->standby_cluster != NULL)
        return;
    EACH_MEMBER(in, m)
    {
        const struct member_status *s = m->shown.status;

        if (s == NULL || !m->candidate.fresh || s->state != PG_RUNNING || s->server_version == 0 || s->holds_all)
            continue;
        if (!d->hold_commit_cancel) {
            FINDING_ADD(j, cancel_not_held, NULL);
            return;
        }
        if (s->query_error[0] == '\0')
            FINDING_ADD(j, commit_module_missing, m->shown.name, m->shown.name);
    }
}

/* The releases of 8 May 2025 closed a race with the checkpointer, which tells new sessions that commits must wait.
 * Returns the one to upgrade to, or 0. PostgreSQL 12 was out of support by then. */
static int version_that_waits(int version)
{
    static const int fixed[] = {130021, 140018, 150013, 160009, 170005};

    for (size_t i = 0; i < sizeof(fixed) / sizeof(fixed[0]); i++) {
        if (version / 10000 <= fixed[i] / 10000)
            return version != 0 && version < fixed[i] ? fixed[i] : 0;
    }
    return 0;
}

void judge_synchronous_wait(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    const char *name = m->shown.name;
    int version = s->server_version, fixed = version_that_waits(version);
    char running[TRAIT_LEN], needed[TRAIT_LEN];

    if (s->own_sync_names) /* when the mode is turned off, the agent's own value stays for a moment */
        FINDING_ADD(j, own_synchronous_names, name, name)->grace_ms = GRACE_MOMENT_MS;
    if (fixed != 0 && (s->own_sync_names || in->forecast->view.dynconf->sync_mode != SYNC_OFF))
        FINDING_ADD(j, old_minor_version, name, name, trait_version(version, running), trait_version(fixed, needed));
}

void judge_disabled_subscriptions(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    json_auto_t *list = v->pg != NULL ? json_from_text(v->pg->disabled_subscriptions) : NULL;

    EACH_ITEM(list, row) {
        const char *name = member_text(row, "name"), *database = member_text(row, "database");

        finding_about(FINDING_ADD(j, subscription_disabled, v->name, name, database, name), "%s.%s", database, name);
    }
}

static void judge_skipped_timelines(struct judgement *j, const struct timeline_facts *facts, enum finding_level level)
{
    const char *more = facts->skipped_nr > 1 ? " and older ones" : "";
    uint32_t timeline = facts->timeline;

    if (facts->skipped_nr > 0)
        FINDING_ADD(j, timeline_skipped, NULL, timeline, facts->skipped[0], more, timeline)->level = level;
}

static void judge_history_files(struct judgement *j, const char *name, const struct timeline_facts *facts)
{
    if (facts->unarchived_nr > 0) {
        FINDING_ADD(j, history_not_archived, name, name, facts->unarchived_newest,
                    facts->unarchived_nr > 1 ? " and older history files" : "", facts->timeline);
    }
    if (facts->foreign != 0)
        FINDING_ADD(j, timeline_foreign, name, name, facts->foreign, facts->timeline);
    if (facts->unfiltered)
        FINDING_ADD(j, restore_command_unfiltered, name, name);
}

void judge_timeline_facts(struct judgement *j, const char *name, const struct timeline_facts *facts)
{
    judge_skipped_timelines(j, facts, FINDING_RISK);
    judge_history_files(j, name, facts);
}

/* A skipped ID stays in the history for good, and one power cut in a promotion makes one. It does not affect the
 * backups that we manage, whose archive gets a history file for it; history_not_archived reports if that fails. */
static enum finding_level level_of_skipped(const struct judge_input *in)
{
    json_auto_t *config = state_config_in_use(in->state);
    struct backup_settings settings;

    return backup_configured(config, &settings) ? FINDING_NOTE : FINDING_RISK;
}

/* All members share the skipped timeline IDs, so only the leader reports them. */
void judge_own_postgres(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;

    if (v->rejoin.wal_gone_lsn != 0)
        FINDING_ADD(j, wal_gone, v->name, v->name, v->name)->grace_ms = GRACE_MOMENT_MS;
    if (v->pg->failure_code == CODE_REPLAY_FAILED)
        FINDING_ADD(j, replay_fails, v->name, v->name, v->pg->failure, v->name)->grace_ms = GRACE_MOMENT_MS;
    if (v->pg->purge_deletes_data)
        FINDING_ADD(j, purge_deletes_data, v->name, v->name);
    if (v->lock.ours && v->pg->timelines.skipped_nr > 0)
        judge_skipped_timelines(j, &v->pg->timelines, level_of_skipped(in));
    if (v->lock.ours || v->pg->receiver_streaming)
        judge_history_files(j, v->name, &v->pg->timelines);
}
