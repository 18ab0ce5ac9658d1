/* Begins and ends a command that sets up this host (setup.h): reads the flags, finds the agent's user, and completes
 * the JSON result. If an earlier run has written the configuration file, the values come from there and no flag may
 * contradict them. That makes the commands safe to repeat. */
#include "account.h"
#include "private.h"

#include "cli/setup/setup.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/programs.h"

#include <errno.h>
#include <limits.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    DEFAULT_TIMEOUT_S = 120,
    TIMEOUT_MAX_S = 7 * 86400,
    PORT_MAX = 65535,
};

/* ---- flags ---- */

static int number_flag(struct setup *s, const char *flag, int max, int *value)
{
    const char *text = cli_text(s->cli, flag);
    char *end;
    long number;

    if (text == NULL)
        return 0;
    number = strtol(text, &end, 10);
    if (text[0] < '0' || text[0] > '9' || *end != '\0' || number < 1 || number > max)
        return setup_fail(s, SETUP_USAGE, "--%s: expected a number from 1 to %d, not '%s'", flag, max, text);
    *value = (int)number;
    return 0;
}

static int absolute_path(struct setup *s, const char *what, const char *path, char ret[SETUP_PATH_LEN])
{
    char cwd[PATH_MAX] = "";
    int len;

    if (path[0] != '/' && getcwd(cwd, sizeof(cwd)) == NULL)
        return setup_fail(s, SETUP_USAGE, "%s: expected an absolute path", what);
    len = snprintf(ret, SETUP_PATH_LEN, "%s%s%s", cwd, path[0] != '/' ? "/" : "", path);
    if (path[0] == '\0' || len >= SETUP_PATH_LEN || !utf8_valid(ret) || strpbrk(ret, "\r\n") != NULL) {
        return setup_fail(s, SETUP_USAGE, "%s: expected a path of 1 to %d bytes, in UTF-8 and on one line", what,
                          SETUP_PATH_LEN - 1);
    }
    while (len > 1 && ret[len - 1] == '/')
        ret[--len] = '\0';
    return 0;
}

int setup_path_flag(struct setup *s, const char *flag, char ret[SETUP_PATH_LEN])
{
    const char *text = cli_text(s->cli, flag);
    char what[NAME_LEN];

    snprintf(what, sizeof(what), "--%s", flag);
    return text != NULL ? absolute_path(s, what, text, ret) : 0;
}

int setup_check_name(struct setup *s, const char *what, const char *name)
{
    if (name == NULL || (name[0] != '\0' && utf8_valid(name) && config_name_valid(name)))
        return 0;
    return setup_fail(s, SETUP_USAGE, "%s: expected 1 to %d bytes without slashes and control characters", what,
                      NAME_LEN - 1);
}

static int read_names(struct setup *s)
{
    const char *name = cli_text(s->cli, "name"), *site = cli_text(s->cli, "site");
    char host[HOST_NAME_MAX + 1] = "";

    if (name == NULL) {
        (void)gethostname(host, sizeof(host) - 1);
        host[strcspn(host, ".")] = '\0';
        name = host;
    }
    if (setup_check_name(s, "--name", name) != 0 || setup_check_name(s, "--site", site) != 0)
        return SETUP_USAGE;
    snprintf(s->site, sizeof(s->site), "%s", site != NULL ? site : "");
    snprintf(s->name, sizeof(s->name), "%.*s", NAME_LEN - 1, name);
    return 0;
}

static int read_flags(struct setup *s)
{
    int timeout_s = DEFAULT_TIMEOUT_S, rv;
    char *slash;

    rv = number_flag(s, "port", PORT_MAX, &s->port);
    if (rv == 0)
        rv = number_flag(s, "raft-port", PORT_MAX, &s->raft_port);
    if (rv == 0)
        rv = number_flag(s, "api-port", PORT_MAX, &s->api_port);
    if (rv == 0)
        rv = number_flag(s, "pgbouncer-port", PORT_MAX, &s->pgbouncer_port);
    if (rv == 0)
        rv = number_flag(s, "timeout", TIMEOUT_MAX_S, &timeout_s);
    if (rv == 0)
        rv = setup_path_flag(s, "bin-dir", s->bin_dir);
    if (rv == 0)
        rv = setup_path_flag(s, "data-dir", s->data_dir);
    if (rv == 0)
        rv = setup_path_flag(s, "raft-data-dir", s->raft_dir);
    if (rv == 0)
        rv = absolute_path(s, "-c", s->cli->config_file != NULL ? s->cli->config_file : CLI_NODE_FILE, s->file);
    if (rv != 0)
        return rv;
    s->timeout_s = (unsigned)timeout_s;
    snprintf(s->directory, sizeof(s->directory), "%s", s->file);
    slash = strrchr(s->directory, '/');
    if (slash == s->directory) /* the root directory keeps its slash */
        slash++;
    *slash = '\0';
    return read_names(s);
}

/* ---- the account ---- */

int setup_use_account(struct setup *s, uid_t uid)
{
    const struct passwd *account = getpwuid(uid);

    if (account == NULL || strlen(account->pw_name) >= sizeof(s->user) || strlen(account->pw_dir) >= sizeof(s->home))
        return setup_fail(s, SETUP_FAILED, "user ID %u has no usable entry in the user database", (unsigned)uid);
    s->uid = uid;
    s->gid = account->pw_gid;
    snprintf(s->user, sizeof(s->user), "%s", account->pw_name);
    snprintf(s->home, sizeof(s->home), "%s", account->pw_dir);
    return 0;
}

static int find_account(struct setup *s)
{
    const struct passwd *postgres;

    if (same_text(s->command, "database") && getpwuid(geteuid()) == NULL) { /* as in a container with any user ID */
        s->uid = geteuid();
        s->gid = getegid();
        snprintf(s->user, sizeof(s->user), "postgres");
        return 0;
    }
    if (geteuid() != 0)
        return setup_use_account(s, geteuid());
    postgres = getpwnam("postgres");
    if (postgres == NULL) {
        return setup_fail(s, SETUP_FAILED,
                          "the user postgres does not exist; install PostgreSQL, or on a witness create the user: "
                          "useradd --system --user-group --home-dir /var/lib/postgresql postgres");
    }
    return setup_use_account(s, postgres->pw_uid);
}

/* ---- an earlier run ---- */

int setup_load(struct setup *s)
{
    static char *const no_variables[] = {NULL}; /* the service does not get the caller's */
    char *const *variables = s->cli->io.environ_vars;
    const char *given = s->cli->config_file;
    account_auto scope = {0};
    int rv = account_require(s, &scope); /* the file names other files, such as a password_file */

    if (rv != 0)
        return rv;
    cli_close(s->cli);
    s->cli->config_file = s->file;
    s->cli->io.environ_vars = no_variables;
    rv = cli_open(s->cli);
    s->cli->io.environ_vars = variables;
    s->cli->config_file = given;
    return rv == 0 ? 0 : setup_fail(s, SETUP_FAILED, "correct %s and repeat the command", s->file);
}

int setup_check_flag(struct setup *s, const char *flag, const char *given, const char *stored)
{
    if (same_text(given, stored))
        return 0;
    return setup_fail(
        s, SETUP_FAILED, "this host is already set up %s --%s%s%s; repeat the command without that flag, or edit %s",
        stored != NULL ? "with" : "without", flag, stored != NULL ? " " : "", stored != NULL ? stored : "", s->file);
}

static int resume_text(struct setup *s, const char *flag, const char *stored, char *value, size_t len)
{
    int rv = cli_flag(s->cli, flag) ? setup_check_flag(s, flag, value, stored) : 0;

    snprintf(value, len, "%s", stored != NULL ? stored : "");
    return rv;
}

static int resume_port(struct setup *s, const char *flag, const char *address, int *port)
{
    char host[ADDR_LEN], stored_text[16], given_text[16];
    int stored;

    if (address == NULL || config_split_address(address, *port, host, sizeof(host), &stored) != 0)
        return 0;
    snprintf(stored_text, sizeof(stored_text), "%d", stored);
    snprintf(given_text, sizeof(given_text), "%d", *port);
    *port = stored;
    return resume_text(s, flag, stored_text, given_text, sizeof(given_text));
}

/* The owner of the file is the agent's user, who after --adopt need not be postgres. */
static int resume(struct setup *s, uid_t owner)
{
    char bin_dir[BIN_DIR_LEN];
    const char *address = cli_text(s->cli, "address");
    const struct config *config;
    char host[ADDR_LEN] = "";
    int port, rv = geteuid() == 0 && owner != 0 ? setup_use_account(s, owner) : 0;

    if (rv == 0)
        rv = setup_load(s);
    if (rv != 0)
        return rv;
    config = s->cli->config;
    if (config->scope == NULL || config->name == NULL || config->raft.self_addr == NULL)
        return setup_fail(s, SETUP_FAILED, "%s lacks scope, name or raft.self_addr", s->file);
    s->resumed = true;
    s->witness = json_object_get(config->document, "postgresql") == NULL;
    (void)config_split_address(config->raft.self_addr, s->raft_port, host, sizeof(host), &port);
    snprintf(s->address, sizeof(s->address), "%s", address != NULL ? address : "");
    rv = resume_text(s, "name", config->name, s->name, sizeof(s->name));
    if (rv == 0)
        rv = resume_text(s, "site", config->site, s->site, sizeof(s->site));
    if (rv == 0)
        rv = resume_text(s, "address", host, s->address, sizeof(s->address));
    if (rv == 0)
        rv = resume_text(s, "raft-data-dir", config->raft.data_dir, s->raft_dir, sizeof(s->raft_dir));
    if (rv == 0)
        rv = resume_port(s, "raft-port", config->raft.self_addr, &s->raft_port);
    if (rv == 0)
        rv = resume_port(s, "api-port", config->restapi.listen, &s->api_port);
    if (rv != 0 || s->witness)
        return rv;
    rv = resume_text(s, "bin-dir", programs_of_node(config, bin_dir), s->bin_dir, sizeof(s->bin_dir));
    if (rv == 0)
        rv = resume_text(s, "data-dir", config->postgresql.data_dir, s->data_dir, sizeof(s->data_dir));
    if (rv != 0)
        return rv;
    snprintf(host, sizeof(host), "localhost:%d", config->pgbouncer.port);
    rv = resume_port(s, "pgbouncer-port", config->pgbouncer.configured ? host : NULL, &s->pgbouncer_port);
    if (rv != 0)
        return rv;
    return resume_port(s, "port", config->postgresql.listen, &s->port);
}

bool signed_by(const char *text, const char *command)
{
    char signature[NAME_LEN];

    snprintf(signature, sizeof(signature), SETUP_SIGNATURE, command);
    return starts_with(text, signature);
}

void setup_reset_journal(const struct setup *s, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s.reset", s->file);
}

int setup_already_configured(struct setup *s)
{
    return setup_fail(s, SETUP_FAILED,
                      "this host is already configured: %s exists, and `pgquorum %s` did not write it. Nothing was "
                      "changed. `pgquorum list` shows its cluster%s",
                      s->file, s->command, s->resumed ? ", and `pgquorum reset` undoes the setup" : "");
}

static int check_no_reset(struct setup *s)
{
    char journal[PATH_MAX];

    setup_reset_journal(s, journal);
    if (access(journal, F_OK) != 0)
        return 0;
    return setup_fail(s, SETUP_FAILED, "a reset of this host was interrupted; run `pgquorum reset` to finish it");
}

static int inspect_file(struct setup *s)
{
    buf_auto text = {0};
    struct stat st;
    int fd = file_open(s, s->file);
    uid_t owner = fd >= 0 && fstat(fd, &st) == 0 ? st.st_uid : 0;
    int error = file_drain(fd, &text) ? 0 : errno;
    bool resets = strcmp(s->command, "reset") == 0;

    if (error == ENOENT)
        return resets ? 0 : check_no_reset(s);
    if (error != 0) {
        return setup_fail(s, SETUP_FAILED, "cannot read %s: %s%s", s->file, strerror(error),
                          error == EACCES ? access_hint(s->file) : "");
    }
    s->founder = signed_by(buf_cstr(&text), "init");
    if (s->founder || signed_by(buf_cstr(&text), "join") || strcmp(s->command, "pgbouncer") == 0 ||
        strcmp(s->command, "database") == 0)
        return resume(s, owner);
    if (!resets)
        return setup_already_configured(s);
    return setup_fail(s, SETUP_FAILED,
                      "neither `pgquorum init` nor `pgquorum join` wrote %s, so nothing was changed. Run `pgquorum "
                      "leave`, stop the agent, and move the file and its directories away yourself",
                      s->file);
}

int setup_open(struct setup *s, struct cli *cli, const char *command)
{
    int rv;

    *s = (struct setup){.cli = cli,
                        .command = command,
                        .json = cli_wants_result(cli),
                        .result = cli->result,
                        .lock_fd = -1,
                        .port = DEFAULT_PORT,
                        .pgbouncer_port = PGBOUNCER_PORT,
                        .raft_port = DEFAULT_RAFT_PORT,
                        .api_port = CLI_PORT};
    rv = read_flags(s);
    if (rv == 0)
        rv = find_account(s);
    if (rv != 0)
        return rv;
    s->interactive = !s->json && prompt_possible(cli);
    return inspect_file(s);
}

int setup_close(struct setup *s, int exit_code)
{
    result_set_changed(s->cli, s->changed);
    if (s->changed || s->resumed) {
        json_object_set_new(s->result, "running", json_boolean(s->running));
        json_object_set_new(s->result, "config_file", json_string(s->file));
        json_object_set_new(s->result, "name", json_string(s->name));
        json_object_set_new(s->result, "address", json_string(s->address));
    }
    json_decref(s->own);
    if (s->lock_fd >= 0)
        close(s->lock_fd);
    return exit_code;
}
