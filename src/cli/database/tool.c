/* Runs the programs of `database import` (pg_dump, pg_restore, decompressors) as the agent's user, manages the import's
 * temporary directory, and prints its progress. */
#include "import.h"

#include "cli/client/room.h"
#include "cli/internal.h"
#include "cli/setup/account.h"
#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "cli/wait.h"
#include "os/blocking_sql.h"
#include "os/clock.h"
#include "os/fs.h"
#include "os/program.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define DIRECTORY_PREFIX "pgquorum-import-"

enum {
    CANCEL_MS = 5000,
    POLL_MS = 500,
    ERRORS_LEN = 2000,
    ARGUMENTS_MAX = 1000,
    TOOL_PATH_MAX = 1024, /* PostgreSQL's MAXPGPATH */
    CLOSED_DEPTH = TOOL_PATH_MAX / (sizeof("../") - 1),
};

/* ---- programs ---- */

void tool_clear_environment(void)
{
    PQconninfoOption *options = PQconninfoParse("", NULL);

    for (const PQconninfoOption *o = options; o != NULL && o->keyword != NULL; o++) {
        if (o->envvar != NULL)
            unsetenv(o->envvar);
    }
    PQconninfoFree(options);
}

/* Puts the connection's parameters into the environment, so that no command line shows the password. Only the connected
 * host is named, because no other has our snapshot. A dump is in the database's own encoding, like the names that we
 * read there, whatever client_encoding the database or the role sets. */
static void export_login(PGconn *conn)
{
    static const char *const left_out[] = {"service", "client_encoding", NULL};
    const char *encoding = PQparameterStatus(conn, "server_encoding");
    PQconninfoOption *options = PQconninfo(conn);

    for (const PQconninfoOption *o = options; o != NULL && o->keyword != NULL; o++) {
        if (o->envvar != NULL && o->val != NULL && !text_listed(left_out, o->keyword))
            setenv(o->envvar, o->val, 1);
    }
    PQconninfoFree(options);
    setenv("PGHOST", PQhost(conn), 1);
    setenv("PGHOSTADDR", PQhostaddr(conn), 1);
    setenv("PGPORT", PQport(conn), 1);
    if (encoding != NULL)
        setenv("PGCLIENTENCODING", encoding, 1);
}

struct launch {
    const struct setup *setup;
    PGconn *conn;
};

/* Runs in the child before exec. The child gets its own session, and so no Ctrl-C, because we end it ourselves. */
static bool prepare(const void *ctx)
{
    const struct launch *launch = ctx;
    struct account_scope scope;

    if (!account_enter(launch->setup, &scope))
        return false;
    account_keep(&scope);
    if (launch->conn != NULL)
        export_login(launch->conn);
    signal(SIGPIPE, SIG_DFL);
    return setsid() >= 0 && prctl(PR_SET_PDEATHSIG, SIGTERM) == 0 && chdir("/") == 0;
}

struct tool tool_start(struct import *im, const char *const *argv, PGconn *conn, int input)
{
    struct setup *s = im->setup;
    struct tool tool = {.name = argv[0], .pid = -1, .errors = memfd_create("errors", MFD_CLOEXEC)};
    struct program program = {.argv = argv, .prepare = prepare, .ctx = &(struct launch){s, conn}};
    char path[PG_PATH_LEN];
    int ends[2];

    if (starts_with(tool.name, "pg_") && s->bin_dir[0] != '\0')
        program.path = path_join(path, s->bin_dir, tool.name);
    if (!db_failed(s) && tool.errors >= 0 && pipe2(ends, O_CLOEXEC) == 0) {
        tool.pid = program_start(&program, (int[]){input, ends[1], tool.errors});
        tool.output = fdopen(ends[0], "r");
        close(ends[1]);
    }
    if (tool.pid < 0 || tool.output == NULL)
        db_fail(s, "cannot start %s: %s", tool.name, strerror(errno));
    return tool;
}

struct tool tool_start_with(struct import *im, const char *const *argv, const json_t *options, PGconn *conn)
{
    const char *all[ARGUMENTS_MAX + 1] = {argv[0]};
    size_t nr = 1;

    EACH_ITEM(options, option) {
        if (nr < ARGUMENTS_MAX)
            all[nr++] = json_string_value(option);
    }
    for (argv++; *argv != NULL && nr < ARGUMENTS_MAX; argv++)
        all[nr++] = *argv;
    if (*argv != NULL)
        db_fail(im->setup, "too many schemas and tables are excluded");
    return tool_start(im, all, conn, -1);
}

static void report_end(struct import *im, const struct tool *tool, int status)
{
    char errors[ERRORS_LEN] = "";
    ssize_t len = pread(tool->errors, errors, sizeof(errors) - 1, 0);

    if (len > 0 && errors[len - 1] == '\n')
        errors[len - 1] = '\0';
    if (status == 0) {
        if (len > 0 && !json_has_text(json_object_get(im->setup->result, "warnings"), errors))
            setup_warn(im->setup, "%s", errors);
    } else if (WIFSIGNALED(status)) {
        db_fail(im->setup, "%s was ended by signal %d", tool->name, WTERMSIG(status));
    } else if (len <= 0) {
        db_fail(im->setup, "cannot run %s; install it on this host", tool->name);
    } else if (strstr(errors, "unsupported version") != NULL) {
        db_fail(im->setup,
                "%s\nA newer pg_dump has written this archive. Convert it with that version's "
                "`pg_restore --create -f FILE.sql`, and import the result",
                errors);
    } else if (same_text(tool->name, "pg_dump") && strstr(errors, "permission denied") != NULL) {
        db_fail(im->setup,
                "%s\nLog in as a role that can read the whole database, such as a member of "
                "pg_read_all_data or of all its owners",
                errors);
    } else {
        db_fail(im->setup, "%s", errors);
    }
}

/* With SIGTERM, pg_dump and pg_restore cancel their statements and end their workers. */
bool tool_finish(struct import *im, struct tool *tool)
{
    bool complete = tool->output != NULL && feof(tool->output);
    struct wait wait = wait_begin(im->setup->cli, NULL, complete ? WAIT_FOREVER : CANCEL_MS, 1);
    int status = 0;

    if (tool->pid > 0 && !complete)
        kill(tool->pid, SIGTERM);
    if (tool->output != NULL)
        fclose(tool->output);
    while (tool->pid > 0 && waitpid(tool->pid, &status, WNOHANG) == 0) {
        if (!wait_again(&wait)) { /* the server that should cancel may be gone */
            kill(-tool->pid, SIGKILL);
            wait_renew(&wait);
        }
    }
    if (complete && !(tool->may_fail && WIFEXITED(status)))
        report_end(im, tool, status);
    if (tool->errors >= 0)
        close(tool->errors);
    *tool = (struct tool){.pid = -1, .errors = -1};
    return complete && status == 0;
}

bool tool_wait(struct import *im, struct tool tool)
{
    while (!db_failed(im->setup)) {
        struct pollfd output = {.fd = fileno(tool.output), .events = POLLIN};

        if (poll(&output, 1, POLL_MS) > 0 && fgetc(tool.output) == EOF)
            break;
        import_progress(im);
    }
    return tool_finish(im, &tool);
}

/* ---- temporary files ---- */

/* Returns the locked directory's descriptor, or -1 if another user owns it or a running import has locked it. */
static int lock_directory(const char *path)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    struct stat st;

    if (fd < 0 || (fstat(fd, &st) == 0 && st.st_uid == geteuid() && flock(fd, LOCK_EX | LOCK_NB) == 0))
        return fd;
    close(fd);
    return -1;
}

/* The directory that lies `depth` levels below `top`; see temporary_make_closed. */
static const char *nested_path(const char *top, unsigned depth, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s", top);
    for (unsigned i = 0; i < depth; i++)
        text_append(ret, PATH_MAX, "/d");
    return ret;
}

/* It begins at the bottom, because directory_unlink refuses so deep a tree. */
static bool remove_directory(const char *top)
{
    char path[PATH_MAX];

    for (unsigned depth = CLOSED_DEPTH; depth > 0; depth--)
        (void)directory_unlink(&(struct job){0}, nested_path(top, depth, path));
    return directory_unlink(&(struct job){0}, top) == 0;
}

/* Removes the copies of the data that killed imports have left. An empty directory stays, because a running import may
 * be about to lock it. */
static void remove_abandoned(const char *parent)
{
    dir_auto *directory = opendir(parent);
    char path[PG_PATH_LEN];

    for (const char *name = directory_next(directory); name != NULL; name = directory_next(directory)) {
        bool made_by_us = starts_with(name, DIRECTORY_PREFIX) && strlen(name) == strlen(DIRECTORY_PREFIX "XXXXXX");
        fd_auto lock = made_by_us && directory_empty(path_join(path, parent, name)) == 0 ? lock_directory(path) : -1;

        if (lock >= 0)
            (void)remove_directory(path);
    }
}

const char *temporary_path(struct import *im, const char *name, char ret[PG_PATH_LEN])
{
    const char *parent = getenv("TMPDIR");
    account_auto scope = {0};

    if (parent == NULL || parent[0] != '/')
        parent = "/var/tmp";
    if (im->directory[0] == '\0' && account_require(im->setup, &scope) == 0) {
        remove_abandoned(parent);
        if (mkdtemp(path_join(im->directory, parent, DIRECTORY_PREFIX "XXXXXX")) != NULL) {
            im->directory_lock = lock_directory(im->directory);
        } else {
            db_fail(im->setup, "the user %s cannot write to %s: %s. " OTHER_TMPDIR, im->setup->user, parent,
                    strerror(errno));
            im->directory[0] = '\0';
        }
    }
    return path_join(ret, im->directory, name);
}

/* A directory dump names its own files, in lists whose format and compression depend on the version, and pg_restore
 * follows a "../" in them. But it opens no path above TOOL_PATH_MAX. So `name` is a link to a directory that lies
 * deeper than such a path can climb. */
void temporary_make_closed(struct import *im, const char *name)
{
    char link[PG_PATH_LEN], path[PATH_MAX];
    account_auto scope = {0};
    bool made = true;

    (void)temporary_path(im, name, link);
    if (db_failed(im->setup) || account_require(im->setup, &scope) != 0)
        return;
    for (unsigned depth = 1; made && depth <= CLOSED_DEPTH; depth++)
        made = mkdir(nested_path(im->directory, depth, path), 0700) == 0;
    if (!made || symlink(nested_path(".", CLOSED_DEPTH, path), link) != 0)
        db_fail(im->setup, "cannot write to %s: %s. " OTHER_TMPDIR, im->directory, strerror(errno));
}

void temporary_store(struct import *im, const char *name, FILE *from)
{
    char path[PG_PATH_LEN], bytes[1 << 16];
    account_auto scope = {0};
    fd_auto to = -1;

    (void)temporary_path(im, name, path);
    if (db_failed(im->setup) || account_require(im->setup, &scope) != 0)
        return;
    to = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    while (!db_failed(im->setup) && !feof(from)) {
        size_t len = fread(bytes, 1, sizeof(bytes), from);

        if (ferror(from))
            db_fail(im->setup, "cannot read the dump: %s", strerror(errno));
        else if (to < 0 || write_all(to, bytes, len) != 0)
            db_fail(im->setup, "cannot write %s: %s. " OTHER_TMPDIR, path, strerror(errno));
        import_progress(im);
    }
}

void temporary_remove_all(struct import *im)
{
    account_auto scope = {0};

    if (im->directory[0] == '\0')
        return;
    if (!account_enter(im->setup, &scope) || !remove_directory(im->directory))
        setup_warn(im->setup, "cannot remove %s, which may hold a copy of the data", im->directory);
    close(im->directory_lock);
}

uint64_t directory_size(int fd)
{
    dir_auto *directory = fdopendir(openat(fd, ".", O_RDONLY | O_CLOEXEC));
    uint64_t bytes = 0;
    struct stat st;

    for (const char *name = directory_next(directory); name != NULL; name = directory_next(directory)) {
        if (fstatat(fd, name, &st, 0) == 0)
            bytes += (uint64_t)st.st_size;
    }
    return bytes;
}

/* ---- progress ---- */

static uint64_t dumped_bytes(const struct import *im)
{
    fd_auto directory = open(im->source.archive, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    return directory_size(directory >= 0 ? directory : im->directory_lock);
}

/* The size of a dump's database is only an estimate. This ends the import before it fills a member's disk. */
static void check_reserve(struct import *im)
{
    cluster_auto now = {.api = api_cluster_take(setup_get(im->setup, "/cluster"))};

    if (members_check_room(im->setup->cli, &now) != 0)
        db_fail(im->setup, "the import was stopped before it fills a member's disk");
}

void import_progress(struct import *im)
{
    result_auto *size = NULL;

    if (!progress_due(&im->progress_ms, WORK_PROGRESS_MS))
        return;
    size = DB_ROWS(&im->control, "SELECT pg_database_size(oid) >> 20 FROM pg_database WHERE datname = $1", im->stage);
    check_reserve(im);
    if (im->follow.has_slot)
        slot_check(im);
    if (db_failed(im->setup))
        return;
    if (im->created_any)
        setup_say(im->setup, "    %s MB are loaded", result_text(size, 0, 0));
    else if (im->directory[0] != '\0')
        setup_say(im->setup, "    the dump has %llu MB", (unsigned long long)dumped_bytes(im) >> 20);
    im->progress_ms = monotonic_ms();
}
