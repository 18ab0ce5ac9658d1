/* Runs statements in a stopped copy, in single-user mode. That mode admits no client, runs no event trigger,
 * autovacuum, worker or archiver, ignores the settings of databases and roles, and also opens a database that allows no
 * connections. */

#include "copy_private.h"

#include "os/child.h"
#include "os/fs.h"
#include "os/session.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <stdio.h>
#include <string.h>

/* Single-user mode prints this before each value of a column that is named "answer". */
#define ANSWER "answer = \""

bool copy_single_user(struct copy *c, struct options *o, const char *database, const char *sql, struct buf *output)
{
    const char *options[PG_ARGV_MAX] = {0};
    struct single_user run;
    bool ok;

    ADD_OPTION(o, "--exit_on_error=on");
    ADD_OPTION(o, "--"); /* a database's name may begin with a dash */
    argv_append(options, 0, &o->words, o->n);
    single_user_build("postgres", options, data_major(c->data_dir), sql, &run);
    if (database != NULL)
        *run.database = database;
    do {
        buf_close(output);
        ok = copy_run(c, run.argv, buf_cstr(&run.input), output);
        *run.database = ok || database != NULL ? NULL : session_next_database(buf_cstr(output));
    } while (*run.database != NULL);
    buf_close(&run.input);
    buf_close(&o->words);
    return ok;
}

bool copy_query(struct copy *c, const struct controldata *limits, const char *database, const char *sql,
                struct buf *output)
{
    struct options o;

    server_options(c, NULL, limits, &o);
    ADD_OPTION(&o, "--archive_mode=off");
    ADD_OPTION(&o, "--zero_damaged_pages=off");
    return copy_single_user(c, &o, database, sql, output);
}

const char *copy_next_answer(const char *output)
{
    const char *found = strstr(output, ANSWER);

    return found != NULL ? found + strlen(ANSWER) : NULL;
}

void copy_decode_name(const char *hex, char ret[NAME_LEN])
{
    size_t len = 0;
    unsigned byte;

    while (len < NAME_LEN - 1 && sscanf(hex + 2 * len, "%2x", &byte) == 1)
        ret[len++] = (char)byte;
    ret[len] = '\0';
}

/* A limit of -2 marks a database that was being dropped. */
json_t *copy_databases(struct copy *c, const struct controldata *limits, const char *condition)
{
    buf_auto sql = {.max = FILE_LEN_MAX};
    buf_auto output = {0};
    json_t *names;

    buf_printf(&sql,
               "SELECT concat(oid, ' ', " SQL_HEX("datname") ") AS answer FROM pg_database"
                                                             " WHERE datconnlimit <> -2 AND %s",
               condition);
    if (!copy_query(c, limits, NULL, buf_cstr(&sql), &output))
        return NULL;
    names = json_object();
    for (const char *at = copy_next_answer(buf_cstr(&output)); at != NULL; at = copy_next_answer(at)) {
        size_t digits = strspn(at, "0123456789");
        char name[NAME_LEN];

        copy_decode_name(at + digits + 1, name);
        json_object_setn_new(names, at, digits, json_string_nocheck(name));
    }
    return names;
}
