/* Parses and formats dates and times. The parser accepts many forms, so that an operator can paste a time from a
 * log. */
#ifndef PGQUORUM_TIMESTAMP_H
#define PGQUORUM_TIMESTAMP_H

#include <stdbool.h>
#include <stdint.h>
#include <time.h>

enum { TIMESTAMP_LEN = 64 };
enum {
    HAS_YEAR = 1,
    HAS_DATE = 2, /* month and day */
    HAS_CLOCK = 4,
    HAS_WEEKDAY = 8,
    HAS_OFFSET = 16,
    HAS_DAY_WORD = 32,
    HAS_EITHER_ORDER = 64
}; /* of month and day */

struct timestamp {
    struct tm tm; /* as written; tm_gmtoff is the offset, east is positive */
    unsigned us, parts;
    int weekday, days_ahead;
    char zone[TIMESTAMP_LEN]; /* a word that is no other part; "" none */
};

/* Takes a text apart: ISO 8601, and the forms of `date`, of PostgreSQL's log and of people. */
bool timestamp_split(const char *text, struct timestamp *ret);
/* Accepts only a whole, valid date from 1970 on, without a zone's name. A date without a time means midnight. The
 * offset is optional. */
bool timestamp_parse(const char *text, struct timestamp *ret, int64_t *ret_us);
/* ISO 8601, with 'T' or ' ' as the separator. Returns `ret`. */
const char *timestamp_text(uint64_t us, long offset_s, char separator, char ret[TIMESTAMP_LEN]);

#endif
