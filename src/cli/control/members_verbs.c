#include "pgquorum/api/findings.h"
#include "restart_sequence.h"

#include "cli/wait.h"
#include "jobs/common/pace.h"
#include "pgquorum/base/text.h"

#include <string.h>

/* reload, reinit, flush: one request per member, one after the other. Exit 1 when one of
 * them was refused. */

enum { REINIT_POLL_MS = 500,
       KEEPING_MS = 600000 };

/* A witness has no PostgreSQL to do anything with. */
int witnesses_leave(const struct cli *cli, struct selection *members)
{
    for (size_t i = members->nr; i-- > 0;)
        if (members->members[i]->role == API_WITNESS)
            selection_remove(members, i);
    return members->nr > 0 ? 0 : cli_error(cli, "a witness has no PostgreSQL: name another member");
}

/* ---- reload ---- */

static int reload_member(const struct cli *cli, const struct cluster *c, const struct api_member *member)
{
    const char *name = member->name;
    char text[CLI_TEXT_LEN];
    int status = member_call(cli, member, "POST", "/reload", "{}", CLI_CALL_MS, text, sizeof(text), NULL);

    if (status == 202)
        cli_say(cli,
                "Reload request received for member %s and will be processed within %d seconds",
                name, (int)cluster_setting(c, "loop_wait"));
    else if (status == 200)
        cli_say(cli, "No changes to apply on member %s", name);
    else
        cli_say(cli, "Failed: reload for member %s, status code=%d, (%s)", name, status, text);
    return status == 202 || status == 200 ? 0 : 1;
}

int reload_verb(struct cli *cli)
{
    cluster_auto c = {0};
    struct selection members = {0};
    const char *role;
    int rv;

    if ((rv = role_get(cli, "any", &role)) != 0 || (rv = members_find(cli, role, &c, &members)) != 0 ||
        (rv = members_confirm(cli, &members, "reload")) != 0)
        return rv;
    for (size_t i = 0; i < members.nr; i++)
        rv |= reload_member(cli, &c, members.members[i]);
    return rv;
}

/* ---- reinit ---- */

/* On a terminal one line that is written over: "n3: 42%, about 3 min left". */
static void reinit_progress(const struct cli *cli, const struct api_member *member, const struct api_status *status,
                            struct pace *pace)
{
    struct json_number percent = status->pgquorum.task_percent;

    if (!cli->terminal || !percent.known)
        return;
    fprintf(cli->io.out, "\r%s: %d%%%s\033[K\r", member->name, (int)percent.value,
            pace_time_left(pace, (double)percent.value));
    fflush(cli->io.out);
}

enum reinit_outcome { REINIT_RUNS,
                      REINIT_DONE,
                      REINIT_DROPPED };

/* The order is carried out a moment later: what runs until then is the old copy, known by its start. */
static enum reinit_outcome reinit_outcome(const struct cli *cli, const struct api_member *member, const char *old_start,
                                          struct pace *pace)
{
    document_auto struct api_status status = api_status_take(member_get_json(cli, member, "/patroni"));

    reinit_progress(cli, member, &status, pace);
    if (status.pgquorum.reinit_dropped) {
        const char *cause = status.pgquorum.reinit_dropped_because;

        (void)cli_error(cli, "%s has dropped the request, and keeps its data%s%s.", member->name,
                        cause[0] != '\0' ? ", because " : ". Its log says why", cause);
        return REINIT_DROPPED;
    }
    if (status.state == API_RUNNING && !same_text(status.postmaster_start_time, old_start))
        return REINIT_DONE;
    return REINIT_RUNS;
}

static int reinit_wait(const struct cli *cli, struct selection *members, const json_t *old_starts)
{
    char names[MEMBERS_MAX * (NAME_LEN + 2)];
    struct wait wait = wait_begin(cli, cli->terminal ? NULL : "the reinitialization", WAIT_FOREVER, REINIT_POLL_MS);
    struct pace paces[MEMBERS_MAX + 1] = {0};
    int rv = 0;

    members_names(members, names, sizeof(names));
    cli_say(cli, "Waiting for reinitialize to complete on: %s", names);
    while (members->nr > 0 && wait_again(&wait)) {
        for (size_t i = members->nr; i-- > 0;) {
            const struct api_member *member = members->members[i];
            const char *name = member->name;
            enum reinit_outcome outcome = reinit_outcome(cli, member, member_text(old_starts, name), &paces[i]);

            if (outcome == REINIT_RUNS)
                continue;
            if (outcome == REINIT_DONE)
                cli_say(cli, "Reinitialize is completed on: %s", name);
            else
                rv = 1;
            selection_remove(members, i);
            memmove(&paces[i], &paces[i + 1], (MEMBERS_MAX - i) * sizeof(*paces));
        }
    }
    return rv;
}

/* Waits while the member copies the files of a reported difference. True, with a message, if it could not, and has
 * dropped the request. */
static bool reinit_refused(const struct cli *cli, const struct api_member *member)
{
    const char *name = member->name;
    struct wait wait = wait_begin(cli, name, KEEPING_MS, REINIT_POLL_MS);

    cli_say(cli, "A difference between the members is reported, so %s first keeps its files that differ", name);
    do {
        document_auto struct api_status status = api_status_take(member_get_json(cli, member, "/patroni"));

        if (status.pgquorum.reinit_refusal[0] != '\0') {
            cli_say(cli, "Failed: reinitialize for member %s, %s", name, status.pgquorum.reinit_refusal);
            return true;
        }
        if (status.present && !status.pgquorum.reinit_keeps_files)
            return false;
    } while (wait_again(&wait));
    cli_say(cli, "%s has not finished that yet. If it fails, the member keeps its data, and its log says why.", name);
    return false;
}

static int reinit_member(const struct cli *cli, const struct api_member *member)
{
    const char *name = member->name;
    bool force = cli_flag(cli, "force"), again;
    char text[CLI_TEXT_LEN], body[96];
    enum text_code code;
    int status;

    for (;;) {
        const char *question = "Do you want to cancel it and reinitialize anyway?";

        snprintf(body, sizeof(body), "{\"force\": %s, \"from_leader\": %s}",
                 force ? "true" : "false", cli_flag(cli, "from-leader") ? "true" : "false");
        status = member_call(cli, member, "POST", "/reinitialize", body, CLI_CALL_MS, text, sizeof(text), &code);
        if (status != 200) {
            cli_say(cli, "Failed: reinitialize for member %s, status code=%d, (%s)", name, status, text);
            if (code != CODE_BUSY)
                return 1;
        } else if (code == CODE_KEEPS_FIRST && reinit_refused(cli, member)) {
            question = "They may be the only right copy. Do you want to delete them and reinitialize anyway?";
        } else {
            return cli_say(cli, "Success: reinitialize for member %s", name);
        }
        if (force || prompt_confirm(cli, &again, "%s", question) != 0 || !again)
            return 1;
        force = true;
    }
}

/* Names were not given: one of the replicas, by question; with --force none. */
static int reinit_ask(const struct cli *cli, struct selection *members)
{
    char names[MEMBERS_MAX * (NAME_LEN + 2)], question[sizeof(names) + 64], name[NAME_LEN] = "";

    members_names(members, names, sizeof(names));
    snprintf(question, sizeof(question), "Which member do you want to reinitialize [%s]?", names);
    if (!cli_flag(cli, "force") && prompt_text(cli, question, "", name, sizeof(name)) != 0)
        return 1;
    for (size_t i = members->nr; i-- > 0;) {
        if (!same_text(members->members[i]->name, name))
            selection_remove(members, i);
    }
    if (members->nr > 0 || cli_flag(cli, "force"))
        return 0;
    return cli_error(cli, "%s is not a member of cluster", name);
}

/* The data that `reinit` deletes may be the only copy of what the primary has lost. */
static void reinit_warn(const struct cli *cli, const struct api_member *primary)
{
    static const char *const codes[] = {"pages_missing", "pages_damaged", "tablespace_missing", NULL};
    document_auto struct api_findings answer =
        api_findings_take(primary != NULL ? member_get_json(cli, primary, "/findings") : NULL);

    EACH_OF(answer.findings, answer.findings_nr, finding) {
        if (same_text(finding->member, member_name(primary)) &&
            text_listed(codes, finding->code))
            fprintf(cli->io.err, "Warning: %s. That is the primary, so reinit may delete the last good copy of these rows. "
                                 "See `pgquorum doctor`.\n",
                    finding->what);
    }
}

static int reinit_members(const struct cli *cli, const struct cluster *c, struct selection *members)
{
    int rv = cli->args.texts_nr > 1 ? 0 : reinit_ask(cli, members);
    json_auto_t *old_starts = json_object(); /* of the servers, by name */
    size_t i = 0;

    if (rv == 0 && members->nr > 0)
        rv = members_confirm_stop(cli, c, members, "reinitialize");
    if (rv != 0)
        return rv;
    while (i < members->nr) {
        const struct api_member *member = members->members[i];
        document_auto struct api_status status =
            api_status_take(cli_flag(cli, "wait") ? member_get_json(cli, member, "/patroni") : NULL);
        bool unknown = cli_flag(cli, "wait") && !status.present; /* the old server would pass for the new one */

        json_object_set_new(old_starts, member->name, json_string(status.postmaster_start_time));
        if (unknown)
            cli_say(cli, "Failed: reinitialize for member %s, it does not answer /patroni", member->name);
        if (!unknown && reinit_member(cli, member) == 0) {
            i++;
        } else {
            selection_remove(members, i);
            rv = 1;
        }
    }
    if (cli_flag(cli, "wait") && members->nr > 0 && reinit_wait(cli, members, old_starts) != 0)
        rv = 1;
    return rv;
}

int reinit_verb(struct cli *cli)
{
    cluster_auto c = {0};
    struct selection members = {0};
    int rv;

    if ((rv = members_find(cli, "replica", &c, &members)) != 0 || (rv = witnesses_leave(cli, &members)) != 0)
        return rv;
    reinit_warn(cli, cluster_leader(&c));
    return reinit_members(cli, &c, &members);
}

/* ---- flush ---- */

bool restart_flush(const struct cli *cli, const struct api_member *member)
{
    char text[CLI_TEXT_LEN];
    int status = member_call(cli, member, "DELETE", "/restart", NULL, CLI_CALL_MS, text, sizeof(text), NULL);

    if (status != 200)
        cli_say(cli, "Failed: flush scheduled restart for member %s, status code=%d, (%s)",
                member->name, status, text);
    return status == 200;
}

static int flush_restart(const struct cli *cli, const struct selection *members)
{
    int rv = 0;

    EACH_SELECTED(members, member) {
        if (!member->scheduled_restart.present)
            cli_say(cli, "No scheduled restart for member %s", member->name);
        else if (restart_flush(cli, member))
            cli_say(cli, "Success: flush scheduled restart for member %s", member->name);
        else
            rv = 1;
    }
    return rv;
}

static int flush_switchover(const struct cli *cli, const struct cluster *c)
{
    const struct api_member *leader = cluster_leader(c);
    call_auto call = {0};

    if (!c->api.scheduled_switchover.present)
        return cli_say(cli, "No pending scheduled switchover");
    if (!cluster_call(cli, c, leader, "DELETE", "/switchover", NULL, CLI_CALL_MS, &call))
        return cli_error(cli, "Could not find any accessible member of cluster %s: %s", c->name, call.errmsg);
    if (call.status == 200)
        cli_say(cli, "Success: scheduled switchover deleted");
    else if (call.status == 404)
        cli_say(cli, "Failed: no switchover is scheduled");
    else
        cli_say(cli, "Failed: member=%s, status_code=%d, (%s)",
                leader != NULL ? member_name(leader) : c->base, call.status,
                buf_cstr(&call.answer));
    return call.status != 200;
}

int flush_verb(struct cli *cli)
{
    const char *what = cli->args.texts_nr > 0 ? cli->args.texts[cli->args.texts_nr - 1] : "", *role;
    cluster_auto c = {0};
    struct selection members = {0};
    int rv = role_get(cli, "any", &role);

    if (rv != 0)
        return rv;
    if (strcmp(what, "restart") != 0 && strcmp(what, "switchover") != 0)
        return cli_usage_error(cli,
                               "Invalid value for 'TARGET': '%s' is not one of 'restart', "
                               "'switchover'.",
                               what);
    rv = cluster_find_members(cli, 1, &c);
    if (rv != 0)
        return rv;
    if (strcmp(what, "switchover") == 0)
        return flush_switchover(cli, &c);
    if ((rv = members_select(cli, &c, role, cli->args.texts_nr - 1, &members)) != 0 ||
        (rv = members_confirm(cli, &members, "flush")) != 0)
        return rv;
    return flush_restart(cli, &members);
}
