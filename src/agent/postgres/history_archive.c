/* PostgreSQL finds the latest timeline in an archive by counting up to the first ID without a history file. The file
 * of a lost primary or of an interrupted promotion may be missing there, so a new primary archives the files from its
 * parent's ID up to its own. It waits until PostgreSQL has archived its own file, which shows that the archive works. */

#include "pg_internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

enum { COMMAND_MS = 60000 };

struct wait_job {
    struct job job;
    char path[PG_PATH_LEN + 64];
    bool pending;
};

static void archive_next(struct pg *pg);

static void archived(void *ctx, const struct child_result *result)
{
    struct pg *pg = ctx;

    pg->history_archive.child = NULL;
    if (pg->closing)
        return;
    if (result->err == 0)
        log_info(pg->cfg.log, "archived %08" PRIX32 ".history", pg->history_archive.next);
    pg->history_archive.next++;
    archive_next(pg);
}

static void archive_next(struct pg *pg)
{
    struct history_archive *h = &pg->history_archive;
    char name[32], errmsg[ERRMSG_LEN];
    const char *argv[] = {"/bin/sh", "-c", NULL, NULL};
    struct child_options options = {.argv = argv, .cwd = pg->data_dir, .timeout_ms = COMMAND_MS};
    struct buf command;

    h->running = h->next < h->timeline && archive_has_command(&pg->archive);
    if (!h->running)
        return;
    snprintf(name, sizeof(name), "%08" PRIX32 ".history", h->next);
    buf_init(&command, 1 << 16);
    archive_command_expand(pg->archive.command, name, &command);
    argv[2] = buf_cstr(&command);
    if (child_start(pg->loop, &pg->open_handles, &options, archived, pg, &h->child, errmsg) != 0) {
        log_warning(pg->cfg.log, "archive_command: %s", errmsg);
        h->child = NULL;
        h->running = false;
    }
    buf_close(&command);
}

static void wait_run(struct job *job)
{
    struct wait_job *wait = (struct wait_job *)(void *)job;

    wait->pending = access(wait->path, F_OK) == 0;
}

static void wait_done(struct pg *pg, struct job *job)
{
    if (((struct wait_job *)(void *)job)->pending)
        pg->history_archive.running = false;
    else
        archive_next(pg);
}

void history_archive_check(struct pg *pg)
{
    struct history_archive *h = &pg->history_archive;
    struct wait_job *wait;

    if (h->running || pg->closing || pg->facts.recovery || !archive_has_command(&pg->archive) ||
        pg->background.history_timeline != pg->facts.timeline || pg->history_nr == 0)
        return;
    if (h->timeline != pg->facts.timeline) {
        uint32_t parent = pg->history[pg->history_nr - 1].timeline;

        h->timeline = pg->facts.timeline;
        h->next = parent > 1 ? parent : 2; /* timeline 1 has no file */
    }
    wait = h->next < h->timeline ? job_new(sizeof(*wait), wait_run) : NULL;
    if (wait == NULL)
        return;
    snprintf(wait->path, sizeof(wait->path), "%s/pg_wal/archive_status/%08" PRIX32 ".history.ready", pg->data_dir,
             h->timeline);
    h->running = job_submit(pg, &wait->job, wait_done) == 0;
}

void history_archive_close(struct pg *pg)
{
    if (pg->history_archive.child != NULL)
        child_cancel(pg->history_archive.child);
}
