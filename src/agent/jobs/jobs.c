/* Runs the procedure's job and, once backups are set up, the periodic check of the repository, and its server on the
 * member that holds it. The check also writes pgBackRest's configuration, so it is repeated when its input changes.
 * A new primary also runs the job that archives the WAL that it has received, a standby the one that warms its caches,
 * and every member the one that compares its files. */

#include "pgquorum/agent/jobs.h"
#include "pgquorum/base/scoped.h"

#include "agent/postgres/archive/received_wal.h"
#include "agent/postgres/conf/connections.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/pg.h"
#include "os/child.h"
#include "os/sqlrun.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/findings/trials.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/policy/comparison.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/replace_gate.h"
#include "pgquorum/agent/policy/warm.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/status.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    POLL_MS = 500,
    SERVER_PAUSE_MS = 2000,
    ROOM_PAUSE_MS = 60000,
    RECEIVED_DELAY_MS = 3000, /* the clients that have waited for the promotion go first */
    RECHECK_S = 10,           /* at the latest, after an error, a gap or a promotion */
    QUICK_RECHECK_S = 1,      /* after the first errors, ... */
    QUICK_RECHECKS = 5,       /* ... which fill the grace of repository_unusable */
    BACKUP_STALL_MS = 600000,
    JOB_SILENCE_MS = 3600000,
    CHECK_SILENCE_MS = 120000
};

struct run {
    struct jobs *jobs;
    struct child *child; /* NULL: none runs */
    json_t *input;       /* NULL: none was started, or it was canceled */
    json_t *report;      /* a job_status */
    uint64_t heard_ms;
};

struct jobs {
    struct jobs_config cfg;
    unsigned open_handles;
    uint64_t now_ms, poll_ms;
    uint64_t idle_version;             /* the procedures' version at the last moment when none could take a backup */
    uint64_t scrubbed_us, reported_us; /* as in struct damage_record */
    uint64_t restarted_version;        /* of the last scrub that a report of damage has restarted */
    struct run *job, *beside;          /* of the running procedure, and of a suspended one; they point into `pair` */
    struct run pair[2], check, server, warm, compare, room, received;
    uint32_t primary_timeline;  /* on which this member was last seen as the primary, ... */
    uint64_t primary_ms;        /* ... and since when */
    uint32_t received_timeline; /* for which "archive_received" has last succeeded */
    unsigned gaps_filled;       /* by that job */
    unsigned check_failures;    /* in a row */
    struct warm_schedule schedule;
    unsigned standbys; /* how many standbys could warm their caches when the round began */
    struct comparison_schedule comparisons;
    json_t *comparison; /* the result that nobody has taken yet */
};

/* ---- what a job is told ---- */

enum secrets {
    NO_SECRETS,
    MEMBER_LOGINS, /* a comparison reads the other members' files */
    ROLE_SECRETS,  /* a promotion sets the passwords of the agent's roles */
    RAFT_SECRETS
}; /* an upgrade's bundle goes through the Raft port */

static enum secrets secrets_of(const char *name)
{
#define JOB(kind, function, repository, secrets) \
    if (strcmp(name, kind) == 0)                 \
        return secrets;
#include "pgquorum/agent/jobs.def"
#undef JOB
    return NO_SECRETS;
}

static json_t *params_json(const struct sql_params *params)
{
    json_t *login = json_object();

    for (unsigned i = 0; i < params->n; i++)
        json_add_text(login, params->keys[i], params->values[i]);
    return login;
}

/* Returns the superuser's connection parameters for `server`, or for the local server if that is NULL. */
static json_t *login_json(struct pg *pg, const struct pg_upstream *server, const char *application)
{
    struct sql_params params = {.n = 0};

    if (server == NULL)
        settings_local_params(pg, &params, application, NULL);
    else if (settings_server_params(pg, server, &pg->config->postgresql.superuser, 0, &params))
        sql_param(&params, "application_name", application);
    return params_json(&params);
}

static bool server_runs(const struct agent_member *m)
{
    return m->status != NULL && !m->absent && m->status->state == PG_RUNNING;
}

/* Whether the member's WAL positions mean the same as the leader's, and it will reach them soon. */
static bool follows(const struct agent_member *m, const struct agent_member *leader)
{
    uint32_t apart = OBSTACLE_BIT(OBSTACLE_DIVERGED) | OBSTACLE_BIT(OBSTACLE_UNCOMPARED);

    if (leader == NULL || !server_runs(leader) || !server_runs(m))
        return false;
    return (leader->status->role == ROLE_PRIMARY || leader->status->streaming) &&
           m->status->system_id == leader->status->system_id && m->status->timeline == leader->status->timeline &&
           (m->leader || (m->status->obstacles & apart) == 0) && !m->status->replay_delayed &&
           !m->status->replay_paused;
}

/* Whether this member compares its files with those of `m` between scrubs. The leader compares itself with each
 * standby. A standby therefore needs only the leader, unless one of the two lacks pages. */
static bool is_partner(const struct agent *agent, const struct agent_member *m, const struct agent_member *leader)
{
    if (m->self || !follows(m, leader))
        return false;
    if (m->leader || !m->status->streaming)
        return m->leader;
    return leader->self || member_status_completeness(leader->status) == DATA_INCOMPLETE ||
           member_status_completeness(agent_self(agent)) == DATA_INCOMPLETE;
}

static json_t *comparison_login(struct pg *pg, const struct forecast_member *m, const struct config_role *role)
{
    struct sql_params params = {.n = 0};
    json_t *login;

    if (m->shown.self)
        settings_local_params(pg, &params, NULL, NULL);
    else if (!server_runs(&m->shown) || m->candidate.address.host[0] == '\0' ||
             !settings_server_params(pg, &m->candidate.address, role, 0, &params))
        return NULL;
    login = params_json(&params);
    json_add_text(login, "application_name", "pgquorum compare");
    json_add(login, "options", json_sprintf("%s -c statement_timeout=1min -c lock_timeout=1s", params.options));
    return login;
}

/* Adds the members to compare with, and two logins for each. The rewind role may read files on every member, but
 * perhaps not connect to every database, so the job also gets the superuser's login. */
static void add_for_comparison(json_t *host, const struct jobs *j, bool all_members)
{
    struct forecast *f = forecast_new(j->cfg.agent);
    const struct forecast_member *holder = f != NULL ? forecast_holder(f) : NULL;
    const struct agent_member *leader = holder != NULL ? &holder->shown : NULL;

    if (f == NULL)
        return;
    json_add(host, "others", json_array());
    EACH_OF(f->members, f->members_nr, m) {
        json_auto_t *member = json_pack("{s:s, s:b, s:b}", "name", m->shown.name, "leads", m == holder, "follows",
                                        follows(&m->shown, leader));

        json_add_true(member, "trails", !follows(&m->shown, leader) || !(m == holder || m->shown.status->streaming));
        json_add(member, "login", comparison_login(j->cfg.pg, m, settings_rewind_role(j->cfg.pg)));
        if (!m->shown.self)
            json_add(member, "superuser", comparison_login(j->cfg.pg, m, &j->cfg.pg->config->postgresql.superuser));
        if (m == holder)
            json_object_set(host, "leader", json_object_get(member, "login"));
        if (m->shown.self)
            json_object_set(host, "self", member);
        else if (!m->candidate.witness && (all_members || is_partner(j->cfg.agent, &m->shown, leader)))
            json_array_append(json_object_get(host, "others"), member);
    }
    free(f);
}

static json_t *roles_json(const struct config *c)
{
    const struct config_role *roles[] = {&c->postgresql.superuser, &c->postgresql.replication, &c->postgresql.rewind};
    const char *attributes[] = {"SUPERUSER LOGIN", "REPLICATION LOGIN", "LOGIN"};
    const json_t *rotated = json_object_get(json_object_get(c->managed, "postgres"), "values");
    json_t *all = json_array();

    if (rotated != NULL) { /* by `rotate --postgres`; it is no role of the agent's, so it gets no attributes */
        json_array_append_new(all, json_pack("{s:s, s:O}", "username", "postgres", "password",
                                             json_object_get(rotated, "bootstrap.superuser.password")));
    }
    for (size_t i = 0; i < sizeof(roles) / sizeof(roles[0]); i++) {
        if (roles[i]->username != NULL) {
            json_array_append_new(all, json_pack("{s:s, s:s*, s:s}", "username", roles[i]->username, "password",
                                                 roles[i]->password, "attributes", attributes[i]));
        }
    }
    return all;
}

static void add_for_bundle(json_t *host, const struct pg *pg, const struct config_raft *raft)
{
    char conf[PG_PATH_LEN];

    settings_conf_path(pg, conf);
    json_add_text(host, "config_file", conf);
    json_add(host, "raft",
             json_pack("{s:s*, s:s*, s:s*, s:s*, s:s*, s:s*}", "password", raft->password, "accepted_password",
                       raft->accepted_password, "certfile", raft->certfile, "keyfile", raft->keyfile,
                       "keyfile_password", raft->keyfile_password, "cafile", raft->cafile));
}

/* Builds the input that a job reads: its arguments, this host's settings, and the secrets that its kind needs. */
/* The timelines that the newest failovers have left without all WAL of their primary, which may have archived more. */
static json_t *abandoned_timelines(const struct state *s)
{
    enum { FAILOVERS_MAX = 8 };
    json_t *timelines = json_array();

    for (unsigned i = s->history_nr > FAILOVERS_MAX ? s->history_nr - FAILOVERS_MAX : 0; i < s->history_nr; i++) {
        if (s->history[i].promised_lsn != PROMISED_ALL)
            json_array_append_new(timelines, json_integer(s->history[i].timeline));
    }
    return timelines;
}

/* Whether a member has given up unarchived WAL, or may have and cannot say. Otherwise a former primary's last segments
 * are only late, as for some seconds after each switchover. */
static bool may_have_given_up_wal(const struct jobs *j)
{
    struct agent_member members[MEMBERS_MAX];
    unsigned nr = agent_members(j->cfg.agent, members, MEMBERS_MAX);

    EACH_OF(members, nr, m) {
        bool is_silent = m->status == NULL || m->absent;

        if (m->record != NULL && m->record->role == MEMBER_WITNESS)
            continue;
        if (is_silent ? j->cfg.pg->outage.consent : m->status->archive.given_up[0] != '\0')
            return true;
    }
    return false;
}

static json_t *host_json(const struct jobs *j, const struct job_request *request)
{
    const struct config *c = agent_config(j->cfg.agent);
    const struct state *s = agent_state(j->cfg.agent);
    json_t *host =
        json_pack("{s:s, s:s, s:s, s:O*, s:O*, s:[]}", "name", c->name, "scope", c->scope, "state_dir",
                  c->raft.data_dir, "settings", json_object_get(agent_dynconf(j->cfg.agent)->document, "backup"),
                  "arguments", request->arguments, "members");
    struct pg *pg = j->cfg.pg;

    for (const struct state_member *m = s->members; m < s->members + s->members_nr; m++) {
        json_array_append_new(json_object_get(host, "members"),
                              json_pack("{s:s, s:s, s:b}", "name", m->name, "address", m->raft_addr, "witness",
                                        m->role == MEMBER_WITNESS));
    }
    if (pg != NULL) {
        json_object_update_new(host, json_pack("{s:s, s:s, s:s*, s:i, s:o, s:O}", "data_dir", pg->data_dir,
                                               "config_dir", pg->config_dir, "bin_dir", pg_bin_dir(pg), "major",
                                               (int)pg->major, "login", login_json(pg, NULL, "pgquorum backup"),
                                               "postgresql", c->postgresql.settings));
    }
    json_object_set(host, "dynamic", json_object_get(agent_dynconf(j->cfg.agent)->document, "postgresql"));
    json_add(host, "timeline", json_integer(s->lock.timeline));
    if (strcmp(request->kind, "check") == 0) {
        const struct state_procedure *running = state_running_procedure(&s->procedures);

        json_add_true(host, "restore_runs", running != NULL && same_text(running->kind, PROCEDURE_RESTORE));
        json_add(host, "abandoned", abandoned_timelines(s));
        /* Another archive_command may have discarded WAL, and received WAL may have closed a gap. Either repeats the
         * check at once. */
        json_add(host, "archive_changes", json_integer(pg != NULL ? pg->archive.command_changes + j->gaps_filled : 0));
        json_add(host, "archive_mode", json_integer(pg != NULL ? pg->archive.mode : ARCHIVE_UNKNOWN)); /* likewise */
        json_add_true(host, "expects_fork", pg != NULL && may_have_given_up_wal(j));
        if (pg != NULL && pg->facts.archive.given_up[0] != '\0') {
            json_add_text(host, "given_up", pg->facts.archive.given_up);
            json_add(host, "given_up_system", json_sprintf("%" PRIu64, pg->facts.system_id));
        }
    }
    if (strcmp(request->kind, "scrub") == 0) {
        json_add(host, "scrubbed_us", json_integer((json_int_t)j->scrubbed_us));
        json_add(host, "reported_us", json_integer((json_int_t)j->reported_us));
    }
    json_add_text(host, "configured_bin_dir", c->postgresql.bin_dir);
    json_add_true(host, "standby_cluster", agent_dynconf(j->cfg.agent)->standby_cluster != NULL);
    if (secrets_of(request->kind) == ROLE_SECRETS)
        json_object_set_new(host, "roles", roles_json(c));
    if (pg != NULL && secrets_of(request->kind) == RAFT_SECRETS)
        add_for_bundle(host, pg, &c->raft);
    if (pg != NULL && secrets_of(request->kind) == MEMBER_LOGINS)
        add_for_comparison(host, j, request->procedure != 0);
    return host;
}

/* ---- one process ---- */

static void publish(struct jobs *j, json_t *report, void (*to)(struct agent *a, const char *text))
{
    text_auto *text = json_dumps(report, JSON_COMPACT);

    to(j->cfg.agent, text);
}

static void publish_check(struct jobs *j)
{
    const char *error = job_error_of(j->check.report);
    json_t *result = job_status_of(j->check.report).result, *summary;

    if (error[0] != '\0' && strcmp(error, repository_report_of(j->cfg.local->repository).error) != 0)
        log_warning(j->cfg.log, "backups: %s", error);
    j->check_failures = error[0] != '\0' ? j->check_failures + 1 : 0;
    /* After an error, the backups that were last seen stay. */
    if (result != NULL || j->cfg.local->repository == NULL) {
        json_replace(&j->cfg.local->repository, result != NULL ? json_incref(result) : json_object());
    }
    json_add_text(j->cfg.local->repository, "error", error);
    json_object_set(j->cfg.local->repository, "version", json_object_get(j->check.report, "version"));
    summary = json_copy(j->cfg.local->repository);
    json_object_del(summary, "backups");
    publish(j, summary, agent_publish_repository);
    json_decref(summary);
}

/* A cold standby is no fault, so an error is only logged, and only when it changes. */
static void note_warm(struct jobs *j)
{
    json_t *given = job_status_of(j->warm.report).result;
    struct warm_result result = warm_result_of(given);
    const char *error = job_error_of(j->warm.report);

    warm_ended(&j->schedule, given != NULL ? &result : NULL, j->standbys, j->now_ms);
    if (j->warm.input == NULL)
        return;
    if (given == NULL && !same_text(job_error_of(j->cfg.local->warm), error))
        log_info(j->cfg.log, "warm_standbys: %s", error);
    json_replace(&j->cfg.local->warm, json_incref(j->warm.report));
}

/* A busy or restarting server makes a comparison fail now and then, so only a lasting error is passed on. */
static void note_comparison(struct jobs *j)
{
    json_t *given = job_status_of(j->compare.report).result;
    struct comparison result = comparison_of(given);

    if (j->compare.input == NULL)
        return;
    if (given == NULL)
        log_info(j->cfg.log, "job compare: %s", job_error_of(j->compare.report));
    comparison_ended(&j->comparisons, given != NULL ? &result : NULL, j->now_ms);
    if (j->comparisons.failures < COMPARISON_FAILURES)
        json_object_del(given, "error");
    json_replace(&j->comparison, json_incref(given));
}

json_t *jobs_take_comparison(struct jobs *j)
{
    json_t *result = j->comparison;

    j->comparison = NULL;
    return result;
}

void jobs_note_damage(struct jobs *j, struct damage_record record)
{
    j->scrubbed_us = record.scrubbed_us;
    j->reported_us = record.reported_us;
}

static void note_received(struct jobs *j)
{
    json_t *given = job_status_of(j->received.report).result;

    if (given == NULL || j->received.input == NULL)
        return;
    j->received_timeline = (uint32_t)received_arguments_of(json_object_get(j->received.input, "arguments")).timeline;
    if (received_result_of(given).archived > 0 || repository_report_of(j->cfg.local->repository).before_fork)
        j->gaps_filled++;
    if (j->received_timeline == j->cfg.pg->facts.timeline)
        received_wal_release(j->cfg.pg);
}

static void reported(struct run *r)
{
    if (r == r->jobs->job)
        publish(r->jobs, r->report, agent_publish_job);
    else if (r == &r->jobs->warm && r->child == NULL)
        note_warm(r->jobs);
    else if (r == &r->jobs->compare && r->child == NULL)
        note_comparison(r->jobs);
    else if (r == &r->jobs->received && r->child == NULL)
        note_received(r->jobs);
    else if (r == &r->jobs->check && r->input != NULL && (r->child == NULL || job_status_of(r->report).error != NULL))
        publish_check(r->jobs);
}

static void set_error(struct run *r, const char *error)
{
    struct job_status status = job_status_of(r->report);
    char text[ERRMSG_LEN];

    snprintf(text, sizeof(text), "%s", error);
    utf8_sanitize(text, strlen(text));
    if (status.result == NULL && status.error == NULL)
        json_add_text(r->report, "error", text);
}

/* A job prints JSON objects, which are merged into its report. Any other line goes to the log. */
static void line_read(void *ctx, bool is_error, const char *line)
{
    struct run *r = ctx;
    json_t *news = is_error ? NULL : json_loads(line, 0, NULL);

    r->heard_ms = r->jobs->now_ms;
    if (news != NULL)
        json_object_del(r->report, "stalled");
    if (json_object_update_new(r->report, news) == 0)
        reported(r);
    else
        log_info(r->jobs->cfg.log, "job %s: %s", job_status_of(r->report).kind, line);
}

static void ended(void *ctx, const struct child_result *result)
{
    struct run *r = ctx;
    const struct jobs *j = r->jobs;
    bool logs_errors = r == j->job || r == j->beside || r == &j->server || r == &j->room || r == &j->received;
    struct job_status status = job_status_of(r->report);

    r->child = NULL;
    r->heard_ms = r->jobs->now_ms;
    status.running = status.stalled = false;
    status.progress = NULL;
    json_struct_write(job_status_keys(), &status, r->report);
    set_error(r, result->err != 0 ? result->errmsg : "the job has ended without a result");
    if (logs_errors && r->input != NULL && job_status_of(r->report).error != NULL)
        log_warning(r->jobs->cfg.log, "job %s: %s", job_status_of(r->report).kind, job_error_of(r->report));
    reported(r);
}

/* Takes ownership of `input`. The job runs /proc/self/exe, because an upgrade may have replaced the program's file. */
static void start(struct run *r, const struct job_request *request, json_t *input)
{
    text_auto *text = json_dumps(input, JSON_COMPACT);
    struct child_options options = {.argv = (const char *[]){"/proc/self/exe", "backup-job", request->kind, NULL},
                                    .input = text != NULL ? text : "",
                                    .own_login = true,
                                    .line = line_read};
    struct child_result failure = {0};

    json_decref(r->input);
    json_decref(r->report);
    r->input = input;
    r->report = job_status_json((struct job_status){
        .procedure = request->procedure, .version = request->version, .kind = request->kind, .running = true});
    r->heard_ms = r->jobs->now_ms;
    failure.err = child_start(r->jobs->cfg.loop, &r->jobs->open_handles, &options, ended, r, &r->child, failure.errmsg);
    if (failure.err != 0)
        ended(r, &failure);
    else
        reported(r);
}

static void cancel(struct run *r)
{
    json_replace(&r->input, NULL);
    if (r->child == NULL)
        return;
    if (job_status_of(r->report).error == NULL) /* the job's further output answers no request */
        json_object_set_new(r->report, "version", json_integer(0));
    child_cancel(r->child);
}

static void end_if_silent(struct run *r, uint64_t limit_ms, const char *error)
{
    if (r->child == NULL || r->jobs->now_ms < r->heard_ms + limit_ms)
        return;
    r->heard_ms = r->jobs->now_ms;
    set_error(r, error);
    reported(r);
    child_cancel(r->child);
}

/* ---- which ones run ---- */

static bool is_of(const struct run *r, uint64_t procedure)
{
    return r->input != NULL && procedure != 0 && job_status_of(r->report).procedure == procedure;
}

static void swap_jobs(struct jobs *j)
{
    struct run *job = j->job;

    j->job = j->beside;
    j->beside = job;
}

/* The job of a suspended procedure goes on unseen, so that the backup can have a job on this member too. */
static void keep_beside(struct jobs *j, const struct job_request *wanted)
{
    uint64_t suspended = agent_procedure_beside(j->cfg.agent);
    struct job_status beside = job_status_of(j->beside->report);
    bool returns = is_of(j->beside, wanted->procedure) && same_text(beside.kind, wanted->kind);

    if (!is_of(j->beside, suspended) && !returns)
        cancel(j->beside);
    if (is_of(j->job, suspended) && j->job->child != NULL && j->beside->child == NULL) {
        swap_jobs(j);
        cancel(j->job);
        json_replace(&j->job->report, NULL);
        agent_publish_job(j->cfg.agent, NULL);
    } else if (returns && j->job->child == NULL) {
        swap_jobs(j);
        cancel(j->beside);
        beside.version = wanted->version;
        json_struct_write(job_status_keys(), &beside, j->job->report);
        reported(j->job);
    }
}

/* The job that follows begins again (place.h). Further reports would keep it from ever reaching the damaged page. */
static void restart_scrub_after_report(struct jobs *j)
{
    struct job_status status = job_status_of(j->job->report);

    if (j->job->child == NULL || j->job->input == NULL || !same_text(status.kind, "scrub") ||
        member_count(j->job->input, "reported_us") == j->reported_us || status.version == j->restarted_version)
        return;
    j->restarted_version = status.version;
    cancel(j->job);
    reported(j->job);
}

static void note_stalled_backup(struct run *r)
{
    struct job_status status = job_status_of(r->report);

    if (r->child == NULL || r->jobs->now_ms < r->heard_ms + BACKUP_STALL_MS || !same_text(status.kind, "backup") ||
        status.stalled)
        return;
    log_warning(r->jobs->cfg.log, "job backup: no progress for ten minutes");
    status.stalled = true;
    json_struct_write(job_status_keys(), &status, r->report);
    reported(r);
}

static void run_job(struct jobs *j)
{
    static const char silent[] = "the job has made no progress for an hour";
    const struct job_request *wanted = agent_wanted_job(j->cfg.agent);
    bool same;

    keep_beside(j, wanted);
    restart_scrub_after_report(j);
    same = wanted->version != 0 && job_status_of(j->job->report).version == wanted->version &&
           same_text(job_status_of(j->job->report).kind, wanted->kind);
    if (!same && j->job->child != NULL)
        cancel(j->job);
    else if (!same && wanted->version != 0)
        start(j->job, wanted, host_json(j, wanted));
    note_stalled_backup(j->job);
    end_if_silent(j->job, JOB_SILENCE_MS, silent);
    end_if_silent(j->beside, JOB_SILENCE_MS, silent);
}

/* Keeps a job running, or repeats it after a pause, with the current input. */
static void repeat(struct run *r, const struct job_request *request, uint64_t pause_ms)
{
    json_auto_t *input = host_json(r->jobs, request);

    if (!json_equal(input, r->input) || job_status_of(r->report).version != request->version)
        cancel(r);
    if (r->child == NULL && (r->input == NULL || r->jobs->now_ms >= r->heard_ms + pause_ms))
        start(r, request, json_incref(input));
}

/* An error counts as lasting until the next check. So a new one is checked again at once: the repository may have been
 * away only for a moment, as while its server restarts with a new certificate. */
static int64_t check_pause_s(const struct jobs *j, const struct backup_settings *settings)
{
    struct repository_report seen = repository_report_of(j->cfg.local->repository);
    bool primary = j->cfg.pg != NULL && j->cfg.pg->facts.run == PG_RUN_UP && !j->cfg.pg->facts.recovery;

    if (j->check_failures > 0 && j->check_failures <= QUICK_RECHECKS)
        return QUICK_RECHECK_S;
    if (seen.error[0] != '\0' || seen.unprotected[0] != '\0' || seen.before_fork || (primary && seen.gaps == NULL))
        return MIN(RECHECK_S, settings->check_every_s);
    return settings->check_every_s;
}

static void run_repository(struct jobs *j)
{
    const struct state_procedures *procedures = &agent_state(j->cfg.agent)->procedures;
    const struct state_procedure *running = state_running_procedure(procedures);
    const struct dynconf *dynconf = agent_dynconf(j->cfg.agent);
    struct backup_settings settings;
    bool configured = backup_configured(dynconf->document, &settings);
    bool holds = configured && settings.type == REPOSITORY_MEMBER &&
                 strcmp(settings.place, agent_config(j->cfg.agent)->name) == 0;

    if (dynconf->provisional)
        return;
    if (running == NULL || procedure_is_long(running))
        j->idle_version = procedures->version;
    if (holds)
        repeat(&j->server, &(struct job_request){.kind = "serve"}, SERVER_PAUSE_MS);
    else
        cancel(&j->server);
    if (configured && (j->cfg.pg != NULL || holds)) {
        repeat(&j->check, &(struct job_request){.kind = "check", .version = j->idle_version},
               (uint64_t)check_pause_s(j, &settings) * 1000);
        end_if_silent(&j->check, CHECK_SILENCE_MS, "the repository has not answered for two minutes");
    } else {
        cancel(&j->check);
        json_replace(&j->cfg.local->repository, NULL);
        agent_publish_repository(j->cfg.agent, NULL);
    }
}

/* Once for each timeline, and again after a restart of the agent. Without older WAL in pg_wal, it ends at once. */
static void run_archive_received(struct jobs *j)
{
    const struct pg *pg = j->cfg.pg;
    json_auto_t *arguments = NULL;

    if (pg == NULL || !pg_is_open(&pg->facts) || !pg->archive.own || pg->archiving == NULL ||
        pg->control.wal_block_size == 0) {
        cancel(&j->received);
        return;
    }
    if (j->primary_timeline != pg->facts.timeline) {
        j->primary_timeline = pg->facts.timeline;
        j->primary_ms = j->now_ms;
    }
    if (j->received_timeline == pg->facts.timeline || j->now_ms < j->primary_ms + RECEIVED_DELAY_MS)
        return;
    arguments = received_arguments_json((struct received_arguments){.timeline = pg->facts.timeline,
                                                                    .segment_size = pg->facts.control.wal_segment_size,
                                                                    .block_size = pg->control.wal_block_size});
    repeat(&j->received, &(struct job_request){.kind = "archive_received", .arguments = arguments},
           (uint64_t)RECHECK_S * 1000);
    end_if_silent(&j->received, ARCHIVE_COMMAND_MS, "the repository has not answered for five minutes");
}

static uint64_t cache_intake(const struct member_status *primary)
{
    json_auto_t *tried = primary->server_version < 150000 ? trial_result(primary, TRIAL_server) : NULL;

    return tried != NULL ? member_count(tried, "cache_intake") : primary->cache_intake;
}

/* Only a member that could take over warms its caches. */
static void begin_warm(struct jobs *j, const struct warm_source *source)
{
    struct forecast *f = forecast_new(j->cfg.agent);
    const struct forecast_member *holder = f != NULL ? forecast_holder(f) : NULL;
    struct ha_peer self;

    if (holder != NULL)
        candidate_self(&f->view, &self);
    if (holder != NULL && eligible_for(&f->view, &self, LEAD_HANDOVER)) {
        j->schedule.loaded = *source;
        j->standbys = forecast_eligible(f) > 0 ? forecast_eligible(f) : 1;
        start(&j->warm, &(struct job_request){.kind = "warm"},
              json_pack("{s:o, s:o, s:I}", "login", login_json(j->cfg.pg, NULL, "pgquorum warm"), "primary",
                        login_json(j->cfg.pg, &holder->candidate.address, "pgquorum warm"), "rate",
                        (json_int_t)agent_dynconf(j->cfg.agent)->warm_rate));
    }
    free(f);
}

static bool primary_stays(const struct state *s)
{
    return s->lock.phase == LOCK_HELD && (s->request.id == 0 || s->request.scheduled_at_us != 0);
}

/* A round ends when the primary or the rate changes, and no handover waits for it. */
static void run_warm(struct jobs *j)
{
    const struct dynconf *d = agent_dynconf(j->cfg.agent);
    const struct state *s = agent_state(j->cfg.agent);
    const struct member_status *self = agent_self(j->cfg.agent);
    struct warm_source source = {.epoch = s->lock.epoch, .postmaster_us = self->postmaster_start_us};
    struct agent_member members[MEMBERS_MAX];
    bool wanted = d->warm_standbys && !d->pause && self->streaming && primary_stays(s);

    if (!wanted || source.epoch != j->schedule.loaded.epoch || member_count(j->warm.input, "rate") != d->warm_rate)
        cancel(&j->warm);
    end_if_silent(&j->warm, CHECK_SILENCE_MS, "PostgreSQL has not answered for two minutes");
    if (!wanted || j->warm.child != NULL)
        return;
    for (unsigned i = agent_members(j->cfg.agent, members, MEMBERS_MAX); i-- > 0;) {
        if (members[i].leader && !members[i].absent && members[i].status != NULL)
            source.intake = cache_intake(members[i].status);
    }
    if (warm_due(&j->schedule, &source, j->now_ms))
        begin_warm(j, &source);
}

/* What comparison_due() takes as `servers`; 0 if this member cannot compare itself with any other now. */
static uint64_t compared_servers(const struct agent *agent)
{
    struct agent_member members[MEMBERS_MAX];
    unsigned nr = agent_members(agent, members, MEMBERS_MAX);
    const struct agent_member *leader = FIRST_OF(members, nr, m, m->leader), *self = FIRST_OF(members, nr, m, m->self);
    uint64_t partners = 0;

    if (self == NULL || !follows(self, leader) || !(self->leader || self->status->streaming))
        return 0;
    EACH_OF(members, nr, m) {
        if (is_partner(agent, m, leader))
            partners += m->status->postmaster_start_us;
    }
    return partners != 0 ? partners + self->status->login_settings : 0;
}

/* The comparison is canceled when the primary is about to change, so that nothing waits for it. */
static void run_comparison(struct jobs *j)
{
    static const struct job_request request = {.kind = "compare"};
    const struct state *s = agent_state(j->cfg.agent);
    uint64_t servers = j->cfg.pg != NULL && primary_stays(s) ? compared_servers(j->cfg.agent) : 0;

    if (servers == 0 || s->lock.epoch != j->comparisons.epoch)
        cancel(&j->compare);
    end_if_silent(&j->compare, CHECK_SILENCE_MS, "the comparison of files has made no progress for two minutes");
    if (servers != 0 && j->compare.child == NULL && comparison_due(&j->comparisons, s->lock.epoch, servers, j->now_ms))
        start(&j->compare, &request, host_json(j, &request));
}

static void run_make_room(struct jobs *j)
{
    static const struct job_request request = {.kind = "make_room"};
    const struct pg *pg = j->cfg.pg;
    bool rested = j->room.input == NULL || j->now_ms >= j->room.heard_ms + ROOM_PAUSE_MS;
    struct forecast *f;

    if (pg == NULL || !pg->facts.disk_low || !pg_keeps_old_data(&pg->facts) || j->room.child != NULL || !rested)
        return;
    f = forecast_new(j->cfg.agent);
    if (f != NULL && old_data_gives_way(&f->view))
        start(&j->room, &request, host_json(j, &request));
    free(f);
}

void jobs_run(struct jobs *j, uint64_t now_ms)
{
    j->now_ms = now_ms;
    run_job(j);
    if (now_ms < j->poll_ms)
        return;
    j->poll_ms = now_ms + POLL_MS;
    run_repository(j);
    run_archive_received(j);
    run_warm(j);
    run_comparison(j);
    run_make_room(j);
}

struct jobs *jobs_new(const struct jobs_config *cfg)
{
    struct jobs *j = malloc(sizeof(*j));

    if (j != NULL) {
        *j = (struct jobs){.cfg = *cfg};
        j->job = &j->pair[0];
        j->beside = &j->pair[1];
        j->job->jobs = j->beside->jobs = j;
        j->check.jobs = j->server.jobs = j->warm.jobs = j->compare.jobs = j->room.jobs = j->received.jobs = j;
    }
    return j;
}

static void run_close(struct run *r)
{
    cancel(r);
    if (r->child != NULL)
        child_detach(r->child);
    json_decref(r->report);
}

void jobs_close(struct jobs *j)
{
    if (j == NULL)
        return;
    run_close(j->job);
    run_close(j->beside);
    run_close(&j->check);
    run_close(&j->server);
    run_close(&j->warm);
    run_close(&j->compare);
    run_close(&j->room);
    run_close(&j->received);
}

void jobs_free(struct jobs *j)
{
    if (j == NULL)
        return;
    json_decref(j->cfg.local->repository);
    json_decref(j->cfg.local->warm);
    json_decref(j->comparison);
    free(j);
}
