#include "tablespace_check.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/text.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

struct tablespace_check {
    struct job job;
    char data_dir[PG_PATH_LEN];
    struct tablespace_set required;
};

static bool is_oid(const char *name)
{
    return name[0] != '\0' && name[strspn(name, "0123456789")] == '\0';
}

/* Finds the directory of the data's major version behind a link in pg_tblspc, such as PG_15_202209061. */
static bool version_directory(const char *data_dir, const char *link, char ret[PG_PATH_LEN])
{
    char version[16] = "", prefix[32];
    dir_auto *versions = opendir(link);

    (void)file_head(path_join(ret, data_dir, "PG_VERSION"), version, sizeof(version));
    snprintf(prefix, sizeof(prefix), "PG_%ld_", strtol(version, NULL, 10));
    for (const char *name = directory_next(versions); name != NULL; name = directory_next(versions)) {
        if (starts_with(name, prefix)) {
            path_join(ret, link, name);
            return true;
        }
    }
    return false;
}

static bool has_pages(const char *directory, const char *name)
{
    char path[PG_PATH_LEN];
    struct stat st;

    return stat(path_join(path, directory, name), &st) == 0 && st.st_size > 0;
}

/* The name of a temporary relation begins with a letter, and an unlogged relation has an init fork. DROP and TRUNCATE
 * empty the main file and then remove that fork, but the empty file stays until the next checkpoint. */
static bool database_has_permanent_relation(const char *directory)
{
    dir_auto *files = opendir(directory);
    char init_fork[32];

    for (const char *name = directory_next(files); name != NULL; name = directory_next(files)) {
        snprintf(init_fork, sizeof(init_fork), "%.20s_init", name);
        if (is_oid(name) && !has_file(directory, init_fork) && has_pages(directory, name))
            return true;
    }
    return false;
}

static bool has_permanent_relation(const char *directory)
{
    dir_auto *databases = opendir(directory);
    char path[PG_PATH_LEN];

    for (const char *name = directory_next(databases); name != NULL; name = directory_next(databases)) {
        if (is_oid(name) && database_has_permanent_relation(path_join(path, directory, name)))
            return true;
    }
    return false;
}

void tablespaces_in_use(const char *data_dir, struct tablespace_set *ret)
{
    char parent[PG_PATH_LEN], link[PG_PATH_LEN], directory[PG_PATH_LEN];
    dir_auto *links = opendir(path_join(parent, data_dir, "pg_tblspc"));

    *ret = (struct tablespace_set){0};
    for (const char *oid = directory_next(links); oid != NULL; oid = directory_next(links)) {
        if (is_oid(oid) && version_directory(data_dir, path_join(link, parent, oid), directory) &&
            has_permanent_relation(directory))
            tablespace_set_add(ret, oid);
    }
}

static void check_run(struct job *job)
{
    const struct tablespace_check *check = (const struct tablespace_check *)(void *)job;
    char parent[PG_PATH_LEN], link[PG_PATH_LEN], directory[PG_PATH_LEN], location[PG_PATH_LEN] = "";
    dir_auto *links = opendir(path_join(parent, check->data_dir, "pg_tblspc"));

    for (const char *oid = directory_next(links); oid != NULL; oid = directory_next(links)) {
        if (!is_oid(oid) || !tablespace_set_has(&check->required, oid) ||
            version_directory(check->data_dir, path_join(link, parent, oid), directory))
            continue;
        job_error(job, ERR_BUSY,
                  "the tablespace in %s is missing, and another member %s tables there: mount its disk, or see "
                  "docs/runbooks/no-successor.md#a-tablespace-is-missing",
                  readlink(link, location, sizeof(location) - 1) > 0 ? location : link,
                  tablespace_set_has(&check->required, TABLESPACE_EVERY) ? "may have" : "has");
        return;
    }
}

void seq_tablespace_check(struct pg *pg, op_next after)
{
    struct tablespace_check check = {.job.run = check_run, .required = pg->op.order.tablespaces};

    snprintf(check.data_dir, sizeof(check.data_dir), "%s", pg->data_dir);
    op_job(pg, JOB_COPY(check), after);
}
