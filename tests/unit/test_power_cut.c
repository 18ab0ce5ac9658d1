#include "engine_rig.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The power of a whole cluster goes off after every single call that changes a disk: what unsynced writes
 * left is any choice of sectors, the last one torn. Each node must start from what is there, keep the votes
 * that it told others of, and of any two of three disks the one that would win an election must hold every
 * entry that was ever applied. The third may burn.
 *
 * POWER_CUTS=n: at least n cuts instead of 12000. */

enum { NODES = 3, CUTS = 12000, WAYS = 2, LOOK_BACK = 40, SNAPSHOT_EVERY = 16, SNAPSHOT_TRAILING = 130 };

struct survivor { /* a disk after the cut */
    struct fake_fs *fs;
    struct port_fs port;
    struct storage *storage; /* NULL: the node would not start */
    uint64_t term, voted_for, last_index, last_term;
};

struct watch;
struct disk { /* a node's, and what a cut made of it in each way since it was last changed */
    struct watch *watch;
    unsigned node;
    struct survivor survivors[WAYS];
};

struct watch {
    struct rig *rig;
    struct disk disks[NODES];
    uint64_t random, applied; /* the greatest index that any node has applied */
    unsigned cuts, refused, lost;
    char words[ERRMSG_LEN]; /* of the first that was found */
};

static void found(struct watch *w, unsigned *count, const char *fmt, ...) __attribute__((format(printf, 3, 4)));
static void found(struct watch *w, unsigned *count, const char *fmt, ...)
{
    va_list args;

    if ((*count)++ > 0 || w->words[0] != 0)
        return;
    va_start(args, fmt);
    vsnprintf(w->words, sizeof w->words, fmt, args);
    va_end(args);
}

/* ---- one disk ---- */

static void survivor_open(struct watch *w, unsigned node, bool lose, struct survivor *s)
{
    static const struct port_work nobody = {0}; /* opening gives it nothing */
    struct storage_config cfg = {.fs = &s->port, .work = &nobody, .preallocate = 4096};
    const struct storage_loaded *l;
    struct identity identity;
    char errmsg[ERRMSG_LEN];

    s->fs = fake_fs_clone(w->rig->nodes[node].fs);
    fake_fs_read_max(s->fs, SIZE_MAX);
    fake_fs_crash(s->fs, lose ? CRASH_LOSE : CRASH_SECTORS, fake_mix(&w->random));
    s->port = fake_fs_port(s->fs);
    s->storage = NULL;
    if (storage_open(&cfg, &s->storage, &identity, errmsg) != 0) {
        s->storage = NULL;
        found(w, &w->refused, "node %u does not start: %s", node, errmsg);
        return;
    }
    l = storage_loaded(s->storage);
    s->term = l->term;
    s->voted_for = l->voted_for;
    s->last_index = l->start_index + l->entries_nr - 1;
    s->last_term = l->entries_nr > 0 ? l->entries[l->entries_nr - 1].term : l->snapshot.term;
}

static void survivor_close(struct survivor *s)
{
    storage_close(s->storage);
    if (s->fs != NULL)
        fake_fs_free(s->fs);
    *s = (struct survivor){0};
}

/* The newest vote that the others have heard of. */
static void check_vote(struct watch *w, unsigned node, const struct survivor *s)
{
    const uint64_t *votes = w->rig->vote_of[node];
    uint64_t term = s->term + 8 < RIG_TERM_MAX ? s->term + 8 : RIG_TERM_MAX - 1;

    while (term > 0 && votes[term] == 0)
        term--;
    if (term > s->term || (term != 0 && term == s->term && s->voted_for != votes[term]))
        found(w, &w->lost, "node %u forgot its vote for %" PRIu64 " in term %" PRIu64, node, votes[term], term);
}

static void check_entries(struct watch *w, const struct survivor *s)
{
    const struct storage_loaded *l = storage_loaded(s->storage);

    if (w->applied <= 1)
        return; /* the first membership: each founder has it by itself, and writes it again */
    if (s->last_index < w->applied) {
        found(w, &w->lost, "entry %" PRIu64 " was applied, the winner ends at %" PRIu64, w->applied, s->last_index);
        return;
    }
    for (size_t i = 0; i < l->entries_nr; i++) {
        const struct storage_entry *e = &l->entries[i];

        if (e->index > w->applied || e->index + LOOK_BACK < w->applied)
            continue;
        if (rig_entry_hash(e->type, e->term, e->bytes, e->len) != w->rig->applied_hash[e->index])
            found(w, &w->lost, "the winner has another entry %" PRIu64 " than was applied", e->index);
    }
}

/* ---- the cut ---- */

/* Of the two disks that are left the better log wins; a node that does not start is told elsewhere. */
static void check_pair(struct watch *w, const struct survivor *a, const struct survivor *b)
{
    bool b_wins = b->last_term > a->last_term || (b->last_term == a->last_term && b->last_index > a->last_index);

    if (a->storage != NULL && b->storage != NULL)
        check_entries(w, b_wins ? b : a);
}

/* What the other disks would leave has not changed since they did. */
static void changed(void *ctx)
{
    struct disk *d = ctx;
    struct watch *w = d->watch;

    for (unsigned i = 0; i < NODES; i++) {
        if (w->rig->nodes[i].applied > w->applied)
            w->applied = w->rig->nodes[i].applied;
    }
    for (unsigned way = 0; way < WAYS; way++) {
        struct survivor *s = &d->survivors[way];

        survivor_close(s);
        survivor_open(w, d->node, way == 0, s);
        if (s->storage != NULL)
            check_vote(w, d->node, s);
        for (unsigned lost = 0; lost < NODES; lost++)
            check_pair(w, &w->disks[(lost + 1) % NODES].survivors[way], &w->disks[(lost + 2) % NODES].survivors[way]);
    }
    w->cuts++;
}

/* Entries of all sizes, elections, snapshots and crashes of single nodes, until there were enough cuts. */
static void live(struct watch *w, uint64_t seed, unsigned cuts, const char *unsynced)
{
    struct rig *r = rig_new(seed, NODES);

    w->rig = r;
    w->random = seed;
    w->applied = 0;
    r->snapshot_threshold = SNAPSHOT_EVERY;
    r->snapshot_trailing = SNAPSHOT_TRAILING;
    for (unsigned i = 0; i < NODES; i++) {
        w->disks[i].watch = w;
        w->disks[i].node = i;
        fake_fs_watch(r->nodes[i].fs, changed, &w->disks[i]);
        fake_fs_never_sync(r->nodes[i].fs, unsynced);
    }
    rig_found(r, NODES);
    while (w->cuts < cuts && w->refused + w->lost == 0 && r->proposals_nr < 400) {
        int leader = rig_wait_leader(r, 5000);
        unsigned node = (unsigned)rig_random(r, NODES);

        assert_true(leader >= 0);
        for (unsigned i = 0; i < 1 + rig_random(r, 4); i++)
            (void)rig_propose(r, (unsigned)leader, 4 + rig_random(r, rig_random(r, 16) == 0 ? 1500 : 40));
        rig_run(r, rig_random(r, 20));
        if (rig_random(r, 12) != 0)
            continue;
        rig_crash(r, node, CRASH_SECTORS);
        if (w->refused + w->lost == 0) /* else it may not start, as was found */
            rig_start(r, node, &r->first);
    }
    if (w->refused + w->lost == 0)
        assert_string_equal(r->violation, "");
    for (unsigned i = 0; i < NODES * WAYS; i++)
        survivor_close(&w->disks[i / WAYS].survivors[i % WAYS]);
    rig_free(r);
}

static void test_power_cuts(void **state)
{
    const char *wanted = getenv("POWER_CUTS");
    unsigned cuts = wanted != NULL ? (unsigned)strtoul(wanted, NULL, 10) : CUTS;
    struct watch w = {0};

    (void)state;
    for (uint64_t seed = 1; w.cuts < cuts; seed++) {
        live(&w, seed, cuts, NULL);
        if (w.refused + w.lost > 0)
            fail_msg("seed %" PRIu64 ", cut %u: %s", seed, w.cuts, w.words);
    }
    printf("%u power cuts, one after every change of a disk of three, in %u ways each: every node started, nothing "
           "applied was lost\n", w.cuts, (unsigned)WAYS);
}

/* Each sync of the storage left out: the same cuts must find it. */
static void test_missing_syncs(void **state)
{
    static const char *const files[] = {"log", "log.tmp", "snapshot.tmp", "/"};

    (void)state;
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        struct watch w = {0};

        for (uint64_t seed = 1; w.refused + w.lost == 0 && w.cuts < CUTS; seed++)
            live(&w, seed, CUTS, files[i]);
        if (w.refused + w.lost == 0)
            fail_msg("%u cuts, and nothing was lost without the sync of %s", w.cuts, files[i]);
        printf("without the sync of %s: cut %u: %s\n", files[i], w.cuts, w.words);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_power_cuts),
        cmocka_unit_test(test_missing_syncs),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
