/* Restores the files of a backup into a copy's directory with pgBackRest, and removes them again (copy.h). The care
 * here is for tablespaces and a linked pg_wal, which lie outside that directory. */

#include "copy_private.h"

#include "copy_parts.h"
#include "fetched_wal.h"
#include "jobs/backup/copy.h"
#include "jobs/common/pgbackrest.h"
#include "os/child.h"
#include "os/fs.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgconf.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { LINKS_MAX = 48 };

json_t *backup_tablespaces(struct copy *c, const char *label)
{
    static const char target[] = "\npg_tblspc/";
    json_t *oids = NULL;
    buf_auto text = {0};

    if (pgbackrest_manifest(c->repository, label, &text))
        oids = json_object();
    for (const char *at = strstr(buf_cstr(&text), target); at != NULL; at = strstr(at, target)) {
        at += strlen(target);
        json_object_setn_new(oids, at, strspn(at, "0123456789"), json_true());
    }
    return oids;
}

static bool read_link(const char *path, char ret[PG_PATH_LEN])
{
    struct stat st;

    real_path(path, ret);
    return lstat(path, &st) == 0 && S_ISLNK(st.st_mode) && strcmp(path, ret) != 0;
}

/* pg_control goes first, so that the old data can never start without a part of it. */
static void disable_data(const struct copy *c)
{
    char path[PG_PATH_LEN];

    if (unlink(path_join(path, c->data_dir, "global/pg_control")) == 0)
        (void)sync_parent(path);
}

/* Replay would take the files of a tablespace that is newer than the backup for its own. */
static bool clear_tablespace(struct copy *c, const char *link)
{
    char path[PG_PATH_LEN], prefix[32];
    dir_auto *list = opendir(link);

    snprintf(prefix, sizeof(prefix), "PG_%u_", data_major(c->data_dir));
    disable_data(c);
    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (starts_with(name, prefix) && !copy_delete(c, path_join(path, link, name), PROOF_DISABLED))
            return false;
    }
    return true;
}

/* The WAL and the tablespaces stay where this member has them, whichever member the backup is from. Those that the
 * backup lacks are emptied: all, without a label. */
static bool keep_links(struct copy *c, const char *label, struct options *o)
{
    char directory[PG_PATH_LEN], path[PG_PATH_LEN], location[PG_PATH_LEN];
    dir_auto *list = opendir(path_join(directory, c->data_dir, "pg_tblspc"));
    json_auto_t *backed_up = label != NULL ? NULL : json_object();

    if (read_link(path_join(path, c->data_dir, "pg_wal"), location))
        ADD_OPTION(o, "--link-map=pg_wal=%s", location);
    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (!read_link(path_join(path, directory, name), location))
            continue;
        if (backed_up == NULL)
            backed_up = backup_tablespaces(c, label);
        if (backed_up == NULL)
            return false;
        if (json_object_get(backed_up, name) != NULL)
            ADD_OPTION(o, "--tablespace-map=%s=%s", name, location);
        else if (!clear_tablespace(c, path))
            return false;
    }
    if (o->n > LINKS_MAX)
        return copy_fail(c, "more than %d tablespaces cannot be restored in place", LINKS_MAX);
    return true;
}

/* Each plan gets its own directory for tablespaces. A copy of an earlier plan may have become the live server, with its
 * tablespaces where they were. */
static char *own_tablespaces(const struct copy *c, const json_t *plan, char ret[PG_PATH_LEN])
{
    snprintf(ret, PG_PATH_LEN, "%.*s.tablespaces-%" PRIu64, PG_PATH_LEN - 64, c->data_dir,
             restore_plan_of(plan).planned_us);
    return ret;
}

static bool remove_copy(struct copy *c, const json_t *plan)
{
    char path[PG_PATH_LEN];

    if (!copy_unmark(c))
        return false;
    if (c->beside)
        return copy_delete(c, own_tablespaces(c, plan, path), PROOF_RELEASED) &&
               copy_delete(c, c->data_dir, PROOF_RELEASED);
    assert(c->fresh);
    disable_data(c);
    if (!keep_links(c, NULL, &(struct options){0}) || !copy_delete(c, c->data_dir, PROOF_DISABLED))
        return false;
    (void)rmdir(c->data_dir); /* it may be a mount point */
    return true;
}

static void restore_progress(void *ctx, const char *text)
{
    copy_say(ctx, "restoring the backup: %s", text);
}

/* The list may be too long for a command line, so pgBackRest gets it as a further configuration file. */
static bool exclude_databases(struct copy *c, const json_t *oids, struct options *o)
{
    buf_auto text = {.max = FILE_LEN_MAX};
    char directory[PG_PATH_LEN];

    if (json_object_size(oids) == 0)
        return true;
    assert(c->beside);
    buf_printf(&text, "[global:restore]\n");
    EACH_KEY(oids, oid) {
        buf_printf(&text, "db-exclude=%s\n", oid);
    }
    (void)mkdir(c->home, 0700);
    (void)mkdir(path_join(directory, c->home, "conf.d"), 0700);
    ADD_OPTION(o, "--config-include-path=%s", directory);
    return copy_write(c, directory, "excluded.conf", buf_cstr(&text));
}

/* Replay can repair enough of such a database's catalogs for a session, which would then find its tables empty. Without
 * PG_VERSION, PostgreSQL refuses to open it, and any database that is created from its files. */
static bool bar_databases(struct copy *c, const json_t *oids)
{
    json_auto_t *directories = copy_directories_of(c, oids);
    char path[PG_PATH_LEN];

    EACH_ITEM(directories, directory) {
        path_join(path, json_string_value(directory), "PG_VERSION");
        if (unlink(path) != 0 && errno != ENOENT)
            return copy_fail(c, "cannot remove %s: %s", path, strerror(errno));
        (void)sync_parent(path);
    }
    return true;
}

static bool restore(struct copy *c, const json_t *plan)
{
    /* Without a timeline, as with --type=none, pgBackRest 2.55 refuses a backup that the latest one lacks. */
    const char *argv[PG_ARGV_MAX] = {"restore", "--target-timeline=current"}, *label = restore_plan_of(plan).backup;
    struct pgbackrest b = *c->repository;
    struct options o = {.words.max = FILE_LEN_MAX};
    json_auto_t *left_out = copy_plan_left_out(c, plan);
    char path[PG_PATH_LEN];
    bool ok = left_out != NULL && exclude_databases(c, left_out, &o);

    ok = ok && (c->beside ? remove_copy(c, plan) : keep_links(c, label, &o));
    ADD_OPTION(&o, "--set=%s", label);
    ADD_OPTION(&o, "--pg1-path=%s", c->data_dir);
    if (c->beside) /* it must not write into the live tablespaces (S43); pg_wal becomes a plain directory */
        ADD_OPTION(&o, "--tablespace-map-all=%s", own_tablespaces(c, plan, path));
    else if (directory_empty(c->data_dir) == 0)
        ADD_OPTION(&o, "--delta");
    argv_append(argv, 2, &o.words, ok ? o.n : 0);
    b.progress = restore_progress;
    b.ctx = c;
    copy_say(c, "restoring the backup %s", label);
    if (ok && !pgbackrest_run(&b, argv, NULL))
        ok = copy_fail(c, "cannot restore the backup %s: %s", label, b.errmsg);
    buf_close(&o.words);
    return ok && bar_databases(c, left_out);
}

static bool drop_recovery_settings(struct copy *c, const char *name)
{
    char path[PG_PATH_LEN];
    text_auto *text = file_read(path_join(path, c->data_dir, name), NULL);
    buf_auto rest = {.max = FILE_LEN_MAX};

    return text == NULL || !pgconf_filter_auto(text, NULL, &rest) || copy_write(c, c->data_dir, name, buf_cstr(&rest));
}

/* The data is the whole copy of this plan, and its recovery has neither ended nor been told to. */
static bool in_recovery(struct copy *c, const json_t *plan)
{
    json_auto_t *marker = copy_marker(c);
    struct controldata data;

    return json_equal(json_object_get(marker, "plan"), plan) && member_count(marker, "timeline") == 0 &&
           copy_control(c, &data) && !copy_has_promoted(c, &data);
}

bool copy_may_change(struct copy *c)
{
    return !c->beside || !has_file(c->data_dir, "global/pg_control") || has_file(c->data_dir, "backup_label") ||
           has_file(c->data_dir, KEPT_COPY_FILE) ||
           copy_fail(c, "%s has data that is not a restored copy, and is not overwritten", c->data_dir);
}

bool copy_forget_member(struct copy *c)
{
    static const char *const records[] = {KEPT_MEMBERS_FILE, KEPT_PROVENANCE_FILE, KEPT_STARTS_FILE,
                                          KEPT_INHERITANCE_FILE};
    char path[PG_PATH_LEN];

    for (size_t i = 0; i < sizeof(records) / sizeof(records[0]); i++)
        (void)unlink(path_join(path, c->data_dir, records[i]));
    /* pgBackRest's recovery settings would outlive the copy, and the original's would lead a clone to its archive. */
    return drop_recovery_settings(c, "postgresql.auto.conf") &&
           (!c->fresh || drop_recovery_settings(c, "postgresql.base.conf"));
}

bool copy_restore(struct copy *c, const json_t *plan)
{
    char path[PG_PATH_LEN];

    if (in_recovery(c, plan))
        return true;
    if (!copy_may_change(c) || !copy_stop(c) || !restore(c, plan) || !copy_forget_member(c))
        return false;
    fetched_wal_remove_inside(c);
    json_replace(&c->config, json_load_file(path_join(path, c->data_dir, KEPT_CONFIG_FILE), 0, NULL));
    (void)unlink(path);
    return copy_mark(c, plan, 0);
}

bool copy_release(struct copy *c, const json_t *plan)
{
    fetched_wal_remove(c);
    return copy_stop(c) && remove_copy(c, plan);
}
