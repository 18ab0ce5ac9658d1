/* Runs the job "keep_files" (jobs/scrub/keep_files.c), and decides from its result whether the operation goes on. */

#include "keep_files.h"

#include "agent/postgres/archive/history_fetch.h"
#include "agent/postgres/conf/connections.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/pg.h"
#include "os/sqlrun.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/loss_note.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"

#include <stdio.h>

struct keeping {
    json_t *report; /* the job's lines, merged */
};

static void keeping_close(void *state)
{
    json_decref(((struct keeping *)state)->report);
}

OP_STATE(struct keeping, keeping_close);

static void line_read(struct pg *pg, bool is_error, const char *line)
{
    if (is_error)
        log_warning(pg->cfg.log, "%s", line);
    else
        json_object_update_new(self(pg)->report, json_loads(line, 0, NULL));
}

/* A base backup needs no SQL login on its source, so a cluster that has none must still be able to take one. */
static int take_result(struct pg *pg, const json_t *result)
{
    const char *source = pg->op.order.upstream.name;
    const char *no_login = member_text(result, "no_login"), *no_room = member_text(result, "no_room");

    if (no_login[0] != '\0' && pg->op.order.kind == PG_ORDER_REWIND)
        return errmsg_fail(ERR_CONN, pg->op.result.errmsg, "cannot rewind from %s: %s", source, login_error(no_login));
    if (no_login[0] != '\0' && pg->facts.files_without_room[0] == '\0') {
        log_warning(pg->cfg.log, "not checking whether %s has lost files: %s", source, no_login);
        return 0;
    }
    if (no_login[0] == '\0')
        snprintf(pg->facts.files_without_room, sizeof(pg->facts.files_without_room), "%s", no_room);
    if (pg->facts.files_without_room[0] == '\0')
        return 0;
    /* A certain loss stops the operation even if another clean standby streams. That standby may be a copy of the
     * source, and then looks clean without these files (S97). */
    if (pg->op.order.keep.files == KEEP_FILES_OR_FAIL || no_login[0] != '\0' || member_flag(result, "certain"))
        return errmsg_fail(ERR_NOSPACE, pg->op.result.errmsg, "%s", pg->facts.files_without_room);
    log_warning(pg->cfg.log, "%s; going on, since another clean standby streams", pg->facts.files_without_room);
    pg->facts.files_without_room[0] = '\0';
    return 0;
}

static bool is_for_reinit(const struct pg *pg)
{
    return pg->op.order.keep.files == KEEP_DIFFERING_IF_ABLE || pg->op.order.keep.files == KEEP_DIFFERING_OR_FAIL;
}

/* The operator's request waits for nothing: whatever the obstacle is, it fails or goes on (S147). */
static int take_for_reinit(struct pg *pg, const json_t *result, const char *error)
{
    const char *why = result == NULL ? error : member_text(result, "no_room");

    if (why[0] == '\0')
        why = member_text(result, "no_login");
    if (why[0] == '\0')
        return 0;
    if (pg->op.order.keep.files == KEEP_DIFFERING_IF_ABLE) {
        log_warning(pg->cfg.log, "the files that differ are not kept: %s; going on, since that was forced", why);
        return 0;
    }
    pg->op.result.files_not_kept = true;
    return errmsg_fail(ERR_IO, pg->op.result.errmsg, "the files that differ are not kept: %s", why);
}

static void job_ended(struct pg *pg, int err)
{
    const json_t *result = json_object_get(self(pg)->report, "result");
    const char *error = member_text(self(pg)->report, "error");

    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    error = error[0] != '\0' ? login_error(error) : "no answer";
    if (is_for_reinit(pg)) {
        op_return(pg, take_for_reinit(pg, result, error));
        return;
    }
    if (err == 0 && result != NULL) {
        op_return(pg, take_result(pg, result));
        return;
    }
    errmsg_set(pg->op.result.errmsg, "cannot compare the files with those of %s: %s", pg->op.order.upstream.name,
               error);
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
static char *job_input(struct pg *pg)
{
    const struct config_role *rewind = settings_rewind_role(pg), *superuser = &pg->config->postgresql.superuser;
    json_auto_t *input = json_pack("{s:s, s:s*, s:i, s:s, s:I, s:[]}", "data_dir", pg->real_dir, "bin_dir",
                                   pg_bin_dir(pg), "major", (int)pg->major, "source", pg->op.order.upstream.name,
                                   "fork_lsn", (json_int_t)pg->op.order.lsn, "logins");
    buf_auto fetch = {.max = 1 << 16};

    if (archive_fetch_command(pg, FETCHED_SEGMENT_PATH, FETCHED_SEGMENT_NAME, &fetch))
        json_add_text(input, "fetch_command", buf_cstr(&fetch));
    if (is_for_reinit(pg))
        json_add(input, "differences", json_string(pg->op.order.differences));
    add_login(pg, rewind, json_object_get(input, "logins"));
    if (!same_text(rewind->username, superuser->username))
        add_login(pg, superuser, json_object_get(input, "logins"));
    return json_dumps(input, JSON_COMPACT);
}

void seq_keep_files(struct pg *pg, op_next after)
{
    static const char *const argv[] = {"/proc/self/exe", "backup-job", "keep_files", NULL};
    text_auto *input = NULL;

    if (pg->op.order.keep.files == KEEP_NO_FILES) {
        after(pg, 0);
        return;
    }
    op_enter(pg, &sequence, after);
    self(pg)->report = json_object();
    input = job_input(pg);
    if (input == NULL) {
        op_return(pg, ERR_NOMEM);
    } else {
        op_child_lines(pg, &(struct child_options){.argv = argv, .input = input, .own_login = true}, line_read,
                       job_ended);
    }
}

void keep_files_check(struct pg *pg)
{
    struct pg_facts *facts = &pg->facts;
    bool has_data = facts->data == PG_DATA_USED || facts->half_rewound;

    if (!has_data || pg_is_open(facts) || (facts->run == PG_RUN_UP && facts->receiver_streaming))
        facts->files_without_room[0] = '\0';
}
