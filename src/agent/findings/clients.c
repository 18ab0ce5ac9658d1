/* Rules about the bottlenecks of this member's clients (clients.h). */

#include "pgquorum/agent/findings/clients.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/base/array.h"
#include "rules.h"

enum {
    NOTE_AFTER_MS = 10000, /* an owner who looks before the alarm sees the cause too */
    FAILURES_MAX = 6,
    VACUUM_WRONG_FACTOR = 6, /* of alarm_vacuum_after, which a nightly dump may exceed */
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
        FINDING_ADD(j, not_tried, v->name, v->name, "the check of its clients", watch->error);
    EACH_OF(watch->list, watch->nr, b) {
        if (b->kind == BOTTLENECK_VACUUM)
            judge_horizon(j, v, b);
        else
            judge_bottleneck(j, v, b);
    }
    if (j->nr == known_nr && figures->connections < figures->limit)
        judgement_pass(j, v->name, "%s has free connections for applications", v->name);
}
