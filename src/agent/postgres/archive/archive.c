/* How the local server archives: its settings, its archive_command for the files that the agent archives (backlog.c,
 * history_archive.c), and whether its own archiver fails. */

#include "archive.h"
#include "agent/postgres/conf/restore_command.h"
#include "agent/postgres/pg.h"
#include "pgdata/wal/archive_command.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/pgdata/timeline_archive.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { FAILURE_EVERY_MS = 5000,
       FAILURE_QUERY_MS = 3000,
       FETCH_MS = 60000,
       EXPANDED_MAX = 1023 }; /* up to 15, PostgreSQL silently cuts the expanded command there */

bool archive_has_command(const struct archive *archive)
{
    return archive->command != NULL && archive->command[0] != '\0' && strcmp(archive->command, "(disabled)") != 0 &&
           !archive->library;
}

bool archive_may_overwrite(const struct archive *archive)
{
    assert(archive_has_command(archive));
    return strstr(archive->command, "pgbackrest") == NULL;
}

/* With archive_mode off, the server does not show its command, so the agent's settings are asked. */
static bool is_configured(const json_t *postgresql)
{
    const json_t *parameters = json_object_get(postgresql, "parameters");

    return json_given_any_case(parameters, "archive_command") != NULL ||
           json_given_any_case(parameters, "archive_library") != NULL;
}

bool archive_has_ended(const struct pg *pg)
{
    if (pg->facts.run != PG_RUN_UP || pg->archive.mode != ARCHIVE_OFF)
        return false;
    if (!pg->dynconf_known || !settings_loaded(pg) || pg->facts.pending_restart)
        return false;
    return pg->archiving == NULL && !is_configured(pg->dynamic) && !is_configured(pg->config->postgresql.settings);
}

static bool fits_behind(const char *guards, const char *command)
{
    static const char path[] = "pg_wal/000000000000000000000000.00000000.backup"; /* the longest */
    buf_auto expanded = {.max = 1 << 16};

    archive_command_expand(guards, path, path + strlen("pg_wal/"), NULL, &expanded);
    archive_command_expand(command, path, path + strlen("pg_wal/"), NULL, &expanded);
    return expanded.len <= EXPANDED_MAX;
}

bool archive_add_standby_guard(json_t *parameters)
{
    const char *command = archive_command_unguarded(member_text(parameters, "archive_command"));
    bool skips_placeholders = strcasecmp(member_text(parameters, "archive_mode"), "always") == 0 &&
                              fits_behind(STANDBY_GUARD PLACEHOLDER_GUARD, command);
    buf_auto guarded = {.max = 1 << 16};

    /* An empty command keeps the WAL, and the guard alone would discard it. */
    if (command[0] == '\0' || !fits_behind(STANDBY_GUARD, command))
        return true;
    buf_printf(&guarded, STANDBY_GUARD "%s%s", skips_placeholders ? PLACEHOLDER_GUARD : "", command);
    return !guarded.failed &&
           json_object_set_new(parameters, "archive_command", json_string_nocheck(buf_cstr(&guarded))) == 0;
}

void archive_set_command(struct pg *pg, const char *setting)
{
    struct archive *archive = &pg->archive;
    const char *command = archive_command_unguarded(setting);

    if (archive->command != NULL && strcmp(archive->command, command) == 0)
        return;
    if (archive->command != NULL) {
        archive->command_changes++;
        history_archive_moved(pg);
    }
    text_replace(&archive->command, strdup(command));
}

void archive_set_mode(struct pg *pg, const char *mode)
{
    static const char *const modes[] = {[ARCHIVE_OFF] = "off", [ARCHIVE_ON] = "on", [ARCHIVE_ALWAYS] = "always"};

    for (enum archive_mode i = ARCHIVE_OFF; i <= ARCHIVE_ALWAYS; i++) {
        if (strcmp(mode, modes[i]) == 0)
            pg->archive.mode = i;
    }
}

void archive_status_read(struct pg *pg)
{
    struct archive *archive = &pg->archive;
    const char *command = archive_command_unguarded(monitor_text(pg, COL_ARCHIVE_COMMAND));
    bool was_own = archive->own;

    if (was_own && !same_text(archive->command, command))
        startup_end_command(pg, "archiver"); /* it may hang on the former repository */
    archive_set_mode(pg, monitor_text(pg, COL_ARCHIVE_MODE));
    archive_set_command(pg, command);
    archive->library = monitor_bool(pg, COL_ARCHIVE_LIBRARY);
    archive->own = backup_is_own_command(command) && !archive->library;
    if (same_text(command, BACKUP_ENDED))
        pg->facts.last_archived = (struct last_archived){0};
    if (archive->own != was_own && pg->archiving == NULL)
        settings_apply(pg);
}

const char *archive_parameter(struct pg *pg)
{
    struct buf *output = &pg->op.output;

    if (output->len > 0 && output->bytes[output->len - 1] == '\n')
        output->len--;
    return buf_cstr(output);
}

struct file_command {
    const char *text;
    const char *dir, *file; /* for %p; the directory is relative to the data directory */
    const char *name, *restart;
    uint64_t timeout_ms;
};

static int start(struct pg *pg, struct file_command what, child_cb cb, struct child **ret, char *errmsg)
{
    static const char plain[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._+-/";
    const char *argv[] = {"/bin/sh", "-c", NULL, NULL};
    struct child_options options = {.argv = argv, .cwd = pg->data_dir, .timeout_ms = what.timeout_ms};
    char cwd[PG_PATH_LEN + BACKLOG_PATH_LEN], path[PG_PATH_LEN + BACKLOG_PATH_LEN];
    buf_auto command = {.max = 1 << 16};

    if (what.dir[strspn(what.dir, plain)] != '\0') { /* commands do not quote %p */
        snprintf(cwd, sizeof(cwd), "%s/%s", pg->data_dir, what.dir);
        options.cwd = cwd;
        what.dir = ".";
    }
    snprintf(path, sizeof(path), "%s/%s", what.dir, what.file);
    archive_command_expand(what.text, path, what.name, what.restart, &command);
    argv[2] = buf_cstr(&command);
    if (command.failed)
        return errmsg_fail(ERR_NOMEM, errmsg, "the command is too long");
    return child_start(pg->loop, &pg->open_handles, &options, cb, pg, ret, errmsg);
}

int archive_command_start(struct pg *pg, const char *dir, const char *name, child_cb cb, struct child **ret, char *errmsg)
{
    struct file_command what = {pg->archive.command, dir, name, name, NULL, ARCHIVE_COMMAND_MS};

    return start(pg, what, cb, ret, errmsg);
}

/* In a standby cluster, restore_command reads the other cluster's archive. */
bool archive_can_fetch(const struct pg *pg)
{
    return pg->history_archive.restore_command != NULL && pg->standby_cluster == NULL;
}

int archive_fetch_start(struct pg *pg, const char *name, const char *file, child_cb cb, struct child **ret,
                        char *errmsg)
{
    struct file_command what = {pg->history_archive.restore_command, "pg_wal", file, name, NO_CLEANUP, FETCH_MS};

    assert(archive_can_fetch(pg));
    return start(pg, what, cb, ret, errmsg);
}

bool archive_copy_start(struct pg *pg, const char *dir, const char *name, child_cb cb, struct child **ret)
{
    text_auto *command = restore_command_as_standby(pg);
    struct file_command what = {NULL, dir, BACKLOG_COPY, name, NO_CLEANUP, FETCH_MS};
    char errmsg[ERRMSG_LEN];

    if (!restore_command_needs_filter(pg, command))
        return false;
    what.text = restore_filter_strip(command);
    return start(pg, what, cb, ret, errmsg) == 0;
}

/* ---- pg_stat_archiver ---- */

static void failure_read(void *ctx, int err, const PGresult *res)
{
    struct archive *archive = &((struct pg *)ctx)->archive;
    struct last_archived *last = &((struct pg *)ctx)->facts.last_archived;

    if (err == 0 && PQntuples(res) == 1) {
        snprintf(archive->failed, sizeof(archive->failed), "%s", PQgetvalue(res, 0, 0));
        if (!same_text(archive->command, BACKUP_ENDED)) { /* which discards the WAL */
            snprintf(last->name, sizeof(last->name), "%s", PQgetvalue(res, 0, 1));
            last->wall_us = strtoull(PQgetvalue(res, 0, 2), NULL, 10);
        }
        archive->asks_left -= archive->asks_left > 0;
    }
    local_query_close(&archive->query);
}

/* Not a part of the status query: before PostgreSQL 15 it waits for the statistics collector. */
void archive_check_failure(struct pg *pg, bool files_wait)
{
    static const char query[] =
        "SELECT CASE WHEN last_failed_time > coalesce(last_archived_time, '-infinity') THEN last_failed_wal END,"
        " last_archived_wal, (extract(epoch FROM last_archived_time) * 1000000)::bigint FROM pg_stat_archiver";
    struct archive *archive = &pg->archive;
    bool archives = archive->mode == ARCHIVE_ALWAYS || (archive->mode == ARCHIVE_ON && !pg->facts.recovery);
    uint64_t lsn = pg->facts.recovery ? pg->facts.received_lsn : pg->facts.flush_lsn;
    uint64_t segment = 1 + lsn / (pg->facts.control.wal_segment_size != 0 ? pg->facts.control.wal_segment_size : 1 << 20);

    if (!files_wait)
        archive->failed[0] = '\0';
    if (files_wait || (archives && segment != archive->segment))
        archive->asks_left = 2; /* the first answer may be from just before the file was archived */
    archive->segment = archives ? segment : 0;
    if (archive->asks_left == 0 || archive->query.sql != NULL || pg->closing || pg->facts.run != PG_RUN_UP ||
        pg_now_ms(pg) < archive->asked_ms + FAILURE_EVERY_MS)
        return;
    archive->asked_ms = pg_now_ms(pg);
    archive->query = (struct local_query){.text = query, .timeout_ms = FAILURE_QUERY_MS, .cb = failure_read, .ctx = pg};
    (void)local_query_run(pg, &archive->query, "pgquorum archive", NULL);
}

void archive_close(struct pg *pg)
{
    local_query_close(&pg->archive.query);
}
