/* `pgquorum activity` shows why a server may be slow: its connections, lock waits, old transactions, costly statements
 * and large tables, which activity_read.c reads. The databases' commits and errors come from the agents. With
 * --since or --until it shows the past instead, which activity_past.c reads. */

#include "activity.h"

#include "cli/client/foreign.h"
#include "cli/client/superuser.h"
#include "cli/internal.h"
#include "cli/terminal/controls.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"

#include <string.h>

enum {
    COLUMNS_MAX = 12,
    ERRORS_SHOWN = 10,
    MESSAGE_WIDTH = 100,
    CELL_WIDTH = 24,
    QUERY_WIDTH = 48,
    LINE_WIDTH = 1000,
    OLD_TRANSACTION_S = 60,
};

/* The keys of the JSON document are the columns' titles too. */
static const struct section {
    const char *key, *title;
    const char *columns[COLUMNS_MAX + 1];
} sections[] = {
    {"applications",
     " Connections ",
     {"application", "role", "database", "connections", "active", "idle_in_transaction"}},
    {"waits", " Longest waits for locks ", {"pid", "application", "seconds", "lock", "blocked_by", "query"}},
    {"transactions", " Oldest transactions ", {"pid", "application", "client", "seconds", "state", "query"}},
    {"statements", " Costliest statements ", {"database", "calls", "total_ms", "mean_ms", "query"}},
    {"tables", " Largest tables ", {"database", "table", "size"}},
    {"databases", " Databases, on all members ", {"database", "commits", "commits_per_second", "errors"}},
    {"errors",
     " Recent errors, on all members ",
     {"member", "database", "role", "sqlstate", "count", "seconds_ago", "message"}},
};

static const struct section past_sections[] = {
    {"steps",
     " Load; on_* are sessions, in the worst minute ",
     {"time", "commits/s", "errors/s", "rows/s", "connections", "on_cpu", "on_disk", "on_lock", "on_standby", "cpu%",
      "lag", "free"}},
    {"statements",
     " Costliest statements ",
     {"first", "database", "application", "seconds", "longest_ms", "mostly", "statement"}},
    {"waits", " Who waited for what ", {"first", "seconds", "what"}},
    {"errors", " Errors ", {"first", "database", "sqlstate", "count", "meaning"}},
    {"findings", " Findings ", {"first", "level", "seconds", "what"}},
    {"events", " Events ", {"time", "what"}},
};

/* Clients choose these texts, so no control character of theirs may reach the terminal. */
static json_t *printable(const char *text, size_t width)
{
    buf_auto out = {.max = 8 * (size_t)LINE_WIDTH};

    for (size_t shown = 0; *text != '\0' && shown < width; shown++) {
        size_t len = utf8_decode(text, strlen(text), &(uint32_t){0});

        if (len == 0)
            buf_append(&out, "?", 1);
        else
            buf_append(&out, text, len);
        text += len > 0 ? len : 1;
    }
    controls_hide(out.bytes, out.len, "");
    return json_sprintf("%s%s", buf_cstr(&out), *text != '\0' ? "..." : "");
}

static json_t *cell_of(const json_t *row, const char *key)
{
    json_t *value = json_object_get(row, key);
    text_auto *list = json_is_array(value) ? json_dumps(value, JSON_EMBED) : NULL;
    bool is_long = same_text(key, "query") || same_text(key, "table");

    if (same_text(key, "message") || same_text(key, "meaning") || same_text(key, "statement"))
        return printable(member_text(row, key), MESSAGE_WIDTH);
    if (same_text(key, "what"))
        return printable(member_text(row, key), LINE_WIDTH);
    if (json_is_integer(value))
        return json_incref(value);
    if (json_is_real(value))
        return json_sprintf("%.2f", json_real_value(value));
    return printable(list != NULL ? list : member_text(row, key), is_long ? QUERY_WIDTH : CELL_WIDTH);
}

static void print_section(const struct cli *cli, const struct section *section, const json_t *objects)
{
    struct column columns[COLUMNS_MAX];
    json_auto_t *rows = json_array();
    size_t n = 0;

    for (const char *const *key = section->columns; *key != NULL; key++) {
        const json_t *first = json_object_get(json_array_get(objects, 0), *key);
        bool right = json_is_number(first) || same_text(section->key, "steps");

        columns[n++] = (struct column){.title = *key, .right = right};
    }
    EACH_ITEM(objects, object) {
        json_t *row = json_array();

        for (size_t i = 0; i < n; i++)
            json_array_append_new(row, cell_of(object, section->columns[i]));
        json_array_append_new(rows, row);
    }
    table_print(cli->io.out, FORMAT_PRETTY, section->title, columns, n, rows);
}

static void print_line(const struct cli *cli, const char *prefix, const char *text)
{
    json_auto_t *line = printable(text, LINE_WIDTH);

    if (json_string_length(line) > 0)
        cli_say(cli, "%s%s", prefix, json_string_value(line));
}

/* The problems come last, where they stay on the screen. */
static void print_activity(const struct cli *cli, const json_t *activity)
{
    EACH_OF(sections, LENGTH_OF(sections), section) {
        if (json_array_size(json_object_get(activity, section->key)) > 0)
            print_section(cli, section, json_object_get(activity, section->key));
    }
    EACH_ITEM(json_object_get(activity, "notes"), note) {
        print_line(cli, "", json_string_value(note));
    }
    if (json_given(activity, "limit") != NULL) {
        cli_say(cli, "%s: %u of %u connections are in use, and %u session(s) wait.", member_text(activity, "member"),
                (unsigned)member_count(activity, "connections"), (unsigned)member_count(activity, "limit"),
                (unsigned)member_count(activity, "waiting"));
    }
    EACH_ITEM(json_object_get(activity, "problems"), problem) {
        print_line(cli, "Problem: ", member_text(problem, "what"));
        print_line(cli, "  -> ", member_text(problem, "advice"));
        print_line(cli, "     ", member_text(problem, "statement"));
    }
}

static bool has_statement(const json_t *problems, const char *statement)
{
    EACH_ITEM(problems, problem) {
        if (member_is(problem, "statement", statement))
            return true;
    }
    return false;
}

/* An old transaction is a problem even if no session waits for it yet: it keeps its locks and holds vacuum back. */
static void add_old_transaction(json_t *problems, const json_t *transaction)
{
    const char *statement = member_text(transaction, "statement"), *database = member_text(transaction, "database");
    const char *client = member_text(transaction, "client");
    const char *advice = "unless it is meant to take so long, roll it back:";
    unsigned seconds = (unsigned)member_count(transaction, "seconds");
    json_t *what;

    if (seconds < OLD_TRANSACTION_S || statement[0] == '\0' || has_statement(problems, statement))
        return;
    if (member_is(transaction, "state", "prepared")) {
        what = json_sprintf("a transaction in database %s was prepared %u s ago", database, seconds);
        advice = "ask its transaction manager whether it must be committed. If not, run in that database:";
    } else {
        what = json_sprintf("the transaction of process %u%s%s in database %s has been open for %u s",
                            (unsigned)member_count(transaction, "pid"), client[0] != '\0' ? " from " : "", client,
                            database, seconds);
    }
    json_array_append_new(problems,
                          json_pack("{s:o, s:s, s:s}", "what", what, "advice", advice, "statement", statement));
}

/* An error shows our own words if its quote is hidden. */
static void add_clients(json_t *activity, const json_t *clients, enum format format)
{
    json_t *notes = json_object_get(activity, "notes"), *errors = json_object_get(clients, "errors");
    size_t nr = json_array_size(errors);

    if (clients == NULL)
        json_array_append_new(notes, json_string("Cannot read the recent errors: the agent does not answer"));
    EACH_PAIR(json_object_get(clients, "unwatched"), member, why) {
        json_array_append_new(notes, json_sprintf("Failing applications are not watched on %s: %s", member,
                                                  json_is_string(why) ? json_string_value(why) : ""));
    }
    EACH_ITEM(errors, error) {
        json_add_text(error, "message", member_text(error, "meaning"));
        (void)json_object_update(error, json_object_get(error, "quote"));
        json_object_del(error, "quote");
    }
    if (format == FORMAT_PRETTY && nr > ERRORS_SHOWN) {
        json_array_append_new(notes, json_sprintf("%zu more errors are shown with -f json", nr - ERRORS_SHOWN));
        while (json_array_size(errors) > ERRORS_SHOWN)
            json_array_remove(errors, ERRORS_SHOWN);
    }
    json_add(activity, "databases", json_incref(json_object_get(clients, "databases")));
    json_add(activity, "errors", json_incref(errors));
}

static int show_member(const struct cli *cli, const struct cluster *c, const struct api_member *member,
                       enum format format)
{
    json_auto_t *clients = cli_get_json(cli, c->base, "/clients");
    json_auto_t *activity =
        superuser_assume(cli) == 0 ? activity_read(cli, member, json_object_get(clients, "errors")) : NULL;

    if (activity == NULL)
        return 1;
    add_clients(activity, clients, format);
    EACH_ITEM(json_object_get(activity, "transactions"), transaction) {
        add_old_transaction(json_object_get(activity, "problems"), transaction);
    }
    if (format == FORMAT_PRETTY)
        print_activity(cli, activity);
    else
        objects_print(cli->io.out, format, json_incref(activity));
    return 0;
}

static void print_history(const struct cli *cli, const json_t *history)
{
    json_auto_t *tables = activity_past_tables(history);
    bool has_steps = json_array_size(json_object_get(tables, "steps")) > 0;

    cli_say(cli, has_steps ? "History of %s:" : "%s has no sample of that period.", member_text(history, "member"));
    EACH_OF(past_sections, LENGTH_OF(past_sections), section) {
        if (json_array_size(json_object_get(tables, section->key)) > 0)
            print_section(cli, section, json_object_get(tables, section->key));
    }
    if (member_count(history, "events_omitted") > 0)
        cli_say(cli, "%u earlier events are left out.", (unsigned)member_count(history, "events_omitted"));
}

static int show_past(const struct cli *cli, const struct cluster *c, const char *name, const struct cli_period *period,
                     enum format format)
{
    json_auto_t *past = NULL;

    if (name != NULL && cluster_member(c, name) == NULL)
        return cli_error(cli, "the cluster has no member %s; see `pgquorum list`", name);
    past = activity_past_read(cli, c, name, period);
    if (format == FORMAT_PRETTY) {
        EACH_ITEM(json_object_get(past, "members"), history)
            print_history(cli, history);
        EACH_ITEM(json_object_get(past, "notes"), note)
            print_line(cli, "", json_string_value(note));
    } else {
        objects_print(cli->io.out, format, json_incref(past));
    }
    return json_array_size(json_object_get(past, "members")) > 0 ? 0 : 1;
}

int activity_verb(struct cli *cli)
{
    const char *name = cli_text(cli, "member");
    cluster_auto c = {0};
    const struct api_member *member;
    struct cli_period period;
    enum format format;
    int rv = format_get(cli, &format);

    if (rv == 0 && format == FORMAT_TSV)
        rv = cli_usage_error(cli, "activity prints several tables, so its formats are pretty, json and yaml.");
    if (rv == 0)
        rv = period_get(cli, &period);
    if (rv == 0)
        rv = cluster_find(cli, NULL, &c);
    if (rv != 0)
        return rv;
    if (period.given)
        return show_past(cli, &c, name, &period, format);
    cluster_say_quorum(cli, &c);
    member = name != NULL ? cluster_member(&c, name) : cluster_leader(&c);
    if (member != NULL && member->host[0] != '\0' && !foreign_at_member(cli, member))
        return show_member(cli, &c, member, format);
    if (name != NULL)
        return cli_error(cli, "the cluster has no database member %s; see `pgquorum list`", name);
    return cli_error(cli, "the cluster has no primary now; see `pgquorum status`, or name a member with --member");
}
