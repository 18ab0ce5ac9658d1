/* Finds the cluster's timeline in a repository, when no running cluster can name it. survivor.c decides; this file
 * reads what that needs, and describes the histories for the operator if several remain. */

#include "copy_private.h"

#include "jobs/backup/ancestry.h"
#include "jobs/backup/survivor.h"
#include "jobs/common/pgbackrest.h"
#include "pgdata/wal/history_io.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/wal_end.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/array.h"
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
#include <sys/param.h>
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

/* ---- when each timeline was in use ---- */

/* A timeline's use lies between these two. They differ only if a segment could not be read. */
struct use_search {
    struct archive *archive;
    struct timeline_use *shortest, *longest;
    struct ancestry path;
    uint64_t fork_lsn; /* the timeline's first segment begins with its parent's records */
    uint64_t end_lsn;  /* of the segment that is read */
    char *error;       /* ERRMSG_LEN, of the last failed read */
};

static int open_segment(void *ctx, uint64_t number)
{
    struct use_search *s = ctx;
    char name[WAL_NAME_LEN];

    wal_name(s->shortest->timeline, number, s->archive->segment_size, name);
    return archived_fetch(s->archive, name);
}

static bool note_use(void *ctx, const struct wal_record *r)
{
    struct use_search *s = ctx;
    struct timeline_use *use = s->shortest;

    if (r->lsn >= s->fork_lsn && is_promotion(r))
        use->began_s = promotion_us(r) / 1000000;
    if (r->lsn >= MAX(s->fork_lsn, use->commit_lsn) && is_commit(r)) {
        use->commit_lsn = r->lsn;
        use->commit_s = record_us(r) / 1000000;
    }
    return r->end < s->end_lsn;
}

/* False if the segment may have records that were not seen. A failure does not hinder later reads. */
static bool read_segment(struct use_search *s, uint64_t number)
{
    struct archive *a = s->archive;
    struct wal_source source = {a->segment_size, a->block_size, open_segment, note_use, s};
    char name[WAL_NAME_LEN];
    bool damaged;

    s->end_lsn = (number + 1) * a->segment_size;
    (void)wal_walk_archived(&source, number, false, &damaged);
    if (damaged) {
        wal_name(s->shortest->timeline, number, a->segment_size, name);
        (void)archived_fail_damaged(a, name);
    }
    if (!a->failed)
        return true;
    errmsg_set(s->error, "%s", a->copy->repository->errmsg);
    a->failed = false;
    return false;
}

static void find_last_commit(struct use_search *s)
{
    const struct archive *a = s->archive;
    uint64_t oldest, newest;
    const char *first, *last;
    bool whole = true;
    uint32_t id;

    find_segments(a, s->shortest->timeline, &first, &last);
    if (!segment_parse(first, a->segment_size, &id, &oldest) || !segment_parse(last, a->segment_size, &id, &newest))
        return;
    for (uint64_t end = newest + 1; end > oldest && s->shortest->commit_lsn == 0 && whole; end--)
        whole = read_segment(s, end - 1);
    s->longest->commit_lsn = whole ? s->shortest->commit_lsn : s->end_lsn - 1;
    s->longest->commit_s = whole ? s->shortest->commit_s : UINT64_MAX;
}

/* The time in a failover note, which is written some time after the promotion; 0 unknown. */
static uint64_t noted_at(struct archive *a, const struct ancestry *path)
{
    char note[FAILOVER_NOTE_LEN];
    unsigned long long noted_s;

    if (!ancestry_lacks_note(path, path->n - 1, a->files, note) && json_object_get(a->files, note) != NULL &&
        archived_read_text(a, note) && sscanf(member_text(a->files, note), FAILOVER_NOTE_TEXT, &noted_s) == 1)
        return noted_s;
    return 0;
}

/* The promotion record tells, or else one of pgquorum's own records. A copy of the repository may not keep the files'
 * times, so they do not count. */
static void find_beginning(struct use_search *s)
{
    bool whole = s->shortest->began_s != 0 || read_segment(s, s->fork_lsn / s->archive->segment_size);
    uint32_t replaced;
    uint64_t us;

    if (s->shortest->began_s == 0 && restore_entry(&s->path.lines[s->path.n - 1], &replaced, &us))
        s->shortest->began_s = us / 1000000;
    if (s->shortest->began_s != 0) {
        s->longest->began_s = s->shortest->began_s;
        return;
    }
    s->shortest->began_s = noted_at(s->archive, &s->path);
    s->longest->began_s = whole ? s->shortest->began_s : 1;
    if (!whole && s->shortest->began_s == 0)
        s->shortest->began_s = UINT64_MAX;
}

struct uses {
    struct timeline_use *shortest, *longest;
    unsigned n;
    char error[ERRMSG_LEN]; /* "" if all segments could be read */
};

static void add_use(struct archive *a, uint32_t timeline, struct uses *uses)
{
    struct use_search s = {
        .archive = a, .shortest = &uses->shortest[uses->n], .longest = &uses->longest[uses->n], .error = uses->error};
    bool has_parent;

    if (timeline == 0 || FIND_BY(uses->shortest, uses->n, timeline, timeline) != NULL)
        return;
    uses->n++;
    s.shortest->timeline = s.longest->timeline = timeline;
    has_parent = ancestry_read(a->files, timeline, &s.path) && s.path.n > 0;
    if (has_parent)
        s.fork_lsn = s.path.lines[s.path.n - 1].lsn;
    find_last_commit(&s);
    if (has_parent)
        find_beginning(&s);
    free(s.path.lines);
}

/* Enters the last commit of this timeline's parent into `files`, as ancestry.h describes. A lost primary can leave the
 * segment of the fork without a commit beyond it, and a quiet cluster that was cloned leaves it with one.
 *
 * A segment that was stored before the promotion is left out. A clone would have replayed it, since a server that
 * starts asks the archive. Only an elected standby with every acknowledged commit does not (archive_use.h), and
 * release 0.7.0 has written no note for that. */
static void enter_parents_commit(struct archive *a, const struct histories *h, const struct timeline_use *child)
{
    char name[WAL_NAME_LEN];
    struct ancestry path;

    if (ancestry_read(a->files, child->timeline, &path) && path.n > 0) {
        const struct pg_history_line *fork = &path.lines[path.n - 1];
        const struct timeline_use *parent = FIND_BY(h->uses, h->uses_nr, timeline, fork->timeline);

        if (same_text(fork->reason, HISTORY_PROMOTION_REASON) && parent != NULL && parent->commit_lsn >= fork->lsn) {
            uint64_t stored_s;

            wal_name(fork->timeline, parent->commit_lsn / a->segment_size, a->segment_size, name);
            stored_s = (uint64_t)stored_at(a, name);
            if (stored_s == 0 || stored_s >= child->began_s)
                json_add(a->files, name, json_integer((json_int_t)parent->commit_lsn));
        }
    }
    free(path.lines);
}

static json_t *judge_heads(struct archive *a, const struct timeline_use *uses, unsigned n)
{
    struct histories h = archived_histories(a);

    h.uses = uses;
    h.uses_nr = n;
    EACH_OF(uses, n, use) {
        enter_parents_commit(a, &h, use);
    }
    return timeline_heads(&h, a->segment_size);
}

/* Whether the archive has only the newest timeline and its ancestors, and none of those has a segment beyond the point
 * where the next one began. Every commit is then one of the newest history, so their times decide nothing. */
static bool has_one_history(const struct archive *a)
{
    struct histories h = archived_histories(a);
    struct ancestry path;
    bool one = ancestry_read(a->files, a->top_timeline, &path) && timeline_outranking(&h, a->top_timeline) == 0;

    EACH_KEY(a->files, name) {
        uint32_t timeline = ancestry_file_id(a->files, name);
        uint64_t number;

        if (wal_is_segment(name) && segment_parse(name, a->segment_size, &timeline, &number))
            one = one && ancestry_owner(&path, (number + 1) * a->segment_size) == timeline;
        else if (timeline != 0 && timeline != a->top_timeline)
            one = one && FIND_BY(path.lines, path.n, timeline, timeline) != NULL;
    }
    free(path.lines);
    return one;
}

/* A new array with the IDs of the timelines that have a backup or a history file. Some may be there twice. */
static json_t *list_timelines(const struct archive *a)
{
    json_t *ids = json_array();

    EACH_ITEM(archived_histories(a).backups, backup)
        json_array_append_new(ids, json_integer((json_int_t)backup_row_of(backup).timeline));
    EACH_KEY(a->files, name) {
        if (ancestry_file_id(a->files, name) != 0)
            json_array_append_new(ids, json_integer(ancestry_file_id(a->files, name)));
    }
    return ids;
}

/* Most timelines show their use in their last and their first segment. */
static void read_uses(struct archive *a, const json_t *timelines, struct uses *uses)
{
    json_auto_t *names = json_array();

    EACH_ITEM(timelines, id) {
        const char *first, *last;

        find_segments(a, (uint32_t)json_integer_value(id), &first, &last);
        json_array_append_new(names, json_string(last));
        if (json_integer_value(id) > 1)
            json_array_append_new(names, json_string(first));
    }
    archived_expect(a, names);
    EACH_ITEM(timelines, id)
        add_use(a, (uint32_t)json_integer_value(id), uses);
}

/* timeline_heads(), with all that it needs. NULL without memory. A segment that cannot be read sets `failed` only if
 * its content could change the answer, since the restore itself may not need it. */
static json_t *find_heads(struct archive *a)
{
    json_auto_t *timelines = list_timelines(a);
    size_t room = json_array_size(timelines);
    struct uses uses = {.shortest = calloc(2 * room, sizeof(*uses.shortest))};
    json_t *heads;

    if (uses.shortest == NULL)
        return NULL;
    uses.longest = uses.shortest + room;
    if (!has_one_history(a))
        read_uses(a, timelines, &uses);
    heads = judge_heads(a, uses.shortest, uses.n);
    if (uses.error[0] != '\0') {
        json_auto_t *otherwise = judge_heads(a, uses.longest, uses.n);

        a->failed = !json_equal(heads, otherwise);
        if (a->failed)
            copy_fail(a->copy, "%s", uses.error);
    }
    free(uses.shortest);
    return heads;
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
    struct histories histories = archived_histories(a);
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
    if (timeline_outranking(&histories, timeline) != 0)
        buf_printf(&line, "; given up by a takeover, recover or restore, unless that ran on a clone");
    return json_string(buf_cstr(&line));
}

uint32_t archived_head(struct archive *a)
{
    json_auto_t *heads = find_heads(a);
    struct copy *c = a->copy;

    if (a->failed) {
        copy_fail(c, "%.350s. That file may be of an abandoned timeline; then name the cluster's with --timeline",
                  c->repository->errmsg);
        return 0;
    }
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
                 "(docs/runbooks/backups.md#which-history-is-restored)");
    return 0;
}
