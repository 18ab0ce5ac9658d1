/* Finds PostgreSQL on this host for the setup commands: the installed server programs of the wanted or newest major
 * version, and the process that runs on a data directory. */
#include "pgquorum/agent/postgres.h"
#include "cli/internal.h"
#include "cli/setup/setup.h"
#include "os/packages.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/config.h"
#include "pgquorum/pgdata/data_facts.h"
#include "private.h"

#include <errno.h>
#include <glob.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Debian and Ubuntu, the PGDG packages for Red Hat, SUSE, a build from source, and the distribution's own. */
static const char *const usual_places[] = {"/usr/lib/postgresql/*/bin", "/usr/pgsql-*/bin", "/usr/lib/postgresql*/bin",
                                           "/usr/local/pgsql/bin", "/usr/bin"};

static const char *const needed_programs[] = {"postgres", "initdb", "pg_controldata", "pg_basebackup", "pg_rewind"};

/* Returns the major version of the programs, or 0 if one is missing, as in the directory of a client package. */
static unsigned major_of(const struct setup *s, const char *bin_dir)
{
    char path[PATH_MAX];
    const char *const argv[] = {path, "--version", NULL};
    buf_auto output = {0};
    const char *text;

    if (strlen(bin_dir) >= SETUP_PATH_LEN)
        return 0;
    if (ANY_OF(needed_programs, LENGTH_OF(needed_programs), program, !config_program_exists(bin_dir, *program)))
        return 0;
    snprintf(path, sizeof(path), "%s/postgres", bin_dir);
    if (!setup_run(s, &(struct setup_command){.argv = argv, .as_account = true}, &output))
        return 0;
    text = buf_cstr(&output);
    return (unsigned)strtoul(text + strcspn(text, "0123456789"), NULL, 10);
}

static void search(struct setup *s, unsigned wanted, struct buf *seen)
{
    const char *path = cli_environ(s->cli, "PATH");
    char directories[PATH_MAX], *rest = NULL;
    glob_t found = {0};

    for (size_t i = 0; i < LENGTH_OF(usual_places); i++)
        (void)glob(usual_places[i], i > 0 ? GLOB_APPEND : 0, NULL, &found);
    snprintf(directories, sizeof(directories), "%s", path != NULL ? path : "");
    for (const char *at = strtok_r(directories, ":", &rest); at != NULL; at = strtok_r(NULL, ":", &rest)) {
        if (at[0] == '/')
            (void)glob(at, GLOB_APPEND, NULL, &found);
    }
    for (size_t i = 0; i < found.gl_pathc; i++) {
        unsigned major = major_of(s, found.gl_pathv[i]);

        if (major != 0)
            buf_printf(seen, "%s%u in %s", seen->len > 0 ? ", " : "", major, found.gl_pathv[i]);
        if (major > s->major && (wanted == 0 || major == wanted)) {
            s->major = major;
            snprintf(s->bin_dir, sizeof(s->bin_dir), "%s", found.gl_pathv[i]);
        }
    }
    globfree(&found);
}

static int find_programs(struct setup *s, unsigned wanted)
{
    buf_auto seen = {.max = 1 << 16};
    char hint[INSTALL_HINT_LEN];

    if (s->bin_dir[0] != '\0') {
        s->major = major_of(s, s->bin_dir);
        if (s->major == 0) {
            return setup_fail(s, SETUP_FAILED, "%s does not hold PostgreSQL server programs that %s can run",
                              s->bin_dir, s->user);
        }
        if (wanted != 0 && s->major != wanted) {
            return setup_fail(s, SETUP_FAILED, "PostgreSQL %u is needed, but %s has PostgreSQL %u", wanted, s->bin_dir,
                              s->major);
        }
        return 0;
    }
    search(s, wanted, &seen);
    if (s->major != 0)
        return 0;
    if (wanted == 0) {
        return setup_fail(s, SETUP_FAILED,
                          "the PostgreSQL server is not installed; install it (%s), or name its programs with "
                          "--bin-dir",
                          postgres_install_hint(0, hint));
    }
    return setup_fail(s, SETUP_FAILED,
                      "PostgreSQL %u is needed, but this host has %s; install it (%s), or name its programs with "
                      "--bin-dir",
                      wanted, seen.len > 0 ? buf_cstr(&seen) : "none", postgres_install_hint(wanted, hint));
}

int setup_find_postgres(struct setup *s, unsigned major)
{
    int rv;

    if (s->witness)
        return 0;
    s->major = 0;
    rv = find_programs(s, major);
    if (rv != 0)
        return rv;
    if (s->major < PG_OLDEST_MAJOR) {
        return setup_fail(s, SETUP_FAILED, "%s has PostgreSQL %u; pgquorum needs %d or newer", s->bin_dir, s->major,
                          PG_OLDEST_MAJOR);
    }
    if (s->major > PG_NEWEST_MAJOR)
        setup_warn(s, PG_UNKNOWN_MAJOR, s->major);
    if (s->data_dir[0] == '\0' &&
        snprintf(s->data_dir, sizeof(s->data_dir), "%s/%u/pgquorum", s->home, s->major) >= SETUP_PATH_LEN)
        return setup_fail(s, SETUP_USAGE, "the home directory of %s is too long; use --data-dir", s->user);
    return 0;
}

/* A stale postmaster.pid may name a process that now is something else; a server's working directory is its data. */
pid_t postmaster_of(const struct setup *s, const char *data_dir)
{
    char path[PATH_MAX], cwd[PATH_MAX];
    buf_auto text = {0};
    long pid = 0;

    snprintf(path, sizeof(path), "%s/postmaster.pid", data_dir);
    if (file_load(s, path, &text))
        pid = strtol(buf_cstr(&text), NULL, 10);
    if (pid <= 0 || pid > INT_MAX || (kill((pid_t)pid, 0) != 0 && errno == ESRCH))
        return 0;
    snprintf(path, sizeof(path), "/proc/%ld/cwd", pid);
    if (realpath(path, cwd) == NULL)
        return errno == ENOENT ? 0 : (pid_t)pid;
    return same_directory(cwd, data_dir) ? (pid_t)pid : 0;
}
