/* Starts, follows and steers procedures for all subcommands, and implements `pgquorum procedure`. A procedure runs in
 * the cluster, so it goes on if the command is interrupted. */

#include "cli/internal.h"
#include "cli/wait.h"
#include "os/clock.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/api/procedure.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { PROGRESS_MS = 10000, SILENCE_MS = 60000, POLL_MIN_MS = 20, ATTEMPTS = 50 };

void progress_show(const struct cli *cli, struct progress *shown, const char *const *log, size_t log_nr,
                   const char *waiting)
{
    uint64_t now_ms = monotonic_ms();

    if (shown->at_ms == 0 || shown->lines < log_nr)
        shown->at_ms = now_ms;
    for (; shown->lines < log_nr; shown->lines++)
        cli_say(cli, "%s", log[shown->lines]);
    if (waiting[0] != '\0' && now_ms >= shown->at_ms + PROGRESS_MS) {
        cli_say(cli, "Waiting for %s", waiting);
        shown->at_ms = now_ms;
    }
    fflush(cli->io.out);
}

/* Replaces *kept, which is zeroed or was set here, by a copy that outlives the answer. */
static void keep(struct api_procedure *kept, const struct api_procedure *p)
{
    struct api_procedure copy = api_procedure_take(p != NULL ? api_procedure_json(p) : NULL);

    json_document_close(kept);
    *kept = copy;
}

static struct api_procedures procedures_get(const struct cli *cli, const char *base)
{
    return api_procedures_take(cli_get_json(cli, base, "/procedures"));
}

/* Returns the procedure with this ID. ID 0 means the newest that runs, or else the newest. Returns NULL if the node
 * has not answered, has no majority, or knows no such procedure. */
static const struct api_procedure *procedure_find(const struct api_procedures *all, uint64_t id)
{
    const struct api_procedure *found = NULL;

    EACH_OF(all->procedures, all->procedures_nr, p) {
        bool found_runs = found != NULL && found->state == API_PROCEDURE_RUNNING;

        if (all->quorum && (id == 0 || p->id == id) && (p->state == API_PROCEDURE_RUNNING || !found_runs))
            found = p;
    }
    return found;
}

/* A fiftieth of the time so far, within limits, so that the end of a short procedure is seen soon. */
static unsigned poll_ms(uint64_t begun_ms)
{
    uint64_t share_ms = (monotonic_ms() - begun_ms) / 50;

    if (share_ms > PROCEDURE_POLL_MS)
        return PROCEDURE_POLL_MS;
    return share_ms < POLL_MIN_MS ? POLL_MIN_MS : (unsigned)share_ms;
}

/* Any node may be lost meanwhile, so another member is asked when one fails to answer. With `for_backup`, it is enough
 * that the procedure gives way to one. */
static enum procedure_outcome follow(const struct cli *cli, const struct cluster *c, uint64_t id, bool for_backup,
                                     struct api_procedure *ret_last)
{
    struct wait wait = wait_begin(cli, "a member with a majority to answer", SILENCE_MS, POLL_MIN_MS);
    uint64_t begun_ms = monotonic_ms();
    struct progress shown = {0};
    char base[URL_LEN];
    size_t next = 0;

    memcpy(base, c->base, sizeof(base));
    do {
        document_auto struct api_procedures all = procedures_get(cli, base);
        const struct api_procedure *p = procedure_find(&all, id);

        wait.pause_ms = poll_ms(begun_ms);
        if (p == NULL) {
            next = (next + 1) % (c->api.members_nr + 1);
            if (next == c->api.members_nr || !member_base(&c->api.members[next], base))
                memcpy(base, c->base, sizeof(base));
            continue;
        }
        wait_renew(&wait);
        progress_show(cli, &shown, p->log, p->log_nr, p->waiting);
        if (for_backup && p->gives_way)
            return OUTCOME_SUCCEEDED;
        if (p->state == API_PROCEDURE_RUNNING)
            continue;
        if (ret_last != NULL)
            keep(ret_last, p);
        return p->state == API_PROCEDURE_SUCCEEDED || p->state == API_PROCEDURE_PARKED ? OUTCOME_SUCCEEDED
                                                                                       : OUTCOME_STOPPED;
    } while (wait_again(&wait));
    cli_error(cli, "no member with a majority answers; the procedure may go on: see `pgquorum procedure attach`");
    return OUTCOME_LOST;
}

enum procedure_outcome procedure_follow(const struct cli *cli, const struct cluster *c, uint64_t id,
                                        struct api_procedure *ret_last)
{
    return follow(cli, c, id, false, ret_last);
}

/* Sends one request, and returns its status; 0 without an answer. */
static int send_request(const struct cli *cli, const struct cluster *c, const char *method, const char *path,
                        const char *body, char ret_text[CLI_TEXT_LEN])
{
    call_auto call = {0};
    int status = cluster_call(cli, c, NULL, method, path, body, 2 * CLI_CALL_MS, &call) ? call.status : 0;

    snprintf(ret_text, CLI_TEXT_LEN, "%s", status != 0 ? buf_cstr(&call.answer) : call.errmsg);
    if (status == 409) /* the caller counts attempts, not time, since it waits for other procedures in between */
        wait_once(PROCEDURE_POLL_MS);
    return status;
}

/* Waits for the running and the suspended procedure, and returns false if one does not succeed. The outcome of a
 * member's own restart is ignored. One that gives way to this kind is not awaited. */
static bool await_others(const struct cli *cli, const struct cluster *c, const char *kind)
{
    document_auto struct api_procedures all = procedures_get(cli, c->base);
    bool for_backup = same_text(kind, PROCEDURE_BACKUP);

    EACH_OF(all.procedures, all.procedures_nr, other) {
        bool gives_way = member_flag(other->arguments, "scheduled") || (for_backup && other->gives_way);

        if (!all.quorum || other->state != API_PROCEDURE_RUNNING || gives_way)
            continue;
        cli_say(cli, "Waiting for the %s that %s has started", other->kind, other->author);
        if (follow(cli, c, other->id, for_backup, NULL) != OUTCOME_SUCCEEDED &&
            !same_text(other->kind, PROCEDURE_SINGLE_RESTART))
            return false;
    }
    return true;
}

int procedure_run(const struct cli *cli, const struct cluster *c, const char *kind, json_t *arguments,
                  const char *stopped)
{
    return procedure_run_for(cli, c, kind, arguments, stopped, NULL);
}

int procedure_run_with_log(const struct cli *cli, const struct cluster *c, const char *kind, json_t *arguments,
                           const char *stopped)
{
    document_auto struct api_procedure last = {0};
    int rv = procedure_run_for(cli, c, kind, arguments, stopped, &last);

    if (last.log != NULL)
        json_add(cli->result, "log", json_array());
    EACH_OF(last.log, last.log_nr, line)
        json_array_append_new(result_list(cli, "log"), json_string(*line));
    return rv;
}

int procedure_run_for(const struct cli *cli, const struct cluster *c, const char *kind, json_t *arguments,
                      const char *stopped, struct api_procedure *ret_last)
{
    json_auto_t *request = json_pack("{s:s, s:O}", "kind", kind, "arguments", arguments), *answer = NULL;
    text_auto *body = json_dumps(request, 0);
    char text[CLI_TEXT_LEN] = "the one before it has not succeeded";
    int status = 409;
    enum procedure_outcome end;

    for (unsigned i = 0; status == 409 && i < ATTEMPTS; i++) {
        if (!await_others(cli, c, kind))
            break;
        status = send_request(cli, c, "POST", "/procedures", body, text);
    }
    if (status == 401 || status == 403)
        return cli_error(cli, "this needs root on a member, or the API's password: %s", text);
    if (status != 202)
        return cli_error(cli, "cannot start the procedure: %s; see `pgquorum procedure attach`", text);
    if (cli->terminal)
        fputs("The cluster goes on if you leave; see `pgquorum procedure attach` and `... cancel`\n", cli->io.err);
    answer = json_loads(text, 0, NULL);
    end = procedure_follow(cli, c, member_count(answer, "id"), ret_last);
    if (end == OUTCOME_STOPPED)
        cli_error(cli, "%s", stopped);
    if (end == OUTCOME_LOST)
        result_set_changed(cli, true);
    return end != OUTCOME_SUCCEEDED;
}

int procedure_steer(const struct cli *cli, const struct cluster *c, const struct api_procedure *procedure,
                    const char *request)
{
    char path[NAME_LEN], body[NAME_LEN], text[CLI_TEXT_LEN] = "";
    call_auto call = {0};
    int status = 409;

    snprintf(path, sizeof(path), "/procedures/%" PRIu64, procedure->id);
    snprintf(body, sizeof(body), "{\"request\": \"%s\"}", request);
    for (unsigned i = 0; status == 409 && i < ATTEMPTS; i++) {
        if (procedure->state == API_PROCEDURE_PARKED)
            (void)await_others(cli, c, procedure->kind);
        status = send_request(cli, c, "PATCH", path, body, text);
    }
    if (status != 202)
        return cli_error(cli, "cannot %s: %s", request, text);
    /* Without a consistent read, the node might still show the procedure as parked. */
    (void)cluster_read(cli, c, "/state", &call);
    return procedure_follow(cli, c, procedure->id, NULL) == OUTCOME_LOST;
}

/* The consistent read comes first, so that the node has applied the last step. */
int procedure_refresh(const struct cli *cli, struct cluster *c, const char *kind, struct api_procedure *newest)
{
    call_auto call = {0};
    json_t *state = cluster_read(cli, c, "/state", &call) ? json_from_text(buf_cstr(&call.answer)) : NULL;
    document_auto struct api_procedures all = procedures_get(cli, c->base);
    bool known = json_is_object(state) && all.quorum;

    json_replace(&c->state, with_config_in_use(state));
    if (!newest->present)
        keep(newest, NULL); /* so that its texts can be read */
    EACH_OF(all.procedures, all.procedures_nr, row) {
        if (same_text(row->kind, kind))
            keep(newest, row);
    }
    return known ? 0 : cli_error(cli, "no member with a majority answers; see `pgquorum explain`");
}

/* ---- the subcommand ---- */

/* Status 409: the procedure took a step in the same moment. */
static int cancel(const struct cli *cli, const struct cluster *c, uint64_t id)
{
    char path[NAME_LEN], text[CLI_TEXT_LEN];
    int status = 409;

    snprintf(path, sizeof(path), "/procedures/%" PRIu64, id);
    for (unsigned i = 0; status == 409 && i < ATTEMPTS; i++)
        status = send_request(cli, c, "DELETE", path, NULL, text);
    if (status != 202)
        return cli_error(cli, "cannot cancel the procedure: %s", text);
    return procedure_follow(cli, c, id, NULL) == OUTCOME_LOST;
}

int procedure_verb(struct cli *cli)
{
    cluster_auto c = {0};
    document_auto struct api_procedures all = {0};
    const struct api_procedure *p;
    int rv;

    rv = cluster_find(cli, NULL, &c);
    if (rv != 0)
        return rv;
    all = procedures_get(cli, c.base);
    p = procedure_find(&all, 0);
    if (p == NULL)
        return cluster_need_quorum(cli, &c) != 0 ? 1 : cli_error(cli, "the cluster has run no procedure");
    if (same_text(cli->subcommand->name, "cancel"))
        return cancel(cli, &c, p->id);
    return procedure_follow(cli, &c, p->id, NULL) != OUTCOME_SUCCEEDED;
}
