#include "cli/internal.h"

#include <assert.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

/* Tables in five formats. Cells are JSON values; a cell may have several lines. */

int format_get(const struct cli *cli, enum format *ret)
{
    static const struct named {
        const char *name;
        enum format format;
    } formats[] = {{"pretty", FORMAT_PRETTY},
                   {"tsv", FORMAT_TSV},
                   {"json", FORMAT_JSON},
                   {"yaml", FORMAT_YAML},
                   {"yml", FORMAT_YAML}};
    const char *name = cli_text(cli, "format");
    const struct named *found = FIND_NAMED(formats, LENGTH_OF(formats), name != NULL ? name : "pretty");

    *ret = found != NULL ? found->format : FORMAT_PRETTY;
    if (found != NULL)
        return 0;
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

/* The title lies over the left part of the rule, between its ends. */
static void rule_write(FILE *out, const char *title, const size_t *widths, size_t n)
{
    size_t room = 3 * n - 1, covered = text_width(title, strlen(title));

    for (size_t i = 0; i < n; i++)
        room += widths[i];
    fprintf(out, "+%.*s", (int)(covered <= room ? strlen(title) : room), title);
    for (size_t i = 0, at = 0; i < n; i++) {
        for (size_t left = widths[i] + 3; left-- > 0; at++) {
            if (at >= covered || at == room)
                fputc(left > 0 ? '-' : '+', out);
        }
    }
    fputc('\n', out);
}

static void cell_write(FILE *out, const char *text, size_t len, size_t width, const struct column *column)
{
    int gap = (int)(width - text_width(text, len));
    const char *colour = column->colour != NULL ? column->colour(text) : NULL;

    fprintf(out, "| %*s", column->right ? gap : 0, "");
    if (colour != NULL)
        fprintf(out, "\033[%sm%.*s\033[0m", colour, (int)len, text);
    else
        fwrite(text, 1, len, out);
    fprintf(out, "%*s ", column->right ? 0 : gap, "");
}

/* All lines of one row. */
static void row_write(FILE *out, const struct column *columns, const size_t *widths, size_t n, const json_t *row)
{
    for (size_t line = 0, lines = 1; line < lines; line++) {
        for (size_t i = 0; i < n; i++) {
            char scratch[32];
            const char *text = cell_text(json_array_get(row, i), scratch, sizeof(scratch)), *at = "";
            size_t len = 0;

            if (text_line(text, line, &at, &len) && at[len] == '\n')
                lines = line + 2;
            cell_write(out, at, len, widths[i], &columns[i]);
        }
        fputs("|\n", out);
    }
}

static void pretty_write(FILE *out, const char *title, const struct column *columns, size_t n, const json_t *rows)
{
    size_t *widths = calloc(n, sizeof(*widths));
    bool ruled = false; /* between the rows, if a cell has several lines */

    if (widths == NULL)
        return;
    for (size_t j = 0; j < n; j++) {
        widths[j] = text_width(columns[j].title, strlen(columns[j].title));
        EACH_ITEM(rows, row) {
            const json_t *cell = json_array_get(row, j);

            widths[j] = cell_width(cell) > widths[j] ? cell_width(cell) : widths[j];
            ruled = ruled || (json_is_string(cell) && strchr(json_string_value(cell), '\n') != NULL);
        }
    }
    rule_write(out, title != NULL ? title : "", widths, n);
    for (size_t j = 0; j < n; j++)
        cell_write(out, columns[j].title, strlen(columns[j].title), widths[j],
                   &(struct column){.right = columns[j].right});
    fputs("|\n", out);
    rule_write(out, "", widths, n);
    EACH_ITEM_AT(rows, i, row) {
        if (ruled && i > 0)
            rule_write(out, "", widths, n);
        row_write(out, columns, widths, n, row);
    }
    rule_write(out, "", widths, n);
    free(widths);
}

void table_tsv(FILE *out, const char *delimiter, const struct column *columns, size_t n, const json_t *rows)
{
    char scratch[32];

    for (size_t j = 0; j < n; j++)
        fprintf(out, "%s%s", columns[j].title, j + 1 < n ? delimiter : "\n");
    for (size_t i = 0; i < json_array_size(rows); i++) {
        for (size_t j = 0; j < n; j++)
            fprintf(out, "%s%s", cell_text(json_array_get(json_array_get(rows, i), j), scratch, sizeof(scratch)),
                    j + 1 < n ? delimiter : "\n");
    }
}

static json_t *table_objects(const struct column *columns, size_t n, const json_t *rows)
{
    json_t *objects = json_array();

    EACH_ITEM(rows, row) {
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
    text_auto *line = format != FORMAT_YAML ? json_dumps(objects, JSON_ENSURE_ASCII) : NULL;
    buf_auto text = {.max = SIZE_MAX / 4}; /* no limit, as for JSON: the objects are in memory already */

    if (format == FORMAT_YAML)
        yaml_dump(objects, &text);
    json_decref(objects);
    if (text.failed) { /* an empty output would pass for a result without rows */
        fputs("Error: cannot convert the result to YAML; use --format json\n", stderr);
        exit(1);
    }
    fprintf(out, "%s%s", line != NULL ? line : buf_cstr(&text),
            text.len == 0 || text.bytes[text.len - 1] != '\n' ? "\n" : "");
}

void table_print(FILE *out, enum format format, const char *title, const struct column *columns, size_t columns_nr,
                 const json_t *rows)
{
    assert(columns_nr > 0);
    if (format == FORMAT_TSV)
        table_tsv(out, "\t", columns, columns_nr, rows);
    else if (format == FORMAT_JSON || format == FORMAT_YAML)
        objects_print(out, format, table_objects(columns, columns_nr, rows));
    else
        pretty_write(out, title, columns, columns_nr, rows);
}
