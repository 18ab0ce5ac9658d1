#include "sim_plan.h"

#include "sim_command.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

/* Faults from a seed. Half of the seeds draw them anywhere; the other half aims: at whoever matters, at
 * the moments when things change hands, in chains of related faults, and in stories. */

struct draw {
    uint64_t state;
    const struct sim_setup *setup;
    unsigned pool[SIM_FAULT_NR], weights; /* of every fault, and their sum */
};

static uint64_t below(struct draw *d, uint64_t n)
{
    uint64_t x = d->state += UINT64_C(0x9e3779b97f4a7c15);

    x = (x ^ (x >> 30)) * UINT64_C(0xbf58476d1ce4e5b9);
    x = (x ^ (x >> 27)) * UINT64_C(0x94d049bb133111eb);
    return n == 0 ? 0 : (x ^ (x >> 31)) % n;
}

void sim_plan_add(struct sim_plan *plan, const struct sim_item *item)
{
    size_t at = plan->items_nr;

    if (plan->items_nr == plan->items_room) {
        plan->items_room = plan->items_room == 0 ? 64 : plan->items_room * 2;
        plan->items = realloc(plan->items, plan->items_room * sizeof(plan->items[0]));
        assert(plan->items != NULL);
    }
    while (at > 0 && plan->items[at - 1].at_ms > item->at_ms) {
        plan->items[at] = plan->items[at - 1];
        at--;
    }
    plan->items[at] = *item;
    plan->items_nr++;
}

void sim_plan_close(struct sim_plan *plan)
{
    free(plan->items);
    *plan = (struct sim_plan){0};
}

void sim_plan_copy(struct sim_plan *to, const struct sim_plan *from)
{
    *to = *from;
    to->items_room = from->items_nr;
    to->items = NULL;
    if (from->items_nr == 0)
        return;
    to->items = malloc(from->items_nr * sizeof(from->items[0]));
    assert(to->items != NULL);
    memcpy(to->items, from->items, from->items_nr * sizeof(from->items[0]));
}

static void fill_pool(struct draw *d)
{
    unsigned per_family[SIM_FAMILY_NR] = {0};

    for (unsigned i = 0; i < SIM_FAULT_NR; i++)
        per_family[sim_fault_family((enum sim_fault)i)] += (sim_fault_needs((enum sim_fault)i) & FAULT_APART) == 0;
    for (unsigned i = 0; i < SIM_FAULT_NR; i++) {
        enum sim_family family = sim_fault_family((enum sim_fault)i);

        d->pool[i] = 1000 * d->setup->weights[family] / per_family[family];
        if ((sim_fault_needs((enum sim_fault)i) & FAULT_RARE) != 0)
            d->pool[i] /= 10;
        if (i == SIM_FAULT_HEAL || (sim_fault_needs((enum sim_fault)i) & FAULT_APART) != 0)
            d->pool[i] = 0; /* healing has its own place */
        d->weights += d->pool[i];
    }
}

static enum sim_fault draw_fault(struct draw *d)
{
    uint64_t at = below(d, d->weights);

    for (unsigned i = 0; i < SIM_FAULT_NR; i++) {
        if (at < d->pool[i])
            return (enum sim_fault)i;
        at -= d->pool[i];
    }
    return SIM_FAULT_KILL_POSTGRES;
}

static unsigned draw_target(struct draw *d)
{
    if (below(d, 10) < (d->setup->aimed ? 8u : 3u))
        return SIM_PRIMARY + (unsigned)below(d, SIM_TARGETS - SIM_PRIMARY);
    return (unsigned)below(d, d->setup->nodes);
}

/* Log-uniform from a tenth of a lease to seven: short ones pass unnoticed, long ones cost the lease. */
static uint64_t draw_length(struct draw *d)
{
    uint64_t ms = d->setup->ttl_ms / 10;

    for (unsigned n = (unsigned)below(d, 7); n > 0; n--)
        ms = ms * 9 / 5;
    return ms + below(d, ms);
}

static uint64_t draw_number(struct draw *d, enum sim_fault fault)
{
    static const uint64_t ttls[] = {1, 2, 3, 5, 10};
    uint64_t number;

    switch (fault) {
    case SIM_FAULT_HALVES:
    case SIM_FAULT_BRIDGE:
    case SIM_FAULT_POWER_MANY:
        return below(d, 4) == 0 ? (UINT64_C(1) << d->setup->nodes) - 1
                                : 1 + below(d, (UINT64_C(1) << d->setup->nodes) - 1);
    case SIM_FAULT_FLAP:
        return 50 + below(d, 1500);
    case SIM_FAULT_SLOW_LINK:
        return 5 + below(d, below(d, 2) == 0 ? 50 : 1000);
    case SIM_FAULT_LOSSY_LINK:
        return 10 + below(d, 400);
    case SIM_FAULT_DISK_FULL:
        return below(d, 2) == 0 ? 0 : below(d, 2 << 20);
    case SIM_FAULT_DAMAGE: /* mostly in the last records */
        return below(d, below(d, 4) == 0 ? 1 << 20 : 2000);
    case SIM_FAULT_SYNC_MODE:
        return below(d, SYNC_QUORUM + 1);
    case SIM_FAULT_SYNC_COUNT:
        return 1 + below(d, 3);
    case SIM_FAULT_SYNC_STRICT:
    case SIM_FAULT_FAILSAFE:
    case SIM_FAULT_DISK_ERROR:
        return below(d, 2);
    case SIM_FAULT_DISK_SLOW:
        return 5 + below(d, 2000);
    case SIM_FAULT_WALL_CLOCK:
        return below(d, 2) == 0 ? 0 : below(d, 200000);
    case SIM_FAULT_TTL:
        return ttls[below(d, 5)];
    case SIM_FAULT_LOOP_WAIT:
        return 1 + below(d, 5);
    case SIM_FAULT_POSTGRES: /* a lost data directory is an operator's case */
        do
            number = below(d, SIM_PG_DISK_LOST + 1); /* the later ones: draw_stuck() */
        while (number == SIM_PG_DISK_LOST);
        return number;
    default:
        return 0;
    }
}

static struct sim_item draw_item(struct draw *d, uint64_t at_ms)
{
    struct sim_item item = {.at_ms = at_ms, .fault = draw_fault(d)};

    item.target = draw_target(d);
    item.second = draw_target(d);
    item.number = draw_number(d, item.fault);
    item.ms = draw_length(d);
    if (item.fault == SIM_FAULT_DISK_STALL || item.fault == SIM_FAULT_DISK_STALL_ALL)
        item.ms = 100 + below(d, 10000);
    if (sim_fault_family(item.fault) == SIM_FAMILY_STALL && below(d, 16) == 0)
        item.ms = d->setup->ttl_ms * (5000 + below(d, 5001)) / 1000;
    return item;
}

/* A chain: related faults within a lease or so, some of them waiting for what the first one causes. */
static uint64_t draw_chain(struct draw *d, struct sim_plan *plan, uint64_t at_ms)
{
    unsigned length = 2 + (unsigned)below(d, 3);
    unsigned target = draw_target(d);
    struct sim_item item;

    for (unsigned i = 0; i < length; i++) {
        item = draw_item(d, at_ms);
        if (below(d, 2) == 0)
            item.target = target;
        if (i > 0 && below(d, 2) == 0) {
            item.moment = (enum sim_moment)(1 + below(d, SIM_STEPPED - 1));
            item.delay_ms = below(d, 3) == 0 ? 0 : below(d, 300);
        }
        sim_plan_add(plan, &item);
        at_ms += below(d, d->setup->ttl_ms * 2 / 5);
    }
    return at_ms;
}

/* ---- stories: situations in which one rule of the lock or of the log counts alone ---- */

static uint64_t percent_of_ttl(struct draw *d, unsigned from, unsigned to)
{
    return d->setup->ttl_ms / 100 * (from + below(d, to - from + 1));
}

static void tell(struct sim_plan *plan, uint64_t at_ms, enum sim_fault fault, unsigned target, unsigned second,
                 uint64_t ms)
{
    struct sim_item item = {.at_ms = at_ms, .fault = fault, .target = target, .second = second, .ms = ms};

    sim_plan_add(plan, &item);
}

/* The holder is heard again between the question who still hears it and the end of its epoch, which slow disks
 * put off; half of the time the Raft leader itself goes on not to hear it. */
static uint64_t story_returns(struct draw *d, struct sim_plan *plan, uint64_t at_ms)
{
    if (below(d, 2) == 0)
        tell(plan, at_ms, SIM_FAULT_CUT, SIM_HOLDER, SIM_RAFT_LEADER, percent_of_ttl(d, 200, 400));
    tell(plan, at_ms, SIM_FAULT_ISOLATE, SIM_HOLDER, 0, percent_of_ttl(d, 100, 150));
    tell(plan, at_ms + percent_of_ttl(d, 60, 100), SIM_FAULT_DISK_STALL_ALL, 0, 0, percent_of_ttl(d, 30, 120));
    return at_ms + percent_of_ttl(d, 200, 400);
}

/* The Raft leader does not hear the holder; whoever does forgets its promises. */
static uint64_t story_forgets(struct draw *d, struct sim_plan *plan, uint64_t at_ms)
{
    static const enum sim_fault ends[] = {SIM_FAULT_POWER, SIM_FAULT_KILL_AGENT};
    enum sim_fault end = ends[below(d, 2)];

    tell(plan, at_ms, SIM_FAULT_CUT, SIM_HOLDER, SIM_RAFT_LEADER, percent_of_ttl(d, 200, 400));
    for (unsigned i = 0; i < d->setup->nodes; i++) {
        if (below(d, 2) == 0)
            tell(plan, at_ms + percent_of_ttl(d, 70, 120), end, i, 0, 50 + below(d, 300));
    }
    return at_ms + percent_of_ttl(d, 200, 400);
}

/* Something is committed while disks do not write, and then there is no power. */
static uint64_t story_unwritten(struct draw *d, struct sim_plan *plan, uint64_t at_ms)
{
    static const enum sim_moment moments[] = {SIM_CONFIGURED, SIM_SEALED, SIM_FREED, SIM_GRANTED, SIM_REQUESTED};
    struct sim_item cut = {.at_ms = at_ms, .delay_ms = below(d, 3) == 0 ? below(d, 50) : 0};
    uint64_t order_ms = at_ms + below(d, 500);

    cut.moment = below(d, 2) == 0 ? SIM_CONFIGURED : moments[below(d, 5)];
    cut.ms = 100 + below(d, 3000);
    if (below(d, 2) == 0) {
        cut.fault = SIM_FAULT_POWER_MANY;
        cut.number = (UINT64_C(1) << d->setup->nodes) - 1;
        for (unsigned i = 0; i < d->setup->nodes; i++) {
            if (below(d, 3) != 0)
                tell(plan, at_ms, SIM_FAULT_DISK_STALL, i, 0, 500 + below(d, 2000));
        }
    } else {
        cut.fault = SIM_FAULT_POWER;
        cut.target = draw_target(d);
        tell(plan, at_ms, SIM_FAULT_DISK_STALL, cut.target, 0, 500 + below(d, 5000));
    }
    sim_plan_add(plan, &cut);
    cut = (struct sim_item){.at_ms = order_ms,
                            .fault = SIM_FAULT_LOOP_WAIT,
                            .target = (unsigned)below(d, d->setup->nodes),
                            .number = 1 + below(d, 5)};
    sim_plan_add(plan, &cut);
    return at_ms + 2000 + below(d, 3000);
}

/* Proposals come in late, and the lock has been through other hands meanwhile. */
static uint64_t story_late(struct draw *d, struct sim_plan *plan, uint64_t at_ms)
{
    struct sim_item item = {.at_ms = at_ms,
                            .fault = SIM_FAULT_SLOW_LINK,
                            .target = (unsigned)below(d, d->setup->nodes),
                            .number = 200 + below(d, 600),
                            .ms = percent_of_ttl(d, 200, 500)};

    sim_plan_add(plan, &item);
    item = (struct sim_item){.at_ms = at_ms + 500, .fault = SIM_FAULT_KILL_POSTGRES, .target = SIM_HOLDER};
    sim_plan_add(plan, &item);
    for (unsigned i = 0; i < 2; i++) {
        item.moment = below(d, 2) == 0 ? SIM_GRANTED : SIM_OPENED;
        item.delay_ms = below(d, 200);
        sim_plan_add(plan, &item);
    }
    return at_ms + percent_of_ttl(d, 200, 500);
}

/* A voter says that its promises are over, starts anew, and hears the holder again before it has read its log,
 * while the Raft leader cannot write down the end of the epoch. */
static uint64_t story_rereads(struct draw *d, struct sim_plan *plan, uint64_t at_ms)
{
    struct sim_item item = {.at_ms = at_ms, .moment = SIM_SEALED};

    tell(plan, at_ms, SIM_FAULT_CUT, SIM_HOLDER, SIM_RAFT_LEADER, percent_of_ttl(d, 300, 500));
    tell(plan, at_ms, SIM_FAULT_ISOLATE, SIM_HOLDER, 0, percent_of_ttl(d, 100, 130));
    item.fault = SIM_FAULT_DISK_STALL;
    item.target = SIM_RAFT_LEADER;
    item.delay_ms = below(d, 100);
    item.ms = 500 + below(d, 2000);
    sim_plan_add(plan, &item);
    item.fault = SIM_FAULT_KILL_AGENT;
    item.target = SIM_STANDBY;
    item.delay_ms += below(d, 300);
    item.ms = 10 + below(d, 150);
    sim_plan_add(plan, &item);
    return at_ms + percent_of_ttl(d, 300, 500);
}

/* After a calm time, a standby falls behind just before the primary is gone: statuses have not told of it yet. */
static uint64_t story_race(struct draw *d, struct sim_plan *plan, uint64_t at_ms)
{
    at_ms += 6000;
    tell(plan, at_ms, SIM_FAULT_CUT, SIM_HOLDER, (unsigned)below(d, d->setup->nodes), percent_of_ttl(d, 100, 200));
    tell(plan, at_ms + 100 + below(d, 600), SIM_FAULT_POWER, SIM_HOLDER, 0, 2000 + percent_of_ttl(d, 150, 300));
    return at_ms + 1000 + percent_of_ttl(d, 100, 150);
}

static uint64_t draw_story(struct draw *d, struct sim_plan *plan, uint64_t at_ms)
{
    switch (below(d, 6)) {
    case 0:
        return story_returns(d, plan, at_ms);
    case 1:
        return story_forgets(d, plan, at_ms);
    case 2:
        return story_unwritten(d, plan, at_ms);
    case 3:
        return story_late(d, plan, at_ms);
    case 4:
        return story_rereads(d, plan, at_ms);
    default:
        return below(d, 4) == 0 ? story_race(d, plan, at_ms) : draw_chain(d, plan, at_ms);
    }
}

/* Candidates that get stuck for longer than promotion_timeout, amid the other faults. Drawn last and only for some
 * seeds, so that the low seeds that tests/mutants/list records keep their plans. */
static void draw_stuck(struct draw *d, struct sim_plan *plan, uint64_t end_ms)
{
    static const enum sim_pg_fault faults[] = {SIM_PG_NEVER_OPENS, SIM_PG_QUERY_FAILS, SIM_PG_REPLAY_STALLS,
                                               SIM_PG_PROMOTE_HANGS, SIM_PG_LONG_REPLAY};

    if (d->setup->seed <= 100 || below(d, 3) != 0)
        return;
    for (uint64_t at_ms = below(d, 60000); at_ms < end_ms; at_ms += below(d, 120000)) {
        struct sim_item item = {.at_ms = at_ms, .fault = SIM_FAULT_POSTGRES, .target = SIM_HOLDER};

        item.moment = below(d, 2) == 0 ? SIM_GRANTED : SIM_PROMOTING;
        item.number = faults[below(d, sizeof(faults) / sizeof(faults[0]))];
        item.ms = 9000 + below(d, 20000);
        sim_plan_add(plan, &item);
    }
}

/* Members without SQL amid the other faults. Drawn like draw_stuck(), and after it. */
static void draw_no_sql(struct draw *d, struct sim_plan *plan, uint64_t end_ms)
{
    if (d->setup->seed <= 100 || below(d, 3) != 0)
        return;
    for (uint64_t at_ms = below(d, 20000); at_ms < end_ms; at_ms += below(d, 30000)) {
        struct sim_item item = {.at_ms = at_ms, .fault = SIM_FAULT_POSTGRES, .number = SIM_PG_NO_SQL};

        item.target = (unsigned)below(d, d->setup->nodes);
        item.ms = 5000 + below(d, 40000);
        sim_plan_add(plan, &item);
    }
}

/* Primaries that nobody fences, mostly beside a standby that does not replay. Drawn after draw_no_sql(). */
static void draw_unfenced(struct draw *d, struct sim_plan *plan, uint64_t end_ms)
{
    if (d->setup->seed <= 100 || d->setup->sync_mode == SYNC_OFF)
        return;
    for (uint64_t at_ms = below(d, 60000); at_ms < end_ms; at_ms += below(d, 120000)) {
        struct sim_item item = {.at_ms = at_ms, .fault = SIM_FAULT_POSTGRES, .number = SIM_PG_REPLAY_STALLS};

        item.target = (unsigned)below(d, d->setup->nodes);
        item.ms = percent_of_ttl(d, 100, 500);
        sim_plan_add(plan, &item);
        tell(plan, at_ms, SIM_FAULT_UNFENCE, SIM_PRIMARY, 0, percent_of_ttl(d, 100, 700));
    }
}

/* Postmasters that stay frozen for about primary_hang_timeout or longer. Drawn after draw_unfenced(). */
static void draw_hangs(struct draw *d, struct sim_plan *plan, uint64_t end_ms)
{
    if (d->setup->seed <= 100 || below(d, 3) != 0)
        return;
    for (uint64_t at_ms = below(d, 60000); at_ms < end_ms; at_ms += below(d, 120000)) {
        struct sim_item item = {.at_ms = at_ms, .fault = SIM_FAULT_POSTGRES, .target = SIM_PRIMARY};

        item.number = below(d, 3) == 0 ? SIM_PG_FREEZE_ALL : SIM_PG_FREEZE_POSTMASTER;
        item.ms = 14000 + below(d, 40000);
        sim_plan_add(plan, &item);
    }
}

/* ---- procedures ---- */

static struct sim_item draw_command(struct draw *d, uint64_t at_ms)
{
    struct sim_item item = {.at_ms = at_ms, .fault = SIM_FAULT_COMMAND, .target = draw_target(d)};
    uint64_t at = 0;

    for (unsigned i = 0; i < sim_commands_nr(); i++)
        at += sim_command_weight(i);
    for (at = below(d, at); at >= sim_command_weight((unsigned)item.number); item.number++)
        at -= sim_command_weight((unsigned)item.number);
    return item;
}

/* No procedure gets far amid a fault every few seconds. In a lull, the only faults are those that wait for a step. */
static void draw_lull(struct draw *d, struct sim_plan *plan, uint64_t from_ms, uint64_t to_ms)
{
    size_t kept = 0;

    for (size_t i = 0; i < plan->items_nr; i++) {
        if (plan->items[i].at_ms < from_ms || plan->items[i].at_ms >= to_ms)
            plan->items[kept++] = plan->items[i];
    }
    plan->items_nr = kept;
    tell(plan, from_ms, SIM_FAULT_HEAL, 0, 0, 0);
    for (uint64_t at_ms = from_ms + below(d, 20000); at_ms < to_ms; at_ms += below(d, 20000)) {
        struct sim_item item = draw_item(d, at_ms);

        item.fault = below(d, 5) == 0 ? SIM_FAULT_FAIL_JOB : item.fault;
        item.moment = SIM_STEPPED;
        item.delay_ms = below(d, 3) * below(d, 300);
        sim_plan_add(plan, &item);
    }
}

/* None of the seeds that tests/mutants/list records. */
bool sim_plan_has_procedures(uint64_t seed)
{
    return seed > 32 && seed % 7 == 1 && !sim_seed_loses_hosts(seed);
}

/* Drawn last. A second in a procedure costs ten others, and more in a larger cluster, so the commands come in one part
 * of the run; the gate's seeds have a shorter one. A procedure that is left open meets the faults of the rest. */
static void draw_procedures(struct draw *d, struct sim_plan *plan, uint64_t run_ms)
{
    uint64_t length_ms = run_ms / d->setup->nodes / (d->setup->seed <= 100 ? 4 : 1), from_ms, end_ms;

    if (!sim_plan_has_procedures(d->setup->seed))
        return;
    from_ms = below(d, run_ms - length_ms);
    end_ms = from_ms + length_ms;
    for (uint64_t at_ms = from_ms, lull_ms; at_ms < end_ms; at_ms += lull_ms + below(d, 50000)) {
        lull_ms = 20000 + below(d, 60000);
        draw_lull(d, plan, at_ms, at_ms + lull_ms < end_ms ? at_ms + lull_ms : end_ms);
    }
    for (uint64_t at_ms = from_ms; at_ms < end_ms; at_ms += below(d, 1000)) {
        struct sim_item item = draw_command(d, at_ms);

        sim_plan_add(plan, &item);
    }
    for (uint64_t at_ms = from_ms; at_ms < end_ms; at_ms += below(d, 60000)) {
        struct sim_item item = {.at_ms = at_ms + 1, .fault = SIM_FAULT_BAD_PAGE, .target = draw_target(d)};

        item.number = SIM_PAGES_BAD + below(d, SIM_PAGES_NR - SIM_PAGES_BAD);
        sim_plan_add(plan, &item);
    }
    if (below(d, 2) == 0) {
        struct sim_item item = {.at_ms = from_ms + below(d, length_ms), .fault = SIM_FAULT_LOST_FILE};

        item.target = draw_target(d);
        item.number = below(d, 2);
        sim_plan_add(plan, &item);
    }
}

/* ---- bursts of WAL, and lost hosts ---- */

/* A batch job whose WAL keeps the links busy for up to six seconds. Often one standby's link is slower than the others. */
static void draw_burst(struct draw *d, struct sim_plan *plan, uint64_t at_ms)
{
    struct sim_item item = {.at_ms = at_ms, .fault = SIM_FAULT_BURST, .target = SIM_PRIMARY};

    item.number = d->setup->link_kb_s * (10 + below(d, below(d, 3) == 0 ? 200 : 6000)) / 1000;
    sim_plan_add(plan, &item);
    if (below(d, 2) == 0)
        return;
    item.fault = SIM_FAULT_NARROW_LINK;
    item.target = (unsigned)below(d, d->setup->nodes);
    item.number = d->setup->link_kb_s >> (1 + below(d, 6));
    item.ms = 1000 + below(d, 12000);
    sim_plan_add(plan, &item);
}

/* Bursts amid the other faults. Drawn last, so the other faults are those that the seed would have without them. */
static void draw_bursts(struct draw *d, struct sim_plan *plan, uint64_t end_ms)
{
    if (!sim_seed_has_bursts(d->setup->seed))
        return;
    for (uint64_t at_ms = below(d, 30000); at_ms < end_ms; at_ms += 5000 + below(d, 40000))
        draw_burst(d, plan, at_ms);
}

/* What goes on in a cluster when a host is lost, and the moments that it brings. SIM_STANDBY stands for any node. */
static const struct prelude {
    enum sim_fault fault;
    unsigned target;
    enum sim_moment moments[3];
} preludes[] = {
    {SIM_FAULT_BURST, SIM_PRIMARY, {SIM_AT_ONCE}},
    {SIM_FAULT_POWER, SIM_STANDBY, {SIM_SYNCED, SIM_SYNCED}},
    {SIM_FAULT_POWER, SIM_STANDBY, {SIM_SYNCED, SIM_SYNCED}},
    {SIM_FAULT_LOSE_HOST, SIM_HOLDER, {SIM_OPENED, SIM_OPENED, SIM_SYNCED}},
    {SIM_FAULT_KILL_POSTGRES, SIM_HOLDER, {SIM_GRANTED, SIM_OPENED, SIM_SYNCED}},
    {SIM_FAULT_KILL_POSTGRES, SIM_STANDBY, {SIM_SYNCED}},
    {SIM_FAULT_SWITCHOVER, SIM_HOLDER, {SIM_CLOSED, SIM_RELEASED, SIM_OPENED}},
    {SIM_FAULT_SWITCHOVER, SIM_HOLDER, {SIM_REQUESTED, SIM_GRANTED, SIM_SYNCED}},
    {SIM_FAULT_ROLLING_RESTART, SIM_HOLDER, {SIM_STEPPED, SIM_SYNCED, SIM_CLOSED}},
    {SIM_FAULT_RESTART, SIM_STANDBY, {SIM_SYNCED}},
    {SIM_FAULT_STOP_AGENT, SIM_STANDBY, {SIM_SYNCED}},
    {SIM_FAULT_KILL_AGENT, SIM_STANDBY, {SIM_AT_ONCE}},
    {SIM_FAULT_REINITIALIZE, SIM_STANDBY, {SIM_SYNCED}},
    {SIM_FAULT_SYNC_COUNT, SIM_HOLDER, {SIM_SYNCED, SIM_SYNCED}},
    {SIM_FAULT_SYNC_MODE, SIM_HOLDER, {SIM_SYNCED, SIM_SYNCED}},
};

/* One prelude, often during a burst, and the loss of a host in the middle of it. Returns when the prelude is over. */
static uint64_t draw_lost_host(struct draw *d, struct sim_plan *plan, uint64_t at_ms)
{
    static const uint64_t delays_ms[] = {1, 30, 300, 4000};
    const struct prelude *prelude = &preludes[below(d, sizeof(preludes) / sizeof(preludes[0]))];
    struct sim_item item = {.at_ms = at_ms + below(d, 2000), .fault = prelude->fault, .target = prelude->target};
    struct sim_item loss = {.at_ms = item.at_ms, .fault = SIM_FAULT_LOSE_HOST, .target = SIM_HOLDER};

    if (item.target == SIM_STANDBY)
        item.target = (unsigned)below(d, d->setup->nodes);
    item.second = (unsigned)below(d, d->setup->nodes);
    item.number = item.fault == SIM_FAULT_SYNC_MODE ? SYNC_ON + below(d, 2) : draw_number(d, item.fault);
    item.ms = 1 + below(d, item.fault == SIM_FAULT_POWER ? d->setup->ttl_ms + 4000 : 1000);
    if (item.fault == SIM_FAULT_POWER)
        loss.at_ms += item.ms;
    if (item.fault == SIM_FAULT_BURST || below(d, 2) == 0)
        draw_burst(d, plan, at_ms + below(d, loss.at_ms - at_ms));
    if (item.fault != SIM_FAULT_BURST)
        sim_plan_add(plan, &item);

    if (below(d, 3) == 0)
        loss.target = (unsigned)below(d, d->setup->nodes);
    loss.moment = prelude->moments[below(d, 3)];
    loss.ms = 1 + below(d, 3000);
    if (loss.moment == SIM_AT_ONCE)
        loss.at_ms += below(d, 4000);
    else
        loss.delay_ms = below(d, delays_ms[below(d, 4)]);
    sim_plan_add(plan, &loss);
    return loss.at_ms;
}

/* One to three primaries are lost in a row, while a slow standby is still busy with one batch job. The last stays away
 * for long, so that commits depend on that standby. Returns when it is back. */
static uint64_t draw_losses_in_a_row(struct draw *d, struct sim_plan *plan, uint64_t at_ms)
{
    uint64_t job_ms = 2000 + below(d, 6000), away_ms = 10000 + below(d, 40000);
    struct sim_item burst = {.at_ms = at_ms, .fault = SIM_FAULT_BURST, .target = SIM_PRIMARY};

    burst.number = d->setup->link_kb_s * job_ms / 1000;
    sim_plan_add(plan, &burst);
    at_ms += job_ms / 2 + below(d, job_ms);
    for (uint64_t more = below(d, 3); more > 0; more--) {
        tell(plan, at_ms, SIM_FAULT_LOSE_HOST, SIM_HOLDER, 0, 1 + below(d, 1000));
        at_ms += d->setup->ttl_ms + 3000 + below(d, 5000);
    }
    tell(plan, at_ms, SIM_FAULT_LOSE_HOST, SIM_HOLDER, 0, away_ms);
    return at_ms + away_ms;
}

static void draw_lost_hosts(struct draw *d, struct sim_plan *plan, uint64_t end_ms)
{
    uint64_t at_ms = 2000;
    bool unequal = d->setup->seed > 100 && (d->setup->pace.slow_links | d->setup->pace.slow_replays) != 0;

    while (at_ms < end_ms) {
        at_ms = unequal && below(d, 3) == 0 ? draw_losses_in_a_row(d, plan, at_ms) : draw_lost_host(d, plan, at_ms);
        at_ms += d->setup->ttl_ms + 5000 + below(d, 10000);
    }
}

void sim_plan_draw(struct sim_plan *plan, uint64_t seed)
{
    struct draw d = {.state = seed ^ UINT64_C(0x6c62272e07bb0142), .setup = &plan->setup};
    uint64_t at_ms = 0, end_ms, rest_ms;
    bool rests;

    *plan = (struct sim_plan){0};
    sim_setup_draw(&plan->setup, seed);
    plan->setup.init_defaults = seed > 32 && seed % 3 != 0;
    plan->setup.automatic_slots = plan->setup.slots && plan->setup.init_defaults && plan->setup.sync_mode != SYNC_OFF &&
                                  seed % 5 != 0;
    plan->setup.origins = seed > 32 && seed % 11 != 0;
    if (sim_seed_has_bursts(seed) && !sim_plan_has_procedures(seed)) /* a restore has its own model of the archive */
        sim_setup_draw_hosts(&plan->setup);
    fill_pool(&d);
    end_ms = plan->setup.safety_s * UINT64_C(1000);
    if (sim_seed_loses_hosts(seed)) {
        draw_lost_hosts(&d, plan, end_ms);
        return;
    }
    rests = below(&d, 2) == 0; /* half of the plans give it time to heal in between */
    rest_ms = UINT64_C(5) * plan->setup.ttl_ms + 5000;
    for (;;) {
        struct sim_item item;

        at_ms += plan->setup.fault_ms / 5 + below(&d, plan->setup.fault_ms * 8 / 5);
        if (at_ms >= end_ms)
            break;
        if (below(&d, rests ? 8 : 40) == 0) {
            item = (struct sim_item){.at_ms = at_ms, .fault = SIM_FAULT_HEAL};
            at_ms += rest_ms;
        } else if (plan->setup.aimed && below(&d, 3) == 0) {
            at_ms = draw_story(&d, plan, at_ms);
            continue;
        } else {
            item = draw_item(&d, at_ms);
            if (plan->setup.aimed && below(&d, 4) == 0)
                item.moment = (enum sim_moment)(1 + below(&d, SIM_STEPPED - 1));
        }
        sim_plan_add(plan, &item);
    }
    draw_stuck(&d, plan, end_ms);
    draw_no_sql(&d, plan, end_ms);
    draw_unfenced(&d, plan, end_ms);
    draw_hangs(&d, plan, end_ms);
    draw_procedures(&d, plan, end_ms);
    draw_bursts(&d, plan, end_ms);
}
