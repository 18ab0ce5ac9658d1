/* Explains why pg_upgrade has failed. Its output often names only a file with the cause, and that file is removed with
 * the new data directory. So both are copied into one log that stays. They can quote statements with passwords, so they
 * do not go into the member's log. */

#include "member.h"

#include "jobs/common/job.h"
#include "jobs/upgrade/report.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <glob.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/wait.h>

#define KEPT_LOG "pg_upgrade.log"

enum { TAIL_LEN = 1 << 20, CAUSE_LEN = 300 }; /* leaves room in the job's error for the log's path */

/* The end of a file, to be freed; NULL if it cannot be read. */
static char *read_tail(const char *path)
{
    struct stat file;
    size_t len;
    char *text;

    if (stat(path, &file) != 0)
        return NULL;
    len = (size_t)MIN(file.st_size, TAIL_LEN);
    text = calloc(1, len + 1);
    if (text != NULL && !file_read_at(path, file.st_size - (off_t)len, text, len)) {
        free(text);
        return NULL;
    }
    return text;
}

/* The log that the output tells the operator to consult; "" none. If it names two, the second is the server's. */
static void find_named_log(const struct member_upgrade *m, const char *output, char ret[PG_PATH_LEN])
{
    const char *named = strstr(output, "few lines of \"");
    char name[PG_PATH_LEN];

    ret[0] = '\0';
    if (named != NULL && strstr(named, "\" or \"") != NULL)
        named = strstr(named, " or \"");
    if (named != NULL && sscanf(named, "%*[^\"]\"%1000[^\"]", name) == 1)
        path_join(ret, name[0] == '/' ? "" : m->paths.work, name);
}

static void append_file(struct buf *out, const char *path)
{
    text_auto *tail = read_tail(path);

    if (tail != NULL)
        buf_printf(out, "\n---- the end of %s ----\n%s", path, tail);
}

/* A failed check lists the objects that it refuses in a file *.txt. False if the log cannot be written. */
static bool keep_log(const struct member_upgrade *m, const char *output, const char *named_log, const char *path)
{
    buf_auto text = {.max = 128 << 20};
    char pattern[PG_PATH_LEN];
    glob_t lists = {0};

    buf_printf(&text, "%s", output);
    append_file(&text, named_log);
    (void)glob(path_join(pattern, m->paths.other, "pg_upgrade_output.d/*/*.txt"), 0, NULL, &lists);
    for (size_t i = 0; i < lists.gl_pathc; i++)
        append_file(&text, lists.gl_pathv[i]);
    globfree(&lists);
    return write_atomically(&(struct job){0}, path, buf_cstr(&text), 0600, false) == 0;
}

static void cause_in_log(const char *path, char ret[CAUSE_LEN])
{
    static const char *const levels[] = {"ERROR: ", "FATAL: ", "PANIC: ", "error: "};
    text_auto *log = read_tail(path);

    for (size_t i = 0; log != NULL && i < LENGTH_OF(levels); i++) {
        const char *line = strstr(log, levels[i]);

        if (line != NULL) {
            snprintf(ret, CAUSE_LEN, "%.*s", (int)strcspn(line, "\n"), line);
            return;
        }
    }
    snprintf(ret, CAUSE_LEN,
             "one of its programs has ended without an error message, as after a signal or on a full "
             "disk");
}

/* The start of the paragraph that ends at `end`, or before the empty lines there. */
static const char *paragraph_before(const char *output, const char *end)
{
    while (end > output && end[-1] == '\n')
        end--;
    while (end > output && !starts_with(end - 1, "\n\n"))
        end--;
    return end + strspn(end, "\n");
}

/* Takes the last paragraph before the first "Failure, exiting": the whole sentences that fit, without the one that
 * names a file which is about to be removed. From PostgreSQL 17 on, that sentence can be a paragraph of its own. */
static void cause_in_output(const char *output, char ret[CAUSE_LEN])
{
    const char *failure = strstr(output, "\nFailure, exiting");
    const char *end = failure != NULL ? failure : output + strlen(output), *start, *line;
    char explanation[2 * CAUSE_LEN], *file, *stop = NULL;

    start = paragraph_before(output, end);
    if (starts_with(start, "A list of "))
        start = paragraph_before(output, start);
    snprintf(explanation, sizeof(explanation), "%.*s", (int)MAX(end - start, 0), start);
    line = report_complaint(explanation);
    snprintf(ret, CAUSE_LEN, "%s", line);
    file = strstr(ret, " the file:");
    if (file != NULL)
        *file = '\0';
    if (strlen(ret) == strlen(line))
        return;
    for (char *at = strstr(ret, ". "); at != NULL; at = strstr(at + 1, ". "))
        stop = at;
    if (stop != NULL)
        *stop = '\0';
}

int pg_upgrade_explain(struct member_upgrade *m, int status, const char *output)
{
    char cause[CAUSE_LEN], named_log[PG_PATH_LEN], kept[PG_PATH_LEN];

    find_named_log(m, output, named_log);
    if (WIFSIGNALED(status)) {
        snprintf(cause, sizeof(cause), "it was killed by signal %d%s", WTERMSIG(status),
                 WTERMSIG(status) == SIGKILL ? ", which the kernel sends when memory runs out" : "");
    } else if (named_log[0] != '\0') {
        cause_in_log(named_log, cause);
    } else {
        cause_in_output(output, cause);
    }
    if (keep_log(m, output, named_log, path_join(kept, m->job->directory, KEPT_LOG)))
        return job_error(&m->io, ERR_CHILD, "pg_upgrade has failed: %s (see %s on that member)", cause, kept);
    fputs(output, stderr);
    return job_error(&m->io, ERR_CHILD, "pg_upgrade has failed: %s (the member's log has its output)", cause);
}
