#include "sim_forecast.h"

#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/slots.h"
#include "sim_stuck.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

enum {
    WRITING_MS = 4000, /* long enough to exceed the lowered lag limit at any write rate */
    SETTLING_MS = 8000,
    HEARING_MS = 1000, /* for a status that changes just then, as when a copy of a slot begins to lag */
    PROOF_MS = 60000,  /* longer than the consumer of a logical slot pauses */
    RIVAL_MS = 5000,   /* a candidate waits this long at most for a member that has more WAL */
};

enum impairment { RECEIVES_NOTHING, QUERY_FAILS, NOFAILOVER, HIGH_PRIORITY, IMPAIRMENTS };

static uint64_t draw(struct sim *s, uint64_t below)
{
    return sim_draw(s, SIM_STREAM_FAULT, below);
}

static void impair(struct sim_node *n, uint64_t impairment)
{
    sim_note(n->sim, n, "FAULT impairment %u before the forecast", (unsigned)impairment);
    switch (impairment) {
    case RECEIVES_NOTHING:
        sim_pg_fault(&n->pg, SIM_PG_RECEIVER_DIES, 0);
        n->pg.receiver_due_ms = UINT64_MAX;
        break;
    case QUERY_FAILS:
        sim_pg_fault(&n->pg, SIM_PG_QUERY_FAILS, UINT32_MAX);
        break;
    case NOFAILOVER:
        n->config.tags.nofailover = true;
        break;
    case HIGH_PRIORITY:
        n->config.tags.failover_priority = 2;
        break;
    default:
        break;
    }
}

static void prepare(struct sim *s, struct sim_node *primary)
{
    static const char *const changes[] = {
        "{\"maximum_lag_on_failover\": 1000}",
        "{\"maximum_lag_on_failover\": 1000, \"check_timeline\": true}",
        "{\"slots_strict\": true}",
    };
    uint64_t loop_wait_ms = agent_dynconf(primary->agent)->loop_wait_ms;
    bool all_lag = draw(s, 4) == 0;

    sim_configure(primary, changes[draw(s, sizeof(changes) / sizeof(changes[0]))]);
    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (n != primary && n->agent_up && !n->config.witness)
            impair(n, all_lag ? RECEIVES_NOTHING : draw(s, IMPAIRMENTS + 2));
    }
    sim_run(s, WRITING_MS);
    s->clients.every_ms = UINT32_MAX;
    sim_run(s, SETTLING_MS + 3 * loop_wait_ms);
}

/* Whether any agent sees a reachable member with such a status. */
static bool any_status(struct sim *s, bool (*matches)(const struct member_status *))
{
    struct agent_member members[MEMBERS_MAX];

    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        unsigned members_nr = n->agent_up ? agent_members(n->agent, members, MEMBERS_MAX) : 0;

        for (unsigned i = 0; i < members_nr; i++) {
            if (members[i].status != NULL && matches(members[i].status) && members[i].state != API_UNREACHABLE)
                return true;
        }
    }
    return false;
}

static bool has_task(const struct member_status *status)
{
    return status->task[0] != 0;
}

static bool proves_slot(const struct member_status *status)
{
    for (unsigned i = 0; i < status->slots_nr; i++) {
        if (status->slots[i].condition == SLOT_UNPROVEN)
            return status->streaming && status->query_error[0] == 0;
    }
    return false;
}

/* No agent is in the middle of an operation, such as a periodic comparison of timelines. */
static bool idle(struct sim *s)
{
    return !any_status(s, has_task);
}

static bool slots_proven(struct sim *s)
{
    return !any_status(s, proves_slot);
}

static const struct sim_node *predicted_by(struct sim_node *n)
{
    struct forecast *f = forecast_new(n->agent);
    struct ha_peer next;
    bool found;

    assert(f != NULL);
    found = forecast_successor(f, &next);
    free(f);
    return found ? sim_node_named(n->sim, next.name) : NULL;
}

static bool forecasts_agree(struct sim *s)
{
    struct sim_node *primary = sim_primary(s);

    for (struct sim_node *n = s->nodes; primary != NULL && n < s->nodes + s->nodes_nr; n++) {
        if (n->agent_up && predicted_by(n) != predicted_by(primary))
            return false;
    }
    return true;
}

static const char *name_of(const struct sim_node *n)
{
    return n != NULL ? n->name : "nobody";
}

void sim_forecast_check(struct sim *s, uint64_t recovery_ms)
{
    struct sim_node *primary = sim_primary(s);
    const struct sim_node *predicted;
    const struct sim_node *actual;

    prepare(s, primary);
    (void)sim_until(s, PROOF_MS, slots_proven); /* a copy that stays unproven is settled too */
    /* a copy that is about to lag would change its member's rank after the forecast */
    if (s->setup.slots) {
        s->consumer.confirm_ms = UINT64_MAX;
        sim_run(s, COPY_LAGGING_MS + 3 * agent_dynconf(primary->agent)->loop_wait_ms);
    }
    (void)sim_until(s, HEARING_MS, forecasts_agree);
    if (!sim_until(s, SETTLING_MS, idle) || sim_primary(s) != primary)
        return;
    predicted = predicted_by(primary);
    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (n->agent_up && predicted_by(n) != predicted)
            sim_fail(s, "L11: %s predicts that %s takes over, and %s predicts %s", primary->name, name_of(predicted),
                     n->name, name_of(predicted_by(n)));
    }
    s->stats.situations[predicted != NULL ? SIM_FORECAST_SUCCESSOR : SIM_FORECAST_NOBODY]++;
    sim_note(s, primary, "FAULT power; the forecast is %s", name_of(predicted));
    sim_power_off(primary);
    actual = sim_next_holder(s, recovery_ms + RIVAL_MS);
    if (actual != predicted)
        sim_fail(s, "L11: %s was predicted to take over from %s, and %s did", name_of(predicted), primary->name,
                 name_of(actual));
}
