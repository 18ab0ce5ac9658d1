#include "engine_rig.h"
#include "raft/engine/wire.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

/* Each work-around of the engine (docs/internals/raft-storage.md, "C1" and so on) twice: with it nothing is
 * wrong, without it the harm is seen. A test that only passed would show nothing. */

/* ---- the library's memory, counted ---- */

struct block {
    struct block *next, *prev;
};
struct heap {
    struct block all;
    unsigned n;
};

static void *heap_malloc(void *data, size_t size)
{
    struct heap *h = data;
    struct block *b = calloc(1, sizeof *b + size);

    if (b == NULL)
        return NULL;
    b->next = h->all.next;
    b->prev = &h->all;
    b->next->prev = b;
    h->all.next = b;
    h->n++;
    return b + 1;
}

static void heap_free(void *data, void *ptr)
{
    struct heap *h = data;
    struct block *b = ptr;

    if (ptr == NULL)
        return;
    b--;
    b->next->prev = b->prev;
    b->prev->next = b->next;
    h->n--;
    free(b);
}

static void *heap_calloc(void *data, size_t n, size_t size)
{
    return heap_malloc(data, n * size);
}

static void *heap_realloc(void *data, void *ptr, size_t size)
{
    struct heap *h = data;
    struct block *b = ptr;

    if (ptr == NULL)
        return heap_malloc(data, size);
    b = realloc(b - 1, sizeof *b + size);
    if (b == NULL)
        return NULL;
    b->next->prev = b;
    b->prev->next = b;
    (void)h;
    return b + 1;
}

static void *heap_aligned_alloc(void *data, size_t alignment, size_t size)
{
    (void)alignment;
    return heap_malloc(data, size);
}

static void heap_aligned_free(void *data, size_t alignment, void *ptr)
{
    (void)alignment;
    heap_free(data, ptr);
}

static void heap_begin(struct heap *h, struct raft_heap *table)
{
    *h = (struct heap){0};
    h->all.next = h->all.prev = &h->all;
    *table = (struct raft_heap){.data = h,
                                .malloc = heap_malloc,
                                .free = heap_free,
                                .calloc = heap_calloc,
                                .realloc = heap_realloc,
                                .aligned_alloc = heap_aligned_alloc,
                                .aligned_free = heap_aligned_free};
    raft_heap_set(table);
}

/* Number of blocks that were never freed. */
static unsigned heap_end(struct heap *h)
{
    unsigned n = h->n;

    while (h->all.next != &h->all)
        heap_free(h, h->all.next + 1);
    raft_heap_set_default();
    return n;
}

/* ---- messages made by hand ---- */

static int deliver(struct rig *r, unsigned node, uint64_t from, const struct wire_message *m)
{
    struct buf bytes;
    int rv;

    buf_init(&bytes, WIRE_LEN_MAX);
    wire_encode(m, &bytes);
    rv = rig_deliver(r, node, from, bytes.bytes, bytes.len);
    buf_close(&bytes);
    return rv;
}

static struct wire_message entries_message(uint64_t term, uint64_t prev_index, uint64_t prev_term,
                                           uint64_t commit)
{
    struct wire_message m = {.raft = {.type = RAFT_APPEND_ENTRIES}};

    m.raft.append_entries.term = term;
    m.raft.append_entries.prev_log_index = prev_index;
    m.raft.append_entries.prev_log_term = prev_term;
    m.raft.append_entries.leader_commit = commit;
    return m;
}

static void add_command(struct wire_message *m, uint64_t term)
{
    m->entries[m->entries_nr++] =
        (struct wire_entry){term, ENTRY_COMMAND, (const uint8_t *)"command", 7};
}

static void add_change(struct wire_message *m, uint64_t term, const struct engine_configuration *c,
                       struct buf *bytes)
{
    buf_init(bytes, COMMAND_LEN_MAX);
    engine_configuration_encode(c, bytes);
    m->entries[m->entries_nr++] = (struct wire_entry){term, ENTRY_CHANGE, bytes->bytes, bytes->len};
}

static struct wire_message vote_request(uint64_t term, uint64_t from, uint64_t last_index,
                                        uint64_t last_term)
{
    struct wire_message m = {.raft = {.type = RAFT_REQUEST_VOTE}};

    m.raft.request_vote.version = 2;
    m.raft.request_vote.term = term;
    m.raft.request_vote.candidate_id = from;
    m.raft.request_vote.last_log_index = last_index;
    m.raft.request_vote.last_log_term = last_term;
    return m;
}

enum { HARM = 42 };

/* Without a work-around the library may overwrite memory: a process of its own bears it. */
static bool harms(bool (*scenario)(struct engine_mutants mutants), struct engine_mutants mutants)
{
    int status;
    pid_t pid;

    fflush(NULL);
    pid = fork();
    assert_true(pid >= 0);
    if (pid == 0)
        _exit(scenario(mutants) ? HARM : 0);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    return WIFSIGNALED(status) || WEXITSTATUS(status) == HARM;
}

/* Runs a scenario with the work-around and without: true means that harm was seen. */
static void both(bool (*scenario)(struct engine_mutants mutants), struct engine_mutants mutants,
                 struct engine_mutants always)
{
    assert_false(scenario(always));
    assert_true(harms(scenario, mutants));
}

/* ---- C1: a membership entry inside a batch ---- */

static bool batched_change(struct engine_mutants mutants)
{
    struct rig *r = rig_new(1, 3);
    struct engine_configuration first = rig_configuration(r, 3, 3), next = first;
    struct wire_message m = entries_message(2, 1, 1, 1);
    const struct engine_configuration *latest;
    struct buf bytes;
    bool harm;

    r->mutants = mutants;
    rig_start(r, 0, &first);
    rig_run(r, 20);
    next.servers[2].role = ENGINE_STANDBY;
    add_command(&m, 2);
    add_change(&m, 2, &next, &bytes); /* index 3 */
    assert_int_equal(deliver(r, 0, 2, &m), 0);
    buf_close(&bytes);
    rig_run(r, 20);
    latest = engine_latest_configuration(r->nodes[0].engine);
    harm = latest->index != 3;
    /* another leader replaces entry 3: the membership must roll back with it */
    m = entries_message(3, 2, 2, 1);
    add_command(&m, 3);
    assert_int_equal(deliver(r, 0, 3, &m), 0);
    rig_run(r, 20);
    latest = engine_latest_configuration(r->nodes[0].engine);
    harm = harm && (latest->index != 1 || latest->servers[2].role != ENGINE_VOTER);
    rig_free(r);
    return harm;
}

static void test_c1_batched_change(void **state)
{
    (void)state;
    both(batched_change, (struct engine_mutants){.no_c1 = true}, (struct engine_mutants){0});
}

/* ---- C2: a sole voter that crashed before its own disk had what it sent ---- */

static bool sole_voter_restarts(struct engine_mutants mutants)
{
    struct rig *r = rig_new(2, 2);
    bool harm;

    r->mutants = mutants;
    rig_found(r, 1);
    assert_int_equal(rig_wait_leader(r, 5000), 0);
    for (unsigned i = 0; i < 5; i++)
        assert_true(rig_commit(r, 1000));
    rig_run(r, 200);
    r->nodes[0].stalled = true;
    assert_true(rig_propose(r, 0, 16) >= 0); /* one content ... */
    rig_run(r, 20);
    rig_crash(r, 0, CRASH_LOSE);
    r->nodes[0].stalled = false;
    rig_start(r, 0, NULL);
    for (unsigned i = 0; i < 5; i++)
        assert_true(rig_commit(r, 1000)); /* ... and another */
    rig_run(r, 500);
    harm = r->violation[0] != 0 || r->nodes[1].failed != 0;
    rig_free(r);
    return harm;
}

static void test_c2_sole_voter(void **state)
{
    (void)state;
    /* held messages alone protect as well: two lines of defence */
    both(sole_voter_restarts, (struct engine_mutants){.no_c2 = true, .send_early = true},
         (struct engine_mutants){.send_early = true});
    assert_false(sole_voter_restarts((struct engine_mutants){.no_c2 = true}));
}

static void test_c2_new_term_at_start(void **state)
{
    struct rig *r = rig_new(3, 1);
    uint64_t term;

    (void)state;
    rig_found(r, 1);
    assert_int_equal(rig_wait_leader(r, 5000), 0);
    term = engine_term(r->nodes[0].engine);
    for (unsigned i = 1; i < 4; i++) {
        rig_crash(r, 0, CRASH_LOSE);
        rig_start(r, 0, NULL);
        assert_int_equal(rig_wait_leader(r, 5000), 0);
        assert_int_equal(engine_term(r->nodes[0].engine), term + i);
    }
    rig_free(r);
}

/* The same while it runs: the other voter, leader of this term, was removed. */
static bool becomes_sole_voter(struct engine_mutants mutants)
{
    struct rig *r = rig_new(4, 2);
    struct engine_configuration first = rig_configuration(r, 2, 2), next = {0};
    struct wire_message m = entries_message(7, 1, 1, 1);
    struct buf bytes;
    bool harm;

    r->mutants = mutants;
    r->leader_of[7] = 1;
    rig_start(r, 1, &first);
    rig_run(r, 20);
    next.n = 1;
    next.servers[0] = first.servers[1];
    add_change(&m, 7, &next, &bytes);
    assert_int_equal(deliver(r, 1, 1, &m), 0);
    buf_close(&bytes);
    rig_run(r, 3000);
    assert_int_equal(engine_state(r->nodes[1].engine), ENGINE_LEADER);
    harm = r->violation[0] != 0;
    rig_free(r);
    return harm;
}

static void test_c2_becomes_sole_voter(void **state)
{
    (void)state;
    both(becomes_sole_voter, (struct engine_mutants){.no_c2 = true}, (struct engine_mutants){0});
}

/* ---- C3: entries that overlap what is compacted ---- */

static bool overlapping_entries(struct engine_mutants mutants)
{
    struct rig *r = rig_new(5, 3);
    struct engine_configuration first = rig_configuration(r, 3, 3);
    struct wire_message m = entries_message(1, 1, 1, 10);
    struct rig_node *n = &r->nodes[0];
    struct buf bytes;
    bool harm;

    r->mutants = mutants;
    r->snapshot_threshold = 5;
    r->snapshot_trailing = 2;
    rig_start(r, 0, &first);
    rig_run(r, 20);
    for (unsigned i = 0; i < 9; i++)
        add_command(&m, 1);
    assert_int_equal(deliver(r, 0, 2, &m), 0);
    rig_run(r, 50);
    assert_int_equal(n->applied, 10);
    assert_int_equal(storage_snapshot(n->storage)->index, 10);
    /* from the beginning once more: acknowledgements were lost */
    m = entries_message(1, 0, 0, 10);
    add_change(&m, 1, &first, &bytes);
    for (unsigned i = 0; i < 10; i++)
        add_command(&m, 1); /* up to index 11 */
    assert_int_equal(deliver(r, 0, 2, &m), 0);
    buf_close(&bytes);
    rig_run(r, 50);
    harm = n->failed != 0 || engine_last_index(n->engine) != 11;
    rig_free(r);
    return harm;
}

static void test_c3_overlap(void **state)
{
    (void)state;
    both(overlapping_entries, (struct engine_mutants){.no_c3 = true}, (struct engine_mutants){0});
}

static void test_c3_contradiction(void **state)
{
    struct rig *r = rig_new(6, 3);
    struct engine_configuration first = rig_configuration(r, 3, 3);
    struct wire_message m = entries_message(1, 1, 1, 10);

    (void)state;
    r->snapshot_threshold = 5;
    r->snapshot_trailing = 1;
    rig_start(r, 0, &first);
    rig_run(r, 20);
    for (unsigned i = 0; i < 9; i++)
        add_command(&m, 1);
    assert_int_equal(deliver(r, 0, 2, &m), 0);
    rig_run(r, 50);
    /* a leader whose entry at our snapshot's index is another one */
    m = entries_message(4, 5, 1, 10);
    for (unsigned i = 0; i < 6; i++)
        add_command(&m, 2);
    assert_int_equal(deliver(r, 0, 2, &m), ERR_CORRUPT);
    rig_run(r, 10);
    /* S103: that leader may be the stale one, so this node goes on as it was */
    assert_int_equal(r->nodes[0].failed, 0);
    assert_int_equal(engine_term(r->nodes[0].engine), 1);
    assert_int_equal(engine_last_index(r->nodes[0].engine), 10);
    rig_free(r);
}

/* ---- C4: a timeout that lies in the past for ever ---- */

static bool demoted_server(struct engine_mutants mutants)
{
    struct rig *r = rig_new(7, 3);
    struct engine_configuration next;
    unsigned leader;
    bool harm;

    r->mutants = mutants;
    rig_found(r, 3);
    leader = (unsigned)rig_wait_leader(r, 5000);
    rig_run(r, 200);
    next = *engine_latest_configuration(r->nodes[leader].engine);
    next.servers[(leader + 1) % 3].role = ENGINE_SPARE;
    assert_int_equal(rig_change(r, leader, &next), 0);
    r->steps_max = r->steps + 500;
    rig_run(r, 2000);
    harm = r->violation[0] != 0;
    rig_free(r);
    return harm;
}

static void test_c4_timeout_in_the_past(void **state)
{
    (void)state;
    both(demoted_server, (struct engine_mutants){.no_c4 = true}, (struct engine_mutants){0});
}

/* ---- C5: what the engine can see of lost order ---- */

/* A cluster in which all have caught up, and a rejection as a follower sent it earlier in this term. */
static struct rig *caught_up(struct engine_mutants mutants, unsigned *ret_leader, struct wire_message *m)
{
    struct rig *r = rig_new(8, 3);

    r->mutants = mutants;
    rig_found(r, 3);
    *ret_leader = (unsigned)rig_wait_leader(r, 5000);
    for (unsigned i = 0; i < 20; i++)
        assert_true(rig_commit(r, 1000));
    rig_run(r, 200);
    *m = (struct wire_message){.raft = {.type = RAFT_APPEND_ENTRIES_RESULT}};
    m->raft.append_entries_result.version = 2;
    m->raft.append_entries_result.term = engine_term(r->nodes[*ret_leader].engine);
    return r;
}

static bool has_settled(struct rig *r, unsigned leader)
{
    bool same = true;

    rig_run(r, 500);
    for (unsigned i = 0; i < 3; i++)
        same = same && r->nodes[i].applied == r->nodes[leader].applied;
    return same && r->violation[0] == 0;
}

/* After what the follower has acknowledged since, the library goes back behind what it knows to be there. As Debian builds
 * it that is only slow; with its assertions (scripts/build assert) it ends. */
static bool stale_rejection(struct engine_mutants mutants)
{
    struct wire_message m;
    struct raft_append_entries_result *result = &m.raft.append_entries_result;
    unsigned leader;
    struct rig *r = caught_up(mutants, &leader, &m);
    bool harm;

    result->last_log_index = r->nodes[leader].applied;
    for (result->rejected = result->last_log_index + 1; result->rejected > 1; result->rejected--)
        assert_int_equal(deliver(r, leader, (leader + 1) % 3 + 1, &m), 0);
    assert_true(rig_commit(r, 1000));
    harm = !has_settled(r, leader);
    rig_free(r);
    return harm;
}

static void test_c5_stale_rejection(void **state)
{
    struct wire_message m;
    unsigned leader;
    struct rig *r = caught_up((struct engine_mutants){0}, &leader, &m);

    (void)state;
    for (uint64_t rejected = 1; rejected < 25; rejected++) {
        m.raft.append_entries_result.rejected = rejected;
        assert_int_equal(deliver(r, leader, (leader + 1) % 3 + 1, &m), 0);
        if (rejected % 5 == 0)
            assert_true(rig_commit(r, 1000));
    }
    assert_true(has_settled(r, leader));
    rig_free(r);
    assert_false(stale_rejection((struct engine_mutants){0}));
#ifdef RAFT_HAS_ASSERTIONS
    assert_true(harms(stale_rejection, (struct engine_mutants){.no_c5 = true}));
#endif
}

/* ---- C6: a snapshot while one is being installed ---- */

static bool snapshot_twice(struct engine_mutants mutants)
{
    struct heap heap;
    struct raft_heap table;
    struct rig *r;
    struct engine_configuration c;
    struct wire_message m = {.raft = {.type = RAFT_INSTALL_SNAPSHOT}};
    struct buf configuration, data;

    heap_begin(&heap, &table);
    r = rig_new(9, 3);
    r->mutants = mutants;
    c = rig_configuration(r, 2, 3);
    rig_start(r, 2, NULL);
    buf_init(&configuration, 4096);
    buf_init(&data, 4096);
    engine_configuration_encode(&c, &configuration);
    buf_u64(&data, 20);
    buf_u64(&data, 4711);
    r->digest[20] = 4711;
    m.raft.install_snapshot.term = 3;
    m.raft.install_snapshot.last_index = 20;
    m.raft.install_snapshot.last_term = 2;
    m.raft.install_snapshot.conf_index = 1;
    m.configuration = configuration.bytes;
    m.configuration_len = configuration.len;
    m.data = data.bytes;
    m.data_len = data.len;
    r->nodes[2].stalled = true;
    for (unsigned i = 0; i < 3; i++) {
        assert_int_equal(deliver(r, 2, 1, &m), 0);
        rig_run(r, 10);
    }
    r->nodes[2].stalled = false;
    rig_run(r, 50);
    assert_int_equal(r->nodes[2].applied, 20);
    assert_int_equal(r->nodes[2].restores, 1);
    assert_int_equal(engine_applied_configuration(r->nodes[2].engine)->n, 3);
    buf_close(&configuration);
    buf_close(&data);
    rig_free(r);
    return heap_end(&heap) > 0;
}

static void test_c6_snapshot_twice(void **state)
{
    (void)state;
    both(snapshot_twice, (struct engine_mutants){.no_c6 = true}, (struct engine_mutants){0});
}

/* ---- C7: another leader of our own term ---- */

static unsigned answers_as_follower;

static bool count_answers(struct rig *r, unsigned from, unsigned to, const void *bytes, size_t len)
{
    struct wire_message m;

    (void)r;
    (void)from;
    (void)to;
    assert_int_equal(wire_decode(bytes, len, &m), 0);
    answers_as_follower += m.raft.type == RAFT_APPEND_ENTRIES_RESULT ? 1 : 0;
    return true;
}

static bool second_leader(struct engine_mutants mutants)
{
    struct heap heap;
    struct raft_heap table;
    struct rig *r;
    struct wire_message m;
    unsigned leader;
    int rv;

    heap_begin(&heap, &table); /* what the mutant overwrites is lost */
    r = rig_new(10, 3);
    r->mutants = mutants;
    rig_found(r, 3);
    leader = (unsigned)rig_wait_leader(r, 5000);
    rig_run(r, 200);
    r->filter = count_answers;
    answers_as_follower = 0;
    m = entries_message(engine_term(r->nodes[leader].engine),
                        engine_last_index(r->nodes[leader].engine),
                        engine_term(r->nodes[leader].engine), 1);
    rv = deliver(r, leader, (leader + 1) % 3 + 1, &m);
    assert_int_equal(engine_state(r->nodes[leader].engine), ENGINE_LEADER);
    assert_true(rv == ERR_REJECTED || answers_as_follower > 0);
    rig_free(r);
    heap_end(&heap);
    return answers_as_follower > 0;
}

static void test_c7_second_leader(void **state)
{
    (void)state;
    both(second_leader, (struct engine_mutants){.no_c7 = true}, (struct engine_mutants){0});
}

/* ---- C9: a vote that comes when the election is over ---- */

/* What the library reads then is undefined, and harmless by luck: so it is counted what reaches it (--wrap). */
static unsigned votes_too_late;

int __real_raft_step(struct raft *r, struct raft_event *event, struct raft_update *update);
int __wrap_raft_step(struct raft *r, struct raft_event *event, struct raft_update *update);
int __wrap_raft_step(struct raft *r, struct raft_event *event, struct raft_update *update)
{
    if (event->type == RAFT_RECEIVE && event->receive.message->type == RAFT_REQUEST_VOTE_RESULT &&
        raft_state(r) != RAFT_CANDIDATE)
        votes_too_late++;
    return __real_raft_step(r, event, update);
}

static bool vote_too_late(struct engine_mutants mutants)
{
    struct rig *r = rig_new(18, 3);

    votes_too_late = 0;
    r->mutants = mutants;
    rig_found(r, 3);
    assert_true(rig_wait_leader(r, 5000) >= 0);
    rig_run(r, 200); /* the third vote, which is not needed any more */
    rig_free(r);
    return votes_too_late > 0;
}

static void test_c9_late_vote(void **state)
{
    (void)state;
    both(vote_too_late, (struct engine_mutants){.no_c9 = true}, (struct engine_mutants){0});
}

/* ---- C10 and C11: elections after a membership change that only the crashed leader had ---- */

static bool promoted_and_crashed(struct engine_mutants mutants)
{
    struct rig *r = rig_new(11, 2);
    struct engine_configuration next;
    bool harm;

    r->mutants = mutants;
    rig_found(r, 1);
    assert_int_equal(rig_wait_leader(r, 5000), 0);
    assert_true(rig_commit(r, 1000));
    rig_run(r, 200);
    r->blocked[0][1] = true;
    next = *engine_latest_configuration(r->nodes[0].engine);
    next.servers[1].role = ENGINE_VOTER;
    assert_int_equal(rig_change(r, 0, &next), 0);
    rig_run(r, 10);
    rig_crash(r, 0, CRASH_KEEP);
    rig_heal(r);
    rig_start(r, 0, NULL);
    harm = !rig_commit(r, 10000);
    assert_int_equal(r->violation[0], 0);
    rig_free(r);
    return harm;
}

static void test_c10_non_voters_vote(void **state)
{
    (void)state;
    both(promoted_and_crashed, (struct engine_mutants){.no_c10 = true}, (struct engine_mutants){0});
}

static bool demotes_itself(struct engine_mutants mutants)
{
    struct rig *r = rig_new(12, 2);
    struct engine_configuration next;
    unsigned leader;
    bool harm;

    r->mutants = mutants;
    rig_found(r, 2);
    leader = (unsigned)rig_wait_leader(r, 5000);
    assert_true(rig_commit(r, 1000));
    rig_run(r, 200);
    r->blocked[leader][1 - leader] = true;
    next = *engine_latest_configuration(r->nodes[leader].engine);
    next.servers[leader].role = ENGINE_STANDBY;
    assert_int_equal(rig_change(r, leader, &next), mutants.no_c11 ? 0 : ERR_BUSY);
    rig_run(r, 10);
    rig_crash(r, leader, CRASH_KEEP);
    rig_heal(r);
    rig_start(r, leader, NULL);
    harm = !rig_commit(r, 10000);
    assert_int_equal(r->violation[0], 0);
    rig_free(r);
    return harm;
}

static void test_c11_own_vote(void **state)
{
    (void)state;
    both(demotes_itself, (struct engine_mutants){.no_c11 = true}, (struct engine_mutants){0});
}

/* ---- C12: the better log with the lower term ---- */

static bool better_log_lower_term(struct engine_mutants mutants)
{
    struct rig *r = rig_new(13, 3);
    struct engine_configuration first = rig_configuration(r, 3, 3);
    struct wire_message m = entries_message(2, 1, 1, 1);
    bool harm;

    r->mutants = mutants;
    rig_start(r, 0, &first);
    rig_start(r, 1, &first);
    rig_run(r, 20);
    for (unsigned i = 0; i < 4; i++)
        add_command(&m, 2);
    assert_int_equal(deliver(r, 0, 3, &m), 0);
    m = vote_request(9, 3, 0, 0);
    assert_int_equal(deliver(r, 1, 3, &m), 0);
    rig_run(r, 10);
    assert_int_equal(engine_term(r->nodes[0].engine), 2);
    assert_int_equal(engine_term(r->nodes[1].engine), 9);
    harm = !rig_commit(r, 10000);
    rig_free(r);
    return harm;
}

static void test_c12_term_of_refusal(void **state)
{
    (void)state;
    both(better_log_lower_term, (struct engine_mutants){.no_c12 = true},
         (struct engine_mutants){0});
}

/* ---- C13: the snapshot was lost and is no longer the newest ---- */

static bool drop_snapshots(struct rig *r, unsigned from, unsigned to, const void *bytes, size_t len)
{
    struct wire_message m;

    (void)r;
    (void)from;
    (void)to;
    assert_int_equal(wire_decode(bytes, len, &m), 0);
    return m.raft.type != RAFT_INSTALL_SNAPSHOT;
}

static bool snapshot_lost_once(struct engine_mutants mutants, uint64_t seed)
{
    struct rig *r = rig_new(seed, 3);
    unsigned down;
    bool harm;

    r->mutants = mutants;
    r->snapshot_threshold = 5;
    r->snapshot_trailing = 1;
    rig_found(r, 3);
    down = ((unsigned)rig_wait_leader(r, 5000) + 1) % 3;
    rig_crash(r, down, CRASH_LOSE);
    for (unsigned i = 0; i < 20; i++)
        assert_true(rig_commit(r, 1000));
    r->filter = drop_snapshots;
    rig_start(r, down, NULL);
    rig_run(r, 100);
    for (unsigned i = 0; i < 6; i++) {
        assert_true(rig_commit(r, 1000));
        rig_run(r, rig_random(r, 20));
    }
    r->filter = NULL;
    rig_run(r, 2000);
    harm = r->nodes[down].applied != r->nodes[(down + 1) % 3].applied;
    rig_free(r);
    return harm;
}

/* The library notices by itself when a heartbeat's answer happens to be late: not every time. */
static bool snapshot_lost(struct engine_mutants mutants)
{
    bool harm = false;

    for (uint64_t seed = 1; seed <= 30; seed++)
        harm = snapshot_lost_once(mutants, seed) || harm;
    return harm;
}

static void test_c13_lost_snapshot(void **state)
{
    (void)state;
    both(snapshot_lost, (struct engine_mutants){.no_c13 = true}, (struct engine_mutants){0});
}

/* ---- C15: a disk loses what it had confirmed ---- */

/* Three voters: the server waited for another leader. Two: the leader waited for it, and gave up. */
static bool confirmed_lost(struct engine_mutants mutants, unsigned voters)
{
    struct rig *r = rig_new(18, voters);
    struct fake_fs *image;
    unsigned leader, victim;
    uint64_t term;
    bool harm;

    r->mutants = mutants;
    rig_found(r, voters);
    leader = (unsigned)rig_wait_leader(r, 5000);
    victim = (leader + 1) % voters;
    for (unsigned i = 0; i < 5; i++)
        assert_true(rig_commit(r, 1000));
    rig_run(r, 100);
    image = fake_fs_clone(r->nodes[victim].fs);
    for (unsigned i = 0; i < 5; i++)
        assert_true(rig_commit(r, 1000));
    rig_run(r, 100);
    rig_crash(r, victim, CRASH_LOSE);
    fake_fs_free(r->nodes[victim].fs);
    r->nodes[victim].fs = image;
    rig_start(r, victim, NULL);
    term = engine_term(r->nodes[leader].engine);
    rig_run(r, 200);
    harm = !rig_commit(r, 2000);
    rig_run(r, 200);
    harm = harm || r->nodes[victim].applied != r->nodes[leader].applied || engine_term(r->nodes[leader].engine) != term;
    assert_int_equal(r->forgot, mutants.no_c15 ? 0 : 1);
    assert_int_equal(r->violation[0], 0);
    rig_free(r);
    return harm;
}

static bool confirmed_lost_by_one_of_two(struct engine_mutants mutants)
{
    return confirmed_lost(mutants, 2);
}

static bool confirmed_lost_by_one_of_three(struct engine_mutants mutants)
{
    return confirmed_lost(mutants, 3);
}

static void test_c15_confirmed_lost(void **state)
{
    (void)state;
    both(confirmed_lost_by_one_of_two, (struct engine_mutants){.no_c15 = true}, (struct engine_mutants){0});
    both(confirmed_lost_by_one_of_three, (struct engine_mutants){.no_c15 = true}, (struct engine_mutants){0});
}

/* ---- C16: two membership entries that are not committed ---- */

/* Two membership entries of one leader arrive, `committed` says what it tells of the first; then another leader cuts
 * the second off. */
static bool second_change(struct engine_mutants mutants, uint64_t committed)
{
    struct rig *r = rig_new(19, 3);
    struct engine_configuration first = rig_configuration(r, 3, 3), next = first;
    const struct engine_configuration *latest;
    struct wire_message m = entries_message(2, 1, 1, 1);
    struct buf bytes[2];
    bool harm;

    r->mutants = mutants;
    rig_start(r, 0, &first);
    rig_run(r, 20);
    next.servers[2].role = ENGINE_STANDBY;
    add_change(&m, 2, &next, &bytes[0]);
    next.servers[2].role = ENGINE_SPARE;
    add_change(&m, 2, &next, &bytes[1]);
    assert_int_equal(deliver(r, 0, 2, &m), 0);
    rig_run(r, 20);
    m = entries_message(2, 3, 2, committed);
    assert_int_equal(deliver(r, 0, 2, &m), 0);
    rig_run(r, 20);
    assert_int_equal(engine_latest_configuration(r->nodes[0].engine)->index, 3);
    m = entries_message(3, 2, 2, committed);
    add_command(&m, 3);
    assert_int_equal(deliver(r, 0, 3, &m), 0);
    rig_run(r, 20);
    latest = engine_latest_configuration(r->nodes[0].engine);
    harm = latest->index != 2 || latest->servers[2].role != ENGINE_STANDBY;
    buf_close(&bytes[0]);
    buf_close(&bytes[1]);
    rig_free(r);
    return harm;
}

static bool second_change_after_commit(struct engine_mutants mutants)
{
    return second_change(mutants, 2);
}

static bool second_change_before_commit(struct engine_mutants mutants)
{
    return second_change(mutants, 1);
}

static void test_c16_second_change(void **state)
{
    (void)state;
    both(second_change_after_commit, (struct engine_mutants){.no_c16 = true}, (struct engine_mutants){0});
    both(second_change_before_commit, (struct engine_mutants){.no_c16 = true}, (struct engine_mutants){0});
}

/* ---- durable before applied, durable before sent ---- */

static bool stalled_follower(struct engine_mutants mutants)
{
    struct rig *r = rig_new(15, 3);
    unsigned follower;
    bool harm;

    r->mutants = mutants;
    r->check_durable = true;
    rig_found(r, 3);
    follower = ((unsigned)rig_wait_leader(r, 5000) + 1) % 3;
    rig_run(r, 100);
    r->nodes[follower].stalled = true;
    for (unsigned i = 0; i < 3; i++)
        assert_true(rig_commit(r, 1000));
    harm = r->violation[0] != 0;
    rig_free(r);
    return harm;
}

static void test_durable_before_applied(void **state)
{
    (void)state;
    both(stalled_follower, (struct engine_mutants){.apply_early = true},
         (struct engine_mutants){0});
}

static bool votes_twice(struct engine_mutants mutants)
{
    struct rig *r = rig_new(16, 3);
    struct engine_configuration first = rig_configuration(r, 3, 3);
    struct wire_message m;
    bool harm;

    r->mutants = mutants;
    rig_start(r, 0, &first);
    rig_run(r, 20);
    r->nodes[0].stalled = true;
    m = vote_request(5, 2, 1, 1);
    assert_int_equal(deliver(r, 0, 2, &m), 0);
    rig_run(r, 20);
    rig_crash(r, 0, CRASH_LOSE);
    r->nodes[0].stalled = false;
    rig_start(r, 0, NULL);
    m = vote_request(5, 3, 1, 1);
    assert_int_equal(deliver(r, 0, 3, &m), 0);
    rig_run(r, 20);
    assert_true(r->vote_of[0][5] != 0);
    harm = r->violation[0] != 0;
    rig_free(r);
    return harm;
}

static void test_durable_before_sent(void **state)
{
    (void)state;
    both(votes_twice, (struct engine_mutants){.send_early = true}, (struct engine_mutants){0});
}

/* ---- memory: nothing of the library's is left over after an eventful life ---- */

static void test_memory_of_the_library(void **state)
{
    struct heap heap;
    struct raft_heap table;
    struct rig *r;

    (void)state;
    heap_begin(&heap, &table);
    r = rig_new(17, 3);
    r->snapshot_threshold = 8;
    r->snapshot_trailing = 3;
    rig_found(r, 3);
    for (unsigned i = 0; i < 60; i++) {
        assert_true(rig_commit(r, 10000));
        if (i % 7 == 3) {
            unsigned node = (unsigned)rig_random(r, 3);

            rig_crash(r, node, CRASH_SECTORS);
            rig_run(r, rig_random(r, 1000));
            for (unsigned j = 0; j < 12; j++)
                rig_commit(r, 500);
            rig_start(r, node, &r->first);
        }
    }
    assert_int_equal(r->violation[0], 0);
    rig_free(r);
    assert_int_equal(heap_end(&heap), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_c1_batched_change),
        cmocka_unit_test(test_c2_sole_voter),
        cmocka_unit_test(test_c2_new_term_at_start),
        cmocka_unit_test(test_c2_becomes_sole_voter),
        cmocka_unit_test(test_c3_overlap),
        cmocka_unit_test(test_c3_contradiction),
        cmocka_unit_test(test_c4_timeout_in_the_past),
        cmocka_unit_test(test_c5_stale_rejection),
        cmocka_unit_test(test_c6_snapshot_twice),
        cmocka_unit_test(test_c7_second_leader),
        cmocka_unit_test(test_c9_late_vote),
        cmocka_unit_test(test_c10_non_voters_vote),
        cmocka_unit_test(test_c11_own_vote),
        cmocka_unit_test(test_c12_term_of_refusal),
        cmocka_unit_test(test_c13_lost_snapshot),
        cmocka_unit_test(test_c15_confirmed_lost),
        cmocka_unit_test(test_c16_second_change),
        cmocka_unit_test(test_durable_before_applied),
        cmocka_unit_test(test_durable_before_sent),
        cmocka_unit_test(test_memory_of_the_library),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
