#ifndef PGQUORUM_TIMESTAMP_H
#define PGQUORUM_TIMESTAMP_H

#include <stdbool.h>
#include <time.h>

struct timestamp {
    struct tm tm; /* date and time of day as written */
    unsigned us;
    bool zoned;
    long offset_s; /* of the zone, east is positive */
};

/* Parses ISO 8601 in extended or basic form, from 1970 on. A date alone means midnight. HH:MM[:SS] alone is on the date
 * `today`, or is refused if that is NULL. The zone is optional. */
bool timestamp_parse(const char *text, const struct tm *today, struct timestamp *ret);

#endif
