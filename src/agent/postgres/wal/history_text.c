/* The bytes of timeline history files. An archive must get the same bytes from every node, so these functions follow
 * PostgreSQL's writeTimeLineHistory() exactly: the parent's file, a newline if there was one, then the new entry. */

#include "pgquorum/pgparse.h"
#include "pgquorum/timeline.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { NEWEST_KNOWN_MAJOR = 18 }; /* later versions pad the LSN with zeroes */

/* Archives hold this text from release 0.1.0, and may refuse any other under the same name. */
const char history_placeholder[] =
    "# reserved by pgquorum: this timeline belongs to another promotion or was never created\n";
static const char clamped_reason[] = "not reached: switch point moved back by pgquorum";

struct entry {
    const char *line; /* NULL before the first one */
    size_t len;       /* without the newline */
    uint32_t timeline;
    uint64_t lsn; /* 0 if the line is damaged */
};

/* Advance to the next line that is neither blank nor a comment. At the end, *entry stays as it is. */
static bool next_entry(const char *text, struct entry *entry)
{
    const char *at = entry->line != NULL ? entry->line + entry->len : text;
    char lsn[LSN_LEN], *end;

    for (at += strspn(at, " \t\r\n"); *at == '#'; at += strspn(at, " \t\r\n"))
        at += strcspn(at, "\n");
    if (*at == '\0')
        return false;
    *entry = (struct entry){.line = at, .len = strcspn(at, "\n"), .timeline = (uint32_t)strtoul(at, &end, 10)};
    end += strspn(end, " \t");
    snprintf(lsn, sizeof(lsn), "%.*s", (int)strcspn(end, " \t\r\n"), end);
    if (!lsn_parse(lsn, &entry->lsn))
        entry->lsn = 0;
    return true;
}

static enum history_kind kind_by_last(const struct entry *last)
{
    size_t len = strlen(clamped_reason);

    if (last->line == NULL)
        return HISTORY_PLACEHOLDER;
    if (last->len > len && memcmp(last->line + last->len - len, clamped_reason, len) == 0)
        return HISTORY_CLAMPED;
    return HISTORY_GENUINE;
}

static struct entry last_entry(const char *text)
{
    struct entry entry = {0};

    while (next_entry(text, &entry))
        continue;
    return entry;
}

enum history_kind history_text_kind(const char *text)
{
    struct entry last = last_entry(text);

    return kind_by_last(&last);
}

bool history_text_ancestor(const char *text, uint32_t id, size_t *ret_len)
{
    struct entry entry = {0}, before = {0};

    *ret_len = 0;
    for (; next_entry(text, &entry); before = entry) {
        if (entry.timeline != id)
            continue;
        if (kind_by_last(&before) == HISTORY_GENUINE && entry.line[-1] == '\n' && entry.line[-2] == '\n')
            *ret_len = (size_t)(entry.line - text) - 1;
        return true;
    }
    return false;
}

bool history_text_origin(const char *text, struct timeline_origin *ret)
{
    struct entry last = last_entry(text);

    ret->parent = last.timeline;
    ret->lsn = last.lsn;
    return last.line != NULL;
}

static void append_entry(struct buf *out, uint32_t timeline, uint64_t lsn, const char *reason)
{
    buf_printf(out, "%" PRIu32 "\t%" PRIX32 "/%" PRIX32 "\t%s", timeline, (uint32_t)(lsn >> 32), (uint32_t)lsn, reason);
}

bool history_text_build(const struct timeline_origin *origin, const char *parent_text, unsigned major, struct buf *out)
{
    if (origin->parent == 0 || major == 0 || major > NEWEST_KNOWN_MAJOR)
        return false;
    if (origin->parent > 1) {
        struct entry last = last_entry(parent_text != NULL ? parent_text : "");

        /* A timeline that begins before its parent was made from a clamped copy of the parent's file. */
        if (kind_by_last(&last) != HISTORY_GENUINE || origin->lsn < last.lsn)
            return false;
        buf_printf(out, "%s\n", parent_text);
    }
    append_entry(out, origin->parent, origin->lsn, HISTORY_PROMOTION_REASON "\n");
    return !out->failed;
}

void history_text_clamp(const char *text, uint64_t lsn, struct buf *out)
{
    struct entry entry = {0};
    const char *copied = text;

    while (next_entry(text, &entry)) {
        if (entry.lsn <= lsn)
            continue;
        buf_append(out, copied, (size_t)(entry.line - copied));
        append_entry(out, entry.timeline, lsn, clamped_reason);
        copied = entry.line + entry.len;
    }
    buf_printf(out, "%s", copied);
}
