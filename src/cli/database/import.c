/* `pgquorum database import` copies one database from a server or a dump into the cluster. This file runs the steps in
 * order: first `preparing`, then `checking`, `importing` or `following`. --finish has `opening`, and then
 * `finishing` or `rehearsing`. import.h explains the design. */
#include "import.h"

#include "cli/internal.h"
#include "cli/setup/db.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "os/clock.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    DEFAULT_JOBS_MAX = 4,
    JOBS_MAX = 64,
};

static int read_jobs(struct import *im)
{
    const char *given = cli_text(im->setup->cli, "jobs");
    long jobs = sysconf(_SC_NPROCESSORS_ONLN);
    char *end;

    if (given != NULL) {
        jobs = strtol(given, &end, 10);
        if (*end != '\0' || jobs < 1 || jobs > JOBS_MAX)
            return setup_fail(im->setup, SETUP_USAGE, "--jobs: expected a number from 1 to %d", JOBS_MAX);
    } else if (jobs < 1 || jobs > DEFAULT_JOBS_MAX) {
        jobs = DEFAULT_JOBS_MAX;
    }
    snprintf(im->jobs, sizeof(im->jobs), "%ld", jobs);
    return 0;
}

/* The values of an option that may be repeated, as keys. */
static json_t *read_names(const struct cli *cli, const char *option)
{
    json_t *names = json_object();

    for (unsigned i = 0; i < cli->args.options_nr; i++) {
        if (same_text(cli->args.options[i].option->name, option))
            json_object_set_new_nocheck(names, cli->args.options[i].value, json_false());
    }
    return names;
}

static void choose_name(struct import *im)
{
    const char *given = cli_text(im->setup->cli, "dbname");
    const char *what = given != NULL ? "--dbname" : "this database needs --dbname NAME";

    snprintf(im->name, sizeof(im->name), "%s", given != NULL ? given : im->contents.name);
    if (im->name[0] == '\0')
        db_fail(im->setup, "this dump does not name its database; give it a name with --dbname NAME");
    else if (setup_check_name(im->setup, what, im->name) == 0)
        (void)application_check_unreserved(im->setup, what, im->name);
}

static void report_plan(struct import *im)
{
    struct setup *s = im->setup;

    json_object_set_new(s->result, "database", json_string(im->name));
    json_object_set_new(s->result, "owner", json_string(im->owner));
    setup_say(s, "The database %s will take about %llu MB, and belong to %s.", im->name,
              (unsigned long long)(im->source.bytes >> 20) + 1, im->owner);
}

static void report_check(struct import *im)
{
    if (im->left_out.len > 0)
        setup_warn(im->setup, "the import will leave out the statements named above, and save them in a file");
    setup_say(im->setup, "The checks have passed.");
}

/* It can fail on a foreign table or a function of the dump, and the data are complete without it. */
static void analyze(struct import *im)
{
    result_auto *result = NULL;

    setup_say(im->setup, "Analyzing.");
    result = DB_TRY(&im->loader, "ANALYZE");
    if (PQstatus(im->loader.conn) != CONNECTION_OK) {
        db_report(&im->loader);
    } else if (!result_ok(result)) {
        setup_warn(im->setup, "run ANALYZE in the new database, because ours has failed: %s",
                   PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY));
    }
}

static const char *left_out_path(const struct import *im, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s/database-%s.left-out.sql", im->setup->directory, im->name);
    return ret;
}

/* Saves the statements that were left out, for the operator to review. The file is private, because a subscription
 * holds a password. */
static void store_left_out(struct import *im)
{
    struct setup *s = im->setup;
    char path[PATH_MAX];

    (void)left_out_path(im, path);
    cron_complete_left_out(im);
    if (im->left_out.len > 0)
        (void)write_outcome(s, path, file_store(s, path, buf_cstr(&im->left_out), 0600));
    else
        (void)file_remove(s, path);
}

/* Owners often stop the writes at the source with a setting, which then arrives with the database. */
static void warn_of_restrictions(struct import *im)
{
    static const char sql[] =
        "SELECT CASE WHEN setrole = 0 THEN format('ALTER DATABASE %I', datname)"
        "  WHEN setdatabase = 0 THEN format('ALTER ROLE %I', $2::text)"
        "  ELSE format('ALTER ROLE %I IN DATABASE %I', $2, datname) END || ' RESET default_transaction_read_only'"
        " FROM pg_database d JOIN pg_db_role_setting ON setdatabase IN (0, d.oid), unnest(setconfig) setting"
        " WHERE datname = $1 AND (setrole = 0 AND setdatabase <> 0 OR pg_get_userbyid(setrole) = $2)"
        "  AND setting ~* '^default_transaction_read_only=(on|t|y|1)'"
        " UNION ALL SELECT format('ALTER DATABASE %I CONNECTION LIMIT -1', datname) FROM pg_database"
        " WHERE datname = $1 AND datconnlimit = 0";
    result_auto *fixes = DB_TRY(&im->control, sql, im->name, im->owner);

    if (!result_ok(fixes))
        setup_warn(im->setup, "cannot check whether the database's settings allow writes");
    for (int i = 0; i < PQntuples(fixes); i++) {
        setup_warn(im->setup,
                   "a setting keeps %s from writing to the database. To lift it, run this in `sudo pgquorum "
                   "psql`: %s;",
                   im->owner, PQgetvalue(fixes, i, 0));
    }
}

static void report(struct import *im)
{
    struct setup *s = im->setup;
    buf_auto command = {.max = STATEMENT_MAX};
    char path[PATH_MAX];

    if (im->left_out.len > 0) {
        json_object_set_new(s->result, "left_out_file", json_string(left_out_path(im, path)));
        append_shell_words(&command, SQL_WORDS("sudo", "pgquorum", "psql", "-d", im->name, "-v", "ON_ERROR_STOP=1"));
        setup_warn(s,
                   "some statements were left out, because they need a superuser or have failed. Read them in %s, "
                   "and run those that you want and trust with `%s`",
                   path, buf_cstr(&command));
    }
    source_warn_of_writes(im);
    warn_of_restrictions(im);
    setup_say(s, "The database %s is ready.", im->name);
    roles_report(im);
}

static void check_following(struct import *im)
{
    if (!im->follow.wanted)
        return;
    publisher_check(im);
    slot_report_limits(im);
    omitted_report_size(im);
}

static void prepare_following(struct import *im)
{
    if (im->follow.wanted)
        subscription_prepare(im);
}

typedef void (*import_step)(struct import *im);

static const import_step preparing[] = {
    check_room,
    source_check_rights,
    check_following,
    contents_read,
    choose_name,
    stage_check_name,
    contents_choose_locale,
    roles_choose_owner,
    check_members,
    check_limits,
    report_plan,
    stage_create,
    meanings_compare,
    load_extensions,
    meanings_apply,
    meanings_enter,
    prepare_following,
    NULL,
};

static const import_step checking[] = {
    source_dump,         load_dump,    check_constraint_functions, load_forced_security,
    stage_close_to_code, handover_try, roles_foresee_hidden_rows,  stage_discard,
    report_check,        NULL,
};

static const import_step importing[] = {
    roles_create,
    source_dump,
    load_dump,
    source_compare_rows,
    cron_take_jobs,
    analyze,
    load_forced_security,
    stage_close_to_code,
    handover_try,
    hand_over_objects,
    roles_warn_of_hidden_rows,
    store_left_out,
    stage_publish,
    cron_schedule_jobs,
    report,
    NULL,
};

/* The handover is tried here too, so that it is unlikely to fail when the application is stopped. */
static const import_step following[] = {
    roles_create,
    follow_await_agents,
    publisher_begin,
    changes_remember,
    source_dump,
    load_dump,
    source_compare_rows,
    unvalidated_validate_heirs,
    analyze,
    handover_try,
    slot_check,
    subscription_start,
    follow_report,
    NULL,
};

static const import_step opening[] = {follow_take, follow_open, slot_check, subscription_resume, NULL};

/* The application goes on writing, so the worker must have passed each change that was found. */
static const import_step rehearsing[] = {
    changes_find, changes_loosen, follow_catch_up, changes_bring, changes_end, rehearsal_report, NULL,
};

/* S322. A client may also come and go between two looks for clients. So all that was brought is read again, and the
 * subscription must get no row between the marker and the last catch-up. */
static const import_step finishing[] = {
    clients_refuse,
    follow_mark,
    changes_find,
    changes_loosen,
    follow_reach_marker,
    omitted_bring,
    tables_compare,
    changes_bring,
    omitted_refresh_views,
    omitted_check_unchanged,
    changes_check_none_since,
    follow_catch_up,
    clients_refuse,
    subscription_stop,
    changes_end,
    subscription_clear,
    omitted_set_sequences,
    cron_take_jobs,
    load_forced_security,
    stage_close_to_code,
    handover_try,
    hand_over_objects,
    roles_warn_of_hidden_rows,
    store_left_out,
    stage_publish,
    follow_release_source,
    cron_schedule_jobs,
    report,
    follow_report_end,
    NULL,
};

static const import_step canceling[] = {follow_take, follow_cancel, NULL};

static void run_steps(struct import *im, const import_step *steps)
{
    for (; *steps != NULL && !db_failed(im->setup); steps++)
        (*steps)(im);
}

static void import_close(struct import *im)
{
    temporary_remove_all(im);
    db_close(&im->source.server);
    db_close(&im->loader);
    db_close(&im->superuser);
    db_close(&im->control);
    if (im->source.fd >= 0)
        close(im->source.fd);
    PQclear(im->source.activity);
    json_decref(im->source.row_counts);
    json_decref(im->source.settings);
    json_decref(im->source.roles);
    json_decref(im->source.exclusions);
    json_decref(im->excluded_schemas);
    json_decref(im->excluded_extensions);
    json_decref(im->ignored_roles);
    json_decref(im->contents.extension_schemas);
    json_decref(im->contents.settings);
    json_decref(im->contents.options);
    json_decref(im->contents.locales);
    json_decref(im->contents.roles);
    json_decref(im->contents.table_owners);
    json_decref(im->contents.extensions);
    json_decref(im->loader_password);
    json_decref(im->forced);
    json_decref(im->postponed);
    json_decref(im->roles);
    json_decref(im->cron_jobs);
    buf_close(&im->left_out);
    buf_close(&im->left_for_cron);
    json_decref(im->follow.record);
    json_decref(im->follow.definitions);
    json_decref(im->follow.catalog);
    json_decref(im->follow.triggers);
    json_decref(im->follow.sequences);
    json_decref(im->follow.transactions);
    json_decref(im->follow.statements);
    json_decref(im->follow.catalog_now);
    json_decref(im->follow.stand_ins);
    json_decref(im->follow.tables);
    differences_free(&im->follow.differences);
    buf_close(&im->follow.conninfo);
}

static void begin_import(struct import *im, const char *source, bool from_server)
{
    struct setup *s = im->setup;

    if (!from_server && !db_failed(s))
        source_open_file(im, source);
    if (!im->only_checks && !db_failed(s))
        stage_remove_abandoned(im);
    run_steps(im, preparing);
    if (im->only_checks)
        run_steps(im, checking);
    else
        run_steps(im, im->follow.wanted ? following : importing);
    if (db_failed(s) && im->follow.name[0] != '\0')
        follow_give_up(im);
    else if (db_failed(s))
        stage_discard(im);
}

static void end_import(struct import *im)
{
    if (!cli_flag(im->setup->cli, "finish")) {
        run_steps(im, canceling);
        return;
    }
    run_steps(im, opening);
    run_steps(im, im->follow.rehearses ? rehearsing : finishing);
    if (db_failed(im->setup))
        follow_explain_failure(im);
}

int import_database(struct setup *s, const struct cluster *c, const char *source)
{
    bool from_server = source != NULL && source_is_server(source);
    __attribute__((cleanup(import_close))) struct import im = {
        .setup = s,
        .cluster = c,
        .only_checks = cli_flag(s->cli, "check"),
        .excluded_schemas = read_names(s->cli, "exclude-schema"),
        .excluded_extensions = read_names(s->cli, "exclude-extension"),
        .ignored_roles = read_names(s->cli, "ignore-role"),
        .source = {.fd = -1,
                   .server = {.setup = s, .purpose = "read the source"},
                   .row_counts = json_object(),
                   .settings = json_object(),
                   .exclusions = json_array()},
        .contents = {.options = json_object(),
                     .locales = json_object(),
                     .extensions = json_object(),
                     .extension_schemas = json_object(),
                     .settings = json_object(),
                     .table_owners = json_object(),
                     .roles = json_object()},
        .progress_ms = monotonic_ms(),
        .control = {.setup = s, .purpose = "import to the primary"},
        .superuser = {.setup = s, .purpose = "prepare the new database"},
        .loader = {.setup = s, .purpose = "load the dump"},
        .forced = json_array(),
        .postponed = json_array(),
        .roles = json_object(),
        .left_out = {.max = STATEMENT_MAX},
        .left_for_cron = {.max = STATEMENT_MAX},
        .follow = {.wanted = source == NULL || cli_flag(s->cli, "follow"),
                   .rehearses = source == NULL && cli_flag(s->cli, "check"),
                   .begun_ms = monotonic_ms(),
                   .conninfo.max = STATEMENT_MAX},
    };

    if (read_jobs(&im) != 0)
        return SETUP_USAGE;
    if (source != NULL && !from_server && im.follow.wanted)
        return setup_fail(s, SETUP_USAGE, "--follow needs a server as its SOURCE: " URI_FORM);
    unsetenv("PGTZ"); /* libpq would put these in place of both servers' settings */
    unsetenv("PGDATESTYLE");
    if (from_server)
        source_open_server(&im, source);
    tool_clear_environment();
    db_catch_signals();
    import_open_session(&im, &im.control, NULL);
    if (source != NULL)
        begin_import(&im, source, from_server);
    else
        end_import(&im);
    return db_failed(s) ? SETUP_FAILED : 0;
}
