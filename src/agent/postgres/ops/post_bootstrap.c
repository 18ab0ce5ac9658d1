/* POST_BOOTSTRAP: the roles of a new cluster, and the operator's post_bootstrap command. */

#include "post_bootstrap.h"

#include "agent/postgres/conf/connections.h"
#include "agent/postgres/pg.h"
#include "os/libpq_environment.h"
#include "os/sqlrun.h"
#include "pgdata/conf/role_sql.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"

#include <string.h>

enum { SQL_MS = 60000 };

/* The statements that follow hold password hashes, and must not reach the log. These settings need a query of their
 * own, because log_statement applies to a whole query before any of it runs. */
static const char quiet[] = "SET log_statement = 'none'; SET log_transaction_sample_rate = 0;"
                            " SET debug_print_parse = off; SET debug_print_rewritten = off;"
                            " SELECT set_config(name, '-1', false) FROM pg_settings"
                            " WHERE name = 'log_min_duration_sample';"
                            " SET log_min_duration_statement = -1;"
                            " SET log_min_error_statement = 'panic';"
                            " SET pg_stat_statements.track_utility = 'off';"
                            " SET pgaudit.log = 'none'";

static void append_rewind_grants(struct pg *pg, struct buf *out, const char *username)
{
    static const char *const functions[] = {
        "pg_catalog.pg_ls_dir(text, boolean, boolean)",
        "pg_catalog.pg_stat_file(text, boolean)",
        "pg_catalog.pg_read_binary_file(text)",
        "pg_catalog.pg_read_binary_file(text, bigint, bigint, boolean)",
    };
    char *identifier = PQescapeIdentifier(sql_conn(pg->op.sql), username, strlen(username));

    if (identifier == NULL)
        out->failed = true;
    for (size_t i = 0; identifier != NULL && i < sizeof(functions) / sizeof(functions[0]); i++)
        buf_printf(out, "GRANT EXECUTE ON FUNCTION %s TO %s; ", functions[i], identifier);
    PQfreemem(identifier);
}

static void run_statements(struct pg *pg, struct buf *text, op_next next)
{
    buf_printf(text, "SELECT 1");
    if (text->failed)
        op_fail(pg, ERR_NOMEM, "out of memory");
    else
        op_sql_query(pg, buf_cstr(text), SQL_MS, next);
}

static void connect_locally(struct pg *pg, op_next next)
{
    struct sql_params params = {.n = 0};

    settings_local_params(pg, &params, "pgquorum bootstrap", NULL);
    op_sql_open(pg, &params, next);
}

static void bootstrap_quiet(struct pg *pg, op_next next)
{
    op_sql_query(pg, quiet, SQL_MS, next);
}

static void bootstrap_superuser(struct pg *pg, op_next next)
{
    const struct config_role *superuser = &pg->config->postgresql.superuser;
    buf_auto text = {.max = PG_OUTPUT_MAX};

    if (superuser->username == NULL || superuser->password == NULL) {
        next(pg, 0);
        return;
    }
    role_append(&text, sql_conn(pg->op.sql), superuser, "SUPERUSER LOGIN");
    run_statements(pg, &text, next);
}

static void command_ended(struct pg *pg, int err)
{
    if (err != 0 && pg->op.output.len > 0) /* its errors are in the log already */
        log_error(pg->cfg.log, "post_bootstrap output: %.1000s", buf_cstr(&pg->op.output));
    op_continue(pg, err);
}

#define BOOTSTRAP_OPTIONS "-c synchronous_commit=local -c statement_timeout=0"

static void bootstrap_command(struct pg *pg, op_next next)
{
    const char *const *service = settings_service(pg);
    const char *extra[] = {"PGOPTIONS=" BOOTSTRAP_OPTIONS, service != NULL ? service[0] : NULL, NULL};
    const char *command = json_string_value(json_object_get(pg->config->bootstrap, "post_bootstrap"));
    const char *args[2] = {NULL};
    buf_auto conninfo = {.max = 4096};

    if (command == NULL)
        command = json_string_value(json_object_get(pg->config->bootstrap, "post_init"));
    settings_local_conninfo(pg, &conninfo);
    if (libpq_environment_pin("options", NULL) != NULL) /* a service would override PGOPTIONS */
        conninfo_append(&conninfo, "options", BOOTSTRAP_OPTIONS);
    args[0] = buf_cstr(&conninfo);
    if (!op_command(pg, command, args, extra, 0, NULL, command_ended))
        next(pg, 0);
}

static void bootstrap_roles(struct pg *pg, op_next next)
{
    const struct config_postgresql *postgresql = &pg->config->postgresql;
    buf_auto text = {.max = PG_OUTPUT_MAX};

    if (postgresql->replication.username != NULL &&
        !same_text(postgresql->replication.username, postgresql->superuser.username))
        role_append(&text, sql_conn(pg->op.sql), &postgresql->replication, "REPLICATION LOGIN");
    if (postgresql->rewind.username != NULL &&
        !same_text(postgresql->rewind.username, postgresql->superuser.username)) {
        role_append(&text, sql_conn(pg->op.sql), &postgresql->rewind, "LOGIN");
        append_rewind_grants(pg, &text, postgresql->rewind.username);
    }
    run_statements(pg, &text, next);
}

static void bootstrap_checkpoint(struct pg *pg, op_next next)
{
    op_sql_query(pg, "CHECKPOINT", SQL_MS, next);
}

void order_post_bootstrap(struct pg *pg)
{
    static const op_step steps[] = {connect_locally,
                                    bootstrap_quiet,
                                    bootstrap_superuser,
                                    bootstrap_command,
                                    bootstrap_roles,
                                    bootstrap_checkpoint,
                                    NULL};

    if (pg->facts.run != PG_RUN_UP || pg->facts.recovery) {
        op_fail(pg, ERR_STOPPED, "PostgreSQL does not run as a primary");
        return;
    }
    op_enter(pg, NULL, op_end);
    op_steps(pg, steps, op_return);
}
