/* Each database is opened in single-user mode, and not by pg_amcheck. That mode runs no event trigger, autovacuum,
 * worker or archiver, ignores the settings of databases and roles, and also opens a database that allows no
 * connections. The checks evaluate no index expression, so no function of a database's owner runs. */

#include "amcheck.h"

#include "copy_private.h"
#include "os/child.h"
#include "os/fs.h"
#include "os/session.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/scoped.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

enum { FIRST_MAJOR_WITH_HEAP_CHECK = 14 };

/* Single-user mode prints this before each value of a column that is named "answer". */
#define ANSWER "answer = \""

/* A name may hold any byte. A limit of -2 marks a database that was being dropped. */
static const char list_databases[] =
    "SELECT concat(oid, ' ', encode(namesend(datname), 'hex')) AS answer FROM pg_database"
    " WHERE datconnlimit <> -2 AND EXISTS (SELECT FROM pg_available_extensions WHERE name = 'amcheck')";

/* An extension that is installed already may be outdated, or in a schema where others can create functions. */
static const char install[] = "DROP EXTENSION IF EXISTS amcheck CASCADE; CREATE EXTENSION amcheck SCHEMA pg_catalog\n";

static const char check_tables[] =
    "SELECT format('table %s, block %s: %s', c.oid::regclass, v.blkno, v.msg) AS answer"
    " FROM (SELECT oid FROM pg_class WHERE relkind IN ('r', 'm', 't') AND relpersistence = 'p'"
    " AND relam = (SELECT oid FROM pg_am WHERE amname = 'heap') OFFSET 0) c,"
    " verify_heapam(c.oid, on_error_stop => true, check_toast => true) v LIMIT 1\n";

/* bt_index_check() reports corruption as an error. */
static const char check_indexes[] =
    "SELECT count(bt_index_check(c.oid)) FROM pg_class c JOIN pg_index ON indexrelid = c.oid"
    " WHERE relkind = 'i' AND relpersistence = 'p' AND indisvalid AND indisready AND indislive"
    " AND relam = (SELECT oid FROM pg_am WHERE amname = 'btree')\n";

static bool run_in(struct copy *c, const struct controldata *limits, const char *database, const char *sql,
                   struct buf *output)
{
    const char *options[PG_ARGV_MAX] = {0};
    struct single_user run;
    struct options o;
    bool ok;

    server_options(c, NULL, limits, &o);
    ADD_OPTION(&o, "--exit_on_error=on");
    ADD_OPTION(&o, "--archive_mode=off");
    ADD_OPTION(&o, "--zero_damaged_pages=off");
    ADD_OPTION(&o, "--"); /* a database's name may begin with a dash */
    argv_append(options, 0, &o.words, o.n);
    single_user_build("postgres", options, data_major(c->data_dir), sql, &run);
    *run.database = database;
    ok = copy_run(c, run.argv, buf_cstr(&run.input), output);
    buf_close(&run.input);
    buf_close(&o.words);
    return ok;
}

/* Returns the start of the next value in the output, or NULL. */
static const char *next_answer(const char *output)
{
    const char *found = strstr(output, ANSWER);

    return found != NULL ? found + strlen(ANSWER) : NULL;
}

static void decode_name(const char *hex, char ret[NAME_LEN])
{
    size_t len = 0;
    unsigned byte;

    while (len < NAME_LEN - 1 && sscanf(hex + 2 * len, "%2x", &byte) == 1)
        ret[len++] = (char)byte;
    ret[len] = '\0';
}

static bool check_database(struct copy *c, const struct controldata *limits, const char *database,
                           struct proof_result *result)
{
    bool with_tables = data_major(c->data_dir) >= FIRST_MAJOR_WITH_HEAP_CHECK;
    buf_auto sql = {.max = FILE_LEN_MAX};
    buf_auto output = {0};
    const char *corruption;
    bool ran;

    buf_printf(&sql, "%s%s%s", install, with_tables ? check_tables : "", check_indexes);
    ran = run_in(c, limits, database, buf_cstr(&sql), &output);
    corruption = next_answer(buf_cstr(&output));
    if (corruption != NULL) { /* a quote and a tab follow the value */
        return copy_fail(c, "amcheck has found corruption in the database %s: %.*s", database,
                         (int)strcspn(corruption, "\t") - 1, corruption);
    }
    if (ran)
        return true;
    if (strstr(c->repository->errmsg, "shared_preload_libraries") == NULL)
        return copy_fail(c, "amcheck in the database %s: %s", database, c->repository->errmsg);
    /* An operator class needs a library that the copy does not preload. That says nothing against the backup. */
    result->amcheck = false;
    result->amcheck_limit = "an index needs a preloaded library";
    return true;
}

/* Prepared transactions would keep their locks for ever. Without its file, such a transaction counts as aborted. */
static bool abort_prepared_transactions(struct copy *c)
{
    char path[PG_PATH_LEN];

    return copy_delete(c, path_join(path, c->data_dir, "pg_twophase"), PROOF_RELEASED) &&
           (mkdir(path, 0700) == 0 || copy_fail(c, "cannot create %s", path));
}

bool amcheck_copy(struct copy *c, const json_t *left_out, struct proof_result *result)
{
    buf_auto databases = {0};
    struct controldata data;
    const char *answer;
    unsigned number = 0;

    assert(c->beside);
    if (!copy_control(c, &data) || !abort_prepared_transactions(c) ||
        !run_in(c, &data, "template1", list_databases, &databases))
        return false;
    answer = next_answer(buf_cstr(&databases));
    result->amcheck = result->amcheck && answer != NULL;
    if (answer == NULL)
        result->amcheck_limit = "install PostgreSQL's contrib modules";
    else if (data_major(c->data_dir) < FIRST_MAJOR_WITH_HEAP_CHECK)
        result->amcheck_limit = "indexes only, before PostgreSQL 14";
    for (; answer != NULL; answer = next_answer(answer)) {
        size_t digits = strspn(answer, "0123456789");
        char database[NAME_LEN];

        if (json_object_getn(left_out, answer, digits) != NULL)
            continue;
        decode_name(answer + digits + 1, database);
        copy_say(c, "running amcheck in database number %u", ++number);
        if (!check_database(c, &data, database, result))
            return false;
    }
    return true;
}
