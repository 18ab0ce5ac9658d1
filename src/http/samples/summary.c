/* Reads the activity history: a period for GET /samples, and the trend of the free disk space. It blocks. */

#include "sample.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"

#include <assert.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

enum {
    EVENTS_OF_A_RANK = 100,
    ROWS_SHOWN = 10,
    HOUR_MINUTES = 60,
    WEEK_HOURS = WEEK_MINUTES / HOUR_MINUTES,
    TREND_HOURS_MIN = 6, /* a new server first fills pg_wal */
};

/* ---- a period ---- */

struct summary {
    json_t *figures; /* for each name an array, with one value for each step */
    struct figures of_step;
    json_t *events[EVENT_RANKS]; /* the newest */
    uint64_t events_omitted;
    json_t *details;
};

static void add_events(struct summary *s, const json_t *events)
{
    EACH_ITEM(events, event) {
        json_t *list = s->events[event_rank_of(event)];

        json_array_append(list, event);
        if (json_array_size(list) > EVENTS_OF_A_RANK) {
            json_array_remove(list, 0);
            s->events_omitted++;
        }
    }
}

/* A row keeps the time of the first minute that has it. */
static void add_details(struct summary *s, const struct sample *sample)
{
    EACH_PAIR(sample->details, list, rows) {
        EACH_PAIR(rows, id, row)
            json_add(row, "time", json_time(sample->minute * MINUTE_S * 1000000, 'T'));
    }
    details_merge(&s->details, sample->details);
}

static void add_sample(struct summary *s, const struct period *period, const struct sample *sample)
{
    figures_merge(&s->of_step, &sample->figures);
    add_events(s, sample->events);
    if (period->details)
        add_details(s, sample);
}

static void end_step(struct summary *s)
{
    for (enum figure figure = 0; figure < FIGURES; figure++) {
        json_t *values = json_object_get(s->figures, figure_rows[figure].name);

        json_array_append_new(values, measure_json(&s->of_step.of[figure]));
    }
    s->of_step = (struct figures){0};
}

/* Merges the ranks by time. All times are written in UTC, so their texts can be compared. */
static json_t *events_json(const struct summary *s)
{
    json_t *all = json_array();

    for (int rank = EVENT_RANKS - 1; rank >= 0; rank--) {
        EACH_ITEM(s->events[rank], event) {
            size_t at = json_array_size(all);

            while (at > 0 && strcmp(member_text(json_array_get(all, at - 1), "time"), member_text(event, "time")) > 0)
                at--;
            json_array_insert(all, at, event);
        }
    }
    return all;
}

static void add_lists(json_t *document, json_t *details)
{
    static const char *const lists[] = {"statements", "waits", "errors", "findings", NULL};

    details_trim(details, ROWS_SHOWN, ROWS_SHOWN);
    for (const char *const *list = lists; *list != NULL; list++) {
        json_t *rows = json_array();

        EACH_PAIR(json_object_get(details, *list), id, row) {
            if (json_object_del(row, "blocks") == 0)
                json_add(row, "blocks", json_true());
            if (json_given(row, "severity") != NULL)
                json_add_text(row, "level", member_count(row, "severity") == FINDING_WRONG ? "wrong" : "risk");
            json_object_del(row, "severity");
            json_array_append(rows, row);
        }
        json_add(document, *list, rows);
    }
}

json_t *summary_of(const char *path, const struct period *period, const struct sample *current)
{
    struct summary s = {.figures = json_object()};
    fd_auto fd = sample_file_open(path);
    struct sample stored;
    json_t *document;

    assert(period->step > 0);
    for (enum figure figure = 0; figure < FIGURES; figure++)
        json_add(s.figures, figure_rows[figure].name, json_array());
    for (enum event_rank rank = 0; rank < EVENT_RANKS; rank++)
        s.events[rank] = json_array();
    for (uint64_t minute = period->first; minute < period->end; minute++) {
        if (sample_file_read(fd, minute, period->details ? READ_ALL : READ_EVENTS, &stored))
            add_sample(&s, period, &stored);
        sample_close(&stored);
        if (minute == current->minute)
            add_sample(&s, period, current);
        if ((minute + 1 - period->first) % period->step == 0 || minute + 1 == period->end)
            end_step(&s);
    }
    document = json_pack("{s:o, s:o, s:I}", "figures", s.figures, "events", events_json(&s), "events_omitted",
                         (json_int_t)s.events_omitted);
    if (period->details)
        add_lists(document, s.details);
    json_decref(s.details);
    for (enum event_rank rank = 0; rank < EVENT_RANKS; rank++)
        json_decref(s.events[rank]);
    return document;
}

/* ---- the disk ---- */

static int compare_doubles(const void *left, const void *right)
{
    double a = *(const double *)left, b = *(const double *)right;

    return (a > b) - (a < b);
}

/* Some file systems, such as ZFS, report a size that varies a little. */
static bool same_disk(const struct sample *a, const struct sample *b)
{
    double size = a->figures.of[FIGURE_DISK_SIZE].value;

    return fabs(size - b->figures.of[FIGURE_DISK_SIZE].value) <= size / 20;
}

/* The rate is the median of the rates between all pairs of hours. A nightly job counts in it, but a file that was there
 * for a few hours does not. Only the hours since the disk got its present size are used. */
struct disk_forecast summary_of_disk(const char *path, const struct sample *newest)
{
    struct {
        double free;
        unsigned hours_ago;
    } points[WEEK_HOURS];
    fd_auto fd = sample_file_open(path);
    struct disk_forecast forecast = {0};
    size_t nr = 0, rates_nr = 0;
    struct sample stored;
    double *rates;

    for (unsigned ago = 0; ago < WEEK_HOURS && ago * HOUR_MINUTES <= newest->minute; ago++) {
        if (!sample_file_read(fd, newest->minute - ago * HOUR_MINUTES, READ_FIGURES, &stored) ||
            stored.figures.of[FIGURE_DISK_SIZE].seconds == 0)
            continue;
        if (!same_disk(&stored, newest))
            break;
        points[nr].free = stored.figures.of[FIGURE_DISK_FREE].value;
        points[nr++].hours_ago = ago;
    }
    rates = nr > TREND_HOURS_MIN ? calloc(nr * nr / 2, sizeof(*rates)) : NULL;
    if (rates == NULL)
        return forecast;
    for (size_t older = 1; older < nr; older++) {
        for (size_t newer = 0; newer < older; newer++) {
            rates[rates_nr++] =
                (points[older].free - points[newer].free) / (points[older].hours_ago - points[newer].hours_ago);
        }
    }
    qsort(rates, rates_nr, sizeof(*rates), compare_doubles);
    forecast.hours = points[nr - 1].hours_ago;
    forecast.bytes_per_hour = rates[rates_nr / 2] > 0 ? (uint64_t)rates[rates_nr / 2] : 0;
    free(rates);
    return forecast;
}
