/* Cuts a trial copy off from the servers that its original uses (S42; docs/restore/cluster.md has the way back).
 *
 * The catalogs are changed directly, because ALTER would load the wrapper's library, which this host may lack, and a
 * database may have no PL/pgSQL to build such statements with. Nothing is forgotten, and each statement may be
 * repeated, as in a copy of a copy. */

#include "copy_private.h"

#include "jobs/backup/copy.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

/* libpq refuses a service that no file defines, before it contacts any host. */
#define NO_SERVICE "service=" COPY_NO_SERVICE
/* A prepared transaction never releases its locks here. */
#define LIMIT_WAITS "SET lock_timeout = '1s'\n"

/* postgres_fdw and dblink pass a server's options to libpq. dblink takes a server of any wrapper that accepts those
 * options. Nothing is known of the other wrappers' options, so those wrappers lose their handlers, which pg_depend
 * still names. */
static const char servers_sql[] = LIMIT_WAITS
    "UPDATE pg_foreign_server SET srvoptions ="
    " ARRAY(SELECT o FROM unnest(srvoptions) o WHERE NOT starts_with(o, 'service='))"
    "  || concat('" NO_SERVICE "',"
    "   (SELECT ':' || substr(o, length('service=') + 1) FROM unnest(srvoptions) o WHERE starts_with(o, 'service=')))"
    " WHERE NOT EXISTS (SELECT FROM unnest(srvoptions) o WHERE starts_with(o, '" NO_SERVICE "'))"
    " AND srvfdw IN (SELECT w.oid FROM pg_foreign_data_wrapper w WHERE fdwvalidator = 0 OR EXISTS ("
    "  SELECT FROM pg_proc p WHERE p.oid IN (fdwhandler, fdwvalidator) AND prosrc IN ("
    "   'postgres_fdw_handler', 'postgres_fdw_validator', 'dblink_fdw_validator', 'postgresql_fdw_validator')))\n"
    "UPDATE pg_foreign_data_wrapper SET fdwhandler = 0 WHERE oid IN (SELECT srvfdw FROM pg_foreign_server)"
    " AND EXISTS (SELECT FROM pg_proc p WHERE p.oid = fdwhandler AND prosrc <> 'postgres_fdw_handler')";

/* DROP SUBSCRIPTION drops the slot at the publisher, and even without one, the slots of tables that are being copied.
 * The former values stay in a connection string that is valid, so that a dump can be loaded. The former string is its
 * password, since it may contain one. */
static const char subscriptions_sql[] =
    LIMIT_WAITS "UPDATE pg_subscription SET subslotname = NULL, subconninfo ="
                " format($$" NO_SERVICE " application_name='%s' password='%s'$$, subslotname,"
                "  replace(replace(subconninfo, $$\\$$, $$\\\\$$), $$'$$, $$\\'$$))"
                " WHERE NOT starts_with(subconninfo, '" NO_SERVICE "')\n";

static void note_closed(struct copy *c, const char *database)
{
    char line[ERRMSG_LEN + 2 * NAME_LEN];

    snprintf(line, sizeof(line), "%.*s: %s", NAME_LEN, database, c->repository->errmsg);
    utf8_sanitize(line, strlen(line));
    if (c->closed == NULL)
        c->closed = json_array();
    json_array_append_new(c->closed, json_string(line));
}

/* A database that is damaged, or whose locale this host lacks, must not cost the owner the others. */
bool copy_detach(struct copy *c, const struct controldata *limits)
{
    json_auto_t *databases = copy_databases(c, limits, "true");
    buf_auto sql = {.max = FILE_LEN_MAX};
    buf_auto output = {0};

    assert(c->fresh); /* never the data of a running cluster */
    if (databases == NULL)
        return false;
    buf_printf(&sql, "%s", subscriptions_sql);
    EACH_PAIR(databases, oid, name) {
        copy_say(c, "disabling the foreign servers of database %s", oid);
        if (!copy_query(c, limits, json_string_value(name), servers_sql, &output)) {
            note_closed(c, json_string_value(name));
            buf_printf(&sql, "UPDATE pg_database SET datallowconn = false WHERE oid = %s\n", oid);
        }
    }
    if (sql.failed)
        return copy_fail(c, "out of memory");
    return copy_query(c, limits, NULL, buf_cstr(&sql), &output);
}
