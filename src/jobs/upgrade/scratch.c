/* Creates, starts and removes an empty cluster of the new major version, at the place of the new data directory. The
 * upgrade's checks try libraries and the schema in it, and pg_upgrade needs one as its target. The conversion starts
 * it once more afterwards, to complete its catalogs. */

#include "report.h"

#include "jobs/backup/copy_private.h"
#include "jobs/common/job.h"
#include "os/child.h"
#include "os/fs.h"
#include "os/session.h"
#include "pgdata/files/upgrade_files.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/pgconf.h"

#include <stdlib.h>
#include <string.h>

/* pg_upgrade fails if one of these differs, and initdb's defaults change with the version. */
static void initdb_options(const struct report *r, struct options *o)
{
    const json_t *facts = r->facts;
    const char *provider = member_text(facts, "datlocprovider");
    const char *locale = member_text(facts, r->job->major >= 17 ? "datlocale" : "daticulocale");

    ADD_OPTION(o, "--username=%s", member_text(facts, "user"));
    ADD_OPTION(o, "--encoding=%s", member_text(facts, "encoding"));
    ADD_OPTION(o, "--lc-collate=%s", member_text(facts, "datcollate"));
    ADD_OPTION(o, "--lc-ctype=%s", member_text(facts, "datctype"));
    ADD_OPTION(o, "--wal-segsize=%ld", strtol(member_text(facts, "wal_segment_size"), NULL, 10) >> 20);
    if (provider[0] == 'i' || provider[0] == 'b') {
        ADD_OPTION(o, "--locale-provider=%s", provider[0] == 'i' ? "icu" : "builtin");
        ADD_OPTION(o, "--%s-locale=%s", provider[0] == 'i' ? "icu" : "builtin", locale);
    }
    if (json_given(facts, "daticurules") != NULL)
        ADD_OPTION(o, "--icu-rules=%s", member_text(facts, "daticurules"));
    if (member_is(facts, "data_checksums", "on"))
        ADD_OPTION(o, "--data-checksums");
    else if (r->to >= 18)
        ADD_OPTION(o, "--no-data-checksums");
    if (member_is(facts, "data_directory_mode", "0750"))
        ADD_OPTION(o, "--allow-group-access");
}

/* The restore of the schema, and of slots and subscriptions, needs as much of these as the old server has. */
static bool write_parameters(struct report *r)
{
    static const char *const names[] = {"shared_preload_libraries",  "wal_level",
                                        "max_locks_per_transaction", "max_connections",
                                        "max_replication_slots",     "max_prepared_transactions"};
    json_t *values = json_pack("{s:s, s:s, s:s, s:s}", "listen_addresses", "", "lc_messages", "C", "log_line_prefix",
                               "", "unix_socket_directories", r->paths.work);
    buf_auto text = {.max = FILE_LEN_MAX};

    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
        json_add_text(values, names[i], member_text(r->facts, names[i]));
    if (r->to >= 19 && !report_is_configured(r, "max_locks_per_transaction")) /* its default has doubled */
        json_object_del(values, "max_locks_per_transaction");
    if (r->to >= 18)
        json_add_text(values, "max_active_replication_origins", member_text(r->facts, "max_replication_slots"));
    /* paths.other is the new version's data directory. */
    pgconf_text(&(struct pgconf_in){.config_dir = r->paths.other}, values, NULL, &text);
    return copy_write(&r->programs, r->paths.other, "postgresql.conf", buf_cstr(&text)) ||
           report_refuse(r, "%s", r->job->repository.errmsg);
}

bool scratch_create(struct report *r, bool sync)
{
    const char *argv[PG_ARGV_MAX] = {"initdb",     "--auth-local=trust", "--auth-host=reject",
                                     "--locale=C", "--pgdata",           r->paths.other};
    struct options o = {.words.max = FILE_LEN_MAX};
    struct job io = {0}; /* only receives the error message */

    job_progress("running initdb");
    if (!scratch_remove(r))
        return false;
    /* Creates and locks the upgrade's working directory. */
    if (upgrade_hold(&io, &r->paths) != 0)
        return report_refuse(r, "%s; the new data directory is made beside the old one", io.errmsg);
    initdb_options(r, &o);
    if (!sync)
        ADD_OPTION(&o, "--no-sync");
    argv_append(argv, 6, &o.words, o.n);
    return report_run(r, "initdb fails with the options of the old cluster", argv) && write_parameters(r);
}

bool scratch_start(struct report *r)
{
    /* -b is the binary upgrade mode, in which pg_upgrade runs its servers too. -F turns fsync off. */
    static const char options[] = "-b -F -p " SCRATCH_PORT " -c max_worker_processes=0 -c full_page_writes=off";
    char path[PG_PATH_LEN], *log;

    path_join(path, r->paths.work, "scratch.log");
    if (report_run(r, NULL, (const char *[]){"pg_ctl", "start", "-D", r->paths.other, "-l", path, "-o", options, NULL}))
        return true;
    log = file_read(path, NULL);
    return report_refuse(r, "PostgreSQL %u does not start with this shared_preload_libraries: %s", r->to,
                         report_complaint(log != NULL ? log : buf_cstr(&r->output)));
}

/* Like pg_upgrade's sessions, these load no library that a database or role names. */
json_t *scratch_login(const struct report *r)
{
    const char *user = r->facts != NULL ? member_text(r->facts, "user") : upgrade_job_of(r->job->arguments).user;
    char options[SESSION_OPTIONS_LEN];

    session_options(SESSION_SUPERUSER, r->to, "-c session_preload_libraries= -c local_preload_libraries=", options);
    return json_pack("{s:s, s:s, s:s, s:s, s:s}", "host", r->paths.work, "port", SCRATCH_PORT, "dbname", "template1",
                     "user", user, "options", options);
}

bool scratch_stop(struct report *r)
{
    return report_run(r, "the scratch server does not stop",
                      (const char *[]){"pg_ctl", "stop", "-D", r->paths.other, "-m", "fast", NULL});
}

bool scratch_remove(struct report *r)
{
    struct job io = {0}; /* only receives the error message */

    /* Removes the upgrade's working directory with the scratch cluster. data_dir only serves to find it. */
    return upgrade_discard(&io, r->job->data_dir) == 0 || report_refuse(r, "%s", io.errmsg);
}
