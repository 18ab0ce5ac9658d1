/* Finds the systemd services of PostgreSQL's RPM packages, such as postgresql-17.service. Each names its data directory
 * in PGDATA. Such a service may hold the port that `init` or `join` needs, or start the data that `init --adopt` takes
 * over. debian.c does the same for Debian's clusters. */

#include "os/fs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "private.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* systemctl separates the variables by spaces, and quotes one that contains a space. */
static bool read_data_dir(const struct setup *s, struct server_unit *unit)
{
    const char *const argv[] = {"systemctl", "show", "--property=Environment", unit->name, NULL};
    buf_auto output = {0};
    const char *at = NULL, *ends;

    if (setup_run(s, &(struct setup_command){.argv = argv}, &output))
        at = strstr(buf_cstr(&output), "PGDATA=/");
    if (at == NULL)
        return false;
    ends = at[-1] == '"' ? "\"" : " \n"; /* the output begins with "Environment=" */
    at += strlen("PGDATA=");
    snprintf(unit->data_dir, sizeof(unit->data_dir), "%.*s", (int)strcspn(at, ends), at);
    return true;
}

/* The settings of another major version may be unreadable for our programs. They then count as the default. */
static int configured_port(const struct setup *s, const char *data_dir)
{
    char program[PATH_MAX];
    const char *const argv[] = {path_join(program, s->bin_dir, "postgres"), "-C", "port", "-D", data_dir, NULL};
    buf_auto output = {0};
    long port = 0;

    if (setup_run(s, &(struct setup_command){.argv = argv, .as_account = true}, &output))
        port = strtol(buf_cstr(&output), NULL, 10);
    return port > 0 ? (int)port : DEFAULT_PORT;
}

static bool matches(const struct setup *s, const struct server_unit *unit, int port)
{
    bool has_data = has_file(unit->data_dir, "PG_VERSION");
    bool is_own = same_directory(s->data_dir, unit->data_dir);

    if (port == 0)
        return is_own && unit->enabled;
    if (is_own) /* it would start the database that we are about to create there */
        return !has_data && unit->enabled;
    return has_data && (unit->running || unit->enabled) && configured_port(s, unit->data_dir) == port;
}

bool server_unit_find(const struct setup *s, int port, struct server_unit *ret)
{
    static const char *const argv[] = {"systemctl", "list-unit-files", "--no-legend", "postgresql*.service", NULL};
    buf_auto output = {0};
    const char *line;

    *ret = (struct server_unit){0};
    if (!systemd_runs() || !setup_run(s, &(struct setup_command){.argv = argv}, &output))
        return false;
    line = buf_cstr(&output);
    while (*line != '\0') {
        struct server_unit unit = {0};
        size_t name_len = strcspn(line, " \n");

        snprintf(unit.name, sizeof(unit.name), "%.*s", (int)name_len, line);
        line += name_len;
        line += strspn(line, " ");
        unit.enabled = starts_with(line, "enabled");
        line += strcspn(line, "\n");
        line += strspn(line, "\n");
        if (strchr(unit.name, '@') != NULL || !read_data_dir(s, &unit))
            continue;
        unit.running = program_succeeds(s, (const char *[]){"systemctl", "is-active", unit.name, NULL}, false);
        if (matches(s, &unit, port)) {
            *ret = unit;
            return true;
        }
    }
    return false;
}
