#include "sim_check.h"

#include "sim.h"
#include "sim_command.h"
#include "sim_fault.h"
#include "pgquorum/agent/sync.h"
#include "sim_sites.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    IN_FLIGHT_MS = 3000, /* the longest time-out of a proposal, and a lease's first confirmation */
    AFTERMATH_MS = 6000, /* of a fault: hosts come back, connections are made anew, the log is caught up with */
};

/* A list that grows, addressed by a number that starts small (log index, epoch, term). */
struct list {
    uint64_t *items;
    size_t room;
};

struct node_seen {
    uint64_t index;          /* applied in this life of the agent */
    uint64_t epoch;          /* greatest applied in this life */
    uint64_t config_version; /* newest applied in this life */
    uint64_t promised_epoch; /* survives restarts: a promise binds whether it is remembered or not */
    uint64_t promised_to_ms; /* world time */
    uint64_t promise_ms, promise_life; /* the newest one by its own clock, and whose */
    uint64_t applied;        /* greatest ever: it must be on its disk */
    uint64_t lacks_from, lacks_to; /* committed log entries that were not on its disk; 0: none known */
    bool looked;             /* at its log since its start */
    bool leads;              /* it answered as the primary when its agent ran last */
    uint64_t id; /* Raft id of its present Raft directory, 0 none yet */
    bool open;
    struct sim_pos rival; /* its WAL when the lock became free, if it could have taken that; else branch 0 */
    bool wiped; /* and no voter again yet */
    bool outside; /* the cluster was recovered without it */
    bool recalled;     /* ... by a takeover, and its data has not followed the new primary since */
    uint64_t apart_ms; /* when it was last out of contact with the member that took over */
    uint64_t abandoned_id; /* the survivor of a recovery had not heard of its admission under this ID */
};

struct sim_check {
    struct list digests; /* by log index: of the state there, 0 not seen */
    struct list holders; /* by epoch: incarnation + node */
    struct list leaders; /* by term: life and node, as leader_life() */
    struct list configs; /* by version: hash of the text */
    struct list ended;   /* ids of orders that are over */
    struct list before;  /* by config version: the one before it */
    size_t ended_nr;
    struct node_seen nodes[SIM_NODES_MAX];
    uint64_t index; /* greatest applied anywhere */
    struct engine_configuration membership; /* newest applied anywhere */
    uint64_t membership_term;               /* greatest with a Raft leader by then */
    bool changing;                          /* a newer one has been in some log */
    struct list lost;                       /* ids of Raft directories that are gone */
    size_t lost_nr;
    struct state_sync sync;     /* as of `index` */
    uint64_t sync_epoch;        /* of the lock when the set last became active */
    uint64_t sync_off_index;    /* greatest at which an agent has seen the mode off */
    struct sim_pos sync_began;  /* what was promised when the set last became active, as by a restore */
    bool sync_changed;          /* since S13 was looked at last, ... */
    struct sim_pos sync_judged; /* ... when so much was acknowledged */
    struct state_lock lock; /* as of that index */
    struct state_failsafe failsafe;
    uint64_t request_id, config_version;
    uint64_t leased_epoch, leased_to_ms; /* the latest end, in world time, of a lease counted in that epoch */
    uint64_t leased_local_ms;            /* the newest one, by its holder's clock */
    bool any_wiped;
    bool failover_requested; /* in the state before */
    bool heir_awaited; /* a restore or rollback has named the next holder */
    uint64_t system_id;
    uint64_t lone_founder; /* incarnation of the first node that formed a cluster alone, 0 none */
    uint64_t sync_hash;
    uint64_t term; /* greatest with a Raft leader */
    uint32_t ttl_ms;
    bool paused;
    uint64_t paused_ms, granted_ms; /* since when */
    uint64_t freed_ms;
    uint64_t troubled_ms[SIM_NODES_MAX][SIM_NODES_MAX]; /* until when a fault lasts between two nodes, or on one */
    uint64_t recovered_ms, generation; /* the newest recovery, 0 never */
    const struct sim_node *taker;      /* if that was a takeover */
};

static uint64_t *list_at(struct list *l, uint64_t at)
{
    assert(at < 1u << 24);
    if (at >= l->room) {
        size_t room = l->room == 0 ? 256 : l->room;

        while (room <= at)
            room *= 2;
        l->items = realloc(l->items, room * sizeof(l->items[0]));
        assert(l->items != NULL);
        memset(l->items + l->room, 0, (room - l->room) * sizeof(l->items[0]));
        l->room = room;
    }
    return &l->items[at];
}

static uint64_t hash_text(uint64_t h, const char *text)
{
    for (h ^= UINT64_C(0xcbf29ce484222325); *text != 0; text++)
        h = (h ^ (uint8_t)*text) * UINT64_C(0x100000001b3);
    return h | 1; /* 0 means: not seen */
}

struct sim_check *sim_check_new(void)
{
    struct sim_check *c = calloc(1, sizeof(*c));

    assert(c != NULL);
    return c;
}

void sim_check_free(struct sim_check *c)
{
    free(c->digests.items);
    free(c->holders.items);
    free(c->leaders.items);
    free(c->configs.items);
    free(c->ended.items);
    free(c->before.items);
    free(c->lost.items);
    free(c);
}

const char *sim_check_holder(const struct sim *s)
{
    return s->check->lock.holder;
}

uint64_t sim_check_epoch(const struct sim *s)
{
    return s->check->lock.epoch;
}

uint64_t sim_check_index(const struct sim *s)
{
    return s->check->index;
}

uint64_t sim_check_digest(const struct sim *s, uint64_t index)
{
    return *list_at(&s->check->digests, index);
}

bool sim_check_ordered(const struct sim *s)
{
    return s->check->request_id != 0;
}

bool sim_check_sealed(const struct sim *s)
{
    return s->check->lock.phase == LOCK_SEALED;
}

bool sim_check_synchronous(const struct sim *s)
{
    return s->check->sync.active;
}

bool sim_check_synchronous_in(const struct sim *s, uint64_t epoch)
{
    return s->check->sync.active && epoch >= s->check->sync_epoch;
}

const struct state_sync *sim_check_set(const struct sim *s)
{
    return &s->check->sync;
}

bool sim_check_unfenced(const struct sim_node *n)
{
    return n->unfenced_life == n->pg.life && sim_pg_lives(&n->pg);
}

bool sim_check_paused(const struct sim *s)
{
    return s->check->paused;
}

/* ---- all nodes at one instant ---- */

static bool acts(const struct sim_node *n)
{
    return n->up && !sim_frozen(n);
}

/* S1, S2: at no instant are two nodes open. Frozen ones are judged when they thaw: by then the guard must
 * have closed them. */
static void check_one_writer(struct sim *s)
{
    const struct sim_node *open = NULL;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_node *n = &s->nodes[i];

        if (!sim_pg_accepts(&n->pg) || !acts(n) || sim_check_unfenced(n) || sim_check_old_side(n))
            continue;
        if (open != NULL)
            sim_fail(s, "S1: %s and %s are both open", open->name, n->name);
        open = n;
    }
}

/* Is the voter unable to say that its promises of the epoch are over? One whose directory was wiped cannot
 * say anything. */
static bool voter_bound(const struct sim *s, uint64_t id, uint64_t epoch)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct node_seen *v = &s->check->nodes[i];

        if (v->id == id)
            return v->promised_epoch == epoch && v->promised_to_ms >= s->world.now_ms;
    }
    return true;
}

/* Nobody who may be granted the lock can ask for it. */
static bool failsafe_bound(const struct sim *s, uint64_t epoch)
{
    const struct state_failsafe *record = &s->check->failsafe;
    unsigned bound = 0;

    for (unsigned i = 0; i < record->ids_nr; i++)
        bound += voter_bound(s, record->ids[i], epoch);
    return record->ids_nr > 0 && bound == record->ids_nr;
}

/* S10, S11: a node is open only while promises of its epoch keep any majority of voters from ending it, by
 * the world's clock, or, in failsafe mode, keep everybody from taking the lock. In pause the holder says in the log
 * that it does not enforce that. */
static void check_promises(struct sim *s, const struct sim_node *n)
{
    const struct sim_check *c = s->check;
    unsigned bound = 0, voters = 0;

    if (c->lock.epoch == n->pg.epoch && c->lock.unenforced)
        return;
    for (unsigned i = 0; i < c->membership.n; i++) {
        if (c->membership.servers[i].role != ENGINE_VOTER)
            continue;
        voters++;
        bound += voter_bound(s, c->membership.servers[i].id, n->pg.epoch);
    }
    if ((voters - bound) * 2 <= voters)
        return;
    if (failsafe_bound(s, n->pg.epoch))
        s->stats.situations[SIM_FAILSAFE_USED]++;
    else
        sim_fail(s, "S10: %s is open in epoch %" PRIu64 ", but only %u of %u voters are bound by a promise",
                 n->name, n->pg.epoch, bound, voters);
}

static bool listed(const struct state_sync *sync, const char *name)
{
    for (unsigned i = 0; i < sync->standbys_nr; i++) {
        if (strcmp(sync->standbys[i], name) == 0)
            return true;
    }
    return false;
}

/* S13: every set of standbys that suffices for a promotion has one with all that was acknowledged in synchronous
 * mode. So those that lack something are at most as many as the record asks for besides the candidate. One whose
 * data is just being replaced can neither be promoted nor vouch for anybody. No set can help what a disk
 * loses: S3 judges the election that follows. */
static void check_sync(struct sim *s)
{
    struct sim_check *c = s->check;
    unsigned lacking = 0;
    char names[256] = "";

    c->sync_changed = false;
    c->sync_judged = s->clients.acked_sync;
    if (!c->sync.active || s->clients.forgiven)
        return;
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct sim_node *n = &s->nodes[i];

        if (!listed(&c->sync, n->name) || n->pg.data.kind != PG_DATA_USED ||
            sim_wal_has(&s->wals, sim_pg_durable(&n->pg), c->sync_judged) ||
            sim_wal_has(&s->wals, n->pg.data.undamaged, c->sync_judged))
            continue;
        lacking++;
        snprintf(names + strlen(names), sizeof(names) - strlen(names), " %s", n->name);
    }
    if (lacking > c->sync.quorum)
        sim_fail(s, "S13: any %u standbys of the synchronous set suffice for a promotion, and%s lack what was acknowledged",
                 c->sync.quorum + 1, names);
}

/* S22: at most one node answers GET /primary with 200. */
static void check_routing(struct sim *s)
{
    const struct sim_node *leader = NULL;
    unsigned leading = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++)
        leading += s->check->nodes[i].leads;
    for (unsigned i = 0; i < s->nodes_nr && leading > 1; i++) {
        const struct sim_node *n = &s->nodes[i];

        if (!s->check->nodes[i].leads || !acts(n) || s->world.now_ms < n->agent_frozen_until_ms ||
            sim_check_old_side(n) || !agent_is_leader(n->agent)) /* its lease may have ended since */
            continue;
        if (leader != NULL)
            sim_fail(s, "S22: %s and %s both answer as the primary", leader->name, n->name);
        leader = n;
    }
}

static bool removed(const struct sim_check *c, uint64_t id)
{
    for (unsigned i = 0; i < c->membership.n; i++) {
        if (c->membership.servers[i].id == id)
            return false;
    }
    return id != 0 && c->membership.n > 0;
}

/* R2: the others are gone for good, as the operator has said. Come back together they are a majority of what was,
 * and still go on with nothing; a lease that ran when it was said runs out. */
static void check_outside(struct sim *s, const struct sim_node *n)
{
    if (s->world.now_ms > s->check->recovered_ms + s->check->ttl_ms + lease_allowance_ms(s->check->ttl_ms))
        sim_fail(s, "R2: %s is open, and the cluster was recovered without it", n->name);
}

bool sim_check_old_side(const struct sim_node *n)
{
    return n->revert.stale || (n->sim->check->taker != NULL && n->sim->check->nodes[n->index].outside);
}

/* S85: the old side stops at the first contact. A node dials at least so often. */
static void check_old_side(struct sim *s, const struct sim_node *n, bool open)
{
    enum { CONTACT_MS = 8000 };
    struct node_seen *seen = &s->check->nodes[n->index];
    const struct sim_node *taker = s->check->taker;

    if (!n->agent_up || !taker->agent_up || !sim_reachable(s, n->index, taker->index) ||
        !sim_reachable(s, taker->index, n->index))
        seen->apart_ms = s->world.now_ms;
    if (open && s->world.now_ms > seen->apart_ms + CONTACT_MS)
        sim_fail(s, "S85: %s is open, although it is in contact with %s, which has taken over", n->name, taker->name);
}

/* S86 */
static void check_commits_kept(struct sim_node *n, const struct pg_order *order)
{
    struct sim *s = n->sim;
    const struct sim_node *from = sim_node_named(s, order->upstream.name);
    struct sim_pos own = sim_pg_pos(&n->pg);

    if (s->check->nodes[n->index].recalled && from != NULL && (order->kind == PG_ORDER_REWIND || order->kind == PG_ORDER_CLONE) &&
        !sim_wal_has(&s->wals, n->pg.salvaged, own) &&
        own.lsn >= sim_wal_common(&s->wals, own, sim_pg_pos(&from->pg)).lsn + SIM_PG_RECORD)
        sim_fail(s, "S86: %s discards commits that %s lacks since the takeover", n->name, from->name);
}

void sim_check_step(struct sim *s)
{
    struct sim_check *c = s->check;

    check_one_writer(s);
    check_routing(s);
    sim_one_disk_step(s);
    sim_second_copy_step(s);
    if (c->sync_changed || c->sync_judged.lsn != s->clients.acked_sync.lsn ||
        c->sync_judged.branch != s->clients.acked_sync.branch)
        check_sync(s);
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_node *n = &s->nodes[i];
        bool open = n->up && sim_pg_accepts(&n->pg);

        if (c->nodes[i].recalled && !c->nodes[i].outside && sim_primary(s) != NULL && sim_follows(n, sim_primary(s)))
            c->nodes[i].recalled = false;
        /* An operator who overrides the election or the mode answers for an unfenced primary, and ends it. */
        if (n->revert.stale)
            sim_revert_check(n);
        else if (sim_check_old_side(n))
            check_old_side(s, n, open);
        else if (sim_check_unfenced(n) && (s->clients.forgiven || !c->sync.active))
            sim_kill_postgres(n);
        else if (sim_check_unfenced(n))
            s->stats.situations[SIM_UNFENCED_REPLACED] += c->lock.epoch > n->pg.epoch && (s->moments & 1u << SIM_GRANTED) != 0;
        else if (open && acts(n) && c->nodes[i].outside)
            check_outside(s, n);
        else if (open && acts(n))
            check_promises(s, n);
        if (open == c->nodes[i].open)
            continue;
        c->nodes[i].open = open;
        sim_mix(s, (uint64_t)i << 1 | open);
        sim_moment(s, open ? SIM_OPENED : SIM_CLOSED);
        if (!open)
            sim_one_disk_closed(n);
        sim_note(s, n, open ? "OPEN: epoch %" PRIu64 ", timeline %u" : "CLOSED: epoch %" PRIu64 ", timeline %u",
                 n->pg.epoch, (unsigned)n->pg.facts.timeline);
        s->stats.situations[SIM_PRIMARY_NOT_RAFT_LEADER] += open && sim_raft_leader(s) != n;
        s->stats.situations[SIM_NONVOTER_OPENED] += open && !sim_check_votes(n);
        if (open && !c->nodes[i].outside && removed(c, c->nodes[i].id) && n->pg.epoch == c->lock.epoch &&
            c->lock.granted_index > c->membership.index)
            sim_fail(s, "S16: %s opens PostgreSQL, and was no member when it got the lock", n->name);
    }
}

/* ---- what one node applied ---- */

/* S9: epochs only grow, and one epoch has one holder, whoever tells of it. */
static void check_lock(struct sim_node *n, const struct state *state)
{
    struct sim *s = n->sim;
    struct node_seen *seen = &s->check->nodes[n->index];
    uint64_t *holder, who;

    if (state->lock.epoch < seen->epoch)
        sim_fail(s, "S9: %s saw epoch %" PRIu64 " after %" PRIu64, n->name, state->lock.epoch, seen->epoch);
    seen->epoch = state->lock.epoch;
    if (state->lock.epoch == 0)
        return;
    who = hash_text(state->lock.incarnation, state->lock.holder);
    holder = list_at(&s->check->holders, state->lock.epoch);
    if (*holder != 0 && *holder != who)
        sim_fail(s, "S9: epoch %" PRIu64 " has two holders, one is %s", state->lock.epoch, state->lock.holder);
    *holder = who;
}

/* S14: one version is one text, and no node goes back. */
static void check_config(struct sim_node *n, const struct state *state)
{
    struct sim *s = n->sim;
    struct node_seen *seen = &s->check->nodes[n->index];
    uint64_t *known, hash;

    if (state->config.version == seen->config_version)
        return;
    if (state->config.version < seen->config_version)
        sim_fail(s, "S14: %s went back from config version %" PRIu64 " to %" PRIu64, n->name,
                 seen->config_version, state->config.version);
    seen->config_version = state->config.version;
    hash = hash_text(0, state->config.json);
    known = list_at(&s->check->configs, state->config.version);
    if (*known != 0 && *known != hash)
        sim_fail(s, "S14: config version %" PRIu64 " has two texts", state->config.version);
    *known = hash;
}

/* S18: the cluster is initialised once. */
static void check_system_id(struct sim_node *n, const struct state *state)
{
    struct sim_check *c = n->sim->check;

    if (state->cluster.system_id == 0 || state->transition.upgrade.committed != 0) /* see sim_upgrade.c */
        return;
    if (c->system_id != 0 && c->system_id != state->cluster.system_id)
        sim_fail(n->sim, "S18: %s has another system identifier", n->name);
    c->system_id = state->cluster.system_id;
}

/* S23: an order that is over is never pending again. */
static void check_request(struct sim *s, const struct state *state)
{
    struct sim_check *c = s->check;

    if (c->request_id != 0 && c->request_id != state->request.id) {
        *list_at(&c->ended, c->ended_nr) = c->request_id;
        c->ended_nr++;
        s->stats.situations[SIM_SWITCHOVER_REFUSED] +=
            state->request.last_id == c->request_id && strncmp(state->request.last_reason, "done", 4) != 0;
    }
    if (state->request.id != 0 && state->request.id != c->request_id) {
        for (size_t i = 0; i < c->ended_nr; i++) {
            if (*list_at(&c->ended, i) == state->request.id)
                sim_fail(s, "S23: order %" PRIu64 " is pending again", state->request.id);
        }
        sim_moment(s, SIM_REQUESTED);
    }
    c->request_id = state->request.id;
}

/* S10: the lock is taken away, or in failsafe mode granted to another, only when no lease of its epoch runs any more, by
 * the world's clock. Holds whatever the holder does meanwhile: it might be frozen, and open when it thaws. */
static void check_lease_over(struct sim *s, const struct state_lock *lock)
{
    const struct sim_check *c = s->check;

    if (!lock->released && c->leased_epoch == lock->epoch && c->leased_to_ms > s->world.now_ms)
        sim_fail(s, "S10: epoch %" PRIu64 " of %s was ended %" PRIu64 " ms before its lease", lock->epoch,
                 lock->holder, c->leased_to_ms - s->world.now_ms);
}

/* S12: candidates measure what they lack against the position that the lock was released with. */
static void check_released(struct sim *s, const struct state_lock *lock)
{
    for (unsigned i = 0; i < s->nodes_nr && lock->released && lock->release_lsn != 0; i++) {
        const struct sim_pg *pg = &s->nodes[i].pg;

        if (strcmp(s->nodes[i].name, lock->holder) == 0 && pg->data.kind == PG_DATA_USED &&
            pg->data.flush_lsn > lock->release_lsn + 8 * SIM_PG_RECORD)
            sim_fail(s, "S12: %s released the lock at %" PRIu64 ", and has written up to %" PRIu64, lock->holder,
                     lock->release_lsn, pg->data.flush_lsn);
    }
}

/* By the world's facts, and by its own word on what only an agent knows, such as a promotion that has just failed. */
static bool eligible(const struct sim *s, const struct sim_node *n)
{
    const struct sim_check *c = s->check;

    return n->agent_up && n->pg.server == SIM_SERVER_UP && n->pg.recovery && !n->config.tags.nofailover &&
           sim_check_member(n) && strcmp(n->name, c->lock.holder) != 0 && (!c->sync.active || listed(&c->sync, n->name)) &&
           agent_self(n->agent)->can_lead && !n->guard.dead && state_failsafe_allows(dcs_state(n->dcs), c->nodes[n->index].id);
}

/* Nothing has hit anybody but the former holder since well before its lock was free. */
static bool fair_race(struct sim *s)
{
    const struct sim_check *c = s->check;
    const struct sim_node *former = sim_node_named(s, c->lock.holder);

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        for (unsigned k = 0; k < s->nodes_nr; k++) {
            bool gone = former != NULL && !former->agent_up && (i == former->index || k == former->index);

            if (!gone && c->troubled_ms[i][k] + AFTERMATH_MS > c->freed_ms)
                return false;
        }
    }
    return s->setup.loss_permille == 0 && c->request_id == 0;
}

/* S12: the winner of a race is not behind an eligible standby that it could reach. */
static void check_winner(struct sim *s, const struct sim_node *winner)
{
    struct sim_pos won = sim_pg_pos(&winner->pg);

    if (!sim_agenda_planned(s) || !fair_race(s))
        return;
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_pos rival = s->check->nodes[i].rival;

        if (rival.branch == 0 || rival.lsn == won.lsn || i == winner->index || !eligible(s, &s->nodes[i]))
            continue;
        if (s->setup.site_mode != SITES_LABELS && (sim_site_nodes(&s->setup, winner->index) >> i & 1) == 0)
            continue; /* S81 and S84 come first, and S3 judges the loss */
        s->stats.situations[SIM_RACE_JUDGED]++;
        if (sim_wal_has(&s->wals, rival, won))
            sim_fail(s, "S12: %s got the lock, and lacks %" PRIu64 " bytes that %s has", winner->name, rival.lsn - won.lsn,
                     s->nodes[i].name);
    }
}

static void note_rivals(struct sim *s)
{
    s->check->freed_ms = s->world.now_ms;
    for (unsigned i = 0; i < s->nodes_nr; i++)
        s->check->nodes[i].rival = eligible(s, &s->nodes[i]) ? sim_pg_durable(&s->nodes[i].pg) : (struct sim_pos){0};
}

/* It must be able to take the lock all along. */
static void note_rival(struct sim_node *n)
{
    struct sim_check *c = n->sim->check;

    if (c->lock.phase == LOCK_FREE && c->nodes[n->index].rival.branch != 0 && (!eligible(n->sim, n) || dcs_bound(n->dcs)))
        c->nodes[n->index].rival = (struct sim_pos){0};
}

static void note_lock(struct sim *s, const struct state_lock *lock)
{
    const struct state_lock *was = &s->check->lock;

    if (was->epoch != lock->epoch) {
        if (was->phase == LOCK_FREE) {
            check_lease_over(s, was);
            check_winner(s, sim_node_named(s, lock->holder));
        }
        sim_moment(s, SIM_GRANTED);
        s->check->granted_ms = s->world.now_ms;
    } else if (was->phase == lock->phase) {
        return;
    }
    sim_note(s, NULL, "LOCK %s: epoch %" PRIu64 " of %s%s%s", lock_phase_name(lock->phase), lock->epoch,
             lock->holder, lock->phase == LOCK_FREE && lock->successor[0] != 0 ? ", to " : "",
             lock->phase == LOCK_FREE ? lock->successor : "");
    if (lock->phase == LOCK_SEALED)
        sim_moment(s, SIM_SEALED);
    if (lock->phase != LOCK_FREE)
        return;
    if (s->check->failsafe.ids_nr == 0)
        check_lease_over(s, lock);
    check_released(s, lock);
    note_rivals(s);
    sim_clients_freed(s, lock);
    sim_moment(s, lock->released ? SIM_RELEASED : SIM_FREED);
    s->stats.situations[lock->released ? SIM_FAILOVER_BY_RELEASE : SIM_FAILOVER_BY_SEAL]++;
}

/* S58 and S59, before the new lock record is noted. Clocks differ by 1 %. */
static void check_fractional_ttl(struct sim *s, const struct state *state)
{
    const struct sim_check *c = s->check;
    bool taken = state->lock.granted_index == state->index && c->lock.epoch != 0 && !c->lock.released;

    if (state->lock.ttl_ms % 1000 != 0 && (!state->fractional_ttl || state->cluster.format < 3))
        sim_fail(s, "S59: the lease has a fraction that nobody has set, or older releases may still join");
    if (taken && !(c->sync.active && state_sync_has(state, state->lock.holder)) &&
        s->world.now_ms + 10 + c->lock.ttl_ms < c->freed_ms + 1000)
        sim_fail(s, "S58: %s is not synchronous, and got the lock %" PRIu64 " ms after a lease of %" PRIu32 " ms",
                 state->lock.holder, s->world.now_ms - c->freed_ms, c->lock.ttl_ms);
}

static void say_sync(const struct sim *s, const struct state_sync *sync)
{
    char names[256] = "";

    for (unsigned i = 0; s->trace && i < sync->standbys_nr; i++)
        snprintf(names + strlen(names), sizeof(names) - strlen(names), " %s", sync->standbys[i]);
    sim_note(s, NULL, "SET of %s, quorum %" PRIu32 ":%s", sync->active ? sync->primary : "nobody", sync->quorum, names);
}

/* A candidate has recorded the first set after the mode was switched on, and has given up before any commit. */
static bool takes_back_unused_set(const struct sim *s, const struct state *state)
{
    struct sim_pos began = s->check->sync_began, acked = s->clients.acked_sync;

    return state->lock.phase == LOCK_FREE && state->sync_before_epoch == state->lock.epoch &&
           !state->sync_before.active && acked.branch == began.branch && acked.lsn == began.lsn;
}

/* Somebody applied what nobody had applied before. */
static void check_newest(struct sim_node *n, const struct state *state)
{
    struct sim *s = n->sim;
    struct sim_check *c = s->check;
    const struct dynconf *dynconf = agent_dynconf(n->agent);
    uint64_t sync_hash = state->sync.quorum;

    c->index = state->index;
    if (state->config.version > c->config_version) {
        *list_at(&c->before, state->config.version) = c->config_version;
        sim_moment(s, SIM_CONFIGURED);
    }
    c->config_version = state->config.version;
    if (state->lock.unenforced != c->lock.unenforced)
        sim_moment(s, SIM_MARKED);
    c->failsafe = state->failsafe;
    c->failsafe.names = NULL; /* the state's */
    if (state->lock.granted_index == state->index && state->sync.active && !c->failover_requested &&
        !c->heir_awaited && /* only that member has the data of the restore or rollback, so there is no election */
        sync_admission(state, state->lock.holder) > state->sync.version)
        sim_fail(s, "S13: %s was elected as synchronous after it had lost its Raft directory", state->lock.holder);
    if (state->lock.granted_index == state->index && !c->failover_requested && !c->heir_awaited)
        sim_sites_granted(s, state, dynconf, c->lock.holder);
    sim_lag_applied(s, state, state->lock.granted_index == state->index && !c->failover_requested && !c->heir_awaited);
    c->heir_awaited = state->transition.heir[0] != 0;
    c->failover_requested = state->request.id != 0 && state->request.kind == REQUEST_FAILOVER;
    check_fractional_ttl(s, state);
    note_lock(s, &state->lock);
    sim_commands_applied(s, state);
    sim_restore_applied(s, state);
    sim_scrub_applied(s, state);
    c->lock = state->lock;
    check_request(s, state);
    if (state->request.last_id != 0 && strncmp(state->request.last_reason, "done", 4) == 0)
        s->stats.situations[SIM_SWITCHED_OVER] += state->lock.granted_index == state->index;
    for (unsigned i = 0; i < state->sync.standbys_nr; i++)
        sync_hash = hash_text(sync_hash, state->sync.standbys[i]);
    if (sync_hash != c->sync_hash)
        sim_moment(s, SIM_SYNCED);
    if (state->sync.version != c->sync.version) {
        s->stats.situations[SIM_SYNC_SWITCHED] += c->sync.version != 0 && c->sync.active != state->sync.active;
        if (!c->sync.active)
            c->sync_began = s->clients.acked_sync;
        if (!state->sync.active && s->clients.acked_sync.branch != 0 && c->sync_off_index < c->sync.version &&
            !takes_back_unused_set(s, state))
            sim_fail(s, "S13: the synchronous set was given up, and nobody has switched the mode off");
        say_sync(s, &state->sync);
        if (!c->sync.active)
            c->sync_epoch = state->lock.epoch;
        c->sync = state->sync;
        c->sync_changed = true;
        if (!c->sync.active)
            sim_clients_asynchronous(s);
    }
    c->sync_hash = sync_hash;
    if (dynconf->pause && !c->paused)
        c->paused_ms = s->world.now_ms;
    c->paused = dynconf->pause;
    if (c->ttl_ms != 0 && c->ttl_ms != dynconf->ttl_ms && state->lock.phase == LOCK_HELD)
        s->stats.situations[SIM_TTL_CHANGED_HELD]++;
    c->ttl_ms = dynconf->ttl_ms;
}

/* S15: same commands at the same index; one Raft leader per term. */
static void check_applied(struct sim_node *n, const struct state *state)
{
    struct sim *s = n->sim;
    struct node_seen *seen = &s->check->nodes[n->index];
    uint64_t *digest;

    if (state->index == seen->index)
        return;
    if (state->index < seen->index)
        sim_fail(s, "S15: %s went back from log index %" PRIu64 " to %" PRIu64, n->name, seen->index,
                 state->index);
    seen->index = state->index;
    digest = list_at(&s->check->digests, state->index);
    if (*digest != 0 && *digest != (state->digest | 1))
        sim_fail(s, "S15: %s has another state at log index %" PRIu64 " than others had", n->name, state->index);
    *digest = state->digest | 1;
    sim_mix(s, state->digest ^ state->index << 8 ^ n->index);
    check_lock(n, state);
    check_config(n, state);
    check_system_id(n, state);
    if (agent_dynconf(n->agent)->sync_mode == SYNC_OFF && state->index > s->check->sync_off_index)
        s->check->sync_off_index = state->index;
    if (state->index > s->check->index)
        check_newest(n, state);
}

static uint64_t leader_life(const struct sim_node *n)
{
    return n->lives * SIM_NODES_MAX + n->index;
}

/* S15: a term has one leader, and in one life only: after a restart it must win another term. */
static void check_raft(struct sim_node *n)
{
    const struct engine *e = dcs_engine(n->dcs);
    struct sim_check *c = n->sim->check;
    uint64_t *leader;

    if (e == NULL || engine_state(e) != ENGINE_LEADER)
        return;
    leader = list_at(&c->leaders, engine_term(e));
    if (*leader != 0 && *leader != leader_life(n))
        sim_fail(n->sim, "S15: Raft term %" PRIu64 " is led by %s in its life %" PRIu64 " and was led by %s in its "
                 "life %" PRIu64, engine_term(e), n->name, n->lives, n->sim->nodes[*leader % SIM_NODES_MAX].name,
                 *leader / SIM_NODES_MAX);
    /* S16: who votes for a later term has the removal, or takes no part in a majority. */
    if (*leader == 0 && engine_term(e) > c->membership_term && removed(c, dcs_identity(n->dcs)->id))
        sim_fail(n->sim, "S16: %s leads Raft in term %" PRIu64 " and was removed before", n->name, engine_term(e));
    if (*leader == 0) {
        sim_note(n->sim, n, "Raft leader of term %" PRIu64, engine_term(e));
        sim_moment(n->sim, SIM_ELECTED);
        n->sim->stats.situations[SIM_WITNESS_LED] += n->config.witness;
    }
    *leader = leader_life(n);
    if (engine_term(e) > c->term)
        c->term = engine_term(e);
}

static bool votes_in(const struct engine_configuration *c, uint64_t id)
{
    for (unsigned i = 0; i < c->n; i++) {
        if (c->servers[i].id == id)
            return c->servers[i].role == ENGINE_VOTER;
    }
    return false;
}

/* S16: a node without its Raft directory has forgotten what it voted for: it must be somebody else. */
static void note_id(struct sim_node *n)
{
    struct sim_check *check = n->sim->check;
    uint64_t id = dcs_identity(n->dcs)->id;

    if (check->nodes[n->index].id == id)
        return;
    check->nodes[n->index].id = id;
    for (size_t i = 0; i < check->lost_nr; i++) {
        if (*list_at(&check->lost, i) == id)
            sim_fail(n->sim, "S16: %s has lost its Raft directory and is back as the same voter", n->name);
    }
}

/* S16: one voter at a time comes or goes, so the majorities before and after have one in common. */
static void check_change(struct sim *s, const struct engine_configuration *from, const struct engine_configuration *to)
{
    unsigned changes = 0;

    for (unsigned i = 0; i < from->n; i++)
        changes += from->servers[i].role == ENGINE_VOTER && !votes_in(to, from->servers[i].id);
    for (unsigned i = 0; i < to->n; i++)
        changes += to->servers[i].role == ENGINE_VOTER && !votes_in(from, to->servers[i].id);
    if (from->n > 0 && changes > 1)
        sim_fail(s, "S16: %u voters come or go at once, at log index %" PRIu64, changes, to->index);
}

/* S16: what is committed is not taken for a change under way, or for another entry: the next change would fail, or
 * drop a member. (C1 in docs/internals/raft-storage.md) */
static void check_latest(struct sim_node *n)
{
    const struct engine *e = dcs_engine(n->dcs);
    uint64_t latest = engine_latest_configuration(e)->index, applied = engine_applied_configuration(e)->index;

    if (latest != applied && latest <= engine_applied_index(e))
        sim_fail(n->sim, "S16: %s has applied the membership of log index %" PRIu64 ", and Raft goes by that of %" PRIu64,
                 n->name, applied, latest);
}

static void say_members(const struct sim_node *n, const struct engine_configuration *c)
{
    const struct sim *s = n->sim;
    char names[128] = "";

    for (unsigned i = 0; i < c->n; i++) {
        for (unsigned k = 0; k < s->nodes_nr; k++) {
            if (s->check->nodes[k].id == c->servers[i].id)
                snprintf(names + strlen(names), sizeof(names) - strlen(names), " %s%s", s->nodes[k].name,
                         c->servers[i].role == ENGINE_VOTER ? "" : "(no vote)");
        }
    }
    sim_note(s, n, "MEMBERS at log index %" PRIu64 ":%s", c->index, names);
}

static void note_membership(struct sim_node *n)
{
    const struct engine_configuration *c = engine_applied_configuration(dcs_engine(n->dcs));
    struct sim_check *check = n->sim->check;

    note_id(n);
    check_latest(n);
    check->changing = check->changing || engine_latest_configuration(dcs_engine(n->dcs))->index > check->membership.index;
    if (c->index <= check->membership.index)
        return;
    check_change(n->sim, &check->membership, c);
    n->sim->stats.memberships += check->membership.index != 0;
    check->membership_term = check->term;
    /* A majority of the present voters has all that came before, whoever once came back without some of it. */
    for (unsigned i = 0; i < n->sim->nodes_nr; i++)
        check->nodes[i].lacks_from = check->nodes[i].lacks_to = 0;
    check->membership = *c;
    check->changing = engine_latest_configuration(dcs_engine(n->dcs))->index > c->index;
    say_members(n, c);
    sim_moment(n->sim, SIM_REGROUPED);
    for (unsigned i = 0; i < n->sim->nodes_nr; i++) {
        if (!check->nodes[i].wiped || !sim_check_votes(&n->sim->nodes[i]))
            continue;
        check->nodes[i].wiped = false;
        n->sim->stats.situations[SIM_WIPED_RETURNED]++;
    }
}

static void note_promise(struct sim_node *n)
{
    const struct lease_voter *v = dcs_lease_voter(n->dcs);
    struct node_seen *seen = &n->sim->check->nodes[n->index];
    uint64_t end;

    if (v->promised_to_ms == 0 || v->epoch < seen->promised_epoch ||
        (v->promised_to_ms == seen->promise_ms && n->lives == seen->promise_life && v->epoch == seen->promised_epoch))
        return;
    seen->promise_ms = v->promised_to_ms;
    seen->promise_life = n->lives;
    end = sim_world_of(n, v->promised_to_ms + lease_allowance_ms(v->ttl_ms));
    if (v->epoch > seen->promised_epoch || end > seen->promised_to_ms)
        seen->promised_to_ms = end;
    seen->promised_epoch = v->epoch;
}

static void note_lease(struct sim_node *n)
{
    struct sim_check *c = n->sim->check;
    uint64_t epoch = dcs_lease_holding(n->dcs), end_ms;

    if (epoch < c->leased_epoch || epoch == 0 || !dcs_lease_counted(n->dcs))
        return;
    if (epoch == c->leased_epoch && dcs_lease_until(n->dcs) == c->leased_local_ms)
        return;
    c->leased_local_ms = dcs_lease_until(n->dcs);
    end_ms = sim_world_of(n, c->leased_local_ms);
    if (epoch > c->leased_epoch || end_ms > c->leased_to_ms)
        c->leased_to_ms = end_ms;
    c->leased_epoch = epoch;
}

/* S28: a restarted voter waits for the record's ttl, and no longer. */
static void check_lease_length(struct sim *s)
{
    const struct sim_check *c = s->check;

    if (c->lock.phase != LOCK_FREE && c->leased_epoch == c->lock.epoch &&
        c->leased_to_ms > s->world.now_ms + c->lock.ttl_ms + lease_allowance_ms(c->lock.ttl_ms))
        sim_fail(s, "S28: the lease of %s runs for %" PRIu64 " ms, but the lock record's ttl is %" PRIu32 " ms",
                 c->lock.holder, c->leased_to_ms - s->world.now_ms, c->lock.ttl_ms);
}

static bool lacks(const struct sim *s, uint64_t id, uint64_t index)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct node_seen *seen = &s->check->nodes[i];

        if (seen->id == id)
            return seen->lacks_from <= index && index <= seen->lacks_to;
    }
    return false;
}

/* S15: what is committed was on the disks of a majority of voters. Who comes back without it, did not have it
 * then either. Raft counts by a new membership before that is committed: a majority of one voter less may be just half
 * of these. */
static void check_kept(struct sim *s, uint64_t index)
{
    const struct sim_check *c = s->check;
    unsigned voters = 0, lacking = 0;

    for (unsigned i = 0; i < c->membership.n; i++) {
        if (c->membership.servers[i].role != ENGINE_VOTER)
            continue;
        voters++;
        lacking += lacks(s, c->membership.servers[i].id, index);
    }
    if (!c->any_wiped && lacking * 2 >= voters + c->changing && voters > 0)
        sim_fail(s, "S15: entry %" PRIu64 " was committed, and %u of %u voters came back without it", index, lacking,
                 voters);
}

/* Its log as a restart shows it: what was on the disk. */
static void check_log(struct sim_node *n)
{
    struct node_seen *seen = &n->sim->check->nodes[n->index];
    uint64_t last = engine_last_index(dcs_engine(n->dcs));
    const struct sim_setup *setup = &n->sim->setup;
    bool first = !seen->looked;

    seen->looked = true;
    if (first && !seen->wiped && last < seen->applied)
        sim_fail(n->sim, "S15: %s comes back with %" PRIu64 " log entries and had applied %" PRIu64, n->name,
                 last, seen->applied);
    if (dcs_state(n->dcs)->index > seen->applied)
        seen->applied = dcs_state(n->dcs)->index;
    if (!first || last >= n->sim->check->index)
        return;
    /* L9: the audit sees that it has caught up. */
    n->sim->stats.situations[SIM_SNAPSHOT_NEEDED] += setup->snapshot_entries != 0 && setup->whole_log == 0 &&
                                                     n->sim->check->index > last + 2 * setup->snapshot_entries;
    seen->lacks_from = last + 1;
    seen->lacks_to = n->sim->check->index;
    check_kept(n->sim, seen->lacks_from);
}

/* Until it is taken in anew, which one that was new already need not be told to ask for. */
static bool is_outside(struct sim_node *n)
{
    struct node_seen *seen = &n->sim->check->nodes[n->index];
    const struct identity *id = dcs_identity(n->dcs);

    if (seen->outside && id->joined && id->generation >= n->sim->check->generation)
        seen->outside = false;
    return seen->outside;
}

/* S35: only an older file lets a node form a second cluster, and then it has no connection to the first. */
static bool is_second_cluster(struct sim_node *n)
{
    const struct identity *id = dcs_identity(n->dcs);
    struct sim_check *c = n->sim->check;
    struct dcs_peer peers[MEMBERS_MAX];

    if (!id->joined || id->founders_nr != 1)
        return false;
    if (c->lone_founder == 0)
        c->lone_founder = id->incarnation;
    if (c->lone_founder == id->incarnation)
        return false;
    c->nodes[n->index].outside = true;
    if (!n->config.raft.auto_bootstrap)
        sim_fail(n->sim, "S35: %s forms a second cluster, although init or join wrote its file", n->name);
    for (unsigned i = dcs_peers(n->dcs, peers, MEMBERS_MAX); i-- > 0;) {
        if (peers[i].info->connected && peers[i].info->joined)
            sim_fail(n->sim, "S35: %s of a second cluster is connected to %s", n->name, peers[i].info->name);
    }
    return true;
}

void sim_check_node(struct sim_node *n)
{
    n->sim->check->nodes[n->index].leads = agent_is_leader(n->agent);
    if (n->revert.stale || is_second_cluster(n))
        return;
    if (is_outside(n))
        return; /* its log is of another generation */
    sim_revert_check_intact(n);
    note_rival(n);
    note_promise(n); /* also one that it gave just before its disk failed */
    if (dcs_ready(n->dcs)) {
        check_log(n);
        check_applied(n, dcs_state(n->dcs));
        check_raft(n);
        note_membership(n);
        note_lease(n);
        check_lease_length(n->sim);
    }
}

/* ---- orders ---- */

/* S24: in pause nothing happens to PostgreSQL but what an operator ordered, and what was on its way when
 * the pause was committed: a grant that was asked for by then may still be used. */
static bool allowed_in_pause(const struct sim *s, const struct state *state, uint64_t epoch)
{
    char words[64];

    snprintf(words, sizeof(words), "has the lock in epoch %" PRIu64, epoch);
    return !s->check->paused || s->world.now_ms < s->check->paused_ms + IN_FLIGHT_MS ||
           s->check->granted_ms < s->check->paused_ms + IN_FLIGHT_MS || state->request.id != 0 || strstr(state->request.last_reason, words) != NULL;
}

void sim_check_order(struct sim_node *n, const struct pg_order *order)
{
    struct sim *s = n->sim;
    const struct state *state = dcs_state(n->dcs);
    bool opens = order->kind == PG_ORDER_PROMOTE || order->kind == PG_ORDER_START_PRIMARY;

    if (s->check->nodes[n->index].outside || n->revert.stale)
        return; /* judged when it opens */
    check_commits_kept(n, order);
    if (opens && order->epoch < s->check->lock.epoch)
        sim_fail(s, "S9: %s opens PostgreSQL in epoch %" PRIu64 ", which is over: %" PRIu64 " was granted",
                 n->name, order->epoch, s->check->lock.epoch);
    if (opens && agent_lease_left_ms(n->agent) == 0)
        sim_fail(s, "S11: %s opens PostgreSQL without a lease", n->name);
    if (opens && !n->watchdog_fed)
        sim_fail(s, "S21: %s opens PostgreSQL without its watchdog", n->name);
    if (order->kind == PG_ORDER_PROMOTE) {
        sim_moment(s, SIM_PROMOTING);
        /* S12: never a node that must not lead. */
        if (n->config.tags.nofailover)
            sim_fail(s, "S12: %s is promoted, although it is tagged not to be", n->name);
        if (agent_dynconf(n->agent)->pause && !allowed_in_pause(s, state, order->epoch))
            sim_fail(s, "S24: %s is promoted in pause, and nobody ordered it", n->name);
    }
    if (order->kind == PG_ORDER_INITDB && s->check->system_id != 0)
        sim_fail(s, "S18: %s initialises a cluster that exists", n->name);
    if (order->kind == PG_ORDER_REWIND && agent_dynconf(n->agent)->pause && n->restart_ms < s->check->paused_ms &&
        !allowed_in_pause(s, state, state->lock.epoch))
        sim_fail(s, "S24: %s rewinds its data in pause", n->name);
    if (order->kind == PG_ORDER_CLONE && order->may_replace && strcmp(order->upstream.name, n->name) == 0)
        sim_fail(s, "S17: %s replaces its data by a copy of itself", n->name);
}

void sim_check_fatal(struct sim_node *n, int err, const char *errmsg)
{
    const struct node_seen *seen = &n->sim->check->nodes[n->index];

    if (err == ERR_EXISTS && seen->wiped)
        return; /* the others heard its former self a moment ago: started again a little later */
    if ((err == ERR_IO && n->disk_failed) || (err == ERR_NOSPACE && n->disk_full) || (err == ERR_CORRUPT && n->damaged) ||
        (err == ERR_NEWER && n->outdated))
        return;
    sim_fail(n->sim, "S15: %s cannot go on (%s): %s", n->name, err_text(err), errmsg);
}

bool sim_check_member(const struct sim_node *n)
{
    const struct sim_check *c = n->sim->check;

    return c->nodes[n->index].id != 0 && !removed(c, c->nodes[n->index].id);
}

void sim_check_trouble(struct sim *s, const struct sim_node *n, const struct sim_node *other, uint64_t ms)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        uint64_t *until_ms = &s->check->troubled_ms[i][other == NULL ? i : other->index];

        if ((n == NULL || n->index == i) && *until_ms < s->world.now_ms + ms)
            *until_ms = s->world.now_ms + ms;
    }
}

bool sim_check_calm_since(const struct sim_node *a, const struct sim_node *b, uint64_t ms)
{
    const struct sim_check *c = a->sim->check;

    return c->troubled_ms[a->index][a->index] <= ms && c->troubled_ms[b->index][b->index] <= ms &&
           c->troubled_ms[a->index][b->index] <= ms && c->troubled_ms[b->index][a->index] <= ms;
}

bool sim_check_votes(const struct sim_node *n)
{
    const struct sim_check *c = n->sim->check;

    for (unsigned i = 0; i < c->membership.n; i++) {
        if (c->membership.servers[i].id == c->nodes[n->index].id)
            return c->membership.servers[i].role == ENGINE_VOTER;
    }
    return false;
}

bool sim_check_majority_without(const struct sim_node *n)
{
    unsigned voters = 0;

    for (unsigned i = 0; i < n->sim->nodes_nr; i++)
        voters += sim_check_votes(&n->sim->nodes[i]);
    return 2 * (voters - sim_check_votes(n)) > voters;
}

bool sim_check_intact(const struct sim *s)
{
    const struct sim_check *c = s->check;

    for (unsigned i = 0; i < c->membership.n; i++) {
        unsigned k = 0;

        while (k < s->nodes_nr && c->nodes[k].id != c->membership.servers[i].id)
            k++;
        if (k == s->nodes_nr)
            return false;
    }
    return true;
}

/* S14: a change of the configuration is accepted only on top of the version that it was made from. */
void sim_check_configured(struct sim *s, uint64_t version, uint64_t from)
{
    uint64_t before = *list_at(&s->check->before, version);

    if (version <= s->check->config_version && before != from)
        sim_fail(s, "S14: config version %" PRIu64 " was made from %" PRIu64 ", and took the place of %" PRIu64,
                 version, from, before);
}

void sim_check_wiped(struct sim_node *n, bool empty)
{
    struct sim_check *c = n->sim->check;

    if (empty) {
        if (c->nodes[n->index].id != 0 && c->nodes[n->index].id != c->nodes[n->index].abandoned_id)
            *list_at(&c->lost, c->lost_nr++) = c->nodes[n->index].id;
        c->nodes[n->index].id = c->nodes[n->index].abandoned_id = 0;
        c->nodes[n->index].outside = false;
    }
    c->nodes[n->index].wiped = c->any_wiped = true;
    c->nodes[n->index].applied = 0;
}

static void forget(struct list *l)
{
    memset(l->items, 0, l->room * sizeof(l->items[0]));
}

void sim_check_recovered(struct sim_node *survivor, const struct state *state)
{
    struct sim_check *c = survivor->sim->check;

    for (unsigned i = 0; i < survivor->sim->nodes_nr; i++) {
        struct node_seen *seen = &c->nodes[i];

        seen->lacks_from = seen->lacks_to = 0;
        if (i == survivor->index)
            continue;
        seen->outside = true;
        if (state_admission(seen->id) > state->index)
            seen->abandoned_id = seen->id;
        seen->promised_epoch = seen->promised_to_ms = 0;
    }
    /* Log indexes, terms, epochs and versions that the survivor had not heard of are given once more. So are
     * the IDs that come from those indexes; their former owners are of an older generation, and are refused (R2). */
    for (size_t i = c->lost_nr; i > 0; i--) {
        if (state_admission(*list_at(&c->lost, i - 1)) > state->index)
            *list_at(&c->lost, i - 1) = *list_at(&c->lost, --c->lost_nr);
    }
    forget(&c->digests);
    forget(&c->holders);
    forget(&c->leaders);
    forget(&c->configs);
    forget(&c->before);
    c->index = c->config_version = c->term = c->membership_term = 0;
    c->membership = (struct engine_configuration){0};
    if (c->leased_epoch != state->lock.epoch) /* the same: R1, that lease must have run out before the lock is free */
        c->leased_epoch = c->leased_to_ms = 0;
    c->lock = state->lock;
    c->sync = state->sync;
    c->failsafe = (struct state_failsafe){0};
    c->recovered_ms = survivor->sim->world.now_ms;
    c->generation = state->cluster.generation;
    c->taker = NULL;
}

void sim_check_taken_over(struct sim_node *survivor, const struct state *state)
{
    struct sim *s = survivor->sim;

    sim_check_recovered(survivor, state);
    s->check->taker = survivor;
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct node_seen *seen = &s->check->nodes[i];

        seen->recalled = i != survivor->index;
        seen->apart_ms = s->world.now_ms;
        seen->applied = 0; /* its log is set aside */
    }
}

bool sim_check_outside(const struct sim_node *n)
{
    return n->sim->check->nodes[n->index].outside;
}

void sim_check_stopped(struct sim_node *n)
{
    struct node_seen *seen = &n->sim->check->nodes[n->index];

    seen->index = seen->epoch = seen->config_version = 0;
    seen->looked = seen->leads = false;
}

void sim_check_audit(struct sim *s)
{
    uint64_t digest = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_node *n = &s->nodes[i];
        const struct state *state;

        if (!n->agent_up || !dcs_ready(n->dcs) || (s->setup.end != SIM_END_HEAL && (s->setup.end_mask >> i & 1) != 0))
            continue;
        state = dcs_state(n->dcs);
        if (state->index < s->check->index)
            sim_fail(s, "S15: %s has applied %" PRIu64 ", but %" PRIu64 " was committed", n->name, state->index,
                     s->check->index);
        if (digest != 0 && digest != state_digest(state))
            sim_fail(s, "S15: %s ends with another state than the others", n->name);
        digest = state_digest(state);
    }
}
