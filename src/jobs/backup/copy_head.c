/* Finds the cluster's timeline in a repository, when no running cluster can name it. survivor.c decides; this file
 * reads what that needs, and describes the histories for the operator if several remain. */

#include "copy_private.h"

#include "jobs/backup/ancestry.h"
#include "jobs/backup/survivor.h"
#include "jobs/common/pgbackrest.h"
#include "pgdata/wal/history_io.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/wal_end.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* ---- the segments in which timelines branch off ---- */

struct fork_segment {
    struct archive *archive;
    uint64_t number;
    char name[WAL_NAME_LEN]; /* on the parent timeline */
};

static int open_fork_segment(void *ctx, uint64_t number)
{
    struct fork_segment *f = ctx;

    return number == f->number ? archived_fetch(f->archive, f->name) : -1;
}

static bool note_commit(void *ctx, const struct wal_record *r)
{
    struct fork_segment *f = ctx;

    if (wal_is_commit(r))
        json_add(f->archive->files, f->name, json_integer((json_int_t)r->lsn));
    return true;
}

/* A quiet cluster may have archived only one more segment after it was cloned. A lost primary can leave a segment of
 * the same name without any commit beyond the fork, so the content decides. A failover note saves the reading. */
static void read_fork_segment(struct archive *a, uint32_t child)
{
    struct fork_segment f = {.archive = a};
    struct wal_source source = {a->segment_size, a->block_size, open_fork_segment, note_commit, &f};
    char note[FAILOVER_NOTE_LEN];
    struct ancestry path;

    if (ancestry_read(a->files, child, &path) && path.n > 0 && ancestry_lacks_note(&path, path.n - 1, a->files, note)) {
        const struct pg_history_line *fork = &path.lines[path.n - 1];

        f.number = fork->lsn / a->segment_size;
        wal_name(fork->timeline, f.number, a->segment_size, f.name);
        if (json_is_true(json_object_get(a->files, f.name)))
            (void)wal_walk(&source, f.number);
    }
    free(path.lines);
}

/* ---- describing a history ---- */

/* The Unix time at which the repository has stored a history file or a segment; 0 unknown. */
static time_t stored_at(struct archive *a, const char *name)
{
    struct pgbackrest *b = a->copy->repository;
    char directory[PG_PATH_LEN], filter[NAME_LEN];
    buf_auto text = {.max = FILE_LEN_MAX};
    json_auto_t *listing = NULL;

    if (json_object_get(a->files, name) == NULL)
        return 0;
    snprintf(directory, sizeof(directory), "archive/%s/%u-%u%s%.16s", b->stanza,
             (unsigned)member_count(a->info, "major"), (unsigned)member_count(a->info, "id"),
             wal_is_segment(name) ? "/" : "", wal_is_segment(name) ? name : "");
    snprintf(filter, sizeof(filter), "--filter=^%s(-|$)", name);
    if (pgbackrest_run(b, (const char *[]){"repo-ls", "--output=json", filter, directory, NULL}, &text))
        listing = json_from_text(buf_cstr(&text));
    EACH_PAIR(listing, file, facts) {
        if (member_is(facts, "type", "file"))
            return (time_t)member_count(facts, "time");
    }
    return 0;
}

static void append_time(struct buf *out, time_t at)
{
    char text[COPY_TIME_LEN] = "an unknown time";
    struct tm local;

    if (at != 0 && localtime_r(&at, &local) != NULL)
        strftime(text, sizeof(text), "%Y-%m-%d %H:%M:%S%z", &local);
    buf_printf(out, "%s", text);
}

/* Both are "" if the timeline has no segment in the archive. */
static void find_segments(const struct archive *a, uint32_t timeline, const char **ret_first, const char **ret_last)
{
    uint64_t number;
    uint32_t id;

    *ret_first = "";
    *ret_last = "";
    EACH_KEY(a->files, name) {
        if (!segment_parse(name, a->segment_size, &id, &number) || id != timeline)
            continue;
        if (**ret_first == '\0' || strcmp(name, *ret_first) < 0)
            *ret_first = name;
        if (strcmp(name, *ret_last) > 0)
            *ret_last = name;
    }
}

/* A later primary archives the history file again, and expiry removes the first segments. So the older of the two
 * stands for the timeline's beginning. */
static json_t *describe(struct archive *a, uint32_t timeline)
{
    buf_auto line = {.max = ERRMSG_LEN};
    char history[HISTORY_NAME_LEN];
    const char *first, *last;
    time_t began, first_stored;
    struct ancestry path;

    history_name(timeline, history);
    find_segments(a, timeline, &first, &last);
    began = stored_at(a, history);
    first_stored = stored_at(a, first);
    if (began == 0 || (first_stored != 0 && first_stored < began))
        began = first_stored;
    buf_printf(&line, "--timeline %" PRIu32 ": began by ", timeline);
    append_time(&line, began);
    if (ancestry_read(a->files, timeline, &path) && path.n > 0)
        buf_printf(&line, " as a branch of timeline %" PRIu32, path.lines[path.n - 1].timeline);
    free(path.lines);
    if (last[0] != '\0') {
        buf_printf(&line, ", and last archived WAL at ");
        append_time(&line, stored_at(a, last));
    } else {
        buf_printf(&line, ", and has archived no WAL");
    }
    return json_string(buf_cstr(&line));
}

uint32_t archived_head(struct archive *a)
{
    struct histories histories = archived_histories(a);
    json_auto_t *heads = NULL;
    struct copy *c = a->copy;

    EACH_KEY(a->files, name) {
        uint32_t id = ancestry_file_id(a->files, name);

        if (id != 0)
            read_fork_segment(a, id);
    }
    if (a->failed)
        return 0;
    heads = timeline_heads(&histories, a->segment_size);
    if (heads == NULL) {
        copy_fail(c, "out of memory");
        return 0;
    }
    if (json_array_size(heads) == 1)
        return (uint32_t)json_integer_value(json_array_get(heads, 0));
    json_replace(&c->rivals, json_array());
    EACH_ITEM(heads, head)
        json_array_append_new(c->rivals, describe(a, (uint32_t)json_integer_value(head)));
    copy_fail(c, "the repository has several histories, as when a second site or a clone of a machine has written into "
                 "it. Name the timeline that your applications have used, with --timeline "
                 "(docs/runbooks/second-writer.md#which-history-is-restored)");
    return 0;
}
