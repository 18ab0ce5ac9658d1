#include "upstream_job.h"

#include "agent/postgres/conf/connections.h"
#include "agent/postgres/conf/restore_command.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "os/sqlrun.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/pgdata/timeline_archive.h"

struct upstream_job {
    const char *what;
    json_t *report; /* the job's lines, merged */
    json_t **ret_result;
};

static void upstream_job_close(void *state)
{
    json_decref(((struct upstream_job *)state)->report);
}

OP_STATE(struct upstream_job, upstream_job_close);

static void line_read(struct pg *pg, bool is_error, const char *line)
{
    if (is_error)
        log_warning(pg->cfg.log, "%s", line);
    else
        json_object_update_new(self(pg)->report, json_loads(line, 0, NULL));
}

static void job_ended(struct pg *pg, int err)
{
    json_t *result = job_status_of(self(pg)->report).result;
    const char *error = job_error_of(self(pg)->report);

    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    if (err == 0 && result != NULL) {
        *self(pg)->ret_result = json_incref(result);
        op_return(pg, 0);
        return;
    }
    errmsg_set(pg->op.result.errmsg, "cannot %s %s: %s", self(pg)->what, pg->op.order.upstream.name,
               error[0] != '\0' ? login_error(error) : "no answer");
    op_return(pg, ERR_CONN);
}

static void add_login(struct pg *pg, const struct config_role *role, json_t *logins)
{
    struct sql_params params = {.n = 0};
    json_t *login = json_object();

    if (!settings_upstream_params(pg, role, pg->compared.host, &params))
        (void)settings_upstream_params(pg, role, 0, &params);
    sql_param(&params, "tcp_user_timeout", "20000");
    sql_param(&params, "keepalives_idle", "5");
    sql_param(&params, "keepalives_interval", "5");
    for (unsigned i = 0; i < params.n; i++)
        json_add_text(login, params.keys[i], params.values[i]);
    json_array_append_new(logins, login);
}

/* The rewind role may be admitted to one database only, so the superuser is tried after it. */
static char *complete_input(struct pg *pg, json_t *given)
{
    const struct config_role *rewind = settings_rewind_role(pg), *superuser = &pg->config->postgresql.superuser;
    json_auto_t *input = json_pack("{s:s, s:s*, s:i, s:[]}", "data_dir", pg->real_dir, "bin_dir", pg_bin_dir(pg),
                                   "major", (int)pg->major, "logins");
    text_auto *command = restore_command_as_standby(pg);

    if (json_object_update_new(input, given) != 0)
        return NULL;
    if (restore_command_needs_filter(pg, command)) /* else it reads no archive of this cluster */
        json_add_text(input, "restore_command", restore_filter_strip(command));
    add_login(pg, rewind, json_object_get(input, "logins"));
    if (!same_text(rewind->username, superuser->username))
        add_login(pg, superuser, json_object_get(input, "logins"));
    return json_dumps(input, JSON_COMPACT);
}

void seq_upstream_job(struct pg *pg, const char *kind, const char *what, json_t *input, json_t **ret_result,
                      op_next after)
{
    const char *const argv[] = {"/proc/self/exe", "backup-job", kind, NULL};
    struct upstream_job *job = op_enter(pg, &sequence, after);
    text_auto *text = complete_input(pg, input);

    *job = (struct upstream_job){.what = what, .report = json_object(), .ret_result = ret_result};
    if (text == NULL) {
        op_return(pg, ERR_NOMEM);
        return;
    }
    op_child_lines(pg, &(struct child_options){.argv = argv, .input = text, .own_login = true}, line_read, job_ended);
}
