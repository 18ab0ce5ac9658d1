/* Reports the backups and the times that can be restored, from the members' last checks of the repository.
 *
 * GET /backups, and the summary of it in /cluster and /metrics (docs/backup/backups.md). */

#include "http/internal.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/raft/state_procedures.h"

static json_t *time_of(uint64_t seconds)
{
    return seconds != 0 ? json_time(seconds * 1000000, 'T') : NULL;
}

/* Returns a copy of the rows in which the two named fields are converted from Unix time to text. */
static json_t *with_times(const json_t *given, const char *first, const char *second)
{
    json_t *rows = json_deep_copy(given);

    EACH_ITEM(rows, row) {
        json_add(row, first, time_of(member_count(row, first)));
        json_add(row, second, time_of(member_count(row, second)));
    }
    return rows;
}

/* The time up to which commits are archived. An archiver that is behind copies old WAL, so the age of the oldest
 * waiting file limits the result. */
static uint64_t archived_until_s(const struct member_status *s, struct repository_report seen, uint64_t now_s)
{
    uint64_t copied_s = s->last_archived.wall_us / 1000000, waiting_s = now_s - s->archive.age_s;

    /* The archiver goes on behind a gap, and only a check finds out where that begins. Kept files are such a gap until
     * the agent has archived them. */
    if (s->archive.given_up[0] != '\0' || s->archive.kept_files > 0)
        return 0;
    if (seen.error[0] != '\0' && seen.checked < copied_s)
        copied_s = seen.checked;
    return s->archive.pending_files > 0 && waiting_s < copied_s ? waiting_s : copied_s;
}

json_t *backups_report(struct http *h)
{
    const struct state_procedure *proof = NULL;
    struct agent_member members[MEMBERS_MAX];
    struct backup_settings settings;
    uint64_t archived_s = 0;
    json_t *report = NULL, *leaders = NULL;

    for (unsigned i = agent_members(h->agent, members, MEMBERS_MAX); i-- > 0;) {
        const struct member_status *s = members[i].status;

        backup_keep_newer(&report, s != NULL ? json_from_text(s->repository) : NULL);
        if (s != NULL && members[i].leader && leaders == NULL) {
            leaders = json_from_text(s->repository);
            archived_s = archived_until_s(s, repository_report_of(leaders), h->clock->wall_us(h->clock->ctx) / 1000000);
        }
    }
    if (backup_configured(agent_dynconf(h->agent)->document, &settings))
        proof = backup_proof(&agent_state(h->agent)->procedures, &settings, report, true);
    json_add(report, "window", leaders); /* only the primary checks it */
    json_add(report, "archived", json_integer((json_int_t)archived_s));
    json_add(report, "proven", json_integer(proof != NULL ? (json_int_t)(proof->changed_us / 1000000) : 0));
    return report;
}

/* Whether the report is as recent as it can be. Members look at the repository only between procedures. */
static bool is_current(struct http *h, const json_t *report)
{
    const struct state_procedures *all = &agent_state(h->agent)->procedures;
    const struct state_procedure *backup = procedure_newest(all, PROCEDURE_BACKUP, true);
    uint64_t version = repository_report_of(report).version;

    return report != NULL &&
           (state_running_procedure(all) != NULL ? backup == NULL || version > backup->id : version == all->version);
}

struct api_backups backups_document(struct http *h, struct json_pool *pool)
{
    const json_t *report = json_pool_keep(pool, backups_report(h));
    const json_t *leaders = json_object_get(report, "window");
    struct repository_report newest = repository_report_of(report), window = repository_report_of(leaders);
    const json_t *last = json_array_get(window.gaps, json_array_size(window.gaps) - 1);
    uint64_t ended_s = newest.ended, to_s = member_count(report, "archived");
    const struct state_procedure *proof;
    struct backup_settings settings;
    struct api_backups backups;

    if (!backup_configured(agent_dynconf(h->agent)->document, &settings))
        return (struct api_backups){0};
    proof = backup_failed_proof(&agent_state(h->agent)->procedures, &settings, report);
    if (proof != NULL && proof->member[0] == '\0') /* it has not got as far as a member */
        proof = NULL;
    to_s = ended_s != 0 && to_s > ended_s ? to_s : ended_s;
    backups = (struct api_backups){
        .present = true,
        .repository = json_pool_copy(pool, settings.repository),
        .stanza = json_pool_copy(pool, settings.stanza),
        .encrypted = settings.encrypted,
        .blocks = settings.blocks,
        .gaps = json_pool_keep(pool, with_times(window.gaps, "from", "to")),
        .unprotected = window.unprotected,
        .broken = window.broken,
        .window_checked = is_current(h, leaders) && window_is_checked(window) && window.error[0] == '\0',
        .last_backup = json_pool_text(pool, time_of(ended_s)),
        .last_proof = json_pool_text(pool, time_of(member_count(report, "proven"))),
    };
    if (window.gaps != NULL || window.unprotected[0] == '\0') {
        if (last != NULL && window_gap_of(last).to == 0)
            to_s = window_gap_of(last).from;
        backups.restorable_from = json_pool_text(pool, time_of(window.from != 0 ? window.from : newest.oldest));
        backups.restorable_to = json_pool_text(pool, time_of(to_s));
    }
    if (proof != NULL && proof->changed_us / 1000000 >= ended_s)
        backups.proof_failed = json_pool_text(pool, time_of(proof->changed_us / 1000000));
    return backups;
}

void api_backups(struct http_request *r)
{
    const struct state_procedures *all = &agent_state(r->http->agent)->procedures;
    const struct state_procedure *proof = procedure_newest(all, PROCEDURE_BACKUP_VERIFY, true);
    const json_t *own = r->http->local != NULL ? r->http->local->repository : NULL;
    struct repository_report seen = repository_report_of(own);
    document_auto struct json_pool pool = {0};
    struct api_backups summary = backups_document(r->http, &pool);
    json_t *document = api_backups_json(&summary);
    json_auto_t *data = proof != NULL && summary.last_proof != NULL ? json_from_text(proof->data) : NULL;

    if (document == NULL) {
        reply_text(r, 404, "backups are not set up; run `pgquorum backup setup`");
        return;
    }
    json_object_set(document, "proof", proof_data_of(data).result);
    json_add(document, "checked", time_of(seen.checked));
    json_add(document, "version", json_integer((json_int_t)all->version));
    json_add_true(document, "current", is_current(r->http, own));
    json_add_text(document, "error", seen.error);
    json_add(document, "count", seen.checked != 0 ? json_integer((json_int_t)seen.count) : NULL);
    json_add(document, "backups", with_times(seen.backups, "start", "stop"));
    json_add(document, "former", seen.former != 0 ? json_integer((json_int_t)seen.former) : NULL);
    reply_json(r, 200, NULL, document);
}
