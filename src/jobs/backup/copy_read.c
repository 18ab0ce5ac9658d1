/* Reads all archived records since a time (copy_read_wal).
 *
 * A visitor may need earlier records too, such as those of a transaction that was open at that time. How many shows
 * only while it reads. So the first reading begins as many segments before that time as follow it, and each further one
 * four times as many. The work then stays in proportion to the period, or to what the visitor really needs. */

#include "copy_search.h"

#include "jobs/backup/copy.h"
#include "jobs/common/pace.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/wal_end.h"
#include "pgquorum/base/json.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/param.h>

enum { LEAD_GROWTH = 4 };

struct reading {
    struct search search;
    struct copy *copy; /* for the progress */
    const struct wal_visitor *visitor;
    uint64_t first, newest, opened; /* segments */
    struct pace pace;
    enum visit_result result; /* of the last record */
};

static int open_with_progress(void *ctx, uint64_t segment)
{
    struct reading *r = ctx;
    double total = (double)(r->newest + 1 - r->first), done = (double)(segment - r->first);

    copy_say(r->copy, "%s", pace_text(&r->pace, 100 * done / total, total * r->search.archive.segment_size));
    r->opened = segment;
    return search_open_segment(&r->search, segment);
}

static bool to_visitor(void *ctx, const struct wal_record *record)
{
    struct reading *r = ctx;

    r->result = r->visitor->record(r->visitor->ctx, record);
    return r->result == VISIT_GO_ON;
}

/* Returns a segment after the newest if there is none. */
static uint64_t next_archived(const struct reading *r, uint64_t segment)
{
    char name[WAL_NAME_LEN];

    while (segment <= r->newest && !search_archived(&r->search, segment, name))
        segment++;
    return segment;
}

static void read_to_end(struct reading *r)
{
    struct archive *a = &r->search.archive;
    struct wal_source source = {a->segment_size, a->block_size, open_with_progress, to_visitor, r};
    char name[WAL_NAME_LEN];

    r->result = VISIT_GO_ON;
    r->pace = (struct pace){0};
    search_expect(&r->search, r->first, MAX(r->first, r->newest));
    for (uint64_t segment = r->first; segment <= r->newest; segment = next_archived(r, r->opened + 1)) {
        r->opened = segment;
        (void)wal_walk_whole(&source, segment);
        if (r->result != VISIT_GO_ON || a->failed || r->opened > r->newest)
            return;
        (void)search_archived(&r->search, r->opened, name);
        r->visitor->gap(r->visitor->ctx, name);
    }
}

/* Selects the oldest backup. Nothing before that can be restored, and the WAL from the time when archiving was turned
 * on has gaps. */
static bool take_oldest_backup(struct search *s)
{
    EACH_ITEM(json_object_get(s->archive.info, "backups"), backup) {
        if (search_take_backup(s, backup))
            return true;
    }
    return copy_fail(s->archive.copy, "there is no backup of timeline %" PRIu32 " or its ancestors", s->path.timeline);
}

static void read_since(struct reading *r, uint64_t time_us, uint64_t lead_us)
{
    struct search *s = &r->search;
    uint64_t oldest = s->start_lsn / s->archive.segment_size, since, lead;
    bool is_last;

    r->newest = search_newest_segment(s);
    s->target.time_us = MAX(time_us, 1);
    since = search_bisect(s, oldest, r->newest, 1);
    lead = MAX(r->newest, since) - since + 1;
    s->target.time_us = time_us > lead_us ? time_us - lead_us : 1;
    r->first = since;
    do {
        uint64_t wanted = since - MIN(lead, since - oldest);

        r->first = search_bisect(s, wanted, r->first, ANYWHERE);
        is_last = r->first > wanted || wanted == oldest;
        r->visitor->begin(r->visitor->ctx, is_last);
        read_to_end(r);
        lead *= LEAD_GROWTH;
    } while (!is_last && r->result == VISIT_BEGIN_EARLIER && !s->archive.failed);
}

bool copy_read_wal(struct copy *c, const struct copy_target *target, uint64_t lead_us,
                   const struct wal_visitor *visitor)
{
    /* The search gets the time only later, or it would choose a branch that a restore has discarded. */
    struct reading r = {.search.target.timeline = target->timeline, .copy = c, .visitor = visitor};
    struct copy quiet = *c; /* it would name each file */
    struct search *s = &r.search;
    bool ok;

    quiet.progress = NULL;
    ok = archived_open_for_restore(&s->archive, &quiet, target->timeline) && search_choose_timeline(s) &&
         take_oldest_backup(s);
    if (ok)
        read_since(&r, target->time_us, lead_us);
    free(s->path.lines);
    archived_close(&s->archive);
    return ok && !s->archive.failed;
}
