/* What a sample holds, and how two are added up. */

#include "sample.h"

#include "pgquorum/agent/support.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    ROWS_MAX = 200, /* of one list; then the cheaper half goes */
    STATEMENT_HEAD = 90,
    STATEMENT_TAIL = 130, /* a generated statement names its table after many columns */
};

/* Sessions and CPU show the worst minute, so that a short queue does not vanish from the chart of a week. */
const struct figure_row figure_rows[FIGURES] = {
    [FIGURE_SESSIONS + SESSION_ON_CPU] = {"sessions_cpu", RULE_MEAN, RULE_HIGHEST, "pgquorum_sessions_on_cpu",
                                          "Sessions that ran or waited for a CPU, as the last minute's mean."},
    [FIGURE_SESSIONS + SESSION_ON_DISK] = {"sessions_disk", RULE_MEAN, RULE_HIGHEST, "pgquorum_sessions_on_disk",
                                           "Sessions that waited for the disk, as the last minute's mean."},
    [FIGURE_SESSIONS + SESSION_ON_LOCK] = {"sessions_lock", RULE_MEAN, RULE_HIGHEST, "pgquorum_sessions_on_lock",
                                           "Sessions that waited for a lock, as the last minute's mean."},
    [FIGURE_SESSIONS + SESSION_ON_STANDBY] = {"sessions_standby", RULE_MEAN, RULE_HIGHEST,
                                              "pgquorum_sessions_on_standby",
                                              "Commits that waited for a standby, as the last minute's mean."},
    [FIGURE_SESSIONS + SESSION_ON_OTHER] = {"sessions_other", RULE_MEAN, RULE_HIGHEST, "pgquorum_sessions_on_other",
                                            "Sessions that waited for anything else, as the last minute's mean."},
    [FIGURE_SESSIONS + SESSION_ON_CLIENT] = {"sessions_client", RULE_MEAN, RULE_HIGHEST, "pgquorum_sessions_on_client",
                                             "Sessions that were idle in a transaction, as the last minute's mean."},
    [FIGURE_PRIMARY] = {"primary", RULE_MEAN, RULE_MEAN, NULL, NULL},
    [FIGURE_COMMITS] = {"commits_per_second", RULE_MEAN, RULE_MEAN, "pgquorum_commits_per_second",
                        "Commits on this node in the last minute, per second."},
    [FIGURE_ERRORS] = {"errors_per_second", RULE_MEAN, RULE_MEAN, "pgquorum_errors_per_second",
                       "Errors in this node's PostgreSQL log in the last minute, per second."},
    [FIGURE_ROWS_READ] = {"rows_read_per_second", RULE_MEAN, RULE_MEAN, "pgquorum_rows_read_per_second",
                          "Rows that scans have read in the last minute, per second. Needs PostgreSQL 15."},
    [FIGURE_CONNECTIONS] = {"connections", RULE_HIGHEST, RULE_HIGHEST, "pgquorum_connections",
                            "The most client connections in the last minute."},
    [FIGURE_CONNECTION_LIMIT] = {"connection_limit", RULE_LOWEST, RULE_LOWEST, "pgquorum_connection_limit",
                                 "Connections that ordinary roles may open."},
    [FIGURE_REPLAY_LAG] = {"replay_lag_bytes", RULE_HIGHEST, RULE_HIGHEST, "pgquorum_replay_lag_bytes",
                           "The highest replay lag of this standby in the last minute."},
    [FIGURE_CPU] = {"cpu_percent", RULE_MEAN, RULE_HIGHEST, "pgquorum_host_cpu_percent",
                    "How busy this host's CPUs were in the last minute."},
    [FIGURE_DISK_FREE] = {"disk_free_bytes", RULE_LOWEST, RULE_LOWEST, "pgquorum_disk_free_bytes",
                          "The least free space in the last minute, on the fuller of the data and WAL disks."},
    [FIGURE_DISK_SIZE] = {"disk_size_bytes", RULE_LOWEST, RULE_LOWEST, "pgquorum_disk_size_bytes",
                          "Size of that disk."},
    [FIGURE_PRIMARY_WAL] = {"primary_wal_bytes_per_second", RULE_MEAN, RULE_MEAN, NULL, NULL},
    [FIGURE_PRIMARY_COMMITS] = {"primary_commits_per_second", RULE_MEAN, RULE_MEAN, NULL, NULL},
    [FIGURE_PRIMARY_CONNECTIONS] = {"primary_connections", RULE_HIGHEST, RULE_HIGHEST, NULL, NULL},
    [FIGURE_PRIMARY_WAITING] = {"primary_waiting", RULE_MEAN, RULE_HIGHEST, NULL, NULL},
};

/* ---- figures ---- */

static void measure_add(struct measure *sum, enum figure_rule rule, struct measure part)
{
    if (!isfinite(part.value) || !isfinite(part.seconds) || part.seconds <= 0)
        return;
    if (sum->seconds == 0)
        sum->value = part.value;
    else if (rule == RULE_MEAN)
        sum->value += (part.value - sum->value) * part.seconds / (sum->seconds + part.seconds);
    else if (rule == RULE_HIGHEST)
        sum->value = fmax(sum->value, part.value);
    else
        sum->value = fmin(sum->value, part.value);
    sum->seconds += part.seconds;
}

void figures_note(struct figures *figures, enum figure figure, double value, double seconds)
{
    measure_add(&figures->of[figure], figure_rows[figure].within, (struct measure){value, seconds});
}

void figures_merge(struct figures *figures, const struct figures *other)
{
    for (enum figure figure = 0; figure < FIGURES; figure++)
        measure_add(&figures->of[figure], figure_rows[figure].across, other->of[figure]);
}

json_t *measure_json(const struct measure *measure)
{
    double rounded = round(measure->value * 100) / 100;

    if (measure->seconds == 0)
        return json_null();
    if (rounded >= 100 || rounded == floor(rounded))
        return json_integer(llround(rounded));
    return json_real(rounded);
}

/* ---- details ---- */

static json_t *object_in(json_t *parent, const char *key)
{
    if (!json_is_object(json_object_get(parent, key)))
        json_object_set_new(parent, key, json_object());
    return json_object_get(parent, key);
}

/* The texts are those of the moment with the most sessions. */
static void merge_row(json_t *row, const json_t *other)
{
    static const char *const highest[] = {"longest_ms", "sessions", "blocks", "severity", NULL};
    bool is_worse = member_count(other, "sessions") > member_count(row, "sessions");

    EACH_PAIR(other, key, value) {
        uint64_t had = member_count(row, key), more = member_count(other, key);

        if (json_object_get(row, key) == NULL || (is_worse && same_text(key, "quote")))
            json_object_set_new(row, key, json_deep_copy(value));
        else if (same_text(key, "causes"))
            merge_row(object_in(row, key), value);
        else if (json_is_integer(value) && text_listed(highest, key))
            json_object_set_new(row, key, json_integer((json_int_t)(had > more ? had : more)));
        else if (json_is_integer(value))
            json_object_set_new(row, key, json_integer((json_int_t)had + (json_int_t)more));
    }
}

struct ranked {
    const char *id;
    json_t *row;
};

static int compare_costs(const void *left, const void *right)
{
    static const char *const keys[] = {"blocks", "severity", "seconds", "count", "longest_ms", NULL};
    const struct ranked *a = left, *b = right;

    for (const char *const *key = keys; *key != NULL; key++) {
        uint64_t of_a = member_count(a->row, *key), of_b = member_count(b->row, *key);

        if (of_a != of_b)
            return of_a > of_b ? -1 : 1;
    }
    return strcmp(a->id, b->id);
}

static void trim_list(json_t *details, const char *list, size_t max)
{
    const json_t *rows = json_object_get(details, list);
    struct ranked *ranked = calloc(json_object_size(rows) + 1, sizeof(*ranked));
    json_t *kept = json_object();
    size_t nr = 0;

    if (ranked != NULL) {
        EACH_PAIR(rows, id, row)
            ranked[nr++] = (struct ranked){id, row};
        qsort(ranked, nr, sizeof(*ranked), compare_costs);
    }
    for (size_t i = 0; i < nr && i < max; i++)
        json_object_set(kept, ranked[i].id, ranked[i].row);
    json_object_set_new(details, list, kept);
    free(ranked);
}

static void add_row(json_t **details, const char *list, const char *id, const json_t *row)
{
    if (*details == NULL)
        *details = json_object();
    if (json_object_size(object_in(*details, list)) >= ROWS_MAX)
        trim_list(*details, list, ROWS_MAX / 2);
    merge_row(object_in(object_in(*details, list), id), row);
}

void details_add(json_t **details, const char *list, const char *identity, json_t *row)
{
    char id[sizeof("ffffffff")];

    snprintf(id, sizeof(id), "%08" PRIx32, crc32c(0, identity, strlen(identity)));
    if (row != NULL)
        add_row(details, list, id, row);
    json_decref(row);
}

void details_merge(json_t **details, const json_t *other)
{
    EACH_PAIR(other, list, rows) {
        EACH_PAIR(rows, id, row)
            add_row(details, list, id, row);
    }
}

void details_trim(json_t *details, size_t of_long_lists, size_t of_others)
{
    static const char *const long_lists[] = {"statements", "errors", NULL};

    EACH_KEY(details, list)
        trim_list(details, list, text_listed(long_lists, list) ? of_long_lists : of_others);
}

static size_t character_start(const char *text, size_t at)
{
    while (at > 0 && ((unsigned char)text[at] & 0xc0) == 0x80)
        at--;
    return at;
}

static json_t *shortened(const char *text)
{
    size_t len = strlen(text);

    if (len <= STATEMENT_HEAD + STATEMENT_TAIL)
        return json_string(text);
    return json_sprintf("%.*s ... %s", (int)character_start(text, STATEMENT_HEAD), text,
                        text + character_start(text, len - STATEMENT_TAIL));
}

void details_redact(json_t *details)
{
    EACH_PAIR(json_object_get(details, "statements"), id, row) {
        json_t *quote = json_object_get(row, "quote");
        json_auto_t *redacted = support_statement(member_text(quote, "query"));

        json_object_del(quote, "query");
        if (json_is_string(redacted))
            json_add(quote, "query", shortened(json_string_value(redacted)));
    }
}

/* ---- events ---- */

enum event_rank event_rank_of(const json_t *event)
{
    if (json_given(event, "began") != NULL || json_given(event, "resolved") != NULL ||
        json_given(event, "done") != NULL || json_given(event, "reinit_dropped") != NULL)
        return EVENT_OF_FINDING;
    return json_given(event, "to") != NULL ? EVENT_OF_STATE : EVENT_OF_CLUSTER;
}

/* The last of the lowest rank goes, because the first events of an incident are nearest to its cause. */
void events_drop_one(json_t *events)
{
    size_t least = 0;

    EACH_ITEM_AT(events, i, event) {
        if (event_rank_of(event) <= event_rank_of(json_array_get(events, least)))
            least = i;
    }
    json_array_remove(events, least);
}

void sample_close(struct sample *sample)
{
    json_replace(&sample->events, NULL);
    json_replace(&sample->details, NULL);
}
