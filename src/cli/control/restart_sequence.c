/* Restarts members one at a time. A rolling restart is a procedure of the cluster. Patroni's plain restart is a request
 * to each member, between which this command waits for the standby to stream again. */

#include "restart_sequence.h"

#include "cli/wait.h"
#include "os/clock.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/status.h"

#include <stdio.h>
#include <stdlib.h>

/* ---- the wait for a standby ---- */

/* What the procedure needs of a /patroni document. */
static void read_status(const struct api_status *status, struct member_status *s)
{
    if (status->state >= API_SERVER_STATES)
        s->state = (enum pg_state)(status->state - API_SERVER_STATES);
    if (status->role >= API_SERVER_ROLES)
        s->role = (enum pg_role)(status->role - API_SERVER_ROLES);
    s->streaming = status->replication_state == API_STREAMING;
    s->in_archive_recovery = status->replication_state_text[0] != '\0';
    s->flush_lsn = (uint64_t)status->xlog.location.value;
    s->replayed_lsn = (uint64_t)status->xlog.replayed_location.value;
    snprintf(s->task, sizeof(s->task), "%s", status->pgquorum.task);
    snprintf(s->reason, sizeof(s->reason), "%s", status->pgquorum.reason);
    if (s->state == PG_STARTING || s->state == PG_START_FAILED)
        snprintf(s->procedure_error, sizeof(s->procedure_error), "%s", status->pgquorum.failure);
}

/* Asks the member itself, since what the others know of it may be from before its restart. */
static void survey(const struct cli *cli, const struct api_member *member, struct member_status *s,
                   struct procedure_view *view)
{
    document_auto struct api_status status = api_status_take(member_get_json(cli, member, "/patroni"));

    member_status_close(s);
    read_status(&status, s);
    s->postmaster_start_us = 1; /* it differs from the recorded 0, which says that the restart is over */
    s->procedure_version = view->version;
    view->members[0] = (struct procedure_member){.name = member->name,
                                                 .status = status.present ? s : NULL,
                                                 .leader = s->role == ROLE_PRIMARY || s->role == ROLE_STANDBY_LEADER,
                                                 .may_lead = member_may_lead(member)};
    view->now_ms = monotonic_ms();
}

static struct state_procedure record_of_restart(const struct cli *cli, const struct api_member *member)
{
    json_auto_t *arguments = json_pack("{s:s*}", "timeout", cli_text(cli, "timeout"));
    struct member_status before = {.streaming = true};
    struct state_procedure record;

    snprintf(before.name, sizeof(before.name), "%s", member->name);
    record = single_restart_record(&before);
    record.arguments = json_dumps(arguments, 0);
    return record;
}

/* The procedure for a single restart decides when the standby is back and when to give up. Its record stays in this
 * process. */
static bool streams_again(const struct cli *cli, const struct api_member *member)
{
    struct state_procedure p = record_of_restart(cli, member);
    struct procedure_view view = {.version = 1, .members_nr = 1};
    struct wait wait = wait_begin(cli, NULL, WAIT_FOREVER, PROCEDURE_POLL_MS);
    struct member_status status = {0};
    struct procedure_clock clock = {0};
    struct progress shown = {0};

    while (p.state == PROCEDURE_RUNNING && p.arguments != NULL) {
        struct procedure_step step;
        document_auto struct json_pool pool = {0};
        const char *const *log;
        size_t log_nr;

        survey(cli, member, &status, &view);
        procedure_next(&view, &p, &clock, &step);
        if (step.changed) {
            state_procedure_close(&p);
            p = step.record;
            view.version++;
        }
        log = json_pool_texts(&pool, json_pool_keep(&pool, procedure_log(&p, &status)), &log_nr);
        progress_show(cli, &shown, log, log_nr, step.waiting);
        if (!step.changed)
            (void)wait_again(&wait);
    }
    if (p.state != PROCEDURE_SUCCEEDED)
        result_fail(cli, "%s does not stream again after its restart", member->name);
    member_status_close(&status);
    state_procedure_close(&p);
    return p.state == PROCEDURE_SUCCEEDED;
}

/* ---- requests to one member ---- */

enum outcome { RESTARTED, SKIPPED, FAILED };

bool restart_request(const struct cli *cli, const struct api_member *member, const char *body, int wanted,
                     enum text_code *ret_code)
{
    const char *name = member->name;
    char text[CLI_TEXT_LEN];
    enum text_code code;
    int status = member_call(cli, member, "POST", "/restart", body, RESTART_MS, text, sizeof(text), &code);

    if (ret_code != NULL)
        *ret_code = code;
    if (status == wanted || code == CODE_OUTCOME_UNKNOWN)
        result_set_changed(cli, true);
    if (status == 409)
        cli_say_failure(cli, "Failed: another restart is already scheduled on member %s", name);
    else if (status != wanted)
        cli_say_failure(cli, "Failed: restart for member %s, status code=%d, (%s)", name, status, text);
    return status == wanted;
}

static enum outcome request_restart(const struct cli *cli, const struct api_member *member, const char *body)
{
    enum text_code code;

    if (restart_request(cli, member, body, 200, &code))
        return RESTARTED;
    return code == CODE_RESTART_UNFIT ? SKIPPED : FAILED;
}

/* ---- the subcommand's two ways ---- */

int restart_in_turn(const struct cli *cli, const struct selection *members, const char *body)
{
    struct selection queue = {0};
    char names[MEMBERS_MAX * (NAME_LEN + 2)];
    enum outcome outcome = RESTARTED;
    int rv = 0;

    for (int leaders = 0; leaders <= 1; leaders++) {
        EACH_SELECTED(members, member) {
            if (member_is_leader(member) == (leaders == 1))
                selection_add(&queue, member);
        }
    }
    while (outcome != FAILED && queue.nr > 0) {
        const struct api_member *member = queue.members[0];

        outcome = request_restart(cli, member, body);
        if (outcome == RESTARTED)
            cli_say(cli, "Success: restart on member %s", member->name);
        fflush(cli->io.out);
        if (outcome == RESTARTED && members->nr > 1 && member->state == API_STREAMING && !streams_again(cli, member))
            outcome = FAILED;
        rv |= outcome != RESTARTED;
        selection_remove(&queue, 0);
    }
    members_names(&queue, names, sizeof(names));
    if (queue.nr > 0)
        cli_say_failure(cli, "Stopped at the first failure; not restarted: %s", names);
    return rv;
}

/* "15.4" is 150004. */
static int version_number(const char *text)
{
    char *rest;
    long major = strtol(text, &rest, 10);

    return *rest == '.' ? (int)(major * 10000 + strtol(rest + 1, NULL, 10)) : 0;
}

int restart_rolling(const struct cli *cli, const struct cluster *cluster, const struct selection *members,
                    const char *version)
{
    static const char stopped[] = "the rolling restart has stopped; remove the cause and run the command again";
    json_auto_t *arguments = NULL;
    json_t *names;

    if (cluster_need_quorum(cli, cluster) != 0)
        return 1;
    if (cluster_paused(cluster))
        return cli_error(cli, "a rolling restart is not possible in maintenance mode: run `pgquorum resume` first");
    names = json_array();
    EACH_SELECTED(members, member)
        json_array_append_new(names, json_string(member->name));
    arguments = json_pack("{s:o, s:b, s:i, s:s*}", "members", names, "pending", cli_flag(cli, "pending"), "older_than",
                          version_number(version), "timeout", cli_text(cli, "timeout"));
    return procedure_run_with_log(cli, cluster, PROCEDURE_ROLLING_RESTART, arguments, stopped);
}
