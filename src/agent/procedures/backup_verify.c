/* The procedure that proves the newest backup by restoring it on a member (jobs/backup/proof.c). First the primary
 * archives its current segment, and a former primary its last ones. Then the standbys are tried in turn until one has
 * room, and last the primary. If none has, a standby verifies the checksums of the backup's files. That is no proof,
 * so the procedure fails, but it names no member. */

#include "kind.h"

#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/raft/status.h"

#include <inttypes.h>
#include <sys/param.h>

const char *backup_verify_refusal(const struct state *s, json_t *arguments)
{
    (void)s;
    return json_object_size(arguments) > 0 ? "it takes no arguments" : NULL;
}

#define REPOSITORY_OF(settings) json_pack("[s, s]", (settings)->repository, (settings)->stanza)

void backup_keep_newer(json_t **best, json_t *report)
{
    bool newer = repository_report_of(report).checked > repository_report_of(*best).checked;

    json_decref(newer ? *best : report);
    *best = newer ? report : *best;
}

/* Whether the proof was made on the present repository. The recorded place is not enough: release 0.3.0 recorded none,
 * and a repository can be emptied. Any expiry leaves a backup that is older than `keep`, so a repository is new if
 * all its backups are younger than both that and the proof. A backup dated in the future does not count as young. */
static bool is_of_repository(const struct state_procedure *p, const struct backup_settings *settings,
                             const json_t *report)
{
    json_auto_t *data = p != NULL ? json_from_text(p->data) : NULL, *place = REPOSITORY_OF(settings);
    struct repository_report seen = repository_report_of(report);

    if (p == NULL || (report != NULL && seen.count == 0) ||
        (p->changed_us / 1000000 < seen.oldest && seen.checked - seen.oldest < (uint64_t)settings->keep_s))
        return false;
    return proof_data_of(data).place == NULL || json_equal(proof_data_of(data).place, place);
}

const struct state_procedure *backup_proof(const struct state_procedures *all, const struct backup_settings *settings,
                                           const json_t *report, bool succeeded)
{
    const struct state_procedure *p = procedure_newest(all, PROCEDURE_BACKUP_VERIFY, succeeded);

    return is_of_repository(p, settings, report) ? p : NULL;
}

static bool lacked_room(const struct state_procedure *p)
{
    json_auto_t *data = json_from_text(p->data);

    return p->state == PROCEDURE_FAILED && p->member[0] == '\0' && proof_data_of(data).no_room;
}

static bool verified_files(const struct state_procedure *p)
{
    json_auto_t *data = json_from_text(p->data);

    return proof_data_of(data).verified[0] != '\0';
}

/* Checksums cannot refute what a restore has found, so they end a failure only together with a newer full backup. */
const struct state_procedure *backup_failed_proof(const struct state_procedures *all,
                                                  const struct backup_settings *settings, const json_t *report)
{
    const struct state_procedure *failed = NULL;

    EACH_OF(all->list, all->nr, p) {
        bool replaced = failed != NULL && failed->changed_us / 1000000 < repository_report_of(report).full_ended;

        if (!same_text(p->kind, PROCEDURE_BACKUP_VERIFY))
            continue;
        if (p->state == PROCEDURE_FAILED && !lacked_room(p))
            failed = p;
        else if (p->state == PROCEDURE_SUCCEEDED || (replaced && verified_files(p)))
            failed = NULL;
    }
    return is_of_repository(failed, settings, report) ? failed : NULL;
}

const struct state_procedure *backup_proof_without_room(const struct state_procedures *all,
                                                        const struct backup_settings *settings, const json_t *report)
{
    const struct state_procedure *last = NULL;

    EACH_OF(all->list, all->nr, p) {
        if (same_text(p->kind, PROCEDURE_BACKUP_VERIFY) &&
            (p->state == PROCEDURE_FAILED || p->state == PROCEDURE_SUCCEEDED))
            last = p;
    }
    return is_of_repository(last, settings, report) && lacked_room(last) ? last : NULL;
}

const char *backup_room_text(uint64_t needed, char ret[REASON_LEN])
{
    snprintf(ret, REASON_LEN, "no restore was tried to its end, because no member has room for the largest database");
    if (needed != 0)
        text_append(ret, REASON_LEN, "; that needs at least %" PRIu64 " MB free", (needed >> 20) + 1);
    return ret;
}

/* Whether the cluster has a standby. The member that keeps the former data of an upgrade or a restore does not count,
 * because it runs no PostgreSQL. */
static bool has_standbys(const struct procedure_view *v)
{
    return v->members_nr > 2 || (v->members_nr == 2 && !v->members[0].set_aside && !v->members[1].set_aside);
}

/* The primary is spared, unless the standbys lack room. */
static bool can_prove(const struct procedure_call *c, const struct procedure_member *m)
{
    return !m->leader || !has_standbys(c->view) || c->proof.no_room;
}

/* Whether this member's data is current and complete, so that the restored copy can be compared with it. */
static bool can_compare(const struct member_status *s)
{
    return s->streaming && !s->replay_delayed && !s->replay_paused && member_status_completeness(s) != DATA_INCOMPLETE;
}

/* Only the member that restores compares every page. If the backup was read from it, both have the same outdated
 * pages. An incremental backup restores what its own source had (S88), so the earlier ones do not matter. */
static unsigned rank(const struct procedure_view *v, const struct procedure_member *m)
{
    if (m->leader)
        return 0;
    if (!can_compare(m->status))
        return 1;
    return m == backup_last_source(v) ? 2 : 3;
}

/* More room means fewer turns. */
static bool is_better(const struct procedure_view *v, const struct procedure_member *m,
                      const struct procedure_member *other)
{
    if (rank(v, m) != rank(v, other))
        return rank(v, m) > rank(v, other);
    return m->status->volumes[VOLUME_DATA].free > other->status->volumes[VOLUME_DATA].free;
}

/* `tried` has a key for each member to pass over. NULL none. */
static const struct procedure_member *best_member(const struct procedure_call *c, const json_t *tried)
{
    const struct procedure_member *best = NULL;

    EACH_MEMBER(c, m)
    {
        if (member_runs(m) && can_prove(c, m) && !member_flag(tried, m->name) &&
            (best == NULL || is_better(c->view, m, best)))
            best = m;
    }
    return best;
}

static void end_without_room(struct procedure_call *c)
{
    char text[REASON_LEN];

    if (c->proof.verified[0] != '\0')
        procedure_say(c, "The files of the backup %s and its WAL have the right checksums", c->proof.verified);
    procedure_say(c, "Not tested: %s", backup_room_text(c->proof.needed, text));
    procedure_end(c, PROCEDURE_FAILED, "");
}

static void choose_member(struct procedure_call *c)
{
    const struct procedure_member *m = best_member(c, c->proof.tried);

    if (m != NULL && !c->proof.files_only) {
        if (c->proof.tried == NULL)
            c->proof.tried = procedure_own(c, json_object());
        json_object_set_new(c->proof.tried, m->name, json_true());
        procedure_say(c, "Restoring the newest backup on member %s", m->name);
        procedure_go(c, PROOF_PROVE, m->name);
        return;
    }
    m = c->proof.no_room ? best_member(c, NULL) : NULL;
    if (m != NULL) {
        c->proof.files_only = true;
        procedure_say(c, "Verifying the checksums in the repository on member %s", m->name);
        procedure_go(c, PROOF_PROVE, m->name);
        return;
    }
    /* Nothing is known about the backup, and the schedule tries again soon. */
    procedure_say(c, "Canceled: no standby runs that could restore the backup");
    procedure_end(c, PROCEDURE_CANCELED, "");
}

static void note_lack_of_room(struct procedure_call *c, uint64_t needed)
{
    procedure_say(c, "Member %s has too little room for the copy", c->turn.name);
    c->proof.no_room = true;
    if (needed != 0 && (c->proof.needed == 0 || needed < c->proof.needed))
        c->proof.needed = needed;
}

static void say_result(struct procedure_call *c, struct proof_result result)
{
    if (result.doubtful)
        procedure_say(c, "Warning: " BACKUP_DOUBTFUL_WARNING, result.backup);
    if (result.turns > 1) {
        procedure_say(c, "Member %s lacks room for a whole copy, and has taken the databases in %u turns", c->turn.name,
                      (unsigned)result.turns);
    }
    if (result.compared)
        procedure_say(c, "The copy has the pages that member %s had then", c->turn.name);
    else
        procedure_say(c, "The copy could not be compared with member %s; see its log", c->turn.name);
    if (result.cross_checked) {
        procedure_say(c, "Another member was asked too, and has no page that the copy lacks");
    } else if (result.compared) {
        procedure_say(c, "%s, so the restore test cannot tell whether %s had lost pages before the backup",
                      c->view->members_nr > 1 ? "No other member could be asked" : "There is no other member to ask",
                      c->turn.name);
    }
    procedure_say(c,
                  "The backup %s was restored and replayed up to the commit of %s in %u s; pg_checksums %s, "
                  "amcheck %s%s%s",
                  result.backup, result.commit, (unsigned)result.seconds,
                  result.checksums ? "has passed" : "was not run (checksums are off)",
                  result.amcheck ? "has passed" : "has not checked every database",
                  result.amcheck_limit[0] != '\0' ? ": " : "", result.amcheck_limit);
}

/* A standby's own timeline can be older than every backup, as while it starts after a power cut. */
static uint32_t timeline_to_prove(const struct procedure_view *v, const struct procedure_member *m)
{
    const struct procedure_member *leader = procedure_primary(v);

    return leader != NULL ? leader->status->timeline : MAX(v->state->lock.timeline, m->status->timeline);
}

static void prove(struct procedure_call *c)
{
    const struct procedure_member *m = &c->turn;
    struct proof_lack lack;
    struct job_report r;

    if (m->status == NULL || !can_prove(c, m)) {
        procedure_say(c, "Member %s %s", m->name, m->leader ? "has become the primary" : "does not answer");
        procedure_go(c, FIRST_STEP, "");
        return;
    }
    r = procedure_job(c, m, "prove",
                      json_pack("{s:I, s:I, s:b}", "timeline", (json_int_t)timeline_to_prove(c->view, m), "rate",
                                (json_int_t)c->view->dynconf->scrub_rate, "files_only", c->proof.files_only));
    lack = proof_lack_of(r.result);
    if (r.error != NULL && r.code == CODE_REPOSITORY_LOST) {
        /* The finding repository_unusable reports that, and the schedule tries again soon. */
        procedure_say(c, "Canceled: member %s cannot read the repository: " TEXT_CONCEALED, m->name);
        procedure_end(c, PROCEDURE_CANCELED, m->name);
    } else if (r.error != NULL) {
        procedure_job_failed(c, m, "the restore test");
    } else if (lack.no_room && c->proof.files_only) {
        c->proof.verified = lack.verified;
        end_without_room(c);
    } else if (lack.no_room) {
        note_lack_of_room(c, lack.needed);
        choose_member(c);
    } else if (r.result != NULL) {
        c->proof.result = r.result;
        say_result(c, proof_result_of(r.result));
        procedure_end(c, PROCEDURE_SUCCEEDED, m->name);
    }
}

void backup_verify_next(struct procedure_call *c)
{
    const struct procedure_member *leader = procedure_primary(c->view);
    struct backup_settings settings;
    struct job_report r = {0};

    if (c->proof.place == NULL && backup_configured(c->view->config, &settings))
        c->proof.place = procedure_own(c, REPOSITORY_OF(&settings));
    if (c->proof.began_us == 0)
        c->proof.began_us = c->view->wall_us;
    if (c->request == CANCEL_REQUEST) {
        procedure_end(c, PROCEDURE_CANCELED, c->turn.name);
        return;
    }
    if (c->at == PROOF_PROVE) {
        prove(c);
        return;
    }
    if (leader != NULL)
        r = procedure_job(c, leader, "flush", NULL);
    if (r.error != NULL)
        procedure_say(c, "Member %s has not archived its newest WAL; see `pgquorum doctor`", leader->name);
    if ((leader == NULL || r.error != NULL || r.result != NULL) && procedure_backlogs_archived(c))
        choose_member(c);
}
