/* The procedure that proves the newest backup by restoring it on a member (jobs/backup/proof.c). First the primary
 * archives its current segment, and a former primary its last ones. Then the standbys are tried in turn until one has
 * room for the copy. */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/raft/status.h"

enum { BACKLOG_MS = 180000 }; /* for a former primary to archive its last WAL */

const char *backup_verify_refusal(const struct state *s, json_t *arguments)
{
    (void)s;
    return json_object_size(arguments) > 0 ? "it takes no arguments" : NULL;
}

#define REPOSITORY_OF(settings) json_pack("[s, s]", (settings)->repository, (settings)->stanza)

/* Whether the proof was made on the present repository. The recorded place is not enough: release 0.3.0 recorded none,
 * and a repository can be emptied. Any expiry leaves a backup that is older than `keep`, so a repository is new if
 * all its backups are younger than both that and the proof. A backup dated in the future does not count as young. */
static bool is_of_repository(const struct state_procedure *p, const struct backup_settings *settings,
                             const json_t *report)
{
    json_auto_t *data = p != NULL ? json_from_text(p->data) : NULL, *place = REPOSITORY_OF(settings);
    uint64_t oldest_s = member_count(report, "oldest");

    if (p == NULL || (report != NULL && member_count(report, "count") == 0) ||
        (p->changed_us / 1000000 < oldest_s && member_count(report, "checked") - oldest_s < (uint64_t)settings->keep_s))
        return false;
    return proof_data_of(data).place == NULL || json_equal(proof_data_of(data).place, place);
}

const struct state_procedure *backup_proof(const struct state_procedures *all, const struct backup_settings *settings,
                                           const json_t *report, bool succeeded)
{
    const struct state_procedure *p = procedure_newest(all, PROCEDURE_BACKUP_VERIFY, succeeded);

    return is_of_repository(p, settings, report) ? p : NULL;
}

const struct state_procedure *backup_failed_proof(const struct state_procedures *all,
                                                  const struct backup_settings *settings, const json_t *report)
{
    const struct state_procedure *failed = NULL;

    EACH_OF(all->list, all->nr, p) {
        if (!same_text(p->kind, PROCEDURE_BACKUP_VERIFY))
            continue;
        if (p->state == PROCEDURE_FAILED)
            failed = p;
        else if (p->state == PROCEDURE_SUCCEEDED)
            failed = NULL;
    }
    return is_of_repository(failed, settings, report) ? failed : NULL;
}

/* Whether the cluster has a standby. The member that keeps the former data of an upgrade or a restore does not count,
 * because it runs no PostgreSQL. */
static bool has_standbys(const struct procedure_view *v)
{
    return v->members_nr > 2 || (v->members_nr == 2 && !v->members[0].set_aside && !v->members[1].set_aside);
}

static bool can_prove(const struct procedure_view *v, const struct procedure_member *m)
{
    return member_runs(m) && (!m->leader || !has_standbys(v));
}

static bool untried(const struct procedure_call *c, const struct procedure_member *m)
{
    return can_prove(c->view, m) && !member_flag(c->proof.tried, m->name);
}

/* Whether this member's data is current and complete, so that the restored copy can be compared with it. */
static bool can_compare(const struct member_status *s)
{
    return s->streaming && !s->replay_delayed && !s->replay_paused && member_status_completeness(s) != DATA_INCOMPLETE;
}

static void choose_member(struct procedure_call *c)
{
    const struct procedure_view *v = c->view;
    const struct procedure_member *m;

    if (c->proof.tried == NULL)
        c->proof.tried = procedure_own(c, json_object());
    m = FIRST_OF(v->members, v->members_nr, each, untried(c, each) && can_compare(each->status));
    if (m == NULL)
        m = FIRST_OF(v->members, v->members_nr, each, untried(c, each));
    if (m != NULL) {
        json_object_set_new(c->proof.tried, m->name, json_true());
        procedure_say(c, "Restoring the newest backup on member %s", m->name);
        procedure_go(c, PROOF_PROVE, m->name);
        return;
    }
    /* Without a standby nothing is known about the backup, and the schedule tries again soon. */
    procedure_say(c, c->proof.no_room ? "Failed: no running standby has room for a second copy of the database"
                                      : "Canceled: no standby runs that could restore the backup");
    procedure_end(c, c->proof.no_room ? PROCEDURE_FAILED : PROCEDURE_CANCELED, "");
}

static void say_result(struct procedure_call *c, const json_t *result)
{
    const char *limit = member_text(result, "amcheck_limit");

    if (member_flag(result, "doubtful"))
        procedure_say(c, "Warning: " BACKUP_DOUBTFUL_WARNING, member_text(result, "backup"));
    if (member_flag(result, "compared"))
        procedure_say(c, "The copy has the pages that member %s had then", c->turn.name);
    else
        procedure_say(c, "The copy could not be compared with member %s; see its log", c->turn.name);
    procedure_say(c, "The backup %s was restored and replayed up to the commit of %s in %u s; pg_checksums %s, "
                     "amcheck %s%s%s",
                  member_text(result, "backup"), member_text(result, "commit"),
                  (unsigned)member_count(result, "seconds"),
                  member_flag(result, "checksums") ? "has passed" : "was not run (checksums are off)",
                  member_flag(result, "amcheck") ? "has passed" : "has not checked every database",
                  limit[0] != '\0' ? ": " : "", limit);
}

static void prove(struct procedure_call *c)
{
    const struct procedure_member *leader = procedure_primary(c->view), *m = &c->turn;
    struct job_report r;

    if (m->status == NULL || (m->leader && has_standbys(c->view))) {
        procedure_say(c, "Member %s %s", m->name, m->leader ? "has become the primary" : "does not answer");
        procedure_go(c, FIRST_STEP, "");
        return;
    }
    r = procedure_job(c, m, "prove",
                      json_pack("{s:I}", "timeline", (json_int_t)(leader != NULL ? leader : m)->status->timeline));
    if (r.error != NULL) {
        procedure_job_failed(c, m, "the proof");
    } else if (member_flag(r.result, "no_room")) {
        procedure_say(c, "Member %s has too little room for the copy", m->name);
        c->proof.no_room = true;
        choose_member(c);
    } else if (r.result != NULL) {
        c->proof.result = r.result;
        say_result(c, r.result);
        procedure_end(c, PROCEDURE_SUCCEEDED, m->name);
    }
}

/* Just after a change of primary the archive has a gap, which the former primary is about to fill. It has counted its
 * files by the time that it follows the new timeline. Returns true, or waits. */
static bool backlogs_archived(struct procedure_call *c, const struct procedure_member *primary)
{
    if (primary == NULL && c->waited_ms < FAILING_MS)
        return procedure_wait(c, NULL, "it has no primary");
    EACH_MEMBER(c, m)
    {
        if (m == primary || m->status == NULL || m->set_aside)
            continue;
        if (primary != NULL && m->status->timeline != primary->status->timeline && c->waited_ms < FAILING_MS)
            return procedure_wait(c, m, "it does not follow the primary yet");
        if (m->status->archive.kept_files + m->status->archive.pending_files == 0)
            continue;
        if (c->waited_ms < BACKLOG_MS)
            return procedure_wait(c, m, "it has WAL that is not archived yet");
        procedure_say(c, "Member %s still has WAL that is not archived; see `pgquorum doctor`", m->name);
    }
    return true;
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
    if ((leader == NULL || r.error != NULL || r.result != NULL) && backlogs_archived(c, leader))
        choose_member(c);
}
