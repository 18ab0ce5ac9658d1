/* Restarts members one at a time. A rolling restart normally runs as a procedure in the cluster. Where that is
 * unavailable, as with older agents, this command runs the same procedure itself. It keeps the record in memory, and
 * asks each member for its own state, since what the others know of it may be from before its restart. */

#include "restart_sequence.h"

#include "cli/wait.h"
#include "os/clock.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/status.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { CANDIDATE_MS = 60000 }; /* for a standby to become eligible */

struct sequence {
    const struct cli *cli;
    const json_t *rows; /* of /cluster, in the order of view.members */
    bool rolling;
    struct procedure_view view;
    struct member_status statuses[MEMBERS_MAX];
};

/* What the procedures need of a /patroni document. */
static void read_status(const json_t *document, struct member_status *s)
{
    const json_t *own = json_object_get(document, "pgquorum"), *xlog = json_object_get(document, "xlog");
    const char *started = member_text(document, "postmaster_start_time");

    for (enum pg_state state = PG_INITDB; state <= PG_CRASHED; state++)
        s->state = member_is(document, "state", pg_state_text(state)) ? state : s->state;
    for (enum pg_role role = ROLE_REPLICA; role <= ROLE_PROMOTED; role++)
        s->role = member_is(document, "role", pg_role_text(role)) ? role : s->role;
    s->streaming = member_is(document, "replication_state", "streaming");
    s->in_archive_recovery = !member_is(document, "replication_state", "");
    s->server_version = (int)member_count(document, "server_version");
    /* A checksum can stand for the start time, which is only compared for equality. */
    s->postmaster_start_us = crc32c(0, started, strlen(started));
    s->flush_lsn = member_count(xlog, "location");
    s->replayed_lsn = member_count(xlog, "replayed_location");
    s->pending_restart = member_flag(document, "pending_restart");
    s->pending_restart_reason = json_dumps(json_object_get(document, "pending_restart_reason"), 0);
    snprintf(s->task, sizeof(s->task), "%s", member_text(own, "task"));
    snprintf(s->reason, sizeof(s->reason), "%s", member_text(own, "reason"));
    if (s->state == PG_STARTING || s->state == PG_START_FAILED)
        snprintf(s->procedure_error, sizeof(s->procedure_error), "%s", member_text(own, "failure"));
}

static void survey(struct sequence *q)
{
    for (unsigned i = 0; i < q->view.members_nr; i++) {
        const json_t *row = json_array_get(q->rows, i);
        bool reachable = !member_is(row, "state", "unreachable");
        json_auto_t *document = reachable ? member_get_json(q->cli, row, "/patroni") : NULL;
        /* Agents have this route since 0.2.0. */
        json_auto_t *config = document != NULL && q->rolling ? member_get_json(q->cli, row, "/config-status") : NULL;
        struct member_status *s = &q->statuses[i];

        member_status_close(s);
        read_status(document, s);
        /* Outside a rolling restart, the restart is already over. The value 1 differs from the recorded 0, and so says
         * that. */
        s->postmaster_start_us = q->rolling ? s->postmaster_start_us : 1;
        s->procedure_version = q->view.version;
        s->settings_loading = json_is_false(json_object_get(config, "loaded"));
        snprintf(s->config_fallback, sizeof(s->config_fallback), "%s", member_text(config, "config_fallback"));
        q->view.members[i] =
            (struct procedure_member){.name = member_text(row, "name"),
                                      .status = document != NULL ? s : NULL,
                                      .leader = s->role == ROLE_PRIMARY || s->role == ROLE_STANDBY_LEADER,
                                      .may_lead = member_may_lead(row)};
    }
    q->view.now_ms = monotonic_ms();
}

/* ---- requests to one member ---- */

enum outcome { RESTARTED,
               SKIPPED,
               FAILED };

bool restart_request(const struct cli *cli, const json_t *member, const char *body, int wanted,
                     enum text_code *ret_code)
{
    const char *name = member_text(member, "name");
    char text[CLI_TEXT_LEN];
    int status = member_call(cli, member, "POST", "/restart", body, RESTART_MS, text, sizeof(text), ret_code);

    if (status == 409)
        cli_say(cli, "Failed: another restart is already scheduled on member %s", name);
    else if (status != wanted)
        cli_say(cli, "Failed: restart for member %s, status code=%d, (%s)", name, status, text);
    return status == wanted;
}

static enum outcome request_restart(const struct cli *cli, const json_t *member, const char *body)
{
    enum text_code code;

    if (restart_request(cli, member, body, 200, &code))
        return RESTARTED;
    return code == CODE_RESTART_UNFIT ? SKIPPED : FAILED;
}

/* Status 412 means that no standby is eligible yet: one that has just restarted has to catch up first. */
static bool request_switchover(const struct cli *cli, const json_t *leader, const char *body)
{
    struct wait wait = wait_begin(cli, "a standby that can take over", CANDIDATE_MS, 5 * PROCEDURE_POLL_MS);
    char text[CLI_TEXT_LEN];
    enum text_code code;
    int status;

    do {
        status = member_call(cli, leader, "POST", "/switchover", body, RESTART_MS, text, sizeof(text), &code);
    } while (status == 412 && code != CODE_LEADER_MISMATCH && wait_again(&wait));
    if (status == 200 || code == CODE_IN_PROGRESS) /* the checkpoint can take long */
        return true;
    cli_say(cli, "Failed: %s", text);
    return false;
}

/* The member is restarted only if it still has its role: there may have been a failover. */
static bool perform(const struct sequence *q, unsigned turn, enum procedure_task task)
{
    const json_t *row = json_array_get(q->rows, turn);
    json_auto_t *request = task == TASK_SWITCHOVER
                               ? json_pack("{s:s}", "leader", member_text(row, "name"))
                               : json_pack("{s:s, s:s*}", "role", pg_role_text(q->statuses[turn].role),
                                           "timeout", cli_text(q->cli, "timeout"));
    text_auto *body = json_dumps(request, 0);

    return body != NULL && (task == TASK_SWITCHOVER ? request_switchover(q->cli, row, body)
                                                    : request_restart(q->cli, row, body) == RESTARTED);
}

/* Runs the procedure to its end, and closes its record. Returns whether it has succeeded. */
static bool drive(const struct cli *cli, const json_t *rows, struct state_procedure p, const json_t *arguments)
{
    struct sequence q = {cli, rows, strcmp(p.kind, PROCEDURE_ROLLING_RESTART) == 0,
                         .view = {.version = 1, .successor = true, .members_nr = (unsigned)json_array_size(rows)}};
    struct wait wait = wait_begin(cli, NULL, WAIT_FOREVER, PROCEDURE_POLL_MS); /* the procedure has the deadlines */
    struct procedure_clock clock = {0};
    struct progress shown = {0};
    uint64_t performed = 0;

    p.arguments = json_dumps(arguments, 0);
    while (p.state == PROCEDURE_RUNNING && p.arguments != NULL && q.view.members_nr <= MEMBERS_MAX) {
        struct procedure_step step;
        unsigned turn = 0;
        json_auto_t *log = NULL;

        survey(&q);
        procedure_next(&q.view, &p, &clock, &step);
        if (step.changed) {
            state_procedure_close(&p);
            p = step.record;
            q.view.version++;
        }
        while (turn + 1 < q.view.members_nr && strcmp(q.view.members[turn].name, p.member) != 0)
            turn++;
        log = procedure_log(&p, &q.statuses[turn]);
        progress_show(cli, &shown, log, step.waiting);
        if (q.rolling && step.task != TASK_NONE && performed != q.view.version) {
            performed = q.view.version;
            p.state = perform(&q, turn, step.task) ? PROCEDURE_RUNNING : PROCEDURE_FAILED;
            clock.version = 0; /* the wait for the member begins now */
        } else if (!step.changed) {
            (void)wait_again(&wait);
        }
    }
    for (unsigned i = 0; i < MEMBERS_MAX; i++)
        member_status_close(&q.statuses[i]);
    state_procedure_close(&p);
    return p.state == PROCEDURE_SUCCEEDED;
}

/* ---- the subcommand's two ways ---- */

static bool streams_again(const struct cli *cli, json_t *member)
{
    json_auto_t *rows = json_pack("[O]", member);
    json_auto_t *arguments = json_pack("{s:s*}", "timeout", cli_text(cli, "timeout"));
    struct member_status before = {.streaming = true};

    snprintf(before.name, sizeof(before.name), "%s", member_text(member, "name"));
    return drive(cli, rows, single_restart_record(&before), arguments);
}

int restart_in_turn(const struct cli *cli, const json_t *members, const char *body)
{
    json_auto_t *queue = json_array();
    char names[MEMBERS_MAX * (NAME_LEN + 2)];
    enum outcome outcome = RESTARTED;
    int rv = 0;

    for (int leaders = 0; leaders <= 1; leaders++) {
        EACH_ITEM(members, member) {
            if (member_is_leader(member) == (leaders == 1))
                json_array_append(queue, member);
        }
    }
    while (outcome != FAILED && json_array_size(queue) > 0) {
        json_t *member = json_array_get(queue, 0);
        outcome = request_restart(cli, member, body);
        if (outcome == RESTARTED)
            cli_say(cli, "Success: restart on member %s", member_text(member, "name"));
        fflush(cli->io.out);
        if (outcome == RESTARTED && json_array_size(members) > 1 && member_is(member, "state", "streaming") &&
            !streams_again(cli, member))
            outcome = FAILED;
        rv |= outcome != RESTARTED;
        json_array_remove(queue, 0);
    }
    members_names(queue, names, sizeof(names));
    if (json_array_size(queue) > 0)
        cli_say(cli, "Stopped at the first failure; not restarted: %s", names);
    return rv;
}

/* "15.4" is 150004. */
static int version_number(const char *text)
{
    char *rest;
    long major = strtol(text, &rest, 10);

    return *rest == '.' ? (int)(major * 10000 + strtol(rest + 1, NULL, 10)) : 0;
}

int restart_rolling(const struct cli *cli, const struct cluster *cluster, const json_t *members, const char *version)
{
    static const char stopped[] = "the rolling restart has stopped; remove the cause and run the command again";
    const struct state_procedure record = {.kind = PROCEDURE_ROLLING_RESTART};
    json_auto_t *arguments = NULL;
    json_t *names;
    int rv;

    if (cluster_need_quorum(cli, cluster) != 0)
        return 1;
    if (cluster_paused(cluster))
        return cli_error(cli, "a rolling restart is not possible in maintenance mode: run `pgquorum resume` first");
    names = json_array();
    EACH_ITEM(members, member)
        json_array_append(names, json_object_get(member, "name"));
    arguments = json_pack("{s:o, s:b, s:i, s:s*}", "members", names, "pending", cli_flag(cli, "pending"), "older_than",
                          version_number(version), "timeout", cli_text(cli, "timeout"));
    rv = procedure_run(cli, cluster, record.kind, arguments, stopped);
    if (rv == PROCEDURE_UNAVAILABLE)
        rv = drive(cli, cluster_members(cluster), record, arguments) ? 0 : cli_error(cli, "%s", stopped);
    return rv;
}
