#include "job.h"

#include "os/blocking_sql.h"
#include "os/clock.h"
#include "os/sqlrun.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/base/utf8.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum { REPEAT_MS = 10000 };

static void print_line(json_t *line)
{
    json_dumpf(line, stdout, JSON_COMPACT);
    putchar('\n');
    fflush(stdout);
    json_decref(line);
}

void job_print(const char *key, json_t *value)
{
    print_line(json_pack("{s:o}", key, value));
}

void job_print_text(const char *key, enum text_code code, const char *text)
{
    char valid[ERRMSG_LEN];

    snprintf(valid, sizeof(valid), "%s", text);
    utf8_sanitize(valid, strlen(valid));
    print_line(json_pack("{s:s, s:s}", key, valid, "code", text_code_name(code)));
}

json_t *job_fail(struct backup_job *job, const char *format, ...)
{
    char text[ERRMSG_LEN]; /* an argument may be the earlier message */

    FORMAT_ARGUMENTS(text, sizeof(text), format);
    memcpy(job->repository.errmsg, text, sizeof(text));
    job->error_code = CODE_NONE;
    return NULL;
}

void job_progress_with_code(enum text_code code, const char *text)
{
    static char said[REASON_LEN];
    static uint64_t said_ms;

    if (strcmp(text, said) == 0 && monotonic_ms() < said_ms + REPEAT_MS)
        return;
    snprintf(said, sizeof(said), "%s", text);
    said_ms = monotonic_ms();
    job_print_text("progress", code, text);
}

void job_progress(const char *format, ...)
{
    char text[REASON_LEN];

    FORMAT_ARGUMENTS(text, sizeof(text), format);
    job_progress_with_code(CODE_NONE, text);
}

PGconn *job_connect(struct backup_job *job)
{
    return job_connect_to(job, json_object_get(job->host, "login"), NULL);
}

PGconn *job_connect_to(struct backup_job *job, const json_t *login, const char *database)
{
    const char *words[2 * PG_PARAMS_MAX + 1] = {NULL};
    unsigned n = 0;
    PGconn *conn;

    EACH_PAIR(login, key, value) {
        assert(n < 2 * PG_PARAMS_MAX);
        words[n++] = key;
        words[n++] = json_string_value(value);
    }
    conn = sql_connect(SESSION_SQL, 0, words, SQL_WORDS("dbname", database)); /* the agent's options add the rest */
    if (PQstatus(conn) == CONNECTION_OK)
        return conn;
    job_fail(job, "cannot connect to PostgreSQL: %s", SQL_ERROR(conn));
    PQfinish(conn);
    return NULL;
}

int job_lock(struct backup_job *job, const char *name)
{
    char path[PG_PATH_LEN];
    int fd;

    snprintf(path, sizeof(path), "%s/%s", job->directory, name);
    (void)mkdir(job->directory, 0700);
    fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd >= 0 && flock(fd, LOCK_EX) == 0)
        return fd;
    job_fail(job, "cannot lock %s: %s", path, strerror(errno));
    if (fd >= 0)
        close(fd);
    return -1;
}
