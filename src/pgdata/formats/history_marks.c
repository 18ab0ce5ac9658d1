/* Writes and finds the mark that the first promotion after a takeover or a `recover` leaves in its history file. The
 * mark identifies the surviving timeline in an archive (src/jobs/backup/README.md, "The surviving history").
 *
 * The mark is a comment line before the entry of the promotion. It names the new timeline, so that it counts in no
 * other history into which it may get copied. */

#include "pgquorum/raft/timeline.h"

#include "pgquorum/base/buf.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define MARK_START "# pgquorum: timeline "
#define MARK_FORMAT MARK_START "%" PRIu32 " follows recovery %" PRIu32 " of cluster %" PRIX32 ", generation %" PRIu64

enum { RECOVERIES_MAX = 100000 }; /* more means a damaged line */

/* Finds the next mark, and moves *at behind its start. */
static bool next_mark(const char **at, uint32_t *ret_timeline, struct recovery_mark *ret)
{
    for (const char *line = strstr(*at, MARK_START); line != NULL; line = strstr(*at, MARK_START)) {
        *at = line + 1;
        if (sscanf(line, MARK_FORMAT, ret_timeline, &ret->count, &ret->cluster, &ret->generation) == 4 &&
            ret->count <= RECOVERIES_MAX)
            return true;
    }
    return false;
}

bool history_text_mark_of(const char *text, uint32_t timeline, struct recovery_mark *ret)
{
    uint32_t marked;

    while (next_mark(&text, &marked, ret)) {
        if (marked == timeline)
            return true;
    }
    return false;
}

bool history_text_has_mark(const char *text, uint32_t timeline, const struct recovery_mark *wanted)
{
    struct recovery_mark mark;
    const char *at = text;
    uint32_t marked;
    size_t unused;

    while (next_mark(&at, &marked, &mark)) {
        if (mark.cluster == wanted->cluster && mark.generation == wanted->generation &&
            (marked == timeline || history_text_ancestor(text, marked, &unused)))
            return true;
    }
    return false;
}

size_t history_text_unmarked_len(const char *text, size_t len)
{
    const char *newline = memrchr(text, '\n', len);
    const char *last = newline != NULL ? newline + 1 : text;

    return strncmp(last, MARK_START, strlen(MARK_START)) == 0 ? (size_t)(last - text) : len;
}

/* PostgreSQL adds the newline. */
void history_text_mark(const char *parent_text, uint32_t timeline, const struct recovery_mark *mark, struct buf *out)
{
    buf_append(out, parent_text, history_text_unmarked_len(parent_text, strlen(parent_text)));
    buf_printf(out, MARK_FORMAT, timeline, mark->count, mark->cluster, mark->generation);
}
