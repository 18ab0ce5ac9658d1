#include "damage_store.h"

#include "os/job.h"
#include "pgquorum/agent/findings/trials.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/policy/damage.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/dcs.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { TICK_MS = 200, RETRY_MS = 60000, REFRESH_US = 10000000 }; /* also without a change, in case memory was short */

struct saving {
    struct job job;
    struct damage_store *store;
    char *text;
};

static void save(struct job *job)
{
    const struct saving *w = (const struct saving *)job;

    (void)write_atomically(job, w->store->path, w->text != NULL ? w->text : "", 0600, true);
}

static void saved(struct job *job)
{
    struct saving *w = (struct saving *)job;

    if (job->err != 0) {
        log_warning(w->store->log, "a restart would forget what is known about damaged pages: %s", job->errmsg);
        w->store->unsaved = true;
        w->store->retry_ms = w->store->due_ms + RETRY_MS;
    }
    w->store->saving = false;
    free(w->text);
    job_free(job);
}

static void publish(const struct damage_store *s)
{
    struct damage_record d = damage_record_of(s->record);
    struct damage_status status = {
        .state = (enum damage_state)d.state, .scrubbed_us = d.scrubbed_us, .healed_us = d.healed_us};

    snprintf(status.what, sizeof(status.what), "%s", d.what);
    status.completeness = (enum completeness)d.completeness;
    snprintf(status.lacks, sizeof(status.lacks), "%s", d.lacks);
    snprintf(status.disputes, sizeof(status.disputes), "%s", d.disputes ? d.holder : "");
    agent_publish_damage(s->agent, &status);
}

void damage_store_open(struct damage_store *s, const char *directory)
{
    s->record = json_load_file(path_join(s->path, directory, "page-damage.json"), 0, NULL);
    publish(s);
}

static uint64_t backup_with_errors(const struct state_procedures *all, const char *name)
{
    for (unsigned i = all->nr; i-- > 0;) {
        json_auto_t *data = json_from_text(all->list[i].data);
        struct backup_data b = backup_data_of(data);

        if (backup_row_of(b.result).new_page_errors && same_text(b.standby[0] != '\0' ? b.standby : b.primary, name))
            return all->list[i].id;
    }
    return 0;
}

static uint64_t clone_with_errors(struct agent *a)
{
    uint64_t sum = 0;

    EACH_AGENT_MEMBER(a, m) {
        if (m->status != NULL && !m->absent && same_text(m->status->damaged_source, agent_self(a)->name))
            sum += m->status->damaged_source_ms;
    }
    return sum;
}

/* By the facts, since the published status can be older than a small base backup is long. */
static bool is_replacing(const struct damage_store *s)
{
    const struct pg_facts *pg = agent_facts(s->agent);

    return pg->order == PG_ORDER_CLONE && (pg->data == PG_DATA_EMPTY || pg->data == PG_DATA_HALF);
}

/* Whether the inputs of advance() have changed. The same inputs would leave the record as it is, so comparing a
 * checksum saves parsing their JSON at every tick. */
static bool sources_changed(struct damage_store *s, uint64_t wall_us)
{
    const struct member_status *self = agent_self(s->agent);
    const char *texts[] = {self->job, self->trials, agent_facts(s->agent)->checksum_failure,
                           agent_facts(s->agent)->read_error};
    const uint64_t numbers[] = {wall_us / REFRESH_US, s->backup,       clone_with_errors(s->agent),
                                self->state,          is_replacing(s), (uint64_t)self->server_version};
    uint32_t before = s->sources;

    s->sources = crc32c(0, numbers, sizeof(numbers));
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        s->sources = crc32c(s->sources, texts[i], texts[i] != NULL ? strlen(texts[i]) + 1 : 0);
    return s->sources != before;
}

static void advance(struct damage_store *s, const json_t *comparison, uint64_t wall_us)
{
    const struct member_status *self = agent_self(s->agent);
    const char *failure = agent_facts(s->agent)->checksum_failure;
    json_auto_t *job = json_from_text(self->job), *next = NULL;
    json_auto_t *server = self->server_version < 150000 ? trial_result(self, TRIAL_server) : NULL;
    bool scrub = same_text(job_status_of(job).kind, "scrub") && job_status_of(job).version != 0;
    bool unreadable = agent_facts(s->agent)->read_errors != s->read_errors;
    const struct damage_news news = {.wall_us = wall_us,
                                     .failure = server != NULL ? member_text(server, "checksum_failure") : failure,
                                     .read_error = unreadable ? agent_facts(s->agent)->read_error : NULL,
                                     .backup = s->backup,
                                     .clone = clone_with_errors(s->agent),
                                     .replacing = is_replacing(s),
                                     .files = comparison_of(comparison),
                                     .scrub = scrub_result_of(scrub ? job_status_of(job).result : NULL)};

    s->read_errors = agent_facts(s->agent)->read_errors;
    next = damage_record_json(damage_advance(damage_record_of(s->record), &news));
    if (next == NULL || json_equal(next, s->record))
        return;
    json_replace(&s->record, json_incref(next));
    s->unsaved = true;
    publish(s);
}

void damage_store_run(struct damage_store *s, struct jobs *jobs, uint64_t now_ms, uint64_t wall_us)
{
    const struct state_procedures *all = &agent_state(s->agent)->procedures;
    json_auto_t *comparison = NULL;
    struct saving *w;

    if (s->path[0] == '\0' || now_ms < s->due_ms || (s->record == NULL && agent_self(s->agent)->state != PG_RUNNING))
        return;
    s->due_ms = now_ms + TICK_MS;
    if (s->procedures_version != all->version && dcs_caught_up(agent_dcs(s->agent))) {
        s->procedures_version = all->version;
        s->backup = backup_with_errors(all, agent_self(s->agent)->name);
    }
    comparison = jobs_take_comparison(jobs);
    if (sources_changed(s, wall_us) || comparison != NULL)
        advance(s, comparison, wall_us);
    jobs_note_damage(jobs, damage_record_of(s->record));
    if (!s->unsaved || s->saving || now_ms < s->retry_ms)
        return;
    w = job_new(sizeof(*w), save);
    if (w == NULL)
        return;
    w->store = s;
    w->text = json_dumps(s->record, JSON_COMPACT);
    s->unsaved = false;
    s->saving = true;
    job_start(&w->job, s->loop, &s->open_handles, NULL, saved);
}
