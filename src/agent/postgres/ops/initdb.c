/* INITDB and POST_BOOTSTRAP: a new cluster.
 *
 * A marker beside the data directory, synced before initdb begins and removed after everything is
 * written, tells a half-made directory from a whole one, whatever happens in between. */

#include "agent/postgres/io/libpq_environment.h"
#include "agent/postgres/pg_internal.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SQL_MS = 60000 };

/* ---- INITDB ---- */

static const char *const initdb_forbidden[] = {"pgdata",  "nosync",   "pwfile", "sync-only",
                                               "version", "username", NULL};

static void pwfile_path(const struct pg *pg, char ret[PG_PATH_LEN])
{
    snprintf(ret, PG_PATH_LEN, "%.*s.initdb", PG_PATH_LEN - 16, pg->pgpass);
}

static void initdb_cleaned(struct pg *pg, int err)
{
    if (err == 0)
        pg->facts.data = PG_DATA_USED;
    op_end(pg, err);
}

static void initdb_control(struct pg *pg, int err)
{
    struct files *files;

    if (err != 0) {
        op_end(pg, err);
        return;
    }
    files = files_new();
    if (files != NULL)
        files_add_markers(files, pg, FILE_UNMARK, NULL, NULL);
    op_job(pg, files != NULL ? &files->job : NULL, initdb_cleaned);
}

static void initdb_settings_done(struct pg *pg, int err)
{
    if (err != 0)
        op_end(pg, err);
    else
        seq_control(pg, initdb_control);
}

/* bootstrap.pg_hba is appended to initdb's file unless the operator gives the whole file. */
static void append_hba(struct pg *pg, struct files *files)
{
    char path[PG_PATH_LEN];
    struct buf text;

    if (pg_setting(pg, "pg_hba") != NULL)
        return;
    buf_init(&text, 1 << 20);
    pgconf_plain_lines(json_object_get(pg->config->bootstrap, "pg_hba"), &text);
    snprintf(path, sizeof(path), "%.*s/pg_hba.conf", PG_PATH_LEN - 16, pg->config_dir);
    files_add(files, FILE_APPEND, path, NULL, buf_cstr(&text), 0600, false);
    buf_close(&text);
}

static void initdb_failed(struct pg *pg, int err)
{
    if (err == 0)
        pg->facts.data = PG_DATA_EMPTY;
    op_end(pg, pg->op.abort_err != 0 ? pg->op.abort_err : ERR_CHILD);
}

void seq_bootstrapped(struct pg *pg, int err)
{
    char pwfile[PG_PATH_LEN], failed[PG_PATH_LEN + 8];
    struct files *files = files_new();

    pwfile_path(pg, pwfile);
    if (files != NULL)
        files_add(files, FILE_REMOVE, pwfile, NULL, NULL, 0, true);
    if (err != 0) { /* keep what was made for whoever wants to know why; where that cannot be renamed, the marker stays */
        snprintf(failed, sizeof(failed), "%s.failed", pg->data_dir);
        if (files != NULL) {
            files_add_data(files, pg, FILE_RENAME, failed, false);
            files_add_markers(files, pg, FILE_UNMARK, NULL, NULL);
        }
        op_job(pg, files != NULL ? &files->job : NULL, initdb_failed);
        return;
    }
    if (files != NULL) {
        json_decref(settings_files(pg, false, files));
        append_hba(pg, files);
    }
    op_job(pg, files != NULL ? &files->job : NULL, initdb_settings_done);
}

static void initdb_run(struct pg *pg, int err)
{
    const struct config_role *superuser = &pg->config->postgresql.superuser;
    char program[PG_PATH_LEN], pwfile[PG_PATH_LEN], pwfile_option[PG_PATH_LEN + 16];
    char user_option[NAME_LEN + 16];
    const char *argv[PG_ARGV_MAX] = {program, "-D", pg->data_dir};
    struct child_options options = {.argv = argv};
    struct buf words, refused;
    const char *at;
    unsigned n = 3, more = 0;

    if (err != 0) {
        op_end(pg, err);
        return;
    }
    buf_init(&words, 1 << 16);
    buf_init(&refused, 1024);
    pgconf_options(json_object_get(pg->config->bootstrap, "initdb"), initdb_forbidden, &words,
                   &more, &refused);
    if (refused.len > 0 || more > PG_ARGV_MAX - 16 || words.failed) {
        op_fail(pg, ERR_INVALID, "bootstrap.initdb: %s not allowed", buf_cstr(&refused));
        goto out;
    }
    pg_bin(pg, "initdb", program);
    if (superuser->username != NULL) {
        snprintf(user_option, sizeof(user_option), "--username=%s", superuser->username);
        argv[n++] = user_option;
    }
    if (superuser->password != NULL) {
        pwfile_path(pg, pwfile);
        snprintf(pwfile_option, sizeof(pwfile_option), "--pwfile=%s", pwfile);
        argv[n++] = pwfile_option;
    }
    at = (const char *)words.bytes;
    for (; more > 0; more--) {
        argv[n++] = at;
        at += strlen(at) + 1;
    }
    argv[n] = NULL;
    op_child(pg, &options, seq_bootstrapped);
out:
    buf_close(&words);
    buf_close(&refused);
}

void order_initdb(struct pg *pg)
{
    bool custom = config_bootstrap_method(pg->config) != NULL;
    const char *password = custom ? NULL : pg->config->postgresql.superuser.password;
    char pwfile[PG_PATH_LEN], text[1024], failed[PG_PATH_LEN + 8];
    struct files *files;

    if (pg->process.pid != 0 || pg->facts.data == PG_DATA_USED) {
        op_fail(pg, ERR_EXISTS, "the data directory is in use");
        return;
    }
    files = files_new();
    if (files != NULL) {
        if (pg->facts.data == PG_DATA_EMPTY)
            files_add(files, FILE_EXPECT_EMPTY, pg->data_dir, NULL, NULL, 0, false);
        if (!custom)
            files_add(files, FILE_NO_LOST_FOUND, pg->data_dir, NULL, NULL, 0, false);
        if (pg->facts.data == PG_DATA_HALF) {
            snprintf(failed, sizeof(failed), "%s.failed", pg->data_dir);
            files_add(files, FILE_EXPECT_CLAIMED, pg->data_dir, sure_marker(pg), NULL, 0, false);
            files_add(files, FILE_NO_SERVER, pg->data_dir, NULL, NULL, 0, false);
            /* A mount point, for one, cannot be renamed. What a rewind has left was a server's data: never cleared here. */
            files_add_data(files, pg, FILE_RENAME, failed, !pg->facts.half_rewound);
            files_add_data(files, pg, FILE_CLEAR, NULL, false);
        }
        if (!custom)
            pgconf_waldir(json_object_get(pg->config->bootstrap, "initdb"), files->waldir, sizeof(files->waldir));
        files_add(files, FILE_CLEAR_WAL, sure_marker(pg), NULL, NULL, 0, false);
        if (!custom)
            files_add(files, FILE_MKDIR, pg->data_dir, NULL, NULL, 0700, false);
        /* It names the directory, so that other data put there is not taken for a failed initdb; a method makes its own. */
        files_add_markers(files, pg, FILE_CLAIM, custom ? NULL : pg->data_dir, "initdb");
        settings_add_pgpass(pg, &pg->upstream, files); /* makes its directory */
        if (password != NULL) {
            pwfile_path(pg, pwfile);
            snprintf(text, sizeof(text), "%s\n", password);
            files_add(files, FILE_WRITE, pwfile, NULL, text, 0600 | FILE_SECRET, false);
            explicit_bzero(text, sizeof(text));
        }
    }
    op_job(pg, files != NULL ? &files->job : NULL, custom ? restore_run : initdb_run);
}

/* ---- POST_BOOTSTRAP ---- */

/* Nothing of the statements that follow may reach the log. A query
 * of its own: log_statement looks at a whole query before it runs. */
static const char quiet[] = "SET log_statement = 'none'; SET log_transaction_sample_rate = 0;"
                            " SET debug_print_parse = off; SET debug_print_rewritten = off;"
                            " SELECT set_config(name, '-1', false) FROM pg_settings WHERE name = 'log_min_duration_sample';"
                            " SET log_min_duration_statement = -1;"
                            " SET log_min_error_statement = 'panic';"
                            " SET pg_stat_statements.track_utility = 'off';"
                            " SET pgaudit.log = 'none'";

void role_append(struct buf *out, PGconn *conn, const struct config_role *role, const char *attributes)
{
    /* libpq wants an object, though not one that is connected. */
    PGconn *none = conn == NULL ? PQconnectStart("no=connection") : NULL;
    char *identifier, *literal, *hashed = NULL, *password = NULL;

    if (conn == NULL)
        conn = none;
    if (conn == NULL || strpbrk(role->username, "\r\n") != NULL) {
        out->failed = true;
        PQfinish(none);
        return;
    }
    identifier = PQescapeIdentifier(conn, role->username, strlen(role->username));
    literal = PQescapeLiteral(conn, role->username, strlen(role->username));

    if (role->password != NULL) { /* the server never sees the password itself */
        hashed = PQencryptPasswordConn(conn, role->password, role->username, "scram-sha-256");
        password = hashed != NULL ? PQescapeLiteral(conn, hashed, strlen(hashed)) : NULL;
    }
    if (identifier == NULL || literal == NULL || (role->password != NULL && password == NULL))
        out->failed = true;
    else
        buf_printf(
            out,
            "DO $pgquorum$ BEGIN IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname ="
            " %s) THEN CREATE ROLE %s; END IF; END $pgquorum$;"
            " ALTER ROLE %s WITH %s%s%s; ",
            literal, identifier, identifier, attributes, password != NULL ? " PASSWORD " : "",
            password != NULL ? password : "");
    PQfreemem(identifier);
    PQfreemem(literal);
    PQfreemem(hashed);
    PQfreemem(password);
    PQfinish(none);
}

static void append_rewind_grants(struct pg *pg, struct buf *out, const char *username)
{
    static const char *const functions[] = {
        "pg_catalog.pg_ls_dir(text, boolean, boolean)",
        "pg_catalog.pg_stat_file(text, boolean)",
        "pg_catalog.pg_read_binary_file(text)",
        "pg_catalog.pg_read_binary_file(text, bigint, bigint, boolean)",
    };
    char *identifier = PQescapeIdentifier(sql_conn(pg->op.sql), username, strlen(username));

    if (identifier == NULL)
        out->failed = true;
    for (size_t i = 0; identifier != NULL && i < sizeof(functions) / sizeof(functions[0]); i++)
        buf_printf(out, "GRANT EXECUTE ON FUNCTION %s TO %s; ", functions[i], identifier);
    PQfreemem(identifier);
}

static void bootstrap_checkpoint(struct pg *pg, int err)
{
    if (err != 0)
        op_end(pg, err);
    else
        op_sql_query(pg, "CHECKPOINT", SQL_MS, op_end);
}

static void bootstrap_roles(struct pg *pg, int err)
{
    const struct config_postgresql *postgresql = &pg->config->postgresql;
    struct buf *text = &pg->op.text;

    if (err != 0) {
        if (pg->op.output.len > 0) /* its errors are in the log already */
            log_error(pg->cfg.log, "post_bootstrap said: %.1000s", buf_cstr(&pg->op.output));
        op_end(pg, err);
        return;
    }
    buf_clear(text);
    if (postgresql->replication.username != NULL &&
        (postgresql->superuser.username == NULL ||
         strcmp(postgresql->replication.username, postgresql->superuser.username) != 0))
        role_append(text, sql_conn(pg->op.sql), &postgresql->replication, "REPLICATION LOGIN");
    if (postgresql->rewind.username != NULL &&
        (postgresql->superuser.username == NULL ||
         strcmp(postgresql->rewind.username, postgresql->superuser.username) != 0)) {
        role_append(text, sql_conn(pg->op.sql), &postgresql->rewind, "LOGIN");
        append_rewind_grants(pg, text, postgresql->rewind.username);
    }
    buf_printf(text, "SELECT 1");
    if (text->failed) {
        op_fail(pg, ERR_NOMEM, "out of memory");
        return;
    }
    op_sql_query(pg, buf_cstr(text), SQL_MS, bootstrap_checkpoint);
}

#define BOOTSTRAP_OPTIONS "-c synchronous_commit=local -c statement_timeout=0"

static void bootstrap_command(struct pg *pg, int err)
{
    const char *const *service = settings_service(pg);
    const char *extra[] = {"PGOPTIONS=" BOOTSTRAP_OPTIONS, service != NULL ? service[0] : NULL, NULL};
    const char *command =
        json_string_value(json_object_get(pg->config->bootstrap, "post_bootstrap"));
    const char *args[2] = {NULL};
    struct buf conninfo;

    if (err != 0) {
        op_end(pg, err);
        return;
    }
    if (command == NULL)
        command = json_string_value(json_object_get(pg->config->bootstrap, "post_init"));
    buf_init(&conninfo, 4096);
    settings_local_conninfo(pg, &conninfo);
    if (libpq_environment_pin("options", NULL) != NULL) /* a service would override PGOPTIONS */
        conninfo_append(&conninfo, "options", BOOTSTRAP_OPTIONS);
    args[0] = buf_cstr(&conninfo);
    if (!op_command(pg, command, args, extra, 0, bootstrap_roles))
        bootstrap_roles(pg, 0);
    buf_close(&conninfo);
}

static void bootstrap_superuser(struct pg *pg, int err)
{
    const struct config_role *superuser = &pg->config->postgresql.superuser;
    struct buf *text = &pg->op.text;

    if (err != 0) {
        op_end(pg, err);
        return;
    }
    if (superuser->username == NULL || superuser->password == NULL) {
        bootstrap_command(pg, 0);
        return;
    }
    buf_clear(text);
    role_append(text, sql_conn(pg->op.sql), superuser, "SUPERUSER LOGIN");
    buf_printf(text, "SELECT 1");
    if (text->failed) {
        op_fail(pg, ERR_NOMEM, "out of memory");
        return;
    }
    op_sql_query(pg, buf_cstr(text), SQL_MS, bootstrap_command);
}

static void bootstrap_quiet(struct pg *pg, int err)
{
    if (err != 0)
        op_end(pg, err);
    else
        op_sql_query(pg, quiet, SQL_MS, bootstrap_superuser);
}

void order_post_bootstrap(struct pg *pg)
{
    struct sql_params params = {.n = 0};

    if (pg->facts.run != PG_RUN_UP || pg->facts.recovery) {
        op_fail(pg, ERR_STOPPED, "PostgreSQL does not run as a primary");
        return;
    }
    settings_local_params(pg, &params, "pgquorum bootstrap", NULL);
    op_sql_open(pg, &params, bootstrap_quiet);
}
