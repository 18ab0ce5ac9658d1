/* Rules about this member's clients: their bottlenecks (clients.h) and their errors (applications.h). */

#include "pgquorum/agent/findings/clients.h"

#include "pgquorum/agent/findings/alarms.h"
#include "pgquorum/agent/findings/applications.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"
#include "rules.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

enum {
    NOTE_AFTER_MS = 10000, /* an owner who looks before the alarm sees the cause too */
    RISK_BEFORE_MS = 60000,
    FAILURES_MAX = 6,
    VACUUM_WRONG_FACTOR = 6, /* of alarm_vacuum_after, which a nightly dump may exceed */
    FAILING_NAMED_MAX = 8,   /* leaves room for the member's other findings in its status */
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

/* Whether this queue has filled a connection limit that raises an alarm. Findings are sorted by level, so the queue
 * must raise one too, or it would be listed after its consequence. */
static bool causes_alarm(const struct ha_view *v, const struct bottleneck *b)
{
    const struct client_watch *watch = v->pg->client_watch;

    return b->sessions > 1 &&
           ANY_OF(watch->list, watch->nr, limit,
                  limit->is_consequence && raises_alarm(watch, limit, v->dynconf->alarm_full_after_ms));
}

/* A bottleneck is a risk only in the last minute before its alarm, since an owner who has raised the limit expects
 * long waits. */
static enum finding_level level_of(const struct ha_view *v, const struct bottleneck *b, uint32_t limit_ms)
{
    const struct client_watch *watch = v->pg->client_watch;
    uint32_t risk_ms = MAX(limit_ms, RISK_BEFORE_MS + NOTE_AFTER_MS) - RISK_BEFORE_MS;

    if (raises_alarm(watch, b, limit_ms) || causes_alarm(v, b))
        return FINDING_WRONG;
    return raises_alarm(watch, b, risk_ms) ? FINDING_RISK : FINDING_NOTE;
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
    f->level = level_of(v, b, limit_ms);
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

struct failing {
    const struct counted_error *error;
    struct failure failure;
};

static struct finding *add_failing(struct judgement *j, const struct ha_view *v, const struct failing *failing)
{
    const struct counted_error *e = failing->error;
    const struct logged_error *last = &e->last;
    struct finding *f = FINDING_ADD(j, application_failing, v->name, v->name, last->database, failing->failure.what,
                                    (unsigned)((e->last_ms - e->streak.since_ms) / 1000),
                                    sqlstate_meaning(last->sqlstate), last->sqlstate);

    if (same_text(last->sqlstate, "42P01"))
        text_append(f->advice, sizeof(f->advice), ". If a table was dropped: pgquorum restore find --since yesterday");
    f->level = failing->failure.level;
    f->alarm_after_s = f->level == FINDING_RISK ? ALARM_WRONG_S : 0;
    if (failing->failure.confirmed)
        snprintf(f->quote, sizeof(f->quote), "PostgreSQL tells role %s: %s", last->role, last->message);
    return finding_about(f, "database %s, SQLSTATE %s", last->database, last->sqlstate);
}

/* The worst first, and then the oldest, so that no later error takes the place of one that is shown. */
static int compare_failing(const void *left, const void *right)
{
    const struct failing *a = left, *b = right;

    if (a->failure.level != b->failure.level)
        return a->failure.level > b->failure.level ? -1 : 1;
    if (a->error->streak.since_ms != b->error->streak.since_ms)
        return a->error->streak.since_ms < b->error->streak.since_ms ? -1 : 1;
    return a->error < b->error ? -1 : 1;
}

static unsigned find_failing(const struct ha_view *v, struct failing ret[COUNTED_ERRORS_MAX])
{
    const struct application_watch *watch = v->pg->application_watch;
    uint32_t limit_ms = MAX(v->dynconf->alarm_failing_after_ms, EVIDENCE_LAG_MS);
    unsigned nr = 0;

    EACH_OF(watch->errors, watch->errors_nr, e) {
        struct failure failure = application_failure(watch, e, limit_ms);
        bool is_closed = same_text(e->last.sqlstate, "25006") || same_text(e->last.sqlstate, "55000");

        if (is_closed && v->dynconf->read_only_intended)
            failure.level = FINDING_NOTE;
        if (failure.what != NULL)
            ret[nr++] = (struct failing){e, failure};
    }
    qsort(ret, nr, sizeof(*ret), compare_failing);
    return nr;
}

/* Names a few databases for each SQLSTATE. One more finding stands for all that are left. */
static void judge_failing(struct judgement *j, const struct ha_view *v)
{
    struct failing list[COUNTED_ERRORS_MAX];
    const struct failing *first_left = NULL;
    unsigned nr = find_failing(v, list), named = 0, left = 0;
    json_auto_t *causes = nr > 0 ? json_object() : NULL;
    struct finding *f;

    EACH_OF(list, nr, failing) {
        const char *sqlstate = failing->error->last.sqlstate;
        uint64_t count = member_count(causes, sqlstate);

        if (count < FINDINGS_OF_ONE_CAUSE && named < FAILING_NAMED_MAX) {
            json_add(causes, sqlstate, json_integer((json_int_t)count + 1));
            named++;
            (void)add_failing(j, v, failing);
        } else if (left++ == 0) {
            first_left = failing;
        }
    }
    if (first_left == NULL)
        return;
    f = finding_about(add_failing(j, v, first_left), "further errors");
    if (left > 1)
        text_append(f->what, sizeof(f->what), "; at least %u more errors repeat in this or other databases", left - 1);
}

static void add_unwatched(struct judgement *j, const char *name, const char *why)
{
    struct finding *f = FINDING_ADD(j, not_tried, name, name, "", "");

    finding_about(f, "applications");
    f->level = FINDING_NOTE;
    snprintf(f->what, sizeof(f->what), "%s: failing applications are not watched: %s", name, why);
    snprintf(f->advice, sizeof(f->advice), "change that, or watch the applications' errors with another tool");
    snprintf(f->runbook, sizeof(f->runbook), "docs/runbooks/application-fails.md#errors-are-not-counted");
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

/* What the log does show is judged even if the watch is incomplete, since a forged line can make it seem so. */
void judge_own_applications(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const struct application_watch *watch = v->pg->application_watch;

    if (watch == NULL || v->dynconf->alarm_failing_after_ms == 0 || v->pg->run != PG_RUN_UP || v->pg->query_failing)
        return;
    if (watch->unwatched != NULL && has_application(watch))
        add_unwatched(j, v->name, watch->unwatched);
    judge_failing(j, v);
}
