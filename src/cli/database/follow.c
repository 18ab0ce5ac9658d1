/* Finds an import that follows its source for `--finish` and `--cancel`, and removes one (see import.h). Whenever a
 * command fails, this file says what remains at the source. */

#include "import.h"

#include "cli/client/connection.h"
#include "cli/internal.h"
#include "cli/setup/db.h"
#include "cli/setup/init.h"
#include "cli/setup/setup.h"
#include "cli/wait.h"
#include "os/blocking_sql.h"
#include "os/clock.h"
#include "pgquorum/api/findings.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

enum {
    AGENTS_MS = 60000,
    AGENTS_POLL_MS = 200,
    STANDBY_MS = 60000,
    POLL_MS = 20,
};

void follow_say_command(const struct import *im, const char *before, const char *const *options)
{
    buf_auto command = {.max = STATEMENT_MAX};

    append_shell_words(&command, SQL_WORDS("sudo", "pgquorum", "database", "import"));
    append_shell_words(&command, options);
    append_shell_words(&command, SQL_WORDS("--dbname", im->name));
    if (!same_text(options[0], "--cancel")) {
        EACH_KEY(im->ignored_roles, role)
            append_shell_words(&command, SQL_WORDS("--ignore-role", role));
    }
    setup_say(im->setup, "%s\n    %s", before, buf_cstr(&command));
}

static void say_cancel(const struct import *im, const char *before)
{
    follow_say_command(im, before, SQL_WORDS("--cancel"));
}

/* ---- the beginning ---- */

static bool agents_know_it(struct import *im)
{
    document_auto struct api_findings report = api_findings_take(setup_get(im->setup, "/findings"));

    EACH_OF(report.findings, report.findings_nr, finding) {
        if (same_text(finding->code, "import_running") && same_text(finding->subject, im->name))
            return true;
    }
    return false;
}

/* S321. The status that has this finding also tells a successor whether a failover can lose the import's rows. */
void follow_await_agents(struct import *im)
{
    struct wait wait = wait_begin(im->setup->cli, "the agents to notice the import", AGENTS_MS, AGENTS_POLL_MS);

    while (!db_failed(im->setup) && !agents_know_it(im)) {
        if (!wait_again(&wait))
            db_fail(im->setup, "the primary's agent does not report the import; see `pgquorum doctor`");
    }
}

void follow_report(struct import *im)
{
    struct setup *s = im->setup;
    cluster_auto now = {.api = api_cluster_take(setup_get(s, "/cluster"))};

    s->changed = true;
    json_add_text(s->result, "slot", im->follow.name);
    if (cluster_leader(&now) != NULL && cluster_leader(&now)->subscriptions_at_risk != NULL)
        setup_warn(s, "the subscription waits for no standby, so a failover voids this import. A switchover does not");
    setup_say(s,
              "The copy is loaded, and now follows the source. `pgquorum database list` shows its lag.\n"
              "Change no columns at the source meanwhile. It keeps WAL for the slot %s.",
              im->follow.name);
    follow_say_command(im, "Before you stop the application, rehearse the end:", SQL_WORDS("--finish", "--check"));
    say_cancel(im, "To give up, and remove the slot:");
}

/* ---- finding it ---- */

static json_t *read_imports(struct import *im)
{
    json_t *imports = db_failed(im->setup) ? NULL : records_read(im->control.conn, im->cluster);

    if (imports == NULL)
        db_report(&im->control);
    return imports;
}

static const json_t *find_named(const json_t *imports, const char *database)
{
    EACH_ITEM(imports, each) {
        if (member_is(json_object_get(each, "record"), "database", database))
            return each;
    }
    return NULL;
}

static void choose_name(struct import *im)
{
    const char *given = cli_text(im->setup->cli, "dbname");
    json_auto_t *imports = read_imports(im);

    if (given == NULL && json_array_size(imports) > 1)
        db_fail(im->setup, "several imports follow their sources; choose one with --dbname NAME");
    snprintf(im->name, sizeof(im->name), "%s",
             given != NULL ? given : member_text(json_object_get(json_array_get(imports, 0), "record"), "database"));
}

/* The record is read again under the lock, because another command may just have ended. */
void follow_take(struct import *im)
{
    json_auto_t *imports = NULL;
    const json_t *found;

    choose_name(im);
    stage_lock_name(im, (char[NAME_LEN]){0});
    imports = read_imports(im);
    found = find_named(imports, im->name);
    if (found == NULL) {
        db_fail(im->setup, "no import%s%s follows a source; see `pgquorum database list`",
                im->name[0] != '\0' ? " of " : "", im->name);
        return;
    }
    snprintf(im->follow.name, sizeof(im->follow.name), "%s", member_text(found, "name"));
    memcpy(im->stage, im->follow.name, sizeof(im->stage));
    json_replace(&im->follow.record, json_incref(json_object_get(found, "record")));
    buf_printf(&im->follow.conninfo, "%s", member_text(found, "conninfo"));
    snprintf(im->follow.slot_start, sizeof(im->follow.slot_start), "%s", member_text(found, "slot_start"));
    im->follow.state = (enum import_state)member_count(found, "state");
    im->follow.is_subscribed = member_text(found, "home")[0] != '\0';
    im->follow.is_restored = im->follow.state == IMPORT_RESTORED;
    json_add_text(im->setup->result, "database", im->name);
    stage_attend(im);
}

/* ---- --finish ---- */

void follow_open(struct import *im)
{
    static const char *const loader_settings[] = {
        "session_replication_role = replica", /* the rows have had their triggers at the source */
        "deadlock_timeout = 10",              /* autovacuum yields its lock only after this time */
        NULL,
    };

    if (im->follow.state != IMPORT_FOLLOWING) {
        db_fail(im->setup, "the import of %s %s", im->name, import_state_text(im->follow.state));
        im->follow.is_void = im->follow.state != IMPORT_UNCERTAIN;
    }
    stage_check_name(im);
    import_open_session(im, &im->superuser, im->stage);
    record_load_state(im);
    roles_check_again(im);
    DB_RUN(&im->superuser, "SET synchronous_commit = off");
    DB_RUN(&im->superuser, "SET deadlock_timeout = 10");
    for (const char *const *setting = loader_settings; *setting != NULL; setting++) {
        DB_EXECUTE(&im->superuser, "SELECT format('ALTER ROLE %1$I IN DATABASE %1$I SET %2$s', $1::text, $2::text)",
                   im->stage, *setting);
    }
    stage_admit_loader(im);
    meanings_enter(im);
    DB_RUN(&im->loader, "SELECT set_config('client_encoding', $1, false)", im->follow.encoding);
    source_open_again(im);
}

static uint64_t mark(struct import *im)
{
    uint64_t last_commit = subscription_last_commit(im);
    uint64_t marker = publisher_mark(im);

    if (marker < last_commit && !db_failed(im->setup)) {
        db_fail(im->setup, SOURCE_WAS_REVERTED);
        im->follow.is_void = true;
    }
    return marker;
}

static json_t *read_transactions(struct import *im)
{
    result_auto *snapshot = DB_ROWS(&im->source.server, "SELECT txid_current_snapshot()");

    return json_string(result_text(snapshot, 0, 0));
}

void follow_mark(struct import *im)
{
    im->follow.marker = mark(im);
    json_replace(&im->follow.transactions, read_transactions(im));
}

bool follow_source_has_moved(struct import *im)
{
    json_auto_t *now = read_transactions(im);

    return !json_equal(now, im->follow.transactions);
}

void follow_reach_marker(struct import *im)
{
    setup_say(im->setup, "Catching up with the source.");
    subscription_await(im, im->follow.marker);
}

void follow_catch_up(struct import *im)
{
    uint64_t begun_ms = monotonic_ms();

    subscription_await(im, mark(im));
    im->follow.waited_ms += monotonic_ms() - begun_ms;
}

/* True also if the cluster has no other member that could take over. */
static bool standby_has_all(struct import *im)
{
    struct wait wait = wait_begin(im->setup->cli, "a standby to get the database", STANDBY_MS, POLL_MS);
    result_auto *end = DB_TRY(&im->control, "SELECT pg_current_wal_flush_lsn()");
    json_auto_t *members = json_array();
    text_auto *names = NULL;

    EACH_OF(im->cluster->api.members, im->cluster->api.members_nr, member) {
        if (member_is_leader(member) || (member->role != API_WITNESS && !member_is_read_replica(member)))
            json_array_append_new(members, json_string(member->name));
    }
    if (json_array_size(members) == 1)
        return true;
    names = json_dumps(members, 0);
    do {
        result_auto *found = DB_TRY(&im->control,
                                    "SELECT FROM pg_stat_replication WHERE flush_lsn >= $1"
                                    " AND application_name IN (SELECT json_array_elements_text($2))",
                                    result_text(end, 0, 0), names);

        if (!result_ok(found) || PQntuples(found) > 0)
            return result_ok(found);
    } while (wait_again(&wait));
    return false;
}

void follow_report_end(struct import *im)
{
    result_auto *name = DB_TRY(&im->control, "SELECT quote_ident($1)", im->contents.name);

    setup_say(im->setup,
              "\nWrites at the source no longer arrive here. To bar them, run this there:\n"
              "    ALTER DATABASE %s SET default_transaction_read_only = on;\n"
              "    ALTER DATABASE %s CONNECTION LIMIT 0;\n"
              "This cluster's WAL and backups have the password of the source's login. Change it there.",
              result_text(name, 0, 0), result_text(name, 0, 0));
}

/* ---- removal ---- */

/* A session in the subscription's database. That of a handover admits nobody so far. */
static bool open_home(struct import *im, struct db *home)
{
    cluster_auto now = {.api = api_cluster_take(setup_get(im->setup, "/cluster"))};
    result_auto *found = DB_TRY(&im->control,
                                "SELECT datname FROM pg_subscription"
                                " JOIN pg_database d ON d.oid = subdbid WHERE subname = $1",
                                im->follow.name);

    if (PQntuples(found) == 0)
        return result_ok(found);
    (void)DB_TRY_EXECUTE(&im->control,
                         "SELECT format('ALTER DATABASE %I ALLOW_CONNECTIONS true', datname)"
                         " FROM pg_database WHERE datname = $1 AND NOT datallowconn",
                         im->follow.name);
    db_attach(home, db_connect(im->setup, (struct login){.member = cluster_leader(&now),
                                                         .database = result_text(found, 0, 0),
                                                         .time_limit = NO_TIME_LIMIT}));
    return PQstatus(home->conn) == CONNECTION_OK && subscription_detach(im, home);
}

static void note_remains(struct import *im)
{
    json_add_text(im->setup->result, "remains_at_source", im->follow.name);
    setup_say(im->setup, "The source still keeps WAL for the import's slot.");
}

/* Removes the import there and here. As long as the source has its slot, the record stays, and with it the alarm. This
 * works also after an error. */
static bool remove_import(struct import *im, bool without_source)
{
    db_auto home = {.setup = im->setup};
    bool is_detached = open_home(im, &home);

    if (im->follow.is_subscribed && !im->follow.is_restored && !publisher_remove(im)) {
        note_remains(im);
        if (cli_flag(im->setup->cli, "cancel"))
            publisher_say_remains(im);
        if (!without_source)
            return false;
    }
    if (!is_detached || (home.conn != NULL && !subscription_drop(im, &home)))
        return false;
    db_close(&home);
    return slot_forget(im) && stage_drop(im, im->follow.name);
}

void follow_release_source(struct import *im)
{
    assert(member_is(im->follow.record, "phase", IMPORT_PHASE_FINISHED));
    if (!standby_has_all(im)) {
        setup_warn(im->setup, "no standby has all of the database yet, so keep the source as it is");
        note_remains(im);
    } else if (remove_import(im, false)) {
        im->follow.is_removed = true;
        return;
    }
    say_cancel(im, "Later, this removes what is left of the import, and keeps the database:");
}

void follow_cancel(struct import *im)
{
    struct setup *s = im->setup;
    bool is_finished = member_is(im->follow.record, "phase", IMPORT_PHASE_FINISHED);

    if (!is_finished)
        record_phase(im, IMPORT_PHASE_STOPPED);
    if (db_failed(s))
        return;
    s->changed = true;
    if (!remove_import(im, cli_flag(s->cli, "force"))) {
        db_fail(s, "the import is stopped, but not removed. Repeat the command; if the source is gone, with --force");
        return;
    }
    if (im->follow.is_restored) {
        setup_say(s, "The source was not contacted, because its slot may serve the original cluster.");
        note_remains(im);
        publisher_say_remains(im);
    }
    setup_say(s, "The import of %s is removed%s.", im->name, is_finished ? ". The database stays" : "");
}

void follow_give_up(struct import *im)
{
    db_close(&im->source.server);
    stage_reconnect(im);
    (void)record_try_phase(im, IMPORT_PHASE_STOPPED);
    if (remove_import(im, false))
        setup_say(im->setup, "Nothing was imported, and nothing remains at the source.");
    else
        say_cancel(im, "Nothing was imported. Remove what is left with:");
}

void follow_explain_failure(struct import *im)
{
    const char *prospect = "The import goes on following. You can start the application at the source again, or "
                           "repeat --finish. To give up:";

    if (im->follow.name[0] == '\0' || im->follow.is_removed)
        return;
    if (im->follow.rehearses)
        prospect = "--finish would refuse too, so leave the application running. To give up:";
    if (im->setup->changed) {
        prospect = "The last commit may have succeeded. If `pgquorum database list` shows the database, it is "
                   "complete; otherwise use the source. Then remove what is left of the import:";
    } else if (im->follow.is_void || !member_is(im->follow.record, "phase", IMPORT_PHASE_FOLLOWING)) {
        prospect = "This import cannot be finished. The source has all its data, so run the application there. "
                   "Before you import again, remove this one:";
    }
    if (im->follow.state == IMPORT_FINISHED)
        prospect = "The database is complete. This removes only what is left of the import:";
    if (!im->follow.is_restored)
        note_remains(im);
    say_cancel(im, prospect);
}
