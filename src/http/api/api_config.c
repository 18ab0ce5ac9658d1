#include "http/internal.h"
#include "pgquorum/base/release.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/config/cross_site.h"
#include "pgquorum/config/dynconf_entries.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/config/nesting.h"
#include "pgquorum/config/secret_settings.h"
#include "pgquorum/pgdata/member_rules.h"
#include "pgquorum/base/secret_keys.h"
#include "pgquorum/raft/state_config.h"

#include <string.h>

/* Changes of the dynamic configuration (rest-api.md 4.4, 4.5; decisions.md "Reads, writes,
 * outcomes").
 *
 * The new object is made from the stored one, checked, and proposed with the version it was made
 * from. Somebody else's change in between: made again from the newer one, until op_write_ms(), then
 * 409. With If-Match the client says which version it means: any other is 412, and nothing is
 * repeated. */

struct config_op {
    struct http_op op;
    json_t *given;
    bool patch;   /* `given` is merged into the stored object, and does not replace it */
    json_t *next; /* what is being proposed */
    bool matched; /* If-Match was given */
    uint64_t expected;
    bool proposed; /* a proposal is on its way */
};

static void config_cb(void *ctx, int err, uint64_t index, const char *reason);

static void config_close(struct http_op *op)
{
    struct config_op *c = (struct config_op *)op;

    json_decref(c->given);
    json_decref(c->next);
}

static int failed_code(const struct config_op *c)
{
    return c->patch ? 503 : 502; /* PATCH, PUT */
}

static void config_answer(struct config_op *c, uint64_t version)
{
    struct http_request *r = c->op.request;
    json_auto_t *value = json_incref(c->next);

    pending_end(&c->op);
    reply_config(r, "", value, version);
}

static const char *member_requiring_watchdog(const struct http *h)
{
    EACH_AGENT_MEMBER(h->agent, m) {
        if (m->status != NULL && m->status->watchdog_required)
            return m->status->name;
    }
    return NULL;
}

static bool sets_fraction(const json_t *before, const struct dynconf *next)
{
    int64_t ms = dynconf_given_fraction_ms(next->document);

    return ms != 0 && ms != dynconf_given_fraction_ms(before) && !dynconf_rounds_ttl(next);
}

/* A stored fraction that is being rounded does not block other changes. */
static bool ttl_refused(const struct http *h, const json_t *before, const struct dynconf *next, char errmsg[ERRMSG_LEN])
{
    const struct dynconf *now = agent_dynconf(h->agent);
    bool fractions = agent_state(h->agent)->fractional_ttl, in_use = fractions && now->fractional_ttl_ms != 0;
    bool new_fraction = sets_fraction(before, next);
    bool begins = new_fraction || (fractions && !in_use && next->fractional_ttl_ms != 0);
    const char *requiring = begins ? member_requiring_watchdog(h) : NULL;
    char why_not[REASON_LEN];

    if (next->ttl_problem != NULL && (new_fraction || in_use))
        errmsg_set(errmsg, "ttl: %s%s", next->ttl_problem, new_fraction ? "" : "; set ttl to whole seconds first");
    else if (requiring != NULL)
        errmsg_set(errmsg, "ttl: a fractional value is not allowed while %s has watchdog.mode required", requiring);
    else if (new_fraction && !dcs_supports(agent_dcs(h->agent), COMMAND_CONFIG_FRACTIONAL, why_not))
        errmsg_set(errmsg, "ttl: a fractional value cannot be stored yet: %s", why_not);
    else if (next->ttl_ms != now->ttl_ms && config_watchdog_forbids_ttl(&h->config->watchdog, next->ttl_ms))
        errmsg_set(errmsg, "ttl must be 2 or more: with watchdog.mode required, no member could be the primary");
    else
        return false;
    return true;
}

/* A channel's URL is kept as a secret, so it must not get into the configuration by hand. */
static bool notify_refused(const json_t *before, json_t *section, char errmsg[ERRMSG_LEN])
{
    bool refused = section != NULL && !json_is_object(section);

    EACH_PAIR(section, channel, id)
        refused |= !json_is_string(id) || strspn(json_string_value(id), "0123456789abcdef") != SECRET_ID_LEN - 1;
    if (!refused || json_equal(section, json_object_get(before, "notify")))
        return false;
    return errmsg_fail(true, errmsg, "the section notify holds only the IDs of secrets: use `pgquorum notify`");
}

/* A standby cluster has neither promise. A document that is in this state already can still be changed. */
static bool site_mode_refused(const struct dynconf *now, const struct dynconf *next, char errmsg[ERRMSG_LEN])
{
    if (next->site_mode != SITES_SYNCHRONOUS || next->sync_mode != SYNC_OFF || next->standby_cluster != NULL ||
        (now->site_mode == SITES_SYNCHRONOUS && now->sync_mode == SYNC_OFF))
        return false;
    errmsg_set(errmsg, "site_mode: synchronous needs synchronous_mode quorum or on; change both keys together");
    return true;
}

/* Until the switch to the safe defaults, such a key would pass for a dormant one, and keep the mode off for good. */
static bool mode_must_be_named(const struct state *s, const json_t *before, const json_t *next, char errmsg[ERRMSG_LEN])
{
    if (s->safe_defaults || mode_is_named(next) || dormant_setting(next, NULL) == NULL ||
        dormant_setting(before, NULL) != NULL)
        return false;
    return errmsg_fail(true, errmsg, "synchronous_mode: this change needs a mode, and the default does not apply to this "
                                     "cluster yet; set synchronous_mode to quorum or off with it");
}

/* The owner's own standby names or dormant settings may be why the mode is off, and only the primary knows them all.
 * A patch names the key that it removes. Before the switch to the safe defaults, the primary would store `off` again. */
static bool drops_mode_off(const struct http_request *r, const json_t *before, const json_t *next,
                           char errmsg[ERRMSG_LEN])
{
    if (r->method == HTTP_METHOD_PATCH || !agent_state(r->http->agent)->safe_defaults || mode_is_named(next) ||
        dynconf_sync_mode(before) != SYNC_OFF)
        return false;
    return errmsg_fail(true, errmsg,
                       "synchronous_mode is off, and leaving it out would turn on quorum, which changes what commits "
                       "wait for. Name the mode: add -s synchronous_mode=off or -s synchronous_mode=quorum");
}

/* A primary that runs on in a pause is fenced only by its own agent. If the operator has stopped that agent, or it is of
 * too old a release to reach the others, the cluster could neither protect the primary nor replace it. */
static bool resume_refused(const struct http *h, const struct dynconf *next, char errmsg[ERRMSG_LEN])
{
    const struct state_lock *lock = &agent_state(h->agent)->lock;
    char why[REASON_LEN];

    if (!agent_dynconf(h->agent)->pause || next->pause || !lock->unenforced)
        return false;
    EACH_AGENT_MEMBER(h->agent, m) {
        if (!same_text(m->name, lock->holder) || !m->absent)
            continue;
        if (release_is_too_old(m->record->version))
            snprintf(why, sizeof(why), "last ran pgquorum %s. Upgrade and start its agent", m->record->version);
        else if (lock->abandoned)
            snprintf(why, sizeof(why), "may still run, but its agent was stopped in the pause. Start that agent");
        else
            return false;
        return errmsg_fail(true, errmsg,
                           "the cluster stays paused: its primary %s %s. If its host is lost, make sure that its "
                           "PostgreSQL is stopped, and run `pgquorum failover --candidate NAME --unfenced %s`",
                           m->name, why, m->name);
    }
    return false;
}

int config_refusal(const struct http_request *r, const json_t *before, const json_t *next, char errmsg[ERRMSG_LEN])
{
    const struct http *h = r->http;
    struct dynconf_history history = state_config_history(agent_state(h->agent));
    struct dynconf parsed = {0};
    text_auto *text = json_dumps(next, JSON_COMPACT);
    char path[256];
    int rv, status = 0;

    errmsg[0] = 0;
    if (!nesting_allowed(next, before, errmsg))
        return 400;
    if (!dynconf_new_slots_valid(before, next, errmsg)) /* the caller would rely on WAL that nobody retains */
        return 400;
    if (!dynconf_new_entries_valid(before, next, errmsg) || !dynconf_new_lists_valid(before, next, errmsg) ||
        !cross_site_change_valid(before, next, errmsg))
        return 400;
    if (!json_equal(json_object_get(before, "backup"), json_object_get(next, "backup")) &&
        backup_settings_parse(json_object_get(next, "backup"), &(struct backup_settings){0}, errmsg) == ERR_INVALID)
        return 400;
    if (parameter_named_twice(next, path, sizeof path))
        return errmsg_fail(400, errmsg,
                           "%s is given in two spellings, which are one name: set all but one of them to null", path);
    if (text != NULL && strlen(text) >= CONFIG_LEN_MAX)
        return errmsg_fail(413, errmsg, "the configuration would be larger than %d bytes", CONFIG_LEN_MAX);
    rv = text != NULL ? dynconf_parse_change(before, text, &history, &parsed, NULL, errmsg) : ERR_NOMEM;
    if (rv != 0) {
        if (errmsg[0] == 0)
            errmsg_set(errmsg, "%s", err_text(rv));
        return rv == ERR_INVALID ? 400 : 500;
    }
    if (ttl_refused(h, before, &parsed, errmsg) || notify_refused(before, json_given(next, "notify"), errmsg) ||
        site_mode_refused(agent_dynconf(h->agent), &parsed, errmsg) || resume_refused(h, &parsed, errmsg) ||
        mode_must_be_named(agent_state(h->agent), before, next, errmsg) || drops_mode_off(r, before, next, errmsg) ||
        (!query_flag(r->query, "no_check") &&
         member_rules_lock_out(h->config, agent_state(h->agent), json_object_get(before, "postgresql"),
                               parsed.postgresql, errmsg)))
        status = 400;
    dynconf_close(&parsed);
    return status;
}

static void config_propose(struct config_op *c, const json_t *before)
{
    struct http *h = c->op.http;
    text_auto *text = json_dumps(c->next, JSON_COMPACT);
    struct command command = {.type = COMMAND_CONFIG};
    uint64_t now_ms = http_now(h);
    struct dynconf_history history = state_config_history(agent_state(h->agent));
    struct dynconf next;
    int rv;

    if (text == NULL) {
        op_reply_error(&c->op, 500, err_text(ERR_NOMEM));
        return;
    }
    if (dynconf_parse_stored(text, &history, &next, NULL, NULL) == 0) {
        if (sets_fraction(before, &next))
            command.type = COMMAND_CONFIG_FRACTIONAL;
        dynconf_close(&next);
    }
    command.config.expected_version = c->expected;
    api_author(c->op.request, command.config.author, sizeof command.config.author);
    command.config.wall_us = h->clock->wall_us(h->clock->ctx);
    command.config.json = text;
    c->proposed = true;
    c->op.callbacks++;
    rv = dcs_propose(agent_dcs(h->agent), &command, c->op.deadline_ms > now_ms ? c->op.deadline_ms - now_ms : 1,
                     config_cb, c);
    if (rv == 0)
        return;
    c->op.callbacks--;
    op_reply_failed(&c->op, failed_code(c), "the configuration was not written", rv, NULL);
}

/* What runs programs on every host is changed only by somebody who has said who he is. Values of known keys must make
 * sense before anybody else sees them. */
static void config_try(struct config_op *c)
{
    const struct state_config *stored = &agent_state(c->op.http->agent)->config;
    json_auto_t *before = stored->version == 0 ? NULL : json_from_text(stored->json);
    json_auto_t *given = json_deep_copy(c->given); /* another attempt restores the hidden values of another version */
    char errmsg[ERRMSG_LEN], path[256];
    bool differs;
    int status;

    c->expected = stored->version;
    if (c->patch && !json_is_object(before)) { /* nothing to merge into */
        op_reply_error(&c->op, 503, NULL);
        return;
    }
    if (!secret_settings_restore(given, before, errmsg)) {
        op_reply(&c->op, 400, "%s", errmsg);
        return;
    }
    json_replace(&c->next, json_deep_copy(c->patch ? before : given));
    if (c->next == NULL || given == NULL) {
        op_reply_error(&c->op, 500, err_text(ERR_NOMEM));
        return;
    }
    secret_keys_keep(c->next, before);
    differs = !c->patch || dynconf_merge(c->next, given);
    (void)dynconf_expand_new_slots(before, c->next);
    if (!differs || json_equal(before, c->next))
        config_answer(c, stored->version);
    else if (!access_authenticated(c->op.request) && shell_setting_changed(before, c->next, path, sizeof path))
        op_reply(&c->op, 403,
                 "%s can run programs on the database hosts: change it as an authenticated caller (configure "
                 "restapi.authentication), with the pgquorum command as root or the agent's user on a member, or in "
                 "the local configuration files",
                 path);
    else if ((status = config_refusal(c->op.request, before, c->next, errmsg)) != 0)
        op_reply(&c->op, status, "%s", errmsg);
    else
        config_propose(c, before);
}

static void config_conflict(struct config_op *c)
{
    if (c->matched)
        op_reply(&c->op, 412, "the configuration was changed concurrently");
    else
        op_reply_error(&c->op, 409, NULL);
}

static void config_cb(void *ctx, int err, uint64_t index, const char *reason)
{
    struct config_op *c = ctx;

    if (!pending_called(&c->op))
        return;
    c->proposed = false;
    if (err == 0) {
        config_answer(c, index);
    } else if (err != ERR_REJECTED) {
        op_reply_failed(&c->op, failed_code(c), "the configuration was not written", err, reason);
    } else if (c->matched) {
        config_conflict(c);
    } else if (agent_state(c->op.http->agent)->config.version != c->expected) {
        config_try(c);
    }
    /* else: rejected, but this node has not applied the newer one yet: config_step() sees it come
     */
}

static void config_step(struct http_op *op, bool expired)
{
    struct config_op *c = (struct config_op *)op;

    if (c->proposed)
        return; /* has a deadline of its own */
    if (expired)
        config_conflict(c);
    else if (agent_state(op->http->agent)->config.version != c->expected)
        config_try(c);
}

/* `"17"`, `"17-hidden"`, `W/"17"`, a list of those, `*`. True when there is no such header. */
static bool etag_matches(const char *header, uint64_t version)
{
    char text[32], hidden[48];

    if (header == NULL)
        return true;
    if (header[strspn(header, " ")] == '*')
        return version != 0;
    snprintf(text, sizeof text, "\"%llu\"", (unsigned long long)version);
    snprintf(hidden, sizeof hidden, "\"%llu" ETAG_HIDDEN "\"", (unsigned long long)version);
    return strstr(header, text) != NULL || strstr(header, hidden) != NULL;
}

/* Takes `document`. NULL: the request was answered. */
static void config_start(struct http_request *r, json_t *document, bool patch)
{
    json_auto_t *given = document;
    struct config_op *c;

    if (given == NULL)
        return;
    if (!etag_matches(r->if_match, agent_state(r->http->agent)->config.version)) {
        reply_text(r, 412, "the configuration was changed concurrently");
        return;
    }
    c = pending_new(r, sizeof *c, config_step);
    if (c == NULL)
        return;
    c->op.close = config_close;
    c->given = json_incref(given);
    c->patch = patch;
    c->matched = r->if_match != NULL;
    op_set_deadline(&c->op, op_write_ms(r->http));
    config_try(c);
}

void api_patch_config(struct http_request *r)
{
    config_start(r, json_config_body(r), true);
}

void api_put_config(struct http_request *r)
{
    config_start(r, json_config_body(r), false);
}

/* Back to the defaults: the empty object. */
void api_delete_config(struct http_request *r)
{
    json_t *empty = json_object();

    if (empty == NULL)
        reply_error(r, 500, err_text(ERR_NOMEM));
    config_start(r, empty, false);
}
