#include "wal_bursts.h"

#include "pgquorum/base/array.h"
#include "wal_changes.h"

#include <assert.h>
#include <search.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

enum { STANDS_OUT_FACTOR = 4 }; /* times the rows of the burst's average commit */

/* ---- series ---- */

static int compare_series(const void *a, const void *b)
{
    return memcmp(a, b, offsetof(struct series, file) + sizeof(uint32_t));
}

static struct series empty_series(const struct change *change)
{
    return (struct series){
        .kind = change->kind, .database = change->database, .tablespace = change->tablespace, .file = change->id};
}

static struct series *find_series(const struct wal_bursts *b, const struct change *change)
{
    struct series key = empty_series(change);
    void **node = tfind(&key, &b->tree, compare_series);

    return node != NULL ? *node : NULL;
}

/* NULL without memory. */
static struct series *ensure_series(struct wal_bursts *b, const struct change *change)
{
    struct series *series = find_series(b, change);

    if (series != NULL)
        return series;
    series = malloc(sizeof(*series));
    if (series == NULL)
        return NULL;
    *series = empty_series(change);
    if (tsearch(series, &b->tree, compare_series) == NULL) {
        free(series);
        return NULL;
    }
    series->next = b->first;
    b->first = series;
    return series;
}

static void free_series(void *series)
{
    free(((struct series *)series)->kept);
    free(series);
}

void wal_bursts_close(struct wal_bursts *b)
{
    tdestroy(b->tree, free_series);
    *b = (struct wal_bursts){0};
}

/* ---- reading ---- */

/* Of equal bursts, the older counts as smaller. */
static bool is_smaller(const struct burst *a, const struct burst *b)
{
    if (a->is_large != b->is_large)
        return b->is_large;
    return a->rows != b->rows ? a->rows < b->rows : a->first_lsn < b->first_lsn;
}

/* Returns whether a large burst is lost. */
static bool replace_smallest(struct series *series, const struct burst *burst)
{
    struct burst *smallest = series->kept;
    bool loses_large;

    for (struct burst *kept = series->kept; kept < series->kept + series->kept_nr; kept++) {
        if (is_smaller(kept, smallest))
            smallest = kept;
    }
    loses_large = burst->is_large && smallest->is_large;
    if (is_smaller(smallest, burst))
        *smallest = *burst;
    return loses_large;
}

static bool end_burst(struct wal_changes *w, struct series *series)
{
    struct burst burst = series->open;

    series->open = (struct burst){0};
    burst.is_large = burst.commits >= BURST_COMMITS_MIN && burst.rows >= w->min_rows;
    if (!(burst.is_large || burst.is_shared) || burst.last_us < w->since_us)
        return true;
    if (series->kept == NULL)
        series->kept = calloc(BURSTS_KEPT, sizeof(*series->kept));
    if (series->kept == NULL)
        return false;
    if (series->kept_nr < BURSTS_KEPT)
        series->kept[series->kept_nr++] = burst;
    else
        w->bursts.left_out += replace_smallest(series, &burst);
    return true;
}

static bool is_recent(uint64_t time_us, const struct found_commit *commit)
{
    return commit->time_us <= time_us + BURST_PAUSE_US;
}

bool wal_bursts_add(struct wal_changes *w, const struct found_commit *commit)
{
    struct burst begun = {
        .first_lsn = commit->lsn, .first_us = commit->time_us, .origin_lsn = commit->lsn, .origin_us = commit->time_us};

    for (const struct change *change = commit->changes; change != NULL; change = change->next) {
        struct series *series = ensure_series(&w->bursts, change);

        assert(change_counts_rows(change));
        if (series == NULL || (!is_recent(series->open.last_us, commit) && !end_burst(w, series)))
            return false;
        if (series->open.commits > 0 && is_recent(series->open.origin_us, commit) &&
            series->open.origin_lsn < begun.origin_lsn) {
            begun.origin_lsn = series->open.origin_lsn;
            begun.origin_us = series->open.origin_us;
        }
    }
    for (const struct change *change = commit->changes; change != NULL; change = change->next) {
        struct burst *burst = &find_series(&w->bursts, change)->open;

        if (burst->commits == 0)
            *burst = begun;
        burst->rows += change->count;
        burst->commits++;
        burst->is_shared = burst->is_shared || commit->changes->next != NULL;
        burst->last_lsn = commit->lsn;
        burst->last_us = commit->time_us;
    }
    return true;
}

bool wal_bursts_end_all(struct wal_changes *w)
{
    for (struct series *series = w->bursts.first; series != NULL; series = series->next) {
        if (!end_burst(w, series))
            return false;
    }
    return true;
}

/* ---- the results ---- */

bool wal_bursts_cover(const struct wal_bursts *b, const struct change *change, uint64_t lsn)
{
    const struct series *series = find_series(b, change);

    if (series == NULL)
        return false;
    EACH_OF(series->kept, series->kept_nr, burst) {
        if (burst->is_large && burst->first_lsn <= lsn && lsn <= burst->last_lsn)
            return change->count * burst->commits <= STANDS_OUT_FACTOR * burst->rows;
    }
    return false;
}

static bool add_burst(struct found_commit *entry, const struct series *series, const struct burst *burst)
{
    struct change *change = malloc(sizeof(*change));

    if (change == NULL)
        return false;
    *change = (struct change){.kind = series->kind,
                              .database = series->database,
                              .tablespace = series->tablespace,
                              .id = series->file,
                              .count = burst->rows,
                              .next = entry->changes};
    if (entry->changes == NULL || burst->first_lsn < entry->lsn) {
        entry->lsn = burst->first_lsn;
        entry->time_us = burst->first_us;
    }
    if (burst->last_us > entry->last_us)
        entry->last_us = burst->last_us;
    if (burst->commits > entry->burst_commits)
        entry->burst_commits = burst->commits;
    entry->changes = change;
    return true;
}

struct kept_burst {
    const struct series *series;
    const struct burst *burst;
};

/* Within an origin, the large bursts come first. */
static int compare_origins(const void *a, const void *b)
{
    const struct burst *left = ((const struct kept_burst *)a)->burst, *right = ((const struct kept_burst *)b)->burst;

    if (left->origin_lsn == right->origin_lsn)
        return right->is_large - left->is_large;
    return left->origin_lsn > right->origin_lsn ? 1 : -1;
}

static bool list_sorted(const struct kept_burst *all, size_t all_nr, struct found_commit **list)
{
    const struct burst *listed = NULL; /* the first of the newest entry */

    EACH_OF(all, all_nr, kept) {
        if (listed == NULL || kept->burst->origin_lsn != listed->origin_lsn) {
            struct found_commit *entry;

            if (!kept->burst->is_large)
                continue;
            entry = calloc(1, sizeof(*entry));
            if (entry == NULL)
                return false;
            entry->next = *list;
            *list = entry;
            listed = kept->burst;
        }
        if (!add_burst(*list, kept->series, kept->burst))
            return false;
    }
    return true;
}

bool wal_bursts_list(const struct wal_bursts *b, struct found_commit **list)
{
    struct kept_burst *all;
    size_t all_nr = 0;
    bool ok;

    for (const struct series *series = b->first; series != NULL; series = series->next)
        all_nr += series->kept_nr;
    all = calloc(all_nr + 1, sizeof(*all));
    if (all == NULL)
        return false;
    all_nr = 0;
    for (const struct series *series = b->first; series != NULL; series = series->next) {
        EACH_OF(series->kept, series->kept_nr, burst)
            all[all_nr++] = (struct kept_burst){series, burst};
    }
    qsort(all, all_nr, sizeof(*all), compare_origins);
    ok = list_sorted(all, all_nr, list);
    free(all);
    return ok;
}
