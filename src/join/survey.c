#include "survey.h"

#include "library_packages.h"
#include "os/fs.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/programs.h"
#include "pgquorum/join/installed_chain.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/join/needs.h"

#include <dirent.h>
#include <fts.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uv.h>

enum { WALK_MS = 3000 };

/* What a base backup copies of a directory: neither pg_wal nor what is behind symbolic links, and only subdirectories
 * whose names start with `prefix`. If the time runs out, the result is a lower bound. */
static uint64_t directory_bytes(char *directory, const char *prefix, uint64_t deadline_ns)
{
    char *roots[] = {directory, NULL};
    FTS *walk = fts_open(roots, FTS_PHYSICAL | FTS_COMFOLLOW | FTS_NOCHDIR, NULL);
    uint64_t bytes = 0;

    if (walk == NULL)
        return 0;
    while (uv_hrtime() < deadline_ns) {
        FTSENT *entry = fts_read(walk);

        if (entry == NULL)
            break;
        if (entry->fts_info == FTS_F)
            bytes += (uint64_t)entry->fts_statp->st_size;
        else if (entry->fts_info == FTS_D && entry->fts_level == 1 &&
                 (strcmp(entry->fts_name, "pg_wal") == 0 || strncmp(entry->fts_name, prefix, strlen(prefix)) != 0))
            fts_set(walk, entry, FTS_SKIP);
    }
    fts_close(walk);
    return bytes;
}

/* A tablespace has a subdirectory PG_MAJOR_CATALOGVERSION for each major version that has used it. */
static json_t *list_tablespaces(const char *data_dir, uint64_t deadline_ns)
{
    char path[PATH_MAX + sizeof("/pg_tblspc")], target[PATH_MAX], prefix[NAME_LEN];
    json_t *list = json_array();
    dir_auto *links = NULL;

    snprintf(prefix, sizeof(prefix), "PG_%u_", data_major(data_dir));
    snprintf(path, sizeof(path), "%s/pg_tblspc", data_dir);
    links = opendir(path);
    if (links == NULL)
        return list;
    while (json_array_size(list) < JOIN_TABLESPACES_MAX) {
        const struct dirent *entry = readdir(links);
        ssize_t len;

        if (entry == NULL)
            break;
        len = readlinkat(dirfd(links), entry->d_name, target, sizeof(target) - 1);
        if (len <= 0 || target[0] != '/')
            continue;
        target[len] = 0;
        json_array_append_new(list, json_pack("{s:s, s:I}", "path", target, "bytes",
                                              (json_int_t)directory_bytes(target, prefix, deadline_ns)));
    }
    return list;
}

/* The file may also have a key, which must stay here. A large one would not fit into the answer. */
static json_t *read_certificates(const char *path)
{
    struct stat st;
    bool usable = stat(path, &st) == 0 && S_ISREG(st.st_mode) && st.st_size <= JOIN_ANSWER_MAX / 2;
    text_auto *text = usable ? file_read(path, NULL) : NULL;

    return text != NULL ? chain_only_certificates(text) : NULL;
}

static void survey_run(struct work *work)
{
    char bin_dir[BIN_DIR_LEN];
    struct survey *survey = (struct survey *)work;
    uint64_t deadline_ns = uv_hrtime() + UINT64_C(1000000) * WALK_MS;

    (void)programs_find(survey->bin_dir, survey->state_dir, data_major(survey->data_dir), bin_dir);
    survey->platform = join_platform(bin_dir[0] != 0 ? bin_dir : NULL);
    survey->data_bytes = directory_bytes(survey->data_dir, "", deadline_ns);
    survey->tablespaces = list_tablespaces(survey->data_dir, deadline_ns);
    survey->packages = library_packages(survey->needs);
    survey->s3_ca = read_certificates(survey->s3_ca_file);
}

static void survey_done(struct work *work)
{
    struct survey *survey = (struct survey *)work;

    survey->running = false;
    survey->done(survey->ctx);
}

void survey_clear(struct survey *survey)
{
    json_replace(&survey->needs, NULL);
    json_replace(&survey->packages, NULL);
    json_replace(&survey->s3_ca, NULL);
    json_replace(&survey->platform, NULL);
    json_replace(&survey->tablespaces, NULL);
}

void survey_start(struct survey *survey, const struct port_work *port, const struct config *config,
                  const json_t *dynamic, const json_t *walked)
{
    const char *bin_dir = config->postgresql.bin_dir;

    if (survey->running)
        return;
    survey->running = true;
    survey_clear(survey);
    survey->needs = needs_of_walk(walked);
    snprintf(survey->s3_ca_file, sizeof(survey->s3_ca_file), "%s",
             member_text(json_object_get(dynamic, "backup"), "s3_ca_file"));
    snprintf(survey->bin_dir, sizeof(survey->bin_dir), "%s", bin_dir != NULL ? bin_dir : "");
    snprintf(survey->data_dir, sizeof(survey->data_dir), "%s", config->postgresql.data_dir);
    snprintf(survey->state_dir, sizeof(survey->state_dir), "%s", config->raft.data_dir);
    survey->work = (struct work){.run = survey_run, .done = survey_done};
    port->submit(port->ctx, &survey->work);
}
