#include "layout.h"

#include "agent/postgres/configured.h"
#include "agent/postgres/pg.h"
#include "pgdata/files/debian_clusters.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/log.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

#define UNREGISTERED ".before-upgrade"

static void unregister(struct layout *layout, unsigned major)
{
    char aside[PATH_MAX];
    glob_t found;

    debian_registrations(layout->data_dir, major, &found);
    for (size_t i = 0; i < found.gl_pathc; i++) {
        const char *path = found.gl_pathv[i];
        int error;

        if (path[0] == '\0')
            continue;
        snprintf(aside, sizeof(aside), "%s" UNREGISTERED, path);
        error = rename(path, aside) == 0 ? sync_parent(path) : errno;
        if (error != 0) {
            errmsg_set(layout->errmsg,
                       "cannot rename %s: %s; remove it before you purge that version's package, which "
                       "would delete the upgraded data",
                       path, strerror(error));
        }
    }
    globfree(&found);
}

void layout_find(struct layout *layout, unsigned major)
{
    unsigned of_data = data_major(layout->data_dir);

    (void)programs_find(layout->configured, layout->state_dir, major, layout->bin_dir);
    layout->config_moved = debian_config_moved(layout->config_dir, layout->data_dir);
    if (of_data != 0 && has_file(layout->data_dir, KEPT_UPGRADED_FILE))
        unregister(layout, of_data);
}

void layout_init(struct layout *layout, const struct pg *pg)
{
    const struct config *config = pg->config;
    const char *const from[] = {config->postgresql.bin_dir, config->raft.data_dir, config->postgresql.config_dir};

    *layout = (struct layout){0};
    snprintf(layout->configured, sizeof(layout->configured), "%s", from[0] != NULL ? from[0] : "");
    snprintf(layout->state_dir, sizeof(layout->state_dir), "%s", from[1] != NULL ? from[1] : "");
    snprintf(layout->config_dir, sizeof(layout->config_dir), "%s", from[2] != NULL ? from[2] : "");
    memcpy(layout->data_dir, pg->data_dir, sizeof(layout->data_dir));
}

void layout_take(struct pg *pg, const struct layout *layout)
{
    pg->facts.purge_deletes_data = layout->errmsg[0] != '\0';
    if (pg->facts.purge_deletes_data)
        log_error(pg->cfg.log, "%s", layout->errmsg);
    if (strcmp(layout->bin_dir, pg_bin_dir(pg)) != 0) {
        log_info(pg->cfg.log, "using the PostgreSQL programs in %s",
                 layout->bin_dir[0] != '\0' ? layout->bin_dir : "PATH");
    }
    pg->layout = *layout;
    pg_new_config_dir(pg);
}
