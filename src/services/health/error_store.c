#include "error_store.h"

#include "os/job.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <stdlib.h>

enum { EVERY_MS = 10000 };

struct saving {
    struct job job;
    struct error_store *store;
    char *text;
};

void error_store_open(struct error_store *s, const char *directory)
{
    s->saved = json_load_file(path_join(s->path, directory, "known-errors.json"), 0, NULL);
    error_history_merge(s->history, s->saved);
}

static void save(struct job *job)
{
    const struct saving *w = (const struct saving *)job;

    (void)write_atomically(job, w->store->path, w->text != NULL ? w->text : "", 0600, true);
}

/* A failure is not retried before the next change. It costs at most one needless alarm. */
static void saved(struct job *job)
{
    struct saving *w = (struct saving *)job;

    w->store->saving = false;
    free(w->text);
    job_free(job);
}

static void merge_others(struct error_store *s)
{
    struct agent_member members[MEMBERS_MAX];
    unsigned nr = agent_members(s->agent, members, MEMBERS_MAX);

    EACH_OF(members, nr, m) {
        json_auto_t *published = !m->self && m->status != NULL ? json_from_text(m->status->applications) : NULL;

        error_history_merge(s->history, json_object_get(published, "history"));
    }
}

void error_store_run(struct error_store *s, uint64_t now_ms)
{
    json_auto_t *history = NULL;
    struct saving *w;

    if (s->history == NULL || s->saving || now_ms < s->due_ms)
        return;
    s->due_ms = now_ms + EVERY_MS;
    merge_others(s);
    history = error_history_json(s->history);
    if (history == NULL || json_equal(history, s->saved))
        return;
    w = job_new(sizeof(*w), save);
    if (w == NULL)
        return;
    w->store = s;
    w->text = json_dumps(history, JSON_COMPACT);
    json_replace(&s->saved, json_incref(history));
    s->saving = true;
    job_start(&w->job, s->loop, &s->open_handles, NULL, saved);
}
