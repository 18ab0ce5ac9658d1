/* INITDB: a new cluster.
 *
 * A marker beside the data directory, synced before initdb begins and removed after everything is
 * written, tells a half-made directory from a whole one, whatever happens in between. */

#include "dispatch.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/ops/post_bootstrap.h"
#include "agent/postgres/ops/restore.h"
#include "agent/postgres/pg.h"
#include "os/session.h"
#include "pgdata/conf/role_sql.h"

#include <limits.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>

static const char *const initdb_forbidden[] = {"pgdata",  "nosync",   "pwfile", "sync-only",
                                               "version", "username", NULL};

static void pwfile_path(const struct pg *pg, char ret[PG_PATH_LEN])
{
    snprintf(ret, PG_PATH_LEN, "%.*s.initdb", PG_PATH_LEN - 16, pg->pgpass);
}

static void initdb_cleaned(struct pg *pg, int err)
{
    if (err == 0)
        data_set(pg, PG_DATA_USED, pg->facts.half_rewound);
    op_end(pg, err);
}

static int sync_file(struct files *files, const struct file_action *a)
{
    fd_auto fd = open(a->path, O_RDONLY | O_CLOEXEC);

    return fd >= 0 && fsync(fd) == 0 ? 0 : file_failed(&files->job, "sync", a->path);
}

/* bootstrap.pg_hba is appended to initdb's file unless the operator gives the whole file. */
static void append_hba(struct pg *pg, struct files *files)
{
    char path[PG_PATH_LEN];
    buf_auto text = {.max = 1 << 20};

    if (pg_setting(pg, "pg_hba") != NULL)
        return;
    pgconf_plain_lines(json_object_get(pg->config->bootstrap, "pg_hba"), &text);
    snprintf(path, sizeof(path), "%.*s/pg_hba.conf", PG_PATH_LEN - 16, pg->config_dir);
    files_add(files, FILE_APPEND, path, NULL, buf_cstr(&text), 0600, false);
    files_add_call(files, sync_file, path, NULL, NULL);
}

static void initdb_failed(struct pg *pg, int err)
{
    if (err == 0)
        data_set(pg, PG_DATA_EMPTY, pg->facts.half_rewound);
    op_end(pg, pg->op.abort_err != 0 ? pg->op.abort_err : ERR_CHILD);
}

static void unmark(struct pg *pg, op_next next)
{
    struct files *files = files_new();

    files_add_markers(files, pg, FILE_UNMARK, NULL, NULL);
    op_files(pg, files, next);
}

static void settings_written(struct pg *pg, int err)
{
    static const op_step steps[] = {seq_control, unmark, NULL};

    if (!op_return_if_error(pg, err))
        op_steps(pg, steps, initdb_cleaned);
}

/* The last steps, whatever has made the data directory. */
static void bootstrapped(struct pg *pg, int err)
{
    char pwfile[PG_PATH_LEN];
    struct files *files = files_new();

    pwfile_path(pg, pwfile);
    files_add(files, FILE_REMOVE, pwfile, NULL, NULL, 0, true);
    if (err != 0) { /* keep what was made for whoever wants to know why; where that cannot be renamed, the marker stays */
        files_add_delete(files, pg, NEIGHBOUR_FAILED, PROOF_SUPERSEDED, true);
        files_add_move(files, pg, FILE_RENAME, NEIGHBOUR_FAILED, false);
        files_add_markers(files, pg, FILE_UNMARK, NULL, NULL);
        op_files(pg, files, initdb_failed);
        return;
    }
    json_decref(settings_files(pg, false, files));
    append_hba(pg, files);
    op_files(pg, files, settings_written);
}

static void log_post_initdb(struct pg *pg, bool is_error, const char *line)
{
    (void)is_error;
    log_info(pg->cfg.log, "post_initdb: %s", line);
}

/* The marker is still there, so a failure or a crash discards all that the command has done. */
static void run_post_initdb(struct pg *pg, int err)
{
    const char *command = json_string_value(json_object_get(pg->config->bootstrap, "post_initdb"));
    char program[PG_PATH_LEN];
    const char *args[] = {pg_bin(pg, "postgres", program), pg->data_dir, NULL};

    if (err != 0 || !op_command(pg, command, args, NULL, 0, log_post_initdb, bootstrapped))
        bootstrapped(pg, err);
}

/* The "username" or "password" of the superuser that initdb creates, or NULL. */
static const char *first_superuser(const struct pg *pg, const char *key)
{
    const json_t *other = json_object_get(pg->config->bootstrap, "superuser");
    const struct config_role *own = &pg->config->postgresql.superuser;

    if (json_is_object(other))
        return json_string_value(json_object_get(other, key));
    return strcmp(key, "username") == 0 ? own->username : own->password;
}

/* With bootstrap.superuser, the agent's own role must exist before it can log in. */
static void create_own_role(struct pg *pg, int err)
{
    const struct config_role *own = &pg->config->postgresql.superuser;
    const char *options[] = {"-D", pg->data_dir, "--exit_on_error=on", NULL};
    char program[PG_PATH_LEN];
    buf_auto sql = {.max = PIPE_BUF};
    struct single_user run;

    if (err != 0 || own->username == NULL || !json_is_object(json_object_get(pg->config->bootstrap, "superuser"))) {
        run_post_initdb(pg, err);
        return;
    }
    role_append(&sql, NULL, own, "SUPERUSER LOGIN");
    single_user_build(pg_bin(pg, "postgres", program), options, pg->major, buf_cstr(&sql), &run);
    if (sql.failed || run.input.failed)
        bootstrapped(pg, ERR_INVALID);
    else
        op_child(pg, &(struct child_options){.argv = run.argv, .input = buf_cstr(&run.input)}, run_post_initdb);
    buf_close(&run.input);
}

static void initdb_run(struct pg *pg, int err)
{
    const char *username = first_superuser(pg, "username");
    char program[PG_PATH_LEN], pwfile[PG_PATH_LEN], pwfile_option[PG_PATH_LEN + 16];
    char user_option[NAME_LEN + 16];
    const char *argv[PG_ARGV_MAX] = {pg_bin(pg, "initdb", program), "-D", pg->data_dir};
    struct child_options options = {.argv = argv};
    buf_auto words = {.max = 1 << 16}, refused = {.max = 1024};
    unsigned n = 3, more = 0;

    if (op_return_if_error(pg, err))
        return;
    pgconf_options(json_object_get(pg->config->bootstrap, "initdb"), initdb_forbidden, &words,
                   &more, &refused);
    if (refused.len > 0 || more > PG_ARGV_MAX - 16 || words.failed) {
        op_fail(pg, ERR_INVALID, "bootstrap.initdb: %s not allowed", buf_cstr(&refused));
        return;
    }
    if (username != NULL) {
        snprintf(user_option, sizeof(user_option), "--username=%s", username);
        argv[n++] = user_option;
    }
    if (first_superuser(pg, "password") != NULL) {
        pwfile_path(pg, pwfile);
        snprintf(pwfile_option, sizeof(pwfile_option), "--pwfile=%s", pwfile);
        argv[n++] = pwfile_option;
    }
    argv_append(argv, n, &words, more);
    op_child(pg, &options, create_own_role);
}

static void restore_run(struct pg *pg, int err)
{
    if (!op_return_if_error(pg, err))
        seq_restore(pg, bootstrapped);
}

void order_initdb(struct pg *pg)
{
    bool custom = config_bootstrap_method(pg->config) != NULL;
    const char *password = custom ? NULL : first_superuser(pg, "password");
    char pwfile[PG_PATH_LEN], text[1024];
    struct files *files;

    if (pg->process.pid != 0 || pg->facts.data == PG_DATA_USED) {
        op_fail(pg, ERR_EXISTS, "the data directory is in use");
        return;
    }
    op_enter(pg, NULL, op_end);
    files = files_new();
    if (pg->facts.data == PG_DATA_EMPTY)
        files_add(files, FILE_EXPECT_EMPTY, pg->data_dir, NULL, NULL, 0, false);
    if (!custom)
        files_add(files, FILE_NO_LOST_FOUND, pg->data_dir, NULL, NULL, 0, false);
    if (pg->facts.data == PG_DATA_HALF) {
        files_add(files, FILE_EXPECT_CLAIMED, pg->data_dir, sure_marker(pg), NULL, 0, false);
        files_add(files, FILE_NO_SERVER, pg->data_dir, NULL, NULL, 0, false);
        if (pg->facts.half_rewound) { /* it was a server's data: neither this bootstrap nor a later one deletes it */
            files_add_move(files, pg, FILE_RENAME, NEIGHBOUR_REWOUND, false);
        } else {
            files_add_delete(files, pg, NEIGHBOUR_FAILED, PROOF_SUPERSEDED, true);
            files_add_move(files, pg, FILE_RENAME, NEIGHBOUR_FAILED, true); /* a mount point cannot be renamed */
            files_add_delete(files, pg, NEIGHBOUR_DATA, PROOF_MARKED, false);
        }
    }
    if (!custom && files != NULL)
        pgconf_waldir(json_object_get(pg->config->bootstrap, "initdb"), files->waldir, sizeof(files->waldir));
    files_add(files, FILE_CLEAR_WAL, sure_marker(pg), pg->data_dir, NULL, 0, false);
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
    op_files(pg, files, custom ? restore_run : initdb_run);
}
