/* `pgquorum activity --since`: reads the members' activity history (GET /samples), and turns it into tables. */

#include "activity.h"

#include "cli/internal.h"
#include "disks.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/timestamp.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

enum {
    MINUTE_S = 60,
    HOUR_S = 3600,
    WEEK_S = 7 * 24 * HOUR_S,
    ROWS_MAX = 30,
    READ_MS = 10000,
};

/* ---- reading ---- */

static int64_t step_for(int64_t span_s)
{
    static const int64_t minutes[] = {1, 2, 5, 10, 15, 30, 60, 120, 180, 360};
    size_t i = 0;

    while (i + 1 < LENGTH_OF(minutes) && minutes[i] * MINUTE_S * ROWS_MAX < span_s - MINUTE_S)
        i++;
    return minutes[i] * MINUTE_S;
}

/* NULL with a note. */
static json_t *read_member(const struct cli *cli, const struct api_member *member, const char *path, json_t *notes)
{
    call_auto call = {.errmsg = "its address is unknown"};
    char base[URL_LEN];
    bool answered = member_base(member, base) && cli_call(cli, base, "GET", path, NULL, READ_MS, &call);
    json_auto_t *answer = answered ? json_from_text(buf_cstr(&call.answer)) : NULL;
    const char *why = answered ? buf_cstr(&call.answer) : call.errmsg;

    if (json_given(answer, "write_error") != NULL) {
        json_array_append_new(
            notes, json_sprintf("%s cannot write its history: %s", member->name, member_text(answer, "write_error")));
    }
    if (json_given(answer, "figures") != NULL)
        return json_incref(answer);
    json_array_append_new(notes, json_sprintf("No history of %s: %.200s", member->name, why));
    return NULL;
}

static bool has_been_primary(const json_t *history)
{
    EACH_ITEM(json_object_get(json_object_get(history, "figures"), "primary"), share) {
        if (json_number_value(share) > 0)
            return true;
    }
    return false;
}

json_t *activity_past_read(const struct cli *cli, const struct cluster *c, const char *name,
                           const struct cli_period *period)
{
    int64_t since = period->since_s != 0 ? period->since_s : MAX(0, period->until_s - HOUR_S);
    json_auto_t *all = json_array(), *primaries = json_array();
    json_t *notes = json_array();
    char path[REASON_LEN];

    if (since < period->until_s - WEEK_S - MINUTE_S)
        json_array_append_new(notes, json_string("The history holds one week"));
    snprintf(path, sizeof(path), "/samples?since=%" PRId64 "&until=%" PRId64 "&step=%" PRId64 "&details=true", since,
             period->until_s, step_for(period->until_s - since));
    EACH_OF(c->api.members, c->api.members_nr, member) {
        bool is_wanted = name == NULL || same_text(member->name, name);
        json_t *history = is_wanted ? read_member(cli, member, path, notes) : NULL;

        if (has_been_primary(history))
            json_array_append(primaries, history);
        json_array_append_new(all, history);
    }
    return json_pack("{s:O, s:o}", "members", json_array_size(primaries) > 0 ? primaries : all, "notes", notes);
}

/* ---- tables ---- */

static json_t *local_time(const char *iso, int64_t later_s, const char *format)
{
    struct timestamp parts;
    char text[TIMESTAMP_LEN] = "";
    struct tm tm;
    int64_t us;

    if (timestamp_parse(iso, &parts, &us) && localtime_r(&(time_t){us / 1000000 + later_s}, &tm) != NULL)
        strftime(text, sizeof(text), format, &tm);
    return json_string(text);
}

static const json_t *figure_at(const json_t *history, const char *name, size_t step)
{
    const json_t *value = json_array_get(json_object_get(json_object_get(history, "figures"), name), step);

    return json_is_number(value) ? value : NULL;
}

/* NULL if the agent did not run then. */
static json_t *step_row(const json_t *history, size_t step)
{
    static const struct {
        const char *column, *figure;
        bool is_size;
    } cells[] = {
        {"commits/s", "commits_per_second", false},
        {"errors/s", "errors_per_second", false},
        {"rows/s", "rows_read_per_second", false},
        {"connections", "connections", false},
        {"on_cpu", "sessions_cpu", false},
        {"on_disk", "sessions_disk", false},
        {"on_lock", "sessions_lock", false},
        {"on_standby", "sessions_standby", false},
        {"cpu%", "cpu_percent", false},
        {"lag", "replay_lag_bytes", true},
        {"free", "disk_free_bytes", true},
    };
    char text[NAME_LEN];
    json_t *row;

    if (figure_at(history, "primary", step) == NULL)
        return NULL;
    row = json_object();
    json_add(row, "time",
             local_time(member_text(history, "since"), (int64_t)(step * member_count(history, "step")), "%a %H:%M"));
    EACH_OF(cells, LENGTH_OF(cells), cell) {
        const json_t *figure = figure_at(history, cell->figure, step);
        double value = json_number_value(figure);

        if (figure == NULL)
            continue;
        if (cell->is_size)
            size_in_words((uint64_t)value, text);
        else
            snprintf(text, sizeof(text), "%.*f", json_is_real(figure) && value < 10 ? 1 : 0, value);
        json_add_text(row, cell->column, text);
    }
    return row;
}

/* The finding's own sentence describes the fault as it was, so it would contradict the event. */
static json_t *resolved_text(const json_t *finding)
{
    const char *about = member_text(finding, "about");

    return json_sprintf("resolved: %s%s%s", member_text(finding, "code"), about[0] != '\0' ? " of " : "", about);
}

static json_t *done_text(const json_t *event)
{
    if (member_is(event, "done", "restart"))
        return json_sprintf("PostgreSQL on %s has restarted", member_text(event, "member"));
    if (member_is(event, "done", "base_backup"))
        return json_sprintf("%s runs on a new base backup", member_text(event, "member"));
    return json_sprintf("automatic failover was %s", member_is(event, "done", "pause") ? "paused" : "resumed");
}

static json_t *event_text(const json_t *event)
{
    const json_t *change = json_given(event, "change"), *began = json_given(event, "began");
    const char *member = member_text(event, "member");

    if (change != NULL) {
        return json_sprintf("the primary changed from %s to %s (%s)", member_text(change, "from"),
                            member_text(change, "to"), member_text(change, "cause"));
    }
    if (began != NULL)
        return json_sprintf("%s: %s", member_is(began, "level", "risk") ? "risk" : "wrong", member_text(began, "what"));
    if (json_given(event, "resolved") != NULL)
        return resolved_text(json_given(event, "resolved"));
    if (json_given(event, "done") != NULL)
        return done_text(event);
    if (json_given(event, "reinit_dropped") != NULL) {
        return json_sprintf("%s was not reinitialized and keeps its data, because %s", member,
                            member_text(event, "reinit_dropped"));
    }
    if (json_given(event, "agent") != NULL)
        return json_sprintf("the agent of %s %s", member, member_text(event, "agent"));
    return json_sprintf("%s: %s -> %s", member, member_text(event, "from"), member_text(event, "to"));
}

static const char *main_cause(const json_t *statement)
{
    const json_t *causes = json_object_get(statement, "causes");
    const char *most = "";

    if (member_flag(statement, "blocks"))
        return "blocks others";
    EACH_KEY(causes, cause) {
        if (member_count(causes, cause) > member_count(causes, most))
            most = cause;
    }
    return most;
}

/* Without a login, the quote is a text that says so. */
static json_t *detail_rows(const json_t *history, const char *list)
{
    json_t *rows = json_deep_copy(json_object_get(history, list));

    EACH_ITEM(rows, row) {
        json_t *quote = json_object_get(row, "quote");

        if (json_is_string(quote))
            json_object_set(row, "what", quote);
        (void)json_object_update(row, quote);
        json_add(row, "first", local_time(member_text(row, "time"), 0, "%a %H:%M"));
        json_add_text(row, "mostly", main_cause(row));
        json_object_set(row, "statement", json_object_get(row, json_is_string(quote) ? "quote" : "query"));
    }
    return rows;
}

json_t *activity_past_tables(const json_t *history)
{
    static const char *const lists[] = {"statements", "waits", "errors", "findings"};
    json_t *steps = json_array(), *events = json_array();
    json_t *tables = json_pack("{s:o, s:o}", "steps", steps, "events", events);

    if (tables == NULL)
        return NULL;
    for (size_t i = 0; i < json_array_size(json_object_get(json_object_get(history, "figures"), "primary")); i++)
        json_array_append_new(steps, step_row(history, i));
    EACH_ITEM(json_object_get(history, "events"), event) {
        json_t *time;

        if (member_flag(json_given(event, "began"), "planned") || member_flag(json_given(event, "resolved"), "planned"))
            continue;
        time = local_time(member_text(event, "time"), 0, "%a %T");
        json_array_append_new(events, json_pack("{s:o, s:o}", "time", time, "what", event_text(event)));
    }
    EACH_OF(lists, LENGTH_OF(lists), list) {
        json_add(tables, *list, detail_rows(history, *list));
    }
    return tables;
}
