/* The activity history: one sample a minute for a week, in one file of the Raft directory.
 *
 *   recorder.c     fills the current minute's sample on the event loop, from what the agent reads anyway
 *   sample.c       what a sample holds, and how two are added up
 *   sample_file.c  the file; it blocks
 *   summary.c      reads a period, and the disk's trend, from the file; it blocks
 *   api_samples.c  GET /samples, and the metrics
 *
 * No decision and no finding reads any of it. */
#ifndef PGQUORUM_HTTP_SAMPLE_H
#define PGQUORUM_HTTP_SAMPLE_H

#include "pgquorum/agent/findings/client_load.h"

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

enum {
    MINUTE_S = 60,
    WEEK_MINUTES = 7 * 24 * 60,
};

/* In the file: add at the end only. */
enum figure {
    FIGURE_SESSIONS, /* one for each enum session_cause */
    FIGURE_PRIMARY = FIGURE_SESSIONS + 6,
    FIGURE_COMMITS,
    FIGURE_ERRORS,
    FIGURE_ROWS_READ,
    FIGURE_CONNECTIONS,
    FIGURE_CONNECTION_LIMIT,
    FIGURE_REPLAY_LAG,
    FIGURE_CPU,
    FIGURE_DISK_FREE,
    FIGURE_DISK_SIZE,
    /* What the primary has published. These outlive its host. */
    FIGURE_PRIMARY_WAL,
    FIGURE_PRIMARY_COMMITS,
    FIGURE_PRIMARY_CONNECTIONS,
    FIGURE_PRIMARY_WAITING,
    FIGURES,
};
_Static_assert(FIGURE_SESSIONS + SESSION_CAUSES == FIGURE_PRIMARY, "a new cause needs a new place in the file");

enum figure_rule {
    RULE_MEAN,
    RULE_HIGHEST,
    RULE_LOWEST,
};

extern const struct figure_row {
    const char *name;
    enum figure_rule within, across; /* a minute, and several minutes */
    const char *metric, *help;       /* NULL none */
} figure_rows[FIGURES];

struct figures { /* starts zeroed */
    struct measure {
        double value;
        double seconds; /* for which it was measured; 0: unknown */
    } of[FIGURES];
};

struct sample {
    uint64_t minute; /* since 1970 */
    struct figures figures;
    json_t *events;  /* an array, oldest first; NULL none */
    json_t *details; /* for each list of details_add(), its rows by their ID; NULL none */
};

/* Adds a measurement within one minute. */
void figures_note(struct figures *figures, enum figure figure, double value, double seconds);
/* Adds another minute, or another part of the same one. */
void figures_merge(struct figures *figures, const struct figures *other);
json_t *measure_json(const struct measure *measure); /* null if it is unknown */

/* Takes `row`. If the list has one for `identity`, their numbers are added up; of "longest_ms", "sessions", "blocks"
 * and "severity" the higher one stays. What a client has chosen belongs in the row's "quote". */
void details_add(json_t **details, const char *list, const char *identity, json_t *row);
void details_merge(json_t **details, const json_t *other);
/* Keeps the costliest rows, in that order: so many statements and errors, and so many rows of each other list. */
void details_trim(json_t *details, size_t of_long_lists, size_t of_others);
/* Removes what may be a secret from the statements, and shortens them. It is slow, and must precede any output. */
void details_redact(json_t *details);

/* What matters least goes first where room is short. */
enum event_rank {
    EVENT_OF_STATE,
    EVENT_OF_FINDING,
    EVENT_OF_CLUSTER,
    EVENT_RANKS,
};
enum event_rank event_rank_of(const json_t *event);
void events_drop_one(json_t *events);

void sample_close(struct sample *sample);

/* ---- sample_file.c ---- */

#define SAMPLE_FILE "activity-history"

/* Returns a descriptor for reading, or -1. */
int sample_file_open(const char *path);
enum sample_parts {
    READ_FIGURES,
    READ_EVENTS, /* and the figures */
    READ_ALL,
};
/* False if the file has no intact sample of that minute. Otherwise close *ret. */
bool sample_file_read(int fd, uint64_t minute, enum sample_parts parts, struct sample *ret);
/* Adds the sample to what the file has of its minute, and may shorten it. Returns 0 or an errno value. */
int sample_file_write(const char *path, struct sample *sample);

/* ---- summary.c ---- */

struct period {
    uint64_t first, end, step; /* minutes; `end` is not part of it */
    bool details;
};

/* The lists of GET /samples. `current` is not in the file yet. */
json_t *summary_of(const char *path, const struct period *period, const struct sample *current);

struct disk_forecast {
    unsigned hours;          /* that it rests on; 0: too few */
    uint64_t bytes_per_hour; /* 0: the free space does not shrink */
};
/* From the week up to this sample. */
struct disk_forecast summary_of_disk(const char *path, const struct sample *newest);

#endif
