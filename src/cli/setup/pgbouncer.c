/* Installs, configures and starts a PgBouncer on this host, whose routes, logins, TLS and pooling the agent then
 * manages. A node with the default configuration file uses the package's service and /etc/pgbouncer. Any other node
 * keeps PgBouncer's files beside its own. */

#include "account.h"
#include "init.h"

#include "cli/client/login.h"
#include "cli/config/validate.h"
#include "cli/internal.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/config.h"
#include "pgquorum/pgdata/pgparse.h"

#include <errno.h>
#include <libpq-fe.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define UNIT "pgbouncer.service"
#define DROP_IN_DIR "/etc/systemd/system/" UNIT ".d"
#define STATE_DIR "/var/lib/pgquorum"

static const unsigned char pgbouncer_ini[] = {
#embed "../../../conf/pgbouncer-managed.ini"
};

enum { LOGIN_TRIES = 10 };

static bool uses_service(const struct setup *s)
{
    return same_text(s->file, CLI_NODE_FILE) && same_text(s->user, "postgres") && geteuid() == 0;
}

static const char *ini_path(const struct setup *s, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s/pgbouncer.ini", uses_service(s) ? "/etc/pgbouncer" : s->directory);
    return ret;
}

/* ---- checks ---- */

/* `query` lists the package's files as " PATH CHECKSUM", and `summer` computes that kind of checksum. */
static bool has_listed_checksum(const struct setup *s, const char *path, const char *const *query, const char *summer)
{
    buf_auto known = {0}, actual = {0};
    char entry[PATH_MAX + 80];

    if (!setup_run(s, &(struct setup_command){.argv = query}, &known) ||
        !setup_run(s, &(struct setup_command){.argv = (const char *[]){summer, path, NULL}}, &actual))
        return false;
    snprintf(entry, sizeof(entry), " %s %.*s", path, (int)strcspn(buf_cstr(&actual), " "), buf_cstr(&actual));
    return strstr(buf_cstr(&known), entry) != NULL;
}

/* Whether the file is as its package has shipped it. */
static bool is_pristine(const struct setup *s, const char *path)
{
    static const char *const dpkg[] = {"dpkg-query", "-W", "-f=${Conffiles}", "pgbouncer", NULL};
    static const char *const rpm[] = {"rpm", "-q", "--qf=[ %{FILENAMES} %{FILEDIGESTS}\\n]", "pgbouncer", NULL};

    return has_listed_checksum(s, path, dpkg, "md5sum") || has_listed_checksum(s, path, rpm, "sha256sum");
}

static bool includes_settings(const char *ini)
{
    return strstr(ini, "/" PGBOUNCER_SETTINGS_FILE) != NULL;
}

/* Sets *ret_ours if pgbouncer.ini already includes the agent's settings. Any other file would be replaced, so this
 * fails if the operator has edited it. */
static int inspect_ini(struct setup *s, bool *ret_ours)
{
    char path[PATH_MAX];
    buf_auto text = {0};
    bool absent = !file_load_as_account(s, ini_path(s, path), &text) && errno == ENOENT;

    *ret_ours = includes_settings(buf_cstr(&text));
    if (absent || *ret_ours || is_pristine(s, path))
        return 0;
    return setup_fail(s, SETUP_UNDECIDED,
                      "%s has been edited, so it was left as it is. Move it away and repeat the command, then add your "
                      "settings to the new file",
                      path);
}

/* The mode that an existing pgbouncer.ini of ours sets itself, as each of 0.9.0 does; NULL none. */
static const char *mode_of_ini(const struct setup *s)
{
    char path[PATH_MAX];
    buf_auto text = {0};

    if (!file_load_as_account(s, ini_path(s, path), &text) || !includes_settings(buf_cstr(&text)))
        return NULL;
    if (strstr(buf_cstr(&text), "\npool_mode = transaction") != NULL)
        return "transaction";
    return strstr(buf_cstr(&text), "\npool_mode = session") != NULL ? "session" : NULL;
}

int pgbouncer_check_mode(struct setup *s)
{
    const char *given = cli_text(s->cli, "pool-mode"), *kept;
    char path[PATH_MAX];

    if (given == NULL)
        return 0;
    if (!same_text(given, "session") && !same_text(given, "transaction"))
        return setup_fail(s, SETUP_USAGE, "--pool-mode: expected session or transaction, not '%s'", given);
    kept = mode_of_ini(s);
    if (kept != NULL && !same_text(given, kept)) {
        return setup_fail(s, SETUP_FAILED,
                          "%s sets %s pooling, and was left as it is. Repeat the command without --pool-mode, or see "
                          "docs/connect/pgbouncer.md#change-the-mode",
                          ini_path(s, path), kept);
    }
    if (kept == NULL && s->resumed && s->cli->config->pgbouncer.manage_access)
        return setup_check_flag(s, "pool-mode", given, s->cli->config->pgbouncer.pool_mode);
    return 0;
}

static int install(struct setup *s)
{
    static const char *const apt[] = {"env",
                                      "DEBIAN_FRONTEND=noninteractive",
                                      "apt-get",
                                      "-q",
                                      "-y",
                                      "install",
                                      "-oDPkg::Lock::Timeout=120",
                                      "--no-install-recommends",
                                      "pgbouncer",
                                      NULL};

    if (program_succeeds(s, (const char *[]){"pgbouncer", "--version", NULL}, false))
        return 0;
    if (uses_service(s) && access("/usr/bin/apt-get", X_OK) == 0) {
        setup_say(s, "Installing the package pgbouncer.");
        s->changed = true;
        if (program_require(s, &(struct setup_command){.argv = apt, .patient = true}) == 0)
            return 0;
    }
    return setup_fail(s, SETUP_FAILED, "PgBouncer is missing; install the package pgbouncer and repeat the command");
}

static bool service_is(const struct setup *s, const char *question)
{
    return uses_service(s) && program_succeeds(s, (const char *[]){"systemctl", question, UNIT, NULL}, false);
}

int pgbouncer_check(struct setup *s)
{
    int port = s->pgbouncer_port, rv;
    bool ours;

    if (port == s->port || port == s->api_port || port == s->raft_port)
        return setup_fail(s, SETUP_USAGE, "--pgbouncer-port must differ from the other ports");
    rv = inspect_ini(s, &ours);
    if (rv == 0)
        rv = install(s);
    if (rv != 0)
        return rv;
    /* The package starts its service on localhost. */
    if (!ours && port_taken(port == PGBOUNCER_PORT && service_is(s, "is-active") ? s->address : "*", port)) {
        return setup_fail(s, SETUP_FAILED,
                          "port %d is in use; stop what listens there (`ss -ltnp` shows it), or use --pgbouncer-port",
                          port);
    }
    return 0;
}

/* ---- files ---- */

void pgbouncer_describe(const struct setup *s, json_t *section)
{
    const char *mode = cli_flag(s->cli, "pool-mode") ? cli_text(s->cli, "pool-mode") : mode_of_ini(s);

    /* A member that names no mode was set up by 0.9.0, which always chose transaction pooling. */
    if (mode == NULL && json_given(section, "pool_mode") == NULL)
        mode = "transaction";
    if (mode != NULL)
        json_object_set_new(section, "pool_mode", json_string(mode));
    json_object_update_new(
        section, json_pack("{s:o, s:b, s:s, s:i}", "include_file",
                           json_sprintf("%s/pgbouncer-databases.ini", uses_service(s) ? STATE_DIR : s->directory),
                           "manage_access", true, "host", setup_socket_dir(s), "port", s->pgbouncer_port));
}

/* Whether the installed PgBouncer prepares a client's statements again after the reset, as it does from 1.22. */
static bool tracks_statements(const struct setup *s)
{
    buf_auto version = {0};

    return setup_run(s, &(struct setup_command){.argv = (const char *[]){"pgbouncer", "--version", NULL}}, &version) &&
           starts_with(buf_cstr(&version), "PgBouncer ") && strverscmp(buf_cstr(&version), "PgBouncer 1.22") >= 0;
}

static const char *paragraph_end(const char *at, const char *end)
{
    return (const char *)memmem(at, (size_t)(end - at), "\n\n", 2) + 1;
}

/* The sample, with the agent's settings in place of the paragraphs about logins and pooling, and for the installed
 * version. */
static void render_ini(const struct setup *s, struct buf *out)
{
    const struct config_pgbouncer *config = &s->cli->config->pgbouncer;
    const char *at = (const char *)pgbouncer_ini, *end = at + sizeof(pgbouncer_ini), *path = config->include_file;

    for (const char *next; at < end; at = next) {
        next = (const char *)memchr(at, '\n', (size_t)(end - at)) + 1;
        if (starts_with(at, "%include ")) {
            buf_printf(out, "%%include %s\n", path);
        } else if (starts_with(at, "listen_port ")) {
            buf_printf(out, "listen_port = %d\n", config->port);
        } else if (starts_with(at, "unix_socket_dir ")) {
            buf_printf(out, "unix_socket_dir = %s\n", config->host);
        } else if (starts_with(at, "; Logins")) {
            buf_printf(out,
                       "; Logins, TLS, the pool's mode and size, and the reset between two clients, kept current\n"
                       "; by the agent. Settings below this line override them.\n"
                       "%%include %.*s/" PGBOUNCER_SETTINGS_FILE "\n",
                       (int)(strrchr(path, '/') - path), path);
            next = paragraph_end(at, end);
        } else if (starts_with(at, "; Pooling")) {
            next = paragraph_end(at, end) + 1;
        } else if (starts_with(at, ";max_prepared_statements ") && tracks_statements(s)) {
            buf_append(out, at + 1, (size_t)(next - at) - 1);
        } else {
            buf_append(out, at, (size_t)(next - at));
        }
    }
}

static int write_ini(struct setup *s, const char *path)
{
    char original[PATH_MAX + sizeof(BACKUP_SUFFIX)];
    const char *mode = s->cli->config->pgbouncer.pool_mode;
    buf_auto text = {.max = 1 << 16};
    int error = 0;

    /* Later hosts would take the missing key for transaction pooling, and this one would get PgBouncer's default. */
    if (mode == NULL) {
        return setup_fail(s, SETUP_UNDECIDED,
                          "%s does not say how PgBouncer is to pool. Add `pool_mode: session` or `pool_mode: "
                          "transaction` to its section `pgbouncer`, and run `pgquorum pgbouncer setup`",
                          s->file);
    }
    snprintf(original, sizeof(original), "%s" BACKUP_SUFFIX, path);
    if (access(path, F_OK) == 0 && access(original, F_OK) != 0)
        error = file_commit(s, path, original);
    render_ini(s, &text);
    if (error == 0)
        error = file_store(s, path, buf_cstr(&text), 0640);
    if (error != 0)
        return write_outcome(s, path, error);
    s->changed = true;
    setup_say(s, "Wrote %s, which is yours to edit. PgBouncer uses %s pooling.", path, mode);
    return 0;
}

/* The unit stops PgBouncer with SIGINT, which waits until no client has a server connection. In session pooling that
 * never happens, so the stop first has it end each session between two transactions. */
static int write_stop_command(struct setup *s, const struct setup *root)
{
    static const char path[] = DROP_IN_DIR "/pgquorum-stop.conf";
    const struct config_pgbouncer *config = &s->cli->config->pgbouncer;
    buf_auto text = {0};

    buf_printf(&text,
               "[Service]\nExecStop=-psql -Xqw -h \"%s\" -p %d -U pgbouncer -c \"SET server_fast_close = 1\" "
               "-c RECONNECT pgbouncer\nTimeoutStopSec=10\n",
               config->host, config->port);
    return write_outcome(s, path, file_store(root, path, buf_cstr(&text), 0644));
}

/* Debian's unit neither restarts PgBouncer nor allows it enough files for max_client_conn. That of an RPM runs it as a
 * user of its own, who can read neither our files nor the server's key. */
static int start_service(struct setup *s)
{
    static const char path[] = DROP_IN_DIR "/pgquorum.conf";
    const struct setup root = {.uid = 0, .gid = 0};
    static const char text[] = "[Unit]\nStartLimitIntervalSec=0\n\n[Service]\nUser=postgres\nGroup=postgres\n"
                               "Restart=on-failure\nRestartSec=1\nLimitNOFILE=65536\n";
    int rv = directory_make(s, DROP_IN_DIR, false);

    if (rv == 0 && access(path, F_OK) != 0 && write_outcome(s, path, file_store(&root, path, text, 0644)) != 0)
        return SETUP_FAILED;
    s->changed = true;
    if (rv == 0 && same_text(s->cli->config->pgbouncer.pool_mode, "session"))
        rv = write_stop_command(s, &root);
    if (rv == 0)
        rv = systemctl(s, "daemon-reload", NULL, NULL);
    if (rv == 0)
        rv = systemctl(s, "enable", UNIT, NULL);
    if (rv == 0)
        rv = systemctl(s, "restart", UNIT, NULL);
    if (rv != 0)
        return rv;
    setup_say(s, "Started " UNIT ", which also starts at boot.");
    return 0;
}

/* ---- starting ---- */

static int check_files(struct setup *s, void *ctx, char progress[CLI_TEXT_LEN])
{
    const char *path = s->cli->config->pgbouncer.include_file;
    buf_auto text = {0};
    bool written = file_load(s, path, &text) && strstr(buf_cstr(&text), "auth_user=") != NULL;

    (void)ctx;
    if (!written)
        snprintf(progress, CLI_TEXT_LEN, "waiting for the agent to write %.400s", path);
    return written ? 0 : SETUP_WAITING;
}

/* The replication role stands in for an application: PgBouncer has to look up its password too. */
static int check_login(struct setup *s, void *ctx, char progress[CLI_TEXT_LEN])
{
    const struct config *config = s->cli->config;
    const struct config_role *role = &config->postgresql.replication;
    document_auto struct api_status node = api_status_take(setup_get(s, "/patroni"));
    const struct api_pooler *pooler = node.pgquorum.pgbouncer;
    bool active = node.pgquorum.pgbouncer_nr > 0 && pooler_is_active(pooler) && pooler->error[0] == '\0';
    struct login login = {.role = role, .host = s->address, .port = config->pgbouncer.port, .server = SERVER_POOLER};
    conn_auto *conn = NULL;
    unsigned *failures = ctx;

    if (!active) {
        snprintf(progress, CLI_TEXT_LEN, "waiting for the agent to reach PgBouncer");
        return SETUP_WAITING;
    }
    conn = connect_as(config, login);
    if (PQstatus(conn) != CONNECTION_OK) {
        (*failures)++;
        if (*failures < LOGIN_TRIES)
            return SETUP_WAITING;
        setup_warn(s,
                   "%s could not log in through PgBouncer: %s. An application's role needs rules in "
                   "postgresql.pg_hba for its own address and for {members}; TLS needs absolute paths in "
                   "ssl_cert_file and ssl_key_file",
                   role->username, login_error(SQL_ERROR(conn)));
    } else if (!PQsslInUse(conn)) {
        setup_warn(s, "the login through PgBouncer did not use TLS. It needs ssl_cert_file and ssl_key_file under "
                      "postgresql.parameters, as absolute paths");
    }
    return 0;
}

/* A new member's agent adds the authority of an installed certificate to the configuration only once it runs. */
static int reload_and_check_login(struct setup *s, void *ctx, char progress[CLI_TEXT_LEN])
{
    int rv = setup_load(s);

    return rv == 0 ? check_login(s, ctx, progress) : rv;
}

int pgbouncer_launch(struct setup *s)
{
    char path[PATH_MAX];
    bool ours, listens;
    int rv;

    if (!s->cli->config->pgbouncer.manage_access)
        return 0;
    rv = inspect_ini(s, &ours);
    if (rv == 0)
        rv = install(s);
    if (rv == 0)
        rv = setup_wait(s, check_files, NULL);
    if (rv == 0 && !ours)
        rv = write_ini(s, ini_path(s, path));
    if (rv != 0)
        return rv;
    /* A PgBouncer that already runs with our file is not restarted, because that would disconnect its clients. */
    listens = ours && port_taken(s->address, s->cli->config->pgbouncer.port);
    if (!listens && (!uses_service(s) || !systemd_runs() || cli_flag(s->cli, "no-start"))) {
        json_object_set_new(s->result, "pgbouncer_ini", json_string(ini_path(s, path)));
        setup_say(s, "PgBouncer was not started. Run it as %s, also at every boot, with the file %s.", s->user, path);
        return 0;
    }
    return listens ? 0 : start_service(s);
}

int pgbouncer_try_login(struct setup *s)
{
    bool left_to_operator = json_given(s->result, "pgbouncer_ini") != NULL;

    if (!s->cli->config->pgbouncer.manage_access || left_to_operator)
        return 0;
    return setup_wait(s, reload_and_check_login, &(unsigned){0});
}

int pgbouncer_start(struct setup *s)
{
    int rv = pgbouncer_launch(s);

    return rv == 0 ? pgbouncer_try_login(s) : rv;
}

int pgbouncer_stop(struct setup *s)
{
    int rv;

    if (s->cli->config == NULL || !s->cli->config->pgbouncer.manage_access ||
        !(service_is(s, "is-active") || service_is(s, "is-enabled")))
        return 0;
    rv = systemctl(s, "disable", "--now", UNIT);
    if (rv == 0)
        setup_say(s, "Stopped " UNIT ", which no longer starts at boot.");
    return rv;
}
