/* Wraps a standby's restore_command in the filter of timeline_archive.h, so that the standby does not follow a timeline
 * that a server outside the cluster has archived.
 *
 * A command from the included files is repeated, with the filter, in the generated file. That hides later edits from
 * the server, so the included files are read again after each reload. */

#include "restore_command.h"

#include "agent/postgres/archive/archive.h"
#include "agent/postgres/conf/settings.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/status/monitor.h"
#include "os/fs.h"
#include "pgdata/conf/server_program.h"
#include "pgdata/wal/prefetch.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/timeline_archive.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

enum {
    COMMAND_LEN = 1 << 16,
    REWIND_SETTING_LEN = 1022, /* pg_rewind silently cuts the setting there */
    EXPANDED_LEN_12 = 1023
}; /* PostgreSQL 12 cuts the expanded command there */

#define COMMAND_FILE "pgquorum.restore_command" /* in the data directory, so that backups have it */

static const char from_file[] =
    "eval \"$(sed 's,@path@,%p,g; s,@name@,%f,g; s,@restart@,%r,g' " COMMAND_FILE " || echo exit 1)\"";

/* ---- the setting ---- */

bool restore_command_needs_filter(const struct pg *pg, const char *command)
{
    return pg->standby_cluster == NULL && command != NULL && strstr(command, "%f") != NULL;
}

/* Returns `filtered`, or a short setting that runs it from a file. NULL: out of memory. */
static const char *fit_for_12(struct pg *pg, const char *filtered, struct files *files)
{
    static const char segment[] = "000000000000000000000000";
    char path[PG_PATH_LEN];
    buf_auto text = {.max = COMMAND_LEN};

    archive_command_expand(filtered, "pg_wal/RECOVERYHISTORY", segment, segment, &text);
    if (text.len > EXPANDED_LEN_12) {
        buf_clear(&text);
        archive_command_expand(filtered, "@path@", "@name@", "@restart@", &text);
        files_add(files, FILE_WRITE, path_join(path, pg->data_dir, COMMAND_FILE), NULL, buf_cstr(&text), 0600, false);
        text_replace(&pg->restore_command.in_file, strdup(restore_filter_strip(filtered)));
        filtered = from_file;
    }
    return text.failed ? NULL : filtered;
}

static bool is_for_pg_rewind(const struct pg *pg)
{
    return pg->facts.order == PG_ORDER_REWIND && pg->facts.data == PG_DATA_HALF;
}

/* pg_rewind fetches only segments that pg_wal lacks, so it needs no filter, but it must not meet prefetched files. The
 * next start writes the setting again. */
static bool set_for_pg_rewind(json_t *recovery, const char *command)
{
    buf_auto setting = {.max = COMMAND_LEN};

    buf_printf(&setting, "trap '\"$" OWN_PROGRAM_VARIABLE "\" " END_PREFETCH_VERB " \"$" WAL_DIR_VARIABLE "\"' EXIT; ");
    restore_command_append(&setting, restore_filter_strip(command));
    if (setting.len > REWIND_SETTING_LEN)
        return true;
    return !setting.failed &&
           json_object_set_new(recovery, "restore_command", json_string_nocheck(buf_cstr(&setting))) == 0;
}

bool restore_command_filter(struct pg *pg, bool standby, json_t *recovery, struct files *files)
{
    const char *command = json_string_value(json_object_get(recovery, "restore_command")), *setting;
    char data_dir[2 * PG_PATH_LEN], raft_dir[2 * PG_PATH_LEN];
    buf_auto filtered = {.max = COMMAND_LEN};

    if (command == NULL && standby)
        command = pg->restore_command.included;
    if (!restore_command_needs_filter(pg, command) || pg->config->raft.data_dir == NULL)
        return true;
    if (is_for_pg_rewind(pg))
        return set_for_pg_rewind(recovery, command);
    absolute_path(pg->data_dir, data_dir);
    absolute_path(pg->config->raft.data_dir, raft_dir);
    restore_filter_add(command, data_dir, raft_dir, &filtered);
    setting = pg->major == 12 ? fit_for_12(pg, buf_cstr(&filtered), files) : buf_cstr(&filtered);
    return !filtered.failed && setting != NULL &&
           json_object_set_new(recovery, "restore_command", json_string_nocheck(setting)) == 0;
}

/* The configuration comes first, since a server may not run or not answer. */
char *restore_command_as_standby(const struct pg *pg)
{
    struct pgconf_in in = {.local = pg->config->postgresql.settings,
                           .dynamic = pg->dynamic,
                           .major = pg->major,
                           .archiving = pg->archiving};
    json_auto_t *recovery = pgconf_recovery(&in);
    const char *command = json_string_value(json_object_get(recovery, "restore_command"));

    if (command == NULL)
        command = pg->facts.run == PG_RUN_UP ? pg->history_archive.restore_command : pg->restore_command.included;
    return command != NULL ? strdup(command) : NULL;
}

const char *restore_command_of_setting(const struct pg *pg, const char *setting)
{
    if (strcmp(setting, from_file) != 0)
        return restore_filter_strip(setting);
    return pg->restore_command.in_file != NULL ? pg->restore_command.in_file : from_file;
}

/* ---- the included files ---- */

struct read_task {
    struct job job;
    struct server_program program;
    char include[2 * PG_PATH_LEN], conf[PG_PATH_LEN];
    /* results */
    bool answered;
    char *command;
};

/* Whether this file could set restore_command. The search saves most clusters a run of the server program. */
static bool may_set_command(const char *text)
{
    while (*text != '\0') {
        text += strspn(text, " \t\r\n");
        if (strncasecmp(text, "restore_command", 15) == 0 || strncasecmp(text, "include", 7) == 0)
            return true;
        text += strcspn(text, "\n");
    }
    return false;
}

static void read_run(struct job *job)
{
    struct read_task *r = (struct read_task *)(void *)job;
    /* Before the first start, the operator's file has not been renamed yet. */
    const char *path = access(r->include, F_OK) == 0 ? r->include : r->conf;
    text_auto *text = file_read(path, NULL);
    buf_auto value = {.max = COMMAND_LEN};

    r->answered = text == NULL || !may_set_command(text) ||
                  server_program_show_file(&r->program, path, "restore_command", &value) == PROGRAM_OK;
    if (r->answered && value.len > 0)
        r->command = strdup(buf_cstr(&value));
}

static void read_close(struct job *job)
{
    free(((struct read_task *)(void *)job)->command);
}

static struct job *read_task_new(const struct pg *pg)
{
    struct read_task r = {.job = {.run = read_run, .close = read_close}};
    char include[PG_PATH_LEN];

    server_program_init(&r.program, pg);
    settings_include(pg, include);
    snprintf(r.include, sizeof(r.include), "%s/%s", include[0] == '/' ? "" : pg->config_dir, include);
    settings_conf_path(pg, r.conf);
    return JOB_COPY(r);
}

/* Returns whether the command has changed. If the files are not valid by themselves, the server's value stands in. */
static bool take(struct pg *pg, const struct job *job)
{
    const struct read_task *r = (const struct read_task *)(const void *)job;
    struct restore_command *c = &pg->restore_command;
    const char *command = r->answered ? r->command : pg->history_archive.restore_command;

    if ((!r->answered && !pg->facts.timelines.unfiltered) ||
        strcmp(command != NULL ? command : "", c->included != NULL ? c->included : "") == 0)
        return false;
    text_replace(&c->included, command != NULL ? strdup(command) : NULL);
    return true;
}

static void op_read(struct pg *pg, int err)
{
    if (err == 0)
        (void)take(pg, pg->op.done_job);
    op_return(pg, err);
}

void seq_included_restore_command(struct pg *pg, op_next after)
{
    op_enter(pg, NULL, after);
    op_job(pg, read_task_new(pg), op_read);
}

static void read_done(struct pg *pg, struct job *job)
{
    struct restore_command *c = &pg->restore_command;

    c->reading = false;
    if (pg->closing)
        return;
    /* Writing the settings also removes a command that ALTER SYSTEM has set. */
    if (take(pg, job) || c->apply || !c->known || pg->facts.timelines.unfiltered) {
        c->apply = false;
        settings_apply(pg);
    }
}

static void read_if_unknown(struct pg *pg)
{
    struct restore_command *c = &pg->restore_command;

    if (c->known || c->reading || pg->closing)
        return;
    c->reading = job_submit(pg, read_task_new(pg), read_done) == 0;
    c->known = c->reading;
}

bool restore_command_known(struct pg *pg)
{
    struct restore_command *c = &pg->restore_command;

    read_if_unknown(pg);
    c->apply = c->reading;
    return !c->reading;
}

void restore_command_loaded(struct pg *pg)
{
    uint64_t loaded_us = monitor_number(pg, COL_LOADED_US);
    struct restore_command *c = &pg->restore_command;

    if (!pg->facts.recovery) { /* a primary reads the included files itself, and so does its rewind */
        text_replace(&c->included, NULL);
        c->known = false;
        return;
    }
    c->known = c->known && loaded_us == c->loaded_us;
    c->loaded_us = loaded_us;
    read_if_unknown(pg);
}

void restore_command_close(struct pg *pg)
{
    free(pg->restore_command.included);
    free(pg->restore_command.in_file);
    pg->restore_command.included = pg->restore_command.in_file = NULL;
}
