/* Takes one backup, from a standby if that works.
 *
 *   "" (choose the members) ──► backup ──► done
 *    ▲                            │
 *    └──────────── pause ◄────────┘ an error, or a change of primary
 *
 * pgBackRest runs on the member that holds the repository, else on the standby, else on the primary. It reaches the
 * other servers through the job "serve", so their port is open only during a backup. */

#include "kind.h"

#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/config/backup.h"

#include <inttypes.h>
#include <string.h>

enum {
    ATTEMPTS = 5,
    FAILURES_MAX = 2,      /* backups that fail in a row, perhaps because of their source */
    LAG_MAX = 256 << 20,   /* bytes; pgBackRest waits for its source to replay them */
    CHECKPOINT_MS = 60000, /* for that of a new primary */
    PAUSE_MS = 3000,       /* for a failover to show */
    STREAM_MS = 10000
}; /* for a standby that has just started: it reads the archive before it streams */

const char *backup_refusal(const struct state *s, json_t *arguments)
{
    const char *type = backup_arguments_of(arguments).type;

    (void)s;
    if (json_object_size(arguments) != 1 || (strcmp(type, "full") != 0 && strcmp(type, "incr") != 0))
        return "expected {\"type\": \"full\"} or {\"type\": \"incr\"}";
    return NULL;
}

static bool clock_doubted(const struct procedure_member *m)
{
    return m != NULL && m->status != NULL && m->status->clock != CLOCK_TRUSTED;
}

/* Whether a backup may be taken from this standby. Its data must be complete, because pgBackRest silently leaves out
 * the files that the standby lacks. It must also replay, because pgBackRest waits for that. */
static bool usable(const struct procedure_member *m)
{
    return member_runs(m) && m->status->role == ROLE_REPLICA && !m->status->replay_paused && m->status->streaming &&
           m->status->task[0] == '\0' && !m->barred && !clock_doubted(m) &&
           (member_unfitness(m->status) & (UNFIT_PAGES | UNFIT_TABLESPACE | UNFIT_DATABASE)) == 0;
}

/* `backup setup` takes a backup too, if the repository is new. */
static bool took_backup(const struct state_procedure *p)
{
    json_auto_t *data = same_text(p->kind, PROCEDURE_BACKUP_SETUP) ? json_from_text(p->data) : NULL;

    return p->state == PROCEDURE_SUCCEEDED &&
           (same_text(p->kind, PROCEDURE_BACKUP) || backup_data_of(data).result != NULL);
}

unsigned backup_failures(const struct state_procedures *all)
{
    unsigned failures = 0;

    for (unsigned i = all->nr; i > 0 && !took_backup(&all->list[i - 1]); i--) {
        const struct state_procedure *p = &all->list[i - 1];

        if (same_text(p->kind, PROCEDURE_BACKUP) && p->state == PROCEDURE_FAILED)
            failures++;
    }
    return failures;
}

/* The Raft log keeps the last success of each kind of procedure, however many others follow. */
const struct procedure_member *backup_last_source(const struct procedure_view *v)
{
    for (unsigned i = v->procedures->nr; i > 0; i--) {
        json_auto_t *data = json_from_text(v->procedures->list[i - 1].data);
        struct backup_data backup = backup_data_of(data);

        if (backup.attempts > 0 && backup.result != NULL)
            return procedure_find(v, backup.standby);
    }
    return NULL;
}

/* Whether this standby is a better source than one that has merely replayed more.
 *
 * An incremental backup keeps the last source. The members' pages differ in fields that the WAL omits, so from another
 * one it would store most of the data again. A full backup stores everything anyway, and changes the source, so that
 * one standby's unnoticed damage is not in every backup. It does not move to a standby that may be remote or weak. */
static bool is_preferred(const struct procedure_view *v, const struct procedure_member *m, const char *type)
{
    const struct procedure_member *last = backup_last_source(v);

    if (last == NULL || backup_failures(v->procedures) >= FAILURES_MAX)
        return false;
    if (strcmp(type, "full") == 0)
        return m != last && m->may_lead && !m->standby_site;
    return m == last;
}

static const struct procedure_member *further(const struct procedure_member *best, const struct procedure_member *m)
{
    return best == NULL || m->status->replayed_lsn > best->status->replayed_lsn ? m : best;
}

/* pgBackRest takes the server on its own host, if that is a standby. */
static const struct procedure_member *choose_standby(const struct procedure_call *c,
                                                     const struct procedure_member *holder, const char *type)
{
    const struct procedure_member *furthest = NULL, *preferred = NULL;

    EACH_MEMBER(c, m)
    {
        if (m == holder && !m->leader)
            return usable(m) ? m : NULL;
        if (!usable(m))
            continue;
        furthest = further(furthest, m);
        if (is_preferred(c->view, m, type) && !m->status->replay_delayed)
            preferred = further(preferred, m);
    }
    if (preferred != NULL && preferred->status->replayed_lsn + LAG_MAX >= furthest->status->replayed_lsn)
        return preferred;
    return furthest;
}

/* A standby that has just started, or lost its connection, is worth a short wait if it is a better source than
 * `chosen`, which may be NULL. */
static bool standby_awaited(struct procedure_call *c, const struct procedure_member *chosen, const char *type)
{
    if (c->waited_ms >= STREAM_MS || (chosen != NULL && is_preferred(c->view, chosen, type)))
        return false;
    EACH_MEMBER(c, m)
    {
        bool answers = m->status != NULL;
        bool may_return = answers ? !m->leader && !m->status->streaming : member_just_silent(m);
        bool starts = answers && m->status->in_archive_recovery;

        if (!m->barred && ((starts && chosen == NULL) || (may_return && is_preferred(c->view, m, type)))) {
            procedure_wait(c, m, answers ? "it does not stream" : "it does not answer");
            return true;
        }
    }
    return false;
}

static bool same_primary(const struct procedure_call *c, const struct procedure_member *primary)
{
    return primary != NULL && strcmp(primary->name, c->backup.primary) == 0 && !procedure_restarted(c, primary->status);
}

static void choose(struct procedure_call *c, const struct backup_settings *settings, const char *type)
{
    const struct procedure_member *primary = procedure_primary(c->view), *holder = NULL, *standby = NULL, *runner;
    bool own_fault = c->backup.failed && same_primary(c, primary);

    if ((own_fault && c->backup.standby[0] == '\0') || c->backup.attempts >= ATTEMPTS) {
        procedure_say(c, "Failed: the backup on member %s%s", c->turn.name,
                      own_fault ? ": " TEXT_CONCEALED : " was interrupted too often");
        procedure_end(c, PROCEDURE_FAILED, c->turn.name);
        return;
    }
    if (primary == NULL) {
        procedure_wait(c, NULL, "it has no primary");
        return;
    }
    if (clock_doubted(primary) && c->given.backup.scheduled) { /* as after a failover */
        procedure_say(c, "Canceled: the clock of %s may be wrong", primary->name);
        procedure_end(c, PROCEDURE_CANCELED, "");
        return;
    }
    /* pgBackRest fails while pg_control has the former timeline, and the next attempt would read the primary. */
    if (primary->status->checkpoint_pending && c->waited_ms < CHECKPOINT_MS) {
        procedure_wait(c, primary, "the checkpoint after its promotion has not ended");
        return;
    }
    if (settings->type == REPOSITORY_MEMBER)
        holder = procedure_find(c->view, settings->place);
    if (settings->type == REPOSITORY_MEMBER && holder == NULL) {
        procedure_say(c, "Failed: %s, which holds the repository, is not a member", settings->place);
        procedure_end(c, PROCEDURE_FAILED, "");
        return;
    }
    if (settings->authority[0] != '\0' && (!own_fault || primary->status->damage.state != DAMAGE_NONE)) {
        standby = choose_standby(c, holder, type);
        if ((standby == NULL || standby != holder) && standby_awaited(c, standby, type))
            return;
    }
    if (holder != NULL)
        runner = holder;
    else if (standby != NULL)
        runner = standby;
    else
        runner = primary;
    if (clock_doubted(primary) || clock_doubted(runner)) {
        procedure_say(c, "Nothing expires, because the clock of %s may be wrong; see `pgquorum doctor`",
                      (clock_doubted(primary) ? primary : runner)->name);
    }
    procedure_say(c, "Taking %s backup from %s %s%s", strcmp(type, "full") == 0 ? "a full" : "an incremental",
                  standby != NULL ? "the standby" : "the primary", (standby != NULL ? standby : primary)->name,
                  standby == NULL && c->view->members_nr > 1 ? ", because no standby can be used" : "");
    procedure_note_server(c, primary->status);
    c->backup.attempts++;
    c->backup.primary = primary->name;
    c->backup.standby = standby != NULL ? standby->name : "";
    c->backup.failed = false;
    procedure_go(c, BACKUP_TAKE, runner->name);
}

/* False if the member is lost or its job has failed, which ends this attempt. After an error of the repository,
 * another attempt would only load the primary and upload everything again. */
static bool goes_on(struct procedure_call *c, const struct procedure_member *m, const struct job_report *report)
{
    if (m->status != NULL && report->error == NULL)
        return true;
    if (report->code == CODE_REPOSITORY_ERROR)
        return procedure_job_failed(c, m, "the backup");
    procedure_say(c, "The backup was interrupted on member %s: %s", m->name,
                  m->status != NULL ? TEXT_CONCEALED : "it does not answer");
    c->backup.failed = m->status != NULL;
    return procedure_go(c, BACKUP_PAUSE, m->name);
}

/* Adds the server of this member ("" none) to `hosts`, unless it is the runner's own. False until it is reachable. */
static bool served(struct procedure_call *c, const char *name, json_t *hosts)
{
    const struct procedure_member *m = procedure_find(c->view, name);
    struct job_report report;

    if (m == NULL || strcmp(name, c->turn.name) == 0)
        return true;
    report = procedure_job(c, m, "serve", NULL);
    if (c->step->changed || !goes_on(c, m, &report) || report.serves == NULL)
        return false;
    json_array_append_new(hosts, json_pack("{s:s, s:s}", "name", name, "path", report.serves));
    return true;
}

static bool restore_is_open(const struct procedure_view *v)
{
    const struct state_procedure *restore = procedure_newest(v->procedures, PROCEDURE_RESTORE, false);

    return restore != NULL && (restore->state == PROCEDURE_RUNNING || restore->state == PROCEDURE_PARKED);
}

bool clocks_trusted(const struct procedure_view *v)
{
    const struct procedure_member *self = v->self != NULL ? procedure_find(v, v->self) : NULL;

    return !clock_doubted(self) && !clock_doubted(procedure_primary(v));
}

/* A proof restores the backup that was the newest at its start. That can expire once a later one is older than `keep`.
 * Expiry follows a backup that takes hours, so it stops when the proof has run for half of that time. */
static bool proof_needs_old_backup(const struct procedure_view *v)
{
    const struct state_procedure *p = procedure_suspended(v->procedures);
    json_auto_t *data = p != NULL && procedure_at(p) == PROOF_PROVE ? json_from_text(p->data) : NULL;
    struct backup_settings settings;

    return data != NULL && backup_configured(v->config, &settings) &&
           v->wall_us / 1000000 >= proof_data_of(data).began_us / 1000000 + (uint64_t)settings.keep_s / 2;
}

/* No backup expires during a restore or an upgrade, since the restore or a rollback may need any of them. None expires
 * by a clock that is in doubt either (S41). */
static bool may_expire(const struct procedure_view *v)
{
    return !restore_is_open(v) && v->state->transition.phase == TRANSITION_NONE && clocks_trusted(v) &&
           !proof_needs_old_backup(v);
}

static bool await_backup(struct procedure_call *c, const char *type)
{
    const char *standby = c->backup.standby;
    json_auto_t *hosts = json_array();
    struct job_report report = {0};
    bool reachable = served(c, c->backup.primary, hosts);

    reachable = served(c, standby, hosts) && reachable;
    if (reachable) {
        report = procedure_job(c, &c->turn, "backup",
                               json_pack("{s:s, s:b, s:b, s:O}", "type", type, "standby", standby[0] != '\0', "expire",
                                         may_expire(c->view), "hosts", hosts));
    }
    if (c->step->changed || !goes_on(c, &c->turn, &report))
        return false;
    if (report.result == NULL && !same_primary(c, procedure_primary(c->view))) {
        procedure_say(c, "The backup was interrupted: %s is no longer the primary, or has restarted",
                      c->backup.primary);
        return procedure_go(c, BACKUP_PAUSE, c->turn.name);
    }
    if (report.result == NULL)
        return false;
    c->backup.result = report.result;
    if (backup_row_of(report.result).ends_broken_chain)
        procedure_say(c, "The repository lacks files of the earlier backups, so this one is full; check its storage");
    if (backup_row_of(report.result).expiry_held) {
        procedure_say(c, "Nothing expires yet, because the repository has backups of another history; see "
                         "docs/runbooks/backups.md#two-primaries-write-into-the-repository");
    }
    procedure_say(c, "Backup %s is complete, and its WAL has arrived in the repository (%" PRIu64 " MB stored)",
                  backup_row_of(report.result).label, (backup_row_of(report.result).stored + (1 << 20) - 1) >> 20);
    return true;
}

void backup_take(struct procedure_call *c, const char *type)
{
    struct backup_settings settings;

    if (c->request != NO_REQUEST || !backup_configured(c->view->config, &settings)) {
        procedure_say(c, c->request != NO_REQUEST ? "Canceled on request" : "Canceled: backups are turned off");
        procedure_end(c, PROCEDURE_CANCELED, "");
    } else if (c->at == BACKUP_TAKE) {
        if (await_backup(c, type))
            procedure_end(c, PROCEDURE_SUCCEEDED, "");
    } else if (c->at == BACKUP_PAUSE && c->waited_ms < PAUSE_MS) {
        procedure_wait(c, NULL, "it pauses before the next attempt");
    } else if (procedure_earlier_jobs_ended(c)) { /* pgBackRest's lock does not keep hosts apart (S41) */
        choose(c, &settings, type);
    }
}

void backup_next(struct procedure_call *c)
{
    backup_take(c, c->given.backup.type);
}
