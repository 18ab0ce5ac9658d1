/* Errors and warnings about a configuration. Each is one line that names the place, the key and what is expected. */
#include "loading.h"

#include "config/config_keys.h"
#include "pgquorum/base/buf.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

static void report_line(struct buf *lines, const char *place, const char *path, const char *fmt, va_list args)
{
    char text[1024];
    size_t start = lines->len;

    vsnprintf(text, sizeof(text), fmt, args);
    buf_printf(lines, "%s: %s%s%s", place, path == NULL ? "" : path, path == NULL ? "" : ": ", text);
    for (size_t i = start; i < lines->len; i++) { /* one line each, whatever a key is called */
        if (lines->bytes[i] < 0x20 || lines->bytes[i] == 0x7f)
            lines->bytes[i] = '?';
    }
    buf_append(lines, "\n", 1);
}

void config_report_add(struct config_report *report, bool error, const char *place, const char *path, const char *fmt,
                       ...)
{
    va_list args;

    va_start(args, fmt);
    report_line(error ? &report->errors : &report->warnings, place, path, fmt, args);
    va_end(args);
    if (error)
        report->errors_nr++;
    else
        report->warnings_nr++;
}

void config_report_close(struct config_report *report)
{
    buf_close(&report->errors);
    buf_close(&report->warnings);
    buf_close(&report->ignored);
    report->errors_nr = 0;
    report->warnings_nr = 0;
}

/* A problem is an error for an agent. A command line client needs few of the keys, so there it counts as a warning. */
void config_problem(struct loading *l, const char *path, const char *fmt, ...)
{
    bool harmless = l->use == CONFIG_CLI, needed = strncmp(path, "ctl", 3) == 0 || strncmp(path, "restapi", 7) == 0;
    va_list args;

    va_start(args, fmt);
    report_line(!harmless ? &l->report->errors
                : needed  ? &l->report->ignored
                          : &l->report->warnings,
                config_source_place(&l->source, path), path, fmt, args);
    va_end(args);
    if (harmless)
        l->report->warnings_nr++;
    else
        l->report->errors_nr++;
    if (strncmp(path, "bootstrap.dcs", 13) == 0)
        l->dcs_errors_nr++;
}
