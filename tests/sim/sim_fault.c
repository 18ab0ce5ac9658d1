#include "sim_fault.h"

#include "sim_check.h"
#include "sim_command.h"
#include "sim_procedure.h"
#include "sim_members.h"
#include "sim_sites.h"

#include "raft/transport/frame.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Beyond the fault model, and so refused here: agent and guard of one host away (dead or stopped) at the
 * same time while PostgreSQL runs there. Nobody is left to keep the lease's promise then; only a watchdog
 * device could. The exception is `unfence`, on a primary whose commits wait for standbys. */

enum undo { UNDO_NOTHING, UNDO_CUT, UNDO_LINK, UNDO_NARROW, UNDO_DISK, UNDO_PAUSE, UNDO_FLAP, UNDO_VOTE };

struct entry {
    uint64_t due_ms;
    enum undo undo; /* UNDO_NOTHING: an item whose delay is over */
    const struct sim_item *item;
    unsigned from, to; /* what exactly was done */
    uint64_t until_ms, period_ms;
    bool cut;
};

struct sim_agenda {
    const struct sim_item *items;
    size_t nr, next;
    uint64_t begin_ms;
    const struct sim_item **waiting; /* for a moment */
    size_t waiting_nr, waiting_room;
    struct entry *entries;
    size_t entries_nr, entries_room;
    uint64_t due_ms;
    unsigned cuts[SIM_NODES_MAX][SIM_NODES_MAX]; /* faults overlap: the last one to end opens the way */
};

static const struct {
    const char *name;
    enum sim_family family;
    unsigned needs;
} catalogue[SIM_FAULT_NR] = {
#define X(id, name, family, needs) {name, SIM_FAMILY_##family, needs},
    SIM_FAULTS(X)
#undef X
};

const char *sim_fault_name(enum sim_fault fault)
{
    assert(fault < SIM_FAULT_NR);
    return catalogue[fault].name;
}

enum sim_family sim_fault_family(enum sim_fault fault)
{
    return catalogue[fault].family;
}

unsigned sim_fault_needs(enum sim_fault fault)
{
    return catalogue[fault].needs;
}

const char *sim_target_name(unsigned target)
{
    static const char *const names[SIM_TARGETS] = {
        "n1",      "n2",     "n3",          "n4",        "n5",      "n6", "n7",
        "primary", "holder", "raft-leader", "candidate", "standby",
    };

    assert(target < SIM_TARGETS);
    return names[target];
}

const char *sim_moment_name(enum sim_moment moment)
{
    static const char *const names[SIM_MOMENT_NR] = {
        [SIM_AT_ONCE] = "now",           [SIM_PROMOTING] = "promoting", [SIM_OPENED] = "opened",
        [SIM_CLOSED] = "closed",         [SIM_GRANTED] = "granted",     [SIM_SEALED] = "sealed",
        [SIM_FREED] = "freed",           [SIM_RELEASED] = "released",   [SIM_ELECTED] = "elected",
        [SIM_REQUESTED] = "requested",   [SIM_SYNCED] = "synced",
        [SIM_CONFIGURED] = "configured", [SIM_MARKED] = "marked",       [SIM_REGROUPED] = "regrouped",
        [SIM_STEPPED] = "stepped",
    };

    assert(moment < SIM_MOMENT_NR);
    return names[moment];
}

/* ---- who is meant ---- */

static struct sim_node *resolve(struct sim *s, unsigned target)
{
    struct sim_node *primary;

    if (target < SIM_NODES)
        return target < s->nodes_nr ? &s->nodes[target] : NULL;
    switch ((enum sim_target)target) {
    case SIM_PRIMARY:
        return sim_primary(s);
    case SIM_HOLDER:
        return sim_node_named(s, sim_check_holder(s));
    case SIM_RAFT_LEADER:
        return sim_raft_leader(s);
    case SIM_CANDIDATE:
        return sim_candidate(s);
    case SIM_STANDBY:
        primary = sim_primary(s);
        for (unsigned i = s->nodes_nr; i-- > 0;) {
            if (&s->nodes[i] != primary && s->nodes[i].up)
                return &s->nodes[i];
        }
        return NULL;
    case SIM_TARGETS:
        break;
    }
    return NULL;
}

/* ---- the agenda ---- */

struct sim_agenda *sim_agenda_new(void)
{
    struct sim_agenda *a = calloc(1, sizeof(*a));

    assert(a != NULL);
    a->due_ms = UINT64_MAX;
    return a;
}

void sim_agenda_free(struct sim_agenda *a)
{
    free(a->waiting);
    free(a->entries);
    free(a);
}

static void find_due(struct sim_agenda *a)
{
    a->due_ms = a->next < a->nr ? a->begin_ms + a->items[a->next].at_ms : UINT64_MAX;
    for (size_t i = 0; i < a->entries_nr; i++) {
        if (a->entries[i].due_ms < a->due_ms)
            a->due_ms = a->entries[i].due_ms;
    }
}

void sim_agenda_begin(struct sim *s, const struct sim_item *items, size_t nr)
{
    struct sim_agenda *a = s->agenda;

    a->items = items;
    a->nr = nr;
    a->next = 0;
    a->begin_ms = s->world.now_ms;
    find_due(a);
}

bool sim_agenda_planned(const struct sim *s)
{
    return s->agenda->items != NULL;
}

uint64_t sim_agenda_due(const struct sim *s)
{
    return s->agenda->due_ms;
}

static void *grown(void *items, size_t nr, size_t *room, size_t size)
{
    if (nr < *room)
        return items;
    *room = *room == 0 ? 16 : *room * 2;
    items = realloc(items, *room * size);
    assert(items != NULL);
    return items;
}

static void enter(struct sim *s, struct entry entry)
{
    struct sim_agenda *a = s->agenda;

    a->entries = grown(a->entries, a->entries_nr, &a->entries_room, sizeof(a->entries[0]));
    a->entries[a->entries_nr++] = entry;
    if (entry.due_ms < a->due_ms)
        a->due_ms = entry.due_ms;
}

static void undo_later(struct sim *s, const struct sim_item *item, enum undo undo, unsigned from, unsigned to)
{
    if (item->ms > 0)
        enter(s, (struct entry){.due_ms = s->world.now_ms + item->ms, .undo = undo, .from = from, .to = to});
}

/* ---- partitions ---- */

static void block(struct sim *s, unsigned from, unsigned to, bool cut)
{
    unsigned *cuts = &s->agenda->cuts[from][to];

    if (!cut && *cuts == 0)
        return; /* healed meanwhile */
    *cuts = cut ? *cuts + 1 : *cuts - 1;
    fake_block(&s->world, from, to, *cuts > 0);
}

static void cut_way(struct sim *s, const struct sim_item *item, unsigned from, unsigned to)
{
    if (from == to)
        return;
    block(s, from, to, true);
    undo_later(s, item, UNDO_CUT, from, to);
}

static void cut_both(struct sim *s, const struct sim_item *item, unsigned a, unsigned b)
{
    cut_way(s, item, a, b);
    cut_way(s, item, b, a);
}

static void apart(struct sim *s, const struct sim_item *item, unsigned half, unsigned bridge)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        for (unsigned k = 0; k < i; k++) {
            if (i == bridge || k == bridge || (half >> i & 1) == (half >> k & 1))
                continue;
            cut_both(s, item, i, k);
            sim_check_trouble(s, &s->nodes[i], &s->nodes[k], item->ms > 0 ? item->ms : UINT32_MAX);
        }
    }
}

/* Each node keeps its nearest neighbours, just so many that they are a majority with it. */
static void ring(struct sim *s, const struct sim_item *item)
{
    unsigned n = s->nodes_nr, reach = (n / 2 + 1) / 2;

    for (unsigned i = 0; i < n; i++) {
        for (unsigned k = 0; k < i; k++) {
            unsigned way = i - k < n - (i - k) ? i - k : n - (i - k);

            if (way > reach)
                cut_both(s, item, i, k);
        }
    }
}

static bool partition(struct sim *s, const struct sim_item *item, unsigned at, unsigned other)
{
    switch (item->fault) {
    case SIM_FAULT_ISOLATE:
        for (unsigned i = 0; i < s->nodes_nr; i++)
            cut_both(s, item, at, i);
        return true;
    case SIM_FAULT_CUT:
        cut_both(s, item, at, other);
        return at != other;
    case SIM_FAULT_ONE_WAY:
        cut_way(s, item, at, other);
        return at != other;
    case SIM_FAULT_DEAF:
        for (unsigned i = 0; i < s->nodes_nr; i++)
            cut_way(s, item, i, at);
        return true;
    case SIM_FAULT_MUTE:
        for (unsigned i = 0; i < s->nodes_nr; i++)
            cut_way(s, item, at, i);
        return true;
    case SIM_FAULT_HALVES:
        apart(s, item, (unsigned)item->number, SIM_NODES);
        return true;
    case SIM_FAULT_BRIDGE:
        apart(s, item, (unsigned)item->number, at);
        return true;
    case SIM_FAULT_RING:
        ring(s, item);
        return s->nodes_nr > 4;
    case SIM_FAULT_FLAP:
        if (at == other)
            return false;
        enter(s, (struct entry){.due_ms = s->world.now_ms,
                                .undo = UNDO_FLAP,
                                .from = at,
                                .to = other,
                                .until_ms = s->world.now_ms + (item->ms > 0 ? item->ms : 5000),
                                .period_ms = item->number > 0 ? item->number : 300});
        return true;
    default:
        return false;
    }
}

/* A message that is sent in one piece; no hello, no fragment. */
static bool is_message(const uint8_t *bytes, size_t len)
{
    uint8_t whole[FRAGMENT_SIZE];

    if (len <= FRAME_HEADER || len > FRAGMENT_SIZE || bytes[4] == 0 || bytes[4] >= FRAME_KINDS)
        return false;
    for (unsigned cls = 0; cls < CLASS_NR; cls++) {
        frame_whole((enum frame_kind)bytes[4], (enum frame_class)cls, bytes + FRAME_HEADER, len - FRAME_HEADER, whole);
        if (memcmp(whole, bytes, FRAME_HEADER) == 0)
            return true;
    }
    return false;
}

/* item NULL: as they are without a fault. */
static void links_of(struct sim *s, unsigned at, const struct sim_item *item)
{
    enum sim_fault fault = item == NULL ? SIM_FAULT_HEAL : item->fault;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        for (unsigned way = 0; way < 2; way++) {
            struct fake_link *link = way == 0 ? &s->world.links[i][at] : &s->world.links[at][i];

            link->latency_ms = fault == SIM_FAULT_SLOW_LINK ? (unsigned)item->number : 0;
            link->latency_ms += sim_site_latency_ms(&s->setup, i, at);
            link->loss_permille = fault == SIM_FAULT_LOSSY_LINK ? (unsigned)item->number : s->setup.loss_permille;
            link->doubles = fault == SIM_FAULT_DOUBLING_LINK ? is_message : NULL;
        }
    }
}

/* ---- processes ---- */

static bool agent_away(const struct sim_node *n)
{
    return !n->agent_up || n->sim->world.now_ms < n->agent_frozen_until_ms;
}

static bool guard_away(const struct sim_node *n)
{
    return n->guard.dead || n->sim->world.now_ms < n->guard.frozen_until_ms;
}

static bool kill_agent(struct sim *s, const struct sim_item *item, struct sim_node *n)
{
    if (!n->agent_up || guard_away(n))
        return false;
    sim_kill_agent(n);
    n->start_ms = item->ms > 0 ? s->world.now_ms + item->ms : UINT64_MAX;
    return true;
}

/* A logical consumer could go on reading from such a primary, which the slots' contract does not cover. */
static bool unfence(struct sim *s, const struct sim_item *item, struct sim_node *n)
{
    if (!n->pg.open || n->pg.sync.need == 0 || !sim_check_synchronous(s) || s->setup.slots || !kill_agent(s, item, n))
        return false;
    n->guard = (struct sim_guard){0};
    n->unfenced_life = n->pg.life;
    return true;
}

static bool freeze_agent(const struct sim_item *item, struct sim_node *n)
{
    if (agent_away(n) || guard_away(n))
        return false;
    sim_freeze_agent(n, item->ms);
    return true;
}

/* Its agent may be about to end. */
static bool agent_endangered(const struct sim_node *n)
{
    return n->disk_failed || n->disk_full || n->stopping;
}

static bool kill_guard(struct sim_node *n)
{
    if (!n->up || agent_away(n) || guard_away(n) || agent_endangered(n))
        return false;
    n->guard.dead = true;
    n->guard.page.armed = false;
    sim_touch(n);
    return true;
}

static bool freeze_guard(const struct sim_item *item, struct sim_node *n)
{
    if (!n->up || agent_away(n) || guard_away(n) || agent_endangered(n))
        return false;
    n->guard.frozen_until_ms = n->sim->world.now_ms + item->ms;
    return true;
}

static bool power(struct sim_node *n, uint64_t ms)
{
    if (!n->up)
        return false;
    sim_power_off(n);
    n->power_on_ms = ms > 0 ? n->sim->world.now_ms + ms : UINT64_MAX;
    return true;
}

/* They come back one after the other, in another order each time. */
static bool power_many(struct sim *s, const struct sim_item *item)
{
    unsigned off = 0, n = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        uint64_t more = sim_draw(s, SIM_STREAM_FAULT, 5000);

        if ((item->number >> i & 1) != 0 && power(&s->nodes[i], item->ms + more))
            n++;
        off += !s->nodes[i].up;
    }
    s->stats.situations[SIM_ALL_WITHOUT_POWER] += n > 0 && off == s->nodes_nr;
    return n > 0;
}

static bool freeze(struct sim *s, const struct sim_item *item, struct sim_node *n)
{
    if (!n->up || sim_frozen(n))
        return false;
    s->stats.situations[SIM_FROZEN_PAST_LEASE] += n->pg.open && item->ms > s->setup.ttl_ms;
    sim_freeze(n, item->ms);
    return true;
}

static bool process(struct sim *s, const struct sim_item *item, struct sim_node *n)
{
    switch (item->fault) {
    case SIM_FAULT_KILL_AGENT:
        return kill_agent(s, item, n);
    case SIM_FAULT_UNFENCE:
        return unfence(s, item, n);
    case SIM_FAULT_STOP_AGENT:
        if (agent_away(n) || guard_away(n) || sim_frozen(n))
            return false;
        sim_stop_agent(n, item->ms);
        return true;
    case SIM_FAULT_FAIL_JOB:
        return sim_job_fail(n);
    case SIM_FAULT_KILL_GUARD:
        return kill_guard(n);
    case SIM_FAULT_KILL_POSTGRES:
        if (!n->up || n->pg.facts.run == PG_RUN_NONE)
            return false;
        sim_kill_postgres(n);
        return true;
    case SIM_FAULT_POWER:
        return power(n, item->ms);
    case SIM_FAULT_LOSE_HOST:
        return sim_lose_host(n, item->ms);
    case SIM_FAULT_FREEZE:
        return freeze(s, item, n);
    case SIM_FAULT_FREEZE_AGENT:
        return freeze_agent(item, n);
    case SIM_FAULT_FREEZE_GUARD:
        return freeze_guard(item, n);
    default:
        return false;
    }
}

/* ---- disks ---- */

static void stall(struct sim *s, const struct sim_item *item, struct sim_node *n)
{
    uint64_t until = s->world.now_ms + item->ms;

    if (until > n->disk_stalled_until_ms)
        n->disk_stalled_until_ms = until;
}

/* Voters besides n that are not about to lose their vote. */
static unsigned staying(const struct sim *s, const struct sim_node *n)
{
    unsigned nr = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct sim_node *other = &s->nodes[i];

        nr += other != n && sim_check_votes(other) && other->config.raft.voter && other->leaving_ms == 0;
    }
    return nr;
}

/* Only one at a time, and only where a majority is left: what a majority has forgotten, nobody knows. */
static bool may_forget(const struct sim *s, const struct sim_node *n)
{
    return n->up && sim_check_member(n) && sim_check_intact(s) && staying(s, n) >= 2;
}

static bool wipe(struct sim *s, const struct sim_item *item, struct sim_node *n)
{
    bool forced = item->fault == SIM_FAULT_WIPE && item->number != 0 && s->nodes_nr >= 3; /* for a test that must fail */

    if (!forced && !may_forget(s, n))
        return false;
    power(n, item->ms);
    sim_wipe(n);
    return true;
}

/* S15: a flipped bit in the Raft log. The node refuses to start, and an operator empties its directory; or it was in a
 * torn write, and check_log() sees that nothing is missing. */
static bool damage(struct sim *s, const struct sim_item *item, struct sim_node *n)
{
    const uint8_t *bytes;
    size_t end = 0;

    if (!may_forget(s, n))
        return false;
    sim_power_off(n);
    sim_disk_heal(n);
    bytes = fake_fs_file(n->fs, "log", &end);
    while (end > 0 && bytes[end - 1] == 0)
        end--;
    assert(end > 0);
    fake_fs_flip(n->fs, "log", end - 1 - item->number / 8 % end, (uint8_t)(1u << item->number % 8));
    n->damaged = true;
    sim_power_on(n);
    n->damaged = false;
    if (n->agent_up)
        return true;
    s->stats.situations[SIM_DAMAGE_REFUSED]++;
    return wipe(s, item, n);
}

static bool disk(struct sim *s, const struct sim_item *item, struct sim_node *n)
{
    switch (item->fault) {
    case SIM_FAULT_DISK_STALL:
        stall(s, item, n);
        return n->up;
    case SIM_FAULT_DISK_STALL_ALL:
        for (unsigned i = 0; i < s->nodes_nr; i++)
            stall(s, item, &s->nodes[i]);
        return true;
    case SIM_FAULT_WIPE:
        return wipe(s, item, n);
    case SIM_FAULT_DAMAGE:
        return damage(s, item, n);
    case SIM_FAULT_DISK_SLOW:
        n->disk_slow_ms = item->number;
        undo_later(s, item, UNDO_DISK, n->index, 0);
        return n->up;
    case SIM_FAULT_DISK_FULL:
        if (guard_away(n))
            return false;
        fake_fs_capacity(n->fs, fake_fs_used(n->fs) + item->number);
        n->disk_full = true;
        undo_later(s, item, UNDO_DISK, n->index, 0);
        return true;
    case SIM_FAULT_DISK_ERROR:
        if (!n->agent_up || guard_away(n))
            return false;
        fake_fs_fail(n->fs, item->number == 0 ? FAKE_WRITE : FAKE_SYNC, 0, EIO);
        n->disk_failed = true;
        return true;
    default:
        return false;
    }
}

/* ---- members ---- */

/* As it is in the setup, or the other way round; false: its agent cannot be restarted now. */
static bool set_vote(struct sim *s, struct sim_node *n, bool other_way)
{
    bool voter = sim_setup_votes(&s->setup, n->index) != other_way;

    if (n->config.raft.voter == voter)
        return true;
    if (n->guard.dead && !sim_agenda_planned(s) && !other_way)
        power(n, 100); /* it stays so where no standby can take over; no fault is left that would end it */
    if (n->agent_up && !kill_agent(s, &(struct sim_item){.ms = 100}, n))
        return false;
    sim_check_trouble(s, n, NULL, 0);
    n->config.raft.voter = voter;
    n->leaving_ms = s->world.now_ms;
    return true;
}

static unsigned leaving(const struct sim *s)
{
    unsigned bits = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++)
        bits |= (unsigned)(s->nodes[i].leaving_ms != 0) << i;
    return bits;
}

static bool members(struct sim *s, const struct sim_item *item, struct sim_node *n)
{
    struct sim_node *primary = sim_primary(s);

    if (!sim_check_intact(s) || !sim_check_member(n))
        return false;
    if (item->fault == SIM_FAULT_VOTE) {
        if (n->config.witness || !set_vote(s, n, true))
            return false;
        undo_later(s, item, UNDO_VOTE, n->index, 0);
        return true;
    }
    if (primary == NULL || primary == n || agent_away(primary))
        return false;
    if (item->fault == SIM_FAULT_REMOVE) {
        if ((~s->setup.nonvoters & ~leaving(s) & ~(1u << n->index) & ((1u << s->nodes_nr) - 1)) == 0)
            return false; /* the last voter, now or when all have their own roles again */
        n->leaving_ms = s->world.now_ms;
        return sim_propose_removal(primary, n->name);
    }
    /* The open primary has all that was acknowledged, so one copy is left. */
    if (!wipe(s, item, n))
        return false;
    return sim_pg_fault(&n->pg, SIM_PG_DISK_LOST, 0);
}

/* ---- operators ---- */

/* One key of the dynamic configuration; takes the value over. */
static bool set(struct sim_node *n, const char *key, json_t *value)
{
    json_t *patch = json_pack("{s:o}", key, value);
    char *text = json_dumps(patch, JSON_COMPACT);
    bool done = sim_configure(n, text);

    free(text);
    json_decref(patch);
    return done;
}

static bool ordered(struct sim *s, const struct sim_item *item, struct sim_node *n, struct sim_node *other)
{
    char errmsg[ERRMSG_LEN];

    if (!n->agent_up || agent_away(n) || sim_frozen(n))
        return false;
    sim_touch(n);
    switch (item->fault) {
    case SIM_FAULT_SWITCHOVER:
        return other != NULL && sim_request(n, REQUEST_SWITCHOVER, sim_check_holder(s), other->name);
    case SIM_FAULT_FAILOVER:
        sim_clients_forgive(s); /* an operator may choose to lose what the candidate lacks */
        return other != NULL && sim_request(n, REQUEST_FAILOVER, "", other->name);
    case SIM_FAULT_REPEAT:
        return sim_repeat(n);
    case SIM_FAULT_RESTART:
        return sim_restart(n);
    case SIM_FAULT_ROLLING_RESTART:
        return sim_rolling_restart(n, "{}");
    case SIM_FAULT_SCHEDULE_RESTART:
        return sim_schedule_restart(n, 1);
    case SIM_FAULT_CANCEL_PROCEDURE:
        return sim_cancel_procedure(n);
    case SIM_FAULT_COMMAND:
        if (!sim_command_give(n, (unsigned)item->number))
            return false;
        s->stats.orders++; /* most are refused, and must not excuse promotions (L5) */
        return true;
    case SIM_FAULT_REINITIALIZE:
        if (agent_reinitialize(n->agent, item->number != 0, false, errmsg) != 0)
            return false;
        n->reinit_commit = s->upgrade.committed;
        return true;
    case SIM_FAULT_PAUSE:
        undo_later(s, item, UNDO_PAUSE, n->index, 0);
        return sim_configure(n, "{\"pause\": true}");
    case SIM_FAULT_TTL: /* a cluster that began with a fraction mostly returns to it */
        if (s->setup.ttl_ms % 1000 != 0 && item->number <= 3)
            return set(n, "ttl", json_real(s->setup.ttl_ms / 1000.0));
        return set(n, "ttl", json_integer((json_int_t)item->number));
    case SIM_FAULT_LOOP_WAIT:
        return set(n, "loop_wait", json_integer((json_int_t)item->number));
    case SIM_FAULT_SYNC_MODE:
        return item->number <= SYNC_QUORUM &&
               set(n, "synchronous_mode", json_string(sim_sync_mode_name((enum sync_mode)item->number)));
    case SIM_FAULT_SYNC_STRICT:
        return set(n, "synchronous_mode_strict", json_boolean(item->number));
    case SIM_FAULT_SYNC_COUNT:
        return set(n, "synchronous_node_count", json_integer((json_int_t)item->number));
    case SIM_FAULT_FAILSAFE:
        return set(n, "failsafe_mode", json_boolean(item->number));
    default:
        return false;
    }
}

/* ---- one item ---- */

static bool apply(struct sim *s, const struct sim_item *item, struct sim_node *n, struct sim_node *other)
{
    switch (sim_fault_family(item->fault)) {
    case SIM_FAMILY_PARTITION:
        if (item->fault == SIM_FAULT_HEAL) {
            sim_agenda_heal(s);
            return true;
        }
        return partition(s, item, n == NULL ? 0 : n->index, other == NULL ? 0 : other->index);
    case SIM_FAMILY_LINK:
        if (item->fault == SIM_FAULT_RESET) {
            fake_reset(&s->world, n->index, other->index);
            return n != other;
        }
        if (item->fault == SIM_FAULT_NARROW_LINK) {
            n->pg.link_rate = item->number * 1000;
            undo_later(s, item, UNDO_NARROW, n->index, 0);
            return true;
        }
        links_of(s, n->index, item);
        undo_later(s, item, UNDO_LINK, n->index, 0);
        return true;
    case SIM_FAMILY_PROCESS:
    case SIM_FAMILY_STALL:
        return process(s, item, n);
    case SIM_FAMILY_POWER:
        return item->fault == SIM_FAULT_POWER_MANY ? power_many(s, item) : process(s, item, n);
    case SIM_FAMILY_CLOCK:
        n->wall_jump_us = (int64_t)item->number * 1000000;
        return true;
    case SIM_FAMILY_DISK:
        return disk(s, item, n);
    case SIM_FAMILY_ORDER:
    case SIM_FAMILY_CONFIG:
        return ordered(s, item, n, other);
    case SIM_FAMILY_MEMBERS:
        return members(s, item, n);
    case SIM_FAMILY_POSTGRES:
        if (item->fault == SIM_FAULT_BURST)
            return sim_pg_burst(&n->pg, item->number * 1000);
        if (item->fault == SIM_FAULT_BAD_PAGE)
            return sim_damage_pages(n, (enum sim_pages)item->number);
        if (item->fault == SIM_FAULT_LOST_FILE)
            return sim_lose_file(n, item->number != 0);
        return item->number < SIM_PG_FAULTS && n->up &&
               sim_pg_fault(&n->pg, (enum sim_pg_fault)item->number, item->ms);
    case SIM_FAMILY_NR:
        break;
    }
    return false;
}

/* Where the statistics count it: PostgreSQL's faults follow all others. */
static unsigned counted_as(const struct sim_item *item)
{
    return item->fault == SIM_FAULT_POSTGRES ? SIM_FAULT_NR + (unsigned)item->number : (unsigned)item->fault;
}

static void count(struct sim *s, const struct sim_item *item, const struct sim_node *n)
{
    if ((sim_fault_needs(item->fault) & FAULT_ORDER) != 0) {
        s->stats.orders += item->fault != SIM_FAULT_HEAL && item->fault != SIM_FAULT_COMMAND;
        return;
    }
    s->stats.faults[counted_as(item)]++;
    if ((sim_fault_needs(item->fault) & FAULT_LOAD) != 0)
        return;
    s->faults++;
    if (n == NULL || strcmp(n->name, sim_check_holder(s)) != 0)
        return;
    s->stats.situations[SIM_HOLDER_DIED_SEALED] += sim_check_sealed(s);
    s->stats.situations[SIM_PAUSED_HOLDER_HIT] += sim_check_paused(s);
    s->stats.situations[SIM_PROMOTION_CUT_SHORT] += n->pg.facts.order == PG_ORDER_PROMOTE;
}

/* No node reaches a majority of all. */
static bool majority_away(const struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        unsigned n = 0;

        for (unsigned k = 0; k < s->nodes_nr; k++)
            n += sim_reachable(s, i, k);
        if (n * 2 > s->nodes_nr)
            return false;
    }
    return true;
}

bool sim_fault_apply(struct sim *s, const struct sim_item *item)
{
    unsigned needs = sim_fault_needs(item->fault);
    struct sim_node *n = (needs & FAULT_TARGET) != 0 ? resolve(s, item->target) : NULL;
    struct sim_node *other = (needs & FAULT_SECOND) != 0 ? resolve(s, item->second) : NULL;

    if (((needs & FAULT_TARGET) != 0 && n == NULL) || ((needs & FAULT_SECOND) != 0 && other == NULL))
        return false;
    if (!sim_lost_host_judged(s) && (needs & FAULT_LOAD) == 0)
        return false;
    sim_note(s, n, "%s %s%s%s %" PRIu64 " for %" PRIu64 " ms", (needs & FAULT_ORDER) != 0 ? "ORDER" : "FAULT",
             item->fault == SIM_FAULT_COMMAND ? sim_command_name((unsigned)item->number) : sim_fault_name(item->fault),
             other == NULL ? "" : " ", other == NULL ? "" : other->name, item->number, item->ms);
    count(s, item, n); /* as things are before it */
    if (apply(s, item, n, other)) {
        uint64_t ms = (needs & FAULT_LASTS) == 0 ? 0 : item->ms > 0 ? item->ms : UINT32_MAX;

        sim_mix(s, item->fault);
        if ((needs & FAULT_LOAD) != 0)
            return true;
        sim_check_trouble(s, n, other, ms);
        sim_stop_fault(s, item, n, ms);
        s->stats.situations[SIM_MAJORITY_AWAY] += (needs & FAULT_ORDER) == 0 && majority_away(s);
        return true;
    }
    if ((needs & FAULT_ORDER) == 0) {
        s->faults -= (needs & FAULT_LOAD) == 0;
        s->stats.faults[counted_as(item)]--;
    }
    sim_note(s, n, "  not possible now");
    return false;
}

/* ---- time ---- */

static void undo(struct sim *s, struct entry *e)
{
    struct sim_node *n = &s->nodes[e->from];

    switch (e->undo) {
    case UNDO_NOTHING:
        sim_fault_apply(s, e->item);
        break;
    case UNDO_CUT:
        block(s, e->from, e->to, false);
        break;
    case UNDO_LINK:
        links_of(s, e->from, NULL);
        break;
    case UNDO_NARROW:
        n->pg.link_rate = 0;
        break;
    case UNDO_DISK:
        sim_disk_heal(n);
        break;
    case UNDO_PAUSE:
        /* Through whoever can: operators try again, too. */
        for (unsigned i = 0; i < s->nodes_nr; i++) {
            if (!agent_away(&s->nodes[i]) && !sim_frozen(&s->nodes[i]))
                sim_configure(&s->nodes[i], "{\"pause\": null}");
        }
        break;
    case UNDO_VOTE:
        e->due_ms = s->world.now_ms + 1000;
        if (!sim_check_intact(s) || !set_vote(s, n, false))
            enter(s, *e);
        break;
    case UNDO_FLAP:
        e->cut = !e->cut;
        block(s, e->from, e->to, e->cut);
        block(s, e->to, e->from, e->cut);
        if (e->cut || s->world.now_ms < e->until_ms) {
            struct entry again = *e;

            again.due_ms = s->world.now_ms + e->period_ms;
            enter(s, again);
        }
        break;
    }
}

static void run_entries(struct sim *s)
{
    struct sim_agenda *a = s->agenda;

    for (size_t i = 0; i < a->entries_nr;) {
        struct entry e = a->entries[i];

        if (e.due_ms > s->world.now_ms) {
            i++;
            continue;
        }
        memmove(&a->entries[i], &a->entries[i + 1], (a->entries_nr - i - 1) * sizeof(e));
        a->entries_nr--;
        undo(s, &e);
    }
}

static void run_moments(struct sim *s)
{
    struct sim_agenda *a = s->agenda;
    size_t kept = 0;

    for (size_t i = 0; i < a->waiting_nr; i++) {
        const struct sim_item *item = a->waiting[i];

        if ((s->moments & 1u << item->moment) == 0)
            a->waiting[kept++] = item;
        else
            enter(s, (struct entry){.due_ms = s->world.now_ms + item->delay_ms, .item = item});
    }
    a->waiting_nr = kept;
}

static void run_items(struct sim *s)
{
    struct sim_agenda *a = s->agenda;

    while (a->next < a->nr && a->begin_ms + a->items[a->next].at_ms <= s->world.now_ms) {
        const struct sim_item *item = &a->items[a->next++];

        if (item->moment == SIM_AT_ONCE) {
            sim_fault_apply(s, item);
            continue;
        }
        a->waiting = grown(a->waiting, a->waiting_nr, &a->waiting_room, sizeof(a->waiting[0]));
        a->waiting[a->waiting_nr++] = item;
    }
}

void sim_agenda_step(struct sim *s)
{
    struct sim_agenda *a = s->agenda;

    if (s->moments != 0 && a->waiting_nr > 0)
        run_moments(s);
    if (a->due_ms > s->world.now_ms)
        return;
    run_items(s);
    run_entries(s);
    find_due(a);
}

void sim_agenda_heal(struct sim *s)
{
    struct sim_agenda *a = s->agenda;
    size_t kept = 0;

    sim_note(s, NULL, "HEAL");
    for (size_t i = 0; i < a->entries_nr; i++) { /* operators take their changes back; delayed items are void */
        struct entry e = a->entries[i];

        e.due_ms = s->world.now_ms;
        if (e.undo == UNDO_PAUSE)
            undo(s, &e);
        if (e.undo == UNDO_VOTE)
            a->entries[kept++] = e;
    }
    a->entries_nr = kept;
    a->waiting_nr = 0;
    memset(a->cuts, 0, sizeof(a->cuts));
    sim_heal(s);
    find_due(a);
}
