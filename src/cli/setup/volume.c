/* `init --adopt --original-gone` creates a cluster from the data directory of a member, when nothing else is left of
 * its cluster. That directory may be the last copy, so nothing is undone after a failure: the command is repeated. */

#include "init.h"

#include "cli/internal.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "jobs/backup/copy.h"
#include "os/fs.h"
#include "pgdata/files/backup_label.h"
#include "pgdata/files/neighbours.h"
#include "pgdata/files/upgrade_files.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/pgparse.h"
#include "rebuild.h"

#include <errno.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* A rewound standby's first start renames the backup_label, long before its data is consistent. */
static bool is_in_rewind(const struct setup *s)
{
    char program[PG_PATH_LEN];
    const char *argv[] = {path_join(program, s->bin_dir, "pg_controldata"), "-D", s->data_dir, NULL};
    struct controldata data;
    buf_auto output = {0};

    return setup_run_as_account(s, argv, &output) && controldata_parse(buf_cstr(&output), &data, NULL) == 0 &&
           rewind_is_unfinished(s->data_dir, data.in_backup);
}

static int check_finished(struct setup *s)
{
    const char *data_dir = s->data_dir;
    char marker[PG_PATH_LEN];

    if (has_file(data_dir, "backup_label") || has_file(data_dir, KEPT_COPY_FILE) || upgrade_unresolved(data_dir) ||
        access(neighbour_path(marker, data_dir, NEIGHBOUR_MARKER), F_OK) == 0 || is_in_rewind(s)) {
        return setup_fail(s, SETUP_FAILED,
                          "a base backup, rewind, restore or upgrade of %s has not finished, so its data is not "
                          "consistent. Use another member's directory, or `pgquorum init --from-backup`",
                          data_dir);
    }
    return 0;
}

static int check_data(struct setup *s)
{
    if (!existing_was_managed(s)) {
        return setup_fail(s, SETUP_USAGE, "%s is not the data of a cluster's member; adopt it without --original-gone",
                          s->data_dir);
    }
    if (postmaster_of(s, s->data_dir) != 0)
        return setup_fail(s, SETUP_FAILED, "PostgreSQL is running on %s; stop it, and whatever starts it", s->data_dir);
    return 0;
}

/* The clients know the former name and port. */
static int take_former_values(struct setup *s)
{
    char text[NAME_LEN];
    long port = rebuild_former_value(s, "port", text) ? strtol(text, NULL, 10) : 0;

    if (cli_text(s->cli, "port") == NULL && port > 0 && port <= UINT16_MAX)
        s->port = (int)port;
    (void)rebuild_former_value(s, "cluster_name", s->default_scope);
    if (setup_check_name(s, "--scope", defaults_scope(s)) != 0)
        return SETUP_USAGE;
    return setup_check_names(s, defaults_scope(s));
}

static int read_config(struct rebuild *r)
{
    const char *name = has_file(r->s->data_dir, KEPT_CONFIG_FILE) ? KEPT_CONFIG_FILE : FORMER_CONFIG_FILE;
    char path[PATH_MAX];
    buf_auto text = {0};

    if (file_load_as_account(r->s, path_join(path, r->s->data_dir, name), &text))
        r->config = json_from_text(buf_cstr(&text));
    else if (errno == ENOENT)
        r->config = json_object();
    if (json_is_object(r->config))
        return 0;
    return setup_fail(r->s, SETUP_FAILED,
                      "cannot read the former settings from %s; repair that file, or remove it to "
                      "get the defaults",
                      path);
}

/* Changes nothing. */
static int prepare(struct rebuild *r)
{
    struct setup *s = r->s;
    char raft_dir[SETUP_PATH_LEN];
    unsigned major = 0;
    int rv = existing_check_directory(s, &major);

    if (rv == 0)
        rv = check_data(s);
    if (rv == 0)
        rv = take_former_values(s);
    if (rv == 0)
        rv = read_config(r);
    if (rv == 0)
        rv = setup_find_postgres(s, major);
    if (rv == 0)
        rv = check_finished(s);
    if (rv == 0)
        rv = init_choose_address(s);
    if (rv == 0)
        rv = setup_check_raft_dir(s, defaults_scope(s), raft_dir);
    if (rv == 0)
        rv = setup_check_certificates(s, FILES_POSTGRES | FILES_AUTHORITY | FILES_API);
    if (rv == 0)
        rv = setup_check_ports(s, false);
    return rv == 0 ? init_check_last(s) : rv;
}

static json_t *revive(struct rebuild *r)
{
    buf_auto sql = {.max = 1 << 16};

    rebuild_statements(r, &sql);
    return !sql.failed && copy_revive(&r->copy, buf_cstr(&sql)) ? rebuild_promoted(r) : NULL;
}

static int take_over(struct rebuild *r)
{
    struct setup *s = r->s;
    char kept[PATH_MAX], aside[PATH_MAX];
    json_auto_t *revived = NULL;
    int rv = rebuild_describe(r);

    if (rv != 0)
        return rv;
    json_object_del(section_at(r->description, "config.bootstrap.dcs"), "backup"); /* no repository is taken over */
    setup_say(s, "Making %s the primary of the cluster %s.", s->data_dir, defaults_scope(s));
    s->changed = true;
    revived = rebuild_step(r, revive);
    if (revived == NULL)
        return SETUP_FAILED;
    rebuild_describe_promoted(r, revived);
    path_join(kept, s->data_dir, KEPT_CONFIG_FILE);
    path_join(aside, s->data_dir, FORMER_CONFIG_FILE);
    if (has_file(s->data_dir, KEPT_CONFIG_FILE))
        rv = write_outcome(s, aside, file_commit(s, kept, aside));
    if (rv == 0)
        rv = setup_write(s, r->description);
    if (rv != 0)
        return rv;
    not_back_record(r);
    (void)file_remove(s, aside);
    return 0;
}

int volume_adopt(struct setup *s)
{
    struct rebuild r = {.s = s, .home = "/nonexistent"}; /* a single-user server has no socket */
    int rv;

    rebuild_open(&r);
    rv = prepare(&r);
    if (rv == 0)
        rv = setup_lock(s);
    if (rv == 0)
        rv = take_over(&r);
    rebuild_close(&r);
    return rv;
}
