#include "ancestry.h"

#include "agent/postgres/wal/segment.h"
#include "pgquorum/array.h"
#include "pgquorum/matched_texts.h"
#include "pgquorum/scoped.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define RESTORE_REASON "restore by pgquorum, replacing timeline %" PRIu32 TEXT_RESTORED_AT "%" PRIu64

bool ancestry_parse(const char *text, uint32_t timeline, struct ancestry *ret)
{
    *ret = (struct ancestry){.timeline = timeline};
    if (text == NULL)
        return timeline == 1;
    return history_parse_all(text, timeline, &ret->lines, &ret->n, NULL) == 0 && ret->n > 0;
}

bool ancestry_read(const json_t *files, uint32_t timeline, struct ancestry *ret)
{
    char name[32];

    snprintf(name, sizeof(name), "%08" PRIX32 ".history", timeline);
    return ancestry_parse(json_string_value(json_object_get(files, name)), timeline, ret);
}

uint32_t ancestry_owner(const struct ancestry *a, uint64_t end_lsn)
{
    unsigned i = a->n;

    while (i > 0 && end_lsn <= a->lines[i - 1].lsn)
        i--;
    return i < a->n ? a->lines[i].timeline : a->timeline;
}

void history_of_restore(const char *text, uint64_t end_lsn, uint32_t replaces, uint64_t now_us, struct buf *out)
{
    struct history_entry entry = {0};
    char lsn[LSN_LEN];

    lsn_text(end_lsn, lsn);
    while (history_next(text, &entry)) {
        if (entry.reason != NULL && entry.lsn >= end_lsn) {
            buf_append(out, text, (size_t)(entry.line - text));
            buf_printf(out, "%" PRIu32 "\t%s\t" RESTORE_REASON "\n", entry.timeline, lsn, replaces, now_us);
            return;
        }
    }
    buf_printf(out, "%s", text);
}

bool restore_entry(const struct pg_history_line *line, uint32_t *ret_replaces, uint64_t *ret_us)
{
    return sscanf(line->reason, RESTORE_REASON, ret_replaces, ret_us) == 2;
}

/* The newest restore among the ancestors: its time, 0 none. */
static uint64_t last_restore(const struct ancestry *a, uint32_t *ret_replaces)
{
    uint64_t us = 0;

    for (unsigned i = a->n; i > 0 && !restore_entry(&a->lines[i - 1], ret_replaces, &us); i--)
        us = 0;
    return us;
}

/* Has the timeline a segment that begins at `lsn` or later? */
static bool goes_on(const json_t *files, uint32_t timeline, uint64_t lsn, uint32_t segment_size)
{
    uint64_t number;
    uint32_t id;

    EACH_KEY(files, name) {
        if (segment_parse(name, segment_size, &id, &number) && id == timeline && number * segment_size >= lsn)
            return true;
    }
    return false;
}

/* As after an undo. The last segment of that timeline is then whole only under the new name. */
static bool continues(const struct ancestry *a, uint32_t timeline, const json_t *files, uint32_t segment_size)
{
    const struct pg_history_line *line = FIND_BY(a->lines, a->n, timeline, timeline);

    return line != NULL && !goes_on(files, timeline, line->lsn - line->lsn % segment_size, segment_size);
}

uint32_t timeline_at_time(const json_t *files, uint32_t head, uint64_t time_us, uint32_t segment_size)
{
    struct ancestry a, former = {0};
    uint32_t replaced = 0, found = head;

    if (ancestry_read(files, head, &a) && last_restore(&a, &replaced) > time_us && replaced < head &&
        ancestry_read(files, replaced, &former))
        found = timeline_at_time(files, replaced, time_us, segment_size);
    if (continues(&a, found, files, segment_size))
        found = head;
    free(a.lines);
    free(former.lines);
    return found;
}

/* A restore has replaced it, or a failover has ended it. A copy that somebody has tried out does neither. */
static bool succeeds(const struct ancestry *a, uint32_t timeline, const json_t *files, uint32_t segment_size)
{
    for (const struct pg_history_line *line = a->lines; line < a->lines + a->n; line++) {
        bool own = strcmp(line->reason, HISTORY_PROMOTION_REASON) == 0 || strstr(line->reason, "pgquorum") != NULL;
        uint32_t replaced;
        uint64_t us;

        if ((restore_entry(line, &replaced, &us) && replaced == timeline) ||
            (own && line->timeline == timeline && !goes_on(files, timeline, line->lsn, segment_size)))
            return true;
    }
    return false;
}

uint32_t timeline_head(const json_t *files, const json_t *backup, uint32_t segment_size, char *errmsg)
{
    uint32_t first = (uint32_t)member_count(backup, "timeline"), head = 0, replaced;
    struct ancestry *all = calloc(json_object_size(files) + 1, sizeof(*all));
    unsigned n = 0, heads = 0;
    uint64_t stop = 0;
    buf_auto list = {.max = ERRMSG_LEN};

    (void)lsn_parse(member_text(backup, "lsn_stop"), &stop);
    if (all != NULL)
        all[n++].timeline = first;
    EACH_PAIR(files, name, value) {
        uint32_t id = json_is_string(value) ? (uint32_t)strtoul(name, NULL, 16) : 0;

        if (all == NULL || id <= first)
            continue;
        if (ancestry_read(files, id, &all[n]) &&
            (ancestry_owner(&all[n], stop) == first ||
             last_restore(&all[n], &replaced) / 1000000 >= member_count(backup, "stop")))
            n++;
        else
            free(all[n].lines);
    }
    for (unsigned i = 0; i < n; i++) {
        bool ended = false;

        for (unsigned other = 0; other < n; other++)
            ended = ended || succeeds(&all[other], all[i].timeline, files, segment_size);
        if (ended)
            continue;
        head = all[i].timeline;
        buf_printf(&list, "%s%" PRIu32 " (%s)", heads++ > 0 ? ", " : "", head,
                   i == 0 ? "of the newest backup" : all[i].lines[all[i].n - 1].reason);
    }
    errmsg_set(errmsg, "the archive branches after the newest backup, as when a restored copy has archived into it; "
                       "name the cluster's timeline with --timeline: %s",
               buf_cstr(&list));
    while (n > 0)
        free(all[--n].lines);
    free(all);
    return heads == 1 ? head : 0;
}
