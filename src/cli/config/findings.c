#include "validate.h"

#include <stdarg.h>
#include <string.h>

static void __attribute__((format(printf, 3, 0)))
print_finding(const struct findings *f, const char *level, const char *fmt, va_list args)
{
    fflush(f->cli->io.out);
    fprintf(f->cli->io.err, "%s: ", level);
    vfprintf(f->cli->io.err, fmt, args);
    fputc('\n', f->cli->io.err);
}

bool finding_error(struct findings *f, const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    print_finding(f, "error", fmt, args);
    va_end(args);
    f->errors++;
    return false;
}

void finding_warning(struct findings *f, const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    print_finding(f, "warning", fmt, args);
    va_end(args);
    f->warnings++;
}

static void add_lines(struct findings *f, struct buf *lines, bool errors)
{
    const char *at = buf_cstr(lines);

    while (*at != '\0') {
        int len = (int)strcspn(at, "\n");

        if (errors)
            finding_error(f, "%.*s", len, at);
        else
            finding_warning(f, "%.*s", len, at);
        at += len + (at[len] == '\n');
    }
}

void findings_add_report(struct findings *f, struct config_report *report)
{
    add_lines(f, &report->warnings, false);
    add_lines(f, &report->errors, true);
}

int findings_verdict(const struct findings *f, FILE *out, const char *subject, const char *good, const char *bad)
{
    fprintf(out, "%s: %s (%u error%s, %u warning%s)\n", subject, f->errors == 0 ? good : bad, f->errors,
            f->errors == 1 ? "" : "s", f->warnings, f->warnings == 1 ? "" : "s");
    return f->errors == 0 ? 0 : 1;
}
