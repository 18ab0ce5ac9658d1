/* `pgquorum reboot` waits until the cluster can spare a member, and then reboots this host. So that hosts reboot one at
 * a time, it first takes the turn, which is a procedure of the cluster (agent/procedures/reboot.c).
 *
 * The long wait is in this command, because a procedure that waited would hold up the backups. */

#include "agent_process.h"
#include "cli/client/move_losses.h"
#include "cli/internal.h"
#include "cli/wait.h"
#include "os/program.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/http/http_client.h"

#include <stdio.h>
#include <string.h>

enum { POLL_MS = 500, DEFAULT_TIMEOUT_MS = 3600000 };

/* Requests the turn if a member may stop, or the operator accepts an outage, and returns the HTTP status. Otherwise it
 * returns 409 if the caller should wait, or 503 if the operator has declined. */
static int ask_for_turn(const struct cli *cli, const struct cluster *c, bool *agreed, struct http_call *call)
{
    json_auto_t *request = NULL;
    text_auto *body = NULL;
    bool yes = cli_call(cli, c->base, "GET", "/may-stop", NULL, CLI_CALL_MS, call) && call->status == 200;
    const char *why = buf_cstr(&call->answer);

    if (!yes && http_call_code(call) != CODE_NO_SPARE)
        return 409;
    if (!yes && !*agreed) {
        (void)prompt_confirm(cli, agreed, "Writes may stop until this host is back, because %.*s. Reboot it anyway?",
                             (int)strcspn(why, "\n"), why);
    }
    if (!yes && !*agreed)
        return 503;
    request = json_pack("{s:s, s:o}", "kind", PROCEDURE_REBOOT, "arguments",
                        reboot_arguments_json((struct reboot_arguments){cli->config->name, *agreed}));
    body = json_dumps(request, 0);
    http_call_close(call);
    *call = (struct http_call){0};
    return cli_call(cli, c->base, "POST", "/procedures", body, 2 * CLI_CALL_MS, call) ? call->status : 0;
}

/* Returns 0 once this host may reboot (the procedure is "parked"), or the exit code with the error printed. */
static int take_turn(const struct cli *cli, const struct cluster *c, uint64_t timeout_ms)
{
    struct wait wait = wait_begin(cli, "the turn to reboot", timeout_ms, POLL_MS);
    char why[CLI_TEXT_LEN], shown[CLI_TEXT_LEN] = "";
    bool agreed = cli_flag(cli, "force");

    do {
        call_auto call = {0};
        int status = ask_for_turn(cli, c, &agreed, &call);
        const char *text = call.err != 0 ? call.errmsg : buf_cstr(&call.answer);
        json_auto_t *started = status == 202 ? json_loads(text, 0, NULL) : NULL;
        document_auto struct api_procedure turn = {0};

        if (started != NULL) {
            (void)procedure_follow(cli, c, member_count(started, "id"), &turn);
            return turn.state == API_PROCEDURE_PARKED ? 0 : cli_error(cli, "this host was not rebooted");
        }
        snprintf(why, sizeof(why), "%.*s", (int)strcspn(text, "\n"), text);
        if (status != 409)
            break;
        if (strcmp(why, shown) != 0)
            cli_say(cli, "Waiting: %s", why);
        memcpy(shown, why, sizeof(shown));
    } while (wait_again(&wait));
    return cli_error(cli, "this host was not rebooted: %s", why);
}

/* The primary's turn begins with a switchover, which empties unlogged tables (S337). */
static bool losses_accepted(const struct cli *cli, const struct cluster *c)
{
    bool agreed = cli_flag(cli, "force");

    if (!same_text(member_name(cluster_leader(c)), cli->config->name) || !move_losses_warn(cli, c))
        return true;
    if (!agreed)
        (void)prompt_confirm(cli, &agreed, "The switchover before the reboot empties any unlogged tables. Continue?");
    return agreed;
}

/* The turn is either a procedure of its own, or a step of the maintenance window's. */
static int cancel_turn(const struct cli *cli, struct cluster *c, struct api_procedure *turn)
{
    if (procedure_is_open(turn))
        return procedure_steer(cli, c, turn, PROCEDURE_CANCEL);
    if (procedure_refresh(cli, c, PROCEDURE_ROLLING_RESTART, turn) != 0)
        return 1;
    if (procedure_is_open(turn) && same_text(turn->step, step_name(WINDOW_REBOOT)))
        return procedure_steer(cli, c, turn, PROCEDURE_CANCEL);
    cli_say(cli, "No host has the turn to reboot");
    return 0;
}

int reboot_verb(struct cli *cli)
{
    const struct program reboot = {.argv = (const char *[]){"systemctl", "reboot", NULL}};
    uint64_t timeout_ms = DEFAULT_TIMEOUT_MS;
    document_auto struct api_procedure turn = {0};
    cluster_auto c = {0};
    char base[URL_LEN];
    int rv = agent_process_find(cli, &timeout_ms, base, &(pid_t){0});

    if (rv == 0)
        rv = cluster_find(cli, NULL, &c);
    if (rv != 0)
        return rv;
    memcpy(c.base, base, sizeof(base)); /* the other hosts may reboot meanwhile */
    if (procedure_refresh(cli, &c, PROCEDURE_REBOOT, &turn) != 0)
        return 1;
    if (cli_flag(cli, "cancel"))
        return cancel_turn(cli, &c, &turn);
    if (procedure_is_open(&turn) && same_text(turn.member, cli->config->name))
        return cli_error(cli, "this host has the turn already; if it is not rebooting, run `pgquorum reboot --cancel`");
    if (!losses_accepted(cli, &c))
        return cli_error(cli, "this host was not rebooted; --force gives up the rows of unlogged tables");
    if (take_turn(cli, &c, timeout_ms) != 0)
        return 1;
    cli_say(cli, "Rebooting %s", cli->config->name);
    fflush(cli->io.out);
    /* The shutdown itself can make systemctl fail, so the turn must last. */
    if (program_run(&reboot, NULL) != 0)
        return cli_error(cli, "`systemctl reboot` failed; unless this host reboots, run `pgquorum reboot --cancel`");
    return 0;
}
