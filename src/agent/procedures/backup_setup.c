/* Sets up backups. Nothing changes in the cluster until every running host has reached the repository. A host that
 * is down archives only where it finds the repository's ID (backup_settings.c).
 *
 *   inspect (each host) ──► create (the stanza) ──► reach (it, from each host) ──► configure
 *   ──► load (the parameters) ──► restart ──► backup
 *
 * The last two are the steps of a rolling restart and of a backup, so the phase is in the data. With "check_new" it
 * ends in the phase "create", and has created nothing. */

#include "kind.h"

#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/json_struct.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/raft/state.h"

#include <assert.h>
#include <string.h>
#include <strings.h>

enum phase { INSPECT, CREATE, REACH, CONFIGURE, LOAD, RESTART, BACK_UP };
static const char *const phases[] = {"", "create", "reach", "configure", "load", "restart", "backup"}; /* stored */

const char *backup_setup_refusal(const struct state *s, json_t *arguments)
{
    struct backup_settings settings;

    if (!json_struct_fit(setup_arguments_keys(), 1, arguments) ||
        backup_settings_parse(setup_arguments_of(arguments).settings, &settings, NULL) != 0) {
        return "expected {\"settings\": {a valid section `backup`}}, and perhaps the booleans \"replace\", "
               "\"take_over\", \"extend_keep\" and \"check_new\"";
    }
    if (settings.type == REPOSITORY_MEMBER && state_find_member(s, settings.place) == NULL)
        return "the repository names no member of this cluster";
    return NULL;
}

static void enter(struct procedure_call *c, enum phase phase)
{
    c->setup.phase = phases[phase];
    procedure_go(c, FIRST_STEP, "");
}

static bool is_fresh(const struct procedure_call *c)
{
    struct backup_settings before;

    return !backup_configured(c->view->config, &before) ||
           !member_is(c->given.setup.settings, "stanza", before.stanza) ||
           !member_is(c->given.setup.settings, "repository", before.repository);
}

static bool is_known(const struct procedure_call *c)
{
    return !is_fresh(c) && !json_is_null(json_object_get(c->given.setup.settings, "repository_id"));
}

static bool must_be_unused(const struct procedure_call *c)
{
    return is_fresh(c) && !c->given.setup.take_over;
}

static json_t *job_arguments(const struct procedure_call *c)
{
    json_t *arguments = json_copy(c->arguments);

    json_add_true(arguments, "known", is_known(c));
    json_add_true(arguments, "must_be_unused", must_be_unused(c));
    json_object_set(arguments, "probes", c->setup.probes);
    json_add_text(arguments, "mark", c->setup.mark);
    return arguments;
}

/* Whether every host that may restore is known to read block-level backups. `version` is the pgBackRest of all that
 * run. If not, with a message. */
static bool blocks_possible(const struct procedure_call *c, const char *version, char errmsg[ERRMSG_LEN])
{
    EACH_MEMBER(c, m)
    {
        if (m->status == NULL) {
            errmsg_set(errmsg, "member %s does not answer, so its pgBackRest is not known", m->name);
            return false;
        }
    }
    return backup_blocks_allowed(version, errmsg);
}

static bool asks_for_blocks(const struct procedure_call *c)
{
    return member_flag(c->given.setup.settings, "blocks") &&
           (is_fresh(c) || !member_flag(json_object_get(c->view->config, "backup"), "blocks"));
}

/* Without a request, a stanza gets block-level backups only if it is new, or has them already. */
static void choose_blocks(struct procedure_call *c, struct create_result stanza)
{
    json_t *section = c->given.setup.settings;
    bool by_default = json_given(section, "blocks") == NULL && !is_known(c) && (stanza.count == 0 || stanza.blocks);
    char errmsg[ERRMSG_LEN];

    if (by_default && !blocks_possible(c, stanza.version, errmsg)) {
        procedure_say(c,
                      "Incremental backups store each changed file whole, because %s. To change that later, run "
                      "`pgquorum backup setup --blocks`",
                      errmsg);
    } else if (by_default || asks_for_blocks(c)) {
        json_add_true(section, "blocks", true);
        procedure_say(c, "Incremental backups store only changed blocks. Any host that is to restore them needs "
                         "pgBackRest " BACKUP_BLOCKS_VERSION " or later");
    }
    if (stanza.blocks && !member_flag(section, "blocks")) {
        procedure_say(c, "A full backup ends the block-level ones. Until those expire, a restore to an earlier time "
                         "needs pgBackRest " BACKUP_BLOCKS_VERSION " or later");
        c->setup.count = 0; /* there is none to build on */
    }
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
    return report.error != NULL ? procedure_job_failed(c, holder, "the repository's server") : report.serves != NULL;
}

static void inspect(struct procedure_call *c, const struct procedure_member *holder)
{
    const struct procedure_member *first = NULL, *end = c->view->members + c->view->members_nr;
    const char *version = NULL;
    json_t *probes = procedure_own(c, json_object());
    char errmsg[ERRMSG_LEN];
    bool all = true;

    for (const struct procedure_member *m = c->view->members; m < end + c->view->witnesses_nr; m++) {
        bool asked = m == holder || (m < end && m->status != NULL);
        json_t *result = asked ? result_of(c, m, "inspect") : NULL;
        struct inspect_result host = inspect_result_of(result);

        all = all && (result != NULL || !asked);
        json_object_set(probes, m->name, host.probe);
        if (result != NULL && first == NULL) {
            first = m;
            version = host.version;
        } else if (result != NULL && strcmp(version, host.version) != 0) {
            procedure_say(c, "Failed: member %s has pgBackRest %s, but %s has %s; install the same version on both",
                          first->name, version, m->name, host.version);
            procedure_end(c, PROCEDURE_FAILED, m->name);
        }
    }
    if (!all || c->step->changed || !procedure_silence_lasts(c))
        return;
    if (asks_for_blocks(c) && !blocks_possible(c, version, errmsg)) {
        procedure_say(c, "Failed: %s; nothing was changed", errmsg);
        procedure_end(c, PROCEDURE_FAILED, "");
        return;
    }
    if (!c->given.setup.check_new)
        procedure_say(c, "Every running host has pgBackRest %s", version);
    c->setup.probes = probes;
    c->setup.mark = json_string_value(procedure_own(c, json_id(c->view->wall_us)));
    enter(c, CREATE);
}

/* Extends the retention (`keep`) to the oldest backup of a stanza that is taken over, so that none expires by surprise.
 * A retention that the operator has chosen for this stanza stays as it is. */
static void keep_existing(struct procedure_call *c, const struct backup_settings *settings, uint64_t oldest_s)
{
    json_t *section = c->given.setup.settings;
    int64_t age_s = (int64_t)(c->view->wall_us / 1000000) - (int64_t)oldest_s;
    int days = (int)(age_s / DAY_S + 1);
    bool chosen = json_given(section, "keep") != NULL && !c->given.setup.extend_keep;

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
    struct create_result stanza;
    json_t *result;

    assert(primary != NULL);
    if (holder != primary && !holder_serves(c, holder))
        return;
    result = result_of(c, primary, "create");
    if (result == NULL || !procedure_silence_lasts(c))
        return;
    stanza = create_result_of(result);
    if (c->given.setup.check_new) {
        procedure_say(c, "The stanza %s is free in %s", settings->stanza, settings->repository);
        procedure_end(c, PROCEDURE_SUCCEEDED, "");
        return;
    }
    if (stanza.bucket_refuses)
        procedure_say(c, "Warning: the bucket refuses to write, read or delete; `pgquorum doctor` has its reason");
    if (stanza.bucket_untested)
        procedure_say(c, "Warning: the key's rights were not tested, which needs a recent curl on the members");
    if (must_be_unused(c) && stanza.used) {
        procedure_say(c,
                      "Failed: the stanza %s is in use, perhaps by the cluster that this one was copied from. "
                      "Choose another with --stanza or, if nothing else archives there, add --take-over-stanza",
                      settings->stanza);
        procedure_end(c, PROCEDURE_FAILED, "");
        return;
    }
    c->setup.count = stanza.count;
    c->setup.fresh = fresh;
    c->setup.mark = stanza.mark[0] != '\0' ? stanza.mark : c->setup.mark;
    if (settings->type == REPOSITORY_DIRECTORY || !is_known(c))
        json_add_text(c->given.setup.settings, "repository_id", c->setup.mark);
    keep_existing(c, settings, fresh ? stanza.oldest : 0);
    choose_blocks(c, stanza);
    enter(c, REACH);
}

static void reach(struct procedure_call *c, const struct backup_settings *settings,
                  const struct procedure_member *holder)
{
    bool all = true;

    if (!holder_serves(c, holder))
        return;
    EACH_MEMBER(c, m)
    {
        if (m != holder && m->status != NULL && result_of(c, m, "reach") == NULL)
            all = false;
    }
    if (!all || c->step->changed || !procedure_silence_lasts(c))
        return;
    procedure_say(c, "Every running host reaches the stanza %s in %s", settings->stanza, settings->repository);
    enter(c, CONFIGURE);
}

/* Adds to the patch what takes the operator's own archiving out of one map of parameters. */
static void drop_archiving(json_t *patch, const char *key, json_t *parameters, bool replace)
{
    json_auto_t *change = json_pack("{s:{s:{}}}", "postgresql", key);
    json_t *dropped = json_object_get(json_object_get(change, "postgresql"), key);

    EACH_KEY(parameters, name) {
        if (strcasecmp(name, "archive_mode") == 0 || strcasecmp(name, "archive_command") == 0 ||
            (replace && strcasecmp(name, "restore_command") == 0))
            json_object_set_new(dropped, name, json_null());
    }
    if (json_object_size(dropped) > 0)
        json_object_update_recursive(patch, change);
}

static void configure(struct procedure_call *c)
{
    json_t *section = json_deep_copy(c->given.setup.settings);
    json_auto_t *patch = json_pack("{s:o}", "backup", section), *merged = json_deep_copy(c->view->config);

    EACH_KEY(json_object_get(c->view->config, "backup"), key) {
        if (json_object_get(section, key) == NULL)
            json_object_set_new(section, key, json_null());
    }
    EACH_PAIR(json_object_get(c->view->config, "postgresql"), key, value) {
        if (starts_with(key, "parameters") || strcmp(key, "recovery_conf") == 0)
            drop_archiving(patch, key, value, c->given.setup.replace);
    }
    if (patch == NULL || merged == NULL || dynconf_merge(merged, patch)) {
        c->step->config = json_incref(patch);
        procedure_wait(c, NULL, "it has not stored the settings");
    } else {
        procedure_say(c, "The settings are stored");
        enter(c, LOAD);
    }
}

static bool awaits_archive_mode(const struct member_status *s)
{
    return s->pending_restart_reason != NULL && strstr(s->pending_restart_reason, "\"archive_mode\"") != NULL;
}

static void load(struct procedure_call *c)
{
    bool pending = false, unprotected = false;

    if (!procedure_silence_lasts(c))
        return;
    c->setup.members = procedure_own(c, json_array());
    for (const struct procedure_member *m = c->view->members; m < c->view->members + c->view->members_nr; m++) {
        json_auto_t *report = m->status != NULL ? json_from_text(m->status->repository) : NULL;

        if (m->status == NULL || m->status->state != PG_RUNNING || m->set_aside) {
            procedure_say(c, "PostgreSQL does not run on member %s; check `pgquorum doctor` once it does", m->name);
            continue;
        }
        if (!procedure_ready(c, m, NEED_SERVER))
            return;
        json_array_append_new(c->setup.members, json_string(m->name));
        unprotected = unprotected || repository_report_of(report).unprotected[0] != '\0';
        pending = pending || awaits_archive_mode(m->status);
    }
    if (pending)
        procedure_say(c, "Turning archive_mode on needs a restart of PostgreSQL");
    if (pending || unprotected || c->setup.fresh || c->setup.count == 0)
        enter(c, pending ? RESTART : BACK_UP);
    else
        procedure_end(c, PROCEDURE_SUCCEEDED, "");
}

static void restart(struct procedure_call *c)
{
    /* A standby that was left out, and has come back since, could take over without archive_mode. */
    EACH_MEMBER(c, m)
    {
        if (member_runs(m) && m->status->streaming && awaits_archive_mode(m->status) &&
            !json_has_text(c->setup.members, m->name))
            json_array_append_new(c->setup.members, json_string(m->name));
    }
    c->given.restart = (struct restart_arguments){.members = c->setup.members, .pending = true};
    c->restart_alone = true;
    rolling_restart_next(c);
    if (c->step->record.state == PROCEDURE_SUCCEEDED) {
        c->step->record.state = PROCEDURE_RUNNING;
        enter(c, BACK_UP);
    }
}

/* After the backup, the primary plans a restore from it. */
static void back_up(struct procedure_call *c)
{
    const struct procedure_member *primary = procedure_primary(c->view);
    struct job_report r = {0};

    if (c->backup.result == NULL || c->request != NO_REQUEST) {
        backup_take(c, c->setup.count == 0 ? "full" : "incr");
        if (c->step->record.state == PROCEDURE_SUCCEEDED)
            c->step->record.state = PROCEDURE_RUNNING;
    } else if (primary == NULL) {
        procedure_wait(c, NULL, "it has no primary");
    } else {
        r = procedure_job(c, primary, "restore_plan",
                          restore_job_json((struct restore_job){.timeline = primary->status->timeline}));
    }
    if (r.error != NULL)
        procedure_job_failed(c, primary, "planning a restore");
    else if (r.result != NULL)
        procedure_end(c, PROCEDURE_SUCCEEDED, "");
}

void backup_setup_next(struct procedure_call *c)
{
    const struct procedure_member *holder;
    struct backup_settings settings;
    enum phase phase = BACK_UP;

    while (phase > INSPECT && strcmp(phases[phase], c->setup.phase) != 0)
        phase--;
    (void)backup_settings_parse(c->given.setup.settings, &settings, NULL); /* checked at the start */
    holder = settings.type == REPOSITORY_MEMBER ? procedure_find(c->view, settings.place) : NULL;
    if (phase == RESTART)
        restart(c);
    else if (phase == BACK_UP)
        back_up(c);
    else if (procedure_canceled(c))
        return;
    else if (procedure_primary(c->view) == NULL)
        procedure_wait(c, NULL, "it has no primary");
    else if (phase == LOAD)
        load(c);
    else if (phase == CONFIGURE)
        configure(c);
    else if (phase == REACH)
        reach(c, &settings, holder);
    else if (phase == CREATE)
        create(c, &settings, holder);
    else
        inspect(c, holder);
    INVARIANT(c, c->step->config == NULL || phase == CONFIGURE); /* only after every running host has reached it */
    INVARIANT(c, !c->given.setup.check_new || phase <= CREATE);
}
