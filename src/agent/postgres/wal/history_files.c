/* Keeps the history files in pg_wal complete and, wherever their content is known, genuine (docs/internals/archive.md).
 *
 * A WAL receiver asks its upstream for the file of every ID between their timelines, and fails for good if one is
 * missing. So every ID below the newest timeline has a file: an ancestor's is cut from the newest file, a skipped
 * timeline's is rebuilt from its origin, and a placeholder stands in for the rest. A genuine file is never replaced.
 *
 * Each file repeats its parent's, so together they grow with the square of the timelines. Those far below the oldest
 * segment's timeline are removed, since no standby could stream from there.
 *
 * Above the newest timeline there are only placeholders, because PostgreSQL would follow a genuine file. It refuses to
 * start as a standby with those, and does not fetch a file that it seems to have, so they are removed before each start
 * and whenever a standby cannot follow. So is a foreign timeline's file (timeline_archive.h). */

#include "history_files.h"

#include "agent/postgres/archive/history_archive.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgdata/wal/segment.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/data_facts.h"
#include "pgquorum/pgdata/timeline_archive.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    RETRY_MS = 10000,
    OLDER_KEPT = TIMELINES_LISTED, /* IDs below the oldest segment's timeline */
    TEXT_MAX = FILE_LEN_MAX
};

struct sweep {
    struct job job;
    char dir[PG_PATH_LEN + 16];
    struct timeline_wants wants;
    unsigned major, promotions;
    bool prepare; /* remove placeholders above the newest timeline */
    bool stopped; /* the first sweep without a server since the last promotion */
    bool always;  /* PostgreSQL archives the files that it receives */

    uint32_t control_timeline; /* of a stopped server; 0 if one runs */
    uint32_t standby_timeline; /* of a standby that is on the cluster's timeline; ... */
    uint32_t taken;            /* ... other servers have the IDs up to this one */
    uint32_t lowest;           /* no file is needed below this ID */
    /* results */
    struct timeline_origin newest;
    struct history_list list; /* .timeline is given; 0: no list */
    struct timeline_facts facts;
};

/* ---- single files ---- */

/* The ID in a history file's name, 0 for any other name. */
static uint32_t name_id(const char *name)
{
    size_t digits = strspn(name, "0123456789ABCDEF");

    return digits == 8 && strcmp(name + digits, ".history") == 0 ? (uint32_t)strtoul(name, NULL, 16) : 0;
}

/* A file that cannot be read counts as genuine, so that it is left alone. A missing one counts as a placeholder. */
static enum history_kind file_kind(const char *dir, uint32_t id)
{
    text_auto *text = history_file_read(dir, id);

    if (text != NULL)
        return history_text_kind(text);
    return errno == ENOENT ? HISTORY_PLACEHOLDER : HISTORY_GENUINE;
}

/* ---- the sweep, in the pool ---- */

/* Takes a file out of the queue of PostgreSQL's archiver, which would retry a refused file for ever and archive nothing
 * else meanwhile. history_archive.c archives such files instead. */
static void withdraw(const struct sweep *s, uint32_t id)
{
    char ready[HISTORY_PATH_LEN], done[HISTORY_PATH_LEN];

    snprintf(ready, sizeof(ready), "%s/archive_status/%08" PRIX32 ".history.ready", s->dir, id);
    snprintf(done, sizeof(done), "%s/archive_status/%08" PRIX32 ".history.done", s->dir, id);
    (void)rename(ready, done);
}

/* Whether a placeholder for this ID must exist in advance. With archive_mode = always, PostgreSQL archives a
 * placeholder that it streams, but not one that is already in pg_wal. */
static bool shielded(const struct sweep *s, uint32_t id)
{
    return s->always && id > s->wants.skip_after && id < s->wants.skip_before &&
           s->wants.skip_before - s->wants.skip_after <= HISTORY_PLACEHOLDERS_MAX;
}

static bool has_segments(const char *dir, uint32_t id)
{
    char prefix[HISTORY_NAME_LEN];
    dir_auto *list = opendir(dir);

    history_name(id, prefix);
    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (strncmp(name, prefix, 8) == 0 && name_id(name) == 0)
            return true;
    }
    return list == NULL;
}

/* PostgreSQL keeps a file that an unfiltered restore_command has found, also when it cannot follow that timeline. */
static bool remove_foreign(struct sweep *s, uint32_t id, const char *path)
{
    if (!s->prepare || s->control_timeline == 0 || !timeline_must_remove(&s->wants, id, s->control_timeline, false) ||
        !timeline_must_remove(&s->wants, id, s->control_timeline, has_segments(s->dir, id)))
        return false;
    withdraw(s, id);
    file_unlink(&s->job, path);
    return true;
}

/* Find the newest timeline, or remove the placeholders above it. */
static int walk(struct sweep *s, bool remove)
{
    char path[HISTORY_PATH_LEN];
    dir_auto *list = opendir(s->dir);

    if (list == NULL)
        return file_failed(&s->job, "read", s->dir);
    for (const char *name = directory_next(list); s->job.err == 0 && name != NULL; name = directory_next(list)) {
        uint32_t id = name_id(name);

        if (id <= s->newest.id)
            continue;
        history_file_path(s->dir, id, path);
        if (file_kind(s->dir, id) != HISTORY_PLACEHOLDER) {
            if (!remove && !remove_foreign(s, id, path))
                s->newest.id = id;
        } else if (remove && !shielded(s, id)) {
            withdraw(s, id);
            file_unlink(&s->job, path);
        }
    }
    return s->job.err;
}

static uint32_t id_below(uint32_t top, uint32_t distance)
{
    return top > distance + 2 ? top - distance : 2;
}

static uint32_t lowest_id(const struct sweep *s, uint32_t top)
{
    return MAX(id_below(top, HISTORY_PLACEHOLDERS_MAX), s->lowest);
}

/* The lowest timeline with WAL in the directory; 0 if there is none, or it cannot be read. */
static uint32_t oldest_timeline(const char *dir)
{
    dir_auto *list = opendir(dir);
    uint32_t oldest = 0, timeline;

    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (wal_is_segment(name) && sscanf(name, "%8" SCNx32, &timeline) == 1 && (oldest == 0 || timeline < oldest))
            oldest = timeline;
    }
    return oldest;
}

/* A file that waits for the archiver stays. */
static void remove_old(struct sweep *s)
{
    char path[HISTORY_PATH_LEN], status[HISTORY_PATH_LEN];
    dir_auto *list = opendir(s->dir);

    for (const char *name = directory_next(list); s->job.err == 0 && name != NULL; name = directory_next(list)) {
        uint32_t id = name_id(name);

        if (id < 2 || id >= s->lowest)
            continue;
        snprintf(status, sizeof(status), "%s/archive_status/%08" PRIX32 ".history.ready", s->dir, id);
        if (access(status, F_OK) == 0 || file_unlink(&s->job, history_file_path(s->dir, id, path)) != 0)
            continue;
        snprintf(status, sizeof(status), "%s/archive_status/%08" PRIX32 ".history.done", s->dir, id);
        file_unlink(&s->job, status);
    }
}

/* A promotion leaves its mark in the parent's file for PostgreSQL to copy (timelines.c). An archive must not get the
 * parent's file with it. */
static void unmark(struct sweep *s, uint32_t id)
{
    text_auto *text = history_file_read(s->dir, id);
    char path[HISTORY_PATH_LEN];
    size_t len;

    if (text == NULL)
        return;
    len = history_text_unmarked_len(text, strlen(text));
    if (text[len] == '\0')
        return;
    text[len] = '\0';
    if (len == 0)
        file_unlink(&s->job, history_file_path(s->dir, id, path));
    else
        history_file_write(&s->job, s->dir, id, text);
}

/* The files are written from the highest ID down, so that a running standby, which counts upwards, finds either no new
 * file or the newest one. */
static void fill(struct sweep *s, char *newest_text)
{
    for (uint32_t id = s->newest.id - 1; id >= lowest_id(s, s->newest.id) && s->job.err == 0; id--) {
        size_t len;

        if (file_kind(s->dir, id) == HISTORY_GENUINE)
            continue;
        withdraw(s, id);
        if (history_text_ancestor(newest_text, id, &len) && len > 0) {
            newest_text[len] = '\0'; /* the lower IDs need no more of it */
            history_file_write(&s->job, s->dir, id, newest_text);
        } else {
            history_file_placeholder(&s->job, s->dir, id);
        }
    }
}

static bool build(const struct sweep *s, const struct timeline_origin *origin, struct buf *out)
{
    text_auto *parent_text = origin->parent > 1 ? history_file_read(s->dir, origin->parent) : NULL;

    return history_text_build(origin, parent_text, s->major, out);
}

/* The files are rebuilt from the lowest ID up, since each is built from its parent's. */
static void rebuild(struct sweep *s)
{
    buf_auto text = {.max = TEXT_MAX};

    for (uint32_t id = lowest_id(s, s->newest.id); id < s->newest.id && s->job.err == 0; id++) {
        const struct timeline_origin *origin = timeline_origin_find(s->wants.origins, s->wants.origins_nr, id);

        buf_clear(&text);
        if (origin != NULL && file_kind(s->dir, id) != HISTORY_GENUINE && build(s, origin, &text))
            history_file_write(&s->job, s->dir, id, buf_cstr(&text));
    }
}

/* The origin of the newest timeline, if another node could rebuild the file from it. */
static void describe_newest(struct sweep *s, const char *text)
{
    struct timeline_origin origin = {.id = s->newest.id};
    buf_auto built = {.max = TEXT_MAX};

    if (history_text_origin(text, &origin) && build(s, &origin, &built) && strcmp(buf_cstr(&built), text) == 0)
        s->newest = origin;
}

static enum history_content content_of(const struct sweep *s, uint32_t id, bool ancestor)
{
    const struct timeline_origin *origin = timeline_origin_find(s->wants.origins, s->wants.origins_nr, id);
    enum history_kind kind = file_kind(s->dir, id);

    if (kind == HISTORY_GENUINE)
        return CONTENT_GENUINE;
    return kind == HISTORY_PLACEHOLDER && !ancestor && origin != NULL && origin->parent == 0 ? CONTENT_UNUSED
                                                                                             : CONTENT_UNKNOWN;
}

static void make_list(struct sweep *s)
{
    uint32_t timeline = s->list.timeline;
    text_auto *text = history_file_read(s->dir, timeline);
    unsigned ancestors = 0;
    size_t len;

    s->facts.timeline = timeline;
    for (uint32_t id = timeline - 1; text != NULL && id >= lowest_id(s, timeline); id--) {
        bool ancestor = history_text_ancestor(text, id, &len);

        if (ancestor) {
            ancestors++;
        } else {
            if (s->facts.skipped_nr < TIMELINES_LISTED)
                s->facts.skipped[s->facts.skipped_nr] = id;
            s->facts.skipped_nr++;
        }
        if (s->list.n == TIMELINES_LISTED || (ancestor && ancestors > HISTORY_RECENT_ANCESTORS))
            continue;
        if (s->always && !ancestor) /* the archive may hold a placeholder for it */
            withdraw(s, id);
        s->list.files[s->list.n++] = (struct history_file){id, content_of(s, id, ancestor), ancestor};
    }
}

static void sweep_run(struct job *job)
{
    struct sweep *s = (struct sweep *)(void *)job;
    text_auto *text = NULL;

    s->newest.id = 1;
    if (walk(s, false) != 0 || (s->prepare && walk(s, true) != 0))
        return;
    s->lowest = id_below(MIN(oldest_timeline(s->dir), s->newest.id), OLDER_KEPT);
    remove_old(s);
    for (uint32_t id = s->wants.skip_before - 1; id > s->newest.id && shielded(s, id) && job->err == 0; id--)
        history_file_placeholder(job, s->dir, id);
    /* These placeholders make a manual promotion skip the foreign IDs too. */
    if (s->newest.id == s->standby_timeline) {
        for (uint32_t id = s->taken; id > s->newest.id && job->err == 0; id--)
            history_file_placeholder(job, s->dir, id);
    }
    /* The newest file keeps its mark while a server runs, which may still obey a request to promote. */
    for (uint32_t id = lowest_id(s, s->newest.id) - 1; id < s->newest.id && job->err == 0; id++)
        unmark(s, id);
    if (s->control_timeline != 0)
        unmark(s, s->newest.id);
    text = s->newest.id > 1 ? history_file_read(s->dir, s->newest.id) : NULL;
    if (text != NULL) {
        describe_newest(s, text);
        fill(s, text);
        rebuild(s);
    }
    if (s->list.timeline != 0)
        make_list(s);
}

/* ---- on the loop ---- */

static void sweep_done(struct pg *pg, struct job *job)
{
    struct sweep *s = (struct sweep *)(void *)job;
    struct history_files *h = &pg->history_files;
    struct timeline_facts *facts = &pg->facts.timelines;

    h->jobs--;
    if (job->err != 0) {
        log_warning(pg->cfg.log, "timeline history files: %s", job->errmsg);
        h->due = true;
        h->retry_ms = pg_now_ms(pg) + RETRY_MS;
        return;
    }
    if (s->stopped && s->promotions == h->promotions)
        facts->stopped = s->newest;
    if (s->list.timeline != 0) {
        facts->timeline = s->facts.timeline;
        facts->skipped_nr = s->facts.skipped_nr;
        memcpy(facts->skipped, s->facts.skipped, sizeof(facts->skipped));
        h->list = s->list;
    }
    pg_changed(pg);
    history_files_check(pg);
}

static void sweep_submit(struct pg *pg, bool prepare)
{
    struct history_files *h = &pg->history_files;
    struct sweep *s = job_new(sizeof(*s), sweep_run);

    if (s == NULL)
        return;
    snprintf(s->dir, sizeof(s->dir), "%s/pg_wal", pg->data_dir);
    s->job.in_turn = true;
    s->wants = h->wants;
    s->major = pg->major;
    s->promotions = h->promotions;
    s->prepare = prepare;
    s->always = pg->process.pid != 0 && pg->archive.mode == ARCHIVE_ALWAYS;
    if (pg->process.pid == 0 && pg->facts.control.valid)
        s->control_timeline = control_timeline(&pg->facts.control);
    if (!prepare && pg->facts.recovery && pg->facts.timeline == h->wants.timeline) {
        s->standby_timeline = pg->facts.timeline;
        s->taken = pg->history_fetch.taken;
    }
    s->stopped = pg->process.pid == 0 && !h->stop_seen;
    h->stop_seen = h->stop_seen || s->stopped;
    h->due = prepare;
    if (!prepare)
        s->list.timeline = h->timeline = pg->facts.timeline;
    h->jobs++;
    job_submit(pg, &s->job, sweep_done);
}

void history_files_prepare(struct pg *pg)
{
    sweep_submit(pg, true);
}

/* While a promotion is under way, timelines.c owns the files. */
static bool may_sweep(const struct pg *pg)
{
    return !pg->closing && pg->facts.run == PG_RUN_UP && pg->facts.timeline != 0 &&
           !(pg->facts.order == PG_ORDER_PROMOTE && pg->facts.recovery) && pg_now_ms(pg) >= pg->history_files.retry_ms;
}

void history_files_check(struct pg *pg)
{
    const struct history_files *h = &pg->history_files;

    if (h->jobs > 0 || !may_sweep(pg))
        return;
    if (h->due || h->timeline != pg->facts.timeline)
        sweep_submit(pg, false);
    else
        history_archive_run(pg);
}

void history_files_want(void *ctx, const struct timeline_wants *wants)
{
    struct pg *pg = ctx;
    struct history_files *h = &pg->history_files;

    h->wants.timeline = wants->timeline;
    h->wants.fork_lsn = wants->fork_lsn;
    h->wants.settled = wants->settled;
    h->wants.stray = wants->stray;
    if (h->wants.skip_after == wants->skip_after && h->wants.skip_before == wants->skip_before &&
        h->wants.origins_nr == wants->origins_nr &&
        memcmp(h->wants.origins, wants->origins, wants->origins_nr * sizeof(wants->origins[0])) == 0)
        return;
    h->wants = *wants;
    h->due = true;
    if (may_sweep(pg)) /* at once: before the task that writes the new primary_conninfo */
        sweep_submit(pg, false);
}

void history_files_order(struct pg *pg, enum pg_order_kind kind)
{
    struct history_files *h = &pg->history_files;

    if (kind == PG_ORDER_PROMOTE) {
        h->promotions++;
        h->stop_seen = false;
        pg->facts.timelines.stopped = (struct timeline_origin){0};
    } else if (kind == PG_ORDER_CLONE || kind == PG_ORDER_REWIND || kind == PG_ORDER_INITDB ||
               kind == PG_ORDER_RECLAIM) {
        h->stop_seen = true; /* the new files say nothing about this node's promotions */
    }
}
