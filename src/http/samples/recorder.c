#include "recorder.h"

#include "http/internal.h"
#include "os/job.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/findings/applications.h"
#include "pgquorum/agent/findings/clients.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/dynconf_value.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

enum {
    TICK_MS = 5000,
    GAP_MS = 15000,          /* a reading stands for at most so long */
    WRITES_APART_MS = 45000, /* whatever the wall clock does */
    FORECAST_EVERY_MS = 3600000,
    EVENTS_MAX = 60,
    FINDINGS_KEPT = 8,
    WHAT_LEN = 240,
    STATEMENTS_REDACTED = 8,
};

static uint64_t wall_minute(const struct http *h)
{
    return h->clock->wall_us(h->clock->ctx) / 1000000 / MINUTE_S;
}

static void note(struct recorder *r, enum figure figure, double value, double seconds)
{
    figures_note(&r->current.figures, figure, value, seconds);
}

static json_t *brief(const char *what)
{
    char text[WHAT_LEN];

    snprintf(text, sizeof(text), "%s", what);
    return json_string(utf8_printable(text));
}

/* With its code, this tells a finding from others, whatever its words are at the moment. */
static json_t *about(const char *member, const char *subject)
{
    char text[NAME_LEN + FINDING_SUBJECT_LEN] = "";

    text_append(text, sizeof(text), "%s%s%s", member, member[0] != '\0' && subject[0] != '\0' ? " " : "", subject);
    return brief(text);
}

/* ---- the file ---- */

struct write_task {
    struct job job;
    struct http *http;
    char path[PG_PATH_LEN];
    struct sample sample;
    bool forecasts;
    struct disk_forecast disk;
    int error;
};

static void write_sample(struct job *job)
{
    struct write_task *task = (struct write_task *)job;

    details_trim(task->sample.details, STATEMENTS_REDACTED, SIZE_MAX);
    details_redact(task->sample.details);
    task->error = sample_file_write(task->path, &task->sample);
    if (task->forecasts)
        task->disk = summary_of_disk(task->path, &task->sample);
}

static void sample_written(struct job *job)
{
    struct write_task *task = (struct write_task *)job;
    struct http *h = task->http;

    if (task->error != 0 && task->error != h->recorder.write_error)
        log_info(h->log, "the activity history is not kept: cannot write %s: %s", task->path, strerror(task->error));
    h->recorder.write_error = task->error;
    if (task->forecasts)
        h->recorder.disk = task->disk;
    sample_close(&task->sample);
    job_free(job);
    http_released(h);
}

bool recorder_path(const struct http *h, char ret[PG_PATH_LEN])
{
    if (h->config->raft.data_dir == NULL)
        return false;
    path_join(ret, h->config->raft.data_dir, SAMPLE_FILE);
    return true;
}

void recorder_submit(struct http *h, struct job *task, void (*ended)(struct job *task))
{
    task->in_turn = true;
    h->open++;
    job_start(task, h->loop, &h->recorder.tasks_nr, &h->recorder.tasks, ended);
}

/* Leaves the current sample empty. */
static void store(struct http *h, bool forecasts)
{
    struct recorder *r = &h->recorder;
    struct write_task *task = NULL;

    if (r->stores && r->tasks_nr < 2 * RECORDER_TASKS_MAX)
        task = job_new(sizeof(*task), write_sample);
    if (task != NULL && recorder_path(h, task->path)) {
        task->http = h;
        task->sample = r->current;
        task->forecasts = forecasts;
        recorder_submit(h, &task->job, sample_written);
    } else {
        free(task);
        sample_close(&r->current);
    }
    r->current = (struct sample){.minute = wall_minute(h)};
}

static void end_minute(struct http *h)
{
    struct recorder *r = &h->recorder;
    bool forecasts = http_now(h) >= r->forecast_ms && r->current.figures.of[FIGURE_DISK_SIZE].seconds > 0;

    r->previous = r->current.figures;
    r->ended_ms = http_now(h);
    if (forecasts)
        r->forecast_ms = http_now(h) + FORECAST_EVERY_MS;
    store(h, forecasts);
}

/* ---- events ---- */

static json_t *brief_finding(const json_t *finding)
{
    return json_pack("{s:s, s:s, s:o, s:o, s:O*}", "code", member_text(finding, "code"), "level",
                     member_text(finding, "level"), "about",
                     about(member_text(finding, "member"), member_text(finding, "subject")), "what",
                     brief(member_text(finding, "what")), "planned", json_object_get(finding, "planned"));
}

void recorder_event(struct http *h, const json_t *event)
{
    static const char *const of_findings[] = {"began", "resolved"};
    struct sample *current = &h->recorder.current;
    json_t *copy = json_deep_copy(event);

    EACH_OF(of_findings, LENGTH_OF(of_findings), key) {
        if (json_given(event, *key) != NULL)
            json_object_set_new(copy, *key, brief_finding(json_given(event, *key)));
    }
    if (current->events == NULL)
        current->events = json_array();
    json_array_append_new(current->events, copy);
    if (json_array_size(current->events) > EVENTS_MAX)
        events_drop_one(current->events);
}

static json_t *this_second(const struct http *h)
{
    return json_time(h->clock->wall_us(h->clock->ctx) / 1000000 * 1000000, 'T');
}

static void note_agent(struct http *h, const char *what)
{
    json_auto_t *event = json_pack("{s:s, s:s, s:o}", "member", h->config->name, "agent", what, "time", this_second(h));

    recorder_event(h, event);
}

/* GET /activity has events only for what is wrong. But an owner who was sent an urgent risk looks for it too. */
static void note_urgent_risks(struct http *h, const struct judgement *j)
{
    json_t *urgent = json_object();

    EACH_OF(j->list, j->nr, f) {
        char key[2 * NAME_LEN + FINDING_SUBJECT_LEN] = "";
        json_auto_t *event = NULL;

        if (f->level != FINDING_RISK || f->alarm_after_s == 0)
            continue;
        text_append(key, sizeof(key), "%s %s %s", f->code, f->member, f->subject);
        json_object_set_new_nocheck(urgent, key, json_true());
        if (json_object_get(h->recorder.urgent_risks, key) != NULL)
            continue;
        event = json_pack("{s:o, s:o}", "began", finding_json(f), "time", this_second(h));
        recorder_event(h, event);
    }
    json_replace(&h->recorder.urgent_risks, urgent);
}

/* Of GET /changes; NULL none. */
static const json_t *newest_change(const struct http *h)
{
    const json_t *changes = h->local != NULL ? h->local->changes : NULL;

    return json_array_get(changes, json_array_size(changes) - 1);
}

static void note_change(struct http *h)
{
    const json_t *change = newest_change(h);
    json_auto_t *event = NULL;

    if (member_count(change, "epoch") == h->recorder.change_epoch)
        return;
    h->recorder.change_epoch = member_count(change, "epoch");
    event = json_pack("{s:{s:s, s:s, s:s, s:I}, s:s}", "change", "from", member_text(change, "from"), "to",
                      member_text(change, "to"), "cause", member_text(change, "cause"), "total_ms",
                      (json_int_t)member_count(change, "total_ms"), "time", member_text(change, "time"));
    recorder_event(h, event);
}

/* ---- the clients ---- */

static void note_statement(struct recorder *r, const struct seen_statement *seen, uint64_t seconds)
{
    char identity[sizeof(*seen)] = "";
    json_int_t spent = seen->cause < SESSION_CAUSES ? (json_int_t)(seconds * seen->sessions) : 0;
    json_t *row = json_pack("{s:s, s:I, s:I, s:{}, s:{s:s, s:s}}", "database", seen->database, "seconds", spent,
                            "longest_ms", (json_int_t)seen->longest_ms, "causes", "quote", "application",
                            seen->application, "query", seen->shape);

    if (spent > 0)
        json_add(json_object_get(row, "causes"), session_cause_name(seen->cause), json_integer(spent));
    if (seen->blocks)
        json_add(row, "blocks", json_integer(1));
    text_append(identity, sizeof(identity), "%s\n%s\n%s", seen->database, seen->application, seen->shape);
    details_add(&r->current.details, "statements", identity, row);
}

static void note_wait(struct recorder *r, const struct bottleneck *b, uint64_t seconds)
{
    static const char *const causes[] = {
        [BOTTLENECK_CONNECTIONS] = "connections", [BOTTLENECK_LOCK] = "lock", [BOTTLENECK_COMMIT] = "standby"};

    if (b->missed > 0 || b->kind == BOTTLENECK_VACUUM)
        return;
    /* Each sample finds another commit, but they wait for the same reason. */
    details_add(&r->current.details, "waits", b->kind == BOTTLENECK_COMMIT ? b->subject : b->key,
                json_pack("{s:s, s:I, s:I, s:{s:o}}", "cause", causes[b->kind], "seconds", (json_int_t)seconds,
                          "sessions", (json_int_t)b->sessions, "quote", "what", brief(b->what)));
}

/* An error's message may hold a row's values, so it is not kept. Returns the number of errors since the last call. */
static uint64_t note_errors(struct recorder *r, const struct application_watch *watch)
{
    json_t *counts = json_object();
    uint64_t all = 0;

    EACH_OF(watch->errors, watch->errors_nr, e) {
        const char *database = watched_database(watch, e->last.database) != NULL ? e->last.database : NULL;
        char key[4 * NAME_LEN] = "", kind[2 * NAME_LEN] = "";
        uint64_t before, fresh;

        text_append(key, sizeof(key), "%s\n%s\n%s\n%d", e->last.database, e->last.role, e->last.sqlstate,
                    e->last.fatal);
        before = member_count(r->error_counts, key);
        fresh = e->count >= before ? e->count - before : e->count;
        json_object_set_new_nocheck(counts, key, json_integer((json_int_t)e->count));
        if (fresh == 0)
            continue;
        all += fresh;
        text_append(kind, sizeof(kind), "%s\n%s", database != NULL ? database : "", e->last.sqlstate);
        details_add(&r->current.details, "errors", kind,
                    json_pack("{s:s?, s:s, s:s, s:I}", "database", database, "sqlstate", e->last.sqlstate, "meaning",
                              sqlstate_meaning(e->last.sqlstate), "count", (json_int_t)fresh));
    }
    json_replace(&r->error_counts, counts);
    return all;
}

/* A server's first sample has no rates yet. */
static void note_clients(struct recorder *r, const struct pg_facts *facts)
{
    const struct client_watch *watch = facts->client_watch;
    const struct client_load *load = &watch->load;
    uint64_t elapsed_ms = r->clients_ms != 0 ? watch->sampled_ms - r->clients_ms : TICK_MS;
    uint64_t seconds = MAX(1, (MIN(elapsed_ms, GAP_MS) + 500) / 1000);
    double elapsed = (double)elapsed_ms / 1000;

    if (r->clients_ms != 0)
        note(r, FIGURE_COMMITS, (double)load->commits / elapsed, elapsed);
    if (r->clients_ms != 0 && r->rows_read != 0 && load->rows_read >= r->rows_read)
        note(r, FIGURE_ROWS_READ, (double)(load->rows_read - r->rows_read) / elapsed, elapsed);
    if (facts->application_watch != NULL && facts->application_watch->unwatched == NULL)
        note(r, FIGURE_ERRORS, (double)note_errors(r, facts->application_watch) / elapsed, elapsed);
    r->rows_read = load->rows_read;
    r->clients_ms = watch->sampled_ms;
    note(r, FIGURE_CONNECTIONS, facts->clients.connections, (double)seconds);
    note(r, FIGURE_CONNECTION_LIMIT, facts->clients.limit, (double)seconds);
    for (enum session_cause cause = 0; cause < SESSION_CAUSES; cause++)
        note(r, (enum figure)(FIGURE_SESSIONS + cause), load->sessions[cause], (double)seconds);
    EACH_OF(load->statements, load->statements_nr, seen)
        note_statement(r, seen, seconds);
    EACH_OF(watch->list, watch->nr, b)
        note_wait(r, b, seconds);
}

/* ---- the host and the cluster ---- */

/* Time that the hypervisor has taken counts as busy. This reads no disk. */
static void note_cpu(struct recorder *r, double seconds)
{
    enum { IDLE = 3, IO_WAIT = 4, COLUMNS = 8 };
    char text[REASON_LEN] = "", *at = text + strlen("cpu ");
    uint64_t busy = 0, all = 0;

    if (!file_head("/proc/stat", text, sizeof(text)) || !starts_with(text, "cpu "))
        return;
    for (int column = 0; column < COLUMNS; column++) {
        uint64_t ticks = strtoull(at, &at, 10);

        all += ticks;
        if (column != IDLE && column != IO_WAIT)
            busy += ticks;
    }
    if (r->cpu_all != 0 && all > r->cpu_all && busy >= r->cpu_busy)
        note(r, FIGURE_CPU, MIN(100, 100 * (double)(busy - r->cpu_busy) / (double)(all - r->cpu_all)), seconds);
    r->cpu_busy = busy;
    r->cpu_all = all;
}

static void note_disk(struct http *h, double seconds)
{
    const struct volume *disk = shown_volume(h);

    if (disk->size == 0)
        return;
    note(&h->recorder, FIGURE_DISK_FREE, (double)disk->free, seconds);
    note(&h->recorder, FIGURE_DISK_SIZE, (double)disk->size, seconds);
}

/* `primary` is NULL if there is none. */
static void note_primary(struct http *h, const struct agent_member *primary, double seconds)
{
    struct recorder *r = &h->recorder;
    uint64_t lsn = primary != NULL ? primary->lsn : 0, epoch = agent_state(h->agent)->lock.epoch;

    note(r, FIGURE_PRIMARY, primary != NULL && primary->self, seconds);
    if (r->primary_lsn != 0 && lsn >= r->primary_lsn && epoch == r->primary_epoch)
        note(r, FIGURE_PRIMARY_WAL, (double)(lsn - r->primary_lsn) / seconds, seconds);
    r->primary_lsn = lsn;
    r->primary_epoch = epoch;
    if (primary == NULL || primary->status->clients.limit == 0)
        return;
    note(r, FIGURE_PRIMARY_COMMITS, primary->status->clients.commits_per_second, seconds);
    note(r, FIGURE_PRIMARY_CONNECTIONS, primary->status->clients.connections, seconds);
    note(r, FIGURE_PRIMARY_WAITING, primary->status->clients.waiting, seconds);
}

static void note_members(struct http *h, const struct agent_member *members, unsigned n, double seconds)
{
    const struct agent_member *self = FIRST_OF(members, n, m, m->self);
    const struct agent_member *primary =
        FIRST_OF(members, n, m, m->leader && !m->absent && m->status != NULL && m->status->state == PG_RUNNING);
    json_auto_t *lag = self != NULL && primary != NULL ? member_replay_lag(h, self) : NULL;

    note_primary(h, primary, seconds);
    if (lag != NULL)
        note(&h->recorder, FIGURE_REPLAY_LAG, json_number_value(lag), seconds);
}

/* The worst come first. */
static void note_findings(struct recorder *r, const struct judgement *j, uint64_t seconds)
{
    EACH_OF(j->list, MIN(j->nr, FINDINGS_KEPT), f) {
        char identity[2 * NAME_LEN + FINDING_SUBJECT_LEN] = "";

        if (f->level == FINDING_NOTE)
            break;
        if (f->planned)
            continue;
        text_append(identity, sizeof(identity), "%s %s %s", f->code, f->member, f->subject);
        details_add(&r->current.details, "findings", identity,
                    json_pack("{s:s, s:o, s:i, s:I, s:o}", "code", f->code, "about", about(f->member, f->subject),
                              "severity", (int)f->level, "seconds", (json_int_t)seconds, "what", brief(f->what)));
    }
}

static bool is_switched_on(const struct http *h)
{
    return dynconf_flag(agent_dynconf(h->agent)->document, "activity_history");
}

static void start(struct http *h)
{
    struct recorder *r = &h->recorder;

    r->started = true;
    r->current.minute = wall_minute(h);
    r->ticked_ms = http_now(h);
    r->change_epoch = member_count(newest_change(h), "epoch");
    note_cpu(r, 0);
    note_agent(h, "started");
}

void recorder_run(struct http *h, const struct agent_member *members, unsigned n, const struct judgement *j)
{
    struct recorder *r = &h->recorder;
    const struct pg_facts *facts = agent_facts(h->agent);
    uint64_t now_ms = http_now(h);

    r->stores = is_switched_on(h);
    if (!r->started)
        start(h);
    if (wall_minute(h) != r->current.minute && (r->ended_ms == 0 || now_ms >= r->ended_ms + WRITES_APART_MS))
        end_minute(h);
    note_change(h);
    if (facts->client_watch == NULL || facts->client_watch->failures > 0)
        r->clients_ms = 0;
    else if (facts->client_watch->sampled_ms > r->clients_ms)
        note_clients(r, facts);
    if (now_ms >= r->ticked_ms + TICK_MS) {
        double seconds = (double)(now_ms - r->ticked_ms) / 1000;

        note_cpu(r, seconds);
        note_disk(h, seconds);
        note_members(h, members, n, seconds);
        note_findings(r, j, MIN(now_ms - r->ticked_ms, GAP_MS) / 1000);
        note_urgent_risks(h, j);
        r->ticked_ms = now_ms;
    }
}

void recorder_stop(struct http *h)
{
    if (!h->recorder.started)
        return;
    note_change(h);
    note_agent(h, "stopped");
    store(h, false);
    json_replace(&h->recorder.error_counts, NULL);
    json_replace(&h->recorder.urgent_risks, NULL);
}
