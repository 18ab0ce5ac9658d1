#include "conf_messages.h"

#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { LINE_LEN = 2048 };

static const char *next_line(const char *line)
{
    line += strcspn(line, "\n");
    return line + (*line == '\n');
}

/* `at` is behind the opening quote. */
static json_t *unquote(const char *at)
{
    buf_auto value = {.max = 1 << 16};

    for (; *at != '\0' && *at != '\n' && (*at != '\'' || at[1] == '\''); at++) {
        bool escaped = (*at == '\'' || *at == '\\') && at[1] != '\0';

        if (escaped)
            at++;
        buf_append(&value, escaped && *at == 'n' ? "\n" : at, 1);
    }
    return *at == '\'' && !value.failed ? json_string(buf_cstr(&value)) : NULL;
}

json_t *conf_values(const char *text)
{
    json_t *values = json_object();

    for (; text != NULL && *text != '\0'; text = next_line(text)) {
        size_t len = strcspn(text, " #\n");
        char name[128];

        if (len == 0 || len >= sizeof(name) || strncmp(text + len, " = '", 4) != 0)
            continue;
        snprintf(name, sizeof(name), "%.*s", (int)len, text);
        json_object_set_new(values, name, unquote(text + len + 4));
    }
    return values;
}

/* Copies the line's message if the line has this severity. */
static bool message_of(const char *line, const char *severity, char ret[LINE_LEN])
{
    char copy[LINE_LEN], mark[16];
    const char *at;

    snprintf(copy, sizeof(copy), "%.*s", (int)strcspn(line, "\n"), line);
    snprintf(mark, sizeof(mark), "%s:  ", severity);
    at = strstr(copy, mark);
    if (at != NULL)
        snprintf(ret, LINE_LEN, "%s", at + strlen(mark));
    return at != NULL;
}

static void append(char ret[REASON_LEN], const char *separator, const char *text)
{
    text_append(ret, REASON_LEN, "%s%s", separator, text); /* a long text is cut */
    utf8_sanitize(ret, strlen(ret));
}

static void cut_at(char *text, const char *mark)
{
    char *at = strstr(text, mark);

    if (at != NULL)
        *at = '\0';
}

static void append_details(const char *line, char ret[REASON_LEN])
{
    char text[LINE_LEN];

    while (message_of(line, "DETAIL", text) || message_of(line, "HINT", text)) {
        append(ret, ret[0] != '\0' && ret[strlen(ret) - 1] == '.' ? " " : ". ", text);
        line = next_line(line);
    }
}

/* Harmless lines can come first: take the first line that names a parameter, or else the last one. */
void conf_parameter_error(const char *log, char ret[REASON_LEN])
{
    char text[LINE_LEN];

    snprintf(ret, REASON_LEN, "PostgreSQL gives no reason");
    for (; *log != '\0'; log = next_line(log)) {
        if (!message_of(log, "LOG", text) && (!message_of(log, "FATAL", text) || strstr(text, "contains errors")))
            continue;
        if (strncmp(text, "unrecognized", 12) == 0)
            cut_at(text, " in file \"");
        ret[0] = '\0';
        append(ret, "", text);
        append_details(next_line(log), ret);
        if (strstr(text, "parameter \"") != NULL)
            return;
    }
}

bool conf_access_error(const char *log, const char *path, unsigned header_lines, char ret[REASON_LEN])
{
    static const char old_style[] = "at end of line "; /* pg_ident before PostgreSQL 16 */

    for (; *log != '\0'; log = next_line(log)) {
        char text[LINE_LEN], context[LINE_LEN] = "", hint[LINE_LEN];
        const char *rest = next_line(log), *number;
        unsigned long line;

        if (!message_of(log, "LOG", text) || strstr(text, "because SSL is disabled") != NULL ||
            strncmp(text, "skipping missing", 16) == 0)
            continue;
        while (message_of(rest, "DETAIL", hint) || message_of(rest, "HINT", hint))
            rest = next_line(rest);
        if (!message_of(rest, "CONTEXT", context) && strstr(text, path) == NULL &&
            strstr(text, "regular expression") == NULL && strstr(text, "secondary authentication file") == NULL)
            continue;
        if (strstr(text, "cannot match because") != NULL) /* no support in this build: the file loads */
            continue;
        number = strstr(text, old_style);
        line = number != NULL ? strtoul(number + strlen(old_style), NULL, 10) : 0;
        if (strncmp(context, "line ", 5) == 0 && strstr(context, path) != NULL)
            line = strtoul(context + 5, NULL, 10);
        ret[0] = '\0';
        if (line > header_lines)
            snprintf(ret, REASON_LEN, "entry %lu: ", line - header_lines);
        cut_at(text, " in file \"");
        cut_at(text, " in name=value format"); /* the token may be part of a password */
        append(ret, "", strstr(text, "contains no entries") != NULL ? "the list has no entries" : text);
        if (strstr(text, "authentication option not") != NULL)
            append(ret, "", " in name=value format");
        return true;
    }
    return false;
}

bool conf_start_error(const char *log, char ret[REASON_LEN])
{
    static const char *const shortages[] = {
        "No space left",         "quota exceeded",      "Cannot allocate memory",  "out of memory", "malloc failure",
        "failed to map segment", "Too many open files", "temporarily unavailable", "shared memory", NULL};
    char text[LINE_LEN];

    if (contains_any(log, shortages))
        return false;
    for (const char *line = log; *line != '\0'; line = next_line(line)) {
        if (!message_of(line, "FATAL", text))
            continue;
        ret[0] = '\0';
        append(ret, "", text);
        append_details(next_line(line), ret);
        return true;
    }
    return conf_contradiction(log, ret);
}

bool conf_is_library_error(const char *error)
{
    static const char *const subjects[] = {"could not access file", "could not load library", "incompatible library",
                                           NULL};

    return contains_any(error, subjects);
}

/* Libraries report their own errors in any wording, so the causes that are not the configuration are listed instead.
 * The caller confirms the suspicion by starting with the new and the old values in turn. */
bool conf_may_be_cause(const char *log, const char *cause)
{
    static const char *const too_few_slots[] = {"too many replication slots", "free replication state", NULL};
    static const char *const environment[] = {
        "FATAL: lock file",
        "postmaster.pid",
        "TCP/IP sockets",
        "pre-existing shared memory",
        "data directory",
        "control file",
        "pg_control",
        "database files are incompatible",
        "Input/output error",
        "Read-only file system",
        NULL,
    };

    if (strstr(log, "(PID ") != NULL) /* a child has exited, so the postmaster had accepted the configuration */
        return contains_any(cause, too_few_slots);
    return !contains_any(cause, environment);
}

bool conf_contradiction(const char *log, char ret[REASON_LEN])
{
    static const char program[] = "postgres: ";

    for (; *log != '\0'; log = next_line(log)) {
        char line[LINE_LEN];

        snprintf(line, sizeof(line), "%.*s", (int)strcspn(log, "\n"), log);
        if (strncmp(line, program, strlen(program)) != 0 || strstr(line, "max_connections") == NULL)
            continue;
        ret[0] = '\0';
        append(ret, "", line + strlen(program));
        return true;
    }
    return false;
}
