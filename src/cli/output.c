#include "output.h"

#include "cli/internal.h"
#include "cli/terminal/controls.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { ERROR_MAX = 1 << 20 };

/* ---- the result ---- */

void output_open(struct cli *cli)
{
    cli->result = json_pack("{s:b, s:[]}", "changed", false, "warnings");
    cli->errors = json_array();
}

void output_use_json(struct cli *cli)
{
    cli->result_out = cli->io.out;
    cli->io.out = cli->io.err;
    cli->colours = false;
}

bool cli_wants_result(const struct cli *cli)
{
    return cli->result_out != NULL;
}

static void print_result(const struct cli *cli, int exit_code)
{
    buf_auto error = {.max = ERROR_MAX};

    EACH_ITEM(cli->errors, line)
        buf_printf(&error, "%s%s", error.len > 0 ? "\n" : "", json_string_value(line));
    if (exit_code != 0 && json_object_get(cli->result, "error") == NULL)
        json_add_text(cli->result, "error", error.len > 0 ? buf_cstr(&error) : "see the messages on standard error");
    json_add(cli->result, "ok", json_boolean(exit_code == 0));
    json_dumpf(cli->result, cli->result_out, JSON_INDENT(2) | JSON_SORT_KEYS);
    fputc('\n', cli->result_out);
}

int output_close(struct cli *cli, int exit_code)
{
    if (cli_wants_result(cli))
        print_result(cli, exit_code);
    json_replace(&cli->result, NULL);
    json_replace(&cli->errors, NULL);
    return exit_code;
}

void result_set_changed(const struct cli *cli, bool changed)
{
    json_add(cli->result, "changed", json_boolean(changed));
}

json_t *result_list(const struct cli *cli, const char *field)
{
    if (json_object_get(cli->result, field) == NULL)
        json_add(cli->result, field, json_array());
    return json_object_get(cli->result, field);
}

/* ---- messages ---- */

json_t *output_text(const char *fmt, va_list args)
{
    json_t *value;
    char *text;

    if (vasprintf(&text, fmt, args) < 0)
        return json_string("out of memory");
    utf8_sanitize(text, strlen(text));
    controls_hide(text, strlen(text), "\n\t"); /* of names from a dump or another server */
    value = json_string(text);
    free(text);
    return value;
}

/* Prints a line unless `out` is NULL, and appends it to `list` without its prefix. It is listed only once, because a
 * subcommand that watches may repeat it for days. */
__attribute__((format(printf, 4, 0))) static void report(FILE *out, const char *prefix, json_t *list, const char *fmt,
                                                         va_list args)
{
    json_auto_t *text = NULL;
    va_list again;

    va_copy(again, args);
    text = output_text(fmt, again);
    va_end(again);
    if (text != NULL && !json_has_text(list, json_string_value(text)))
        json_array_append(list, text);
    if (out == NULL)
        return;
    fputs(prefix, out);
    vfprintf(out, fmt, args);
    fputc('\n', out);
}

int cli_say(const struct cli *cli, const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    vfprintf(cli->io.out, fmt, args);
    va_end(args);
    fputc('\n', cli->io.out);
    return 0;
}

void cli_warn(const struct cli *cli, const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    report(cli->io.err, "Warning: ", result_list(cli, "warnings"), fmt, args);
    va_end(args);
}

void cli_say_warning(const struct cli *cli, const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    report(cli->io.out, "Warning: ", result_list(cli, "warnings"), fmt, args);
    va_end(args);
}

void result_warn(const struct cli *cli, const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    report(NULL, "", result_list(cli, "warnings"), fmt, args);
    va_end(args);
}

int cli_error(const struct cli *cli, const char *fmt, ...)
{
    va_list args;

    fflush(cli->io.out);
    va_start(args, fmt);
    report(cli->io.err, "Error: ", cli->errors, fmt, args);
    va_end(args);
    return 1;
}

int cli_say_failure(const struct cli *cli, const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    report(cli->io.out, "", cli->errors, fmt, args);
    va_end(args);
    return 1;
}

void result_fail(const struct cli *cli, const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    report(NULL, "", cli->errors, fmt, args);
    va_end(args);
}
