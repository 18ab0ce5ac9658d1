/* The bytes of timeline history files. An archive must get the same bytes from every node, so these functions follow
 * PostgreSQL's writeTimeLineHistory() exactly: the parent's file, a newline if there was one, then the new entry. */

#include "pgquorum/base/buf.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/timeline.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Archives hold this text from release 0.1.0, and may refuse any other under the same name. */
const char history_placeholder[] =
    "# reserved by pgquorum: this timeline belongs to another promotion or was never created\n";
static const char clamped_reason[] = "not reached: switch point moved back by pgquorum";

bool history_next(const char *text, struct history_entry *entry)
{
    const char *at = entry->line != NULL ? entry->line + entry->len : text;
    char lsn[LSN_LEN] = "", *end;
    unsigned long timeline;
    size_t word;

    at += strspn(at, " \t\r\n");
    while (*at == '#') {
        at += strcspn(at, "\n");
        at += strspn(at, " \t\r\n");
    }
    if (*at == '\0')
        return false;
    timeline = *at >= '0' && *at <= '9' ? strtoul(at, &end, 10) : 0;
    *entry = (struct history_entry){.line = at, .len = strcspn(at, "\n"), .timeline = (uint32_t)timeline};
    if (timeline == 0 || timeline > UINT32_MAX || strspn(end, " \t") == 0)
        return true;
    end += strspn(end, " \t");
    word = strcspn(end, " \t\r\n");
    snprintf(lsn, sizeof(lsn), "%.*s", (int)word, end);
    if (lsn_parse(lsn, &entry->lsn))
        entry->reason = end + word + strspn(end + word, " \t");
    return true;
}

static enum history_kind kind_by_last(const struct history_entry *last)
{
    size_t len = strlen(clamped_reason);

    if (last->line == NULL)
        return HISTORY_PLACEHOLDER;
    if (last->len > len && memcmp(last->line + last->len - len, clamped_reason, len) == 0)
        return HISTORY_CLAMPED;
    return HISTORY_GENUINE;
}

static struct history_entry last_entry(const char *text)
{
    struct history_entry entry = {0};

    while (history_next(text, &entry))
        continue;
    return entry;
}

enum history_kind history_text_kind(const char *text)
{
    struct history_entry last = last_entry(text);

    return kind_by_last(&last);
}

bool history_text_ancestor(const char *text, uint32_t id, size_t *ret_len)
{
    struct history_entry entry = {0}, before = {0};

    *ret_len = 0;
    for (; history_next(text, &entry); before = entry) {
        if (entry.timeline != id)
            continue;
        if (kind_by_last(&before) == HISTORY_GENUINE && entry.line[-1] == '\n') {
            size_t len = history_text_unmarked_len(text, (size_t)(entry.line - text) - 1);

            *ret_len = text[len - 1] == '\n' ? len : 0;
        }
        return true;
    }
    return false;
}

bool history_text_origin(const char *text, struct timeline_origin *ret)
{
    struct history_entry last = last_entry(text);

    ret->parent = last.timeline;
    ret->lsn = last.lsn;
    return last.line != NULL;
}

static void append_entry(struct buf *out, uint32_t timeline, uint64_t lsn, bool padded, const char *reason)
{
    buf_printf(out, "%u\t%X/%0*X\t%s", timeline, (uint32_t)(lsn >> 32), padded ? 8 : 1, (uint32_t)lsn, reason);
}

bool history_text_build(const struct timeline_origin *origin, const char *parent_text, unsigned major, struct buf *out)
{
    if (origin->parent == 0 || major == 0 || major > PG_NEWEST_MAJOR)
        return false;
    if (origin->parent > 1) {
        struct history_entry last = last_entry(parent_text != NULL ? parent_text : "");

        /* A timeline that begins before its parent was made from a clamped copy of the parent's file. */
        if (kind_by_last(&last) != HISTORY_GENUINE || origin->lsn < last.lsn)
            return false;
        buf_printf(out, "%s\n", parent_text);
    }
    append_entry(out, origin->parent, origin->lsn, major >= 19, HISTORY_PROMOTION_REASON "\n");
    return !out->failed;
}

void history_text_clamp(const char *text, uint64_t lsn, struct buf *out)
{
    struct history_entry entry = {0};
    const char *copied = text;

    while (history_next(text, &entry)) {
        if (entry.lsn <= lsn)
            continue;
        buf_append(out, copied, (size_t)(entry.line - copied));
        append_entry(out, entry.timeline, lsn, false, clamped_reason);
        copied = entry.line + entry.len;
    }
    buf_printf(out, "%s", copied);
}
