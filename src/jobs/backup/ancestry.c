#include "ancestry.h"

#include "pgdata/wal/segment.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/raft/released.h"
#include "pgquorum/raft/timeline.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

bool ancestry_parse(const char *text, uint32_t timeline, struct ancestry *ret)
{
    *ret = (struct ancestry){.timeline = timeline};
    if (text == NULL)
        return timeline == 1;
    return history_parse_all(text, timeline, &ret->lines, &ret->n, NULL) == 0 && ret->n > 0;
}

const char *ancestry_text(const json_t *files, uint32_t timeline)
{
    char name[32];

    snprintf(name, sizeof(name), "%08" PRIX32 ".history", timeline);
    return json_string_value(json_object_get(files, name));
}

uint32_t ancestry_file_id(const json_t *files, const char *name)
{
    if (strstr(name, FAILOVER_NOTE_ENDING) != NULL)
        return 0;
    return history_text_kind(member_text(files, name)) != HISTORY_PLACEHOLDER ? (uint32_t)strtoul(name, NULL, 16) : 0;
}

bool ancestry_read(const json_t *files, uint32_t timeline, struct ancestry *ret)
{
    return ancestry_parse(ancestry_text(files, timeline), timeline, ret);
}

uint32_t ancestry_child(const struct ancestry *a, unsigned line)
{
    assert(line < a->n);
    return line + 1 < a->n ? a->lines[line + 1].timeline : a->timeline;
}

uint32_t ancestry_owner(const struct ancestry *a, uint64_t end_lsn)
{
    unsigned i = a->n;

    while (i > 0 && end_lsn <= a->lines[i - 1].lsn)
        i--;
    return i < a->n ? a->lines[i].timeline : a->timeline;
}

bool ancestry_has_backup(const struct ancestry *a, const json_t *backup)
{
    uint64_t stop_lsn;

    return lsn_parse(backup_row_of(backup).lsn_stop, &stop_lsn) &&
           ancestry_owner(a, stop_lsn) == backup_row_of(backup).timeline;
}

void history_of_restore(const char *text, uint64_t end_lsn, uint32_t replaces, uint64_t now_us, struct buf *out)
{
    struct history_entry entry = {0};
    char lsn[LSN_LEN], reason[REASON_LEN];

    lsn_text(end_lsn, lsn);
    released_restore_reason(replaces, now_us, reason);
    while (history_next(text, &entry)) {
        if (entry.reason != NULL && entry.lsn >= end_lsn) {
            buf_append(out, text, (size_t)(entry.line - text));
            buf_printf(out, "%" PRIu32 "\t%s\t%s\n", entry.timeline, lsn, reason);
            return;
        }
    }
    buf_printf(out, "%s", text);
}

bool restore_entry(const struct pg_history_line *line, uint32_t *ret_replaces, uint64_t *ret_us)
{
    return released_parse_restore(line->reason, ret_replaces, ret_us);
}

bool history_leaves_unarchived(const char *text, uint32_t timeline)
{
    char comment[REASON_LEN];
    struct recovery_mark mark;

    snprintf(comment, sizeof(comment), UNARCHIVED_COMMENT, timeline);
    return text != NULL && (strstr(text, comment) != NULL || history_text_mark_of(text, timeline, &mark));
}

/* The newest restore among the ancestors: its time, 0 none. */
static uint64_t last_restore(const struct ancestry *a, uint32_t *ret_replaces)
{
    uint64_t us = 0;

    for (unsigned i = a->n; i > 0; i--) {
        if (restore_entry(&a->lines[i - 1], ret_replaces, &us))
            return us;
    }
    return 0;
}

/* Has the timeline a segment that begins at `lsn` or later, or a known commit from there on? */
static bool goes_on(const json_t *files, uint32_t timeline, uint64_t lsn, uint32_t segment_size)
{
    uint64_t number;
    uint32_t id;

    EACH_KEY(files, name) {
        if (segment_parse(name, segment_size, &id, &number) && id == timeline &&
            (number * segment_size >= lsn || member_count(files, name) >= lsn))
            return true;
    }
    return false;
}

/* Whether the ancestry continues `timeline` from its end, as after an undo. The last segment of that timeline is then
 * whole only under the new timeline's name. */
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

static bool find_note(const struct ancestry *a, unsigned line, const json_t *files, char ret_name[FAILOVER_NOTE_LEN])
{
    snprintf(ret_name, FAILOVER_NOTE_LEN, "%08" PRIX32 FAILOVER_NOTE_ENDING, ancestry_child(a, line));
    return json_object_get(files, ret_name) != NULL;
}

bool ancestry_has_note(const struct ancestry *a, uint32_t timeline, const json_t *files)
{
    char name[FAILOVER_NOTE_LEN];

    for (unsigned i = 0; i < a->n; i++) {
        if (a->lines[i].timeline == timeline && find_note(a, i, files, name))
            return true;
    }
    return false;
}

bool ancestry_lacks_note(const struct ancestry *a, unsigned line, const json_t *files, char ret_name[FAILOVER_NOTE_LEN])
{
    return !find_note(a, line, files, ret_name) && strcmp(a->lines[line].reason, HISTORY_PROMOTION_REASON) == 0;
}

/* Whether the promotion in this line has ended its parent timeline. */
static bool ends_parent(const struct ancestry *a, unsigned line, const json_t *files, uint32_t segment_size)
{
    const struct pg_history_line *entry = &a->lines[line];
    char note[FAILOVER_NOTE_LEN];

    if (strcmp(entry->reason, HISTORY_PROMOTION_REASON) == 0)
        return find_note(a, line, files, note) || !goes_on(files, entry->timeline, entry->lsn, segment_size);
    return strstr(entry->reason, "pgquorum") != NULL && !goes_on(files, entry->timeline, entry->lsn, segment_size);
}

bool ancestry_succeeds(const struct ancestry *a, uint32_t timeline, const json_t *files, uint32_t segment_size)
{
    for (unsigned i = 0; i < a->n; i++) {
        uint32_t replaced;
        uint64_t us;

        if ((restore_entry(&a->lines[i], &replaced, &us) && replaced == timeline) ||
            (a->lines[i].timeline == timeline && ends_parent(a, i, files, segment_size)))
            return true;
    }
    return false;
}
