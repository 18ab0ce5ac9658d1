/* Rules about this member's clients: their bottlenecks (clients.h) and their errors (applications.h). */

#include "pgquorum/agent/findings/clients.h"

#include "pgquorum/agent/findings/applications.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"
#include "rules.h"

#include <stdio.h>
#include <sys/param.h>

enum {
    NOTE_AFTER_MS = 10000, /* an owner who looks before the alarm sees the cause too */
    FAILURES_MAX = 6,
    VACUUM_WRONG_FACTOR = 6, /* of alarm_vacuum_after, which a nightly dump may exceed */
    FAILING_SHOWN_MAX = 12,  /* leaves room for the member's other findings in its status */
};

static uint64_t lasted_ms(const struct client_watch *watch, const struct bottleneck *b)
{
    return watch->sampled_ms - b->since_ms;
}

/* `limit_ms` 0 turns the alarm off. */
static bool is_overdue(const struct client_watch *watch, const struct bottleneck *b, uint32_t limit_ms)
{
    return b->missed == 0 && limit_ms != 0 && lasted_ms(watch, b) >= limit_ms;
}

/* A single session that waits for a lock may be a migration, which holds up nobody. */
static bool raises_alarm(const struct client_watch *watch, const struct bottleneck *b, uint32_t limit_ms)
{
    unsigned blocked = 0;

    EACH_OF(watch->list, watch->nr, other) {
        if (other->kind == BOTTLENECK_LOCK && is_overdue(watch, other, limit_ms))
            blocked += other->sessions;
    }
    return is_overdue(watch, b, limit_ms) && !b->minor && (b->kind != BOTTLENECK_LOCK || blocked > 1);
}

static void judge_bottleneck(struct judgement *j, const struct ha_view *v, const struct bottleneck *b)
{
    const struct client_watch *watch = v->pg->client_watch;
    bool is_full = b->kind == BOTTLENECK_CONNECTIONS;
    uint32_t limit_ms = is_full ? v->dynconf->alarm_full_after_ms : v->dynconf->alarm_blocked_after_ms;
    unsigned seconds = (unsigned)(lasted_ms(watch, b) / 1000);
    const char *space = b->statement[0] != '\0' ? " " : "";
    struct finding *f;

    if (!is_overdue(watch, b, limit_ms < NOTE_AFTER_MS ? limit_ms : NOTE_AFTER_MS))
        return;
    if (is_full)
        f = FINDING_ADD(j, connections_full, v->name, v->name, b->what, seconds, b->advice, space, b->statement);
    else
        f = FINDING_ADD(j, sessions_blocked, v->name, v->name, b->what, seconds, b->advice, space, b->statement);
    finding_about(f, "%s", b->subject);
    f->level = raises_alarm(watch, b, limit_ms) ? FINDING_WRONG : FINDING_NOTE;
}

static void judge_horizon(struct judgement *j, const struct ha_view *v, const struct bottleneck *b)
{
    const struct client_watch *watch = v->pg->client_watch;
    uint32_t limit_ms = v->dynconf->alarm_vacuum_after_ms;
    bool wrong = !b->minor && lasted_ms(watch, b) >= (uint64_t)limit_ms * VACUUM_WRONG_FACTOR;
    struct finding *f;

    if (!is_overdue(watch, b, limit_ms))
        return;
    f = FINDING_ADD(j, vacuum_held_back, v->name, v->name, b->what, (unsigned)(lasted_ms(watch, b) / 60000), b->advice,
                    b->statement[0] != '\0' ? " " : "", b->statement);
    f->level = wrong ? FINDING_WRONG : FINDING_RISK;
}

/* A server that cannot be queried at all has a finding of its own. */
void judge_own_clients(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const struct client_watch *watch = v->pg->client_watch;
    const struct client_figures *figures = &v->pg->clients;
    unsigned known_nr = j->nr;

    if (watch == NULL || v->pg->run != PG_RUN_UP || v->pg->query_failing)
        return;
    if (watch->failures >= FAILURES_MAX)
        finding_about(FINDING_ADD(j, not_tried, v->name, v->name, "the check of its clients", watch->error), "clients");
    EACH_OF(watch->list, watch->nr, b) {
        if (b->kind == BOTTLENECK_VACUUM)
            judge_horizon(j, v, b);
        else
            judge_bottleneck(j, v, b);
    }
    if (j->nr == known_nr && figures->connections < figures->limit)
        judgement_pass(j, v->name, "%s has free connections for applications", v->name);
}

static void add_failing(struct judgement *j, const struct ha_view *v, const struct counted_error *e)
{
    const struct logged_error *last = &e->last;
    bool is_chosen = json_given(v->dynconf->document, "alarm_failing_after") != NULL;
    bool is_closed = same_text(last->sqlstate, "25006") || same_text(last->sqlstate, "55000");
    struct finding *f = FINDING_ADD(
        j, application_failing, v->name, v->name, last->database, e->kind == ERROR_LOGIN ? "login" : "committed write",
        (unsigned)((e->last_ms - e->streak.since_ms) / 1000), sqlstate_meaning(last->sqlstate), last->sqlstate,
        is_chosen ? "" : ". To make this an alarm: pgquorum edit-config -s alarm_failing_after=120");

    finding_about(f, "database %s", last->database);
    f->level = is_chosen && !(is_closed && v->dynconf->read_only_intended) ? FINDING_WRONG : FINDING_NOTE;
    snprintf(f->quote, sizeof(f->quote), "PostgreSQL tells role %s: %s", last->role, last->message);
}

static void add_unwatched(struct judgement *j, const char *name, const char *why)
{
    struct finding *f = FINDING_ADD(j, not_tried, name, name, "", "");

    finding_about(f, "applications");
    f->level = FINDING_NOTE;
    snprintf(f->what, sizeof(f->what), "%s: failing applications are not watched: %s", name, why);
    snprintf(f->advice, sizeof(f->advice), "change that, or watch the applications' errors with another tool");
    snprintf(f->runbook, sizeof(f->runbook), "docs/runbooks/application-fails.md#what-the-log-must-offer");
}

static bool has_application(const struct application_watch *watch)
{
    EACH_OF(watch->databases, watch->databases_nr, db) {
        bool had_session = ANY_OF(watch->logins, watch->logins_nr, login, same_text(login->database, db->name));

        if (!db->is_agents && (had_session || db->write_ms[1] != 0))
            return true;
    }
    return false;
}

/* Reports one error for each database. */
void judge_own_applications(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const struct application_watch *watch = v->pg->application_watch;
    uint32_t limit_ms = v->dynconf->alarm_failing_after_ms;
    const char *shown[FAILING_SHOWN_MAX + 1] = {NULL};
    unsigned shown_nr = 0;

    if (watch == NULL || limit_ms == 0 || v->pg->run != PG_RUN_UP || v->pg->query_failing)
        return;
    if (watch->unwatched != NULL) {
        if (has_application(watch))
            add_unwatched(j, v->name, watch->unwatched);
        return;
    }
    EACH_OF(watch->errors, watch->errors_nr, e) {
        if (shown_nr < FAILING_SHOWN_MAX && !text_listed(shown, e->last.database) &&
            application_fails(watch, e, MAX(limit_ms, EVIDENCE_LAG_MS))) {
            add_failing(j, v, e);
            shown[shown_nr++] = e->last.database;
        }
    }
}
