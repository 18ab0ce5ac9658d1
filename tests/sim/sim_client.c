#include "sim.h"
#include "sim_check.h"

#include "pgquorum/base/array.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { PATIENCE_MS = 3000, BATCH_MAX = 64, ORDERED_MS = 5000 /* longer than an order takes to the log */ };

void sim_clients_init(struct sim *s)
{
    s->clients = (struct sim_clients){.every_ms = s->setup.write_ms, .patience_ms = PATIENCE_MS};
}

void sim_clients_forgive(struct sim *s)
{
    s->clients.forgiven = true;
    s->clients.forgiven_ms = s->world.now_ms;
}

void sim_clients_recovered(struct sim *s)
{
    sim_clients_forgive(s);
    s->clients.acked_epoch = s->clients.release_epoch = 0;
    s->clients.successor[0] = 0;
}

static bool way(const struct sim *s, unsigned from, unsigned to)
{
    const struct sim_node *a = &s->nodes[from], *b = &s->nodes[to];

    return a->up && b->up && s->world.now_ms >= a->frozen_until_ms &&
           s->world.now_ms >= b->frozen_until_ms &&
           (from == to || !s->world.links[from][to].blocked);
}

void sim_clients_asynchronous(struct sim *s)
{
    s->clients.acked_sync = s->clients.read = (struct sim_pos){0};
}

uint64_t sim_clients_missing(struct sim *s, const struct sim_pg *pg)
{
    struct sim_pos there = sim_pg_pos(pg);

    if (sim_wal_has(&s->wals, there, s->clients.acked))
        return 0;
    return s->clients.acked.lsn - sim_wal_common(&s->wals, there, s->clients.acked).lsn;
}

/* ---- a server lets clients in ---- */

static void lose(struct sim_pg *pg)
{
    struct sim *s = pg->node->sim;
    struct sim_clients *c = &s->clients;
    struct sim_pos there = sim_pg_pos(pg);
    bool handed_over =
        pg->epoch == c->release_epoch + 1 && strcmp(c->successor, pg->node->name) == 0;

    /* A promotion that was frozen with its host ends after a newer primary has begun to write: what that one
     * has acknowledged is not lost, and nobody opens here for longer than until the guard or the agent runs
     * (S1 judges what is acknowledged meanwhile). */
    if (c->acked_epoch > pg->epoch)
        return;
    c->loss = (struct sim_loss){
        .at_ms = s->world.now_ms,
        .bytes = sim_clients_missing(s, pg),
        .epoch = pg->epoch,
        .node = pg->node->index,
        .synchronous = !sim_wal_has(&s->wals, there, c->acked_sync),
    };
    if (c->loss.bytes > 0) {
        c->losses++;
        c->lost_bytes += c->loss.bytes;
        sim_stop_lost(pg->node, c->loss.bytes);
        if (handed_over)
            sim_fail(s,
                     "S20: epoch %" PRIu64 " was handed over to %s, who lacks %" PRIu64
                     " acknowledged bytes",
                     c->release_epoch, pg->node->name, c->loss.bytes);
        if (c->loss.synchronous && !c->forgiven)
            sim_fail(s,
                     "S3: %s opened in epoch %" PRIu64 " without %" PRIu64
                     " bytes acknowledged in synchronous mode",
                     pg->node->name, pg->epoch,
                     c->acked_sync.lsn - sim_wal_common(&s->wals, there, c->acked_sync).lsn);
    }
    if (!sim_wal_has(&s->wals, there, c->read) && !c->forgiven)
        sim_fail(s, "S5: %s opened in epoch %" PRIu64 " without what a read had returned",
                 pg->node->name, pg->epoch);
    /* Accounted for: from here on the line goes on where this server is. */
    c->acked = sim_wal_common(&s->wals, there, c->acked);
    c->acked_sync = sim_wal_common(&s->wals, there, c->acked_sync);
    c->read = sim_wal_common(&s->wals, there, c->read);
}

/* The former primary has closed before its lock became free, unless it was unfenced. */
static bool election_has_timed_out(const struct sim_node *winner)
{
    const struct sim *s = winner->sim;
    uint64_t began_ms = s->one_disk.closed_ms;

    if (s->clients.freed_ms != 0 && s->clients.freed_ms < began_ms)
        began_ms = s->clients.freed_ms;
    return winner->agent_up && s->world.now_ms >= began_ms + agent_dynconf(winner->agent)->boot_timeout_ms;
}

void sim_clients_opened(struct sim_pg *pg)
{
    struct sim_clients *c = &pg->node->sim->clients;
    struct sim_client_of *of = &c->of[pg->node->index];

    sim_restore_opened(pg->node);
    c->was_unsure = c->was_unsure || election_has_timed_out(pg->node);
    c->freed_ms = 0;
    sim_one_disk_opened(pg->node);
    if (!sim_check_old_side(pg->node))
        lose(pg);
    /* The former primary may open once more before the order is carried out. */
    if (pg->node->sim->world.now_ms > c->forgiven_ms + ORDERED_MS && !sim_check_ordered(pg->node->sim))
        c->forgiven = false;
    *of = (struct sim_client_of){
        .next_ms = pg->node->sim->world.now_ms + c->every_ms,
        .heard_lsn = pg->data.flush_lsn,
        .side = of->side,
        .unclean_lsn = pg->crash_restart ? pg->data.flush_lsn : 0,
    };
}

/* S180. The first client reads all that the recovery has made visible, acknowledged or not. */
void sim_clients_admitted(struct sim_pg *pg)
{
    struct sim *s = pg->node->sim;
    struct sim_pos recovered = {.branch = pg->data.wal.branch, .lsn = s->clients.of[pg->node->index].unclean_lsn};

    if (pg->open && sim_check_synchronous(s) && !sim_restore_discarded(pg->node) &&
        sim_wal_has(&s->wals, recovered, s->clients.read))
        s->clients.read = recovered;
}

/* ---- commits return ---- */

void sim_clients_acknowledged(struct sim_pg *pg)
{
    struct sim *s = pg->node->sim;
    struct sim_clients *c = &s->clients;
    struct sim_client_of *of = &c->of[pg->node->index];
    struct sim_pos end = {.branch = pg->data.wal.branch,
                          .lsn = pg->ack_lsn < of->heard_lsn ? pg->ack_lsn : of->heard_lsn};

    of->waiting_since_ms = 0;
    if (sim_check_old_side(pg->node)) /* S86 judges these commits */
        return;
    sim_one_disk_acknowledged(pg->node);
    sim_second_copy_acknowledged(pg->node);
    sim_lost_host_acknowledged(s);
    /* The operator has discarded what this primary acknowledges until it stops. An undo must return it (S46). */
    if (sim_restore_discarded(pg->node) && pg->epoch == s->restore.former_epoch) {
        if (sim_wal_has(&s->wals, end, s->restore.former))
            s->restore.former = s->restore.former_sync = end;
        return;
    }
    for (unsigned i = 0; i < s->nodes_nr && sim_check_unfenced(pg->node); i++) {
        const struct sim_pg *other = &s->nodes[i].pg;

        if (other->open && other->epoch > pg->epoch && !sim_wal_has(&s->wals, sim_pg_pos(other), end))
            sim_fail(s, "S33: %s is not fenced, and acknowledged a commit that its successor %s lacks", pg->node->name,
                     other->node->name);
    }
    if (of->stale_lsn != 0 && end.lsn > of->stale_lsn)
        sim_fail(s,
                 "S1: %s acknowledged a commit of epoch %" PRIu64
                 " that was begun after one of epoch %" PRIu64 " was acknowledged",
                 pg->node->name, pg->epoch, c->acked_epoch);
    if (pg->epoch > c->acked_epoch)
        c->acked_epoch = pg->epoch;
    if (sim_wal_has(&s->wals, c->acked, end))
        return;
    if (!sim_wal_has(&s->wals, end,
                     c->acked)) { /* it was begun in time, on a line that is given up */
        c->losses++;
        c->lost_bytes += SIM_PG_RECORD;
        if (sim_check_synchronous_in(s, pg->epoch))
            sim_fail(s,
                     "S3: %s acknowledged a synchronous commit beside the line of a newer primary",
                     pg->node->name);
        return;
    }
    c->acked = end;
    if (sim_check_synchronous(s))
        c->acked_sync = end;
}

/* ---- data is thrown away ---- */

void sim_clients_destroyed(struct sim_pg *pg, struct sim_pos keep, const char *how)
{
    struct sim *s = pg->node->sim;
    struct sim_pos acked = s->clients.acked;

    if (!sim_wal_has(&s->wals, sim_pg_pos(pg), acked) || sim_wal_has(&s->wals, keep, acked))
        return;
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct sim_pg *other = &s->nodes[i].pg;

        if (other != pg && other->data.kind == PG_DATA_USED &&
            sim_wal_has(&s->wals, sim_pg_pos(other), acked))
            return;
    }
    sim_fail(s, "S17: the data of %s is %s, and nobody else has all that was acknowledged",
             pg->node->name, how);
}

void sim_clients_salvaged(struct sim_pg *pg)
{
    const struct sim_clients *c = &pg->node->sim->clients;
    const struct state *state = dcs_state(pg->node->dcs);
    bool is_marked = ANY_OF(state->history, state->history_nr, line, line->epoch == pg->order.epoch && line->unsure);

    if (!c->wal_damaged && !(is_marked && (c->was_unsure || pg->order.epoch <= c->forgotten_epoch)))
        sim_fail(pg->node->sim, "S65: %s keeps a copy of its data, although no disk has lost WAL", pg->node->name);
}

/* ---- time ---- */

void sim_clients_freed(struct sim *s, const struct state_lock *lock)
{
    if (s->clients.freed_ms == 0)
        s->clients.freed_ms = s->world.now_ms;
    if (!lock->released || lock->successor[0] == 0)
        return;
    s->clients.release_epoch = lock->epoch;
    memcpy(s->clients.successor, lock->successor, sizeof(s->clients.successor));
}

static void read_what_shows(struct sim *s, struct sim_pg *pg)
{
    struct sim_clients *c = &s->clients;
    const struct sim_client_of *of = &c->of[pg->node->index];
    struct sim_pos end = {.branch = pg->data.wal.branch, .lsn = pg->ack_lsn};

    if (pg->ack_lsn <= of->unclean_lsn || pg->ack_lsn <= pg->cancelled_lsn) {
        c->known_s5++; /* shown without being confirmed: PostgreSQL's own limits (safety plan, S5)
                        */
        return;
    }
    if (sim_check_synchronous(s) && !sim_restore_discarded(pg->node) && sim_wal_has(&s->wals, end, c->read))
        c->read = end;
}

static void give_up_waits(struct sim *s, struct sim_pg *pg)
{
    struct sim_client_of *of = &s->clients.of[pg->node->index];
    uint64_t shown = pg->ack_lsn > pg->cancelled_lsn ? pg->ack_lsn : pg->cancelled_lsn;

    if (pg->sync.need == 0 || pg->data.flush_lsn <= shown || s->setup.init_defaults) {
        of->waiting_since_ms = 0;
    } else if (of->waiting_since_ms == 0) {
        of->waiting_since_ms = s->world.now_ms;
    } else if (s->world.now_ms - of->waiting_since_ms > s->clients.patience_ms) {
        s->clients.cancelled += (pg->data.flush_lsn - shown) / SIM_PG_RECORD;
        pg->cancelled_lsn = pg->data.flush_lsn;
        of->waiting_since_ms = 0;
    }
}

static void write_to(struct sim *s, struct sim_pg *pg)
{
    struct sim_clients *c = &s->clients;
    unsigned index = pg->node->index;
    struct sim_client_of *of = &c->of[index];
    uint64_t late = s->world.now_ms - of->next_ms;
    unsigned n = late / c->every_ms + 1 > BATCH_MAX ? BATCH_MAX
                                                    : (unsigned)(late / c->every_ms + 1),
             sides = 0, back = 0;

    of->next_ms = s->world.now_ms + c->every_ms;
    if (of->stale_lsn == 0 && c->acked_epoch > pg->epoch)
        of->stale_lsn = pg->data.wal.lsn;
    for (unsigned i = 0; i < n;
         i++) { /* the sides take turns; who does not get there has no turn */
        of->side = (of->side + 1) % s->nodes_nr;
        sides += way(s, of->side, index);
        back += way(s, of->side, index) && way(s, index, of->side);
    }
    n = sim_pg_commit(pg, sides);
    c->failed += sides - n;
    s->stats.writes += n;
    if (back > 0 && n > 0) {
        of->heard_lsn = pg->data.wal.lsn;
        c->ok += n < back ? n : back;
    }
    c->indeterminate += n > back ? n - back : 0;
}

void sim_clients_step(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        struct sim_pg *pg = &s->nodes[i].pg;

        if (!sim_pg_accepts(pg) || !way(s, i, i))
            continue;
        read_what_shows(s, pg);
        give_up_waits(s, pg);
        if (s->world.now_ms >= s->clients.of[i].next_ms)
            write_to(s, pg);
    }
    sim_slots_step(s);
}

void sim_clients_audit(struct sim *s)
{
    struct sim_node *primary = sim_primary(s);
    uint64_t missing;

    if (primary == NULL)
        return;
    missing = sim_clients_missing(s, &primary->pg);
    if (missing > 0)
        sim_fail(s,
                 "S3/S4: %s is open and lacks %" PRIu64
                 " acknowledged bytes that no failover has cost",
                 primary->name, missing);
    if (!sim_wal_has(&s->wals, sim_pg_pos(&primary->pg), s->clients.read))
        sim_fail(s, "S5: %s is open and lacks what a read had returned", primary->name);
}
