#include "commit_module.h"

#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "pgdata/conf/module_files.h"
#include "pgdata/conf/module_protocol.h"
#include "pgdata/conf/server_program.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#define LIBRARIES "shared_preload_libraries"

enum { LIST_MAX = 1 << 15 };

/* ---- the list of libraries, in the thread pool ---- */

struct list_task {
    struct job job;
    struct server_program program;
    char conf[PG_PATH_LEN], raft_dir[2 * PG_PATH_LEN];
    bool owners_given; /* by an argument of this start, which overrides the files */
    struct buf owners;
    char module[PG_PATH_LEN];
    struct job outcome; /* has the error, which must not fail the start */
};

static void list_run(struct job *job)
{
    struct list_task *task = (struct list_task *)(void *)job;
    bool known =
        task->owners_given || server_program_show(&task->program, task->conf, LIBRARIES, &task->owners) == PROGRAM_OK;

    if (!known || task->owners.failed)
        job_error(&task->outcome, ERR_CHILD, "the server program has not shown its " LIBRARIES);
    else
        (void)module_provide(&task->outcome, &task->program, task->raft_dir, task->module);
}

static void list_close(struct job *job)
{
    buf_close(&((struct list_task *)(void *)job)->owners);
}

/* ---- the start ---- */

struct command_line {
    struct buf *arguments; /* each with its NUL */
    unsigned *arguments_nr;
};

OP_STATE(struct command_line, NULL);

static void add_arguments(struct pg *pg, int err)
{
    struct list_task *task = (struct list_task *)(void *)pg->op.done_job;
    const struct command_line *line = self(pg);

    if (op_return_if_error(pg, err))
        return;
    buf_append(line->arguments, MODULE_ARGUMENT, sizeof(MODULE_ARGUMENT));
    *line->arguments_nr += 1;
    if (task->outcome.err == 0) {
        const char *owners = buf_cstr(&task->owners);

        owners += strspn(owners, " \t"); /* blanks alone are an empty list, but no valid item */
        assert(task->module[0] == '/' && strchr(task->module, ',') == NULL);
        buf_printf(line->arguments, "--" LIBRARIES "=%s%s%s", task->module, owners[0] != '\0' ? "," : "", owners);
        buf_append(line->arguments, "", 1);
        *line->arguments_nr += 1;
    } else {
        log_write(pg->cfg.log, pg->op.order.again ? LOG_LEVEL_DEBUG : LOG_LEVEL_WARNING,
                  "starting PostgreSQL without the commit module: %s", task->outcome.errmsg);
    }
    op_return(pg, line->arguments->failed ? ERR_NOMEM : 0);
}

void seq_commit_module(struct pg *pg, struct buf *arguments, unsigned *arguments_nr, op_next after)
{
    struct list_task task = {.job = {.run = list_run, .close = list_close}, .owners.max = LIST_MAX};
    const char *previous = fallback_argument(pg, LIBRARIES);
    struct command_line *line;

    if (!pg->commit_module.wanted) {
        after(pg, 0);
        return;
    }
    line = op_enter(pg, &sequence, after);
    *line = (struct command_line){arguments, arguments_nr};
    server_program_init(&task.program, pg);
    settings_conf_path(pg, task.conf);
    absolute_path(pg->config->raft.data_dir, task.raft_dir);
    task.owners_given = previous != NULL;
    if (task.owners_given)
        buf_printf(&task.owners, "%s", previous);
    op_job(pg, JOB_COPY(task), add_arguments);
}

/* ---- the running server ---- */

void commit_module_server_started(struct pg *pg)
{
    pg->facts.holds_all = pg->facts.holds_consumers = pg->facts.resumes_stream = false;
    pg->commit_module.loaded = false;
    pg->commit_module.has_gate = false;
    pg->commit_module.outdated = false;
    pg->commit_module.tried = false;
}

void commit_module_status_read(struct pg *pg)
{
    const char *shown = monitor_text(pg, COL_COMMIT_MODULE);
    char proof[64];

    snprintf(proof, sizeof(proof), MODULE_LOADED, pg->process.pid);
    pg->commit_module.loaded = strcmp(shown, proof) == 0;
    pg->commit_module.has_gate = strcmp(monitor_text(pg, COL_MODULE_HAS_GATE), proof) == 0;
    pg->facts.holds_all = strcmp(monitor_text(pg, COL_MODULE_HOLDS_ALL), proof) == 0;
    pg->facts.holds_consumers = strcmp(monitor_text(pg, COL_MODULE_HOLDS_CONSUMERS), proof) == 0;
    pg->facts.resumes_stream = pg->commit_module.loaded && monitor_text(pg, COL_MODULE_REVISION)[0] != '\0';
    pg->commit_module.outdated =
        pg->commit_module.loaded && strverscmp(monitor_text(pg, COL_MODULE_REVISION), MODULE_REVISION) < 0;
    pg->commit_module.tried = shown[0] != '\0';
}

void commit_module_configure(struct pg *pg, const struct dynconf *dynconf)
{
    struct commit_module *module = &pg->commit_module;
    bool worth_restart = dynconf->sync_mode != SYNC_OFF || json_given(dynconf->document, "hold_commit_cancel") != NULL;
    bool changes = module->wanted != dynconf->hold_commit_cancel || module->worth_restart != worth_restart;

    if (pg->facts.run == PG_RUN_UP && changes)
        pg->settings.pending_changed = true; /* it is in no file, so no reload would tell */
    module->wanted = dynconf->hold_commit_cancel;
    module->worth_restart = worth_restart;
}

/* After a failed try nothing is pending, or each maintenance window would restart this server in vain. A module that
 * does not hold everything counts as none, and a restart always replaces it: with the present one, or with none. */
static bool restart_would_help(const struct pg *pg)
{
    const struct commit_module *module = &pg->commit_module;

    if (module->loaded)
        return !module->wanted || !pg->facts.holds_all;
    return module->wanted && module->worth_restart && !module->tried;
}

void commit_module_pending(const struct pg *pg, json_t *reasons)
{
    bool wanted = pg->commit_module.wanted;

    if (!pg->dynconf_known)
        return;
    if (restart_would_help(pg)) {
        json_add(reasons, "hold_commit_cancel",
                 json_pack("{s:s, s:s}", "old_value", wanted ? "off" : "on", "new_value", wanted ? "on" : "off"));
    } else if (pg->commit_module.outdated) {
        json_add(reasons, "commit_module", json_pack("{s:s, s:s}", "old_value", "old", "new_value", "new"));
    }
}
