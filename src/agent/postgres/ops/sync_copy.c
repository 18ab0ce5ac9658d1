#include "sync_copy.h"

#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/data_sync.h"
#include "os/kernel.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/pgdata/pgconf.h"

#include <stdio.h>
#include <strings.h>

struct sync_task {
    struct job job;
    char data_dir[PG_PATH_LEN];
    bool use_syncfs;
};

bool program_syncs_copy(const struct pg *pg, const char *program)
{
    static const char *const sync_options[] = {"no-sync", "sync-method", NULL};

    return pgconf_has_option(pg_setting(pg, program), sync_options);
}

/* An owner who has chosen the method for PostgreSQL's starts has the same reasons here. */
static bool wants_syncfs(const struct pg *pg)
{
    const json_t *sections[] = {pg->config->postgresql.settings, pg->dynamic};

    for (size_t i = 0; i < LENGTH_OF(sections); i++) {
        const json_t *parameters = json_object_get(sections[i], "parameters");
        const char *method = json_string_value(json_given_any_case(parameters, "recovery_init_sync_method"));

        if (method != NULL)
            return strcasecmp(method, "syncfs") == 0;
    }
    return kernel_syncfs_reports_errors();
}

static void sync_run(struct job *job)
{
    const struct sync_task *work = (const struct sync_task *)(void *)job;

    (void)data_sync(job, work->data_dir, work->use_syncfs);
}

void seq_sync_copy(struct pg *pg, const char *program, op_next after)
{
    struct sync_task work = {.job.run = sync_run, .use_syncfs = wants_syncfs(pg)};

    if (program != NULL && program_syncs_copy(pg, program)) {
        after(pg, 0);
        return;
    }
    snprintf(work.data_dir, sizeof(work.data_dir), "%s", pg->data_dir);
    op_job(pg, JOB_COPY(work), after);
}
