#include "log_period.h"

#include "cli/internal.h"
#include "os/fs.h"
#include "pgquorum/agent/support.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    TIME_WITHIN = 80,  /* bytes from the start of a line */
    MINUTE_CHARS = 16, /* 2026-01-31 10:00 */
    SECOND_CHARS = 19,
};

/* Reading a time is slow, so each minute is read once. */
struct line_clock {
    char minute[2 * NAME_LEN]; /* with its zone */
    int64_t minute_s;          /* -1: it cannot be read */
    int64_t now_s;             /* of the last line that had a time; -1 none */
};

static bool is_time(const char *at)
{
    for (const char *form = "0000-00-00 00:00:00"; *form != '\0'; form++, at++) {
        bool fits = *form == '0' ? isdigit((unsigned char)*at) : *at == *form || (*form == ' ' && *at == 'T');

        if (!fits)
            return false;
    }
    return true;
}

static const char *find_time(const char *line)
{
    for (size_t i = 0; line[0] != '\t' && i < TIME_WITHIN && line[i] != '\0' && line[i] != '\n'; i++) {
        if (is_time(line + i))
            return line + i;
    }
    return NULL;
}

/* The word after the time may be a zone, as in PostgreSQL's log, or the agent's level. */
static void advance(const struct cli *cli, struct line_clock *clock, const char *line)
{
    const char *time = find_time(line), *zone;
    char minute[sizeof(clock->minute)];
    struct when when;
    bool known;

    if (time == NULL)
        return;
    zone = time + SECOND_CHARS;
    zone += strspn(zone, ".,0123456789");
    zone += strspn(zone, " ");
    snprintf(minute, sizeof(minute), "%.*s:00 %.*s", MINUTE_CHARS, time,
             (int)strspn(zone, isupper((unsigned char)*zone) ? "ABCDEFGHIJKLMNOPQRSTUVWXYZ" : "+-:0123456789"), zone);
    if (!same_text(minute, clock->minute)) {
        memcpy(clock->minute, minute, sizeof(minute));
        known = when_parse(cli, minute, &when);
        minute[SECOND_CHARS] = '\0';
        known = known || when_parse(cli, minute, &when);
        clock->minute_s = known ? (int64_t)(when.us / 1000000) : -1;
    }
    if (clock->minute_s >= 0)
        clock->now_s = clock->minute_s + strtol(time + MINUTE_CHARS + 1, NULL, 10);
}

static void take_line(const struct log_reader *reader, struct line_clock *clock, const char *source, const char *line)
{
    advance(reader->cli, clock, line);
    if (clock->now_s >= reader->period->since_s && clock->now_s <= reader->period->until_s)
        reader->print(reader->ctx, source, line, strcspn(line, "\n"));
}

static void warn_without_times(const struct log_reader *reader, const struct line_clock *clock, const char *name)
{
    if (clock->now_s < 0)
        fprintf(reader->cli->io.err, "Warning: %s is left out, because no line begins with a date and time\n", name);
}

void log_period_of_text(const struct log_reader *reader, const char *source, const char *text)
{
    struct line_clock clock = {.now_s = -1};

    for (const char *line = text, *end; (end = strchr(line, '\n')) != NULL; line = end + 1)
        take_line(reader, &clock, source, line);
}

static void read_file(const struct log_reader *reader, const char *source, const char *path)
{
    int fd = open_regular(path);
    FILE *file = fd >= 0 ? fdopen(fd, "r") : NULL;
    struct line_clock clock = {.now_s = -1};
    char *line = NULL;
    struct stat st;
    size_t size = 0;

    if (file == NULL) {
        if (fd >= 0)
            close(fd);
        return;
    }
    if (fstat(fd, &st) == 0 && st.st_uid == reader->owner && st.st_size > 0) {
        while (getline(&line, &size, file) > 0)
            take_line(reader, &clock, source, line);
        warn_without_times(reader, &clock, path);
    }
    free(line);
    fclose(file);
}

/* Reads the files whose names begin and end so, in the order of their last writes. */
static bool read_files(const struct log_reader *reader, const char *source, const char *directory, const char *prefix,
                       const char *suffix)
{
    dir_auto *dir = opendir(directory);
    json_auto_t *files = json_array();
    char path[PG_PATH_LEN];
    bool found = false;
    struct stat st;

    for (const char *name = directory_next(dir); name != NULL; name = directory_next(dir)) {
        size_t len = strlen(name), at = 0;
        uint64_t written_us;

        if (!starts_with(name, prefix) || len < strlen(suffix) || !same_text(name + len - strlen(suffix), suffix) ||
            stat(path_join(path, directory, name), &st) != 0 || !S_ISREG(st.st_mode))
            continue;
        found = true;
        if (st.st_mtim.tv_sec + 1 < reader->period->since_s)
            continue;
        written_us = (uint64_t)st.st_mtim.tv_sec * 1000000 + (uint64_t)st.st_mtim.tv_nsec / 1000;
        while (at < json_array_size(files) && member_count(json_array_get(files, at), "written") <= written_us)
            at++;
        json_array_insert_new(
            files, at, json_pack("{s:o, s:I}", "path", json_string_nocheck(path), "written", (json_int_t)written_us));
    }
    EACH_ITEM(files, file)
        read_file(reader, source, member_text(file, "path"));
    return found;
}

bool log_period_of_agent(const struct log_reader *reader, const char *log_dir)
{
    return log_dir != NULL && read_files(reader, "agent", log_dir, "pgquorum.log", "");
}

/* The collector's earlier files begin as the current one does up to its first digit or dash, and have its extension. */
bool log_period_of_collector(const struct log_reader *reader, const char *data_dir)
{
    char path[2 * PG_PATH_LEN], prefix[NAME_LEN], *name;
    const char *suffix;

    if (data_dir == NULL || !collector_file_path(data_dir, path))
        return false;
    name = strrchr(path, '/');
    *name++ = '\0';
    snprintf(prefix, sizeof(prefix), "%.*s", (int)strcspn(name, "-_.0123456789"), name);
    suffix = strrchr(name, '.');
    if (!text_listed((const char *const[]){".log", ".csv", ".json", NULL}, suffix != NULL ? suffix : ""))
        suffix = "";
    return read_files(reader, "postgres", path, prefix, suffix);
}
