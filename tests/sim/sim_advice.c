#include "sim_advice.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/remedy.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "sim_check.h"
#include "sim_members.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

enum { STEPS_PER_NODE = 3, PROCEDURE_MS = 120000 };

void sim_afflict(struct sim_outage *o, struct sim_node *n, enum sim_plight plight)
{
    o->plights[n->index] = plight;
    if (plight == SIM_WELL)
        return;
    sim_note(n->sim, n, "FAULT plight %u", plight);
    sim_clients_forgive(n->sim); /* S152 judges instead of S3, since any number of disks may be lost */
    sim_power_off(n);
    if (plight == SIM_UNMOUNTED)
        o->unmounted[n->index] = n->pg.data;
    if (plight == SIM_UNMOUNTED || plight == SIM_EMPTIED)
        (void)sim_pg_fault(&n->pg, SIM_PG_DISK_LOST, 0);
    else if (plight == SIM_PORT_TAKEN)
        n->pg.data.start_error = "FATAL: could not create any TCP/IP sockets";
    else if (plight == SIM_BAD_CHECKPOINT)
        n->pg.data.start_error = "PANIC: could not locate a valid checkpoint record";
    else if (plight == SIM_UPGRADED_BY_HAND)
        n->pg.data.system_id++;
    else if (plight == SIM_TAGGED)
        n->config.tags.nofailover = true;
    if (plight != SIM_SWITCHED_OFF && plight != SIM_LOST_FOR_GOOD)
        sim_power_on(n);
}

/* ---- what the operator knows ---- */

struct call {
    struct sim *sim;
    struct sim_outage *outage;
    struct sim_node *asked; /* it has printed the step */
    struct sim_node *named; /* a member that the step names; `asked` if it names none */
};

static enum sim_plight plight_of(const struct call *c, const struct sim_node *n)
{
    return c->outage->plights[n->index];
}

static bool can_be_saved(const struct call *c, const struct sim_node *n)
{
    enum sim_plight plight = plight_of(c, n);

    return !n->config.witness && plight != SIM_LOST_FOR_GOOD && plight != SIM_EMPTIED && plight != SIM_BAD_CHECKPOINT;
}

static bool always(const struct call *c)
{
    (void)c;
    return true;
}

static bool is_startable(const struct call *c)
{
    return !c->named->agent_up && plight_of(c, c->named) != SIM_LOST_FOR_GOOD;
}

static bool is_unmounted(const struct call *c)
{
    return plight_of(c, c->named) == SIM_UNMOUNTED;
}

static bool is_repairable(const struct call *c)
{
    return plight_of(c, c->named) != SIM_BAD_CHECKPOINT;
}

static bool is_upgraded(const struct call *c)
{
    return plight_of(c, c->named) == SIM_UPGRADED_BY_HAND;
}

static bool missing_are_lost(const struct call *c)
{
    return !ANY_OF(c->sim->nodes, c->sim->nodes_nr, n, !n->agent_up && plight_of(c, n) != SIM_LOST_FOR_GOOD);
}

static bool no_data_can_be_saved(const struct call *c)
{
    return !ANY_OF(c->sim->nodes, c->sim->nodes_nr, n, can_be_saved(c, n));
}

static bool nothing_to_restore(const struct call *c)
{
    return no_data_can_be_saved(c) && !c->outage->has_backups;
}

/* ---- what the operator does ---- */

static void start(const struct call *c)
{
    c->outage->plights[c->named->index] = SIM_WELL;
    if (c->named->up)
        sim_start_agent(c->named);
    else
        sim_power_on(c->named);
}

static void repair(const struct call *c)
{
    sim_pg_heal(&c->named->pg);
    c->named->pg.data.start_error = NULL;
    sim_kill_agent(c->named);
    start(c);
}

static void mount(const struct call *c)
{
    c->named->pg.data = c->outage->unmounted[c->named->index];
    repair(c);
}

static void free_connections(const struct call *c)
{
    sim_pg_heal(&c->named->pg);
    (void)sim_restart(c->named);
}

static void untag(const struct call *c)
{
    c->named->config.tags.nofailover = false;
    sim_touch(c->named);
}

static void fail_over(const struct call *c)
{
    (void)sim_request(c->asked, REQUEST_FAILOVER, "", c->named->name);
}

static void fail_over_unfenced(const struct call *c)
{
    sim_clients_forgive(c->sim);
    sim_follow_advice(c->sim);
}

static void take_over(const struct call *c)
{
    untag(c); /* the command names that obstacle */
    sim_take_over(c->named);
}

static bool copy_is_ready(struct sim *s)
{
    struct sim_node *n = sim_informed(s);
    const struct state_procedure *p =
        n != NULL ? procedure_newest(&dcs_state(n->dcs)->procedures, PROCEDURE_RESTORE, false) : NULL;

    return p != NULL && p->state == PROCEDURE_PARKED;
}

static void restore(const struct call *c)
{
    if (sim_restore_start(c->asked, sim_check_holder(c->sim), "beside") &&
        sim_until(c->sim, PROCEDURE_MS, copy_is_ready))
        (void)sim_procedure_steer(sim_informed(c->sim), PROCEDURE_RESTORE, "switch");
}

/* A step that is missing here never applies. */
static const struct step {
    const char *name; /* its code */
    bool (*applies)(const struct call *c);
    void (*take)(const struct call *c); /* NULL: a runbook, which tests/cluster/findings/test_ways_out.py follows */
} steps[] = {
    {"start", is_startable, start},
    {"mount_data", is_unmounted, mount},
    {"repair", is_repairable, repair},
    {"keep_upgrade", is_upgraded, NULL},
    {"free_connections", always, free_connections},
    {"untag", always, untag},
    {"failover", always, fail_over},
    {"failover_unfenced", always, fail_over_unfenced},
    {"takeover", missing_are_lost, take_over},
    {"restore", no_data_can_be_saved, restore},
    {"reset_wal", nothing_to_restore, NULL},
    {"start_over", no_data_can_be_saved, NULL},
};

/* ---- reading the advice ---- */

static bool has_word(const char *text, const char *word)
{
    for (const char *at = strstr(text, word); at != NULL; at = strstr(at + 1, word)) {
        if ((at == text || at[-1] == ' ') && strchr(" ,", at[strlen(word)]) != NULL)
            return true;
    }
    return false;
}

static bool names(const json_t *row, const struct sim_node *n)
{
    if (json_given(row, "run_on") != NULL)
        return has_word(member_text(row, "run_on"), n->name);
    if (member_is(row, "code", "keep_upgrade"))
        return has_word(member_text(row, "condition"), n->name);
    return has_word(member_text(row, "command"), n->name);
}

static bool warns(const json_t *row)
{
    const char *loses = member_text(row, "loses");

    return strstr(loses, "commits") != NULL || strstr(loses, "failover would") != NULL;
}

struct choice {
    const json_t *row;
    const struct step *step;
    struct sim_node *named;
    unsigned offered;
};

/* Each of the steps that apply is kept with the same probability. */
static void offer(struct choice *choice, const struct call *c, const json_t *row)
{
    const struct step *step = FIND_NAMED(steps, LENGTH_OF(steps), member_text(row, "code"));

    if (step == NULL || !step->applies(c))
        return;
    choice->offered++;
    if (sim_draw(c->sim, SIM_STREAM_FAULT, choice->offered) == 0)
        *choice = (struct choice){row, step, c->named, choice->offered};
}

static struct choice choose(struct call c, const json_t *rows)
{
    struct choice choice = {0};

    EACH_ITEM(rows, row) {
        bool names_any = false;

        for (struct sim_node *n = c.sim->nodes; n < c.sim->nodes + c.sim->nodes_nr; n++) {
            if (!names(row, n))
                continue;
            names_any = true;
            c.named = n;
            offer(&choice, &c, row);
        }
        c.named = c.asked;
        if (!names_any)
            offer(&choice, &c, row);
    }
    return choice;
}

/* The archive is implicit in the simulator, so no dynamic configuration says that there are backups. */
static json_t *advice_of(const struct call *c)
{
    struct forecast *f = forecast_new(c->asked->agent);
    json_t *rows;

    assert(f != NULL);
    f->has_backups = c->outage->has_backups;
    rows = remedies_json(f);
    free(f);
    return rows;
}

/* ---- the judges ---- */

static void judge_restore(const struct call *c, const json_t *rows)
{
    EACH_ITEM(rows, row) {
        if (!member_is(row, "code", "restore"))
            continue;
        EACH_OF(c->sim->nodes, c->sim->nodes_nr, n) {
            if (!n->config.witness && (!n->agent_up || (can_be_saved(c, n) && plight_of(c, n) != SIM_UNMOUNTED)))
                sim_fail(c->sim, "S152: %s advises a restore, but %s may have usable data", c->asked->name, n->name);
        }
    }
}

/* The last acknowledged commit that some data directory has, which the operator could get to run. */
static struct sim_pos within_reach(const struct call *c)
{
    struct sim *s = c->sim;
    struct sim_pos best = {0};

    EACH_OF(s->nodes, s->nodes_nr, n) {
        const struct sim_data *away = &c->outage->unmounted[n->index];
        struct sim_pos has = plight_of(c, n) == SIM_UNMOUNTED ? away->wal : sim_pg_durable(&n->pg);

        if (can_be_saved(c, n) && sim_wal_common(&s->wals, has, s->clients.acked).lsn > best.lsn)
            best = sim_wal_common(&s->wals, has, s->clients.acked);
    }
    return best;
}

static struct sim_node *whom_to_ask(struct sim *s)
{
    struct sim_node *informed = sim_informed(s);

    return informed != NULL ? informed : FIRST_OF(s->nodes, s->nodes_nr, n, n->agent_up && !agent_removed(n->agent));
}

/* Each member counts boot_timeout from its own start, so the one that is asked may expect the election too early. */
static bool recovers(struct call *c, uint64_t limit_ms)
{
    json_auto_t *rows = NULL;

    if (sim_until(c->sim, limit_ms, sim_writable))
        return true;
    c->asked = whom_to_ask(c->sim);
    rows = advice_of(c);
    return json_array_size(rows) == 0 &&
           sim_until(c->sim, agent_dynconf(c->asked->agent)->boot_timeout_ms, sim_writable);
}

void sim_advice_check(struct sim *s, struct sim_outage *o, uint64_t recovery_ms)
{
    struct call c = {.sim = s, .outage = o};
    struct sim_pos reachable = within_reach(&c);
    bool warned = false;

    if (s->failure[0] != '\0' || whom_to_ask(s) == NULL || recovers(&c, 0))
        return;
    for (unsigned taken = 0; taken < STEPS_PER_NODE * s->nodes_nr; taken++) {
        json_auto_t *rows = NULL;
        struct choice choice;

        c.asked = whom_to_ask(s);
        rows = advice_of(&c);
        judge_restore(&c, rows);
        choice = choose(c, rows);
        if (choice.step == NULL) {
            sim_fail(s, "L29: there is no primary after [%s], and none of the %zu steps that %s prints applies: %s",
                     o->taken, json_array_size(rows), c.asked->name, agent_reason(c.asked->agent));
            return;
        }
        sim_note(s, choice.named, "ORDER %s, which loses %s", choice.step->name, member_text(choice.row, "loses"));
        text_append_item(o->taken, sizeof(o->taken), ", ", choice.step->name);
        warned = warned || warns(choice.row);
        if (choice.step->take == NULL)
            return;
        c.named = choice.named;
        choice.step->take(&c);
        if (!recovers(&c, recovery_ms))
            continue;
        if (!warned && !sim_wal_has(&s->wals, sim_pg_pos(&sim_primary(s)->pg), reachable))
            sim_fail(s, "S152: [%s] has lost commits without a warning, and another step keeps them", o->taken);
        return;
    }
    sim_fail(s, "L29: [%s] has not led to a primary", o->taken);
}
