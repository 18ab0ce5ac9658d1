/* Which PGQUORUM_SECRET a volume belongs to, and how it gets another one.
 *
 * Every start derives the secrets of Raft and the API and the certificates again. Only the passwords of the agent's two
 * roles are in the database. They must not be changed in stopped data: nobody knows yet which member will lead, and a
 * write would make any other member's WAL diverge. So `new-secret` only leaves the file NEW_SECRET. While it exists:
 *
 *   1. The member starts with access rules that admit the agent on the Unix socket without a password, and nobody
 *      from another host. The cluster elects its primary as after any other stop.
 *   2. A process beside the agent sets the passwords if its member is the primary, or waits until they are replayed.
 *   3. That process puts the usual configuration and rules back, and removes the file.
 *
 * After a crash the next start repeats these steps. */

#include "container.h"

#include "cli/client/login.h"
#include "cli/client/request.h"
#include "cli/internal.h"
#include "cli/setup/init.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "cli/wait.h"
#include "os/fs.h"
#include "pgdata/conf/role_sql.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/config.h"

#include <errno.h>
#include <libpq-fe.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

/* In the volume. Each holds a secret's fingerprint. */
#define FINGERPRINT "config/secret-fingerprint"
#define NEW_SECRET "config/new-secret"
/* A copy of pg_hba.conf. Without a list in postgresql.pg_hba, the agent could not write the owner's rules again. */
#define SAVED_RULES "config/new-secret-pg_hba.conf"

enum { POLL_MS = 500, REPORT_MS = 30000, CONFIG_MAX = 4 << 20 };

/* ---- the fingerprints ---- */

static const char *volume_path(const struct container *c, const char *name, char ret[PG_PATH_LEN])
{
    return path_join(ret, container_volume(c->setup.cli), name);
}

static bool is_missing(const struct container *c, const char *name)
{
    char path[PG_PATH_LEN];

    return access(volume_path(c, name, path), F_OK) != 0 && errno == ENOENT;
}

static bool has_fingerprint(const struct container *c, const char *name)
{
    json_auto_t *fingerprint = container_password(c, "fingerprint");
    char path[PG_PATH_LEN], stored[CLI_TEXT_LEN];

    return file_head(volume_path(c, name, path), stored, sizeof(stored)) &&
           same_text(stored, json_string_value(fingerprint));
}

static int store_fingerprint(struct container *c, const char *name)
{
    json_auto_t *fingerprint = container_password(c, "fingerprint");
    char path[PG_PATH_LEN];
    int error = ENOMEM;

    volume_path(c, name, path);
    if (fingerprint != NULL)
        error = file_store(&c->setup, path, json_string_value(fingerprint), 0600);
    return write_outcome(&c->setup, path, error);
}

static bool role_password_given(const struct cli *cli, const char *tail, const char *file_tail)
{
    return container_setting(cli, tail, container_setting(cli, file_tail, NULL)) != NULL;
}

int container_check_secret(struct container *c)
{
    struct setup *s = &c->setup;
    bool is_new = data_major(s->data_dir) == 0 || is_missing(c, FINGERPRINT);
    bool own_passwords = role_password_given(s->cli, "SUPERUSER_PASSWORD", "SUPERUSER_PASSWORD_FILE") &&
                         role_password_given(s->cli, "REPLICATION_PASSWORD", "REPLICATION_PASSWORD_FILE");

    if (is_new || own_passwords || has_fingerprint(c, FINGERPRINT) || has_fingerprint(c, NEW_SECRET))
        return store_fingerprint(c, FINGERPRINT);
    return setup_fail(s, SETUP_FAILED,
                      "PGQUORUM_SECRET or PGQUORUM_SCOPE is not the one with which this volume's database was created. "
                      "The data is untouched: put the former value back. If the secret is lost, stop all members and "
                      "run `pgquorum container new-secret` on each volume; see "
                      "docs/layouts/containers.md#a-lost-or-leaked-secret");
}

/* ---- the command ---- */

/* The configuration file as text and as a document. The caller frees both in any case. */
static int read_configuration(struct container *c, struct buf *ret_text, json_t **ret)
{
    char path[PG_PATH_LEN], errmsg[ERRMSG_LEN];

    if (!file_load(&c->setup, volume_path(c, CONTAINER_FILE, path), ret_text))
        return setup_fail(&c->setup, SETUP_FAILED, "cannot read %s: %s", path, strerror(errno));
    if (yaml_parse(buf_cstr(ret_text), ret_text->len, ret, errmsg) != 0)
        return setup_fail(&c->setup, SETUP_FAILED, "%s: %s", path, errmsg);
    return 0;
}

int container_new_secret(struct container *c)
{
    const struct cli *cli = c->setup.cli;
    json_auto_t *former = NULL;
    buf_auto text = {0};
    int rv;

    if (geteuid() == 0)
        return cli_error(cli, "run this command with the member's user ID, not as root");
    if (is_missing(c, CONTAINER_FILE)) {
        cli_say(cli, "Not changed: %s holds no member, so it starts with any secret.", container_volume(cli));
        return 0;
    }
    if (has_fingerprint(c, FINGERPRINT)) {
        cli_say(cli, "Not changed: this volume already has the secret in PGQUORUM_SECRET.");
        return 0;
    }
    rv = read_configuration(c, &text, &former);
    if (rv != 0)
        return rv;
    if (!member_is(former, "scope", c->scope)) {
        return cli_error(cli,
                         "nothing was changed: this volume belongs to the cluster %s, not to %s. Correct "
                         "PGQUORUM_SCOPE",
                         member_text(former, "scope"), c->scope);
    }
    rv = store_fingerprint(c, NEW_SECRET);
    if (rv != 0)
        return rv;
    cli_say(cli, "%s takes the new secret at its next start. Do the same for the other members, then start them all.",
            member_text(former, "name"));
    cli_say(cli, "The API password and the CA change. The passwords of your own roles do not.");
    return 0;
}

/* ---- the next start ---- */

/* A list in the file takes the place of the cluster's list of that name. */
static void admit_only_this_host(json_t *postgresql)
{
    static const char *const lists[] = {"pg_hba", "pg_hba_primary", "pg_hba_replica", "pg_hba_standby_leader"};
    json_auto_t *rules = json_pack("[s, s, s, s]", "local all all trust", "local replication all trust",
                                   "host all all samehost " INIT_METHOD, "host replication all samehost " INIT_METHOD);

    for (size_t i = 0; i < LENGTH_OF(lists); i++)
        json_object_set(postgresql, lists[i], rules);
    json_object_set_new(postgresql, "agent_rules", json_false());
    json_object_set_new(postgresql, "use_unix_socket", json_true());
    json_object_set_new(postgresql, "use_unix_socket_repl", json_true());
}

/* Returns 0, also if there is nothing to copy, or an errno value. */
static int copy_rules(const struct setup *s, const char *from, const char *to)
{
    buf_auto text = {0};

    if (!file_load(s, from, &text))
        return errno == ENOENT ? 0 : errno;
    return file_store(s, to, buf_cstr(&text), 0600);
}

/* Saves pg_hba.conf unless it is saved already: after an interrupted start, the file has the temporary rules of step
 * 1. */
static int save_rules(struct container *c)
{
    struct setup *s = &c->setup;
    char rules[PG_PATH_LEN], saved[PG_PATH_LEN];

    if (!is_missing(c, SAVED_RULES))
        return 0;
    volume_path(c, SAVED_RULES, saved);
    return write_outcome(s, saved, copy_rules(s, path_join(rules, s->data_dir, "pg_hba.conf"), saved));
}

static bool execute(PGconn *conn, const char *sql)
{
    result_auto *result = PQstatus(conn) == CONNECTION_OK ? PQexec(conn, sql) : NULL;

    return result_ok(result);
}

/* Sets both roles' passwords in one transaction. Like all of the agent's own, it waits for no standby; none could log
 * in before it commits. */
static bool set_passwords(const struct config *config, char errmsg[ERRMSG_LEN])
{
    static const char quiet[] = "SET log_statement = none; SET log_min_duration_statement = -1;"
                                " SET log_min_error_statement = panic";
    conn_auto *conn = connect_locally(config, &config->postgresql.superuser);
    buf_auto sql = {.max = FILE_LEN_MAX};

    role_append(&sql, NULL, &config->postgresql.superuser, "SUPERUSER LOGIN");
    role_append(&sql, NULL, &config->postgresql.replication, "REPLICATION LOGIN");
    if (sql.failed || !execute(conn, quiet) || !execute(conn, buf_cstr(&sql)))
        return errmsg_fail(false, errmsg, "%s", SQL_ERROR(conn));
    return true;
}

static bool can_log_in(const struct config *config, const struct config_role *role, char errmsg[ERRMSG_LEN])
{
    conn_auto *conn = connect_locally(config, role);

    return PQstatus(conn) == CONNECTION_OK || errmsg_fail(false, errmsg, "%s", SQL_ERROR(conn));
}

/* Whether this member's database has the new passwords now. */
static bool try_passwords(const struct cli *cli, char errmsg[ERRMSG_LEN])
{
    json_auto_t *primary = request_local(cli, "GET", "/primary", NULL, errmsg);
    struct config by_tcp = *cli->config;

    if (primary != NULL)
        return set_passwords(cli->config, errmsg);
    by_tcp.postgresql.use_unix_socket = false; /* the socket asks for no password */
    return can_log_in(&by_tcp, &by_tcp.postgresql.superuser, errmsg) &&
           can_log_in(&by_tcp, &by_tcp.postgresql.replication, errmsg);
}

static bool restore_configuration(const struct container *c, const char *usual, char errmsg[ERRMSG_LEN])
{
    const struct setup *s = &c->setup;
    char rules[PG_PATH_LEN], saved[PG_PATH_LEN];
    int error = file_store(s, s->file, usual, 0600);

    if (error == 0)
        error = copy_rules(s, volume_path(c, SAVED_RULES, saved), path_join(rules, s->data_dir, "pg_hba.conf"));
    if (error != 0)
        errmsg_set(errmsg, "cannot put the configuration and pg_hba.conf back: %s", strerror(error));
    return error == 0;
}

/* Steps 2 and 3. They take as long as the cluster has no primary, and end with the container. */
static void await_passwords(struct container *c, const char *usual, pid_t supervisor)
{
    const struct cli *cli = c->setup.cli;
    char path[PG_PATH_LEN], errmsg[ERRMSG_LEN];
    struct wait wait = wait_begin(cli, NULL, WAIT_FOREVER, POLL_MS);
    uint64_t reported_ms = 0;

    while (!try_passwords(cli, errmsg) || !restore_configuration(c, usual, errmsg)) {
        if (progress_due(&reported_ms, REPORT_MS)) {
            setup_warn(&c->setup,
                       "this member admits no clients until the primary has set the passwords of the new "
                       "secret, and they have arrived here. The last attempt: %s",
                       errmsg);
        }
        (void)wait_again(&wait);
    }
    (void)kill(supervisor, SIGHUP); /* it passes the signal on, and the agent reloads its file and PostgreSQL */
    (void)file_remove(&c->setup, volume_path(c, SAVED_RULES, path));
    (void)file_remove(&c->setup, volume_path(c, NEW_SECRET, path));
    fprintf(cli->io.err, "The new secret is in effect on this member.\n");
}

int container_apply_new_secret(struct container *c)
{
    struct setup *s = &c->setup;
    buf_auto usual = {0}, interim = {.max = CONFIG_MAX};
    json_auto_t *document = NULL;
    pid_t supervisor = getpid(), child;
    int rv;

    if (is_missing(c, NEW_SECRET))
        return 0;
    rv = read_configuration(c, &usual, &document);
    if (rv == 0)
        rv = save_rules(c);
    if (rv != 0)
        return rv;
    admit_only_this_host(section_at(document, "postgresql"));
    yaml_dump(document, &interim);
    rv = write_outcome(s, s->file, interim.failed ? ENOMEM : file_store(s, s->file, buf_cstr(&interim), 0600));
    if (rv != 0)
        return rv;
    fflush(NULL);
    child = fork();
    if (child < 0)
        return setup_fail(s, SETUP_FAILED, "cannot start a process: %s", strerror(errno));
    if (child > 0)
        return 0;
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    rv = cli_open(s->cli);
    if (rv == 0)
        await_passwords(c, buf_cstr(&usual), supervisor);
    fflush(NULL);
    _exit(rv);
}
