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
#include "pgquorum/base/text.h"
#include "pgquorum/raft/timeline.h"
#include "timed_records.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* ---- the archive's files ---- */

/* The Unix time at which the repository has stored a file of `files`; 0 unknown. */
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

/* ---- what a parent timeline has committed beyond a fork ---- */

struct commit_search {
    struct archive *archive;
    uint32_t timeline;
    uint64_t end_lsn; /* of the segment that is read */
    uint64_t lsn, us; /* of the last commit found; 0 none */
};

static int open_segment(void *ctx, uint64_t number)
{
    struct commit_search *s = ctx;
    char name[WAL_NAME_LEN];

    wal_name(s->timeline, number, s->archive->segment_size, name);
    return archived_fetch(s->archive, name);
}

static bool note_commit(void *ctx, const struct wal_record *r)
{
    struct commit_search *s = ctx;

    if (is_commit(r)) {
        s->lsn = r->lsn;
        s->us = record_us(r);
    }
    return r->end < s->end_lsn;
}

/* Enters the parent's last commit into `files`, as ancestry.h describes. Returns its Unix time if it is beyond the
 * fork, and else 0. A lost primary can leave the segment of the fork without such a commit, and a quiet cluster that
 * was cloned leaves it with one, so its name says nothing. */
static uint64_t read_last_commit(struct archive *a, const struct pg_history_line *fork)
{
    struct commit_search s = {.archive = a, .timeline = fork->timeline};
    struct wal_source source = {a->segment_size, a->block_size, open_segment, note_commit, &s};
    char name[WAL_NAME_LEN];
    const char *first, *last;
    uint64_t number;
    uint32_t id;

    find_segments(a, fork->timeline, &first, &last);
    if (!segment_parse(last, a->segment_size, &id, &number))
        return 0;
    for (uint64_t end = number + 1; end > fork->lsn / a->segment_size && s.lsn == 0 && !a->failed; end--) {
        s.end_lsn = end * a->segment_size;
        (void)wal_walk(&source, end - 1);
    }
    if (s.lsn < fork->lsn)
        return 0;
    wal_name(fork->timeline, s.lsn / a->segment_size, a->segment_size, name);
    json_add(a->files, name, json_integer((json_int_t)s.lsn));
    return s.us / 1000000;
}

/* 0 unknown. The text comes first, because a copy of the repository may not keep the files' times. */
static uint64_t note_time(struct archive *a, const char *name)
{
    unsigned long long written;

    if (archived_read_text(a, name) && sscanf(member_text(a->files, name), FAILOVER_NOTE_TEXT, &written) == 1)
        return written;
    return (uint64_t)stored_at(a, name);
}

/* Clones of a majority of the members hold an election and archive a note, as after a real failover. But a real one
 * has fenced the former primary. So a note does not count if the parent has committed after it (S89). */
static void examine_fork(struct archive *a, uint32_t child)
{
    char note[FAILOVER_NOTE_LEN];
    struct ancestry path;

    if (ancestry_read(a->files, child, &path) && path.n > 0 &&
        same_text(path.lines[path.n - 1].reason, HISTORY_PROMOTION_REASON)) {
        uint64_t committed_s = read_last_commit(a, &path.lines[path.n - 1]);

        if (committed_s != 0 && !ancestry_lacks_note(&path, path.n - 1, a->files, note) &&
            committed_s > note_time(a, note))
            json_object_del(a->files, note);
    }
    free(path.lines);
}

/* ---- describing a history ---- */

static void append_time(struct buf *out, time_t at)
{
    char text[COPY_TIME_LEN] = "an unknown time";
    struct tm local;

    if (at != 0 && localtime_r(&at, &local) != NULL)
        strftime(text, sizeof(text), "%Y-%m-%d %H:%M:%S%z", &local);
    buf_printf(out, "%s", text);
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
            examine_fork(a, id);
    }
    if (a->failed) {
        copy_fail(c, "%.350s. That file may be of an abandoned timeline; then name the cluster's with --timeline",
                  c->repository->errmsg);
        return 0;
    }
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
