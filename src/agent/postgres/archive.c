/* What PostgreSQL does not archive by itself is given to its archive_command here, one file after the other, beside
 * everything else:
 *
 *   left     What a primary had not archived when it died or was demoted (archive_status/NAME.ready). With archive_mode = on a
 *            standby archives nothing, and pg_rewind removes it: whoever recovers from the archive would miss it.
 *
 * Missing history files are archived by history_archive.c. */

#include "pg_internal.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { COMMAND_MS = 60000, RETRY_MS = 60000 };

struct archive_job {
    struct job job;
    char dir[PG_PATH_LEN + 16];      /* pg_wal */
    unsigned nr;
    char names[ARCHIVE_FILES][ARCHIVE_NAME]; /* found; the first: to be marked as done */
};

static bool is_history(const char *name)
{
    return strstr(name, ".history") != NULL;
}

static bool there(const struct archive_job *a, const char *fmt, const char *name)
{
    char path[PG_PATH_LEN + 128];

    snprintf(path, sizeof(path), fmt, a->dir, name);
    return access(path, F_OK) == 0;
}

static int by_name(const void *a, const void *b)
{
    return strcmp(a, b);
}

static void find_left(struct job *job)
{
    struct archive_job *a = (struct archive_job *)(void *)job;
    char path[PG_PATH_LEN + 64];
    const struct dirent *entry;
    DIR *dir;

    snprintf(path, sizeof(path), "%s/archive_status", a->dir);
    dir = opendir(path);
    while (dir != NULL && a->nr < ARCHIVE_FILES && (entry = readdir(dir)) != NULL) {
        size_t len = strlen(entry->d_name), end = strlen(".ready");

        if (len <= end || len - end >= ARCHIVE_NAME || strcmp(entry->d_name + len - end, ".ready") != 0 ||
            strspn(entry->d_name, "0123456789ABCDEFabcdefhiklprtosyu.") != len)
            continue;
        snprintf(a->names[a->nr], ARCHIVE_NAME, "%.*s", (int)(len - end), entry->d_name);
        if (there(a, "%s/%s", a->names[a->nr]))
            a->nr++;
    }
    if (dir != NULL)
        closedir(dir);
    qsort(a->names, a->nr, ARCHIVE_NAME, by_name);
}

static void mark_done(struct job *job)
{
    struct archive_job *a = (struct archive_job *)(void *)job;
    char from[PG_PATH_LEN + 128], to[PG_PATH_LEN + 128];

    snprintf(from, sizeof(from), "%s/archive_status/%s.ready", a->dir, a->names[0]);
    snprintf(to, sizeof(to), "%s/archive_status/%s.done", a->dir, a->names[0]);
    if (rename(from, to) != 0 && errno != ENOENT) {
        job->err = ERR_IO;
        errmsg_set(job->errmsg, "cannot rename %s: %s", from, strerror(errno));
    }
}

static struct archive_job *archive_job_new(const struct pg *pg, void (*run)(struct job *job))
{
    struct archive_job *a = job_new(sizeof(*a), run);

    if (a != NULL)
        snprintf(a->dir, sizeof(a->dir), "%s/pg_wal", pg->data_dir);
    return a;
}

bool archive_has_command(const struct archive *archive)
{
    return archive->command != NULL && archive->command[0] != '\0' && strcmp(archive->command, "(disabled)") != 0;
}

static void end(struct pg *pg)
{
    pg->archive.running = false;
    pg_changed(pg);
}

static void give_next(struct pg *pg);
static void look_for_left(struct pg *pg);

static void marked(struct pg *pg, struct job *job)
{
    if (job->err != 0) {
        log_warning(pg->cfg.log, "archiving what was left: %s", job->errmsg);
        end(pg);
        return;
    }
    give_next(pg);
}

/* A history file that is refused is there already, or comes there with the next promotion; and PostgreSQL would offer it for
 * ever once this is a primary again, and archive nothing else. */
static void given(void *ctx, const struct child_result *result)
{
    struct pg *pg = ctx;
    struct archive *archive = &pg->archive;
    const char *name = archive->names[archive->at++];
    struct archive_job *a;

    archive->child = NULL;
    if (pg->closing)
        return;
    if (result->err == 0)
        log_info(pg->cfg.log, "archived %s", name);
    if (result->err != 0 && !is_history(name)) {
        if (!archive->refused && log_changed(&archive->said, pg_now_ms(pg), 0, name))
            log_warning(pg->cfg.log, "archive_command does not take %s, which the server had left when it was a primary: %s",
                        name, result->errmsg);
        archive->refused = true;
        if (result->err == ERR_TIMEOUT)
            end(pg);
        else
            give_next(pg);
        return;
    }
    a = archive_job_new(pg, mark_done);
    if (a == NULL) {
        end(pg);
        return;
    }
    memcpy(a->names[0], name, ARCHIVE_NAME);
    job_submit(pg, &a->job, marked);
}

/* As PostgreSQL does it: %p path, relative to the data directory, %f name, %% percent sign. */
void archive_command_expand(const char *command, const char *name, struct buf *out)
{
    for (const char *at = command; *at != '\0'; at++) {
        if (at[0] == '%' && at[1] == 'p')
            buf_printf(out, "pg_wal/%s", name);
        else if (at[0] == '%' && at[1] == 'f')
            buf_printf(out, "%s", name);
        else
            buf_append(out, at, 1);
        if (at[0] == '%' && (at[1] == 'p' || at[1] == 'f' || at[1] == '%'))
            at++;
    }
}

static void give_next(struct pg *pg)
{
    struct archive *archive = &pg->archive;
    char errmsg[ERRMSG_LEN];
    const char *argv[] = {"/bin/sh", "-c", NULL, NULL};
    struct child_options options = {.argv = argv, .cwd = pg->data_dir, .timeout_ms = COMMAND_MS};
    struct buf command;

    if (!archive_has_command(archive) || (archive->at == archive->nr && archive->refused)) {
        end(pg);
        return;
    }
    if (archive->at == archive->nr) { /* there may be more */
        look_for_left(pg);
        return;
    }
    buf_init(&command, 1 << 16);
    archive_command_expand(archive->command, archive->names[archive->at], &command);
    argv[2] = buf_cstr(&command);
    if (child_start(pg->loop, &pg->open_handles, &options, given, pg, &archive->child, errmsg) != 0) {
        log_warning(pg->cfg.log, "archive_command: %s", errmsg);
        archive->child = NULL;
        end(pg);
    }
    buf_close(&command);
}

static void found(struct pg *pg, struct job *job)
{
    const struct archive_job *a = (const struct archive_job *)(const void *)job;
    struct archive *archive = &pg->archive;

    archive->nr = a->nr;
    archive->at = 0;
    memcpy(archive->names, a->names, sizeof(archive->names));
    if (a->nr > 0) {
        give_next(pg);
        return;
    }
    archive->left = false;
    end(pg);
}

static void look(struct pg *pg, struct archive_job *a)
{
    pg->archive.running = a != NULL && job_submit(pg, &a->job, found) == 0;
}

static void look_for_left(struct pg *pg)
{
    pg->archive.refused = false;
    look(pg, archive_job_new(pg, find_left));
}

void archive_set_command(struct pg *pg, const char *command)
{
    struct archive *archive = &pg->archive;

    if (archive->command != NULL && strcmp(archive->command, command) == 0)
        return;
    free(archive->command);
    archive->command = strdup(command);
}

void archive_check(struct pg *pg)
{
    struct archive *archive = &pg->archive;
    uint64_t now_ms = pg_now_ms(pg);

    if (archive->running || pg->closing || !archive_has_command(archive))
        return;
    if (pg->facts.recovery && archive->left && now_ms >= archive->retry_ms && strcmp(pg->monitor.archive_mode, "on") == 0) {
        archive->retry_ms = now_ms + RETRY_MS;
        look_for_left(pg);
    }
}

/* ---- before a rewind, as a step of the order ---- */

static int idle(struct pg *pg)
{
    return !pg->archive.running;
}

static void archive_left(struct pg *pg, int err)
{
    const char *text = buf_cstr(&pg->op.output);
    char *command;

    if (err == 0 && pg->archive.command == NULL) {
        command = strndup(text, strcspn(text, "\n"));
        archive_set_command(pg, command != NULL ? command : "");
        free(command);
    }
    pg->op.result.errmsg[0] = '\0'; /* the rewind goes on in any case */
    if (pg->op.abort_err == 0 && !pg->archive.running && archive_has_command(&pg->archive))
        look_for_left(pg);
    op_until(pg, idle, 0, pg->op.after_archive);
}

void seq_archive(struct pg *pg, op_next after)
{
    pg->op.after_archive = after;
    if (pg->archive.command != NULL)
        archive_left(pg, 0);
    else /* nobody has seen the server run */
        seq_parameter(pg, "archive_command", archive_left);
}

void archive_close(struct pg *pg)
{
    if (pg->archive.child != NULL)
        child_cancel(pg->archive.child);
    free(pg->archive.command);
    pg->archive.command = NULL;
}
