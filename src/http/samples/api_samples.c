/* Serves the activity history: a period as GET /samples, and the last minute as metrics. */

#include "http/internal.h"
#include "http/relay/relay.h"
#include "os/job.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/state.h"
#include "recorder.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/param.h>

enum {
    READ_MS = 7000,
    STEPS_MAX = 360,
    HOUR_S = 3600,
    CURRENT_STATEMENTS = 10,
    OPS_SPARED = 16, /* readers need no login, and must leave these to an operator's requests */
};
static const int64_t seconds_max = INT64_C(200000000000); /* well before the year 10000 */

/* ---- the disk ---- */

const struct volume *shown_volume(const struct http *h)
{
    const struct volume *volumes = agent_self(h->agent)->volumes;

    return h->config->witness ? &volumes[VOLUME_RAFT] : volume_with_least_room(volumes);
}

/* While the finding disk_filling lasts, this has its disk and its rate, so that the two agree. */
json_t *disk_outlook(const struct http *h)
{
    const struct member_status *self = agent_self(h->agent);
    bool warns = self->growth.bytes_per_hour != 0;
    const struct volume *disk = warns ? &self->volumes[self->growth.volume] : shown_volume(h);
    struct disk_forecast forecast = h->recorder.stores ? h->recorder.disk : (struct disk_forecast){0};
    uint64_t rate = warns ? self->growth.bytes_per_hour : forecast.bytes_per_hour;
    json_t *outlook;

    if (disk->size == 0)
        return NULL;
    outlook = json_pack("{s:I, s:I}", "size_bytes", (json_int_t)disk->size, "free_bytes", (json_int_t)disk->free);
    if (warns || forecast.hours != 0)
        json_add(outlook, "bytes_per_hour", json_integer((json_int_t)rate));
    if (!warns)
        json_add_nonzero(outlook, "hours_observed", forecast.hours);
    if (rate != 0)
        json_add(outlook, "full_in_seconds", json_integer((json_int_t)(disk->free * HOUR_S / rate)));
    return outlook;
}

/* ---- metrics ---- */

/* A figure that the last minute lacks, as after a start, comes from the current one. An unknown one has no sample. */
void samples_metrics(const struct http *h, const char *labels, struct buf *out)
{
    static const char *const full[] = {"pgquorum_disk_full_in_seconds",
                                       "When that disk will be full at its recent rate. Absent unless it is filling."};
    const struct recorder *r = &h->recorder;
    json_auto_t *outlook = disk_outlook(h);

    for (enum figure figure = 0; figure < FIGURES; figure++) {
        const struct figure_row *row = &figure_rows[figure];
        const struct figures *figures = r->previous.of[figure].seconds != 0 ? &r->previous : &r->current.figures;
        json_auto_t *value = measure_json(&figures->of[figure]);

        if (row->metric == NULL)
            continue;
        metric_head(out, row->metric, "gauge", row->help);
        if (json_is_number(value))
            buf_printf(out, "%s%s %.15g\n", row->metric, labels, json_number_value(value));
    }
    metric_head(out, full[0], "gauge", full[1]);
    if (json_given(outlook, "full_in_seconds") != NULL)
        buf_printf(out, "%s%s %" PRIu64 "\n", full[0], labels, member_count(outlook, "full_in_seconds"));
}

/* ---- GET /samples ---- */

struct read_task {
    struct job job;
    struct http *http;
    struct http_op *op;
    char path[PG_PATH_LEN];
    struct period period;
    struct sample current; /* a copy */
    json_t *document;
};

static void read_period(struct job *job)
{
    struct read_task *task = (struct read_task *)job;

    details_trim(task->current.details, CURRENT_STATEMENTS, SIZE_MAX);
    details_redact(task->current.details);
    task->document = summary_of(task->path, &task->period, &task->current);
}

static json_t *minute_json(uint64_t minute)
{
    return json_time(minute * MINUTE_S * 1000000, 'T');
}

static void answer(struct read_task *task)
{
    struct http_request *r = task->op->request;
    const struct period *period = &task->period;
    int error = task->http->recorder.write_error;
    json_t *document =
        json_pack("{s:s, s:o, s:o, s:I}", "member", task->http->config->name, "since", minute_json(period->first),
                  "until", minute_json(period->end), "step", (json_int_t)period->step * MINUTE_S);

    if (error != 0)
        json_add_text(document, "write_error", strerror(error));
    if (json_object_update(document, task->document) != 0)
        json_replace(&document, NULL);
    pending_end(task->op);
    reply_json(r, 200, "Cache-Control: no-store\r\n", document);
}

static void period_read(struct job *job)
{
    struct read_task *task = (struct read_task *)job;
    struct http *h = task->http;

    if (pending_called(task->op))
        answer(task);
    json_decref(task->document);
    sample_close(&task->current);
    job_free(job);
    http_released(h);
}

static void read_step(struct http_op *op, bool expired)
{
    if (expired)
        op_reply_failed(op, 503, "the activity history cannot be read", ERR_TIMEOUT, NULL);
}

static void start_reading(struct http_request *r, const struct period *period)
{
    struct http *h = r->http;
    const struct sample *current = &h->recorder.current;
    struct read_task *task = job_new(sizeof(*task), read_period);

    if (task == NULL) {
        reply_error(r, 500, err_text(ERR_NOMEM));
        return;
    }
    task->op = pending_new(r, sizeof(*task->op), read_step);
    if (task->op == NULL) {
        job_free(&task->job);
        return;
    }
    task->http = h;
    task->period = *period;
    task->current = *current;
    task->current.events = json_deep_copy(current->events);
    task->current.details = period->details ? json_deep_copy(current->details) : NULL;
    (void)recorder_path(h, task->path); /* without a file there is still the current minute */
    task->op->callbacks++;
    op_set_deadline(task->op, READ_MS);
    recorder_submit(h, &task->job, period_read);
}

/* Leaves *ret alone if the key is absent. */
static bool get_seconds(const struct http_request *r, const char *key, int64_t *ret)
{
    char text[NAME_LEN], *end;

    if (!query_get(r->query, key, text, sizeof(text)))
        return true;
    *ret = strtoll(text, &end, 10);
    return end != text && *end == '\0' && *ret > -seconds_max && *ret < seconds_max;
}

/* The period begins at a multiple of its step, so that the members' answers line up. */
static bool get_period(const struct http_request *r, struct period *ret)
{
    int64_t now = (int64_t)(r->http->clock->wall_us(r->http->clock->ctx) / 1000000);
    int64_t since = -HOUR_S, until = now + 1, step = MINUTE_S;

    if (!get_seconds(r, "since", &since) || !get_seconds(r, "until", &until) || !get_seconds(r, "step", &step))
        return false;
    if (since < 0)
        since = MAX(0, until + since);
    if (since >= until || step <= 0)
        return false;
    since = MAX(since, until - WEEK_MINUTES * MINUTE_S);
    step = MAX(MIN(step, WEEK_MINUTES * MINUTE_S), howmany(until - since, STEPS_MAX));
    ret->step = (uint64_t)howmany(step, MINUTE_S);
    ret->first = (uint64_t)since / MINUTE_S / ret->step * ret->step;
    ret->end = (uint64_t)howmany(until, MINUTE_S);
    ret->details = query_flag(r->query, "details");
    return true;
}

static void ask_member(struct http_request *r, const char *name)
{
    const struct state_member *member = state_find_member(agent_state(r->http->agent), name);

    if (member == NULL)
        reply_text(r, 404, "the cluster has no member of that name");
    else
        relay_send(r, member, "/samples");
}

void api_samples(struct http_request *r)
{
    struct http *h = r->http;
    char name[NAME_LEN + 1]; /* a name that was cut matches no member */
    struct period period;

    if (!get_period(r, &period))
        reply_text(r, 400, "since, until and step must be whole seconds, and since must be before until");
    else if (h->ops_nr + OPS_SPARED >= HTTP_OPS_MAX)
        reply_text(r, 503, "too many requests are waiting");
    else if (query_get(r->query, "member", name, sizeof(name)) && !same_text(name, h->config->name))
        ask_member(r, name);
    else if (h->recorder.started && !h->recorder.stores)
        reply_text(r, 404, "activity_history is off");
    else if (h->recorder.tasks_nr >= RECORDER_TASKS_MAX)
        reply_text(r, 503, "the activity history is being read for other requests");
    else
        start_reading(r, &period);
}
