/* `pgquorum history` has one line for each timeline that has ended. With --phases it shows how long each change of
 * primary took. A member may know only some changes, so the reports of all reachable members are merged. */

#include "cli/client/request.h"
#include "cli/internal.h"
#include "pgquorum/agent/primary_change.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/timeline.h"

#include <string.h>

enum { COLUMN_TIMELINE = 0,
       COLUMN_REASON = 2 };

static json_int_t epoch_of(const json_t *change)
{
    return json_integer_value(json_object_get(change, "epoch"));
}

/* Keeps `all` sorted by epoch. Of several reports of one change, that of the new primary counts. */
static void merge(json_t *all, json_t *change, const char *reporter)
{
    size_t at = 0;

    while (at < json_array_size(all) && epoch_of(json_array_get(all, at)) < epoch_of(change))
        at++;
    if (at == json_array_size(all) || epoch_of(json_array_get(all, at)) != epoch_of(change))
        json_array_insert(all, at, change);
    else if (member_is(change, "to", reporter))
        json_array_set(all, at, change);
}

/* NULL if no member has answered. */
static json_t *collect(const struct cli *cli, const struct cluster *c)
{
    json_t *all = NULL;

    EACH_OF(c->api.members, c->api.members_nr, member) {
        bool reachable = member->state != API_UNREACHABLE;
        json_auto_t *answer = reachable ? member_get_json(cli, member, "/changes") : NULL;

        if (all == NULL && json_is_array(answer))
            all = json_array();
        for (size_t k = 0; k < json_array_size(answer); k++)
            merge(all, json_array_get(answer, k), member->name);
    }
    return all;
}

static int history_phases(const struct cli *cli, const struct cluster *c, enum format format)
{
    static const struct column columns[] = {
        {"Timestamp", false, NULL},
        {"From", false, NULL},
        {"To", false, NULL},
        {"Cause", false, NULL},
        {"Detect", true, NULL},
        {"Fence", true, NULL},
        {"Elect", true, NULL},
        {"Promote", true, NULL},
        {"Route", true, NULL},
        {"Total", true, NULL},
    };
    json_auto_t *all = collect(cli, c), *rows = NULL;

    if (all == NULL)
        return cli_error(cli, "no member answers GET /changes");
    if (format == FORMAT_JSON || format == FORMAT_YAML) {
        objects_print(cli->io.out, format, json_incref(all));
        return 0;
    }
    rows = json_array();
    EACH_ITEM(all, change) {
        const json_t *ms = json_object_get(change, "phases_ms");

        json_array_append_new(rows, json_pack("[s,s,s,s,O?,O?,O?,O?,O?,O?]", member_text(change, "time"),
                                              member_text(change, "from"), member_text(change, "to"),
                                              member_text(change, "cause"), json_object_get(ms, "detect"),
                                              json_object_get(ms, "fence"), json_object_get(ms, "elect"),
                                              json_object_get(ms, "promote"), json_object_get(ms, "route"),
                                              json_object_get(change, "total_ms")));
    }
    table_print(cli->io.out, format, "Changes of primary, in milliseconds", columns,
                sizeof(columns) / sizeof(columns[0]), rows);
    return 0;
}

static void describe_cause(const json_t *changes, json_int_t timeline, char ret[REASON_LEN])
{
    snprintf(ret, REASON_LEN, "promotion");
    EACH_ITEM(changes, change) {
        const char *fault = member_text(change, "fault");

        if ((json_int_t)member_count(change, "from_timeline") == timeline &&
            (json_int_t)member_count(change, "timeline") != timeline)
            snprintf(ret, REASON_LEN, "%s%s%s", change_cause_text(member_text(change, "cause")),
                     fault[0] != '\0' ? ": " : "", fault);
    }
}

/* PostgreSQL records the same reason for every promotion, so people get the cause that the members remember. */
static void name_causes(const struct cli *cli, const struct cluster *c, json_t *rows)
{
    json_auto_t *changes = json_array_size(rows) > 0 ? collect(cli, c) : NULL;

    EACH_ITEM(rows, row) {
        const char *reason = json_string_value(json_array_get(row, COLUMN_REASON));
        const char *usual = reason != NULL ? strstr(reason, HISTORY_PROMOTION_REASON) : NULL;
        char cause[REASON_LEN];

        describe_cause(changes, json_integer_value(json_array_get(row, COLUMN_TIMELINE)), cause);
        if (usual != NULL)
            json_array_set_new(row, COLUMN_REASON, json_sprintf("%.*s%s", (int)(usual - reason), reason, cause));
    }
}

static json_t *history_rows(const json_t *history)
{
    json_t *rows = json_array();

    EACH_ITEM(history, line) {
        json_t *row = json_array();

        for (size_t j = 0; j < 5; j++) {
            json_t *cell = json_array_get(line, j);

            json_array_append_new(row, cell == NULL || json_is_null(cell) ? json_string("") : json_incref(cell));
        }
        json_array_append_new(rows, row);
    }
    return rows;
}

int history_verb(struct cli *cli)
{
    static const struct column columns[] = {{"TL", true, NULL},
                                            {"LSN", true, NULL},
                                            {"Reason", false, NULL},
                                            {"Timestamp", false, NULL},
                                            {"New Leader", false, NULL}};
    json_auto_t *history = NULL, *rows = NULL;
    enum format format;
    cluster_auto c = {0};
    int rv = format_get(cli, &format);

    if (rv == 0)
        rv = cluster_find(cli, cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, &c);
    if (rv != 0)
        return rv;
    if (cli_flag(cli, "phases"))
        return history_phases(cli, &c, format);
    cluster_say_quorum(cli, &c);
    history = request_read(cli, &c, "/history", JSON_ARRAY, "the history");
    if (history == NULL)
        return 1;
    rows = history_rows(history);
    if (format == FORMAT_PRETTY)
        name_causes(cli, &c, rows);
    table_print(cli->io.out, format, NULL, columns, sizeof(columns) / sizeof(columns[0]), rows);
    return 0;
}
