/* The restore subcommand (docs/restore/cluster.md). It chooses where the copy is made, and asks the questions; the
 * cluster does the work (agent/procedures/restore.c). */

#include "cli/backup/restore_find.h"
#include "cli/backup/table.h"
#include "cli/client/request.h"
#include "cli/client/superuser.h"
#include "cli/client/target_zone.h"
#include "cli/internal.h"
#include "cli/wait.h"
#include "jobs/backup/copy.h"
#include "os/blocking_sql.h"
#include "os/session.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/api/findings.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/pgdata/pgconf.h"
#include "restart_sequence.h"

#include <assert.h>
#include <libpq-fe.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { WORDS_MAX = 1 << 16 }; /* the most arguments that pg_dump may get */
enum { RELOAD_MS = 60000 };

struct restore {
    struct cli *cli;
    struct cluster cluster;
    struct api_procedure procedure; /* the newest restore, if it is present */
};

static struct restore_arguments given(const struct restore *r)
{
    return restore_arguments_of(r->procedure.arguments);
}

static const char *worker(const struct restore *r)
{
    return given(r).worker;
}

static struct restore_data data(const struct restore *r)
{
    return restore_data_of(r->procedure.data);
}

/* The database for which `restore table` has made the copy, if that lacks others; else NULL. */
static const char *only_database(const struct restore *r)
{
    return restore_plan_of(data(r).plan).only != NULL ? given(r).database : NULL;
}

static bool is_at(const struct restore *r, enum step_id step)
{
    return same_text(r->procedure.step, step_name(step));
}

static bool in_progress(const struct restore *r)
{
    return procedure_is_open(&r->procedure);
}

static bool has_running_primary(const struct restore *r)
{
    return member_in_state(cluster_leader(&r->cluster), API_RUNNING);
}

static bool has_target(const struct cli *cli)
{
    return cli_text(cli, "to") != NULL || cli_text(cli, "to-point") != NULL;
}

static const char *transition(const struct restore *r, const char *key)
{
    return member_text(json_object_get(r->cluster.state, "transition"), key);
}

/* Returns the last holder of the leader lock, which a switch would make the keeper of the former data. */
static const char *last_holder(const struct restore *r)
{
    return member_text(json_object_get(r->cluster.state, "lock"), "holder");
}

static const char *last_commit(const struct restore *r, char ret[COPY_TIME_LEN])
{
    return copy_time_text(restore_plan_of(data(r).plan).commit_us, ret);
}

static int refresh(struct restore *r)
{
    return procedure_refresh(r->cli, &r->cluster, PROCEDURE_RESTORE, &r->procedure);
}

static int confirm(const struct restore *r, const char *question)
{
    bool yes = cli_flag(r->cli, "force");

    if (!yes && prompt_confirm(r->cli, &yes, "%s", question) != 0)
        return 1;
    return yes ? 0 : cli_error(r->cli, "not confirmed; see `pgquorum restore status`");
}

/* ---- status and requests ---- */

/* A lost member whose PostgreSQL had stopped is still listed as "stopped", so its agent is asked. */
static bool answers(const struct restore *r, const char *name)
{
    const struct api_member *member = cluster_member(&r->cluster, name);
    char base[URL_LEN];

    if (!member_in_state(member, API_STOPPED) || !member_base(member, base))
        return member != NULL && member->state != API_UNREACHABLE;
    json_auto_t *raft = cli_get_json(r->cli, base, "/raft");

    return raft != NULL;
}

static bool moves_data(const struct restore *r, const char *keeper)
{
    return same_text(given(r).place, PLACE_BESIDE) && !same_text(keeper, worker(r));
}

/* If the keeper is lost, the directory that the worker has exchanged is the last copy of the former data. */
static void explain_former_data(const struct restore *r, const char *keeper)
{
    if (keeper[0] != '\0' && !answers(r, keeper))
        cli_say(r->cli, "An undo NEEDS %s, which does not answer.", keeper);
    if (moves_data(r, keeper)) {
        cli_say(r->cli,
                "The switch %s the data directory of %s to DATA_DIR.restore-%llu on that host. It may be the LAST "
                "copy of the former data.\nAn undo neither uses nor removes it; finish removes it.",
                is_at(r, RESTORE_TRIAL) ? "has moved" : "moves", worker(r), (unsigned long long)r->procedure.id);
    }
}

static void explain_caveat(const struct restore *r)
{
    if (is_at(r, RESTORE_READY) && data(r).caveat[0] != '\0')
        cli_say(r->cli, "%s. To avoid that, cancel and choose an earlier target.", data(r).caveat);
}

bool keeper_is_lost(const struct cli *cli, const struct cluster *c)
{
    document_auto struct api_findings answer = api_findings_take(cli_get_json(cli, c->base, "/findings"));

    EACH_OF(answer.findings, answer.findings_nr, row) {
        if (same_text(row->code, "restore_keeper_lost") || same_text(row->code, "upgrade_keeper_lost")) {
            cli_say(cli, "%s.", row->what);
            return true;
        }
    }
    return false;
}

static int status(struct restore *r)
{
    const char *keeper = transition(r, "keeper");
    char time[COPY_TIME_LEN];
    enum format format;

    if (format_get(r->cli, &format) != 0)
        return 2;
    if (format == FORMAT_JSON || format == FORMAT_YAML) {
        objects_print(r->cli->io.out, format, r->procedure.present ? api_procedure_json(&r->procedure) : json_object());
        return 0;
    }
    if (r->procedure.state == API_PROCEDURE_RUNNING) {
        cli_say(r->cli, "A restore is in progress on %s; follow it: pgquorum procedure attach", worker(r));
    } else if (r->procedure.state != API_PROCEDURE_PARKED) {
        cli_say(r->cli, "No restore is in progress.");
    } else if (is_at(r, RESTORE_READY) && only_database(r) != NULL) {
        cli_say(r->cli,
                "%s has a copy of only the database %s, up to the commit of %s.\n"
                "Inspect it on that host: pgquorum restore psql, or pgquorum restore dump --table NAME\n"
                "Get a table's rows from it there: pgquorum restore table NAME --dbname DATABASE\n"
                "Then: pgquorum restore cancel",
                worker(r), only_database(r), last_commit(r, time));
    } else if (is_at(r, RESTORE_READY)) {
        cli_say(r->cli,
                "%s has a copy of the data up to the commit of %s.\n"
                "Inspect it on that host: pgquorum restore psql, or pgquorum restore dump --table NAME\n"
                "Get a table's rows from it there: pgquorum restore table NAME --dbname DATABASE\n"
                "Then: pgquorum restore switch, or pgquorum restore cancel",
                worker(r), last_commit(r, time));
    } else if (keeper[0] != '\0' && !keeper_is_lost(r->cli, &r->cluster)) {
        cli_say(r->cli,
                "The cluster has switched to the data of %s; %s keeps the former data.\n"
                "When you are sure: pgquorum restore finish. To go back: pgquorum restore undo",
                last_commit(r, time), keeper);
    } else {
        cli_say(r->cli, "The cluster has switched to the data of %s. End the restore: pgquorum restore finish",
                last_commit(r, time));
    }
    if (r->procedure.state == API_PROCEDURE_PARKED && is_at(r, RESTORE_TRIAL))
        explain_former_data(r, keeper);
    explain_caveat(r);
    return 0;
}

/* Sends a request to the restore, and waits for its outcome. Unless `question` is NULL, the operator must confirm
 * first. */
static int request(struct restore *r, enum procedure_request what, const char *question)
{
    const char *name = request_name(what);

    if ((question != NULL && confirm(r, question) != 0) ||
        procedure_steer(r->cli, &r->cluster, &r->procedure, name) != 0 || refresh(r) != 0)
        return 1;
    if (data(r).failed || r->procedure.state == API_PROCEDURE_RUNNING)
        return cli_error(r->cli, "the %s is not complete; see `pgquorum restore status`", name);
    if ((what == SWITCH_REQUEST && data(r).switched_us == 0) || (what == UNDO_REQUEST && data(r).finished) ||
        (what == FINISH_REQUEST && !data(r).finished))
        return cli_error(r->cli, "another request has ended the restore before the %s", name);
    return 0;
}

static bool is_barred(const struct restore *r, const char *member)
{
    return json_has_text(json_object_get(json_object_get(r->cluster.state, "transition"), "barred"), member);
}

static void explain_switch(const struct restore *r)
{
    bool kept = !is_barred(r, last_holder(r)) && transition(r, "heir")[0] == '\0';
    char time[COPY_TIME_LEN];

    cli_say(r->cli, "Switching DISCARDS all that was committed after %s, in every database.", last_commit(r, time));
    if (!kept) {
        cli_say(r->cli, "There is NO WAY BACK: no member keeps the present data.");
    } else if (!has_running_primary(r)) {
        cli_say(r->cli, "There is no primary. The switch can be undone only if the data of %s is intact.",
                last_holder(r));
    } else {
        cli_say(r->cli, "%s keeps the present data until you finish, so the switch can be undone.", last_holder(r));
    }
    explain_former_data(r, kept ? last_holder(r) : "");
    cli_say(r->cli, "Subscriptions stay disabled, and consumers of replication slots must start over.\n"
                    "The restored data has no standby until another member has followed it.\n" ONE_DISK_NOTICE);
}

static void advise_restart(const struct restore *r)
{
    cli_say(r->cli, "RESTART YOUR APPLICATIONS, and empty their caches: they may remember rows that were discarded, "
                    "and fail until then.");
}

static int request_switch(struct restore *r, const char *question)
{
    if (request(r, SWITCH_REQUEST, question) != 0)
        return 1;
    advise_restart(r);
    return status(r);
}

static int switch_over(struct restore *r)
{
    if (!is_at(r, RESTORE_READY))
        return cli_error(r->cli, "no copy is ready; see `pgquorum restore status`");
    if (only_database(r) != NULL) /* the cluster refuses it, and says why */
        return request(r, SWITCH_REQUEST, NULL);
    explain_caveat(r);
    explain_switch(r);
    return request_switch(r, "Switch?");
}

static int undo(struct restore *r)
{
    char time[COPY_TIME_LEN];

    if (transition(r, "keeper")[0] == '\0')
        return cli_error(r->cli, "the restore has not switched, or no member has kept the former data");
    cli_say(r->cli,
            "Undoing DISCARDS all that was committed since the switch of %s, and empties unlogged tables.\n"
            "Subscriptions stay disabled, and consumers of replication slots must start over.",
            copy_time_text(data(r).switched_us, time));
    cli_say(r->cli, ONE_DISK_NOTICE);
    if (request(r, UNDO_REQUEST, "Return to the former data?") != 0)
        return 1;
    cli_say(r->cli, "The cluster has its former data again. The other members follow by themselves.");
    advise_restart(r);
    return 0;
}

static int finish(struct restore *r)
{
    const char *keeper = transition(r, "keeper");
    bool beside = moves_data(r, keeper);

    if (!is_at(r, RESTORE_TRIAL))
        return cli_error(r->cli, "no switch is complete; see `pgquorum restore status`");
    if (keeper[0] != '\0')
        cli_say(r->cli, "Finishing DISCARDS the former data on %s. The restore can then no longer be undone.", keeper);
    if (beside)
        cli_say(r->cli, "It REMOVES the former data directory of %s, which lies beside the present one.", worker(r));
    if (request(r, FINISH_REQUEST, keeper[0] != '\0' || beside ? "Finish?" : NULL) != 0)
        return 1;
    cli_say(r->cli, "The restore is finished.");
    return 0;
}

static int cancel(struct restore *r)
{
    if (request(r, CANCEL_REQUEST, NULL) != 0)
        return 1;
    if (is_barred(r, worker(r)) && cluster_leader(&r->cluster) != NULL)
        cli_say(r->cli, "%s catches up by itself, and cannot take over until then.", worker(r));
    else if (is_barred(r, worker(r)))
        cli_say(r->cli, "%s gets its data back if none was overwritten; otherwise restore again.", worker(r));
    return 0;
}

/* ---- psql and dump ---- */

static bool copy_answers(const struct restore *r)
{
    const struct restore_data copy = data(r);
    const char *const *login =
        SQL_WORDS("host", copy.socket, "port", COPY_PORT, "user", copy.user, "dbname", SESSION_ANY_DATABASE);

    return sql_ping(login) == PQPING_OK; /* also if that database is missing */
}

/* The partitions and inheritance children of the tables that match $1, which pg_dump leaves out. The pattern becomes
 * regular expressions by the rules of psql, for the name and perhaps the schema. */
static const char children_sql[] =
    "WITH RECURSIVE pattern(part) AS (SELECT string_to_array(string_agg(coalesce("
    "regexp_replace(replace(token[1], '\"\"', '\"'), '[][|*+?(){}.^$\\\\]', '\\\\\\&', 'g'),"
    " replace(replace(translate(lower(token[2] COLLATE \"C\"), '.?', chr(1) || '.'), '*', '.*'), '$', '\\$')),"
    " '' ORDER BY n), chr(1))"
    " FROM regexp_matches($1, '\"((?:[^\"]|\"\")*)\"|([^\"]+)', 'g') WITH ORDINALITY t(token, n)),"
    " named AS (SELECT c.oid, nspname, relname FROM pg_class c JOIN pg_namespace s ON s.oid = relnamespace"
    " WHERE relkind IN ('r', 'p', 'f') AND relpersistence <> 't'),"
    " tree(oid) AS (SELECT oid FROM named, pattern, cardinality(part) n WHERE relname ~ ('^(' || part[n] || ')$')"
    " AND CASE n WHEN 1 THEN oid = ANY (nullif(current_setting('pgquorum.visible'), '')::oid[])"
    " ELSE nspname ~ ('^(' || part[n - 1] || ')$') END"
    " UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = oid)"
    " SELECT format('--table=%I.%I', nspname, relname) FROM tree JOIN named USING (oid)";
/* The database's search_path decides which table a name means. It must not decide which functions a superuser runs. */
static const char prepare_sql[] =
    "SELECT pg_catalog.set_config('pgquorum.visible', pg_catalog.array_agg(inhparent)::pg_catalog.text, false)"
    " FROM pg_catalog.pg_inherits WHERE pg_catalog.pg_table_is_visible(inhparent);"
    " SET search_path = pg_catalog; SET standard_conforming_strings = on";

/* Appends pg_dump's options to argv. The query results are not freed, because argv points into them until the exec. */
static int add_dump_options(const struct cli *cli, const char **argv, unsigned *n)
{
    PGconn *conn = sql_connect_unpinned(NULL, false); /* as pg_dump will log in */

    if (PQresultStatus(PQexec(conn, prepare_sql)) != PGRES_COMMAND_OK)
        return cli_error(cli, "cannot read the copy: %s", PQerrorMessage(conn));
    /* The database's own client_encoding may lack characters of its data. */
    setenv("PGCLIENTENCODING", PQparameterStatus(conn, "server_encoding"), 0);
    PQsetClientEncoding(conn, getenv("PGCLIENTENCODING"));
    argv[(*n)++] = "--strict-names";
    argv[(*n)++] = "--lock-wait-timeout=30s"; /* it turns the server's lock_timeout off */
    for (unsigned i = 0; i < cli->args.options_nr; i++) {
        const char *pattern = cli->args.options[i].value;
        PGresult *res;

        if (cli->args.options[i].option->letter != 't')
            continue;
        res = sql_try(conn, SQL_WORDS(children_sql, pattern));
        if (PQresultStatus(res) != PGRES_TUPLES_OK || *n + 2 + (unsigned)PQntuples(res) >= WORDS_MAX)
            return cli_error(cli, "--table %s is not valid, or matches too much. %s", pattern, PQerrorMessage(conn));
        argv[(*n)++] = "--table";
        argv[(*n)++] = pattern;
        for (int row = 0; row < PQntuples(res); row++)
            argv[(*n)++] = PQgetvalue(res, row, 0);
    }
    PQfinish(conn);
    return 0;
}

/* Returns 0 once this host's copy takes connections. */
static int reach_copy(struct restore *r)
{
    const struct cli *cli = r->cli;

    if (!is_at(r, RESTORE_READY))
        return cli_error(cli, "no copy is ready; see `pgquorum restore status`");
    if (!same_text(cli->config->name, worker(r)))
        return cli_error(cli, "the copy takes only local connections: run this on the host of %s", worker(r));
    /* The copy's server ends with the agent or the host, so it may have to be started again. */
    if (!copy_answers(r) && request(r, INSPECT_REQUEST, NULL) != 0)
        return 1;
    if (!copy_answers(r) && data(r).caveat[0] != '\0')
        return cli_error(cli, "%s", data(r).caveat);
    return 0;
}

/* Replaces this process with psql or pg_dump, connected to the restored copy. */
static int run_client(struct restore *r)
{
    const struct cli *cli = r->cli;
    bool dumps = strcmp(cli->args.texts[0], "dump") == 0;
    static const char *argv[WORDS_MAX + CLI_ARGS_MAX];
    const char *own = cli->config->postgresql.database != NULL ? cli->config->postgresql.database : "postgres";
    char usual[NAME_LEN];
    unsigned n = 1;

    if (reach_copy(r) != 0 || become_agent_user(cli) != 0)
        return 1;
    if (dumps && cli_flag(cli, "table")) {
        fputs("Note: loading this dump where the table still exists sets its sequences back, and new rows then fail. "
              "Use `pgquorum restore table` there.\n",
              cli->io.err);
    }
    snprintf(usual, sizeof(usual), "%s", only_database(r) != NULL ? only_database(r) : own);
    setenv("PGHOST", data(r).socket, 1);
    setenv("PGPORT", COPY_PORT, 1);
    setenv("PGUSER", data(r).user, 1);
    setenv("PGDATABASE", cli_text(cli, "dbname") != NULL ? cli_text(cli, "dbname") : usual, 1);
    if (getenv("PGOPTIONS") == NULL)
        session_export(SESSION_OPERATOR, data_major(cli->config->postgresql.data_dir), "-c " COPY_LOCK_TIMEOUT);
    argv[0] = dumps ? "pg_dump" : "psql";
    if (dumps && add_dump_options(cli, argv, &n) != 0)
        return 1;
    for (unsigned i = 1; i < cli->args.texts_nr; i++)
        argv[n++] = cli->args.texts[i];
    return client_exec(cli, argv);
}

/* ---- the start ---- */

static int add_target(const struct cli *cli, const struct cluster *c, json_t *arguments)
{
    const char *to = cli_text(cli, "to"), *point = cli_text(cli, "to-point");
    struct when time;
    uint64_t value;

    if ((to != NULL) == (point != NULL))
        return cli_usage_error(cli, "Expected either --to or --to-point.");
    if (point != NULL) {
        json_object_set_new(arguments, "name", json_string(point));
        return json_object_size(arguments) == 0 ? cli_usage_error(cli, "--to-point: the name is not UTF-8.") : 0;
    }
    if (strcmp(to, "latest") == 0)
        return 0;
    if (lsn_parse(to, &value) && value != 0)
        return json_object_set_new(arguments, "lsn", json_integer((json_int_t)value));
    if (!when_parse(cli, to, &time))
        return cli_usage_error(cli, "--to: cannot use '%s' as a time, an LSN or latest. %s.", to, time.text);
    cli_say(cli, "The target is %s.", time.text);
    target_show_in_cluster_zones(cli, c, &time, cli->io.out);
    if (time.us > cli_wall_us(cli))
        return cli_error(cli, "the target is in the future; name its day or time zone, as in 'yesterday 10:30+01'");
    return json_object_set_new(arguments, "time_us", json_integer((json_int_t)time.us));
}

static bool may_restore(const struct api_member *member)
{
    return member != NULL && (member_is_leader(member) || member_may_lead(member));
}

static bool has_postgres(const struct api_member *member)
{
    return member->role != API_WITNESS;
}

static unsigned count(const struct restore *r, bool (*counts)(const struct api_member *member))
{
    unsigned n = 0;

    EACH_OF(r->cluster.api.members, r->cluster.api.members_nr, member)
        n += counts(member);
    return n;
}

/* Chooses the worker, the member that restores the copy. A new directory goes to the future keeper, so that the others
 * stay standbys; for a restore in place, that member is the last choice. The worker becomes the primary, so a standby
 * site ranks low. Among equals this host wins, since the copy can only be inspected locally. */
static const char *choose_worker(const struct restore *r, bool in_place)
{
    const char *best = "";
    int best_score = -1;

    EACH_OF(r->cluster.api.members, r->cluster.api.members_nr, member) {
        const char *own = r->cli->config->name;
        int score = 16 * answers(r, member->name) + 8 * (same_text(member->name, last_holder(r)) != in_place) +
                    4 * member_is_ready(member) + 2 * !member->vote_withheld +
                    (own != NULL && same_text(member->name, own));

        if (may_restore(member) && member->state != API_UNREACHABLE && score > best_score) {
            best = member->name;
            best_score = score;
        }
    }
    return best;
}

/* Tells the operator what the chosen place for the copy puts at risk, and returns the procedure's argument "place". */
static const char *explain_place(const struct restore *r, const char *name, bool in_place, bool has_primary)
{
    unsigned standbys = count(r, member_is_ready);
    unsigned left = standbys - member_is_ready(cluster_member(&r->cluster, name));

    if (!in_place) {
        cli_say(r->cli, "%s restores into a new directory beside its data. Nothing is overwritten.", name);
        return PLACE_BESIDE;
    }
    if (strcmp(name, last_holder(r)) == 0) {
        cli_say(r->cli, "%s stops PostgreSQL and OVERWRITES the cluster's newest data. There is NO WAY BACK.", name);
        return PLACE_OVERWRITE;
    }
    cli_say(r->cli, "%s overwrites its data with the copy, and is not a standby until the restore ends.", name);
    if (!has_primary) {
        cli_say(r->cli, "There is no primary: commits that only %s has are lost, with NO WAY BACK.", name);
    } else if (left == 0) {
        cli_say(r->cli, "%s serves meanwhile WITHOUT A STANDBY: there is no failover.", last_holder(r));
    } else {
        cli_say(r->cli, "%s serves meanwhile, with %u instead of %u standbys that can take over.", last_holder(r), left,
                standbys);
    }
    return has_primary ? PLACE_STANDBY : PLACE_OVERWRITE;
}

static void say_point(const struct restore *r)
{
    struct restore_plan plan = restore_plan_of(data(r).plan);
    char time[COPY_TIME_LEN], lsn[LSN_LEN];

    if (plan.point_lsn == 0)
        return;
    lsn_text(plan.point_lsn, lsn);
    cli_say(r->cli, "The copy is for the restore point of %s, the same as --to %s.",
            copy_time_text(plan.point_us, time), lsn);
}

static int prepare(struct restore *r, json_t *arguments, const char *name, bool in_place)
{
    const struct cli *cli = r->cli;
    bool has_primary = has_running_primary(r);
    int rv;

    if (in_progress(r))
        return cli_error(cli, "another restore has not ended; see `pgquorum restore status`");
    if (json_object_get(json_object_get(r->cluster.state, "config"), "backup") == NULL)
        return cli_error(cli, "backups are not set up; see `pgquorum backup setup`");
    if (!may_restore(cluster_member(&r->cluster, name)))
        return cli_error(cli, "'%s' is not a member that may become the primary; name one with --member", name);
    if (in_place && has_primary && strcmp(name, last_holder(r)) == 0 && count(r, has_postgres) > 1)
        return cli_error(cli, "%s is the primary; name a standby, or add --new-directory", name);
    json_add_text(arguments, "worker", name);
    json_add_text(arguments, "place", explain_place(r, name, in_place, has_primary));
    if (!has_primary && same_text(cli_text(cli, "to"), "latest"))
        cli_say(cli, "Without a primary, `latest` is the last archived commit. Those that were not archived are LOST.");
    if (confirm(r, "Prepare the copy?") != 0)
        return 1;
    rv = procedure_run(cli, &r->cluster, PROCEDURE_RESTORE, arguments, "the copy is not ready; nothing was switched");
    if (rv == 0)
        rv = refresh(r);
    if (rv == 0)
        say_point(r);
    return rv;
}

static int read_arguments(const struct cli *cli, const struct cluster *c, json_t *arguments)
{
    const char *label = cli_text(cli, "backup");
    int rv = add_target(cli, c, arguments);

    if (rv != 0)
        return rv;
    if (label != NULL &&
        (strlen(label) >= NAME_LEN || json_object_set_new(arguments, "backup", json_string(label)) != 0))
        return cli_usage_error(cli, "--backup: expected a label from `pgquorum backup list`.");
    if (cli_flag(cli, "in-place") && cli_flag(cli, "new-directory"))
        return cli_usage_error(cli, "--in-place and --new-directory exclude each other.");
    return 0;
}

static int start(struct restore *r)
{
    json_auto_t *arguments = json_object();
    bool spare = has_running_primary(r) && count(r, member_is_ready) >= 2;
    bool in_place = cli_flag(r->cli, "in-place") || (spare && !cli_flag(r->cli, "new-directory"));
    const char *member = cli_text(r->cli, "member");
    int rv = read_arguments(r->cli, &r->cluster, arguments);
    bool yes = false;

    if (rv == 0)
        rv = prepare(r, arguments, member != NULL ? member : choose_worker(r, in_place), in_place);
    if (rv != 0)
        return rv;
    if (cli_flag(r->cli, "switch"))
        return switch_over(r);
    rv = status(r);
    if (rv != 0 || cli_flag(r->cli, "force") || !isatty(fileno(r->cli->io.in)))
        return rv;
    explain_switch(r);
    if (prompt_confirm(r->cli, &yes, "Switch now?") != 0 || !yes)
        return 0;
    return request_switch(r, NULL);
}

/* ---- single tables ---- */

static int find(struct restore *r)
{
    return restore_find(r->cli, &r->cluster);
}

/* The copy takes only local connections, so it is made on this host. Restoring one table never overwrites the primary
 * or the only standby. A standby that is overwritten goes on from the copy, and so needs all databases. */
static int prepare_for_table(struct restore *r, json_t *arguments, uint64_t database_oid)
{
    const struct api_member *own = cluster_member(&r->cluster, r->cli->config->name);
    unsigned other_standbys = count(r, member_is_ready) - (own != NULL && member_is_ready(own));
    bool in_place = cli_flag(r->cli, "in-place");

    if (!may_restore(own))
        return cli_error(r->cli, "run this on a member that may become the primary");
    if (in_place && (member_is_leader(own) || other_standbys == 0)) {
        return cli_error(r->cli,
                         "--in-place would overwrite the %s. Run it on one of two standbys, or see "
                         "docs/restore/rows.md#if-there-is-too-little-room",
                         member_is_leader(own) ? "primary" : "only standby");
    }
    if (!in_place) {
        json_add_text(arguments, "database", cli_text(r->cli, "dbname"));
        json_add(arguments, "database_oid", json_integer((json_int_t)database_oid));
    }
    return prepare(r, arguments, r->cli->config->name, in_place);
}

/* Whether the restore in progress has this target and backup, as after an interrupted command. The backup matters
 * because --backup can choose one that a restore would otherwise avoid. `latest` has moved on since, and a name
 * may have been given to a later point. */
static bool has_arguments(const struct restore *r, const json_t *arguments)
{
    struct restore_arguments wanted = restore_arguments_of(arguments);
    struct restore_arguments present = given(r);

    if (same_text(cli_text(r->cli, "to"), "latest") || wanted.name[0] != '\0')
        return false;
    return wanted.time_us == present.time_us && wanted.lsn == present.lsn && same_text(wanted.backup, present.backup);
}

/* Hours may have passed, so the primary and the free space are looked up again. */
static int load_table(struct restore *r, const struct table_request *tables, struct buf *advice, bool *ret_undecided)
{
    struct restore_data copy = data(r);
    cluster_auto now = {0};

    if (cluster_find(r->cli, NULL, &now) != 0)
        return 1;
    return table_load(r->cli, &now, &copy, tables, advice, ret_undecided);
}

/* Only a copy that this command has made is removed, and only once nothing more is needed from it. */
static int restore_table(struct restore *r)
{
    const struct cli *cli = r->cli;
    struct table_request tables = {cli_text(cli, "dbname"), cli->args.texts + 1, cli->args.texts_nr - 1};
    json_auto_t *arguments = json_object();
    buf_auto advice = {.max = FILE_LEN_MAX};
    bool makes_copy = !in_progress(r), undecided = false;
    bool needs_target = makes_copy || cli_flag(cli, "backup");
    uint64_t database_oid;
    int rv;

    if (tables.database == NULL || (needs_target && !has_target(cli)))
        return cli_usage_error(cli, "Expected table NAME... --dbname DATABASE --to TARGET.");
    rv = has_target(cli) ? read_arguments(cli, &r->cluster, arguments) : 0;
    if (rv != 0)
        return rv;
    if (!makes_copy && has_target(cli) && !has_arguments(r, arguments)) {
        say_point(r);
        return cli_error(cli, "a restore that may have another target or backup has not ended; see `pgquorum restore "
                              "status`. To use its copy, leave out the target and --backup");
    }
    if (table_check(cli, &r->cluster, &tables, &database_oid) != 0 ||
        (makes_copy && prepare_for_table(r, arguments, database_oid) != 0))
        return 1;
    rv = reach_copy(r) != 0 ? 1 : load_table(r, &tables, &advice, &undecided);
    if (rv == 0 && makes_copy && !undecided) {
        cli_say(cli, "The rows are loaded. Removing the copy, with `pgquorum restore cancel`:");
        (void)cancel(r);
    }
    if (rv == 0)
        fprintf(cli->io.out, "\n%s", buf_cstr(&advice));
    if (in_progress(r) && is_at(r, RESTORE_READY)) {
        cli_say(cli, "The copy stays on %s, for `restore table` without a target. Remove it: pgquorum restore cancel",
                worker(r));
    }
    return rv;
}

/* ---- after init --from-backup ---- */

static bool awaits_workers(const struct api_member *member)
{
    return member_is(json_object_get(member->pending_restart_reason, "max_worker_processes"), "old_value", "0");
}

/* A server that is down gets the setting at its start. */
static bool has_not_reloaded(const struct api_member *member)
{
    bool runs = member->state == API_RUNNING || member->state == API_STREAMING;

    return has_postgres(member) && runs && !awaits_workers(member);
}

/* Returns 0 once each running server lacks only its restart. */
static int configure_workers(struct restore *r)
{
    static const char patch[] = "{\"postgresql\": {\"background_workers\": null}}";
    call_auto call = {0};
    struct wait wait;

    if (!request_order(r->cli, &r->cluster, "PATCH", "/config", patch, CLI_CALL_MS, &call))
        return 1;
    if (call.status != 200)
        return cli_error(r->cli, "the cluster refuses the change: %s", buf_cstr(&call.answer));
    wait = wait_begin(r->cli, "the members to load the change", RELOAD_MS, PROCEDURE_POLL_MS);
    do {
        struct api_cluster now = api_cluster_take(cli_get_json(r->cli, r->cluster.base, "/cluster"));

        json_document_close(now.present ? &r->cluster.api : &now);
        if (now.present)
            r->cluster.api = now;
        if (count(r, has_not_reloaded) == 0)
            return 0;
    } while (wait_again(&wait));
    return cli_error(r->cli, "not every member has loaded the change; see `pgquorum doctor`, and repeat the command");
}

/* Turns PostgreSQL's background workers on again in a cluster made from a backup. After an interruption, only some
 * restarts may be left to do. Such a cluster often has one host, so there is no switchover. */
static int allow_jobs(struct restore *r)
{
    const json_t *postgresql = json_object_get(json_object_get(r->cluster.state, "config"), "postgresql");
    bool configured = postgresql_flag(NULL, postgresql, "background_workers");
    struct selection members = {0};

    if (configured && count(r, awaits_workers) == 0) {
        cli_say(r->cli, "Background jobs are allowed already.");
        return 0;
    }
    cli_say(r->cli, "Jobs such as pg_cron's will run here, and act on the same systems as those of the original.\n"
                    "PostgreSQL restarts on each member in turn.");
    if (confirm(r, "Allow background jobs?") != 0 || (!configured && configure_workers(r) != 0))
        return 1;
    EACH_OF(r->cluster.api.members, r->cluster.api.members_nr, member) {
        if (awaits_workers(member))
            selection_add(&members, member);
    }
    return restart_in_turn(r->cli, &members, "{}");
}

int restore_verb(struct cli *cli)
{
    static const struct action {
        const char *name;
        int (*run)(struct restore *r);
        bool needs_restore; /* one must be in progress */
    } actions[] = {
        {"", start, false},
        {"find", find, false},
        {"table", restore_table, false},
        {"status", status, false},
        {"psql", run_client, true},
        {"dump", run_client, true},
        {"switch", switch_over, true},
        {"cancel", cancel, true},
        {"undo", undo, true},
        {"finish", finish, true},
        {"allow-jobs", allow_jobs, false},
    };
    const struct action *action = FIND_NAMED(actions, LENGTH_OF(actions), cli->subcommand->name);
    struct restore r = {.cli = cli};
    int rv;

    assert(action != NULL);
    if (action->run == start && !has_target(cli))
        return cli_usage_error(cli, "Expected --to TARGET, or a subcommand such as find or table.");
    rv = cluster_find(cli, NULL, &r.cluster);
    if (rv != 0)
        return rv;
    rv = cluster_need_quorum(cli, &r.cluster) != 0 ? 1 : refresh(&r);
    if (rv == 0 && action->needs_restore && !in_progress(&r))
        rv = cli_error(cli, "no restore is in progress");
    if (rv == 0)
        rv = action->run(&r);
    json_document_close(&r.procedure);
    cluster_close(&r.cluster);
    return rv;
}
