/* Carries the settings of ALTER ROLE ALL through a major upgrade. They may be secret, so they wait for the conversion
 * in a file, and not in the procedure's record. */

#include "report.h"

#include "jobs/common/job.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

#define SAVED_FILE "role_settings"
#define OF_ALL "FROM pg_db_role_setting WHERE setrole = 0 AND setdatabase = 0"

/* A list, such as a search_path, passes as one element, which is enough for a check. */
void role_settings_check(struct report *r)
{
    static const char sql[] =
        "SELECT format('ALTER ROLE ALL SET %I TO %L', name, substr(item, strpos(item, '=') + 1)), quote_ident(name) "
        "FROM (SELECT unnest(setconfig) AS item " OF_ALL ") s, split_part(item, '=', 1) name";
    result_auto *items = sql_try(r->conn, SQL_WORDS(sql));
    json_auto_t *login = scratch_login(r);
    conn_auto *scratch = job_connect_to(r->job, login, NULL);

    if (scratch == NULL) {
        report_line(r, "refused", "%s", r->job->repository.errmsg);
        return;
    }
    for (int i = 0; i < PQntuples(items); i++) {
        result_auto *result = NULL;

        PQclear(sql_try(scratch, SQL_WORDS("BEGIN")));
        result = sql_try(scratch, SQL_WORDS(result_text(items, i, 0)));
        PQclear(sql_try(scratch, SQL_WORDS("ROLLBACK")));
        if (!result_ok(result)) {
            report_line(r, "refused",
                        "PostgreSQL %u does not accept a setting that all roles have; remove it with "
                        "`ALTER ROLE ALL RESET %s`",
                        r->to, result_text(items, i, 1));
        }
    }
}

void role_settings_save(struct report *r)
{
    result_auto *settings = NULL;
    char path[PG_PATH_LEN];
    struct job io = {0}; /* only receives the error message */

    if (access(r->paths.other, F_OK) != 0)
        return;
    settings = sql_try(r->conn, SQL_WORDS("SELECT setconfig " OF_ALL));
    path_join(path, r->paths.work, SAVED_FILE);
    if (!result_ok(settings))
        report_line(r, "refused", "cannot read the settings of ALTER ROLE ALL: %s", SQL_ERROR(r->conn));
    else if (write_atomically(&io, path, result_text(settings, 0, 0), 0600, false) != 0)
        report_line(r, "refused", "%s", io.errmsg);
}

/* The row is copied as it is, since ALTER ROLE would quote a list once more. The file is missing if release 0.9.0 has
 * prepared the conversion. */
bool role_settings_restore(struct report *r)
{
    static const char sql[] = "INSERT INTO pg_db_role_setting (setdatabase, setrole, setconfig) "
                              "SELECT 0, 0, $1 WHERE NOT EXISTS (SELECT " OF_ALL ")";
    char path[PG_PATH_LEN];
    text_auto *settings = file_read(path_join(path, r->paths.work, SAVED_FILE), NULL);
    result_auto *result = NULL;

    if (settings == NULL)
        return errno == ENOENT || report_refuse(r, "cannot read %s: %s", path, strerror(errno));
    if (settings[0] == '\0')
        return true;
    result = sql_try(r->conn, SQL_WORDS(sql, settings));
    return result_ok(result) ||
           report_refuse(r, "cannot make the settings of ALTER ROLE ALL again: %s", SQL_ERROR(r->conn));
}
