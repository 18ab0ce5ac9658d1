/* Sets up backups. Nothing changes in the cluster until every running host has reached the repository. A host that
 * is down archives only where it finds the repository's ID (backup_settings.c).
 *
 *   inspect (each host) ──► create (the stanza) ──► reach (it, from each host) ──► configure
 *   ──► load (the parameters) ──► restart ──► backup
 *
 * The last two are the steps of a rolling restart and of a backup, so the phase is in data.phase.
 *
 * arguments: "settings" (the new section; with "repository_id" null, the repository in use may have been emptied),
 * "replace" (an existing archive_command may be), "take_over" (a stanza that has been used), "extend_keep" (`keep` was
 * chosen for another stanza).
 * data: "probes" and "mark" (left in a directory by each host and by the primary, to show that it is shared; the mark
 * becomes its ID), "count" (of its backups), "fresh" (WAL has not gone there so far), "members" (to restart). */

#include "kind.h"

#include "pgquorum/backup.h"
#include "pgquorum/text.h"

#include <strings.h>

const char *backup_setup_refusal(const struct state *s, json_t *arguments)
{
    json_auto_t *config = json_from_text(s->config.json);
    bool follows = json_object_size(json_object_get(config, "standby_cluster")) > 0;
    struct backup_settings settings;
    json_t *section;
    int flag;

    if (json_unpack(arguments, "{s:o, s?b, s?b, s?b !}", "settings", &section, "replace", &flag, "take_over", &flag,
                    "extend_keep", &flag) != 0 ||
        backup_settings_parse(section, &settings, NULL) != 0)
        return "expected {\"settings\": {a valid section `backup`}}, and perhaps the booleans \"replace\", "
               "\"take_over\" and \"extend_keep\"";
    if (settings.type == REPOSITORY_MEMBER && state_find_member(s, settings.place) == NULL)
        return "the repository names no member of this cluster";
    return follows ? "a standby cluster takes no backups; set them up in the cluster that it follows" : NULL;
}

static void enter(struct procedure_call *c, const char *phase)
{
    json_object_set_new(c->data, "phase", json_string(phase));
    procedure_go(c, "", "");
}

static json_t *section_of(const struct procedure_call *c)
{
    return json_object_get(c->arguments, "settings");
}

static bool is_fresh(const struct procedure_call *c)
{
    struct backup_settings before;

    return !backup_configured(c->view->config, &before) || !member_is(section_of(c), "stanza", before.stanza) ||
           !member_is(section_of(c), "repository", before.repository);
}

static bool is_known(const struct procedure_call *c)
{
    return !is_fresh(c) && !json_is_null(json_object_get(section_of(c), "repository_id"));
}

static json_t *job_arguments(const struct procedure_call *c)
{
    json_t *arguments = json_copy(c->arguments);

    json_add_true(arguments, "known", is_known(c));
    json_object_set(arguments, "probes", json_object_get(c->data, "probes"));
    json_object_set(arguments, "mark", json_object_get(c->data, "mark"));
    return arguments;
}

/* The member's result; NULL while it is awaited, or if the procedure has failed. */
static json_t *result_of(struct procedure_call *c, const struct procedure_member *m, const char *kind)
{
    struct job_report report = procedure_job(c, m, kind, job_arguments(c));

    if (report.error != NULL && !c->step->changed)
        procedure_job_failed(c, m, "the check");
    return c->step->changed ? NULL : report.result;
}

/* A member that holds the repository must accept connections before the others can reach it. */
static bool holder_serves(struct procedure_call *c, const struct procedure_member *holder)
{
    struct job_report report;

    if (holder == NULL)
        return true;
    report = procedure_job(c, holder, "serve", job_arguments(c));
    return report.error != NULL ? procedure_job_failed(c, holder, "the repository's server")
                                : starts_with(report.progress, TEXT_SERVING);
}

static void inspect(struct procedure_call *c, const struct procedure_member *holder)
{
    const struct procedure_member *first = NULL, *end = c->view->members + c->view->members_nr;
    const char *version = NULL;
    json_auto_t *probes = json_object();
    bool all = true;

    for (const struct procedure_member *m = c->view->members; m < end + c->view->witnesses_nr; m++) {
        bool asked = m == holder || (m < end && m->status != NULL);
        json_t *result = asked ? result_of(c, m, "inspect") : NULL;

        all = all && (result != NULL || !asked);
        json_object_set(probes, m->name, json_object_get(result, "probe"));
        if (result != NULL && first == NULL) {
            first = m;
            version = member_text(result, "version");
        } else if (result != NULL && strcmp(version, member_text(result, "version")) != 0) {
            procedure_say(c, "Failed: member %s has pgBackRest %s, but %s has %s; install the same version on both",
                          first->name, version, m->name, member_text(result, "version"));
            procedure_end(c, PROCEDURE_FAILED, m->name);
        }
    }
    if (!all || c->step->changed)
        return;
    procedure_say(c, "Every running host has pgBackRest %s", version);
    json_object_set(c->data, "probes", probes);
    json_object_set_new(c->data, "mark", json_id(c->view->wall_us));
    enter(c, "create");
}

/* Only a `keep` that was given for it may expire the backups of a stanza that is taken over. */
static void keep_existing(struct procedure_call *c, const struct backup_settings *settings, uint64_t oldest_s)
{
    json_t *section = section_of(c);
    int64_t age_s = (int64_t)(c->view->wall_us / 1000000) - (int64_t)oldest_s;
    int days = (int)(age_s / DAY_S + 1);
    bool chosen = json_given(section, "keep") != NULL && !procedure_flag(c->arguments, "extend_keep");

    if (oldest_s == 0 || age_s <= settings->keep_s || chosen)
        return;
    json_object_set_new(section, "keep", json_sprintf("%dd", days));
    procedure_say(c, "Backups are kept for %d days, as far back as the stanza's go; change that with --keep", days);
}

/* A cluster that was restored from a backup has the original's system identifier, so pgBackRest would let both archive
 * into one stanza. */
static void create(struct procedure_call *c, const struct backup_settings *settings,
                   const struct procedure_member *holder)
{
    const struct procedure_member *primary = procedure_primary(c->view);
    bool fresh = is_fresh(c);
    json_t *result;

    assert(primary != NULL);
    if ((holder != primary && !holder_serves(c, holder)) || (result = result_of(c, primary, "create")) == NULL)
        return;
    if (fresh && procedure_flag(result, "used") && !procedure_flag(c->arguments, "take_over")) {
        procedure_say(c, "Failed: the stanza %s is in use, perhaps by the cluster that this one was copied from. "
                         "Choose another with --stanza or, if nothing else archives there, add --take-over-stanza",
                      settings->stanza);
        procedure_end(c, PROCEDURE_FAILED, "");
        return;
    }
    json_object_set(c->data, "count", json_object_get(result, "count"));
    json_add_true(c->data, "fresh", fresh);
    json_object_set(c->data, "mark", json_object_get(result, "mark"));
    if (settings->type == REPOSITORY_DIRECTORY || !is_known(c))
        json_object_set(section_of(c), "repository_id", json_object_get(c->data, "mark"));
    keep_existing(c, settings, fresh ? member_count(result, "oldest") : 0);
    enter(c, "reach");
}

static void reach(struct procedure_call *c, const struct backup_settings *settings,
                  const struct procedure_member *holder)
{
    bool all = true;

    if (!holder_serves(c, holder))
        return;
    for (const struct procedure_member *m = c->view->members; m < c->view->members + c->view->members_nr; m++)
        all = (m == holder || m->status == NULL || result_of(c, m, "reach") != NULL) && all;
    if (!all || c->step->changed)
        return;
    procedure_say(c, "Every running host reaches the stanza %s in %s", settings->stanza, settings->repository);
    enter(c, "configure");
}

/* Adds to the patch what takes the operator's own archiving out of one map of parameters. */
static void drop_archiving(json_t *patch, const char *key, json_t *parameters, bool replace)
{
    json_auto_t *change = json_pack("{s:{s:{}}}", "postgresql", key);
    json_t *dropped = json_object_get(json_object_get(change, "postgresql"), key), *value;
    const char *name;

    json_object_foreach(parameters, name, value)
    {
        if (strcasecmp(name, "archive_mode") == 0 || strcasecmp(name, "archive_command") == 0 ||
            (replace && strcasecmp(name, "restore_command") == 0))
            json_object_set_new(dropped, name, json_null());
    }
    if (json_object_size(dropped) > 0)
        json_object_update_recursive(patch, change);
}

static void configure(struct procedure_call *c)
{
    json_t *section = json_deep_copy(section_of(c)), *value;
    json_auto_t *patch = json_pack("{s:o}", "backup", section), *merged = json_deep_copy(c->view->config);
    const char *key;

    json_object_foreach(json_object_get(c->view->config, "backup"), key, value)
    {
        if (json_object_get(section, key) == NULL)
            json_object_set_new(section, key, json_null());
    }
    json_object_foreach(json_object_get(c->view->config, "postgresql"), key, value)
    {
        if (starts_with(key, "parameters") || strcmp(key, "recovery_conf") == 0)
            drop_archiving(patch, key, value, procedure_flag(c->arguments, "replace"));
    }
    if (patch == NULL || merged == NULL || dynconf_merge(merged, patch)) {
        c->step->config = json_incref(patch);
        procedure_wait(c, NULL, "it has not stored the settings");
    } else {
        procedure_say(c, "The settings are stored");
        enter(c, "load");
    }
}

static void load(struct procedure_call *c)
{
    json_t *members = json_array();
    bool pending = false, unprotected = false;

    json_object_set_new(c->data, "members", members);
    for (const struct procedure_member *m = c->view->members; m < c->view->members + c->view->members_nr; m++) {
        if (m->status == NULL || m->status->state != PG_RUNNING || m->set_aside) {
            procedure_say(c, "PostgreSQL does not run on member %s; check `pgquorum doctor` once it does", m->name);
            continue;
        }
        if (!procedure_ready(c, m, NEED_SERVER))
            return;
        json_array_append_new(members, json_string(m->name));
        unprotected |= m->status->repository != NULL && strstr(m->status->repository, "\"unprotected\":") != NULL;
        pending = pending || (m->status->pending_restart_reason != NULL &&
                              strstr(m->status->pending_restart_reason, "\"archive_mode\"") != NULL);
    }
    if (pending)
        procedure_say(c, "Turning archive_mode on needs a restart of PostgreSQL");
    if (pending || unprotected || procedure_flag(c->data, "fresh") || member_count(c->data, "count") == 0)
        enter(c, pending ? "restart" : "backup");
    else
        procedure_end(c, PROCEDURE_SUCCEEDED, "");
}

static void restart(struct procedure_call *c)
{
    json_t *own = c->arguments, *members = json_object_get(c->data, "members");
    json_auto_t *arguments = json_pack("{s:b, s:b, s:O*}", "pending", true, "alone", true, "members", members);

    c->arguments = arguments;
    rolling_restart_next(c);
    c->arguments = own;
    if (c->step->record.state == PROCEDURE_SUCCEEDED) {
        c->step->record.state = PROCEDURE_RUNNING;
        enter(c, "backup");
    }
}

/* After the backup, the primary plans a restore from it. */
static void back_up(struct procedure_call *c)
{
    const struct procedure_member *primary = procedure_primary(c->view);
    struct job_report r = {0};

    if (json_given(c->data, "result") == NULL || c->record->request[0] != '\0') {
        backup_take(c, member_count(c->data, "count") == 0 ? "full" : "incr");
        if (c->step->record.state == PROCEDURE_SUCCEEDED)
            c->step->record.state = PROCEDURE_RUNNING;
    } else if (primary == NULL) {
        procedure_wait(c, NULL, "it has no primary");
    } else {
        r = procedure_job(c, primary, "restore_plan", json_pack("{s:i}", "timeline", (int)primary->status->timeline));
    }
    if (r.error != NULL)
        procedure_job_failed(c, primary, "planning a restore");
    else if (r.result != NULL)
        procedure_end(c, PROCEDURE_SUCCEEDED, "");
}

void backup_setup_next(struct procedure_call *c)
{
    const char *phase = member_text(c->data, "phase");
    const struct procedure_member *holder;
    struct backup_settings settings;

    (void)backup_settings_parse(section_of(c), &settings, NULL); /* checked at the start */
    holder = settings.type == REPOSITORY_MEMBER ? procedure_find(c->view, settings.place) : NULL;
    if (strcmp(phase, "restart") == 0) {
        restart(c);
    } else if (strcmp(phase, "backup") == 0) {
        back_up(c);
    } else if (c->view->pause || c->record->request[0] != '\0') {
        procedure_say(c, c->view->pause ? "Canceled: maintenance mode is on" : "Canceled on request");
        procedure_end(c, PROCEDURE_CANCELED, "");
    } else if (procedure_primary(c->view) == NULL) {
        procedure_wait(c, NULL, "it has no primary");
    } else if (strcmp(phase, "load") == 0) {
        load(c);
    } else if (strcmp(phase, "configure") == 0) {
        configure(c);
    } else if (strcmp(phase, "reach") == 0) {
        reach(c, &settings, holder);
    } else if (strcmp(phase, "create") == 0) {
        create(c, &settings, holder);
    } else {
        inspect(c, holder);
    }
}
