/* INITDB with bootstrap.method: the operator's command makes the data directory, from a backup or from
 * another cluster (configuration.md 4.1).
 *
 * What it leaves is brought to its end by the server program in single-user mode: crash or archive recovery,
 * up to the recovery target if one is set, the new timeline, and the configured superuser with its password,
 * whatever the copied roles had. Nobody can connect meanwhile and no file has to trust anybody; the program
 * ends by itself and says how. From there on the directory is like one that initdb has made. Until then the
 * marker stands beside it, and a failure moves it aside. */

#include "restore.h"
#include "agent/postgres/ops/method.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/ops/post_bootstrap.h"
#include "agent/postgres/pg.h"
#include "os/session.h"
#include "pgdata/conf/role_sql.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { SINGLE_SQL_MAX = 16384 }; /* less than a pipe holds */

static const char *const own_keys[] = {"command", "no_params", "recovery_conf", "keep_existing_recovery_conf",
                                       NULL};

/* The settings of recovery_conf as they go to postgresql.conf; new reference. */
static json_t *recovery_settings(struct pg *pg, const json_t *section)
{
    json_t *out = json_object();
    char text[PG_PATH_LEN];

    EACH_PAIR(json_object_get(section, "recovery_conf"), key, value) {
        if (strcasecmp(key, "standby_mode") == 0)
            continue; /* the recovery ends where the WAL does, or at its target */
        if (!pgconf_is_recovery(key) || !pgconf_scalar(value, text, sizeof(text)))
            log_warning(pg->cfg.log, "bootstrap: recovery_conf.%s is not a recovery setting: ignored", key);
        else
            (void)json_object_set_new(out, key, json_string(text));
    }
    return out;
}

/* ---- after the recovery ---- */

/* The line that says why: hints and contexts come behind it. */
static bool keep_complaint(struct pg *pg, const char *level)
{
    const char *at = strstr(buf_cstr(&pg->op.errors), level);

    if (at == NULL)
        return false;
    return errmsg_fail(true, pg->op.result.errmsg, "the restored data directory: %.*s", (int)strcspn(at, "\n"), at);
}

static void recover_in(struct pg *pg, const char *database);

/* The server looks for its database only after the recovery. */
static void recovered(struct pg *pg, int err)
{
    const char *other = session_next_database(buf_cstr(&pg->op.errors));

    if (err == ERR_CHILD && pg->op.abort_err == 0 && other != NULL) {
        recover_in(pg, other);
        return;
    }
    if (err != 0 && pg->op.abort_err == 0 && !keep_complaint(pg, "FATAL:"))
        (void)keep_complaint(pg, "PANIC:");
    /* A failed statement does not end the program. */
    if (err == 0 && keep_complaint(pg, "ERROR:"))
        err = ERR_SQL;
    if (err == 0)
        log_info(pg->cfg.log, "the restored data directory is recovered");
    op_return(pg, err);
}

static void recover_in(struct pg *pg, const char *database)
{
    char program[PG_PATH_LEN], conf[PG_PATH_LEN + 32];
    const char *options[] = {"-D", pg->data_dir, settings_config_option(pg, conf),
                             /* no limits of the origin's, and no pause at the target */
                             "--hot_standby=off", "--recovery_target_action=promote", "--synchronous_standby_names=",
                             "--lc_messages=C", NULL};
    buf_auto sql = {.max = SINGLE_SQL_MAX};
    struct single_user run;

    buf_printf(&sql, "SET log_min_messages = warning\n");
    role_append(&sql, NULL, &pg->config->postgresql.superuser, "SUPERUSER LOGIN");
    single_user_build(pg_bin(pg, "postgres", program), options, pg->major, buf_cstr(&sql), &run);
    *run.database = database;
    if (sql.failed || run.input.failed) {
        op_fail(pg, ERR_INVALID, "the name or password of the superuser cannot be used in a statement");
    } else {
        log_info(pg->cfg.log, "recovering the restored data directory in single-user mode");
        op_child(pg, &(struct child_options){.argv = run.argv, .input = buf_cstr(&run.input), .c_locale = true},
                 recovered);
    }
    buf_close(&run.input);
}

static void recover(struct pg *pg, int err)
{
    if (!op_return_if_error(pg, err))
        recover_in(pg, SESSION_ANY_DATABASE);
}

static void copied(struct pg *pg, int err)
{
    const json_t *section = config_bootstrap_method(pg->config);
    char standby[PG_PATH_LEN], recovery[PG_PATH_LEN];
    bool keep = method_flag(section, "keep_existing_recovery_conf");
    struct files *files;

    if (op_return_if_error(pg, err))
        return;
    files = files_new();
    pg_data_path(pg, "standby.signal", standby);
    pg_data_path(pg, "recovery.signal", recovery);
    pg->settings.restoring = recovery_settings(pg, section);
    pg->settings.keep_auto = keep;
    json_decref(settings_files(pg, false, files));
    json_replace(&pg->settings.restoring, NULL);
    pg->settings.keep_auto = false;
    if (json_is_object(json_object_get(section, "recovery_conf")))
        files_add(files, FILE_ENSURE, recovery, NULL, NULL, 0600, false);
    else if (keep) /* "standby mode is not supported by single-user servers" */
        files_add(files, FILE_RENAME, standby, recovery, NULL, 0, false);
    else
        files_add(files, FILE_REMOVE, recovery, NULL, NULL, 0, false);
    files_add(files, FILE_REMOVE, standby, NULL, NULL, 0, false);
    op_files(pg, files, recover);
}

/* ---- the backup's dynamic configuration (agent/restored_config.c) ---- */

struct config_job {
    struct job job;
    char data_dir[PG_PATH_LEN];
    char scope[NAME_LEN]; /* "": take the copy of any cluster */
    char *text;
    char errmsg[REASON_LEN];
};

static bool of_another_cluster(const struct config_job *config)
{
    char path[PG_PATH_LEN];
    text_auto *text = file_read(path_join(path, config->data_dir, "postgresql.conf"), NULL);
    const char *at = text != NULL ? strstr(text, "\ncluster_name = '") : NULL, *own = config->scope;

    for (at = at != NULL ? strchr(at, '\'') + 1 : NULL; at != NULL && *own != '\0' && *at == *own; own++)
        at += (*own == '\'' || *own == '\\') && at[1] == *own ? 2 : 1; /* these are doubled */
    return config->scope[0] != '\0' && at != NULL && (*own != '\0' || strncmp(at, "'\n", 2) != 0);
}

/* A clone that has its own bootstrap.dcs must not inherit its origin's slots or archive_command. The copy is renamed,
 * since the origin's postgresql.conf is about to be replaced. */
static void config_run(struct job *job)
{
    struct config_job *config = (struct config_job *)(void *)job;
    char path[PG_PATH_LEN + 32], aside[PG_PATH_LEN + 48];

    config->text = kept_config_read(config->data_dir, config->errmsg);
    if (config->text == NULL || !of_another_cluster(config))
        return;
    text_replace(&config->text, NULL);
    snprintf(path, sizeof(path), "%s/%s", config->data_dir, pg_file_names[PG_FILE_CONFIG]);
    snprintf(aside, sizeof(aside), "%s.origin", path);
    snprintf(config->errmsg, sizeof(config->errmsg), "it is of another scope, and is kept as %s.origin",
             pg_file_names[PG_FILE_CONFIG]);
    if (rename(path, aside) != 0)
        file_failed(job, "rename", path);
}

static void config_close(struct job *job)
{
    free(((struct config_job *)(void *)job)->text);
}

static void config_read(struct pg *pg, int err)
{
    struct config_job *config = (struct config_job *)(void *)pg->op.done_job;

    if (err == 0)
        data_take_dynamic_json(pg, &config->text, config->errmsg);
    copied(pg, err);
}

static void controlled(struct pg *pg, int err)
{
    struct config_job config = {.job = {.run = config_run, .close = config_close}};

    if (err != 0 && pg->op.abort_err == 0)
        log_error(pg->cfg.log, "the command of bootstrap.method left no usable data directory");
    if (op_return_if_error(pg, err))
        return;
    memcpy(config.data_dir, pg->data_dir, sizeof(config.data_dir));
    if (json_object_get(pg->config->bootstrap, "dcs") != NULL)
        snprintf(config.scope, sizeof(config.scope), "%s", pg->config->scope);
    op_job(pg, JOB_COPY(config), config_read);
}

static void made(struct pg *pg, int err)
{
    if (!op_return_if_error(pg, err))
        seq_control(pg, controlled);
}

void seq_restore(struct pg *pg, op_next after)
{
    const json_t *section = config_bootstrap_method(pg->config);
    struct method method = {.text.max = METHOD_TEXT_MAX};

    op_enter(pg, NULL, after);
    method_add_section(&method, section, own_keys);
    if (!method_flag(section, "no_params")) {
        method_add(&method, "scope", pg->config->scope);
        method_add(&method, "datadir", pg->data_dir);
    }
    log_info(pg->cfg.log, "running custom bootstrap script");
    method_run(pg, &method, json_string_value(json_object_get(section, "command")), made);
}
