#include "report.h"

#include "os/blocking_sql.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/databases.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/programs.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    LINES_LEN = 2500, /* a member's status carries them */
    LIST_LEN = 200,
    COMPLAINT_LEN = 360
};

const char *upgrade_new_bin_dir(const struct backup_job *job)
{
    static char found[BIN_DIR_LEN];
    struct upgrade_job a = upgrade_job_of(job->arguments);

    if (a.bin_dir[0] != '\0')
        return a.bin_dir;
    return programs_find(member_text(job->host, "configured_bin_dir"), member_text(job->host, "state_dir"),
                         (unsigned)a.to, found);
}

const char *upgrade_old_bin_dir(const struct backup_job *job)
{
    static char list[4 * PG_PATH_LEN];
    char *rest = list;

    snprintf(list, sizeof(list), "%s", job->bin_dir[0] == '\0' && getenv("PATH") != NULL ? getenv("PATH") : "");
    while (rest != NULL) {
        const char *directory = strsep(&rest, ":");

        if (directory[0] == '/' && config_program_exists(directory, "postgres"))
            return directory;
    }
    return job->bin_dir;
}

void report_init(struct report *r, struct backup_job *job)
{
    *r = (struct report){.job = job, .to = (unsigned)upgrade_job_of(job->arguments).to, .found.lines = json_array()};
    r->found.other_icu = upgrade_job_of(job->arguments).other_icu;
    upgrade_paths(job->data_dir, &r->paths);
    copy_for_job(job, &r->programs);
    r->programs.bin_dir = upgrade_new_bin_dir(job);
}

void report_line(struct report *r, const char *level, const char *format, ...)
{
    char text[2 * COMPLAINT_LEN];
    bool full = r->bytes > LINES_LEN, first;

    FORMAT_ARGUMENTS(text, sizeof(text), format);
    utf8_sanitize(text, strlen(text));
    first = strcmp(level, "refused") == 0 && r->found.refused == NULL;
    if (first)
        r->found.refused = strdup(text);
    if (full && !first)
        return;
    r->bytes += strlen(text);
    json_array_append_new(r->found.lines, json_pack("{s:s, s:s+}", "level", level, "text", text,
                                                    r->bytes > LINES_LEN ? " (further lines are left out)" : ""));
}

const char *report_list(json_t *values)
{
    static char text[LIST_LEN + 2 * NAME_LEN];
    size_t len = 0, left = json_object_size(values);

    text[0] = '\0';
    for (void *at = json_object_iter(values); at != NULL && len < LIST_LEN; at = json_object_iter_next(values, at)) {
        len +=
            (size_t)snprintf(text + len, sizeof(text) - len, "%s%.80s", len > 0 ? ", " : "", json_object_iter_key(at));
        left--;
    }
    if (left > 0)
        snprintf(text + len, sizeof(text) - len, " and %zu more", left);
    return text;
}

/* ---- the member's own server ---- */

static bool add_values(struct report *r, PGconn *conn, const char *sql, json_t *values)
{
    result_auto *res = PQexec(conn, sql);
    bool ok = result_ok(res) || report_refuse(r, "a query has failed: %s", report_complaint(PQerrorMessage(conn)));

    for (int i = 0; ok && i < PQntuples(res); i++)
        json_object_set_nocheck(values, PQgetvalue(res, i, 0), json_true());
    return ok;
}

json_t *report_values(struct report *r, const char *sql)
{
    json_t *values = json_object();

    return add_values(r, r->conn, sql, values) ? values : NULL;
}

json_t *report_databases(struct report *r)
{
    return report_values(r, "SELECT datname FROM pg_database WHERE " DATABASE_IS_OPEN);
}

json_t *report_values_everywhere(struct report *r, const char *sql)
{
    json_t *names = report_databases(r);
    json_t *values = names != NULL ? json_object() : NULL;

    EACH_KEY(names, name) {
        conn_auto *conn = job_connect_to(r->job, r->job->login, name);

        if (conn != NULL ? !add_values(r, conn, sql, values) : !report_refuse(r, "%s", r->job->repository.errmsg))
            return NULL;
    }
    return values;
}

bool report_is_configured(const struct report *r, const char *name)
{
    return json_given_any_case(json_object_get(json_object_get(r->job->host, "dynamic"), "parameters"), name) != NULL;
}

/* The columns of pg_database and the parameters depend on the version. */
bool report_connect(struct report *r)
{
    static const char sql[] =
        "SELECT to_jsonb(d) || jsonb_build_object('encoding', pg_encoding_to_char(encoding), 'user', "
        "pg_get_userbyid(10)) || (SELECT jsonb_object_agg(name, setting) FROM pg_settings WHERE name ~ "
        "'^(archive_|restore_command|data_|hba_file|ident_file|max_|port|shared_preload|wal_)') "
        "FROM pg_database d WHERE datname = 'template0'";
    json_t *row;

    r->conn = job_connect_to(r->job, r->job->login, NULL);
    if (r->conn == NULL)
        return report_refuse(r, "%s", r->job->repository.errmsg);
    row = report_values(r, sql);
    if (row == NULL)
        return false;
    r->facts = json_from_text(json_object_iter_key(json_object_iter(row)));
    return r->facts != NULL || report_refuse(r, "the database template0 is missing, or a setting is not in UTF-8");
}

/* ---- programs ---- */

const char *report_complaint(const char *text)
{
    static const char *const marks[] = {"*failure*", "fatal\n", "error: ", "ERROR: ", "FATAL: "};
    static const char *const quotes[] = {" LINE ", " Command was:", " CONTEXT:", "\": \""};
    static char line[COMPLAINT_LEN];
    const char *first = NULL;
    size_t len = 0;

    for (size_t i = 0; i < sizeof(marks) / sizeof(marks[0]); i++) {
        const char *at = strstr(text, marks[i]);

        if (at != NULL && (first == NULL || at < first))
            first = at + strlen(marks[i]);
    }
    if (first != NULL)
        text = first;
    for (; *text != '\0' && len < sizeof(line) - 1; text++) {
        if (!isspace((unsigned char)*text))
            line[len++] = *text;
        else if (len > 0 && line[len - 1] != ' ')
            line[len++] = ' ';
    }
    if (len > 0 && line[len - 1] == ' ')
        len--;
    line[len] = '\0';
    for (size_t i = 0; i < sizeof(quotes) / sizeof(quotes[0]); i++) {
        char *at = strstr(line, quotes[i]);

        if (at != NULL)
            at[*at == '"'] = '\0';
    }
    return line;
}

bool report_run(struct report *r, const char *what, const char *const *argv)
{
    buf_close(&r->output);
    if (copy_run(&r->programs, argv, "", &r->output))
        return true;
    if (r->output.len == 0)
        buf_printf(&r->output, "%s", r->job->repository.errmsg);
    return what != NULL && report_refuse(r, "%s: %s", what, report_complaint(buf_cstr(&r->output)));
}
