#include "cli/client/request.h"
#include "cli/internal.h"

/* history: one line per timeline that ended. */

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
    table_print(cli->io.out, format, NULL, columns, sizeof(columns) / sizeof(columns[0]), rows);
    return 0;
}
