/* Imports the schedule of pg_cron. That extension can exist only in the database that cron.database_name names, and so
 * never in the temporary database into which the dump is loaded (the stage; see import.h). Plain tables receive its
 * rows there. After the import, the rows are added to the real cron.job, turned off. */

#include "import.h"

#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

void cron_create_tables(struct import *im)
{
    json_replace(&im->cron_jobs, json_array());
    DB_RUN(&im->loader,
           "CREATE SCHEMA cron CREATE SEQUENCE jobid_seq CREATE SEQUENCE runid_seq"
           " CREATE TABLE job (jobid bigint, schedule text, command text, nodename text, nodeport int, database text,"
           "  username text, active boolean, jobname text)"
           " CREATE TABLE job_run_details (jobid bigint, runid bigint, job_pid int, database text, username text,"
           "  command text, status text, return_message text, start_time timestamptz, end_time timestamptz)");
}

void cron_take_jobs(struct import *im)
{
    result_auto *jobs = NULL;

    if (im->cron_jobs == NULL)
        return;
    jobs = DB_ROWS(&im->loader, "SELECT schedule, command, database, username, jobname FROM cron.job ORDER BY jobid");
    for (int i = 0; i < PQntuples(jobs); i++) {
        json_t *job = json_pack("{s:s}", "encoding", pg_encoding_to_char(PQclientEncoding(im->loader.conn)));

        for (int column = 0; column < PQnfields(jobs); column++)
            json_add(job, PQfname(jobs, column), json_string_nocheck(PQgetvalue(jobs, i, column)));
        json_add(job, "username", json_string_nocheck(roles_map(im, NAME_ACTOR, member_text(job, "username"))));
        if (member_flag(json_object_get(im->roles, member_text(job, "username")), "new")) /* pg_cron requires it */
            DB_EXECUTE(&im->control, "SELECT format('ALTER ROLE %I LOGIN', $1::text)", member_text(job, "username"));
        if (member_is(job, "database", im->contents.name))
            json_add_text(job, "database", im->name);
        json_array_append_new(im->cron_jobs, job);
    }
    DB_RUN(&im->loader, "DROP TABLE cron.job, cron.job_run_details");
    DB_RUN(&im->loader, "DROP SEQUENCE cron.jobid_seq, cron.runid_seq");
    DB_RUN(&im->loader, "DROP SCHEMA cron");
}

bool cron_is_named(const struct import *im, const char *sql)
{
    char schema[NAME_LEN];

    if (im->cron_jobs == NULL || !sql_take_through(&sql, "ON"))
        return false;
    (void)sql_next(&sql); /* the kind of object */
    return sql_take_name(&sql, schema) && same_text(schema, "cron");
}

/* In psql, a name in double quotes is taken as it is. */
void cron_complete_left_out(struct import *im)
{
    result_auto *home = NULL;

    if (im->left_for_cron.len == 0)
        return;
    home = DB_ROWS(&im->control, "SHOW cron.database_name");
    buf_printf(&im->left_out, "-- pg_cron's objects are in this database.\n\\connect ");
    append_identifier(&im->left_out, result_text(home, 0, 0));
    buf_printf(&im->left_out, "\n%s", buf_cstr(&im->left_for_cron));
}

static void schedule_job(struct db *db, const json_t *job)
{
    bool added;

    DB_RUN(db, "SELECT set_config('client_encoding', $1, false)", member_text(job, "encoding"));
    added = DB_ANY(db,
                   ("INSERT INTO cron.job (schedule, command, database, username, jobname, active)"
                    " VALUES ($1, $2, $3, $4, nullif($5, ''), false) ON CONFLICT DO NOTHING RETURNING 1"),
                   member_text(job, "schedule"), member_text(job, "command"), member_text(job, "database"),
                   member_text(job, "username"), member_text(job, "jobname"));
    if (!added && !db_failed(db->setup))
        setup_warn(db->setup, "pg_cron has a job %s already, which was left as it is", member_text(job, "jobname"));
}

/* pg_cron's database may be the imported one, whose settings the dump has chosen. This session begins with the control
 * session's value for each of them. */
static void open_home(struct import *im, struct db *db, const char *home)
{
    result_auto *settings =
        DB_ROWS(&im->control,
                ("SELECT name, current_setting(name) FROM pg_settings WHERE name = 'synchronous_commit' OR name IN ("
                 " SELECT split_part(unnest(setconfig), '=', 1) FROM pg_db_role_setting"
                 " JOIN pg_database d ON d.oid = setdatabase WHERE datname = $1 AND setrole = 0)"
                 " AND context IN ('user', 'superuser')"),
                home);

    import_open_again(db, &im->control, home, settings);
}

void cron_schedule_jobs(struct import *im)
{
    db_auto db = {.setup = im->setup, .purpose = "add pg_cron's jobs, though the database is complete"};
    result_auto *home = NULL;

    if (im->cron_jobs == NULL)
        return;
    home = DB_ROWS(&im->control, "SHOW cron.database_name");
    open_home(im, &db, result_text(home, 0, 0));
    extension_create(&db, "pg_cron", "pg_catalog");
    EACH_ITEM(im->cron_jobs, job)
        schedule_job(&db, job);
    if (json_array_size(im->cron_jobs) > 0 && !db_failed(im->setup)) {
        setup_warn(im->setup,
                   "pg_cron's jobs are turned off. They are in the table cron.job of the database %s. Turn "
                   "each on there with SELECT cron.alter_job(JOBID, active := true)",
                   result_text(home, 0, 0));
    }
}
