/* GET /config-status and POST /check-config: what this member's PostgreSQL makes of a dynamic configuration. */

#include "http/internal.h"

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/conf_report.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/secret_settings.h"
#include "pgquorum/raft/state_config.h"

enum { CHECK_MS = 15000 };

static bool has_postgres(struct http_request *r)
{
    if (r->http->pg == NULL)
        reply_text(r, 404, "this member has no PostgreSQL");
    return r->http->pg != NULL;
}

void api_config_status(struct http_request *r)
{
    const struct state_config *stored = &agent_state(r->http->agent)->config;
    json_t *report;

    if (!has_postgres(r))
        return;
    report = conf_report_current(r->http->pg);
    if (!agent_dynconf_is_stored(r->http->agent))
        json_add(report, "loaded", json_false());
    json_add(report, "version", json_integer((json_int_t)stored->version));
    reply_json(r, 200, NULL, report);
}

static void check_step(struct http_op *op, bool expired)
{
    if (expired)
        op_reply(op, 503, "PostgreSQL did not finish the check in time");
}

static void check_cb(void *ctx, json_t *report)
{
    struct http_op *op = ctx;
    struct http_request *r = op->request;

    if (!pending_called(op)) {
        json_decref(report);
        return;
    }
    pending_end(op);
    if (report != NULL)
        reply_json(r, 200, NULL, report);
    else
        reply_text(r, 503, "the files for the check cannot be written");
}

static void check_start(struct http_request *r, const struct dynconf *candidate)
{
    struct http_op *op = pending_new(r, sizeof(*op), check_step);
    int rv;

    if (op == NULL)
        return;
    rv = conf_report_check(r->http->pg, candidate, check_cb, op);
    if (rv == 0) {
        op->callbacks++;
        op_set_deadline(op, CHECK_MS);
    } else if (rv == ERR_BUSY) {
        op_reply(op, 429, "another check is in progress");
    } else {
        op_reply(op, 503, "%s", rv == ERR_STOPPED ? "PostgreSQL is not running" : err_text(rv));
    }
}

/* The request's document with the stored values in place of hidden ones. NULL: errmsg says why not. */
static char *candidate_text(const struct http_request *r, const json_t *stored, char *errmsg)
{
    json_auto_t *document = dynconf_load(r->body != NULL ? r->body : "", r->body_len, errmsg);

    if (document == NULL || !secret_settings_restore(document, stored, errmsg))
        return NULL;
    return json_dumps(document, JSON_COMPACT);
}

void api_check_config(struct http_request *r)
{
    char errmsg[ERRMSG_LEN] = "", path[256];
    const json_t *before = agent_dynconf(r->http->agent)->document;
    const struct state *state = agent_state(r->http->agent);
    struct dynconf_history history = state_config_history(state);
    json_auto_t *stored = json_from_text(state->config.json);
    text_auto *text = NULL;
    struct dynconf candidate;
    int status;

    if (!has_postgres(r))
        return;
    text = candidate_text(r, stored, errmsg);
    if (text == NULL || dynconf_parse_change(stored, text, &history, &candidate, NULL, errmsg) != 0) {
        reply_text(r, 400, errmsg);
        return;
    }
    (void)dynconf_expand_new_slots(before, candidate.document);
    /* PostgreSQL reads the files that these settings name, and quotes them in its messages. */
    if (!access_authenticated(r) && shell_setting_changed(before, candidate.document, path, sizeof(path))) {
        reply_textf(r, 403, "only an authenticated caller may change %s", path);
    } else {
        status = config_refusal(r, before, candidate.document, errmsg);
        if (status != 0)
            reply_text(r, status, errmsg);
        else
            check_start(r, &candidate);
    }
    dynconf_close(&candidate);
}
