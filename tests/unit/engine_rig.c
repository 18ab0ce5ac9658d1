#include "engine_rig.h"

#include "raft/engine/wire.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void violated(struct rig *r, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
static void violated(struct rig *r, const char *fmt, ...)
{
    va_list args;

    if (r->violation[0] != 0)
        return;
    va_start(args, fmt);
    vsnprintf(r->violation, sizeof r->violation, fmt, args);
    va_end(args);
}

uint64_t rig_random(struct rig *r, uint64_t below)
{
    return fake_mix(&r->random) % below;
}

static uint64_t hash(uint64_t h, const void *bytes, size_t len)
{
    const uint8_t *at = bytes;

    for (size_t i = 0; i < len; i++)
        h = (h ^ at[i]) * UINT64_C(0x100000001B3);
    return h;
}

uint64_t rig_entry_hash(int type, uint64_t term, const void *bytes, size_t len)
{
    return hash(hash(UINT64_C(0xCBF29CE484222325) + (uint64_t)type, &term, sizeof term), bytes, len);
}

/* ---- hooks ---- */

static void note_vote(struct rig *r, const struct rig_node *n, uint64_t to, const void *bytes,
                      size_t len)
{
    struct wire_message m;
    uint64_t term;

    if (wire_decode(bytes, len, &m) != 0) {
        violated(r, "node %u sends what cannot be decoded", n->number);
        return;
    }
    if (m.raft.type != RAFT_REQUEST_VOTE_RESULT || !m.raft.request_vote_result.vote_granted ||
        m.raft.request_vote_result.pre_vote)
        return;
    term = m.raft.request_vote_result.term;
    if (term >= RIG_TERM_MAX)
        return;
    if (r->vote_of[n->number][term] != 0 && r->vote_of[n->number][term] != to)
        violated(r, "node %u voted twice in term %" PRIu64, n->number, term);
    r->vote_of[n->number][term] = to;
}

static void on_send(void *ctx, uint64_t id, const char *address, bool bulk, const void *bytes,
                    size_t len)
{
    struct rig_node *n = ctx;
    struct rig *r = n->rig;
    struct rig_message *m, **link;
    unsigned to = (unsigned)(id - 1);

    (void)bulk;
    note_vote(r, n, id, bytes, len);
    if (id == 0 || id > r->nodes_nr)
        return; /* somebody a test invented */
    assert_string_equal(address, r->nodes[to].address);
    if (r->filter != NULL && !r->filter(r, n->number, to, bytes, len))
        return;
    if (r->blocked[n->number][to] || rig_random(r, 100) < r->loss_percent)
        return;
    m = calloc(1, sizeof *m);
    m->bytes = malloc(len);
    memcpy(m->bytes, bytes, len);
    m->len = len;
    m->from = n->number;
    m->to = to;
    m->due_ms = r->now_ms + 1 + rig_random(r, r->delay_ms);
    if (m->due_ms < r->line_ms[n->number][to])
        m->due_ms = r->line_ms[n->number][to]; /* first in, first out (C5) */
    r->line_ms[n->number][to] = m->due_ms;
    for (link = &r->messages; *link != NULL && (*link)->due_ms <= m->due_ms; link = &(*link)->next)
        ;
    m->next = *link;
    *link = m;
}

/* A copy of the disk as a crash would leave it at this moment holds the entry. */
static bool durable_here(struct rig_node *n, uint64_t index, const void *bytes, size_t len)
{
    struct fake_fs *fs = fake_fs_clone(n->fs);
    struct port_fs port;
    struct fake_work work = {0};
    struct port_work work_port = fake_work_port(&work);
    struct storage_config cfg = {.fs = &port, .work = &work_port, .preallocate = 4096};
    struct storage *s;
    struct identity identity;
    bool found = false;

    fake_fs_crash(fs, CRASH_LOSE, 0);
    port = fake_fs_port(fs);
    if (storage_open(&cfg, &s, &identity, NULL) == 0) {
        const struct storage_loaded *l = storage_loaded(s);

        found = l->has_snapshot && l->snapshot.index >= index;
        for (size_t i = 0; i < l->entries_nr; i++)
            found = found || (l->entries[i].index == index && l->entries[i].len == len &&
                              memcmp(l->entries[i].bytes, bytes, len) == 0);
        storage_close(s);
    }
    fake_fs_free(fs);
    return found;
}

static int on_apply(void *ctx, uint64_t index, uint64_t term, int type, const void *bytes,
                    size_t len)
{
    struct rig_node *n = ctx;
    struct rig *r = n->rig;
    uint64_t h = rig_entry_hash(type, term, bytes, len);

    if (index != n->applied + 1)
        violated(r, "node %u applies %" PRIu64 " after %" PRIu64, n->number, index, n->applied);
    assert_true(index < RIG_INDEX_MAX);
    if (index == n->too_new)
        return ERR_NEWER;
    if (r->check_durable && !durable_here(n, index, bytes, len))
        violated(r, "node %u applies %" PRIu64 " before it is durable", n->number, index);
    n->applied = index;
    n->digest = hash(n->digest, &h, sizeof h);
    if (r->applied_hash[index] == 0) {
        r->applied_hash[index] = h;
        r->digest[index] = n->digest;
    } else if (r->applied_hash[index] != h) {
        violated(r, "node %u applies another entry at %" PRIu64, n->number, index);
    } else if (r->digest[index] != n->digest) {
        violated(r, "node %u has another history at %" PRIu64, n->number, index);
    }
    return 0;
}

static void on_snapshot(void *ctx, struct buf *out)
{
    struct rig_node *n = ctx;

    buf_u64(out, n->applied);
    buf_u64(out, n->digest);
}

static int on_restore(void *ctx, uint64_t index, const void *bytes, size_t len)
{
    struct rig_node *n = ctx;
    struct reader reader;

    reader_init(&reader, bytes, len);
    n->applied = reader_u64(&reader);
    n->digest = reader_u64(&reader);
    n->restores++;
    if (!reader_done(&reader) || n->applied != index)
        return ERR_MALFORMED;
    if (index >= RIG_INDEX_MAX || n->rig->digest[index] != n->digest)
        violated(n->rig, "node %u restores another history at %" PRIu64, n->number, index);
    return 0;
}

static void on_changed(void *ctx)
{
    (void)ctx;
}

static void on_forgot(void *ctx, uint64_t id, uint64_t confirmed, uint64_t last)
{
    struct rig_node *n = ctx;

    assert_true(id != 0);
    assert_true(last < confirmed);
    n->rig->forgot++;
}

static void on_failed(void *ctx, int err, const char *errmsg)
{
    struct rig_node *n = ctx;

    assert_int_equal(n->failed, 0);
    n->failed = err;
    snprintf(n->errmsg, sizeof n->errmsg, "%s", errmsg);
}

/* ---- nodes ---- */

struct rig *rig_new(uint64_t seed, unsigned nodes)
{
    struct rig *r = calloc(1, sizeof *r);

    assert_non_null(r);
    r->random = seed;
    r->nodes_nr = nodes;
    r->disk_ms = 1;
    r->delay_ms = 1;
    r->now_ms = 1000;
    for (unsigned i = 0; i < nodes; i++) {
        struct rig_node *n = &r->nodes[i];

        n->rig = r;
        n->number = i;
        n->id = i + 1;
        snprintf(n->address, sizeof n->address, "node%u:7008", i + 1);
        n->fs = fake_fs_new();
        n->clock.state = fake_mix(&r->random);
        n->clock_port = fake_clock_port(&n->clock);
        n->disk_due_ms = UINT64_MAX;
    }
    return r;
}

static void messages_drop(struct rig *r, unsigned node)
{
    struct rig_message **link = &r->messages;

    while (*link != NULL) {
        struct rig_message *m = *link;

        if (node != UINT32_MAX && m->from != node && m->to != node) {
            link = &m->next;
            continue;
        }
        *link = m->next;
        free(m->bytes);
        free(m);
    }
}

void rig_free(struct rig *r)
{
    for (unsigned i = 0; i < r->nodes_nr; i++) {
        engine_free(r->nodes[i].engine);
        storage_close(r->nodes[i].storage);
        fake_fs_free(r->nodes[i].fs);
    }
    messages_drop(r, UINT32_MAX);
    free(r);
}

struct engine_configuration rig_configuration(const struct rig *r, unsigned voters, unsigned nodes)
{
    struct engine_configuration c = {0};

    for (unsigned i = 0; i < nodes; i++) {
        c.servers[c.n].id = r->nodes[i].id;
        memcpy(c.servers[c.n].address, r->nodes[i].address, ADDR_LEN);
        c.servers[c.n++].role = i < voters ? ENGINE_VOTER : ENGINE_STANDBY;
    }
    return c;
}

void rig_start(struct rig *r, unsigned node, const struct engine_configuration *first)
{
    struct rig_node *n = &r->nodes[node];
    struct storage_config storage = {
        .fs = &n->fs_port, .work = &n->work_port, .preallocate = 4096, .directory = n->address};
    struct engine_config cfg = {
        .id = n->id,
        .address = n->address,
        .election_timeout_ms = RIG_ELECTION_MS,
        .heartbeat_ms = RIG_HEARTBEAT_MS,
        .snapshot_threshold = r->snapshot_threshold,
        .snapshot_trailing = r->snapshot_trailing,
        .clock = &n->clock_port,
    };
    struct engine_hooks hooks = {.ctx = n,
                                 .send = on_send,
                                 .apply = on_apply,
                                 .snapshot = on_snapshot,
                                 .restore = on_restore,
                                 .changed = on_changed,
                                 .forgot = on_forgot,
                                 .failed = on_failed};
    char errmsg[ERRMSG_LEN];
    int rv;

    assert_null(n->engine);
    n->fs_port = fake_fs_port(n->fs);
    n->work_port = fake_work_port(&n->work);
    n->clock.now_ms = r->now_ms;
    n->applied = n->digest = 0;
    n->failed = 0;
    rv = storage_open(&storage, &n->storage, &n->identity, errmsg);
    if (rv != 0)
        fail_msg("node %u: %s", node, errmsg);
    cfg.storage = n->storage;
    rv = engine_start_mutant(&cfg, first, &hooks, &r->mutants, &n->engine, errmsg);
    if (rv != 0)
        fail_msg("node %u: %s", node, errmsg);
}

void rig_found(struct rig *r, unsigned voters)
{
    r->first = rig_configuration(r, voters, r->nodes_nr);
    for (unsigned i = 0; i < r->nodes_nr; i++)
        rig_start(r, i, &r->first);
}

void rig_crash(struct rig *r, unsigned node, enum fake_crash how)
{
    struct rig_node *n = &r->nodes[node];

    assert_non_null(n->engine);
    if (how == CRASH_SECTORS && rig_random(r, 2) == 0) {
        fake_fs_stop_after(n->fs, (long)rig_random(r, 4)); /* in the middle of what it writes */
        fake_work_run(&n->work);
    }
    engine_free(n->engine);
    n->engine = NULL;
    storage_close(n->storage);
    n->storage = NULL;
    fake_work_drop(&n->work);
    fake_fs_crash(n->fs, how, fake_mix(&r->random));
    n->disk_due_ms = UINT64_MAX;
    messages_drop(r, node);
}

/* ---- time ---- */

static void look(struct rig *r, struct rig_node *n)
{
    uint64_t term;

    if (n->engine == NULL)
        return;
    if (n->work.head != NULL && n->disk_due_ms == UINT64_MAX)
        n->disk_due_ms = r->now_ms + 1 + rig_random(r, r->disk_ms);
    if (engine_state(n->engine) != ENGINE_LEADER)
        return;
    term = engine_term(n->engine);
    if (term >= RIG_TERM_MAX)
        return;
    if (r->leader_of[term] != 0 && r->leader_of[term] != n->id)
        violated(r, "nodes %" PRIu64 " and %" PRIu64 " lead in term %" PRIu64, r->leader_of[term],
                 n->id, term);
    r->leader_of[term] = n->id;
}

int rig_deliver(struct rig *r, unsigned node, uint64_t from, const void *bytes, size_t len)
{
    struct rig_node *n = &r->nodes[node];
    char address[ADDR_LEN];
    int rv;

    snprintf(address, sizeof address, "node%" PRIu64 ":7008", from);
    n->clock.now_ms = r->now_ms;
    rv = engine_receive(n->engine, from, address, bytes, len);
    look(r, n);
    return rv;
}

static void receive_one(struct rig *r)
{
    struct rig_message *m = r->messages;
    int rv = 0;

    r->messages = m->next;
    if (r->nodes[m->to].engine != NULL && !r->blocked[m->from][m->to])
        rv = rig_deliver(r, m->to, m->from + 1, m->bytes, m->len);
    if (rv != 0 && rv != ERR_BUSY && rv != ERR_STOPPED)
        violated(r, "node %u refused a message of node %u: %s", m->to, m->from, err_text(rv));
    free(m->bytes);
    free(m);
}

static uint64_t node_due_ms(const struct rig_node *n)
{
    uint64_t due_ms;

    if (n->engine == NULL)
        return UINT64_MAX;
    due_ms = engine_due_ms(n->engine);
    if (!n->stalled && n->disk_due_ms < due_ms)
        due_ms = n->disk_due_ms;
    return due_ms;
}

static void node_run(struct rig *r, struct rig_node *n)
{
    n->clock.now_ms = r->now_ms;
    if (!n->stalled && n->disk_due_ms <= r->now_ms) {
        n->disk_due_ms = UINT64_MAX;
        fake_work_step(&n->work);
    } else {
        r->steps++;
        engine_run(n->engine);
    }
    look(r, n);
}

void rig_run(struct rig *r, uint64_t ms)
{
    uint64_t until_ms = r->now_ms + ms;

    for (unsigned i = 0; i < r->nodes_nr; i++)
        look(r, &r->nodes[i]);
    for (;;) {
        uint64_t due_ms = r->messages != NULL ? r->messages->due_ms : UINT64_MAX;
        struct rig_node *next = NULL;

        for (unsigned i = 0; i < r->nodes_nr; i++) {
            if (node_due_ms(&r->nodes[i]) < due_ms) {
                next = &r->nodes[i];
                due_ms = node_due_ms(next);
            }
        }
        if (r->steps_max != 0 && r->steps > r->steps_max)
            violated(r, "the engines spin");
        if (due_ms > until_ms || (r->steps_max != 0 && r->steps > r->steps_max))
            break;
        if (due_ms > r->now_ms)
            r->now_ms = due_ms;
        if (next != NULL)
            node_run(r, next);
        else
            receive_one(r);
    }
    r->now_ms = until_ms;
}

int rig_leader(const struct rig *r)
{
    int leader = -1;

    for (unsigned i = 0; i < r->nodes_nr; i++) {
        const struct engine *e = r->nodes[i].engine;

        if (e != NULL && engine_state(e) == ENGINE_LEADER &&
            (leader < 0 || engine_term(e) > engine_term(r->nodes[leader].engine)))
            leader = (int)i;
    }
    return leader;
}

int rig_wait_leader(struct rig *r, uint64_t ms)
{
    for (uint64_t at = 0; at < ms; at += 10) {
        int leader = rig_leader(r);

        if (leader >= 0 && engine_own_term_applied(r->nodes[leader].engine))
            return leader;
        rig_run(r, 10);
    }
    return -1;
}

/* ---- proposals ---- */

static void on_proposed(void *ctx, int err, uint64_t index)
{
    struct rig_proposal *p = ctx;

    p->err = err;
    p->index = index;
    p->callbacks++;
}

int rig_propose(struct rig *r, unsigned node, size_t len)
{
    struct rig_node *n = &r->nodes[node];
    struct rig_proposal *p = &r->proposals[r->proposals_nr];
    uint8_t bytes[4096] = {0};
    int rv;

    assert_true(r->proposals_nr < RIG_PROPOSALS);
    assert_true(len >= 4);
    memcpy(bytes, &r->proposals_nr, sizeof r->proposals_nr);
    n->clock.now_ms = r->now_ms;
    rv = engine_propose(n->engine, bytes, len, on_proposed, p);
    assert_int_equal(p->callbacks, 0); /* never from inside */
    look(r, n);
    return rv == 0 ? (int)r->proposals_nr++ : -1;
}

bool rig_commit(struct rig *r, uint64_t ms)
{
    uint64_t until_ms = r->now_ms + ms;

    while (r->now_ms < until_ms) {
        int leader = rig_leader(r);
        int number = leader < 0 ? -1 : rig_propose(r, (unsigned)leader, 8);

        for (unsigned i = 0; i < 100 && number >= 0 && r->proposals[number].callbacks == 0; i++)
            rig_run(r, 5);
        if (number >= 0 && r->proposals[number].callbacks > 0 && r->proposals[number].err == 0)
            return true;
        rig_run(r, 20);
    }
    return false;
}

static void on_change(void *ctx, int err, uint64_t index)
{
    struct rig *r = ctx;

    (void)index;
    r->changes_ended++;
    r->changes_done += err == 0 ? 1 : 0;
}

int rig_change(struct rig *r, unsigned node, const struct engine_configuration *next)
{
    char errmsg[ERRMSG_LEN] = "";
    int rv;

    r->nodes[node].clock.now_ms = r->now_ms;
    rv = engine_change(r->nodes[node].engine, next, on_change, r, errmsg);
    assert_true(rv == 0 || errmsg[0] != 0);
    look(r, &r->nodes[node]);
    return rv;
}

void rig_isolate(struct rig *r, unsigned node, bool isolated)
{
    for (unsigned i = 0; i < r->nodes_nr; i++)
        r->blocked[i][node] = r->blocked[node][i] = isolated;
    messages_drop(r, node);
}

void rig_heal(struct rig *r)
{
    memset(r->blocked, 0, sizeof r->blocked);
    r->loss_percent = 0;
    for (unsigned i = 0; i < r->nodes_nr; i++)
        r->nodes[i].stalled = false;
}
