/* Carries out the steps that pooler.c chooses for one PgBouncer, by commands on its admin console and by file
 * operations. Each step is a chain of callbacks that ends in finish(). */

#include "driver.h"

#include "access.h"
#include "pgquorum/agent/findings/trials.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/base/vip_address.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    DISK_TIMEOUT_MS = 2000,
    THOROUGH_EVERY_MS = 20000,
    ASTRAY_MS = 4000,
    RULES_PAUSE_MIN_MS = 10000,
    RULES_PAUSE_MAX_MS = 600000
};

/* A database name that no configuration has, so that only a `*` line matches it. */
#define WILDCARD_PROBE "pgquorum_wildcard"

static uint64_t driver_now(const struct driver *d)
{
    return d->context->clock->now_ms(d->context->clock->ctx);
}

static void set_problem(struct driver *d, enum driver_problem kind, const char *text)
{
    char shown[REASON_LEN];

    snprintf(shown, sizeof(shown), "%.*s", REASON_LEN - 1, text);
    utf8_sanitize(shown, strlen(shown));
    if (shown[0] != '\0' && strcmp(shown, d->problems[kind]) != 0)
        log_warning(d->context->log, "PgBouncer at %s: %s", d->address, shown);
    memcpy(d->problems[kind], shown, sizeof(shown));
}

static void finish(struct driver *d, enum pooler_outcome outcome)
{
    d->result.outcome = outcome;
    pooler_finish(&d->machine, &d->result, driver_now(d));
    d->context->dirty = true;
}

/* ---- files ---- */

/* A record holds the databases to resume as a JSON array, or `true` for the whole pooler. */
static enum pooler_record parse_record(struct driver *d, const char *text)
{
    if (text == NULL)
        return RECORD_NONE;
    log_info(d->context->log, "PgBouncer at %s was left paused and will be resumed", d->address);
    json_replace(&d->to_resume, json_loads(text, 0, NULL));
    return json_is_array(d->to_resume) ? RECORD_KILL : RECORD_PAUSE;
}

static void end_file_step(struct driver *d, const char *errmsg, const char *text)
{
    d->task_until_ms = 0;
    if (d->machine.step == STEP_WRITE_INCLUDE)
        set_problem(d, PROBLEM_INCLUDE, errmsg[0] == '\0' && text != NULL ? text : errmsg);
    else
        set_problem(d, PROBLEM_RECORD, errmsg);
    if (d->machine.step == STEP_READ_RECORD)
        d->result.record = parse_record(d, text);
    finish(d, errmsg[0] == '\0' ? OUTCOME_OK : OUTCOME_FAILED);
}

static void disk_done(void *ctx, const char *errmsg, const char *text)
{
    struct driver *d = ctx;

    d->task = NULL;
    if (d->task_until_ms != 0)
        end_file_step(d, errmsg, text);
}

static void disk_hangs(struct driver *d)
{
    end_file_step(d, "a file operation does not finish; check the disks of raft.data_dir and the include file", NULL);
}

static void start_disk(struct driver *d, enum disk_action action, const char *path, const char *text)
{
    if (d->task != NULL) {
        disk_hangs(d);
        return;
    }
    d->task = disk_start(d->context->work, action, path, text, d->written.access, disk_done, d);
    d->task_until_ms = driver_now(d) + DISK_TIMEOUT_MS;
    if (d->task == NULL)
        end_file_step(d, "out of memory", NULL);
}

static void start_record(struct driver *d, enum disk_action action, const char *text)
{
    char path[PATH_MAX];

    snprintf(path, sizeof(path), "%s/pgbouncer-%08" PRIx32 ".paused", d->context->config->raft.data_dir,
             crc32c(0, d->address, strlen(d->address)));
    /* Only a remote pooler's record is synced, because a crash of this host also ends the pause of a local one. */
    start_disk(d, action == DISK_WRITE && d->machine.remote ? DISK_SYNC : action, path, text);
}

static void record_kill(struct driver *d)
{
    text_auto *text = json_dumps(d->to_resume, 0);

    if (text != NULL)
        start_record(d, DISK_WRITE, text);
    else
        end_file_step(d, "out of memory", NULL);
}

static void write_include(struct driver *d)
{
    if (d->retired)
        end_file_step(d, "", NULL);
    else if (include_file_copy(&d->written, &d->context->wanted))
        start_disk(d, DISK_INCLUDE, d->context->config->pgbouncer.include_file, d->written.text);
    else
        end_file_step(d, "out of memory", NULL);
}

/* ---- the console ---- */

static void fail(struct driver *d, int err)
{
    set_problem(d, PROBLEM_CONSOLE, d->console.errmsg);
    finish(d, err == ERR_TIMEOUT ? OUTCOME_TIMEOUT : OUTCOME_FAILED);
}

static void succeed(struct driver *d)
{
    d->has_answered = true;
    set_problem(d, PROBLEM_CONSOLE, "");
    finish(d, OUTCOME_OK);
}

static void send_command(struct driver *d, const char *command, void (*on_answer)(struct driver *d, int err))
{
    const struct config_pgbouncer *config = &d->context->config->pgbouncer;
    int timeout_ms = d->machine.step == STEP_PAUSE ? config->drain_timeout_ms : CONSOLE_TIMEOUT_MS;
    int rv = console_send(&d->console, command, (uint64_t)timeout_ms);

    d->on_answer = on_answer;
    if (rv != 0)
        fail(d, rv);
}

/* Sends a query whose rows go to `on_rows`. Any error fails the step. */
static void send_query(struct driver *d, const char *query, void (*on_rows)(struct driver *d, const PGresult *rows))
{
    d->on_rows = on_rows;
    send_command(d, query, NULL);
}

/* PgBouncer gives all errors the same SQLSTATE, and does not translate them. */
static bool refused_with(const struct driver *d, int err, const char *text)
{
    return err == ERR_SQL && strstr(d->console.errmsg, text) != NULL;
}

static bool already_paused(const struct driver *d, int err)
{
    return refused_with(d, err, "already suspended/paused");
}

static bool has_value(const PGresult *rows, int row, const char *column, const char *value)
{
    return strcmp(console_value(rows, row, column), value) == 0;
}

static void got_state(struct driver *d, const PGresult *rows)
{
    for (int row = 0; row < PQntuples(rows); row++) {
        if (has_value(rows, row, "key", "active"))
            d->result.paused = has_value(rows, row, "value", "no");
    }
    succeed(d);
}

static void got_probe(struct driver *d, int err)
{
    d->result.paused = already_paused(d, err);
    if (d->result.paused || refused_with(d, err, "cannot pause admin db"))
        succeed(d);
    else
        fail(d, err);
}

static bool leads_to(const PGresult *rows, int row, const char *host, int port)
{
    return has_value(rows, row, "host", host) && strtol(console_value(rows, row, "port"), NULL, 10) == port;
}

static bool leads_to_primary(const struct driver *d, const PGresult *rows, int row)
{
    return leads_to(rows, row, d->written.host, d->written.port);
}

/* Reports a database that leads to a standby. The include file does not govern the databases of a `*` line in
 * pgbouncer.ini, or of one that was removed. An alias, such as `app_ro = dbname=app`, is not reported, because it may
 * be meant for a standby. */
static void judge_other_databases(struct driver *d, const PGresult *rows)
{
    struct agent_member members[MEMBERS_MAX];
    unsigned n = agent_members(d->context->agent, members, MEMBERS_MAX);
    const char *standby = NULL;
    char text[REASON_LEN] = "";
    bool current = false, wildcard_seen = false;

    for (int row = 0; row < PQntuples(rows) && !d->result.outdated; row++) {
        wildcard_seen = wildcard_seen || has_value(rows, row, "name", WILDCARD_PROBE);
        for (const struct agent_member *m = members; m < members + n; m++) {
            current = current || (m->leader && m->port == d->written.port && strcmp(m->host, d->written.host) == 0);
            if (!m->leader && m->host[0] != '\0' && leads_to(rows, row, m->host, m->port) &&
                has_value(rows, row, "name", console_value(rows, row, "database")) && !leads_to_primary(d, rows, row))
                standby = m->name;
        }
    }
    if (d->wildcard_asked && !wildcard_seen && !d->result.outdated)
        return; /* PgBouncer hides an unused database within a moment; ask again */
    d->wildcard_known = standby == NULL && !d->result.outdated;
    if (standby == NULL || agent_cluster_unlocked(d->context->agent))
        d->astray_ms = 0;
    else if (d->astray_ms == 0)
        d->astray_ms = driver_now(d);
    if (d->astray_ms != 0 && (current || driver_now(d) >= d->astray_ms + ASTRAY_MS)) {
        snprintf(text, sizeof(text),
                 "a database leads to %.63s, which is not the leader: see SHOW DATABASES, then correct pgbouncer.ini "
                 "or pgbouncer.databases, or restart PgBouncer",
                 standby);
    }
    set_problem(d, PROBLEM_ASTRAY, text);
}

static void judge_include(struct driver *d, const PGresult *rows)
{
    bool loaded = false, overridden = false, partly = false;
    char text[ERRMSG_LEN];

    for (int row = 0; row < PQntuples(rows); row++) {
        const char *name = console_value(rows, row, "name");

        if (strcmp(name, INCLUDE_FILE_MARKER) == 0) {
            loaded = has_value(rows, row, "database", d->written.label);
            d->result.elsewhere = !leads_to_primary(d, rows, row);
        } else if (has_value(rows, row, "database", INCLUDE_FILE_MARKER)) {
            partly = partly || strcmp(name, d->written.label) != 0;
        } else if (json_object_get(d->context->config->pgbouncer.databases, name) != NULL) {
            overridden = overridden || !leads_to_primary(d, rows, row);
        }
    }
    d->result.outdated = !loaded || overridden;
    if (!d->result.outdated) {
        set_problem(d, PROBLEM_RELOAD,
                    partly ? "RELOAD stopped at an error in pgbouncer.ini: see PgBouncer's log, correct it and reload"
                           : "");
    } else if (d->machine.route == ROUTE_RELOADED) {
        errmsg_set(text, "RELOAD did not point it at the primary: %s %s",
                   loaded ? "pgbouncer.ini redefines a database of"
                          : "check its log, admin_users, and that [databases] has %include",
                   d->context->config->pgbouncer.include_file);
        set_problem(d, PROBLEM_RELOAD, text);
    }
}

/* Before 1.19 only the choice of an error message reveals a pause. PgBouncer logs it, so it is used sparingly. */
static void inspect_state(struct driver *d, bool has_servers)
{
    if (console_has_show_state(&d->console))
        send_query(d, "SHOW STATE", got_state);
    else if (d->machine.probing || (d->thorough && !has_servers))
        send_command(d, "PAUSE pgbouncer", got_probe);
    else
        succeed(d);
}

/* PostgreSQL does not see the clients that wait for a full pool. Those of a paused database wait on purpose. */
static void got_waits(struct driver *d, const PGresult *rows)
{
    d->waiting_s = 0;
    for (int row = 0; row < PQntuples(rows); row++) {
        const json_t *is_paused = json_object_get(d->databases, console_value(rows, row, "database"));
        unsigned seconds = (unsigned)strtoul(console_value(rows, row, "maxwait"), NULL, 10);

        if (json_is_false(is_paused) && seconds > d->waiting_s)
            d->waiting_s = seconds;
    }
    inspect_state(d, true);
}

static void got_databases(struct driver *d, const PGresult *rows)
{
    bool has_servers = false; /* a paused pooler closes its server connections */

    json_replace(&d->databases, json_object());
    d->held_databases = 0;
    d->database_by_transaction = false;
    for (int row = 0; row < PQntuples(rows); row++) {
        bool is_paused = has_value(rows, row, "paused", "1");

        has_servers = has_servers || !has_value(rows, row, "current_connections", "0");
        if (!d->machine.remote && !leads_to_primary(d, rows, row))
            continue;
        json_object_set_new(d->databases, console_value(rows, row, "name"), json_boolean(is_paused));
        d->held_databases += is_paused || has_value(rows, row, "disabled", "1");
        if (!has_value(rows, row, "pool_mode", "") && !has_value(rows, row, "pool_mode", "session"))
            d->database_by_transaction = true;
    }
    if (d->written.text != NULL && !d->retired)
        judge_include(d, rows);
    judge_other_databases(d, rows);
    if (has_servers && d->machine.state == POOLER_ACTIVE && d->machine.request == 0 && !d->result.outdated) {
        send_query(d, "SHOW POOLS", got_waits);
    } else {
        d->waiting_s = 0;
        inspect_state(d, has_servers);
    }
}

/* No command shows the `*` line. So inspect() has sent RECONNECT for an unknown name, which creates a database from
 * that line, or is refused if there is none. */
static void asked_wildcard(struct driver *d, int err)
{
    d->wildcard_asked = err == 0;
    if (err == 0 || err == ERR_SQL)
        send_query(d, "SHOW DATABASES", got_databases);
    else
        fail(d, err);
}

static void inspect_databases(struct driver *d)
{
    d->thorough = d->machine.state == POOLER_ACTIVE && d->machine.request == 0 && driver_now(d) >= d->thorough_ms;
    if (d->thorough)
        d->thorough_ms = driver_now(d) + THOROUGH_EVERY_MS;
    d->wildcard_asked = false;
    if (d->wildcard_known || d->written.text == NULL)
        send_query(d, "SHOW DATABASES", got_databases);
    else
        send_command(d, "RECONNECT " WILDCARD_PROBE, asked_wildcard);
}

/* A PgBouncer that cannot open its rules in a reload goes on without any, reports success, and rejects every login.
 * Only the trial's login shows that. If reloads do not help, they become rarer. */
static bool rules_in_doubt(struct driver *d)
{
    json_auto_t *trials = json_from_text(agent_self(d->context->agent)->trials);
    const json_t *trial = json_object_get(trials, trial_rows[TRIAL_pgbouncer].name);

    if (member_count(trial, "passed") > 0)
        d->rules_pause_ms = 0;
    if (member_count(trial, "postponed") == 0 && json_object_get(trial, "failed") == NULL)
        return false;
    if (d->rules_pause_ms != 0 && driver_now(d) < d->rules_doubted_ms + d->rules_pause_ms)
        return false;
    d->rules_doubted_ms = driver_now(d);
    d->rules_pause_ms = MIN(MAX(2 * d->rules_pause_ms, RULES_PAUSE_MIN_MS), RULES_PAUSE_MAX_MS);
    return true;
}

/* A value of SHOW CONFIG; "" if absent. */
static const char *setting(const PGresult *rows, const char *key)
{
    for (int row = 0; row < PQntuples(rows); row++) {
        if (has_value(rows, row, "key", key))
            return console_value(rows, row, "value");
    }
    return "";
}

/* pgbouncer.ini can override the agent's settings. Without server_reset_query_always, only session pooling resets. */
static bool resets_sessions(const struct driver *d, const PGresult *config)
{
    bool by_session = same_text(setting(config, "pool_mode"), "session") && !d->database_by_transaction;

    return strcasestr(setting(config, "server_reset_query"), ACCESS_RESET) != NULL &&
           (by_session || !same_text(setting(config, "server_reset_query_always"), "0"));
}

static void got_config(struct driver *d, const PGresult *rows)
{
    /* Rules of the operator's own may reject the agent on purpose. */
    bool has_our_rules = same_text(strrchr(setting(rows, "auth_hba_file"), '/'), "/" ACCESS_RULES);

    d->shares_state = !resets_sessions(d, rows);
    if (d->written.access != NULL && has_our_rules && rules_in_doubt(d)) {
        log_warning(d->context->log,
                    "PgBouncer at %s refuses the agent's test login, and may have failed to read its rules: "
                    "reloading it",
                    d->address);
        d->result.doubted = true;
    }
    inspect_databases(d);
}

static void inspect(struct driver *d)
{
    bool idle = d->machine.state == POOLER_ACTIVE && d->machine.request == 0 && d->machine.route == ROUTE_LOADED;

    if (idle && !d->machine.remote && !d->retired)
        send_query(d, "SHOW CONFIG", got_config);
    else
        inspect_databases(d);
}

/* The next inspection judges the effect, so that a refusal cannot hold up RESUME. */
static void reloaded(struct driver *d, int err)
{
    if (err != 0 && err != ERR_SQL) {
        fail(d, err);
        return;
    }
    if (d->problems[PROBLEM_RELOAD][0] == '\0') {
        log_info(d->context->log, "reloaded PgBouncer at %s for the primary at %s port %d", d->address, d->written.host,
                 d->written.port);
    }
    succeed(d);
}

static void got_pools(struct driver *d, const PGresult *rows)
{
    unsigned pools = 0, session_pools = 0;

    for (int row = 0; row < PQntuples(rows); row++) {
        if (has_value(rows, row, "database", "pgbouncer")) /* the admin console */
            continue;
        d->result.count += !has_value(rows, row, "sv_login", "0");
        pools++;
        session_pools += has_value(rows, row, "pool_mode", "session");
    }
    d->result.by_session = pools > 0 && session_pools == pools;
    succeed(d);
}

static void paused(struct driver *d, int err)
{
    if (err == 0) {
        log_info(d->context->log, "paused PgBouncer at %s", d->address);
        succeed(d);
    } else if (already_paused(d, err)) {
        finish(d, OUTCOME_ALREADY_PAUSED);
    } else if (err == ERR_TIMEOUT) {
        if (!d->machine.by_session)
            log_warning(d->context->log, "PgBouncer at %s did not drain within pgbouncer.drain_timeout", d->address);
        finish(d, OUTCOME_TIMEOUT);
    } else {
        fail(d, err);
    }
}

static void resumed(struct driver *d, int err)
{
    if (err == 0)
        log_info(d->context->log, "resumed PgBouncer at %s", d->address);
    if (err == 0 || refused_with(d, err, "is not paused") || refused_with(d, err, "is shutting down"))
        succeed(d);
    else
        fail(d, err);
}

/* Sends RESUME after RECONNECT. RECONNECT makes PgBouncer forget the server's version, which it reports to each new
 * client and which an upgrade may have changed. */
static void resume(struct driver *d, int err)
{
    if (err == 0 || err == ERR_SQL)
        send_command(d, "RESUME", resumed);
    else
        fail(d, err);
}

/* Whether this server connection leads to the former primary and must be killed. After RELOAD, PgBouncer closes
 * outdated connections itself, except those that a client is using. A remote pooler is searched before this node has
 * the virtual IP, so each connection to that address is outdated. */
static bool is_stale(const struct driver *d, const PGresult *rows, int row)
{
    struct vip_address vip = agent_vip(d->context->agent);
    char address[VIP_TEXT_LEN];

    if (d->machine.remote)
        return vip.family != 0 && has_value(rows, row, "addr", vip_address_text(&vip, address));
    return !d->context->spare_connections && has_value(rows, row, "close_needed", "1") &&
           has_value(rows, row, "state", "active");
}

static void got_servers(struct driver *d, const PGresult *rows)
{
    json_replace(&d->to_kill, json_array());
    json_replace(&d->to_resume, json_array());
    for (int row = 0; row < PQntuples(rows); row++) {
        const char *name = console_value(rows, row, "database");
        const json_t *held = json_object_get(d->databases, name);

        if (held == NULL || !is_stale(d, rows, row))
            continue;
        if (json_is_true(held) || json_array_append_new(d->to_resume, json_string(name)) == 0)
            json_array_append_new(d->to_kill, json_string(name));
        json_object_del(d->databases, name); /* once each */
    }
    d->result.count = (unsigned)json_array_size(d->to_kill);
    succeed(d);
}

static void walked(struct driver *d, int err);

/* Sends KILL or RESUME for the next database of the step's list. */
static void walk(struct driver *d)
{
    bool kill = d->machine.step == STEP_KILL;
    const char *name = json_string_value(json_array_get(kill ? d->to_kill : d->to_resume, d->next++));
    char command[CONSOLE_COMMAND_LEN];

    /* Without a name the commands apply to all databases. */
    if (name == NULL || name[0] == '\0' || strlen(name) >= NAME_LEN) {
        succeed(d);
        return;
    }
    console_database_command(kill ? "KILL" : "RESUME", name, command);
    if (kill) {
        log_info(d->context->log, "dropping the connections of PgBouncer at %s to the former primary: %s", d->address,
                 command);
    }
    send_command(d, command, walked);
}

static void walked(struct driver *d, int err)
{
    if (already_paused(d, err))
        finish(d, OUTCOME_ALREADY_PAUSED);
    else if (err == 0 || (err == ERR_SQL && !refused_with(d, err, "admin access needed")))
        walk(d); /* the database may be gone, or not paused */
    else
        fail(d, err);
}

/* A PgBouncer that is down may return in an older version, which would not start with an option that it lacks. */
static void note_version(struct driver *d, int err)
{
    if (!d->machine.remote && !d->retired && (err == 0 || err == ERR_CONN))
        d->context->auth_dbname = err == 0 && console_has_auth_dbname(&d->console);
}

static void console_answered(void *ctx, int err, const PGresult *rows)
{
    struct driver *d = ctx;

    note_version(d, err);
    if (d->on_answer != NULL)
        d->on_answer(d, err);
    else if (err != 0)
        fail(d, err);
    else
        d->on_rows(d, rows);
}

static void console_disconnected(void *ctx)
{
    struct driver *d = ctx;

    pooler_disconnected(&d->machine);
    d->context->dirty = true;
}

/* ---- interface ---- */

static void start_step(struct driver *d, enum pooler_step step)
{
    d->result = (struct pooler_result){0};
    d->next = 0;
    switch (step) {
    case STEP_NONE:
        break;
    case STEP_READ_RECORD:
        start_record(d, DISK_READ, NULL);
        break;
    case STEP_RECORD_PAUSE:
        start_record(d, DISK_WRITE, "true");
        break;
    case STEP_RECORD_KILL:
        record_kill(d);
        break;
    case STEP_ERASE_RECORD:
        start_record(d, DISK_REMOVE, NULL);
        break;
    case STEP_WRITE_INCLUDE:
        write_include(d);
        break;
    case STEP_INSPECT:
        inspect(d);
        break;
    case STEP_RELOAD:
        d->wildcard_known = false;
        send_command(d, "RELOAD", reloaded);
        break;
    case STEP_COUNT_LOGINS:
        send_query(d, "SHOW POOLS", got_pools);
        break;
    case STEP_PAUSE:
        send_command(d, "PAUSE", paused);
        break;
    case STEP_RESUME:
        send_command(d, "RECONNECT", resume);
        break;
    case STEP_FIND_STALE:
        send_query(d, "SHOW SERVERS", got_servers);
        break;
    case STEP_KILL:
    case STEP_RESUME_KILLED:
        walk(d);
        break;
    }
}

void driver_run(struct driver *d, const struct pooler_input *in)
{
    if (d->task_until_ms != 0 && in->now_ms >= d->task_until_ms)
        disk_hangs(d);
    if (d->machine.step == STEP_NONE)
        start_step(d, pooler_advance(&d->machine, in));
    if (pooler_settled(&d->machine) && !in->moving)
        console_release(&d->console);
}

uint64_t driver_due_ms(const struct driver *d, uint64_t now_ms)
{
    return d->task_until_ms != 0 ? d->task_until_ms : pooler_due_ms(&d->machine, now_ms);
}

const char *driver_problem(const struct driver *d)
{
    for (unsigned kind = 0; kind < PROBLEMS; kind++) {
        if (d->problems[kind][0] != '\0')
            return d->problems[kind];
    }
    return "";
}

struct driver *driver_new(struct driver_context *context, const char *host, int port, bool remote)
{
    struct driver *d = calloc(1, sizeof(*d));

    if (d == NULL)
        return NULL;
    d->context = context;
    d->machine.remote = remote;
    d->console = (struct console){.loop = context->loop,
                                  .open_handles = &context->open_handles,
                                  .port = port,
                                  .answered = console_answered,
                                  .disconnected = console_disconnected,
                                  .ctx = d};
    snprintf(d->console.host, sizeof(d->console.host), "%s", host);
    snprintf(d->address, sizeof(d->address), strchr(host, ':') != NULL ? "[%.240s]:%d" : "%.240s:%d", host, port);
    if (console_set_login(&d->console, &context->config->pgbouncer))
        return d;
    free(d);
    return NULL;
}

void driver_free(struct driver *d)
{
    console_close(&d->console);
    disk_abandon(d->task);
    include_file_close(&d->written);
    json_decref(d->databases);
    json_decref(d->to_kill);
    json_decref(d->to_resume);
    free(d);
}
