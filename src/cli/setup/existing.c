/* The server that `init --adopt` takes over. Its settings are read and its roles created in single-user mode, which
 * needs no password, admits no client, and ends by itself if this command is interrupted. */

#include "account.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "init.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "os/session.h"
#include "pgdata/conf/conf_value.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/default_mode.h"
#include "pgquorum/pgdata/adopted.h"
#include "pgquorum/pgdata/pgconf.h"

#include <errno.h>
#include <libpq-fe.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

/* In the directory of the configuration file while this command keeps the server stopped. It names the data directory,
 * whose postmaster.opts then still counts. */
#define STOPPED_MARKER "adopting"
#define ROLE_COMMENT "Created by pgquorum init --adopt"
#define RESULT_MARK "pgquorum-result:"

enum {
    ARGS_MAX = 256,
    QUOTED_MAX = 1500,
    ANSWER_MS = 5000,
};

/* Appends the options that the server is started with. */
static void add_options(const struct existing *e, const char **argv, size_t n)
{
    EACH_ITEM(e->options, option)
        argv[n++] = json_string_value(option);
}

static bool run_server(const struct setup *s, const char *const *argv, const char *input, struct buf *output)
{
    return setup_run(s, &(struct setup_command){.argv = argv, .input = input, .as_account = true, .patient = true},
                     output);
}

static const char *tail_of(struct buf *output)
{
    return buf_cstr(output) + (output->len > QUOTED_MAX && !output->failed ? output->len - QUOTED_MAX : 0);
}

/* ---- inspection ---- */

/* The owner of the data becomes the agent's user. A symbolic link that postgres owns must not lead us to another user's
 * data. */
static int find_owner(struct setup *s, struct stat *ret)
{
    if (stat(s->data_dir, ret) != 0 || ret->st_uid == s->uid)
        return 0;
    if (ret->st_uid == 0 || geteuid() != 0)
        return 0; /* refused once it is known to be a data directory */
    if (foreign_link_owner(s->data_dir) == s->uid) {
        return setup_fail(s, SETUP_FAILED,
                          "a symbolic link of %s leads from %s to the data of another user; give the "
                          "real path",
                          s->user, s->data_dir);
    }
    return setup_use_account(s, ret->st_uid);
}

int existing_check_directory(struct setup *s, unsigned *ret_major)
{
    char path[PATH_MAX];
    buf_auto version = {0};
    struct stat st = {0};
    int error, rv = find_owner(s, &st);

    if (rv != 0)
        return rv;
    error = file_load(s, path_join(path, s->data_dir, "PG_VERSION"), &version) ? 0 : errno;
    *ret_major = (unsigned)strtoul(buf_cstr(&version), NULL, 10);
    if (error == EACCES)
        return setup_fail(s, SETUP_FAILED, "cannot read %s%s", s->data_dir, access_hint(path));
    if (*ret_major == 0 || !has_file(s->data_dir, "global/pg_control")) {
        return setup_fail(s, SETUP_FAILED, "%s is not a PostgreSQL data directory; `SHOW data_directory` names it",
                          s->data_dir);
    }
    if (st.st_uid != s->uid) {
        return setup_fail(s, SETUP_FAILED, "%s must belong to the user that runs PostgreSQL, not to user ID %u",
                          s->data_dir, (unsigned)st.st_uid);
    }
    return 0;
}

bool existing_was_managed(const struct setup *s)
{
    char path[PATH_MAX];
    account_auto scope = {0};

    if (has_file(s->data_dir, KEPT_CONFIG_FILE) || has_file(s->data_dir, FORMER_CONFIG_FILE))
        return true;
    return account_enter(s, &scope) && conf_file_is_generated(path_join(path, s->data_dir, "postgresql.conf"));
}

static int refuse_member(struct setup *s)
{
    return setup_fail(s, SETUP_FAILED,
                      "%s is the data of a member of a pgquorum or Patroni cluster, so nothing was changed.\n"
                      "If that cluster still has other members, bring this host back with `pgquorum join`; to move "
                      "from Patroni, use `pgquorum migrate`.\n"
                      "If they are all gone for good, leave the directory as it is, and repeat the command with "
                      "--original-gone. See docs/runbooks/recovery.md#only-a-data-directory-is-left",
                      s->data_dir);
}

static int check_is_plain_primary(struct setup *s)
{
    static const char *const recovery_files[] = {"standby.signal", "recovery.signal", "backup_label"};

    if (existing_was_managed(s))
        return refuse_member(s);
    for (size_t i = 0; i < LENGTH_OF(recovery_files); i++) {
        if (has_file(s->data_dir, recovery_files[i])) {
            return setup_fail(s, SETUP_FAILED,
                              "%s has %s, so it is a standby or a backup; only a primary is adopted. If its primary is "
                              "gone for good, start it, promote it with `pg_ctl promote`, and repeat this command",
                              s->data_dir, recovery_files[i]);
        }
    }
    return 0;
}

static bool stopped_by_us(const struct setup *s)
{
    char path[PATH_MAX];
    buf_auto text = {0};

    return file_load(s, path_join(path, s->directory, STOPPED_MARKER), &text) &&
           same_directory(buf_cstr(&text), s->data_dir);
}

/* postmaster.opts is the program's path and each argument in double quotes, without escapes. */
static int read_options(struct setup *s, struct existing *e)
{
    char path[PATH_MAX];
    buf_auto text = {0};
    bool ok = file_load_as_account(s, path_join(path, s->data_dir, "postmaster.opts"), &text);
    const char *program = buf_cstr(&text), *at = strstr(program, " \""), *end;
    const char *slash = memrchr(program, '/', at != NULL ? (size_t)(at - program) : strlen(program));

    if (s->bin_dir[0] == '\0' && program[0] == '/')
        snprintf(s->bin_dir, sizeof(s->bin_dir), "%.*s", (int)(slash - program), program);
    while (ok && at != NULL) {
        at += strlen(" \"");
        end = strstr(at, "\" \"") != NULL ? strstr(at, "\" \"") : strrchr(at, '"');
        if (end == NULL || json_array_append_new(e->options, json_stringn(at, (size_t)(end - at))) != 0) {
            ok = false;
            break;
        }
        at = end[1] == ' ' ? end + 1 : NULL;
    }
    if (ok && json_array_size(e->options) <= ARGS_MAX)
        return 0;
    return setup_fail(s, SETUP_FAILED, "cannot read the server's command line from %s", path);
}

static void find_unit(const struct setup *s, struct existing *e)
{
    char path[PATH_MAX];
    const char *name = NULL;
    buf_auto text = {0};

    snprintf(path, sizeof(path), "/proc/%d/cgroup", (int)e->pid);
    if (file_load(s, path, &text))
        name = strstr(buf_cstr(&text), ".slice/postgres");
    if (name != NULL) {
        name += strlen(".slice/");
        snprintf(e->unit, sizeof(e->unit), "%.*s", (int)strcspn(name, "/\n"), name);
    }
    if (strstr(e->unit, ".service") == NULL)
        e->unit[0] = '\0';
}

static int read_parameter(struct setup *s, const struct existing *e, const char *name, char ret[SETUP_PATH_LEN])
{
    buf_auto output = {0};
    char program[PATH_MAX];
    const char *argv[ARGS_MAX + 8] = {path_join(program, s->bin_dir, "postgres"), "-C", name};
    const char *text, *value;
    bool ok;

    add_options(e, argv, 3);
    ok = run_server(s, argv, NULL, &output);
    text = buf_cstr(&output);
    value = strrchr(text, '\n') != NULL ? strrchr(text, '\n') + 1 : text;
    if (!ok) {
        return setup_fail(s, SETUP_FAILED,
                          "PostgreSQL cannot read its configuration: %s\nIf the server is stopped and its files are "
                          "elsewhere, start it and repeat this command",
                          tail_of(&output));
    }
    if (snprintf(ret, SETUP_PATH_LEN, "%s", value) >= SETUP_PATH_LEN)
        return setup_fail(s, SETUP_FAILED, "%s is longer than %d bytes", name, SETUP_PATH_LEN - 1);
    return 0;
}

static int read_locations(struct setup *s, struct existing *e)
{
    char data_dir[SETUP_PATH_LEN], port[SETUP_PATH_LEN], ssl[SETUP_PATH_LEN];
    int rv;

    rv = read_parameter(s, e, "data_directory", data_dir);
    if (rv == 0)
        rv = read_parameter(s, e, "config_file", e->config_file);
    if (rv == 0)
        rv = read_parameter(s, e, "hba_file", e->hba_file);
    if (rv == 0)
        rv = read_parameter(s, e, "ident_file", e->ident_file);
    if (rv == 0)
        rv = read_parameter(s, e, "port", port);
    if (rv == 0)
        rv = read_parameter(s, e, "ssl_cert_file", e->ssl_cert_file);
    if (rv == 0)
        rv = read_parameter(s, e, "ssl", ssl);
    if (rv != 0)
        return rv;
    e->ssl = strcmp(ssl, "on") == 0;
    e->port = (int)strtol(port, NULL, 10);
    if (same_directory(data_dir, s->data_dir))
        return 0;
    return setup_fail(s, SETUP_FAILED, "%s sets data_directory to %s; correct it, or adopt that directory",
                      e->config_file, data_dir);
}

int existing_inspect(struct setup *s, struct existing *e)
{
    struct server_unit unit;
    unsigned major = 0;
    int rv;

    *e = (struct existing){.options = json_array()};
    rv = existing_check_directory(s, &major);
    if (rv == 0)
        rv = check_is_plain_primary(s);
    if (rv != 0)
        return rv;
    e->pid = postmaster_of(s, s->data_dir);
    if (debian_find(s, 0, &e->debian))
        json_array_append_new(e->options, json_sprintf("--config-file=%s/postgresql.conf", e->debian.config_dir));
    else if (e->pid != 0 && systemd_runs())
        find_unit(s, e);
    else if (server_unit_find(s, 0, &unit))
        memcpy(e->unit, unit.name, sizeof(e->unit));
    /* The options of a server that someone else stopped are ignored: they may be pg_upgrade's, with fsync off. */
    if (e->pid != 0 || stopped_by_us(s))
        rv = read_options(s, e);
    if (rv != 0)
        return rv;
    json_array_append_new(e->options, json_string("-D"));
    json_array_append_new(e->options, json_string(s->data_dir));
    rv = setup_find_postgres(s, major);
    return rv == 0 ? read_locations(s, e) : rv;
}

bool existing_pins(const struct setup *s, const char *name)
{
    char path[PATH_MAX], line[NAME_LEN];
    buf_auto text = {0};

    snprintf(line, sizeof(line), "\n%s =", name);
    return file_load_as_account(s, path_join(path, s->data_dir, "postgresql.auto.conf"), &text) &&
           strstr(buf_cstr(&text), line) != NULL;
}

int existing_unpin(struct setup *s, const char *name)
{
    char path[PATH_MAX];
    buf_auto text = {0}, rest = {.max = 4 << 20};
    struct stat st;

    path_join(path, s->data_dir, "postgresql.auto.conf");
    if (!file_load_as_account(s, path, &text) || stat(path, &st) != 0)
        return write_outcome(s, path, errno);
    (void)pgconf_filter_auto(buf_cstr(&text), name, &rest);
    return write_outcome(s, path, rest.failed ? EFBIG : file_store(s, path, buf_cstr(&rest), st.st_mode & 0640));
}

/* ---- what commits wait for ---- */

/* Unlike read_parameter(), this is for a value that may be empty or long. It is "" after a failure. */
static const char *parameter_text(const struct setup *s, const struct existing *e, const char *name, struct buf *ret)
{
    char program[PATH_MAX];
    const char *argv[ARGS_MAX + 8] = {path_join(program, s->bin_dir, "postgres"), "-C", name};

    add_options(e, argv, 3);
    argv[3 + json_array_size(e->options)] = "--log_min_messages=fatal";
    return run_server(s, argv, NULL, ret) ? buf_cstr(ret) : "";
}

static PGconn *connect_locally(const struct setup *s, const struct existing *e, const char *socket_dir,
                               const char *database)
{
    return sql_connect(SESSION_SQL, s->major,
                       SQL_WORDS("host", socket_dir, "port", NUMBER_TEXT((uint64_t)e->port), "user", s->user, "dbname",
                                 database, "connect_timeout", "5"),
                       NULL);
}

static bool shows_remote_apply(const struct setup *s, const struct existing *e)
{
    account_auto scope = {0};
    conn_auto *conn = NULL;
    result_auto *result = NULL;
    struct adopted found;

    if (e->pid == 0 || !account_enter(s, &scope))
        return false;
    adopted_read(s->data_dir, "", &found);
    if (found.socket_dir[0] == '\0')
        return false;
    conn = connect_locally(s, e, found.socket_dir, "postgres"); /* which access rules are most likely to admit */
    if (PQstatus(conn) != CONNECTION_OK) {
        PQfinish(conn);
        conn = connect_locally(s, e, found.socket_dir, SESSION_ANY_DATABASE);
    }
    result = sql_try_within(conn, SQL_WORDS("SELECT " SQL_HAS_REMOTE_APPLY), false, ANSWER_MS);
    return result_flag(result, 0, 0);
}

struct server_replication existing_replication(const struct setup *s, const struct existing *e)
{
    buf_auto names_output = {0}, commit_output = {0};
    const char *names = parameter_text(s, e, "synchronous_standby_names", &names_output);
    const char *commit = parameter_text(s, e, "synchronous_commit", &commit_output);

    return (struct server_replication){
        .own_names = names[0] != '\0' && strcmp(names, SYNC_BLOCK) != 0,
        .remote_apply = strcasecmp(commit, "remote_apply") == 0 || shows_remote_apply(s, e),
    };
}

/* ---- stop and start ---- */

static int control(struct setup *s, const struct existing *e, bool start)
{
    char program[PATH_MAX], log[PATH_MAX];
    /* Only `restart` uses the arguments of the last start. */
    const char *const argv[] = {path_join(program, s->bin_dir, "pg_ctl"),
                                start ? "restart" : "stop",
                                "-D",
                                s->data_dir,
                                "-m",
                                "fast",
                                "-w",
                                "-t",
                                "3000",
                                "-l",
                                path_join(log, s->data_dir, "server.log"),
                                NULL};

    if (e->debian.major != 0)
        return debian_control(s, &e->debian, start ? "start" : "stop");
    if (e->unit[0] != '\0')
        return systemctl(s, start ? "start" : "stop", e->unit, NULL);
    return program_require(s, &(struct setup_command){.argv = argv, .as_account = true, .patient = true});
}

int existing_stop(struct setup *s, const struct existing *e)
{
    char path[PATH_MAX];

    if (e->pid == 0)
        return 0;
    path_join(path, s->directory, STOPPED_MARKER);
    if (write_outcome(s, path, file_store(s, path, s->data_dir, 0600)) != 0)
        return SETUP_FAILED;
    setup_say(s, "Stopping PostgreSQL.");
    s->changed = true;
    return control(s, e, false);
}

int existing_disable(struct setup *s, const struct existing *e)
{
    if (e->debian.major != 0)
        return debian_set_start(s, &e->debian, "disabled");
    if (e->unit[0] != '\0')
        return systemctl(s, "disable", e->unit, NULL);
    setup_warn(s, "only pgquorum may start this server from now on; disable any service or script that starts it");
    return 0;
}

void existing_restore(struct setup *s, const struct existing *e)
{
    struct debian_cluster now;

    if (e->debian.major != 0 && debian_find(s, 0, &now) && strcmp(now.start, e->debian.start) != 0)
        (void)debian_set_start(s, &e->debian, e->debian.start);
    if (e->unit[0] != '\0')
        (void)systemctl(s, "enable", e->unit, NULL);
    if (e->pid != 0 && postmaster_of(s, s->data_dir) == 0 && control(s, e, true) == 0) {
        existing_forget(s);
        setup_say(s, "PostgreSQL was not adopted, and runs again as before.");
    }
}

void existing_forget(const struct setup *s)
{
    char path[PATH_MAX];

    (void)file_remove(s, path_join(path, s->directory, STOPPED_MARKER));
}

/* ---- single-user mode: a line is a transaction ---- */

/* `sql` must print JSON behind RESULT_MARK. */
static json_t *run_single(struct setup *s, const struct existing *e, const char *what, const char *sql)
{
    json_t *result = NULL;
    const char *options[ARGS_MAX + 8] = {"--exit_on_error=on", "--lc_messages=C"}, *mark = NULL;
    char program[PATH_MAX];
    buf_auto output = {0};
    struct single_user run;

    add_options(e, options, 2);
    single_user_build(path_join(program, s->bin_dir, "postgres"), options, s->major, sql, &run);
    while (*run.database != NULL) {
        buf_close(&output);
        if (run_server(s, run.argv, buf_cstr(&run.input), &output)) {
            mark = strstr(buf_cstr(&output), "= \"" RESULT_MARK);
            break;
        }
        *run.database = session_next_database(buf_cstr(&output));
    }
    if (mark != NULL)
        result = json_loads(strchr(mark, ':') + 1, JSON_DISABLE_EOF_CHECK, NULL);
    else
        (void)setup_fail(s, SETUP_FAILED, "cannot %s: %s", what, tail_of(&output));
    if (result == NULL && json_object_get(s->result, "error") == NULL)
        (void)setup_fail(s, SETUP_FAILED, "cannot %s: a value is not UTF-8", what);
    buf_close(&run.input);
    return result;
}

json_t *existing_facts(struct setup *s, const struct existing *e)
{
    return run_single(
        s, e, "read the server's settings",
        /* What a session has set hides the same setting of the command line. */
        "RESET ALL; SET statement_timeout = 0; SET search_path = pg_catalog\n"
        "WITH f AS (SELECT lower(name) AS name, setting, seqno, sourcefile,"
        "  sourcefile LIKE '%/postgresql.auto.conf' AS altered FROM pg_file_settings WHERE name IS NOT NULL)"
        " SELECT '" RESULT_MARK "' || json_build_object("
        " 'files', (SELECT json_object_agg(name, setting ORDER BY seqno) FROM f WHERE NOT altered),"
        " 'system', (SELECT json_object_agg(name, setting ORDER BY seqno) FROM f WHERE altered),"
        " 'command_line', (SELECT json_object_agg(lower(name), current_setting(name)) FROM pg_settings"
        "  WHERE source = 'command line' AND name <> 'exit_on_error' AND (name, setting) <> ('lc_messages', 'C')),"
        " 'external', (SELECT string_agg(DISTINCT sourcefile, ', ') FROM f"
        "  WHERE NOT starts_with(sourcefile, current_setting('data_directory') || '/')),"
        " 'remote_apply', " SQL_HAS_REMOTE_APPLY ","
        " 'slots', (SELECT string_agg(slot_name, ', ') FROM pg_replication_slots),"
        " 'database', " SQL_AGENT_DATABASE ")");
}

/* The names are ours and the verifier is base64, so nothing needs quoting. */
static bool append_role(struct buf *sql, const json_t *role, const char *attribute)
{
    PGconn *unconnected = PQconnectStart("no=connection"); /* libpq wants an object for its error message */
    const char *name = member_text(role, "username");
    char *verifier = PQencryptPasswordConn(unconnected, member_text(role, "password"), name, INIT_METHOD);

    if (verifier != NULL) {
        buf_printf(sql,
                   "DO $$BEGIN IF to_regrole('%s') IS NULL THEN"
                   " CREATE ROLE %s; COMMENT ON ROLE %s IS '" ROLE_COMMENT "';"
                   " ELSIF shobj_description(to_regrole('%s'), 'pg_authid') IS DISTINCT FROM '" ROLE_COMMENT "' THEN"
                   " RAISE 'the role %s exists already; rename it and repeat this command'; END IF; END$$;"
                   " ALTER ROLE %s LOGIN %s PASSWORD '%s'; ",
                   name, name, name, name, name, name, attribute, verifier);
    }
    PQfreemem(verifier);
    PQfinish(unconnected);
    return verifier != NULL;
}

int existing_create_roles(struct setup *s, const struct existing *e, const json_t *authentication)
{
    json_auto_t *result = NULL;
    buf_auto sql = {.max = 1 << 16};

    if (!append_role(&sql, json_object_get(authentication, "superuser"), "SUPERUSER") ||
        !append_role(&sql, json_object_get(authentication, "replication"), "REPLICATION"))
        return setup_fail(s, SETUP_FAILED, "cannot hash a password");
    buf_printf(&sql, "\nSELECT '" RESULT_MARK "{}'");
    result = run_single(s, e, "create pgquorum's roles", buf_cstr(&sql));
    return result != NULL ? 0 : SETUP_FAILED;
}
