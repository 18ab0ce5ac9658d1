#include "archive_wait.h"

#include "pgquorum/base/text.h"

#include <stdio.h>
#include <string.h>

enum { SAMPLE_MS = 5000, STILL_MS = 60000 };

void archive_wait_line(struct archive_wait *w, const char *line, uint64_t now_ms)
{
    *w = (struct archive_wait){.advanced_ms = now_ms, .sample_ms = now_ms + SAMPLE_MS};
    if (strstr(line, "INFO: check archive for segment(s) ") != NULL)
        w->phase = ARCHIVE_AFTER_FILES;
    else if (strstr(line, "INFO: check archive for ") != NULL)
        w->phase = ARCHIVE_BEFORE_FILES;
}

bool archive_wait_needs_sample(const struct archive_wait *w, uint64_t now_ms)
{
    return w->phase != ARCHIVE_NOT_AWAITED && now_ms >= w->sample_ms;
}

bool archive_wait_sample(struct archive_wait *w, const char *newest, uint64_t now_ms)
{
    if (newest[0] != '\0' && !same_text(newest, w->newest)) {
        if (w->newest[0] != '\0')
            w->advanced_ms = now_ms;
        snprintf(w->newest, sizeof(w->newest), "%s", newest);
    }
    w->sample_ms = now_ms + SAMPLE_MS;
    return now_ms >= w->advanced_ms + STILL_MS;
}
