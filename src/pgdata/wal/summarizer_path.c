#include "summarizer_path.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

enum { TIMELINE_LEN = 8, SEGMENT_LEN = 24 };

bool summarizer_needs_partial(const char *const *names, size_t nr, size_t i)
{
    assert(i < nr && strlen(names[i]) >= SEGMENT_LEN);
    if (names[i][SEGMENT_LEN] == '\0' || (i > 0 && strncmp(names[i - 1], names[i], SEGMENT_LEN) == 0))
        return false;
    for (size_t later = i + 1; later < nr; later++) {
        if (strncmp(names[later] + TIMELINE_LEN, names[i] + TIMELINE_LEN, SEGMENT_LEN - TIMELINE_LEN) == 0)
            return true;
    }
    return false;
}

/* The segment in which a timeline switch happens must exist on both timelines. */
bool summarizer_path_complete(const char *const *names, size_t nr, uint64_t segment_size, bool strict)
{
    const char *last = NULL;
    uint64_t last_number = 0;

    for (size_t i = 0; i < nr; i++) {
        uint64_t halves = strtoull(names[i] + TIMELINE_LEN, NULL, 16);
        uint64_t number = (halves >> 32) * ((UINT64_C(1) << 32) / segment_size) + (uint32_t)halves;

        if (names[i][SEGMENT_LEN] != '\0')
            continue;
        if (last != NULL && number > last_number + (!strict || strncmp(last, names[i], TIMELINE_LEN) == 0))
            return false;
        last = names[i];
        last_number = number;
    }
    return true;
}
