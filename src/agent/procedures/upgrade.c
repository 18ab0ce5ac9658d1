/* The steps of a major upgrade up to its commit (upgrade.h). Checks and a rehearsal run while clients work. Then the
 * primary stops and the members convert their data, except the keeper, which keeps the old version for a rollback. Any
 * failure here returns the cluster to the old version. */

#include "upgrade.h"

#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/json_struct.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/second_copy.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/state_transition.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

enum {
    MAJOR_MAX = 99,
    MAX_PAUSE_S = 60,     /* the default limit of the write pause is at least this */
    MAX_PAUSE_FACTOR = 4, /* and at least this multiple of the estimated pause */
    MAX_PAUSE_LIMIT_S = 86400,
    CHECKED_S = 600,      /* a later confirmation repeats the checks */
    LAG_BYTES = 16 << 20, /* a standby's largest lag before the stop; it replays that during the pause */
    PENDING_FILES = 2,    /* the most WAL files that may await archiving before the stop */
    LAG_WAIT_MS = 30000,  /* for a standby that the commit does not need */
};

const char *upgrade_refusal(const struct state *s, json_t *arguments)
{
    struct upgrade_arguments a = upgrade_arguments_of(arguments);
    const struct state_member *m = state_find_member(s, a.keeper);

    if (!json_struct_fit(upgrade_arguments_keys(), 3, arguments) || a.to < 1 || a.to > MAJOR_MAX ||
        a.max_pause > MAX_PAUSE_LIMIT_S || (a.max_pause == 0 && json_given(arguments, "max_pause") != NULL) ||
        (a.bin_dir[0] != '\0' && a.bin_dir[0] != '/') || strlen(a.bin_dir) >= URL_LEN) {
        return "expected {\"to\": MAJOR, \"keeper\": NAME or \"\", \"standby\": BOOLEAN}, and perhaps \"max_pause\": "
               "SECONDS, \"bin_dir\": ABSOLUTE_PATH, \"new_archive\" and \"check\"";
    }
    if (a.keeper[0] != '\0' && (m == NULL || m->role == MEMBER_WITNESS))
        return "only a database member can keep the old version";
    return NULL;
}

/* Why a request is refused after a rollback; NULL if it is allowed. A plain cancel is refused because the operator is
 * not asked to confirm it, so it must not discard the data of either version (S57). */
static const char *refusal_after_rollback(const struct state *s, const struct state_procedure *p,
                                          enum procedure_request request)
{
    if (request == REDO_REQUEST)
        return s->lock.phase != LOCK_FREE ? "a rollback can be canceled only while there is no leader" : NULL;
    if (request != FINISH_REQUEST)
        return "the upgrade is rolled back; see `pgquorum upgrade status`";
    if (s->lock.phase != LOCK_HELD || state_holder_deposed(s) || procedure_at(p) == UPGRADE_OPEN)
        return NO_OLD_PRIMARY;
    return NULL;
}

const char *upgrade_request_refusal(const struct state *s, const struct state_procedure *p,
                                    enum procedure_request request)
{
    bool committed = upgrade_committed(s, p);

    if (upgrade_in_phase(s, p, TRANSITION_UNDONE))
        return refusal_after_rollback(s, p, request);
    if (request == CANCEL_REQUEST)
        return committed ? "the upgrade is committed; use `pgquorum upgrade rollback` or `... finish`" : NULL;
    if (request == CONFIRM_REQUEST)
        return procedure_at(p) == UPGRADE_READY ? NULL : "the upgrade does not wait for a confirmation";
    if (request != FINISH_REQUEST && request != ROLLBACK_REQUEST)
        return "expected one of the requests confirm, cancel, finish and rollback";
    if (!committed || !transition_on_new_version(&s->transition))
        return committed ? "the upgrade is ending" : "the upgrade is not committed; it can be canceled";
    if (request == ROLLBACK_REQUEST)
        return s->transition.keeper[0] == '\0' ? "no member has kept the old version" : NULL;
    if (procedure_at(p) == UPGRADE_OPEN || procedure_at(p) == UPGRADE_PROMOTE)
        return "the primary is changing; try again when it runs";
    return NULL;
}

/* ---- what is known ---- */

static const char *keeper(const struct procedure_call *c)
{
    return c->given.upgrade.keeper;
}

/* Why this standby would not reach the primary's last checkpoint in time; NULL if it would. */
static const char *standby_obstacle(const struct procedure_member *m)
{
    if (m == NULL || !member_runs(m) || m->status->role != ROLE_REPLICA || !m->status->streaming)
        return "does not stream";
    if (m->status->replay_delayed)
        return "is delayed by recovery_min_apply_delay";
    return m->status->replay_paused ? "has paused its replay" : NULL;
}

static bool streams(const struct procedure_member *m)
{
    return standby_obstacle(m) == NULL;
}

static bool is_checked(const struct procedure_call *c, const struct procedure_member *m)
{
    return c->upgrade.checked == NULL || member_flag(c->upgrade.checked, m->name);
}

/* Whether this member could confirm the first commits of the new version. */
static bool may_confirm(const struct procedure_call *c, const struct procedure_member *m)
{
    return m->status != NULL && !m->barred && !m->status->nosync && !m->standby_site &&
           !same_text(m->name, keeper(c)) && is_checked(c, m);
}

/* Whether it could also take over. */
static bool may_be_standby(const struct procedure_call *c, const struct procedure_member *m)
{
    return m->may_lead && may_confirm(c, m);
}

static bool keeps_up(const struct procedure_member *m)
{
    return streams(m) && m->status->replayed_lsn + LAG_BYTES >= m->status->lag_reference_lsn;
}

static const struct procedure_member *find_standby(const struct procedure_call *c,
                                                   bool (*fits)(const struct procedure_member *m))
{
    return FIRST_OF(c->view->members, c->view->members_nr, m, may_be_standby(c, m) && fits(m));
}

static uint64_t max_pause_s(const struct procedure_call *c)
{
    uint64_t by_estimate = MAX_PAUSE_FACTOR * c->upgrade.pause_s;

    if (c->given.upgrade.max_pause != 0)
        return c->given.upgrade.max_pause;
    return by_estimate > MAX_PAUSE_S ? by_estimate : MAX_PAUSE_S;
}

static void say_stays_behind(struct procedure_call *c, const struct procedure_member *m, const char *why)
{
    procedure_say(c, "%-7s %s %s: it stays behind, and takes a base backup after the upgrade is finished", "risk",
                  m->name, why);
}

/* ---- the way back ---- */

/* Abandons the upgrade. `member` is where a job has failed, or "". That member runs no job to clean up, because its
 * status must go on showing the cause. */
static void give_up(struct procedure_call *c, const char *member)
{
    if (c->at == UPGRADE_CLEAN) {
        procedure_end(c, c->upgrade.canceled ? PROCEDURE_CANCELED : PROCEDURE_FAILED, c->turn.name);
        return;
    }
    if (c->at == UPGRADE_CONVERT)
        c->step->transition.action = TRANSITION_RETURN;
    procedure_go(c, UPGRADE_CLEAN, member);
}

static bool refuse(struct procedure_call *c, const char *why)
{
    procedure_say(c, "Failed: %s", why);
    give_up(c, "");
    return false;
}

static void job_failed(struct procedure_call *c, const struct procedure_member *m, const char *what)
{
    procedure_say(c, "Failed: %s on member %s: " TEXT_CONCEALED, what, m->name);
    give_up(c, m->name);
}

/* Has the running members remove the new version's directory. A member that was stopped for the conversion removes it
 * by itself. */
static void clean(struct procedure_call *c)
{
    if (procedure_primary(c->view) == NULL && c->upgrade.receivers != NULL) {
        procedure_wait(c, NULL, "it has no primary yet");
        return;
    }
    for (const struct procedure_member *m = c->view->members; m < c->view->members + c->view->members_nr; m++) {
        if (member_runs(m) && !same_text(m->name, c->turn.name))
            (void)procedure_job(c, m, "upgrade_discard", NULL);
    }
    if (c->lack == NULL)
        give_up(c, "");
}

/* ---- while clients work ---- */

/* Whether the user's own synchronous_standby_names would make commits wait for the keeper, as far as the dynamic
 * configuration shows that setting. */
static bool names_need_keeper(const struct procedure_call *c)
{
    const json_t *parameters = json_object_get(json_object_get(c->view->config, "postgresql"), "parameters");
    struct sync_rule rule;

    sync_rule_parse(member_text(parameters, "synchronous_standby_names"), &rule);
    if (ANY_OF(rule.names, rule.names_nr, name, strcasecmp(*name, keeper(c)) == 0 && rule.names_nr == rule.n))
        return true;
    return !c->given.upgrade.standby;
}

/* Handles an unmet precondition. The first step refuses at once. Later steps wait, since a standby may only be
 * reconnecting. */
static bool lacks(struct procedure_call *c, const char *why)
{
    c->failing = true;
    return c->at != FIRST_STEP ? procedure_wait(c, NULL, why) : refuse(c, why);
}

/* Checks the preconditions of the upgrade. Returns false if the procedure must wait, or has given up. */
static bool may_go_on(struct procedure_call *c)
{
    const struct procedure_member *primary = procedure_primary(c->view), *kept = procedure_find(c->view, keeper(c));
    const struct state *s = c->view->state;
    const char *conflict = procedure_conflict(s, PROCEDURE_UPGRADE, NO_REQUEST, false);

    if (conflict != NULL)
        return refuse(c, conflict);
    if (c->view->pause)
        return refuse(c, "maintenance mode is on; run `pgquorum resume` first");
    if (primary == NULL || (c->at != FIRST_STEP && s->lock.epoch != c->upgrade.epoch))
        return refuse(c, "there is no primary, or it has changed since the upgrade began");
    /* Finishing would replace the keeper's data with a copy of the damaged primary. */
    if (primary->status->damage.state != DAMAGE_NONE)
        return refuse(c, "the primary has damaged pages; run `pgquorum scrub` first");
    if (keeper(c)[0] != '\0' && !streams(kept)) {
        return lacks(c, json_string_value(procedure_own(c, json_sprintf("%s, which is to keep the old version, %s",
                                                                        keeper(c), standby_obstacle(kept)))));
    }
    if (keeper(c)[0] != '\0' && (!kept->may_lead || kept->barred || !is_checked(c, kept)))
        return lacks(c, "the member that is to keep the old version is not a streaming standby that may become the "
                        "primary");
    if (keeper(c)[0] != '\0' && primary->status->own_sync_names && names_need_keeper(c)) {
        return refuse(c, "with this synchronous_standby_names, commits would wait for the standby that keeps the old "
                         "version; change it, or name another standby with --keeper");
    }
    if (c->given.upgrade.standby) {
        return find_standby(c, streams) != NULL ||
               lacks(c, "no standby streams that may be synchronous and become the primary, apart from any that "
                        "keeps the old version");
    }
    if (commits_may_go_alone(s, c->view->dynconf, primary->name, keeper(c)) || c->given.upgrade.check)
        return true;
    if (c->view->dynconf->sync_strict)
        return refuse(c, "with synchronous_mode_strict, commits would wait for a standby until "
                         "`pgquorum upgrade finish`");
    return refuse(c, "commits would wait for a standby of the new version, and none streams that could be upgraded");
}

static void start(struct procedure_call *c)
{
    c->upgrade.epoch = c->view->state->lock.epoch;
    if (may_go_on(c))
        procedure_go(c, UPGRADE_CHECK, c->view->state->lock.holder);
}

/* Whether every member's data has the primary's format. It must, because an upgraded standby uses its own files with
 * the primary's pg_control. The standby's job compares the formats again (S67). */
static bool formats_agree(struct procedure_call *c, json_t *const results[MEMBERS_MAX])
{
    const struct procedure_view *v = c->view;
    const char *primarys = "";
    char difference[REASON_LEN];
    bool agree = true;

    for (unsigned i = 0; i < v->members_nr; i++) {
        if (v->members[i].leader)
            primarys = upgrade_result_of(results[i]).format;
    }
    for (unsigned i = 0; i < v->members_nr; i++) {
        if (!control_formats_differ(upgrade_result_of(results[i]).format, primarys, difference))
            continue;
        procedure_say(c, "%-7s %s: %s; run pg_checksums or `pgquorum reinit` there", "refused", v->members[i].name,
                      difference);
        agree = false;
    }
    return agree;
}

static bool passes(struct procedure_call *c, json_t *const results[MEMBERS_MAX])
{
    return (upgrade_say_results(c, results) && formats_agree(c, results)) ||
           refuse(c, "a check has refused the upgrade");
}

/* A witness has no clients, but as the Raft leader it must know the rebuild of indexes. */
static void note_who_cannot_shut_out(struct procedure_call *c, json_t *const results[MEMBERS_MAX])
{
    c->upgrade.cannot_shut_out = "";
    for (unsigned i = 0; i < c->view->members_nr + c->view->witnesses_nr; i++) {
        if (results[i] != NULL && !upgrade_result_of(results[i]).can_shut_out)
            c->upgrade.cannot_shut_out = c->view->members[i].name;
    }
}

/* Notes the indexes that the primary's job has found. Returns false, and gives up, if clients would reach them. */
static bool may_rebuild(struct procedure_call *c, const json_t *result)
{
    c->upgrade.stale_indexes = upgrade_result_of(result).stale_indexes;
    if (c->upgrade.stale_indexes[0] == '\0' || c->upgrade.cannot_shut_out[0] == '\0')
        return true;
    procedure_say(c,
                  "%-7s %s cannot keep clients out while indexes are rebuilt; see "
                  "docs/upgrade/major.md#what-the-check-can-find",
                  "refused", c->upgrade.cannot_shut_out);
    return refuse(c, "a check has refused the upgrade");
}

static void check(struct procedure_call *c)
{
    const struct procedure_view *v = c->view;
    json_t *results[MEMBERS_MAX] = {0};

    if (!may_go_on(c))
        return;
    if (c->turn.status->server_version == 0) {
        lacks(c, "the primary's status query fails, so its version is unknown");
        return;
    }
    for (unsigned i = 0; i < v->members_nr + v->witnesses_nr && !c->step->changed; i++) {
        const struct procedure_member *m = &v->members[i];
        struct job_report report;

        if (i < v->members_nr ? !member_runs(m) : m->status == NULL)
            continue;
        report = upgrade_job(c, m, "upgrade_check", (struct upgrade_job){0});
        results[i] = report.result;
        if (report.error != NULL)
            job_failed(c, m, "the check");
    }
    if (c->step->changed || c->lack != NULL || !procedure_silence_lasts(c) || !passes(c, results))
        return;
    note_who_cannot_shut_out(c, results);
    c->upgrade.checked = procedure_own(c, json_object());
    for (unsigned i = 0; i < v->members_nr; i++) {
        if (results[i] != NULL && (v->members[i].leader || streams(&v->members[i])))
            json_add_true(c->upgrade.checked, v->members[i].name, true);
        else
            say_stays_behind(c, &v->members[i], standby_obstacle(&v->members[i]));
    }
    if (c->given.upgrade.new_archive && v->state->transition.upgrade.other_major == c->given.upgrade.to)
        procedure_say(c, "%-7s the new archive has WAL of an upgrade that was rolled back; empty it first", "risk");
    if (c->turn.status->own_sync_names && keeper(c)[0] != '\0') {
        procedure_say(c, "%-7s synchronous_standby_names must not need %s until the upgrade is finished", "risk",
                      keeper(c));
    }
    c->upgrade.from = (uint64_t)c->turn.status->server_version / 10000;
    procedure_go(c, UPGRADE_REHEARSE, c->turn.name);
}

static void await_confirmation(struct procedure_call *c)
{
    c->step->record.state = PROCEDURE_PARKED;
    procedure_go(c, UPGRADE_READY, c->turn.name);
}

static void rehearse(struct procedure_call *c)
{
    bool keep = !c->given.upgrade.check;
    json_t *results[MEMBERS_MAX] = {0};
    struct job_report report;

    if (!may_go_on(c))
        return;
    report = upgrade_job(c, &c->turn, "upgrade_rehearse", (struct upgrade_job){.keep = keep});
    if (report.error != NULL)
        job_failed(c, &c->turn, "the rehearsal");
    results[0] = report.result;
    if (report.result == NULL || !passes(c, results) || !may_rebuild(c, report.result))
        return;
    if (!c->upgrade.confirmed) { /* what the operator has confirmed stays */
        struct upgrade_result found = upgrade_result_of(report.result);

#define ADOPT(type, name) c->upgrade.name = found.name;
        UPGRADE_FINDS(ADOPT)
    }
    c->upgrade.checked_us = c->view->wall_us;
    c->upgrade.max_pause = max_pause_s(c);
    if (!keep)
        procedure_end(c, PROCEDURE_SUCCEEDED, "");
    else if (c->upgrade.confirmed)
        procedure_go(c, UPGRADE_CHECKPOINT, c->turn.name);
    else
        await_confirmation(c);
}

static void confirm(struct procedure_call *c)
{
    bool recent = clock_recent(c->upgrade.checked_us, CHECKED_S * UINT64_C(1000000), c->view->wall_us);

    c->upgrade.confirmed = true;
    if (!recent)
        c->upgrade.checked = NULL;
    procedure_go(c, recent ? UPGRADE_CHECKPOINT : UPGRADE_CHECK, c->turn.name);
}

/* Whether the archiver and the standbys have caught up, so that the primary may stop. The archiver matters because the
 * archive refuses WAL of the old version after stanza-upgrade. */
static bool is_calm(struct procedure_call *c)
{
    const struct procedure_member *kept = procedure_find(c->view, keeper(c));

    for (const struct procedure_member *m = c->view->members; m < c->view->members + c->view->members_nr; m++) {
        const struct archive_status *archive = m->status != NULL ? &m->status->archive : NULL;

        if (archive != NULL && (archive->kept_files > 0 || archive->pending_files > PENDING_FILES))
            return procedure_wait(c, m, "it has WAL that is not archived yet");
        if (!m->leader && m->status != NULL && is_checked(c, m) && !keeps_up(m) && c->waited_ms < LAG_WAIT_MS)
            return procedure_wait(c, m, "it is too far behind the primary");
    }
    if (kept != NULL && !keeps_up(kept))
        return procedure_wait(c, kept, "it is too far behind the primary");
    if (c->given.upgrade.standby && find_standby(c, keeps_up) == NULL)
        return procedure_wait(c, NULL, "its standbys are too far behind the primary");
    return !c->view->request_due || procedure_wait(c, NULL, "it is changing its leader");
}

static void begin_conversion(struct procedure_call *c)
{
    struct transition_change *change = &c->step->transition;

    c->upgrade.receivers = procedure_own(c, json_array());
    for (const struct procedure_member *m = c->view->members; m < c->view->members + c->view->members_nr; m++) {
        if (keeps_up(m) && is_checked(c, m))
            json_array_append_new(c->upgrade.receivers, json_string(m->name));
    }
    c->upgrade.old_system_id = c->view->state->cluster.system_id;
    *change = (struct transition_change){.action = TRANSITION_CONVERT,
                                         .epoch = c->view->state->lock.epoch,
                                         .config_version = c->view->state->config.version};
    snprintf(change->keeper, NAME_LEN, "%s", keeper(c));
    if (c->given.upgrade.standby)
        snprintf(change->standby, NAME_LEN, "%s", find_standby(c, streams)->name);
    procedure_say(c, "Stopping the primary %s, for at most %llu s", c->turn.name, (unsigned long long)max_pause_s(c));
    procedure_go(c, UPGRADE_CONVERT, c->turn.name);
}

bool upgrade_leaves_behind(const struct state *s, const char *name)
{
    const struct state_procedure *p = state_running_procedure(&s->procedures);
    json_auto_t *data = NULL;

    if (p == NULL || !state_converting(s) || procedure_at(p) != UPGRADE_CONVERT)
        return false;
    data = json_from_text(p->data);
    EACH_ITEM(upgrade_data_of(data).receivers, receiver) {
        if (same_text(json_string_value(receiver), name))
            return false;
    }
    return data != NULL;
}

/* Runs checkpoints so that the shutdowns are short. The primary goes first, since a standby's restartpoint needs its
 * checkpoint. An error is ignored, because it costs only time. */
static void checkpoint(struct procedure_call *c)
{
    struct upgrade_result r;
    json_t *result;

    if (!may_go_on(c))
        return;
    result = upgrade_job(c, &c->turn, "upgrade_checkpoint", (struct upgrade_job){0}).result;
    r = upgrade_result_of(result);
    if (r.slots_lost != NULL && (r.refused[0] != '\0' || !json_equal(r.slots_lost, c->upgrade.slots_lost)))
        refuse(c, "logical slots, their consumers or subscriptions have changed since the check; run it again");
    else if (result != NULL)
        (void)may_rebuild(c, result);
    if (c->lack != NULL || c->step->changed)
        return;
    for (const struct procedure_member *m = c->view->members; m < c->view->members + c->view->members_nr; m++) {
        if (streams(m))
            (void)procedure_job(c, m, "upgrade_checkpoint", NULL);
    }
    if (c->lack == NULL && procedure_received_wal_archived(c) && procedure_silence_lasts(c) && is_calm(c))
        begin_conversion(c);
}

/* ---- the pause ---- */

struct receivers {
    const struct procedure_member *standby; /* a standby that is ready for the commit */
    const struct procedure_member *copy;    /* one that is ready and may not lead; it stands in if there is no other */
    const struct procedure_member *failed;  /* the keeper, or a possible standby, whose job has failed */
    bool keeper_ready, keeper_hopeful, standby_hopeful;
    bool working;            /* some receiver is not ready yet, but may still succeed */
    bool sender_lost;        /* some receiver has lost its connection with the primary's job */
    bool ready[MEMBERS_MAX]; /* by place in the view */
};

/* Has a standby receive the new version's files, and adds its progress to `all`. `converted` is the primary's result,
 * or NULL while the primary still converts. */
static void note_receiver(struct procedure_call *c, const struct procedure_member *m, const json_t *converted,
                          struct receivers *all)
{
    bool keeps = same_text(m->name, keeper(c)), ready, hopeful;
    uint64_t stop_lsn = c->turn.status->stop_lsn;
    struct job_report report = {0};

    if (m->status->lent && stop_lsn != 0) {
        report = upgrade_job(c, m, "upgrade_receive",
                             (struct upgrade_job){.stop_lsn = stop_lsn, .sender = c->turn.name, .keep = keeps});
    }
    ready = converted != NULL && report.result != NULL &&
            same_text(upgrade_result_of(report.result).digest, upgrade_result_of(converted).digest);
    hopeful = ready || (report.error == NULL && (converted == NULL || report.result == NULL) &&
                        json_object_get(upgrade_result_of(converted).unsent, m->name) == NULL);
    all->ready[m - c->view->members] = ready;
    all->working = all->working || (hopeful && !ready);
    all->sender_lost = all->sender_lost || report.code == CODE_SENDER_LOST;
    if (report.error != NULL && (keeps || (all->failed == NULL && may_be_standby(c, m))))
        all->failed = m;
    if (keeps) {
        all->keeper_ready = ready;
        all->keeper_hopeful = hopeful;
    } else if (may_be_standby(c, m)) {
        all->standby = all->standby == NULL && ready ? m : all->standby;
        all->standby_hopeful = all->standby_hopeful || hopeful;
    } else if (ready && may_confirm(c, m) && !m->cascades) {
        all->copy = m;
    }
}

/* Gives up and returns false if the primary can no longer complete the conversion. */
static bool conversion_goes_on(struct procedure_call *c)
{
    const struct member_status *s = c->turn.status;

    if (!state_converting(c->view->state) || s == NULL)
        return refuse(c, "the primary's member has lost the lock, or does not answer");
    if (c->view->request_due)
        return refuse(c, "a switchover or failover was requested");
    if (s->procedure_version == c->view->version && s->stop_lsn == 0 && s->state != PG_RUNNING &&
        s->state != PG_STOPPING && s->task[0] == '\0')
        return refuse(c, "the primary has not shut down cleanly, or its agent has restarted");
    return true;
}

static void commit(struct procedure_call *c, struct upgrade_result converted, const struct receivers *all)
{
    struct transition_change *change = &c->step->transition;
    const struct procedure_member *standby = all->standby != NULL ? all->standby : all->copy;

    for (unsigned i = 0; i < c->view->members_nr; i++) {
        const struct procedure_member *m = &c->view->members[i];

        if (!m->leader && is_checked(c, m) && !all->ready[i])
            say_stays_behind(c, m, "lagged, or could not convert its files (see its log)");
    }
    *change = (struct transition_change){.action = TRANSITION_COMMIT,
                                         .system_id = converted.system_id,
                                         .from = (uint32_t)c->upgrade.from,
                                         .to = (uint32_t)c->given.upgrade.to};
    snprintf(change->keeper, NAME_LEN, "%s", keeper(c));
    snprintf(change->standby, NAME_LEN, "%s", standby != NULL ? standby->name : "");
    snprintf(change->bin_dir, URL_LEN, "%s", c->upgrade.programs);
    c->upgrade.stop_lsn = c->turn.status->stop_lsn;
    c->upgrade.digest = converted.digest;
    c->upgrade.checkpoint_lsn = converted.checkpoint_lsn;
    c->upgrade.committed_us = c->view->wall_us;
    c->upgrade.paused_ms = c->waited_ms;
    c->upgrade.stanza_due = true;
    c->upgrade.reindex_due = c->upgrade.stale_indexes[0] != '\0';
    procedure_go(c, UPGRADE_OPEN, c->turn.name);
}

/* Converts the stopped members, and commits once they are ready. The whole write pause is one step: each member starts
 * its job as soon as the statuses allow it, without waiting for a new record. */
static void convert(struct procedure_call *c)
{
    bool needs_keeper = keeper(c)[0] != '\0', needs_standby = c->given.upgrade.standby;
    bool overdue = c->waited_ms >= max_pause_s(c) * 1000;
    json_t *names = c->upgrade.receivers;
    struct job_report report = {0};
    struct receivers all = {0};

    if (!conversion_goes_on(c))
        return;
    procedure_wait(c, &c->turn, "it has not stopped PostgreSQL");
    if (c->turn.status->lent && c->turn.status->stop_lsn != 0) {
        report = upgrade_job(c, &c->turn, "upgrade_convert",
                             (struct upgrade_job){.stop_lsn = c->turn.status->stop_lsn, .receivers = names});
    }
    for (size_t i = 0; i < json_array_size(names); i++) {
        const struct procedure_member *m = procedure_find(c->view, json_string_value(json_array_get(names, i)));

        if (m != NULL && m->status != NULL)
            note_receiver(c, m, report.result, &all);
    }
    if (report.error != NULL) {
        job_failed(c, &c->turn, "the conversion");
    } else if ((needs_keeper && !all.keeper_hopeful) || (needs_standby && !all.standby_hopeful)) {
        /* A job that fails closes its connections, and the receivers may report that first. */
        if (all.sender_lost && report.result == NULL && !overdue)
            return;
        if (all.failed != NULL)
            job_failed(c, all.failed, "the conversion");
        else
            refuse(c, "the standby that keeps the old version, or the last other standby, does not answer or has not "
                      "received the new version's files");
    } else if (report.result != NULL && (!needs_keeper || all.keeper_ready) &&
               (!needs_standby || all.standby != NULL) && (!all.working || overdue)) {
        commit(c, upgrade_result_of(report.result), &all);
    } else if (overdue) {
        procedure_say(c, "Failed: the pause has reached --max-pause, %llu s", (unsigned long long)max_pause_s(c));
        give_up(c, "");
    }
}

/* Gives up after a wait for `member`. Before the commit, give_up() is not given that member, since no job of it has
 * failed. */
void upgrade_give_up(struct procedure_call *c, const char *member)
{
    if (upgrade_committed(c->view->state, c->record))
        upgrade_trial_give_up(c, member);
    else
        give_up(c, "");
}

/* The primary stops only for an upgrade that was checked and confirmed (S49). */
static void check_invariant(struct procedure_call *c)
{
    enum transition_action action = c->step->transition.action;
    const struct upgrade_data *u = &c->upgrade;

    INVARIANT(c, action != TRANSITION_CONVERT || (u->confirmed && u->checked != NULL && !c->given.upgrade.check));
    INVARIANT(c, c->at != UPGRADE_CONVERT || (u->old_system_id != 0 && u->receivers != NULL));
    INVARIANT(c, action != TRANSITION_COMMIT || (u->digest[0] != '\0' && u->stop_lsn != 0 && u->from != 0));
}

void upgrade_next(struct procedure_call *c)
{
    static procedure_handler *const steps[UNKNOWN_STEP] = {
        [FIRST_STEP] = start,
        [UPGRADE_CHECK] = check,
        [UPGRADE_REHEARSE] = rehearse,
        [UPGRADE_READY] = await_confirmation,
        [UPGRADE_CHECKPOINT] = checkpoint,
        [UPGRADE_CONVERT] = convert,
        [UPGRADE_CLEAN] = clean,
    };

    if (upgrade_committed(c->view->state, c->record)) {
        upgrade_trial_next(c);
    } else if (c->request == CONFIRM_REQUEST) {
        confirm(c);
    } else if (c->request == CANCEL_REQUEST && c->at != UPGRADE_CLEAN) {
        procedure_say(c, "Canceled on request");
        c->upgrade.canceled = true;
        give_up(c, "");
    } else {
        INVARIANT(c, steps[c->at] != NULL);
        (void)procedure_dispatch(c, steps);
    }
    check_invariant(c);
}
