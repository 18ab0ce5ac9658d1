#include "pgquorum/base/err.h"
#include "pgquorum/raft/lease.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

/* Voter, holder and taker by literal times. ttl is 3000 ms everywhere unless said otherwise, so the
 * allowance is 3000/64 + 1 = 47 ms and a renewal is due every 300 ms. */

enum { TTL = 3000, ALLOWANCE = 47, H_INCARNATION = 77, CONFIGURATION = 9 };

static struct state held(uint64_t epoch)
{
    return (struct state){.lock = {.phase = LOCK_HELD,
                                   .holder = "n1",
                                   .incarnation = H_INCARNATION,
                                   .epoch = epoch,
                                   .ttl_ms = TTL},
                          .members = {{.name = "n1", .node_id = 1}},
                          .members_nr = 1};
}

static const struct lease_facts good = {
    .generation = 1, .configuration_index = CONFIGURATION, .voter = true, .caught_up = true};

static struct lease_renew renew(uint64_t epoch, uint64_t seq)
{
    return (struct lease_renew){.generation = 1,
                                .epoch = epoch,
                                .life = 5,
                                .seq = seq,
                                .ttl_ms = TTL,
                                .configuration_index = CONFIGURATION,
                                .renewed = 8,
                                .incarnation = H_INCARNATION};
}

/* ---- voter ---- */

static void test_voter_verdicts(void **unused)
{
    enum change {
        NOTHING,
        EPOCH_OLD,
        EPOCH_NEW,
        INCARNATION,
        SEALED,
        FREED,
        GENERATION,
        BEHIND,
        CONFIG,
        STANDBY,
        TTL_TOO_LONG,
        TTL_ZERO,
    };
    static const struct {
        enum change change;
        enum lease_verdict verdict;
        bool heard;
    } cases[] = {
        {NOTHING, LEASE_PROMISED, true},
        {EPOCH_OLD, LEASE_REFUSED_LOCK, false},
        {EPOCH_NEW, LEASE_REFUSED_LOCK, false},
        {INCARNATION, LEASE_REFUSED_LOCK, false},
        {SEALED, LEASE_REFUSED_LOCK, true},
        {FREED, LEASE_REFUSED_LOCK, true},
        {GENERATION, LEASE_REFUSED_GENERATION, false},
        {BEHIND, LEASE_REFUSED_NOT_CAUGHT_UP, true},
        {CONFIG, LEASE_REFUSED_CONFIGURATION, true},
        {STANDBY, LEASE_YIELDED, true},
        {TTL_TOO_LONG, LEASE_REFUSED_TTL, true},
        {TTL_ZERO, LEASE_REFUSED_TTL, true},
    };

    (void)unused;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct lease_renew msg = renew(4, 1);
        struct lease_facts f = good;
        struct state s = held(4);
        struct lease_promise p;
        struct lease_voter v;

        switch (cases[i].change) {
        case NOTHING:
            break;
        case EPOCH_OLD:
            msg.epoch = 3;
            break;
        case EPOCH_NEW:
            msg.epoch = 5;
            break;
        case INCARNATION:
            msg.incarnation++;
            break;
        case SEALED:
            s.lock.phase = LOCK_SEALED;
            break;
        case FREED:
            s.lock.phase = LOCK_FREE;
            break;
        case GENERATION:
            msg.generation++;
            break;
        case BEHIND:
            f.caught_up = false;
            break;
        case CONFIG:
            f.configuration_index++;
            break;
        case STANDBY:
            f.voter = false;
            break;
        case TTL_TOO_LONG:
            msg.ttl_ms = TTL + 1;
            break;
        case TTL_ZERO:
            msg.ttl_ms = 0;
            break;
        }
        lease_voter_init(&v, 1000);
        lease_voter_renew(&v, &s, &f, &msg, 10000, &p);
        assert_int_equal(p.verdict, cases[i].verdict);
        assert_int_equal(p.epoch, msg.epoch);
        assert_int_equal(p.life, 5);
        assert_int_equal(p.seq, 1);
        assert_int_equal(p.configuration_index, f.configuration_index);
        assert_int_equal(v.heard_ms, cases[i].heard ? 10000 : 0);
        assert_int_equal(v.heard_renewed, cases[i].heard ? 8 : 0);
        assert_int_equal(v.promised_to_ms, cases[i].change == NOTHING || cases[i].change == STANDBY ? 10000 + TTL : 0);
    }
}

static void test_voter_latest_end(void **unused)
{
    struct lease_renew msg = renew(4, 1);
    struct state s = held(4);
    struct lease_promise p;
    struct lease_voter v;

    (void)unused;
    lease_voter_init(&v, 1000);
    lease_voter_renew(&v, &s, &good, &msg, 10000, &p);
    assert_int_equal(v.promised_to_ms, 13000);
    msg.seq = 2;
    msg.ttl_ms = 1000; /* lowered: ends earlier than what was promised before */
    lease_voter_renew(&v, &s, &good, &msg, 10500, &p);
    assert_int_equal(p.verdict, LEASE_PROMISED);
    assert_int_equal(v.promised_to_ms, 13000);
    assert_int_equal(v.ttl_ms, TTL);
    lease_voter_renew(&v, &s, &good, &msg, 12500, &p);
    assert_int_equal(v.promised_to_ms, 13500);
    assert_int_equal(v.ttl_ms, 1000);
    assert_int_equal(lease_voter_running_ms(&v, &s, 4, 12600), 900);
    assert_int_equal(lease_voter_running_ms(&v, &s, 4, 13500), 0);
    assert_int_equal(lease_voter_running_ms(&v, &s, 3, 12600), 0);
    /* a new epoch starts afresh */
    s.lock.epoch = 5;
    msg = renew(5, 1);
    msg.ttl_ms = 500;
    lease_voter_renew(&v, &s, &good, &msg, 12600, &p);
    assert_int_equal(v.epoch, 5);
    assert_int_equal(v.promised_to_ms, 13100);
}

static void test_voter_expired(void **unused)
{
    struct lease_renew msg = renew(4, 1);
    struct lease_facts f = good;
    struct state s = held(4);
    struct lease_promise p;
    struct lease_voter v;
    uint64_t wait_ms;

    (void)unused;
    lease_voter_init(&v, 1000);
    lease_voter_renew(&v, &s, &good, &msg, 10000, &p);
    /* not before the seal is applied, however late */
    assert_false(lease_voter_expired(&v, &s, &good, 4, 99999, &wait_ms));
    assert_true(wait_ms == UINT64_MAX);
    s.lock.phase = LOCK_SEALED;
    f.caught_up = false;
    assert_false(lease_voter_expired(&v, &s, &f, 4, 99999, &wait_ms));
    assert_true(wait_ms == UINT64_MAX);
    /* the promise ends at 13000, lengthened by 47 */
    assert_false(lease_voter_expired(&v, &s, &good, 4, 10000, &wait_ms));
    assert_int_equal(wait_ms, TTL + ALLOWANCE);
    assert_false(lease_voter_expired(&v, &s, &good, 4, 13046, &wait_ms));
    assert_int_equal(wait_ms, 1);
    assert_true(lease_voter_expired(&v, &s, &good, 4, 13047, &wait_ms));
    assert_int_equal(wait_ms, 0);
    /* free, or a later epoch: over as well; an epoch to come is not */
    s.lock.phase = LOCK_FREE;
    assert_true(lease_voter_expired(&v, &s, &good, 4, 13047, &wait_ms));
    s.lock.phase = LOCK_HELD;
    s.lock.epoch = 5;
    assert_true(lease_voter_expired(&v, &s, &good, 4, 13047, &wait_ms));
    assert_false(lease_voter_expired(&v, &s, &good, 5, 99999, &wait_ms));
    assert_false(lease_voter_expired(&v, &s, &good, 6, 99999, &wait_ms));
}

/* A voter that started lately may have promised before. */
static void test_voter_start_wait(void **unused)
{
    struct state s = held(4);
    struct lease_voter v;
    uint64_t wait_ms;

    (void)unused;
    lease_voter_init(&v, 20000);
    assert_int_equal(lease_voter_running_ms(&v, &s, 4, 20000), TTL + ALLOWANCE);
    assert_int_equal(lease_voter_running_ms(&v, &s, 4, 23046), 1);
    assert_int_equal(lease_voter_running_ms(&v, &s, 4, 23047), 0);
    s.lock.phase = LOCK_SEALED;
    assert_false(lease_voter_expired(&v, &s, &good, 4, 23046, &wait_ms));
    assert_int_equal(wait_ms, 1);
    assert_true(lease_voter_expired(&v, &s, &good, 4, 23047, &wait_ms));
    s.lock.ttl_ms = 30000; /* by the greatest of the epoch, whatever it promised with */
    assert_false(lease_voter_expired(&v, &s, &good, 4, 50468, &wait_ms));
    assert_true(lease_voter_expired(&v, &s, &good, 4, 50469, &wait_ms));
}

/* The allowance goes by the record: the latest end may be that of a promise with a small ttl. */
static void test_voter_allowance_by_record(void **unused)
{
    struct lease_renew msg = renew(4, 1);
    struct state s = held(4);
    struct lease_promise p;
    struct lease_voter v;
    uint64_t wait_ms;

    (void)unused;
    s.lock.ttl_ms = 64000;
    msg.ttl_ms = 64000;
    lease_voter_init(&v, 0);
    lease_voter_renew(&v, &s, &good, &msg, 100000, &p); /* to 164000 */
    msg.ttl_ms = 1000;
    lease_voter_renew(&v, &s, &good, &msg, 163001, &p); /* to 164001 */
    s.lock.phase = LOCK_SEALED;
    assert_false(lease_voter_expired(&v, &s, &good, 4, 164001 + 1000, &wait_ms));
    assert_true(lease_voter_expired(&v, &s, &good, 4, 164001 + 1001, &wait_ms));
}

static void test_change_allowed(void **unused)
{
    struct lease_renew msg = renew(4, 1);
    struct state s = held(4);
    struct lease_promise p;
    struct lease_voter v;

    (void)unused;
    lease_voter_init(&v, 0);
    assert_false(lease_change_allowed(&v, &s, CONFIGURATION)); /* nothing heard */
    lease_voter_renew(&v, &s, &good, &msg, 100, &p);           /* renewed under 8 */
    assert_false(lease_change_allowed(&v, &s, CONFIGURATION));
    msg.renewed = CONFIGURATION;
    lease_voter_renew(&v, &s, &good, &msg, 200, &p);
    assert_true(lease_change_allowed(&v, &s, CONFIGURATION));
    s.lock.phase = LOCK_SEALED;
    assert_false(lease_change_allowed(&v, &s, CONFIGURATION));
    s.lock.phase = LOCK_FREE;
    assert_true(lease_change_allowed(&v, &s, 99));
    s = held(5); /* what was heard of another epoch says nothing */
    assert_false(lease_change_allowed(&v, &s, CONFIGURATION));
}

/* F2: who has promised does not take a lock that others have taken away, until the promise is over. */
static void test_voter_bound(void **unused)
{
    struct lease_facts f = good;
    struct lease_renew msg = renew(4, 1);
    struct state s = held(4);
    struct lease_promise p;
    struct lease_voter v;

    (void)unused;
    s.failsafe = (struct state_failsafe){.version = 3, .ids_nr = 2, .ids = {1, 2}};
    f.voter = false;
    lease_voter_init(&v, 0);
    lease_voter_renew(&v, &s, &f, &msg, 10000, &p);
    assert_int_equal(p.verdict, LEASE_YIELDED);
    s.lock.phase = LOCK_FREE;
    assert_true(lease_voter_bound(&v, &s, &f, 10000 + TTL + ALLOWANCE - 1));
    assert_false(lease_voter_bound(&v, &s, &f, 10000 + TTL + ALLOWANCE));
    s.lock.released = true; /* its holder has given the lease up */
    assert_false(lease_voter_bound(&v, &s, &f, 10001));
    s.lock.released = false;
    s.failsafe.ids_nr = 0; /* nobody goes on by it */
    assert_false(lease_voter_bound(&v, &s, &f, 10001));
    s.failsafe.ids_nr = 2;
    lease_voter_init(&v, 50000); /* what it promised before is forgotten */
    assert_true(lease_voter_bound(&v, &s, &f, 50000 + TTL + ALLOWANCE - 1));
    assert_false(lease_voter_bound(&v, &s, &f, 50000 + TTL + ALLOWANCE));
    f.caught_up = false;
    assert_true(lease_voter_bound(&v, &s, &f, 99999));
}

/* ---- holder ---- */

static const uint64_t three[] = {1, 2, 3};

static bool answer_from(struct lease_holder *h, uint64_t id, uint64_t seq, enum lease_verdict verdict)
{
    struct lease_promise p = {.epoch = 4, .life = 5, .seq = seq, .verdict = verdict, .configuration_index = 9};

    return lease_holder_promise(h, id, &p, 999999);
}

static bool promise_from(struct lease_holder *h, uint64_t id, uint64_t seq)
{
    return answer_from(h, id, seq, LEASE_PROMISED);
}

static void test_holder_counts(void **unused)
{
    struct lease_renew msg;
    struct lease_holder h;

    (void)unused;
    lease_holder_init(&h);
    assert_true(lease_holder_due_ms(&h) == UINT64_MAX);
    assert_false(lease_running(&h, 0));
    lease_holder_start(&h, 4, 5, TTL, 0, 10000);
    assert_int_equal(lease_holder_due_ms(&h), 10000);
    assert_false(lease_running(&h, 10000)); /* a grant alone is no lease */
    lease_holder_renew(&h, 1, H_INCARNATION, 9, three, 3, 10000, &msg);
    assert_int_equal(msg.seq, 1);
    assert_int_equal(msg.life, 5);
    assert_int_equal(msg.epoch, 4);
    assert_int_equal(msg.ttl_ms, TTL);
    assert_int_equal(msg.generation, 1);
    assert_int_equal(msg.incarnation, H_INCARNATION);
    assert_int_equal(msg.configuration_index, 9);
    assert_int_equal(msg.renewed, 0);
    assert_int_equal(lease_holder_due_ms(&h), 10400);
    assert_false(promise_from(&h, 1, 1));
    assert_false(promise_from(&h, 1, 1)); /* doubled: still one voter */
    assert_false(promise_from(&h, 7, 1)); /* no voter of it */
    assert_false(lease_running(&h, 10001));
    assert_true(promise_from(&h, 3, 1));
    assert_true(h.counted);
    assert_int_equal(h.until_ms, 13000); /* from the sending, whenever the promise came */
    assert_true(lease_running(&h, 12999));
    assert_false(lease_running(&h, 13000));
    assert_false(promise_from(&h, 2, 1)); /* counted once */
    lease_holder_renew(&h, 1, H_INCARNATION, 9, three, 3, 10300, &msg);
    assert_int_equal(msg.renewed, 9);
    lease_holder_drop(&h);
    assert_false(lease_running(&h, 10301));
    assert_false(promise_from(&h, 1, 2));
    assert_false(promise_from(&h, 2, 2));
    assert_false(lease_running(&h, 10301));
}

static void test_holder_ignores(void **unused)
{
    const struct lease_promise right = {
        .epoch = 4, .life = 5, .seq = 1, .verdict = LEASE_PROMISED, .configuration_index = 9};

    (void)unused;
    for (unsigned i = 0; i < 6; i++) {
        struct lease_promise p = right;
        struct lease_renew msg;
        struct lease_holder h;

        p.epoch += i == 0;
        p.life += i == 1;
        p.seq += i == 2;
        p.seq += i == 3 ? LEASE_OUTSTANDING : 0; /* same place, another renewal */
        p.seq -= i == 4;
        p.verdict = i == 5 ? LEASE_REFUSED_LOCK : LEASE_PROMISED;
        lease_holder_init(&h);
        lease_holder_start(&h, 4, 5, TTL, 0, 10000);
        lease_holder_renew(&h, 1, H_INCARNATION, 9, three, 3, 10000, &msg);
        for (uint64_t id = 1; id <= 3; id++)
            assert_false(lease_holder_promise(&h, id, &p, 10001));
        assert_false(lease_running(&h, 10001));
        assert_false(lease_holder_promise(&h, 1, &right, 10001));
        assert_true(lease_holder_promise(&h, 2, &right, 10001));
    }
}

/* Majorities of every size, of the RENEW's own voters. */
static void test_holder_majorities(void **unused)
{
    uint64_t voters[VOTERS_MAX];

    (void)unused;
    for (unsigned n = 1; n <= VOTERS_MAX; n++) {
        struct lease_renew msg;
        struct lease_holder h;

        lease_holder_init(&h);
        lease_holder_start(&h, 4, 5, TTL, 0, 0);
        for (unsigned i = 0; i < n; i++)
            voters[i] = 100 + i;
        lease_holder_renew(&h, 1, H_INCARNATION, 9, voters, n, 0, &msg);
        for (unsigned i = 0; i < n; i++)
            assert_int_equal(promise_from(&h, 100 + i, 1), i + 1 == n / 2 + 1);
    }
}

static void test_holder_order(void **unused)
{
    struct lease_renew msg;
    struct lease_holder h;

    (void)unused;
    lease_holder_init(&h);
    lease_holder_start(&h, 4, 5, TTL, 0, 10000);
    lease_holder_renew(&h, 1, H_INCARNATION, 9, three, 3, 10000, &msg);
    lease_holder_renew(&h, 1, H_INCARNATION, 10, three, 3, 10300, &msg);
    promise_from(&h, 1, 2);
    assert_true(promise_from(&h, 2, 2));
    assert_int_equal(h.until_ms, 13300);
    assert_int_equal(h.renewed, 10);
    promise_from(&h, 1, 1); /* the older one is counted late: nothing goes back */
    assert_true(promise_from(&h, 2, 1));
    assert_int_equal(h.until_ms, 13300);
    assert_int_equal(h.renewed, 10);
    /* one promise for each of two renewals is no majority for any */
    lease_holder_renew(&h, 1, H_INCARNATION, 10, three, 3, 10600, &msg);
    lease_holder_renew(&h, 1, H_INCARNATION, 10, three, 3, 10900, &msg);
    assert_false(promise_from(&h, 1, 3));
    assert_false(promise_from(&h, 2, 4));
    assert_int_equal(h.until_ms, 13300);
    /* a renewal pushed out by LEASE_OUTSTANDING newer ones is no longer counted */
    for (unsigned i = 0; i < LEASE_OUTSTANDING; i++)
        lease_holder_renew(&h, 1, H_INCARNATION, 10, three, 3, 11000 + i, &msg);
    assert_false(promise_from(&h, 2, 3));
}

static bool yield_from(struct lease_holder *h, uint64_t id, uint64_t seq)
{
    return answer_from(h, id, seq, LEASE_YIELDED);
}

/* F3, F4: voters 1 to 3 are witnesses, the record names 7 (the holder), 8 and 2, which votes as well. */
static void test_holder_failsafe(void **unused)
{
    const struct state_failsafe record = {.version = 6, .ids_nr = 3, .ids = {7, 8, 2}};
    struct lease_renew msg;
    struct lease_holder h;

    (void)unused;
    lease_holder_init(&h);
    lease_holder_start(&h, 4, 5, TTL, 0, 10000);
    lease_holder_renew(&h, 1, H_INCARNATION, 9, three, 3, 10000, &msg);
    for (uint64_t id = 1; id <= 8; id++) /* nobody's yielding is a vote */
        assert_false(yield_from(&h, id, 1));
    lease_holder_failsafe(&h, &record);
    assert_false(yield_from(&h, 7, 1) || yield_from(&h, 8, 1) || promise_from(&h, 2, 1)); /* sent before */
    assert_true(promise_from(&h, 3, 1));
    assert_true(lease_holder_voted(&h, 10001));

    lease_holder_renew(&h, 1, H_INCARNATION, 10, three, 3, 12000, &msg);
    assert_false(yield_from(&h, 7, 2) || yield_from(&h, 7, 2) || yield_from(&h, 8, 2));
    assert_true(promise_from(&h, 2, 2)); /* all of the record, one of three voters */
    assert_int_equal(h.until_ms, 15000);
    assert_int_equal(h.renewed, 9);
    assert_false(lease_holder_voted(&h, 14999));
    assert_true(lease_holder_voted(&h, 15000));
    assert_true(promise_from(&h, 1, 2)); /* the voters are back */
    assert_int_equal(h.renewed, 10);
    assert_true(lease_holder_voted(&h, 12001));

    lease_holder_renew(&h, 1, H_INCARNATION, 10, three, 3, 13000, &msg);
    lease_holder_failsafe(&h, NULL); /* before another record is proposed */
    assert_false(yield_from(&h, 7, 3) || yield_from(&h, 8, 3) || promise_from(&h, 2, 3));
    lease_holder_failsafe(&h, &(struct state_failsafe){.version = 8, .ids_nr = 1, .ids = {7}});
    assert_false(yield_from(&h, 7, 3)); /* sent by no record */
    lease_holder_renew(&h, 1, H_INCARNATION, 10, three, 3, 13300, &msg);
    assert_true(yield_from(&h, 7, 4)); /* alone */
    assert_int_equal(h.until_ms, 16300);
    lease_holder_drop(&h);
    assert_int_equal(h.failsafe.version, 0);
}

/* `renewed` belongs to the renewal that the lease end stems from. */
static void test_holder_lowered_ttl(void **unused)
{
    struct lease_renew msg;
    struct lease_holder h;

    (void)unused;
    lease_holder_init(&h);
    lease_holder_start(&h, 4, 5, 30000, 0, 10000);
    lease_holder_renew(&h, 1, H_INCARNATION, 9, three, 3, 10000, &msg);
    assert_int_equal(lease_holder_due_ms(&h), 10400); /* at most every 400 ms */
    promise_from(&h, 1, 1);
    promise_from(&h, 2, 1);
    lease_holder_ttl(&h, 30000);
    assert_int_equal(lease_holder_due_ms(&h), 10400);
    lease_holder_ttl(&h, TTL);
    assert_true(lease_holder_due_ms(&h) <= 10100);
    lease_holder_renew(&h, 1, H_INCARNATION, 10, three, 3, 10100, &msg);
    assert_int_equal(msg.ttl_ms, TTL);
    promise_from(&h, 1, 2);
    assert_true(promise_from(&h, 2, 2));
    assert_int_equal(h.until_ms, 40000);
    assert_int_equal(h.renewed, 9); /* under 9 the lease still runs to 40000 */
    lease_holder_renew(&h, 1, H_INCARNATION, 10, three, 3, 37000, &msg);
    promise_from(&h, 1, 3);
    assert_true(promise_from(&h, 2, 3));
    assert_int_equal(h.renewed, 10);
}

static void test_holder_takes_over(void **unused)
{
    struct lease_renew msg;
    struct lease_holder h;

    (void)unused;
    lease_holder_init(&h);
    lease_holder_start(&h, 4, 5, TTL, 12000, 10000); /* the guard's page */
    assert_true(lease_running(&h, 11999));
    assert_false(lease_running(&h, 12000));
    assert_false(h.counted);
    lease_holder_renew(&h, 1, H_INCARNATION, 9, three, 3, 10000, &msg);
    assert_int_equal(msg.renewed, 0);
    promise_from(&h, 1, 1);
    assert_true(promise_from(&h, 2, 1));
    assert_true(h.counted);
    assert_int_equal(h.until_ms, 13000);
    lease_holder_start(&h, 5, 6, TTL, 0, 10500); /* another epoch: nothing is left of the old one */
    assert_false(lease_running(&h, 10500));
}

/* ---- taker ---- */

struct taking {
    struct state s;
    struct lease_voter self;
    struct lease_taker t;
};

static void taking_start(struct taking *k)
{
    *k = (struct taking){.s = held(4)};
    lease_voter_init(&k->self, 1000);
    lease_taker_init(&k->t, 1000);
    lease_taker_applied(&k->t, &k->s, 1500);
}

static enum taker_todo run_among(struct taking *k, unsigned voters_nr, uint64_t now_ms)
{
    static const uint64_t voters[] = {1, 2, 3, 4, 5};

    return lease_taker_run(&k->t, &k->self, &k->s, true, true, voters, voters_nr, 3, now_ms);
}

static enum taker_todo run(struct taking *k, uint64_t now_ms)
{
    return run_among(k, 3, now_ms);
}

static void answer(struct taking *k, uint64_t id, bool expired, uint64_t running_ms)
{
    lease_taker_answer(&k->t, id, 4, k->t.ask_round, expired, running_ms);
}

/* From a silent holder to a free lock. */
static void test_taker_path(void **unused)
{
    struct lease_renew msg = renew(4, 1);
    struct lease_promise p;
    struct taking k;

    (void)unused;
    taking_start(&k);
    assert_int_equal(run(&k, 1600), TAKER_NOTHING);
    assert_int_equal(lease_taker_due_ms(&k.t), 4500); /* grant applied + ttl */
    lease_voter_renew(&k.self, &k.s, &good, &msg, 5000, &p);
    assert_int_equal(run(&k, 5000), TAKER_NOTHING);
    assert_int_equal(lease_taker_due_ms(&k.t), 8000);
    assert_int_equal(run(&k, 7999), TAKER_NOTHING);
    assert_int_equal(run(&k, 8000), TAKER_SEND_ASK);
    assert_int_equal(k.t.phase, TAKER_ASK);
    assert_int_equal(run(&k, 8001), TAKER_NOTHING);
    answer(&k, 2, false, 30); /* 1 is silent, 2 runs another 30 ms */
    assert_int_equal(run(&k, 8002), TAKER_NOTHING);
    assert_int_equal(lease_taker_due_ms(&k.t), 8030);
    assert_int_equal(run(&k, 8030), TAKER_SEND_ASK);
    answer(&k, 2, false, 0);
    assert_int_equal(run(&k, 8031), TAKER_PROPOSE_SEAL);
    assert_int_equal(k.t.phase, TAKER_SEAL);
    assert_int_equal(run(&k, 8040), TAKER_NOTHING); /* proposed once */
    k.s.lock.phase = LOCK_SEALED;
    lease_taker_proposed(&k.t);
    assert_int_equal(run(&k, 8041), TAKER_SEND_EXPIRE);
    assert_int_equal(run(&k, 8042), TAKER_NOTHING);
    answer(&k, 2, false, 5);
    assert_int_equal(run(&k, 8043), TAKER_NOTHING);
    assert_int_equal(lease_taker_due_ms(&k.t), 8041 + 10); /* our own is over at 8047 */
    assert_int_equal(run(&k, 8051), TAKER_SEND_EXPIRE);
    answer(&k, 2, true, 0);
    assert_int_equal(run(&k, 8052), TAKER_PROPOSE_FREE);
    assert_int_equal(run(&k, 8053), TAKER_NOTHING);
    k.s.lock.phase = LOCK_FREE;
    lease_taker_proposed(&k.t);
    assert_int_equal(run(&k, 8060), TAKER_NOTHING);
    assert_int_equal(k.t.phase, TAKER_IDLE);
    assert_true(lease_taker_due_ms(&k.t) == UINT64_MAX);
}

/* Back to rest from every phase. */
static void test_taker_rests(void **unused)
{
    struct lease_renew msg = renew(4, 1);
    struct lease_promise p;
    static const uint64_t voters[] = {1, 2, 3};

    (void)unused;
    for (unsigned phase = TAKER_ASK; phase <= TAKER_FREE; phase++) {
        for (unsigned how = 0; how < 4; how++) {
            struct taking k;

            taking_start(&k);
            run(&k, 8000);
            if (phase >= TAKER_SEAL) {
                answer(&k, 2, false, 0);
                assert_int_equal(run(&k, 8001), TAKER_PROPOSE_SEAL);
            }
            if (phase >= TAKER_EXPIRE) {
                k.s.lock.phase = LOCK_SEALED;
                lease_taker_proposed(&k.t);
                run(&k, 8002);
            }
            if (phase >= TAKER_FREE) {
                answer(&k, 2, true, 0);
                assert_int_equal(run(&k, 8003), TAKER_PROPOSE_FREE);
            }
            assert_int_equal(k.t.phase, phase);
            if (how == 0) { /* deposed */
                assert_int_equal(
                    lease_taker_run(&k.t, &k.self, &k.s, false, true, voters, 3, 3, 8004),
                    TAKER_NOTHING);
            } else if (how == 1) { /* no entry of its own term */
                assert_int_equal(
                    lease_taker_run(&k.t, &k.self, &k.s, true, false, voters, 3, 3, 8004),
                    TAKER_NOTHING);
            } else if (how == 2) { /* released, or freed by another */
                k.s.lock.phase = LOCK_FREE;
                assert_int_equal(run(&k, 8004), TAKER_NOTHING);
            } else if (phase == TAKER_ASK) { /* heard again */
                lease_voter_renew(&k.self, &k.s, &good, &msg, 8004, &p);
                assert_int_equal(run(&k, 8004), TAKER_NOTHING);
            } else {
                continue;
            }
            assert_int_equal(k.t.phase, TAKER_IDLE);
        }
    }
}

/* A proposal that came to nothing is repeated after a new round, not in a tight loop. */
static void test_taker_failed_proposals(void **unused)
{
    struct taking k;

    (void)unused;
    taking_start(&k);
    run(&k, 8000);
    answer(&k, 2, false, 0);
    assert_int_equal(run(&k, 8001), TAKER_PROPOSE_SEAL);
    lease_taker_proposed(&k.t);
    assert_int_equal(run(&k, 8002), TAKER_NOTHING);
    assert_int_equal(lease_taker_due_ms(&k.t), 8100);
    assert_int_equal(run(&k, 8100), TAKER_SEND_ASK);
    answer(&k, 2, false, 0);
    assert_int_equal(run(&k, 8101), TAKER_PROPOSE_SEAL);
    k.s.lock.phase = LOCK_SEALED;
    lease_taker_proposed(&k.t);
    assert_int_equal(run(&k, 8102), TAKER_SEND_EXPIRE);
    answer(&k, 2, true, 0);
    assert_int_equal(run(&k, 8103), TAKER_PROPOSE_FREE);
    lease_taker_proposed(&k.t);
    assert_int_equal(run(&k, 8104), TAKER_NOTHING);
    assert_int_equal(run(&k, 8202), TAKER_SEND_EXPIRE);
    assert_int_equal(run(&k, 8203), TAKER_NOTHING); /* the old round's answers are gone */
    answer(&k, 1, true, 0);
    assert_int_equal(run(&k, 8204), TAKER_PROPOSE_FREE);
}

static void test_taker_answers_matched(void **unused)
{
    struct taking k;

    (void)unused;
    taking_start(&k);
    run(&k, 8000);
    lease_taker_answer(&k.t, 2, 3, k.t.ask_round, false, 0);     /* another epoch */
    lease_taker_answer(&k.t, 2, 4, k.t.ask_round - 1, false, 0); /* an older round */
    lease_taker_answer(&k.t, 7, 4, k.t.ask_round, false, 0);     /* no voter */
    assert_int_equal(run(&k, 8001), TAKER_NOTHING);
    answer(&k, 1, false, 2500);
    answer(&k, 2, false, 2500); /* both hear it: never sealed */
    assert_int_equal(run(&k, 8002), TAKER_TRANSFER);
    k.s.lock.phase = LOCK_SEALED; /* by somebody else */
    assert_int_equal(run(&k, 8003), TAKER_SEND_EXPIRE);
    lease_taker_answer(&k.t, 1, 4, k.t.ask_round - 1, true, 0);
    lease_taker_answer(&k.t, 7, 4, k.t.ask_round, true, 0);
    assert_int_equal(run(&k, 8004), TAKER_NOTHING);
    answer(&k, 1, true, 0);
    assert_int_equal(run(&k, 8005), TAKER_PROPOSE_FREE);
}

/* An EXPIRED once given stays, whatever the later rounds bring. */
static void test_taker_expired_stays(void **unused)
{
    struct taking k;

    (void)unused;
    taking_start(&k);
    k.s.lock.phase = LOCK_SEALED;
    assert_int_equal(run_among(&k, 5, 8000), TAKER_SEND_EXPIRE);
    answer(&k, 1, true, 0);
    assert_int_equal(run_among(&k, 5, 8100), TAKER_SEND_EXPIRE);
    assert_int_equal(run_among(&k, 5, 8101), TAKER_NOTHING); /* 1 and ourselves */
    answer(&k, 4, true, 0);
    assert_int_equal(run_among(&k, 5, 8102), TAKER_PROPOSE_FREE);
}

/* The way there and back takes longer than the time between two rounds: every answer is to an earlier
 * question of the same phase. They count, or the lock would never be free. */
static void test_taker_answers_late(void **unused)
{
    struct taking k;
    uint64_t asked;

    (void)unused;
    taking_start(&k);
    assert_int_equal(run(&k, 8000), TAKER_SEND_ASK);
    asked = k.t.ask_round;
    assert_int_equal(run(&k, 8100), TAKER_SEND_ASK);
    lease_taker_answer(&k.t, 1, 4, asked, false, 0);
    lease_taker_answer(&k.t, 2, 4, asked, false, 0);
    assert_int_equal(run(&k, 8150), TAKER_PROPOSE_SEAL);
    k.s.lock.phase = LOCK_SEALED;
    lease_taker_proposed(&k.t);
    lease_taker_answer(&k.t, 1, 4, asked, true, 0); /* not an answer to this question */
    assert_int_equal(run(&k, 8160), TAKER_SEND_EXPIRE);
    asked = k.t.ask_round;
    lease_taker_answer(&k.t, 1, 4, asked, false, 19);
    assert_int_equal(run(&k, 8179), TAKER_SEND_EXPIRE); /* when the promise that was told of ends */
    lease_taker_answer(&k.t, 1, 4, asked, false, 19);
    assert_int_equal(run(&k, 8198), TAKER_SEND_EXPIRE);
    lease_taker_answer(&k.t, 1, 4, asked + 1, true, 0);
    assert_int_equal(run(&k, 8200), TAKER_PROPOSE_FREE);

    taking_start(&k); /* but what was told as running long ago is no news */
    assert_int_equal(run(&k, 8000), TAKER_SEND_ASK);
    asked = k.t.ask_round;
    for (uint64_t ms = 8100; ms <= 9100; ms += 100)
        assert_int_equal(run(&k, ms), TAKER_SEND_ASK);
    lease_taker_answer(&k.t, 1, 4, asked, false, 0);
    lease_taker_answer(&k.t, 2, 4, asked, false, 0);
    assert_int_equal(run(&k, 9150), TAKER_NOTHING);
}

/* A majority hears the holder and only we do not: another leads, at most once per ttl. */
static void test_taker_transfer(void **unused)
{
    struct taking k;

    (void)unused;
    taking_start(&k);
    run(&k, 8000);
    answer(&k, 1, false, 2990); /* the holder itself */
    answer(&k, 2, false, 2800);
    assert_int_equal(run(&k, 8001), TAKER_TRANSFER);
    assert_int_equal(k.t.target, 2); /* rather than the holder */
    assert_int_equal(run(&k, 8002), TAKER_NOTHING);
    assert_int_equal(run(&k, 8100), TAKER_SEND_ASK);
    answer(&k, 1, false, 2990);
    answer(&k, 2, false, 2800);
    assert_int_equal(run(&k, 8101), TAKER_NOTHING);
    assert_int_equal(run(&k, 11000), TAKER_SEND_ASK);
    answer(&k, 1, false, 2990);
    answer(&k, 2, false, 2800);
    assert_int_equal(run(&k, 11001), TAKER_TRANSFER); /* a ttl after the first */
    /* the rest of promises to a holder that died with all of them: no reason to transfer, nor to
     * seal */
    taking_start(&k);
    run(&k, 8000);
    answer(&k, 1, false, 300);
    answer(&k, 2, false, 250);
    assert_int_equal(run(&k, 8001), TAKER_NOTHING);
    assert_int_equal(lease_taker_due_ms(&k.t), 8100);
}

/* Our own promise counts as one of the voters'. */
static void test_taker_own_answer(void **unused)
{
    struct taking k;

    (void)unused;
    taking_start(&k);
    run(&k, 8000);
    answer(&k, 2, false, 0);
    k.self.epoch = 4;
    k.self.promised_to_ms = 9000;
    assert_int_equal(run(&k, 8001), TAKER_NOTHING);
    taking_start(&k);
    assert_int_equal(lease_taker_run(&k.t, &k.self, &k.s, true, true, three + 2, 1, 3, 8000),
                     TAKER_SEND_ASK);
    assert_int_equal(lease_taker_run(&k.t, &k.self, &k.s, true, true, three + 2, 1, 3, 8001),
                     TAKER_PROPOSE_SEAL); /* a single voter needs no answer of others */
    taking_start(&k);                     /* a Raft leader that started lately waits */
    lease_voter_init(&k.self, 7000);
    k.s.lock.phase = LOCK_SEALED;
    run(&k, 8000);
    answer(&k, 2, true, 0);
    assert_int_equal(run(&k, 8001), TAKER_NOTHING);
    assert_int_equal(run(&k, 10046), TAKER_SEND_EXPIRE);
    assert_int_equal(run(&k, 10047), TAKER_PROPOSE_FREE);
}

static void test_taker_pause(void **unused)
{
    struct taking k;

    (void)unused;
    taking_start(&k);
    k.s.lock.unenforced = true;
    assert_int_equal(run(&k, 99000), TAKER_NOTHING);
    assert_true(lease_taker_due_ms(&k.t) == UINT64_MAX);
    k.s.request.id = 9;
    strcpy(k.s.request.unfenced, "n2"); /* not the holder */
    assert_int_equal(run(&k, 99000), TAKER_NOTHING);
    strcpy(k.s.request.unfenced, "n1");
    assert_int_equal(run(&k, 99000), TAKER_SEND_ASK);
    k.s.request.id = 0;
    assert_int_equal(run(&k, 99001), TAKER_NOTHING);
    k.s.lock.abandoned = true;
    assert_int_equal(run(&k, 99002), TAKER_NOTHING);
}

/* The start of the process counts, not the election; a newer grant starts the count again. */
static void test_taker_since(void **unused)
{
    struct taking k;

    (void)unused;
    taking_start(&k);
    lease_taker_applied(&k.t, &k.s, 7000); /* the same grant: its first time counts */
    assert_int_equal(run(&k, 4500), TAKER_SEND_ASK);
    k.s.lock.epoch = 5;
    lease_taker_applied(&k.t, &k.s, 7000);
    assert_int_equal(run(&k, 7001), TAKER_NOTHING);
    assert_int_equal(lease_taker_due_ms(&k.t), 10000);
    k.s.lock.epoch = 6; /* applied before this process watched */
    assert_int_equal(run(&k, 8000), TAKER_SEND_ASK);
}

/* ---- wire ---- */

static void test_wire(void **unused)
{
    struct lease_renew msg = {1, 2, 3, 4, 5, 6, 7, 8}, back_renew;
    struct lease_promise promise = {1, 2, 3, LEASE_REFUSED_TTL, 5}, back_promise;
    struct reader r;
    struct buf b;

    (void)unused;
    buf_init(&b, 4096);
    lease_renew_encode(&msg, &b);
    for (size_t len = 0; len < b.len; len++) {
        reader_init(&r, b.bytes, len);
        assert_int_equal(lease_renew_decode(&r, &back_renew), ERR_MALFORMED);
    }
    buf_append(&b, "status", 6);
    reader_init(&r, b.bytes, b.len);
    assert_int_equal(lease_renew_decode(&r, &back_renew), 0);
    assert_int_equal(r.left, 6);
    assert_int_equal(back_renew.generation, 1);
    assert_int_equal(back_renew.epoch, 2);
    assert_int_equal(back_renew.life, 3);
    assert_int_equal(back_renew.seq, 4);
    assert_int_equal(back_renew.ttl_ms, 5);
    assert_int_equal(back_renew.configuration_index, 6);
    assert_int_equal(back_renew.renewed, 7);
    assert_int_equal(back_renew.incarnation, 8);
    buf_clear(&b);
    lease_promise_encode(&promise, &b);
    for (size_t len = 0; len < b.len; len++) {
        reader_init(&r, b.bytes, len);
        assert_int_equal(lease_promise_decode(&r, &back_promise), ERR_MALFORMED);
    }
    for (unsigned verdict = 0; verdict < 256; verdict++) {
        bool known = verdict >= LEASE_PROMISED && verdict <= LEASE_YIELDED;

        b.bytes[24] = (uint8_t)verdict;
        reader_init(&r, b.bytes, b.len);
        assert_int_equal(lease_promise_decode(&r, &back_promise), known ? 0 : ERR_MALFORMED);
    }
    assert_int_equal(back_promise.epoch, 1);
    assert_int_equal(back_promise.life, 2);
    assert_int_equal(back_promise.seq, 3);
    assert_int_equal(back_promise.configuration_index, 5);
    buf_close(&b);
}

static unsigned transfers_in_a_minute(struct lease_placement *p, struct placement_facts f, uint64_t from_ms)
{
    unsigned n = 0;

    for (uint64_t ms = 0; ms < 60000; ms += 100)
        n += lease_placement_run(p, &f, from_ms + ms);
    return n;
}

/* L18, with a leadership that always returns at once. */
static void test_placement(void **unused)
{
    static const struct placement_facts useless[] = {
        {0, 500, 500, 3, 2, true}, {4, 2000, 500, 3, 2, true}, {4, 500, 500, 2, 1, true},
        {4, 500, 500, 3, 1, true}, {4, 500, 500, 3, 2, false},
    };
    struct placement_facts f = {4, 500, 500, 3, 2, true};
    struct lease_placement p = {0};

    (void)unused;
    for (size_t i = 0; i < sizeof(useless) / sizeof(useless[0]); i++)
        assert_int_equal(transfers_in_a_minute(&(struct lease_placement){0}, useless[i], 1000), 0);
    assert_int_equal(transfers_in_a_minute(&p, f, 1000), 5); /* after 1, 3, 7, 15 and 31 s */
    assert_int_equal(transfers_in_a_minute(&p, f, 61000), 1);
    f.epoch++;
    assert_false(lease_placement_run(&p, &f, 200000));
    assert_true(lease_placement_run(&p, &f, 201000));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_voter_verdicts),
        cmocka_unit_test(test_voter_latest_end),
        cmocka_unit_test(test_voter_expired),
        cmocka_unit_test(test_voter_start_wait),
        cmocka_unit_test(test_voter_allowance_by_record),
        cmocka_unit_test(test_change_allowed),
        cmocka_unit_test(test_voter_bound),
        cmocka_unit_test(test_holder_counts),
        cmocka_unit_test(test_holder_ignores),
        cmocka_unit_test(test_holder_majorities),
        cmocka_unit_test(test_holder_order),
        cmocka_unit_test(test_holder_failsafe),
        cmocka_unit_test(test_holder_lowered_ttl),
        cmocka_unit_test(test_holder_takes_over),
        cmocka_unit_test(test_taker_path),
        cmocka_unit_test(test_taker_rests),
        cmocka_unit_test(test_taker_failed_proposals),
        cmocka_unit_test(test_taker_answers_matched),
        cmocka_unit_test(test_taker_expired_stays),
        cmocka_unit_test(test_taker_answers_late),
        cmocka_unit_test(test_taker_transfer),
        cmocka_unit_test(test_taker_own_answer),
        cmocka_unit_test(test_taker_pause),
        cmocka_unit_test(test_taker_since),
        cmocka_unit_test(test_wire),
        cmocka_unit_test(test_placement),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
