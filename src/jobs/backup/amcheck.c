/* Each database is opened in single-user mode (copy_sql.c), and not by pg_amcheck. The checks evaluate no index
 * expression, so no function of a database's owner runs. */

#include "amcheck.h"

#include "copy_private.h"
#include "os/fs.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <assert.h>
#include <string.h>
#include <sys/stat.h>

enum { FIRST_MAJOR_WITH_HEAP_CHECK = 14 };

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

static bool check_database(struct copy *c, const struct controldata *limits, const char *database,
                           struct proof_result *result)
{
    bool with_tables = data_major(c->data_dir) >= FIRST_MAJOR_WITH_HEAP_CHECK;
    buf_auto sql = {.max = FILE_LEN_MAX};
    buf_auto output = {0};
    const char *corruption;
    bool ran;

    buf_printf(&sql, "%s%s%s", install, with_tables ? check_tables : "", check_indexes);
    ran = copy_query(c, limits, database, buf_cstr(&sql), &output);
    corruption = copy_next_answer(buf_cstr(&output));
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
    json_auto_t *databases = NULL;
    struct controldata data;
    unsigned number = 0;

    assert(c->beside);
    if (copy_control(c, &data) && abort_prepared_transactions(c))
        databases = copy_databases(c, &data, "EXISTS (SELECT FROM pg_available_extensions WHERE name = 'amcheck')");
    if (databases == NULL)
        return false;
    result->amcheck = result->amcheck && json_object_size(databases) > 0;
    if (json_object_size(databases) == 0)
        result->amcheck_limit = "install PostgreSQL's contrib modules";
    else if (data_major(c->data_dir) < FIRST_MAJOR_WITH_HEAP_CHECK)
        result->amcheck_limit = "indexes only, before PostgreSQL 14";
    EACH_PAIR(databases, oid, name) {
        if (json_object_get(left_out, oid) != NULL)
            continue;
        copy_say(c, "running amcheck in database number %u", ++number);
        if (!check_database(c, &data, json_string_value(name), result))
            return false;
    }
    return true;
}
