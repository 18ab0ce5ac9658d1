#include "window_start.h"

#include "os/fs.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <sys/param.h>

/* An expiry always leaves a full backup that is older than `keep`, in whole days. It may have used the earlier `keep`
 * that this member saw last. */
static bool expiry_explains(const struct backup_job *job, const json_t *known, uint64_t start_s, uint64_t now_s)
{
    uint64_t keep_s = MIN((uint64_t)job->settings.keep_s, member_count(known, "keep"));

    return start_s + keep_s / DAY_S * DAY_S <= now_s;
}

/* After a failure, the next check finds the earlier record and tries again. */
static void store(const char *path, const json_t *record)
{
    text_auto *text = json_dumps(record, 0);
    struct job outcome = {0};

    if (text != NULL)
        (void)write_atomically(&outcome, path, text, 0600, true);
}

json_t *window_start_watch(const struct backup_job *job, const json_t *info, uint64_t start_s, uint64_t now_s)
{
    const struct backup_settings *s = &job->settings;
    char path[PG_PATH_LEN];
    json_auto_t *known = json_load_file(path_join(path, job->directory, "window-start.json"), 0, NULL);
    json_auto_t *current =
        json_pack("{s:[s, s, s, O?], s:I, s:I}", "place", s->repository, s->repository_id, s->stanza,
                  json_object_get(info, "id"), "start", (json_int_t)start_s, "keep", (json_int_t)s->keep_s);
    bool same_place = json_equal(json_object_get(known, "place"), json_object_get(current, "place"));

    if (start_s == 0 || json_equal(known, current))
        return NULL;
    if (same_place && start_s > member_count(known, "start") && !expiry_explains(job, known, start_s, now_s))
        return window_gap_json((struct window_gap){.from = member_count(known, "start"), .to = start_s});
    store(path, current);
    return NULL;
}
