/* The job "upgrade_return", before a major upgrade is rolled back, or that rollback is canceled: could this member run
 * the version "to" as the cluster is configured now? It may have no data of that version, so an empty cluster stands
 * in. */

#include "report.h"

#include "jobs/backup/copy_private.h"
#include "jobs/common/job.h"
#include "os/fs.h"
#include "os/packages.h"
#include "pgdata/conf/conf_judge.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/member_rules.h"
#include "pgquorum/pgdata/pgconf.h"

#include <string.h>

#define LIBRARIES "session_preload_libraries" /* the judge has the server load these */

/* Has that version check the parameters and load the libraries. ssl is turned off, since the files for TLS are not in
 * the empty cluster. */
static void judge_parameters(const struct report *r, struct conf_judge *judge, const struct pgconf_in *in)
{
    static const char *const preloaded[] = {"shared_preload_libraries", LIBRARIES};
    json_t *values = pgconf_parameters(in, NULL), *libraries = upgrade_job_of(r->job->arguments).libraries;
    buf_auto list = {.max = FILE_LEN_MAX}, text = {.max = FILE_LEN_MAX}, accepted = {.max = FILE_LEN_MAX};
    char path[PG_PATH_LEN];

    buf_printf(&list, "plpgsql");
    for (size_t i = 0; i < sizeof(preloaded) / sizeof(preloaded[0]); i++) {
        if (member_text(values, preloaded[i])[0] != '\0')
            buf_printf(&list, ",%s", member_text(values, preloaded[i]));
    }
    for (void *at = json_object_iter(libraries); at != NULL; at = json_object_iter_next(libraries, at))
        buf_printf(&list, ",\"%s\"", json_object_iter_key(at));
    json_object_update_new(values, json_pack("{s:s, s:s}", "ssl", "off", LIBRARIES, buf_cstr(&list)));
    json_object_del(values, "data_directory");
    judge->validators = json_object_get(values, "oauth_validator_libraries");
    pgconf_text(in, values, NULL, &text);
    path_join(path, in->config_dir, "judged");
    (void)conf_judge_parameters(judge, &(struct job){0}, path, buf_cstr(&text), &accepted);
}

static void judge_rules(const struct report *r, struct conf_judge *judge, const struct pgconf_in *in)
{
    static const char *const keys[] = {"pg_hba", "pg_hba_replica", "pg_ident", "pg_ident_replica"};
    char path[PG_PATH_LEN];

    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        const json_t *rules = pgconf_setting(in->local, in->dynamic, keys[i]);
        buf_auto text = {.max = FILE_LEN_MAX};

        pgconf_lines(member_rules_expand(rules, json_pack("[s]", "all")), &text);
        if (rules != NULL)
            (void)conf_judge_access(judge, keys[i], path_join(path, r->job->config_dir, keys[i]), buf_cstr(&text));
    }
}

json_t *job_upgrade_return(struct backup_job *job)
{
    struct conf_judge judge = {.include = "/dev/null", .suffix = ".judged", .running = true, .hba_changes = true};
    const char *empty = path_join(judge.program.data_dir, job->directory, "other-version");
    struct pgconf_in in = {.local = json_object_get(job->host, "postgresql"),
                           .dynamic = json_object_get(job->host, "dynamic"),
                           .scope = member_text(job->host, "scope"),
                           .listen_addresses = "",
                           .port = 5432,
                           .config_dir = path_join(judge.config_dir, "", empty),
                           .standby = true};
    const char *initdb[] = {"initdb", "--no-sync", "--locale=C", "--wal-segsize=1", "--pgdata", empty, NULL};
    struct report r;

    report_init(&r, job);
    in.major = judge.program.major = r.to;
    judge.refused = json_object();
    path_join(judge.program.exe, r.programs.bin_dir, "postgres");
    job_progress("checking the settings with PostgreSQL %u", r.to);
    (void)copy_remove_scratch(&r.programs, empty);
    r.found.lacks_programs = !report_run(&r, NULL, initdb) || data_major(empty) != r.to;
    if (r.found.lacks_programs) {
        char hint[INSTALL_HINT_LEN];

        report_line(&r, "refused", "PostgreSQL %u does not run here; install it (%s): %s", r.to,
                    postgres_install_hint(r.to, hint),
                    data_major(empty) != 0 ? "only another version was found" : job->repository.errmsg);
    } else {
        judge_parameters(&r, &judge, &in);
        judge_rules(&r, &judge, &in);
    }
    for (void *at = json_object_iter(judge.refused); at != NULL; at = json_object_iter_next(judge.refused, at)) {
        const char *name = json_object_iter_key(at), *error = member_text(json_object_iter_value(at), "error");
        bool library = strcmp(name, LIBRARIES) == 0;

        report_line(&r, "refused", "PostgreSQL %u rejects %s: %s; %s", r.to, library ? "a library" : name,
                    report_complaint(error),
                    library ? "install it for that version, or do not preload it"
                            : "change that with `pgquorum edit-config`, or in this member's file");
    }
    (void)copy_remove_scratch(&r.programs, empty);
    return upgrade_result_json(r.found);
}
