#include "fake_net.h"
#include "raft/transport/frame.h"
#include "raft/transport/hello.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/release.h"
#include "pgquorum/raft/peer.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* after the above */
#include <cmocka.h>

/* ---- the rig: up to eight nodes over a network in memory ---- */

enum { NODES = 8, KINDS_SEEN = 16 };

struct node {
    struct rig *rig;
    unsigned index;
    struct fake_node *net;
    struct identity identity;
    uint8_t digest[16];
    struct peers *peers;
    enum hello_verdict verdict; /* of the judge; 0: no judge */
    unsigned changed, refused;
    enum hello_verdict refused_as;
    char refusal[REASON_LEN];
    unsigned frames[KINDS_SEEN]; /* received, by kind */
    uint64_t last_from, last_ms[KINDS_SEEN];
    size_t last_len;
    uint32_t last_number;         /* first four bytes of the newest frame */
    uint32_t sequence[NODES + 1]; /* of the numbered FRAME_RAFT from the node with that id */
    uint32_t sent;
    bool damaged; /* a frame whose pattern is wrong */
    void (*on_frame)(struct node *n);
};

struct rig {
    struct fake_world world;
    struct node nodes[NODES];
};

static void frame_hook(void *ctx, uint64_t from, enum frame_kind kind, const void *bytes,
                       size_t len)
{
    struct node *n = ctx;
    const uint8_t *at = bytes;

    n->frames[kind]++;
    n->last_from = from;
    n->last_ms[kind] = n->rig->world.now_ms;
    n->last_len = len;
    n->last_number = 0;
    if (len >= 4)
        n->last_number =
            at[0] | (uint32_t)at[1] << 8 | (uint32_t)at[2] << 16 | (uint32_t)at[3] << 24;
    for (size_t i = 4; i < len; i++)
        n->damaged |= at[i] != (uint8_t)(n->last_number + i);
    if (kind == FRAME_RAFT && from <= NODES) {
        assert_true(n->last_number > n->sequence[from]); /* never again, never backwards */
        n->sequence[from] = n->last_number;
    }
    if (n->on_frame != NULL)
        n->on_frame(n);
}

static void changed_hook(void *ctx)
{
    struct node *n = ctx;

    n->changed++;
}

static enum hello_verdict judge_hook(void *ctx, uint64_t id, const char *name, uint64_t incarnation, uint64_t turn,
                                     bool fresh, const char *cert_name)
{
    struct node *n = ctx;

    (void)id;
    (void)turn;
    (void)fresh;
    (void)cert_name;
    assert_true(name[0] != 0);
    assert_true(incarnation != 0);
    return n->verdict;
}

static void refused_hook(void *ctx, const struct peer_info *by, enum hello_verdict v)
{
    struct node *n = ctx;

    n->refused++;
    n->refused_as = v;
    memcpy(n->refusal, by->refusal, sizeof n->refusal);
}

static void rig_init(struct rig *r, uint64_t seed)
{
    memset(r, 0, sizeof *r);
    fake_world_init(&r->world, seed);
}

static void rig_close(struct rig *r)
{
    for (unsigned i = 0; i < NODES; i++)
        peers_free(r->nodes[i].peers);
    fake_world_close(&r->world);
}

/* A node that is formed: id = index + 1, one cluster. */
static struct node *node_init(struct rig *r, unsigned i)
{
    struct node *n = &r->nodes[i];
    char address[32];

    *n = (struct node){.rig = r, .index = i};
    snprintf(address, sizeof address, "10.0.0.%u:7008", i + 1);
    n->net = fake_node_init(&r->world, i, address);
    n->identity = (struct identity){.joined = true,
                                    .id = i + 1,
                                    .incarnation = 1000 + i,
                                    .generation = 1,
                                    .cluster_id = "cluster"};
    snprintf(n->identity.name, NAME_LEN, "n%u", i + 1);
    snprintf(n->identity.self_addr, ADDR_LEN, "%s", address);
    memcpy(n->digest, "digest of a list", 16);
    return n;
}

static void node_start(struct node *n)
{
    struct peers_config cfg = {
        .clock = &n->net->clock, .net = &n->net->net, .identity = &n->identity};
    struct peers_hooks hooks = {.ctx = n,
                                .frame = frame_hook,
                                .changed = changed_hook,
                                .judge = n->verdict == 0 ? NULL : judge_hook,
                                .refused = refused_hook};

    memcpy(cfg.list_digest, n->digest, sizeof n->digest);
    assert_int_equal(peers_new(&cfg, &hooks, &n->peers), 0);
}

static void node_stop(struct node *n)
{
    peers_free(n->peers);
    n->peers = NULL;
}

/* Everybody in `mask` but the node itself. */
static void node_set(struct node *n, unsigned mask)
{
    struct peer_info list[NODES];
    unsigned nr = 0;

    memset(list, 0, sizeof list);
    for (unsigned i = 0; i < NODES; i++) {
        if ((mask >> i & 1) == 0 || i == n->index)
            continue;
        list[nr].id = n->rig->nodes[i].identity.id;
        memcpy(list[nr++].address, n->rig->nodes[i].net->address, ADDR_LEN);
    }
    assert_int_equal(peers_set(n->peers, list, nr), 0);
}

static void run_until(struct rig *r, uint64_t end_ms)
{
    unsigned still = 0;

    for (;;) {
        uint64_t due = fake_due_ms(&r->world), before = r->world.now_ms;

        for (unsigned i = 0; i < NODES; i++) {
            if (r->nodes[i].peers != NULL && peers_due_ms(r->nodes[i].peers) < due)
                due = peers_due_ms(r->nodes[i].peers);
        }
        if (due > end_ms) {
            r->world.now_ms = end_ms;
            return;
        }
        if (due > r->world.now_ms)
            r->world.now_ms = due;
        fake_step(&r->world);
        for (unsigned i = 0; i < NODES; i++) {
            if (r->nodes[i].peers != NULL && peers_due_ms(r->nodes[i].peers) <= r->world.now_ms)
                peers_run(r->nodes[i].peers);
        }
        still = r->world.now_ms == before ? still + 1 : 0;
        assert_true(still < 10000); /* no busy loop */
    }
}

static void run_ms(struct rig *r, uint64_t ms)
{
    run_until(r, r->world.now_ms + ms);
}

static void start_all(struct rig *r, unsigned nr)
{
    for (unsigned i = 0; i < nr; i++)
        node_init(r, i);
    for (unsigned i = 0; i < nr; i++) {
        node_start(&r->nodes[i]);
        node_set(&r->nodes[i], (1u << nr) - 1);
    }
}

static const struct peer_info *seen(struct rig *r, unsigned at, unsigned of)
{
    return peers_find(r->nodes[at].peers, of + 1);
}

static int send_number(struct node *n, unsigned to, enum frame_kind kind, enum frame_class cls,
                       uint32_t number, size_t len)
{
    uint8_t *bytes = malloc(len);
    int rv;

    assert_non_null(bytes);
    assert_true(len >= 4);
    for (size_t i = 0; i < len; i++)
        bytes[i] = (uint8_t)(i < 4 ? number >> (8 * i) : number + i);
    rv = peers_send(n->peers, n->rig->nodes[to].identity.id, kind, cls, bytes, len);
    free(bytes);
    return rv;
}

/* ---- hello, identity ---- */

static void hello_round_trip(void **state)
{
    struct hello h = {.version = HELLO_VERSION,
                      .fresh = true,
                      .joined = true,
                      .cluster_id = "0123456789abcde",
                      .generation = 7,
                      .id = UINT64_C(1) << 62,
                      .incarnation = 99,
                      .list_digest = "edcba9876543210",
                      .name = "n1",
                      .address = "host:1"};
    uint8_t bytes[HELLO_SIZE], changed[HELLO_SIZE];
    struct hello back;

    (void)state;
    hello_encode(&h, bytes);
    assert_int_equal(hello_decode(bytes, &back), 0);
    assert_memory_equal(&h, &back, sizeof h);
    for (unsigned i = 0; i < HELLO_SIZE; i++) {
        memcpy(changed, bytes, sizeof changed);
        changed[i] ^= 0xff;
        if (hello_decode(changed, &back) == 0) {
            assert_true(i >= 8);
            assert_true(memchr(back.name, 0, NAME_LEN) != NULL);
            assert_true(memchr(back.address, 0, ADDR_LEN) != NULL);
        }
    }
}

static void verdicts(void **state)
{
    (void)state;
    for (int v = HELLO_OK; v <= HELLO_REFUSED_UNSEEN; v++) {
        uint8_t bytes[VERDICT_SIZE];
        enum hello_verdict back;

        verdict_encode((enum hello_verdict)v, bytes);
        assert_int_equal(verdict_decode(bytes, &back), 0);
        assert_int_equal(back, v);
        assert_true(strlen(hello_verdict_text(back)) > 0);
        bytes[0] ^= 1;
        assert_int_equal(verdict_decode(bytes, &back), ERR_MALFORMED);
    }
    assert_non_null(hello_verdict_text((enum hello_verdict)200));
}

static void addresses(void **state)
{
    static const struct {
        const char *from, *to;
    } cases[] = {
        {"Host.Example:7008", "host.example:7008"},
        {"10.0.0.1:07008", "10.0.0.1:7008"},
        {"[2001:DB8:0:0::1]:7008", "[2001:db8::1]:7008"},
        {"[::1]:1", "[::1]:1"},
        {"host", NULL},
        {"host:", NULL},
        {":7008", NULL},
        {"*:7008", NULL},
        {"host:0", NULL},
        {"host:65536", NULL},
        {"host:7008x", NULL},
        {"::1:7008", NULL},
        {"[::1:7008", NULL},
        {"[::1]7008", NULL},
        {"ho st:7008", NULL},
        {"", NULL},
    };
    char got[ADDR_LEN], huge[ADDR_LEN + 16];

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        int rv = peers_canonical_address(cases[i].from, got);

        assert_int_equal(rv, cases[i].to == NULL ? ERR_INVALID : 0);
        if (cases[i].to != NULL)
            assert_string_equal(got, cases[i].to);
    }
    memset(huge, 'a', sizeof huge);
    for (size_t len = 240; len < ADDR_LEN + 8; len++) {
        snprintf(huge + len, 8, ":7008");
        if (peers_canonical_address(huge, got) == 0)
            assert_string_equal(got, huge);
        memset(huge, 'a', sizeof huge);
    }
}

static void first_identity(void **state)
{
    const char *one[] = {"a:1", "B:2", "c:3"}, *two[] = {"c:3", "A:1", "b:2"},
               *three[] = {"a:1", "b:2"};
    uint8_t id[4][16];
    uint64_t a = peers_first_id("batman", "a:1");

    (void)state;
    assert_true(a >> 62 == 1);
    assert_true(a == peers_first_id("batman", "A:01"));
    assert_true(a != peers_first_id("batman", "a:2"));
    assert_true(a != peers_first_id("batma", "na:1"));
    assert_true(peers_first_id("batman", "nonsense") == 0);
    peers_cluster_id("/service/", "batman", one, 3, id[0]);
    peers_cluster_id("/service/", "batman", two, 3, id[1]);
    peers_cluster_id("/service/", "batman", three, 2, id[2]);
    peers_cluster_id("/service/", "robin", one, 3, id[3]);
    assert_memory_equal(id[0], id[1], 16);
    assert_memory_not_equal(id[0], id[2], 16);
    assert_memory_not_equal(id[0], id[3], 16);
}

/* ---- frames ---- */

struct got {
    unsigned nr;
    enum frame_kind kinds[8];
    size_t lens[8];
    unsigned stop_after;
};

static bool got_frame(void *ctx, enum frame_kind kind, const void *bytes, size_t len)
{
    struct got *g = ctx;

    (void)bytes;
    assert_true(g->nr < 8);
    g->kinds[g->nr] = kind;
    g->lens[g->nr++] = len;
    return g->nr != g->stop_after;
}

static size_t drain_queue(struct frame_queue *q, enum frame_class cls, uint8_t *ret)
{
    size_t len = 0;

    while (q->first != NULL) {
        len += frame_queue_fragment(q, cls, ret + len);
        frame_queue_advance(q);
    }
    return len;
}

static void frames_cut_anyhow(void **state)
{
    static const size_t lens[] = {0, 1, FRAGMENT_MAX, FRAGMENT_MAX + 1, 3 * FRAGMENT_MAX};
    uint8_t *payload = calloc(1, 4 * FRAGMENT_MAX), *wire = malloc(8 * FRAGMENT_SIZE);
    struct frame_queue q = {0};

    (void)state;
    for (size_t step = 1; step < 20000; step = step * 3 + 1) {
        struct frame_reader r;
        struct got g = {0};
        size_t len;

        for (unsigned i = 0; i < 5; i++)
            assert_int_equal(frame_queue_push(&q, FRAME_RAFT, payload, lens[i], SIZE_MAX), 0);
        len = drain_queue(&q, CLASS_BULK, wire);
        frame_reader_init(&r);
        for (size_t at = 0; at < len; at += step) {
            size_t take = len - at < step ? len - at : step;

            assert_null(frame_reader_feed(&r, wire + at, take, got_frame, &g));
        }
        assert_int_equal(g.nr, 5);
        for (unsigned i = 0; i < 5; i++)
            assert_int_equal(g.lens[i], lens[i]);
        frame_reader_close(&r);
    }
    free(payload);
    free(wire);
}

static void frames_bad(void **state)
{
    static const uint8_t bad[][FRAME_HEADER] = {
        {1, 0x40, 0, 0, FRAME_PING, 0x40}, /* 16 KiB + 1 */
        {0xff, 0xff, 0xff, 0xff, 2, 0x40}, /* huge */
        {0, 0, 0, 0, 0, 0x40},             /* kind 0 */
        {0, 0, 0, 0, FRAME_KINDS, 0x40},   /* unknown kind */
        {0, 0, 0, 0, FRAME_RAFT, 0x43},    /* class 3 */
        {0, 0, 0, 0, FRAME_RAFT, 0x60},    /* unknown flag */
        {0, 0, 0, 0, FRAME_RAFT, 0x00},    /* a rest without a beginning */
        {0, 0, 0, 0, FRAME_RAFT, 0xc0},    /* empty beginning */
    };

    (void)state;
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        struct frame_reader r;
        struct got g = {0};
        const char *wrong = NULL;

        frame_reader_init(&r);
        assert_non_null(frame_reader_feed(&r, bad[i], FRAME_HEADER, got_frame, &g));
        frame_reader_close(&r);
        frame_reader_init(&r); /* byte by byte */
        for (unsigned at = 0; at < FRAME_HEADER && wrong == NULL; at++)
            wrong = frame_reader_feed(&r, bad[i] + at, 1, got_frame, &g);
        assert_non_null(wrong);
        assert_int_equal(g.nr, 0);
        frame_reader_close(&r);
    }
}

static void frame_too_long(void **state)
{
    uint8_t *piece = calloc(1, FRAGMENT_SIZE);
    struct frame_reader r;
    struct got g = {0};
    const char *wrong = NULL;
    size_t sent = 0;

    (void)state;
    frame_reader_init(&r);
    piece[1] = FRAGMENT_MAX >> 8;
    piece[4] = FRAME_RAFT;
    piece[5] = 0xc0;
    for (; wrong == NULL && sent <= FRAME_LEN_MAX; sent += FRAGMENT_MAX) {
        wrong = frame_reader_feed(&r, piece, FRAGMENT_SIZE, got_frame, &g);
        piece[5] = 0x80;
    }
    assert_non_null(wrong);
    assert_int_equal(sent, FRAME_LEN_MAX + FRAGMENT_MAX);
    frame_reader_close(&r);
    free(piece);
}

/* ---- connections ---- */

static void two_connect(void **state)
{
    struct rig r;
    const struct peer_info *list;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 2);
    run_ms(&r, 10);
    assert_int_equal(r.nodes[0].net->dials, 1); /* the lower id dials */
    assert_int_equal(r.nodes[1].net->dials, 0);
    assert_true(seen(&r, 0, 1)->connected);
    assert_true(seen(&r, 1, 0)->connected);
    assert_string_equal(seen(&r, 0, 1)->name, "n2");
    assert_int_equal(seen(&r, 0, 1)->incarnation, 1001);
    assert_true(seen(&r, 0, 1)->joined);
    assert_int_equal(seen(&r, 0, 1)->generation, 1);
    assert_true(r.nodes[0].changed > 0);
    assert_int_equal(peers_list(r.nodes[0].peers, &list), 1);
    assert_ptr_equal(list, seen(&r, 0, 1));

    assert_int_equal(send_number(&r.nodes[0], 1, FRAME_PROPOSE, CLASS_NORMAL, 5, 70000), 0);
    assert_int_equal(send_number(&r.nodes[1], 0, FRAME_OUTCOME, CLASS_NORMAL, 6, 8), 0);
    run_ms(&r, 10);
    assert_int_equal(r.nodes[1].frames[FRAME_PROPOSE], 1);
    assert_int_equal(r.nodes[1].last_len, 70000);
    assert_int_equal(r.nodes[0].frames[FRAME_OUTCOME], 1);
    assert_int_equal(r.nodes[0].last_from, 2);
    assert_false(r.nodes[1].damaged);

    run_ms(&r, 60000); /* idle: pings keep it, nobody dials again, nobody hears of them */
    assert_int_equal(r.nodes[0].net->dials, 1);
    assert_true(r.world.now_ms - seen(&r, 1, 0)->heard_ms <= 160);
    assert_int_equal(r.nodes[1].frames[FRAME_PING], 0);
    assert_int_equal(peers_send(r.nodes[0].peers, 77, FRAME_STATUS, CLASS_NORMAL, "x", 1),
                     ERR_CONN);
    rig_close(&r);
}

static void send_to_all(struct rig *r, unsigned from, unsigned to_end)
{
    for (unsigned i = 0; i < to_end; i++) {
        if (i != from)
            send_number(&r->nodes[from], i, FRAME_RAFT, CLASS_URGENT, (uint32_t)r->world.now_ms, 8);
    }
}

/* A heartbeat comes each 200 ms and is a little late, as they are. The pings between its receivers fall in
 * step with it: from then on nobody wakes up for a ping. */
static void pings_wait_for_heartbeats(void **state)
{
    struct rig r;
    unsigned wakes = 0, dials;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 3);
    run_ms(&r, 543); /* out of step */
    for (int round = 0; round < 100; round++) {
        send_to_all(&r, 0, 3);
        run_ms(&r, 1);
        send_to_all(&r, 1, 1);
        send_to_all(&r, 2, 1);
        for (int ms = 1; ms < 201; ms++) {
            for (unsigned i = 0; i < 3 && round >= 20; i++)
                wakes += peers_due_ms(r.nodes[i].peers) <= r.world.now_ms + 1;
            run_ms(&r, 1);
        }
        assert_true(r.world.now_ms - seen(&r, 1, 2)->heard_ms <= 210);
        assert_true(r.world.now_ms - seen(&r, 2, 1)->heard_ms <= 210);
    }
    assert_int_equal(wakes, 0);
    /* That no timer fired is not taken for a stall of this process: silence counts at once. */
    dials = r.nodes[0].net->dials;
    fake_block(&r.world, 1, 0, true);
    for (int round = 0; round < 3; round++) {
        send_to_all(&r, 0, 3);
        run_ms(&r, 151);
    }
    assert_int_equal(r.nodes[0].net->dials, dials + 1);
    rig_close(&r);
}

static void three_connect_in_pieces(void **state)
{
    struct rig r;

    (void)state;
    rig_init(&r, 2);
    r.world.piece_max = 7;
    start_all(&r, 3);
    run_ms(&r, 20);
    for (unsigned a = 0; a < 3; a++) {
        for (unsigned b = 0; b < 3; b++) {
            if (a != b) {
                assert_true(seen(&r, a, b)->connected);
                assert_int_equal(send_number(&r.nodes[a], b, FRAME_STATUS, CLASS_NORMAL, 1, 40000),
                                 0);
            }
        }
    }
    run_ms(&r, 20);
    for (unsigned a = 0; a < 3; a++) {
        assert_int_equal(r.nodes[a].frames[FRAME_STATUS], 2);
        assert_false(r.nodes[a].damaged);
    }
    rig_close(&r);
}

/* Numbered Raft messages both ways every `every_ms` for `ms`. */
static void traffic(struct rig *r, unsigned nr, uint64_t ms, uint64_t every_ms, size_t len_max)
{
    uint64_t end_ms = r->world.now_ms + ms;

    while (r->world.now_ms < end_ms) {
        for (unsigned a = 0; a < nr; a++) {
            r->nodes[a].sent++;
            for (unsigned b = 0; b < nr; b++) {
                if (a != b)
                    send_number(&r->nodes[a], b, FRAME_RAFT, CLASS_NORMAL, r->nodes[a].sent,
                                4 + fake_random(&r->world, len_max));
            }
        }
        run_ms(r, every_ms);
    }
}

static void silence_replaces(void **state)
{
    struct rig r;
    uint32_t before, dials;

    (void)state;
    for (unsigned direction = 1; direction <= 3; direction++) { /* there, back, both */
        rig_init(&r, direction);
        r.world.resume_ms = 1600; /* the old bytes come long after the new connection stands */
        start_all(&r, 2);
        traffic(&r, 2, 1000, 10, 20000);
        dials = r.nodes[0].net->dials;
        if (direction & 1)
            fake_block(&r.world, 0, 1, true);
        if (direction & 2)
            fake_block(&r.world, 1, 0, true);
        traffic(&r, 2, 1000, 10, 20000);
        assert_true(r.nodes[0].net->dials > dials); /* beside the silent one */
        fake_block(&r.world, 0, 1, false);
        fake_block(&r.world, 1, 0, false);
        before = r.nodes[1].sequence[1];
        traffic(&r, 2, 350, 10, 20000); /* one more dial, no retransmission needed */
        assert_true(r.nodes[1].sequence[1] > before);
        assert_true(r.nodes[0].sequence[2] >= r.nodes[1].sent - 2);
        assert_int_equal(fake_conns(&r.world, 0, 1), 1); /* the old one is gone */
        traffic(&r, 2, 3000, 10, 20000); /* the sequence hook checks that nothing old arrives */
        assert_in_range(r.nodes[1].sequence[1], r.nodes[0].sent - 1, r.nodes[0].sent);
        assert_false(r.nodes[0].damaged);
        assert_false(r.nodes[1].damaged);
        rig_close(&r);
    }
}

/* A stall of two seconds of the whole network, RENEW as the lease sends it: after the stall the
 * newest one is there within the time that a lease of three seconds leaves. */
static void renew_survives_stall(void **state)
{
    struct rig r;
    uint64_t healed_ms;

    (void)state;
    for (unsigned stall_ms = 500; stall_ms < 4000; stall_ms += 70) {
        rig_init(&r, 1);
        r.world.resume_ms = 1600;
        start_all(&r, 2);
        run_ms(&r, 1000);
        fake_block(&r.world, 0, 1, true);
        fake_block(&r.world, 1, 0, true);
        for (unsigned i = 0; i < stall_ms / 10; i++) {
            send_number(&r.nodes[1], 0, FRAME_RENEW, CLASS_URGENT, 100 + i, 100);
            run_ms(&r, 10);
        }
        fake_block(&r.world, 0, 1, false);
        fake_block(&r.world, 1, 0, false);
        healed_ms = r.world.now_ms;
        run_ms(&r, 350); /* the stop of a holder is due 400 ms after such a stall */
        assert_true(seen(&r, 0, 1)->connected);
        assert_true(seen(&r, 1, 0)->connected);
        for (unsigned i = 0; i < 3; i++) {
            assert_int_equal(send_number(&r.nodes[1], 0, FRAME_RENEW, CLASS_URGENT, 200 + i, 100),
                             0);
            run_ms(&r, 10);
        }
        assert_true(r.nodes[0].last_ms[FRAME_RENEW] > healed_ms);
        assert_int_equal(r.nodes[0].last_number, 202);
        rig_close(&r);
    }
}

static void random_faults(void **state)
{
    struct rig r;

    (void)state;
    for (uint64_t seed = 1; seed <= 60; seed++) {
        rig_init(&r, seed);
        r.world.resume_ms = fake_random(&r.world, 3000);
        r.world.latency_ms = 1 + fake_random(&r.world, 40);
        r.world.piece_max = fake_random(&r.world, 2) * 5000;
        r.world.window = fake_random(&r.world, 2) ? SIZE_MAX : 30000;
        start_all(&r, 3);
        for (unsigned round = 0; round < 30; round++) {
            unsigned a = (unsigned)fake_random(&r.world, 3), b = (unsigned)fake_random(&r.world, 3);

            switch (fake_random(&r.world, 4)) {
            case 0:
                fake_block(&r.world, a, b, true);
                break;
            case 1:
                fake_block(&r.world, a, b, true);
                fake_block(&r.world, b, a, true);
                break;
            case 2:
                for (unsigned i = 0; i < 9; i++)
                    fake_block(&r.world, i / 3, i % 3, false);
                break;
            case 3:
                send_number(&r.nodes[a], b == a ? (a + 1) % 3 : b, FRAME_RAFT, CLASS_NORMAL,
                            ++r.nodes[a].sent, 200000);
                break;
            }
            traffic(&r, 3, fake_random(&r.world, 800), 17, 3000);
        }
        for (unsigned i = 0; i < 9; i++)
            fake_block(&r.world, i / 3, i % 3, false);
        traffic(&r, 3, 4000, 17, 3000);
        for (unsigned a = 0; a < 3; a++) {
            assert_false(r.nodes[a].damaged);
            for (unsigned b = 0; b < 3; b++) {
                if (a == b)
                    continue;
                assert_true(seen(&r, a, b)->connected);
                assert_true(r.nodes[a].sequence[b + 1] + 10 > r.nodes[b].sent);
            }
        }
        rig_close(&r);
    }
}

/* The lower ID dials, so the other node knows only what its caller has claimed. */
static void call_back_and_renewal(void **state)
{
    uint64_t since_ms;
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 2);
    run_ms(&r, 1000);
    assert_true(peers_call_back(r.nodes[0].peers, seen(&r, 0, 1)->id));
    assert_false(peers_call_back(r.nodes[1].peers, seen(&r, 1, 0)->id));
    run_ms(&r, 100);
    assert_true(peers_call_back(r.nodes[1].peers, seen(&r, 1, 0)->id));

    since_ms = r.world.now_ms;
    assert_false(peers_renew(r.nodes[0].peers, since_ms));
    for (unsigned i = 0; i < 500; i++) { /* both at once, and without a gap */
        run_ms(&r, 1);
        (void)peers_renew(r.nodes[0].peers, since_ms);
        (void)peers_renew(r.nodes[1].peers, since_ms);
        assert_true(seen(&r, 0, 1)->connected && seen(&r, 1, 0)->connected);
    }
    assert_true(peers_renew(r.nodes[0].peers, since_ms) && peers_renew(r.nodes[1].peers, since_ms));
    rig_close(&r);
}

static void unsent_renew_is_replaced(void **state)
{
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    r.world.window = 100;
    r.world.latency_ms = 20;
    start_all(&r, 2);
    run_ms(&r, 150);
    send_number(&r.nodes[0], 1, FRAME_STATUS, CLASS_NORMAL, 1,
                500); /* the port has something queued */
    for (uint32_t i = 1; i <= 5; i++)
        assert_int_equal(send_number(&r.nodes[0], 1, FRAME_RENEW, CLASS_URGENT, i, 50), 0);
    run_ms(&r, 100);
    assert_int_equal(r.nodes[1].frames[FRAME_RENEW], 1);
    assert_int_equal(r.nodes[1].last_number, 5);
    rig_close(&r);
}

static void bulk_does_not_delay(void **state)
{
    struct rig r;
    uint64_t start_ms;

    (void)state;
    rig_init(&r, 1);
    r.world.window = 16 << 10;
    r.world.latency_ms = 5;
    start_all(&r, 2);
    run_ms(&r, 100);
    assert_int_equal(send_number(&r.nodes[0], 1, FRAME_RAFT, CLASS_BULK, 1, FRAME_LEN_MAX), 0);
    assert_int_equal(send_number(&r.nodes[0], 1, FRAME_STATUS, CLASS_NORMAL, 1, 100000), 0);
    start_ms = r.world.now_ms;
    run_ms(&r, 100);
    assert_int_equal(r.nodes[1].frames[FRAME_RAFT], 0);
    for (uint32_t i = 0; i < 10; i++) {
        uint64_t sent_ms = r.world.now_ms;

        assert_int_equal(send_number(&r.nodes[0], 1, FRAME_RENEW, CLASS_URGENT, i, 300), 0);
        assert_int_equal(send_number(&r.nodes[0], 1, FRAME_ASK, CLASS_URGENT, i, 20000), 0);
        run_ms(&r, 100);
        assert_int_equal(r.nodes[1].frames[FRAME_RENEW], i + 1);
        assert_int_equal(r.nodes[1].frames[FRAME_ASK], i + 1);
        assert_true(r.nodes[1].last_ms[FRAME_RENEW] - sent_ms <= 15); /* behind two fragments */
        assert_true(r.nodes[1].last_ms[FRAME_ASK] - sent_ms <= 25);
    }
    assert_int_equal(r.nodes[1].frames[FRAME_RAFT], 0);
    assert_int_equal(r.nodes[1].frames[FRAME_STATUS], 1);
    run_ms(&r, 10000);
    assert_int_equal(r.nodes[1].frames[FRAME_RAFT], 1);
    assert_true(r.nodes[1].last_ms[FRAME_RAFT] > start_ms + 1100);
    assert_false(r.nodes[1].damaged);
    assert_int_equal(r.nodes[0].net->dials, 1);
    rig_close(&r);
}

static void queues_are_bounded(void **state)
{
    struct rig r;
    unsigned taken = 0;
    int rv;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 2);
    run_ms(&r, 100);
    r.world.window = 0;
    fake_block(&r.world, 0, 1, true);
    while ((rv = send_number(&r.nodes[0], 1, FRAME_RAFT, CLASS_NORMAL, taken + 1, 1 << 20)) == 0)
        assert_true(++taken < 100);
    assert_int_equal(rv, ERR_BUSY);
    assert_int_equal(send_number(&r.nodes[0], 1, FRAME_RENEW, CLASS_URGENT, 1, 100), 0);
    taken = 0;
    while ((rv = send_number(&r.nodes[0], 1, FRAME_ASK, CLASS_URGENT, 1, 1000)) == 0)
        assert_true(++taken < 10000);
    assert_int_equal(rv, ERR_BUSY);
    assert_int_equal(send_number(&r.nodes[0], 1, FRAME_RAFT, CLASS_BULK, 1, FRAME_LEN_MAX + 1),
                     ERR_TOOBIG);
    rig_close(&r);
}

static void dial_backs_off(void **state)
{
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 2);
    r.nodes[0].net->listening = r.nodes[1].net->listening = false;
    run_ms(&r, 10000);
    assert_in_range(r.nodes[0].net->dials, 8, 15);
    assert_false(seen(&r, 0, 1)->connected);
    assert_non_null(strstr(seen(&r, 0, 1)->refusal, "connection refused"));
    r.nodes[1].net->listening = true;
    run_ms(&r, 1100);
    assert_true(seen(&r, 0, 1)->connected);

    run_ms(&r, 5000); /* after a long connection the first new attempt is made at once */
    fake_crash(&r.world, 1);
    node_stop(&r.nodes[1]);
    node_start(&r.nodes[1]);
    node_set(&r.nodes[1], 3);
    run_ms(&r, 20);
    assert_true(seen(&r, 0, 1)->connected);
    rig_close(&r);
}

static void black_hole_is_bounded(void **state)
{
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 2);
    fake_block(&r.world, 0, 1, true);
    run_ms(&r, 20000);
    assert_in_range(r.nodes[0].net->dials, 15, 25);
    fake_block(&r.world, 0, 1, false);
    run_ms(&r, 1100);
    assert_true(seen(&r, 0, 1)->connected);
    assert_int_equal(fake_conns(&r.world, 0, 1), 1);
    rig_close(&r);
}

/* A process that was stopped reads what is waiting before it judges the others. */
static void own_stall_is_not_silence(void **state)
{
    struct rig r;
    unsigned accepted;

    (void)state;
    for (unsigned who = 0; who < 2; who++) {
        rig_init(&r, 1);
        r.world.latency_ms = 5;
        start_all(&r, 2);
        run_ms(&r, 1000);
        accepted = r.nodes[1].net->accepted;
        r.world.now_ms += 1450; /* both stand still: nothing was sent, nothing is lost */
        peers_run(r.nodes[who].peers);
        assert_true(seen(&r, who, 1 - who)->connected);
        run_ms(&r, 1000);
        assert_int_equal(r.nodes[1].net->accepted, accepted);
        assert_true(seen(&r, 0, 1)->connected);
        assert_true(seen(&r, 1, 0)->connected);
        rig_close(&r);
    }
}

static void silent_acceptor_side_closes(void **state)
{
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 2);
    run_ms(&r, 1000);
    fake_block(&r.world, 0, 1, true);
    fake_block(&r.world, 1, 0, true);
    run_ms(&r, 1300);
    assert_true(seen(&r, 1, 0)->connected);
    run_ms(&r, 400);
    assert_false(seen(&r, 1, 0)->connected);
    assert_string_equal(seen(&r, 1, 0)->refusal, "silent for 1500 ms");
    assert_int_equal(send_number(&r.nodes[1], 0, FRAME_RAFT, CLASS_NORMAL, 1, 10), ERR_CONN);
    rig_close(&r);
}

static void a_long_ttl_allows_for_a_slow_link(void **state)
{
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    r.world.latency_ms = 1500;
    start_all(&r, 2);
    run_ms(&r, 20000);
    assert_false(seen(&r, 0, 1)->connected);
    for (unsigned i = 0; i < 2; i++)
        peers_follow_ttl(r.nodes[i].peers, 60000);
    run_ms(&r, 20000);
    assert_true(seen(&r, 0, 1)->connected && seen(&r, 1, 0)->connected);

    r.world.latency_ms = 1;
    run_ms(&r, 3000);
    fake_block(&r.world, 0, 1, true);
    fake_block(&r.world, 1, 0, true);
    run_ms(&r, 9500);
    assert_true(seen(&r, 0, 1)->connected && seen(&r, 1, 0)->connected);
    run_ms(&r, 600);
    assert_false(seen(&r, 1, 0)->connected);
    assert_string_equal(seen(&r, 1, 0)->refusal, "silent for 10000 ms");
    rig_close(&r);
}

/* ---- verdicts ---- */

static void expect_refusal(struct rig *r, unsigned by, unsigned of, enum hello_verdict v)
{
    run_ms(r, 50);
    assert_true(r->nodes[of].refused > 0);
    assert_int_equal(r->nodes[of].refused_as, v);
    assert_non_null(strstr(r->nodes[of].refusal, v == HELLO_REFUSED_DUPLICATE
                                                     ? "already a node"
                                                     : hello_verdict_text(v)));
    for (unsigned i = 0; i < 2; i++) {
        const struct peer_info *info =
            peers_find(r->nodes[i == 0 ? by : of].peers, r->nodes[i == 0 ? of : by].identity.id);

        if (info != NULL) {
            assert_false(info->connected);
            assert_int_equal(info->refused, v);
        }
    }
    run_ms(r, 20000); /* the refused one does not hammer */
    assert_true(r->nodes[0].net->dials + r->nodes[1].net->dials < 30);
    assert_int_equal(fake_conns(&r->world, by, of) + fake_conns(&r->world, of, by), 0);
}

static void two_prepared(struct rig *r)
{
    rig_init(r, 1);
    node_init(r, 0);
    node_init(r, 1);
}

static void two_started(struct rig *r)
{
    for (unsigned i = 0; i < 2; i++) {
        node_start(&r->nodes[i]);
        node_set(&r->nodes[i], 3);
    }
}

static void make_fresh(struct node *n)
{
    n->identity.joined = false;
    memset(n->identity.cluster_id, 0, 16);
}

static void refuses_cluster(void **state)
{
    struct rig r;

    (void)state;
    two_prepared(&r);
    memcpy(r.nodes[1].identity.cluster_id, "another", 8);
    two_started(&r);
    expect_refusal(&r, 0, 1, HELLO_REFUSED_CLUSTER);
    assert_int_equal(r.nodes[0].refused_as, HELLO_REFUSED_CLUSTER); /* both say so */
    rig_close(&r);
}

static void refusal_ends_with_the_refused(void **state)
{
    struct rig r;

    (void)state;
    two_prepared(&r);
    memcpy(r.nodes[1].identity.cluster_id, "another", 8);
    two_started(&r);
    run_ms(&r, 60000);
    assert_true(peer_is_refused(seen(&r, 0, 1)));
    node_stop(&r.nodes[1]);
    run_ms(&r, 30000);
    assert_false(peer_is_refused(seen(&r, 0, 1)));
    assert_non_null(strstr(seen(&r, 0, 1)->refusal, "cannot connect"));
    rig_close(&r);
}

static void refuses_generation(void **state)
{
    struct rig r;

    (void)state;
    for (unsigned newer = 0; newer < 2; newer++) {
        two_prepared(&r);
        r.nodes[newer].identity.generation = UINT64_C(1) << 32;
        two_started(&r);
        expect_refusal(&r, newer, 1 - newer, HELLO_REFUSED_GENERATION);
        assert_int_equal(r.nodes[newer].refused, 0);
        rig_close(&r);
    }
}

/* The node that used to dial has gone on without the other one, in a newer generation: whoever waits to be
 * dialled must hear of it all the same. */
static void asks_who_went_on_without_it(void **state)
{
    struct rig r;

    (void)state;
    two_prepared(&r);
    two_started(&r);
    run_ms(&r, 100);
    assert_true(seen(&r, 1, 0)->connected);
    node_stop(&r.nodes[0]);
    run_ms(&r, 100);
    r.nodes[0].identity.generation = UINT64_C(1) << 32;
    node_start(&r.nodes[0]);
    run_ms(&r, 5000);
    assert_true(r.nodes[1].refused > 0);
    assert_int_equal(r.nodes[1].refused_as, HELLO_REFUSED_GENERATION);
    rig_close(&r);
}

/* Whose part it is to dial cannot (a one-way rule of a firewall), and refused the other end once: the ordinary way of
 * whoever comes last to the first formation. The other end asks again. */
static void asks_again_who_refused_it(void **state)
{
    static const enum hello_verdict refusals[] = {HELLO_REFUSED_UNSEEN, HELLO_REFUSED_LIST, HELLO_REFUSED_VERSION};
    struct rig r;

    (void)state;
    for (size_t i = 0; i < sizeof refusals / sizeof refusals[0]; i++) {
        two_prepared(&r);
        r.nodes[0].verdict = refusals[i];
        for (unsigned n = 0; n < 2; n++) {
            struct peer_info other = {.id = r.nodes[1 - n].identity.id};

            snprintf(other.address, sizeof other.address, "%s", n == 0 ? "192.0.2.1:1" : r.nodes[0].net->address);
            node_start(&r.nodes[n]);
            assert_int_equal(peers_set(r.nodes[n].peers, &other, 1), 0);
        }
        run_ms(&r, 8000);
        assert_int_equal(seen(&r, 1, 0)->refused, refusals[i]);
        r.nodes[0].verdict = HELLO_OK;
        run_ms(&r, 8000);
        assert_true(seen(&r, 1, 0)->connected);
        rig_close(&r);
    }
}

/* Two clusters that know each other ask for ever, and say it once. */
static void refuses_each_other_quietly(void **state)
{
    struct rig r;

    (void)state;
    two_prepared(&r);
    memcpy(r.nodes[1].identity.cluster_id, "another", 8);
    two_started(&r);
    run_ms(&r, 10000);
    for (unsigned i = 0; i < 2; i++)
        r.nodes[i].changed = r.nodes[i].refused = 0;
    run_ms(&r, 30000);
    for (unsigned i = 0; i < 2; i++) {
        assert_int_equal(r.nodes[i].changed, 0);
        assert_true(r.nodes[i].refused > 0);
    }
    rig_close(&r);
}

/* Both know an address and no id, so both dial, in the same millisecond and over the same distance. */
static void both_dial_at_once(void **state)
{
    struct rig r;

    (void)state;
    two_prepared(&r);
    r.world.latency_ms = 5;
    for (unsigned i = 0; i < 2; i++) {
        struct peer_info other = {0};

        node_start(&r.nodes[i]);
        memcpy(other.address, r.nodes[1 - i].net->address, sizeof other.address);
        assert_int_equal(peers_set(r.nodes[i].peers, &other, 1), 0);
    }
    run_ms(&r, 10000);
    assert_true(seen(&r, 0, 1)->connected);
    assert_true(seen(&r, 1, 0)->connected);
    run_ms(&r, 100);
    assert_true(seen(&r, 0, 1)->connected);
    rig_close(&r);
}

/* Two survivors that were recovered without each other, each a cluster of its own: only their files still name the
 * other one. Both hear of it, and neither is the older one that would have to stop (GENERATION). */
static void meets_who_was_recovered_apart(void **state)
{
    struct rig r;

    (void)state;
    two_prepared(&r);
    for (unsigned i = 0; i < 2; i++) {
        const char *other = r.nodes[1 - i].net->address;

        r.nodes[i].identity.generation = (UINT64_C(1) << 32) + 5 + i;
        node_start(&r.nodes[i]);
        peers_seeds(r.nodes[i].peers, &other, 1);
    }
    run_ms(&r, 15000);
    for (unsigned i = 0; i < 2; i++) {
        assert_int_equal(r.nodes[i].refused_as, HELLO_REFUSED_APART);
        assert_non_null(strstr(r.nodes[i].refusal, "Decide whose data stays"));
    }
    rig_close(&r);
}

/* Of another generation, and nobody misses it: the older one is told all the same. */
static void tells_the_older_generation(void **state)
{
    struct rig r;

    (void)state;
    for (unsigned asks = 0; asks < 2; asks++) {
        const char *other;

        two_prepared(&r);
        r.nodes[1].identity.generation = (UINT64_C(1) << 32) + 5;
        node_start(&r.nodes[0]);
        node_start(&r.nodes[1]);
        other = r.nodes[1 - asks].net->address;
        peers_seeds(r.nodes[asks].peers, &other, 1);
        run_ms(&r, 15000);
        assert_int_equal(r.nodes[0].refused_as, HELLO_REFUSED_GENERATION);
        rig_close(&r);
    }
}

static void refuses_list(void **state)
{
    struct rig r;

    (void)state;
    two_prepared(&r);
    make_fresh(&r.nodes[0]);
    make_fresh(&r.nodes[1]);
    r.nodes[1].digest[0] ^= 1;
    two_started(&r);
    expect_refusal(&r, 0, 1, HELLO_REFUSED_LIST);
    rig_close(&r);

    two_prepared(&r); /* the same list is welcome */
    make_fresh(&r.nodes[0]);
    make_fresh(&r.nodes[1]);
    two_started(&r);
    run_ms(&r, 50);
    assert_true(seen(&r, 0, 1)->connected);
    assert_true(seen(&r, 0, 1)->fresh);
    assert_true(seen(&r, 1, 0)->fresh);
    rig_close(&r);

    two_prepared(&r); /* a formed node has no opinion on a new one's list */
    make_fresh(&r.nodes[0]);
    r.nodes[1].digest[0] ^= 1;
    two_started(&r);
    run_ms(&r, 50);
    assert_true(seen(&r, 1, 0)->connected);
    rig_close(&r);
}

static void refuses_by_judge(void **state)
{
    static const enum hello_verdict judged[] = {HELLO_REFUSED_INCARNATION, HELLO_REFUSED_UNKNOWN,
                                                HELLO_REFUSED_UNSEEN};
    struct rig r;

    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        for (unsigned judge = 0; judge < 2; judge++) {
            two_prepared(&r);
            r.nodes[judge].verdict = judged[i];
            two_started(&r);
            expect_refusal(&r, judge, 1 - judge, judged[i]);
            rig_close(&r);
        }
    }
}

static void refuses_unknown_without_judge(void **state)
{
    struct rig r;

    (void)state;
    two_prepared(&r);
    node_start(&r.nodes[0]);
    node_start(&r.nodes[1]);
    node_set(&r.nodes[0], 3);
    expect_refusal(&r, 1, 0, HELLO_REFUSED_UNKNOWN);
    rig_close(&r);
}

static void refuses_name(void **state)
{
    struct rig r;

    (void)state;
    for (unsigned liar = 0; liar < 2; liar++) {
        two_prepared(&r);
        snprintf(r.nodes[liar].net->cert_name, NAME_LEN, "other");
        two_started(&r);
        expect_refusal(&r, 1 - liar, liar, HELLO_REFUSED_NAME);
        rig_close(&r);
    }
    two_prepared(&r);
    snprintf(r.nodes[0].net->cert_name, NAME_LEN, "n1");
    snprintf(r.nodes[1].net->cert_name, NAME_LEN, "n2");
    two_started(&r);
    run_ms(&r, 50);
    assert_true(seen(&r, 0, 1)->connected);
    rig_close(&r);
}

static void refuses_own_name(void **state)
{
    struct rig r;

    (void)state;
    for (unsigned fresh = 0; fresh < 2; fresh++) { /* the new one yields, whoever dials */
        two_prepared(&r);
        make_fresh(&r.nodes[fresh]);
        memcpy(r.nodes[1].identity.name, "n1", 3);
        two_started(&r);
        expect_refusal(&r, 1 - fresh, fresh, HELLO_REFUSED_DUPLICATE);
        assert_string_equal(r.nodes[fresh].refusal,
                            "Can't start; there is already a node named 'n1' running");
        assert_int_equal(r.nodes[1 - fresh].refused, 0);
        rig_close(&r);
    }
    two_prepared(&r); /* two new ones: exactly one yields */
    make_fresh(&r.nodes[0]);
    make_fresh(&r.nodes[1]);
    memcpy(r.nodes[1].identity.name, "n1", 3);
    two_started(&r);
    expect_refusal(&r, 0, 1, HELLO_REFUSED_DUPLICATE);
    assert_int_equal(r.nodes[0].refused, 0);
    rig_close(&r);
}

/* The machine of a removed member whose name was given to a new one: "already running" would send its operator astray. */
static void tells_removed_before_duplicate(void **state)
{
    struct rig r;

    (void)state;
    two_prepared(&r);
    memcpy(r.nodes[1].identity.name, "n1", 3);
    r.nodes[0].verdict = HELLO_REFUSED_REMOVED;
    two_started(&r);
    run_ms(&r, 50);
    assert_int_equal(r.nodes[1].refused_as, HELLO_REFUSED_REMOVED);
    rig_close(&r);
}

/* A third node says that it is n2, with another directory. */
static void start_as_n2(struct rig *r)
{
    node_init(r, 2);
    memcpy(r->nodes[2].identity.name, "n2", 3);
    make_fresh(&r->nodes[2]);
    node_start(&r->nodes[2]);
    node_set(&r->nodes[0], 7);
    node_set(&r->nodes[2], 7);
    run_ms(r, 100);
}

static void refuses_name_of_live_peer(void **state)
{
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 2);
    run_ms(&r, 100);
    start_as_n2(&r);
    assert_int_equal(r.nodes[2].refused_as, HELLO_REFUSED_DUPLICATE);
    assert_true(seen(&r, 0, 1)->connected);
    fake_crash(&r.world, 1); /* the real one ends: its name is free at once */
    node_stop(&r.nodes[1]);
    r.nodes[1].net->listening = false;
    run_ms(&r, 1100);
    assert_true(seen(&r, 0, 2)->connected);
    rig_close(&r);
}

/* n2 is killed while n1 gets nothing for half a second, as on a busy host: its new process, with an empty directory, is
 * no second n2. */
static void knows_end_after_silence(void **state)
{
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 2);
    run_ms(&r, 1000);
    fake_block(&r.world, 1, 0, true);
    run_ms(&r, 500);
    fake_reset(&r.world, 0, 1); /* as the kernel of a killed process does: what was on its way is lost */
    node_stop(&r.nodes[1]);
    r.nodes[1].net->listening = false;
    run_ms(&r, 50);
    assert_false(seen(&r, 0, 1)->connected);
    start_as_n2(&r);
    assert_int_equal(r.nodes[2].refused, 0);
    assert_true(seen(&r, 0, 2)->connected);
    rig_close(&r);
}

/* S16: the image of n2's disk is started elsewhere: same id, same incarnation, another process. */
static void refuses_copy(void **state)
{
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 2);
    run_ms(&r, 100);
    node_init(&r, 2);
    r.nodes[2].identity = r.nodes[1].identity;
    node_start(&r.nodes[2]);
    assert_int_equal(peers_set(r.nodes[2].peers, &(struct peer_info){.address = "10.0.0.1:7008"}, 1), 0);
    run_ms(&r, 5000);
    assert_int_equal(r.nodes[2].refused_as, HELLO_REFUSED_COPY);
    assert_non_null(strstr(r.nodes[2].refusal, "this node is a copy"));
    assert_true(seen(&r, 0, 1)->connected);
    assert_int_equal(r.nodes[1].refused, 0);
    fake_crash(&r.world, 1); /* the other one ends: this may be its restart */
    node_stop(&r.nodes[1]);
    r.nodes[1].net->listening = false;
    run_ms(&r, 3000);
    assert_true(seen(&r, 0, 1)->connected);
    rig_close(&r);
}

/* n2 refuses a copy of n1 for `refusing_ms`, and is then lost. */
static bool refusal_is_doubtful(uint64_t refusing_ms)
{
    bool doubtful;
    struct rig r;

    rig_init(&r, 1);
    start_all(&r, 2);
    peers_describe(r.nodes[1].peers, true, false);
    run_ms(&r, 100);
    node_init(&r, 2);
    r.nodes[2].identity = r.nodes[0].identity;
    node_start(&r.nodes[2]);
    node_set(&r.nodes[2], 1u << 1);
    run_ms(&r, refusing_ms);
    assert_int_equal(seen(&r, 2, 1)->dispute.standing, STANDING_REFUSED);
    assert_false(seen(&r, 2, 1)->dispute.doubtful);
    fake_crash(&r.world, 1);
    node_stop(&r.nodes[1]);
    r.nodes[1].net->listening = false;
    run_ms(&r, 30000);
    assert_int_equal(seen(&r, 2, 1)->dispute.standing, STANDING_REFUSED);
    doubtful = seen(&r, 2, 1)->dispute.doubtful;
    rig_close(&r);
    return doubtful;
}

static void only_an_early_refusal_as_a_copy_is_doubtful(void **state)
{
    (void)state;
    assert_true(refusal_is_doubtful(500));
    assert_false(refusal_is_doubtful(10000));
}

/* ---- raw connections ---- */

struct raw {
    const struct port_net *net; /* only of one that listens */
    struct net_conn *conn;
    bool open, closed;
    uint8_t bytes[8192];
    size_t len;
};

static void raw_opened(void *ctx, struct net_conn *conn, const char *cert_name)
{
    struct raw *raw = ctx;

    (void)conn;
    (void)cert_name;
    raw->open = true;
}

static void raw_received(void *ctx, struct net_conn *conn, const void *bytes, size_t len)
{
    struct raw *raw = ctx;

    (void)conn;
    for (size_t i = 0; i < len && raw->len < sizeof raw->bytes; i++)
        raw->bytes[raw->len++] = ((const uint8_t *)bytes)[i];
}

static void raw_closed(void *ctx, struct net_conn *conn, enum net_end end, const char *reason)
{
    struct raw *raw = ctx;

    (void)conn;
    (void)end;
    (void)reason;
    raw->closed = true;
}

static void raw_drained(void *ctx, struct net_conn *conn)
{
    (void)ctx;
    (void)conn;
}

static void raw_connect(struct rig *r, struct raw *raw, unsigned to)
{
    struct fake_node *self = &r->world.nodes[7];
    struct net_user user = {.ctx = raw,
                            .opened = raw_opened,
                            .received = raw_received,
                            .closed = raw_closed,
                            .drained = raw_drained};

    memset(raw, 0, sizeof *raw);
    if (self->world == NULL)
        fake_node_init(&r->world, 7, "10.0.0.99:1");
    assert_int_equal(self->net.connect(self, r->world.nodes[to].address, 0, &user, &raw->conn), 0);
    run_ms(r, 5);
    assert_true(raw->open);
}

static void raw_send(struct rig *r, struct raw *raw, const void *bytes, size_t len)
{
    if (!raw->closed && len > 0)
        r->world.nodes[7].net.send(&r->world.nodes[7], raw->conn, bytes, len);
}

static void raw_hello_of(struct rig *r, struct raw *raw, uint64_t id, uint32_t format_max)
{
    struct hello h = {.version = HELLO_VERSION,
                      .format_max = format_max,
                      .joined = true,
                      .cluster_id = "cluster",
                      .generation = 1,
                      .id = id,
                      .incarnation = 5000,
                      .name = "raw",
                      .address = "10.0.0.99:1"};
    uint8_t bytes[HELLO_SIZE + VERDICT_SIZE];

    hello_encode(&h, bytes);
    verdict_encode(HELLO_OK, bytes + HELLO_SIZE);
    raw_send(r, raw, bytes, sizeof bytes);
}

static void raw_hello(struct rig *r, struct raw *raw, uint64_t id)
{
    raw_hello_of(r, raw, id, PREVIOUS_COMMAND_FORMAT);
}

static void refuses_version(void **state)
{
    struct hello h = {.version = HELLO_VERSION + 1, .incarnation = 1, .name = "x"};
    enum hello_verdict v;
    uint8_t bytes[HELLO_SIZE];
    struct raw raw;
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 2);
    run_ms(&r, 100);
    raw_connect(&r, &raw, 1);
    hello_encode(&h, bytes);
    raw_send(&r, &raw, bytes, sizeof bytes);
    run_ms(&r, 10);
    assert_int_equal(raw.len, HELLO_SIZE + VERDICT_SIZE);
    assert_int_equal(verdict_decode(raw.bytes + HELLO_SIZE, &v), 0);
    assert_int_equal(v, HELLO_REFUSED_VERSION);
    run_ms(&r, 100);
    assert_true(raw.closed); /* cheaply: as soon as the verdict has left */
    rig_close(&r);
}

static void raw_accept(void *ctx, struct net_conn *conn, const char *cert_name)
{
    struct raw *raw = ctx;
    struct net_user user = {.ctx = raw, .received = raw_received, .closed = raw_closed, .drained = raw_drained};

    (void)cert_name;
    raw->net->set_user(raw->net->ctx, conn, &user);
    raw->conn = conn;
}

/* Returns what node 0 answers to a member that knows this format. */
static enum hello_verdict verdict_on_format(uint32_t format_max, bool member_dials)
{
    struct peer_info member = {.id = 50, .address = "10.0.0.99:1"};
    const struct peer_info *info;
    enum hello_verdict v;
    struct raw raw = {0};
    struct rig r;

    rig_init(&r, 1);
    node_start(node_init(&r, 0));
    raw.net = &fake_node_init(&r.world, 7, member.address)->net;
    if (!member_dials)
        raw.net->on_accept(raw.net->ctx, raw_accept, &raw);
    assert_int_equal(peers_set(r.nodes[0].peers, &member, 1), 0);
    run_ms(&r, 20);
    if (member_dials)
        raw_connect(&r, &raw, 0);
    raw_hello_of(&r, &raw, member.id, format_max);
    run_ms(&r, 10);
    assert_int_equal(verdict_decode(raw.bytes + HELLO_SIZE, &v), 0);
    info = peers_find(r.nodes[0].peers, member.id);
    assert_int_equal(info->connected, v == HELLO_OK);
    assert_int_equal(info->too_old && peer_is_refused(info), v != HELLO_OK);
    rig_close(&r);
    return v;
}

static void refuses_a_release_before_the_previous_one(void **state)
{
    (void)state;
    for (unsigned member_dials = 0; member_dials < 2; member_dials++) {
        for (uint32_t format = 0; format < PREVIOUS_COMMAND_FORMAT; format++)
            assert_int_equal(verdict_on_format(format, member_dials), HELLO_REFUSED_VERSION);
        assert_int_equal(verdict_on_format(PREVIOUS_COMMAND_FORMAT, member_dials), HELLO_OK);
    }
}

static void strangers_get_nothing(void **state)
{
    struct raw raw[100];
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 2);
    run_ms(&r, 100);
    raw_connect(&r, &raw[0], 1); /* other greetings: closed at the first wrong byte */
    raw_send(&r, &raw[0], "GET / HTTP/1.1\r\n", 16);
    raw_connect(&r, &raw[1], 1);
    raw_send(&r, &raw[1], "pgquoru", 7);
    run_ms(&r, 10);
    assert_true(raw[0].closed);
    assert_int_equal(raw[0].len, 0);
    assert_false(raw[1].closed); /* may become a greeting, has two seconds */
    run_ms(&r, 2100);
    assert_true(raw[1].closed);
    assert_int_equal(raw[1].len, 0);
    for (unsigned i = 0; i < 100; i++) /* idle ones: the oldest give way */
        raw_connect(&r, &raw[i], 1);
    run_ms(&r, 10);
    assert_int_equal(fake_conns(&r.world, 7, 1), 64);
    assert_false(raw[99].closed);
    run_ms(&r, 2500);
    assert_int_equal(fake_conns(&r.world, 7, 1), 0);
    assert_true(seen(&r, 1, 0)->connected);
    assert_int_equal(r.nodes[0].net->dials, 1);
    rig_close(&r);
}

static void garbage_at_every_stage(void **state)
{
    struct rig r;

    (void)state;
    rig_init(&r, 99);
    start_all(&r, 2);
    r.nodes[1].verdict = HELLO_OK;
    node_stop(&r.nodes[1]);
    node_start(&r.nodes[1]);
    node_set(&r.nodes[1], 3);
    run_ms(&r, 1500);
    for (unsigned round = 0; round < 1000; round++) {
        uint8_t bytes[3000];
        size_t len = 1 + fake_random(&r.world, sizeof bytes - 1);
        struct raw raw;

        for (size_t i = 0; i < len; i++)
            bytes[i] = (uint8_t)fake_random(&r.world, fake_random(&r.world, 2) ? 256 : 4);
        raw_connect(&r, &raw, 1);
        r.world.piece_max = fake_random(&r.world, 2) * 50;
        switch (fake_random(&r.world, 4)) {
        case 0: /* at once */
            break;
        case 1: { /* in the hello */
            struct hello h = {.version = HELLO_VERSION, .incarnation = 1, .name = "x"};
            uint8_t hello[HELLO_SIZE];

            hello_encode(&h, hello);
            raw_send(&r, &raw, hello, 1 + fake_random(&r.world, HELLO_SIZE - 1));
            break;
        }
        case 2: { /* instead of the verdict */
            struct hello h = {
                .version = HELLO_VERSION, .format_max = PREVIOUS_COMMAND_FORMAT, .id = 50, .incarnation = 50, .name = "x"};
            uint8_t hello[HELLO_SIZE];

            hello_encode(&h, hello);
            raw_send(&r, &raw, hello, HELLO_SIZE);
            break;
        }
        case 3: /* as frames */
            raw_hello(&r, &raw, 50);
            break;
        }
        raw_send(&r, &raw, bytes, len);
        run_ms(&r, 20);
        if (!raw.closed)
            r.world.nodes[7].net.close(&r.world.nodes[7], raw.conn);
        run_ms(&r, 5);
        assert_true(seen(&r, 1, 0)->connected);
    }
    run_ms(&r, 3000);
    assert_null(peers_find(r.nodes[1].peers, 50));
    assert_int_equal(fake_conns(&r.world, 7, 1), 0);
    rig_close(&r);
}

/* ---- guests, changes of the set and of the identity ---- */

static void joining_node(void **state)
{
    struct peer_info list[2];
    const struct peer_info *infos;
    struct rig r;
    struct node *joiner;
    uint64_t guest;

    (void)state;
    rig_init(&r, 1);
    for (unsigned i = 0; i < 2; i++) {
        node_init(&r, i);
        r.nodes[i].identity.id = UINT64_C(1) << 62 | i;
        r.nodes[i].verdict = HELLO_OK;
    }
    two_started(&r);
    joiner = node_init(&r, 2);
    joiner->identity.id = 0;
    make_fresh(joiner);
    joiner->verdict = HELLO_OK;
    node_start(joiner);
    memset(list, 0, sizeof list);
    memcpy(list[0].address, r.nodes[0].net->address, ADDR_LEN);
    memcpy(list[1].address, r.nodes[1].net->address, ADDR_LEN);
    assert_int_equal(peers_set(joiner->peers, list, 2), 0);
    run_ms(&r, 100);

    /* it learned who they are, they know it under a name for now */
    assert_true(peers_find(joiner->peers, r.nodes[0].identity.id)->connected);
    assert_true(peers_find(joiner->peers, r.nodes[1].identity.id)->joined);
    guest = PEER_GUEST | joiner->identity.incarnation;
    assert_non_null(peers_find(r.nodes[1].peers, guest));
    assert_int_equal(peers_set(joiner->peers, list, 2), 0); /* the same addresses: the same peers */
    assert_int_equal(peers_list(joiner->peers, &infos), 2);
    assert_true(infos[0].connected);
    assert_int_equal(
        peers_send(joiner->peers, r.nodes[1].identity.id, FRAME_PROPOSE, CLASS_NORMAL, "join", 4),
        0);
    run_ms(&r, 10);
    assert_int_equal(r.nodes[1].frames[FRAME_PROPOSE], 1);
    assert_true(r.nodes[1].last_from == guest);
    assert_int_equal(peers_send(r.nodes[1].peers, guest, FRAME_OUTCOME, CLASS_NORMAL, "57!!", 4),
                     0);
    run_ms(&r, 10);
    assert_int_equal(joiner->frames[FRAME_OUTCOME], 1);

    /* admitted: the id is known, everybody meets anew */
    joiner->identity.id = 57;
    joiner->identity.joined = true;
    memcpy(joiner->identity.cluster_id, "cluster", 8);
    peers_identity_changed(joiner->peers, 1, false);
    peers_identity_changed(joiner->peers, 1, false); /* no change: nothing happens */
    node_set(&r.nodes[0], 7);
    run_ms(&r, 300);
    assert_null(peers_find(r.nodes[0].peers, guest));
    assert_true(peers_find(r.nodes[0].peers, 57)->connected);
    assert_true(peers_find(r.nodes[1].peers, 57)->connected); /* a guest under its id */
    assert_true(peers_find(joiner->peers, r.nodes[0].identity.id)->connected);
    assert_int_equal(peers_list(r.nodes[0].peers, &infos), 2);
    node_set(&r.nodes[1], 7); /* now a member there too, on the same connection */
    run_ms(&r, 10);
    assert_true(peers_find(r.nodes[1].peers, 57)->connected);

    fake_crash(&r.world, 2);
    node_stop(joiner);
    r.nodes[2].net->listening = false;
    run_ms(&r, 10);
    assert_false(peers_find(r.nodes[0].peers, 57)->connected); /* listed: stays in the list */
    rig_close(&r);
}

/* While n2 is down a new machine that was given its name asks to join: that keeps no member out. */
static void member_returns_beside_a_guest_of_its_name(void **state)
{
    struct peer_info list[1] = {0};
    struct node *guest;
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    node_init(&r, 0)->verdict = HELLO_OK;
    node_init(&r, 1)->verdict = HELLO_OK;
    two_started(&r);
    run_ms(&r, 100);
    fake_crash(&r.world, 1);
    node_stop(&r.nodes[1]);
    run_ms(&r, 100);
    guest = node_init(&r, 2);
    guest->identity.id = 0;
    make_fresh(guest);
    memcpy(guest->identity.name, "n2", 3);
    guest->verdict = HELLO_OK;
    node_start(guest);
    memcpy(list[0].address, r.nodes[0].net->address, ADDR_LEN);
    assert_int_equal(peers_set(guest->peers, list, 1), 0);
    run_ms(&r, 100);
    assert_non_null(peers_find(r.nodes[0].peers, PEER_GUEST | guest->identity.incarnation));
    node_start(&r.nodes[1]);
    node_set(&r.nodes[1], 3);
    run_ms(&r, 300);
    assert_true(seen(&r, 0, 1)->connected);
    rig_close(&r);
}

static void removed_member(void **state)
{
    const struct peer_info *infos;
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 3);
    run_ms(&r, 100);
    node_set(&r.nodes[0], 3);
    assert_null(seen(&r, 0, 2));
    assert_int_equal(peers_list(r.nodes[0].peers, &infos), 1);
    assert_true(seen(&r, 0, 1)->connected);
    run_ms(&r, 2000);
    assert_false(seen(&r, 2, 0)->connected);
    assert_true(seen(&r, 2, 1)->connected);
    rig_close(&r);
}

static void drop_all_peers(struct node *n)
{
    assert_int_equal(peers_set(n->peers, NULL, 0), 0);
    n->on_frame = NULL;
}

static void hook_changes_the_set(void **state)
{
    const struct peer_info *infos;
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    start_all(&r, 3);
    run_ms(&r, 100);
    r.nodes[1].on_frame = drop_all_peers;
    for (uint32_t i = 1; i <= 5; i++)
        send_number(&r.nodes[0], 1, FRAME_RAFT, CLASS_NORMAL, i, 100);
    run_ms(&r, 50);
    assert_int_equal(r.nodes[1].frames[FRAME_RAFT], 1);
    assert_int_equal(peers_list(r.nodes[1].peers, &infos), 0);
    rig_close(&r);
}

/* Formation: three fresh nodes see each other; one after the other is formed and says so. */
static void formation(void **state)
{
    struct rig r;

    (void)state;
    rig_init(&r, 1);
    for (unsigned i = 0; i < 3; i++)
        make_fresh(node_init(&r, i));
    for (unsigned i = 0; i < 3; i++) {
        node_start(&r.nodes[i]);
        node_set(&r.nodes[i], 7);
    }
    run_ms(&r, 50);
    for (unsigned i = 0; i < 3; i++) {
        for (unsigned k = 0; k < 3; k++) {
            if (i != k) {
                assert_true(seen(&r, i, k)->connected);
                assert_true(seen(&r, i, k)->fresh);
            }
        }
    }
    for (unsigned i = 0; i < 3; i++) {
        r.nodes[i].identity.joined = true;
        memcpy(r.nodes[i].identity.cluster_id, "cluster", 8);
        peers_identity_changed(r.nodes[i].peers, 1, false);
        run_ms(&r, 250);
        for (unsigned k = 0; k < 3; k++) {
            if (i != k) {
                assert_true(seen(&r, k, i)->connected);
                assert_false(seen(&r, k, i)->fresh);
                assert_true(seen(&r, k, i)->joined);
            }
        }
    }
    rig_close(&r);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(hello_round_trip),
        cmocka_unit_test(verdicts),
        cmocka_unit_test(addresses),
        cmocka_unit_test(first_identity),
        cmocka_unit_test(frames_cut_anyhow),
        cmocka_unit_test(frames_bad),
        cmocka_unit_test(frame_too_long),
        cmocka_unit_test(two_connect),
        cmocka_unit_test(pings_wait_for_heartbeats),
        cmocka_unit_test(three_connect_in_pieces),
        cmocka_unit_test(silence_replaces),
        cmocka_unit_test(renew_survives_stall),
        cmocka_unit_test(random_faults),
        cmocka_unit_test(unsent_renew_is_replaced),
        cmocka_unit_test(bulk_does_not_delay),
        cmocka_unit_test(queues_are_bounded),
        cmocka_unit_test(dial_backs_off),
        cmocka_unit_test(black_hole_is_bounded),
        cmocka_unit_test(own_stall_is_not_silence),
        cmocka_unit_test(silent_acceptor_side_closes),
        cmocka_unit_test(a_long_ttl_allows_for_a_slow_link),
        cmocka_unit_test(refuses_cluster),
        cmocka_unit_test(refusal_ends_with_the_refused),
        cmocka_unit_test(refuses_generation),
        cmocka_unit_test(asks_who_went_on_without_it),
        cmocka_unit_test(asks_again_who_refused_it),
        cmocka_unit_test(refuses_each_other_quietly),
        cmocka_unit_test(both_dial_at_once),
        cmocka_unit_test(meets_who_was_recovered_apart),
        cmocka_unit_test(tells_the_older_generation),
        cmocka_unit_test(refuses_list),
        cmocka_unit_test(refuses_by_judge),
        cmocka_unit_test(refuses_unknown_without_judge),
        cmocka_unit_test(refuses_name),
        cmocka_unit_test(refuses_own_name),
        cmocka_unit_test(tells_removed_before_duplicate),
        cmocka_unit_test(refuses_name_of_live_peer),
        cmocka_unit_test(knows_end_after_silence),
        cmocka_unit_test(refuses_copy),
        cmocka_unit_test(only_an_early_refusal_as_a_copy_is_doubtful),
        cmocka_unit_test(refuses_version),
        cmocka_unit_test(refuses_a_release_before_the_previous_one),
        cmocka_unit_test(call_back_and_renewal),
        cmocka_unit_test(strangers_get_nothing),
        cmocka_unit_test(garbage_at_every_stage),
        cmocka_unit_test(joining_node),
        cmocka_unit_test(member_returns_beside_a_guest_of_its_name),
        cmocka_unit_test(removed_member),
        cmocka_unit_test(hook_changes_the_set),
        cmocka_unit_test(formation),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
