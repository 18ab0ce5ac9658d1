/* After `reset --dissolve`, the data directory must start without pgquorum, wherever its owner moves it. The generated
 * postgresql.conf names files that the reset has moved, and relies on an agent. */

#include "reset.h"

#include "cli/setup/account.h"
#include "cli/setup/setup.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgdata/conf/conf_messages.h"
#include "pgdata/wal/archive_command.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/pgdata/pgconf.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define BASE_FILE "postgresql.base.conf"
#define ARCHIVE_COMMAND "archive_command = '"
#define HEADER "# `pgquorum reset --dissolve` has written this file. It is yours to edit.\n"

struct standalone {
    struct setup *s;
    const json_t *plan;
    const char *data_dir; /* where it is now */
    struct buf text;
    struct job io; /* has the first error */
};

/* False if the reset has not moved the file. */
static bool find_moved(const struct standalone *a, const char *path, char ret[PATH_MAX])
{
    char real[PG_PATH_LEN];
    const char *name = strrchr(path, '/');

    if (path[0] != '/' || access(path, F_OK) == 0)
        return false;
    EACH_ITEM(json_object_get(a->plan, "directories"), directory) {
        reset_target(a->plan, directory, ret);
        for (const char *rest = strchr(path + 1, '/'); rest != NULL; rest = strchr(rest + 1, '/')) {
            snprintf(real, sizeof(real), "%.*s", (int)(rest - path), path);
            real_path(real, real); /* the plan's paths have no links */
            if (member_is(directory, "from", real)) {
                text_append(ret, PATH_MAX, "%s", rest);
                return true;
            }
        }
    }
    reset_config_target(a->s, a->plan, ret);
    text_append(ret, PATH_MAX, "%s", name);
    return access(ret, F_OK) == 0;
}

/* A certificate or key goes into the data directory, so that the other moved directories can be deleted. */
static void keep_tls_file(struct standalone *a, const char *parameter, const char *moved)
{
    char name[2 * NAME_LEN], path[PG_PATH_LEN];
    text_auto *text = file_read(moved, NULL);

    snprintf(name, sizeof(name), "%s.pem", parameter);
    if (text != NULL)
        (void)write_atomically(&a->io, path_join(path, a->data_dir, name), text, 0600 | FILE_SECRET, true);
    else
        (void)file_failed(&a->io, "read", moved);
    buf_printf(&a->text, "%s = '%s'\n", parameter, name);
}

/* Commits must wait for no standby, and WAL for no archive whose configuration has moved. */
static bool needs_cluster(const json_t *values, const char *name)
{
    static const char *const of_agent[] = {"synchronous_standby_names", "synchronized_standby_slots",
                                           "restart_after_crash", NULL};
    static const char *const of_backups[] = {"archive_mode", "archive_command", "archive_timeout", "restore_command",
                                             NULL};

    return text_listed(of_agent, name) || pgconf_is_custom(name) ||
           (text_listed(of_backups, name) && backup_is_own_command(member_text(values, "archive_command")));
}

/* The included file becomes part of the new one, because pg_createcluster moves only postgresql.conf to /etc. */
static void add_line(struct standalone *a, const json_t *values, const char *line)
{
    static const char *const found_by_default[] = {"hba_file", "ident_file", NULL};
    char name[NAME_LEN], path[PATH_MAX];

    snprintf(name, sizeof(name), "%.*s", (int)strcspn(line, " "), line);
    if (line[0] == '#' || needs_cluster(values, name) || strcmp(line, PGCONF_NO_ARCHIVE_TIMEOUT) == 0)
        return;
    if (strcmp(line, "include '" BASE_FILE "'") == 0) {
        text_auto *base = file_read(path_join(path, a->data_dir, BASE_FILE), NULL);

        buf_printf(&a->text, "%s\n# The settings of the former cluster:\n", base != NULL ? base : line);
    } else if (starts_with(name, "ssl_") && find_moved(a, member_text(values, name), path)) {
        keep_tls_file(a, name, path);
    } else if (starts_with(line, ARCHIVE_COMMAND STANDBY_GUARD)) { /* the server is no standby any more */
        buf_printf(&a->text, ARCHIVE_COMMAND "%s\n", archive_command_unguarded(line + strlen(ARCHIVE_COMMAND)));
    } else if (!text_listed(found_by_default, name) || !find_moved(a, member_text(values, name), path)) {
        buf_printf(&a->text, "%s\n", line);
    }
}

static void rewrite(struct standalone *a)
{
    char path[PG_PATH_LEN], kept[PATH_MAX];
    text_auto *generated = file_read(path_join(path, a->data_dir, "postgresql.conf"), NULL);
    json_auto_t *values = conf_values(generated);
    char *rest = generated;

    if (generated == NULL) {
        (void)file_failed(&a->io, "read", path);
        return;
    }
    snprintf(kept, sizeof(kept), "%s." RESET_MARK "%s", path, member_text(a->plan, "stamp"));
    if (starts_with(generated, HEADER) || write_atomically(&a->io, kept, generated, 0600, true) != 0)
        return;
    buf_printf(&a->text, HEADER);
    while (rest != NULL)
        add_line(a, values, strsep(&rest, "\n"));
    if (a->text.failed)
        job_error(&a->io, ERR_IO, "%.300s is too large", path);
    if (a->io.err == 0)
        (void)write_atomically(&a->io, path, buf_cstr(&a->text), 0600, true);
}

void reset_make_standalone(struct setup *s, const json_t *plan)
{
    struct standalone a = {s, plan, member_text(plan, "standalone"), .text.max = FILE_LEN_MAX};
    account_auto scope = {0};

    if (a.data_dir[0] == '\0')
        return;
    if (account_enter(s, &scope))
        rewrite(&a);
    else
        (void)file_failed(&a.io, "enter", a.data_dir);
    if (a.io.err != 0) {
        setup_warn(s,
                   "%s. Before PostgreSQL can start, correct postgresql.conf as in "
                   "docs/reference/host.md#what-reset-moves",
                   a.io.errmsg);
    }
    buf_close(&a.text);
}
