#include "config_outcome.h"

#include "cli/client/request.h"
#include "cli/wait.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/nearest.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/config_changes.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/dynconf_stored.h"

#include <string.h>

enum {
    POLL_MS = 100,
    LOADED_POLL_MS = 20,
    MEMBER_WAIT_MS = 30000, /* outlasts the check of another edit */
    CHECK_MS = 16000
};

/* What an edit does to one setting, in rising severity. If the members differ, the most severe result is reported. */
enum result { RESULT_APPLIED, RESULT_RESTART, RESULT_NO_EFFECT, RESULT_UNKNOWN, RESULT_REFUSED };

static enum result result_of(const json_t *change)
{
    return (enum result)json_integer_value(json_object_get(change, "result"));
}

/* Adds a member's result to a change, which keeps only the most severe one. Takes ownership of `detail`. Both `detail`
 * and `member` may be NULL. */
static void record(json_t *change, enum result result, const struct api_member *member, json_t *detail)
{
    if (result > result_of(change)) {
        json_object_set_new(change, "result", json_integer(result));
        json_object_set_new(change, "detail", detail != NULL ? json_incref(detail) : json_null());
        json_object_set_new(change, "members", json_array());
    }
    if (result == result_of(change) && member != NULL)
        json_array_append_new(json_object_get(change, "members"), json_string(member->name));
    json_decref(detail);
}

/* Adds a line to the notes unless it is there already. Takes ownership of `line`. */
static void note(struct config_outcome *outcome, json_t *line)
{
    if (line != NULL)
        json_object_set_new(outcome->notes, json_string_value(line), json_true());
    json_decref(line);
}

/* ---- what pgquorum knows by itself ---- */

static void parse(const json_t *before, const json_t *document, struct buf *warnings, char *errmsg)
{
    text_auto *text = json_dumps(document, JSON_COMPACT);
    struct dynconf parsed;

    buf_init(warnings, 1 << 16);
    buf_append(warnings, "\n", 1);
    if (text != NULL && dynconf_parse_change(before, text, NULL, &parsed, warnings, errmsg) == 0)
        dynconf_close(&parsed);
}

static void judge_document(struct config_outcome *outcome, const json_t *before, const json_t *after)
{
    char errmsg[ERRMSG_LEN] = "", old_errmsg[ERRMSG_LEN], *rest = NULL;
    buf_auto old_warnings = {0}, warnings = {0};

    parse(before, before, &old_warnings, old_errmsg);
    parse(before, after, &warnings, errmsg);
    outcome->invalid = errmsg[0] != '\0';
    if (outcome->invalid) {
        note(outcome, json_sprintf("refused: %s", errmsg));
        return;
    }
    for (char *line = strtok_r((char *)buf_cstr(&warnings), "\n", &rest); line != NULL && !warnings.failed;
         line = strtok_r(NULL, "\n", &rest)) {
        /* A warning begins with its key. Under `postgresql` it is about a local key, which is reported as a change. */
        if (strstr(buf_cstr(&old_warnings), line) == NULL && !starts_with(line, "postgresql."))
            note(outcome, json_sprintf("note: %s", line));
    }
}

static const char *nearest_parameter(const json_t *contexts, const char *name)
{
    struct nearest search = nearest_begin(name);

    EACH_KEY(contexts, known)
        nearest_offer(&search, known);
    return search.best;
}

static json_t *advice(const json_t *change, const json_t *contexts)
{
    const char *path = member_text(change, "path"), *name = member_text(change, "name");
    const char *leaf = strncmp(path, "postgresql.", 11) == 0 ? path + 11 : path;
    const char *parameter = nearest_parameter(contexts, member_flag(change, "parameter") ? name : leaf);
    const char *key = member_flag(change, "parameter") ? config_changes_key(name)
                                                       : json_string_value(json_object_get(change, "nearest"));

    if (parameter != NULL && (key == NULL || strcmp(parameter, leaf) == 0 || member_flag(change, "parameter")))
        return json_sprintf("it has no effect; did you mean -p %s?", parameter);
    if (key != NULL)
        return json_sprintf("it has no effect; did you mean -s %s?", key);
    return json_string("it has no effect");
}

/* ---- what the members say ---- */

/* PostgreSQL accepts any name with a dot, but a loaded extension has declared all of its parameters. */
static bool unknown_to_extension(const json_t *contexts, const char *name)
{
    size_t prefix = strcspn(name, ".") + 1;

    if (strchr(name, '.') == NULL || json_object_get(contexts, name) != NULL)
        return false;
    EACH_KEY(contexts, known) {
        if (strncmp(known, name, prefix) == 0)
            return true;
    }
    return false;
}

static void take_report(json_t *change, const struct api_member *member, const json_t *report)
{
    const json_t *contexts = json_object_get(report, "contexts");
    const char *name = member_text(change, "name");
    const char *error = member_text(json_object_get(report, "refused"), name);
    const char *overrider = member_text(json_object_get(report, "overridden"), name);
    bool removed = member_flag(change, "removed");

    if (name[0] == '\0' || result_of(change) == RESULT_UNKNOWN)
        return;
    if (!removed && (strncmp(error, "unrecognized configuration parameter", 36) == 0 ||
                     (member_flag(change, "parameter") && unknown_to_extension(contexts, name))))
        record(change, RESULT_UNKNOWN, NULL, advice(change, contexts));
    else if (error[0] != '\0') /* a start can also fail without a parameter */
        record(change, RESULT_REFUSED, member, json_string(error));
    else if (overrider[0] != '\0')
        record(change, RESULT_NO_EFFECT, member, json_sprintf("overridden by %s", overrider));
    else if (member_is(contexts, name, "postmaster") ||
             json_object_get(json_object_get(report, "pending_restart_reason"), name) != NULL)
        record(change, RESULT_RESTART, member, NULL);
}

static bool concerns_members(const struct config_outcome *outcome, bool unknown_too)
{
    EACH_ITEM(outcome->changes, change) {
        if (json_object_get(change, "name") != NULL || (unknown_too && member_flag(change, "unknown")))
            return true;
    }
    return false;
}

static bool can_be_asked(struct config_outcome *outcome, const struct api_member *member)
{
    if (member->role == API_WITNESS)
        return false;
    if (member_is_up(member))
        return true;
    note(outcome, json_sprintf("not checked on %s: it is %s", member->name, member->state_text));
    return false;
}

static struct selection members_to_ask(struct config_outcome *outcome)
{
    struct selection members = {0};

    EACH_OF(outcome->cluster->api.members, outcome->cluster->api.members_nr, member) {
        if (members.nr < MEMBERS_MAX && can_be_asked(outcome, member))
            selection_add(&members, member);
    }
    return members;
}

static void check_again(const struct cli *cli, const struct api_member *member, const char *body,
                        struct http_call *call)
{
    char base[URL_LEN];

    http_call_close(call);
    *call = (struct http_call){.err = ERR_INVALID, .errmsg = "it has no api_url"};
    if (member_base(member, base))
        (void)cli_call(cli, base, "POST", "/check-config", body, CHECK_MS, call);
}

/* `call` has gone to all members at once. It is repeated if it was not delivered. */
static json_t *check_on(struct config_outcome *outcome, const struct api_member *member, const char *body,
                        struct http_call *call)
{
    struct wait wait = wait_begin(outcome->cli, member->name, MEMBER_WAIT_MS, POLL_MS);
    const char *text;
    json_t *report;
    int status;

    if (!call->sent || request_refused(call))
        check_again(outcome->cli, member, body, call);
    while (call->err == 0 && call->status == 429 && wait_again(&wait)) /* it checks another edit */
        check_again(outcome->cli, member, body, call);
    status = call->err == 0 ? call->status : 0;
    text = call->err == 0 ? buf_cstr(&call->answer) : call->errmsg;
    report = status == 200 ? json_loads(text, 0, NULL) : NULL;
    outcome->invalid = status == 400 || status == 413; /* as PUT /config would answer */
    outcome->rejected = outcome->invalid ? status : 0;
    errmsg_set(outcome->rejection, "%s", outcome->invalid ? text : "");
    if (outcome->invalid) {
        note(outcome, json_sprintf("refused: %s", outcome->rejection));
    } else if (report == NULL) {
        note(outcome, json_sprintf("not checked on %s: %.*s", member->name, REASON_LEN, text));
    }
    return report;
}

/* Returns the contexts of PostgreSQL's parameters, or NULL if no member has given a verdict. */
static json_t *check_on_members(struct config_outcome *outcome, const json_t *after)
{
    struct selection members = members_to_ask(outcome);
    text_auto *body = json_dumps(after, JSON_COMPACT);
    struct http_call calls[MEMBERS_MAX];
    json_t *contexts = NULL;

    request_each(outcome->cli, &members, "POST", "/check-config", body, CHECK_MS, calls);
    for (size_t i = 0; i < members.nr; i++) {
        const struct api_member *member = members.members[i];
        json_auto_t *report = outcome->invalid ? NULL : check_on(outcome, member, body, &calls[i]);

        http_call_close(&calls[i]);
        if (report == NULL)
            continue;
        outcome->asked = true;
        EACH_ITEM(outcome->changes, change)
            take_report(change, member, report);
        if (contexts == NULL)
            contexts = json_incref(json_object_get(report, "contexts"));
    }
    return contexts;
}

void config_outcome_predict(struct config_outcome *outcome, const struct cli *cli, const struct cluster *cluster,
                            const json_t *before, const json_t *after)
{
    json_auto_t *contexts = NULL;

    *outcome = (struct config_outcome){cli, cluster, .changes = config_changes(before, after), .notes = json_object()};
    judge_document(outcome, before, after);
    if (!outcome->invalid && !cli_flag(cli, "no-check") &&
        (cli_flag(cli, "dry-run") || concerns_members(outcome, true)))
        contexts = check_on_members(outcome, after);
    EACH_ITEM(outcome->changes, change) {
        if (member_flag(change, "unknown"))
            record(change, RESULT_UNKNOWN, NULL, advice(change, contexts));
        else if (json_object_get(change, "ignored") != NULL)
            record(change, RESULT_NO_EFFECT, NULL, json_incref(json_object_get(change, "ignored")));
    }
}

static void note_unconfirmed(struct config_outcome *outcome, const struct api_member *member)
{
    note(outcome, json_sprintf("not confirmed by %s: `pgquorum list` shows its result", member->name));
}

/* Asks the members in `waiting`, and removes those that have loaded the version or do not answer. */
static void poll_members(struct config_outcome *outcome, struct selection *waiting, uint64_t version, json_t *reports)
{
    struct selection asked = *waiting;
    struct http_call calls[MEMBERS_MAX];

    request_each(outcome->cli, &asked, "GET", "/config-status", NULL, CLI_CALL_MS, calls);
    waiting->nr = 0;
    for (size_t i = 0; i < asked.nr; i++) {
        const struct api_member *member = asked.members[i];
        bool answered = calls[i].err == 0 && calls[i].status == 200;
        json_auto_t *report = answered ? json_from_text(buf_cstr(&calls[i].answer)) : NULL;

        http_call_close(&calls[i]);
        if (report == NULL)
            note_unconfirmed(outcome, member);
        else if (member_flag(report, "loaded") && member_count(report, "version") >= version)
            json_object_set(reports, member->name, report);
        else
            selection_add(waiting, member);
    }
}

/* Returns the reports of the members that have loaded the version, by their names. */
static json_t *await_loaded(struct config_outcome *outcome, uint64_t version)
{
    struct wait wait = wait_begin(outcome->cli, "the members to load the change", MEMBER_WAIT_MS, LOADED_POLL_MS);
    struct selection waiting = members_to_ask(outcome);
    json_t *reports = json_object();

    do {
        poll_members(outcome, &waiting, version, reports);
    } while (waiting.nr > 0 && wait_again(&wait));
    EACH_SELECTED(&waiting, member)
        note_unconfirmed(outcome, member);
    return reports;
}

void config_outcome_confirm(struct config_outcome *outcome, uint64_t version)
{
    json_auto_t *reports = NULL;

    if (!concerns_members(outcome, false))
        return;
    reports = await_loaded(outcome, version);
    outcome->asked = json_object_size(reports) > 0;
    EACH_ITEM(outcome->changes, change) {
        if (result_of(change) != RESULT_UNKNOWN && json_object_get(change, "name") != NULL)
            json_object_del(change, "result");
    }
    EACH_OF(outcome->cluster->api.members, outcome->cluster->api.members_nr, member) {
        EACH_ITEM(outcome->changes, change)
            take_report(change, member, json_object_get(reports, member->name));
    }
}

/* ---- the report ---- */

static bool any_is(const struct config_outcome *outcome, enum result result)
{
    EACH_ITEM(outcome->changes, change) {
        if (result_of(change) == result)
            return true;
    }
    return false;
}

bool config_outcome_refused(const struct config_outcome *outcome)
{
    return any_is(outcome, RESULT_REFUSED);
}

static const char *label(const struct config_outcome *outcome, const json_t *change, bool stored)
{
    static const char *const labels[] = {[RESULT_RESTART] = "needs a restart",
                                         [RESULT_NO_EFFECT] = "no effect",
                                         [RESULT_UNKNOWN] = "unknown",
                                         [RESULT_REFUSED] = "refused"};

    if (result_of(change) != RESULT_APPLIED)
        return labels[result_of(change)];
    if (!outcome->asked && json_object_get(change, "name") != NULL)
        return stored ? "stored" : "not checked";
    return stored ? "applied" : "would be applied";
}

void config_outcome_print(const struct config_outcome *outcome, bool stored, bool problems_only)
{
    EACH_ITEM(outcome->changes, change) {
        const char *detail = member_text(change, "detail");
        char names[MEMBERS_MAX * (NAME_LEN + 2)] = "";

        if (result_of(change) == RESULT_APPLIED && (problems_only || outcome->invalid))
            continue;
        if (result_of(change) != RESULT_APPLIED) {
            EACH_ITEM(json_object_get(change, "members"), name)
                text_append_item(names, sizeof(names), ", ", json_string_value(name));
        }
        cli_say(outcome->cli, "  %s: %s%s%s%s%s", label(outcome, change, stored), member_text(change, "path"),
                names[0] != '\0' ? " on " : "", names, result_of(change) != RESULT_APPLIED && detail[0] ? ": " : "",
                result_of(change) != RESULT_APPLIED ? detail : "");
    }
    EACH_KEY(outcome->notes, line)
        cli_say(outcome->cli, "  %s", line);
    if (stored && any_is(outcome, RESULT_RESTART))
        cli_say(outcome->cli, "To restart the members: pgquorum restart --rolling --pending");
}

void config_outcome_record(const struct config_outcome *outcome, bool stored)
{
    const struct cli *cli = outcome->cli;

    EACH_ITEM(outcome->changes, change) {
        const char *path = member_text(change, "path"), *detail = member_text(change, "detail");
        const char *result = label(outcome, change, stored);
        json_t *names = json_array();
        json_t *row = json_pack("{s:s, s:s, s:o}", "path", path, "result", result, "members", names);

        if (result_of(change) == RESULT_APPLIED && outcome->invalid)
            json_add_text(row, "result", "not checked");
        EACH_ITEM(json_object_get(change, "members"), name)
            json_array_append(names, name);
        json_add_text(row, "detail", detail);
        json_array_append_new(result_list(cli, "settings"), row);
        if (result_of(change) == RESULT_REFUSED && !cli_flag(cli, "no-check"))
            result_fail(cli, "%s: %s: %s", result, path, detail);
        else if (result_of(change) > RESULT_RESTART)
            result_warn(cli, "%s: %s: %s", result, path, detail);
    }
    EACH_KEY(outcome->notes, line)
        result_warn(cli, "%s", line);
    json_add(cli->result, "restart_needed", json_boolean(any_is(outcome, RESULT_RESTART)));
}

void config_outcome_close(struct config_outcome *outcome)
{
    json_decref(outcome->changes);
    json_decref(outcome->notes);
}
