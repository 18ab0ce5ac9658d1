#include "debian_clusters.h"

#include "os/fs.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The root of Debian's cluster configurations, chosen as postgresql-common does. */
static const char *debian_root(void)
{
    const char *root = getenv("PG_CLUSTER_CONF_ROOT");

    return root != NULL ? root : "/etc/postgresql";
}

unsigned debian_config_major(const char *config_dir)
{
    unsigned major = 0;
    char name;

    if (!starts_with(config_dir, debian_root()))
        return 0;
    return sscanf(config_dir + strlen(debian_root()), "/%u/%c", &major, &name) == 2 ? major : 0;
}

/* Whether `directory` is the data directory or contains it. */
static bool holds(const char *directory, const char *data_dir)
{
    char outer[PG_PATH_LEN], inner[PG_PATH_LEN];

    real_path(directory, outer);
    real_path(data_dir, inner);
    return strncmp(inner, outer, strlen(outer)) == 0 && strchr("/", inner[strlen(outer)]) != NULL;
}

static bool names_data(const char *path, const char *data_dir)
{
    text_auto *text = file_read(path, NULL);
    char *rest = text, value[PG_PATH_LEN];
    bool named = false;

    while (rest != NULL && !named)
        named = sscanf(strsep(&rest, "\n"), " data_directory%*[ \t=]'%1023[^']", value) == 1 && holds(value, data_dir);
    return named;
}

/* Whether removing this Debian cluster would delete the data directory. Without pg_dropcluster, a purge removes the
 * usual directory, whatever the files say. */
static bool would_delete(const char *cluster, const char *data_dir)
{
    static const char *const patterns[] = {"%s/*.conf", "%s/conf.d/*.conf"};
    char path[PATH_MAX];
    glob_t files = {0};
    bool found;

    snprintf(path, sizeof(path), "/var/lib/postgresql%s", cluster + strlen(debian_root()));
    found = holds(path, data_dir);
    snprintf(path, sizeof(path), "%s/pgdata", cluster);
    found = found || holds(path, data_dir) || holds(cluster, data_dir);
    for (size_t i = 0; i < sizeof(patterns) / sizeof(patterns[0]); i++) {
        snprintf(path, sizeof(path), patterns[i], cluster);
        (void)glob(path, i > 0 ? GLOB_APPEND : 0, NULL, &files);
    }
    for (size_t i = 0; i < files.gl_pathc && !found; i++)
        found = names_data(files.gl_pathv[i], data_dir);
    globfree(&files);
    return found;
}

void debian_registrations(const char *data_dir, unsigned major, glob_t *ret)
{
    char pattern[PG_PATH_LEN];

    *ret = (glob_t){0};
    (void)glob(path_join(pattern, debian_root(), "[0-9]*/*/postgresql.conf"), 0, NULL, ret);
    for (size_t i = 0; i < ret->gl_pathc; i++) {
        char *path = ret->gl_pathv[i], cluster[PG_PATH_LEN];

        snprintf(cluster, sizeof(cluster), "%.*s", (int)(strrchr(path, '/') - path), path);
        if (debian_config_major(cluster) == major || !would_delete(cluster, data_dir))
            path[0] = '\0';
    }
}

bool debian_config_moved(const char *config_dir, const char *data_dir)
{
    unsigned debian = debian_config_major(config_dir);

    return debian != 0 && has_file(data_dir, KEPT_UPGRADED_FILE) && debian != data_major(data_dir);
}
