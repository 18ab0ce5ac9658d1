#include "client_sampler.h"

#include "agent/postgres/pg.h"
#include "agent/postgres/status/rows.h"
#include "os/sqlrun.h"
#include "pgquorum/agent/findings/clients_query.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"

#include <inttypes.h>
#include <stdio.h>

enum {
    EVERY_MS = 5000,
    IDLE_EVERY_MS = 60000,
    PARSED_PER_SECOND = 1 << 20, /* of a flood, the counts are too low, and the event loop stays free */
    QUERY_MAX = 1 << 15,
};

/* The timeouts are short, because the next status query has to wait for the sample. */
#define BRIEFLY "SET LOCAL statement_timeout = 500; SET LOCAL lock_timeout = 50; "
#define PREPARE_SAMPLES                                     \
    "PREPARE pgquorum_clients AS " CLIENTS_SAMPLE_QUERY ";" \
    " PREPARE pgquorum_applications(bigint, json) AS SELECT (" CLIENTS_SAMPLE_QUERY "), ("

static bool log_is_readable(const struct pg *pg)
{
    return !pg->client_sampler.lacks_collector || pg->log_follow.has_pipe || pg->log_follow.stderr_is_file;
}

static bool has_recent_errors(const struct application_watch *watch)
{
    return ANY_OF(watch->errors, watch->errors_nr, e, e->last_ms + ERROR_PAUSE_MS >= watch->sampled_ms);
}

/* An idle server is spared the larger query most of the time. Its counters lose nothing meanwhile. */
static bool applications_due(const struct pg *pg)
{
    const struct client_sampler *s = &pg->client_sampler;
    const struct application_watch *watch = &s->applications;

    return s->xid == 0 || s->is_busy || s->was_readable != log_is_readable(pg) ||
           pg_now_ms(pg) >= watch->sampled_ms + IDLE_EVERY_MS || has_recent_errors(watch);
}

char *client_sampler_query(struct pg *pg, bool prepared)
{
    struct client_sampler *s = &pg->client_sampler;
    buf_auto text = {.max = QUERY_MAX};

    s->own_commits++;
    if (pg_now_ms(pg) < s->due_ms || pg->op.running || pg->monitor.again)
        return NULL;
    s->due_ms = pg_now_ms(pg) + EVERY_MS;
    s->own_commits++;
    buf_printf(&text, BRIEFLY);
    if (!prepared) {
        buf_printf(&text, "%s" APPLICATIONS_QUERY "); ", PREPARE_SAMPLES,
                   pg->major >= 15 ? "pg_stat_get_db_sessions(oid)" : "0");
    }
    if (applications_due(pg)) {
        buf_printf(&text,
                   "SET LOCAL plan_cache_mode = force_generic_plan; EXECUTE pgquorum_applications(%" PRIu64 ", '%s')",
                   s->xid, s->open[0] != '\0' ? s->open : "{}");
    } else {
        buf_printf(&text, "EXECUTE pgquorum_clients");
    }
    return text.failed ? NULL : strdup(buf_cstr(&text));
}

static void take_open_transactions(struct client_sampler *s, const json_t *open)
{
    size_t len = json_dumpb(open, s->open, sizeof(s->open), JSON_COMPACT);

    s->open[len < sizeof(s->open) ? len : 0] = '\0';
}

static void take_applications(struct pg *pg, const char *text)
{
    struct client_sampler *s = &pg->client_sampler;
    json_auto_t *sample = rows_parse(text);

    if (sample == NULL)
        return;
    s->xid = member_count(sample, "xid");
    take_open_transactions(s, json_given(sample, "open"));
    s->lacks_collector = !member_flag(sample, "collector");
    s->was_readable = log_is_readable(pg);
    application_watch_advance(&s->applications, sample, s->was_readable, pg_now_ms(pg));
    application_watch_remember(&s->applications);
    pg->facts.application_watch = &s->applications;
    text_replace(&pg->facts.applications, application_watch_text(&s->applications));
}

static void take_own_sessions(struct application_watch *watch, const json_t *pids)
{
    watch->opened_recently = sql_opened_recently;
    for (size_t i = 0; i < OWN_SESSIONS_MAX; i++)
        watch->own_pids[i] = (int)json_integer_value(json_array_get(pids, i));
}

static uint64_t commits_since(const struct pg *pg, uint64_t commits)
{
    const struct client_sampler *s = &pg->client_sampler;
    uint64_t before = s->commits + (pg->major >= 15 ? s->own_commits : 0); /* ours take no transaction ID */

    return s->commits != 0 && commits > before ? commits - before : 0;
}

static uint32_t commits_per_second(const struct client_watch *watch, uint64_t now_ms)
{
    return now_ms > watch->sampled_ms ? (uint32_t)(watch->load.commits * 1000 / (now_ms - watch->sampled_ms)) : 0;
}

void client_sampler_answered(struct pg *pg, const PGresult *res, const char *error)
{
    struct client_sampler *s = &pg->client_sampler;
    json_auto_t *sample = PQntuples(res) == 1 ? rows_parse(PQgetvalue(res, 0, 0)) : NULL;
    uint64_t now_ms = pg_now_ms(pg), commits = member_count(sample, "commits");
    uint32_t connections = pg->facts.clients.connections;

    s->watch.load.commits = commits_since(pg, commits);
    pg->facts.clients = (struct client_figures){.connections = (uint32_t)member_count(sample, "connections"),
                                                .limit = (uint32_t)member_count(sample, "limit"),
                                                .waiting = (uint32_t)member_count(sample, "waiting"),
                                                .commits_per_second = commits_per_second(&s->watch, now_ms)};
    s->commits = commits;
    s->own_commits = 0;
    snprintf(s->watch.error, sizeof(s->watch.error), "%s", error);
    client_watch_advance(&s->watch, sample, now_ms);
    pg->facts.client_watch = &s->watch;
    s->is_busy = pg->facts.clients.connections != connections || pg->facts.clients.commits_per_second > 0 ||
                 member_count(sample, "xid") != s->xid;
    if (!s->is_busy && connections == 1 && !has_recent_errors(&s->applications)) /* it has only the agent's session */
        s->due_ms += EVERY_MS;
    if (sample != NULL)
        take_own_sessions(&s->applications, json_object_get(sample, "own"));
    if (sample != NULL && PQnfields(res) == 2)
        take_applications(pg, PQgetvalue(res, 0, 1));
}

void client_sampler_logged(struct pg *pg, const char *piece, bool torn)
{
    struct client_sampler *s = &pg->client_sampler;
    uint64_t now_ms = pg_now_ms(pg);
    const char *line;

    if (s->second != now_ms / 1000) {
        s->second = now_ms / 1000;
        s->second_bytes = 0;
    }
    s->lines.torn |= torn || s->second_bytes >= PARSED_PER_SECOND;
    if (s->second_bytes >= PARSED_PER_SECOND)
        return;
    s->second_bytes += strlen(piece);
    while ((line = server_log_next_line(&s->lines, &piece)) != NULL)
        application_watch_log(&s->applications, line, now_ms);
}

struct error_history *pg_error_history(struct pg *pg)
{
    return &pg->client_sampler.applications.history;
}

void client_sampler_reset(struct pg *pg)
{
    struct client_sampler *s = &pg->client_sampler;

    s->watch = (struct client_watch){0};
    s->due_ms = s->commits = s->xid = 0;
    s->open[0] = '\0';
    s->own_commits = 0;
    s->lacks_collector = false;
    pg->facts.clients = (struct client_figures){0};
    pg->facts.client_watch = NULL;
    pg->facts.application_watch = NULL;
    text_replace(&pg->facts.applications, NULL);
}
