/* The messages and questions of `init`, `join` and related commands. They are printed without control characters, and
 * the first error is the result's (cli/output.h). */
#include "private.h"

#include "cli/internal.h"

#include <stdarg.h>
#include <stdio.h>

void setup_say(const struct setup *s, const char *fmt, ...)
{
    FILE *out = s->cli->io.out;
    json_auto_t *text = NULL;
    va_list args;

    if (s->quiet)
        return;
    va_start(args, fmt);
    text = output_text(fmt, args);
    va_end(args);
    fprintf(out, "%s\n", json_string_value(text));
    fflush(out);
}

void setup_warn(struct setup *s, const char *fmt, ...)
{
    json_auto_t *text = NULL;
    va_list args;

    va_start(args, fmt);
    text = output_text(fmt, args);
    va_end(args);
    cli_warn(s->cli, "%s", json_string_value(text));
}

int setup_fail(struct setup *s, int exit_code, const char *fmt, ...)
{
    va_list args;
    json_auto_t *text = NULL;

    va_start(args, fmt);
    text = output_text(fmt, args);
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
