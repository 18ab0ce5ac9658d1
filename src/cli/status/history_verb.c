#include "cli/client/request.h"
#include "cli/internal.h"

/* history: one line per timeline that ended. */

static json_t *history_rows(const json_t *history)
{
    json_t *rows = json_array();
    const json_t *line;
    size_t i;

    json_array_foreach(history, i, line)
    {
        json_t *row = json_array();

        for (size_t j = 0; j < 5; j++) {
            json_t *cell = json_array_get(line, j);

            if (cell == NULL || json_is_null(cell))
                json_array_append_new(row, json_string(""));
            else
                json_array_append(row, cell);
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
    struct http_call call = {0};
    json_t *history, *rows;
    enum format format;
    struct cluster c;
    int rv = format_get(cli, &format);

    if (rv == 0)
        rv = cluster_find(cli, cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, &c);
    if (rv != 0)
        return rv;
    if (cli_flag(cli, "phases")) {
        rv = history_phases(cli, &c, format);
        cluster_close(&c);
        return rv;
    }
    cluster_say_quorum(cli, &c);
    (void)cluster_read(cli, &c, "/history", &call);
    history = request_json(cli, &call, JSON_ARRAY, "the history");
    if (history == NULL) {
        rv = 1;
    } else {
        rows = history_rows(history);
        table_print(cli->io.out, format, NULL, columns, sizeof(columns) / sizeof(columns[0]), rows);
        json_decref(rows);
        json_decref(history);
    }
    http_call_close(&call);
    cluster_close(&c);
    return rv;
}
