#include "cli/internal.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

/* Tables in five formats. Cells are JSON values; a cell may have several lines. */

int format_get(const struct cli *cli, enum format *ret)
{
    static const struct {
        const char *name;
        enum format format;
    } formats[] = {{"pretty", FORMAT_PRETTY},
                   {"tsv", FORMAT_TSV},
                   {"json", FORMAT_JSON},
                   {"yaml", FORMAT_YAML},
                   {"yml", FORMAT_YAML}};
    const char *name = cli_text(cli, "format");

    *ret = FORMAT_PRETTY;
    if (name == NULL)
        return 0;
    for (size_t i = 0; i < sizeof(formats) / sizeof(formats[0]); i++) {
        if (strcmp(name, formats[i].name) == 0) {
            *ret = formats[i].format;
            return 0;
        }
    }
    return cli_usage_error(cli,
                           "Invalid value for '--format' / '-f': '%s' is not one of 'pretty', "
                           "'tsv', 'json', 'yaml', 'yml'.",
                           name);
}

/* Text of a cell; numbers go into scratch. */
static const char *cell_text(const json_t *cell, char *scratch, size_t len)
{
    if (json_is_string(cell))
        return json_string_value(cell);
    scratch[0] = '\0';
    if (json_is_integer(cell))
        snprintf(scratch, len, "%" JSON_INTEGER_FORMAT, json_integer_value(cell));
    return scratch;
}

/* Characters, not bytes. */
static size_t text_width(const char *text, size_t len)
{
    size_t width = 0;

    for (size_t i = 0; i < len; i++)
        width += ((unsigned char)text[i] & 0xC0) != 0x80;
    return width;
}

/* Line number `line` of the text; false when it has fewer. */
static bool text_line(const char *text, size_t line, const char **ret, size_t *ret_len)
{
    for (; line > 0; line--) {
        text = strchr(text, '\n');
        if (text == NULL)
            return false;
        text++;
    }
    *ret = text;
    *ret_len = strcspn(text, "\n");
    return true;
}

static size_t cell_width(const json_t *cell)
{
    char scratch[32];
    const char *text = cell_text(cell, scratch, sizeof(scratch)), *at;
    size_t width = 0, len;

    for (size_t line = 0; text_line(text, line, &at, &len); line++)
        if (text_width(at, len) > width)
            width = text_width(at, len);
    return width;
}

static void text_repeat(struct buf *out, char c, size_t n)
{
    for (size_t i = 0; i < n; i++)
        buf_append(out, &c, 1);
}

static void rule_write(struct buf *out, const size_t *widths, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        buf_append(out, "+", 1);
        text_repeat(out, '-', widths[i] + 2);
    }
    buf_append(out, "+\n", 2);
}

/* The title lies over the left part of the first rule, after its first character. */
static void title_write(struct buf *out, const char *title, const size_t *widths, size_t n)
{
    size_t at = out->len + 1, room, title_len = strlen(title), title_width;

    rule_write(out, widths, n);
    room = out->len - at - 2; /* without both ends and the line's end */
    title_width = text_width(title, title_len);
    if (title_width <= room) {
        /* as many bytes out as characters in */
        struct buf rest;

        buf_init(&rest, 1 << 20);
        buf_append(&rest, out->bytes + at + title_width, out->len - at - title_width);
        out->len = at;
        buf_append(out, title, title_len);
        buf_append(out, rest.bytes, rest.len);
        buf_close(&rest);
    } else {
        memcpy(out->bytes + at, title, room);
    }
}

static void cell_write(struct buf *out, const char *text, size_t len, size_t width, const struct column *column)
{
    size_t gap = width - text_width(text, len);
    const char *colour = column->colour != NULL ? column->colour(text) : NULL;
    bool right = column->right;

    buf_append(out, "| ", 2);
    text_repeat(out, ' ', right ? gap : 0);
    if (colour != NULL)
        buf_printf(out, "\033[%sm", colour);
    buf_append(out, text, len);
    if (colour != NULL)
        buf_printf(out, "\033[0m");
    text_repeat(out, ' ', (right ? 0 : gap) + 1);
}

/* All lines of one row; returns true when there was more than one. */
static bool row_write(struct buf *out, const struct column *columns, const size_t *widths, size_t n,
                      const json_t *row)
{
    for (size_t line = 0;; line++) {
        bool more = false;

        for (size_t i = 0; i < n; i++) {
            char scratch[32];
            const char *text = cell_text(json_array_get(row, i), scratch, sizeof(scratch)), *at;
            size_t len;

            if (!text_line(text, line, &at, &len))
                at = "", len = 0;
            more = more || text_line(text, line + 1, &text, &(size_t){0});
            cell_write(out, at, len, widths[i], &columns[i]);
        }
        buf_append(out, "|\n", 2);
        if (!more)
            return line > 0;
    }
}

static bool rows_have_lines(const json_t *rows)
{
    const json_t *row, *cell;
    size_t i, j;

    json_array_foreach(rows, i, row)
    {
        json_array_foreach(row, j, cell)
        {
            if (json_is_string(cell) && strchr(json_string_value(cell), '\n') != NULL)
                return true;
        }
    }
    return false;
}

static void pretty_write(struct buf *out, const char *title, const struct column *columns, size_t n,
                         const json_t *rows)
{
    size_t *widths = calloc(n, sizeof(*widths)), i, j;
    bool ruled = rows_have_lines(rows);
    const json_t *row;

    if (widths == NULL) {
        out->failed = true;
        return;
    }
    for (j = 0; j < n; j++)
        widths[j] = text_width(columns[j].title, strlen(columns[j].title));
    json_array_foreach(rows, i, row)
    {
        for (j = 0; j < n; j++)
            if (cell_width(json_array_get(row, j)) > widths[j])
                widths[j] = cell_width(json_array_get(row, j));
    }
    if (title != NULL)
        title_write(out, title, widths, n);
    else
        rule_write(out, widths, n);
    for (j = 0; j < n; j++)
        cell_write(out, columns[j].title, strlen(columns[j].title), widths[j],
                   &(struct column){.right = columns[j].right});
    buf_append(out, "|\n", 2);
    rule_write(out, widths, n);
    json_array_foreach(rows, i, row)
    {
        row_write(out, columns, widths, n, row);
        if (ruled)
            rule_write(out, widths, n);
    }
    if (!ruled || json_array_size(rows) == 0)
        rule_write(out, widths, n);
    free(widths);
}

static void tsv_write(struct buf *out, const char *delimiter, const struct column *columns, size_t n,
                      const json_t *rows)
{
    const json_t *row;
    size_t i;

    for (size_t j = 0; j < n; j++)
        buf_printf(out, "%s%s", j > 0 ? delimiter : "", columns[j].title);
    buf_append(out, "\n", 1);
    json_array_foreach(rows, i, row)
    {
        for (size_t j = 0; j < n; j++) {
            char scratch[32];
            const char *text = cell_text(json_array_get(row, j), scratch, sizeof(scratch));

            if (j > 0)
                buf_append(out, delimiter, strlen(delimiter));
            buf_append(out, text, strlen(text));
        }
        buf_append(out, "\n", 1);
    }
}

static json_t *table_objects(const struct column *columns, size_t n, const json_t *rows)
{
    json_t *objects = json_array();
    const json_t *row;
    size_t i;

    json_array_foreach(rows, i, row)
    {
        json_t *object = json_object();

        for (size_t j = 0; j < n; j++) {
            json_t *cell = json_array_get(row, j);

            if (cell != NULL && !json_is_null(cell))
                json_object_set(object, columns[j].title, cell);
        }
        json_array_append_new(objects, object);
    }
    return objects;
}

void objects_print(FILE *out, enum format format, json_t *objects)
{
    struct buf text;
    char *line;

    buf_init(&text, 16 << 20);
    if (format == FORMAT_YAML) {
        yaml_dump(objects, &text);
    } else {
        line = json_dumps(objects, JSON_ENSURE_ASCII);
        buf_append(&text, line, line != NULL ? strlen(line) : 0);
        free(line);
    }
    json_decref(objects);
    if (text.len == 0 || text.bytes[text.len - 1] != '\n')
        buf_append(&text, "\n", 1);
    fputs(buf_cstr(&text), out);
    buf_close(&text);
}

void table_print(FILE *out, enum format format, const char *title, const struct column *columns,
                 size_t columns_nr, const json_t *rows)
{
    struct buf text;

    assert(columns_nr > 0);
    buf_init(&text, 16 << 20);
    switch (format) {
    case FORMAT_PRETTY:
    case FORMAT_TOPOLOGY:
        pretty_write(&text, title, columns, columns_nr, rows);
        break;
    case FORMAT_TSV:
        tsv_write(&text, "\t", columns, columns_nr, rows);
        break;
    case FORMAT_JSON:
    case FORMAT_YAML:
        objects_print(out, format, table_objects(columns, columns_nr, rows));
        break;
    }
    fputs(buf_cstr(&text), out);
    buf_close(&text);
}

void table_tsv(FILE *out, const char *delimiter, const struct column *columns, size_t columns_nr, const json_t *rows)
{
    struct buf text;

    buf_init(&text, 64 << 20);
    tsv_write(&text, delimiter, columns, columns_nr, rows);
    fputs(buf_cstr(&text), out);
    buf_close(&text);
}
