/* Which errors the applications have had before, so that such an error is not taken for a new one. Pure.
 *
 * Each member publishes its history, merges those of the others, and keeps the result in a file
 * (services/health/error_store.c). So it outlasts a failover and a restart. An error is known only by a checksum. */
#ifndef PGQUORUM_ERROR_HISTORY_H
#define PGQUORUM_ERROR_HISTORY_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

enum {
    PAST_ERRORS_MAX = 48,
    STREAKS_FAMILIAR = 3, /* an error that has had so many is familiar */
    /* Releases before 0.8.0 remember no failing reads. An entry with this ID shows that the history has those too. */
    HISTORY_HAS_READS = 0,
};

/* Starts zeroed. Days are counted from 1970. */
struct error_history {
    bool begun; /* some member has watched the applications on a primary */
    uint32_t today;
    unsigned nr;
    struct past_error {
        uint32_t id, streaks, day; /* of its last streak */
    } list[PAST_ERRORS_MAX];
};

/* Sets the date, and forgets the errors that have stayed away. */
void error_history_advance(struct error_history *history, uint32_t today);
uint32_t error_history_streaks(const struct error_history *history, uint32_t id);
/* The error occurs today, and has had at least so many streaks. */
void error_history_note(struct error_history *history, uint32_t id, uint32_t streaks);

/* NULL unless it has begun. */
json_t *error_history_json(const struct error_history *history);
/* Takes what error_history_json() has returned, here or on another member. */
void error_history_merge(struct error_history *history, const json_t *other);

#endif
