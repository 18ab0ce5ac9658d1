#include "superuser.h"

#include "cli/client/local.h"
#include "cli/client/login.h"
#include "cli/setup/account.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/programs.h"

#include <errno.h>
#include <libpq-fe.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int become_agent_user(const struct cli *cli)
{
    struct account_scope scope;

    if (!local_enter(cli, &scope))
        return cli_error(cli, "cannot switch to the user that runs pgquorum: %s", strerror(errno));
    if (scope.entered)
        unsetenv("HOME"); /* psql then takes that user's, for its history */
    account_keep(&scope);
    unsetenv("PGHOSTADDR"); /* these two would lead to another server */
    unsetenv("PGSERVICE");
    return 0;
}

bool superuser_known(const struct cli *cli)
{
    return cli->config->postgresql.data_dir != NULL && cli->nodes == NULL && cli_environ(cli, "DCS_URL") == NULL;
}

int superuser_assume(const struct cli *cli)
{
    if (!superuser_known(cli)) {
        return cli_error(cli, "only a database host has the superuser's password. Run this on one, with sudo and "
                              "without naming nodes");
    }
    return become_agent_user(cli);
}

/* The session takes the role that initdb made, so that new objects and \password do not go to the agent's role. */
int superuser_export(const struct cli *cli, const struct api_member *member)
{
    static const char role_sql[] = "SELECT format('-c role=%s %s', regexp_replace(rolname, '[\\\\ ]', '\\\\\\&', 'g'),"
                                   " $1::text) FROM pg_roles WHERE oid = 10";
    static const char *const left_out[] = {"options", "application_name", "client_encoding", NULL};
    static const char *const callers_choice[] = {"dbname", "channel_binding", NULL};
    const char *given = getenv("PGOPTIONS");
    conn_auto *conn = NULL;
    result_auto *role = NULL;
    PQconninfoOption *login;
    int rv = superuser_assume(cli);

    if (rv != 0)
        return rv;
    conn = connect_as(cli->config, (struct login){.member = member});
    role = sql_try(conn, SQL_WORDS(role_sql, given != NULL ? given : ""));
    login = PQntuples(role) == 1 ? PQconninfo(conn) : NULL;
    if (login == NULL)
        return cli_error(cli, "cannot log in to %s: %s", member->name, PQerrorMessage(conn));
    setenv("PGOPTIONS", PQgetvalue(role, 0, 0), 1);
    for (const PQconninfoOption *o = login; o->keyword != NULL; o++) {
        if (o->envvar != NULL && o->val != NULL && !text_listed(left_out, o->keyword))
            setenv(o->envvar, o->val, !text_listed(callers_choice, o->keyword));
    }
    PQconninfoFree(login);
    return 0;
}

const char *client_path(const struct cli *cli, const char *name, char ret[CLIENT_PATH_LEN])
{
    char bin_dir[BIN_DIR_LEN];

    (void)programs_of_node(cli->config, bin_dir);
    snprintf(ret, CLIENT_PATH_LEN, "%s%s%s", bin_dir, bin_dir[0] != '\0' ? "/" : "", name);
    return ret;
}

int client_exec(const struct cli *cli, const char **argv)
{
    char path[CLIENT_PATH_LEN];

    client_path(cli, argv[0], path);
    fflush(NULL);
    execvp(path, (char *const *)argv);
    return cli_error(cli, "cannot run %s: %s", path, strerror(errno));
}
