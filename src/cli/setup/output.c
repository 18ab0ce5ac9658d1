/* Prints the messages and questions of `init`, `join` and related commands. Warnings and the first error are also
 * recorded for `--format json`, which keeps standard output for that result alone. */
#include "private.h"

#include "cli/internal.h"
#include "cli/terminal/controls.h"
#include "pgquorum/base/utf8.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A JSON string, whatever bytes a path or a program has contributed. */
__attribute__((format(printf, 1, 0))) static json_t *format_text(const char *fmt, va_list args)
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

void setup_say(const struct setup *s, const char *fmt, ...)
{
    FILE *out = s->json ? s->cli->io.err : s->cli->io.out;
    json_auto_t *text = NULL;
    va_list args;

    if (s->quiet)
        return;
    va_start(args, fmt);
    text = format_text(fmt, args);
    va_end(args);
    fprintf(out, "%s\n", json_string_value(text));
    fflush(out);
}

void setup_warn(struct setup *s, const char *fmt, ...)
{
    va_list args;
    json_t *text;

    va_start(args, fmt);
    text = format_text(fmt, args);
    va_end(args);
    fprintf(s->cli->io.err, "Warning: %s\n", json_string_value(text));
    json_array_append_new(json_object_get(s->result, "warnings"), text);
}

int setup_fail(struct setup *s, int exit_code, const char *fmt, ...)
{
    va_list args;
    json_auto_t *text = NULL;

    va_start(args, fmt);
    text = format_text(fmt, args);
    va_end(args);
    (void)cli_error(s->cli, "%s", json_string_value(text));
    if (json_object_get(s->result, "error") == NULL) /* later ones come from cleaning up */
        json_object_set(s->result, "error", text);
    return exit_code;
}

int setup_consent(struct setup *s, const char *situation, const char *question, const char *choices)
{
    bool yes = cli_flag(s->cli, "stop-existing");

    if (!yes && s->interactive) {
        setup_say(s, "%s", situation);
        if (prompt_confirm(s->cli, &yes, "%s", question) != 0)
            return SETUP_FAILED;
    }
    if (yes)
        return 0;
    return setup_fail(s, SETUP_UNDECIDED, "%s Nothing was changed. Repeat the command with:\n%s", situation, choices);
}
