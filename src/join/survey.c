#include "survey.h"

#include "pgquorum/join_protocol.h"

#include <fts.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <uv.h>

enum { WALK_MS = 3000 };

/* What a base backup copies into the data directory: neither pg_wal nor the tablespaces behind symbolic links. If the
 * time runs out, the result is a lower bound. */
static uint64_t directory_bytes(char *directory)
{
    char *roots[] = {directory, NULL};
    FTS *walk = fts_open(roots, FTS_PHYSICAL | FTS_COMFOLLOW | FTS_NOCHDIR, NULL);
    uint64_t bytes = 0, deadline_ns = uv_hrtime() + UINT64_C(1000000) * WALK_MS;
    FTSENT *entry;

    if (walk == NULL)
        return 0;
    while (uv_hrtime() < deadline_ns && (entry = fts_read(walk)) != NULL) {
        if (entry->fts_info == FTS_F)
            bytes += (uint64_t)entry->fts_statp->st_size;
        else if (entry->fts_info == FTS_D && entry->fts_level == 1 && strcmp(entry->fts_name, "pg_wal") == 0)
            fts_set(walk, entry, FTS_SKIP);
    }
    fts_close(walk);
    return bytes;
}

static void survey_run(struct work *work)
{
    struct survey *survey = (struct survey *)work;

    survey->platform = join_platform(survey->bin_dir[0] != 0 ? survey->bin_dir : NULL);
    survey->data_bytes = directory_bytes(survey->data_dir);
}

static void survey_done(struct work *work)
{
    struct survey *survey = (struct survey *)work;

    survey->running = false;
    survey->done(survey->ctx);
}

void survey_start(struct survey *survey, const struct port_work *port, const struct config *config)
{
    const char *bin_dir = config->postgresql.bin_dir;

    if (survey->running)
        return;
    survey->running = true;
    json_decref(survey->platform);
    survey->platform = NULL;
    snprintf(survey->bin_dir, sizeof(survey->bin_dir), "%s", bin_dir != NULL ? bin_dir : "");
    snprintf(survey->data_dir, sizeof(survey->data_dir), "%s", config->postgresql.data_dir);
    survey->work = (struct work){.run = survey_run, .done = survey_done};
    port->submit(port->ctx, &survey->work);
}
