/* Runs the steps that work on the data of another cluster (rebuild.h). */

#include "rebuild.h"

#include "account.h"
#include "cli/setup/setup.h"
#include "cli/wait.h"
#include "init.h"
#include "pgdata/conf/role_sql.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/agent_roles.h"

#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { STEP_END_MS = 3000, STEP_KILL_MS = 20 };

/* Prints at most one line a second. */
static void show_progress(void *ctx, const char *line)
{
    static time_t shown;

    if (shown != time(NULL))
        setup_say(ctx, "    %s", line);
    shown = time(NULL);
}

void rebuild_open(struct rebuild *r)
{
    r->copy = (struct copy){.repository = &r->repository,
                            .data_dir = r->s->data_dir,
                            .member_dir = r->s->data_dir,
                            .bin_dir = r->s->bin_dir,
                            .home = r->home,
                            .fresh = true,
                            .attached = true,
                            .progress = show_progress,
                            .ctx = r->s};
}

void rebuild_close(struct rebuild *r)
{
    json_decref(r->config);
    json_decref(r->description);
    json_decref(r->left_out);
    json_decref(r->section);
    json_decref(r->info);
    json_decref(r->plan);
}

static volatile pid_t running_step;

static void end_step(int number)
{
    if (running_step > 0)
        kill(running_step, number);
}

json_t *rebuild_step(struct rebuild *r, json_t *(*step)(struct rebuild *r))
{
    static const int signals[] = {SIGINT, SIGTERM, SIGHUP};
    FILE *file = tmpfile();
    struct account_scope scope;
    json_auto_t *result = NULL;
    struct wait wait;

    fflush(NULL);
    running_step = file != NULL ? fork() : -1;
    if (running_step == 0 && account_require(r->s, &scope) == 0 && chdir("/") == 0) {
        account_keep(&scope);
        setpgid(0, 0);
        prctl(PR_SET_PDEATHSIG, SIGTERM);
        result = step(r);
        utf8_sanitize(r->repository.errmsg, strlen(r->repository.errmsg));
        json_dumpf(result != NULL ? result : json_string(r->repository.errmsg), file, JSON_ENCODE_ANY);
        fflush(NULL);
    }
    if (running_step == 0)
        _exit(0);
    for (size_t i = 0; i < LENGTH_OF(signals); i++)
        signal(signals[i], end_step);
    if (running_step > 0 && waitpid(running_step, NULL, 0) > 0 && fseek(file, 0, SEEK_SET) == 0)
        result = json_loadf(file, JSON_DECODE_ANY, NULL);
    /* The step's programs must not write during the cleanup, so wait until its process group is gone. */
    wait = wait_begin(r->s->cli, NULL, STEP_END_MS, STEP_KILL_MS);
    while (running_step > 0 && kill(-running_step, SIGKILL) == 0) {
        if (!wait_again(&wait))
            break;
    }
    for (size_t i = 0; i < LENGTH_OF(signals); i++)
        signal(signals[i], SIG_DFL);
    if (file != NULL)
        fclose(file);
    if (json_is_object(result))
        return json_incref(result);
    (void)setup_fail(r->s, SETUP_FAILED, "%s",
                     result != NULL ? json_string_value(result) : "the restore was interrupted");
    return NULL;
}

/* The agent's roles get new passwords. Their alternate roles (agent_roles.h) lose their logins, because the former
 * hosts may know those passwords too. */
void rebuild_statements(const struct rebuild *r, struct buf *sql)
{
    static const char *const roles[][2] = {{"superuser", "SUPERUSER LOGIN"}, {"replication", "REPLICATION LOGIN"}};

    for (size_t i = 0; i < LENGTH_OF(roles); i++) {
        json_t *login = json_object_get(section_at(r->description, "config.postgresql.authentication"), roles[i][0]);
        struct config_role role = {.username = (char *)member_text(login, "username"),
                                   .password = (char *)member_text(login, "password")};

        role_append(sql, NULL, &role, roles[i][1]);
        buf_printf(sql, "UPDATE pg_authid SET rolcanlogin = false, rolpassword = NULL WHERE rolname = '%s%s';",
                   role.username, ROLE_ALTERNATE);
    }
    buf_printf(sql, "\nALTER SYSTEM RESET archive_mode\nALTER SYSTEM RESET archive_command");
}

json_t *rebuild_promoted(const struct rebuild *r)
{
    return json_pack("{s:o*}", "database", json_string(r->copy.database));
}

/* The original may have had no database `postgres`. Only its hosts' own files said which one it used. */
void rebuild_describe_promoted(struct rebuild *r, const json_t *promoted)
{
    const char *database = member_text(promoted, "database");

    if (database[0] != '\0' && strcmp(database, "postgres") != 0)
        json_add_text(section_at(r->description, "config.postgresql"), "database", database);
}
