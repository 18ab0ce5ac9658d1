#include "state_private.h"

#include "pgquorum/raft/cluster_identity.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/raft/released.h"

#include <stdlib.h>
#include <string.h>

enum { RECOVERIES_SKIPPED = 1000,
       TIMELINES_OF_OLD_SITE = 10 }; /* it takes the next one at each restart or failover until it hears of a takeover */

/* Releases up to 0.3.0 drew all 32 bits. Taking their recovery for a takeover only makes a new member keep its data. */
#define TAKEOVER_BITS UINT32_C(0xFFF00000)

uint64_t recovery_generation(uint64_t old, uint32_t random, bool takeover)
{
    return ((old >> 32) + 1) << 32 | (takeover ? random | TAKEOVER_BITS : random % TAKEOVER_BITS);
}

bool recovery_was_takeover(uint64_t generation)
{
    return (generation & TAKEOVER_BITS) == TAKEOVER_BITS;
}

uint64_t recovery_skip(uint64_t old)
{
    return old + ((uint64_t)(RECOVERIES_SKIPPED - 1) << 32);
}

unsigned recovery_count(uint64_t generation)
{
    return (unsigned)(generation >> 32) / RECOVERIES_SKIPPED + (unsigned)(generation >> 32) % RECOVERIES_SKIPPED;
}

/* A cluster ID ends with its own checksum, so only its random half is used. */
struct recovery_mark state_recovery_mark(const struct state *s)
{
    return (struct recovery_mark){.count = recovery_count(s->cluster.generation),
                                  .cluster = crc32c(0, s->cluster.cluster_id, CLUSTER_ID_LEN / 2),
                                  .generation = s->cluster.generation};
}

/* Its record stays, with what it tells of itself; those of all others go. */
static void keep_member(struct state *s, const struct recovery_self *self)
{
    struct state_member kept = {0};

    for (unsigned i = 0; i < s->members_nr; i++) {
        if (strcmp(s->members[i].name, self->name) == 0)
            kept = s->members[i];
        else
            free(s->members[i].tags);
        s->members[i] = (struct state_member){0};
    }
    s->members_nr = kept.name[0] != 0;
    if (s->members_nr == 0)
        return; /* a node of the first list that died before it wrote one: it will */
    if (kept.incarnation != self->incarnation)
        kept.turn = 0;
    kept.node_id = self->node_id;
    kept.incarnation = self->incarnation;
    memcpy(kept.raft_addr, self->raft_addr, sizeof kept.raft_addr);
    s->members[0] = kept;
}

/* The others return with an empty log, and so without a turn. The request overrides what an election would wait for, and
 * a pause. Each member has its own range of timeline IDs, in case the other side takes over too (S8). */
static void hand_over_to(struct state *s, const struct recovery_self *self)
{
    for (struct state_member *m = s->members; m < s->members + s->members_nr; m++) {
        if (m->node_id != self->node_id)
            m->turn = 0;
        else
            s->lock.timeline_top += TIMELINES_OF_OLD_SITE * (uint32_t)(m - s->members);
    }
    s->request.id = state_next_request_id(s, 0);
    s->request.kind = REQUEST_FAILOVER;
    memcpy(s->request.candidate, self->name, sizeof(s->request.candidate));
    strcpy(s->request.author, "takeover");
    s->lock.timeline_top += TIMELINES_OF_OLD_SITE;
}

/* The survivor may have been on its way out, by an order that nobody is left to finish. */
static void forget_removal(struct state *s, const struct recovery_self *self)
{
    unsigned kept = 0;

    for (unsigned i = 0; i < s->removed_nr; i++) {
        if (s->removed[i].node_id != self->node_id && s->removed[i].incarnation != self->incarnation)
            s->removed[kept++] = s->removed[i];
    }
    s->removed_nr = kept;
}

/* Whatever says that there was more WAL, or a newer timeline, than this node has: it is lost, and the
 * operator knows. The number that is reserved for the next promotion stays above all of them (S8). */
static void forget_positions(struct state *s, uint32_t timeline)
{
    s->status.lsn = 0;
    s->lock.grant_lsn = 0;
    s->lock.release_lsn = 0;
    s->lock.successor[0] = 0;
    if (timeline == 0)
        return;
    if (s->lock.grant_timeline > timeline)
        s->lock.grant_timeline = timeline;
    if (s->lock.timeline > timeline)
        s->lock.timeline = timeline;
    while (s->history_nr > 0 && s->history[s->history_nr - 1].timeline >= timeline)
        s->history_nr--;
}

/* Should another survivor be recovered as well, apart, its next timeline must not have the number of ours: WAL of two
 * histories under one number cannot be told apart, and a standby would replay one behind the other (S8). Nobody else can
 * be asked, so the number is drawn. Each that is left out costs a history file, synced here and on every standby (timelines.c):
 * hence not more, and one chance in a hundred stays. */
enum { TIMELINES_PASSED_MAX = 100 };

static void leave_out_timelines(struct state *s, uint32_t random)
{
    if (s->lock.timeline_top < UINT32_MAX - TIMELINES_PASSED_MAX)
        s->lock.timeline_top += random % TIMELINES_PASSED_MAX;
    s->lock.timeline_ours = false; /* whoever is to be promoted takes the lock anew */
}

void state_recover(struct state *s, const struct recovery_self *self, uint64_t generation)
{
    bool ours = strcmp(s->lock.holder, self->name) == 0 && s->lock.incarnation == self->incarnation;

    state_skip(s, s->index + 1);
    s->cluster.generation = generation;
    if (s->lock.phase == LOCK_HELD && !ours)
        s->lock.phase = LOCK_SEALED; /* also one that was unenforced: the operator answers for it */
    if (s->lock.epoch != 0)
        s->lock.epoch += self->epochs_passed;
    if (!self->takeover && s->cluster.known && !cluster_id_is_unique(s->cluster.cluster_id))
        state_keep_founder(s, self->incarnation);
    if (!self->takeover)
        keep_member(s, self);
    forget_removal(s, self);
    forget_positions(s, self->timeline);
    state_slots_recover(s);
    leave_out_timelines(s, self->takeover ? 0 : (uint32_t)generation);
    s->sync = (struct state_sync){.version = s->index};
    s->sync_before_epoch = 0;
    state_accept_one_disk(s);
    s->replace = (struct state_replace){.version = s->index};
    s->tokens.records_nr = 0; /* their uses and revocations may be lost */
    for (struct state_procedure *p = s->procedures.list; p < s->procedures.list + s->procedures.nr; p++) {
        bool transition = s->transition.phase != TRANSITION_NONE && s->transition.procedure == p->id;

        if (p->state == PROCEDURE_RUNNING && !transition) /* its later steps may be lost */
            p->state = PROCEDURE_CANCELED;
    }
    if (s->request.id != 0)
        state_end_request(s, "the cluster was recovered");
    if (self->takeover)
        hand_over_to(s, self);
    free(s->failsafe.names);
    s->failsafe = (struct state_failsafe){.version = s->index};
    released_read(s, STATE_ALL);
}
