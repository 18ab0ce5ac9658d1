#include "pgquorum/base/err.h"
#include "pgquorum/raft/state.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* The replicated state: every transition of the lock and every one that is refused, the other
 * records, repetitions, snapshots, JSON. */

/* ---- making commands ---- */

static struct state_result apply(struct state *s, const struct command *c)
{
    struct state_result result;
    struct buf b;

    buf_init(&b, COMMAND_LEN_MAX);
    command_encode(c, &b);
    assert_false(b.failed);
    state_apply(s, s->index + 1, b.bytes, b.len, &result);
    buf_close(&b);
    return result;
}

static void accepted(struct state *s, const struct command *c, unsigned changed)
{
    struct state_result result = apply(s, c);

    if (result.err != 0)
        fail_msg("%s refused: %s", command_type_name(c->type), result.reason);
    assert_int_equal(result.changed, changed);
    assert_int_equal(result.index, s->index);
    assert_false(result.repeated);
}

/* Refused with these words in the reason, and nothing but the index and the chained digest moved.
 */
static void rejected(struct state *s, const struct command *c, const char *words)
{
    uint64_t digest = s->digest, after;
    struct state_result result;

    s->digest = 0;
    s->index++;
    after = state_digest(s);
    s->index--;
    s->digest = digest;
    result = apply(s, c);
    assert_int_equal(result.err, ERR_REJECTED);
    assert_int_equal(result.changed, 0);
    if (strstr(result.reason, words) == NULL)
        fail_msg("reason \"%s\" lacks \"%s\"", result.reason, words);
    digest = s->digest;
    s->digest = 0;
    assert_true(after == state_digest(s));
    s->digest = digest;
}

static struct command grant(const char *name, uint64_t epoch)
{
    struct command c = {.type = COMMAND_GRANT,
                        .grant = {.incarnation = 100 + (unsigned char)name[1],
                                  .epoch = epoch,
                                  .ttl_ms = 3000,
                                  .timeline = 2,
                                  .lsn = 1000}};

    strcpy(c.grant.name, name);
    return c;
}

static struct command seal(uint64_t epoch)
{
    return (struct command){.type = COMMAND_SEAL, .seal = {.epoch = epoch}};
}

static struct command free_(uint64_t epoch)
{
    return (struct command){.type = COMMAND_FREE, .free = {.epoch = epoch}};
}

static struct command release(const char *name, uint64_t epoch)
{
    return (struct command){.type = COMMAND_RELEASE,
                            .release = {.epoch = epoch,
                                        .incarnation = 100 + (unsigned char)name[1],
                                        .timeline = 3,
                                        .lsn = 2000,
                                        .successor = "n2"}};
}

static struct command mark(enum command_type type, const char *name, uint64_t epoch)
{
    struct command c = {.type = type, .mark = {.epoch = epoch}};

    strcpy(c.mark.name, name);
    return c;
}

static struct command ttl(uint64_t epoch, uint32_t ttl_ms)
{
    return (struct command){.type = COMMAND_TTL, .ttl = {.epoch = epoch, .ttl_ms = ttl_ms}};
}

static struct command sync_(uint64_t epoch, const char *primary, const char *standby)
{
    struct command c = {.type = COMMAND_SYNC, .sync = {.epoch = epoch, .active = true}};

    strcpy(c.sync.primary, primary);
    if (standby != NULL) {
        strcpy(c.sync.standbys[0], standby);
        c.sync.standbys_nr = 1;
    }
    return c;
}

static struct command history(uint64_t epoch, uint32_t timeline, const char *reason)
{
    struct command c = {.type = COMMAND_HISTORY,
                        .history = {.epoch = epoch,
                                    .timeline = timeline,
                                    .lsn = timeline * 1000,
                                    .time = "2026-01-01T00:00:00+00:00",
                                    .holder = "n1"}};

    strcpy(c.history.reason, reason);
    return c;
}

static struct command config(uint64_t expected, char *json)
{
    return (struct command){
        .type = COMMAND_CONFIG,
        .config = {.expected_version = expected, .author = "admin", .wall_us = 5, .json = json}};
}

static struct command member(const char *name, uint64_t id)
{
    struct command c = {.type = COMMAND_MEMBER,
                        .member = {.node_id = id,
                                   .incarnation = id + 1000,
                                   .raft_addr = "10.0.0.1:7008",
                                   .api_url = "http://10.0.0.1:8008/patroni",
                                   .conn_url = "postgres://10.0.0.1:5432/postgres",
                                   .version = "0.1.0",
                                   .format_max = 1,
                                   .tags = "{\"clonefrom\":true}"}};

    strcpy(c.member.name, name);
    return c;
}

static struct command member_remove(const char *name)
{
    struct command c = {.type = COMMAND_MEMBER_REMOVE};

    strcpy(c.member_remove.name, name);
    return c;
}

static struct command request(uint64_t id, enum request_kind kind)
{
    return (struct command){.type = COMMAND_REQUEST,
                            .request = {.id = id,
                                        .kind = kind,
                                        .leader = "n1",
                                        .candidate = "n2",
                                        .scheduled_at_us = 1767225600000000u,
                                        .author = "admin"}};
}

static struct command request_clear(uint64_t id)
{
    return (struct command){.type = COMMAND_REQUEST_CLEAR,
                            .request_clear = {.id = id, .reason = "cancelled by admin"}};
}

static struct command status(uint64_t epoch, struct slot_position *slots, unsigned slots_nr)
{
    return (struct command){
        .type = COMMAND_STATUS,
        .status = {.epoch = epoch, .lsn = 4000, .slots_nr = slots_nr, .slots = slots}};
}

static struct command failsafe(uint64_t epoch, uint64_t version, char *json)
{
    return (struct command){.type = COMMAND_FAILSAFE,
                            .failsafe = {.epoch = epoch, .expected_version = version, .json = json}};
}

static struct command role(const char *name, uint64_t id, enum member_role role)
{
    struct command c = {.type = COMMAND_ROLE, .role = {.node_id = id, .role = role}};

    strcpy(c.role.name, name);
    return c;
}

static struct command cluster(const char *id, uint64_t generation)
{
    struct command c = {.type = COMMAND_CLUSTER, .cluster = {.generation = generation}};

    memcpy(c.cluster.cluster_id, id, sizeof c.cluster.cluster_id);
    return c;
}

#define ACCEPT(s, changed, ...)                                                                    \
    do {                                                                                           \
        struct command accept_c = __VA_ARGS__;                                                     \
        accepted((s), &accept_c, (changed));                                                       \
    } while (0)
#define REJECT(s, words, ...)                                                                      \
    do {                                                                                           \
        struct command reject_c = __VA_ARGS__;                                                     \
        rejected((s), &reject_c, (words));                                                         \
    } while (0)

/* ---- the lock ---- */

/* Bring a fresh state to (phase, epoch), epoch >= 1; n1 holds. */
static void lock_at(struct state *s, enum lock_phase phase, uint64_t epoch)
{
    state_init(s);
    for (uint64_t e = 1; e <= epoch; e++) {
        ACCEPT(s, STATE_LOCK, grant("n1", e));
        if (e < epoch || phase != LOCK_HELD)
            ACCEPT(s, STATE_LOCK, seal(e));
        if (e < epoch || phase == LOCK_FREE)
            ACCEPT(s, STATE_LOCK, free_(e));
    }
    assert_int_equal(s->lock.phase, phase);
    assert_int_equal(s->lock.epoch, epoch);
}

/* Every phase x every lock command x epochs around the current one: accepted exactly where design
 * section 4 says so. */
static void test_lock_walk(void **unused)
{
    static const enum lock_phase phases[] = {LOCK_FREE, LOCK_HELD, LOCK_SEALED};

    (void)unused;
    for (unsigned p = 0; p < 3; p++) {
        for (uint64_t e = 0; e <= 5; e++) {
            struct {
                struct command c;
                bool legal;
                enum lock_phase next;
            } cases[] = {
                {grant("n2", e), phases[p] == LOCK_FREE && e == 4, LOCK_HELD},
                {seal(e), phases[p] == LOCK_HELD && e == 3, LOCK_SEALED},
                {free_(e), phases[p] == LOCK_SEALED && e == 3, LOCK_FREE},
                {release("n1", e), phases[p] != LOCK_FREE && e == 3, LOCK_FREE},
                {release("n2", e), false, LOCK_FREE}, /* of another incarnation */
                {ttl(e, 5000), phases[p] == LOCK_HELD && e == 3, LOCK_HELD},
                {mark(COMMAND_UNENFORCED, "n1", e), phases[p] == LOCK_HELD && e == 3, LOCK_HELD},
                {mark(COMMAND_ABANDONED, "n1", e), phases[p] == LOCK_HELD && e == 3, LOCK_HELD},
                {mark(COMMAND_UNENFORCED, "n2", e), false, LOCK_HELD},
                {mark(COMMAND_ABANDONED, "n2", e), false, LOCK_HELD},
                {mark(COMMAND_ENFORCED, "n2", e), false, LOCK_HELD},
            };

            for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
                struct state s;

                lock_at(&s, phases[p], 3);
                if (cases[i].legal) {
                    accepted(&s, &cases[i].c, STATE_LOCK);
                    assert_int_equal(s.lock.phase, cases[i].next);
                } else {
                    rejected(&s, &cases[i].c, "");
                }
                state_close(&s);
            }
        }
    }
}

static void test_grant(void **unused)
{
    struct command bad = grant("n1", 1);
    struct state s;

    (void)unused;
    state_init(&s);
    assert_int_equal(s.lock.epoch, 0);
    REJECT(&s, "never granted", seal(0));
    REJECT(&s, "never granted", free_(0));
    REJECT(&s, "never granted", release("n1", 0));
    REJECT(&s, "the next one is 1", grant("n1", 2));
    REJECT(&s, "the next one is 1", grant("n1", 0));
    bad.grant.ttl_ms = 0;
    rejected(&s, &bad, "ttl of 0 ms");
    bad.grant.ttl_ms = 3600001;
    rejected(&s, &bad, "ttl of 3600001 ms");
    bad = grant("n1", 1);
    bad.grant.name[0] = 0;
    rejected(&s, &bad, "name");
    ACCEPT(&s, STATE_LOCK, grant("n1", 1));
    assert_string_equal(s.lock.holder, "n1");
    assert_int_equal(s.lock.incarnation, 100 + '1');
    assert_int_equal(s.lock.ttl_ms, 3000);
    assert_int_equal(s.lock.granted_index, s.index);
    assert_int_equal(s.lock.grant_timeline, 2);
    assert_int_equal(s.lock.grant_lsn, 1000);
    REJECT(&s, "n1 holds the lock in epoch 1", grant("n2", 2));
    ACCEPT(&s, STATE_LOCK, seal(1));
    REJECT(&s, "being revoked from n1", grant("n2", 2));
    ACCEPT(&s, STATE_LOCK, free_(1));
    assert_string_equal(s.lock.holder, "n1");
    assert_false(s.lock.released);
    REJECT(&s, "the next one is 2", grant("n2", 1));
    ACCEPT(&s, STATE_LOCK, grant("n2", 2));
    state_close(&s);
}

static struct command timeline(uint64_t epoch, uint32_t number)
{
    return (struct command){.type = COMMAND_TIMELINE,
                            .timeline = {.epoch = epoch, .timeline = number}};
}

static struct command grant_on(const char *name, uint64_t epoch, uint32_t number)
{
    struct command c = grant(name, epoch);

    c.grant.timeline = number;
    return c;
}

/* S8: no two epochs have one number for the timeline of a promotion, whatever the holders knew. */
static void test_timelines_are_reserved(void **unused)
{
    static const struct {
        uint32_t own, opened, top; /* at the grant; what the holder says then, 0 nothing; reserved */
    } epochs[] = {
        {0, 1, 1}, /* initdb */
        {1, 2, 2}, /* promoted */
        {2, 0, 3}, /* dies in its promotion, nobody has heard of it */
        {2, 0, 4}, /* another one, from where the first began */
        {2, 0, 5},   {5, 5, 6}, /* no promotion: a start as primary */
        {3, 7, 7},   {7, 40, 8}, /* PostgreSQL found numbers in its archive */
        {8, 0, 41},  {90, 0, 91},        {0, 0, 92},
    };
    uint32_t opened = 0;
    struct state s;

    (void)unused;
    state_init(&s);
    for (uint64_t i = 0; i < sizeof epochs / sizeof epochs[0]; i++) {
        uint64_t epoch = i + 1;

        ACCEPT(&s, STATE_LOCK, grant_on("n1", epoch, epochs[i].own));
        assert_int_equal(s.lock.timeline_top, epochs[i].top);
        if (epochs[i].opened != 0) {
            opened = epochs[i].opened;
            REJECT(&s, "not held in epoch", timeline(epoch - 1, 1000));
            ACCEPT(&s, STATE_LOCK, timeline(epoch, opened));
            REJECT(&s, "is not newer than", timeline(epoch, opened));
            REJECT(&s, "is not newer than", timeline(epoch, opened - 1));
        }
        assert_int_equal(s.lock.timeline, opened);
        assert_true(s.lock.timeline_top >= epochs[i].top);
        ACCEPT(&s, STATE_LOCK, seal(epoch));
        REJECT(&s, "not held in epoch", timeline(epoch, 1000));
        ACCEPT(&s, STATE_LOCK, free_(epoch));
        assert_int_equal(s.lock.timeline, opened);
    }
    ACCEPT(&s, STATE_LOCK, grant_on("n1", 12, UINT32_MAX));
    assert_int_equal(s.lock.timeline_top, UINT32_MAX); /* no way round to 0 */
    state_close(&s);
}

/* A member's record keeps on which timeline it was the primary: its agent may not remember. */
static void test_timeline_led(void **unused)
{
    struct command moved = member("n1", 1);
    struct state s, t;
    struct buf b;

    (void)unused;
    state_init(&s);
    ACCEPT(&s, STATE_MEMBERS, member("n1", 1));
    ACCEPT(&s, STATE_MEMBERS, member("n2", 2));
    ACCEPT(&s, STATE_LOCK, grant_on("n1", 1, 0));
    ACCEPT(&s, STATE_LOCK, timeline(1, 1));
    ACCEPT(&s, STATE_LOCK, release("n1", 1));
    ACCEPT(&s, STATE_LOCK, grant_on("n2", 2, 1));
    assert_int_equal(state_find_member(&s, "n2")->led_timeline, 0); /* not before it writes there */
    ACCEPT(&s, STATE_LOCK, timeline(2, 2));
    strcpy(moved.member.api_url, "http://elsewhere");
    ACCEPT(&s, STATE_MEMBERS, moved);
    buf_init(&b, FRAME_LEN_MAX);
    state_snapshot(&s, &b);
    state_init(&t);
    assert_int_equal(state_restore(&t, b.bytes, b.len), 0);
    assert_int_equal(state_find_member(&t, "n1")->led_timeline, 1);
    assert_int_equal(state_find_member(&t, "n2")->led_timeline, 2);
    buf_close(&b);
    state_close(&t);
    state_close(&s);
}

/* Whoever looks for the newest timeline by counting (PostgreSQL, in an archive) stops at the first number that is
 * missing: only a promotion that was begun has used one. */
static void test_numbers_follow_each_other(void **unused)
{
    static const struct {
        enum command_type grant, release; /* release 0: the holder was lost */
        uint32_t own, opened, top;
        bool ours;
    } epochs[] = {
        {COMMAND_GRANT_PRIMARY, 0, 0, 1, 0, false}, /* initdb; then every one of these in turn */
        {COMMAND_GRANT, 0, 1, 2, 2, true},
        {COMMAND_GRANT_PRIMARY, 0, 2, 0, 2, false},
        {COMMAND_GRANT, COMMAND_RELEASE_UNUSED, 2, 0, 3, true},
        {COMMAND_GRANT, COMMAND_RELEASE_UNUSED, 2, 0, 3, true},
        {COMMAND_GRANT, COMMAND_RELEASE, 2, 3, 3, true},
        {COMMAND_GRANT, COMMAND_RELEASE, 3, 0, 4, true}, /* broke off: nobody may have this one again */
        {COMMAND_GRANT_PRIMARY, COMMAND_RELEASE_UNUSED, 3, 0, 4, false},
        {COMMAND_GRANT, COMMAND_RELEASE_UNUSED, 3, 5, 5, true}, /* cannot be: what was written on counts */
        {COMMAND_GRANT, 0, 3, 0, 6, true},
    };
    struct state s;

    (void)unused;
    state_init(&s);
    for (uint64_t i = 0; i < sizeof epochs / sizeof epochs[0]; i++) {
        uint64_t epoch = i + 1;
        struct command c = grant_on("n1", epoch, epochs[i].own);

        c.type = epochs[i].grant;
        ACCEPT(&s, STATE_LOCK, c);
        assert_int_equal(s.lock.timeline_top, epochs[i].top);
        assert_int_equal(s.lock.timeline_ours, epochs[i].ours);
        if (epochs[i].opened != 0)
            ACCEPT(&s, STATE_LOCK, timeline(epoch, epochs[i].opened));
        c = epochs[i].release != 0 ? release("n1", epoch) : seal(epoch);
        if (epochs[i].release != 0)
            c.type = epochs[i].release;
        ACCEPT(&s, STATE_LOCK, c);
        if (epochs[i].release == 0)
            ACCEPT(&s, STATE_LOCK, free_(epoch));
    }
    state_close(&s);
}

static void test_release_facts(void **unused)
{
    struct state s;

    (void)unused;
    for (unsigned phase = LOCK_HELD; phase <= LOCK_SEALED; phase++) {
        lock_at(&s, phase, 2);
        ACCEPT(&s, STATE_LOCK, release("n1", 2));
        assert_int_equal(s.lock.phase, LOCK_FREE);
        assert_true(s.lock.released);
        assert_int_equal(s.lock.release_lsn, 2000);
        assert_int_equal(s.lock.release_timeline, 3);
        assert_string_equal(s.lock.successor, "n2");
        REJECT(&s, "free since epoch 2 of n1",
               release("n1", 2)); /* repeated under a new sequence */
        ACCEPT(&s, STATE_LOCK, grant("n2", 3));
        assert_false(s.lock.released);
        assert_int_equal(s.lock.release_lsn, 0);
        assert_string_equal(s.lock.successor, "");
        REJECT(&s, "n2 holds the lock in epoch 3", release("n1", 2));
        state_close(&s);
    }
}

static void test_ttl_grows(void **unused)
{
    struct state s;

    (void)unused;
    lock_at(&s, LOCK_HELD, 1);
    ACCEPT(&s, STATE_LOCK, ttl(1, 30000));
    ACCEPT(&s, 0, ttl(1, 30000));
    REJECT(&s, "only grows", ttl(1, 29999));
    REJECT(&s, "outside", ttl(1, 4000000));
    assert_int_equal(s.lock.ttl_ms, 30000);
    state_close(&s);
}

static struct command ttl_lower(uint64_t epoch, uint32_t ttl_ms, uint64_t config_version)
{
    return (struct command){.type = COMMAND_TTL_LOWER, .ttl = {epoch, ttl_ms, config_version}};
}

static void test_ttl_is_lowered(void **unused)
{
    struct state s;

    (void)unused;
    lock_at(&s, LOCK_HELD, 1);
    ACCEPT(&s, STATE_LOCK, ttl_lower(1, 2000, 0));
    assert_int_equal(s.cluster.format, 2);
    ACCEPT(&s, 0, ttl_lower(1, 2500, 0));
    REJECT(&s, "outside", ttl_lower(1, 0, 0));
    REJECT(&s, "not held", ttl_lower(2, 1000, 0));
    ACCEPT(&s, STATE_CONFIG, config(0, "{}"));
    REJECT(&s, "configuration has changed", ttl_lower(1, 1000, 0));
    ACCEPT(&s, STATE_LOCK, seal(1));
    REJECT(&s, "not held", ttl_lower(1, 1000, s.config.version));
    assert_int_equal(s.lock.ttl_ms, 2000);
    state_close(&s);
}

static void test_pause(void **unused)
{
    struct command unfenced = seal(1);
    struct state s;

    (void)unused;
    unfenced.seal.unfenced = true;
    lock_at(&s, LOCK_HELD, 1);
    ACCEPT(&s, STATE_LOCK, mark(COMMAND_UNENFORCED, "n1", 1));
    ACCEPT(&s, 0, mark(COMMAND_UNENFORCED, "n1", 1));
    REJECT(&s, "not fenced (maintenance mode)", seal(1));
    ACCEPT(&s, STATE_LOCK, mark(COMMAND_ENFORCED, "n1", 1));
    assert_false(s.lock.unenforced);
    ACCEPT(&s, STATE_LOCK, seal(1));
    REJECT(&s, "not held", mark(COMMAND_UNENFORCED, "n1", 1)); /* too late to stop enforcing */
    state_close(&s);

    lock_at(&s, LOCK_HELD, 1); /* the operator answers for the holder */
    ACCEPT(&s, STATE_LOCK, mark(COMMAND_UNENFORCED, "n1", 1));
    accepted(&s, &unfenced, STATE_LOCK);
    assert_true(s.lock.unenforced);
    ACCEPT(&s, STATE_LOCK, free_(1));
    assert_true(s.lock.unenforced); /* how the epoch ended, for the history */
    ACCEPT(&s, STATE_LOCK, grant("n2", 2));
    assert_false(s.lock.unenforced);
    state_close(&s);

    lock_at(&s, LOCK_HELD, 1); /* the agent was stopped on purpose */
    ACCEPT(&s, STATE_LOCK, mark(COMMAND_UNENFORCED, "n1", 1));
    ACCEPT(&s, STATE_LOCK, mark(COMMAND_ABANDONED, "n1", 1));
    ACCEPT(&s, STATE_LOCK, seal(1));
    ACCEPT(&s, STATE_LOCK, free_(1));
    assert_true(s.lock.abandoned);
    state_close(&s);

    lock_at(&s, LOCK_HELD, 1); /* ... and came back before the seal */
    ACCEPT(&s, STATE_LOCK, mark(COMMAND_UNENFORCED, "n1", 1));
    ACCEPT(&s, STATE_LOCK, mark(COMMAND_ABANDONED, "n1", 1));
    ACCEPT(&s, STATE_LOCK, mark(COMMAND_UNENFORCED, "n1", 1));
    REJECT(&s, "not fenced (maintenance mode)", seal(1));
    ACCEPT(&s, STATE_LOCK, release("n1", 1)); /* no PostgreSQL is writable: no mark stays */
    assert_false(s.lock.unenforced);
    assert_false(s.lock.abandoned);
    state_close(&s);
}

static void test_grant_in_sync_mode(void **unused)
{
    struct command override = grant("n3", 2);
    struct state s;

    (void)unused;
    override.grant.override = true;
    for (unsigned round = 0; round < 4; round++) {
        lock_at(&s, LOCK_HELD, 1);
        ACCEPT(&s, STATE_SYNC, sync_(1, "n1", "n2"));
        ACCEPT(&s, STATE_LOCK, seal(1));
        ACCEPT(&s, STATE_LOCK, free_(1));
        REJECT(&s, "n3 is not in the synchronous set of n1", grant("n3", 2));
        if (round == 0)
            ACCEPT(&s, STATE_LOCK, grant("n1", 2));
        else if (round == 1)
            ACCEPT(&s, STATE_LOCK, grant("n2", 2));
        else if (round == 2)
            accepted(&s, &override, STATE_LOCK);
        else
            REJECT(&s, "free since epoch 1", sync_(1, "n1", "n3")); /* nobody writes it meanwhile */
        state_close(&s);
    }
}

/* ---- the holder's records ---- */

static void test_holder_records(void **unused)
{
    struct slot_position slots[2] = {{"a", 1, 1}, {"b", 2, 1}};
    static const enum lock_phase phases[] = {LOCK_FREE, LOCK_HELD, LOCK_SEALED};

    (void)unused;
    for (unsigned p = 0; p < 3; p++) {
        for (uint64_t e = 0; e <= 4; e++) {
            struct {
                struct command c;
                unsigned changed;
            } cases[] = {
                {status(e, slots, 2), STATE_STATUS},
                {sync_(e, "n1", "n2"), STATE_SYNC},
                {history(e, 1, "r"), STATE_HISTORY},
                {failsafe(e, 0, "{}"), STATE_FAILSAFE},
            };

            for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
                struct state s;

                lock_at(&s, phases[p], 3);
                if (phases[p] == LOCK_HELD && e == 3)
                    accepted(&s, &cases[i].c, cases[i].changed);
                else
                    rejected(&s, &cases[i].c, "not held in epoch");
                state_close(&s);
            }
        }
    }
}

/* A candidate that did not open has acknowledged nothing: who was complete before it is complete still (S5). */
static void test_sync_comes_back(void **unused)
{
    struct command unopened = release("n2", 2), alone = sync_(2, "n2", NULL);
    struct state s;

    (void)unused;
    unopened.type = COMMAND_RELEASE_UNUSED;
    for (unsigned opened = 0; opened < 2; opened++) {
        lock_at(&s, LOCK_HELD, 1);
        ACCEPT(&s, STATE_SYNC, sync_(1, "n1", "n2"));
        ACCEPT(&s, STATE_LOCK, release("n1", 1));
        ACCEPT(&s, STATE_LOCK, grant("n2", 2));
        alone.sync.expected_version = s.sync.version;
        accepted(&s, &alone, STATE_SYNC);
        assert_false(state_sync_has(&s, "n1"));
        if (opened == 1) {
            ACCEPT(&s, STATE_LOCK, release("n2", 2));
            assert_false(state_sync_has(&s, "n1"));
        } else {
            accepted(&s, &unopened, STATE_LOCK | STATE_SYNC);
            assert_int_equal(s.lock.release_lsn, 0); /* a standby's position: others may have more */
            assert_true(state_sync_has(&s, "n1"));
            assert_true(state_sync_has(&s, "n2"));
            assert_int_equal(s.sync.version, s.index);
        }
        state_close(&s);
    }
}

static void test_sync(void **unused)
{
    struct command c = sync_(1, "n1", "n3");
    struct state s;

    (void)unused;
    lock_at(&s, LOCK_HELD, 1);
    assert_false(state_sync_has(&s, "n1"));
    REJECT(&s, "n2 cannot be the primary", sync_(1, "n2", "n1"));
    strcpy(c.sync.standbys[1], "n2");
    c.sync.standbys_nr = 2;
    rejected(&s, &c, "sorted");
    strcpy(c.sync.standbys[1], "n3");
    rejected(&s, &c, "each named once");
    strcpy(c.sync.standbys[1], "n4");
    accepted(&s, &c, STATE_SYNC);
    assert_true(state_sync_has(&s, "n1"));
    assert_true(state_sync_has(&s, "n3"));
    assert_true(state_sync_has(&s, "n4"));
    assert_false(state_sync_has(&s, "n2"));
    rejected(&s, &c, "changed meanwhile"); /* built upon an older record, or on the way for long */
    c.sync.expected_version = s.sync.version;
    c.sync.active = false;
    accepted(&s, &c, STATE_SYNC);
    assert_false(state_sync_has(&s, "n1"));
    assert_int_equal(s.sync.standbys_nr, 0);
    assert_int_equal(s.sync.version, s.index); /* the next one must know that it was deleted */
    c.sync.expected_version = 0;
    rejected(&s, &c, "changed meanwhile");
    state_close(&s);
}

static void test_status(void **unused)
{
    struct slot_position slots[2] = {{"a", 1, 1}, {"b", 2, 1}};
    struct state s;

    (void)unused;
    lock_at(&s, LOCK_HELD, 1);
    ACCEPT(&s, STATE_STATUS, status(1, slots, 2));
    assert_int_equal(s.status.lsn, 4000);
    assert_string_equal(s.status.slots[1].name, "b");
    ACCEPT(&s, STATE_STATUS, status(1, NULL, 0));
    assert_int_equal(s.status.slots_nr, 0);
    state_close(&s);
}

static void test_history(void **unused)
{
    struct state s;

    (void)unused;
    lock_at(&s, LOCK_HELD, 1);
    ACCEPT(&s, STATE_HISTORY, history(1, 3, "c"));
    ACCEPT(&s, STATE_HISTORY, history(1, 1, "a"));
    ACCEPT(&s, STATE_HISTORY, history(1, 2, "b"));
    ACCEPT(&s, STATE_HISTORY, history(1, 3, "C"));
    assert_int_equal(s.history_nr, 3);
    assert_string_equal(s.history[0].reason, "a");
    assert_string_equal(s.history[1].reason, "b");
    assert_string_equal(s.history[2].reason, "C");
    for (uint32_t t = 4; t <= HISTORY_MAX + 1; t++)
        ACCEPT(&s, STATE_HISTORY, history(1, t, "x"));
    assert_int_equal(s.history_nr, HISTORY_MAX);
    assert_int_equal(s.history[0].timeline, 2);
    REJECT(&s, "older than the oldest", history(1, 1, "a"));
    ACCEPT(&s, STATE_HISTORY, history(1, HISTORY_MAX + 5, "z"));
    assert_int_equal(s.history[0].timeline, 3);
    ACCEPT(&s, STATE_HISTORY, history(1, HISTORY_MAX + 3, "y")); /* in between, when full */
    assert_int_equal(s.history_nr, HISTORY_MAX);
    assert_int_equal(s.history[0].timeline, 4);
    for (unsigned i = 1; i < s.history_nr; i++)
        assert_true(s.history[i - 1].timeline < s.history[i].timeline);
    state_close(&s);
}

static void test_failsafe(void **unused)
{
    struct command other = grant("n2", 2), wiped = grant("n3", 2);
    struct state s;

    (void)unused;
    lock_at(&s, LOCK_HELD, 1);
    ACCEPT(&s, STATE_MEMBERS, member("n1", 1));
    ACCEPT(&s, STATE_MEMBERS, member("n2", 2));
    ACCEPT(&s, STATE_MEMBERS, member("n3", 3));
    ACCEPT(&s, STATE_MEMBERS, role("n3", 3, MEMBER_WITNESS));
    ACCEPT(&s, STATE_FAILSAFE, failsafe(1, 0, "{\"n1\":\"http://a\"}"));
    assert_int_equal(s.failsafe.version, s.index);
    assert_int_equal(s.failsafe.ids_nr, 2);
    assert_true(state_failsafe_has(&s, 1) && state_failsafe_has(&s, 2) && !state_failsafe_has(&s, 3));
    REJECT(&s, "changed meanwhile", failsafe(1, 0, NULL)); /* a late word of an earlier life */
    ACCEPT(&s, STATE_MEMBERS, role("n3", 3, MEMBER_NONVOTER));
    ACCEPT(&s, STATE_LOCK, seal(1));
    ACCEPT(&s, STATE_LOCK, free_(1));
    wiped.grant.incarnation = state_find_member(&s, "n3")->incarnation; /* no witness any more, but not named */
    REJECT(&s, "n3 is not in the failsafe record of n1", wiped);
    REJECT(&s, "n4 is not in the failsafe record of n1", grant("n4", 2));
    other.grant.incarnation = 1; /* the same name with another Raft directory has promised nothing */
    REJECT(&s, "n2 is not in the failsafe record of n1", other);
    other.grant.incarnation = state_find_member(&s, "n2")->incarnation;
    ACCEPT(&s, STATE_LOCK, other);
    ACCEPT(&s, STATE_FAILSAFE, failsafe(2, s.failsafe.version, NULL));
    assert_null(s.failsafe.names);
    assert_int_equal(s.failsafe.ids_nr, 0);
    assert_int_equal(s.failsafe.version, s.index); /* kept, so that nothing late is accepted */
    state_close(&s);
}

/* The operator's word opens the record for the one candidate, and only if it names the holder. */
static void test_failsafe_unfenced(void **unused)
{
    struct command order = request(7, REQUEST_FAILOVER), named = grant("n2", 2), other = grant("n3", 2);
    struct state s;

    (void)unused;
    lock_at(&s, LOCK_HELD, 1);
    ACCEPT(&s, STATE_MEMBERS, member("n1", 1));
    ACCEPT(&s, STATE_FAILSAFE, failsafe(1, 0, "{}"));
    ACCEPT(&s, STATE_MEMBERS, member("n2", 2));
    ACCEPT(&s, STATE_MEMBERS, member("n3", 3));
    ACCEPT(&s, STATE_LOCK, seal(1));
    ACCEPT(&s, STATE_LOCK, free_(1));
    named.grant.incarnation = state_find_member(&s, "n2")->incarnation;
    other.grant.incarnation = state_find_member(&s, "n3")->incarnation;
    strcpy(order.request.unfenced, "n3");
    ACCEPT(&s, STATE_REQUEST, order);
    REJECT(&s, "n2 is not in the failsafe record", named);
    order.request.id++;
    strcpy(order.request.unfenced, "n1");
    ACCEPT(&s, STATE_REQUEST, order);
    REJECT(&s, "n3 is not in the failsafe record", other);
    ACCEPT(&s, STATE_LOCK, named);
    state_close(&s);
}

static struct command slot(uint64_t epoch, const char *name, uint64_t generation)
{
    struct command c = {.type = COMMAND_SLOT,
                        .slot = {.epoch = epoch, .generation = generation, .lsn = 100 * generation, .lost_lsn = 50}};

    strcpy(c.slot.name, name);
    strcpy(c.slot.reason, "gone");
    return c;
}

/* Clause 3 of docs/reference/slots.md. */
static void test_slot_generations(void **unused)
{
    struct state s, t;
    struct buf b;

    (void)unused;
    lock_at(&s, LOCK_HELD, 1);
    REJECT(&s, "epoch", slot(2, "cdc", 5));
    ACCEPT(&s, STATE_SLOTS, slot(1, "cdc", 5));
    ACCEPT(&s, STATE_SLOTS, slot(1, "audit", 5));
    assert_string_equal(s.slots[0].name, "audit");
    assert_int_equal(s.slots[1].previous, 0);
    assert_int_equal(s.slots[1].gaps, 0);
    REJECT(&s, "has generation 5 already", slot(1, "cdc", 5));
    REJECT(&s, "has generation 5 already", slot(1, "cdc", 4));
    ACCEPT(&s, STATE_SLOTS, slot(1, "cdc", 9));
    assert_int_equal(s.slots[1].previous, 5);
    assert_int_equal(s.slots[1].gaps, 1);
    assert_int_equal(s.slots[1].lost_lsn, 50);
    assert_string_equal(s.slots[1].reason, "gone");
    buf_init(&b, FRAME_LEN_MAX);
    state_snapshot(&s, &b);
    state_init(&t);
    assert_int_equal(state_restore(&t, b.bytes, b.len), 0);
    assert_true(state_digest(&s) == state_digest(&t));
    assert_int_equal(t.slots[1].previous, 5);
    ACCEPT(&t, STATE_SLOTS, slot(1, "audit", 0)); /* declared no more */
    ACCEPT(&t, STATE_SLOTS, slot(1, "audit", 0));
    assert_int_equal(t.slots_nr, 1);
    assert_string_equal(t.slots[0].name, "cdc");
    state_close(&s);
    state_close(&t);
    buf_close(&b);
}

/* ---- everybody's records ---- */

static void test_cluster(void **unused)
{
    struct state s;

    (void)unused;
    state_init(&s);
    ACCEPT(&s, STATE_CLUSTER, cluster("0123456789abcdef", 1));
    REJECT(&s, "generation 1 already", cluster("0123456789abcdef", 1));
    REJECT(&s, "another cluster", cluster("0123456789abcdeF", 2));
    ACCEPT(&s, STATE_CLUSTER, cluster("0123456789abcdef", 2)); /* after a recovery */
    REJECT(&s, "not a valid system identifier", (struct command){.type = COMMAND_SYSTEM_ID});
    ACCEPT(&s, STATE_CLUSTER,
           (struct command){.type = COMMAND_SYSTEM_ID, .system_id = {.system_id = 7000}});
    ACCEPT(&s, 0, (struct command){.type = COMMAND_SYSTEM_ID, .system_id = {.system_id = 7000}});
    REJECT(&s, "is 7000 already",
           (struct command){.type = COMMAND_SYSTEM_ID, .system_id = {.system_id = 7001}});
    ACCEPT(&s, 0, (struct command){.type = COMMAND_NOOP});
    state_close(&s);
}

static void test_config(void **unused)
{
    uint64_t version = 0;
    struct state s;
    char json[32];

    (void)unused;
    state_init(&s);
    REJECT(&s, "its version is 0, 5 was expected", config(5, "{}"));
    REJECT(&s, "the configuration is empty", config(0, NULL));
    for (int i = 0; i < CONFIG_VERSIONS + 5; i++) {
        snprintf(json, sizeof json, "{\"ttl\":%d}", i);
        ACCEPT(&s, STATE_CONFIG, config(version, json));
        REJECT(&s, "changed meanwhile", config(version, json));
        assert_int_equal(s.config.version, s.index - 1);
        assert_string_equal(s.config.json, json);
        version = s.config.version;
    }
    assert_int_equal(s.config_old_nr, CONFIG_VERSIONS);
    assert_string_equal(s.config_old[0].json, "{\"ttl\":23}");
    assert_string_equal(s.config_old[CONFIG_VERSIONS - 1].json, "{\"ttl\":4}");
    state_close(&s);
}

static void test_members(void **unused)
{
    struct state s;
    char name[8];

    (void)unused;
    state_init(&s);
    ACCEPT(&s, STATE_MEMBERS, member("n2", 2));
    ACCEPT(&s, STATE_MEMBERS, member("n1", 1));
    ACCEPT(&s, STATE_MEMBERS, member("n3", 3));
    ACCEPT(&s, 0, member("n3", 3));
    assert_string_equal(s.members[0].name, "n1");
    assert_string_equal(s.members[2].name, "n3");
    REJECT(&s, "node id 1 belongs to n1", member("n4", 1));
    REJECT(&s, "needs a name", member("", 9));
    REJECT(&s, "has to be admitted first", member("n2", 20)); /* the same name with a new disk */
    assert_int_equal(state_find_member(&s, "n2")->node_id, 2);
    assert_ptr_equal(state_find_member_id(&s, 2), state_find_member(&s, "n2"));
    REJECT(&s, "no member n9", member_remove("n9"));
    ACCEPT(&s, STATE_LOCK, grant("n1", 1));
    REJECT(&s, "n1 holds the lock", member_remove("n1"));
    ACCEPT(&s, STATE_LOCK, seal(1));
    REJECT(&s, "being revoked", member_remove("n1"));
    ACCEPT(&s, STATE_LOCK, free_(1));
    ACCEPT(&s, STATE_MEMBERS, member_remove("n1"));
    assert_int_equal(s.members_nr, 2);
    assert_null(state_find_member(&s, "n1"));
    for (unsigned i = 2; i < MEMBERS_MAX; i++) {
        snprintf(name, sizeof name, "m%02u", i);
        ACCEPT(&s, STATE_MEMBERS, member(name, 100 + i));
    }
    REJECT(&s, "32 members already", member("zz", 999));
    state_close(&s);
}

static struct command admit(const char *name, uint64_t incarnation, const char *address)
{
    struct command c = {.type = COMMAND_ADMIT, .admit = {.incarnation = incarnation}};

    strcpy(c.admit.name, name);
    strcpy(c.admit.raft_addr, address);
    return c;
}

static struct command replace(const struct state *s, const char *old_name, const char *new_name)
{
    struct command c = {.type = COMMAND_REPLACE, .replace = {.expected_version = s->replace.version}};

    strcpy(c.replace.old_name, old_name);
    strcpy(c.replace.new_name, new_name);
    return c;
}

static struct command replaced(uint64_t version)
{
    return (struct command){.type = COMMAND_REPLACED, .replaced = {.version = version}};
}

static struct command turn(const char *name, uint64_t id, uint64_t value)
{
    struct command c = {.type = COMMAND_TURN, .turn = {.node_id = id, .turn = value}};

    strcpy(c.turn.name, name);
    return c;
}

/* Two copies of a Raft directory count alike: who is recorded first goes on, the other one is told apart for ever. */
static void test_turns(void **unused)
{
    struct buf snapshot;
    struct state s;
    uint64_t first = state_turn_next(0, 0, 7), one, other;

    (void)unused;
    state_init(&s);
    assert_false(state_turn_passed(0, 0));
    ACCEPT(&s, STATE_MEMBERS, member("n1", 1));
    REJECT(&s, "no member n2", turn("n2", 2, first));
    ACCEPT(&s, 0, turn("n1", 1, first));
    one = state_turn_next(first, first, 5);
    other = state_turn_next(first, first, 4);
    assert_false(state_turn_passed(first, one)); /* not recorded yet, as after a crash */
    ACCEPT(&s, 0, turn("n1", 1, one));
    ACCEPT(&s, 0, turn("n1", 1, one));
    REJECT(&s, "started later", turn("n1", 1, other));
    assert_true(state_turn_passed(one, other));
    assert_true(state_turn_passed(one, first));
    assert_true(state_turn_passed(one, 0));
    assert_false(state_turn_passed(one, one));
    ACCEPT(&s, STATE_MEMBERS, role("n1", 1, MEMBER_WITNESS)); /* what else is told of it leaves the turn */
    buf_init(&snapshot, 1 << 20);
    state_snapshot(&s, &snapshot);
    assert_int_equal(state_restore(&s, snapshot.bytes, snapshot.len), 0);
    assert_true(state_find_member(&s, "n1")->turn == one);
    buf_close(&snapshot);
    ACCEPT(&s, STATE_MEMBERS, admit("n1", 5, state_find_member(&s, "n1")->raft_addr));
    assert_true(state_find_member(&s, "n1")->turn == 0); /* another directory */
    state_close(&s);
}

/* The new machine has the address of the old one: no two members have one address, so the old one goes first. */
static void test_replace_at_its_address(void **unused)
{
    struct state s, t;
    struct buf b;

    (void)unused;
    state_init(&s);
    ACCEPT(&s, STATE_MEMBERS, member("n1", 1));
    ACCEPT(&s, STATE_MEMBERS, replace(&s, "n1", "n4"));
    REJECT(&s, "belongs to n1", admit("n5", 5, "10.0.0.1:7008"));
    ACCEPT(&s, STATE_LOCK, grant("n1", 1));
    REJECT(&s, "switch over first", admit("n4", 5, "10.0.0.1:7008"));
    assert_null(state_find_member(&s, "n4"));
    ACCEPT(&s, STATE_LOCK, release("n1", 1));
    ACCEPT(&s, STATE_MEMBERS, admit("n4", 5, "10.0.0.1:7008"));
    assert_int_equal(s.members_nr, 1);
    assert_int_equal(state_find_member(&s, "n4")->node_id, s.index);
    assert_non_null(state_find_removed(&s, 1, 0));
    assert_string_equal(s.replace.old_name, "");
    ACCEPT(&s, 0, admit("n4", 5, "10.0.0.1:7008"));

    /* The new one is a member already, has moved there, and has lost its directory: two nodes go by one command. */
    ACCEPT(&s, STATE_MEMBERS, member("n2", 2));
    ACCEPT(&s, STATE_MEMBERS, admit("n6", 7, "e:1"));
    ACCEPT(&s, STATE_MEMBERS, replace(&s, "n2", "n6"));
    strcpy(s.members[2].raft_addr, state_find_member(&s, "n2")->raft_addr);
    ACCEPT(&s, STATE_MEMBERS, admit("n6", 8, s.members[2].raft_addr));
    state_init(&t);
    buf_init(&b, FRAME_LEN_MAX);
    state_snapshot(&s, &b);
    assert_int_equal(state_restore(&t, b.bytes, b.len), 0);
    assert_int_equal(t.removed_nr, 3);
    buf_close(&b);
    state_close(&t);
    state_close(&s);
}

/* An order that was taken back, or that an earlier Raft leader still has on its way, removes nobody. */
static void test_replace(void **unused)
{
    struct command late;
    struct state s;
    uint64_t version;

    (void)unused;
    state_init(&s);
    ACCEPT(&s, STATE_MEMBERS, member("n1", 1));
    ACCEPT(&s, STATE_MEMBERS, member("n2", 2));
    REJECT(&s, "no member n9", replace(&s, "n9", "n4"));
    REJECT(&s, "cannot replace itself", replace(&s, "n1", "n1"));
    REJECT(&s, "needs the name", replace(&s, "n1", ""));
    REJECT(&s, "no member is being replaced", replace(&s, "", ""));
    late = replace(&s, "n2", "n4");
    ACCEPT(&s, STATE_MEMBERS, replace(&s, "n1", "n4"));
    version = s.index;
    assert_int_equal(s.replace.version, version);
    rejected(&s, &late, "replacement has changed");
    REJECT(&s, "n1 is being replaced by n4", replace(&s, "n2", "n5"));
    REJECT(&s, "n4 is not a member yet", replaced(version));
    ACCEPT(&s, STATE_MEMBERS, admit("n4", 5, "d:1"));
    ACCEPT(&s, STATE_MEMBERS, replace(&s, "", ""));
    REJECT(&s, "was canceled", replaced(version));
    ACCEPT(&s, STATE_MEMBERS, replace(&s, "n1", "n4"));
    REJECT(&s, "was canceled", replaced(version)); /* that was another order */
    version = s.replace.version;
    ACCEPT(&s, STATE_LOCK, grant("n1", 1));
    REJECT(&s, "switch over first", replaced(version));
    ACCEPT(&s, STATE_LOCK, release("n1", 1));
    ACCEPT(&s, STATE_MEMBERS, replaced(version));
    assert_null(state_find_member(&s, "n1"));
    assert_non_null(state_find_removed(&s, 1, 0));
    assert_string_equal(s.replace.old_name, "");
    REJECT(&s, "was canceled", replaced(version));

    ACCEPT(&s, STATE_MEMBERS, replace(&s, "n2", "n4")); /* whoever is removed by hand ends it, too */
    ACCEPT(&s, STATE_MEMBERS, member_remove("n4"));
    assert_string_equal(s.replace.old_name, "");
    state_close(&s);
}

/* S16: a later node's id is the index of its admission; a name with a new directory gets a new one, and
 * the old id and incarnation stay out for good. */
static void test_admission(void **unused)
{
    const struct state_member *m;
    struct state s;
    uint64_t id;

    (void)unused;
    state_init(&s);
    ACCEPT(&s, STATE_MEMBERS, member("n1", 1));
    REJECT(&s, "needs a name", admit("", 5, "d:1"));
    REJECT(&s, "an address", admit("n4", 5, ""));
    REJECT(&s, "an incarnation", admit("n4", 0, "d:1"));
    REJECT(&s, "belongs to n1", admit("n4", 5, "10.0.0.1:7008"));
    ACCEPT(&s, STATE_MEMBERS, admit("n4", 5, "d:1"));
    m = state_find_member(&s, "n4");
    id = m->node_id;
    assert_int_equal(id, s.index);
    assert_int_equal(m->role, MEMBER_ROLE_UNSET);
    ACCEPT(&s, 0, admit("n4", 5, "d:1")); /* asked again: the id stays */
    assert_int_equal(state_find_member(&s, "n4")->node_id, id);
    ACCEPT(&s, STATE_MEMBERS, role("n4", id, MEMBER_VOTER));
    ACCEPT(&s, 0, role("n4", id, MEMBER_VOTER));
    REJECT(&s, "no member n4 with node id 3", role("n4", 3, MEMBER_VOTER));

    ACCEPT(&s, STATE_LOCK, grant("n4", 1));
    REJECT(&s, "n4 holds the lock", admit("n4", 6, "d:1")); /* the old one may still be writable */
    REJECT(&s, "switch over", role("n4", id, MEMBER_WITNESS));
    ACCEPT(&s, STATE_LOCK, seal(1));
    ACCEPT(&s, STATE_LOCK, free_(1));
    REJECT(&s, "n4 is a member at d:1", admit("n4", 6, "e:1")); /* another machine of that name */
    ACCEPT(&s, STATE_MEMBERS, admit("n4", 6, "d:1")); /* wiped */
    m = state_find_member(&s, "n4");
    assert_int_equal(m->node_id, s.index);
    assert_int_equal(m->role, MEMBER_ROLE_UNSET);
    assert_null(state_find_member_id(&s, id));
    assert_true(state_find_removed(&s, id, 0)->replaced);
    assert_ptr_equal(state_find_removed(&s, 0, 5), state_find_removed(&s, id, 0));
    assert_null(state_find_removed(&s, 0, 0));
    REJECT(&s, "was removed", admit("n4", 5, "d:1")); /* the old disk comes back */

    ACCEPT(&s, STATE_MEMBERS, member_remove("n1"));
    REJECT(&s, "was removed", member("n1", 1)); /* it does not write itself in again */
    REJECT(&s, "was removed", admit("n1", 1001, "a:1"));
    assert_false(state_find_removed(&s, 1, 0)->replaced);
    ACCEPT(&s, STATE_MEMBERS, admit("n1", 1002, "a:1")); /* emptied and started */
    assert_int_equal(s.members_nr, 2);
    state_close(&s);
}

/* S16: a removed node never opens; a witness has nothing to open. */
static void test_grant_to_outsiders(void **unused)
{
    struct command removed = grant("n1", 1), witness = grant("n2", 1);
    struct state s;

    (void)unused;
    state_init(&s);
    ACCEPT(&s, STATE_MEMBERS, member("n1", 1));
    ACCEPT(&s, STATE_MEMBERS, member("n2", 2));
    ACCEPT(&s, STATE_MEMBERS, role("n2", 2, MEMBER_WITNESS));
    ACCEPT(&s, STATE_MEMBERS, member_remove("n1"));
    removed.grant.incarnation = 1001;
    rejected(&s, &removed, "n1 was removed");
    rejected(&s, &witness, "is a witness");
    state_close(&s);
}

static void test_remove_synchronous(void **unused)
{
    struct command shrunk = sync_(1, "n1", NULL);
    struct state s;

    (void)unused;
    state_init(&s);
    ACCEPT(&s, STATE_MEMBERS, member("n1", 1));
    ACCEPT(&s, STATE_MEMBERS, member("n2", 2));
    ACCEPT(&s, STATE_LOCK, grant("n1", 1));
    ACCEPT(&s, STATE_SYNC, sync_(1, "n1", "n2"));
    REJECT(&s, "in the synchronous set of n1", member_remove("n2"));
    shrunk.sync.expected_version = s.sync.version;
    accepted(&s, &shrunk, STATE_SYNC);
    ACCEPT(&s, STATE_MEMBERS, member_remove("n2"));
    state_close(&s);
}

/* The marks are bounded; those of the first list, which nothing else tells from members, stay. */
static void test_removed_bounded(void **unused)
{
    uint64_t founder = UINT64_C(1) << 62 | 9;
    struct state s;

    (void)unused;
    state_init(&s);
    ACCEPT(&s, STATE_MEMBERS, member("n1", founder));
    ACCEPT(&s, STATE_MEMBERS, member_remove("n1"));
    for (unsigned i = 0; i < REMOVED_MAX + 5; i++)
        ACCEPT(&s, STATE_MEMBERS, admit("n4", 500 + i, "d:1"));
    assert_int_equal(s.removed_nr, REMOVED_MAX);
    assert_non_null(state_find_removed(&s, founder, 0));
    assert_null(state_find_removed(&s, 0, 500));
    assert_non_null(state_find_removed(&s, 0, 500 + REMOVED_MAX + 3));
    state_close(&s);
}

static void test_requests(void **unused)
{
    struct command c;
    struct state s;

    (void)unused;
    state_init(&s);
    REJECT(&s, "needs an id", request(0, REQUEST_SWITCHOVER));
    REJECT(&s, "needs an id and a kind", request(7, REQUEST_NONE));
    REJECT(&s, "not pending", request_clear(0));
    ACCEPT(&s, STATE_REQUEST, request(7, REQUEST_SWITCHOVER));
    ACCEPT(&s, STATE_REQUEST, request(8, REQUEST_FAILOVER)); /* the newer one wins */
    assert_int_equal(s.request.id, 8);
    assert_int_equal(s.request.last_id, 7);
    assert_string_equal(s.request.last_reason, "replaced by request 8");
    REJECT(&s, "has ended", request(7, REQUEST_SWITCHOVER));
    REJECT(&s, "request 7 is not pending", request_clear(7));
    ACCEPT(&s, STATE_REQUEST, request_clear(8));
    assert_int_equal(s.request.id, 0);
    assert_string_equal(s.request.last_reason, "cancelled by admin");
    REJECT(&s, "request 7 comes too late: request 8 is newer", request(7, REQUEST_SWITCHOVER)); /* S23 */
    assert_true(state_next_request_id(&s, 0) > 8);
    ACCEPT(&s, STATE_REQUEST, request(9, REQUEST_SWITCHOVER));
    assert_true(state_next_request_id(&s, UINT64_MAX) > state_next_request_id(&s, 0));
    c = grant("n2", 1);
    c.grant.request_id = 8;
    rejected(&s, &c, "request 8 is not pending");
    c.grant.request_id = 9;
    accepted(&s, &c, STATE_LOCK | STATE_REQUEST);
    assert_int_equal(s.request.id, 0);
    assert_int_equal(s.request.last_id, 9);
    assert_string_equal(s.request.last_reason, "done: n2 has the lock in epoch 1");
    ACCEPT(&s, STATE_LOCK, release("n2", 1));
    c.grant.epoch = 2;
    rejected(&s, &c, "request 9 is not pending"); /* none runs twice */
    state_close(&s);
}

static void test_a_grant_is_known_as_elected_only_if_no_request_can_have_made_it(void **unused)
{
    struct command c = grant("n2", 2);
    struct state s;

    (void)unused;
    state_init(&s);
    ACCEPT(&s, STATE_LOCK, grant("n1", 1));
    assert_true(state_holder_was_elected(&s));
    ACCEPT(&s, STATE_LOCK, release("n1", 1));
    ACCEPT(&s, STATE_REQUEST, request(7, REQUEST_FAILOVER));
    c.grant.request_id = 7;
    accepted(&s, &c, STATE_LOCK | STATE_REQUEST);
    ACCEPT(&s, STATE_LOCK, release("n2", 2));
    assert_false(state_holder_was_elected(&s));
    ACCEPT(&s, STATE_LOCK, grant("n2", 3));
    assert_true(state_holder_was_elected(&s));
    ACCEPT(&s, STATE_REQUEST, request(8, REQUEST_FAILOVER));
    ACCEPT(&s, STATE_REQUEST, request_clear(8));
    assert_false(state_holder_was_elected(&s));
    state_close(&s);
}

/* ---- repetitions ---- */

static struct command from(struct command c, uint64_t proposer, uint64_t sequence)
{
    c.proposer = proposer;
    c.sequence = sequence;
    return c;
}

static void test_repetition(void **unused)
{
    struct command first = from(grant("n1", 1), 50, 1), refused = from(grant("n2", 2), 60, 1);
    struct state_result result;
    struct state s;

    (void)unused;
    state_init(&s);
    accepted(&s, &first, STATE_LOCK);
    result = apply(&s, &refused);
    assert_int_equal(result.err, ERR_REJECTED);
    ACCEPT(&s, STATE_LOCK, from(release("n1", 1), 50, 2));
    result = apply(&s, &first); /* accepted then, although it would be refused now */
    assert_true(result.repeated);
    assert_int_equal(result.err, 0);
    assert_int_equal(result.index, 1);
    assert_int_equal(s.lock.phase, LOCK_FREE);
    result = apply(&s, &refused); /* refused then, although it would be accepted now */
    assert_true(result.repeated);
    assert_int_equal(result.err, ERR_REJECTED);
    assert_int_equal(result.index, 2);
    assert_string_equal(result.reason, "n1 holds the lock in epoch 1");
    assert_int_equal(s.lock.phase, LOCK_FREE);
    assert_int_equal(state_newest_sequence(&s, 50), 2);
    assert_int_equal(state_newest_sequence(&s, 61), 0);
    state_close(&s);
}

static void test_repetition_of_nobody(void **unused)
{
    struct state s;

    (void)unused;
    lock_at(&s, LOCK_HELD, 1);
    ACCEPT(&s, STATE_LOCK, from(seal(1), 0, 1));
    REJECT(&s, "being revoked", from(seal(1), 0, 1));
    assert_int_equal(s.proposers_nr, 0);
    state_close(&s);
}

static void test_forgotten(void **unused)
{
    struct command late = from((struct command){.type = COMMAND_NOOP}, 50, 1);
    struct state_result result;
    struct state s;

    (void)unused;
    state_init(&s);
    for (uint64_t i = 1; i <= PROPOSALS_KEPT; i++)
        ACCEPT(&s, 0, from((struct command){.type = COMMAND_NOOP}, 50, i));
    result = apply(&s, &late);
    assert_true(result.repeated);
    ACCEPT(&s, 0, from((struct command){.type = COMMAND_NOOP}, 50, PROPOSALS_KEPT + 1));
    result = apply(&s, &late); /* may have been accepted, may not: without effect in any case */
    assert_false(result.repeated);
    assert_int_equal(result.err, ERR_REJECTED);
    assert_non_null(strstr(result.reason, "too late"));
    result = apply(&s, &late);
    assert_true(result.repeated);
    state_close(&s);
}

static void test_overtaken(void **unused)
{
    struct command unenforced = from(mark(COMMAND_UNENFORCED, "n1", 1), 50, 3);
    struct command enforced = from(mark(COMMAND_ENFORCED, "n1", 1), 50, 2);
    struct command shrink = from(sync_(1, "n1", NULL), 50, 11);
    struct command grow = from(sync_(1, "n1", "n2"), 50, 10);
    struct state_result result;
    struct state s;

    (void)unused;
    lock_at(&s, LOCK_HELD, 1);
    accepted(&s, &unenforced, STATE_LOCK);
    result = apply(&s, &enforced); /* of an earlier resume: would open the way for a seal */
    assert_int_equal(result.err, ERR_REJECTED);
    assert_non_null(strstr(result.reason, "superseded"));
    assert_true(s.lock.unenforced);
    accepted(&s, &shrink, STATE_SYNC);
    result = apply(&s, &grow);
    assert_int_equal(result.err, ERR_REJECTED);
    assert_false(state_sync_has(&s, "n2"));
    ACCEPT(&s, 0, from((struct command){.type = COMMAND_NOOP}, 50, 9)); /* no record: no order */
    state_close(&s);
}

/* The proposer that was silent for longest makes room, alike on every node. */
static void test_proposers_bounded(void **unused)
{
    struct command old = from((struct command){.type = COMMAND_NOOP}, 2, 1);
    struct state_result result;
    struct state s;

    (void)unused;
    state_init(&s);
    for (uint64_t p = 1; p <= 2 * MEMBERS_MAX; p++)
        ACCEPT(&s, 0, from((struct command){.type = COMMAND_NOOP}, p, 1));
    ACCEPT(&s, 0, from((struct command){.type = COMMAND_NOOP}, 1, 2)); /* now 2 is the oldest */
    ACCEPT(&s, 0, from((struct command){.type = COMMAND_NOOP}, 1000, 1));
    assert_int_equal(s.proposers_nr, 2 * MEMBERS_MAX);
    assert_int_equal(state_newest_sequence(&s, 2), 0);
    assert_int_equal(state_newest_sequence(&s, 1), 2);
    result = apply(&s, &old);
    assert_false(result.repeated);
    assert_int_equal(state_newest_sequence(&s, 3), 0);
    state_close(&s);
}

static void test_stops_applying(void **unused)
{
    struct state_result result;
    struct buf b;
    struct command c = grant("n1", 1);
    struct state s;
    uint64_t digest;

    (void)unused;
    state_init(&s);
    state_skip(&s, 5);
    digest = state_digest(&s);
    buf_init(&b, COMMAND_LEN_MAX);
    command_encode(&c, &b);
    b.bytes[1] = 200;
    state_apply(&s, 6, b.bytes, b.len, &result);
    assert_int_equal(result.err, ERR_NEWER);
    b.bytes[1] = COMMAND_GRANT;
    state_apply(&s, 6, b.bytes, b.len - 1, &result);
    assert_int_equal(result.err, ERR_MALFORMED);
    assert_int_equal(s.index, 5);
    assert_true(digest == state_digest(&s));
    state_apply(&s, 9, b.bytes, b.len, &result);
    assert_int_equal(result.err, 0);
    assert_int_equal(s.lock.granted_index, 9);
    buf_close(&b);
    state_close(&s);
}

/* ---- snapshots ---- */

/* Something in every record. */
static void fill(struct state *s)
{
    struct slot_position slots[2] = {{"a", 1, 1}, {"b", UINT64_MAX, 2}};

    state_init(s);
    ACCEPT(s, STATE_CLUSTER, from(cluster("0123456789abcdef", 1), 50, 1));
    ACCEPT(s, STATE_CLUSTER,
           (struct command){.type = COMMAND_SYSTEM_ID, .system_id = {.system_id = 7000000000000}});
    ACCEPT(s, STATE_CONFIG, from(config(0, "{\"ttl\":30}"), 50, 2));
    ACCEPT(s, STATE_CONFIG, config(3, "{\"ttl\":3,\"pause\":true}"));
    ACCEPT(s, STATE_MEMBERS, member("n1", 1));
    ACCEPT(s, STATE_MEMBERS, member("n2", UINT64_MAX));
    ACCEPT(s, STATE_LOCK, from(grant("n1", 1), 50, 3));
    ACCEPT(s, STATE_STATUS, status(1, slots, 2));
    ACCEPT(s, STATE_SYNC, sync_(1, "n1", "n2"));
    ACCEPT(s, STATE_HISTORY, history(1, 1, "no recovery target specified"));
    ACCEPT(s, STATE_HISTORY, history(1, 2, "no recovery target specified"));
    ACCEPT(s, STATE_FAILSAFE, failsafe(1, 0, "{\"n1\":\"http://a\"}"));
    ACCEPT(s, STATE_REQUEST, from(request(99, REQUEST_SWITCHOVER), 60, 1));
    REJECT(s, "n1 holds", grant("n2", 2));
    ACCEPT(s, STATE_MEMBERS, admit("n3", 5, "c:1"));
    ACCEPT(s, STATE_MEMBERS, admit("n3", 6, "c:1"));
    ACCEPT(s, STATE_MEMBERS, role("n3", s->index, MEMBER_WITNESS));
    ACCEPT(s, STATE_LOCK, timeline(1, 5));
    ACCEPT(s, STATE_MEMBERS, replace(s, "n2", "n4"));
}

static void test_snapshot_round_trip(void **unused)
{
    struct state s, t;
    struct buf b, again;

    (void)unused;
    fill(&s);
    state_init(&t);
    buf_init(&b, FRAME_LEN_MAX);
    buf_init(&again, FRAME_LEN_MAX);
    state_snapshot(&s, &b);
    assert_false(b.failed);
    assert_int_equal(state_restore(&t, b.bytes, b.len), 0);
    state_snapshot(&t, &again);
    assert_int_equal(b.len, again.len);
    assert_memory_equal(b.bytes, again.bytes, b.len);
    assert_true(state_digest(&s) == state_digest(&t));
    assert_int_equal(t.index, s.index);
    assert_string_equal(t.config.json, "{\"ttl\":3,\"pause\":true}");
    assert_string_equal(t.members[1].tags, "{\"clonefrom\":true}");
    assert_int_equal(t.members[2].role, MEMBER_WITNESS);
    assert_int_equal(t.removed_nr, 1);
    assert_int_equal(t.removed[0].incarnation, 5);
    assert_true(t.removed[0].replaced);
    assert_string_equal(t.replace.new_name, "n4");
    /* what comes afterwards goes alike on both */
    for (unsigned i = 0; i < 2; i++) {
        struct state_result result;
        struct command repeated = from(grant("n1", 1), 50, 3);

        result = apply(i == 0 ? &s : &t, &repeated);
        assert_true(result.repeated);
        ACCEPT(i == 0 ? &s : &t, STATE_FAILSAFE, failsafe(1, (i == 0 ? &s : &t)->failsafe.version, NULL));
        ACCEPT(i == 0 ? &s : &t, STATE_LOCK, release("n1", 1));
        ACCEPT(i == 0 ? &s : &t, STATE_LOCK, grant("n2", 2));
        assert_int_equal((i == 0 ? &s : &t)->lock.timeline, 5);
        assert_int_equal((i == 0 ? &s : &t)->lock.timeline_top, 6);
    }
    assert_true(state_digest(&s) == state_digest(&t));
    assert_true(s.digest == t.digest);
    state_close(&s);
    state_close(&t);
    buf_close(&b);
    buf_close(&again);
}

static void test_snapshot_damaged(void **unused)
{
    struct state s, t;
    struct buf b;
    uint64_t digest;

    (void)unused;
    fill(&s);
    lock_at(&t, LOCK_SEALED, 2);
    digest = state_digest(&t);
    buf_init(&b, FRAME_LEN_MAX);
    state_snapshot(&s, &b);
    for (size_t len = 0; len < b.len; len++)
        assert_int_equal(state_restore(&t, b.bytes, len), ERR_MALFORMED);
    for (size_t bit = 0; bit < 8 * b.len; bit++) {
        b.bytes[bit / 8] ^= (uint8_t)(1u << bit % 8);
        assert_int_equal(state_restore(&t, b.bytes, b.len), ERR_MALFORMED);
        b.bytes[bit / 8] ^= (uint8_t)(1u << bit % 8);
    }
    assert_true(digest == state_digest(&t)); /* untouched by all of it */
    state_close(&s);
    state_close(&t);
    buf_close(&b);
}

static void put_checksum(struct buf *b)
{
    uint32_t crc = crc32c(0, b->bytes, b->len - 4);

    for (unsigned i = 0; i < 4; i++)
        b->bytes[b->len - 4 + i] = (uint8_t)(crc >> (8 * i));
}

/* Damage with a right checksum: never a crash, never a state that commands cannot lead to. */
static void test_snapshot_lies(void **unused)
{
    struct state s, t;
    struct buf b;

    (void)unused;
    fill(&s);
    state_init(&t);
    buf_init(&b, FRAME_LEN_MAX);
    state_snapshot(&s, &b);
    b.bytes[4] += COMMAND_FORMAT; /* each later command format has the next version */
    put_checksum(&b);
    assert_int_equal(state_restore(&t, b.bytes, b.len), ERR_NEWER);
    b.bytes[4] -= COMMAND_FORMAT;
    for (size_t at = 4; at + 4 < b.len; at++) {
        for (unsigned bit = 0; bit < 8; bit += 3) {
            int rv;

            b.bytes[at] ^= (uint8_t)(1u << bit);
            put_checksum(&b);
            rv = state_restore(&t, b.bytes, b.len);
            assert_true(rv == 0 || rv == ERR_MALFORMED || rv == ERR_NEWER);
            if (rv == 0) {
                json_t *json = state_json(&t, NULL);

                assert_non_null(json);
                json_decref(json);
            }
            b.bytes[at] ^= (uint8_t)(1u << bit);
        }
    }
    state_close(&s);
    state_close(&t);
    buf_close(&b);
}

/* No release wrote a version before 10. */
static void test_snapshot_unreleased_versions(void **unused)
{
    struct state s, t;
    struct buf b;

    (void)unused;
    fill(&s);
    state_init(&t);
    buf_init(&b, FRAME_LEN_MAX);
    state_snapshot(&s, &b);
    for (uint8_t version = 0; version <= 10; version++) {
        b.bytes[4] = version;
        put_checksum(&b);
        assert_int_equal(state_restore(&t, b.bytes, b.len), version < 10 ? ERR_MALFORMED : 0);
    }
    state_close(&s);
    state_close(&t);
    buf_close(&b);
}

static void test_digest(void **unused)
{
    struct state s, t;

    (void)unused;
    fill(&s);
    fill(&t);
    assert_true(state_digest(&s) == state_digest(&t));
    assert_true(s.digest == t.digest);
    ACCEPT(&s, 0, (struct command){.type = COMMAND_NOOP});
    state_skip(&t, t.index + 1);
    assert_true(s.digest != t.digest);
    assert_true(state_digest(&s) != state_digest(&t));
    state_close(&s);
    state_close(&t);
}

/* ---- JSON ---- */

static void json_is(const struct state *s, const char *key, const char *expected)
{
    json_t *json = state_json(s, key);
    char *text;

    if (expected == NULL) {
        assert_null(json);
        return;
    }
    assert_non_null(json);
    text = json_dumps(json, JSON_COMPACT | JSON_ENCODE_ANY);
    assert_non_null(text);
    assert_string_equal(text, expected);
    free(text);
    json_decref(json);
}

static void test_json(void **unused)
{
    struct state s;
    json_t *all;

    (void)unused;
    fill(&s);
    json_is(&s, "leader", "\"n1\"");
    json_is(&s, "initialize", "\"7000000000000\"");
    json_is(&s, "config", "{\"ttl\":3,\"pause\":true}");
    json_is(&s, "history",
            "[[1,1000,\"no recovery target specified\",\"2026-01-01T00:00:00+00:00\",\"n1\"],"
            "[2,2000,\"no recovery target specified\",\"2026-01-01T00:00:00+00:00\",\"n1\"]]");
    json_is(&s, "sync", "{\"leader\":\"n1\",\"quorum\":0,\"sync_standby\":\"n2\"}");
    json_is(&s, "status",
            "{\"optime\":4000,\"slots\":{\"a\":1,\"b\":\"18446744073709551615\"},"
            "\"retain_slots\":[\"a\",\"b\"]}");
    json_is(&s, "failover",
            "{\"leader\":\"n1\",\"member\":\"n2\",\"scheduled_at\":\"2026-01-01T00:00:00+00:00\","
            "\"id\":99,\"kind\":\"switchover\",\"author\":\"admin\"}");
    json_is(&s, "failsafe", "{\"n1\":\"http://a\"}");
    json_is(&s, "members/n2",
            "{\"conn_url\":\"postgres://10.0.0.1:5432/postgres\","
            "\"api_url\":\"http://10.0.0.1:8008/patroni\",\"version\":\"0.1.0\","
            "\"tags\":{\"clonefrom\":true},\"node_id\":\"18446744073709551615\","
            "\"incarnation\":\"999\",\"raft_addr\":\"10.0.0.1:7008\",\"format_max\":1}");
    json_is(&s, "lock",
            "{\"phase\":\"held\",\"holder\":\"n1\",\"incarnation\":\"149\",\"epoch\":1,"
            "\"ttl_ms\":3000,\"unenforced\":false,\"abandoned\":false,\"granted_index\":7,"
            "\"grant_timeline\":2,\"grant_lsn\":1000,\"timeline\":5,\"timeline_top\":5,\"timeline_ours\":true}");
    json_is(&s, "cluster",
            "{\"id\":\"30313233343536373839616263646566\",\"generation\":1,\"format\":1,"
            "\"config_version\":4,\"index\":19}");
    json_is(&s, "members/n3",
            "{\"node_id\":\"16\",\"incarnation\":\"6\",\"raft_addr\":\"c:1\",\"format_max\":0,"
            "\"raft_role\":\"witness\"}");
    json_is(&s, "removed",
            "[{\"name\":\"n3\",\"node_id\":\"15\",\"incarnation\":\"5\",\"index\":16,\"replaced\":true}]");
    json_is(&s, "replace", "{\"old\":\"n2\",\"new\":\"n4\"}");
    json_is(&s, "members/n9", NULL);
    json_is(&s, "nothing", NULL);
    all = state_json(&s, "");
    assert_int_equal(json_object_size(all), 15);
    assert_non_null(json_object_get(all, "members/n1"));
    json_decref(all);
    ACCEPT(&s, STATE_LOCK, seal(1));
    json_is(&s, "leader", NULL); /* absent while sealed or free */
    ACCEPT(&s, STATE_LOCK, free_(1));
    json_is(&s, "leader", NULL);
    state_close(&s);

    state_init(&s);
    json_is(&s, "history", "[]");
    json_is(&s, "config", NULL);
    json_is(&s, "sync", NULL);
    json_is(&s, "status", NULL);
    json_is(&s, "failover", NULL);
    json_is(&s, "failsafe", NULL);
    json_is(&s, "initialize", NULL);
    ACCEPT(&s, STATE_CONFIG, config(0, "{broken"));
    json_is(&s, "config", "null");
    ACCEPT(&s, STATE_LOCK, grant("n\xff", 1));
    json_is(&s, "leader", "\"n?\"");
    state_close(&s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_lock_walk),
        cmocka_unit_test(test_grant),
        cmocka_unit_test(test_timelines_are_reserved),
        cmocka_unit_test(test_numbers_follow_each_other),
        cmocka_unit_test(test_timeline_led),
        cmocka_unit_test(test_release_facts),
        cmocka_unit_test(test_ttl_grows),
        cmocka_unit_test(test_ttl_is_lowered),
        cmocka_unit_test(test_pause),
        cmocka_unit_test(test_grant_in_sync_mode),
        cmocka_unit_test(test_holder_records),
        cmocka_unit_test(test_sync),
        cmocka_unit_test(test_sync_comes_back),
        cmocka_unit_test(test_status),
        cmocka_unit_test(test_history),
        cmocka_unit_test(test_failsafe),
        cmocka_unit_test(test_failsafe_unfenced),
        cmocka_unit_test(test_cluster),
        cmocka_unit_test(test_config),
        cmocka_unit_test(test_members),
        cmocka_unit_test(test_turns),
        cmocka_unit_test(test_replace),
        cmocka_unit_test(test_replace_at_its_address),
        cmocka_unit_test(test_admission),
        cmocka_unit_test(test_grant_to_outsiders),
        cmocka_unit_test(test_remove_synchronous),
        cmocka_unit_test(test_removed_bounded),
        cmocka_unit_test(test_requests),
        cmocka_unit_test(test_a_grant_is_known_as_elected_only_if_no_request_can_have_made_it),
        cmocka_unit_test(test_repetition),
        cmocka_unit_test(test_repetition_of_nobody),
        cmocka_unit_test(test_forgotten),
        cmocka_unit_test(test_overtaken),
        cmocka_unit_test(test_proposers_bounded),
        cmocka_unit_test(test_stops_applying),
        cmocka_unit_test(test_snapshot_round_trip),
        cmocka_unit_test(test_snapshot_damaged),
        cmocka_unit_test(test_snapshot_lies),
        cmocka_unit_test(test_slot_generations),
        cmocka_unit_test(test_snapshot_unreleased_versions),
        cmocka_unit_test(test_digest),
        cmocka_unit_test(test_json),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
